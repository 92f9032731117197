//! A topic's durability in `topic create` and `topic describe`.
//!
//! `--durability` is a shorthand for `--config`. It is expanded when the command line is parsed, so
//! the public `Topic::Create` has no field for it.

use std::collections::BTreeMap;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Error};

use super::arguments::{Command, Topic};
use thalweg_client::Client;
pub(super) use thalweg_client::admin::durability::Durability;
use thalweg_client::admin::durability::{FLUSH_MESSAGES, FLUSH_MS};

const FLAG: &str = "durability";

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
        let conflict = |config| {
            let message = format!(
                "'--{FLAG} {}' conflicts with '--config {config}'; give only one of them\n",
                durability.name()
            );
            Error::raw(ErrorKind::ArgumentConflict, message)
        };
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
        .filter_map(|it| Some((it.resource_name.to_string(), Durability::of(&it.configs)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_client::text;
    use thalweg_log::TopicConfig;
    use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

    #[test]
    fn a_topic_is_called_flushed_only_if_the_log_flushes_each_record() {
        let config = |key, value: i64| {
            DescribeConfigsResourceResult::default()
                .with_name(text(key))
                .with_value(Some(text(&value.to_string())))
        };
        for flush_messages in [None, Some(1), Some(2), Some(i64::MAX)] {
            for flush_ms in [0, 1, i64::MAX] {
                let log = TopicConfig {
                    flush_messages,
                    flush_ms,
                    ..TopicConfig::default()
                };
                let source = flush_messages.map_or(5, |_| 1);
                let configs = [
                    config(FLUSH_MESSAGES, flush_messages.unwrap_or(1)).with_config_source(source),
                    config(FLUSH_MS, flush_ms),
                ];

                let is_flushed = Durability::of(&configs) == Some(Durability::Flushed);

                assert_eq!(is_flushed, log.flush_within(1).is_none(), "{log:?}");
            }
        }
    }
}
