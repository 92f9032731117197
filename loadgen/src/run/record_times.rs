//! `--record-times`: the times of sampled records, to relate the slow ones to a trace.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use thalweg_load::RecordTimes;

/// A CSV file with the times in seconds of `CLOCK_MONOTONIC`, which `perf record -k mono` uses.
pub struct RecordTimesFile {
    /// The file, or the first error in writing it.
    out: io::Result<BufWriter<File>>,
    /// One moment before all records, and its time on that clock.
    origin: (Instant, Duration),
}

impl RecordTimesFile {
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut out = BufWriter::new(File::create(path)?);
        writeln!(out, "due,received")?;
        Ok(Self {
            out: Ok(out),
            origin: (Instant::now(), ClockId::CLOCK_MONOTONIC.now()?.into()),
        })
    }

    pub fn add(&mut self, records: &[RecordTimes]) {
        let (origin, origin_time) = self.origin;
        let seconds = |at: Instant| (origin_time + (at - origin)).as_secs_f64();
        let Ok(out) = &mut self.out else {
            return;
        };
        let write =
            |it: &RecordTimes| writeln!(out, "{:.6},{:.6}", seconds(it.due), seconds(it.received));
        if let Err(error) = records.iter().try_for_each(write) {
            self.out = Err(error);
        }
    }

    pub fn finish(self) -> io::Result<()> {
        self.out?.flush()
    }
}
