//! Decides which nodes vote: at most five, none that the roster bars, none that is down for long
//! while a learner could replace it, and no dead one while three others vote.
//!
//! A voter is demoted only if most of the remaining voters are up to date, because they must commit
//! every later change. `growth` then promotes a learner if the number of voters is even.
//! `voter_racks` moves votes between racks. A removal never leaves two voters without a learner.

use std::collections::BTreeMap;

use super::growth::Follower;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::quorum::{Change, Voters};
use super::roster::Roster;
use super::voter_racks::{self, InRack};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, Span, Ticks, is_planted};

pub use thalweg_base::roles::VOTERS_MAX;

/// How long a voter is down before a learner replaces it. It outlasts a restart, and an early
/// replacement costs nothing.
pub const VOTER_TIMEOUT: Span = Span::seconds(60);

/// The fewest voters that tolerate a failure.
const TOLERANT_VOTERS_MIN: usize = 3;

/// The wait before a failed transfer of leadership is repeated. Nothing commits during a transfer.
const TRANSFER_INTERVAL: Span = Span::seconds(2);

/// How often the racks of the voters are checked. `Voting::next` runs after every frame.
const RACKS_INTERVAL: Span = Span::millis(100);

/// The controller's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Change(Change),
    /// Transfers the Raft leadership, because the leader does not demote itself.
    HandOver(NodeId),
}

/// The controller's view of the quorum.
#[derive(Clone, Copy)]
pub struct QuorumView<'a> {
    pub leader: NodeId,
    pub voters: &'a Voters,
    /// All other nodes.
    pub seen: &'a [Follower],
    pub roster: &'a Roster,
    /// The source of the nodes' racks.
    pub known: &'a Metadata,
}

/// The timers of the controller's choice of voters.
#[derive(Debug, Default)]
pub struct Voting {
    down_since: BTreeMap<NodeId, Ticks>,
    /// The target and the time of the last transfer of leadership.
    transfer: Option<(NodeId, Ticks)>,
    /// The time at which the racks were last checked, and the most voters that they allow.
    by_racks: Option<(Ticks, usize)>,
}

/// Returns true if the removal of a node is about to leave two voters, and no node that could
/// become the third. The loss of either disk would then stop the cluster, so one gives up its vote
/// first. A node that is dead or has not completed its join does not count: it may never start.
pub fn has_surplus_voter(voters: &Voters, roster: &Roster) -> bool {
    let is_candidate = |node: &NodeId| {
        roster.may_vote(*node) && !roster.reserved.contains_key(node) && !roster.dead.contains(node)
    };
    let has_candidate = || voters.learners.iter().any(is_candidate);
    !roster.removing.is_empty() && voters.all().count() == 2 && !has_candidate()
}

impl Voting {
    /// Returns the next step, if one is due. `growth` is the promotion that `Growth` proposes.
    pub fn next(
        &mut self,
        view: QuorumView<'_>,
        growth: Option<Change>,
        now: Ticks,
    ) -> Option<Step> {
        let (voters, roster) = (view.voters, view.roster);
        let down = voters.all().filter(|node| !view.is_up(*node));
        let since = |node| (node, self.down_since.get(&node).copied().unwrap_or(now));
        self.down_since = down.map(since).collect();
        if voters.joining.is_some() {
            return growth.map(Step::Change);
        }
        let learners = || voters.learners.iter().copied();
        if let Some(node) = learners().find(|node| roster.removed.contains(node)) {
            return Some(Step::Change(Change::Remove(node)));
        }
        if !voters.voters.contains(&view.leader) {
            // It was elected before it had applied its demotion.
            return self.hand_over(view, now);
        }
        let ready = || learners().filter(|node| roster.may_vote(*node) && view.is_current(*node));
        let promote = |node| Step::Change(Change::Voter(node));
        if let Some(node) = ready().find(|node| roster.promoting.contains(node)) {
            return Some(promote(node));
        }
        let barred = || voters.all().filter(|node| !roster.may_vote(*node));
        if barred().next().is_some() {
            let spare = barred().filter(|node| view.can_spare(*node));
            // The leader goes last.
            return match spare.min_by_key(|node| *node == view.leader) {
                _ if is_planted("a removed node votes") => None,
                Some(node) if node == view.leader => self.hand_over(view, now),
                Some(node) => Some(Step::Change(Change::Learner(node))),
                None => ready().next().map(promote),
            };
        }
        if has_surplus_voter(voters, roster) {
            let other = voters.all().find(|node| *node != view.leader)?;
            return Some(Step::Change(Change::Learner(other)));
        }
        if let Some(change) = self.spread_over_racks(view, now) {
            return Some(Step::Change(change));
        }
        let limit = self.by_racks.map_or(VOTERS_MAX, |(_, limit)| limit);
        if let Some(change) = growth.filter(|_| voters.voters.len() < limit) {
            return Some(Step::Change(change));
        }
        let node = self.down_voter_to_demote(view, ready().next().is_some(), now)?;
        Some(Step::Change(Change::Learner(node)))
    }

