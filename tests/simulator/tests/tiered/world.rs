//! A simulated cluster with a bucket, and blocking requests to the leaders of its partitions.

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use super::lies::Hidden;
use simulator::broker::configs::{self, SET, edit_of};
use simulator::broker::{LEADER_ONLY_FETCH, create_topic_request, fetch_of, name, produce_of};
use simulator::clients::fetched::{self, Offsets, Record};
use simulator::cluster::clients::assert_retriable;
use simulator::cluster::{Cluster, TIMEOUT};
use thalweg_base::{ByteCount, ReadingValue, ShardId, Span};
use thalweg_runtime::Machine;
use thalweg_runtime::sim::{Bucket, DiskFaults, SimStore, StoreFaults};
use thalweg_tier::{DataObject, Object};
use thalweg_wire::abandon::{Abandon, Abandoned};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::*;

pub const TOPIC: &str = "t";
/// The wall clock at the start of a simulation.
pub const TIME: i64 = 1_760_000_000_000;
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
pub const EARLIEST_LOCAL: i64 = -4;
/// The config of a topic whose records move soon after they are written.
pub const TIERED: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.ms", "300"),
    ("segment.ms", "500"),
];

/// A topic and one of its partitions.
pub type Place<'a> = (&'a str, i32);
pub const FIRST: Place<'static> = (TOPIC, 0);

pub struct World {
    pub cluster: Cluster,
    pub bucket: Bucket,
    pub hidden: Hidden,
    /// Whether the nodes start as after `thalweg cluster recover --restored`.
    pub is_restored: bool,
    /// The size of each node's disks, if they are small.
    pub capacities: Vec<ByteCount>,
}

pub fn list_offsets_of((topic, partition): Place<'_>, time: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(time);
    let topic = ListOffsetsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic])
}

pub fn delete_records_of((topic, partition): Place<'_>, end: i64) -> DeleteRecordsRequest {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(partition)
        .with_offset(end);
    let topic = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000)
}

/// Returns a value of `bytes` bytes that begins with `label`.
pub fn padded(label: &str, bytes: usize) -> Bytes {
    let mut value = label.as_bytes().to_vec();
    value.resize(bytes.max(label.len()), b'.');
    value.into()
}

impl World {
    /// Creates nodes with these shard counts, without booting them. A single node is standalone.
    pub fn down(seed: u64, shards: &[u16]) -> Self {
        let mut cluster = Cluster::down_of(seed, shards);
        cluster.journal.segment_bytes = ByteCount::kib(256);
        cluster.journal.reserve_bytes = ByteCount::kib(5 * 256);
        cluster.journal.chunk_bytes = ByteCount::kib(64);
        // Objects then have 32 KiB, and remote readers have 64 KiB together.
        cluster.journal.cache_bytes = ByteCount::kib(512);
        cluster.broker_configs = vec![
            ("remote.log.storage.system.enable", "true".into()),
            ("journal.sort.enable", "true".into()),
            ("log.retention.check.interval.ms", "200".into()),
        ];
        let mut world = Self {
            cluster,
            bucket: Bucket::default(),
            hidden: Hidden::new(),
            is_restored: false,
            capacities: Vec::new(),
        };
        (0..shards.len()).for_each(|node| world.connect_store(node, Some(world.bucket.clone())));
        world
    }

    pub fn start(seed: u64, nodes: usize) -> Self {
        let mut world = Self::down(seed, &vec![1; nodes]);
        world.settle();
        world
    }

    /// Starts a cluster whose tiered topic has `count` records, which have all moved.
    pub fn with_remote_records(seed: u64, nodes: usize, count: i64) -> Self {
        let mut world = Self::start(seed, nodes);
        world.create(TOPIC, 1, &TIERED);
        world.write(FIRST, count);
        world.until_moved(FIRST);
        world
    }

