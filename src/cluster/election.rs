//! Leader election for a replica set whose ISR is empty.
//!
//! An eligible leader replica (ELR, KIP-966) had every committed record when it left the ISR. That
//! still holds after a crash or a power cut, but not if its disk was rolled back to a snapshot or
//! ignored flushes. Two checks keep such a replica from being elected over a complete one:
//!
//! 1. The metadata records how far each journal was flushed (`FlushMark`). A journal that starts
//!    below that position was rolled back. Its replicas become *suspect*: they lead only if the ELR
//!    is empty.
//! 2. That position lags. So ELR members that have restarted report where their logs end, and the
//!    longest log wins. Any of them would be a correct choice with healthy disks, so the comparison
//!    cannot confuse a crash with a rollback. It needs the rolled-back log to be a prefix of the
//!    complete one, so the position is also recorded after each truncation.
//!
//! In a relaxed set a power cut alone can lose committed records. The remaining log is a prefix, so
//! the comparison finds the complete log. It waits for the whole ELR without a timeout. The
//! election counts as clean only if the winner has reported a clean shutdown at each restart.
//!
//! An unclean election, which only an operator starts, uses the same reports. Wherever a candidate
//! may lack committed records, `election_by_partition` compares each partition.
//!
//! A rollback to a moment after the last recorded position can still lose records in three cases:
//!
//! - No other eligible replica is back in time. With a minimum ISR of one there may be no other.
//! - It undoes a truncation that the controller had not recorded yet.
//! - The only other eligible replica has one of the missing records damaged. That replica then
//!   takes this record and the later ones for uncommitted.
//!
//! A backup also knows only the voters of its time. Two of five nodes that are restored from when
//! there were three voters form a majority that serves the old state, and the others stay out.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::ChangeKind;
use super::decide::Refusal;
use super::election_by_partition::LogDetail;
use super::members::{Membership, NodeState};
use super::metadata::Metadata;
use super::replicas::{ReplicaSet, SetId};
use super::topic::PartitionLocation;
use thalweg_base::{NodeId, ShardId, is_planted};
use thalweg_log::{History, LeaderEpoch};

/// The election state of replicas outside the ISR.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidates {
    /// ELR members whose process has restarted since they left the ISR.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarted: Vec<NodeId>,
    /// Replicas that would be eligible, but may have lost committed records (Kafka's last known
    /// ELR). Empty while the ISR reaches the minimum.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspect: Vec<NodeId>,
    /// The log ends that live replicas have reported. Empty while the set has a leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<(NodeId, LogEnd)>,
}

/// One replica's log end, aggregated over all partitions of a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// How many partitions were counted: see `ReplicaSet::has_report`.
    pub partitions: u32,
    /// The highest leader epoch that has records.
    pub epoch: LeaderEpoch,
    /// The sum of the log end offsets.
    pub offsets: u64,
    /// The sum of the log start offsets. A rollback may have undone only a deletion of records.
    #[serde(default)]
    pub starts: u64,
}

/// A replica's report of its log end, for a set that has no leader in this epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    pub set: SetId,
    pub epoch: LeaderEpoch,
    pub end: LogEnd,
}

/// The last reported flushed position of one shard's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushMark {
    pub node: NodeId,
    pub shard: ShardId,
    /// The incarnation id of the reporting process.
    pub process: u64,
    /// The journal's incarnation.
    pub journal: u64,
    /// The sequence number of the last flushed write group.
    pub group: u64,
}

/// Why an unclean election cannot choose a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoCandidate {
    HasLeader,
    /// No replica is running.
    AllOffline,
    /// A running replica has not yet reported where its log ends.
    ReportMissing,
}

impl Candidates {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the log end that `node` has reported.
    pub fn log_of(&self, node: NodeId) -> Option<LogEnd> {
        let found = self.logs.iter().find(|(reporter, _)| *reporter == node);
        found.map(|(_, end)| *end)
    }
}

