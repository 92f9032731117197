//! A topic's durability: one word for Kafka's `flush.messages` and `flush.ms`.

use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult;

pub const FLUSH_MESSAGES: &str = "flush.messages";
pub const FLUSH_MS: &str = "flush.ms";
/// Kafka's default for both keys.
const UNLIMITED: i64 = i64::MAX;
/// Kafka's `ConfigSource.DEFAULT_CONFIG` in DescribeConfigs: the key has its built-in default.
const DEFAULT_SOURCE: i8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum Durability {
    /// Acknowledge after the flush: records survive a power loss.
    Flushed,
    /// Acknowledge before the flush, Kafka's default: records survive a broker crash.
    Relaxed,
}

impl Durability {
    pub fn name(self) -> &'static str {
        match self {
            Self::Flushed => "flushed",
            Self::Relaxed => "relaxed",
        }
    }

    /// Adds this mode's `flush.messages` to `configs` unless it is set.
    ///
    /// # Errors
    /// The `KEY=VALUE` of a config that implies the other mode.
    pub fn add_to(self, configs: &mut Vec<(String, String)>) -> Result<(), String> {
        if let Some((key, value)) = configs.iter().find(|it| self.conflicts_with(&it.0, &it.1)) {
            return Err(format!("{key}={value}"));
        }
        let messages = match self {
            Self::Flushed => 1,
            Self::Relaxed => UNLIMITED,
        };
        if !configs.iter().any(|(key, _)| key == FLUSH_MESSAGES) {
            configs.push((FLUSH_MESSAGES.to_owned(), messages.to_string()));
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

    /// Returns the mode of a topic with these configs, or `None` if they lack `flush.messages`.
    pub fn of(configs: &[DescribeConfigsResourceResult]) -> Option<Self> {
        let number = |key| super::configs::number_of(configs, key);
        // Only Thalweg has the default 1, and only that default gives way to `flush.ms`.
        let is_set = (configs.iter())
            .any(|it| it.name.as_str() == FLUSH_MESSAGES && it.config_source != DEFAULT_SOURCE);
        Some(match (number(FLUSH_MESSAGES)?, number(FLUSH_MS)) {
            (..=1, _) if is_set => Self::Flushed,
            (..=1, None | Some(0 | UNLIMITED)) => Self::Flushed,
            _ => Self::Relaxed,
        })
    }
}
