//! Processes fetches of very many partitions one slice per turn.
//!
//! 70,000 partitions at once would stall the core for 0.4 s or more
//! (`loadgen/results/linkedin-peak.json`). So the request is parsed in slices, the owners get the
//! next slice once they have answered the last, and the reply is built in slices. The connection's
//! next request is not decoded until this one is parsed, because an incremental fetch builds on its
//! predecessor.

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::clients::Clients;
use crate::machine::Shard;
use crate::message::{FetchPart, PartIndex};
use crate::metadata::MetadataCopy;
use crate::metrics::topic_traffic::samples::FetchSample;
use crate::timers::Token;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use thalweg_base::stages::Stage;
use thalweg_cluster::Topic;
use thalweg_wire::fetch_request::FetchPartition;
use thalweg_wire::{ErrorCode, fetch_reply};

use super::call::{FetchCall, Outcome, Part};
use super::incremental::{position_of, read_request};
use super::kept::{KeptFetch, Lookup};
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
        self.read_from_owners(token, call);
    }

    /// Releases the memory, waits and session of a fetch whose client has disconnected.
    fn abandon_fetch(&mut self, token: Token, call: FetchCall) {
        call.cancel_waits(&mut self.turn, token);
        drop(call.reserved);
        if let Some(cursor) = &call.session {
            self.end_session(cursor.id);
        }
    }

    /// Adds the next slice of partitions to the fetch: first from the request, then from the
    /// partitions that are due in its session or have changed.
    ///
    /// # Errors
    /// See `read_into_session`.
    pub(super) fn add_partitions(&mut self, call: &mut FetchCall) -> Result<(), ErrorCode> {
        if !call.unread.is_empty() {
            if call.session.is_some() {
                self.read_into_session(call)?;
            } else {
                let kept = call.kept.and_then(|id| self.requests.kept.get_mut(id));
                call.read_parts(&self.metadata, kept);
            }
            if !call.unread.is_empty() {
                return Ok(());
            }
            // Free the parsed request's allocations, because the fetch may wait for a long time.
            call.unread = Unread::default();
        }
        if self.poll_owners(call) {
            return Ok(());
        }
        call.add_due(&self.metadata, &self.requests.sessions);
        call.add_changed();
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
        self.measure_fetch(&reply);
        let (rack, choice) = (std::mem::take(&mut reply.rack), reply.replicas);
        let mut reply = reply.finish();
        let preferred = self.direct_consumer(context, &rack, choice, &mut reply);
        if let Some(traffic) = &mut self.requests.topic_traffic {
            let client = self.clients.client_row(context.connection);
            traffic.count_fetch(&self.metadata, &reply, client);
        }
        let leaders =
            self.add_fetch_leader_hints(context.connection, context.to.version, &mut reply);
        let frame = fetch_reply::encode_with_replicas(context.to, reply, &leaders, &preferred);
        self.send_reply(context, frame);
    }

    /// Measures how long the records of a complete response have been readable, if it is a sample.
    #[inline]
    fn measure_fetch(&mut self, reply: &ReplyBuilder) {
        let client = self.clients.client_row(reply.context.connection);
        let client = client.filter(|it| !it.is_inspector);
        let Some((traffic, client)) = self.requests.topic_traffic.as_mut().zip(client) else {
            return;
        };
        let sample = FetchSample {
            weight: client.on_fetched(reply.settings, reply.context.since),
            arrived: reply.context.since,
            min_bytes: reply.settings.min_bytes,
            now: self.turn.now.ticks,
        };
        if sample.weight > 0 {
            for (topic, read) in reply.reads() {
                traffic.measure_read(&self.metadata, topic, read, sample, client);
            }
        }
    }
}

impl FetchCall {
    /// Adds the next slice of a sessionless request.
    fn read_parts(&mut self, metadata: &MetadataCopy, mut kept: Option<&mut KeptFetch>) {
        let mut left = FETCH_PARTITIONS_PER_TURN_MAX;
        while left > 0 {
            if self.unread.partitions.len() == 0 {
                let Some(RequestItem::Topic(name, id)) = self.unread.next() else {
                    return;
                };
                self.topics.push((name, id));
                left -= 1;
                continue;
            }
            let found = self.find_topic(metadata, self.topics.len() - 1);
            while left > 0
                && let Some(partition) = self.unread.partitions.next()
            {
                left -= 1;
                let added = match &found {
                    Ok(topic) => self.add_part(metadata, topic, &partition, kept.as_deref_mut()),
                    Err(error) => Err(error.clone()),
                };
                if let Err(error) = added {
                    self.push_part(partition.partition, Outcome::Pending);
                    self.set_outcome(PartIndex(self.parts.len() as u32 - 1), Err(error));
                }
            }
        }
    }

    /// Adds a partition of the last topic: as a read for its owner, or with its kept result.
    #[inline]
    fn add_part(
        &mut self,
        metadata: &MetadataCopy,
        topic: &Topic,
        partition: &FetchPartition,
        kept: Option<&mut KeptFetch>,
    ) -> Result<(), ApiError> {
        let index = partition.partition;
        let place = PartIndex(self.parts.len() as u32);
        let params = read_request(position_of(partition), self.isolation);
        let version = self.context.to.version;
        let mut locate = || match &partition.set_aside {
            None => metadata.readable_partition(topic, index, version, &mut self.replicas),
            Some(address) => {
                self.replicas.note_copy();
                metadata.set_aside_copy(topic, index, address)
            }
        };
        let lookup = match kept.filter(|_| partition.set_aside.is_none()) {
            Some(kept) => kept.look_up((topic.id, index), place, params, locate)?,
            None => locate().map(|it| Lookup::Read(it.shard, it.stream))?,
        };
        match lookup {
            Lookup::Idle(owner, offsets) => {
                // Steering counts the owners of idle partitions too.
                self.owners.get_or_insert(owner);
                self.push_part(index, Outcome::Idle(offsets));
            }
            Lookup::Read(owner, stream) => {
                let reads = &mut self.owners.get_or_insert(owner).parts;
                reads.push(FetchPart {
                    place,
                    stream,
                    ask: params,
                });
                self.push_part(index, Outcome::Pending);
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn push_part(&mut self, index: i32, outcome: Outcome) {
        self.parts.push(Part {
            topic: self.topics.len() - 1,
            index,
            outcome,
        });
    }

    /// Schedules the reads of changed partitions in request order, in which the limits apply.
    fn add_changed(&mut self) {
        self.changed.sort_unstable_by_key(|(_, read)| read.place);
        for (owner, read) in &self.changed {
            self.owners.get_or_insert(*owner).parts.push(*read);
        }
        self.changed.clear();
    }

    /// Reserves memory and pauses the connection while the request is parsed over several turns.
    pub(super) fn hold_request(&mut self, clients: &mut Clients) {
        let bytes = self.requested * (size_of::<FetchPartition>() + size_of::<Part>());
        self.request_memory = Some(clients.reserve_request(bytes));
        clients.hold_decoding(self.context.connection);
    }
}
