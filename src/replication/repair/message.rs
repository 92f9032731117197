//! The two messages of a repair: the kind u8, then little-endian fields.

use bytes::Bytes;

use crate::frame::{offset, read_epochs, write_epochs};
use thalweg_cluster::quorum::{In, Out};
use thalweg_journal::{Entry, EntryHead, Slice, StreamId};
use thalweg_log::{Aborted, CompactionState, History, Offset};

const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;

/// A request for a partition's batches, from the one that contains `from` up to `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// Matches the response to the request.
    pub id: u64,
    pub stream: StreamId,
    pub from: Offset,
    pub until: Offset,
}

/// A replica's response to a repair request: its log state and its batches in the range.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The replica's offsets and leader epochs, excluding any lost tail.
    pub history: History,
    pub high_watermark: Offset,
    /// Whether the replica sees itself in the ISR or ELR, and has lost no entry headers of the
    /// partition.
    pub is_complete: bool,
    pub compaction: CompactionState,
    /// Consecutive batches, with a gap marker where this copy is damaged too. Empty if the replica
    /// does not have the offsets.
    pub batches: Vec<Slice>,
}

#[derive(Clone, Debug)]
pub enum Message {
    Request(Request),
    /// The response to a request. `offer` is `None` if the replica is starting or its disk has
    /// failed.
    Response {
        id: u64,
        offer: Option<Offer>,
    },
}

impl Message {
    /// Encodes the message as buffers to be sent in order.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Out::default();
        let mut payloads = Vec::new();
        match self {
            Self::Request(request) => {
                out.u8(REQUEST);
                out.u64(request.id);
                out.u64(request.stream.0);
                out.u64(request.from.0 as u64);
                out.u64(request.until.0 as u64);
            }
            Self::Response { id, offer } => {
                out.u8(RESPONSE);
                out.u64(*id);
                if let Some(offer) = offer {
                    write_offer(offer, &mut out);
                    let batches = offer.batches.iter().filter(|it| !it.payload.is_empty());
                    payloads.extend(batches.map(|batch| batch.payload.clone()));
                }
            }
        }
        std::iter::once(out.0.into()).chain(payloads).collect()
    }

    /// Decodes a message. Returns `None` if it is malformed, or a batch fails its checksum.
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let mut bytes = In(frame);
        let (kind, id) = (bytes.u8()?, bytes.u64()?);
        let message = match kind {
            REQUEST => Self::Request(Request {
                id,
                stream: StreamId(bytes.u64()?),
                from: offset(&mut bytes)?,
                until: offset(&mut bytes)?,
            }),
            RESPONSE if bytes.end().is_some() => Self::Response { id, offer: None },
            RESPONSE => {
                let offer = Some(read_offer(frame, &mut bytes)?);
                Self::Response { id, offer }
            }
            _ => return None,
        };
        bytes.end().map(|()| message)
    }
}

fn write_offer(offer: &Offer, out: &mut Out) {
    let history = &offer.history;
    out.u64(history.stream.0);
    for offset in [history.start, history.end, offer.high_watermark] {
        out.u64(offset.0 as u64);
    }
    out.u8(offer.is_complete.into());
    let newest = &history.epochs[history.epochs.len().saturating_sub(u16::MAX.into())..];
    out.u16(newest.len() as u16);
    write_epochs(newest, out);
    write_compaction(&offer.compaction, out);
    let rows: Vec<u8> = offer.batches.iter().flat_map(Entry::row_of).collect();
    out.bytes(&rows);
}

fn read_offer(frame: &Bytes, bytes: &mut In<'_>) -> Option<Offer> {
    let stream = StreamId(bytes.u64()?);
    let (start, end, high_watermark) = (offset(bytes)?, offset(bytes)?, offset(bytes)?);
    let (is_complete, count) = (bytes.u8()? != 0, bytes.u16()?);
    let epochs = read_epochs(count, bytes)?;
    let compaction = read_compaction(bytes)?;
    let mut batches: Vec<Slice> = Vec::new();
    for row in bytes.bytes()?.chunks(Entry::ROW_BYTES) {
        let payload = bytes.0.split_off(..Entry::payload_bytes(row)?)?;
        let entry = Entry::received(row, payload)?;
        let follows = batches.last().is_none_or(|it| it.head.end() == entry.first);
        if entry.stream != stream || entry.first.0 < 0 || !follows {
            return None;
        }
        let head = EntryHead {
            stream,
            first: entry.first,
            term: entry.term,
            count: entry.count,
            time_max: entry.time_max,
            note: entry.note,
            length: payload.len() as u32,
        };
        let payload = frame.slice_ref(payload);
        batches.push(Slice { head, payload });
    }
    let history = History {
        stream,
        start,
        end,
        epochs,
    };
    (start <= end).then_some(Offer {
        history,
        high_watermark,
        is_complete,
        compaction,
        batches,
    })
}

fn write_compaction(state: &CompactionState, out: &mut Out) {
    out.u64(state.until.0 as u64);
    out.u64(state.forgotten.0 as u64);
    out.u8(state.aborted.is_some().into());
    let aborted = state.aborted.as_deref().unwrap_or_default();
    out.u32(aborted.len() as u32);
    for one in aborted {
        for number in [one.producer, one.first.0, one.last.0] {
            out.u64(number as u64);
        }
    }
}

fn read_compaction(bytes: &mut In<'_>) -> Option<CompactionState> {
    let (until, forgotten) = (offset(bytes)?, offset(bytes)?);
    let (is_known, count) = (bytes.u8()? != 0, bytes.u32()?);
    let aborted = (0..count).map(|_| {
        Some(Aborted {
            producer: bytes.u64()? as i64,
            first: offset(bytes)?,
            last: offset(bytes)?,
        })
    });
    let aborted = aborted.collect::<Option<Vec<_>>>()?;
    Some(CompactionState {
        until,
        forgotten,
        aborted: is_known.then_some(aborted),
    })
}

#[cfg(test)]
mod tests {
    use super::super::choice::tests::offer;
    use super::*;
    use thalweg_base::random::Random;

    fn messages() -> [Message; 3] {
        let request = Request {
            id: 7,
            stream: StreamId(16),
            from: Offset(3),
            until: Offset(9),
        };
        let offer = Some(offer(&[(1, 0), (4, 5)], 9, 3..7));
        [
            Message::Request(request),
            Message::Response { id: 7, offer: None },
            Message::Response { id: 7, offer },
        ]
    }

    #[test]
    fn messages_round_trip_and_corrupt_ones_never_panic() {
        let mut random = Random::with_seed(3);
        for message in messages() {
            let bytes = message.encode().concat();

            let decoded = Message::decode(&bytes.clone().into());

            assert_eq!(format!("{decoded:?}"), format!("{:?}", Some(message)));
            for _ in 0..2_000 {
                let mut changed = bytes.clone();
                random.corrupt(&mut changed);
                let _ = Message::decode(&changed.into());
            }
        }
    }

    #[test]
    fn a_batch_corrupted_in_transit_is_rejected() {
        let [.., response] = messages();
        let mut bytes = response.encode().concat();

        *bytes.last_mut().expect("a payload") ^= 1;

        assert!(Message::decode(&bytes.into()).is_none());
    }
}
