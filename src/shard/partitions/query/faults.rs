//! What makes reads or writes fail on this shard although its partitions have their leaders and
//! replicas. `thalweg cluster status` queries it.

use std::collections::BTreeMap;

use crate::message::{DamagedPartition, FaultQuery, ShardFaults};
use crate::partitions::ReplicaManager;
use thalweg_base::{Span, Ticks};
use thalweg_journal::{Journal, Sequence, StreamId};
use thalweg_log::{Offset, RepairStatus};
use thalweg_tier::Hold;
use thalweg_wire::disk_use::Fault;

/// The time without a completed write after which a disk is reported as hung.
const HUNG_AFTER: Span = Span::seconds(5);
/// How long a refusal for lack of memory is reported. Producers need not retry.
const REFUSAL_REPORT_SPAN: Span = Span::seconds(60);
/// The most damaged ranges that a standalone shard remembers, and partitions that any reports.
const DAMAGED_MAX: usize = 1_000;

const REPLACE_DISK: &str = "Check the device (dmesg, smartctl), and restart the node. If the disk \
    is broken, follow 'Replace a disk' in the manual.";
const FREE_SPACE: &str = "Free some space, run 'thalweg doctor', and restart the node.";
const TEST_STORE: &str = "If that lasts, 'thalweg doctor' tests the store.";
const MORE_MEMORY: &str = "Its log names the limit. Reuse producers, delete old records, or \
    restart the node with a higher memory limit.";

/// The observations from which a shard's faults follow.
#[derive(Debug, Default)]
pub struct FaultMonitor {
    /// The last written group while later ones wait, and the time at which that was first seen.
    waiting: Option<(Sequence, Ticks)>,
    /// When a producer or a transaction was last refused for lack of memory.
    pub refused_at: Option<Ticks>,
    /// The first offset of each damaged range, by stream and end. Only a standalone node fills it,
    /// because in a cluster the log tracks damage for its repair.
    damaged: BTreeMap<(StreamId, Offset), Offset>,
}

impl FaultMonitor {
    /// Samples the journal's progress. Call every few seconds.
    pub fn tick(&mut self, journal: &Journal, now: Ticks) {
        let written = journal.written();
        let before = self.waiting.filter(|(group, _)| *group == written);
        let is_waiting = journal.newest_staged() > written;
        self.waiting = is_waiting.then(|| before.unwrap_or((written, now)));
    }

    fn is_hung(&mut self, journal: &Journal, now: Ticks) -> bool {
        self.tick(journal, now);
        (self.waiting).is_some_and(|(_, since)| now.since(since) >= HUNG_AFTER)
    }

    /// Returns the damage that recovery and reads have found, unless its records are deleted.
    fn standalone_damage(&mut self, journal: &mut Journal) -> Vec<DamagedPartition> {
        let by_reads = journal.take_lost().into_iter();
        let by_reads = by_reads.map(|it| (it.stream, it.first, it.end));
        let by_recovery = journal.damage().iter().flat_map(|it| &it.streams);
        let is_stored = |stream: StreamId, end: Offset| {
            let range = journal.range(stream).filter(|_| !stream.is_internal());
            range.is_some_and(|(start, _)| Offset::from(start) < end)
        };
        (self.damaged).retain(|(stream, end), _| is_stored(*stream, *end));
        for (stream, first, end) in by_reads.chain(by_recovery.copied()) {
            if self.damaged.len() < DAMAGED_MAX && is_stored(stream, end.into()) {
                self.damaged.insert((stream, end.into()), first.into());
            }
        }
        let partition = |(&(stream, end), &first)| DamagedPartition {
            stream,
            offsets: Some(first..end),
            is_lost: true,
        };
        let mut damaged = Vec::from_iter(self.damaged.iter().map(partition));
        damaged.dedup_by_key(|it| it.stream);
        damaged
    }
}

impl ReplicaManager {
    pub(super) fn faults(&mut self, query: FaultQuery, now: Ticks) -> ShardFaults {
        let (mut faults, monitor) = (Vec::new(), &mut self.fault_monitor);
        let failure = self.journal.failure();
        if failure.is_some_and(|it| it.is_out_of_space()) {
            let message = "has a full disk, on which a write has failed";
            faults.push(Fault::new("failed_disk", message, FREE_SPACE));
        } else if self.failed {
            faults.push(Fault::new("failed_disk", "has a failed disk", REPLACE_DISK));
        } else if monitor.is_hung(&self.journal, now) {
            let message = "has a disk that completes no writes";
            faults.push(Fault::new("hung_disk", message, REPLACE_DISK));
        }
        if (monitor.refused_at).is_some_and(|at| now.since(at) < REFUSAL_REPORT_SPAN) {
            let message = "refuses new producers or transactions for lack of memory";
            faults.push(Fault::new("producer_memory", message, MORE_MEMORY));
        }
        let damaged = match query.is_standalone {
            true => monitor.standalone_damage(&mut self.journal),
            false => self.tracked_damage(),
        };
        let unlisted = self.tiering.count_unlisted(&mut self.partitions, now);
        // These only delay uploads or deletes. With any other hold, some request fails.
        let mut holds = self.tiering.holds(now);
        holds.retain(|hold, _| !matches!(hold, Hold::IndexMemory | Hold::Records | Hold::Deletes));
        let is_unverified = query.has_tiered_topics && self.tiering.is_store_unverified();
        if is_unverified && !holds.contains_key(&Hold::Store) {
            // A rolling restart must not go on before a wrong URL or credential has shown.
            let message = "has not reached the object store yet";
            faults.push(Fault::new("remote_store_unverified", message, TEST_STORE));
        }
        if unlisted > 0 && !holds.contains_key(&Hold::Store) {
            let message = "has not listed the objects of some tiered partitions yet";
            faults.push(Fault::new("remote_unlisted", message, TEST_STORE));
        }
        let fault = |(hold, text): (Hold, String)| {
            let message = match hold {
                Hold::Missing => "lacks records in the object store",
                Hold::Conflict | Hold::ReadOnly => "may not write to the object store",
                _ => "has a fault in the object store",
            };
            Fault::new(hold.reason(), message, text)
        };
        faults.extend(holds.into_iter().map(fault));
        ShardFaults { faults, damaged }
    }

    fn tracked_damage(&mut self) -> Vec<DamagedPartition> {
        let streams = self.partitions.damaged_streams().into_iter();
        let partition = |stream| {
            let first = self.partitions.next_damage(stream, Offset(-1));
            let range = first.and_then(|first| self.partitions.damaged_at(stream, first));
            DamagedPartition {
                stream,
                offsets: range.map(|it| it.first..it.end),
                is_lost: range.is_some_and(|it| it.status == RepairStatus::Gap),
            }
        };
        streams.take(DAMAGED_MAX).map(partition).collect()
    }
}
