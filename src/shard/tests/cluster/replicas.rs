//! What nodes have of partitions, on their disks and in memory, and the replica check: all have the
//! same records, epochs and producer state.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::clients::Committer;
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use crate::base::plant::plant;
use crate::base::random::Random;
use crate::base::{NodeId, Now, ShardId, Span};
use crate::cluster::{Metadata, PartitionPlace};
use crate::groups::OFFSETS_TOPIC;
use crate::journal::{EntryHead, Index, Journal, Slice, Snapshots, StreamId};
use crate::log::{History, Partitions, PartitionsSettings, ProducerFacts};
use crate::runtime::Directory;
use crate::runtime::block::BlockPool;
use crate::shard::tests::{produce_of, values_in};
use crate::wire::batch::{BatchBuilder, BatchHeader, Marker, records};

/// Offset, leader epoch, value.
pub type Record = (i64, i32, Vec<u8>);

/// What a start would find of a partition.
struct Stored {
    batches: Vec<(EntryHead, Bytes)>,
    producers: Vec<ProducerFacts>,
}

/// A snapshot of a partition, as `log::snapshot` describes its bytes.
#[derive(Debug, Default)]
struct Remembered {
    /// Of each producer, the newest first.
    batches: Vec<Vec<Vec<u8>>>,
    all_else: Vec<u8>,
}

/// A partition whose replicas are compared.
struct Subject {
    name: String,
    place: PartitionPlace,
    /// Those that have it.
    nodes: Vec<usize>,
    /// Each replica compacts when it sees fit, so their batches differ.
    is_compacted: bool,
}

impl Cluster {
    /// The records of a partition that would be on a node's disk if its power failed now. None, if
    /// some would be lost before others.
    pub fn on_disk(&mut self, node: usize, stream: StreamId) -> Vec<Record> {
        let slices = self.shards(node).into_iter().find_map(|shard| {
            self.with_journal_of(node, shard, |journal, directory, _| {
                read(journal, directory, stream)
            })
        });
        let records = slices.into_iter().flatten().flat_map(|slice| {
            let (Index(first), epoch) = (slice.head.first, slice.head.term.0);
            let values = values_in(Some(&slice.payload)).into_iter();
            (first..)
                .zip(values)
                .map(move |(offset, value)| (offset, epoch, value))
        });
        records.collect()
    }

    pub fn values_on_disk(&mut self, node: usize, stream: StreamId) -> Vec<Vec<u8>> {
        let records = self.on_disk(node, stream);
        records.into_iter().map(|(_, _, value)| value).collect()
    }

    /// The offset of each key that is not deleted in a replica on a node's disk, and the log end
    /// offset. None if a consumer could not read the whole log.
    pub fn keys_on_disk(
        &mut self,
        node: usize,
        place: PartitionPlace,
    ) -> Option<(BTreeMap<Bytes, i64>, i64)> {
        let (slices, (_, end)) =
            self.with_journal_of(node, place.shard, |journal, directory, _| {
                read(journal, directory, place.stream).zip(journal.range(place.stream))
            })?;
        if slices.iter().any(|it| it.head.is_gap_marker()) || slices.last()?.head.end() < end {
            return None;
        }
        let stored = Stored {
            batches: slices.into_iter().map(|it| (it.head, it.payload)).collect(),
            producers: Vec::new(),
        };
        let keys = stored.newest().into_iter();
        let keys = keys.filter_map(|(key, (offset, ..))| Some((key?, offset)));
        Some((keys.collect(), end.0))
    }

    /// As `with_journal_of`, for shard 0.
    pub fn with_journal<T>(
        &mut self,
        node: usize,
        look: impl FnOnce(&mut Journal, &mut dyn Directory) -> T,
    ) -> T {
        self.with_journal_of(node, ShardId::ZERO, |journal, directory, _| {
            look(journal, directory)
        })
    }

    /// Opens a copy of a shard's journal, as it would be if its power failed now, with the
    /// partitions that a start would make of it.
    pub fn with_journal_of<T>(
        &mut self,
        node: usize,
        shard: ShardId,
        look: impl FnOnce(&mut Journal, &mut dyn Directory, &Partitions) -> T,
    ) -> T {
        let settings = self.journal_of(node);
        let world = self.net.world(node);
        let now = world.clocks();
        let mut disk = world.disk(shard).copy_with_fate(7);
        disk.cut_power();
        let mut directory = disk.directory(BlockPool::default(), None);
        let mut partitions = Partitions::new(PartitionsSettings::default(), now);
        let pool = BlockPool::default();
        let journal = Journal::open(settings, &mut directory, pool, now, &mut partitions);
        let mut journal = journal.expect("the journal opens");
        look(&mut journal, &mut directory, &partitions)
    }

