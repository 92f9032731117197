//! Decides when Raft learners are promoted to voters.
//!
//! A commit needs a majority of the voters. Two voters are less available than one, so the second
//! is promoted together with the third, and the fourth with the fifth. A cluster of two nodes has
//! one voter, and a cluster of four has three. `voting` limits them to five.
//!
//! A new node may fail soon, because it is misconfigured or its machine is too weak. So a node with
//! unreplicated data does not depend on new nodes until two of them have been up for `STEADY`.

use std::collections::BTreeMap;

use super::metadata::Metadata;
use super::quorum::{Change, Voters};
use thalweg_base::{NodeId, Span, Ticks};

pub use thalweg_base::roles::STEADY;

/// The controller's current view of a Raft follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    pub node: NodeId,
    /// The follower's incarnation id, or `None` if it is offline.
    pub process: Option<u64>,
    /// Whether the follower has caught up, except for the most recent entries.
    pub has_all: bool,
}

impl Metadata {
    /// Returns the shard count that `node` needs for its replica sets, if it has fewer. While
    /// shards cannot be mixed, it also needs those of the unreplicated partitions to get a replica.
    pub fn shards_needed(&self, node: NodeId) -> Option<usize> {
        let present = self
            .nodes
            .get(&node)
            .filter(|_| self.is_broker(node))?
            .len();
        let sets = self.sets().filter(|set| set.nodes.contains(&node));
        let of_sets = sets.filter(|set| self.set_load(set.id) > 0);
        let runs = self.topics().flat_map(|topic| topic.runs.iter());
        let unreplicated = runs.filter(|run| run.sets.is_empty() && !self.may_mix_shards());
        let all = unreplicated.flat_map(|run| run.shards.iter().copied());
        let last = all.chain(of_sets.map(|set| set.shard_on(node))).max()?;
        Some(usize::from(last.0) + 1).filter(|needed| *needed > present)
    }

    /// Returns true if some records exist on only one node. Internal topics do not count, because
    /// they are replicated automatically.
    pub fn has_unreplicated_data(&self) -> bool {
        let mut topics = self.topics().filter(|topic| !topic.is_internal());
        let mut sets = self
            .sets_with_partitions()
            .filter(|set| !set.kind.is_internal);
        topics.any(|topic| topic.runs.iter().any(|run| run.sets.is_empty()))
            || sets.any(|set| set.nodes.len() > 1 && set.in_sync.len() < 2)
    }
}

/// Tracks how long each learner has been up, to decide on its promotion.
#[derive(Debug, Default)]
pub struct Growth {
    /// Each learner's incarnation id, and the time at which it first caught up.
    since: BTreeMap<NodeId, (u64, Ticks)>,
}

impl Growth {
    /// Returns the next voter change, if one is due. Must be called regularly. `wait` returns how
    /// long two learners must have been up, and is only called once two have caught up.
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
            // With an even number of voters, one more voter tolerates one more failure.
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

    /// Clears the state when this node is no longer the controller.
    pub fn forget(&mut self) {
        self.since.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quorum whose first nodes are voters, and whose other nodes are learners.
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

        fn after(&mut self, span: Span, live: &[(u16, u64)]) -> Option<Change> {
            self.now = self.now + span;
            let follower = |(node, process): &(u16, u64)| Follower {
                node: NodeId(*node),
                process: Some(*process),
                has_all: true,
            };
            let seen: Vec<Follower> = live.iter().map(follower).collect();
            self.growth.next(&self.voters, &seen, self.now, || STEADY)
        }
    }

    const PAIR: Option<Change> = Some(Change::Pair([NodeId(1), NodeId(2)]));

    #[test]
    fn two_learners_are_promoted_together_once_both_are_stable() {
        let mut world = World::new(1, 3);

        assert_eq!(world.after(Span(0), &[(1, 7)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7)]), None, "it is alone");
        assert_eq!(world.after(Span(0), &[(1, 7), (2, 8)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 8)]), PAIR);
    }

    #[test]
    fn a_learner_that_leaves_or_restarts_waits_again() {
        let mut world = World::new(1, 3);
        world.after(Span(0), &[(1, 7), (2, 8)]);

        assert_eq!(
            world.after(STEADY, &[(1, 7), (2, 9)]),
            None,
            "it has restarted"
        );
        assert_eq!(world.after(Span::seconds(1), &[(1, 7)]), None);
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 9)]), None, "it was away");
        assert_eq!(world.after(STEADY, &[(1, 7), (2, 9)]), PAIR);
    }

    #[test]
    fn a_single_learner_is_promoted_only_if_the_voter_count_is_even() {
        let live: Vec<(u16, u64)> = (1..5).map(|node| (node, 7)).collect();
        let check = |voters, all, expected| {
            let mut world = World::new(voters, all);
            world.after(Span(0), &live);
            assert_eq!(world.after(STEADY, &live), expected, "{voters} of {all}");
        };

        check(1, 2, None);
        check(2, 3, Some(Change::Voter(NodeId(2))));
        check(3, 4, None);
        check(3, 5, Some(Change::Pair([NodeId(3), NodeId(4)])));
        assert_eq!(
            World::new(2, 3).after(Span(0), &live),
            Some(Change::Voter(NodeId(2)))
        );
    }

    #[test]
    fn joint_consensus_is_completed_even_if_no_learner_is_live() {
        let mut world = World::new(1, 3);
        world.voters.joining = Some([NodeId(1), NodeId(2)]);

        let next = world.after(Span(0), &[]);

        assert_eq!(next, Some(Change::Voter(NodeId(2))));
    }
}
