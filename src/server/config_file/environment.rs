//! Reads configs from environment variables, named as in Apache Kafka's image:
//! `KAFKA_LOG_RETENTION_HOURS` sets `log.retention.hours`.

use std::collections::BTreeMap;

use thalweg_admin::listeners::{ADVERTISED, LISTENERS};
use thalweg_admin::{BrokerConfig, BrokerKey, Named};
use thalweg_base::failure::Failure;
use thalweg_log::Overrides;

use super::{
    KeyPositions, bitnami, canonical_name, dropped_protection, image_security, near_miss, set,
};

const PREFIX: &str = "KAFKA_";
const CLUSTER_ID: &str = "CLUSTER_ID";
const TOPICS: &str = "KAFKA_CREATE_TOPICS";
const TOPICS_SEPARATOR: &str = "KAFKA_CREATE_TOPICS_SEPARATOR";
const FLUSH_INTERVAL: &str = "log.flush.interval.messages";
/// The image's default listener and advertised listener. Clients reach the published port at the
/// latter.
const DEFAULT_LISTENER: &str = "0.0.0.0:9092";
const DEFAULT_ADVERTISED: &str = "localhost:9092";
/// Maximum length of a cluster id. Kafka's have 22 characters; the protocol and manifest allow
/// more.
const CLUSTER_ID_LENGTH_MAX: usize = 64;

/// The results of reading the environment, other than the config values.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// Warnings for the operator, one line each.
    pub notes: Vec<String>,
    /// The variable that each key comes from.
    pub positions: KeyPositions,
    /// The cluster id for a new data directory.
    pub cluster_id: Option<String>,
    /// The topic defaults in `KAFKA_CFG_*` variables that keep more than the built-in ones.
    pub bitnami_defaults: Overrides,
}

/// Reads `variables` into `config`. As in Kafka, unknown keys are ignored with a notice. Empty
/// variables count as unset, since Docker Compose passes unset variables as empty.
///
/// # Errors
/// The value of a known key is invalid, or a variable that protects would be dropped.
pub fn read(
    variables: impl Iterator<Item = (String, String)>,
    config: &mut BrokerConfig,
) -> Result<Environment, Failure> {
    let mut found = Environment::default();
    let (mut ignored, mut unknown) = (Vec::new(), Vec::new());
    // Sort by name, so that warnings and errors have a deterministic order.
    let mut variables: BTreeMap<_, _> = variables.collect();
    apply_topics_separator(&mut variables);
    variables.retain(|_, value| !value.trim().is_empty());
    for (name, value) in variables.clone() {
        if image_security::reads(&name, &value) {
            continue;
        }
        let wrong = |message: String| Failure::config(format!("{name}: {message}"));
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
            unknown.push((name, key, value));
            continue;
        }
        super::check_resolved(&key, &value).map_err(wrong)?;
        let note = set(config, &key, &value).map_err(wrong)?;
        ignored.extend(note.map(|_| name.clone()));
        let key = canonical_name(&key).into_owned();
        found.positions.0.insert(key, name);
    }
    image_security::read_stores(&variables, config)?;
    bitnami::check_security(&variables, config)?;
    for (name, key, value) in unknown {
        let read = read_unknown(&name, &key, &value, config, &mut found.bitnami_defaults);
        ignored.extend(read.map_err(|why| Failure::config(format!("{name}: {why}")))?);
    }
    if !ignored.is_empty() {
        ignored.sort();
        let message = format!("without effect here: {}", ignored.join(", "));
        found.notes.push(message);
    }
    Ok(found)
}

/// Replaces the separators of `KAFKA_CREATE_TOPICS` with line breaks. In `wurstmeister/kafka`, each
/// character of `KAFKA_CREATE_TOPICS_SEPARATOR` is one, and a line break is written as `$'\n'`.
fn apply_topics_separator(variables: &mut BTreeMap<String, String>) {
    if let Some(separators) = variables.remove(TOPICS_SEPARATOR)
        && let Some(topics) = variables.get_mut(TOPICS)
    {
        let separators = separators.replace("\\n", "\n");
        *topics = topics.replace(|letter: char| separators.contains(letter), "\n");
    }
}

/// Handles a variable that is no key, once all keys are set. Returns its description if it is
/// ignored.
fn read_unknown(
    name: &str,
    key: &str,
    value: &str,
    config: &mut BrokerConfig,
    bitnami_defaults: &mut Overrides,
) -> Result<Option<String>, String> {
    let of_bitnami = bitnami::key_of(name);
    if let Some(key) = &of_bitnami
        && bitnami::apply(key, value, config, bitnami_defaults)?
    {
        return Ok(None);
    }
    let written = of_bitnami.as_deref().unwrap_or(key);
    if BrokerKey::look_up(written) == Named::Unknown
        && let Some(meant) = dropped_protection(config, written, value)
    {
        let variable = format!("{PREFIX}{}", meant.to_uppercase().replace('.', "_"));
        return Err(near_miss(written, &variable));
    }
    Ok(Some(match BrokerKey::nearest(key) {
        Some(key) => format!("{name} (is it {key}?)"),
        None => name.to_owned(),
    }))
}

