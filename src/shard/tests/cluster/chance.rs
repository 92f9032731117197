//! Three nodes, clients, and whatever may befall them, from one seed. With an odd seed each node
//! has two shards.
//!
//!     cargo test --features faults --lib shard::tests::cluster::chance     a few seeds
//!     THALWEG_SIM_SEEDS=500 cargo test ...     more
//!     THALWEG_SIM_FIRST=500 THALWEG_SIM_SEEDS=500 cargo test ...     the next ones
//!     THALWEG_SIM_SEED=17 cargo test ...     this one

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::clients::{Committer, Consumer, Producer};
use super::owners::Owners;
use super::replicas::finding;
use super::transactions::{self, Reader, Transactor};
use super::trusting::Trusting;
use super::{Cluster, NODES};
use crate::base::plant::plant;
use crate::base::random::Random;
use crate::base::{ByteCount, ShardId, Span};
use crate::runtime::sim::DiskFaults;

const TOPIC: &str = "a-topic";
const PARTITIONS: i32 = 3;
const OWNERS: usize = 3;
const STEP: Span = Span::millis(10);
/// Seeds that have shown a fault, which is mended. They keep the story in which they did: one shard
/// per node, and sound disks.
const FOUND: [u64; 2] = [235, 964];
/// How long things go wrong.
const STEPS: u64 = 600;
/// A full disk is felt only when a segment is: clients fill several of these in a run. Checkpoints,
/// cleaning and compaction come with them.
const SEGMENT_BYTES: ByteCount = ByteCount::kib(256);
/// No file finds room, not even in place of one that is removed.
pub const FULL: DiskFaults = DiskFaults {
    capacity: ByteCount(0),
    ..DiskFaults::NONE
};
/// Most answers take longer than the 1.5 s that a disk is given; all come within the run.
pub const HANGS: DiskFaults = DiskFaults {
    latency_max: Span::seconds(6),
    ..DiskFaults::NONE
};

struct Run {
    cluster: Cluster,
    random: Random,
    /// Decides what befalls disks. None: nothing does.
    disk_luck: Option<Random>,
    producers: Vec<Producer>,
    trusting: Trusting,
    consumers: Vec<Consumer>,
    committer: Committer,
    owners: Owners,
    transactor: Transactor,
    readers: Vec<Reader>,
    /// What has happened, for whoever looks into a failure.
    story: Vec<String>,
    is_well: bool,
}

