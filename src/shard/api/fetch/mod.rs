//! Fetch 4-18: what there is, or a wait until there is enough. Sessions: `sessions` and `pass`.
//! Very many partitions: `slices`.
//!
//! Every owner is asked for its share and registers a wait in the same step, if it has too
//! little; so no commit falls between. `Woken` brings the question back to that owner. The reply
//! leaves with enough bytes, with an error, or at the deadline.

pub mod sessions;
pub mod slices;

mod call;
mod pass;
mod reply;
mod slab;
mod unread;

use std::collections::BTreeMap;

use crate::base::limits::{
    FETCH_BATCHES_MAX, FETCH_PARTITIONS_PER_TURN_MAX, FETCH_SESSION_PARTS_PER_LOOK,
    WAITING_PARTITIONS_MAX,
};
use crate::base::{ByteCount, ShardId, Span, Ticks};
use crate::cluster::{PartitionPlace, Topic};
use crate::log::LogError;
use crate::runtime::ConnectionId;
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::api::fields::isolation;
use crate::shard::api::queries::PARTS_PER_REQUEST;
use crate::shard::connection::Connection;
use crate::shard::machine::Shard;
use crate::shard::message::{FetchAsk, FetchedPart, Message, Place, RequestContext, Wait};
use crate::shard::timers::{Timer, Token};
use crate::wire::batch::Codec;
use crate::wire::codes::DEBUGGING_REPLICA_ID;
use crate::wire::messages::FetchRequest;
use crate::wire::{ErrorCode, fetch_reply};

pub use call::FetchCall;
use call::Found;
use pass::count;
use reply::Assembly;
use unread::Unread;

/// From this version on clients know zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;

/// How long the timer of a fetch stays, whatever became of it.
const FETCH_LOOK_WAIT: Span = Span::seconds(10);

impl Shard {
    pub(super) fn fetch(&mut self, context: RequestContext, request: FetchRequest) {
        let session = match self.fetch_pass(context, &request) {
            Ok(session) => session,
            Err(error) => return self.answer_fetch_with(context, error),
        };
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let wait = Span::millis(wait);
        let positive = |count: i32| usize::try_from(count).unwrap_or(0);
        let named = count(&request);
        let goes_on = session.as_ref().is_some_and(|pass| !pass.full);
        let mut call = FetchCall {
            context,
            isolation: isolation(request.isolation_level),
            any_replica: request.replica_id.0 == DEBUGGING_REPLICA_ID,
            bytes_max: positive(request.max_bytes)
                .min(self.config.defaults.fetch_bytes_max.as_usize()),
            bytes_min: positive(request.min_bytes),
            deadline: self.turn.now.ticks + wait,
            topics: Vec::with_capacity(request.topics.len()),
            parts: Vec::with_capacity(named),
            named,
            unread: Unread::of(request, goes_on),
            found: Found::default(),
            reserved: 0,
            owners: BTreeMap::new(),
            is_queued: false,
            session,
        };
        if let Err(error) = self.add_partitions(&mut call) {
            return self.answer_fetch_with(context, error);
        }
        let parts = call.part_count().min(FETCH_PARTITIONS_PER_TURN_MAX);
        self.clients.budget.requests += parts / PARTS_PER_REQUEST;
        let may_wait = wait > Span::default() && call.found.failed == 0 && self.may_wait(&call);
        let asks_nobody = call.owners.is_empty() && !call.is_looking();
        if asks_nobody && !(may_wait && call.session.is_some()) {
            return self.answer_fetch(call);
        }
        self.ask_owners(call, may_wait);
    }

    /// Asks every owner for the first time.
    fn ask_owners(&mut self, mut call: FetchCall, may_wait: bool) {
        let token = self.turn.next_token();
        let id = call.context.connection;
        let owners: Vec<ShardId> = call.owners.keys().copied().collect();
        self.note_routed(id, owners.iter().copied());
        let client = self.clients.connections.get_mut(id);
        match client.filter(|client| may_wait && client.migrate_to.is_none()) {
            Some(client) => {
                client.waiting_fetches.push(token);
                self.set_fetch_timer(token, call.deadline);
            }
            None => call.deadline = self.turn.now.ticks,
        }
        if !call.unread.is_empty() {
            self.hold_request(&call);
        }
        let session = call.session.as_ref().map(|pass| pass.id);
        self.requests.calls.open(token, Call::Fetch(Box::new(call)));
        if let Some(session) = session.and_then(|id| self.requests.sessions.get_mut(id)) {
            session.calls.push(token);
        }
        for owner in &owners {
            self.ask_owner(token, *owner);
        }
        if owners.is_empty() {
            self.go_on_with_fetch(token);
        }
    }

