//! Tests of a follower that is far behind when a second node crashes or stops.

use super::Cluster;
use super::clients::{ClientChannel, Committer};
use super::planted::check;
use simulator::broker::{batch_of, create_topic_request, produce_of};
use simulator::cluster::sickness::Sickness;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_cluster::{AUTO_DEMOTE_KEY, MIN_ISR_KEY};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::messages::ProduceRequest;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;

const SLOW: usize = 2;
const DISK_BYTES_PER_SECOND: u64 = 1_000_000;
const RECORD_BYTES: usize = 100_000;
/// With this pause between records, the load is twice what the slow disk writes.
const PAUSE: Span = Span::millis(50);

/// Returns three nodes that demote none by themselves.
fn start(seed: u64) -> Cluster {
    let mut cluster = Cluster::down(seed, 1);
    (cluster.broker_configs).push((AUTO_DEMOTE_KEY, "false".to_owned()));
    // The small windows of other tests would limit the queue of a link by themselves.
    thalweg_base::scale::scale_down(Some(false));
    (0..cluster.nodes).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster
}

fn create(cluster: &mut Cluster, topic: &str, nodes: &[usize], min_isr: &str) {
    let brokers = nodes.iter().map(|it| NodeId(*it as u16).broker_id().into());
    let mut request = create_topic_request(topic, -1, &[(MIN_ISR_KEY, min_isr)]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments =
        vec![CreatableReplicaAssignment::default().with_broker_ids(brokers.collect())];
    assert_eq!(cluster.call(0, &request, 7).topics[0].error_code, 0);
    cluster.until_healthy();
}

fn large_record(topic: &str, acks: i16) -> ProduceRequest {
    produce_of(topic, 0, acks, batch_of(&[b'.'; RECORD_BYTES]))
}

fn slow_down(cluster: &mut Cluster) {
    let sickness = Sickness::NarrowDisk(DISK_BYTES_PER_SECOND);
    cluster.sicken(SLOW, sickness, |_| LinkSpeed::default());
}

/// Demotes the slow node, and lets it fall behind on `busy`, and by less on `quiet`. Then node
/// `crashed` crashes. Returns the seconds until an offset is committed, and until `quiet` and
/// `busy` have their min ISR.
fn recovery_after_crash(load_seconds: u64, crashed: usize) -> [u64; 3] {
    let (mut cluster, survivor) = (start(730 + load_seconds), 1 - crashed);
    create(&mut cluster, "busy", &[0, 1, SLOW], "2");
    create(&mut cluster, "quiet", &[0, SLOW, 1], "2");
    let mut committer = Committer::new("quiet", "group", Random::with_seed(730));
    committer.commit_up_to(&mut cluster, 1);
    let demoted = cluster.balance(0, BalanceRequest::Demote(NodeId(SLOW as u16)));
    assert_eq!(demoted, BalanceResponse::Accepted);
    cluster.advance(Span::seconds(1));
    slow_down(&mut cluster);
    let records = Span::seconds(load_seconds).0 / PAUSE.0;
    for number in 0..records {
        let topic = if number + 10 < records {
            "busy"
        } else {
            "quiet"
        };
        let response = cluster.call(0, &large_record(topic, -1), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        cluster.advance(PAUSE);
    }

    cluster.kill(crashed);
    let (since, acked) = (cluster.net.now(), committer.acked);
    let mut seconds = [None; 3];
    while seconds.contains(&None) {
        committer.step(&mut cluster);
        cluster.advance(Span::millis(10));
        let known = cluster.metadata(survivor).expect("it runs");
        let has_slow_node = |set| known.set(set).is_some_and(|it| it.is_in_sync(NodeId(2)));
        let is_writable = |topic: &str| {
            let mut places = known.topic(topic).expect("it exists").partitions();
            places.all(|it| it.set.is_some_and(has_slow_node))
        };
        let has_committed = committer.acked > acked && is_writable("__consumer_offsets");
        let reached = [has_committed, is_writable("quiet"), is_writable("busy")];
        let now = cluster
            .net
            .now()
            .since(since)
            .0
            .div_ceil(Span::seconds(1).0);
        assert!(now < 60, "{seconds:?}");
        for (time, is_reached) in seconds.iter_mut().zip(reached) {
            *time = time.or(is_reached.then_some(now));
        }
    }
    cluster.boot(crashed);
    cluster.cure(SLOW);
    cluster.balance(survivor, BalanceRequest::Promote(NodeId(SLOW as u16)));
    cluster.until_healthy();
    cluster.advance(Span::seconds(1));
    cluster.check_replicas();
    seconds.map(|it| it.expect("the loop has ended"))
}

#[test]
fn internal_topics_are_writable_within_5_s_of_a_crash_whatever_the_demoted_nodes_backlog() {
    for (load_seconds, crashed) in [(4, 1), (12, 0), (25, 1)] {
        let [internal, quiet, busy] = recovery_after_crash(load_seconds, crashed);

        let seen = format!("after {load_seconds} s of load: {internal}, {quiet} and {busy} s");
        assert!(internal <= 5, "{seen}");
        assert!(quiet <= 6 && quiet <= busy, "{seen}");
    }
}

#[test]
fn a_backlog_that_waits_on_the_link_is_noticed() {
    check("a backlog waits on the link", [true, false], || {
        let [internal, _, _] = recovery_after_crash(12, 1);
        internal <= 5
    });
}

/// Stops a leader that is alone in the ISR, while a producer writes faster than its follower can.
/// Returns whether that follower leads afterwards, with every acknowledged record.
fn follower_takes_over(acks: i16) -> bool {
    let mut cluster = start(731);
    create(&mut cluster, "busy", &[0, SLOW], "1");
    cluster.kill(SLOW);
    cluster.until_fenced(SLOW as u16);
    let mut producer = ClientChannel::new(Random::with_seed(731));
    let mut acked = 0;
    let mut produce = |cluster: &mut Cluster| {
        producer.node = Some(0);
        let state = producer.poll_request(cluster, || large_record("busy", acks), 9);
        state
            .map(|it| acked += usize::from(it.responses[0].partition_responses[0].error_code == 0));
        cluster.advance(Span(PAUSE.0 / 2));
    };
    (0..40).for_each(|_| produce(&mut cluster));
    cluster.boot(SLOW);
    let is_live = |it: &mut Cluster| it.metadata(0).is_some_and(|it| it.is_live(NodeId(2)));
    cluster.until("the follower is back", is_live);
    slow_down(&mut cluster);

    cluster.stop(0);
    while cluster.is_up(0) {
        produce(&mut cluster);
    }

    cluster.advance(Span::seconds(3));
    let stream = cluster.place("busy", 0).stream;
    cluster.leader(1, "busy", 0) == Some(SLOW) && cluster.on_disk(SLOW, stream).len() >= acked
}

#[test]
fn a_stopping_leader_waits_for_its_only_possible_successor() {
    for acks in [1, -1] {
        check("a stop waits for no catch-up", [true, false], || {
            follower_takes_over(acks)
        });
    }
}
