//! `thalweg topic`: create, list, describe, alter, delete. `replicate` has a file of its own.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use kafka_protocol::protocol::Request;
use serde_json::json;

use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;
use thalweg_wire::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest,
    MetadataResponse, TopicName,
};

use super::arguments::{Broker, Output, Topic};
use super::client::{Client, NEWEST, check, shown, text};
use super::config::{self, Changes, Resource};
use super::durability::{self, Durability};
use super::node_numbers::NodeNumbers;
use super::partition_stats::{Figures, Leaders, cell};
use super::table::Table;
use super::{Failure, print_line, replicate};

pub(super) const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The last DeleteTopics version with `topic_names`; later versions use `topics`.
const DELETE_BY_NAME: i16 = 5;

/// Runs a `topic` subcommand.
pub fn run(command: &Topic) -> Result<u8, Failure> {
    match command {
        Topic::Create {
            name,
            partitions,
            replication_factor,
            configs,
            broker,
        } => {
            let counts = TopicCounts {
                partitions: partitions.unwrap_or(-1),
                replication_factor: replication_factor.unwrap_or(-1),
            };
            create(name, counts, configs, broker)
        }
        Topic::List { broker } => list(broker),
        Topic::Describe { name, broker } => describe(name.as_deref(), broker),
        Topic::Alter {
            name,
            partitions,
            configs,
            unset,
            broker,
        } => {
            let changes = Changes {
                set: configs,
                unset,
            };
            alter(name, *partitions, changes, broker)
        }
        Topic::Replicate {
            name,
            replicas,
            broker,
        } => replicate::run(name, replicas.map(usize::from), broker),
        Topic::Delete { name, more, broker } => {
            let mut names = std::iter::once(name).chain(more);
            names.try_for_each(|name| delete(name, broker))
        }
    }
    .map(|()| 0)
}

/// The partition and replica counts of a new topic; -1 means the broker's default.
#[derive(Clone, Copy)]
struct TopicCounts {
    partitions: i32,
    replication_factor: i16,
}

fn create(
    name: &str,
    counts: TopicCounts,
    configs: &[(String, String)],
    broker: &Broker,
) -> Result<(), Failure> {
    let wanted = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(counts.partitions)
        .with_replication_factor(counts.replication_factor)
        .with_configs(wanted.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(ADMIN_TIMEOUT.as_millis() as i32);
    let reply = call_controller(broker, &request, NEWEST, |reply| {
        reply.topics.first().map(|topic| topic.error_code)
    })?;
    for topic in &reply.topics {
        check(
            topic.error_code,
            topic.error_message.as_deref(),
            &shown(name),
        )?;
    }
    match broker.output {
        Output::Text => print_line(format_args!("Created topic {name}.")),
        Output::Json => print_line(json!({ "created": name })),
    }
}

/// Alters a topic. Validates configs before adding partitions, which is irreversible, so that a
/// rejected command changes nothing and can be corrected and rerun.
fn alter(
    name: &str,
    partitions: Option<i32>,
    changes: Changes<'_>,
    broker: &Broker,
) -> Result<(), Failure> {
    let has_configs = !changes.set.is_empty() || !changes.unset.is_empty();
    if partitions.is_none() && !has_configs {
        return Err(Failure::usage(
            "nothing to alter; give --partitions, --config or --unset",
        ));
    }
    let resource = Resource::topic(name);
    if has_configs {
        config::validate(&resource, changes, broker)?;
    }
    if let Some(count) = partitions {
        let grown = CreatePartitionsTopic::default()
            .with_name(TopicName(text(name)))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown])
            .with_timeout_ms(ADMIN_TIMEOUT.as_millis() as i32);
        let reply = call_controller(broker, &request, NEWEST, |reply| {
            reply.results.first().map(|result| result.error_code)
        })?;
        for result in &reply.results {
            check(
                result.error_code,
                result.error_message.as_deref(),
                &shown(name),
            )?;
        }
    }
    if has_configs {
        config::alter(&resource, changes, broker).map_err(|failure| match partitions {
            Some(count) => Failure {
                message: format!(
                    "{name} has {count} partitions now; for its configs, run the command again \
                     without --partitions: {}",
                    failure.message
                ),
                ..failure
            },
            None => failure,
        })?;
    }
    match broker.output {
        Output::Text => print_line(format_args!("Altered topic {name}.")),
        Output::Json => print_line(json!({ "altered": name })),
    }
}

