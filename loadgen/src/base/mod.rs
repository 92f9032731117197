//! What every layer uses: parsers, statistics, text and files.
//!
//! Must not know: workloads, brokers, reports.

pub mod address;
pub mod affinity;
pub mod failure;
pub mod files;
pub mod interrupt;
pub mod numbers;
pub mod provenance;
pub mod security;
pub mod statistics;
pub mod table;
pub mod text;
