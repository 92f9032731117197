//! Histograms of the time that a topic's records spend on each part of their way.

use super::time::Span;

/// A part of a record's way from its producer to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// From the record's timestamp to its arrival.
    BeforeBroker,
    /// From its arrival until the high watermark has passed it.
    UntilCommit,
    /// From then until a Fetch response has it.
    UntilFetch,
}

impl Delay {
    pub const ALL: [Self; 3] = [Self::BeforeBroker, Self::UntilCommit, Self::UntilFetch];
}

/// The upper bounds of the buckets. They are few, because each topic has three histograms.
pub const DELAY_BOUNDS_MS: [u64; 11] = [1, 5, 10, 25, 50, 100, 250, 500, 1_000, 5_000, 30_000];

/// The numbers in a `DelayHistogram`.
pub const DELAY_FIELDS: usize = DELAY_BOUNDS_MS.len() + 2;

/// The records in each bucket and above the last, and then the sum of their delays in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DelayHistogram(pub [u64; DELAY_FIELDS]);

impl DelayHistogram {
    pub fn note(&mut self, delay: Span, records: u64) {
        let micros = delay.0 / 1_000;
        let bucket = DELAY_BOUNDS_MS.partition_point(|bound| bound * 1_000 < micros);
        self.0[bucket] = self.0[bucket].saturating_add(records);
        let sum = &mut self.0[DELAY_FIELDS - 1];
        *sum = sum.saturating_add(micros.saturating_mul(records));
    }

    /// Notes records whose delays are spread evenly around `mean`, up to `longest`. All at the mean
    /// would hide that half of them miss a target.
    pub fn note_spread(&mut self, mean: Span, longest: Span, records: u64) {
        let reach = longest.0.saturating_sub(mean.0).min(mean.0);
        let quarter = if reach < Span::millis(1).0 {
            0
        } else {
            records / 4
        };
        self.note(mean, records - 4 * quarter);
        if quarter > 0 {
            for step in [1, 3, 5, 7] {
                self.note(Span(mean.0 - reach + reach / 4 * step), quarter);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_records_keep_their_number_and_their_mean() {
        let mut histogram = DelayHistogram::default();

        histogram.note_spread(Span::millis(200), Span::millis(400), 41);

        let expected = [0, 0, 0, 0, 10, 0, 21, 10, 0, 0, 0, 0, 41 * 200_000];
        assert_eq!(histogram.0, expected);
    }
}
