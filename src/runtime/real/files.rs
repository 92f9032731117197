//! A shard's directory on a real file system: names, open files, and the calls that may wait.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::{ByteCount, IdMap, Position};
use crate::runtime::disk::{DiskError, DiskSpace, FileId, Found};
use crate::runtime::system::{self, Errno};

/// Zeroes are written in pieces of this size where the device can not write them itself.
const ZEROES: usize = 1 << 20;

/// A file gives back its space in steps of 8 MiB, each of them durable. The file system frees space
/// within a commit, and where it is mounted with `discard`, the device is busy with it: flushed
/// writes of 16 KiB waited for 85 and 142 ms beside the removal of 128 MiB at once, and for 16 and
/// 18 ms beside such steps (ext4 on a virtual disk, 3 removals in each of two runs, 2026-12-23).
const GIVEN_BACK: u64 = 8 << 20;

/// A directory and its name; may be used from two threads at once.
pub(super) struct Home {
    path: PathBuf,
    directory: File,
    /// Without O_DIRECT, for file systems that refuse it.
    buffered: bool,
    /// The most files that are open at a time, beside those in use. The one that was opened first
    /// is closed first.
    files_max: usize,
    /// Writes that no flush has covered, if the disk is to forget them.
    #[cfg(any(test, feature = "faults"))]
    pub(super) volatile: Option<super::volatile::Volatile>,
}

impl Home {
    pub(super) fn open(path: &Path, buffered: bool, files_max: usize) -> Result<Self, Errno> {
        let directory = OpenOptions::new()
            .read(true)
            .custom_flags(libc::O_DIRECTORY)
            .open(path)
            .map_err(|error| system::errno_of(&error))?;
        Ok(Self {
            path: path.to_path_buf(),
            directory,
            buffered,
            files_max,
            #[cfg(any(test, feature = "faults"))]
            volatile: crate::runtime::faults::current()
                .is_ok_and(|faults| faults.volatile_disk)
                .then(Default::default),
        })
    }

    pub(super) fn path_of(&self, file: FileId) -> PathBuf {
        self.path.join(file.name())
    }

    pub(super) fn open_file(&self, file: FileId, create: bool) -> Result<File, DiskError> {
        let is_buffered = self.buffered || file == FileId::WRITE_BUFFER;
        let direct = if is_buffered { 0 } else { libc::O_DIRECT };
        OpenOptions::new()
            .read(true)
            .write(true)
            .create(create)
            .mode(0o600)
            .custom_flags(direct)
            .open(self.path_of(file))
            .map_err(|error| failed("open", file, system::errno_of(&error)))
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
    pub(super) fn sync_names(&self, file: FileId) -> Result<(), DiskError> {
        self.directory
            .sync_all()
            .map_err(|error| failed("fsync directory", file, system::errno_of(&error)))
    }

    /// See `DiskOp::Prepare`; true if all is written.
    pub(super) fn prepare(&self, file: FileId, length: ByteCount) -> Result<bool, DiskError> {
        #[cfg(any(test, feature = "faults"))]
        self.settle(file)?;
        let opened = self.open_file(file, true)?;
        let fail = |call| move |error: std::io::Error| failed(call, file, system::errno_of(&error));
        let held = opened.metadata().map_err(fail("fstat"))?.len();
        // The front of a file is written over where it lies; a whole one is made anew.
        // The write buffer gets its pages now, so that no core waits for their allocation.
        let written = if held > length.0 || file == FileId::WRITE_BUFFER {
            write_zeroes_by_hand(&opened, length.0).map(|()| true)
        } else {
            let mut left = held;
            while left > 0 {
                left = shorten(&opened, left).map_err(fail("ftruncate"))?;
            }
            extend(&opened, length.0)
        };
        let written = written.map_err(|(call, errno)| failed(call, file, errno))?;
        opened.sync_all().map_err(fail("fsync"))?;
        self.sync_names(file)?;
        Ok(written)
    }

    /// Flushes pending writes first: none may be laid over the zeroes later.
    #[cfg(any(test, feature = "faults"))]
    fn settle(&self, file: FileId) -> Result<(), DiskError> {
        let pending = self.volatile.as_ref().map(|all| all.pending(file));
        match pending.filter(|pending| !pending.is_empty()) {
            Some(pending) => super::volatile::settle(self, file, &pending),
            None => Ok(()),
        }
    }

    /// See `DiskOp::Remove`. The name is gone at once; the space is given back by the caller. A
    /// file that is not there is removed already.
    pub(super) fn remove(&self, file: FileId) -> Result<Option<Nameless>, DiskError> {
        let is_missing = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
        let path = self.path_of(file);
        let opened = match OpenOptions::new().write(true).open(&path) {
            Ok(opened) => Some(opened),
            Err(error) if is_missing(&error) => None,
            Err(error) => return Err(failed("open", file, system::errno_of(&error))),
        };
        match std::fs::remove_file(&path) {
            Err(error) if !is_missing(&error) => {
                return Err(failed("unlink", file, system::errno_of(&error)));
            }
            Ok(()) | Err(_) => self.sync_names(file)?,
        }
        Ok(opened.map(Nameless::new))
    }

    pub(super) fn space(&self) -> Result<DiskSpace, DiskError> {
        system::space_of(&self.directory).map_err(|errno| failed("statvfs", FileId(0), errno))
    }
}

/// A file that has lost its name, and keeps its space as long as this is there.
pub(super) struct Nameless {
    file: File,
    left: u64,
}

impl Nameless {
    fn new(file: File) -> Self {
        let left = file.metadata().map_or(0, |found| found.len());
        Self { file, left }
    }

