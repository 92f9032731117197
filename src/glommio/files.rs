//! File operations on glommio's `DmaFile`, or on its `BufferedFile` without direct I/O.
//!
//! Both use only buffers of their own, so each write and read costs a copy. A `DmaFile` cannot be
//! made from a descriptor, so each file of the runtime is opened again, through `/proc`.

use std::cell::RefCell;
use std::io;
use std::os::fd::RawFd;
use std::rc::Rc;

use glommio::io::{BufferedFile, DmaFile, OpenOptions, ReadResult};
use glommio::sync::Semaphore;
use rustc_hash::FxHashSet;
use thalweg_runtime::real::external::{Errno, Transfer, TransferKind};

use crate::{errno_of, errno_of_glommio};

/// A core's cache of open files.
pub(crate) struct Files {
    /// The most recently used file is last. Evicted files stay open while they are in use.
    open: RefCell<Vec<(Key, Rc<File>)>>,
    files_max: usize,
    /// Held while a file is opened, so that concurrent operations share one descriptor.
    opening: Semaphore,
    /// The devices for which `disable_polled_io` has run.
    devices: RefCell<FxHashSet<Device>>,
}

/// A major and a minor number.
type Device = (u32, u32);

/// Identifies a file. The runtime's descriptor would not, because its number is reused; an inode's
/// number is not while the cache keeps it open.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    device: Device,
    inode: u64,
    /// Whether the file is opened with O_DSYNC, since glommio has no such flag for one write.
    is_durable: bool,
}

enum File {
    Direct(DmaFile),
    Buffered(BufferedFile),
}

impl Files {
    pub(crate) fn new(files_max: usize) -> Self {
        Self {
            open: RefCell::default(),
            files_max,
            opening: Semaphore::new(1),
            devices: RefCell::default(),
        }
    }

    /// Performs a file operation, and returns its byte count.
    ///
    /// # Safety
    /// The file must stay open, and the memory valid and otherwise untouched, as long as the future
    /// is polled. The kernel never accesses that memory.
    pub(crate) async unsafe fn transfer(&self, transfer: Transfer) -> Result<usize, Errno> {
        let is_durable = transfer.kind == TransferKind::Write { durable: true };
        let file = self.get(transfer.file, is_durable).await?;
        let (memory, length) = (transfer.memory, transfer.length as usize);
        let result = match transfer.kind {
            TransferKind::Flush => file.flush().await.map(|()| 0),
            // glommio cannot allocate an empty buffer.
            _ if length == 0 => Ok(0),
            TransferKind::Write { .. } => {
                // SAFETY: the caller upholds this function's contract.
                let bytes = unsafe { std::slice::from_raw_parts(memory, length) };
                file.write(bytes, transfer.at).await
            }
            TransferKind::Read => file.read(transfer.at, length).await.map(|bytes| {
                // SAFETY: the caller upholds this function's contract.
                let into = unsafe { std::slice::from_raw_parts_mut(memory, length) };
                into[..bytes.len()].copy_from_slice(&bytes);
                bytes.len()
            }),
        };
        result.map_err(errno_of_glommio)
    }

    pub(crate) fn close_all(&self) {
        self.open.borrow_mut().clear();
    }

    async fn get(&self, descriptor: RawFd, is_durable: bool) -> Result<Rc<File>, Errno> {
        let key = key_of(descriptor, is_durable)?;
        if let Some(file) = self.find(key) {
            return Ok(file);
        }
        let _permit = self.opening.acquire_permit(1).await;
        if let Some(file) = self.find(key) {
            return Ok(file);
        }
        let file = self.reopen(descriptor, key).await;
        let file = Rc::new(file.map_err(errno_of_glommio)?);
        let mut open = self.open.borrow_mut();
        open.push((key, file.clone()));
        if open.len() > self.files_max {
            open.remove(0);
        }
        Ok(file)
    }

    fn find(&self, key: Key) -> Option<Rc<File>> {
        let mut open = self.open.borrow_mut();
        let index = open.iter().rposition(|(other, _)| *other == key)?;
        let file = open[index].1.clone();
        open[index..].rotate_left(1);
        Some(file)
    }

    async fn reopen(&self, descriptor: RawFd, key: Key) -> glommio::Result<File, ()> {
        let path = format!("/proc/self/fd/{descriptor}");
        let mut options = OpenOptions::new();
        let flags = if key.is_durable { libc::O_DSYNC } else { 0 };
        options.read(true).write(true).custom_flags(flags);
        if !is_direct(descriptor)? {
            return options.buffered_open(path).await.map(File::Buffered);
        }
        self.disable_polled_io(key.device, &path).await?;
        options.dma_open(path).await.map(File::Direct)
    }

    /// Keeps a device out of glommio's IOPOLL ring, in which a core spins until the device is done.
    ///
    /// glommio uses that ring if a polled read of the first file that it opens on the device
    /// succeeds. A read of a hole does so on any device, and without poll queues every write then
    /// fails with EOPNOTSUPP. On a write-only file the read always fails.
    async fn disable_polled_io(&self, device: Device, path: &str) -> glommio::Result<(), ()> {
        if !self.devices.borrow().contains(&device) {
            let probed = OpenOptions::new().write(true).dma_open(path).await?;
            probed.close().await?;
            self.devices.borrow_mut().insert(device);
        }
        Ok(())
    }
}

impl File {
    async fn write(&self, bytes: &[u8], at: u64) -> glommio::Result<usize, ()> {
        match self {
            Self::Direct(file) => {
                let mut buffer = file.alloc_dma_buffer(bytes.len());
                buffer.as_bytes_mut().copy_from_slice(bytes);
                file.write_at(buffer, at).await
            }
            Self::Buffered(file) => file.write_at(bytes.to_vec(), at).await,
        }
    }

    async fn read(&self, at: u64, length: usize) -> glommio::Result<ReadResult, ()> {
        match self {
            Self::Direct(file) => file.read_at_aligned(at, length).await,
            Self::Buffered(file) => file.read_at(at, length).await,
        }
    }

    async fn flush(&self) -> glommio::Result<(), ()> {
        match self {
            Self::Direct(file) => file.fdatasync().await,
            Self::Buffered(file) => file.fdatasync().await,
        }
    }
}

/// Identifies an open file from the kernel's cache, without waiting for its file system.
fn key_of(descriptor: RawFd, is_durable: bool) -> Result<Key, Errno> {
    let flags = libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC;
    // SAFETY: all zero is a valid `statx`.
    let mut found: libc::statx = unsafe { std::mem::zeroed() };
    // SAFETY: `found` is valid for writes, and the path ends with a zero byte.
    if unsafe { libc::statx(descriptor, c"".as_ptr(), flags, libc::STATX_INO, &mut found) } != 0 {
        return Err(errno_of(io::Error::last_os_error()));
    }
    Ok(Key {
        device: (found.stx_dev_major, found.stx_dev_minor),
        inode: found.stx_ino,
        is_durable,
    })
}

fn is_direct(descriptor: RawFd) -> io::Result<bool> {
    // SAFETY: the call accesses no memory.
    match unsafe { libc::fcntl(descriptor, libc::F_GETFL) } {
        -1 => Err(io::Error::last_os_error()),
        flags => Ok(flags & libc::O_DIRECT != 0),
    }
}
