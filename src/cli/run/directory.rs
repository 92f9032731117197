//! The temporary directory of a run, and the removal of those that killed runs have left.
//!
//! A run locks its directory, and then puts a marker file into it. So an unlocked directory with
//! the marker belongs to a run that has ended, in any process namespace.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::Failure;

const PREFIX: &str = "thalweg-run-";
const LOGS_PREFIX: &str = "thalweg-logs-";
const MARKER: &str = "scratch-of-thalweg-run";

/// Returns `TMPDIR`. An empty one counts as unset, as for `mktemp`.
pub(super) fn parent() -> PathBuf {
    let named = std::env::var_os("TMPDIR").filter(|it| !it.is_empty());
    named.map_or_else(|| "/tmp".into(), PathBuf::from)
}

/// A directory that is removed when this value is dropped.
pub(super) struct Directory {
    path: PathBuf,
    /// The directory for the logs, if they are kept.
    logs: PathBuf,
    /// Holds the lock, which the kernel releases however the process ends.
    lock: File,
}

impl Directory {
    /// Creates a directory in `parent`, and removes those of this user's killed runs.
    pub(super) fn create(parent: &Path) -> Result<Self, Failure> {
        let create = || {
            // The brokers would expand a relative path that starts with a tilde.
            let parent = &std::path::absolute(parent)?;
            let id = format!("{:08x}", uuid::Uuid::new_v4().as_fields().0);
            let path = parent.join(format!("{PREFIX}{id}"));
            create_private(&path)?;
            let lock = File::open(&path)?;
            lock.lock()?;
            File::create(path.join(MARKER))?;
            remove_abandoned(parent, lock.metadata()?.uid());
            Ok(Self {
                path,
                logs: parent.join(format!("{LOGS_PREFIX}{id}")),
                lock,
            })
        };
        create().map_err(|error: io::Error| {
            Failure::failed(format!(
                "cannot create a directory in {}: {error}; name another with TMPDIR",
                parent.display()
            ))
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a name of the directory that a broker's flags take literally. They must be UTF-8,
    /// and some characters are syntax, such as the comma between two data directories.
    pub(super) fn path_for_flags(&self) -> Result<PathBuf, Failure> {
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._-".contains(it);
        if self
            .path
            .to_str()
            .is_some_and(|it| it.chars().all(is_plain))
        {
            return Ok(self.path.clone());
        }
        let process = fs::canonicalize("/proc/self")
            .map_err(|error| Failure::failed(format!("cannot read /proc/self: {error}")))?;
        Ok(process.join(format!("fd/{}", self.lock.as_raw_fd())))
    }

    /// Moves the files `logs` to a directory that no run removes, and returns it.
    pub(super) fn keep_logs(&self, logs: &[PathBuf]) -> io::Result<&Path> {
        create_private(&self.logs)?;
        for log in logs.iter().filter(|it| it.exists()) {
            let name = log.file_name().expect("a log is a file");
            fs::rename(log, self.logs.join(name))?;
        }
        Ok(&self.logs)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            super::print(&format!("cannot remove {}: {error}", self.path.display()));
        }
    }
}

fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn remove_abandoned(parent: &Path, user: u32) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        // The metadata of an entry does not follow a symbolic link.
        let is_of_a_run = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && (entry.metadata()).is_ok_and(|it| it.is_dir() && it.uid() == user)
            && path.join(MARKER).exists();
        if is_of_a_run
            && let Ok(lock) = File::open(&path)
            && lock.try_lock().is_ok()
        {
            // After an error the marker is still there, so the next run tries again.
            let _ = remove(&path);
        }
    }
}

/// Removes a run's directory. The marker goes last, in case this process is killed meanwhile.
fn remove(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != MARKER {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_dir_all(path)
}
