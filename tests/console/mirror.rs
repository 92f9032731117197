//! The route `mirror`, and changes to a copy, with a real mirror between two brokers.

use std::process::Command;

use serde_json::{Value, json};

use super::browser::{Browser, acl, column};
use super::openapi::mismatches_of_get;
use super::{ANY_PORT, Node, PASSWORD, THALWEG};
use crate::support::{batch_of, system, wait_for};

/// Lets the mirror use the PLAINTEXT listener.
const OPEN_TO_MIRROR: &str = "allow.everyone.if.no.acl.found=true";

/// A `thalweg mirror run`, which is killed when it is dropped.
struct Running(std::process::Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn mirror(args: &str, source: &Node, target: &Node) -> Command {
    let mut command = Command::new(THALWEG);
    command.arg("mirror").args(args.split(' '));
    command.arg(format!("--from={}", source.broker.address));
    command.arg(format!("--to={}", target.broker.address));
    system::die_with_parent(&mut command);
    command
}

fn finish(mut command: Command) {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
}

/// Returns a broker whose topics each have two records.
fn source_with(topics: &[&str]) -> Node {
    let source = Node::open(&ANY_PORT);
    let mut client = source.broker.connect();
    for name in topics {
        client.create_topic(name, 1);
        assert_eq!(client.produce(name, 0, Some(batch_of(&[b"a", b"b"]))).0, 0);
    }
    source
}

fn await_report(browser: &Browser, what: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, || {
        Some(browser.get("mirror?sort=state").json).filter(&is_met)
    })
}

#[test]
fn the_lag_is_known_only_while_the_mirror_runs_and_a_stopped_topic_comes_first() {
    let (source, target) = (source_with(&["orders", "stock"]), Node::open(&ANY_PORT));
    let (browser, of_source) = (target.browser(), source.browser());
    let reset = json!({"topic": "orders", "to": "latest", "execute": true});
    of_source.post("groups/billing/reset", &reset).ok();
    let before = browser.get("mirror").ok();
    assert!(before["total"] == 0 && before["lag_offsets"].is_null());
    assert_eq!(browser.get("topics/_thalweg_mirror").status, 404);

    let running = Running(mirror("run", &source, &target).spawn().expect("it runs"));
    let copied = await_report(&browser, "the copies", |it| {
        it["lag_offsets"] == "0" && it["copied_groups"]["names"] == json!(["billing"])
    });
    assert_eq!(column(&copied["rows"], "state"), ["copying", "copying"]);
    assert_eq!(mismatches_of_get(&browser, "/mirror"), [""; 0]);

    finish(mirror("move-group billing", &source, &target));
    (of_source.change("DELETE", "topics/stock", &json!({"confirm": "stock"}))).ok();
    of_source.post("topics", &json!({"name": "stock"})).ok();
    let stopped = await_report(&browser, "the stop", |it| {
        it["rows"][0]["reason"]
            .to_string()
            .contains("created again")
            && it["moved_groups"]["total"] == 1
    });
    assert_eq!(column(&stopped["rows"], "name"), ["stock", "orders"]);
    assert_eq!(column(&stopped["rows"], "lag_offsets"), ["null", "0"]);
    assert!(stopped["lag_offsets"].is_null() && stopped["copied_groups"]["total"] == 0);

    system::terminate(running.0.id());
    let ended = await_report(&browser, "the end", |it| it["states"]["not-running"] == 1);
    assert_eq!(column(&ended["rows"], "state"), ["stopped", "not-running"]);
    assert_eq!(column(&ended["rows"], "lag_offsets"), ["null", "null"]);
    assert_eq!(browser.get("mirror?sort=x").status, 400);
}

#[test]
fn the_report_needs_read_on_the_state_topic_and_hides_the_topics_of_others() {
    let source = source_with(&["orders", "secret"]);
    let target = Node::secured("SASL_SSL", OPEN_TO_MIRROR, &ANY_PORT);
    finish(mirror("run --until-caught-up", &source, &target));
    let admin = target.browser().login("admin", PASSWORD);
    let allow = |user, operation, topic| admin.post("acls", &acl(user, operation, "Topic", topic));
    allow("describer", "Describe", "_thalweg_mirror").ok();
    allow("reader", "Read", "_thalweg_mirror").ok();
    allow("admin", "Read", "secret").ok();
    let [nobody, describer, reader] = ["nobody", "describer", "reader"].map(|name| {
        (admin.post("users", &json!({"name": name, "password": "secret"}))).ok();
        target.browser().login(name, "secret")
    });

    assert_eq!(admin.names("mirror"), ["orders", "secret"]);
    assert_eq!(reader.names("mirror"), ["orders"]);
    for reply in [nobody.get("mirror"), describer.get("mirror")] {
        assert_eq!(reply.error(), (403, "forbidden"));
        assert!(
            reply.text.contains("needs Read on _thalweg_mirror"),
            "{reply:?}"
        );
    }
    assert_eq!(target.browser().get("mirror").status, 401);
    // Quotas and the audit log must not take the console for the mirror.
    let ids = wait_for("the reader's connections", || {
        reader.get("mirror").ok();
        let mut rows = admin.get("clients").ok()["rows"].take();
        rows.as_array_mut()?
            .retain(|it| it["user"].to_string().contains("reader"));
        let counts = rows.as_array()?.iter().map(|it| it["connections"].as_u64());
        // The other routes have at most two connections, and the mirror's driver has two.
        (counts.sum::<Option<u64>>()? >= 3).then(|| column(&rows, "client_id"))
    });
    assert_eq!(ids, ["thalweg-console"]);
}

#[test]
fn a_copy_refuses_the_changes_that_would_break_it_until_it_is_promoted() {
    let (source, target) = (source_with(&["orders"]), Node::open(&ANY_PORT));
    finish(mirror("run --until-caught-up", &source, &target));
    let browser = target.browser();
    let post = |route: &str, body: &Value| browser.post(&format!("topics/orders/{route}"), body);
    let changes = [
        ("records", json!({"records": [{"value": "c"}]})),
        ("partitions", json!({"partitions": 2})),
        ("empty", json!({"confirm": "orders"})),
    ];
    let writable = ("configs", json!({"configs": {"mirror.state": "none"}}));

    for (route, body) in changes.iter().chain([&writable]) {
        let reply = post(route, body);
        assert!(
            reply.status >= 400 && reply.text.contains("mirror.state"),
            "{reply:?}"
        );
    }
    post("configs", &json!({"durability": "relaxed"})).ok();
    let topic = browser.get("topics/orders").ok();
    assert_eq!(topic["mirror_state"], "mirroring");
    assert_eq!(column(&topic["partitions"], "start_offset"), ["0"]);
    assert_eq!(column(&topic["partitions"], "end_offset"), ["2"]);

    finish(mirror("promote orders --force", &source, &target));
    await_report(&browser, "the promotion", |it| {
        it["states"]["promoted"] == 1
    });
    assert_eq!(browser.get("topics/orders").ok()["mirror_state"], "none");
    for (route, body) in &changes {
        post(route, body).ok();
    }
}
