//! Moving bytes between a socket and our memory, without waiting.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use bytes::Bytes;
use socket2::Socket;

use crate::base::limits::LOCAL_CONGESTION_CONTROL;
use crate::runtime::block::Block;
use crate::runtime::system;

/// One call sends at most 256 pieces (the kernel's IOV_MAX is 1024).
const SEND_PIECES_MAX: usize = 256;

/// How a call went.
pub(super) enum Progress {
    Moved(usize),
    /// The socket has nothing, or takes nothing, for now.
    Blocked,
    /// The connection is gone.
    Broken,
}

/// Bytes queued on one connection, and where each `Send` of them ends.
#[derive(Default)]
pub(super) struct Outgoing {
    pieces: VecDeque<Bytes>,
    /// Of each unfinished send the bytes that have not left.
    sends: VecDeque<usize>,
    bytes: usize,
    finished: usize,
}

impl Outgoing {
    pub(super) fn push(&mut self, pieces: Vec<Bytes>) {
        let length = pieces.iter().map(Bytes::len).sum();
        self.sends.push_back(length);
        self.bytes += length;
        let pieces = pieces.into_iter().filter(|piece| !piece.is_empty());
        self.pieces.extend(pieces);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sends.is_empty()
    }

    /// What has not left.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sends that have left since the last call.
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
            iovecs.push(system::piece(part));
        }
        bytes
    }

    /// Returns new references to the next `count` pieces.
    pub(super) fn share(&self, count: usize) -> Vec<Bytes> {
        self.pieces.iter().take(count).cloned().collect()
    }

    /// Removes the bytes that the socket has accepted.
    pub(super) fn left(&mut self, mut count: usize) {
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

/// Sets what every connection has, whoever made it. Returns the peer's address and ours; None: the
/// peer is gone already.
pub(super) fn prepare(socket: &Socket) -> Option<(SocketAddr, SocketAddr)> {
    let (peer, local) = system::ends_of(socket)?;
    // What is sent is sent whole; waiting for more only delays it. Refused by a dead socket only.
    let _ = socket.set_tcp_nodelay(true);
    // The system notices a peer that has vanished, after two hours unless
    // `net.ipv4.tcp_keepalive_time` says otherwise. Kafka asks for the same.
    let _ = socket.set_keepalive(true);
    if peer.ip() == local.ip() {
        let _ = socket.set_tcp_congestion(LOCAL_CONGESTION_CONTROL);
    }
    Some((peer, local))
}

/// Receives into the block's spare room, at most `room` bytes. Zero bytes: the peer has finished.
pub(super) fn receive_into(socket: &Socket, block: &mut Block, room: usize) -> Progress {
    assert!(
        room > 0,
        "a receive into a full block would look like the end"
    );
    match system::receive(socket.as_raw_fd(), &mut block.spare()[..room]) {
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

        outgoing.left(4);
        assert_eq!(outgoing.take_finished(), 0);
        outgoing.left(1);
        assert_eq!(outgoing.take_finished(), 2);
        outgoing.left(1);
        assert_eq!(outgoing.take_finished(), 1);
        assert!(outgoing.is_empty());
        assert_eq!(outgoing.bytes(), 0);
    }
}
