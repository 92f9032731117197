//! Recompression of batches into the topic's codec (`compression.type`).

use super::admit::{check_size, refusal};
use super::config::TopicConfig;
use super::error::LogError;
use thalweg_base::ByteCount;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{CheckedBatch, Codec, Compression, Wanted, recode};

/// Below this limit on decompression, the zstd level is limited too. The tables of higher levels
/// take up to 16 times the size of the batch.
const ALL_LEVELS_FROM: ByteCount = ByteCount::mib(32);
const SMALL_ZSTD_LEVEL_MAX: i32 = 8;

/// The recompression that a batch needs before it is appended. Too slow for a shard's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conversion {
    to: Compression,
    /// `max.message.bytes`.
    bytes_max: u64,
}

impl TopicConfig {
    /// Returns the recompression for batches in this codec, or `None` if they are stored unchanged.
    pub fn conversion(&self, source: Codec) -> Option<Conversion> {
        let codec = self.compression.filter(|wanted| *wanted != source)?;
        let level = match codec {
            Codec::Gzip => self.gzip_level,
            Codec::Zstd => self.zstd_level,
            Codec::None | Codec::Snappy | Codec::Lz4 => Compression::from(codec).level,
        };
        Some(Conversion {
            to: Compression { codec, level },
            bytes_max: self.batch_bytes_max(),
        })
    }
}

impl Conversion {
    /// Recompresses the batch. As in Kafka, it must fit `max.message.bytes` both before and after.
    /// Adds the decompressed bytes to `cost`.
    pub fn convert(
        &self,
        batch: &CheckedBatch,
        cost: &mut usize,
    ) -> Result<CheckedBatch, LogError> {
        self.convert_within(batch, BATCH_BYTES_MAX, cost)
    }

    /// Like `convert`, with a limit on the decompressed size.
    pub fn convert_within(
        &self,
        batch: &CheckedBatch,
        decompressed_max: ByteCount,
        cost: &mut usize,
    ) -> Result<CheckedBatch, LogError> {
        check_size(batch, self.bytes_max)?;
        let (mut to, max) = (self.to, decompressed_max.as_usize());
        if to.codec == Codec::Zstd && decompressed_max < ALL_LEVELS_FROM {
            to.level = to.level.min(SMALL_ZSTD_LEVEL_MAX);
        }
        let converted = recode(batch, to, max, cost);
        let converted = converted.map_err(|flaw| refusal(flaw, &Wanted::ANYTHING, max))?;
        check_size(&converted, self.bytes_max)?;
        Ok(converted)
    }
}
