//! The commands' connection to a broker: `thalweg_client`, with errors worded for the user.

use std::borrow::Cow;
use std::cell::Cell;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::Request;

use thalweg_base::NodeId;
use thalweg_client::coordinator::{FIND_VERSION_MAX, KeyType, Lookup};
use thalweg_client::{ClientError, Connection, ConnectionConfig, first_answer};
use thalweg_console::api::Caller;
use thalweg_shard::{AWAITED_TAG, Awaited, OWN_SOFTWARE};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::BROKER_IDS_OF_NODES;
use thalweg_wire::messages::{FindCoordinatorRequest, MetadataRequest, MetadataResponse};

use super::Failure;
use super::command_config::missing_acl;
use super::console::caller;
use super::console::pool::{self, Pooled};
use super::node_numbers::NodeNumbers;
use thalweg_base::address::HostPort;

pub use thalweg_client::{NEWEST, address_of, text};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const CONFIG: ConnectionConfig = ConnectionConfig {
    client_id: "thalweg-cli",
    software: OWN_SOFTWARE,
    connect_timeout: CONNECT_TIMEOUT,
    timeout: REQUEST_TIMEOUT,
};
/// The console's workers are few, so a frozen node must not hold one for long.
const CONSOLE_CONFIG: ConnectionConfig = ConnectionConfig {
    client_id: "thalweg-console",
    software: OWN_SOFTWARE,
    connect_timeout: Duration::from_secs(2),
    timeout: Duration::from_secs(15),
};

thread_local! {
    static COMMAND_CONFIG: Cell<ConnectionConfig> = const { Cell::new(CONFIG) };
}

/// Sets the client id of the connections that this thread opens from now on.
pub(super) fn set_client_id(client_id: &'static str) {
    COMMAND_CONFIG.set(ConnectionConfig {
        client_id,
        ..CONFIG
    });
}

/// A connection to a broker.
#[derive(Debug)]
pub struct Client {
    connection: Pooled,
    address: String,
    /// The user of the console for whom it is open, or `None` in a command.
    caller: Option<Caller>,
}

impl Client {
    /// Connects to the first of the comma-separated `bootstrap_servers` that responds to
    /// ApiVersions. An unresponsive server delays the next attempt by 1 s, and is still used if it
    /// responds first. If all fail, returns the first server's error.
    pub fn connect(bootstrap_servers: &str) -> Result<Self, Failure> {
        let reach = |server: &str| {
            let remedy = "start one with 'thalweg serve', or name another with --bootstrap-server \
                        HOST:PORT";
            Self::connect_ready(server, remedy)
        };
        let found = Self::connect_first(split_servers(bootstrap_servers), reach, |it| {
            !it.is_retriable()
        });
        let nowhere = "--bootstrap-server is empty; write it as HOST:PORT";
        found.unwrap_or_else(|| Err(Failure::usage(nowhere)))
    }

    /// Runs `first_answer`, whose threads connect as this one would.
    pub(super) fn connect_first(
        servers: Vec<String>,
        connect: fn(&str) -> Result<Self, Failure>,
        is_final: fn(&Failure) -> bool,
    ) -> Option<Result<Self, Failure>> {
        let attempts = servers
            .into_iter()
            .map(|it| (it, caller::current(), connect));
        first_answer(
            attempts.collect(),
            |(server, caller, connect)| caller::run_as(caller.as_ref(), || connect(&server)),
            is_final,
        )
    }

    /// Connects to this node as a user of the console.
    pub(crate) fn connect_as(caller: &Caller) -> Result<Self, Failure> {
        let connect =
            || Self::connect_ready(&caller.bootstrap, "this node is starting or stopping");
        caller::run_as(Some(caller), connect)
    }

    /// Connects to the broker that advertises `address`, as the same user as this connection.
    pub(crate) fn connect_beside(&self, address: &str) -> Result<Self, Failure> {
        caller::run_as(self.caller.as_ref(), || Self::connect_advertised(address))
    }

    /// Connects to a broker at its advertised address.
    pub fn connect_advertised(address: &str) -> Result<Self, Failure> {
        let remedy = "this is its advertised address: start the broker, or advertise an address \
                      that is reachable from here (advertised.listeners, 'thalweg serve \
                      --advertise')";
        Self::connect_ready(address, remedy)
    }

