//! Console: the web console with its JSON API, metrics and health checks, on threads of their own.
//!
//! Knows: HTTP, sessions, the Prometheus text format, the readings and reports that shards publish.
//! Must not know: the internals of other modules; how a reading is computed.
//! May use: `base`, `wire`, `access`, `tls`, `runtime` (its published readings), `mirror`,
//! `client`, `schema`. Used by: `server`.
//!
//! `figures` holds in memory what the shards and the other nodes report, `web` has the pages, and
//! `server` serves both. All else goes through `backend`, which sends Kafka requests with the
//! credentials of the console's user.
//!
//! `/metrics` reports every shard's readings, and what the `collector` has summed by topic, group
//! and request stage. `/slowest` lists the slowest requests. `/livez` fails while a core is
//! stalled. `/readyz` returns 200 while every shard is serving, and otherwise the reasons.
//!
//! Start reading at `api`, then `server`.

pub mod api;
mod backend;
mod catalog;
mod collector;
mod figures;
mod groups;
mod health;
mod labels;
mod server;
mod stages;
mod status_notes;
mod text;
mod topics;
mod web;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use thalweg_base::{NodeId, Reading};
use thalweg_client::lock;
use thalweg_runtime::real::Stats;

pub use backend::{ClientTlsSource, ConsoleListener, KafkaBackend};
pub use figures::Figures;
pub use server::{
    Backend, ConsoleConfig, Endpoint, Grant, TlsSource, login_required, serve_console,
    serve_metrics, serve_metrics_as, serve_mirror_metrics,
};

/// Starts the server of metrics, which runs until the process exits. Returns its address.
///
/// Fails on a socket error or if the thread cannot be spawned.
pub fn serve(listener: TcpListener, stats: Arc<Stats>) -> io::Result<SocketAddr> {
    serve_with(listener, stats, Vec::new)
}

/// Like `serve`, with readings of the whole process, which are reported as the first shard's.
pub fn serve_with(
    listener: TcpListener,
    stats: Arc<Stats>,
    of_process: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
) -> io::Result<SocketAddr> {
    let address = listener.local_addr()?;
    let figures = Figures::start(stats, NodeId(0), of_process)?;
    let (socket, tls) = (listener, None);
    serve_metrics(Endpoint { socket, tls }, figures, None)?;
    Ok(address)
}

/// Runs `server` on a thread of its own. Nothing joins it, so no request delays a broker's stop.
fn spawn_server(
    name: &'static str,
    server: impl Future<Output = io::Result<()>> + Send + 'static,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name(format!("{name}-worker"))
        .build()?;
    let run = move || {
        if let Err(error) = runtime.block_on(server) {
            thalweg_base::error!(%error, "the {name} server has stopped; restart the broker");
        }
    };
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(run).map(drop)
}
