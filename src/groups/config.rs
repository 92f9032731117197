//! Group coordinator configuration, and the mapping from groups to partitions.

use thalweg_base::ByteCount;
use thalweg_base::limits::{GROUP_MEMORY_BYTES, MEMBER_PROTOCOLS_MAX};

use super::consumer::assign::Assignor;
use super::error::GroupError;
use super::request::GroupRequest;

/// The topic that holds groups and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The coordinator's settings. Times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `offsets.topic.num.partitions`: read once, when the topic is created.
    pub offsets_partitions: u32,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: u32,
    /// `group.min.session.timeout.ms`
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`
    pub session_timeout_ms_max: i32,
    /// `group.max.size`
    pub members_max: u32,
    /// `offset.metadata.max.bytes`
    pub metadata_bytes_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub retention_check_ms: u32,
    /// Memory limit per shard. New members and offsets are rejected beyond it.
    pub memory: ByteCount,
    pub consumer: ConsumerConfig,
    pub streams: StreamsConfig,
}

/// Settings of streams groups. Times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    /// `group.streams.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `group.streams.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `group.streams.max.size`
    pub members_max: u32,
    /// `group.streams.num.standby.replicas`
    pub standby_replicas: i32,
    /// `group.streams.initial.rebalance.delay.ms`
    pub initial_delay_ms: i32,
    /// `group.streams.assignment.interval.ms`
    pub assignment_interval_ms: i32,
    /// `group.streams.task.offset.interval.ms`
    pub task_offset_interval_ms: i32,
    /// `group.streams.acceptable.recovery.lag`, which is passed on to the members.
    pub acceptable_recovery_lag: i64,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            members_max: i32::MAX as u32,
            standby_replicas: 0,
            initial_delay_ms: 3_000,
            assignment_interval_ms: 1_000,
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
        }
    }
}

/// Settings of consumer groups (KIP-848). Times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// `group.consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`
    pub members_max: u32,
    /// `group.consumer.assignors`: the enabled assignors, the default first.
    pub assignors: [Option<Assignor>; Assignor::ALL.len()],
    /// `group.consumer.migration.policy`
    pub migration: Migration,
}

impl ConsumerConfig {
    /// Returns the default assignor, used when no member requests one.
    pub fn assignor(&self) -> Assignor {
        let first = self.assignors.iter().flatten().next();
        first.copied().unwrap_or(Assignor::Uniform)
    }

    /// Parses a comma-separated list of assignor names, the default first.
    pub fn assignors_of(names: &str) -> [Option<Assignor>; Assignor::ALL.len()] {
        let mut found = [None; Assignor::ALL.len()];
        let named = names
            .split(',')
            .filter_map(|name| Assignor::named(name.trim()));
        for assignor in named {
            let mut slots = found.iter_mut();
            let slot = slots.find(|slot| slot.is_none_or(|it| it == assignor));
            if let Some(slot) = slot {
                *slot = Some(assignor);
            }
        }
        found
    }
}

/// The policy for online migration between classic and consumer groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    Both,
    /// Classic groups become consumer groups.
    Upgrade,
    /// Consumer groups become classic ones.
    Downgrade,
    Disabled,
}

impl Migration {
    /// Parses a value of `group.consumer.migration.policy`.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "bidirectional" => Some(Self::Both),
            "upgrade" => Some(Self::Upgrade),
            "downgrade" => Some(Self::Downgrade),
            "disabled" => Some(Self::Disabled),
            _ => None,
        }
    }

    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Both | Self::Upgrade)
    }

    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Both | Self::Downgrade)
    }
}

impl GroupConfig {
    /// Runs the request validations that do not depend on group state.
    pub fn check(&self, request: &GroupRequest) -> Result<(), GroupError> {
        let unnamed = request.group().is_some_and(|group| group.is_empty());
        let needs_name = match request {
            GroupRequest::Join(_) | GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) => true,
            GroupRequest::Leave { .. } | GroupRequest::DeleteOffsets { .. } => true,
            // Heartbeat validation reports an empty group id as INVALID_REQUEST.
            GroupRequest::Beat(_) | GroupRequest::StreamsBeat(_) => false,
            // Kafka lets old consumers commit offsets with an empty group id.
            GroupRequest::Commit(_)
            | GroupRequest::Fetch { .. }
            | GroupRequest::Describe { .. } => false,
            GroupRequest::DescribeConsumers { .. } | GroupRequest::DescribeStreams { .. } => true,
            GroupRequest::Delete { .. } | GroupRequest::List { .. } => false,
            GroupRequest::Claim { .. } | GroupRequest::Release { .. } => true,
        };
        if unnamed && needs_name {
            return Err(GroupError::InvalidGroupId);
        }
        if let GroupRequest::StreamsBeat(request) = request {
            return request.check();
        }
        if let GroupRequest::Beat(request) = request {
            request.check()?;
            let assignor = request.assignor.as_ref().map(|name| Assignor::named(name));
            let is_known =
                assignor.is_none_or(|it| it.is_some() && self.consumer.assignors.contains(&it));
            return is_known
                .then_some(())
                .ok_or(GroupError::UnsupportedAssignor);
        }
        let GroupRequest::Join(request) = request else {
            return Ok(());
        };
        let allowed = self.session_timeout_ms_min..=self.session_timeout_ms_max;
        if !allowed.contains(&request.session_timeout_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        // Limit the count, because each protocol is compared with those of every member.
        if request.protocols.len() > MEMBER_PROTOCOLS_MAX {
            return Err(GroupError::InconsistentProtocol);
        }
        Ok(())
    }
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            offsets_partitions: 50,
            initial_rebalance_delay_ms: 3_000,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            members_max: i32::MAX as u32,
            metadata_bytes_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            retention_check_ms: 600_000,
            memory: GROUP_MEMORY_BYTES,
            consumer: ConsumerConfig {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                members_max: i32::MAX as u32,
                assignors: Assignor::ALL.map(Some),
                migration: Migration::Both,
            },
            streams: StreamsConfig::default(),
        }
    }
}

/// Returns the `__consumer_offsets` partition of a group: Java's `String.hashCode` (over UTF-16
/// units), made non-negative as in Kafka, modulo `partitions`.
pub fn partition_of(group: &str, partitions: u32) -> u32 {
    let hash = group.encode_utf16().fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    // Kafka's `Utils.abs` maps `i32::MIN` to 0.
    let positive = if hash == i32::MIN {
        0
    } else {
        hash.unsigned_abs()
    };
    positive % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        // `"hello".hashCode()` is 99162322, and "polygenelubricants" hashes to the smallest i32.
        assert_eq!(partition_of("hello", 50), 99_162_322 % 50);
        assert_eq!(partition_of("polygenelubricants", 50), 0);
        assert_eq!(partition_of("", 50), 0);
        // Surrogate pairs are two units: 0xD835 * 31 + 0xDD4F.
        assert_eq!(partition_of("\u{1D54F}", 50), (0xD835 * 31 + 0xDD4F) % 50);
    }
}
