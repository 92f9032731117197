//! The topic configs of a run: `--configs` and `--durability`, as `thalweg topic create` has them.

use clap::ValueEnum;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thalweg_client::admin::durability::Durability;
use thalweg_client::values::byte_count::parse_setting;
use thalweg_load::Keys;

use super::Settings;

/// The topic config that says how many replicas must have a record before it is acknowledged.
const MIN_IN_SYNC: &str = "min.insync.replicas";

impl Settings {
    /// Returns the topic configs that are asked for.
    pub(super) fn topic_configs(&self) -> Vec<(String, String)> {
        let mut configs = self.given_configs();
        if let Some(durability) = self.durability {
            // `check_durability` has reported a conflict before any plan is run.
            let _ = durability.add_to(&mut configs);
        }
        configs
    }

    /// Returns what a new topic gets besides: `min.insync.replicas=2` from three replicas on.
    pub(super) fn default_configs(&self, replicas: u16) -> Vec<(String, String)> {
        let is_given = self.given_configs().iter().any(|it| it.0 == MIN_IN_SYNC);
        let config = (MIN_IN_SYNC.to_owned(), "2".to_owned());
        Vec::from_iter((replicas > 2 && !is_given).then_some(config))
    }

    /// Returns the given configs with `others`, which replace those of the same keys.
    pub fn configs_with(&self, others: &[String]) -> Vec<String> {
        let others = Vec::from_iter(others.iter().flat_map(|it| split(it)));
        let is_replaced = |key: &str| others.iter().any(|it| it.split('=').next() == Some(key));
        let kept = self.given_configs().into_iter();
        let kept = kept.filter(|it| !is_replaced(&it.0));
        let kept = Vec::from_iter(kept.map(|(key, value)| format!("{key}={value}")));
        [kept, others].concat()
    }

    /// Rejects topic configs that contradict the other settings.
    pub(super) fn check_configs(&self) -> Result<(), String> {
        self.check_durability()?;
        let configs = self.given_configs();
        let mut policies = configs.iter().filter(|it| it.0 == "cleanup.policy");
        if policies.any(|it| it.1.contains("compact")) {
            if self.keys.is_none_or(|it| it.0 == Keys::None) {
                return Err("a compacted topic needs keys: add --keys uniform:COUNT".to_owned());
            }
            eprintln!(
                "loadgen: records that compaction removes during the run count as lost; \
                 min.compaction.lag.ms=1h prevents that"
            );
        }
        Ok(())
    }

    /// Rejects a topic config that implies the other durability.
    pub fn check_durability(&self) -> Result<(), String> {
        let mut configs = self.given_configs();
        if let Some(durability) = self.durability {
            let name = durability.name();
            let conflict = |config| format!("--durability {name} conflicts with {config}");
            durability.add_to(&mut configs).map_err(conflict)?;
        }
        Ok(())
    }

    fn given_configs(&self) -> Vec<(String, String)> {
        let pair = |config: String| {
            let (key, value) = config.split_once('=').unwrap_or((&config, ""));
            (key.to_owned(), value.to_owned())
        };
        let lists = self.configs.iter().flatten();
        lists.flat_map(|it| split(it)).map(pair).collect()
    }
}

/// Checks a comma-separated list of `KEY=VALUE`, and returns it with its units converted.
pub fn parse(list: &str) -> Result<String, String> {
    let mut converted = Vec::new();
    for config in split(list) {
        let (key, value) = parse_setting(&config)?;
        converted.push(format!("{key}={value}"));
    }
    Ok(converted.join(","))
}

pub fn in_toml<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    let lists = Option::<Vec<String>>::deserialize(from)?;
    let parsed = lists.map(|all| all.iter().map(|it| parse(it)).collect::<Result<_, _>>());
    parsed.transpose().map_err(D::Error::custom)
}

/// Serializes one string for each config, however the flags grouped them.
pub fn to_json<S: Serializer>(lists: &Option<Vec<String>>, to: S) -> Result<S::Ok, S::Error> {
    let split_all = |all: &[String]| Vec::from_iter(all.iter().flat_map(|it| split(it)));
    lists.as_deref().map(split_all).serialize(to)
}

pub fn durability_in_toml<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Durability>, D::Error> {
    let name = Option::<String>::deserialize(from)?;
    let parsed = name.map(|it| Durability::from_str(&it, false)).transpose();
    parsed.map_err(|_| D::Error::custom("expected flushed or relaxed"))
}

pub fn durability_to_json<S: Serializer>(
    durability: &Option<Durability>,
    to: S,
) -> Result<S::Ok, S::Error> {
    durability.map(Durability::name).serialize(to)
}

/// Splits a list at the commas before a `KEY=`. Other commas are part of a value, as in
/// `cleanup.policy=compact,delete`.
fn split(list: &str) -> Vec<String> {
    let mut configs: Vec<String> = Vec::new();
    for part in list.split(',') {
        match configs.last_mut() {
            Some(previous) if !part.contains('=') => previous.extend([",", part]),
            _ => configs.push(part.to_owned()),
        }
    }
    configs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_take_units_and_values_with_commas() {
        let file = "configs = ['retention.bytes=1GiB,cleanup.policy=compact,delete,segment.ms=1h']";

        let settings: Settings = toml::from_str(file).unwrap();

        let expected = [
            "retention.bytes=1073741824",
            "cleanup.policy=compact,delete",
            "segment.ms=3600000",
        ];
        let configs = settings.topic_configs().into_iter();
        let configs: Vec<_> = configs.map(|it| format!("{}={}", it.0, it.1)).collect();
        assert_eq!(configs, expected);
        let json = serde_json::to_value(settings).unwrap();
        assert_eq!(json["configs"], serde_json::json!(expected));
        for wrong in ["", "compact", "=1", "retention.bytes=1parsec"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_durability_of_a_file_becomes_a_topic_config() {
        let file = toml::from_str("durability = 'relaxed'").unwrap();

        let configs = Settings::default().or(file).topic_configs();

        assert_eq!(configs, [("flush.messages".into(), i64::MAX.to_string())]);
        assert!(toml::from_str::<Settings>("durability = 'safe'").is_err());
    }
}
