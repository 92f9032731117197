//! The state of a consumer group, and the one way in which it changes: by `Part`s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assign::Assignor;
use super::assignment_epochs::AssignmentEpochs;
use super::member::{Current, Member, Profile};
use super::part::{GroupEpoch, Part};
use crate::groups::ask::{GroupId, MemberId};
use crate::groups::ledger::Ledger;
use crate::groups::records::Change;
use crate::groups::roster::Roster;
use crate::groups::story::Story;

/// What a group takes in memory besides its members.
const GROUP_BYTES: usize = 512;

/// A consumer group.
#[derive(Debug, Default)]
pub struct ConsumerGroup {
    /// Grows when partitions are to be given out anew.
    pub epoch: GroupEpoch,
    /// The group's epoch for which they were given out last.
    pub target_epoch: i32,
    pub members: Roster<Member>,
    /// Regular expressions that members subscribe to, and what they stand for.
    pub patterns: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// How many members name a topic.
    pub named: BTreeMap<Arc<str>, usize>,
    /// Who has a partition, or has not let go of it yet.
    pub owners: BTreeMap<(Uuid, i32), MemberId>,
    /// The topics as they were when it was last looked whether they have changed.
    pub topics_version: u64,
    /// Changes that have not been written.
    ledger: Ledger,
    /// Some of it is durable: others may be shown it.
    pub is_visible: bool,
    /// Why partitions are being given out anew.
    pub story: Option<Story>,
}

impl ConsumerGroup {
    /// The only way to change what is stored of the group.
    pub fn apply(&mut self, part: &Part) {
        match part {
            Part::Group(epoch) => self.epoch = epoch.unwrap_or_default(),
            Part::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or_default(),
            Part::Member(id, Some(profile)) => self.put_profile(id, profile),
            Part::Member(id, None) => self.remove(id),
            Part::Target(id, target) => self.members.change(id, target.is_some(), |member| {
                member.target = target.clone().unwrap_or_default();
            }),
            Part::Current(id, current) => self.put_current(id, current.clone()),
            Part::Pattern(pattern, Some(topics)) => {
                self.patterns.insert(pattern.clone(), topics.clone());
            }
            Part::Pattern(pattern, None) => {
                self.patterns.remove(pattern);
            }
        }
    }

    fn put_profile(&mut self, id: &MemberId, profile: &Arc<Profile>) {
        let before = self.members.get(id).map(|member| member.profile.clone());
        if let Some(before) = before {
            self.forget_topics(&before);
        }
        for topic in &profile.topics {
            *self.named.entry(topic.clone()).or_default() += 1;
        }
        let profile = profile.clone();
        self.members.enroll(id, |member| member.profile = profile);
    }

    fn forget_topics(&mut self, profile: &Profile) {
        for topic in &profile.topics {
            if let Some(count) = self.named.get_mut(topic) {
                *count -= 1;
                if *count == 0 {
                    self.named.remove(topic);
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
                let place = (*topic, *number);
                if self.owners.get(&place) == Some(id) {
                    self.owners.remove(&place);
                }
            }
        }
    }

    fn remove(&mut self, id: &MemberId) {
        if let Some(gone) = self.members.remove(id) {
            self.release(id, &gone.current);
            self.forget_topics(&gone.profile);
        }
    }

    /// Changes the group, and has that written.
    pub fn note(&mut self, group: &GroupId, part: Part) {
        self.apply(&part);
        let group = group.clone();
        self.ledger.note(Change::Part { group, part });
    }

    /// Changes a member's current assignment and its assignment epochs, and has both written.
    pub fn note_current(&mut self, group: &GroupId, id: &MemberId, next: Current) {
        if let Some(member) = self.members.get(id) {
            let epochs = member.assignment_epochs_with(&next);
            self.note(group, Part::Current(id.clone(), Some((next, epochs))));
        }
    }

    /// Has something else written with it.
    pub fn note_also(&mut self, change: Change) {
        self.ledger.note(change);
    }

    pub fn lost(&mut self, change: Change) {
        self.ledger.lost(change);
    }

    /// What is to be written; everything if the log lacks something.
    pub fn take_fresh(&mut self, group: &GroupId) -> Vec<Change> {
        let mut ledger = std::mem::take(&mut self.ledger);
        let change = |part| Change::Part {
            group: group.clone(),
            part,
        };
        ledger.take(|| self.parts().map(change).collect())
    }

    /// All that the group is.
    fn parts(&self) -> impl Iterator<Item = Part> + '_ {
        let patterns = self.patterns.iter();
        let patterns =
            patterns.map(|(text, topics)| Part::Pattern(text.clone(), Some(topics.clone())));
        let members = self.members.iter().flat_map(|(id, member)| {
            let current = (member.current.clone(), member.assignment_epochs.clone());
            [
                Part::Member(id.clone(), Some(member.profile.clone())),
                Part::Target(id.clone(), Some(member.target.clone())),
                Part::Current(id.clone(), Some(current)),
            ]
        });
        let epochs = [
            Part::Group(Some(self.epoch)),
            Part::TargetEpoch(Some(self.target_epoch)),
        ];
        epochs.into_iter().chain(patterns).chain(members)
    }

