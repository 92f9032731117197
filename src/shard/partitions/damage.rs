//! Logs damaged records, found by recovery, a fetch or the scrub, and their repairs: once each,
//! with the partition, the offsets and what to do about it.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{Command, Metadata};
use thalweg_journal::{Damage, JournalError, LostRange, StreamId};
use thalweg_log::LogError;
use thalweg_replication::RepairEvent;
use thalweg_runtime::DiskError;

use super::ReplicaManager;

/// The maximum number of partitions named in one log message; the others are counted.
const NAMED_MAX: usize = 10;
/// The maximum number of damaged ranges that are logged and remembered.
const REPORTED_MAX: usize = 10_000;

const ADVICE: &str = "the records before and after are served; a fetch of damaged offsets gets \
    CORRUPT_MESSAGE: seek the consumer past them, or delete the records up to them (DeleteRecords)";

const REPAIR: &str = "they are copied from other replicas where there are any";

/// Damaged ranges that a fetch has logged, by topic, partition and the offset after the range:
/// clients retry, and each range is logged once.
pub type ReportedDamage = BTreeSet<(String, i32, i64)>;

impl ReplicaManager {
    /// Logs the damage that recovery found, once the partitions are open and their names are known.
    pub fn report_damage(&self, shard: ShardId, metadata: &Metadata) {
        let partitions = &self.partitions;
        let damage = self.journal.damage();
        if damage.is_empty() && partitions.unreadable().is_empty() {
            return;
        }
        let names = names(metadata);
        let is_repaired = metadata.nodes().count() > 1;
        for damage in damage {
            report_one(damage, &names, if is_repaired { REPAIR } else { ADVICE });
        }
        if is_repaired {
            // Each partition gets its own line, from the repair.
            return;
        }
        if let Some(names) = list(partitions.cut_short(), &names) {
            thalweg_base::error!(
                shard = %shard,
                partitions = names,
                "damage on disk may have destroyed the last records of these partitions; new \
                 records get offsets beyond any that was used; {ADVICE}"
            );
        }
        if let Some(names) = list(partitions.unreadable(), &names) {
            thalweg_base::error!(
                shard = %shard,
                partitions = names,
                "the state of these partitions' idempotent producers is damaged: if a producer \
                 gets OUT_OF_ORDER_SEQUENCE_NUMBER, restart it"
            );
        }
    }

    /// Returns a report for each replica set with records that could not be repaired.
    pub fn lost_record_reports(&self, events: &[RepairEvent]) -> Vec<Command> {
        let sets = events.iter().filter_map(|event| match event {
            RepairEvent::Waiting { stream, .. }
            | RepairEvent::Gap { stream, .. }
            | RepairEvent::EndUnconfirmed { stream, .. } => self.partitions.set_of(*stream),
            RepairEvent::Repaired { .. } => None,
        });
        let sets = BTreeSet::from_iter(sets);
        Vec::from_iter(
            sets.into_iter()
                .map(|set| Command::ReportLostRecords { set }),
        )
    }

    /// Logs the damaged range that a fetch ran into, once per range.
    pub fn report_damaged_fetch(&mut self, topic: &str, partition: i32, error: &LogError) {
        let LogError::Journal(JournalError::Lost {
            file,
            at,
            first,
            end,
        }) = error
        else {
            return;
        };
        let key = (topic.to_owned(), partition, end.0);
        if self.reported_damage.len() < REPORTED_MAX && self.reported_damage.insert(key) {
            thalweg_base::error!(
                topic,
                partition,
                first = first.0,
                last = end.0 - 1,
                seek_to = end.0,
                file = format!("{:08}.journal", file.0),
                at = at.0,
                "a fetch found damaged records; {ADVICE}"
            );
        }
    }
}

/// Logs the outcomes of repairs.
pub fn report_repairs(events: &[RepairEvent], metadata: &Metadata) {
    let names = names(metadata);
    for event in events {
        match event {
            RepairEvent::Repaired {
                stream,
                first,
                end,
                source,
            } => thalweg_base::warn!(
                partition = name_of(*stream, &names),
                first = first.0,
                last = end.0 - 1,
                from_node = source.0,
                "repaired damaged records with a copy from another replica; check this disk"
            ),
            RepairEvent::Waiting {
                stream,
                first,
                silent,
            } => thalweg_base::warn!(
                partition = name_of(*stream, &names),
                first = first.0,
                nodes = ?silent.iter().map(|node| node.0).collect::<Vec<_>>(),
                "damaged records wait for a repair: no replica that answers has them; bring the \
                 other nodes back"
            ),
            RepairEvent::Gap { stream, range } => thalweg_base::error!(
                partition = name_of(*stream, &names),
                first = range.first.0,
                last = range.end.0 - 1,
                seek_to = range.end.0,
                "records are lost: no replica has an intact copy. If a node runs without its disk, \
                 bring that back first, and they are repaired. Otherwise {ADVICE}"
            ),
            RepairEvent::EndUnconfirmed { stream, end } => thalweg_base::error!(
                partition = name_of(*stream, &names),
                end = end.0,
                "damage on several disks may have destroyed the last records of this partition; \
                 it goes on after the last record that any replica has"
            ),
        }
    }
}

