//! What coordinators of transactions and leaders of partitions ask of each other, on this node or
//! between two: the one a marker where a transaction ends, the other whether a batch belongs to
//! one, or that its partition be added to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::base::{NodeId, ShardId};
use crate::cluster::{PartitionPlace, REPAIR_LEVEL};
use crate::journal::StreamId;
use crate::log::{Appended, LogError};
use crate::shard::connection::peer_frames::First;
use crate::shard::coordinator::transactions::is_settled;
use crate::shard::partitions::unverified::Doubt;
use crate::txn::{Answer, Ask, Mark, Producer, TRANSACTIONS_TOPIC, TxnError};
use crate::wire::batch::Marker;

use crate::shard::api::produce::forwarded;
use crate::shard::api::shares::links::ShareLinks;
use crate::shard::machine::Shard;
use crate::shard::message::{Message, PeerReply, Place, ProducePart};
use crate::shard::timers::Token;

/// The first bytes of the frames: questions, and the answers to them.
const MARK: u8 = First::Mark as u8;
const MARKED: u8 = First::Marked as u8;
const VERIFY: u8 = First::Verify as u8;
const VERIFIED: u8 = First::Verified as u8;
/// As `VERIFY`, and answered the same. Nodes know it from `RENEWING_LEVEL` on.
const JOIN: u8 = First::Join as u8;
/// A token, the newest stream that the request is about, and a whole `VERIFY` or `JOIN`. Nodes know
/// it from `REPAIR_LEVEL` on.
const VERIFY_AT: u8 = First::VerifyAt as u8;

/// Questions between this shard and those of its number on other nodes.
#[derive(Debug, Default)]
pub struct TxnLinks {
    /// Those that other nodes answer.
    pub(super) sent: BTreeMap<Token, NodeId>,
    /// Shard 0: those of `sent` that are another shard's, and that shard's token.
    pub(super) relayed: BTreeMap<Token, (ShardId, Token)>,
    /// Those that are answered here, and the token under which the other node knows them.
    asked: BTreeMap<Token, (NodeId, Token)>,
}

/// Another node asks something that concerns no replicas, or answers.
pub fn is_question(frame: &[u8]) -> bool {
    TxnLinks::are_meant(frame) || ShareLinks::are_meant(frame) || forwarded::is_forwarded(frame)
}

impl TxnLinks {
    pub fn are_meant(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(MARK..=JOIN | VERIFY_AT)))
    }
}

impl Shard {
    /// A coordinator of this shard wants a transaction to be ended in one partition.
    pub(in crate::shard) fn mark(&mut self, token: Token, mark: &Mark) {
        let Some(known) = self.metadata.known() else {
            return;
        };
        let (topic, index) = (&mark.place.0, mark.place.1);
        let found = u32::try_from(index).ok();
        let Some(found) = found.and_then(|index| known.partition(topic, index)) else {
            // The topic was deleted: `coordinator_asked` admits only partitions that are known.
            self.transactions.marked(token, true, &mut self.turn);
            return;
        };
        let home = known.partition(TRANSACTIONS_TOPIC, mark.partition);
        let marker = Marker {
            producer_id: mark.producer.id,
            producer_epoch: mark.producer.epoch,
            commits: mark.commits,
            coordinator_epoch: home.map_or(0, |home| self.metadata.epoch_of(home).0),
        };
        if self.metadata.is_led_here(found) {
            return self.write_marker(token, found, marker);
        }
        let frame = encode_mark(token, marker, topic, index);
        self.ask_leader(found, token, frame);
    }

    /// Sends a request to the node that leads a partition. `peer_replied` follows in any case.
    fn ask_leader(&mut self, place: PartitionPlace, token: Token, frame: Bytes) {
        let known = self.metadata.known();
        match known.and_then(|known| known.leader_of(place)) {
            Some((leader, _)) => self.send_request(leader, token, frame),
            None => self.peer_replied(token, PeerReply::Unreachable),
        }
    }

    fn write_marker(&mut self, token: Token, place: PartitionPlace, marker: Marker) {
        let Ok(batch) = marker.batch(self.turn.now.wall.0) else {
            return;
        };
        let parts = vec![ProducePart {
            place: Place(0),
            stream: place.stream,
            batch,
            unverified: None,
        }];
        self.turn
            .tell(place.shard, Message::own_batches(token, parts));
    }

    /// A batch of the broker's own is durable, or could not be appended.
    pub(in crate::shard) fn own_batch_appended(
        &mut self,
        token: Token,
        parts: Vec<(Place, Result<Appended, LogError>)>,
    ) {
        let first = parts.into_iter().next();
        let outcome = first.map_or(Err(LogError::UnknownPartition), |(_, it)| it);
        let result = outcome.map(|_| ());
        let turn = &mut self.turn;
        if !self.coordinator.appended(token, result, turn)
            && !self.transactions.appended(token, result, turn)
            && !self.shares.appended(token, result, turn)
            && !self.letters_appended(token, result)
        {
            self.answer_node(token, MARKED, u8::from(is_settled(result)));
        }
    }

