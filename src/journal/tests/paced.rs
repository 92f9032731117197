//! Tests of how flush pacing affects latency, with journals sharing one modelled device.

use std::collections::{BTreeMap, VecDeque};

use super::world::{Caller, settings};
use crate::{Entry, Index, Journal, Sequence, Settings, StreamId, Term};
use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, Span, Ticks};
use thalweg_runtime::sim::{DiskFaults, SimDisk};
use thalweg_runtime::{BlockPool, DiskDone, DiskOp, DiskOutput};

const STEP: Span = Span::micros(40);
/// The duration of an operation on an idle device.
const SERVICE: Span = Span::micros(120);
const PERIOD: u64 = Span::millis(100).0;

#[derive(Clone, Copy, Debug)]
enum Device {
    Unlimited,
    /// 3,000 operations a second, as a budget for every 100 ms.
    Budgeted,
    /// 3,000 operations a second, evenly spaced.
    Spaced,
    /// A device that pauses for 10 ms in every 100 ms, whatever its load.
    Pausing,
    /// A virtual disk under a CPU quota: every 100 ms it pauses for 50 us for each operation of the
    /// last period beyond 150.
    Emulated,
    /// A disk on a busy host: four times a second, at random, it pauses for 3 to 8 ms.
    Noisy,
    /// A network volume without a quota: every operation takes this much longer.
    Even(Span),
}

#[derive(Clone, Copy, Debug)]
enum Load {
    /// 6,250 batches of 8 records a second, over 100 partitions.
    Open,
    /// A producer that sends this many batches, and waits for all of them.
    Closed(usize),
    /// 50,000 records a second from 16 producers with one request in flight, whose batches grow
    /// while they wait. They write to so many shards.
    Merging(usize),
}

struct Shard {
    journal: Journal,
    disk: SimDisk,
    /// The group of each staged entry, its time, and its producer.
    waiting: VecDeque<(Sequence, Ticks, usize)>,
}

struct Model {
    shards: Vec<Shard>,
    device: Device,
    now: Now,
    random: Random,
    /// The time of the next free slot among the 3,000 operations per second.
    next_slot: u64,
    /// For each period, the number of operations in the one before it.
    operations: BTreeMap<u64, u64>,
    in_flight: BTreeMap<Ticks, Vec<(usize, DiskDone)>>,
    /// For each producer of `Load::Merging`, its unsent records and its unacknowledged batches.
    producers: [(u32, usize); 16],
}

impl Model {
    /// Returns the model after three seconds of this load, in which the journals can learn.
    fn warmed(shards: usize, device: Device, load: Load) -> Self {
        let settings = Settings {
            segment_bytes: ByteCount::mib(128),
            cache_bytes: ByteCount::mib(1),
            ..settings()
        };
        let pool = BlockPool::default();
        let shard = |_| {
            let (mut disk, pool) = (SimDisk::new(1, DiskFaults::NONE), pool.clone());
            let (directory, replay) = (
                &mut disk.directory(pool.clone(), None),
                &mut Caller::default(),
            );
            let journal = Journal::open(settings, directory, pool, Now::default(), replay);
            let mut journal = journal.expect("it opens");
            journal.share_device(0);
            Shard {
                journal,
                disk,
                waiting: VecDeque::new(),
            }
        };
        let mut model = Self {
            shards: (0..shards).map(shard).collect(),
            device,
            now: Now::default(),
            random: Random::with_seed(1),
            next_slot: 0,
            operations: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            producers: Default::default(),
        };
        model.run(load, Span::seconds(3));
        model
    }

    /// Returns the latencies in ascending order.
    fn run(&mut self, load: Load, span: Span) -> Vec<Span> {
        let mut latencies = Vec::new();
        for _ in 0..span.0 / STEP.0 {
            self.now.ticks = self.now.ticks + STEP;
            let now = self.now;
            // A journal gets a turn only after an event or at its wake time.
            let is_due = |it: &usize| {
                self.shards[*it]
                    .journal
                    .wake_at()
                    .is_some_and(|at| at <= now.ticks)
            };
            let mut turns: Vec<usize> = (0..self.shards.len()).filter(is_due).collect();
            let ended = self.in_flight.extract_if(..=now.ticks, |_, _| true);
            for (number, done) in ended.flat_map(|(_, ended)| ended) {
                let Shard {
                    journal, waiting, ..
                } = &mut self.shards[number];
                journal.completed(now, done);
                while let Some((_, at, producer)) =
                    waiting.pop_front_if(|it| it.0 <= journal.flushed())
                {
                    self.producers[producer].1 -= 1;
                    latencies.push(now.ticks.since(at));
                }
                turns.push(number);
            }
            let batches = match load {
                Load::Open => usize::from(self.random.one_in(4)),
                Load::Closed(count) if self.shards.iter().all(|it| it.waiting.is_empty()) => count,
                Load::Closed(_) => 0,
                Load::Merging(width) => {
                    turns.extend(self.send_merged(width));
                    0
                }
            };
            turns.extend((0..batches).map(|_| self.stage(0, 8, self.shards.len())));
            turns.into_iter().for_each(|number| self.end_turn(number));
        }
        latencies.sort_unstable();
        latencies
    }

