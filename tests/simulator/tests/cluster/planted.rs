//! Short scenarios whose outcome changes when a specific bug is planted.

use std::fmt::Debug;

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES, Reply};
use simulator::broker::{
    batch_of, create_topic_request, fetch_of, name, produce_of, text, values_in,
};
pub use simulator::cluster::planted::*;
use thalweg_base::plant::plant;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::Recovery;
use thalweg_journal::StreamId;
use thalweg_runtime::sim::{DiskFaults, SimDisk};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::*;

/// Asserts that `scenario` returns `outcomes[0]` normally, and `outcomes[1]` with `bug` planted.
#[track_caller]
pub fn check<T: PartialEq + Debug>(bug: &'static str, outcomes: [T; 2], scenario: impl Fn() -> T) {
    let [right, wrong] = outcomes;
    let planted = plant(bug);
    assert_eq!(scenario(), wrong, "with the bug: {bug}");
    drop(planted);
    assert_eq!(scenario(), right, "without the bug: {bug}");
}

/// Builds an idempotent producer's Produce request with the sequence `number`.
pub fn numbered(number: i32) -> ProduceRequest {
    let value = number.to_string();
    let batch = BatchBuilder::new().producer(9, 0, number);
    let batch = batch.value(1_760_000_000_000, value.as_bytes()).build();
    produce_of(TOPIC, 0, -1, batch)
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| text.to_string()).collect()
}

#[test]
fn a_topic_creation_is_not_acknowledged_before_a_majority_has_it() {
    let mut cluster = Cluster::formed(401);
    let leader = cluster.controller_node();

    cluster.isolate(leader);
    let request = create_topic_request("known-to-one", 1, &[]);
    let response = cluster.call_within(Span::seconds(8), leader, &request, 7);

    assert!(response.is_none_or(|response| response.topics[0].error_code != 0));
}

/// Two disks are rolled back, and the third loses only its metadata.
#[test]
fn a_disk_keeps_records_that_the_metadata_does_not_know_yet() {
    let (mut cluster, _) = with_topic(406);
    cluster.advance(Span::seconds(1));
    let former = [0, 1].map(|node| cluster.snapshot_disk(node));
    let topic = cluster.topic_led_by(2);
    let stream = cluster.place(&topic, 0).stream;
    assert_eq!(cluster.append(2, &topic, "one"), 0);
    cluster.advance(Span::seconds(1));

    (0..NODES).for_each(|node| cluster.kill(node));
    for (node, disk) in former.into_iter().enumerate() {
        *cluster.net.world(node).disk(ShardId::ZERO) = disk;
    }
    let disk = cluster.net.world(2).disk(ShardId::ZERO);
    assert!(disk.rot_page_of(b"\"cluster_id\"", 20));
    cluster.may_exit.push(2);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.advance(Span::seconds(8));

    assert_eq!(cluster.texts_on_disk(2, stream), ["one"]);
}

/// Two nodes are lost permanently. Shard 1 of the third has records of a topic that is missing from
/// the metadata on its shard 0.
#[test]
fn a_cluster_recovers_from_a_node_whose_records_are_ahead_of_its_metadata() {
    let mut cluster = Cluster::start_with(432, 2);
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    cluster.produce("one");
    cluster.advance(Span::seconds(1));
    let behind = cluster.snapshot_disk(0);
    let forgotten = topic_with_records(&mut cluster, "forgotten");
    let metadata = cluster.metadata(0).expect("it is up");
    let (from, to) = (metadata.cluster_id().to_owned(), "another".to_owned());

    (0..NODES).for_each(|node| cluster.kill(node));
    *cluster.net.world(0).disk(ShardId::ZERO) = behind;
    for node in 1..NODES {
        cluster.wipe(node);
        *cluster.net.world(node).disk(ShardId(1)) = SimDisk::new(1, DiskFaults::NONE);
    }
    cluster.recovery = Some((
        0,
        Recovery {
            from,
            to,
            ..Recovery::default()
        },
    ));
    cluster.may_exit.push(0);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until("the cluster is healthy or node 0 exits", |cluster| {
        cluster.is_healthy() || !cluster.is_up(0)
    });
    assert!(cluster.is_up(0));

    let newest = topic_with_records(&mut cluster, "newest");
    assert!(newest.iter().min() > forgotten.iter().max(), "{newest:?}");
    // Restart, to read back what the recovery wrote.
    cluster.kill(0);
    cluster.boot(0);
    cluster.until_healthy();
    let leader = cluster.leader(0, TOPIC, 0).expect("it is led");
    let read = cluster.call(leader, &fetch_of(&[(TOPIC, 0, 0)], 1_000, 1), 11);
    let values = values_in(read.responses[0].partitions[0].records.as_ref());
    assert_eq!(values, [b"one"]);
}

