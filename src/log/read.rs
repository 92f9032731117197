//! Read planning: maps a Fetch or ListOffsets to reads and searches of the journal.

use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::Partitions;
use super::transactions::Aborted;
use thalweg_base::ByteCount;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_journal::{ReadRequest, ReadToken, SearchRequest, Slice, StreamId};
use thalweg_wire::batch::{BatchHeader, Codec, Marks, marks};

/// `isolation_level` of Fetch and ListOffsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    ReadUncommitted,
    ReadCommitted,
}

/// One partition's part of a Fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchParams {
    pub from: Offset,
    /// `current_leader_epoch`; None if the client sent -1.
    pub leader_epoch: Option<LeaderEpoch>,
    pub isolation: Isolation,
    pub bytes_max: ByteCount,
    /// The first batch is returned even if it is larger than `bytes_max`.
    pub first_whole: bool,
}

/// The offsets to report for one partition of a Fetch, and the range to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPlan {
    pub stream: StreamId,
    pub from: Offset,
    /// The exclusive end of the visible records. There is nothing to read unless it is above
    /// `from`.
    pub until: Offset,
    /// The high watermark. Like `last_stable`, it is -1 while a new leader does not know it.
    pub high_watermark: Offset,
    pub last_stable: Offset,
    /// The log start offset, or -1 if it is unknown: see `LogStart`.
    pub log_start: Offset,
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
    pub bytes_max: ByteCount,
    pub first_whole: bool,
}

impl ReadPlan {
    /// Returns whether there are no records to read now.
    pub fn is_empty(&self) -> bool {
        self.from >= self.until
    }

    /// Returns the journal read for up to `entries_max` batches, or `None` if there is nothing to
    /// read.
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

/// The `timestamp` field of ListOffsets, whose negative values have special meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The latest visible offset (-1).
    Latest,
    /// The log start offset (-2).
    Earliest,
    /// The record with the largest timestamp (-3, KIP-734).
    MaxTimestamp,
    /// The local log start offset (-4, KIP-405).
    EarliestLocal,
    /// The last offset in the object store (-5, KIP-1005).
    LatestTiered,
    /// The first offset of a tiered partition that is not in the object store (-6, KIP-1023).
    EarliestPendingUpload,
    /// The first record at or after this time in milliseconds.
    Time(i64),
}

impl OffsetSpec {
    /// Parses the wire value. Returns `None` for an unknown negative value.
    pub fn from_wire(timestamp: i64) -> Option<Self> {
        match timestamp {
            -1 => Some(Self::Latest),
            -2 => Some(Self::Earliest),
            -3 => Some(Self::MaxTimestamp),
            -4 => Some(Self::EarliestLocal),
            -5 => Some(Self::LatestTiered),
            -6 => Some(Self::EarliestPendingUpload),
            time if time >= 0 => Some(Self::Time(time)),
            _ => None,
        }
    }
}

/// A ListOffsets result. `offset` and `time` are -1 if absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetFound {
    pub offset: i64,
    pub time: i64,
    /// The record's leader epoch, or -1 if unknown.
    pub leader_epoch: i32,
}

impl OffsetFound {
    /// The result when no record matches.
    pub const NONE: Self = Self {
        offset: -1,
        time: -1,
        leader_epoch: -1,
    };
}

/// The plan for a ListOffsets: an immediate result, or a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetPlan {
    Known(OffsetFound),
    /// The journal must be searched: see `Partitions::start_search`.
    Search(SearchPlan),
}

