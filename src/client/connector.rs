//! The identity and the timeouts with which a client connects to brokers.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::no_response;
use crate::failures::{connection_failure, waits};
use crate::retry::RETRY_TIMEOUT;
use crate::{Client, ClientError, ClientSecurity, Connection, ConnectionConfig, Interface};
use crate::{Failure, Pool, Waiting, first_answer, lock};
use thalweg_base::address::HostPort;
use thalweg_wire::awaited::{Awaited, OWN_SOFTWARE};

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_CONFIG: ConnectionConfig = ConnectionConfig {
    client_id: "thalweg-cli",
    software: OWN_SOFTWARE,
    connect_timeout: CONNECT_TIMEOUT,
    timeout: REQUEST_TIMEOUT,
};

const NODE_STATE_ADVICE: &str = "the Cluster page shows each node's state and advertised address";

/// Opens connections with one identity. Everything that connects takes one and keeps a clone, which
/// is cheap, so one process can act as several users and on several clusters.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Connector {
    pub security: Arc<ClientSecurity>,
    /// The client id and the timeouts of each connection.
    pub config: ConnectionConfig,
    /// How long transient failures are retried.
    pub retry_timeout: Duration,
    /// The time from which `Client::call` and its variants send no more requests.
    pub deadline: Option<Instant>,
    /// The ACLs that the caller's work needs, for the message about a denial.
    pub needed_acls: Option<&'static str>,
    pub interface: Interface,
    /// Receives notices for the user, such as that of an outage. The default drops them.
    pub notify: fn(&str),
    /// Keeps the connection of a dropped `Client` for reuse.
    pub pool: Option<Arc<Pool>>,
    /// The address to connect to instead of an advertised one. In a container or behind NAT, a node
    /// often cannot reach the address that it advertises.
    pub local_addresses: Arc<BTreeMap<String, String>>,
    /// The host name that each address was last resolved from. Clones share it.
    host_names: Arc<Mutex<BTreeMap<SocketAddr, String>>>,
}

impl Connector {
    /// Creates a connector with the client id and the timeouts of a command.
    pub fn new(security: Arc<ClientSecurity>) -> Self {
        Self {
            security,
            config: DEFAULT_CONFIG,
            retry_timeout: RETRY_TIMEOUT,
            deadline: None,
            needed_acls: None,
            interface: Interface::Commands,
            notify: |_| {},
            pool: None,
            local_addresses: Arc::default(),
            host_names: Arc::default(),
        }
    }

    /// Creates a connector without TLS and without a login.
    pub fn plaintext() -> Self {
        Self::new(Arc::default())
    }

    /// Connects to the first of the comma-separated `bootstrap_servers` that responds to
    /// ApiVersions. An unresponsive server delays the next attempt by 1 s, and is still used if it
    /// responds first. If all fail, returns the first server's error.
    pub fn connect(&self, bootstrap_servers: &str) -> Result<Client, Failure> {
        let connect = |connector: &Self, server: &str| {
            let remedy = "start one with 'thalweg serve', or name another with --bootstrap-server \
                        HOST:PORT";
            let remedy = connector.interface.choose(remedy, NODE_STATE_ADVICE);
            connector.connect_ready(server, remedy)
        };
        let servers = split_servers(bootstrap_servers);
        let found = self.connect_first(servers, connect, |it| !it.is_retriable());
        let nowhere = "--bootstrap-server is empty; write it as HOST:PORT";
        found.unwrap_or_else(|| Err(Failure::usage(nowhere)))
    }

    /// Connects to a broker at its advertised address.
    pub fn connect_advertised(&self, address: &str) -> Result<Client, Failure> {
        let remedy = "this is its advertised address: start the broker, or advertise an address \
                      that is reachable from here (advertised.listeners, 'thalweg serve \
                      --advertise')";
        self.connect_ready(address, self.interface.choose(remedy, NODE_STATE_ADVICE))
    }

    /// Connects to a broker that must be ready. `remedy` is appended to a connection error.
    pub fn connect_ready(&self, address: &str, remedy: &str) -> Result<Client, Failure> {
        let client = self.greet(address, remedy)?;
        let Some(awaited) = client.awaited_nodes() else {
            return Ok(client);
        };
        client.close();
        Err(Failure::try_again(waits(address, &awaited)))
    }

    /// Returns the nodes that the first responding server is waiting for before it serves clients,
    /// or `None` if it is ready or no server responds.
    pub fn awaited(&self, bootstrap_servers: &str) -> Option<Vec<Awaited>> {
        let servers = split_servers(bootstrap_servers);
        let found = self.connect_first(servers, |it, server| it.greet(server, ""), |_| false);
        found?.ok()?.awaited_nodes()
    }

    /// Runs `query` on a connection to each advertised address, all at once. Returns the results
    /// that arrive within `timeout`, each with its address's key, so a frozen node is left out.
    pub fn query_each<K: Send + 'static, T: Send + 'static>(
        &self,
        addresses: impl IntoIterator<Item = (String, K)>,
        timeout: Duration,
        query: impl Fn(Client) -> Option<T> + Copy + Send + 'static,
    ) -> Vec<(K, T)> {
        let deadline = Instant::now() + timeout;
        let _waiting = Waiting::begin(|| "not every node has responded yet".to_owned());
        let (sender, receiver) = mpsc::channel();
        for (address, key) in addresses {
            let (sender, connector) = (sender.clone(), self.clone());
            // A node whose thread cannot start is left out too.
            let _ = thread::Builder::new().spawn(move || {
                if let Some(result) = connector.connect_advertised(&address).ok().and_then(query) {
                    // The send fails, harmlessly, after the deadline.
                    let _ = sender.send((key, result));
                }
            });
        }
        drop(sender);
        let remaining = || deadline.saturating_duration_since(Instant::now());
        std::iter::from_fn(|| receiver.recv_timeout(remaining()).ok()).collect()
    }

