//! A small broker in memory that can be told to lie.

use std::collections::{BTreeSet, HashMap};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::stub_groups::{Groups, not_coordinator};
use crate::base::crc::crc32c;
use crate::load::batch::{
    COUNT_AT, HEAD_BYTES, LENGTH_AT, PRODUCER_AT, SEQUENCE_AT, SUM_AT, SUMMED_AT,
};
use crate::wire::StrBytes;
use crate::wire::messages::api_versions_response::ApiVersion;
use crate::wire::messages::create_topics_response::CreatableTopicResult;
use crate::wire::messages::delete_topics_response::DeletableTopicResult;
use crate::wire::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::wire::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use crate::wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use crate::wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::wire::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use crate::wire::messages::*;
use crate::wire::{ApiKey, ApiSet, ReplyTo, Request, RequestHeader, reply, request};

/// What is wrong with a broker, once, at the batch of this number (counted over all).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    None,
    /// Answers no client for this long.
    Stall(u64, Duration),
    /// Acknowledges the batch and does not keep it.
    ForgetBatch(u64),
    /// Keeps the batch twice.
    RepeatBatch(u64),
    /// Keeps the batch after the next one of its partition.
    SwapBatch(u64),
    /// Flips a bit in the batch.
    FlipBit(u64),
    /// Flips a bit in a record, and makes the batch's sum agree.
    FlipBitAndSum(u64),
    /// Takes one record out of the batch, and makes the batch agree.
    ForgetRecord(u64),
    /// Exchanges two neighbouring records of the batch, and makes the batch agree.
    SwapRecords(u64),
    /// Puts one record in a second time in place of its neighbour.
    RepeatRecord(u64),
    /// Refuses the batch with NOT_LEADER_OR_FOLLOWER.
    Refuse(u64),
    /// No lie: from this batch on each partition is led by the broker after the one that led it.
    Elect(u64),
    /// No lie: after every so many batches, the partitions of each broker get different leaders.
    Scatter(u64),
    /// No lie: keeps the batch, and closes the connection without an answer.
    HangUp(u64),
    /// No lie: from this batch on, closes every connection without an answer.
    Die(u64),
    /// Refuses every batch with MESSAGE_TOO_LARGE.
    TooLarge,
    /// No lie: answers the first CreateTopics, InitProducerId and FindCoordinator with
    /// COORDINATOR_LOAD_IN_PROGRESS.
    Loading,
    /// No lie: as `Elect`, but after this number of fetches that found records.
    ElectAtFetch(u64),
    /// Refuses to say where partitions end.
    NoEnds,
    /// Takes this long for every fetch.
    SlowFetches(Duration),
    /// After this number of fetches, flips a bit in the last record of every batch.
    SpoilFetches(u64),
    /// None of these: supports Produce and Fetch up to these versions, says so, and closes the
    /// connection at newer ones.
    Older {
        produce: i16,
        fetch: i16,
    },
}

pub struct Stub {
    pub address: SocketAddr,
    world: Arc<Mutex<World>>,
}

/// What all brokers of a stub share.
struct World {
    lie: Lie,
    batches: u64,
    /// Partitions that were fetched and had something, counted each time.
    fetched: u64,
    partitions: HashMap<(TopicName, i32), Partition>,
    /// The brokers' ports. Partition p is led by broker `p % ports.len()`.
    ports: Vec<u16>,
    /// The next connection that would be answered is closed.
    hangs_up: bool,
    /// Connections so far: each greets once.
    greeted: usize,
    /// The `acks` that producers asked for.
    acks: BTreeSet<i16>,
    /// The API keys that were answered with COORDINATOR_LOAD_IN_PROGRESS.
    loaded: BTreeSet<i16>,
    /// The number of DeleteTopics requests.
    deletions: usize,
}

/// One of the brokers, by its place among the ports.
#[derive(Clone, Copy)]
struct Me(usize);

#[derive(Default)]
struct Partition {
    replicas: i16,
    end: i64,
    /// The sequence that an idempotent producer's next batch must have.
    sequence: u32,
    log: Vec<Batch>,
    held_back: Option<Vec<u8>>,
}

struct Batch {
    base: i64,
    records: i64,
    bytes: Vec<u8>,
}

impl Stub {
    /// Serves on a free port until the test process ends.
    pub fn that(lie: Lie) -> Self {
        Self::of_brokers(1, lie)
    }

