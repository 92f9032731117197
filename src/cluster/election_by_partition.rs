//! Compares the logs of a leaderless replica set partition by partition.
//!
//! A `LogEnd` sums up all partitions of a set. That is enough to choose among replicas that each
//! have all committed records. Any other replica may be ahead in one partition and behind in the
//! next, as catch-up copies one partition after the other. So if the reports of such replicas
//! differ, the replicas report again with the position of each partition:
//!
//! - If one replica has the longest log of every partition, it leads the set.
//! - Otherwise the partitions move to sets of their own, each led by its best replica.
//!
//! A stored report may lack its digest. The sums then decide.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::ChangeKind;
use super::command::Command;
use super::decide::Refusal;
use super::election::{FlushMark, LogEnd};
use super::metadata::Metadata;
use super::min_isr::topics_moved_max;
use super::reassignment::moved;
use super::replicas::{ReplicaSet, SetId};
use super::topic::{PartitionLocation, Topic};
use thalweg_base::NodeId;
use thalweg_base::random::Random;
use thalweg_journal::StreamId;
use thalweg_log::{History, LeaderEpoch};

/// What a set's election by partition needs besides its `Candidates`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// The details of those of `Candidates::logs` that have any.
    pub details: Vec<(NodeId, LogDetail)>,
    /// Whether `cluster recover` has filled the ELR, with replicas that may lack committed records.
    pub are_survivors: bool,
    /// The restarted ELR members of a relaxed set that have reported no unclean shutdown since they
    /// left the ISR. Empty below `MetadataVersion::FaultModel`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub without_crash: BTreeSet<NodeId>,
    /// The journals that had all committed records when their nodes started without them: see
    /// `returned_disks`. Empty while the set has a leader. Older releases ignore this field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced_journals: Vec<FlushMark>,
}

/// What a replica reports besides its `LogEnd`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDetail {
    /// `LogPositions::digest`.
    pub digest: u64,
    /// Sent only while `Metadata::awaits_positions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub positions: Option<LogPositions>,
}

/// Where one replica's logs of a set start and end. Empty logs at offset 0 are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPositions(
    /// Sorted by stream.
    Arc<[(StreamId, Position)]>,
);

/// The last leader epoch, the end offset and the start offset of a log. A tuple keeps reports of
/// many partitions short.
type Position = (LeaderEpoch, i64, i64);

impl LogPositions {
    /// Takes the positions from the logs of a set.
    pub fn of(logs: &[History]) -> Self {
        let position = |log: &History| {
            let epoch = log.epochs.last().map(|(epoch, _)| *epoch);
            let position = (epoch.unwrap_or_default(), log.end.0, log.start.0);
            (log.end.0 > 0).then_some((log.stream, position))
        };
        let mut positions = Vec::from_iter(logs.iter().filter_map(position));
        positions.sort_unstable();
        Self(positions.into())
    }

    /// Returns a hash of all positions. Nodes compare it, so it must not change between releases.
    pub fn digest(&self) -> u64 {
        let words = self.0.iter().flat_map(|(stream, (epoch, end, start))| {
            [stream.0, epoch.0 as u64, *end as u64, *start as u64]
        });
        words.fold(0, |hash, word| Random::with_seed(hash ^ word).next_u64())
    }

    fn get(&self, stream: StreamId) -> Position {
        let found = self.0.binary_search_by_key(&stream, |(stream, _)| *stream);
        found.map_or(Position::default(), |index| self.0[index].1)
    }

    /// Returns true if none of the logs of `other` is longer.
    fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|(stream, (epoch, end, _))| {
            let (own_epoch, own_end, _) = self.get(*stream);
            (own_epoch, own_end) >= (*epoch, *end)
        })
    }
}

impl Comparison {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl ReplicaSet {
    fn detail_of(&self, node: NodeId) -> Option<&LogDetail> {
        let found = self.comparison.details.iter().find(|it| it.0 == node);
        found.map(|(_, detail)| detail)
    }

    pub(super) fn digest_of(&self, node: NodeId) -> Option<u64> {
        self.detail_of(node).map(|it| it.digest)
    }

    /// Returns the positions that `node` has reported.
    pub fn positions_of(&self, node: NodeId) -> Option<&LogPositions> {
        self.detail_of(node)?.positions.as_ref()
    }

    /// Returns true if the reports so far show that sums cannot choose a leader from `pool`.
    pub(super) fn needs_positions(&self, pool: &[NodeId]) -> bool {
        let mut reports = pool.iter().filter_map(|node| {
            Some((
                *node,
                self.candidates.log_of(*node)?,
                self.digest_of(*node)?,
            ))
        });
        let Some((_, first, first_digest)) = reports.clone().next() else {
            return false;
        };
        let is_complete = |(node, end, _): (NodeId, LogEnd, u64)| {
            // A sum that includes partitions which have left the set says nothing.
            self.may_lead(node) && end.partitions == first.partitions
        };
        let is_trusted = !self.is_relaxed && !self.comparison.are_survivors;
        let sums_suffice = is_trusted && reports.clone().all(is_complete)
            || reports.clone().all(|(_, end, _)| end.partitions <= 1);
        !sums_suffice && reports.any(|(.., digest)| digest != first_digest)
    }

