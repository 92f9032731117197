//! Process-wide limits on buffers that no state machine accounts for: free blocks, and the kernel's
//! socket buffers. Set them before the first core starts.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use thalweg_base::ByteCount;

static IDLE_BYTES: AtomicUsize = AtomicUsize::new(usize::MAX);
/// 0 leaves the kernel's default.
static UNSENT_BYTES: AtomicU32 = AtomicU32::new(0);
/// 0 lets the kernel grow each receive buffer.
static RECEIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Limits the free blocks that each `BlockPool` created from now on keeps for reuse.
pub fn limit_idle_blocks(bytes: ByteCount) {
    IDLE_BYTES.store(bytes.as_usize(), Ordering::Relaxed);
}

/// Limits the unsent bytes that the kernel takes for each new connection (`TCP_NOTSENT_LOWAT`).
/// Otherwise a peer that does not read holds up to 4 MiB there, which count against a cgroup of
/// version 2. Bytes in flight are not limited. TLS encrypts half as much ahead of the socket.
pub fn limit_unsent_socket_bytes(bytes: u32) {
    UNSENT_BYTES.store(bytes, Ordering::Relaxed);
}

/// Fixes the kernel's receive buffer of each new connection (`SO_RCVBUF`, which the kernel
/// doubles). Otherwise a producer whose requests wait for memory holds megabytes there.
pub fn limit_receive_socket_bytes(bytes: ByteCount) {
    RECEIVE_BYTES.store(bytes.as_usize(), Ordering::Relaxed);
}

pub(crate) fn receive_bytes_max() -> Option<usize> {
    Some(RECEIVE_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}

pub(crate) fn idle_bytes_max() -> usize {
    IDLE_BYTES.load(Ordering::Relaxed)
}

pub(crate) fn unsent_bytes_max() -> Option<u32> {
    Some(UNSENT_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}
