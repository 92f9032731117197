//! Tests of the list of events that many runs must reach.

use super::racks;
pub use simulator::cluster::random::coverage::*;
use thalweg_runtime::sim::Tally;

#[test]
fn runs_without_one_feature_miss_its_events() {
    let mut tally = Tally::default();
    let all = missed_events(&tally).into_iter();
    (all.filter(|event| !racks::EVENTS.contains(event))).for_each(|event| tally.hit(event));

    assert_eq!(missed_events(&tally), racks::EVENTS);
}
