//! Several brokers' runs of one plan, side by side: medians, and ratios within each round.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::broker_spec::{BrokerKind, RELAXED};
use crate::limits::Baseline;
use crate::report::{Overload, Percentiles, Report, grouped, warnings_of, with_cluster_note};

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
    /// The number of floors that were removed from `machine`, because a broker was faster.
    slow_floors: usize,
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
pub const PRODUCERS: Figure = Figure {
    name: "producers that saturate the broker",
    of: |it| Some(it.conditions.saturation.as_ref()?.producers.into()),
};
pub const WARM_UP: Figure = Figure {
    name: "warm-up s",
    of: |it| {
        let steady_state = it.conditions.steady_state.map(|it| it.seconds);
        steady_state.or(it.conditions.warm_up.map(|it| it.seconds))
    },
};
pub const COMPILER: Figure = Figure {
    name: "% of broker CPU in the JIT compiler",
    of: |it| Some(100.0 * it.conditions.compiler_share?),
};
pub const BROKER_CORES: Figure = Figure {
    name: "broker cores",
    of: |it| it.broker.cpu_cores,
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
pub const END_TO_END_P50: Figure = Figure {
    name: "end-to-end p50 us",
    of: P50.of,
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
pub const PARTITION_REPLAY: Figure = Figure {
    name: "replay of one partition: ms",
    of: |it| Some(1e3 * it.replays.first()?.seconds),
};
pub const PARTITION_REPLAY_BYTES: Figure = Figure {
    name: "replay of one partition: disk bytes per byte",
    of: |it| it.replays.first()?.disk_bytes_per_byte,
};
pub const TOPIC_REPLAY: Figure = Figure {
    name: "replay of all partitions: ms",
    of: |it| Some(1e3 * it.replays.get(1)?.seconds),
};
pub const TOPIC_REPLAY_BYTES: Figure = Figure {
    name: "replay of all partitions: disk bytes per byte",
    of: |it| it.replays.get(1)?.disk_bytes_per_byte,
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
pub const DAILY_WRITES: Figure = Figure {
    name: "TB written per day",
    of: |it| it.broker.terabytes_per_day,
};
pub const SPACE: Figure = Figure {
    name: "disk space per byte",
    of: |it| it.broker.space_per_byte,
};
pub const IDLE: Figure = Figure {
    name: "% idle on the broker's CPUs",
    of: |it| Some(100.0 * it.conditions.idle_share?),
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

const ALL: [Figure; 41] = [
    PARTITION_REPLAY,
    PARTITION_REPLAY_BYTES,
    TOPIC_REPLAY,
    TOPIC_REPLAY_BYTES,
    RECORDS,
    MEGABYTES,
    PRODUCERS,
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
    BROKER_CORES,
    IDLE,
    WARM_UP,
    COMPILER,
    CLIENT_CPU,
    RESIDENT,
    GROWTH,
    FLUSHES,
    DISK_BYTES,
    DAILY_WRITES,
    SPACE,
    READ_BYTES,
    EXPIRED,
    OF_FLUSHED,
    OF_LOOPBACK,
    P50_OF_FLUSH,
    P99_OF_FLUSH,
];

/// The figures that include the time in the producers' queues.
const LATENCIES: [Figure; 17] = [
    P50,
    P99,
    P99_9,
    MAX,
    BEST_P99,
    WORST_P99,
    PUBLISH_P50,
    PUBLISH_P99,
    PUBLISH_P99_9,
    END_TO_END_P50,
    END_TO_END_P99,
    ALONE_P99,
    P99_RISE,
    P99_STEP,
    JAVA_REQUEST,
    P50_OF_FLUSH,
    P99_OF_FLUSH,
];

impl Figure {
    fn is_latency(self) -> bool {
        LATENCIES.iter().any(|it| it.name == self.name)
    }
}

/// Returns a latency percentile, or `None` if the run failed verification.
fn latency(report: &Report, of: fn(&Percentiles) -> f64) -> Option<f64> {
    report.recorded_latency().map(of)
}

/// Returns the producers' latency, if the run's main latency is that of its consumers.
fn beside_consumers(report: &Report) -> Option<&Percentiles> {
    report.consumed.as_ref().filter(|_| !report.is_chase)?;
    report.produced.as_ref()?.latency_us.as_ref()
}

impl BrokerRuns {
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.rounds.iter().flatten()
    }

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
    pub fn new(brokers: Vec<BrokerRuns>, mut machine: Baseline) -> Self {
        let reports: Vec<&Report> = brokers.iter().flat_map(BrokerRuns::reports).collect();
        let slow_floors = machine.remove_slow_floors(&reports);
        Self {
            brokers,
            machine,
            slow_floors,
        }
    }

    /// Returns the machine's limits, without the floors that were slower than a broker.
    pub fn machine(&self) -> &Baseline {
        &self.machine
    }

    /// Returns every reason to distrust the figures.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = warnings_of(self.brokers.iter().flat_map(BrokerRuns::reports));
        if self.slow_floors > 0 {
            all.push(format!(
                "a broker was faster than {} of the bare writers, which are not shown as floors",
                self.slow_floors
            ));
        }
        all
    }

    /// Returns the overload to show in place of `figure`, if that is a latency of a missed rate.
    pub fn overload(&self, broker: &str, figure: Figure) -> Option<Overload> {
        let runs = self.broker(broker)?;
        let is_measured = runs.figures(figure)?.iter().any(Option::is_some);
        Overload::among(runs.reports()).filter(|_| is_measured && figure.is_latency())
    }

    fn broker(&self, name: &str) -> Option<&BrokerRuns> {
        self.brokers.iter().find(|it| it.name == name)
    }

    /// Returns the spread of a metric over the rounds. An overloaded broker has no latencies.
    pub fn values(&self, broker: &str, figure: Figure) -> Option<Spread> {
        if self.overload(broker, figure).is_some() {
            return None;
        }
        let figures = self.broker(broker)?.figures(figure)?;
        Spread::of(figures.into_iter().flatten().collect())
    }

    /// Returns the spread of the per-round ratios of two brokers' metrics, if both kept their rate.
    pub fn ratio(&self, [first, second]: [&str; 2], figure: Figure) -> Option<Spread> {
        let reports = self
            .broker(first)?
            .reports()
            .chain(self.broker(second)?.reports());
        // The latency of a closed loop grows with its producers.
        let has_same_queue = self.values(first, PRODUCERS) == self.values(second, PRODUCERS);
        if Overload::among(reports).is_some() || (figure.is_latency() && !has_same_queue) {
            return None;
        }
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
        for warning in self.warnings() {
            let _ = writeln!(out, "warning: {warning}");
        }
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
                out.push_str(&with_cluster_note(&line, broker.rounds.iter().flatten()));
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
        let cell = |broker: &str| {
            if let Some(overload) = self.overload(broker, figure) {
                return Some(overload.to_string());
            }
            let (min, median, max) = self.values(broker, figure)?.short();
            Some(format!("{median:>14}  [{min} .. {max}]"))
        };
        let names = self.brokers.iter().map(|it| &it.name);
        for (at, (broker, cell)) in names.filter_map(|it| Some((it, cell(it)?))).enumerate() {
            if at == 0 {
                let _ = writeln!(out, "{}", figure.name);
            }
            let _ = writeln!(out, "  {broker:<14} {cell}");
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
mod tests;
