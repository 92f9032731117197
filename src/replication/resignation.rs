//! A leader whose records reach no follower resigns, if the followers could commit without it.
//!
//! Its links say little: with a wrong MTU they carry every small frame, time out on the first large
//! one, and come back at once. So the time adds up over links, until a large frame is acknowledged.
//!
//! Such a node may not receive the controller's decision either. So it stops leading when it asks,
//! which sends its clients to the other nodes, and leads again only if the controller refuses.

use std::collections::BTreeSet;

use super::leader::LeaderState;
use super::replicator::{IsrChange, Link, Replicator};
use thalweg_base::liveness::{ISOLATION_MAX, PEER_TICK};
use thalweg_base::{NodeId, Span, Ticks, is_planted};
use thalweg_cluster::{ReplicaSet, SetId};
use thalweg_log::LeaderEpoch;

/// A follower that acknowledges no pending frame for this long is stalled.
const STALLED_MIN: Span = Span::millis(250);
/// The wait doubles after each resignation, up to 96 s, because the next leader may be no better.
const DOUBLINGS_MAX: u32 = 5;
/// It is as short as at first after this time without one.
const BACKOFF_RESET: Span = Span::seconds(200);

/// For how long no follower of a set has received records.
#[derive(Debug, Default)]
pub struct Isolation {
    stalled: Span,
    /// When `stalled` was last zero.
    since: Ticks,
    checked_at: Ticks,
}

impl Isolation {
    /// Adds the time since the last call if `is_stalled`, or starts again. Returns the sum.
    fn note(&mut self, is_over: bool, is_stalled: bool, now: Ticks) -> Span {
        let checked_at = std::mem::replace(&mut self.checked_at, now);
        if is_over || self.since == Ticks(0) {
            (self.stalled, self.since) = (Span(0), now);
        } else if is_stalled {
            // A pause of this process says nothing about its links.
            self.stalled.0 += now.since(checked_at).0.min(2 * PEER_TICK.0);
        }
        self.stalled
    }
}

/// The resignations of one shard.
#[derive(Debug, Default)]
pub struct Resignations {
    count: u32,
    last: Ticks,
    /// The leaderships that this shard has given up, until their sets have later epochs.
    pub stepped_down: BTreeSet<(SetId, LeaderEpoch)>,
}

impl Resignations {
    pub fn has_stepped_down(&mut self, set: &ReplicaSet) -> bool {
        (self.stepped_down).retain(|it| it.0 != set.id || it.1 == set.epoch);
        self.stepped_down.contains(&(set.id, set.epoch))
    }

    /// Returns for how long a leader must be isolated. The other nodes have already found a demoted
    /// one at fault.
    fn wait(&self, is_demoted: bool, now: Ticks) -> Span {
        let since = now.since(self.last);
        // The sets of one shard resign at about the same time.
        let earlier = self.count.saturating_sub(u32::from(since < ISOLATION_MAX));
        let doublings = if since < BACKOFF_RESET { earlier } else { 0 };
        Span((ISOLATION_MAX.0 << doublings.min(DOUBLINGS_MAX)) >> u32::from(is_demoted))
    }

    fn note(&mut self, now: Ticks) {
        let since = now.since(self.last);
        if self.count == 0 || since >= ISOLATION_MAX {
            self.count = if since < BACKOFF_RESET { self.count } else { 0 } + 1;
            self.last = now;
        }
    }
}

impl Replicator {
    /// Resigns if no follower receives records, and the followers could reach min ISR. Another
    /// member of the ISR or the ELR then leads (KIP-966).
    pub(super) fn resign_if_isolated(&mut self, state: &mut LeaderState, now: Ticks) {
        let set = &state.set;
        let is_fit = |node: &NodeId| {
            *node != self.local_node
                && self.live.contains(node)
                && !self.offline.contains(set.replica(*node))
        };
        let others = set.nodes.iter().copied().filter(is_fit);
        let links = others.clone().map(|it| self.links.get(&set.replica(it)));
        let since = state.isolation.since;
        let is_stalled = links.clone().all(|link| {
            let is_failing = |it: &Link| {
                it.sending.stalled_for(now) >= STALLED_MIN
                    || it.since > since && it.sending.flushed(set.id).is_none()
            };
            link.is_none_or(|it| {
                !it.is_up || is_failing(it) && !is_planted("a link counts as progress")
            })
        });
        let could_commit = others.clone().count() >= usize::from(set.min_isr());
        let checked_at = state.isolation.checked_at;
        let has_progress =
            (links.clone().flatten()).any(|it| it.sending.large_frame_at > checked_at);
        let is_over = !could_commit || has_progress || set.has_min_isr() && !is_stalled;
        let stalled = state.isolation.note(is_over, is_stalled, now);
        let wait = self.resignations.wait(state.is_demoted, now);
        let has_successor = others.clone().any(|node| set.may_lead(node));
        if !is_stalled || stalled < wait || !has_successor {
            return;
        }
        // A link that lasts may just be slow. The ISR shrinks by its timeouts if it is not.
        let have_links_failed = links.flatten().all(|it| it.since > since);
        if have_links_failed && self.is_at_fault(state) || !set.has_min_isr() {
            let (set, epoch) = (set.id, set.epoch);
            if self.resignations.stepped_down.insert((set, epoch)) {
                self.resignations.note(now);
                self.proposals.push(IsrChange::StepDown { set, epoch });
            }
        }
    }

    /// Returns whether the failed links to a set's followers point to this node.
    ///
    /// One link does not say which end is at fault. If it is the follower's, a resignation would
    /// leave the partition to that node alone. So the link to a second node must have failed too,
    /// or the controller must have named this node. Otherwise the ISR shrinks, as in Kafka.
    fn is_at_fault(&self, state: &LeaderState) -> bool {
        let is_slow = |node: &NodeId| state.slow_replicas.contains(node);
        let mut followers = (state.set.nodes.iter()).filter(|it| **it != self.local_node);
        let failed = (self.links.iter()).filter(|(_, link)| link.since > state.isolation.since);
        let mut nodes = BTreeSet::from_iter(failed.map(|(peer, _)| peer.node));
        nodes.retain(|it| *it != self.local_node && self.live.contains(it));
        !followers.all(is_slow) && (nodes.len() > 1 || is_slow(&self.local_node))
            || is_planted("a leader resigns for one failing link")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_after_each_resignation_but_not_for_each_set() {
        let (mut resignations, mut now) = (Resignations::default(), Ticks(0));
        let waits = [1, 20, 20, 20, 200].map(|seconds| {
            now = now + Span::seconds(seconds);
            let wait = resignations.wait(false, now);
            resignations.note(now);
            assert_eq!(resignations.wait(false, now), wait);
            resignations.note(now);
            wait
        });

        assert_eq!(waits, [3, 6, 12, 24, 3].map(Span::seconds));
    }
}
