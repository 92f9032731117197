//! A ring of io_uring, our own.
//!
//! Why not glommio's rings: its files write only from its own buffers, its sockets poll through
//! one source object and one future per wait, and three rings are entered per turn. Here a wait
//! for readiness is one entry of a ring that is entered once per turn anyway.
//!
//! Why not glommio's sleep, woken by this ring's eventfd: that worked and was measured. 2026-11-22,
//! 2-core reference machine (a virtual one), `benches/bridge.rs`, a message to a sleeping core,
//! both ways in turn: through glommio 111 to 233 us and 60 to 76 us of processor time, in this ring
//! 53 to 65 us and 30 to 39 us; with deferred completions, in a later run, 81 to 88 us and 35 to
//! 38 us, where two plain pinned threads with eventfds took 69 to 85 us and 32 to 34 us. Glommio's
//! sleep interrupts every other core (membarrier), enters three rings, and needs a read of the
//! eventfd besides. glommio still makes the executor that the loop is a task of.

use std::collections::VecDeque;
use std::os::fd::RawFd;

use io_uring::{IoUring, cqueue, opcode, squeue, types};

use super::{Completion, REAP_MAX, Tag, Transfer, TransferKind, ZeroCopySent};
use crate::runtime::system::{self, Errno};

/// Entries per submission; more wait in `backlog`.
const RING_ENTRIES: u32 = 256;

/// The kind of a tag, above its number.
const NUMBER_BITS: u32 = 56;

/// `IORING_SEND_ZC_REPORT_USAGE` and its answer (Linux 6.2), which the crate does not export.
const SEND_ZC_REPORT_USAGE: u16 = 1 << 3;
pub(super) const NOTIF_USAGE_ZC_COPIED: i32 = 1 << 31;

impl Tag {
    fn to_bits(self) -> u64 {
        let (kind, number) = match self {
            Self::Readable(number) => (1, number),
            Self::Writable(number) => (2, number),
            Self::Acceptable(number) => (3, number),
            Self::Disk(number) => (4, number),
            Self::Timer(number) => (5, number),
            Self::Doorbell => (6, 0),
            Self::Released(number) => (7, number),
        };
        debug_assert!(number >> NUMBER_BITS == 0);
        kind << NUMBER_BITS | number
    }

    fn from_bits(bits: u64) -> Option<Self> {
        let number = bits & ((1 << NUMBER_BITS) - 1);
        match bits >> NUMBER_BITS {
            1 => Some(Self::Readable(number)),
            2 => Some(Self::Writable(number)),
            3 => Some(Self::Acceptable(number)),
            4 => Some(Self::Disk(number)),
            5 => Some(Self::Timer(number)),
            6 => Some(Self::Doorbell),
            7 => Some(Self::Released(number)),
            _ => None,
        }
    }
}

pub(in crate::runtime::real) struct KernelRing {
    ring: IoUring,
    /// Entries that found the submission queue full.
    backlog: VecDeque<squeue::Entry>,
    /// Completions that `send_zero_copy` took from the queue beside its own. `reap` returns them.
    taken: VecDeque<Completion>,
}

impl KernelRing {
    /// Made on the thread that will use it: with a single issuer the kernel saves locks, and runs
    /// completions when we enter instead of interrupting us.
    pub(in crate::runtime::real) fn new() -> Result<Self, Errno> {
        let builder = || {
            let mut builder = IoUring::builder();
            builder.setup_clamp().setup_cqsize(RING_ENTRIES * 16);
            builder
        };
        // Linux 6.1 knows deferred completions, 6.0 a single issuer.
        let ring = builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .build(RING_ENTRIES)
            .or_else(|_| builder().build(RING_ENTRIES))
            .map_err(|error| system::errno_of(&error))?;
        Ok(Self {
            ring,
            backlog: VecDeque::new(),
            taken: VecDeque::new(),
        })
    }

    /// Asks for one completion when the descriptor has one of `events` (or was shut or reset).
    pub(super) fn poll(&mut self, descriptor: RawFd, events: i16, tag: Tag) {
        let entry = opcode::PollAdd::new(types::Fd(descriptor), events as u32)
            .build()
            .user_data(tag.to_bits());
        // SAFETY: a poll refers to no memory of ours.
        unsafe { self.push(entry) }
    }

    /// Ends a poll early: its completion comes at once, if it was not there already.
    pub(super) fn cancel_poll(&mut self, tag: Tag) {
        // Its own completion carries no tag, and is dropped.
        let entry = opcode::PollRemove::new(tag.to_bits()).build().user_data(0);
        // SAFETY: it refers to no memory of ours.
        unsafe { self.push(entry) }
    }

    /// Asks for one completion at this time of the monotonic clock.
    ///
    /// # Safety
    /// `time` stays valid until `submit` has returned.
    pub(super) unsafe fn timeout(&mut self, time: *const types::Timespec, tag: Tag) {
        let entry = opcode::Timeout::new(time)
            .flags(types::TimeoutFlags::ABS)
            .build()
            .user_data(tag.to_bits());
        // SAFETY: the caller keeps `time`; the kernel copies it when it is submitted.
        unsafe { self.push(entry) }
    }

