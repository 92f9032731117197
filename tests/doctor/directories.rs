//! Tests `doctor` on unsuitable data directories, and `--accept-clock`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{doctor, doctor_after, has_root, run_doctor};
use crate::support::{Broker, Scratch, run_failing, skip, system};

#[test]
fn a_directory_on_tmpfs_is_found_and_the_fix_uses_a_disk() {
    if !has_root("a_directory_in_memory") {
        return;
    }
    let scratch = Scratch::new("doctor-tmpfs");
    let (point, home) = (scratch.path("point"), scratch.path("home"));
    fs::create_dir(&point).expect("a mount point");
    fs::create_dir(&home).expect("a home");
    let plain = doctor(&point.join("data"), &[]);
    let mut command = Command::new("unshare");
    let line = "mount -t tmpfs none \"$0\" && exec \"$@\"";
    command.args(["--mount", "sh", "-c", line]).arg(&point);
    command.arg(plain.get_program()).args(plain.get_args());
    command.stdin(Stdio::null());

    let output = run_doctor(command);

    let fix = output.problem("file system", "lost when the machine stops");
    let data_dir = home.join("thalweg-data");
    let _broker = Broker::start_command(&data_dir, as_printed(&fix, &home));
    let fixed = run_doctor(doctor(&data_dir, &[]));
    let access = fixed.finding("access").1;
    assert!(access.contains("in use by a broker"), "{access}");
    if fixed.finding("file system").1.starts_with("tmpfs") {
        skip::skipped(
            "the fix of tmpfs",
            "the scratch directory itself is in memory",
        );
    } else {
        assert_ne!(fixed.state("file system"), "problem");
    }
}

/// Builds a shell command that runs the suggested `thalweg serve` with `home` as HOME. Extra flags
/// select a free port and allow any file system.
fn as_printed(fix: &str, home: &Path) -> Command {
    let binaries = Path::new(env!("CARGO_BIN_EXE_thalweg")).parent();
    let mut command = Command::new("/bin/sh");
    let line = format!("exec {fix} --cores 1 --listen 127.0.0.1:0 --allow-buffered");
    command.args(["-c", &line]).env("HOME", home);
    command.env("PATH", binaries.expect("a folder"));
    command.stdin(Stdio::null());
    system::die_with_parent(&mut command);
    command
}

#[test]
fn prepared_files_with_holes_are_found_and_the_fix_fills_them() {
    let scratch = Scratch::new("doctor-holes");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    assert_eq!(broker.stop().0, Some(0));
    let output = run_doctor(doctor(&data_dir, &[]));
    assert_eq!(
        output.state("prepared files"),
        "ok",
        "{}",
        output.finding("prepared files").1
    );
    let hole = data_dir.join("shard-0/00009999.journal");
    let file = fs::File::create(&hole).expect("a file");
    file.set_len(1 << 20).expect("a hole");

    let output = run_doctor(doctor(&data_dir, &[]));

    let (state, found, fixes) = output.finding("prepared files");
    if found.contains("btrfs") || state == "ok" {
        panic!("{found}");
    }
    let fixed = run_doctor(doctor_after(fixes[0], &data_dir));
    assert_eq!(fixed.state("prepared files"), "ok", "after {}", fixes[0]);
}

#[test]
fn an_unwritable_directory_is_a_problem() {
    let output = run_doctor(doctor(Path::new("/proc/sys"), &[]));

    output.problem("access", "cannot be written");
}

#[test]
fn the_clock_is_accepted_for_a_stopped_broker_only_and_the_next_start_takes_it() {
    let scratch = Scratch::new("doctor-clock");
    let data_dir = scratch.path("data");
    let accept = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command
            .args(["doctor", "--accept-clock", "--data-dir"])
            .arg(&data_dir);
        system::die_with_parent(&mut command);
        command
    };
    let (code, output) = run_failing(accept());
    assert_eq!(code, Some(73), "{output}");
    assert!(output.contains("not a data directory"), "{output}");

    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    let (code, output) = run_failing(accept());
    assert_eq!(code, Some(73), "{output}");
    assert!(output.contains("in use by a broker"), "{output}");
    broker.connect().create_topic("t", 1);
    assert_eq!(broker.stop().0, Some(0));

    assert!(accept().status().expect("spawn failed").success());
    let manifest = fs::read_to_string(data_dir.join("manifest.toml")).expect("a manifest");
    assert!(manifest.contains("clock_accepted"), "{manifest}");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    assert!(
        !broker.connect().create_topic("t", 1),
        "the topic is still there"
    );
}
