//! A small blocking client: one connection, one request at a time, any Kafka broker.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{Error, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::{Request, VersionRange};

use crate::base::NodeId;
use crate::load::in_turn::first_answer;
use crate::shard::{AWAITED_TAG, Awaited, OWN_SOFTWARE};
use crate::wire::client;
use crate::wire::codes::BROKER_IDS_OF_NODES;
use crate::wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse,
};
use crate::wire::{ErrorCode, StrBytes};

use super::Failure;
use super::listen::HostPort;
use super::node_numbers::NodeNumbers;

/// For `Client::call_at_most`: a request whose newest version is at hand.
pub const NEWEST: i16 = i16::MAX;

const CONNECT_WAIT: Duration = Duration::from_secs(5);
const REPLY_WAIT: Duration = Duration::from_secs(60);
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
    /// Connects to the first of `bootstrap_servers`, which have commas between them, that answers,
    /// and asks which versions it speaks. One that is silent holds up the next for 1 s, and is
    /// still used if it answers first. Fails as the first of them has.
    pub fn connect(bootstrap_servers: &str) -> Result<Self, Failure> {
        let reach = |server: String| {
            let next = "start one with 'thalweg serve', or name another with --bootstrap-server \
                        HOST:PORT";
            Self::reach(&server, next)
        };
        let found = first_answer(each_of(bootstrap_servers), reach, |it| !it.may_pass());
        let nowhere = "--bootstrap-server is empty; write it as HOST:PORT";
        found.unwrap_or_else(|| Err(Failure::usage(nowhere)))
    }

    /// As `connect`, to a broker of the cluster, at the address that clients are told.
    pub fn connect_told(address: &str) -> Result<Self, Failure> {
        let next = "clients are told to look for it there: start it, or let it tell an address \
                    that leads to it from here (advertised.listeners, 'thalweg serve --advertise')";
        Self::reach(address, next)
    }

    /// Connects to another broker of the cluster; `id_of` finds which in the cluster's metadata. A
    /// node of ours has several ids, and lists some or one of them: each leads to it, as does its
    /// own number.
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
        Self::connect_told(&address_of(found.host.as_str(), found.port))
    }

    /// For whom the first of `bootstrap_servers` that answers waits, before it serves clients.
    /// None: it serves, or none answers.
    pub fn awaited(bootstrap_servers: &str) -> Option<Vec<Awaited>> {
        let greet = |server: String| Self::greet_at(&server, "");
        let client = first_answer(each_of(bootstrap_servers), greet, |_| false)?.ok()?;
        client.waits_for()
    }

    /// How this broker's cluster numbers its nodes.
    pub(super) fn node_numbers(&self) -> NodeNumbers {
        match self
            .versions
            .unknown_tagged_fields
            .contains_key(&BROKER_IDS_OF_NODES)
        {
            true => NodeNumbers::OfThalweg,
            false => NodeNumbers::BrokerIds,
        }
    }

    fn waits_for(&self) -> Option<Vec<Awaited>> {
        let told = self.versions.unknown_tagged_fields.get(&AWAITED_TAG)?;
        Some(Awaited::decode(told).unwrap_or_default())
    }

    /// `next` is what to do where no broker is.
    fn reach(address: &str, next: &str) -> Result<Self, Failure> {
        let client = Self::greet_at(address, next)?;
        match client.waits_for() {
            None => Ok(client),
            Some(awaited) => Err(Failure::try_again(waits(address, &awaited))),
        }
    }

    fn greet_at(address: &str, next: &str) -> Result<Self, Failure> {
        let at = HostPort::parse(address, "--bootstrap-server")?;
        let nobody =
            |error: Error| Failure::try_again(format!("no broker at {address}: {error}; {next}"));
        let mut last = Error::from(ErrorKind::NotFound);
        for place in at.resolve().map_err(nobody)? {
            match TcpStream::connect_timeout(&place, CONNECT_WAIT) {
                Ok(stream) => return Self::greet(stream, address),
                Err(error) => last = error,
            }
        }
        Err(nobody(last))
    }

    fn greet(stream: TcpStream, address: &str) -> Result<Self, Failure> {
        let limit = stream.set_read_timeout(Some(REPLY_WAIT));
        limit
            .and_then(|()| stream.set_write_timeout(Some(REPLY_WAIT)))
            .and_then(|()| stream.set_nodelay(true))
            .map_err(|error| lost(address, false, REPLY_WAIT, &error))?;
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

    /// Sends `request` at the newest version that both sides know, and returns that version too.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<(i16, R::Response), Failure> {
        self.call_at_most(request, R::VERSIONS.max)
    }

    /// As `call`, at no newer version than `newest`: newer ones may say the same in other fields.
    pub fn call_at_most<R: Request>(
        &mut self,
        request: &R,
        newest: i16,
    ) -> Result<(i16, R::Response), Failure> {
        let mut ours = R::VERSIONS;
        ours.max = ours.max.min(newest);
        let version = self.version_of::<R>(ours)?;
        Ok((version, self.call_at(request, version)?))
    }

    /// As `call_at_most`, for a request that a broker may hold for longer than others: JoinGroup
    /// waits for every member of the group.
    pub fn call_within<R: Request>(
        &mut self,
        request: &R,
        newest: i16,
        within: Duration,
    ) -> Result<(i16, R::Response), Failure> {
        self.wait_at_most(within)?;
        let answer = self.call_at_most(request, newest);
        self.wait_at_most(REPLY_WAIT)?;
        answer
    }

    fn wait_at_most(&self, limit: Duration) -> Result<(), Failure> {
        let set = self.stream.set_read_timeout(Some(limit));
        set.map_err(|error| self.lost(&error))
    }

    /// Whether the connection can be used again: the broker has not closed it, and has sent nothing
    /// but the answers that we have read.
    pub fn is_open(&self) -> bool {
        let looked = self.stream.set_nonblocking(true);
        let looked = looked.and_then(|()| self.stream.peek(&mut [0]));
        let is_silent = looked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        is_silent && self.stream.set_nonblocking(false).is_ok()
    }

    /// The version at which `call` sends such a request, for those whose fields depend on it.
    pub fn version_for<R: Request>(&self) -> Result<i16, Failure> {
        self.version_of::<R>(R::VERSIONS)
    }

    /// Sends a request that no broker answers: Produce with acks=0.
    pub fn tell<R: Request>(&mut self, request: &R) -> Result<(), Failure> {
        let version = self.version_for::<R>()?;
        self.send_at(request, version)
    }

    /// The newest version that both sides know.
    fn version_of<R: Request>(&self, ours: VersionRange) -> Result<i16, Failure> {
        let mut theirs = self.versions.api_keys.iter();
        let theirs = theirs.find(|api| api.api_key == R::KEY);
        let both = theirs.map(|api| {
            let newest = ours.max.min(api.max_version);
            (newest, newest >= ours.min.max(api.min_version))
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
            .map_err(|error| Failure::failed(format!("can not write the request: {error}")))?;
        let sent = self.stream.write_all(&frame);
        sent.map_err(|error| self.lost(&error))
    }

    fn call_at<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Failure> {
        let sent = self.send_at(request, version);
        let answer = sent.and_then(|()| self.read_answer::<R>(version));
        if answer.is_err() {
            // What still comes would be taken for the answer to the next request. A connection that
            // is closed already is as good.
            let _ = self.stream.shutdown(Shutdown::Both);
        }
        answer
    }

    fn read_answer<R: Request>(&self, version: i16) -> Result<R::Response, Failure> {
        let mut length = [0; 4];
        let taken = (&self.stream).read_exact(&mut length);
        taken.map_err(|error| self.lost(&error))?;
        let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if length > REPLY_BYTES_MAX {
            return Err(self.not_kafka());
        }
        let mut reply = Vec::new();
        let taken = (&self.stream).take(length as u64).read_to_end(&mut reply);
        taken.map_err(|error| self.lost(&error))?;
        if reply.len() < length {
            return Err(self.lost(&ErrorKind::UnexpectedEof.into()));
        }
        if client::correlation_id(&reply) != Some(self.correlation_id) {
            return Err(self.not_kafka());
        }
        let (_, answer) = client::decode::<R>(version, Bytes::from(reply))
            .map_err(|error| Failure::failed(format!("{}: {error}", self.address)))?;
        Ok(answer)
    }

    fn not_kafka(&self) -> Failure {
        Failure::failed(format!(
            "{} does not speak Kafka: give the address of a broker's plain listener with \
             --bootstrap-server",
            self.address
        ))
    }

    fn lost(&self, error: &Error) -> Failure {
        let is_broker = !self.versions.api_keys.is_empty();
        let waited = self.stream.read_timeout().ok().flatten();
        let waited = waited.unwrap_or(REPLY_WAIT);
        lost(&self.address, is_broker, waited, error)
    }
}

/// The servers of a list with commas, each once: a silent one would hold us up again.
fn each_of(list: &str) -> Vec<String> {
    let mut servers: Vec<String> = Vec::new();
    for server in list.split(',').map(str::trim) {
        if !server.is_empty() && !servers.iter().any(|known| known == server) {
            servers.push(server.to_owned());
        }
    }
    servers
}

/// What is said of a broker that does not serve clients yet.
pub fn waits(address: &str, awaited: &[Awaited]) -> String {
    match awaited {
        [] => format!("the broker at {address} is about to start: all nodes are there"),
        _ => format!(
            "the broker at {address} serves no clients yet: it waits for {}; a first start needs \
             all nodes, a later one most of them; if they run, 'thalweg doctor --peers LIST' says \
             what keeps them apart",
            Awaited::list(awaited)
        ),
    }
}

/// `HOST:PORT`, with brackets around what has colons of its own.
pub fn address_of(host: &str, port: impl Display) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// A name in a message: in quotes where it has what no topic's name can have, such as a space at
/// its end.
pub fn shown(name: &str) -> Cow<'_, str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    match !name.is_empty() && name.chars().all(is_plain) {
        true => name.into(),
        false => format!("'{}'", name.escape_debug()).into(),
    }
}