/// Creates a topic on all shards with one record per partition, and returns its streams.
fn topic_with_records(cluster: &mut Cluster, topic: &str) -> Vec<StreamId> {
    cluster.create_topic(0, topic, 6);
    let write = |partition: u32| {
        let leader = cluster.set_of(topic, partition).leader.expect("it is led");
        let request = produce_of(topic, partition as i32, -1, batch_of(b"first"));
        let response = cluster.call(usize::from(leader.0), &request, 9);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!((part.error_code, part.base_offset), (0, 0));
        cluster.place(topic, partition).stream
    };
    (0..6).map(write).collect()
}

/// A follower learns the high watermark only after the records are committed.
#[test]
fn a_follower_does_not_truncate_to_its_high_watermark_on_a_leader_change() {
    let (mut cluster, first) = with_topic(402);
    let stream = cluster.place(TOPIC, 0).stream;
    cluster.produce("one");
    cluster.advance(Span::seconds(1));
    cluster.produce("two");

    cluster.kill(first);
    let others = [(first + 1) % NODES, (first + 2) % NODES];
    let mut next = first;
    cluster.poll_until("the last one knows who leads next", |cluster| {
        let leaders = others.map(|node| cluster.leader(node, TOPIC, 0));
        next = leaders[0].unwrap_or(first);
        next != first && leaders[0] == leaders[1]
    });
    cluster.kill(next);
    cluster.boot(first);
    cluster.produce("three");
    cluster.boot(next);
    cluster.until_healthy();

    // The retry after the preferred replica's return may repeat the last record.
    let mut stored = cluster.texts_on_disk(next, stream);
    stored.dedup();
    assert_eq!(stored, texts(&["one", "two", "three"]));
}

#[test]
fn an_out_of_sync_replica_is_not_elected_even_if_it_is_the_only_one_running() {
    let mut cluster = Cluster::formed(403);
    cluster.create_on("t", &[0, 1], "1");
    let stream = cluster.place("t", 0).stream;
    assert_eq!(cluster.append(0, "t", "one"), 0);
    cluster.kill(1);
    assert_eq!(cluster.append(0, "t", "two"), 0);

    cluster.kill(0);
    cluster.boot(1);
    cluster.advance(Span::seconds(4));
    cluster.boot(0);
    cluster.until_healthy();

    assert_eq!(cluster.texts_on_disk(0, stream), texts(&["one", "two"]));
}

#[test]
fn a_leader_that_was_replaced_acknowledges_nothing_that_the_next_one_lacks() {
    let (mut cluster, _) = with_topic(404);
    let old = (cluster.controller_node() + 1) % NODES;
    let topic = cluster.topic_led_by(old);
    let stream = cluster.place(&topic, 0).stream;
    cluster.until_healthy();

    cluster.unplug(old);
    let request = produce_of(&topic, 0, -1, batch_of(b"one"));
    let sent = cluster.send_request(old, &request, 9).expect("it is up");
    let other = (old + 1) % NODES;
    cluster.until("another leads", |cluster| {
        let leader = cluster.leader(other, &topic, 0);
        leader.is_some_and(|leader| leader != old)
    });
    cluster.net.heal();
    cluster.until_healthy();

    let Reply::Received(reply) = cluster.reply::<ProduceRequest>(sent) else {
        panic!("no answer");
    };
    assert_eq!(cluster.texts_on_disk(old, stream), texts(&[]));
    assert_eq!(code_of(&reply), ErrorCode::NotLeaderOrFollower);
}