    /// Gives a producer two records. It sends two batches once it has four, if it may.
    fn send_merged(&mut self, width: usize) -> Vec<usize> {
        let producer = self.random.below(16) as usize;
        let (unsent, in_flight) = &mut self.producers[producer];
        *unsent += 2;
        if *unsent < 4 || *in_flight > 0 {
            return Vec::new();
        }
        let count = std::mem::take(unsent) / 2;
        (0..2).map(|_| self.stage(producer, count, width)).collect()
    }

    fn stage(&mut self, producer: usize, count: u32, width: usize) -> usize {
        let stream = StreamId(16 + self.random.below(100));
        let number = stream.0 as usize % width;
        self.producers[producer].1 += 1;
        let Shard {
            journal, waiting, ..
        } = &mut self.shards[number];
        let body = [7; 900];
        let placed = journal.stage(&Entry {
            stream,
            first: journal.range(stream).map_or(Index(0), |(_, end)| end),
            term: Term(1),
            count,
            time_max: 0,
            note: [0; 16],
            head: &[],
            body: &body,
            body_sum: crc32c(&body),
            flush_within: None,
        });
        waiting.push_back((
            placed.expect("there is space").group,
            self.now.ticks,
            producer,
        ));
        number
    }

    fn end_turn(&mut self, number: usize) {
        let mut ops = Vec::new();
        let journal = &mut self.shards[number].journal;
        journal.end_turn(self.now, &Caller::default(), &mut ops);
        for op in ops {
            let (ticket, disk) = (op.ticket(), &mut self.shards[number].disk);
            // Nothing is read back, so written bytes are not kept.
            let done = if let DiskOp::Write { data, .. } = &op {
                let result = Ok(DiskOutput::Written(ByteCount(data.len() as u64)));
                DiskDone { ticket, result }
            } else {
                disk.submit(self.now.ticks, op);
                disk.finish(ticket)
            };
            let ends = self.admit() + SERVICE;
            self.in_flight.entry(ends).or_default().push((number, done));
        }
    }

    /// Returns when the device begins one more operation.
    fn admit(&mut self) -> Ticks {
        let (now, slot_span) = (self.now.ticks.0, PERIOD.div_ceil(300));
        let period_began = |time: u64| time - time % PERIOD;
        *self.operations.entry(now / PERIOD + 1).or_default() += 1;
        let last_period = self.operations.get(&(now / PERIOD)).unwrap_or(&0);
        let debt = last_period.saturating_sub(150) * Span::micros(50).0;
        let mut take_slot = |earliest: u64| {
            self.next_slot = self.next_slot.max(earliest) + slot_span;
            self.next_slot - slot_span
        };
        Ticks(now.max(match self.device {
            Device::Unlimited => now,
            Device::Budgeted => period_began(take_slot(period_began(now))),
            Device::Spaced => take_slot(now),
            Device::Pausing => period_began(now) + PERIOD / 10,
            Device::Emulated => period_began(now) + debt,
            Device::Noisy => end_of_random_pause(now),
            Device::Even(delay) => now + delay.0,
        }))
    }

    fn p99(&mut self, span: Span) -> Span {
        let latencies = self.run(Load::Open, span);
        latencies[latencies.len() * 99 / 100]
    }

    /// Runs the open load for `windows` windows, and counts those that end with a flush limit.
    fn paced_windows(&mut self, windows: usize) -> usize {
        let is_paced = |_: &usize| {
            self.run(Load::Open, Span::millis(500));
            !self.limits().is_empty()
        };
        (0..windows).filter(is_paced).count()
    }

