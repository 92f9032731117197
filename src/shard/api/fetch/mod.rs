//! Fetch 4-18: returns the available records, or waits for `min_bytes`. For fetch sessions see
//! `sessions` and `incremental`; for very large requests, `slices`; for followers, `followers` and
//! `racks`.
//!
//! Each owning shard reads its partitions and, if it finds too little, registers a wait in the same
//! step, so no commit is missed. `Woken` triggers another read from that owner. The reply is sent
//! once there are enough bytes, on an error, or at the deadline. For waits for memory see `memory`.
//!
//! Sessions and most sessionless fetches (`kept`) use watches instead of waits. A watch outlives
//! its request, and `Changed` triggers another read of only the partitions that it names. For
//! a tailing consumer it also carries their new batches (`tails`). A watch also outlives its
//! partition's place in a session (`forgotten`).

pub mod kept;
pub mod redirects;
pub mod sessions;
pub mod slices;
pub mod tails;

mod call;
mod followers;
mod forgotten;
mod incremental;
mod memory;
mod owners;
mod racks;
mod read_queue;
mod reply;
mod slab;
mod unprocessed;
mod watched;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::api::fields::isolation;
use crate::api::queries::PARTS_PER_REQUEST;
use crate::clients::Clients;
use crate::connection::Connection;
use crate::machine::Shard;
use crate::message::{FetchedPart, Message, RequestContext, Results, ShardFetch, Wait};
use crate::metadata::MetadataCopy;
use crate::timers::{Timer, Token, TokenOwner};
use crate::turn::Turn;
use thalweg_access::acl::{Operation, Permissions};
use thalweg_base::client_activity::ConsumerSettings;
use thalweg_base::limits::{
    ELEMENTS_PER_TURN_MAX, FETCH_BATCHES_MAX, FETCH_PARTITIONS_PER_TURN_MAX,
};
use thalweg_base::stages::Stage;
use thalweg_base::{ByteCount, ShardId, Span, Ticks};
use thalweg_cluster::{PartitionLocation, Topic, Uuid};
use thalweg_log::LogError;
use thalweg_runtime::ConnectionId;
use thalweg_wire::batch::Codec;
use thalweg_wire::fetch_request::FetchBody;
use thalweg_wire::{ErrorCode, RequestHeader, fetch_reply};

pub use call::FetchCall;
use call::{FetchTotals, SessionCursor};
use followers::ReplicaChoice;
use memory::first_batch_max;
use owners::Owners;
use racks::ClientRack;
use reply::ReplyBuilder;
use slices::LongFetch;
use unprocessed::Unread;

/// The first version whose clients support zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;

/// The longest delay of a fetch timer. A fetch that waits longer rearms its timer.
const FETCH_TIMER_MAX: Span = Span::seconds(10);

impl Shard {
    #[inline(never)]
    pub(super) fn decode_fetch(
        &mut self,
        context: RequestContext,
        header: &RequestHeader,
        body: Bytes,
    ) {
        match FetchBody::decode(header, &body, ELEMENTS_PER_TURN_MAX) {
            Ok(request) => self.fetch(context, request, header.client_id.as_deref()),
            Err(error) => self.offload_or_refuse(context, header, body, error),
        }
    }

    pub(super) fn fetch(
        &mut self,
        context: RequestContext,
        request: FetchBody,
        client_id: Option<&str>,
    ) {
        self.report_fetch_denials(context, &request);
        self.charge_request(context, client_id);
        let session = match self.session_cursor(context, &request) {
            Ok(session) => session,
            Err(error) => return self.fail_fetch(context, error),
        };
        let mut call = self.new_fetch_call(context, request, session);
        let has_wait = call.deadline > self.turn.now.ticks;
        call.kept = self.keep_fetch(&call);
        if let Err(error) = self.add_partitions(&mut call) {
            return self.fail_fetch(context, error);
        }
        let parts = call.part_count().min(FETCH_PARTITIONS_PER_TURN_MAX);
        self.clients.budget.requests += parts / PARTS_PER_REQUEST;
        let may_wait = has_wait && call.found.failed == 0 && self.may_wait(&call);
        let has_no_reads = call.owners.len() == 0 && !call.is_scanning();
        if has_no_reads && !(may_wait && call.session.is_some()) {
            return self.continue_fetch_reply(ReplyBuilder::of(*call));
        }
        self.start_fetch(call, may_wait);
    }

