//! Measures a connection's sampled Produce requests: their batches, and the ages of their records.
//!
//! A timestamp shows an age only if the producer has taken it from a clock, and that clock is
//! right. Event times are recognised by their order and pace. A clock's offset is the lowest recent
//! age, because some record is sent soon after it was created.

use thalweg_base::client_activity::{ClientCounts, Count};
use thalweg_base::delays::DelayHistogram;
use thalweg_base::{Span, Ticks, WallMs};

/// The largest lowest age that is taken for the network's delay, and not for a clock's offset.
const OFFSET_MS_MAX: u64 = 100;
/// The lowest age is that of the current and the previous period of this length.
const OFFSET_PERIOD: Span = Span::seconds(30);
/// How long a connection's timestamps count as event times after a sign of those.
const EVENT_TIME_WAIT: Span = Span::seconds(10);
/// How far the threads of a producer can append records out of the order of their timestamps.
const REORDER_MS_MAX: i64 = 100;
/// An older record is taken for a retry or a replay.
const AGE_MS_MAX: i64 = 30_000;
/// See `Count::WideBatches`.
const WIDE_MS_MIN: i64 = 100;
/// The partitions whose last batch is kept, and how long another cannot take the place of one.
const PARTITIONS_MAX: usize = 8;
const PARTITION_WAIT: Span = Span::seconds(2);

/// A batch that was appended.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchSample {
    /// A number for the topic and partition. Consecutive partitions have consecutive ones.
    pub partition: u64,
    pub records: u64,
    /// The timestamp of the first record, and the highest.
    pub first: WallMs,
    pub newest: WallMs,
    pub arrived: (Ticks, WallMs),
}

/// What a connection's earlier batches tell about its timestamps.
#[derive(Debug, Default)]
pub struct Timestamps {
    last_batches: [Option<BatchSample>; PARTITIONS_MAX],
    /// Whether a batch has been compared with an earlier one.
    has_compared: bool,
    event_times_until: Ticks,
    /// The lowest age in the previous and the current period, in milliseconds.
    lowest_ages: [Option<i64>; 2],
    period_end: Ticks,
}

impl Timestamps {
    /// Counts a batch that stands for `weight` batches. Known ages are also added to `ages`.
    pub fn measure(
        &mut self,
        batch: BatchSample,
        weight: u64,
        counts: &mut ClientCounts,
        ages: &mut DelayHistogram,
    ) {
        let (now, wall) = batch.arrived;
        let records = batch.records * weight;
        counts[Count::Batches] += weight;
        counts[Count::BatchRecords] += records;
        if batch.first.0 < 0 || batch.newest < batch.first {
            return;
        }
        self.compare(batch);
        let age = |timestamp: WallMs| wall.0.saturating_sub(timestamp.0);
        let lowest = self.lowest_age(age(batch.newest), now);
        // The wide batches of a wrong clock cannot be told from those of old events.
        if lowest.unsigned_abs() > OFFSET_MS_MAX {
            return;
        }
        let offset = lowest.min(0);
        let [first, newest] = [batch.first, batch.newest].map(|it| age(it).saturating_sub(offset));
        if now < self.event_times_until || first > AGE_MS_MAX {
            return;
        }
        let first_micros = first.unsigned_abs() * 1_000;
        let mean_micros = first_micros.midpoint(newest.unsigned_abs() * 1_000);
        counts[Count::AgedRecords] += records;
        counts.add_weighted(Count::AgeMicros, mean_micros, records);
        let [mean, longest] = [mean_micros, first_micros].map(Span::micros);
        ages.note_spread(mean, longest, records);
        if self.has_compared {
            counts[Count::HeldRecords] += records;
            counts.add_weighted(Count::HeldMicros, mean_micros, records);
            counts.add_weighted(Count::HeldFirstMicros, first_micros, records);
            counts[Count::WideBatches] += weight * u64::from(first - newest >= WIDE_MS_MIN);
        }
    }