/// Defaults `listeners` to the advertised ports on all interfaces, as Apache Kafka's image does.
pub fn listen_everywhere(config: &mut BrokerConfig) -> Result<(), Failure> {
    if config.given(LISTENERS).is_some() {
        return Ok(());
    }
    let listeners = match config.given(ADVERTISED) {
        Some(advertised) => on_all_addresses(advertised),
        None => {
            set(config, ADVERTISED, DEFAULT_ADVERTISED).map_err(Failure::config)?;
            DEFAULT_LISTENER.to_owned()
        }
    };
    set(config, LISTENERS, &listeners).map_err(Failure::config)?;
    Ok(())
}

fn on_all_addresses(advertised: &str) -> String {
    let listeners = advertised.split(',').map(|one| {
        let (name, address) = match one.split_once("://") {
            Some((name, address)) => (format!("{name}://"), address),
            None => (String::new(), one),
        };
        let port = address.rsplit(':').next().unwrap_or_default();
        format!("{name}0.0.0.0:{port}")
    });
    listeners.collect::<Vec<_>>().join(",")
}

/// Converts a variable name to a config key: `_` is a dot, `__` is `_`, and `___` is `-`.
pub(super) fn key_of(variable: &str) -> Option<String> {
    let key = variable.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let key = key.replace("___", "-").replace("__", "\0");
    Some(key.replace('_', ".").replace('\0', "_"))
}

fn cluster_id(value: &str) -> Result<String, String> {
    let is_plain = value.bytes().all(|letter| letter.is_ascii_graphic());
    if is_plain && value.len() <= CLUSTER_ID_LENGTH_MAX {
        Ok(value.to_owned())
    } else {
        Err(format!(
            "a cluster's id has up to {CLUSTER_ID_LENGTH_MAX} printable ASCII characters, such \
             as 4L6g3nShT-eMCtK--X86sw"
        ))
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
        .expect("valid values");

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
    fn only_those_of_bitnamis_variables_are_taken_that_keep_more() {
        let (_, found) = check(&[
            ("KAFKA_CFG_LOG_RETENTION_HOURS", "720"),
            ("KAFKA_CFG_LOG_RETENTION_MS", "-1"),
            ("KAFKA_CFG_LOG_RETENTION_BYTES", "5"),
        ])
        .expect("valid values");

        let expected = [("retention.ms".to_owned(), "-1".to_owned())];
        assert_eq!(found.bitnami_defaults, expected.into());
        assert!(found.notes[0].contains("RETENTION_BYTES"), "{found:?}");
        assert!(!found.notes[0].contains("RETENTION_MS"), "{found:?}");
    }

    #[test]
    fn only_the_flush_interval_that_test_libraries_set_is_ignored() {
        let flush = |value| check(&[("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", value)]).expect("one");

        let (largest, found) = flush("9223372036854775807");
        assert_eq!(largest.number(FLUSH_INTERVAL), Some(1));
        assert!(found.notes[0].contains("flushed before"), "{found:?}");
        let (explicit, found) = flush("10000000");
        assert_eq!(explicit.number(FLUSH_INTERVAL), Some(10_000_000));
        assert_eq!(found.notes, [""; 0]);
    }

    #[test]
    fn declared_topics_may_have_another_separator_and_units() {
        for (separator, topics) in [
            ("", "one:1:1,two:2:1:retention.ms=1s"),
            (";", "one:1:1;two:2:1:retention.ms=1s"),
            (" ", "one:1:1 two:2:1:retention.ms=1s"),
            ("$'\n'", "one:1:1\ntwo:2:1:retention.ms=1s\n"),
            (r"$'\n'", "one:1:1\ntwo:2:1:retention.ms=1s\n"),
        ] {
            let variables = [(TOPICS, topics), (TOPICS_SEPARATOR, separator)];

            let (config, found) = check(&variables).expect(separator);

            let expected = "one:1:1,two:2:1:retention.ms=1000";
            assert_eq!(config.given("create.topics"), Some(expected));
            assert_eq!(found.notes, [""; 0]);
        }
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_variable() {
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
    fn listeners_default_to_the_advertised_ports() {
        let listeners = |variables: &[(&str, &str)]| {
            let (mut config, _) = check(variables).expect("addresses");
            listen_everywhere(&mut config).expect("addresses");
            let given = [LISTENERS, ADVERTISED].map(|key| config.given(key).map(str::to_owned));
            given.map(Option::unwrap_or_default)
        };
        let advertised = "A://a:1,B://[::1]:2";

        assert_eq!(listeners(&[]), [DEFAULT_LISTENER, DEFAULT_ADVERTISED]);
        let derived = listeners(&[("KAFKA_ADVERTISED_LISTENERS", advertised)]);
        assert_eq!(derived, ["A://0.0.0.0:1,B://0.0.0.0:2", advertised]);
        assert_eq!(listeners(&[("KAFKA_LISTENERS", ":5")]), [":5", ""]);
    }
}
