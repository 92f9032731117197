//! Several brokers' runs of one plan, side by side: medians, and ratios within each round.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::broker_spec::{BrokerKind, RELAXED};
use crate::limits::Baseline;
use crate::report::{Percentiles, Report, grouped, with_shared_cores};

/// One broker's runs.
pub struct BrokerRuns {
    pub name: String,
    /// One report per round, or `None` if the run could not be executed.
    pub rounds: Vec<Option<Report>>,
}

/// A comparison of the first broker with each of the others.
pub struct Comparison {
    brokers: Vec<BrokerRuns>,
    machine: Baseline,
}

/// A named metric and the function that extracts it from a report.
#[derive(Clone, Copy)]
pub struct Figure {
    pub name: &'static str,
    of: fn(&Report) -> Option<f64>,
}

/// Minimum, median and maximum.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

pub const RECORDS: Figure = Figure {
    name: "records/s",
    of: |it| it.main_side()?.records_per_second,
};
pub const PRODUCED: Figure = Figure {
    name: "records/s produced",
    of: |it| it.produced.as_ref()?.records_per_second,
};
pub const RATE_KEPT: Figure = Figure {
    name: "share of the offered rate",
    of: |it| {
        it.rate_kept
            .or_else(|| Some((PRODUCED.of)(it)? / it.rate_wanted?))
    },
};
pub const MEGABYTES: Figure = Figure {
    name: "MB/s",
    of: |it| it.main_side()?.megabytes_per_second,
};
pub const P50: Figure = Figure {
    name: "p50 us",
    of: |it| latency(it, |side| side.p50),
};
pub const P99: Figure = Figure {
    name: "p99 us",
    of: |it| latency(it, |side| side.p99),
};
pub const P99_9: Figure = Figure {
    name: "p99.9 us",
    of: |it| latency(it, |side| side.p99_9),
};
pub const MAX: Figure = Figure {
    name: "max us",
    of: |it| latency(it, |side| side.max),
};
pub const BEST_P99: Figure = Figure {
    name: "p99 us of the best interval",
    of: |it| Some(it.timeline.p99_range_us()?.0),
};
pub const WORST_P99: Figure = Figure {
    name: "p99 us of the worst interval",
    of: |it| Some(it.timeline.p99_range_us()?.1),
};
pub const PUBLISH_P50: Figure = Figure {
    name: "producers' p50 us",
    of: |it| Some(beside_consumers(it)?.p50),
};
pub const PUBLISH_P99: Figure = Figure {
    name: "producers' p99 us",
    of: |it| Some(beside_consumers(it)?.p99),
};
pub const PUBLISH_P99_9: Figure = Figure {
    name: "producers' p99.9 us",
    of: |it| Some(beside_consumers(it)?.p99_9),
};
pub const END_TO_END_P99: Figure = Figure {
    name: "end-to-end p99 us",
    of: P99.of,
};
pub const ALONE_P99: Figure = Figure {
    name: "producers' p99 us before the consumers",
    of: |it| Some(it.produced.as_ref()?.before_us.as_ref()?.p99),
};
pub const P99_RISE: Figure = Figure {
    name: "producers' p99 with / before the consumers",
    of: |it| Some((PUBLISH_P99.of)(it)? / (ALONE_P99.of)(it)?),
};
pub const P99_STEP: Figure = Figure {
    name: "p99 after / before its largest change",
    of: |it| Some(it.step?.factor()),
};
pub const GROWTH: Figure = Figure {
    name: "broker MiB gained in the second half",
    of: |it| it.timeline.late_growth_mib(),
};
pub const EXPIRED: Figure = Figure {
    name: "% deleted by retention",
    of: |it| Some(100.0 * it.ledger.expired_share()?),
};
pub const READ_BYTES: Figure = Figure {
    name: "disk bytes read per byte consumed",
    of: |it| it.broker.read_bytes_per_byte,
};
pub const JAVA_REQUEST: Figure = Figure {
    name: "client's mean request latency ms",
    of: |it| it.java.as_ref()?.whole.request_mean,
};
pub const JAVA_GC: Figure = Figure {
    name: "client's garbage collection ms",
    of: |it| Some(it.java.as_ref()?.whole.gc),
};
pub const STALL: Figure = Figure {
    name: "longest stall ms",
    of: |it| it.main_side()?.silence_ms_max,
};
pub const SHARD_STALL: Figure = Figure {
    name: "longest stall of a shard ms",
    of: |it| it.broker.shards.as_ref()?.longest_stall_ms(),
};
pub const STEERED: Figure = Figure {
    name: "% of requests steered to their shard",
    of: |it| Some(100.0 * it.broker.shards.as_ref()?.steered_share?),
};
pub const BROKER_CPU: Figure = Figure {
    name: "broker CPU s/GB",
    of: |it| it.broker.cpu_seconds_per_gb,
};
pub const CLIENT_CPU: Figure = Figure {
    name: "load generator CPU s/GB",
    of: |it| it.own_cpu_seconds_per_gb,
};
pub const RESIDENT: Figure = Figure {
    name: "broker MiB resident",
    of: |it| it.broker.resident_mib,
};
pub const FLUSHES: Figure = Figure {
    name: "flushes per acknowledgement",
    of: |it| it.broker.flushes_per_acknowledgement,
};
pub const DISK_BYTES: Figure = Figure {
    name: "disk bytes per byte",
    of: |it| it.broker.disk_bytes_per_byte,
};
pub const OF_FLUSHED: Figure = Figure {
    name: "% of the device's flushed rate",
    of: |it| Some(100.0 * it.shares?.produced_of_flushed?),
};
pub const OF_LOOPBACK: Figure = Figure {
    name: "% of one loopback stream",
    of: |it| Some(100.0 * it.shares?.consumed_of_loopback?),
};
pub const P50_OF_FLUSH: Figure = Figure {
    name: "p50 in flushed writes of 4 KiB",
    of: |it| it.shares?.p50_of_flush,
};
pub const P99_OF_FLUSH: Figure = Figure {
    name: "p99 in flushed writes of 4 KiB",
    of: |it| it.shares?.p99_of_flush,
};

