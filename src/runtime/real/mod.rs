//! The real drivers: machines on pinned threads, over a ring of one of two kinds.
//!
//! Each core runs one task, the loop of `pump`: gather what happened, let each shard take its turn,
//! perform what it decided, submit once, and sleep if nothing is left to do. `gather`, `perform`
//! and `rest` are the loop's three hands; `core` holds what all four work on. Sockets, files, the
//! timer and the doorbell are waited for in `ring`: io_uring, or epoll and a few threads. `driver`
//! chooses. `disks` hands the ring what a shard wants of its files, and `helper` what takes long.
//!
//! Begin at `run`, then `pump`.

mod accept;
mod bind;
mod core;
mod descriptors;
mod dial;
mod directory;
mod disks;
mod driver;
mod errands;
mod error;
mod files;
mod gather;
mod helper;
mod inbox;
mod listen;
mod lookups;
mod mesh;
mod net;
mod patience;
mod perform;
mod pump;
mod ready;
mod rest;
mod ring;
mod run;
mod send_stats;
mod sender;
#[cfg(any(test, feature = "faults"))]
mod shim;
mod socket;
mod stats;
mod stop;

mod timer;
#[cfg(any(test, feature = "faults"))]
mod volatile;
mod zero_copy;

pub use bind::{resolve, warn_of_absent};
pub use directory::FileDirectory;
pub use driver::Driver;
pub use error::{BindError, RunError};
pub use listen::{Listeners, those_there};
pub(crate) use run::run_with;
pub use run::{Config, ShardHome, run, run_on};
pub use stats::{ShardPhase, Stats, TurnStats};
pub use stop::Stopper;
pub(crate) use zero_copy::ZeroCopyMode;

#[cfg(test)]
mod conformance_tests;
#[cfg(test)]
mod net_tests;
#[cfg(test)]
mod zero_copy_tests;
