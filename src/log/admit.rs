//! Validation of produced batches against the topic's configuration, and assignment of their
//! offsets, leader epoch and timestamps.

use super::config::TopicConfig;
use super::decompression::{Decompression, start_walk};
use super::error::LogError;
use super::offset::{LeaderEpoch, Offset};
use super::producers::ProducerBatch;
use thalweg_base::limits::TIME_WALK_BYTES_MAX;
use thalweg_base::{WallMs, crc};
use thalweg_journal::Note;
use thalweg_wire::batch::{
    BATCH_HEAD_BYTES, BATCH_HEADER_BYTES, BatchHeader, CheckedBatch, Codec, Flaw, Marker,
    TimestampType, Walk, Wanted, patched_head,
};

/// Batch attribute bits (KIP-32, KIP-98).
const LOG_APPEND_TIME_BIT: i16 = 0x08;
const TRANSACTIONAL_BIT: i16 = 0x10;
pub(super) const CONTROL_BIT: i16 = 0x20;
/// An attribute bit used only in journal notes, never in batches: the marker is a commit.
const COMMITS_BIT: i16 = 0x4000;

/// The maximum age up to which a compressed batch's `max_timestamp` is trusted, if validation is
/// off. Some clients set it wrongly: kafkajs ignores records that default to the current time, and
/// kafka-go uses the last record's. Their batches may be indexed too early, by at most this.
const STATED_TIME_AGE_MS_MAX: i64 = 60_000;

/// The largest record timestamp of a batch, as established by validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MaxTimestamp {
    /// The header's value is trusted.
    Stated,
    /// The value computed from the records, or -1 if none has a timestamp.
    Found(i64),
    /// The batch exceeds the decompression limit, so the value is unknown.
    Unknown,
}

/// Validates a batch against its topic's configuration: `max.message.bytes`, then the records,
/// unless they are validated already or need no inspection. Adds the decompressed bytes to `work`.
/// Returns `None` if it needs another turn; the next call resumes from `check`.
pub(super) fn admit(
    config: &TopicConfig,
    batch: &CheckedBatch,
    check: &mut Option<Box<RecordCheck>>,
    now: WallMs,
    work: &mut Decompression,
) -> Result<Option<MaxTimestamp>, LogError> {
    check_size(batch, config.batch_bytes_max())?;
    let header = &batch.header;
    if header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(LogError::ClaimsAppendTime);
    }
    let must_be_walked = batch.codec == Codec::None || inspects_records(config);
    if batch.codec != Codec::None {
        if let Some(latest) = validated_latest(config, batch, now) {
            return Ok(Some(MaxTimestamp::Found(latest)));
        }
        if !must_be_walked && is_credible(config, header, now) {
            return Ok(Some(MaxTimestamp::Stated));
        }
    }
    // If the configuration has changed since, all records are checked again.
    let begun = check.as_mut().filter(|begun| begun.config == *config);
    let outcome = match begun {
        Some(begun) => begun.step(batch, work),
        None => start_check(config, batch, check, now, work),
    };
    match outcome {
        Err(LogError::TooLargeInside { .. }) if !must_be_walked => Ok(Some(MaxTimestamp::Unknown)),
        outcome => outcome.map(|latest| latest.map(MaxTimestamp::Found)),
    }
}

pub(super) fn check_size(batch: &CheckedBatch, max: u64) -> Result<(), LogError> {
    let bytes = batch.bytes.len() as u64;
    if bytes > max {
        Err(LogError::TooLarge { bytes, max })
    } else {
        Ok(())
    }
}

/// Returns whether the topic requires decompressing records, whatever the batch header says.
fn inspects_records(config: &TopicConfig) -> bool {
    config.checks_compressed || config.cleanup.compact || refuses_old_records(config)
}

fn refuses_old_records(config: &TopicConfig) -> bool {
    !uses_append_time(config) && config.timestamp_before_max_ms < i64::MAX
}

/// Returns the largest record timestamp, if an earlier validation proves all that the topic
/// requires.
fn validated_latest(config: &TopicConfig, batch: &CheckedBatch, now: WallMs) -> Option<i64> {
    let validated = batch.validated?;
    let latest = validated.latest(&batch.header);
    let [_, latest_max] = timestamp_limits(config, now);
    let has_keys = validated.has_keys || !config.cleanup.compact;
    (has_keys && latest <= latest_max && !refuses_old_records(config)).then_some(latest)
}