    /// Returns a voter that is down and loses its vote. `has_learner`: another node can take it.
    fn down_voter_to_demote(
        &self,
        view: QuorumView<'_>,
        has_learner: bool,
        now: Ticks,
    ) -> Option<NodeId> {
        let timeout = Limit::VoterTimeout.scaled_in_tests(VOTER_TIMEOUT, Span::seconds(2));
        let may_shrink = view.voters.voters.len() > TOLERANT_VOTERS_MIN
            && !is_planted("a dead node keeps its vote");
        // The cluster must tolerate another failure once a dead node's replicas are replaced.
        let is_due = |node: &NodeId, at: Ticks| match view.roster.dead.contains(node) {
            true => has_learner || may_shrink,
            false => has_learner && now.since(at) >= timeout,
        };
        let mut down = self.down_since.iter();
        let (node, _) = down.find(|(node, at)| is_due(node, **at) && view.can_spare(**node))?;
        Some(*node)
    }

    /// Moves a vote to another rack, but only while all voters are up to date.
    fn spread_over_racks(&mut self, view: QuorumView<'_>, now: Ticks) -> Option<Change> {
        let is_recent = |(at, _)| now.since(at) < RACKS_INTERVAL;
        if self.by_racks.is_some_and(is_recent) {
            return None;
        }
        let in_rack = |node: &NodeId| Some((*node, view.known.member(*node)?.rack.as_deref()));
        let is_ready = |node: &&NodeId| view.roster.may_vote(**node) && view.is_current(**node);
        let ready = view.voters.learners.iter().filter(is_ready);
        let learners: Vec<InRack<'_>> = ready.filter_map(in_rack).collect();
        let voters: Vec<InRack<'_>> = view.voters.voters.iter().filter_map(in_rack).collect();
        let racks = voters.iter().chain(&learners).map(|(_, rack)| *rack);
        self.by_racks = Some((now, voter_racks::voters_max(racks)));
        // A registration that was stored below this version has no rack.
        let are_known = voters.len() == view.voters.voters.len()
            && view.known.supports(MetadataVersion::Elastic);
        let is_steady = view.roster.promoting.is_empty()
            && voters.iter().all(|(node, _)| view.is_current(*node));
        voter_racks::next_change(view.leader, &voters, &learners).filter(|_| are_known && is_steady)
    }

    /// Chooses the next leader, if possible another than in the last attempt.
    fn hand_over(&mut self, view: QuorumView<'_>, now: Ticks) -> Option<Step> {
        let (last, at) = self.transfer.unzip();
        if at.is_some_and(|at| now.since(at) < TRANSFER_INTERVAL) {
            return None;
        }
        let others = view.voters.all().filter(|node| *node != view.leader);
        let fit = others.filter(|node| view.is_current(*node));
        let to = fit.min_by_key(|node| (!view.roster.may_vote(*node), Some(*node) == last))?;
        self.transfer = Some((to, now));
        Some(Step::HandOver(to))
    }
}

