//! A shard's directory on a real file system: file names and blocking operations.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use crate::copy_on_write;
use crate::disk::{DiskError, DiskSpace, FileId, Found};
use crate::system::{self, Errno};
use thalweg_base::limits::BACKGROUND_BYTES_MAX;
use thalweg_base::{ByteCount, Position};

/// The write size for zeroing a file where the device cannot do that itself. Write groups share the
/// device with these writes.
const ZEROES: usize = BACKGROUND_BYTES_MAX.as_usize();

/// The steps in which a removed file is durably truncated. With the `discard` mount option, freeing
/// space delays flushes: by 85 to 142 ms for 128 MiB at once, by 10 ms for 8 MiB, and by 1.3 ms for
/// 1 MiB (ext4 on a virtual disk). Each step costs a flush itself, so other mounts take few.
const DISCARD_STEP_BYTES: u64 = 4 << 20;
const TRUNCATE_STEP_BYTES: u64 = 128 << 20;

/// An open shard directory, shared by the core and its helper thread.
pub(super) struct ShardDirectory {
    path: PathBuf,
    /// Files are opened and unlinked through this, because a mount or a rename can make `path`
    /// lead to another journal's files of the same names.
    directory: File,
    /// Whether to avoid O_DIRECT, for file systems without it.
    buffered: bool,
    /// The bytes that one truncation frees.
    step_bytes: u64,
    /// The highest number of the files that were there at the opening, or were created since.
    highest: AtomicU32,
    /// Whether file 0, which a journal never removes, has been seen.
    had_first_file: AtomicBool,
    /// The descriptors that the shard may use for files.
    pub(super) files_max: usize,
    /// The number of files that wait for the helper to close them.
    pub(super) closing: AtomicUsize,
    /// Unflushed writes, if the `volatile-disk` fault is active.
    #[cfg(any(test, feature = "faults"))]
    pub(super) volatile: Option<super::volatile::Volatile>,
}

