//! Tests of the clients' figures and findings, and of a topic's traffic.

use thalweg_base::activity::{PartitionCounts, RecentTraffic, SlowMember};
use thalweg_base::client_activity::Count::*;
use thalweg_base::client_activity::{ConsumerSettings, ProducerSettings};
use thalweg_base::delays::Delay;

use super::super::client_table::CLIENTS_MAX;
use super::*;

/// A second of a connection whose batches of 100 records linger for 500 ms.
#[rustfmt::skip]
const LINGERING: &[(Count, u64)] = &[
    (ProducedRecords, 200), (Produces, 2), (ProduceMicros, 4_000), (Batches, 2),
    (BatchRecords, 200), (WideBatches, 2), (HeldRecords, 200), (HeldMicros, 200 * 250_000),
    (HeldFirstMicros, 200 * 498_000),
];
#[rustfmt::skip]
const WITHHELD: &[(Count, u64)] = &[
    (Fetches, 2), (ReadRecords, 200), (ReadableMicros, 200 * 250_000), (WithheldRecords, 200),
    (WithheldMicros, 200 * 250_000),
];
#[rustfmt::skip]
const FLUSHING: &[(Count, u64)] = &[
    (ProducedRecords, 300), (Produces, 300), (ProduceMicros, 300 * 2_500), (SerialProduces, 300),
    (ComparedProduces, 300), (Batches, 300), (BatchRecords, 300), (AgedRecords, 300),
    (AgeMicros, 300 * 500), (DependentProduces, 200),
];
#[rustfmt::skip]
const RECONNECTING: &[(Count, u64)] = &[
    (OpenedConnections, 60), (ProducerIds, 30), (SingleUses, 30), (SingleUseMicros, 30 * 12_000),
    (ProducedRecords, 30), (Produces, 30), (ProduceMicros, 30 * 2_000),
];

fn connection(id: u64, client_id: &str, counts: &[(Count, u64)]) -> Activity {
    Activity::Client(Box::new(ClientActivity {
        id,
        client_id: client_id.into(),
        counts: counts_of(counts),
        produces: vec!["orders".into()],
        consumes: vec!["orders".into()],
        producer: Some(ProducerSettings { acks: -1, codec: 4 }),
        consumer: Some(ConsumerSettings {
            min_bytes: 1_000_000,
            max_wait_ms: 500,
        }),
        ..ClientActivity::default()
    }))
}

fn messages(list: &Value) -> Vec<String> {
    let findings = list["findings"].as_array().expect("findings").iter();
    Vec::from_iter(findings.map(|it| it["message"].as_str().expect("text").to_owned()))
}

/// Returns the findings that node 1 has, after node 2 has had `counts` for 12 s.
fn check(counts: &[(Count, u64)], changes: &[(Count, u64)]) -> Vec<String> {
    let mut world = World::new();
    for _ in 0..12 {
        world.report(1, connection(0, "app", &[counts, changes].concat()));
        world.run(1);
    }
    world.step(|_| false);
    messages(&world.get(0, "clients?client_id=app")["rows"][0])
}

#[test]
fn each_mistake_of_a_client_has_one_sentence_with_its_figure() {
    let expected = [
        "Records are 250 ms old on arrival, because batches fill for about 500 ms: check \
         linger.ms, unless the application collects them for that long.",
        "Records wait 250 ms in the broker, because each fetch waits up to 500 ms for 1000000 \
         bytes: lower fetch.min.bytes.",
        "The producer waits 3.1 ms for each record before it sends the next, which limits it to \
         300 a second: do not call flush() or get() after each record.",
        "The client connects again for each record, which takes 12 ms, with 60.0 connections and \
         30.0 producer ids a second: create one producer and keep it.",
    ];

    let found = [LINGERING, WITHHELD, FLUSHING, RECONNECTING].map(|it| check(it, &[]));

    assert_eq!(found, expected.map(|it| [it]));
}

