//! `thalweg metrics`: the dashboard and the rules name only metrics that brokers serve.
//! `tests/nodes/prometheus.py` evaluates them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::Authority;

use super::cluster::Nodes;
use crate::support::http::get;
use crate::support::{Broker, Scratch, TIMEOUT, system};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

fn print(what: &str) -> String {
    let output = Command::new(THALWEG).args(["metrics", what]).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the words of `text` that start with `prefix`.
fn words<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    let words = words.filter(|it| it.starts_with(prefix) && *it != prefix);
    words.collect()
}

/// Starts a broker with a TLS listener, and returns it with its metrics address.
fn start_with_certificate(scratch: &Scratch) -> (Broker, SocketAddr) {
    let hosts = ["127.0.0.1".to_owned()];
    let issued = Authority::new("test").issue("broker", &hosts, Duration::from_hours(24));
    let pem = issued.key_pem + &issued.certificate_pem;
    std::fs::write(scratch.path("broker.pem"), pem).expect("a file");
    let ports = free_ports(3).expect("three are free");
    let mut serve = Command::new(THALWEG);
    serve.current_dir(scratch.path(""));
    serve.args(["serve", "--dev", "--cores", "1", "--data-dir", "data"]);
    serve.arg("--override=ssl.keystore.location=broker.pem");
    let listeners = format!("PLAINTEXT://{},SSL://{}", ports[0], ports[1]);
    serve.args(["--listen", &listeners, "--metrics", &ports[2].to_string()]);
    system::die_with_parent(&mut serve);
    let broker = Broker::start_at(&scratch.path("data"), serve, Some(ports[0]));
    (broker, ports[2])
}

#[test]
fn every_metric_of_the_dashboard_and_the_rules_is_served() {
    let scratch = Scratch::new("monitoring-tls");
    let (_broker, with_certificate) = start_with_certificate(&scratch);
    let nodes = Nodes::start("monitoring");
    nodes.await_healthy();
    let run = |command| nodes.try_run(command, "").expect(command);
    run("topic create orders");
    nodes.produce(0, 3);
    run("group reset-offsets g --topic orders --to-earliest --execute");
    // The age that fits is served only with this key. Records this new are never deleted.
    run("config set --all-brokers log.retention.disk.percent=1");
    let addresses = nodes.ports[2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));

    let printed = print("dashboard") + &print("rules");

    let mut missing = words(&printed, "thalweg_");
    assert!(missing.len() > 30, "{missing:?}");
    let deadline = Instant::now() + TIMEOUT;
    while !missing.is_empty() {
        assert!(Instant::now() < deadline, "not served: {missing:?}");
        for address in addresses.into_iter().chain([with_certificate]) {
            let (_, page) = get(address, "/metrics").expect("it answers");
            let served = words(&page, "thalweg_");
            missing.retain(|name| !served.contains(name));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn every_query_of_the_dashboard_uses_the_selected_data_source_and_job() {
    let dashboard: Value = serde_json::from_str(&print("dashboard")).expect("JSON");

    let variable = &dashboard["templating"]["list"][0];
    assert_eq!(variable["name"], "datasource");
    assert_eq!(variable["type"], "datasource");
    let panels = dashboard["panels"].as_array().expect("a list");
    let ids: BTreeSet<_> = panels.iter().map(|it| it["id"].as_u64()).collect();
    assert_eq!(ids.len(), panels.len());
    for panel in panels.iter().filter(|it| it["type"] != "row") {
        assert_eq!(panel["datasource"]["uid"], "${datasource}", "{panel}");
        for target in panel["targets"].as_array().expect("a list") {
            let query = target["expr"].as_str().expect("text");
            assert!(query.contains(r#"{job="$job""#), "{query}");
        }
    }
}

#[test]
fn the_manual_lists_every_alert() {
    let manual = include_str!("../../src/docs/operations.md");

    assert_eq!(words(manual, "Thalweg"), words(&print("rules"), "Thalweg"));
}
