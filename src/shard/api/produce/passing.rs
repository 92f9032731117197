//! Batches for partitions that have just got another leader, as this node stops or that one is
//! back. A refusal names the leader, and makes librdkafka wait for 100 ms all the same, unlike
//! others: so the leader gets the batches from here, over the links between nodes, and the client
//! its answer.
//!
//! Its connection then ends, and the last answers say who leads now (`connection::parting`). An old
//! client that can not be told asks, as it does whenever it is disconnected.
//!
//! Only idempotent batches are passed on: of others a repetition would be there twice. And only
//! once there are answers to all requests before, none of which is a refusal: the client would
//! send that batch again, behind this one.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};

use crate::base::{NodeId, ShardId, Span};
use crate::cluster::{PASSING_LEVEL, Uuid};
use crate::log::{Appended, LogError, Offset};
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::connection::peer_frames::First;
use crate::shard::machine::Shard;
use crate::shard::message::{AckWait, Message, Place, ProducePart, RequestContext};
use crate::shard::timers::Token;
use crate::wire::ErrorCode;
use crate::wire::batch::check_produced;

use super::call::{Part, ProduceCall};

/// The first bytes of the frames: a batch, and what became of it.
const BATCH: u8 = First::Batch as u8;
const APPENDED: u8 = First::Appended as u8;

/// The leader gives up on a batch that can not be flushed for so long.
const APPEND_WAIT: Span = Span::seconds(30);

/// Batches between this shard and those of its number on other nodes.
#[derive(Debug, Default)]
pub struct Passing {
    /// Those that other nodes append.
    sent: BTreeMap<(Token, Place), NodeId>,
    /// Those that are appended here, and how the other node knows them.
    asked: BTreeMap<Token, (NodeId, Token, Place)>,
}

impl Passing {
    pub fn are_meant(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(BATCH..=APPENDED)))
    }
}

/// A refused part of a request, and who leads its partition now.
struct Heir {
    place: Place,
    leader: NodeId,
    topic: Uuid,
}

impl Shard {
    /// All is known of a request: its client is told, unless the new leaders of its partitions can
    /// still take it.
    pub(super) fn conclude_produce(&mut self, call: Box<ProduceCall>) {
        match self.is_ahead_of_leaders(&call) || self.waits_for_others(&call) {
            true => self.refuse_later(call),
            false => self.pass_or_answer(call),
        }
    }

    /// Earlier requests of the client are not answered yet.
    pub(in crate::shard::api) fn waits_for_others(&self, call: &ProduceCall) -> bool {
        let client = self.clients.connections.get(call.context.connection);
        let is_next = client
            .zip(call.context.slot)
            .is_none_or(|(own, slot)| own.slots.is_next(slot));
        call.keeps && !is_next && call.parts.iter().any(Part::is_led_elsewhere)
    }

    /// The new leaders know by now that they are, or have had time enough.
    pub(in crate::shard::api) fn pass_or_answer(&mut self, call: Box<ProduceCall>) {
        if let Some(heirs) = self.heirs_of(&call) {
            return self.pass_on(call, heirs);
        }
        let now = self.turn.now.ticks;
        let refused = call.parts.iter().find(|part| part.is_led_elsewhere());
        if (refused.is_some() || call.was_passed)
            && let Some(client) = self.clients.connections.get_mut(call.context.connection)
        {
            match refused {
                Some(part) => client.parting.refused(part.records.is_some(), now),
                None if client.parting.passed(now) => {
                    self.clients.connections.comebacks.expect(now);
                    self.turn.tell_others(|| Message::Parting);
                }
                None => {}
            }
        }
        self.answer_produce(&call);
    }

    /// Whether the batches of a request are kept until it is answered.
    pub(super) fn may_pass_on(&self, context: &RequestContext) -> bool {
        let client = self.clients.connections.get(context.connection);
        self.nodes.is_some()
            && context.slot.is_some()
            && client.is_some_and(|own| own.view.library().is_rdkafka())
    }

    /// None: there are none, or the client is to hear of them.
    fn heirs_of(&self, call: &ProduceCall) -> Option<Vec<Heir>> {
        if !call.parts.iter().any(Part::is_led_elsewhere) || self.waits_for_others(call) {
            return None;
        }
        let client = self.clients.connections.get(call.context.connection)?;
        let (nodes, known) = (self.nodes.as_ref()?, self.metadata.known()?);
        let stays = nodes.leaving.is_none();
        if !client.may_pass(stays, self.turn.now.ticks) || known.level() < PASSING_LEVEL {
            return None;
        }
        let refused = call.parts.iter().enumerate();
        let refused = refused.filter(|(_, part)| part.is_led_elsewhere());
        let heirs = refused.map(|(place, part)| {
            part.records.as_ref()?;
            let (name, id) = &call.topics[part.topic];
            let topic = self.find_topic(name, *id).ok()?;
            let home = self.find_partition(topic, part.index).ok()?;
            let (leader, _) = known.leader_of(home)?;
            nodes.peers.contact(leader)?.link?;
            Some(Heir {
                place: Place(place as u32),
                leader,
                topic: topic.id,
            })
        });
        let heirs: Option<Vec<Heir>> = heirs.collect();
        heirs.filter(|heirs| !heirs.is_empty())
    }

