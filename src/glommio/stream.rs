//! A connection on glommio's `TcpStream`.
//!
//! The event loop polls the stream itself, with one waker per direction that queues a completion.
//! So a connection needs no task, and no buffer while it is idle.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures_io::{AsyncRead, AsyncWrite};
use glommio::net::TcpStream;
use thalweg_runtime::real::external::{Errno, Stream, Tag};

use crate::completions::Completions;
use crate::errno_of;

/// A core's buffer in which the pieces of a send are joined, since `TcpStream` has no vectored
/// write. The runtime limits a send to about 256 KiB.
pub(crate) type SendBuffer = Rc<RefCell<Vec<u8>>>;

pub(crate) struct Connection {
    stream: RefCell<TcpStream>,
    readable: Arc<Interest>,
    writable: Arc<Interest>,
    /// An error that `poll_readable` has taken from the socket, which reports it only once.
    error: Cell<Option<Errno>>,
    /// Whether the last write found the socket full. Only then glommio polls for space.
    is_full: Cell<bool>,
    send_buffer: SendBuffer,
}

/// The pending poll of one direction, if any. Waking it queues its completion.
struct Interest {
    tag: Mutex<Option<Tag>>,
    completions: Arc<Completions>,
}

impl Interest {
    fn replace(&self, tag: Option<Tag>) -> Option<Tag> {
        let mut pending = self.tag.lock().expect("a panic on a core aborts");
        std::mem::replace(&mut pending, tag)
    }
}

impl Wake for Interest {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(tag) = self.replace(None) {
            self.completions.push(tag, 0);
        }
    }
}

/// Binds a socket to the executor of the calling task.
pub(crate) fn tcp_stream(socket: OwnedFd) -> TcpStream {
    // SAFETY: the descriptor is open, and the stream becomes its only owner.
    unsafe { TcpStream::from_raw_fd(socket.into_raw_fd()) }
}

impl Connection {
    pub(crate) fn new(socket: OwnedFd, completions: &Arc<Completions>, buffer: SendBuffer) -> Self {
        let interest = || {
            Arc::new(Interest {
                tag: Mutex::new(None),
                completions: completions.clone(),
            })
        };
        Self {
            stream: RefCell::new(tcp_stream(socket)),
            readable: interest(),
            writable: interest(),
            error: Cell::new(None),
            is_full: Cell::new(false),
            send_buffer: buffer,
        }
    }

    /// Polls the stream once with the waker of `interest`. `Pending` becomes `EAGAIN`.
    fn poll_once(
        &self,
        interest: &Arc<Interest>,
        poll: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Result<usize, Errno> {
        let waker = Waker::from(interest.clone());
        let mut stream = self.stream.borrow_mut();
        match poll(Pin::new(&mut stream), &mut Context::from_waker(&waker)) {
            Poll::Ready(result) => result.map_err(errno_of),
            Poll::Pending => Err(libc::EAGAIN),
        }
    }

    /// Writes until the socket is full, so that after a short count glommio polls for space.
    fn write(&self, bytes: &[u8]) -> Result<usize, Errno> {
        let mut sent = 0;
        while sent < bytes.len() {
            let rest = &bytes[sent..];
            let result = self.poll_once(&self.writable, |it, context| it.poll_write(context, rest));
            self.is_full.set(result == Err(libc::EAGAIN));
            match result {
                Ok(count) => sent += count,
                Err(errno) if sent == 0 => return Err(errno),
                // The next write fails too.
                Err(_) => break,
            }
        }
        Ok(sent)
    }
}

impl Stream for Connection {
    fn receive(&self, memory: &mut [u8]) -> Result<usize, Errno> {
        match self.error.take() {
            Some(errno) => Err(errno),
            None => self.poll_once(&self.readable, |it, context| it.poll_read(context, memory)),
        }
    }

    fn send(&self, pieces: &[IoSlice<'_>]) -> Result<usize, Errno> {
        if let [piece] = pieces {
            return self.write(piece);
        }
        let mut joined = self.send_buffer.borrow_mut();
        joined.clear();
        for piece in pieces {
            joined.extend_from_slice(piece);
        }
        self.write(&joined)
    }

    /// Polls by an empty receive, which costs no system call while glommio's own poll is pending.
    fn poll_readable(&self, tag: Tag) {
        self.readable.replace(Some(tag));
        let received = self.receive(&mut []);
        if received != Err(libc::EAGAIN) {
            self.error.set(received.err());
            self.readable.wake_by_ref();
        }
    }

    fn poll_writable(&self, tag: Tag) {
        self.writable.replace(Some(tag));
        if !self.is_full.get() {
            self.writable.wake_by_ref();
        }
    }

    fn cancel_poll_readable(&self) {
        self.readable.wake_by_ref();
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the stream keeps its descriptor open as long as `self` lives.
        unsafe { BorrowedFd::borrow_raw(self.stream.borrow().as_raw_fd()) }
    }
}
