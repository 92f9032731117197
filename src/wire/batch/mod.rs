//! Record batches (magic 2): the unit that producers send, the log stores and consumers read.
//!
//! Layout, big-endian: base offset 0..8, batch length 8..12 (all that follows it), leader epoch
//! 12..16, magic 16, CRC-32C 17..21 (of everything from 21 on), attributes 21..23, last offset
//! delta 23..27, base and max timestamp 27..43, producer id, epoch, base sequence 43..57, count
//! 57..61, then the records, possibly compressed. Source: KIP-98, Kafka's `DefaultRecordBatch`.
//!
//! Start reading at `check_produced`, then `Walk` and `recode`. `records` iterates over records,
//! and `marker` has the transaction markers. Compaction inspects records with `views` and removes
//! them with `thin`.

mod builder;
mod check;
mod compress;
mod decompress;
mod header;
mod marker;
mod recode;
mod record_stream;
mod records;
mod thin;
mod uniform;
mod views;
mod walk;

pub use builder::{BatchBuilder, NewRecord};
pub use check::{BatchError, CheckedBatch, check_produced};
pub use compress::Compression;
pub use header::{
    BATCH_HEAD_BYTES, BATCH_HEADER_BYTES, BatchHeader, Codec, TimestampType, count_records,
    patched_head, whole_batches_length,
};
pub use marker::Marker;
pub use recode::recode;
pub use records::{Mark, Marks, Record, Records, marks, records};
pub use thin::{Thinned, bare, thin};
pub use views::{RecordView, look_at_records};
pub use walk::{Flaw, Validated, Walk, Wanted};

#[cfg(test)]
mod tests;
