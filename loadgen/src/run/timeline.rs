//! A run's latency and the broker's memory over time.

use std::fmt::Write;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thalweg_load::{Latencies, Length};

use crate::base::statistics::Percentiles;
use crate::base::text::grouped;

const INTERVAL: Duration = Duration::from_secs(10);
/// The interval of a run of at least `LONG_RUN`, whose table would otherwise fill several pages.
const LONG_INTERVAL: Duration = Duration::from_secs(60);
const LONG_RUN: Duration = Duration::from_secs(600);

/// The latency of the producers, or of the consumers if the run only consumes. A latency belongs to
/// the time of its response. Times count from the start of the measurement.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Timeline {
    /// (Seconds, p99 in microseconds since the previous point), about once a second.
    pub p99_us: Vec<(f64, f64)>,
    /// The same for the consumers, if the run also produces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumed_p99_us: Vec<(f64, f64)>,
    pub intervals: Vec<Interval>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Interval {
    pub end_seconds: f64,
    pub latency_us: Percentiles,
    /// The broker's resident memory at the end of the interval, if the broker is local.
    pub resident_mib: Option<f64>,
}

/// Builds a timeline from the latencies of each second.
pub struct TimelineRecorder {
    interval: Duration,
    only_consumes: bool,
    /// The end of the last second that was recorded.
    recorded: Duration,
    /// The latencies since the last complete interval.
    pending: Option<Latencies>,
    timeline: Timeline,
}

/// Returns the length of an interval in a run of `length`.
pub fn interval_of(length: Length) -> Duration {
    match length {
        Length::Time(time) if time >= LONG_RUN => LONG_INTERVAL,
        Length::Time(_) | Length::Records(_) => INTERVAL,
    }
}

impl TimelineRecorder {
    pub fn new(length: Length, only_consumes: bool) -> Self {
        Self {
            only_consumes,
            interval: interval_of(length),
            recorded: Duration::ZERO,
            pending: None,
            timeline: Timeline::default(),
        }
    }

    /// Adds the producers' and the consumers' latencies since the previous call. Calls
    /// `resident_mib` if an interval ends.
    pub fn record_sides(
        &mut self,
        at: Duration,
        [produced, consumed]: [&Latencies; 2],
        resident_mib: impl FnOnce() -> Option<f64>,
    ) {
        let (main, other) = match self.only_consumes {
            true => (consumed, None),
            false => (produced, Some(consumed).filter(|it| !it.is_empty())),
        };
        (self.timeline.consumed_p99_us).extend(other.map(|it| point(at, it)));
        if !main.is_empty() {
            self.record(at, main, resident_mib);
        }
    }

    fn record(
        &mut self,
        at: Duration,
        latencies: &Latencies,
        resident_mib: impl FnOnce() -> Option<f64>,
    ) {
        self.timeline.p99_us.push(point(at, latencies));
        let empty = || Latencies::new_from(latencies);
        self.pending.get_or_insert_with(empty).add(latencies);
        let index = |at: Duration| at.as_nanos() / self.interval.as_nanos();
        let has_ended = index(at) > index(self.recorded);
        self.recorded = at;
        if has_ended {
            self.end_interval(resident_mib());
        }
    }

    /// Ends the last interval, which may be shorter than the others.
    pub fn finish(mut self, resident_mib: Option<f64>) -> Timeline {
        self.end_interval(resident_mib);
        self.timeline
    }

    fn end_interval(&mut self, resident_mib: Option<f64>) {
        if let Some(latencies) = self.pending.take() {
            self.timeline.intervals.push(Interval {
                end_seconds: rounded(self.recorded),
                latency_us: Percentiles::of(&latencies),
                resident_mib,
            });
        }
    }
}

fn point(at: Duration, latencies: &Latencies) -> (f64, f64) {
    (
        rounded(at),
        (latencies.value_at_quantile(0.99) / 1_000) as f64,
    )
}

/// Returns seconds with two decimals, to keep the JSON short.
fn rounded(time: Duration) -> f64 {
    (time.as_secs_f64() * 100.0).round() / 100.0
}

