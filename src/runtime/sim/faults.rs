//! Fault rates, planted bugs, and counters of the faults that occurred.

use std::collections::BTreeMap;
use std::fmt;

use thalweg_base::{ByteCount, Span};

/// A disk's fault rates and limits. A rate of 100 means one in 100 operations; zero means never.
#[derive(Clone, Copy, Debug)]
pub struct DiskFaults {
    /// Rate of short writes.
    pub short_write: u64,
    /// Rate of failed writes, which may have written any of their sectors.
    pub write_error: u64,
    /// Rate of failed flushes, which persist a subset of their data and lose the rest.
    pub flush_error: u64,
    /// Rate of transient read errors.
    pub read_error: u64,
    /// Rate of reads that return a flipped bit, while the stored data stays intact.
    pub read_flip: u64,
    /// Rate of writes that land elsewhere in the directory and report success.
    pub misdirect: u64,
    /// Rate of operations that take a hundred times as long.
    pub slow: u64,
    /// Rate of ENOSPC when preparing a file.
    pub full: u64,
    /// Whether these faults also occur during startup.
    pub at_boot: bool,
    /// Whether read faults also occur during startup, 20 times more rarely.
    pub reads_at_boot: bool,
    /// Maximum latency of a normal operation.
    pub latency_max: Span,
    /// The size of the file system.
    pub capacity: ByteCount,
}

impl DiskFaults {
    /// A disk that never fails, though a crash still drops what was not flushed.
    pub const NONE: Self = Self {
        short_write: 0,
        write_error: 0,
        flush_error: 0,
        read_error: 0,
        read_flip: 0,
        misdirect: 0,
        slow: 0,
        full: 0,
        at_boot: false,
        reads_at_boot: false,
        latency_max: Span::millis(1),
        capacity: ByteCount::mib(1 << 20),
    };

    /// Returns true if these faults can fail a journal permanently.
    pub fn is_fatal(&self) -> bool {
        self.short_write + self.write_error + self.flush_error > 0
    }
}

/// A planted bug, which proves that the test suite detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A flush is reported as done before it has done anything.
    AckBeforeFlush,
    /// A flush, or a durable write, makes nothing durable.
    NoFlush,
    /// Some disk completions are never delivered.
    LostWakeUp,
    /// Some responses are corrupted, as if a checksum check had missed it.
    CorruptionServed,
    /// Some pairs of responses on a connection are swapped.
    RepliesSwapped,
    /// Some connections silently drop all further responses.
    RepliesLost,
    /// Some connections are closed during migration.
    MovesLost,
    /// Dial results are never delivered.
    DialsLost,
    /// A new connection starts with the bytes last received on another one.
    BytesOfAnother,
}

/// How often each kind of fault or event happened.
#[derive(Clone, Debug, Default)]
pub struct Tally(pub BTreeMap<&'static str, u64>);

impl Tally {
    pub fn hit(&mut self, kind: &'static str) {
        self.add(kind, 1);
    }

    pub fn add(&mut self, kind: &'static str, count: u64) {
        *self.0.entry(kind).or_default() += count;
    }

    pub fn count(&self, kind: &str) -> u64 {
        self.0.get(kind).copied().unwrap_or_default()
    }

    pub fn merge(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            self.add(kind, *count);
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, count) in &self.0 {
            writeln!(f, "  {kind:<28} {count:>10}")?;
        }
        Ok(())
    }
}
