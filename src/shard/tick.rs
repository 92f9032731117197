//! Periodic work of a shard, every `TICK_WAIT`: retention and its clock, compaction, journal
//! cleaning, the scrub, expiry of offsets.
//!
//! The cluster may have lengthened a retention or changed a cleanup policy without this node's
//! knowledge. So a tick only selects partitions, and notes the time and their offsets. The deletion
//! follows once shard 0 has confirmed that the local metadata has every change up to that time
//! (`Peers::confirmed_at`). It takes only what was deletable at the tick, however late it comes.

use crate::config::ShardConfig;
use crate::message::Message;
use crate::metadata::MetadataCopy;
use crate::partitions::ReplicaManager;
use crate::partitions::retention::ClockReading;
use crate::turn::Turn;
use thalweg_base::limits::TICK_WAIT;
use thalweg_base::{ByteCount, Now, ShardId, Span, Ticks, WallMs, is_planted};
use thalweg_cluster::{Metadata, SetId};
use thalweg_journal::ScrubSettings;
use thalweg_log::{ClockEvent, LogError, RetentionClock, RetentionTime};

use super::machine::Shard;
use super::partitions::damage::report_scrub;
use super::timers::Timer;

/// The minimum number of partitions that one tick checks for retention.
const PER_TICK_MIN: usize = 64;
/// The maximum number of partitions that one tick checks, or a sixtieth of all if that is more. It
/// applies however short the check interval is, because the check blocks clients.
const PER_TICK_MAX: usize = 4_096;

/// Returns how many partitions a tick must check to cover all within `round`.
fn checked_per_tick(partitions: usize, round: Span) -> usize {
    let ticks = (round.0 / TICK_WAIT.0).max(1) as usize;
    let max = PER_TICK_MAX.max(partitions / 60);
    partitions.div_ceil(ticks).clamp(PER_TICK_MIN, max)
}

impl Shard {
    /// Gives the journal the sorter's present settings, with which it selects segments.
    pub(super) fn survey_for_sorting(&mut self) {
        let broker = self.metadata.broker_config(&self.config);
        let (journal, is_registered) = (&self.replicas.journal, self.metadata.is_current);
        let sorting = crate::config::sort_settings(broker, journal, is_registered);
        self.replicas.journal.sort(sorting, self.turn.now);
    }

    pub(super) fn tick(&mut self) {
        if self.lifecycle.stopping.is_some() || self.replicas.has_failed() {
            return;
        }
        self.turn.set_tick();
        self.access.meter.expire(self.turn.now.ticks);
        self.requests.tails.expire();
        if self.id == ShardId::ZERO {
            self.propose_initial_users();
            if self.lifecycle.has_started {
                self.propose_declared_topics();
                self.check_widths();
                self.note_safeguards();
            }
        }

        self.replicas.log_evicted_producers(self.turn.now.ticks);
        (self.replicas.fault_monitor).tick(&self.replicas.journal, self.turn.now.ticks);
        self.empty_former_replicas();
        self.report_set_aside();
        self.copy_registered_pauses();
        self.follow_offsets_retention();
        self.store_history_position();
        self.survey_for_sorting();
        let broker = self.metadata.broker_config(&self.config);
        (self.replicas.journal).limit_flushes(crate::config::flush_budget(broker));
        let rate = (self.replicas).scrub(&self.metadata, &self.config, self.turn.now);
        if let Some(cluster) = &mut self.cluster {
            cluster.replicator.set_scrub_rate(rate);
        }
        let Some(ClockReading { time, event, saves }) = self.replicas.retention.tick(&self.turn)
        else {
            return;
        };
        log_clock_event(event, &self.turn);
        self.propose_detached(saves);
        self.configure_copies();
        self.clean_up(time);
        self.retain_tiered();
        self.tick_tiering();
        self.announce_compaction_holds();
        self.replicas.journal.survey();
        self.coordinators.groups.tick(time.at, &mut self.turn);
        self.coordinators.transactions.tick(time.at, &mut self.turn);
    }

    /// Selects the next partitions for retention, and those that need compaction. A
    /// standalone node needs no confirmation.
    fn clean_up(&mut self, time: RetentionTime) {
        let round = self.config.partitions.retention_check;
        self.check_retention(
            time,
            checked_per_tick(self.replicas.partitions.count(), round),
        );
        if self.cluster.is_some() && !self.skips_confirmation(time) {
            self.replicas.compactor.require_confirmation();
        }
        self.replicas.check_compaction(time);
    }

    /// Checks further partitions between two ticks, because a disk needs space.
    pub(super) fn retain_for_space(&mut self, time: RetentionTime) {
        self.check_retention(time, self.replicas.partitions.count().min(PER_TICK_MAX));
        self.retain_tiered();
    }

