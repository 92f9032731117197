//! The records of a partition that a consumer has not read, found in the journal's index and in
//! the header of the first batch.

use super::admit::{Role, decode_note};
use super::mirror::{CopiedNote, CopiedRole};
use super::offset::{LeaderEpoch, Offset};
use super::partitions::Partitions;
use super::transactions::Transactions;
use thalweg_base::WallMs;
use thalweg_base::limits::{LAG_LEADING_ROWS_MAX, LAG_TRAILING_ROWS_MAX, PEEKED_PREFIX_BYTES};
use thalweg_journal::{EntryHead, Index, Journal, Slice, StreamId};
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, TimestampType};

const _: () = assert!(BATCH_HEADER_BYTES <= PEEKED_PREFIX_BYTES as usize);

/// A request for the records of a partition from a committed offset on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogQuery {
    pub stream: StreamId,
    pub offset: Offset,
    /// Whether the caller has a complete answer for this offset. The index is then not read from
    /// disk again, so that an abandoned group causes no I/O.
    pub is_repeated: bool,
}

/// The offsets of a partition between a committed offset and the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    pub epoch: LeaderEpoch,
    /// The log start offset, or -1 if it is unknown: see `LogStart`.
    pub log_start: Offset,
    /// The committed offset, but at least the log start offset and at most `end`.
    pub start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The end of the last batch that has records, or `start` if there is none. Only transaction
    /// markers, aborted batches and compacted offsets follow. `None` if that part of the index is
    /// not in memory.
    pub records_end: Option<Offset>,
    /// The timestamp at which the first batch that has records begins, or `None` if there is no
    /// such batch, it is damaged, or its row or header is not in memory.
    pub oldest: Option<WallMs>,
    /// The producer whose open transaction hides that batch from `read_committed` consumers.
    pub held_by: Option<i64>,
}

/// The lookups for one query.
struct Lookup<'a> {
    journal: &'a mut Journal,
    stream: StreamId,
    may_load: bool,
    transactions: Option<&'a Transactions>,
    high_watermark: Offset,
}

impl Backlog {
    /// Returns whether nothing is unknown.
    pub fn is_complete(&self) -> bool {
        let has_time = |end| end == self.start || self.oldest.is_some();
        self.records_end.is_some_and(has_time)
    }

    /// Fills in what is unknown from an earlier answer, as far as that is about the same batches.
    #[must_use]
    pub fn or_earlier(mut self, earlier: Self) -> Self {
        if (self.epoch, self.start, self.held_by) == (earlier.epoch, earlier.start, earlier.held_by)
        {
            let records_end = earlier.records_end.filter(|_| self.end == earlier.end);
            self.records_end = self.records_end.or(records_end);
            let is_empty = self.records_end == Some(self.start);
            self.oldest = self.oldest.or(earlier.oldest).filter(|_| !is_empty);
        }
        self
    }

    /// Returns the current answer to the query that this one is for, given a current answer for any
    /// offset of the same partition. Returns `None` unless only the end has moved. The partition
    /// must not be compacted.
    pub fn extended_to(self, current: Self) -> Option<Self> {
        let has_same_first = self.epoch == current.epoch
            && current.log_start <= self.start
            && self.oldest.is_some()
            && self.held_by.is_none();
        let is_end = |end: &Offset| *end > current.start.max(self.start);
        let records_end = current.records_end.filter(is_end)?;
        has_same_first.then_some(Self {
            log_start: current.log_start,
            end: current.end,
            records_end: Some(records_end),
            ..self
        })
    }
}

impl Partitions {
    /// Answers a query without waiting. Parts of the index that it lacks are loaded for the next
    /// one. Returns `None` unless this replica leads the partition and knows its high watermark.
    ///
    /// An answer holds until `Journal::changed_since` lists the stream, or its leader changes. If
    /// it starts below the local start, the caller must add what the object store has.
    pub fn backlog(&self, journal: &mut Journal, query: BacklogQuery) -> Option<Backlog> {
        let partition = self.find(query.stream)?;
        self.check_complete(query.stream).ok()?;
        let knows_end = partition.set().is_none() || partition.knows_high_watermark();
        if partition.is_led_elsewhere(&self.led) || !knows_end {
            return None;
        }
        let (end, log_start) = (partition.high_watermark, self.tiered.log_start(partition));
        if query.offset < partition.local_start && log_start.known().is_none() {
            return None;
        }
        let start = query.offset.max(log_start.reported()).min(end);
        let local = start.max(partition.local_start);
        let mut lookup = Lookup {
            journal,
            stream: query.stream,
            // Compaction can remove the batch that an earlier answer was about.
            may_load: !query.is_repeated || partition.config.cleanup.compact,
            transactions: partition.transactions.as_deref(),
            high_watermark: end,
        };
        let mut backlog = Backlog {
            epoch: partition.epoch,
            log_start: log_start.reported(),
            start,
            end,
            records_end: lookup.records_end(local, end),
            oldest: None,
            held_by: None,
        };
        if start == local && backlog.records_end != Some(start) {
            let (first, oldest) = lookup.first_batch(start, end);
            backlog.oldest = oldest;
            if first >= end {
                backlog.records_end = Some(start);
            } else if let Some(transactions) = lookup.transactions {
                backlog.held_by = transactions.undecided_at(first, end);
            }
        }
        // In both cases the answer changes without another row in the journal.
        let is_loading = partition.config.cleanup.compact && !backlog.is_complete();
        if end < partition.end || is_loading {
            journal.note_change(query.stream);
        }
        Some(backlog)
    }

