//! Starts the moves of a plan a few at a time, and follows them to their end.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use super::protocol::PlannedMove;
use crate::command::Command;
use crate::metadata::Metadata;
use crate::replicas::{ReplicaSet, SetKind};
use crate::topic::{PartitionLocation, Topic};
use thalweg_base::limits::REASSIGNED_AT_ONCE_MAX;
use thalweg_base::{NodeId, Span, Ticks};

/// The most moves that start together, and the time until the next do. Each change of a set costs
/// its producers a retry, and every shard some work.
const SLICE_MOVES_MAX: usize = 8;
const SLICE_INTERVAL: Span = Span::millis(200);
/// The most partitions that a node sends or receives at a time.
pub(super) const NODE_MOVES_MAX: usize = 8;
/// Their most bytes. A larger partition moves alone.
pub(super) const NODE_BYTES_MAX: u64 = 1 << 30;
/// How far a slice looks for moves whose nodes are not busy.
const LOOKAHEAD_MAX: usize = 1_000;
/// The least time without progress after which the rate doubles.
const STALL_MIN: Span = Span::seconds(30);

/// The partitions and bytes that each node is sending or receiving.
#[derive(Default)]
struct Busy(BTreeMap<NodeId, (usize, u64)>);

impl Busy {
    fn add(&mut self, nodes: impl Iterator<Item = NodeId>, count: usize, bytes: u64) {
        for node in nodes {
            let busy = self.0.entry(node).or_default();
            *busy = (busy.0 + count, busy.1.saturating_add(bytes));
        }
    }

    fn admits(&self, it: &PlannedMove) -> bool {
        let is_free = |(count, bytes): &(usize, u64)| {
            let is_small = *bytes == 0 || bytes.saturating_add(it.bytes) <= NODE_BYTES_MAX;
            *count < NODE_MOVES_MAX && is_small
        };
        involved(it).all(|node| self.0.get(&node).is_none_or(is_free))
    }
}

/// Returns the nodes that receive a copy, and the one that sends it.
fn involved(it: &PlannedMove) -> impl Iterator<Item = NodeId> + '_ {
    let sender = it.added().next().and(it.from.first().copied());
    it.added().chain(sender)
}

#[derive(Debug, Default)]
pub(super) struct Moves {
    pub queue: VecDeque<PlannedMove>,
    /// The moves in progress that this controller has started.
    pub started: Vec<PlannedMove>,
    next_slice: Ticks,
    /// The last time at which a move started or ended, or the rate doubled.
    progress_at: Ticks,
    doublings: u32,
}

impl Moves {
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.started.is_empty()
    }

    /// Forgets the moves that have ended, that were changed, or that wait for a node to return.
    pub fn follow(&mut self, metadata: &Metadata, now: Ticks) {
        let before = self.started.len();
        self.started.retain(|it| {
            let set = find(metadata, it).and_then(|(_, location)| metadata.set(location.set?));
            set.is_some_and(|set| set.target() == it.to && is_advancing(metadata, set))
        });
        if self.started.len() < before {
            self.note_progress(now);
        }
    }

    pub fn note_progress(&mut self, now: Ticks) {
        (self.progress_at, self.doublings) = (now, 0);
    }

    /// Returns the rate for the moves in progress. A replica never catches up at a rate below that
    /// of its new records, so the rate doubles whenever the moves take twice the expected time.
    pub fn rate(&mut self, configured: u64, now: Ticks) -> u64 {
        let rate = |doublings: u32| configured.saturating_mul(1 << doublings).max(1);
        let largest = self.started.iter().map(|it| it.bytes).max();
        let bytes = largest.unwrap_or(0).max(NODE_BYTES_MAX);
        let seconds = (2 * bytes / rate(self.doublings)).min(1 << 30);
        if now.since(self.progress_at) >= Span::seconds(seconds).max(STALL_MIN) {
            (self.progress_at, self.doublings) = (now, (self.doublings + 1).min(16));
        }
        rate(self.doublings)
    }

    /// Returns the commands that start the next moves.
    pub fn start_slice(&mut self, metadata: &Metadata, now: Ticks) -> Vec<Command> {
        if self.queue.is_empty() || now < self.next_slice {
            return Vec::new();
        }
        self.next_slice = now + SLICE_INTERVAL;
        let mut busy = self.busy(metadata);
        let (mut slice, mut deferred) = (Vec::new(), Vec::new());
        let mut follows_copy = self.started.iter().any(PlannedMove::is_copy);
        for _ in 0..LOOKAHEAD_MAX {
            // A change of the leader waits for the copies that precede it in the plan.
            let is_due = |it: &mut PlannedMove| {
                slice.len() < SLICE_MOVES_MAX && (it.is_copy() || !follows_copy)
            };
            let Some(it) = self.queue.pop_front_if(is_due) else {
                break;
            };
            follows_copy |= it.is_copy();
            if !busy.admits(&it) {
                deferred.push(it);
            } else if is_current(metadata, &it) {
                busy.add(involved(&it), 1, it.bytes);
                slice.push(it);
            }
        }
        (deferred.into_iter().rev()).for_each(|it| self.queue.push_front(it));
        if self.started.is_empty() && !slice.is_empty() {
            self.note_progress(now);
        }
        slice.sort_by_key(window);
        let windows = slice.chunk_by(|one, next| window(one) == window(next));
        let commands = windows
            .filter_map(|it| reassignment(metadata, it))
            .collect();
        self.started.extend(slice);
        commands
    }

    /// Counts partitions by the metadata, which also has the moves of an earlier controller.
    fn busy(&self, metadata: &Metadata) -> Busy {
        let mut busy = Busy::default();
        let sets = metadata.sets_with_partitions();
        for set in sets.filter(|set| is_advancing(metadata, set)) {
            let count = metadata.set_load(set.id) as usize;
            let sender = set.former().first().copied();
            busy.add(set.adding().into_iter().chain(sender), count, 0);
        }
        for it in &self.started {
            busy.add(involved(it), 0, it.bytes);
        }
        busy
    }
}

