//! `create.topics`: the topics that a node creates at its start, unless they exist.
//!
//! The syntax is that of `KAFKA_CREATE_TOPICS` in the image `wurstmeister/kafka`, with further
//! topic configs: `orders:6:3,state:1:3:compact,metrics:12:3:retention.ms=3600000`.

use std::collections::BTreeMap;
use std::fmt;

use thalweg_base::Quoted;
use thalweg_base::limits::{CREATED_TOPICS_MAX, PARTITIONS_PER_TOPIC_MAX};
use thalweg_cluster::{INTERNAL_TOPICS, check_topic_name};
use thalweg_log::{Overrides, TopicConfig};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::TopicName;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::broker_config::BrokerConfig;
use super::creation::METADATA_TOPIC;

/// The broker config key.
pub const CREATE_TOPICS: &str = "create.topics";

const CLEANUP_POLICY: &str = "cleanup.policy";

/// Converts the value of a topic config, given after its key, to Kafka's form.
pub type Convert = fn(&str, &str) -> Result<String, String>;

/// One entry of `create.topics`. It displays as an entry that parses to the same value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeclaredTopic {
    pub name: String,
    /// The partition count, or -1 for `num.partitions`.
    pub partitions: i32,
    /// The replication factor, or -1 for `default.replication.factor`.
    pub replicas: i16,
    pub configs: Overrides,
}

/// Returns the topics that `broker` declares, in the order of their names.
pub fn declared_topics(broker: &BrokerConfig) -> Vec<DeclaredTopic> {
    // `BrokerConfig` holds only valid values.
    parse(broker.given(CREATE_TOPICS).unwrap_or_default()).unwrap_or_default()
}

/// Parses entries that are separated by commas or line breaks, and sorts them by name.
///
/// # Errors
/// No cluster could create an entry, or two entries contradict each other. The message quotes the
/// entry.
pub fn parse(text: &str) -> Result<Vec<DeclaredTopic>, String> {
    parse_with(text, |_, value| Ok(value.to_owned()))
}

/// Like [`parse`], but passes each config value through `convert` before it is validated.
pub fn parse_with(text: &str, convert: Convert) -> Result<Vec<DeclaredTopic>, String> {
    // Kafka refuses names that differ only in periods and underscores, as its metrics would mix.
    let mut by_metric_name = BTreeMap::<String, DeclaredTopic>::new();
    for entry in text.lines().flat_map(split_entries) {
        let to_error = |why: String| format!("entry {}: {why}", Quoted(&entry));
        let topic = DeclaredTopic::parse(&entry, convert).map_err(to_error)?;
        let first = by_metric_name.entry(topic.name.replace('.', "_"));
        let first = first.or_insert_with(|| topic.clone());
        if first.name != topic.name {
            let why = "the names may not differ only in '.' and '_'";
            return Err(to_error(format!("it collides with {}: {why}", first.name)));
        }
        if *first != topic {
            return Err(to_error(format!("the topic is declared as '{first}' too")));
        }
    }
    if by_metric_name.len() > CREATED_TOPICS_MAX {
        return Err(format!("it has more than {CREATED_TOPICS_MAX} topics"));
    }
    let mut topics = Vec::from_iter(by_metric_name.into_values());
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(topics)
}

/// Splits a line at its commas, except at the one in the cleanup policy `compact,delete`.
fn split_entries(line: &str) -> Vec<String> {
    let mut entries = Vec::<String>::new();
    for part in line.split(',').map(str::trim).filter(|it| !it.is_empty()) {
        let mut fields = part.split(':').map(str::trim);
        // A topic with the name of a policy has a partition count next.
        let is_policy = matches!(fields.next(), Some("compact" | "delete"))
            && fields.all(|it| it.is_empty() || it.contains('='));
        match entries.last_mut() {
            Some(entry) if is_policy => entry.extend([",", part]),
            Some(_) | None => entries.push(part.to_owned()),
        }
    }
    entries
}

impl DeclaredTopic {
    /// Returns the entry of a CreateTopics request that creates this topic.
    pub fn to_request(&self) -> CreatableTopic {
        let text = |it: &str| StrBytes::from_string(it.to_owned());
        let configs = self.configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)))
        });
        CreatableTopic::default()
            .with_name(TopicName(text(&self.name)))
            .with_num_partitions(self.partitions)
            .with_replication_factor(self.replicas)
            .with_configs(configs.collect())
    }

    fn parse(entry: &str, convert: Convert) -> Result<Self, String> {
        let fields = Vec::from_iter(entry.split(':').map(str::trim));
        let [name, partitions, replicas, configs @ ..] = &fields[..] else {
            return Err("it must be NAME:PARTITIONS:REPLICAS, such as orders:6:1".to_owned());
        };
        check_topic_name(name).map_err(|bad| bad.to_string())?;
        if INTERNAL_TOPICS.contains(name) || *name == METADATA_TOPIC {
            return Err("the broker creates its internal topics itself".to_owned());
        }
        Ok(Self {
            name: (*name).to_owned(),
            partitions: parse_count("partitions", partitions, PARTITIONS_PER_TOPIC_MAX as i32)?,
            replicas: parse_count("replicas", replicas, i16::MAX.into())? as i16,
            configs: parse_configs(configs, convert)?,
        })
    }
}

fn parse_count(what: &str, text: &str, max: i32) -> Result<i32, String> {
    match text.parse::<i32>() {
        Ok(count) if count == -1 || (1..=max).contains(&count) => Ok(count),
        Ok(_) | Err(_) => Err(format!(
            "the number of {what} is {}, but must be from 1 to {max}, or -1 for the default",
            Quoted(text)
        )),
    }
}

/// Parses the fields after the counts. Only the first may be a cleanup policy without its key.
fn parse_configs(fields: &[&str], convert: Convert) -> Result<Overrides, String> {
    let mut configs = Overrides::new();
    for (index, field) in fields.iter().enumerate() {
        let (key, value) = match field.split_once('=') {
            Some((key, value)) => (key.trim(), value.trim()),
            None if field.is_empty() => continue,
            None if index == 0 => (CLEANUP_POLICY, *field),
            None => return Err(format!("{} is not of the form KEY=VALUE", Quoted(field))),
        };
        let value = convert(key, value).map_err(|why| format!("{key}: {why}"))?;
        if configs.insert(key.to_owned(), value).is_some() {
            return Err(format!("{} is set twice", Quoted(key)));
        }
    }
    TopicConfig::from_overrides(&configs).map_err(|error| error.to_string())?;
    Ok(configs)
}

impl fmt::Display for DeclaredTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.name, self.partitions, self.replicas)?;
        let mut configs = self.configs.iter();
        configs.try_for_each(|(key, value)| write!(f, ":{key}={value}"))
    }
}

#[cfg(test)]
mod tests;
