//! Tests the run order and reports of `loadgen versus`, `scale`, `results` and `limits` against
//! running brokers.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::thread;

use crate::support::loadgen;
use crate::support::{Broker, Client, Scratch};
use serde_json::Value;
use thalweg_wire::messages::MetadataRequest;

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

/// A size that only responses with records exceed.
const RECORDS_BYTES: usize = 20_000;

/// Starts a broker with a single broker id, so that clients stay on their bootstrap address. Allows
/// buffered I/O.
fn start(scratch: &Scratch, name: &str) -> Broker {
    Broker::start(&scratch.path(name), &["--cores", "1", "--allow-buffered"])
}

fn versus(scratch: &Scratch, thalweg: &str, against: &str) -> Output {
    let file = |name: &str| scratch.path(name).display().to_string();
    let mut command = Command::new(loadgen::program());
    command
        .args([
            "versus",
            "--preset",
            "two-million",
            "--smoke",
            "--repeats",
            "2",
        ])
        .args([
            "--kafka-warm-up",
            "0.1",
            "--self",
            thalweg,
            "--against",
            against,
        ])
        .args([
            "--hgrm",
            &file("run.hgrm"),
            "--plot",
            &file("run"),
            "--svg-only",
        ]);
    command.output().expect("it was built")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn topics(at: SocketAddr) -> usize {
    let mut client = Client::try_connect(at).expect("it runs");
    let of_all = MetadataRequest::default().with_topics(None);
    client.call(&of_all, 9).topics.len()
}

/// Returns the summary lines of the figure `name`.
fn figure_lines<'a>(printed: &'a str, name: &str) -> Vec<&'a str> {
    let (_, rest) = printed
        .split_once(&format!("\n{name}\n"))
        .unwrap_or_default();
    rest.lines().take_while(|it| it.starts_with("  ")).collect()
}

/// Starts a proxy to `broker` that flips one bit in each connection's first response with records.
fn corrupting_proxy(broker: SocketAddr) -> SocketAddr {
    let corrupt = |frame: &mut [u8]| {
        let has_records = frame.len() > RECORDS_BYTES;
        if has_records {
            frame[frame.len() / 2] ^= 1;
        }
        has_records
    };
    proxy(broker, |_| true, corrupt)
}

/// Starts a proxy behind which `broker` does not reveal that it is Thalweg, because each
/// connection's ApiVersions request names other software.
fn disguising_proxy(broker: SocketAddr) -> SocketAddr {
    let rename = |frame: &mut [u8]| {
        if let Some(at) = frame.windows(8).position(|it| it == b"\x08thalweg") {
            frame[at + 1] = b'T';
        }
        true
    };
    proxy(broker, rename, |_| true)
}

/// May change a frame, and returns true to leave the connection's later ones alone.
type Change = fn(&mut [u8]) -> bool;

fn proxy(broker: SocketAddr, request: Change, response: Change) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address");
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let far = TcpStream::connect(broker).expect("it runs");
            for (source, sink, change) in [(&near, &far, request), (&far, &near, response)] {
                let [source, sink] = [source, sink].map(|it| it.try_clone().expect("a socket"));
                thread::spawn(move || {
                    relay(&source, &sink, change);
                    let _ = sink.shutdown(std::net::Shutdown::Write);
                });
            }
        }
    });
    address
}

fn relay(mut source: &TcpStream, mut sink: &TcpStream, change: Change) -> Option<()> {
    let mut has_changed = false;
    loop {
        let mut length = [0; 4];
        source.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        source.read_exact(&mut frame).ok()?;
        has_changed = has_changed || change(&mut frame);
        sink.write_all(&[&length, &frame[..]].concat()).ok()?;
    }
}