impl ShardDirectory {
    pub(super) fn open(path: &Path, buffered: bool, files_max: usize) -> Result<Self, Errno> {
        let directory = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_DIRECTORY)
            .open(path)
            .map_err(|error| system::errno_of(&error))?;
        let entries = std::fs::read_dir(path).map_err(|error| system::errno_of(&error))?;
        let files = entries.filter_map(|it| file_of_name(it.ok()?.file_name().to_str()?));
        Ok(Self {
            highest: AtomicU32::new(files.max().map_or(0, |file| file.0)),
            had_first_file: AtomicBool::new(path.join(FileId(0).name()).exists()),
            path: path.to_path_buf(),
            directory,
            buffered,
            step_bytes: match crate::probe::discards(path) {
                Some(false) => TRUNCATE_STEP_BYTES,
                Some(true) | None => DISCARD_STEP_BYTES,
            },
            files_max,
            closing: AtomicUsize::new(0),
            #[cfg(any(test, feature = "faults"))]
            volatile: crate::faults::current()
                .is_ok_and(|faults| faults.volatile_disk)
                .then(Default::default),
        })
    }

    pub(super) fn path_of(&self, file: FileId) -> PathBuf {
        self.path.join(file.name())
    }

    fn flags_of(&self, file: FileId) -> i32 {
        let is_buffered = self.buffered || file == FileId::WRITE_BUFFER;
        if is_buffered { 0 } else { libc::O_DIRECT }
    }

    pub(super) fn open_file(&self, file: FileId, create: bool) -> Result<File, DiskError> {
        if create && !file.is_write_buffer() {
            self.highest.fetch_max(file.0, Ordering::Relaxed);
        }
        let flags = libc::O_RDWR | self.flags_of(file) | if create { libc::O_CREAT } else { 0 };
        let opened = system::open_in(&self.directory, &file.name(), flags)
            .map_err(|error| failed("open", file, system::errno_of(&error)))?;
        if create {
            copy_on_write::disable(&opened);
        }
        Ok(opened)
    }

    /// Opens an existing file without waiting for the file system. Fails if the kernel has not
    /// cached its name, and always before Linux 5.12 or if a seccomp filter refuses the call.
    pub(super) fn open_cached(&self, file: FileId) -> Option<File> {
        system::open_cached(&self.directory, &file.name(), self.flags_of(file)).ok()
    }

    pub(super) fn list(&self) -> Result<Vec<Found>, DiskError> {
        let none = FileId(0);
        let fail = |error: std::io::Error| failed("readdir", none, system::errno_of(&error));
        let mut all = Vec::new();
        for entry in std::fs::read_dir(&self.path).map_err(fail)? {
            let entry = entry.map_err(fail)?;
            let Some(file) = entry.file_name().to_str().and_then(file_of_name) else {
                continue;
            };
            let length = ByteCount(entry.metadata().map_err(fail)?.len());
            #[cfg(any(test, feature = "faults"))]
            let length = match &self.volatile {
                Some(volatile) => length.max(volatile.end_of(file)),
                None => length,
            };
            all.push(Found { file, length });
        }
        all.sort_by_key(|found| found.file);
        Ok(all)
    }

    /// Makes the names in the directory durable.
    pub(super) fn sync_directory(&self, file: FileId) -> Result<(), DiskError> {
        self.directory
            .sync_all()
            .map_err(|error| failed("fsync directory", file, system::errno_of(&error)))
    }

    /// Executes `DiskOp::Prepare`. Returns true if the zeros were written, not just allocated.
    pub(super) fn prepare(&self, file: FileId, length: ByteCount) -> Result<bool, DiskError> {
        #[cfg(any(test, feature = "faults"))]
        self.flush_pending(file)?;
        let is_new = !file.is_write_buffer() && file.0 > self.highest.load(Ordering::Relaxed);
        let opened = self.open_file(file, true)?;
        let fail = |call| move |error: std::io::Error| failed(call, file, system::errno_of(&error));
        let held = opened.metadata().map_err(fail("fstat"))?.len();
        // Only a recycled file is longer, which recovery may have created through another handle.
        if is_new && (1..=length.0).contains(&held) {
            return Err(failed("create", file, libc::EEXIST));
        }
        // Overwrite a prefix in place; otherwise truncate and reallocate the file.
        // The write buffer gets its pages now, so that no producer waits for their allocation.
        let written = if held > length.0 || file == FileId::WRITE_BUFFER {
            write_zeroes_by_hand(&opened, length.0).map(|()| true)
        } else {
            let mut left = held;
            while left > 0 {
                left = truncate_step(&opened, left, self.step_bytes).map_err(fail("ftruncate"))?;
            }
            // A restored file, or one of an older release, can get the attribute only now.
            copy_on_write::disable(&opened);
            extend(&opened, length.0)
        };
        let written = written.map_err(|(call, errno)| failed(call, file, errno))?;
        opened.sync_all().map_err(fail("fsync"))?;
        self.sync_directory(file)?;
        Ok(written)
    }

    /// Flushes the volatile disk's pending writes, so that none overwrites the zeros later.
    #[cfg(any(test, feature = "faults"))]
    fn flush_pending(&self, file: FileId) -> Result<(), DiskError> {
        let pending = self.volatile.as_ref().map(|all| all.pending(file));
        match pending.filter(|pending| !pending.is_empty()) {
            Some(pending) => super::volatile::persist(self, file, &pending),
            None => Ok(()),
        }
    }

    /// Durably unlinks a file, and returns it so that the caller can free its space gradually.
    /// Returns `None` if it does not exist.
    pub(super) fn remove(&self, file: FileId) -> Result<Option<UnlinkedFile>, DiskError> {
        let is_missing = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
        let opened = match system::open_in(&self.directory, &file.name(), libc::O_WRONLY) {
            Ok(opened) => Some(opened),
            Err(error) if is_missing(&error) => None,
            Err(error) => return Err(failed("open", file, system::errno_of(&error))),
        };
        match system::unlink_in(&self.directory, &file.name()) {
            Err(error) if !is_missing(&error) => {
                return Err(failed("unlink", file, system::errno_of(&error)));
            }
            Ok(()) | Err(_) => self.sync_directory(file)?,
        }
        Ok(opened.map(|file| UnlinkedFile::new(file, self.step_bytes)))
    }

    /// Executes `DiskOp::Space`. It fails if the directory was emptied, which an idle shard would
    /// not notice otherwise.
    pub(super) fn space(&self) -> Result<DiskSpace, DiskError> {
        match self.open_file(FileId(0), false) {
            Ok(_) => self.had_first_file.store(true, Ordering::Relaxed),
            Err(error)
                if error.errno == libc::ENOENT && self.had_first_file.load(Ordering::Relaxed) =>
            {
                return Err(failed(DiskError::DELETION_CHECK, error.file, error.errno));
            }
            Err(_) => {}
        }
        system::space_of(&self.directory).map_err(|errno| failed("statvfs", FileId(0), errno))
    }
}

/// An unlinked file, which keeps its disk space until it is truncated or dropped.
pub(super) struct UnlinkedFile {
    file: File,
    left: u64,
    step_bytes: u64,
}

impl UnlinkedFile {
    fn new(file: File, step_bytes: u64) -> Self {
        let left = file.metadata().map_or(0, |found| found.len());
        Self {
            file,
            left,
            step_bytes,
        }
    }

    /// Frees one step of space, and returns true if more remains. After an error, dropping the file
    /// frees the rest.
    pub(super) fn release_step(&mut self) -> bool {
        self.left = truncate_step(&self.file, self.left, self.step_bytes).unwrap_or(0);
        self.left > 0
    }
}

