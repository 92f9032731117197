//! Responses to ListGroups and the describe APIs.

use bytes::Bytes;

use super::context::Context;
use super::error::GroupError;
use super::group::Group;
use super::member::Member;
use super::request::{Described, DescribedConsumer, DescribedConsumers, DescribedMember, Listed};
use super::state::State;
use super::streams::request::DescribedStreams;

impl Group {
    /// Builds the DescribeGroups result. Only stable groups include metadata and assignments.
    pub fn described(&self) -> Result<Described, GroupError> {
        if self.streams.is_some() || self.consumer.is_some() && self.state != State::Dead {
            return Err(GroupError::OtherKind);
        }
        if !self.is_visible() {
            return Err(GroupError::GroupNotFound);
        }
        let is_stable = matches!(self.state, State::Stable { .. });
        let protocol = self.protocol.clone().filter(|_| is_stable);
        let member = |member: &Member| DescribedMember {
            member: member.id.clone(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol
                .as_ref()
                .map_or_else(Bytes::new, |name| member.metadata(name)),
            assignment: match protocol {
                Some(_) => member.assignment.clone(),
                None => Bytes::new(),
            },
        };
        Ok(Described {
            state: self.state.name(),
            protocol_type: self.protocol_type.clone(),
            members: self.members.values().map(member).collect(),
            protocol,
        })
    }

    /// Builds the ConsumerGroupDescribe result.
    pub fn described_consumers(&self, cx: &Context<'_>) -> Result<DescribedConsumers, GroupError> {
        let group = match &self.consumer {
            Some(group) if self.state != State::Dead => group,
            None if self.is_visible() => return Err(GroupError::OtherKind),
            Some(_) | None => return Err(GroupError::GroupNotFound),
        };
        let members = group.members.iter().map(|(id, member)| DescribedConsumer {
            member: id.clone(),
            profile: member.profile.clone(),
            epoch: member.current.epoch,
            assigned: cx.topics.named(&member.current.owned_partitions()),
            target: cx.topics.named(&member.target),
        });
        Ok(DescribedConsumers {
            state: group.state(),
            epoch: group.epoch.epoch,
            target_epoch: group.target_epoch,
            assignor: group.assignor(cx.config.consumer.assignor()).name(),
            members: members.collect(),
        })
    }

    /// Builds the StreamsGroupDescribe result.
    pub fn described_streams(&self, cx: &Context<'_>) -> Result<DescribedStreams, GroupError> {
        match &self.streams {
            Some(group) if self.state != State::Dead => Ok(group.described(cx.topics)),
            None if self.is_visible() => Err(GroupError::OtherKind),
            Some(_) | None => Err(GroupError::GroupNotFound),
        }
    }

    /// Builds the ListGroups entry if both filters match, ignoring case. Empty filters match all.
    pub fn listed(&self, states: &[String], types: &[String]) -> Option<Listed> {
        let names = |filter: &[String], name: &str| {
            filter.is_empty()
                || filter
                    .iter()
                    .any(|word| word.trim().eq_ignore_ascii_case(name))
        };
        // As in Kafka, a group is listed as before until its deletion is committed.
        let classic = match self.state {
            State::Dead => State::Empty.name(),
            _ => self.state.name(),
        };
        let (state, kind, protocol_type) = match (&self.consumer, &self.streams) {
            (Some(group), _) => (group.state(), "consumer", Some("consumer".into())),
            (None, Some(group)) => (group.state(), "streams", Some("streams".into())),
            (None, None) => (classic, "classic", self.protocol_type.clone()),
        };
        (names(states, state) && names(types, kind)).then(|| Listed {
            group: self.id.clone(),
            protocol_type,
            state,
            kind,
        })
    }
}
