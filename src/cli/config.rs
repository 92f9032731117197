//! `thalweg config`: what topics and brokers are configured with, and changes to it.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::arguments::{Broker, Output};
use super::byte_count::parse_setting;
use super::client::{self, Client, check, text};
use super::patience::Patience;
use super::table::Table;
use super::{Failure, say};
use crate::admin::{BrokerKey, Update};
use crate::wire::messages::describe_configs_request::DescribeConfigsResource;
use crate::wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use crate::wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use crate::wire::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};

pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Kafka's ConfigSource of values that were set for this topic, of those set for this broker or
/// for all brokers, and of defaults.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const ALL_BROKERS_SOURCE: i8 = 3;
const DEFAULT_SOURCE: i8 = 5;
/// The first version of DescribeCluster that can list fenced brokers (KIP-1073).
const FENCED_BROKERS_SINCE: i16 = 2;
/// Kafka answers a change a moment before its brokers show it.
const SPREAD_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub enum Config {
    /// Show what was set, and where; with --all, the defaults too.
    #[command(after_help = "Example:\n  thalweg config describe --topic orders --all")]
    Describe {
        #[command(flatten)]
        resource: Resource,
        /// Defaults too.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        broker: Broker,
    },
    /// Set one or more configs.
    #[command(
        after_help = "Examples:\n  thalweg config set --topic orders retention.ms=1h\n  \
        thalweg config set --all-brokers log.retention.ms=7d"
    )]
    Set {
        /// What to set, and to what.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_setting)]
        pairs: Vec<(String, String)>,
        #[command(flatten)]
        resource: Resource,
        #[command(flatten)]
        broker: Broker,
    },
    /// Go back to the default of one or more configs.
    #[command(after_help = "Example:\n  thalweg config unset --topic orders retention.ms")]
    Unset {
        /// What to forget.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        resource: Resource,
        #[command(flatten)]
        broker: Broker,
    },
}

/// Whose configs.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Resource {
    /// A topic's.
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// One broker's, by its node's number or its broker id; 'thalweg cluster status' shows both.
    #[arg(long = "broker-id", value_name = "ID")]
    pub broker_id: Option<i32>,
    /// Those of all brokers, present and future. A value for one broker takes precedence.
    #[arg(long)]
    pub all_brokers: bool,
}

impl Resource {
    pub fn topic(name: &str) -> Self {
        Self {
            topic: Some(name.to_owned()),
            broker_id: None,
            all_brokers: false,
        }
    }

    pub(super) fn kind(&self) -> i8 {
        if self.topic.is_some() { TOPIC } else { BROKER }
    }

    /// The ConfigSource of what is set here.
    fn source(&self) -> i8 {
        match self.topic {
            Some(_) => TOPIC_SOURCE,
            None if self.all_brokers => ALL_BROKERS_SOURCE,
            None => BROKER_SOURCE,
        }
    }

    /// The empty name stands for all brokers (KIP-226).
    pub(super) fn name(&self) -> String {
        let id = self.broker_id.map(|id| id.to_string());
        self.topic.clone().or(id).unwrap_or_default()
    }

    pub(super) fn shown(&self) -> String {
        match &self.topic {
            Some(topic) => format!("topic {}", client::shown(topic)),
            None if self.all_brokers => "all brokers".to_owned(),
            None => format!("broker {}", self.name()),
        }
    }

    /// A broker tells of itself only.
    pub(super) fn connect(&self, broker: &Broker) -> Result<Client, Failure> {
        let mut client = Client::connect(&broker.bootstrap_server)?;
        match self.broker_id {
            Some(id) => client.connect_other(|_| id),
            None => Ok(client),
        }
    }
}

/// Runs one of the commands.
pub fn run(command: &Config) -> Result<u8, Failure> {
    match command {
        Config::Describe {
            resource,
            all,
            broker,
        } => describe(resource, *all, broker),
        Config::Set {
            pairs,
            resource,
            broker,
        } => {
            let changes = Changes {
                set: pairs,
                unset: &[],
            };
            alter(resource, changes, broker)?;
            said(
                "set",
                resource,
                pairs.iter().map(|(key, _)| key.as_str()),
                broker,
            )
        }
        Config::Unset {
            keys,
            resource,
            broker,
        } => {
            let changes = Changes {
                set: &[],
                unset: keys,
            };
            validate(resource, changes, broker)?;
            alter(resource, changes, broker)?;
            said("unset", resource, keys.iter().map(String::as_str), broker)
        }
    }
    .map(|()| 0)
}

