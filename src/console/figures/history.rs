//! The history of figures, in bounded memory: one point a second for ten minutes, and one a minute
//! for a day.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_base::stages::TimedApi;

/// Enough for about 1,000 topics or 2,000 groups.
pub(super) const HISTORY_BYTES_MAX: usize = 32 << 20;

const SECONDS: usize = 600;
const MINUTES: usize = 1_440;

/// An upper bound for a subject's share of the map, and for the allocator's rounding of its name.
const ENTRY_BYTES: usize = 256;

/// The size class from which the allocator serves a `Series`.
const SERIES_BYTES: usize = 8 << 10;
const _: () = assert!(size_of::<Series>() <= SERIES_BYTES);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Cluster,
    /// The stages of `TimedApi::ALL[index]`.
    Latency(usize),
    Topic(Arc<str>),
    Group(Arc<str>),
}

impl Subject {
    /// Returns the names of the subject's series.
    pub fn series(&self) -> Vec<&'static str> {
        let rates = &super::rows::TOPIC_RATES[..4];
        match self {
            Self::Cluster => [rates, &["produce_p99_seconds", "fetch_p99_seconds"]].concat(),
            Self::Latency(api) => {
                let stages = TimedApi::ALL[*api].stages().iter();
                stages.map(|stage| stage.name()).collect()
            }
            Self::Topic(_) => rates.to_vec(),
            Self::Group(_) => vec!["lag_records", "lag_seconds"],
        }
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::Cluster | Self::Latency(_) => None,
            Self::Topic(name) | Self::Group(name) => Some(name),
        }
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + 2 * self.name().map_or(0, str::len) + self.series().len() * SERIES_BYTES
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Second,
    Minute,
}

/// Two rings of points, indexed by the time. An unknown point is NaN.
#[derive(Debug)]
struct Series {
    seconds: [f32; SECONDS],
    minutes: [f32; MINUTES],
}

impl Series {
    fn record(&mut self, second: usize, value: Option<f64>) {
        self.seconds[second % SECONDS] = value.map_or(f32::NAN, |it| it as f32);
        if second % 60 == 59 {
            let minute = &self.seconds[(second - 59) % SECONDS..=second % SECONDS];
            let known = || minute.iter().filter(|it| !it.is_nan());
            let mean = known().sum::<f32>() / known().count() as f32;
            self.minutes[second / 60 % MINUTES] = mean;
        }
    }
}

#[derive(Debug)]
struct Entry {
    /// Boxed one by one, because one size class makes the memory predictable.
    series: Vec<Box<Series>>,
    /// The first second that was recorded.
    since: usize,
    /// The last second in which the subject existed.
    existed_at: usize,
    /// When a user last requested the history.
    viewed_at: Option<usize>,
}

#[derive(Debug)]
pub(super) struct History {
    entries: BTreeMap<Subject, Entry>,
    bytes: usize,
    /// The limit of `bytes`: `HISTORY_BYTES_MAX` or less.
    pub bytes_max: usize,
    /// The number of seconds that were recorded.
    clock: usize,
}

impl Default for History {
    fn default() -> Self {
        let mut history = Self {
            entries: BTreeMap::new(),
            bytes: 0,
            bytes_max: HISTORY_BYTES_MAX,
            clock: 0,
        };
        history.start(Subject::Cluster);
        (0..TimedApi::ALL.len()).for_each(|api| history.start(Subject::Latency(api)));
        history
    }
}

impl History {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Starts a subject's history if it has none and memory is free.
    pub fn start(&mut self, subject: Subject) {
        if self.bytes + 2 * SERIES_BYTES > self.bytes_max
            || self.entries.contains_key(&subject)
            || self.bytes + subject.bytes() > self.bytes_max
        {
            return;
        }
        let unknown = |_| Series {
            seconds: [f32::NAN; SECONDS],
            minutes: [f32::NAN; MINUTES],
        };
        let entry = Entry {
            series: subject
                .series()
                .into_iter()
                .map(unknown)
                .map(Box::new)
                .collect(),
            since: self.clock,
            existed_at: self.clock,
            viewed_at: None,
        };
        self.bytes += subject.bytes();
        self.entries.insert(subject, entry);
    }

