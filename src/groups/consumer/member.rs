//! One member of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::assignment_epochs::AssignmentEpochs;
use super::record::ConsumerRecord;
use crate::context::Context;
use crate::member_timers::MemberTimers;
use crate::modern::assignment::{CurrentAssignment, Report};
use crate::modern::members::GroupMember;
use crate::request::{GroupId, MemberId};
use crate::topics::{Partitions, each_partition};

/// Estimated memory of a member, excluding strings and partitions.
const MEMBER_BYTES: usize = 1_024;
/// Estimated memory of a subscribed topic, excluding its name.
const TOPIC_BYTES: usize = 128;
/// Estimated memory of an assigned partition, including its entry in the owner map.
const PARTITION_BYTES: usize = 128;

/// The metadata and subscription that a member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The topics subscribed to by name.
    pub topics: BTreeSet<Arc<str>>,
    /// The subscribed topic regex, never an empty string.
    pub pattern: Option<Arc<str>>,
    /// The time allowed for revoking partitions.
    pub rebalance_timeout_ms: i32,
    /// The member's preferred server-side assignor.
    pub assignor: Option<Arc<str>>,
    /// Additional metadata if the member uses the classic protocol.
    pub classic: Option<Classic>,
}

impl Profile {
    /// Returns the total length of the variable-size fields.
    pub fn size(&self) -> usize {
        let texts = [&self.instance, &self.rack, &self.pattern, &self.assignor];
        let texts = texts.into_iter().flatten().map(|text| text.len());
        let topics = self.topics.iter().map(|name| name.len());
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|(name, metadata)| name.len() + metadata.len());
        let names = self.client_id.len() + self.client_host.len();
        names + texts.chain(topics).chain(protocols).sum::<usize>()
    }
}

/// The metadata specific to a classic protocol member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Classic {
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference, never empty.
    pub protocols: Vec<(Arc<str>, Bytes)>,
}

/// A consumer group member's epoch and current assignment.
pub type Current = CurrentAssignment<Partitions>;

impl Current {
    /// Iterates over the partitions that are assigned or pending revocation.
    pub(crate) fn owned(&self) -> impl Iterator<Item = (Uuid, i32)> + '_ {
        each_partition(&self.assigned).chain(each_partition(&self.revoking))
    }

    /// Returns the partitions of `owned` by topic.
    pub(crate) fn owned_partitions(&self) -> Partitions {
        let mut owned = self.assigned.clone();
        for (topic, numbers) in &self.revoking {
            owned.entry(*topic).or_default().extend(numbers);
        }
        owned
    }

    /// Returns the assignment for a response: see `modern::assignment`.
    pub(crate) fn announced(&self) -> Partitions {
        match self.is_unconfirmed {
            true => self.owned_partitions(),
            false => self.assigned.clone(),
        }
    }

    pub(crate) fn compare(&self, owned: Option<&Partitions>) -> Report {
        Report::of(owned, |it| {
            each_partition(it).eq(each_partition(&self.assigned))
        })
    }
}

/// A consumer group member: its metadata, current assignment and target assignment.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub profile: Arc<Profile>,
    pub current: Current,
    /// The epoch at which each partition in `current` was assigned.
    pub assignment_epochs: AssignmentEpochs,
    pub target: Partitions,
    pub timers: MemberTimers,
}

impl GroupMember for Member {
    type Record = ConsumerRecord;
    type Assigned = Partitions;
    const REPLACES_ITSELF: bool = false;

    fn bytes(&self) -> usize {
        let assignments = [&self.current.assigned, &self.current.revoking, &self.target];
        let partitions = assignments
            .into_iter()
            .flat_map(|assignment| assignment.values());
        let partitions: usize = partitions.map(|numbers| numbers.len()).sum();
        let topics = self.profile.topics.len();
        MEMBER_BYTES + self.profile.size() + topics * TOPIC_BYTES + partitions * PARTITION_BYTES
    }

    fn current(&self) -> &Current {
        &self.current
    }

    fn is_complete(&self) -> bool {
        *self.profile != Profile::default()
    }

    fn instance(&self) -> Option<&Arc<str>> {
        self.profile.instance.as_ref()
    }

    fn client(&self) -> (&Arc<str>, &Arc<str>) {
        (&self.profile.client_id, &self.profile.client_host)
    }

    fn timers(&mut self) -> &mut MemberTimers {
        &mut self.timers
    }

    fn session_timeout_ms(&self, group: &GroupId, cx: &Context<'_>) -> i32 {
        match &self.profile.classic {
            Some(classic) => classic.session_timeout_ms,
            None => cx.consumers.of(group).session_timeout_ms,
        }
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.profile.rebalance_timeout_ms
    }

    fn records(&self, id: &MemberId) -> [ConsumerRecord; 3] {
        let current = (self.current.clone(), self.assignment_epochs.clone());
        [
            ConsumerRecord::Member(id.clone(), Some(self.profile.clone())),
            ConsumerRecord::Target(id.clone(), Some(self.target.clone())),
            ConsumerRecord::Current(id.clone(), Some(current)),
        ]
    }

    fn tombstones(id: &MemberId) -> [ConsumerRecord; 3] {
        [
            ConsumerRecord::Current(id.clone(), None),
            ConsumerRecord::Target(id.clone(), None),
            ConsumerRecord::Member(id.clone(), None),
        ]
    }

    fn current_record(&self, id: &MemberId, next: Current) -> ConsumerRecord {
        let epochs = self.assignment_epochs_with(&next);
        ConsumerRecord::Current(id.clone(), Some((next, epochs)))
    }

    fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }
}
