//! Tests `serve --config`: file settings apply, flags override them, and errors are explained.

use std::fs;
use std::path::Path;
use std::process::Command;

use thalweg_wire::messages::{DescribeLogDirsRequest, FindCoordinatorRequest, MetadataRequest};
use thalweg_wire::{ErrorCode, StrBytes};

use super::cluster::Nodes;
use crate::support::client::Received;
use crate::support::{Broker, Client, Scratch, batch_of, run_failing, serve, system, wait_for};

const CONFIG: Option<i32> = Some(78);

/// Checks that `serve` rejects a config file with exit code 78 and prints all of `words`.
fn check(name: &str, text: &str, words: &[&str]) {
    check_with(&[], name, text, words);
}

fn check_with(flags: &[&str], name: &str, text: &str, words: &[&str]) {
    let scratch = Scratch::new("config-refused");
    let (file, data_dir) = (scratch.path(name), scratch.path("data"));
    fs::write(&file, text).expect("a file");

    let flags = [flags, &["--config", file.to_str().expect("a name")]].concat();
    let (code, output) = run_failing(serve(&data_dir, &flags));

    assert_eq!(code, CONFIG, "{output}");
    for word in words {
        assert!(output.contains(word), "no \"{word}\" in: {output}");
    }
    assert!(!data_dir.exists(), "a wrong file touches nothing");
}

#[test]
fn a_config_error_is_reported_with_its_position_and_a_suggestion() {
    let unknown = [
        "server.properties:2:1:",
        "'num.partition'",
        "'num.partitions'",
    ];
    let strict = ["--strict-config"];
    check_with(
        &strict,
        "server.properties",
        "\nnum.partition=3\n",
        &unknown,
    );
    check(
        "broker.toml",
        "cores = 1\nlisten = oops\n",
        &["broker.toml:2:10:"],
    );
    let bounds = ["broker.toml:1:1:", "num.partitions", "from 1 to 200000"];
    check("broker.toml", "num-partitions = 0\n", &bounds);
    check("broker.conf", "", &[".toml", ".properties"]);
    check(
        "server.properties",
        "advertised.listeners=SSL://a:9093\n",
        &["server.properties:1:1:", "which is PLAINTEXT"],
    );
    // Values that are invalid only as an advertised address, as a node id, or with another key.
    for (text, words) in [
        (
            "\nadvertised.listeners=PLAINTEXT://:9092\n",
            "can connect to",
        ),
        ("\nbroker.id=65536\n", "from 0 to 65535"),
        ("\nconnections.max.idle.ms=0\n", "must be above 100"),
        (
            "\ngroup.min.session.timeout.ms=2000000\n",
            "must not be the larger",
        ),
    ] {
        check(
            "server.properties",
            text,
            &["server.properties:2:1:", words],
        );
    }
}

/// Checks that a topic created with the default partition count has `count` partitions.
fn check_partitions(client: &mut Client, count: i32) {
    assert!(client.create_topic("t", -1));
    let batch = || Some(batch_of(&[b"value"]));

    assert_eq!(client.produce("t", count - 1, batch()).0, 0);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(client.produce("t", count, batch()).0, unknown);
}

#[test]
fn a_kafka_properties_file_starts_a_broker_and_ignored_keys_are_reported() {
    let scratch = Scratch::new("config-kafka");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    // Kafka 3 gives its only broker the id 0.
    let text = "process.roles=broker,controller\nbroker.id=0\n\
                listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:9093\n\
                controller.listener.names=CONTROLLER\n\
                controller.quorum.bootstrap.servers=localhost:9093\n\
                controller.quorum.fetch.timeout.ms=2000\n\
                num.network.threads=9\nnum.partitions=3\nsocket.request.max.bytes=4096\n";
    fs::write(&file, text).expect("a file");
    let flags = [
        "--cores",
        "1",
        "--allow-buffered",
        "--config",
        file.to_str().expect("a name"),
    ];
    let broker = Broker::start(&data_dir, &flags);

    let banner = broker.banner();
    assert!(
        banner.contains("num.network.threads has no effect"),
        "{banner}"
    );
    assert!(
        banner.contains("controller.quorum.fetch.timeout.ms has no effect on this broker"),
        "{banner}"
    );
    let mut client = broker.connect();
    check_partitions(&mut client, 3);
    let known = client.try_metadata().expect("an answer");
    assert_eq!(known.brokers[0].node_id.0, 0);
    client.send_raw(&5_000_i32.to_be_bytes());
    assert_eq!(
        client.receive(),
        Received::Closed,
        "socket.request.max.bytes holds"
    );
}