    fn new_fetch_call(
        &mut self,
        context: RequestContext,
        request: FetchBody,
        session: Option<SessionCursor>,
    ) -> Box<FetchCall> {
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let allowance = self.fetch_allowance(context.connection);
        let is_throttled = allowance == Some(0);
        let wait = Span::millis(if is_throttled { 0 } else { wait });
        let positive = |count: i32| usize::try_from(count).unwrap_or(0);
        let requested = request.partition_count();
        let is_incremental = session.as_ref().is_some_and(|cursor| !cursor.full);
        let rack = self.client_rack(&request);
        Box::new(FetchCall {
            context,
            isolation: isolation(request.isolation_level),
            replicas: self.choose_replicas(context, &request, &rack),
            rack,
            permissions: self.fetch_permissions(context.connection, &request),
            is_throttled,
            settings: ConsumerSettings {
                min_bytes: request.min_bytes,
                max_wait_ms: request.max_wait_ms,
            },
            bytes_max: positive(request.max_bytes)
                .min(allowance.unwrap_or(usize::MAX))
                .min(self.config.defaults.fetch_bytes_max.as_usize()),
            granted: 0,
            bytes_min: positive(request.min_bytes),
            deadline: self.turn.now.ticks + wait,
            topics: Vec::with_capacity(request.topics.len()),
            parts: Vec::with_capacity(requested),
            requested,
            unread: Unread::of(request, is_incremental),
            found: FetchTotals::default(),
            reserved: self.clients.connections.reply_memory.reserve(0),
            request_memory: None,
            paused: Vec::new(),
            is_out_of_memory: false,
            owners: Owners::default(),
            is_queued: false,
            longest_read: Span(0),
            session,
            kept: None,
            changed: SmallVec::new(),
        })
    }

    /// Returns what a fetch may read. One that claims to be a replica's needs ClusterAction instead
    /// of Read, as in Kafka.
    fn fetch_permissions(&self, id: ConnectionId, request: &FetchBody) -> Permissions {
        if self.config.security.authorizer.is_none() {
            return Permissions::Everything;
        }
        let visible = self.view().visibility(id);
        match request.is_from_replica {
            false => visible.permissions.clone(),
            true if visible.allows(Operation::ClusterAction.on_cluster()) => {
                Permissions::Everything
            }
            true => Permissions::Nothing,
        }
    }

    /// Registers the fetch as in flight and sends the first read to each owning shard.
    fn start_fetch(&mut self, mut call: Box<FetchCall>, may_wait: bool) {
        let token = self.turn.next_token(TokenOwner::Call);
        let id = call.context.connection;
        self.note_routed(id, call.owners.iter().map(|(owner, _)| *owner));
        let client = self.clients.connections.get_mut(id);
        match client.filter(|client| may_wait && client.migrate_to.is_none()) {
            Some(client) => {
                client.waiting_fetches.push(token);
                self.turn.set_fetch_timer(token, call.deadline);
            }
            None => call.deadline = self.turn.now.ticks,
        }
        if !call.unread.is_empty() {
            call.hold_request(&mut self.clients);
        }
        let session = call.session.as_ref().map(|cursor| cursor.id);
        if let Some(session) = session.and_then(|id| self.requests.sessions.get_mut(id)) {
            session.calls.push(token);
        }
        if let Some(kept) = call.kept.and_then(|id| self.requests.kept.get_mut(id)) {
            kept.call = Some(token);
        }
        self.read_from_owners(token, call);
    }

    /// Registers the fetch as in flight, and requests the next slice of each owner that has one.
    fn read_from_owners(&mut self, token: Token, mut call: Box<FetchCall>) {
        let readers = call.owners.begin_round();
        self.requests.calls.open(token, Call::Fetch(call));
        for owner in &readers {
            self.read_from_owner(token, *owner);
        }
        if readers.is_empty() {
            self.continue_fetch(token);
        }
    }

