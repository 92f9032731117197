//! Thalweg: a commit log that speaks the Kafka protocol.
//!
//! One process, one pinned thread per core. A *shard* owns its connections, partitions, journal and
//! caches; a core runs one or more shards. Shards communicate by messages. The data path takes no
//! locks.
//!
//! All logic of a shard is one state machine, [`runtime::Machine`]: events in (bytes received, disk
//! completions, messages from other shards, timers), actions out (receive, send, disk operations,
//! messages). The machine never blocks and never reads a clock. Three drivers run it: glommio and
//! io_uring in production, epoll and threads where io_uring is unavailable, and a simulator that
//! controls disk, network and time and replays any run from its seed.
//!
//! The modules, lowest layer first. A module may use only those listed before it, which
//! `tests/tidy.rs` checks:
//!
//! - [`base`]: units, ids, limits, checksums, random numbers, histograms.
//! - [`wire`]: Kafka protocol encoding and decoding; record batch headers; error codes.
//! - [`runtime`]: cores, sockets, files, memory, clocks; the only module that calls the OS.
//! - [`journal`]: one append-only log per shard: write groups, segments, recovery, cleaning.
//! - [`log`]: a partition over the journal: offsets, producers, high watermark, retention.
//! - [`cluster`]: the metadata state machine: topics, partitions and their shards.
//! - [`replication`]: replication from the leader of a replica set to its followers.
//! - [`groups`]: consumer groups and committed offsets.
//! - [`txn`]: the transaction coordinator's state machine.
//! - [`shares`]: share groups: record acquisition and acknowledgement.
//! - [`admin`]: config definitions and validation.
//! - [`shard`]: connections and request handling; maps errors to Kafka error codes.
//! - [`load`]: the load engine: stamped records, schedules, the ledger; not part of the broker.
//! - [`console`]: HTTP for metrics and health; reads snapshots only.
//! - [`cli`]: the command line: `serve`, `demo`, and commands that work with any Kafka broker.
//!
//! Start reading at `runtime::machine`, then `shard`.

pub mod admin;
pub mod base;
pub mod cli;
pub mod cluster;
pub mod console;
pub mod groups;
pub mod journal;
pub mod load;
pub mod log;
pub mod replication;
pub mod runtime;
pub mod shard;
pub mod shares;
pub mod txn;
pub mod wire;