    /// A partition that is served here, and whose topic's codec the client can know.
    fn readable_partition(
        &self,
        topic: &Topic,
        index: i32,
        version: i16,
        any_replica: bool,
    ) -> Result<PartitionPlace, ApiError> {
        let place = self.served_partition(topic, index, any_replica)?;
        let stored_in = || self.metadata.topic_configs.of(topic).compression;
        if version < ZSTD_SINCE && stored_in() == Some(Codec::Zstd) {
            let code = ErrorCode::UnsupportedCompressionType;
            let message = "the topic is stored in zstd, which needs Fetch version 10 or later";
            return Err(ApiError::new(code, message));
        }
        Ok(place)
    }

    /// Whether a fetch may be kept until there is more to read.
    fn may_wait(&self, call: &FetchCall) -> bool {
        let client = self.clients.connections.get(call.context.connection);
        let stays = |client: &&Connection| !client.eof && !client.draining;
        let Some(client) = client.filter(|client| stays(client) && self.life.stopping.is_none())
        else {
            return false;
        };
        let parts = call.part_count();
        let is_little = parts <= FETCH_SESSION_PARTS_PER_LOOK && client.waiting_fetches.is_empty();
        is_little || self.requests.calls.fetched_parts() + parts <= WAITING_PARTITIONS_MAX
    }

    /// Asks one owner for the next of its share, with a wait for the bytes that nobody has yet. A
    /// session's share is asked for once and then watched.
    pub(super) fn ask_owner(&mut self, token: Token, owner: ShardId) {
        let now = self.turn.now.ticks;
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let grant = self.clients.connections.reply_memory.grant(call.bytes_max);
        // As in Kafka, nobody waits for more than it may take.
        call.bytes_min = call.bytes_min.min(grant);
        let is_only_one = call.owners.len() == 1;
        let Some(share) = call.owners.get_mut(&owner) else {
            return;
        };
        let watch = call.session.as_ref().map(|pass| pass.id);
        let mut parts = share.next_slice(watch.is_some());
        // The limits are those of the whole fetch.
        let others = call.found.without(&call.parts, &parts);
        let offer = match others.batches < FETCH_BATCHES_MAX {
            true => grant.saturating_sub(others.bytes),
            false => 0,
        };
        if others.bytes > 0 {
            for part in &mut parts {
                part.ask.first_whole = false;
            }
        }
        let may_wait = call.deadline > now && others.bytes < call.bytes_min && watch.is_none();
        let is_all = parts.len() == call.parts.len() && call.unread.is_empty();
        let wait = may_wait.then_some(Wait {
            bytes_min: ByteCount(call.bytes_min as u64),
            alone: is_only_one && is_all,
        });
        let before = std::mem::replace(&mut share.reserved, offer);
        call.reserved = call.reserved + offer - before;
        self.clients.connections.reply_memory.release(before);
        self.clients.connections.reply_memory.reserve(offer);
        share.answered = false;
        let homes = call.homes_of(&parts);
        let ask = FetchAsk {
            parts,
            bytes_max: ByteCount(offer as u64),
            wait,
            watch: watch.map(|id| id.0),
        };
        if let Some(id) = watch {
            self.note_homes(id, owner, &homes);
        }
        self.turn.tell(owner, Message::Fetch { token, ask });
    }

