//! Share group configuration.

use thalweg_base::Span;

/// The topic that stores share partition state.
pub const SHARES_TOPIC: &str = "__share_group_state";

/// Settings of share groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    /// `share.coordinator.state.topic.num.partitions`: read once, when the topic is created.
    pub partitions: u32,
    /// `group.share.session.timeout.ms`
    pub session_timeout: Span,
    /// `group.share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `group.share.max.size`
    pub members_max: usize,
    /// `group.share.record.lock.duration.ms`
    pub lock: Span,
    /// `group.share.delivery.count.limit`
    pub deliveries_max: i16,
    /// `group.share.partition.max.record.locks`
    pub in_flight_max: i64,
    /// Whether rejected and exhausted records go to a dead-letter topic (KIP-1191).
    pub has_dead_letters: bool,
    /// Whether members may renew acquisition locks.
    pub may_renew: bool,
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            partitions: 50,
            session_timeout: Span::seconds(45),
            heartbeat_interval_ms: 5_000,
            members_max: 200,
            lock: Span::seconds(30),
            deliveries_max: 5,
            in_flight_max: 2_000,
            has_dead_letters: false,
            may_renew: true,
        }
    }
}
