//! The defaults for retention and compaction that a start's configuration omits.
//!
//! The shards refuse a start that omits a default by which records are kept (`shard::safeguards`).
//! Before that check, two kinds of values fill in for absent keys: one that release 0.3.0 has
//! remembered, until its key is set, and one of Bitnami's variables, if it keeps more.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use thalweg_admin::{BrokerConfig, InForce};
use thalweg_base::failure::Failure;
use thalweg_cluster::cleanup_defaults::omitted;
use thalweg_log::{ConfigKey, Overrides};

use super::DataDir;
use super::files::replace_file;
use crate::config_file;

/// The defaults that release 0.3.0 has remembered, by topic key. No entry is ever added.
const REMEMBERED_FILE: &str = "cleanup-defaults.json";
/// The file of `BrokerConfig::last_safeguards`. Release 0.6.0 keeps its retention there.
pub const LAST_FILE: &str = "last-defaults.json";

/// Adds the remembered and the `bitnami` defaults that `broker` omits. Returns notes for the start.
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
    broker.last_safeguards = read(&directory.join(LAST_FILE)).unwrap_or_default();
    notes.extend(store(directory, REMEMBERED_FILE, &remembered));
    Ok(notes)
}

fn given(broker: &BrokerConfig) -> Overrides {
    InForce::fixed(broker).topic_defaults()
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
pub fn store(directory: &Path, file: &str, defaults: &Overrides) -> Option<String> {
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
