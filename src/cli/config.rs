//! `thalweg config`: describes and alters topic and broker configs.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;

use super::arguments::{Broker, Output};
use super::client::{self, Client, check, text};
use super::retry::RetryPolicy;
use super::table::Table;
use super::{Failure, print_line};
use thalweg_admin::{BrokerKey, Update};
use thalweg_server::values::byte_count::parse_setting;
use thalweg_wire::messages::describe_configs_request::DescribeConfigsResource;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};

pub(super) const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Kafka's ConfigSource values: topic, per-broker, cluster-wide and default.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const ALL_BROKERS_SOURCE: i8 = 3;
pub(super) const DEFAULT_SOURCE: i8 = 5;
/// The first version of DescribeCluster that can list fenced brokers (KIP-1073).
const FENCED_BROKERS_SINCE: i16 = 2;
/// How long to wait for a config change to be visible. Kafka responds before brokers apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Subcommand)]
pub enum Config {
    /// Show non-default configs and their sources; with --all, show defaults too.
    #[command(after_help = "Example:\n  thalweg config describe --topic orders --all")]
    Describe {
        #[command(flatten)]
        resource: Resource,
        /// Include configs that have their default value.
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
        /// Configs to set.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_setting)]
        pairs: Vec<(String, String)>,
        #[command(flatten)]
        resource: Resource,
        #[command(flatten)]
        broker: Broker,
    },
    /// Reset one or more configs to their defaults.
    #[command(after_help = "Example:\n  thalweg config unset --topic orders retention.ms")]
    Unset {
        /// Configs to reset.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        resource: Resource,
        #[command(flatten)]
        broker: Broker,
    },
}

/// The config resource: a topic, one broker, or all brokers.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Resource {
    /// Configs of this topic.
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Configs of one broker, by node id or broker id; 'thalweg cluster status' shows both.
    #[arg(long = "broker-id", value_name = "ID")]
    pub broker_id: Option<i32>,
    /// Cluster-wide configs, for all current and future brokers. Per-broker values take precedence.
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

    /// Returns the ConfigSource of values set on this resource.
    fn source(&self) -> i8 {
        match self.topic {
            Some(_) => TOPIC_SOURCE,
            None if self.all_brokers => ALL_BROKERS_SOURCE,
            None => BROKER_SOURCE,
        }
    }

    /// Returns the resource name, which is empty for all brokers (KIP-226).
    pub(super) fn name(&self) -> String {
        let id = self.broker_id.map(|id| id.to_string());
        self.topic.clone().or(id).unwrap_or_default()
    }

    pub(super) fn label(&self) -> String {
        match &self.topic {
            Some(topic) => format!("topic {}", client::shown(topic)),
            None if self.all_brokers => "all brokers".to_owned(),
            None => format!("broker {}", self.name()),
        }
    }

    /// Connects to a broker that can serve this resource. A broker serves only its own configs.
    pub(super) fn connect(&self, broker: &Broker) -> Result<Client, Failure> {
        let mut client = Client::connect(&broker.bootstrap_server)?;
        match self.broker_id {
            Some(id) => client.connect_other(|_| id),
            None => Ok(client),
        }
    }
}

/// Runs a `config` subcommand.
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
            report_change(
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
            report_change("unset", resource, keys.iter().map(String::as_str), broker)
        }
    }
    .map(|()| 0)
}

