//! The leader's part in moving a topic that has become flushed out of a relaxed replica set.
//!
//! A flushed set elects a restarted replica without waiting for all others, so no replica in its
//! ISR may hold a committed record only in the page cache. The leader therefore stops committing
//! from the write buffers, waits until the ISR has flushed all that was committed so far, and then
//! proposes the move. The proposal names the set's version, so it holds for that ISR only.
//!
//! The whole set is committed by flushes until the controller has decided, whatever the topics'
//! configs say meanwhile. A set moves one topic at a time.

use super::leader::LeaderState;
use super::replicator::{IsrChange, Replicator, Role};
use thalweg_base::is_planted;
use thalweg_cluster::{Metadata, Uuid};
use thalweg_journal::{Journal, Sequence};

/// The progress of a topic's move. It ends with a new version of the set, or with a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicMove {
    /// The ISR must flush this write group. No later one has a record that was committed early.
    Flushing {
        topic: Uuid,
        group: Sequence,
    },
    Proposed,
}

impl Replicator {
    /// Starts a move in each relaxed set that this shard leads and that has a flushed topic. Called
    /// with every `tick`, because the search visits all topics.
    pub fn start_topic_moves(&mut self, metadata: &Metadata, journal: &Journal) {
        if self.version_without_moves == metadata.version() {
            return;
        }
        let leaders = self.roles.values_mut().filter_map(|role| match role {
            Role::Leads(state) => Some(state),
            Role::Follows { .. } => None,
        });
        let mut topics = None;
        let mut has_moves = false;
        // Under min ISR the high watermark does not advance, so no move could end.
        for state in leaders.filter(|it| it.set.is_relaxed && it.set.has_min_isr()) {
            let topics = topics.get_or_insert_with(|| metadata.flushed_topics_in_relaxed_sets());
            if let Some(topic) = topics.get(&state.set.id).copied() {
                let group = journal.newest_staged();
                let started = TopicMove::Flushing { topic, group };
                state.topic_move.get_or_insert(started);
                has_moves = true;
            }
        }
        if !has_moves && self.version == metadata.version() {
            self.version_without_moves = self.version;
        }
    }
}

impl LeaderState {
    /// Returns the proposal to move a topic, once the ISR has flushed all that was committed early.
    pub fn maybe_propose_move(&mut self) -> Option<IsrChange> {
        let Some(TopicMove::Flushing { topic, group }) = self.topic_move else {
            return None;
        };
        if self.high_watermark < group && !is_planted("topics move before the flush") {
            return None;
        }
        self.topic_move = Some(TopicMove::Proposed);
        Some(IsrChange::MoveTopic {
            set: self.set.id,
            version: self.set.version,
            topic,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::{NodeId, ShardId};
    use thalweg_cluster::{ReplicaSet, SetId, SetKind};
    use thalweg_journal::CopyNumber;
    use thalweg_log::LeaderEpoch;

    #[test]
    fn nothing_is_committed_early_from_the_start_of_a_move_until_it_is_decided() {
        let (nodes, kind) = (vec![NodeId(1), NodeId(2)], SetKind::default());
        let mut set = ReplicaSet::new(SetId(0), ShardId(0), nodes, kind, LeaderEpoch(1));
        set.is_relaxed = true;
        let mut state = LeaderState::new(set.clone().into());
        let (topic, group) = (Uuid::from_u128(7), Sequence(5));
        state.topic_move = Some(TopicMove::Flushing { topic, group });

        let proposals = [4, 5, 6].map(|flushed| {
            state.reached.insert(NodeId(2), Sequence(flushed));
            state.maybe_advance_high_watermark(Sequence(9));
            assert!(!state.commit_copies(CopyNumber(1)));
            state.maybe_propose_move().is_some()
        });
        set.version += 1;
        state.on_set_changed(&set.into());

        assert_eq!(proposals, [false, true, false]);
        assert!(state.commit_copies(CopyNumber(1)));
    }
}