const ALL: [Figure; 30] = [
    RECORDS,
    MEGABYTES,
    P50,
    P99,
    P99_9,
    MAX,
    PUBLISH_P50,
    PUBLISH_P99,
    PUBLISH_P99_9,
    BEST_P99,
    WORST_P99,
    ALONE_P99,
    P99_RISE,
    JAVA_REQUEST,
    JAVA_GC,
    STALL,
    SHARD_STALL,
    STEERED,
    BROKER_CPU,
    CLIENT_CPU,
    RESIDENT,
    GROWTH,
    FLUSHES,
    DISK_BYTES,
    READ_BYTES,
    EXPIRED,
    OF_FLUSHED,
    OF_LOOPBACK,
    P50_OF_FLUSH,
    P99_OF_FLUSH,
];

/// Returns a latency percentile, or `None` if the run failed verification.
fn latency(report: &Report, of: fn(&Percentiles) -> f64) -> Option<f64> {
    report.latency().map(of)
}

/// Returns the producers' latency, if the run's main latency is that of its consumers.
fn beside_consumers(report: &Report) -> Option<&Percentiles> {
    report.consumed.as_ref().filter(|_| !report.is_chase)?;
    report.produced.as_ref()?.latency_us.as_ref()
}

impl BrokerRuns {
    /// Counts the runs that failed verification.
    fn failed(&self) -> usize {
        let completed = self.rounds.iter().flatten();
        completed.filter(|it| !it.is_valid()).count()
    }

    /// Returns the metric for each round. Returns `None` if any round failed verification: the
    /// speed of a broker that loses records is meaningless.
    fn figures(&self, figure: Figure) -> Option<Vec<Option<f64>>> {
        let of = |it: &Option<Report>| it.as_ref().and_then(figure.of);
        (self.failed() == 0).then(|| self.rounds.iter().map(of).collect())
    }
}

impl Comparison {
    pub fn new(brokers: Vec<BrokerRuns>, machine: Baseline) -> Self {
        Self { brokers, machine }
    }

    fn broker(&self, name: &str) -> Option<&BrokerRuns> {
        self.brokers.iter().find(|it| it.name == name)
    }

    pub fn values(&self, broker: &str, figure: Figure) -> Option<Spread> {
        let figures = self.broker(broker)?.figures(figure)?;
        Spread::of(figures.into_iter().flatten().collect())
    }

    /// Returns the spread of the per-round ratios of two brokers' metrics.
    pub fn ratio(&self, [first, second]: [&str; 2], figure: Figure) -> Option<Spread> {
        let ours = self.broker(first)?.figures(figure)?;
        let theirs = self.broker(second)?.figures(figure)?;
        let pairs = ours.into_iter().zip(theirs);
        let ratios = pairs.filter_map(|(ours, theirs)| {
            let (ours, theirs) = (ours?, theirs?);
            (theirs > 0.0).then(|| ours / theirs)
        });
        Spread::of(ratios.collect())
    }

