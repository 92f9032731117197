//! Tests that published Kafka configurations form the cluster they describe, or are rejected.
//!
//! No test connects. Each voter has a distinct port, which avoids DNS lookups.

use std::fs;

use thalweg_cluster::roles::Role;
use thalweg_shard::{Addresses, Manifest};

use super::*;
use crate::data_dir::{DataDir, Wanted};

/// Apache Kafka's example for combined mode.
const COMBINED: &str = "NODE_ID=2 PROCESS_ROLES=broker,controller \
    CONTROLLER_QUORUM_VOTERS=1@kafka-1:9091,2@kafka-2:9093,3@kafka-3:9095 \
    CONTROLLER_LISTENER_NAMES=CONTROLLER LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093";
/// A broker and a controller of Apache Kafka's example for isolated mode, without their list.
const BROKER: &str = "NODE_ID=4 PROCESS_ROLES=broker CONTROLLER_LISTENER_NAMES=CONTROLLER \
    LISTENERS=PLAINTEXT://:19092,PLAINTEXT_HOST://:9092 INTER_BROKER_LISTENER_NAME=PLAINTEXT \
    ADVERTISED_LISTENERS=PLAINTEXT://kafka-1:19092,PLAINTEXT_HOST://localhost:29092 \
    LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,\
    PLAINTEXT_HOST:PLAINTEXT";
const CONTROLLER: &str = "NODE_ID=2 PROCESS_ROLES=controller CONTROLLER_LISTENER_NAMES=CONTROLLER \
    LISTENERS=CONTROLLER://:9093 ADVERTISED_LISTENERS=CONTROLLER://b:2 \
    INTER_BROKER_LISTENER_NAME=PLAINTEXT";
const ZOOKEEPER: &str = "ZOOKEEPER_CONNECT=zookeeper:2181 OFFSETS_TOPIC_REPLICATION_FACTOR=1";

/// A temporary directory that is removed on drop.
struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a scratch directory"))
    }

    /// Creates a data directory of node 2.
    fn data(&self, name: &str, has_peers: bool) -> String {
        let wanted = Wanted {
            node: Some(NodeId(2)),
            cluster_id: None,
            shards: None,
            cores: 1,
            segment_bytes: SMALL_SEGMENT_BYTES,
        };
        let paths = [self.0.path().join(name)];
        DataDir::open_for(&paths, wanted, ByteCount::mib(1), has_peers).expect("a data directory");
        paths[0].display().to_string()
    }
}

/// Resolves settings from `variables`, adding the `KAFKA_` prefix to all but `CLUSTER_ID`. The last
/// value of a variable wins.
fn start_with(flags: &[&str], default: &str, variables: &str) -> Result<Settings, Failure> {
    let variables = variables.split_whitespace().map(|variable| {
        let (name, value) = variable.split_once('=').expect("NAME=VALUE");
        let prefix = if name == "CLUSTER_ID" { "" } else { "KAFKA_" };
        (format!("{prefix}{name}"), value.to_owned())
    });
    let default = (DEFAULT_DATA_DIR.to_owned(), default.to_owned());
    let variables: Vec<_> = variables.chain([default]).collect();
    let flags = [&["--config-from-env"], flags].concat();
    Settings::resolve_with(&options(&flags, &[]), &variables)
}

fn start(variables: &str) -> Result<Settings, Failure> {
    start_with(&[], "/no/such/data", variables)
}

#[track_caller]
fn check_refused(variables: &str, expected: &str) {
    let failure = start(variables).expect_err(variables);
    assert_eq!(failure.code, 78, "{}", failure.message);
    assert!(failure.message.contains(expected), "{}", failure.message);
}

/// Returns the peer listen address, and whether it is exposed without a secret.
#[track_caller]
fn peer_port(variables: &str) -> (String, bool) {
    let peers = start(variables).expect(variables).peers.expect("a cluster");
    let HostPort { host, port } = peers.listen_address();
    (format!("{host}:{port}"), peers.is_unprotected())
}