    /// Sends the request of a partition of this shard to the coordinator of a batch's transaction.
    /// `newest` is the newest of the partitions that the request names.
    pub(in crate::shard) fn verify(&mut self, token: Token, ask: Ask, newest: StreamId) {
        let id = ask.id().map_or("", |id| id);
        let home = self.place_of(TRANSACTIONS_TOPIC, id);
        let Some(home) = home.filter(|home| !self.is_superseded(*home, &ask, newest)) else {
            return (self.owner).verified(token, Err(Doubt::NoAnswer), &mut self.turn);
        };
        if self.metadata.is_led_here(home) {
            let coordinator = (home.shard, home.partition);
            return self.ask_coordinator((token, Place(0)), coordinator, ask, Some(newest));
        }
        let mut frame = encode_ask(token, &ask);
        let known = self.metadata.known();
        if known.is_some_and(|known| known.level() >= REPAIR_LEVEL) {
            frame = encode_verify_at(token, newest, &frame);
        }
        self.ask_leader(home, token, frame);
    }

    /// Whether the partition has a marker of a later coordinator than the one that this shard's
    /// metadata names. The deposed one may still take the ended transaction for open. `Ask::Add`
    /// needs no such check, as its markers fence the producer's epoch.
    fn is_superseded(&self, home: PartitionPlace, ask: &Ask, stream: StreamId) -> bool {
        let (Ask::Verify { producer, .. }, Some(_)) = (ask, &self.nodes) else {
            return false;
        };
        let last = self.owner.partitions.coordinator_epoch(stream, producer.id);
        last.is_some_and(|last| last > self.metadata.epoch_of(home))
    }

    /// A coordinator has answered a question of `verify`, or of another node.
    pub(in crate::shard) fn verified(&mut self, token: Token, answer: Answer) {
        let result = match answer {
            Answer::Done(Ok(())) => Ok(()),
            Answer::Done(Err(TxnError::Fenced)) => Err(Doubt::Fenced),
            Answer::Done(Err(TxnError::InvalidState)) => Err(Doubt::NotOfIt),
            Answer::Done(Err(TxnError::InvalidMapping)) => Err(Doubt::OfAnother),
            _ => Err(Doubt::NoAnswer),
        };
        if !self.answer_node(token, VERIFIED, Doubt::encode(result)) {
            self.owner.verified(token, result, &mut self.turn);
        }
    }

    /// Answers another node, if it was one that asked.
    fn answer_node(&mut self, token: Token, kind: u8, answer: u8) -> bool {
        let Some(nodes) = &mut self.nodes else {
            return false;
        };
        let Some((node, asked)) = nodes.txn_links.asked.remove(&token) else {
            return false;
        };
        let mut frame = vec![kind];
        frame.put_u64(asked.0);
        frame.put_u8(answer);
        let now = self.turn.now.ticks;
        nodes.peers.send_to(node, vec![frame.into()], now);
        true
    }

    /// Links that were lost, and frames that came.
    pub(in crate::shard) fn hear_txn_links(
        &mut self,
        lost: Vec<NodeId>,
        frames: Vec<(NodeId, Bytes)>,
    ) {
        for node in lost {
            self.txn_link_lost(node);
            self.share_link_lost(node);
        }
        for (node, frame) in frames {
            let is_sound = match &frame {
                shares if ShareLinks::are_meant(shares) => self.hear_of_shares(node, shares),
                batch if forwarded::is_forwarded(batch) => self.refuse_forwarded(node, batch),
                other => self.hear_of_transactions(node, other),
            };
            if !is_sound && let Some(nodes) = &mut self.nodes {
                nodes.peers.break_off(node);
            }
        }
    }

    /// Refuses a batch that an older node has forwarded. Returns false if the frame is malformed.
    fn refuse_forwarded(&mut self, from: NodeId, frame: &[u8]) -> bool {
        let (Some(refusal), Some(nodes)) = (forwarded::refusal_of(frame), &mut self.nodes) else {
            return false;
        };
        nodes
            .peers
            .send_to(from, vec![refusal], self.turn.now.ticks);
        true
    }

