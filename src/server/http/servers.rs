//! Binds and starts the HTTP servers of `serve`: the console, and metrics.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use thalweg_admin::share_a_port;
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_base::{ByteCount, NodeId, Reading};
use thalweg_console::{
    Backend, ConsoleConfig, Endpoint, Figures, KafkaBackend, serve_console, serve_metrics_as,
};
use thalweg_runtime::real::Stats;
use thalweg_shard::Addresses;

use super::schema_registry;
use crate::bind::client_addresses;
use crate::machine::memory::decompressed_bytes_max;
use crate::security::Security;
use crate::settings::Settings;

/// Where the console listens by default. The ports after 9092 are often those of further listeners,
/// nodes or shards.
pub const DEFAULT_ADDRESS: &str = "localhost:9592";

/// How many ports are tried from the default on, before any free one. The nodes of one machine so
/// keep their addresses across restarts.
const DEFAULT_PORTS: u16 = 8;

/// The bound sockets, before they are served.
pub struct Servers {
    console: Option<(Endpoint, Arc<KafkaBackend>)>,
    metrics: Option<(Endpoint, Option<Arc<KafkaBackend>>)>,
    /// What the summary says about the console: who may use it, or why it is off.
    remarks: Vec<String>,
    hosts: Vec<String>,
    is_read_only: bool,
    is_clustered: bool,
}

impl Servers {
    /// Binds the console, after all other sockets. `metrics` is the socket of `--metrics`.
    ///
    /// # Errors
    /// A configured address is unusable or unsafe. The default console never stops a start.
    pub(crate) fn bind(
        settings: &Settings,
        security: &Security,
        clients: &Addresses,
        metrics: Option<TcpListener>,
    ) -> Result<Self, Failure> {
        let listener = security.console_listener(&clients.listeners, clients.ports);
        let registry = schema_registry::of_console(&settings.broker)?;
        let backend = listener.map(|listener| {
            let mut backend = KafkaBackend::new(listener, decompressed_bytes_max);
            backend.schema_registry = registry;
            Arc::new(backend)
        });
        // These are bound, but may not be listening yet.
        let mut taken = client_addresses(clients);
        if let Some(peers) = &settings.peers {
            taken.extend(peers.listen_address().resolve().unwrap_or_default());
        }
        taken.extend(metrics.iter().flat_map(TcpListener::local_addr));
        let metrics = metrics.map(|socket| secure_metrics(settings, socket, &backend));
        let hosts = settings.broker.given("console.hosts").unwrap_or_default();
        let hosts = hosts.split(',').map(str::trim).filter(|it| !it.is_empty());
        let mut servers = Self {
            console: None,
            metrics: metrics.transpose()?,
            remarks: Vec::new(),
            hosts: hosts.map(host_name).collect::<Result<_, _>>()?,
            is_read_only: settings.broker.is_on("console.read.only"),
            is_clustered: settings.peers.is_some(),
        };
        (servers.hosts).extend(settings.metrics.iter().flat_map(HostPort::concrete_host));
        match (settings.broker.given("console"), backend) {
            (Some("off"), _) => {}
            (None, Err(why)) => servers.remarks.push(why),
            (None, Ok(backend)) => servers.bind_default(backend, &taken),
            (Some(at), Err(why)) => return Err(Failure::config(format!("--console {at}: {why}"))),
            (Some(at), Ok(backend)) => {
                let allows_remote = settings.broker.is_on("console.allow.remote");
                servers.bind_given(at, allows_remote, backend, &taken)?;
            }
        }
        Ok(servers)
    }

