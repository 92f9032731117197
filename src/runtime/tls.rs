//! The TLS interface between a state machine and its driver. The driver runs the handshake and the
//! encryption, so a state machine sees only plaintext.

use std::fmt::Debug;
use std::sync::Arc;

use crate::event::ConnectionId;

/// The certificates and rules of one side of a TLS connection.
pub trait TlsProvider: Debug + Send + Sync {
    /// Creates a client or server session with the certificates that are current now.
    ///
    /// # Errors
    /// The cause, for the log.
    fn start(&self) -> Result<rustls::Connection, String>;

    /// Returns the subject of a DER certificate in RFC 2253 form, or `None` if it is unreadable.
    fn subject(&self, certificate: &[u8]) -> Option<String>;

    /// Describes a failed handshake for the operator, with the remedy if one is known.
    fn explain(&self, error: &rustls::Error) -> String;
}

/// A handle to a `TlsProvider`, which a state machine passes to its driver. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TlsProfile {
    /// `None` in simulations, which model a handshake as a delay and an identity.
    pub(crate) provider: Option<Arc<dyn TlsProvider>>,
    /// Whether the handshake bypasses the queue of the clients' handshakes.
    pub(crate) is_urgent: bool,
}

impl TlsProfile {
    /// Creates the profile of a client listener.
    pub fn for_clients(provider: Arc<dyn TlsProvider>) -> Self {
        Self {
            provider: Some(provider),
            is_urgent: false,
        }
    }

    /// Creates the profile of a peer link, whose handshakes never wait behind those of clients.
    pub fn for_peers(provider: Arc<dyn TlsProvider>) -> Self {
        Self {
            provider: Some(provider),
            is_urgent: true,
        }
    }

    /// Creates a profile that only the simulator accepts.
    pub fn simulated() -> Self {
        Self {
            provider: None,
            is_urgent: false,
        }
    }
}

/// A request to start TLS on a connection, completed by `Event::Secured` or `Event::Closed`.
///
/// No `Receive` may be pending. Sends that were submitted before leave as plaintext. Until the
/// result arrives, the state machine may only close the connection.
#[derive(Debug)]
pub struct Secure {
    pub connection: ConnectionId,
    pub profile: TlsProfile,
}

/// The result of a successful handshake.
#[derive(Clone, PartialEq, Eq)]
pub struct Secured {
    /// The subject of the other side's certificate, if it has presented one.
    pub subject: Option<String>,
    /// Keying material that only the two ends of this session share (RFC 5705).
    pub exporter: [u8; 32],
}

impl Debug for Secured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secured({:?})", self.subject)
    }
}

/// The reason why a connection was not secured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsFailure {
    /// The client's first byte does not start a TLS handshake. Nothing was read or sent, and the
    /// connection remains usable as plaintext.
    NotTls,
    /// The handshake failed for this cause. The state machine must close the connection.
    Handshake(String),
}
