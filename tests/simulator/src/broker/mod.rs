//! Test harness: a simulated broker with several shards, and clients that send it real frames.

pub mod admin;
pub mod admin_apis;
pub mod boot;
pub mod broker_configs;
pub mod configs;
pub mod consumer_groups;
pub mod epochs;
pub mod group_lag;
pub mod groups;
pub mod listener_updates;
pub mod loggers;
pub mod mirror_append;
pub mod observer;
pub mod security;
pub mod share_lag;
pub mod shares;
pub mod stages;
pub mod streams;
pub mod transactional_offsets;
pub mod transactions;

use std::sync::Arc;

use bytes::Bytes;
pub use kafka_protocol::protocol::Request as Message;

use thalweg_admin::Loggers;
use thalweg_base::scale::{Limit, scale_down_only};
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_journal::Settings;
use thalweg_runtime::Watched;
use thalweg_runtime::sim::{DiskFaults, Notice, SocketId, World};
use thalweg_shard::{Addresses, Shard, ShardConfig, ShardError};
use thalweg_wire::batch::{BatchBuilder, records};
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use thalweg_wire::messages::produce_response::PartitionProduceResponse;
use thalweg_wire::messages::*;
use thalweg_wire::{StrBytes, client};

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A timeout long enough for anything that is not stuck.
pub const TIMEOUT: Span = Span::seconds(40);
/// The last version of Fetch that no follower serves, for checks that need the leader's log end.
pub const LEADER_ONLY_FETCH: i16 = 10;

pub struct Broker {
    pub world: World<Shard>,
    pub shards: u16,
    pub change: fn(&mut ShardConfig),
    correlation: i32,
    /// The broker's exit code, once it has stopped.
    pub stopped: Option<u8>,
    pub closed: Vec<SocketId>,
    pub received: std::collections::BTreeMap<SocketId, Vec<u8>>,
}

impl Broker {
    /// Starts a broker and runs it until it listens.
    pub fn start(shards: u16) -> Self {
        Self::start_on(shards, DiskFaults::NONE)
    }

    pub fn start_on(shards: u16, faults: DiskFaults) -> Self {
        Self::start_custom(shards, faults, |_| {})
    }

    /// Starts a broker whose configuration is modified by `change`.
    pub fn start_with(shards: u16, change: fn(&mut ShardConfig)) -> Self {
        Self::start_custom(shards, DiskFaults::NONE, change)
    }

    fn start_custom(shards: u16, faults: DiskFaults, change: fn(&mut ShardConfig)) -> Self {
        // Small topics lie on all shards, so that their requests cross the mesh.
        scale_down_only([Limit::PartitionsPerShard]);
        let mut broker = Self {
            world: World::new(7, shards, faults),
            shards,
            change,
            correlation: 0,
            stopped: None,
            closed: Vec::new(),
            received: Default::default(),
        };
        broker.boot(usize::from(shards));
        broker
    }

    /// Boots the broker process on `cores` cores and runs it for a second.
    pub fn boot(&mut self, cores: usize) {
        self.boot_for(cores, Span::seconds(1));
    }

    /// Boots the broker process on `cores` cores and runs it for `span`.
    pub fn boot_for(&mut self, cores: usize, span: Span) {
        let (shards, change) = (self.shards, self.change);
        let loggers = Arc::<Watched<Loggers>>::default();
        let booted: Result<(), _> =
            self.world
                .boot(cores, None, |boot| -> Result<Shard, ShardError> {
                    let mut config = config(shards);
                    config.loggers = loggers.clone();
                    change(&mut config);
                    Shard::open(boot, config)
                });
        booted.unwrap_or_else(|_| panic!("the broker does not boot"));
        self.stopped = None;
        self.advance(span);
    }

    /// Advances simulated time by `span`.
    pub fn advance(&mut self, span: Span) {
        let until = self.world.now() + span;
        while let Some(notice) = self.world.next(until) {
            self.on_notice(notice);
        }
    }

