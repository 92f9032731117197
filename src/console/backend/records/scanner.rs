//! Fetches ranges of offsets from their leaders, within a budget of time and bytes.
//!
//! A partition that fails is reported and left out, so that the others can still be read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::DecompressionLimit;
use super::page::{Entry, Page, Tally};
use super::query::Query;
use super::starts::offsets_in;
use thalweg_base::failure::Failure;
use thalweg_client::consumer::{Aborted, whole_batches};
use thalweg_client::offsets::{IsolationLevel, OffsetLookup};
use thalweg_client::{Cluster, EARLIEST, LATEST, Round, requests};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BatchError, Record, records};
use thalweg_wire::messages::FetchResponse;
use thalweg_wire::messages::fetch_response::PartitionData;

/// The limit on the decompressed bytes of one request.
const SCAN_BYTES_MAX: u64 = 1 << 30;
/// The size of a Fetch response. A larger first batch is returned all the same (KIP-74).
const FETCH_BYTES: usize = 4 << 20;
const PARTITION_BYTES_MIN: usize = 16 << 10;
const PARTITION_BYTES_MAX: usize = 1 << 20;
/// The records exist already, so a Fetch waits only for a new leader, the disk or the object store.
const FETCH_WAIT_MS: i32 = 500;
/// How long a partition may return no record before it counts as unavailable. That is less than the
/// time of any scan, so that its response can give the reason.
const STALL_MAX: Duration = Duration::from_secs(3);
/// The least size of a record besides its key, value and headers.
const RECORD_FRAME_BYTES: usize = 7;

/// The offsets that remain to be read, per partition.
pub type Ranges = BTreeMap<i32, Range<i64>>;

/// Examines a record of a partition.
pub type Select<'a, T> = &'a dyn Fn(i32, &Record) -> Selection<T>;

pub struct Selection<T> {
    /// The record's content and size for the page, or `None` to leave it out.
    pub content: Option<(T, usize)>,
    pub is_undecoded: bool,
}

/// Receives the records of a scan.
pub struct Sink<'a, T> {
    pub page: &'a mut Page<T>,
    pub select: Select<'a, T>,
    /// Whether a full page ends the scan, although other partitions may have older records.
    pub ends_when_full: bool,
}

/// The records of one partition that a scan has passed to its sink.
#[derive(Default)]
pub struct Seen {
    pub tally: Tally,
    pub bytes: u64,
    pub first_timestamp: Option<i64>,
}

/// The time of each partition's first empty Fetch response since it has advanced.
#[derive(Default)]
struct Stalls(BTreeMap<i32, Instant>);

impl Stalls {
    /// Notes an empty response, and returns whether they have lasted for `STALL_MAX`.
    fn on_empty(&mut self, partition: i32, now: Instant) -> bool {
        now.duration_since(*self.0.entry(partition).or_insert(now)) >= STALL_MAX
    }

    fn on_advanced(&mut self, partition: i32) {
        self.0.remove(&partition);
    }
}

pub struct Scanner {
    cluster: Cluster,
    isolation: IsolationLevel,
    decompression_limit: DecompressionLimit,
    started: Instant,
    /// The time from `started` after which a scan ends.
    pub time_max: Duration,
    pub scanned_bytes: u64,
    /// What the last scan has read.
    pub seen: BTreeMap<i32, Seen>,
    /// Why each of these partitions cannot be read now.
    pub unavailable: BTreeMap<i32, String>,
    /// The offsets from the first open transaction of each partition on, which it cannot read yet.
    pub uncommitted_offsets: u64,
    /// How often each partition has advanced. The least go first, since a Fetch may serve only one.
    advances: BTreeMap<i32, u32>,
    stalls: Stalls,
}

impl Scanner {
    pub fn new(cluster: Cluster, query: &Query, limit: DecompressionLimit) -> Self {
        Self {
            cluster,
            isolation: query.isolation,
            decompression_limit: limit,
            started: Instant::now(),
            time_max: query.time_max(),
            scanned_bytes: 0,
            seen: BTreeMap::new(),
            unavailable: BTreeMap::new(),
            uncommitted_offsets: 0,
            advances: BTreeMap::new(),
            stalls: Stalls::default(),
        }
    }

    pub fn end_within(&mut self, budget: Duration) {
        self.time_max = self
            .time_max
            .min(self.started.elapsed().saturating_add(budget));
    }

    pub fn is_spent(&self) -> bool {
        self.scanned_bytes >= SCAN_BYTES_MAX || self.started.elapsed() >= self.time_max
    }

    /// Returns the readable offsets of those of `partitions` that are available. Fails if none is.
    pub fn bounds(&mut self, partitions: &[i32]) -> Result<Ranges, Failure> {
        let mut ends = self.lookup(LATEST, partitions);
        loop {
            let mut round = Round::default();
            ends.poll(&mut self.cluster, &mut round)?;
            if !ends.found.is_empty() || round.trouble.is_none() {
                break;
            }
            self.cluster.after(round)?;
        }
        self.mark_leaderless(ends.wanted.into_keys());
        // A leader that has timed out must not use up the time of the other partitions.
        self.started = Instant::now();
        if self.isolation == IsolationLevel::ReadCommitted {
            self.uncommitted_offsets = self.count_uncommitted(&ends.found)?;
        }
        let starts = self.offsets_at(EARLIEST, &Vec::from_iter(ends.found.keys().copied()))?;
        let range = |(partition, start)| Some((partition, start?..*ends.found.get(&partition)?));
        Ok(starts.into_iter().filter_map(range).collect())
    }

