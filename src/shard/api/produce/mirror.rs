//! The mirror append (`thalweg_wire::mirror`): Produce with `acks=-2`.
//!
//! It is validated and forwarded in slices like any Produce, but a slice may end inside a
//! partition's batches. A log start beyond the high watermark takes a further round to the owner,
//! once the entries below it are committed (`CheckedAppend::next_round`).

use std::collections::{BTreeMap, BTreeSet};

use crate::api::calls::Call;
use crate::api::error::{ApiError, invalid_request};
use crate::machine::Shard;
use crate::message::{Message, MirrorMessage, MirrorPart, PartIndex, Results};
use crate::metadata::MetadataCopy;
use crate::timers::{Token, TokenOwner};
use crate::turn::Turn;
use thalweg_base::limits::PRODUCE_BYTES_PER_TURN_MAX;
use thalweg_base::stages::AppendStages;
use thalweg_base::{ShardId, Ticks};
use thalweg_log::{Appended, LogError, MirrorCheck, MirrorError};
use thalweg_wire::mirror::MirrorAppend;
use thalweg_wire::produce_reply;
use thalweg_wire::produce_request::ProducedPartition;

use super::call::{MirrorCall, Part, ProduceCall, SentPart};
use super::slice::{PART_BYTES, writable_partition};

/// Mirror appends grouped by owning shard.
type ByOwner = BTreeMap<ShardId, Vec<MirrorPart>>;

impl Shard {
    #[inline(never)]
    pub(super) fn append_mirrored(&mut self, produce: Box<ProduceCall>, until: Ticks) {
        let call = Box::new(MirrorCall {
            produce,
            until,
            check: None,
            sent: BTreeMap::new(),
            log_ends: BTreeMap::new(),
            owners: BTreeSet::new(),
        });
        let token = self.turn.next_token(TokenOwner::Call);
        self.forward_mirror_slice(token, call, true);
    }

    /// Validates one slice, and forwards the partitions that it completes.
    pub(super) fn forward_mirror_slice(
        &mut self,
        token: Token,
        mut call: Box<MirrorCall>,
        is_first: bool,
    ) {
        let by_owner = call.next_slice(&self.metadata);
        call.send(token, by_owner, &mut self.turn);
        let id = call.produce.context.connection;
        if call.has_unread() {
            self.requests.long.produces.push_back(token);
            self.clients.hold_decoding(id);
        } else {
            self.note_routed(id, call.owners.iter().copied());
            (call.produce).time_forwarded(&mut self.clients, self.turn.now.ticks);
            if !is_first {
                self.clients.resume_decoding(id);
            }
        }
        if call.is_complete() {
            return self.reply_to_mirror(&call);
        }
        self.requests.calls.open(token, Call::Mirror(call));
    }

