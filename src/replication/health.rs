//! Detects whether a shard's storage is offline, in which case it hands off its leaderships.
//!
//! A fault is reported immediately. A recovery is reported only after a fault-free period, which
//! doubles after each premature recovery, to prevent flapping.

use thalweg_base::liveness::STALLED_TICKS_MAX;
use thalweg_base::{Span, Ticks};
use thalweg_journal::{Journal, Sequence};

/// The fault-free time before storage is back online. It doubles after each premature recovery.
const RECOVERY_WAIT_MIN: Span = Span::seconds(1);
const RECOVERY_WAIT_MAX: Span = Span::seconds(60);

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
    /// Whether other replicas have written more, which shows that a stall is local.
    pub is_behind: bool,
}

impl JournalSample {
    pub fn of(journal: &Journal, is_behind: bool) -> Self {
        Self {
            has_failed: journal.failure().is_some(),
            is_full: journal.is_full(),
            written: journal.written(),
            owes: journal.newest_staged() > journal.written(),
            is_behind,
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
        let is_local = sample.is_behind || self.fault.is_some();
        match sample {
            JournalSample {
                has_failed: true, ..
            } => Some(StorageFault::Failed),
            JournalSample { is_full: true, .. } => Some(StorageFault::Full),
            _ if self.stalled_ticks >= STALLED_TICKS_MAX && is_local => Some(StorageFault::Hung),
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
        is_behind: false,
    };
    const HEALTHY: JournalSample = JournalSample {
        is_full: false,
        ..FULL
    };
    /// A journal with pending writes that other replicas have completed.
    const HUNG: JournalSample = JournalSample {
        owes: true,
        is_behind: true,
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
            is_behind: false,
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