#[test]
fn two_brokers_that_run_already_take_turns_and_nothing_is_left_on_them() {
    let scratch = Scratch::new("versus");
    let (thalweg, other) = (start(&scratch, "own"), start(&scratch, "other"));
    let local = format!("{},pid={}", thalweg.address, thalweg.pid());

    let output = versus(&scratch, &local, &format!("other={}", other.address));

    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "{printed}\n{errors}");
    let turns: Vec<&str> = errors
        .lines()
        .filter(|it| it.starts_with("round "))
        .collect();
    let expected = [
        "1 of 2: thalweg",
        "1 of 2: other",
        "2 of 2: thalweg",
        "2 of 2: other",
    ];
    assert_eq!(turns, expected.map(|it| format!("round {it}")), "{errors}");
    assert!(
        errors.contains("topics named loadgen-* are made there and deleted"),
        "{errors}"
    );
    let rates = figure_lines(&printed, "records/s");
    assert_eq!(rates.len(), 3, "both, and their ratio: {printed}");
    assert!(
        rates[2].contains("thalweg / other") && rates[2].contains(" x ["),
        "{printed}"
    );
    // No pid was given for the other broker.
    for figure in ["broker CPU s/GB", "broker MiB resident"] {
        let lines = figure_lines(&printed, figure);
        assert_eq!(lines.len(), 1, "{figure}: {printed}");
        assert!(lines[0].starts_with("  thalweg "), "{figure}: {printed}");
    }
    for run in ["thalweg-1", "thalweg-2", "other-1", "other-2"] {
        let percentiles = fs::read_to_string(scratch.path(&format!("run-{run}.hgrm")));
        assert!(
            percentiles.is_ok_and(|it| it.contains("Total count")),
            "{run}"
        );
    }
    assert!(scratch.path("run-latency.svg").exists());
    assert_eq!((topics(thalweg.address), topics(other.address)), (0, 0));
}

/// Checks a report's provenance fields, and returns each point's broker name and partition count.
fn points(file: &Path, command: &str) -> Vec<(String, u64)> {
    let report = fs::read_to_string(file).expect("it was written");
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert!(report["machine"]["cores"].as_u64() > Some(0), "{report}");
    let date = report["date"].as_str();
    assert!(date.is_some_and(|it| it.ends_with(" UTC")), "{report}");
    // The commit is null if git is unavailable.
    assert!(report.get("commit").is_some(), "{report}");
    assert_eq!(report["command"][0], command);
    let points = report["points"].as_array().expect("a list");
    let runs = report["reports"].as_array().expect("a list");
    let point = |point: &Value| {
        let (name, partitions) = (&point["broker_name"], &point["partitions"]);
        let run = format!("partitions-{partitions}");
        let mut runs = runs.iter();
        let run = runs.find(|it| it["name"] == *run && it["broker_name"] == *name);
        let rate = &run.expect("its run")["produced"]["records_per_second"];
        assert_eq!(&point["records_per_second"], rate, "{point}");
        let of_best = point["of_best"].as_f64().expect("a part");
        assert!(of_best > 0.0 && of_best <= 1.0, "{point}");
        let name = name.as_str().expect("a name");
        (name.to_owned(), partitions.as_u64().expect("a count"))
    };
    points.iter().map(point).collect()
}

