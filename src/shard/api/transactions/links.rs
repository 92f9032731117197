//! Traffic between transaction coordinators and partition leaders, local or remote. Coordinators
//! send transaction markers (Kafka's WriteTxnMarkers). Leaders verify that a partition is in a
//! transaction, or add it (AddPartitionsToTxn, KIP-890).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::connection::peer_frames::PeerFrameType;
use crate::coordinator::transactions::is_marker_done;
use crate::partitions::unverified::VerificationError;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::{PartitionLocation, REPAIR_VERSION};
use thalweg_journal::StreamId;
use thalweg_log::{Appended, LogError};
use thalweg_txn::{Producer, TRANSACTIONS_TOPIC, TxnError, TxnMarker, TxnRequest, TxnResponse};
use thalweg_wire::batch::Marker;

use crate::api::produce::forwarded;
use crate::api::shares::links::ShareLinks;
use crate::machine::Shard;
use crate::message::{Message, PartIndex, PeerReply, ProducePart};
use crate::timers::Token;

/// The frame types of the requests and their responses.
const WRITE_MARKER: u8 = PeerFrameType::WriteMarker as u8;
const MARKER_WRITTEN: u8 = PeerFrameType::MarkerWritten as u8;
const VERIFY: u8 = PeerFrameType::Verify as u8;
const VERIFIED: u8 = PeerFrameType::Verified as u8;
/// The frame type that adds partitions; its response is `VERIFIED`. Supported from
/// `EPOCH_BUMP_VERSION` on.
const ADD_PARTITIONS: u8 = PeerFrameType::Join as u8;
/// The frame type that wraps a `VERIFY` or `ADD_PARTITIONS` frame with a token and the newest
/// stream it refers to. Supported from `REPAIR_VERSION` on.
const VERIFY_AT: u8 = PeerFrameType::VerifyAt as u8;

/// In-flight transaction requests between this shard and the same shard on other nodes.
#[derive(Debug, Default)]
pub struct TxnLinks {
    /// Outgoing requests and their destination nodes.
    pub(super) sent: BTreeMap<Token, NodeId>,
    /// Requests that shard 0 relays for another shard, with that shard's token.
    pub(super) relayed: BTreeMap<Token, (ShardId, Token)>,
    /// Incoming requests, each with the sender and its token.
    received: BTreeMap<Token, (NodeId, Token)>,
}

/// Returns true for transaction, share and forwarded produce frames, as opposed to replication.
pub fn is_coordinator_frame(frame: &[u8]) -> bool {
    TxnLinks::handles(frame) || ShareLinks::handles(frame) || forwarded::is_forwarded(frame)
}

impl TxnLinks {
    pub fn handles(frame: &[u8]) -> bool {
        matches!(
            frame.first(),
            Some(&(WRITE_MARKER..=ADD_PARTITIONS | VERIFY_AT))
        )
    }
}

impl Shard {
    /// Sends a transaction marker from this shard's coordinator to the partition's leader.
    pub(crate) fn send_txn_marker(&mut self, token: Token, pending: &TxnMarker) {
        let Some(known) = self.metadata.known() else {
            return;
        };
        let (topic, index) = (&pending.place.0, pending.place.1);
        let found = u32::try_from(index).ok();
        let Some(found) = found.and_then(|index| known.partition(topic, index)) else {
            // The topic was deleted, since `on_txn_request` admits only known partitions.
            self.transactions
                .on_marker_result(token, true, &mut self.turn);
            return;
        };
        let home = known.partition(TRANSACTIONS_TOPIC, pending.partition);
        let marker = Marker {
            producer_id: pending.producer.id,
            producer_epoch: pending.producer.epoch,
            commits: pending.commits,
            coordinator_epoch: home.map_or(0, |home| self.metadata.epoch_of(home).0),
        };
        if self.metadata.is_led_here(found) {
            return self.write_txn_marker(token, found, marker);
        }
        let frame = encode_marker(token, marker, topic, index);
        self.send_to_partition_leader(found, token, frame);
    }

    /// Sends a request to a partition's leader. Always results in a call to `on_txn_peer_reply`.
    fn send_to_partition_leader(&mut self, place: PartitionLocation, token: Token, frame: Bytes) {
        let known = self.metadata.known();
        match known.and_then(|known| known.leader_of(place)) {
            Some((leader, _)) => self.send_request(leader, token, frame),
            None => self.on_txn_peer_reply(token, PeerReply::Unreachable),
        }
    }

