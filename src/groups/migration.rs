//! Request dispatch to consumer groups, and online migration from and to classic groups.
//!
//! A classic group is upgraded when the first KIP-848 member joins, and downgraded when the last
//! one leaves (`group.consumer.migration.policy`). An empty group takes the type of its next
//! member.

use super::consumer::ConsumerGroup;
use super::context::{Context, OnWritten};
use super::error::GroupError;
use super::group::Group;
use super::modern::ModernGroup;
use super::rebalance_reason::Cause;
use super::request::{Caller, ConsumerHeartbeat, GroupRequest, GroupResponse, HeartbeatResult};

impl Group {
    /// Handles ConsumerGroupHeartbeat, upgrading a classic group if necessary.
    pub fn consumer_heartbeat(
        &mut self,
        caller: Caller,
        request: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let available = self.check_available();
        let result = self.update_modern(cx, |consumer: &mut ConsumerGroup, cx| {
            available.and_then(|()| consumer.consumer_heartbeat(request, cx))
        });
        let result = result.unwrap_or_else(|| self.upgrade(request, cx));
        cx.respond_after(self.last_write, caller, GroupResponse::Beaten(result));
    }

    /// Converts this classic group to a consumer group, if that is allowed and the heartbeat is
    /// valid. Pending classic requests fail with REBALANCE_IN_PROGRESS.
    fn upgrade(
        &mut self,
        request: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<HeartbeatResult, GroupError> {
        self.check_available()?;
        let config = &cx.config.consumer;
        let may_change = self.members.is_empty()
            || config.migration.allows_upgrade()
                && self.uses_consumer_protocol()
                && self.members.len() <= config.members_max as usize;
        if request.epoch != 0 || !may_change {
            return Err(GroupError::OtherKind);
        }
        let consumer = ConsumerGroup::from_classic(self, cx.topics);
        let mut consumer = consumer.ok_or(GroupError::OtherKind)?;
        let result = consumer.consumer_heartbeat(request, cx)?;
        self.refuse_joins(GroupError::RebalanceInProgress, cx);
        self.refuse_syncs(GroupError::RebalanceInProgress, cx);
        self.clear_members(cx);
        consumer.members.start_sessions(cx);
        self.install(consumer, cx);
        Ok(result)
    }

    /// Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup for a consumer group.
    pub fn handle_classic_member(
        &mut self,
        caller: Caller,
        request: &GroupRequest,
        cx: &mut Context<'_>,
    ) {
        if let GroupRequest::Join(join) = request {
            self.remove_pending(&join.member, cx);
        }
        let result = self.update_modern(cx, |consumer: &mut ConsumerGroup, cx| {
            Ok(match request {
                GroupRequest::Join(it) => GroupResponse::Joined(Box::new(consumer.join(it, cx)?)),
                GroupRequest::Sync(it) => GroupResponse::Synced(consumer.sync(it, cx)?),
                GroupRequest::Heartbeat(it) => GroupResponse::Heartbeat(consumer.heartbeat(it, cx)),
                GroupRequest::Leave { members, .. } => {
                    GroupResponse::Left(Ok(consumer.leave(members, cx)))
                }
                _ => return Err(GroupError::OtherKind),
            })
        });
        let result = result.unwrap_or(Err(GroupError::OtherKind));
        let response = result.unwrap_or_else(|error| request.refused(error));
        cx.respond_after(self.last_write, caller, response);
    }

    /// Converts a consumer group with only classic members to a classic group, and rebalances.
    pub fn downgrade_if_due(&mut self, cx: &mut Context<'_>) {
        let is_due = |consumer: &mut Box<ConsumerGroup>| {
            cx.config.consumer.migration.allows_downgrade()
                && consumer.members.len() <= cx.config.members_max as usize
                && consumer.has_only_classic_members()
        };
        let Some(mut consumer) = self.consumer.take_if(is_due) else {
            return;
        };
        let mut changes = consumer.dissolve(cx);
        *self = self.take_reset(cx.now.wall);
        consumer.convert_to_classic(self, cx);
        self.reason = consumer.reason.take();
        changes.push(self.record(&self.assignments()));
        self.stage_all(changes, OnWritten::Nothing, cx);
        self.renew_sessions(cx);
        if self.reason.is_none() {
            self.add_rebalance_cause(&"".into(), Cause::Downgrade, cx);
        }
        self.prepare_rebalance(cx);
    }
}
