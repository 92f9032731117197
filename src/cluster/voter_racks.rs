//! Spreads the votes over racks, so that the loss of one of three or more racks leaves a majority.
//!
//! A vote moves in two steps: a learner of another rack is promoted, and then a voter of the rack
//! with the most votes is demoted. In that order the quorum never tolerates fewer failures than
//! before. Each step follows from the voters alone, so a new controller continues the move.

use super::quorum::Change;
use thalweg_base::NodeId;
use thalweg_base::roles::{RACKS_MIN, count_by_rack};

pub use thalweg_base::roles::voters_max;

/// A node and its `broker.rack`. As in placement, the nodes without one form a rack together.
pub type InRack<'a> = (NodeId, Option<&'a str>);

/// Returns the next change, if the loss of one rack would cost the majority and that can be helped.
/// `voters` are in the order of their promotion, and `learners` are those that could vote now.
pub fn next_change(
    leader: NodeId,
    voters: &[InRack<'_>],
    learners: &[InRack<'_>],
) -> Option<Change> {
    let all = || voters.iter().chain(learners).map(|(_, rack)| *rack);
    let votes = count_by_rack(voters.iter().map(|(_, rack)| *rack));
    let votes_of = |(_, rack): &InRack<'_>| votes.get(rack).copied().unwrap_or(0);
    let (most, total) = (*votes.values().max()?, voters.len());
    if count_by_rack(all()).len() < RACKS_MIN || total < RACKS_MIN || most * 2 < total {
        return None;
    }
    if total > voters_max(all()) {
        // The oldest vote goes, so one that an operator has just added stays.
        let mut crowded = voters.iter().filter(|it| votes_of(it) == most);
        let (node, _) = crowded.find(|(node, _)| *node != leader)?;
        return Some(Change::Learner(*node));
    }
    let best = learners.iter().min_by_key(|it| votes_of(it))?;
    (total.is_multiple_of(2) || votes_of(best) + 2 <= most).then_some(Change::Voter(best.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::random::Random;

    /// Applies all changes, and returns the sorted racks of the voters. Each letter of `racks` is a
    /// node. The first `voting` nodes vote at first, and node 0 leads.
    fn settled(racks: &str, voting: usize) -> String {
        let node = |at: usize| (NodeId(at as u16), Some(&racks[at..=at]));
        let mut voters: Vec<_> = (0..voting).map(node).collect();
        let mut learners: Vec<_> = (voting..racks.len()).map(node).collect();
        for step in 0.. {
            assert!(step < 12, "{racks}, {voting}: the votes keep moving");
            let (node, from, to) = match next_change(NodeId(0), &voters, &learners) {
                Some(Change::Voter(node)) => (node, &mut learners, &mut voters),
                Some(Change::Learner(node)) => (node, &mut voters, &mut learners),
                _ => break,
            };
            to.extend(from.extract_if(.., |it| it.0 == node));
            assert!(voters.len() >= 3 && voters[0].0 == NodeId(0), "{racks}");
        }
        let mut voting: Vec<&str> = voters.iter().filter_map(|it| it.1).collect();
        voting.sort_unstable();
        voting.concat()
    }

    #[test]
    fn votes_leave_a_rack_that_has_half_of_them() {
        assert_eq!(settled("aaabbbccc", 5), "aabbc");
        assert_eq!(settled("aaaaabbcc", 5), "aabbc");
        assert_eq!(settled("aabc", 3), "abc");
        assert_eq!(settled("aabbc", 4), "aabbc");
    }

    #[test]
    fn three_nodes_vote_if_any_five_would_depend_on_one_rack() {
        assert_eq!(settled("aaabc", 5), "abc");
        assert_eq!(settled("aaaaabc", 7), "abc");
    }

    #[test]
    fn nothing_moves_with_two_racks_or_without_need() {
        assert_eq!(settled("aaaaabb", 5), "aaaaa");
        assert_eq!(settled("aabbcde", 5), "aabbc");
    }

    #[test]
    fn any_nodes_in_three_racks_or_more_end_with_a_majority_outside_each() {
        let mut random = Random::with_seed(52);
        for _ in 0..5_000 {
            let (nodes, kinds) = (3 + random.below(8), 3 + random.below(3));
            let rack = |_| char::from(b'a' + random.below(kinds) as u8);
            let racks: String = (0..nodes).map(rack).collect();
            let voting = 3 + random.below(nodes.min(7) - 2) as usize;

            let voters = settled(&racks, voting);

            let has_three = ('a'..='e').filter(|it| racks.contains(*it)).count() >= 3;
            let is_spread = ('a'..='e').all(|it| voters.matches(it).count() * 2 < voters.len());
            assert_eq!(is_spread, has_three, "{racks}, {voting}: {voters}");
        }
    }
}