    /// Opens a bare connection to a resolved address, with `config` instead of this connector's.
    /// See `remember_host_name` for the name that is verified.
    pub fn open(
        &self,
        address: SocketAddr,
        config: ConnectionConfig,
    ) -> Result<Connection, ClientError> {
        let host = self.host_name(address);
        Connection::open_with(address, &host, config, Arc::clone(&self.security))
    }

    /// Resolves an advertised `HOST:PORT` for `open`. A name may have an IPv4 and an IPv6 address;
    /// like other clients, this prefers the first that connects.
    pub fn resolve(&self, advertised: &str) -> Result<Option<SocketAddr>, Error> {
        let found = Vec::from_iter(advertised.to_socket_addrs()?);
        let connects = |it: &SocketAddr| TcpStream::connect_timeout(it, CONNECT_TIMEOUT).is_ok();
        let reachable = found.iter().find(|it| found.len() == 1 || connects(it));
        let address = reachable.or(found.first()).copied();
        Ok(address.inspect(|it| self.remember_host_name(*it, advertised)))
    }

    /// Records that `address` was resolved from `host_port`, so that `open` verifies the broker's
    /// certificate for that name rather than for the IP address.
    pub fn remember_host_name(&self, address: SocketAddr, host_port: &str) {
        let host = host_port.rsplit_once(':').map_or(host_port, |it| it.0);
        lock(&self.host_names).insert(address, host.trim_matches(['[', ']']).to_owned());
    }

    /// Returns the name that the certificate of the broker at `address` must have.
    fn host_name(&self, address: SocketAddr) -> String {
        let remembered = lock(&self.host_names).get(&address).cloned();
        remembered.unwrap_or_else(|| address.ip().to_string())
    }

    /// Runs `first_answer` with this identity.
    pub(crate) fn connect_first(
        &self,
        servers: Vec<String>,
        connect: fn(&Self, &str) -> Result<Client, Failure>,
        is_final: fn(&Failure) -> bool,
    ) -> Option<Result<Client, Failure>> {
        let _waiting = Waiting::begin(|| no_response(&servers.join(" or ")));
        let attempts = servers.into_iter().map(|it| (it, self.clone(), connect));
        first_answer(
            attempts.collect(),
            |(server, connector, connect)| connect(&connector, &server),
            is_final,
        )
    }

    /// Connects to a broker that may still be starting.
    fn greet(&self, address: &str, remedy: &str) -> Result<Client, Failure> {
        let pool = self.pool.as_ref();
        if let Some(connection) = pool.and_then(|it| it.take(address, &self.security)) {
            return Ok(self.client(connection, address));
        }
        let _waiting = Waiting::begin(|| no_response(address));
        let local = self.local_addresses.get(address);
        let at = HostPort::parse(local.map_or(address, String::as_str), "--bootstrap-server")?;
        let unreachable =
            |error: Error| Failure::try_again(format!("no broker at {address}: {error}; {remedy}"));
        let mut last = Error::from(ErrorKind::NotFound);
        for resolved in at.resolve().map_err(unreachable)? {
            // The caller may have resolved the name that the certificate has.
            let host = match at.host.parse::<IpAddr>() {
                Ok(_) => self.host_name(resolved),
                Err(_) => at.host.clone(),
            };
            match Connection::open_with(resolved, &host, self.config, self.security.clone()) {
                Ok(connection) => return Ok(self.client(connection, address)),
                Err(ClientError::Unreachable(_, error)) => last = error,
                Err(error) => {
                    let starting = self.greet_if_starting(address, resolved, &error);
                    return starting.ok_or_else(|| connection_failure(address, None, self, error));
                }
            }
        }
        Err(unreachable(last))
    }

    /// Connects without TLS after a handshake was cut off, and returns the connection only if the
    /// node is not serving yet: until then it has no TLS, and reports only what it waits for.
    fn greet_if_starting(
        &self,
        address: &str,
        resolved: SocketAddr,
        error: &ClientError,
    ) -> Option<Client> {
        let is_closed = matches!(error, ClientError::Io(error)
            if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset));
        if !is_closed || self.security.tls.is_none() {
            return None;
        }
        // The probe has no pool, so its connection is never reused as an encrypted one.
        let mut probe = Self::plaintext();
        probe.config.timeout = CONNECT_TIMEOUT;
        let client = probe.client(probe.open(resolved, probe.config).ok()?, address);
        client.awaited_nodes().map(|_| client)
    }

    fn client(&self, connection: Connection, address: &str) -> Client {
        Client {
            connection: Some(connection),
            address: address.to_owned(),
            connector: self.clone(),
        }
    }
}

/// Splits a comma-separated server list. Drops duplicates, which could time out twice.
pub(crate) fn split_servers(list: &str) -> Vec<String> {
    let mut servers: Vec<String> = Vec::new();
    for server in list.split(',').map(str::trim) {
        if !server.is_empty() && !servers.iter().any(|it| it == server) {
            servers.push(server.to_owned());
        }
    }
    servers
}

#[cfg(test)]
mod tests;
