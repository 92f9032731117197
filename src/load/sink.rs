//! Receives fetched batches: checks them, counts them, and records them for verification.

mod acquired;

use bytes::Bytes;

use super::batch::{
    COUNT_AT, CRC_AT, CRC_DATA_AT, HEAD_BYTES, LAST_DELTA_AT, MAGIC_AT, PRODUCER_AT,
};
use super::batch_pool::TRANSACTIONAL_BIT;
use super::consumer::PartitionCursor;
use super::isolation::AbortedTransactions;
use super::ledger::{ReadHistory, RecordRange, StoredBatch};
use super::measure::Tally;
use super::sender::Job;
use super::stamp::{Stamp, Writer};
use thalweg_base::crc::crc32c;
use thalweg_wire::batch::{Record, records};

/// The offset of the low byte of a batch's attributes, and the mask of its codec bits.
const CODEC_AT: usize = 22;
const CODEC_BITS: u8 = 7;
const CONTROL_BIT: u8 = 0x20;
/// Maximum decompression ratio. Generated text expands 3 to 5 times, so more means corruption.
const GROWTH_MAX: usize = 1_000;
/// The decompressed size that is allowed at any ratio, because payloads may compress far better.
const DECOMPRESSED_BYTES_MIN: usize = 16 << 20;
/// With `Depth::Head`, one batch in this many is checked in full. Checking all would make the
/// reader the bottleneck.
const SAMPLED: u64 = 32;

pub struct Sink<'a> {
    job: Job<'a>,
    pub cursors: Vec<PartitionCursor>,
    /// The index into `cursors` of each partition.
    by_partition: Vec<u32>,
    pub reading: ReadHistory,
    /// Batches since the last sample.
    unsampled: u64,
    /// The records of this run in the current response, and the size of their batches.
    pub reply_records: u64,
    pub reply_bytes: u64,
    /// The due times of the records in the current response. Open loop only.
    arrived: Vec<u32>,
    pub refused: Option<i16>,
    /// The indices of the cursors that the current response has advanced.
    pub moved: Vec<usize>,
    /// Whether the current response has any batch, also one that is skipped.
    pub has_batches: bool,
    /// Whether it shows a last stable offset below the high watermark.
    pub has_open_transaction: bool,
    pub aborted: AbortedTransactions,
    /// The records that a share consumer has acquired.
    delivered: Vec<RecordRange>,
}

impl<'a> Sink<'a> {
    pub fn new(job: &Job<'a>, cursors: Vec<PartitionCursor>) -> Self {
        let mut by_partition = vec![u32::MAX; job.plan.all_partitions() as usize];
        for (at, cursor) in cursors.iter().enumerate() {
            by_partition[cursor.partition as usize] = at as u32;
        }
        Self {
            job: *job,
            cursors,
            by_partition,
            reading: ReadHistory::default(),
            // Vary the phase, so that a second pass samples different batches.
            unsampled: job.shared.now_ns() % SAMPLED,
            reply_records: 0,
            reply_bytes: 0,
            arrived: Vec::new(),
            refused: None,
            moved: Vec::new(),
            has_batches: false,
            has_open_transaction: false,
            aborted: AbortedTransactions::default(),
            delivered: Vec::new(),
        }
    }

    /// Moves some of the partitions, given in ascending order, to a new sink.
    pub fn split_off(&mut self, partitions: &[u32]) -> Self {
        let all = self.job.plan.all_partitions() as u32;
        let is_moved = |partition: u32| partitions.binary_search(&partition).is_ok();
        let (moved, kept) = self.cursors.iter().partition(|it| is_moved(it.partition));
        let mut reading = std::mem::take(&mut self.reading);
        let part = Self {
            reading: reading.split_off(|stream| is_moved(stream % all)),
            ..Self::new(&self.job, moved)
        };
        *self = Self {
            reading,
            ..Self::new(&self.job, kept)
        };
        part
    }

    pub fn is_complete(&self) -> bool {
        self.cursors.iter().all(PartitionCursor::is_done)
    }

    pub fn begin(&mut self) {
        self.reply_records = 0;
        self.reply_bytes = 0;
        self.arrived.clear();
        self.moved.clear();
        self.has_batches = false;
        self.has_open_transaction = false;
    }

    /// Counts the current response, whose request was sent at `sent_ns`. In an open loop, each
    /// record's latency counts from its due time.
    pub fn count_reply(&self, sent_ns: u64, tally: &mut Tally<'_>) {
        let now_ns = self.job.shared.now_ns();
        if tally.reply(now_ns, self.reply_records, self.reply_bytes) && self.reply_records > 0 {
            if self.job.rate.is_some() {
                tally.latencies_since(&self.arrived, now_ns);
            } else if sent_ns < self.job.shared.stopped_ns() {
                tally.latency(now_ns - sent_ns, self.reply_records);
            }
        }
    }