#[test]
fn a_file_with_a_bom_crlf_and_stray_lines_starts_a_broker() {
    let scratch = Scratch::new("config-scripts");
    let (file, data_dir) = (scratch.path("server.properties"), scratch.path("data"));
    // A byte-order mark, a comment in Latin-1, keys of Kafka 2, an `echo` that wrote "\n".
    let text = b"\xef\xbb\xbf# Gr\xfc\xdfe\r\nport=9092\r\nnum.partitions=1\r\n\
                 default.replication.factor=3\r\n\\n\r\nnum.partitions=3\r\n";
    fs::write(&file, text).expect("a file");
    let file = file.to_str().expect("a name");
    let flags = ["--cores", "1", "--allow-buffered", "--config", file];

    let broker = Broker::start(&data_dir, &flags);

    let banner = broker.banner();
    for words in [
        "'port' in line 2 (is it 'listeners'?), '\\n' in line 5",
        "num.partitions is set in line 3 too; the last value is used",
        "this node is alone, so topics have one copy",
    ] {
        assert!(banner.contains(words), "{banner}");
    }
    check_partitions(&mut broker.connect(), 3);
}

#[test]
fn an_unexpanded_tilde_is_the_home_directory() {
    let scratch = Scratch::new("config-home");
    let home = scratch.path("home");
    fs::create_dir_all(&home).expect("a directory");
    fs::write(home.join("broker.toml"), "data-dir = \"~/data\"\n").expect("a file");
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(["serve", "--config=~/broker.toml", "--listen", "127.0.0.1:0"]);
    command.args(["--cores", "1", "--allow-buffered"]);
    command.env("HOME", &home).current_dir(&home);
    system::die_with_parent(&mut command);

    let broker = Broker::start_command(&home.join("data"), command);

    assert_eq!(broker.stop().0, Some(0));
    assert!(home.join("data/manifest.toml").is_file());
    assert!(!home.join("~").exists());
}

#[test]
fn the_advertised_address_appears_in_metadata_and_in_the_banner() {
    let scratch = Scratch::new("config-advertised");
    let flags = ["--cores", "1", "--allow-buffered", "--output", "json"];
    let mut command = serve(&scratch.path("data"), &flags);
    command.args(["--advertise", "broker.example:7777"]);
    let child = command.stdout(std::process::Stdio::piped()).spawn();
    let mut child = child.expect("spawn failed");
    let mut line = String::new();
    let mut words = std::io::BufReader::new(child.stdout.take().expect("piped"));
    std::io::BufRead::read_line(&mut words, &mut line).expect("what runs");
    let banner: serde_json::Value = serde_json::from_str(&line).expect("one object");

    let address = banner["listens_on"][0].as_str().expect("an address");
    let address = address.parse().expect("an address");
    let mut client = wait_for("a listener", || Client::try_connect(address).ok());
    let brokers = client.try_metadata().expect("an answer").brokers;

    system::terminate(child.id());
    wait_for("its end", || child.try_wait().expect("ours"));
    assert_eq!(banner["clients_use"].as_str(), Some("broker.example:7777"));
    assert!(!brokers.is_empty());
    for broker in brokers {
        assert_eq!(
            (broker.host.as_str(), broker.port),
            ("broker.example", 7777)
        );
    }
}

#[test]
fn a_flag_overrides_the_file() {
    let scratch = Scratch::new("config-flag");
    let (file, data_dir) = (scratch.path("broker.toml"), scratch.path("data"));
    fs::write(
        &file,
        "num-partitions = 3\ndata-dir = \"/proc/nowhere\"\ncores = 2\n",
    )
    .expect("a file");
    let name = file.to_str().expect("a name");
    let flags = [
        "--cores",
        "1",
        "--allow-buffered",
        "--config",
        name,
        "--num-partitions",
        "5",
    ];

    let broker = Broker::start(&data_dir, &flags);

    let mut client = broker.connect();
    check_partitions(&mut client, 5);
    assert!(broker.banner().contains("on 1 cores"));
}

/// Checks that DescribeLogDirs reports each directory's full path, its space, and two of the four
/// partitions of `t`.
fn check_log_dirs(client: &mut Client, paths: &[&Path]) {
    let request = DescribeLogDirsRequest::default().with_topics(None);

    let response = client.call(&request, 4);

    let reported = response.results.iter().map(|dir| dir.log_dir.as_str());
    assert!(reported.eq(paths.iter().map(|path| path.to_str().expect("a name"))));
    for dir in &response.results {
        assert_eq!(dir.topics[0].partitions.len(), 2, "{dir:?}");
        assert!(0 < dir.usable_bytes && dir.usable_bytes < dir.total_bytes);
    }
}

