//! Processes fetches of very many partitions one slice per turn.
//!
//! 70,000 partitions at once would stall the core for 0.4 s or more
//! (`loadgen/results/linkedin-peak.json`). So the request is parsed in slices, the owners get the
//! next slice once they have answered the last, and the reply is built in slices. The connection's
//! next request is not decoded until this one is parsed, because an incremental fetch builds on its
//! predecessor.

use crate::api::calls::Call;
use crate::api::fields::text;
use crate::clients::Clients;
use crate::machine::Shard;
use crate::message::{FetchPart, PartIndex};
use crate::metadata::MetadataCopy;
use crate::timers::Token;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use thalweg_base::stages::Stage;
use thalweg_base::{ShardId, Ticks};
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::messages::TopicName;
use thalweg_wire::messages::fetch_request::FetchPartition;
use thalweg_wire::{ErrorCode, fetch_reply};

use super::call::{FetchCall, Part};
use super::incremental::{position_of, read_request};
use super::racks::ClientRack;
use super::reply::ReplyBuilder;
use super::unprocessed::{RequestItem, Unread};

/// A fetch that continues in a later turn.
#[derive(Debug)]
pub enum LongFetch {
    /// A fetch with more partitions to request from their owners.
    Read(Token),
    Reply(Box<ReplyBuilder>),
}

impl Shard {
    /// Runs one slice of the next queued fetch.
    pub(crate) fn continue_long_fetches(&mut self) {
        match self.requests.long.fetches.pop_front() {
            Some(LongFetch::Read(token)) => {
                if let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) {
                    call.is_queued = false;
                }
                self.read_next_slice(token);
            }
            Some(LongFetch::Reply(reply)) => self.continue_fetch_reply(*reply),
            None => {}
        }
    }

    /// Completes the fetch if possible. Otherwise requests its remaining partitions, in a later
    /// turn if the fetch is large.
    pub(super) fn continue_fetch(&mut self, token: Token) {
        self.try_complete_fetch(token);
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if !call.is_idle() {
            return;
        }
        call.apply_early_wakeups();
        let is_due = call.session.as_ref().is_some_and(|cursor| {
            let session = self.requests.sessions.get(cursor.id);
            session.is_some_and(|session| cursor.is_due(session))
        });
        let now = self.turn.now.ticks;
        if !call.is_scanning() && !call.has_unsent() && !is_due {
            return self.clients.enter_stage(&call.context, Stage::Wait, now);
        }
        self.clients.enter_stage(&call.context, Stage::Queue, now);
        if !call.is_scanning() && call.parts.len() <= FETCH_PARTITIONS_PER_TURN_MAX {
            return self.read_next_slice(token);
        }
        if !call.is_queued {
            call.is_queued = true;
            self.requests.long.fetches.push_back(LongFetch::Read(token));
        }
    }

    /// Requests the next slice from the owners, unless a read is still outstanding.
    pub(super) fn read_next_slice(&mut self, token: Token) {
        if !matches!(self.requests.calls.get_mut(token), Some(Call::Fetch(it)) if it.is_idle()) {
            return;
        }
        let Some(Call::Fetch(mut call)) = self.requests.calls.close(token) else {
            return;
        };
        if self.clients.is_gone(call.context.connection) {
            return self.abandon_fetch(token, *call);
        }
        if !call.has_unsent() {
            let added = self.add_partitions(&mut call);
            if (call.unread.is_empty() || added.is_err()) && call.request_memory.take().is_some() {
                self.clients.resume_decoding(call.context.connection);
            }
            if let Err(error) = added {
                self.clients.forget_waiting(call.context.connection, token);
                return self.fail_fetch(call.context, error);
            }
        }
        let unsent = call.owners.iter().filter(|(_, state)| state.has_unsent());
        let unsent: Vec<ShardId> = unsent.map(|(owner, _)| *owner).collect();
        self.requests.calls.open(token, Call::Fetch(call));
        for owner in &unsent {
            self.read_from_owner(token, *owner);
        }
        if unsent.is_empty() {
            self.continue_fetch(token);
        }
    }

    /// Releases the memory, waits and session of a fetch whose client has disconnected.
    fn abandon_fetch(&mut self, token: Token, call: FetchCall) {
        call.end_watches(&mut self.turn, token);
        drop(call.reserved);
        if let Some(cursor) = &call.session {
            self.end_session(cursor.id);
        }
    }

    /// Adds the next slice of partitions to the fetch: first from the request, then from the
    /// session's due partitions.
    ///
    /// # Errors
    /// See `read_into_session`.
    pub(super) fn add_partitions(&mut self, call: &mut FetchCall) -> Result<(), ErrorCode> {
        call.readable = None;
        match call.session {
            None => call.read_parts(&self.metadata, self.turn.now.ticks),
            Some(_) if !call.unread.is_empty() => self.read_into_session(call)?,
            Some(_) => {}
        }
        if call.unread.is_empty() {
            // Free the parsed request's allocations, because the fetch may wait for a long time.
            call.unread = Unread::default();
            call.add_due(&self.metadata, &self.requests.sessions);
        }
        Ok(())
    }

    /// Assembles the next slice of a reply, and sends the reply if that was the last.
    pub(super) fn continue_fetch_reply(&mut self, mut reply: ReplyBuilder) {
        if self.clients.is_gone(reply.context.connection) {
            return;
        }
        let session = reply
            .session()
            .and_then(|id| self.requests.sessions.get_mut(id));
        if !reply.add(session, FETCH_PARTITIONS_PER_TURN_MAX) {
            (self.clients).enter_stage(&reply.context, Stage::Queue, self.turn.now.ticks);
            let reply = LongFetch::Reply(Box::new(reply));
            return self.requests.long.fetches.push_back(reply);
        }
        let context = reply.context;
        let rack = std::mem::take(&mut reply.rack);
        let mut reply = reply.finish();
        let preferred = match rack {
            ClientRack::Unused => Vec::new(),
            _ => (self.view()).preferred_replicas(context.connection, &rack, &mut reply),
        };
        if let Some(traffic) = &mut self.requests.topic_traffic {
            let client = self.clients.client_row(context.connection);
            traffic.count_fetch(&self.metadata, &reply, client);
        }
        let leaders =
            self.add_fetch_leader_hints(context.connection, context.to.version, &mut reply);
        let frame = fetch_reply::encode_with_replicas(context.to, reply, &leaders, &preferred);
        self.send_reply(context, frame);
    }
}

