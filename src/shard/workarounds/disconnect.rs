//! Closes connections of librdkafka, which then sends a Metadata request.
//!
//! librdkafka waits for a silent broker until `socket.timeout.ms`, a minute by default. It retries
//! its requests elsewhere as soon as a Metadata response lacks that broker. So when a silent node
//! is fenced, every other node closes the connections of such clients once. No response lists a
//! fenced node, so it does not matter when the request arrives.
//!
//! After losing an idle connection, librdkafka asks one broker at random, which may be the silent
//! one. After losing a Produce request, it asks until it gets a response. So a connection in use
//! is closed at its next Produce request, which is not appended and which the client retries.
//!
//! A producer that is told that a dead node's partition has no leader asks again after 100 ms if it
//! had a request in flight, and otherwise only after a second. So it is disconnected unless it asks
//! again. A consumer is not: the connection could be its last, and a consumer that has lost all
//! brokers bootstraps again, during which it can deadlock (librdkafka issue 5476).

use std::collections::BTreeMap;

use thalweg_base::{Span, Ticks};
use thalweg_runtime::ConnectionId;

/// The live node with the lowest id disconnects first, and the others this much later. By then most
/// clients have asked one of the others, which then keeps their connection.
const STAGGER: Span = Span::millis(250);
/// A producer that asks again by itself does so after 80 to 120 ms.
const RETRY_WAIT: Span = Span::millis(130);
/// How long a connection may stay busy before it is closed anyway. It gets the responses to the
/// requests that were read; the client sends the others again.
const BUSY_WAIT_MAX: Span = Span::millis(100);
/// A connection is in use for this long after a request, and waits this long for a Produce.
const PRODUCE_WAIT: Span = Span::millis(500);
/// How often the scheduled connections are checked. There may be very many.
const CHECK_INTERVAL: Span = Span::millis(5);

/// The activity of a connection that is scheduled for a disconnect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    /// Whether a request other than a waiting fetch is in flight.
    pub is_busy: bool,
    /// The time of the last send or receive, or `None` for a consumer's connection.
    pub last_active: Option<Ticks>,
}

#[derive(Clone, Copy, Debug)]
struct Scheduled {
    due: Ticks,
    is_after_silence: bool,
}

/// Connections that are closed from a given time on, unless they send a Metadata request first.
#[derive(Debug, Default)]
pub struct Disconnects {
    due: BTreeMap<ConnectionId, Scheduled>,
    check_at: Ticks,
}

impl Disconnects {
    /// Schedules these connections, and returns when they are due. `is_first`: this is the live
    /// node with the lowest id.
    pub fn schedule_after_silence(
        &mut self,
        ids: Vec<ConnectionId>,
        is_first: bool,
        now: Ticks,
    ) -> Ticks {
        let due = if is_first { now } else { now + STAGGER };
        for id in ids {
            self.due.entry(id).or_insert(Scheduled {
                due,
                is_after_silence: true,
            });
        }
        due
    }

    /// Schedules the connection of a producer that was told of a partition without a leader.
    pub fn schedule_after_death(&mut self, id: ConnectionId, now: Ticks) {
        let scheduled = Scheduled {
            due: now + RETRY_WAIT,
            is_after_silence: false,
        };
        self.due.insert(id, scheduled);
    }

    pub fn is_scheduled(&self, id: ConnectionId) -> bool {
        self.due.contains_key(&id)
    }

    /// Cancels a scheduled disconnect, once the client has been sent current metadata.
    pub fn cancel(&mut self, id: ConnectionId) {
        self.due.remove(&id);
    }

    /// Returns whether the connection is to be closed in place of the Produce that it has sent.
    #[inline]
    pub fn is_due_at_produce(&self, id: ConnectionId, now: Ticks) -> bool {
        let scheduled = self.due.get(&id);
        scheduled.is_some_and(|it| it.is_after_silence && now >= it.due)
    }

    /// Removes and returns the connections that are to be closed now.
    pub fn take_due(
        &mut self,
        now: Ticks,
        activity: impl Fn(ConnectionId) -> Activity,
    ) -> Vec<ConnectionId> {
        if self.due.is_empty() || now < self.check_at {
            return Vec::new();
        }
        self.check_at = now + CHECK_INTERVAL;
        let is_due = |id: &ConnectionId, scheduled: &mut Scheduled| {
            let activity = activity(*id);
            let is_in_use = activity
                .last_active
                .is_some_and(|at| now < at + PRODUCE_WAIT);
            let wait = if scheduled.is_after_silence && is_in_use {
                PRODUCE_WAIT
            } else if activity.is_busy {
                BUSY_WAIT_MAX
            } else {
                Span(0)
            };
            now >= scheduled.due + wait
        };
        self.due.extract_if(.., is_due).map(|(id, _)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_is_never_idle_is_closed_a_little_later() {
        let [idle, busy] = [ConnectionId(1), ConnectionId(2)];
        let mut disconnects = Disconnects::default();
        let due = disconnects.schedule_after_silence(vec![idle, busy], false, Ticks(0));
        let activity = |id| Activity {
            is_busy: id == busy,
            last_active: None,
        };
        let mut take = |now| disconnects.take_due(now, activity);

        assert_eq!(take(Ticks(0)), []);
        assert_eq!(take(due), [idle]);
        assert_eq!(take(due + BUSY_WAIT_MAX), [busy]);
    }
}
