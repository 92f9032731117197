//! The SASL login of a connection, and its renewal (KIP-368).

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::security::{Credentials, Protocol};
use crate::{ClientError, ConnectionConfig, Stream, lock, mismatch, text};
use thalweg_access::sasl::ClientExchange;
use thalweg_tls::random_bytes;
use thalweg_wire::ErrorCode;
use thalweg_wire::client::{self, Message};
use thalweg_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

/// The SaslHandshake version after which tokens travel in SaslAuthenticate.
pub(crate) const SASL_HANDSHAKE_VERSION: i16 = 1;
/// The correlation id of SASL requests, from the range that Java reserves for them.
const CORRELATION_ID: i32 = i32::MAX;
/// The share of a session's lifetime after which it is renewed. Java waits for 85 to 95 %, but a
/// caller that pipelines must first wait for its responses.
const RENEWAL_SHARE: f64 = 0.5;
/// Brokers refuse to re-authenticate a connection more often than this.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// What is needed to log in on a connection, and when to do that again.
#[derive(Clone)]
pub(crate) struct Login {
    credentials: Arc<Credentials>,
    protocol: Protocol,
    pub config: ConnectionConfig,
    /// The negotiated version of SaslAuthenticate.
    version: i16,
    renew_at: Instant,
    /// The earliest time at which the broker accepts a re-authentication.
    allowed_at: Instant,
}

impl Login {
    pub fn new(
        credentials: Arc<Credentials>,
        protocol: Protocol,
        config: ConnectionConfig,
        version: i16,
    ) -> Self {
        let now = Instant::now();
        Self {
            credentials,
            protocol,
            config,
            version,
            renew_at: now,
            allowed_at: now,
        }
    }

    pub fn is_due(&self) -> bool {
        Instant::now() >= self.renew_at
    }

    /// Logs in again. Waiting past the expiry is safe: only other requests close the connection.
    pub fn renew(self, stream: &mut Stream) -> Result<(), ClientError> {
        thread::sleep(self.allowed_at.saturating_duration_since(Instant::now()));
        self.perform(stream)
    }

    /// Logs in, and leaves itself in `stream` if the session has a limited lifetime.
    pub fn perform(mut self, stream: &mut Stream) -> Result<(), ClientError> {
        let started = Instant::now();
        self.select_mechanism(stream)?;
        self.allowed_at = Instant::now() + RENEWAL_INTERVAL_MIN;
        let lifetime = Duration::from_millis(self.authenticate(stream)?.max(0) as u64);
        let renew_at = started.checked_add(lifetime.mul_f64(RENEWAL_SHARE));
        let renew_at = renew_at.filter(|_| !lifetime.is_zero());
        stream.login = renew_at.map(|renew_at| Box::new(Self { renew_at, ..self }));
        Ok(())
    }

    fn select_mechanism(&self, stream: &mut Stream) -> Result<(), ClientError> {
        let mechanism = self.credentials.mechanism;
        let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism.name()));
        let response = self.call(stream, &request, SASL_HANDSHAKE_VERSION)?;
        let offered: Vec<&str> = response.mechanisms.iter().map(|it| it.as_str()).collect();
        match ErrorCode::from_i16(response.error_code) {
            _ if response.error_code == 0 => Ok(()),
            Some(ErrorCode::UnsupportedSaslMechanism) => Err(ClientError::Security(format!(
                "the listener does not offer {mechanism}: set sasl.mechanism to one of {}",
                offered.join(", ").escape_debug()
            ))),
            Some(ErrorCode::IllegalSaslState) => {
                let theirs = Protocol {
                    has_sasl: false,
                    ..self.protocol
                };
                Err(mismatch::between(self.protocol, theirs))
            }
            _ => Err(self.failed(&format!("error {}", response.error_code))),
        }
    }

    /// Runs the mechanism's exchange. Returns the session's lifetime in milliseconds, or 0.
    fn authenticate(&self, stream: &mut Stream) -> Result<i64, ClientError> {
        let login = self.credentials.login().map_err(ClientError::Security)?;
        let (mut exchange, mut message) = ClientExchange::start(login, random_bytes());
        exchange.salted = lock(&self.credentials.salted).clone();
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let response = self.call(stream, &request, self.version)?;
            if response.error_code != 0 {
                let cause = response.error_message.as_deref().unwrap_or("no reason");
                return Err(self.failed(&cause.replace(char::is_control, " ")));
            }
            let next = exchange.step(&response.auth_bytes);
            let Some(next) = next.map_err(|error| self.failed(&error.0))? else {
                *lock(&self.credentials.salted) = exchange.salted;
                return Ok(response.session_lifetime_ms);
            };
            message = next;
        }
    }

    fn call<R: Message>(
        &self,
        stream: &mut Stream,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        stream.send(request, version, CORRELATION_ID, self.config.client_id)?;
        let decoded = client::decode::<R>(version, stream.receive(CORRELATION_ID)?);
        Ok(decoded.map_err(ClientError::Decode)?.1)
    }

    fn failed(&self, cause: &str) -> ClientError {
        let remedy = self.credentials.remedy();
        ClientError::LoginFailed(format!("the login failed ({cause}): {remedy}"))
    }
}
