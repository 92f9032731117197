//! Periodic work of a shard, every `TICK_WAIT`: retention and its clock, compaction, journal
//! cleaning, the scrub, expiry of offsets.

use crate::api::calls::Call;
use crate::config::ShardConfig;
use crate::metadata::MetadataCopy;
use crate::partitions::Owner;
use crate::turn::Turn;
use thalweg_base::limits::TICK_WAIT;
use thalweg_base::{ByteCount, Now, Span, WallMs};
use thalweg_cluster::{Command, Metadata, SetId};
use thalweg_journal::ScrubSettings;
use thalweg_log::{ClockEvent, ClockEvidence, RetentionClock, RetentionTime};

use super::machine::Shard;
use super::partitions::damage::report_scrub;
use super::timers::Timer;

/// The minimum number of partitions that one tick checks for retention.
const PER_TICK_MIN: usize = 64;
/// The maximum number of partitions that one tick checks, or a sixtieth of all if that is more. It
/// applies however short the check interval is, because the check blocks clients.
const PER_TICK_MAX: usize = 4_096;
/// The number of ticks (one minute) between saves of the retention clock, and between kernel
/// queries about a suspect wall clock.
const CLOCK_SAVE_TICKS: u64 = 12;

/// The state of shard 0's kernel query on whether a suspect wall clock is synchronized.
#[derive(Debug, Default)]
pub struct KernelClock {
    /// Whether to send the query to the driver at the end of this turn.
    pub must_query: bool,
    /// Whether the kernel has reported the clock as synchronized since the last tick.
    pub is_synced: bool,
}

/// Returns how many partitions a tick must check to cover all within `round`.
fn checked_per_tick(partitions: usize, round: Span) -> usize {
    let ticks = (round.0 / TICK_WAIT.0).max(1) as usize;
    let max = PER_TICK_MAX.max(partitions / 60);
    partitions.div_ceil(ticks).clamp(PER_TICK_MIN, max)
}

impl Shard {
    pub(super) fn tick(&mut self) {
        if self.lifecycle.stopping.is_some() || self.owner.has_failed() {
            return;
        }
        self.turn.set_tick();
        self.lifecycle.ticks += 1;
        self.owner
            .scrub(&self.metadata, &self.config, self.turn.now);
        let Some(time) = self.check_clock() else {
            return;
        };
        let owner = &mut self.owner;
        let round = self.config.partitions.retention_check;
        let count = checked_per_tick(owner.partitions.count(), round);
        if let Err(error) = owner.partitions.retain(&mut owner.journal, time, count) {
            thalweg_base::warn!(
                ?error,
                "retention was interrupted and is retried in a few seconds"
            );
        }
        self.owner.check_compaction(time);
        self.owner.journal.survey();
        self.coordinator.tick(time.at, &mut self.turn);
        self.transactions.tick(time.at, &mut self.turn);
    }

    /// Starts the retention clock from its persisted value, once the metadata is loaded.
    pub(super) fn start_retention_clock(&mut self) {
        let persisted = self.metadata.known().and_then(Metadata::retention_clock);
        let clock = RetentionClock::started(persisted, self.config.clock_accepted, self.turn.now);
        // The first clients may come before the first tick.
        self.owner.clock_check = clock.sampler();
        let round = self.config.partitions.retention_check;
        let round_ms = i64::try_from(round.0 / 1_000_000).unwrap_or(i64::MAX);
        let now = clock.read(self.turn.now).at;
        let known = self.metadata.known();
        if let Some(epoch) = known.and_then(|known| known.old_epoch(now, round_ms)) {
            self.owner.partitions.found_old(epoch);
        }
        self.owner.retention = Some(clock);
        // Persist before any produce: if the wall clock jumps before the first periodic save, the
        // next start must not trust it. This also advances the clock of a process that never runs
        // for a minute.
        self.save_retention_clock();
    }

    /// Persists the retention clock. Only shard 0 does so, on behalf of all shards.
    fn save_retention_clock(&mut self) {
        if let Some(clock) = self.owner.retention.filter(|_| self.controller.is_some()) {
            self.propose_clock(clock.reached(self.turn.now.ticks));
        }
    }

    fn propose_clock(&mut self, at: WallMs) {
        self.propose(vec![Command::NoteRetentionClock { at }], Call::Detached);
    }