    /// Returns true if the fetch may be delayed until more records arrive.
    fn may_wait(&self, call: &FetchCall) -> bool {
        let client = self.clients.connections.get(call.context.connection);
        let stays = |client: &&Connection| !client.eof && !client.draining;
        let Some(client) =
            client.filter(|client| stays(client) && self.lifecycle.stopping.is_none())
        else {
            return false;
        };
        let parts = call.part_count();
        let limits = &self.config.defaults.memory;
        let is_small = parts <= limits.small_fetch_partitions && client.waiting_fetches.is_empty();
        is_small || self.requests.calls.fetched_parts() + parts <= limits.waiting_partitions
    }

    /// Reads a fetch's next slice from one owning shard, at once or when there is memory for it.
    #[inline]
    fn read_from_owner(&mut self, token: Token, owner: ShardId) {
        let is_tight = self.clients.connections.reply_memory.is_tight();
        if !(is_tight && self.pause_read(token, owner)) {
            self.send_read(token, owner);
        }
    }

    /// Requests the next slice of partitions from one owning shard, with a wait if the fetch is
    /// below `min_bytes`. With watches, each partition is read once and again when it changes.
    fn send_read(&mut self, token: Token, owner: ShardId) {
        let now = self.turn.now.ticks;
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let memory = &self.clients.connections.reply_memory;
        let grant = memory.grant(call.bytes_max);
        call.granted = grant;
        // As in Kafka, `min_bytes` is capped at the maximum response size.
        call.bytes_min = call.bytes_min.min(grant);
        let (watch, is_only_one) = (call.watch(), call.owners.len() == 1);
        let Some(state) = call.owners.get_mut(owner) else {
            return;
        };
        let mut parts = state.next_slice(watch.is_some());
        // The limits apply to the whole fetch, so subtract what the other partitions returned.
        let others = call.found.without(&call.parts, &parts);
        let offer = if others.batches < FETCH_BATCHES_MAX && !call.is_out_of_memory {
            let left = grant.saturating_sub(others.bytes);
            state.take_share(left, &parts)
        } else {
            0
        };
        if others.bytes > 0 || call.is_out_of_memory {
            parts.iter_mut().for_each(|it| it.ask.first_whole = false);
        }
        let may_wait = call.deadline > now && others.bytes < call.bytes_min && watch.is_none();
        let is_all = parts.len() == call.parts.len() && call.unread.is_empty();
        let wait = may_wait.then_some(Wait {
            bytes_min: ByteCount(call.bytes_min as u64),
            alone: is_only_one && is_all,
        });
        let mut bytes = offer;
        if memory.is_tight() {
            let metadata = &self.metadata;
            bytes = bytes.max(first_batch_max(&call.topics, &call.parts, &parts, metadata));
        }
        let before = std::mem::replace(&mut state.reserved, bytes);
        call.reserved.resize_part(before, bytes);
        state.is_reading = true;
        call.time_read(&mut self.clients, now);
        let (sessions, kept) = (&mut self.requests.sessions, &mut self.requests.kept);
        call.note_watched(owner, &parts, sessions, kept);
        let request = ShardFetch {
            parts,
            bytes_max: ByteCount(offer as u64),
            wait,
            watch,
            is_tailing: false,
            allows_followers: call.replicas.allows_followers,
            is_journal_only: call.replicas.is_inspection,
            takes_stretches: true,
        };
        // A fetch that waits for more than one batch reads again at the same offset.
        let may_tail = owner != self.id && !call.replicas.is_inspection && call.bytes_min <= 1;
        match watch.filter(|_| may_tail) {
            Some(watch) => self.read_tail(token, owner, watch, request),
            None => self.turn.send_fetch(owner, token, request),
        }
    }

