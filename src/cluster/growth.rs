//! When newcomers get their votes.
//!
//! Most voters must be there, or nothing is decided. One voter needs nobody else, two need both:
//! so the second vote alone makes a cluster weaker, and it is given together with the third, as the
//! fourth is with the fifth. A cluster of two nodes has one voter, one of four has three.
//!
//! A newcomer may be about to go again, as its configuration is wrong or its machine too weak.
//! Where a node has data that nobody else has, it survives all others until two of them have been
//! there for `STEADY`.

use std::collections::BTreeMap;

use super::metadata::Metadata;
use super::quorum::{Change, Voters};
use crate::base::{NodeId, Span, Ticks};

/// Longer than a process lives that fails at its start, and short for who waits for it.
pub const STEADY: Span = Span::seconds(15);

/// A node that follows the quorum, as its leader sees it now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    pub node: NodeId,
    /// None: it is not there.
    pub process: Option<u64>,
    /// It has all that is decided, but for the last moment.
    pub has_all: bool,
}

impl Metadata {
    /// How many shards this node needs, if it has fewer. A partition on shard n can have replicas
    /// only on nodes that have a shard n. Its replica sets count, and unreplicated partitions.
    pub fn shards_needed(&self, node: NodeId) -> Option<usize> {
        let own = self.nodes().find(|(id, _)| *id == node)?.1.len();
        let sets = self.sets().filter(|set| set.nodes.contains(&node));
        let of_sets = sets.filter(|set| self.set_load(set.id) > 0);
        let runs = self.topics().flat_map(|topic| topic.runs.iter());
        let lone = runs.filter(|run| run.sets.is_empty());
        let all = lone.flat_map(|run| run.shards.iter().copied());
        let last = all.chain(of_sets.map(|set| set.shard)).max()?;
        Some(usize::from(last.0) + 1).filter(|needed| *needed > own)
    }

    /// True if one node has records that no other has. Those of groups and transactions do not
    /// count: they get their replicas by themselves.
    pub fn has_lone_data(&self) -> bool {
        let mut topics = self.topics().filter(|topic| !topic.is_internal());
        let mut sets = self.sets().filter(|set| !set.kind.is_internal);
        topics.any(|topic| topic.runs.iter().any(|run| run.sets.is_empty()))
            || sets.any(|set| {
                let is_left = set.nodes.len() > 1 && set.in_sync.len() < 2;
                is_left && self.set_load(set.id) > 0
            })
    }
}

/// Learners that are there, and for how long.
#[derive(Debug, Default)]
pub struct Growth {
    /// Process, and when it had everything for the first time.
    since: BTreeMap<NodeId, (u64, Ticks)>,
    /// Planted by a test: each gets a vote of its own, and at once.
    #[cfg(test)]
    pub is_hasty: std::cell::Cell<bool>,
}

impl Growth {
    /// The next step towards more votes, if it is time for it. Call it often. `wait`: how long two
    /// newcomers must have been there; it is asked only when there are two.
    pub fn next(
        &mut self,
        voters: &Voters,
        seen: &[Follower],
        now: Ticks,
        wait: impl FnOnce() -> Span,
    ) -> Option<Change> {
        if let Some([_, last]) = voters.joining {
            return Some(Change::Voter(last));
        }
        #[cfg(test)]
        if self.is_hasty.get() {
            let mut all = seen.iter().filter(|it| voters.learners.contains(&it.node));
            return all.find(|it| it.has_all).map(|it| Change::Voter(it.node));
        }
        let learners = seen.iter().filter(|it| voters.learners.contains(&it.node));
        let (mut ready, mut since) = (Vec::new(), BTreeMap::new());
        for learner in learners {
            let Some(process) = learner.process else {
                continue;
            };
            let before = self.since.get(&learner.node).copied();
            let before = before.filter(|before| before.0 == process);
            if let Some(began) = before.or(learner.has_all.then_some((process, now))) {
                since.insert(learner.node, began);
                ready.extend(learner.has_all.then_some((learner.node, began.1)));
            }
        }
        self.since = since;
        if voters.voters.len().is_multiple_of(2) {
            // With one more voter, one more may be missing.
            return ready.first().map(|(node, _)| Change::Voter(*node));
        }
        if ready.len() < 2 {
            return None;
        }
        let wait = wait();
        let mut steady = ready.iter().filter(|(_, since)| now.since(*since) >= wait);
        let (first, second) = (steady.next()?.0, steady.next()?.0);
        Some(Change::Pair([first, second]))
    }

    /// This node does not lead any more, and sees nothing.
    pub fn forget(&mut self) {
        self.since.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 0 has a vote, the others may get one. `there` are processes, by node.
    struct World {
        growth: Growth,
        voters: Voters,
        now: Ticks,
    }

    impl World {
        fn new(voters: u16, all: u16) -> Self {
            Self {
                growth: Growth::default(),
                voters: Voters {
                    voters: (0..voters).map(NodeId).collect(),
                    learners: (voters..all).map(NodeId).collect(),
                    joining: None,
                },
                now: Ticks(0),
            }
        }

        fn after(&mut self, span: Span, there: &[(u16, u64)]) -> Option<Change> {
            self.now = self.now + span;
            let follower = |(node, process): &(u16, u64)| Follower {
                node: NodeId(*node),
                process: Some(*process),
                has_all: true,
            };
            let seen: Vec<Follower> = there.iter().map(follower).collect();
            self.growth.next(&self.voters, &seen, self.now, || STEADY)
        }
    }

    const PAIR: Option<Change> = Some(Change::Pair([NodeId(1), NodeId(2)]));

    #[test]
    fn two_newcomers_get_their_votes_together_once_both_have_stayed() {
        let mut world = World::new(1, 3);

        assert_eq!(world.after(Span(0), &[(1, 7)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7)]), None, "it is alone");
        assert_eq!(world.after(Span(0), &[(1, 7), (2, 8)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 8)]), PAIR);
    }

    #[test]
    fn one_that_goes_or_starts_again_begins_anew() {
        let mut world = World::new(1, 3);
        world.after(Span(0), &[(1, 7), (2, 8)]);

        assert_eq!(world.after(STEADY, &[(1, 7), (2, 9)]), None, "another one");
        assert_eq!(world.after(Span::seconds(1), &[(1, 7)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 9)]), None, "it was away");
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 9)]), PAIR);
    }

    #[test]
    fn an_even_number_of_voters_gets_the_next_at_once_and_an_odd_one_none_alone() {
        let there: Vec<(u16, u64)> = (1..5).map(|node| (node, 7)).collect();
        let check = |voters, all, expected| {
            let mut world = World::new(voters, all);
            world.after(Span(0), &there);
            assert_eq!(world.after(STEADY, &there), expected, "{voters} of {all}");
        };

        check(1, 2, None);
        check(2, 3, Some(Change::Voter(NodeId(2))));
        check(3, 4, None);
        check(3, 5, Some(Change::Pair([NodeId(3), NodeId(4)])));
        assert_eq!(
            World::new(2, 3).after(Span(0), &there),
            Some(Change::Voter(NodeId(2)))
        );
    }

    #[test]
    fn what_was_begun_is_ended_whoever_is_there() {
        let mut world = World::new(1, 3);
        world.voters.joining = Some([NodeId(1), NodeId(2)]);

        let next = world.after(Span(0), &[]);

        assert_eq!(next, Some(Change::Voter(NodeId(2))));
    }
}