    pub fn connect_store(&mut self, node: usize, bucket: Option<Bucket>) {
        let seed = self.cluster.seed ^ (self.cluster.processes << 32) ^ ((node as u64) << 56);
        let mut store = bucket.map(|bucket| SimStore::new(bucket, seed));
        store.iter_mut().for_each(|it| it.faults.page_objects = 3);
        self.cluster.net.world(node).store = store;
    }

    /// Replaces the faults of a node's store with those that `change` sets.
    pub fn set_store_faults(&mut self, node: usize, change: impl Fn(&mut StoreFaults)) {
        if let Some(store) = &mut self.cluster.net.world(node).store {
            store.faults = StoreFaults::NONE;
            store.faults.page_objects = 3;
            change(&mut store.faults);
        }
    }

    pub fn set_all_store_faults(&mut self, change: impl Fn(&mut StoreFaults)) {
        (0..self.cluster.nodes).for_each(|node| self.set_store_faults(node, &change));
    }

    pub fn boot(&mut self, node: usize) {
        if let Some(&capacity) = self.capacities.get(node) {
            let faults = DiskFaults {
                capacity,
                ..DiskFaults::NONE
            };
            for shard in self.cluster.shards(node) {
                self.cluster.set_faults(node, shard.0, faults);
            }
        }
        self.cluster.boot_as(node, self.cluster.nodes > 1);
        for shard in self.cluster.shards(node) {
            if let Some(shard) = self.cluster.net.world(node).machine_mut(shard) {
                shard.parts_mut().config.defaults.is_bucket_read_only = self.is_restored;
            }
        }
    }

    pub fn is_healthy(&mut self) -> bool {
        match self.cluster.nodes {
            1 => self.cluster.serves(0),
            _ => self.cluster.is_healthy(),
        }
    }

    /// Heals the network, boots the nodes that are down, and waits for a healthy cluster.
    pub fn settle(&mut self) {
        self.cluster.net.heal();
        (self.cluster).until("no node is shutting down", |it| it.stopping.is_empty());
        for node in 0..self.cluster.nodes {
            if !self.cluster.is_up(node) {
                self.boot(node);
            }
        }
        self.until("the cluster is healthy", Self::is_healthy);
    }

    /// Restarts all nodes, so that leaders know only what the disks and the bucket have.
    pub fn restart(&mut self) {
        (0..self.cluster.nodes).for_each(|node| self.cluster.kill(node));
        self.settle();
    }

    pub fn now_ms(&self) -> i64 {
        TIME + (self.cluster.net.now().0 / 1_000_000).cast_signed()
    }

