//! A small in-memory broker with fault injection.

use std::collections::{BTreeSet, HashMap};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::stub_assigned::AssignedGroups;
use super::stub_groups::{Groups, not_coordinator};
use super::stub_log::Partition;
use super::stub_transactions;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::delete_topics_response::DeletableTopicResult;
use thalweg_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use thalweg_wire::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use thalweg_wire::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use thalweg_wire::messages::*;
use thalweg_wire::{ApiKey, ReplyTo, Request, RequestHeader, reply, request};

/// A fault or event to inject. A number is the triggering batch, counted across all partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// Stalls all clients for this long.
    Stall(u64, Duration),
    /// Acknowledges the batch without storing it.
    ForgetBatch(u64),
    /// Stores the batch twice.
    RepeatBatch(u64),
    /// Stores the batch after the next one of its partition.
    SwapBatch(u64),
    /// Flips a bit in the batch.
    FlipBit(u64),
    /// Flips a bit in a record and recomputes the batch CRC.
    FlipBitAndSum(u64),
    /// Removes one record and fixes up the batch header.
    ForgetRecord(u64),
    /// Swaps two adjacent records and fixes up the batch header.
    SwapRecords(u64),
    /// Overwrites one record with a copy of the previous one.
    RepeatRecord(u64),
    /// Refuses the batch with NOT_LEADER_OR_FOLLOWER.
    Refuse(u64),
    /// Moves each partition's leadership to the next broker, from this batch on.
    Elect(u64),
    /// Spreads each broker's partitions over different leaders, at this interval of batches.
    Scatter(u64),
    /// Stores the batch and closes the connection without responding.
    HangUp(u64),
    /// Closes every connection without responding, from this batch on.
    Die(u64),
    /// Refuses every batch with MESSAGE_TOO_LARGE.
    TooLarge,
    /// Responds to the first CreateTopics, InitProducerId and FindCoordinator with
    /// COORDINATOR_LOAD_IN_PROGRESS.
    Loading,
    /// Moves leaderships like `Elect`, after this number of non-empty fetches.
    ElectAtFetch(u64),
    /// Advertises port 0, to which no client can connect.
    WrongPort,
    /// Rejects ListOffsets.
    NoEnds,
    /// Delays every fetch by this long.
    SlowFetches(Duration),
    /// Withholds the records from this number of fetches, as while they load from an object store.
    EmptyFetches(u64),
    /// After this number of fetches, flips a bit in the last record of every batch.
    SpoilFetches(u64),
    /// Writes no transaction marker.
    NoMarkers,
    /// Commits the transactions that producers abort.
    CommitAborted,
    /// Aborts the transaction of this EndTxn, although it is to be committed.
    AbortCommitted(u64),
    /// Never delivers this offset of each partition to a share group.
    ShareMisses(i64),
    /// Delivers the batch at offset 0 of each partition twice to a share group.
    ShareRedelivers,
    /// Advertises neither KIP-848 nor share groups.
    OnlyClassicGroups,
    /// Advertises Produce and Fetch only up to these versions, and disconnects on newer ones.
    Older {
        produce: i16,
        fetch: i16,
    },
}

pub struct Stub {
    pub address: SocketAddr,
    world: Arc<Mutex<World>>,
}

/// The state shared by all brokers of a stub.
pub struct World {
    pub fault: Fault,
    batches: u64,
    /// The number of partition fetches that returned records.
    fetched: u64,
    pub partitions: HashMap<(TopicName, i32), Partition>,
    /// The configs with which each topic was created.
    configs: HashMap<TopicName, Vec<DescribeConfigsResourceResult>>,
    pub assigned: AssignedGroups,
    /// The number of producer ids given out.
    producers: i64,
    /// The number of EndTxn requests.
    pub ended: u64,
    /// The groups of all DeleteGroups requests.
    deleted_groups: Vec<String>,
    /// The brokers' ports. Partition p is led by broker `p % ports.len()`.
    ports: Vec<u16>,
    /// The thread that must close its connection instead of sending its next response.
    hangs_up: Option<thread::ThreadId>,
    /// The number of connections so far, counted by their ApiVersions requests.
    connections: usize,
    /// The `acks` values seen in Produce requests.
    acks: BTreeSet<i16>,
    /// The API keys that were answered with COORDINATOR_LOAD_IN_PROGRESS.
    loaded: BTreeSet<i16>,
    /// The number of CreateTopics requests.
    creations: usize,
    /// The number of DeleteTopics requests.
    deletions: usize,
}

/// The index of a stub broker in `World::ports`.
#[derive(Clone, Copy)]
struct BrokerIndex(usize);

impl Stub {
    /// Starts one broker on a free port. It serves until the test process exits.
    pub fn with(fault: Fault) -> Self {
        Self::of_brokers(1, fault)
    }

