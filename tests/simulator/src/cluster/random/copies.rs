//! Checks that a node deletes its copy of a committed record only if another intact copy exists.
//! Records that the operator has deleted, or whose loss a command has announced, are exempt. A copy
//! that the node has set aside is not deleted.
//!
//! The check compares the offsets in each journal after every step, so it fails at the deletion and
//! not only when a consumer misses the record. Compacted partitions are left to `tombstones`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::flushed::collect;
use super::ledger::{PartitionId, RecordId};
use super::sim::Sim;
use thalweg_base::ShardId;
use thalweg_journal::StreamId;

pub const LAST_COPY_DELETED: &str = "the last copy of a committed record is deleted";
pub const CHECKED: &str = "check: a deleted copy is not the last";

/// A node and the number of its data directory. A directory that was replaced may come back.
type Directory = (usize, u64);

/// The offsets of each partition that a data directory had when its node last ran.
#[derive(Default)]
pub struct Copies(BTreeMap<(PartitionId, Directory), Range<i64>>);

impl Sim {
    fn directory_of(&self, node: usize) -> Directory {
        (node, self.cluster.wiped[node])
    }

    /// Returns the offsets that a running node stores, on any of its shards.
    pub fn stored_offsets(&mut self, node: usize, stream: StreamId) -> Range<i64> {
        let world = self.cluster.net.world(node);
        let shards = (0..).map_while(|shard| world.machine(ShardId(shard)));
        let ranges = shards.filter_map(|it| it.parts().replicas.journal.range(stream));
        let ranges = ranges.map(|(first, end)| first.0..end.0);
        let all = ranges.filter(|it| !it.is_empty());
        let all = all.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
        all.unwrap_or(0..0)
    }

    /// Returns the offsets of each copy that a running node has set aside.
    pub fn offsets_set_aside(&mut self, node: usize, stream: StreamId) -> Vec<Range<i64>> {
        let world = self.cluster.net.world(node);
        let mut all = Vec::new();
        for shard in (0..).map_while(|shard| world.machine(ShardId(shard))) {
            let owner = shard.parts().replicas;
            let copies = (owner.partitions).set_aside_after(&owner.journal, StreamId(0));
            let copies = copies.filter(|copy| copy.id.original == stream);
            all.extend(copies.map(|copy| copy.offsets.start.0..copy.offsets.end.0));
        }
        all
    }

    /// Checks that a running node has each record of a partition, in its log or set aside. No
    /// offset may have been written again.
    pub fn check_kept(&mut self, node: usize, id: PartitionId, stream: StreamId) {
        let mut kept = self.offsets_set_aside(node, stream);
        kept.push(self.stored_offsets(node, stream));
        let mut offsets = self.ledger.partitions[&id].records.keys();
        if let Some(offset) = offsets.find(|it| !kept.iter().any(|range| range.contains(it))) {
            let detail = format!("node {node}, {} at {offset}", self.ledger.name(id));
            self.violate(LAST_COPY_DELETED, detail);
        }
    }

    pub fn check_copies(&mut self) {
        let partitions = self.ledger.partitions.iter();
        let kept = partitions.filter(|(_, it)| !it.may_be_deleted && !it.is_compacted);
        let kept = Vec::from_iter(kept.filter_map(|(id, _)| Some((*id, self.place(*id)?.stream))));
        let mut deleted = Vec::new();
        for node in 0..self.cluster.nodes {
            if !self.cluster.is_up(node) {
                continue;
            }
            for (id, stream) in kept.iter().copied() {
                let now = self.stored_offsets(node, stream);
                let key = (id, self.directory_of(node));
                let before = self.copies.0.insert(key, now.clone()).unwrap_or(0..0);
                if !before.is_empty() && (now.start > before.start || now.end < before.end) {
                    let mut kept = self.offsets_set_aside(node, stream);
                    kept.push(now);
                    deleted.push((node, id, before, kept));
                }
            }
        }
        for (node, id, before, kept) in deleted {
            self.check_deletion(node, id, before, &kept);
        }
    }

    fn check_deletion(
        &mut self,
        node: usize,
        id: PartitionId,
        before: Range<i64>,
        kept: &[Range<i64>],
    ) {
        let partition = &self.ledger.partitions[&id];
        let is_gone = |offset: i64| {
            offset >= partition.deletion_requested && !kept.iter().any(|it| it.contains(&offset))
        };
        let gone = partition.records.range(before).filter(|it| is_gone(*it.0));
        let mut gone = Vec::from_iter(gone.map(|(offset, record)| (*offset, *record)));
        self.tally.add(CHECKED, u64::from(!gone.is_empty()));
        let mut others = Vec::from_iter((0..self.cluster.nodes).filter(|it| *it != node));
        // Reading a disk is slow, and only needed if it may be damaged.
        others.sort_by_key(|other| self.suspects.contains(other));
        for other in others {
            let held = self.copies.0.get(&(id, self.directory_of(other))).cloned();
            let Some(held) = held.filter(|held| gone.iter().any(|it| held.contains(&it.0))) else {
                continue;
            };
            let intact = (self.suspects.contains(&other)).then(|| self.intact_records(other));
            let is_intact = |record| intact.as_ref().is_none_or(|it| it.contains(record));
            gone = Vec::from_iter(
                gone.iter()
                    .filter(|it| !(held.contains(&it.0) && is_intact(&it.1)))
                    .copied(),
            );
        }
        if let Some((offset, record)) = gone.first() {
            let (name, count) = (self.ledger.name(id), gone.len());
            let detail =
                format!("node {node}, {count} of {name}, from record {record} at {offset}");
            self.violate(LAST_COPY_DELETED, detail);
        }
    }

    /// Returns the records whose labels are undamaged on a node's disks.
    fn intact_records(&mut self, node: usize) -> BTreeSet<RecordId> {
        let mut found = BTreeSet::new();
        for disk in self.cluster.net.world(node).disks() {
            collect(disk.write_buffer(), &mut found);
            disk.images().for_each(|image| collect(&image, &mut found));
        }
        found
    }
}
