//! The deadline of a client's command: it is decided soon after its request arrived, or never.
//!
//! All times are those of the monotonic clock of the node that received the request. `quorum_log`
//! enforces the deadline on the controller, without comparing the clocks of two nodes.
//!
//! The deadline does not exclude these delays:
//!
//! - As in Kafka, a quota or back-pressure delays a request before its deadline begins.
//! - A node cannot see how long a request took to reach it, a suspension of its machine that stops
//!   the monotonic clock, or a pause of its process that is shorter than `PAUSE_MAX`.
//! - If the majority fails, or its disks hang, between the controller's check and the commit, the
//!   change stays in the Raft log. It is committed when the majority returns, or else discarded.
//! - It covers the decision, and not the work that follows, such as a move.

use thalweg_base::liveness::PAUSE_MAX;
use thalweg_base::{Span, Ticks};

/// The longest time from a request to its decision. It outlasts the election of a controller, and
/// the restart of a single one.
pub const DECISION_WAIT_MAX: Span = Span::seconds(5);

/// The longest time from a request to its response, and the timeout of requests that have none.
/// Kafka's clients wait 30 s.
pub const RESPONSE_WAIT_MAX: Span = Span::seconds(20);

/// How long a process that was paused may need to read the requests that waited in its sockets.
const BACKLOG_READ_MAX: Span = Span::seconds(1);

/// When a client's request arrived, and how long it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    pub(crate) received: Ticks,
    /// The version of the node's metadata at that time. Later changes may be newer than the
    /// request.
    pub(crate) known_version: u64,
    timeout: Span,
}

impl Deadline {
    /// Creates the deadline of a request that arrived at the time `received`, when the node's
    /// metadata had the version `known_version`. `timeout` is limited to `RESPONSE_WAIT_MAX`.
    pub fn new(received: Ticks, known_version: u64, timeout: Span) -> Self {
        Self {
            received,
            known_version,
            timeout: timeout.min(RESPONSE_WAIT_MAX),
        }
    }

    /// Returns the time from which the command must not be decided any more. It leaves at least a
    /// quarter of the timeout for the commit and the response.
    pub fn decide_by(self) -> Ticks {
        self.received + Span(self.timeout.0 / 4 * 3).min(DECISION_WAIT_MAX)
    }

    /// Returns the time at which the client gets a response, even if the result is unknown.
    pub fn respond_by(self) -> Ticks {
        self.received + self.timeout
    }
}

/// Detects pauses of the process. A request that is read after one may have waited in its socket
/// since the pause began, and its client may have given up long ago.
#[derive(Clone, Debug, Default)]
pub struct Pauses {
    /// The time of the last turn, and the version of the metadata in it.
    last_turn: Option<(Ticks, u64)>,
    last_pause: Option<Pause>,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    began: Ticks,
    known_version: u64,
    ended: Ticks,
}

impl Pause {
    fn has_backlog_at(&self, time: Ticks) -> bool {
        time.since(self.ended) < BACKLOG_READ_MAX
    }
}

impl Pauses {
    /// Records a gap, before which the metadata version is not known. One of `PAUSE_MAX` is a
    /// pause.
    pub fn on_gap(&mut self, began: Ticks, ended: Ticks) {
        if ended.since(began) >= PAUSE_MAX {
            self.record(Pause {
                began,
                known_version: 0,
                ended,
            });
        }
    }

    /// Extends the last pause if its requests may still be unread, and otherwise replaces it.
    #[cold]
    fn record(&mut self, pause: Pause) {
        match &mut self.last_pause {
            Some(last) if last.has_backlog_at(pause.began) => last.ended = pause.ended,
            last => *last = Some(pause),
        }
    }

    /// Records a turn. A gap of `PAUSE_MAX` since the previous one is a pause.
    #[inline]
    pub fn on_turn(&mut self, now: Ticks, version: u64) {
        if let Some((began, known_version)) = self.last_turn.replace((now, version))
            && now.since(began) >= PAUSE_MAX
        {
            self.record(Pause {
                began,
                known_version,
                ended: now,
            });
        }
    }

    /// Returns the deadline, counted from the start of the last pause if that has just ended.
    pub fn backdated(&self, deadline: Deadline) -> Deadline {
        let has_just_ended = |it: &Pause| it.has_backlog_at(deadline.received);
        match self.last_pause.filter(has_just_ended) {
            Some(pause) => Deadline {
                received: deadline.received.min(pause.began),
                known_version: deadline.known_version.min(pause.known_version),
                timeout: deadline.timeout,
            },
            None => deadline,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Ticks {
        Ticks(0) + Span::millis(millis)
    }

    #[test]
    fn a_command_is_decided_early_enough_for_its_response() {
        let times = |timeout| {
            let deadline = Deadline::new(at(0), 1, Span::millis(timeout));
            (deadline.decide_by(), deadline.respond_by())
        };

        assert_eq!(times(400), (at(300), at(400)));
        assert_eq!(times(10_000), (at(5_000), at(10_000)));
        assert_eq!(times(3_600_000), (at(5_000), at(20_000)));
    }

    #[test]
    fn a_request_that_is_read_just_after_a_pause_counts_from_its_start() {
        let request = |millis, version| Deadline::new(at(millis), version, RESPONSE_WAIT_MAX);
        let mut pauses = Pauses::default();
        pauses.on_turn(at(100), 6);
        pauses.on_turn(at(200), 7);
        assert_eq!(pauses.backdated(request(200, 7)), request(200, 7));

        pauses.on_turn(at(60_000), 7);
        pauses.on_turn(at(60_010), 9);

        assert_eq!(pauses.backdated(request(60_010, 9)), request(200, 7));
        assert_eq!(pauses.backdated(request(61_000, 9)), request(61_000, 9));
    }
}
