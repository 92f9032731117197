//! Reads the broker configuration from Thalweg's `.toml`, Kafka's `.properties`, or the
//! environment.
//!
//! Knows: the formats, config providers, the position of each key.
//! Must not know: how the keys depend on each other.
//! May use: `values`.
//!
//! Errors include the file, line and column, and suggest the closest known key.

pub(crate) mod bitnami;
pub mod environment;
pub(crate) mod image_security;
mod toml_file;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use thalweg_access::jaas::has_placeholder;
use thalweg_admin::declared_topics::{self, CREATE_TOPICS};
use thalweg_admin::protections::{misspelled, misspelled_for_listener, unsupported};
use thalweg_admin::tier_table::STORE_URL;
use thalweg_admin::{BrokerConfig, BrokerKey, Named};
use thalweg_base::failure::Failure;
use thalweg_client::properties::{self, position_in, text};
use thalweg_files::SETTINGS_BYTES_MAX;

use crate::values::byte_count::without_unit;
use providers::{Providers, is_provider_key};

pub use properties::{ConfigFileError, Entry, Position, entries_of_properties, providers};

/// Maximum number of unknown keys listed. In an unrelated text file, every line is an unknown key.
const SHOWN_KEYS_MAX: usize = 100;
const SHOWN_CHARS_MAX: usize = 60;

/// Kafka 3's limit for both directions, and the keys that have replaced it (KIP-937).
const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = [
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
];

/// The origin of each key, by its Kafka name: `FILE:LINE:COLUMN` or an environment variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPositions(BTreeMap<String, String>);

impl KeyPositions {
    /// Removes the position of a key that a flag has overridden.
    pub fn forget(&mut self, key: &str) {
        self.0.remove(&*canonical_name(key));
    }

    /// True if the file or a variable sets this key, even one that has no meaning here.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Merges in the positions of a source with higher precedence.
    pub fn cover(&mut self, later: KeyPositions) {
        self.0.extend(later.0);
    }

    /// Prefixes an error with the position of the first of `keys` that has one. Used for checks
    /// that can run only after all keys are read.
    pub fn annotate<T>(&self, keys: &[&str], result: Result<T, Failure>) -> Result<T, Failure> {
        let position = keys.iter().find_map(|key| self.0.get(*key));
        result.map_err(|failure| match position {
            Some(position) => Failure::config(format!("{position}: {}", failure.message)),
            None => failure,
        })
    }
}

/// Returns the Kafka name of `key`, or `key` itself if it is unknown.
fn canonical_name(key: &str) -> Cow<'_, str> {
    match BrokerKey::look_up(key) {
        Named::Key(found) => found.name.into(),
        Named::Listener(found) => found.name().into(),
        Named::Security(found) => found.name().into(),
        Named::WithoutMeaning | Named::Unknown => key.into(),
    }
}

/// The policy for unknown and duplicate keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPolicy {
    /// As in Kafka: ignore unknown keys, and use the last of duplicates. Both are logged. A near
    /// miss of a key that protects is rejected.
    Kafkas,
    /// Reject unknown keys.
    Strict,
    /// Reject unknown and duplicate keys. Used for TOML files, which only Thalweg reads.
    Toml,
}

/// Reads the file into `config`, and returns warnings and the keys' positions. With `is_strict`,
/// unknown keys in a properties file are rejected too.
pub fn read(
    path: &Path,
    is_strict: bool,
    config: &mut BrokerConfig,
) -> Result<(Vec<String>, KeyPositions), Failure> {
    let name = path.display();
    let bytes = thalweg_files::read_bytes(path, SETTINGS_BYTES_MAX)
        .map_err(|error| Failure::config(format!("cannot read --config {error}")))?;
    let extension = path.extension().and_then(|extension| extension.to_str());
    let extension = extension.map(str::to_ascii_lowercase);
    let (read, policy) = match extension.as_deref() {
        Some("toml") => (read_toml(&bytes), KeyPolicy::Toml),
        Some("properties") if is_strict => (read_properties(&bytes), KeyPolicy::Strict),
        Some("properties") => (read_properties(&bytes), KeyPolicy::Kafkas),
        Some(_) | None => {
            return Err(Failure::config(format!(
                "--config {name}: its name must end with .toml (Thalweg's format) or .properties \
                 (Kafka's)"
            )));
        }
    };
    let position = |Position { line, column }| format!("{name}:{line}:{column}");
    let to_failure = |error: ConfigFileError| {
        Failure::config(format!("{}: {}", position(error.at), error.message))
    };
    let (entries, mut notes) = read.map_err(to_failure)?;
    notes.extend(apply(&entries, policy, config).map_err(to_failure)?);
    let notes = notes.into_iter();
    let notes = notes.map(|(at, message)| format!("{name}:{}: {message}", at.line));
    let positions = entries.iter();
    let positions =
        positions.map(|entry| (canonical_name(&entry.key).into_owned(), position(entry.at)));
    Ok((notes.collect(), KeyPositions(positions.collect())))
}

