//! Tests `doctor` on listen and advertised addresses that do not reach the broker.

use std::net::TcpListener;
use std::process::Command;

use super::{doctor, free_port, run_doctor};
use crate::support::{Broker, Scratch};

/// Extracts the flags of a suggested `thalweg serve` command, which `doctor` also accepts.
fn flags_of(fix: &str) -> Vec<&str> {
    let flags = fix.strip_prefix("thalweg serve ").expect("a way to start");
    // A fix may end with a comment.
    let (flags, _) = flags.split_once(" #").unwrap_or((flags, ""));
    flags.split_whitespace().collect()
}

#[test]
fn a_closed_port_in_the_advertised_address_is_found_and_the_fix_names_the_open_one() {
    let scratch = Scratch::new("doctor-closed");
    let data_dir = scratch.path("data");
    let listen = format!("127.0.0.1:{}", free_port());
    let closed = format!("127.0.0.1:{}", free_port());

    let report = run_doctor(doctor(
        &data_dir,
        &["--listen", &listen, "--advertise", &closed],
    ));

    let fix = report.problem("advertised", "is closed");
    let fixed = run_doctor(doctor(&data_dir, &flags_of(&fix)));
    assert_eq!(fixed.state("advertised"), "ok", "after {fix}");
}

#[test]
fn an_advertised_address_where_somebody_else_listens_is_found() {
    let scratch = Scratch::new("doctor-other");
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let other = other.local_addr().expect("bound").to_string();

    let report = run_doctor(doctor(&scratch.path("data"), &["--advertise", &other]));

    report.problem("advertised", "something else listens");
}

#[test]
fn unresolvable_and_wildcard_advertised_addresses_are_problems() {
    let scratch = Scratch::new("doctor-names");
    for (advertised, expected) in [
        ("no-such-host.invalid:9092", "cannot resolve"),
        ("0.0.0.0:9092", "not an address that clients"),
    ] {
        let report = run_doctor(doctor(&scratch.path("data"), &["--advertise", advertised]));
        let fix = report.problem("advertised", expected);
        assert!(fix.contains("--advertise"), "{fix}");
    }
}

#[test]
fn a_wildcard_listener_that_advertises_nothing_or_localhost_gets_advice() {
    let scratch = Scratch::new("doctor-wildcard");
    let data_dir = scratch.path("data");
    let listen = format!("0.0.0.0:{}", free_port());

    let silent = run_doctor(doctor(&data_dir, &["--listen", &listen]));
    assert_eq!(silent.state("advertised"), "advice");

    let local = listen.replace("0.0.0.0", "127.0.0.1");
    let report = run_doctor(doctor(
        &data_dir,
        &["--listen", &listen, "--advertise", &local],
    ));
    assert_eq!(report.state("advertised"), "advice");
}

#[test]
fn a_port_held_by_something_else_is_found_and_so_is_an_address_of_another_machine() {
    let scratch = Scratch::new("doctor-held");
    let data_dir = scratch.path("data");
    let held = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = held.local_addr().expect("bound").to_string();
    // Imitate another service by closing every connection immediately.
    std::thread::spawn(move || held.incoming().for_each(drop));

    let elsewhere = format!("192.0.2.1:{}", free_port());
    for (listen, expected) in [
        (address, "other than a broker"),
        (elsewhere, "not an address of this machine"),
    ] {
        let report = run_doctor(doctor(&data_dir, &["--listen", &listen]));
        let fix = report.problem("listen", expected);
        let fixed = run_doctor(doctor(&data_dir, &flags_of(&fix)));
        assert_eq!(fixed.state("listen"), "ok", "after {fix}");
    }
}

#[test]
fn a_shard_port_in_use_is_found_and_the_fix_avoids_it() {
    let scratch = Scratch::new("doctor-ports");
    let data_dir = scratch.path("data");
    let (first, held) = with_neighbour();
    let listen = format!("127.0.0.1:{first}");
    let ports = ["--listener-layout", "ports", "--shards", "3", "--listen"];

    let report = run_doctor(doctor(&data_dir, &[&ports[..], &[&listen]].concat()));
    assert_eq!(report.state("listen"), "ok");
    let fix = report.problem("ports of shards", "another process listens");
    assert!(fix.contains("--listener-layout ports"), "{fix}");
    let beyond = run_doctor(doctor(
        &data_dir,
        &[&ports[..], &["127.0.0.1:65534"]].concat(),
    ));
    beyond.problem("ports of shards", "65535");
    drop(held);

    let broker = Broker::start(&data_dir, &[&ports[..4], &["--allow-buffered"]].concat());
    let address = broker.address.to_string();
    let report = run_doctor(doctor(&data_dir, &[&ports[..], &[&address]].concat()));
    let findings = report.json["findings"].as_array().expect("an array");
    let listed = findings
        .iter()
        .filter(|finding| finding["what"] == "listed to clients");
    assert!(listed.clone().all(|finding| finding["state"] == "ok"));
    assert_eq!(listed.count(), 3);
}

/// Returns a free port, and a listener that occupies the next port.
fn with_neighbour() -> (u16, TcpListener) {
    crate::support::wait_for("two ports in a row", || {
        let first = free_port();
        let held = TcpListener::bind(("127.0.0.1", first.checked_add(1)?)).ok()?;
        Some((first, held))
    })
}

#[test]
fn the_addresses_that_a_running_broker_advertises_are_probed() {
    let scratch = Scratch::new("doctor-running");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "1", "--allow-buffered"]);
    let address = broker.address.to_string();

    let report = run_doctor(doctor(&data_dir, &["--listen", &address]));

    assert!(report.finding("listen").1.contains("a broker answers"));
    assert!(report.finding("access").1.contains("in use by a broker"));
    assert_eq!(report.state("advertised"), "ok");
    assert_eq!(report.state("listed to clients"), "ok");
}

#[test]
fn a_running_broker_that_advertises_a_closed_port_is_a_problem() {
    let scratch = Scratch::new("doctor-tells");
    let data_dir = scratch.path("data");
    let closed = format!("127.0.0.1:{}", free_port());
    let listen = format!("127.0.0.1:{}", free_port());
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args([
        "serve",
        "--cores",
        "1",
        "--allow-buffered",
        "--listen",
        &listen,
    ]);
    command
        .args(["--advertise", &closed, "--data-dir"])
        .arg(&data_dir);
    super::system::die_with_parent(&mut command);
    let _broker = Broker::start_at(&data_dir, command, listen.parse().ok());

    let report = run_doctor(doctor(&data_dir, &["--listen", &listen]));

    report.problem("listed to clients", &closed);
}

#[test]
fn the_listeners_of_a_configuration_file_are_checked() {
    let scratch = Scratch::new("doctor-file");
    let (in_file, of_flag) = (free_port(), free_port());
    let path = scratch.path("server.properties");
    let text = format!("listeners=PLAINTEXT://127.0.0.1:{in_file}\n");
    std::fs::write(&path, text).expect("written");
    let run = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(["doctor", "--output", "json"]).args(flags);
        command.arg("--data-dir").arg(scratch.path("data"));
        command.arg("--config").arg(&path);
        run_doctor(command)
    };

    let report = run(&[]);
    let overridden = run(&["--listen", &format!("127.0.0.1:{of_flag}")]);

    for (report, port) in [(&report, in_file), (&overridden, of_flag)] {
        let (_, found, _) = report.finding("listen");
        assert!(found.contains(&format!("127.0.0.1:{port}")), "{found}");
    }
}
