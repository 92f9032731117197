//! Runs the procedure of `operator::clean_stops` in a fixed outline.

use super::super::features::Feature;
use super::super::healing::SET_ASIDE;
use super::super::stored::{check_noticed, check_reached, three_nodes};
use simulator::cluster::random::operator::clean_stops::EVENTS;

#[test]
fn clean_shutdowns_leave_no_copy_of_a_relaxed_topic() {
    let outline = three_nodes(&[Feature::CleanStops]).with_faults(&[]);
    check_reached(&outline, EVENTS);
    check_noticed(&outline, "a clean shutdown counts as a crash", SET_ASIDE);
}
