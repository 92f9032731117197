//! The wake-up timer of a coordinator.

use crate::timers::Timer;
use crate::turn::Turn;
use thalweg_base::Ticks;

/// A coordinator's next wake-up time. Shard timers cannot be cancelled, so one that was superseded
/// by an earlier timer still fires.
#[derive(Debug)]
pub struct Alarm {
    timer: Timer,
    at: Option<Ticks>,
}

impl Alarm {
    pub fn new(timer: Timer) -> Self {
        Self { timer, at: None }
    }

    /// Schedules a wake-up at `at`, unless it is `None` or an earlier one is scheduled.
    pub fn set(&mut self, at: Option<Ticks>, turn: &mut Turn) {
        let is_earlier = |at: &Ticks| self.at.is_none_or(|armed| *at < armed);
        if let Some(at) = at.filter(is_earlier) {
            self.at = Some(at);
            turn.timers.set(at, self.timer);
        }
    }

    /// Clears the wake-up and returns true if it is due. Returns false for a superseded timer.
    pub fn take_due(&mut self, now: Ticks) -> bool {
        self.at.take_if(|at| *at <= now).is_some()
    }
}