    /// `count` brokers, each of which refuses partitions that another leads.
    pub fn of_brokers(count: usize, lie: Lie) -> Self {
        let bind = |_| TcpListener::bind("127.0.0.1:0").unwrap();
        let listeners: Vec<TcpListener> = (0..count).map(bind).collect();
        let addresses: Vec<SocketAddr> = listeners
            .iter()
            .map(|it| it.local_addr().unwrap())
            .collect();
        let groups = Arc::new(Groups::default());
        let world = Arc::new(Mutex::new(World {
            lie,
            batches: 0,
            fetched: 0,
            partitions: HashMap::new(),
            ports: addresses.iter().map(SocketAddr::port).collect(),
            hangs_up: false,
            greeted: 0,
            acks: BTreeSet::new(),
            loaded: BTreeSet::new(),
            deletions: 0,
        }));
        let own = Arc::clone(&world);
        for (index, listener) in listeners.into_iter().enumerate() {
            let (world, groups) = (Arc::clone(&world), Arc::clone(&groups));
            thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let (world, groups) = (Arc::clone(&world), Arc::clone(&groups));
                    thread::spawn(move || serve(stream, Me(index), &world, &groups));
                }
            });
        }
        Self {
            address: addresses[0],
            world: own,
        }
    }

    /// The number of connections so far, and the acknowledgements that producers asked for.
    pub fn asked(&self) -> (usize, Vec<i16>) {
        let world = self.world.lock().unwrap();
        (world.greeted, world.acks.iter().copied().collect())
    }

    /// The address of the broker with this id.
    pub fn broker(&self, id: usize) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.world.lock().unwrap().ports[id])
    }

    /// The number of DeleteTopics requests so far.
    pub fn deletions(&self) -> usize {
        self.world.lock().unwrap().deletions
    }

    /// Of all topics that there are now.
    pub fn partitions(&self) -> usize {
        self.world.lock().unwrap().partitions.len()
    }
}

fn serve(mut stream: TcpStream, me: Me, world: &Mutex<World>, groups: &Groups) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).ok()?;
        let mut frame = Bytes::from(frame);
        let header = RequestHeader::parse(&mut frame).unwrap();
        let offered = world.lock().unwrap().lie.offered();
        let own = offered.iter().find(|it| it.api_key == header.api as i16);
        if own.is_some_and(|it| it.max_version < header.version) {
            return None;
        }
        let request = request::decode(&header, frame).unwrap();
        let answer = answer(header.reply_to(), request, me, world, groups);
        let mut world = world.lock().unwrap();
        let is_dead = matches!(world.lie, Lie::Die(at) if at <= world.batches);
        if std::mem::take(&mut world.hangs_up) || is_dead {
            return None;
        }
        drop(world);
        stream.write_all(&answer).ok()?;
    }
}

fn answer(to: ReplyTo, request: Request, me: Me, world: &Mutex<World>, groups: &Groups) -> Bytes {
    let locked = || world.lock().unwrap();
    let is_coordinator = locked().leads(me, 0);
    if let Some(refusal) = not_coordinator(to, &request).filter(|_| !is_coordinator) {
        return refusal;
    }
    let answer = match request {
        Request::ApiVersions(_) => {
            let mut world = locked();
            world.greeted += 1;
            let offered = world.lie.offered();
            reply::encode(to, &ApiVersionsResponse::default().with_api_keys(offered))
        }
        Request::CreateTopics(it) => reply::encode(to, &create(&it, &mut locked())),
        Request::Metadata(it) => reply::encode(to, &metadata(&it, &locked())),
        Request::ListOffsets(it) => reply::encode(to, &ends(&it, me, &locked())),
        Request::Produce(it) => reply::encode(to, &produce(&it, me, &mut locked())),
        Request::Fetch(it) => reply::encode(to, &fetch(&it, me, world)),
        Request::DeleteTopics(it) => reply::encode(to, &delete(it, &mut locked())),
        Request::DescribeConfigs(_) => reply::encode(to, &DescribeConfigsResponse::default()),
        Request::InitProducerId(_) => {
            let given = InitProducerIdResponse::default().with_producer_id(7.into());
            let code = locked().loading_error(ApiKey::InitProducerId);
            reply::encode(to, &given.with_producer_epoch(0).with_error_code(code))
        }
        Request::FindCoordinator(_) => {
            // The leader of partition 0 coordinates all groups.
            let mut world = locked();
            let port = i32::from(world.ports[world.leader(0)]);
            let code = world.loading_error(ApiKey::FindCoordinator);
            let host = StrBytes::from_static_str("127.0.0.1");
            let found = FindCoordinatorResponse::default().with_host(host);
            reply::encode(to, &found.with_port(port).with_error_code(code))
        }
        Request::JoinGroup(it) => reply::encode(to, &groups.join(&it)),
        Request::SyncGroup(it) => reply::encode(to, &groups.sync(&it)),
        Request::Heartbeat(it) => reply::encode(to, &groups.beat(&it)),
        Request::LeaveGroup(it) => reply::encode(to, &groups.leave(&it)),
        Request::OffsetCommit(it) => reply::encode(to, &groups.commit(&it)),
        Request::OffsetFetch(it) => reply::encode(to, &groups.committed(&it)),
        Request::DeleteGroups(_) => reply::encode(to, &DeleteGroupsResponse::default()),
        other => panic!("the stub does not know {:?}", other.api()),
    };
    answer.unwrap()
}

