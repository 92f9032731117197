//! Finds the shards whose core does not run its event loop, from the turn counters that the cores
//! keep anyway.

use std::fmt;

use thalweg_base::{Span, Ticks};

/// How long a woken core may go without a turn. It is half of the time after which the watchdog
/// aborts a cluster node, so that health checks show the stall first.
const STALL_MAX: Span = Span(thalweg_base::liveness::CORE_STALL_MAX.0 / 2);

/// What the checks so far have seen of each shard.
#[derive(Default)]
pub(super) struct Liveness {
    /// Wakes all cores. `None` until their event loops have started.
    wake: Option<Box<dyn Fn() + Send>>,
    shards: Vec<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    turns: u64,
    /// When the core was woken, if it has had no turn since.
    woken_at: Option<Ticks>,
}

impl fmt::Debug for Liveness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Liveness").finish_non_exhaustive()
    }
}

impl Liveness {
    pub(super) fn start(&mut self, shards: usize, wake: Box<dyn Fn() + Send>) {
        self.wake = Some(wake);
        self.shards = vec![Progress::default(); shards];
    }

    /// Returns how long the shard at `index` has been stalled, given its number of `turns`. An idle
    /// core has no turns either, so the time counts from the check that wakes it.
    pub(super) fn check(&mut self, index: usize, turns: u64, now: Ticks) -> Option<Span> {
        let (wake, progress) = (self.wake.as_ref()?, self.shards.get_mut(index)?);
        if progress.turns != turns {
            (progress.turns, progress.woken_at) = (turns, None);
            return None;
        }
        wake();
        let stalled = now.since(*progress.woken_at.get_or_insert(now));
        (stalled >= STALL_MAX).then_some(stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_stalled_only_if_it_has_no_turn_long_after_it_was_woken() {
        let at = |seconds| Ticks(1) + Span::seconds(seconds);
        let mut liveness = Liveness::default();
        assert_eq!(liveness.check(0, 0, at(0)), None);
        assert_eq!(liveness.check(0, 0, at(60)), None, "it still recovers");
        liveness.start(1, Box::new(|| {}));

        assert_eq!(liveness.check(0, 5, at(100)), None);
        assert_eq!(liveness.check(0, 5, at(200)), None, "it may be idle");
        assert_eq!(liveness.check(0, 5, at(209)), None);
        assert_eq!(liveness.check(0, 5, at(210)), Some(Span::seconds(10)));
        assert_eq!(liveness.check(0, 6, at(211)), None);
    }
}
