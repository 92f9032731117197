//! Probes a directory's file system.

use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use crate::block::BlockPool;
use crate::disk::DiskSpace;
use crate::system::{self, Errno};
use thalweg_base::ByteCount;
use thalweg_base::limits::ALIGN_BYTES;

/// A directory's file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryFinding {
    /// The type in the mount table: `ext4`, `xfs`, `tmpfs`.
    pub file_system: String,
    pub free: ByteCount,
    pub direct_io: DirectIo,
    /// The whole disk's name in /sys/block, where there is one.
    pub device: Option<String>,
    /// The mount point.
    pub mounted_at: String,
    pub options: Vec<String>,
}

/// Whether the file system supports direct I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectIo {
    /// Direct 4 KiB writes work. The alignments are from statx, or zero if unknown.
    Works {
        memory_align: u32,
        offset_align: u32,
    },
    /// The device's sectors are larger than the journal's 4 KiB writes.
    LargeSectors {
        sector: ByteCount,
    },
    Refused {
        errno: Errno,
    },
}

/// Returns the bytes available to this user on the file system of `path`.
///
/// # Errors
/// The directory cannot be opened or queried.
pub fn free(path: &Path) -> std::io::Result<ByteCount> {
    Ok(space(path)?.usable)
}

/// Returns the capacity and the available bytes of the file system of `path`.
///
/// # Errors
/// The directory cannot be opened or queried.
pub fn space(path: &Path) -> std::io::Result<DiskSpace> {
    system::space_of(&fs::File::open(path)?).map_err(std::io::Error::from_raw_os_error)
}

/// Probes the file system of the writable directory `path`.
///
/// # Errors
/// The directory cannot be queried, or a file cannot be created in it.
pub fn directory(path: &Path) -> std::io::Result<DirectoryFinding> {
    let path = path.canonicalize()?;
    let device = fs::metadata(&path)?.dev();
    let (major, minor) = (libc::major(device), libc::minor(device));
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mount = mount_of(&mounts, &path).unwrap_or_default();
    Ok(DirectoryFinding {
        free: free(&path)?,
        direct_io: try_direct_io(&path)?,
        device: disk_of(&format!("{major}:{minor}"), &mount.source),
        file_system: mount.file_system,
        mounted_at: mount.point,
        options: mount.options,
    })
}

/// Returns whether the file system of `path` discards blocks as they are freed, or `None` if its
/// mount is unknown.
pub(crate) fn discards(path: &Path) -> Option<bool> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let mount = mount_of(&mounts, &path.canonicalize().ok()?)?;
    Some(mount.options.iter().any(|it| it.starts_with("discard")))
}

/// Returns the number of flushes since boot of a disk in /sys/block.
pub fn device_flushes(device: &str) -> Option<u64> {
    let stat = fs::read_to_string(format!("/sys/block/{device}/stat")).ok()?;
    stat.split_whitespace().nth(15)?.parse().ok()
}

/// A line of the mount table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Mount {
    point: String,
    file_system: String,
    source: String,
    options: Vec<String>,
}

/// Returns the mount that holds `path`: the longest matching mount point, and among equals the
/// last.
fn mount_of(mounts: &str, path: &Path) -> Option<Mount> {
    let above = mounts.lines().filter_map(mount_in);
    let above = above.filter(|mount| path.starts_with(&mount.point));
    // On a tie, `max_by_key` returns the last.
    above.max_by_key(|mount| mount.point.len())
}

fn mount_in(line: &str) -> Option<Mount> {
    let (left, right) = line.split_once(" - ")?;
    let mut left = left.split(' ').skip(4);
    let (point, per_mount) = (left.next()?, left.next()?);
    let mut right = right.split(' ');
    let (file_system, source) = (right.next()?, right.next()?);
    let shared = right.next().unwrap_or_default();
    let options = per_mount.split(',').chain(shared.split(','));
    Some(Mount {
        point: point.replace("\\040", " "),
        file_system: file_system.to_owned(),
        source: source.to_owned(),
        options: options.map(str::to_owned).collect(),
    })
}

/// Returns the whole disk for a device number, falling back to the mount's source (for btrfs).
fn disk_of(number: &str, source: &str) -> Option<String> {
    let by_number = fs::canonicalize(format!("/sys/dev/block/{number}"));
    let by_source = || {
        let name = Path::new(source).file_name()?;
        fs::canonicalize(Path::new("/sys/class/block").join(name)).ok()
    };
    let mut node = by_number.ok().or_else(by_source)?;
    // A partition's flushes are counted by its disk.
    if node.join("partition").exists() {
        node.pop();
    }
    Some(node.file_name()?.to_str()?.to_owned())
}