/// As the messages carry text.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Nothing is known of what the request did: another try may help, and the user decides. Who has
/// said its versions is a broker, and need not be doubted.
fn lost(address: &str, is_broker: bool, waited: Duration, error: &Error) -> Failure {
    Failure::try_again(match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => format!(
            "no answer from {address} within {} s; is it a Kafka-protocol broker, and is it well?",
            waited.as_secs()
        ),
        _ if is_broker => format!(
            "the broker at {address} closed the connection: it has stopped or starts anew; what it \
             was asked last may or may not be done"
        ),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => format!(
            "{address} closed the connection without an answer; is a Kafka-protocol broker \
             listening there? A port of --peers does that, too: clients use the one of --listen"
        ),
        _ => format!(
            "the connection to {address} failed: {error}; is a Kafka-protocol broker listening \
             there?"
        ),
    })
}

/// Fails with Kafka's name for `code`, the broker's own words and what to do next, if it is an
/// error.
pub fn check(code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
    if code == 0 {
        return Ok(());
    }
    let known = ErrorCode::from_i16(code);
    let name = known.map_or("an unknown error", ErrorCode::name);
    let said = [message, known.and_then(next_step)];
    let said: Vec<&str> = said.into_iter().flatten().collect();
    let words = match said.is_empty() {
        true => String::new(),
        false => format!(": {}", said.join("; ")),
    };
    let told = format!("{what}: {name} ({code}){words}");
    Err(match known.is_some_and(may_pass) {
        true => Failure::try_again(told),
        false => Failure::failed(told),
    })
}

