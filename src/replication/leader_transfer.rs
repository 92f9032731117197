//! The leader's part in a planned leader change, which loses no `acks=1` record.
//!
//! When the metadata shows that another replica should lead, the leader acknowledges `acks=1`
//! records only once they are committed. It requests the transfer when the ISR has flushed all
//! earlier records. Appends are accepted throughout, so producers see no additional error.
//!
//! A leader that shuts down cannot wait for a slow follower. It shrinks the ISR by that follower if
//! another has all records. So whichever ISR member is elected has them, even in a failover.
//!
//! If it is the only live replica in the ISR, it waits for another to catch up. Meanwhile it
//! acknowledges nothing that the other lacks, or a slow one would never reach the log end.
//!
//! A refusal does not end this state, because it may be that of a resent request whose first copy
//! was committed. Only a new version of the set does.

use super::leader::LeaderState;
use super::replicator::{IsrChange, Replicator, Role, ShardStorage};
use thalweg_base::{NodeId, Span, Ticks, is_planted};
use thalweg_cluster::{Metadata, ReplicaSet};
use thalweg_journal::Sequence;

/// How long a leader that shuts down waits for the rest of the ISR after its first follower has all
/// records. Healthy followers differ by far less, and a shrink can pause writes with `acks=all`.
const SLOW_FOLLOWER_WAIT: Span = Span::millis(500);

/// How long a new leader keeps a set before it gives it back to the preferred replica. A consumer
/// of librdkafka that learns of the way back while it still leaves that replica stays with the
/// wrong broker for good (its pull request 5593). It has taken 0.9 s to leave.
const LEADS_MIN: Span = Span::seconds(2);

/// Returns the replicas of which one must join the ISR before the set's leader can hand over. There
/// are none if a member of the ISR can take over, or if no other replica is running.
pub fn awaited_successors(metadata: &Metadata, set: &ReplicaSet) -> Vec<NodeId> {
    let is_fit = |node: &NodeId| {
        Some(*node) != set.leader
            && metadata.is_live(*node)
            && !metadata.is_storage_offline(*node, set.shard_on(*node))
    };
    let is_needed = metadata.set_load(set.id) > 0 && !set.in_sync.iter().any(is_fit);
    if !is_needed || is_planted("a stop waits for no catch-up") {
        return Vec::new();
    }
    set.nodes.iter().copied().filter(is_fit).collect()
}

impl Replicator {
    /// Begins the transfers that have only waited for `LEADS_MIN`. Call on each tick.
    pub fn begin_late_transfers(
        &mut self,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
        now: Ticks,
    ) {
        for role in self.roles.values_mut() {
            if let Role::Leads(state) = role
                && !state.has_led_long
                && now.since(*state.leads_since.get_or_insert(now)) >= LEADS_MIN
            {
                state.has_led_long = true;
                state.update_transfer(metadata, storage);
            }
        }
    }
}

impl LeaderState {
    /// Begins the transfer if it is due. Call whenever the metadata of the set or of a node
    /// changes.
    pub fn update_transfer(&mut self, metadata: &Metadata, storage: &mut ShardStorage<'_>) {
        let is_early = !self.has_led_long && metadata.may_keep_leader(&self.set);
        if metadata.is_transfer_due(&self.set) && !is_early {
            if self.transfer_after.is_none() {
                storage.journal.seal();
                // A slow leader's backlog can take seconds, and only `acks=1` needs the wait.
                let is_slow = self.set.leader.is_some_and(|it| metadata.is_slow(it));
                let may_leave_backlog = is_slow && !storage.partitions.has_leader_acks(self.set.id);
                let newest = storage.journal.newest_staged();
                self.transfer_after = Some(if may_leave_backlog {
                    Sequence(0)
                } else {
                    newest
                });
            }
        } else if !self.has_requested_transfer {
            // A demotion has begun or ended, which changes no set.
            self.transfer_after = None;
        }
        self.successors = match self.set.leader.is_some_and(|it| metadata.is_leaving(it)) {
            true => awaited_successors(metadata, &self.set),
            false => Vec::new(),
        };
        let is_due = self.transfer_after.is_some() || !self.successors.is_empty();
        storage.partitions.delay_leader_acks(self.set.id, is_due);
    }

    /// Returns the request for the transfer, once every follower in the ISR has all records that
    /// may have been acknowledged. Unlike the high watermark, that also advances below min ISR.
    pub fn maybe_propose_transfer(&mut self) -> Option<IsrChange> {
        self.transfer_after?;
        if self.isr_followers().any(|node| self.delays_transfer(node)) {
            return None;
        }
        let (set, version) = (self.set.id, self.begin_proposal()?);
        self.has_requested_transfer = true;
        Some(IsrChange::Transfer { set, version })
    }

