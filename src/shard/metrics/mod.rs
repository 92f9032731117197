//! What a shard measures: counters and gauges, consumer lag, traffic by topic, and the stages of
//! requests.
//!
//! Knows: the names of the metrics, and what was reported last.
//! Must not know: HTTP, the format in which metrics are exported.
//! May use: the submodules that it measures; its files extend `Shard`.
//!
//! Start reading at `readings`. Lag, traffic and stages are measured only while metrics have a
//! reader.

mod cluster;
pub mod lag;
pub mod readings;
pub mod requests;
mod tiering;
pub mod topic_traffic;
