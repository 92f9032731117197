//! The messages of the replication protocol: a kind u8, then little-endian fields.

use bytes::Bytes;

use thalweg_cluster::SetId;
use thalweg_cluster::quorum::{In, Out};
use thalweg_journal::{Entry, Sequence, StreamId};
use thalweg_log::{History, LeaderEpoch, Offset, RefillStart};

/// Maximum partition histories (offsets and leader epochs) per frame.
pub const HISTORIES_MAX: usize = 2_000;

/// The kind bytes of the frames with one form. The peer protocol reserves 1 to 63 for this module.
const TRUNCATE: u8 = 3;
const CONFIRMED: u8 = 5;
const REFUSED: u8 = 6;
const COMMITTED: u8 = 7;
/// The kind bytes of the frames that metadata version 8 extended: the old form, then the new.
const BEGIN: [u8; 2] = [1, 10];
const HOLDS: [u8; 2] = [2, 9];
const ENTRIES: [u8; 2] = [4, 8];
/// The kind bytes of the frames of metadata version 9. The first is followed by an `Entries` frame.
const RELAXED_ENTRIES: u8 = 11;
const BUFFERED: u8 = 12;
/// The kind bytes of the frames of metadata version 13.
const EARLIER: u8 = 20;
const REFILLS: u8 = 21;
const UNPROVEN: u8 = 22;
const COMPACTED: u8 = 23;
/// The kind byte of the frame of metadata version 17.
const NEEDS_SPACE: u8 = 24;

/// A replication message. In each direction of a link, frames arrive in order and exactly once.
///
/// `version` is the sender's `Metadata::version`. A follower handles the frame only once its own is
/// at least as high. Release 0.5.0 omits it from `Begin` and `Holds` while a stored registration is
/// below metadata version 8, and then names no sets in `Entries` either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// From the leader: starts log reconciliation by requesting the follower's offsets and leader
    /// epochs for a set. `round` distinguishes the request from earlier ones.
    Begin {
        set: SetId,
        epoch: LeaderEpoch,
        round: u64,
        version: Option<u64>,
    },
    /// From the leader, which has none of the epochs that the follower has listed for these
    /// partitions: a request for those below the given offsets (KIP-279).
    Earlier(Round, Vec<(StreamId, Offset)>),
    /// From a follower, before its response to `Begin`: the compacted partitions whose records have
    /// all come from this leader, each with the `version` and `group` of the `Align` that began it.
    Refills(Round, Vec<(StreamId, RefillStart)>),
    /// From a follower, before its response to `Begin`: each `Partitions::bound_to_report`.
    Compacted(Round, Vec<(StreamId, Offset)>),
    /// From the leader, before `Align`: the partitions whose records the follower must set aside
    /// before it truncates them.
    Unproven(SetId, LeaderEpoch, Vec<StreamId>),
    /// The response to `Begin` or `Earlier`: offsets and the newest leader epochs per partition, in
    /// chunks. `is_last` marks the final chunk.
    Holds {
        set: SetId,
        epoch: LeaderEpoch,
        round: u64,
        version: Option<u64>,
        histories: Vec<History>,
        is_last: bool,
    },
    /// From the leader: a truncation request, with the log start and end offset per partition. The
    /// remaining records are committed once the write group `group` is. A log that is fetched
    /// again is listed twice, first with the end of the common records.
    Align {
        set: SetId,
        epoch: LeaderEpoch,
        version: u64,
        group: Sequence,
        ends: Vec<(StreamId, Offset, Offset)>,
    },
    /// From the leader: entries in the order of its journal.
    Entries(Entries),
    /// From the leader: entries whose flush no producer waits for. The follower may delay its
    /// write.
    RelaxedEntries(Entries),
    /// From a follower: the relaxed entries of this many frames would survive a process crash.
    Buffered { frames: u64 },
    /// From a follower: how many `Entries` frames of this link it has flushed or refused. It counts
    /// frames and not write groups, because a group may come in several frames.
    Confirmed { frames: u64 },
    /// From a follower: it has skipped entries of this set, or will. The leader must reconcile the
    /// logs again before a later `Confirmed` counts for the set.
    Refused { set: SetId, epoch: LeaderEpoch },
    /// From a follower whose disk is above its mark: the log start offsets that it needs.
    NeedsSpace(SetId, LeaderEpoch, Vec<(StreamId, Offset)>),
    /// From the leader: the set's high watermark, as a write group of the leader's journal.
    Committed {
        set: SetId,
        epoch: LeaderEpoch,
        group: Sequence,
    },
}

