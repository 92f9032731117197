//! `thalweg cluster verify` against three real nodes.

use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use serde_json::{Value, json};

use super::cluster::Nodes;
use crate::support::{Client, batch_of, wait_for};

/// The generator polynomial of CRC-32C. XORing it into any bytes leaves their checksum unchanged.
const POLYNOMIAL: [u8; 5] = [0xf1, 0x76, 0xec, 0x05, 0x01];

fn cluster(name: &str, topics: &[&str]) -> Nodes {
    let nodes = Nodes::start(name);
    nodes.await_healthy();
    for topic in topics {
        let created = nodes.try_run(&format!("topic create {topic}"), "");
        created.expect("the topic is created");
    }
    nodes.await_healthy();
    nodes
}

fn produce(nodes: &Nodes, arguments: &str, lines: &str) {
    let produced = nodes.try_run(&format!("produce {arguments}"), lines);
    produced.expect("the records are acknowledged");
}

/// Runs `cluster verify` and returns its exit code and output.
fn verify(nodes: &Nodes, flags: &[&str]) -> (i32, String) {
    let servers = nodes.ports[0].map(|port| format!("127.0.0.1:{port}"));
    let output = Command::new(env!("CARGO_BIN_EXE_thalweg"))
        .args([
            "cluster",
            "verify",
            "--bootstrap-server",
            &servers.join(","),
        ])
        .args(flags)
        .output()
        .expect("it starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    (output.status.code().expect("it exits"), text)
}

fn verify_json(nodes: &Nodes, flags: &[&str]) -> (i32, Value) {
    let (code, text) = verify(nodes, &[flags, &["--output", "json"]].concat());
    let report = serde_json::from_str(&text);
    (code, report.unwrap_or_else(|_| panic!("no JSON: {text}")))
}

/// Retries `cluster verify` until it has read every replica, since leaders may still be moving.
fn complete_report(nodes: &Nodes, flags: &[&str]) -> (i32, Value) {
    wait_for("a complete run", || {
        Some(verify_json(nodes, flags)).filter(|(code, _)| *code != 75)
    })
}

/// XORs `mask` into the record with this value, on the disk of a stopped node.
fn alter(nodes: &Nodes, node: usize, value: &str, mask: &[u8]) {
    let shards = std::fs::read_dir(nodes.data(node)).expect("a directory");
    let files = shards.flat_map(|it| std::fs::read_dir(it.expect("an entry").path()));
    for file in files.flatten() {
        let path = file.expect("an entry").path();
        let bytes = std::fs::read(&path).unwrap_or_default();
        if let Some(at) = bytes
            .windows(value.len())
            .position(|it| it == value.as_bytes())
        {
            let altered: Vec<u8> = bytes[at..].iter().zip(mask).map(|(a, b)| a ^ b).collect();
            let file = std::fs::File::options().write(true).open(path);
            let written = file.and_then(|file| file.write_all_at(&altered, at as u64));
            return written.expect("it is written");
        }
    }
    panic!("node {node} does not have {value}");
}

#[test]
fn a_replica_that_differs_is_named_and_one_that_is_down_has_another_exit_code() {
    let mut nodes = cluster("verify-differs", &["orders --partitions 1", "other"]);
    for lines in ["first\n", "second-record\n", "third\n"] {
        produce(&nodes, "orders", lines);
    }
    let (code, report) = complete_report(&nodes, &[]);
    assert_eq!((code, &report["batches_compared"]), (0, &json!(3)));

    nodes.stop(2);
    let (code, report) = verify_json(&nodes, &["--topic", "orders"]);
    assert_eq!((code, &report["faults"]), (75, &json!([])), "{report}");
    assert_eq!(report["not_compared"][0]["nodes"], json!([3000]));

    alter(&nodes, 2, "second-record", &POLYNOMIAL);
    nodes.start_node(2);
    nodes.await_healthy();

    let (code, report) = complete_report(&nodes, &[]);
    let fault = json!({
        "kind": "different", "topic": "orders", "partition": 0, "start_offset": 1, "end_offset": 2,
        "nodes": [1000, 2000, 3000], "groups": [[1000, 2000], [3000]],
        "reason": "the records differ",
    });
    assert_eq!((code, &report["faults"]), (1, &json!([fault])));
    let line = "orders partition 0, offsets 1 to 1, nodes 1 2 against node 3: the records";
    let (_, text) = verify(&nodes, &[]);
    assert!(text.contains(line), "{text}");
    assert_eq!(complete_report(&nodes, &["--topic", "other"]).0, 0);
    assert_eq!(verify(&nodes, &["--topic", "unknown"]).0, 2);
    assert_eq!(verify(&nodes, &["--rate", "0"]).0, 2);
}

#[test]
fn a_node_that_came_back_with_fewer_shards_has_equal_copies_of_all_its_replicas() {
    let mut nodes = Nodes::down("verify-shards");
    (0..3).for_each(|node| nodes.start_with_peers(node, &["--shards", "2"]));
    nodes.await_healthy();
    let created = nodes.try_run("topic create orders --partitions 6", "");
    created.expect("the topic is created");
    nodes.await_healthy();
    for partition in 0..6 {
        produce(&nodes, &format!("orders --partition {partition}"), "one\n");
    }
    nodes.kill(2);
    std::fs::remove_dir_all(nodes.data(2)).expect("it is ours");
    nodes.start_with_peers(2, &["--shards", "1"]);
    let healthy = nodes.try_run("cluster status --wait 60s", "");
    healthy.expect("the node gets all its replicas");

    // The command asks for another try while the node takes its leaderships back.
    let (code, text) = wait_for("all replicas are read", || {
        Some(verify(&nodes, &[])).filter(|(code, _)| *code != 75)
    });

    assert_eq!(code, 0, "{text}");
    assert!(text.contains("batches compared: 6;"), "{text}");
}

#[test]
fn damage_that_no_other_replica_can_repair_is_named_with_its_offsets() {
    let mut nodes = cluster("verify-damage", &[]);
    let created = nodes.try_run(
        "topic create lone --partitions 1 --replication-factor 1",
        "",
    );
    created.expect("the topic is created");
    let described = nodes.try_run("cluster status --output json", "");
    let status: Value = serde_json::from_str(&described.expect("a status")).expect("JSON");
    let mut all = status["nodes"].as_array().expect("a list").iter();
    let node = all.position(|it| it["replicas"] == 1).expect("one has it");
    produce(&nodes, "lone", "first\n");
    // The command would split these lines into batches by when it happens to read them.
    let batch = batch_of(&[b"second-record", b"in", b"one"]);
    let leader = Client::try_connect(([127, 0, 0, 1], nodes.ports[0][node]).into());
    let produced = leader.expect("it listens").produce("lone", 0, Some(batch));
    assert_eq!(produced, (0, 1));
    produce(&nodes, "lone", "last\n");

    nodes.stop(node);
    alter(&nodes, node, "second-record", &[1]);
    nodes.start_node(node);

    let (code, report) = complete_report(&nodes, &[]);
    let fault = json!({
        "kind": "damaged", "topic": "lone", "partition": 0, "start_offset": 1, "end_offset": 4,
        "nodes": [1000 * (node + 1)], "reason": "the records are damaged",
    });
    assert_eq!((code, &report["faults"]), (1, &json!([fault])));
}

#[test]
fn writes_retention_and_compaction_raise_no_alarm_and_the_rate_is_kept() {
    let nodes = cluster(
        "verify-load",
        &[
            "latest --partitions 2 --config cleanup.policy=compact --config segment.ms=1000 \
             --config min.cleanable.dirty.ratio=0.01",
            "brief --partitions 2 --config retention.ms=1000 --config segment.ms=1000",
            "still --partitions 1",
        ],
    );
    let lines = (0..300).map(|number| format!("key{}:{number}\n", number % 7));
    let lines: String = lines.collect();
    (0..10).for_each(|_| produce(&nodes, "still", &lines));
    let consumed = nodes.try_run("consume still --group g --from-beginning --until-end", "");
    consumed.expect("offsets are committed");
    let first_of = |topic: &str| {
        let read = nodes.run(&format!("consume {topic} --from-beginning --until-end"), "");
        read.is_some_and(|read| read.lines().any(|line| line == "oldest"))
    };
    produce(&nodes, "latest --key-separator :", "key0:oldest\n");
    produce(&nodes, "brief", "oldest\n");

    let is_done = AtomicBool::new(false);
    let reports = std::thread::scope(|scope| {
        let started = Instant::now();
        let (nodes, lines, is_done) = (&nodes, &lines, &is_done);
        scope.spawn(move || {
            while !is_done.load(Ordering::Relaxed) && started.elapsed() < crate::support::TIMEOUT {
                produce(nodes, "latest --key-separator :", lines);
                produce(nodes, "brief", lines);
            }
        });
        let mut reports = Vec::new();
        wait_for("retention and compaction", || {
            let have_run = !first_of("latest") && !first_of("brief");
            reports.push(complete_report(nodes, &[]));
            have_run.then_some(())
        });
        is_done.store(true, Ordering::Relaxed);
        reports
    });

    for (code, report) in &reports {
        assert_eq!(*code, 0, "{report}");
        assert!(report["partitions"].as_u64() > Some(5), "{report}");
    }
    let started = Instant::now();
    let (_, report) = complete_report(&nodes, &["--topic", "still", "--rate", "100KiB"]);
    let bytes = report["bytes_read"].as_f64().expect("a number");
    // Nothing waits after the last fetch, which takes at most a tenth of the rate.
    assert!(bytes > 100_000.0, "{report}");
    assert!(started.elapsed().as_secs_f64() >= bytes / 102_400.0 - 0.1);
}