/// The paused leader does not know yet that it was replaced. The wrong error is fatal to some
/// clients.
#[test]
fn a_paused_leader_does_not_validate_sequences_against_stale_producer_state() {
    let (mut cluster, old) = with_topic(415);
    let other = (old + 1) % NODES;
    assert_eq!(
        code_of(&cluster.call(old, &numbered(0), 9)),
        ErrorCode::None
    );
    cluster.net.world(old).pause(Span::seconds(4));
    cluster.until("another leads", |cluster| {
        let leader = cluster.leader(other, TOPIC, 0);
        leader.is_some_and(|leader| leader != old)
    });
    let next = cluster.leader(other, TOPIC, 0).expect("it is led");
    assert_eq!(
        code_of(&cluster.call(next, &numbered(1), 9)),
        ErrorCode::None
    );

    // A sequence gap gets a fatal error only when the same batch is retried.
    assert_eq!(
        cluster.pipeline(old, [2, 2].map(numbered))[1],
        ErrorCode::NotLeaderOrFollower
    );
}

#[test]
fn a_retry_of_a_truncated_batch_is_appended_again() {
    let outcomes = [texts(&["0", "x", "1"]), texts(&["0", "x"])];
    check("producer state not taken back", outcomes, || {
        let (mut cluster, leader) = with_topic(405);
        let stream = cluster.place(TOPIC, 0).stream;
        assert_eq!(
            code_of(&cluster.call(leader, &numbered(0), 9)),
            ErrorCode::None
        );

        cluster.unplug(leader);
        assert_ne!(
            code_of(&cluster.call(leader, &numbered(1), 9)),
            ErrorCode::None
        );
        cluster.net.heal();
        cluster.until("the first leads again", |cluster| {
            cluster.is_healthy() && cluster.leader(leader, TOPIC, 0) == Some(leader)
        });
        // This record takes the offset of the truncated batch.
        assert_eq!(cluster.append(leader, TOPIC, "x"), 0);
        assert_eq!(
            code_of(&cluster.call(leader, &numbered(1), 9)),
            ErrorCode::None
        );

        cluster.texts_on_disk(leader, stream)
    });
}

#[test]
fn a_record_is_acknowledged_when_followers_have_flushed_it_not_when_it_is_sent() {
    check("sent counts as flushed", [None, Some(0)], || {
        let (mut cluster, leader) = with_topic(412);
        let hangs = DiskFaults {
            latency_max: Span::seconds(1_000_000),
            ..DiskFaults::NONE
        };
        for node in (0..NODES).filter(|node| *node != leader) {
            let disk = cluster.net.world(node).disk(ShardId::ZERO);
            disk.set_faults(hangs);
        }

        cluster.produce_within(Span::seconds(1), leader, "one")
    });
}

#[test]
fn a_replaced_leader_truncates_what_the_new_leader_lacks() {
    let outcomes = [texts(&["one", "two"]), texts(&["one", "lost"])];
    let bug = "no truncation + an offset names its record";
    check(bug, outcomes, || {
        let (mut cluster, old) = with_topic(413);
        let stream = cluster.place(TOPIC, 0).stream;
        cluster.produce("one");
        cluster.advance(Span::seconds(1));

        cluster.unplug(old);
        let acks_one = produce_of(TOPIC, 0, 1, batch_of(b"lost"));
        cluster.call(old, &acks_one, 9);
        cluster.until("another leads", |cluster| {
            let leader = cluster.leader((old + 1) % NODES, TOPIC, 0);
            leader.is_some_and(|leader| leader != old)
        });
        let next = cluster
            .leader((old + 1) % NODES, TOPIC, 0)
            .expect("it is led");
        assert_eq!(cluster.append(next, TOPIC, "two"), 0);
        cluster.net.heal();
        cluster.until_healthy();

        cluster.texts_on_disk(old, stream)
    });
}

/// The topic has `min.insync.replicas=1`.
#[test]
fn a_leader_shrinks_its_isr_only_with_the_quorums_approval() {
    check(
        "ISR shrinks early + committed records truncated",
        [ErrorCode::NotLeaderOrFollower, ErrorCode::None],
        || {
            let mut cluster = Cluster::formed(414);
            cluster.create_on("t", &[0, 1], "1");

            cluster.unplug(0);

            ErrorCode::from_i16(cluster.append(0, "t", "one")).expect("a known code")
        },
    );
}

