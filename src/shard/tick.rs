//! Periodic work of a shard, every `TICK_WAIT`: retention and its clock, compaction, journal
//! cleaning, the scrub, expiry of offsets.

use crate::base::limits::TICK_WAIT;
use crate::base::{ByteCount, Span, WallMs};
use crate::cluster::{Command, Metadata, SetId};
use crate::journal::ScrubSettings;
use crate::log::{ClockNews, RetentionClock, RetentionTime, SetNumber, Witnesses};
use crate::shard::api::calls::Call;

use super::machine::Shard;
use super::partitions::damage::report_scrub;
use super::timers::Timer;

/// The fewest partitions that one tick checks: with few partitions each is checked more often.
const LEAST_PER_TICK: usize = 64;
/// No tick checks more than this, or than one in sixty of very many, however short a round is to
/// be: clients wait meanwhile.
const MOST_PER_TICK: usize = 4_096;
/// The retention clock is persisted once in this many ticks: every minute. As often the kernel is
/// asked about a wall clock in doubt.
const NOTE_TICKS: u64 = 12;

/// What the kernel says of a wall clock in doubt. Shard 0 asks for all.
#[derive(Debug, Default)]
pub struct KernelClock {
    /// The driver is to be asked at the end of this turn.
    pub is_asked: bool,
    /// It was called synchronised since the last tick.
    pub vouches: bool,
}

/// How many partitions a tick checks, so that a round over all takes no longer than `round`.
fn checked_per_tick(partitions: usize, round: Span) -> usize {
    let ticks = (round.0 / TICK_WAIT.0).max(1) as usize;
    let most = MOST_PER_TICK.max(partitions / 60);
    partitions.div_ceil(ticks).clamp(LEAST_PER_TICK, most)
}

impl Shard {
    pub(super) fn set_tick(&mut self) {
        self.turn
            .timers
            .set(self.turn.now.ticks + TICK_WAIT, Timer::Tick);
    }

    pub(super) fn tick(&mut self) {
        if self.life.stopping.is_some() || self.owner.has_failed() {
            return;
        }
        self.set_tick();
        self.life.ticks += 1;
        self.scrub();
        let Some(time) = self.judge_clock() else {
            return;
        };
        let owner = &mut self.owner;
        let round = self.config.partitions.retention_check;
        let count = checked_per_tick(owner.partitions.count(), round);
        if let Err(error) = owner.partitions.retain(&mut owner.journal, time, count) {
            tracing::warn!(
                ?error,
                "retention was interrupted and is retried in a few seconds"
            );
        }
        self.owner.look_for_compaction(time);
        self.owner.journal.survey();
        self.coordinator.tick(time.at, &mut self.turn);
        self.transactions.tick(time.at, &mut self.turn);
    }

    /// Gives the scrub its budget, and logs the damage that it has found and no repair deals with.
    fn scrub(&mut self) {
        let broker = self.metadata.in_force(&self.config);
        let number = |key| broker.number(key).map_or(0, i64::unsigned_abs);
        let settings = ScrubSettings {
            interval: Span::millis(number("log.scrub.interval.ms")),
            bytes_per_second_max: number("log.scrub.max.bytes.per.second")
                .div_ceil(self.config.shards.len().max(1) as u64),
        };
        let mut found = self.owner.journal.scrub(settings, self.turn.now);
        found.retain(|lost| self.nodes.is_none() || lost.stream.is_internal());
        if let Some(known) = self.metadata.known() {
            report_scrub(&found, known);
        }
    }

    /// One partition follows the other.
    pub(super) fn go_on_compacting(&mut self) {
        if !self.owner.has_compaction_news(self.turn.now.ticks) {
            return;
        }
        let known = self.metadata.known();
        self.owner.report_compaction(known, self.turn.now.ticks);
        if let Some(clock) = self.owner.retention {
            let has_all = |set: SetNumber| {
                let set = known.and_then(|known| known.set(SetId(set.0)));
                set.is_some_and(|set| set.is_whole())
            };
            let time = clock.read(self.turn.now);
            let broker = self.metadata.in_force(&self.config);
            let memory = broker.number("log.cleaner.dedupe.buffer.size");
            let memory = memory.map_or(0, |bytes| u64::try_from(bytes).unwrap_or(0));
            let memory = ByteCount(memory / self.config.shards.len().max(1) as u64);
            (self.owner).begin_compaction(time, &has_all, memory);
        }
    }

