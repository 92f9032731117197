//! Runs the procedures of `operator::coordinator` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
pub use simulator::cluster::random::operator::coordinator::*;

#[test]
fn a_coordinator_that_is_cut_off_returns_no_overwritten_offset() {
    let outline = three_nodes(&[Feature::CutOffCoordinator]).with_faults(&[]);
    check_reached(&outline, EVENTS);
    check_noticed(&outline, "a new coordinator does not wait", OLD_OFFSET);
}
