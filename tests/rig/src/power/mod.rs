//! Simulated power cuts: an ext4 file system on a disk that loses unflushed writes.
//!
//! ```text
//! broker -> ext4 -> loop device -> file `disk` in a FUSE file system -> VolatileDisk -> image
//! ```
//!
//! The FUSE daemon is a separate process and never accesses the mount that it serves, which would
//! deadlock. All mounts are in a private mount namespace, and the loop device detaches with its
//! last user, so nothing is left behind however the rig exits.
//!
//! Start reading at `PowerRig`.

mod disk;
mod fuse;
mod rig;
mod self_test;
mod system;

pub use disk::Cut;
pub use fuse::serve;
pub use rig::PowerRig;
pub use self_test::{Trial, trial};
pub use system::{die_with_parent, own_mounts, required, run};
