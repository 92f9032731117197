//! The encryption and decryption of one TLS connection over a non-blocking socket.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use super::endpoint::Endpoint;
use super::socket::{Outgoing, Progress};
use crate::block::Block;
use crate::system;

/// Maximum size of a TLS record on the wire (RFC 5246, section 6.2.3).
pub(super) const RECORD_BYTES_MAX: usize = 5 + (16 << 10) + 2048;

/// Maximum plaintext that is encrypted ahead of the socket.
const ENCRYPTED_BYTES_MAX: usize = 256 << 10;

/// The size of a core's buffer for received ciphertext.
const SCRATCH_BYTES: usize = 256 << 10;

/// A rustls session, and the bytes that are on their way through it.
pub(crate) struct Session {
    pub(super) tls: rustls::Connection,
    /// Ciphertext that was read from the socket, but not yet passed to `tls`.
    pub(super) unread: Vec<u8>,
    /// The bytes at the front of the connection's `Outgoing` whose ciphertext waits in `tls`.
    encrypted_bytes: usize,
    /// `ENCRYPTED_BYTES_MAX`, or less after `limit_unsent_socket_bytes`.
    encrypted_bytes_max: usize,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Session")
    }
}

/// A core's buffer for received ciphertext, allocated at its first use. rustls itself would read
/// at most one record per system call.
#[derive(Default)]
pub(super) struct Scratch(Vec<u8>);

impl Scratch {
    /// Receives at most `bytes_max` bytes. Returns them, and whether the socket may have more.
    pub(super) fn receive(
        &mut self,
        socket: &Endpoint,
        bytes_max: usize,
    ) -> Result<(&[u8], bool), system::Errno> {
        self.0.resize(SCRATCH_BYTES, 0);
        let memory = &mut self.0[..bytes_max.min(SCRATCH_BYTES)];
        let count = socket.receive(memory)?;
        Ok((&memory[..count], count == memory.len()))
    }
}

/// Why `Session::decrypt` has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// All ciphertext was consumed, and all plaintext delivered.
    Drained,
    /// The block has reached its limit.
    Full,
    /// The peer's close_notify follows the delivered plaintext.
    Ended,
    /// The ciphertext is invalid, or contains a fatal alert.
    Failed,
}

impl Session {
    pub(super) fn new(mut tls: rustls::Connection) -> Self {
        // `send` applies its own limit.
        tls.set_buffer_limit(None);
        let unsent = crate::buffer_limits::unsent_bytes_max();
        Self {
            tls,
            unread: Vec::new(),
            encrypted_bytes: 0,
            encrypted_bytes_max: unsent.map_or(ENCRYPTED_BYTES_MAX, |it| it.div_ceil(2) as usize),
        }
    }

    /// Receives at most `limit` bytes of plaintext into `block`. Zero bytes means EOF, with or
    /// without close_notify: Kafka's frames have lengths, so a truncation is noticed anyway.
    ///
    /// Also returns whether to try again before polling, since bytes that remain in the session
    /// raise no poll event.
    pub(super) fn receive(
        &mut self,
        socket: &Endpoint,
        scratch: &mut Scratch,
        block: &mut Block,
        limit: usize,
    ) -> (Progress, bool) {
        assert!(limit > 0, "a receive into a full block");
        let (start, end) = (block.filled(), block.filled() + limit);
        let unread = std::mem::take(&mut self.unread);
        let mut stop = self.decrypt(&unread, block, end);
        let mut has_more = false;
        if stop == Stop::Drained {
            // One record more than fits, so that even a tiny block gets a whole record.
            match scratch.receive(socket, end - block.filled() + RECORD_BYTES_MAX) {
                Ok(([], _)) => stop = Stop::Ended,
                Ok((ciphertext, is_full)) => {
                    (stop, has_more) = (self.decrypt(ciphertext, block, end), is_full);
                }
                Err(libc::EAGAIN) => {}
                Err(_) => stop = Stop::Failed,
            }
        }
        match (block.filled() - start, stop) {
            (0, Stop::Failed) => (Progress::Broken, false),
            (0, Stop::Drained) => (Progress::Blocked, has_more),
            (count, _) => (Progress::Moved(count), has_more || stop != Stop::Drained),
        }
    }

    /// Decrypts into `block` until it holds `end` bytes, and keeps the rest of `ciphertext`.
    fn decrypt(&mut self, mut ciphertext: &[u8], block: &mut Block, end: usize) -> Stop {
        loop {
            // After a failure, this returns the same error at every call.
            if self.tls.process_new_packets().is_err() {
                return Stop::Failed;
            }
            let free = end - block.filled();
            match self.tls.reader().read(&mut block.spare()[..free]) {
                Ok(0) => return Stop::Ended,
                Ok(count) if count == free => {
                    block.advance(count);
                    self.unread = ciphertext.to_vec();
                    return Stop::Full;
                }
                Ok(count) => block.advance(count),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Stop::Failed,
                Err(_) if ciphertext.is_empty() => return Stop::Drained,
                Err(_) => {
                    if self.tls.read_tls(&mut ciphertext).is_err() {
                        return Stop::Failed;
                    }
                }
            }
        }
    }

    /// Encrypts and sends the front of `outgoing`. Bytes are removed from it only when their
    /// ciphertext has left, so that a state machine's accounting of its memory stays true.
    pub(super) fn send(&mut self, socket: &Endpoint, outgoing: &mut Outgoing) -> Progress {
        if self.encrypted_bytes == 0 {
            let slices = outgoing.slices(self.encrypted_bytes_max);
            match self.tls.writer().write_vectored(&slices) {
                Ok(0) if !slices.is_empty() => return Progress::Broken,
                Ok(count) => self.encrypted_bytes = count,
                Err(_) => return Progress::Broken,
            }
        }
        match self.flush(socket) {
            Progress::Moved(_) => {
                let count = std::mem::take(&mut self.encrypted_bytes);
                outgoing.advance(count);
                Progress::Moved(count)
            }
            other => other,
        }
    }

    /// Sends the waiting ciphertext. `Moved` means that none is left.
    pub(super) fn flush(&mut self, socket: &Endpoint) -> Progress {
        let mut bytes = 0;
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut SocketWriter(socket)) {
                Ok(count) => bytes += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Progress::Blocked,
                Err(_) => return Progress::Broken,
            }
        }
        Progress::Moved(bytes)
    }

    /// Sends close_notify, or the alert of a failure, if the socket takes it at once.
    pub(super) fn notify_close(&mut self, socket: &Endpoint) {
        self.tls.send_close_notify();
        self.flush(socket);
    }
}

/// A socket that is written without blocking and without SIGPIPE.
struct SocketWriter<'a>(&'a Endpoint);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let iovecs: Vec<libc::iovec> = slices.iter().map(|it| system::iovec(it)).collect();
        self.0.send(&iovecs).map_err(io::Error::from_raw_os_error)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
