//! System requirements of a broker, checked before anything is written. Each error message is one
//! sentence that ends with the remedy.

use std::path::{Path, PathBuf};

use thalweg_base::ByteCount;
use thalweg_base::failure::Failure;
use thalweg_base::limits::{LOCKED_MEMORY_BYTES_MIN, OPEN_FILES_MIN, OPEN_FILES_URING_MIN};
use thalweg_runtime::probe::{self, DirectIo, DirectoryFinding, Limit, Processors};
use thalweg_runtime::real::Driver;

use super::driver::DriverChoice;

/// The open file limit below which a warning about connection capacity is shown.
pub const OPEN_FILES_RECOMMENDED: u64 = 4_096;
/// Memory-backed file systems.
pub const IN_MEMORY: [&str; 2] = ["tmpfs", "ramfs"];

/// The CPUs, driver and memory that `serve` will use.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The CPUs to run on, one thread each.
    pub cores: Vec<usize>,
    /// Whether to pin each thread to its CPU.
    pub pin: bool,
    pub driver: Driver,
    pub memory: ByteCount,
    /// Non-fatal warnings for the operator.
    pub notes: Vec<String>,
}

/// The I/O mode and devices of the data directories.
#[derive(Clone, Debug, Default)]
pub struct Storage {
    /// Whether writes use the page cache because the file system lacks direct I/O.
    pub buffered: bool,
    /// A one-line description of each underlying device.
    pub devices: Vec<String>,
    /// Non-fatal warnings for the operator.
    pub notes: Vec<String>,
}

/// Checks that this machine can run a broker, and picks the cores and the driver.
pub fn check_machine(
    cores: Option<u16>,
    driver: DriverChoice,
    pinning: Option<bool>,
) -> Result<Machine, Failure> {
    probe::raise_limits();
    let limits = probe::limits();
    // Check this first: with too few descriptors the io_uring probe would give a wrong result.
    let mut notes = Vec::new();
    notes.extend(check_open_files(limits.open_files).map_err(Failure::unavailable)?);
    let driver = driver.settle(limits)?;
    let memory = probe::memory();
    let memory = ByteCount(memory.cgroup_limit.unwrap_or(memory.total));
    super::memory::check_minimum(memory)?;
    let processors = probe::processors();
    let default = processors.cores().len();
    let cores = cores.or_else(|| super::memory::fewer_cores(default, memory, &mut notes));
    let (mut cores, note) = choose_cores(&processors, cores);
    notes.extend(note);
    notes.extend(limit_cores(&mut cores, limits.open_files));
    let pin = is_pinned(pinning, cores.len(), &processors);
    if driver != Driver::Threads {
        notes.extend(note_locked_memory(limits.locked_memory, cores.len()));
    }
    Ok(Machine {
        cores,
        pin,
        driver,
        memory,
        notes,
    })
}

/// Rejects a cache that does not fit in memory. The cache grows with use, so the broker would
/// otherwise be OOM-killed long after startup.
pub fn check_cache(cache: Option<ByteCount>, memory: ByteCount) -> Result<(), Failure> {
    let Some(cache) = cache.filter(|cache| *cache >= memory) else {
        return Ok(());
    };
    Err(Failure::config(format!(
        "cache.bytes is {cache}, and this machine or its cgroup has {memory} of memory in all: \
         choose less, or leave it out for up to 40 % of that"
    )))
}

/// Probes the file systems of the existing directories `paths`. Warns if less than `free_min` is
/// free, the limit below which produce requests are rejected.
pub fn check_data_dirs(
    paths: &[PathBuf],
    allow_buffered: bool,
    free_min: ByteCount,
) -> Result<Storage, Failure> {
    let mut all = Storage::default();
    for path in paths {
        check_data_dir(path, allow_buffered, free_min, &mut all)?;
    }
    all.devices.dedup();
    Ok(all)
}

