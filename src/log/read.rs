//! Plans for reading: which indexes of the journal answer a Fetch or a ListOffsets.

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::Partitions;
use super::transactions::Aborted;
use crate::base::ByteCount;
use crate::base::limits::BATCH_BYTES_MAX;
use crate::journal::{ReadRequest, ReadToken, SearchRequest, Slice, StreamId};
use crate::wire::batch::{BatchHeader, Marks, marks};

/// `isolation_level` of Fetch and ListOffsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

/// One partition's part of a Fetch.
#[derive(Clone, Copy, Debug)]
pub struct ReadAsk {
    pub from: Offset,
    /// `current_leader_epoch`; None if the client sent -1.
    pub leader_epoch: Option<LeaderEpoch>,
    pub isolation: Isolation,
    pub bytes_max: ByteCount,
    /// The first batch is returned even if it is larger than `bytes_max`.
    pub first_whole: bool,
}

/// What a reply says about the partition, and what to read, if there is anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPlan {
    pub stream: StreamId,
    pub from: Offset,
    /// Nothing at or beyond this may be shown. Equal to `from`: there is nothing to read now.
    pub until: Offset,
    /// This and `last_stable` are -1 while a new leader does not know them.
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
    pub bytes_max: ByteCount,
    pub first_whole: bool,
}

impl ReadPlan {
    /// True when a read now would bring nothing.
    pub fn is_empty(&self) -> bool {
        self.from >= self.until
    }

    /// The same as the journal takes it, for up to `entries_max` batches. None if there is nothing
    /// to read now.
    pub fn request(&self, token: ReadToken, entries_max: usize) -> Option<ReadRequest> {
        (!self.is_empty()).then(|| ReadRequest {
            token,
            stream: self.stream,
            from: self.from.into(),
            until: self.until.into(),
            bytes_max: self.bytes_max,
            first_whole: self.first_whole,
            entries_max,
        })
    }
}

/// `timestamp` of ListOffsets, whose negative values are questions of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// -1
    Latest,
    /// -2
    Earliest,
    /// -3 (KIP-734)
    MaxTimestamp,
    /// -4 (KIP-405)
    EarliestLocal,
    /// -5 (KIP-1005), and -6 for the first record that is not tiered yet: as nothing ever is, there
    /// is an answer to neither.
    LatestTiered,
    /// The first record at or after this time in milliseconds.
    Time(i64),
}

impl OffsetSpec {
    /// None for a negative value that has no meaning.
    pub fn from_wire(timestamp: i64) -> Option<Self> {
        match timestamp {
            -1 => Some(Self::Latest),
            -2 => Some(Self::Earliest),
            -3 => Some(Self::MaxTimestamp),
            -4 => Some(Self::EarliestLocal),
            -5 | -6 => Some(Self::LatestTiered),
            time if time >= 0 => Some(Self::Time(time)),
            _ => None,
        }
    }
}

/// An answer to ListOffsets. `offset` and `time` are -1 where there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetFound {
    pub offset: i64,
    pub time: i64,
    /// -1 if unknown.
    pub leader_epoch: i32,
}

impl OffsetFound {
    /// No record answers the question.
    pub const NONE: Self = Self {
        offset: -1,
        time: -1,
        leader_epoch: -1,
    };
}

/// ListOffsets either knows its answer or must find a batch first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetPlan {
    Known(OffsetFound),
    /// The journal must be searched: see `Partitions::start_search`.
    Search(SearchPlan),
}

/// A batch to be found, in which `look_into` then finds the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchPlan {
    pub stream: StreamId,
    /// Records below it are deleted, or were looked at.
    pub log_start: Offset,
    pub until: Offset,
    /// None: the record with the largest time.
    pub time: Option<i64>,
}

impl SearchPlan {
    pub fn request(&self, token: ReadToken) -> SearchRequest {
        SearchRequest {
            token,
            stream: self.stream,
            from: self.log_start.into(),
            until: self.until.into(),
            time: self.time,
        }
    }

    /// Begins to look for the record within the batch that the journal's search brought (None: no
    /// batch).
    pub fn look_into(&self, found: Option<&Slice>) -> RecordSearch {
        let nothing = RecordSearch {
            plan: *self,
            time: 0,
            end: self.until,
            is_cut: false,
            before: None,
            behind: None,
            indexed_time: i64::MIN,
            otherwise: OffsetFound::NONE,
            walk: None,
        };
        let Some(slice) = found else {
            return nothing;
        };
        let (first, end) = (slice.head.first.into(), slice.head.end().into());
        let mut search = RecordSearch {
            end,
            indexed_time: slice.head.time_max,
            ..nothing
        };
        let latest = latest_time(slice);
        if latest < Some(self.time.unwrap_or(slice.head.time_max)) {
            // The batch was found by the timestamp of a record that compaction has removed.
            search.behind = Some(self.starting_at(end));
            if self.time.is_some() {
                return search;
            }
            search.before = Some(Self {
                until: first,
                ..*self
            });
        }
        if let Some(latest) = latest {
            search.time = self.time.unwrap_or(latest);
            search.otherwise = OffsetFound {
                offset: first.max(self.log_start).0,
                time: latest,
                leader_epoch: slice.head.term.0,
            };
            search.walk = marks(&slice.payload, BATCH_BYTES_MAX.as_usize()).ok();
        }
        search
    }