    fn on_notice(&mut self, notice: Notice) {
        match notice {
            Notice::Readable(socket) => {
                let bytes = self.world.take(socket);
                self.received.entry(socket).or_default().extend(bytes);
            }
            Notice::Closed(socket) => self.closed.push(socket),
            Notice::Timer(_) | Notice::Dialled { .. } => {}
            Notice::Stopped(code) => self.stopped = Some(code),
        }
    }

    pub fn connect(&mut self) -> SocketId {
        self.world.connect().expect("the broker listens")
    }

    /// Opens a connection that lands on the given shard.
    pub fn connect_to(&mut self, shard: u16) -> SocketId {
        loop {
            let socket = self.connect();
            self.advance(Span::millis(1));
            let machine = self.world.machine(ShardId(shard)).expect("it is up");
            let id = thalweg_runtime::ConnectionId(socket.0);
            if machine.parts().clients.connections.get(id).is_some() {
                return socket;
            }
        }
    }

    /// Sends a request without waiting, and returns its correlation id.
    pub fn send<R: Message>(&mut self, socket: SocketId, request: &R, version: i16) -> i32 {
        self.correlation += 1;
        let id = self.correlation;
        let frame = client::encode(request, version, id, "test").expect("it encodes");
        self.world.send(socket, frame);
        id
    }

    /// Returns the next frame on `socket`, if one arrives within `span`.
    pub fn frame_within(&mut self, socket: SocketId, span: Span) -> Option<Bytes> {
        let until = self.world.now() + span;
        loop {
            if let Some(frame) = self.take_frame(socket) {
                return Some(frame);
            }
            if self.closed.contains(&socket) {
                return None;
            }
            let notice = self.world.next(until)?;
            self.on_notice(notice);
        }
    }

    pub fn take_frame(&mut self, socket: SocketId) -> Option<Bytes> {
        let received = self.received.get_mut(&socket)?;
        let length = i32::from_be_bytes(*received.first_chunk()?) as usize;
        if received.len() < 4 + length {
            return None;
        }
        let rest = received.split_off(4 + length);
        let frame = std::mem::replace(received, rest);
        Some(Bytes::from(frame).slice(4..))
    }

