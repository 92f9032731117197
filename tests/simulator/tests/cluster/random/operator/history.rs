//! Runs the procedures of `operator::history` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
pub use simulator::cluster::random::operator::history::*;

#[test]
fn a_long_history_costs_no_record_and_no_second_copy() {
    let outline = three_nodes(&[Feature::LongHistory]).with_small_limits();
    check_reached(&outline.with_faults(&[]), &[LONG_ABSENCE, INTERRUPTED]);
}

#[test]
fn a_throttled_move_delays_no_other_partition() {
    let outline = three_nodes(&[Feature::ThrottledMove]).with_faults(&[]);
    check_reached(&outline, &[OVERTAKEN]);
    check_noticed(&outline, "catch-up stops at a throttled set", BLOCKED);
}