    /// Handles a peer's transaction request or response. Returns false if it is malformed.
    fn hear_of_transactions(&mut self, from: NodeId, frame: &[u8]) -> bool {
        let Some((&kind, mut rest)) = frame.split_first() else {
            return false;
        };
        match kind {
            MARK => return self.marker_asked(from, rest).is_some(),
            VERIFY | JOIN | VERIFY_AT => return self.verification_asked(from, frame).is_some(),
            _ => {}
        }
        let (Ok(token), Ok(answer)) = (rest.try_get_u64(), rest.try_get_u8()) else {
            return false;
        };
        let token = Token(token);
        let links = self.nodes.as_mut().map(|nodes| &mut nodes.txn_links);
        // Who asked may have given up.
        if links.is_some_and(|own| own.sent.remove(&token) == Some(from)) {
            let is_done = answer == 1;
            let reply = match kind {
                MARKED => PeerReply::Marked { is_done },
                _ => PeerReply::Verified(answer),
            };
            self.peer_replied(token, reply);
        }
        true
    }

    /// The token under which the question of another node is answered.
    fn note_asked(&mut self, from: NodeId, asked: Token) -> Token {
        let token = self.turn.next_token();
        if let Some(nodes) = &mut self.nodes {
            nodes.txn_links.asked.insert(token, (from, asked));
        }
        token
    }

    fn marker_asked(&mut self, from: NodeId, frame: &[u8]) -> Option<()> {
        let (asked, marker, topic, index) = decode_mark(frame)?;
        let token = self.note_asked(from, asked);
        let known = self.metadata.known();
        let found = known.and_then(|known| known.partition(topic, index));
        match found.filter(|place| self.metadata.is_led_here(*place)) {
            Some(place) => self.write_marker(token, place, marker),
            // One of the two does not know yet who leads it.
            None => {
                self.answer_node(token, MARKED, 0);
            }
        }
        Some(())
    }

    fn verification_asked(&mut self, from: NodeId, frame: &[u8]) -> Option<()> {
        let (asked, ask, newest) = decode_request(frame)?;
        let token = self.note_asked(from, asked);
        let id = ask.id().map_or("", |id| id);
        match self.home_of(TRANSACTIONS_TOPIC, id) {
            Ok(coordinator) => self.ask_coordinator((token, Place(0)), coordinator, ask, newest),
            Err(_) => {
                self.answer_node(token, VERIFIED, Doubt::encode(Err(Doubt::NoAnswer)));
            }
        }
        Some(())
    }

    /// The link to a node is gone, and answers with it.
    fn txn_link_lost(&mut self, to: NodeId) {
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let sent = nodes.txn_links.sent.extract_if(.., |_, node| *node == to);
        let lost: Vec<Token> = sent.map(|(token, _)| token).collect();
        for token in lost {
            self.peer_replied(token, PeerReply::Unreachable);
        }
    }
}

fn encode_mark(token: Token, marker: Marker, topic: &str, index: i32) -> Bytes {
    let mut frame = vec![MARK];
    frame.put_u64(token.0);
    frame.put_i64(marker.producer_id);
    frame.put_i16(marker.producer_epoch);
    frame.put_u8(u8::from(marker.commits));
    frame.put_i32(marker.coordinator_epoch);
    frame.put_i32(index);
    frame.put_slice(topic.as_bytes());
    frame.into()
}

/// What follows the first byte.
fn decode_mark(mut frame: &[u8]) -> Option<(Token, Marker, &str, u32)> {
    let token = Token(frame.try_get_u64().ok()?);
    let marker = Marker {
        producer_id: frame.try_get_i64().ok()?,
        producer_epoch: frame.try_get_i16().ok()?,
        commits: frame.try_get_u8().ok()? == 1,
        coordinator_epoch: frame.try_get_i32().ok()?,
    };
    let index = u32::try_from(frame.try_get_i32().ok()?).ok()?;
    Some((token, marker, std::str::from_utf8(frame).ok()?, index))
}

/// A question of the leader of a partition: `Ask::Verify`, or `Ask::Add`.
fn encode_ask(token: Token, ask: &Ask) -> Bytes {
    let mut frame = Vec::new();
    match ask {
        Ask::Verify {
            id,
            producer,
            place,
        } => {
            put_asked(&mut frame, VERIFY, token, *producer);
            frame.put_i32(place.1);
            frame.put_u32(id.len() as u32);
            frame.put_slice(id.as_bytes());
            frame.put_slice(place.0.as_bytes());
        }
        Ask::Add {
            id,
            producer,
            places,
        } => {
            put_asked(&mut frame, JOIN, token, *producer);
            put_text(&mut frame, id);
            for (topic, index) in places {
                frame.put_i32(*index);
                put_text(&mut frame, topic);
            }
        }
        _ => unreachable!("{ask:?} is no question of a partition"),
    }
    frame.into()
}

