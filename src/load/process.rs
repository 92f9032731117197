//! Process and disk statistics from /proc and /sys.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The kernel's unit of CPU time in /proc; 100 on every Linux that we know.
const TICKS_PER_SECOND: f64 = 100.0;
const SECTOR_BYTES: u64 = 512;

/// A snapshot of a process's resource usage. Counters are cumulative since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessSample {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    /// The context switches of live threads; the kernel keeps no count for exited threads.
    pub context_switches: u64,
}

/// A snapshot of a whole disk's counters, cumulative since boot and across all processes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSample {
    pub written_bytes: u64,
    /// The bytes that the file system has discarded (TRIM).
    pub discarded_bytes: u64,
    pub flushes: u64,
    /// The time in which the disk had a request in flight.
    pub busy_ms: u64,
    /// What the page cache has yet to write, to any disk. This is a level, and no counter.
    pub unflushed_bytes: u64,
}

impl ProcessSample {
    /// Samples a process. Returns `None` if it does not exist or is a zombie.
    pub fn of(pid: u32) -> Option<Self> {
        let directory = PathBuf::from(format!("/proc/{pid}"));
        let stat = fs::read_to_string(directory.join("stat")).ok()?;
        // The name in parentheses may hold spaces; what follows does not.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let ticks: f64 =
            fields.get(11)?.parse::<f64>().ok()? + fields.get(12)?.parse::<f64>().ok()?;
        let status = fs::read_to_string(directory.join("status")).ok()?;
        let resident = number_after(&status, "VmRSS:")? * 1024;
        Some(Self {
            cpu_seconds: ticks / TICKS_PER_SECOND,
            resident_bytes: resident,
            context_switches: context_switches(&directory),
        })
    }

    /// Sums the samples of `pids`. Returns `None` if the list is empty or a process is missing.
    pub fn of_all(pids: &[u32]) -> Option<Self> {
        let samples: Option<Vec<Self>> = pids.iter().map(|pid| Self::of(*pid)).collect();
        samples?.into_iter().reduce(Self::and)
    }

    pub fn and(self, other: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds + other.cpu_seconds,
            resident_bytes: self.resident_bytes + other.resident_bytes,
            context_switches: self.context_switches + other.context_switches,
        }
    }

    pub fn of_self() -> Option<Self> {
        Self::of(std::process::id())
    }
}

/// Guesses a process's data directory: that of the largest file it has open for writing. Returns
/// `None` if there is no such file or permission is denied.
pub fn data_folder(pid: u32) -> Option<PathBuf> {
    let open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let written = open.filter_map(|link| {
        // The symlink's permission bits reflect the file's open mode.
        let is_written = link.metadata().ok()?.mode() & 0o200 != 0;
        let path = fs::read_link(link.path()).ok()?;
        let file = fs::metadata(&path).ok()?;
        (is_written && file.is_file()).then_some((file.len(), path))
    });
    let (_, largest) = written.max_by_key(|it| it.0)?;
    largest.parent().map(Path::to_path_buf)
}

