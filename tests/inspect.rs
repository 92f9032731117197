//! Tests that `thalweg inspect` reports a data directory's contents and damage without changing it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::client::records_of;
use crate::support::{Broker, Scratch, batch_of, run_failing, system};
use bytes::Bytes;
use serde_json::Value;
use thalweg_wire::ErrorCode;

fn inspect(data_dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.arg("inspect").arg(data_dir).args(flags);
    system::die_with_parent(&mut command);
    command
}

fn json_of(data_dir: &Path) -> (Option<i32>, Value) {
    let output = inspect(data_dir, &["--verify", "--output", "json"]).output();
    let output = output.expect("spawn failed");
    let text = String::from_utf8_lossy(&output.stdout);
    let json = serde_json::from_str(&text);
    (
        output.status.code(),
        json.unwrap_or_else(|error| panic!("{error}: {output:?}")),
    )
}

/// Reads every file under `path` into a map by file name.
fn contents(path: &Path, into: &mut BTreeMap<String, Vec<u8>>) {
    for entry in fs::read_dir(path).expect("it is there") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            contents(&path, into);
        } else {
            into.insert(
                path.display().to_string(),
                fs::read(&path).expect("readable"),
            );
        }
    }
}

const TWO_SHARDS: &[&str] = &["--cores", "1", "--shards", "2", "--allow-buffered"];

fn start_with_records(data_dir: &Path) -> Broker {
    let broker = Broker::start(data_dir, TWO_SHARDS);
    let mut client = broker.connect();
    client.create_topic("t", 2);
    for at in 0..20_i64 {
        let value = Bytes::from(vec![0x5E + at as u8; 20_000]);
        assert_eq!(client.produce("t", 0, Some(batch_of(&[&value]))), (0, at));
    }
    broker
}

fn stream<'a>(json: &'a Value, name: &str) -> &'a Value {
    let shards = json["shards"].as_array().expect("shards").iter();
    let mut streams = shards.flat_map(|shard| shard["streams"].as_array().expect("streams"));
    let found = streams.find(|stream| stream["partition"] == name);
    found.unwrap_or_else(|| panic!("no {name} in {json}"))
}

#[test]
fn a_directory_after_a_kill_is_shown_whole_and_not_one_byte_of_it_changes() {
    let scratch = Scratch::new("inspect-kill");
    let data_dir = scratch.path("data");
    start_with_records(&data_dir).kill();
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    contents(&data_dir, &mut before);

    let (code, json) = json_of(&data_dir);

    contents(&data_dir, &mut after);
    assert!(before == after, "something was changed");
    assert_eq!(code, Some(0), "{json}");
    assert_eq!(json["damages"], 0);
    assert_eq!(json["shards"].as_array().expect("shards").len(), 2);
    assert_eq!(stream(&json, "t-0")["end"], 20);
    assert!(stream(&json, "(metadata)")["end"].as_i64() > Some(0));
    let groups = json["shards"][0]["segments"][0]["verified"]["groups"].as_u64();
    assert!(groups > Some(0), "{json}");
    let text = inspect(&data_dir, &[]).output().expect("spawn failed");
    let text = String::from_utf8_lossy(&text.stdout).into_owned();
    assert!(
        text.contains("t-0") && text.contains("No damage found."),
        "{text}"
    );
}

