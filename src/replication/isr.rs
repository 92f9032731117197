//! The leader's decisions about a set: when its high watermark advances, and when the controller is
//! asked to expand or shrink its ISR.
//!
//! A node that shuts down does not wait for a slow follower: half a second after another follower
//! has all records, it removes the slow one from the ISR. It waits up to 8 s for a first complete
//! follower, but only a second without a controller.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::Frame;
use super::leader::{LeaderState, Phase};
use super::replicator::{IsrChange, Link, Replicator, Role, ShardStorage};
use super::second_copy::FollowerProgress;
use thalweg_base::liveness::LINK_LOST_MAX;
use thalweg_base::{NodeId, Now, Ticks};
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::{CopyNumber, Sequence};

impl LeaderState {
    /// Collects the followers' progress, and commits the records that all awaited replicas have
    /// (Kafka's `maybeIncrementLeaderHW`).
    #[inline]
    fn update_high_watermark(
        &mut self,
        flushed: Sequence,
        links: &BTreeMap<NodeShard, Link>,
        storage: &mut ShardStorage<'_>,
    ) {
        let (set, partitions) = (self.set.id, &mut *storage.partitions);
        for peer in self
            .set
            .replicas()
            .filter(|it| Some(it.node) != self.set.leader)
        {
            if let Some(reached) = links.get(&peer).and_then(|it| it.sending.flushed(set)) {
                let highest = self.reached.entry(peer.node).or_default();
                *highest = reached.max(*highest);
            }
        }
        if self.maybe_advance_high_watermark(flushed) {
            partitions.commit_set(set, self.high_watermark);
        }
        if self.set.is_relaxed {
            let followers = self.awaited_followers();
            let copies = followers.map(|node| buffered(links, self.set.replica(*node), set));
            let local = partitions
                .last_led_copy()
                .min(storage.journal.stored_copy());
            if self.commit_copies(copies.fold(local, CopyNumber::min)) {
                partitions.commit_copies(set, self.committed_copy);
            }
        }
    }

    /// Returns a proposal to expand the ISR by a follower that has caught up, is not shutting down
    /// or kept out, and would not delay a planned leader change (Kafka's `maybeExpandIsr`).
    fn maybe_expand_isr(
        &mut self,
        links: &BTreeMap<NodeShard, Link>,
        leaving: &BTreeSet<NodeId>,
    ) -> Option<IsrChange> {
        let may_join = |node: &NodeId| {
            // While the high watermark stands still, a stalled follower has reached it too.
            let link = || links.get(&self.set.replica(*node));
            !self.is_in_maximal_isr(*node)
                && !leaving.contains(node)
                && !self.kept_out.contains(node)
                && !self.delays_transfer(*node)
                && has_caught_up(self, links, *node)
                && link().is_some_and(|it| !it.sending.has_timed_out)
        };
        let node = self.set.nodes.iter().copied().find(may_join)?;
        self.propose_isr_expansion(node)
    }
}

impl Replicator {
    /// Updates each set that this shard leads, after a flush or an acknowledgement.
    pub(super) fn on_progress(&mut self, storage: &mut ShardStorage<'_>) {
        let flushed = storage.journal.flushed();
        for set in &self.active {
            let Some(Role::Leads(state)) = self.roles.get_mut(set) else {
                continue;
            };
            state.update_high_watermark(flushed, &self.links, storage);
            self.proposals.extend(state.maybe_propose_move());
            self.proposals.extend(state.maybe_propose_transfer());
            if !state.set.has_full_isr() {
                state.second_copy.has_leader_acks = storage.partitions.has_leader_acks(*set);
                let change = state.maybe_expand_isr(&self.links, &self.leaving);
                self.proposals.extend(change);
            }
        }
    }