    /// Handles the read results that an owning shard returns for a fetch.
    pub(crate) fn on_fetched(
        &mut self,
        from: ShardId,
        token: Token,
        mut parts: Results<FetchedPart>,
        waits: bool,
        disk: Span,
    ) {
        let mut call = self.requests.calls.get_mut(token);
        if matches!(&call, Some(Call::Fetch(it)) if matches!(it.rack, ClientRack::Remote(_))) {
            self.redirect_to_followers(token, &mut parts);
            call = self.requests.calls.get_mut(token);
        }
        let Some(Call::Fetch(call)) = call else {
            if waits {
                self.turn.send(from, Message::Unwatch { token });
            }
            return;
        };
        call.time_result(&mut self.clients, from, disk, &parts, self.turn.now.ticks);
        let mut damaged = Vec::new();
        let before = call.found.bytes;
        let mut kept = call.kept.and_then(|id| self.requests.kept.get_mut(id));
        for (part_index, outcome) in parts {
            if let (Some(kept), Ok(fetched)) = (&mut kept, &outcome) {
                kept.on_read(from, &fetched.plan);
            }
            if let Err(error @ LogError::Journal(_)) = &outcome {
                let part = &call.parts[part_index.0 as usize];
                damaged.push((call.topics[part.topic].clone(), part.index, *error));
            }
            call.set_outcome(part_index, outcome.map_err(ApiError::from));
        }
        if let Some(watch) = call.watch().filter(|_| call.found.failed > 0) {
            // A read that fails begins no watch.
            self.requests.tails.end(watch);
        }
        let Some(state) = call.owners.get_mut(from) else {
            return;
        };
        let released = before + std::mem::take(&mut state.reserved);
        call.reserved.resize_part(released, call.found.bytes);
        state.is_reading = false;
        state.waits |= waits;
        (state.limited).retain(|read| call.parts[read.place.0 as usize].is_cut_off(read));
        let repeating = call.next_repeat();
        for ((name, id), partition, error) in damaged {
            self.report_damaged_read(&name, id, partition, &error);
        }
        match repeating {
            Some(owner) => self.read_from_owner(token, owner),
            None => self.continue_fetch(token),
        }
    }

