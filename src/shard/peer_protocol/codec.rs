//! Encodes and decodes `PeerMessage`.
//!
//! A frame starts with its `kind`. In a request or response the token follows, then the part index
//! except for transactions, then the body: big-endian fields, or JSON for share groups. The bodies
//! of replication, repair and Raft frames are defined by their modules, and are not copied here.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, TryGetError};

use super::backlogs::{
    put_backlogs, put_changes, put_queries, take_backlogs, take_changes, take_queries,
};
use super::request::{PeerRequest, PeerResponse};
use crate::message::{PartIndex, RequestId};
use crate::timers::Token;
use thalweg_base::ShardId;
use thalweg_base::limits::SUMMARY_BYTES_MAX;
use thalweg_cluster::Uuid;
use thalweg_cluster::slow_nodes::LatencyReport;
use thalweg_journal::{Generation, StreamId};
use thalweg_peers::kind::*;
use thalweg_replication::Frame;
use thalweg_txn::{Producer, TxnRequest};
use thalweg_wire::batch::Marker;

/// A message between the shards with the same number on two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Replication(Frame),
    /// An encoded repair message. A received one has exactly one piece.
    Repair(Vec<Bytes>),
    /// An encoded message of a relayed link. A received one has exactly one piece.
    Relayed {
        from: ShardId,
        to: ShardId,
        pieces: Vec<Bytes>,
    },
    /// An encoded message of the metadata quorum.
    Raft(Bytes),
    /// Announces that the sender now has the cluster's metadata.
    Joined,
    /// What the sender's console shares with the other nodes. Only a console decodes it.
    Summary(Bytes),
    /// What the sender has observed, for the controller.
    Latencies(Box<LatencyReport>),
    Request(RequestId, PeerRequest),
    Response(RequestId, PeerResponse),
}

/// A frame that no correct node sends. Its link is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedFrame;

impl From<TryGetError> for MalformedFrame {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

impl PeerMessage {
    /// Encodes the message as buffers to be sent in order.
    #[inline]
    pub fn encode(self) -> Vec<Bytes> {
        match self {
            Self::Replication(frame) => frame.encode(),
            Self::Repair(mut pieces) => {
                pieces.insert(0, Bytes::from_static(&[REPAIR]));
                pieces
            }
            Self::Relayed {
                from,
                to,
                mut pieces,
            } => {
                let header = [&[RELAYED][..], &from.0.to_be_bytes(), &to.0.to_be_bytes()];
                pieces.insert(0, header.concat().into());
                pieces
            }
            Self::Raft(message) => vec![Bytes::from_static(&[RAFT]), message],
            Self::Joined => vec![Bytes::from_static(&[JOINED])],
            Self::Summary(summary) => vec![Bytes::from_static(&[SUMMARY]), summary],
            Self::Latencies(it) => vec![Bytes::from_static(&[LATENCIES]), it.encode().into()],
            Self::Request(id, request) => vec![encode_request(id, &request).into()],
            Self::Response(id, response) => vec![encode_response(id, &response).into()],
        }
    }