    /// The metadata is known.
    pub(super) fn start_retention_clock(&mut self) {
        let persisted = self.metadata.known().and_then(Metadata::retention_clock);
        let clock = RetentionClock::started(persisted, self.config.clock_accepted, self.turn.now);
        // The first clients may come before the first tick.
        self.owner.clock_inquiry = clock.inquiry();
        let round = self.config.partitions.retention_check;
        let round_ms = i64::try_from(round.0 / 1_000_000).unwrap_or(i64::MAX);
        let now = clock.read(self.turn.now).at;
        let known = self.metadata.known();
        if let Some(epoch) = known.and_then(|known| known.old_epoch(now, round_ms)) {
            self.owner.partitions.found_old(epoch);
        }
        self.owner.retention = Some(clock);
        // Before anything can be produced: if the wall clock jumps before the first periodic note,
        // the next start must not trust it. And a process that never lives for a minute must not
        // fall behind.
        self.note_retention_clock();
    }

    /// Shard 0 persists it for all.
    fn note_retention_clock(&mut self) {
        if let Some(clock) = self.owner.retention.filter(|_| self.controller.is_some()) {
            self.propose_clock(clock.reached(self.turn.now.ticks));
        }
    }

    fn propose_clock(&mut self, at: WallMs) {
        self.propose(vec![Command::NoteRetentionClock { at }], Call::Detached);
    }

    /// Weighs what was heard of the wall clock since the last tick, and reads the retention clock.
    fn judge_clock(&mut self) -> Option<RetentionTime> {
        let clock = self.owner.retention.as_mut()?;
        let heard = self.owner.clock_inquiry.map(|inquiry| inquiry.heard);
        let witnesses = Witnesses {
            kernel: std::mem::take(&mut self.life.kernel_clock.vouches),
            producers: heard.unwrap_or_default(),
            peers: false,
        };
        let news = clock.judge(self.turn.now, &witnesses);
        let time = clock.read(self.turn.now);
        self.owner.clock_inquiry = clock.inquiry();
        if let Some(ClockNews::Believed { .. }) = news {
            // The other shards hear it from the metadata.
            self.propose_clock(self.turn.now.wall);
        }
        self.tell_clock_news(news);
        if self.life.ticks.is_multiple_of(NOTE_TICKS) {
            self.note_retention_clock();
            let in_doubt = self.owner.clock_inquiry.is_some();
            self.life.kernel_clock.is_asked = in_doubt && self.controller.is_some();
        }
        Some(time)
    }

    /// The metadata has a new reading of the retention clock.
    pub(super) fn retention_clock_noted(&mut self, at: WallMs) {
        if let Some(clock) = &mut self.owner.retention {
            let news = clock.noted(at, self.turn.now);
            if news.is_some() {
                self.owner.clock_inquiry = None;
            }
            self.tell_clock_news(news);
        }
    }

    /// Shard 0 speaks for all, which go by the same clock.
    fn tell_clock_news(&self, news: Option<ClockNews>) {
        match news.filter(|_| self.controller.is_some()) {
            Some(ClockNews::Believed { ahead_ms, because }) => tracing::info!(
                ahead_ms,
                because,
                "the system clock is elsewhere than the time that has passed explains, and is \
                 believed: retention goes by it"
            ),
            Some(ClockNews::Jumped { ahead_ms }) => tracing::warn!(
                ahead_ms,
                "the system clock jumped forward, and nothing vouches for it: retention ignores \
                 the jump until the kernel calls the clock synchronised (see `timedatectl`) or \
                 producers write with times near it; if the time is right, stop the broker and \
                 run `thalweg doctor --accept-clock`"
            ),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_takes_as_long_as_is_set_and_no_tick_checks_all_of_very_many() {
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
