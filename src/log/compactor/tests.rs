//! Tests of compaction on a real journal: what is retained, and what consumers read.

mod cancellation;
mod clock;
mod repair;
mod search;

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::test_world::{P, World};
use crate::{COMPACTION_READ, LogError, keys_in};
use thalweg_base::limits::{BATCH_BYTES_MAX, TICK_WAIT};
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, WallMs};
use thalweg_wire::batch::{
    BatchBuilder, Codec, Marker, NewRecord, Record, check_produced, records,
};

const KEYS: i64 = 30;
/// The test's start time and the first record's timestamp.
const BEGIN_MS: i64 = 1_000_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// A capacity whose bitmap covers only part of the compacted range.
const CAPACITY: MapCapacity = MapCapacity {
    keys: 1 << 14,
    offsets: 1_000,
};

/// A record's offset, its key, and the offset stored in its value (`None` for a tombstone).
type Found = (i64, i64, Option<i64>);

struct Compacted {
    world: World,
    compactor: Compactor,
    /// All appended records that were not aborted, excluding markers.
    written: Vec<Found>,
    has_full_isr: bool,
    /// Whether the log start offset keeps advancing during compaction.
    is_trimmed: bool,
}

impl Compacted {
    fn new(more: &[(&str, &str)]) -> Self {
        let mut overrides = vec![("cleanup.policy", "compact")];
        overrides.extend(more);
        Self {
            world: World::with(&overrides),
            compactor: Compactor::default(),
            written: Vec::new(),
            has_full_isr: true,
            is_trimmed: false,
        }
    }

    /// Appends records with these keys. A negative key is a tombstone for its absolute value.
    fn write(&mut self, builder: BatchBuilder, keys: &[i64]) {
        let end = self.world.end(P);
        let mut builder = builder;
        for (offset, key) in (end..).zip(keys) {
            let mut value = offset.to_le_bytes().to_vec();
            value.resize(900, 0);
            Random::with_seed(offset as u64).fill(&mut value[8..]);
            builder.push(NewRecord {
                timestamp: BEGIN_MS + offset,
                key: Some(&key.abs().to_le_bytes()),
                value: (*key >= 0).then_some(&value),
                headers: &[],
            });
            let value = (*key >= 0).then_some(offset);
            self.written.push((offset, key.abs(), value));
        }
        let batch = check_produced(&builder.build()).expect("a valid batch");
        self.world.append(&batch).expect("there is space");
        self.world.flush();
    }

    fn fill(&mut self, batches: i64) {
        for number in 0..batches {
            let keys: Vec<i64> = (0..10).map(|at| 1 + (number * 7 + at * 3) % KEYS).collect();
            self.write(BatchBuilder::new().codec(Codec::Lz4), &keys);
        }
    }

    fn end_transaction(&mut self, producer: i64, commits: bool) {
        let marker = Marker {
            producer_id: producer,
            producer_epoch: 0,
            commits,
            coordinator_epoch: 1,
        };
        let batch = marker.batch(5_000).expect("a marker");
        self.world.append(&batch).expect("there is space");
        self.world.flush();
    }

    /// Compacts until done, `hours` after the start. Returns the number of rounds and the offset
    /// reached.
    fn compact(&mut self, hours: i64) -> (usize, i64) {
        // Add a minute to cover the timestamps of the last records.
        let passed_ms = hours * HOUR_MS + 60_000;
        let at = WallMs(BEGIN_MS + passed_ms);
        let now = &mut self.world.now.ticks;
        *now = (*now).max(Ticks(1) + Span::millis(passed_ms as u64));
        let (mut rounds, mut until) = (0, 0);
        self.begin(at);
        let mut pending: Option<Work> = None;
        for turn in 0..1_000_000 {
            let World {
                partitions,
                journal,
                now,
                ..
            } = &mut self.world;
            // Simulate a worker thread with a varying delay.
            if turn % 5 < 3
                && let Some(work) = pending.take()
            {
                self.compactor.worked(work.run(), journal);
            }
            self.compactor.cancel_outdated_round(partitions);
            let (work, ended) = self.compactor.step(journal, now.ticks);
            assert!(work.is_none() || pending.is_none(), "there is one round");
            pending = work.or(pending);
            if let Some(round) = ended {
                partitions.end_round(journal, &round);
                (rounds, until) = (rounds + 1, round.learned.0);
            }
            if self.compactor.active.is_none() {
                self.begin(at);
                let World { journal, now, .. } = &self.world;
                let is_settling = self.compactor.is_settling(journal, now.ticks);
                if self.compactor.active.is_none() && !is_settling {
                    return (rounds, until);
                }
            }
            self.world.step();
            if self.is_trimmed {
                let start = self.world.facts(P).log_start.0;
                self.world.trim(Some(start + 3)).expect("it is taken");
            }
            for done in self.world.journal.take_finished() {
                assert_eq!(done.token, COMPACTION_READ);
                self.compactor.read_ended(done);
            }
        }
        panic!("the compaction does not end");
    }

