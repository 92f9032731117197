//! The due times of one producer's records in an open loop.

use crate::burst::Bursts;

/// A producer's share of the bursts. Producers take their records in turn.
#[derive(Clone, Copy, Debug)]
struct BurstShare {
    bursts: Bursts,
    producer: u64,
    producers: u64,
    /// The first record, among those of all producers, that is never due.
    end: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// The due time of record 0.
    start_ns: u64,
    interval_ns: f64,
    /// The number of the next record.
    next: u64,
    /// With bursts, `interval_ns` is unused.
    burst: Option<BurstShare>,
}

impl Schedule {
    /// Starts the schedule of one of `producers`, which together send `rate` records per second.
    /// They start in turn, so that many slow producers do not send in bursts.
    pub fn new(rate: u64, producer: u32, producers: u32, now_ns: u64) -> Self {
        let record_ns = 1e9 / rate as f64;
        Self {
            start_ns: now_ns + (record_ns * f64::from(producer)) as u64,
            interval_ns: record_ns * f64::from(producers),
            next: 0,
            burst: None,
        }
    }

    /// Starts the schedule of one of `producers`, for `count` bursts or without an end.
    pub fn of_bursts(
        bursts: Bursts,
        count: Option<u64>,
        producer: u32,
        producers: u32,
        start_ns: u64,
    ) -> Self {
        let share = BurstShare {
            bursts,
            producer: producer.into(),
            producers: producers.into(),
            end: count.map_or(u64::MAX, |it| bursts.first_record(it)),
        };
        Self {
            start_ns,
            interval_ns: 0.0,
            next: 0,
            burst: Some(share),
        }
    }

    /// Returns the due time of the record that is `ahead` records after the next one.
    pub fn due_ns(&self, ahead: u64) -> u64 {
        let Some(share) = self.burst else {
            return self.start_ns + (self.interval_ns * (self.next + ahead) as f64) as u64;
        };
        match (self.next + ahead) * share.producers + share.producer {
            record if record < share.end => self.start_ns + share.bursts.due_ns(record),
            _ => u64::MAX,
        }
    }

    /// Takes the next record if it is due, and returns its due time.
    pub fn take(&mut self, now_ns: u64) -> Option<u64> {
        let due_ns = Some(self.due_ns(0)).filter(|it| *it <= now_ns)?;
        self.next += 1;
        Some(due_ns)
    }

    /// Returns the waits of the next `limit` records that are due, each with its number of records.
    /// Waits within 1 % share the highest, because an overloaded run can leave billions.
    pub fn waits(mut self, now_ns: u64, mut limit: u64) -> impl Iterator<Item = (u64, u64)> {
        std::iter::from_fn(move || {
            let waited_ns = now_ns.checked_sub(self.due_ns(0))?;
            let count = limit.min(self.due_within(waited_ns / 128));
            self.next += count;
            limit -= count;
            (count > 0).then_some((waited_ns, count))
        })
    }

    /// Counts the next record and those that are due within `ns` of it; in bursts, at least half.
    fn due_within(&self, ns: u64) -> u64 {
        if self.burst.is_none() {
            return 1 + (ns as f64 / self.interval_ns) as u64;
        }
        let mut count = 1;
        while self.due_ns(2 * count - 1) <= self.due_ns(0) + ns {
            count *= 2;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_low_rate_producers_keep_the_rate_in_every_tenth_of_a_second() {
        let mut tenths = [0; 30];
        for producer in 0..500 {
            let mut schedule = Schedule::new(500, producer, 500, 0);
            while let Some(due_ns) = schedule.take(2_999_999_999) {
                tenths[(due_ns / 100_000_000) as usize] += 1;
            }
        }

        assert_eq!(tenths, [50; 30]);
    }

    #[test]
    fn each_due_record_that_was_not_taken_has_a_wait() {
        let schedule = Schedule::new(1_000_000, 0, 1, 0);

        let waits = Vec::from_iter(schedule.waits(1_000_000_000, u64::MAX));

        assert_eq!(waits.iter().map(|it| it.1).sum::<u64>(), 1_000_001);
        assert_eq!(waits[0].0, 1_000_000_000);
        assert!(waits.len() < 2_000, "{} samples", waits.len());
    }
}
