//! Holds back the replies of a librdkafka producer whose partition has a new leader.
//!
//! If librdkafka learns of a new leader while it has a request for the partition in flight, it
//! stalls for a second. So after a NOT_LEADER_OR_FOLLOWER no reply is sent until every request of
//! the connection has one. The client then only waits for `retry.backoff.ms`, 100 ms by default.

use crate::base::{Span, Ticks};

/// Replies are held for 100 ms at most. An idempotent librdkafka producer has at most five requests
/// in flight, so all are answered sooner, unless one waits for replicas.
const HOLD_MAX: Span = Span::millis(100);

/// Whether the replies of one connection are held, and since when.
#[derive(Debug, Default)]
pub struct ReplyHold {
    since: Option<Ticks>,
}

impl ReplyHold {
    /// Starts holding replies, unless they are held already.
    pub fn begin(&mut self, now: Ticks) {
        self.since.get_or_insert(now);
    }

    pub fn is_active(&self) -> bool {
        self.since.is_some()
    }

    /// Ends the hold if every request received has its reply (`is_answered`), or after `HOLD_MAX`.
    pub fn release_if_due(&mut self, is_answered: bool, now: Ticks) {
        self.since
            .take_if(|since| is_answered || now.since(*since) >= HOLD_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Ticks {
        Ticks(0) + Span::millis(ms)
    }

    #[test]
    fn replies_are_held_until_every_request_has_one() {
        let mut hold = ReplyHold::default();
        hold.begin(at(0));

        hold.release_if_due(false, at(1));
        assert!(hold.is_active());
        hold.release_if_due(true, at(2));
        assert!(!hold.is_active());
    }

    #[test]
    fn a_later_refusal_does_not_extend_the_hold() {
        let mut hold = ReplyHold::default();
        hold.begin(at(0));
        hold.begin(at(50));

        hold.release_if_due(false, at(99));
        assert!(hold.is_active());
        hold.release_if_due(false, at(100));
        assert!(!hold.is_active());
    }
}
