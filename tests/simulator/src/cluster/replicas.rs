//! Inspects replicas on disk and in memory, and checks that they all have the same records, leader
//! epochs and producer state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Cluster;
use crate::broker::values_in;
use thalweg_base::{NodeId, Now, ShardId};
use thalweg_cluster::{Metadata, PartitionLocation};
use thalweg_journal::{EntryHead, Index, Journal, Slice, Snapshots, StreamId};
use thalweg_log::{History, Partitions, PartitionsSettings, ProducerFacts};
use thalweg_runtime::Directory;
use thalweg_runtime::block::BlockPool;
use thalweg_shard::Shard;
use thalweg_wire::batch::{BatchHeader, Marker, records};

/// A record as (offset, leader epoch, value).
pub type Record = (i64, i32, Vec<u8>);

/// The state of a replica as recovery would find it on disk.
struct Stored {
    batches: Vec<(EntryHead, Bytes)>,
    producers: Vec<ProducerFacts>,
}

/// A parsed partition snapshot, in the format of `log::snapshot`.
#[derive(Debug, Default)]
struct ParsedSnapshot {
    /// Each producer's retained batch metadata, newest first.
    batches: Vec<Vec<Vec<u8>>>,
    all_else: Vec<u8>,
}

/// A partition whose replicas are compared.
struct CheckedPartition {
    name: String,
    place: PartitionLocation,
    /// The nodes that have a replica of the partition.
    nodes: Vec<usize>,
    /// Whether the topic is compacted. Replicas compact independently, so their batches differ.
    is_compacted: bool,
}

impl Cluster {
    /// Returns the shard of a node's replica, by the metadata of any node that knows its set.
    pub fn shard_on(&mut self, node: usize, place: PartitionLocation) -> ShardId {
        let set = (0..self.nodes).find_map(|by| self.metadata(by)?.set(place.set?).cloned());
        set.map_or(place.shard, |set| set.shard_on(NodeId(node as u16)))
    }

    /// Returns the running shard that has a node's replica.
    pub fn owner_of(&mut self, node: usize, place: PartitionLocation) -> Option<&Shard> {
        let shard = self.shard_on(node, place);
        self.net.world(node).machine(shard)
    }

