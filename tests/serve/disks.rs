//! Tests file systems that lack direct I/O or free space.
//!
//! They are mounted in the broker's private mount namespace, so nothing is left behind. This needs
//! root; otherwise the tests are reported as skipped.

use std::ffi::CString;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bytes::Bytes;
use thalweg_base::limits::{RESERVE_SEGMENTS, SMALL_SEGMENT_BYTES};
use thalweg_runtime::probe::free_ports;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::DeleteTopicsRequest;

use super::number;
use crate::support::client::topic_name;
use crate::support::http::get;
use crate::support::{Broker, Client, Scratch, batch_of, run_failing, skip, system, wait_for};

const ONE_SHARD: &[&str] = &["--cores", "1", "--shards", "1"];

/// Builds a command that mounts `point` in a private namespace, with the arguments `mount`, and
/// runs `thalweg serve` on `point/data`.
fn serve_on(mount: &[&str], point: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new("unshare");
    // With `exec`, the broker keeps the shell's pid.
    let line = format!("mount {} \"$0\" && exec \"$@\"", mount.join(" "));
    command.args(["--mount", "sh", "-c", &line]).arg(point);
    command.arg(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]);
    command
        .arg(point.join("data"))
        .args(flags)
        .stdin(Stdio::null());
    system::die_with_parent(&mut command);
    command
}

#[test]
fn a_file_system_without_direct_io_is_used_only_when_that_is_allowed() {
    if !skip::is_root("a_file_system_without_direct_io", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("serve-ramfs");
    let point = scratch.path("point");
    fs::create_dir(&point).expect("a mount point");
    let mount = ["-t", "ramfs", "none"];

    let (code, printed) = run_failing(serve_on(&mount, &point, ONE_SHARD));
    assert_eq!(code, Some(73), "{printed}");
    assert!(
        printed.contains("ramfs") && printed.contains("--allow-buffered"),
        "{printed}"
    );

    check_buffered(&point, &mount, "--allow-buffered");
    check_buffered(&point, &mount, "--dev");
}

fn check_buffered(point: &Path, mount: &[&str], flag: &str) {
    let mut flags = ONE_SHARD.to_vec();
    flags.push(flag);
    let broker = Broker::start_command(point, serve_on(mount, point, &flags));
    assert!(
        broker.banner().contains("page cache"),
        "{}",
        broker.banner()
    );
    let mut client = broker.connect();
    client.create_topic("t", 1);
    assert_eq!(
        client.produce("t", 0, Some(batch_of(&[&number(0)]))),
        (0, 0)
    );
    assert_eq!(client.read_all("t", 0), [(0, number(0))]);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_demo_runs_without_direct_io_and_says_what_it_does_instead() {
    if !skip::is_root("the_demo_runs_without_direct_io", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("demo-ramfs");
    let point = scratch.path("point");
    fs::create_dir(&point).expect("a mount point");
    let mut command = Command::new("unshare");
    let line = "mount -t ramfs none \"$0\" && cd \"$0\" && exec \"$@\"";
    command.args(["--mount", "sh", "-c", line]).arg(&point);
    command
        .arg(env!("CARGO_BIN_EXE_thalweg"))
        .args(["demo", "--quick"]);
    system::die_with_parent(&mut command);

    let output = command.stdin(Stdio::null()).output().expect("spawn failed");

    let printed =
        String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains("page cache and fdatasync"), "{printed}");
    assert!(
        printed.contains("records lost, doubled, out of order  0, 0, 0"),
        "{printed}"
    );
}

/// A small image, by default of ext4, and its mount point.
struct SmallDisk {
    image: PathBuf,
    point: PathBuf,
}

impl SmallDisk {
    /// Small enough for the smallest segments.
    const BYTES: u64 = 600 << 20;

    fn create(scratch: &Scratch) -> Self {
        Self::of_size(scratch, Self::BYTES)
    }

    fn of_size(scratch: &Scratch, bytes: u64) -> Self {
        Self::formatted(scratch, bytes, &["mkfs.ext4", "-q", "-F", "-m", "0"])
    }

    fn formatted(scratch: &Scratch, bytes: u64, mkfs: &[&str]) -> Self {
        let (image, point) = (scratch.path("image"), scratch.path("point"));
        let file = fs::File::create(&image).expect("an image");
        file.set_len(bytes).expect("a sparse file");
        let made = Command::new(mkfs[0]).args(&mkfs[1..]).arg(&image).status();
        let made = made.expect("tests/steps/setup.sh installs it");
        assert!(made.success(), "{made}");
        fs::create_dir(&point).expect("a mount point");
        Self { image, point }
    }

    fn start(&self) -> Broker {
        Broker::start_command(&self.point, self.command(ONE_SHARD))
    }

    fn command(&self, flags: &[&str]) -> Command {
        // The previous run's loop device detaches shortly after its process exits.
        wait_for("a free image", || {
            let used = Command::new("losetup").arg("-j").arg(&self.image).output();
            used.expect("losetup is there")
                .stdout
                .is_empty()
                .then_some(())
        });
        let image = self.image.to_str().expect("a plain path");
        serve_on(&["-o", "loop", image], &self.point, flags)
    }

    /// Returns a path by which this process can reach the broker's private mount.
    fn seen_through(&self, broker: &Broker) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", broker.pid()));
        root.join(self.point.strip_prefix("/").expect("an absolute path"))
    }

    /// Takes all free space, as another program would.
    fn fill_from_outside(&self, broker: &Broker) {
        let mut file = fs::File::create(self.seen_through(broker).join("other")).expect("a file");
        for bytes in [1 << 20, 4 << 10] {
            let piece = vec![1; bytes];
            while file
                .write_all(&piece)
                .and_then(|()| file.sync_data())
                .is_ok()
            {}
        }
    }

    /// Runs a shell command in the broker's mount namespace, at the mount point.
    fn shell(&self, broker: &Broker, line: &str) -> String {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &broker.pid().to_string()]);
        command.args(["sh", "-c", &format!("cd \"$0\" && {line}")]);
        let output = command.arg(&self.point).output().expect("it runs");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    }

    fn doctor(&self, broker: &Broker) -> String {
        let thalweg = env!("CARGO_BIN_EXE_thalweg");
        self.shell(broker, &format!("{thalweg} doctor --data-dir data"))
    }

    fn free(&self, broker: &Broker) -> u64 {
        let path = self.seen_through(broker);
        let path = CString::new(path.as_os_str().as_bytes()).expect("a plain path");
        // SAFETY: all zero is a valid `statvfs`, valid for writes; the path ends with a zero.
        unsafe {
            let mut found: libc::statvfs = std::mem::zeroed();
            assert_eq!(libc::statvfs(path.as_ptr(), &mut found), 0);
            found.f_bavail * found.f_frsize
        }
    }
}