    /// Connects to the broker that `id_of` selects from the cluster metadata. A Thalweg node has
    /// several broker ids, not all of them listed; any of them, or the node id, selects that node.
    pub fn connect_other(
        &mut self,
        id_of: impl Fn(&MetadataResponse) -> i32,
    ) -> Result<Self, Failure> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let (_, metadata) = self.call(&request)?;
        let id = id_of(&metadata);
        let listed = |id| metadata.brokers.iter().find(|one| one.node_id.0 == id);
        let node = || NodeId::named_by(id).and_then(|node| listed(node.broker_id()));
        let Some(found) = listed(id).or_else(node) else {
            let numbers = self.node_numbers();
            let ids = metadata.brokers.iter().map(|one| match one.node_id.0 {
                id if numbers.of(id) == id => id.to_string(),
                id => format!("{id} (node {})", numbers.of(id)),
            });
            let ids: Vec<String> = ids.collect();
            return Err(Failure::failed(format!(
                "there is no broker {id}; there are {}",
                ids.join(", ")
            )));
        };
        self.connect_beside(&address_of(found.host.as_str(), found.port))
    }

    /// Returns the nodes that the first responding server is waiting for before it serves clients,
    /// or `None` if it is ready or no server responds.
    pub fn awaited(bootstrap_servers: &str) -> Option<Vec<Awaited>> {
        let greet = |server: String| Self::open(&server, "");
        let client = first_answer(split_servers(bootstrap_servers), greet, |_| false)?.ok()?;
        client.awaited_nodes()
    }

    /// Returns the cluster's mapping from broker ids to node ids.
    pub(super) fn node_numbers(&self) -> NodeNumbers {
        let tags = &self.connection.versions().unknown_tagged_fields;
        if tags.contains_key(&BROKER_IDS_OF_NODES) {
            NodeNumbers::OfThalweg
        } else {
            NodeNumbers::BrokerIds
        }
    }

    fn awaited_nodes(&self) -> Option<Vec<Awaited>> {
        let tags = &self.connection.versions().unknown_tagged_fields;
        let tag = tags.get(&AWAITED_TAG)?;
        Some(Awaited::decode(tag).unwrap_or_default())
    }

    /// Connects to a broker that must be ready. `remedy` is appended to a connection error.
    fn connect_ready(address: &str, remedy: &str) -> Result<Self, Failure> {
        let client = Self::open(address, remedy)?;
        let Some(awaited) = client.awaited_nodes() else {
            return Ok(client);
        };
        client.close();
        Err(Failure::try_again(waits(address, &awaited)))
    }

    fn open(address: &str, remedy: &str) -> Result<Self, Failure> {
        let (caller, security) = (caller::current(), caller::security());
        let key = caller.as_ref().map(|caller| pool::Key {
            address: address.to_owned(),
            security: caller.security.clone(),
        });
        let (config, target) = match caller {
            Some(_) => (CONSOLE_CONFIG, pool::reachable(address)),
            None => (COMMAND_CONFIG.get(), address),
        };
        let client = |connection| Self {
            connection,
            address: address.to_owned(),
            caller,
        };
        if let Some(connection) = key.as_ref().and_then(Pooled::take) {
            return Ok(client(connection));
        }
        let at = HostPort::parse(target, "--bootstrap-server")?;
        let unreachable =
            |error: Error| Failure::try_again(format!("no broker at {address}: {error}; {remedy}"));
        let mut last = Error::from(ErrorKind::NotFound);
        for resolved in at.resolve().map_err(unreachable)? {
            match Connection::open_with(resolved, &at.host, config, security.clone()) {
                Ok(connection) => return Ok(client(Pooled::new(connection, key))),
                Err(ClientError::Unreachable(_, error)) => last = error,
                Err(error) => {
                    let starting = Self::open_if_starting(address, resolved, &error);
                    return starting.ok_or_else(|| failure(address, None, error));
                }
            }
        }
        Err(unreachable(last))
    }

    /// Connects without TLS after a handshake was cut off, and returns the connection only if the
    /// node is not serving yet: until then it has no TLS, and reports only what it waits for.
    fn open_if_starting(address: &str, resolved: SocketAddr, error: &ClientError) -> Option<Self> {
        let is_closed = matches!(error, ClientError::Io(error)
            if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset));
        if !is_closed || caller::security().tls.is_none() {
            return None;
        }
        let config = ConnectionConfig {
            timeout: CONNECT_TIMEOUT,
            ..CONFIG
        };
        let connection = Connection::open_with(resolved, "", config, Arc::default()).ok()?;
        let client = Self {
            connection: Pooled::new(connection, None),
            address: address.to_owned(),
            caller: caller::current(),
        };
        client.awaited_nodes().map(|_| client)
    }

    /// Sends `request` at the latest version both sides support. Returns the version and response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<(i16, R::Response), Failure> {
        self.call_at_most(request, R::VERSIONS.max)
    }

    /// Sends `request` at version `max_version` or lower, for APIs whose fields changed later.
    pub fn call_at_most<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
    ) -> Result<(i16, R::Response), Failure> {
        self.with_connection(|connection| {
            let version = connection.negotiate::<R>(max_version)?;
            Ok((version, connection.call(request, version)?))
        })
    }

    /// Sends `request` with a custom timeout, for delayed responses such as JoinGroup's.
    pub fn call_within<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        timeout: Duration,
    ) -> Result<(i16, R::Response), Failure> {
        let usual = self.connection.timeout();
        self.with_connection(|it| it.set_timeout(timeout))?;
        let response = self.call_at_most(request, max_version);
        self.with_connection(|it| it.set_timeout(usual))?;
        response
    }

    /// Returns the `HOST:PORT` that this client has connected to.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Closes the connection, even if the console could reuse it.
    pub(super) fn close(mut self) {
        self.connection.discard();
    }

    /// Returns true if the connection is reusable: still open, and without unread bytes.
    pub fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    /// Returns the version that `call` would use for a request of type `R`.
    pub fn version_for<R: Request>(&self) -> Result<i16, Failure> {
        let version = self.connection.negotiate::<R>(NEWEST);
        version.map_err(|error| failure(&self.address, Some(&self.connection), error))
    }

    /// Sends a request that has no response: Produce with acks=0.
    pub fn send_only<R: Request>(&mut self, request: &R) -> Result<(), Failure> {
        self.with_connection(|it| it.send(request, it.negotiate::<R>(NEWEST)?))
    }

    /// Returns the address of the coordinator of `key`.
    pub(super) fn find_coordinator(&mut self, kind: KeyType, key: &str) -> Result<String, Failure> {
        let lookup = self.with_connection(|connection| {
            let version = connection.negotiate::<FindCoordinatorRequest>(FIND_VERSION_MAX)?;
            connection.find_coordinator(kind, key, version)
        });
        let what = format!("the coordinator of {}", shown(key));
        match lookup? {
            Lookup::Found(address) => Ok(address),
            Lookup::Rejected(code, message) => Err(rejection(code, message.as_deref(), &what)),
        }
    }

    /// Runs `action` on the connection, and converts its error.
    fn with_connection<T>(
        &mut self,
        action: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let result = action(&mut self.connection);
        result.map_err(|error| failure(&self.address, Some(&self.connection), error))
    }
}

