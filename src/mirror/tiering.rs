//! The configs of tiered storage on a copy (KIP-405).
//!
//! A copy is tiered once, with the source's local limits. From then on these configs belong to the
//! target, whose disks may be smaller. The mirror changes a local limit again only if the target
//! would otherwise refuse another change.

use crate::configs::{Configs, Described};

/// The broker config that tells whether a cluster has an object store.
pub const STORE_ENABLED: &str = "remote.log.storage.system.enable";
const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLED: &str = "remote.log.copy.disable";
/// Each local limit, and the total one that it must not exceed.
const LIMITS: [(&str, &str); 2] = [
    ("local.retention.bytes", "retention.bytes"),
    ("local.retention.ms", "retention.ms"),
];
/// The local limit that means the total one.
const AS_RETENTION: i64 = -2;

/// A topic's effective configs of tiered storage.
#[derive(Clone, Debug, Default)]
pub struct Tiering {
    pub is_enabled: bool,
    is_copy_disabled: bool,
    /// The values of `LIMITS`.
    local: [Option<i64>; 2],
}

impl Tiering {
    /// Takes note of any config of the topic.
    pub fn read(&mut self, key: &str, value: &str) {
        let is_true = value.eq_ignore_ascii_case("true");
        self.is_enabled |= key == ENABLE && is_true;
        self.is_copy_disabled |= key == COPY_DISABLED && is_true;
        if let Some(index) = LIMITS.iter().position(|it| it.0 == key) {
            self.local[index] = value.parse().ok();
        }
    }

    /// Returns whether a copy of this topic gets `key` when it is tiered.
    pub fn passes_on(&self, key: &str) -> bool {
        self.is_enabled && (key == ENABLE || LIMITS.iter().any(|it| it.0 == key))
    }
}

/// Returns the configs that tier the copy `target`, if it is still to be tiered.
pub fn enabling(source: &Described, target: &Described) -> Option<Configs> {
    let is_compacted = source.is_compacted() || target.is_compacted();
    if !source.tiering.is_enabled || target.tiering.is_enabled || is_compacted {
        return None;
    }
    let mut configs = Configs::from([(ENABLE.to_owned(), true.to_string())]);
    // Where the source has no local limit, the target's default applies.
    for ((key, _), local) in LIMITS.into_iter().zip(source.tiering.local) {
        let local = local.filter(|it| *it >= 0);
        configs.extend(local.map(|it| (key.to_owned(), it.to_string())));
    }
    Some(with_valid_limits(target, configs))
}

/// Adds the local limits without which `target` would refuse `changes`.
pub fn with_valid_limits(target: &Described, mut changes: Configs) -> Configs {
    let tiering = &target.tiering;
    if changes.is_empty() || !tiering.is_enabled && !changes.contains_key(ENABLE) {
        return changes;
    }
    for ((local_key, total_key), local) in LIMITS.into_iter().zip(tiering.local) {
        let changed = |key: &str| changes.get(key).and_then(|it| it.parse::<i64>().ok());
        let local = changed(local_key).or(local).unwrap_or(AS_RETENTION);
        let total = changed(total_key).or(target.number(total_key));
        let valid = match total.unwrap_or(-1) {
            total if local == AS_RETENTION || local == total => continue,
            _ if tiering.is_copy_disabled => AS_RETENTION,
            0.. if local < 0 => AS_RETENTION,
            total @ 0.. if local > total => total,
            _ => continue,
        };
        changes.insert(local_key.to_owned(), valid.to_string());
    }
    changes
}

/// Returns why `target` cannot get the source's `cleanup.policy`, if so. A backup never gets it.
pub fn policy_conflict(source: &Described, target: &Described, keep: bool) -> Option<&'static str> {
    (target.tiering.is_enabled && source.is_compacted() && !keep).then_some(
        "the source's topic is compacted, which its tiered copy cannot be; delete the copy, and \
         `thalweg mirror run` copies the topic again",
    )
}

/// Describes the copy of a tiered topic on a target that shows no object store.
pub fn lacks_store(name: &str) -> String {
    format!(
        "{name}: it is tiered, but its copy keeps all records on disk, because the target has no \
         remote.log.storage.url, or the mirror may not describe its brokers' configs"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIERED: (&str, &str) = (ENABLE, "true");

    fn described(configs: &[(&str, &str)]) -> Described {
        Described::of(&Vec::from_iter(configs.iter().map(|it| (it.0, it.1, true))))
    }

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        Configs::from_iter(pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())))
    }

    #[test]
    fn a_copy_is_tiered_once_with_the_local_limits_that_its_source_has() {
        let limit = ("local.retention.ms", "5");
        let source = described(&[TIERED, limit, ("local.retention.bytes", "-1")]);
        let tiered = described(&[TIERED, ("local.retention.ms", "1")]);

        let new = enabling(&source, &described(&[]).suspended());

        assert_eq!(new, Some(configs(&[TIERED, limit])));
        assert_eq!(enabling(&source, &tiered), None);
        assert!(source.changes_for(&tiered, false).is_empty());
        assert!(source.remarks("t").is_empty());
    }

    #[test]
    fn a_copy_stays_tiered_when_its_source_no_longer_is() {
        let source = described(&[(ENABLE, "false"), ("segment.ms", "9")]);

        let changes = source.changes_for(&described(&[TIERED]), false);

        assert_eq!(changes, configs(&[("segment.ms", "9")]));
        assert_eq!(enabling(&source, &described(&[])), None);
    }

    #[test]
    fn compaction_and_tiering_are_never_combined() {
        let compacted = described(&[("cleanup.policy", "compact")]);
        let tiered = described(&[TIERED]);

        assert_eq!(enabling(&tiered, &compacted), None);
        assert!(policy_conflict(&compacted, &tiered, false).is_some());
        assert!(policy_conflict(&compacted, &tiered, true).is_none());
        assert!(policy_conflict(&compacted, &described(&[]), false).is_none());
    }

    #[test]
    fn a_local_limit_changes_only_if_the_new_retention_would_be_refused() {
        let limit_after = |local, total, is_copy_disabled| {
            let others = [TIERED, (COPY_DISABLED, is_copy_disabled)];
            let target = described(&[&others[..], &[("local.retention.ms", local)]].concat());
            let changes = with_valid_limits(&target, configs(&[("retention.ms", total)]));
            changes.get("local.retention.ms").cloned()
        };

        assert_eq!(limit_after("5", "9", "false"), None);
        assert_eq!(limit_after("5", "-1", "false"), None);
        assert_eq!(limit_after("-2", "1", "false"), None);
        assert_eq!(limit_after("5", "3", "false").as_deref(), Some("3"));
        assert_eq!(limit_after("-1", "3", "false").as_deref(), Some("-2"));
        assert_eq!(limit_after("5", "-1", "true").as_deref(), Some("-2"));
    }
}
