//! `thalweg config`: describes and alters topic and broker configs.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::table::Table;
use super::{Failure, print_line};
use thalweg_admin::{BrokerKey, Update};
use thalweg_client::admin::configs::{
    BROKER_SOURCE, Changes, ConfigResource, DEFAULT_SOURCE, source_name,
};
use thalweg_client::{Admin, Connector};
use thalweg_server::values::byte_count::parse_setting;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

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

    pub(super) fn selected(&self) -> ConfigResource<'_> {
        match (&self.topic, self.broker_id) {
            (Some(topic), _) => ConfigResource::Topic(topic),
            (None, Some(id)) => ConfigResource::Broker(id),
            (None, None) => ConfigResource::AllBrokers,
        }
    }
}

/// Runs a `config` subcommand.
pub fn run(command: &Config, connector: &Connector) -> Result<u8, Failure> {
    match command {
        Config::Describe {
            resource,
            all,
            broker,
        } => describe(resource, *all, &broker.admin(connector), broker.output),
        Config::Set {
            pairs,
            resource,
            broker,
        } => change(resource, pairs, &[], broker, connector),
        Config::Unset {
            keys,
            resource,
            broker,
        } => change(resource, &[], keys, broker, connector),
    }
    .map(|()| 0)
}

/// Sets or unsets configs, and reports that.
fn change(
    resource: &Resource,
    set: &[(String, String)],
    unset: &[String],
    broker: &Broker,
    connector: &Connector,
) -> Result<(), Failure> {
    let (admin, selected) = (broker.admin(connector), resource.selected());
    if !unset.is_empty() {
        admin.validate_configs(selected, Changes { set, unset })?;
    }
    admin.alter_configs(selected, Changes { set, unset })?;
    let action = if unset.is_empty() { "set" } else { "unset" };
    let keys = set.iter().map(|(key, _)| key).chain(unset);
    let keys: Vec<&str> = keys.map(String::as_str).collect();
    let text = format!("{}: {action} {}.", selected.label(), keys.join(", "));
    broker.print(text, json!({ action: keys }))?;
    // The change succeeded, so a failure to query the other brokers must not fail the command.
    for note in limits_of_change(resource, &keys, &admin).unwrap_or_default() {
        eprintln!("thalweg: {note}");
    }
    Ok(())
}

/// Returns a note for the brokers that a change of broker configs has no effect on.
fn limits_of_change(
    resource: &Resource,
    keys: &[&str],
    admin: &Admin,
) -> Result<Vec<String>, Failure> {
    if resource.topic.is_some() {
        return Ok(Vec::new());
    }
    let mut client = admin.connect()?;
    let nodes = client.nodes()?;
    if !resource.all_brokers {
        let count = nodes.len();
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
    for broker in nodes.iter().filter(|it| !it.is_fenced) {
        let id = broker.broker_id.0;
        let node = client.node_numbers().of(id);
        for config in admin.describe_configs(ConfigResource::Broker(id))? {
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

fn describe(resource: &Resource, all: bool, admin: &Admin, output: Output) -> Result<(), Failure> {
    let mut configs = admin.describe_configs(resource.selected())?;
    configs.retain(|config| all || config.config_source != DEFAULT_SOURCE);
    match output {
        Output::Text => print_table(&configs),
        Output::Json => print_line(Value::from_iter(configs.iter().map(to_json))),
    }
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

fn to_json(config: &DescribeConfigsResourceResult) -> Value {
    json!({
        "name": config.name.as_str(),
        "value": config.value.as_deref(),
        "source": source_name(config.config_source),
        "read_only": config.read_only,
        "sensitive": config.is_sensitive,
    })
}