/// Identifies one log reconciliation of a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Round {
    pub set: SetId,
    pub epoch: LeaderEpoch,
    pub number: u64,
}

impl Round {
    pub(crate) fn new(set: SetId, epoch: LeaderEpoch, number: u64) -> Self {
        Self { set, epoch, number }
    }

    fn write(self, out: &mut Out, kinds: [u8; 2], version: Option<u64>) {
        let kind = kinds[usize::from(version.is_some())];
        head(out, kind, self.set, self.epoch);
        out.u64(self.number);
        version.into_iter().for_each(|version| out.u64(version));
    }
}

/// Journal entries for a follower. The payloads share the journal's buffers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    /// The entries become visible once this write group of the leader's journal is committed.
    pub group: Sequence,
    /// The leader's `Metadata::version`.
    pub version: u64,
    /// The replica set of each row, and then of each of `starts`, as the leader knows it.
    pub sets: Vec<SetRun>,
    /// New log start offsets.
    pub starts: Vec<(StreamId, Offset)>,
    /// The entry headers, of `Entry::ROW_BYTES` each.
    pub rows: Vec<u8>,
    /// The payloads in order. Adjacent payloads of a write group share one slice.
    pub payloads: Vec<Bytes>,
}

/// Consecutive rows or log start offsets of one replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetRun {
    pub set: SetId,
    pub epoch: LeaderEpoch,
    pub count: u32,
}

impl Entries {
    /// Names the set of the next `count` rows or log start offsets.
    pub(super) fn name_set(&mut self, set: SetId, epoch: LeaderEpoch, count: usize) {
        let count = count as u32;
        match self.sets.last_mut() {
            Some(last) if last.set == set => last.count += count,
            _ => self.sets.push(SetRun { set, epoch, count }),
        }
    }

    fn encode(&self, mut out: Out) -> Vec<Bytes> {
        out.u8(ENTRIES[usize::from(!self.sets.is_empty())]);
        out.u64(self.group.0);
        out.u64(self.version);
        if !self.sets.is_empty() {
            out.u32(self.sets.len() as u32);
        }
        for run in &self.sets {
            out.u32(run.set.0);
            out.u32(run.epoch.0 as u32);
            out.u32(run.count);
        }
        out.u32(self.starts.len() as u32);
        let starts = self.starts.iter();
        starts.for_each(|(stream, start)| write_offset(*stream, *start, &mut out));
        out.bytes(&self.rows);
        let payloads = self.payloads.iter().cloned();
        std::iter::once(out.0.into()).chain(payloads).collect()
    }

    fn decode(frame: &Bytes) -> Option<Self> {
        let mut bytes = In(frame);
        let names_sets = bytes.u8()? == ENTRIES[1];
        let (group, version) = (Sequence(bytes.u64()?), bytes.u64()?);
        let count = if names_sets { bytes.u32()? } else { 0 };
        let sets = (0..count).map(|_| {
            let (set, epoch) = (SetId(bytes.u32()?), LeaderEpoch(bytes.u32()? as i32));
            let count = bytes.u32()?;
            Some(SetRun { set, epoch, count })
        });
        let sets: Vec<SetRun> = sets.collect::<Option<_>>()?;
        let count = bytes.u32()?;
        let starts = (0..count).map(|_| Some((StreamId(bytes.u64()?), offset(&mut bytes)?)));
        let starts: Vec<_> = starts.collect::<Option<_>>()?;
        let rows = bytes.bytes()?.to_vec();
        let named: usize = sets.iter().map(|run| run.count as usize).sum();
        let is_valid = rows.len().is_multiple_of(Entry::ROW_BYTES)
            && (!names_sets || named == rows.len() / Entry::ROW_BYTES + starts.len());
        is_valid.then(|| Self {
            group,
            version,
            sets,
            starts,
            rows,
            payloads: vec![frame.slice(frame.len() - bytes.0.len()..)],
        })
    }
}

