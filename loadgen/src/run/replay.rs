//! The cold reads of `--replay`: empties a local broker's caches, and reports what each read cost.

use std::fmt::Write;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde::{Deserialize, Serialize};
use thalweg_base::ByteCount;
use thalweg_client::Connector;
use thalweg_load::{Length, Observer, Plan, Replay, Workload, run};

use crate::base::interrupt::check_interrupt;
use crate::base::text::{counted, time};
use crate::brokers::metrics::{MetricsSample, MetricsUrl};

/// A read that takes fewer bytes than this from the disk for each that it returns was not cold.
const COLD_BYTES_PER_BYTE_MIN: f64 = 0.8;

/// A sorter that makes no progress for this long is not waited for.
const SORTER_TIMEOUT: Duration = Duration::from_secs(60);
const SORTER_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What a broker serves of another topic before each replay.
const PRIMER_FILL: ByteCount = ByteCount::mib(16);
const PRIMER_TIME: Duration = Duration::from_millis(300);

/// A short load on another topic. A broker that has just started would otherwise load its code and
/// allocate its first memory during the replay, which takes longer than a partition's records.
pub struct Primer {
    plan: Plan,
    connector: Connector,
}

impl Primer {
    pub fn of(replayed: &Plan, connector: &Connector) -> Self {
        let mut plan = Plan::new(replayed.address, &format!("{}-primer", replayed.topic));
        plan.workload = Workload::Consume;
        plan.consumers = 1;
        plan.replicas = replayed.replicas;
        plan.acks = replayed.acks;
        plan.fill = PRIMER_FILL;
        plan.warm_up = Duration::ZERO;
        plan.length = Length::Time(PRIMER_TIME);
        let connector = connector.clone();
        Self { plan, connector }
    }

    pub fn run(&self) -> io::Result<()> {
        struct Unobserved;
        impl Observer for Unobserved {}
        let ran = run(&self.plan, &self.connector, &mut Unobserved);
        ran.map(drop).map_err(io::Error::other)
    }
}

/// One read from the log start to the log end.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ReplayReport {
    pub partitions: u32,
    pub records: u64,
    pub bytes: u64,
    pub seconds: f64,
    /// What the broker read from disks for each byte that it returned, if its process is known.
    pub disk_bytes_per_byte: Option<f64>,
}

impl ReplayReport {
    pub fn new(replay: &Replay, disk_bytes: Option<u64>) -> Self {
        let disk_bytes = disk_bytes.filter(|_| replay.bytes > 0);
        Self {
            partitions: replay.partitions,
            records: replay.records,
            bytes: replay.bytes,
            seconds: replay.elapsed.as_secs_f64(),
            disk_bytes_per_byte: disk_bytes.map(|it| it as f64 / replay.bytes as f64),
        }
    }

    pub fn write(&self, out: &mut String) {
        let _ = write!(
            out,
            "  replayed       {}: {}, {:.1} MB in {}",
            self.subject(),
            counted(self.records, "record"),
            self.bytes as f64 / 1e6,
            time(self.seconds * 1e6)
        );
        if let Some(ratio) = self.disk_bytes_per_byte {
            let _ = write!(out, "; {ratio:.2} disk bytes read per byte");
        }
        out.push('\n');
    }

    /// Returns a warning unless the broker's disk reads show that its caches were empty.
    pub fn warning(&self) -> Option<String> {
        let what = match self.disk_bytes_per_byte {
            Some(COLD_BYTES_PER_BYTE_MIN..) => return None,
            Some(_) => "was not cold: the broker served records from memory",
            None => "may not have been cold: that needs a local broker and its process id",
        };
        Some(format!("the replay of {} {what}", self.subject()))
    }

    fn subject(&self) -> String {
        match self.partitions {
            1 => "one partition".to_owned(),
            count => format!("{count} partitions"),
        }
    }
}

/// Waits until Thalweg has sorted the segments that are due, as it has when records are old.
pub fn wait_for_sorter(metrics: &[MetricsUrl]) -> Result<(), String> {
    let mut least = f64::INFINITY;
    let mut progressed = Instant::now();
    loop {
        check_interrupt()?;
        let due = MetricsSample::of_all(metrics)?.sort_due_bytes();
        if due == 0.0 {
            return Ok(());
        }
        if due < least {
            least = due;
            progressed = Instant::now();
        }
        if progressed.elapsed() > SORTER_TIMEOUT {
            return Err(format!("{:.0} MB are still due", due / 1e6));
        }
        std::thread::sleep(SORTER_POLL_INTERVAL);
    }
}

/// Flushes the files below `directory` and drops them from the page cache. Unlike `drop_caches`,
/// that needs no root, and leaves other programs' files alone.
pub fn evict(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        match evict_entry(&entry?) {
            // The broker deletes files meanwhile, and a mount point has root's `lost+found`. If
            // records stay cached, the report warns.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied
                ) => {}
            evicted => evicted?,
        }
    }
    Ok(())
}

fn evict_entry(entry: &fs::DirEntry) -> io::Result<()> {
    let kind = entry.file_type()?;
    if kind.is_dir() {
        evict(&entry.path())?;
    } else if kind.is_file() {
        let file = File::open(entry.path())?;
        file.sync_data()?;
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_read_that_is_known_to_come_from_the_disk_has_no_warning() {
        let warnings = [None, Some(0.3), Some(1.0)].map(|disk_bytes_per_byte| {
            let read = ReplayReport {
                disk_bytes_per_byte,
                ..ReplayReport::default()
            };
            read.warning().is_some()
        });

        assert_eq!(warnings, [true, true, false]);
    }
}
