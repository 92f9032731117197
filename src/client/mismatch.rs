//! Finds out whether a listener uses another security protocol than the client.
//!
//! Thalweg names its protocol in ApiVersions. Otherwise a mismatch mostly shows as a closed
//! connection, like a restart, and a second connection has to determine which it was. That
//! connection never carries credentials.

use std::io::ErrorKind;
use std::time::Duration;

use crate::connection::Endpoint;
use crate::login::SASL_HANDSHAKE_VERSION;
use crate::security::Protocol;
use crate::{ClientError, Connection, ConnectionConfig};
use thalweg_wire::ErrorCode;
use thalweg_wire::awaited::OWN_SOFTWARE;
use thalweg_wire::codes::SECURITY_PROTOCOL_TAG;
use thalweg_wire::messages::{ApiVersionsResponse, SaslHandshakeRequest};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Builds the error for a listener with the protocol `theirs`.
pub(crate) fn between(ours: Protocol, theirs: Protocol) -> ClientError {
    let (ours, theirs) = (ours.name(), theirs.name());
    ClientError::Security(format!(
        "the listener uses {theirs}, but this client uses {ours}: set security.protocol={theirs}, \
         or connect to another port"
    ))
}

/// Returns the mismatch that Thalweg reports in its response to ApiVersions.
pub(crate) fn of_versions(ours: Protocol, versions: &ApiVersionsResponse) -> Option<ClientError> {
    let name = versions.unknown_tagged_fields.get(&SECURITY_PROTOCOL_TAG)?;
    let theirs = Protocol::of_name(str::from_utf8(name).ok()?)?;
    (theirs != ours).then(|| between(ours, theirs))
}

/// Returns the mismatch if a response starts like a TLS alert, as Kafka's does on an SSL listener.
pub(crate) fn of_tls_alert(prefix: [u8; 4]) -> Option<ClientError> {
    let message = "the listener uses TLS, but this client does not: set security.protocol to SSL \
                   or SASL_SSL, or connect to another port";
    prefix
        .starts_with(&[0x15, 0x03])
        .then(|| ClientError::Security(message.to_owned()))
}

/// Returns the mismatch that made the broker close the connection before ApiVersions completed.
pub(crate) fn of_closed_handshake(
    endpoint: &Endpoint,
    config: ConnectionConfig,
    error: &ClientError,
) -> Option<ClientError> {
    let ours = endpoint.security.protocol();
    let would_repeat = !ours.has_tls && config.software == OWN_SOFTWARE;
    if !is_closed(error) || would_repeat {
        return None;
    }
    let probe = Connection::greet(endpoint, probe_config(config), None).ok()?;
    let versions = probe.versions();
    if (versions.unknown_tagged_fields).contains_key(&SECURITY_PROTOCOL_TAG) {
        return of_versions(ours, versions);
    }
    // A node that is starting responds with an error, whatever its protocol.
    if !ours.has_tls || versions.error_code != 0 {
        return None;
    }
    let theirs = Protocol {
        has_tls: false,
        has_sasl: has_sasl(probe),
    };
    Some(between(ours, theirs))
}

/// Returns the mismatch that made the broker close the connection at the first request: it expected
/// a login.
pub(crate) fn of_closed_request(
    endpoint: &Endpoint,
    config: ConnectionConfig,
    error: &ClientError,
) -> Option<ClientError> {
    let ours = endpoint.security.protocol();
    if !is_closed(error) || ours.has_sasl {
        return None;
    }
    let tls = endpoint.security.tls.as_ref();
    let theirs = Protocol {
        has_sasl: has_sasl(Connection::greet(endpoint, probe_config(config), tls).ok()?),
        ..ours
    };
    (theirs != ours).then(|| between(ours, theirs))
}

/// Returns true if the listener uses SASL: only then does it refuse a mechanism without a name.
fn has_sasl(mut probe: Connection) -> bool {
    let response = probe.call(&SaslHandshakeRequest::default(), SASL_HANDSHAKE_VERSION);
    response.is_ok_and(|it| it.error_code == ErrorCode::UnsupportedSaslMechanism.code())
}

fn probe_config(config: ConnectionConfig) -> ConnectionConfig {
    ConnectionConfig {
        software: OWN_SOFTWARE,
        connect_timeout: config.connect_timeout.min(PROBE_TIMEOUT),
        timeout: config.timeout.min(PROBE_TIMEOUT),
        ..config
    }
}

fn is_closed(error: &ClientError) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error, ClientError::Io(error)
        if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe))
}