    /// The replica check, of every partition of every topic, the internal ones too. The cluster is
    /// whole, and no client writes any more.
    #[track_caller]
    pub fn check_replicas(&mut self) {
        self.check_replicas_of(|_| true);
    }

    /// As `check_replicas`, for the partitions whose names pass the filter.
    pub fn check_replicas_of(&mut self, is_checked: impl Fn(&str) -> bool) {
        let mut all = subjects(self.metadata(0).expect("it is up"));
        all.retain(|subject| is_checked(&subject.name));
        self.until("every replica has committed all that it has", |cluster| {
            let is_settled = |it: &Subject| {
                let mut nodes = it.nodes.iter();
                nodes.all(|node| cluster.is_settled(*node, it.place))
            };
            all.iter().all(is_settled)
        });
        let stored: Vec<_> = (0..self.nodes)
            .map(|node| self.stored(node, &all))
            .collect();
        for subject in &all {
            for node in subject.nodes.iter().copied() {
                let nodes = [subject.nodes[0], node];
                let pair = nodes.map(|node| &stored[node][&subject.place.stream]);
                self.compare(subject, nodes, pair);
            }
        }
    }

    /// True if any replica has an open transaction.
    pub fn has_open_transaction(&mut self) -> bool {
        let all = subjects(self.metadata(0).expect("it is up"));
        all.iter().any(|subject| {
            subject.nodes.iter().any(|node| {
                let producers = self.producers(*node, subject.place).unwrap_or_default();
                producers.iter().any(|it| it.open_since.is_some())
            })
        })
    }

    #[track_caller]
    fn compare(&mut self, subject: &Subject, nodes: [usize; 2], stored: [&Stored; 2]) {
        let (place, which) = (subject.place, format!("{} on {nodes:?}", subject.name));
        let [first, other] = stored;
        let histories = nodes.map(|node| self.history(node, place));
        let start = histories.iter().flatten().map(|it| it.start.0).max();
        if let Some(start) = start.filter(|start| *start > 0) {
            // A deletion that was never confirmed may have reached only some replicas, and one that
            // began behind deleted records does not know their producers.
            let [first, other] = stored.map(|it| it.from(start, subject.is_compacted));
            assert_eq!(first, other, "other records: {which}");
            let [first, other] = nodes.map(|node| self.stable_end(node, place));
            return assert_eq!(first, other, "other transaction state: {which}");
        }
        if subject.is_compacted {
            assert_eq!(first.newest(), other.newest(), "other records: {which}");
        } else {
            for at in 0..first.batches.len().max(other.batches.len()) {
                let [first, other] = stored.map(|it| it.batches.get(at));
                assert_eq!(first, other, "other records: {which}");
            }
            let [first, other] = nodes.map(|node| Remembered::of(&self.snapshot(node, place)));
            assert!(
                first.agrees_with(&other),
                "other producer state or epochs: {which}\n{first:?}\n{other:?}"
            );
        }
        let [first, other] = nodes.map(|node| self.stable_end(node, place));
        assert_eq!(first, other, "other transaction state: {which}");
        let [first, other] = histories;
        assert_eq!(first, other, "other offsets or epochs: {which}");
        let running = self.producers(nodes[1], place);
        for stored in stored {
            let found = Some(&stored.producers);
            assert_eq!(
                running.as_ref(),
                found,
                "other producer state at a start: {which}"
            );
        }
    }

    /// At any time: replicas whose last batch is the same have the same log, and so must know the
    /// same of its producers.
    #[track_caller]
    pub fn check_producers(&mut self, topic: &str) {
        let places = (0..self.nodes).find_map(|node| self.metadata(node)?.topic(topic).cloned());
        for place in places.iter().flat_map(|topic| topic.partitions()) {
            let mut seen = BTreeMap::new();
            for node in 0..self.nodes {
                let Some(history) = self.history(node, place) else {
                    continue;
                };
                let last = (history.end, history.epochs.last().map(|(epoch, _)| *epoch));
                let own = self.producers(node, place);
                let first = seen.entry(last).or_insert_with(|| own.clone());
                assert_eq!(*first, own, "other producer state: {place:?} on {node}");
            }
        }
    }

    /// None: the node is down, or has no such replica yet.
    fn history(&mut self, node: usize, place: PartitionPlace) -> Option<History> {
        let partitions = &self.net.world(node).machine(place.shard)?.owner.partitions;
        let histories = partitions.histories(partitions.set_of(place.stream)?);
        histories.into_iter().find(|it| it.stream == place.stream)
    }