    /// Decodes a frame, given without its length prefix.
    pub fn decode(frame: &Bytes) -> Result<Self, MalformedFrame> {
        let body = &mut &frame[..];
        let kind = body.try_get_u8()?;
        Ok(match kind {
            ..=REPLICATION_MAX => Self::Replication(Frame::decode(frame).ok_or(MalformedFrame)?),
            REPAIR => Self::Repair(vec![frame.slice(1..)]),
            RELAYED => Self::Relayed {
                from: ShardId(body.try_get_u16()?),
                to: ShardId(body.try_get_u16()?),
                pieces: vec![frame.slice(frame.len() - body.len()..)],
            },
            RAFT => Self::Raft(frame.slice(1..)),
            JOINED => Self::Joined,
            LATENCIES => Self::Latencies(LatencyReport::decode(body).ok_or(MalformedFrame)?.into()),
            SUMMARY if body.len() > SUMMARY_BYTES_MAX.as_usize() => return Err(MalformedFrame),
            SUMMARY => Self::Summary(frame.slice(1..)),
            BALANCE_RESPONSE | MARKER_WRITTEN | VERIFIED | SHARE_RESPONSE | BACKLOGS_RESPONSE
            | CHANGES_RESPONSE => {
                Self::Response(take_id(kind, body)?, decode_response(kind, body)?)
            }
            _ => Self::Request(take_id(kind, body)?, decode_request(kind, body)?),
        })
    }
}

fn has_part_index(kind: u8) -> bool {
    kind >= SHARE_REQUEST
}

fn header(kind: u8, id: RequestId) -> Vec<u8> {
    let (token, part) = id;
    let mut frame = vec![kind];
    frame.put_u64(token.0);
    if has_part_index(kind) {
        frame.put_u32(part.0);
    }
    frame
}

fn take_id(kind: u8, body: &mut &[u8]) -> Result<RequestId, MalformedFrame> {
    let token = Token(body.try_get_u64()?);
    let part = has_part_index(kind).then(|| body.try_get_u32());
    Ok((token, PartIndex(part.unwrap_or(Ok(0))?)))
}

fn encode_request(id: RequestId, request: &PeerRequest) -> Vec<u8> {
    match request {
        PeerRequest::WriteMarker {
            topic,
            partition,
            marker,
        } => {
            let mut frame = header(WRITE_MARKER, id);
            frame.put_i64(marker.producer_id);
            frame.put_i16(marker.producer_epoch);
            frame.put_u8(u8::from(marker.commits));
            frame.put_i32(marker.coordinator_epoch);
            frame.put_u32(*partition);
            frame.put_slice(topic.as_bytes());
            frame
        }
        PeerRequest::Verify { request, newest } => {
            let inner = encode_verification(id, request);
            match newest {
                Some(newest) => {
                    [&header(VERIFY_AT, id)[..], &newest.0.to_be_bytes(), &inner].concat()
                }
                None => inner,
            }
        }
        PeerRequest::Balance(request) => with_json(header(BALANCE, id), request),
        PeerRequest::Share(request) => with_json(header(SHARE_REQUEST, id), request),
        PeerRequest::DeadLetters {
            topic,
            partition,
            batch,
        } => {
            let mut frame = header(DEAD_LETTERS, id);
            frame.put_u128(topic.as_u128());
            frame.put_u32(*partition);
            frame.put_slice(batch);
            frame
        }
        PeerRequest::EndOffsets(partitions) => with_json(header(END_OFFSETS, id), partitions),
        PeerRequest::Backlogs(shard, queries) => put_queries(header(BACKLOGS, id), *shard, queries),
        PeerRequest::Changes(shard, since) => {
            let mut frame = header(CHANGES, id);
            frame.put_u16(shard.0);
            frame.put_u64(since.0);
            frame
        }
    }
}

fn decode_request(kind: u8, mut body: &[u8]) -> Result<PeerRequest, MalformedFrame> {
    Ok(match kind {
        WRITE_MARKER => PeerRequest::WriteMarker {
            marker: Marker {
                producer_id: body.try_get_i64()?,
                producer_epoch: body.try_get_i16()?,
                commits: body.try_get_u8()? == 1,
                coordinator_epoch: body.try_get_i32()?,
            },
            partition: u32::try_from(body.try_get_i32()?).or(Err(MalformedFrame))?,
            topic: text(body)?,
        },
        VERIFY | ADD_PARTITIONS => PeerRequest::Verify {
            request: decode_verification(kind, body)?,
            newest: None,
        },
        VERIFY_AT => {
            let newest = Some(StreamId(body.try_get_u64()?));
            let (kind, _token) = (body.try_get_u8()?, body.try_get_u64()?);
            let request = decode_verification(kind, body)?;
            PeerRequest::Verify { request, newest }
        }
        BALANCE => PeerRequest::Balance(json(body)?),
        SHARE_REQUEST => PeerRequest::Share(json(body)?),
        DEAD_LETTERS => PeerRequest::DeadLetters {
            topic: Uuid::from_u128(body.try_get_u128()?),
            partition: body.try_get_u32()?,
            batch: Bytes::copy_from_slice(body),
        },
        END_OFFSETS => PeerRequest::EndOffsets(json(body)?),
        BACKLOGS => {
            let (shard, queries) = take_queries(body)?;
            PeerRequest::Backlogs(shard, queries)
        }
        CHANGES => {
            let shard = ShardId(body.try_get_u16()?);
            PeerRequest::Changes(shard, Generation(body.try_get_u64()?))
        }
        _ => return Err(MalformedFrame),
    })
}

fn encode_verification(request_id: RequestId, request: &TxnRequest) -> Vec<u8> {
    let start = |kind, producer: &Producer| {
        let mut frame = header(kind, request_id);
        frame.put_i64(producer.id);
        frame.put_i16(producer.epoch);
        frame
    };
    match request {
        TxnRequest::Verify {
            id,
            producer,
            place,
        } => {
            let mut frame = start(VERIFY, producer);
            frame.put_i32(place.1);
            put_text(&mut frame, id);
            frame.put_slice(place.0.as_bytes());
            frame
        }
        TxnRequest::Add {
            id,
            producer,
            places,
        } => {
            let mut frame = start(ADD_PARTITIONS, producer);
            put_text(&mut frame, id);
            for (topic, index) in places {
                frame.put_i32(*index);
                put_text(&mut frame, topic);
            }
            frame
        }
        _ => unreachable!("{request:?} is not a partition leader's request"),
    }
}

fn decode_verification(kind: u8, mut body: &[u8]) -> Result<TxnRequest, MalformedFrame> {
    let producer = Producer {
        id: body.try_get_i64()?,
        epoch: body.try_get_i16()?,
    };
    match kind {
        VERIFY => {
            let index = body.try_get_i32()?;
            Ok(TxnRequest::Verify {
                id: take_text(&mut body)?,
                producer,
                place: (text(body)?, index),
            })
        }
        ADD_PARTITIONS => {
            let id = take_text(&mut body)?;
            let mut places = Vec::new();
            while !body.is_empty() {
                let index = body.try_get_i32()?;
                places.push((take_text(&mut body)?, index));
            }
            Ok(TxnRequest::Add {
                id,
                producer,
                places,
            })
        }
        _ => Err(MalformedFrame),
    }
}

fn encode_response(id: RequestId, response: &PeerResponse) -> Vec<u8> {
    let (mut frame, code) = match response {
        PeerResponse::MarkerWritten { is_done } => (header(MARKER_WRITTEN, id), u8::from(*is_done)),
        PeerResponse::Verified(code) => (header(VERIFIED, id), *code),
        PeerResponse::Balance(it) => return with_json(header(BALANCE_RESPONSE, id), it),
        PeerResponse::Share(response) => return with_json(header(SHARE_RESPONSE, id), response),
        PeerResponse::Backlogs(all) => return put_backlogs(header(BACKLOGS_RESPONSE, id), all),
        PeerResponse::Changes(changes) => {
            return put_changes(header(CHANGES_RESPONSE, id), changes.as_ref());
        }
    };
    frame.put_u8(code);
    frame
}

fn decode_response(kind: u8, mut body: &[u8]) -> Result<PeerResponse, MalformedFrame> {
    Ok(match kind {
        MARKER_WRITTEN => PeerResponse::MarkerWritten {
            is_done: body.try_get_u8()? == 1,
        },
        VERIFIED => PeerResponse::Verified(body.try_get_u8()?),
        BACKLOGS_RESPONSE => PeerResponse::Backlogs(take_backlogs(body)?),
        CHANGES_RESPONSE => PeerResponse::Changes(take_changes(body)?),
        BALANCE_RESPONSE => PeerResponse::Balance(json(body)?),
        _ => PeerResponse::Share(json(body)?),
    })
}

fn with_json(mut frame: Vec<u8>, body: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_writer(&mut frame, body).expect("share messages are representable in JSON");
    frame
}

fn json<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, MalformedFrame> {
    serde_json::from_slice(body).or(Err(MalformedFrame))
}

fn put_text(frame: &mut Vec<u8>, text: &str) {
    frame.put_u32(text.len() as u32);
    frame.put_slice(text.as_bytes());
}

fn take_text(body: &mut &[u8]) -> Result<Arc<str>, MalformedFrame> {
    let length = body.try_get_u32()? as usize;
    text(body.split_off(..length).ok_or(MalformedFrame)?)
}

fn text(bytes: &[u8]) -> Result<Arc<str>, MalformedFrame> {
    str::from_utf8(bytes).map(Arc::from).or(Err(MalformedFrame))
}
