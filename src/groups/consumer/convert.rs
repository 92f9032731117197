//! Conversion between classic and consumer groups, preserving assignments (KIP-848 online
//! migration).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::classic::CONSUMER;
use super::embedded::{Subscription, read_assignment};
use super::group::ConsumerGroup;
use super::member::{Classic, Current, Member, Profile};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::group::Group;
use crate::member::Member as ClassicMember;
use crate::member_assignment::MemberState;
use crate::records::Change;
use crate::request::MemberId;
use crate::state::{State, Unsynced};
use crate::topics::{Partitions, Topics, contains};

impl ConsumerGroup {
    /// Converts a classic group. Returns `None` if a member's metadata is malformed or its
    /// assignment has custom user data.
    pub fn from_classic(group: &Group, topics: &Topics) -> Option<Self> {
        let mut consumer = Self::default();
        if group.has_record || group.unwritten > 0 {
            let (group, value) = (group.id.clone(), None);
            consumer.queue_change(Change::Group { group, value });
        }
        let epoch = group.generation;
        for member in group.members.values() {
            let protocol = group.protocol.as_deref().unwrap_or("");
            let metadata = member.metadata(protocol);
            let metadata = if metadata.is_empty() {
                member.protocols.first()?.1.clone()
            } else {
                metadata
            };
            let subscription = Subscription::read(&metadata)?;
            let mut assigned = topics.identified(&read_assignment(&member.assignment)?);
            // A client-side assignor may have assigned a partition to two members.
            consumer.retain_unowned(&mut assigned);
            let (id, group_id) = (&member.id, &group.id);
            let profile = Some(Arc::new(profile_of(member, subscription)));
            consumer.record(group_id, ConsumerRecord::Member(id.clone(), profile));
            consumer.record(
                group_id,
                ConsumerRecord::Target(id.clone(), Some(assigned.clone())),
            );
            let current = Current {
                epoch,
                previous_epoch: epoch,
                progress: MemberState::Stable,
                assigned,
                revoking: Partitions::new(),
            };
            consumer.record_current(group_id, id, current);
        }
        if !consumer.members.is_empty() {
            let epoch = GroupEpoch { epoch, topics: 0 };
            consumer.record(&group.id, ConsumerRecord::Group(Some(epoch)));
            consumer.record(&group.id, ConsumerRecord::TargetEpoch(Some(epoch.epoch)));
        }
        Some(consumer)
    }

    fn retain_unowned(&self, assigned: &mut Partitions) {
        let is_taken = |topic, number| {
            let mut members = self.members.values();
            members.any(|member| contains(&member.current.assigned, topic, number))
        };
        for (topic, numbers) in assigned.iter_mut() {
            numbers.retain(|number| !is_taken(*topic, *number));
        }
        assigned.retain(|_, numbers| !numbers.is_empty());
    }

    /// Returns true if the group is non-empty and all members use the classic protocol.
    pub fn has_only_classic_members(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// Populates the classic `group` with this group's members. Returns their assignments.
    pub fn convert_to_classic(
        &self,
        group: &mut Group,
        topics: &Topics,
    ) -> BTreeMap<MemberId, Bytes> {
        let mut assignments = BTreeMap::new();
        for (id, member) in self.members.iter() {
            let classic = member.profile.classic.clone().unwrap_or_default();
            let assignment = classic.assignment(&member.current.assigned, topics);
            assignments.insert(id.clone(), assignment.clone());
            if let Some(instance) = &member.profile.instance {
                group.instances.insert(instance.clone(), id.clone());
            }
            // The member owns these partitions until it rejoins, which a later upgrade must know.
            let member = ClassicMember {
                assignment,
                ..classic_member(id, &member.profile, classic)
            };
            group.members.insert(id.clone(), member);
        }
        group.generation = self.epoch.epoch;
        group.protocol_type = Some(CONSUMER.into());
        group.protocol = group.select_protocol();
        group.leader = group.members.keys().next().cloned();
        let unsynced = Unsynced::default();
        group.state = State::Stable { unsynced };
        group.update_subscriptions();
        assignments
    }
}

fn profile_of(member: &ClassicMember, subscription: Subscription) -> Profile {
    Profile {
        instance: member.instance.clone(),
        rack: subscription.rack,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics,
        pattern: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(Classic {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.clone(),
        }),
    }
}

fn classic_member(id: &MemberId, profile: &Profile, classic: Classic) -> ClassicMember {
    ClassicMember {
        id: id.clone(),
        instance: profile.instance.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.protocols,
        assignment: Bytes::new(),
        joining: None,
        syncing: None,
        is_new: false,
        deadline: None,
        timer: None,
    }
}
