//! How many requests each connection of a closed loop has in flight.

use super::{Keys, Plan};

/// The scope of a producer's in-flight limit. Per-leader limits would load a broker with an id per
/// shard (`listener.layout=ports`) differently from a broker with one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowScope {
    /// A producer has `Plan::in_flight` requests in flight to each leader. Fixed batches have the
    /// size at which a request for each leader fills within the linger.
    Leader,
    /// A producer has as many batches in flight to all leaders together as it would have to a
    /// single one. Fixed batches without keys, one to a request, each fill for the whole linger.
    Producer,
}

impl WindowScope {
    /// Returns true if an open loop fills one batch at a time (sticky partitioning).
    pub(super) fn is_sticky(self, plan: &Plan) -> bool {
        self == Self::Producer && plan.keys == Keys::None && plan.request_batches == 1
    }

    /// Returns the maximum requests in flight from `producer` to each leader; 0 means that it is
    /// unused. A request to a leader has `batches` of it, and at most `request_batches`.
    pub(super) fn windows(
        self,
        producer: u32,
        in_flight: usize,
        request_batches: usize,
        batches: &[usize],
    ) -> Vec<usize> {
        if self == Self::Leader {
            return vec![in_flight; batches.len()];
        }
        // Producers begin at different leaders, so that remainders are spread evenly.
        let first = producer as usize * in_flight;
        let mut batches_left = in_flight * request_batches;
        let mut windows = vec![0; batches.len()];
        for turn in first..first + in_flight * batches.len() {
            let leader = turn % batches.len();
            if (1..=batches_left).contains(&batches[leader]) {
                batches_left -= batches[leader];
                windows[leader] += 1;
            }
        }
        windows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_has_the_same_batches_in_flight_to_any_number_of_leaders() {
        for (in_flight, request_batches) in [(1, 1), (5, 1), (64, 1), (5, 6)] {
            for leaders in 1..=8 {
                let led = |leader| (0..6).filter(|it| it % leaders == leader).count();
                let batches = Vec::from_iter((0..leaders).map(|it| led(it).min(request_batches)));

                let windows =
                    WindowScope::Producer.windows(0, in_flight, request_batches, &batches);

                let all: usize = windows.iter().zip(&batches).map(|it| it.0 * it.1).sum();
                assert_eq!(all, in_flight * request_batches, "{leaders}");
            }
        }
    }

    #[test]
    fn producers_with_one_request_in_flight_use_different_leaders() {
        let windows = |scope: WindowScope| [0, 1].map(|it| scope.windows(it, 1, 1, &[1, 1]));

        assert_eq!(windows(WindowScope::Producer), [[1, 0], [0, 1]]);
        assert_eq!(windows(WindowScope::Leader), [[1, 1], [1, 1]]);
    }
}
