//! Receives fetched batches: checks them, counts them, and records them for verification.

use bytes::Bytes;

use super::batch::{COUNT_AT, CRC_AT, CRC_DATA_AT, HEAD_BYTES, LAST_DELTA_AT, MAGIC_AT};
use super::consumer::PartitionCursor;
use super::ledger::{ReadHistory, RecordRange, StoredBatch};
use super::measure::Tally;
use super::sender::Job;
use super::stamp::Stamp;
use thalweg_base::crc::crc32c;
use thalweg_wire::batch::{Record, records};

/// The offset of the low byte of a batch's attributes, and the mask of its codec bits.
const CODEC_AT: usize = 22;
const CODEC_BITS: u8 = 7;
/// Maximum decompression ratio. Generated text expands 3 to 5 times, so more means corruption.
const GROWTH_MAX: usize = 1_000;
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
    /// The bytes received so far, including the current response.
    pub bytes: u64,
    pub reply_records: u64,
    pub reply_bytes: u64,
    /// The due times of the records in the current response. Open loop only.
    arrived: Vec<u32>,
    pub refused: Option<i16>,
    /// The indices of the cursors that the current response has advanced.
    pub moved: Vec<usize>,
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
            bytes: 0,
            reply_records: 0,
            reply_bytes: 0,
            arrived: Vec::new(),
            refused: None,
            moved: Vec::new(),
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
    }

    /// Records the latency from due time to `now_ns` for each record of the current response.
    pub fn latencies(&self, now_ns: u64, tally: &mut Tally<'_>) {
        tally.latencies_since(&self.arrived, now_ns);
    }

    /// Records `count` consecutive records: a whole batch, unless the broker rewrote it.
    fn note(&mut self, partition: u32, stamp: Stamp, count: u64, offset: i64) {
        if stamp.stream % self.job.plan.all_partitions() as u32 != partition {
            self.reading.misplaced(partition, offset, -1);
        }
        self.reading.records(RecordRange {
            stream: stamp.stream,
            first: stamp.position,
            count,
        });
    }

    fn note_offset(&mut self, first: Stamp, count: u64, offset: i64) {
        let batch = StoredBatch {
            first: first.position,
            count,
            offset,
        };
        self.reading.batch_at(first.stream, batch);
    }

    /// Decompresses a batch and returns each record's stamp, or `None` if invalid. Positions that
    /// repeat in a cycle are resolved against the stream's next expected one.
    fn decompress_stamps(&self, bytes: &[u8]) -> Vec<Option<Stamp>> {
        let limit = bytes.len().saturating_mul(GROWTH_MAX);
        let Ok(records) = records(&Bytes::copy_from_slice(bytes), limit) else {
            return Vec::new();
        };
        let stamp = |record: Record| {
            let mut stamp = Stamp::read_checked(record.value.as_deref()?)?;
            if let Some(cycle) = self.job.batches.position_cycle() {
                stamp.position = nearest(self.reading.next(stamp.stream), stamp.position, cycle);
            }
            Some(stamp)
        };
        records.map(|it| it.ok().and_then(stamp)).collect()
    }

    fn check_compressed(&mut self, partition: u32, base: i64, count: u64, bytes: &[u8]) {
        let stamps = if crc32c(&bytes[CRC_DATA_AT..]) == u32_at(bytes, CRC_AT) {
            self.decompress_stamps(bytes)
        } else {
            Vec::new()
        };
        if let Some(Some(first)) = stamps.first() {
            self.note_offset(*first, count, base);
        }
        let missing = count.saturating_sub(stamps.len() as u64);
        if missing > 0 {
            self.reading.corrupt(missing, partition, base);
        }
        self.note_all(partition, base, stamps.into_iter());
    }

    /// Records all `stamps`, merging consecutive records into ranges.
    fn note_all(&mut self, partition: u32, base: i64, stamps: impl Iterator<Item = Option<Stamp>>) {
        let plan = self.job.plan;
        // The streams from this one on are those of a backlog, whose records have no due time.
        let first_untimed = match self.job.rate {
            Some(_) => plan.producers * plan.all_partitions() as u32,
            None => 0,
        };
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

    /// Verifies the CRC and every record of an uncompressed batch.
    fn check_whole(&mut self, partition: u32, base: i64, count: u64, bytes: &[u8]) {
        let crc = u32_at(bytes, CRC_AT);
        if crc32c(&bytes[CRC_DATA_AT..]) != crc {
            self.reading.corrupt(count, partition, base);
            return;
        }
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
        let count = u64::from(u32_at(bytes, COUNT_AT));
        self.bytes += total as u64;
        self.reply_bytes += total as u64;
        self.reply_records += count;
        if base != expected {
            self.reading.misplaced(partition, base, expected);
        }
        if bytes[CODEC_AT] & CODEC_BITS != 0 && bytes.len() == total {
            self.check_compressed(partition, base, count, bytes);
            return;
        }
        let first = next_stamp(&bytes[HEAD_BYTES..]).filter(|_| bytes[MAGIC_AT] == 2);
        let Some(first) = first else {
            self.reading.corrupt(count, partition, base);
            return;
        };
        self.note_offset(first, count, base);
        if bytes.len() == total {
            self.check_whole(partition, base, count, bytes);
        } else {
            self.note(partition, first, count, base);
        }
    }
}

impl Stamp {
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
