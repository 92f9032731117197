//! The lag in a partition, what stands in for it while it is unknown, and its sum over a topic.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use thalweg_base::WallMs;
use thalweg_base::activity::TopicLag;
use thalweg_log::{Backlog, Offset};

/// The lag in one or more partitions; see `TopicLag`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub records: u64,
    /// How many of `records` are taken as unread: see `TrackedPartition::is_last_record`.
    pub waiting: u64,
    /// The oldest known timestamp of a waiting record, or else that of any record.
    pub oldest: Option<WallMs>,
    /// Whether the timestamp is unknown in a partition with records.
    lacks_time: bool,
    /// Whether the end of a partition is unknown.
    pub is_partial: bool,
}

impl Lag {
    /// Returns `None` if the number of records is unknown. `finished` are those of a share group.
    pub fn of(backlog: Backlog, finished: &[Range<i64>]) -> Option<Self> {
        let (start, end) = (backlog.start.0, backlog.records_end?.0);
        let length = |from: i64, until: i64| until.max(from).abs_diff(from);
        let overlap = |range: &Range<i64>| length(range.start.max(start), range.end.min(end));
        let finished = finished.iter().map(overlap);
        let records = finished.fold(length(start, end), u64::saturating_sub);
        Some(Self {
            records,
            waiting: records,
            oldest: backlog.oldest.filter(|_| records > 0),
            ..Self::default()
        })
    }

    /// Returns what is left of a partition's lag at `from` once `to` is committed. The timestamp
    /// stays, since the later records are no older. Nothing is known after a rewind.
    pub fn advanced(self, from: Offset, to: Offset) -> Self {
        if to < from {
            return Self::default();
        }
        let read = to.0.abs_diff(from.0);
        Self {
            records: self.records.saturating_sub(read),
            waiting: self.waiting.saturating_sub(read),
            oldest: self.oldest.filter(|_| self.records > read),
            ..self
        }
    }

    /// Fills in what a measurement lacks from the partition's `earlier` lag.
    pub fn or_earlier(measured: Option<Self>, earlier: Self) -> Self {
        let lag = measured.unwrap_or(earlier);
        let oldest = lag.oldest.or(earlier.oldest).filter(|_| lag.records > 0);
        Self {
            oldest,
            lacks_time: lag.records > 0 && oldest.is_none(),
            is_partial: measured.is_none(),
            ..lag
        }
    }

    pub fn plus(self, other: Self) -> Self {
        let rank = |lag: Self| (lag.waiting > 0, lag.records > 0);
        let oldest = match rank(self).cmp(&rank(other)) {
            Ordering::Less => other.oldest,
            Ordering::Greater => self.oldest,
            Ordering::Equal => self.oldest.into_iter().chain(other.oldest).min(),
        };
        Self {
            records: self.records.saturating_add(other.records),
            waiting: self.waiting.saturating_add(other.waiting),
            oldest,
            lacks_time: self.lacks_time || other.lacks_time,
            is_partial: self.is_partial || other.is_partial,
        }
    }

    /// Returns the report of a topic's lag, which follows `last`. An unknown timestamp delays the
    /// start of the series in seconds, which would be too low, but does not break it.
    pub fn report(self, topic: &Arc<str>, last: Option<&TopicLag>, now: WallMs) -> TopicLag {
        let has_begun = last.is_some_and(|it| it.oldest.is_some());
        let oldest = self.oldest.filter(|_| has_begun || !self.lacks_time);
        let has_changed = last.is_some_and(|it| it.oldest != oldest);
        TopicLag {
            topic: topic.clone(),
            records: self.records,
            oldest,
            measured_at: match self.waiting {
                // A record that was read has the age 0.
                0 => oldest,
                _ => (has_changed && oldest.is_some()).then_some(now),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(records: u64, oldest: Option<i64>) -> Lag {
        Lag {
            records,
            waiting: records,
            oldest: oldest.map(WallMs),
            ..Lag::default()
        }
    }

    /// Returns the lag after a commit of `offset`, in a partition that had ten records from 5 on.
    fn next(offset: i64, now: Option<Lag>) -> (u64, Option<i64>, bool) {
        let earlier = measured(10, Some(70)).advanced(Offset(5), Offset(offset));
        let lag = Lag::or_earlier(now, earlier);
        (lag.records, lag.oldest.map(|it| it.0), lag.is_partial)
    }

    #[test]
    fn an_earlier_lag_stands_in_only_for_records_that_are_still_unread() {
        let timeless = Some(measured(20, None));

        assert_eq!(next(8, Some(measured(9, Some(80)))), (9, Some(80), false));
        assert_eq!(next(8, timeless), (20, Some(70), false));
        assert_eq!(next(8, None), (7, Some(70), true));
        assert_eq!(next(15, None), (0, None, true));
        assert_eq!(next(15, timeless), (20, None, false));
        assert_eq!(next(4, timeless), (20, None, false));
    }

    #[test]
    fn an_unknown_timestamp_delays_the_start_of_a_series_and_does_not_break_it() {
        let of = |oldest| Lag::or_earlier(Some(measured(1, oldest)), Lag::default());
        let report = |lag: Lag, last| lag.report(&"t".into(), last, WallMs(99));
        let (mixed, last) = (of(Some(70)).plus(of(None)), report(of(Some(60)), None));

        assert_eq!(report(mixed, None).oldest, None);
        assert_eq!(report(mixed, Some(&last)).oldest, Some(WallMs(70)));
    }
}