/// Splits a comma-separated server list. Drops duplicates, which could time out twice.
fn split_servers(list: &str) -> Vec<String> {
    let mut servers: Vec<String> = Vec::new();
    for server in list.split(',').map(str::trim) {
        if !server.is_empty() && !servers.iter().any(|known| known == server) {
            servers.push(server.to_owned());
        }
    }
    servers
}

/// Formats the message for a broker that is not serving clients yet.
pub fn waits(address: &str, awaited: &[Awaited]) -> String {
    match awaited {
        [] => format!("the broker at {address} is about to start: all nodes are connected"),
        _ => format!(
            "the broker at {address} serves no clients yet: it waits for {}; a first start needs \
             all nodes, a restart needs a majority; if they are running, 'thalweg doctor --peers \
             LIST' shows why they cannot connect",
            Awaited::list(awaited)
        ),
    }
}

/// Formats a name for a message, quoted if it has characters that are illegal in topic names.
pub fn shown(name: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if !name.is_empty() && name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.escape_debug()).into()
    }
}

/// Words an error of the connection to `address`. `connection` is `None` during the handshake.
fn failure(address: &str, connection: Option<&Connection>, error: ClientError) -> Failure {
    Failure::failed(match error {
        ClientError::Unreachable(_, error) | ClientError::Io(error) => {
            let waited = connection.map_or(REQUEST_TIMEOUT, Connection::timeout);
            return io_failure(address, connection.is_some(), waited, &error);
        }
        ClientError::Version { key, .. } => {
            format!("the broker at {address} does not offer this request (API key {key})")
        }
        ClientError::Framing(_) => format!(
            "{address} does not speak Kafka: give the address of a broker's listener with \
             --bootstrap-server"
        ),
        ClientError::Security(why) => {
            return Failure::config(format!(
                "{address}: {why} (client properties: --command-config FILE)"
            ));
        }
        ClientError::Encode(error) => format!("cannot encode the request: {error}"),
        ClientError::Decode(error) => format!("{address}: {error}"),
    })
}