    /// Returns the range of `count` records from `stamp` on, and checks their partition.
    fn range(&mut self, partition: u32, stamp: Stamp, count: u64, offset: i64) -> RecordRange {
        if stamp.stream % self.job.plan.all_partitions() as u32 != partition {
            self.reading.misplaced(partition, offset, -1);
        }
        RecordRange {
            stream: stamp.stream,
            first: Writer::unmark(stamp.position),
            count,
        }
    }

    /// Records `count` consecutive records: a whole batch, unless the broker rewrote it.
    fn note(&mut self, partition: u32, stamp: Stamp, count: u64, offset: i64) {
        let range = self.range(partition, stamp, count, offset);
        self.reading.records(range);
    }

    fn note_offset(&mut self, first: Stamp, count: u64, offset: i64) {
        self.reading
            .batch_at(first.stream, first.batch(count, offset));
    }

    /// Returns true if this run wrote `stamp`. A batch whose first stamp is so damaged that this is
    /// false is skipped, and its records are then lost.
    fn has_written(&self, stamp: Stamp) -> bool {
        let streams = u64::from(self.job.plan.all_producers()) * self.job.plan.all_partitions();
        self.job.batches.writer.has_marked(stamp) && u64::from(stamp.stream) < streams
    }

    fn has_written_any(&self, stamps: &[Option<Stamp>]) -> bool {
        stamps.iter().flatten().any(|it| self.has_written(*it))
    }

    /// Returns the first stream of a backlog, whose records have no due time.
    fn first_untimed_stream(&self) -> u32 {
        let plan = self.job.plan;
        self.job
            .rate
            .map_or(0, |_| plan.producers * plan.all_partitions() as u32)
    }

    /// Decodes a batch and returns each record's stamp, or `None` if invalid. Positions that
    /// repeat in a cycle are resolved against the stream's next expected one.
    fn decode_stamps(&self, batch: &Bytes) -> Vec<Option<Stamp>> {
        let limit = batch.len().saturating_mul(GROWTH_MAX);
        let Ok(records) = records(batch, limit.max(DECOMPRESSED_BYTES_MIN)) else {
            return Vec::new();
        };
        let cycle = self.job.batches.position_cycle();
        let stamp = |record: Record| {
            let mut stamp = Stamp::read_checked(record.value.as_deref()?)?;
            if let Some(cycle) = cycle {
                let found = Writer::unmark(stamp.position);
                stamp.position += nearest(self.reading.next(stamp.stream), found, cycle);
                stamp.position -= found;
            }
            Some(stamp)
        };
        records.map(|it| it.ok().and_then(stamp)).collect()
    }

    /// Records all `stamps`, merging consecutive records into ranges.
    fn note_all(&mut self, partition: u32, base: i64, stamps: impl Iterator<Item = Option<Stamp>>) {
        let first_untimed = self.first_untimed_stream();
        let mut run: Option<(Stamp, u64)> = None;
        for (offset, stamp) in (base..).zip(stamps) {
            let Some(stamp) = stamp else {
                self.reading.corrupt(1, partition, offset);
                continue;
            };
            if stamp.stream < first_untimed {
                self.arrived.push(stamp.due_us);
            }
            run = match run {
                Some((first, count)) if first.is_followed(count, stamp) => Some((first, count + 1)),
                other => {
                    if let Some((first, count)) = other {
                        self.note(partition, first, count, base);
                    }
                    Some((stamp, 1))
                }
            };
        }
        if let Some((first, count)) = run {
            self.note(partition, first, count, base);
        }
    }

    /// Verifies every record of an uncompressed batch.
    fn check_whole(&mut self, partition: u32, base: i64, count: u64, bytes: &[u8]) {
        let mut rest = Some(&bytes[HEAD_BYTES..]);
        let stamps = (0..count).map(|_| {
            let (value, after) = rest.and_then(next_value).unzip();
            rest = after;
            value.and_then(Stamp::read_checked)
        });
        self.note_all(partition, base, stamps);
    }

    /// Returns true if the next batch is sampled and must be passed whole.
    pub fn is_sample(&mut self) -> bool {
        self.unsampled = (self.unsampled + 1) % SAMPLED;
        self.unsampled == 0
    }

    /// Handles a batch of `total` bytes. With `Depth::Head`, `bytes` may be only its start.
    pub fn batch(&mut self, partition: u32, total: usize, bytes: &[u8]) {
        let at = self
            .by_partition
            .get(partition as usize)
            .copied()
            .unwrap_or(u32::MAX);
        let Some(cursor) = self.cursors.get_mut(at as usize) else {
            self.reading.corrupt(1, partition, -1);
            return;
        };
        let base = i64_at(bytes, 0);
        if self.moved.last() != Some(&(at as usize)) {
            self.moved.push(at as usize);
        }
        let expected = cursor.next;
        cursor.next = base + i64::from(u32_at(bytes, LAST_DELTA_AT)) + 1;
        self.has_batches = true;
        if base != expected {
            self.reading.misplaced(partition, base, expected);
        }
        let count = u64::from(u32_at(bytes, COUNT_AT));
        if bytes[MAGIC_AT] != 2 || bytes.len() == total && !has_valid_crc(bytes) {
            self.reply_bytes += total as u64;
            self.reply_records += count;
            self.reading.corrupt(count, partition, base);
        } else if bytes[CODEC_AT] & CONTROL_BIT != 0 {
            self.aborted.on_marker(i64_at(bytes, PRODUCER_AT), base);
        } else {
            self.data_batch(partition, total, bytes);
        }
    }

