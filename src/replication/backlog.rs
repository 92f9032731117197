//! Keeps the backlog of a demoted follower in the leader's journal, and not on its link.
//!
//! A link delivers frames in order, so whatever is queued for a slow disk delays every later frame.
//! If 26 MB wait for a disk that writes 1 MB/s and a second node fails, even an empty set would
//! need 26 s to take the demoted node into its ISR. So once a link is backed up, the partitions
//! that do not need that node go back to catch-up, which has little in flight and can be reordered:
//! internal topics first, and then the sets that lack least.

use std::collections::BTreeMap;

use super::leader::{CatchUpPriority, Phase, Sending};
use super::replicator::{Link, Replicator, Role, ShardStorage};
use super::sending::catch_up_read_bytes;
use thalweg_base::{NodeId, Span, Ticks, is_planted};
use thalweg_cluster::NodeShard;
use thalweg_journal::{Journal, StreamId, TailGroup};
use thalweg_log::Offset;

/// A link is backed up if its oldest frame has waited this long for its acknowledgement.
const QUEUE_AGE_MAX: Span = Span::millis(500);
/// How often the sets are ranked by what the follower lacks, which visits all their partitions.
const RANK_INTERVAL: Span = Span::millis(250);

impl Sending {
    /// Returns true if the follower takes records more slowly than they are sent. A queue that is
    /// smaller than one catch-up read would not get shorter by catch-up.
    #[inline]
    fn is_backed_up(&self, now: Ticks) -> bool {
        self.unacknowledged_bytes > catch_up_read_bytes()
            && (self.waits_since())
                .is_some_and(|it| now.since(it + self.link_delay) > QUEUE_AGE_MAX)
    }
}

impl Replicator {
    /// Leaves to catch-up those entries of a write group that a backed-up follower is not needed
    /// for. Call before the group is sent.
    #[inline]
    pub(super) fn defer_entries(
        &mut self,
        peer: NodeShard,
        group: TailGroup<'_>,
        storage: &ShardStorage<'_>,
        now: Ticks,
    ) {
        let Some(Link { sending, .. }) = self.links.get_mut(&peer) else {
            return;
        };
        if !sending.is_backed_up(now) || is_planted("a backlog waits on the link") {
            return;
        }
        for head in group.entries().map(|entry| entry.head) {
            let Some(set) = storage.partitions.set_of(head.stream) else {
                continue;
            };
            let Some(Role::Leads(state)) = self.roles.get(&set) else {
                continue;
            };
            let may_wait = state.kept_out.contains(&peer.node)
                && !state.is_in_maximal_isr(peer.node)
                && !state.set.kind.is_internal
                && !storage.partitions.was_truncated(&head);
            let Some(phase) = sending.sets.get_mut(&set).filter(|_| may_wait) else {
                continue;
            };
            if matches!(phase, Phase::Live(_)) {
                *phase = Phase::Filling(BTreeMap::new());
            }
            if let Phase::Filling(behind) = phase {
                behind.entry(head.stream).or_insert(head.first.into());
                (sending.needs_catch_up, sending.has_deferred) = (true, true);
            }
        }
    }

    /// Returns true if a set that this shard leads keeps the node out of its ISR.
    pub(super) fn keeps_out(&self, node: NodeId) -> bool {
        let mut roles = self.roles.values();
        roles.any(|role| matches!(role, Role::Leads(state) if state.kept_out.contains(&node)))
    }

    /// Updates `Sending::lacking`, if that is due.
    pub(super) fn rank_needed_sets(&mut self, peer: NodeShard, journal: &Journal, now: Ticks) {
        let Some(Link { sending, .. }) = self.links.get_mut(&peer) else {
            return;
        };
        if now.since(sending.ranked_at) < RANK_INTERVAL {
            return;
        }
        let ranks = sending.sets.iter().filter_map(|(set, phase)| {
            let (Phase::Filling(behind), Role::Leads(state)) = (phase, self.roles.get(set)?) else {
                return None;
            };
            let is_needed = state.priority_of(peer.node) == CatchUpPriority::Needed;
            let bytes = (behind.iter()).map(|(stream, from)| bytes_from(journal, *stream, *from));
            is_needed.then(|| (*set, bytes.sum()))
        });
        (sending.lacking, sending.ranked_at) = (ranks.collect(), now);
    }
}

/// Estimates the bytes of a partition from an offset on, by the average size of its records.
fn bytes_from(journal: &Journal, stream: StreamId, from: Offset) -> u64 {
    let Some((start, end)) = journal.range(stream) else {
        return 0;
    };
    let (start, end) = (Offset::from(start), Offset::from(end));
    let record_bytes = (journal.stream_bytes(stream).0).div_ceil(end.0.abs_diff(start.0).max(1));
    record_bytes * end.0.abs_diff(from.clamp(start, end).0)
}
