//! Request dispatch to streams groups. Only an empty group converts between classic and streams,
//! according to the protocol of its next member.

use super::group::StreamsGroup;
use super::request::{StreamsHeartbeat, StreamsHeartbeatResult};
use crate::context::{Context, OnWritten};
use crate::error::GroupError;
use crate::group::Group;
use crate::modern::ModernGroup;
use crate::records::Change;
use crate::request::{Caller, GroupResponse};
use crate::state::State;

impl Group {
    /// Handles StreamsGroupHeartbeat. Responds once the group's records are durable.
    pub fn streams_heartbeat(
        &mut self,
        caller: Caller,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) {
        let available = self.check_available();
        let result = self.update_modern(cx, |streams: &mut StreamsGroup, cx| {
            available.and_then(|()| streams.heartbeat(request, cx))
        });
        let result = result.unwrap_or_else(|| self.convert_to_streams(request, cx));
        let response = GroupResponse::StreamsBeaten(result.map(Box::new));
        cx.respond_after(self.last_write, caller, response);
    }

    /// Converts an empty classic group to a streams group and handles its first heartbeat.
    fn convert_to_streams(
        &mut self,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        self.check_available()?;
        let is_empty = self.members.is_empty() && self.state == State::Empty;
        if request.epoch != 0 || !is_empty || self.consumer.is_some() {
            return Err(GroupError::OtherKind);
        }
        let mut streams = StreamsGroup::new(&self.id);
        let result = streams.heartbeat(request, cx)?;
        let had_record = self.has_record || self.unwritten > 0;
        self.clear_members(cx);
        if had_record {
            let (group, value) = (self.id.clone(), None);
            self.stage(vec![Change::Group { group, value }], OnWritten::Nothing, cx);
        }
        self.install(streams, cx);
        Ok(result)
    }
}
