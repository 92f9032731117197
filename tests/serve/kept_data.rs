//! Checks that a data directory from an earlier version reads back batch for batch, so that no
//! on-disk format changes by accident. `tests/clients/kept_data.py` reads the same data with a
//! Kafka client and compares every record field.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Map, Value};
use thalweg_wire::batch::BatchHeader;

use crate::support::{Broker, Client, Scratch, skip, wait_for};

/// Returns a partition's start offset, end offset, and a checksum over its batches.
fn summarize(client: &mut Client, topic: &str, partition: i32) -> (i64, i64, u32) {
    let (_, first) = client.list_offset(topic, partition, -2);
    let (_, end) = client.list_offset(topic, partition, -1);
    let (mut next, mut sum) = (first, 0);
    while next < end {
        let mut left = client.fetch(topic, partition, next).records;
        let before = next;
        while let Ok(header) = BatchHeader::parse(&left) {
            let size = header.size().expect("a size");
            // The partition's byte limit may truncate the last batch.
            if size > left.len() {
                break;
            }
            sum = crc32c::crc32c_append(sum, &left.split_to(size));
            next = header.base_offset + i64::from(header.last_offset_delta) + 1;
        }
        assert!(next > before, "{topic} {partition}: nothing at {before}");
    }
    (first, end, sum)
}

/// Triggers compaction and checks that only the newest record of each key remains. In the fixture,
/// those are the last records.
fn check_compaction(
    broker: &Broker,
    client: &mut Client,
    topic: &str,
    partitions: &Map<String, Value>,
) {
    let mut alter = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    alter.args([
        "topic",
        "alter",
        topic,
        "--config",
        "max.compaction.lag.ms=1",
    ]);
    alter.args(["--bootstrap-server", &broker.address.to_string()]);
    assert!(alter.output().expect("spawn failed").status.success());
    for (partition, wanted) in partitions {
        let [first, end, count] = [0, 1, 2].map(|at| wanted[at].as_i64().expect("a number"));
        let number = partition.parse().expect("a number");
        let offsets = wait_for("the end of a round", || {
            let found = client.read_all(topic, number);
            let offsets: Vec<i64> = found.into_iter().map(|(offset, _)| offset).collect();
            (offsets.len() as i64 <= count).then_some(offsets)
        });
        let newest: Vec<i64> = (first..end).collect();
        assert_eq!(offsets, newest, "{topic} {partition}");
    }
}

#[test]
fn the_data_of_format_1_is_read_as_it_was_written() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/format-1");
    let scratch = Scratch::new("kept-data");
    let dir = scratch.path("kept");
    fs::create_dir_all(&dir).expect("a folder");
    let mut unpack = Command::new("tar");
    unpack
        .arg("--zstd")
        .arg("-xf")
        .arg(kept.join("data.tar.zst"));
    if !unpack
        .arg("-C")
        .arg(&dir)
        .status()
        .is_ok_and(|it| it.success())
    {
        return skip::lacks("data of an earlier version", "there is no tar, or no zstd");
    }
    let expected = fs::read_to_string(kept.join("expected.json")).expect("it is there");
    let expected: Value = serde_json::from_str(&expected).expect("JSON");
    let sums = fs::read_to_string(kept.join("sums.txt")).expect("it is there");

    let broker = Broker::start(&dir.join("data"), &["--cores", "2", "--allow-buffered"]);
    let mut client = broker.connect();

    let mut found = String::new();
    for (topic, partitions) in expected["records"].as_object().expect("topics") {
        let partitions = partitions.as_object().expect("partitions");
        for (partition, wanted) in partitions.iter().filter(|(key, _)| *key != "partitions") {
            let number = partition.parse().expect("a number");
            let (first, end, sum) = summarize(&mut client, topic, number);
            assert_eq!(
                (&wanted[0], &wanted[1]),
                (&first.into(), &end.into()),
                "{topic} {partition}"
            );
            // A compacted topic may be cleaned at any time.
            if expected["configs"][topic]["cleanup.policy"] != "compact" {
                let _ = writeln!(found, "{topic} {partition} {sum:08x}");
            }
        }
    }
    assert_eq!(found, sums);
    for (topic, partitions) in expected["left"].as_object().expect("topics") {
        let partitions = partitions.as_object().expect("partitions");
        check_compaction(&broker, &mut client, topic, partitions);
    }
    assert_eq!(broker.stop().0, Some(0));
}