fn uses_append_time(config: &TopicConfig) -> bool {
    config.timestamp_type == TimestampType::LogAppendTime
}

/// Returns whether the header's timestamps can be trusted without reading the records.
fn is_credible(config: &TopicConfig, header: &BatchHeader, now: WallMs) -> bool {
    if uses_append_time(config) {
        return true;
    }
    let oldest = now.0.saturating_sub(STATED_TIME_AGE_MS_MAX);
    let [_, latest] = timestamp_limits(config, now);
    header.base_timestamp <= latest && (oldest..=latest).contains(&header.max_timestamp)
}

/// Returns the earliest and latest timestamp that the topic accepts
/// (`message.timestamp.before.max.ms` and `.after.max.ms`, KIP-937). A missing timestamp (-1) is
/// always accepted.
fn timestamp_limits(config: &TopicConfig, now: WallMs) -> [i64; 2] {
    if uses_append_time(config) {
        return [i64::MIN, i64::MAX];
    }
    // As in Kafka, there is no lower limit by default.
    let earliest = match config.timestamp_before_max_ms {
        i64::MAX => i64::MIN,
        allowed => now.0.saturating_sub(allowed).max(0),
    };
    [
        earliest,
        now.0.saturating_add(config.timestamp_after_max_ms),
    ]
}

/// Record validation that spans several turns, or that has found invalid records. A few compressed
/// kilobytes can take 100 ms to check.
pub struct RecordCheck {
    config: TopicConfig,
    wanted: Wanted,
    walk: Walk,
    outcome: Walked,
    /// The error of each invalid record so far, in the order of the batch.
    invalid: Vec<LogError>,
}

/// The largest timestamp of all records, or `None` while validation is unfinished.
type Walked = Result<Option<i64>, LogError>;

impl RecordCheck {
    /// The most invalid records that a Produce response names for the partitions of one shard. It
    /// is librdkafka's default `batch.num.messages`.
    pub const INVALID_RECORDS_MAX: usize = 10_000;

    /// Returns the errors of the invalid records behind the one for which the batch was refused
    /// with `error`.
    pub fn further_errors(&self, error: LogError) -> &[LogError] {
        match self.invalid.split_first() {
            Some((first, further)) if *first == error => further,
            _ => &[],
        }
    }

    /// Continues validation. Once finished, returns the cached result.
    fn step(&mut self, batch: &CheckedBatch, work: &mut Decompression) -> Walked {
        if self.outcome == Ok(None) {
            let (walk, invalid) = (&mut self.walk, &mut self.invalid);
            self.outcome = step(walk, &self.wanted, invalid, batch, work);
        }
        self.outcome
    }
}

fn start_check(
    config: &TopicConfig,
    batch: &CheckedBatch,
    check: &mut Option<Box<RecordCheck>>,
    now: WallMs,
    work: &mut Decompression,
) -> Walked {
    let wanted = Wanted {
        key: config.cleanup.compact,
        times: timestamp_limits(config, now),
    };
    let mut walk = start_walk(batch, wanted, work.bytes_max).ok_or(LogError::InvalidRecord)?;
    let mut invalid = Vec::new();
    let outcome = step(&mut walk, &wanted, &mut invalid, batch, work);
    if outcome == Ok(None) || invalid.len() > 1 {
        *check = Some(Box::new(RecordCheck {
            config: *config,
            wanted,
            walk,
            outcome,
            invalid,
        }));
    }
    outcome
}

/// Validates the next `TIME_WALK_BYTES_MAX` of decompressed records. It goes on behind a record
/// without a key or with a refused timestamp, so that `invalid` gets all of them (KIP-467). The
/// batch fails with the first error.
fn step(
    walk: &mut Walk,
    wanted: &Wanted,
    invalid: &mut Vec<LogError>,
    batch: &CheckedBatch,
    work: &mut Decompression,
) -> Walked {
    let before = walk.cost();
    let has_ended = loop {
        let flaw = match walk.walk_until(batch, before + TIME_WALK_BYTES_MAX.as_usize()) {
            Ok(has_ended) => break has_ended,
            Err(flaw) => flaw,
        };
        invalid.push(refusal(flaw, wanted, work.bytes_max));
        let is_readable = matches!(flaw, Flaw::NoKey { .. } | Flaw::Time { .. });
        if !is_readable || invalid.len() == RecordCheck::INVALID_RECORDS_MAX {
            break true;
        }
    };
    work.walked += walk.cost() - before;
    match invalid.first() {
        _ if !has_ended => Ok(None),
        Some(error) => Err(*error),
        None => Ok(Some(walk.latest())),
    }
}

