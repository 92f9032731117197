//! Checks the data directory's file system and device against the journal's requirements.

use std::io;
use std::path::{Path, PathBuf};

use thalweg_base::ByteCount;
use thalweg_base::limits::{RESERVE_SEGMENTS, SEGMENT_BYTES};
use thalweg_runtime::probe::{self, DirectIo, DirectoryFinding, PreparedFinding, QueueFinding};

use super::finding::Finding;
use crate::data_dir::{self, disks, journal_files};
use crate::machine::requirements::IN_MEMORY;

const AREA: &str = "data directory";
/// Network and shared file systems, where a flush depends on another machine or process.
const REMOTE: [&str; 7] = ["nfs", "nfs4", "cifs", "smb3", "9p", "ceph", "virtiofs"];
/// File systems that store zeroes sparsely, so holes do not indicate a sparse copy.
const SPARSE: [&str; 2] = ["btrfs", "zfs"];
/// File systems that never overwrite a block in place.
const ALWAYS_COPY_ON_WRITE: [&str; 2] = ["zfs", "bcachefs"];
/// What follows if a write to a prepared file needs free space.
const FULL_DISK_RISK: &str = "so if another program fills the disk, the journal fails";
/// The recommended minimum of free space: a few segments per shard, plus the reserve.
const FREE_SEGMENTS_RECOMMENDED: u64 = RESERVE_SEGMENTS + 16;
/// Name prefixes of devices scheduled by a hypervisor or controller, even if reported as
/// rotational.
const SCHEDULED_ELSEWHERE: [&str; 3] = ["nvme", "vd", "xvd"];

/// Runs all checks of one data directory.
pub fn check_all(data_dir: &Path) -> Vec<Finding> {
    let existing = nearest(data_dir);
    let found = match probe::directory(&existing) {
        Ok(found) => found,
        Err(error) => return vec![unusable(data_dir, &existing, &error)],
    };
    let volume = Volume {
        directory: data_dir,
        found: &found,
    };
    let mut findings = vec![
        access(data_dir),
        volume.file_system(),
        volume.direct_io(),
        volume.free_space(),
        volume.mount_options(),
    ];
    match &found.device {
        Some(device) => {
            let queue = probe::queue(Path::new("/"), device);
            findings.extend([
                scheduler(device, &queue),
                write_cache(device, &queue),
                volume.discard(&queue),
            ]);
        }
        None => findings.push(Finding::ok(AREA, "device", "not a disk of this machine")),
    }
    let shards = data_dir::shard_directories(data_dir);
    let all = shards.iter().map(|shard| probe::prepared(shard));
    findings.push(volume.prepared(all.fold(PreparedFinding::default(), PreparedFinding::plus)));
    findings
}

/// Names the shards in each of a node's directories, and checks their files as a start does.
pub fn check_shards(paths: &[PathBuf]) -> Vec<Finding> {
    let dir = match data_dir::read_unlocked(paths) {
        Ok(Some(dir)) => dir,
        Ok(None) => return Vec::new(),
        Err(failure) => return vec![Finding::ok(AREA, "shards", failure.message).problem([""; 0])],
    };
    let disks = disks::list(&dir, paths).into_iter().map(|disk| {
        let finding = Finding::ok(AREA, "shards", disk.to_string());
        if disk.shards.is_empty() {
            return finding.advice([format!("mv DIR/shard-N {}/", disk.directory)]);
        }
        finding
    });
    let finding = |found: &str| Finding::ok(AREA, "journal files", found);
    let files = match journal_files::check(&dir) {
        Ok(None) => finding("no problems"),
        Ok(Some(warning)) => {
            finding(&warning).advice(["cp -a --reflink=never DIR BACKUP    # instead of cp -l"])
        }
        Err(failure) => finding(&failure.message).problem([""; 0]),
    };
    disks.chain([files]).collect()
}

/// Returns the finding for an unwritable directory. `existing` is the data directory, or its
/// nearest existing ancestor.
fn unusable(data_dir: &Path, existing: &Path, error: &io::Error) -> Finding {
    let shown = existing.display();
    let fix = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => {
            format!("sudo mount -o remount,rw $(df --output=target {shown} | tail -n 1)")
        }
        _ if data_dir != existing => {
            format!("sudo install -d -o $(id -un) {}", data_dir.display())
        }
        _ => format!("sudo chown -R $(id -un) {shown} && chmod u+rwx {shown}"),
    };
    Finding::ok(
        AREA,
        "access",
        format!("{shown} cannot be written: {error}"),
    )
    .problem([fix])
}