    /// Writes a transaction marker (a COMMIT or ABORT control batch) to a partition led by this
    /// node.
    fn write_txn_marker(&mut self, token: Token, place: PartitionLocation, marker: Marker) {
        let Ok(batch) = marker.batch(self.turn.now.wall.0) else {
            return;
        };
        let parts = vec![ProducePart {
            place: PartIndex(0),
            stream: place.stream,
            batch,
            unverified: None,
        }];
        self.turn
            .send(place.shard, Message::internal_produce(token, parts));
    }

    /// Dispatches the append result of a broker-generated batch to the component that wrote it.
    pub(crate) fn on_internal_append(
        &mut self,
        token: Token,
        parts: Vec<(PartIndex, Result<Appended, LogError>)>,
    ) {
        let first = parts.into_iter().next();
        let outcome = first.map_or(Err(LogError::UnknownPartition), |(_, it)| it);
        let result = outcome.map(|_| ());
        let turn = &mut self.turn;
        if self.coordinator.awaits(token) {
            self.coordinator.on_appended(token, result, turn);
        } else if self.transactions.awaits(token) {
            self.transactions.on_appended(token, result, turn);
        } else if self.shares.awaits(token) {
            self.shares.on_appended(token, result, turn);
        } else if !(self.transactions).on_marker_result(token, is_marker_done(result), turn)
            && !self.on_dlq_appended(token, result)
        {
            self.respond_to_peer(token, MARKER_WRITTEN, u8::from(is_marker_done(result)));
        }
    }

    /// Sends a partition's verification request to the transaction coordinator (KIP-890). `newest`
    /// is the most recently created of the partitions in the request.
    pub(crate) fn verify_txn_partition(
        &mut self,
        token: Token,
        request: TxnRequest,
        newest: StreamId,
    ) {
        let id = request.id().map_or("", |id| id);
        let home = self.coordinator_partition(TRANSACTIONS_TOPIC, id);
        let Some(home) = home.filter(|home| !self.is_superseded(*home, &request, newest)) else {
            return (self.owner).verified(
                token,
                Err(VerificationError::Unavailable),
                &mut self.turn,
            );
        };
        if self.metadata.is_led_here(home) {
            let coordinator = (home.shard, home.partition);
            return self.send_to_txn_coordinator(
                (token, PartIndex(0)),
                coordinator,
                request,
                Some(newest),
            );
        }
        let mut frame = encode_request(token, &request);
        let known = self.metadata.known();
        if known.is_some_and(|known| known.metadata_version() >= REPAIR_VERSION) {
            frame = encode_verify_at(token, newest, &frame);
        }
        self.send_to_partition_leader(home, token, frame);
    }

    /// Returns true if the partition has a marker with a higher coordinator epoch than this shard's
    /// metadata shows. The deposed coordinator may still consider the ended transaction open.
    /// `TxnRequest::Add` needs no such check, as its markers fence the producer epoch.
    fn is_superseded(
        &self,
        home: PartitionLocation,
        request: &TxnRequest,
        stream: StreamId,
    ) -> bool {
        let (TxnRequest::Verify { producer, .. }, Some(_)) = (request, &self.nodes) else {
            return false;
        };
        let last = self.owner.partitions.coordinator_epoch(stream, producer.id);
        last.is_some_and(|last| last > self.metadata.epoch_of(home))
    }

    /// Passes a verification result to the local partition or the peer that requested it.
    pub(crate) fn on_txn_verified(&mut self, token: Token, response: TxnResponse) {
        let result = match response {
            TxnResponse::Done(Ok(())) => Ok(()),
            TxnResponse::Done(Err(TxnError::Fenced)) => Err(VerificationError::Fenced),
            TxnResponse::Done(Err(TxnError::InvalidState)) => {
                Err(VerificationError::NotInTransaction)
            }
            TxnResponse::Done(Err(TxnError::InvalidMapping)) => {
                Err(VerificationError::InvalidMapping)
            }
            _ => Err(VerificationError::Unavailable),
        };
        if !self.respond_to_peer(token, VERIFIED, VerificationError::encode(result)) {
            self.owner.verified(token, result, &mut self.turn);
        }
    }

    /// Sends a response if `token` belongs to a peer's request. Returns false otherwise.
    fn respond_to_peer(&mut self, token: Token, kind: u8, response: u8) -> bool {
        let Some(nodes) = &mut self.nodes else {
            return false;
        };
        let Some((node, origin)) = nodes.txn_links.received.remove(&token) else {
            return false;
        };
        let mut frame = vec![kind];
        frame.put_u64(origin.0);
        frame.put_u8(response);
        let now = self.turn.now.ticks;
        nodes.peers.send_to(node, vec![frame.into()], now);
        true
    }