impl Timeline {
    pub fn is_empty(&self) -> bool {
        self.p99_us.is_empty()
    }

    /// Returns the lowest and the highest p99 of the intervals, if there are several.
    pub fn p99_range_us(&self) -> Option<(f64, f64)> {
        let all = || self.intervals.iter().map(|it| it.latency_us.p99);
        let range = (all().reduce(f64::min)?, all().reduce(f64::max)?);
        (self.intervals.len() > 1).then_some(range)
    }

    /// Returns how much the broker's memory grew in the second half of the run. The first half is
    /// left out, because caches fill in it.
    pub fn late_growth_mib(&self) -> Option<f64> {
        let middle = (self.intervals.len() / 2).checked_sub(1)?;
        Some(self.intervals.last()?.resident_mib? - self.intervals[middle].resident_mib?)
    }

    /// Writes one line per interval, if there are several.
    pub fn write(&self, meaning: &str, out: &mut String) {
        if self.intervals.len() < 2 {
            return;
        }
        let _ = writeln!(out, "  over time      latency {meaning}");
        out.push_str("   until    p50 ms    p99 ms  p99.9 ms    max ms  broker MiB\n");
        for interval in &self.intervals {
            let it = &interval.latency_us;
            let _ = write!(out, "{:>6.0} s", interval.end_seconds);
            for us in [it.p50, it.p99, it.p99_9, it.max] {
                let _ = write!(out, "{:>10.2}", us / 1e3);
            }
            let resident = interval.resident_mib.map_or("-".to_owned(), grouped);
            let _ = writeln!(out, "{resident:>12}");
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_load::Side;

    use super::*;

    /// Records 100 latencies at each of `seconds`. The broker grows by 1 MiB a second.
    fn timeline(
        length: u64,
        seconds: impl Iterator<Item = u64>,
        latency_ms: impl Fn(u64) -> u64,
    ) -> Timeline {
        let mut recorder = TimelineRecorder::new(Length::Time(Duration::from_secs(length)), false);
        for second in seconds {
            let mut latencies = Side::default().latencies;
            latencies.saturating_record_n(latency_ms(second) * 1_000_000, 100);
            let at = Duration::from_secs(second);
            recorder.record(at, &latencies, || Some(second as f64));
        }
        recorder.finish(Some(length as f64))
    }

    fn ends(timeline: &Timeline) -> Vec<f64> {
        timeline.intervals.iter().map(|it| it.end_seconds).collect()
    }

    #[test]
    fn a_slow_second_shows_in_its_own_point_and_interval_only() {
        let timeline = timeline(35, 1..=35, |second| if second == 14 { 80 } else { 2 });

        let slow = timeline.p99_us.iter().filter(|it| it.1 > 3_000.0);
        assert_eq!(slow.map(|it| it.0).collect::<Vec<_>>(), [14.0]);
        assert_eq!(ends(&timeline), [10.0, 20.0, 30.0, 35.0]);
        let p99_ms = |it: &Interval| (it.latency_us.p99 / 1e3).round();
        let p99_ms: Vec<f64> = timeline.intervals.iter().map(p99_ms).collect();
        assert_eq!(p99_ms, [2.0, 80.0, 2.0, 2.0]);
        assert_eq!(timeline.late_growth_mib(), Some(15.0));
    }

    #[test]
    fn a_stall_does_not_shift_the_later_intervals() {
        let timeline = timeline(40, (1..=5).chain(23..=40), |_| 1);

        assert_eq!(ends(&timeline), [23.0, 30.0, 40.0]);
    }

    #[test]
    fn a_long_run_has_an_interval_a_minute_and_a_short_one_has_no_spread() {
        let (long, short) = (timeline(1_800, 1..=1_800, |_| 1), timeline(5, 1..=5, |_| 1));

        assert_eq!(long.intervals.len(), 30);
        assert_eq!(
            (short.p99_range_us(), short.late_growth_mib()),
            (None, None)
        );
    }
}