fn access(data_dir: &Path) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "access", found);
    let shown = data_dir.display();
    if !data_dir.is_dir() {
        return finding(format!("{shown} does not exist yet and can be created"));
    }
    if data_dir::is_held(data_dir) {
        finding(format!("{shown} is in use by a broker"))
    } else {
        finding(format!("{shown} can be written, and no broker uses it"))
    }
}

/// A data directory and the probe results of its file system.
struct Volume<'a> {
    directory: &'a Path,
    found: &'a DirectoryFinding,
}

impl Volume<'_> {
    fn file_system(&self) -> Finding {
        let kind = self.found.file_system.as_str();
        let finding = |why: &str| {
            let found = format!("{kind} on {}{why}", self.found.mounted_at);
            Finding::ok(AREA, "file system", found)
        };
        let disks = "df -h -t ext4 -t xfs    # lists local disks";
        if IN_MEMORY.contains(&kind) {
            // Suggest the home directory, which any user can write to.
            let at_home = ["thalweg serve --data-dir ~/thalweg-data", disks];
            return finding(": in memory, so acknowledged records are lost when the machine stops")
                .problem(at_home);
        }
        if REMOTE.contains(&kind) || kind.starts_with("fuse") {
            // Home directories may be on the same server.
            let elsewhere = ["thalweg serve --data-dir /var/lib/thalweg", disks];
            return finding(": durability depends on that server's flush").advice(elsewhere);
        }
        if ALWAYS_COPY_ON_WRITE.contains(&kind) {
            let why = format!(": every write needs free space, {FULL_DISK_RISK}");
            return finding(&why)
                .advice(["thalweg serve --data-dir DIR    # on ext4 or xfs", disks]);
        }
        if kind == "overlay" {
            return finding(": a container's own layer, gone with the container")
                .advice(["docker run -v thalweg-data:/data ..."]);
        }
        finding("")
    }

    fn direct_io(&self) -> Finding {
        let finding = |found: String| Finding::ok(AREA, "direct I/O", found);
        let buffered = "thalweg serve --allow-buffered    # slower, through the page cache";
        match self.found.direct_io {
            DirectIo::Works {
                offset_align: 0, ..
            } => finding("works".to_owned()),
            DirectIo::Works { offset_align, .. } => finding(format!(
                "works, in units of {}",
                ByteCount(offset_align.into())
            )),
            DirectIo::LargeSectors { sector } => finding(format!(
                "sectors of {sector} are too large; serve does not start"
            ))
            .problem([
                "thalweg serve --data-dir DIR    # with sectors of at most 4 KiB",
                buffered,
            ]),
            DirectIo::Refused { errno } => finding(format!(
                "{} refuses it ({}); serve does not start",
                self.found.file_system,
                io::Error::from_raw_os_error(errno)
            ))
            .problem([
                "thalweg serve --data-dir ~/thalweg-data    # if that is on ext4 or xfs",
                buffered,
            ]),
        }
    }

    fn free_space(&self) -> Finding {
        let (free, point) = (self.found.free, &self.found.mounted_at);
        let fixes = [
            "thalweg topic alter TOPIC --config retention.bytes=1073741824    \
             # only the newest GiB of each partition stays"
                .to_owned(),
            "thalweg topic delete TOPIC    # deletes all its records".to_owned(),
            "thalweg serve --data-dir DIR    \
             # on a larger disk; first stop the broker and copy its directory there"
                .to_owned(),
            format!("sudo du -xh --max-depth=2 {point} | sort -h    # what takes the space"),
        ];
        let finding = |why: &str| {
            let found = format!("{free} on {point}{why}");
            Finding::ok(AREA, "free space", found)
        };
        let segment = data_dir::segment_bytes(self.directory).unwrap_or(SEGMENT_BYTES);
        let shards = data_dir::shard_directories(self.directory).len().max(1) as u64;
        if free < ByteCount((RESERVE_SEGMENTS + shards) * segment.0) {
            return finding(": too little for a new segment, so producers are refused")
                .problem(fixes);
        }
        if free < ByteCount(FREE_SEGMENTS_RECOMMENDED * segment.0) {
            return finding(": running low").advice(fixes);
        }
        finding("")
    }

    fn mount_options(&self) -> Finding {
        let point = &self.found.mounted_at;
        let has = |wanted: &str| self.found.options.iter().any(|option| option == wanted);
        let finding = |found: &str| Finding::ok(AREA, "mount options", found);
        let remount = |option: &str| [format!("sudo mount -o remount,{option} {point}")];
        if let Some(bad) = ["nobarrier", "barrier=0"].into_iter().find(|bad| has(bad)) {
            return finding(&format!(
                "{bad}: the file system does not flush the disk's cache, so a power loss can \
                 lose acknowledged records"
            ))
            .problem(remount("barrier=1"));
        }
        if has("data=journal") {
            return finding("data=journal: everything is written twice, and not directly").advice(
                [format!(
                    "sudoedit /etc/fstab    # data=ordered for {point}, then a new mount"
                )],
            );
        }
        if has("sync") {
            return finding("sync: every write is synchronous, even where that is not needed")
                .advice(remount("async"));
        }
        if self.found.file_system == "ext4" && !has("lazytime") {
            return finding("no problems; with lazytime, relaxed topics wait less for the disk");
        }
        finding("no problems")
    }

    fn discard(&self, queue: &QueueFinding) -> Finding {
        let finding = |found: &str| Finding::ok(AREA, "discard", found);
        let online = self.found.options.iter().any(|option| option == "discard");
        match (queue.discards, online) {
            (true, true) => finding(
                "with every deletion (mount option discard): the device is busy discarding \
                 whenever segments are deleted",
            )
            .advice([format!(
                "sudo mount -o remount,nodiscard {} && \
                     sudo systemctl enable --now fstrim.timer",
                self.found.mounted_at
            )]),
            (true, false) => finding("not with deletions; fstrim now and then is enough"),
            (false, _) => finding("not supported by the device"),
        }
    }

    fn prepared(&self, files: PreparedFinding) -> Finding {
        let finding = |found: String| Finding::ok(AREA, "prepared files", found);
        let sparse = SPARSE.contains(&self.found.file_system.as_str());
        if files.files == 0 {
            return finding("none yet; the first start prepares some".to_owned());
        }
        let copied_on_write = match self.found.file_system.as_str() {
            "btrfs" => files.files - files.without_copy_on_write,
            _ => 0,
        };
        let (count, fault) = if files.shared > 0 {
            let fault = format!("share blocks with a copy or a snapshot, {FULL_DISK_RISK}");
            (files.shared, fault)
        } else if copied_on_write > 0 {
            (
                copied_on_write,
                format!("are copy-on-write, {FULL_DISK_RISK}"),
            )
        } else if files.with_holes > 0 && !sparse {
            let fault = "have holes, as a sparse copy has: a write into one costs an extra flush";
            (files.with_holes, fault.to_owned())
        } else {
            return finding(format!("{} files, {}", files.files, files.bytes));
        };
        let directory = self.directory.display();
        let inherit = match copied_on_write {
            0 => String::new(),
            _ => format!("chattr +C {directory}/shard-* && "),
        };
        finding(format!("{count} of {} files {fault}", files.files)).advice([format!(
            "{inherit}find {directory} -name '*.journal' -exec sh -c 'cp --sparse=never \
             --reflink=never \"$1\" \"$1.full\" && mv \"$1.full\" \"$1\"' _ {{}} \\;    \
             # while the broker is stopped"
        )])
    }
}

