//! A classic group as a consumer group, and back: members go on with what they have (KIP-848,
//! "online migration").

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::classic::CONSUMER;
use super::embedded::{Subscription, read_assignment};
use super::group::ConsumerGroup;
use super::member::{Classic, Current, Member, Profile};
use super::part::{GroupEpoch, Part};
use crate::groups::ask::MemberId;
use crate::groups::group::Group;
use crate::groups::member::Member as ClassicMember;
use crate::groups::newer::Progress;
use crate::groups::records::Change;
use crate::groups::state::{State, Unsynced};
use crate::groups::topics::{Partitions, Topics, contains};

impl ConsumerGroup {
    /// The same group with the same members. None: some of them speak of what only they understand.
    pub fn of_classic(group: &Group, topics: &Topics) -> Option<Self> {
        let mut own = Self::default();
        if group.has_record || group.unwritten > 0 {
            let (group, value) = (group.id.clone(), None);
            own.note_also(Change::Group { group, value });
        }
        let epoch = group.generation;
        for member in group.members.values() {
            let protocol = group.protocol.as_deref().unwrap_or("");
            let metadata = member.metadata(protocol);
            let metadata = match metadata.is_empty() {
                true => member.protocols.first()?.1.clone(),
                false => metadata,
            };
            let subscription = Subscription::read(&metadata)?;
            let mut assigned = topics.identified(&read_assignment(&member.assignment)?);
            // A member's own assignor may have given a partition to two.
            own.leave_free(&mut assigned);
            let (id, note) = (&member.id, &group.id);
            let profile = Some(Arc::new(profile_of(member, subscription)));
            own.note(note, Part::Member(id.clone(), profile));
            own.note(note, Part::Target(id.clone(), Some(assigned.clone())));
            let current = Current {
                epoch,
                previous_epoch: epoch,
                progress: Progress::Stable,
                assigned,
                revoking: Partitions::new(),
            };
            own.note_current(note, id, current);
        }
        if !own.members.is_empty() {
            let epoch = GroupEpoch { epoch, topics: 0 };
            own.note(&group.id, Part::Group(Some(epoch)));
            own.note(&group.id, Part::TargetEpoch(Some(epoch.epoch)));
        }
        Some(own)
    }

    fn leave_free(&self, assigned: &mut Partitions) {
        let is_taken = |topic, number| {
            let mut members = self.members.values();
            members.any(|member| contains(&member.current.assigned, topic, number))
        };
        for (topic, numbers) in assigned.iter_mut() {
            numbers.retain(|number| !is_taken(*topic, *number));
        }
        assigned.retain(|_, numbers| !numbers.is_empty());
    }

    /// Whether all members speak the classic protocol.
    pub fn is_left_to_classics(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(Member::is_classic)
    }

    /// Makes `fresh` the classic group of the same members. Returns their assignments.
    pub fn make_classic(&self, fresh: &mut Group, topics: &Topics) -> BTreeMap<MemberId, Bytes> {
        let mut assignments = BTreeMap::new();
        for (id, member) in self.members.iter() {
            let classic = member.profile.classic.clone().unwrap_or_default();
            let assignment = classic.assignment(&member.current.assigned, topics);
            assignments.insert(id.clone(), assignment.clone());
            if let Some(instance) = &member.profile.instance {
                fresh.instances.insert(instance.clone(), id.clone());
            }
            // It has it until it joins again, which the next change of protocol must know.
            let member = ClassicMember {
                assignment,
                ..classic_member(id, &member.profile, classic)
            };
            fresh.members.insert(id.clone(), member);
        }
        fresh.generation = self.epoch.epoch;
        fresh.protocol_type = Some(CONSUMER.into());
        fresh.protocol = fresh.select_protocol();
        fresh.leader = fresh.members.keys().next().cloned();
        let unsynced = Unsynced::default();
        fresh.state = State::Stable { unsynced };
        fresh.look_at_subscriptions();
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
        alarm: None,
    }
}
