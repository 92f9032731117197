//! The socket of a connection, which belongs to the event loop or to an external executor.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

use socket2::{SockRef, Socket};

use super::external::Stream;
use super::ring::{Ring, Tag};
use crate::system::{self, Errno};

/// A connected socket. No method blocks.
pub(super) enum Endpoint {
    /// The event loop makes the system calls, and its ring reports readiness.
    Socket(Socket),
    External(Box<dyn Stream>),
}

impl Endpoint {
    /// Returns the socket for `shutdown` and for setting options.
    pub(super) fn control(&self) -> SockRef<'_> {
        SockRef::from(self)
    }

    /// Returns a socket that can migrate to another core. There must be no pending poll.
    pub(super) fn into_socket(self, ring: &mut Ring) -> io::Result<Socket> {
        ring.forget(self.as_raw_fd());
        match self {
            Self::Socket(socket) => Ok(socket),
            Self::External(stream) => stream.as_fd().try_clone_to_owned().map(Socket::from),
        }
    }

    pub(super) fn receive(&self, memory: &mut [u8]) -> Result<usize, Errno> {
        match self {
            Self::Socket(socket) => system::receive(socket.as_raw_fd(), memory),
            Self::External(stream) => stream.receive(memory),
        }
    }

    /// Returns the first byte that `receive` would return now, or `None` at EOF.
    pub(super) fn peek(&self) -> Result<Option<u8>, Errno> {
        if let Self::External(stream) = self {
            stream.receive(&mut [])?;
        }
        system::peek(self.as_raw_fd())
    }

    pub(super) fn send(&self, pieces: &[libc::iovec]) -> Result<usize, Errno> {
        match self {
            Self::Socket(socket) => system::send(socket.as_raw_fd(), pieces),
            Self::External(stream) => {
                let first = pieces.as_ptr().cast::<IoSlice<'_>>();
                // SAFETY: `IoSlice` has the layout of `iovec`, and the caller keeps the pieces
                // alive over the call, as for `system::send`.
                stream.send(unsafe { std::slice::from_raw_parts(first, pieces.len()) })
            }
        }
    }

    /// Queues a one-shot poll for received bytes, which also completes on shutdown or reset.
    pub(super) fn poll_readable(&self, ring: &mut Ring, number: u64) {
        let (events, tag) = (libc::POLLIN | libc::POLLRDHUP, Tag::Readable(number));
        match self {
            Self::Socket(socket) => ring.poll(socket.as_raw_fd(), events, tag),
            Self::External(stream) => stream.poll_readable(tag),
        }
    }

    /// Cancels `poll_readable`. Its completion is still delivered, exactly once.
    pub(super) fn cancel_poll_readable(&self, ring: &mut Ring, number: u64) {
        match self {
            Self::Socket(socket) => ring.cancel_poll(socket.as_raw_fd(), Tag::Readable(number)),
            Self::External(stream) => stream.cancel_poll_readable(),
        }
    }

    /// Queues a one-shot poll for space in the send buffer, after a send has found too little.
    pub(super) fn poll_writable(&self, ring: &mut Ring, number: u64) {
        let tag = Tag::Writable(number);
        match self {
            Self::Socket(socket) => ring.poll(socket.as_raw_fd(), libc::POLLOUT, tag),
            Self::External(stream) => stream.poll_writable(tag),
        }
    }
}

impl AsFd for Endpoint {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Socket(socket) => socket.as_fd(),
            Self::External(stream) => stream.as_fd(),
        }
    }
}

impl AsRawFd for Endpoint {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}
