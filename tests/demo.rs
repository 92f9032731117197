//! Black-box tests of the demo: its JSON output, and its cleanup however it exits.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::{Scratch, system, wait_for};
use serde_json::Value;

fn demo(dir: &Path, flags: &[&str]) -> Child {
    command(dir, flags).spawn().expect("spawn failed")
}

/// Builds the demo command, in its own process group as a shell would start it.
fn command(dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command
        .arg("demo")
        .args(flags)
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    system::lead_group(&mut command);
    system::die_with_parent(&mut command);
    command
}

/// Starts a demo with piped stderr and waits for a line that contains `marker`. Returns the process
/// and its remaining output lines.
fn demo_at(dir: &Path, marker: &str) -> (Child, impl Iterator<Item = String>) {
    let mut command = command(dir, &[]);
    let mut child = command
        .stderr(Stdio::piped())
        .spawn()
        .expect("spawn failed");
    let stdout = child.stdout.take().expect("piped");
    let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
    read_until(&mut lines, marker);
    (child, lines)
}

/// Reads until a line contains `what`, and returns all lines read.
fn read_until(lines: &mut impl Iterator<Item = String>, what: &str) -> Vec<String> {
    let mut seen = Vec::new();
    for line in lines {
        let found = line.contains(what);
        seen.push(line);
        if found {
            return seen;
        }
    }
    panic!("it ended before it said {what:?}: {seen:#?}");
}

fn left_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("it is there");
    entries.map(|entry| entry.expect("ours").path()).collect()
}

/// Starts a demo, signals it once it prints `marker`, and checks that it leaves nothing behind.
fn check_cleanup(flags: &[&str], marker: &str, send_signal: fn(u32)) {
    check_cleanup_after(flags, marker, |_| {}, send_signal);
}

/// Like `check_cleanup`, and calls `inspect` with the demo's output before the signal.
fn check_cleanup_after(flags: &[&str], marker: &str, inspect: fn(&[String]), send_signal: fn(u32)) {
    let scratch = Scratch::new("demo-end");
    let dir = scratch.path("");
    // Merge stderr into the output, to show why a demo exited early.
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let errors = writer.try_clone().expect("a pipe");
    let mut child = (command(&dir, flags).stdout(writer).stderr(errors))
        .spawn()
        .expect("spawn failed");
    let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
    let seen = read_until(&mut lines, marker);
    let address = seen
        .iter()
        .find_map(|line| line.trim().strip_prefix("listens on"));
    let address = address.map(|it| it.trim().parse::<SocketAddr>().expect("an address"));
    if address.is_some() {
        assert_eq!(left_in(&dir).len(), 1, "its scratch directory");
    }
    inspect(&seen);

    send_signal(child.id());

    let status = wait_for("the demo's end", || child.try_wait().expect("ours"));
    // A killed demo cannot wait for its broker to exit.
    if status.signal() != Some(libc::SIGKILL) {
        assert_eq!(left_in(&dir), Vec::<PathBuf>::new(), "{status}");
    }
    wait_for("the end of its broker", || {
        system::group_is_gone(child.id()).then_some(())
    });
    assert_eq!(left_in(&dir), Vec::<PathBuf>::new());
    if let Some(address) = address {
        let refused = TcpStream::connect(address).err();
        assert!(
            refused.is_some(),
            "its broker still listens; the demo ended with {status}"
        );
    }
}

/// Checks that the console whose address is in `output` shows a group that reads, and one behind.
fn check_console(output: &[String]) {
    let url = output
        .iter()
        .find_map(|it| it.strip_prefix("The console is at http://"));
    let address = url.and_then(|it| it.split_once("/#/?since=")?.0.parse().ok());
    let address: SocketAddr = address.expect("the console's address");
    let sum = |group: &str, field: &str| {
        let path = format!("/api/v1/group?name={group}");
        let (_, body) = crate::support::http::get(address, &path).ok()?;
        let found: Value = serde_json::from_str(&body).ok()?;
        let offsets = found["offsets"].as_array()?.iter();
        let numbers = offsets.map(|it| it[field].as_str()?.parse::<u64>().ok());
        numbers.sum::<Option<u64>>()
    };
    for (group, field) in [("shipping", "committed"), ("analytics", "lag")] {
        wait_for(group, || {
            std::thread::sleep(std::time::Duration::from_millis(100));
            sum(group, field).filter(|it| *it > 100)
        });
    }
}

/// Runs a quick demo with `driver`. Returns its output if it has succeeded.
fn run_on(driver: &str, nodes: &str) -> Option<String> {
    let scratch = Scratch::new("demo-driver");
    let flags = ["--quick", "--nodes", nodes, "--driver", driver];
    let output = command(&scratch.path(""), &flags).output();
    let output = output.expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(text)
}

#[test]
fn the_brokers_of_a_demo_refuse_an_unknown_driver() {
    assert_eq!(run_on("unknown", "1"), None);
    assert_eq!(run_on("unknown", "3"), None);
}

#[cfg(feature = "glommio")]
#[test]
fn the_demo_runs_on_glommio_with_one_broker_and_with_three() {
    let one = run_on("glommio", "1").expect("it succeeds");

    assert!(one.contains("driver       glommio"), "{one}");
    assert!(run_on("glommio", "3").is_some());
}

#[test]
fn ctrl_c_in_the_middle_of_the_load_leaves_nothing() {
    check_cleanup(&[], "seconds of load", system::interrupt_group);
}

#[test]
fn ctrl_c_before_its_broker_listens_leaves_nothing() {
    check_cleanup(&[], "$ thalweg serve", system::interrupt_group);
}

