//! The leader's part in a planned leader change, which loses no `acks=1` record.
//!
//! When the metadata shows that another replica should lead, the leader acknowledges `acks=1`
//! records only once they are committed. It requests the transfer when the ISR has flushed all
//! earlier records. Appends are accepted throughout, so producers see no additional error.
//!
//! A refusal does not end this state, because it may be that of a resent request whose first copy
//! was committed. Only a new version of the set does.

use super::leader::LeaderState;
use super::replicator::{IsrChange, ShardStorage};
use thalweg_cluster::Metadata;

impl LeaderState {
    /// Begins the transfer if it is due. Call whenever the metadata of the set or of a node
    /// changes.
    pub fn update_transfer(&mut self, metadata: &Metadata, storage: &mut ShardStorage<'_>) {
        if self.transfer_after.is_none() && metadata.is_transfer_due(&self.set) {
            self.transfer_after = Some(storage.journal.newest_staged());
        }
        let is_due = self.transfer_after.is_some();
        storage.partitions.delay_leader_acks(self.set.id, is_due);
    }

    /// Returns the request for the transfer, once every follower in the ISR has all records that
    /// may have been acknowledged. Unlike the high watermark, that also advances below min ISR.
    pub fn maybe_propose_transfer(&mut self) -> Option<IsrChange> {
        let group = self.transfer_after?;
        let isr = self.set.in_sync.iter();
        let mut followers = isr.filter(|node| Some(**node) != self.set.leader);
        if !followers.all(|node| self.reached.get(node).is_some_and(|it| *it >= group)) {
            return None;
        }
        let (set, version) = (self.set.id, self.begin_proposal()?);
        Some(IsrChange::Transfer { set, version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::{NodeId, ShardId};
    use thalweg_cluster::{ReplicaSet, SetId, SetKind};
    use thalweg_journal::Sequence;
    use thalweg_log::LeaderEpoch;

    #[test]
    fn a_transfer_is_requested_once_when_the_slowest_follower_has_the_acknowledged_records() {
        let (nodes, kind) = ([1, 2, 3].map(NodeId).to_vec(), SetKind::default());
        let set = ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1));
        let mut state = LeaderState::new(set.into());
        state.transfer_after = Some(Sequence(5));
        state.reached.insert(NodeId(2), Sequence(9));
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
