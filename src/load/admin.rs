//! Admin requests of a run: creates and deletes topics, finds leaders, and lists offsets.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::batch::ProducerId;
use super::encoding::{Encoding, SupportedVersions};
use super::error::is_retriable_code;
use super::frame::CLIENT_ID;
use super::records::KeySpread;
use super::route::{GlobalPartition, Numbering, Route};
use super::sender::{CONNECT_TIMEOUT, set_timeout};
use super::{LoadError, Plan};
use thalweg_wire::client;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::MetadataResponseBroker;
use thalweg_wire::messages::{
    ApiVersionsRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    MetadataResponse, TopicName,
};
use thalweg_wire::{ErrorCode, StrBytes};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for a new topic's leaders.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const TIMEOUT_MS: i32 = 60_000;
const REPLY_BYTES_MAX: u32 = 256 << 20;
/// Topics per request, small enough for any broker's request size limit.
const TOPICS_PER_REQUEST: u32 = 1_000;
/// The client software name sent in ApiVersions.
const SOFTWARE: &str = "thalweg-loadgen";
const NO_LEADER: i32 = -1;
/// The CreateTopics value for the cluster's default replication factor.
const DEFAULT_FACTOR: i16 = -1;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC: i16 = 3;

/// The ListOffsets timestamp for the latest offset.
pub(super) const LATEST: i64 = -1;
/// The ListOffsets timestamp for the earliest offset.
pub(super) const EARLIEST: i64 = -2;

/// A blocking admin connection, with one request in flight at a time.
pub struct Admin {
    address: SocketAddr,
    stream: TcpStream,
    next_id: i32,
    versions: SupportedVersions,
}