/// Warnings for the operator, each with its position.
type Notes = Vec<(Position, String)>;

fn read_toml(bytes: &[u8]) -> Result<(Vec<Entry>, Notes), ConfigFileError> {
    let entries = toml_file::parse(&text::unicode(bytes)?)?;
    Ok((entries, Vec::new()))
}

fn read_properties(bytes: &[u8]) -> Result<(Vec<Entry>, Notes), ConfigFileError> {
    let text = text::unicode_or_latin_1(bytes)?;
    let entries = parse_properties(&text.content)?;
    // Warn only about values: the encoding of comments does not matter.
    let foreign = entries
        .iter()
        .filter(|entry| text.is_latin_1 && !entry.value.is_ascii());
    let notes = foreign.map(|entry| {
        let message = "this is not UTF-8, so Latin-1 is assumed, as in Java";
        if may_be_secret(&entry.key) {
            return (entry.at, message.to_owned());
        }
        let (key, value) = (visible(&entry.key), visible(&entry.value));
        (entry.at, format!("{message}: {key}={value}"))
    });
    let notes = notes.collect();
    Ok((entries, notes))
}

fn parse_properties(text: &str) -> Result<Vec<Entry>, ConfigFileError> {
    properties::parse(text, may_be_secret)
}

/// Returns whether messages must omit the value of `key`. Ignored and unknown keys count too: they
/// include ZooKeeper's passwords, and misspelled security keys.
fn may_be_secret(key: &str) -> bool {
    match BrokerKey::look_up(key) {
        // A URL with credentials is refused only later.
        Named::Key(found) => found.name == STORE_URL,
        Named::Listener(_) => false,
        Named::Security(found) => found.is_secret(),
        Named::WithoutMeaning | Named::Unknown => true,
    }
}

/// Renames the unknown keys that directly follow a secret, because messages quote unknown keys. If
/// a private key or a JAAS value lacks the backslash at a line's end, its lines parse as keys.
fn hide_broken_secrets(entries: &[Entry]) -> Vec<Entry> {
    let mut entries = entries.to_vec();
    let mut follows_secret = false;
    for entry in &mut entries {
        follows_secret = match BrokerKey::look_up(&entry.key) {
            Named::Security(found) => found.is_secret(),
            Named::Unknown if follows_secret && !is_provider_key(&entry.key) => {
                if BrokerKey::nearest(&entry.key).is_none() {
                    entry.key = format!("[line {}, which may continue a secret]", entry.at.line);
                }
                true
            }
            _ => false,
        };
    }
    entries
}

/// Sets one config key. Returns a warning if the key has no effect.
pub fn set(config: &mut BrokerConfig, key: &str, value: &str) -> Result<Option<String>, String> {
    match BrokerKey::look_up(key) {
        Named::Key(found) => {
            let value = match found.name {
                CREATE_TOPICS => topics_without_units(value),
                name => without_unit(name, value.trim()),
            };
            let value = value.map_err(|why| format!("{}: {why}", found.name))?;
            let set = config.set(found, &value);
            set.map_err(|error| error.to_string())?;
            Ok(note(key, found, &value))
        }
        Named::Listener(of) => {
            let set = config.set_for_listener(&of, value);
            set.map_err(|error| error.to_string())?;
            Ok(note(key, of.key, value))
        }
        Named::Security(found) => {
            let value = match found.is_secret() {
                true => value.to_owned(),
                false => without_unit(found.key, value.trim())?,
            };
            config.security.set(&found, &value).map(|()| None)
        }
        Named::WithoutMeaning => set_without_meaning(config, key, value),
        Named::Unknown => Err(format!("unknown key {}", with_nearest(key))),
    }
}

