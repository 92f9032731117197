//! Keeps `acks=all` from meaning one disk because of a demotion.
//!
//! Take three replicas and a min ISR of 1. C is demoted and leaves the ISR, and then B fails.
//! Without the demotion, C would still be in the ISR, and every commit would wait for it. Now the
//! leader is alone, and could commit alone until C has copied its backlog. So it waits for C all
//! the same, which also lets C catch up and rejoin.
//!
//! The wait ends if C would have left the ISR anyway, because it has stopped acknowledging. A min
//! ISR of 1 then allows the leader to commit alone, as it does without a demotion.

use std::collections::BTreeMap;

use super::leader::Sending;
use thalweg_base::liveness::FOLLOWER_TIMEOUT;
use thalweg_base::{NodeId, Span, Ticks};

/// Producers with `acks=1` do not wait for a commit, so they can outrun a catch-up for ever. Beside
/// them it may take this long, which is Kafka's default of `replica.lag.time.max.ms`.
const OUTRUN_MAX: Span = Span::seconds(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// The wait has begun after the last tick.
    New,
    Since(Ticks),
    /// The follower has timed out. It is awaited again only after it has rejoined the ISR.
    Ended,
}

/// The demoted followers that a leader waits for while it is alone in the ISR.
#[derive(Debug, Default)]
pub struct SecondCopy {
    followers: BTreeMap<NodeId, Wait>,
    /// Whether the leader has acknowledged records before their commit.
    pub has_leader_acks: bool,
}

impl SecondCopy {
    /// Sets the followers of which the metadata says that they are needed.
    pub fn set_followers(&mut self, needed: impl Iterator<Item = NodeId>) {
        let wait = |node| (node, self.followers.get(&node).map_or(Wait::New, |it| *it));
        self.followers = needed.map(wait).collect();
    }

    pub fn awaited(&self) -> impl Iterator<Item = &NodeId> {
        let awaited = self.followers.iter().filter(|(_, it)| **it != Wait::Ended);
        awaited.map(|(node, _)| node)
    }

    /// Ends the wait for a follower that has timed out. Call on each tick.
    pub fn tick(&mut self, node: NodeId, follower: FollowerProgress<'_>, now: Ticks) {
        let Some(wait) = self.followers.get_mut(&node) else {
            return;
        };
        let since = match *wait {
            Wait::New => now,
            Wait::Since(since) => since,
            Wait::Ended => return,
        };
        let progressed = match (follower.fails_since, follower.sending) {
            (Some(first_failure), _) => first_failure.max(since),
            (None, Some(sending)) => sending.progressed.max(since) + sending.link_delay,
            (None, None) => since,
        };
        let is_outrun =
            self.has_leader_acks && follower.is_catching_up && now.since(since) >= OUTRUN_MAX;
        *wait = match is_outrun || now.since(progressed) >= FOLLOWER_TIMEOUT {
            true => Wait::Ended,
            false => Wait::Since(since),
        };
    }
}

/// What a leader knows about a follower of one set.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowerProgress<'a> {
    pub sending: Option<&'a Sending>,
    pub is_catching_up: bool,
    /// Since when its catch-up has failed again and again.
    pub fails_since: Option<Ticks>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const C: NodeId = NodeId(3);

    /// Returns the second in which the wait for a catch-up ends, if it does within a minute. The
    /// follower acknowledges a frame in each second for which `acknowledges` is true.
    fn end_of_wait(has_leader_acks: bool, acknowledges: fn(u64) -> bool) -> Option<u64> {
        let (mut copy, mut sending) = (SecondCopy::default(), Sending::default());
        copy.has_leader_acks = has_leader_acks;
        let awaited = Vec::from_iter((0..60).map(|second| {
            let now = Ticks(0) + Span::seconds(second);
            if acknowledges(second) {
                sending.progressed = now;
            }
            let follower = FollowerProgress {
                sending: Some(&sending),
                is_catching_up: true,
                fails_since: None,
            };
            copy.set_followers([C].into_iter());
            copy.tick(C, follower, now);
            copy.awaited().eq([&C])
        }));
        assert!(awaited.iter().rev().is_sorted(), "it is awaited again");
        (0..60).find(|second| !awaited[*second as usize])
    }

    #[test]
    fn a_catch_up_is_awaited_for_as_long_as_it_makes_progress() {
        assert_eq!(end_of_wait(false, |_| true), None);
        assert_eq!(end_of_wait(false, |it| !(10..15).contains(&it)), Some(11));
    }

    #[test]
    fn producers_with_acks_1_cannot_prolong_the_wait_for_ever() {
        assert_eq!(end_of_wait(true, |_| true), Some(30));
    }
}