#[test]
fn combined_nodes_form_one_cluster_whatever_their_ids_and_the_order_of_their_roles() {
    let (uuid, words) = ("q1Sh-9_ISia_zwGINzRvyQ", "our-main-cluster");
    let chart = "CLUSTER_ID= OFFSETS_TOPIC_REPLICATION_FACTOR=3 TRANSACTION_STATE_LOG_MIN_ISR=2 \
        LOG_RETENTION_HOURS=24 MESSAGE_MAX_BYTES=16000000 DEFAULT_REPLICATION_FACTOR=3";
    let reversed = "PROCESS_ROLES=controller,broker BROKER_ID={id} JMX_PORT=9101 HEAP_OPTS=-Xmx1g";
    let replicated = "NUM_PARTITIONS=10 DEFAULT_REPLICATION_FACTOR=3 MIN_INSYNC_REPLICAS=2";
    for (ids, cluster_id, more) in [
        ([0, 1, 2], None, chart),
        ([1, 2, 3], None, reversed),
        ([0, 1, 2], Some(words), replicated),
        ([1001, 1002, 1003], Some(uuid), ""),
    ] {
        let voters = ids.map(|id| format!("{id}@kafka-{id}:{}", 9093 + id));
        let voters = format!("CONTROLLER_QUORUM_VOTERS={}", voters.join(","));
        let named = cluster_id.map_or(String::new(), |it| format!("CLUSTER_ID={it}"));
        for id in ids {
            let more = more.replace("{id}", &id.to_string());
            let variables = format!("{COMBINED} NODE_ID={id} {voters} {named} {more}");

            let settings = start(&variables).expect(&variables);

            let peers = settings.peers.expect(&variables);
            let found = (peers.node(), peers.count(), settings.cluster_id.as_deref());
            assert_eq!(found, (NodeId(id), 3, cluster_id), "{variables}");
            let factor = settings.broker.number("default.replication.factor");
            assert_eq!(factor, Some(3), "{variables}");
        }
    }
}

/// Returns the role of a node in a cluster, and the number of its listeners for clients.
#[track_caller]
fn role_of(variables: &str) -> (Role, usize) {
    let settings = start(variables).expect(variables);
    let role = settings.peers.expect(variables).role();
    (role, settings.listeners.len())
}

#[test]
fn separate_brokers_and_controllers_get_their_roles_from_either_list() {
    for list in [
        "CONTROLLER_QUORUM_VOTERS=2@b:2",
        "CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:2,3@c:3",
        "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=b:2",
        "CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b:2,c:3",
    ] {
        assert_eq!(role_of(&format!("{BROKER} {list}")), (Role::Broker, 2));
        assert_eq!(
            role_of(&format!("{CONTROLLER} {list}")),
            (Role::Controller, 0)
        );
    }
}

#[test]
fn a_single_role_that_earlier_releases_ignored_still_has_no_effect() {
    for role in ["broker", "controller"] {
        let variables = format!("{COMBINED} PROCESS_ROLES={role}");

        assert_eq!(role_of(&variables), (Role::Combined, 1));
        let notes = start(&variables).expect("a cluster").notes;
        assert!(
            notes
                .iter()
                .any(|it| it.starts_with("process.roles has no"))
        );
    }
}

#[test]
fn a_separate_broker_needs_a_secret_as_a_combined_node_does() {
    let broker = format!("{BROKER} CONTROLLER_QUORUM_VOTERS=1@a:1");

    assert!(peer_port(&broker).1);
    for more in [
        "LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SSL,PLAINTEXT_HOST:PLAINTEXT",
        "LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT_HOST:SASL_PLAINTEXT",
        "CONTROLLER_LISTENER_NAMES=SSL CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:1 PEER_ADDRESS=b:2",
    ] {
        check_refused(&format!("{broker} {more}"), "need a secret");
    }
}

#[test]
fn a_node_that_has_no_place_among_the_controllers_is_refused_with_the_reason() {
    let list = "CONTROLLER_QUORUM_VOTERS=1@a:1";
    let without_id = BROKER.replace("NODE_ID=4", list);
    check_refused(&without_id, "needs node.id");
    check_refused(&format!("{BROKER} {list} NODE_ID=1"), "an id of its own");
    check_refused(CONTROLLER, "needs controller.quorum.voters");
    check_refused(&format!("{CONTROLLER} {list}"), "this is node 2");
    let other_voter = format!("{COMBINED} CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093");
    check_refused(&other_voter, "the only voter is 1@kafka-1:9093");
}

