//! The memory of share sessions, and ShareFetch while the memory for responses is short.
//!
//! A ShareFetch waits in the same queue as a Fetch, and only while it holds no memory.

use crate::api::calls::Call;
use crate::clients::reply_memory::{ReplyMemory, WaitEnd};
use crate::connection::share_sessions::SessionError;
use crate::machine::Shard;
use crate::metadata::MetadataCopy;
use crate::timers::Token;
use thalweg_base::limits::SHARE_READ_BYTES;
use thalweg_base::{ShardId, Ticks};
use thalweg_cluster::Uuid;
use thalweg_runtime::ConnectionId;

use super::fetch::ShareCall;
use super::request::SessionRequest;

impl ShareCall {
    /// Queues the call if its next read must wait for memory. Returns whether it waits.
    pub(super) fn pause(&mut self, token: Token, memory: &mut ReplyMemory, now: Ticks) -> bool {
        let reads = self.limits.records > 0 && !self.queued.is_empty();
        if !self.is_paused && reads && self.reserved.bytes() == 0 && memory.must_wait() {
            memory.wait(token, now);
            self.is_paused = true;
        }
        self.is_paused
    }

    /// Reserves what one owner may return, and reduces that while memory is tight.
    pub(super) fn reserve_read(
        &mut self,
        owner: ShardId,
        memory: &ReplyMemory,
        metadata: &MetadataCopy,
    ) {
        if self.limits.records == 0 {
            return;
        }
        let mut first_batch = 1;
        if memory.is_tight() {
            self.limits.bytes = memory.grant(self.limits.bytes);
            first_batch = first_batch.max(self.first_batch_max(owner, metadata));
        }
        let bytes = self.limits.bytes.min(SHARE_READ_BYTES.as_usize());
        self.reserved.grow(bytes.max(first_batch));
    }

    /// Returns the largest `max.message.bytes` of the partitions that `owner` reads.
    fn first_batch_max(&self, owner: ShardId, metadata: &MetadataCopy) -> usize {
        let parts = self.parts.iter();
        let parts = parts.filter(|part| part.home.is_some_and(|home| home.0 == owner));
        let mut topics: Vec<Uuid> = parts.map(|part| part.id.0).collect();
        topics.dedup();
        let sizes = topics.into_iter().filter_map(|id| {
            let topic = metadata.find_topic("", id).ok()?;
            Some(metadata.topic_configs.of(topic).batch_bytes_max())
        });
        sizes.max().unwrap_or(0) as usize
    }
}

impl Shard {
    /// Continues a ShareFetch whose wait for memory has ended.
    pub(in crate::api) fn resume_share_fetch(&mut self, token: Token, end: WaitEnd) {
        let Some(Call::Share(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        call.is_paused = false;
        let connections = &mut self.clients.connections;
        if end == WaitEnd::Expired || connections.get(call.context.connection).is_none() {
            call.queued.clear();
            call.deadline = self.turn.now.ticks;
        }
        let memory = &mut connections.reply_memory;
        call.send_queries(token, memory, &self.metadata, &mut self.turn);
        self.try_complete_share_call(token);
    }

    /// Ends the request's session if it has grown beyond the limit of the shard's sessions.
    pub(super) fn limit_share_sessions(
        &mut self,
        id: ConnectionId,
        request: &SessionRequest,
    ) -> Result<(), SessionError> {
        let max = self.config.defaults.memory.share_partitions;
        let connections = &mut self.clients.connections;
        let has_grown = connections.charge_share_sessions(id);
        if !has_grown || connections.share_sessions_size() <= max {
            return Ok(());
        }
        if let Some(session) = connections.end_share_session(id, &request.group, &request.member) {
            session.release(&self.metadata, &mut self.turn);
        }
        Err(SessionError::NoMemory)
    }
}