    /// Waits for the next response, which must be to a request of type `R`.
    pub fn reply<R: Message>(&mut self, socket: SocketId, version: i16) -> (i32, R::Response) {
        let frame = self.frame_within(socket, TIMEOUT).expect("a reply");
        client::decode::<R>(version, frame).expect("it decodes")
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Message>(&mut self, socket: SocketId, request: &R, version: i16) -> R::Response {
        let id = self.send(socket, request, version);
        let (replied, response) = self.reply::<R>(socket, version);
        assert_eq!(replied, id, "replies out of order");
        response
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32) {
        self.create_topic_with(name, partitions, &[]);
    }

    pub fn create_topic_with(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let socket = self.connect();
        let response = self.call(socket, &create_topic_request(name, partitions, configs), 7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    /// Produces one value and returns the partition's response.
    pub fn produce(
        &mut self,
        socket: SocketId,
        topic: &str,
        partition: i32,
        value: &[u8],
    ) -> PartitionProduceResponse {
        let request = produce_of(topic, partition, -1, batch_of(value));
        let response = self.call(socket, &request, 9);
        response.responses[0].partition_responses[0].clone()
    }

    /// Fetches all record values of a partition, without waiting for new ones.
    pub fn values(&mut self, socket: SocketId, topic: &str, partition: i32) -> Vec<Vec<u8>> {
        let mut values = Vec::new();
        loop {
            let from = values.len() as i64;
            let request = fetch_of(&[(topic, partition, from)], 0, 0);
            let response = self.call(socket, &request, 11);
            let part = &response.responses[0].partitions[0];
            assert_eq!(part.error_code, 0, "{part:?}");
            let more = values_in(part.records.as_ref());
            if more.is_empty() {
                return values;
            }
            values.extend(more);
        }
    }

    /// Asserts that the response arrives only after the request's disk writes have completed. Needs
    /// an idle broker with one shard, whose disk it slows down.
    pub fn assert_responds_after_flush<R: Message>(
        &mut self,
        socket: SocketId,
        request: &R,
        version: i16,
    ) {
        self.advance(Span::seconds(1));
        let slow = DiskFaults {
            slow: 1,
            latency_max: Span::millis(100),
            ..DiskFaults::NONE
        };
        self.world.disk(ShardId(0)).set_faults(slow);
        self.send(socket, request, version);
        while !self.world.disk(ShardId(0)).is_writing() {
            assert!(self.frame_within(socket, Span(10_000)).is_none());
        }
        let mut answered = None;
        while self.world.disk(ShardId(0)).is_writing() {
            assert!(answered.is_none(), "answered while the write was in flight");
            answered = self.frame_within(socket, Span::millis(1));
        }
        assert!(answered.is_some() || self.frame_within(socket, TIMEOUT).is_some());
    }

    pub fn is_closed(&mut self, socket: SocketId) -> bool {
        self.advance(Span::millis(10));
        self.closed.contains(&socket)
    }
}

pub fn config(shards: u16) -> ShardConfig {
    let journal = Settings {
        segment_bytes: ByteCount::mib(8),
        chunk_bytes: ByteCount::mib(2),
        cache_bytes: ByteCount::mib(16),
        index_cache_bytes: ByteCount::mib(4),
        reserve_bytes: ByteCount::mib(8),
        parts_max: 32,
        incarnation: 1,
    };
    let addresses = Addresses::of_one("localhost", 9092);
    let shards = (0..shards).map(ShardId).collect();
    ShardConfig::new(NodeId(1), "a-cluster".into(), shards, addresses, journal)
}

pub fn name(text: &str) -> TopicName {
    TopicName(StrBytes::from_string(text.to_owned()))
}

pub fn create_topic_request(
    topic: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> CreateTopicsRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let config = |(name, value): &(&str, &str)| {
        CreatableTopicConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(configs.iter().map(config).collect());
    CreateTopicsRequest::default().with_topics(vec![topic])
}

pub fn batch_of(value: &[u8]) -> Bytes {
    BatchBuilder::new().value(1_760_000_000_000, value).build()
}

pub fn produce_of(topic: &str, partition: i32, acks: i16, batch: Bytes) -> ProduceRequest {
    let part = PartitionProduceData::default()
        .with_index(partition)
        .with_records(Some(batch));
    let topic = TopicProduceData::default()
        .with_name(name(topic))
        .with_partition_data(vec![part]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

/// Builds a Fetch request from (topic, partition, offset) tuples.
pub fn fetch_of(parts: &[(&str, i32, i64)], wait_ms: i32, min_bytes: i32) -> FetchRequest {
    let topic = |(topic, partition, offset): &(&str, i32, i64)| {
        let part = FetchPartition::default()
            .with_partition(*partition)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(1 << 20);
        FetchTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![part])
    };
    FetchRequest::default()
        .with_replica_id((-1).into())
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(min_bytes)
        .with_max_bytes(50 << 20)
        .with_topics(parts.iter().map(topic).collect())
}

/// Returns the record values in fetched batches.
pub fn values_in(set: Option<&Bytes>) -> Vec<Vec<u8>> {
    let mut values = Vec::new();
    let mut rest = set.cloned().unwrap_or_default();
    while rest.len() >= 12 {
        let length = i32::from_be_bytes(*rest[8..].first_chunk().unwrap()) as usize + 12;
        let batch = rest.split_to(length);
        for record in records(&batch, 64 << 20).expect("a whole batch") {
            let record = record.expect("a whole record");
            values.push(record.value.unwrap_or_default().to_vec());
        }
    }
    values
}

/// Retries a request until the coordinator has loaded its partition.
pub fn call_when_loaded<R: Message>(
    broker: &mut Broker,
    socket: SocketId,
    request: &R,
    version: i16,
    code: fn(&R::Response) -> i16,
) -> R::Response {
    for _ in 0..1_000 {
        let response = broker.call(socket, request, version);
        let loading = thalweg_wire::ErrorCode::CoordinatorLoadInProgress.code();
        if code(&response) != loading {
            return response;
        }
        broker.advance(Span::millis(10));
    }
    panic!("the coordinator does not load");
}