    /// Repeats `compact` for a few simulated minutes, so that segments can roll.
    fn compact_in_time(&mut self, hours: i64) -> (usize, i64) {
        let (mut rounds, mut until) = (0, 0);
        for _ in 0..30 {
            let (more, reached) = self.compact(hours);
            (rounds, until) = (rounds + more, until.max(reached));
            self.world.now.ticks = self.world.now.ticks + TICK_WAIT;
            self.world.flush();
        }
        (rounds, until)
    }

    fn restart(&mut self, more: &[(&str, &str)]) {
        self.world.crash();
        self.compactor = Compactor::default();
        let mut overrides = vec![("cleanup.policy", "compact")];
        overrides.extend(more);
        self.world.create(P, &overrides);
    }

    /// Compacts and checks the remaining records.
    fn compact_and_check(&mut self) -> (usize, i64) {
        let (rounds, until) = self.compact(0);
        assert_eq!(self.found(), self.expected(until));
        (rounds, until)
    }

    fn begin(&mut self, at: WallMs) {
        let World {
            partitions,
            journal,
            now,
            ..
        } = &mut self.world;
        let time = time_of(at, now.ticks);
        (self.compactor).poll(partitions, journal, time);
        (self.compactor).begin(partitions, journal, time, &|_| self.has_full_isr, CAPACITY);
        let active = self.compactor.active.as_mut();
        if let Some(round) = active.and_then(|it| it.round.as_mut()) {
            round.task.may_forget = self.has_full_isr;
        }
    }

    /// Returns the records that a consumer reads, without markers.
    fn found(&mut self) -> Vec<Found> {
        let mut found = Vec::new();
        let mut from = self.world.facts(P).log_start.0;
        while from < self.world.end(P) {
            let slices = self.world.read(from).expect("it can be read");
            let last = slices.last().expect("there is more").head;
            assert!(slices.iter().any(|slice| !slice.head.is_hole()), "{from}");
            for slice in slices.iter().filter(|slice| !slice.head.is_hole()) {
                let header = thalweg_wire::batch::BatchHeader::parse(&slice.payload).expect("one");
                assert_eq!(header.last_offset() + 1, slice.head.end().0);
                if !header.is_control() {
                    let all = records(&slice.payload, usize::MAX).expect("a batch");
                    found.extend(all.map(|record| decode(&record.expect("whole"))));
                }
            }
            from = last.end().0;
        }
        found
    }

    /// Returns the newest record of each key below `until`, and all later records.
    fn expected(&self, until: i64) -> Vec<Found> {
        let below = self.written.iter().filter(|(offset, _, _)| *offset < until);
        let newest: BTreeMap<i64, i64> = below.map(|(offset, key, _)| (*key, *offset)).collect();
        let start = self.world.facts(P).log_start.0;
        let stays = |(offset, key, _): &&Found| {
            *offset >= start && (*offset >= until || newest[key] == *offset)
        };
        self.written.iter().filter(stays).copied().collect()
    }
}

fn time_of(at: WallMs, ticks: Ticks) -> RetentionTime {
    RetentionTime {
        at,
        held_back_ms: 0,
        ticks,
    }
}

fn decode(record: &Record) -> Found {
    let number = |bytes: &[u8]| i64::from_le_bytes(bytes[..8].try_into().expect("eight"));
    let value = record.value.as_ref().map(|value| number(value));
    assert_eq!(record.timestamp, BEGIN_MS + record.offset);
    (
        record.offset,
        number(record.key.as_ref().expect("a key")),
        value,
    )
}

