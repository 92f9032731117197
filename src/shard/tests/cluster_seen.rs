//! What nodes of a cluster tell of it, to metrics and to clients who ask.

use super::cluster::Cluster;
use super::{batch_of, creation, name, produce_of, text};
use crate::base::{Reading, ReadingValue, ShardId, Span};
use crate::runtime::Machine;
use crate::runtime::sim::DiskFaults;
use crate::wire::messages::describe_quorum_request::{PartitionData, TopicData};
use crate::wire::messages::{
    DescribeLogDirsRequest, DescribeQuorumRequest, InitProducerIdRequest, ListGroupsRequest,
    ListTransactionsRequest, MetadataRequest, TransactionalId,
};

/// Node 2, as the others name it.
const THIRD: Option<&str> = Some("2000");

/// One metric's value of each node that is up; a time is in nanoseconds.
fn told(cluster: &mut Cluster, name: &str) -> Vec<u64> {
    told_of(cluster, name, None)
}

/// The same of one that each node tells of another.
fn told_of(cluster: &mut Cluster, name: &str, of: Option<&str>) -> Vec<u64> {
    let mut values = Vec::new();
    for node in 0..3 {
        let machine = cluster.net.world(node).machine(ShardId::ZERO);
        let mut all: Vec<Reading> = Vec::new();
        machine.iter().for_each(|it| it.readings(&mut all));
        let is_meant = |reading: &&Reading| {
            let label = reading.label.as_ref().map(|(_, value)| value.as_str());
            reading.metric.name == name && label == of
        };
        values.extend(all.iter().find(is_meant).map(|own| match own.value {
            ReadingValue::Whole(value) => value,
            ReadingValue::Seconds(span) => span.0,
            ReadingValue::Spread(_) => panic!("{name} is no single number"),
        }));
    }
    values
}

fn sum(cluster: &mut Cluster, name: &str) -> u64 {
    told(cluster, name).iter().sum()
}

#[test]
fn a_whole_cluster_has_one_controller_and_nothing_amiss() {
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
        assert_eq!(told(&mut cluster, name), [0, 0, 0], "{name}");
    }
}

#[test]
fn one_node_less_is_told_by_the_others_until_it_is_back() {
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
    assert_eq!(told_of(&mut cluster, "thalweg_peer_up", THIRD), [0, 0]);
    assert!(sum(&mut cluster, "thalweg_leader_changes_total") > 0);
    assert!(changes > 0);

    cluster.boot(2);
    cluster.until("the cluster is whole", Cluster::is_whole);
    assert_eq!(sum(&mut cluster, "thalweg_under_replicated_partitions"), 0);
    assert_eq!(sum(&mut cluster, "thalweg_fenced_brokers"), 0);
}

