//! The errors of a connection. Each caller words them for its own users.

use std::io;
use std::net::SocketAddr;

use thalweg_wire::WireError;

#[derive(Debug)]
pub enum ClientError {
    /// The TCP connection to this address could not be established.
    Unreachable(SocketAddr, io::Error),
    /// The connection failed or timed out. The outcome of the request is unknown.
    Io(io::Error),
    /// The broker does not support the needed version of the API with this key.
    Version {
        key: i16,
        /// The minimum and maximum version that the broker supports, if any.
        has: Option<(i16, i16)>,
        needed: i16,
    },
    /// The peer violates the framing of the Kafka protocol, in the given way.
    Framing(&'static str),
    /// TLS or SASL failed, and would fail again. Has the cause and the client property to
    /// change, and no secret.
    Security(String),
    /// The broker has rejected the credentials. Has the same text as `Security`.
    LoginFailed(String),
    Encode(WireError),
    Decode(WireError),
}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        crate::tls::explain(&error).map_or(Self::Io(error), Self::Security)
    }
}
