//! Disk operations on a shard's directory: numbered files, direct I/O, explicit flushes.
//!
//! The contract for all drivers: a write may be short, and reports its length. Writes in flight
//! complete in any order. A flush covers only the writes that completed before it was submitted.
//! After a failed write or flush, the contents are unknown. Positions and lengths must be multiples
//! of `limits::ALIGN_BYTES`; anything else is a bug that ends the process. A write, flush or read
//! of a missing file fails with ENOENT and does not create it. A read that races with the file's
//! removal may or may not find it.
//!
//! Measured by `benches/disk.rs` (2 cores, ext4 on a virtual disk, medians of 5 interleaved rounds
//! on a busy machine, so trust the ratios). MB/s on prepared files, and the p50 of one durable
//! write group:
//!
//! | group    | durable, 1 in flight | write + flush, 1 | durable, 2 | write + flush, 2 |
//! |----------|----------------------|------------------|------------|------------------|
//! | 4 KiB    |    19 (161 us)       |    14 (181 us)   |    38      |    27            |
//! | 64 KiB   |   289 (197 us)       |   243 (222 us)   |   377      |   346            |
//! | 256 KiB  |   680 (335 us)       |   621 (389 us)   |  1075      |   851            |
//! | 1 MiB    |  1361 (687 us)       |  1208 (781 us)   |  1712      |  1555            |
//!
//! So `Write { durable: true }` with two in flight is fastest. A durable 4 KiB group takes 228 us
//! in a merely allocated file and 262 us in a growing one, instead of 161; 64 KiB take 257 and 340
//! instead of 197.

use bytes::Bytes;

use super::block::Block;
use thalweg_base::limits::ALIGN_BYTES;
use thalweg_base::{ByteCount, Position};

/// The number of a file in a shard's directory (`00000012.journal`). The driver opens files on
/// demand. File 0 holds the superblock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u32);

impl FileId {
    /// The file `write-buffer`, which `Directory::list` omits. It is written through the page
    /// cache, at any position and length, also beyond its end, and is never flushed. Like any other
    /// write, such a write can hang with its file system, so no core may wait for it.
    pub const WRITE_BUFFER: Self = Self(u32::MAX);

    /// The ids from this one on are those of write buffers.
    const FIRST_WRITE_BUFFER: u32 = u32::MAX - u16::MAX as u32;

    /// Returns the file `write-buffer.N`, in which recovery keeps the write buffer of `session`.
    pub fn kept_write_buffer(session: u32) -> Self {
        Self(Self::FIRST_WRITE_BUFFER + session % u32::from(u16::MAX))
    }

    /// Returns true for the write buffer and for kept ones.
    pub fn is_write_buffer(self) -> bool {
        self.0 >= Self::FIRST_WRITE_BUFFER
    }

    /// Returns the file's name in its directory.
    pub fn name(self) -> String {
        if self == Self::WRITE_BUFFER {
            return "write-buffer".to_owned();
        }
        if self.is_write_buffer() {
            return format!("write-buffer.{}", self.0 - Self::FIRST_WRITE_BUFFER);
        }
        format!("{:08}.journal", self.0)
    }
}

/// The caller-chosen id of a disk operation, unique among those in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A disk operation. The driver performs it and reports back with an event.
#[derive(Clone, Debug)]
pub enum DiskOp {
    /// Writes aligned `data` at `at`. If `durable`, completion means that this write, but no other,
    /// is on stable storage. The flag is per write (RWF_DSYNC), so one descriptor serves both
    /// kinds.
    Write {
        ticket: Ticket,
        file: FileId,
        at: Position,
        data: Bytes,
        durable: bool,
    },
    /// Makes all completed writes to `file` durable.
    Flush { ticket: Ticket, file: FileId },
    /// Reads `length` bytes at `at`, or fewer at the end of the file.
    Read {
        ticket: Ticket,
        file: FileId,
        at: Position,
        length: ByteCount,
    },
    /// Creates `file` with `length` allocated zero bytes, and completes when file and directory are
    /// durable. An existing longer file keeps its length. Fails with EEXIST if another program has
    /// added the file since the directory was opened, under a number above all others.
    Prepare {
        ticket: Ticket,
        file: FileId,
        length: ByteCount,
    },
    /// Removes `file`, and completes when the directory is durable.
    Remove { ticket: Ticket, file: FileId },
    /// Queries the file system's total and available space.
    Space { ticket: Ticket },
}

