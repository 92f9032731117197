//! Gives a broker the quota of a default cloud volume, with a cgroup of its own.
//!
//! The kernel limits reads and writes separately, and allows a burst in each 100 ms. It cannot add
//! a volume's millisecond of latency. With cgroups v1 it does not limit the write-back of the page
//! cache, which favours a broker that does not flush. It counts a flush of the disk's cache as a
//! further operation, which a real volume does not need.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};

const OPERATIONS_PER_SECOND: u64 = 3_000;
const BYTES_PER_SECOND: u64 = 125_000_000;
/// What every figure of such a run must be read with.
pub const VOLUME_NOTE: &str = "each broker's disk had 3,000 operations and 125 MB a second";

const CGROUPS_V1: &str = "/sys/fs/cgroup/blkio";
const CGROUPS_V2: &str = "/sys/fs/cgroup";

/// A cgroup with the quota. Dropping it removes it, which needs its process to have ended.
pub struct Volume(PathBuf);

impl Volume {
    /// Creates a cgroup that limits the disk of `directory`. `name` must be unique in this process.
    pub fn create(directory: &Path, name: &str) -> Result<Self, String> {
        Self::try_create(directory, name).map_err(|error| {
            format!(
                "--cloud-volume needs root, the I/O controller of cgroups, and {} on a block \
                 device: {error}",
                directory.display()
            )
        })
    }

    fn try_create(directory: &Path, name: &str) -> io::Result<Self> {
        let (disk, is_v1) = (disk_of(directory)?, Path::new(CGROUPS_V1).is_dir());
        let parent = Path::new(if is_v1 { CGROUPS_V1 } else { CGROUPS_V2 });
        let path = parent.join(format!("loadgen-{}-{name}", std::process::id()));
        fs::create_dir(&path)?;
        let volume = Self(path);
        for (file, limit) in limits(&disk, is_v1) {
            fs::write(volume.0.join(file), limit)?;
        }
        Ok(volume)
    }

    /// Moves a process with all its threads into the cgroup.
    pub fn add(&self, pid: u32) -> Result<(), String> {
        let written = fs::write(self.0.join("cgroup.procs"), pid.to_string());
        written.map_err(|error| format!("{}: {error}", self.0.display()))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // An empty cgroup that stays limits nothing.
        let _ = fs::remove_dir(&self.0);
    }
}

/// Returns `MAJOR:MINOR` of the disk that holds `directory`. A partition cannot have a limit.
fn disk_of(directory: &Path) -> io::Result<String> {
    let device = fs::metadata(directory)?.dev();
    let path = PathBuf::from(format!(
        "/sys/dev/block/{}:{}",
        major(device),
        minor(device)
    ));
    let is_partition = path.join("partition").exists();
    let number = fs::read_to_string(path.join(if is_partition { "../dev" } else { "dev" }))?;
    Ok(number.trim().to_owned())
}

/// Returns the files of a cgroup that set the quota, each with its content.
fn limits(disk: &str, is_v1: bool) -> Vec<(String, String)> {
    let (operations, bytes) = (OPERATIONS_PER_SECOND, BYTES_PER_SECOND);
    if !is_v1 {
        let all = format!("riops={operations} wiops={operations} rbps={bytes} wbps={bytes}");
        return vec![("io.max".to_owned(), format!("{disk} {all}"))];
    }
    let both = |direction| {
        [("iops", operations), ("bps", bytes)].map(|(unit, limit)| {
            let file = format!("blkio.throttle.{direction}_{unit}_device");
            (file, format!("{disk} {limit}"))
        })
    };
    [both("read"), both("write")].concat()
}
