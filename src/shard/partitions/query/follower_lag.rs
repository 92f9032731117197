//! How far each follower is behind this shard's journal, in time.
//!
//! The frames in flight do not show that. A link has a limit for them, and what a slow follower
//! lacks beyond it is not sent yet, or is being compared in a log reconciliation. So the leader
//! notes when its journal had reached which write group. The lag is the age of the oldest such
//! note that the follower has not reached. It is a lower bound, and begins again at a new leader.

use std::collections::{BTreeMap, VecDeque};

use thalweg_base::{NodeId, Span, Ticks};
use thalweg_journal::Sequence;
use thalweg_wire::disk_use::{FollowerLag, FollowerLags};

/// Checkpoints are at least 1/16 of the lag apart, so a follower that is down for a year has a few
/// hundred of them.
const LAG_PER_CHECKPOINT: u64 = 16;

/// The lag of each node that follows a partition which this shard leads.
#[derive(Debug, Default)]
pub struct LagTracker(BTreeMap<NodeId, Follower>);

#[derive(Debug, Default)]
struct Follower {
    /// The checkpoints that the follower has not reached, oldest first.
    unreached: VecDeque<Checkpoint>,
    lag: Span,
    is_catching_up: bool,
}

/// The newest sealed write group of the journal at some time.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    sealed: Sequence,
    at: Ticks,
}

impl LagTracker {
    /// Takes the result of `Replicator::flushed_by_followers`, several times a second.
    pub fn tick(
        &mut self,
        flushed: &BTreeMap<NodeId, Option<Sequence>>,
        sealed: Sequence,
        now: Ticks,
    ) {
        self.0.retain(|node, _| flushed.contains_key(node));
        for (node, flushed) in flushed {
            let follower = self.0.entry(*node).or_default();
            follower.advance(*flushed, Checkpoint { sealed, at: now });
        }
    }

    /// Returns a node's lag, which is zero if it follows no partition that this shard leads.
    pub fn lag_of(&self, node: NodeId) -> Span {
        self.0.get(&node).map_or(Span(0), |follower| follower.lag)
    }

    /// Returns the lags for `thalweg cluster status`.
    pub fn report(&self) -> FollowerLags {
        let lags = self.0.iter().map(|(node, follower)| {
            let lag = FollowerLag {
                ms: follower.lag.0 / Span::millis(1).0,
                is_catching_up: follower.is_catching_up,
            };
            (node.broker_id(), lag)
        });
        FollowerLags(lags.collect())
    }
}

impl Follower {
    fn advance(&mut self, flushed: Option<Sequence>, newest: Checkpoint) {
        let age = |it: &Checkpoint| newest.at.since(it.at);
        let spacing = Span(self.lag.0 / LAG_PER_CHECKPOINT);
        if self.unreached.back().is_none_or(|it| age(it) > spacing) {
            self.unreached.push_back(newest);
        }
        let is_reached = |it: &mut Checkpoint| Some(it.sealed) <= flushed;
        while self.unreached.pop_front_if(is_reached).is_some() {}
        self.lag = self.unreached.front().map_or(Span(0), age);
        self.is_catching_up = flushed.is_none();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a follower after `seconds` in which the leader seals one write group a second.
    fn follower_after(seconds: u64, flushed: impl Fn(u64) -> Option<u64>) -> Follower {
        let mut follower = Follower::default();
        for second in 1..=seconds {
            let (sealed, at) = (Sequence(second), Ticks(0) + Span::seconds(second));
            follower.advance(flushed(second).map(Sequence), Checkpoint { sealed, at });
        }
        follower
    }

    #[test]
    fn the_lag_is_at_most_a_tenth_below_the_age_of_the_oldest_unflushed_write_group() {
        let at_half_the_rate = follower_after(1_000, |second| Some(second / 2)).lag;
        let after_catch_up = follower_after(1_000, |second| (second > 990).then_some(second));

        let expected = Span::seconds(450)..Span::seconds(500);
        assert!(expected.contains(&at_half_the_rate), "{at_half_the_rate:?}");
        assert_eq!(after_catch_up.lag, Span(0));
        assert!(!after_catch_up.is_catching_up);
    }

    #[test]
    fn a_follower_that_never_catches_up_needs_few_checkpoints() {
        let follower = follower_after(100_001, |_| None);

        assert_eq!(follower.lag, Span::seconds(100_000));
        assert!(follower.is_catching_up && follower.unreached.len() < 200);
    }
}