    /// Handles the controller's rejection of an ISR change. `tick` retries it if it is still
    /// needed.
    pub fn on_isr_change_rejected(&mut self, change: IsrChange) {
        let (IsrChange::Expand { set, .. }
        | IsrChange::Shrink { set, .. }
        | IsrChange::Distrust { set, .. }
        | IsrChange::Resign { set, .. }
        | IsrChange::StepDown { set, .. }
        | IsrChange::Transfer { set, .. }
        | IsrChange::MoveTopic { set, .. }) = change;
        if let IsrChange::StepDown { epoch, .. } = change {
            self.resignations.stepped_down.remove(&(set, epoch));
        }
        let Some(Role::Leads(state)) = self.roles.get_mut(&set) else {
            return;
        };
        match change {
            IsrChange::Expand { version, node, .. } if version == state.set.version => {
                state.is_refused = true;
                state.pending_isr.remove(&node);
            }
            IsrChange::Shrink { version, .. } | IsrChange::Transfer { version, .. }
                if version == state.set.version =>
            {
                state.is_refused = true
            }
            IsrChange::Resign { epoch, .. } if epoch == state.set.epoch => state.is_refused = true,
            IsrChange::MoveTopic { version, .. } if version == state.set.version => {
                state.topic_move = None
            }
            _ => {}
        }
    }

    /// Shrinks ISRs, retries failed log reconciliations, and sends high watermarks to followers.
    /// Called several times per second.
    pub fn tick(&mut self, now: Now) {
        self.inputs += 1;
        let is_due = self.offline.is_due(now.ticks);
        for Link { sending, .. } in self.links.values_mut() {
            sending.has_timed_out = sending.is_lagging(None, now.ticks);
        }
        let mut to_reconcile = Vec::new();
        let mut roles = std::mem::take(&mut self.roles);
        for (id, role) in &mut roles {
            let Role::Leads(state) = role else { continue };
            if std::mem::take(&mut state.is_refused) {
                state.proposed_version = None;
            }
            let set = state.set.clone();
            for peer in set.replicas().filter(|it| Some(it.node) != set.leader) {
                let link = self.links.get(&peer).filter(|link| link.is_up);
                let is_idle = link.is_some_and(|link| !link.sending.sets.contains_key(id));
                let may_begin = || match self.offline.contains(peer) {
                    true => is_due,
                    false => !state.is_backing_off(peer.node, now.ticks),
                };
                if is_idle && may_begin() {
                    to_reconcile.push((*id, peer));
                }
                self.maybe_shrink_isr(state, peer, now.ticks);
            }
            self.resign_if_isolated(state, now.ticks);
            if self.leaving.contains(&self.local_node) {
                let can_lead = |node| {
                    self.live.contains(&node) && is_live(&self.links, set.replica(node), *id)
                };
                let change = state.maybe_remove_slow_follower(can_lead, now.ticks);
                self.proposals.extend(change);
            }
        }
        self.roles = roles;
        for (set, peer) in to_reconcile {
            self.start_reconciliation(set, peer);
        }
    }

    /// Proposes to shrink the ISR if this follower lags, is disconnected or has lost records
    /// (Kafka's `maybeShrinkIsr`). Also sends the follower the current high watermark.
    fn maybe_shrink_isr(&mut self, state: &mut LeaderState, peer: NodeShard, now: Ticks) {
        let node = peer.node;
        let (set, epoch, group) = (state.set.id, state.set.epoch, state.high_watermark);
        let is_live = is_live(&self.links, peer, set);
        let is_available = self.live.contains(&node) && !self.leaving.contains(&node);
        state.track_rejoining(node, is_live && is_available, now);
        if is_live {
            state.unready.remove(&node);
            if state.sent_watermarks.insert(node, group) != Some(group) {
                self.out.push(peer, Frame::Committed { set, epoch, group });
            }
        } else {
            state.unready.entry(node).or_insert(now);
        }
        if !state.set.may_lead(node) || has_caught_up(state, &self.links, node) {
            state.incomplete.remove(&node);
        }
        let link = self.links.get(&peer);
        let mut unready = state.unready.get(&node).copied();
        if let Some(failed) = state.failed.get(&node) {
            if link.is_some_and(|it| it.sending.flushed(set).is_some()) {
                state.failed.remove(&node);
            } else {
                unready = Ticks::earliest([unready, failed.lags_since()]);
            }
        }
        let progress = FollowerProgress {
            sending: link.map(|it| &it.sending),
            is_catching_up: !is_live,
            fails_since: state.failed.get(&node).and_then(|it| it.lags_since()),
        };
        state.second_copy.tick(node, progress, now);
        let is_lagging = link.is_none_or(|it| is_lagging(it, unready, now));
        // Shrinking the ISR does not help a leader whose own storage is offline.
        let is_offline = self.offline.contains(self.direct(self.local_node));
        let is_out_of_sync = is_lagging && state.set.is_in_sync(node) && !is_offline;
        if is_out_of_sync || state.incomplete.contains(&node) {
            self.proposals.extend(state.propose_isr_shrink(node));
        }
    }
}