impl QuorumView<'_> {
    fn follower(&self, node: NodeId) -> Option<&Follower> {
        let mut running = self.seen.iter().filter(|it| it.process.is_some());
        running.find(|it| it.node == node)
    }

    fn is_up(&self, node: NodeId) -> bool {
        node == self.leader || self.follower(node).is_some()
    }

    fn is_current(&self, node: NodeId) -> bool {
        node == self.leader || self.follower(node).is_some_and(|it| it.has_all)
    }

    /// Returns true if the other voters have a majority without this one.
    fn can_spare(&self, node: NodeId) -> bool {
        let rest = || self.voters.all().filter(|other| *other != node);
        let current = rest().filter(|other| self.is_current(*other)).count();
        current * 2 > rest().count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quorum that node 0 leads. Its first nodes vote, and the others are learners.
    struct World {
        voting: Voting,
        voters: Voters,
        roster: Roster,
        down: Vec<u16>,
        now: Ticks,
    }

    impl World {
        fn new(voters: u16, all: u16) -> Self {
            Self {
                voting: Voting::default(),
                voters: Voters {
                    voters: (0..voters).map(NodeId).collect(),
                    learners: (voters..all).map(NodeId).collect(),
                    joining: None,
                },
                roster: Roster::default(),
                down: Vec::new(),
                now: Ticks(0),
            }
        }

        fn after(&mut self, span: Span, growth: Option<Change>) -> Option<Step> {
            self.now = self.now + span;
            let follower = |node| Follower {
                node: NodeId(node),
                process: (!self.down.contains(&node)).then_some(7),
                has_all: true,
            };
            let view = QuorumView {
                leader: NodeId(0),
                voters: &self.voters,
                seen: &(1..8).map(follower).collect::<Vec<_>>(),
                roster: &self.roster,
                known: &Metadata::default(),
            };
            self.voting.next(view, growth, self.now)
        }

        fn removing(mut self, node: u16, down: &[u16]) -> Option<Step> {
            self.roster.removing.insert(NodeId(node));
            self.down = down.to_vec();
            self.after(Span(0), None)
        }
    }

    fn change(kind: fn(NodeId) -> Change, node: u16) -> Option<Step> {
        Some(Step::Change(kind(NodeId(node))))
    }

    #[test]
    fn no_learner_is_promoted_beyond_five_voters_unless_the_operator_names_it() {
        let pair = Change::Pair([NodeId(5), NodeId(6)]);
        let mut five = World::new(5, 7);

        let of_three = World::new(3, 7).after(Span(0), Some(pair));
        assert_eq!(of_three, Some(Step::Change(pair)));
        assert_eq!(five.after(Span(0), Some(pair)), None);
        assert_eq!(World::new(7, 7).after(VOTER_TIMEOUT, None), None);
        five.roster.promoting.insert(NodeId(6));
        assert_eq!(five.after(Span(0), None), change(Change::Voter, 6));
    }

    #[test]
    fn a_voter_is_demoted_only_if_the_rest_keep_a_majority() {
        assert_eq!(
            World::new(3, 3).removing(2, &[]),
            change(Change::Learner, 2)
        );
        assert_eq!(
            World::new(3, 3).removing(2, &[2]),
            change(Change::Learner, 2)
        );
        assert_eq!(World::new(3, 3).removing(2, &[1]), None);
        assert_eq!(World::new(3, 4).removing(2, &[1]), change(Change::Voter, 3));
    }

    #[test]
    fn a_removal_leaves_one_voter_rather_than_two_unless_a_third_can_follow() {
        assert_eq!(
            World::new(2, 3).removing(2, &[]),
            change(Change::Learner, 1)
        );
        assert_eq!(World::new(2, 4).removing(2, &[3]), None);
        assert_eq!(World::new(4, 5).removing(4, &[]), None);
        let chosen_by_operator = World::new(2, 2).after(Span(0), None);
        assert_eq!(chosen_by_operator, None);
    }

    #[test]
    fn the_leader_hands_over_before_it_loses_its_vote() {
        let hand_over = Some(Step::HandOver(NodeId(1)));

        assert_eq!(World::new(3, 3).removing(0, &[]), hand_over);
        assert_eq!(World::new(1, 2).removing(0, &[]), change(Change::Voter, 1));
        assert_eq!(World::new(2, 2).removing(0, &[]), hand_over);
    }

    #[test]
    fn a_failed_transfer_is_repeated_later_and_to_another_voter() {
        let mut world = World::new(3, 3);
        world.roster.removing.insert(NodeId(0));

        let steps = [Span(0), Span(0), TRANSFER_INTERVAL].map(|span| world.after(span, None));

        let to = |node| Some(Step::HandOver(NodeId(node)));
        assert_eq!(steps, [to(1), None, to(2)]);
    }

    #[test]
    fn a_voter_that_stays_down_is_demoted_only_if_a_learner_can_replace_it() {
        let check = |all, down: &[u16], observers: &[u16]| {
            let mut world = World::new(3, all);
            world.down = down.to_vec();
            world.roster.observers = observers.iter().copied().map(NodeId).collect();
            assert_eq!(world.after(Span(0), None), None);
            world.after(VOTER_TIMEOUT, None)
        };

        assert_eq!(check(4, &[1], &[]), change(Change::Learner, 1));
        assert_eq!(check(3, &[1], &[]), None);
        assert_eq!(check(4, &[1, 3], &[]), None);
        assert_eq!(check(4, &[1], &[3]), None);
    }

    #[test]
    fn a_dead_voter_is_demoted_without_the_timeout() {
        let mut world = World::new(3, 4);
        world.down = vec![1];

        world.roster.dead.insert(NodeId(1));

        assert_eq!(world.after(Span(0), None), change(Change::Learner, 1));
    }

    #[test]
    fn a_dead_voter_is_demoted_without_a_learner_while_three_others_vote() {
        let check = |voters, down: &[u16]| {
            let mut world = World::new(voters, voters);
            world.down = down.to_vec();
            world.roster.dead.insert(NodeId(1));
            world.after(VOTER_TIMEOUT, None)
        };

        assert_eq!(check(5, &[1]), change(Change::Learner, 1));
        assert_eq!(check(4, &[1]), change(Change::Learner, 1));
        assert_eq!(check(3, &[1]), None);
        assert_eq!(check(5, &[]), None, "it has returned");
        assert_eq!(check(5, &[2]), None, "another node is only down");
        assert_eq!(check(5, &[1, 2]), change(Change::Learner, 1));
        assert_eq!(check(5, &[1, 2, 3]), None, "the rest has no majority");
    }

    #[test]
    fn a_dead_learner_does_not_count_as_the_third_voter() {
        let mut world = World::new(2, 4);
        world.roster.dead.insert(NodeId(3));

        assert_eq!(world.removing(2, &[3]), change(Change::Learner, 1));
    }

    #[test]
    fn a_removed_learner_leaves_the_quorum() {
        let mut world = World::new(3, 4);
        world.roster.removed.insert(NodeId(3));

        assert_eq!(world.after(Span(0), None), change(Change::Remove, 3));
    }

    #[test]
    fn a_node_that_has_not_completed_its_join_does_not_count_as_the_third_voter() {
        let mut world = World::new(2, 4);
        world.roster.removing.insert(NodeId(2));
        assert!(!has_surplus_voter(&world.voters, &world.roster));

        world.roster.reserved.insert(NodeId(3), "d:1".to_owned());

        assert!(has_surplus_voter(&world.voters, &world.roster));
    }
}
