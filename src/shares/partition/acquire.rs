//! Acquisition of share records: locks available records for a member (KIP-932).

use std::ops::ControlFlow;

use super::throttle::Throttle;
use super::{Acquired, Acquirer, LogBatch, SharePartition, State, size};

/// The progress of one call of `SharePartition::acquire`.
struct Acquisition<'a> {
    acquirer: &'a Acquirer,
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
    /// Whether an available record is throttled, so that the batch is delivered on its own.
    is_throttled: bool,
}

impl SharePartition {
    /// Acquires the available share records of these batches for a member: takes their acquisition
    /// lock and increments their delivery count (KIP-932).
    ///
    /// The batches are consecutive in the log, starting at `from`; offsets between them are gaps.
    /// Records near the delivery count limit are acquired in smaller numbers (KAFKA-17541).
    pub fn acquire(
        &mut self,
        from: i64,
        batches: &[LogBatch],
        acquirer: &Acquirer,
    ) -> Vec<Acquired> {
        if from > self.end {
            // The read began before the share partition's start offset was reset.
            return Vec::new();
        }
        let mut acquisition = Acquisition {
            acquirer,
            ranges: Vec::new(),
            count: 0,
            created: None,
            current: None,
            throttle: Throttle::new(self.config.deliveries_max),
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
                if self.end - self.start >= self.config.in_flight_max {
                    break;
                }
                self.add_in_flight(batch.last, &mut acquisition);
            }
            if self.acquire_batch(batch, &mut acquisition).is_break() {
                break;
            }
        }
        self.advance();
        acquisition.ranges
    }

    /// Makes the new records up to `last` available. They join the in-flight batch created by this
    /// acquisition until it reaches the client's batch size.
    fn add_in_flight(&mut self, last: i64, acquisition: &mut Acquisition<'_>) {
        let acquirer = acquisition.acquirer;
        let has_capacity =
            |first: &i64| acquirer.is_exact || size(*first, self.end - 1) < acquirer.batch_size;
        let first = acquisition.created.filter(has_capacity).unwrap_or(self.end);
        acquisition.created = Some(first);
        self.in_flight_batches.insert(first, last);
        self.extend(last + 1, State::Available);
    }

    /// Acquires the available records of one batch of the log, until a limit is reached.
    fn acquire_batch(
        &mut self,
        batch: &LogBatch,
        acquisition: &mut Acquisition<'_>,
    ) -> ControlFlow<()> {
        self.split(batch.first);
        let mut next = batch.first;
        while let Some(mut range) = self.first_available(next, batch.last) {
            let current = acquisition.current.filter(|it| range.first <= it.last);
            let in_flight =
                current.unwrap_or_else(|| self.in_flight_batch(&range, &acquisition.throttle));
            let allowance = acquisition.allowance(in_flight, range.deliveries);
            if allowance == 0 {
                return ControlFlow::Break(());
            }
            range.last = range.last.min(in_flight.last);
            if size(range.first, range.last) > allowance {
                range.last = range.first + allowance as i64 - 1;
            }
            range.deliveries += 1;
            next = range.last + 1;
            self.split(next);
            if let Some(run) = self.runs.get_mut(&range.first) {
                run.deliveries = range.deliveries;
                run.state = State::Acquired {
                    to: acquisition.acquirer.member.clone(),
                    until: acquisition.acquirer.until,
                };
            }
            acquisition.add(range);
        }
        ControlFlow::Continue(())
    }

    /// Returns the first available run that starts in `from..=last`, clamped to `last`.
    fn first_available(&self, from: i64, last: i64) -> Option<Acquired> {
        let mut runs = self.runs.range(from..).take_while(|run| *run.0 <= last);
        let (first, run) = runs.find(|(_, run)| run.state == State::Available)?;
        Some(Acquired {
            first: *first,
            last: run.last.min(last),
            deliveries: run.deliveries,
        })
    }

    /// Returns the in-flight batch in which an available range starts.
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
    /// Returns true if the acquisition must stop before this log batch.
    fn ends_before(&self, batch: &LogBatch) -> bool {
        let is_past = |current: InFlightBatch| current.is_throttled && current.last < batch.first;
        self.count >= self.acquirer.records_max || self.current.is_some_and(is_past)
    }

    /// Moves on to records of `batch` that were delivered `deliveries` times, and returns how many
    /// of them may be acquired.
    fn allowance(&mut self, batch: InFlightBatch, deliveries: i16) -> usize {
        if let Some(previous) = self.current.replace(batch)
            && previous.first != batch.first
            && (previous.is_throttled || batch.is_throttled)
        {
            return 0;
        }
        let mut limit = self
            .throttle
            .limit(deliveries, size(batch.first, batch.last));
        if self.acquirer.is_exact {
            limit = limit.min(self.acquirer.records_max);
        }
        limit.saturating_sub(self.count)
    }

    fn add(&mut self, range: Acquired) {
        self.count += size(range.first, range.last);
        match self.ranges.last_mut() {
            Some(previous)
                if previous.last + 1 == range.first
                    && previous.deliveries == range.deliveries
                    && size(previous.first, previous.last) < self.acquirer.batch_size =>
            {
                previous.last = range.last;
            }
            _ => self.ranges.push(range),
        }
    }
}
