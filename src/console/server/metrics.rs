//! The server of metrics and health checks. Each connection serves one request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{ALLOW, HeaderValue, WWW_AUTHENTICATE};
use hyper::{HeaderMap, Method, Request};

use thalweg_base::limits::{CONSOLE_CONNECTIONS_MAX, CONSOLE_WAIT};

use super::gate::Gate;
use super::listener::{Handler, Limits, Peer, accept_loop};
use super::response::{self, JSON, Response, TEXT};
use super::{Backend, Endpoint, guards};
use crate::Figures;
use crate::api::ApiError;

/// The content type of the Prometheus text format.
pub(super) const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const PATHS: [&str; 5] = ["/", "/metrics", "/livez", "/readyz", "/slowest"];

struct Metrics {
    figures: Arc<Figures>,
    gate: Option<Arc<Gate>>,
    /// On loopback, the names that `Host` may have. On another address, which was opened on
    /// purpose, scrapers use names that the broker does not know.
    hosts: Option<Vec<String>>,
}

/// Starts the server's thread, which runs until the process exits. With `login`, the pages that
/// contain names need a user with Describe on the cluster.
///
/// # Errors
/// The thread cannot be started.
pub fn serve_metrics(
    endpoint: Endpoint,
    figures: Arc<Figures>,
    login: Option<Arc<dyn Backend>>,
) -> io::Result<()> {
    serve_metrics_as(Vec::new(), endpoint, figures, login)
}

/// Like `serve_metrics`. On loopback, `Host` may be one of `hosts`, besides `localhost` and address
/// literals.
///
/// # Errors
/// The thread cannot be started.
pub fn serve_metrics_as(
    hosts: Vec<String>,
    endpoint: Endpoint,
    figures: Arc<Figures>,
    login: Option<Arc<dyn Backend>>,
) -> io::Result<()> {
    let address = endpoint.socket.local_addr()?.ip().to_canonical();
    let hosts = address.is_loopback().then_some(hosts);
    let gate = login.map(Gate::new);
    crate::spawn_server("metrics", async move {
        if let Some(gate) = &gate {
            tokio::spawn(gate.clone().release_loop());
        }
        accept_loop(
            endpoint,
            limits(),
            Arc::new(Metrics {
                figures,
                gate,
                hosts,
            }),
        )
        .await
    })
}

pub(super) fn limits() -> Limits {
    Limits {
        connections_max: CONSOLE_CONNECTIONS_MAX,
        scarce_connections_max: CONSOLE_CONNECTIONS_MAX,
        idle_timeout: Duration::from_nanos(CONSOLE_WAIT.0),
        keeps_alive: false,
    }
}

impl Handler for Metrics {
    async fn respond(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response {
        let (request, _) = request.into_parts();
        let path = request.uri.path();
        if !PATHS.contains(&path) {
            return response::new(404, TEXT, "");
        }
        if !matches!(request.method, Method::GET | Method::HEAD) {
            let mut response = response::new(405, TEXT, "");
            (response.headers_mut()).insert(ALLOW, HeaderValue::from_static("GET,HEAD"));
            return response;
        }
        if matches!(path, "/metrics" | "/slowest")
            && let Err(error) = self.check_access(&request.headers, &peer).await
        {
            let mut response = response::new(error.status, TEXT, error.message + "\n");
            if error.status == 401 {
                let challenge = HeaderValue::from_static("Basic realm=\"thalweg\"");
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
            }
            return response;
        }
        self.page(path)
    }
}

impl Metrics {
    /// Checks `Host`, and the login if one is required. The connection stays evictable meanwhile,
    /// so that a flood of logins cannot lock health checks out.
    async fn check_access(&self, headers: &HeaderMap, peer: &Peer) -> Result<(), ApiError> {
        // Only browsers are subject to DNS rebinding, and they always send the header.
        if let Some(hosts) = self.hosts.as_ref().filter(|_| headers.contains_key("host")) {
            guards::check_host(headers, hosts)?;
        }
        let Some(gate) = &self.gate else {
            return Ok(());
        };
        if gate
            .admit(headers, peer.address)
            .await?
            .visibility
            .has_cluster()
        {
            return Ok(());
        }
        Err(ApiError::forbidden("metrics need Describe on the cluster"))
    }

    fn page(&self, path: &str) -> Response {
        match path {
            "/metrics" => response::new(200, PROMETHEUS, self.figures.metrics()),
            "/slowest" => response::new(200, JSON, self.figures.slowest()),
            "/livez" => match &self.figures.not_live_reasons()[..] {
                [] => response::new(200, TEXT, "ok\n"),
                reasons => response::new(503, TEXT, reasons.join("\n") + "\n"),
            },
            "/readyz" => match &self.figures.not_ready_reasons()[..] {
                [] => response::new(200, TEXT, "ready\n"),
                reasons => response::new(503, TEXT, reasons.join("\n") + "\n"),
            },
            _ => response::new(200, TEXT, PATHS[1..].join("\n") + "\n"),
        }
    }
}