fn delete(name: &str, broker: &Broker) -> Result<(), Failure> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![TopicName(text(name))])
        .with_timeout_ms(ADMIN_TIMEOUT.as_millis() as i32);
    let reply = call_controller(broker, &request, DELETE_BY_NAME, |reply| {
        reply.responses.first().map(|result| result.error_code)
    })?;
    for result in &reply.responses {
        check(
            result.error_code,
            result.error_message.as_deref(),
            &shown(name),
        )?;
    }
    match broker.output {
        Output::Text => print_line(format_args!("Deleted topic {name}.")),
        Output::Json => print_line(json!({ "deleted": name })),
    }
}

/// Sends `request` to the bootstrap server at `max_version` or lower. Resends it to the controller
/// if `code_of` returns `NOT_CONTROLLER`, as in ZooKeeper-based clusters.
pub(super) fn call_controller<R: Request>(
    broker: &Broker,
    request: &R,
    max_version: i16,
    code_of: impl Fn(&R::Response) -> Option<i16>,
) -> Result<R::Response, Failure> {
    let mut client = Client::connect(&broker.bootstrap_server)?;
    let (_, reply) = client.call_at_most(request, max_version)?;
    if code_of(&reply) != Some(ErrorCode::NotController.code()) {
        return Ok(reply);
    }
    let mut controller = client.connect_other(|metadata| metadata.controller_id.0)?;
    let (_, reply) = controller.call_at_most(request, max_version)?;
    Ok(reply)
}

fn list(broker: &Broker) -> Result<(), Failure> {
    let reply = metadata(None, broker)?;
    let mut names: Vec<&str> = reply.topics.iter().filter_map(name_of).collect();
    names.sort_unstable();
    match broker.output {
        Output::Text => names.iter().try_for_each(print_line),
        Output::Json => print_line(json!(names)),
    }
}

/// What the leaders report about their partitions' logs.
struct Logs {
    starts: Figures,
    ends: Figures,
    sizes: Figures,
}

impl Logs {
    /// Returns a partition's start offset, end offset and size in bytes, where known.
    fn of(&self, topic: &MetadataResponseTopic, index: i32) -> [Option<i64>; 3] {
        let partition = (topic.name.clone().unwrap_or_default(), index);
        [&self.starts, &self.ends, &self.sizes].map(|figures| figures.get(&partition).copied())
    }
}

fn describe(name: Option<&str>, broker: &Broker) -> Result<(), Failure> {
    // `topic describe | grep` should not print a line for every topic.
    let shows_durability = name.is_some() || std::io::stdout().is_terminal();
    describe_with(name, broker, shows_durability)
}

/// Prints what `topic describe` prints on standard output, and nothing on standard error.
pub(super) fn describe_partitions(name: &str, broker: &Broker) -> Result<(), Failure> {
    describe_with(Some(name), broker, false)
}