    fn stable_end(&mut self, node: usize, place: PartitionPlace) -> Option<i64> {
        let owner = &self.net.world(node).machine(place.shard)?.owner;
        Some(
            owner
                .partitions
                .facts(&owner.journal, place.stream)?
                .stable_end
                .0,
        )
    }

    fn is_settled(&mut self, node: usize, place: PartitionPlace) -> bool {
        let Some(machine) = self.net.world(node).machine(place.shard) else {
            return false;
        };
        let owner = &machine.owner;
        let facts = owner.partitions.facts(&owner.journal, place.stream);
        facts.is_some_and(|facts| facts.high_watermark == facts.end)
    }

    /// All that a running node knows of a partition's epochs, producers and transactions; and how
    /// far it has compacted, which is its own affair.
    fn snapshot(&mut self, node: usize, place: PartitionPlace) -> Vec<u8> {
        let machine = self.net.world(node).machine(place.shard);
        let partitions = &machine.expect("it is up").owner.partitions;
        let mut state = Vec::new();
        partitions.snapshot(place.stream, &mut state);
        state
    }

    fn producers(&mut self, node: usize, place: PartitionPlace) -> Option<Vec<ProducerFacts>> {
        let world = self.net.world(node);
        let partitions = &world.machine(place.shard)?.owner.partitions;
        Some(producers_in(partitions, place.stream, world.clocks()))
    }

    /// Each journal is opened once: that is what takes time.
    fn stored(&mut self, node: usize, all: &[Subject]) -> BTreeMap<StreamId, Stored> {
        let now = self.net.world(node).clocks();
        let mut found = BTreeMap::new();
        for shard in self.shards(node) {
            self.with_journal_of(node, shard, |journal, directory, partitions| {
                for Subject { place, .. } in all.iter().filter(|it| it.place.shard == shard) {
                    let slices = read(journal, directory, place.stream).into_iter().flatten();
                    let stored = Stored {
                        batches: slices.map(|slice| (slice.head, slice.payload)).collect(),
                        producers: producers_in(partitions, place.stream, now),
                    };
                    found.insert(place.stream, stored);
                }
            });
        }
        found
    }
}

impl Remembered {
    fn of(snapshot: &[u8]) -> Self {
        let (mut rest, mut found) = (snapshot, Self::default());
        let mut take = |count: usize| rest.split_off(..count).expect("it is whole");
        let head = take(3);
        let epochs = take(12 * usize::from(u16::from_le_bytes([head[1], head[2]])));
        found.all_else = [head, epochs].concat();
        let producers = u32::from_le_bytes(take(4).try_into().expect("there are four"));
        for _ in 0..producers {
            found.all_else.extend(take(10));
            // The coordinator's epoch: see `producers_in`.
            take(if head[0] == 1 { 0 } else { 4 });
            let batches = usize::from(take(1)[0]);
            let batches = take(24 * batches).chunks(24).rev();
            found.batches.push(batches.map(<[u8]>::to_vec).collect());
        }
        found.all_else.extend(rest);
        found
    }

    /// A batch that was cut has pushed an older one out of the five that are kept. That one is not
    /// sent again: its producer had the answer before it sent the other.
    fn agrees_with(&self, other: &Self) -> bool {
        let mut both = self.batches.iter().zip(&other.batches);
        self.all_else == other.all_else
            && both.all(|(own, other)| own.starts_with(other) || other.starts_with(own))
    }
}

impl Stored {
    /// Offset, epoch and value of what every replica must have from this offset on.
    fn from(&self, start: i64, is_compacted: bool) -> Vec<(i64, i32, Bytes)> {
        if is_compacted {
            return self
                .newest()
                .into_values()
                .filter(|it| it.0 >= start)
                .collect();
        }
        let all = self.batches.iter().filter(|(head, _)| head.end().0 > start);
        all.map(|(head, batch)| (head.first.0, head.term.0, batch.clone()))
            .collect()
    }

    /// The batches of data that are not aborted. Replicas remove the others at their own time.
    fn without_aborted(&self) -> impl Iterator<Item = &(EntryHead, Bytes)> {
        let mut next_commits = BTreeMap::new();
        let is_kept = |(_, batch): &&(EntryHead, Bytes)| {
            let header = BatchHeader::parse(batch).expect("a whole batch");
            if let Some(marker) = Marker::read(batch) {
                next_commits.insert(marker.producer_id, marker.commits);
            }
            let is_aborted = next_commits.get(&header.producer_id) == Some(&false);
            !header.is_control() && !is_aborted
        };
        let newest_first = self
            .batches
            .iter()
            .rev()
            .filter(|(head, _)| !head.is_hole());
        newest_first
            .filter(is_kept)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
    }

