//! Blocking access to a shard's directory, for startup and `inspect`.

use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::descriptors::Descriptors;
use super::files::{ShardDirectory, failed};
use super::open_files::{OpenFile, OpenFiles};
use crate::block::{Block, BlockPool};
use crate::disk::{Directory, DiskError, DiskSpace, FileId, Found};
use crate::system;
use thalweg_base::{ByteCount, Position};

/// The most reads that `read_many` has in flight, each on a thread of its own.
const READS_IN_FLIGHT_MAX: usize = 16;
/// A thread is started only for this many reads, because that takes about as long as a fast one.
const READS_PER_THREAD_MIN: usize = 4;

/// A `Directory` implemented with blocking system calls.
pub struct FileDirectory {
    files: OpenFiles,
    pool: BlockPool,
    /// Whether a file was created since the directory was last synced.
    needs_dir_sync: bool,
}

impl FileDirectory {
    /// Opens an existing directory. `buffered` disables O_DIRECT, for file systems without it.
    pub fn open(path: &Path, pool: BlockPool, buffered: bool) -> Result<Self, DiskError> {
        let directory = ShardDirectory::open(path, buffered, Descriptors::of_process(1).files)
            .map_err(|errno| failed("open directory", FileId(0), errno))?;
        Ok(Self::over(Arc::new(directory), pool))
    }

    pub(super) fn over(directory: Arc<ShardDirectory>, pool: BlockPool) -> Self {
        Self {
            files: OpenFiles::new(directory, None),
            pool,
            needs_dir_sync: false,
        }
    }

    /// Returns the file, and opens it if needed.
    fn file(&mut self, file: FileId, create: bool) -> Result<Arc<OpenFile>, DiskError> {
        if let Some(open) = self.files.get(file) {
            return Ok(open);
        }
        let open = self.files.directory().open_file(file, create)?;
        Ok(self.files.insert(file, open))
    }

    /// Applies the injected faults to a flush. Returns false if a planted bug skips the flush.
    #[cfg(any(test, feature = "faults"))]
    fn flush_faulty(&self, file: FileId) -> Result<bool, DiskError> {
        if crate::faults::planted("no-flush") {
            return Ok(false);
        }
        let directory = self.files.directory();
        if let Some(volatile) = &directory.volatile {
            super::volatile::persist(directory, file, &volatile.pending(file))?;
        }
        Ok(true)
    }
}

fn failed_at(call: &'static str, file: FileId, at: Position, errno: i32) -> DiskError {
    DiskError {
        at,
        ..failed(call, file, errno)
    }
}

/// Calls `work` for every item, on the calling thread and on up to `threads - 1` others.
fn for_each_on_threads<T: Send>(items: &mut [T], threads: usize, work: impl Fn(&mut T) + Sync) {
    let queue = Mutex::new(items.iter_mut());
    let take = || queue.lock().ok()?.next();
    let run = || std::iter::from_fn(take).for_each(&work);
    std::thread::scope(|scope| {
        for _ in 1..threads {
            // If a thread cannot be started, the others do its share.
            let _ = std::thread::Builder::new().spawn_scoped(scope, run);
        }
        run();
    });
}

impl Directory for FileDirectory {
    fn list(&mut self) -> Result<Vec<Found>, DiskError> {
        self.files.directory().list()
    }

    fn read(&mut self, file: FileId, at: Position, length: ByteCount) -> Result<Block, DiskError> {
        let open = self.file(file, false)?;
        let mut block = self.pool.take(length);
        let memory = &mut block.spare()[..length.as_usize()];
        #[cfg(any(test, feature = "faults"))]
        if self.files.directory().volatile.is_some() {
            let count = super::volatile::read(self.files.directory(), file, at, memory)?;
            block.advance(count);
            return Ok(block);
        }
        let count = system::read_at(&open, memory, at.0)
            .map_err(|errno| failed_at("read", file, at, errno))?;
        block.advance(count);
        Ok(block)
    }

