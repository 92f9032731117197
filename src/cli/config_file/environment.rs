//! Configuration in variables of the environment, named as Apache Kafka's image names them:
//! `KAFKA_LOG_RETENTION_HOURS` is `log.retention.hours`.

use std::collections::BTreeMap;

use crate::admin::listeners::{ADVERTISED, LISTENERS};
use crate::admin::{BrokerConfig, BrokerKey, Named};

use super::{Failure, KeyPositions, kafkas, set};

const PREFIX: &str = "KAFKA_";
const CLUSTER_ID: &str = "CLUSTER_ID";
const FLUSH_INTERVAL: &str = "log.flush.interval.messages";
/// Where the image listens that is told nothing, and what its clients are told: they reach the
/// published port under this name.
const EVERYWHERE: &str = "0.0.0.0:9092";
const PUBLISHED: &str = "localhost:9092";
/// Kafka's are 22 letters and digits; requests and the manifest have room for more.
const CLUSTER_ID_LETTERS_MAX: usize = 64;

/// What was found, besides the configuration itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// What the operator should know, a line each.
    pub notes: Vec<String>,
    /// The variable that each key comes from.
    pub positions: KeyPositions,
    /// Of a data directory that is yet to be made.
    pub cluster_id: Option<String>,
}

/// Reads `variables` into `config`. As in Kafka, unknown keys are ignored with a notice. A variable
/// without a value counts as not set: Compose passes those on that its user has not set.
///
/// # Errors
/// The value of a known key is invalid.
pub fn read(
    variables: impl Iterator<Item = (String, String)>,
    config: &mut BrokerConfig,
) -> Result<Environment, Failure> {
    let mut found = Environment::default();
    let mut idle = Vec::new();
    // By name, so that notes and errors come in the same order each time.
    let set_ones = variables.filter(|(_, value)| !value.trim().is_empty());
    for (name, value) in set_ones.collect::<BTreeMap<_, _>>() {
        let wrong = |words: String| Failure::config(format!("{name}: {words}"));
        if name == CLUSTER_ID {
            found.cluster_id = Some(cluster_id(&value).map_err(wrong)?);
        }
        let Some(key) = key_of(&name) else { continue };
        if key == FLUSH_INTERVAL && value.trim().parse() == Ok(i64::MAX) {
            found.notes.push(format!(
                "{name}={value}, as test libraries set it, changes nothing here: records are \
                 flushed before they are acknowledged; a smaller number is obeyed"
            ));
            continue;
        }
        if BrokerKey::look_up(&key) == Named::Unknown {
            let nearest = BrokerKey::nearest(&key);
            idle.push(nearest.map_or(name.clone(), |known| format!("{name} (is it {known}?)")));
            continue;
        }
        if set(config, &key, &value).map_err(wrong)?.is_some() {
            idle.push(name.clone());
        }
        let key = kafkas(&key).into_owned();
        found.positions.0.insert(key, name);
    }
    if !idle.is_empty() {
        let words = format!("without effect here: {}", idle.join(", "));
        found.notes.push(words);
    }
    Ok(found)
}

/// The keys and values of the variables of Bitnami's image, `KAFKA_CFG_*`. They are not applied.
pub(in crate::cli) fn bitnami(variables: &[(String, String)]) -> BTreeMap<String, String> {
    let set_ones = variables
        .iter()
        .filter(|(_, value)| !value.trim().is_empty());
    let keys = set_ones.filter_map(|(name, value)| {
        let key = key_of(name)?.strip_prefix("cfg.")?.to_owned();
        Some((key, value.clone()))
    });
    keys.collect()
}

/// Sets `listeners`, unless it is set already. As in Apache's image, they have the ports that
/// clients are told, on every address of the container.
pub fn listen_everywhere(config: &mut BrokerConfig) -> Result<(), Failure> {
    if config.given(LISTENERS).is_some() {
        return Ok(());
    }
    let listeners = match config.given(ADVERTISED) {
        Some(told) => on_all_addresses(told),
        None => {
            set(config, ADVERTISED, PUBLISHED).map_err(Failure::config)?;
            EVERYWHERE.to_owned()
        }
    };
    set(config, LISTENERS, &listeners).map_err(Failure::config)?;
    Ok(())
}

fn on_all_addresses(told: &str) -> String {
    let listeners = told.split(',').map(|one| {
        let (name, address) = match one.split_once("://") {
            Some((name, address)) => (format!("{name}://"), address),
            None => (String::new(), one),
        };
        let port = address.rsplit(':').next().unwrap_or_default();
        format!("{name}0.0.0.0:{port}")
    });
    listeners.collect::<Vec<_>>().join(",")
}

