//! Outgoing frames, tracked until they are written to the socket.

use std::collections::VecDeque;

use bytes::Bytes;

use thalweg_base::limits::SEND_BYTES_MAX;
use thalweg_base::{Span, Ticks};
use thalweg_runtime::{ConnectionId, Send};

/// Progress after a pause of this length shows that the peer reads. Earlier, its kernel may take
/// more bytes on its own.
const PAUSE_MIN: Span = Span::millis(400);

/// The in-flight sends of one connection.
#[derive(Debug)]
pub struct Outbound {
    /// The size of each in-flight send, oldest first.
    sends: VecDeque<usize>,
    /// The time at which the last send completed, or else the oldest one started.
    since: Ticks,
    /// The start of the first pause of `PAUSE_MIN` that `check_resumed` has seen.
    first_pause: Option<Ticks>,
    /// The largest send. Progress is seen only when a send completes.
    pub send_bytes_max: usize,
}

impl Default for Outbound {
    fn default() -> Self {
        Self {
            sends: VecDeque::new(),
            since: Ticks::default(),
            first_pause: None,
            send_bytes_max: SEND_BYTES_MAX.as_usize(),
        }
    }
}

impl Outbound {
    /// Hands `pieces` to the driver, in sends of at most `send_bytes_max`.
    #[inline]
    pub fn send(
        &mut self,
        connection: ConnectionId,
        mut pieces: Vec<Bytes>,
        now: Ticks,
        out: &mut Vec<Send>,
    ) {
        pieces.retain(|piece| !piece.is_empty());
        let whole: usize = pieces.iter().map(Bytes::len).sum();
        if whole <= self.send_bytes_max {
            if whole > 0 {
                self.note_send(whole, now);
                out.push(Send { connection, pieces });
            }
            return;
        }
        let mut gathered = Vec::new();
        let mut bytes = 0;
        for mut piece in pieces {
            while bytes + piece.len() > self.send_bytes_max {
                let part = piece.split_to(self.send_bytes_max - bytes);
                bytes += part.len();
                gathered.push(part);
                self.note_send(bytes, now);
                out.push(Send {
                    connection,
                    pieces: std::mem::take(&mut gathered),
                });
                bytes = 0;
            }
            bytes += piece.len();
            gathered.push(piece);
        }
        self.note_send(bytes, now);
        let pieces = gathered;
        out.push(Send { connection, pieces });
    }

    /// Completes the oldest send and returns its size.
    #[inline]
    pub fn sent(&mut self, now: Ticks) -> usize {
        let bytes = self.sends.pop_front().unwrap_or(0);
        self.since = now;
        bytes
    }

    /// Returns the number of sends in flight.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.sends.len()
    }

    /// Returns the bytes of the sends in flight.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.sends.iter().sum()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.sends.is_empty()
    }

    /// Returns the time of the last send progress, if any send is in flight.
    #[inline]
    pub fn waiting_since(&self) -> Option<Ticks> {
        (!self.sends.is_empty()).then_some(self.since)
    }

    /// Notes a pause of the sends in flight. Returns whether the peer has read on after an earlier
    /// one, as a slow consumer does and a stalled one does not.
    pub fn check_resumed(&mut self, now: Ticks) -> bool {
        let since = self.waiting_since();
        let pause = since.filter(|since| now.since(*since) >= PAUSE_MIN);
        self.first_pause = self.first_pause.or(pause);
        self.first_pause.is_some() && self.first_pause != since
    }

    #[inline]
    fn note_send(&mut self, bytes: usize, now: Ticks) {
        if self.sends.is_empty() {
            self.since = now;
        }
        self.sends.push_back(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_reply_is_split_into_sends_that_cover_each_byte_once() {
        let mut outbound = Outbound::default();
        let mut sends = Vec::new();
        let big = Bytes::from(vec![7; (5 << 20) / 2]);
        let pieces = vec![Bytes::from_static(b"head"), big];

        outbound.send(ConnectionId(1), pieces, Ticks(5), &mut sends);

        let sizes: Vec<usize> = sends
            .iter()
            .map(|send| send.pieces.iter().map(Bytes::len).sum())
            .collect();
        assert_eq!(sizes, [1 << 20, 1 << 20, (1 << 19) + 4]);
        assert_eq!(outbound.waiting_since(), Some(Ticks(5)));

        let left: Vec<usize> = sizes.iter().map(|_| outbound.sent(Ticks(9))).collect();
        assert_eq!(left, sizes);
        assert!(outbound.is_empty());
    }

    #[test]
    fn only_progress_after_a_pause_shows_a_slow_reader() {
        let at = |ms| Ticks(0) + Span::millis(ms);
        let mut outbound = Outbound::default();
        let pieces = vec![Bytes::from(vec![7; 3 << 20])];
        outbound.send(ConnectionId(1), pieces, at(0), &mut Vec::new());

        assert!(!outbound.check_resumed(at(100)));
        outbound.sent(at(200));
        assert!(!outbound.check_resumed(at(700)) && !outbound.check_resumed(at(1_500)));
        outbound.sent(at(1_600));
        assert!(outbound.check_resumed(at(1_700)) && outbound.check_resumed(at(9_000)));
    }
}