fn report_change<'a>(
    action: &str,
    resource: &Resource,
    keys: impl Iterator<Item = &'a str>,
    broker: &Broker,
) -> Result<(), Failure> {
    let keys: Vec<&str> = keys.collect();
    match broker.output {
        Output::Text => print_line(format_args!(
            "{}: {action} {}.",
            resource.label(),
            keys.join(", ")
        )),
        Output::Json => print_line(json!({ action: keys })),
    }?;
    // The change succeeded, so a failure to query the other brokers must not fail the command.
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
        let remedy = if keys.iter().any(is_per_broker) {
            "each node has its own value"
        } else {
            "--all-brokers changes all"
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
        for config in fetch_configs(&one, broker)? {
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

/// Config changes for one topic or broker.
#[derive(Clone, Copy)]
pub struct Changes<'a> {
    pub set: &'a [(String, String)],
    /// Keys to reset to their defaults.
    pub unset: &'a [String],
}

/// Validates `changes` without applying them. Also fails if a key to unset is not set.
pub fn validate(resource: &Resource, changes: Changes<'_>, broker: &Broker) -> Result<(), Failure> {
    if !changes.unset.is_empty() {
        check_set(resource, changes.unset, broker)?;
    }
    send(resource, changes, broker, true)
}

fn check_set(resource: &Resource, keys: &[String], broker: &Broker) -> Result<(), Failure> {
    let mut retry = RetryPolicy::new(PROPAGATION_TIMEOUT);
    loop {
        let mut configs = fetch_configs(resource, broker)?;
        configs.retain(|config| config.config_source == resource.source());
        let set: Vec<&str> = configs.iter().map(|config| config.name.as_str()).collect();
        let Some(refusal) = unset_error(keys, &set) else {
            return Ok(());
        };
        let what = resource.label();
        retry.wait(Failure::failed(format!("{what}: {refusal}")))?;
    }
}

/// Returns an error message if any of `keys` is not among the configs that are `set`.
fn unset_error(keys: &[String], set: &[&str]) -> Option<String> {
    let absent = keys.iter().filter(|key| !set.contains(&key.as_str()));
    let absent: Vec<&str> = absent.map(String::as_str).collect();
    if absent.is_empty() {
        return None;
    }
    let current = match set {
        [] => "no configs are set".to_owned(),
        _ => format!("currently set: {}", set.join(", ")),
    };
    let absent = absent.join(", ");
    Some(format!(
        "{absent}: not set there, so nothing was changed; {current}"
    ))
}

/// Applies all changes atomically.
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
            &resource.label(),
        )?;
    }
    Ok(())
}

fn describe(resource: &Resource, all: bool, broker: &Broker) -> Result<(), Failure> {
    let mut configs = fetch_configs(resource, broker)?;
    configs.retain(|config| all || config.config_source != DEFAULT_SOURCE);
    match broker.output {
        Output::Text => print_table(&configs),
        Output::Json => {
            let configs: Vec<_> = configs.iter().map(to_json).collect();
            print_line(json!(configs))
        }
    }
}

/// Returns all configs of `resource`, including defaults, sorted by name.
pub(super) fn fetch_configs(
    resource: &Resource,
    broker: &Broker,
) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
    let requested = DescribeConfigsResource::default()
        .with_resource_type(resource.kind())
        .with_resource_name(text(&resource.name()))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![requested]);
    let (_, reply) = resource.connect(broker)?.call(&request)?;
    let mut configs = Vec::new();
    for one in reply.results {
        check(
            one.error_code,
            one.error_message.as_deref(),
            &resource.label(),
        )?;
        configs.extend(one.configs);
    }
    configs.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(configs)
}

fn print_table(configs: &[DescribeConfigsResourceResult]) -> Result<(), Failure> {
    if configs.is_empty() {
        return print_line("Everything is at its default; --all shows it.");
    }
    let mut table = Table::new(&["config", "value", "set by"]);
    for config in configs {
        table.row(vec![
            config.name.to_string(),
            shown_value(config),
            source_name(config.config_source).to_owned(),
        ]);
    }
    print_line(table)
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

/// Returns the display name of a ConfigSource.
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
    fn unsetting_an_unset_key_fails_and_lists_the_keys_that_are_set() {
        let keys = |keys: &[&str]| keys.iter().map(ToString::to_string).collect::<Vec<_>>();
        let set = ["retention.ms", "segment.ms"];

        let wrong = unset_error(&keys(&["segment.ms", "retention.mss"]), &set);
        let none = unset_error(&keys(&["segment.ms"]), &[]);

        let start = "not set there, so nothing was changed;";
        let there = "currently set: retention.ms, segment.ms";
        assert_eq!(wrong, Some(format!("retention.mss: {start} {there}")));
        assert_eq!(
            none,
            Some(format!("segment.ms: {start} no configs are set"))
        );
        assert_eq!(unset_error(&keys(&["segment.ms"]), &set), None);
    }
}
