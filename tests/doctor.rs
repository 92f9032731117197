//! Tests each finding of `thalweg doctor`, and its suggested fix, in a misconfigured environment.
//!
//! Fixes are run as printed, without `sudo`. Limits are lowered only for the child process, and
//! mounts live in its private mount namespace. Tests that need root are otherwise reported as
//! skipped.

mod addresses;
mod directories;
mod peers;

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::support::{Scratch, skip, system};
use serde_json::Value;
use thalweg_runtime::probe::free_ports;

/// The exit code and JSON output of one `doctor` run.
pub struct DoctorReport {
    pub code: Option<i32>,
    pub json: Value,
}

impl DoctorReport {
    fn of(output: &Output) -> Self {
        let text = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        let json = serde_json::from_str(&text);
        Self {
            code: output.status.code(),
            json: json.unwrap_or_else(|error| panic!("{error}: {text}{errors}")),
        }
    }

    /// Returns the state, description and fixes of the finding named `what`.
    pub fn finding(&self, what: &str) -> (&str, &str, Vec<&str>) {
        let findings = self.json["findings"].as_array().expect("an array");
        let found = findings.iter().find(|finding| finding["what"] == what);
        let found = found.unwrap_or_else(|| panic!("nothing on {what}: {}", self.json));
        let text = |name: &str| found[name].as_str().expect("a text");
        let fixes = found["fixes"].as_array().expect("an array");
        let fixes = fixes.iter().map(|fix| fix.as_str().expect("a text"));
        (text("state"), text("found"), fixes.collect())
    }

    pub fn state(&self, what: &str) -> &str {
        self.finding(what).0
    }

    /// Asserts that a finding is a problem, contains `needle` and fails the run. Returns its first
    /// fix.
    pub fn problem(&self, what: &str, needle: &str) -> String {
        assert_eq!(self.code, Some(1));
        self.fix(("problem", what), needle)
    }

    /// Asserts that a finding has the expected state and contains `needle`. Returns its first fix.
    pub fn fix(&self, (expected, what): (&str, &str), needle: &str) -> String {
        let (state, found, fixes) = self.finding(what);
        assert_eq!(state, expected, "{what}: {found}");
        assert!(found.contains(needle), "no \"{needle}\" in: {found}");
        fixes.first().expect("it has a fix").to_string()
    }
}

/// Builds a `thalweg doctor` command for `data_dir`, by default with a free port.
pub fn doctor(data_dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["doctor", "--output", "json", "--data-dir"]);
    command.arg(data_dir).args(flags).stdin(Stdio::null());
    if !flags.contains(&"--listen") {
        command.args(["--listen", &format!("127.0.0.1:{}", free_port())]);
    }
    system::die_with_parent(&mut command);
    command
}

pub fn run_doctor(mut command: Command) -> DoctorReport {
    DoctorReport::of(&command.output().expect("spawn failed"))
}

pub fn free_port() -> u16 {
    free_ports(1).expect("one is free")[0].port()
}

pub fn has_root(test: &str) -> bool {
    skip::is_root(test, "do this")
}

/// Builds a shell command that runs the printed fix `before` and then execs `doctor`.
pub fn doctor_after(before: &str, data_dir: &Path) -> Command {
    let plain = before.replace("sudo ", "");
    let mut command = Command::new("sh");
    // A fix may end with a comment.
    let line = format!("set -e\nexec 3>&1 >&2\n{plain}\nexec >&3 3>&-\nexec \"$@\"");
    command.args(["-c", &line, "sh"]);
    let doctor = doctor(data_dir, &[]);
    command.arg(doctor.get_program()).args(doctor.get_args());
    command.stdin(Stdio::null());
    system::die_with_parent(&mut command);
    command
}

fn check_limit(resource: u32, low: u64, (state, what): (&str, &str), needle: &str) {
    let scratch = Scratch::new("doctor-limit");
    let data_dir = scratch.path("data");
    let mut command = doctor(&data_dir, &[]);
    system::limit(&mut command, resource, low);

    let report = run_doctor(command);

    let fix = report.fix((state, what), needle);
    assert!(!data_dir.exists(), "nothing is changed");
    if may_raise_limits(what) {
        let mut command = doctor_after(&fix, &data_dir);
        system::limit(&mut command, resource, low);
        assert_eq!(run_doctor(command).state(what), "ok", "after {fix}");
    }
    // Use the limit that the fix suggests, capped by this process's hard limit.
    let (_, suggested) = fix.rsplit_once(':').expect("soft:hard");
    let given = suggested
        .parse::<u64>()
        .expect("a number")
        .min(system::hard_limit(resource));
    let mut command = doctor(&data_dir, &[]);
    system::limit(&mut command, resource, given);
    assert_eq!(run_doctor(command).state(what), "ok", "with {given}");
}

/// Returns whether this process can raise hard limits. Root can, unless a container forbids it.
fn may_raise_limits(test: &str) -> bool {
    let mut command = Command::new("sh");
    let line = "prlimit --pid $$ --nofile=64:64 && prlimit --pid $$ --nofile=65:65";
    command.args(["-c", line]).stderr(Stdio::null());
    let may = command.status().is_ok_and(|status| status.success());
    if !may {
        skip::skipped(
            &format!("the fix of {test}"),
            "only CAP_SYS_RESOURCE raises a hard limit",
        );
    }
    may
}

