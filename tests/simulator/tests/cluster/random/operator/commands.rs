//! Runs the procedures of `operator::commands` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::operator::commands::*;

#[test]
fn commands_to_any_node_take_effect_before_their_deadlines_or_never() {
    check_reached(&three_nodes(&[Feature::Commands]).with_faults(&[]), EVENTS);
}
