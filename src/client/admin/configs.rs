//! Describes and alters the configs of topics and brokers.

use std::time::Duration;

use super::Admin;
use crate::{Client, Failure, RetryPolicy, requests, shown};
use thalweg_wire::messages::IncrementalAlterConfigsRequest;
use thalweg_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};

pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
/// Kafka's ConfigSource values: topic, per-broker, cluster-wide and default.
pub const TOPIC_SOURCE: i8 = 1;
pub const BROKER_SOURCE: i8 = 2;
pub const ALL_BROKERS_SOURCE: i8 = 3;
pub const DEFAULT_SOURCE: i8 = 5;
/// How long to wait for a config change to be visible. Kafka responds before brokers apply it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub enum ConfigResource<'a> {
    Topic(&'a str),
    /// One broker, by broker id or node id.
    Broker(i32),
    AllBrokers,
}

/// Config changes for one topic or broker.
#[derive(Clone, Copy)]
pub struct Changes<'a> {
    pub set: &'a [(String, String)],
    /// Keys to reset to their defaults.
    pub unset: &'a [String],
}

impl ConfigResource<'_> {
    pub fn label(self) -> String {
        match self {
            Self::Topic(topic) => format!("topic {}", shown(topic)),
            Self::Broker(id) => format!("broker {id}"),
            Self::AllBrokers => "all brokers".to_owned(),
        }
    }

    fn kind(self) -> i8 {
        match self {
            Self::Topic(_) => TOPIC,
            Self::Broker(_) | Self::AllBrokers => BROKER,
        }
    }

    /// Returns the ConfigSource of values set on this resource.
    fn source(self) -> i8 {
        match self {
            Self::Topic(_) => TOPIC_SOURCE,
            Self::Broker(_) => BROKER_SOURCE,
            Self::AllBrokers => ALL_BROKERS_SOURCE,
        }
    }

    /// Returns the resource name, which is empty for all brokers (KIP-226).
    fn name(self) -> String {
        match self {
            Self::Topic(topic) => topic.to_owned(),
            Self::Broker(id) => id.to_string(),
            Self::AllBrokers => String::new(),
        }
    }
}

impl Admin {
    /// Validates `changes` without applying them. Also fails if a key to unset is not set.
    pub fn validate_configs(
        &self,
        resource: ConfigResource<'_>,
        changes: Changes<'_>,
    ) -> Result<(), Failure> {
        if !changes.unset.is_empty() {
            self.check_set(resource, changes.unset)?;
        }
        self.send_changes(resource, changes, true)
    }

    /// Applies all changes atomically.
    pub fn alter_configs(
        &self,
        resource: ConfigResource<'_>,
        changes: Changes<'_>,
    ) -> Result<(), Failure> {
        self.send_changes(resource, changes, false)
    }

    /// Returns all configs of `resource`, including defaults, sorted by name.
    pub fn describe_configs(
        &self,
        resource: ConfigResource<'_>,
    ) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
        let request = requests::describe_configs(resource.kind(), [&*resource.name()], None);
        let (_, reply) = self.connect_for(resource)?.call(&request)?;
        self.connector.check_all(&reply, &resource.label())?;
        let mut configs = Vec::from_iter(reply.results.into_iter().flat_map(|it| it.configs));
        configs.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(configs)
    }

    fn check_set(&self, resource: ConfigResource<'_>, keys: &[String]) -> Result<(), Failure> {
        let mut retry = RetryPolicy::new(PROPAGATION_TIMEOUT);
        loop {
            let mut configs = self.describe_configs(resource)?;
            configs.retain(|config| config.config_source == resource.source());
            let set: Vec<&str> = configs.iter().map(|config| config.name.as_str()).collect();
            let Some(refusal) = unset_error(keys, &set) else {
                return Ok(());
            };
            let what = resource.label();
            retry.wait(Failure::failed(format!("{what}: {refusal}")))?;
        }
    }

    fn send_changes(
        &self,
        resource: ConfigResource<'_>,
        changes: Changes<'_>,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let set = changes.set.iter().map(|(key, value)| (key, value));
        let changed = requests::alteration(resource.kind(), &resource.name(), set, changes.unset);
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![changed])
            .with_validate_only(validate_only);
        let (_, reply) = self.connect_for(resource)?.call(&request)?;
        self.connector.check_all(&reply, &resource.label())
    }

    /// Connects to a broker that can serve `resource`. A broker serves only its own configs.
    fn connect_for(&self, resource: ConfigResource<'_>) -> Result<Client, Failure> {
        match resource {
            ConfigResource::Broker(id) => self.connect()?.connect_other(|_| id),
            ConfigResource::Topic(_) | ConfigResource::AllBrokers => self.connect(),
        }
    }
}

impl Client {
    /// Describes some `keys` of many topics. Each result has its own error code.
    pub fn topic_configs<'a>(
        &mut self,
        topics: impl Iterator<Item = &'a str>,
        keys: &[&str],
    ) -> Result<Vec<DescribeConfigsResult>, Failure> {
        Ok(self.call(&requests::topic_configs(topics, keys))?.1.results)
    }
}

/// Returns the value of `key`, if it is described and a number.
pub fn number_of(configs: &[DescribeConfigsResourceResult], key: &str) -> Option<i64> {
    let config = configs.iter().find(|it| it.name.as_str() == key)?;
    config.value.as_deref()?.parse().ok()
}

/// Returns the display name of a ConfigSource.
pub fn source_name(source: i8) -> &'static str {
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