    /// Validates the wall clock against the evidence since the last tick, and reads the retention
    /// clock.
    fn check_clock(&mut self) -> Option<RetentionTime> {
        let clock = self.owner.retention.as_mut()?;
        let observed = self.owner.clock_check.map(|it| it.heard);
        let witnesses = ClockEvidence {
            kernel: std::mem::take(&mut self.lifecycle.kernel_clock.is_synced),
            producers: observed.unwrap_or_default(),
            peers: false,
        };
        let event = clock.check(self.turn.now, &witnesses);
        let time = clock.read(self.turn.now);
        self.owner.clock_check = clock.sampler();
        if let Some(ClockEvent::Believed { .. }) = event {
            // The other shards get the new time through the metadata.
            self.propose_clock(self.turn.now.wall);
        }
        self.log_clock_event(event);
        if self.lifecycle.ticks.is_multiple_of(CLOCK_SAVE_TICKS) {
            self.save_retention_clock();
            let in_doubt = self.owner.clock_check.is_some();
            self.lifecycle.kernel_clock.must_query = in_doubt && self.controller.is_some();
        }
        Some(time)
    }

    /// Applies a retention clock value from the metadata.
    pub(super) fn retention_clock_noted(&mut self, at: WallMs) {
        if let Some(clock) = &mut self.owner.retention {
            let event = clock.noted(at, self.turn.now);
            if event.is_some() {
                self.owner.clock_check = None;
            }
            self.log_clock_event(event);
        }
    }

    /// Logs a wall clock jump. Only shard 0 logs, since all shards share the clock.
    fn log_clock_event(&self, event: Option<ClockEvent>) {
        match event.filter(|_| self.controller.is_some()) {
            Some(ClockEvent::Believed { ahead_ms, because }) => thalweg_base::info!(
                ahead_ms,
                because,
                "the system clock jumped, and the new time is accepted for retention"
            ),
            Some(ClockEvent::Jumped { ahead_ms }) => thalweg_base::warn!(
                ahead_ms,
                "the system clock jumped forward, and the new time is unconfirmed: retention \
                 ignores the jump until the kernel calls the clock synchronised (see \
                 `timedatectl`) or producers write with times near it; if the time is right, stop \
                 the broker and run `thalweg doctor --accept-clock`"
            ),
            None => {}
        }
    }
}

impl Turn {
    pub(super) fn set_tick(&mut self) {
        self.timers.set(self.now.ticks + TICK_WAIT, Timer::Tick);
    }
}

impl Owner {
    /// Gives the scrub its budget, and logs the damage that it has found and no repair deals with.
    fn scrub(&mut self, metadata: &MetadataCopy, config: &ShardConfig, now: Now) {
        let broker = metadata.broker_config(config);
        let number = |key| broker.number(key).map_or(0, i64::unsigned_abs);
        let settings = ScrubSettings {
            interval: Span::millis(number("log.scrub.interval.ms")),
            bytes_per_second_max: number("log.scrub.max.bytes.per.second")
                .div_ceil(config.shards.len().max(1) as u64),
        };
        let mut found = self.journal.scrub(settings, now);
        found.retain(|lost| config.cluster.is_none() || lost.stream.is_internal());
        if let Some(known) = metadata.known() {
            report_scrub(&found, known);
        }
    }

    /// Starts compacting the next partition. Partitions are compacted one at a time.
    pub(super) fn continue_compaction(
        &mut self,
        metadata: &MetadataCopy,
        config: &ShardConfig,
        now: Now,
    ) {
        if !self.has_compaction_work(now.ticks) {
            return;
        }
        let known = metadata.known();
        self.report_compaction(known, now.ticks);
        if let Some(clock) = self.retention {
            let has_all = |set: SetId| {
                let set = known.and_then(|known| known.set(set));
                set.is_some_and(|set| set.has_full_isr())
            };
            let time = clock.read(now);
            let broker = metadata.broker_config(config);
            let memory = broker.number("log.cleaner.dedupe.buffer.size");
            let memory = memory.map_or(0, |bytes| u64::try_from(bytes).unwrap_or(0));
            let memory = ByteCount(memory / config.shards.len().max(1) as u64);
            self.start_compaction(time, &has_all, memory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_pass_meets_its_interval_within_the_per_tick_limit() {
        for (partitions, round_ms, expected) in [
            (10, 300_000, 64),
            (140_000, 300_000, 2_334),
            (140_000, 3_600_000, 195),
            (140_000, 1, 4_096),
            (1_000, 1, 1_000),
            (1_000_000, 300_000, 16_666),
        ] {
            let count = checked_per_tick(partitions, Span::millis(round_ms));
            assert_eq!(count, expected, "{partitions} in {round_ms} ms");
        }
    }
}
