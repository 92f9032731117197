//! The console's flags, and the sockets of its servers.

pub(crate) mod flags;
mod servers;

pub(crate) use servers::Servers;

/// Where the console listens by default. The ports after 9092 are often those of further listeners,
/// nodes or shards.
pub(crate) const DEFAULT_ADDRESS: &str = "localhost:9592";
