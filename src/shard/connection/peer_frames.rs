//! The first byte of each frame that nodes send each other, besides those of replication, which are
//! lower. What they mean is said where they are used.

/// One list, as no two may be the same: the compiler sees to that.
#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum First {
    Letter = 64,
    Joined = 65,
    Alive = 66,
    Mark = 67,
    Marked = 68,
    Verify = 69,
    Verified = 70,
    Join = 71,
    SentAway = 72,
    Fragment = 73,
    Repair = 80,
    VerifyAt = 88,
    Ask = 96,
    Answer = 97,
    DeadLetters = 98,
    Ends = 99,
    Batch = 112,
    Appended = 113,
}

/// True for the first byte of a frame that must not wait behind records: Raft messages and
/// heartbeats. Such a frame has no order relative to frames of other kinds.
pub fn is_control(first: u8) -> bool {
    let control = [First::Letter, First::Joined, First::Alive, First::SentAway];
    control.iter().any(|kind| *kind as u8 == first)
}
