//! Seeded random faults on three nodes with clients. With an odd seed each node has two shards.

use std::collections::BTreeSet;

use super::acks_one::AcksOneProducer;
use super::clients::{Committer, Consumer, Producer};
use super::consumer_group::SimGroup;
use super::transactions::{self, Reader, Transactor};
use super::{Cluster, NODES};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_runtime::sim::DiskFaults;

pub const TOPIC: &str = "a-topic";
const PARTITIONS: i32 = 3;
const OWNERS: usize = 3;
const STEP: Span = Span::millis(10);
/// The number of steps during which faults are injected.
const STEPS: u64 = 600;
/// A small segment size, because a full disk only shows when a segment rolls. Clients fill several
/// per run, which also triggers checkpoints, cleaning and compaction.
const SEGMENT_BYTES: ByteCount = ByteCount::kib(256);
/// A disk with no space for a new file, even after another is deleted.
pub const FULL: DiskFaults = DiskFaults {
    capacity: ByteCount(0),
    ..DiskFaults::NONE
};
/// A disk on which most I/O exceeds the 1.5 s timeout, but completes within the run.
pub const HANGS: DiskFaults = DiskFaults {
    latency_max: Span::seconds(6),
    ..DiskFaults::NONE
};

pub struct Run {
    cluster: Cluster,
    random: Random,
    disk_random: Random,
    producers: Vec<Producer>,
    trusting: AcksOneProducer,
    consumers: Vec<Consumer>,
    committer: Committer,
    owners: SimGroup,
    transactor: Transactor,
    readers: Vec<Reader>,
    /// The event log, printed on failure.
    events: Vec<String>,
    has_passed: bool,
}

pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

/// Starts a healthy cluster with the test topics spread over all shards.
pub fn cluster_of(seed: u64) -> Cluster {
    let shards = 1 + (seed % 2) as u16;
    let mut cluster = Cluster::down(seed, shards);
    cluster.journal.segment_bytes = SEGMENT_BYTES;
    cluster.journal.reserve_bytes = SEGMENT_BYTES;
    cluster.journal.chunk_bytes = ByteCount::kib(64);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    if shards > 1 {
        // Else the three partitions of each topic would all go to the emptiest shard.
        cluster.create_topic(0, "unused", 1);
    }
    for (topic, count) in [
        (TOPIC, PARTITIONS),
        (transactions::TOPIC, transactions::PARTITIONS),
    ] {
        cluster.create_topic(0, topic, count);
        let places = (0..count as u32).map(|partition| cluster.place(topic, partition));
        let used: BTreeSet<ShardId> = places.map(|place| place.shard).collect();
        assert_eq!(used.len(), usize::from(shards), "shards of {topic}");
    }
    cluster
}