    /// Counts the offsets from the last stable ones to the high watermarks. It reads `stable` again
    /// where they differ, because records that were written in between wait for nothing.
    fn count_uncommitted(&mut self, stable: &BTreeMap<i32, i64>) -> Result<u64, Failure> {
        let mut ends = OffsetLookup {
            isolation: IsolationLevel::ReadUncommitted,
            ..OffsetLookup::at(LATEST, stable.keys().copied().collect())
        };
        ends.poll(&mut self.cluster, &mut Round::default())?;
        self.mark_leaderless(ends.wanted.into_keys());
        ends.found
            .retain(|partition, end| Some(&*end) > stable.get(partition));
        let stable = self.offsets_at(LATEST, &Vec::from_iter(ends.found.keys().copied()))?;
        let range = |(partition, start)| Some((partition, start?..*ends.found.get(&partition)?));
        Ok(offsets_in(&stable.into_iter().filter_map(range).collect()))
    }

    /// Returns the offset at `timestamp` in each available partition, or `None` if no record is
    /// that recent.
    pub fn offsets_at(
        &mut self,
        timestamp: i64,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Option<i64>>, Failure> {
        let mut lookup = self.lookup(timestamp, partitions);
        lookup.poll(&mut self.cluster, &mut Round::default())?;
        let wanted = lookup.wanted.into_iter();
        let (failed, at_end): (Vec<_>, Vec<_>) = wanted.partition(|(_, it)| *it == timestamp);
        let why = "it has no leader, or its leader or the object store does not respond";
        let failed = failed.into_iter().map(|it| (it.0, why.to_owned()));
        self.unavailable.extend(failed);
        let found = lookup.found.into_iter().map(|it| (it.0, Some(it.1)));
        Ok(found.chain(at_end.iter().map(|it| (it.0, None))).collect())
    }

    /// Reads `ranges` into `sink`, and advances their starts. However small the budget is, it reads
    /// something, so that a client which follows the cursors comes to an end.
    pub fn scan<T>(&mut self, ranges: &mut Ranges, sink: &mut Sink<'_, T>) -> Result<(), Failure> {
        self.advances.clear();
        self.seen.clear();
        loop {
            let mut open: Vec<i32> = ranges.keys().copied().collect();
            open.retain(|partition| self.is_open(*partition, ranges, sink.page));
            open.sort_by_key(|partition| self.advances.get(partition));
            for (leader, partitions) in self.cluster.by_leader(&open) {
                if let Some(reply) = self.fetch(leader, &partitions, ranges)? {
                    self.on_response(&reply, &partitions, ranges, sink)?;
                }
                if self.must_end() {
                    return Ok(());
                }
            }
            if open.is_empty() || self.is_spent() || (sink.ends_when_full && sink.page.is_full()) {
                return Ok(());
            }
        }
    }

    fn must_end(&self) -> bool {
        !self.advances.is_empty() && self.is_spent()
    }

    fn is_open<T>(&self, partition: i32, ranges: &Ranges, page: &Page<T>) -> bool {
        ranges.get(&partition).is_some_and(|it| !it.is_empty())
            && page.closed_at(partition).is_none()
            && !self.unavailable.contains_key(&partition)
    }

    fn lookup(&self, timestamp: i64, partitions: &[i32]) -> OffsetLookup {
        OffsetLookup {
            isolation: self.isolation,
            ..OffsetLookup::at(timestamp, partitions.to_vec())
        }
    }

    fn mark_leaderless(&mut self, partitions: impl Iterator<Item = i32>) {
        let why = "it has no leader, or its leader does not respond";
        self.unavailable
            .extend(partitions.map(|it| (it, why.to_owned())));
    }

    fn fetch(
        &mut self,
        leader: i32,
        partitions: &[i32],
        ranges: &Ranges,
    ) -> Result<Option<FetchResponse>, Failure> {
        let share = (FETCH_BYTES / ranges.len()).clamp(PARTITION_BYTES_MIN, PARTITION_BYTES_MAX);
        let positions = partitions.iter().map(|it| (*it, ranges[it].start));
        let (topic, topic_id) = (&self.cluster.topic, self.cluster.topic_id);
        let request = requests::fetch(topic, topic_id, positions, share as i32)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES as i32)
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_isolation_level(self.isolation as i8);
        let reply = self.cluster.client(leader).and_then(|it| it.call(&request));
        let (connector, topic) = (self.cluster.connector(), &self.cluster.topic);
        let reply =
            reply.and_then(|(_, it)| connector.check(it.error_code, None, topic).map(|()| it));
        let reply = Round::default().note(reply)?;
        if reply.is_none() {
            self.mark_leaderless(partitions.iter().copied());
        }
        Ok(reply)
    }

