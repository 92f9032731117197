//! Reads, locks and atomically replaces the small files of a data directory.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use thalweg_base::failure::Failure;
use thalweg_shard::Manifest;

/// Returns the directory that has the manifest.
pub fn first_of(paths: &[PathBuf]) -> &Path {
    paths.first().map_or(Path::new("."), PathBuf::as_path)
}

/// Returns whether both paths exist, and lead to the same place.
pub fn is_same(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

pub fn lock(path: &Path, remedy: &str) -> Result<File, Failure> {
    let name = path.join("lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&name);
    let file = file.map_err(|error| io_failure("open", &name, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(Failure::data_dir(format!(
            "{} is in use by a broker{remedy}",
            path.display()
        ))),
        Err(fs::TryLockError::Error(error)) => Err(io_failure("lock", &name, &error)),
    }
}

pub fn read_manifest(path: &Path) -> Result<Option<Manifest>, Failure> {
    let name = path.join("manifest.toml");
    let text = match fs::read_to_string(&name) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_failure("read", &name, &error)),
    };
    let manifest = Manifest::from_text(&text)
        .map_err(|error| Failure::data_dir(format!("{}: {error}", name.display())))?;
    Ok(Some(manifest))
}

pub fn write_manifest(path: &Path, manifest: Manifest) -> Result<Manifest, Failure> {
    replace_file(path, "manifest.toml", &manifest.to_text()).map(|()| manifest)
}

/// Replaces a file in the directory `path` atomically and durably.
pub fn replace_file(path: &Path, file: &str, text: &str) -> Result<(), Failure> {
    let written = write_atomically(path, file, text.as_bytes());
    written.map_err(|error| io_failure("write", &path.join(file), &error))?;
    sync(path)
}

/// Writes a temporary file, flushes it and renames it. The caller flushes the directory `path`.
pub fn write_atomically(path: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let draft = path.join(format!("{name}.new"));
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path.join(name))
}

pub fn sync(path: &Path) -> Result<(), Failure> {
    let flush = File::open(path).and_then(|directory| directory.sync_all());
    flush.map_err(|error| io_failure("flush", path, &error))
}

pub fn io_failure(action: &str, path: &Path, error: &std::io::Error) -> Failure {
    Failure::data_dir(format!(
        "cannot {action} {}: {error}; check that it exists, is on a local disk with space, and \
         belongs to this user",
        path.display()
    ))
}
