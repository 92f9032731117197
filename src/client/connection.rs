//! A blocking connection to one broker, with one request in flight at a time.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;

use crate::{ClientError, text};
use thalweg_wire::client::{self, Message};
use thalweg_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};

const RESPONSE_BYTES_MAX: u32 = 256 << 20;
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

/// A connection that has completed the ApiVersions handshake.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    config: ConnectionConfig,
    versions: ApiVersionsResponse,
    /// The correlation id of the latest request.
    correlation_id: i32,
}

impl Connection {
    /// Connects to `address` and asks which API versions the broker supports.
    pub fn open(address: SocketAddr, config: ConnectionConfig) -> Result<Self, ClientError> {
        let stream = TcpStream::connect_timeout(&address, config.connect_timeout)
            .map_err(|error| ClientError::Unreachable(address, error))?;
        stream.set_nodelay(true)?;
        let mut connection = Self {
            stream,
            config,
            versions: ApiVersionsResponse::default(),
            correlation_id: 0,
        };
        connection.set_timeout(config.timeout)?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(config.software))
            .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
        connection.versions = connection.call(&request, HANDSHAKE_VERSION)?;
        Ok(connection)
    }

    /// Returns the socket, for a caller that pipelines requests itself.
    pub fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Returns how long each read or write may block.
    pub fn timeout(&self) -> Duration {
        self.config.timeout
    }

    /// Sets how long each read or write may block.
    pub fn set_timeout(&mut self, timeout: Duration) -> Result<(), ClientError> {
        self.config.timeout = timeout;
        self.stream.set_read_timeout(Some(timeout))?;
        Ok(self.stream.set_write_timeout(Some(timeout))?)
    }

    /// Returns true if the connection is reusable: still open, and without unread bytes.
    pub fn is_open(&self) -> bool {
        let peeked = self.stream.set_nonblocking(true);
        let peeked = peeked.and_then(|()| self.stream.peek(&mut [0]));
        let is_idle = peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        is_idle && self.stream.set_nonblocking(false).is_ok()
    }

    /// Returns the broker's response to the handshake.
    pub fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }

    /// Returns the latest version of `R`, up to `max_version`, that both sides support.
    pub fn negotiate<R: Message>(&self, max_version: i16) -> Result<i16, ClientError> {
        self.common_version(R::KEY, R::VERSIONS.min, R::VERSIONS.max.min(max_version))
    }

    /// Fails if the broker lacks `version` of API `key`. An empty version list allows all.
    pub fn require(&self, key: i16, version: i16) -> Result<(), ClientError> {
        if self.versions.api_keys.is_empty() {
            return Ok(());
        }
        self.common_version(key, version, version).map(drop)
    }

    fn common_version(&self, key: i16, needed: i16, newest: i16) -> Result<i16, ClientError> {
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
        let frame = self.send(request, version).and_then(|()| self.receive());
        if frame.is_err() {
            // Close the connection, or a late response would be matched to the next request. An
            // error means that it is already closed.
            let _ = self.stream.shutdown(Shutdown::Both);
        }
        frame
    }

    /// Sends `request` without reading a response, as Produce with acks=0 has none.
    pub fn send<R: Message>(&mut self, request: &R, version: i16) -> Result<(), ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = client::encode(request, version, self.correlation_id, self.config.client_id);
        Ok(self
            .stream
            .write_all(&frame.map_err(ClientError::Encode)?)?)
    }

    fn receive(&mut self) -> Result<Bytes, ClientError> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if length > RESPONSE_BYTES_MAX {
            return Err(ClientError::Framing("a frame of more than 256 MiB"));
        }
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame)?;
        if client::correlation_id(&frame) != Some(self.correlation_id) {
            return Err(ClientError::Framing("replies out of order"));
        }
        Ok(frame.into())
    }
}