    /// Compares a batch with the previous one of its partition, for signs of event times.
    fn compare(&mut self, batch: BatchSample) {
        let now = batch.arrived.0;
        let slot = &mut self.last_batches[batch.partition as usize % PARTITIONS_MAX];
        match *slot {
            Some(last) if last.partition == batch.partition => {
                let gap_ms = (now.since(last.arrived.0).0 / 1_000_000) as i64;
                let goes_back = last.newest.0 - batch.first.0 > REORDER_MS_MAX;
                // Also true of the batches that a producer has queued during an outage.
                let is_too_fast = batch.newest.0 - batch.first.0 > 2 * gap_ms + REORDER_MS_MAX;
                let is_rounded = [last.newest, batch.first, batch.newest].map(|it| it.0 % 1_000);
                if goes_back || is_too_fast || is_rounded == [0; 3] {
                    self.event_times_until = now + EVENT_TIME_WAIT;
                }
                self.has_compared = true;
            }
            Some(last) if now.since(last.arrived.0) < PARTITION_WAIT => return,
            Some(_) | None => {}
        }
        *slot = Some(batch);
    }

    /// Adds an age, and returns the lowest recent one.
    fn lowest_age(&mut self, age: i64, now: Ticks) -> i64 {
        if self.period_end <= now {
            self.lowest_ages = [self.lowest_ages[1], None];
            self.period_end = now + OFFSET_PERIOD;
        }
        let current = self.lowest_ages[1].map_or(age, |lowest| lowest.min(age));
        self.lowest_ages[1] = Some(current);
        self.lowest_ages[0].map_or(current, |previous| previous.min(current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_700_000_000_123;

    /// Measures 20 batches that arrive `gap_ms` apart. `ages` gives those of a batch's first and
    /// newest record. Returns the mean age, that of compared batches, and the wide batches.
    fn check(gap_ms: i64, ages: impl Fn(i64) -> (i64, i64)) -> (Option<u64>, Option<u64>, u64) {
        let (mut timestamps, mut counts) = (Timestamps::default(), ClientCounts::default());
        for number in 0..20 {
            let (at, (first, newest)) = (number * gap_ms, ages(number));
            let batch = BatchSample {
                partition: 3,
                records: 10,
                first: WallMs(START_MS + at - first),
                newest: WallMs(START_MS + at - newest),
                arrived: (Ticks(0) + Span::millis(at as u64), WallMs(START_MS + at)),
            };
            timestamps.measure(batch, 1, &mut counts, &mut DelayHistogram::default());
            if number == 1 {
                counts = ClientCounts::default();
            }
        }
        let mean = |sum, records| (counts[sum] / 1_000).checked_div(counts[records]);
        (
            mean(Count::AgeMicros, Count::AgedRecords),
            mean(Count::HeldMicros, Count::HeldRecords),
            counts[Count::WideBatches],
        )
    }

    #[test]
    fn a_lingering_producer_has_an_age_of_half_its_linger() {
        assert_eq!(check(510, |_| (502, 2)), (Some(252), Some(252), 18));
    }

    #[test]
    fn a_clock_that_is_off_has_no_age_and_shows_no_linger() {
        for offset in [-60_000, 60_000] {
            let lingering = check(510, |_| (offset + 502, offset + 2));
            let healthy = check(6, |_| (offset + 6, offset + 2));

            assert_eq!([lingering, healthy], [(None, None, 0); 2]);
        }
    }

    #[test]
    fn event_times_have_no_age() {
        let unordered = check(10, |number| (900, number % 2 * 300));
        let backfilled = check(10, |number| {
            let first = 86_400_000 - number * 1_001;
            (first, first - 1_000)
        });
        let rounded = check(70, |number| {
            let age = (START_MS + number * 70) % 1_000;
            (age, age)
        });
        let an_hour_old = check(1_000, |_| (3_600_950, 3_600_000));
        let absent = check(10, |number| (START_MS + number * 10 + 1, 0));

        assert_eq!([unordered, backfilled, an_hour_old], [(None, None, 0); 3]);
        assert_eq!([rounded, absent], [(None, None, 0); 2]);
    }
}
