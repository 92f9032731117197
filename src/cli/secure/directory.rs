//! A directory that only its owner can enter, and the files in it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::Failure;
use thalweg_files::SETTINGS_BYTES_MAX;

const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// An existing directory, by its absolute path.
pub struct Directory(PathBuf);

impl Directory {
    /// Creates the directory, or takes an empty one.
    pub fn create(path: &Path) -> Result<Self, Failure> {
        let failure = |error| failure("create", path, &error);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(failure)?;
        if fs::read_dir(path).map_err(failure)?.next().is_some() {
            return Err(Failure::failed(format!(
                "{} is not empty, and nothing in it was changed; choose another --dir, or use \
                 'secure renew' or 'secure add' for an existing cluster",
                path.display()
            )));
        }
        Self::open(path)
    }

    pub fn open(path: &Path) -> Result<Self, Failure> {
        fs::canonicalize(path).map(Self).map_err(|error| {
            Failure::config(format!(
                "cannot open {}: {error}; set --dir to the directory of 'secure init'",
                path.display()
            ))
        })
    }

    pub fn absolute(&self) -> &Path {
        &self.0
    }

    pub fn read(&self, name: &str) -> Result<String, Failure> {
        let path = self.0.join(name);
        let text = thalweg_files::read_text(&path, SETTINGS_BYTES_MAX);
        text.map_err(|error| failure("read", &path, &error.cause))
    }

    pub fn write_public(&self, name: &str, text: &str) -> Result<(), Failure> {
        self.write(name, text, PUBLIC_MODE)
    }

    pub fn write_secret(&self, name: &str, text: &str) -> Result<(), Failure> {
        self.write(name, text, SECRET_MODE)
    }

    fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), Failure> {
        let path = self.0.join(name);
        write_new(&path, text, mode).map_err(|error| failure("write", &path, &error))
    }

    /// Replaces a file at once, so that a broker never reads half of it. The owner stays the same,
    /// because root may renew a key that the broker's user must read.
    pub fn replace(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.0.join(name);
        let temporary = self.0.join(format!(".{name}.{}", super::random_hex::<4>()));
        let replaced = write_new(&temporary, text, SECRET_MODE).and_then(|()| {
            if let Ok(old) = fs::metadata(&path) {
                std::os::unix::fs::chown(&temporary, Some(old.uid()), Some(old.gid()))?;
                fs::set_permissions(&temporary, old.permissions())?;
            }
            fs::rename(&temporary, &path)
        });
        replaced.map_err(|error| {
            let _ = fs::remove_file(&temporary);
            failure("replace", &path, &error)
        })
    }
}

fn write_new(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut options = File::options();
    let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn failure(action: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot {action} {}: {error}", path.display()))
}
