//! Stateless validation of produced batches.

use bytes::Bytes;

use thalweg_base::limits::BATCH_BYTES_MAX;

use super::header::{BATCH_HEADER_BYTES, BatchHeader, Codec, batch_crc};
use super::walk::Validated;

/// The minimum record size: seven one-byte fields, without key, value or headers.
const RECORD_BYTES_MIN: usize = 7;

/// The reason a record batch is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// No records at all.
    Empty,
    /// Fewer bytes than a batch header has.
    TooShort { found: usize },
    /// The length field does not match the actual size.
    LengthMismatch { claimed: i32, found: usize },
    /// Exactly one batch per partition may be produced; something follows the first.
    MoreThanOne,
    /// Magic 0 or 1: message formats of before Kafka 0.11.
    OldMagic { found: i8 },
    /// An unknown magic byte.
    UnknownMagic { found: i8 },
    /// Attributes name a codec that Kafka does not have.
    UnknownCodec { bits: i16 },
    /// The CRC does not match the contents.
    Crc { claimed: u32, found: u32 },
    /// The record count is not positive, is not the last offset delta plus one, or cannot fit in
    /// the batch.
    CountMismatch { count: i32, last_offset_delta: i32 },
    /// Only brokers write control batches.
    ControlFromClient,
    /// A producer id without epoch and sequence, or a transaction without a producer id.
    BadProducerFields,
    /// A record in the batch is malformed.
    RecordMalformed,
    /// The compressed data is invalid.
    Decompression,
    /// The records are larger than the caller allows.
    TooLarge { limit: usize },
}

impl std::fmt::Display for BatchError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Empty => write!(f, "no record batch"),
            Self::TooShort { found } => {
                write!(
                    f,
                    "{found} bytes are no batch, a header alone has {BATCH_HEADER_BYTES}"
                )
            }
            Self::LengthMismatch { claimed, found } => {
                write!(
                    f,
                    "batch length {claimed} disagrees with {found} bytes received"
                )
            }
            Self::MoreThanOne => write!(f, "more than one record batch for the partition"),
            Self::OldMagic { found } => write!(f, "message format {found} is too old, use 2"),
            Self::UnknownMagic { found } => write!(f, "unknown magic {found}"),
            Self::UnknownCodec { bits } => write!(f, "unknown compression codec {bits}"),
            Self::Crc { claimed, found } => {
                write!(
                    f,
                    "CRC-32C is {found:#010x}, the header says {claimed:#010x}"
                )
            }
            Self::CountMismatch {
                count,
                last_offset_delta,
            } => {
                write!(
                    f,
                    "{count} records, which do not fit their bytes or the last offset delta of \
                     {last_offset_delta}"
                )
            }
            Self::ControlFromClient => write!(f, "clients may not write control batches"),
            Self::BadProducerFields => {
                write!(f, "producer id, epoch and sequence do not fit together")
            }
            Self::RecordMalformed => write!(f, "a record does not follow its layout"),
            Self::Decompression => write!(f, "the records could not be decompressed"),
            Self::TooLarge { limit } => write!(f, "more than {limit} bytes of records"),
        }
    }
}

impl std::error::Error for BatchError {}

/// One produced batch that passed every check that needs no state.
#[derive(Clone, Debug)]
pub struct CheckedBatch {
    pub header: BatchHeader,
    pub codec: Codec,
    /// The original batch, exactly `header.size()` bytes.
    pub bytes: Bytes,
    /// The result of validating the records, if that has been done and they are valid.
    pub validated: Option<Validated>,
}

impl CheckedBatch {
    /// Like `check_produced`, without a second reference to the records.
    #[inline]
    pub fn of_client(bytes: Bytes) -> Result<Self, BatchError> {
        let (header, codec) = check_records(&bytes)?;
        Ok(Self {
            header,
            codec,
            bytes,
            validated: None,
        })
    }

    /// Returns whether the first record has a key. That is unknown, and false, if it is compressed.
    #[inline]
    pub fn starts_with_key(&self) -> bool {
        const NULL_LENGTH: u8 = 1;
        // After the record's length come its attributes and two deltas of 0, with a byte each.
        let mut record = self.bytes.iter().skip(super::BATCH_HEADER_BYTES);
        self.codec == Codec::None
            && record.any(|byte| *byte < 0x80)
            && record.nth(3).is_some_and(|length| *length != NULL_LENGTH)
    }

    /// Wraps a batch built by the broker, without the checks that apply to clients.
    pub fn of_broker(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        let codec = header.valid_codec()?;
        Ok(Self {
            header,
            codec,
            bytes,
            validated: None,
        })
    }
}

/// Validates one partition's records in a Produce request: exactly one batch of magic 2 with a
/// consistent header and CRC. Individual records are not parsed. Null records count as empty.
///
/// The caller checks what depends on the topic and request: `max.message.bytes`, timestamps, keys
/// of compacted topics, producer state, and that zstd needs Produce 7 (KIP-110).
pub fn check_produced(records: &Bytes) -> Result<CheckedBatch, BatchError> {
    CheckedBatch::of_client(records.clone())
}

fn check_records(records: &[u8]) -> Result<(BatchHeader, Codec), BatchError> {
    if records.is_empty() {
        return Err(BatchError::Empty);
    }
    check_magic(records)?;
    let header = BatchHeader::parse(records)?;
    if header.size_within(records.len())? < records.len() {
        return Err(BatchError::MoreThanOne);
    }
    let codec = header.valid_codec()?;
    check_counts(&header, codec)?;
    if header.is_control() {
        return Err(BatchError::ControlFromClient);
    }
    check_producer(&header)?;
    let found = batch_crc(records);
    if found != header.crc {
        return Err(BatchError::Crc {
            claimed: header.crc,
            found,
        });
    }
    Ok((header, codec))
}

/// Checks the magic byte first, since older formats have it at the same position but shorter
/// headers.
fn check_magic(records: &[u8]) -> Result<(), BatchError> {
    match records.get(16) {
        Some(2) => Ok(()),
        Some(&old @ (0 | 1)) => Err(BatchError::OldMagic { found: old as i8 }),
        Some(&other) => Err(BatchError::UnknownMagic { found: other as i8 }),
        None => Err(BatchError::TooShort {
            found: records.len(),
        }),
    }
}

/// Checks that the claimed record count could fit in the batch, without counting the records. An
/// inflated count would leave a gap in the offsets.
fn check_counts(header: &BatchHeader, codec: Codec) -> Result<(), BatchError> {
    let last_offset_delta = header.last_offset_delta;
    let capacity = match codec {
        Codec::None => header.size().unwrap_or(0),
        Codec::Gzip | Codec::Snappy | Codec::Lz4 | Codec::Zstd => BATCH_BYTES_MAX.as_usize(),
    };
    let max = i32::try_from(capacity.saturating_sub(BATCH_HEADER_BYTES) / RECORD_BYTES_MIN);
    let fits = header.count > 0 && max.is_ok_and(|max| header.count <= max);
    if !fits || last_offset_delta != header.count.wrapping_sub(1) {
        return Err(BatchError::CountMismatch {
            count: header.count,
            last_offset_delta,
        });
    }
    Ok(())
}

fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    let whole = header.producer_epoch >= 0 && header.base_sequence >= 0;
    if header.has_producer_id() && !whole {
        return Err(BatchError::BadProducerFields);
    }
    if header.is_transactional() && !header.has_producer_id() {
        return Err(BatchError::BadProducerFields);
    }
    Ok(())
}