    /// Offset, epoch and value of each key that is not deleted: what compaction must leave.
    fn newest(&self) -> BTreeMap<Option<Bytes>, (i64, i32, Bytes)> {
        let mut newest = BTreeMap::new();
        for (head, batch) in self.without_aborted() {
            for record in records(batch, 64 << 20).expect("a whole batch") {
                let record = record.expect("a whole record");
                match record.value {
                    Some(value) => newest.insert(record.key, (record.offset, head.term.0, value)),
                    None => newest.remove(&record.key),
                };
            }
        }
        newest
    }
}

fn subjects(known: &Metadata) -> Vec<Subject> {
    let mut all = Vec::new();
    for topic in known.topics() {
        all.extend(topic.partitions().map(|place| {
            let holds = |node: &usize| known.holds(NodeId(*node as u16), place);
            Subject {
                name: format!("{}-{}", topic.name, place.partition),
                place,
                nodes: known
                    .nodes()
                    .map(|(node, _)| usize::from(node.0))
                    .filter(holds)
                    .collect(),
                is_compacted: topic.config.cleanup.compact,
            }
        }));
    }
    all
}

fn read(
    journal: &mut Journal,
    directory: &mut dyn Directory,
    stream: StreamId,
) -> Option<Vec<Slice>> {
    let (first, _) = journal.range(stream)?;
    journal.read_at_boot(directory, stream, first).ok()
}

/// Without the time at which each wrote last, which a node takes from its own clock, and without
/// the coordinator's epoch. That can be the one of a repeated marker which was truncated: it is
/// then too high, which fences only coordinators that are deposed.
fn producers_in(partitions: &Partitions, stream: StreamId, now: Now) -> Vec<ProducerFacts> {
    let all = partitions.producers(stream, now).into_iter().flatten();
    all.map(|facts| ProducerFacts {
        last_time: 0,
        coordinator_epoch: 0,
        ..facts
    })
    .collect()
}

/// What the check says, if it finds a fault.
pub fn finding(check: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(check)).err()?;
    panic.downcast_ref::<String>().cloned()
}

/// A leader has taken a producer's second batch while it was cut off, and had to give it up.
fn after_a_cut() -> Cluster {
    let (mut cluster, leader) = with_topic(401);
    let send = |cluster: &mut Cluster, sequence: i32| {
        let batch = BatchBuilder::new().producer(7, 0, sequence);
        let batch = batch.value(1_760_000_000_000, b"a value").build();
        let response = cluster.ask(leader, &produce_of(TOPIC, 0, 1, batch), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    };
    send(&mut cluster, 0);
    cluster.pass(Span::millis(100));
    cluster.cut_off(leader);
    send(&mut cluster, 1);
    cluster.until("another leads", |cluster| {
        let known = cluster.leader((leader + 1) % NODES, TOPIC, 0);
        known.is_some_and(|known| known != leader)
    });
    cluster.net.heal();
    cluster.until_whole();
    cluster
}

#[test]
fn the_check_notices_a_replica_that_remembers_a_batch_which_it_has_cut() {
    let mut sound = after_a_cut();
    sound.check_producers(TOPIC);
    sound.check_replicas();

    let _planted = plant("producer state not taken back");
    let mut cluster = after_a_cut();

    let meanwhile = finding(|| cluster.check_producers(TOPIC));
    let at_last = finding(|| cluster.check_replicas());
    for found in [meanwhile, at_last] {
        let found = found.expect("it is noticed");
        assert!(found.contains("other producer state"), "{found}");
    }
}

#[test]
fn the_check_notices_a_disk_that_lacks_a_committed_offset() {
    let (mut cluster, _) = with_topic(402);
    let random = Random::with_seed(402);
    let mut committer = Committer::new(TOPIC, "a-group", random);
    committer.commit_up_to(&mut cluster, 1);
    cluster.check_replicas();
    let before = cluster.disk_now(2);
    committer.commit_up_to(&mut cluster, 2);
    cluster.check_replicas();

    let disk = cluster.net.world(2).disk(ShardId::ZERO);
    assert!(disk.under_way().is_empty());
    *disk = before;

    let found = finding(|| cluster.check_replicas()).expect("it is noticed");
    let words = format!("other records: {OFFSETS_TOPIC}");
    assert!(found.contains(&words), "{found}");
}
