//! BROKER_LOGGER resources (KIP-412): the log levels of the process. Any shard can describe and
//! change them.

use crate::config::ShardConfig;
use thalweg_admin::loggers::LoggerEdit;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

/// `DescribeConfigsResponse.ConfigSource`: the only source of log levels.
const DYNAMIC_BROKER_LOGGER: i8 = 6;

/// Describes the requested loggers, or all, with their effective levels. As in Kafka, there are
/// no types, documentation or synonyms.
pub(super) fn described_loggers(
    config: &ShardConfig,
    wanted: Option<&[&str]>,
) -> Vec<DescribeConfigsResourceResult> {
    let loggers = config.loggers.get();
    let all = loggers.all();
    let all = all.filter(|(name, _)| wanted.is_none_or(|names| names.contains(name)));
    let described = all.map(|(name, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_string(name.to_owned()))
            .with_value(Some(StrBytes::from_static_str(level.name())))
            .with_config_source(DYNAMIC_BROKER_LOGGER)
    });
    described.collect()
}

/// Changes log levels for the whole process, and logs each change as a warning.
pub(super) fn change_loggers(config: &ShardConfig, edits: Vec<LoggerEdit>) {
    config.loggers.change(|loggers| {
        for edit in &edits {
            loggers.change(edit.clone());
        }
    });
    for LoggerEdit { name, level } in edits {
        match level {
            Some(level) => {
                thalweg_base::warn!("the log level of {name} is now {}", level.name())
            }
            None => thalweg_base::warn!("the log level of {name} is now that of its parent"),
        }
    }
}
