//! A topic that the founding node alone has gets replicas: when a single node becomes the first of
//! several, its internal topics do so at once, or its death would stop every group.
//!
//! The founding node goes on to lead, and alone is in sync at first: the others are filled by it as
//! after the loss of a disk.

use std::sync::Arc;

use uuid::Uuid;

use super::change::{ChangeKind, TopicChange};
use super::decide::Refusal;
use super::election::Candidates;
use super::metadata::Metadata;
use super::replicas::{SetId, SetKind};
use super::topic::Topic;
use crate::base::ShardId;
use crate::log::LeaderEpoch;

/// What this version understands, as `NodeFacts::level`. 1: topics that get replicas later. 2:
/// transactions that renew their producers. 3: configurations of groups. 4: batches that are passed
/// on to the next leader. 5: where partitions end, for the lag of share groups. 6: partitions with
/// records that get more replicas. 7: partitions that were on one disk only, and are lost.
/// 8: see `REPAIR_LEVEL`. 9: relaxed replica sets.
pub const LEVEL: u16 = RELAXED_LEVEL;
const REPLICATING_LEVEL: u16 = 1;
pub const RENEWING_LEVEL: u16 = 2;
pub(super) const GROUP_CONFIG_LEVEL: u16 = 3;
pub const PASSING_LEVEL: u16 = 4;
pub const ENDS_LEVEL: u16 = 5;
pub const MOVING_LEVEL: u16 = 6;
pub(super) const LOST_LEVEL: u16 = 7;
/// Repair of damaged ranges, detection of rolled-back disks, unclean elections, and the peer frames
/// and commands that came with them.
pub const REPAIR_LEVEL: u16 = 8;
/// Replica sets whose records are committed before they are flushed, and their peer frames.
pub(crate) const RELAXED_LEVEL: u16 = 9;

impl Metadata {
    /// What every node understands. A change of a new kind must wait for it: an older node could
    /// not follow, and would stand still.
    pub fn level(&self) -> u16 {
        let all = self.members.facts.values();
        all.map(|facts| facts.level).min().unwrap_or(0)
    }

    /// # Errors
    /// Some node of several could not follow a change of this level.
    pub(super) fn check_level(&self, level: u16) -> Result<(), Refusal> {
        if self.members.facts.is_empty() || self.level() >= level {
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
        let mut topic = Topic::clone(self.known(id)?);
        if topic.runs.iter().all(|run| !run.sets.is_empty()) {
            return Err(Refusal::Unchanged);
        }
        // Groups and transactions begin anew: without these topics there would be none any more.
        if !topic.is_internal() && topic.partitions().any(|place| self.is_lost(place)) {
            let why = "the only disk with its records was lost: delete it, and create it anew";
            return Err(Refusal::NotPossible { why: why.into() });
        }
        self.check_level(REPLICATING_LEVEL)?;
        for run in topic.runs.iter_mut().filter(|run| run.sets.is_empty()) {
            let sets = run.shards.iter();
            let sets = sets.map(|shard| self.set_of_founder(*shard, factor, kind));
            run.sets = sets.collect::<Option<_>>().ok_or(Refusal::Outdated)?;
        }
        Ok(ChangeKind::Topic {
            topic: Arc::new(topic),
            what: TopicChange::Replicated,
        })
    }

    /// A set that the founding node leads with this shard.
    fn set_of_founder(&self, shard: ShardId, factor: u16, kind: &SetKind) -> Option<SetId> {
        let founder = self.founder?;
        let mut sets = self.sets().filter(|set| set.leader == Some(founder));
        let is_such = sets.find(|set| {
            let is_led = set.nodes[0] == founder && set.shard == shard && set.joining.is_none();
            is_led && set.nodes.len() == usize::from(factor) && set.kind == *kind
        });
        is_such.map(|set| set.id)
    }

    /// The leaders of these sets have more to give than the others, which are filled before they
    /// count again.
    pub(super) fn fill_sets(&mut self, topic: &Topic) {
        self.epochs_drawn = LeaderEpoch(self.epochs_drawn.0.saturating_add(1));
        for id in topic.runs.iter().flat_map(|run| &run.sets) {
            if let Some(set) = self.members.sets.get_mut(id)
                && set.epoch < self.epochs_drawn
            {
                let set = Arc::make_mut(set);
                set.in_sync = set.leader.into_iter().collect();
                set.eligible.clear();
                set.candidates = Candidates::default();
                set.epoch = self.epochs_drawn;
                set.version += 1;
            }
        }
    }
}
