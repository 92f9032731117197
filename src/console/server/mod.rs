//! The HTTP servers: one for the console and its API, one for metrics and health checks.
//!
//! Each has a listener and a thread of its own, so that `/readyz` never waits for the console. A
//! request passes `guards`, then the `gate` finds its user, and `routes` answers it from memory or
//! hands it to the `Backend` on one of the `workers`.
//!
//! A new connection beyond the limit closes the longest idle one. Six requests for records and six
//! others go to the brokers at a time, and two searches or exports. Lists and health checks wait
//! for none of them.
//!
//! Start reading at `routes::Console::respond`.

mod listener;
mod response;
mod tls;
mod workers;

mod arrivals;
mod guards;
mod target;

mod gate;
mod sessions;
mod throttle;

mod metrics;
mod mirror_metrics;
mod routes;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use thalweg_access::Secret;
use thalweg_base::NodeId;
use thalweg_tls::rustls::ServerConfig;

use crate::api::{ApiError, ApiRequest, ApiResponse, Caller, Visibility};
use crate::lock;

pub use metrics::{serve_metrics, serve_metrics_as};
pub use mirror_metrics::serve_mirror_metrics;
pub use routes::serve_console;

/// The broker as the console sees it: through the Kafka protocol, as a user. All methods but
/// `anonymous` may block.
pub trait Backend: Send + Sync + 'static {
    /// Returns the caller of every request, or `None` if a login is required.
    fn anonymous(&self) -> Option<Caller>;

    /// Logs in to the broker. The result does not contain the password.
    ///
    /// # Errors
    /// Status 401 if the broker rejects the credentials.
    fn login(&self, user: &str, password: Secret) -> Result<Caller, ApiError>;

    /// Checks that the broker still accepts the caller's login, and finds what it may describe.
    ///
    /// # Errors
    /// Status 401 if the user is deleted or has another password.
    fn authorize(&self, caller: Caller) -> Result<Grant, ApiError>;

    /// Answers a route that is not served from memory.
    fn respond(&self, request: &ApiRequest, caller: &Caller) -> Result<ApiResponse, ApiError>;

    /// Releases what has not been used for a while. Called every few seconds.
    fn release_idle(&self);
}

/// A caller whom the broker has recently accepted.
#[derive(Clone, Debug)]
pub struct Grant {
    pub caller: Caller,
    pub visibility: Arc<Visibility>,
}

/// Returns the TLS configuration for a new connection, since certificates are reloaded.
pub type TlsSource = Arc<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// A bound socket, and the certificates if it speaks HTTPS.
pub struct Endpoint {
    pub socket: std::net::TcpListener,
    pub tls: Option<TlsSource>,
}

/// The settings of the console.
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    pub node: NodeId,
    pub version: &'static str,
    pub is_read_only: bool,
    /// The names that `Host` may have, besides `localhost` and address literals.
    pub hosts: Vec<String>,
}

/// Returns the error for a request without a valid session.
pub fn login_required() -> ApiError {
    let message = "log in first; a session ends after a while, or when its password is changed";
    ApiError::new(401, "login_required", message)
}