    fn on_response<T>(
        &mut self,
        reply: &FetchResponse,
        requested: &[i32],
        ranges: &mut Ranges,
        sink: &mut Sink<'_, T>,
    ) -> Result<(), Failure> {
        let mut has_advanced = false;
        for data in reply.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let Some(range) = ranges.get_mut(&partition) else {
                continue;
            };
            let before = range.start;
            match data.error_code {
                0 => self.read_batches(data, range, sink),
                code => self.on_error(partition, code, range)?,
            }
            if range.start > before {
                has_advanced = true;
                self.stalls.on_advanced(partition);
                *self.advances.entry(partition).or_default() += 1;
            }
        }
        // A throttled Fetch is empty too (KIP-219).
        if !has_advanced && reply.throttle_time_ms == 0 && !self.is_spent() {
            for partition in requested {
                if self.stalls.on_empty(*partition, Instant::now()) {
                    let why = "its leader returns no records before its end offset; if the topic \
                               is tiered, the object store is slow or down";
                    self.unavailable.entry(*partition).or_insert(why.to_owned());
                }
            }
        }
        Ok(())
    }

    fn on_error(
        &mut self,
        partition: i32,
        code: i16,
        range: &mut Range<i64>,
    ) -> Result<(), Failure> {
        let error = ErrorCode::from_i16(code);
        let is_out_of_range = error == Some(ErrorCode::OffsetOutOfRange);
        // Retention may overtake a long search.
        if is_out_of_range
            && let Some(Some(start)) = self.offsets_at(EARLIEST, &[partition])?.remove(&partition)
            && start > range.start
        {
            range.start = start;
            return Ok(());
        }
        let what = format!("{} at offset {}", self.cluster.topic, range.start);
        match self.cluster.connector().check(code, None, &what) {
            Err(failure) if is_out_of_range || error.is_some_and(ErrorCode::is_retriable) => {
                self.unavailable.insert(partition, failure.message);
                Ok(())
            }
            result => result,
        }
    }

    fn read_batches<T>(
        &mut self,
        data: &PartitionData,
        range: &mut Range<i64>,
        sink: &mut Sink<'_, T>,
    ) {
        let partition = data.partition_index;
        let mut aborted = Aborted::of(data);
        for (header, batch) in whole_batches(data) {
            if range.is_empty() || sink.page.closed_at(partition).is_some() || self.must_end() {
                return;
            }
            let next = header.last_offset().saturating_add(1);
            if !aborted.accept(&header, &batch) {
                self.scanned_bytes += batch.len() as u64;
            } else {
                match self.read_batch(partition, &batch, range, sink) {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(error) => {
                        let why = format!("the batch before offset {next} is unreadable: {error}");
                        self.unavailable.insert(partition, why);
                        return;
                    }
                }
            }
            range.start = range.start.max(next.min(range.end));
        }
    }

    /// Passes a batch's records to `sink`. Returns false if it has stopped before the last one.
    fn read_batch<T>(
        &mut self,
        partition: i32,
        batch: &Bytes,
        range: &mut Range<i64>,
        sink: &mut Sink<'_, T>,
    ) -> Result<bool, BatchError> {
        for record in records(batch, (self.decompression_limit)(batch))? {
            let record = record?;
            let size = size_of_record(&record) as u64;
            self.scanned_bytes += size;
            // A batch is fetched whole even when the range begins or ends inside it.
            if !range.contains(&record.offset) {
                continue;
            }
            let selection = (sink.select)(partition, &record);
            let seen = self.seen.entry(partition).or_default();
            let before = seen.tally;
            seen.tally.records += 1;
            seen.tally.undecoded += u64::from(selection.is_undecoded);
            seen.bytes += size;
            seen.first_timestamp.get_or_insert(record.timestamp);
            range.start = record.offset + 1;
            if let Some((content, bytes)) = selection.content {
                sink.page.add(Entry {
                    partition,
                    offset: record.offset,
                    timestamp: record.timestamp,
                    bytes,
                    scanned: [before, seen.tally],
                    content,
                });
            }
            if range.is_empty() || sink.page.closed_at(partition).is_some() || self.is_spent() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn size_of_record(record: &Record) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter();
    let headers: usize = headers
        .map(|(key, value)| 2 + key.len() + length(value))
        .sum();
    RECORD_FRAME_BYTES + length(&record.key) + length(&record.value) + headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_advances_between_slow_reads_stays_available() {
        let (mut stalls, start) = (Stalls::default(), Instant::now());
        let second = |count| start + Duration::from_secs(count);

        for count in 0..10 {
            assert!(!stalls.on_empty(0, second(2 * count)));
            assert!(!stalls.on_empty(0, second(2 * count + 2)));
            stalls.on_advanced(0);
        }

        assert!(!stalls.on_empty(0, second(20)));
        assert!(stalls.on_empty(0, second(20) + STALL_MAX));
    }
}
