//! Runs the procedures of `operator::acks_one` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
pub use simulator::cluster::random::operator::acks_one::*;

#[test]
fn planned_leader_changes_lose_no_acks_1_record() {
    check_reached(
        &three_nodes(&[Feature::LeaderChanges]).with_faults(&[]),
        EVENTS,
    );
}

#[test]
fn random_runs_notice_a_stop_that_waits_for_the_slowest_follower() {
    let outline = three_nodes(&[Feature::LeaderChanges]).with_faults(&[]);
    check_noticed(&outline, "a stop waits for all followers", LOST);
}