fn scheduler(device: &str, queue: &QueueFinding) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "scheduler", found);
    let elsewhere = SCHEDULED_ELSEWHERE
        .iter()
        .any(|prefix| device.starts_with(prefix));
    match queue.scheduler.as_deref() {
        None => finding(format!("{device}: not shown")),
        Some("none") => finding(format!("{device}: none")),
        Some(other) if queue.rotational == Some(true) && !elsewhere => {
            finding(format!("{device}: {other}, which a rotational disk needs"))
        }
        Some(other) => finding(format!(
            "{device}: {other} sorts requests that the device sorts anyway"
        ))
        .advice([format!(
            "echo none | sudo tee /sys/block/{device}/queue/scheduler"
        )]),
    }
}

fn write_cache(device: &str, queue: &QueueFinding) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "write cache", found);
    match queue.is_volatile() {
        Some(true) => finding(format!(
            "{device}: volatile, and flushed before each acknowledgement"
        )),
        Some(false) => finding(format!(
            "{device}: none, or one that survives a power loss; flushes cost nothing"
        )),
        None => finding(format!("{device}: not shown")),
    }
}

/// Returns `path` if it is a directory, or else its nearest existing ancestor.
fn nearest(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = path.ancestors().find(|above| above.is_dir());
    there.unwrap_or(Path::new("/")).to_owned()
}

#[cfg(test)]
mod tests;