impl Run {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::with_seed(seed).fork(11);
        let mut fork = || Random::with_seed(random.next_u64());
        let producers = (0..2 * PARTITIONS).map(|it| Producer::new(TOPIC, it / 2, fork()));
        let producers = producers.collect();
        let consumers = (0..PARTITIONS).map(|it| Consumer::new(TOPIC, it, fork()));
        let consumers = consumers.collect();
        let readers = (0..transactions::PARTITIONS).map(|it| Reader::new(it, fork()));
        Self {
            producers,
            consumers,
            readers: readers.collect(),
            owners: SimGroup::new(TOPIC, OWNERS, fork()),
            transactor: Transactor::new(fork(), seed / 2 % 2 == 1),
            committer: Committer::new(TOPIC, "a-group", fork()),
            trusting: AcksOneProducer::new(TOPIC, (seed % PARTITIONS as u64) as i32, fork()),
            cluster: cluster_of(seed),
            disk_random: Random::with_seed(seed).fork(12),
            random,
            events: Vec::new(),
            has_passed: false,
        }
    }

    pub fn run(mut self) {
        for _ in 0..STEPS {
            self.step();
            self.inject_fault();
            self.inject_disk_fault();
        }
        self.log_event("all faults are cleared");
        self.cluster.net.heal();
        (0..NODES).for_each(|node| self.cluster.clear_disk_faults(node));
        self.until("no node is shutting down", |run| {
            run.cluster.stopping.is_empty()
        });
        for node in 0..NODES {
            if !self.cluster.is_up(node) {
                self.cluster.boot(node);
            }
        }
        let acked: Vec<i32> = self.producers.iter().map(|it| it.acked).collect();
        let (committed, trusted) = (self.committer.acked, self.trusting.acked());
        let (ended, owned) = (self.transactor.ended(), self.owners.acked());
        self.until("all clients make progress", |run| {
            let mut producers = run.producers.iter().zip(&acked);
            producers.all(|(it, before)| it.acked >= before + 3)
                && run.trusting.acked() >= trusted + 3
                && run.committer.acked >= committed + 3
                && run.transactor.ended() >= ended + 3
                && run.owners.acked() >= owned + 3
                && run.owners.owns_all(PARTITIONS)
        });
        self.until("the cluster is whole", |run| run.cluster.is_healthy());
        self.check_transactions();
        self.cluster.check_replicas();
        self.check_records();
        let acked: Vec<i32> = self.producers.iter().map(|it| it.acked).collect();
        let offsets = self.committer.acked;
        self.log_event(&format!(
            "acknowledged: {acked:?} records, {offsets} offsets"
        ));
        self.has_passed = true;
    }

    fn step(&mut self) {
        self.cluster.advance(STEP);
        let cluster = &mut self.cluster;
        self.producers.iter_mut().for_each(|it| it.step(cluster));
        self.consumers.iter_mut().for_each(|it| it.step(cluster));
        self.committer.step(cluster);
        self.owners.step(cluster);
        self.readers.iter_mut().for_each(|it| it.step(cluster));
        self.transactor.step(cluster);
        self.trusting.step(cluster);
        // Later batches would mask producer state that a truncation left wrong.
        cluster.check_producers(TOPIC);
    }

    fn until(&mut self, what: &str, condition: impl Fn(&mut Self) -> bool) {
        let mut steps = 0;
        while !condition(self) {
            self.step();
            steps += 1;
            if steps > 4_000 {
                let states: Vec<String> = (0..NODES).map(|it| self.cluster.state(it)).collect();
                panic!("never: {what}\n{}", states.join("\n"));
            }
        }
    }

    fn log_event(&mut self, what: &str) {
        let time = self.cluster.net.now().0 / 1_000_000;
        self.events.push(format!("{time} ms: {what}"));
    }

    /// Randomly injects or clears a node or network fault.
    fn inject_fault(&mut self) {
        let node = self.random.below(NODES as u64) as usize;
        let other = (node + 1 + self.random.below(2) as usize) % NODES;
        let is_up = self.cluster.is_up(node);
        let what = match self.random.below(250) {
            0 if is_up => {
                self.cluster.kill(node);
                "killed"
            }
            1 if is_up => {
                self.cluster.cut_power(node);
                "without power"
            }
            2 if is_up => {
                let span = Span::millis(self.random.below(4_000));
                self.cluster.net.world(node).pause(span);
                "paused"
            }
            3 => {
                self.cluster.net.cut(node, other);
                "partitioned from a peer"
            }
            4 => {
                self.cluster.net.cut_one_way(node, other);
                "partitioned one way"
            }
            5 => {
                self.cluster.net.reset(node, other);
                "has lost a link"
            }
            // The other nodes have all of this node's records.
            6 if is_up && self.cluster.is_healthy() => {
                self.cluster.kill(node);
                self.cluster.wipe(node);
                "killed, with a new disk"
            }
            // At this restart rate, two or all three nodes are sometimes down together.
            7..=14 if !is_up => {
                let others = (0..NODES).filter(|other| *other != node);
                others.for_each(|other| self.cluster.net.heal_link(node, other));
                self.cluster.boot(node);
                "starts"
            }
            15..=18 => {
                self.cluster.net.heal_link(node, other);
                return;
            }
            19 => {
                self.cluster.net.heal();
                "and all others are linked again"
            }
            20..=21 if is_up => {
                self.cluster.stop(node);
                "is told to stop"
            }
            _ => return,
        };
        self.log_event(&format!("node {node} {what} ({other})"));
    }

    /// Randomly injects a fault into one shard's disk, or clears a node's disk faults.
    fn inject_disk_fault(&mut self) {
        let random = &mut self.disk_random;
        let node = random.below(NODES as u64) as usize;
        let shard = random.below(self.cluster.shards(node).len() as u64) as u16;
        let what = match random.below(500) {
            // Only on a running node, because a new disk needs space for its first files.
            0 if self.cluster.is_up(node) => {
                self.cluster.set_faults(node, shard, FULL);
                format!("the disk of shard {shard} is full")
            }
            1 => {
                self.cluster.set_faults(node, shard, HANGS);
                format!("the disk of shard {shard} hangs")
            }
            2..=5 => {
                self.cluster.clear_disk_faults(node);
                "disk faults are cleared".to_owned()
            }
            _ => return,
        };
        self.log_event(&format!("node {node}: {what}"));
    }

    /// Asserts that transactions are atomic, and that `read_committed` consumers saw only committed
    /// data.
    fn check_transactions(&mut self) {
        self.until("no transaction is open", |run| run.transactor.is_idle());
        // Restarted nodes regain leadership, and a new leader's high watermark lags at first.
        self.cluster.advance(Span::seconds(1));
        // EndTxn is answered before the markers are written.
        (self.cluster).until("the last markers are written", transactions::are_ended);
        let committed = self.transactor.check(&mut self.cluster);
        for reader in &self.readers {
            let seen = &reader.seen;
            assert!(
                committed.starts_with(seen),
                "aborted or uncommitted read: {seen:?} of {committed:?}"
            );
        }
    }

    /// Asserts that the log contains every record that was acknowledged or consumed.
    fn check_records(&mut self) {
        for partition in 0..PARTITIONS {
            let stream = self.cluster.place(TOPIC, partition as u32).stream;
            let records = self.cluster.on_disk(0, stream);
            if self.trusting.partition() == partition {
                self.trusting.check(&records);
            }
            let values: Vec<Vec<u8>> = records.into_iter().map(|it| it.2).collect();
            for producer in self
                .producers
                .iter()
                .filter(|it| it.partition() == partition)
            {
                let first_value = producer.value(0);
                let prefix = &first_value[..first_value.len() - 1];
                let found = values.iter().filter(|value| value.starts_with(prefix));
                let found: Vec<&Vec<u8>> = found.collect();
                let count = found.len() as i32;
                assert!(count >= producer.acked, "{count} < {}", producer.acked);
                for (number, value) in found.into_iter().enumerate() {
                    assert_eq!(
                        *value,
                        producer.value(number as i32),
                        "partition {partition}"
                    );
                }
            }
            let consumer = &self.consumers[partition as usize];
            assert_eq!(consumer.partition(), partition);
            assert!(
                values.starts_with(&consumer.seen),
                "a consumer saw something else"
            );
        }
        let ids: BTreeSet<_> = self.producers.iter().map(|it| it.id).collect();
        assert_eq!(
            ids.len(),
            self.producers.len(),
            "a producer id was given twice"
        );
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if !self.has_passed || env_number("THALWEG_SIM_SEED").is_some() {
            println!("{}", self.events.join("\n"));
        }
    }
}
