//! Keeps the records of a node that is started without its defaults for retention and compaction.
//!
//! Without its configuration file, or with a misspelt key, a broker would delete all records that
//! are older than a week. So the data directory records the static defaults that keep more than the
//! built-in ones, and each stays in force until a start sets its key.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use thalweg_admin::{BrokerConfig, InForce};
use thalweg_base::failure::Failure;
use thalweg_cluster::cleanup_defaults::keeping_more;
use thalweg_log::{ConfigKey, Overrides};

use super::files::replace_file;
use crate::config_file;

/// The file beside the manifest. It has the defaults by the names of their topic configs.
pub const FILE: &str = "cleanup-defaults.json";

/// Adds the recorded defaults that `broker` omits, each with a note, and records the result.
pub fn restore(
    directory: &Path,
    broker: &mut BrokerConfig,
    notes: &mut Vec<String>,
) -> Result<(), Failure> {
    let path = directory.join(FILE);
    let unreadable = |why: String| {
        Failure::data_dir(format!(
            "{}: {why}; check that the configuration has the intended retention and cleanup \
             policy, and delete this file",
            path.display()
        ))
    };
    let recorded = read(&path).map_err(unreadable)?;
    let given = InForce::fixed(broker).topic_defaults();
    for (name, value) in &recorded {
        let Some(key) = ConfigKey::find(name).filter(|_| !given.contains_key(name)) else {
            continue;
        };
        // Either policy deletes records that the other keeps, so neither applies.
        let value = match key.name {
            "cleanup.policy" => "",
            _ => value.as_str(),
        };
        config_file::set(broker, key.broker_name, value).map_err(unreadable)?;
        notes.push(format!(
            "{} is no longer configured, and its default would delete records that earlier starts \
             kept, so it is '{value}': set it as before, or to {} for the default",
            key.broker_name, key.default
        ));
    }
    let current = keeping_more(InForce::fixed(broker).topic_defaults());
    // A full disk must not prevent the start that deletes records.
    if current != recorded
        && let Err(failure) = replace_file(directory, FILE, &serde_json::json!(current).to_string())
    {
        notes.push(failure.message);
    }
    Ok(())
}

fn read(path: &Path) -> Result<Overrides, String> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Overrides::new()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_that_keeps_more_stays_in_force_until_its_key_is_set() {
        let path = std::env::temp_dir().join(format!("thalweg-omitted-{}", std::process::id()));
        fs::create_dir_all(&path).expect("a directory");

        for (given, expected, note_count) in [
            ("log.retention.hours=-1", "retention.ms=-1", 0),
            ("", "retention.ms=-1", 1),
            ("", "retention.ms=-1", 1),
            ("log.retention.minutes=1", "retention.ms=60000", 0),
            ("", "", 0),
            ("log.cleanup.policy=compact", "cleanup.policy=compact", 0),
            ("", "cleanup.policy=", 1),
            ("", "cleanup.policy=", 1),
            ("log.cleanup.policy=delete", "cleanup.policy=delete", 0),
            ("", "", 0),
        ] {
            let (mut broker, mut notes) = (BrokerConfig::default(), Vec::new());
            if let Some((key, value)) = given.split_once('=') {
                config_file::set(&mut broker, key, value).expect("it is valid");
            }

            let restored = restore(&path, &mut broker, &mut notes);

            assert_eq!(restored.map_err(|it| it.message), Ok(()));
            let defaults = InForce::fixed(&broker).topic_defaults();
            let shown = Vec::from_iter(defaults.iter().map(|it| format!("{}={}", it.0, it.1)));
            assert_eq!(shown.concat(), expected, "{given}");
            assert_eq!(notes.len(), note_count, "{given}");
        }
        fs::remove_dir_all(&path).expect("ours");
    }
}
