//! The key limits of the machine, and a run's results relative to them.

use std::fmt::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};
use thalweg_files::{SETTINGS_BYTES_MAX, read_text};

use super::device::DeviceRate;

/// The idle machine's disk and loopback performance, measured around the time of a run.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct MachineLimits {
    /// The device's best rate of flushed groups.
    pub flushed_mb_s: f64,
    /// Median latency of a single durable 4 KiB write on an idle device.
    pub flush_p50_us: f64,
    pub flush_p99_us: f64,
    /// Throughput of one loopback TCP stream.
    pub loopback_mb_s: f64,
}

/// A run's results relative to the machine's limits. A share is above 1 if the run was faster
/// than the short probe that measured the limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct LimitRatios {
    pub marks: MachineLimits,
    pub produced_of_flushed: Option<f64>,
    pub consumed_of_loopback: Option<f64>,
    /// Median latency as a multiple of a durable write's.
    pub p50_of_flush: Option<f64>,
    pub p99_of_flush: Option<f64>,
}

/// The needed fields of the output of `loadgen limits --json`.
#[derive(Deserialize)]
struct LimitsFile {
    flushed: DeviceRate,
    host: HostPart,
}

#[derive(Deserialize)]
struct HostPart {
    loopback_gb_s: f64,
}

impl MachineLimits {
    /// Reads the output of `loadgen limits --json`.
    pub fn from_file(file: &Path) -> Result<Self, String> {
        let text = read_text(file, SETTINGS_BYTES_MAX).map_err(|it| it.to_string())?;
        let found: LimitsFile =
            serde_json::from_str(&text).map_err(|e| format!("{}: {e}", file.display()))?;
        Ok(Self::of(&found.flushed, found.host.loopback_gb_s))
    }

    pub(super) fn of(device: &DeviceRate, loopback_gb_s: f64) -> Self {
        Self {
            flushed_mb_s: device.best_mb_s,
            flush_p50_us: device.single_p50_us,
            flush_p99_us: device.single_p99_us,
            loopback_mb_s: loopback_gb_s * 1e3,
        }
    }

    /// Combines two measurements, keeping the higher rates and lower latencies.
    pub fn or_better(self, other: Self) -> Self {
        if self == Self::default() {
            return other;
        }
        Self {
            flushed_mb_s: self.flushed_mb_s.max(other.flushed_mb_s),
            flush_p50_us: self.flush_p50_us.min(other.flush_p50_us),
            flush_p99_us: self.flush_p99_us.min(other.flush_p99_us),
            loopback_mb_s: self.loopback_mb_s.max(other.loopback_mb_s),
        }
    }
}

impl LimitRatios {
    /// Computes the ratios from throughputs in MB/s and (p50, p99) in microseconds.
    pub fn of(
        marks: MachineLimits,
        produced_mb_s: Option<f64>,
        consumed_mb_s: Option<f64>,
        latencies_us: Option<(f64, f64)>,
    ) -> Self {
        let share = |part: Option<f64>, whole: f64| Some(part.filter(|_| whole > 0.0)? / whole);
        Self {
            marks,
            produced_of_flushed: share(produced_mb_s, marks.flushed_mb_s),
            consumed_of_loopback: share(consumed_mb_s, marks.loopback_mb_s),
            p50_of_flush: share(latencies_us.map(|it| it.0), marks.flush_p50_us),
            p99_of_flush: share(latencies_us.map(|it| it.1), marks.flush_p99_us),
        }
    }

    pub fn write(&self, out: &mut String) {
        let marks = self.marks;
        if let Some(share) = self.produced_of_flushed {
            let (percent, whole) = (100.0 * share, marks.flushed_mb_s);
            let _ = writeln!(
                out,
                "  of the machine {percent:.1} % of the device's flushed rate, {whole:.0} MB/s"
            );
        }
        if let Some(share) = self.consumed_of_loopback {
            let (percent, whole) = (100.0 * share, marks.loopback_mb_s);
            let _ = writeln!(
                out,
                "  of the machine {percent:.1} % of one loopback stream, {whole:.0} MB/s"
            );
        }
        if let (Some(p50), Some(p99)) = (self.p50_of_flush, self.p99_of_flush) {
            let _ = writeln!(
                out,
                "    latency in flushed writes of 4 KiB: {p50:.1} at p50 ({:.0} us), \
                 {p99:.1} at p99 ({:.0} us)",
                marks.flush_p50_us, marks.flush_p99_us
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_a_share_of_what_the_machine_can_do() {
        let marks = MachineLimits {
            flushed_mb_s: 1_000.0,
            flush_p50_us: 200.0,
            flush_p99_us: 1_000.0,
            loopback_mb_s: 0.0,
        };

        let shares = LimitRatios::of(marks, Some(420.0), Some(9.0), Some((300.0, 2_000.0)));

        let mut text = String::new();
        shares.write(&mut text);
        assert!(
            text.contains("42.0 % of the device's flushed rate, 1000 MB/s"),
            "{text}"
        );
        assert!(text.contains("1.5 at p50 (200 us), 2.0 at p99"), "{text}");
        assert!(!text.contains("loopback"), "{text}");
    }

    #[test]
    fn a_run_faster_than_the_measured_limit_has_over_100_percent() {
        let marks = MachineLimits {
            flushed_mb_s: 1_000.0,
            ..MachineLimits::default()
        };

        let shares = LimitRatios::of(marks, Some(1_330.0), None, None);

        let mut text = String::new();
        shares.write(&mut text);
        let all = "133.0 % of the device's flushed rate, 1000 MB/s";
        assert!(text.contains(all), "{text}");
    }

    #[test]
    fn of_two_measurements_the_better_counts() {
        let one = MachineLimits {
            flushed_mb_s: 1.0,
            flush_p50_us: 5.0,
            ..MachineLimits::default()
        };
        let two = MachineLimits {
            flushed_mb_s: 2.0,
            flush_p50_us: 7.0,
            ..MachineLimits::default()
        };

        let best = one.or_better(two);

        assert_eq!((best.flushed_mb_s, best.flush_p50_us), (2.0, 5.0));
        assert_eq!(MachineLimits::default().or_better(two), two);
    }
}