impl LogEnd {
    /// Sums up the logs of a set that has `partitions` partitions in the metadata.
    pub fn of(partitions: u32, logs: &[History]) -> Self {
        let epochs = logs.iter().filter_map(|log| log.epochs.last());
        let ends = logs.iter().map(|log| log.end.0.unsigned_abs());
        let starts = logs.iter().map(|log| log.start.0.unsigned_abs());
        Self {
            partitions,
            epoch: epochs.map(|(epoch, _)| *epoch).max().unwrap_or_default(),
            offsets: ends.fold(0, u64::saturating_add),
            starts: starts.fold(0, u64::saturating_add),
        }
    }

    fn length(self) -> (LeaderEpoch, u64) {
        (self.epoch, self.offsets)
    }
}

impl ReplicaSet {
    /// Returns true if `node` has a report that can be used while the set has `partitions`
    /// partitions. With a digest it stays valid when partitions leave, so an election can proceed
    /// in steps.
    pub fn has_report(&self, node: NodeId, partitions: u32) -> bool {
        self.candidates.log_of(node).is_some_and(|end| {
            end.partitions == partitions
                || end.partitions > partitions && self.digest_of(node).is_some()
        })
    }

    /// Drops the reports of the nodes that pass the test.
    pub(super) fn drop_reports(&mut self, is_dropped: impl Fn(&Self, NodeId) -> bool) {
        let mut kept = self.candidates.logs.clone();
        kept.retain(|(node, _)| !is_dropped(self, *node));
        (self.comparison.details).retain(|(node, _)| kept.iter().any(|it| it.0 == *node));
        self.candidates.logs = kept;
    }

    /// Forgets all about the replicas outside the ISR and the ELR, and all reports.
    pub(super) fn clear_candidates(&mut self) {
        (self.candidates, self.comparison) = Default::default();
    }

    /// Chooses among restarted or suspect replicas, once all that could be better have reported.
    pub(super) fn compared_leader(&self, is_live: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let leader = self.longest_of_all(self.compared_pool()?);
        let leader = leader.filter(|node| is_live(*node))?;
        // Only with its report does a replica show whether its disk was rolled back.
        let is_checked = self.candidates.log_of(leader).is_some();
        // A sole replica needs its report only to show a clean shutdown.
        let needs_report = self.nodes.len() > 1 || self.comparison.without_crash.contains(&leader);
        (is_checked || !needs_report).then_some(leader)
    }

    /// Returns the replicas among which an automatic election compares logs.
    pub(super) fn compared_pool(&self) -> Option<&[NodeId]> {
        if !self.eligible.is_empty() {
            return Some(&self.eligible);
        }
        // A replica that left the ISR earlier may have more than a rolled-back one.
        (self.in_sync.is_empty() && !self.candidates.suspect.is_empty()).then_some(&self.nodes)
    }

    /// Ranks replicas whose logs are equally long: eligible, then suspect, then all others.
    pub(super) fn standing(&self, node: NodeId) -> (bool, bool) {
        (self.may_lead(node), self.candidates.suspect.contains(&node))
    }

    /// Returns the ELR members that have reported their log ends.
    pub(super) fn reported_eligible(&self) -> Vec<NodeId> {
        let eligible = self.eligible.iter().copied();
        eligible
            .filter(|node| self.candidates.log_of(*node).is_some())
            .collect()
    }

    /// Returns the replica in `pool` with the highest sums, or `None` while a report is missing.
    /// Ties go to a replica that was in the ISR last, then to one that has deleted more records,
    /// then to the preferred one.
    pub(super) fn longest_sum(&self, pool: &[NodeId]) -> Option<NodeId> {
        if let [only] = pool {
            return Some(*only);
        }
        let rank = |node: &NodeId| {
            let log = self.candidates.log_of(*node)?;
            let preference = self.nodes.iter().position(|replica| replica == node);
            Some((
                log.length(),
                self.standing(*node),
                log.starts,
                Reverse(preference),
                *node,
            ))
        };
        let ranks: Option<Vec<_>> = pool.iter().map(rank).collect();
        ranks?.into_iter().max().map(|(.., node)| node)
    }