fn describe_with(
    name: Option<&str>,
    broker: &Broker,
    shows_durability: bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    let mut client = Client::connect(&broker.bootstrap_server)?;
    let mut reply = fetch_metadata(name, &mut client)?;
    let numbers = client.node_numbers();
    reply
        .topics
        .sort_by(|left, right| left.name.cmp(&right.name));
    for topic in &mut reply.topics {
        check(
            topic.error_code,
            None,
            &shown(name_of(topic).unwrap_or("a topic")),
        )?;
        let partitions = &mut topic.partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
    }
    let described = (shows_durability || broker.output == Output::Json)
        .then(|| durability::describe(reply.topics.iter().filter_map(name_of), &mut client));
    let durability_of = |topic| described.as_ref()?.get(name_of(topic)?).copied();
    let mut leaders = Leaders::connect(&reply, vec![client], started);
    let logs = Logs {
        starts: leaders.start_offsets(),
        ends: leaders.end_offsets(),
        sizes: leaders.sizes(),
    };
    let mut topics = reply.topics.iter().map(|it| (it, durability_of(it)));
    match broker.output {
        Output::Text => topics.try_for_each(|it| print_topic(it.0, it.1, &logs, numbers)),
        Output::Json => {
            let topics: Vec<_> = topics.map(|it| json_topic(it.0, it.1, &logs)).collect();
            print_line(json!(topics))
        }
    }
}

pub(super) fn metadata(name: Option<&str>, broker: &Broker) -> Result<MetadataResponse, Failure> {
    fetch_metadata(name, &mut Client::connect(&broker.bootstrap_server)?)
}

pub(super) fn fetch_metadata(
    name: Option<&str>,
    client: &mut Client,
) -> Result<MetadataResponse, Failure> {
    let wanted = name.map(|name| {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        vec![topic]
    });
    let request = MetadataRequest::default()
        .with_topics(wanted)
        .with_allow_auto_topic_creation(false);
    let (_, reply) = client.call(&request)?;
    Ok(reply)
}

fn print_topic(
    topic: &MetadataResponseTopic,
    durability: Option<Durability>,
    logs: &Logs,
    numbers: NodeNumbers,
) -> Result<(), Failure> {
    let ids = |nodes: &[BrokerId]| match nodes {
        // After an empty cell, a script would take an offset for a node.
        [] => "-".to_owned(),
        _ => numbers.join(nodes.iter().map(|id| id.0), ","),
    };
    print_line(format_args!(
        "Topic: {}  Id: {}  Partitions: {}",
        name_of(topic).unwrap_or(""),
        topic.topic_id,
        topic.partitions.len()
    ))?;
    if let Some(durability) = durability {
        // Scripts count the lines of standard output, so none is added there.
        let _ = writeln!(std::io::stderr(), "Durability: {}", durability.name());
    }
    let placement = ["partition", "leader", "epoch", "replicas", "in sync"];
    let mut table = Table::new(&[&placement[..], &["start", "end", "bytes"]].concat());
    for partition in &topic.partitions {
        let leader = match partition.leader_id.0 {
            -1 => "none".to_owned(),
            id => numbers.of(id).to_string(),
        };
        let [start, end, bytes] = logs.of(topic, partition.partition_index).map(cell);
        table.row(vec![
            partition.partition_index.to_string(),
            leader,
            partition.leader_epoch.to_string(),
            ids(&partition.replica_nodes),
            ids(&partition.isr_nodes),
            start,
            end,
            bytes,
        ]);
    }
    print_line(table)
}

fn json_topic(
    topic: &MetadataResponseTopic,
    durability: Option<Durability>,
    logs: &Logs,
) -> serde_json::Value {
    let partitions: Vec<_> = topic
        .partitions
        .iter()
        .map(|partition| {
            let [start, end, bytes] = logs.of(topic, partition.partition_index);
            json!({
                "partition": partition.partition_index,
                "leader": partition.leader_id.0,
                "leader_epoch": partition.leader_epoch,
                "replicas": partition.replica_nodes.iter().map(|id| id.0).collect::<Vec<_>>(),
                "in_sync": partition.isr_nodes.iter().map(|id| id.0).collect::<Vec<_>>(),
                "start_offset": start,
                "end_offset": end,
                "size_bytes": bytes,
            })
        })
        .collect();
    json!({
        "name": name_of(topic),
        "id": topic.topic_id.to_string(),
        "partitions": partitions,
        "durability": durability.map(Durability::name),
    })
}

fn name_of(topic: &MetadataResponseTopic) -> Option<&str> {
    topic.name.as_ref().map(|name| name.0.as_str())
}