    /// Returns the end of the last of a partition's `entries` that has records, as in a `Backlog`.
    pub fn records_end_in(&self, stream: StreamId, entries: &[Slice]) -> Option<Offset> {
        let partition = self.find(stream)?;
        let transactions = partition.transactions.as_deref();
        let mut heads = entries.iter().map(|entry| &entry.head);
        let last =
            heads.rfind(|head| !has_no_records(head, transactions, partition.high_watermark));
        last.map(|head| head.end().into())
    }
}

impl Lookup<'_> {
    /// Steps back from `end` over the entries without records.
    fn records_end(&mut self, start: Offset, mut end: Offset) -> Option<Offset> {
        for _ in 0..LAG_TRAILING_ROWS_MAX {
            if end <= start {
                break;
            }
            let (last, mut found) = (Index(end.0 - 1), None);
            let is_in_memory = self.journal.peek(self.stream, last, |head| {
                found = Some(head);
                false
            });
            if !is_in_memory {
                self.load(last);
                return None;
            }
            match found.filter(|head| head.first <= last && self.has_no_records(head)) {
                Some(head) => end = head.first.into(),
                None => break,
            }
        }
        Some(end.max(start))
    }

    /// Skips the entries without records from `start` on. Returns the offset that it has reached,
    /// and the timestamp of the batch there.
    fn first_batch(&mut self, start: Offset, end: Offset) -> (Offset, Option<WallMs>) {
        let (mut next, mut found) = (Index::from(start), None);
        let mut rows = 0;
        let is_in_memory = self.journal.peek(self.stream, next, |head| {
            if head.first > next || head.is_gap_marker() {
                return false;
            }
            // At the limit, the time of a skipped batch is a lower bound.
            if rows == LAG_LEADING_ROWS_MAX || !self.has_no_records(&head) {
                found = Some(head);
                return false;
            }
            (next, rows) = (head.end(), rows + 1);
            next < end.into()
        });
        let time = found.and_then(|head| {
            let prefix = self.journal.peek_prefix(self.stream, next)?;
            Some(first_time(&head, &prefix))
        });
        if !is_in_memory || (found.is_some() && time.is_none()) {
            self.load(next);
        }
        (next.into(), time)
    }

    fn load(&mut self, from: Index) {
        if self.may_load {
            self.journal.load_index(self.stream, from);
        }
    }

    fn has_no_records(&self, head: &EntryHead) -> bool {
        has_no_records(head, self.transactions, self.high_watermark)
    }
}

/// Returns the timestamp at which a batch begins. The index has only its largest one, which can be
/// hours later. That remains if the header has a delete horizon instead, or is damaged.
pub fn first_time(head: &EntryHead, prefix: &[u8]) -> WallMs {
    let header = BatchHeader::parse(prefix).ok().filter(|it| {
        it.base_offset == head.first.0
            && it.timestamp_type() == TimestampType::CreateTime
            && it.removal_ms().is_none()
            && it.base_timestamp >= 0
    });
    WallMs(header.map_or(head.time_max, |it| it.base_timestamp.min(head.time_max)))
}

/// Returns true for a transaction marker, for an aborted batch, which a `read_committed`
/// consumer need not commit, and for what compaction leaves of a removed batch. Damaged records
/// count as records, because a consumer does not get past them.
fn has_no_records(head: &EntryHead, transactions: Option<&Transactions>, until: Offset) -> bool {
    let is_aborted =
        |producer| transactions.is_some_and(|it| it.is_aborted(producer, head.first.into(), until));
    let batch = decode_note(&head.note, head.count, head.time_max);
    let is_hidden = match (CopiedNote::decode(&head.note), batch.role) {
        (Some(note), _) if note.role == CopiedRole::Transactional => is_aborted(note.producer),
        (Some(note), _) => note.role != CopiedRole::Plain,
        (None, Role::Marker { .. }) => true,
        (None, Role::Transactional) => batch.claim.is_some_and(|it| is_aborted(it.id)),
        (None, Role::Plain) => false,
    };
    !head.is_gap_marker() && (is_hidden || head.length as usize <= BATCH_HEADER_BYTES)
}

#[cfg(test)]
mod tests;