#[test]
fn records_that_only_the_write_buffer_holds_are_reported() {
    let scratch = Scratch::new("inspect-buffer");
    let flags = [TWO_SHARDS, &["--override", "log.flush.interval.ms=1000"]].concat();
    let mut attempts = 0..;
    // The kill must come while the last write group is still open.
    let (data_dir, json) = crate::support::wait_for("a kill before the write", || {
        let data_dir = scratch.path(&format!("data-{}", attempts.next()?));
        let broker = Broker::start(&data_dir, &flags);
        let mut client = broker.connect();
        client.create_topic("t", 1);
        for at in 0..500 {
            assert_eq!(client.produce("t", 0, Some(batch_of(&[b"v"]))), (0, at));
        }
        broker.kill();
        let (code, json) = json_of(&data_dir);
        assert_eq!(code, Some(0), "{json}");
        shard_of(&json, "t-0")["write_buffer"].get(0)?;
        Some((data_dir, json))
    });

    assert_eq!(stream(&json, "t-0")["end"], 500);
    let from = &shard_of(&json, "t-0")["write_buffer"][0]["from"];
    let text = inspect(&data_dir, &[]).output().expect("spawn failed");
    let text = String::from_utf8_lossy(&text.stdout);
    let line = format!("t-0 offsets {from} to 499 are only in the write buffer");
    assert!(text.contains(&line), "{text}");
}

/// The on-disk location of a value written by `start_with_records`.
struct ValueLocation {
    path: PathBuf,
    /// The segment number, taken from the file name.
    file: u64,
    /// A file position inside the value.
    value: usize,
    /// The file position of the write group that contains the value.
    group: usize,
}

impl ValueLocation {
    /// Finds the value of the record at `offset` by its unique repeated byte.
    fn of(data_dir: &Path, offset: u8) -> Self {
        /// Half the length of a value, so that one search step falls entirely inside it.
        const STEP: usize = 10_000;
        let marked = vec![0x5E + offset; STEP];
        let mut files = BTreeMap::new();
        contents(data_dir, &mut files);
        let found = files.iter().find_map(|(name, bytes)| {
            let mut steps = (0..bytes.len()).step_by(STEP);
            let value = steps.find(|at| bytes[*at..].starts_with(&marked))?;
            Some((name, bytes, value))
        });
        let (name, bytes, value) = found.expect("the value lies somewhere");
        // A write group starts with its magic number, on a 4 KiB boundary.
        let mut units = (0..=value / 4096).rev().map(|unit| unit * 4096);
        let group = units.find(|at| bytes[*at..].starts_with(b"TWG1"));
        let stem = Path::new(name).file_stem().and_then(|stem| stem.to_str());
        Self {
            path: PathBuf::from(name),
            file: stem.and_then(|it| it.parse().ok()).expect("a number"),
            value,
            group: group.expect("a group has it"),
        }
    }

    fn flip_bit(&self, at: usize) {
        let mut bytes = fs::read(&self.path).expect("readable");
        bytes[at] ^= 1;
        fs::write(&self.path, bytes).expect("written");
    }
}

/// Returns the report of the shard that stores the named stream.
fn shard_of<'a>(json: &'a Value, name: &str) -> &'a Value {
    let mut shards = json["shards"].as_array().expect("shards").iter();
    let has = |shard: &&Value| {
        let mut streams = shard["streams"].as_array().expect("streams").iter();
        streams.any(|stream| stream["partition"] == name)
    };
    shards.find(has).expect("some shard has it")
}

/// Returns the file and position of each corrupt write group that `--verify` found in a shard.
fn bad_groups(shard: &Value) -> Vec<(u64, u64)> {
    let segments = shard["segments"].as_array().expect("segments").iter();
    let bad = segments.flat_map(|segment| {
        let file = segment["file"].as_u64().expect("a number");
        let bad = segment["verified"]["bad"]
            .as_array()
            .expect("places")
            .iter();
        bad.map(move |at| (file, at.as_u64().expect("a number")))
    });
    bad.collect()
}

