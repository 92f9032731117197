//! Measures the machine's limits, as a baseline for broker results.
//!
//! Knows: direct I/O, loopback sockets, copying and checksums.
//! Must not know: how a broker is driven.
//! Start reading at `Limits::measure`.

mod bare;
mod baseline;
mod device;
mod floor;
mod host;
mod machine_limits;

use std::fmt::Write;
use std::path::Path;

use device::{DeviceRate, device_rate};
use serde::Serialize;
use thalweg_base::ByteCount;
use thalweg_load::process::Machine;

pub use bare::BareServer;
pub use baseline::{Baseline, Measured};
pub use floor::{Floor, FloorKind};
pub use machine_limits::{LimitRatios, MachineLimits};

use crate::base::text::counted;

#[derive(Serialize)]
pub struct Limits {
    machine: Machine,
    flushed: DeviceRate,
    groups: Vec<device::Cell>,
    unflushed: Vec<device::Cell>,
    reads: Vec<device::Cell>,
    host: host::Host,
}

impl Limits {
    pub fn measure(dir: &Path, seconds: f64) -> Result<Self, String> {
        let explain = |e: std::io::Error| format!("measuring in {}: {e}", dir.display());
        Ok(Self {
            machine: Machine::here(),
            flushed: device_rate(dir, seconds).map_err(explain)?,
            groups: device::groups(dir, seconds).map_err(explain)?,
            unflushed: device::writes(dir, seconds).map_err(explain)?,
            reads: device::reads(dir, seconds).map_err(explain)?,
            host: host::Host::measure(seconds).map_err(explain)?,
        })
    }

    pub fn marks(&self) -> MachineLimits {
        MachineLimits::of(&self.flushed, self.host.loopback_gb_s)
    }

    pub fn table(&self) -> String {
        let mut out = String::new();
        let machine = &self.machine;
        let memory = ByteCount(machine.memory_bytes);
        let _ = writeln!(
            out,
            "{}, {memory}, Linux {}, {}",
            counted(machine.cores as u64, "core"),
            machine.kernel,
            machine.cpu
        );
        out.push_str("direct writes, each flushed before the next: what one group costs\n");
        write_cells(&mut out, &self.groups);
        out.push_str("flushed groups: the rate that a broker can reach\n");
        for cell in &self.flushed.cells {
            let _ = writeln!(out, "{} MB/s", cell.line());
        }
        let _ = writeln!(
            out,
            "  best flushed rate {:.0} MB/s",
            self.flushed.best_mb_s
        );
        out.push_str("direct writes, not flushed\n");
        write_cells(&mut out, &self.unflushed);
        out.push_str("direct reads\n");
        write_cells(&mut out, &self.reads);
        let host = &self.host;
        let _ = writeln!(out, "loopback, one stream   {:.2} GB/s", host.loopback_gb_s);
        let _ = writeln!(
            out,
            "loopback round trip    p50 {:.0} us, p99 {:.0} us",
            host.round_trip_p50_us, host.round_trip_p99_us
        );
        let _ = writeln!(out, "CRC-32C                {:.1} GB/s", host.crc_gb_s);
        let _ = writeln!(out, "copy                   {:.1} GB/s", host.copy_gb_s);
        out
    }
}

fn write_cells(out: &mut String, cells: &[device::Cell]) {
    for cell in cells {
        let _ = writeln!(
            out,
            "  {:>8} x {:<2} in flight {:>8.0} MB/s   p50 {:>6.0} us  p99 {:>6.0} us",
            ByteCount(cell.block_bytes).to_string(),
            cell.in_flight,
            cell.mb_s,
            cell.p50_us,
            cell.p99_us
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_block_size_and_its_best_flushed_rate_is_one_of_its_cells() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let folder = scratch.path();

        let measured = Limits::measure(folder, 0.002);

        let left = std::fs::read_dir(folder).unwrap().count();
        let limits = match measured {
            Ok(limits) => limits,
            // Without direct I/O, only the error message can be checked.
            Err(why) => return assert!(why.contains("measuring in"), "{why}"),
        };
        assert_eq!(left, 0, "it cleans up");
        let table = limits.table();
        for (head, sizes) in [
            (
                "what one group costs\n",
                &["4 KiB", "16 KiB", "64 KiB", "256 KiB", "1 MiB"][..],
            ),
            (
                "the rate that a broker can reach\n",
                &["64 KiB", "256 KiB", "1 MiB"],
            ),
            (
                "direct writes, not flushed\n",
                &["4 KiB", "16 KiB", "64 KiB", "256 KiB", "1 MiB"],
            ),
            (
                "direct reads\n",
                &["4 KiB", "16 KiB", "64 KiB", "256 KiB", "1 MiB"],
            ),
        ] {
            let (_, rest) = table.split_once(head).unwrap();
            let block = |line: &str| line.split_once(" x ").map(|it| it.0.trim().to_string());
            let mut found: Vec<String> = rest.lines().map_while(block).collect();
            found.dedup();
            let mut expected = sizes.to_vec();
            found.sort_unstable();
            found.dedup();
            expected.sort_unstable();
            assert_eq!(found, expected, "{table}");
        }
        let cells = limits.flushed.cells.iter().map(|it| it.mb_s);
        assert_eq!(limits.flushed.best_mb_s, cells.fold(0.0, f64::max));
        let file = folder.join("limits.json");
        std::fs::write(&file, serde_json::to_string(&limits).unwrap()).unwrap();
        let marks = MachineLimits::from_file(&file);
        std::fs::remove_file(&file).unwrap();
        let marks = marks.unwrap();
        // The JSON round trip may change the last digit.
        let is_same = |one: f64, other: f64| (one / other - 1.0).abs() < 1e-9;
        assert!(is_same(marks.flushed_mb_s, limits.flushed.best_mb_s));
        let loopback = limits.host.loopback_gb_s * 1e3;
        assert!(is_same(marks.loopback_mb_s, loopback));
    }
}
