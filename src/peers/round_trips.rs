//! Measures how long frames wait on a connection that carries records.
//!
//! A ping queues behind the records that this node has sent, and its response behind those that the
//! peer has sent. Records and their acknowledgement take the same path, so the round trip of a ping
//! is the part of an acknowledgement's delay that is not the follower's fault.

use std::collections::VecDeque;

use thalweg_base::liveness::{FOLLOWER_TIMEOUT, SUSPECT_SILENCE};
use thalweg_base::{Span, Ticks};

/// The recent pings of one connection.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    /// When the unanswered pings were sent, oldest first.
    pending: VecDeque<Ticks>,
    /// When recent pings were answered, and how long they took; oldest first.
    answered: VecDeque<(Ticks, Span)>,
}

/// The shortest round trip of the last five to ten minutes, which is the distance to a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Distance {
    /// The shortest round trip since `since`, and in the period before.
    shortest: [Option<Span>; 2],
    since: Ticks,
}

impl Distance {
    const PERIOD: Span = Span::seconds(300);

    pub fn on_response(&mut self, took: Span, now: Ticks) {
        if now.since(self.since) >= Self::PERIOD {
            (self.shortest, self.since) = ([None, self.shortest[0]], now);
        }
        self.shortest[0] = Some(self.shortest[0].map_or(took, |it| it.min(took)));
    }

    /// Returns the part of `delay` that the distance does not explain, or zero if that is unknown.
    /// A long route's delay varies more, so half as much again is allowed for it.
    pub fn excess(&self, delay: Span) -> Span {
        let distance = self.shortest.into_iter().flatten().min();
        distance.map_or(Span(0), |it| Span(delay.0.saturating_sub(it.0 + it.0 / 2)))
    }
}

impl RoundTrips {
    /// Returns how long a ping takes now, and for how long no pending one was answered.
    pub fn current(&self, now: Ticks) -> (Span, Span) {
        let (answered_at, took) = self.answered.back().copied().unwrap_or_default();
        let is_recent = now.since(answered_at) < SUSPECT_SILENCE;
        let last = if is_recent { took } else { Span(0) };
        let horizon = self.horizon(now);
        (
            last.max(now.since(horizon)),
            now.since(horizon.max(answered_at)),
        )
    }

    pub fn on_ping(&mut self, now: Ticks) {
        self.pending.push_back(now);
    }

    /// Notes the response to the ping that was sent at `sent`.
    pub fn on_response(&mut self, sent: Ticks, now: Ticks) {
        while let Some(sent) = self.pending.pop_front_if(|pending| *pending <= sent) {
            self.answered.push_back((now, now.since(sent)));
        }
        let horizon = self.horizon(now);
        self.answered.retain(|(at, _)| is_recent(*at, horizon));
    }

    /// Returns how much the connection may be delaying an acknowledgement: the records' transit
    /// time plus the acknowledgement's so far. A slow ping counts until the follower has had its
    /// full timeout for the records ahead of it.
    pub fn delay(&self, now: Ticks) -> Span {
        let horizon = self.horizon(now);
        let recent = self.answered.iter().filter(|it| is_recent(it.0, horizon));
        let slowest = recent.map(|(_, took)| *took).max().unwrap_or_default();
        Span(slowest.0 + now.since(horizon).0)
    }

    /// Returns the time after which the peer's frames may still be in flight.
    fn horizon(&self, now: Ticks) -> Ticks {
        self.pending.front().copied().unwrap_or(now)
    }
}

fn is_recent(answered: Ticks, horizon: Ticks) -> bool {
    horizon.since(answered) < FOLLOWER_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Ticks {
        Ticks(0) + Span::millis(ms)
    }

    #[test]
    fn a_slow_ping_counts_while_it_is_pending_and_for_one_timeout_after_its_response() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.delay(at(100)), Span(0));

        trips.on_ping(at(100));
        assert_eq!(trips.delay(at(4_100)), Span::seconds(4));
        trips.on_response(at(100), at(6_100));

        assert_eq!(trips.delay(at(7_599)), Span::seconds(6));
        assert_eq!(trips.delay(at(7_600)), Span(0));
    }

    #[test]
    fn a_backlog_on_the_way_back_adds_to_the_one_on_the_way_there() {
        let mut trips = RoundTrips::default();
        trips.on_ping(at(0));
        trips.on_ping(at(6_100));

        trips.on_response(at(0), at(6_200));

        assert_eq!(trips.delay(at(11_100)), Span::millis(6_200 + 5_000));
    }

    #[test]
    fn a_longer_route_stops_counting_as_a_delay_within_ten_minutes() {
        let mut distance = Distance::default();
        assert_eq!(distance.excess(Span::millis(70)), Span(0));
        distance.on_response(Span::millis(10), at(1));

        let excess = [300_000, 600_000].map(|ms| {
            distance.on_response(Span::millis(60), at(ms));
            distance.excess(Span::millis(100))
        });

        assert_eq!(excess, [85, 10].map(Span::millis));
    }

    #[test]
    fn a_constant_backlog_gives_a_bounded_delay() {
        let mut trips = RoundTrips::default();
        for ms in (0..60_000).step_by(200) {
            trips.on_ping(at(ms));
            if let Some(sent) = ms.checked_sub(3_000) {
                trips.on_response(at(sent), at(ms));
            }

            assert!(trips.delay(at(ms)) <= Span::seconds(6));
            assert!(trips.pending.len() + trips.answered.len() < 40);
        }
    }
}