impl Lie {
    /// The versions that the broker lists. Most list none.
    fn offered(self) -> Vec<ApiVersion> {
        let Self::Older { produce, fetch } = self else {
            return Vec::new();
        };
        // In the order of their keys: Produce is 0, Fetch 1.
        let mut all = ApiSet::ENGINE.advertised();
        for (at, newest) in [produce, fetch].into_iter().enumerate() {
            all[at].max_version = newest;
        }
        all
    }
}

impl World {
    fn leads(&self, me: Me, partition: i32) -> bool {
        self.leader(partition) == me.0
    }

    fn leader(&self, partition: i32) -> usize {
        if let Lie::Scatter(every) = self.lie {
            return (partition as usize >> (self.batches / every % 3)) % self.ports.len();
        }
        let elected = matches!(self.lie, Lie::Elect(at) if at <= self.batches)
            || matches!(self.lie, Lie::ElectAtFetch(at) if at <= self.fetched);
        (partition as usize + usize::from(elected)) % self.ports.len()
    }

    fn loading_error(&mut self, api: ApiKey) -> i16 {
        let is_loading = self.lie == Lie::Loading && self.loaded.insert(api as i16);
        if is_loading { 14 } else { 0 }
    }
}

fn create(request: &CreateTopicsRequest, world: &mut World) -> CreateTopicsResponse {
    let mut results = Vec::new();
    for topic in &request.topics {
        let brokers = world.ports.len() as i16;
        // By default a topic has a replica on every broker.
        let replicas = match topic.replication_factor {
            -1 => brokers,
            factor => factor,
        };
        let mut result = CreatableTopicResult::default()
            .with_name(topic.name.clone())
            .with_error_code(world.loading_error(ApiKey::CreateTopics));
        if replicas > brokers {
            let message = StrBytes::from_static_str("too few brokers");
            result = result.with_error_code(38).with_error_message(Some(message));
        }
        for index in (0..topic.num_partitions).filter(|_| result.error_code == 0) {
            let partition = Partition {
                replicas,
                ..Partition::default()
            };
            let key = (topic.name.clone(), index);
            world.partitions.insert(key, partition);
        }
        results.push(result);
    }
    CreateTopicsResponse::default().with_topics(results)
}

fn delete(request: DeleteTopicsRequest, world: &mut World) -> DeleteTopicsResponse {
    world.deletions += 1;
    let results = request.topic_names.into_iter().map(|name| {
        let exists = world.partitions.contains_key(&(name.clone(), 0));
        world.partitions.retain(|key, _| key.0 != name);
        let result = DeletableTopicResult::default().with_name(Some(name));
        result.with_error_code(if exists { 0 } else { 3 })
    });
    DeleteTopicsResponse::default().with_responses(results.collect())
}