    /// Returns the proposal to shrink the ISR by a follower that alone delays the transfer. Call on
    /// each tick while this node shuts down. `can_lead` is true for a live, connected follower.
    pub fn maybe_remove_slow_follower(
        &mut self,
        can_lead: impl Fn(NodeId) -> bool,
        now: Ticks,
    ) -> Option<IsrChange> {
        self.transfer_after?;
        let is_ready = |node| can_lead(node) && !self.delays_transfer(node);
        let has_successor = self.isr_followers().any(is_ready);
        let since = has_successor.then(|| self.successor_ready_since.unwrap_or(now));
        self.successor_ready_since = since;
        if now.since(since?) < SLOW_FOLLOWER_WAIT || is_planted("a stop waits for all followers") {
            return None;
        }
        let slow = self.isr_followers().find(|it| self.delays_transfer(*it))?;
        self.propose_isr_shrink(slow)
    }

    /// Returns true if a transfer is due, and the follower may lack acknowledged records.
    pub fn delays_transfer(&self, node: NodeId) -> bool {
        let has_reached = |group| self.reached.get(&node).is_some_and(|it| *it >= group);
        self.transfer_after.is_some_and(|group| !has_reached(group))
    }

    fn isr_followers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let isr = self.set.in_sync.iter().copied();
        isr.filter(|node| Some(*node) != self.set.leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::ShardId;
    use thalweg_cluster::{ReplicaSet, SetId, SetKind};
    use thalweg_log::LeaderEpoch;

    /// Returns a leader whose transfer is due, and whose follower 2 has all records.
    fn transferring() -> LeaderState {
        let (nodes, kind) = ([1, 2, 3].map(NodeId).to_vec(), SetKind::default());
        let set = ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1));
        let mut state = LeaderState::new(set.into());
        state.transfer_after = Some(Sequence(5));
        state.reached.insert(NodeId(2), Sequence(9));
        state
    }

    #[test]
    fn a_slow_follower_leaves_the_isr_only_after_a_wait_and_beside_a_complete_successor() {
        let removed = |flushed: [u64; 2], can_lead: bool, waited: Span| {
            let mut state = transferring();
            state.reached = [2, 3]
                .map(NodeId)
                .into_iter()
                .zip(flushed.map(Sequence))
                .collect();
            assert_eq!(
                state.maybe_remove_slow_follower(|_| can_lead, Ticks(0)),
                None
            );
            match state.maybe_remove_slow_follower(|_| can_lead, Ticks(0) + waited)? {
                IsrChange::Shrink { node, has_lost, .. } if !has_lost => Some(node.0),
                other => panic!("{other:?}"),
            }
        };

        assert_eq!(removed([5, 4], true, SLOW_FOLLOWER_WAIT), Some(3));
        assert_eq!(removed([4, 5], true, SLOW_FOLLOWER_WAIT), Some(2));
        assert_eq!(removed([5, 4], true, Span::millis(400)), None);
        assert_eq!(removed([5, 4], false, SLOW_FOLLOWER_WAIT), None);
        assert_eq!(removed([4, 3], true, SLOW_FOLLOWER_WAIT), None);
        assert_eq!(removed([5, 5], true, SLOW_FOLLOWER_WAIT), None);
    }

    #[test]
    fn a_transfer_is_requested_once_when_the_slowest_follower_has_the_acknowledged_records() {
        let mut state = transferring();
        assert_eq!(state.maybe_propose_transfer(), None);

        let proposals = [4, 5, 6].map(|flushed| {
            state.reached.insert(NodeId(3), Sequence(flushed));
            state.maybe_propose_transfer().is_some()
        });

        assert_eq!(proposals, [false, true, false]);
    }

    #[test]
    fn a_successor_that_is_reconciled_again_disputes_only_a_truncation_that_it_never_confirmed() {
        let is_disputed = |has_confirmed: bool| {
            let (nodes, kind) = ([1, 2].map(NodeId).to_vec(), SetKind::default());
            let set = ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1));
            let mut state = LeaderState::new(set.into());
            state.truncating.insert(NodeId(2));
            (state.reached).extend(has_confirmed.then_some((NodeId(2), Sequence(5))));
            state.reset_follower(NodeId(2));
            state.is_disputed()
        };

        assert_eq!([true, false].map(is_disputed), [false, true]);
    }
}