    /// Installs `leader` for `epoch`. ELR members with the same log start and end join the ISR with
    /// it, because with a min ISR of one they would otherwise lose their eligibility.
    pub(super) fn install_leader(&mut self, leader: NodeId, epoch: LeaderEpoch) {
        // Without a clean shutdown, a restart may have lost the page cache.
        let was_shut_down = self.comparison.without_crash.contains(&leader)
            && self.candidates.log_of(leader).is_some();
        let may_have_lost = self.candidates.restarted.contains(&leader)
            && (self.is_relaxed && !was_shut_down || is_planted("a restart counts as unclean"));
        self.had_unclean_election |= !self.may_lead(leader);
        if !self.may_lead(leader) || may_have_lost {
            self.unclean_epoch = Some(epoch);
        }
        let report = |node| (self.candidates.log_of(node), self.digest_of(node));
        let mut equals = self.reported_eligible();
        equals.retain(|node| report(*node) == report(leader));
        for node in [leader].into_iter().chain(equals) {
            if !self.is_in_sync(node) {
                self.add_to_isr(node);
            }
        }
        // A survivor that has lost the comparison must truncate. While it is eligible, it would
        // have the leader replaced instead.
        for node in self.reported_eligible() {
            if self.comparison.are_survivors && self.digest_of(node).is_some() {
                self.mark_suspect(node);
            }
        }
        self.drop_reports(|_, _| true);
        self.comparison.replaced_journals.clear();
        self.leader = Some(leader);
        self.epoch = epoch;
    }

    /// Stores the first report of a replica, and the first with positions.
    fn add_report(&mut self, node: NodeId, end: LogEnd, detail: Option<&LogDetail>) {
        if detail.is_some_and(|it| it.positions.is_some()) && self.positions_of(node).is_none() {
            self.drop_reports(|_, reporter| reporter == node);
        }
        if self.candidates.log_of(node).is_none() {
            self.candidates.logs.push((node, end));
            (self.comparison.details).extend(detail.map(|it| (node, it.clone())));
        }
    }

    /// Notes that a replica runs in a new process, whose disk may hold less than the last one's.
    pub(super) fn note_restart(&mut self, node: NodeId, has_data: bool) {
        if self.leader == Some(node) {
            self.leader = None;
        }
        self.drop_reports(|_, reporter| reporter == node);
        let candidates = &mut self.candidates;
        if has_data && self.eligible.contains(&node) && !candidates.restarted.contains(&node) {
            candidates.restarted.push(node);
            if self.is_relaxed {
                self.comparison.without_crash.insert(node);
            }
        }
    }

    /// Drops the reports of stopped replicas, and those that no longer apply.
    pub(super) fn drop_stale_reports(&mut self, partitions: u32, is_live: impl Fn(NodeId) -> bool) {
        self.drop_reports(|set, node| !is_live(node) || !set.has_report(node, partitions));
    }
}

impl Metadata {
    /// Returns true if the journal of `mark`, whose process found `started` as its last write
    /// group, has less than an earlier process had flushed.
    pub fn is_rolled_back(&self, mark: &FlushMark, started: u64) -> bool {
        let earlier = self.members.flushed.get(&(mark.node, mark.shard));
        earlier.is_some_and(|earlier| {
            let is_restart = earlier.process != mark.process && earlier.journal == mark.journal;
            is_restart && started < earlier.group
        })
    }

    /// Returns true if the process of `mark` has reported about its shard before.
    pub fn has_report_of(&self, mark: &FlushMark) -> bool {
        let earlier = self.members.flushed.get(&(mark.node, mark.shard));
        earlier.is_some_and(|earlier| earlier.process == mark.process)
    }

    /// Stores a shard's reports, and elects where they were the last ones missing. The first report
    /// of a process shows whether its journal was rolled back. `details` is empty, or has one for
    /// each report.
    pub(super) fn report_logs(
        &self,
        mark: &FlushMark,
        started: u64,
        had_clean_shutdown: bool,
        reports: &[LogReport],
        details: &[LogDetail],
    ) -> Result<ChangeKind, Refusal> {
        let node = mark.node;
        let member = self.member(node).filter(|it| it.process == mark.process);
        if member.is_none_or(|member| member.state != NodeState::Live) {
            return Err(Refusal::NotAReplica { node });
        }
        let is_rolled_back = self.is_rolled_back(mark, started);
        let change = |set: &mut ReplicaSet| {
            if !set.is_on(node, mark.shard) {
                return;
            }
            if is_rolled_back && set.candidates.restarted.contains(&node) {
                set.mark_suspect(node);
            }
            if !had_clean_shutdown || is_planted("a clean shutdown counts as a crash") {
                set.comparison.without_crash.remove(&node);
            }
            let is_current = |it: &LogReport| it.set == set.id && it.epoch == set.epoch;
            if let Some(index) = reports.iter().position(is_current)
                && set.leader.is_none()
            {
                set.add_report(node, reports[index].end, details.get(index));
            }
        };
        let sets = self.changed_sets(|node| self.is_live(node), change);
        if sets.is_empty() && self.members.flushed.get(&(node, mark.shard)) == Some(mark) {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::Membership(Arc::new(Membership {
            sets,
            flushed: vec![*mark],
            ..Membership::default()
        })))
    }

