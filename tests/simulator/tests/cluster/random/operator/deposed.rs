//! Runs the procedure of `operator::deposed` in a fixed outline.

use super::super::features::Feature;
use super::super::outline::Outline;
use super::super::stored::{check_noticed, check_reached};
use simulator::cluster::random::operator::deposed::*;

#[test]
fn replicas_agree_after_the_election_of_a_partial_copy_of_a_compacted_log() {
    let outline = Outline::of(&[1; 5]).with(&[Feature::DeposedLeader]);
    let outline = outline.with_faults(&[]);
    check_reached(&outline, &[PARTIAL_ELECTED, FORMER_ELECTED]);
    check_noticed(&outline, "a deposed leader's holes stay", REPLICAS_DIFFER);
    check_noticed(&outline, "only the follower's holes count", REPLICAS_DIFFER);
}
