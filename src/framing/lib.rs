//! The buffers of a connection that carries length-prefixed frames, from a client or a peer.
//!
//! Knows: the length prefix, the size limits of frames, the sends in flight.
//! Must not know: what a frame means, beyond the API key that selects its size limit.
//! May use: `base`, `runtime` (data types), and in tests `wire`. Used by: `peers`, `shard`.
//!
//! Most functions run for every request, and release builds have no link-time optimisation. So
//! those are marked `#[inline]`.

mod inbound;
mod outbound;

pub use inbound::{FrameSize, Inbound, NextFrame, ReceiveBuffer};
pub use outbound::Outbound;
