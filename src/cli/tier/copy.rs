//! Copies one partition from the bucket by mirror appends (`thalweg_wire::mirror`).
//!
//! The new log is the only state, so a copy continues wherever that ends. A transaction whose
//! marker is not in the bucket gets a new one, with the outcome that the footers record.

use std::collections::BTreeMap;
use std::ops::Range;

use super::catalog::{Catalog, StoredPartition, offsets};
use super::reader::{Item, Reader};
use crate::Failure;
use thalweg_client::nonblocking::Driver;
use thalweg_client::nonblocking::batches::{self, Batch, with_header};
use thalweg_client::nonblocking::network::Channel;
use thalweg_client::nonblocking::partitions::{Appended, Bound, append, offset_of};
use thalweg_client::nonblocking::routing::Route;
use thalweg_client::nonblocking::tasks::Context;
use thalweg_log::Aborted;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, Marker};
use thalweg_wire::mirror::{APPEND_GAPS_MAX, MirrorAppend};

/// The most bytes in one append, unless it has a single batch.
const APPEND_BYTES: usize = 4 << 20;

/// One attempt to copy a partition to its current leader.
pub(super) struct Attempt<'a> {
    pub catalog: &'a Catalog,
    pub partition: &'a StoredPartition,
    pub driver: &'a Driver,
    pub context: Context<'a>,
    pub route: Route,
    pub skips_missing: bool,
}

/// What the attempts of one partition have done.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The end of the new log.
    pub end: i64,
    /// The end and the cause of each range that was left out, by its first offset.
    pub missing: BTreeMap<i64, (i64, String)>,
}

/// Collects batches, and appends them to the new log.
struct Appender<'a> {
    attempt: &'a Attempt<'a>,
    progress: &'a mut Progress,
    bytes: Vec<u8>,
    /// The end of the log with `bytes`, and the number of gaps in them.
    end: i64,
    gaps: usize,
    /// The transactions without a marker so far, by producer: their last batch, and their abort.
    open: BTreeMap<i64, (BatchHeader, Option<Aborted>)>,
}

impl Attempt<'_> {
    /// Fails unless the log is empty, or ends like a copy of this partition.
    pub fn check_continues(&self) -> Result<(), Failure> {
        let end = self.offset(Bound::HighWatermark)?;
        if end <= self.offset(Bound::LogStart)? && end <= self.partition.end() {
            return Ok(());
        }
        let mut log = batches::Reader::new(self.context, self.route.clone(), end - 1..end);
        let last = self.driver.block_on(log.next())?;
        let stored = match Reader::new(self.catalog, self.partition, end - 1).next()? {
            Some(Item::Batch(batch)) if batch.start() < end && !batch.is_empty() => Some(batch),
            Some(_) | None => None,
        };
        let is_copy = match (last, stored) {
            (Some(last), Some(stored)) => last.equals(&stored),
            (Some(last), None) => last.header.is_control(),
            (None, stored) => stored.is_none() && end <= self.partition.end(),
        };
        is_copy.then_some(()).ok_or_else(|| {
            Failure::failed(format!(
                "{} has records that are not from this restore; delete the topic, or give --to",
                self.route
            ))
        })
    }

    /// Appends all that the log lacks.
    pub fn run(&self, progress: &mut Progress) -> Result<(), Failure> {
        // Reading from the last stable offset finds the open transactions again.
        let from = self.offset(Bound::LastStable)?;
        progress.end = self.offset(Bound::HighWatermark)?;
        let mut reader = Reader::new(self.catalog, self.partition, from);
        let mut appender = Appender {
            attempt: self,
            end: progress.end,
            progress,
            bytes: Vec::new(),
            gaps: 0,
            open: BTreeMap::new(),
        };
        while let Some(item) = reader.next()? {
            match item {
                Item::Batch(batch) => appender.copy(&batch, &reader)?,
                Item::Missing(range, why) => appender.skip(range, why)?,
            }
        }
        appender.finish()
    }

    fn offset(&self, bound: Bound) -> Result<i64, Failure> {
        (self.driver).block_on(offset_of(&self.context, &self.route, bound))
    }
}