/// Durably truncates a file of `length` bytes by one step, and returns the new length.
fn truncate_step(file: &File, length: u64, step_bytes: u64) -> std::io::Result<u64> {
    let left = length.saturating_sub(step_bytes);
    file.set_len(left)?;
    file.sync_all()?;
    Ok(left)
}

pub(super) fn failed(call: &'static str, file: FileId, errno: Errno) -> DiskError {
    let at = Position(0);
    DiskError {
        call,
        file,
        at,
        errno,
    }
}

fn file_of_name(name: &str) -> Option<FileId> {
    let digits = name.strip_suffix(".journal")?;
    let plain = digits.len() >= 8 && digits.bytes().all(|digit| digit.is_ascii_digit());
    plain.then(|| digits.parse().ok().map(FileId)).flatten()
}

/// Extends an empty file with zeros. Returns true if they were written, not just allocated.
fn extend(file: &File, length: u64) -> Result<bool, (&'static str, Errno)> {
    if system::write_zeroes(file, length).is_ok() {
        return Ok(true);
    }
    match system::allocate(file, length) {
        Ok(()) => Ok(false),
        Err(libc::EOPNOTSUPP) => write_zeroes_by_hand(file, length).map(|()| true),
        Err(errno) => Err(("fallocate", errno)),
    }
}

fn write_zeroes_by_hand(file: &File, length: u64) -> Result<(), (&'static str, Errno)> {
    let pool = crate::block::BlockPool::default();
    let mut zeroes = pool.take(ByteCount(ZEROES as u64));
    zeroes.spare().fill(0);
    zeroes.advance(ZEROES);
    let mut at = 0;
    while at < length {
        let count = (length - at).min(ZEROES as u64) as usize;
        system::write_at(file, &zeroes.filled_bytes()[..count], at)
            .map_err(|errno| ("pwrite", errno))?;
        at += count as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::tests::conformance::Scratch;

    #[test]
    fn a_removed_segment_takes_one_flush_or_with_discards_one_for_four_mib() {
        for (step_bytes, expected) in [(TRUNCATE_STEP_BYTES, 1), (DISCARD_STEP_BYTES, 32)] {
            let scratch = Scratch::new();
            let mut directory = ShardDirectory::open(scratch.path(), true, 8).expect("a directory");
            directory.step_bytes = step_bytes;
            let file = FileId(1);
            let opened = directory.open_file(file, true).expect("a file");
            opened.set_len(128 << 20).expect("a sparse file");

            let removed = directory.remove(file).expect("removed");
            let mut unlinked = removed.expect("it was there");
            let flushes = (1..).find(|_| !unlinked.release_step());

            assert_eq!(flushes, Some(expected));
            assert_eq!(opened.metadata().expect("still open").len(), 0);
            assert!(!directory.path_of(file).exists());
            assert!(directory.remove(file).expect("no error").is_none());
        }
    }

    #[test]
    fn another_directory_that_takes_the_path_is_not_touched() {
        let scratch = Scratch::new();
        let (path, file) = (scratch.path().join("shard"), FileId(1));
        std::fs::create_dir(&path).expect("a directory");
        let directory = ShardDirectory::open(&path, true, 8).expect("it exists");
        std::fs::rename(&path, scratch.path().join("renamed")).expect("ours");
        std::fs::create_dir(&path).expect("a directory");
        std::fs::write(path.join(file.name()), "records").expect("a file");

        assert!(directory.open_cached(file).is_none());
        directory.prepare(file, ByteCount(4096)).expect("space");
        assert!(directory.remove(file).expect("no error").is_some());

        let kept = std::fs::read(path.join(file.name())).expect("it stays");
        assert_eq!(kept, b"records");
    }

    #[test]
    fn a_file_that_was_added_after_the_opening_is_not_prepared() {
        let scratch = Scratch::new();
        let path = |number| scratch.path().join(FileId(number).name());
        std::fs::write(path(1), "spare").expect("a file");
        let directory = ShardDirectory::open(scratch.path(), true, 8).expect("a directory");
        std::fs::write(path(2), "records").expect("a file");

        let prepared = [1, 2, 3, 3].map(|it| directory.prepare(FileId(it), ByteCount(4096)));

        let errors = prepared.map(|it| it.err().map(|error| error.errno));
        assert_eq!(errors, [None, Some(libc::EEXIST), None, None]);
        assert_eq!(std::fs::read(path(2)).expect("it stays"), b"records");
    }

    #[test]
    fn only_well_formed_names_are_journal_files() {
        assert_eq!(file_of_name("00000012.journal"), Some(FileId(12)));
        assert_eq!(file_of_name("123456789.journal"), Some(FileId(123_456_789)));
        assert_eq!(file_of_name("12.journal"), None);
        assert_eq!(file_of_name("+0000012.journal"), None);
        assert_eq!(file_of_name("99999999999.journal"), None);
        assert_eq!(file_of_name("00000012.tmp"), None);
    }
}
