//! Metadata versions, and the replication of topics that exist only on the founding node.
//!
//! When a standalone node founds a cluster, its internal topics are replicated immediately, or its
//! failure would stop every group. It stays the leader and is at first alone in the ISR. The other
//! replicas catch up as after a disk loss.

use std::sync::Arc;

use uuid::Uuid;

use super::change::{ChangeKind, TopicChange};
use super::decide::Refusal;
use super::metadata::Metadata;
use super::replicas::{SetId, SetKind};
use super::topic::Topic;
use thalweg_base::ShardId;

/// The highest metadata version that this release supports, like Kafka's `metadata.version`.
///
/// 1. Replication of existing topics.
/// 2. Transactions that bump the producer epoch.
/// 3. Group configs.
/// 4. Produce forwarding to the new leader.
/// 5. Queries of partition end offsets, for share group lag.
/// 6. Reassignments that add replicas.
/// 7. Tracking of lost unreplicated partitions.
/// 8. See `REPAIR_VERSION`.
/// 9. Relaxed replica sets.
/// 10. Users, ACLs and client quotas; queries for the lag of groups.
/// 11. See `ELASTIC_VERSION`.
/// 12. See `MIXED_SHARDS_VERSION`.
/// 13. See `LAST_COPY_VERSION`.
pub const METADATA_VERSION: u16 = LAST_COPY_VERSION;
const REPLICATION_VERSION: u16 = 1;
pub const EPOCH_BUMP_VERSION: u16 = 2;
pub(super) const GROUP_CONFIG_VERSION: u16 = 3;
pub const FORWARDING_VERSION: u16 = 4;
pub const END_OFFSETS_VERSION: u16 = 5;
pub const REASSIGNMENT_VERSION: u16 = 6;
pub(super) const LOST_DISK_VERSION: u16 = 7;
/// The metadata version that adds repair of damaged ranges, detection of rolled-back disks, unclean
/// elections, and their peer frames and commands.
pub const REPAIR_VERSION: u16 = 8;
/// The metadata version that adds relaxed replica sets, which commit records before the flush.
pub const RELAXED_VERSION: u16 = 9;
/// The metadata version that adds users, ACLs and client quotas.
pub const ACCESS_VERSION: u16 = 10;
/// The metadata version that adds the peer frames with which a coordinator measures lag.
pub const BACKLOG_VERSION: u16 = 10;
/// The metadata version that adds the peer frame for the console's summaries.
pub const SUMMARY_VERSION: u16 = 10;
/// The metadata version that adds the removal of replicas, voters and nodes.
pub const ELASTIC_VERSION: u16 = 11;
/// The metadata version that adds sets whose replicas are on shards with different numbers.
pub const MIXED_SHARDS_VERSION: u16 = 12;
/// The metadata version that adds deadlines of commands, elections that compare each partition,
/// whole leader epoch histories, and planned leader changes that wait for the old leader.
pub const LAST_COPY_VERSION: u16 = 13;

impl Metadata {
    /// Returns the highest metadata version that all nodes support. It gates new kinds of changes,
    /// which an older node could not apply.
    pub fn metadata_version(&self) -> u16 {
        let all = self.registrations();
        all.map(|facts| facts.level).min().unwrap_or(0)
    }

    /// Checks that all nodes support the metadata version `required`.
    ///
    /// # Errors
    /// `NotPossible` if some node does not.
    pub(super) fn require_metadata_version(&self, required: u16) -> Result<(), Refusal> {
        if self.members.facts.is_empty() || self.metadata_version() >= required {
            return Ok(());
        }
        let why = "some nodes run a version that does not know this";
        Err(Refusal::NotPossible { why: why.into() })
    }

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
        if !topic.is_internal() && topic.partitions().any(|place| self.is_lost(place)) {
            let why = "the only disk with its records was lost: see 'thalweg cluster elect'";
            return Err(Refusal::NotPossible { why: why.into() });
        }
        self.require_metadata_version(REPLICATION_VERSION)?;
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
        for id in topic.runs.iter().flat_map(|run| &run.sets) {
            if let Some(set) = self.members.sets.get_mut(id)
                && set.epoch < self.highest_epoch
            {
                let set = Arc::make_mut(set);
                set.in_sync = set.leader.into_iter().collect();
                set.eligible.clear();
                set.clear_candidates();
                set.epoch = self.highest_epoch;
                set.version += 1;
            }
        }
    }
}
