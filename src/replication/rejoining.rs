//! Lets a follower rejoin the ISR under continuous load.
//!
//! A follower may join once it has reached the high watermark. If it is farther away than the
//! others, or if the leader is alone in the ISR, the high watermark has always moved on by then. So
//! the high watermark waits for a follower that keeps pace with it, as in Kafka's
//! `Partition.maybeIncrementLeaderHW`.

use thalweg_base::Ticks;
use thalweg_base::liveness::LAG_MAX;
use thalweg_journal::Sequence;

/// A follower outside the ISR that is sent every new write group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejoining {
    /// The follower has `LAG_MAX` to reach `target`, the high watermark at `since`. Most followers
    /// join the ISR meanwhile, without delaying producers.
    Behind { target: Sequence, since: Ticks },
    /// The high watermark waits for the follower.
    Awaited { since: Ticks },
}

impl Rejoining {
    pub fn new(committed: Sequence, now: Ticks) -> Self {
        Self::Behind {
            target: committed,
            since: now,
        }
    }

    pub fn tick(&mut self, reached: Sequence, committed: Sequence, now: Ticks) {
        let (Self::Behind { since, .. } | Self::Awaited { since }) = *self;
        if now.since(since) < LAG_MAX {
            return;
        }
        *self = match *self {
            Self::Behind { target, .. } if reached >= target => Self::Awaited { since: now },
            Self::Behind { .. } | Self::Awaited { .. } => Self::new(committed, now),
        };
    }

    pub fn is_awaited(self) -> bool {
        matches!(self, Self::Awaited { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;

    /// Returns the seconds, of ten, in which a follower is awaited. One group is committed every
    /// 100 ms, and `reached` gives the follower's group for the committed one.
    fn awaited_seconds(reached: fn(u64) -> u64) -> Vec<u64> {
        let mut state = Rejoining::new(Sequence(100), Ticks(0));
        let mut seconds = Vec::new();
        for tick in 1..100 {
            let now = Ticks(0) + Span::millis(100 * tick);
            state.tick(Sequence(reached(100 + tick)), Sequence(100 + tick), now);
            seconds.extend(state.is_awaited().then_some(tick / 10));
        }
        seconds.dedup();
        seconds
    }

    #[test]
    fn a_follower_that_is_too_far_behind_is_never_awaited() {
        assert_eq!(awaited_seconds(|committed| committed - 11), [0; 0]);
    }

    #[test]
    fn a_follower_that_stops_while_it_is_awaited_delays_producers_once() {
        assert_eq!(awaited_seconds(|committed| (committed - 2).min(108)), [1]);
    }
}