    /// Starts `count` brokers, each of which rejects partitions that another leads.
    pub fn of_brokers(count: usize, fault: Fault) -> Self {
        let bind = |_| TcpListener::bind("127.0.0.1:0").unwrap();
        let listeners: Vec<TcpListener> = (0..count).map(bind).collect();
        let addresses: Vec<SocketAddr> = listeners
            .iter()
            .map(|it| it.local_addr().unwrap())
            .collect();
        let groups = Arc::new(Groups::default());
        let world = Arc::new(Mutex::new(World {
            fault,
            batches: 0,
            fetched: 0,
            partitions: HashMap::new(),
            configs: HashMap::new(),
            assigned: AssignedGroups::default(),
            producers: 0,
            ended: 0,
            deleted_groups: Vec::new(),
            ports: addresses.iter().map(SocketAddr::port).collect(),
            hangs_up: None,
            connections: 0,
            acks: BTreeSet::new(),
            loaded: BTreeSet::new(),
            creations: 0,
            deletions: 0,
        }));
        let shared = Arc::clone(&world);
        for (index, listener) in listeners.into_iter().enumerate() {
            let (world, groups) = (Arc::clone(&world), Arc::clone(&groups));
            thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let (world, groups) = (Arc::clone(&world), Arc::clone(&groups));
                    thread::spawn(move || serve(stream, BrokerIndex(index), &world, &groups));
                }
            });
        }
        Self {
            address: addresses[0],
            world: shared,
        }
    }

    /// Returns the number of connections so far and the `acks` values seen.
    pub fn stats(&self) -> (usize, Vec<i16>) {
        let world = self.world.lock().unwrap();
        (world.connections, world.acks.iter().copied().collect())
    }

    /// Returns the address of broker `id`.
    pub fn broker(&self, id: usize) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.world.lock().unwrap().ports[id])
    }

    /// Returns the number of CreateTopics requests so far.
    pub fn creations(&self) -> usize {
        self.world.lock().unwrap().creations
    }

    /// Returns the number of DeleteTopics requests so far.
    pub fn deletions(&self) -> usize {
        self.world.lock().unwrap().deletions
    }

    pub fn deleted_groups(&self) -> Vec<String> {
        self.world.lock().unwrap().deleted_groups.clone()
    }

    /// Returns the batches of a partition of the topic `t`.
    pub fn log(&self, partition: i32) -> Vec<Bytes> {
        let key = (TopicName(StrBytes::from_static_str("t")), partition);
        let world = self.world.lock().unwrap();
        Vec::from_iter(
            world.partitions[&key]
                .log
                .iter()
                .map(|it| it.bytes.clone().into()),
        )
    }

    /// Appends another producer's batch to each partition.
    pub fn append_to_all(&self, batch: &[u8]) {
        for partition in self.world.lock().unwrap().partitions.values_mut() {
            partition.append(batch.to_vec(), false, 0, Fault::None);
        }
    }

    /// Returns the total number of partitions of all existing topics.
    pub fn partitions(&self) -> usize {
        self.world.lock().unwrap().partitions.len()
    }
}

fn serve(
    mut stream: TcpStream,
    broker_id: BrokerIndex,
    world: &Mutex<World>,
    groups: &Groups,
) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).ok()?;
        let mut frame = Bytes::from(frame);
        let header = RequestHeader::parse(&mut frame).unwrap();
        let offered = world.lock().unwrap().fault.offered();
        let supported = offered.iter().find(|it| it.api_key == header.api as i16);
        if supported.is_some_and(|it| it.max_version < header.version) {
            return None;
        }
        let request = request::decode(&header, frame).unwrap();
        let response = response(header.reply_to(), request, broker_id, world, groups);
        let world = world.lock().unwrap();
        let is_dead = matches!(world.fault, Fault::Die(at) if at <= world.batches);
        if world.hangs_up == Some(thread::current().id()) || is_dead {
            return None;
        }
        drop(world);
        stream.write_all(&response).ok()?;
    }
}