#[test]
fn a_double_ctrl_c_leaves_nothing() {
    check_cleanup(
        &[],
        "Flushed write performance",
        system::interrupt_group_twice,
    );
}

#[test]
fn a_signal_to_the_demo_alone_ends_its_broker_too() {
    check_cleanup(&[], "$ thalweg topic list", system::terminate);
}

#[test]
fn a_demo_that_is_killed_leaves_nothing_either() {
    check_cleanup(&[], "Flushed write performance", system::kill);
}

#[test]
fn ctrl_c_ends_a_demo_that_stays() {
    check_cleanup(
        &["--quick", "--stay"],
        "until Ctrl-C",
        system::interrupt_group,
    );
}

#[test]
fn a_demo_that_stays_has_a_load_in_its_console_and_a_signal_ends_it() {
    let flags = ["--quick", "--stay"];
    check_cleanup_after(&flags, "until Ctrl-C", check_console, system::terminate);
}

#[test]
fn ctrl_c_while_three_brokers_start_leaves_nothing() {
    check_cleanup(&["--nodes", "3"], "--node-id 2", system::interrupt_group);
}

#[test]
fn ctrl_c_while_one_of_three_brokers_is_killed_leaves_nothing() {
    let flags = ["--nodes", "3", "--quick"];
    check_cleanup(&flags, "$ kill -9", system::interrupt_group);
}

#[test]
fn a_demo_of_three_brokers_that_is_killed_leaves_nothing_either() {
    let flags = ["--nodes", "3", "--quick"];
    check_cleanup(&flags, "Reading back", system::kill);
}

#[test]
fn a_signal_ends_what_stays_of_three_brokers() {
    let flags = ["--nodes", "3", "--quick", "--stay"];
    check_cleanup_after(&flags, "until Ctrl-C", check_console, system::terminate);
}

#[test]
fn a_cluster_that_loses_a_broker_goes_on_and_loses_no_record() {
    let scratch = Scratch::new("demo-nodes");
    let dir = scratch.path("");
    let flags = ["--nodes", "3", "--quick", "--output", "json"];

    let mut child = demo(&dir, &flags);
    let stdout = child.stdout.take().expect("piped");
    let printed: Vec<String> = BufReader::new(stdout)
        .lines()
        .map_while(Result::ok)
        .collect();
    let status = wait_for("the demo's end", || child.try_wait().expect("ours"));

    assert!(status.success(), "{status}: {printed:#?}");
    let report = printed.last().expect("a report");
    let report: Value = serde_json::from_str(report).expect("JSON");
    assert_eq!(
        report["lost_doubled_reordered"],
        serde_json::json!([0, 0, 0])
    );
    for key in [
        "records",
        "records_per_s_before",
        "records_per_s_after",
        "longest_gap_ms",
        "longest_gap_before_ms",
    ] {
        assert!(
            report[key].as_f64().is_some_and(|it| it > 0.0),
            "{key}: {report}"
        );
    }
    assert!(system::group_is_gone(child.id()), "a broker still runs");
    assert_eq!(left_in(&dir), Vec::<PathBuf>::new());
}

#[test]
fn a_demo_whose_broker_is_killed_prints_a_readable_error_and_leaves_nothing() {
    let scratch = Scratch::new("demo-broker");
    let dir = scratch.path("");
    let (child, lines) = demo_at(&dir, "seconds of load");

    for pid in system::children(child.id()) {
        system::kill(pid);
    }

    let rest: Vec<String> = lines.collect();
    let output = child.wait_with_output().expect("ours");
    let errors = String::from_utf8_lossy(&output.stderr);
    let message = errors.lines().last().unwrap_or_default();
    assert!(!output.status.success(), "{rest:?}");
    assert!(message.starts_with("thalweg: the load"), "{errors}");
    assert!(!message.contains(['{', '"']), "a debug print: {message}");
    assert_eq!(left_in(&dir), Vec::<PathBuf>::new());
}

#[test]
fn the_demo_exits_silently_on_a_broken_pipe() {
    let scratch = Scratch::new("demo-pipe");
    let dir = scratch.path("");
    let (child, lines) = demo_at(&dir, "started in");

    drop(lines);

    let output = child.wait_with_output().expect("ours");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(141), "{errors}");
    assert!(!errors.contains("panicked"), "{errors}");
    assert_eq!(left_in(&dir), Vec::<PathBuf>::new());
}

#[test]
fn with_json_the_demo_prints_one_value_per_line_and_the_report_last() {
    let scratch = Scratch::new("demo-json");

    let child = demo(&scratch.path(""), &["--quick", "--output", "json"]);
    let output = child.wait_with_output().expect("ours");

    assert!(output.status.success(), "{}", output.status);
    let printed = String::from_utf8(output.stdout).expect("text");
    let values: Vec<Value> = (printed.lines())
        .map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}")))
        .collect();
    let report = values.last().expect("a report");
    for key in [
        "records_per_s",
        "share_of_flushed_rate",
        "acknowledged_p99_ms",
        "broker_cpu_s_per_gb",
        "first_message_ms",
    ] {
        assert!(
            report[key].as_f64().is_some_and(|it| it > 0.0),
            "{key}: {report}"
        );
    }
    assert_eq!(
        report["lost_doubled_reordered"],
        serde_json::json!([0, 0, 0])
    );
    let records = values.iter().filter_map(|it| it["value"].as_str());
    assert_eq!(
        records.collect::<Vec<_>>(),
        ["the line of fastest flow", "in a river", "is its thalweg"]
    );
    assert_eq!(left_in(&scratch.path("")), Vec::<PathBuf>::new());
}
