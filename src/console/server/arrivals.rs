//! Keeps a request that has waited from deleting records. Its user may have given up, repeated it
//! on another node, and written new records since.
//!
//! The brokers cannot see that wait, because the console sends them new Kafka requests.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::lock;
use crate::api::{ApiError, ApiRequest};

/// The longest time from the arrival of a deletion to its start.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The shortest gap between two ticks that counts as a pause of the process.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How long the server may need to read the requests that waited in its sockets during a pause.
const BACKLOG_READ_MAX: Duration = Duration::from_secs(2);

/// Detects pauses of the process, during which requests arrive unseen.
pub(super) struct Arrivals {
    last_tick: Instant,
    /// The start and the end of a pause whose requests may still be unread.
    pause: Option<(Instant, Instant)>,
}

impl Arrivals {
    pub fn new(now: Instant) -> Self {
        Self {
            last_tick: now,
            pause: None,
        }
    }

    /// Records that the server runs. Returns the earliest arrival of a request that it reads `now`.
    pub fn tick(&mut self, now: Instant) -> Instant {
        let previous = std::mem::replace(&mut self.last_tick, now);
        if now - previous >= PAUSE_MIN {
            self.pause = Some((self.pause.map_or(previous, |(began, _)| began), now));
        }
        (self.pause).take_if(|(_, ended)| now - *ended >= BACKLOG_READ_MAX);
        self.pause.map_or(now, |(began, _)| began)
    }
}

/// Keeps idle time from looking like a pause.
pub(super) async fn tick_loop(arrivals: Arc<Mutex<Arrivals>>) {
    loop {
        tokio::time::sleep(PAUSE_MIN / 2).await;
        lock(&arrivals).tick(Instant::now());
    }
}

/// Refuses a request that can delete records if it has `waited` too long.
pub(super) fn check_wait(request: &ApiRequest, waited: Duration) -> Result<(), ApiError> {
    if waited >= WAIT_MAX && request.can_delete_records() {
        return Err(ApiError::unavailable(
            "this node was paused or busy, and the request may be outdated, so nothing was \
             changed; try again",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Method;

    #[test]
    fn a_request_that_is_read_just_after_pauses_counts_from_the_first() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut arrivals = Arrivals::new(start);

        let reads = [500, 60_000, 60_100, 70_000, 70_700, 71_400, 72_000];
        let arrived = reads.map(|it| arrivals.tick(at(it)));

        assert_eq!(arrived, [500, 500, 500, 500, 500, 500, 72_000].map(at));
    }

    #[test]
    fn only_late_requests_that_can_delete_records_are_refused() {
        for (method, path, is_refused) in [
            (Method::Delete, "topics/t", true),
            (Method::Post, "topics/t/empty", true),
            (Method::Post, "topics/t/configs", true),
            (Method::Post, "topics/t/records", false),
            (Method::Get, "topics/t", false),
        ] {
            let request = ApiRequest {
                method,
                path: path.split('/').map(str::to_owned).collect(),
                ..ApiRequest::default()
            };

            assert_eq!(check_wait(&request, WAIT_MAX / 2), Ok(()));
            assert_eq!(check_wait(&request, WAIT_MAX).is_err(), is_refused);
        }
    }
}
