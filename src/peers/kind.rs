//! The kind of a peer frame, which is its first byte. A released value never changes its meaning.

/// Kinds from 1 to this one are reserved for `replication::Frame`.
pub const REPLICATION_MAX: u8 = 63;
pub const RAFT: u8 = 64;
pub const JOINED: u8 = 65;
/// Sent on every connection. The version of the sender's metadata follows.
pub const HEARTBEAT: u8 = 66;
pub const WRITE_MARKER: u8 = 67;
pub const MARKER_WRITTEN: u8 = 68;
pub const VERIFY: u8 = 69;
/// The response to `VERIFY`, `ADD_PARTITIONS` and `VERIFY_AT`.
pub const VERIFIED: u8 = 70;
pub const ADD_PARTITIONS: u8 = 71;
/// Rejects a duplicate process.
pub const DUPLICATE_NODE: u8 = 72;
/// A part of a frame that is too large for the link.
pub const FRAGMENT: u8 = 73;
/// Wraps a replication or repair frame of a relayed link with the shards of its sender and its
/// receiver.
pub const RELAYED: u8 = 74;
/// A `LatencyReport` for the controller.
pub const LATENCIES: u8 = 75;
pub const REPAIR: u8 = 80;
/// Wraps a `VERIFY` or `ADD_PARTITIONS` frame with a token and the newest stream it refers to.
pub const VERIFY_AT: u8 = 88;
pub const SHARE_REQUEST: u8 = 96;
/// The response to `SHARE_REQUEST`, `DEAD_LETTERS` and `END_OFFSETS`.
pub const SHARE_RESPONSE: u8 = 97;
pub const DEAD_LETTERS: u8 = 98;
pub const END_OFFSETS: u8 = 99;
pub const BACKLOGS: u8 = 100;
pub const BACKLOGS_RESPONSE: u8 = 101;
pub const CHANGES: u8 = 102;
pub const CHANGES_RESPONSE: u8 = 103;
pub const SUMMARY: u8 = 104;
// 112 and 113 were used for forwarded batches.
pub const BALANCE: u8 = 123;
pub const BALANCE_RESPONSE: u8 = 124;

/// Returns whether frames of this kind must not wait behind records. Such frames are not ordered
/// relative to other kinds.
pub fn is_control(kind: u8) -> bool {
    matches!(kind, RAFT | JOINED | HEARTBEAT | DUPLICATE_NODE | LATENCIES)
}