/// The key that a variable stands for: `_` is a dot, `__` is `_`, and `___` is `-`.
fn key_of(variable: &str) -> Option<String> {
    let key = variable.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let key = key.replace("___", "-").replace("__", "\0");
    Some(key.replace('_', ".").replace('\0', "_"))
}

fn cluster_id(value: &str) -> Result<String, String> {
    let is_plain = value.bytes().all(|letter| letter.is_ascii_graphic());
    match is_plain && value.len() <= CLUSTER_ID_LETTERS_MAX {
        true => Ok(value.to_owned()),
        false => Err(format!(
            "a cluster's id has up to {CLUSTER_ID_LETTERS_MAX} letters, digits and signs, such as \
             4L6g3nShT-eMCtK--X86sw"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(variables: &[(&str, &str)]) -> Result<(BrokerConfig, Environment), Failure> {
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let mut config = BrokerConfig::default();
        let found = read(variables, &mut config)?;
        Ok((config, found))
    }

    #[test]
    fn variables_are_keys_by_the_rule_of_apaches_image() {
        let key = |variable| key_of(variable);

        assert_eq!(key("KAFKA_ABC_DEF").as_deref(), Some("abc.def"));
        assert_eq!(key("KAFKA_ABC__DEF").as_deref(), Some("abc_def"));
        assert_eq!(key("KAFKA_ABC___DEF").as_deref(), Some("abc-def"));
        assert_eq!(key("KAFKA_A_B__C___D").as_deref(), Some("a.b_c-d"));
        assert_eq!(key("PATH"), None);
    }

    #[test]
    fn known_keys_are_set_and_the_others_are_named_in_one_line() {
        let (config, found) = check(&[
            ("KAFKA_NODE_ID", "7"),
            ("KAFKA_LOG_RETENTION_HOURS", "5"),
            ("KAFKA_LOG_RETENTION_MS", ""),
            ("KAFKA_LOG_RETENTION_HOUR", "5"),
            ("KAFKA_HEAP_OPTS", "-Xmx1G"),
            ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
            ("HOSTNAME", "a"),
        ])
        .expect("values that can be");

        assert_eq!(config.number("node.id"), Some(7));
        assert_eq!(config.given("log.retention.hours"), Some("5"));
        assert_eq!(config.given("log.retention.ms"), None);
        assert_eq!(found.cluster_id.as_deref(), Some("4L6g3nShT-eMCtK--X86sw"));
        let [note] = &found.notes[..] else {
            panic!("not one note: {:?}", found.notes);
        };
        assert!(note.contains("KAFKA_HEAP_OPTS"), "{note}");
        assert!(
            note.contains("KAFKA_LOG_RETENTION_HOUR (is it log.retention.hours?)"),
            "{note}"
        );
    }

    #[test]
    fn the_flush_interval_of_test_libraries_is_not_taken_and_any_other_is() {
        let flush = |value| check(&[("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", value)]).expect("one");

        let (largest, found) = flush("9223372036854775807");
        assert_eq!(largest.number(FLUSH_INTERVAL), Some(1));
        assert!(found.notes[0].contains("flushed before"), "{found:?}");
        let (asked, found) = flush("10000000");
        assert_eq!(asked.number(FLUSH_INTERVAL), Some(10_000_000));
        assert_eq!(found.notes, [""; 0]);
    }

    #[test]
    fn a_value_that_can_not_be_is_told_with_its_variable() {
        for variable in [
            ("KAFKA_LOG_RETENTION_HOURS", "long"),
            ("CLUSTER_ID", "two words"),
        ] {
            let refusal = check(&[variable]).expect_err("a wrong value");

            assert!(refusal.message.starts_with(variable.0), "{refusal:?}");
            assert_eq!(refusal.code, 78);
        }
    }

    #[test]
    fn listeners_follow_from_what_clients_are_told_unless_they_are_given() {
        let listeners = |variables: &[(&str, &str)]| {
            let (mut config, _) = check(variables).expect("addresses");
            listen_everywhere(&mut config).expect("addresses");
            let given = [LISTENERS, ADVERTISED].map(|key| config.given(key).map(str::to_owned));
            given.map(Option::unwrap_or_default)
        };
        let told = "A://a:1,B://[::1]:2";

        assert_eq!(listeners(&[]), [EVERYWHERE, PUBLISHED]);
        let derived = listeners(&[("KAFKA_ADVERTISED_LISTENERS", told)]);
        assert_eq!(derived, ["A://0.0.0.0:1,B://0.0.0.0:2", told]);
        assert_eq!(listeners(&[("KAFKA_LISTENERS", ":5")]), [":5", ""]);
    }
}