#[test]
fn a_zookeeper_configuration_starts_only_if_it_describes_a_single_broker() {
    for more in [
        "BROKER_ID=2",
        "DEFAULT_REPLICATION_FACTOR=2",
        "MIN_INSYNC_REPLICAS=2",
        "OFFSETS_TOPIC_REPLICATION_FACTOR=3",
    ] {
        check_refused(&format!("{ZOOKEEPER} {more}"), "through ZooKeeper");
    }
    check_refused("ZOOKEEPER_CONNECT=zookeeper:2181", "3 by default");

    let single = start(&format!("{ZOOKEEPER} BROKER_ID=1")).expect("a single broker");
    assert!(single.peers.is_none());
}

#[test]
fn bitnamis_variables_start_a_node_only_if_they_describe_a_single_one() {
    let voters = "CFG_NODE_ID=0 CFG_CONTROLLER_QUORUM_VOTERS=0@kafka-0:9093";

    assert!(start(voters).expect("a single node").peers.is_none());
    check_refused(&format!("{voters},1@kafka-1:9093"), "name them KAFKA_*");
    check_refused(&format!("{voters} CFG_PROCESS_ROLES=broker"), "separate");
    check_refused("CFG_ZOOKEEPER_CONNECT=z:2181 BROKER_ID=2", "ZooKeeper");
}

#[test]
fn bitnamis_variables_for_security_are_refused_rather_than_dropped() {
    let mapped = "CFG_LISTENERS=CLIENT://:9092 CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_SSL";
    let tls = "LISTENERS=SSL://:9092";
    for (variables, expected) in [
        ("CFG_LISTENERS=SASL_PLAINTEXT://:9092", "would be open"),
        ("CFG_ADVERTISED_LISTENERS=SSL://a:9092", "would be open"),
        (mapped, "CLIENT would be open instead of SASL_SSL"),
        ("CFG_AUTHORIZER_CLASS_NAME=a.B", "name them KAFKA_*"),
        ("CLIENT_USERS=a CLIENT_PASSWORDS=b", "need no login"),
        (&format!("{tls} CFG_SSL_CLIENT_AUTH=required"), "protects"),
        (&format!("{tls} TLS_CLIENT_AUTH=required"), "KAFKA_SSL_"),
        ("CFG_LOG_CLEANER_ENABLE=false", "compaction"),
        ("CFG_LOG_RETENTION_HOUR=-1", "'KAFKA_LOG_RETENTION_HOURS'"),
    ] {
        check_refused(variables, expected);
    }
}

#[test]
fn bitnamis_plaintext_example_starts_and_its_variables_for_durability_are_obeyed() {
    let example = "CFG_NODE_ID=0 CFG_PROCESS_ROLES=controller,broker \
        CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 \
        CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER \
        CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL \
        CFG_SASL_ENABLED_MECHANISMS=PLAIN CFG_LOG_RETENTION_HOURS=1 CFG_LOG_CLEANER_ENABLE=true \
        CFG_DELETE_TOPIC_ENABLE=false CFG_OFFSETS_RETENTION_MINUTES=20160 \
        CFG_MIN_INSYNC_REPLICAS=2 MIN_INSYNC_REPLICAS=1";

    let broker = start(example).expect("a single node").broker;

    for (key, expected) in [
        ("delete.topic.enable", 0),
        ("offsets.retention.minutes", 20_160),
        ("log.retention.hours", 168),
        ("min.insync.replicas", 1),
    ] {
        assert_eq!(broker.number(key), Some(expected), "{key}");
    }
}

#[test]
fn a_misspelled_variable_or_listener_is_refused_if_it_would_have_protected() {
    let restriction = "LISTENER_NAME_OTHER_SSL_CLIENT_AUTH=required";

    check_refused("LOG_RETENTION_HOUR=-1", "'KAFKA_LOG_RETENTION_HOURS'");
    check_refused("CREATE_TOPIC_POLICY_CLASS_NAME=a.B", "Java classes");
    let misnamed = format!("LISTENERS=SSL://:9092 {restriction}");
    check_refused(&misnamed, "such as listener.name.ssl.");
    assert!(start(&misnamed.replace("OTHER", "SSL")).is_ok());
    assert!(start(restriction).is_ok(), "no listener has TLS");
}