    /// Handles lost links and incoming coordinator frames. Disconnects a peer on a malformed frame.
    pub(crate) fn on_coordinator_frames(
        &mut self,
        lost: Vec<NodeId>,
        frames: Vec<(NodeId, Bytes)>,
    ) {
        for node in lost {
            self.txn_link_lost(node);
            self.share_link_lost(node);
        }
        for (node, frame) in frames {
            let is_valid = match &frame {
                shares if ShareLinks::handles(shares) => self.on_share_frame(node, shares),
                batch if forwarded::is_forwarded(batch) => self.refuse_forwarded(node, batch),
                other => self.on_txn_frame(node, other),
            };
            if !is_valid && let Some(nodes) = &mut self.nodes {
                nodes.peers.disconnect(node);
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
    fn on_txn_frame(&mut self, from: NodeId, frame: &[u8]) -> bool {
        let Some((&kind, mut rest)) = frame.split_first() else {
            return false;
        };
        match kind {
            WRITE_MARKER => return self.on_peer_marker(from, rest).is_some(),
            VERIFY | ADD_PARTITIONS | VERIFY_AT => {
                return self.on_peer_verification(from, frame).is_some();
            }
            _ => {}
        }
        let (Ok(token), Ok(response)) = (rest.try_get_u64(), rest.try_get_u8()) else {
            return false;
        };
        let token = Token(token);
        let links = self.nodes.as_mut().map(|nodes| &mut nodes.txn_links);
        // The request may already have been failed.
        if links.is_some_and(|links| links.sent.remove(&token) == Some(from)) {
            let is_done = response == 1;
            let reply = match kind {
                MARKER_WRITTEN => PeerReply::Marked { is_done },
                _ => PeerReply::Verified(response),
            };
            self.on_txn_peer_reply(token, reply);
        }
        true
    }

    /// Registers a peer's request and returns the local token for it.
    fn track_peer_request(&mut self, from: NodeId, origin: Token) -> Token {
        let token = self.turn.next_token();
        if let Some(nodes) = &mut self.nodes {
            nodes.txn_links.received.insert(token, (from, origin));
        }
        token
    }

    fn on_peer_marker(&mut self, from: NodeId, frame: &[u8]) -> Option<()> {
        let (origin, marker, topic, index) = decode_marker(frame)?;
        let token = self.track_peer_request(from, origin);
        let known = self.metadata.known();
        let found = known.and_then(|known| known.partition(topic, index));
        match found.filter(|place| self.metadata.is_led_here(*place)) {
            Some(place) => self.write_txn_marker(token, place, marker),
            // The two nodes' metadata disagree about the leader.
            None => {
                self.respond_to_peer(token, MARKER_WRITTEN, 0);
            }
        }
        Some(())
    }

    fn on_peer_verification(&mut self, from: NodeId, frame: &[u8]) -> Option<()> {
        let (origin, request, newest) = decode_request(frame)?;
        let token = self.track_peer_request(from, origin);
        let id = request.id().map_or("", |id| id);
        match self.local_coordinator(TRANSACTIONS_TOPIC, id) {
            Ok(coordinator) => {
                self.send_to_txn_coordinator((token, PartIndex(0)), coordinator, request, newest)
            }
            Err(_) => {
                self.respond_to_peer(
                    token,
                    VERIFIED,
                    VerificationError::encode(Err(VerificationError::Unavailable)),
                );
            }
        }
        Some(())
    }

    /// Fails the transaction requests in flight to a node whose link was lost.
    fn txn_link_lost(&mut self, to: NodeId) {
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        let sent = nodes.txn_links.sent.extract_if(.., |_, node| *node == to);
        let lost: Vec<Token> = sent.map(|(token, _)| token).collect();
        for token in lost {
            self.on_txn_peer_reply(token, PeerReply::Unreachable);
        }
    }
}

fn encode_marker(token: Token, marker: Marker, topic: &str, index: i32) -> Bytes {
    let mut frame = vec![WRITE_MARKER];
    frame.put_u64(token.0);
    frame.put_i64(marker.producer_id);
    frame.put_i16(marker.producer_epoch);
    frame.put_u8(u8::from(marker.commits));
    frame.put_i32(marker.coordinator_epoch);
    frame.put_i32(index);
    frame.put_slice(topic.as_bytes());
    frame.into()
}

/// Decodes the body of a `WRITE_MARKER` frame.
fn decode_marker(mut frame: &[u8]) -> Option<(Token, Marker, &str, u32)> {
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

/// Encodes a partition leader's `TxnRequest::Verify` or `TxnRequest::Add`.
fn encode_request(token: Token, request: &TxnRequest) -> Bytes {
    let mut frame = Vec::new();
    match request {
        TxnRequest::Verify {
            id,
            producer,
            place,
        } => {
            put_header(&mut frame, VERIFY, token, *producer);
            frame.put_i32(place.1);
            frame.put_u32(id.len() as u32);
            frame.put_slice(id.as_bytes());
            frame.put_slice(place.0.as_bytes());
        }
        TxnRequest::Add {
            id,
            producer,
            places,
        } => {
            put_header(&mut frame, ADD_PARTITIONS, token, *producer);
            put_text(&mut frame, id);
            for (topic, index) in places {
                frame.put_i32(*index);
                put_text(&mut frame, topic);
            }
        }
        _ => unreachable!("{request:?} is not a partition leader's request"),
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

/// Decodes a `VERIFY` or `ADD_PARTITIONS` frame, alone or within a `VERIFY_AT`.
fn decode_request(mut frame: &[u8]) -> Option<(Token, TxnRequest, Option<StreamId>)> {
    let mut kind = frame.try_get_u8().ok()?;
    let mut outer = None;
    if kind == VERIFY_AT {
        let token = Token(frame.try_get_u64().ok()?);
        outer = Some((token, StreamId(frame.try_get_u64().ok()?)));
        kind = frame.try_get_u8().ok()?;
    }
    let (inner, request) = match kind {
        VERIFY => decode_verify(frame)?,
        ADD_PARTITIONS => decode_add(frame)?,
        _ => return None,
    };
    let (token, newest) = outer.unzip();
    Some((token.unwrap_or(inner), request, newest))
}

fn put_header(frame: &mut Vec<u8>, kind: u8, token: Token, producer: Producer) {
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

fn decode_add(mut frame: &[u8]) -> Option<(Token, TxnRequest)> {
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
    let request = TxnRequest::Add {
        id,
        producer,
        places,
    };
    Some((token, request))
}

fn decode_verify(mut frame: &[u8]) -> Option<(Token, TxnRequest)> {
    let token = Token(frame.try_get_u64().ok()?);
    let producer = Producer {
        id: frame.try_get_i64().ok()?,
        epoch: frame.try_get_i16().ok()?,
    };
    let index = frame.try_get_i32().ok()?;
    let length = frame.try_get_u32().ok()? as usize;
    let (id, topic) = frame.split_at_checked(length)?;
    let request = TxnRequest::Verify {
        id: std::str::from_utf8(id).ok()?.into(),
        producer,
        place: (std::str::from_utf8(topic).ok()?.into(), index),
    };
    Some((token, request))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_requests_round_trip_and_truncated_frames_are_rejected() {
        let marker = Marker {
            producer_id: 9,
            producer_epoch: 2,
            commits: true,
            coordinator_epoch: 7,
        };
        let request = TxnRequest::Verify {
            id: "tx".into(),
            producer: Producer { id: 9, epoch: 2 },
            place: ("topic".into(), 3),
        };

        let mark = encode_marker(Token(5), marker, "topic", 3);
        let verify = encode_request(Token(6), &request);
        let add_request = TxnRequest::Add {
            id: "tx".into(),
            producer: Producer { id: 9, epoch: 2 },
            places: vec![("topic".into(), 3), ("b".into(), 0)],
        };
        let add = encode_request(Token(7), &add_request);

        assert!(TxnLinks::handles(&mark) && TxnLinks::handles(&verify));
        assert_eq!(
            decode_marker(&mark[1..]),
            Some((Token(5), marker, "topic", 3))
        );
        assert_eq!(decode_verify(&verify[1..]), Some((Token(6), request)));
        assert!(TxnLinks::handles(&add));
        let add_at = encode_verify_at(Token(8), StreamId(40), &add);
        assert!(TxnLinks::handles(&add_at));
        let expected = (Token(8), add_request.clone(), Some(StreamId(40)));
        assert_eq!(decode_request(&add_at), Some(expected));
        assert_eq!(decode_request(&add), Some((Token(7), add_request, None)));
        for length in 1..28 {
            assert_eq!(decode_marker(&mark[1..length]), None, "{length}");
            assert_eq!(decode_request(&add_at[..length]), None, "{length}");
            assert_eq!(decode_verify(&verify[1..length]), None, "{length}");
            assert_eq!(decode_add(&add[1..length.min(24)]), None, "{length}");
        }
    }
}
