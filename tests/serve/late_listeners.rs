//! Tests adding and removing listeners at runtime with `thalweg config`.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output};

use super::listeners::{address, advertised};
use crate::support::client::Received;
use crate::support::{Broker, Client, Scratch, batch_of};

const FIRST: &str = "PLAINTEXT://127.0.0.1:0";
const MAP: &str = "listener.security.protocol.map=EXTRA:PLAINTEXT";

/// Runs `thalweg config` against the broker.
fn config(broker: &Broker, words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.arg("config").args(words);
    command.args(["--broker-id", "1000", "--bootstrap-server"]);
    let output = command.arg(broker.address.to_string()).output();
    output.expect("spawn failed")
}

fn set(broker: &Broker, listeners: &str) -> Output {
    config(broker, &["set", &format!("listeners={listeners}"), MAP])
}

fn text_of(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&both).into_owned()
}

/// Returns the address of the listener EXTRA, once the log has its current one.
fn extra(broker: &Broker) -> SocketAddr {
    super::wait_for("the listener's line", || {
        let log = broker.log();
        let (_, last) = log.rsplit_once("listener EXTRA is open on ")?;
        let address = last.split_whitespace().next()?.parse().ok()?;
        (!is_refused(address)).then_some(address)
    })
}

fn is_refused(at: SocketAddr) -> bool {
    let refused = TcpStream::connect(at).err();
    refused.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[test]
fn a_listener_can_be_added_survives_a_restart_and_can_be_removed() {
    let scratch = Scratch::new("late-listeners");
    let data_dir = scratch.path("data");
    let flags = ["--cores", "2", "--shards", "3", "--allow-buffered"];
    let broker = Broker::start(&data_dir, &flags);
    let mut stays = broker.connect();
    stays.create_topic("t", 3);

    let added = set(&broker, &format!("{FIRST},EXTRA://127.0.0.1:0"));

    assert!(added.status.success(), "{}", text_of(&added));
    let at = extra(&broker);
    assert_ne!(at, broker.address);
    // Open enough connections for the kernel to spread them over all cores.
    let mut many: Vec<_> = (0..40)
        .map(|_| Client::try_connect(at).expect("it listens"))
        .collect();
    for client in &mut many {
        assert_eq!(advertised(client), [address("127.0.0.1", at.port())]);
    }
    for partition in 0..3 {
        let response = many[0].produce("t", partition, Some(batch_of(&[b"by the new one"])));
        assert_eq!(response, (0, 0));
        assert_eq!(stays.read_all("t", partition).len(), 1);
    }
    assert_eq!(
        advertised(&mut stays),
        [address("127.0.0.1", broker.address.port())]
    );
    assert_eq!(broker.stop().0, Some(0));

    let broker = Broker::start(&data_dir, &flags);
    let at = extra(&broker);
    let mut client = Client::try_connect(at).expect("it listens after a restart");
    assert_eq!(advertised(&mut client), [address("127.0.0.1", at.port())]);
    assert_eq!(client.read_all("t", 0).len(), 1);
    let mut stays = broker.connect();
    assert!(stays.try_metadata().is_ok());

    let gone = set(&broker, FIRST);

    assert!(gone.status.success(), "{}", text_of(&gone));
    assert!(is_refused(at), "it was taken out");
    assert!(
        matches!(client.receive(), Received::Closed),
        "it came by what is closed"
    );
    assert_eq!(stays.produce("t", 0, Some(batch_of(&[b"on"]))), (0, 1));
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_port_in_use_is_rejected_and_nothing_changes() {
    let scratch = Scratch::new("late-listeners-taken");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, &["--cores", "2", "--allow-buffered"]);
    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = other.local_addr().expect("it is bound");
    let mut stays = broker.connect();

    for (list, words) in [
        (
            format!("{FIRST},EXTRA://{taken}"),
            format!("cannot listen on {taken}"),
        ),
        (
            format!("{FIRST},EXTRA://{}", broker.address),
            "something listens there already".to_owned(),
        ),
        (
            "EXTRA://127.0.0.1:0".to_owned(),
            "PLAINTEXT://127.0.0.1:0 is the broker's first static listener".to_owned(),
        ),
    ] {
        let refused = set(&broker, &list);

        assert!(!refused.status.success(), "{list}");
        assert!(text_of(&refused).contains(&words), "{}", text_of(&refused));
    }

    let shown = text_of(&config(&broker, &["describe"]));
    assert!(!shown.contains("EXTRA"), "{shown}");
    assert!(stays.try_metadata().is_ok());
    assert!(!broker.log().contains("is open on"));
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_late_listener_has_a_port_for_every_shard_where_shards_have_ports() {
    let scratch = Scratch::new("late-listeners-ports");
    let data_dir = scratch.path("data");
    let flags = [
        "--listener-layout",
        "ports",
        "--shards",
        "3",
        "--cores",
        "2",
    ];
    let broker = Broker::start(&data_dir, &[&flags[..], &["--allow-buffered"]].concat());

    let added = set(&broker, &format!("{FIRST},EXTRA://127.0.0.1:0"));

    assert!(added.status.success(), "{}", text_of(&added));
    let first = extra(&broker);
    let row = (0..3).map(|number| SocketAddr::new(first.ip(), first.port() + number));
    let all: Vec<_> = row
        .clone()
        .map(|at| address("127.0.0.1", at.port()))
        .collect();
    for at in row.clone() {
        let mut client = Client::try_connect(at).expect("it listens");
        assert_eq!(advertised(&mut client), all, "{at}");
    }
    let gone = set(&broker, FIRST);
    assert!(gone.status.success(), "{}", text_of(&gone));
    assert!(row.clone().all(is_refused), "it was taken out");
    assert_eq!(broker.stop().0, Some(0));
}
