//! Thalweg: a commit log that speaks the Kafka protocol.
//!
//! One process, one pinned thread per core. A *shard* owns its connections, partitions, journal and
//! caches; a core runs one or more shards. Shards communicate by messages. The data path takes no
//! locks.
//!
//! All logic of a shard is one state machine, [`runtime::Machine`]: events in (bytes received, disk
//! completions, messages from other shards, timers), actions out (receive, send, disk operations,
//! messages). The machine never blocks and never reads a clock. Three drivers run it: io_uring in
//! production, epoll and threads where io_uring is unavailable, and a simulator that controls disk,
//! network and time and replays any run from its seed. The cargo feature `glommio` adds a driver on
//! that crate.
//!
//! # The library
//!
//! Three modules are meant for other programs:
//!
//! - [`wire`]: encoding and decoding of the Kafka protocol and of record batches.
//! - [`load`]: the load engine, which drives any Kafka broker and verifies what it acknowledged.
//! - [`base`]: the units, ids and limits that these two use.
//!
//! The other modules are the broker's internals and are hidden here. Each is a crate with its own
//! documentation, for example `cargo doc -p thalweg-replication`. Released names keep working: a
//! crate's `compat` module exports its items together with deprecated aliases.

#[doc(inline)]
pub use thalweg_base::compat as base;
#[doc(inline)]
pub use thalweg_load as load;
#[doc(inline)]
pub use thalweg_wire as wire;

#[doc(hidden)]
pub use thalweg_access as access;
#[doc(hidden)]
pub use thalweg_admin::compat as admin;
#[doc(hidden)]
pub use thalweg_cli::compat as cli;
#[doc(hidden)]
pub use thalweg_client::compat as client;
#[doc(hidden)]
pub use thalweg_cluster::compat as cluster;
#[doc(hidden)]
pub use thalweg_console as console;
#[doc(hidden)]
pub use thalweg_groups::compat as groups;
#[doc(hidden)]
pub use thalweg_journal::compat as journal;
#[doc(hidden)]
pub use thalweg_log::compat as log;
#[doc(hidden)]
pub use thalweg_replication::compat as replication;
#[doc(hidden)]
pub use thalweg_runtime::compat as runtime;
#[doc(hidden)]
pub use thalweg_shard::compat as shard;
#[doc(hidden)]
pub use thalweg_shares::compat as shares;
#[doc(hidden)]
pub use thalweg_tls as tls;
#[doc(hidden)]
pub use thalweg_txn::compat as txn;
