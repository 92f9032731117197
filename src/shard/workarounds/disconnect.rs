//! Closes connections of librdkafka, which then sends a Metadata request.
//!
//! librdkafka waits for a silent broker until `socket.timeout.ms`, a minute by default. It retries
//! its requests elsewhere as soon as a Metadata response lacks that broker. So when a silent node
//! is fenced, every other node closes the connections of such clients once. No response lists a
//! fenced node, so it does not matter when the request arrives.
//!
//! A producer that is told that a dead node's partition has no leader asks again after 100 ms if it
//! had a request in flight, and otherwise only after a second. So it is disconnected unless it asks
//! again. A consumer is not: the connection could be its last, and a consumer that has lost all
//! brokers bootstraps again, during which it can deadlock (librdkafka issue 5476).

use std::collections::BTreeMap;

use crate::base::{Span, Ticks};
use crate::runtime::ConnectionId;

/// The live node with the lowest id disconnects first, and the others this much later. By then most
/// clients have asked one of the others, which then keeps their connection.
const STAGGER: Span = Span::millis(250);
/// A producer that asks again by itself does so after 80 to 120 ms.
const RETRY_WAIT: Span = Span::millis(130);
/// How long a connection may stay busy before it is closed anyway. It gets the responses to the
/// requests that were read; the client sends the others again.
const BUSY_WAIT_MAX: Span = Span::millis(100);
/// How often the scheduled connections are checked. There may be very many.
const CHECK_INTERVAL: Span = Span::millis(5);

/// Connections that are closed from a given time on, unless they send a Metadata request first.
#[derive(Debug, Default)]
pub struct Disconnects {
    due: BTreeMap<ConnectionId, Ticks>,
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
            self.due.entry(id).or_insert(due);
        }
        due
    }

    /// Schedules the connection of a producer that was told of a partition without a leader.
    pub fn schedule_after_death(&mut self, id: ConnectionId, now: Ticks) {
        self.due.insert(id, now + RETRY_WAIT);
    }

    pub fn is_scheduled(&self, id: ConnectionId) -> bool {
        self.due.contains_key(&id)
    }

    /// The client has been sent the current brokers and leaders.
    pub fn cancel(&mut self, id: ConnectionId) {
        self.due.remove(&id);
    }

    /// Removes and returns the connections that are to be closed now.
    pub fn take_due(
        &mut self,
        now: Ticks,
        is_busy: impl Fn(ConnectionId) -> bool,
    ) -> Vec<ConnectionId> {
        if self.due.is_empty() || now < self.check_at {
            return Vec::new();
        }
        self.check_at = now + CHECK_INTERVAL;
        let is_due = |id: &ConnectionId, due: &mut Ticks| {
            now >= *due + BUSY_WAIT_MAX || now >= *due && !is_busy(*id)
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
        let mut take = |now| disconnects.take_due(now, |id| id == busy);

        assert_eq!(take(Ticks(0)), []);
        assert_eq!(take(due), [idle]);
        assert_eq!(take(due + BUSY_WAIT_MAX), [busy]);
    }
}
