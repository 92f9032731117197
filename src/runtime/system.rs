//! Wrappers for the system calls that std lacks.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

use bytes::Bytes;

use super::disk::DiskSpace;
use thalweg_base::{ByteCount, Now, Ticks, WallMs};

/// A raw OS error number.
pub type Errno = i32;

pub(super) fn last_errno() -> Errno {
    errno_of(&io::Error::last_os_error())
}

pub(super) fn errno_of(error: &io::Error) -> Errno {
    error.raw_os_error().unwrap_or(libc::EIO)
}

/// Reads the monotonic clock, which counts from system boot, and the wall clock.
pub(super) fn now() -> Now {
    Now {
        ticks: ticks(),
        wall: WallMs((read_clock(libc::CLOCK_REALTIME) / 1_000_000) as i64),
    }
}

/// Reads the monotonic clock.
pub(super) fn ticks() -> Ticks {
    Ticks(read_clock(libc::CLOCK_MONOTONIC))
}

/// Returns true if an NTP daemon disciplines the wall clock. The kernel clears that state when the
/// clock is set manually or the daemon is silent for long. Needs no privilege.
pub(super) fn is_clock_synchronised() -> bool {
    // SAFETY: a zeroed `timex` is valid, and requests a read-only query.
    let (state, read) = unsafe {
        let mut read: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut read), read)
    };
    let is_steered = read.status & libc::STA_UNSYNC == 0;
    // Some tools fake a process's time. The kernel's status applies only to its own clock.
    let wall = read_clock(libc::CLOCK_REALTIME) / 1_000_000_000;
    let is_shown = wall.abs_diff(read.time.tv_sec as u64) < 60;
    state >= 0 && state != libc::TIME_ERROR && is_steered && is_shown
}

/// Returns the calling thread's CPU time.
pub(super) fn thread_time() -> Duration {
    Duration::from_nanos(read_clock(libc::CLOCK_THREAD_CPUTIME_ID))
}

