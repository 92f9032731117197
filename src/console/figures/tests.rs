//! Tests of several nodes' figures together, through the routes of the API.

use std::collections::{BTreeMap, HashSet};

use thalweg_base::activity::{
    Activity, GroupActivity, GroupStatus, RemoteSize, TopicActivity, TopicCounts, TopicLag,
    TopicShape,
};
use thalweg_base::client_activity::{ClientActivity, ClientCounts, Count};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};

use super::summary::SUMMARY_BYTES_MAX;
use super::*;

mod clients;

static PEER_UP: Metric = Metric::gauge("thalweg_peer_up", "");
static DISK_AGE: Metric = Metric::gauge("thalweg_retention_disk_age_seconds", "");

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Three nodes, whose summaries the test delivers.
struct World {
    nodes: Vec<(Collector, Model)>,
    second: u64,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            nodes: Vec::new(),
            second: 10,
        };
        world.nodes = (0..3).map(|index| world.started(index)).collect();
        world
    }

    fn started(&self, index: usize) -> (Collector, Model) {
        let model = Model::new(NODES[index], self.ticks(), self.wall());
        (Collector::default(), model)
    }

    fn ticks(&self) -> Ticks {
        Ticks(0) + Span::seconds(self.second)
    }

    fn wall(&self) -> WallMs {
        WallMs(self.second as i64 * 1_000)
    }

    fn report(&mut self, index: usize, report: Activity) {
        let (clock, wall) = (Activity::Clock(self.ticks()), self.wall());
        for report in [clock, report] {
            self.nodes[index].0.update(ShardId(0), report, wall);
        }
    }

    fn create_topic(&mut self, name: &str) {
        let shape = TopicShape {
            name: name.into(),
            partitions: 4,
            replication_factor: 3,
            is_internal: false,
        };
        (0..3).for_each(|index| self.report(index, Activity::TopicShape(shape.clone())));
    }

    /// Runs a second in which the summaries of the nodes for which `is_delivered` holds arrive.
    fn step(&mut self, mut is_delivered: impl FnMut(usize) -> bool) {
        self.second += 1;
        for (index, node) in NODES.into_iter().enumerate() {
            let peers = NODES.iter().filter(|peer| **peer != node);
            let up = |peer: &NodeId| {
                Reading::whole(&PEER_UP, 1).of("node", peer.broker_id().to_string())
            };
            // Only the second node has retention by the size of its disk.
            let age = (index == 1).then(|| Reading::seconds(&DISK_AGE, Span::seconds(7_200)));
            let sample = Sample {
                shards: vec![(ShardId(0), peers.map(up).chain(age).collect())],
                is_ready: true,
                ticks: self.ticks(),
                wall: self.wall(),
            };
            let (collector, model) = &mut self.nodes[index];
            let summary = model.update(collector, &sample).expect("it has peers");
            assert!(summary.len() <= SUMMARY_BYTES_MAX, "{}", summary.len());
            for other in (0..3).filter(|other| *other != index && is_delivered(index)) {
                self.report(other, Activity::Summary(node, summary.clone().into()));
            }
        }
    }

    fn run(&mut self, seconds: usize) {
        (0..seconds).for_each(|_| self.step(|_| true));
    }

    fn get_as(&mut self, index: usize, url: &str, user: &Visibility) -> Result<Value, ApiError> {
        let (route, query) = url.split_once('?').unwrap_or((url, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let request = ApiRequest {
            path: route.split('/').map(str::to_owned).collect(),
            query: pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
            ..ApiRequest::default()
        };
        let now = self.wall();
        routes::respond(&mut self.nodes[index].1, &request, user, now).expect("a route")
    }

    fn get(&mut self, index: usize, url: &str) -> Value {
        self.get_as(index, url, &Visibility::All).expect(url)
    }
}

fn traffic(name: &str, in_records: u64) -> Activity {
    let counts = TopicCounts {
        in_records,
        in_bytes: in_records * 10,
        ..TopicCounts::default()
    };
    Activity::Topic(TopicActivity {
        name: name.into(),
        counts,
        stored_bytes: 100,
        ..TopicActivity::default()
    })
}

fn group(name: &str, lags: &[(&str, u64)]) -> Activity {
    let lag = |&(topic, records): &(&str, u64)| TopicLag {
        topic: topic.into(),
        records,
        oldest: (records > 0).then_some(WallMs(1_000)),
        measured_at: None,
    };
    Activity::Group(GroupActivity {
        name: name.into(),
        kind: "classic",
        members: 1,
        rebalances: 1,
        status: GroupStatus::Ok,
        notes: vec!["a note on the secret topic".to_owned()],
        lags: lags.iter().map(lag).collect(),
        partial_lags: Vec::new(),
        slow_members: Vec::new(),
    })
}

fn counts_of(values: &[(Count, u64)]) -> ClientCounts {
    let mut counts = ClientCounts::default();
    values.iter().for_each(|it| counts[it.0] = it.1);
    counts
}

fn client(requests: u64) -> Activity {
    Activity::Client(Box::new(ClientActivity {
        client_id: "app".into(),
        counts: counts_of(&[(Count::Requests, requests)]),
        produces: vec!["orders".into(), "secret".into()],
        ..ClientActivity::default()
    }))
}

/// Returns a cluster in which node `n` takes `n` hundred records and requests a second.
fn busy_world() -> World {
    let mut world = World::new();
    world.create_topic("orders");
    world.create_topic("secret");
    world.report(1, group("billing", &[("orders", 1 << 60), ("secret", 1)]));
    world.report(2, group("secret-group", &[("orders", 5)]));
    for second in 0..8 {
        for index in 0..3 {
            let total = second * 100 * (index as u64 + 1);
            world.report(index, traffic("orders", total));
            world.report(index, client(100 * (index as u64 + 1)));
        }
        world.report(0, traffic("secret", second * 7));
        world.run(1);
    }
    world
}

#[test]
fn every_node_shows_the_sums_over_all_nodes() {
    let mut world = busy_world();

    for index in 0..3 {
        let overview = world.get(index, "overview");
        assert_eq!(overview["in_records_per_second"], 607.0, "{overview}");
        assert_eq!(
            (&overview["groups"], &overview["clients"]),
            (&json!(2), &json!(1))
        );
        let topic = &world.get(index, "topics?sort=in_bytes_per_second&order=desc")["rows"][0];
        assert_eq!(topic["in_records_per_second"], 600.0, "{topic}");
        assert_eq!(topic["stored_bytes"], 300);
        let group = &world.get(index, "groups?name=billing")["rows"][0];
        assert_eq!(group["lag_records"], "1152921504606846977");
        assert_eq!(
            (&group["lag_seconds"], &group["node"]),
            (&json!(17.0), &json!(2))
        );
        let client = &world.get(index, "clients?topic=orders")["rows"][0];
        // The other nodes' eighth second may not have arrived.
        let requests = client["requests_per_second"].as_f64().expect("a rate");
        assert!((525.0..=600.0).contains(&requests), "{client}");
        assert_eq!(client["nodes"], json!([1, 2, 3]));
        let history = world.get(index, "history?of=topic&name=orders");
        let rates = history["series"]["in_records_per_second"].as_array();
        assert_eq!(rates.and_then(|it| it.last()), Some(&json!(600.0)));
    }
}

#[test]
fn rates_fall_to_zero_and_connections_and_deleted_topics_disappear() {
    let mut world = busy_world();

    for index in 0..3 {
        world.report(index, Activity::ClientRemoved(0));
        world.report(index, Activity::TopicRemoved("secret".into()));
    }
    world.run(4);

    let topics = world.get(0, "topics");
    assert_eq!(topics["total"], 1);
    assert_eq!(topics["rows"][0]["in_records_per_second"], 0.0);
    assert_eq!(world.get(0, "overview")["clients"], 0);

    world.create_topic("secret");
    world.run(1);

    let recreated = world.get(0, "topics?name=secret");
    assert_eq!(recreated["rows"][0]["recent"], json!([]));
}

#[test]
fn a_silent_node_is_marked_and_its_groups_have_no_lag_until_another_node_reports_them() {
    let mut world = busy_world();

    (0..5).for_each(|_| world.step(|sender| sender != 1));

    assert_eq!(world.get(0, "overview")["silent_nodes"], json!([2]));
    for route in ["overview", "topics", "groups", "clients"] {
        assert_eq!(world.get(0, route)["is_partial"], true, "{route}");
        assert_eq!(world.get(1, route)["is_partial"], false, "{route}");
    }
    let node = &world.get(0, "nodes")["rows"][1];
    assert_eq!(
        (&node["is_silent"], &node["age_seconds"]),
        (&json!(true), &json!(5))
    );
    let group_at = |world: &mut World| world.get(0, "groups?filter=BILL")["rows"][0].clone();
    assert_eq!(group_at(&mut world)["lag_seconds"], Value::Null);
    assert_eq!(group_at(&mut world)["status"], "unknown");
    assert_eq!(node["leader_partitions"], Value::Null);

    world.report(2, group("billing", &[("orders", 3)]));
    (0..2).for_each(|_| world.step(|sender| sender != 1));

    assert_eq!(group_at(&mut world)["lag_records"], "3");
    assert_eq!(world.get(0, "groups")["total"], 2);
}

#[test]
fn the_age_that_fits_is_unknown_for_a_node_that_reports_none_or_is_silent() {
    let mut world = busy_world();
    let ages = |world: &mut World| {
        let nodes = world.get(0, "nodes");
        [0, 1].map(|index| nodes["rows"][index]["retention_disk_age_seconds"].as_f64())
    };

    let reported = ages(&mut world);
    (0..5).for_each(|_| world.step(|sender| sender != 1));

    assert_eq!(reported, [None, Some(7_200.0)]);
    assert_eq!(ages(&mut world), [None, None]);
}

#[test]
fn a_user_sees_only_what_the_broker_lets_it_describe() {
    let mut world = busy_world();
    let names = |name: &str| HashSet::from([name.to_owned()]);
    let user = |cluster| Visibility::Only {
        cluster,
        topics: names("orders"),
        groups: names("billing"),
    };

    let all = "overview topics?internal=true groups groups?topic=secret clients nodes latency";
    for url in all.split(' ') {
        let text = world.get_as(0, url, &user(true)).expect(url).to_string();
        assert!(!text.contains("secret"), "{url}: {text}");
    }
    let overview = world
        .get_as(0, "overview", &user(false))
        .expect("permitted");
    assert_eq!(overview["in_records_per_second"], 600.0);
    assert_eq!(overview["nodes"], Value::Null);
    for (status, urls) in [
        (
            403,
            "nodes clients latency security history?of=cluster history?of=latency&name=Fetch",
        ),
        (
            404,
            "history?of=topic&name=secret history?of=group&name=secret-group",
        ),
        (
            404,
            "history?of=group&name=billing history?of=topic&name=absent",
        ),
        (
            400,
            "topics?limit=1001 topics?sort=x groups?order=up topics?offset=-1 history",
        ),
    ] {
        for url in urls.split(' ') {
            let error = world.get_as(0, url, &user(false)).expect_err(url);
            assert_eq!(error.status, status, "{url}");
        }
    }
}

/// Returns the lag of each group that a node lists.
fn listed_lags(world: &mut World, index: usize) -> BTreeMap<String, String> {
    let mut lags = BTreeMap::new();
    loop {
        let page = world.get(index, &format!("groups?limit=1000&offset={}", lags.len()));
        let text = |value: &Value| value.as_str().expect("text").to_owned();
        let rows = page["rows"].as_array().expect("rows");
        lags.extend(
            rows.iter()
                .map(|it| (text(&it["name"]), text(&it["lag_records"]))),
        );
        if page["total"] == lags.len() {
            return lags;
        }
    }
}

#[test]
fn all_nodes_agree_again_after_lost_summaries_and_restarts_with_more_rows_than_a_summary_holds() {
    for seed in 0..3 {
        let (mut world, mut random) = (World::new(), Random::with_seed(seed));
        let mut expected = BTreeMap::new();
        for _ in 0..20 {
            for _ in 0..150 {
                let (name, lag) = (format!("g{}", random.below(1_200)), random.below(1_000));
                if lag < 200 {
                    world.report(1, Activity::GroupRemoved(name.as_str().into()));
                    expected.remove(&name);
                } else {
                    world.report(1, group(&name, &[("t", lag)]));
                    expected.insert(name, lag.to_string());
                }
            }
            match random.below(20) {
                0 => world.nodes[0] = world.started(0),
                1 => (world.nodes[1], expected) = (world.started(1), BTreeMap::new()),
                _ => {}
            }
            world.step(|_| random.below(3) > 0);
        }

        world.run(16);

        for index in 0..3 {
            assert!(
                listed_lags(&mut world, index) == expected,
                "{seed}, {index}"
            );
        }
    }
}

#[test]
fn the_busiest_row_arrives_first_and_a_group_of_many_topics_keeps_its_total() {
    let mut world = World::new();
    for number in 0..2_000 {
        world.report(1, group(&format!("g{number}"), &[("t", 1)]));
    }
    let topics: Vec<String> = (0..3_000).map(|number| format!("t{number}")).collect();
    let lags: Vec<(&str, u64)> = topics.iter().map(|it| (it.as_str(), 2)).collect();
    world.report(1, group("z", &lags));
    world.report(1, group(&"long".repeat(8_000), &[("t", 1 << 40)]));

    world.run(2);

    let page = world.get(0, "groups?sort=lag_records&order=desc");
    assert_eq!(page["rows"][0]["lag_records"], "6000");
    assert!(page["total"].as_u64() < Some(1_000));
}

#[test]
fn the_lag_of_a_group_that_advances_does_not_grow_between_measurements() {
    let mut world = World::new();
    let Activity::Group(mut report) = group("g", &[("advancing", 1), ("stuck", 1)]) else {
        unreachable!("it is a group");
    };
    report.lags[0].measured_at = Some(WallMs(1_250));
    world.report(1, Activity::Group(report));

    world.run(3);

    let mut seconds = |url| world.get(0, url)["rows"][0]["lag_seconds"].clone();
    assert_eq!(seconds("groups?topic=advancing"), 0.25);
    assert_eq!(seconds("groups"), 12.0);
}

/// Returns a cluster in which node 2 has reported the group `g` with a note.
fn world_with_note(note: &str) -> World {
    let mut world = World::new();
    let Activity::Group(mut report) = group("g", &[("page-views", 1)]) else {
        unreachable!("it is a group");
    };
    report.notes = vec![note.to_owned()];
    world.report(1, Activity::Group(report));
    world.run(2);
    world
}

#[test]
fn a_group_that_is_not_assessed_is_unknown_in_the_api_and_the_metrics() {
    let mut world = world_with_note("The status is unknown: it is too early.");

    let mut metrics = String::new();
    world.nodes[1].0.groups.render(world.wall(), &mut metrics);

    assert_eq!(world.get(0, "groups")["rows"][0]["status"], "unknown");
    assert!(metrics.contains(r#"status="unknown"} 1"#), "{metrics}");
    assert!(!metrics.contains(r#"status="ok""#), "{metrics}");
}

#[test]
fn a_stuck_partition_has_its_topic_and_offset() {
    let note = "Stuck on page-views-2 at offset 20 for at least 1 minute.";

    let groups = world_with_note(note).get(0, "groups");

    let stuck = json!([{"topic": "page-views", "partition": 2, "offset": "20", "note": note}]);
    assert_eq!(groups["rows"][0]["stuck"], stuck);
}

#[test]
fn a_partial_lag_has_no_sum_of_records_and_keeps_its_seconds_unless_they_are_0() {
    let mut world = World::new();
    let Activity::Group(mut report) = group("g", &[("a", 0), ("idle", 0), ("slow", 7)]) else {
        unreachable!("it is a group");
    };
    report.partial_lags = report.lags.split_off(1);
    world.report(1, Activity::Group(report));

    world.run(2);

    let mut lag = |url| {
        let row = &world.get(0, url)["rows"][0];
        json!([row["lag_records"], row["lag_seconds"], row["is_partial"]])
    };
    assert_eq!(lag("groups"), json!([null, 11.0, true]));
    assert_eq!(lag("groups?topic=idle"), json!([null, null, true]));
    assert_eq!(lag("groups?topic=a"), json!(["0", 0.0, false]));
    assert_eq!(world.get(0, "overview")["is_partial"], true);
    let mut metrics = String::new();
    world.nodes[1].0.groups.render(world.wall(), &mut metrics);
    let samples = metrics.lines();
    let samples = samples.filter_map(|it| it.strip_prefix("thalweg_group_lag_"));
    let expected = [
        r#"records{group="g",topic="a"} 0"#,
        r#"seconds{group="g",topic="a"} 0"#,
        r#"seconds{group="g",topic="slow"} 11"#,
    ];
    assert_eq!(Vec::from_iter(samples), expected);
}

#[test]
fn a_topic_has_a_remote_size_while_the_leaders_of_all_its_partitions_report_one() {
    let mut world = World::new();
    world.create_topic("t");
    let size = |world: &mut World| {
        let row = &world.get(0, "topics?sort=remote_bytes")["rows"][0];
        json!([row["is_tiered"], row["remote_bytes"]])
    };
    world.run(1);
    assert_eq!(size(&mut world), json!([false, null]));

    for (index, partitions) in [1, 3, 0].into_iter().enumerate() {
        let bytes = 100 * u64::from(partitions);
        let report = TopicActivity {
            name: "t".into(),
            remote: Some(RemoteSize { bytes, partitions }),
            ..TopicActivity::default()
        };
        world.report(index, Activity::Topic(report));
    }
    world.run(2);
    assert_eq!(size(&mut world), json!([true, 400]));

    (0..5).for_each(|_| world.step(|sender| sender != 1));
    assert_eq!(size(&mut world), json!([true, null]));
}

#[test]
fn groups_are_sorted_by_the_severity_of_their_status() {
    use GroupStatus::*;
    let (mut world, worst_first) = (World::new(), [Stalled, Stopped, FallingBehind, Rewound, Ok]);
    for status in worst_first {
        let Activity::Group(report) = group(status.name(), &[]) else {
            unreachable!("it is a group");
        };
        world.report(0, Activity::Group(GroupActivity { status, ..report }));
    }
    world.run(1);

    let groups = world.get(0, "groups?sort=status");

    let found = [0, 1, 2, 3, 4].map(|index| &groups["rows"][index]["status"]);
    assert_eq!(found, worst_first.map(GroupStatus::name));
}

#[test]
fn the_empty_lists_of_a_node_that_is_starting_say_so() {
    let mut world = World::new();
    assert_eq!(world.get(0, "topics")["is_starting"], true);

    world.run(3);

    assert_eq!(world.get(0, "topics")["is_starting"], false);
}
