//! A blocking connection to one broker, with one request in flight at a time.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::login::Login;
use crate::{ClientError, ClientSecurity, NEWEST, Stream, mismatch, text};
use thalweg_tls::rustls::ClientConfig;
use thalweg_wire::client::{self, Message};
use thalweg_wire::messages::{ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest};
use thalweg_wire::{ErrorCode, WireError};

/// The first ApiVersions version that carries the client's software name (KIP-511).
const HANDSHAKE_VERSION: i16 = 3;

/// How a client identifies itself, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionConfig {
    pub client_id: &'static str,
    /// The software name sent in ApiVersions. Thalweg adapts its metadata to it.
    pub software: &'static str,
    pub connect_timeout: Duration,
    /// How long each read or write may block.
    pub timeout: Duration,
}

/// Where and how to connect.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    address: SocketAddr,
    /// The name that the broker's certificate must have.
    host: String,
    pub security: Arc<ClientSecurity>,
}

/// A connection that has completed the ApiVersions handshake, and the login if there is one.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    config: ConnectionConfig,
    versions: ApiVersionsResponse,
    /// The correlation id of the latest request.
    correlation_id: i32,
    /// Kept until the first request, whose failure may mean that the broker expected a login.
    unproven: Option<Endpoint>,
}

impl Connection {
    /// Connects to `address`, and asks which API versions the broker supports. With TLS, the
    /// certificate must name `host`.
    pub fn open_with(
        address: SocketAddr,
        host: &str,
        config: ConnectionConfig,
        security: Arc<ClientSecurity>,
    ) -> Result<Self, ClientError> {
        let protocol = security.protocol();
        let endpoint = Endpoint {
            address,
            host: host.to_owned(),
            security,
        };
        let greeted = Self::greet(&endpoint, config, endpoint.security.tls.as_ref());
        let mut connection = greeted.map_err(|error| {
            mismatch::of_closed_handshake(&endpoint, config, &error).unwrap_or(error)
        })?;
        if let Some(error) = mismatch::of_versions(protocol, &connection.versions) {
            return Err(error);
        }
        // A Thalweg node that is starting reports only what it waits for.
        let is_serving = connection.versions.error_code != ErrorCode::BrokerNotAvailable.code();
        match endpoint.security.sasl.clone() {
            Some(credentials) if is_serving => {
                let version = connection.negotiate::<SaslAuthenticateRequest>(NEWEST);
                // A broker that lacks the request has no SASL at all, as SaslHandshake will show.
                let login = Login::new(credentials, protocol, config, version.unwrap_or(0));
                login.perform(&mut connection.stream)?;
            }
            _ => connection.unproven = Some(endpoint),
        }
        Ok(connection)
    }