/// The result assumed when the disk is too full to probe.
const UNTRIED: DirectIo = DirectIo::Works {
    memory_align: 0,
    offset_align: 0,
};

fn try_direct_io(path: &Path) -> std::io::Result<DirectIo> {
    let name = path.join(format!(".probe-{}", std::process::id()));
    let opened = fs::OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .open(&name);
    match opened {
        Ok(file) => drop(file),
        // A full disk must not prevent startup, which needs no space and still serves reads.
        Err(error) if system::errno_of(&error) == libc::ENOSPC => return Ok(UNTRIED),
        Err(error) => return Err(error),
    }
    let found = try_direct_io_on(&name);
    fs::remove_file(&name)?;
    found
}

fn try_direct_io_on(name: &Path) -> std::io::Result<DirectIo> {
    let direct = fs::OpenOptions::new()
        .write(true)
        .custom_flags(libc::O_DIRECT)
        .open(name);
    let refused = |error: std::io::Error| match system::errno_of(&error) {
        errno @ (libc::EINVAL | libc::EOPNOTSUPP) => Ok(DirectIo::Refused { errno }),
        libc::ENOSPC => Ok(UNTRIED),
        _ => Err(error),
    };
    let file = match direct {
        Ok(file) => file,
        Err(error) => return refused(error),
    };
    let (memory_align, offset_align) = alignment_of(name).unwrap_or((0, 0));
    let mut block = BlockPool::default().take(ALIGN_BYTES);
    let unit = ALIGN_BYTES.as_usize();
    block.spare()[..unit].fill(0);
    block.advance(unit);
    if let Err(errno) = system::write_at(&file, block.filled_bytes(), 0) {
        let sector = ByteCount(offset_align.into());
        return match errno {
            libc::EINVAL if sector > ALIGN_BYTES => Ok(DirectIo::LargeSectors { sector }),
            _ => refused(std::io::Error::from_raw_os_error(errno)),
        };
    }
    Ok(DirectIo::Works {
        memory_align,
        offset_align,
    })
}

/// Returns the direct I/O memory and offset alignments from statx (Linux 6.1).
fn alignment_of(name: &Path) -> Option<(u32, u32)> {
    let name = CString::new(name.as_os_str().as_bytes()).ok()?;
    // SAFETY: all zero is a valid `statx`, valid for writes; the name ends with a zero byte.
    let stat = unsafe {
        let mut stat: libc::statx = std::mem::zeroed();
        let mask = libc::STATX_DIOALIGN;
        if libc::statx(libc::AT_FDCWD, name.as_ptr(), 0, mask, &mut stat) != 0 {
            return None;
        }
        stat
    };
    let is_reported = stat.stx_mask & libc::STATX_DIOALIGN != 0;
    is_reported.then_some((stat.stx_dio_mem_align, stat.stx_dio_offset_align))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_counts_and_of_two_at_one_place_the_last() {
        let mounts = "\
            1 0 8:1 / / rw - ext4 /dev/sda1 rw,nobarrier\n\
            2 1 0:30 / /data rw shared:1 - tmpfs tmpfs rw\n\
            3 1 8:17 / /data rw - xfs /dev/sdb1 rw\n\
            4 1 8:33 / /data\\040two rw - btrfs /dev/sdc1 rw\n";
        let kind = |path| mount_of(mounts, Path::new(path)).map(|found| found.file_system);

        assert_eq!(kind("/var/lib"), Some("ext4".to_owned()));
        assert_eq!(kind("/data/x"), Some("xfs".to_owned()));
        assert_eq!(kind("/data two/x"), Some("btrfs".to_owned()));
        assert_eq!(kind("/database"), Some("ext4".to_owned()));
        let options = mount_of(mounts, Path::new("/")).expect("the root").options;
        assert_eq!(options, ["rw", "rw", "nobarrier"]);
    }

    #[test]
    fn a_directory_that_is_there_is_described_and_one_that_is_not_refused() {
        let scratch = tempfile::tempdir().expect("a scratch directory");

        let found = directory(scratch.path()).expect("it is there");

        assert!(!found.file_system.is_empty());
        assert!(found.free > ByteCount::mib(1));
        if let Some(device) = found.device {
            assert!(device_flushes(&device).is_some(), "{device}");
        }
        assert!(directory(Path::new("/nowhere/at/all")).is_err());
    }
}