    /// An owner answers.
    pub(in crate::shard) fn fetched(
        &mut self,
        from: ShardId,
        token: Token,
        parts: Vec<(Place, Result<FetchedPart, LogError>)>,
        waits: bool,
    ) {
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return self.own_records_came(from, token, parts, waits);
        };
        let mut damaged = Vec::new();
        let before = call.found.bytes;
        for (place, outcome) in parts {
            if let Err(error @ LogError::Journal(_)) = &outcome {
                let part = &call.parts[place.0 as usize];
                damaged.push((call.topics[part.topic].clone(), part.index, *error));
            }
            call.settle(place, outcome.map_err(ApiError::from));
        }
        let Some(share) = call.owners.get_mut(&from) else {
            return;
        };
        let came = call.found.bytes;
        let gone = before + std::mem::take(&mut share.reserved);
        call.reserved = call.reserved + came - gone;
        self.clients.connections.reply_memory.reserve(came);
        self.clients.connections.reply_memory.release(gone);
        share.answered = true;
        share.waits |= waits;
        for ((name, id), partition, error) in damaged {
            // From version 13 on a request has topic ids only.
            let found = self
                .find_topic(&name, id)
                .map(|topic| topic.name.to_string());
            let topic = found.unwrap_or_else(|_| name.to_string());
            self.owner.report_damaged_fetch(&topic, partition, &error);
        }
        self.go_on_with_fetch(token);
    }

    /// No client's fetch: they are for a member of a share group, or for a coordinator, if for
    /// anybody.
    fn own_records_came(
        &mut self,
        from: ShardId,
        token: Token,
        parts: Vec<(Place, Result<FetchedPart, LogError>)>,
        waits: bool,
    ) {
        let turn = &mut self.turn;
        if self.lending.awaits(token) {
            return (self.lending).fetched(token, parts, waits, &self.owner, turn);
        }
        if waits {
            turn.tell(from, Message::Unwatch { token });
        }
        if self.transactions.awaits(token) {
            self.transactions.slice_came(token, parts, turn);
        } else if self.shares.awaits(token) {
            self.shares.slice_came(token, parts, turn);
        } else {
            self.coordinator.slice_came(token, parts, turn);
        }
    }

    /// An owner has more now.
    pub(in crate::shard) fn fetch_woken(&mut self, from: ShardId, token: Token) {
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return self.lending.woken(token, &mut self.turn);
        };
        let Some(share) = call.owners.get_mut(&from) else {
            return;
        };
        // Who began anew at every wake-up might never come to the end.
        if !share.answered || share.has_unasked() || !call.unread.is_empty() {
            share.woken_early = true;
            return;
        }
        share.waits = false;
        share.begin_anew();
        self.ask_owner(token, from);
    }

    /// Timers are not cancelled: one that is days ahead would stay for every fetch that was
    /// answered at once.
    pub(super) fn set_fetch_timer(&mut self, token: Token, deadline: Ticks) {
        let at = deadline.min(self.turn.now.ticks + FETCH_LOOK_WAIT);
        self.turn.timers.set(at, Timer::FetchDeadline(token));
    }

    /// It has waited as long as its client allows, or for `FETCH_LOOK_WAIT` of that time.
    pub(in crate::shard) fn fetch_deadline(&mut self, token: Token) {
        match self.requests.calls.get_mut(token) {
            Some(Call::Fetch(call)) if call.deadline > self.turn.now.ticks => {
                let deadline = call.deadline;
                self.set_fetch_timer(token, deadline);
            }
            Some(Call::Share(_)) => self.share_deadline(token),
            _ => self.look_at_fetch(token),
        }
    }

    /// A stop: nobody waits any longer.
    pub(in crate::shard) fn end_waiting_fetches(&mut self) {
        self.end_waits(self.requests.calls.fetches());
    }

    /// The client has left, or sends nothing more: a fetch may wait for days, and would keep the
    /// socket as long.
    pub(in crate::shard) fn end_fetches_of(&mut self, client: ConnectionId) {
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
                Some(Call::Share(_)) => self.end_share_wait(token),
                _ => {}
            }
            self.look_at_fetch(token);
        }
    }

    /// Replies if it is time.
    pub(super) fn look_at_fetch(&mut self, token: Token) {
        let now = self.turn.now.ticks;
        let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        if !call.may_be_answered(now) {
            return;
        }
        let Some(Call::Fetch(call)) = self.requests.calls.close(token) else {
            return;
        };
        self.forget_waiting(call.context.connection, token);
        self.end_watches(token, &call);
        let session = call.session.as_ref().map(|pass| pass.id);
        if let Some(session) = session.and_then(|id| self.requests.sessions.get_mut(id)) {
            session.calls.retain(|other| *other != token);
        }
        self.answer_fetch(*call);
    }

    /// Owners need not say `Woken` any more.
    pub(super) fn end_watches(&mut self, token: Token, call: &FetchCall) {
        for (owner, share) in &call.owners {
            if share.waits {
                self.turn.tell(*owner, Message::Unwatch { token });
            }
        }
    }

    /// The client's fetch waits no longer.
    pub(super) fn forget_waiting(&mut self, client: ConnectionId, token: Token) {
        if let Some(client) = self.clients.connections.get_mut(client) {
            client.waiting_fetches.retain(|other| *other != token);
        }
    }

    fn answer_fetch(&mut self, call: FetchCall) {
        self.continue_fetch_reply(Assembly::of(call));
    }

    pub(super) fn answer_fetch_with(&mut self, context: RequestContext, error: ErrorCode) {
        let frame = fetch_reply::encode(context.to, reply::refused(error));
        self.send_reply(context, frame);
    }
}
