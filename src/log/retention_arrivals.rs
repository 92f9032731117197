//! Tracks how long records have been stored. Records copied in with old timestamps would expire
//! before any consumer saw them, so time-based retention gives them a grace period.

use super::offset::Offset;
use thalweg_base::{Span, Ticks};

/// The offset below which a partition's records are past their grace period.
///
/// The log end offset is sampled, and the sample takes effect one period later. This costs 24 bytes
/// per partition and nothing per record, but a record waits for up to two periods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Arrivals {
    settled: Offset,
    marked: Offset,
    /// When `marked` was sampled, or zero before the first sample.
    marked_at: Ticks,
}

impl Arrivals {
    /// Returns whether no sample has been taken yet.
    pub fn is_new(&self) -> bool {
        self.marked_at == Ticks(0)
    }

    /// Exempts the records below `end`, which arrived long before startup, from the grace period.
    pub fn found(&mut self, end: Offset) {
        self.settled = end;
    }

    /// Gives the records that replace those from `end` on a grace period of their own.
    pub fn truncate(&mut self, end: Offset) {
        (self.settled, self.marked) = (self.settled.min(end), self.marked.min(end));
    }

    /// Samples the log end offset `end`, and returns the offset below which records have been
    /// stored for `wait`.
    pub fn settle(&mut self, end: Offset, wait: Span, now: Ticks) -> Offset {
        let is_new = self.is_new();
        if is_new || now.since(self.marked_at) >= wait {
            if !is_new {
                self.settled = self.marked;
            }
            (self.marked, self.marked_at) = (end, now);
        }
        self.settled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Span = Span::seconds(300);

    #[test]
    fn every_record_is_kept_for_one_to_two_grace_periods() {
        let mut arrivals = Arrivals::default();
        // One record per second, and a check every five.
        for second in 1..10_000 {
            let (now, end) = (Ticks(0) + Span::seconds(second), Offset(second as i64));
            if second % 5 > 0 {
                continue;
            }

            let settled = arrivals.settle(end, WAIT, now).0;

            assert!(
                settled <= second as i64 - 300 || settled == 0,
                "{second}: {settled}"
            );
            assert!(
                settled >= second as i64 - 2 * 300 - 10,
                "{second}: {settled}"
            );
        }
    }

    #[test]
    fn records_at_truncated_offsets_get_a_new_grace_period() {
        let mut arrivals = Arrivals::default();
        arrivals.found(Offset(7));
        arrivals.settle(Offset(9), WAIT, Ticks(5));

        arrivals.truncate(Offset(3));

        assert_eq!(arrivals.settle(Offset(9), WAIT, Ticks(6)), Offset(3));
        assert_eq!(arrivals.settle(Offset(9), WAIT, Ticks(5) + WAIT), Offset(3));
    }

    #[test]
    fn records_from_long_before_startup_get_no_grace_period() {
        let mut arrivals = Arrivals::default();
        assert!(arrivals.is_new());
        arrivals.found(Offset(7));

        assert_eq!(arrivals.settle(Offset(9), WAIT, Ticks(5)), Offset(7));
        let later = Ticks(5) + WAIT;
        assert_eq!(arrivals.settle(Offset(20), WAIT, later), Offset(9));
    }
}