    /// Returns true if the choice from `pool` is made by positions. All of it must have reported.
    fn uses_positions(&self, pool: &[NodeId]) -> bool {
        pool.iter().all(|node| self.digest_of(*node).is_some()) && self.needs_positions(pool)
    }

    fn positions_in(&self, pool: &[NodeId]) -> Option<Vec<&LogPositions>> {
        let positions = |node: &NodeId| self.positions_of(*node);
        pool.iter().map(positions).collect()
    }

    /// Returns the replica in `pool` that has the longest log of every partition, or `None` if
    /// there is none or a report is missing.
    pub(super) fn longest_of_all(&self, pool: &[NodeId]) -> Option<NodeId> {
        if !self.uses_positions(pool) {
            return self.longest_sum(pool);
        }
        let all = self.positions_in(pool)?;
        let best = pool.iter().zip(&all);
        let best = best.filter(|(_, own)| all.iter().all(|other| own.covers(other)));
        self.longest_sum(&Vec::from_iter(best.map(|(node, _)| *node)))
    }

    /// Returns the replica in `pool` with the longest log of one partition, or `None` while a
    /// report is missing. Ties are broken as in `longest_sum`.
    pub(super) fn longest_of(&self, pool: &[NodeId], stream: StreamId) -> Option<NodeId> {
        if !self.uses_positions(pool) {
            return self.longest_sum(pool);
        }
        let mut best = None;
        for node in pool {
            let (epoch, end, start) = self.positions_of(*node)?.get(stream);
            let preference = Reverse(self.nodes.iter().position(|it| it == node));
            let rank = (epoch, end, self.standing(*node), start, preference);
            best = best.max(Some((rank, *node)));
        }
        best.map(|(_, node)| node)
    }

    /// Returns the replicas among which the partitions of this set are divided, if an automatic
    /// election is due and no replica can lead them all.
    fn divided_pool(&self, is_overdue: bool) -> Option<Vec<NodeId>> {
        let pool = match is_overdue {
            true => self.reported_eligible(),
            false => self.compared_pool()?.to_vec(),
        };
        let is_known = self.uses_positions(&pool) && self.positions_in(&pool).is_some();
        (is_known && self.longest_of_all(&pool).is_none()).then_some(pool)
    }
}

impl Metadata {
    /// Returns true if an election in this set waits for the `LogPositions` of `node`.
    pub fn awaits_positions(&self, set: &ReplicaSet, node: NodeId) -> bool {
        // The pool of an automatic election is a part of this one.
        let pool = self.unclean_pool(set);
        set.digest_of(node).is_some()
            && pool.contains(&node)
            && set.positions_of(node).is_none()
            && set.needs_positions(&pool)
    }

    /// Returns the commands for sets whose partitions need different leaders, for a limited number
    /// of topics. `election` is the result of `Timeouts::overdue_election`.
    pub fn partition_elections(&self, election: Option<&Command>) -> Vec<Command> {
        let overdue = match election {
            Some(Command::ElectReported { overdue }) => &overdue[..],
            _ => &[],
        };
        let mut commands = Vec::new();
        let sets = self.sets_with_partitions();
        for set in sets.filter(|set| !set.comparison.details.is_empty()) {
            let is_overdue = overdue.contains(&set.id);
            if set.divided_pool(is_overdue).is_none() {
                continue;
            }
            let topics = self.topics().filter(|it| it.uses_set(|id| id == set.id));
            commands.extend(topics.map(|topic| Command::ElectByPartition {
                id: topic.id,
                set: set.id,
                is_overdue,
            }));
            if commands.len() >= topics_moved_max() {
                commands.truncate(topics_moved_max());
                break;
            }
        }
        commands
    }

    /// Gives each partition that a topic has in this set the replica with its longest log.
    pub(super) fn elect_by_partition(
        &self,
        id: Uuid,
        set: SetId,
        is_overdue: bool,
    ) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let set = self.set(set).ok_or(Refusal::Outdated)?;
        let pool = set.divided_pool(is_overdue).ok_or(Refusal::Outdated)?;
        let locations = topic.partitions_in(|it| it == set.id);
        let leader =
            |location: PartitionLocation| Some((location, set.longest_of(&pool, location.stream)?));
        self.move_to_leaders(topic, locations.filter_map(leader), |_, _| {})
    }

    /// Moves leaderless partitions to sets with these leaders. `prepare` changes the state that a
    /// set inherits, before its leader is installed.
    pub(super) fn move_to_leaders(
        &self,
        topic: &Topic,
        leaders: impl Iterator<Item = (PartitionLocation, NodeId)>,
        prepare: impl Fn(&mut ReplicaSet, NodeId),
    ) -> Result<ChangeKind, Refusal> {
        let (mut sets, mut locations, mut targets) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (location, leader) in leaders {
            let target = targets.entry((location.set, location.shard, leader));
            let target = *target.or_insert_with(|| {
                let mut set = self.effective_set(location)?;
                prepare(&mut set, leader);
                set.install_leader(leader, self.next_epoch());
                Some((set.shard, Some(self.target_set(set, &mut sets))))
            });
            locations.extend(target.map(|(shard, set)| PartitionLocation {
                shard,
                set,
                ..location
            }));
        }
        let mut topic = topic.clone();
        topic.reassign(&locations);
        moved(topic, sets)
    }
}

#[cfg(test)]
mod tests;