pub fn number_from(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

#[test]
fn a_cluster_keeps_what_it_acknowledged_whatever_happens() {
    if let Some(seed) = number_from("THALWEG_SIM_SEED") {
        return Run::new(seed).run();
    }
    let first = number_from("THALWEG_SIM_FIRST").unwrap_or(0);
    let seeds = first..first + number_from("THALWEG_SIM_SEEDS").unwrap_or(3);
    let seeds = seeds.chain(FOUND);
    let fails = |seed: &u64| {
        println!("seed {seed}");
        fault(*seed).is_some()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "THALWEG_SIM_SEED = one of {failed:?}");
}

/// What is wrong with a run, if anything is.
fn fault(seed: u64) -> Option<String> {
    let payload = catch_unwind(AssertUnwindSafe(|| Run::new(seed).run())).err()?;
    let text = payload.downcast_ref::<String>().cloned();
    let constant = || payload.downcast_ref::<&str>().map(|it| it.to_string());
    Some(text.or_else(constant).unwrap_or_default())
}

#[test]
fn clients_notice_what_a_bug_does_to_them_within_a_few_seeds() {
    for (bug, words) in [
        ("partition given away before it is free", "owned twice"),
        ("open transactions are read", "aborted or uncommitted read"),
    ] {
        let _planted = plant(bug);
        let is_noticed = |seed| fault(seed).is_some_and(|fault| fault.contains(words));
        assert!((0..6).any(is_noticed), "not noticed: {bug}");
    }
}

/// One seed in forty asks at the right moment. Here slow disks make the moment long.
#[test]
fn a_client_notices_a_coordinator_that_answers_before_it_has_loaded() {
    let story = || {
        let mut cluster = Cluster::formed(431);
        cluster.create_topic(0, TOPIC, 1);
        let mut committer = Committer::new(TOPIC, "a-group", Random::with_seed(431));
        committer.commit_up_to(&mut cluster, 1);
        let slow = DiskFaults {
            latency_max: Span::millis(200),
            ..DiskFaults::NONE
        };
        for node in 0..NODES {
            cluster.kill(node);
            cluster.set_faults(node, 0, slow);
        }
        (0..NODES).for_each(|node| cluster.boot(node));
        committer.commit_up_to(&mut cluster, 2);
    };
    story();

    let _planted = plant("coordinator answers before it has loaded");
    let found = finding(story).expect("it is noticed");

    assert!(found.contains("the offset of"), "{found}");
}

/// A whole cluster with the topics of a run, which lie on all of its shards.
pub fn cluster_of(seed: u64) -> Cluster {
    let is_plain = FOUND.contains(&seed);
    let shards = if is_plain { 1 } else { 1 + (seed % 2) as u16 };
    let mut cluster = Cluster::down(seed, shards);
    if !is_plain {
        cluster.journal.segment_bytes = SEGMENT_BYTES;
        cluster.journal.reserve_bytes = SEGMENT_BYTES;
        cluster.journal.chunk_bytes = ByteCount::kib(64);
    }
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_whole();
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
    fn new(seed: u64) -> Self {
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
            owners: Owners::new(TOPIC, OWNERS, fork()),
            transactor: Transactor::new(fork(), seed / 2 % 2 == 1),
            committer: Committer::new(TOPIC, "a-group", fork()),
            trusting: Trusting::new(TOPIC, (seed % PARTITIONS as u64) as i32, fork()),
            cluster: cluster_of(seed),
            disk_luck: (!FOUND.contains(&seed)).then(|| Random::with_seed(seed).fork(12)),
            random,
            story: Vec::new(),
            is_well: false,
        }
    }

    fn run(mut self) {
        for _ in 0..STEPS {
            self.step();
            self.befall();
            self.befall_disk();
        }
        self.tell("all is well again");
        self.cluster.net.heal();
        (0..NODES).for_each(|node| self.cluster.mend_disks(node));
        self.until("nobody is about to stop", |run| {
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
        self.until("everybody goes on", |run| {
            let mut producers = run.producers.iter().zip(&acked);
            producers.all(|(it, before)| it.acked >= before + 3)
                && run.trusting.acked() >= trusted + 3
                && run.committer.acked >= committed + 3
                && run.transactor.ended() >= ended + 3
                && run.owners.acked() >= owned + 3
                && run.owners.have_all(PARTITIONS)
        });
        self.until("the cluster is whole", |run| run.cluster.is_whole());
        self.check_transactions();
        self.cluster.check_replicas();
        self.check_records();
        let acked: Vec<i32> = self.producers.iter().map(|it| it.acked).collect();
        let offsets = self.committer.acked;
        self.tell(&format!(
            "acknowledged: {acked:?} records, {offsets} offsets"
        ));
        self.is_well = true;
    }

    fn step(&mut self) {
        self.cluster.pass(STEP);
        let cluster = &mut self.cluster;
        self.producers.iter_mut().for_each(|it| it.step(cluster));
        self.consumers.iter_mut().for_each(|it| it.step(cluster));
        self.committer.step(cluster);
        self.owners.step(cluster);
        self.readers.iter_mut().for_each(|it| it.step(cluster));
        self.transactor.step(cluster);
        self.trusting.step(cluster);
        // Later batches would cover up what a cut has left wrong.
        cluster.check_producers(TOPIC);
    }

    fn until(&mut self, what: &str, is_so: impl Fn(&mut Self) -> bool) {
        let mut steps = 0;
        while !is_so(self) {
            self.step();
            steps += 1;
            if steps > 4_000 {
                let states: Vec<String> = (0..NODES).map(|it| self.cluster.state(it)).collect();
                panic!("never: {what}\n{}", states.join("\n"));
            }
        }
    }

    fn tell(&mut self, what: &str) {
        let time = self.cluster.net.now().0 / 1_000_000;
        self.story.push(format!("{time} ms: {what}"));
    }

    /// Something goes wrong, or is mended.
    fn befall(&mut self) {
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
                "cut from another"
            }
            4 => {
                self.cluster.net.cut_one_way(node, other);
                "not heard by another"
            }
            5 => {
                self.cluster.net.reset(node, other);
                "has lost a link"
            }
            // All others have what it had.
            6 if is_up && self.cluster.is_whole() => {
                self.cluster.kill(node);
                self.cluster.wipe(node);
                "killed, with a new disk"
            }
            // Soon enough that two are down now and then, and all three.
            7..=14 if !is_up => {
                let others = (0..NODES).filter(|other| *other != node);
                others.for_each(|other| self.cluster.net.mend(node, other));
                self.cluster.boot(node);
                "starts"
            }
            15..=18 => {
                self.cluster.net.mend(node, other);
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
        self.tell(&format!("node {node} {what} ({other})"));
    }

    /// The disk of one shard gets into trouble, or those of a node are well again.
    fn befall_disk(&mut self) {
        let Some(luck) = &mut self.disk_luck else {
            return;
        };
        let node = luck.below(NODES as u64) as usize;
        let shard = luck.below(self.cluster.shards(node).len() as u64) as u16;
        let what = match luck.below(500) {
            // A disk that is new needs room for its first files.
            0 if self.cluster.is_up(node) => {
                self.cluster.set_faults(node, shard, FULL);
                format!("the disk of shard {shard} is full")
            }
            1 => {
                self.cluster.set_faults(node, shard, HANGS);
                format!("the disk of shard {shard} hangs")
            }
            2..=5 => {
                self.cluster.mend_disks(node);
                "its disks are well".to_owned()
            }
            _ => return,
        };
        self.tell(&format!("node {node}: {what}"));
    }

    /// What consumers of committed records saw stays committed, and nothing is torn.
    fn check_transactions(&mut self) {
        self.until("no transaction is open", |run| run.transactor.is_between());
        // Nodes that are back get their partitions again, and a new leader shows nothing at first.
        self.cluster.pass(Span::seconds(1));
        // A producer hears of the end before the markers are written.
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

    /// The replicas, which are equal, have what clients were promised and have seen.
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
                let own = producer.value(0);
                let prefix = &own[..own.len() - 1];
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
        if !self.is_well || number_from("THALWEG_SIM_SEED").is_some() {
            println!("{}", self.story.join("\n"));
        }
    }
}
