//! The state of a consumer group, which changes only by applying a `ConsumerRecord`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assign::Assignor;
use super::assignment_epochs::AssignmentEpochs;
use super::member::{Current, Member, Profile};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::context::Context;
use crate::group::Group;
use crate::modern::ModernGroup;
use crate::modern::members::Members;
use crate::modern::pending_records::PendingRecords;
use crate::rebalance_reason::{Cause, RebalanceReason};
use crate::records::Change;
use crate::request::{GroupId, MemberId};
use crate::topics::{Partitions, select};

/// Estimated memory of a group, excluding its members.
const GROUP_BYTES: usize = 512;

/// A consumer group.
#[derive(Debug, Default)]
pub struct ConsumerGroup {
    /// The group epoch, bumped whenever a new target assignment is needed.
    pub epoch: GroupEpoch,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    pub members: Members<Member>,
    /// The subscribed regular expressions and the topics that they match.
    pub patterns: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The number of members that subscribe to each topic by name.
    pub subscriber_counts: BTreeMap<Arc<str>, usize>,
    /// The current owner of each partition, including partitions pending revocation.
    pub owners: BTreeMap<(Uuid, i32), MemberId>,
    /// The version of the topic metadata at the last check for changes.
    pub topics_version: u64,
    /// Changes that have not been written.
    pub pending: PendingRecords,
    /// The reason for the rebalance in progress.
    pub reason: Option<RebalanceReason>,
}

impl ModernGroup for ConsumerGroup {
    type Record = ConsumerRecord;
    type Member = Member;

    fn slot(group: &mut Group) -> &mut Option<Box<Self>> {
        &mut group.consumer
    }

    fn to_change(group: GroupId, part: ConsumerRecord) -> Change {
        Change::Part { group, part }
    }

    fn members(&mut self) -> &mut Members<Member> {
        &mut self.members
    }

    fn pending(&mut self) -> &mut PendingRecords {
        &mut self.pending
    }

    fn bytes(&self) -> usize {
        GROUP_BYTES + self.members.bytes()
    }

    fn apply(&mut self, record: &ConsumerRecord) {
        match record {
            ConsumerRecord::Group(epoch) => self.epoch = epoch.unwrap_or_default(),
            ConsumerRecord::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or_default(),
            ConsumerRecord::Member(id, Some(profile)) => self.put_profile(id, profile),
            ConsumerRecord::Member(id, None) => self.remove(id),
            ConsumerRecord::Target(id, target) => {
                self.members.change(id, target.is_some(), |member| {
                    member.target = target.clone().unwrap_or_default();
                })
            }
            ConsumerRecord::Current(id, current) => self.put_current(id, current.clone()),
            ConsumerRecord::Pattern(pattern, Some(topics)) => {
                self.patterns.insert(pattern.clone(), topics.clone());
            }
            ConsumerRecord::Pattern(pattern, None) => {
                self.patterns.remove(pattern);
            }
        }
    }

    fn rebuild_owners(&mut self) {
        self.owners.clear();
        for id in self.members.newest_first() {
            let Some(member) = self.members.get(&id) else {
                continue;
            };
            let mut current = member.current.clone();
            for partitions in [&mut current.assigned, &mut current.revoking] {
                *partitions = self.unowned(partitions);
            }
            if current == member.current {
                let epochs = member.assignment_epochs.clone();
                self.put_current(&id, Some((current, epochs)));
            } else {
                self.record_current(&id, current)
            }
        }
    }

    fn group_records(&self) -> Vec<ConsumerRecord> {
        let mut records = vec![
            ConsumerRecord::Group(Some(self.epoch)),
            ConsumerRecord::TargetEpoch(Some(self.target_epoch)),
        ];
        for (text, topics) in &self.patterns {
            records.push(ConsumerRecord::Pattern(text.clone(), Some(topics.clone())));
        }
        records
    }

    fn group_tombstones(&self) -> Vec<ConsumerRecord> {
        let patterns = self.patterns.keys();
        let patterns = patterns.map(|text| ConsumerRecord::Pattern(text.clone(), None));
        let epochs = [
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::Group(None),
        ];
        patterns.chain(epochs).collect()
    }

