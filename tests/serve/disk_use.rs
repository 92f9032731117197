//! Tests that the metrics, the console, `cluster status` and `doctor` account for a node's disk.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use thalweg_base::ByteCount;
use thalweg_runtime::probe::free_ports;

use crate::doctor::{doctor, run_doctor};
use crate::support::http::get;
use crate::support::{Broker, Scratch, batch_of, wait_for};

const KINDS: [&str; 4] = ["batches", "index", "dead", "spare"];
const RECORD_BYTES: u64 = 500_000;

fn kinds_of(node: &Value) -> Option<[u64; 4]> {
    let [batches, index, dead, spare] =
        KINDS.map(|kind| node["disk_use"][format!("{kind}_bytes")].as_u64());
    Some([batches?, index?, dead?, spare?])
}

fn in_status(broker: &Broker) -> Option<[u64; 4]> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["cluster", "status", "--output=json", "--bootstrap-server"]);
    let output = command.arg(broker.address.to_string()).output().ok()?;
    kinds_of(&serde_json::from_slice::<Value>(&output.stdout).ok()?["nodes"][0])
}

fn in_console(at: SocketAddr) -> Option<[u64; 4]> {
    let (_, text) = get(at, "/api/v1/nodes").ok()?;
    kinds_of(&serde_json::from_str::<Value>(&text).ok()?["rows"][0])
}

fn in_metrics(at: SocketAddr) -> Option<[u64; 4]> {
    let (_, page) = get(at, "/metrics").ok()?;
    Some(KINDS.map(|kind| {
        let is_of_kind = |it: &&str| it.starts_with("thalweg_journal_disk_") && it.contains(kind);
        let lines = page.lines().filter(is_of_kind);
        let values = lines.filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
        values.sum()
    }))
}

fn in_files(data: &Path) -> Option<u64> {
    let mut bytes = 0;
    for shard in ["shard-0", "shard-1"] {
        for file in fs::read_dir(data.join(shard)).ok()? {
            let file = file.ok()?;
            if file.file_name() != "write-buffer" {
                bytes += file.metadata().ok()?.len();
            }
        }
    }
    Some(bytes)
}

#[test]
fn every_report_divides_the_length_of_the_files_alike() {
    let scratch = Scratch::new("serve-disk-use");
    let (data, ports) = (scratch.path("data"), free_ports(2).expect("two are free"));
    let (console, metrics) = (ports[0], ports[1]);
    let flags = format!("--dev --cores 1 --shards 2 --console {console} --metrics {metrics}");
    let broker = Broker::start(&data, &Vec::from_iter(flags.split(' ')));
    let mut client = broker.connect();
    client.create_topic("t", 2);
    for partition in [0, 1, 0, 1] {
        let batch = batch_of(&[&vec![7; RECORD_BYTES as usize]]);
        assert_eq!(client.produce("t", partition, Some(batch)).0, 0);
    }

    let [batches, ..] = wait_for("equal figures", || {
        let used = in_status(&broker)?;
        let are_equal = in_console(console)? == used && in_metrics(metrics)? == used;
        (are_equal && in_files(&data)? == used.iter().sum::<u64>()).then_some(used)
    });
    let running = run_doctor(doctor(&data, &["--metrics", &metrics.to_string()]));
    let unknown = run_doctor(doctor(&data, &[]));
    assert_eq!(broker.stop().0, Some(0));
    let stopped = run_doctor(doctor(&data, &[]));

    assert_eq!(batches / RECORD_BYTES, 4);
    assert_eq!(unknown.state("disk use"), "advice");
    let total = ByteCount(in_files(&data).expect("they are readable"));
    for report in [running, stopped] {
        let (_, found, _) = report.finding("disk use");
        let expected = format!("{total}: {} of batches", ByteCount(batches));
        assert!(found.starts_with(&expected), "{found}, not {expected}");
    }
}