impl Admin {
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Self::connect_within(address, REQUEST_TIMEOUT)
    }

    /// Connects with `timeout` for the connection and for each response.
    pub fn connect_within(address: SocketAddr, timeout: Duration) -> Result<Self, LoadError> {
        let mut stream = TcpStream::connect_timeout(&address, timeout)
            .map_err(LoadError::unreachable(address))?;
        stream
            .set_nodelay(true)
            .map_err(LoadError::socket("setting TCP_NODELAY"))?;
        set_timeout(&stream, timeout)?;
        let versions = handshake(&mut stream)?;
        Ok(Self {
            address,
            stream,
            next_id: 0,
            versions,
        })
    }

    /// Connects with `timeout` for the ApiVersions handshake, and the default for later requests.
    pub(super) fn connect_if_responsive(
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<Self, LoadError> {
        let admin = Self::connect_within(address, timeout)?;
        set_timeout(&admin.stream, REQUEST_TIMEOUT)?;
        Ok(admin)
    }

    /// Returns the request encoding to use with this broker, or an error if it supports none.
    pub(super) fn form(&self) -> Result<Encoding, LoadError> {
        Encoding::of(&self.versions)
    }

    /// Returns the number of brokers in the cluster metadata.
    pub fn brokers(&mut self) -> Result<usize, LoadError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        Ok(self.call(&request, 7)?.brokers.len())
    }

    /// Allocates an id for an idempotent producer.
    pub(super) fn producer_id(&mut self) -> Result<ProducerId, LoadError> {
        let request = InitProducerIdRequest::default().with_producer_id((-1).into());
        // The default transactional id is an empty string, which would request transactions.
        let request = request.with_transactional_id(None).with_producer_epoch(-1);
        let reply = self.call_with_retries(&request, 4, |it| it.error_code)?;
        match reply.error_code {
            0 => Ok(ProducerId {
                id: reply.producer_id.0,
                epoch: reply.producer_epoch,
            }),
            code => Err(LoadError::Refused {
                request: "InitProducerId",
                code,
            }),
        }
    }

    /// Rejects a plan if its topic already exists and the run would delete it or cannot use it.
    pub fn check_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        for chunk in chunks(plan.topics) {
            let reply = self.describe(plan, chunk)?;
            for topic in reply.topics.iter().filter(|it| !it.partitions.is_empty()) {
                let mut factors = topic.partitions.iter().map(|it| it.replica_nodes.len());
                let lacks_replicas =
                    plan.is_replicated() && factors.any(|it| it < usize::from(plan.replicas));
                let why = match topic.partitions.len() == plan.partitions as usize {
                    _ if !plan.keep_topic => {
                        "already exists, and would be deleted after the run: name another, or \
                         pass --keep-topic to write into it"
                    }
                    false => "already exists, with another number of partitions (--partitions)",
                    true if lacks_replicas => "already exists, with fewer replicas (--replicas)",
                    true => continue,
                };
                let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
                let name = name.to_string();
                return Err(LoadError::Topic { name, why });
            }
        }
        Ok(())
    }

    /// Creates the plan's topics, and waits until every partition has a leader and all its replicas
    /// on live brokers are in the ISR.
    pub fn create_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        self.create_topics_with(plan, Some(plan.replicas))
    }

    /// Creates the plan's topics with replication factor `factor`, or the cluster's default.
    pub(super) fn create_topics_with(
        &mut self,
        plan: &Plan,
        factor: Option<u16>,
    ) -> Result<(), LoadError> {
        let text = |it: &String| StrBytes::from_string(it.clone());
        let config = |(name, value): &(String, String)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        };
        let wanted = |index| {
            CreatableTopic::default()
                .with_name(topic_name(&plan.topic_name(index)))
                .with_num_partitions(plan.partitions as i32)
                .with_replication_factor(factor.map_or(DEFAULT_FACTOR, |it| it as i16))
                .with_configs(plan.configs.iter().map(config).collect())
        };
        for chunk in chunks(plan.topics) {
            let request = CreateTopicsRequest::default()
                .with_topics(chunk.map(wanted).collect())
                .with_timeout_ms(TIMEOUT_MS);
            let code = |it: &CreateTopicsResponse| creation_error(it).map_or(0, |it| it.error_code);
            if let Some(topic) = creation_error(&self.call_with_retries(&request, 5, code)?) {
                let (request, code) = ("CreateTopics", topic.error_code);
                let message = topic.error_message.as_ref().filter(|it| !it.is_empty());
                return Err(match message.map(ToString::to_string) {
                    Some(message) => LoadError::RefusedWithMessage {
                        request,
                        code,
                        message,
                    },
                    None => LoadError::Refused { request, code },
                });
            }
        }
        let started = Instant::now();
        while !self.leaders(plan)?.is_some_and(|it| it.are_in_sync(plan)) {
            if started.elapsed() > LEADER_TIMEOUT {
                return Err(LoadError::Reply(
                    "a new topic got no leaders, or not all replicas",
                ));
            }
            thread::sleep(RETRY_BACKOFF);
        }
        Ok(())
    }

    /// Deletes those of the plan's topics that exist.
    pub fn delete_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        for chunk in chunks(plan.topics) {
            let names = chunk.map(|it| topic_name(&plan.topic_name(it))).collect();
            let request = DeleteTopicsRequest::default()
                .with_topic_names(names)
                .with_timeout_ms(TIMEOUT_MS);
            let code = deletion_error(&self.call_with_retries(&request, 4, deletion_error)?);
            if code != 0 {
                return Err(LoadError::Refused {
                    request: "DeleteTopics",
                    code,
                });
            }
        }
        Ok(())
    }

    /// Builds the route to each partition's leader. A single broker is reached at this connection's
    /// address, regardless of what it advertises.
    pub(super) fn route(
        &mut self,
        plan: &Plan,
        spread: Option<&KeySpread>,
    ) -> Result<Route, LoadError> {
        let leaders = self.leaders(plan)?;
        let leaders = leaders.ok_or(LoadError::Refused {
            request: "Metadata",
            code: ErrorCode::LeaderNotAvailable as i16,
        })?;
        let mut ids: Vec<i32> = leaders.led_by.clone();
        ids.sort_unstable();
        ids.dedup();
        let is_alone = ids.len() == 1 && has_one_endpoint(&leaders.brokers);
        let addresses = match is_alone {
            true => vec![self.address],
            false => ids
                .iter()
                .map(|id| leaders.address(*id))
                .collect::<Result<_, _>>()?,
        };
        let index = |id: &i32| ids.binary_search(id).unwrap_or(0) as u32;
        let leader_of: Vec<u32> = leaders.led_by.iter().map(index).collect();
        let numbering = Numbering::of(plan);
        let route = Route::new(
            plan.all_producers(),
            &addresses,
            &leader_of,
            spread,
            numbering,
        );
        Ok(if is_alone {
            route
        } else {
            route.with_brokers(leaders.brokers()?)
        })
    }

    /// Measures the round trip of a Metadata request for all topics, excluding decoding.
    pub(super) fn describe_all(&mut self) -> Result<Duration, LoadError> {
        let request = MetadataRequest::default().with_topics(None);
        self.next_id += 1;
        let started = Instant::now();
        exchange(&mut self.stream, self.next_id, &request, 7)?;
        Ok(started.elapsed())
    }

    /// Fetches the metadata of the plan's topics with these indices.
    pub(super) fn describe(
        &mut self,
        plan: &Plan,
        topics: Range<u32>,
    ) -> Result<MetadataResponse, LoadError> {
        let requested = |index| {
            let name = topic_name(&plan.topic_name(index));
            MetadataRequestTopic::default().with_name(Some(name))
        };
        let request = MetadataRequest::default()
            .with_topics(Some(topics.map(requested).collect()))
            .with_allow_auto_topic_creation(false);
        self.call(&request, 7)
    }

    /// Returns the leaders of the plan's partitions, or `None` if any has no leader.
    fn leaders(&mut self, plan: &Plan) -> Result<Option<Leaders>, LoadError> {
        let numbering = Numbering::of(plan);
        let mut led_by = vec![NO_LEADER; plan.all_partitions() as usize];
        let mut brokers = Vec::new();
        let mut in_sync = usize::MAX;
        for chunk in chunks(plan.topics) {
            let reply = self.describe(plan, chunk)?;
            for topic in &reply.topics {
                let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
                let index = numbering.topic_named(name.as_bytes());
                for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                    let at = numbering.global(index, partition.partition_index as u32);
                    in_sync = in_sync.min(partition.isr_nodes.len());
                    if let Some(leader) = led_by.get_mut(at as usize) {
                        *leader = partition.leader_id.0;
                    }
                }
            }
            brokers = reply.brokers;
        }
        let all_led = led_by.iter().all(|leader| *leader >= 0);
        Ok(all_led.then_some(Leaders {
            led_by,
            brokers,
            in_sync,
        }))
    }

    /// Returns the end offset of each partition of `topic`. This broker must lead them all.
    pub fn ends(&mut self, topic: &str, partitions: u32) -> Result<Vec<i64>, LoadError> {
        let plan = Plan {
            partitions,
            ..Plan::new(self.address, topic)
        };
        let all: Vec<GlobalPartition> = (0..partitions).collect();
        let mut ends = self.list_offsets(&plan, &all, LATEST)?;
        ends.sort_unstable();
        Ok(ends.into_iter().map(|it| it.1).collect())
    }

    /// Lists the offsets of the `wanted` partitions at `timestamp`. Retries, because Kafka's
    /// metadata can name a leader before that broker is ready. Replicated partitions are not
    /// retried: their leader may have changed, which the caller must handle.
    pub(super) fn list_offsets(
        &mut self,
        plan: &Plan,
        wanted: &[GlobalPartition],
        timestamp: i64,
    ) -> Result<Vec<(GlobalPartition, i64)>, LoadError> {
        let numbering = Numbering::of(plan);
        let requested = |partition: &GlobalPartition| {
            ListOffsetsPartition::default()
                .with_partition_index(numbering.within_topic(*partition) as i32)
                .with_current_leader_epoch(-1)
                .with_timestamp(timestamp)
        };
        let by_topic = |one: &GlobalPartition, other: &GlobalPartition| {
            numbering.topic_of(*one) == numbering.topic_of(*other)
        };
        let topic = |partitions: &[GlobalPartition]| {
            let name = plan.topic_name(numbering.topic_of(partitions[0]));
            ListOffsetsTopic::default()
                .with_name(topic_name(&name))
                .with_partitions(partitions.iter().map(requested).collect())
        };
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(wanted.chunk_by(by_topic).map(topic).collect());
        let started = Instant::now();
        loop {
            match self.try_list_offsets(&request, numbering)? {
                Ok(ends) => return Ok(ends),
                Err(code)
                    if is_retriable_code(code)
                        && !plan.is_replicated()
                        && started.elapsed() < LEADER_TIMEOUT =>
                {
                    thread::sleep(RETRY_BACKOFF);
                }
                Err(code) => {
                    return Err(LoadError::Refused {
                        request: "ListOffsets",
                        code,
                    });
                }
            }
        }
    }

    fn try_list_offsets(
        &mut self,
        request: &ListOffsetsRequest,
        numbering: Numbering,
    ) -> Result<Result<Vec<(GlobalPartition, i64)>, i16>, LoadError> {
        let reply = self.call(request, 5)?;
        let mut ends = Vec::new();
        for topic in &reply.topics {
            let index = numbering.topic_named(topic.name.0.as_bytes());
            for partition in &topic.partitions {
                if partition.error_code != 0 {
                    return Ok(Err(partition.error_code));
                }
                let at = numbering.global(index, partition.partition_index as u32);
                ends.push((at, partition.offset));
            }
        }
        Ok(Ok(ends))
    }

    /// Repeats the request while `code` finds a retriable error in the response, for up to 60 s.
    pub(super) fn call_with_retries<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        let started = Instant::now();
        loop {
            let response = self.call(request, version)?;
            if !is_retriable_code(code(&response)) || started.elapsed() > LEADER_TIMEOUT {
                return Ok(response);
            }
            thread::sleep(RETRY_BACKOFF);
        }
    }

    pub(super) fn call<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, LoadError> {
        self.versions.check(R::KEY, version)?;
        self.next_id += 1;
        call(&mut self.stream, self.next_id, request, version)
    }
}

