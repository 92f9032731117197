//! Runs the procedures of `operator::acks_one` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::operator::acks_one::*;

#[test]
fn planned_leader_changes_lose_no_acks_1_record() {
    check_reached(
        &three_nodes(&[Feature::LeaderChanges]).with_faults(&[]),
        EVENTS,
    );
}
