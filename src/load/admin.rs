//! Topics, made before a run and deleted after it, and where they begin and end.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::batch::ProducerId;
use super::error::may_pass;
use super::form::{Form, Offered};
use super::frame::CLIENT_ID;
use super::records::KeySpread;
use super::route::{Global, Numbering, Route};
use super::sender::{CONNECT_WITHIN, set_timeout};
use super::{LoadError, Plan};
use crate::wire::client;
use crate::wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::wire::messages::create_topics_response::CreatableTopicResult;
use crate::wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::metadata_response::MetadataResponseBroker;
use crate::wire::messages::{
    ApiVersionsRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    MetadataResponse, TopicName,
};
use crate::wire::{ErrorCode, StrBytes};

const ANSWER_WITHIN: Duration = Duration::from_secs(60);
/// How long after its creation a topic's leaders may be missing.
pub(super) const LEADERS_WITHIN: Duration = Duration::from_secs(60);
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(20);
const TIMEOUT_MS: i32 = 60_000;
const REPLY_BYTES_MAX: u32 = 256 << 20;
/// Fits any broker's bound on a request; 8,000 topics are eight of these.
const TOPICS_AT_ONCE: u32 = 1_000;
/// The client name by which a broker may know us.
const SOFTWARE: &str = "thalweg-loadgen";
const NO_LEADER: i32 = -1;
/// Asks CreateTopics for the cluster's default replication factor.
const DEFAULT_FACTOR: i16 = -1;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC: i16 = 3;

/// The timestamp that asks ListOffsets for the end.
pub(super) const LATEST: i64 = -1;
/// And for the beginning.
pub(super) const EARLIEST: i64 = -2;

/// A connection for requests about topics; one at a time.
pub struct Admin {
    address: SocketAddr,
    stream: TcpStream,
    next_id: i32,
    offered: Offered,
}