    fn limits(&self) -> Vec<u64> {
        let shards = self.shards.iter();
        shards
            .filter_map(|it| it.journal.writer.pacer.rate())
            .collect()
    }
}

/// Returns the time from which `Device::Noisy` works in the 10 ms that contain `now`.
fn end_of_random_pause(now: u64) -> u64 {
    let slot = Span::millis(10).0;
    let mut random = Random::with_seed(now / slot);
    let pause = Span::millis(3 + random.below(6));
    now - now % slot + pause.0 * u64::from(random.one_in(25))
}

fn median_with_random_stalls() -> Span {
    let mut model = Model::warmed(2, Device::Noisy, Load::Open);
    let latencies = model.run(Load::Open, Span::seconds(30));
    latencies[latencies.len() / 2]
}

#[test]
fn random_stalls_do_not_lower_the_limit_again_and_again() {
    let median = median_with_random_stalls();

    assert!(median <= Span::micros(500), "{median:?}");
}

#[test]
fn shards_share_3000_operations_a_second_with_a_p99_of_5_ms() {
    for (shards, device) in [
        (1, Device::Budgeted),
        (2, Device::Budgeted),
        (8, Device::Budgeted),
        (8, Device::Spaced),
    ] {
        let mut model = Model::warmed(shards, device, Load::Open);

        let p99 = model.p99(Span::seconds(2));

        let limits = model.limits();
        assert!(p99 <= Span::millis(5), "{device:?}, {limits:?}: {p99:?}");
        assert!(
            (1_500..3_000).contains(&limits.iter().sum::<u64>()),
            "{device:?}, {limits:?}"
        );
    }
}

#[test]
fn thirty_two_shards_stall_in_few_writes_and_are_paced_only_by_a_limited_device() {
    let mut model = Model::warmed(32, Device::Budgeted, Load::Open);
    let counts = |model: &Model| {
        let writers = model.shards.iter().map(|it| &it.journal.writer);
        writers.fold((0, 0), |sum, it| {
            (sum.0 + it.pacer.stalls, sum.1 + it.counts().groups)
        })
    };

    let before = counts(&model);
    model.run(Load::Open, Span::seconds(4));

    let (stalls, groups) = (counts(&model).0 - before.0, counts(&model).1 - before.1);
    assert!(stalls * 20 <= groups, "{stalls} of {groups}");
    for device in [Device::Unlimited, Device::Noisy] {
        assert_eq!(
            Model::warmed(32, device, Load::Open).limits(),
            [0; 0],
            "{device:?}"
        );
    }
}

#[test]
fn a_limit_stays_although_producers_send_more_batches_once_the_stalls_have_ended() {
    for (shards, width) in [(2, 2), (8, 8), (32, 2)] {
        let load = Load::Merging(width);
        let mut model = Model::warmed(shards, Device::Budgeted, load);

        let mut latencies = Vec::new();
        for _ in 0..10 {
            latencies.extend(model.run(load, Span::millis(500)));
            assert_eq!(model.limits().len(), width, "{shards} shards");
        }

        latencies.sort_unstable();
        let p99 = latencies[latencies.len() * 99 / 100];
        assert!(p99 <= Span::millis(6), "{shards} shards: {p99:?}");
    }
}

#[test]
fn stalls_beside_background_io_neither_lower_nor_drop_a_limit() {
    let mut model = Model::warmed(2, Device::Budgeted, Load::Open);
    let learnt = model.limits();

    model.device = Device::Pausing;
    for _ in 0..40 {
        let (now, device) = (
            model.now.ticks,
            &model.shards[0].journal.writer.scheduler.device,
        );
        device.enqueue(now, 4 << 20);
        device.release(4 << 20);
        model.run(Load::Open, Span::millis(100));
    }

    assert!(learnt.len() == 2 && model.limits() == learnt, "{learnt:?}");
}

#[test]
fn a_budget_holds_for_the_shards_that_write_unless_it_slows_their_producers() {
    let flushes_per_second = |shards, load| {
        let mut model = Model::warmed(shards, Device::Unlimited, load);
        (model.shards.iter_mut()).for_each(|it| it.journal.limit_flushes(Some(2_000)));
        model.run(load, Span::seconds(2));
        let groups = |model: &Model| -> u64 {
            let shards = model.shards.iter();
            shards.map(|it| it.journal.writer.counts().groups).sum()
        };
        let before = groups(&model);
        model.run(load, Span::seconds(2));
        (groups(&model) - before) / 2
    };

    for (shards, load) in [(1, Load::Open), (8, Load::Open), (32, Load::Merging(2))] {
        // A group also ends with each chunk, which is small here.
        let rate = flushes_per_second(shards, load);
        assert!((1_700..=2_300).contains(&rate), "{shards} shards: {rate}");
    }
    for load in [Load::Closed(1), Load::Closed(4)] {
        assert!(flushes_per_second(1, load) > 8_000, "{load:?}");
    }
}

