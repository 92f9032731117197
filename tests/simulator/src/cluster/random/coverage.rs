//! The faults and events that any long range of seeds must reach.

use super::{balance, copies, members, mixed_shards, moves, operator, racks, restored_metadata};
use super::{dead_nodes, healing, mirrored, secured, separate, shard_moves, upgrade};
use thalweg_base::scale::Limit;
use thalweg_runtime::sim::Tally;

/// A run of fewer seeds need not reach any event.
pub const SEEDS_MIN: u64 = 500;

/// The tables of `Limit::TABLES`, each with the event of a run in which it has overflowed.
pub const OVERFLOWS: [(Limit, &str); 2] = [
    (Limit::Refusals, "overflow: refused batches"),
    (Limit::DamagedRanges, "overflow: damaged ranges"),
];

/// The faults and events that no feature's module lists.
const EVENTS: &[&str] = &[
    "admin: cluster minimum changed",
    "admin: cluster retention changed",
    "admin: partitions added",
    "admin: preferred leaders elected",
    "admin: records deleted",
    "admin: replicas added",
    "admin: topic created",
    "admin: topic created again",
    "admin: topic deleted",
    "admin: topic minimum changed",
    "admin: unclean election",
    "check: acknowledged record is flushed",
    "check: keys of a compacted replica",
    super::lag::CHECKED,
    "check: last commit damaged",
    "check: links reset",
    "check: links saturated",
    "check: offset of a deleted topic",
    "check: offset of a transaction",
    "check: placement",
    "check: status against writes",
    "cluster: 1 node",
    "cluster: 7 nodes",
    "cluster: 8 shards",
    "cluster: encrypted links",
    "cluster: grown from one node",
    "cluster: joined with fewer shards",
    "cluster: secured",
    "cluster: unequal shards",
    "event: record compacted away",
    "event: records lost by an unclean election",
    "event: records truncated",
    "event: snapshot on a running node",
    "event: tombstones compacted",
    "fault: bit flipped anywhere",
    "fault: bit flipped in a compacted partition",
    "fault: bit flipped in a record",
    "fault: disk emptied",
    "fault: disk full",
    "fault: disk hangs",
    "fault: disk rolled back",
    "fault: kill",
    "fault: link cut",
    "fault: link cut one way",
    "fault: link reset",
    "fault: link slow",
    "fault: nodes stop in turn",
    "fault: pause",
    "fault: planned stop",
    "fault: power cut",
    "fault: power cut of all nodes",
    "fault: restarts without a controller",
    "group: classic member synced",
    "group: share record accepted",
    "group: streams heartbeat",
    "producer: batch above 16 MiB",
    "producer: five requests in flight",
    "producer: old retry confirmed",
    "producer: requests in flight to two leaders",
    "producer: retriable error",
    "transaction: aborted",
    "transaction: aborted with a batch in flight",
    "transaction: committed, protocol 1",
    "transaction: committed, protocol 2",
    "transaction: epochs used up",
    "transaction: producer replaced",
    super::little_memory::REFUSED,
];

/// The faults and events of runs with relaxed topics.
const RELAXED_EVENTS: &[&str] = &[
    "admin: durability changed",
    "check: acknowledged record is only buffered",
    "check: move to a flushed set",
    "fault: power cut with relaxed topics",
];

/// The faults that only one focus injects.
const FOCUSED_EVENTS: &[&str] = &[
    "fault: kill during compaction",
    "fault: metadata delayed",
    "fault: node returns with fewer shards",
];

/// Returns the events of all features that `tally` lacks.
pub fn missed_events(tally: &Tally) -> Vec<&'static str> {
    let all = [
        EVENTS,
        RELAXED_EVENTS,
        FOCUSED_EVENTS,
        &OVERFLOWS.map(|(_, event)| event),
        balance::EVENTS,
        dead_nodes::EVENTS,
        healing::EVENTS,
        super::omitted_keys::EVENTS,
        super::sick_nodes::EVENTS,
        super::widths::EVENTS,
        members::EVENTS,
        mirrored::EVENTS,
        &[mixed_shards::MIXED, copies::CHECKED, upgrade::UPGRADED],
        moves::EVENTS,
        &racks::EVENTS,
        restored_metadata::EVENTS,
        secured::EVENTS,
        separate::EVENTS,
        shard_moves::EVENTS,
    ];
    let all = all
        .iter()
        .chain(operator::EVENTS)
        .copied()
        .flatten()
        .copied();
    all.filter(|event| tally.count(event) == 0).collect()
}
