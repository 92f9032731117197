//! The cluster of one run, with everything that clients, faults and checks share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::super::Cluster;
use super::super::clients::{ClientChannel, RequestState, node_of};
use super::copies::Copies;
use super::features::stream;
use super::ledger::{Ledger, Partition, PartitionId, RecordId};
use super::scenario::{GUARDED_TOPIC, MIRRORED_TOPIC, Scenario, TOMBSTONES_TOPIC, UNCLEAN_TOPIC};
use super::secured::OPERATOR;
use crate::broker::name;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::{Metadata, PartitionLocation, ReplicaSet, Uuid};
use thalweg_log::LeaderEpoch;
use thalweg_runtime::sim::{SimDisk, Tally};
use thalweg_shard::testing::RACK_AWARE_SELECTOR;
use thalweg_wire::messages::MetadataRequest;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

/// The `Scenario::slowdown` while a run only waits for a timeout. That is most of its simulated
/// time, so a full load then would dominate its CPU time.
const QUIET_SLOWDOWN: u64 = 32;
/// How long clients stay active after a fault could occur, or the metadata has changed.
const ACTIVE: Span = Span::millis(100);
/// The longest that a client pauses between two requests.
const PAUSE_MAX: Span = Span::millis(400);

pub struct Sim {
    pub cluster: Cluster,
    pub scenario: Scenario,
    pub random: Random,
    pub ledger: Ledger,
    /// The records that were found on stable storage, by node and shard.
    pub flushed: BTreeMap<(usize, ShardId), BTreeSet<RecordId>>,
    pub copies: Copies,
    /// The newest metadata that any node has applied.
    pub metadata: Metadata,
    /// Nodes whose disks have lost data since the cluster was last healthy.
    pub suspects: BTreeSet<usize>,
    /// The topics whose minimum of in-sync replicas has been one at some time.
    pub had_minimum_of_one: BTreeSet<Uuid>,
    /// The topics that have been relaxed at some time.
    pub were_relaxed: BTreeSet<Uuid>,
    /// The time until which clients write at the scenario's full rate.
    pub active_until: Ticks,
    /// Whether a node is joining or leaving, or its vote is changing.
    pub is_changing_members: bool,
    /// An earlier state of a standalone node's first shard.
    pub backup: Option<SimDisk>,
    /// The random stream of `omitted_keys`, while nodes may start without their keys.
    pub omitted_keys: Option<Random>,
    pub tally: Tally,
    /// The run's event log, in order.
    pub events: Vec<String>,
    /// The first violation of each check. A run continues, so that one bug does not hide another.
    pub violations: BTreeMap<&'static str, String>,
    /// The check whose violation ends the run, because a test has waited for it.
    pub last_check: Option<&'static str>,
}

/// The payload of the unwinding that ends a run at `Sim::last_check`.
pub struct Noticed;

/// True if events and the brokers' logs are printed as they occur.
pub fn is_logged() -> bool {
    std::env::var_os("THALWEG_SIM_LOG").is_some()
}

impl Sim {
    /// Creates the cluster of a scenario, without booting any node.
    pub fn new(scenario: Scenario) -> Self {
        Self {
            cluster: scenario.cluster(),
            random: stream(scenario.seed, "run"),
            scenario,
            ledger: Default::default(),
            flushed: Default::default(),
            copies: Default::default(),
            metadata: Default::default(),
            suspects: BTreeSet::new(),
            had_minimum_of_one: BTreeSet::new(),
            were_relaxed: BTreeSet::new(),
            active_until: Default::default(),
            is_changing_members: false,
            backup: None,
            omitted_keys: None,
            tally: Tally::default(),
            events: Vec::new(),
            violations: BTreeMap::new(),
            last_check: None,
        }
    }

    pub fn now(&self) -> Ticks {
        self.cluster.net.now()
    }

    pub fn client(&mut self) -> ClientChannel {
        ClientChannel::new(Random::with_seed(self.random.next_u64()))
    }

    /// Creates a client for admin requests.
    pub fn operator(&mut self) -> ClientChannel {
        self.client().with_user(OPERATOR)
    }

    /// Lets clients write at the rate of the scenario for a while.
    pub fn keep_active(&mut self) {
        self.active_until = self.active_until.max(self.now() + ACTIVE);
    }

    fn slowdown(&self) -> u64 {
        if self.now() < self.active_until {
            self.scenario.slowdown
        } else {
            QUIET_SLOWDOWN
        }
    }

