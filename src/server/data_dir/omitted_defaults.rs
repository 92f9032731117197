//! The defaults for retention and compaction that a start's configuration omits.
//!
//! An absent key never deletes: if the last start has kept more than the built-in default, and a
//! topic follows that default, the start is refused until the key is given. Otherwise the built-in
//! default applies, as in Kafka, with two exceptions: a value that release 0.3.0 has remembered
//! stays until its key is set, and a value of Bitnami's variables applies if it keeps more.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use thalweg_admin::disk_table::{DISK_MIN_MS, DISK_PERCENT};
use thalweg_admin::{BrokerConfig, BrokerKey, InForce};
use thalweg_base::NodeId;
use thalweg_base::failure::Failure;
use thalweg_cluster::Metadata;
use thalweg_cluster::cleanup_defaults::{keeping_more, omitted};
use thalweg_log::{ConfigKey, Overrides};

use super::DataDir;
use super::files::replace_file;
use super::journals::open_metadata;
use crate::config_file;

/// The defaults that release 0.3.0 has remembered, by topic key. No entry is ever added.
const REMEMBERED_FILE: &str = "cleanup-defaults.json";
/// The defaults of the last start that keep more than the built-in ones, by topic key, and
/// likewise the `OTHER_KEYS`.
pub const CONFIGURED_FILE: &str = "last-defaults.json";

const OFFSETS_RETENTION: &str = "offsets.retention.minutes";
/// The broker keys that are no topic's default, and whose higher values keep more.
const OTHER_KEYS: [&str; 2] = [DISK_MIN_MS, OFFSETS_RETENTION];

/// Adds the remembered and the `bitnami` defaults that `broker` omits. Returns notes for the start.
///
/// # Errors
/// `broker` omits a key by which the last start has kept records.
pub fn restore(
    dir: &DataDir,
    broker: &mut BrokerConfig,
    bitnami: &Overrides,
) -> Result<Vec<String>, Failure> {
    let directory = &dir.path;
    let path = directory.join(REMEMBERED_FILE);
    let unreadable = |why: String| {
        Failure::data_dir(format!(
            "{}: {why}; check that the configuration has the intended retention and cleanup \
             policy, and delete this file",
            path.display()
        ))
    };
    let mut notes = Vec::new();
    let remembered = omitted(&given(broker), read(&path).map_err(unreadable)?);
    for (key, value) in with_keys(&remembered) {
        config_file::set(broker, key.broker_name, value).map_err(unreadable)?;
        broker.remembered_defaults.insert(key.name.to_owned());
        notes.push(format!(
            "{} is no longer configured, and its default would delete records that earlier starts \
             kept, so it is '{value}': set it as before, or to {} for the default",
            key.broker_name, key.default
        ));
    }
    for (key, value) in with_keys(&omitted(&given(broker), bitnami.clone())) {
        config_file::set(broker, key.broker_name, value).map_err(Failure::config)?;
        if value.is_empty() {
            // The operator has not asked for an empty policy, so the status must show it.
            broker.remembered_defaults.insert(key.name.to_owned());
        }
        notes.push(format!(
            "{} is '{value}', to keep the records that its KAFKA_CFG_* variable would keep: name \
             that variable KAFKA_*",
            key.broker_name
        ));
    }
    let last = read(&directory.join(CONFIGURED_FILE)).unwrap_or_default();
    notes.extend(check_lost(dir, broker, &last)?);
    notes.extend(store(directory, REMEMBERED_FILE, &remembered));
    notes.extend(store(directory, CONFIGURED_FILE, &configured(broker)));
    Ok(notes)
}

fn given(broker: &BrokerConfig) -> Overrides {
    InForce::fixed(broker).topic_defaults()
}

/// Returns the content of `CONFIGURED_FILE`.
fn configured(broker: &BrokerConfig) -> Overrides {
    let built_in = BrokerConfig::default();
    let others = OTHER_KEYS.into_iter().filter_map(|name| {
        let value = broker.given(name)?;
        (broker.number(name) > built_in.number(name)).then(|| (name.to_owned(), value.to_owned()))
    });
    keeping_more(given(broker))
        .into_iter()
        .chain(others)
        .collect()
}

/// A key of the last start that has kept more than its default, and is absent now.
struct LostKey<'a> {
    name: &'static str,
    /// The topic key of which it is the default.
    topic_key: Option<&'static str>,
    former: &'a str,
    default: &'static str,
}

impl LostKey<'_> {
    /// Describes what the default would delete, if anything.
    fn loss(&self, broker: &BrokerConfig, node: NodeId, metadata: &Metadata) -> Option<String> {
        let in_force = InForce::of(broker, node, Some(metadata));
        if !metadata.is_broker(node) || in_force.set(self.name).next().is_some() {
            return None;
        }
        let topics = match self.topic_key {
            Some(key) => {
                let former = Overrides::from([(key.to_owned(), self.former.to_owned())]);
                metadata.topics_kept_by(node, &given(broker), &former)
            }
            None if self.name == OFFSETS_RETENTION => {
                let offsets = metadata.topic("__consumer_offsets");
                return offsets.map(|_| "the offsets of empty groups".to_owned());
            }
            None if in_force.number(DISK_PERCENT) > Some(0) => {
                let topics = metadata.topics().filter(|it| !it.is_internal());
                topics.map(|it| &*it.name).collect()
            }
            None => Vec::new(),
        };
        Some(match topics.split_first()? {
            (first, []) => format!("records of the topic {first}"),
            (first, others) => format!("records of {first} and {} other topics", others.len()),
        })
    }
}