impl Appender<'_> {
    fn copy(&mut self, batch: &Batch, reader: &Reader<'_>) -> Result<(), Failure> {
        let header = batch.header;
        if header.is_control() {
            self.open.remove(&header.producer_id);
        } else if header.is_transactional() && !batch.is_empty() {
            (self.open).insert(header.producer_id, (header, reader.abort_of(batch)));
        }
        match batch.end() <= self.end {
            true => Ok(()),
            false => self.push(batch),
        }
    }

    fn skip(&mut self, range: Range<i64>, why: String) -> Result<(), Failure> {
        if !self.attempt.skips_missing && range.end > self.end {
            self.flush()?;
            return Err(Failure::failed(format!(
                "{}: offsets {} are missing: {why}; to restore the rest, run the command again \
                 with --skip-missing",
                self.attempt.route,
                offsets(&range)
            )));
        }
        self.progress.missing.insert(range.start, (range.end, why));
        self.end_transactions(range)
    }

    /// Writes markers at the `free` offsets for the open transactions that may have ended there.
    /// Otherwise the producer's next marker would decide on them. Aborts go first, since there is
    /// an offset for each whose marker was there.
    fn end_transactions(&mut self, free: Range<i64>) -> Result<(), Failure> {
        let open = self.open.values().copied();
        let mut ended =
            Vec::from_iter(open.filter(|it| it.1.is_none_or(|it| it.last.0 < free.end)));
        ended.sort_by_key(|(_, abort)| abort.is_none());
        let was_written = self.end >= free.end;
        let mut free = free.start.max(self.end)..free.end;
        for (last, abort) in ended {
            if let Some(offset) = free.next() {
                self.push(&marker(&last, abort.is_none(), offset))?;
            } else if !was_written {
                break;
            }
            self.open.remove(&last.producer_id);
        }
        Ok(())
    }

    /// Ends the log so that no producer gets an offset that the bucket has.
    fn finish(mut self) -> Result<(), Failure> {
        let partition = self.attempt.partition;
        self.end_transactions(partition.end()..i64::MAX)?;
        if self.end < partition.end() && partition.start < partition.end() {
            self.push(&empty_batch(partition.end() - 1))?;
        }
        self.flush()
    }

    fn push(&mut self, batch: &Batch) -> Result<(), Failure> {
        let is_full = self.bytes.len() + batch.bytes.len() > APPEND_BYTES;
        if !self.bytes.is_empty() && (is_full || self.gaps == APPEND_GAPS_MAX) {
            self.flush()?;
        }
        self.gaps += usize::from(batch.start() > self.end);
        self.bytes.extend_from_slice(&batch.bytes);
        self.end = batch.end();
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let Attempt {
            driver,
            context,
            route,
            partition,
            ..
        } = self.attempt;
        let request = MirrorAppend::new(self.progress.end, partition.start);
        let items = [(
            route.clone(),
            (request, std::mem::take(&mut self.bytes).into()),
        )];
        self.gaps = 0;
        match driver
            .block_on(append(context, Channel::Admin, &items))?
            .remove(0)?
        {
            Appended::To(end) => (self.progress.end, self.end) = (end, end),
            // An earlier append has timed out, and is not yet committed.
            Appended::Mismatch(end) => {
                return Err(Failure::try_again(format!("{route} now ends at {end}")));
            }
            Appended::Refused(why) => return Err(Failure::failed(why)),
        }
        Ok(())
    }
}

/// Returns the marker that ends the transaction of the batch with the header `last`.
fn marker(last: &BatchHeader, commits: bool, offset: i64) -> Batch {
    let marker = Marker {
        producer_id: last.producer_id,
        producer_epoch: last.producer_epoch,
        commits,
        coordinator_epoch: 0,
    };
    let batch = marker
        .batch(last.max_timestamp.max(0))
        .expect("a marker is a valid batch");
    let header = BatchHeader {
        base_offset: offset,
        ..batch.header
    };
    let bytes = with_header(header, &batch.bytes[BATCH_HEADER_BYTES..]);
    Batch { header, bytes }
}

/// Returns a batch without records, as compaction leaves one.
fn empty_batch(offset: i64) -> Batch {
    let header = BatchHeader {
        base_offset: offset,
        batch_length: 0,
        leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        count: 0,
    };
    let bytes = with_header(header, &[]);
    Batch { header, bytes }
}
