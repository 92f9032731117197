//! The figures that are taken from a report.

use crate::base::numbers::{parse_count, parse_latency_us, parse_rate};
use crate::base::statistics::Percentiles;
use crate::base::text::{grouped, short, time};
use crate::report::{Report, SideReport};

/// A figure that users name in `--require` and `--max-regression`.
#[derive(Clone, Copy)]
pub struct Measure {
    pub name: &'static str,
    pub heading: &'static str,
    pub figure: Figure,
    pub format: fn(f64) -> String,
    pub parse: fn(&str) -> Result<f64, String>,
}

/// A named metric and the function that extracts it from a report.
#[derive(Clone, Copy)]
pub struct Figure {
    pub name: &'static str,
    pub(super) of: fn(&Report) -> Option<f64>,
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
const P90: Figure = Figure {
    name: "p90 us",
    of: |it| latency(it, |side| side.p90),
};
const P99_99: Figure = Figure {
    name: "p99.99 us",
    of: |it| latency(it, |side| side.p99_99),
};
pub const DRAIN: Figure = Figure {
    name: "us to drain a burst",
    of: |it| Some(it.traffic.drain_us()?.median),
};
pub const COMMIT_P99: Figure = Figure {
    name: "p99 us of a transaction's commit",
    of: |it| Some(it.traffic.transactions.as_ref()?.commit_latency_us.p99),
};
pub const COMPRESSION: Figure = Figure {
    name: "compression ratio",
    of: |it| it.traffic.compression_ratio,
};
pub const HOTTEST: Figure = Figure {
    name: "% in the hottest partition",
    of: |it| Some(100.0 * it.traffic.hottest_partition_share?),
};
/// Unlike `RECORDS`, this counts a record once, however many groups read it.
const RATE: Figure = Figure {
    name: "rate",
    of: |it| first_side(it)?.records_per_second,
};
pub const WIRE_BYTES: Figure = Figure {
    name: "bytes on the wire per record",
    of: |it| Some(1e6 * first_side(it)?.megabytes_per_second? / (RATE.of)(it)?),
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
const CLIENT_CORES: Figure = Figure {
    name: "load generator cores",
    of: Report::client_cores,
};
const CLIENT_COMPILER: Figure = Figure {
    name: "% of the client's CPU in the JIT compiler",
    of: |it| Some(100.0 * it.java.as_ref()?.compiler_share?),
};
const PRODUCE_REQUESTS: Figure = Figure {
    name: "Produce requests/s",
    of: |it| it.requests_per_second(it.produced.as_ref()),
};
const FETCH_REQUESTS: Figure = Figure {
    name: "Fetch requests/s",
    of: |it| it.requests_per_second(it.consumed.as_ref()),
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

pub(super) const ALL: [Figure; 47] = [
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
    DRAIN,
    COMMIT_P99,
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
    CLIENT_CORES,
    CLIENT_COMPILER,
    PRODUCE_REQUESTS,
    FETCH_REQUESTS,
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
const LATENCIES: [Figure; 21] = [
    P90,
    P99_99,
    DRAIN,
    COMMIT_P99,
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
    pub(super) fn is_latency(self) -> bool {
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

fn first_side(report: &Report) -> Option<&SideReport> {
    report.produced.as_ref().or(report.consumed.as_ref())
}

impl Measure {
    pub const RATE: Self = Self {
        name: "rate",
        heading: "records/s",
        figure: RATE,
        format: grouped,
        parse: |text| parse_rate(text).map(|it| it as f64),
    };
    pub const P50: Self = Self::latency("p50", P50);
    pub const P99: Self = Self::latency("p99", P99);
    pub const BYTES: Self = Self {
        name: "bytes",
        heading: "wire bytes per record",
        figure: WIRE_BYTES,
        format: short,
        parse: |text| parse_count(text).map(|it| it as f64),
    };
    const ALL: [Self; 9] = [
        Self::RATE,
        Self::P50,
        Self::latency("p90", P90),
        Self::P99,
        Self::latency("p99.9", P99_9),
        Self::latency("p99.99", P99_99),
        Self::latency("max", MAX),
        Self::latency("drain", DRAIN),
        Self::BYTES,
    ];

    const fn latency(name: &'static str, figure: Figure) -> Self {
        Self {
            name,
            heading: name,
            figure,
            format: time,
            parse: parse_latency_us,
        }
    }

    pub fn named(name: &str) -> Result<Self, String> {
        let is_named = |it: &Self| it.name.eq_ignore_ascii_case(name.trim());
        Self::ALL.into_iter().find(is_named).ok_or_else(|| {
            let known = Self::ALL.map(|it| it.name).join(", ");
            format!("there is no figure {name:?}; there are: {known}")
        })
    }

    /// Returns a value or a change with the sign that makes more of it worse.
    pub fn cost(self, value: f64) -> f64 {
        if self.name == Self::RATE.name {
            -value
        } else {
            value
        }
    }
}