    fn bind_default(&mut self, backend: Arc<KafkaBackend>, taken: &[SocketAddr]) {
        let default = HostPort::parse(DEFAULT_ADDRESS, "--console");
        let first = default.expect("the default is valid").port;
        let ports = (first..first + DEFAULT_PORTS).chain([0]);
        let mut last = io::Error::from(ErrorKind::AddrInUse);
        for address in ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port))) {
            match bind(address, taken) {
                Ok(socket) => {
                    self.open(Endpoint { socket, tls: None }, backend);
                    let is_other = address.port() != first;
                    (self.remarks).extend(is_other.then(|| format!("port {first} is taken")));
                    return;
                }
                Err(error) => last = error,
            }
        }
        self.remarks
            .push(format!("cannot listen on localhost: {last}"));
    }

    fn bind_given(
        &mut self,
        text: &str,
        allows_remote: bool,
        backend: Arc<KafkaBackend>,
        taken: &[SocketAddr],
    ) -> Result<(), Failure> {
        let at = HostPort::parse(text, "--console")?;
        let address = at.resolve_own("--console")?[0];
        let is_remote = !address.ip().is_loopback();
        let tls = backend.listener.server_tls.clone().filter(|_| is_remote);
        let risk = match (backend.requires_login(), &tls) {
            (false, _) => Some("has no login"),
            (true, None) => Some("would receive passwords without TLS"),
            (true, Some(_)) => None,
        };
        let risk = risk.filter(|_| is_remote);
        if let Some(risk) = risk.filter(|_| !allows_remote) {
            return Err(Failure::config(format!(
                "--console {text}: {address} is reachable from other machines, and the console \
                 {risk}; use localhost, give the broker a SASL_SSL listener with SCRAM ('thalweg \
                 secure init'), or add --console-allow-remote"
            )));
        }
        let socket = bind(address, taken).map_err(|error| {
            let advice = match error.kind() {
                ErrorKind::AddrInUse => "choose another port",
                _ => "choose an address of this machine",
            };
            Failure::unavailable(format!(
                "cannot serve the console on {address}: {error}; {advice} with --console \
                 HOST:PORT, or use --console off"
            ))
        })?;
        self.hosts.extend(backend.listener.advertised_host.clone());
        self.hosts.extend(at.concrete_host());
        self.open(Endpoint { socket, tls }, backend);
        (self.remarks).extend(risk.map(|it| format!("other machines reach it, and it {it}")));
        Ok(())
    }

    fn open(&mut self, endpoint: Endpoint, backend: Arc<KafkaBackend>) {
        let listener = &backend.listener;
        if backend.requires_login() {
            let name = &listener.name;
            (self.remarks).push(format!("log in as a SCRAM user of listener {name}"));
        } else if listener.authorizer.is_some() {
            (self.remarks).push("no login: it has the rights of User:ANONYMOUS".to_owned());
        }
        (self.remarks).extend(self.is_read_only.then(|| "read-only".to_owned()));
        self.console = Some((endpoint, backend));
    }

    pub fn console_url(&self) -> Option<String> {
        url(&self.console.as_ref()?.0, "/")
    }

    pub fn metrics_url(&self) -> Option<String> {
        url(&self.metrics.as_ref()?.0, "/metrics")
    }

    pub fn remarks(&self) -> &[String] {
        &self.remarks
    }

    /// Returns the console's line of the summary, unless it is switched off.
    pub fn console_line(&self) -> Option<String> {
        match (self.console_url(), self.remarks.join("; ")) {
            (url, remarks) if remarks.is_empty() => url,
            (Some(url), remarks) => Some(format!("{url} ({remarks})")),
            (None, remarks) => Some(format!("off: {remarks}")),
        }
    }

    /// Starts the threads. A node of a cluster collects figures for the consoles of the others,
    /// even if it has no server itself.
    pub(crate) fn start(
        self,
        stats: Arc<Stats>,
        node: NodeId,
        version: &'static str,
        history: ByteCount,
        of_process: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
    ) -> io::Result<()> {
        if self.console.is_none() && self.metrics.is_none() && !self.is_clustered {
            return Ok(());
        }
        let figures = Figures::start(stats, node, of_process)?;
        figures.limit_history(history.as_usize());
        if let Some((endpoint, login)) = self.metrics {
            let login = login.map(|it| it as Arc<dyn Backend>);
            serve_metrics_as(self.hosts.clone(), endpoint, figures.clone(), login)?;
        }
        if let Some((endpoint, backend)) = self.console {
            let config = ConsoleConfig {
                node,
                version,
                is_read_only: self.is_read_only,
                hosts: self.hosts,
            };
            serve_console(endpoint, config, figures, backend)?;
        }
        Ok(())
    }
}

/// Applies `metrics.login`. Passwords from other machines must come over TLS, as for the console.
fn secure_metrics(
    settings: &Settings,
    socket: TcpListener,
    backend: &Result<Arc<KafkaBackend>, String>,
) -> Result<(Endpoint, Option<Arc<KafkaBackend>>), Failure> {
    if !settings.broker.is_on("metrics.login") {
        return Ok((Endpoint { socket, tls: None }, None));
    }
    let refusal = |why: &str| Failure::config(format!("--metrics-login: {why}"));
    let backend = backend.as_ref().map_err(|why| refusal(why))?;
    if !backend.requires_login() {
        return Err(refusal("it needs a listener with SCRAM, and there is none"));
    }
    let is_remote = !socket.local_addr().is_ok_and(|it| it.ip().is_loopback());
    let tls = backend.listener.server_tls.clone().filter(|_| is_remote);
    if is_remote && tls.is_none() && !settings.metrics_allow_remote {
        return Err(refusal(
            "other machines would send passwords without TLS; use localhost, give the broker a \
             SASL_SSL listener, or add --metrics-allow-remote",
        ));
    }
    Ok((Endpoint { socket, tls }, Some(backend.clone())))
}

fn host_name(text: &str) -> Result<String, Failure> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if text.chars().all(is_plain) {
        return Ok(text.to_owned());
    }
    Err(Failure::config(format!(
        "--console-hosts: '{}' is not a host name; write it without a scheme, port or wildcard",
        text.escape_debug()
    )))
}

/// Binds `address`, unless it is among this process's: the kernel would allow that, and fail the
/// other socket's `listen` later.
fn bind(address: SocketAddr, taken: &[SocketAddr]) -> io::Result<TcpListener> {
    if address.port() != 0 && taken.iter().any(|it| share_a_port(it, &address, 1)) {
        let why = "the broker has this port for clients, other nodes or metrics";
        return Err(io::Error::new(ErrorKind::AddrInUse, why));
    }
    thalweg_runtime::real::listen_dual_stack(address)
}

fn url(endpoint: &Endpoint, path: &str) -> Option<String> {
    let scheme = endpoint.tls.as_ref().map_or("http", |_| "https");
    let mut address = endpoint.socket.local_addr().ok()?;
    if address.ip().is_unspecified() {
        // The socket of either wildcard has the address `[::]`.
        address.set_ip(std::net::Ipv4Addr::UNSPECIFIED.into());
    }
    Some(format!("{scheme}://{address}{path}"))
}