    /// Stops waiting for the eligible replicas of `overdue` that have not reported. Also elects in
    /// every other set that needs no comparison any more.
    pub(super) fn elect_reported(&self, overdue: &[SetId]) -> Result<ChangeKind, Refusal> {
        self.change_sets(|set| {
            if set.leader.is_none()
                && overdue.contains(&set.id)
                && let Some(leader) = set.longest_of_all(&set.reported_eligible())
            {
                set.install_leader(leader, self.next_epoch());
            }
        })
    }

    /// Returns the replica that an unclean election would make the partition's leader: the running
    /// one with the longest log of it, among those that have all committed records if there is any.
    ///
    /// # Errors
    /// Why there is none.
    pub fn unclean_candidate(&self, location: PartitionLocation) -> Result<NodeId, NoCandidate> {
        let founders;
        let set = match location.set {
            Some(id) => self.set(id).map(Arc::as_ref),
            None => {
                founders = self.effective_set(location);
                founders.as_ref()
            }
        };
        let set = set.ok_or(NoCandidate::AllOffline)?;
        if set.leader.is_some() {
            return Err(NoCandidate::HasLeader);
        }
        let pool = self.unclean_pool(set);
        if pool.is_empty() {
            // A running node that lacks its replica's shard starts an empty log on another.
            let smaller = set.nodes.iter().copied().find(|node| self.is_live(*node));
            return smaller
                .filter(|_| self.may_mix_shards())
                .ok_or(NoCandidate::AllOffline);
        }
        (set.longest_of(&pool, location.stream)).ok_or(NoCandidate::ReportMissing)
    }

    /// Returns the replicas among which an unclean election chooses.
    pub(super) fn unclean_pool(&self, set: &ReplicaSet) -> Vec<NodeId> {
        let mut pool = set.nodes.clone();
        // A machine that has replaced another may lack the shard.
        let has_shard = |node| usize::from(set.shard_on(node).0) < self.shard_count(node);
        pool.retain(|node| self.is_live(*node) && has_shard(*node));
        // In a relaxed set a replica that has restarted may have lost its page cache.
        let is_complete = |node: &NodeId| {
            set.may_lead(*node) && !(set.is_relaxed && set.candidates.restarted.contains(node))
        };
        if pool.iter().any(is_complete) {
            pool.retain(|node| set.may_lead(*node));
        }
        pool
    }

    /// Elects a leader for those of these partitions that have a candidate, even if committed
    /// records are lost. They move to sets of their own, because other partitions of their sets
    /// must go on waiting for a complete replica.
    pub(super) fn elect_unclean(&self, id: Uuid, chosen: &[u32]) -> Result<ChangeKind, Refusal> {
        let topic = self.require_topic(id)?;
        let locations: Option<Vec<_>> = chosen.iter().map(|it| topic.partition(*it)).collect();
        let locations = locations.ok_or(Refusal::UnknownTopic)?.into_iter();
        let leaders = locations.filter_map(|it| Some((it, self.unclean_candidate(it).ok()?)));
        self.move_to_leaders(topic, leaders, |set, leader| {
            if !set.may_lead(leader) {
                // The leader's log defines what is committed now. A replica that stayed eligible
                // would refuse to truncate to it.
                set.in_sync.clear();
                set.eligible.clear();
                set.clear_candidates();
            }
            self.replace_shards(set, |replica| replica.node == leader);
        })
    }
}

#[cfg(test)]
mod tests;