#[test]
fn a_round_waits_for_its_confirmation_and_covers_no_record_after_its_scan() {
    let mut log = Compacted::new(&[]);
    log.compactor.require_confirmation();
    log.fill(300);
    assert_eq!(log.compact(0), (0, 0));
    let (end, scanned_at) = (log.world.end(P), log.compactor.scanned_at);
    log.fill(300);

    log.compactor.confirm(scanned_at + Span(1));
    let (rounds, until) = log.compact(1);

    assert!(rounds == 1 && until <= end, "{rounds} rounds until {until}");
}

#[test]
fn the_newest_record_of_each_key_keeps_its_offset_across_a_restart() {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    let before = log.world.facts(P).bytes;

    let (rounds, until) = log.compact_and_check();

    assert_eq!(rounds, 1);
    assert!(until > 1_500, "{until}");
    assert!(log.world.facts(P).bytes.0 < before.0 / 2);
    assert_eq!(log.compact(0), (0, 0), "nothing is dirty enough");
    log.world.crash();
    log.world.create(P, &[("cleanup.policy", "compact")]);
    assert_eq!(log.found(), log.expected(until));
    // Run further rounds over newly appended records.
    for _ in 0..3 {
        log.fill(300);
        log.compact_and_check();
    }
}

#[test]
fn a_tombstone_is_kept_for_delete_retention_ms_and_while_a_replica_lacks_it() {
    let mut log = Compacted::new(&[("min.cleanable.dirty.ratio", "0")]);
    log.write(BatchBuilder::new(), &[1, 2, 3]);
    log.write(BatchBuilder::new(), &[-2]);
    log.fill(300);
    let tombstone = (3, 2, None);
    log.written.retain(|it| it.1 != 2 || *it == tombstone);
    // Only the tombstone has this key.
    let others = |log: &mut Compacted| log.found().contains(&tombstone);
    log.compact(0);
    // `fill` overwrites key 2, so use a key that it never writes.
    log.write(BatchBuilder::new(), &[77]);
    log.write(BatchBuilder::new(), &[-77]);
    let unique = (log.world.end(P) - 1, 77, None);
    log.fill(150);

    log.compact(1);
    assert!(!others(&mut log), "there are newer records");
    assert!(log.found().contains(&unique));
    log.fill(150);
    log.compact(24);
    assert!(log.found().contains(&unique), "a day has not passed");
    log.has_full_isr = false;
    log.fill(150);
    log.compact(30);
    assert!(log.found().contains(&unique), "a replica may lack it");
    log.has_full_isr = true;
    log.fill(150);
    log.compact(31);

    assert!(log.found().iter().all(|(_, key, _)| *key != 77));
}

#[test]
fn aborted_records_are_removed_at_once_and_markers_after_their_last_batch() {
    let mut log = Compacted::new(&[("min.cleanable.dirty.ratio", "0")]);
    let after = |producer, sequence| BatchBuilder::new().producer(producer, 0, sequence);
    let of = |producer| after(producer, 0).transactional();
    log.write(BatchBuilder::new(), &[101, 102]);
    log.write(of(1), &[101]);
    log.written.pop();
    log.end_transaction(1, false);
    log.write(of(2), &[102]);
    log.end_transaction(2, true);
    // The last batch of a producer stays, and with it the marker.
    log.write(after(1, 1), &[103]);
    let markers: BTreeSet<i64> = [3, 5].into();
    let left = |log: &mut Compacted| {
        let entries = log.world.entries(P);
        let kept = entries.iter().filter(|head| !head.is_hole());
        let kept: BTreeSet<i64> = kept.map(|head| head.first.0).collect();
        kept.intersection(&markers).copied().collect::<Vec<_>>()
    };
    log.fill(300);

    log.compact(0);
    let found = log.found();
    assert!(
        found.contains(&(0, 101, Some(0))),
        "what replaced it was aborted"
    );
    assert!(found.contains(&(4, 102, Some(4))));
    assert_eq!(left(&mut log), [3, 5]);
    for hours in [1, 30, 60] {
        log.fill(150);
        log.compact(hours);
    }

    assert_eq!(left(&mut log), [5], "a committed record is still there");
    assert!(log.found().contains(&(4, 102, Some(4))));
}