    pub fn summary(&self) -> String {
        let mut out = self.guarantees();
        out.push_str("\nmedian of all rounds; in brackets least and most\n");
        for broker in self.brokers.iter().filter(|it| it.failed() > 0) {
            let (failed, all) = (broker.failed(), broker.rounds.len());
            let _ = writeln!(
                out,
                "{}: {failed} of {all} runs do not hold: no figures of it, and no ratio",
                broker.name
            );
        }
        for figure in ALL {
            self.write(figure, &mut out);
        }
        self.machine.write(&mut out);
        out
    }

    /// Formats each broker's replicas, acks and durability, and warns if the replicas differ.
    fn guarantees(&self) -> String {
        let mut out = String::new();
        let mut factors = BTreeSet::new();
        for broker in &self.brokers {
            let reports = broker.rounds.iter().flatten();
            let mut all: Vec<_> = reports.filter_map(|it| it.guarantees.as_ref()).collect();
            all.dedup();
            for guarantees in all {
                factors.insert(guarantees.replicas);
                let line = format!("\n{}: {guarantees}", broker.name);
                out.push_str(&with_shared_cores(&line, broker.rounds.iter().flatten()));
            }
        }
        if factors.len() > 1 {
            out.push_str("\nThe replication factors differ: --replicas sets one for all.");
        }
        if !out.is_empty() {
            out.push('\n');
        }
        out
    }

    /// Writes one metric's values and ratios, if any broker has it.
    fn write(&self, figure: Figure, out: &mut String) {
        let brokers = self.brokers.iter();
        let values = brokers.filter_map(|it| Some((it, self.values(&it.name, figure)?)));
        for (at, (broker, values)) in values.enumerate() {
            if at == 0 {
                let _ = writeln!(out, "{}", figure.name);
            }
            let (min, median, max) = values.short();
            let _ = writeln!(out, "  {:<14} {median:>14}  [{min} .. {max}]", broker.name);
        }
        let others = self.brokers.iter().skip(1);
        let mut pairs: Vec<[&str; 2]> = others
            .map(|it| [&*self.brokers[0].name, &it.name])
            .collect();
        let unflushed = [RELAXED, BrokerKind::Kafka.name()];
        if !pairs.contains(&unflushed) {
            pairs.push(unflushed);
        }
        for pair in pairs {
            if let Some(Spread { min, median, max }) = self.ratio(pair, figure) {
                let pair = pair.join(" / ");
                let _ = writeln!(out, "  {pair:<29} {median:>7.2} x [{min:.2} .. {max:.2}]");
            }
        }
    }
}

impl Spread {
    pub fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (half, odd) = (values.len() / 2, values.len() % 2 == 1);
        let above = *values.get(half)?;
        Some(Self {
            min: *values.first()?,
            // Average the two middle values: taking the larger would favour the numerator.
            median: if odd {
                above
            } else {
                (values[half - 1] + above) / 2.0
            },
            max: *values.last()?,
        })
    }

    fn short(self) -> (String, String, String) {
        (short(self.min), short(self.median), short(self.max))
    }
}