fn metadata(request: &MetadataRequest, world: &World) -> MetadataResponse {
    let broker = |(id, port): (usize, &u16)| {
        MetadataResponseBroker::default()
            .with_node_id((id as i32).into())
            .with_host(StrBytes::from_static_str("127.0.0.1"))
            .with_port(i32::from(*port))
    };
    let mut topics = Vec::new();
    for asked in request.topics.iter().flatten() {
        let of_topic = world.partitions.iter();
        let of_topic = of_topic.filter(|(key, _)| Some(&key.0) == asked.name.as_ref());
        let partitions = of_topic.map(|((_, index), partition)| {
            let replicas = (0..i32::from(partition.replicas)).map(Into::into);
            MetadataResponsePartition::default()
                .with_partition_index(*index)
                .with_leader_id((world.leader(*index) as i32).into())
                .with_replica_nodes(replicas.clone().collect())
                .with_isr_nodes(replicas.collect())
        });
        let topic = MetadataResponseTopic::default().with_name(asked.name.clone());
        topics.push(topic.with_partitions(partitions.collect()));
    }
    let brokers = world.ports.iter().enumerate().map(broker).collect();
    MetadataResponse::default()
        .with_topics(topics)
        .with_brokers(brokers)
}

fn ends(request: &ListOffsetsRequest, me: Me, world: &World) -> ListOffsetsResponse {
    let of_topic = |topic: &ListOffsetsTopic| {
        let of_partition = |asked: &ListOffsetsPartition| {
            let index = asked.partition_index;
            let answer = ListOffsetsPartitionResponse::default().with_partition_index(index);
            match world.leads(me, index) {
                _ if world.lie == Lie::NoEnds => answer.with_error_code(29),
                true => answer.with_offset(world.partitions[&(topic.name.clone(), index)].end),
                false => answer.with_error_code(6),
            }
        };
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(topic.partitions.iter().map(of_partition).collect())
    };
    let topics = request.topics.iter().map(of_topic).collect();
    ListOffsetsResponse::default().with_topics(topics)
}

fn produce(request: &ProduceRequest, me: Me, world: &mut World) -> ProduceResponse {
    let mut topics = Vec::new();
    world.acks.insert(request.acks);
    for topic in &request.topic_data {
        let mut answers = Vec::new();
        for data in &topic.partition_data {
            let key = (topic.name.clone(), data.index);
            let records = data.records.clone().unwrap_or_default();
            let (code, base) = produce_batch(key, records, me, world);
            let answer = PartitionProduceResponse::default().with_index(data.index);
            answers.push(answer.with_error_code(code).with_base_offset(base));
        }
        let topic = TopicProduceResponse::default().with_name(topic.name.clone());
        topics.push(topic.with_partition_responses(answers));
    }
    ProduceResponse::default().with_responses(topics)
}

/// The error code and base offset for one batch.
fn produce_batch(key: (TopicName, i32), records: Bytes, me: Me, world: &mut World) -> (i16, i64) {
    if !world.leads(me, key.1) {
        return (6, -1);
    }
    world.batches += 1;
    if world.lie == Lie::Refuse(world.batches) {
        return (6, -1);
    }
    if world.lie == Lie::TooLarge {
        return (10, -1);
    }
    // The lock is held, so no other client gets an answer either.
    if let Lie::Stall(at, time) = world.lie
        && at == world.batches
    {
        thread::sleep(time);
    }
    let (number, lie) = (world.batches, world.lie);
    world.hangs_up |= lie == Lie::HangUp(number);
    let partition = world.partitions.get_mut(&key).unwrap();
    let (base, bytes) = (partition.end, records.to_vec());
    if u32_at(&bytes, PRODUCER_AT) != u32::MAX {
        let sequence = u32_at(&bytes, SEQUENCE_AT);
        if sequence < partition.sequence {
            // It is there already. With one producer a record's number is its offset.
            return (0, i64::from(sequence));
        }
        if sequence != partition.sequence {
            return (45, -1);
        }
        partition.sequence += u32_at(&bytes, COUNT_AT);
    }
    partition.keep(bytes, number, lie);
    (0, base)
}