fn check_data_dir(
    path: &Path,
    allow_buffered: bool,
    free_min: ByteCount,
    all: &mut Storage,
) -> Result<(), Failure> {
    let found = probe::directory(path).map_err(|error| {
        Failure::data_dir(format!(
            "{} cannot be used: {error}; make it a directory on a local disk that this user can \
             write, or choose another with --data-dir",
            path.display()
        ))
    })?;
    all.buffered |= match found.direct_io {
        DirectIo::Works { .. } => false,
        DirectIo::Refused { .. } | DirectIo::LargeSectors { .. } if allow_buffered => true,
        DirectIo::LargeSectors { sector } => {
            return Err(Failure::data_dir(format!(
                "{} has sectors of {sector}, which are too large for direct writes of 4 KiB: \
                 choose a --data-dir with sectors of at most 4 KiB, or allow slower writes through \
                 the page cache with --allow-buffered",
                path.display()
            )));
        }
        DirectIo::Refused { .. } => {
            return Err(Failure::data_dir(format!(
                "{} is on {}, which refuses direct I/O: choose a --data-dir on a local disk with \
                 ext4 or xfs, or allow slower writes through the page cache with --allow-buffered",
                path.display(),
                found.file_system
            )));
        }
    };
    if IN_MEMORY.contains(&found.file_system.as_str()) {
        all.notes.push(format!(
            "{} keeps data in memory: it is lost when the machine stops",
            found.file_system
        ));
    }
    if found.free < free_min {
        all.notes.push(format!(
            "only {} are free on the disk: below {free_min} reads and deletes work, and producers \
             are refused",
            found.free
        ));
    }
    all.devices.push(describe_device(&found));
    Ok(())
}

/// Returns a one-line description of a directory's device and file system.
fn describe_device(found: &DirectoryFinding) -> String {
    let device = found.device.as_deref();
    let queue = device.map(|device| probe::queue(Path::new("/"), device));
    let name = device.unwrap_or("no disk of its own");
    let mut parts = vec![format!("{name}, {}", found.file_system)];
    parts.push(match found.direct_io {
        DirectIo::Refused { .. } | DirectIo::LargeSectors { .. } => "no direct I/O".to_owned(),
        DirectIo::Works { offset_align, .. } if offset_align > 0 => {
            format!("direct I/O in units of {offset_align} bytes")
        }
        DirectIo::Works { .. } => "direct I/O".to_owned(),
    });
    match queue.and_then(|queue| queue.is_volatile()) {
        Some(true) => parts.push("a volatile write cache, flushed each time".to_owned()),
        Some(false) => {
            parts.push("no volatile write cache, so flushes cost nothing".to_owned());
        }
        None => {}
    }
    parts.push(format!("{} free", found.free));
    parts.join("; ")
}

fn check_open_files(limit: Limit) -> Result<Option<String>, String> {
    match limit.soft {
        Some(count) if count < OPEN_FILES_MIN => Err(format!(
            "{count} open files are allowed and at least {OPEN_FILES_MIN} are needed: raise the \
             limit (ulimit -n 65536; LimitNOFILE=65536 in a systemd unit; docker run --ulimit \
             nofile=65536)"
        )),
        Some(count) if count < OPEN_FILES_RECOMMENDED => Ok(Some(format!(
            "{count} open files are allowed, which limits client connections; ulimit -n raises it"
        ))),
        Some(_) | None => Ok(None),
    }
}

/// Warns about a low locked-memory limit. Not an error, since io_uring's usage varies by kernel.
fn note_locked_memory(limit: Limit, cores: usize) -> Option<String> {
    let wanted = ByteCount(cores as u64 * LOCKED_MEMORY_BYTES_MIN.0);
    let allowed = limit.soft.filter(|bytes| *bytes < wanted.0)?;
    Some(format!(
        "{} of locked memory are allowed, and {cores} cores may need {wanted}: if the broker does \
         not start, raise the limit (ulimit -l {})",
        ByteCount(allowed),
        wanted.0 >> 10
    ))
}