/// Handles one of Kafka's keys that this broker lacks. Only one that protects nothing is ignored.
fn set_without_meaning(
    config: &mut BrokerConfig,
    key: &str,
    value: &str,
) -> Result<Option<String>, String> {
    if let Some(why) = unsupported(key, value) {
        return Err(format!("{key} is not possible: {why}"));
    }
    if let Some(meant) = misspelled_for_listener(key, value) {
        return Err(near_miss(key, &format!("listener.name.NAME.{meant}")));
    }
    if key == TIMESTAMP_DIFFERENCE && value.trim().parse().is_ok_and(|it: i64| it < i64::MAX) {
        for limit in TIMESTAMP_LIMITS {
            if !config.has(limit) {
                set(config, limit, value)?;
            }
        }
        return Ok(None);
    }
    Ok(Some(format!("{key} has no effect on this broker")))
}

/// Returns the key that the unknown `key` misspells, if that protects and `config` lacks it.
fn dropped_protection(config: &BrokerConfig, key: &str, value: &str) -> Option<String> {
    misspelled(key, value).filter(|meant| !config.has(meant))
}

fn near_miss(written: &str, meant: &str) -> String {
    // A key that is only renamed could turn 30 days into 30 ms.
    let unit = match meant.rsplit('.').next() {
        Some("ms") => ". That key counts milliseconds, so convert the value",
        Some("minutes") => ". That key counts minutes, so convert the value",
        Some("hours") => ". That key counts hours, so convert the value",
        _ => "",
    };
    format!(
        "unknown key '{}', without which the broker may protect less; write '{meant}', or remove \
         it{unit}",
        visible(written)
    )
}

/// Validates `create.topics`, and returns it on one line, with plain numbers in its topic configs.
fn topics_without_units(value: &str) -> Result<String, String> {
    let topics = declared_topics::parse_with(value, without_unit)?;
    Ok(Vec::from_iter(topics.iter().map(ToString::to_string)).join(","))
}

/// Refuses a placeholder in a `sasl.jaas.config` from a flag or a variable. No config provider
/// resolves it there, so its text would become a password.
pub(crate) fn check_resolved(key: &str, value: &str) -> Result<(), String> {
    if canonical_name(key).ends_with("sasl.jaas.config") && has_placeholder(value) {
        let why = "only a configuration file may use config providers; write the value itself";
        return Err(format!("sasl.jaas.config has a ${{...}}, but {why}"));
    }
    Ok(())
}

/// Returns a warning if a key without effect is set to a non-default value.
fn note(name: &str, key: &BrokerKey, value: &str) -> Option<String> {
    let is_idle = !key.acts && key.default != Some(value.trim());
    is_idle.then(|| format!("{name} has no effect here: {}", key.doc))
}

/// Formats an unknown key with a suggestion of the closest known key.
fn with_nearest(key: &str) -> String {
    match BrokerKey::nearest(key) {
        Some(nearest) => format!("'{}'; did you mean '{nearest}'?", visible(key)),
        None => format!("'{}'", visible(key)),
    }
}

/// Escapes and truncates a key for display, since any line of text can parse as a key.
fn visible(key: &str) -> String {
    let mut letters = key.chars();
    let shown = letters.by_ref().take(SHOWN_CHARS_MAX);
    let shown = shown.flat_map(|letter| match letter {
        '\'' | '"' | '\\' => vec![letter],
        _ => letter.escape_debug().collect(),
    });
    let mut shown: String = shown.collect();
    if letters.next().is_some() {
        shown.push_str("...");
    }
    shown
}

