//! Request dispatch to streams groups. Only an empty group converts between classic and streams,
//! according to the protocol of its next member.

use super::group::StreamsGroup;
use super::record::StreamsRecord;
use super::request::{StreamsHeartbeat, StreamsHeartbeatResult};
use crate::context::{Context, OnWritten, TimerKind, Usage};
use crate::error::GroupError;
use crate::group::Group;
use crate::member::Member;
use crate::records::Change;
use crate::request::{Caller, GroupId, GroupRequest, GroupResponse, Joined};
use crate::state::State;
use thalweg_base::{Ticks, WallMs};

type GroupResult<T> = Result<T, GroupError>;

impl Group {
    /// Handles StreamsGroupHeartbeat. Responds once the group's records are durable.
    pub fn streams_heartbeat(
        &mut self,
        caller: Caller,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let result = match &self.streams {
            _ if self.state == State::Dead => Err(GroupError::NotAvailable),
            Some(_) => self.with_streams(cx, |streams, _, cx| streams.heartbeat(request, cx)),
            None => self.convert_to_streams(request, cx),
        };
        self.write_streams(cx);
        let response = GroupResponse::StreamsBeaten(result.map(Box::new));
        cx.respond_after(self.last_write, caller, response);
    }

    /// Converts an empty classic group to a streams group and handles its first heartbeat.
    fn convert_to_streams(
        &mut self,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) -> GroupResult<StreamsHeartbeatResult> {
        let is_empty = self.members.is_empty() && self.state == State::Empty;
        if request.epoch != 0 || !is_empty || self.consumer.is_some() {
            return Err(GroupError::OtherKind);
        }
        let mut streams = StreamsGroup::default();
        let result = streams.heartbeat(request, cx)?;
        let had_record = self.has_record || self.unwritten > 0;
        self.clear_members(cx);
        if had_record {
            let (group, value) = (self.id.clone(), None);
            self.stage(vec![Change::Group { group, value }], OnWritten::Nothing, cx);
        }
        cx.usage.add(streams.bytes());
        self.streams = Some(Box::new(streams));
        Ok(result)
    }

    /// Rejects a request of another group protocol sent to a streams group.
    pub fn refuse_other_protocol(
        &self,
        caller: Caller,
        request: &GroupRequest,
        cx: &mut Context<'_>,
    ) {
        let response = match request {
            GroupRequest::Join(_) => {
                let refused = Joined::refused("", GroupError::InconsistentProtocol);
                GroupResponse::Joined(Box::new(refused))
            }
            GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) | GroupRequest::Leave { .. } => {
                request.refused(GroupError::UnknownMember)
            }
            _ => request.refused(GroupError::OtherKind),
        };
        cx.respond(caller, response);
    }

    /// Runs `operation` on the streams group and updates the memory accounting.
    fn with_streams<T>(
        &mut self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(&mut StreamsGroup, &GroupId, &mut Context<'_>) -> GroupResult<T>,
    ) -> GroupResult<T> {
        let streams = self.streams.as_mut().ok_or(GroupError::OtherKind)?;
        let before = streams.bytes();
        let result = operation(streams, &self.id, cx);
        cx.usage.add(streams.bytes());
        cx.usage.sub(before);
        result
    }

    /// Queues the streams group's pending records for writing.
    fn write_streams(&mut self, cx: &mut Context<'_>) {
        if let Some(streams) = &mut self.streams {
            let changes = streams.take_pending(&self.id);
            self.stage_all(changes, OnWritten::Nothing, cx);
        }
    }

    /// Converts an empty streams group to a classic group, so that a classic member can join.
    pub fn drop_empty_streams(&mut self, cx: &mut Context<'_>) {
        let is_empty = |streams: &StreamsGroup| streams.members.is_empty();
        if self.state == State::Dead || !self.streams.as_deref().is_some_and(is_empty) {
            return;
        }
        if let Some(mut streams) = self.streams.take() {
            cx.usage.sub(streams.bytes());
            let mut changes = streams.take_pending(&self.id);
            changes.extend(streams.tombstones(&self.id));
            self.stage_all(changes, OnWritten::Nothing, cx);
        }
    }

    /// Handles the timer of a streams group member, removing the member if it timed out.
    pub fn on_streams_timer(&mut self, at: Ticks, kind: &TimerKind, cx: &mut Context<'_>) {
        let _ = self.with_streams(cx, |streams, id, cx| {
            if let Some((member, cause)) = streams.members.on_timer(id, at, kind, cx) {
                streams.remove_member(id, &member, cause, cx);
            }
            Ok(())
        });
        self.write_streams(cx);
    }

    /// Finishes loading a streams group and starts its members' sessions.
    pub fn streams_loaded(&mut self, cx: &mut Context<'_>) {
        let _ = self.with_streams(cx, |streams, id, cx| {
            streams.loaded(id);
            streams.start_sessions(id, cx);
            Ok(())
        });
        self.write_streams(cx);
    }

    /// Replays one streams group record.
    pub fn replay_streams(&mut self, record: &StreamsRecord, usage: &mut Usage) {
        if self.streams.is_none() && !record.is_tombstone() {
            // The group was converted from a classic group.
            usage.sub(self.members.values().map(Member::bytes).sum());
            *self = self.take_reset(self.since.unwrap_or(WallMs(0)));
            let streams = Box::<StreamsGroup>::default();
            usage.add(streams.bytes());
            self.streams = Some(streams);
        }
        let Some(streams) = &mut self.streams else {
            return;
        };
        usage.sub(streams.bytes());
        streams.apply(record);
        streams.is_visible = true;
        // This is the last tombstone of a deleted or converted group.
        if record.is_tombstone() && streams.is_deleted() {
            self.streams = None;
        } else {
            usage.add(streams.bytes());
        }
    }
}