    /// Returns a partition's records that would survive a power cut of the node now. Returns none
    /// if the log would have a gap.
    pub fn on_disk(&mut self, node: usize, stream: StreamId) -> Vec<Record> {
        let (mut shards, streams) = (self.shards(node), BTreeSet::from([stream]));
        let known = self.metadata(node);
        let owner = known.and_then(|it| Some(it.locate(&streams).next()?.1.shard));
        // A former replica on another shard keeps its records until they are set aside.
        shards.sort_by_key(|shard| Some(*shard) != owner);
        let slices = shards.into_iter().find_map(|shard| {
            self.with_journal_of(node, shard, |journal, directory, _| {
                // A former replica leaves an empty stream on its shard.
                read(journal, directory, stream).filter(|slices| !slices.is_empty())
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

    /// Returns the offset of each live key in a replica on disk, and the log end offset. Returns
    /// `None` if a consumer could not read the whole log.
    pub fn keys_on_disk(
        &mut self,
        node: usize,
        place: PartitionLocation,
    ) -> Option<(BTreeMap<Bytes, i64>, i64)> {
        let shard = self.shard_on(node, place);
        let (slices, (_, end)) = self.with_journal_of(node, shard, |journal, directory, _| {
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

    /// Calls `inspect` with a copy of shard 0's journal, as recovered after a power cut now.
    pub fn with_journal<T>(
        &mut self,
        node: usize,
        inspect: impl FnOnce(&mut Journal, &mut dyn Directory) -> T,
    ) -> T {
        self.with_journal_of(node, ShardId::ZERO, |journal, directory, _| {
            inspect(journal, directory)
        })
    }

    /// Calls `inspect` with a copy of a shard's journal and partitions, as recovered after a power
    /// cut now.
    pub fn with_journal_of<T>(
        &mut self,
        node: usize,
        shard: ShardId,
        inspect: impl FnOnce(&mut Journal, &mut dyn Directory, &Partitions) -> T,
    ) -> T {
        let settings = self.journal_of(node);
        let world = self.net.world(node);
        let now = world.clocks();
        let mut disk = world.disk(shard).copy_with_crash_seed(7);
        disk.cut_power();
        let mut directory = disk.directory(BlockPool::default(), None);
        let mut partitions = Partitions::new(PartitionsSettings::default(), now);
        let pool = BlockPool::default();
        let journal = Journal::open(settings, &mut directory, pool, now, &mut partitions);
        let mut journal = journal.expect("the journal opens");
        inspect(&mut journal, &mut directory, &partitions)
    }

    /// Asserts that the replicas of every partition are equal, including internal topics. The
    /// cluster must be healthy, with no client writing.
    #[track_caller]
    pub fn check_replicas(&mut self) {
        self.check_replicas_of(|_| true);
    }

    /// Asserts that replicas are equal, for the partitions whose names pass the filter.
    pub fn check_replicas_of(&mut self, is_checked: impl Fn(&str) -> bool) {
        let mut all = checked_partitions(self.metadata(0).expect("it is up"));
        all.retain(|partition| is_checked(&partition.name));
        self.until("every replica has committed all that it has", |cluster| {
            let is_settled = |it: &CheckedPartition| {
                let mut nodes = it.nodes.iter();
                nodes.all(|node| cluster.is_settled(*node, it.place))
            };
            all.iter().all(is_settled)
        });
        let stored: Vec<_> = (0..self.nodes)
            .map(|node| self.stored(node, &all))
            .collect();
        for partition in &all {
            for node in partition.nodes.iter().copied() {
                let nodes = [partition.nodes[0], node];
                let pair = nodes.map(|node| &stored[node][&partition.place.stream]);
                self.compare(partition, nodes, pair);
            }
        }
    }

    /// Returns true if any replica has an open transaction.
    pub fn has_open_transaction(&mut self) -> bool {
        let all = checked_partitions(self.metadata(0).expect("it is up"));
        all.iter().any(|partition| {
            partition.nodes.iter().any(|node| {
                let producers = self.producers(*node, partition.place).unwrap_or_default();
                producers.iter().any(|it| it.open_since.is_some())
            })
        })
    }

    #[track_caller]
    fn compare(&mut self, partition: &CheckedPartition, nodes: [usize; 2], stored: [&Stored; 2]) {
        let (place, which) = (partition.place, format!("{} on {nodes:?}", partition.name));
        let [first, other] = stored;
        let histories = nodes.map(|node| self.history(node, place));
        let start = histories.iter().flatten().map(|it| it.start.0).max();
        if let Some(start) = start.filter(|start| *start > 0) {
            // An unconfirmed DeleteRecords may have reached only some replicas, and a replica that
            // started after the deleted records does not know their producers.
            let [first, other] = stored.map(|it| it.from(start, partition.is_compacted));
            assert_eq!(first, other, "other records: {which}");
            let [first, other] = nodes.map(|node| self.stable_end(node, place));
            return assert_eq!(first, other, "other transaction state: {which}");
        }
        if partition.is_compacted {
            assert_eq!(first.newest(), other.newest(), "other records: {which}");
        } else {
            for at in 0..first.batches.len().max(other.batches.len()) {
                let [first, other] = stored.map(|it| it.batches.get(at));
                assert_eq!(first, other, "other records: {which}");
            }
            let [first, other] = nodes.map(|node| ParsedSnapshot::of(&self.snapshot(node, place)));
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

    /// Asserts that replicas with the same log end offset and last epoch have the same producer
    /// state. This holds at any time, because their logs are equal.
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
                let local = self.producers(node, place);
                let first = seen.entry(last).or_insert_with(|| local.clone());
                assert_eq!(*first, local, "other producer state: {place:?} on {node}");
            }
        }
    }

    /// Returns a replica's offsets and epochs, or `None` if the node is down or lacks the replica.
    fn history(&mut self, node: usize, place: PartitionLocation) -> Option<History> {
        let partitions = &self.owner_of(node, place)?.parts().replicas.partitions;
        let histories = partitions.histories(partitions.set_of(place.stream)?);
        histories.into_iter().find(|it| it.stream == place.stream)
    }

    fn stable_end(&mut self, node: usize, place: PartitionLocation) -> Option<i64> {
        let owner = self.owner_of(node, place)?.parts().replicas;
        Some(
            owner
                .partitions
                .facts(&owner.journal, place.stream)?
                .stable_end
                .0,
        )
    }

    fn is_settled(&mut self, node: usize, place: PartitionLocation) -> bool {
        let Some(machine) = self.owner_of(node, place) else {
            return false;
        };
        let owner = machine.parts().replicas;
        let facts = owner.partitions.facts(&owner.journal, place.stream);
        facts.is_some_and(|facts| facts.high_watermark == facts.end)
    }

    /// Serializes a running replica's epochs, producers and transactions, and its compaction
    /// progress, which may differ between replicas.
    fn snapshot(&mut self, node: usize, place: PartitionLocation) -> Vec<u8> {
        let machine = self.owner_of(node, place);
        let partitions = &machine.expect("it is up").parts().replicas.partitions;
        let mut state = Vec::new();
        partitions.snapshot(place.stream, &mut state);
        state
    }

    fn producers(&mut self, node: usize, place: PartitionLocation) -> Option<Vec<ProducerFacts>> {
        let now = self.net.world(node).clocks();
        let partitions = &self.owner_of(node, place)?.parts().replicas.partitions;
        Some(producers_in(partitions, place.stream, now))
    }

    /// Reads the given partitions from a node's disks. Opening a journal is slow, so it is done
    /// once.
    fn stored(&mut self, node: usize, all: &[CheckedPartition]) -> BTreeMap<StreamId, Stored> {
        let now = self.net.world(node).clocks();
        let mut found = BTreeMap::new();
        let local = Vec::from_iter(
            all.iter()
                .map(|it| (self.shard_on(node, it.place), it.place)),
        );
        for shard in self.shards(node) {
            self.with_journal_of(node, shard, |journal, directory, partitions| {
                for (_, place) in local.iter().filter(|it| it.0 == shard) {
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

impl ParsedSnapshot {
    fn of(snapshot: &[u8]) -> Self {
        let (mut rest, mut found) = (snapshot, Self::default());
        let mut take = |count: usize| rest.split_off(..count).expect("it is whole");
        let head = take(3);
        let epochs = take(12 * usize::from(u16::from_le_bytes([head[1], head[2]])));
        // A negative epoch holds a note about this replica alone.
        let epochs = epochs.chunks(12).filter(|entry| entry[3] < 0x80);
        found.all_else.push(head[0]);
        found.all_else.extend(epochs.flatten());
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

    /// Compares two snapshots, tolerating that a truncated batch has evicted an older one from the
    /// five retained. That one is never retried: it was acknowledged before the other was sent.
    fn agrees_with(&self, other: &Self) -> bool {
        let mut both = self.batches.iter().zip(&other.batches);
        self.all_else == other.all_else
            && both.all(|(local, other)| local.starts_with(other) || other.starts_with(local))
    }
}

impl Stored {
    /// Returns the offset, epoch and bytes of what every replica must have from `start` on.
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

    /// Returns the data batches that are not aborted. Replicas remove the others at different
    /// times.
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

    /// Returns the latest offset, epoch and value of each live key, which compaction must keep.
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

fn checked_partitions(metadata: &Metadata) -> Vec<CheckedPartition> {
    let mut all = Vec::new();
    for topic in metadata.topics() {
        all.extend(topic.partitions().map(|place| {
            let holds = |node: &usize| metadata.holds(NodeId(*node as u16), place);
            CheckedPartition {
                name: format!("{}-{}", topic.name, place.partition),
                place,
                nodes: metadata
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

/// Returns a partition's producer state without the fields that may differ between replicas: the
/// last write time, which is from the local clock, and the coordinator epoch. That may come from a
/// truncated duplicate marker; it is then too high, which fences only deposed coordinators.
fn producers_in(partitions: &Partitions, stream: StreamId, now: Now) -> Vec<ProducerFacts> {
    let all = partitions.producers(stream, now).into_iter().flatten();
    all.map(|facts| ProducerFacts {
        last_time: 0,
        coordinator_epoch: 0,
        ..facts
    })
    .collect()
}
