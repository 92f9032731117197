//! The console has only the rights of its user.

use serde_json::json;

use thalweg_tls::TlsSettings;

use super::browser::{Browser, acl, changes, column};
use super::{ANY_PORT, Node, PASSWORD};
use crate::support::wait_for;

/// The routes that are about the cluster, the topic `orders` or the group `billing`.
const GUARDED: [&str; 15] = [
    "nodes/1/configs",
    "groups/billing",
    "nodes",
    "clients",
    "latency",
    "security",
    "cluster",
    "history?of=cluster",
    "history?of=topic&name=orders",
    "history?of=group&name=billing",
    "topics/orders",
    "topics/orders/records",
    "group?name=billing",
    "users",
    "acls",
];

fn add_user(admin: &Browser, name: &str, password: &str) {
    let user = json!({"name": name, "password": password});
    admin.post("users", &user).ok();
}

/// Creates a topic with a record, and a group that lags in it.
fn add_pipeline(admin: &Browser, topic: &str, group: &str) {
    admin.post("topics", &json!({ "name": topic })).ok();
    let records = json!({"records": [{"value": "secret"}]});
    admin
        .post(&format!("topics/{topic}/records"), &records)
        .ok();
    let reset = json!({"name": group, "topic": topic, "to": "earliest", "execute": true});
    admin.post("group/reset", &reset).ok();
}

#[test]
fn a_plaintext_listener_is_no_way_around_the_login() {
    let open = "allow.everyone.if.no.acl.found=true";
    let node = Node::secured("SASL_PLAINTEXT", open, &ANY_PORT);
    let nobody = node.browser();
    let admin = nobody.login("admin", PASSWORD);
    let forged = nobody.with_authorization("Bearer AAAA");

    for browser in [&nobody, &forged] {
        for route in GUARDED.iter().chain(&["overview", "topics", "groups"]) {
            assert_eq!(browser.get(route).error(), (401, "login_required"));
        }
        for (method, route, body) in changes() {
            assert_eq!(browser.change(method, route, &body).status, 401);
        }
    }
    assert!(node.summary("console").unwrap().contains("log in"));
    assert_eq!(nobody.send("GET /", "", "").status, 200);
    let session = nobody.get("session").ok();
    assert!(session["login_required"] == true && session["user"].is_null());
    assert_eq!(admin.get("session").ok()["user"], "admin");
    assert_eq!(nobody.basic("admin", PASSWORD).names("users"), ["admin"]);
    admin.change("DELETE", "session", &json!({})).ok();
    assert_eq!(admin.get("topics").status, 401);
    // Even while a program's session with the right password is open.
    let guess = || nobody.basic("admin", "guess").get("topics").status;
    assert_eq!(guess(), 401);
    wait_for("the throttle", || (guess() == 429).then_some(()));
    assert_eq!(nobody.try_login("absent", "guess").status, 401);
    assert!(!node.broker.log().contains(PASSWORD));
}

#[test]
fn a_user_sees_and_changes_only_what_its_acls_allow() {
    let node = Node::secured("SASL_SSL", "", &ANY_PORT);
    let admin = node.browser().login("admin", PASSWORD);
    add_pipeline(&admin, "orders", "billing");
    add_pipeline(&admin, "public", "readers");
    add_user(&admin, "eve", "pw");
    let bobs = acl("bob", "Read", "Topic", "orders");
    admin.post("acls", &bobs).ok();
    let is_listed = || admin.names("topics").len() == 2 && admin.names("groups").len() == 2;
    wait_for("the figures", || is_listed().then_some(()));
    let eve = admin.login("eve", "pw");

    for route in GUARDED {
        admin.get(route).ok();
        let reply = eve.get(route);
        // History does not reveal whether a name exists.
        let is_hidden = route.contains("history") && reply.status == 404;
        assert!(reply.status == 403 || is_hidden, "{route}: {reply:?}");
    }
    for (method, route, body) in changes() {
        let reply = eve.change(method, route, &body);
        assert_eq!(reply.error(), (403, "forbidden"), "{method} {route}");
    }
    let preview = json!({"name": "billing", "to": "latest"});
    assert_eq!(eve.post("group/reset", &preview).status, 403);
    assert_eq!((eve.names("topics"), eve.names("groups")), (vec![], vec![]));
    assert_eq!(eve.get("overview").ok()["topics"], 0);
    assert_eq!(eve.get("session").ok()["may_describe_cluster"], false);
    assert_eq!(admin.names("users"), ["admin", "eve"]);
    assert_eq!(admin.get("acls").ok()["rows"], json!([bobs]));
    assert_eq!(admin.get("topics/new").status, 404);
    let offsets = &admin.get("group?name=billing").ok()["offsets"];
    assert_eq!(column(offsets, "lag"), ["1"]);

    let of_topic = acl("eve", "Describe", "Topic", "public");
    admin.post("acls", &of_topic).ok();
    (admin.post("acls", &acl("eve", "Describe", "Group", "readers"))).ok();
    wait_for("the group", || eve.names("groups").pop());
    assert_eq!(
        [eve.names("topics"), eve.names("groups")],
        [["public"], ["readers"]]
    );
    assert!(eve.get("topics/public").ok()["configs_error"].is_string());
    assert_eq!(eve.get("topics/public/records").status, 403);
    admin.change("DELETE", "acls", &of_topic).ok();
    assert_eq!(admin.change("DELETE", "acls", &of_topic).status, 404);
    (admin.post("acls", &acl("eve", "Describe", "Cluster", "kafka-cluster"))).ok();
    wait_for("the cluster", || {
        (eve.get("nodes").status == 200).then_some(())
    });
    assert_eq!(eve.names("topics"), [""; 0]);
}

