//! Acquisition: which of the batches that were read for a member it gets.

use super::throttle::Throttle;
use super::{Acquired, LogBatch, SharePartition, State, Taker, size};

/// The progress of one call of `SharePartition::acquire`.
struct Acquisition<'a> {
    taker: &'a Taker,
    ranges: Vec<Acquired>,
    /// The number of records in `ranges`.
    count: usize,
    /// The first offset of the newest in-flight batch that this acquisition has created.
    created: Option<i64>,
    /// The in-flight batch that records were last taken from.
    current: Option<InFlightBatch>,
    throttle: Throttle,
}

#[derive(Clone, Copy)]
struct InFlightBatch {
    first: i64,
    last: i64,
    /// One of its available records is throttled, so it is not delivered with other batches.
    is_throttled: bool,
}

impl SharePartition {
    /// Acquires the available records of these batches for a member. The batches were read from
    /// `from` on and follow one another in the log: offsets between them have no record. Records
    /// that approach the delivery count limit are acquired in smaller numbers (KAFKA-17541).
    pub fn acquire(&mut self, from: i64, batches: &[LogBatch], taker: &Taker) -> Vec<Acquired> {
        if from > self.end {
            // The read began before the share partition's start offset was reset.
            return Vec::new();
        }
        let mut acquisition = Acquisition {
            taker,
            ranges: Vec::new(),
            count: 0,
            created: None,
            current: None,
            throttle: Throttle::new(self.deliveries_max),
        };
        let mut reached = from;
        for batch in batches {
            if acquisition.ends_before(batch) {
                break;
            }
            self.archive(reached, batch.first);
            reached = batch.last + 1;
            if !batch.is_shown {
                self.archive(batch.first, reached);
                continue;
            }
            if batch.last >= self.end {
                if self.end - self.start >= self.in_flight_max {
                    break;
                }
                self.add_in_flight(batch.last, &mut acquisition);
            }
            if !self.acquire_batch(batch, &mut acquisition) {
                break;
            }
        }
        self.advance();
        acquisition.ranges
    }

    /// Makes the new records up to `last` available. They join the in-flight batch that this
    /// acquisition has created, until that has the size which the client asks for.
    fn add_in_flight(&mut self, last: i64, acquisition: &mut Acquisition<'_>) {
        let taker = acquisition.taker;
        let has_room =
            |first: &i64| taker.is_exact || size(*first, self.end - 1) < taker.batch_size;
        let first = acquisition.created.filter(has_room).unwrap_or(self.end);
        acquisition.created = Some(first);
        self.in_flight_batches.insert(first, last);
        self.extend(last + 1, State::Available);
    }

    /// Acquires the available records of one batch of the log. Returns false if a limit has ended
    /// the acquisition.
    fn acquire_batch(&mut self, batch: &LogBatch, acquisition: &mut Acquisition<'_>) -> bool {
        self.split(batch.first);
        let mut next = batch.first;
        while let Some(mut range) = self.first_available(next, batch.last) {
            let current = acquisition.current.filter(|it| range.first <= it.last);
            let in_flight =
                current.unwrap_or_else(|| self.in_flight_batch(&range, &acquisition.throttle));
            let room = acquisition.room(in_flight, range.deliveries);
            if room == 0 {
                return false;
            }
            range.last = range.last.min(in_flight.last);
            if size(range.first, range.last) > room {
                range.last = range.first + room as i64 - 1;
            }
            range.deliveries += 1;
            next = range.last + 1;
            self.split(next);
            if let Some(run) = self.runs.get_mut(&range.first) {
                run.deliveries = range.deliveries;
                run.state = State::Lent {
                    to: acquisition.taker.member.clone(),
                    until: acquisition.taker.until,
                };
            }
            acquisition.add(range);
        }
        true
    }

    /// The first available run that begins in `from ..= last`, cut at `last`, with its delivery
    /// count so far.
    fn first_available(&self, from: i64, last: i64) -> Option<Acquired> {
        let mut runs = self.runs.range(from..).take_while(|run| *run.0 <= last);
        let (first, run) = runs.find(|(_, run)| run.state == State::Available)?;
        Some(Acquired {
            first: *first,
            last: run.last.min(last),
            deliveries: run.deliveries,
        })
    }

    /// The in-flight batch in which an available range begins.
    fn in_flight_batch(&self, range: &Acquired, throttle: &Throttle) -> InFlightBatch {
        let batch = self.in_flight_batches.range(..=range.first).next_back();
        let (first, last) = batch.map_or((range.first, -1), |(first, last)| (*first, *last));
        assert!(range.first <= last, "{range:?} is in no in-flight batch");
        let mut runs = self.runs.range(range.first..=last).map(|(_, run)| run);
        InFlightBatch {
            first,
            last,
            is_throttled: runs
                .any(|run| run.state == State::Available && throttle.applies_to(run.deliveries)),
        }
    }
}

impl Acquisition<'_> {
    /// Whether nothing may be acquired from this batch of the log on.
    fn ends_before(&self, batch: &LogBatch) -> bool {
        let is_past = |current: InFlightBatch| current.is_throttled && current.last < batch.first;
        self.count >= self.taker.records_max || self.current.is_some_and(is_past)
    }

    /// Moves on to records of `batch` that were delivered `deliveries` times, and returns how many
    /// of them may be acquired.
    fn room(&mut self, batch: InFlightBatch, deliveries: i16) -> usize {
        if let Some(previous) = self.current.replace(batch)
            && previous.first != batch.first
            && (previous.is_throttled || batch.is_throttled)
        {
            return 0;
        }
        let mut limit = self
            .throttle
            .limit(deliveries, size(batch.first, batch.last));
        if self.taker.is_exact {
            limit = limit.min(self.taker.records_max);
        }
        limit.saturating_sub(self.count)
    }

    fn add(&mut self, range: Acquired) {
        self.count += size(range.first, range.last);
        match self.ranges.last_mut() {
            Some(previous)
                if previous.last + 1 == range.first
                    && previous.deliveries == range.deliveries
                    && size(previous.first, previous.last) < self.taker.batch_size =>
            {
                previous.last = range.last;
            }
            _ => self.ranges.push(range),
        }
    }
}
