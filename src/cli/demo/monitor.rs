//! Monitors the running load: shows a progress bar and samples resource usage.

use std::path::PathBuf;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use thalweg_load::process::{DiskSample, ProcessSample};
use thalweg_load::{Observer, Tick};

use super::broker::BrokerOutput;

/// The progress bar, and samples of broker and disk at both ends of the measured part.
pub struct Monitor {
    pub bar: ProgressBar,
    pid: u32,
    directory: PathBuf,
    pub broker_before: Option<ProcessSample>,
    pub broker_after: Option<ProcessSample>,
    pub disk_before: Option<DiskSample>,
    pub disk_after: Option<DiskSample>,
    last: (Duration, u64),
    /// The time and the number of records, either of which ends the load.
    end: (Duration, u64),
}

impl Monitor {
    pub fn new(broker: &BrokerOutput, length: Duration, records_max: u64) -> Self {
        let bar = ProgressBar::new(100);
        if let Ok(style) = ProgressStyle::with_template("  {bar:40} {elapsed:>4} {msg}") {
            bar.set_style(style);
        }
        Self {
            bar,
            pid: broker.pid,
            directory: broker.directory.clone(),
            broker_before: None,
            broker_after: None,
            disk_before: None,
            disk_after: None,
            last: (Duration::ZERO, 0),
            end: (length, records_max),
        }
    }
}

impl Observer for Monitor {
    fn stage(&mut self, what: &str) {
        self.bar.set_message(what.to_owned());
    }

    fn measuring_begins(&mut self) {
        self.broker_before = ProcessSample::of(self.pid);
        self.disk_before = DiskSample::under(&self.directory);
    }

    fn tick(&mut self, tick: &Tick) {
        let seconds = tick
            .since_begun
            .saturating_sub(self.last.0)
            .as_secs_f64()
            .max(1e-6);
        let rate = (tick.produced_records - self.last.1) as f64 / seconds;
        self.last = (tick.since_begun, tick.produced_records);
        let by_time = tick.since_begun.div_duration_f64(self.end.0);
        let by_records = tick.produced_records as f64 / self.end.1 as f64;
        (self.bar).set_position((100.0 * by_time.max(by_records)) as u64);
        self.bar
            .set_message(format!("{:.2} M records/s", rate / 1e6));
    }

    fn measuring_ends(&mut self) {
        self.broker_after = ProcessSample::of(self.pid);
        self.disk_after = DiskSample::under(&self.directory);
    }
}