/// Logs damage that the scrub has found, and that no other replica can repair.
pub fn report_scrub(found: &[LostRange], metadata: &Metadata) {
    if found.is_empty() {
        return;
    }
    let names = names(metadata);
    for lost in found {
        let (file, at) = (format!("{:08}.journal", lost.file.0), lost.at.0);
        if lost.stream.is_internal() {
            thalweg_base::error!(
                file,
                at,
                "the scrub found damaged metadata: a single node may not start again, so copy its \
                 topics elsewhere first; a node of a cluster gets it from the others at its next \
                 start"
            );
            continue;
        }
        thalweg_base::error!(
            partition = name_of(lost.stream, &names),
            first = lost.first.0,
            last = lost.end.0 - 1,
            seek_to = lost.end.0,
            file,
            at,
            "the scrub found damaged records; {ADVICE}"
        );
    }
}

/// Logs that a shard's journal has failed, and what to do about it.
pub fn report_failed_journal(shard: ShardId, error: Option<DiskError>) {
    let remedy = match error.is_some_and(|it| it.is_out_of_space()) {
        true => "the disk is full, so free some space, and run 'thalweg doctor'",
        false => "check the disk (dmesg, smartctl)",
    };
    thalweg_base::error!(
        ?error,
        "the journal of shard {shard} has failed: its partitions have no leader until a restart; \
         {remedy}"
    );
}

/// Logs that this shard has records of a partition that is missing from the metadata.
pub fn report_lost_metadata(shard: ShardId, stream: StreamId) {
    thalweg_base::error!(
        shard = %shard,
        stream = stream.0,
        "this shard holds records of a topic that the metadata does not know: the last changes \
         of the metadata, in the journal of shard 0, are lost or cannot be read. Nothing was \
         deleted; the broker stops. Copy the data directory to another disk, check the device of \
         shard 0 (dmesg, smartctl), and start again: the error may have been temporary. If it is \
         not, restore the directories of all shards from one backup"
    );
}

/// Logs that this shard has records of a partition that the cluster's metadata does not have.
pub fn report_stray_records(shard: ShardId, stream: StreamId) {
    thalweg_base::error!(
        shard = %shard,
        stream = stream.0,
        "this shard holds records of a topic that the cluster does not know: this node was \
         started without --peers for a time, or most disks of the others were put back to an \
         older state. Nothing was deleted; the broker stops. To bring the node back, keep this \
         data directory elsewhere and start the node on an empty one: it catches up from the \
         others, except for partitions that have no other replica"
    );
}

/// Logs, at startup, the partitions whose last complete replica was on this node's lost disk.
pub fn report_lost_partitions(node: NodeId, metadata: &Metadata) {
    let locations = metadata.topics().flat_map(|topic| topic.partitions());
    let lost = locations.filter(|it| metadata.holds(node, *it) && metadata.is_lost(*it));
    let lost: Vec<StreamId> = lost.map(|it| it.stream).collect();
    if !lost.is_empty()
        && let Some(partitions) = list(&lost, &names(metadata))
    {
        thalweg_base::error!(
            partitions,
            "no replica of these partitions is known to have all of their records, so they have no \
             leader: if a disk was not mounted, restart the node with it; otherwise 'thalweg \
             cluster elect' and 'thalweg cluster set-aside list' show which records are left"
        );
    }
}

/// Logs that the node starts although the tail of the metadata log may be lost.
pub fn report_lost_changes() {
    thalweg_base::error!(
        "damage on disk may have destroyed the last changes of the metadata: see whether \
         topics and configurations that were changed in the last minute before the stop are \
         as they should be"
    );
}

fn report_one(damage: &Damage, names: &BTreeMap<StreamId, String>, advice: &str) {
    let offsets = damage.streams.iter().map(|(stream, end, next)| {
        let name = name_of(*stream, names);
        format!("{name} offsets {} to {}", end.0, next.0 - 1)
    });
    let offsets: Vec<String> = offsets.take(NAMED_MAX).collect();
    thalweg_base::error!(
        file = format!("{:08}.journal", damage.file.0),
        at = damage.at.0,
        gone = damage.gone,
        groups = damage.last.0 - damage.first.0 + 1,
        missing = offsets.join(", "),
        "acknowledged records in the journal are damaged; {advice}"
    );
}

fn names(metadata: &Metadata) -> BTreeMap<StreamId, String> {
    let topics = metadata.topics();
    let locations = topics.flat_map(|topic| {
        let locations = (0..).zip(topic.partitions_from(0));
        locations.map(|(number, location)| (location.stream, format!("{}-{number}", topic.name)))
    });
    locations.collect()
}

fn name_of(stream: StreamId, names: &BTreeMap<StreamId, String>) -> String {
    match names.get(&stream) {
        Some(name) => name.clone(),
        None => format!("stream {} (its topic was deleted)", stream.0),
    }
}

/// Formats the first `NAMED_MAX` partition names and a count of the rest; `None` if empty.
fn list(streams: &[StreamId], names: &BTreeMap<StreamId, String>) -> Option<String> {
    let named = streams.iter().take(NAMED_MAX);
    let mut listed: Vec<String> = named.map(|stream| name_of(*stream, names)).collect();
    if streams.len() > NAMED_MAX {
        listed.push(format!("{} more", streams.len() - NAMED_MAX));
    }
    (!listed.is_empty()).then(|| listed.join(", "))
}
