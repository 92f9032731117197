//! The real drivers: state machines on pinned threads, over io_uring or epoll.
//!
//! Each core runs the loop in `event_loop`: collect events (`gather`), give each shard its turn,
//! execute its actions (`perform`), submit once, and sleep if there is no work (`idle`). `core`
//! holds the loop's state. Sockets, files, the timer and the doorbell are awaited in `ring`, whose
//! implementation `driver` chooses. `disks` submits file I/O to the ring, and slow operations to
//! `helper`. TLS is in `handshake` and `session`. `external` lets another crate supply the ring.
//!
//! Start reading at `run`, then `event_loop`.

mod accept;
mod background;
mod bind;
mod core;
mod descriptors;
mod dial;
mod directory;
mod disks;
mod doorbell;
mod driver;
mod endpoint;
mod error;
mod event_loop;
pub mod external;
mod files;
mod gather;
mod handshake;
mod helper;
mod idle;
mod inbox;
mod listen;
mod liveness;
mod lookups;
mod mesh;
mod net;
mod open_files;
mod perform;
mod ready;
#[cfg(any(test, feature = "conformance"))]
mod rig;
mod ring;
mod run;
mod send_stats;
mod sender;
mod session;
#[cfg(any(test, feature = "faults"))]
mod shim;
mod socket;
mod socket_memory;
mod stats;
mod stop;
mod timer;
#[cfg(any(test, feature = "faults"))]
mod volatile;
mod watchdog;
mod wildcard;
mod zero_copy;

pub use bind::{resolve, warn_of_absent};
pub use directory::FileDirectory;
pub use driver::Driver;
pub use error::{BindError, RunError};
pub use listen::{Listeners, those_there};
#[cfg(any(test, feature = "conformance"))]
pub use rig::{Scratch, check_conforms};
pub use run::{Config, ShardHome, run, run_on};
pub use run::{run_with, run_with_store};
pub(crate) use session::Session;
pub use stats::{ShardPhase, Stats, TurnStats};
pub use stop::Stopper;
pub use wildcard::listen_dual_stack;
pub use zero_copy::ZeroCopyMode;

#[cfg(test)]
mod tests;
