//! Tests the operator's view of a cluster: metrics, `cluster status`, `doctor` and `inspect`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;

use serde_json::Value;
use thalweg_client::Connector;
use thalweg_runtime::probe::free_ports;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::{FindCoordinatorRequest, MetadataRequest};

use super::cluster::Nodes;
use super::disks::run;
use crate::support::http::get;
use crate::support::metric_names::{OF_EVERY_NODE, assert_documented};
use crate::support::{Broker, Scratch, wait_for};

fn check_metrics(nodes: &Nodes) {
    let at = SocketAddr::from(([127, 0, 0, 1], nodes.ports[2][0]));
    let page = wait_for("a page of metrics", || {
        let (_, page) = get(at, "/metrics").ok()?;
        // Per-API counters appear only after the first request.
        page.contains("api=\"Metadata\"").then_some(page)
    });
    assert_documented(&page, &[&OF_EVERY_NODE[..], &["Cluster metrics"]].concat());
}

/// Checks that `doctor` compares the clocks of all nodes when given one broker's address.
fn check_clocks(nodes: &Nodes) {
    let [clients, others, _] = nodes.ports;
    let list = others.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut doctor = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    doctor.args(["doctor", "--peers", &list]);
    doctor.args(["--listen", &format!("127.0.0.1:{}", clients[0])]);
    let printed = doctor.output().expect("spawn failed").stdout;
    let printed = String::from_utf8(printed).expect("text");
    for node in 1..=3 {
        let words = format!("node {node} has the same time as this machine");
        assert!(printed.contains(&words), "{printed}");
    }
}

fn status(nodes: &Nodes) -> Option<Value> {
    let text = nodes.run("cluster status --output json", "")?;
    Some(serde_json::from_str(&text).expect("JSON"))
}

