//! Probes a block device's queue settings and the allocation of journal files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::host::chosen;
use crate::copy_on_write;
use thalweg_base::ByteCount;

/// A disk's settings from /sys/block. Unreadable ones are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueFinding {
    /// The active I/O scheduler.
    pub scheduler: Option<String>,
    /// Whether the disk is rotational, which is also the kernel's default.
    pub rotational: Option<bool>,
    /// The cache mode: `write back` (volatile until flushed) or `write through`.
    pub write_cache: Option<String>,
    /// Whether the device supports discard (TRIM).
    pub discards: bool,
}

impl QueueFinding {
    /// Returns whether a power cut loses unflushed writes, if known.
    pub fn is_volatile(&self) -> Option<bool> {
        match self.write_cache.as_deref()? {
            "write back" => Some(true),
            "write through" => Some(false),
            _ => None,
        }
    }
}

/// Reads `/sys/block/DEVICE` under `root`, which is `/` except in tests.
pub fn queue(root: &Path, device: &str) -> QueueFinding {
    let folder = root.join("sys/block").join(device).join("queue");
    let read = |name: &str| {
        let text = fs::read_to_string(folder.join(name)).ok()?;
        Some(text.trim().to_owned())
    };
    QueueFinding {
        scheduler: read("scheduler").and_then(|text| chosen(&text)),
        rotational: read("rotational").map(|text| text == "1"),
        write_cache: read("write_cache"),
        discards: read("discard_max_bytes").is_some_and(|text| text != "0"),
    }
}

/// Counts of a directory's journal files, by how their blocks are allocated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PreparedFinding {
    pub files: usize,
    /// Number of sparse files, as left by some copy tools. A write into a hole adds an allocation
    /// and a file system journal commit to the flush.
    pub with_holes: usize,
    /// Number of files that share blocks with a copy or a snapshot.
    pub shared: usize,
    /// Number of files that btrfs overwrites in place.
    pub without_copy_on_write: usize,
    /// The total length of all journal files.
    pub bytes: ByteCount,
}

impl PreparedFinding {
    /// Adds two results.
    pub fn plus(self, other: Self) -> Self {
        Self {
            files: self.files + other.files,
            with_holes: self.with_holes + other.with_holes,
            shared: self.shared + other.shared,
            without_copy_on_write: self.without_copy_on_write + other.without_copy_on_write,
            bytes: ByteCount(self.bytes.0 + other.bytes.0),
        }
    }
}

/// Scans the journal files of `directory`. A missing directory counts as empty.
pub fn prepared(directory: &Path) -> PreparedFinding {
    let mut found = PreparedFinding::default();
    let Ok(entries) = fs::read_dir(directory) else {
        return found;
    };
    for entry in entries.flatten() {
        let is_journal = entry.path().extension().is_some_and(|end| end == "journal");
        let Some(file) = entry
            .metadata()
            .ok()
            .filter(|file| is_journal && file.is_file())
        else {
            continue;
        };
        found.files += 1;
        found.bytes.0 += file.len();
        // st_blocks counts 512 bytes, whatever the file system's own unit is.
        found.with_holes += usize::from(file.blocks() * 512 < file.len());
        if let Ok(opened) = fs::File::open(entry.path()) {
            found.shared += usize::from(copy_on_write::has_shared_blocks(&opened));
            found.without_copy_on_write += usize::from(copy_on_write::is_disabled(&opened));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_read_from_its_files() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let root = scratch.path();
        let folder = root.join("sys/block/sdx/queue");
        fs::create_dir_all(&folder).expect("a folder");
        for (name, text) in [
            ("scheduler", "none [bfq]\n"),
            ("rotational", "0\n"),
            ("write_cache", "write back\n"),
            ("discard_max_bytes", "0\n"),
        ] {
            fs::write(folder.join(name), text).expect("a file");
        }

        let found = queue(root, "sdx");

        assert_eq!(found.scheduler.as_deref(), Some("bfq"));
        assert_eq!(found.rotational, Some(false));
        assert_eq!(found.write_cache.as_deref(), Some("write back"));
        assert!(!found.discards);
        assert_eq!(queue(root, "sdy"), QueueFinding::default());
    }

    #[test]
    fn a_file_that_was_copied_without_its_zeroes_has_holes() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let folder = scratch.path();
        fs::write(folder.join("00000001.journal"), vec![7; 8192]).expect("a file");
        let sparse = fs::File::create(folder.join("00000002.journal")).expect("a file");
        sparse.set_len(1 << 20).expect("a hole");
        fs::write(folder.join("lock"), "").expect("a file");

        let found = prepared(folder);

        assert_eq!((found.files, found.with_holes), (2, 1));
        assert_eq!(found.bytes, ByteCount((1 << 20) + 8192));
    }
}
