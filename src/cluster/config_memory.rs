//! Estimates of the memory that config overrides take, for the limit that a node sets on them.

use std::sync::Arc;

use super::change::ChangeKind;
use super::metadata::Metadata;
use thalweg_log::Overrides;

/// The memory of an override beside its name and value.
const ENTRY_BYTES: usize = 64;

/// The memory of the usual few overrides. It is part of the estimate for a topic or a node, so that
/// an ordinary change, such as that of a retention, is not refused at the limit.
const USUAL_BYTES: u64 = 1 << 10;

/// Returns the memory of a resource's overrides beyond the usual.
pub(super) fn excess_bytes(configs: &Overrides) -> u64 {
    let entries = configs.iter();
    let entries = entries.map(|(name, value)| ENTRY_BYTES + name.len() + value.len());
    (entries.sum::<usize>() as u64).saturating_sub(USUAL_BYTES)
}

/// Returns the memory of a group's overrides. They count fully, as the group need not exist.
fn group_bytes(group: &str, configs: &Overrides) -> u64 {
    if configs.is_empty() {
        return 0;
    }
    USUAL_BYTES + group.len() as u64 + excess_bytes(configs)
}

impl Metadata {
    /// Returns the estimated memory of the configs of groups, and of unusually long ones of topics
    /// and brokers.
    pub fn config_bytes(&self) -> u64 {
        let brokers = self.broker_configs.values().map(|it| excess_bytes(it));
        self.topic_and_group_config_bytes + brokers.sum::<u64>()
    }

    /// Returns by how much a change would raise `config_bytes`.
    pub fn added_config_bytes(&self, change: &ChangeKind) -> u64 {
        let (before, after) = match change {
            ChangeKind::Topic { topic, .. } | ChangeKind::Moved { topic, .. } => {
                let current = self.topics.get(&topic.name);
                let before = current.map_or(0, |it| excess_bytes(&it.overrides));
                (before, excess_bytes(&topic.overrides))
            }
            ChangeKind::BrokerConfig { scope, configs } => {
                let before = excess_bytes(self.broker_overrides(*scope));
                (before, excess_bytes(configs))
            }
            ChangeKind::GroupConfig { group, configs } => {
                let before = group_bytes(group, self.group_overrides(group));
                (before, group_bytes(group, configs))
            }
            _ => return 0,
        };
        after.saturating_sub(before)
    }

    /// Replaces the overrides of a group.
    pub(super) fn set_group_configs(&mut self, group: &Arc<str>, configs: &Arc<Overrides>) {
        self.topic_and_group_config_bytes += group_bytes(group, configs);
        self.topic_and_group_config_bytes -= group_bytes(group, self.group_overrides(group));
        if configs.is_empty() {
            self.group_configs.remove(group);
        } else {
            self.group_configs.insert(group.clone(), configs.clone());
        }
    }
}
