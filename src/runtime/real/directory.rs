//! Blocking access to a shard's directory, for startup and `inspect`.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::descriptors::Descriptors;
use super::files::{ShardDirectory, failed};
use super::open_files::{OpenFile, OpenFiles};
use crate::block::{Block, BlockPool};
use crate::disk::{Directory, DiskError, DiskSpace, FileId, Found};
use crate::system;
use thalweg_base::{ByteCount, Position};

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