fn offset_of(response: &OffsetFetchResponse) -> Result<i64, ErrorCode> {
    let part = response.topics.first().map(|topic| &topic.partitions[0]);
    let code = response
        .error_code
        .max(part.map_or(0, |part| part.error_code));
    match ErrorCode::from_i16(code) {
        Some(ErrorCode::None) => Ok(part.map_or(-1, |part| part.committed_offset)),
        code => Err(code.expect("a known code")),
    }
}

fn fetch_offset() -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name(TOPIC))
        .with_partition_indexes(vec![0]);
    OffsetFetchRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(Some(vec![topic]))
}

#[test]
fn a_coordinator_serves_no_offsets_before_it_has_loaded() {
    check(
        "coordinator answers before it has loaded",
        [Some(7), Some(-1)],
        || {
            let (mut cluster, _) = with_topic(408);
            let first = cluster.coordinator_of_g();
            cluster.commit_offset(&[first], 7);

            cluster.kill(first);
            let others = [(first + 1) % NODES, (first + 2) % NODES];
            let mut found = None;
            cluster.poll_until("another answers", |cluster| {
                found = others.into_iter().find_map(|node| {
                    let response = cluster.call(node, &fetch_offset(), 5);
                    offset_of(&response).ok()
                });
                found.is_some()
            });

            found
        },
    );
}

/// The isolated coordinator does not know that it was replaced.
#[test]
fn an_isolated_coordinator_returns_not_coordinator() {
    let (mut cluster, _) = with_topic(409);
    let first = cluster.coordinator_of_g();
    cluster.commit_offset(&[first], 1);

    cluster.isolate(first);
    let others = [(first + 1) % NODES, (first + 2) % NODES];
    cluster.commit_offset(&others, 2);
    let response = cluster.call(first, &fetch_offset(), 5);

    assert_eq!(offset_of(&response), Err(ErrorCode::NotCoordinator));
}

/// The followers' clocks are ahead of the leader's.
#[test]
fn a_follower_deletes_nothing_that_its_leader_retains() {
    let mut cluster = Cluster::formed(410);
    let created = cluster.create(&create_topic_request("t", 1, &[("retention.ms", "5000")]));
    assert_eq!(created, Ok(3));
    let leader = cluster.set_of("t", 0).leader.expect("it is led");
    let leader = usize::from(leader.0);
    cluster.net.world(leader).jump_wall_clock(-3_600_000);
    assert_eq!(cluster.append(leader, "t", "one"), 0);

    cluster.advance(Span::seconds(20));

    let stream = cluster.place("t", 0).stream;
    let counts = [0, 1, 2].map(|step| {
        let node = (leader + step) % NODES;
        cluster.values_on_disk(node, stream).len()
    });
    assert_eq!(counts, [1; NODES]);
}

#[test]
fn a_node_that_was_away_keeps_nothing_of_a_topic_that_was_deleted() {
    let (mut cluster, _) = with_topic(411);
    cluster.produce("one");
    let stream = cluster.place(TOPIC, 0).stream;

    cluster.delete_without_node_2(TOPIC);

    assert_eq!(cluster.texts_on_disk(2, stream), texts(&[]));
}

/// The node's stored metadata names it as leader, but another node may lead by now.
#[test]
fn a_node_that_has_just_started_leads_nothing_before_it_is_registered() {
    let mut cluster = Cluster::formed(431);
    cluster.create_topic(0, TOPIC, 1);
    let leader = cluster.set_of(TOPIC, 0).leader.expect("it is led");
    let leader = usize::from(leader.0);
    let place = cluster.place(TOPIC, 0);
    cluster.kill(leader);
    cluster.boot(leader);
    cluster.poll_until("it knows what it led", |cluster| {
        cluster.leader(leader, TOPIC, 0) == Some(leader)
    });

    let machine = cluster.net.world(leader).machine(ShardId::ZERO);
    let metadata = machine.expect("it is up").parts().metadata;
    assert!(!metadata.is_led_here(place));
}