fn response(
    to: ReplyTo,
    request: Request,
    broker_id: BrokerIndex,
    world: &Mutex<World>,
    groups: &Groups,
) -> Bytes {
    let locked = || world.lock().unwrap();
    let is_coordinator = locked().leads(broker_id, 0);
    if let Some(refusal) = not_coordinator(to, &request).filter(|_| !is_coordinator) {
        return refusal;
    }
    let response = match request {
        Request::ApiVersions(it) => {
            let mut world = locked();
            world.connections += 1;
            let offered = world.fault.offered_to(&it.client_software_name);
            reply::encode(to, &ApiVersionsResponse::default().with_api_keys(offered))
        }
        Request::CreateTopics(it) => reply::encode(to, &create(&it, &mut locked())),
        Request::Metadata(it) => reply::encode(to, &metadata(&it, &locked())),
        Request::ListOffsets(it) => reply::encode(to, &ends(&it, broker_id, &locked())),
        Request::Produce(it) => reply::encode(to, &produce(&it, broker_id, &mut locked())),
        Request::Fetch(it) => reply::encode(to, &fetch(&it, broker_id, world)),
        Request::DeleteTopics(it) => reply::encode(to, &delete(it, &mut locked())),
        Request::DescribeConfigs(it) => reply::encode(to, &configs(&it, &locked())),
        Request::InitProducerId(_) => {
            let mut world = locked();
            world.producers += 1;
            let given = InitProducerIdResponse::default().with_producer_id(world.producers.into());
            let code = world.loading_error(ApiKey::InitProducerId);
            reply::encode(to, &given.with_producer_epoch(0).with_error_code(code))
        }
        Request::FindCoordinator(_) => {
            // The leader of partition 0 coordinates all groups.
            let mut world = locked();
            let port = world.fault.advertised_port(world.ports[world.leader(0)]);
            let code = world.loading_error(ApiKey::FindCoordinator);
            let host = StrBytes::from_static_str("127.0.0.1");
            let found = FindCoordinatorResponse::default().with_host(host);
            reply::encode(to, &found.with_port(port).with_error_code(code))
        }
        Request::DeleteGroups(it) => {
            locked()
                .deleted_groups
                .extend(it.groups_names.iter().map(|it| it.to_string()));
            reply::encode(to, &DeleteGroupsResponse::default())
        }
        Request::AddPartitionsToTxn(it) => {
            reply::encode(to, &stub_transactions::add(&it, &mut locked()))
        }
        Request::EndTxn(it) => reply::encode(to, &stub_transactions::end(&it, &mut locked())),
        other => groups
            .response(to, other)
            .unwrap_or_else(|other| super::stub_assigned::response(to, *other, world)),
    };
    response.unwrap()
}

impl World {
    fn leads(&self, broker_id: BrokerIndex, partition: i32) -> bool {
        self.leader(partition) == broker_id.0
    }

    fn leader(&self, partition: i32) -> usize {
        if let Fault::Scatter(every) = self.fault {
            return (partition as usize >> (self.batches / every % 3)) % self.ports.len();
        }
        let elected = matches!(self.fault, Fault::Elect(at) if at <= self.batches)
            || matches!(self.fault, Fault::ElectAtFetch(at) if at <= self.fetched);
        (partition as usize + usize::from(elected)) % self.ports.len()
    }

    fn loading_error(&mut self, api: ApiKey) -> i16 {
        let is_loading = self.fault == Fault::Loading && self.loaded.insert(api as i16);
        if is_loading { 14 } else { 0 }
    }
}

fn create(request: &CreateTopicsRequest, world: &mut World) -> CreateTopicsResponse {
    world.creations += 1;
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
        } else if world.partitions.contains_key(&(topic.name.clone(), 0)) {
            result = result.with_error_code(36);
        }
        for index in (0..topic.num_partitions).filter(|_| result.error_code == 0) {
            let mut partition = Partition::default();
            partition.replicas = replicas;
            let key = (topic.name.clone(), index);
            world.partitions.insert(key, partition);
        }
        let config = |it: &create_topics_request::CreatableTopicConfig| {
            DescribeConfigsResourceResult::default()
                .with_name(it.name.clone())
                .with_value(it.value.clone())
        };
        if result.error_code == 0 {
            world.configs.insert(
                topic.name.clone(),
                topic.configs.iter().map(config).collect(),
            );
        }
        results.push(result);
    }
    CreateTopicsResponse::default().with_topics(results)
}

fn configs(request: &DescribeConfigsRequest, world: &World) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|it| {
        let configs = world.configs.get(&TopicName(it.resource_name.clone()));
        DescribeConfigsResult::default()
            .with_resource_name(it.resource_name.clone())
            .with_configs(configs.cloned().unwrap_or_default())
    });
    DescribeConfigsResponse::default().with_results(results.collect())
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
            .with_port(world.fault.advertised_port(*port))
    };
    let mut topics = Vec::new();
    for requested in request.topics.iter().flatten() {
        let of_topic = world.partitions.iter();
        let of_topic = of_topic.filter(|(key, _)| Some(&key.0) == requested.name.as_ref());
        let partitions = of_topic.map(|((_, index), partition)| {
            let replicas = (0..i32::from(partition.replicas)).map(Into::into);
            MetadataResponsePartition::default()
                .with_partition_index(*index)
                .with_leader_id((world.leader(*index) as i32).into())
                .with_replica_nodes(replicas.clone().collect())
                .with_isr_nodes(replicas.collect())
        });
        let topic = MetadataResponseTopic::default()
            .with_name(requested.name.clone())
            .with_topic_id(super::stub_assigned::TOPIC_ID);
        topics.push(topic.with_partitions(partitions.collect()));
    }
    let brokers = world.ports.iter().enumerate().map(broker).collect();
    MetadataResponse::default()
        .with_topics(topics)
        .with_brokers(brokers)
}

