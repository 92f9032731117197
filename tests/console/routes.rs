//! The routes that speak the Kafka protocol report what the command line reports.

use std::process::Command;

use serde_json::{Value, json};

use thalweg_runtime::probe::free_ports;

use super::browser::{Browser, JSON, column};
use super::{ANY_PORT, Node, THALWEG};
use crate::support::{Broker, Scratch, batch_of, serve, wait_for};

#[test]
fn a_topic_is_created_and_described_and_bad_requests_get_clear_errors() {
    // The node cannot reach the address that it advertises, as in many containers.
    let scratch = Scratch::new("console");
    let ports = free_ports(1).expect("a free port");
    let unserved = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mut command = Command::new(THALWEG);
    command.arg("serve").args(super::SMALL).args(ANY_PORT);
    command.arg(format!("--listen={}", ports[0]));
    command.arg(format!("--advertise={}", unserved.local_addr().unwrap()));
    command.arg("--data-dir").arg(scratch.path("data"));
    super::system::die_with_parent(&mut command);
    let broker = Broker::start_at(&scratch.path("data"), command, Some(ports[0]));
    let node = Node { broker, scratch };
    let browser = node.browser();

    (browser.post("topics", &json!({"name": "orders", "partitions": 2}))).ok();
    let batch = Some(batch_of(&[b"a", b"b"]));
    assert_eq!(node.broker.connect().produce("orders", 1, batch), (0, 0));

    let topic = browser.get("topics/orders").ok();
    assert_eq!(topic["partitions"][1]["end_offset"], "2");
    assert_eq!(column(&topic["partitions"], "isr"), ["[1]", "[1]"]);
    assert!(column(&topic["configs"], "name").contains(&"retention.ms".to_owned()));
    assert_eq!(browser.get("acls").ok()["is_enabled"], false);
    for route in ["topics/absent", "group?name=absent", "absent"] {
        assert_eq!(browser.get(route).error(), (404, "not_found"), "{route}");
    }
    for (body, expected) in [
        (r#"{"name": "orders"}"#, "TOPIC_ALREADY_EXISTS"),
        (r#"{"name": "<b>"}"#, "INVALID_TOPIC"),
        (r#"{"name": "t", "partitions": 0}"#, "field partitions"),
        (
            r#"{"name": "t", "partitions": 4294967297}"#,
            "field partitions",
        ),
        (r#"{"name": "t", "partition": 2}"#, "unknown field"),
        (r#"{"name": 7}"#, "field name"),
        ("[", "the body"),
    ] {
        let reply = browser.send("POST /api/v1/topics", JSON, body);
        assert!(
            reply.status == 400 && reply.text.contains(expected),
            "{reply:?}"
        );
    }
    assert_eq!(browser.get("topics/t").status, 404);
}

#[test]
fn a_reset_changes_offsets_only_when_it_is_executed() {
    let node = Node::open(&ANY_PORT);
    let (browser, mut client) = (node.browser(), node.broker.connect());
    client.create_topic("orders", 1);
    client.produce("orders", 0, Some(batch_of(&[&b"record"[..]; 9])));
    let name = "<b>/billing&é";
    let reset = |to: &Value, execute: bool| {
        let body = json!({"name": name, "topic": "orders", "to": to, "execute": execute});
        browser.post("group/reset", &body)
    };
    let group = || browser.get("group?name=%3Cb%3E%2Fbilling%26%C3%A9").ok();

    assert_eq!(reset(&json!({"offset": "4"}), true).ok()["executed"], true);
    for (to, new) in [
        (json!("earliest"), "0"),
        (json!("latest"), "9"),
        (json!({"shift": "-1"}), "3"),
        (json!({"offset": i64::MAX.to_string()}), "9"),
        (json!({"timestamp_ms": "1"}), "0"),
    ] {
        let row = json!({"topic": "orders", "partition": 0, "current": "4", "new": new});
        assert_eq!(
            reset(&to, false).ok(),
            json!({"executed": false, "rows": [row]})
        );
    }
    for to in [
        json!("soon"),
        json!({"offset": "-1"}),
        json!({"offset": 1, "shift": 1}),
    ] {
        assert_eq!(reset(&to, true).status, 400, "{to}");
    }

    assert_eq!(group()["kind"], "classic");
    assert_eq!(column(&group()["offsets"], "lag"), ["5"]);
    reset(&json!({"shift": "2"}), true).ok();
    let described = node.command(&format!("group describe {name}"));
    for (ours, theirs, value) in [("committed", "committed", "6"), ("end_offset", "end", "9")] {
        assert_eq!(column(&group()["offsets"], ours), [value]);
        assert_eq!(column(&described["offsets"], theirs), [value]);
    }
}

#[test]
fn the_rows_of_a_preview_are_committed_as_they_are_or_not_at_all() {
    let node = Node::open(&ANY_PORT);
    let (browser, mut client) = (node.browser(), node.broker.connect());
    client.create_topic("orders", 1);
    let mut produce = || client.produce("orders", 0, Some(batch_of(&[&b"record"[..]; 9])));
    let preview = |to: Value| {
        let body = json!({"topic": "orders", "to": to});
        json!({"rows": browser.post("groups/g/reset", &body).ok()["rows"], "execute": true})
    };
    let apply = |body: &Value| browser.post("groups/g/reset", body);
    let committed = || column(&browser.get("groups/g").ok()["offsets"], "committed");

    produce();
    let latest = preview(json!("latest"));
    produce();
    apply(&latest).ok();
    assert_eq!(committed(), ["9"]);

    let (back, earliest) = (preview(json!({"shift": -2})), preview(json!("earliest")));
    // A body of 2,000 rows is larger than other routes accept, but a reset must accept it.
    let repeated = json!({"rows": vec![&back["rows"][0]; 2_000], "execute": true});
    assert_eq!([&back, &repeated].map(|it| apply(it).status), [200; 2]);
    assert_eq!(apply(&earliest).json["error"]["code"], "preview_outdated");
    assert_eq!(committed(), ["7"]);

    let (earliest, latest) = (preview(json!("earliest")), preview(json!("latest")));
    let confirmed = json!({"confirm": "orders"});
    browser.post("topics/orders/empty", &confirmed).ok();
    assert_eq!(apply(&earliest).status, 409);
    (browser.change("DELETE", "groups/g", &json!({"confirm": "g"}))).ok();
    assert_eq!(apply(&latest).status, 409);
    assert_eq!(browser.get("groups/g").status, 404);
}

#[test]
fn the_command_commits_a_saved_dry_run_although_records_have_arrived() {
    let (node, scratch) = (Node::open(&ANY_PORT), Scratch::new("preview"));
    let mut client = node.broker.connect();
    client.create_topic("orders", 1);
    let mut produce = || client.produce("orders", 0, Some(batch_of(&[&b"record"[..]; 9])));
    let path = scratch.path("preview.json");
    produce();
    let preview = node.command("group reset-offsets g --topic orders --to-latest");
    std::fs::write(&path, preview.to_string()).expect("it is written");
    produce();

    let file = path.display();
    node.command(&format!(
        "group reset-offsets g --from-file {file} --execute"
    ));

    let described = node.command("group describe g");
    assert_eq!(column(&described["offsets"], "committed"), ["9"]);
}

#[test]
fn a_refused_reset_names_the_field_of_the_request_and_no_flag() {
    let node = Node::open(&ANY_PORT);

    for body in [
        json!({"name": "new", "to": "latest"}),
        json!({"name": "new", "to": "latest", "topic": "orders:x"}),
    ] {
        let reply = node.browser().post("group/reset", &body);

        assert_eq!(reply.status, 400, "{reply:?}");
        assert!(reply.text.contains("the field topic"), "{reply:?}");
    }
}

#[test]
fn the_cluster_route_reports_a_killed_node_with_a_remedy() {
    let scratch = Scratch::new("console");
    let peers = free_ports(3).expect("free ports");
    let peers = Vec::from_iter(peers.iter().map(ToString::to_string)).join(",");
    let start = |node: u16| {
        let (data, id) = (scratch.path(&format!("node-{node}")), node.to_string());
        let flags = ["--dev", "--cores=1", "--peers", &peers, "--node-id", &id];
        Broker::start_command(&data, serve(&data, &[&flags[..], &ANY_PORT].concat()))
    };
    // A broker dies with the thread that started it, so each thread waits for its channel to close.
    std::thread::scope(|scope| {
        let (started, banners) = std::sync::mpsc::channel();
        let mut running = Vec::from_iter((1..=3).map(|node| {
            let (started, (keep, end)) = (started.clone(), std::sync::mpsc::channel::<()>());
            scope.spawn(move || {
                let broker = start(node);
                started
                    .send((node, broker.banner()))
                    .expect("the test waits");
                drop(started);
                let _ = end.recv();
            });
            keep
        }));
        drop(started);
        let banners: std::collections::BTreeMap<_, _> = banners.iter().collect();
        let line = banners[&1].split_once("  console ").expect("a console").1;
        let browser = Browser::at(line);
        let await_cluster = |what, is_met: fn(&Value) -> bool| {
            wait_for(what, || Some(browser.get("cluster").json).filter(is_met))
        };

        let healthy = await_cluster("health", |it| it["is_healthy"] == true);
        running.pop();
        let degraded = await_cluster("the loss", |it| {
            it["nodes"][2]["state"] == "down" && !it["controller"].is_null()
        });

        assert_eq!(column(&healthy["nodes"], "node"), ["1", "2", "3"]);
        assert_eq!(column(&healthy["nodes"], "may_stop"), ["true"; 3]);
        assert_eq!(column(&degraded["nodes"], "may_stop"), ["false"; 3]);
        assert_eq!(degraded["findings"][0]["message"], "node 3 is missing");
        assert!(degraded["findings"][0]["remedy"].is_string());
    });
}
