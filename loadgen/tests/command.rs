//! Tests loadgen's error messages for missing tools and invalid arguments.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Returns a temporary directory with an empty `bin`.
fn scratch() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("bin")).unwrap();
    folder
}

/// Runs loadgen with only `tools` in PATH, asserts that it fails, and returns its standard error.
fn run_failing(scratch: &TempDir, tools: &[&str], arguments: &[&str]) -> String {
    for tool in tools {
        let path = Path::new("/usr/bin").join(tool);
        symlink(path, scratch.path().join("bin").join(tool)).unwrap();
    }
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
        .args(arguments)
        .env("PATH", scratch.path().join("bin"))
        .env("THALWEG_CACHE", scratch.path().join("cache"))
        .output()
        .unwrap();
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Returns a listener and its address. It never responds, so a run that had started would hang.
fn silent_broker() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

#[test]
fn a_closed_standard_output_is_no_error() {
    for arguments in [&["presets"][..], &["completions", "bash"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);

        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        let output = command.args(arguments).stdout(writer).output().unwrap();

        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    }
}

#[test]
fn without_maven_it_says_what_to_install() {
    let scratch = scratch();

    let stderr = run_failing(&scratch, &[], &["kafka", "fetch"]);

    assert!(
        stderr.contains("Maven is needed to fetch Kafka: install `maven`"),
        "{stderr}"
    );
}

#[test]
fn without_java_it_says_what_to_install() {
    for tools in [&[][..], &["setpriv"]] {
        let scratch = scratch();
        fs::create_dir_all(scratch.path().join("cache/kafka-4.4.0/libs")).unwrap();
        let data = scratch.path().join("data").display().to_string();

        let stderr = run_failing(&scratch, tools, &["kafka", "start", "--data-dir", &data]);

        assert!(
            stderr.contains("Java is needed to run Kafka"),
            "{tools:?}: {stderr}"
        );
    }
}

#[test]
fn run_rejects_a_preset_that_needs_versus() {
    let scratch = scratch();

    let stderr = run_failing(&scratch, &[], &["run", "--preset", "cores"]);

    assert!(stderr.contains("loadgen versus --preset cores"), "{stderr}");
}

#[test]
fn a_node_is_throttled_only_in_a_started_cluster_of_three() {
    let (_listener, broker) = silent_broker();
    let running = format!("90/110 --nodes 3 --self {broker}");
    for (flags, message) in [
        ("90/110 --nodes 2", "needs --nodes 3 or more"),
        ("90 --nodes 3", "such as 90/110"),
        ("90/110 --nodes 3 --kill-every 5", "cannot be used with"),
        (&running, "which loadgen does not start"),
    ] {
        let line = format!("versus --preset pipeline --throttle-node {flags}");

        let stderr = run_failing(&scratch(), &[], &Vec::from_iter(line.split(' ')));

        assert!(stderr.contains(message), "{flags}: {stderr}");
    }
}

#[test]
fn each_command_with_a_broker_reads_its_client_properties() {
    let (_listener, broker) = silent_broker();
    for command in ["run", "smoke", "limits"] {
        let scratch = scratch();
        let file = scratch
            .path()
            .join("missing.properties")
            .display()
            .to_string();

        let arguments = [command, "--broker", &broker, "--command-config", &file];
        let stderr = run_failing(&scratch, &[], &arguments);

        assert!(stderr.contains(&file), "{stderr}");
    }
}

#[test]
fn an_output_file_that_cannot_be_written_is_refused_before_the_run() {
    let (_listener, broker) = silent_broker();
    for flag in ["--json", "--html", "--hgrm", "--plot"] {
        let scratch = scratch();
        let file = scratch.path().join("missing/run").display().to_string();

        let stderr = run_failing(&scratch, &[], &["run", "--broker", &broker, flag, &file]);

        assert!(
            stderr.contains(&format!("{flag}: cannot write")),
            "{stderr}"
        );
    }
}

#[test]
fn the_probe_for_a_load_runs_on_the_cores_of_the_run() {
    let scratch = scratch();
    let run = ["run", "--load", "0.5", "--pin", "5000"];
    let unreachable = ["--broker", "127.0.0.1:1"];

    let stderr = run_failing(&scratch, &[], &[&run[..], &unreachable[..]].concat());

    // Probing before pinning would have given a connection error instead.
    assert!(stderr.contains("core 5000"), "{stderr}");
}

#[test]
fn a_comparison_with_unavailable_brokers_is_rejected_before_any_is_started() {
    for (arguments, why) in [
        (
            &["--without-thalweg", "--against", "gone=127.0.0.1:1"][..],
            "gone at 127.0.0.1:1: cannot be reached",
        ),
        (
            &["--self", "127.0.0.1:1", "--against", "kafka"],
            "thalweg at 127.0.0.1:1: cannot be reached",
        ),
        (
            &["--without-thalweg", "--against", "kafka"],
            "kafka is started here: name a folder with --data-dir",
        ),
        (
            &[
                "--without-thalweg",
                "--against",
                "a=127.0.0.1:1,a=127.0.0.1:2",
            ],
            "two brokers are called a",
        ),
        (
            &["--against", "kafka,pid=7"],
            "pid= belongs after NAME=HOST:PORT",
        ),
        (
            &["--kill-every", "5"],
            "--kill-every needs --nodes 3 or more",
        ),
    ] {
        let scratch = scratch();
        let command = ["versus", "--preset", "two-million"];

        let stderr = run_failing(&scratch, &[], &[&command[..], arguments].concat());

        assert!(stderr.contains(why), "{arguments:?}: {stderr}");
    }
}

#[test]
fn the_page_of_results_has_no_column_for_others_and_only_presets_of_its_own() {
    let scratch = scratch();
    let arguments = ["results", "--against", "other=127.0.0.1:1"];

    let stderr = run_failing(&scratch, &[], &arguments);

    assert!(
        stderr.contains("the page has no column for other"),
        "{stderr}"
    );

    let stderr = run_failing(&scratch, &[], &["results", "--presets", "partitions-1"]);

    assert!(stderr.contains("the page has no partitions-1"), "{stderr}");
    assert!(stderr.contains(", cores, partitions-scaling"), "{stderr}");
}

#[test]
fn the_flags_of_kafkas_tool_get_their_equivalents_as_tips() {
    for (theirs, ours, wrong) in [
        ("--throughput", "'--rate'", "--output"),
        ("--record-size=100", "'--record-bytes'", "--records"),
    ] {
        let stderr = run_failing(&scratch(), &[], &["run", theirs]);

        assert!(stderr.contains(ours) && !stderr.contains(wrong), "{stderr}");
    }
}

#[test]
fn settings_that_cannot_work_are_refused_before_the_run() {
    let (_listener, broker) = silent_broker();
    for (line, why) in [
        ("run --max-p99 20", "a latency with a unit"),
        ("run --max-p99 20ms --records 5", "without --records"),
        ("run --max-p99 20ms --max-rate 0", "a rate of zero"),
        ("consume --max-p99 20ms", "a rate is for the workloads"),
        ("sweep --file missing.toml", "missing.toml: No such file"),
        ("sweep --against kafka", "cannot be used with"),
        ("run --vary linger=1,2", "a workload has no key"),
        ("run --vary seed=1,2 --max-p99 1s", "cannot be used with"),
        ("run --repeats 5000", "is not in 1..=1000"),
        ("run --require p99<20", "a latency with a unit"),
        (
            "run --payload-file missing.txt",
            "missing.txt: No such file",
        ),
        ("run --payload-file /dev/zero", "larger than 64 MiB"),
        ("run --burst-every 1s", "rate"),
        ("run --rate 1k --burst-spread 1s", "needs --burst-every"),
        ("run --group-protocol share", "use --workload both"),
        ("run --transaction-every 1s --acks 1", "need acks=all"),
        ("run --part 4/3", "K from 1 to N"),
        ("run --part 1/7", "partition"),
        ("run --start-at 12:00", "with its offset"),
        ("run --configs retention.ms", "not of the form KEY=VALUE"),
        ("run --configs cleanup.policy=compact,delete", "add --keys"),
        (
            "run --durability relaxed --config flush.messages=1",
            "conflicts with flush.messages=1",
        ),
    ] {
        let arguments = Vec::from_iter(line.split(' ').chain(["--broker", &broker]));

        let stderr = run_failing(&scratch(), &[], &arguments);

        assert!(stderr.contains(why), "{line}: {stderr}");
    }
}
