//! Tests that time-based retention spares newly appended records with old timestamps, as when last
//! month's data is copied and consumed shortly afterwards.

use std::time::{Duration, Instant};

use thalweg::wire::batch::BatchBuilder;

use crate::support::client::now;
use crate::support::{Broker, Scratch, wait_for};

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