    /// Connects, starts TLS if given, and exchanges ApiVersions.
    pub(crate) fn greet(
        endpoint: &Endpoint,
        config: ConnectionConfig,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Self, ClientError> {
        let socket = TcpStream::connect_timeout(&endpoint.address, config.connect_timeout)
            .map_err(|error| ClientError::Unreachable(endpoint.address, error))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(config.timeout))?;
        socket.set_write_timeout(Some(config.timeout))?;
        let mut connection = Self {
            stream: Stream::start(socket, &endpoint.host, tls)?,
            config,
            versions: ApiVersionsResponse::default(),
            correlation_id: 0,
            unproven: None,
        };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(config.software))
            .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
        // In TLS 1.3 a client certificate is refused after the client's handshake has ended, so the
        // send may fail while the alert with the cause is still unread.
        let sent = connection.send(&request, HANDSHAKE_VERSION);
        let frame = match (sent, connection.stream.receive(connection.correlation_id)) {
            (_, Err(alert @ ClientError::Security(_))) => return Err(alert),
            (sent, received) => sent.and(received)?,
        };
        let decoded = client::decode::<ApiVersionsRequest>(HANDSHAKE_VERSION, frame);
        connection.versions = decoded.map_err(ClientError::Decode)?.1;
        Ok(connection)
    }

    /// Returns the stream, for a caller that pipelines requests itself.
    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// Returns how long each read or write may block.
    pub fn timeout(&self) -> Duration {
        self.config.timeout
    }

    /// Sets how long each read or write may block.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), ClientError> {
        self.config.timeout = timeout;
        self.stream.socket().set_read_timeout(Some(timeout))?;
        Ok(self.stream.socket().set_write_timeout(Some(timeout))?)
    }

    /// Returns true if the connection is reusable: still open, and without unread bytes.
    pub fn is_open(&self) -> bool {
        self.stream.is_idle()
    }

    /// Returns the broker's response to the handshake.
    pub fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// Returns the latest version of `R`, up to `max_version`, that both sides support.
    pub fn negotiate<R: Message>(&self, max_version: i16) -> Result<i16, ClientError> {
        // The broker converts such a version to the one before, whose fields callers fill. Some
        // have topic ids instead of names.
        let is_converted = thalweg_wire::later::is_served(R::KEY, R::VERSIONS.max);
        let newest = R::VERSIONS.max - i16::from(is_converted);
        self.common_version(R::KEY, R::VERSIONS.min, newest.min(max_version))
    }

    /// Fails if the broker lacks `version` of API `key`. An empty version list allows all.
    pub fn require(&self, key: i16, version: i16) -> Result<(), ClientError> {
        if self.versions.api_keys.is_empty() {
            return Ok(());
        }
        self.common_version(key, version, version).map(drop)
    }

    pub(crate) fn common_version(
        &self,
        key: i16,
        needed: i16,
        newest: i16,
    ) -> Result<i16, ClientError> {
        let api = self.versions.api_keys.iter().find(|it| it.api_key == key);
        match api.map(|it| (it.min_version, it.max_version)) {
            Some((min, max)) if min.max(needed) <= max.min(newest) => Ok(max.min(newest)),
            has => Err(ClientError::Version { key, has, needed }),
        }
    }

    /// Sends `request` at `version` and waits for the response.
    pub fn call<R: Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let frame = self.call_undecoded(request, version)?;
        let (_, response) = client::decode::<R>(version, frame).map_err(ClientError::Decode)?;
        Ok(response)
    }

    /// Sends `request` at `version` and returns the response frame without its length prefix.
    pub fn call_undecoded<R: Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<Bytes, ClientError> {
        self.require(R::KEY, version)?;
        let client_id = self.config.client_id;
        self.call_encoded(|id| client::encode(request, version, id, client_id))
    }

    /// Sends the frame that `encode` returns for a correlation id, and returns the response frame.
    pub(crate) fn call_encoded(
        &mut self,
        encode: impl FnOnce(i32) -> Result<Bytes, WireError>,
    ) -> Result<Bytes, ClientError> {
        let sent = self.send_encoded(encode);
        let frame = sent.and_then(|()| self.stream.receive(self.correlation_id));
        let unproven = self.unproven.take();
        frame.map_err(|error| {
            // Close the connection, or a late response would be matched to the next request.
            self.stream.close();
            let may_need_login = self.negotiate::<SaslAuthenticateRequest>(NEWEST).is_ok();
            let endpoint = unproven.filter(|_| may_need_login);
            let cause = |it| mismatch::of_closed_request(&it, self.config, &error);
            endpoint.and_then(cause).unwrap_or(error)
        })
    }

    /// Sends `request` without reading a response, as Produce with acks=0 has none.
    pub fn send<R: Message>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        let client_id = self.config.client_id;
        self.send_encoded(|id| client::encode(request, version, id, client_id))
    }

    fn send_encoded(
        &mut self,
        encode: impl FnOnce(i32) -> Result<Bytes, WireError>,
    ) -> Result<(), ClientError> {
        self.stream.renew_login()?;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode(self.correlation_id).map_err(ClientError::Encode)?;
        Ok(self.stream.write_all(&frame)?)
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        self.stream.socket()
    }
}
