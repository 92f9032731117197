//! How many requests each connection of a closed loop has in flight.

use super::route::{Lane, Route};
use super::{Keys, Plan};

/// The scope of a producer's in-flight limit. Thalweg lists a broker id per shard, so per-leader
/// limits would load it differently from a broker with one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WindowScope {
    /// A producer has `Plan::in_flight` requests in flight to each leader. In an open loop it fills
    /// a request for each leader at the same time.
    Leader,
    /// A producer has as many batches in flight to all leaders together as it would have to a
    /// single one. In an open loop of single batches without keys it fills one after the other, as
    /// Kafka's sticky partitioner does (KIP-480).
    Producer,
}

impl WindowScope {
    /// Returns true if an open loop fills one batch at a time (sticky partitioning).
    pub(super) fn is_sticky(self, plan: &Plan) -> bool {
        self == Self::Producer && plan.keys == Keys::None && plan.request_batches == 1
    }

    /// Returns the maximum in-flight requests of `lane`; 0 means that it is unused.
    pub(super) fn window(self, plan: &Plan, route: &Route, lane: Lane) -> u32 {
        if self == Self::Leader {
            return plan.in_flight;
        }
        let mut lanes = route.lanes_of(lane.producer..lane.producer + 1);
        // Producers begin at different leaders, so that remainders are spread evenly.
        let first = lane.producer as usize * plan.in_flight as usize % lanes.len();
        lanes.rotate_left(first);
        let mut batches_left = u64::from(plan.in_flight) * u64::from(plan.request_batches);
        let mut window = 0;
        for next in (0..plan.in_flight).flat_map(|_| &lanes) {
            let batches = u64::from(route.request_batches(*next, plan.request_batches));
            if batches <= batches_left {
                batches_left -= batches;
                window += u32::from(*next == lane);
            }
        }
        window
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::open_loop::Schedule;
    use crate::route::Numbering;

    fn plan(in_flight: u32, request_batches: u32) -> Plan {
        Plan {
            in_flight,
            request_batches,
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        }
    }

    fn route(plan: &Plan, leaders: u32) -> Route {
        let leader_of: Vec<_> = (0..plan.partitions).map(|it| it % leaders).collect();
        let addresses = vec![plan.address; leaders as usize];
        Route::new(
            plan.producers,
            &addresses,
            &leader_of,
            None,
            Numbering::of(plan),
        )
    }

    #[test]
    fn a_producer_has_the_same_batches_in_flight_to_any_number_of_leaders() {
        for (in_flight, request_batches) in [(1, 1), (5, 1), (64, 1), (5, 6)] {
            for leaders in 1..=8 {
                let plan = plan(in_flight, request_batches);
                let route = route(&plan, leaders);

                let batches = route.lanes().into_iter().map(|lane| {
                    let requests = WindowScope::Producer.window(&plan, &route, lane);
                    requests * route.request_batches(lane, request_batches)
                });

                assert_eq!(
                    batches.sum::<u32>(),
                    in_flight * request_batches,
                    "{leaders}"
                );
            }
        }
    }

    #[test]
    fn producers_with_one_request_in_flight_use_different_leaders() {
        let plan = Plan {
            producers: 2,
            ..plan(1, 1)
        };
        let route = route(&plan, 2);

        let windows = |scope: WindowScope| -> Vec<_> {
            let lanes = route.lanes().into_iter();
            lanes.map(|it| scope.window(&plan, &route, it)).collect()
        };

        assert_eq!(windows(WindowScope::Producer), [1, 0, 0, 1]);
        assert_eq!(windows(WindowScope::Leader), [1; 4]);
    }

    #[test]
    fn a_sticky_batch_fills_equally_fast_with_any_number_of_leaders() {
        for leaders in 1..=6 {
            let plan = plan(5, 1);
            let route = route(&plan, leaders);
            let schedule = || Schedule::new(&plan, &route, 50_000, 8, 0);
            let (even, sticky) = (schedule(), schedule().sticky(&plan, true));

            for lane in route.lanes() {
                let (first_ns, last_ns) = (sticky.due_ns(lane, 8), sticky.due_ns(lane, 15));

                assert_eq!(last_ns - first_ns, 7 * 20_000);
                assert_eq!(last_ns, even.due_ns(lane, 15));
                assert_eq!(sticky.records_due(lane, last_ns + 10), 16);
            }
        }
    }
}