#[test]
fn too_little_locked_memory_is_found_and_the_fix_raises_it() {
    let found = ("advice", "locked memory");
    check_limit(libc::RLIMIT_MEMLOCK, 64 << 10, found, "ulimit -l");
}

#[test]
fn too_few_descriptors_are_found_and_the_fix_raises_them() {
    let found = ("problem", "open files");
    check_limit(libc::RLIMIT_NOFILE, 40, found, "ulimit -n");
}

#[test]
fn missing_io_uring_is_only_advice_and_the_fix_explains_how_to_allow_it() {
    let scratch = Scratch::new("doctor-uring");
    let mut command = doctor(&scratch.path("data"), &[]);
    system::refuse_call(&mut command, libc::SYS_io_uring_setup, libc::EPERM);

    let report = run_doctor(command);

    let fix = report.fix(("advice", "io_uring"), "the broker runs without io_uring");
    let option = "--security-opt seccomp=tuning/seccomp.json";
    assert!(fix.contains(option), "{fix}");
}

/// Misconfigures a setting by running the shell `lines` in a private mount namespace. Checks that
/// `doctor` advises against it and that the fix works. `$scratch` is an empty directory.
fn check_setting(what: &str, lines: &str) {
    let scratch = Scratch::new("doctor-kernel");
    let data_dir = scratch.path("data");
    let bad = |command: Command| {
        let mut unshare = Command::new("unshare");
        let line = format!("scratch=$1; shift\n{lines}\nexec \"$@\"");
        unshare.args(["--mount", "sh", "-euc", &line, "sh"]);
        unshare.arg(scratch.path("")).arg(command.get_program());
        unshare.args(command.get_args()).stdin(Stdio::null());
        unshare
    };

    let report = run_doctor(bad(doctor(&data_dir, &[])));

    let (state, found, fixes) = report.finding(what);
    assert_eq!(state, "advice", "{what}: {found}");
    let fixed = run_doctor(bad(doctor_after(fixes[0], &data_dir)));
    assert_eq!(fixed.state(what), "ok", "after {}", fixes[0]);
}

/// Returns shell lines that bind-mount a file containing `text` over a kernel file.
fn fake_file(file: &str, text: &str) -> String {
    format!("echo '{text}' >\"$scratch/fake\"\nmount --bind \"$scratch/fake\" {file}")
}

#[test]
fn kernel_settings_that_add_latency_are_found_and_fixed() {
    if !has_root("settings_of_the_kernel") {
        return;
    }
    let pages = "/sys/kernel/mm/transparent_hugepage/enabled";
    let clocks = "/sys/devices/system/clocksource/clocksource0";
    let clock = format!("{clocks}/current_clocksource");
    let fast = fs::read_to_string(format!("{clocks}/available_clocksource"));
    // The fix needs a fast clock source to be available on this machine.
    let has_fast = fast.is_ok_and(|text| text.contains("tsc") || text.contains("kvm-clock"));
    let processor = "/sys/devices/system/cpu/cpu0";
    let governor = format!(
        "mount -t tmpfs none {processor}\nmkdir {processor}/cpufreq\n\
         echo powersave >{processor}/cpufreq/scaling_governor"
    );
    for (what, is_there, lines) in [
        (
            "huge pages",
            Path::new(pages).exists(),
            fake_file(pages, "[always] madvise never"),
        ),
        ("clock source", has_fast, fake_file(&clock, "hpet")),
        ("cpu governor", Path::new(processor).exists(), governor),
    ] {
        if is_there {
            check_setting(what, &lines)
        } else {
            skip::skipped(what, "this machine has no such setting")
        }
    }
}

#[test]
fn a_reordering_io_scheduler_on_an_ssd_is_found_and_fixed() {
    if !has_root("a_scheduler") {
        return;
    }
    let scratch = Scratch::new("doctor-scheduler");
    let report = run_doctor(doctor(&scratch.path("data"), &[]));
    let all = report.json["findings"].as_array().expect("an array");
    let of_disk = all.iter().find(|finding| finding["what"] == "scheduler");
    let found = of_disk.and_then(|finding| finding["found"].as_str());
    let Some((disk, _)) = found.and_then(|found| found.split_once(": ")) else {
        return skip::skipped("scheduler", "the data is not on a disk of this machine");
    };
    let queue = format!("/sys/block/{disk}/queue");
    let is_shown = Path::new(&queue).join("scheduler").exists();
    let rotational = fs::read_to_string(format!("{queue}/rotational"));
    if !is_shown || rotational.is_ok_and(|text| text.trim() == "1" && !disk.starts_with("vd")) {
        let why = format!("{disk} has no scheduler, or is rotational");
        return skip::skipped("scheduler", &why);
    }
    check_setting(
        "scheduler",
        &fake_file(&format!("{queue}/scheduler"), "none [bfq]"),
    );
}

#[test]
fn piped_text_output_has_no_colours() {
    let scratch = Scratch::new("doctor-text");
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["doctor", "--listen", &format!("127.0.0.1:{}", free_port())]);
    command.arg("--data-dir").arg(scratch.path("data"));

    let output = command.output().expect("spawn failed");

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(!text.contains('\x1b'), "{text}");
    for needle in [
        "machine\n",
        "data directory\n",
        "addresses\n",
        "Nothing was changed.",
    ] {
        assert!(text.contains(needle), "no \"{needle}\" in {text}");
    }
}