fn said<'a>(
    done: &str,
    resource: &Resource,
    keys: impl Iterator<Item = &'a str>,
    broker: &Broker,
) -> Result<(), Failure> {
    let keys: Vec<&str> = keys.collect();
    match broker.output {
        Output::Text => say(format_args!(
            "{}: {done} {}.",
            resource.shown(),
            keys.join(", ")
        )),
        Output::Json => say(json!({ done: keys })),
    }?;
    // The change is made: a failure to look at the other brokers must not fail the command.
    for note in limits_of_change(resource, &keys, broker).unwrap_or_default() {
        eprintln!("thalweg: {note}");
    }
    Ok(())
}

/// Returns a note for the brokers that a change of broker configs has no effect on.
fn limits_of_change(
    resource: &Resource,
    keys: &[&str],
    broker: &Broker,
) -> Result<Vec<String>, Failure> {
    if resource.topic.is_some() {
        return Ok(Vec::new());
    }
    let mut client = Client::connect(&broker.bootstrap_server)?;
    // Metadata would list the shards of a single node, and leave out nodes that are down.
    let has_fenced = client.version_for::<DescribeClusterRequest>()? >= FENCED_BROKERS_SINCE;
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(has_fenced);
    let (_, cluster) = client.call(&request)?;
    if !resource.all_brokers {
        let count = cluster.brokers.len();
        let is_per_broker =
            |key: &&str| BrokerKey::find(key).is_some_and(|it| it.update == Update::PerBroker);
        let remedy = match keys.iter().any(is_per_broker) {
            true => "each node has its own value",
            false => "--all-brokers changes all",
        };
        let note = format!("only this one of {count} nodes was changed; {remedy}");
        return Ok(Vec::from_iter((count > 1).then_some(note)));
    }
    let mut notes = Vec::new();
    for id in cluster
        .brokers
        .iter()
        .filter(|it| !it.is_fenced)
        .map(|it| it.broker_id.0)
    {
        let one = Resource {
            topic: None,
            broker_id: Some(id),
            all_brokers: false,
        };
        let node = client.node_numbers().of(id);
        for config in described(&one, broker)? {
            let key = config.name.as_str();
            if config.config_source == BROKER_SOURCE && keys.contains(&key) {
                notes.push(format!(
                    "node {node} keeps its own {key}; 'thalweg config unset --broker-id {node} \
                     {key}' removes it"
                ));
            }
        }
    }
    Ok(notes)
}

/// What is to change in the configs of one topic or broker.
#[derive(Clone, Copy)]
pub struct Changes<'a> {
    pub set: &'a [(String, String)],
    /// Keys to go back to their defaults.
    pub unset: &'a [String],
}

/// Fails where `alter` would, and where a key to unset is not set; changes nothing.
pub fn validate(resource: &Resource, changes: Changes<'_>, broker: &Broker) -> Result<(), Failure> {
    if !changes.unset.is_empty() {
        check_set(resource, changes.unset, broker)?;
    }
    send(resource, changes, broker, true)
}

fn check_set(resource: &Resource, keys: &[String], broker: &Broker) -> Result<(), Failure> {
    let mut patience = Patience::new(SPREAD_MAX);
    loop {
        let mut configs = described(resource, broker)?;
        configs.retain(|config| config.config_source == resource.source());
        let set: Vec<&str> = configs.iter().map(|config| config.name.as_str()).collect();
        let Some(refusal) = refusal(keys, &set) else {
            return Ok(());
        };
        let what = resource.shown();
        patience.wait(Failure::failed(format!("{what}: {refusal}")))?;
    }
}

/// Why `keys` can not be unset where `set` are all that are set; None if they can.
fn refusal(keys: &[String], set: &[&str]) -> Option<String> {
    let absent = keys.iter().filter(|key| !set.contains(&key.as_str()));
    let absent: Vec<&str> = absent.map(String::as_str).collect();
    if absent.is_empty() {
        return None;
    }
    let there = match set {
        [] => "nothing is".to_owned(),
        _ => format!("what is: {}", set.join(", ")),
    };
    let absent = absent.join(", ");
    Some(format!(
        "{absent}: not set there, so nothing was changed; {there}"
    ))
}