/// The leader of each partition.
struct Leaders {
    /// The leader's broker id, by partition.
    led_by: Vec<i32>,
    brokers: Vec<MetadataResponseBroker>,
    /// The smallest ISR size of any partition.
    in_sync: usize,
}

impl Leaders {
    /// Returns true if every ISR has all replicas, or as many as there are live brokers.
    fn are_in_sync(&self, plan: &Plan) -> bool {
        !plan.is_replicated() || self.in_sync >= usize::from(plan.replicas).min(self.brokers.len())
    }

    fn brokers(&self) -> Result<Vec<SocketAddr>, LoadError> {
        let address = |it: &MetadataResponseBroker| address_of(it.host.as_str(), it.port as u16);
        self.brokers.iter().map(address).collect()
    }

    fn address(&self, id: i32) -> Result<SocketAddr, LoadError> {
        let broker = self.brokers.iter().find(|it| it.node_id.0 == id);
        let broker = broker.ok_or(LoadError::Reply("a leader that is not in the broker list"))?;
        address_of(broker.host.as_str(), broker.port as u16)
    }
}

/// Returns true if all brokers share one address. Thalweg may list each shard as a broker.
pub(super) fn has_one_endpoint(brokers: &[MetadataResponseBroker]) -> bool {
    let mut pairs = brokers.windows(2);
    pairs.all(|it| it[0].host == it[1].host && it[0].port == it[1].port)
}

