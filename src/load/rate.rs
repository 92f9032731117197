//! Whether an open loop kept its rate.
//!
//! Records per second cannot decide that: a short run loses a large part of its time to the start
//! of the schedule and to the requests that are in flight at its end, and in a run of a fixed
//! number of records some lanes finish before others. So the run is compared with its schedule.

use std::ops::Range;

use super::open::Schedule;
use super::route::Lane;

/// Requests that became due this shortly before the end of the run may still be in flight.
const IN_FLIGHT_NS: u64 = 100_000_000;

/// The measured part of an open loop.
pub struct Measured<'a> {
    pub schedule: &'a Schedule<'a>,
    /// Each lane, and the records in one of its requests.
    pub lanes: Vec<(Lane, u64)>,
    /// In nanoseconds since the run began.
    pub time: Range<u64>,
}

impl Measured<'_> {
    /// For a run of a fixed duration: `acknowledged` records as a share of those that were due.
    pub fn share_of_due(&self, acknowledged: u64) -> f64 {
        let due = |&(lane, request_records): &(Lane, u64)| {
            let requests = |at_ns| self.schedule.records_due(lane, at_ns) / request_records;
            requests(self.end_ns()).saturating_sub(requests(self.time.start)) * request_records
        };
        share(acknowledged, self.lanes.iter().map(due).sum())
    }

    /// For a run of `quota` records in each lane: the scheduled duration as a share of the actual.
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

/// From 0 to 1.
fn share(part: u64, whole: u64) -> f64 {
    match part >= whole {
        true => 1.0,
        false => part as f64 / whole as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Plan;
    use crate::load::route::{Numbering, Route};

    /// 300 records/s in requests of one record: 100 to the first leader and 200 to the second.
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