/// Converts an I/O error into a retriable failure; the request's outcome is unknown. `is_broker`
/// means that ApiVersions succeeded, so the peer is known to be a broker.
fn io_failure(address: &str, is_broker: bool, waited: Duration, error: &Error) -> Failure {
    Failure::try_again(match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => format!(
            "no response from {address} within {} s; is it a Kafka-protocol broker, and is it \
             healthy?",
            waited.as_secs()
        ),
        _ if is_broker => format!(
            "the broker at {address} closed the connection: it has stopped or is restarting; the \
             outcome of the last request is unknown"
        ),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => format!(
            "{address} closed the connection without a response; is a Kafka-protocol broker \
             listening there? A port of --peers does that, too: clients must use the --listen \
             port"
        ),
        _ => format!(
            "the connection to {address} failed: {error}; is a Kafka-protocol broker listening \
             there?"
        ),
    })
}

/// Converts a non-zero error code into a failure with its name, the broker's message and a hint.
pub fn check(code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
    match code {
        0 => Ok(()),
        _ => Err(rejection(code, message, what)),
    }
}

fn rejection(code: i16, message: Option<&str>, what: &str) -> Failure {
    let known = ErrorCode::from_i16(code);
    let name = known.map_or("an unknown error", ErrorCode::name);
    let denial = known.is_some_and(is_denial).then(missing_acl);
    let details = [message, denial.as_deref(), known.and_then(next_step)];
    let details: Vec<&str> = details.into_iter().flatten().collect();
    let suffix = if details.is_empty() {
        String::new()
    } else {
        format!(": {}", details.join("; "))
    };
    let message = format!("{what}: {name} ({code}){suffix}");
    if known.is_some_and(is_transient) {
        Failure::try_again(message)
    } else {
        Failure::failed(message)
    }
}

/// Fails if `code` is a denial by an ACL. For requests whose other errors are tolerated.
pub(super) fn check_allowed(code: i16, what: &str) -> Result<(), Failure> {
    match ErrorCode::from_i16(code) {
        Some(error) if is_denial(error) => Err(rejection(code, None, what)),
        _ => Ok(()),
    }
}

fn is_denial(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

/// Returns true if the same command may succeed later. Excludes errors that Kafka calls retriable
/// but that need user action, such as creating the topic.
fn is_transient(error: ErrorCode) -> bool {
    let needs_user_action = matches!(
        error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
            | ErrorCode::ListenerNotFound
            | ErrorCode::ElectionNotNeeded
    );
    error.is_retriable() && !needs_user_action
}

/// Returns a hint on how to resolve `error`.
fn next_step(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::UnknownTopicOrPartition => {
            "`thalweg topic list` shows the existing topics, `thalweg topic create NAME` creates \
             one"
        }
        ErrorCode::TopicAlreadyExists => {
            "choose another name, or inspect the topic with `thalweg topic describe NAME`"
        }
        ErrorCode::InvalidTopicException => {
            "a name has up to 249 letters, digits, dots, underscores and hyphens"
        }
        ErrorCode::InvalidPartitions => {
            "the partition count must be at least 1, and can only be increased"
        }
        ErrorCode::InvalidReplicationFactor => {
            "choose another with --replication-factor; `thalweg cluster status` shows the nodes"
        }
        ErrorCode::InvalidConfig => {
            "`thalweg config describe --topic NAME --all` shows all configs and their values"
        }
        ErrorCode::MessageTooLarge => {
            "shorten the record, or raise the topic's max.message.bytes with `thalweg config set`"
        }
        ErrorCode::OffsetOutOfRange => {
            "the offset was deleted or does not exist yet: `thalweg consume --from-beginning` \
             starts at the earliest offset"
        }
        ErrorCode::CorruptMessage => {
            "records are corrupt, and the broker's log lists them: `thalweg consume --partition \
             P --offset N` resumes after them, and `thalweg group reset-offsets --to-offset N` \
             moves a group there"
        }
        ErrorCode::KafkaStorageError => "see the broker's log: its disk is full or has failed",
        ErrorCode::CoordinatorNotAvailable => {
            "`thalweg cluster status` shows whether a node is missing or a disk is full"
        }
        ErrorCode::NotController => {
            "repeat the command, perhaps with another --bootstrap-server; `thalweg cluster status` \
             shows whether there is a controller"
        }
        ErrorCode::RequestTimedOut => {
            "check whether it has taken effect before you repeat it; `thalweg cluster status` \
             shows what is missing"
        }
        ErrorCode::SecurityDisabled => {
            "ACLs need the broker setting \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        }
        ErrorCode::GroupIdNotFound => "`thalweg group list` shows the existing groups",
        ErrorCode::NonEmptyGroup => "stop its members first: `thalweg group describe` shows them",
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