pub(super) fn address_of(host: &str, port: u16) -> Result<SocketAddr, LoadError> {
    let found: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .map_err(LoadError::socket("finding a broker by its advertised name"))?
        .collect();
    // A name may resolve to IPv4 and IPv6. Like other clients, use the first address that connects.
    let connects = |it: &&SocketAddr| TcpStream::connect_timeout(it, CONNECT_TIMEOUT).is_ok();
    let reachable = match found.len() {
        1 => None,
        _ => found.iter().find(connects),
    };
    let address = reachable.or(found.first()).copied();
    address.ok_or(LoadError::Reply("a broker without an address"))
}

/// Returns the first topic that could not be created and does not already exist.
fn creation_error(response: &CreateTopicsResponse) -> Option<&CreatableTopicResult> {
    let mut topics = response.topics.iter();
    topics.find(|it| !matches!(it.error_code, 0 | TOPIC_ALREADY_EXISTS))
}

/// Returns the error code of the first topic that could not be deleted, or 0.
fn deletion_error(response: &DeleteTopicsResponse) -> i16 {
    let mut codes = response.responses.iter().map(|it| it.error_code);
    codes
        .find(|it| !matches!(*it, 0 | UNKNOWN_TOPIC))
        .unwrap_or(0)
}

/// Sends ApiVersions on a new connection and returns the broker's versions. Some brokers use the
/// software name to expose more leaders to clients that open one connection per leader.
pub(super) fn handshake(stream: &mut TcpStream) -> Result<SupportedVersions, LoadError> {
    let text = StrBytes::from_static_str;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(SOFTWARE))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    call(stream, 0, &request, 3).map(|reply| SupportedVersions(reply.api_keys))
}

pub(super) fn call<R: client::Message>(
    stream: &mut TcpStream,
    id: i32,
    request: &R,
    version: i16,
) -> Result<R::Response, LoadError> {
    let frame = exchange(stream, id, request, version)?;
    let (found, reply) = client::decode::<R>(version, frame)?;
    if found != id {
        return Err(LoadError::Reply("replies out of order"));
    }
    Ok(reply)
}

/// Sends a request and returns the undecoded response frame.
fn exchange<R: client::Message>(
    stream: &mut TcpStream,
    id: i32,
    request: &R,
    version: i16,
) -> Result<Bytes, LoadError> {
    let frame = client::encode(request, version, id, CLIENT_ID)?;
    let socket = || LoadError::socket("sending a request to the broker");
    stream.write_all(&frame).map_err(socket())?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).map_err(socket())?;
    let length = u32::from_be_bytes(length);
    if length > REPLY_BYTES_MAX {
        return Err(LoadError::Reply("a frame of more than 256 MiB"));
    }
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).map_err(socket())?;
    Ok(Bytes::from(frame))
}

/// Splits the topic indices into ranges that each fit in one request.
pub(super) fn chunks(topics: u32) -> impl Iterator<Item = Range<u32>> {
    let starts = (0..topics).step_by(TOPICS_PER_REQUEST as usize);
    starts.map(move |start| start..topics.min(start + TOPICS_PER_REQUEST))
}

fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_string()))
}
