//! What the simulator needs: the messages of the handshake, and the settings by which simulated
//! nodes differ from real ones.

use std::cell::Cell;

pub use crate::hello::{Hello, Purpose, Transcript, is_proven, prove};
use thalweg_base::ByteCount;

/// How the simulated nodes of one thread differ from real ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrides {
    /// The size above which a frame travels in fragments, in place of `LINK_FRAME_BYTES_MAX`.
    pub link_frame_bytes_max: Option<ByteCount>,
}

thread_local! {
    static OVERRIDES: Cell<Overrides> = Cell::default();
}

impl Overrides {
    /// Returns the overrides of this thread.
    pub fn get() -> Self {
        OVERRIDES.get()
    }

    /// Applies these overrides to all shards that run on this thread.
    pub fn set(self) {
        OVERRIDES.set(self);
    }
}
