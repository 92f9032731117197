//! Detects whether a shard's storage is offline, in which case it hands off its leaderships.
//!
//! A fault is reported immediately. A recovery is reported only after a fault-free period, which
//! doubles after each premature recovery, to prevent flapping.
//!
//! After a recovery, the journal catches up in large writes, which take seconds on a narrow disk.
//! If that counted as hung, the disk would be idle for ever longer periods, and never catch up.

use thalweg_base::liveness::STALLED_TICKS_MAX;
use thalweg_base::{Span, Ticks, is_planted};
use thalweg_journal::{Journal, Sequence};

/// The fault-free time before storage is back online. It doubles after each premature recovery.
const RECOVERY_WAIT_MIN: Span = Span::seconds(1);
const RECOVERY_WAIT_MAX: Span = Span::seconds(60);
/// Ticks without write progress, about 30 s, after which a disk that only catches up is hung.
const CATCH_UP_TICKS_MAX: u32 = 20 * STALLED_TICKS_MAX;

/// The reason why a journal accepts no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageFault {
    /// The journal has failed, and stays offline until the process restarts.
    Failed,
    Full,
    /// The disk completes no I/O.
    Hung,
}

/// A sample of a journal's state, as input to the health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalSample {
    pub has_failed: bool,
    pub is_full: bool,
    /// The last write group that was written.
    pub written: Sequence,
    /// Whether staged write groups are waiting to be written.
    pub owes: bool,
    pub lag: Lag,
}

/// Where other replicas have written more than this journal, which shows that a stall is local.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// A follower has written more of a set that this shard leads.
    pub as_leader: bool,
    /// This shard follows a set outside its ISR.
    pub as_follower: bool,
    pub in_metadata: bool,
}

impl JournalSample {
    pub fn of(journal: &Journal, lag: Lag) -> Self {
        Self {
            has_failed: journal.failure().is_some(),
            is_full: journal.is_full(),
            written: journal.written(),
            owes: journal.newest_staged() > journal.written(),
            lag,
        }
    }
}

/// The health monitor of one journal.
#[derive(Debug)]
pub struct Health {
    fault: Option<StorageFault>,
    /// The time at which the fault cleared, while the recovery is not yet reported.
    healthy_since: Option<Ticks>,
    /// The time of the last reported recovery.
    recovered: Option<Ticks>,
    /// The fault-free time that the next recovery requires.
    wait: Span,
    written: Sequence,
    stalled_ticks: u32,
    /// Whether the shard has been outside an ISR ever since the last recovery.
    is_catching_up: bool,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            fault: None,
            healthy_since: None,
            recovered: None,
            wait: RECOVERY_WAIT_MIN,
            written: Sequence(0),
            stalled_ticks: 0,
            is_catching_up: false,
        }
    }
}

impl Health {
    /// Returns the fault to report to the controller, or `None` if the storage is online.
    pub fn fault(&self) -> Option<StorageFault> {
        self.fault
    }

    /// Updates the health from a new sample. Called several times per second.
    pub fn tick(&mut self, sample: JournalSample, now: Ticks) {
        let is_stalled = sample.owes && sample.written == self.written;
        self.stalled_ticks = if is_stalled {
            self.stalled_ticks + 1
        } else {
            0
        };
        self.written = sample.written;
        self.is_catching_up &= sample.lag.as_follower && self.fault.is_none();
        let Some(found) = self.detect_fault(sample) else {
            return self.on_healthy(now);
        };
        if self.fault.is_none() {
            self.on_fault(now);
        }
        self.fault = Some(found);
        self.healthy_since = None;
    }

    fn detect_fault(&self, sample: JournalSample) -> Option<StorageFault> {
        // A disk is hung if it stalls while other replicas progress. A shard that is already
        // offline has left its ISRs, and has no replicas to compare with.
        let is_local = sample.lag != Lag::default() || self.fault.is_some();
        let ticks_max = match self.is_catching_up && !sample.lag.as_leader {
            true => CATCH_UP_TICKS_MAX,
            false => STALLED_TICKS_MAX,
        };
        match sample {
            JournalSample {
                has_failed: true, ..
            } => Some(StorageFault::Failed),
            JournalSample { is_full: true, .. } => Some(StorageFault::Full),
            _ if self.stalled_ticks >= ticks_max && is_local => Some(StorageFault::Hung),
            _ => None,
        }
    }

    fn on_fault(&mut self, now: Ticks) {
        let lasted = self.recovered.map(|since| now.since(since));
        self.wait = match lasted {
            Some(lasted) if lasted < RECOVERY_WAIT_MAX => {
                Span((2 * self.wait.0).min(RECOVERY_WAIT_MAX.0))
            }
            _ => RECOVERY_WAIT_MIN,
        };
    }

