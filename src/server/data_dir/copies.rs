//! Recognises a shard's directory that was copied, and so may be a restored backup.
//!
//! Nothing in a backup shows what has happened since it was made. But a copy of a directory has
//! another birth time than the one in its file `created`. The file is never updated, because a
//! producer that the backup does not know can outlive any number of starts.

use std::fs;
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use super::files::write_atomically;

const CREATED_FILE: &str = "created";

/// Stores the directory's birth time, unless one is stored or the file system keeps none.
pub(super) fn record_birth_time(shard: &Path) -> io::Result<()> {
    match birth_time(shard) {
        Some(time) if !shard.join(CREATED_FILE).exists() => {
            write_atomically(shard, CREATED_FILE, time.as_bytes())
        }
        _ => Ok(()),
    }
}

/// Returns true if the stored birth time is that of another directory.
pub(crate) fn is_copy(shard: &Path) -> bool {
    let stored = fs::read_to_string(shard.join(CREATED_FILE));
    stored.is_ok_and(|stored| Some(stored) != birth_time(shard))
}

fn birth_time(directory: &Path) -> Option<String> {
    let created = fs::metadata(directory).ok()?.created().ok()?;
    let since_epoch = created.duration_since(UNIX_EPOCH).ok()?;
    Some(since_epoch.as_nanos().to_string())
}