#[test]
fn a_disk_that_is_missing_is_not_taken_for_an_empty_one() {
    let scratch = Scratch::new("config-disks");
    let (one, two) = (scratch.path("one"), scratch.path("two"));
    let dirs = format!("log.dirs={},{}", one.display(), two.display());
    let command = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        let flags = [
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--shards",
            "2",
            "--allow-buffered",
        ];
        command.args(flags).args(["--override", &dirs]);
        system::die_with_parent(&mut command);
        command
    };
    let broker = Broker::start_command(&one, command());
    let mut client = broker.connect();
    assert!(client.create_topic("t", 4));
    check_log_dirs(&mut client, &[&one, &two]);
    assert_eq!(broker.stop().0, Some(0));
    assert!(
        two.join("shard-1").is_dir(),
        "shard 1 is on the second disk"
    );
    fs::rename(&two, scratch.path("away")).expect("unmounted");

    let (code, output) = run_failing(command());

    assert_eq!(code, Some(73), "{output}");
    assert!(
        output.contains("is missing") && output.contains("mount"),
        "{output}"
    );
}

#[test]
fn shards_without_their_manifest_are_left_alone() {
    let scratch = Scratch::new("serve-manifest");
    let data = scratch.path("data");
    let flags = ["--cores", "1", "--allow-buffered"];
    let broker = Broker::start_command(&data, serve(&data, &flags));
    assert!(broker.connect().create_topic("t", 1));
    assert_eq!(broker.stop().0, Some(0));
    let (manifest, away) = (data.join("manifest.toml"), scratch.path("away"));
    fs::rename(&manifest, &away).expect("it is there");

    let (code, output) = run_failing(serve(&data, &flags));

    assert_eq!(code, Some(73), "{output}");
    assert!(output.contains("manifest.toml"), "{output}");
    assert!(!manifest.exists());
    fs::rename(&away, &manifest).expect("restored");
    let broker = Broker::start_command(&data, serve(&data, &flags));
    assert!(!broker.connect().create_topic("t", 1), "it is there");
}

#[test]
fn with_json_the_banner_is_one_object() {
    let scratch = Scratch::new("serve-json");
    let flags = ["--output", "json", "--cores", "2", "--allow-buffered"];
    let mut command = serve(&scratch.path("data"), &flags);
    let child = command.stdout(std::process::Stdio::piped()).spawn();
    let mut child = child.expect("spawn failed");
    let mut line = String::new();
    let mut words = std::io::BufReader::new(child.stdout.take().expect("piped"));

    let read = std::io::BufRead::read_line(&mut words, &mut line);

    let banner: serde_json::Value = serde_json::from_str(&line).expect("one object");
    let address = banner["listens_on"][0].as_str().expect("an address");
    // The banner is printed before the broker listens and before it handles SIGTERM.
    let listens = address.parse().expect("an address");
    wait_for("a listener", || Client::try_connect(listens).ok());
    system::terminate(child.id());
    let status = wait_for("its end", || child.try_wait().expect("ours"));
    assert!(read.is_ok() && status.success(), "{status}: {line}");
    assert!(address.starts_with("127.0.0.1:"), "{banner}");
    assert_eq!(
        (banner["shards"].as_u64(), banner["cores"].as_u64()),
        (Some(2), Some(2))
    );
    assert_eq!(banner["is_new"].as_bool(), Some(true));
}

#[test]
fn the_transaction_log_gets_its_own_replication_factor_and_min_isr() {
    let mut nodes = Nodes::down("cluster-transaction-log");
    let flags = [
        "--override=offsets.topic.replication.factor=1",
        "--override=min.insync.replicas=1",
        "--override=transaction.state.log.replication.factor=3",
        "--override=transaction.state.log.min.isr=2",
        "--override=transaction.state.log.num.partitions=1",
    ];
    (0..3).for_each(|node| nodes.start_with_peers(node, &flags));
    wait_for("the cluster", || nodes.run("cluster status --check", ""));
    let address = ([127, 0, 0, 1], nodes.ports[0][0]).into();
    let find = FindCoordinatorRequest::default().with_key_type(1);
    let find = find.with_key(StrBytes::from_static_str("a"));

    wait_for("three replicas", || {
        let mut client = Client::try_connect(address).ok()?;
        client.call(&find, 2);
        let all = MetadataRequest::default().with_topics(None);
        let topic = client.call(&all, 9).topics.pop()?;
        (topic.partitions[0].isr_nodes.len() == 3).then_some(())
    });

    let configs = nodes.run("config describe --topic __transaction_state", "");
    let configs = configs.expect("it exists");
    let is_minimum = |it: &str| {
        it.split_whitespace()
            .take(2)
            .eq(["min.insync.replicas", "2"])
    };
    assert!(configs.lines().any(is_minimum), "{configs}");
}