/// Returns the error for a flaw of a batch that was decompressed with the limit `bytes_max`.
#[cold]
pub(super) fn refusal(flaw: Flaw, wanted: &Wanted, bytes_max: usize) -> LogError {
    let [earliest, latest] = wanted.times;
    match flaw {
        Flaw::Malformed { record } => LogError::MalformedRecord { record },
        Flaw::NoKey { record } => LogError::NoKey { record },
        Flaw::Time { record, time } => LogError::InvalidTimestamp {
            record: Some(record),
            time,
            earliest: earliest.max(0),
            latest,
        },
        Flaw::Decompression => LogError::InvalidRecord,
        Flaw::Compression => LogError::NotConverted,
        Flaw::TooLarge => LogError::TooLargeInside {
            max: bytes_max as u64,
        },
    }
}

/// Returns the batch's producer id, epoch and sequence range, if it is idempotent.
pub(super) fn claim_of(header: &BatchHeader) -> Option<ProducerBatch> {
    header.has_producer_id().then_some(ProducerBatch {
        id: header.producer_id,
        epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        count: header.count as u32,
    })
}

/// A batch's rewritten header, with its assigned offset and epoch. Replaces the first bytes
/// received.
pub(super) struct Stamped {
    header: BatchHeader,
    head: [u8; BATCH_HEADER_BYTES],
    head_bytes: usize,
    body_sum: u32,
    time_max: i64,
    marker: Option<Marker>,
}

impl Stamped {
    /// Assigns an offset and leader epoch to a transaction marker.
    pub fn of_marker(
        config: &TopicConfig,
        batch: &CheckedBatch,
        position: (Offset, LeaderEpoch),
        now: WallMs,
        marker: Marker,
    ) -> Self {
        Self {
            marker: Some(marker),
            ..Self::new(config, batch, position, now, MaxTimestamp::Stated)
        }
    }

    /// Assigns the batch's base offset and leader epoch. Sets `max_timestamp` from its records, or
    /// to `now` if the topic uses LogAppendTime.
    pub fn new(
        config: &TopicConfig,
        batch: &CheckedBatch,
        position: (Offset, LeaderEpoch),
        now: WallMs,
        latest: MaxTimestamp,
    ) -> Self {
        let (base_offset, epoch) = position;
        let mut header = batch.header;
        let (time, kind) = match latest {
            _ if uses_append_time(config) => (now.0, TimestampType::LogAppendTime),
            MaxTimestamp::Found(time) => (time, TimestampType::CreateTime),
            MaxTimestamp::Stated | MaxTimestamp::Unknown => {
                (header.max_timestamp, TimestampType::CreateTime)
            }
        };
        let time_max = match latest {
            MaxTimestamp::Unknown => time.max(now.0),
            _ if time < 0 => now.0,
            MaxTimestamp::Stated | MaxTimestamp::Found(_) => time,
        };
        let mut head = [0; BATCH_HEADER_BYTES];
        if (time, kind) == (header.max_timestamp, header.timestamp_type()) {
            let patched = patched_head(&header, base_offset.0, epoch.0);
            head[..BATCH_HEAD_BYTES].copy_from_slice(&patched);
            return Self {
                header,
                head,
                head_bytes: BATCH_HEAD_BYTES,
                body_sum: header.crc,
                time_max,
                marker: None,
            };
        }
        // The CRC covers the timestamp, so the whole header is rewritten and the body is only the
        // records. CRCs are linear, so their checksum can be derived from the batch's.
        let old = crc::crc32c(&header.encode()[BATCH_HEAD_BYTES..]);
        let records_bytes = batch.bytes.len() - BATCH_HEADER_BYTES;
        let body_sum = crc::crc32c_combine(old, 0, records_bytes) ^ header.crc;
        header.state_time(&batch.bytes, time, kind);
        header.base_offset = base_offset.0;
        header.leader_epoch = epoch.0;
        head.copy_from_slice(&header.encode());
        Self {
            header,
            head,
            head_bytes: BATCH_HEADER_BYTES,
            body_sum,
            time_max,
            marker: None,
        }
    }

