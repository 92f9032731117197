//! The work between turns: publishing metrics, arming the timer, and sleeping when idle.

use super::core::Core;
use super::error::RunError;
use super::ring::Until;
use crate::machine::Machine;
use crate::system;
use thalweg_base::{Span, Ticks};

/// How often a working core publishes its CPU time, which takes a system call.
const BUSY_TIME_INTERVAL: Span = Span::millis(10);

impl<M: Machine> Core<M> {
    /// Publishes the shard metrics that are due, and returns when the next ones are.
    pub(super) fn publish_metrics(&mut self) -> Option<Ticks> {
        if !self.shards.iter().any(|shard| shard.metrics_stale) {
            return None;
        }
        let now = self.turn_began.unwrap_or_else(system::ticks);
        let mut next = None;
        for shard in self.shards.iter_mut().filter(|shard| shard.metrics_stale) {
            let Some(stats) = self.stats.of(shard.id) else {
                continue;
            };
            if stats.due_at() <= now {
                let now = system::ticks();
                let mut readings = Vec::new();
                shard.machine.readings(&mut readings);
                stats.publish(now, readings);
                stats.publish_durations(shard.machine.stage_durations());
                let report = |out: &mut _| shard.machine.take_activity(system::now(), out);
                shard.metrics_stale = stats.queue_activity(now, report);
            }
            next = Ticks::earliest([next, shard.metrics_stale.then(|| stats.due_at())]);
        }
        next
    }

    pub(super) fn set_timer(&mut self, metrics_at: Option<Ticks>) {
        let mut next = Ticks::earliest([self.acceptor.wake_at(), metrics_at]);
        for shard in &self.shards {
            next = Ticks::earliest([next, shard.wake_at]);
        }
        self.timer.set(&mut self.ring, next);
        // Small replies go out before the core may sleep or gather more.
        self.net.send_small(&mut self.ring, &mut self.inboxes);
    }

    /// Returns true if there is work to do without waiting.
    pub(super) fn is_busy(&self) -> bool {
        !self.inboxes.is_empty()
            || self.is_small_turn
            || self.net.is_ready()
            || self.acceptor.is_ready()
            || self.disks.has_immediate()
            || self.shards.iter().all(|shard| shard.stopped.is_some())
    }

    /// Sleeps in the ring until a disk, socket, timer or doorbell completion.
    pub(super) async fn sleep(&mut self) -> Result<(), RunError> {
        self.bell.mark_asleep();
        if self.take_envelopes() {
            // Submit the queued operations now, so that they do not wait for other work.
            self.ring.enter(Until::Submitted).await?
        } else {
            self.wait().await?
        }
        self.bell.mark_awake();
        Ok(())
    }

    /// Records the current turn's duration for all shards of the core, since all its work delayed
    /// each of them.
    pub(super) fn note_turn(&mut self, now: Ticks) {
        let Some(began) = self.turn_began.take() else {
            return;
        };
        for shard in &self.shards {
            if let Some(stats) = self.stats.of(shard.id) {
                stats.note_turn(now.since(began));
            }
        }
        if now >= self.busy_time_due_at {
            self.busy_time_due_at = now + BUSY_TIME_INTERVAL;
            let total = Span(system::thread_time().as_nanos() as u64);
            (self.shards.iter()).for_each(|shard| shard.busy_time.raise_to(total));
        }
    }

    /// Sleeps until a completion. Busy polling before that moved the median by less than 5 %, with
    /// shared cores and with a dedicated one.
    async fn wait(&mut self) -> Result<(), RunError> {
        self.note_turn(system::ticks());
        self.ring.enter(Until::Completion).await
    }

    /// Waits for the disk operations in flight, and returns the largest exit code.
    pub(super) async fn shut_down(&mut self) -> Result<u8, RunError> {
        while self.disks.has_in_flight() {
            self.ring.enter(Until::Completion).await?;
            self.ring.reap(&mut self.completions);
            while let Some(completion) = self.completions.pop_front() {
                self.complete(completion);
            }
        }
        let codes = self.shards.iter().filter_map(|shard| shard.stopped);
        Ok(codes.max().unwrap_or(0))
    }
}
