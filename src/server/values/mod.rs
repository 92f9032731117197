//! Parses the values that flags and configuration files share.
//!
//! Knows: sizes, durations and paths as people write them.
//! Must not know: which file or flag has a value.
//! May use: no other submodule.

pub mod paths;

pub use thalweg_client::values::{byte_count, duration};