impl Partition {
    fn keep(&mut self, mut bytes: Vec<u8>, number: u64, lie: Lie) {
        let records = i64::from(u32_at(&bytes, COUNT_AT));
        match lie {
            Lie::ForgetBatch(at) if at == number => {
                self.end += records;
                return;
            }
            Lie::SwapBatch(at) if at == number => {
                self.end += records;
                self.held_back = Some(bytes);
                return;
            }
            Lie::RepeatBatch(at) if at == number => self.push(bytes.clone(), records),
            Lie::FlipBit(at) if at == number => *bytes.last_mut().unwrap() ^= 1,
            Lie::FlipBitAndSum(at) if at == number => {
                // The last byte is the count of headers; before it ends the last value.
                let value_end = bytes.len() - 2;
                bytes[value_end] ^= 1;
            }
            Lie::ForgetRecord(at) if at == number => rewrite(&mut bytes, |it| {
                it.remove(1);
            }),
            Lie::SwapRecords(at) if at == number => rewrite(&mut bytes, |it| it.swap(1, 2)),
            Lie::RepeatRecord(at) if at == number => {
                rewrite(&mut bytes, |it| it[2] = it[1].clone())
            }
            _ => {}
        }
        if !matches!(lie, Lie::FlipBit(_)) {
            let sum = crc32c(&bytes[SUMMED_AT..]).to_be_bytes();
            bytes[SUM_AT..SUMMED_AT].copy_from_slice(&sum);
        }
        if let Some(held_back) = self.held_back.take() {
            // Both keep the offsets that were acknowledged, in each other's place.
            self.end -= records;
            self.push(bytes, records);
            self.push(held_back, records);
            return;
        }
        self.push(bytes, records);
    }

    fn push(&mut self, mut bytes: Vec<u8>, records: i64) {
        bytes[..8].copy_from_slice(&self.end.to_be_bytes());
        self.log.push(Batch {
            base: self.end,
            records,
            bytes,
        });
        self.end += records;
    }
}

/// Takes a batch apart into records, changes them, and puts it together.
fn rewrite(bytes: &mut Vec<u8>, change: impl FnOnce(&mut Vec<Vec<u8>>)) {
    let mut records = Vec::new();
    let mut at = HEAD_BYTES;
    while at < bytes.len() {
        // Records of 100 bytes have a length of two bytes, zigzag.
        let length = (usize::from(bytes[at] & 0x7f) | usize::from(bytes[at + 1]) << 7) / 2 + 2;
        records.push(bytes[at..at + length].to_vec());
        at += length;
    }
    change(&mut records);
    bytes.truncate(HEAD_BYTES);
    bytes.extend(records.concat());
    bytes[COUNT_AT..HEAD_BYTES].copy_from_slice(&(records.len() as u32).to_be_bytes());
    let length = (bytes.len() - LENGTH_AT - 4) as u32;
    bytes[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
}

/// Answers at once if there is something; otherwise looks again until the wait is over.
fn fetch(request: &FetchRequest, me: Me, world: &Mutex<World>) -> FetchResponse {
    let lie = world.lock().unwrap().lie;
    if let Lie::SlowFetches(time) = lie {
        thread::sleep(time);
    }
    let mut waited = 0;
    loop {
        let mut found = 0;
        let of_topic = |topic: &FetchTopic| {
            let of_partition = |asked: &FetchPartition| {
                let mut world = world.lock().unwrap();
                let answer = PartitionData::default().with_partition_index(asked.partition);
                if !world.leads(me, asked.partition) {
                    // A refusal is sent at once, however long the client would wait for records.
                    found += 1;
                    return answer.with_error_code(6);
                }
                let key = (topic.topic.clone(), asked.partition);
                let spoils = matches!(lie, Lie::SpoilFetches(good) if good <= world.fetched);
                let bytes = world.partitions[&key].from(asked.fetch_offset, spoils);
                found += bytes.len();
                world.fetched += u64::from(!bytes.is_empty());
                answer.with_records(Some(Bytes::from(bytes)))
            };
            FetchableTopicResponse::default()
                .with_topic(topic.topic.clone())
                .with_partitions(topic.partitions.iter().map(of_partition).collect())
        };
        let topics = request.topics.iter().map(of_topic).collect();
        if found > 0 || waited >= request.max_wait_ms {
            return FetchResponse::default().with_responses(topics);
        }
        waited += 1;
        thread::sleep(Duration::from_millis(1));
    }
}

impl Partition {
    fn from(&self, offset: i64, spoils: bool) -> Vec<u8> {
        let first = self
            .log
            .partition_point(|it| it.base + it.records <= offset);
        let after = self.log[first..].iter();
        let mut bytes = Vec::new();
        for batch in after {
            bytes.extend_from_slice(&batch.bytes);
            *bytes.last_mut().unwrap() ^= u8::from(spoils);
            if bytes.len() > 256 << 10 {
                break;
            }
        }
        bytes
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().unwrap())
}
