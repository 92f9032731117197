//! Tests of the cluster state that nodes report in metrics and admin responses.

use super::Cluster;
use simulator::broker::{batch_of, create_topic_request, name, produce_of, text};
use thalweg_base::{NodeId, Reading, ReadingValue, ShardId, Span};
use thalweg_cluster::balance::BalanceRequest;
use thalweg_runtime::Machine;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::{DiskReport, FollowerLag};
use thalweg_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use thalweg_wire::messages::{
    DescribeLogDirsRequest, DescribeQuorumRequest, InitProducerIdRequest, ListGroupsRequest,
    ListTransactionsRequest, MetadataRequest, TransactionalId,
};

/// The broker id of node 2, as a metric label.
const THIRD: Option<&str> = Some("2000");

/// Returns a metric's value on each running node. Durations are in nanoseconds.
fn metric(cluster: &mut Cluster, name: &str) -> Vec<u64> {
    peer_metric(cluster, name, None)
}

/// Returns, for each running node, a metric's value with the label `peer`.
fn peer_metric(cluster: &mut Cluster, name: &str, peer: Option<&str>) -> Vec<u64> {
    let mut values = Vec::new();
    for node in 0..3 {
        let machine = cluster.net.world(node).machine(ShardId::ZERO);
        let mut all: Vec<Reading> = Vec::new();
        machine.iter().for_each(|it| it.readings(&mut all));
        let matches = |reading: &&Reading| {
            let label = reading.label.as_ref().map(|(_, value)| value.as_str());
            reading.metric.name == name && label == peer
        };
        values.extend(all.iter().find(matches).map(|reading| match reading.value {
            ReadingValue::Whole(value) => value,
            ReadingValue::Seconds(span) => span.0,
            ReadingValue::Spread(_) => panic!("{name} is no single number"),
        }));
    }
    values
}

fn sum(cluster: &mut Cluster, name: &str) -> u64 {
    metric(cluster, name).iter().sum()
}

#[test]
fn a_healthy_cluster_has_one_controller_and_all_fault_gauges_at_zero() {
    let mut cluster = Cluster::formed(71);
    cluster.create_topic(0, "t", 6);
    cluster.until("all partitions are led", |cluster| {
        sum(cluster, "thalweg_leader_partitions") == 6
    });

    assert_eq!(sum(&mut cluster, "thalweg_active_controller"), 1);
    for name in [
        "thalweg_under_replicated_partitions",
        "thalweg_under_min_isr_partitions",
        "thalweg_offline_partitions",
        "thalweg_fenced_brokers",
        "thalweg_quorum_lost",
    ] {
        assert_eq!(metric(&mut cluster, name), [0, 0, 0], "{name}");
    }
}

#[test]
fn metrics_report_a_dead_node_until_it_is_back() {
    let mut cluster = Cluster::formed(72);
    cluster.create_topic(0, "t", 6);
    cluster.until("all partitions are led", |cluster| {
        sum(cluster, "thalweg_leader_partitions") == 6
    });
    let changes = sum(&mut cluster, "thalweg_leader_changes_total");

    cluster.kill(2);
    cluster.until("others lead, without it", |cluster| {
        sum(cluster, "thalweg_leader_partitions") == 6
            && sum(cluster, "thalweg_under_replicated_partitions") == 6
    });

    assert_eq!(sum(&mut cluster, "thalweg_fenced_brokers"), 1);
    assert_eq!(sum(&mut cluster, "thalweg_under_min_isr_partitions"), 0);
    assert_eq!(peer_metric(&mut cluster, "thalweg_peer_up", THIRD), [0, 0]);
    assert!(sum(&mut cluster, "thalweg_leader_changes_total") > 0);
    assert!(changes > 0);

    cluster.boot(2);
    cluster.until("the cluster is healthy", Cluster::is_healthy);
    assert_eq!(sum(&mut cluster, "thalweg_under_replicated_partitions"), 0);
    assert_eq!(sum(&mut cluster, "thalweg_fenced_brokers"), 0);
}