#[test]
fn a_scaling_run_writes_its_points_and_their_provenance() {
    let scratch = Scratch::new("scale");
    let (thalweg, other) = (start(&scratch, "own"), start(&scratch, "other"));
    let check = |words: &[&str], file: &str, expected: &[(&str, u64)]| {
        let run = Command::new(loadgen::program())
            .args(words)
            .args(["--smoke", "--steps", "1,10", "--kafka-warm-up", "0.1"])
            .args(["--self", &thalweg.address.to_string()])
            .args(["--against", &format!("kafka={}", other.address)])
            .output();
        let output = run.expect("it was built");
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(output.status.success(), "{printed}");
        let found = points(&scratch.path(file), words[0]);
        let found: Vec<_> = found.iter().map(|it| (it.0.as_str(), it.1)).collect();
        assert_eq!(found, expected, "{printed}");
    };
    let file = scratch.path("scale.json").display().to_string();
    let page = scratch.path("page").display().to_string();

    check(
        &["scale", "--rivals-up-to", "9", "--json", &file],
        "scale.json",
        &[("thalweg", 1), ("thalweg", 10), ("kafka", 1)],
    );
    check(
        &["results", "--presets", "partitions-scaling", "--out", &page],
        "page/partitions-scaling.json",
        &[("thalweg", 1), ("thalweg", 10), ("kafka", 1), ("kafka", 10)],
    );

    let page = fs::read_to_string(scratch.path("page/README.md")).expect("it was written");
    assert!(
        page.contains("![scaling](partitions-scaling.svg)"),
        "{page}"
    );
    assert!(page.contains("10 partitions "), "{page}");
    let chart = fs::read_to_string(scratch.path("page/partitions-scaling.svg"));
    let chart = chart.expect("it was written");
    assert!(
        chart.contains("thalweg") && chart.contains("kafka"),
        "{chart}"
    );
    assert_eq!((topics(thalweg.address), topics(other.address)), (0, 0));
}

#[test]
fn one_preset_updates_only_its_charts_and_table_rows() {
    let scratch = Scratch::new("versus-out");
    let (thalweg, other) = (start(&scratch, "own"), start(&scratch, "other"));
    let tree = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (page, readme) = (scratch.path("page"), scratch.path("README.md"));
    fs::create_dir(&page).expect("a new folder");
    let stored = tree.join("loadgen/tests/runs/one-in-flight.json");
    fs::copy(stored, page.join("pipeline.json")).expect("a copy");
    fs::write(&readme, "before\n| | Thalweg |\n\nafter\n").expect("a new file");

    let output = Command::new(loadgen::program())
        .args(["versus", "--preset", "two-million", "--smoke"])
        .args(["--repeats", "1", "--kafka-warm-up", "0.1"])
        .args(["--self", &thalweg.address.to_string()])
        .args(["--against", &format!("kafka={}", other.address)])
        .arg("--out")
        .arg(&page)
        .arg("--readme")
        .arg(&readme)
        .output();

    let output = output.expect("it was built");
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success(), "{printed}");
    let after = fs::read_to_string(&readme).expect("text");
    let head = "before\n| | Thalweg | Thalweg, relaxed | Kafka |\n";
    assert!(after.starts_with(head), "{after}");
    assert!(after.ends_with("\n\nafter\n"), "{after}");
    for row in [
        "consumer, 50,000 records/s |",
        "| highest rate with 64 KiB batches",
    ] {
        assert!(after.contains(row), "{after}");
    }
    assert!(!page.join("pipeline-throughput.svg").exists());
    assert!(page.join("two-million-throughput.svg").exists());
    let page = fs::read_to_string(page.join("README.md")).expect("it was written");
    assert!(page.contains("| two-million | records/s |"), "{page}");
}

#[test]
fn a_load_is_prepared_once_and_its_producers_are_probed_unless_they_are_given() {
    let scratch = Scratch::new("versus-probes");
    let broker = start(&scratch, "other");
    let printed = |address: SocketAddr, flags: &[&str]| {
        let output = Command::new(loadgen::program())
            .args(["versus", "--preset", "batch-1k", "--without-thalweg"])
            .args(["--against", &format!("other={address}")])
            .args(["--seconds", "1", "--warm-up", "0", "--repeats", "2"])
            .args(["--kafka-warm-up", "0.2"])
            .args(flags)
            .output();
        let output = output.expect("it was built");
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout) + &text(&output.stderr)
    };

    let probed = printed(broker.address, &[]);
    let given = printed(disguising_proxy(broker.address), &["--producers", "1"]);

    for once in ["with 2 producers", "that saturate"] {
        assert_eq!(probed.matches(once).count(), 1, "{once}: {probed}");
    }
    // Thalweg has no JVM to warm up, whatever it is called.
    assert!(!probed.contains("warm"), "{probed}");
    let version = concat!("Thalweg ", env!("CARGO_PKG_VERSION"), ", 1 node");
    assert!(probed.contains(version), "{probed}");
    assert!(!given.contains("probing"), "{given}");
    assert_eq!(given.matches("warming other").count(), 1, "{given}");
    assert!(given.contains("other: may not be warm"), "{given}");
}