    /// Gives back some of the space; false if that was the last. What can't be given back in steps
    /// comes free at once, with the end of this.
    pub(super) fn give_back(&mut self) -> bool {
        self.left = shorten(&self.file, self.left).unwrap_or(0);
        self.left > 0
    }
}

/// Cuts one step off a file of this length, durably, and returns the new length.
fn shorten(file: &File, length: u64) -> std::io::Result<u64> {
    let left = length.saturating_sub(GIVEN_BACK);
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

/// Makes an empty file `length` bytes long, all of them zero: true if they are written, false if
/// they are merely allocated.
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
    let pool = crate::runtime::block::BlockPool::default();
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

/// The files of one shard that are open on its core.
pub(super) struct Files {
    home: Arc<Home>,
    open: IdMap<FileId, (u64, Arc<File>)>,
    /// Counts openings; the age of a file is the count when it was opened.
    opened: u64,
}

impl Files {
    pub(super) fn new(home: Arc<Home>) -> Self {
        Self {
            home,
            open: IdMap::default(),
            opened: 0,
        }
    }

    pub(super) fn home(&self) -> &Arc<Home> {
        &self.home
    }

    /// The file, opened if it is not. It stays usable while the `Arc` lives.
    pub(super) fn get(&mut self, file: FileId, create: bool) -> Result<Arc<File>, DiskError> {
        if let Some((_, open)) = self.open.get(&file) {
            return Ok(open.clone());
        }
        let open = Arc::new(self.home.open_file(file, create)?);
        if self.open.len() >= self.home.files_max {
            let oldest = self.open.iter().min_by_key(|(_, (age, _))| *age);
            let oldest = *oldest.expect("it is full").0;
            self.open.remove(&oldest);
        }
        self.opened += 1;
        self.open.insert(file, (self.opened, open.clone()));
        Ok(open)
    }

    pub(super) fn is_open(&self, file: FileId) -> bool {
        self.open.contains_key(&file)
    }

    pub(super) fn forget(&mut self, file: FileId) {
        self.open.remove(&file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::real::conformance_tests::Scratch;

    #[test]
    fn a_removed_file_gives_back_its_space_in_steps() {
        let scratch = Scratch::new();
        let home = Home::open(&scratch.0, true, 8).expect("a directory");
        let file = FileId(1);
        let opened = home.open_file(file, true).expect("a file");
        opened.set_len(2 * GIVEN_BACK + 1).expect("space");

        let mut nameless = home.remove(file).expect("removed").expect("it was there");
        let steps = (0..).take_while(|_| nameless.give_back()).count();

        assert_eq!(steps, 2, "and the last one");
        assert_eq!(opened.metadata().expect("still open").len(), 0);
        assert!(!home.path_of(file).exists());
        assert!(home.remove(file).expect("no error").is_none());
    }

    #[test]
    fn only_a_journals_own_names_are_files_of_it() {
        assert_eq!(file_of_name("00000012.journal"), Some(FileId(12)));
        assert_eq!(file_of_name("123456789.journal"), Some(FileId(123_456_789)));
        assert_eq!(file_of_name("12.journal"), None);
        assert_eq!(file_of_name("+0000012.journal"), None);
        assert_eq!(file_of_name("99999999999.journal"), None);
        assert_eq!(file_of_name("00000012.tmp"), None);
    }
}