    fn pass_on(&mut self, mut call: Box<ProduceCall>, heirs: Vec<Heir>) {
        let token = self.turn.next_token();
        for heir in heirs {
            let part = &mut call.parts[heir.place.0 as usize];
            let (Some(nodes), Some(records)) = (&mut self.nodes, part.records.take()) else {
                continue;
            };
            let mut head = frame_of(BATCH, token, heir.place);
            head.put_u128(heir.topic.as_u128());
            head.put_i32(part.index);
            let now = self.turn.now.ticks;
            (nodes.peers).send_to(heir.leader, vec![head.into(), records], now);
            part.outcome = None;
            let sent = &mut self.requests.passing.sent;
            sent.insert((token, heir.place), heir.leader);
            call.missing += 1;
        }
        call.was_passed = true;
        self.requests.calls.open(token, Call::Produce(call));
    }

    /// Another node passes a batch on, or says what became of one. False: no sound node says that.
    pub(in crate::shard) fn hear_of_passing(&mut self, from: NodeId, frame: &Bytes) -> bool {
        self.heard_of_passing(from, frame).is_some()
    }

    fn heard_of_passing(&mut self, from: NodeId, frame: &Bytes) -> Option<()> {
        let mut rest = &frame[..];
        let kind = rest.try_get_u8().ok()?;
        let token = Token(rest.try_get_u64().ok()?);
        let place = Place(rest.try_get_u32().ok()?);
        if kind == APPENDED {
            let outcome = decode_outcome(rest)?;
            if self.requests.passing.sent.remove(&(token, place)).is_some() {
                self.passed(token, place, outcome);
            }
            return Some(());
        }
        let topic = Uuid::from_u128(rest.try_get_u128().ok()?);
        let index = rest.try_get_i32().ok()?;
        let own = self.turn.next_token();
        let asked = &mut self.requests.passing.asked;
        asked.insert(own, (from, token, place));
        match self.check_passed(topic, index, &frame.slice_ref(rest)) {
            Ok((shard, part)) => {
                let nodes = self.nodes.as_ref();
                let contact = nodes.and_then(|nodes| nodes.peers.contact(from));
                let message = Message::Produce {
                    token: own,
                    // They keep their order.
                    connection: contact.and_then(|contact| contact.link),
                    parts: vec![part],
                    wait: AckWait::Replicas(self.turn.now.ticks + APPEND_WAIT),
                };
                self.turn.tell(shard, message);
            }
            Err(_) => {
                self.passed_appended(own, Err(LogError::NotLeader));
            }
        }
        Some(())
    }

    /// A batch that its client will send again if it is not taken here.
    fn check_passed(
        &self,
        topic: Uuid,
        index: i32,
        records: &Bytes,
    ) -> Result<(ShardId, ProducePart), ApiError> {
        let found = self.find_topic("", topic)?;
        let home = self.check_part(found, index, -1)?;
        let batch = check_produced(records)?;
        let conversion = self.metadata.topic_configs.conversion(found, batch.codec);
        if batch.header.is_transactional() || conversion.is_some() {
            return Err(ApiError::code_only(ErrorCode::NotLeaderOrFollower));
        }
        let part = ProducePart {
            place: Place(0),
            stream: home.stream,
            batch,
            unverified: None,
        };
        Ok((home.shard, part))
    }

    /// A batch of another node is durable, or could not be appended. False: it was none.
    pub(in crate::shard) fn passed_appended(
        &mut self,
        token: Token,
        outcome: Result<Appended, LogError>,
    ) -> bool {
        let Some((node, asked, place)) = self.requests.passing.asked.remove(&token) else {
            return false;
        };
        if let Some(nodes) = &mut self.nodes {
            let mut frame = frame_of(APPENDED, asked, place);
            if let Ok(appended) = outcome {
                frame.put_i64(appended.base_offset.0);
                frame.put_i64(appended.log_append_time);
                frame.put_i64(appended.log_start.0);
            }
            let now = self.turn.now.ticks;
            nodes.peers.send_to(node, vec![frame.into()], now);
        }
        true
    }

    fn passed(&mut self, token: Token, place: Place, outcome: Option<Appended>) {
        let Some(Call::Produce(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        // Whatever it was, the client tries again.
        let outcome = outcome.ok_or(ApiError::from(LogError::NotLeader));
        call.parts[place.0 as usize].outcome = Some(outcome);
        call.missing -= 1;
        if call.is_complete() {
            self.end_produce(token);
        }
    }

    /// The link to a node is gone, and answers with it.
    pub(in crate::shard) fn passing_link_lost(&mut self, to: NodeId) {
        let passing = &mut self.requests.passing;
        passing.asked.retain(|_, (node, ..)| *node != to);
        let lost = passing.sent.extract_if(.., |_, node| *node == to);
        let lost: Vec<_> = lost.map(|(known, _)| known).collect();
        for (token, place) in lost {
            self.passed(token, place, None);
        }
    }
}

fn frame_of(kind: u8, token: Token, place: Place) -> Vec<u8> {
    let mut frame = vec![kind];
    frame.put_u64(token.0);
    frame.put_u32(place.0);
    frame
}

/// `Some(None)`: it was not appended. None: no sound node says that.
fn decode_outcome(mut frame: &[u8]) -> Option<Option<Appended>> {
    if frame.is_empty() {
        return Some(None);
    }
    Some(Some(Appended {
        base_offset: Offset(frame.try_get_i64().ok()?),
        log_append_time: frame.try_get_i64().ok()?,
        log_start: Offset(frame.try_get_i64().ok()?),
        record_time: -1,
        duplicate: false,
        settled: false,
    }))
}