/// Sums the context switches of all threads except io_uring workers, which live for seconds and
/// lose their counts on exit.
fn context_switches(directory: &Path) -> u64 {
    let Ok(tasks) = fs::read_dir(directory.join("task")) else {
        return 0;
    };
    let statuses = tasks
        .flatten()
        .flat_map(|it| fs::read_to_string(it.path().join("status")));
    statuses
        .filter(|status| !status.starts_with("Name:\tiou-wrk-"))
        .map(|status| {
            number_after(&status, "\nvoluntary_ctxt_switches:").unwrap_or(0)
                + number_after(&status, "nonvoluntary_ctxt_switches:").unwrap_or(0)
        })
        .sum()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.split_once(name)?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

impl DiskSample {
    /// Samples the disk that holds `directory`.
    pub fn under(directory: &Path) -> Option<Self> {
        let stat = fs::read_to_string(sysfs_disk(directory)?.join("stat")).ok()?;
        let fields: Vec<u64> = stat.split_whitespace().flat_map(str::parse).collect();
        let memory = fs::read_to_string("/proc/meminfo").ok()?;
        let unflushed = ["\nDirty:", "\nWriteback:"].map(|name| number_after(&memory, name));
        Some(Self {
            busy_ms: *fields.get(9)?,
            unflushed_bytes: unflushed.into_iter().sum::<Option<u64>>()? * 1024,
            written_bytes: fields.get(6)? * SECTOR_BYTES,
            discarded_bytes: fields.get(13).copied().unwrap_or(0) * SECTOR_BYTES,
            flushes: fields.get(15).copied().unwrap_or(0),
        })
    }

    /// Returns the bytes written and discarded since the sample `before`.
    pub fn work_since(self, before: Self) -> u64 {
        let written = self.written_bytes.saturating_sub(before.written_bytes);
        written + self.discarded_bytes.saturating_sub(before.discarded_bytes)
    }
}

/// Returns the sysfs directory of the whole disk, since flushes are not counted per partition.
fn sysfs_disk(directory: &Path) -> Option<PathBuf> {
    let device = fs::metadata(directory).ok()?.dev();
    let (major, minor) = (
        (device >> 8) & 0xfff,
        (device & 0xff) | ((device >> 12) & 0xfff00),
    );
    let directory = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    if directory.join("partition").exists() {
        return directory.parent().map(Path::to_path_buf);
    }
    Some(directory)
}

/// The hardware and kernel description at the top of every report.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
pub struct Machine {
    pub cpu: String,
    pub cores: usize,
    pub memory_bytes: u64,
    pub kernel: String,
}

impl Machine {
    pub fn here() -> Self {
        let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let cpu = cpu
            .lines()
            .find(|it| it.starts_with("model name"))
            .unwrap_or("unknown");
        let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        Self {
            cpu: cpu
                .rsplit(": ")
                .next()
                .unwrap_or("unknown")
                .trim()
                .to_string(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: number_after(&memory, "MemTotal:").unwrap_or(0) * 1024,
            kernel: kernel.trim().to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn writes_and_flushes_are_counted_on_the_underlying_disk() {
        let scratch = tempfile::tempdir().unwrap();
        let Some(before) = DiskSample::under(scratch.path()) else {
            // In-memory and overlay file systems have no disk.
            let major = (fs::metadata(scratch.path()).unwrap().dev() >> 8) & 0xfff;
            return assert_eq!(major, 0, "a disk that is not found");
        };

        let mut file = fs::File::create(scratch.path().join("data")).unwrap();
        file.write_all(&[7; 1 << 20]).unwrap();
        file.sync_all().unwrap();

        let after = DiskSample::under(scratch.path()).unwrap();
        assert!(after.written_bytes >= before.written_bytes + (1 << 20));
        let cache = sysfs_disk(scratch.path())
            .unwrap()
            .join("queue/write_cache");
        if fs::read_to_string(cache).is_ok_and(|it| it == "write back\n") {
            assert!(after.flushes > before.flushes, "{before:?} {after:?}");
        }
    }

    #[test]
    fn a_process_keeps_its_data_where_its_largest_written_file_is() {
        let scratch = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(&scratch).unwrap();
        let (small, large) = (root.join("small"), root.join("large/data"));
        fs::create_dir(scratch.path().join("large")).unwrap();
        fs::write(&small, "1").unwrap();
        fs::write(&large, "two").unwrap();
        let append = |file: &Path| fs::File::options().append(true).open(file).unwrap();
        // The file on standard input is larger than both, but is open only for reading.
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .stdin(fs::File::open("/proc/self/exe").unwrap())
            .stdout(append(&large))
            .stderr(append(&small))
            .spawn()
            .unwrap();

        let found = data_folder(child.id());

        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(found, large.parent().map(Path::to_path_buf));
        assert_eq!(data_folder(child.id()), None);
    }

    #[test]
    fn this_process_uses_memory_and_switches() {
        let sample = ProcessSample::of_self().unwrap();

        assert!(sample.resident_bytes > 100_000, "{sample:?}");
        assert!(sample.context_switches > 0, "{sample:?}");
    }

    #[test]
    fn a_zombie_process_yields_no_sample() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let status = format!("/proc/{}/status", child.id());
        // A zombie has a status file, but no memory.
        let ended = || fs::read_to_string(&status).unwrap().contains("\nState:\tZ");
        while !ended() {
            std::thread::yield_now();
        }

        assert!(ProcessSample::of(child.id()).is_none());
        child.wait().unwrap();
    }
}
