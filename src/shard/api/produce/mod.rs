//! Produce 3-13: appends batches to their partitions, and replies when they are durable.
//!
//! A large request is validated and forwarded in slices, one per turn: 100 MiB at once blocked the
//! other connections of the core for 100 to 400 ms (`benches/stalls`). No later request of its
//! connection is decoded before the last slice, which keeps batches in order.

pub mod call;
pub mod conversions;
pub mod slice;
pub mod validation;

mod invalid_records;
mod mirror;
mod reply;
mod traffic;

use bytes::Bytes;

use crate::api::calls::Call;
use crate::api::error::ApiError;
use crate::clients::Clients;
use crate::machine::Shard;
use crate::message::{AckWait, Message, ProducePart, RequestContext, Results};
use crate::timers::{Token, TokenOwner};
use crate::workarounds::Workaround;
use thalweg_base::limits::ELEMENTS_PER_TURN_MAX;
use thalweg_base::stages::AppendStages;
use thalweg_base::{ShardId, Span};
use thalweg_log::{Appended, LogError};
use thalweg_runtime::ConnectionId;
use thalweg_wire::{ErrorCode, RequestHeader};

use call::ProduceCall;
use slice::ABORTABLE_SINCE;

impl Shard {
    #[inline]
    pub(in crate::api) fn decode_produce(
        &mut self,
        context: RequestContext,
        header: &RequestHeader,
        body: Bytes,
    ) {
        // A direct append must not overtake the messages of earlier requests to this shard.
        self.deliver_local();
        let mut call = self.new_produce_call(context);
        match call.request.decode(header, body, ELEMENTS_PER_TURN_MAX) {
            Ok(()) => self.produce(call, header.client_id.as_deref()),
            Err(error) => {
                self.offload_or_refuse(context, header, call.request.release_records(), error)
            }
        }
    }

    #[inline]
    pub(in crate::api) fn new_produce_call(&mut self, context: RequestContext) -> Box<ProduceCall> {
        let memory = &self.clients.connections.request_memory;
        self.requests.spare_produces.take(context, memory)
    }

    /// Authorizes a decoded request, charges it to its quota, and forwards its first slice.
    pub(in crate::api) fn produce(&mut self, mut call: Box<ProduceCall>, client_id: Option<&str>) {
        if let Some(refused) = self.authorize_produce(call.context, &call.request) {
            call.refused = refused;
        }
        // Like replication, the mirror is exempt: it copies the source's default quotas.
        let is_mirror = call.request.is_mirror_append();
        if !is_mirror || !call.refused.is_empty() {
            self.charge_request(call.context, client_id);
        }
        let timeout = Span::millis(u64::try_from(call.request.timeout_ms).unwrap_or(0));
        let until = self.turn.now.ticks + timeout;
        call.parts.reserve_exact(call.request.partitions.len());
        if is_mirror {
            return self.append_mirrored(call, until);
        }
        call.wait = match call.request.acks {
            0 => AckWait::Nothing,
            1 => AckWait::Leader(until),
            _ => AckWait::Replicas(until),
        };
        let disconnects = &self.requests.disconnects;
        if call.wait == AckWait::Nothing {
            expect_no_reply(&mut self.clients, &mut call.context);
        } else if disconnects.is_due_at_produce(call.context.connection, self.turn.now.ticks) {
            return self.disconnect_at(call.context);
        }
        call.transaction = call.request.transactional_id().map(Into::into);
        let token = self.turn.next_token(TokenOwner::Call);
        let first = true;
        self.forward_slice(token, call, first);
    }

    /// Forwards the next slice of the next request.
    pub(crate) fn continue_long_produces(&mut self) {
        let Some(token) = self.requests.long.produces.pop_front() else {
            return;
        };
        match self.requests.calls.close(token) {
            Some(Call::Produce(call)) => self.forward_slice(token, call, false),
            Some(Call::Mirror(call)) => self.forward_mirror_slice(token, call, false),
            _ => {}
        }
    }

    /// Forwards one slice to the owners.
    fn forward_slice(&mut self, token: Token, mut call: Box<ProduceCall>, first: bool) {
        let slice = &mut self.requests.produce_slice;
        call.next_slice(&self.metadata, slice, &mut self.replicas.spare_parts);
        let id = call.context.connection;
        let owners = slice.by_owner.iter().map(|(owner, _)| *owner);
        if first && self.clients.note_routed(id, owners, &self.turn) {
            self.end_fetches_of(id);
        }
        if self.requests.produce_slice.needs_preparation {
            return self.prepare_slice(token, call, first);
        }
        self.send_slice(token, call, first);
    }