fn inspect(nodes: &Nodes, node: usize, flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.arg("inspect").arg(nodes.data(node)).args(flags);
    let output = command.output().expect("spawn failed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Waits until `/readyz` of the first node is 503 for this reason.
fn await_not_ready(nodes: &Nodes, reason: &str) {
    let at = SocketAddr::from(([127, 0, 0, 1], nodes.ports[2][0]));
    wait_for(reason, || {
        let (code, page) = get(at, "/readyz").ok()?;
        (code == 503 && page.contains(reason)).then_some(())
    });
}

/// Checks that `config set` changes all nodes, or reports those it does not affect.
fn check_config_scopes(nodes: &Nodes) {
    let config = |words: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.arg("config").args(words.split(' '));
        command.arg(format!(
            "--bootstrap-server=127.0.0.1:{}",
            nodes.ports[0][1]
        ));
        let output = command.output().expect("spawn failed");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };

    let one = config("set --broker-id 2 log.retention.ms=2d");
    let all = config("set --all-brokers log.retention.ms=1d");

    let hint = "only this one of 3 nodes was changed; --all-brokers";
    assert!(one.contains(hint), "{one}");
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{}", nodes.ports[0][1]);
    let per_node = config(&format!("set --broker-id 2 {listeners}"));
    assert!(
        per_node.contains("each node has its own value"),
        "{per_node}"
    );
    assert!(
        all.contains("node 2 keeps its own log.retention.ms"),
        "{all}"
    );
    wait_for("the value for all brokers on another node", || {
        let described = config("describe --broker-id 3000");
        described.contains(" 86400000 ").then_some(())
    });
}

#[test]
fn a_listener_added_at_runtime_advertises_only_the_nodes_that_have_it() {
    let nodes = Nodes::start("cluster-listeners");
    nodes
        .try_run("cluster status --wait 60s", "")
        .expect("it forms");
    let extra: Vec<SocketAddr> = free_ports(2).expect("two are free");

    for (node, address) in extra.iter().enumerate() {
        let (initial, added) = (nodes.ports[0][node], address.port());
        let words = format!(
            "config set --broker-id {} listener.security.protocol.map=EXTRA:PLAINTEXT \
             listeners=PLAINTEXT://127.0.0.1:{initial},EXTRA://127.0.0.1:{added}",
            node + 1
        );
        nodes.try_run(&words, "").expect("it is added");
    }

    let added: BTreeSet<i32> = extra.iter().map(|it| it.port().into()).collect();
    let mut client = Connector::plaintext()
        .connect(&format!("127.0.0.1:{}", extra[0].port()))
        .expect("open");
    nodes
        .try_run("topic create t --partitions 3", "")
        .expect("it is made");
    let all_topics = MetadataRequest::default().with_topics(None);
    wait_for(
        "the two nodes with that listener, and no third leader",
        || {
            let (_, metadata) = client.call(&all_topics).ok()?;
            let ports: BTreeSet<i32> = metadata.brokers.iter().map(|it| it.port).collect();
            let partitions = metadata.topics.first()?.partitions.iter();
            let leaders: BTreeSet<i32> = partitions.map(|it| it.leader_id.0).collect();
            (ports == added && leaders == [-1, 1000, 2000].into()).then_some(())
        },
    );
    let groups = (0..40).map(|it| StrBytes::from_string(format!("group-{it}")));
    let request = FindCoordinatorRequest::default().with_coordinator_keys(groups.collect());
    wait_for(
        "coordinators on both nodes, and errors for the third's",
        || {
            let (_, found) = client.call(&request).ok()?;
            let found = found.coordinators.iter().map(|it| (it.error_code, it.port));
            let expected = added.iter().map(|port| (0, *port)).chain([(15, -1)]);
            (BTreeSet::from_iter(found) == expected.collect()).then_some(())
        },
    );
}

#[test]
fn a_node_that_waits_for_others_names_them_to_status_and_doctor() {
    let mut nodes = Nodes::down("cluster-waits");
    nodes.start_node(0);
    let [clients, others, _] = nodes.ports;

    let printed = wait_for("an answer", || {
        let printed = nodes.try_run("cluster status", "").err()?;
        printed.contains("serves no clients yet").then_some(printed)
    });
    let mut doctor = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    doctor.args(["doctor", "--listen", &format!("127.0.0.1:{}", clients[0])]);
    let found = doctor.output().expect("spawn failed").stdout;
    let found = String::from_utf8(found).expect("text");

    for (node, port) in [(2, others[1]), (3, others[2])] {
        let words = format!("node {node} at 127.0.0.1:{port} (missing since 2");
        assert!(printed.contains(&words), "{printed}");
        assert!(found.contains(&words), "{found}");
    }
    await_not_ready(&nodes, "waits for other nodes; no link to node 2, node 3");
}

#[test]
fn status_shows_the_controller_and_missing_nodes_and_inspect_shows_replicas() {
    let mut nodes = Nodes::start("cluster-seen");
    // The default replication factor is capped by the number of nodes at creation.
    wait_for("three nodes", || {
        let seen = status(&nodes)?;
        let all = seen["nodes"].as_array()?;
        let are_there = all.iter().all(|node| node["is_there"] == true);
        (all.len() == 3 && are_there).then_some(())
    });
    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 6", "")
    });
    nodes.await_healthy();
    nodes.produce(0, 100);
    check_metrics(&nodes);
    check_clocks(&nodes);
    check_config_scopes(&nodes);
    let healthy = nodes.try_run("cluster status --wait 60s", "");
    assert!(
        healthy
            .expect("it is healthy")
            .contains("may stop now: 1, 2, 3.")
    );

    nodes.kill(2);
    let seen = wait_for("a node that is missed", || {
        let seen = status(&nodes)?;
        let is_missed = !seen["nodes"][2]["is_there"].as_bool()?;
        (is_missed && seen["metadata_leader"].is_i64()).then_some(seen)
    });
    let since = seen["nodes"][2]["missing_since_ms"].as_i64();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.expect("a clock").as_millis() as i64;
    assert!(
        since.is_some_and(|at| (now - 60_000..=now).contains(&at)),
        "{seen}"
    );
    let text = nodes.run("cluster status", "").expect("it answers");
    for words in [
        "missing since 2",
        "is the controller.",
        "in sync: orders 0-5",
    ] {
        assert!(text.contains(words), "{text}");
    }

    for flag in ["--check", "--wait 300ms"] {
        let failure = nodes.try_run(&format!("cluster status {flag}"), "");
        assert!(failure.expect_err(flag).contains("node 3 is missing"));
    }

    nodes.stop(0);
    check_disk(&nodes);
}

/// Checks `inspect` on the first node's data after a clean shutdown.
fn check_disk(nodes: &Nodes) {
    let json: Value =
        serde_json::from_str(&inspect(nodes, 0, &["--output", "json"])).expect("JSON");
    let sets = json["replica_sets"].as_array().expect("replica sets");
    assert!(
        sets.iter()
            .all(|set| set["nodes"].as_array().is_some_and(|it| it.len() == 3))
    );
    let streams = json["shards"][0]["streams"].as_array().expect("streams");
    let orders = streams.iter().find(|it| it["partition"] == "orders-0");
    let orders = orders.expect("it has a replica");
    assert!(
        sets.iter().any(|set| set["id"] == orders["replica_set"]),
        "{json}"
    );
    assert_eq!(
        orders["committed_end"], orders["end"],
        "it was a clean stop"
    );
    let text = inspect(nodes, 0, &[]);
    assert!(
        text.contains("replica sets") && text.contains("(quorum)"),
        "{text}"
    );
}