pub fn short(value: f64) -> String {
    match value {
        many if many >= 1_000.0 => grouped(many),
        some if some >= 100.0 => format!("{some:.0}"),
        few => format!("{few:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MachineLimits;
    use crate::report::SideReport;

    /// Builds a broker's runs from rates, where `None` is a run that could not be executed.
    fn broker(name: &str, rates: &[Option<f64>]) -> BrokerRuns {
        let report = |rate: f64| {
            let mut report = Report {
                produced: Some(SideReport {
                    records_per_second: Some(rate),
                    ..SideReport::default()
                }),
                ..Report::default()
            };
            report.ledger.holds = true;
            report
        };
        BrokerRuns {
            name: name.to_string(),
            rounds: rates.iter().map(|it| it.map(report)).collect(),
        }
    }

    fn rates(rates: [f64; 3]) -> Vec<Option<f64>> {
        rates.map(Some).to_vec()
    }

    fn compared(brokers: Vec<BrokerRuns>) -> Comparison {
        Comparison::new(brokers, Baseline::default())
    }

    fn spread(min: f64, median: f64, max: f64) -> Option<Spread> {
        Some(Spread { min, median, max })
    }

    #[test]
    fn ratios_are_taken_within_a_round() {
        // A machine that slows down by half in every round: the ratio stays.
        let comparison = compared(vec![
            broker("a", &rates([400.0, 200.0, 100.0])),
            broker("b", &rates([100.0, 50.0, 25.0])),
        ]);

        assert_eq!(comparison.ratio(["a", "b"], RECORDS), spread(4.0, 4.0, 4.0));
        assert_eq!(comparison.values("b", RECORDS), spread(25.0, 50.0, 100.0));
        assert!(comparison.summary().contains("4.00 x [4.00 .. 4.00]"));
        assert_eq!(comparison.ratio(["a", "b"], OF_FLUSHED), None);
    }

    #[test]
    fn a_missing_round_does_not_shift_the_others() {
        let comparison = compared(vec![
            broker("a", &[None, Some(200.0), Some(100.0)]),
            broker("b", &rates([100.0, 50.0, 50.0])),
        ]);

        assert_eq!(comparison.ratio(["a", "b"], RECORDS), spread(2.0, 3.0, 4.0));
        assert_eq!(comparison.values("a", RECORDS), spread(100.0, 150.0, 200.0));
    }

    #[test]
    fn one_failed_verification_removes_a_brokers_figures_and_ratios() {
        for failing in ["a", "b"] {
            let mut brokers = vec![
                broker("a", &rates([400.0, 200.0, 100.0])),
                broker("b", &rates([100.0, 50.0, 25.0])),
            ];
            let runs = brokers.iter_mut().find(|it| it.name == failing).unwrap();
            runs.rounds[1].as_mut().unwrap().ledger.holds = false;
            let comparison = compared(brokers);

            let summary = comparison.summary();

            let expected =
                format!("{failing}: 1 of 3 runs do not hold: no figures of it, and no ratio");
            assert!(summary.contains(&expected), "{summary}");
            assert!(!summary.contains(" x ["), "{summary}");
            assert!(!summary.contains(&format!("\n  {failing} ")), "{summary}");
            assert_eq!(comparison.values(failing, RECORDS), None);
            let other = if failing == "a" { "b" } else { "a" };
            assert!(comparison.values(other, RECORDS).is_some());
        }
    }

    #[test]
    fn a_remote_broker_has_no_cpu_or_memory_figures() {
        let mut brokers = vec![
            broker("near", &rates([4.0, 4.0, 4.0])),
            broker("far", &rates([1.0, 1.0, 1.0])),
        ];
        for report in brokers[0].rounds.iter_mut().flatten() {
            report.broker.cpu_seconds_per_gb = Some(0.5);
            report.broker.resident_mib = Some(600.0);
        }

        let summary = compared(brokers).summary();

        let (_, of_broker) = summary.split_once("broker CPU s/GB\n").unwrap();
        assert!(
            of_broker.contains("near") && of_broker.contains("600"),
            "{summary}"
        );
        assert!(!of_broker.contains("far"), "{summary}");
    }

    #[test]
    fn machine_limits_are_reported_if_measured() {
        let marks = MachineLimits {
            flushed_mb_s: 2_180.0,
            ..MachineLimits::default()
        };

        let summary = Comparison::new(Vec::new(), marks.into()).summary();

        assert!(
            summary.contains("the machine: flushed 2180 MB/s"),
            "{summary}"
        );
        let unknown = compared(Vec::new()).summary();
        assert!(!unknown.contains("the machine"), "{unknown}");
    }

    #[test]
    fn a_summary_names_each_brokers_replicas_and_warns_if_they_differ() {
        let broker = |(name, replicas): (&str, u16)| BrokerRuns {
            name: name.to_string(),
            rounds: vec![Some(Report {
                guarantees: Some(thalweg_load::Guarantees {
                    replicas,
                    ..Default::default()
                }),
                ..Report::default()
            })],
        };
        for other in [1, 3] {
            let brokers = [("a", 3), ("b", other)].map(broker);

            let summary = Comparison::new(brokers.into(), Baseline::default()).summary();

            assert!(summary.contains("a: 3 replicas"), "{summary}");
            assert_eq!(summary.contains("factors differ"), other == 1, "{summary}");
        }
    }

    #[test]
    fn relaxed_topics_are_compared_with_kafkas_default_too() {
        let brokers = [("thalweg", 1.0), (RELAXED, 6.0), ("kafka", 2.0)];

        let summary = compared(brokers.map(|it| broker(it.0, &[Some(it.1)])).into()).summary();

        let line = summary.lines().find(|it| it.contains("relaxed / kafka"));
        assert!(line.unwrap().contains("3.00 x"), "{summary}");
    }
}
