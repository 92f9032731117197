//! A shard's cache of open files, which neither opens nor closes a file in a way that can block.

use std::fs::File;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;

use super::files::ShardDirectory;
use super::helper::{Job, Work};
use crate::disk::FileId;
use crate::system;
use thalweg_base::IdMap;

/// The share of a shard's descriptors that is left for the files which the helper has yet to close.
const CLOSING_SHARE: usize = 8;

/// A shard's directory, and the helper thread that does its blocking work.
#[derive(Clone)]
pub(super) struct Helper {
    pub local: usize,
    pub directory: Arc<ShardDirectory>,
    pub jobs: Sender<Job>,
}

impl Helper {
    pub(super) fn send(&self, work: Work) {
        // The helper exits only after its last sender.
        let _ = self.jobs.send(Job {
            local: self.local,
            directory: self.directory.clone(),
            work,
        });
    }
}

/// An open file. Closing can wait for the file system, above all for a file that is unlinked, so
/// dropping this leaves it to the helper.
pub(super) struct OpenFile {
    file: ManuallyDrop<File>,
    /// `None` during recovery, which may block.
    helper: Option<Helper>,
}

impl Deref for OpenFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        // SAFETY: the field is not used again.
        let file = unsafe { ManuallyDrop::take(&mut self.file) };
        if let Some(helper) = &self.helper {
            helper.directory.closing.fetch_add(1, Ordering::Relaxed);
            helper.send(Work::Close(file));
        }
    }
}

/// The cache, which evicts in FIFO order. Files in use stay open.
pub(super) struct OpenFiles {
    directory: Arc<ShardDirectory>,
    helper: Option<Helper>,
    open: IdMap<FileId, (u64, Arc<OpenFile>)>,
    /// Number of files opened so far, which orders them for eviction.
    opened: u64,
}

impl OpenFiles {
    pub(super) fn new(directory: Arc<ShardDirectory>, helper: Option<Helper>) -> Self {
        Self {
            directory,
            helper,
            open: IdMap::default(),
            opened: 0,
        }
    }

    pub(super) fn directory(&self) -> &Arc<ShardDirectory> {
        &self.directory
    }

    /// Returns the file if it is open. The `Arc` keeps it open after eviction.
    #[inline]
    pub(super) fn get(&self, file: FileId) -> Option<Arc<OpenFile>> {
        self.open.get(&file).map(|(_, open)| open.clone())
    }

    /// Opens an existing file. Returns `None` if the helper must do it: the call would block or has
    /// failed, or the shard has no descriptor left until the helper has closed others.
    pub(super) fn try_open(&mut self, file: FileId) -> Option<Arc<OpenFile>> {
        let closing = self.directory.closing.load(Ordering::Relaxed);
        if self.open.len() + closing > self.directory.files_max {
            return None;
        }
        let open = self.directory.open_cached(file)?;
        Some(self.insert(file, open))
    }

    /// Adds an open file to the cache, and evicts the oldest if that is full.
    pub(super) fn insert(&mut self, file: FileId, open: File) -> Arc<OpenFile> {
        let open = Arc::new(OpenFile {
            file: ManuallyDrop::new(open),
            helper: self.helper.clone(),
        });
        let files_max = self.directory.files_max;
        if self.open.len() >= files_max - files_max / CLOSING_SHARE {
            let oldest = self.open.iter().min_by_key(|(_, (age, _))| *age);
            let oldest = *oldest.expect("it is full").0;
            self.open.remove(&oldest);
        }
        self.opened += 1;
        self.open.insert(file, (self.opened, open.clone()));
        open
    }

    /// Closes the files that were deleted, so that their next use fails. Their I/O would otherwise
    /// succeed, although a restart would not find the records.
    pub(super) fn forget_deleted(&mut self) {
        self.open.retain(|_, (_, open)| !system::is_unlinked(open));
    }

    pub(super) fn forget(&mut self, file: FileId) {
        self.open.remove(&file);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use super::*;
    use crate::real::tests::conformance::Scratch;

    /// Returns a shard with 8 descriptors that has opened `count` files, and its helper's jobs.
    fn after_opening(scratch: &Scratch, count: u32) -> (OpenFiles, Receiver<Job>) {
        let directory =
            Arc::new(ShardDirectory::open(scratch.path(), true, 8).expect("a directory"));
        let (jobs, received) = channel();
        let helper = Helper {
            local: 0,
            directory: directory.clone(),
            jobs,
        };
        let mut files = OpenFiles::new(directory.clone(), Some(helper));
        for file in (0..count).map(FileId) {
            files.insert(file, directory.open_file(file, true).expect("a file"));
        }
        (files, received)
    }

    fn closes(jobs: &Receiver<Job>) -> usize {
        let is_close = |job: &Job| matches!(job.work, Work::Close(_));
        jobs.try_iter().filter(is_close).count()
    }

    #[test]
    fn the_helper_closes_evicted_and_removed_files_after_their_last_use() {
        let scratch = Scratch::new();
        let (mut files, jobs) = after_opening(&scratch, 8);
        assert_eq!(closes(&jobs), 1);

        let in_use = files.get(FileId(7)).expect("it is open");
        files.forget(FileId(7));
        assert_eq!(closes(&jobs), 0);
        drop(in_use);

        assert_eq!(closes(&jobs), 1);
    }

    #[test]
    fn the_deletion_of_an_open_file_is_noticed_from_the_next_check_on() {
        let scratch = Scratch::new();
        let (mut files, _jobs) = after_opening(&scratch, 2);
        std::fs::remove_file(files.directory().path_of(FileId(0))).expect("it exists");

        files.forget_deleted();

        assert!(files.get(FileId(0)).is_none());
        assert!(files.get(FileId(1)).is_some());
    }

    #[test]
    fn a_core_opens_no_file_while_unclosed_ones_take_its_descriptors() {
        let scratch = Scratch::new();
        let (mut files, _jobs) = after_opening(&scratch, 9);

        assert!(files.try_open(FileId(0)).is_none());
    }
}
