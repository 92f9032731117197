//! The retention clock, which protects records against wall clock jumps.
//!
//! An erroneous forward jump would delete recent records. So while the wall clock is ahead of the
//! time that can have elapsed, retention uses the elapsed time, until the new time has been
//! confirmed for up to a minute. Most errors are corrected by then. Confirmation comes from:
//!
//! - **The kernel**, if it reports the clock as synchronised. A manually set clock is not, until a
//!   time server confirms it.
//! - **Producers**, if their new records have timestamps near the wall clock. A remote producer has
//!   its own clock, which is unlikely to have the same error. A local one proves less: only that
//!   the data uses this clock, by which the old records are old. So a single batch near the
//!   previously trusted time overrides them all. After a restart, one batch and 30 seconds suffice,
//!   since downtime explains the jump. While the process runs, the monotonic clock contradicts the
//!   jump, so several batches are needed.
//! - **Peers** whose clocks agree.

use thalweg_base::{Now, Span, Ticks, WallMs};

/// The most that each restart may advance the retention clock without confirmation.
const RESTART_ALLOWANCE_MS: i64 = 10 * 60 * 1_000;
/// The tolerance for matching a batch's timestamp to a clock. Batches may be sent with some delay.
const NEAR_MS: i64 = 5 * 60 * 1_000;
/// The tolerance for rounding and leap seconds, which need no confirmation.
const SLIGHT_MS: i64 = 1_000;
/// The change against the monotonic clock that counts as another jump.
const STEADY_MS: i64 = 60 * 1_000;
/// How long a wall clock jump must be confirmed before it is trusted.
const CONFIRMATION: Span = Span::seconds(60);
/// How long producers must confirm a jump that was already present at startup.
const CONFIRMATION_AT_START: Span = Span::seconds(30);
/// The number of checks in which producers must confirm a jump that happened at runtime.
const CONFIRMATIONS_MIN: u32 = 3;
/// The delay after which an unconfirmed jump is reported.
const REPORT_DELAY: Span = Span::seconds(300);

/// A wall clock for retention that does not follow unconfirmed forward jumps. It is capped at the
/// last persisted time, plus the monotonic time since, plus ten minutes per restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionClock {
    /// A wall time that had certainly been reached at `anchored`.
    reached: WallMs,
    anchored: Ticks,
    /// How far the wall clock may be ahead without needing confirmation.
    allowance_ms: i64,
    jump: Option<SuspectJump>,
    /// Whether `reached` comes from the wall clock at the first start, which nothing has checked.
    is_assumed: bool,
}

/// A reading of the retention clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionTime {
    pub at: WallMs,
    /// How far the wall clock is ahead of `at`, in milliseconds. More than ten minutes is a jump,
    /// which delays retention until it is confirmed or the operator accepts it.
    pub held_back_ms: i64,
    pub ticks: Ticks,
}

/// Evidence about the wall clock's correctness, gathered since the last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockEvidence {
    /// Whether the kernel reports the clock as synchronised.
    pub kernel: bool,
    pub producers: ProducerEvidence,
    /// Whether the clocks of other nodes agree with the wall clock. The broker never sets this yet.
    pub peers: bool,
}

/// Evidence about the wall clock from the timestamps of new batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerEvidence {
    /// Whether a batch's timestamp was near the wall clock.
    pub agrees: bool,
    /// Whether a batch's timestamp was near the previously trusted time instead.
    pub disagrees: bool,
}

/// An event from checking the wall clock, for the caller to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockEvent {
    /// The wall clock is trusted again, for the given reason. The caller must persist the time, so
    /// that every shard follows.
    Believed {
        ahead_ms: i64,
        because: &'static str,
    },
    /// The wall clock has jumped forward without confirmation. Reported once per jump.
    Jumped { ahead_ms: i64 },
}

/// A wall clock offset that elapsed time does not explain and that is not yet confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SuspectJump {
    ahead_ms: i64,
    since: Ticks,
    /// Whether the jump was already present at startup.
    from_start: bool,
    /// When producers first agreed with the wall clock, and in how many checks they have.
    agreed: Option<Ticks>,
    confirmations: u32,
    reported: bool,
}

/// A sampler of new batches' timestamps, active while a jump is unconfirmed. `heard` holds the
/// result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampSampler {
    ahead_ms: i64,
    pub heard: ProducerEvidence,
}

impl TimestampSampler {
    /// Records the largest timestamp of a new batch.
    pub fn observe(&mut self, time: i64, wall: WallMs) {
        let near = |clock: i64| clock.saturating_sub(time).saturating_abs() < NEAR_MS;
        if near(wall.0) {
            self.heard.agrees = true;
        } else if near(wall.0.saturating_sub(self.ahead_ms)) {
            self.heard.disagrees = true;
        }
    }
}

impl RetentionClock {
    /// Creates the clock at startup. `persisted` is the last durable reading, or `None` on the
    /// first start. `accepted` is the wall time that the operator confirmed with `thalweg doctor
    /// --accept-clock`, which counts as persisted.
    pub fn started(persisted: Option<WallMs>, accepted: Option<WallMs>, now: Now) -> Self {
        let reached = persisted.map(|at| at.max(accepted.unwrap_or(at)));
        let mut clock = Self {
            reached: reached.unwrap_or(now.wall),
            anchored: now.ticks,
            allowance_ms: reached.map_or(0, |_| RESTART_ALLOWANCE_MS),
            jump: None,
            is_assumed: reached.is_none(),
        };
        clock.detect_jump(now);
        if let Some(jump) = &mut clock.jump {
            jump.from_start = true;
        }
        clock
    }

