//! ShareFetch 1-2 and ShareAcknowledge 1-2: members acquire and acknowledge records.
//!
//! The request is split among the shards that own the partitions, where
//! `SharePartitionManager::acquire_records` runs. Owners acquire records only on request, and every
//! response is awaited, so no record is acquired for a reply that was already sent. An owner
//! without records sends `Woken` later and is queried again. For waits for memory see `memory`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::api::authorize::Visibility;
use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::{Encoded, WithError};
use crate::clients::reply_memory::ReplyMemory;
use crate::connection::share_sessions::{
    FINAL_EPOCH, INITIAL_EPOCH, SessionError, ShareSession, ShareSessions,
};
use crate::machine::Shard;
use crate::message::{
    AcquirePart, AcquireRequest, AcquiredPart, Message, PartIndex, RequestContext, ShareMessage,
};
use crate::metadata::MetadataCopy;
use crate::reservation::Reservation;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_access::acl::{Operation, Permissions};
use thalweg_base::activity::TopicCounts;
use thalweg_base::{ByteCount, ShardId, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::LeaderEpoch;
use thalweg_runtime::ConnectionId;
use thalweg_shares::Ack;
use thalweg_shares::request::TopicIdPartition;
use thalweg_wire::shares::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use thalweg_wire::{ApiKey, ErrorCode, ReplyTo, reply};

use super::request::{Limits, SessionRequest};

/// A ShareFetch or ShareAcknowledge that is waiting for owner shards or for records.
#[derive(Debug)]
pub struct ShareCall {
    pub(super) context: RequestContext,
    pub(super) group: Arc<str>,
    member: Arc<str>,
    pub(super) parts: Vec<Part>,
    pub(super) limits: Limits,
    pub(in crate::api) deadline: Ticks,
    /// The response memory that is reserved until all owners in flight have responded.
    pub(super) reserved: Reservation,
    /// Whether the call waits for response memory.
    pub(super) is_paused: bool,
    /// Owning shards that have yet to be queried.
    pub(super) queued: VecDeque<ShardId>,
    /// Owning shards with a request in flight.
    in_flight: BTreeSet<ShardId>,
    /// Owning shards that will send `Woken` when records become available.
    waiting: BTreeSet<ShardId>,
}

impl ShareCall {
    /// Queries the queued owners, at once or when there is memory for their records.
    fn query_owners(
        &mut self,
        token: Token,
        memory: &mut ReplyMemory,
        metadata: &MetadataCopy,
        turn: &mut Turn,
    ) {
        if !self.pause(token, memory, turn.now.ticks) {
            self.send_queries(token, memory, metadata, turn);
        }
    }

    /// Queries the queued owners: in parallel, or one at a time if the record limit is strict.
    pub(super) fn send_queries(
        &mut self,
        token: Token,
        memory: &mut ReplyMemory,
        metadata: &MetadataCopy,
        turn: &mut Turn,
    ) {
        while (self.in_flight.is_empty() || !self.limits.is_exact)
            && let Some(owner) = self.queued.pop_front()
        {
            self.reserve_read(owner, memory, metadata);
            self.query_owner(token, owner, turn);
        }
    }

    /// Sends one owner its acknowledgements and a request to acquire records.
    fn query_owner(&mut self, token: Token, owner: ShardId, turn: &mut Turn) {
        let now = turn.now.ticks;
        let mut parts = Vec::new();
        for (index, part) in self.parts.iter_mut().enumerate() {
            if let Some((shard, stream, epoch)) = part.home
                && shard == owner
            {
                parts.push(AcquirePart {
                    place: PartIndex(index as u32),
                    stream,
                    id: part.id,
                    epoch,
                    acks: std::mem::take(&mut part.acks),
                });
            }
        }
        let records_max = self.records_left();
        self.in_flight.insert(owner);
        self.waiting.remove(&owner);
        let request = AcquireRequest {
            group: self.group.clone(),
            member: self.member.clone(),
            parts,
            records_max,
            is_exact: self.limits.is_exact,
            batch_size: self.limits.batch,
            bytes_max: ByteCount(self.limits.bytes as u64),
            waits: self.deadline > now && records_max > 0,
            ends: false,
        };
        let request = Box::new(request);
        let message = ShareMessage::Acquire { token, request };
        turn.send(owner, Message::Share(message));
    }

    /// Records an owner's acquired records and acknowledgement results.
    fn on_acquired(&mut self, from: ShardId, parts: Vec<(PartIndex, AcquiredPart)>, waits: bool) {
        for (part_index, fetched) in parts {
            let part = &mut self.parts[part_index.0 as usize];
            if !part.is_acked {
                part.is_acked = true;
                part.ack_error = fetched.refused.map(ApiError::from);
            }
            if self.limits.records > 0 {
                part.fetch_error = fetched.failed.map(ApiError::from);
            }
            part.fetched = fetched;
        }
        self.in_flight.remove(&from);
        if waits {
            self.waiting.insert(from);
        }
    }

    /// Returns how many records the next owner may acquire.
    fn records_left(&self) -> usize {
        let acquired = self.parts.iter().flat_map(|part| &part.fetched.acquired);
        let acquired = acquired.map(|it| (it.last - it.first + 1) as usize).sum();
        if self.limits.is_exact {
            self.limits.records.saturating_sub(acquired)
        } else {
            self.limits.records
        }
    }
}

#[derive(Debug)]
pub(super) struct Part {
    pub(super) id: TopicIdPartition,
    pub(super) home: Option<(ShardId, StreamId, LeaderEpoch)>,
    acks: Vec<Ack>,
    /// Whether the acknowledgements have a result, or there are none.
    is_acked: bool,
    had_acks: bool,
    pub(super) ack_error: Option<ApiError>,
    pub(super) fetch_error: Option<ApiError>,
    pub(super) fetched: AcquiredPart,
}

impl SessionRequest {
    /// Opens or looks up the share session, validates its epoch, and returns the partitions to
    /// read. `sessions` is `None` if the connection has closed.
    fn advance_session(
        &mut self,
        sessions: Option<&mut ShareSessions>,
        metadata: &MetadataCopy,
        turn: &mut Turn,
    ) -> Result<Vec<TopicIdPartition>, SessionError> {
        let sessions = sessions.ok_or(SessionError::NotFound)?;
        let is_new = self.epoch == INITIAL_EPOCH;
        if is_new && let Some(before) = sessions.begin(self.group.clone(), self.member.clone())? {
            before.release(metadata, turn);
        }
        // `FINAL_EPOCH` finds the session without advancing it.
        let epoch = if is_new { FINAL_EPOCH } else { self.epoch };
        let session = sessions.advance((&self.group, &self.member), epoch)?;
        let Some(changes) = self.changes.take().filter(|_| self.epoch != FINAL_EPOCH) else {
            return Ok(Vec::new());
        };
        changes.added.into_iter().for_each(|it| session.add(it));
        (changes.forgotten.into_iter()).for_each(|it| session.remove(it));
        Ok(session.next_round())
    }

    fn into_call(
        mut self,
        context: RequestContext,
        partitions: Vec<TopicIdPartition>,
        visible: Visibility<'_>,
        reserved: Reservation,
    ) -> ShareCall {
        let mut parts = Vec::with_capacity(partitions.len() + self.acks.len());
        for id in partitions {
            let acks = self.acks.remove(&id);
            parts.push(Part::new(visible, id, acks, self.limits.records > 0));
        }
        for (id, acks) in self.acks {
            parts.push(Part::new(visible, id, Some(acks), false));
        }
        let owners = parts.iter().filter_map(|part| part.home);
        let owners: BTreeSet<ShardId> = owners.map(|(shard, ..)| shard).collect();
        ShareCall {
            context,
            group: self.group,
            member: self.member,
            parts,
            limits: self.limits,
            deadline: self.deadline,
            reserved,
            is_paused: false,
            queued: owners.into_iter().collect(),
            in_flight: BTreeSet::new(),
            waiting: BTreeSet::new(),
        }
    }
}

impl Shard {
    pub(crate) fn share_fetch(&mut self, context: RequestContext, request: ShareFetchRequest) {
        let lock = |group: &str| self.share_partitions.lock_duration(group);
        let request = SessionRequest::of_fetch(request, lock, self.turn.now.ticks);
        self.start_share_call(context, request);
    }

    pub(crate) fn share_acknowledge(
        &mut self,
        context: RequestContext,
        request: ShareAcknowledgeRequest,
    ) {
        let lock = |group: &str| self.share_partitions.lock_duration(group);
        let request = SessionRequest::of_acknowledge(request, lock, self.turn.now.ticks);
        self.start_share_call(context, request);
    }

    /// Sends a fetch and its acknowledgements to the shards that own the partitions.
    fn start_share_call(
        &mut self,
        context: RequestContext,
        request: Result<SessionRequest, ApiError>,
    ) {
        let (id, now) = (context.connection, self.turn.now.ticks);
        let started = request.and_then(|mut request| {
            request.limit_to(self.fetch_allowance(id), now);
            // Acknowledgements never wait for memory: the end of the session could overtake them.
            if !request.acks.is_empty() && self.clients.connections.reply_memory.must_wait() {
                request.limit_to(Some(0), now);
            }
            let client = self.clients.connections.get_mut(id);
            let sessions = client.map(|it| &mut it.shares);
            let advanced = request.advance_session(sessions, &self.metadata, &mut self.turn);
            // A request that fails may have changed the sessions too.
            self.limit_share_sessions(id, &request)?;
            let partitions = advanced?;
            let ends = request.epoch == FINAL_EPOCH;
            let visible = self.view().visibility(id);
            let reserved = self.clients.connections.reply_memory.reserve(0);
            let call = request.into_call(context, partitions, visible, reserved);
            Ok((call, ends))
        });
        let (mut call, ends_session) = match started {
            Ok(started) => started,
            Err(error) => return self.send_frame(context, error_reply(context.to, error)),
        };
        self.note_routed(id, call.queued.iter().copied());
        let token = self.turn.next_token(TokenOwner::Call);
        let client = self.clients.connections.get_mut(id);
        let client = client.filter(|it| !it.eof && !it.draining && it.migrate_to.is_none());
        match client.filter(|_| self.lifecycle.stopping.is_none() && call.deadline > now) {
            Some(client) => {
                client.waiting_fetches.push(token);
                self.turn.set_fetch_timer(token, call.deadline);
            }
            None => call.deadline = now,
        }
        let memory = &mut self.clients.connections.reply_memory;
        call.query_owners(token, memory, &self.metadata, &mut self.turn);
        let connections = &mut self.clients.connections;
        if ends_session
            && let Some(session) = connections.end_share_session(id, &call.group, &call.member)
        {
            session.release(&self.metadata, &mut self.turn);
        }
        self.requests.calls.open(token, Call::Share(Box::new(call)));
        self.try_complete_share_call(token);
    }

    /// Handles an owner's response with acquired records and acknowledgement results.
    pub(crate) fn on_records_acquired(
        &mut self,
        from: ShardId,
        token: Token,
        parts: Vec<(PartIndex, AcquiredPart)>,
        waits: bool,
    ) {
        let Some(Call::Share(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        call.on_acquired(from, parts, waits);
        let memory = &mut self.clients.connections.reply_memory;
        call.query_owners(token, memory, &self.metadata, &mut self.turn);
        self.try_complete_share_call(token);
    }

    /// Queries an owner again after it signalled that records may be available.
    pub(crate) fn on_share_owner_woken(&mut self, from: ShardId, token: Token) {
        if let Some(Call::Share(call)) = self.requests.calls.get_mut(token)
            && call.waiting.contains(&from)
        {
            call.queued.push_back(from);
            let memory = &mut self.clients.connections.reply_memory;
            call.query_owners(token, memory, &self.metadata, &mut self.turn);
        }
    }

    /// Replies once all owners have responded and there is a result or the deadline has passed.
    pub(in crate::api) fn try_complete_share_call(&mut self, token: Token) {
        let now = self.turn.now.ticks;
        let Some(Call::Share(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if !call.in_flight.is_empty() || call.is_paused {
            return;
        }
        call.reserved.resize(0);
        if call.deadline > now && !call.parts.iter().any(Part::has_result) {
            return;
        }
        let Some(Call::Share(call)) = self.requests.calls.close(token) else {
            return;
        };
        for owner in &call.waiting {
            let message = ShareMessage::Unwatch { token };
            self.turn.send(*owner, Message::Share(message));
        }
        let client = call.context.connection;
        self.clients.forget_waiting(client, token);
        if self.clients.is_gone(client) {
            // The client disconnected, so release the records just acquired.
            let partitions = call.parts.iter().map(|part| part.id);
            let (group, member) = (&call.group, &call.member);
            return release_records(group, member, partitions, &self.metadata, &mut self.turn);
        }
        if let Some(traffic) = &mut self.requests.topic_traffic {
            for part in &call.parts {
                let client = self.clients.client_row(client);
                traffic.add(&self.metadata, "", part.id.0, part.counts(), client);
            }
        }
        let lock = self.share_partitions.lock_duration(&call.group);
        self.send_reply(call.context, call.into_reply(lock));
    }

    /// Ends the share sessions of a closed connection, so that other members get their records
    /// without waiting for the locks to expire.
    pub(crate) fn end_share_sessions_of(&mut self, client: ConnectionId) {
        let connections = &mut self.clients.connections;
        let sessions = connections.get_mut(client).map(|it| it.shares.take());
        connections.charge_share_sessions(client);
        for session in sessions.unwrap_or_default() {
            session.release(&self.metadata, &mut self.turn);
        }
    }
}

impl ShareSession {
    /// Releases the records that the member of an ended session has acquired.
    pub(super) fn release(&self, metadata: &MetadataCopy, turn: &mut Turn) {
        release_records(&self.group, &self.member, self.all(), metadata, turn);
    }
}

/// Releases all records that a member has acquired in these partitions.
fn release_records(
    group: &Arc<str>,
    member: &Arc<str>,
    partitions: impl Iterator<Item = TopicIdPartition>,
    metadata: &MetadataCopy,
    turn: &mut Turn,
) {
    let mut owners: BTreeMap<ShardId, Vec<AcquirePart>> = BTreeMap::new();
    // Releasing must work after the member has lost its permission or its connection.
    let permissions = &Permissions::Everything;
    let visible = Visibility {
        permissions,
        metadata,
    };
    for id in partitions {
        if let Some((shard, stream, epoch)) = Part::new(visible, id, None, true).home {
            owners.entry(shard).or_default().push(AcquirePart {
                place: PartIndex(0),
                stream,
                id,
                epoch,
                acks: Vec::new(),
            });
        }
    }
    for (owner, parts) in owners {
        let token = turn.next_token(TokenOwner::Call);
        let request = Box::new(AcquireRequest {
            group: group.clone(),
            member: member.clone(),
            parts,
            records_max: 0,
            is_exact: false,
            batch_size: 1,
            bytes_max: ByteCount(0),
            waits: false,
            ends: true,
        });
        let message = ShareMessage::Acquire { token, request };
        turn.send(owner, Message::Share(message));
    }
}

impl Part {
    fn new(
        visible: Visibility<'_>,
        id: TopicIdPartition,
        acks: Option<Result<Vec<Ack>, ApiError>>,
        is_read: bool,
    ) -> Self {
        let had_acks = acks.is_some();
        let (acks, ack_error) = match acks.transpose() {
            Ok(acks) => (acks.unwrap_or_default(), None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let metadata = visible.metadata;
        let topic = metadata.find_topic("", id.0).and_then(|topic| {
            let is_allowed = visible.allows(Operation::Read.on_topic(&topic.name));
            let denial = ApiError::code_only(ErrorCode::TopicAuthorizationFailed);
            is_allowed.then_some(topic).ok_or(denial)
        });
        let found = topic.and_then(|topic| metadata.led_partition(topic, id.1));
        let (home, fetch_error) = match found {
            Ok(location) => {
                let epoch = metadata.epoch_of(location);
                (Some((location.shard, location.stream, epoch)), None)
            }
            Err(error) => (None, Some(error)),
        };
        Self {
            id,
            home: home.filter(|_| is_read || !acks.is_empty()),
            is_acked: acks.is_empty(),
            acks,
            had_acks,
            ack_error: ack_error.or_else(|| fetch_error.clone().filter(|_| had_acks)),
            fetch_error: fetch_error.filter(|_| is_read),
            fetched: AcquiredPart::default(),
        }
    }

    /// Returns the partition's traffic. Of its batches, only the acquired offsets count as records.
    fn counts(&self) -> TopicCounts {
        let (acquired, batches) = (&self.fetched.acquired, &self.fetched.batches);
        TopicCounts {
            out_records: acquired
                .iter()
                .map(|it| it.first.abs_diff(it.last) + 1)
                .sum(),
            out_bytes: batches.iter().map(|it| it.len() as u64).sum(),
            errors: u64::from(self.fetch_error.is_some()),
            ..TopicCounts::default()
        }
    }

    /// Returns true if the partition has records, an error or an acknowledgement result to report.
    pub(super) fn has_result(&self) -> bool {
        self.had_acks || self.fetch_error.is_some() || !self.fetched.acquired.is_empty()
    }
}

/// Encodes the response to a ShareFetch or ShareAcknowledge that failed as a whole.
pub fn error_reply(to: ReplyTo, error: ApiError) -> Encoded {
    match to.api {
        ApiKey::ShareFetch => reply::encode(to, &ShareFetchResponse::of_error(error)),
        _ => reply::encode(to, &ShareAcknowledgeResponse::of_error(error)),
    }
}