    pub fn head(&self) -> &[u8] {
        &self.head[..self.head_bytes]
    }

    pub fn body<'a>(&self, batch: &'a CheckedBatch) -> &'a [u8] {
        &batch.bytes[self.head_bytes..]
    }

    pub fn body_sum(&self) -> u32 {
        self.body_sum
    }

    /// Returns the timestamp used for searches and retention. Records without one use their append
    /// time, much as Kafka uses the file's modification time, so that they expire.
    pub fn time_max(&self) -> i64 {
        self.time_max
    }

    /// Returns the largest timestamp that the producer set, or -1 if there is none.
    pub fn record_time(&self) -> i64 {
        match self.header.timestamp_type() {
            TimestampType::CreateTime => self.header.max_timestamp,
            TimestampType::LogAppendTime => -1,
        }
    }

    /// Returns `log_append_time_ms` for the Produce response.
    pub fn append_time(&self) -> i64 {
        append_time(self.header.attributes, self.header.max_timestamp)
    }

    pub fn note(&self) -> Note {
        encode_note(&self.header, self.marker)
    }

    /// Returns the producer and transaction metadata that the partition tracks for this batch.
    pub fn metadata(&self) -> BatchMetadata {
        BatchMetadata {
            claim: claim_of(&self.header),
            append_time: self.append_time(),
            role: match self.marker {
                Some(marker) => Role::Marker {
                    commits: marker.commits,
                    coordinator_epoch: marker.coordinator_epoch,
                },
                None if self.header.is_transactional() => Role::Transactional,
                None => Role::Plain,
            },
        }
    }
}

/// A batch's role in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Plain,
    Transactional,
    Marker {
        commits: bool,
        coordinator_epoch: i32,
    },
}

/// The producer and transaction metadata of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchMetadata {
    pub claim: Option<ProducerBatch>,
    /// The log append time, or -1 for a batch with CreateTime timestamps.
    pub append_time: i64,
    pub role: Role,
}

/// Returns a batch's log append time, or -1 if its attributes say CreateTime.
fn append_time(attributes: i16, time_max: i64) -> i64 {
    match attributes & LOG_APPEND_TIME_BIT {
        0 => -1,
        _ => time_max,
    }
}

/// Encodes what recovery needs of a batch, little-endian: producer id (-1 if none), epoch, base
/// sequence (for a marker, the coordinator epoch) and attributes.
pub(super) fn encode_note(header: &BatchHeader, marker: Option<Marker>) -> Note {
    let (sequence, bits) = match marker {
        Some(marker) if marker.commits => (marker.coordinator_epoch, COMMITS_BIT),
        Some(marker) => (marker.coordinator_epoch, 0),
        None => (header.base_sequence, 0),
    };
    let mut note = [0; 16];
    note[..8].copy_from_slice(&header.producer_id.to_le_bytes());
    note[8..10].copy_from_slice(&header.producer_epoch.to_le_bytes());
    note[10..14].copy_from_slice(&sequence.to_le_bytes());
    note[14..].copy_from_slice(&(header.attributes | bits).to_le_bytes());
    note
}

/// The note of an entry without a producer.
pub(super) const NO_PRODUCER: Note = (u64::MAX as u128).to_le_bytes();

/// Decodes a batch's producer and transaction metadata from its journal note, unless that is a
/// `CopiedNote`.
pub(super) fn decode_note(note: &Note, count: u32, time_max: i64) -> BatchMetadata {
    // Read as one little-endian integer and extract the fields by shifting.
    let note = u128::from_le_bytes(*note);
    let (id, sequence) = (note as i64, (note >> 80) as i32);
    let attributes = (note >> 112) as i16;
    let role = if attributes & CONTROL_BIT != 0 {
        Role::Marker {
            commits: attributes & COMMITS_BIT != 0,
            coordinator_epoch: sequence,
        }
    } else if attributes & TRANSACTIONAL_BIT != 0 {
        Role::Transactional
    } else {
        Role::Plain
    };
    let claim = ProducerBatch {
        id,
        epoch: (note >> 64) as i16,
        base_sequence: match role {
            Role::Marker { .. } => -1,
            Role::Plain | Role::Transactional => sequence,
        },
        count,
    };
    BatchMetadata {
        claim: (id >= 0).then_some(claim),
        append_time: append_time(attributes, time_max),
        role,
    }
}

#[cfg(test)]
mod tests;