/// Returns true if the follower is sent every new entry of the set.
fn is_live(links: &BTreeMap<NodeShard, Link>, peer: NodeShard, set: SetId) -> bool {
    let phase = links
        .get(&peer)
        .and_then(|link| link.sending.sets.get(&set));
    matches!(phase, Some(Phase::Live(_)))
}

/// Returns the leader's write buffer position up to which the follower has the set's entries.
fn buffered(links: &BTreeMap<NodeShard, Link>, peer: NodeShard, set: SetId) -> CopyNumber {
    let link = links.get(&peer);
    link.map_or(CopyNumber(0), |link| link.sending.buffered(set))
}

/// Returns true if the follower has all records up to the high watermark.
pub(super) fn has_caught_up(
    state: &LeaderState,
    links: &BTreeMap<NodeShard, Link>,
    node: NodeId,
) -> bool {
    let (reached, peer) = (state.reached.get(&node), state.set.replica(node));
    let has_copies = buffered(links, peer, state.set.id) >= state.committed_copy;
    reached.is_some_and(|it| *it >= state.high_watermark)
        && has_copies
        && is_live(links, peer, state.set.id)
}

/// Returns true if a follower has blocked the high watermark for too long. `unready` is the start
/// time of its current log reconciliation or catch-up.
fn is_lagging(link: &Link, unready: Option<Ticks>, now: Ticks) -> bool {
    if link.is_up {
        link.sending.is_lagging(unready, now)
    } else {
        now.since(link.since) >= LINK_LOST_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::Sending;
    use thalweg_base::ShardId;
    use thalweg_cluster::{ReplicaSet, SetKind};
    use thalweg_log::LeaderEpoch;

    /// Commits two unflushed entries without a follower that has all flushed ones. Returns whether
    /// the follower may join the ISR after it has acknowledged `frames` of the two.
    fn joins_after(frames: u64) -> bool {
        let (id, nodes) = (SetId(0), vec![NodeId(1), NodeId(2)]);
        let mut set = ReplicaSet::new(id, ShardId(0), nodes, SetKind::default(), LeaderEpoch(1));
        set.is_relaxed = true;
        let follower = set.in_sync.remove(1);
        let mut state = LeaderState::new(set.into());
        assert!(state.maybe_advance_high_watermark(Sequence(5)));
        state.reached.insert(follower, Sequence(5));
        let mut sending = Sending::new(Sequence(5));
        sending.sets.insert(id, Phase::Live(Sequence(5)));
        for number in 1..=2 {
            sending.copies.last_frame = number;
            sending.copies.on_sent(CopyNumber(number));
            assert!(state.commit_copies(CopyNumber(number)));
        }

        sending.copies.on_acknowledged(frames);

        let link = Link {
            is_up: true,
            has_reported_logs: false,
            since: Ticks(0),
            sending,
            receiving: Default::default(),
        };
        let links = BTreeMap::from([(state.set.replica(follower), link)]);
        state.maybe_expand_isr(&links, &BTreeSet::new()).is_some()
    }

    #[test]
    fn a_follower_joins_a_relaxed_isr_only_with_all_unflushed_committed_entries() {
        assert_eq!([0, 1, 2].map(joins_after), [false, false, true]);
    }
}