#[test]
fn a_partition_with_too_many_aborted_transactions_is_compacted_without_further_writes() {
    let mut log = Compacted::new(&[]);
    log.world.partitions.limit_aborted_transactions(20);
    let of = |sequence| BatchBuilder::new().producer(1, 0, sequence).transactional();
    log.write(BatchBuilder::new(), &[1]);

    // The entry of the producer's last batch remains, so nine more reach the limit again.
    for sequences in [0..10, 10..19] {
        let mut next = of(sequences.end);
        for sequence in sequences {
            log.write(of(sequence), &[1]);
            log.end_transaction(1, false);
        }
        next.push(NewRecord {
            timestamp: BEGIN_MS,
            key: Some(b"key"),
            value: None,
            headers: &[],
        });
        let next = check_produced(&next.build()).expect("a valid batch");
        let refused = log.world.append(&next).err();
        assert_eq!(refused, Some(LogError::TooManyAbortedTransactions));

        assert_eq!(log.compact_in_time(0), (2, log.world.end(P)));
        assert_eq!(log.compact_in_time(0), (0, 0));
        assert_eq!(log.found(), [(0, 1, Some(0))]);
    }
}

#[test]
fn records_that_were_deleted_before_or_meanwhile_leave_no_gap_and_no_old_record() {
    let mut log = Compacted::new(&[("cleanup.policy", "compact,delete")]);
    log.fill(300);
    log.world.trim(Some(1_234)).expect("it is taken");

    let (_, until) = log.compact_and_check();

    assert!(until > 1_500, "{until}");
    log.is_trimmed = true;
    for _ in 0..4 {
        log.fill(300);
        log.compact_and_check();
    }
}

#[test]
fn the_last_five_batches_of_a_producer_stay_without_their_records() {
    let mut log = Compacted::new(&[]);
    for batch in 0..7 {
        log.write(BatchBuilder::new().producer(9, 0, 2 * batch), &[1, 2]);
    }
    log.fill(300);

    log.compact(0);

    let entries = log.world.entries(P);
    let kept: Vec<i64> = entries
        .iter()
        .filter(|head| !head.is_hole() && head.first.0 < 14)
        .map(|head| head.first.0)
        .collect();
    assert_eq!(kept, [4, 6, 8, 10, 12]);
}

#[test]
fn an_idle_partition_is_compacted_within_the_max_lag_in_a_partly_full_segment() {
    let hour = ("max.compaction.lag.ms", "3600000");
    let mut log = Compacted::new(&[hour]);
    for _ in 0..5 {
        log.write(BatchBuilder::new(), &[1, 2, 3]);
    }

    assert_eq!(log.compact_in_time(0), (0, 0));
    assert_eq!(log.compact_in_time(1), (1, 15));
    assert_eq!(log.found(), log.expected(15));
}

#[test]
fn records_are_not_compacted_before_the_min_compaction_lag() {
    let mut log = Compacted::new(&[("min.compaction.lag.ms", "3600000")]);
    log.fill(300);

    assert_eq!(log.compact_in_time(0), (0, 0));
    let (_, until) = log.compact(1);
    assert!(until > 1_500, "{until}");
    assert_eq!(log.found(), log.expected(until));
}

/// The batch was written before the topic was compacted, so its records were never unpacked. A
/// later batch has the same key, and would replace it.
#[test]
fn a_batch_whose_records_would_take_too_much_memory_stays_as_it_is() {
    let mut log = Compacted::new(&[]);
    log.world = World::with(&[("compression.validation.enable", "false")]);
    let zeros = vec![0; BATCH_BYTES_MAX.as_usize()];
    let bomb = BatchBuilder::new().codec(Codec::Zstd).record(NewRecord {
        timestamp: BEGIN_MS,
        key: Some(&1_i64.to_le_bytes()),
        value: Some(&zeros),
        headers: &[],
    });
    let bomb = bomb.build();
    let checked = check_produced(&bomb).expect("its header is valid");
    log.world.append(&checked).expect("there is space");
    log.world.flush();
    log.restart(&[]);
    log.fill(300);

    let (_, until) = log.compact(0);

    assert!(until > 1_500, "{until}");
    let slices = log.world.read(0).expect("it can be read");
    assert_eq!(slices[0].payload.len(), bomb.len());
}