#[test]
fn a_corrupt_record_is_reported_with_its_partition_offset_and_file_position() {
    let scratch = Scratch::new("inspect-spoilt");
    let data_dir = scratch.path("data");
    // After a clean stop only `--verify` reads records.
    start_with_records(&data_dir).kill();
    let location = ValueLocation::of(&data_dir, 10);
    location.flip_bit(location.value);

    let (code, json) = json_of(&data_dir);

    assert_eq!(code, Some(1), "{json}");
    assert_eq!(json["damages"], 1, "{json}");
    let shard = shard_of(&json, "t-0");
    let wanted = (location.file, location.group as u64);
    assert_eq!(bad_groups(shard), [wanted], "{json}");
    let noticed = &shard["damage"][0];
    assert_eq!(
        (noticed["file"].as_u64(), noticed["at"].as_u64()),
        (Some(wanted.0), Some(wanted.1))
    );
    let corrupt = serde_json::json!([{ "partition": "t-0", "from": 10, "until": 11 }]);
    let verified = &shard["segments"][0]["verified"];
    assert_eq!(verified["spoilt"], corrupt, "{json}");
    let text = inspect(&data_dir, &["--verify"]).output();
    let text = text.expect("spawn failed").stdout;
    let text = String::from_utf8_lossy(&text);
    let named = "DAMAGE: t-0 offsets 10 to 10 do not match their checksums";
    assert!(text.contains(named), "{text}");
    let name = format!("{:08}.journal", location.file);
    let row = text.lines().find(|line| line.contains(&name));
    let last = row.and_then(|row| row.split_whitespace().last());
    assert_eq!(last, Some(&*location.group.to_string()), "{text}");
    assert!(text.contains("1 location cannot be read."), "{text}");
}

#[test]
fn damaged_data_that_clients_fetch_is_logged_once_with_the_offset_to_seek_to() {
    let scratch = Scratch::new("inspect-fetched");
    let data_dir = scratch.path("data");
    assert_eq!(start_with_records(&data_dir).stop().0, Some(0));
    let location = ValueLocation::of(&data_dir, 10);
    location.flip_bit(location.value);
    let broker = Broker::start(&data_dir, TWO_SHARDS);
    let mut client = broker.connect();

    for _ in 0..3 {
        let damaged = client.fetch("t", 0, 10);
        assert_eq!(damaged.code, ErrorCode::CorruptMessage.code());
    }

    let next = records_of(client.fetch("t", 0, 11).records);
    assert_eq!(next.first().map(|(offset, _)| *offset), Some(11));
    // Stop the broker, so that its log is complete.
    assert_eq!(broker.stop().0, Some(0));
    let log = fs::read_to_string(data_dir.with_extension("log")).expect("it logged");
    let lines: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("damaged"))
        .collect();
    let [line] = lines[..] else {
        panic!("not logged once: {log}");
    };
    for words in ["first=10", "last=10", "seek_to=11"] {
        assert!(line.contains(words), "no {words}: {line}");
    }
}

#[test]
fn a_lost_write_group_is_reported_with_its_partition_and_offsets() {
    let scratch = Scratch::new("inspect-lost");
    let data_dir = scratch.path("data");
    start_with_records(&data_dir).kill();
    let (location, next) = (
        ValueLocation::of(&data_dir, 10),
        ValueLocation::of(&data_dir, 11),
    );
    // Corrupt the checksum of the header and table, which invalidates the whole write group.
    location.flip_bit(location.group + 60);

    let (code, json) = json_of(&data_dir);

    assert_eq!(code, Some(1), "{json}");
    let shard = shard_of(&json, "t-0");
    let damage = shard["damage"].as_array().expect("damage");
    let [damage] = &damage[..] else {
        panic!("one damage: {json}");
    };
    assert_eq!(json["damages"], 1, "{json}");
    let missed = serde_json::json!([{ "partition": "t-0", "from": 10, "until": 11 }]);
    assert_eq!(damage["streams"], missed, "{json}");
    assert_eq!(damage["first_group"], damage["last_group"], "{json}");
    // The loss is detected at the next write group.
    assert_eq!(damage["file"].as_u64(), Some(next.file), "{json}");
    assert_eq!(damage["at"].as_u64(), Some(next.group as u64), "{json}");
    assert_eq!(bad_groups(shard), [(location.file, location.group as u64)]);
    assert_eq!(stream(&json, "t-0")["end"], 20);
    let text = inspect(&data_dir, &[]).output().expect("spawn failed");
    let text = String::from_utf8_lossy(&text.stdout).into_owned();
    for words in [
        "DAMAGE: groups ",
        &format!("in {:08}.journal at {}", next.file, next.group),
        "t-0 misses offsets 10 to 10",
    ] {
        assert!(text.contains(words), "no {words:?}: {text}");
    }
}

