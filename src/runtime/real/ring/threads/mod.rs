//! The ring without io_uring: epoll for sockets, and worker threads for disk I/O.
//!
//! It costs two extra wake-ups per disk operation and a system call per socket poll. Durability is
//! the same.

mod readiness;
mod workers;

use std::collections::VecDeque;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;

use self::readiness::Readiness;
use self::workers::Workers;
use super::{Completion, REAP_MAX, Tag, Transfer};
use crate::real::doorbell::Doorbell;
use crate::real::error::RunError;
use crate::system::{self, Errno};
use thalweg_base::Ticks;

pub(in crate::real) struct ThreadRing {
    readiness: Readiness,
    workers: Workers,
    /// The doorbell by which workers wake the core.
    bell: Arc<Doorbell>,
    /// The few pending timeouts, for the timer and for retries.
    timeouts: Vec<(Ticks, Tag)>,
    completions: VecDeque<Completion>,
}

impl ThreadRing {
    /// Creates the ring. The caller must not be pinned, since the workers inherit its affinity.
    pub(in crate::real) fn new(core: usize, bell: Arc<Doorbell>) -> Result<Self, RunError> {
        Ok(Self {
            readiness: Readiness::new().map_err(RunError::refused("epoll_create"))?,
            workers: Workers::start(core, &bell)?,
            bell,
            timeouts: Vec::new(),
            completions: VecDeque::new(),
        })
    }

    pub(super) fn poll(&mut self, descriptor: RawFd, events: i16, tag: Tag) {
        if self.readiness.arm(descriptor, events, tag) {
            self.complete(tag, 0);
        }
    }

    pub(super) fn cancel_poll(&mut self, descriptor: RawFd, tag: Tag) {
        if self.readiness.cancel(descriptor, tag) {
            self.complete(tag, -libc::ECANCELED);
        }
    }

    pub(super) fn forget(&mut self, descriptor: RawFd) {
        self.readiness.forget(descriptor);
    }

    fn complete(&mut self, tag: Tag, result: i32) {
        self.completions.push_back(Completion { tag, result });
    }

    pub(super) fn timeout(&mut self, at: Ticks, tag: Tag) {
        self.timeouts.push((at, tag));
    }

    /// Queues a file operation.
    ///
    /// # Safety
    /// See `Ring::transfer`.
    pub(super) unsafe fn transfer(&mut self, transfer: Transfer, tag: Tag) {
        // SAFETY: the caller upholds this function's contract.
        unsafe { self.workers.put(transfer, tag) };
    }

    pub(super) fn submit(&mut self) -> Result<(), Errno> {
        self.workers.submit();
        self.poll_events(Some(Duration::ZERO))
    }

    pub(super) fn wait(&mut self) -> Result<(), Errno> {
        self.workers.submit();
        // Mark the core asleep before collecting, so that any later completion rings the doorbell.
        self.bell.mark_asleep();
        self.workers.collect(&mut self.completions);
        let next = self.timeouts.iter().map(|(at, _)| *at).min();
        let left = next.map(|at| Duration::from_nanos(at.since(system::ticks()).0));
        if self.completions.is_empty() {
            self.poll_events(left)
        } else {
            self.poll_events(Some(Duration::ZERO))
        }
    }

    /// Waits for sockets and the doorbell, indefinitely if `timeout` is `None`.
    fn poll_events(&mut self, timeout: Option<Duration>) -> Result<(), Errno> {
        let completions = &mut self.completions;
        self.readiness.wait(timeout, |tag| {
            completions.push_back(Completion { tag, result: 0 })
        })
    }

    /// Collects the workers' completions and the expired timeouts.
    fn collect(&mut self) {
        self.workers.collect(&mut self.completions);
        if self.timeouts.is_empty() {
            return;
        }
        let (now, completions) = (system::ticks(), &mut self.completions);
        self.timeouts.retain(|(at, tag)| {
            if *at <= now {
                let result = -libc::ETIME;
                completions.push_back(Completion { tag: *tag, result });
            }
            *at > now
        });
    }

    pub(super) fn reap(&mut self, into: &mut VecDeque<Completion>) {
        self.collect();
        if into.is_empty() && self.completions.len() <= REAP_MAX {
            return std::mem::swap(into, &mut self.completions);
        }
        let count = self.completions.len().min(REAP_MAX);
        into.extend(self.completions.drain(..count));
    }
}