impl Frame {
    /// Encodes the frame as buffers to be sent in order.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Out::default();
        match self {
            Self::Begin { .. }
            | Self::Earlier(..)
            | Self::Refills(..)
            | Self::Compacted(..)
            | Self::Holds { .. }
            | Self::Align { .. } => self.encode_reconciliation(&mut out),
            Self::Unproven(set, epoch, streams) => {
                head(&mut out, UNPROVEN, *set, *epoch);
                write_list(streams, &mut out, |stream, out| out.u64(stream.0));
            }
            Self::NeedsSpace(set, epoch, starts) => {
                head(&mut out, NEEDS_SPACE, *set, *epoch);
                write_offsets(starts, &mut out);
            }
            Self::Entries(entries) => return entries.encode(out),
            Self::RelaxedEntries(entries) => {
                out.u8(RELAXED_ENTRIES);
                return entries.encode(out);
            }
            Self::Buffered { frames } => frame_count(&mut out, BUFFERED, *frames),
            Self::Confirmed { frames } => frame_count(&mut out, CONFIRMED, *frames),
            Self::Refused { set, epoch } => head(&mut out, REFUSED, *set, *epoch),
            Self::Committed { set, epoch, group } => {
                head(&mut out, COMMITTED, *set, *epoch);
                out.u64(group.0);
            }
        }
        vec![out.0.into()]
    }

    fn encode_reconciliation(&self, out: &mut Out) {
        match self {
            Self::Begin {
                set,
                epoch,
                round,
                version,
            } => Round::new(*set, *epoch, *round).write(out, BEGIN, *version),
            Self::Earlier(round, ends) | Self::Compacted(round, ends) => {
                let kind = match self {
                    Self::Earlier(..) => EARLIER,
                    _ => COMPACTED,
                };
                round.write(out, [kind; 2], None);
                write_offsets(ends, out);
            }
            Self::Refills(round, starts) => {
                round.write(out, [REFILLS; 2], None);
                write_list(starts, out, |(stream, start), out| {
                    out.u64(stream.0);
                    out.u64(start.version);
                    out.u64(start.group.0);
                });
            }
            Self::Holds {
                set,
                epoch,
                round,
                version,
                histories,
                is_last,
            } => {
                Round::new(*set, *epoch, *round).write(out, HOLDS, *version);
                out.u8(u8::from(*is_last));
                write_list(histories, out, write_history);
            }
            Self::Align {
                set,
                epoch,
                version,
                group,
                ends,
            } => {
                head(out, TRUNCATE, *set, *epoch);
                out.u64(*version);
                out.u64(group.0);
                write_list(ends, out, |(stream, start, end), out| {
                    write_offset(*stream, *start, out);
                    out.u64(end.0 as u64);
                });
            }
            _ => unreachable!("not a frame of log reconciliation: {self:?}"),
        }
    }

    /// Decodes a frame. Returns `None` if it is malformed.
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let mut bytes = In(frame);
        let kind = bytes.u8()?;
        if ENTRIES.contains(&kind) {
            return Entries::decode(frame).map(Self::Entries);
        }
        let frame = match kind {
            RELAXED_ENTRIES => return Entries::decode(&frame.slice(1..)).map(Self::RelaxedEntries),
            BUFFERED => Self::Buffered {
                frames: bytes.u64()?,
            },
            CONFIRMED => Self::Confirmed {
                frames: bytes.u64()?,
            },
            _ => decode_set_frame(kind, &mut bytes)?,
        };
        bytes.end()?;
        Some(frame)
    }
}