/// A journal search for a batch, in which `look_into` then finds the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchPlan {
    pub stream: StreamId,
    /// The start of the search range. Earlier records are deleted or already searched.
    pub log_start: Offset,
    pub until: Offset,
    /// The target timestamp, or `None` to find the largest.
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

    /// Starts the search for the record within the batch that the journal found, if any.
    pub fn look_into(&self, found: Option<&Slice>) -> RecordSearch {
        self.look_into_within(found, BATCH_BYTES_MAX.as_usize())
    }

    /// Like `look_into`, with a limit on the decompressed size of a zstd or snappy batch. The other
    /// codecs need the same memory for any size.
    pub fn look_into_within(&self, found: Option<&Slice>, bytes_max: usize) -> RecordSearch {
        let nothing = RecordSearch {
            plan: *self,
            time: 0,
            end: self.until,
            matched_deleted: false,
            before: None,
            behind: None,
            indexed_time: i64::MIN,
            fallback: OffsetFound::NONE,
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
            search.fallback = OffsetFound {
                offset: first.max(self.log_start).0,
                time: latest,
                leader_epoch: slice.head.term.0,
            };
            let batch = &slice.payload;
            let bytes_max = match BatchHeader::parse(batch).ok().and_then(|it| it.codec()) {
                Some(Codec::Zstd | Codec::Snappy) => crate::stored_bytes_max(batch, bytes_max),
                _ => BATCH_BYTES_MAX.as_usize(),
            };
            search.walk = marks(batch, bytes_max).ok();
        }
        search
    }

    fn starting_at(&self, log_start: Offset) -> Self {
        Self { log_start, ..*self }
    }
}

/// Returns the largest timestamp of a batch's remaining records, or `None` if it is empty.
/// Compaction updates the batch header, but the journal's index keeps the original timestamp.
fn latest_time(slice: &Slice) -> Option<i64> {
    let is_compacted = |header: &BatchHeader| i64::from(header.count) < i64::from(slice.head.count);
    match BatchHeader::parse(&slice.payload).ok().filter(is_compacted) {
        Some(header) if header.count == 0 => None,
        Some(header) if header.max_timestamp >= 0 => Some(header.max_timestamp),
        // For records without timestamps the index has the time of their arrival.
        Some(_) | None => Some(slice.head.time_max),
    }
}

/// An incremental search by timestamp within one batch. A few compressed kilobytes can take 100 ms
/// to scan.
pub struct RecordSearch {
    plan: SearchPlan,
    time: i64,
    /// The offset after the batch's last record.
    end: Offset,
    /// Whether a matching record lies below the log start offset.
    matched_deleted: bool,
    /// The offsets before the batch, if the largest timestamp may be among them after all.
    before: Option<SearchPlan>,
    /// The offsets after the batch, if the search must continue there.
    behind: Option<SearchPlan>,
    /// The timestamp by which the journal found the batch.
    indexed_time: i64,
    /// The batch's first offset, returned if its records cannot be parsed or none has the header's
    /// timestamp. A consumer that starts there misses nothing.
    fallback: OffsetFound,
    walk: Option<Marks>,
}

impl RecordSearch {
    /// Scans records, deducting their decompressed size from the budget `bytes`. Returns `None` if
    /// the budget runs out first.
    pub fn step(&mut self, bytes: &mut usize) -> Option<OffsetFound> {
        let Some(walk) = &mut self.walk else {
            return Some(self.fallback);
        };
        let before = walk.walked();
        let until = before.saturating_add(*bytes);
        let found = loop {
            match walk.walk_until(until) {
                Ok(true) => {}
                Ok(false) => break None,
                Err(_) => break Some(self.fallback),
            }
            match walk.next() {
                Some(Ok(record)) if record.timestamp < self.time => {}
                Some(Ok(record)) if record.offset < self.plan.log_start.0 => {
                    self.matched_deleted = true
                }
                Some(Ok(record)) => {
                    break Some(OffsetFound {
                        offset: record.offset,
                        time: record.timestamp,
                        ..self.fallback
                    });
                }
                None if self.matched_deleted && self.plan.time.is_some() => {
                    self.behind = Some(self.plan.starting_at(self.end));
                    break Some(self.fallback);
                }
                Some(Err(_)) | None => break Some(self.fallback),
            }
        };
        *bytes = bytes.saturating_sub(walk.walked() - before);
        found
    }

    /// Returns the range after the batch if its matching records were deleted or compacted away, so
    /// that the search must continue. Call after the last `step`.
    pub fn behind(&self) -> Option<SearchPlan> {
        self.behind
    }

    /// Returns the ranges that may hold a better match than `found_time`. Call after the last
    /// `step`.
    pub(super) fn remaining(&self, found_time: i64) -> impl Iterator<Item = SearchPlan> {
        // In a search for the largest timestamp, the index has none above this batch's.
        let is_open = self.indexed_time >= found_time;
        let ranges = self.behind.into_iter().chain(self.before);
        ranges.filter(move |range| is_open && range.log_start < range.until)
    }
}