#[test]
fn nodes_need_no_secret_only_if_all_listeners_are_declared_plaintext() {
    let map = |pairs: &str| format!("{COMBINED} LISTENER_SECURITY_PROTOCOL_MAP={pairs}");

    assert!(peer_port(COMBINED).1);
    assert!(peer_port(&map("CONTROLLER:PLAINTEXT,UNUSED:SSL")).1);
    for variables in [
        map("CONTROLLER:SSL"),
        map("CONTROLLER:SASL_PLAINTEXT"),
        map("PLAINTEXT:PLAINTEXT"),
        format!("{COMBINED} LISTENERS=PLAINTEXT://:9092"),
        format!("{COMBINED} LISTENERS=PLAINTEXT://:9092,SSL://:9093 CONTROLLER_LISTENER_NAMES=SSL"),
    ] {
        check_refused(&variables, "need a secret");
    }
    check_refused(&format!("{COMBINED} PEER_SECRET_FILE=/no/such"), "/no/such");
    let flag = start_with(&["--peers", "a:1,b:2"], "/no/such/data", COMBINED);
    assert!(flag.is_err_and(|failure| failure.message.contains("need a secret")));
}

#[test]
fn a_cluster_with_a_secure_listener_or_an_authorizer_always_needs_a_secret() {
    let scratch = Scratch::new();
    let member = scratch.data("member", true);
    let local = "CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:1,2@127.0.0.1:2";
    for secured in [
        "AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "LISTENERS=SASL_SSL://:9092,CONTROLLER://:9093",
    ] {
        let variables = format!("{COMBINED} {secured}");

        check_refused(&variables, "need a secret");
        check_refused(&format!("{variables} {local}"), "need a secret");
        assert!(start_with(&[], &member, &variables).is_err(), "{secured}");
    }
}

#[test]
fn a_listen_flag_without_a_name_never_removes_a_listeners_security() {
    let name = |flag: &str, listeners: &str| {
        let settings = start_with(&["--listen", flag], "/no/such/data", listeners);
        settings.ok().map(|it| it.listeners[0].name.clone())
    };
    let (one, two) = ("LISTENERS=SSL://:1", "LISTENERS=PLAINTEXT://:1,SSL://:2");

    assert_eq!(name("a:3", one).as_deref(), Some("SSL"));
    assert_eq!(name("a:3", two), None);
    assert_eq!(name("PLAINTEXT://a:3", two).as_deref(), Some("PLAINTEXT"));
}

#[test]
fn the_images_variables_name_the_stores_their_passwords_and_the_jaas_file() {
    let scratch = Scratch::new();
    let file = scratch.0.path().join("file").display().to_string();
    fs::write(&file, "hunter2\n").expect("a file");
    let variables = format!(
        "SSL_KEYSTORE_FILENAME={file} SSL_KEY_CREDENTIALS={file} SSL_KEY_PASSWORD=other \
         SSL_TRUSTSTORE_FILENAME={file}.absent OPTS=-Djava.security.auth.login.config=/jaas \
         LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG=module"
    );
    let advertised = format!("{variables} ADVERTISED_LISTENERS=SASL_SSL://a:1");

    let settings = start(&advertised).expect("valid");

    for (key, value) in [
        ("ssl.keystore.location", file.as_str()),
        ("ssl.key.password", "hunter2"),
        ("java.security.auth.login.config", "/jaas"),
        (
            "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config",
            "module",
        ),
    ] {
        assert_eq!(settings.broker.security.get(key), Some(value), "{key}");
    }
    assert!(settings.notes.is_empty() && !format!("{settings:?}").contains("hunter2"));
    let plaintext = start(&variables).expect("valid").broker.security;
    assert_eq!(plaintext.get("ssl.key.password"), Some("other"));
    let mutual = format!("{advertised} SSL_CLIENT_AUTH=required");
    check_refused(&mutual, "TRUSTSTORE_FILENAME must name a file");
}

#[test]
fn a_node_warns_once_if_other_machines_can_join_it_without_a_secret() {
    let scratch = Scratch::new();
    let secret = scratch.0.path().join("secret");
    fs::write(&secret, "known to the nodes").expect("a file");
    let with_secret = format!("PEER_SECRET_FILE={}", secret.display());
    for (more, warnings) in [
        ("", 1),
        (with_secret.as_str(), 0),
        ("CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:1,2@127.0.0.1:2", 0),
        ("CONTROLLER_QUORUM_VOTERS=2@kafka-2:9093", 0),
    ] {
        let settings = start(&format!("{COMBINED} {more}")).expect(more);

        let lines = Vec::from_iter(settings.peers.iter().flat_map(PeerList::secret_warnings));

        assert_eq!(lines.len(), warnings, "{more}: {lines:?}");
        for line in lines {
            for words in ["PLAINTEXT", "peer.secret.file", "port 9093"] {
                assert!(line.contains(words), "{line}");
            }
        }
    }
}

