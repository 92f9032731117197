//! Runtime: the only module that touches the operating system.
//!
//! Knows: cores, memory, sockets, files, clocks, the requests to an object store; how a state
//! machine is driven by events and actions.
//! Must not know: Kafka, the meaning of bytes.
//! May use: `base`. Used by: every module that is driven, and by `server` and `cli`.
//!
//! Three drivers implement one contract. `real` runs state machines on pinned threads, over
//! io_uring or, where that is unavailable, over epoll and worker threads. `sim` runs them over a
//! disk, network and clock determined by one seed. `conformance` is the suite that all three pass.
//! `unsafe`, atomics, locks and channels are confined to this module, and to the drivers
//! that other crates build on `real::external`.
//!
//! Start reading at `machine`, then `event` and `disk`.

pub mod machine;

mod allocator;
pub mod block;
mod buffer_limits;
pub mod checksums;
mod copy_on_write;
mod core_load;
pub mod disk;
pub mod durations;
pub mod event;
#[cfg(any(test, feature = "faults"))]
pub mod faults;
pub mod log_queue;
mod pool;
mod prefault;
pub mod probe;
pub mod process;
mod raw;
pub mod real;
mod screen;
pub mod shadow;
mod shared;
mod stack;
pub mod store;
mod system;
mod terminal;
mod tls;
mod watched;

pub mod sim;

#[cfg(any(test, feature = "conformance"))]
mod conformance;
#[cfg(any(test, feature = "testing"))]
pub mod counting;

pub use allocator::Allocator;
pub use block::{Block, BlockPool};
pub use buffer_limits::{limit_idle_blocks, limit_receive_socket_bytes, limit_unsent_socket_bytes};
pub use core_load::BusyTime;
pub use disk::{Directory, DiskDone, DiskError, DiskOp, DiskOutput, DiskSpace, FileId, Ticket};
pub use event::{
    Actions, Bind, BindRefusal, Bound, CloseReason, ConnectionId, DetachedSocket, Dial,
    DialRefusal, DialTicket, Errand, Event, ListenerId, Send,
};
pub use machine::{Boot, Machine};
pub use pool::IDLE_BYTES_MAX;
pub use prefault::{Prefaulter, Urgency};
pub use screen::{Screen, ScreenSize};
pub use shared::{SharedCounter, SharedCounters};
pub use system::{end_with_closed_pipe, keep_freed_memory, lower_priority};
pub use terminal::read_hidden_line;
pub use tls::{Secure, Secured, TlsFailure, TlsProfile, TlsProvider};
pub use watched::Watched;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;