/// The same command may succeed later. Kafka calls more errors retriable: those that need an action
/// first, such as creating the topic, do not count here.
fn may_pass(error: ErrorCode) -> bool {
    let needs_somebody = matches!(
        error,
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::CorruptMessage
            | ErrorCode::KafkaStorageError
            | ErrorCode::ListenerNotFound
            | ErrorCode::ElectionNotNeeded
    );
    error.is_retriable() && !needs_somebody
}

/// What a user can do about it.
fn next_step(error: ErrorCode) -> Option<&'static str> {
    Some(match error {
        ErrorCode::UnknownTopicOrPartition => {
            "`thalweg topic list` shows the topics that are there, `thalweg topic create NAME` \
             makes one"
        }
        ErrorCode::TopicAlreadyExists => {
            "choose another name, or see what is there with `thalweg topic describe NAME`"
        }
        ErrorCode::InvalidTopicException => {
            "a name has up to 249 letters, digits, dots, underscores and hyphens"
        }
        ErrorCode::InvalidPartitions => {
            "ask for at least one partition, and for more than the topic has if it is there"
        }
        ErrorCode::InvalidReplicationFactor => {
            "choose another with --replication-factor; `thalweg cluster status` shows the nodes"
        }
        ErrorCode::InvalidConfig => {
            "`thalweg config describe --topic NAME --all` shows the names and values that there are"
        }
        ErrorCode::MessageTooLarge => {
            "shorten the record, or raise the topic's max.message.bytes with `thalweg config set`"
        }
        ErrorCode::OffsetOutOfRange => {
            "it is not kept any more, or not there yet: `thalweg consume --from-beginning` begins \
             with the oldest record that is kept"
        }
        ErrorCode::CorruptMessage => {
            "records are damaged there, and the broker's log says which: `thalweg consume \
             --partition P --offset N` reads on behind them, and `thalweg group reset-offsets \
             --to-offset N` moves a group there"
        }
        ErrorCode::KafkaStorageError => "see the broker's log: its disk is full or has failed",
        ErrorCode::GroupIdNotFound => "`thalweg group list` shows the groups that are there",
        ErrorCode::NonEmptyGroup => "stop its members first: `thalweg group describe` shows them",
        _ => return None,
    })
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
