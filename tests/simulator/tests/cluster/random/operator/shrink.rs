//! Runs the procedures of `operator::shrink` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::operator::shrink::*;

#[test]
fn a_cluster_that_has_shrunk_to_two_nodes_survives_a_new_disk() {
    check_reached(
        &three_nodes(&[Feature::ShrinkToTwo]).with_faults(&[]),
        EVENTS,
    );
}