    fn is_deleted_by(&self, tombstone: &ConsumerRecord) -> bool {
        matches!(tombstone, ConsumerRecord::Group(None))
    }

    fn remove_member(&mut self, id: &MemberId, cause: Cause, cx: &mut Context<'_>) {
        self.remove_members(std::slice::from_ref(id), cause, cx);
    }
}

impl ConsumerGroup {
    fn put_profile(&mut self, id: &MemberId, profile: &Arc<Profile>) {
        let before = self.members.get(id).map(|member| member.profile.clone());
        if let Some(before) = before {
            self.unsubscribe(&before);
        }
        for topic in &profile.topics {
            *self.subscriber_counts.entry(topic.clone()).or_default() += 1;
        }
        let profile = profile.clone();
        self.members.upsert(id, |member| member.profile = profile);
    }

    fn unsubscribe(&mut self, profile: &Profile) {
        for topic in &profile.topics {
            if let Some(count) = self.subscriber_counts.get_mut(topic) {
                *count -= 1;
                if *count == 0 {
                    self.subscriber_counts.remove(topic);
                }
            }
        }
    }

    fn put_current(&mut self, id: &MemberId, current: Option<(Current, AssignmentEpochs)>) {
        let before = self.members.get(id).map(|member| member.current.clone());
        if let Some(before) = before {
            self.release(id, &before);
        }
        if let Some((current, _)) = &current {
            for partition in current.owned() {
                self.owners.insert(partition, id.clone());
            }
        }
        self.members.change(id, current.is_some(), |member| {
            (member.current, member.assignment_epochs) = current.unwrap_or_default();
        });
    }

    fn release(&mut self, id: &MemberId, current: &Current) {
        for partition in current.owned() {
            if self.owners.get(&partition) == Some(id) {
                self.owners.remove(&partition);
            }
        }
    }

    fn remove(&mut self, id: &MemberId) {
        if let Some(removed) = self.members.remove(id) {
            self.release(id, &removed.current);
            self.unsubscribe(&removed.profile);
        }
        if self.members.is_empty() {
            assert!(self.owners.is_empty(), "owners without a member: {self:?}");
            assert!(self.subscriber_counts.is_empty(), "{self:?}");
        }
    }

    /// Returns those of the partitions that no member owns.
    pub fn unowned(&self, partitions: &Partitions) -> Partitions {
        select(partitions, |topic, number| {
            !self.owners.contains_key(&(topic, number))
        })
    }

    /// Returns true if no member other than `id` owns the partition.
    pub fn is_free_for(&self, id: &MemberId, partition: (Uuid, i32)) -> bool {
        self.owners.get(&partition).is_none_or(|owner| owner == id)
    }

    /// Returns the state name used by ConsumerGroupDescribe and ListGroups.
    pub fn state(&self) -> &'static str {
        match () {
            () if self.members.is_empty() => "Empty",
            () if self.epoch.epoch > self.target_epoch => "Assigning",
            () if self.is_stable() => "Stable",
            () => "Reconciling",
        }
    }

    /// Returns true if every member has reconciled with an up-to-date target assignment.
    pub fn is_stable(&self) -> bool {
        self.epoch.epoch == self.target_epoch && self.members.are_reconciled_to(self.target_epoch)
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscriber_counts.contains_key(topic)
            || self.patterns.values().any(|topics| topics.contains(topic))
    }

    /// Returns the assignor that most members prefer, or `default` if none has a preference.
    pub fn assignor(&self, default: Assignor) -> Assignor {
        let mut votes = BTreeMap::<Assignor, usize>::new();
        let named = self
            .members
            .values()
            .filter_map(|member| member.profile.assignor.as_deref());
        for assignor in named.filter_map(Assignor::named) {
            *votes.entry(assignor).or_default() += 1;
        }
        let winner = votes
            .into_iter()
            .max_by_key(|(assignor, votes)| (*votes, *assignor));
        winner.map_or(default, |(assignor, _)| assignor)
    }
}
