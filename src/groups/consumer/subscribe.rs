//! What the members subscribe to, and what follows: a new epoch of the group, partitions given out
//! anew, and the step that the asking member can take.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assign::Reader;
use super::group::ConsumerGroup;
use super::member::Profile;
use super::part::{GroupEpoch, Part};
use super::reconcile::{Goal, next_step};
use crate::base::re2::{self, Alphabet};
use crate::groups::ask::{GroupId, MemberId};
use crate::groups::context::Context;
use crate::groups::error::GroupError;
use crate::groups::story::{Story, Who, Why};
use crate::groups::topics::{Partitions, Topics};

/// The topics that a member's regular expression stands for: their whole names must fit.
pub fn look_up(pattern: &str, topics: &Topics) -> Result<BTreeSet<Arc<str>>, GroupError> {
    let regex = re2::compile(pattern, Alphabet::Ascii).ok_or(GroupError::InvalidPattern)?;
    let fitting = topics.names().filter(|name| regex.is_match(name));
    Ok(fitting.cloned().collect())
}

impl ConsumerGroup {
    /// Takes over what a member says of itself. The group rebalances if it has to. `found`: the
    /// topics of a regular expression that is new.
    pub fn subscribe(
        &mut self,
        group: &GroupId,
        id: &MemberId,
        profile: Profile,
        found: Option<BTreeSet<Arc<str>>>,
        cx: &mut Context<'_>,
    ) {
        let before = self.members.get(id).map(|member| member.profile.clone());
        let is_new = before.is_none();
        let before = before.unwrap_or_default();
        let pattern = profile.pattern.clone();
        let reads_other = before.topics != profile.topics || before.pattern != pattern;
        if is_new || *before != profile {
            self.note(group, Part::Member(id.clone(), Some(Arc::new(profile))));
        }
        if let (Some(pattern), Some(topics)) = (pattern, found)
            && self.patterns.get(&pattern) != Some(&topics)
        {
            self.note(group, Part::Pattern(pattern, Some(topics)));
        }
        if reads_other {
            self.drop_unused_patterns(group);
        }
        let has_changed_topics = self.look_for_changed_topics(group, cx.topics);
        let why = match () {
            // Who reads nothing takes nothing from the others.
            () if is_new && (reads_other || self.epoch.epoch == 0) => Why::Joined,
            () if reads_other => Why::Changed,
            () if has_changed_topics => Why::Topics,
            () => return,
        };
        self.begin_rebalance(group, self.members.who(id), why, cx);
    }

    pub fn drop_unused_patterns(&mut self, group: &GroupId) {
        let members = self.members.values();
        let used: BTreeSet<&Arc<str>> = members
            .filter_map(|member| member.profile.pattern.as_ref())
            .collect();
        let unused = self
            .patterns
            .keys()
            .filter(|pattern| !used.contains(pattern));
        let unused: Vec<Arc<str>> = unused.cloned().collect();
        for pattern in unused {
            self.note(group, Part::Pattern(pattern, None));
        }
    }

    /// Whether topics that the group reads have come, grown or gone since this was last asked.
    fn look_for_changed_topics(&mut self, group: &GroupId, topics: &Topics) -> bool {
        let version = topics.version();
        if std::mem::replace(&mut self.topics_version, version) == version {
            return false;
        }
        let patterns: Vec<Arc<str>> = self.patterns.keys().cloned().collect();
        for pattern in patterns {
            if let Ok(found) = look_up(&pattern, topics)
                && self.patterns.get(&pattern) != Some(&found)
            {
                self.note(group, Part::Pattern(pattern, Some(found)));
            }
        }
        self.checksum(topics) != self.epoch.topics
    }

    /// The next epoch: partitions are to be given out anew.
    pub fn begin_rebalance(&mut self, group: &GroupId, who: Who, why: Why, cx: &mut Context<'_>) {
        let next = GroupEpoch {
            epoch: self.epoch.epoch.saturating_add(1),
            topics: self.checksum(cx.topics),
        };
        self.note(group, Part::Group(Some(next)));
        Story::add(&mut self.story, who, why, cx.now.ticks);
    }

    /// Changes when topics that the group reads are made, deleted or grow.
    fn checksum(&self, topics: &Topics) -> i64 {
        let found = self.patterns.values().flatten();
        topics.checksum(self.named.keys().chain(found))
    }

    /// Gives out the partitions of the group's topics, if its epoch has changed since the last
    /// time.
    pub fn give_out(&mut self, group: &GroupId, cx: &Context<'_>) {
        if self.epoch.epoch <= self.target_epoch {
            return;
        }
        let (counts, topics) = self.subscriptions(cx.topics);
        let readers: Vec<Reader<'_>> = self
            .members
            .values()
            .zip(topics)
            .map(|(member, topics)| Reader {
                topics,
                held: &member.target,
            })
            .collect();
        let assignor = self.assignor(cx.config.consumer.assignor());
        let shares = assignor.assign(&readers, &counts);
        let changed: Vec<Part> = self
            .members
            .iter()
            .zip(shares)
            .filter(|((_, member), share)| member.target != *share)
            .map(|((id, _), share)| Part::Target(id.clone(), Some(share)))
            .collect();
        for part in changed {
            self.note(group, part);
        }
        self.note(group, Part::TargetEpoch(Some(self.epoch.epoch)));
    }

    /// How many partitions each topic has that anybody reads, and what each member reads. Most
    /// members of a group read the same: they share one set.
    fn subscriptions(&self, topics: &Topics) -> (BTreeMap<Uuid, u32>, Vec<Arc<BTreeSet<Uuid>>>) {
        let mut counts = BTreeMap::new();
        let mut known = BTreeMap::new();
        let mut all = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            let (named, pattern) = (&member.profile.topics, &member.profile.pattern);
            let ids = known.entry((named, pattern)).or_insert_with(|| {
                let found = pattern.iter().filter_map(|text| self.patterns.get(text));
                let names = named.iter().chain(found.flatten());
                let facts = names.filter_map(|name| topics.find(name));
                let ids = facts.map(|facts| {
                    counts.insert(facts.id, facts.partitions);
                    facts.id
                });
                Arc::new(ids.collect::<BTreeSet<Uuid>>())
            });
            all.push(ids.clone());
        }
        (counts, all)
    }

    /// The member takes the step that it can take now. `owned`: what it says that it has.
    pub fn reconcile(
        &mut self,
        group: &GroupId,
        id: &MemberId,
        owned: Option<&Partitions>,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        let goal = Goal {
            epoch: self.target_epoch,
            target: &member.target,
            owned,
        };
        let next = next_step(&member.current, &goal, |topic, number| {
            let owner = self.owners.get(&(topic, number));
            owner.is_none_or(|owner| owner == id)
        });
        if next != member.current {
            self.note_current(group, id, next);
            self.watch_revocation(group, id, cx);
        }
        self.tell_story(group, cx);
    }

    /// Says why the group has rebalanced, once that is over.
    pub fn tell_story(&mut self, group: &GroupId, cx: &mut Context<'_>) {
        if self.story.is_some() && self.has_settled() {
            let now = (self.members.len(), self.epoch.epoch, cx.now.ticks);
            let ended = Story::end(&mut self.story, group, now);
            cx.out.rebalanced.extend(ended);
        }
    }
}
