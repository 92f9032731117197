//! Runs the procedures of `operator::status` in fixed outlines.

use super::super::features::Feature;
use super::super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::operator::status::*;

#[test]
fn the_status_shows_a_lasting_fault_of_a_broker_or_a_separate_controller() {
    let outline = three_nodes(&[Feature::SeparateControllers, Feature::HiddenFault]);
    check_reached(&outline.with_faults(&[]), EVENTS);
}
