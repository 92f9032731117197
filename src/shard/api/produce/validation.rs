//! Validates compressed batches on the core of their connection, so that the producers of one
//! partition can use several cores.
//!
//! A turn decompresses about `TIME_WALK_BYTES_MAX`. A slice that needs more is paused, and its
//! connection's next request is not decoded until it is forwarded, which keeps batches in order.
//! An invalid batch is forwarded like any other: its owner finds the flaw again, and words the
//! error.

use std::collections::VecDeque;

use crate::api::calls::Call;
use crate::machine::Shard;
use crate::timers::Token;
use thalweg_base::ByteCount;
use thalweg_base::limits::{TIME_WALK_BYTES_MAX, TURN_BYTES_MAX};
use thalweg_wire::batch::{CheckedBatch, Walk, Wanted};

use super::call::ProduceCall;
use super::slice::Slice;

/// The cost of one step.
const STEP_COST: usize = TIME_WALK_BYTES_MAX.as_usize();
/// The cost of starting a decoder.
const BATCH_COST: usize = 2 << 10;
/// The request bytes that a unit of cost counts as, so that one step uses up a turn.
const BYTES_PER_COST: usize = TURN_BYTES_MAX.as_usize() / STEP_COST;
/// The size from which a batch is expected to take several steps.
const LONG_BATCH_BYTES: usize = STEP_COST / 4;

/// The slices whose validation takes several turns.
///
/// A decoder can take as much memory as a decompressed batch, so only one slice pauses within a
/// batch. Another that would have to waits, and then begins its batch again.
#[derive(Debug, Default)]
pub struct PausedValidations {
    /// The slices that can continue, served round-robin.
    ready: VecDeque<(Token, Slice)>,
    awaiting_decoder: VecDeque<(Token, Slice)>,
    /// The request that may pause within a batch, and its validation once that has begun.
    decoder: Option<(Token, Option<Walk>)>,
}

/// Why a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Finished,
    Paused,
    NeedsDecoder,
}

impl PausedValidations {
    /// Returns whether no slice is paused. One waits for the decoder only while another is ready.
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    /// Validates batches of a slice until `cost` reaches `STEP_COST`. A batch may exceed that by
    /// one more step, so that ordinary ones are never paused.
    fn step(&mut self, token: Token, slice: &mut Slice, max: ByteCount, cost: &mut usize) -> Step {
        while let Some(next) = slice.unvalidated.last().copied() {
            if *cost >= STEP_COST {
                return Step::Paused;
            }
            let batch = next.batch_in(&mut slice.by_owner);
            let held = self.decoder.take_if(|(holder, _)| *holder == token);
            let may_pause = self.decoder.is_none();
            if !may_pause && batch.bytes.len() >= LONG_BATCH_BYTES {
                return Step::NeedsDecoder;
            }
            let wanted = Wanted {
                key: next.needs_keys,
                ..Wanted::ANYTHING
            };
            let begun = held.and_then(|(_, walk)| walk);
            let walk = begun.or_else(|| thalweg_log::start_walk(batch, wanted, max.as_usize()));
            *cost += BATCH_COST;
            if let Some(unfinished) = walk.and_then(|walk| advance(walk, batch, cost)) {
                if !may_pause {
                    return Step::NeedsDecoder;
                }
                self.decoder = Some((token, Some(unfinished)));
                return Step::Paused;
            }
            slice.unvalidated.pop();
            if may_pause && let Some(waiting) = self.awaiting_decoder.pop_front() {
                self.decoder = Some((waiting.0, None));
                self.ready.push_back(waiting);
            }
        }
        Step::Finished
    }
}

/// Takes one step, and marks the batch if it is valid. Returns the walk if that is unfinished.
fn advance(mut walk: Walk, batch: &mut CheckedBatch, cost: &mut usize) -> Option<Walk> {
    let before = walk.cost();
    let has_ended = walk.walk_until(batch, before + STEP_COST);
    *cost += walk.cost() - before;
    match has_ended {
        Ok(false) => return Some(walk),
        Ok(true) => batch.validated = walk.validated(),
        Err(_) => {}
    }
    None
}

impl Shard {
    /// Validates and recompresses the batches of the current slice, and then forwards it.
    #[inline(never)]
    pub(super) fn prepare_slice(&mut self, token: Token, mut call: Box<ProduceCall>, first: bool) {
        let slice = &mut self.requests.produce_slice;
        let paused = &mut self.requests.long.validations;
        let (max, mut cost) = (self.config.defaults.memory.decompressed, 0);
        let step = paused.step(token, slice, max, &mut cost);
        self.clients.budget.bytes += cost * BYTES_PER_COST;
        let queue = match step {
            Step::Finished if slice.conversions.is_empty() => {
                slice.needs_preparation = false;
                return self.send_slice(token, call, first);
            }
            Step::Finished => {
                let slice = std::mem::take(slice);
                return self.convert_slice(token, call, slice);
            }
            Step::Paused => &mut paused.ready,
            Step::NeedsDecoder => &mut paused.awaiting_decoder,
        };
        queue.push_back((token, std::mem::take(slice)));
        // Count the slice as an outstanding reply until it is forwarded.
        call.missing += 1;
        self.clients.hold_decoding(call.context.connection);
        self.requests.calls.open(token, Call::Produce(call));
    }

    /// Continues the next paused slice.
    pub(crate) fn continue_validations(&mut self) {
        let Some((token, slice)) = self.requests.long.validations.ready.pop_front() else {
            return;
        };
        let Some(Call::Produce(mut call)) = self.requests.calls.close(token) else {
            unreachable!("a request was answered before its batches were validated");
        };
        call.missing -= 1;
        self.requests.produce_slice = slice;
        self.prepare_slice(token, call, false);
    }
}
