//! Base: what every room means by a number.
//!
//! Knows: units, ids and maps by them, readings, limits, checksums, seeded random numbers, how
//! numbers are packed and users' text is quoted, RE2's syntax, which bug a test has planted.
//! Must not know: I/O, async, Kafka.
//! May use: nothing of ours. Used by: every room.
//!
//! Begin at `limits`, where every bound of the program stands.

pub mod limits;

pub mod by_name;
pub mod chunked;
pub mod crc;
pub mod id;
pub mod map;
pub mod plant;
pub mod quote;
pub mod random;
pub(crate) mod re2;
pub mod reading;
pub(crate) mod scale;
pub mod time;
pub mod unit;
pub mod varint;

pub use by_name::ByName;
pub use chunked::ChunkedVec;
pub use id::{NodeId, ShardId};
pub use map::IdMap;
pub use plant::is_planted;
pub use quote::Quoted;
pub use reading::{Metric, MetricKind, Reading, ReadingValue, Spread};
pub use time::{Now, Seldom, Span, Ticks, WallMs};
pub use unit::{ByteCount, Position};
