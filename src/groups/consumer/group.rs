//! The state of a consumer group, which changes only by applying a `ConsumerRecord`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assign::Assignor;
use super::assignment_epochs::AssignmentEpochs;
use super::member::{Current, Member, Profile};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::member_map::MemberMap;
use crate::pending_records::PendingRecords;
use crate::rebalance_reason::RebalanceReason;
use crate::records::Change;
use crate::request::{GroupId, MemberId};

/// Estimated memory of a group, excluding its members.
const GROUP_BYTES: usize = 512;

/// A consumer group.
#[derive(Debug, Default)]
pub struct ConsumerGroup {
    /// The group epoch, bumped whenever a new target assignment is needed.
    pub epoch: GroupEpoch,
    /// The group epoch for which the target assignment was computed.
    pub target_epoch: i32,
    pub members: MemberMap<Member>,
    /// The subscribed regular expressions and the topics that they match.
    pub patterns: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// The number of members that subscribe to each topic by name.
    pub subscriber_counts: BTreeMap<Arc<str>, usize>,
    /// The current owner of each partition, including partitions pending revocation.
    pub owners: BTreeMap<(Uuid, i32), MemberId>,
    /// The version of the topic metadata at the last check for changes.
    pub topics_version: u64,
    /// Changes that have not been written.
    pending: PendingRecords,
    /// Whether any record of the group is durable, so that it may be listed.
    pub is_visible: bool,
    /// The reason for the rebalance in progress.
    pub reason: Option<RebalanceReason>,
}

impl ConsumerGroup {
    /// Applies a record. This is the only way to change the group's persistent state.
    pub fn apply(&mut self, record: &ConsumerRecord) {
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
            for (topic, numbers) in current.assigned.iter().chain(&current.revoking) {
                for number in numbers {
                    self.owners.insert((*topic, *number), id.clone());
                }
            }
        }
        self.members.change(id, current.is_some(), |member| {
            (member.current, member.assignment_epochs) = current.unwrap_or_default();
        });
    }

    fn release(&mut self, id: &MemberId, current: &Current) {
        for (topic, numbers) in current.assigned.iter().chain(&current.revoking) {
            for number in numbers {
                let key = (*topic, *number);
                if self.owners.get(&key) == Some(id) {
                    self.owners.remove(&key);
                }
            }
        }
    }

    fn remove(&mut self, id: &MemberId) {
        if let Some(removed) = self.members.remove(id) {
            self.release(id, &removed.current);
            self.unsubscribe(&removed.profile);
        }
    }

    /// Applies a record and queues it for writing.
    pub fn record(&mut self, group: &GroupId, record: ConsumerRecord) {
        self.apply(&record);
        let group = group.clone();
        self.pending.push(Change::Part {
            group,
            part: record,
        });
    }

    /// Updates a member's current assignment and assignment epochs, and queues the record.
    pub fn record_current(&mut self, group: &GroupId, id: &MemberId, next: Current) {
        if let Some(member) = self.members.get(id) {
            let epochs = member.assignment_epochs_with(&next);
            self.record(
                group,
                ConsumerRecord::Current(id.clone(), Some((next, epochs))),
            );
        }
    }

    /// Queues a change to be written with the group's records, without applying it.
    pub fn queue_change(&mut self, change: Change) {
        self.pending.push(change);
    }

    pub fn on_write_failed(&mut self, change: Change) {
        self.pending.on_write_failed(change);
    }

    /// Takes the records to write: the full group state if an earlier write failed.
    pub fn take_pending(&mut self, group: &GroupId) -> Vec<Change> {
        let mut pending = std::mem::take(&mut self.pending);
        let change = |record| Change::Part {
            group: group.clone(),
            part: record,
        };
        pending.take(|| self.records().map(change).collect())
    }

    /// Returns the records that make up the full group state.
    fn records(&self) -> impl Iterator<Item = ConsumerRecord> + '_ {
        let patterns = self.patterns.iter();
        let patterns = patterns
            .map(|(text, topics)| ConsumerRecord::Pattern(text.clone(), Some(topics.clone())));
        let members = self.members.iter().flat_map(|(id, member)| {
            let current = (member.current.clone(), member.assignment_epochs.clone());
            [
                ConsumerRecord::Member(id.clone(), Some(member.profile.clone())),
                ConsumerRecord::Target(id.clone(), Some(member.target.clone())),
                ConsumerRecord::Current(id.clone(), Some(current)),
            ]
        });
        let epochs = [
            ConsumerRecord::Group(Some(self.epoch)),
            ConsumerRecord::TargetEpoch(Some(self.target_epoch)),
        ];
        epochs.into_iter().chain(patterns).chain(members)
    }

    /// Returns the tombstones that delete the group.
    pub fn tombstones(&self, group: &GroupId) -> Vec<Change> {
        let patterns = self.patterns.keys();
        let patterns = patterns.map(|text| ConsumerRecord::Pattern(text.clone(), None));
        let members = self.members.keys().flat_map(member_tombstones);
        let epochs = [
            ConsumerRecord::TargetEpoch(None),
            ConsumerRecord::Group(None),
        ];
        let records = members.chain(patterns).chain(epochs);
        let group = || group.clone();
        records
            .map(|record| Change::Part {
                group: group(),
                part: record,
            })
            .collect()
    }

    /// Returns the group's estimated memory.
    pub fn bytes(&self) -> usize {
        GROUP_BYTES + self.members.bytes()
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
        let mut members = self.members.values();
        self.epoch.epoch == self.target_epoch
            && members.all(|member| member.current.is_reconciled_to(self.target_epoch))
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

    /// Finishes loading: removes members with missing records and rebuilds partition ownership.
    pub fn loaded(&mut self, group: &GroupId) {
        for id in self.members.incomplete() {
            self.record_removal(group, &id);
        }
        self.rebuild_owners(group);
    }

    /// Rebuilds `owners`. If a failed write left a partition with two owners, the member with the
    /// higher epoch keeps it.
    fn rebuild_owners(&mut self, group: &GroupId) {
        self.owners.clear();
        for id in self.members.newest_first() {
            let Some(member) = self.members.get(&id) else {
                continue;
            };
            let mut current = member.current.clone();
            for partitions in [&mut current.assigned, &mut current.revoking] {
                for (topic, numbers) in partitions.iter_mut() {
                    numbers.retain(|number| !self.owners.contains_key(&(*topic, *number)));
                }
                partitions.retain(|_, numbers| !numbers.is_empty());
            }
            if current == member.current {
                let epochs = member.assignment_epochs.clone();
                self.put_current(&id, Some((current, epochs)));
            } else {
                self.record_current(group, &id, current)
            }
        }
    }

    /// Removes a member, releases its partitions and queues its tombstones.
    pub fn record_removal(&mut self, group: &GroupId, id: &MemberId) {
        for record in member_tombstones(id) {
            self.record(group, record);
        }
    }
}

/// Returns a member's tombstones. The member metadata goes last, as the others depend on it.
fn member_tombstones(id: &MemberId) -> [ConsumerRecord; 3] {
    [
        ConsumerRecord::Current(id.clone(), None),
        ConsumerRecord::Target(id.clone(), None),
        ConsumerRecord::Member(id.clone(), None),
    ]
}
