//! The routes of configs, and the check for changes that delete records.

use serde_json::{Value, json};

use super::api_error;
use super::body::{Body, checked_name, invalid};
use crate::api::ApiError;
use thalweg_base::Quoted;
use thalweg_client::Admin;
use thalweg_client::admin::configs::{
    Changes, ConfigResource, DEFAULT_SOURCE, TOPIC_SOURCE, source_name,
};
use thalweg_client::admin::durability::Durability;
use thalweg_client::values::byte_count::without_unit;
use thalweg_client::values::duration::parse_duration;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResourceResult as Config;
use thalweg_wire::mirror::MIRROR_STATE;

const CLEANUP_POLICY: &str = "cleanup.policy";
/// The keys with which a lower value deletes records sooner. A negative value means no limit.
const RETENTION_KEYS: [&str; 4] = [
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
];
const TIME_UNITS: [(&str, u64); 5] = [
    ("ms", 1),
    ("s", 1_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
];
const SIZE_UNITS: [(&str, u64); 5] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// The fields `configs` and `durability` of a request, with values as brokers take them.
#[derive(Debug, Default)]
pub(super) struct Requested {
    pub set: Vec<(String, String)>,
    /// The keys whose value is null.
    unset: Vec<String>,
}

impl Requested {
    pub fn parse(body: &Body) -> Result<Self, ApiError> {
        let expected = || invalid("configs", r#"an object like {"retention.ms": "7d"}"#);
        let configs = body
            .get("configs")
            .map(|it| it.as_object().ok_or_else(expected));
        let mut requested = Self::default();
        for (key, value) in configs.transpose()?.into_iter().flatten() {
            let key = checked_name(key)?.to_owned();
            let text = match value {
                Value::Null => {
                    requested.unset.push(key);
                    continue;
                }
                Value::String(text) => text.trim().to_owned(),
                Value::Number(_) | Value::Bool(_) => value.to_string(),
                Value::Array(_) | Value::Object(_) => return Err(expected()),
            };
            let refusal = |why| ApiError::bad_request(format!("{key}: {why}"));
            let plain = plain_value(&key, &text).map_err(refusal)?;
            requested.set.push((key, plain));
        }
        if let Some(name) = body.get("durability") {
            let modes = [Durability::Flushed, Durability::Relaxed];
            let mode = modes.into_iter().find(|it| name == it.name());
            let mode = mode.ok_or_else(|| invalid("durability", "flushed or relaxed"))?;
            mode.add_to(&mut requested.set).map_err(|config| {
                ApiError::bad_request(format!("durability {name} conflicts with {config}"))
            })?;
        }
        Ok(requested)
    }

    /// Describes each change that can delete records of a topic with the `current` configs.
    fn losses(&self, current: &[Config]) -> Vec<String> {
        let set = self.set.iter().map(|(key, new)| (key, Some(new.as_str())));
        let changes = set.chain(self.unset.iter().map(|key| (key, None)));
        let find = |key: &str| current.iter().find(|it| it.name.as_str() == key);
        changes
            .filter_map(|(key, new)| loss(key, find(key), new))
            .collect()
    }
}

pub(super) fn row(config: &Config) -> Value {
    json!({
        "name": config.name.as_str(),
        "value": config.value.as_deref(),
        "source": source_name(config.config_source),
        "is_default": config.config_source == DEFAULT_SOURCE,
        "is_sensitive": config.is_sensitive,
    })
}

pub(super) fn of_node(node: &str, admin: &Admin) -> Result<Value, ApiError> {
    let absent = |_| ApiError::not_found(format!("there is no node {}", Quoted(node)));
    let node: u16 = node.parse().map_err(absent)?;
    let configs = admin.describe_configs(ConfigResource::Broker(node.into()));
    let rows: Value = configs.map_err(api_error)?.iter().map(row).collect();
    Ok(json!({"node": node, "configs": rows}))
}

/// Changes a topic's configs: all of the request's, or none.
pub(super) fn alter(name: &str, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["configs", "durability", "confirm"])?;
    let requested = Requested::parse(body)?;
    let (set, unset) = (&requested.set[..], &requested.unset[..]);
    if set.is_empty() && unset.is_empty() {
        return Err(ApiError::bad_request(
            "give the field configs or durability",
        ));
    }
    // Setting it would skip the checks of a promotion, and stop the copy for good.
    if set.iter().any(|(key, _)| key == MIRROR_STATE) {
        return Err(ApiError::bad_request(format!(
            "the console does not change {MIRROR_STATE}; 'thalweg mirror promote' makes a copy \
             writable"
        )));
    }
    let (topic, changes) = (ConfigResource::Topic(name), Changes { set, unset });
    // Validation comes first, so that the user is asked to confirm only a valid change.
    admin.validate_configs(topic, changes).map_err(api_error)?;
    let losses = requested.losses(&admin.describe_configs(topic).unwrap_or_default());
    if !losses.is_empty() {
        let loss = format!("this can delete records: {}", losses.join(", and "));
        body.check_confirmed(name, &loss)?;
    }
    admin.alter_configs(topic, changes).map_err(api_error)?;
    Ok(json!({ "name": name }))
}

/// Converts units as the commands do. The broker's own error for a time would not mention them.
fn plain_value(key: &str, text: &str) -> Result<String, String> {
    let plain = without_unit(key, text)?;
    if key.ends_with(".ms") && plain.parse::<i128>().is_err() {
        parse_duration(text).map_err(|advice| format!("{} is no time; {advice}", Quoted(text)))?;
    }
    Ok(plain)
}

/// Describes a change unless it is known to delete nothing. Without `new`, the key is unset.
fn loss(key: &str, current: Option<&Config>, new: Option<&str>) -> Option<String> {
    if key != CLEANUP_POLICY && !RETENTION_KEYS.contains(&key) {
        return None;
    }
    let old = current.and_then(|it| it.value.as_deref());
    let is_safe = match (old, new) {
        (Some(old), Some(new)) if key == CLEANUP_POLICY => {
            new.split(',').all(|policy| old.contains(policy.trim()))
        }
        (Some(old), Some(new)) => limit(old)
            .zip(limit(new))
            .is_some_and(|(old, new)| new >= old),
        (_, None) => current.is_some_and(|it| it.config_source != TOPIC_SOURCE),
        (None, Some(_)) => false,
    };
    let old = old.map_or("an unknown value".to_owned(), |it| with_unit(key, it));
    let new = new.map_or("the broker's value".to_owned(), |it| with_unit(key, it));
    (!is_safe).then(|| format!("{key} changes from {old} to {new}"))
}

/// Formats the value of a time or a size in the largest unit of which it is a whole number.
fn with_unit(key: &str, value: &str) -> String {
    let units = if key.ends_with(".ms") {
        TIME_UNITS
    } else {
        SIZE_UNITS
    };
    match limit(value) {
        None => value.to_owned(),
        Some(count) if count >= i64::MAX as u64 => "no limit".to_owned(),
        Some(count) => {
            let is_whole = |unit: &(&str, u64)| count >= unit.1 && count.is_multiple_of(unit.1);
            let (name, size) = units.into_iter().rfind(is_whole).unwrap_or(units[0]);
            format!("{} {name}", count / size)
        }
    }
}

fn limit(value: &str) -> Option<u64> {
    let number: i64 = value.trim().parse().ok()?;
    Some(u64::try_from(number).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_client::text;

    #[test]
    fn a_confirmation_has_the_units_of_the_values() {
        for (key, old, new, expected) in [
            ("retention.ms", "604800000", "14", "from 7 d to 14 ms"),
            ("retention.ms", "5400000", "0", "from 90 min to 0 ms"),
            (
                "retention.bytes",
                "-1",
                "1073741824",
                "from no limit to 1 GiB",
            ),
            (
                CLEANUP_POLICY,
                "delete",
                "compact",
                "from delete to compact",
            ),
        ] {
            let current = Config::default().with_value(Some(text(old)));

            let found = loss(key, Some(&current), Some(new));

            assert_eq!(found, Some(format!("{key} changes {expected}")));
        }
    }

    #[test]
    fn a_change_needs_a_confirmation_unless_it_is_known_to_delete_nothing() {
        for (key, old, new, is_loss) in [
            ("retention.ms", Some("100"), Some("99"), true),
            ("retention.ms", Some("100"), Some("100"), false),
            ("retention.ms", Some("100"), Some("-1"), false),
            ("retention.ms", Some("100"), None, true),
            ("retention.ms", None, Some("100"), true),
            ("retention.bytes", Some("-1"), Some("100"), true),
            ("retention.bytes", Some("-1"), Some("-0"), true),
            ("min.compaction.lag.ms", Some("9"), Some("0"), true),
            (CLEANUP_POLICY, Some("delete"), Some("compact"), true),
            (
                CLEANUP_POLICY,
                Some("compact"),
                Some("compact, delete"),
                true,
            ),
            (
                CLEANUP_POLICY,
                Some("compact,delete"),
                Some("delete"),
                false,
            ),
            ("max.message.bytes", Some("100"), Some("1"), false),
        ] {
            let config = Config::default().with_config_source(TOPIC_SOURCE);
            let current = old.map(|it| config.with_value(Some(text(it))));

            let found = loss(key, current.as_ref(), new);

            assert_eq!(found.is_some(), is_loss, "{key}: {old:?} to {new:?}");
        }
    }
}