    /// Hands the batches of the current slice to their owners. `first` means that the connection's
    /// decoding was not held for this request.
    #[inline(always)]
    fn send_slice(&mut self, token: Token, mut call: Box<ProduceCall>, first: bool) {
        let (id, whole) = (call.context.connection, !call.has_unread());
        call.missing += self.requests.produce_slice.by_owner.len();
        if whole && call.missing == 0 {
            if !first {
                self.clients.resume_decoding(id);
            }
            return self.conclude_produce(call);
        }
        if whole {
            call.time_forwarded(&mut self.clients, self.turn.now.ticks);
        }
        let wait = call.wait;
        self.requests.calls.open(token, Call::Produce(call));
        while let Some((owner, parts)) = self.requests.produce_slice.by_owner.pop() {
            self.append_on(owner, token, id, parts, wait);
        }
        if !whole {
            self.requests.long.produces.push_back(token);
            self.clients.hold_decoding(id);
        } else if !first {
            self.clients.resume_decoding(id);
        }
    }

    /// Handles the append results that an owning shard returns.
    pub(crate) fn on_produced(
        &mut self,
        token: Token,
        parts: Results<Appended>,
        stages: AppendStages,
    ) {
        let call = match self.requests.calls.get_mut(token) {
            Some(Call::Produce(call)) => call,
            Some(Call::Markers(_)) => return self.on_markers_written(token, parts),
            Some(Call::Mirror(_)) => return self.on_mirrored(token, parts, stages),
            _ => return,
        };
        let mut converted_bytes = 0;
        let knows_abortable = call.context.to.version >= ABORTABLE_SINCE;
        let (connections, id) = (&self.clients.connections, call.context.connection);
        let to_api_error = |error| match error {
            LogError::DuplicateSequence { .. }
                if connections.needs(id, Workaround::ConfirmOldRetry) =>
            {
                ApiError::code_only(ErrorCode::DuplicateSequenceNumber)
            }
            error => ApiError::from(error).for_client(knows_abortable),
        };
        let last = parts.last().map(|(part_index, _)| *part_index);
        for (part_index, outcome) in parts {
            let part = &mut call.parts[part_index.0 as usize];
            if let (Err(error), Some(_)) = (outcome, &part.outcome) {
                call.add_invalid_record((part_index, error));
                continue;
            }
            part.outcome = Some(outcome.map_err(to_api_error));
            converted_bytes += std::mem::take(&mut part.converted_bytes);
        }
        call.missing -= 1;
        if call.is_complete() {
            call.time_appended(&mut self.clients, last, stages, self.turn.now.ticks);
            self.end_produce(token);
        }
        if converted_bytes > 0 {
            self.release_converted(converted_bytes);
        }
    }

    /// Removes a completed Produce from the in-flight calls and responds to it.
    fn end_produce(&mut self, token: Token) {
        if let Some(Call::Produce(call)) = self.requests.calls.close(token) {
            self.conclude_produce(call);
            self.after_brief_call();
        }
    }

    /// Responds to a completed Produce, unless its leader hints must wait for a new leader.
    fn conclude_produce(&mut self, call: Box<ProduceCall>) {
        if self.awaits_new_leader(&call) {
            return self.delay_refusal(call);
        }
        self.reply_to_produce(&call);
        self.requests.spare_produces.put(call);
    }

    /// Appends batches if this shard is their owner, and otherwise sends them there.
    #[inline]
    fn append_on(
        &mut self,
        owner: ShardId,
        token: Token,
        from: ConnectionId,
        parts: Vec<ProducePart>,
        wait: AckWait,
    ) {
        let connection = Some(from);
        if owner == self.id {
            self.turn.may_affect_storage = true;
            (self.replicas).produce((owner, connection), token, parts, wait, &mut self.turn);
        } else {
            let message = Message::Produce {
                token,
                connection,
                parts,
                wait,
            };
            self.turn.send(owner, message);
        }
    }
}

/// Frees the reply slot of an acks=0 request, which still counts as in flight.
fn expect_no_reply(clients: &mut Clients, context: &mut RequestContext) {
    let Some(slot) = context.slot.take() else {
        return;
    };
    if let Some(connection) = clients.connections.get_mut(context.connection) {
        connection.slots.fill(slot, Vec::new());
        connection.unacknowledged += 1;
    }
}
