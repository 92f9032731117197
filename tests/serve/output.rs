//! Tests the startup banner, JSON logs and shell completions.

use std::fs;
use std::io::{BufRead, BufReader};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::{Broker, Client, Scratch, serve, wait_for};

/// Starts a broker and returns its banner once that contains `last`.
fn banner(name: &str, flags: &[&str], last: &str) -> String {
    let scratch = Scratch::new(name);
    let data_dir = scratch.path("data");
    let broker = Broker::start_command(&data_dir, serve(&data_dir, flags));
    let printed = wait_for("the introduction", || {
        let printed = fs::read_to_string(data_dir.with_extension("out")).ok()?;
        printed.contains(last).then_some(printed)
    });
    assert_eq!(broker.stop().0, Some(0));
    printed
}

#[test]
fn the_banner_shows_addresses_resources_and_durability() {
    let flags = ["--cores", "1", "--allow-buffered"];

    let printed = banner("serve-says", &flags, "started in");

    for label in [
        "listens on",
        "clients use",
        "directory",
        "shards       1 on 1 cores",
        "durability",
        "device",
        "cache",
    ] {
        let found = printed
            .lines()
            .find(|line| line.trim_start().starts_with(label));
        assert!(found.is_some(), "no {label:?}: {printed}");
    }
    let device = printed.lines().find(|line| line.contains("device  "));
    let device = device.expect("it was found");
    for word in ["direct I/O", "free"] {
        assert!(device.contains(word), "no {word:?}: {device}");
    }
}

#[test]
fn the_banner_names_the_setting_that_relaxes_durability() {
    let flags = ["--override", "log.flush.interval.messages=1000"];

    let printed = banner("serve-relaxed", &flags, "started in");

    let expected = "acknowledged before the flush, as log.flush.interval.messages=1000 asks";
    assert!(printed.contains(expected), "{printed}");
}

/// Returns the listen address once the startup time is printed, asserting that it accepts
/// connections.
fn served_at(printed: &str) -> Option<SocketAddr> {
    let (before, _) = printed.split_once("started")?;
    let (_, listens) = before.split_once("listens")?;
    let (_, address) = listens.split_once("127.0.0.1:")?;
    let digits = address.split(|c: char| !c.is_ascii_digit()).next()?;
    let address = SocketAddr::from(([127, 0, 0, 1], digits.parse().ok()?));
    TcpStream::connect(address).expect("clients are served");
    Some(address)
}

#[test]
fn the_startup_time_is_printed_once_clients_are_served() {
    let scratch = Scratch::new("serve-took");
    let flags = ["--cores", "2", "--allow-buffered", "--output"];
    for form in ["text", "json"] {
        let data_dir = scratch.path(form);
        let command = serve(&data_dir, &[&flags[..], &[form]].concat());

        let broker = Broker::start_with_parser(&data_dir, command, served_at);

        let printed = broker.banner();
        let last = printed.lines().last().expect("a line");
        assert!(last.contains("started"), "{printed}");
        assert_eq!(broker.stop().0, Some(0));
    }
}

#[test]
fn a_closed_log_pipe_does_not_stop_the_broker() {
    let scratch = Scratch::new("serve-unread");
    let (data_dir, out) = (scratch.path("data"), scratch.path("out"));
    let mut command = serve(&data_dir, &["--cores", "1", "--allow-buffered"]);
    command.env("RUST_LOG", "debug").stderr(Stdio::piped());
    command.stdout(fs::File::create(&out).expect("a file for its output"));
    let mut broker = command.spawn().expect("spawn failed");
    drop(broker.stderr.take());
    let address = wait_for("its start", || served_at(&fs::read_to_string(&out).ok()?));

    for _ in 0..3 {
        let mut http = TcpStream::connect(address).expect("it listens");
        http.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("sent");
        // The broker closes the connection and logs that.
        let _ = http.read_to_end(&mut Vec::new());
    }

    Client::try_connect(address)
        .and_then(|mut client| client.try_metadata())
        .expect("clients are served");
    assert_eq!(broker.try_wait().expect("ours"), None);
    broker.kill().and_then(|()| broker.wait()).expect("ours");
}

#[test]
fn the_json_log_format_has_one_object_per_line() {
    let scratch = Scratch::new("serve-log");
    let data_dir = scratch.path("data");
    let flags = ["--log-format", "json", "--cores", "1", "--allow-buffered"];
    let mut command = serve(&data_dir, &flags);
    command.env("RUST_LOG", "debug");
    let broker = Broker::start_command(&data_dir, command);
    assert!(broker.connect().create_topic("t", 1));
    assert_eq!(broker.stop().0, Some(0));

    let log = fs::read_to_string(data_dir.with_extension("log")).expect("a log");

    assert!(!log.is_empty());
    for line in log.lines() {
        let entry: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{line}: {e}"));
        for key in ["timestamp", "level", "target", "fields"] {
            assert!(entry.get(key).is_some(), "no {key}: {line}");
        }
    }
}

#[test]
fn every_shell_gets_completions_that_name_the_commands() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        let output = command.args(["completions", shell]).output().expect("ours");

        assert!(output.status.success(), "{shell}");
        let printed = String::from_utf8(output.stdout).expect("text");
        for name in ["serve", "reset-offsets", "listener-layout"] {
            assert!(printed.contains(name), "{shell}: no {name}");
        }
    }
}

#[test]
fn the_broker_accepts_connections_as_soon_as_it_says_that_it_listens() {
    let scratch = Scratch::new("serve-listens");
    for _ in 0..5 {
        let mut command = serve(&scratch.path("data"), &["--dev", "--cores", "1"]);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();

        let connection = lines.map_while(Result::ok).find_map(|line| {
            let (_, address) = line.split_once("listens on")?;
            Some(TcpStream::connect(address.trim()))
        });

        child.kill().and_then(|()| child.wait()).expect("it ends");
        assert!(matches!(connection, Some(Ok(_))), "{connection:?}");
    }
}
