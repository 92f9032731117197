//! Partition logs, built on the journal.
//!
//! Knows: offsets, leader epochs, producers and their sequences, transaction boundaries, the high
//! watermark, waiting requests, retention, topic configuration.
//! Must not know: sockets, peers, groups, requests and their versions.
//! May use: `base`, `wire` (record batches), `runtime` (data types), `journal`.
//!
//! A partition is a stream of the journal: offset -> index, leader epoch -> term. Nothing here
//! blocks: changes that must be durable first are queued, and `Partitions::settle` reports which
//! requests are complete.
//!
//! Start reading at `Partitions::append`, then `Partitions::settle`, then `read`. Follower appends
//! are in `replicated`, and `removal` decides on every truncation of records. For compaction,
//! `compaction` has the rules, `compactor` runs them, and `cleanable` picks the partition. `damage`
//! tracks records that the disk has lost, and `mirror` appends the batches of another cluster.
//! `tiered` has what tiered storage needs of the log.

pub mod partitions;

mod partition;
mod table;

mod aborted_count;
mod admit;
mod conversion;
mod decompression;
mod producer_count;
mod producer_expiry;
mod producers;
mod transactions;

mod epoch_scan;
mod epochs;
mod former_replicas;
mod future;
mod history;
mod mirror;
mod pending;
mod removal;
pub mod replicated;
mod set_aside;
mod waiters;
mod watches;

mod backlog;
mod disk_plan;
mod disk_retention;
mod disk_survey;
mod follower_reads;
mod offset_search;
pub mod read;
pub mod retention;
mod retention_arrivals;
pub mod retention_clock;
mod tiered;

mod damage;
mod rebuild;
mod recovery;
mod relaxed_sets;
mod resync;
mod scrub_progress;
mod snapshot;

mod cleanable;
pub mod compaction;
mod compaction_bound;
mod compaction_holds;
pub mod compactor;
mod key_reads;
mod refill;
mod superseded_offsets;

pub mod config;
pub mod config_table;
pub mod describe;
pub mod error;
pub mod offset;
pub mod settled;
mod streams;
mod tier_config;

#[cfg(any(test, feature = "testing"))]
pub mod test_world;
#[cfg(test)]
mod tests;

pub use admit::RecordCheck;
pub use backlog::{Backlog, BacklogQuery, first_time};
pub use compaction::{MapCapacity, Round, keys_in};
pub use compaction_holds::CompactionHold;
pub use compactor::{Compactor, Worked};
pub use config::{CleanupPolicy, ConfigError, JointLimit, Overrides, TopicConfig};
pub use config_table::{ConfigKey, ConfigKind, SHARD_COUNT, TOPIC_CONFIGS};
pub use conversion::Conversion;
pub use damage::{DamagedRange, RepairStatus};
pub use decompression::{start_walk, stored_bytes_max};
pub use describe::ProducerFacts;
pub use disk_plan::{DiskMark, DiskPlan, DiskPlanner, DiskReport, DiskStep};
pub use disk_retention::DiskLimits;
pub use disk_survey::DiskSurvey;
pub use epochs::RELEASED_EPOCHS_MAX;
pub use error::LogError;
pub use future::{CopyState, ReplicaState};
pub use history::{History, Overlap};
pub use key_reads::COMPACTION_READ;
pub use mirror::{CheckedAppend, MirrorCheck, MirrorError, MirrorProgress};
pub use offset::{AckToken, FetchToken, LeaderEpoch, Offset, WatchToken};
pub use offset_search::OffsetSearch;
pub use partitions::{Append, Appended, Deleted, PartitionFacts, Partitions, PartitionsSettings};
pub use producer_count::EvictedProducers;
pub use producers::FirstSequence;
pub use read::{
    FetchParams, Isolation, OffsetFound, OffsetPlan, OffsetSpec, ReadPlan, RecordSearch, SearchPlan,
};
pub use refill::RefillStart;
pub use removal::OtherReplicas;
pub use replicated::{Followed, SetId};
pub use resync::CompactionState;
pub use retention_clock::{
    ClockEvent, ClockEvidence, ProducerEvidence, RetentionClock, RetentionTime, TimestampSampler,
};
pub use set_aside::{CopyFacts, CopyId, SET_ASIDE_READ};
pub use settled::{Decided, Settled};
pub use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};
pub use tier_config::{REMOTE_STORAGE_ENABLE, TIER_ID, TierConfig, TierId};
pub use tiered::{Leadership, LogStart, RetentionCheck};
pub use transactions::Aborted;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: thalweg_runtime::counting::Counting = thalweg_runtime::counting::Counting;
