//! Sends a connection's queued bytes without blocking, with or without a copy as `zero_copy`
//! decides.

use std::os::fd::AsRawFd;
use std::sync::Arc;

use super::endpoint::Endpoint;
use super::ring::Ring;
use super::send_stats::SendStats;
use super::session::Session;
use super::socket::{Outgoing, Progress};
use super::zero_copy::{HeldSend, Route, ZeroCopy};
use crate::system::Errno;

/// Maximum bytes per send call.
const SEND_BYTES_MAX: usize = 256 << 10;

/// The parts of a connection that a send needs.
pub(super) struct Target<'a> {
    pub(super) number: u64,
    pub(super) local: usize,
    pub(super) socket: &'a Endpoint,
    pub(super) outgoing: &'a mut Outgoing,
    pub(super) route: &'a mut Route,
}

/// The sending side of one core.
pub(super) struct Sender {
    pub(super) zero_copy: ZeroCopy,
    /// The send counters of each local shard.
    stats: Vec<Arc<SendStats>>,
    /// The pieces of the current send. Kept between sends for its allocation only.
    iovecs: Vec<libc::iovec>,
}

impl Sender {
    pub(super) fn new(zero_copy: ZeroCopy, stats: Vec<Arc<SendStats>>) -> Self {
        Self {
            zero_copy,
            stats,
            iovecs: Vec::new(),
        }
    }

    /// Sends one call's worth of what is queued.
    pub(super) fn send(&mut self, ring: &mut Ring, mut target: Target<'_>) -> Progress {
        let mut bytes = target.outgoing.peek(SEND_BYTES_MAX, &mut self.iovecs);
        let result = match self.zero_copy.plan(*target.route, bytes, self.iovecs.len()) {
            Some(planned) => {
                bytes = target.outgoing.peek(planned, &mut self.iovecs);
                self.send_zero_copy(ring, &mut target, bytes)
            }
            None if bytes == 0 => Ok(0),
            None => self.send_copy(&target),
        };
        match result {
            Ok(count) => {
                target.outgoing.advance(count);
                if count < bytes {
                    Progress::Blocked
                } else {
                    Progress::Moved(count)
                }
            }
            Err(libc::EAGAIN) => Progress::Blocked,
            Err(_) => Progress::Broken,
        }
    }

    /// Like `send`, for a TLS connection. The ciphertext is always copied.
    pub(super) fn send_encrypted(&self, target: Target<'_>, session: &mut Session) -> Progress {
        let progress = session.send(target.socket, target.outgoing);
        if let Progress::Moved(count) = progress {
            self.stats[target.local].copied.add(count);
        }
        progress
    }

    fn send_copy(&self, target: &Target<'_>) -> Result<usize, Errno> {
        let count = target.socket.send(&self.iovecs)?;
        self.stats[target.local].copied.add(count);
        Ok(count)
    }

    fn send_zero_copy(
        &mut self,
        ring: &mut Ring,
        target: &mut Target<'_>,
        offered_bytes: usize,
    ) -> Result<usize, Errno> {
        let id = self.zero_copy.next_id();
        // SAFETY: the iovecs point into the first pieces of `outgoing`, which are immutable.
        // `zero_copy` keeps a reference to each until its release, or for ever.
        let sent = unsafe { ring.send_zero_copy(target.socket.as_raw_fd(), &self.iovecs, id) };
        if sent.is_held {
            let send = HeldSend {
                connection: target.number,
                pieces: target.outgoing.share(self.iovecs.len()),
                offered_bytes,
                sent_bytes: sent.result.unwrap_or(0),
                stats: self.stats[target.local].clone(),
            };
            self.zero_copy.hold(id, send);
        }
        match sent.result {
            Ok(_) => target.route.on_send(),
            Err(libc::EAGAIN) => {}
            Err(errno) => {
                // No byte was sent. If the connection is broken, the copying send fails too.
                self.zero_copy.on_error(errno);
                return self.send_copy(target);
            }
        }
        sent.result
    }
}