fn decode_set_frame(kind: u8, bytes: &mut In<'_>) -> Option<Frame> {
    let (set, epoch) = (SetId(bytes.u32()?), LeaderEpoch(bytes.u32()? as i32));
    Some(match kind {
        _ if BEGIN.contains(&kind) => Frame::Begin {
            set,
            epoch,
            round: bytes.u64()?,
            version: read_version(kind == BEGIN[1], bytes)?,
        },
        _ if HOLDS.contains(&kind) => Frame::Holds {
            set,
            epoch,
            round: bytes.u64()?,
            version: read_version(kind == HOLDS[1], bytes)?,
            is_last: bytes.u8()? != 0,
            histories: read_list(bytes, read_history)?,
        },
        EARLIER => Frame::Earlier(Round::new(set, epoch, bytes.u64()?), read_offsets(bytes)?),
        COMPACTED => Frame::Compacted(Round::new(set, epoch, bytes.u64()?), read_offsets(bytes)?),
        REFILLS => Frame::Refills(
            Round::new(set, epoch, bytes.u64()?),
            read_list(bytes, read_refill)?,
        ),
        UNPROVEN => Frame::Unproven(set, epoch, read_list(bytes, |it| it.u64().map(StreamId))?),
        TRUNCATE => Frame::Align {
            set,
            epoch,
            version: bytes.u64()?,
            group: Sequence(bytes.u64()?),
            ends: read_list(bytes, |it| {
                Some((StreamId(it.u64()?), offset(it)?, offset(it)?))
            })?,
        },
        NEEDS_SPACE => Frame::NeedsSpace(set, epoch, read_offsets(bytes)?),
        REFUSED => Frame::Refused { set, epoch },
        COMMITTED => Frame::Committed {
            set,
            epoch,
            group: Sequence(bytes.u64()?),
        },
        _ => return None,
    })
}

/// Reads the `version` field, which only the newer form of a frame has.
fn read_version(is_sent: bool, bytes: &mut In<'_>) -> Option<Option<u64>> {
    match is_sent {
        true => bytes.u64().map(Some),
        false => Some(None),
    }
}

fn write_list<T>(items: &[T], out: &mut Out, write: impl Fn(&T, &mut Out)) {
    out.u32(items.len() as u32);
    items.iter().for_each(|item| write(item, out));
}

fn read_list<T>(bytes: &mut In<'_>, read: impl Fn(&mut In<'_>) -> Option<T>) -> Option<Vec<T>> {
    (0..bytes.u32()?).map(|_| read(bytes)).collect()
}

fn write_offsets(offsets: &[(StreamId, Offset)], out: &mut Out) {
    write_list(offsets, out, |it, out| write_offset(it.0, it.1, out));
}

fn read_offsets(bytes: &mut In<'_>) -> Option<Vec<(StreamId, Offset)>> {
    read_list(bytes, |it| Some((StreamId(it.u64()?), offset(it)?)))
}

fn read_refill(bytes: &mut In<'_>) -> Option<(StreamId, RefillStart)> {
    let (stream, version) = (StreamId(bytes.u64()?), bytes.u64()?);
    let group = Sequence(bytes.u64()?);
    Some((stream, RefillStart { version, group }))
}

fn frame_count(out: &mut Out, kind: u8, frames: u64) {
    out.u8(kind);
    out.u64(frames);
}

fn head(out: &mut Out, kind: u8, set: SetId, epoch: LeaderEpoch) {
    out.u8(kind);
    out.u32(set.0);
    out.u32(epoch.0 as u32);
}

fn write_offset(stream: StreamId, offset: Offset, out: &mut Out) {
    out.u64(stream.0);
    out.u64(offset.0 as u64);
}

pub(super) fn offset(bytes: &mut In<'_>) -> Option<Offset> {
    i64::try_from(bytes.u64()?).ok().map(Offset)
}

fn write_history(history: &History, out: &mut Out) {
    write_offset(history.stream, history.start, out);
    out.u64(history.end.0 as u64);
    out.u8(u8::try_from(history.epochs.len()).expect("a follower lists only its newest epochs"));
    write_epochs(&history.epochs, out);
}