impl DiskOp {
    pub fn ticket(&self) -> Ticket {
        match self {
            Self::Write { ticket, .. }
            | Self::Flush { ticket, .. }
            | Self::Read { ticket, .. }
            | Self::Prepare { ticket, .. }
            | Self::Remove { ticket, .. }
            | Self::Space { ticket } => *ticket,
        }
    }

    /// Panics on misaligned I/O, which direct I/O would reject but the page cache would hide.
    pub(super) fn assert_aligned(&self) {
        let (at, length) = match self {
            Self::Write { file, .. } if *file == FileId::WRITE_BUFFER => return,
            Self::Write { at, data, .. } => (at.0, data.len() as u64),
            Self::Read { at, length, .. } => (at.0, length.0),
            Self::Flush { .. }
            | Self::Prepare { .. }
            | Self::Remove { .. }
            | Self::Space { .. } => return,
        };
        assert!(at % ALIGN_BYTES.0 == 0, "misaligned position: {self:?}");
        assert!(length % ALIGN_BYTES.0 == 0, "misaligned length: {self:?}");
    }
}

/// The completion of a disk operation.
#[derive(Debug)]
pub struct DiskDone {
    pub ticket: Ticket,
    pub result: Result<DiskOutput, DiskError>,
}

/// The result of a successful disk operation.
#[derive(Debug)]
pub enum DiskOutput {
    /// The number of bytes written. A short write is a disk fault.
    Written(ByteCount),
    Flushed,
    /// The bytes read, as the filled part of the block. Short at the end of the file.
    Read(Block),
    /// The file is prepared. Unless zeros were `written`, the first write to each block updates
    /// file system metadata, which slows durable writes.
    Prepared {
        written: bool,
    },
    Removed,
    Space(DiskSpace),
}

/// The capacity and free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The bytes still available to this process.
    pub usable: ByteCount,
    pub total: ByteCount,
}

impl DiskSpace {
    /// Returns the bytes that are still free when `percent` of the file system is used.
    pub fn free_at(&self, percent: u64) -> ByteCount {
        ByteCount(self.total.0 / 100 * 100u64.saturating_sub(percent))
    }
}

/// A failed disk system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskError {
    pub call: &'static str,
    pub file: FileId,
    pub at: Position,
    pub errno: i32,
}

impl DiskError {
    /// The `call` with which `DiskOp::Space` reports that the shard's files were deleted.
    pub const DELETION_CHECK: &'static str = "check for deleted files";

    /// Returns true for a media error, which may affect only this position: EIO, ENODATA (block
    /// layer), EILSEQ (protection information) or EBADMSG (file system checksum).
    pub fn is_medium(&self) -> bool {
        matches!(self.errno, 5 | 61 | 74 | 84)
    }

    /// Returns true for ENOSPC and EDQUOT.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self.errno, 28 | 122)
    }

    /// Returns true for ENOENT.
    pub fn is_missing_file(&self) -> bool {
        self.errno == 2
    }

    /// Returns true for EEXIST.
    pub fn is_existing_file(&self) -> bool {
        self.errno == 17
    }
}

/// A file found in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    pub file: FileId,
    pub length: ByteCount,
}

/// Blocking access to a shard's directory, for startup and `inspect`. Writes flushed here are
/// durable before any event is delivered.
pub trait Directory {
    /// Lists the journal's files by number, skipping other files.
    fn list(&mut self) -> Result<Vec<Found>, DiskError>;

    /// Reads `length` bytes at `at`, or fewer at the end of the file.
    fn read(&mut self, file: FileId, at: Position, length: ByteCount) -> Result<Block, DiskError>;

    /// Does a `read` for each range, and returns the results in that order. The reads may overlap.
    fn read_many(
        &mut self,
        ranges: &[(FileId, Position, ByteCount)],
    ) -> Vec<Result<Block, DiskError>> {
        let read = |(file, at, length): &(_, _, _)| self.read(*file, *at, *length);
        ranges.iter().map(read).collect()
    }

    /// Writes all of `data`, creating the file if needed.
    fn write(&mut self, file: FileId, at: Position, data: &Bytes) -> Result<(), DiskError>;

    /// Makes every write to `file` so far durable, and the file's name too.
    fn flush(&mut self, file: FileId) -> Result<(), DiskError>;

    /// Creates a zeroed file, like `DiskOp::Prepare`.
    fn prepare(&mut self, file: FileId, length: ByteCount) -> Result<(), DiskError>;

    /// Removes a file durably, like `DiskOp::Remove`.
    fn remove(&mut self, file: FileId) -> Result<(), DiskError>;

    /// Returns the file system's total and available space.
    fn space(&mut self) -> Result<DiskSpace, DiskError>;
}
