//! A small blocking client: one connection, one request at a time, any Kafka broker.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{Error, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Request, VersionRange};

use thalweg_base::NodeId;
use thalweg_load::in_turn::first_answer;
use thalweg_shard::{AWAITED_TAG, Awaited, OWN_SOFTWARE};
use thalweg_wire::client;
use thalweg_wire::codes::BROKER_IDS_OF_NODES;
use thalweg_wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
};
use thalweg_wire::{ErrorCode, StrBytes};

use super::Failure;
use super::node_numbers::NodeNumbers;
use thalweg_base::address::HostPort;

/// Version limit for `Client::call_at_most` that allows the latest version.
pub const NEWEST: i16 = i16::MAX;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const REPLY_BYTES_MAX: usize = 256 << 20;
const CLIENT_ID: &str = "thalweg-cli";

/// A connection to a broker.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    address: String,
    versions: ApiVersionsResponse,
    correlation_id: i32,
}

impl Client {
    /// Connects to the first of the comma-separated `bootstrap_servers` that responds to
    /// ApiVersions. An unresponsive server delays the next attempt by 1 s, and is still used if it
    /// responds first. If all fail, returns the first server's error.
    pub fn connect(bootstrap_servers: &str) -> Result<Self, Failure> {
        let reach = |server: String| {
            let remedy = "start one with 'thalweg serve', or name another with --bootstrap-server \
                        HOST:PORT";
            Self::connect_ready(&server, remedy)
        };
        let found = first_answer(split_servers(bootstrap_servers), reach, |it| {
            !it.is_retriable()
        });
        let nowhere = "--bootstrap-server is empty; write it as HOST:PORT";
        found.unwrap_or_else(|| Err(Failure::usage(nowhere)))
    }

    /// Connects to a broker at its advertised address.
    pub fn connect_advertised(address: &str) -> Result<Self, Failure> {
        let remedy = "this is its advertised address: start the broker, or advertise an address that is \
             reachable from here (advertised.listeners, 'thalweg serve --advertise')";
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
        Self::connect_advertised(&address_of(found.host.as_str(), found.port))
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
        if self
            .versions
            .unknown_tagged_fields
            .contains_key(&BROKER_IDS_OF_NODES)
        {
            NodeNumbers::OfThalweg
        } else {
            NodeNumbers::BrokerIds
        }
    }

    fn awaited_nodes(&self) -> Option<Vec<Awaited>> {
        let tag = self.versions.unknown_tagged_fields.get(&AWAITED_TAG)?;
        Some(Awaited::decode(tag).unwrap_or_default())
    }

    /// Connects to a broker that must be ready. `remedy` is appended to a connection error.
    fn connect_ready(address: &str, remedy: &str) -> Result<Self, Failure> {
        let client = Self::open(address, remedy)?;
        match client.awaited_nodes() {
            None => Ok(client),
            Some(awaited) => Err(Failure::try_again(waits(address, &awaited))),
        }
    }

