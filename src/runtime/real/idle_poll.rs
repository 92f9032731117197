//! Adaptive busy polling: decides whether an idle core spins before it sleeps.
//!
//! A wake-up takes tens of microseconds, and a single produce needs two: for the request and for
//! the disk completion. Spinning saves that time, but uses CPU that local clients or kernel workers
//! may need. So a core spins only if most recent waits were shorter than the spin limit and no
//! other thread wanted the CPU. An idle broker has long waits, and sleeps at once.
//!
//! A spinning core yields. A kernel worker returns the CPU within microseconds, but a CPU-bound
//! thread keeps it until the next scheduler tick (4 ms), whereas a sleeping core would preempt it
//! on waking. So after such a loss the core does not spin for 1,000 times as long.
//!
//! `benches/produce_path.rs` on 2 Intel Xeon cores: with one batch in flight, the p50 is 1.5 to 1.6
//! times a raw flushed write with 100 us of spinning, and 1.7 without. CPU cost at full load is
//! unchanged at 0.64 to 0.74 s/GB; unconditional spinning cost 0.80 to 0.87.

use thalweg_base::{Span, Ticks};

/// The kind of event that a core waits for. Each has its own score, since a device responds within
/// tens of microseconds regardless of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Small writes in flight, or any earlier event.
    Device,
    /// Reads and large writes, for which kernel workers need the CPU.
    Workers,
    /// Clients and other cores.
    Others,
}

/// The maximum score. A short wait adds one and a long wait subtracts one; from 4 on the core
/// spins.
const SCORE_MAX: u8 = 7;
const SCORE_TO_SPIN: u8 = 4;

/// The longest that a kernel worker is assumed to keep the CPU.
const WORKER_MAX: Span = Span::micros(200);

/// How long spinning is disabled, as a multiple of the CPU time lost to another thread.
const BACKOFF_FACTOR: u64 = 1_000;

#[derive(Debug)]
pub(super) struct IdlePoll {
    spin_max: Span,
    device: u8,
    others: u8,
    /// The time until which spinning is disabled.
    sleeps_until: Ticks,
}

impl IdlePoll {
    /// Creates a policy that spins for at most `spin_max`. Zero disables spinning.
    pub(super) fn new(spin_max: Span) -> Self {
        Self {
            spin_max,
            device: 0,
            others: 0,
            sleeps_until: Ticks(0),
        }
    }

    /// Returns how long to spin before sleeping.
    pub(super) fn span(&self, wait: Wait, now: Ticks) -> Span {
        if now < self.sleeps_until {
            return Span(0);
        }
        let score = match wait {
            Wait::Device => self.device,
            Wait::Others => self.others,
            Wait::Workers => 0,
        };
        if score >= SCORE_TO_SPIN {
            self.spin_max
        } else {
            Span(0)
        }
    }

    /// Records that another thread took the CPU for `lost` during a spin.
    pub(super) fn on_contention(&mut self, now: Ticks, lost: Span) {
        if lost > WORKER_MAX {
            self.sleeps_until = now + Span(lost.0 * BACKOFF_FACTOR);
        }
        self.device = self.device.saturating_sub(SCORE_TO_SPIN);
        self.others = self.others.saturating_sub(SCORE_TO_SPIN);
    }

    /// Updates the score with the duration of a finished wait.
    pub(super) fn learn(&mut self, wait: Wait, waited: Span) {
        let score = match wait {
            Wait::Device => &mut self.device,
            Wait::Others => &mut self.others,
            Wait::Workers => return,
        };
        *score = if waited <= self.spin_max {
            (*score + 1).min(SCORE_MAX)
        } else {
            score.saturating_sub(1)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Ticks = Ticks(1_000);
    const SPIN_MAX: Span = Span::micros(100);
    const SHORT: Span = Span::micros(40);
    const LONG: Span = Span::micros(900);

    fn learned(waits: &[(Wait, Span)]) -> IdlePoll {
        let mut policy = IdlePoll::new(SPIN_MAX);
        for (wait, span) in waits {
            policy.learn(*wait, *span);
        }
        policy
    }

    #[test]
    fn a_new_core_does_not_spin() {
        let policy = IdlePoll::new(SPIN_MAX);
        for wait in [Wait::Device, Wait::Workers, Wait::Others] {
            assert_eq!(policy.span(wait, NOW), Span(0));
        }
    }

    #[test]
    fn a_core_spins_after_short_waits_of_the_same_kind() {
        let policy = learned(&[(Wait::Others, SHORT); 4]);
        assert_eq!(policy.span(Wait::Others, NOW), SPIN_MAX);
        assert_eq!(policy.span(Wait::Device, NOW), Span(0));
    }

    #[test]
    fn a_core_spins_for_a_fast_device_despite_slow_clients() {
        let policy = learned(&[(Wait::Device, SHORT), (Wait::Others, LONG)].repeat(8));
        assert_eq!(policy.span(Wait::Device, NOW), SPIN_MAX);
        assert_eq!(policy.span(Wait::Others, NOW), Span(0));
    }

    #[test]
    fn only_repeated_long_waits_stop_the_spinning() {
        let mut policy = learned(&[(Wait::Device, SHORT); 20]);
        policy.learn(Wait::Device, LONG);
        assert_eq!(policy.span(Wait::Device, NOW), SPIN_MAX);
        for _ in 0..3 {
            policy.learn(Wait::Device, LONG);
        }
        assert_eq!(policy.span(Wait::Device, NOW), Span(0));
    }

    #[test]
    fn brief_contention_pauses_the_spinning() {
        let mut policy = learned(&[(Wait::Device, SHORT), (Wait::Others, SHORT)].repeat(20));
        policy.on_contention(NOW, Span::micros(20));
        assert_eq!(policy.span(Wait::Device, NOW), Span(0));
        assert_eq!(policy.span(Wait::Others, NOW), Span(0));
        policy.learn(Wait::Device, SHORT);
        assert_eq!(policy.span(Wait::Device, NOW), SPIN_MAX);
    }

    #[test]
    fn long_contention_disables_spinning_for_seconds() {
        let mut policy = learned(&[(Wait::Others, SHORT); 20]);
        policy.on_contention(NOW, Span::millis(4));
        for _ in 0..20 {
            policy.learn(Wait::Others, SHORT);
        }
        let resumed = NOW + Span::seconds(4);
        assert_eq!(policy.span(Wait::Others, Ticks(resumed.0 - 1)), Span(0));
        assert_eq!(policy.span(Wait::Others, resumed), SPIN_MAX);
    }

    #[test]
    fn a_core_never_spins_for_workers_or_with_a_limit_of_zero() {
        let policy = learned(&[(Wait::Workers, SHORT); 20]);
        assert_eq!(policy.span(Wait::Workers, NOW), Span(0));
        let mut never = IdlePoll::new(Span(0));
        for _ in 0..20 {
            never.learn(Wait::Device, SHORT);
        }
        assert_eq!(never.span(Wait::Device, NOW), Span(0));
    }
}
