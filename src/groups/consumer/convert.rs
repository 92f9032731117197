//! Conversion between classic and consumer groups, preserving assignments (KIP-848 online
//! migration).

use std::sync::Arc;

use super::classic_codec::{Subscription, read_assignment};
use super::group::ConsumerGroup;
use super::member::{Classic, Current, Member, Profile};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::context::Context;
use crate::group::{CONSUMER, Group};
use crate::member::Member as ClassicMember;
use crate::modern::ModernGroup;
use crate::modern::assignment::MemberState;
use crate::modern::members::GroupMember;
use crate::records::Change;
use crate::state::{State, Unsynced};
use crate::topics::{Partitions, Topics};

impl ConsumerGroup {
    /// Converts a classic group. Returns `None` if a member's metadata is malformed or its
    /// assignment has custom user data.
    pub fn from_classic(group: &Group, topics: &Topics) -> Option<Self> {
        let mut consumer = Self::new(&group.id);
        if group.has_record || group.unwritten > 0 {
            let (group, value) = (group.id.clone(), None);
            consumer.pending.push(Change::Group { group, value });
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
            let assigned = topics.identified(&read_assignment(&member.assignment)?);
            // A client-side assignor may have assigned a partition to two members.
            let assigned = consumer.unowned(&assigned);
            let id = &member.id;
            let profile = Some(Arc::new(profile_of(member, subscription)));
            consumer.record(ConsumerRecord::Member(id.clone(), profile));
            consumer.record(ConsumerRecord::Target(id.clone(), Some(assigned.clone())));
            let current = Current {
                epoch,
                previous_epoch: epoch,
                progress: MemberState::Stable,
                assigned,
                revoking: Partitions::new(),
                is_unconfirmed: false,
            };
            consumer.record_current(id, current);
        }
        if !consumer.members.is_empty() {
            let epoch = GroupEpoch { epoch, topics: 0 };
            consumer.record(ConsumerRecord::Group(Some(epoch)));
            consumer.record(ConsumerRecord::TargetEpoch(Some(epoch.epoch)));
        }
        Some(consumer)
    }

    /// Returns true if the group is non-empty and all members use the classic protocol.
    pub fn has_only_classic_members(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// Populates the classic `group` with this group's members.
    pub fn convert_to_classic(&self, group: &mut Group, cx: &mut Context<'_>) {
        for (id, member) in self.members.iter() {
            let profile = &member.profile;
            let classic = profile.classic.clone().unwrap_or_default();
            let member = ClassicMember {
                id: id.clone(),
                instance: profile.instance.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                rebalance_timeout_ms: profile.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                // The member owns these until it rejoins, which a later upgrade must know.
                assignment: classic.assignment(&member.current.assigned, cx.topics),
                protocols: classic.protocols,
                ..ClassicMember::default()
            };
            group.insert(member, cx.usage);
        }
        group.generation = self.epoch.epoch;
        group.protocol_type = Some(CONSUMER.into());
        group.protocol = group.select_protocol();
        group.leader = group.members.keys().next().cloned();
        let unsynced = Unsynced::default();
        group.state = State::Stable { unsynced };
        group.update_subscriptions();
        group.exempt_inherited_violation();
    }
}

pub(super) fn profile_of(member: &ClassicMember, subscription: Subscription) -> Profile {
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