    /// What takes all of it out of the log.
    pub fn tombstones(&self, group: &GroupId) -> Vec<Change> {
        let patterns = self.patterns.keys();
        let patterns = patterns.map(|text| Part::Pattern(text.clone(), None));
        let members = self.members.keys().flat_map(removal);
        let epochs = [Part::TargetEpoch(None), Part::Group(None)];
        let parts = members.chain(patterns).chain(epochs);
        let group = || group.clone();
        parts
            .map(|part| Change::Part {
                group: group(),
                part,
            })
            .collect()
    }

    /// The memory that it takes, roughly.
    pub fn bytes(&self) -> usize {
        GROUP_BYTES + self.members.bytes()
    }

    /// As Kafka's tools show it.
    pub fn state(&self) -> &'static str {
        match () {
            () if self.members.is_empty() => "Empty",
            () if self.epoch.epoch > self.target_epoch => "Assigning",
            () if self.has_settled() => "Stable",
            () => "Reconciling",
        }
    }

    /// Whether every member has what it is to have.
    pub fn has_settled(&self) -> bool {
        let mut members = self.members.values();
        self.epoch.epoch == self.target_epoch
            && members.all(|member| member.current.has_reached(self.target_epoch))
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        self.named.contains_key(topic)
            || self.patterns.values().any(|topics| topics.contains(topic))
    }

    /// The one that most members ask for; otherwise the first of the configured ones.
    pub fn assignor(&self, default: Assignor) -> Assignor {
        let mut votes = BTreeMap::<Assignor, usize>::new();
        let named = self
            .members
            .values()
            .filter_map(|member| member.profile.assignor.as_deref());
        for assignor in named.filter_map(Assignor::named) {
            *votes.entry(assignor).or_default() += 1;
        }
        let most = votes
            .into_iter()
            .max_by_key(|(assignor, votes)| (*votes, *assignor));
        most.map_or(default, |(assignor, _)| assignor)
    }

    /// After a start: members of which only a part was found are none, and who owns what is counted
    /// anew.
    pub fn loaded(&mut self, group: &GroupId) {
        for id in self.members.broken() {
            self.note_removal(group, &id);
        }
        self.settle_claims(group);
    }

    /// A write that failed between others may have left a partition with two members: it is the
    /// newer one's.
    fn settle_claims(&mut self, group: &GroupId) {
        self.owners.clear();
        for id in self.members.newest_first() {
            let Some(member) = self.members.get(&id) else {
                continue;
            };
            let mut current = member.current.clone();
            for share in [&mut current.assigned, &mut current.revoking] {
                for (topic, numbers) in share.iter_mut() {
                    numbers.retain(|number| !self.owners.contains_key(&(*topic, *number)));
                }
                share.retain(|_, numbers| !numbers.is_empty());
            }
            match current == member.current {
                true => {
                    let epochs = member.assignment_epochs.clone();
                    self.put_current(&id, Some((current, epochs)));
                }
                false => self.note_current(group, &id, current),
            }
        }
    }

    /// Takes a member out. Its partitions are free from now on.
    pub fn note_removal(&mut self, group: &GroupId, id: &MemberId) {
        for part in removal(id) {
            self.note(group, part);
        }
    }
}

/// What takes a member out of the log. The member itself goes last: the others are parts of it.
fn removal(id: &MemberId) -> [Part; 3] {
    [
        Part::Current(id.clone(), None),
        Part::Target(id.clone(), None),
        Part::Member(id.clone(), None),
    ]
}
