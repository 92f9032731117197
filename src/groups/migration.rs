//! Request dispatch to consumer groups, and online migration from and to classic groups.
//!
//! A classic group is upgraded when the first KIP-848 member joins, and downgraded when the last
//! one leaves (`group.consumer.migration.policy`). An empty group takes the type of its next
//! member.

use super::consumer::{ConsumerGroup, ConsumerRecord};
use super::context::{Context, OnWritten, TimerKind, Usage};
use super::error::GroupError;
use super::group::Group;
use super::member::Member;
use super::member_timers::MemberKey;
use super::rebalance_reason::{Cause, RebalanceReason};
use super::records::Change;
use super::request::{
    Caller, ConsumerHeartbeat, GroupId, GroupRequest, GroupResponse, JoinRequest, Joined, MemberId,
    Synced,
};
use super::state::State;
use thalweg_base::{Ticks, WallMs};

/// The result of a consumer group operation.
type GroupResult<T> = Result<T, GroupError>;

impl Group {
    /// Handles ConsumerGroupHeartbeat, upgrading a classic group if necessary.
    pub fn consumer_heartbeat(
        &mut self,
        caller: Caller,
        request: &ConsumerHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let result = match self.consumer.is_some() {
            _ if self.state == State::Dead => Err(GroupError::NotAvailable),
            true => self.with_consumer(cx, |consumer, _, cx| {
                consumer.consumer_heartbeat(request, cx)
            }),
            false => self.to_consumer(request, cx).and_then(|mut consumer| {
                let result = consumer.consumer_heartbeat(request, cx)?;
                self.upgrade(consumer, cx);
                Ok(result)
            }),
        };
        self.persist_and_respond(Some(caller), GroupResponse::Beaten(result), cx);
    }

    /// Builds the consumer group equivalent of this classic group, if an upgrade is allowed.
    fn to_consumer(
        &self,
        request: &ConsumerHeartbeat,
        cx: &Context<'_>,
    ) -> Result<ConsumerGroup, GroupError> {
        let config = &cx.config.consumer;
        let may_change = self.members.is_empty()
            || config.migration.allows_upgrade()
                && self.uses_consumer_protocol()
                && self.members.len() <= config.members_max as usize;
        let converted = if request.epoch == 0 && may_change {
            ConsumerGroup::from_classic(self, cx.topics)
        } else {
            None
        };
        converted.ok_or(GroupError::OtherKind)
    }

    /// Installs the consumer group. Pending classic requests fail with REBALANCE_IN_PROGRESS.
    fn upgrade(&mut self, mut consumer: ConsumerGroup, cx: &mut Context<'_>) {
        self.refuse_joins(GroupError::RebalanceInProgress, cx);
        self.refuse_syncs(GroupError::RebalanceInProgress, cx);
        self.clear_members(cx);
        consumer.start_sessions(&self.id, cx);
        cx.usage.add(consumer.bytes());
        self.consumer = Some(Box::new(consumer));
    }

    /// Handles JoinGroup for a non-empty consumer group.
    pub fn join_consumer(&mut self, caller: Caller, request: &JoinRequest, cx: &mut Context<'_>) {
        self.remove_pending(&request.member, cx);
        let joined = self.with_consumer(cx, |consumer, _, cx| consumer.join(request, cx));
        let joined = joined.unwrap_or_else(|error| Joined::refused(&request.member, error));
        self.persist_and_respond(Some(caller), GroupResponse::Joined(Box::new(joined)), cx);
    }

    /// Handles SyncGroup, Heartbeat and LeaveGroup for a consumer group.
    pub fn handle_classic_member(
        &mut self,
        caller: Caller,
        request: GroupRequest,
        cx: &mut Context<'_>,
    ) {
        let response = match request {
            GroupRequest::Sync(request) => {
                let synced = self.with_consumer(cx, |consumer, _, cx| consumer.sync(&request, cx));
                GroupResponse::Synced(synced.unwrap_or_else(Synced::refused))
            }
            GroupRequest::Heartbeat(request) => GroupResponse::Heartbeat(
                self.with_consumer(cx, |consumer, _, cx| consumer.heartbeat(&request, cx)),
            ),
            GroupRequest::Leave { members, .. } => GroupResponse::Left(
                self.with_consumer(cx, |consumer, id, cx| Ok(consumer.leave(id, &members, cx))),
            ),
            request => request.refused(GroupError::OtherKind),
        };
        self.persist_and_respond(Some(caller), response, cx);
    }

    /// Runs `operation` on the consumer group and updates the memory accounting.
    fn with_consumer<T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(&mut ConsumerGroup, &GroupId, &mut Context<'_>) -> GroupResult<T>,
    ) -> GroupResult<T> {
        let consumer = self.consumer.as_mut().ok_or(GroupError::OtherKind)?;
        let before = consumer.bytes();
        let result = operation(consumer, &self.id, cx);
        cx.usage.add(consumer.bytes());
        cx.usage.sub(before);
        result
    }