    /// # Safety
    /// As `Ring::transfer`.
    pub(super) unsafe fn transfer(&mut self, transfer: Transfer, tag: Tag) {
        let Transfer {
            file,
            kind,
            memory,
            length,
            at,
            is_slow,
        } = transfer;
        let file = types::Fd(file);
        let entry = match kind {
            TransferKind::Write { durable } => opcode::Write::new(file, memory, length)
                .offset(at)
                .rw_flags(if durable { libc::RWF_DSYNC } else { 0 })
                .build(),
            TransferKind::Flush => opcode::Fsync::new(file)
                .flags(types::FsyncFlags::DATASYNC)
                .build(),
            TransferKind::Read => opcode::Read::new(file, memory, length).offset(at).build(),
        };
        let flags = match is_slow {
            true => squeue::Flags::ASYNC,
            false => squeue::Flags::empty(),
        };
        let entry = entry.flags(flags).user_data(tag.to_bits());
        // SAFETY: the caller's.
        unsafe { self.push(entry) }
    }

    /// Submits `IORING_OP_SENDMSG_ZC`, the vectored form of `IORING_OP_SEND_ZC`, and returns its
    /// result. With `MSG_DONTWAIT` the kernel completes it during the submission. So it is one
    /// system call, as a copying send is, and no send is in flight when a connection closes.
    ///
    /// # Safety
    /// As `Ring::send_zero_copy`.
    pub(super) unsafe fn send_zero_copy(
        &mut self,
        socket: RawFd,
        iovecs: &[libc::iovec],
        id: u64,
    ) -> ZeroCopySent {
        // SAFETY: all zero is a valid `msghdr`.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        message.msg_iov = iovecs.as_ptr().cast_mut();
        message.msg_iovlen = iovecs.len() as _;
        let user_data = Tag::Released(id).to_bits();
        let entry = opcode::SendMsgZc::new(types::Fd(socket), &raw const message)
            .ioprio(SEND_ZC_REPORT_USAGE)
            .flags((libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) as u32)
            .build();
        // SAFETY: `message` and `iovecs` outlive the result. The caller keeps the bytes.
        unsafe { self.push(entry.user_data(user_data)) };
        let own = self.await_result(user_data);
        ZeroCopySent {
            result: usize::try_from(own.result()).map_err(|_| -own.result()),
            is_held: cqueue::more(own.flags()),
        }
    }

    /// Submits everything, and takes completions up to the result of one entry.
    fn await_result(&mut self, user_data: u64) -> cqueue::Entry {
        loop {
            // Returning an error would leave an entry in the queue that points to the stack.
            self.submit_and_wait().expect("io_uring_enter works");
            for entry in self.ring.completion() {
                if entry.user_data() == user_data && !cqueue::notif(entry.flags()) {
                    return entry;
                }
                self.taken.extend(completion_of(&entry));
            }
        }
    }

    /// # Safety
    /// What the entry points to stays valid until its completion has been taken.
    unsafe fn push(&mut self, entry: squeue::Entry) {
        if self.backlog.is_empty() {
            // SAFETY: the caller's.
            if unsafe { self.ring.submission().push(&entry) }.is_ok() {
                return;
            }
        }
        self.backlog.push_back(entry);
    }

    /// Hands everything over to the kernel.
    pub(super) fn submit(&mut self) -> Result<(), Errno> {
        loop {
            self.refill();
            let queue = self.ring.submission();
            if queue.is_empty() && !queue.taskrun() && !queue.cq_overflow() {
                return Ok(());
            }
            drop(queue);
            match self.ring.submit() {
                Ok(_) if self.backlog.is_empty() => return Ok(()),
                Ok(_) => {}
                Err(error) => match system::errno_of(&error) {
                    libc::EINTR => {}
                    // Too much is under way; completions must be taken first.
                    libc::EBUSY | libc::EAGAIN => return Ok(()),
                    errno => return Err(errno),
                },
            }
        }
    }

    fn refill(&mut self) {
        let mut queue = self.ring.submission();
        while let Some(entry) = self.backlog.front() {
            // SAFETY: as when it was pushed; the owners wait for completions before they let go.
            if unsafe { queue.push(entry) }.is_err() {
                break;
            }
            self.backlog.pop_front();
        }
    }

    /// Moves completions that are there to `into`.
    pub(super) fn reap(&mut self, into: &mut VecDeque<Completion>) {
        let taken = self.taken.len().min(REAP_MAX);
        into.extend(self.taken.drain(..taken));
        let entries = self.ring.completion().take(REAP_MAX - taken);
        into.extend(entries.filter_map(|entry| completion_of(&entry)));
    }

    pub(super) fn has_ended(&mut self) -> bool {
        !self.taken.is_empty() || !self.ring.completion().is_empty()
    }

    /// Hands everything over and waits until at least one completion is there.
    pub(super) fn wait(&mut self) -> Result<(), Errno> {
        match self.taken.is_empty() {
            true => self.submit_and_wait(),
            false => self.submit(),
        }
    }

    fn submit_and_wait(&mut self) -> Result<(), Errno> {
        self.refill();
        if !self.backlog.is_empty() {
            return self.submit();
        }
        match self.ring.submit_and_wait(1) {
            Ok(_) => Ok(()),
            Err(error) => match system::errno_of(&error) {
                libc::EINTR | libc::EBUSY | libc::EAGAIN => Ok(()),
                errno => Err(errno),
            },
        }
    }
}

fn completion_of(entry: &cqueue::Entry) -> Option<Completion> {
    let (tag, result) = (Tag::from_bits(entry.user_data())?, entry.result());
    Some(Completion { tag, result })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_survives_its_trip_through_the_kernel() {
        for tag in [
            Tag::Readable(1),
            Tag::Writable((1 << 56) - 1),
            Tag::Acceptable(0),
            Tag::Released(5),
            Tag::Disk(77),
            Tag::Timer(3),
            Tag::Doorbell,
        ] {
            assert_eq!(Tag::from_bits(tag.to_bits()), Some(tag));
        }
        assert_eq!(Tag::from_bits(9 << 56), None);
    }
}