#[test]
fn a_missing_segment_file_is_reported_with_the_offsets_it_held() {
    let scratch = Scratch::new("inspect-gone");
    let data_dir = scratch.path("data");
    let flags = ["--cores", "1", "--shards", "1", "--allow-buffered"];
    let broker = Broker::start(&data_dir, &flags);
    let mut client = broker.connect();
    client.create_topic("t", 1);
    // Two segments of 128 MiB, and some of a third.
    let (batch, count) = (batch_of(&[&[0x5E; 1_000_000]]), 290);
    for at in 0..count {
        assert_eq!(client.produce("t", 0, Some(batch.clone())), (0, at));
    }
    assert_eq!(broker.stop().0, Some(0));
    let (code, json) = json_of(&data_dir);
    assert_eq!(code, Some(0), "{json}");
    let second = &json["shards"][0]["segments"][1];
    let number = second["file"].as_u64().expect("a second segment");
    let name = format!("{number:08}.journal");
    let mut directories = fs::read_dir(&data_dir).expect("it is there");
    let file = directories.find_map(|entry| {
        let path = entry.expect("readable").path().join(&name);
        path.exists().then_some(path)
    });
    fs::remove_file(file.expect("some shard has it")).expect("it can be removed");

    let (code, json) = json_of(&data_dir);

    assert_eq!(code, Some(1), "{json}");
    assert_eq!(json["damages"], 1, "{json}");
    let damage = &json["shards"][0]["damage"][0];
    assert_eq!(damage["gone"], true, "{json}");
    assert_eq!(damage["file"], number, "{json}");
    assert_eq!(damage["first_group"], second["first_group"], "{json}");
    let missed = damage["streams"].as_array().expect("streams");
    let [missed] = &missed[..] else {
        panic!("one stream: {json}");
    };
    let (from, until) = (missed["from"].as_i64(), missed["until"].as_i64());
    let (from, until) = (from.expect("an offset"), until.expect("an offset"));
    assert_eq!(missed["partition"], "t-0", "{json}");
    assert!(0 < from && from + 100 < until && until < count, "{json}");
    let text = inspect(&data_dir, &[]).output().expect("spawn failed");
    let text = String::from_utf8_lossy(&text.stdout).into_owned();
    for words in [
        &format!("DAMAGE: {name} is gone, with groups "),
        &format!("t-0 misses offsets {from} to {}", until - 1),
    ] {
        assert!(text.contains(words), "no {words:?}: {text}");
    }
}

#[test]
fn a_locked_or_invalid_data_directory_is_rejected() {
    let scratch = Scratch::new("inspect-use");
    let data_dir = scratch.path("data");
    let broker = start_with_records(&data_dir);

    let (code, printed) = run_failing(inspect(&data_dir, &[]));
    assert_eq!(code, Some(73));
    assert!(printed.contains("in use by a broker"), "{printed}");

    assert_eq!(broker.stop().0, Some(0));
    let (code, printed) = run_failing(inspect(&scratch.path("nothing"), &[]));
    assert_eq!(code, Some(73));
    assert!(printed.contains("not a data directory"), "{printed}");
}

#[test]
fn a_command_exits_silently_on_a_broken_pipe() {
    let scratch = Scratch::new("inspect-pipe");
    let mut shell = Command::new("sh");
    let line = "\"$0\" completions bash | head -n 1";
    shell.args(["-c", line, env!("CARGO_BIN_EXE_thalweg")]);
    let output = shell
        .current_dir(scratch.path(""))
        .output()
        .expect("a shell");

    assert!(output.status.success());
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.is_empty(), "{printed}");
}
