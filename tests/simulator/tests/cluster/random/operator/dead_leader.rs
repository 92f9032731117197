//! Runs the procedures of `operator::dead_leader` in fixed outlines.

use super::super::copies::LAST_COPY_DELETED;
use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
pub use simulator::cluster::random::operator::dead_leader::*;

#[test]
fn a_dead_leader_that_is_not_yet_fenced_allows_no_deletion() {
    let outline = three_nodes(&[Feature::DeadLeader]).with_faults(&[]);
    check_reached(&outline, EVENTS);
    check_noticed(
        &outline,
        "a leader runs until it is fenced",
        LAST_COPY_DELETED,
    );
}