/// Returns true for a reassignment that can end without any node returning.
pub(super) fn is_advancing(metadata: &Metadata, set: &ReplicaSet) -> bool {
    set.is_reassigning()
        && set.leader.is_some()
        && set.target().iter().all(|node| metadata.is_working(*node))
}

/// Returns the commands that cancel moves to a shard whose disk is full, has failed or hangs. Such
/// a move cannot end, and its partial copy takes space that the shard's other partitions need.
pub(super) fn cancellations(metadata: &Metadata) -> Vec<Command> {
    let is_stuck = |set: &&Arc<ReplicaSet>| {
        let is_offline = |node: NodeId| {
            metadata.is_storage_offline(node, set.shard_on(node)) && !set.is_in_sync(node)
        };
        set.is_reassigning() && set.leader.is_some() && set.adding().into_iter().any(is_offline)
    };
    let stuck = metadata.sets_with_partitions().filter(is_stuck);
    let commands = stuck.flat_map(|set| {
        metadata.topics().flat_map(move |topic| {
            let locations = topic.partitions_in(move |id| id == set.id);
            locations.map(move |location| Command::Reassign {
                id: topic.id,
                first: location.partition,
                replicas: vec![None],
                kind: set.kind.clone(),
            })
        })
    });
    commands.take(SLICE_MOVES_MAX).collect()
}

fn find<'a>(metadata: &'a Metadata, it: &PlannedMove) -> Option<(&'a Topic, PartitionLocation)> {
    let topic = metadata.topic_by_id(it.id)?;
    Some((topic, topic.partition(it.partition)?))
}

/// Returns true if the partition is as it was when its move was planned.
fn is_current(metadata: &Metadata, it: &PlannedMove) -> bool {
    find(metadata, it).is_some_and(|(_, location)| {
        metadata.target_of(location) == it.from && metadata.check_replicas(location, &it.to).is_ok()
    })
}

/// Returns the topic and the first partition of the command that has this move. Each change
/// holds the whole topic, so moves of nearby partitions share one.
fn window(it: &PlannedMove) -> (Uuid, u32) {
    let offset = it.partition % REASSIGNED_AT_ONCE_MAX as u32;
    (it.id, it.partition - offset)
}

/// Returns the command for the moves of one window. Its other partitions keep their replicas.
fn reassignment(metadata: &Metadata, moves: &[PlannedMove]) -> Option<Command> {
    let (id, first) = window(moves.first()?);
    let topic = metadata.topic_by_id(id)?;
    let mut min_in_sync = 1;
    let list = |location: PartitionLocation| {
        let Some(it) = moves.iter().find(|it| it.partition == location.partition) else {
            return Some(metadata.target_of(location).to_vec());
        };
        let set = location.set.and_then(|set| metadata.set(set));
        min_in_sync = min_in_sync.max(set.map_or(1, |set| set.kind.min_in_sync));
        Some(it.to.clone())
    };
    let locations = topic.partitions_from(first).take(REASSIGNED_AT_ONCE_MAX);
    let replicas = locations.map(list).collect();
    let kind = SetKind {
        min_in_sync,
        is_internal: topic.is_internal(),
    };
    Some(Command::Reassign {
        id,
        first,
        replicas,
        kind,
    })
}