    /// Completes the fetch if possible. Otherwise requests its remaining partitions, in a later
    /// turn if the fetch is large.
    fn continue_fetch(&mut self, token: Token) {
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
        if !call.is_scanning() && !call.has_unsent() && !is_due && call.changed.is_empty() {
            self.clients.enter_stage(&call.context, Stage::Wait, now);
            // A client that waits for more than one batch has asked for fewer responses.
            let session = call.session.as_ref().filter(|_| call.bytes_min <= 1);
            let session = session.map(|cursor| cursor.id);
            if session.is_some_and(|id| self.take_forgotten_with_records(id)) {
                self.end_waits(vec![token]);
            }
            return;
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

    #[cold]
    fn report_damaged_read(&mut self, name: &str, id: Uuid, partition: i32, error: &LogError) {
        // From version 13 on a request has topic ids only.
        let found = self.metadata.find_topic(name, id);
        let topic = found.map_or(name, |topic| &topic.name);
        self.replicas.report_damaged_fetch(topic, partition, error);
    }

    /// Reads again from an owning shard that has reported new records for a delayed fetch.
    pub(crate) fn on_fetch_woken(&mut self, from: ShardId, token: Token) {
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let Some(state) = call.owners.get_mut(from) else {
            return;
        };
        // Restarting at every wakeup could keep a large fetch from ever finishing.
        if state.is_reading || state.has_unsent() || !call.unread.is_empty() {
            state.woken_early = true;
            return;
        }
        state.waits = false;
        state.rewind();
        self.read_from_owner(token, from);
    }

    /// Handles a fetch's timer. A sole owner sends `Woken` only once it has `min_bytes`, so at the
    /// deadline it is read again, as in Kafka. Fewer bytes would otherwise wait for the next fetch.
    pub(crate) fn on_fetch_timer(&mut self, token: Token) {
        let has_memory = !self.clients.connections.reply_memory.is_tight();
        if let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token)
            && call.deadline <= self.turn.now.ticks
            && has_memory
            && let Some(owner) = call.rewind_sole_wait()
        {
            return self.send_read(token, owner);
        }
        self.fetch_deadline(token);
    }

    /// Completes the fetch at its deadline, or else rearms its timer.
    fn fetch_deadline(&mut self, token: Token) {
        let now = self.turn.now.ticks;
        let deadline = match self.requests.calls.get_mut(token) {
            Some(Call::Fetch(call)) if call.deadline > now => call.deadline,
            Some(Call::Share(call)) if call.deadline > now => call.deadline,
            Some(Call::Share(_)) => return self.try_complete_share_call(token),
            _ => return self.try_complete_fetch(token),
        };
        self.turn.set_fetch_timer(token, deadline);
    }

    /// Completes all delayed fetches at shutdown.
    pub(crate) fn end_waiting_fetches(&mut self) {
        self.end_waits(self.requests.calls.fetches());
    }

    /// Completes the delayed fetches of a connection that is closing or migrating. A fetch may wait
    /// for days, and would keep the socket open that long.
    pub(crate) fn end_fetches_of(&mut self, client: ConnectionId) {
        if let Some(client) = self.clients.connections.get_mut(client) {
            let fetches = std::mem::take(&mut client.waiting_fetches);
            self.end_waits(fetches);
        }
    }

    pub(super) fn end_waits(&mut self, fetches: Vec<Token>) {
        let now = self.turn.now.ticks;
        for token in fetches {
            match self.requests.calls.get_mut(token) {
                Some(Call::Fetch(call)) => call.deadline = now,
                Some(Call::Share(call)) => call.deadline = now,
                _ => {}
            }
            self.fetch_deadline(token);
        }
    }

    /// Sends the fetch's response if it has enough data, has an error, or has expired.
    pub(super) fn try_complete_fetch(&mut self, token: Token) {
        let now = self.turn.now.ticks;
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if !call.can_complete(now) {
            return;
        }
        let Some(Call::Fetch(call)) = self.requests.calls.close(token) else {
            return;
        };
        self.clients.forget_waiting(call.context.connection, token);
        call.cancel_waits(&mut self.turn, token);
        let session = call.session.as_ref().map(|cursor| cursor.id);
        if let Some(session) = session.and_then(|id| self.requests.sessions.get_mut(id)) {
            session.calls.retain(|other| *other != token);
        }
        self.continue_fetch_reply(ReplyBuilder::of(*call));
    }

    pub(super) fn fail_fetch(&mut self, context: RequestContext, error: ErrorCode) {
        let frame = fetch_reply::encode(context.to, reply::error_reply(error));
        self.send_reply(context, frame);
    }
}

impl MetadataCopy {
    /// Finds a partition that this node serves, and checks that the client supports its codec.
    fn readable_partition(
        &self,
        topic: &Topic,
        index: i32,
        version: i16,
        choice: &mut ReplicaChoice,
    ) -> Result<PartitionLocation, ApiError> {
        let location = self.led_partition(topic, index).or_else(|_| {
            let any_replica = choice.allows_followers || choice.is_inspection;
            let followed = self.served_partition(topic, index, any_replica);
            followed.inspect(|_| choice.has_follower |= choice.allows_followers)
        })?;
        let stored_in = || self.topic_configs.of(topic).compression;
        if version < ZSTD_SINCE && stored_in() == Some(Codec::Zstd) {
            let code = ErrorCode::UnsupportedCompressionType;
            let message = "the topic is stored in zstd, which needs Fetch version 10 or later";
            return Err(ApiError::new(code, message));
        }
        Ok(location)
    }
}

impl Turn {
    /// Arms a fetch's timer, at most `FETCH_TIMER_MAX` ahead. Timers cannot be cancelled, so
    /// distant deadlines of completed fetches would otherwise pile up.
    pub(super) fn set_fetch_timer(&mut self, token: Token, deadline: Ticks) {
        let at = deadline.min(self.now.ticks + FETCH_TIMER_MAX);
        self.timers.set(at, Timer::FetchDeadline(token));
    }
}

impl Clients {
    /// Removes a fetch from its connection's list of delayed fetches.
    pub(super) fn forget_waiting(&mut self, client: ConnectionId, token: Token) {
        if let Some(client) = self.connections.get_mut(client) {
            client.waiting_fetches.retain(|other| *other != token);
        }
    }
}
