//! Checks at each acknowledgement that the record is on stable storage of every ISR member. A
//! relaxed topic's record may be in the write buffer instead.
//!
//! The check reads the simulated disks directly, and does not trust the brokers.

use std::collections::BTreeSet;

use super::ledger::{PartitionId, RecordId, VALUE_PREFIX, record_in};
use super::sim::Sim;
use thalweg_base::ShardId;
use thalweg_cluster::{NodeShard, PartitionLocation, ReplicaSet};
use thalweg_log::Offset;
use thalweg_shard::Shard;

pub const NOT_FLUSHED: &str = "an acknowledged record is not flushed on an in-sync replica";
pub const MOVED_UNFLUSHED: &str = "an unflushed replica counts as complete";

/// The number of a partition's newest records that are checked when it moves.
const MOVED_RECORDS_CHECKED: usize = 20;

/// Adds the records whose labels occur in `bytes` to `found`.
pub fn collect(bytes: &[u8], found: &mut BTreeSet<RecordId>) {
    // Most of a write is padding, which `contains` passes a word at a time.
    const CHUNK_BYTES: usize = 256;
    let chunks = (0..).step_by(CHUNK_BYTES).zip(bytes.chunks(CHUNK_BYTES));
    for (start, chunk) in chunks.filter(|(_, chunk)| chunk.contains(&VALUE_PREFIX[0])) {
        let starts = (start..)
            .zip(chunk)
            .filter(|(_, byte)| **byte == VALUE_PREFIX[0]);
        found.extend(starts.filter_map(|(at, _)| record_in(&bytes[at..])));
    }
}

impl Sim {
    fn is_stored(&mut self, node: usize, shard: ShardId, record: RecordId) -> bool {
        let topic = self.ledger.records[record].partition.topic;
        let relaxed = self
            .scenario
            .relaxed
            .filter(|_| self.were_relaxed.contains(&topic));
        let disk = self.cluster.net.world(node).disk(shard);
        let found = self.flushed.entry((node, shard)).or_default();
        for write in disk.take_durable_writes() {
            collect(&write, found);
        }
        if let Some(relaxed) = relaxed.filter(|_| !found.contains(&record)) {
            self.tally
                .hit("check: acknowledged record is only buffered");
            let mut kept = BTreeSet::new();
            collect(disk.write_buffer(), &mut kept);
            if !kept.contains(&record) {
                disk.images().for_each(|image| collect(&image, &mut kept));
            }
            // The power may have failed since the replica has confirmed the record.
            return kept.contains(&record) || relaxed.loses_power == Some(node);
        }
        self.is_flushed(node, shard, record)
    }

    fn is_flushed(&mut self, node: usize, shard: ShardId, record: RecordId) -> bool {
        let disk = self.cluster.net.world(node).disk(shard);
        let found = self.flushed.entry((node, shard)).or_default();
        if !found.contains(&record) {
            // It may have become durable by a separate flush.
            let mut copy = disk.copy_with_crash_seed(7);
            copy.cut_power();
            copy.images().for_each(|image| collect(&image, found));
        }
        found.contains(&record)
    }

    /// Returns true if a replica knows that it lacks a record. One that has caught up from a
    /// damaged leader has a gap marker until a replica with the record returns.
    fn awaits_repair(
        &mut self,
        (node, shard): (usize, ShardId),
        id: PartitionId,
        offset: i64,
    ) -> bool {
        let (place, machine) = (self.place(id), self.cluster.net.world(node).machine(shard));
        let damage = |(place, it): (PartitionLocation, &Shard)| {
            it.parts()
                .replicas
                .partitions
                .damaged_at(place.stream, Offset(offset))
        };
        place.zip(machine).and_then(damage).is_some()
    }

    /// Checks that the whole ISR has flushed the newest records that were acknowledged or read.
    pub fn check_newest_flushed(&mut self, id: PartitionId, set: &ReplicaSet) {
        let mut replicas = set.in_sync.iter().map(|node| set.replica(*node));
        if let Some(detail) = replicas.find_map(|it| self.newest_unflushed(id, it, true)) {
            self.violate(MOVED_UNFLUSHED, format!("{detail}, {set:?}"));
        }
    }

    /// Describes one of a partition's newest records that a replica has not flushed, if any.
    /// `may_await_repair` excuses the records that the replica knows to be damaged.
    pub fn newest_unflushed(
        &mut self,
        id: PartitionId,
        replica: NodeShard,
        may_await_repair: bool,
    ) -> Option<String> {
        let (node, shard) = (usize::from(replica.node.0), replica.shard);
        let partition = &self.ledger.partitions[&id];
        if partition.is_compacted || self.suspects.contains(&node) {
            return None;
        }
        let newest = partition.records.range(partition.deletion_requested..);
        let newest = newest.rev().take(MOVED_RECORDS_CHECKED);
        let mut newest = Vec::from_iter(newest.map(|(at, record)| (*at, *record))).into_iter();
        let (_, record) = newest.find(|(offset, record)| {
            !(self.is_flushed(node, shard, *record)
                || may_await_repair && self.awaits_repair((node, shard), id, *offset))
        })?;
        let name = self.ledger.name(id);
        Some(format!("record {record} of {name} on node {node}"))
    }

    pub fn check_flushed(&mut self, id: PartitionId, offset: i64, record: RecordId) {
        let Some(place) = self.place(id).filter(|_| self.ledger.is_live(id)) else {
            return;
        };
        // A replica that joins the ISR later may have got the partition compacted. And a resent
        // batch is acknowledged even if it has been deleted meanwhile.
        let partition = &self.ledger.partitions[&id];
        if partition.is_compacted || offset < partition.deletion_requested {
            return;
        }
        let set = self.set(id);
        let in_sync = set.iter().flat_map(|set| &set.in_sync);
        let founder = self.metadata.founder().filter(|_| set.is_none());
        for node in in_sync.copied().chain(founder).map(|it| usize::from(it.0)) {
            self.tally.hit("check: acknowledged record is flushed");
            let shard = self.shard_on(node, place);
            if !self.suspects.contains(&node)
                && !self.is_stored(node, shard, record)
                && self.is_in_newer_isr(node, id) != Some(false)
            {
                let name = self.ledger.name(id);
                let detail = format!("record {record} of {name} on node {node}, {set:?}");
                self.violate(NOT_FLUSHED, detail);
            }
        }
    }

    /// Returns whether `node` is in the ISR of the leader's shard, if that has applied a committed
    /// change that no shard 0 has yet. Each shard applies changes over its own number of turns.
    fn is_in_newer_isr(&mut self, node: usize, id: PartitionId) -> Option<bool> {
        let set = self.set(id)?;
        let leader = set.leader?;
        let world = self.cluster.net.world(usize::from(leader.0));
        let metadata = world.machine(set.shard_on(leader))?.known_metadata()?;
        let mut in_sync = metadata.set(set.id)?.in_sync.iter();
        (metadata.version() > self.metadata.version())
            .then(|| in_sync.any(|it| usize::from(it.0) == node))
    }
}
