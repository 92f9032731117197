//! Metric definitions and samples, as plain data. Other modules export them.
//!
//! Each metric is defined once, beside the code that measures it. `src/docs/metrics.md` is
//! generated from the text of those definitions, so their arguments must be literals.

use super::time::Span;

/// The definition of a metric: its Prometheus name, help text and type.
#[derive(Debug, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    pub help: &'static str,
    pub kind: MetricKind,
    /// The names of the labels that the metric has besides the shard.
    pub labels: &'static [&'static str],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that only increases, starting from zero with each process.
    Counter,
    Gauge,
    Histogram,
}

impl Metric {
    const fn new(name: &'static str, help: &'static str, kind: MetricKind) -> Self {
        Self {
            name,
            help,
            kind,
            labels: &[],
        }
    }

    pub const fn counter(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, MetricKind::Counter)
    }

    pub const fn gauge(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, MetricKind::Gauge)
    }

    pub const fn histogram(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, MetricKind::Histogram)
    }

    pub const fn by(self, labels: &'static [&'static str]) -> Self {
        Self { labels, ..self }
    }

    pub fn whole(&'static self, label: impl Into<String>, value: u64) -> Reading {
        self.reading(label.into(), ReadingValue::Whole(value))
    }

    pub fn seconds(&'static self, label: impl Into<String>, span: Span) -> Reading {
        self.reading(label.into(), ReadingValue::Seconds(span))
    }

    pub fn spread(&'static self, label: impl Into<String>, spread: SpanHistogram) -> Reading {
        self.reading(label.into(), ReadingValue::Spread(Box::new(spread)))
    }

    fn reading(&'static self, label: String, value: ReadingValue) -> Reading {
        assert_eq!(self.labels.len(), 1, "a reading has one label");
        Reading::new(self, value).of(self.labels[0], label)
    }
}

/// One sample of a metric: a number or a latency histogram.
#[derive(Clone, Debug)]
pub struct Reading {
    pub metric: &'static Metric,
    /// An optional label name and value. The collector adds the shard label.
    pub label: Option<(&'static str, String)>,
    pub value: ReadingValue,
}

#[derive(Clone, Debug)]
pub enum ReadingValue {
    Whole(u64),
    Seconds(Span),
    Spread(Box<SpanHistogram>),
}

impl Reading {
    pub fn whole(metric: &'static Metric, value: u64) -> Self {
        Self::new(metric, ReadingValue::Whole(value))
    }

    pub fn seconds(metric: &'static Metric, span: Span) -> Self {
        Self::new(metric, ReadingValue::Seconds(span))
    }

    pub fn spread(metric: &'static Metric, spread: SpanHistogram) -> Self {
        Self::new(metric, ReadingValue::Spread(Box::new(spread)))
    }

    fn new(metric: &'static Metric, value: ReadingValue) -> Self {
        Self {
            metric,
            label: None,
            value,
        }
    }

    pub fn of(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.label = Some((name, value.into()));
        self
    }
}

/// The upper bounds of the histogram buckets. Longer durations go to an overflow bucket.
pub const BUCKET_BOUNDS: [Span; 15] = [
    Span(50_000),
    Span(100_000),
    Span(250_000),
    Span(500_000),
    Span(1_000_000),
    Span(2_000_000),
    Span(5_000_000),
    Span(10_000_000),
    Span(25_000_000),
    Span(50_000_000),
    Span(100_000_000),
    Span(250_000_000),
    Span(500_000_000),
    Span(1_000_000_000),
    Span(5_000_000_000),
];

/// A histogram of durations with fixed buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanHistogram {
    /// The count of each bucket in `BUCKET_BOUNDS`, then of the overflow bucket. Not cumulative.
    pub counts: [u64; BUCKET_BOUNDS.len() + 1],
    /// The sum of all recorded durations, in nanoseconds.
    pub sum_ns: u64,
}

impl SpanHistogram {
    /// Returns the index of the bucket for `span`.
    #[inline]
    pub fn class_of(span: Span) -> usize {
        BUCKET_BOUNDS.partition_point(|bound| bound.0 < span.0)
    }

    #[inline]
    pub fn note(&mut self, span: Span) {
        self.counts[Self::class_of(span)] += 1;
        self.sum_ns = self.sum_ns.saturating_add(span.0);
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_covers_it() {
        let mut histogram = SpanHistogram::default();

        for span in [Span(0), Span(50_000), Span(50_001), Span::seconds(9)] {
            histogram.note(span);
        }

        assert_eq!((histogram.counts[0], histogram.counts[1]), (2, 1));
        assert_eq!(histogram.counts[BUCKET_BOUNDS.len()], 1);
        assert_eq!((histogram.count(), histogram.sum_ns), (4, 9_000_100_001));
    }
}
