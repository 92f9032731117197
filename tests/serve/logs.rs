//! Tests that a broker keeps serving while its log pipe is full, and summarises repeated lines.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Stdio};

use thalweg_runtime::probe::free_ports;

use crate::support::http::get;
use crate::support::{Broker, Client, Scratch, batch_of, serve, system, wait_for};

/// Starts a broker whose log pipe is not read, and makes it log until it drops lines. Returns the
/// process and its address.
fn start_stalled(scratch: &Scratch) -> (Child, SocketAddr) {
    let ports = free_ports(2).expect("two are free");
    let (address, metrics) = (ports[0], ports[1]);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_thalweg"));
    let flags = format!("serve --dev --cores 1 --listen {address} --metrics {metrics} --data-dir");
    command.args(flags.split(' ')).arg(scratch.path("data"));
    command.env("RUST_LOG", "debug");
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    system::die_with_parent(&mut command);
    let child = command.spawn().expect("spawn failed");
    let visit = || Client::try_connect(address).ok()?.try_metadata().ok();
    wait_for("its start", visit);
    wait_for("dropped lines", || {
        for _ in 0..200 {
            visit().expect("the broker responds");
        }
        let (_, page) = get(metrics, "/metrics").expect("it responds");
        let mut samples = page.lines();
        let dropped = samples.find(|it| it.starts_with("thalweg_log_dropped_lines_total"))?;
        (!dropped.ends_with(" 0")).then_some(())
    });
    assert_eq!(get(metrics, "/livez").expect("it responds").0, 200);
    (child, address)
}

#[test]
fn a_broker_whose_log_is_not_read_serves_and_stops() {
    let scratch = Scratch::new("logs-stalled");
    let (mut child, address) = start_stalled(&scratch);
    let mut client = Client::try_connect(address).expect("it listens");

    assert!(client.create_topic("t", 1));
    assert_eq!(client.produce("t", 0, Some(batch_of(&[b"one"]))), (0, 0));
    system::terminate(child.id());

    let status = wait_for("the end", || child.try_wait().expect("ours"));
    assert_eq!(status.code(), Some(0));
}

#[test]
fn a_reader_that_returns_learns_that_lines_were_dropped() {
    let scratch = Scratch::new("logs-resumed");
    let (mut child, _) = start_stalled(&scratch);

    let log = BufReader::new(child.stderr.take().expect("piped"));
    let mut lines = log.lines().map_while(Result::ok);
    let reader = std::thread::spawn(move || lines.find(|it| it.contains("lines were dropped")));

    wait_for("the line", || reader.is_finished().then_some(()));
    assert!(reader.join().expect("it only reads").is_some());
    child.kill().and_then(|()| child.wait()).expect("ours");
}

#[test]
fn the_same_warning_for_many_clients_is_logged_100_times_and_then_counted() {
    let scratch = Scratch::new("logs-repeats");
    let data_dir = scratch.path("data");
    let broker = Broker::start_command(&data_dir, serve(&data_dir, &["--dev", "--cores", "1"]));

    for _ in 0..130 {
        let mut http = TcpStream::connect(broker.address).expect("it listens");
        http.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("sent");
        // The broker closes or resets the connection.
        let _ = http.read_to_end(&mut Vec::new());
    }
    assert_eq!(broker.stop().0, Some(0));

    let log = fs::read_to_string(data_dir.with_extension("log")).expect("a log");
    assert_eq!(log.matches("peer=127.0.0.1:").count(), 100, "{log}");
    assert!(log.contains("left out 30 repeats"), "{log}");
}