impl Admin {
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Self::connect_within(address, ANSWER_WITHIN)
    }

    /// One that waits for at most `within`: for the connection, and then for each answer.
    pub fn connect_within(address: SocketAddr, within: Duration) -> Result<Self, LoadError> {
        let mut stream = TcpStream::connect_timeout(&address, within)
            .map_err(LoadError::unreachable(address))?;
        stream
            .set_nodelay(true)
            .map_err(LoadError::socket("setting TCP_NODELAY"))?;
        set_timeout(&stream, within)?;
        let offered = greet(&mut stream)?;
        Ok(Self {
            address,
            stream,
            next_id: 0,
            offered,
        })
    }

    /// Gives up on a broker that does not answer ApiVersions `within` this time, but allows later
    /// requests the usual time.
    pub(super) fn connect_if_responsive(
        address: SocketAddr,
        within: Duration,
    ) -> Result<Self, LoadError> {
        let admin = Self::connect_within(address, within)?;
        set_timeout(&admin.stream, ANSWER_WITHIN)?;
        Ok(admin)
    }

    /// The form of requests that this broker takes; an error if it takes none.
    pub(super) fn form(&self) -> Result<Form, LoadError> {
        Form::of(&self.offered)
    }

    /// The number of brokers that it lists.
    pub fn brokers(&mut self) -> Result<usize, LoadError> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        Ok(self.ask(&request, 7)?.brokers.len())
    }

    /// A new id for an idempotent producer.
    pub(super) fn producer_id(&mut self) -> Result<ProducerId, LoadError> {
        let request = InitProducerIdRequest::default().with_producer_id((-1).into());
        // The default is an empty name, which asks for transactions.
        let request = request.with_transactional_id(None).with_producer_epoch(-1);
        let reply = self.ask_with_retries(&request, 4, |it| it.error_code)?;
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

    /// Refuses a plan whose topic exists already: the run would delete it, or could not use it.
    pub fn check_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        for some in chunks(plan.topics) {
            let reply = self.describe(plan, some)?;
            for topic in reply.topics.iter().filter(|it| !it.partitions.is_empty()) {
                let mut factors = topic.partitions.iter().map(|it| it.replica_nodes.len());
                let lacks_replicas =
                    plan.is_replicated() && factors.any(|it| it < usize::from(plan.replicas));
                let why = match topic.partitions.len() == plan.partitions as usize {
                    _ if !plan.keep_topic => {
                        "is there already, and would be deleted after the run: name another, or \
                         say --keep-topic to write into it"
                    }
                    false => "is there already, with another number of partitions (--partitions)",
                    true if lacks_replicas => "is there already, with fewer replicas (--replicas)",
                    true => continue,
                };
                let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
                let name = name.to_string();
                return Err(LoadError::Topic { name, why });
            }
        }
        Ok(())
    }

    /// Makes the plan's topics and waits until every partition has a leader, and all its replicas
    /// on live brokers are in sync.
    pub fn create_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        self.create_topics_with(plan, Some(plan.replicas))
    }

    /// The same with this replication factor, or with the cluster's default.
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
        for some in chunks(plan.topics) {
            let request = CreateTopicsRequest::default()
                .with_topics(some.map(wanted).collect())
                .with_timeout_ms(TIMEOUT_MS);
            let code = |it: &CreateTopicsResponse| creation_error(it).map_or(0, |it| it.error_code);
            if let Some(topic) = creation_error(&self.ask_with_retries(&request, 5, code)?) {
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
        while !self.leaders(plan)?.is_some_and(|it| it.are_whole(plan)) {
            if started.elapsed() > LEADERS_WITHIN {
                return Err(LoadError::Reply(
                    "a new topic got no leaders, or not all replicas",
                ));
            }
            thread::sleep(LOOK_EVERY);
        }
        Ok(())
    }

    /// Deletes those of the plan's topics that exist.
    pub fn delete_topics(&mut self, plan: &Plan) -> Result<(), LoadError> {
        for some in chunks(plan.topics) {
            let names = some.map(|it| topic_name(&plan.topic_name(it))).collect();
            let request = DeleteTopicsRequest::default()
                .with_topic_names(names)
                .with_timeout_ms(TIMEOUT_MS);
            let code = deletion_error(&self.ask_with_retries(&request, 4, deletion_error)?);
            if code != 0 {
                return Err(LoadError::Refused {
                    request: "DeleteTopics",
                    code,
                });
            }
        }
        Ok(())
    }

    /// The leader of each partition. A broker that is alone and leads everything is reached at the
    /// address of this connection, whatever it advertises.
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
        Ok(match is_alone {
            true => route,
            false => route.among(leaders.brokers()?),
        })
    }

    /// How long the broker takes to describe all its topics, until the last byte has arrived.
    pub(super) fn describe_all(&mut self) -> Result<Duration, LoadError> {
        let request = MetadataRequest::default().with_topics(None);
        self.next_id += 1;
        let asked = Instant::now();
        exchange(&mut self.stream, self.next_id, &request, 7)?;
        Ok(asked.elapsed())
    }

    /// What the broker says of these topics of the plan.
    pub(super) fn describe(
        &mut self,
        plan: &Plan,
        topics: Range<u32>,
    ) -> Result<MetadataResponse, LoadError> {
        let asked = |index| {
            let name = topic_name(&plan.topic_name(index));
            MetadataRequestTopic::default().with_name(Some(name))
        };
        let request = MetadataRequest::default()
            .with_topics(Some(topics.map(asked).collect()))
            .with_allow_auto_topic_creation(false);
        self.ask(&request, 7)
    }

    /// None while a partition has no leader.
    fn leaders(&mut self, plan: &Plan) -> Result<Option<Leaders>, LoadError> {
        let numbering = Numbering::of(plan);
        let mut led_by = vec![NO_LEADER; plan.all_partitions() as usize];
        let mut brokers = Vec::new();
        let mut in_sync = usize::MAX;
        for some in chunks(plan.topics) {
            let reply = self.describe(plan, some)?;
            for topic in &reply.topics {
                let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
                let index = numbering.topic_named(name.as_bytes());
                for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                    let at = numbering.global(index, partition.partition_index as u32);
                    in_sync = in_sync.min(partition.isr_nodes.len());
                    if let Some(place) = led_by.get_mut(at as usize) {
                        *place = partition.leader_id.0;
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

    /// Where each partition of a topic ends now, if this broker leads all of them.
    pub fn ends(&mut self, topic: &str, partitions: u32) -> Result<Vec<i64>, LoadError> {
        let plan = Plan {
            partitions,
            ..Plan::new(self.address, topic)
        };
        let all: Vec<Global> = (0..partitions).collect();
        let mut ends = self.places_of(&plan, &all, LATEST)?;
        ends.sort_unstable();
        Ok(ends.into_iter().map(|it| it.1).collect())
    }

    /// Where each of these partitions ends or begins now. Kafka names a leader before that leader
    /// knows it: so it is asked again until it does. A replicated partition may have a new
    /// leader instead, which the caller must find.
    pub(super) fn places_of(
        &mut self,
        plan: &Plan,
        wanted: &[Global],
        timestamp: i64,
    ) -> Result<Vec<(Global, i64)>, LoadError> {
        let numbering = Numbering::of(plan);
        let asked = |partition: &Global| {
            ListOffsetsPartition::default()
                .with_partition_index(numbering.within_topic(*partition) as i32)
                .with_current_leader_epoch(-1)
                .with_timestamp(timestamp)
        };
        let by_topic =
            |one: &Global, other: &Global| numbering.topic_of(*one) == numbering.topic_of(*other);
        let topic = |partitions: &[Global]| {
            let name = plan.topic_name(numbering.topic_of(partitions[0]));
            ListOffsetsTopic::default()
                .with_name(topic_name(&name))
                .with_partitions(partitions.iter().map(asked).collect())
        };
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(wanted.chunk_by(by_topic).map(topic).collect());
        let started = Instant::now();
        loop {
            match self.ends_now(&request, numbering)? {
                Ok(ends) => return Ok(ends),
                Err(code)
                    if may_pass(code)
                        && !plan.is_replicated()
                        && started.elapsed() < LEADERS_WITHIN =>
                {
                    thread::sleep(LOOK_EVERY);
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

    fn ends_now(
        &mut self,
        request: &ListOffsetsRequest,
        numbering: Numbering,
    ) -> Result<Result<Vec<(Global, i64)>, i16>, LoadError> {
        let reply = self.ask(request, 5)?;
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
    pub(super) fn ask_with_retries<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, LoadError> {
        let started = Instant::now();
        loop {
            let response = self.ask(request, version)?;
            if !may_pass(code(&response)) || started.elapsed() > LEADERS_WITHIN {
                return Ok(response);
            }
            thread::sleep(LOOK_EVERY);
        }
    }

    pub(super) fn ask<R: client::Message>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, LoadError> {
        self.offered.check(R::KEY, version)?;
        self.next_id += 1;
        ask(&mut self.stream, self.next_id, request, version)
    }
}

/// The leader of each partition.
struct Leaders {
    /// By partition, a broker's id.
    led_by: Vec<i32>,
    brokers: Vec<MetadataResponseBroker>,
    /// Of the partition that has the fewest.
    in_sync: usize,
}

impl Leaders {
    /// Whether each partition has all its replicas in sync, or as many as there are live brokers.
    fn are_whole(&self, plan: &Plan) -> bool {
        !plan.is_replicated() || self.in_sync >= usize::from(plan.replicas).min(self.brokers.len())
    }

    fn brokers(&self) -> Result<Vec<SocketAddr>, LoadError> {
        let address = |it: &MetadataResponseBroker| address_of(it.host.as_str(), it.port as u16);
        self.brokers.iter().map(address).collect()
    }

    fn address(&self, id: i32) -> Result<SocketAddr, LoadError> {
        let broker = self.brokers.iter().find(|it| it.node_id.0 == id);
        let broker = broker.ok_or(LoadError::Reply("a leader that is no broker"))?;
        address_of(broker.host.as_str(), broker.port as u16)
    }
}

/// Whether all these brokers are one process. Thalweg may list each shard as a broker.
pub(super) fn has_one_endpoint(brokers: &[MetadataResponseBroker]) -> bool {
    let mut pairs = brokers.windows(2);
    pairs.all(|it| it[0].host == it[1].host && it[0].port == it[1].port)
}

pub(super) fn address_of(host: &str, port: u16) -> Result<SocketAddr, LoadError> {
    let found: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .map_err(LoadError::socket("finding a broker by its advertised name"))?
        .collect();
    // A name may have addresses of both families: the first that answers is used, as clients do.
    let answers = |it: &&SocketAddr| TcpStream::connect_timeout(it, CONNECT_WITHIN).is_ok();
    let answering = match found.len() {
        1 => None,
        _ => found.iter().find(answers),
    };
    let address = answering.or(found.first()).copied();
    address.ok_or(LoadError::Reply("a broker without an address"))
}

/// The first topic that does not exist after this response.
fn creation_error(response: &CreateTopicsResponse) -> Option<&CreatableTopicResult> {
    let mut topics = response.topics.iter();
    topics.find(|it| !matches!(it.error_code, 0 | TOPIC_ALREADY_EXISTS))
}

/// The error code of the first topic that still exists after this response, or 0.
fn deletion_error(response: &DeleteTopicsResponse) -> i16 {
    let mut codes = response.responses.iter().map(|it| it.error_code);
    codes
        .find(|it| !matches!(*it, 0 | UNKNOWN_TOPIC))
        .unwrap_or(0)
}

/// Introduces us on a new connection: some brokers show more leaders to clients that are known to
/// open one connection per leader. Returns the broker's versions.
pub(super) fn greet(stream: &mut TcpStream) -> Result<Offered, LoadError> {
    let text = StrBytes::from_static_str;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(SOFTWARE))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    ask(stream, 0, &request, 3).map(|reply| Offered(reply.api_keys))
}

pub(super) fn ask<R: client::Message>(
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

/// The reply, not decoded.
fn exchange<R: client::Message>(
    stream: &mut TcpStream,
    id: i32,
    request: &R,
    version: i16,
) -> Result<Bytes, LoadError> {
    let frame = client::encode(request, version, id, CLIENT_ID)?;
    let socket = || LoadError::socket("asking the broker");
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

/// Topics in one request.
pub(super) fn chunks(topics: u32) -> impl Iterator<Item = Range<u32>> {
    let starts = (0..topics).step_by(TOPICS_AT_ONCE as usize);
    starts.map(move |start| start..topics.min(start + TOPICS_AT_ONCE))
}

fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_string()))
}
