//! The simulated driver: disk, network and clock, all determined by one seed.
//!
//! Nothing here touches the operating system. `SimDisk` is a shard's directory that loses unflushed
//! data and injects the configured faults; `SimDirectory` is its blocking interface. `World` runs
//! one process's state machines over such disks, with the caller acting as the clients; `Net`
//! connects several worlds. Each purpose has its own random stream, so that an extra draw in one
//! does not shift the others.
//!
//! Start reading at `disk`, then `file` for the effects of a crash.

pub mod disk;
mod earliest;
pub mod faults;
pub mod world;
mod write_buffer;

mod corruption;
mod dial;
mod directory;
mod file;
mod listen;
mod logged;
mod migration;
mod net;
mod network;
mod queue;
mod slowness;
mod step;
mod store;
mod tls;
mod turn_limit;

pub use corruption::Corruption;
pub use directory::SimDirectory;
pub use disk::SimDisk;
pub use faults::{DiskFaults, Plant, Tally};
pub use logged::{logged, logged_at};
pub use net::{LinkSpeed, Net};
pub use network::NetworkFaults;
pub use slowness::{CoreLoad, DiskSpeed, Interface, LinkLoss, Stalls, changing_load};
pub use store::{Bucket, SimStore, StoreFaults};
pub use tls::SimulatedTls;
pub use world::{BootFailure, Notice, SocketId, TurnTimes, World};

#[cfg(test)]
mod tests;
