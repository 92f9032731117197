//! Basic types and utilities that all modules share.
//!
//! Knows: units, ids and id maps, metrics, limits, checksums, seeded random numbers, varints,
//! quoting of user input, RE2 syntax, planted bugs.
//! Must not know: I/O other than name resolution, async, Kafka.
//! May use: nothing of ours. Used by: every module.
//!
//! Start reading at `limits`, which defines all limits of the program. `liveness` has the timeouts
//! of failure detection.

pub mod limits;
pub mod liveness;

pub mod activity;
pub mod address;
pub mod by_name;
pub mod chunked;
pub mod client_activity;
pub mod crc;
pub mod delays;
pub mod failure;
pub mod id;
pub mod logging;
pub mod map;
pub mod plant;
pub mod quote;
pub mod random;
pub mod re2;
pub mod reading;
pub mod scale;
pub mod stages;
pub mod time;
pub mod unit;
pub mod varint;

pub mod condition;
pub mod escape;
pub mod roles;
pub mod status_note;
pub mod table;

pub use by_name::ByName;
pub use chunked::ChunkedVec;
pub use id::{NodeId, ShardId};
pub use map::IdMap;
pub use plant::is_planted;
pub use quote::{Quoted, is_printable};
pub use reading::{Metric, MetricKind, Reading, ReadingValue, SpanHistogram};
pub use time::{LogThrottle, Now, Span, Ticks, WallMs};
pub use unit::{ByteCount, Position};
