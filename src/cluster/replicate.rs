//! The replication of topics that exist only on the founding node.
//!
//! When a standalone node founds a cluster, its internal topics are replicated immediately, or its
//! failure would stop every group. It stays the leader and is at first alone in the ISR. The other
//! replicas catch up as after a disk loss.

use std::sync::Arc;

use uuid::Uuid;

use super::change::{ChangeKind, TopicChange};
use super::decide::Refusal;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::replicas::{SetId, SetKind};
use super::topic::Topic;
use thalweg_base::ShardId;

impl Metadata {
    pub(super) fn replicate(
        &self,
        id: Uuid,
        factor: u16,
        kind: &SetKind,
    ) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.require_topic(id)?);
        if topic.runs.iter().all(|run| !run.sets.is_empty()) {
            return Err(Refusal::Unchanged);
        }
        // Lost internal topics restart empty, because groups and transactions cannot work without
        // them.
        if !topic.is_internal() && topic.partitions().any(|location| self.is_lost(location)) {
            let why = "the only disk with its records was lost: see 'thalweg cluster elect'";
            return Err(Refusal::NotPossible { why: why.into() });
        }
        // The change resets all sets of the topic to their leaders. One without a leader would
        // forget its eligible replicas, and need an unclean election.
        if topic.uses_set(|id| self.set(id).is_some_and(|set| set.leader.is_none())) {
            return Err(Refusal::Outdated);
        }
        for run in topic.runs.iter_mut().filter(|run| run.sets.is_empty()) {
            let sets = run.shards.iter();
            let sets = sets.map(|shard| self.set_of_founder(*shard, factor, kind));
            run.sets = sets.collect::<Option<_>>().ok_or(Refusal::Outdated)?;
        }
        Ok(topic.changed(TopicChange::Replicated))
    }

    /// Returns a matching replica set that the founding node leads on this shard.
    fn set_of_founder(&self, shard: ShardId, factor: u16, kind: &SetKind) -> Option<SetId> {
        let founder = self.founder?;
        let mut sets = self.sets().filter(|set| set.leader == Some(founder));
        let found = sets.find(|set| {
            let is_led = set.nodes[0] == founder && set.shard == shard && !set.is_reassigning();
            is_led && set.nodes.len() == usize::from(factor) && set.kind == *kind
        });
        found.map(|set| set.id)
    }

    /// Shrinks the ISR of the topic's sets to their leaders, in a new epoch. The followers must
    /// catch up on the newly replicated partitions before they rejoin.
    pub(super) fn reset_isr_to_leader(&mut self, topic: &Topic) {
        self.highest_epoch = self.next_epoch();
        // Below this version, the founder has kept no record of its crashes. A replay of stored
        // changes must reach the same state as the release that has written them.
        let doubts_founder = !self.supports(MetadataVersion::FaultModel);
        for id in topic.runs.iter().flat_map(|run| &run.sets) {
            if let Some(set) = self.members.sets.get_mut(id)
                && set.epoch < self.highest_epoch
            {
                let set = Arc::make_mut(set);
                set.in_sync = set.leader.into_iter().collect();
                set.eligible.clear();
                set.clear_candidates();
                set.epoch = self.highest_epoch;
                if doubts_founder || self.members.lost.contains(&set.shard) {
                    set.unclean_epoch = Some(set.epoch);
                }
                set.version += 1;
            }
        }
    }
}
