//! Tests `create.topics` and `KAFKA_CREATE_TOPICS` with real processes.

use std::fs;
use std::path::Path;
use std::process::Command;

use thalweg_wire::StrBytes;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{MetadataRequest, TopicName};

use super::cluster::Nodes;
use crate::support::{Broker, Scratch, run_failing, serve, wait_for};

fn with_variables(data_dir: &Path, variables: &[(&str, &str)]) -> Command {
    let mut command = serve(data_dir, &["--dev", "--cores", "2", "--config-from-env"]);
    command.env("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:0");
    command.envs(variables.iter().copied());
    command
}

/// Returns each topic's name and partition count as `NAME:COUNT`, from a single request.
fn topics(broker: &Broker) -> Vec<String> {
    let request = MetadataRequest::default().with_topics(None);
    let topics = broker.connect().call(&request, 9).topics;
    let mut topics = Vec::from_iter(topics.iter().map(|topic| {
        let name = topic.name.as_ref().expect("a name");
        format!("{}:{}", name.as_str(), topic.partitions.len())
    }));
    topics.sort();
    topics
}

fn configs(broker: &Broker, topic: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_thalweg"))
        .args(["config", "describe", "--topic", topic, "--bootstrap-server"])
        .arg(broker.address.to_string())
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_first_client_finds_the_declared_topics_and_a_restart_changes_none() {
    let scratch = Scratch::new("declared-restart");
    let data_dir = scratch.path("data");
    let start = |declared| {
        let command = with_variables(&data_dir, &[("KAFKA_CREATE_TOPICS", declared)]);
        Broker::start_command(&data_dir, command)
    };

    let broker = start("orders:6:1, state:1:1:compact,delete:retention.ms=1h");
    assert_eq!(topics(&broker), ["orders:6", "state:1"]);
    let before = configs(&broker, "state");
    assert!(before.contains("compact,delete"), "{before}");
    assert!(before.contains("3600000"), "{before}");
    broker.kill();

    let broker = start("orders:9:1,state:2:1:retention.ms=5,new:2:-1");
    assert_eq!(topics(&broker), ["new:2", "orders:6", "state:1"]);
    assert_eq!(configs(&broker, "state"), before);
}

#[test]
fn a_client_that_uses_a_missing_declared_topic_gets_it_as_declared() {
    let scratch = Scratch::new("declared-automatic");
    let data_dir = scratch.path("data");
    let command = with_variables(&data_dir, &[("KAFKA_CREATE_TOPICS", "state:3:1:compact")]);
    let broker = Broker::start_command(&data_dir, command);
    let deleted = Command::new(env!("CARGO_BIN_EXE_thalweg"))
        .args(["topic", "delete", "state", "--bootstrap-server"])
        .arg(broker.address.to_string())
        .output();
    assert!(deleted.is_ok_and(|it| it.status.success()));
    wait_for("the deletion", || topics(&broker).is_empty().then_some(()));

    let name = TopicName(StrBytes::from_static_str("state"));
    let wanted = vec![MetadataRequestTopic::default().with_name(Some(name))];
    let request = MetadataRequest::default().with_topics(Some(wanted));
    (broker.connect()).call(&request.with_allow_auto_topic_creation(true), 9);

    wait_for("the topic", || {
        (topics(&broker) == ["state:3"]).then_some(())
    });
    assert!(configs(&broker, "state").contains("compact"));
}

#[test]
fn a_file_declares_topics_that_no_client_would_be_allowed_to_create() {
    let scratch = Scratch::new("declared-acls");
    let (file, audit) = (scratch.path("thalweg.toml"), scratch.path("audit.log"));
    let text = format!(
        "create-topics = ['orders:2:1', 'state:1:1:compact']\n\
         authorizer-class-name = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'\n\
         audit.log.file = '{}'\n",
        audit.display()
    );
    fs::write(&file, text).expect("written");
    let flags = ["--dev", "--config", file.to_str().expect("text")];

    let broker = Broker::start(&scratch.path("data"), &flags);

    assert_eq!(topics(&broker), [""; 0], "no client may describe them");
    wait_for("the audit log has both creations", || {
        let text = fs::read_to_string(&audit).ok()?;
        (text.contains("Topic:orders") && text.contains("Topic:state")).then_some(())
    });
    broker.kill();
    let open = ["--dev", "--override", "authorizer.class.name="];
    let broker = Broker::start(&scratch.path("data"), &open);
    assert_eq!(topics(&broker), ["orders:2", "state:1"]);
}

#[test]
fn a_bad_entry_stops_the_start_before_anything_is_written() {
    let scratch = Scratch::new("declared-refused");
    let data_dir = scratch.path("data");
    for (declared, reason) in [
        (
            "a:1:1,b:many:1",
            "entry 'b:many:1': the number of partitions",
        ),
        ("a:1:1:retention.mss=5", "'retention.mss'"),
        (
            "a:1:1,b:1:3",
            "topic b has 3 replicas, but this node is alone",
        ),
    ] {
        let command = with_variables(&data_dir, &[("KAFKA_CREATE_TOPICS", declared)]);

        let (code, output) = run_failing(command);

        assert_eq!(code, Some(78), "{output}");
        assert!(output.contains("KAFKA_CREATE_TOPICS: "), "{output}");
        assert!(output.contains(reason), "{output}");
        assert!(!data_dir.exists(), "{declared}");
    }
}

#[test]
fn three_nodes_that_all_declare_a_topic_create_it_with_three_replicas() {
    let mut nodes = Nodes::down("declared-cluster");
    let flags = [
        "--override=create.topics=orders:6:3",
        "--override=auto.create.topics.enable=false",
    ];

    for node in [2, 0, 1] {
        nodes.start_with_peers(node, &flags);
    }

    nodes.await_healthy();
    nodes.kill(0);
    nodes.produce(0, 100);
}
