//! The machine's limits before and after the runs. They fluctuate, so the better value is used.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};
use thalweg_base::ByteCount;

use super::bare::BareServer;
use super::device::{RateCell, device_rate};
use super::floor::{Floor, FloorKind};
use super::host::loopback;
use super::machine_limits::MachineLimits;
use crate::base::statistics::Percentiles;
use crate::base::statistics::Spread;

/// One measurement of the machine's limits.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    pub marks: MachineLimits,
    cells: Vec<RateCell>,
}

/// The measurements before and after the runs, and the best values of both.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Baseline {
    pub marks: MachineLimits,
    before: Vec<RateCell>,
    after: Vec<RateCell>,
    /// Bare server latencies, measured only for `BareServer::PRESET`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bare_servers: Vec<BareServer>,
    /// The bare writers of all rounds of a fixed rate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floors: Vec<Floor>,
}

impl Measured {
    /// Measures twelve rates of the device of `dir`, and loopback, for `seconds` each.
    pub fn now(dir: &Path, seconds: f64) -> Result<Self, String> {
        let explain = |e: std::io::Error| format!("measuring in {}: {e}", dir.display());
        fs::create_dir_all(dir).map_err(explain)?;
        let device = device_rate(dir, seconds).map_err(explain)?;
        let loopback = loopback(seconds).map_err(explain)?;
        Ok(Self {
            marks: MachineLimits::of(&device, loopback),
            cells: device.cells,
        })
    }
}

impl From<MachineLimits> for Measured {
    fn from(marks: MachineLimits) -> Self {
        Self {
            marks,
            cells: Vec::new(),
        }
    }
}

impl From<MachineLimits> for Baseline {
    fn from(marks: MachineLimits) -> Self {
        Self {
            marks,
            ..Self::default()
        }
    }
}

impl Baseline {
    /// Combines two measurements, keeping the higher rates and lower latencies.
    pub fn of(before: Measured, after: Measured) -> Self {
        Self {
            marks: before.marks.or_better(after.marks),
            before: before.cells,
            after: after.cells,
            bare_servers: Vec::new(),
            floors: Vec::new(),
        }
    }

    /// Returns the spread of one percentile of a bare writer over the rounds, in microseconds.
    pub fn floor(&self, kind: FloorKind, of: fn(&Percentiles) -> f64) -> Option<Spread> {
        let floors = self.floors.iter().filter(|it| it.kind == kind);
        Spread::of(floors.map(|it| of(&it.latency_us)).collect())
    }

    /// Appends the measured limits, if any, to `out`.
    pub fn write(&self, out: &mut String) {
        for server in &self.bare_servers {
            let _ = writeln!(out, "{server}");
        }
        for floor in &self.floors {
            let _ = writeln!(out, "{floor}");
        }
        let marks = self.marks;
        if marks != MachineLimits::default() {
            let _ = writeln!(
                out,
                "the machine: flushed {:.0} MB/s, one flushed write {:.0} us (p99 {:.0}), \
                 loopback {:.0} MB/s",
                marks.flushed_mb_s, marks.flush_p50_us, marks.flush_p99_us, marks.loopback_mb_s
            );
        }
        if !self.before.is_empty() {
            out.push_str("flushed groups, MB/s before the runs and after them\n");
        }
        for (before, after) in self.before.iter().zip(&self.after) {
            let _ = writeln!(out, "{} {:>8.0}", before.line(), after.mb_s);
        }
    }
}

impl RateCell {
    pub fn line(&self) -> String {
        format!(
            "  {:>8} x {} in flight x {} journals {:>8.0}",
            ByteCount(self.block_bytes).to_string(),
            self.in_flight,
            self.journals,
            self.mb_s
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Report, SideReport};

    fn measured(flushed_mb_s: f64, flush_p50_us: f64) -> Measured {
        Measured {
            marks: MachineLimits {
                flushed_mb_s,
                flush_p50_us,
                ..MachineLimits::default()
            },
            cells: vec![RateCell {
                block_bytes: 1 << 20,
                in_flight: 2,
                journals: 1,
                mb_s: flushed_mb_s,
            }],
        }
    }

    /// Returns a run's throughput as a percentage of the device's.
    fn share_of(before: f64, after: f64) -> Option<f64> {
        let bounds = Baseline::of(measured(before, 5.0), measured(after, 5.0));
        let mut report = Report {
            produced: Some(SideReport {
                megabytes_per_second: Some(500.0),
                ..SideReport::default()
            }),
            ..Report::default()
        };
        report = report.with_limits(bounds.marks);
        report.shares?.produced_of_flushed.map(|it| 100.0 * it)
    }

    #[test]
    fn a_share_is_of_the_larger_rate_of_before_and_after() {
        assert_eq!(share_of(1_000.0, 2_000.0), Some(25.0));
        assert_eq!(share_of(2_000.0, 1_000.0), Some(25.0));
        assert_eq!(share_of(0.0, 0.0), None);
    }

    #[test]
    fn the_raw_table_has_both_measurements_of_each_cell() {
        let mut text = String::new();

        Baseline::of(measured(1_000.0, 7.0), measured(2_000.0, 9.0)).write(&mut text);

        let line = "1 MiB x 2 in flight x 1 journals     1000     2000\n";
        assert!(text.contains(line), "{text}");
        assert!(
            text.contains("flushed 2000 MB/s, one flushed write 7 us"),
            "{text}"
        );
        let mut nothing = String::new();
        Baseline::default().write(&mut nothing);
        assert_eq!(nothing, "");
    }
}