#[test]
fn no_controller_stays_active_with_two_of_three_nodes_down() {
    let mut cluster = Cluster::formed(73);

    cluster.kill(0);
    cluster.kill(1);

    cluster.until("the last one knows that it does not lead", |cluster| {
        metric(cluster, "thalweg_active_controller") == [0]
    });
}

#[test]
fn the_last_of_three_nodes_reports_the_lost_majority_until_the_others_are_back() {
    let names = [
        "thalweg_quorum_lost",
        "thalweg_fenced_brokers",
        "thalweg_offline_partitions",
    ];
    for last in 0..3 {
        let mut cluster = Cluster::formed(77);
        cluster.create_topic(0, "t", 6);
        cluster.until_healthy();
        let others = [(last + 1) % 3, (last + 2) % 3];

        for node in others {
            cluster.kill(node);
            cluster.advance(Span::seconds(3));
        }

        assert_eq!(names.map(|name| sum(&mut cluster, name)), [1, 2, 6]);
        let led = sum(&mut cluster, "thalweg_leader_partitions");
        assert!(led > 0);
        assert_eq!(sum(&mut cluster, "thalweg_under_min_isr_partitions"), led);
        others.into_iter().for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.until("the gauges are back at 0", |cluster| {
            names.map(|name| sum(cluster, name)) == [0, 0, 0]
        });
    }
}

#[test]
fn every_replica_of_a_partition_describes_its_size() {
    let mut cluster = Cluster::formed(78);
    let topic = cluster.topic_led_by(0);
    write(&mut cluster, &topic, 0, 1_000);
    cluster.advance(Span::seconds(1));
    let request = DescribeLogDirsRequest::default().with_topics(None);

    for node in 0..3 {
        let response = cluster.call(node, &request, 4);

        let topics = response.results.iter().flat_map(|dir| &dir.topics);
        let partitions = topics
            .filter(|it| it.name.as_str() == topic)
            .flat_map(|it| &it.partitions);
        let first = partitions.filter(|it| it.partition_index == 0);
        let sizes: Vec<i64> = first.map(|it| it.partition_size).collect();
        assert!(
            matches!(sizes[..], [size] if size >= 1_000),
            "node {node}: {sizes:?}"
        );
    }
}

#[test]
fn under_min_isr_and_offline_partitions_are_counted_until_the_node_is_back() {
    let mut cluster = Cluster::formed(74);
    cluster.create_topic(0, "needs-two", 6);
    let strict = create_topic_request("needs-three", 5, &[("min.insync.replicas", "3")]);
    assert_eq!(cluster.create(&strict), Ok(3));
    let mut single = create_topic_request("on-one-node-each", 9, &[]);
    single.topics[0].replication_factor = 1;
    assert_eq!(cluster.create(&single), Ok(1));
    cluster.until_healthy();
    let names = [
        "thalweg_under_min_isr_partitions",
        "thalweg_offline_partitions",
    ];

    cluster.kill(2);
    cluster.until_fenced(2);
    cluster.advance(Span::seconds(1));

    assert_eq!(names.map(|name| sum(&mut cluster, name)), [5, 3]);
    cluster.boot(2);
    cluster.until_healthy();
    assert_eq!(names.map(|name| sum(&mut cluster, name)), [0, 0]);
}

fn slow_down_the_third(cluster: &mut Cluster, latency_max: Span) {
    let slow = DiskFaults {
        latency_max,
        ..DiskFaults::NONE
    };
    cluster.net.world(2).disk(ShardId::ZERO).set_faults(slow);
}