#[test]
fn with_two_of_three_gone_nobody_leads_the_metadata_for_long() {
    let mut cluster = Cluster::formed(73);

    cluster.kill(0);
    cluster.kill(1);

    cluster.until("the last one knows that it does not lead", |cluster| {
        told(cluster, "thalweg_active_controller") == [0]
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
        cluster.until_whole();
        let others = [(last + 1) % 3, (last + 2) % 3];

        for node in others {
            cluster.kill(node);
            cluster.pass(Span::seconds(3));
        }

        assert_eq!(names.map(|name| sum(&mut cluster, name)), [1, 2, 6]);
        let led = sum(&mut cluster, "thalweg_leader_partitions");
        assert!(led > 0);
        assert_eq!(sum(&mut cluster, "thalweg_under_min_isr_partitions"), led);
        others.into_iter().for_each(|node| cluster.boot(node));
        cluster.until_whole();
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
    cluster.pass(Span::seconds(1));
    let request = DescribeLogDirsRequest::default().with_topics(None);

    for node in 0..3 {
        let response = cluster.ask(node, &request, 4);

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
fn partitions_below_their_minimum_and_without_a_leader_are_counted_until_the_node_is_back() {
    let mut cluster = Cluster::formed(74);
    cluster.create_topic(0, "needs-two", 6);
    let strict = creation("needs-three", 5, &[("min.insync.replicas", "3")]);
    assert_eq!(cluster.create(&strict), Ok(3));
    let mut single = creation("on-one-node-each", 9, &[]);
    single.topics[0].replication_factor = 1;
    assert_eq!(cluster.create(&single), Ok(1));
    cluster.until_whole();
    let names = [
        "thalweg_under_min_isr_partitions",
        "thalweg_offline_partitions",
    ];

    cluster.kill(2);
    cluster.until_given_up(2);
    cluster.pass(Span::seconds(1));

    assert_eq!(names.map(|name| sum(&mut cluster, name)), [5, 3]);
    cluster.boot(2);
    cluster.until_whole();
    assert_eq!(names.map(|name| sum(&mut cluster, name)), [0, 0]);
}

fn slow_down_the_third(cluster: &mut Cluster, latency_max: Span) {
    let slow = DiskFaults {
        latency_max,
        ..DiskFaults::NONE
    };
    cluster.net.world(2).disk(ShardId::ZERO).set_faults(slow);
}

/// Node 0 has the record on its disk after this.
fn write(cluster: &mut Cluster, topic: &str, partition: u32, bytes: usize) {
    let request = produce_of(topic, partition as i32, 1, batch_of(&vec![7; bytes]));
    let told = cluster.ask(0, &request, 9);
    assert_eq!(told.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn a_leader_tells_how_much_a_follower_with_a_slow_disk_owes_and_since_when() {
    let mut cluster = Cluster::formed(75);
    let topic = cluster.topic_led_by(0);
    cluster.pass(Span::seconds(1));
    let names = [
        "thalweg_follower_owed_bytes",
        "thalweg_follower_owed_seconds",
    ];
    let owed = |cluster: &mut Cluster, by| names.map(|name| told_of(cluster, name, by)[0]);
    assert_eq!(owed(&mut cluster, THIRD), [0, 0]);
    slow_down_the_third(&mut cluster, Span::seconds(1_000_000));

    write(&mut cluster, &topic, 0, 1_000);
    cluster.pass(Span::millis(500));

    let [bytes, time] = owed(&mut cluster, THIRD);
    assert!((1_000..1_200).contains(&bytes), "{bytes}");
    // By the clock of its last turn.
    let expected = Span::millis(400)..Span::millis(510);
    assert!(expected.contains(&Span(time)), "{time}");
    assert_eq!(owed(&mut cluster, Some("1000")), [0, 0]);
}

#[test]
fn a_leader_tells_of_how_many_partitions_a_follower_lacks_records_until_it_has_them() {
    let mut cluster = Cluster::formed(76);
    cluster.create_topic(0, "t", 12);
    cluster.until_whole();
    let led = (0..12).filter(|partition| cluster.leader(0, "t", *partition) == Some(0));
    let written: Vec<u32> = led.take(3).collect();
    cluster.kill(2);
    cluster.until_given_up(2);
    for partition in written.repeat(5) {
        write(&mut cluster, "t", partition, 3_000);
    }
    let behind =
        |cluster: &mut Cluster| told_of(cluster, "thalweg_follower_behind_partitions", THIRD);

    slow_down_the_third(&mut cluster, Span::millis(50));
    cluster.boot(2);
    let mut most = 0;
    cluster.until("it has all", |cluster| {
        most = most.max(behind(cluster).iter().sum());
        cluster.is_whole()
    });

    assert_eq!(most, 3);
    assert_eq!(behind(&mut cluster), [0, 0]);
}

#[test]
fn metadata_lists_a_dead_node_as_offline_replica() {
    let mut cluster = Cluster::formed(79);
    cluster.create_topic(0, "t", 3);
    cluster.until_whole();
    let offline = |cluster: &mut Cluster, node| -> Vec<Vec<i32>> {
        let response = cluster.ask(node, &MetadataRequest::default().with_topics(None), 12);
        let partitions = response.topics[0].partitions.iter();
        let ids = partitions.map(|it| it.offline_replicas.iter().map(|id| id.0).collect());
        ids.collect()
    };
    assert_eq!(offline(&mut cluster, 0), [[0; 0]; 3]);

    cluster.kill(2);
    cluster.until_given_up(2);
    cluster.pass(Span::seconds(1));

    for node in 0..2 {
        assert_eq!(offline(&mut cluster, node), [[2000]; 3], "node {node}");
    }
}

/// The voters that are more than five offsets behind the high watermark, according to a node.
fn lagging_voters(cluster: &mut Cluster, node: usize) -> Vec<i32> {
    let topic = TopicData::default()
        .with_topic_name(name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let response = cluster.ask(node, &request, 2);
    let quorum = &response.topics[0].partitions[0];
    assert_eq!((quorum.error_code, quorum.current_voters.len()), (0, 3));
    let voters = quorum.current_voters.iter();
    let lagging = voters.filter(|it| it.log_end_offset < quorum.high_watermark - 5);
    lagging.map(|it| it.replica_id.0).collect()
}

#[test]
fn describe_quorum_shows_lag_only_for_the_voter_that_is_down() {
    let mut cluster = Cluster::formed(80);
    cluster.pass(Span::seconds(1));
    for node in 0..3 {
        assert_eq!(lagging_voters(&mut cluster, node), [0; 0], "node {node}");
    }

    cluster.kill(2);
    cluster.until_given_up(2);
    (0..10).for_each(|number| cluster.create_topic(0, &format!("t{number}"), 1));
    assert_eq!(lagging_voters(&mut cluster, 0), [2000], "at once");
    cluster.pass(Span::seconds(1));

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
        cluster.insist((1, id), &request, 4, |it| it.error_code);
    }
    cluster.pass(Span::seconds(1));

    let (mut groups, mut transactions) = (Vec::new(), Vec::new());
    for node in 0..3 {
        let listed = cluster.ask(node, &ListGroupsRequest::default(), 4);
        groups.extend(listed.groups.iter().map(|it| it.group_id.to_string()));
        let listed = cluster.ask(node, &ListTransactionsRequest::default(), 0);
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
    cluster.until_whole();

    for node in 0..3 {
        let response = cluster.ask(node, &MetadataRequest::default(), 12);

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
