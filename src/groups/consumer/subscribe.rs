//! Subscription updates, group epoch bumps and target assignment computation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assign::{Assignor, Subscriber};
use super::group::ConsumerGroup;
use super::invariants::assert_targets;
use super::member::Profile;
use super::reconcile::{Goal, next_assignment};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::context::Context;
use crate::error::GroupError;
use crate::modern::ModernGroup;
use crate::rebalance_reason::{Cause, MemberIdentity, RebalanceReason};
use crate::request::MemberId;
use crate::topics::{Partitions, TopicFilter, Topics};
use thalweg_base::re2::{self, Alphabet};

/// Returns the visible topics whose whole name matches `pattern`.
pub fn resolve_regex(
    pattern: &str,
    topics: &Topics,
    visible: &TopicFilter,
) -> Result<BTreeSet<Arc<str>>, GroupError> {
    let regex = re2::compile(pattern, Alphabet::Ascii).ok_or(GroupError::InvalidPattern)?;
    let matching = topics
        .names()
        .filter(|name| regex.is_match(name) && visible.allows(name));
    Ok(matching.cloned().collect())
}

impl ConsumerGroup {
    /// Updates a member's metadata and bumps the group epoch if needed. `found` holds the topics
    /// that a new regex matches.
    pub fn subscribe(
        &mut self,
        id: &MemberId,
        profile: Profile,
        found: Option<BTreeSet<Arc<str>>>,
        visible: &TopicFilter,
        cx: &mut Context<'_>,
    ) {
        let before = self.members.get(id).map(|member| member.profile.clone());
        let is_new = before.is_none();
        let before = before.unwrap_or_default();
        let pattern = profile.pattern.clone();
        let has_changed = before.topics != profile.topics || before.pattern != pattern;
        let has_changed_vote = before.assignor != profile.assignor;
        if is_new || *before != profile {
            self.record(ConsumerRecord::Member(id.clone(), Some(Arc::new(profile))));
        }
        if let (Some(pattern), Some(topics)) = (pattern, found)
            && self.patterns.get(&pattern) != Some(&topics)
        {
            self.record(ConsumerRecord::Pattern(pattern, Some(topics)));
        }
        if has_changed {
            self.drop_unused_patterns();
        }
        let has_new_metadata = self.refresh_topics(cx.topics, visible);
        let cause = match () {
            // A new member without subscriptions does not affect the assignment.
            () if is_new && (has_changed || self.epoch.epoch == 0) => Some(Cause::Joined),
            () if has_changed => Some(Cause::SubscriptionChanged),
            () if has_new_metadata || has_changed_vote => self.changed_input(cx),
            () => None,
        };
        if let Some(cause) = cause {
            self.bump_epoch(self.members.identity(id), cause, cx);
        }
    }