fn ends(
    request: &ListOffsetsRequest,
    broker_id: BrokerIndex,
    world: &World,
) -> ListOffsetsResponse {
    let of_topic = |topic: &ListOffsetsTopic| {
        let of_partition = |requested: &ListOffsetsPartition| {
            let index = requested.partition_index;
            let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
            match world.leads(broker_id, index) {
                _ if world.fault == Fault::NoEnds => response.with_error_code(29),
                true if requested.timestamp == thalweg_client::EARLIEST => response.with_offset(0),
                true => response.with_offset(world.partitions[&(topic.name.clone(), index)].end),
                false => response.with_error_code(6),
            }
        };
        ListOffsetsTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(topic.partitions.iter().map(of_partition).collect())
    };
    let topics = request.topics.iter().map(of_topic).collect();
    ListOffsetsResponse::default().with_topics(topics)
}

fn produce(request: &ProduceRequest, broker_id: BrokerIndex, world: &mut World) -> ProduceResponse {
    let mut topics = Vec::new();
    world.acks.insert(request.acks);
    for topic in &request.topic_data {
        let mut responses = Vec::new();
        for data in &topic.partition_data {
            let key = (topic.name.clone(), data.index);
            let records = data.records.clone().unwrap_or_default();
            let (code, base) = produce_batch(
                key,
                records,
                request.transactional_id.is_some(),
                broker_id,
                world,
            );
            let response = PartitionProduceResponse::default().with_index(data.index);
            responses.push(response.with_error_code(code).with_base_offset(base));
        }
        let topic = TopicProduceResponse::default().with_name(topic.name.clone());
        topics.push(topic.with_partition_responses(responses));
    }
    ProduceResponse::default().with_responses(topics)
}

/// Appends one batch, and returns its error code and base offset.
fn produce_batch(
    key: (TopicName, i32),
    records: Bytes,
    is_transactional: bool,
    broker_id: BrokerIndex,
    world: &mut World,
) -> (i16, i64) {
    if !world.leads(broker_id, key.1) {
        return (6, -1);
    }
    world.batches += 1;
    if world.fault == Fault::Refuse(world.batches) {
        return (6, -1);
    }
    if world.fault == Fault::TooLarge {
        return (10, -1);
    }
    // The lock is held, so all other clients stall too.
    if let Fault::Stall(at, time) = world.fault
        && at == world.batches
    {
        thread::sleep(time);
    }
    // Transactions end by time, so a test has many only if its batches take some.
    if is_transactional {
        thread::sleep(Duration::from_micros(200));
    }
    let (number, fault) = (world.batches, world.fault);
    if fault == Fault::HangUp(number) {
        world.hangs_up = Some(thread::current().id());
    }
    let partition = world.partitions.get_mut(&key).unwrap();
    partition.append(records.to_vec(), is_transactional, number, fault)
}

/// Serves a Fetch, polling until records are available or `max_wait_ms` expires.
fn fetch(request: &FetchRequest, broker_id: BrokerIndex, world: &Mutex<World>) -> FetchResponse {
    let fault = world.lock().unwrap().fault;
    if let Fault::SlowFetches(time) = fault {
        thread::sleep(time);
    }
    let mut waited = 0;
    loop {
        let mut found = 0;
        let of_topic = |topic: &FetchTopic| {
            let of_partition = |requested: &FetchPartition| {
                let mut world = world.lock().unwrap();
                let response = PartitionData::default().with_partition_index(requested.partition);
                if !world.leads(broker_id, requested.partition) {
                    // An error is returned at once, regardless of `max_wait_ms`.
                    found += 1;
                    return response.with_error_code(6);
                }
                let key = (topic.topic.clone(), requested.partition);
                let corrupts = matches!(fault, Fault::SpoilFetches(good) if good <= world.fetched);
                let (partition, offset) = (&world.partitions[&key], requested.fetch_offset);
                let (end, aborted) =
                    stub_transactions::visible(partition, offset, request.isolation_level);
                let response = response
                    .with_aborted_transactions(Some(aborted))
                    .with_high_watermark(partition.end)
                    .with_last_stable_offset(partition.last_stable());
                let bytes = partition.from(offset, end, corrupts);
                found += bytes.len();
                world.fetched += u64::from(!bytes.is_empty());
                let is_empty = matches!(fault, Fault::EmptyFetches(it) if world.fetched <= it);
                response.with_records((!is_empty).then(|| Bytes::from(bytes)))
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