    /// Checks the records of a batch, unless another writer's or an aborted transaction has them.
    fn data_batch(&mut self, partition: u32, total: usize, bytes: &[u8]) {
        let (base, count) = (i64_at(bytes, 0), u64::from(u32_at(bytes, COUNT_AT)));
        let decoded =
            is_compressed(bytes).then(|| self.decode_stamps(&Bytes::copy_from_slice(bytes)));
        let first = match &decoded {
            Some(stamps) => stamps.first().copied().flatten(),
            None => next_stamp(&bytes[HEAD_BYTES..]),
        };
        let Some(first) = first.filter(|it| self.has_written(*it)) else {
            self.reading.foreign += count;
            return;
        };
        let is_transactional = bytes[CODEC_AT] & TRANSACTIONAL_BIT != 0;
        if is_transactional && self.aborted.contains(i64_at(bytes, PRODUCER_AT), base) {
            return self.reading.skip(first.stream, first.batch(count, base));
        }
        self.reply_bytes += total as u64;
        self.reply_records += count;
        self.note_offset(first, count, base);
        match decoded {
            Some(stamps) => {
                let missing = count.saturating_sub(stamps.len() as u64);
                if missing > 0 {
                    self.reading.corrupt(missing, partition, base);
                }
                self.note_all(partition, base, stamps.into_iter());
            }
            None if bytes.len() == total => self.check_whole(partition, base, count, bytes),
            None => self.note(partition, first, count, base),
        }
    }
}

/// Returns true if the batch that begins with `header` is compressed.
pub fn is_compressed(header: &[u8]) -> bool {
    header[CODEC_AT] & CODEC_BITS != 0
}

fn has_valid_crc(batch: &[u8]) -> bool {
    crc32c(&batch[CRC_DATA_AT..]) == u32_at(batch, CRC_AT)
}

impl Stamp {
    /// Returns the batch of `count` records at `offset` that begins with this one.
    fn batch(self, count: u64, offset: i64) -> StoredBatch {
        StoredBatch {
            first: Writer::unmark(self.position),
            count,
            offset,
        }
    }

    fn is_followed(self, count: u64, next: Self) -> bool {
        self.stream == next.stream && self.position + count == next.position
    }
}

/// Returns the next record's value and the bytes after that record.
fn next_value(records: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, records) = varint(records)?;
    let (record, after) = records.split_at_checked(usize::try_from(length).ok()?)?;
    let value = value_within(record)?;
    Some((value.0.get(..value.1)?, after))
}

/// Returns the next record's stamp. The record may be truncated after it.
fn next_stamp(records: &[u8]) -> Option<Stamp> {
    let (_, record) = varint(records)?;
    Stamp::read(value_within(record)?.0)
}

/// Returns `record` from the start of its value, and the value's length.
fn value_within(record: &[u8]) -> Option<(&[u8], usize)> {
    let (_timestamp_delta, rest) = varint(record.get(1..)?)?;
    let (_offset_delta, rest) = varint(rest)?;
    let (key_bytes, rest) = varint(rest)?;
    let rest = rest.get(usize::try_from(key_bytes.max(0)).ok()?..)?;
    let (value_bytes, rest) = varint(rest)?;
    Some((rest, usize::try_from(value_bytes).ok()?))
}

fn varint(bytes: &[u8]) -> Option<(i64, &[u8])> {
    let mut value = 0_u64;
    for (index, byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            let value = (value >> 1) as i64 ^ -((value & 1) as i64);
            return Some((value, &bytes[index + 1..]));
        }
    }
    None
}

/// Returns the number closest to `expected` that is congruent to `found` modulo `modulus`.
fn nearest(expected: u64, found: u64, modulus: u64) -> u64 {
    let ahead = (found % modulus + modulus - expected % modulus) % modulus;
    if ahead > modulus / 2 && expected + ahead >= modulus {
        expected + ahead - modulus
    } else {
        expected + ahead
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn i64_at(bytes: &[u8], at: usize) -> i64 {
    bytes[at..]
        .first_chunk()
        .map_or(-1, |bytes| i64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn a_number_near_the_expected_one_is_recovered_from_its_remainder() {
        for expected in [0, 5, 100, 1 << 40] {
            for number in [expected, expected + 1, expected + 8] {
                assert_eq!(nearest(expected, number % 16, 16), number);
            }
        }
        assert_eq!(nearest(100, 99 % 16, 16), 99);
        assert_eq!(nearest(100, 93 % 16, 16), 93);
    }
}
