//! Tests multiple listeners: a client gets the advertised address of the listener it connected to,
//! as container setups with an internal and an external address require.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use thalweg_wire::StrBytes;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::{
    DescribeClusterRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
};

use crate::support::{Broker, Client, Scratch, batch_of, run_failing, system};

const NAMES: &str = "controller.listener.names=CONTROLLER\n\
                     listener.security.protocol.map=CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,\
                     OUTSIDE:PLAINTEXT\n";

fn command(data_dir: &Path, file: &Path, text: &str) -> Command {
    fs::write(file, format!("{NAMES}{text}")).expect("a file");
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["serve", "--output", "json", "--allow-buffered", "--config"]);
    command.arg(file).arg("--data-dir").arg(data_dir);
    system::die_with_parent(&mut command);
    command
}

/// Returns the JSON banner, without the second line that reports the startup time.
fn first_line(output: &str) -> &str {
    output.lines().next().unwrap_or_default()
}

/// Parses the listen addresses from the JSON banner, in listener order.
fn addresses(output: &str) -> Option<Vec<SocketAddr>> {
    let banner: serde_json::Value = serde_json::from_str(first_line(output)).ok()?;
    let listens = banner["listens_on"].as_array()?.iter();
    listens.map(|one| one.as_str()?.parse().ok()).collect()
}

/// Starts a broker with JSON output, and returns it with its listen addresses.
pub(super) fn start(data_dir: &Path, command: Command) -> (Broker, Vec<SocketAddr>) {
    let broker = Broker::start_with_parser(data_dir, command, |output| {
        addresses(output)?.first().copied()
    });
    let listens = addresses(&broker.banner()).expect("addresses");
    (broker, listens)
}

/// Returns the distinct addresses in the Metadata, DescribeCluster and FindCoordinator responses.
pub(super) fn advertised(client: &mut Client) -> Vec<(String, i32)> {
    let metadata = client.try_metadata().expect("an answer");
    let brokers = metadata.brokers.into_iter();
    let mut advertised: Vec<_> = brokers
        .map(|broker| (broker.host.to_string(), broker.port))
        .collect();
    let cluster = client.call(&DescribeClusterRequest::default(), 0);
    for broker in cluster.brokers {
        advertised.push((broker.host.to_string(), broker.port));
    }
    let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("group"));
    let found = client.call(&find, 2);
    advertised.push((found.host.to_string(), found.port));
    advertised.sort();
    advertised.dedup();
    advertised
}

pub(super) fn address(host: &str, port: u16) -> (String, i32) {
    (host.to_owned(), i32::from(port))
}

