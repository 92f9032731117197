//! Thalweg: a commit log that speaks the Kafka protocol.
//!
//! One process, one pinned thread per core. A *shard* owns its connections, partitions, journal and
//! caches; a core runs one or more shards. Shards communicate by messages. The data path takes no
//! locks.
//!
//! All logic of a shard is one state machine, the runtime's `Machine`: events in (bytes received,
//! disk completions, messages from other shards, timers), actions out (receive, send, disk
//! operations, messages). The machine never blocks and never reads a clock. Three drivers run it:
//! io_uring in production, epoll and threads where io_uring is unavailable, and a simulator that
//! controls disk, network and time and replays any run from its seed. The cargo feature `glommio`
//! adds a driver on that crate.
//!
//! # The library
//!
//! Three modules are meant for other programs:
//!
//! - [`wire`]: encoding and decoding of the Kafka protocol and of record batches.
//! - [`load`]: the load engine, which drives any Kafka broker and verifies what it acknowledged.
//! - [`base`]: the units, ids and limits that these two use.
//!
//! The broker's internals are crates with their own documentation, for example
//! `cargo doc -p thalweg-replication`. Rust names and types may change with every release.

#[doc(inline)]
pub use thalweg_base as base;
#[doc(inline)]
pub use thalweg_load as load;
#[doc(inline)]
pub use thalweg_wire as wire;
