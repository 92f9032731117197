//! Runs the procedures of `operator::disputed_tail` in a fixed outline.

use super::super::features::Feature;
use super::super::stored::{check_noticed, check_reached, three_nodes};
use simulator::cluster::random::operator::disputed_tail::*;

#[test]
fn a_leader_that_has_not_failed_discards_no_acks_1_record() {
    let outline = three_nodes(&[Feature::DisputedTail]).with_faults(&[]);
    check_reached(&outline, EVENTS);
    check_noticed(&outline, "a deposed leader discards its tail", DISCARDED);
    check_noticed(&outline, "only a disputed leader keeps its tail", DISCARDED);
}

#[test]
fn a_replaced_leader_that_discards_its_tail_after_a_restart_is_noticed() {
    let outline = three_nodes(&[Feature::DisputedTail]).with_faults(&[]);
    check_noticed(
        &outline,
        "a restart forgets a deposed leader's tail",
        DISCARDED,
    );
}