/// Reduces `cores` if the open file limit is too low for all shards plus some clients.
fn limit_cores(cores: &mut Vec<usize>, limit: Limit) -> Option<String> {
    let allowed = limit.soft.filter(|count| *count < OPEN_FILES_URING_MIN)?;
    let max = (allowed / OPEN_FILES_MIN).max(1) as usize;
    let wanted = cores.len();
    (wanted > max).then(|| {
        cores.truncate(max);
        format!("{allowed} open files are allowed: {max} of {wanted} cores are used")
    })
}

/// Returns whether to pin `threads` threads, given `cpu.pinning.enable`. A mask with more CPUs than
/// that is shared with other processes, and every broker in it would choose the same ones.
fn is_pinned(pinning: Option<bool>, threads: usize, cpus: &Processors) -> bool {
    threads <= cpus.allowed.len() && pinning.unwrap_or(threads == cpus.allowed.len())
}

/// Returns the CPUs to run on, and an optional warning.
fn choose_cores(cpus: &Processors, requested: Option<u16>) -> (Vec<usize>, Option<String>) {
    let default = cpus.cores();
    let wanted = requested.map_or(default.len(), usize::from);
    if wanted > cpus.allowed.len() {
        let note = format!(
            "{wanted} cores were requested and {} are available: threads share them",
            cpus.allowed.len()
        );
        return ((0..wanted).collect(), Some(note));
    }
    let note = (wanted > default.len()).then(|| {
        format!(
            "{wanted} cores were requested and the cgroup's quota is {}: threads will be \
             throttled",
            cpus.quota.unwrap_or_default()
        )
    });
    (cpus.allowed[..wanted].to_vec(), note)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(soft: Option<u64>) -> Limit {
        Limit { soft, hard: soft }
    }

    #[test]
    fn a_very_low_open_file_limit_is_an_error_and_a_low_one_a_warning() {
        let refusal = check_open_files(limit(Some(40))).expect_err("40 are too few");

        assert!(refusal.contains("ulimit -n"), "{refusal}");
        assert!(matches!(check_open_files(limit(Some(1_024))), Ok(Some(_))));
        assert_eq!(check_open_files(limit(Some(65_536))), Ok(None));
        assert_eq!(check_open_files(limit(None)), Ok(None));
    }

    #[test]
    fn a_low_open_file_limit_reduces_the_cores_with_a_warning() {
        let check = |allowed, left| {
            let mut cores = vec![0, 1, 2, 3];
            let note = limit_cores(&mut cores, limit(allowed));
            assert_eq!(
                (cores.len(), note.is_some()),
                (left, left < 4),
                "{allowed:?}"
            );
        };

        check(Some(64), 1);
        check(Some(130), 2);
        check(Some(256), 4);
        check(None, 4);
    }

    #[test]
    fn many_cores_with_little_locked_memory_cause_a_warning() {
        let note = note_locked_memory(limit(Some(8 << 20)), 32).expect("16 MiB are wanted");

        assert!(note.contains("ulimit -l 16384"), "{note}");
        assert_eq!(note_locked_memory(limit(Some(8 << 20)), 16), None);
        assert_eq!(note_locked_memory(limit(None), 32), None);
    }

    #[test]
    fn threads_are_pinned_only_if_they_take_the_whole_mask_or_the_key_says_so() {
        let cpus = Processors {
            allowed: vec![2, 5],
            quota: None,
        };
        let check = |pinning| [1, 2, 3].map(|threads| is_pinned(pinning, threads, &cpus));

        assert_eq!(check(None), [false, true, false]);
        assert_eq!(check(Some(true)), [true, true, false]);
        assert_eq!(check(Some(false)), [false, false, false]);
    }

    #[test]
    fn cores_are_chosen_from_the_allowed_processors() {
        let cpus = Processors {
            allowed: vec![2, 5],
            quota: Some(0.5),
        };

        assert_eq!(choose_cores(&cpus, None), (vec![2], None));
        let (cores, note) = choose_cores(&cpus, Some(2));
        assert_eq!(cores, [2, 5]);
        assert!(note.is_some_and(|note| note.contains("cgroup")));
        let (cores, note) = choose_cores(&cpus, Some(3));
        assert_eq!(cores.len(), 3);
        assert!(note.is_some());
    }
}
