//! The broker's resource usage in a run.

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use thalweg_load::Outcome;

use super::used;
use crate::base::text::counted;
use crate::brokers::metrics::ShardsReport;
use crate::run::observer::{Samples, resident_mib};

const SECONDS_PER_DAY: f64 = 86_400.0;

/// The broker's CPU, memory and disk usage in the measured phase of a verified run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct BrokerReport {
    /// Number of brokers killed on purpose. Their resource usage is included.
    #[serde(default)]
    pub kills: u32,
    pub cpu_seconds_per_gb: Option<f64>,
    pub cpu_cores: Option<f64>,
    pub resident_mib: Option<f64>,
    pub context_switches_per_second: Option<f64>,
    /// Bytes written to the broker's disk, by all programs, per byte produced.
    pub disk_bytes_per_byte: Option<f64>,
    /// The same in 10^12 bytes per day, to compare with a disk's endurance.
    #[serde(default)]
    pub terabytes_per_day: Option<f64>,
    /// The disk space per byte produced in the whole run, unless retention has deleted records.
    #[serde(default)]
    pub space_per_byte: Option<f64>,
    /// Bytes that the broker read from the disk per byte consumed.
    #[serde(default)]
    pub read_bytes_per_byte: Option<f64>,
    pub flushes_per_second: Option<f64>,
    pub flushes_per_acknowledgement: Option<f64>,
    /// Shard metrics, if the broker is a Thalweg whose metrics were scraped.
    #[serde(default)]
    pub shards: Option<ShardsReport>,
}

impl BrokerReport {
    pub(super) fn new(
        outcome: &Outcome,
        (before, after): (Samples, Samples),
        seconds: f64,
        gigabytes: f64,
    ) -> Self {
        let cpu = used(before.broker, after.broker, |it| it.cpu_seconds);
        // The difference is negative if threads exited, since their counts are lost.
        let switches = used(before.broker, after.broker, |it| it.context_switches as f64)
            .filter(|it| *it >= 0.0);
        // What is still in the page cache at the end will be written, and counts for this run.
        let written = used(before.disk, after.disk, |it| {
            (it.written_bytes + it.unflushed_bytes) as f64
        })
        .map(|it| it.max(0.0));
        let flushes = used(before.disk, after.disk, |it| it.flushes as f64);
        let read = used(before.read_bytes, after.read_bytes, |it| *it as f64);
        let read = read.filter(|it| *it >= 0.0);
        let produced = outcome.produced.bytes as f64;
        let consumed = outcome.consumed.bytes as f64;
        let acknowledgements = outcome.produced.requests as f64;
        let metrics = before.metrics.as_ref().zip(after.metrics.as_ref());
        Self {
            kills: after.kills,
            cpu_seconds_per_gb: cpu.map(|it| it / gigabytes),
            cpu_cores: cpu.map(|it| it / seconds),
            resident_mib: after.broker.map(resident_mib),
            context_switches_per_second: switches.map(|it| it / seconds),
            disk_bytes_per_byte: written.filter(|_| produced > 0.0).map(|it| it / produced),
            terabytes_per_day: written
                .filter(|_| produced > 0.0)
                .map(|it| it / seconds * SECONDS_PER_DAY / 1e12),
            space_per_byte: None,
            read_bytes_per_byte: read.filter(|_| consumed > 0.0).map(|it| it / consumed),
            flushes_per_second: flushes.map(|it| it / seconds),
            flushes_per_acknowledgement: flushes
                .filter(|_| acknowledgements > 0.0)
                .map(|it| it / acknowledgements),
            shards: metrics
                .map(|(before, after)| ShardsReport::between(before, after, acknowledgements)),
        }
    }

    pub(super) fn write(&self, out: &mut String) {
        if self.kills > 0 {
            let _ = writeln!(
                out,
                "  killed         {}, one at a time",
                counted(self.kills.into(), "broker")
            );
        }
        if let (Some(cores), Some(resident)) = (self.cpu_cores, self.resident_mib) {
            let per_gb = self
                .cpu_seconds_per_gb
                .map_or(String::new(), |it| format!("{it:.2}"));
            let switches = self.context_switches_per_second;
            let switches =
                switches.map_or(String::new(), |it| format!(", {it:.0} context switches/s"));
            let _ = writeln!(
                out,
                "  broker         {per_gb} CPU s/GB ({cores:.2} cores), \
                 {resident:.0} MiB resident{switches}"
            );
        }
        if let Some(flushes) = self.flushes_per_second {
            // A consume-only run has no per-byte or per-acknowledgement figures.
            let bytes = self.disk_bytes_per_byte;
            let bytes = bytes.map_or(String::new(), |it| {
                format!("{it:.2} bytes written per byte, ")
            });
            let each = self.flushes_per_acknowledgement;
            let each = each.map_or(String::new(), |it| format!(", {it:.2} per acknowledgement"));
            let _ = writeln!(
                out,
                "  its disk       {bytes}{flushes:.0} flushes/s{each} (by all programs)"
            );
        }
        if let Some(terabytes) = self.terabytes_per_day {
            let _ = writeln!(out, "    written      {terabytes:.2} TB a day");
        }
        if let Some(space) = self.space_per_byte {
            let _ = writeln!(out, "    space        {space:.2} bytes per byte stored");
        }
        if let Some(read) = self.read_bytes_per_byte {
            let _ = writeln!(out, "    read         {read:.2} bytes per byte consumed");
        }
        if let Some(shards) = &self.shards {
            shards.write(out);
        }
    }
}
