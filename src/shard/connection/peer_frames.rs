//! The type bytes of peer frames, except for replication frames, which use lower values. Each type
//! is documented where it is used.

/// The first byte of a peer frame. A single enum lets the compiler reject duplicate values.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum PeerFrameType {
    Raft = 64,
    Joined = 65,
    Heartbeat = 66,
    WriteMarker = 67,
    MarkerWritten = 68,
    Verify = 69,
    Verified = 70,
    Join = 71,
    DuplicateNode = 72,
    Fragment = 73,
    Repair = 80,
    VerifyAt = 88,
    ShareRequest = 96,
    ShareResponse = 97,
    DeadLetters = 98,
    Ends = 99,
    Batch = 112,
    Appended = 113,
}

/// Returns whether this frame type must not wait behind records, like Raft messages and heartbeats.
/// Such frames are not ordered relative to other types.
pub fn is_control(first: u8) -> bool {
    let control = [
        PeerFrameType::Raft,
        PeerFrameType::Joined,
        PeerFrameType::Heartbeat,
        PeerFrameType::DuplicateNode,
    ];
    control.iter().any(|kind| *kind as u8 == first)
}