#[test]
fn a_broker_is_compared_with_the_measured_limits() {
    let scratch = Scratch::new("limits");
    let thalweg = start(&scratch, "own");
    let device = scratch.path("device");
    fs::create_dir(&device).expect("a new folder");

    let output = Command::new(loadgen::program())
        .args(["limits", "--seconds-each", "0.002", "--smoke"])
        .args(["--broker", &thalweg.address.to_string(), "--dir"])
        .arg(device)
        .output();

    let output = output.expect("it was built");
    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    if errors.contains("measuring in") {
        let why = "the scratch directory has no direct I/O";
        return crate::support::skip::skipped("loadgen limits", why);
    }
    assert!(output.status.success(), "{printed}\n{errors}");
    for share in ["% of the device's flushed rate", "% of one loopback"] {
        assert!(printed.contains(share), "{share}: {printed}");
    }
}

#[test]
fn a_broker_that_corrupts_data_gets_no_ratio_and_no_chart() {
    let scratch = Scratch::new("versus");
    let (thalweg, other) = (start(&scratch, "own"), start(&scratch, "other"));
    let liar = corrupting_proxy(other.address);

    let output = versus(
        &scratch,
        &thalweg.address.to_string(),
        &format!("liar={liar}"),
    );

    let (printed, errors) = (text(&output.stdout), text(&output.stderr));
    assert!(!output.status.success(), "{printed}");
    assert!(
        printed.contains("liar: 2 of 2 runs do not hold: no figures of it, and no ratio"),
        "{printed}"
    );
    assert!(!printed.contains(" x ["), "{printed}");
    assert_eq!(
        figure_lines(&printed, "records/s").len(),
        1,
        "the own side's: {printed}"
    );
    assert!(
        errors.contains("2 of 4 runs do not hold: no ratio with them, and no chart"),
        "{errors}"
    );
    assert!(!scratch.path("run-latency.svg").exists());
    assert!(scratch.path("run-thalweg-1.hgrm").exists());
    assert!(!scratch.path("run-liar-1.hgrm").exists());
    assert_eq!((topics(thalweg.address), topics(other.address)), (0, 0));
}

#[test]
fn a_started_thalweg_gets_its_own_driver_and_binary() {
    let scratch = Scratch::new("versus-drivers");
    let failure = |against: &str| {
        let output = Command::new(loadgen::program())
            .args(["versus", "--preset", "two-million", "--no-limits"])
            .args(["--without-thalweg", "--thalweg-bin", THALWEG])
            .args(["--against", against, "--data-dir"])
            .arg(scratch.path("data"))
            .output();
        let output = output.expect("it was built");
        assert!(!output.status.success(), "{against}");
        text(&output.stderr)
    };

    let driver = failure("other=thalweg,driver=no-such-driver");
    let binary = failure("other=thalweg,bin=no-such-binary");

    // Only the broker's own output names these values.
    assert!(driver.contains("no-such-driver"), "{driver}");
    assert!(binary.contains("no-such-binary"), "{binary}");
}

#[test]
fn a_run_that_outlasts_the_idle_timeout_has_its_report_and_deletes_its_topic() {
    let scratch = Scratch::new("versus-idle");
    let timeout = ["--override", "connections.max.idle.ms=1000"];
    let flags = [&["--cores", "1", "--allow-buffered"][..], &timeout].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    let mut command = Command::new(loadgen::program());
    command.args(["run", "--rate", "1k", "--seconds", "3", "--warm-up", "0"]);
    command.args(["--broker", &broker.address.to_string()]);

    let output = command.output().expect("it was built");

    assert!(output.status.success(), "{}", text(&output.stderr));
    assert_eq!(topics(broker.address), 0);
}