#[test]
fn a_node_listens_on_its_controller_listener() {
    let listen = |more: &str, at: &str| {
        peer_port(&format!(
            "{COMBINED} {more} LISTENERS=PLAINTEXT://:9092,CONTROLLER://{at}"
        ))
    };
    let local = "CONTROLLER_QUORUM_VOTERS=1@127.0.0.1:1,2@127.0.0.1:2";

    assert_eq!(listen("", ":29093"), ("0.0.0.0:29093".to_owned(), true));
    assert_eq!(listen("", "inner:7"), ("inner:7".to_owned(), true));
    assert_eq!(
        listen(local, "127.0.0.2:7"),
        ("127.0.0.2:7".to_owned(), false)
    );
    assert_eq!(listen(local, ":7"), ("127.0.0.1:7".to_owned(), false));
    let dynamic = "NODE_ID=2 CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:1,b:2,c:3 \
        CONTROLLER_LISTENER_NAMES=C LISTENERS=PLAINTEXT://:9092,C://:9093 \
        ADVERTISED_LISTENERS=PLAINTEXT://b:9092,C://b:2";
    assert_eq!(peer_port(dynamic), ("0.0.0.0:9093".to_owned(), true));
}

#[test]
fn a_standalone_node_stays_standalone_and_a_cluster_without_a_secret_restarts() {
    let scratch = Scratch::new();
    let (alone, member) = (scratch.data("alone", false), scratch.data("member", true));

    let other_voter = "NODE_ID=2 PROCESS_ROLES=broker CONTROLLER_QUORUM_VOTERS=1@c:1";
    for variables in [COMBINED, other_voter, "ZOOKEEPER_CONNECT=z:1"] {
        let settings = start_with(&[], &alone, variables).expect(variables);
        assert!(settings.peers.is_none(), "{variables}");
        let notes = settings.notes.iter();
        assert_eq!(notes.filter(|it| it.contains("stays alone")).count(), 1);
    }
    let restarted = start_with(&[], &member, COMBINED).expect("a cluster");
    assert!(restarted.peers.is_some());
}

#[test]
fn a_mounted_file_overrides_the_images_volume_unless_only_that_holds_data() {
    let scratch = Scratch::new();
    let (used, other) = (scratch.data("used", false), scratch.data("other", false));
    let file = scratch.0.path().join("server.properties");
    let check = |default: &str, text: &str, variables: &str| {
        fs::write(&file, text).expect("a file");
        let flags = ["--config", file.to_str().expect("text")];
        let settings = start_with(&flags, default, variables).expect("settings");
        settings.directories[0].display().to_string()
    };

    assert_eq!(check("/volume", "", ""), "/volume");
    assert_eq!(check("/volume", "log.dirs=/file", ""), "/file");
    assert_eq!(check("/volume", "log.dir=/file", ""), "/file");
    assert_eq!(check("/volume", "", "LOG_DIR=/variable"), "/variable");
    assert_eq!(check(&used, "log.dirs=/file", "LOG_DIRS=/var"), "/var");
    assert_eq!(check(&used, "log.dirs=/file", ""), used);
    assert_eq!(check(&used, &format!("log.dirs={other}"), ""), other);
}

#[test]
fn shards_expect_other_nodes_on_the_controller_listeners_port_and_dial_the_voters() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
    let free = free.expect("a free port");
    let variables = format!("{COMBINED} LISTENERS=PLAINTEXT://:9092,CONTROLLER://{free}");
    let list = start(&variables)
        .expect("settings")
        .peers
        .expect("a cluster");

    let bound = list.bind(1).expect("the port is free");

    assert_eq!(bound.listeners.addresses(), [free]);
    let manifest = Manifest::new(NodeId(2), "cluster".to_owned(), &[1]);
    let config = bound.config(&Addresses::of_one("localhost", 9092), &manifest);
    assert_eq!((config.port, config.peers[1].port), (free.port(), 9093));
}