    pub fn drop_unused_patterns(&mut self) {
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
            self.record(ConsumerRecord::Pattern(pattern, None));
        }
    }

    /// Resolves the regexes again after a metadata change. Returns true if there was one, or
    /// if the group has just been loaded.
    fn refresh_topics(&mut self, topics: &Topics, visible: &TopicFilter) -> bool {
        let version = topics.version();
        if std::mem::replace(&mut self.topics_version, version) == version {
            return false;
        }
        let patterns: Vec<Arc<str>> = self.patterns.keys().cloned().collect();
        for pattern in patterns {
            if let Ok(found) = resolve_regex(&pattern, topics, visible)
                && self.patterns.get(&pattern) != Some(&found)
            {
                self.record(ConsumerRecord::Pattern(pattern, Some(found)));
            }
        }
        true
    }

    /// Returns which input of the assignment, other than the members' subscriptions, has changed
    /// since the group epoch was bumped. The assignor also changes with the broker's default.
    fn changed_input(&self, cx: &Context<'_>) -> Option<Cause> {
        let is_of_epoch = |assignor| self.checksum(cx.topics, assignor) == self.epoch.topics;
        match () {
            () if is_of_epoch(self.assignor(cx.config.consumer.assignor())) => None,
            () if Assignor::ALL.into_iter().any(is_of_epoch) => Some(Cause::AssignorChanged),
            () => Some(Cause::TopicsChanged),
        }
    }

    /// Bumps the group epoch, which triggers a new target assignment.
    pub fn bump_epoch(&mut self, member: MemberIdentity, cause: Cause, cx: &mut Context<'_>) {
        let assignor = self.assignor(cx.config.consumer.assignor());
        let next = GroupEpoch {
            epoch: self.epoch.epoch.saturating_add(1),
            topics: self.checksum(cx.topics, assignor),
        };
        self.record(ConsumerRecord::Group(Some(next)));
        RebalanceReason::add(&mut self.reason, member, cause, cx.now.ticks);
    }

    /// Hashes the ids and partition counts of the subscribed topics, and the assignor.
    fn checksum(&self, topics: &Topics, assignor: Assignor) -> i64 {
        let found = self.patterns.values().flatten();
        let of_topics = topics.checksum(self.subscriber_counts.keys().chain(found));
        // The checksum is stored, so each assignor must keep its value.
        match assignor {
            Assignor::Uniform => of_topics,
            Assignor::Range => !of_topics,
        }
    }

    /// Computes a new target assignment if the group epoch is ahead of the target epoch.
    pub fn update_target(&mut self, cx: &Context<'_>) {
        if self.epoch.epoch <= self.target_epoch {
            return;
        }
        let (counts, topics) = self.subscriptions(cx.topics);
        let subscribers: Vec<Subscriber<'_>> = self
            .members
            .values()
            .zip(topics)
            .map(|(member, topics)| Subscriber {
                topics,
                held: &member.target,
            })
            .collect();
        let assignor = self.assignor(cx.config.consumer.assignor());
        let targets = assignor.assign(&subscribers, &counts);
        assert_targets(&targets, &counts);
        for (id, target) in self.members.ids().into_iter().zip(targets) {
            if self.members[&id].target != target {
                self.record(ConsumerRecord::Target(id, Some(target)));
            }
        }
        self.record(ConsumerRecord::TargetEpoch(Some(self.epoch.epoch)));
    }

    /// Returns the partition count of each subscribed topic, and each member's topic ids. Members
    /// with equal subscriptions share one set.
    fn subscriptions(&self, topics: &Topics) -> (BTreeMap<Uuid, u32>, Vec<Arc<BTreeSet<Uuid>>>) {
        let mut counts = BTreeMap::new();
        let mut shared = BTreeMap::new();
        let mut all = Vec::with_capacity(self.members.len());
        for member in self.members.values() {
            let (named, pattern) = (&member.profile.topics, &member.profile.pattern);
            let ids = shared.entry((named, pattern)).or_insert_with(|| {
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

    /// Moves a member towards its target assignment. `owned` holds the partitions it reports.
    pub fn reconcile(
        &mut self,
        id: &MemberId,
        owned: Option<&Partitions>,
        is_joining: bool,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(id) else {
            return;
        };
        let goal = Goal {
            epoch: self.target_epoch,
            target: &member.target,
            owned,
            is_joining,
        };
        let is_free = |topic, number| self.is_free_for(id, (topic, number));
        let mut next = next_assignment(&member.current, &goal, is_free);
        let is_step = next != member.current;
        // A classic member asks for its assignment with SyncGroup.
        next.is_unconfirmed = member.profile.classic.is_none()
            && (member.current).is_unconfirmed_after(&next, next.compare(owned), is_joining);
        if is_step {
            self.assert_step(id, &next, owned);
            self.record_current(id, next);
            self.members.watch_revocation(id, cx);
        } else if next != member.current {
            self.record_current(id, next);
        }
        if self.reason.is_some() && self.is_stable() {
            let (group, members) = (&self.members.group, self.members.len());
            RebalanceReason::report(&mut self.reason, group, members, self.epoch.epoch, cx);
        }
    }
}
