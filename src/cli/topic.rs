//! `thalweg topic`: create, list, describe, alter, delete. `replicate` and `traffic` have files of
//! their own.

use std::io::{IsTerminal, Write};
use std::time::Instant;

use serde_json::json;

use super::arguments::{Broker, Output, Topic};
use super::durability::{self, Durability};
use super::table::{Table, cell};
use super::{Failure, print_line, replicate, topic_traffic};
use thalweg_client::admin::configs::{Changes, ConfigResource};
use thalweg_client::admin::partition_stats::Logs;
use thalweg_client::admin::{TopicCounts, name_of};
use thalweg_client::{Connector, NodeNumbers};
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::metadata_response::MetadataResponseTopic;

/// Runs a `topic` subcommand.
pub fn run(command: &Topic, connector: &Connector) -> Result<u8, Failure> {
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
            broker
                .admin(connector)
                .create_topic(name, counts, configs)?;
            broker.print(format!("Created topic {name}."), json!({ "created": name }))
        }
        Topic::List { broker } => list(broker, connector),
        Topic::Describe { name, broker } => {
            // `topic describe | grep` should not print a line for every topic.
            let shows_durability = name.is_some() || std::io::stdout().is_terminal();
            describe(name.as_deref(), broker, connector, shows_durability)
        }
        Topic::Traffic { name, source } => topic_traffic::run(name, source, connector),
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
            alter(name, *partitions, changes, broker, connector)
        }
        Topic::Replicate {
            name,
            replicas,
            broker,
        } => replicate::run(name, replicas.map(usize::from), broker, connector),
        Topic::Delete { name, more, broker } => {
            let mut names = std::iter::once(name).chain(more);
            names.try_for_each(|name| delete(name, broker, connector))
        }
    }
    .map(|()| 0)
}

/// Alters a topic. Validates configs before adding partitions, which is irreversible, so that a
/// rejected command changes nothing and can be corrected and rerun.
fn alter(
    name: &str,
    partitions: Option<i32>,
    changes: Changes<'_>,
    broker: &Broker,
    connector: &Connector,
) -> Result<(), Failure> {
    let has_configs = !changes.set.is_empty() || !changes.unset.is_empty();
    if partitions.is_none() && !has_configs {
        return Err(Failure::usage(
            "nothing to alter; give --partitions, --config or --unset",
        ));
    }
    let (admin, resource) = (broker.admin(connector), ConfigResource::Topic(name));
    if has_configs {
        admin.validate_configs(resource, changes)?;
    }
    if let Some(count) = partitions {
        admin.create_partitions(name, count)?;
    }
    if has_configs {
        let altered = admin.alter_configs(resource, changes);
        altered.map_err(|failure| match partitions {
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
    broker.print(format!("Altered topic {name}."), json!({ "altered": name }))
}

fn delete(name: &str, broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    broker.admin(connector).delete_topic(name)?;
    broker.print(format!("Deleted topic {name}."), json!({ "deleted": name }))
}

pub(super) fn list(broker: &Broker, connector: &Connector) -> Result<(), Failure> {
    let reply = broker.connect(connector)?.metadata(None)?;
    let mut names: Vec<&str> = reply.topics.iter().filter_map(name_of).collect();
    names.sort_unstable();
    match broker.output {
        Output::Text => names.iter().try_for_each(print_line),
        Output::Json => print_line(json!(names)),
    }
}

/// Prints what `topic describe` prints on standard output, and nothing on standard error.
pub(super) fn describe_partitions(
    name: &str,
    broker: &Broker,
    connector: &Connector,
) -> Result<(), Failure> {
    describe(Some(name), broker, connector, false)
}

fn describe(
    name: Option<&str>,
    broker: &Broker,
    connector: &Connector,
    shows_durability: bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    let mut client = broker.connect(connector)?;
    let reply = client.describe_topics(name)?;
    let numbers = client.node_numbers();
    let described = (shows_durability || broker.output == Output::Json)
        .then(|| durability::describe(reply.topics.iter().filter_map(name_of), &mut client));
    let durability_of = |topic| described.as_ref()?.get(name_of(topic)?).copied();
    let logs = Logs::fetch(&reply, client, started);
    let mut topics = reply.topics.iter().map(|it| (it, durability_of(it)));
    match broker.output {
        Output::Text => topics.try_for_each(|it| print_topic(it.0, it.1, &logs, numbers)),
        Output::Json => {
            let topics: Vec<_> = topics.map(|it| json_topic(it.0, it.1, &logs)).collect();
            print_line(json!(topics))
        }
    }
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
    let mut headings = [&placement[..], &["start", "end", "bytes"]].concat();
    let is_tiered = logs.is_tiered(topic);
    headings.extend(is_tiered.then_some("remote bytes"));
    let mut table = Table::new(&headings);
    for partition in &topic.partitions {
        let leader = match partition.leader_id.0 {
            -1 => "none".to_owned(),
            id => numbers.of(id).to_string(),
        };
        let [start, end, bytes] = logs.of(topic, partition.partition_index).map(cell);
        let mut row = vec![
            partition.partition_index.to_string(),
            leader,
            partition.leader_epoch.to_string(),
            ids(&partition.replica_nodes),
            ids(&partition.isr_nodes),
            start,
            end,
            bytes,
        ];
        let remote = logs.remote(topic, partition.partition_index).bytes();
        row.extend(is_tiered.then(|| cell(remote)));
        table.row(row);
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
                "remote_bytes": logs.remote(topic, partition.partition_index).bytes(),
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