    pub fn read(&self, now: Now) -> RetentionTime {
        let latest = self.reached(now.ticks).0.saturating_add(self.allowance_ms);
        RetentionTime {
            at: WallMs(now.wall.0.min(latest)),
            held_back_ms: now.wall.0.saturating_sub(latest).max(0),
            ticks: now.ticks,
        }
    }

    /// Returns the time that has certainly been reached, for persisting. It does not follow the
    /// wall clock backwards, or that clock's correction would look like a jump.
    pub fn reached(&self, now: Ticks) -> WallMs {
        let Span(run_nanos) = now.since(self.anchored);
        let run_ms = (run_nanos / 1_000_000) as i64;
        WallMs(self.reached.0.saturating_add(run_ms))
    }

    /// Returns a sampler for batch timestamps if a jump is unconfirmed.
    pub fn sampler(&self) -> Option<TimestampSampler> {
        self.jump.map(|jump| TimestampSampler {
            ahead_ms: jump.ahead_ms,
            heard: ProducerEvidence::default(),
        })
    }

    /// Checks the wall clock against the evidence gathered since the last call. Call every few
    /// seconds.
    pub fn check(&mut self, now: Now, evidence: &ClockEvidence) -> Option<ClockEvent> {
        self.detect_jump(now);
        let jump = self.jump.as_mut()?;
        let ahead_ms = jump.ahead_ms;
        if let Some(because) = jump.confirm(now.ticks, evidence) {
            self.is_assumed = false;
            self.trust(now);
            return Some(ClockEvent::Believed { ahead_ms, because });
        }
        let is_due = now.ticks.since(jump.since) >= REPORT_DELAY && !jump.reported;
        if is_due && ahead_ms > RESTART_ALLOWANCE_MS {
            jump.reported = true;
            return Some(ClockEvent::Jumped { ahead_ms });
        }
        None
    }

    /// Applies a newly persisted time, which shows whether another shard now trusts the wall clock.
    pub fn noted(&mut self, at: WallMs, now: Now) -> Option<ClockEvent> {
        let lead_ms = self.reached(now.ticks).0.saturating_sub(at.0);
        if self.is_assumed && lead_ms > RESTART_ALLOWANCE_MS {
            // The founders' clocks differ. The next check treats the later time as a jump.
            (self.reached, self.anchored, self.jump) = (at, now.ticks, None);
            return None;
        }
        let ahead_ms = self.jump?.ahead_ms;
        let from = |clock: WallMs| clock.0.saturating_sub(at.0).saturating_abs();
        if from(now.wall) >= from(self.reached(now.ticks)) {
            return None;
        }
        if now.wall.0.saturating_sub(at.0) >= NEAR_MS {
            // Another node has confirmed its own wall clock, and the local one is ahead of that.
            (self.reached, self.anchored) = (at, now.ticks);
            return None;
        }
        self.trust(now);
        let because = "another shard has confirmed it";
        Some(ClockEvent::Believed { ahead_ms, because })
    }

    /// Compares the wall clock with the elapsed monotonic time.
    fn detect_jump(&mut self, now: Now) {
        let ahead_ms = now.wall.0.saturating_sub(self.reached(now.ticks).0);
        if (1..=self.allowance_ms).contains(&ahead_ms) {
            self.allowance_ms -= ahead_ms;
            self.trust(now);
        } else if (-RESTART_ALLOWANCE_MS..=self.allowance_ms + SLIGHT_MS).contains(&ahead_ms) {
            self.jump = None;
        } else {
            let is_same = |jump: &SuspectJump| {
                jump.ahead_ms.saturating_sub(ahead_ms).saturating_abs() < STEADY_MS
            };
            let known = self.jump.filter(is_same);
            self.jump = Some(known.unwrap_or(SuspectJump::new(ahead_ms, now.ticks)));
        }
    }

    fn trust(&mut self, now: Now) {
        (self.reached, self.anchored) = (now.wall, now.ticks);
        self.jump = None;
    }
}

impl SuspectJump {
    fn new(ahead_ms: i64, since: Ticks) -> Self {
        Self {
            ahead_ms,
            since,
            from_start: false,
            agreed: None,
            confirmations: 0,
            reported: false,
        }
    }

    /// Adds new evidence, and returns the reason to trust the wall clock if there now is one.
    fn confirm(&mut self, now: Ticks, evidence: &ClockEvidence) -> Option<&'static str> {
        if evidence.producers.disagrees {
            (self.agreed, self.confirmations) = (None, 0);
        } else if evidence.producers.agrees {
            self.agreed.get_or_insert(now);
            self.confirmations += 1;
        }
        let is_long = |since: Ticks| now.since(since) >= CONFIRMATION;
        if evidence.kernel && is_long(self.since) {
            return Some("the kernel calls it synchronised");
        }
        if evidence.peers && is_long(self.since) {
            return Some("the clocks of other nodes agree with it");
        }
        let first = self.agreed?;
        let agreed = if self.from_start {
            now.since(first) >= CONFIRMATION_AT_START
        } else {
            // The last of several confirmations must come a minute after the first.
            evidence.producers.agrees && self.confirmations >= CONFIRMATIONS_MIN && is_long(first)
        };
        agreed.then_some("producers write records with times near it")
    }
}

impl RetentionTime {
    /// Returns whether the wall clock has jumped by more than restarts and drift explain.
    pub fn is_jump(&self) -> bool {
        self.held_back_ms > RESTART_ALLOWANCE_MS
    }
}

#[cfg(test)]
mod tests;