fn apply(
    entries: &[Entry],
    policy: KeyPolicy,
    config: &mut BrokerConfig,
) -> Result<Notes, ConfigFileError> {
    let entries = &hide_broken_secrets(entries);
    let providers = Providers::of(entries)?;
    let mut notes = Vec::new();
    let mut unknown = Vec::new();
    for (entry, earlier) in last_of_each(entries) {
        let to_error = |message: String| entry.at.error(message);
        if let Some(earlier) = earlier {
            let message = format!(
                "{} is set in line {} too",
                visible(&entry.key),
                earlier.line
            );
            if policy == KeyPolicy::Toml {
                return Err(to_error(message));
            }
            notes.push((entry.at, format!("{message}; the last value is used")));
        }
        if is_provider_key(&entry.key) {
            continue;
        }
        if BrokerKey::look_up(&entry.key) == Named::Unknown {
            unknown.push(entry);
            continue;
        }
        if may_be_secret(&entry.key) {
            providers.check_declared(&entry.value).map_err(to_error)?;
        }
        let value = resolve(entry, &providers).map_err(to_error)?;
        let note = set(config, &entry.key, &value);
        let note = note.map_err(|message| to_error(message + hint(&value)))?;
        notes.extend(note.map(|message| (entry.at, message)));
    }
    let Some(first) = unknown.first() else {
        return Ok(notes);
    };
    let message = unknown_keys_message(&unknown);
    if policy != KeyPolicy::Kafkas {
        return Err(first.at.error(message));
    }
    for entry in &unknown {
        if let Some(meant) = dropped_protection(config, &entry.key, &entry.value) {
            return Err(entry.at.error(near_miss(&entry.key, &meant)));
        }
    }
    notes.push((first.at, format!("ignored, as in Kafka: {message}")));
    Ok(notes)
}

/// Replaces the placeholders of an entry. In a mapping rule, `${NAME}` without a colon is not one,
/// but a group of the pattern.
fn resolve(entry: &Entry, providers: &Providers) -> Result<String, String> {
    let is_group = |rest: &str| rest.split('}').next().is_some_and(|it| !it.contains(':'));
    let is_rule = canonical_name(&entry.key).ends_with("ssl.principal.mapping.rules");
    if is_rule && entry.value.split("${").skip(1).all(is_group) {
        return Ok(entry.value.clone());
    }
    providers.resolve(&entry.value)
}

/// Returns a hint about common causes of an invalid value, or an empty string.
fn hint(value: &str) -> &'static str {
    if value.trim().is_empty() {
        "; it is empty: leave the key out for the default"
    } else if value.contains(" #") {
        "; a comment must have a line of its own"
    } else {
        ""
    }
}

/// Returns the last entry of each key, aliases included, with the previous entry's position.
fn last_of_each(entries: &[Entry]) -> impl Iterator<Item = (&Entry, Option<Position>)> {
    let mut last = BTreeMap::new();
    let before = entries.iter().enumerate().map(|(index, entry)| {
        let before = last.insert(canonical_name(&entry.key), index);
        before.map(|before| entries[before].at)
    });
    let before: Vec<Option<Position>> = before.collect();
    let counts: BTreeSet<usize> = last.into_values().collect();
    counts
        .into_iter()
        .map(move |index| (&entries[index], before[index]))
}

/// Formats all unknown keys in one message, so that a single startup reports them all.
fn unknown_keys_message(unknown: &[&Entry]) -> String {
    if let [one] = unknown {
        return format!("unknown key {}", with_nearest(&one.key));
    }
    let shown = unknown.iter().take(SHOWN_KEYS_MAX).map(|entry| {
        let (key, line) = (visible(&entry.key), entry.at.line);
        match BrokerKey::nearest(&entry.key) {
            Some(nearest) => format!("'{key}' in line {line} (is it '{nearest}'?)"),
            None => format!("'{key}' in line {line}"),
        }
    });
    let mut shown: Vec<String> = shown.collect();
    if unknown.len() > SHOWN_KEYS_MAX {
        shown.push(format!("and {} more", unknown.len() - SHOWN_KEYS_MAX));
    }
    format!("unknown keys: {}", shown.join(", "))
}

#[cfg(test)]
mod tests;