#[test]
fn the_limit_falls_until_the_stalls_of_an_emulated_disk_end() {
    let mut model = Model::warmed(2, Device::Emulated, Load::Open);

    let p99 = model.p99(Span::seconds(2));

    assert!(p99 <= Span::millis(4), "{:?}: {p99:?}", model.limits());
}

#[test]
fn probing_the_limit_keeps_latency_low_and_lifts_it_on_a_faster_device() {
    let mut model = Model::warmed(2, Device::Budgeted, Load::Open);

    let p99 = model.p99(Span::seconds(30));
    assert!(p99 <= Span::millis(5), "{p99:?}");
    model.device = Device::Unlimited;
    model.run(Load::Open, Span::seconds(40));

    assert_eq!(model.limits(), [0; 0]);
}

#[test]
fn no_limit_stays_where_it_does_not_help() {
    for (device, load) in [
        (Device::Unlimited, Load::Open),
        (Device::Pausing, Load::Open),
        (Device::Budgeted, Load::Closed(1)),
        (Device::Budgeted, Load::Closed(4)),
    ] {
        let model = Model::warmed(1, device, load);

        assert_eq!(model.limits(), [0; 0], "{device:?}, {load:?}");
    }
}

#[test]
fn a_limit_outlasts_a_pause_but_does_not_stay_for_producers_that_wait_for_each_response() {
    for in_flight in [1, 64] {
        let mut model = Model::warmed(1, Device::Emulated, Load::Open);
        model.run(Load::Closed(0), Span::seconds(1));
        model.run(Load::Open, Span::seconds(1));
        assert_eq!(model.limits().len(), 1);

        model.run(Load::Closed(in_flight), Span::seconds(3));

        assert_eq!(model.limits(), [0; 0], "{in_flight} in flight");
    }
}

#[test]
fn an_entry_after_a_pause_is_flushed_at_once_in_spite_of_a_limit() {
    let mut model = Model::warmed(1, Device::Budgeted, Load::Open);
    model.run(Load::Closed(0), Span::millis(10));

    let latencies = model.run(Load::Closed(1), Span(SERVICE.0 + STEP.0));

    assert_eq!((model.limits().len(), latencies), (1, vec![SERVICE]));
}

#[test]
fn an_evenly_slow_disk_has_neither_a_limit_nor_stalls() {
    for (shards, micros) in [(1, 3_500), (1, 4_500), (2, 6_000), (8, 9_000)] {
        let mut model = Model::warmed(shards, Device::Even(Span::micros(micros)), Load::Open);

        let paced = model.paced_windows(10);

        // No limit is set without stalls, so there was none while it warmed up either.
        let stalls = model.shards.iter().map(|it| it.journal.writer.pacer.stalls);
        assert_eq!((paced, stalls.sum()), (0, 0u64), "{micros} us");
    }
}

#[test]
fn a_disk_that_becomes_evenly_slow_fails_one_trial_and_then_has_neither_a_limit_nor_stalls() {
    for micros in [3_500, 4_500, 6_000, 9_000] {
        let mut model = Model::warmed(1, Device::Unlimited, Load::Open);
        model.device = Device::Even(Span::micros(micros));
        model.run(Load::Open, Span::seconds(3));
        let stalls = |model: &Model| model.shards[0].journal.writer.pacer.stalls;
        let stalls_before = stalls(&model);

        // That is longer than the wait for the next trial.
        let paced = model.paced_windows(50);

        assert_eq!((paced, stalls(&model)), (0, stalls_before), "{micros} us");
    }
}

#[test]
fn a_disk_that_was_evenly_slow_is_paced_once_it_is_fast_and_has_a_quota() {
    let mut model = Model::warmed(1, Device::Even(Span::millis(9)), Load::Open);

    model.device = Device::Budgeted;
    model.run(Load::Open, Span::seconds(25));

    assert_eq!(model.limits().len(), 1);
}
