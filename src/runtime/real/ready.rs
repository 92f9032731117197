//! Queues of connections that are ready for I/O, with small transfers first.
//!
//! Otherwise a small request waits for up to half a MiB per bulk connection, both before it is read
//! and before its response is sent. With priority and separate turns (`gather`), its p99 fell from
//! 2.5-2.9 to 1.7-2.2 ms (`benches/stalls.rs`, all loads, 2-core VM at 2.0 GHz).

use std::collections::VecDeque;

use crate::system;
use thalweg_base::{Span, Ticks};

/// Maximum size of a small transfer, which equals the size of a connection's first receive.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The time budget for bulk transfers per round. The rest wait for the next round.
const BULK_SPAN_MAX: Span = Span::micros(150);

/// The numbers of the ready connections, by transfer size. Each is queued at most once.
#[derive(Default)]
pub(super) struct Ready {
    small: VecDeque<u64>,
    bulk: VecDeque<u64>,
}

/// One pass over the connections that were ready at its start.
pub(super) struct Round {
    small: usize,
    bulk: usize,
    /// The deadline for bulk transfers. The first one sets it, so each round serves at least one.
    until: Option<Ticks>,
}

impl Ready {
    pub(super) fn put(&mut self, number: u64, bytes: usize) {
        let queue = if bytes <= SMALL_BYTES_MAX {
            &mut self.small
        } else {
            &mut self.bulk
        };
        queue.push_back(number);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.small.is_empty() && self.bulk.is_empty()
    }

    pub(super) fn has_bulk(&self) -> bool {
        !self.bulk.is_empty()
    }

    /// Starts a round over all ready connections.
    pub(super) fn round(&self) -> Round {
        Round {
            bulk: self.bulk.len(),
            ..self.small_round()
        }
    }

    /// Starts a round over the small transfers only.
    pub(super) fn small_round(&self) -> Round {
        Round {
            small: self.small.len(),
            bulk: 0,
            until: None,
        }
    }

    /// Returns the round's next connection.
    #[inline]
    pub(super) fn next(&mut self, round: &mut Round) -> Option<u64> {
        if round.small > 0 {
            round.small -= 1;
            return self.small.pop_front();
        }
        if round.bulk == 0 {
            return None;
        }
        round.bulk -= 1;
        let now = system::ticks();
        let until = *round.until.get_or_insert(now + BULK_SPAN_MAX);
        (now < until).then(|| self.bulk.pop_front()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_transfers_go_first_and_no_connection_is_served_twice_in_a_round() {
        let mut ready = Ready::default();
        ready.put(1, 1 << 20);
        ready.put(2, 100);
        let mut round = ready.round();

        let first = ready.next(&mut round);
        ready.put(3, 100);
        let second = ready.next(&mut round);
        ready.put(1, 1 << 20);

        assert_eq!((first, second), (Some(2), Some(1)));
        assert_eq!(ready.next(&mut round), None);
        assert!(!ready.is_empty());
    }

    #[test]
    fn a_round_ends_when_its_time_is_over_and_the_next_one_goes_on() {
        let mut ready = Ready::default();
        ready.put(1, 1 << 20);
        ready.put(2, 1 << 20);
        let mut round = ready.round();

        let first = ready.next(&mut round);
        round.until = Some(system::ticks());
        let late = ready.next(&mut round);

        assert_eq!((first, late), (Some(1), None));
        assert_eq!(ready.next(&mut ready.round()), Some(2));
    }
}
