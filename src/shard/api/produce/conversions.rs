//! Recompresses batches into their topic's `compression.type`.
//!
//! Another thread does the work, because a MiB takes 3 to 50 ms. To keep batches in order, the
//! connection's next request is not decoded until all batches of this one are forwarded. Batches
//! that need no conversion wait with the rest of their slice.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::api::calls::Call;
use crate::machine::Shard;
use crate::message::{Conversions, OffloadResult, RequestContext};
use crate::reservation::Reservation;
use crate::timers::Token;
use thalweg_base::ByteCount;
use thalweg_base::limits::{CONVERSIONS_MAX, CONVERTED_BYTES_PER_LOT_MAX};
use thalweg_log::LogError;

use super::call::ProduceCall;
use super::slice::{Slice, batches_of};

/// The queue and memory accounting of batch recompression.
#[derive(Debug)]
pub struct WaitingConversions {
    /// Requests that await recompression, served round-robin, one job at a time.
    waiting: VecDeque<(RequestContext, Conversions)>,
    /// The number of jobs handed to the worker thread.
    in_flight: usize,
    /// The request memory of recompressed batches that are not appended yet.
    converted: Reservation,
}

impl WaitingConversions {
    pub fn new(converted: Reservation) -> Self {
        Self {
            waiting: VecDeque::new(),
            in_flight: 0,
            converted,
        }
    }

    #[cfg(feature = "testing")]
    pub fn held(&self) -> usize {
        self.converted.bytes() + self.in_flight + self.waiting.len()
    }

    /// Dequeues the next recompression job, if the memory and concurrency limits allow.
    fn start_next(&mut self, bytes_max: ByteCount) -> Option<(RequestContext, Conversions)> {
        let is_full = self.converted.bytes() >= bytes_max.as_usize();
        if is_full || self.in_flight >= CONVERSIONS_MAX {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.in_flight += 1;
        Some(next)
    }
}

impl Shard {
    /// Queues a slice to be recompressed and then forwarded.
    pub(super) fn convert_slice(&mut self, token: Token, mut call: Box<ProduceCall>, slice: Slice) {
        // Count the slice as an outstanding reply until all of it is forwarded.
        call.missing += 1;
        let context = call.context;
        self.clients.hold_decoding(context.connection);
        self.requests.calls.open(token, Call::Produce(call));
        let conversions = conversions_of(token, slice);
        let waiting = &mut self.requests.conversions.waiting;
        waiting.push_back((context, conversions));
        self.start_conversions();
    }

    fn start_conversions(&mut self) {
        let bytes_max = self.config.defaults.memory.converted;
        let decompressed_max = self.config.defaults.memory.decompressed;
        while let Some((context, next)) = self.requests.conversions.start_next(bytes_max) {
            // No request memory is reserved: a core runs one job at a time, of a limited size.
            let work = move || OffloadResult::Batches(convert(next, decompressed_max));
            self.offload(context, 0, work);
        }
    }

    /// Forwards the batches that the worker thread has recompressed.
    pub(in crate::api) fn batches_converted(
        &mut self,
        context: RequestContext,
        mut converted: Conversions,
    ) {
        self.requests.conversions.in_flight -= 1;
        let token = converted.token;
        let Some(Call::Produce(call)) = self.requests.calls.get_mut(token) else {
            unreachable!("a request was answered before its batches were converted");
        };
        for (part_index, error) in converted.refused.drain(..) {
            call.parts[part_index.0 as usize].outcome = Some(Err(error.into()));
        }
        for (part_index, bytes) in converted.made.drain(..) {
            call.parts[part_index.0 as usize].converted_bytes = bytes;
            // Charge the new batch to request memory, for backpressure.
            self.requests.conversions.converted.grow(bytes);
        }
        let by_owner = std::mem::take(&mut converted.ready);
        call.missing += by_owner.len();
        let wait = call.wait;
        for (owner, parts) in by_owner {
            self.append_on(owner, token, context.connection, parts, wait);
        }
        if converted.waiting.is_empty() {
            self.slice_converted(token);
        } else {
            let waiting = &mut self.requests.conversions.waiting;
            waiting.push_back((context, converted));
        }
        self.start_conversions();
    }

    /// Continues or completes a Produce once all batches of a converted slice are forwarded.
    fn slice_converted(&mut self, token: Token) {
        let Some(Call::Produce(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        call.missing -= 1;
        if call.has_unread() {
            return self.requests.long.produces.push_back(token);
        }
        call.time_forwarded(&mut self.clients, self.turn.now.ticks);
        let (id, is_complete) = (call.context.connection, call.is_complete());
        self.clients.resume_decoding(id);
        if is_complete {
            self.end_produce(token);
        }
    }

    /// Releases the memory of recompressed batches that were appended or rejected.
    pub(super) fn release_converted(&mut self, bytes: usize) {
        self.requests.conversions.converted.shrink(bytes);
        self.start_conversions();
    }
}

fn conversions_of(token: Token, slice: Slice) -> Conversions {
    let Slice {
        by_owner,
        conversions,
        ..
    } = slice;
    let parts = by_owner.into_iter().flat_map(|(owner, parts)| {
        let owned = parts.into_iter();
        owned.map(move |part| (owner, part))
    });
    let waiting = parts.map(|(owner, part)| {
        let found = conversions.binary_search_by_key(&part.place, |(part_index, _)| *part_index);
        let conversion = found.ok().map(|index| conversions[index].1);
        (owner, part, conversion)
    });
    Conversions {
        token,
        waiting: waiting.collect(),
        ready: Vec::new(),
        made: Vec::new(),
        refused: Vec::new(),
    }
}

/// Recompresses waiting batches up to one job's byte limit. Runs on the worker thread.
fn convert(mut batches: Conversions, decompressed_max: ByteCount) -> Conversions {
    let mut cost = 0;
    while cost < CONVERTED_BYTES_PER_LOT_MAX.as_usize()
        && let Some((owner, mut part, conversion)) = batches.waiting.pop_front()
    {
        if let Some(conversion) = conversion {
            // A panic in a third-party codec must not end the process.
            let convert = AssertUnwindSafe(|| {
                conversion.convert_within(&part.batch, decompressed_max, &mut cost)
            });
            match catch_unwind(convert).unwrap_or(Err(LogError::NotConverted)) {
                Ok(batch) => {
                    batches.made.push((part.place, batch.bytes.len()));
                    part.batch = batch;
                }
                Err(error) => {
                    batches.refused.push((part.place, error));
                    continue;
                }
            }
        }
        batches_of(&mut batches.ready, owner, &mut Vec::new()).push(part);
    }
    batches
}
