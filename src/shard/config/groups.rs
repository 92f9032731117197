//! The effective config of a group: its overrides applied to the broker's settings.

use std::sync::Arc;

use thalweg_admin::group_config::{GroupValues, ShareOffsetReset};
use thalweg_base::Span;
use thalweg_groups::{ConsumerConfig, StreamsConfig};
use thalweg_log::Isolation;
use thalweg_shares::ShareConfig;

use super::ShardConfig;

/// The effective settings of one group, for every group type.
#[derive(Clone, Debug)]
pub struct EffectiveGroupConfig {
    pub consumer: ConsumerConfig,
    pub streams: StreamsConfig,
    pub share: SharePartitionConfig,
}

/// The share group settings that a partition leader needs.
#[derive(Clone, Debug)]
pub struct SharePartitionConfig {
    pub rules: ShareConfig,
    pub offset_reset: ShareOffsetReset,
    pub isolation: Isolation,
    /// The dead-letter settings, or `None` if the group has no dead-letter topic.
    pub dead_letters: Option<DeadLetterConfig>,
}

/// The dead-letter settings of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub topic: Arc<str>,
    /// Whether dead letters include a copy of the original record.
    pub copies: bool,
}

impl SharePartitionConfig {
    /// Creates the settings of a group without overrides.
    pub fn new(rules: ShareConfig) -> Self {
        Self {
            rules,
            offset_reset: ShareOffsetReset::default(),
            isolation: Isolation::ReadUncommitted,
            dead_letters: None,
        }
    }
}

impl EffectiveGroupConfig {
    pub fn of(base: &ShardConfig, overrides: GroupValues<'_>) -> Self {
        let topic = overrides.text("errors.deadletterqueue.topic.name");
        let topic = topic.filter(|topic| !topic.is_empty());
        let dead_letters = topic.map(|topic| DeadLetterConfig {
            topic: topic.into(),
            copies: overrides.is_on("errors.deadletterqueue.copy.record.enable") == Some(true),
        });
        Self {
            consumer: consumer(&base.groups.consumer, overrides),
            streams: streams(&base.groups.streams, overrides),
            share: SharePartitionConfig {
                rules: ShareConfig {
                    has_dead_letters: dead_letters.is_some(),
                    ..shares(&base.shares, overrides)
                },
                offset_reset: overrides
                    .text("share.auto.offset.reset")
                    .and_then(ShareOffsetReset::read)
                    .unwrap_or_default(),
                isolation: match overrides.text("share.isolation.level") {
                    Some("read_committed") => Isolation::ReadCommitted,
                    _ => Isolation::ReadUncommitted,
                },
                dead_letters,
            },
        }
    }
}

fn consumer(base: &ConsumerConfig, overrides: GroupValues<'_>) -> ConsumerConfig {
    let int = |name, base| overrides.number(name).map_or(base, |set| set as i32);
    ConsumerConfig {
        session_timeout_ms: int("consumer.session.timeout.ms", base.session_timeout_ms),
        heartbeat_interval_ms: int("consumer.heartbeat.interval.ms", base.heartbeat_interval_ms),
        ..*base
    }
}

fn streams(base: &StreamsConfig, overrides: GroupValues<'_>) -> StreamsConfig {
    let int = |name, base| overrides.number(name).map_or(base, |set| set as i32);
    StreamsConfig {
        session_timeout_ms: int("streams.session.timeout.ms", base.session_timeout_ms),
        heartbeat_interval_ms: int("streams.heartbeat.interval.ms", base.heartbeat_interval_ms),
        standby_replicas: int("streams.num.standby.replicas", base.standby_replicas),
        initial_delay_ms: int("streams.initial.rebalance.delay.ms", base.initial_delay_ms),
        assignment_interval_ms: int(
            "streams.assignment.interval.ms",
            base.assignment_interval_ms,
        ),
        ..*base
    }
}

fn shares(base: &ShareConfig, overrides: GroupValues<'_>) -> ShareConfig {
    let time = |name, base| {
        overrides
            .number(name)
            .map_or(base, |ms| Span::millis(ms as u64))
    };
    let interval = overrides.number("share.heartbeat.interval.ms");
    let deliveries = overrides.number("share.delivery.count.limit");
    let in_flight = overrides.number("share.partition.max.record.locks");
    ShareConfig {
        session_timeout: time("share.session.timeout.ms", base.session_timeout),
        heartbeat_interval_ms: interval.map_or(base.heartbeat_interval_ms, |ms| ms as i32),
        lock: time("share.record.lock.duration.ms", base.lock),
        deliveries_max: deliveries.map_or(base.deliveries_max, |max| max as i16),
        in_flight_max: in_flight.unwrap_or(base.in_flight_max),
        may_renew: overrides.is_on("share.renew.acknowledge.enable") != Some(false),
        ..*base
    }
}
