//! Runs the procedures of `operator::stranded` in fixed outlines.

use super::super::features::Feature;
use super::super::producer::OUT_OF_ORDER;
use super::super::stored::{check_noticed, check_reached, three_nodes};

#[test]
fn random_runs_notice_a_retry_that_is_refused_as_out_of_order() {
    let outline = three_nodes(&[Feature::StrandedBatches]).with_faults(&[]);
    check_reached(&outline, &["producer: old retry confirmed"]);
    check_noticed(&outline, "an old retry is out of order", OUT_OF_ORDER);
}