/// Writes leader epochs with their start offsets. The caller writes their count.
pub(super) fn write_epochs(epochs: &[(LeaderEpoch, Offset)], out: &mut Out) {
    for (epoch, start) in epochs {
        out.u32(epoch.0 as u32);
        out.u64(start.0 as u64);
    }
}

pub(super) fn read_epochs(count: u16, bytes: &mut In<'_>) -> Option<Vec<(LeaderEpoch, Offset)>> {
    let epochs = (0..count).map(|_| Some((LeaderEpoch(bytes.u32()? as i32), offset(bytes)?)));
    epochs.collect()
}

fn read_history(bytes: &mut In<'_>) -> Option<History> {
    let stream = StreamId(bytes.u64()?);
    let (start, end) = (offset(bytes)?, offset(bytes)?);
    let epochs = read_epochs(bytes.u8()?.into(), bytes)?;
    (start <= end).then_some(History {
        stream,
        start,
        end,
        epochs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;

    fn all(version: Option<u64>) -> Vec<Frame> {
        let (set, epoch) = (SetId(3), LeaderEpoch(9));
        let history = History {
            stream: StreamId(20),
            start: Offset(5),
            end: Offset(70),
            epochs: vec![(LeaderEpoch(1), Offset(5)), (LeaderEpoch(4), Offset(50))],
        };
        vec![
            Frame::Begin {
                set,
                epoch,
                round: 4,
                version,
            },
            Frame::Holds {
                set,
                epoch,
                round: 4,
                version,
                histories: vec![history.clone(), history],
                is_last: true,
            },
            Frame::Align {
                set,
                epoch,
                version: 5,
                group: Sequence(8),
                ends: vec![(StreamId(20), Offset(0), Offset(7))],
            },
            Frame::Entries(Entries {
                group: Sequence(8),
                version: 5,
                sets: Vec::from_iter(version.map(|_| SetRun {
                    set,
                    epoch,
                    count: 3,
                })),
                starts: vec![(StreamId(20), Offset(6))],
                rows: vec![7; 2 * Entry::ROW_BYTES],
                payloads: vec![Bytes::from_static(b"payload")],
            }),
            Frame::RelaxedEntries(Entries {
                payloads: vec![Bytes::new()],
                ..Entries::default()
            }),
            Frame::NeedsSpace(set, epoch, vec![(StreamId(20), Offset(6))]),
            Frame::Buffered { frames: 9 },
            Frame::Confirmed { frames: 8 },
            Frame::Refused { set, epoch },
            Frame::Committed {
                set,
                epoch,
                group: Sequence(8),
            },
        ]
    }

    fn of_version_13() -> Vec<Frame> {
        let (set, epoch, round) = (SetId(3), LeaderEpoch(9), 4);
        let (version, group) = (5, Sequence(8));
        let ends = vec![(StreamId(20), Offset(7))];
        let starts = vec![(StreamId(20), RefillStart { version, group })];
        let streams = vec![StreamId(20)];
        vec![
            Frame::Unproven(set, epoch, streams),
            Frame::Compacted(Round::new(set, epoch, round), ends.clone()),
            Frame::Earlier(Round::new(set, epoch, round), ends),
            Frame::Refills(Round::new(set, epoch, round), starts),
        ]
    }

    #[test]
    fn frames_round_trip_and_corrupt_ones_never_panic() {
        let mut random = Random::with_seed(3);
        for frame in [all(None), all(Some(5)), of_version_13()].concat() {
            let bytes = frame.encode().concat();
            assert_eq!(Frame::decode(&bytes.clone().into()), Some(frame));
            for _ in 0..2_000 {
                let mut corrupt = bytes.clone();
                let at = random.below(corrupt.len() as u64) as usize;
                corrupt[at] = random.next_u64() as u8;
                corrupt.truncate(1 + random.below(corrupt.len() as u64) as usize);
                let _ = Frame::decode(&corrupt.into());
            }
        }
    }
}
