//! Fetches while the memory for responses is short. `ReplyMemory` decides which of them wait.
//!
//! Only a fetch that holds no memory waits, so two fetches never wait for each other.

use crate::api::calls::Call;
use crate::clients::reply_memory::WaitEnd;
use crate::machine::Shard;
use crate::message::FetchPart;
use crate::metadata::MetadataCopy;
use crate::timers::Token;
use thalweg_base::ShardId;
use thalweg_base::limits::TURN_REQUESTS_MAX;
use thalweg_cluster::Uuid;
use thalweg_wire::messages::TopicName;

use super::call::Part;

impl Shard {
    /// Queues a read if it must wait for memory, and returns whether it did. The fetch treats a
    /// paused read as an outstanding one.
    pub(super) fn pause_read(&mut self, token: Token, owner: ShardId) -> bool {
        let memory = &mut self.clients.connections.reply_memory;
        if !memory.must_wait() {
            return false;
        }
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return false;
        };
        if call.reserved.bytes() > 0 || call.is_out_of_memory {
            return false;
        }
        if call.paused.is_empty() {
            memory.wait(token, self.turn.now.ticks);
        }
        call.paused.push(owner);
        call.owners.get_or_insert(owner).is_reading = true;
        true
    }

    /// Frees memory for the fetches that wait, and continues those whose wait has ended. Held
    /// requests with large responses go first.
    pub(crate) fn resume_paused_fetches(&mut self) {
        let now = self.turn.now.ticks;
        for id in self.clients.connections.search_stalled(now) {
            self.end_fetches_of(id);
        }
        if self.clients.connections.reply_memory.is_holding {
            self.resume_held_requests();
        }
        for _ in 0..TURN_REQUESTS_MAX {
            let connections = &mut self.clients.connections;
            let Some((token, end)) = connections.reply_memory.take_resumed(now) else {
                return;
            };
            let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
                self.resume_share_fetch(token, end);
                continue;
            };
            if end == WaitEnd::Expired || connections.get(call.context.connection).is_none() {
                // The owners still report offsets and errors.
                call.is_out_of_memory = true;
                call.deadline = now;
            }
            for owner in std::mem::take(&mut call.paused) {
                self.send_read(token, owner);
            }
        }
    }
}

/// Returns the largest `max.message.bytes` of those parts of `read` that may return a first batch
/// beyond their limit. `topics` and `parts` are those of the fetch.
pub(super) fn first_batch_max(
    topics: &[(TopicName, Uuid)],
    parts: &[Part],
    read: &[FetchPart],
    metadata: &MetadataCopy,
) -> usize {
    let whole = read.iter().filter(|part| part.ask.first_whole);
    let indexes = whole.map(|part| parts[part.place.0 as usize].topic);
    let mut last = None;
    let indexes = indexes.filter(|index| last.replace(*index) != Some(*index));
    let sizes = indexes.filter_map(|index| {
        let (name, id) = &topics[index];
        let topic = metadata.find_topic(name, *id).ok()?;
        Some(metadata.topic_configs.of(topic).batch_bytes_max())
    });
    sizes.max().unwrap_or(0) as usize
}