    /// Marks a subject as viewed, and starts its history. If the memory is used up, evicts the
    /// least recently viewed subjects first.
    pub fn view(&mut self, subject: &Subject) {
        while !self.entries.contains_key(subject) && self.bytes + subject.bytes() > self.bytes_max {
            let named = self.entries.iter().filter(|(it, _)| it.name().is_some());
            let Some((evicted, _)) = named.min_by_key(|(_, entry)| entry.viewed_at) else {
                return;
            };
            let evicted = evicted.clone();
            self.bytes -= evicted.bytes();
            self.entries.remove(&evicted);
        }
        self.start(subject.clone());
        if let Some(entry) = self.entries.get_mut(subject) {
            entry.viewed_at = Some(self.clock);
        }
    }

    /// Records the next second. `values_of` returns `None` for a subject that does not exist. A
    /// group's history is then kept for ten minutes, since its coordinator may be changing.
    pub fn record(&mut self, values_of: impl Fn(&Subject) -> Option<Vec<Option<f64>>>) {
        let second = self.clock;
        self.clock += 1;
        self.entries.retain(|subject, entry| {
            let values = values_of(subject);
            entry.existed_at = values.as_ref().map_or(entry.existed_at, |_| second);
            let mut values = values.into_iter().flatten();
            for series in &mut entry.series {
                series.record(second, values.next().flatten());
            }
            let missing_for = second - entry.existed_at;
            let is_kept = match subject {
                Subject::Topic(_) => missing_for == 0,
                _ => missing_for < SECONDS,
            };
            if !is_kept {
                self.bytes -= subject.bytes();
            }
            is_kept
        });
    }

    /// Returns the age in seconds of the newest point's end.
    pub fn age(&self, step: Step) -> usize {
        match step {
            Step::Second => 0,
            Step::Minute => self.clock % 60,
        }
    }

    /// Returns up to `count` of the newest points of a subject's series `index`, oldest first.
    pub fn points(&self, subject: &Subject, index: usize, step: Step, count: usize) -> Vec<f32> {
        let Some(entry) = self.entries.get(subject) else {
            return Vec::new();
        };
        let series = &entry.series[index];
        let (ring, first, end) = match step {
            Step::Second => (&series.seconds[..], entry.since, self.clock),
            Step::Minute => (&series.minutes[..], entry.since / 60, self.clock / 60),
        };
        let first = first.max(end.saturating_sub(count.min(ring.len())));
        (first..end).map(|at| ring[at % ring.len()]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(number: usize) -> Subject {
        Subject::Group(format!("group-{number}").into())
    }

    #[test]
    fn the_last_ten_minutes_are_kept_by_second_and_the_last_day_by_minute() {
        let mut history = History::default();

        for second in 0..90_030 {
            let value = (second % 60 != 0).then_some(f64::from(second / 60));
            history.record(|_| Some(vec![value]));
        }

        let points = |step| history.points(&Subject::Cluster, 0, step, usize::MAX);
        let (seconds, minutes) = (points(Step::Second), points(Step::Minute));
        assert_eq!(
            (seconds.len(), seconds[0], seconds[599]),
            (600, 1490.0, 1500.0)
        );
        assert!(seconds[30].is_nan());
        assert_eq!(minutes, (60..1500).map(|it| it as f32).collect::<Vec<_>>());
        assert_eq!(history.age(Step::Minute), 30);
    }

    #[test]
    fn memory_is_bounded_and_a_viewed_subject_replaces_one_that_nobody_has_viewed() {
        let mut history = History::default();
        (0..10_000).for_each(|number| history.start(group(number)));
        history.view(&group(0));

        (9_000..9_100).for_each(|number| history.view(&group(number)));
        history.record(|_| Some(vec![Some(1.0)]));

        let series: usize = history.entries.values().map(|it| it.series.len()).sum();
        assert!(series > 4_000 && series * SERIES_BYTES <= history.bytes);
        assert!(history.bytes <= HISTORY_BYTES_MAX);
        for kept in [group(0), group(9_000), group(9_099), Subject::Cluster] {
            assert_eq!(history.points(&kept, 0, Step::Second, 9), [1.0], "{kept:?}");
        }
        assert!(history.points(&group(1), 0, Step::Second, 9).is_empty());
    }

    #[test]
    fn the_memory_of_a_subject_that_is_gone_is_free_after_ten_minutes() {
        let mut history = History::default();
        let before = history.bytes;
        history.start(group(1));

        (0..SECONDS).for_each(|_| history.record(|it| it.name().is_none().then(Vec::new)));
        assert!(history.bytes > before);
        history.record(|it| it.name().is_none().then(Vec::new));

        assert_eq!(history.bytes, before);
    }
}
