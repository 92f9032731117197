//! Copy-on-write files, in which overwriting a block needs free space.
//!
//! The journal allocates each file before it writes to it, so that a full disk fails only the
//! preparation of the next file. That holds only if the file system overwrites blocks in place.
//! btrfs does that for files with the attribute `C` of `chattr`. Neither btrfs nor XFS does it for
//! blocks that a snapshot or a copy shares, and ZFS never does.

use std::fs::File;
use std::os::fd::AsRawFd;

/// The constants of `linux/fs.h` and `linux/fiemap.h` that the crate `libc` lacks.
const FS_NOCOW_FL: libc::c_int = 0x0080_0000;
const FS_IOC_FIEMAP: libc::Ioctl = 0xC020_660B_u32 as libc::Ioctl;
const FIEMAP_EXTENT_SHARED: u32 = 0x2000;

const EXTENTS_PER_CALL: usize = 128;

/// `struct fiemap`, with capacity for its extents.
#[repr(C)]
struct ExtentMap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extents: [Extent; EXTENTS_PER_CALL],
}

/// `struct fiemap_extent`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved_wide: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

/// Makes btrfs overwrite an empty file in place. It has no effect on a file with content, and
/// other file systems refuse it, which is no error.
pub(crate) fn disable(file: &File) {
    if let Some(flags) = flags_of(file) {
        let flags = flags | FS_NOCOW_FL;
        // SAFETY: the kernel reads one `int`, which outlives the call.
        unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_SETFLAGS, &raw const flags) };
    }
}

/// Returns whether `disable` has taken effect on the file.
pub(crate) fn is_disabled(file: &File) -> bool {
    flags_of(file).is_some_and(|flags| flags & FS_NOCOW_FL != 0)
}

fn flags_of(file: &File) -> Option<libc::c_int> {
    let mut flags: libc::c_int = 0;
    // SAFETY: the kernel writes one `int`, which outlives the call.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut flags) };
    (result == 0).then_some(flags)
}

/// Returns whether the file system reports a block of the file as shared with another file.
pub(crate) fn has_shared_blocks(file: &File) -> bool {
    let mut start = 0;
    loop {
        let mut map = ExtentMap {
            start,
            length: u64::MAX,
            flags: 0,
            mapped_extents: 0,
            extent_count: EXTENTS_PER_CALL as u32,
            reserved: 0,
            extents: [Extent::default(); EXTENTS_PER_CALL],
        };
        // SAFETY: `map` has the kernel's layout, and capacity for `extent_count` extents.
        let result = unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP, &raw mut map) };
        let extents = &map.extents[..map.mapped_extents as usize];
        let Some(last) = extents.last().filter(|_| result == 0) else {
            return false;
        };
        if (extents.iter()).any(|it| it.flags & FIEMAP_EXTENT_SHARED != 0) {
            return true;
        }
        start = last.logical + last.length;
    }
}