fn encode_verify_at(token: Token, newest: StreamId, request: &[u8]) -> Bytes {
    let mut frame = vec![VERIFY_AT];
    frame.put_u64(token.0);
    frame.put_u64(newest.0);
    frame.put_slice(request);
    frame.into()
}

/// Decodes a `VERIFY` or `JOIN`, alone or within a `VERIFY_AT`.
fn decode_request(mut frame: &[u8]) -> Option<(Token, Ask, Option<StreamId>)> {
    let mut kind = frame.try_get_u8().ok()?;
    let mut outer = None;
    if kind == VERIFY_AT {
        let token = Token(frame.try_get_u64().ok()?);
        outer = Some((token, StreamId(frame.try_get_u64().ok()?)));
        kind = frame.try_get_u8().ok()?;
    }
    let (inner, ask) = match kind {
        VERIFY => decode_verify(frame)?,
        JOIN => decode_join(frame)?,
        _ => return None,
    };
    let (token, newest) = outer.unzip();
    Some((token.unwrap_or(inner), ask, newest))
}

fn put_asked(frame: &mut Vec<u8>, kind: u8, token: Token, producer: Producer) {
    frame.put_u8(kind);
    frame.put_u64(token.0);
    frame.put_i64(producer.id);
    frame.put_i16(producer.epoch);
}

fn put_text(frame: &mut Vec<u8>, text: &str) {
    frame.put_u32(text.len() as u32);
    frame.put_slice(text.as_bytes());
}

fn take_text(frame: &mut &[u8]) -> Option<Arc<str>> {
    let length = frame.try_get_u32().ok()? as usize;
    let (text, rest) = frame.split_at_checked(length)?;
    *frame = rest;
    std::str::from_utf8(text).ok().map(Arc::from)
}

fn decode_join(mut frame: &[u8]) -> Option<(Token, Ask)> {
    let at = &mut frame;
    let token = Token(at.try_get_u64().ok()?);
    let producer = Producer {
        id: at.try_get_i64().ok()?,
        epoch: at.try_get_i16().ok()?,
    };
    let id = take_text(at)?;
    let mut places = Vec::new();
    while !at.is_empty() {
        let index = at.try_get_i32().ok()?;
        places.push((take_text(at)?, index));
    }
    let ask = Ask::Add {
        id,
        producer,
        places,
    };
    Some((token, ask))
}

fn decode_verify(mut frame: &[u8]) -> Option<(Token, Ask)> {
    let token = Token(frame.try_get_u64().ok()?);
    let producer = Producer {
        id: frame.try_get_i64().ok()?,
        epoch: frame.try_get_i16().ok()?,
    };
    let index = frame.try_get_i32().ok()?;
    let length = frame.try_get_u32().ok()? as usize;
    let (id, topic) = frame.split_at_checked(length)?;
    let ask = Ask::Verify {
        id: std::str::from_utf8(id).ok()?.into(),
        producer,
        place: (std::str::from_utf8(topic).ok()?.into(), index),
    };
    Some((token, ask))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_to_other_nodes_come_back_and_shorter_frames_are_refused() {
        let marker = Marker {
            producer_id: 9,
            producer_epoch: 2,
            commits: true,
            coordinator_epoch: 7,
        };
        let ask = Ask::Verify {
            id: "tx".into(),
            producer: Producer { id: 9, epoch: 2 },
            place: ("topic".into(), 3),
        };

        let mark = encode_mark(Token(5), marker, "topic", 3);
        let verify = encode_ask(Token(6), &ask);
        let join_ask = Ask::Add {
            id: "tx".into(),
            producer: Producer { id: 9, epoch: 2 },
            places: vec![("topic".into(), 3), ("b".into(), 0)],
        };
        let join = encode_ask(Token(7), &join_ask);

        assert!(TxnLinks::are_meant(&mark) && TxnLinks::are_meant(&verify));
        assert_eq!(
            decode_mark(&mark[1..]),
            Some((Token(5), marker, "topic", 3))
        );
        assert_eq!(decode_verify(&verify[1..]), Some((Token(6), ask)));
        assert!(TxnLinks::are_meant(&join));
        let join_at = encode_verify_at(Token(8), StreamId(40), &join);
        assert!(TxnLinks::are_meant(&join_at));
        let expected = (Token(8), join_ask.clone(), Some(StreamId(40)));
        assert_eq!(decode_request(&join_at), Some(expected));
        assert_eq!(decode_request(&join), Some((Token(7), join_ask, None)));
        for length in 1..28 {
            assert_eq!(decode_mark(&mark[1..length]), None, "{length}");
            assert_eq!(decode_request(&join_at[..length]), None, "{length}");
            assert_eq!(decode_verify(&verify[1..length]), None, "{length}");
            assert_eq!(decode_join(&join[1..length.min(24)]), None, "{length}");
        }
    }
}
