//! Incremental config changes (KIP-339). The state machine applies them, so that concurrent edits
//! through different shards both take effect.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use thalweg_log::{ConfigError, ConfigKey, ConfigKind, Overrides};

/// An incremental change to one config key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigEdit {
    pub name: String,
    pub what: Edit,
}

/// The operation of an IncrementalAlterConfigs entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    Set(String),
    /// Reverts the key to its default. Has no effect if the key is not set.
    Delete,
    /// Adds items to a list, skipping those already present.
    Append(String),
    /// Removes items from a list, ignoring those not present.
    Subtract(String),
}

/// Returns `configs` with the edits applied in order. Append and Subtract start from the default if
/// the key is not set. Values are validated elsewhere (`TopicConfig::from_overrides`).
pub fn edited(configs: &Overrides, edits: &[ConfigEdit]) -> Result<Overrides, ConfigError> {
    let mut configs = configs.clone();
    for ConfigEdit { name, what } in edits {
        let value = match what {
            Edit::Delete => {
                configs.remove(name);
                continue;
            }
            Edit::Set(value) => value.clone(),
            Edit::Append(items) => {
                let mut list = list(&configs, name)?;
                let mut has: BTreeSet<String> = list.iter().cloned().collect();
                list.extend(items_of(items).filter(|item| has.insert(item.clone())));
                list.join(",")
            }
            Edit::Subtract(items) => {
                let mut list = list(&configs, name)?;
                let gone: BTreeSet<String> = items_of(items).collect();
                list.retain(|item| !gone.contains(item));
                list.join(",")
            }
        };
        configs.insert(name.clone(), value);
    }
    Ok(configs)
}

/// Returns the current items of a list-valued config.
fn list(configs: &Overrides, name: &str) -> Result<Vec<String>, ConfigError> {
    let key = ConfigKey::find(name).or_else(|| ConfigKey::of_broker(name));
    let key = key.filter(|key| key.kind == ConfigKind::List);
    let key = key.ok_or(ConfigError::NotAList { name: name.into() })?;
    let value = configs.get(name).map_or(key.default, String::as_str);
    Ok(items_of(value).collect())
}

fn items_of(list: &str) -> impl Iterator<Item = String> + '_ {
    let items = list.split(',').map(str::trim);
    items.filter(|item| !item.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(set: &[(&str, &str)], name: &str, what: Edit) -> Result<Overrides, ConfigError> {
        let name = name.to_owned();
        edited(&overrides(set), &[ConfigEdit { name, what }])
    }

    fn overrides(set: &[(&str, &str)]) -> Overrides {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        set.iter().map(owned).collect()
    }

    #[test]
    fn appending_starts_from_the_default_and_repeats_nothing() {
        let appended = after(
            &[],
            "cleanup.policy",
            Edit::Append("compact, delete".into()),
        );

        let expected = overrides(&[("cleanup.policy", "delete,compact")]);
        assert_eq!(appended, Ok(expected));
    }

    #[test]
    fn subtracting_removes_present_items_and_ignores_others() {
        let set = [("cleanup.policy", "delete,compact")];

        let left = after(
            &set,
            "cleanup.policy",
            Edit::Subtract("delete,other".into()),
        );

        assert_eq!(left, Ok(overrides(&[("cleanup.policy", "compact")])));
    }

    #[test]
    fn appending_to_a_non_list_config_is_rejected() {
        let name = "retention.ms".to_owned();
        let appended = after(&[], &name, Edit::Append("1".into()));

        assert_eq!(appended, Err(ConfigError::NotAList { name }));
    }

    #[test]
    fn broker_list_configs_support_append() {
        let appended = after(&[], "log.cleanup.policy", Edit::Append("compact".into()));

        let expected = overrides(&[("log.cleanup.policy", "delete,compact")]);
        assert_eq!(appended, Ok(expected));
    }

    #[test]
    fn deleting_an_unset_or_unknown_key_changes_nothing() {
        let set = [("retention.ms", "1")];

        assert_eq!(after(&set, "no.such", Edit::Delete), Ok(overrides(&set)));
        assert_eq!(
            after(&set, "retention.ms", Edit::Delete),
            Ok(overrides(&[]))
        );
    }
}