fn read_clock(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` is valid for writes. The clocks used here exist on every Linux, so the call
    // cannot fail.
    unsafe { libc::clock_gettime(clock, &mut time) };
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Pins the calling thread to one CPU.
pub(super) fn pin_to(cpu: usize) -> Result<(), Errno> {
    if cpu >= libc::CPU_SETSIZE as usize {
        return Err(libc::EINVAL);
    }
    // SAFETY: a `cpu_set_t` is plain bits, and all zero is the empty set; `cpu` is below its size.
    let outcome = unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(cpu, &mut set);
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set)
    };
    check(outcome as isize).map(drop)
}

/// Lowers the calling thread's priority to a tenth of a busy core, with a 0.1 ms time slice (from
/// Linux 6.12 on). Next to a thread that was zeroing huge pages, the short slice cut the p99
/// wake-up delay from 3.4-4.2 to 0.2-0.6 ms (three runs each, 2-core VM, Linux 6.18).
///
/// `SCHED_BATCH` keeps the thread from preempting a core when it wakes. While the cache grew, that
/// cut producers' p99.9 from 6.4-7.2 to 3.7 ms (two runs each, 2-core VM, Linux 7.3).
pub fn lower_priority() {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH as u32,
        sched_flags: 0,
        sched_nice: 10,
        sched_priority: 0,
        sched_runtime: 100_000,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: `attributes` is valid for reads of its size; 0 is the calling thread. On failure the
    // priority is unchanged.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

/// Requests a short time slice, so that on waking the thread preempts local clients and kernel
/// workers (from Linux 6.12 on). On a 2-core VM this cut the p99.9 of `benches/stalls.rs` from 3.2
/// to 2.9 ms (medians of four runs), and raised three local producers from 2.4 to 2.7 M records/s.
pub(super) fn shorten_time_slice() {
    // The kernel's shortest slice. Child threads get the default.
    const SLICE_NS: u64 = 100_000;
    let size = size_of::<libc::sched_attr>() as u32;
    let mut attributes = libc::sched_attr {
        size,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: `attributes` is valid for writes of its size; 0 is the calling thread.
    let known = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    if known == 0 && attributes.sched_policy == libc::SCHED_OTHER as u32 {
        attributes.sched_runtime = SLICE_NS;
        attributes.sched_flags |= libc::SCHED_FLAG_RESET_ON_FORK as u64;
        // SAFETY: as above, for reads. On failure the slice is unchanged.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    }
}

/// Creates a blocking eventfd. A read resets its count.
pub(super) fn new_eventfd() -> Result<OwnedFd, Errno> {
    eventfd_as(0)
}

/// Creates a non-blocking eventfd, for polling.
pub(super) fn new_nonblocking_eventfd() -> Result<OwnedFd, Errno> {
    eventfd_as(libc::EFD_NONBLOCK)
}

fn eventfd_as(flags: i32) -> Result<OwnedFd, Errno> {
    // SAFETY: no memory is passed; a descriptor that is returned is ours alone.
    let fd = check(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | flags) } as isize)? as RawFd;
    // SAFETY: as above.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Restores the default SIGPIPE action, so that a CLI tool exits silently. Not for the broker.
pub fn end_with_closed_pipe() {
    // SAFETY: this only restores the default action; no handler is installed.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}

/// How long the allocator retains freed memory before returning it to the kernel.
pub(super) const FREED_MEMORY_WAIT: Duration = Duration::from_secs(10);

/// Raises the allocator's purge delay from its default of a second, since refaulting pages is
/// expensive (see `prefault`). With 100 producers of 1 KiB batches on the reference machine, the
/// p99.9 fell from 88-175 to 49-72 ms (three runs each).
pub fn keep_freed_memory() {
    set_purge_delay(FREED_MEMORY_WAIT);
}

fn set_purge_delay(wait: Duration) {
    // SAFETY: this is a mimalloc option that accepts any value.
    unsafe {
        libmimalloc_sys::mi_option_set(
            libmimalloc_sys::mi_option_purge_delay,
            wait.as_millis() as i64,
        )
    };
}

/// Leaves purging to `purge_freed`. Otherwise any allocation may purge, and stall its core for up
/// to 30 ms (`benches/stalls.rs`).
pub(super) fn disable_auto_purge() {
    set_purge_delay(Duration::from_hours(24 * 365));
}

/// Returns the allocator's unused memory to the kernel.
pub(super) fn purge_freed() {
    // SAFETY: any thread may call it at any time.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

/// Adds one to an eventfd. Safe inside a signal handler.
pub(super) fn signal_eventfd(eventfd: RawFd) {
    let one = 1u64;
    // SAFETY: eight bytes are read from `one`. It fails only when the counter is full, and then a
    // reader is awake anyway.
    unsafe { libc::write(eventfd, (&raw const one).cast(), 8) };
}

/// Reads and resets an eventfd's count. On a blocking eventfd, waits for a signal.
pub(super) fn read_eventfd(eventfd: RawFd) {
    let mut count = 0u64;
    // SAFETY: eight bytes are written to `count`. An interrupted read counts as one that returned.
    unsafe { libc::read(eventfd, (&raw mut count).cast(), 8) };
}

/// Returns an unpredictable seed, or the time if `getrandom` fails.
pub(super) fn fresh_seed() -> u64 {
    let mut seed = 0u64;
    // SAFETY: eight bytes are written to `seed`.
    let count = unsafe { libc::getrandom((&raw mut seed).cast(), 8, 0) };
    if count == 8 { seed } else { ticks().0 }
}

/// Returns bytes of the kernel's secure generator. Unlike `fresh_seed`, it has no fallback.
pub(super) fn secret_seed() -> Result<[u8; 32], Errno> {
    let mut seed = [0; 32];
    loop {
        // SAFETY: `seed` is valid for writes of its length. Up to 256 bytes are never cut short.
        match check(unsafe { libc::getrandom(seed.as_mut_ptr().cast(), seed.len(), 0) }) {
            Err(libc::EINTR) => continue,
            other => return other.map(|_| seed),
        }
    }
}

/// Returns the next byte of a socket without consuming it or blocking. `None` means EOF.
pub(super) fn peek(socket: RawFd) -> Result<Option<u8>, Errno> {
    let (mut byte, flags) = (0u8, libc::MSG_DONTWAIT | libc::MSG_PEEK);
    loop {
        // SAFETY: one byte is written to `byte`.
        match check(unsafe { libc::recv(socket, (&raw mut byte).cast(), 1, flags) }) {
            Err(libc::EINTR) => continue,
            other => return other.map(|count| (count > 0).then_some(byte)),
        }
    }
}

/// Returns the kernel's memory for a socket's receive and send buffers, or 0 if that is unknown.
pub(super) fn socket_buffer_bytes(socket: RawFd) -> u64 {
    let mut info = [0u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: at most `length` bytes are written to `info`. A failure leaves it zeroed.
    unsafe {
        let (level, start) = (libc::SOL_SOCKET, info.as_mut_ptr().cast());
        libc::getsockopt(socket, level, libc::SO_MEMINFO, start, &raw mut length);
    }
    let bytes = |field: libc::c_int| u64::from(info[field as usize]);
    bytes(libc::SK_MEMINFO_RMEM_ALLOC) + bytes(libc::SK_MEMINFO_WMEM_QUEUED)
}

/// Resets a TCP connection and frees its buffers at once, although the socket stays open.
pub(super) fn disconnect(socket: RawFd) {
    let address = libc::sockaddr {
        sa_family: libc::AF_UNSPEC as libc::sa_family_t,
        sa_data: [0; 14],
    };
    let length = size_of_val(&address) as libc::socklen_t;
    // SAFETY: `address` is valid for `length` bytes. After a failure, closing frees the buffers.
    unsafe { libc::connect(socket, &raw const address, length) };
}

/// Receives into `memory` without blocking. Zero means EOF.
pub(super) fn receive(socket: RawFd, memory: &mut [u8]) -> Result<usize, Errno> {
    loop {
        // SAFETY: `memory` is valid for writes of its length.
        let count = unsafe {
            let start = memory.as_mut_ptr().cast();
            libc::recv(socket, start, memory.len(), libc::MSG_DONTWAIT)
        };
        match check(count) {
            Err(libc::EINTR) => continue,
            other => return other,
        }
    }
}

/// Sends as much of `pieces` as possible without blocking, and returns the byte count.
pub(super) fn send(socket: RawFd, pieces: &[libc::iovec]) -> Result<usize, Errno> {
    loop {
        // SAFETY: all zero is a valid `msghdr`. The caller keeps the pieces alive over the call;
        // the kernel only reads through them.
        let count = unsafe {
            let mut message: libc::msghdr = std::mem::zeroed();
            message.msg_iov = pieces.as_ptr().cast_mut();
            message.msg_iovlen = pieces.len() as _;
            libc::sendmsg(socket, &message, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
        };
        match check(count) {
            Err(libc::EINTR) => continue,
            other => return other,
        }
    }
}

/// Returns an `iovec` that is valid as long as `bytes`.
pub(super) fn iovec(bytes: &[u8]) -> libc::iovec {
    libc::iovec {
        iov_base: bytes.as_ptr().cast_mut().cast(),
        iov_len: bytes.len(),
    }
}

/// Opens an existing file for reading and writing with the further `flags`, using only the kernel's
/// cache of names (Linux 5.12). Fails with EAGAIN if the lookup would wait for the file system.
pub(super) fn open_cached(directory: &File, name: &str, flags: i32) -> Result<File, Errno> {
    const RESOLVE_CACHED: u64 = 0x20;
    let name = CString::new(name).map_err(|_| libc::EINVAL)?;
    // `struct open_how`: flags, mode and resolve.
    let how = [
        (libc::O_RDWR | libc::O_CLOEXEC | flags) as u64,
        0,
        RESOLVE_CACHED,
    ];
    let (directory, name, size) = (directory.as_raw_fd(), name.as_ptr(), size_of_val(&how));
    // SAFETY: `name` ends with a zero, and `how` is valid for reads of its size.
    let fd = unsafe { libc::syscall(libc::SYS_openat2, directory, name, how.as_ptr(), size) };
    let fd = check(fd as isize)? as RawFd;
    // SAFETY: a descriptor that is returned is ours alone.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// Opens a file of `directory`. One that `flags` creates is accessible only to its owner.
pub(super) fn open_in(directory: &File, name: &str, flags: i32) -> io::Result<File> {
    let (name, flags) = (CString::new(name)?, flags | libc::O_CLOEXEC);
    loop {
        // SAFETY: `name` ends with a zero.
        let fd = unsafe { libc::openat(directory.as_raw_fd(), name.as_ptr(), flags, 0o600_u32) };
        match check(fd as isize) {
            // SAFETY: a descriptor that is returned is ours alone.
            Ok(_) => return Ok(unsafe { File::from_raw_fd(fd) }),
            Err(libc::EINTR) => {}
            Err(errno) => return Err(io::Error::from_raw_os_error(errno)),
        }
    }
}

/// Unlinks a file of `directory`.
pub(super) fn unlink_in(directory: &File, name: &str) -> io::Result<()> {
    let name = CString::new(name)?;
    // SAFETY: `name` ends with a zero.
    match unsafe { libc::unlinkat(directory.as_raw_fd(), name.as_ptr(), 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Fills `memory` from a position. The count is short at the end of the file.
pub(super) fn read_at(file: &File, memory: &mut [u8], at: u64) -> Result<usize, Errno> {
    let mut done = 0;
    while done < memory.len() {
        let rest = &mut memory[done..];
        // SAFETY: `rest` is valid for writes of its length.
        let count = check(unsafe {
            let start = rest.as_mut_ptr().cast();
            libc::pread(file.as_raw_fd(), start, rest.len(), at as i64 + done as i64)
        });
        match count {
            Err(libc::EINTR) => continue,
            Err(errno) => return Err(errno),
            Ok(0) => break,
            Ok(count) => done += count,
        }
        // An unaligned count means end of file; another direct read would fail for its position.
        if done % 512 != 0 {
            break;
        }
    }
    Ok(done)
}

/// Writes all of `data` at a position.
pub(super) fn write_at(file: &File, data: &[u8], at: u64) -> Result<(), Errno> {
    let mut done = 0;
    while done < data.len() {
        let rest = &data[done..];
        // SAFETY: `rest` is valid for reads of its length.
        let count = check(unsafe {
            let start = rest.as_ptr().cast();
            libc::pwrite(file.as_raw_fd(), start, rest.len(), at as i64 + done as i64)
        });
        match count {
            Err(libc::EINTR) => continue,
            Err(errno) => return Err(errno),
            Ok(0) => return Err(libc::EIO),
            Ok(count) => done += count,
        }
    }
    Ok(())
}

/// Writes all of `data` at a position; it is on stable storage when this returns.
pub(super) fn write_durably(file: &File, data: &[u8], at: u64) -> Result<(), Errno> {
    let whole = iovec(data);
    // SAFETY: the piece lies in `data`, which outlives the call.
    let written =
        check(unsafe { libc::pwritev2(file.as_raw_fd(), &whole, 1, at as i64, libc::RWF_DSYNC) });
    match written {
        Ok(count) if count == data.len() => Ok(()),
        Ok(_) => Err(libc::EIO),
        // A sandbox such as gVisor does not support per-write flags.
        Err(libc::EOPNOTSUPP | libc::ENOSYS) => {
            write_at(file, data, at)?;
            file.sync_data().map_err(|error| errno_of(&error))
        }
        Err(errno) => Err(errno),
    }
}

/// Makes the range allocated and zero without writing it, where kernel and device can
/// (Linux 6.17, `FALLOC_FL_WRITE_ZEROES`).
pub(super) fn write_zeroes(file: &File, length: u64) -> Result<(), Errno> {
    const FALLOC_FL_WRITE_ZEROES: i32 = 0x80;
    allocate_as(file, FALLOC_FL_WRITE_ZEROES, length)
}

/// Allocates `length` bytes, so that writing them cannot run out of space.
pub(super) fn allocate(file: &File, length: u64) -> Result<(), Errno> {
    allocate_as(file, 0, length)
}

fn allocate_as(file: &File, mode: i32, length: u64) -> Result<(), Errno> {
    // SAFETY: no memory is passed.
    check(unsafe { libc::fallocate(file.as_raw_fd(), mode, 0, length as i64) } as isize).map(drop)
}

/// The size assumed for a file system that reports none.
const SPACE_UNCOUNTED: u64 = 1 << 60;

/// Returns true if `file` is known to have no name left. Uses only the kernel's cached attributes.
pub(super) fn is_unlinked(file: &File) -> bool {
    let (flags, mask) = (
        libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC,
        libc::STATX_NLINK,
    );
    // SAFETY: all zero is a valid `statx`, valid for writes; the name ends with a zero byte.
    let (result, stat) = unsafe {
        let mut stat: libc::statx = std::mem::zeroed();
        let result = libc::statx(file.as_raw_fd(), c"".as_ptr(), flags, mask, &mut stat);
        (result, stat)
    };
    result == 0 && stat.stx_mask & mask != 0 && stat.stx_nlink == 0
}

/// Returns the total and available space of the file system of `file`.
pub(super) fn space_of(file: &File) -> Result<DiskSpace, Errno> {
    // SAFETY: all zero is a valid `statvfs`, and it is valid for writes.
    let stat = unsafe {
        let mut stat: libc::statvfs = std::mem::zeroed();
        check(libc::fstatvfs(file.as_raw_fd(), &mut stat) as isize)?;
        stat
    };
    // An in-memory file system may report zero blocks; only memory limits it.
    if stat.f_blocks == 0 {
        let all = ByteCount(SPACE_UNCOUNTED);
        return Ok(DiskSpace {
            usable: all,
            total: all,
        });
    }
    Ok(DiskSpace {
        usable: ByteCount(stat.f_bavail as u64 * stat.f_frsize as u64),
        total: ByteCount(stat.f_blocks as u64 * stat.f_frsize as u64),
    })
}

/// Returns a connection's `(peer, local)` addresses. Those of an IPv4 connection are IPv4, also on
/// a dual-stack socket.
pub(super) fn addresses_of(socket: &socket2::Socket) -> Option<(SocketAddr, SocketAddr)> {
    let mut peer = socket.peer_addr().ok()?.as_socket()?;
    let mut local = socket.local_addr().ok()?.as_socket()?;
    peer.set_ip(peer.ip().to_canonical());
    local.set_ip(local.ip().to_canonical());
    Some((peer, local))
}

/// Removes the first `count` bytes from `pieces`.
pub(super) fn consume(pieces: &mut std::collections::VecDeque<Bytes>, mut count: usize) {
    while count > 0 {
        let front = pieces.front_mut().expect("more was sent than there was");
        if front.len() > count {
            bytes::Buf::advance(front, count);
            return;
        }
        count -= front.len();
        pieces.pop_front();
    }
}

fn check(outcome: isize) -> Result<usize, Errno> {
    if outcome < 0 {
        Err(last_errno())
    } else {
        Ok(outcome as usize)
    }
}