impl Partitions {
    /// Plans one partition's read for a Fetch. Fails with `UnknownPartition`, `FencedLeaderEpoch`,
    /// `UnknownLeaderEpoch`, `NotLeader`, `OffsetOutOfRange` or `Remote`.
    pub fn plan_read(&self, stream: StreamId, params: &FetchParams) -> Result<ReadPlan, LogError> {
        let partition = self.find(stream).ok_or_else(|| self.missing(stream))?;
        partition.check_epoch(params.leader_epoch)?;
        self.check_complete(stream)?;
        // As in Kafka, an offset between the high watermark and the log end is not an error: the
        // records will become visible, so the fetch waits.
        if params.from < partition.local_start || params.from > partition.end {
            return Err(self.why_not_local(partition, params.from));
        }
        Ok(self.read_plan(partition, params))
    }

    /// Plans the read for which `plan_read` has just returned `Remote`.
    pub fn plan_remote_read(
        &self,
        stream: StreamId,
        params: &FetchParams,
    ) -> Result<ReadPlan, LogError> {
        let partition = self.find(stream).ok_or_else(|| self.missing(stream))?;
        Ok(self.read_plan(partition, params))
    }

    #[cold]
    fn why_not_local(&self, partition: &Partition, from: Offset) -> LogError {
        let start = self.tiered.log_start(partition);
        if (start.known().unwrap_or(Offset(0))..partition.local_start).contains(&from) {
            return LogError::Remote;
        }
        LogError::OffsetOutOfRange {
            start: start.reported(),
            end: partition.high_watermark,
        }
    }

    #[inline(always)]
    fn read_plan(&self, partition: &Partition, params: &FetchParams) -> ReadPlan {
        // An earlier leader or process may have reported a higher high watermark (KIP-207).
        let is_known = partition.set().is_none() || partition.knows_high_watermark();
        let reported = |offset| if is_known { offset } else { Offset(-1) };
        ReadPlan {
            stream: partition.stream,
            from: params.from,
            until: visible_end(partition, params.isolation),
            high_watermark: reported(partition.high_watermark),
            last_stable: reported(visible_end(partition, Isolation::ReadCommitted)),
            log_start: self.tiered.log_start(partition).reported(),
            leader_epoch: partition.epoch,
            isolation: params.isolation,
            bytes_max: params.bytes_max,
            first_whole: params.first_whole,
        }
    }

    /// Returns the aborted transactions that overlap the fetched records up to `until`.
    pub fn aborted(&self, plan: &ReadPlan, until: Offset) -> Vec<Aborted> {
        if plan.isolation == Isolation::ReadUncommitted {
            return Vec::new();
        }
        let partition = self.find(plan.stream);
        let transactions = partition.and_then(|it| it.transactions.as_ref());
        transactions.map_or_else(Vec::new, |it| it.aborted_in(plan.from, until))
    }

    /// Counts the aborted transactions whose markers lie between the start of `plan` and `end`, or
    /// the log end. Returns that end, too. Markers are only appended, so the count for one end
    /// changes only if transactions are forgotten.
    pub fn count_aborted(&self, plan: &ReadPlan, end: Option<Offset>) -> (usize, Offset) {
        let partition = self.find(plan.stream);
        let end = end.or(partition.map(|it| it.end)).unwrap_or(plan.until);
        let transactions = partition.and_then(|it| it.transactions.as_ref());
        let transactions = transactions.filter(|_| plan.isolation == Isolation::ReadCommitted);
        let aborted = transactions.map_or(&[][..], |it| &it.aborted);
        let below = |offset| aborted.partition_point(|one| one.last < offset);
        (below(end) - below(plan.from), end)
    }