    fn on_healthy(&mut self, now: Ticks) {
        if self.fault.is_none() {
            return;
        }
        let since = *self.healthy_since.get_or_insert(now);
        if now.since(since) >= self.wait {
            self.fault = None;
            self.healthy_since = None;
            self.recovered = Some(now);
            self.is_catching_up = !is_planted("a long write of a catch-up is a hung disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Span = Span::millis(50);

    struct Fixture {
        health: Health,
        now: Ticks,
    }

    impl Fixture {
        fn new() -> Self {
            Self {
                health: Health::default(),
                now: Ticks(0),
            }
        }

        /// Ticks with the same sample until the health changes, and returns the elapsed time.
        /// Returns `None` if it does not change within two minutes.
        fn changes_after(&mut self, sample: JournalSample) -> Option<Span> {
            let (before, since) = (self.health.fault(), self.now);
            while self.now.since(since) < Span::seconds(120) {
                self.health.tick(sample, self.now);
                if self.health.fault() != before {
                    return Some(self.now.since(since));
                }
                self.now = self.now + TICK;
            }
            None
        }
    }

    const FULL: JournalSample = JournalSample {
        is_full: true,
        has_failed: false,
        written: Sequence(5),
        owes: false,
        lag: Lag {
            as_leader: false,
            as_follower: false,
            in_metadata: false,
        },
    };
    const HEALTHY: JournalSample = JournalSample {
        is_full: false,
        ..FULL
    };
    /// A journal with pending writes that other replicas have completed.
    const HUNG: JournalSample = JournalSample {
        owes: true,
        lag: Lag {
            as_follower: true,
            ..HEALTHY.lag
        },
        ..HEALTHY
    };

    #[test]
    fn a_full_disk_is_reported_immediately_and_the_recovery_wait_doubles() {
        let mut fixture = Fixture::new();
        let mut waits = Vec::new();
        for _ in 0..8 {
            assert_eq!(fixture.changes_after(FULL), Some(Span(0)));
            assert_eq!(fixture.health.fault(), Some(StorageFault::Full));
            waits.extend(fixture.changes_after(HEALTHY));
        }

        let expected = [1, 2, 4, 8, 16, 32, 60, 60];
        assert_eq!(waits, expected.map(Span::seconds));
    }

    #[test]
    fn the_recovery_wait_resets_after_a_healthy_minute() {
        let mut fixture = Fixture::new();
        for _ in 0..3 {
            fixture.changes_after(FULL);
            fixture.changes_after(HEALTHY);
        }

        assert_eq!(fixture.changes_after(HEALTHY), None, "two minutes pass");
        fixture.changes_after(FULL);

        assert_eq!(fixture.changes_after(HEALTHY), Some(RECOVERY_WAIT_MIN));
    }

    #[test]
    fn a_stalled_disk_counts_as_hung_after_1500_ms_if_other_replicas_progress() {
        let mut fixture = Fixture::new();
        let alone = JournalSample {
            lag: Lag::default(),
            ..HUNG
        };
        assert_eq!(
            fixture.changes_after(alone),
            None,
            "all replicas are stalled"
        );

        let mut fixture = Fixture::new();
        fixture.health.tick(HUNG, fixture.now);
        let after = fixture.changes_after(HUNG);
        assert_eq!(after, Some(Span::millis(50 * 29)));
        assert_eq!(fixture.health.fault(), Some(StorageFault::Hung));

        assert_eq!(fixture.changes_after(alone), None, "the disk is still hung");
        let moves = JournalSample {
            written: Sequence(6),
            ..HEALTHY
        };
        assert_eq!(fixture.changes_after(moves), Some(RECOVERY_WAIT_MIN));
    }

    #[test]
    fn a_recovered_disk_may_stall_for_longer_until_it_has_caught_up_or_delays_a_leader() {
        let hung_after = |between: JournalSample, as_leader: bool| {
            let (mut fixture, mut stalled) = (Fixture::new(), HUNG);
            fixture.changes_after(FULL);
            fixture.changes_after(HEALTHY);
            fixture.health.tick(between, fixture.now);
            stalled.lag.as_leader = as_leader;
            let after = fixture.changes_after(stalled).expect("it is hung");
            (after.0 + TICK.0) / Span::millis(1).0
        };
        let catching_up = JournalSample {
            owes: false,
            ..HUNG
        };

        assert_eq!(hung_after(catching_up, false), 30_000);
        assert_eq!(hung_after(catching_up, true), 1_500);
        assert_eq!(hung_after(HEALTHY, false), 1_500);
    }

    #[test]
    fn a_failed_journal_never_recovers() {
        let mut fixture = Fixture::new();
        let failed = JournalSample {
            has_failed: true,
            ..HEALTHY
        };

        fixture.changes_after(failed);

        assert_eq!(fixture.changes_after(failed), None);
        assert_eq!(fixture.health.fault(), Some(StorageFault::Failed));
    }
}
