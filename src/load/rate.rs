//! Determines whether an open loop achieved its target rate.
//!
//! Records per second would mislead: a short run loses much of its time to the schedule's start
//! delay and to requests in flight at its end, and with a fixed record count some lanes finish
//! early. So the run is compared with its schedule.

use std::ops::Range;

use super::open_loop::Schedule;
use super::route::Lane;

/// The grace period at the end of a run, in which due requests may still be in flight.
const IN_FLIGHT_NS: u64 = 100_000_000;

/// The measurement phase of an open-loop run.
pub struct Measured<'a> {
    pub schedule: &'a Schedule<'a>,
    /// Each lane, with its number of records per request.
    pub lanes: Vec<(Lane, u64)>,
    /// The start and end of the phase, in nanoseconds since the run started.
    pub time: Range<u64>,
}

impl Measured<'_> {
    /// Returns `acknowledged` as a fraction of the records due, for a run of fixed duration.
    pub fn share_of_due(&self, acknowledged: u64) -> f64 {
        let due = |&(lane, request_records): &(Lane, u64)| {
            let requests = |at_ns| self.schedule.records_due(lane, at_ns) / request_records;
            requests(self.end_ns()).saturating_sub(requests(self.time.start)) * request_records
        };
        share(acknowledged, self.lanes.iter().map(due).sum())
    }

    /// Returns the scheduled duration as a fraction of the actual, for `quota` records per lane.
    pub fn share_of_duration(&self, quota: u64) -> f64 {
        let last_due_ns = |&(lane, request_records): &(Lane, u64)| {
            let before = self.schedule.records_due(lane, self.time.start);
            let requests = before / request_records + quota.div_ceil(request_records);
            let last = (requests * request_records).saturating_sub(1);
            self.schedule.due_ns(lane, last)
        };
        let scheduled = self.lanes.iter().map(last_due_ns).max().unwrap_or(0);
        let since_start = |at_ns: u64| at_ns.saturating_sub(self.time.start);
        share(since_start(scheduled), since_start(self.end_ns()))
    }

    fn end_ns(&self) -> u64 {
        self.time.end.saturating_sub(IN_FLIGHT_NS)
    }
}

/// Returns `part / whole`, capped at 1.
fn share(part: u64, whole: u64) -> f64 {
    if part >= whole {
        1.0
    } else {
        part as f64 / whole as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Plan;
    use crate::route::{Numbering, Route};

    /// Evaluates `share` in percent at 300 single-record requests/s, split 100 and 200 over two
    /// leaders.
    fn percent(time_ms: Range<u64>, share: impl FnOnce(&Measured<'_>) -> f64) -> u32 {
        let mut plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
        (plan.partitions, plan.request_batches) = (3, 1);
        let addresses = [plan.address; 2];
        let route = Route::new(1, &addresses, &[0, 1, 1], None, Numbering::of(&plan));
        let measured = Measured {
            schedule: &Schedule::new(&plan, &route, 300, 1, 0),
            lanes: route.lanes().into_iter().map(|it| (it, 1)).collect(),
            time: time_ms.start * 1_000_000..time_ms.end * 1_000_000,
        };
        (100.0 * share(&measured)).round() as u32
    }

    #[test]
    fn the_start_and_the_end_of_a_short_run_do_not_count_as_a_missed_rate() {
        // 120 records in half a second are only 80 % of 300 records/s.
        assert_eq!(percent(0..500, |it| it.share_of_due(120)), 100);
        assert_eq!(percent(0..20, |it| it.share_of_due(0)), 100);
    }

    #[test]
    fn records_that_were_due_and_not_acknowledged_count_as_a_missed_rate() {
        assert_eq!(percent(1_000..11_100, |it| it.share_of_due(1_500)), 50);
    }

    #[test]
    fn a_run_of_a_fixed_number_of_records_may_take_as_long_as_its_slowest_lane() {
        assert_eq!(
            percent(1_000..11_050, |it| it.share_of_duration(1_000)),
            100
        );
        assert_eq!(percent(1_000..21_100, |it| it.share_of_duration(1_000)), 50);
    }
}
