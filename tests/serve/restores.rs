//! Tests the manual's steps for a node whose directories are from different times, or are named in
//! another order.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::{Broker, Scratch, batch_of, run_failing, serve};

const FLAGS: &[&str] = &["--dev", "--cores", "2", "--shards", "2"];

/// Runs `cluster recover` with the flag `mode`, and returns its report.
fn recover(mode: &str, directory: &Path, flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["cluster", "recover", mode, "--data-dir"]);
    let output = command.arg(directory).args(flags).output();
    let output = output.expect("spawn failed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("it is text")
}

#[test]
fn an_older_shard_0_starts_only_after_its_metadata_is_accepted() {
    let scratch = Scratch::new("serve-accept");
    let (data, backup) = (scratch.path("data"), scratch.path("backup"));
    let broker = Broker::start(&data, FLAGS);
    broker
        .connect()
        .create_topic_with("t", 2, &[("shard.count", "2")]);
    assert_eq!(broker.stop().0, Some(0));
    let mut copy = Command::new("cp");
    let copied = copy
        .arg("-a")
        .args([&data.join("shard-0"), &backup])
        .status();
    assert!(copied.expect("spawn failed").success());
    let broker = Broker::start(&data, FLAGS);
    let mut client = broker.connect();
    let (earlier_producer, _) = client.init_producer();
    for partition in 0..2 {
        let written = client.produce("t", partition, Some(batch_of(&[b"late"])));
        assert_eq!(written, (0, 0));
    }
    assert_eq!(broker.stop().0, Some(0));
    fs::remove_dir_all(data.join("shard-0")).expect("it exists");
    fs::rename(&backup, data.join("shard-0")).expect("it exists");

    let report = recover("--accept-metadata", &data, &[]);
    assert!(report.contains("Nothing was changed"), "{report}");
    let (code, printed) = run_failing(serve(&data, FLAGS));
    assert_eq!(code, Some(74), "{printed}");
    assert!(printed.contains("--accept-metadata"), "{printed}");
    recover("--accept-metadata", &data, &["--execute"]);

    let broker = Broker::start(&data, FLAGS);
    let mut client = broker.connect();
    let kept = [0, 1].map(|partition| client.read_all("t", partition).len());
    assert_eq!(kept.iter().sum::<usize>(), 1, "shard 1 keeps its record");
    assert_ne!(client.init_producer().0, earlier_producer);
}

#[test]
fn directories_in_another_order_do_not_start_a_new_node() {
    let scratch = Scratch::new("serve-swapped");
    let (first, second) = (scratch.path("first"), scratch.path("second"));
    let list = |one: &Path, other: &Path| format!("{},{}", one.display(), other.display());
    let command = serve(Path::new(&list(&first, &second)), FLAGS);
    assert_eq!(Broker::start_command(&first, command).stop().0, Some(0));

    let (code, printed) = run_failing(serve(Path::new(&list(&second, &first)), FLAGS));

    assert_ne!(code, Some(0));
    assert!(printed.contains("name that directory first"), "{printed}");
}

#[test]
fn the_dry_run_for_a_replaced_disk_names_the_partitions_that_a_single_node_loses() {
    let scratch = Scratch::new("serve-replaced-disk");
    let data = scratch.path("data");
    let broker = Broker::start(&data, FLAGS);
    broker
        .connect()
        .create_topic_with("t", 2, &[("shard.count", "2")]);
    let find = thalweg_wire::messages::FindCoordinatorRequest::default().with_key_type(1);
    broker.connect().call(&find.with_key("tx".into()), 2);
    assert_eq!(broker.stop().0, Some(0));
    fs::remove_dir_all(data.join("shard-1")).expect("it exists");

    let report = recover("--replaced-disk", &data, &[]);

    assert_eq!(report.matches(" t-").count(), 1, "{report}");
    assert!(!report.contains("other nodes"), "{report}");
    assert!(report.contains("shows as Hanging"), "{report}");
    assert!(!data.join("shard-1").exists());
}
