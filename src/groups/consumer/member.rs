//! One member of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::assignment_epochs::AssignmentEpochs;
use crate::member_assignment;
use crate::member_map::GroupMember;
use crate::member_timers::MemberTimers;
use crate::topics::Partitions;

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
pub type Current = member_assignment::CurrentAssignment<Partitions>;

/// A consumer group member: its metadata, current assignment and target assignment.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub profile: Arc<Profile>,
    pub current: Current,
    /// The epoch at which each partition in `current` was assigned.
    pub assignment_epochs: AssignmentEpochs,
    pub target: Partitions,
    pub timing: MemberTimers,
}

impl Member {
    pub fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }
}

impl GroupMember for Member {
    fn bytes(&self) -> usize {
        let assignments = [&self.current.assigned, &self.current.revoking, &self.target];
        let partitions = assignments
            .into_iter()
            .flat_map(|assignment| assignment.values());
        let partitions: usize = partitions.map(|numbers| numbers.len()).sum();
        let topics = self.profile.topics.len();
        MEMBER_BYTES + self.profile.size() + topics * TOPIC_BYTES + partitions * PARTITION_BYTES
    }

    fn epoch(&self) -> i32 {
        self.current.epoch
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

    fn timing(&mut self) -> &mut MemberTimers {
        &mut self.timing
    }
}
