//! A topic's configuration: Kafka's names, defaults and bounds.

use std::collections::BTreeMap;
use std::fmt;

use super::config_table::{ConfigKey, RECORD_BYTES_MAX, SHARD_COUNT, is_true, items};
use super::tier_config::{TIER_ID, TierConfig, TierId};
use thalweg_base::limits::{BATCH_BYTES_MAX, CONFIG_VALUE_BYTES_MAX, UNFLUSHED_WAIT_MAX};
use thalweg_base::{Quoted, Span, WallMs};
use thalweg_wire::batch::{Codec, TimestampType};
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

/// A topic's explicitly set configs by name, validated by `TopicConfig::from_overrides`. All others
/// have their defaults.
pub type Overrides = BTreeMap<String, String>;

/// `cleanup.policy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub delete: bool,
    /// Whether the log is compacted by key. Every record must then have a key.
    pub compact: bool,
}

/// A `retention.ms` and a `retention.bytes` that delete only the records which exceed both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JointLimit {
    pub ms: i64,
    pub bytes: u64,
}

/// A topic's effective configuration, limited to the keys that this broker acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    pub cleanup: CleanupPolicy,
    pub max_message_bytes: u32,
    /// `retention.ms`, or `None` to keep records forever.
    pub retention_ms: Option<i64>,
    /// `retention.bytes` per partition, or `None` for no limit.
    pub retention_bytes: Option<u64>,
    /// A further limit from brokers' different defaults, if the topic sets neither key.
    pub joint_limit: Option<JointLimit>,
    /// The end of a pause of cleanup that does not hold for the topic, because its retention was
    /// set during that pause.
    pub ended_pause: Option<WallMs>,
    /// `flush.messages`, or `None` if neither the topic nor the broker sets it.
    pub flush_messages: Option<i64>,
    /// `flush.ms`, or `i64::MAX` if not set.
    pub flush_ms: i64,
    pub timestamp_type: TimestampType,
    pub timestamp_before_max_ms: i64,
    pub timestamp_after_max_ms: i64,
    /// `delete.retention.ms`: how long tombstones are retained.
    pub delete_retention_ms: i64,
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub min_dirty_ppm: u32,
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`, or `i64::MAX` if not set.
    pub max_compaction_lag_ms: i64,
    /// `segment.ms` and `segment.bytes`: when Kafka would roll a segment, making its records
    /// compactable.
    pub segment_ms: i64,
    pub segment_bytes: u64,
    /// `compression.validation.enable`: compressed records are checked, too.
    pub checks_compressed: bool,
    /// `compression.type`: the codec of stored batches, or `None` to keep the producer's.
    pub compression: Option<Codec>,
    /// `compression.gzip.level`; -1 selects the library's default.
    pub gzip_level: i32,
    /// `compression.zstd.level`.
    pub zstd_level: i32,
    /// `mirror.state`: who may append.
    pub mirror: MirrorState,
    pub tier: TierConfig,
    /// `shard.count`, or `None` if the number of partitions decides.
    pub shard_count: Option<u16>,
}

/// The reason that a configuration is rejected (INVALID_CONFIG).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// No topic configuration has this name.
    UnknownName { name: String },
    /// The value is not of the key's type or out of its bounds.
    InvalidValue { key: &'static str, value: String },
    /// A lower bound is above its upper bound.
    Crossed {
        low: &'static str,
        high: &'static str,
    },
    /// An APPEND or SUBTRACT operation targets a config that is not a list.
    NotAList { name: String },
    /// The value is longer than `CONFIG_VALUE_BYTES_MAX`.
    TooLong { name: String },
    /// The value is valid in Kafka but not supported by this broker.
    NotSupported { key: &'static str, value: String },
    /// `mirror.state` cannot be changed in this way, or for this topic.
    MirrorState { why: &'static str },
    /// Tiered storage cannot be enabled, disabled or configured in this way.
    Tiering { why: Box<str> },
}

impl Default for TopicConfig {
    /// Returns the defaults of `TOPIC_CONFIGS`. A test keeps the two in sync.
    fn default() -> Self {
        Self {
            cleanup: CleanupPolicy {
                delete: true,
                compact: false,
            },
            max_message_bytes: 1_048_588,
            retention_ms: Some(604_800_000),
            retention_bytes: None,
            joint_limit: None,
            ended_pause: None,
            flush_messages: None,
            flush_ms: i64::MAX,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            delete_retention_ms: 86_400_000,
            min_dirty_ppm: 500_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            segment_ms: 604_800_000,
            segment_bytes: 1 << 30,
            checks_compressed: true,
            compression: None,
            gzip_level: -1,
            zstd_level: 3,
            mirror: MirrorState::None,
            tier: TierConfig::default(),
            shard_count: None,
        }
    }
}

impl TopicConfig {
    /// Applies `overrides` to the defaults, validating names, types and ranges.
    pub fn from_overrides(overrides: &Overrides) -> Result<Self, ConfigError> {
        Self::default().with(overrides)
    }

    /// Returns this configuration with `overrides` applied, validating names, types and ranges.
    pub fn with(&self, overrides: &Overrides) -> Result<Self, ConfigError> {
        let mut config = *self;
        for (name, value) in overrides {
            if name == TIER_ID
                && let Some(id) = TierId::parse(value)
            {
                config.tier.id = Some(id);
                continue;
            }
            let key =
                ConfigKey::find(name).ok_or(ConfigError::UnknownName { name: name.clone() })?;
            if value.len() > CONFIG_VALUE_BYTES_MAX {
                return Err(ConfigError::TooLong { name: name.clone() });
            }
            config.set(key, value.trim())?;
        }
        check_lags(overrides)?;
        Ok(config)
    }

    /// Returns whether a pause of retention and compaction until `pause_end` holds for the topic.
    pub fn is_paused(&self, pause_end: Option<WallMs>) -> bool {
        self.ended_pause < pause_end
    }

    /// Returns the largest batch size that the topic accepts.
    pub fn batch_bytes_max(&self) -> u64 {
        u64::from(self.max_message_bytes).min(BATCH_BYTES_MAX.0)
    }

    /// Returns how long a batch may stay unflushed after its acknowledgement, or `None` if it must
    /// be flushed first. `unflushed` counts the partition's unflushed records, including the
    /// batch's. As in Kafka, every `flush.messages`-th record waits for a flush. Without that key,
    /// every record does, unless `flush.ms` allows a delay.
    pub fn flush_within(&self, unflushed: u64) -> Option<Span> {
        let must_flush = match self.flush_messages {
            Some(count) => unflushed.max(1) >= count as u64,
            None => matches!(self.flush_ms, 0 | i64::MAX),
        };
        if must_flush {
            return None;
        }
        let wanted = self.flush_ms.clamp(0, 1_000_000) as u64;
        Some(Span::millis(wanted).min(UNFLUSHED_WAIT_MAX))
    }

    fn set(&mut self, key: &'static ConfigKey, value: &str) -> Result<(), ConfigError> {
        let invalid = || ConfigError::InvalidValue {
            key: key.name,
            value: value.to_string(),
        };
        let number = key.expected().check(value).ok_or_else(invalid)?;
        if key.name.starts_with("retention.") {
            self.joint_limit = None;
        }
        match key.name {
            "cleanup.policy" => {
                let has = |policy| items(value).any(|item| item == policy);
                self.cleanup = CleanupPolicy {
                    delete: has("delete"),
                    compact: has("compact"),
                };
            }
            "max.message.bytes" => self.max_message_bytes = number as u32,
            "retention.ms" => self.retention_ms = (number >= 0).then_some(number),
            "retention.bytes" => self.retention_bytes = u64::try_from(number).ok(),
            "flush.messages" => self.flush_messages = Some(number),
            "flush.ms" => self.flush_ms = number,
            "message.timestamp.type" => {
                self.timestamp_type = match value {
                    "LogAppendTime" => TimestampType::LogAppendTime,
                    _ => TimestampType::CreateTime,
                };
            }
            "message.timestamp.before.max.ms" => self.timestamp_before_max_ms = number,
            "message.timestamp.after.max.ms" => self.timestamp_after_max_ms = number,
            "delete.retention.ms" => self.delete_retention_ms = number,
            "min.cleanable.dirty.ratio" => self.min_dirty_ppm = millionths(value),
            "min.compaction.lag.ms" => self.min_compaction_lag_ms = number,
            "max.compaction.lag.ms" => self.max_compaction_lag_ms = number,
            "segment.ms" => self.segment_ms = number,
            "segment.bytes" => self.segment_bytes = number as u64,
            SHARD_COUNT => self.shard_count = Some(number as u16).filter(|it| *it > 0),
            "compression.validation.enable" => self.checks_compressed = is_true(value),
            "compression.type" => self.compression = stored_codec(value),
            "compression.gzip.level" => self.gzip_level = number as i32,
            "compression.zstd.level" => self.zstd_level = number as i32,
            MIRROR_STATE => self.mirror = MirrorState::of_name(value).ok_or_else(invalid)?,
            "max.decompressed.message.bytes" if number < RECORD_BYTES_MAX => {
                return Err(not_supported(key, value));
            }
            "local.retention.ms" => self.tier.local_ms = number,
            "local.retention.bytes" => self.tier.local_bytes = number,
            "remote.log.copy.disable" => self.tier.is_copy_disabled = is_true(value),
            // A Kafka config that has no effect here (`ConfigKey::acts`).
            _ => {}
        }
        Ok(())
    }
}

/// Parses `compression.type`. Returns `None` for "producer".
fn stored_codec(value: &str) -> Option<Codec> {
    match value {
        "uncompressed" => Some(Codec::None),
        name => Codec::ALL.into_iter().find(|codec| codec.name() == name),
    }
}

fn millionths(share: &str) -> u32 {
    let share: f64 = share.parse().unwrap_or(0.5);
    (share.clamp(0.0, 1.0) * 1e6) as u32
}

/// Rejects a minimum compaction lag above the maximum.
fn check_lags(overrides: &Overrides) -> Result<(), ConfigError> {
    let (low, high) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
    let value = |name: &str| {
        let default = ConfigKey::find(name).map(|key| key.default);
        let value = overrides.get(name).map(String::as_str).or(default);
        value.and_then(|value| value.trim().parse::<i64>().ok())
    };
    if value(low) > value(high) {
        Err(ConfigError::Crossed { low, high })
    } else {
        Ok(())
    }
}

fn not_supported(key: &'static ConfigKey, value: &str) -> ConfigError {
    ConfigError::NotSupported {
        key: key.name,
        value: value.to_string(),
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownName { name } => {
                write!(f, "Unknown topic config name: {}", Quoted(name))
            }
            Self::InvalidValue { key, value } => {
                let value = Quoted(value);
                write!(f, "Invalid value {value} for configuration {key}")?;
                let expected = ConfigKey::find(key).map(ConfigKey::expected);
                expected.map_or(Ok(()), |expected| write!(f, ": {expected}"))
            }
            Self::Crossed { low, high } => write!(f, "{low} must not be above {high}"),
            Self::NotAList { name } => {
                write!(
                    f,
                    "{} is not a list: items can be neither added nor taken out",
                    Quoted(name)
                )
            }
            Self::TooLong { name } => {
                write!(
                    f,
                    "the value of {name} has more than {CONFIG_VALUE_BYTES_MAX} bytes"
                )
            }
            Self::NotSupported { key, value } => {
                let value = Quoted(value);
                write!(f, "{key}={value} is not supported by this broker yet")
            }
            Self::MirrorState { why } => write!(f, "{MIRROR_STATE} {why}"),
            Self::Tiering { why } => f.write_str(why),
        }
    }
}

impl std::error::Error for ConfigError {}

#[cfg(test)]
mod tests;