/// Returns a 900 KB value that is unique to offset `at`.
fn large(at: i64) -> Bytes {
    let mut bytes = vec![at as u8; 900_000];
    bytes[..8].copy_from_slice(&at.to_be_bytes());
    Bytes::from(bytes)
}

/// Produces until a batch is rejected. Returns the number accepted and the error code.
fn fill(client: &mut Client, topic: &str) -> (i64, i16) {
    for at in 0.. {
        let (code, base) = client.produce(topic, 0, Some(batch_of(&[&large(at)])));
        if code != 0 {
            return (at, code);
        }
        assert_eq!(base, at);
        assert!(at < 2_000, "the disk is smaller than what it took");
    }
    unreachable!("the loop has no end of its own")
}

#[test]
fn a_full_disk_refuses_producers_before_the_reserve_and_serves_all_others() {
    if !skip::is_root("a_full_disk", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("serve-full");
    let disk = SmallDisk::create(&scratch);
    let broker = disk.start();
    let mut client = broker.connect();
    client.create_topic("small", 1);
    client.create_topic("large", 1);
    assert_eq!(
        client.produce("small", 0, Some(batch_of(&[&number(0)]))),
        (0, 0)
    );

    let (taken, code) = fill(&mut client, "large");

    let error = ErrorCode::from_i16(code).expect("one of Kafka's");
    assert!(error.is_retriable(), "{error:?}");
    let free = disk.free(&broker);
    assert!(taken > 100, "only {taken} batches fit");
    assert!(
        free >= RESERVE_SEGMENTS * SMALL_SEGMENT_BYTES.0,
        "{free} free bytes: the reserve was touched"
    );
    assert_eq!(client.read_all("small", 0), [(0, number(0))]);
    assert_eq!(client.list_offset("large", 0, -1), (0, taken));
    let fetched = client.fetch("large", 0, taken - 1);
    assert_eq!(fetched.code, 0);

    assert_eq!(broker.stop().0, Some(0));
    let broker = disk.start();
    let mut client = broker.connect();
    let found = client.read_all("large", 0);
    assert_eq!(found.len() as i64, taken);
    assert!(found.iter().all(|(at, value)| *value == large(*at)));

    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("large")])
        .with_timeout_ms(10_000);
    assert_eq!(client.call(&delete, 4).responses[0].error_code, 0);
    wait_for("space after a deletion", || {
        let batch = Some(batch_of(&[&number(1)]));
        (client.produce("small", 0, batch).0 == 0).then_some(())
    });
}