#[test]
fn a_demoted_node_is_one_problem_and_the_others_may_stop_only_while_it_keeps_up() {
    let mut nodes = Nodes::start("cluster-demoted");
    let run = |words: &str| nodes.try_run(words, "").expect("it succeeds");
    run("cluster status --wait 60s");
    run("topic create orders --partitions 6 --config follower.replication.throttled.replicas=*");
    run("cluster status --wait 60s");

    run("cluster demote 3");

    let seen = wait_for("a demoted node that keeps up", || {
        let seen = status(&nodes)?;
        let is_out = seen["nodes"][2]["in_sync"] == 0;
        (is_out && seen["may_stop"].as_array()?.len() == 3).then_some(seen)
    });
    assert_eq!(seen["problems"], serde_json::json!(["node 3 is demoted"]));
    assert_eq!(seen["nodes"][2]["kept_out_of_isr"], 6);

    // The throttle makes the catch-up last.
    run("config set --all-brokers follower.replication.throttled.rate=1000");
    nodes.kill(2);
    let records = ("x".repeat(1_000) + "\n").repeat(10_000);
    wait_for("the records", || nodes.run("produce orders", &records));
    nodes.start_node(2);

    let seen = wait_for("a demoted node that is behind", || {
        status(&nodes).filter(|it| it["nodes"][2]["demoted_lag_ms"].as_u64() > Some(2_000))
    });
    assert_eq!(seen["nodes"][0]["waits_for_demoted"], true, "{seen}");
    assert_eq!(seen["may_stop"], serde_json::json!([3000]), "{seen}");
}

#[test]
fn without_a_majority_a_node_is_not_ready_and_a_script_can_wait_for_the_others() {
    let mut nodes = Nodes::start("cluster-minority");
    let wait = |nodes: &Nodes| nodes.try_run("cluster status --wait 60s", "");
    wait(&nodes).expect("it forms");

    nodes.kill(1);
    nodes.kill(2);

    await_not_ready(&nodes, "cut off from the metadata quorum");
    let mut check = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    check.args(["cluster", "status", "--check", "--bootstrap-server"]);
    let checked = check
        .arg(format!("127.0.0.1:{}", nodes.ports[0][0]))
        .output();
    assert_eq!(checked.expect("spawn failed").status.code(), Some(1));
    nodes.start_node(1);
    nodes.start_node(2);
    wait(&nodes).expect("it recovers");
}

#[test]
fn the_check_and_the_console_name_a_mistyped_bucket() {
    let scratch = Scratch::new("status-bucket");
    let console = free_ports(1).expect("one is free")[0];
    let start = |bucket: &str| {
        let url = format!(
            "remote.log.storage.url=file://{}",
            scratch.path(bucket).display()
        );
        let console = console.to_string();
        let flags = [
            "--dev",
            "--cores",
            "1",
            "--console",
            &console,
            "--override",
            &url,
        ];
        Broker::start(&scratch.path("data"), &flags)
    };
    let command =
        |broker: &Broker, line: &str| run(&format!("{line} --bootstrap-server {}", broker.address));
    let broker = start("bucket");
    for line in ["create t", "alter t --config remote.storage.enable=true"] {
        assert_eq!(command(&broker, &format!("topic {line}")).0, Some(0));
    }
    // A topic that is tiered later stores a marker, once the metadata has the bucket's identity.
    let has_marker = || std::fs::read_dir(scratch.path("bucket")).is_ok_and(|it| it.count() > 1);
    wait_for("the first marker", || has_marker().then_some(()));
    assert_eq!(command(&broker, "cluster status --wait 60s").0, Some(0));
    assert_eq!(broker.stop().0, Some(0));

    let broker = start("buckte");

    wait_for("the cause", || {
        let (code, text) = command(&broker, "cluster status --check");
        assert_eq!(code, Some(1), "{text}");
        text.contains("not the cluster's bucket").then_some(())
    });
    let report = get(console, "/api/v1/cluster").expect("it responds").1;
    let report: Value = serde_json::from_str(&report).expect("JSON");
    let message = &report["findings"][0]["message"];
    assert_eq!(
        message, "node 1 has a fault in the object store",
        "{report}"
    );
    assert_eq!(report["is_healthy"], false);
    assert_eq!(broker.stop().0, Some(0));
    let broker = start("bucket");
    assert_eq!(command(&broker, "cluster status --wait 60s").0, Some(0));
}
