//! Log: a partition over the journal.
//!
//! Knows: offsets, leader epochs, producers and their sequences, where transactions begin and end,
//! the high watermark, who waits for what, retention, a topic's configuration.
//! Must not know: sockets, peers, groups, requests and their versions.
//! May use: `base`, `wire` (record batches), `runtime` (data types), `journal`.
//!
//! A partition is a stream of the journal: offset -> index, leader epoch -> term. Nothing here
//! waits: what must be durable first is queued, and `Partitions::settle` tells who may be answered.
//!
//! Begin at `Partitions::append`, then `Partitions::settle`, then `read`. What a follower takes
//! from its leader, or cuts, is in `replicated`. Compaction: `compaction`, who carries it out,
//! `compactor`, and which partition comes next, `dirt`. Records that the disk has lost: `damage`.

pub mod partitions;

mod partition;
mod table;

mod admit;
mod conversion;
mod producers;
mod transactions;

mod epochs;
mod pending;
pub mod replicated;
mod waiters;
mod watches;

mod offset_search;
pub mod read;
pub mod retention;
mod retention_arrivals;
pub mod retention_clock;

mod damage;
mod rebuild;
mod recovery;
mod relaxed_sets;
mod resync;
mod snapshot;

pub mod compaction;
pub mod compactor;
mod dirt;
mod key_reads;
mod replaced;

pub mod config;
pub mod config_table;
pub mod error;
pub mod inquiries;
pub mod offset;
pub mod settled;
mod streams;

#[cfg(test)]
mod history_tests;
#[cfg(test)]
pub(crate) mod test_world;

pub use admit::RecordCheck;
pub use compaction::{Room, Round, keys_in};
pub use compactor::{Compactor, Worked};
pub use config::{CleanupPolicy, ConfigError, Overrides, TopicConfig};
pub use config_table::{ConfigKey, ConfigKind, TOPIC_CONFIGS};
pub use conversion::Conversion;
pub use damage::{DamagedRange, RepairStatus};
pub use error::LogError;
pub use inquiries::ProducerFacts;
pub use key_reads::COMPACTION_READ;
pub use offset::{AckToken, FetchToken, LeaderEpoch, Offset, WatchToken};
pub use offset_search::OffsetSearch;
pub use partitions::{Append, Appended, Deleted, PartitionFacts, Partitions, PartitionsSettings};
pub use producers::FirstSequence;
pub use read::{
    Isolation, OffsetFound, OffsetPlan, OffsetSpec, ReadAsk, ReadPlan, RecordSearch, SearchPlan,
};
pub use replicated::{Followed, History, SetNumber};
pub use resync::CompactionState;
pub use retention_clock::{ClockNews, Heard, Inquiry, RetentionClock, RetentionTime, Witnesses};
pub use settled::{Decided, Settled};
pub use transactions::Aborted;
