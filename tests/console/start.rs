//! Where the console listens, and when a broker refuses to start with it.

use std::net::TcpListener;

use serde_json::Value;

use thalweg_runtime::probe::free_ports;

use super::browser::Browser;
use super::{ANY_PORT, Node, SMALL, secured_command};
use crate::support::{Broker, Scratch, run_failing, serve};

#[test]
fn a_broker_starts_although_the_default_port_is_taken() {
    // Another test's broker may have the port now, and free it at any time.
    let line = super::wait_for("a start while the port is taken", || {
        let holder = TcpListener::bind("127.0.0.1:9592");
        let node = Node::open(&[]);
        node.browser().get("session").ok();
        let line = node.summary("console").expect("it is on by default");
        (holder.is_ok() || !line.contains(":9592/")).then_some(line)
    });

    assert!(line.starts_with("http://127.0.0.1:"), "{line}");
    assert!(line.ends_with("(port 9592 is taken)"), "{line}");
}

#[test]
fn the_console_is_configured_like_other_settings_and_is_in_the_json_summary() {
    let scratch = Scratch::new("console");
    let config = scratch.path("thalweg.toml");
    std::fs::write(&config, "console = \"off\"\nconsole-read-only = true\n").expect("a file");
    let config = format!("--config={}", config.display());
    let data = scratch.path("data");
    let flags = [&SMALL[..], &[&config, "--config-from-env", "--output=json"]].concat();
    let mut command = serve(&data, &flags);
    command.env("KAFKA_CONSOLE", "127.0.0.1:0");
    let summary = |text: &str| serde_json::from_str::<Value>(text.lines().next()?).ok();
    let address = |text: &str| summary(text)?["listens_on"][0].as_str()?.parse().ok();

    let broker = Broker::start_with_parser(&data, command, address);

    let summary = summary(&broker.banner()).expect("it is printed");
    let browser = Browser::at(summary["console"].as_str().expect("a URL"));
    assert_eq!(browser.get("session").ok()["read_only"], true);
    assert_eq!(Node::open(&[&config]).summary("console"), None);
}

#[test]
fn a_given_address_that_is_taken_or_unsafe_is_an_error() {
    let scratch = Scratch::new("console");
    let holder = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = format!("--console={}", holder.local_addr().unwrap());
    let twice = free_ports(1).expect("a free port")[0];
    let twice = format!("--console={twice} --metrics={twice}");

    for (flags, code, expected) in [
        (&*taken, 69, "--console off"),
        (&twice, 69, "the broker has this port"),
        ("--console=0.0.0.0:0", 78, "has no login"),
        ("--console=nowhere", 2, "--console"),
        ("--console-hosts=http://a", 78, "without a scheme"),
        ("--metrics=127.0.0.1:0 --metrics-login", 78, "SCRAM"),
    ] {
        let flags: Vec<&str> = flags.split(' ').chain(SMALL).collect();
        let (found, message) = run_failing(serve(&scratch.path("data"), &flags));

        assert!(
            found == Some(code) && message.contains(expected),
            "{found:?} {message}"
        );
        assert!(!scratch.path("data").exists());
    }
    for flags in [
        &["--console=0.0.0.0:0"][..],
        &["--metrics=0.0.0.0:0", "--metrics-login"],
    ] {
        let (_, message) = run_failing(secured_command(&scratch, "SASL_PLAINTEXT", "", flags).0);
        assert!(message.contains("passwords without TLS"), "{message}");
    }
    let flags = ["--console=0.0.0.0:0", "--console-allow-remote"];
    let line = Node::secured("SASL_PLAINTEXT", "", &flags).summary("console");
    assert!(line.unwrap().contains("other machines reach it"));
}

#[test]
fn the_console_is_off_if_clients_authenticate_but_not_with_scram_alone() {
    for (protocol, more) in [
        ("SSL", "ssl.client.auth=required"),
        (
            "SASL_SSL",
            "listener.name.sasl_ssl.ssl.client.auth=required",
        ),
        ("SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN"),
    ] {
        let scratch = Scratch::new("console");
        let line = Node::secured(protocol, more, &[]).summary("console");
        let (code, message) = run_failing(secured_command(&scratch, protocol, more, &ANY_PORT).0);

        assert!(line.as_ref().unwrap().starts_with("off: "), "{line:?}");
        assert!(code == Some(78) && message.contains("SCRAM"), "{message}");
    }
}