    /// Plans ListOffsets for one partition. A search of a tiered one may begin below its local
    /// start. Fails with `Remote` if the answer needs a log start offset that is not known yet.
    pub fn plan_offset(
        &self,
        stream: StreamId,
        spec: OffsetSpec,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetPlan, LogError> {
        let partition = self.find_checked(stream, leader_epoch)?;
        partition.plan_offset(spec, isolation, self.tiered.log_start(partition).known())
    }

    /// Like `plan_offset`, for the records in this replica's journal alone.
    pub fn plan_local_offset(
        &self,
        stream: StreamId,
        spec: OffsetSpec,
        isolation: Isolation,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetPlan, LogError> {
        let partition = self.find_checked(stream, leader_epoch)?;
        partition.plan_offset(spec, isolation, Some(partition.local_start))
    }

    /// Finds a complete partition whose leader epoch is the one that the client expects.
    fn find_checked(
        &self,
        stream: StreamId,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<&Partition, LogError> {
        let partition = self.find(stream).ok_or_else(|| self.missing(stream))?;
        partition.check_epoch(leader_epoch)?;
        self.check_complete(stream)?;
        Ok(partition)
    }

    /// Handles OffsetForLeaderEpoch: returns the largest epoch not above `epoch` and its end
    /// offset, or (-1, -1) if there is none.
    pub fn epoch_end(
        &self,
        stream: StreamId,
        current: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), LogError> {
        let partition = self.find_checked(stream, current)?;
        // Use the high watermark rather than the log end, since the response concerns records that
        // clients have seen. Include all earlier epochs, because a new leader's high watermark may
        // lag, and consumers would mistake a lower end for truncation.
        let end = partition.high_watermark.max(partition.epoch_start());
        let epochs = &partition.epochs;
        // The current epoch counts even if it has no records yet.
        let is_empty = epochs.latest().is_none_or(|it| it < partition.epoch);
        let found = match epochs.end_of(epoch, end) {
            None if is_empty && epoch == partition.epoch => Some((epoch, end)),
            None if is_empty && epoch < partition.epoch => {
                Some((epochs.latest().unwrap_or(epoch), end))
            }
            found => found,
        };
        Ok(found.unwrap_or((LeaderEpoch(-1), Offset(-1))))
    }
}

impl Partition {
    fn plan_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
        log_start: Option<Offset>,
    ) -> Result<OffsetPlan, LogError> {
        let known = |offset: Offset, epoch: LeaderEpoch| {
            OffsetPlan::Known(OffsetFound {
                offset: offset.0,
                time: -1,
                leader_epoch: epoch.0,
            })
        };
        // The history of leader epochs begins at the local start.
        let at = |offset: Offset| match offset < self.local_start {
            true => known(offset, LeaderEpoch(-1)),
            false => known(offset, self.epochs.at(offset).unwrap_or(self.epoch)),
        };
        let none = OffsetPlan::Known(OffsetFound::NONE);
        let start = log_start.ok_or(LogError::Remote);
        // Reporting a lower end offset than before would rewind consumers.
        let end = match self.knows_high_watermark() {
            true => Ok(visible_end(self, isolation)),
            false => Err(LogError::EndNotKnown),
        };
        let search = |time| {
            let (until, log_start) = (end?, start?);
            let plan = OffsetPlan::Search(SearchPlan {
                stream: self.stream,
                log_start,
                until,
                time,
            });
            Ok(if log_start < until { plan } else { none })
        };
        match spec {
            OffsetSpec::Latest => Ok(known(end?, self.epoch)),
            OffsetSpec::Earliest => start.map(at),
            OffsetSpec::EarliestLocal => Ok(at(self.local_start)),
            OffsetSpec::LatestTiered if start? == self.local_start => Ok(none),
            OffsetSpec::LatestTiered => Ok(at(Offset(self.local_start.0 - 1))),
            OffsetSpec::EarliestPendingUpload if self.tier_id().is_none() => Ok(none),
            OffsetSpec::EarliestPendingUpload if self.local_start >= end? => Ok(none),
            OffsetSpec::EarliestPendingUpload => Ok(at(self.local_start)),
            OffsetSpec::MaxTimestamp => search(None),
            OffsetSpec::Time(time) => search(Some(time)),
        }
    }
}

/// Returns the end of the records visible at this isolation level.
fn visible_end(partition: &Partition, isolation: Isolation) -> Offset {
    match isolation {
        Isolation::ReadUncommitted => partition.high_watermark,
        Isolation::ReadCommitted => partition.last_stable_offset(),
    }
}

#[cfg(test)]
mod tests;
