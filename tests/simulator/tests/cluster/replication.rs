//! Tests of a leader's responses while its followers are down, and of follower catch-up speed.

use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use simulator::broker::configs::{self, SET, edit_of};
use simulator::broker::{batch_of, create_topic_request, fetch_of, name, produce_of, values_in};
use thalweg_base::scale::scale_down;
use thalweg_base::{NodeId, Span};
use thalweg_replication::{FOLLOWER_RATE, LEADER_RATE};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::DeleteRecordsRequest;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

/// Commits two records with `min.insync.replicas=3`, kills node 2 and restarts the others. Returns
/// the error code, high watermark and record count of a fetch.
fn fetch_after_a_restart_below_the_minimum(end: fn(&mut Cluster, usize)) -> (i16, i64, usize) {
    let mut cluster = Cluster::formed(801);
    let topic = create_topic_request(TOPIC, 1, &[("min.insync.replicas", "3")]);
    assert_eq!(cluster.call(0, &topic, 7).topics[0].error_code, 0);
    cluster.produce("one");
    cluster.produce("two");
    cluster.advance(Span::millis(200));
    cluster.kill(2);
    cluster.until_fenced(2);

    (0..2).for_each(|node| end(&mut cluster, node));
    cluster.until("both have ended", |it| !it.is_up(0) && !it.is_up(1));
    (0..2).for_each(|node| cluster.boot(node));
    // The election waits 5 s for node 2, which is eligible.
    cluster.advance(Span::seconds(10));

    let leader = cluster.leader(0, TOPIC, 0).expect("it has a leader");
    let response = cluster.call(leader, &fetch_of(&[(TOPIC, 0, 0)], 100, 1), 11);
    let data = &response.responses[0].partitions[0];
    let count = values_in(data.records.as_ref()).len();
    (data.error_code, data.high_watermark, count)
}

#[test]
fn the_high_watermark_survives_a_clean_restart() {
    assert_eq!(
        fetch_after_a_restart_below_the_minimum(Cluster::stop),
        (0, 2, 2)
    );
}

#[test]
fn after_a_crash_a_fetch_gets_a_retriable_error_until_the_high_watermark_is_known() {
    let not_available = ErrorCode::OffsetNotAvailable.code();

    let fetched = fetch_after_a_restart_below_the_minimum(Cluster::kill);

    assert_eq!(fetched, (not_available, -1, 0));
}

#[test]
fn a_node_that_stops_while_it_starts_saves_no_high_watermark() {
    let fetched = fetch_after_a_restart_below_the_minimum(|cluster, node| {
        (0..2).for_each(|node| cluster.kill(node));
        cluster.boot(node);
        // Without a majority it cannot register, and so does not open its partitions.
        cluster.advance(Span::millis(500));
        cluster.stop(node);
        cluster.until("it has ended", |it| !it.is_up(node));
    });

    assert_eq!(fetched, (ErrorCode::OffsetNotAvailable.code(), -1, 0));
}

#[test]
fn a_repeated_deletion_of_records_is_not_confirmed_by_the_leader_alone() {
    let (mut cluster, leader) = with_topic(802);
    cluster.produce("one");
    let partition = DeleteRecordsPartition::default().with_offset(1);
    let topic = DeleteRecordsTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(100);
    let delete = |it: &mut Cluster| it.call(leader, &request, 2).topics[0].partitions[0].error_code;

    cluster.isolate(leader);
    let codes = [delete(&mut cluster), delete(&mut cluster)];
    cluster.net.heal();
    cluster.advance(Span::millis(100));

    assert_eq!(codes, [ErrorCode::RequestTimedOut.code(); 2]);
    assert_eq!(delete(&mut cluster), 0);
}

#[test]
fn a_leader_that_reaches_the_controller_but_no_follower_lets_one_of_them_lead() {
    let mut cluster = Cluster::down_of(803, &[1; 5]);
    (0..5).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let controller = cluster.controller_node();
    let replicas = [1, 2, 3].map(|step| (controller + step) % 5);
    let brokers = replicas.map(|node| NodeId(node as u16).broker_id().into());
    let mut topic = create_topic_request(TOPIC, -1, &[]);
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(brokers.to_vec());
    topic.topics[0].assignments = vec![assignment];
    assert_eq!(cluster.call(0, &topic, 7).topics[0].error_code, 0);

    cluster.net.cut(replicas[0], replicas[1]);
    cluster.net.cut(replicas[0], replicas[2]);

    cluster.until("a follower takes a record", |cluster| {
        let leader = cluster.leader(controller, TOPIC, 0).expect("it has one");
        leader != replicas[0] && cluster.produce_within(Span::seconds(1), leader, "one") == Some(0)
    });
}

/// Measures how long a follower takes to catch up 4 MB, with the throttle `key` if given.
fn catch_up_time(key: Option<&str>) -> Span {
    scale_down(Some(false));
    let (mut cluster, leader) = with_topic(804);
    if let Some(key) = key {
        let edit = edit_of(configs::BROKER, "", &[(key, SET, Some("1000000"))]);
        assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);
        let list = key.replace(".rate", ".replicas");
        let edit = edit_of(configs::TOPIC, TOPIC, &[(&list, SET, Some("*"))]);
        assert_eq!(cluster.call(0, &edit, 1).responses[0].error_code, 0);
    }
    let follower = (leader + 1) % NODES;
    cluster.kill(follower);
    (0..40).for_each(|_| cluster.produce(&"x".repeat(100_000)));

    let began = cluster.net.now();
    cluster.boot(follower);
    cluster.until_healthy();
    scale_down(None);
    cluster.net.now().since(began)
}

#[test]
fn a_follower_catches_up_at_the_throttled_rate() {
    assert!(catch_up_time(None) < Span::seconds(2));
    for key in [LEADER_RATE, FOLLOWER_RATE] {
        let time = catch_up_time(Some(key));
        assert!(
            (Span::seconds(3)..Span::seconds(6)).contains(&time),
            "{key}: {time:?}"
        );
    }
}

/// The other follower moves the high watermark on before the distant one has confirmed it.
#[test]
fn a_distant_follower_rejoins_the_isr_while_producers_never_pause() {
    let (mut cluster, leader) = with_topic(807);
    let distant = (leader + 1) % NODES;
    cluster.kill(distant);
    let speed = LinkSpeed {
        delay: Span::millis(20),
        ..LinkSpeed::default()
    };
    cluster.net.set_link(leader, distant, speed);
    cluster.produce("without it");
    let socket = cluster.net.world(leader).connect().expect("it is up");
    let place = cluster.place(TOPIC, 0).set.expect("it is replicated");

    cluster.boot(distant);
    let has_rejoined = (0..1_000).any(|_| {
        let request = produce_of(TOPIC, 0, 0, batch_of(b"more"));
        cluster.send_on((leader, socket), &request, 9);
        cluster.advance(Span::millis(4));
        let set = cluster.metadata(leader).and_then(|it| it.set(place));
        set.is_some_and(|set| set.has_full_isr())
    });

    assert!(has_rejoined, "still outside the ISR after four seconds");
}