/// Returns whether this process can mount a file system of that kind, and reports a skip if not.
fn can_mount(test: &str, kind: &str) -> bool {
    if !skip::is_root(test, "mount file systems") {
        return false;
    }
    let known = fs::read_to_string("/proc/filesystems").expect("procfs");
    if !known.split_whitespace().any(|it| it == kind) {
        skip::skipped(test, &format!("the kernel has not loaded {kind}"));
        return false;
    }
    let mkfs = format!("mkfs.{kind}");
    let has_mkfs = Command::new(&mkfs).output().is_ok();
    if !has_mkfs {
        skip::lacks(test, &format!("{mkfs} is not installed"));
    }
    has_mkfs
}

#[test]
fn a_btrfs_disk_that_another_program_fills_is_treated_as_any_full_disk() {
    if !can_mount("a_btrfs_disk_that_another_program_fills", "btrfs") {
        return;
    }
    let scratch = Scratch::new("serve-btrfs");
    let disk = SmallDisk::formatted(&scratch, SmallDisk::BYTES, &["mkfs.btrfs", "-q"]);
    let mut broker = disk.start();
    let mut client = broker.connect();
    client.create_topic("small", 1);
    client.create_topic("large", 1);
    let batch = |at| Some(batch_of(&[&number(at)]));
    assert_eq!(client.produce("small", 0, batch(0)), (0, 0));
    let advice = disk.doctor(&broker);
    assert!(
        advice.contains("prepared files") && !advice.contains("fills the disk"),
        "{advice}"
    );

    disk.fill_from_outside(&broker);
    let (_, code) = fill(&mut client, "large");

    assert_eq!(code, ErrorCode::KafkaStorageError.code());
    assert_eq!(client.read_all("small", 0), [(0, number(0))]);
    let delete = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("large")])
        .with_timeout_ms(10_000);
    assert_eq!(client.call(&delete, 4).responses[0].error_code, 0);
    fs::remove_file(disk.seen_through(&broker).join("other")).expect("ours");
    wait_for("space", || {
        (client.produce("small", 0, batch(1)).0 == 0).then_some(())
    });
    assert_eq!(broker.exit_status(), None, "{}", broker.log());
}

#[test]
fn doctor_warns_of_shared_blocks_and_the_log_names_the_full_disk_that_fails_a_write() {
    if !can_mount("doctor_warns_of_shared_blocks", "xfs") {
        return;
    }
    let scratch = Scratch::new("serve-reflink");
    let disk = SmallDisk::formatted(&scratch, SmallDisk::BYTES, &["mkfs.xfs", "-q"]);
    let mut broker = disk.start();
    let mut client = broker.connect();
    client.create_topic("t", 1);
    assert!(!disk.doctor(&broker).contains("share blocks"));

    assert_eq!(disk.shell(&broker, "cp -a --reflink=always data copy"), "");
    let advice = disk.doctor(&broker);
    disk.fill_from_outside(&broker);
    let mut producer = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    producer.args([
        "produce",
        "t",
        "--bootstrap-server",
        &broker.address.to_string(),
    ]);
    system::die_with_parent(&mut producer);
    let producer = producer.stdin(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut producer = producer.expect("it runs");
    let line = [&vec![b'x'; 900_000][..], b"\n"].concat();
    (producer.stdin.take().expect("piped").write_all(&line)).expect("it reads a line");

    wait_for("the broker's exit", || broker.exit_status());
    producer
        .kill()
        .and_then(|()| producer.wait())
        .expect("ours");
    assert!(advice.contains("share blocks"), "{advice}");
    let log = broker.log();
    assert!(
        log.contains("the disk is full") && !log.contains("smartctl"),
        "{log}"
    );
}

#[test]
fn the_demo_measures_a_disk_in_a_sandbox_without_flags_for_single_writes() {
    let scratch = Scratch::new("demo-sandbox");
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command
        .args(["demo", "--quick"])
        .current_dir(scratch.path(""));
    system::die_with_parent(&mut command);
    system::refuse_call(&mut command, libc::SYS_pwritev2, libc::EOPNOTSUPP);

    let output = command.stdin(Stdio::null()).output().expect("spawn failed");

    assert!(output.status.success(), "{output:?}");
}

/// Runs a command, and returns its exit code and all of its output.
pub fn run(line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(line.split(' ')).stdin(Stdio::null());
    system::die_with_parent(&mut command);
    let output = command.output().expect("it runs");
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.expect("text"))
}