impl FetchCall {
    fn read_parts(&mut self, metadata: &MetadataCopy, now: Ticks) {
        let may_wait = self.deadline > now;
        for _ in 0..FETCH_PARTITIONS_PER_TURN_MAX {
            match self.unread.next() {
                Some(RequestItem::Topic(name, id)) => {
                    let name = if may_wait {
                        // Copy the name: a slice would pin the whole receive buffer during the
                        // wait.
                        TopicName(text(&name))
                    } else {
                        name
                    };
                    self.topics.push((name, id));
                }
                Some(RequestItem::Partition(partition)) => self.add_part(metadata, &partition),
                // Forgotten topics apply only to sessions.
                Some(RequestItem::Forgotten(_)) => {}
                None => return,
            }
        }
    }

    /// Adds a partition of the last topic.
    fn add_part(&mut self, metadata: &MetadataCopy, partition: &FetchPartition) {
        let topic = self.topics.len() - 1;
        let version = self.context.to.version;
        let found = self.find_topic(metadata, topic).and_then(|found| {
            let index = partition.partition;
            match partition.unknown_tagged_fields.get(&SET_ASIDE) {
                None => metadata.readable_partition(found, index, version, self.any_replica),
                Some(address) => metadata.set_aside_copy(found, index, address),
            }
        });
        let part_index = PartIndex(self.parts.len() as u32);
        self.parts.push(Part {
            topic,
            index: partition.partition,
            outcome: None,
        });
        match found {
            Ok(location) => {
                let part = FetchPart {
                    place: part_index,
                    stream: location.stream,
                    ask: read_request(position_of(partition), self.isolation),
                };
                self.owner_mut(location.shard).parts.push(part);
            }
            Err(error) => self.set_outcome(part_index, Err(error)),
        }
    }

    /// Reserves memory and pauses the connection while the request is parsed over several turns.
    pub(super) fn hold_request(&mut self, clients: &mut Clients) {
        let bytes = self.requested * (size_of::<FetchPartition>() + size_of::<Part>());
        self.request_memory = Some(clients.reserve_request(bytes));
        clients.hold_decoding(self.context.connection);
    }
}