#[test]
fn what_only_resembles_a_mistake_has_no_finding() {
    for (why, counts, change) in [
        ("the broker is slow", LINGERING, (ProduceMicros, 900_000)),
        ("a quota holds it", LINGERING, (ThrottledMs, 400)),
        ("a leader has failed", LINGERING, (Errors, 1)),
        ("one pause among many batches", LINGERING, (Batches, 100)),
        ("Kafka Streams", LINGERING, (HeldMicros, 200 * 50_000)),
        (
            "min_bytes is reached soon",
            WITHHELD,
            (WithheldMicros, 9_000),
        ),
        ("the consumer is slow", WITHHELD, (ReadableMicros, 1 << 30)),
        ("requests overlap", FLUSHING, (SerialProduces, 295)),
        ("it is mostly idle", FLUSHING, (ProduceMicros, 300 * 500)),
        ("it has its own pace", FLUSHING, (DependentProduces, 160)),
        ("connections last", RECONNECTING, (SingleUses, 0)),
    ] {
        assert_eq!(check(counts, &[change]), [""; 0], "{why}");
    }
}

#[test]
fn the_wide_batches_after_a_failover_are_no_linger_and_a_finding_ends_with_its_cause() {
    let mut world = World::new();
    let mut run = |seconds, counts: &[(Count, u64)]| {
        for _ in 0..seconds {
            (0..50).for_each(|id| world.report(1 + id as usize % 2, connection(id, "app", counts)));
            world.run(1);
        }
        messages(&world.get(1, "clients")).len()
    };

    let found = [
        run(2, LINGERING),
        run(70, &[]),
        run(10, LINGERING),
        run(30, &[]),
    ];

    assert_eq!(found, [0, 0, 1, 0]);
}

#[test]
fn a_client_with_bursts_on_closed_connections_has_its_true_mean_and_goes_after_a_minute() {
    let mut world = World::new();

    for second in 0..120 {
        if second % 5 == 0 {
            // It moves to another node half way.
            let node = 1 + usize::from(second >= 80);
            world.report(node, connection(second, "app", &[(InBytes, 1_000_000)]));
            world.report(node, Activity::ClientRemoved(second));
        }
        world.run(1);
        if second >= 60 {
            let row = &world.get(0, "clients")["rows"][0];
            let rate = row["in_bytes_per_second"].as_f64().expect("a rate");
            assert!((180e3..=220e3).contains(&rate), "{second}: {rate}");
            assert_eq!(row["connections"], 0);
        }
    }
    world.run(60);

    assert_eq!(world.get(0, "clients")["total"], 0);
}

#[test]
fn a_hundred_thousand_client_ids_in_a_minute_stay_within_the_budget_and_the_heaviest_are_listed() {
    let mut world = World::new();

    for second in 0..50 {
        for id in second * 2_000 + 1..=(second + 1) * 2_000 {
            world.report(1, connection(id, &format!("a{id}"), &[(InBytes, 100)]));
            world.report(1, Activity::ClientRemoved(id));
        }
        let heavy = if second < 10 { "gone" } else { "late" };
        world.report(1, connection(0, heavy, &[(InBytes, 5_000)]));
        world.run(1);
    }

    for node in [0, 1] {
        let list = world.get(node, "clients?sort=in_bytes_per_second&order=desc&limit=2");
        assert!(
            list["total"].as_u64() <= Some(2 * CLIENTS_MAX as u64),
            "{list}"
        );
        assert_eq!(list["is_truncated"], true);
        assert_eq!(
            [0, 1].map(|it| &list["rows"][it]["client_id"]),
            ["late", "gone"]
        );
    }
    world.report(1, Activity::ClientRemoved(0));
    world.run(125);
    assert_eq!(world.get(0, "clients")["total"], 0);
}

/// Reports the records of three partitions, each on a node of its own.
fn write(world: &mut World, records: [u64; 3], record_bytes: u64, has_keys: bool) {
    for (node, records) in records.into_iter().enumerate().filter(|it| it.1 > 0) {
        let mut recent = RecentTraffic::default();
        let counts = PartitionCounts {
            records,
            bytes: records * record_bytes,
            batches: records,
            keyed_batches: records * u64::from(has_keys),
        };
        recent.partitions.insert(node as u32, counts);
        (recent.delay(Delay::UntilCommit)).note(Span::millis(4), records);
        let report = TopicActivity {
            name: "orders".into(),
            recent,
            ..TopicActivity::default()
        };
        world.report(node, Activity::Topic(report));
    }
}

/// Runs 12 s in which the client `app` sends `records` a second to the first of four partitions.
/// Another client sends 10 to each of the next two.
fn world_with_traffic(records: u64, record_bytes: u64, has_keys: bool) -> World {
    let mut world = World::new();
    world.create_topic("orders");
    for _ in 0..12 {
        write(&mut world, [records, 10, 10], record_bytes, has_keys);
        world.report(0, connection(0, "app", &[(ProducedRecords, records)]));
        world.report(1, connection(0, "healthy", &[(ProducedRecords, 20)]));
        world.run(1);
    }
    world.step(|_| false);
    world
}

