//! Reads the data of a stopped broker, and schedules repairs for its next start.
//!
//! Knows: the journals and the metadata as one node has stored them.
//! Must not know: settings, running nodes.
//! May use: `data_dir`.

pub mod inspection;
pub mod replicas;

pub mod accept_metadata;
pub mod recovery;
