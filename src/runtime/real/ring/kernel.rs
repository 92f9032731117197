//! The io_uring implementation of the ring.
//!
//! Each core has one ring, which it enters once per turn and sleeps in. "Dependencies" in
//! `src/docs/contributing.md` says why there is no async runtime.

use std::collections::VecDeque;
use std::os::fd::RawFd;

use io_uring::{IoUring, cqueue, opcode, squeue, types};

use super::{Completion, REAP_MAX, Tag, Transfer, TransferKind, ZeroCopySent};
use crate::system::{self, Errno};

/// Entries per submission; more wait in `backlog`.
const RING_ENTRIES: u32 = 256;

/// The bits of `user_data` for a tag's id. The bits above hold its kind.
const NUMBER_BITS: u32 = 56;

/// `IORING_SEND_ZC_REPORT_USAGE` and its result flag (Linux 6.2), which the crate does not export.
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

pub(in crate::real) struct KernelRing {
    ring: IoUring,
    /// Entries that found the submission queue full.
    backlog: VecDeque<squeue::Entry>,
    /// Completions that `send_zero_copy` took from the queue beside its own. `reap` returns them.
    taken: VecDeque<Completion>,
    /// Whether the kernel is known to support multishot polls (Linux 5.13).
    has_multishot_poll: bool,
}

impl KernelRing {
    /// Creates the ring on the thread that will use it. With a single issuer the kernel avoids
    /// locks, and runs completions on entry instead of interrupting the thread.
    pub(in crate::real) fn new() -> Result<Self, Errno> {
        let builder = || {
            let mut builder = IoUring::builder();
            builder.setup_clamp().setup_cqsize(RING_ENTRIES * 16);
            builder
        };
        // Fall back on older kernels: deferred completions need Linux 6.1, a single issuer 6.0.
        let current = builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .build(RING_ENTRIES);
        let has_multishot_poll = current.is_ok();
        let ring = current
            .or_else(|_| builder().build(RING_ENTRIES))
            .map_err(|error| system::errno_of(&error))?;
        Ok(Self {
            ring,
            has_multishot_poll,
            backlog: VecDeque::new(),
            taken: VecDeque::new(),
        })
    }

    /// Queues a one-shot poll for `events`, which also completes on shutdown or reset.
    ///
    /// The doorbell's poll stays armed instead, and ends a wait at each signal. That saves a `read`
    /// of the eventfd for each message that wakes the core. It completes only if the kernel ends
    /// it.
    pub(super) fn poll(&mut self, descriptor: RawFd, events: i16, tag: Tag) {
        let entry = opcode::PollAdd::new(types::Fd(descriptor), events as u32)
            .multi(tag == Tag::Doorbell && self.has_multishot_poll)
            .build()
            .user_data(tag.to_bits());
        // SAFETY: a poll refers to no memory of ours.
        unsafe { self.push(entry) }
    }

    /// Cancels a poll. Its completion is still delivered, exactly once.
    pub(super) fn cancel_poll(&mut self, tag: Tag) {
        // The cancellation's own completion has no tag, and is ignored.
        let entry = opcode::PollRemove::new(tag.to_bits()).build().user_data(0);
        // SAFETY: it refers to no memory of ours.
        unsafe { self.push(entry) }
    }

    /// Queues a timeout at an absolute monotonic time.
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

    /// Queues a file operation.
    ///
    /// # Safety
    /// See `Ring::transfer`.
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
        let flags = if is_slow {
            squeue::Flags::ASYNC
        } else {
            squeue::Flags::empty()
        };
        let entry = entry.flags(flags).user_data(tag.to_bits());
        // SAFETY: the caller upholds this function's contract.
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
        let completion = self.await_result(user_data);
        ZeroCopySent {
            result: usize::try_from(completion.result()).map_err(|_| -completion.result()),
            is_held: cqueue::more(completion.flags()),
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

    /// Queues an entry, in the backlog if the submission queue is full.
    ///
    /// # Safety
    /// The entry's memory stays valid until its completion has been reaped.
    unsafe fn push(&mut self, entry: squeue::Entry) {
        if self.backlog.is_empty() {
            // SAFETY: the caller upholds this function's contract.
            if unsafe { self.ring.submission().push(&entry) }.is_ok() {
                return;
            }
        }
        self.backlog.push_back(entry);
    }

    /// Submits all queued entries.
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
                    // Too much is in flight; completions must be reaped first.
                    libc::EBUSY | libc::EAGAIN => return Ok(()),
                    errno => return Err(errno),
                },
            }
        }
    }

    fn refill(&mut self) {
        let mut queue = self.ring.submission();
        while let Some(entry) = self.backlog.front() {
            // SAFETY: as for `push`; owners keep the memory until the completion.
            if unsafe { queue.push(entry) }.is_err() {
                break;
            }
            self.backlog.pop_front();
        }
    }

    /// Moves the available completions to `into`.
    pub(super) fn reap(&mut self, into: &mut VecDeque<Completion>) {
        let taken = self.taken.len().min(REAP_MAX);
        into.extend(self.taken.drain(..taken));
        let entries = self.ring.completion().take(REAP_MAX - taken);
        into.extend(entries.filter_map(|entry| completion_of(&entry)));
    }

    /// Submits all queued entries and waits for a completion.
    pub(super) fn wait(&mut self) -> Result<(), Errno> {
        if self.taken.is_empty() {
            self.submit_and_wait()
        } else {
            self.submit()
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
    let is_still_armed = tag == Tag::Doorbell && cqueue::more(entry.flags());
    (!is_still_armed).then_some(Completion { tag, result })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::doorbell::Doorbell;

    #[test]
    fn the_doorbell_ends_a_wait_each_time_although_its_eventfd_is_never_read() {
        let mut ring = KernelRing::new().expect("a ring");
        let bell = Doorbell::new().expect("an eventfd");
        ring.poll(bell.descriptor(), libc::POLLIN, Tag::Doorbell);
        ring.submit().expect("it submits");
        let mut completions = VecDeque::new();

        for _ in 0..3 {
            assert!(ring.taken.is_empty() && ring.ring.completion().is_empty());
            bell.mark_asleep();
            bell.ring();
            ring.wait().expect("it waits");

            assert!(!ring.taken.is_empty() || !ring.ring.completion().is_empty());
            ring.reap(&mut completions);
            if completions.pop_front().is_some() {
                assert!(!ring.has_multishot_poll);
                bell.take_count();
                ring.poll(bell.descriptor(), libc::POLLIN, Tag::Doorbell);
            }
        }
    }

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