    /// Advances time until `condition` holds. The limit lets a hung request time out twice.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let end = self.cluster.net.now() + Span::seconds(150);
        while !condition(self) {
            if self.cluster.net.now() > end {
                let states = (0..self.cluster.nodes).map(|node| self.cluster.state(node));
                panic!("never: {what}\n{}", Vec::from_iter(states).join("\n"));
            }
            self.cluster.advance(Span::millis(20));
        }
    }

    pub fn try_create(
        &mut self,
        topic: &str,
        count: i32,
        configs: &[(&str, &str)],
    ) -> (i16, String) {
        let request = create_topic_request(topic, count, configs);
        let result = self.cluster.call(0, &request, 7).topics.remove(0);
        let message = result.error_message.unwrap_or_default();
        (result.error_code, message.to_string())
    }

    #[track_caller]
    pub fn create(&mut self, topic: &str, count: i32, configs: &[(&str, &str)]) {
        assert_eq!(self.try_create(topic, count, configs), (0, String::new()));
    }

    pub fn try_alter(&mut self, topic: &str, configs: &[(&str, &str)]) -> (i16, String) {
        let edits = Vec::from_iter(configs.iter().map(|it| (it.0, SET, Some(it.1))));
        let request = edit_of(configs::TOPIC, topic, &edits);
        let result = self.cluster.call(0, &request, 1).responses.remove(0);
        let message = result.error_message.unwrap_or_default();
        (result.error_code, message.to_string())
    }

    #[track_caller]
    pub fn alter(&mut self, topic: &str, configs: &[(&str, &str)]) {
        assert_eq!(self.try_alter(topic, configs), (0, String::new()));
    }

    /// Returns the leader according to the node with the newest metadata.
    pub fn leader(&mut self, (topic, partition): Place<'_>) -> Option<usize> {
        let (nodes, cluster) = (0..self.cluster.nodes, &mut self.cluster);
        if nodes.len() == 1 {
            return Some(0);
        }
        let newest = nodes.max_by_key(|node| cluster.metadata(*node).map(|it| it.version()))?;
        cluster.leader(newest, topic, partition.cast_unsigned())
    }

    /// Sends a request to the partition's leader until `code` finds no retriable error.
    #[track_caller]
    pub fn call_leader<R: Request>(
        &mut self,
        place: Place<'_>,
        (request, version): (&R, i16),
        code: fn(&R::Response) -> i16,
    ) -> R::Response {
        let mut last = None;
        self.until("the leader responds", |world| {
            let leader = world.leader(place);
            last = leader.and_then(|it| world.cluster.call_within(TIMEOUT, it, request, version));
            (last.as_ref()).is_some_and(|it| ![3, 5, 6, 7, 19, 56, 78].contains(&code(it)))
        });
        last.expect("the leader has responded")
    }

    /// Returns the offset and the timestamp that ListOffsets finds.
    #[track_caller]
    pub fn search(&mut self, place: Place<'_>, time: i64) -> (i64, i64) {
        let request = list_offsets_of(place, time);
        let response = self.call_leader(place, (&request, 9), |it| {
            it.topics[0].partitions[0].error_code
        });
        let found = &response.topics[0].partitions[0];
        assert_eq!(found.error_code, 0, "{place:?} at {time}");
        (found.offset, found.timestamp)
    }

    #[track_caller]
    pub fn offset(&mut self, place: Place<'_>, time: i64) -> i64 {
        self.search(place, time).0
    }

    /// Returns the new log start offset.
    #[track_caller]
    pub fn delete_records(&mut self, place: Place<'_>, end: i64) -> i64 {
        let request = delete_records_of(place, end);
        let response = self.call_leader(place, (&request, 2), |it| {
            it.topics[0].partitions[0].error_code
        });
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        response.topics[0].partitions[0].low_watermark
    }

    /// Returns the error code of `thalweg tier abandon`, and the end of its records.
    #[track_caller]
    pub fn try_abandon(&mut self, place: Place<'_>, abandon: Abandon) -> (i16, i64) {
        let mut request = delete_records_of(place, 0);
        request.topics[0].partitions[0] = abandon.to_partition(place.1);
        let response = self.call_leader(place, (&request, 2), |it| {
            it.topics[0].partitions[0].error_code
        });
        let result = &response.topics[0].partitions[0];
        (result.error_code, result.low_watermark)
    }

    /// Returns the end of the records that `abandon` would give up.
    #[track_caller]
    pub fn plan_abandon(&mut self, place: Place<'_>, what: Abandoned) -> i64 {
        let (code, end) = self.try_abandon(
            place,
            Abandon {
                what,
                end_max: None,
            },
        );
        assert_eq!(code, 0, "{place:?}");
        end
    }

    /// Gives up the records that a dry run names, and returns their end.
    #[track_caller]
    pub fn abandon(&mut self, place: Place<'_>, what: Abandoned) -> i64 {
        let end_max = Some(self.plan_abandon(place, what));
        let (code, end) = self.try_abandon(place, Abandon { what, end_max });
        assert_eq!(code, 0, "{place:?}");
        end
    }

    pub fn delete_topic(&mut self, topic: &str) {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![name(topic)])
            .with_timeout_ms(30_000);
        assert_eq!(self.cluster.call(0, &request, 5).responses[0].error_code, 0);
    }

    /// Appends `count` batches with one record of 1,000 bytes each.
    #[track_caller]
    pub fn write(&mut self, place: Place<'_>, count: i64) {
        self.write_at(place, count, Self::now_ms);
    }

    /// Like `write`, with the timestamps that `time` returns.
    #[track_caller]
    pub fn write_at(&mut self, place: Place<'_>, count: i64, time: impl Fn(&Self) -> i64) {
        for _ in 0..count {
            let value = padded(&format!("at {}", self.cluster.net.now().0), 1_000);
            let batch = BatchBuilder::new().value(time(self), &value).build();
            let request = produce_of(place.0, place.1, -1, batch);
            let code = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
            assert_eq!(code(&self.call_leader(place, (&request, 9), code)), 0);
        }
    }

    /// Fetches with `read_committed` until the leader returns batches, an error or the log's end.
    #[track_caller]
    pub fn fetch(&mut self, place: Place<'_>, offset: i64) -> PartitionData {
        let request = fetch_of(&[(place.0, place.1, offset)], 100, 1).with_isolation_level(1);
        let mut last = PartitionData::default();
        self.until("a fetch returns something", |world| {
            let code = |it: &FetchResponse| it.responses[0].partitions[0].error_code;
            let mut response = world.call_leader(place, (&request, LEADER_ONLY_FETCH), code);
            last = response.responses.remove(0).partitions.remove(0);
            let has_batches = last.records.as_ref().is_some_and(|it| !it.is_empty());
            has_batches || last.error_code != 0 || last.last_stable_offset == offset
        });
        last
    }

    /// Reads the records from `offset` up to the last stable offset.
    #[track_caller]
    pub fn read(&mut self, place: Place<'_>, mut offset: i64) -> Vec<Record> {
        let mut all = Vec::new();
        loop {
            let data = self.fetch(place, offset);
            if data.error_code != 0 {
                assert_retriable(data.error_code, &(place, offset));
            }
            let read = fetched::read(&data, offset, Offsets::Consecutive).expect("valid batches");
            if read.next == offset {
                return all;
            }
            all.extend(read.records.into_iter().filter(|it| it.offset >= offset));
            offset = read.next;
        }
    }

    #[track_caller]
    pub fn until_moved(&mut self, place: Place<'_>) {
        self.until("all records have moved", |world| {
            world.offset(place, EARLIEST_LOCAL) == world.offset(place, LATEST)
        });
    }

    /// Returns the keys and the descriptions of a partition's objects.
    pub fn objects(&mut self, (topic, partition): Place<'_>) -> Vec<(String, Object)> {
        let metadata = self.cluster.metadata(0).expect("node 0 runs");
        let objects = self.bucket.objects();
        let matching = objects.iter().filter_map(|(key, bytes)| {
            let (id, index, object) = Object::parse(key, bytes.len() as u64)?;
            let is_own = &*metadata.tiered_topic(id)?.name == topic;
            (is_own && index.cast_signed() == partition).then(|| (key.clone(), object))
        });
        matching.collect()
    }

    pub fn data_objects(&mut self, place: Place<'_>) -> Vec<(String, DataObject)> {
        let objects = self.objects(place).into_iter();
        let data = objects.filter_map(|(key, object)| match object {
            Object::Data(data) => Some((key, data)),
            _ => None,
        });
        data.collect()
    }

    /// Returns whether a node reports the hold with this reason.
    pub fn node_reports(&mut self, node: usize, reason: &str) -> bool {
        let mut all = Vec::new();
        let machine = self.cluster.net.world(node).machine(ShardId::ZERO);
        machine.iter().for_each(|it| it.readings(&mut all));
        all.iter().any(|it| {
            it.metric.name == "thalweg_cleanup_held"
                && format!("{:?}", it.label).contains(reason)
                && matches!(it.value, ReadingValue::Whole(1))
        })
    }

    pub fn reports(&mut self, reason: &str) -> bool {
        (0..self.cluster.nodes).any(|node| self.node_reports(node, reason))
    }

    /// Returns the sum of a metric over the first shards of all nodes.
    pub fn metric(&mut self, name: &str) -> u64 {
        let nodes = 0..self.cluster.nodes;
        nodes.map(|node| self.cluster.metric_of(node, name)).sum()
    }
}