#[test]
fn a_topic_has_its_delays_and_rates_by_partition_and_a_hot_one_names_its_producer() {
    let mut world = world_with_traffic(80, 200, true);

    let traffic = world.get(2, "topics/orders/traffic");

    let shares = [0, 1, 2, 3].map(|it| &traffic["partitions"][it]["share"]);
    assert_eq!(json!(shares), json!([0.8, 0.1, 0.1, 0.0]));
    assert_eq!(traffic["delays"]["until_commit"]["mean_seconds"], 0.004);
    assert_eq!(traffic["delays"]["until_fetch"]["p99_seconds"], Value::Null);
    let message = "Partition 0 of orders gets 80 % of the records, though there are 4 \
                   partitions: check the producers' keys and partitioner.";
    assert_eq!(messages(&traffic), [message]);
    let rows = &world.get(2, "clients")["rows"];
    assert_eq!([0, 1].map(|it| messages(&rows[it]).len()), [1, 0]);
    let mut metrics = String::new();
    world.nodes[0].0.topics.render(&mut metrics);
    let bucket = r#"thalweg_topic_until_commit_seconds_bucket{topic="orders",le="0.005"} 960"#;
    assert!(metrics.contains(bucket), "{metrics}");
}

#[test]
fn a_sticky_partitioner_and_a_silent_node_make_no_partition_hot() {
    let found = |world: &mut World| messages(&world.get(2, "topics/orders/traffic")).len();
    let mut silent = world_with_traffic(80, 200, true);
    (0..5).for_each(|_| silent.step(|sender| sender != 1));

    assert_eq!(found(&mut world_with_traffic(80, 200, false)), 0);
    assert_eq!(found(&mut world_with_traffic(80, 2_000, false)), 1);
    assert_eq!(found(&mut silent), 0);
}

#[test]
fn one_producer_that_writes_to_all_partitions_at_once_is_not_sticky_and_a_burst_is_not_hot() {
    let mut world = world_with_traffic(80, 200, false);
    let mut run = |seconds: usize, records: [u64; 3]| {
        for _ in 0..seconds {
            write(&mut world, records, 200, records[1] == 0);
            world.report(
                0,
                connection(0, "app", &[(ProducedRecords, records.iter().sum())]),
            );
            world.run(1);
        }
        messages(&world.get(2, "topics/orders/traffic")).len()
    };

    let found = [
        run(35, [80, 10, 10]),
        run(35, [0; 3]),
        run(2, [9_000, 0, 0]),
    ];

    assert_eq!(found, [1, 0, 0]);
}

#[test]
fn findings_and_traffic_follow_the_rules_of_access() {
    let mut world = world_with_traffic(80, 200, true);
    let Activity::Group(mut report) = group("billing", &[("orders", 9)]) else {
        unreachable!("it is a group");
    };
    report.slow_members = vec![SlowMember {
        client_id: "healthy".into(),
        topic: "orders".into(),
        delay_ms: 20_000,
        ..SlowMember::default()
    }];
    world.report(1, Activity::Group(report));
    world.run(2);
    let mut get = |url, cluster, topic: &str, group: &str| {
        let [topics, groups] = [topic, group].map(|it| HashSet::from([it.to_owned()]));
        let user = Visibility::Only {
            cluster,
            topics,
            groups,
        };
        world.get_as(0, url, &user).map_err(|error| error.status)
    };
    let kinds = |list: Value| {
        let text = list["rows"].to_string();
        ["hot_partition", "slow_member"].map(|kind| text.contains(kind))
    };

    assert_eq!(
        get("clients", true, "orders", "billing").map(kinds),
        Ok([true, true])
    );
    assert_eq!(
        get("clients", true, "orders", "").map(kinds),
        Ok([true, false])
    );
    assert_eq!(
        get("groups", false, "orders", "billing").map(kinds),
        Ok([false, true])
    );
    let hidden = get("clients", true, "", "billing").expect("permitted");
    assert!(!hidden.to_string().contains("orders"), "{hidden}");
    assert_eq!(get("topics/orders/traffic", true, "", ""), Err(404));
    let traffic = get("topics/orders/traffic", false, "orders", "").expect("permitted");
    assert_eq!(traffic["findings"][0]["partition"], 0);
    assert_eq!(traffic["findings"][0]["client_id"], Value::Null);
}
