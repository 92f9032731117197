//! Tests of the comparison of replicas.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::clients::Committer;
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::produce_of;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_wire::batch::BatchBuilder;

/// Runs `check` and returns its panic message, if it panics.
pub fn panic_message(check: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(check)).err()?;
    panic.downcast_ref::<String>().cloned()
}

/// Returns a cluster whose isolated leader appended a producer's second batch and then truncated
/// it.
fn after_a_truncation() -> Cluster {
    let (mut cluster, leader) = with_topic(401);
    let send = |cluster: &mut Cluster, sequence: i32| {
        let batch = BatchBuilder::new().producer(7, 0, sequence);
        let batch = batch.value(1_760_000_000_000, b"a value").build();
        let response = cluster.call(leader, &produce_of(TOPIC, 0, 1, batch), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    };
    send(&mut cluster, 0);
    cluster.advance(Span::millis(100));
    cluster.isolate(leader);
    send(&mut cluster, 1);
    cluster.until("another leads", |cluster| {
        let known = cluster.leader((leader + 1) % NODES, TOPIC, 0);
        known.is_some_and(|known| known != leader)
    });
    cluster.net.heal();
    cluster.until_healthy();
    cluster
}

#[test]
fn the_check_detects_producer_state_of_a_truncated_batch() {
    let mut correct = after_a_truncation();
    correct.check_producers(TOPIC);
    correct.check_replicas();

    let _planted = plant("producer state not taken back");
    let mut cluster = after_a_truncation();

    let meanwhile = panic_message(|| cluster.check_producers(TOPIC));
    let at_last = panic_message(|| cluster.check_replicas());
    for found in [meanwhile, at_last] {
        let found = found.expect("it is noticed");
        assert!(found.contains("other producer state"), "{found}");
    }
}

#[test]
fn the_check_notices_a_disk_that_lacks_a_committed_offset() {
    let (mut cluster, _) = with_topic(402);
    let random = Random::with_seed(402);
    let mut committer = Committer::new(TOPIC, "a-group", random);
    committer.commit_up_to(&mut cluster, 1);
    cluster.check_replicas();
    let before = cluster.snapshot_disk(2);
    committer.commit_up_to(&mut cluster, 2);
    cluster.check_replicas();

    let disk = cluster.net.world(2).disk(ShardId::ZERO);
    assert!(disk.in_flight().is_empty());
    *disk = before;

    let found = panic_message(|| cluster.check_replicas()).expect("it is noticed");
    let expected = format!("other records: {OFFSETS_TOPIC}");
    assert!(found.contains(&expected), "{found}");
}