    /// Draws whether a client acts now, if it does so once in `steps` under full load.
    pub fn is_due(&mut self, steps: u64) -> bool {
        self.random.one_in(steps * self.slowdown())
    }

    /// Returns how long a client pauses now, if it does so for `millis` under full load.
    pub fn pause(&self, millis: u64) -> Span {
        Span::millis(millis * self.slowdown()).min(PAUSE_MAX)
    }

    /// Returns the leader of a topic's first partition, and its epoch.
    pub fn leader_of(&self, topic: &str) -> Option<(usize, LeaderEpoch)> {
        let (node, epoch) = self
            .metadata
            .leader_of(self.metadata.partition(topic, 0)?)?;
        Some((usize::from(node.0), epoch))
    }

    /// Counts an event, and keeps it for the report of a failed run.
    pub fn event(&mut self, kind: &'static str, detail: impl std::fmt::Display) {
        self.tally.hit(kind);
        let time = self.now().0 / 1_000_000;
        if is_logged() {
            println!("{time} ms: {kind}: {detail}");
        }
        self.events.push(format!("{time} ms: {kind}: {detail}"));
    }

    pub fn violate(&mut self, check: &'static str, detail: String) {
        if !self.violations.contains_key(check) {
            self.event("violation", check);
            let time = self.now().0 / 1_000_000;
            self.violations
                .insert(check, format!("{time} ms: {detail}"));
        }
        if self.last_check == Some(check) {
            std::panic::resume_unwind(Box::new(Noticed));
        }
    }

    /// Boots a node and logs the event.
    pub fn boot(&mut self, node: usize) {
        self.event("start", format_args!("node {node}"));
        if let Some(rack) = self.scenario.racks.get(node) {
            return self.cluster.boot_in_rack(node, rack, RACK_AWARE_SELECTOR);
        }
        self.cluster.boot_as(node, self.cluster.nodes > 1);
    }

    /// Adopts the newest metadata of any node, and adds new partitions to the ledger.
    pub fn follow_metadata(&mut self) {
        let before = self.metadata.version();
        for node in 0..self.cluster.nodes {
            let metadata = self.cluster.metadata(node);
            if let Some(metadata) = metadata.filter(|it| it.version() > self.metadata.version()) {
                let earlier = std::mem::replace(&mut self.metadata, metadata.clone());
                self.check_moves_from_relaxed_sets(&earlier);
                self.check_shard_switches(&earlier);
                self.check_dead_nodes(&earlier);
                if is_logged() {
                    self.log_changed_sets(&earlier);
                }
            }
        }
        if self.metadata.version() == before {
            return;
        }
        self.keep_active();
        for topic in self.metadata.topics() {
            let mut sets = topic
                .partitions()
                .filter_map(|it| self.metadata.set(it.set?));
            if sets.any(|set| set.min_isr() == 1) {
                self.had_minimum_of_one.insert(topic.id);
            }
            if topic.config.flush_within(0).is_some() {
                self.were_relaxed.insert(topic.id);
            }
        }
        let topics = self.metadata.topics();
        let extra = [
            UNCLEAN_TOPIC,
            TOMBSTONES_TOPIC,
            GUARDED_TOPIC,
            MIRRORED_TOPIC,
        ];
        let is_in_ledger = |name: &str| !extra.contains(&name);
        for topic in topics.filter(|it| !it.is_internal() && is_in_ledger(&it.name)) {
            let id = |index| PartitionId {
                topic: topic.id,
                index,
            };
            let first = self.ledger.partitions.get(&id(0));
            let may_be_deleted = first.is_some_and(|it| it.may_be_deleted);
            for index in 0..topic.partition_count() as i32 {
                let entry = self.ledger.partitions.entry(id(index));
                entry.or_insert_with(|| Partition {
                    topic: topic.name.to_string(),
                    is_compacted: topic.config.cleanup.compact,
                    may_be_deleted,
                    ..Partition::default()
                });
            }
        }
        let mut live = self.ledger.live().into_iter();
        if let Some(id) = live.find(|id| self.place(*id).is_none()) {
            self.violate("a topic is lost", self.ledger.name(id));
        }
    }

    fn log_changed_sets(&self, earlier: &Metadata) {
        let metadata = &self.metadata;
        for set in metadata.sets().filter(|it| metadata.set_load(it.id) > 0) {
            if earlier.set(set.id) != Some(set) {
                println!("version {}: {set:?}", metadata.version());
            }
        }
    }