/// Produces one record of `bytes` to node 0 with acks=1.
fn write(cluster: &mut Cluster, topic: &str, partition: u32, bytes: usize) {
    let request = produce_of(topic, partition as i32, 1, batch_of(&vec![7; bytes]));
    let response = cluster.call(0, &request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn a_leader_reports_the_lag_of_a_slow_follower_in_bytes_and_seconds() {
    let mut cluster = Cluster::formed(75);
    let topic = cluster.topic_led_by(0);
    cluster.advance(Span::seconds(1));
    let names = [
        "thalweg_follower_owed_bytes",
        "thalweg_follower_owed_seconds",
    ];
    let lag = |cluster: &mut Cluster, by| names.map(|name| peer_metric(cluster, name, by)[0]);
    assert_eq!(lag(&mut cluster, THIRD), [0, 0]);
    slow_down_the_third(&mut cluster, Span::seconds(1_000_000));

    write(&mut cluster, &topic, 0, 1_000);
    cluster.advance(Span::millis(500));

    let [bytes, time] = lag(&mut cluster, THIRD);
    assert!((1_000..1_200).contains(&bytes), "{bytes}");
    // The lag is measured at the leader's last turn.
    let expected = Span::millis(400)..Span::millis(510);
    assert!(expected.contains(&Span(time)), "{time}");
    assert_eq!(lag(&mut cluster, Some("1000")), [0, 0]);
}

#[test]
fn the_lag_of_a_demoted_node_includes_what_was_not_sent_and_ends_with_its_catch_up() {
    let mut cluster = Cluster::formed(77);
    let topic = cluster.topic_led_by(0);
    cluster.balance(0, BalanceRequest::Demote(NodeId(2)));
    let lags = |cluster: &mut Cluster| {
        let request = DescribeLogDirsRequest::default();
        let request = request.with_unknown_tagged_field(DISK_USE, Default::default());
        let json = &cluster.call(0, &request, 4).unknown_tagged_fields[&DISK_USE];
        let report: DiskReport = serde_json::from_slice(json).expect("a report");
        report.follower_lags.expect("it has them").0
    };
    cluster.advance(Span::seconds(3));
    assert_eq!(lags(&mut cluster)[&2000], FollowerLag::default());

    cluster.kill(2);
    cluster.until_fenced(2);
    (0..20).for_each(|_| write(&mut cluster, &topic, 0, 3_000));
    cluster.advance(Span::seconds(10));

    let behind = lags(&mut cluster);
    let metric = peer_metric(&mut cluster, "thalweg_follower_lag_seconds", THIRD)[0];
    assert!(behind[&2000].ms >= 9_500 && behind[&2000].is_catching_up);
    assert!(Span(metric) >= Span::millis(9_500), "{metric}");
    assert_eq!(behind[&1000], FollowerLag::default());
    cluster.boot(2);
    cluster.until("it has caught up", |it| {
        lags(it)[&2000] == FollowerLag::default()
    });
}

#[test]
fn a_leader_counts_a_followers_lagging_partitions_until_it_catches_up() {
    let mut cluster = Cluster::formed(76);
    cluster.create_topic(0, "t", 12);
    cluster.until_healthy();
    let led = (0..12).filter(|partition| cluster.leader(0, "t", *partition) == Some(0));
    let written: Vec<u32> = led.take(3).collect();
    cluster.kill(2);
    cluster.until_fenced(2);
    for partition in written.repeat(5) {
        write(&mut cluster, "t", partition, 3_000);
    }
    let behind =
        |cluster: &mut Cluster| peer_metric(cluster, "thalweg_follower_behind_partitions", THIRD);

    slow_down_the_third(&mut cluster, Span::millis(50));
    cluster.boot(2);
    let mut max = 0;
    cluster.until("the follower has caught up", |cluster| {
        max = max.max(behind(cluster).iter().sum());
        cluster.is_healthy()
    });

    assert_eq!(max, 3);
    assert_eq!(behind(&mut cluster), [0, 0]);
}

#[test]
fn metadata_lists_a_dead_node_as_offline_replica() {
    let mut cluster = Cluster::formed(79);
    cluster.create_topic(0, "t", 3);
    cluster.until_healthy();
    let offline = |cluster: &mut Cluster, node| -> Vec<Vec<i32>> {
        let response = cluster.call(node, &MetadataRequest::default().with_topics(None), 12);
        let partitions = response.topics[0].partitions.iter();
        let ids = partitions.map(|it| it.offline_replicas.iter().map(|id| id.0).collect());
        ids.collect()
    };
    assert_eq!(offline(&mut cluster, 0), [[0; 0]; 3]);

    cluster.kill(2);
    cluster.until_fenced(2);
    cluster.advance(Span::seconds(1));

    for node in 0..2 {
        assert_eq!(offline(&mut cluster, node), [[2000]; 3], "node {node}");
    }
}

/// Returns the voters that `node` reports as more than five offsets behind the high watermark.
fn lagging_voters(cluster: &mut Cluster, node: usize) -> Vec<i32> {
    let topic = TopicData::default()
        .with_topic_name(name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let response = cluster.call(node, &request, 2);
    let quorum = &response.topics[0].partitions[0];
    assert_eq!((quorum.error_code, quorum.current_voters.len()), (0, 3));
    let voters = quorum.current_voters.iter();
    let lagging = voters.filter(|it| it.log_end_offset < quorum.high_watermark - 5);
    lagging.map(|it| it.replica_id.0).collect()
}

#[test]
fn describe_quorum_shows_lag_only_for_the_voter_that_is_down() {
    let mut cluster = Cluster::formed(80);
    cluster.advance(Span::seconds(1));
    for node in 0..3 {
        assert_eq!(lagging_voters(&mut cluster, node), [0; 0], "node {node}");
    }

    cluster.kill(2);
    cluster.until_fenced(2);
    (0..10).for_each(|number| cluster.create_topic(0, &format!("t{number}"), 1));
    let controller = cluster.controller_node();
    // A running voter reports what it has applied every 200 ms, so it may appear to lag until then.
    assert!(lagging_voters(&mut cluster, controller).contains(&2000));
    cluster.advance(Span::millis(250));
    assert_eq!(lagging_voters(&mut cluster, controller), [2000]);
    cluster.advance(Span::seconds(1));

    for node in 0..2 {
        assert_eq!(lagging_voters(&mut cluster, node), [2000], "node {node}");
    }
}

/// Admin clients concatenate the responses of all brokers.
#[test]
fn each_group_and_each_transaction_is_listed_by_exactly_one_node() {
    let mut cluster = Cluster::formed(81);
    cluster.create_topic(0, "t", 1);
    let ids: Vec<String> = (10..22).map(|number| format!("id-{number}")).collect();
    for id in &ids {
        cluster.commit_first_offset(id, "t");
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(text(id))))
            .with_transaction_timeout_ms(60_000);
        cluster.call_coordinator((1, id), &request, 4, |it| it.error_code);
    }
    cluster.advance(Span::seconds(1));

    let (mut groups, mut transactions) = (Vec::new(), Vec::new());
    for node in 0..3 {
        let listed = cluster.call(node, &ListGroupsRequest::default(), 4);
        groups.extend(listed.groups.iter().map(|it| it.group_id.to_string()));
        let listed = cluster.call(node, &ListTransactionsRequest::default(), 0);
        let states = listed.transaction_states.iter();
        transactions.extend(states.map(|it| it.transactional_id.to_string()));
    }

    groups.sort();
    transactions.sort();
    assert_eq!(groups, ids);
    assert_eq!(transactions, ids);
}

#[test]
fn every_node_reports_the_rack_of_each_broker() {
    let racks = [(0, "east"), (1000, "west"), (2000, "north")];
    let mut cluster = Cluster::down(82, 1);
    for (node, (_, rack)) in racks.into_iter().enumerate() {
        cluster.broker_configs = vec![("broker.rack", rack.into())];
        cluster.boot(node);
    }
    cluster.until_healthy();

    for node in 0..3 {
        let response = cluster.call(node, &MetadataRequest::default(), 12);

        let brokers = response.brokers.iter();
        let mut found: Vec<_> = brokers
            .map(|it| (it.node_id.0, it.rack.as_deref()))
            .collect();
        found.sort_unstable();
        assert_eq!(
            found,
            racks.map(|(id, rack)| (id, Some(rack))),
            "node {node}"
        );
    }
}