#[test]
fn a_removed_user_or_a_changed_password_ends_the_session() {
    // The command line acts as ANONYMOUS here, so the console is not told of its change.
    let supers = "super.users=User:admin;User:ANONYMOUS";
    let node = Node::secured("SASL_PLAINTEXT", supers, &ANY_PORT);
    let admin = node.browser().login("admin", PASSWORD);
    let added = node.command("user add alice --generate-password --mechanism SCRAM-SHA-256");
    let password = added["password"].as_str().expect("it is printed");
    add_user(&admin, "bob", "pw");
    let (alice, bob) = (admin.login("alice", password), admin.login("bob", "pw"));
    let program = admin.basic("alice", password);

    bob.get("topics").ok();
    (admin.change("DELETE", "users", &json!({"name": "bob"}))).ok();
    wait_for("the end", || {
        (bob.get("topics").status == 401).then_some(())
    });
    alice.get("topics").ok();
    program.get("topics").ok();
    node.command("user add alice --generate-password");

    for browser in [alice, program] {
        let has_ended = || browser.get("topics").status == 401;
        wait_for("the end", || {
            std::thread::sleep(std::time::Duration::from_millis(50));
            has_ended().then_some(())
        });
    }
    admin.get("topics").ok();
    let myself = admin.change("DELETE", "users", &json!({"name": "admin"}));
    assert_eq!(myself.status, 400);
}

#[test]
fn after_a_change_for_one_mechanism_the_old_password_does_not_log_in() {
    let supers = "super.users=User:admin;User:ANONYMOUS";
    let node = Node::secured("SASL_PLAINTEXT", supers, &ANY_PORT);
    let nobody = node.browser();
    nobody.login("admin", PASSWORD);

    let added = node.command("user add admin --generate-password --mechanism SCRAM-SHA-512");

    let password = added["password"].as_str().expect("it is printed");
    nobody.login("admin", password).get("topics").ok();
    assert_eq!(nobody.try_login("admin", PASSWORD).status, 401);
}

#[test]
fn without_a_login_the_console_is_the_user_anonymous() {
    let node = Node::secured("SSL", "", &ANY_PORT);
    let browser = node.browser();

    assert!(node.summary("console").unwrap().contains("User:ANONYMOUS"));
    assert_eq!(browser.get("session").ok()["login_required"], false);
    assert_eq!(browser.get("nodes").status, 403);
    assert_eq!(browser.post("topics", &json!({"name": "t"})).status, 403);
}

#[test]
fn on_other_addresses_the_console_and_metrics_speak_https_and_need_a_login() {
    let flags = [
        "--console=0.0.0.0:0",
        "--metrics=0.0.0.0:0",
        "--metrics-login",
    ];
    let node = Node::secured("SASL_SSL", "", &flags);
    let authority = node.scratch.path("ca.pem").display().to_string();
    let settings = TlsSettings::read(&|key| (key == "ssl.ca.location").then(|| authority.clone()));
    let tls = settings.and_then(|it| it.client()).ok();
    let [console, metrics] = ["console", "metrics"].map(|label| {
        let line = node.summary(label).expect("it is on");
        assert!(line.starts_with("https://"), "{line}");
        let tls = tls.clone();
        Browser {
            tls,
            ..Browser::at(&line)
        }
    });
    let admin = console.login("admin", PASSWORD);
    add_user(&admin, "eve", "pw");
    admin.post("topics", &json!({"name": "large"})).ok();
    let value = "x".repeat(40_000);
    let records = json!({"records": vec![json!({ "value": value }); 20]});
    let status = |browser: &Browser, path| browser.send(&format!("GET {path}"), "", "").status;

    admin.post("topics/large/records", &records).ok();
    let exported = admin.get("topics/large/records?from=earliest&format=ndjson");

    assert_eq!(exported.text.matches(&value).count(), 20);
    for path in ["/metrics", "/slowest"] {
        assert_eq!(status(&metrics, path), 401);
        assert_eq!(status(&metrics.basic("eve", "pw"), path), 403);
        assert_eq!(status(&metrics.basic("admin", PASSWORD), path), 200);
    }
    assert_eq!(status(&metrics, "/readyz"), 200);
}