/// Refuses the start if the defaults of lost keys would delete. Returns a note for each lost key.
fn check_lost(
    dir: &DataDir,
    broker: &BrokerConfig,
    last: &Overrides,
) -> Result<Vec<String>, Failure> {
    let of_topics = omitted(&given(broker), last.clone());
    let of_topics = with_keys(&of_topics).map(|(key, _)| LostKey {
        name: key.broker_name,
        topic_key: Some(key.name),
        former: &last[key.name],
        default: key.default,
    });
    let others = OTHER_KEYS.into_iter().filter_map(|name| {
        Some(LostKey {
            name,
            topic_key: None,
            former: last.get(name).filter(|_| !broker.has(name))?,
            default: BrokerKey::find(name)?.default?,
        })
    });
    let lost = Vec::from_iter(of_topics.chain(others));
    if lost.is_empty() {
        return Ok(Vec::new());
    }
    let log = open_metadata(dir);
    let loss = |key: &LostKey<'_>| match &log {
        Ok(log) => key.loss(broker, dir.manifest.node, log.metadata()),
        // Metadata that cannot be read is no proof that there are no topics.
        Err(_) => Some("records".to_owned()),
    };
    let refusals = Vec::from_iter(lost.iter().filter_map(|key| {
        let (
            LostKey {
                name,
                former,
                default,
                ..
            },
            loss,
        ) = (key, loss(key)?);
        Some(format!(
            "{name} was '{former}' at the last start and is not set now, so its default would \
             delete {loss}. Start with the former configuration, or set {name}={former} in the \
             file, --override or the variable KAFKA_{}. To accept the default, start once with \
             {name}={default}",
            name.replace('.', "_").to_ascii_uppercase()
        ))
    }));
    if !refusals.is_empty() {
        return Err(Failure::config(refusals.join(".\n")));
    }
    let note = |LostKey { name, former, .. }: &LostKey<'_>| {
        format!("{name} was '{former}' and has been removed; nothing depends on it")
    };
    Ok(lost.iter().map(note).collect())
}

fn with_keys(defaults: &Overrides) -> impl Iterator<Item = (&'static ConfigKey, &String)> {
    (defaults.iter()).filter_map(|(name, value)| Some((ConfigKey::find(name)?, value)))
}

fn read(path: &Path) -> Result<Overrides, String> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Overrides::new()),
        Err(error) => Err(error.to_string()),
    }
}

/// Updates a file. Returns an error as a note, because a full disk must not prevent the start.
fn store(directory: &Path, file: &str, defaults: &Overrides) -> Option<String> {
    if read(&directory.join(file)).as_ref() == Ok(defaults) {
        return None;
    }
    let text = serde_json::json!(defaults).to_string();
    Some(replace_file(directory, file, &text).err()?.message)
}

#[cfg(test)]
mod tests {
    use thalweg_base::limits::SMALL_SEGMENT_BYTES;

    use super::*;
    use crate::data_dir::Wanted;

    #[test]
    fn only_a_default_that_an_earlier_release_has_remembered_outlasts_its_key() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("data");
        let wanted = Wanted {
            node: None,
            cluster_id: None,
            shards: Some(1),
            cores: 1,
            segment_bytes: SMALL_SEGMENT_BYTES,
        };
        let dir = DataDir::open(std::slice::from_ref(&path), wanted).expect("a data directory");
        fs::write(path.join(REMEMBERED_FILE), r#"{"retention.ms":"-1"}"#).expect("a file");

        for (given, bitnami, expected, note_count) in [
            ("", "", "retention.ms=-1", 1),
            ("", "retention.ms=999000000", "retention.ms=-1", 1),
            ("log.retention.hours=-1", "", "retention.ms=-1", 0),
            ("", "", "", 1),
            ("", "", "", 0),
            ("", "retention.ms=-1", "retention.ms=-1", 1),
            ("log.retention.ms=5", "retention.ms=-1", "retention.ms=5", 0),
            ("", "cleanup.policy=compact", "cleanup.policy=", 1),
            (
                "log.cleanup.policy=compact",
                "",
                "cleanup.policy=compact",
                0,
            ),
            ("", "", "", 1),
        ] {
            let mut broker = BrokerConfig::default();
            if let Some((key, value)) = given.split_once('=') {
                config_file::set(&mut broker, key, value).expect("it is valid");
            }
            let bitnami = bitnami.split_once('=').map(|it| (it.0.into(), it.1.into()));

            let notes = restore(&dir, &mut broker, &Overrides::from_iter(bitnami));

            let defaults = InForce::fixed(&broker).topic_defaults();
            let shown = Vec::from_iter(defaults.iter().map(|it| format!("{}={}", it.0, it.1)));
            assert_eq!(shown.concat(), expected, "{given}");
            assert_eq!(notes.expect("it starts").len(), note_count, "{given}");
        }
    }
}
