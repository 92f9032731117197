//! The protocol between nodes, after the handshake.
//!
//! Knows: the encoding of each kind of frame, the requests in flight.
//! Must not know: connections, how a message is handled, `Shard`.
//! May use: `message`, `timers`.
//!
//! The crate `peers` consumes the frames that concern the link itself: heartbeats, fragments and
//! the rejection of a duplicate process. Every other frame is a `PeerMessage`, and is dispatched by
//! `Shard::on_peer_message`. Start reading at `codec`.

mod backlogs;
pub mod codec;
pub mod pending;
pub mod request;

#[cfg(test)]
mod tests;
