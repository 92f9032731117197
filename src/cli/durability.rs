//! A topic's durability: one word for Kafka's `flush.messages` and `flush.ms`.
//!
//! `--durability` is a shorthand for `--config`. It is expanded when the command line is parsed, so
//! the public `Topic::Create` has no field for it.

use std::collections::BTreeMap;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Error, ValueEnum};

use super::arguments::{Command, Topic};
use thalweg_client::Client;
use thalweg_log::TopicConfig;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResult;

const FLAG: &str = "durability";
const FLUSH_MESSAGES: &str = "flush.messages";
const FLUSH_MS: &str = "flush.ms";
/// Kafka's default for both keys.
const UNLIMITED: i64 = i64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Durability {
    /// Acknowledge after the flush: records survive a power loss.
    Flushed,
    /// Acknowledge before the flush, Kafka's default: records survive a broker crash.
    Relaxed,
}

impl Durability {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Flushed => "flushed",
            Self::Relaxed => "relaxed",
        }
    }

    /// Adds this mode's keys to `configs` unless already set. Fails on a conflicting value.
    fn add_to(self, configs: &mut Vec<(String, String)>) -> Result<(), String> {
        if let Some((key, value)) = configs.iter().find(|it| self.conflicts_with(&it.0, &it.1)) {
            return Err(format!(
                "'--{FLAG} {}' conflicts with '--config {key}={value}'; give only one of them",
                self.name()
            ));
        }
        let keys: &[_] = match self {
            // Without `flush.ms`, the broker's `log.flush.interval.ms` could relax the topic.
            Self::Flushed => &[(FLUSH_MESSAGES, 1), (FLUSH_MS, UNLIMITED)],
            Self::Relaxed => &[(FLUSH_MESSAGES, UNLIMITED)],
        };
        for (key, value) in keys {
            if !configs.iter().any(|it| it.0 == *key) {
                configs.push(((*key).to_owned(), value.to_string()));
            }
        }
        Ok(())
    }

    /// Returns true if the config implies the other mode. Non-numeric values are left to the
    /// broker.
    fn conflicts_with(self, key: &str, value: &str) -> bool {
        match (self, key, value.parse::<i64>()) {
            (Self::Flushed, FLUSH_MESSAGES, Ok(count)) => count != 1,
            (Self::Flushed, FLUSH_MS, Ok(ms)) => ms != UNLIMITED,
            (Self::Relaxed, FLUSH_MESSAGES, Ok(count)) => count == 1,
            _ => false,
        }
    }

    fn of(topic: &DescribeConfigsResult) -> Option<Self> {
        let number = |key: &str| {
            let config = topic.configs.iter().find(|it| it.name.as_str() == key)?;
            config.value.as_deref()?.parse().ok()
        };
        let config = TopicConfig {
            flush_messages: number(FLUSH_MESSAGES)?,
            flush_ms: number(FLUSH_MS).unwrap_or(UNLIMITED),
            ..TopicConfig::default()
        };
        Some(
            config
                .flush_within(1)
                .map_or(Self::Flushed, |_| Self::Relaxed),
        )
    }
}

/// Adds `--durability` to `topic create`.
pub(super) fn add_flag(command: clap::Command) -> clap::Command {
    let flag = Arg::new(FLAG)
        .long(FLAG)
        .value_name("MODE")
        .value_parser(clap::value_parser!(Durability))
        .help("When records are acknowledged [default: the broker's; flushed on Thalweg]");
    command.mut_subcommand("topic", |topic| {
        topic.mut_subcommand("create", |create| create.arg(flag))
    })
}

/// Expands `--durability`, if it was given, into the configs of `topic create`.
pub(super) fn expand(matches: &ArgMatches, command: &mut Command) -> Result<(), Error> {
    let topic = matches.subcommand_matches("topic");
    if let Command::Topic(Topic::Create { configs, .. }) = command
        && let Some(create) = topic.and_then(|it| it.subcommand_matches("create"))
        && let Some(durability) = create.get_one::<Durability>(FLAG)
    {
        let conflict = |message| Error::raw(ErrorKind::ArgumentConflict, format!("{message}\n"));
        durability.add_to(configs).map_err(conflict)?;
    }
    Ok(())
}

/// Returns the durability of each topic whose configs the broker describes. Errors are ignored,
/// since DescribeConfigs needs a permission that Metadata does not.
pub(super) fn describe<'a>(
    topics: impl Iterator<Item = &'a str>,
    client: &mut Client,
) -> BTreeMap<String, Durability> {
    let results = client.topic_configs(topics, &[FLUSH_MESSAGES, FLUSH_MS]);
    (results.iter().flatten())
        .filter_map(|it| Some((it.resource_name.to_string(), Durability::of(it)?)))
        .collect()
}