#[test]
fn a_single_node_names_its_full_disk_wherever_it_reports_and_stays_ready() {
    if !skip::is_root("a_single_node_names_its_full_disk", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("serve-full-reports");
    let point = scratch.path("point");
    fs::create_dir(&point).expect("a mount point");
    let ports = free_ports(2).expect("two are free");
    let (console, metrics) = (ports[0], ports[1]);
    let flags = format!("--dev --cores 1 --shards 1 --console {console} --metrics {metrics}");
    let flags: Vec<&str> = flags.split(' ').collect();
    let mount = ["-t", "tmpfs", "-o", "size=140m", "none"];
    let broker = Broker::start_command(&point, serve_on(&mount, &point, &flags));
    let command = |line: &str| run(&format!("{line} --bootstrap-server {}", broker.address));
    let page = |at, path| get(at, path).expect("it responds").1;
    let top = || run(&format!("top --console {console}")).1;
    let mut client = broker.connect();
    client.create_topic("large", 1);
    let reset = command("group reset-offsets g --topic large --to-earliest --execute");
    assert_eq!(reset.0, Some(0), "{reset:?}");
    assert_eq!(command("cluster status --check").0, Some(0));

    fill(&mut client, "large");
    assert_eq!(command("cluster status --check").0, Some(1));
    // Smaller batches take the rest of the segment, until a group's assignment does not fit.
    for size in [10_000, 1] {
        while client
            .produce("large", 0, Some(batch_of(&[&vec![0; size]])))
            .0
            == 0
        {}
    }

    let (code, text) = command("consume large --group g --max-messages 1");
    assert_eq!(code, Some(75), "{text}");
    assert!(
        text.contains("assignment: node 1 has a full disk"),
        "{text}"
    );
    let (code, text) = command("cluster status --check");
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("up, its disk is full"), "{text}");
    assert!(text.contains("Disk full on node 1. "), "{text}");
    let report = page(console, "/api/v1/cluster");
    assert!(report.contains("node 1 has a full disk"), "{report}");
    assert!(top().contains("  disk full  "), "{}", top());
    let gauges = page(metrics, "/metrics");
    assert!(gauges.contains("thalweg_journal_full{shard=\"0\"} 1\n"));
    let mut lines = gauges.lines();
    let reserve = lines.find(|it| it.starts_with("thalweg_disk_reserve_bytes{"));
    assert!(reserve.is_some_and(|it| it.ends_with(&format!(" {}", 80 << 20))));
    assert_eq!(page(metrics, "/readyz"), "ready\n");

    assert_eq!(command("topic delete large").0, Some(0));
    assert_eq!(command("cluster status --wait 60s").0, Some(0));
    wait_for("top", || top().contains("up, controller").then_some(()));
}

/// A restart with more cores must leave the data usable if the disk cannot hold more shards.
#[test]
fn new_shards_are_rejected_without_disk_space_and_existing_ones_still_work() {
    if !skip::is_root("shards_without_disk_space", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("serve-space");
    let disk = SmallDisk::create(&scratch);
    let broker = disk.start();
    let second = disk
        .seen_through(&broker)
        .join("data/shard-0/00000002.journal");
    wait_for("the prepared file", || {
        let length = fs::metadata(&second).ok()?.len();
        (length == SMALL_SEGMENT_BYTES.0).then_some(())
    });
    // Three more shards would need 48 MiB.
    let length = disk.free(&broker) - (24 << 20);
    let mut fill = Command::new("fallocate");
    fill.arg(format!("--length={length}"));
    let filled = fill.arg(disk.seen_through(&broker).join("other")).status();
    assert!(filled.expect("fallocate is there").success());
    assert_eq!(broker.stop().0, Some(0));

    let (code, printed) = run_failing(disk.command(&["--cores", "12"]));

    assert_eq!(code, Some(73), "{printed}");
    assert!(printed.contains("--shards 1"), "{printed}");
    assert_eq!(disk.start().stop().0, Some(0));
}

#[test]
fn sixteen_cores_leave_70_percent_of_5_gib_for_records() {
    if !skip::is_root("sixteen_cores_on_5_gib", "mount file systems") {
        return;
    }
    let scratch = Scratch::new("serve-volume");
    let disk = SmallDisk::of_size(&scratch, 5 << 30);
    let metrics = free_ports(1).expect("one is free")[0];
    let flags = ["--cores", "16", "--metrics", &metrics.to_string()];

    let broker = Broker::start_command(&disk.point, disk.command(&flags));

    let banner = broker.banner();
    assert!(banner.contains("16 on 16 cores"), "{banner}");
    let (_, page) = get(metrics, "/metrics").expect("it responds");
    let mut lines = page.lines();
    let reserve = lines.find(|it| it.starts_with("thalweg_disk_reserve_bytes{"));
    let reserve = reserve.and_then(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
    // Each shard may still have to prepare its second segment.
    let unusable = reserve.expect("a sample") + 16 * SMALL_SEGMENT_BYTES.0;
    let usable = disk.free(&broker).saturating_sub(unusable);
    assert!(usable >= (5 << 30) * 7 / 10, "{usable} bytes");
}
