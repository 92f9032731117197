//! The faults and events that a long range of seeds must reach. Some occur only with a focus or
//! with relaxed topics, which not every range has.

use super::balance::{self, Operator};
use super::focus::Focus;
use super::members;
use super::mixed_shards;
use super::moves::{self, Mover};
use super::racks::{self, RACK_SEEDS};
use super::scenario::Relaxed;
use super::{separate, shard_moves};

/// A run of fewer seeds need not reach any event.
const SEEDS_MIN: usize = 500;

/// The faults and events of runs without a focus.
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
    "cluster: small limits",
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
    "transaction: producer replaced",
];

/// The faults and events of runs with relaxed topics.
const RELAXED_EVENTS: &[&str] = &[
    "admin: durability changed",
    "check: acknowledged record is only buffered",
    "check: move to a flushed set",
    "fault: power cut with relaxed topics",
];

/// The faults that only one focus injects.
const FOCUSED_EVENTS: [(Focus, &str); 2] = [
    (Focus::DamagedCompaction, "fault: kill during compaction"),
    (Focus::FewerShards, "fault: node returns with fewer shards"),
];

/// Returns the events for which `seeds` has enough runs of the right kind.
pub fn expected_events(seeds: &[u64]) -> Vec<&'static str> {
    let mut events = Vec::new();
    if seeds.len() < SEEDS_MIN {
        return events;
    }
    let with_focus = |focus| seeds.iter().filter(move |it| Focus::of(**it) == focus);
    if with_focus(None).count() >= SEEDS_MIN * 3 / 4 {
        events.extend(EVENTS);
    }
    let relaxed = with_focus(None).filter(|it| Relaxed::is_drawn(**it));
    if relaxed.count() >= SEEDS_MIN / 5 {
        events.extend(RELAXED_EVENTS);
    }
    if seeds.iter().filter(|it| Operator::is_drawn(**it)).count() >= SEEDS_MIN / 5 {
        events.extend(balance::EVENTS);
    }
    if seeds.iter().filter(|it| Mover::is_drawn(**it)).count() >= SEEDS_MIN / 5 {
        events.extend(moves::EVENTS);
    }
    if seeds.iter().filter(|it| members::is_drawn(**it)).count() >= SEEDS_MIN / 2 {
        events.extend(members::EVENTS);
    }
    if seeds.iter().all(|it| mixed_shards::is_drawn(*it)) {
        events.push(mixed_shards::MIXED);
    }
    if seeds.iter().filter(|it| separate::is_drawn(**it)).count() >= SEEDS_MIN / 5 {
        events.extend(separate::EVENTS);
    }
    if seeds.iter().all(|it| shard_moves::SEEDS.contains(it)) {
        events.extend(shard_moves::EVENTS);
    }
    if seeds.iter().all(|it| RACK_SEEDS.contains(it)) {
        events.retain(|event| *event != "check: placement");
        events.extend(racks::EVENTS);
    }
    for (focus, event) in FOCUSED_EVENTS {
        if with_focus(Some(focus)).count() >= SEEDS_MIN / 100 {
            events.push(event);
        }
    }
    events
}

#[test]
fn a_range_of_seeds_must_reach_only_the_events_of_its_kinds_of_runs() {
    let expected = |first: u64| expected_events(&Vec::from_iter(first..first + 500));
    let focused = FOCUSED_EVENTS.map(|(_, event)| event);

    assert_eq!(expected(500), EVENTS);
    assert_eq!(expected(1_500_000), focused[..1]);
    assert_eq!(expected(1_700_000), [EVENTS, RELAXED_EVENTS].concat());
    assert_eq!(
        expected(20_000_000),
        [
            EVENTS,
            RELAXED_EVENTS,
            balance::EVENTS,
            moves::EVENTS,
            members::EVENTS,
            &[mixed_shards::MIXED],
            separate::EVENTS,
            shard_moves::EVENTS,
            &focused
        ]
        .concat()
    );
    assert!(expected_events(&[1, 2, 3]).is_empty());
}
