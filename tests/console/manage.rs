//! The routes that change and delete topics and groups. `tests/browser/manage.js` has three nodes.

use serde_json::{Value, json};

use super::browser::{Browser, column};
use super::{ANY_PORT, Node};
use crate::support::batch_of;

const UNCONFIRMED: (u16, &str) = (409, "confirmation_required");

/// Returns the value and the source of a config of the topic `orders`.
fn config(browser: &Browser, key: &str) -> [Value; 2] {
    let topic = browser.get("topics/orders").ok();
    let mut configs = topic["configs"].as_array().into_iter().flatten();
    let found = configs
        .find(|it| it["name"] == key)
        .expect("a topic config");
    ["value", "source"].map(|field| found[field].clone())
}

#[test]
fn configs_take_units_and_a_shorter_retention_needs_a_confirmation() {
    let node = Node::open(&ANY_PORT);
    let browser = node.browser();
    let alter = |body| browser.post("topics/orders/configs", &body);
    let configs = json!({"retention.ms": " 30 d", "retention.bytes": "1GiB"});
    let topic = json!({"name": "orders", "durability": "relaxed", "configs": configs});
    browser.post("topics", &topic).ok();

    for configs in [
        json!({"retention.ms": "1h", "segment.ms": "1h"}),
        json!({"retention.ms": null}),
        json!({"cleanup.policy": "compact"}),
    ] {
        assert_eq!(alter(json!({ "configs": configs })).error(), UNCONFIRMED);
    }
    assert_eq!(config(&browser, "retention.ms"), ["2592000000", "topic"]);
    assert_eq!(config(&browser, "segment.ms")[1], "default");
    assert_eq!(browser.get("topics/orders").ok()["durability"], "relaxed");

    alter(json!({"configs": {"retention.bytes": "2G"}, "durability": "flushed"})).ok();
    alter(json!({"configs": {"retention.ms": null}, "confirm": "orders"})).ok();
    assert_eq!(config(&browser, "retention.bytes"), ["2147483648", "topic"]);
    assert_eq!(config(&browser, "retention.ms"), ["604800000", "default"]);
    assert_eq!(browser.get("topics/orders").ok()["durability"], "flushed");
}

#[test]
fn a_refused_change_has_its_reason_and_no_advice_for_the_command_line() {
    let node = Node::open(&ANY_PORT);
    let browser = node.browser();
    let set = |key: &str, value: &str| json!({"configs": {key: value}});
    let topic = json!({"name": "t", "configs": {"cleanup.policy": "compact"}});
    browser.post("topics", &topic).ok();
    let conflict = json!({"durability": "flushed", "configs": {"flush.ms": 5}});
    let replicated = json!({"name": "fast.metrics", "replication_factor": 2});
    let shift = |topic| json!({"topic": topic, "to": {"shift": 1}});
    let (configs, reset) = ("topics/t/configs", "groups/g/reset");

    for (route, body, expected) in [
        ("topics", replicated, "fast.metrics: INVALID_REPLICATION"),
        (configs, set("retention.ms", "1,5h"), "1h30m"),
        (configs, set("retention.bytes", "1Gb"), "use KiB"),
        (configs, set("retention", "1"), "Unknown topic config"),
        (configs, conflict, "conflicts with flush.ms=5"),
        (configs, json!({"durability": 1}), "flushed or relaxed"),
        (configs, json!({"configs": []}), "an object"),
        (configs, json!({}), "configs or durability"),
        ("topics/t/partitions", json!({"partitions": 1}), "increased"),
        ("topics/t/empty", json!({"confirm": "t"}), "cleanup.policy"),
        ("topics/u/empty", json!({"confirm": "u"}), "UNKNOWN_TOPIC"),
        (reset, shift("t:99"), "no partition t:99"),
        (reset, shift("t:0"), "no current committed offset"),
    ] {
        let text = browser.post(route, &body).text;

        assert!(text.contains(expected), "{text}");
        assert!(!text.contains("--") && !text.contains("thalweg"), "{text}");
    }
    for route in ["nodes/9/configs", "nodes/x/configs", "groups/absent"] {
        assert_eq!(browser.get(route).error(), (404, "not_found"), "{route}");
    }
}

#[test]
fn nothing_is_deleted_until_its_name_is_repeated() {
    let node = Node::open(&ANY_PORT);
    let (browser, mut client) = (node.browser(), node.broker.connect());
    client.create_topic("orders", 2);
    client.produce("orders", 1, Some(batch_of(&[b"a", b"b"])));
    let reset = json!({"topic": "orders:1", "to": "latest", "execute": true});
    browser.post("groups/a%2Fb/reset", &reset).ok();
    let starts = || {
        column(
            &browser.get("topics/orders").ok()["partitions"],
            "start_offset",
        )
    };
    let check = |method, route, name: &str, is_done: &dyn Fn() -> bool| {
        for body in [json!({}), json!({"confirm": true}), json!({"confirm": "x"})] {
            assert_eq!(browser.change(method, route, &body).error(), UNCONFIRMED);
        }
        assert!(!is_done(), "{route}");
        browser
            .change(method, route, &json!({ "confirm": name }))
            .ok();
        assert!(is_done(), "{route}");
    };

    check("POST", "topics/orders/empty", "orders", &|| {
        starts() == ["0", "2"]
    });
    for (route, name) in [("groups/a%2Fb", "a/b"), ("topics/orders", "orders")] {
        check("DELETE", route, name, &|| browser.get(route).status == 404);
    }
}
