//! Tests log compaction end to end on a real broker.

use std::io::Write;
use std::process::{Command, Stdio};

use super::CORES_2;
use crate::support::{Broker, Scratch, wait_for};

/// Runs a `thalweg` client command, asserts that it succeeds, and returns its stdout.
fn run(broker: &Broker, words: &str, input: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(words.split(' ')).arg("--bootstrap-server");
    let command = command.arg(broker.address.to_string());
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("spawn failed");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(input.as_bytes()).expect("it reads");
    drop(stdin);
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{words}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn a_compacted_topic_comes_to_hold_the_newest_record_of_each_key() {
    let scratch = Scratch::new("serve-compact");
    // `--dev` uses smaller segment files, which are prepared faster.
    let flags = [CORES_2, &["--dev"]].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    run(
        &broker,
        "topic create latest --partitions 1 --config cleanup.policy=compact \
         --config segment.ms=1000 --config min.cleanable.dirty.ratio=0.01",
        "",
    );
    let lines = (0..2_000).map(|number| format!("key{}:{number}\n", number % 7));
    let lines: String = lines.collect();
    run(&broker, "produce latest --key-separator :", &lines);

    let newest: Vec<String> = (1_993..2_000).map(|number| number.to_string()).collect();
    wait_for("the newest records alone", || {
        let read = run(&broker, "consume latest --from-beginning --until-end", "");
        let found: Vec<String> = read.lines().map(str::to_owned).collect();
        (found == newest).then_some(())
    });
    assert_eq!(broker.stop().0, Some(0));
}
