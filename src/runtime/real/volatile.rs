//! The `volatile-disk` fault: unflushed writes stay in process memory, so a kill loses them.

use std::collections::HashMap;
use std::sync::Mutex;

use bytes::Bytes;

use super::files::{ShardDirectory, failed};
use crate::disk::{DiskError, FileId};
use crate::system;
use thalweg_base::{ByteCount, Position};

/// A write that has not reached the file.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    number: u64,
    at: u64,
    data: Bytes,
}

/// Pending writes per file, oldest first.
#[derive(Default)]
pub(super) struct Volatile {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: HashMap<FileId, Vec<Pending>>,
    numbers: u64,
}

impl Volatile {
    /// Buffers a write, and returns it for a `persist` of just this write.
    pub(super) fn put(&self, file: FileId, at: Position, data: Bytes) -> Vec<Pending> {
        let mut state = self.state.lock().expect("no holder panics");
        state.numbers += 1;
        let write = Pending {
            number: state.numbers,
            at: at.0,
            data,
        };
        let writes = state.files.entry(file).or_default();
        writes.push(write.clone());
        vec![write]
    }

    /// Returns the writes that a flush of `file` would cover now.
    pub(super) fn pending(&self, file: FileId) -> Vec<Pending> {
        let state = self.state.lock().expect("no holder panics");
        state.files.get(&file).cloned().unwrap_or_default()
    }

    fn remove_persisted(&self, file: FileId, writes: &[Pending]) {
        let mut state = self.state.lock().expect("no holder panics");
        if let Some(kept) = state.files.get_mut(&file) {
            kept.retain(|kept| writes.iter().all(|write| write.number != kept.number));
        }
    }

    pub(super) fn forget(&self, file: FileId) {
        let mut state = self.state.lock().expect("no holder panics");
        state.files.remove(&file);
    }

    /// Returns the end of the pending writes of `file`, which is its minimum length.
    pub(super) fn end_of(&self, file: FileId) -> ByteCount {
        let pending = self.pending(file);
        let ends = pending.iter().map(|w| w.at + w.data.len() as u64);
        ByteCount(ends.max().unwrap_or(0))
    }
}

/// Applies the pending writes to `memory`, whose first `count` bytes came from the file. Returns
/// the new length.
fn overlay(pending: &[Pending], memory: &mut [u8], at: u64, count: usize) -> usize {
    let end = at + memory.len() as u64;
    let mut filled = count;
    for write in pending {
        let from = write.at.max(at);
        let to = (write.at + write.data.len() as u64).min(end);
        if from >= to {
            continue;
        }
        let target = (from - at) as usize..(to - at) as usize;
        let source = (from - write.at) as usize..(to - write.at) as usize;
        if target.start > filled {
            memory[filled..target.start].fill(0);
        }
        filled = filled.max(target.end);
        memory[target].copy_from_slice(&write.data[source]);
    }
    filled
}

/// Reads the file with its pending writes applied.
pub(super) fn read(
    directory: &ShardDirectory,
    file: FileId,
    at: Position,
    memory: &mut [u8],
) -> Result<usize, DiskError> {
    let open = directory.open_file(file, false)?;
    let fail = |errno| failed("read", file, errno);
    // Snapshot first, so that a concurrently persisted write is seen in at least one place.
    let pending = directory.volatile.as_ref().map(|all| all.pending(file));
    let count = system::read_at(&open, memory, at.0).map_err(fail)?;
    Ok(overlay(&pending.unwrap_or_default(), memory, at.0, count))
}

/// Writes `writes` to the file and flushes it.
pub(super) fn persist(
    directory: &ShardDirectory,
    file: FileId,
    writes: &[Pending],
) -> Result<(), DiskError> {
    let open = directory.open_file(file, false)?;
    for write in writes {
        let fail = |errno| failed("write", file, errno);
        system::write_at(&open, &write.data, write.at).map_err(fail)?;
    }
    let synced = open.sync_data();
    synced.map_err(|error| failed("fdatasync", file, system::errno_of(&error)))?;
    if let Some(volatile) = &directory.volatile {
        volatile.remove_persisted(file, writes);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_writes_lie_over_older_ones_and_over_the_file() {
        let volatile = Volatile::default();
        let file = FileId(1);
        volatile.put(file, Position(2), Bytes::from_static(b"aaaa"));
        volatile.put(file, Position(4), Bytes::from_static(b"bb"));
        volatile.put(file, Position(8), Bytes::from_static(b"cc"));
        let mut memory = *b"........";

        let count = overlay(&volatile.pending(file), &mut memory, 1, 4);

        assert_eq!(count, 8);
        assert_eq!(&memory, b".aabb\0\0c");
        assert_eq!(volatile.end_of(file), ByteCount(10));
    }
}