    /// Handles the results of an owning shard, and starts the further rounds that they need.
    pub(super) fn on_mirrored(
        &mut self,
        token: Token,
        parts: Results<Appended>,
        stages: AppendStages,
    ) {
        let Some(Call::Mirror(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let (now, last) = (self.turn.now.ticks, parts.last().map(|(place, _)| *place));
        let mut by_owner = ByOwner::new();
        for (place, result) in parts {
            call.on_result(place, result, now, &mut by_owner);
        }
        call.produce.missing -= 1;
        call.send(token, by_owner, &mut self.turn);
        if call.is_complete()
            && let Some(Call::Mirror(call)) = self.requests.calls.close(token)
        {
            (call.produce).time_appended(&mut self.clients, last, stages, now);
            self.reply_to_mirror(&call);
            self.after_brief_call();
        }
    }

    fn reply_to_mirror(&mut self, call: &MirrorCall) {
        let produce = &call.produce;
        if let Some(traffic) = &mut self.requests.topic_traffic {
            let client = self.clients.client_row(produce.context.connection);
            produce.count_traffic(traffic, &self.metadata, client, self.turn.now);
        }
        let topics = produce.topic_replies(|position| {
            let mut reply = produce.partition_reply(position);
            let log_end = call.log_ends.get(&PartIndex(position as u32));
            reply.base_offset = log_end.map_or(reply.base_offset, |end| end.0);
            reply
        });
        let frame = produce_reply::encode(produce.context.to, topics);
        self.send_frame(produce.context, frame);
    }
}

impl MirrorCall {
    fn has_unread(&self) -> bool {
        self.check.is_some() || self.produce.has_unread()
    }

    fn is_complete(&self) -> bool {
        self.produce.missing == 0 && !self.has_unread()
    }

    /// Validates up to `PRODUCE_BYTES_PER_TURN_MAX`, and returns the parts that have passed.
    fn next_slice(&mut self, metadata: &MetadataCopy) -> ByOwner {
        let (mut by_owner, mut budget) = (ByOwner::new(), PRODUCE_BYTES_PER_TURN_MAX.as_usize());
        while budget > 0 {
            if self.check.is_some() {
                self.continue_check(&mut budget, &mut by_owner);
                continue;
            }
            budget = budget.saturating_sub(PART_BYTES);
            let Some(partition) = self.produce.next_unread() else {
                break;
            };
            self.add_part(metadata, &partition);
        }
        by_owner
    }

    /// Adds the next partition, and starts its validation or refuses it.
    fn add_part(&mut self, metadata: &MetadataCopy, partition: &ProducedPartition) {
        let found = self.produce.find_topic(metadata, partition.topic);
        let check = found.and_then(|found| {
            let location = writable_partition(metadata, found, partition.index)?;
            let field = self.produce.request.mirror_append(partition);
            let request = field.and_then(MirrorAppend::decode).ok_or_else(|| {
                invalid_request("the tagged field of the mirror append is missing or unknown")
            })?;
            let batches = self.produce.request.shared_records(partition);
            Ok((location, MirrorCheck::new(request, batches)))
        });
        self.produce.parts.push(Part {
            outcome: check.as_ref().err().cloned().map(Err),
            ..Part::default()
        });
        self.check = check.ok();
    }

    fn continue_check(&mut self, budget: &mut usize, by_owner: &mut ByOwner) {
        let Some((location, mut check)) = self.check.take() else {
            return;
        };
        let index = self.produce.parts.len() - 1;
        let last = &mut self.produce.parts[index];
        match check.step(budget) {
            Ok(None) => self.check = Some((location, check)),
            Ok(Some(append)) => {
                (last.records, last.bytes) = check.counts();
                let part = MirrorPart {
                    place: PartIndex(index as u32),
                    stream: location.stream,
                    append,
                };
                self.owners.insert(location.shard);
                self.add_round(location.shard, part, true, by_owner);
            }
            Err(error) => last.outcome = Some(Err(error.into())),
        }
    }

    fn add_round(
        &mut self,
        owner: ShardId,
        part: MirrorPart,
        is_first_round: bool,
        by_owner: &mut ByOwner,
    ) {
        by_owner.entry(owner).or_default().push(part.clone());
        let sent = SentPart {
            owner,
            part,
            is_first_round,
        };
        self.sent.insert(sent.part.place, sent);
    }

    fn send(&mut self, token: Token, by_owner: ByOwner, turn: &mut Turn) {
        let until = self.until;
        self.produce.missing += by_owner.len();
        for (owner, parts) in by_owner {
            let message = MirrorMessage {
                token,
                parts,
                until,
            };
            turn.send(owner, Message::Mirror(Box::new(message)));
        }
    }

    /// Records the outcome of a part, or adds its next round to `by_owner`.
    fn on_result(
        &mut self,
        place: PartIndex,
        result: Result<Appended, LogError>,
        now: Ticks,
        by_owner: &mut ByOwner,
    ) {
        let sent = self.sent.remove(&place).expect("the part was sent");
        let outcome = match result {
            Ok(appended) => match sent.part.append.next_round(&appended) {
                Some(append) if now < self.until => {
                    let part = MirrorPart {
                        append,
                        ..sent.part
                    };
                    return self.add_round(sent.owner, part, false, by_owner);
                }
                Some(_) => Err(LogError::TimedOut),
                None => result,
            },
            // These two would say that nothing was changed.
            Err(LogError::Mirror(MirrorError::UnexpectedEnd(_))) if !sent.is_first_round => {
                Err(LogError::TimedOut)
            }
            Err(LogError::NotEnoughReplicas) if !sent.is_first_round => {
                Err(LogError::NotEnoughReplicasAfterAppend)
            }
            Err(LogError::Mirror(MirrorError::UnexpectedEnd(end))) => {
                self.log_ends.insert(place, end);
                result
            }
            Err(_) => result,
        };
        self.produce.parts[place.0 as usize].outcome = Some(outcome.map_err(ApiError::from));
    }
}
