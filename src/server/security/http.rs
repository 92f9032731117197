//! Fetches one URL with ureq. TLS is added here, because ureq's own cannot take a rustls
//! configuration, and so not Kafka's trust stores.

use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use thalweg_tls::rustls::pki_types::ServerName;
use thalweg_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::http::{StatusCode, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

/// The limit on a whole request, from the lookup of the name to the end of the body.
const TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: u64 = 1 << 20;

/// A client for one URL. It uses no proxy and follows no redirect.
pub struct Http {
    agent: Agent,
    url: Uri,
}

/// Wraps a TCP connection in TLS.
#[derive(Debug)]
struct TlsConnector(Arc<ClientConfig>);

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

/// Creates an agent that uses no proxy and follows no redirect. An `https:` URL needs `tls`.
pub fn agent(tls: Option<Arc<ClientConfig>>) -> Agent {
    let config = Agent::config_builder()
        .timeout_global(Some(TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(0)
        .proxy(None)
        .user_agent(concat!("thalweg/", env!("CARGO_PKG_VERSION")))
        .build();
    let (tcp, resolver) = (
        ().chain(TcpConnector::default()),
        DefaultResolver::default(),
    );
    match tls {
        Some(tls) => Agent::with_parts(config, tcp.chain(TlsConnector(tls)), resolver),
        None => Agent::with_parts(config, tcp, resolver),
    }
}

impl Http {
    /// Creates the client. An `https:` URL needs `tls`.
    pub fn new(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<Self, String> {
        let url = url.parse::<Uri>().ok().filter(|url| url.host().is_some());
        let url = url.ok_or("it is not a valid URL")?;
        let agent = agent(tls);
        Ok(Self { agent, url })
    }

    /// Returns the body of a successful response.
    pub fn get(&self) -> Result<Vec<u8>, String> {
        let request = self
            .agent
            .get(&self.url)
            .header("Accept", "application/json");
        let mut response = request.call().map_err(|error| error.to_string())?;
        if response.status() != StatusCode::OK {
            return Err(format!("the server answers {}", response.status()));
        }
        let body = response.body_mut().with_config().limit(BODY_BYTES_MAX);
        body.read_to_vec().map_err(|error| error.to_string())
    }
}

/// Shows the URL without its user, password and query, which may be secrets.
impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = &self.url;
        let scheme = url.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}", url.host().unwrap_or_default())?;
        if let Some(port) = url.port() {
            write!(f, ":{port}")?;
        }
        f.write_str(url.path())
    }
}

impl<Tcp: Transport> Connector<Tcp> for TlsConnector {
    type Out = TlsTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tcp: Option<Tcp>,
    ) -> Result<Option<TlsTransport>, Error> {
        let Some(tcp) = tcp else { return Ok(None) };
        let host = details.uri.host().unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(std::io::Error::other)?;
        let session = ClientConnection::new(self.0.clone(), name).map_err(std::io::Error::other)?;
        let socket = TransportAdapter::new(tcp.boxed(), details.current_time.clone());
        let config = details.config;
        // The handshake runs with the first write.
        Ok(Some(TlsTransport {
            stream: StreamOwned::new(session, socket),
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        }))
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, length: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..length])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let length = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(length);
        Ok(length > 0)
    }

    /// Reports the connection as closed, so that it is never reused.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsTransport")
    }
}