    fn read_many(
        &mut self,
        ranges: &[(FileId, Position, ByteCount)],
    ) -> Vec<Result<Block, DiskError>> {
        #[cfg(any(test, feature = "faults"))]
        if self.files.directory().volatile.is_some() {
            return Vec::from_iter(ranges.iter().map(|it| self.read(it.0, it.1, it.2)));
        }
        let directory = self.files.directory();
        let mut blocks = Vec::from_iter(ranges.iter().map(|it| self.pool.take(it.2)));
        let reads = ranges.iter().zip(&mut blocks);
        let mut reads = Vec::from_iter(reads.map(|(range, block)| (*range, block.spare(), Ok(0))));
        let threads = (ranges.len() / READS_PER_THREAD_MIN).min(READS_IN_FLIGHT_MAX);
        let threads = threads.min(directory.files_max);
        for_each_on_threads(
            &mut reads,
            threads,
            |((file, at, length), memory, count)| {
                *count = directory.open_file(*file, false).and_then(|open| {
                    system::read_at(&open, &mut memory[..length.as_usize()], at.0)
                        .map_err(|errno| failed_at("read", *file, *at, errno))
                });
            },
        );
        let counts = Vec::from_iter(reads.into_iter().map(|(_, _, count)| count));
        let filled = blocks.into_iter().zip(counts).map(|(mut block, count)| {
            block.advance(count?);
            Ok(block)
        });
        filled.collect()
    }

    fn write(&mut self, file: FileId, at: Position, data: &Bytes) -> Result<(), DiskError> {
        if self.files.get(file).is_none() && !self.files.directory().path_of(file).exists() {
            self.needs_dir_sync = true;
        }
        let open = self.file(file, true)?;
        #[cfg(any(test, feature = "faults"))]
        if let Some(volatile) = &self.files.directory().volatile {
            volatile.put(file, at, data.clone());
            return Ok(());
        }
        system::write_at(&open, data, at.0).map_err(|errno| failed_at("write", file, at, errno))
    }

    fn flush(&mut self, file: FileId) -> Result<(), DiskError> {
        let open = self.file(file, false)?;
        #[cfg(any(test, feature = "faults"))]
        if !self.flush_faulty(file)? {
            return Ok(());
        }
        open.sync_data()
            .map_err(|error| failed("fdatasync", file, system::errno_of(&error)))?;
        if self.needs_dir_sync {
            self.files.directory().sync_directory(file)?;
            self.needs_dir_sync = false;
        }
        Ok(())
    }

    fn prepare(&mut self, file: FileId, length: ByteCount) -> Result<(), DiskError> {
        self.files
            .directory()
            .prepare(file, length)
            .map(|_written| ())
    }

    fn remove(&mut self, file: FileId) -> Result<(), DiskError> {
        self.files.forget(file);
        #[cfg(any(test, feature = "faults"))]
        if let Some(volatile) = &self.files.directory().volatile {
            volatile.forget(file);
        }
        // No client is served yet, so freeing all space at once delays nobody.
        self.files.directory().remove(file).map(|_unlinked| ())
    }

    fn space(&mut self) -> Result<DiskSpace, DiskError> {
        self.files.directory().space()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::real::tests::conformance::Scratch;

    #[test]
    fn every_thread_works_at_the_same_time() {
        let (mut items, all_are_working) = ([false; 4], Barrier::new(4));

        for_each_on_threads(&mut items, 4, |is_done| {
            all_are_working.wait();
            *is_done = true;
        });

        assert_eq!(items, [true; 4]);
    }

    #[test]
    fn overlapping_reads_return_their_own_bytes_or_errors_in_order() {
        let scratch = Scratch::new();
        let mut directory =
            FileDirectory::open(scratch.path(), BlockPool::default(), true).expect("ours");
        for number in (0..40).filter(|it| *it != 7) {
            let data = Bytes::from(vec![number; 4_096]);
            (directory.write(FileId(number.into()), Position(4_096), &data)).expect("space");
        }
        let ranges =
            Vec::from_iter((0..40).map(|it| (FileId(it), Position(4_096), ByteCount(8_192))));

        let results = directory.read_many(&ranges);

        assert_eq!(results.len(), 40);
        for (number, result) in (0..).zip(results) {
            let read = result
                .map(|it| it.filled_bytes().to_vec())
                .map_err(|it| it.errno);
            let expected = (number != 7)
                .then(|| vec![number; 4_096])
                .ok_or(libc::ENOENT);
            assert_eq!(read, expected, "file {number}");
        }
    }
}