    pub fn place(&self, id: PartitionId) -> Option<PartitionLocation> {
        let topic = self.metadata.topic_by_id(id.topic)?;
        topic.partition(id.index as u32)
    }

    /// Returns the shard of a node's replica.
    pub fn shard_on(&self, node: usize, place: PartitionLocation) -> ShardId {
        self.metadata.shard_on(NodeId(node as u16), place)
    }

    /// Returns a partition's replica set, or `None` if it is deleted or unreplicated.
    pub fn set(&self, id: PartitionId) -> Option<Arc<ReplicaSet>> {
        self.metadata.set(self.place(id)?.set?).cloned()
    }

    /// True if all nodes serve, have the same metadata, and are in all of their ISRs, and no
    /// partition is moving.
    pub fn is_healthy(&mut self) -> bool {
        if (self.metadata.sets_with_partitions()).any(|set| set.moving.is_some()) {
            return false;
        }
        if self.cluster.nodes > 1 {
            let is_steady = self.cluster.stopping.is_empty() && !self.is_changing_members;
            return is_steady && self.cluster.is_healthy();
        }
        self.cluster.stopping.is_empty() && self.serves(0)
    }

    pub fn serves(&mut self, node: usize) -> bool {
        self.cluster.serves(node)
    }

    /// Records that an acknowledgement or fetch showed `record` at `offset`, and reports conflicts.
    pub fn observe(&mut self, id: PartitionId, offset: i64, record: RecordId) {
        let partition = self.ledger.partitions.get_mut(&id).expect("it is known");
        let before = *partition.records.entry(offset).or_insert(record);
        if before != record && self.ledger.is_live(id) {
            let name = self.ledger.name(id);
            let detail = format!("{name} at {offset}: record {before}, then {record}");
            self.violate("an offset names two records", detail);
        }
    }

    /// Reports an error code that a correct client must not get.
    pub fn expect_retriable(&mut self, api: &str, code: i16, subject: &str) {
        // Unknown topic, no leader, not the leader, timed out, network, coordinator loading, not
        // available or another, not enough replicas (before and after the append), storage error,
        // fenced and unknown leader epoch, offset not available, unknown topic id.
        const RETRIABLE: [i16; 15] = [3, 5, 6, 7, 13, 14, 15, 16, 19, 20, 56, 74, 75, 78, 100];
        if !RETRIABLE.contains(&code) {
            let detail = format!("{api} of {subject}: error {code}");
            self.violate("a client got a final error", detail);
        }
    }
}

/// A client's knowledge of the leader of one partition. As in Kafka's clients, metadata with an
/// older leader epoch is ignored (KIP-320).
pub struct Leader {
    client: ClientChannel,
    pub node: Option<usize>,
    pub epoch: i32,
}

impl Leader {
    pub fn new(sim: &mut Sim) -> Self {
        Self {
            client: sim.client(),
            node: None,
            epoch: -1,
        }
    }

    /// Takes the newest leader, as from a Metadata response that another partition has caused.
    pub fn refresh(&mut self, sim: &Sim, id: PartitionId) {
        let newest = sim.place(id).and_then(|it| sim.metadata.leader_of(it));
        if let Some((node, epoch)) = newest.filter(|(_, epoch)| epoch.0 > self.epoch) {
            (self.node, self.epoch) = (Some(node.0.into()), epoch.0);
        }
    }

    /// Returns the leader if it is known, and otherwise asks any node for it.
    pub fn find(&mut self, sim: &mut Sim, id: PartitionId) -> Option<usize> {
        if self.node.is_some() {
            return self.node;
        }
        let request = || {
            let topic = name(&sim.ledger.partitions[&id].topic);
            let topic = MetadataRequestTopic::default().with_name(Some(topic));
            MetadataRequest::default().with_topics(Some(vec![topic]))
        };
        let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 12)
        else {
            return None;
        };
        self.client.disconnect(&mut sim.cluster);
        let topic = response.topics.iter().find(|it| it.topic_id == id.topic)?;
        let mut partitions = topic.partitions.iter();
        let partition = partitions.find(|it| it.partition_index == id.index)?;
        let mut brokers = response.brokers.iter();
        let broker = brokers.find(|it| it.node_id == partition.leader_id);
        if partition.leader_epoch >= self.epoch {
            self.epoch = partition.leader_epoch;
            self.node = broker.map(|it| node_of(&it.host));
        }
        self.node
    }
}