    fn starting_at(&self, log_start: Offset) -> Self {
        Self { log_start, ..*self }
    }
}

/// The largest timestamp of the records that a batch still has; None if it has no records.
/// Compaction updates the batch's header, but the journal's index keeps the original timestamp.
fn latest_time(slice: &Slice) -> Option<i64> {
    let is_compacted = |header: &BatchHeader| i64::from(header.count) < i64::from(slice.head.count);
    match BatchHeader::parse(&slice.payload).ok().filter(is_compacted) {
        Some(header) if header.count == 0 => None,
        Some(header) if header.max_timestamp >= 0 => Some(header.max_timestamp),
        // For records without timestamps the index has the time of their arrival.
        Some(_) | None => Some(slice.head.time_max),
    }
}

/// The search for a record by its time within a batch, in steps: what a few kilobytes decompress to
/// may take a tenth of a second.
pub struct RecordSearch {
    plan: SearchPlan,
    time: i64,
    /// Where the batch ends.
    end: Offset,
    /// A record that is late enough lies below the log start.
    is_cut: bool,
    /// The offsets before the batch, if the largest timestamp may be among them after all.
    before: Option<SearchPlan>,
    /// As `behind()`.
    behind: Option<SearchPlan>,
    /// The timestamp by which the journal found the batch.
    indexed_time: i64,
    /// The batch's first offset: of a batch that can not be walked, or whose header claims a time
    /// that no record has. A consumer that begins there misses nothing.
    otherwise: OffsetFound,
    walk: Option<Marks>,
}

impl RecordSearch {
    /// Looks at records until that took `bytes` of them, decompressed, which it takes from there.
    /// None: it is to go on.
    pub fn step(&mut self, bytes: &mut usize) -> Option<OffsetFound> {
        let Some(walk) = &mut self.walk else {
            return Some(self.otherwise);
        };
        let before = walk.walked();
        let until = before.saturating_add(*bytes);
        let found = loop {
            match walk.walk_until(until) {
                Ok(true) => {}
                Ok(false) => break None,
                Err(_) => break Some(self.otherwise),
            }
            match walk.next() {
                Some(Ok(record)) if record.timestamp < self.time => {}
                Some(Ok(record)) if record.offset < self.plan.log_start.0 => self.is_cut = true,
                Some(Ok(record)) => {
                    break Some(OffsetFound {
                        offset: record.offset,
                        time: record.timestamp,
                        ..self.otherwise
                    });
                }
                None if self.is_cut && self.plan.time.is_some() => {
                    self.behind = Some(self.plan.starting_at(self.end));
                    break Some(self.otherwise);
                }
                Some(Err(_)) | None => break Some(self.otherwise),
            }
        };
        *bytes = bytes.saturating_sub(walk.walked() - before);
        found
    }

    /// After the last step: the offsets behind the batch, if it was found by records that are
    /// deleted or compacted away, so that the search must go on there.
    pub fn behind(&self) -> Option<SearchPlan> {
        self.behind
    }

    /// After the last step: the ranges that may still have the answer, given that a record with the
    /// timestamp `found_time` is known.
    pub(super) fn remaining(&self, found_time: i64) -> impl Iterator<Item = SearchPlan> {
        // In a search for the largest timestamp, the index has none above this batch's.
        let is_open = self.indexed_time >= found_time;
        let ranges = self.behind.into_iter().chain(self.before);
        ranges.filter(move |range| is_open && range.log_start < range.until)
    }
}

