//! Non-blocking socket I/O and the per-connection send queue.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::SocketAddr;

use bytes::Bytes;
use socket2::Socket;

use super::endpoint::Endpoint;
use crate::block::Block;
use crate::system;
use thalweg_base::limits::LOCAL_CONGESTION_CONTROL;

/// Maximum iovecs per send call. The kernel's IOV_MAX is 1024.
const SEND_PIECES_MAX: usize = 256;

/// The outcome of a non-blocking send or receive.
pub(super) enum Progress {
    Moved(usize),
    /// The call would block.
    Blocked,
    /// The connection failed.
    Broken,
}

/// Bytes queued on one connection, and where each `Send` of them ends.
#[derive(Default)]
pub(super) struct Outgoing {
    pieces: VecDeque<Bytes>,
    /// The remaining bytes of each pending send.
    sends: VecDeque<usize>,
    bytes: usize,
    finished: usize,
}

impl Outgoing {
    pub(super) fn push(&mut self, pieces: Vec<Bytes>) {
        let before = self.bytes;
        for piece in pieces {
            if !piece.is_empty() {
                self.bytes += piece.len();
                self.pieces.push_back(piece);
            }
        }
        self.sends.push_back(self.bytes - before);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sends.is_empty()
    }

    /// Returns the number of unsent bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of sends completed since the last call.
    pub(super) fn take_finished(&mut self) -> usize {
        std::mem::take(&mut self.finished)
    }

    /// Replaces `iovecs` by the next bytes, at most `bytes_max`. Returns how many those are.
    pub(super) fn peek(&self, bytes_max: usize, iovecs: &mut Vec<libc::iovec>) -> usize {
        iovecs.clear();
        let mut bytes = 0;
        for piece in self.pieces.iter().take(SEND_PIECES_MAX) {
            if bytes == bytes_max {
                break;
            }
            let part = &piece[..piece.len().min(bytes_max - bytes)];
            bytes += part.len();
            iovecs.push(system::iovec(part));
        }
        bytes
    }

    /// Returns the next bytes, at most `bytes_max`.
    pub(super) fn slices(&self, bytes_max: usize) -> Vec<IoSlice<'_>> {
        let pieces = self.pieces.iter().take(SEND_PIECES_MAX);
        let slices = pieces.scan(bytes_max, |left, piece| {
            let part = &piece[..piece.len().min(*left)];
            *left -= part.len();
            (!part.is_empty()).then(|| IoSlice::new(part))
        });
        slices.collect()
    }

    /// Returns new references to the next `count` pieces.
    pub(super) fn share(&self, count: usize) -> Vec<Bytes> {
        self.pieces.iter().take(count).cloned().collect()
    }

    /// Removes the bytes that the socket has accepted.
    pub(super) fn advance(&mut self, mut count: usize) {
        system::consume(&mut self.pieces, count);
        self.bytes -= count;
        while let Some(rest) = self.sends.front_mut() {
            if *rest > count {
                *rest -= count;
                return;
            }
            count -= *rest;
            self.sends.pop_front();
            self.finished += 1;
        }
    }
}

/// Sets the socket options of a new connection. Returns the peer and local addresses, or `None` if
/// the peer has already disconnected.
pub(super) fn prepare(socket: &Socket) -> Option<(SocketAddr, SocketAddr)> {
    let (peer, local) = system::addresses_of(socket)?;
    // Messages are sent whole, so Nagle's algorithm only delays them. Fails only on a dead socket.
    let _ = socket.set_tcp_nodelay(true);
    // Detect dead peers after `net.ipv4.tcp_keepalive_time`, two hours by default, as Kafka does.
    let _ = socket.set_keepalive(true);
    if let Some(bytes) = crate::buffer_limits::unsent_bytes_max() {
        let _ = socket.set_tcp_notsent_lowat(bytes);
    }
    if let Some(bytes) = crate::buffer_limits::receive_bytes_max() {
        let _ = socket.set_recv_buffer_size(bytes);
    }
    if peer.ip() == local.ip() {
        let _ = socket.set_tcp_congestion(LOCAL_CONGESTION_CONTROL);
    }
    Some((peer, local))
}

/// Receives at most `limit` bytes into `block`. Zero bytes means EOF.
pub(super) fn receive_into(socket: &Endpoint, block: &mut Block, limit: usize) -> Progress {
    assert!(
        limit > 0,
        "a receive into a full block would look like the end"
    );
    match socket.receive(&mut block.spare()[..limit]) {
        Ok(count) => {
            block.advance(count);
            Progress::Moved(count)
        }
        Err(libc::EAGAIN) => Progress::Blocked,
        Err(_) => Progress::Broken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_is_finished_when_its_last_byte_has_left_and_an_empty_one_at_once() {
        let mut outgoing = Outgoing::default();
        outgoing.push(vec![Bytes::from_static(b"abc"), Bytes::from_static(b"de")]);
        outgoing.push(Vec::new());
        outgoing.push(vec![Bytes::from_static(b"f")]);

        outgoing.advance(4);
        assert_eq!(outgoing.take_finished(), 0);
        outgoing.advance(1);
        assert_eq!(outgoing.take_finished(), 2);
        outgoing.advance(1);
        assert_eq!(outgoing.take_finished(), 1);
        assert!(outgoing.is_empty());
        assert_eq!(outgoing.bytes(), 0);
    }
}