    /// Queues the group's pending records, after a downgrade if one is due. Responds once they and
    /// all earlier records are durable.
    fn persist_and_respond(
        &mut self,
        caller: Option<Caller>,
        response: GroupResponse,
        cx: &mut Context<'_>,
    ) {
        if self
            .consumer
            .as_ref()
            .is_some_and(|consumer| consumer.has_only_classic_members())
            && cx.config.consumer.migration.allows_downgrade()
        {
            self.downgrade(cx);
        }
        if let Some(consumer) = &mut self.consumer {
            let fresh = consumer.take_pending(&self.id);
            self.stage_all(fresh, OnWritten::Nothing, cx);
        }
        if let Some(caller) = caller {
            cx.respond_after(self.last_write, caller, response);
        }
    }

    /// Converts a consumer group with only classic members to a classic group, and rebalances.
    fn downgrade(&mut self, cx: &mut Context<'_>) {
        let Some(consumer) = self.consumer.as_ref() else {
            return;
        };
        if consumer.members.len() > cx.config.members_max as usize {
            return;
        }
        let Some(mut consumer) = self.take_consumer(cx) else {
            return;
        };
        let mut changes = consumer.take_pending(&self.id);
        changes.extend(consumer.tombstones(&self.id));
        let mut fresh = self.take_reset(cx.now.wall);
        let assignments = consumer.convert_to_classic(&mut fresh, cx.topics);
        fresh.reason = consumer.reason.take();
        *self = fresh;
        for member in self.members.values() {
            cx.usage.add(member.bytes());
        }
        let (group, value) = (self.id.clone(), Some(self.record(&assignments).encode()));
        changes.push(Change::Group { group, value });
        self.stage_all(changes, OnWritten::Nothing, cx);
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in ids {
            self.renew_session(&id, cx);
        }
        if self.reason.is_none() {
            self.add_rebalance_cause(&"".into(), Cause::Downgrade, cx);
        }
        self.prepare_rebalance(cx);
    }

    /// Converts an empty consumer group to a classic group, so that a classic member can join.
    pub fn drop_empty_consumer(&mut self, cx: &mut Context<'_>) {
        let is_empty = |consumer: &ConsumerGroup| consumer.members.is_empty();
        if self.state == State::Dead || !self.consumer.as_deref().is_some_and(is_empty) {
            return;
        }
        if let Some(mut consumer) = self.take_consumer(cx) {
            let mut changes = consumer.take_pending(&self.id);
            changes.extend(consumer.tombstones(&self.id));
            self.stage_all(changes, OnWritten::Nothing, cx);
        }
    }

    /// Removes the consumer group state, cancelling its timers and releasing its memory.
    pub fn take_consumer(&mut self, cx: &mut Context<'_>) -> Option<Box<ConsumerGroup>> {
        let mut consumer = self.consumer.take()?;
        cx.usage.sub(consumer.bytes());
        let ids: Vec<_> = consumer.members.keys().cloned().collect();
        for id in ids {
            let (group, member) = (&self.id, &id);
            consumer
                .members
                .cancel_timers(MemberKey { group, member }, cx);
        }
        Some(consumer)
    }

    /// Handles the timer of a consumer group member, removing the member if it timed out.
    pub fn on_consumer_timer(&mut self, at: Ticks, kind: &TimerKind, cx: &mut Context<'_>) {
        let _ = self.with_consumer(cx, |consumer, id, cx| {
            if let Some((member, cause)) = consumer.members.on_timer(id, at, kind, cx) {
                consumer.remove_members(id, &[member], cause, cx);
            }
            Ok(())
        });
        self.persist_and_respond(None, GroupResponse::Heartbeat(Ok(())), cx);
    }

    /// Finishes loading a consumer group and starts its members' sessions.
    pub fn consumer_loaded(&mut self, cx: &mut Context<'_>) {
        let _ = self.with_consumer(cx, |consumer, id, cx| {
            consumer.loaded(id);
            consumer.start_sessions(id, cx);
            Ok(())
        });
        self.persist_and_respond(None, GroupResponse::Heartbeat(Ok(())), cx);
    }

    /// Replays one consumer group record.
    pub fn replay(&mut self, record: &ConsumerRecord, usage: &mut Usage) {
        if self.consumer.is_none() && !record.is_tombstone() {
            // The group was upgraded from a classic group.
            usage.sub(self.members.values().map(Member::bytes).sum());
            *self = self.take_reset(self.since.unwrap_or(WallMs(0)));
            let consumer = Box::<ConsumerGroup>::default();
            usage.add(consumer.bytes());
            self.consumer = Some(consumer);
        }
        let Some(consumer) = &mut self.consumer else {
            return;
        };
        usage.sub(consumer.bytes());
        consumer.apply(record);
        consumer.is_visible = true;
        match record {
            // This is the last tombstone of a deleted or downgraded group.
            ConsumerRecord::Group(None) => self.consumer = None,
            _ => usage.add(consumer.bytes()),
        }
    }

    /// Records which member triggered the rebalance and why, for logging.
    pub fn add_rebalance_cause(&mut self, member: &MemberId, cause: Cause, cx: &Context<'_>) {
        let member = self
            .members
            .get(member)
            .map(Member::identity)
            .unwrap_or_default();
        RebalanceReason::add(&mut self.reason, member, cause, cx.now.ticks);
    }
}