/// Makes all changes or none.
pub fn alter(resource: &Resource, changes: Changes<'_>, broker: &Broker) -> Result<(), Failure> {
    send(resource, changes, broker, false)
}

fn send(
    resource: &Resource,
    changes: Changes<'_>,
    broker: &Broker,
    validate_only: bool,
) -> Result<(), Failure> {
    let set = changes.set.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(SET)
            .with_value(Some(text(value)))
    });
    let unset = changes.unset.iter().map(|key| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(DELETE)
            .with_value(None)
    });
    let changed = AlterConfigsResource::default()
        .with_resource_type(resource.kind())
        .with_resource_name(text(&resource.name()))
        .with_configs(set.chain(unset).collect());
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(vec![changed])
        .with_validate_only(validate_only);
    let (_, reply) = resource.connect(broker)?.call(&request)?;
    for one in &reply.responses {
        check(
            one.error_code,
            one.error_message.as_deref(),
            &resource.shown(),
        )?;
    }
    Ok(())
}

fn describe(resource: &Resource, all: bool, broker: &Broker) -> Result<(), Failure> {
    let mut configs = described(resource, broker)?;
    configs.retain(|config| all || config.config_source != DEFAULT_SOURCE);
    match broker.output {
        Output::Text => print_table(&configs),
        Output::Json => {
            let configs: Vec<_> = configs.iter().map(to_json).collect();
            say(json!(configs))
        }
    }
}

/// Every config, defaults too, by name.
pub(super) fn described(
    resource: &Resource,
    broker: &Broker,
) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
    let asked = DescribeConfigsResource::default()
        .with_resource_type(resource.kind())
        .with_resource_name(text(&resource.name()))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![asked]);
    let (_, reply) = resource.connect(broker)?.call(&request)?;
    let mut configs = Vec::new();
    for one in reply.results {
        check(
            one.error_code,
            one.error_message.as_deref(),
            &resource.shown(),
        )?;
        configs.extend(one.configs);
    }
    configs.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(configs)
}

fn print_table(configs: &[DescribeConfigsResourceResult]) -> Result<(), Failure> {
    if configs.is_empty() {
        return say("Everything is at its default; --all shows it.");
    }
    let mut table = Table::new(&["config", "value", "set by"]);
    for config in configs {
        table.row(vec![
            config.name.to_string(),
            shown_value(config),
            source_name(config.config_source).to_owned(),
        ]);
    }
    say(table)
}

fn shown_value(config: &DescribeConfigsResourceResult) -> String {
    match (&config.value, config.is_sensitive) {
        (_, true) => "(hidden)".to_owned(),
        (Some(value), false) => value.to_string(),
        (None, false) => "(none)".to_owned(),
    }
}

fn to_json(config: &DescribeConfigsResourceResult) -> serde_json::Value {
    json!({
        "name": config.name.as_str(),
        "value": config.value.as_deref(),
        "source": source_name(config.config_source),
        "read_only": config.read_only,
        "sensitive": config.is_sensitive,
    })
}

/// Kafka's ConfigSource, in words.
fn source_name(source: i8) -> &'static str {
    match source {
        TOPIC_SOURCE => "topic",
        BROKER_SOURCE => "broker",
        ALL_BROKERS_SOURCE => "all brokers",
        4 => "start of the broker",
        DEFAULT_SOURCE => "default",
        6 => "broker's logger",
        7 => "client metrics",
        8 => "group",
        _ => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_set_can_be_unset_and_the_refusal_names_it() {
        let keys = |keys: &[&str]| keys.iter().map(ToString::to_string).collect::<Vec<_>>();
        let set = ["retention.ms", "segment.ms"];

        let wrong = refusal(&keys(&["segment.ms", "retention.mss"]), &set);
        let none = refusal(&keys(&["segment.ms"]), &[]);

        let start = "not set there, so nothing was changed;";
        let there = "what is: retention.ms, segment.ms";
        assert_eq!(wrong, Some(format!("retention.mss: {start} {there}")));
        assert_eq!(none, Some(format!("segment.ms: {start} nothing is")));
        assert_eq!(refusal(&keys(&["segment.ms"]), &set), None);
    }
}
