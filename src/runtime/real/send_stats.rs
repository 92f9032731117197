//! Counts how the bytes of a shard's connections were sent: with a copy, or without.

use std::sync::atomic::{AtomicU64, Ordering};

use thalweg_base::{Metric, Reading};

static ZERO_COPY: Metric = Metric::counter(
    "thalweg_send_zero_copy_bytes_total",
    "Bytes to clients and other nodes that the kernel took without a copy.",
);
static COPIED: Metric = Metric::counter(
    "thalweg_send_copied_bytes_total",
    "Bytes to clients and other nodes that the kernel copied.",
);
static FALLBACK: Metric = Metric::counter(
    "thalweg_send_fallback_bytes_total",
    "The copied bytes that belonged to zero-copy sends: the kernel copied them anyway.",
);
static HELD: Metric = Metric::gauge(
    "thalweg_send_held_bytes",
    "Bytes of zero-copy sends that the kernel has not released yet.",
);

/// A shard's counters of sent bytes. A zero-copy send is counted when it is released.
#[derive(Debug, Default)]
pub(super) struct SendStats {
    pub(super) zero_copy: ByteCounter,
    pub(super) copied: ByteCounter,
    pub(super) fallback: ByteCounter,
    pub(super) held: ByteCounter,
}

/// A counter with a single writer, which needs no atomic read-modify-write.
#[derive(Debug, Default)]
pub(super) struct ByteCounter(AtomicU64);

impl SendStats {
    pub(super) fn readings(&self) -> [Reading; 4] {
        [
            Reading::whole(&ZERO_COPY, self.zero_copy.get()),
            Reading::whole(&COPIED, self.copied.get()),
            Reading::whole(&FALLBACK, self.fallback.get()),
            Reading::whole(&HELD, self.held.get()),
        ]
    }
}

impl ByteCounter {
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: usize) {
        self.0.store(self.get() + bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn subtract(&self, bytes: usize) {
        self.0.store(self.get() - bytes as u64, Ordering::Relaxed);
    }
}