#[test]
fn a_restart_does_not_reset_the_max_compaction_lag() {
    let lag = [("max.compaction.lag.ms", "10800000")];
    let mut log = Compacted::new(&lag);
    for _ in 0..5 {
        log.write(BatchBuilder::new(), &[1, 2, 3]);
    }

    for hours in [0, 2] {
        assert_eq!(log.compact_in_time(hours), (0, 0), "after {hours} hours");
        log.restart(&lag);
    }

    assert_eq!(log.compact_in_time(4), (1, 15));
    assert_eq!(log.found(), log.expected(15));
}

#[test]
fn the_first_dirty_offset_survives_a_restart() {
    let lag = [("max.compaction.lag.ms", "3600000")];
    let mut log = Compacted::new(&lag);
    log.fill(300);
    let end = log.world.end(P);
    assert_eq!(log.compact_in_time(1).1, end);

    for hours in [3, 5] {
        log.restart(&lag);
        assert_eq!(log.compact_in_time(hours), (0, 0), "nothing has come");
    }
}

#[test]
fn one_round_covers_all_records_past_the_max_compaction_lag() {
    let mut log = Compacted::new(&[("max.compaction.lag.ms", "3600000")]);
    log.fill(300);
    let end = log.world.end(P);

    assert_eq!(log.compact_in_time(1), (1, end));
}

#[test]
fn records_are_compacted_once_kafka_would_have_rolled_their_segment() {
    let recipe = [
        ("segment.ms", "3600000"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let mut log = Compacted::new(&recipe);
    for _ in 0..5 {
        log.write(BatchBuilder::new(), &[1, 2, 3]);
    }

    assert_eq!(log.compact_in_time(0), (0, 0));
    assert_eq!(log.compact_in_time(1), (1, 15));

    assert_eq!(log.found(), log.expected(15));
    assert_eq!(log.compact_in_time(3), (0, 0));
}

#[test]
fn the_newest_records_are_compacted_even_if_rewritten_ones_follow_on_disk() {
    let mut log = Compacted::new(&[("max.compaction.lag.ms", "3600000")]);
    // All keys are distinct, so the rewritten batches fill segments again.
    for number in 0..300 {
        let keys: Vec<i64> = (1..11).map(|at| number * 10 + at).collect();
        log.write(BatchBuilder::new(), &keys);
    }
    let end = log.world.end(P);

    let mut reached = (0..100).map(|hours| {
        log.world.step();
        log.compact(hours).1
    });

    assert!(reached.any(|until| until == end));
    assert_eq!(log.found(), log.expected(end));
}

#[test]
fn more_keys_than_fit_take_several_rounds() {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    let World {
        partitions,
        journal,
        now,
        ..
    } = &mut log.world;
    let time = time_of(WallMs(BEGIN_MS), now.ticks);
    assert_eq!(partitions.dirty(journal, time).0, [P]);
    let capacity = MapCapacity {
        keys: 20,
        ..CAPACITY
    };
    let horizon = Horizon::whole_log(time.at);
    let task = partitions.task(journal, P, time, horizon, &|_| true, capacity);
    let task = task.expect("it is dirty");
    let slices = log.world.read(0).expect("a read");

    let mut round = Round::new(task, Ticks(1));
    round.learn(&slices);

    assert!(round.is_learned);
    assert_eq!(round.learned, Offset(20), "two batches of ten keys");
}

#[test]
fn the_offset_map_holds_as_many_keys_as_fit_in_its_memory() {
    assert_eq!(keys_in(ByteCount::mib(128)), (1 << 22) / 8 * 7);
    assert_eq!(keys_in(ByteCount::mib(64)), (1 << 21) / 8 * 7);
    assert_eq!(keys_in(ByteCount(0)), 1 << 14);
    for bytes in [0, 1 << 19, 100 << 20, 128 << 20, 10_000_000_000] {
        let capacity = MapCapacity::within(ByteCount(bytes));
        let table = capacity.keys as u64 / 7 * 8 * 25;
        assert!(
            table + capacity.offsets as u64 / 8 <= bytes.max(1 << 19),
            "{bytes}"
        );
    }
    assert_eq!(MapCapacity::within(ByteCount::mib(64)).offsets, 14 << 23);
}