    fn check_retention(&mut self, time: RetentionTime, count: usize) {
        self.replicas.partitions.pause_end = self.cleanup_pause_end();
        self.update_disk_limits();
        let is_confirmed = self.cluster.is_none() || self.skips_confirmation(time);
        let (partitions, journal) = (&mut self.replicas.partitions, &mut self.replicas.journal);
        if is_confirmed {
            log_interruption(partitions.retain(journal, time, count));
        } else {
            log_interruption(partitions.select_for_retention(journal, time, count));
        }
    }

    fn skips_confirmation(&self, time: RetentionTime) -> bool {
        is_planted("cleanup trusts the session timeout")
            && !self.replicas.may_be_deposed(time.ticks)
    }

    /// Tells all shards if the metadata is confirmed up to a later time. Runs on shard 0.
    pub(super) fn confirm_metadata(&mut self) {
        let (Some(cluster), Some(image)) = (&self.cluster, self.metadata.image()) else {
            return;
        };
        let (version, quorum) = (image.version(), &self.metadata.quorum);
        let at = (cluster.peers).confirmed_at(version, &quorum.voters, &quorum.learners);
        if let Some(at) = at.filter(|at| *at > self.metadata.confirmed_at) {
            self.metadata.confirmed_at = at;
            self.turn.broadcast(|| Message::Confirmed { version, at });
            self.on_metadata_confirmed(version, at);
        }
    }

    /// Cleans up what was selected before `at`. A shard that has yet to apply `version` waits for
    /// the next confirmation.
    pub(super) fn on_metadata_confirmed(&mut self, version: u64, at: Ticks) {
        let is_behind = self.metadata.image().map_or(0, Metadata::version) < version;
        let is_closed = self.lifecycle.stopping.is_some() || self.replicas.has_failed();
        if !is_behind {
            // A failed shard still answers for its node whether cleanup is held back.
            self.metadata.confirmed_at = at.max(self.metadata.confirmed_at);
        }
        if is_behind || is_closed {
            return;
        }
        self.replicas.partitions.pause_end = self.cleanup_pause_end();
        self.update_disk_limits();
        let replicas = &mut self.replicas;
        log_interruption((replicas.partitions).retain_selected(&mut replicas.journal, at));
        replicas.compactor.confirm(at);
        replicas.tiering.on_metadata_confirmed(at);
        self.retain_tiered();
    }
}

impl Turn {
    pub(super) fn set_tick(&mut self) {
        self.timers.set(self.now.ticks + TICK_WAIT, Timer::Tick);
    }
}

impl ReplicaManager {
    /// Starts the retention clock from its persisted value, once the metadata is loaded.
    pub(super) fn start_retention(&mut self, metadata: &Metadata, config: &ShardConfig, now: Now) {
        let clock = RetentionClock::started(metadata.retention_clock(), config.clock_accepted, now);
        let round = config.partitions.retention_check;
        let round_ms = i64::try_from(round.0 / 1_000_000).unwrap_or(i64::MAX);
        if let Some(epoch) = metadata.old_epoch(clock.read(now).at, round_ms) {
            self.partitions.found_old(epoch);
        }
        // The first clients may come before the first tick.
        self.retention.sampler = clock.sampler();
        self.retention.clock = Some(clock);
    }

    /// Applies a retention clock value from the metadata.
    pub(super) fn on_clock_persisted(&mut self, at: WallMs, turn: &Turn) {
        let clock = self.retention.clock.as_mut();
        let event = clock.and_then(|it| it.noted(at, turn.now));
        if event.is_some() {
            self.retention.sampler = None;
        }
        log_clock_event(event, turn);
    }

    /// Gives the scrub its budget, and logs the damage that it has found and no repair deals with.
    /// Returns the scrub rate of the whole node, in bytes a second.
    fn scrub(&mut self, metadata: &MetadataCopy, config: &ShardConfig, now: Now) -> u64 {
        let broker = metadata.broker_config(config);
        let number = |key| broker.number(key).map_or(0, i64::unsigned_abs);
        let rate = number("log.scrub.max.bytes.per.second");
        let settings = ScrubSettings {
            interval: Span::millis(number("log.scrub.interval.ms")),
            bytes_per_second_max: rate.div_ceil(config.shards.len().max(1) as u64),
        };
        let mut found = self.journal.scrub(settings, now);
        found.retain(|lost| config.cluster.is_none() || lost.stream.is_internal());
        if let Some(image) = metadata.image() {
            report_scrub(&found, image);
        }
        rate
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
        let image = metadata.image();
        self.report_compaction(image, now.ticks);
        if let Some(clock) = self.retention.clock {
            let has_all = |set: SetId| {
                let set = image.and_then(|it| it.set(set));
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

fn log_interruption<T>(result: Result<T, LogError>) {
    if let Err(error) = result {
        thalweg_base::warn!(
            ?error,
            "retention was interrupted and is retried in a few seconds"
        );
    }
}

/// Logs a wall clock jump. Only shard 0 logs, since all shards share the clock.
fn log_clock_event(event: Option<ClockEvent>, turn: &Turn) {
    match event.filter(|_| turn.shard_id == ShardId::ZERO) {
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