impl Partitions {
    /// What a Fetch may read. Errors: UnknownPartition, Fenced- or UnknownLeaderEpoch,
    /// OffsetOutOfRange.
    pub fn plan_read(&self, stream: StreamId, ask: &ReadAsk) -> Result<ReadPlan, LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        partition.check_epoch(ask.leader_epoch)?;
        self.check_complete(stream)?;
        let (start, end) = (partition.log_start, partition.high_watermark);
        // Beyond the high watermark but not beyond the end: what was seen there once will be
        // there again, so the reader waits (as in Kafka).
        if ask.from < start || ask.from > partition.end {
            return Err(LogError::OffsetOutOfRange { start, end });
        }
        // An earlier leader, or an earlier process, may have told a higher one (KIP-207).
        let is_known = partition.set().is_none() || partition.knows_high_watermark();
        let told = |offset| if is_known { offset } else { Offset(-1) };
        Ok(ReadPlan {
            stream,
            from: ask.from,
            until: visible_end(partition, ask.isolation),
            high_watermark: told(end),
            last_stable: told(visible_end(partition, Isolation::ReadCommitted)),
            log_start: start,
            leader_epoch: partition.epoch,
            isolation: ask.isolation,
            bytes_max: ask.bytes_max,
            first_whole: ask.first_whole,
        })
    }

    /// The aborted transactions that a reader must skip in what `plan` brought, up to `until`.
    pub fn aborted(&self, plan: &ReadPlan, until: Offset) -> Vec<Aborted> {
        if plan.isolation == Isolation::ReadUncommitted {
            return Vec::new();
        }
        let partition = self.find(plan.stream);
        let transactions = partition.and_then(|own| own.transactions.as_ref());
        transactions.map_or_else(Vec::new, |own| own.aborted_in(plan.from, until))
    }

    /// Counts the aborted transactions whose markers lie between the start of `plan` and `end`, or
    /// the log end. Returns that end, too. Markers are only appended, so the count for one end
    /// changes only if transactions are forgotten.
    pub(crate) fn count_aborted(&self, plan: &ReadPlan, end: Option<Offset>) -> (usize, Offset) {
        let partition = self.find(plan.stream);
        let end = end.or(partition.map(|it| it.end)).unwrap_or(plan.until);
        let transactions = partition.and_then(|it| it.transactions.as_ref());
        let transactions = transactions.filter(|_| plan.isolation == Isolation::ReadCommitted);
        let aborted = transactions.map_or(&[][..], |it| &it.aborted);
        let below = |offset| aborted.partition_point(|one| one.last < offset);
        (below(end) - below(plan.from), end)
    }

    /// ListOffsets for one partition.
    pub fn plan_offset(
        &self,
        stream: StreamId,
        spec: OffsetSpec,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetPlan, LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        partition.check_epoch(leader_epoch)?;
        self.check_complete(stream)?;
        let known = |offset: Offset, epoch: LeaderEpoch| {
            OffsetPlan::Known(OffsetFound {
                offset: offset.0,
                time: -1,
                leader_epoch: epoch.0,
            })
        };
        let needs_start_only = matches!(
            spec,
            OffsetSpec::Earliest | OffsetSpec::EarliestLocal | OffsetSpec::LatestTiered
        );
        // An end before one that was told earlier would send consumers back.
        if !needs_start_only && !partition.knows_high_watermark() {
            return Err(LogError::EndNotKnown);
        }
        let until = visible_end(partition, isolation);
        let start = partition.log_start;
        let search = |time| match start < until {
            true => OffsetPlan::Search(SearchPlan {
                stream,
                log_start: start,
                until,
                time,
            }),
            false => OffsetPlan::Known(OffsetFound::NONE),
        };
        Ok(match spec {
            OffsetSpec::Latest => known(until, partition.epoch),
            OffsetSpec::Earliest | OffsetSpec::EarliestLocal => {
                known(start, partition.epochs.at(start).unwrap_or(partition.epoch))
            }
            OffsetSpec::LatestTiered => OffsetPlan::Known(OffsetFound::NONE),
            OffsetSpec::MaxTimestamp => search(None),
            OffsetSpec::Time(time) => search(Some(time)),
        })
    }

    /// OffsetForLeaderEpoch: the largest epoch not above `epoch` that wrote here, and the offset
    /// where it ends; (-1, -1) if there is none.
    pub fn epoch_end(
        &self,
        stream: StreamId,
        current: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), LogError> {
        let partition = self.find(stream).ok_or(LogError::UnknownPartition)?;
        partition.check_epoch(current)?;
        self.check_complete(stream)?;
        // The durable end and not the end: the answer is about records that a client has seen. What
        // earlier leaders wrote may be among them before a new one knows how far it was visible:
        // told of a smaller end, consumers would take what they have read for cut off.
        let end = partition.high_watermark.max(partition.epoch_start());
        let mut epochs = partition.epochs.clone();
        // The epoch of now counts though it may have no records yet.
        epochs.note(partition.epoch, end);
        let found = epochs.end_of(epoch, end);
        Ok(found.unwrap_or((LeaderEpoch(-1), Offset(-1))))
    }
}

/// Where a reader must stop.
fn visible_end(partition: &Partition, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::ReadUncommitted => partition.high_watermark,
        Isolation::ReadCommitted => partition.stable_end(),
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
