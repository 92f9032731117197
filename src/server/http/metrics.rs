//! Binds the metrics port of `serve`, on loopback unless remote access is allowed.

use std::io::ErrorKind;
use std::net::TcpListener;

use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_base::{Metric, NodeId, Reading};
use thalweg_runtime::real::listen_dual_stack;

use crate::settings::Settings;

static NODE_INFO: Metric = Metric::gauge(
    "thalweg_node_info",
    "Always 1. The label is the broker id by which the metrics of other nodes name this one.",
)
.by(&["node"]);

/// Returns the sample with which a query joins the labels `node` and `instance`.
pub(crate) fn node_info(node: NodeId) -> Reading {
    NODE_INFO.whole(node.broker_id().to_string(), 1)
}

/// Binds the `--metrics` address. Returns `None` if metrics are disabled.
pub fn bind(settings: &Settings) -> Result<Option<TcpListener>, Failure> {
    let Some(at) = &settings.metrics else {
        return Ok(None);
    };
    // With a login, `Servers` decides.
    let may_be_remote = settings.broker.is_on("metrics.login") || settings.metrics_allow_remote;
    bind_at(
        at,
        may_be_remote,
        "--metrics-login or --metrics-allow-remote",
    )
    .map(Some)
}

/// Binds the address of `--metrics`. `flags` are those that would permit a remote one.
pub fn bind_at(at: &HostPort, may_be_remote: bool, flags: &str) -> Result<TcpListener, Failure> {
    let addresses = at.resolve_own("--metrics")?;
    let reachable = addresses.iter().find(|address| !address.ip().is_loopback());
    if let Some(address) = reachable.filter(|_| !may_be_remote) {
        return Err(Failure::config(format!(
            "--metrics {}:{}: {address} is reachable from other machines, and metrics have no \
             authentication; use localhost, or add {flags}",
            at.host, at.port
        )));
    }
    let first = addresses[0];
    listen_dual_stack(first).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::AddrInUse => {
                "another process listens there; stop it, or choose another port"
            }
            _ => "choose an address of this machine",
        };
        Failure::unavailable(format!(
            "cannot serve metrics on {first}: {error}; {advice} with --metrics HOST:PORT"
        ))
    })
}