#[test]
fn every_listener_advertises_its_address_and_serves_the_same_topics() {
    let scratch = Scratch::new("listeners");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    let text = "listeners=INSIDE://127.0.0.1:0,OUTSIDE://:0,CONTROLLER://:1\n\
                advertised.listeners=INSIDE://broker:19092\nshards=3\n\
                listener.layout=core\n";
    let (broker, listens) = start(&data_dir, command(&data_dir, &file, text));
    let [inside, outside] = listens[..] else {
        panic!("{listens:?}");
    };
    let banner: serde_json::Value =
        serde_json::from_str(first_line(&broker.banner())).expect("one object");

    let outside = SocketAddr::new(inside.ip(), outside.port());
    let mut within = Client::try_connect(inside).expect("it listens");
    let mut without = Client::try_connect(outside).expect("it listens");

    assert_eq!(advertised(&mut within), [address("broker", 19_092)]);
    let reached = [address("127.0.0.1", outside.port())];
    assert_eq!(advertised(&mut without), reached);
    let shown = banner["clients_use"].as_str();
    let port = outside.port();
    let use_outside = format!("the address that they reached:{port}");
    let both = format!("broker:19092 (INSIDE) and {use_outside} (OUTSIDE)");
    assert_eq!(shown, Some(both.as_str()));
    let expected = serde_json::json!([
        {"name": "INSIDE", "protocol": "PLAINTEXT", "listens_on": [inside.to_string()],
         "clients_use": "broker:19092"},
        {"name": "OUTSIDE", "protocol": "PLAINTEXT", "listens_on": [format!("0.0.0.0:{port}")],
         "clients_use": use_outside},
    ]);
    assert_eq!(banner["listeners"], expected);
    within.create_topic("t", 6);
    for partition in 0..6 {
        let response = within.produce("t", partition, Some(batch_of(&[b"inside"])));
        assert_eq!(response, (0, 0));
        assert_eq!(without.read_all("t", partition).len(), 1);
        // The connections have moved to the partition's shard, and must get the same addresses
        // there.
        assert_eq!(advertised(&mut within), [address("broker", 19_092)]);
        assert_eq!(advertised(&mut without), reached);
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_full_listener_does_not_block_other_listeners() {
    let scratch = Scratch::new("listeners-full");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    let text = "listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0\nshards=3\n\
                listener.name.inside.max.connections=5\n\
                listener.name.outside.max.connections=2\n";
    let (broker, listens) = start(&data_dir, command(&data_dir, &file, text));
    let [inside, outside] = listens[..] else {
        panic!("{listens:?}");
    };
    let enter = |at| {
        let mut client = Client::try_connect(at).expect("it listens");
        client.try_metadata().map(|_| client)
    };

    let clients: Vec<_> = (0..2).map(|_| enter(outside).expect("capacity")).collect();
    assert!(enter(outside).is_err(), "a third was served");
    let mut admin = enter(inside).expect("the other listener has capacity");
    let limit = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(
            "listener.name.outside.max.connections",
        ))
        .with_value(Some(StrBytes::from_static_str("3")));
    let all_brokers = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_configs(vec![limit]);
    let edit = IncrementalAlterConfigsRequest::default().with_resources(vec![all_brokers]);
    let edited = admin.call(&edit, 1);
    assert_eq!(edited.responses[0].error_code, 0, "{edited:?}");
    let third = enter(outside).expect("capacity for one more");
    assert!(enter(outside).is_err(), "a fourth was served");

    drop((clients, third));
    let words = "listener OUTSIDE has 2 connections already \
                 (listener.name.outside.max.connections)";
    super::wait_for("the warning", || broker.log().find(words));
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_limit_for_an_unknown_listener_is_rejected_with_its_position() {
    let scratch = Scratch::new("listeners-typo");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    let text = "listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0\n\
                listener.name.controller.max.connections=2\n\
                listener.name.outsde.max.connections=2\n";

    let (code, words) = run_failing(command(&data_dir, &file, text));

    let place = format!("{}:5:1", file.display());
    assert_eq!(code, Some(78), "{words}");
    assert!(words.contains(&place), "{words}");
    let what = "listener.name.outsde.max.connections names an unknown listener: \
                inside and outside";
    assert!(words.contains(what), "{words}");

    // A flag that replaces the file's listeners does not do so silently.
    let mut replaced = command(&data_dir, &file, text);
    replaced.args(["--listen", "127.0.0.1:0"]);
    let (broker, _) = start(&data_dir, replaced);
    let expected = "listener.name.outsde.max.connections has no effect: there is no such listener";
    let banner = broker.banner();
    assert!(banner.contains(expected), "{banner}");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn each_listener_has_a_port_for_every_shard_where_shards_have_ports() {
    let scratch = Scratch::new("listeners-ports");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    let text = "listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0\n\
                advertised.listeners=OUTSIDE://localhost:7000\n\
                listener.layout=ports\nshards=3\n";
    let (broker, listens) = start(&data_dir, command(&data_dir, &file, text));
    assert_eq!(listens.len(), 6, "{listens:?}");

    let inner: Vec<_> = listens[..3]
        .iter()
        .map(|at| address("127.0.0.1", at.port()))
        .collect();
    let outer: Vec<_> = (7000..7003)
        .map(|port| address("localhost", port))
        .collect();
    for (at, expected) in [(&listens[..3], &inner), (&listens[3..], &outer)] {
        for at in at {
            let mut client = Client::try_connect(*at).expect("it listens");
            assert_eq!(advertised(&mut client), *expected, "{at}");
        }
    }
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn listeners_that_share_a_port_are_refused_before_anything_is_made() {
    let scratch = Scratch::new("listeners-refused");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    for (text, words) in [
        (
            "listeners=INSIDE://127.0.0.1:7001,OUTSIDE://:7001\n",
            "share a port",
        ),
        (
            "listeners=INSIDE://127.0.0.1:7001,OUTSIDE://127.0.0.1:7003\n\
             listener.layout=ports\nshards=3\n",
            "takes 3 in a row",
        ),
        (
            "listeners=INSIDE://127.0.0.1:7001\nadvertised.listeners=OUTSIDE://h:1\n",
            "server.properties:4:1: advertised.listeners: OUTSIDE://h:1 names an unknown listener",
        ),
        (
            "listeners=INSIDE://127.0.0.1:0,OUTSIDE://127.0.0.1:0\n\
             advertised.listeners=INSIDE://h:7001,OUTSIDE://h:7002\n\
             listener.layout=ports\nshards=3\n",
            "h:7001 and h:7002 are too close",
        ),
    ] {
        let (code, output) = run_failing(command(&data_dir, &file, text));

        assert_eq!(code, Some(78), "{output}");
        assert!(output.contains(words), "{output}");
        assert!(!data_dir.exists(), "the listeners come first");
    }
}

/// Starts a broker. Returns its listen addresses, and those it warns have no authentication.
fn warned_of(name: &str, listeners: &str) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
    let scratch = Scratch::new(name);
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    let text = format!("listeners={listeners}\nshards=1\n");
    let (broker, listens) = start(&data_dir, command(&data_dir, &file, &text));
    assert_eq!(broker.stop().0, Some(0));
    let log = std::fs::read_to_string(data_dir.with_extension("log")).expect("a log");
    let words = " is reachable from other machines without authentication; to close it";
    let open = log.lines().filter_map(|line| {
        let (before, _) = line.split_once(words)?;
        assert!(line.contains("WARN"), "{line}");
        before.rsplit(' ').next()?.parse().ok()
    });
    (listens, open.collect())
}

#[test]
fn only_externally_reachable_listeners_get_a_warning() {
    let (listens, open) = warned_of("listeners-home", "INSIDE://127.0.0.1:0,OUTSIDE://[::1]:0");
    assert_eq!((listens.len(), open), (2, vec![]));

    let (listens, open) = warned_of("listeners-open", "INSIDE://127.0.0.1:0,OUTSIDE://:0");
    assert_eq!((listens.len(), open), (2, vec![listens[1]]));
}
