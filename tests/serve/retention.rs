//! Tests that time-based retention spares newly appended records with old timestamps, as when last
//! month's data is copied and consumed shortly afterwards, and that an absent key never deletes.

use std::process::Command;
use std::time::{Duration, Instant};

use thalweg_wire::batch::BatchBuilder;

use crate::support::client::now;
use crate::support::{Broker, Scratch, run_failing, serve, wait_for};

#[test]
fn old_records_that_are_copied_stay_for_the_interval_and_a_reader_gets_them() {
    const MONTH_MS: i64 = 30 * 86_400_000;
    const INTERVAL: Duration = Duration::from_secs(3);
    let scratch = Scratch::new("serve-retention");
    let interval = "log.retention.check.interval.ms=3000";
    let flags = ["--cores", "1", "--allow-buffered", "--override", interval];
    let broker = Broker::start(&scratch.path("data"), &flags);
    let mut client = broker.connect();
    client.create_topic("copied", 1);
    let old = BatchBuilder::new().value(now() - MONTH_MS, b"of last month");

    let started = Instant::now();
    assert_eq!(client.produce("copied", 0, Some(old.build())), (0, 0));
    let mut read = 0;
    wait_for("the deletion", || {
        read += usize::from(client.fetch("copied", 0, 0).code == 0);
        (client.list_offset("copied", 0, -2) == (0, 1)).then_some(())
    });

    let stayed = started.elapsed();
    assert!(stayed >= INTERVAL, "deleted after {stayed:?}");
    assert!(read > 0, "nobody could read it");
}

fn run(broker: &Broker, command: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_thalweg"))
        .args(command.split(' '))
        .arg(format!("--bootstrap-server={}", broker.address))
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_start_without_a_default_that_keeps_records_is_refused_until_the_key_is_given() {
    let compacted = "topic create t --config cleanup.policy=compact";
    let in_group = "consume t --group g --from-beginning --until-end";
    for (former, commands, accepting) in [
        (
            "log.retention.hours=-1",
            &["topic create t"][..],
            "log.retention.ms=604800000",
        ),
        (
            "log.cleanup.policy=compact",
            &["topic create t"],
            "log.cleanup.policy=delete",
        ),
        (
            "log.cleaner.min.compaction.lag.ms=1h",
            &[compacted],
            "log.cleaner.min.compaction.lag.ms=0",
        ),
        (
            "offsets.retention.minutes=99999",
            &["topic create t", in_group],
            "offsets.retention.minutes=10080",
        ),
    ] {
        let scratch = Scratch::new("serve-lost-default");
        let data = scratch.path("data");
        let flags = |setting| ["--dev", "--cores", "1", "--override", setting];
        let broker = Broker::start(&data, &flags(former));
        commands.iter().for_each(|it| run(&broker, it));
        broker.kill();

        // A refused start must not forget the key.
        for _ in 0..2 {
            let (code, output) = run_failing(serve(&data, &flags(former)[..3]));
            assert_eq!(code, Some(78), "{output}");
            assert!(output.contains(accepting), "{output}");
        }

        Broker::start(&data, &flags(accepting)).kill();
        Broker::start(&data, &flags(accepting)[..3]).kill();
    }
}

#[test]
fn a_default_that_no_topic_follows_may_be_removed() {
    let scratch = Scratch::new("serve-unused-default");
    let data = scratch.path("data");
    let flags = [
        "--dev",
        "--cores=1",
        "--override=log.retention.hours=-1",
        "--override=log.cleaner.delete.retention.ms=30d",
        "--override=log.cleaner.min.compaction.lag.ms=1h",
    ];
    let broker = Broker::start(&data, &flags);
    run(&broker, "topic create own --config retention.ms=1h");
    run(
        &broker,
        "topic create table --config cleanup.policy=compact --config delete.retention.ms=1h",
    );
    run(
        &broker,
        "config set --all-brokers log.cleaner.min.compaction.lag.ms=1h",
    );
    broker.kill();

    let log = Broker::start(&data, &flags[..2]).log();

    assert_eq!(log.matches("is no longer required").count(), 3, "{log}");
}