    fn open(address: &str, remedy: &str) -> Result<Self, Failure> {
        let at = HostPort::parse(address, "--bootstrap-server")?;
        let unreachable =
            |error: Error| Failure::try_again(format!("no broker at {address}: {error}; {remedy}"));
        let mut last = Error::from(ErrorKind::NotFound);
        for resolved in at.resolve().map_err(unreachable)? {
            match TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT) {
                Ok(stream) => return Self::handshake(stream, address),
                Err(error) => last = error,
            }
        }
        Err(unreachable(last))
    }

    fn handshake(stream: TcpStream, address: &str) -> Result<Self, Failure> {
        let limit = stream.set_read_timeout(Some(REQUEST_TIMEOUT));
        limit
            .and_then(|()| stream.set_write_timeout(Some(REQUEST_TIMEOUT)))
            .and_then(|()| stream.set_nodelay(true))
            .map_err(|error| io_failure(address, false, REQUEST_TIMEOUT, &error))?;
        let versions = ApiVersionsResponse::default();
        let mut client = Self {
            stream,
            address: address.to_owned(),
            versions,
            correlation_id: 0,
        };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(OWN_SOFTWARE))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        client.versions = client.call_at(&request, 3)?;
        Ok(client)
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
        let mut ours = R::VERSIONS;
        ours.max = ours.max.min(max_version);
        let version = self.version_of::<R>(ours)?;
        Ok((version, self.call_at(request, version)?))
    }

    /// Sends `request` with a custom timeout, for delayed responses such as JoinGroup's.
    pub fn call_within<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        timeout: Duration,
    ) -> Result<(i16, R::Response), Failure> {
        self.set_timeout(timeout)?;
        let response = self.call_at_most(request, max_version);
        self.set_timeout(REQUEST_TIMEOUT)?;
        response
    }

    fn set_timeout(&self, limit: Duration) -> Result<(), Failure> {
        let set = self.stream.set_read_timeout(Some(limit));
        set.map_err(|error| self.io_failure(&error))
    }

    /// Returns true if the connection is reusable: still open, and without unread bytes.
    pub fn is_open(&self) -> bool {
        let peeked = self.stream.set_nonblocking(true);
        let peeked = peeked.and_then(|()| self.stream.peek(&mut [0]));
        let is_silent = peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        is_silent && self.stream.set_nonblocking(false).is_ok()
    }

    /// Returns the version that `call` would use for a request of type `R`.
    pub fn version_for<R: Request>(&self) -> Result<i16, Failure> {
        self.version_of::<R>(R::VERSIONS)
    }

    /// Sends a request that has no response: Produce with acks=0.
    pub fn send_only<R: Request>(&mut self, request: &R) -> Result<(), Failure> {
        let version = self.version_for::<R>()?;
        self.send_at(request, version)
    }

    /// Returns the latest version that both sides support.
    fn version_of<R: Request>(&self, ours: VersionRange) -> Result<i16, Failure> {
        let mut theirs = self.versions.api_keys.iter();
        let theirs = theirs.find(|api| api.api_key == R::KEY);
        let both = theirs.map(|api| {
            let max_version = ours.max.min(api.max_version);
            (max_version, max_version >= ours.min.max(api.min_version))
        });
        match both {
            Some((version, true)) => Ok(version),
            Some((_, false)) | None => Err(Failure::failed(format!(
                "the broker at {} does not offer this request (API key {})",
                self.address,
                R::KEY
            ))),
        }
    }

    fn send_at<R: Request>(&mut self, request: &R, version: i16) -> Result<(), Failure> {
        self.correlation_id += 1;
        let frame = client::encode(request, version, self.correlation_id, CLIENT_ID)
            .map_err(|error| Failure::failed(format!("cannot encode the request: {error}")))?;
        let sent = self.stream.write_all(&frame);
        sent.map_err(|error| self.io_failure(&error))
    }

    fn call_at<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Failure> {
        let sent = self.send_at(request, version);
        let response = sent.and_then(|()| self.read_response::<R>(version));
        if response.is_err() {
            // Close the connection, or a late response would be matched to the next request. An
            // error means that it is already closed.
            let _ = self.stream.shutdown(Shutdown::Both);
        }
        response
    }

    fn read_response<R: Request>(&self, version: i16) -> Result<R::Response, Failure> {
        let mut length = [0; 4];
        let taken = (&self.stream).read_exact(&mut length);
        taken.map_err(|error| self.io_failure(&error))?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > REPLY_BYTES_MAX {
            return Err(self.not_kafka());
        }
        let mut reply = Vec::new();
        let taken = (&self.stream).take(length as u64).read_to_end(&mut reply);
        taken.map_err(|error| self.io_failure(&error))?;
        if reply.len() < length {
            return Err(self.io_failure(&ErrorKind::UnexpectedEof.into()));
        }
        if client::correlation_id(&reply) != Some(self.correlation_id) {
            return Err(self.not_kafka());
        }
        let (_, response) = client::decode::<R>(version, Bytes::from(reply))
            .map_err(|error| Failure::failed(format!("{}: {error}", self.address)))?;
        Ok(response)
    }

    fn not_kafka(&self) -> Failure {
        Failure::failed(format!(
            "{} does not speak Kafka: give the address of a broker's plain listener with \
             --bootstrap-server",
            self.address
        ))
    }

    fn io_failure(&self, error: &Error) -> Failure {
        let is_broker = !self.versions.api_keys.is_empty();
        let waited = self.stream.read_timeout().ok().flatten();
        let waited = waited.unwrap_or(REQUEST_TIMEOUT);
        io_failure(&self.address, is_broker, waited, error)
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

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
pub fn address_of(host: &str, port: impl Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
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

/// Converts a string to the protocol's string type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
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
    if code == 0 {
        return Ok(());
    }
    let known = ErrorCode::from_i16(code);
    let name = known.map_or("an unknown error", ErrorCode::name);
    let details = [message, known.and_then(next_step)];
    let details: Vec<&str> = details.into_iter().flatten().collect();
    let suffix = if details.is_empty() {
        String::new()
    } else {
        format!(": {}", details.join("; "))
    };
    let message = format!("{what}: {name} ({code}){suffix}");
    Err(if known.is_some_and(is_transient) {
        Failure::try_again(message)
    } else {
        Failure::failed(message)
    })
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
        ErrorCode::GroupIdNotFound => "`thalweg group list` shows the existing groups",
        ErrorCode::NonEmptyGroup => "stop its members first: `thalweg group describe` shows them",
        _ => return None,
    })
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
