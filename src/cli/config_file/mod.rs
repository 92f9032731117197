//! The configuration file: `.toml` with our names, or Kafka's `.properties`; and the same from the
//! environment.
//!
//! Every mistake is told with file, line and column, and with the nearest name that is known.

pub mod environment;
mod properties;
mod providers;
mod text;
mod toml_file;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::admin::{BrokerConfig, BrokerKey, Named};

use super::Failure;
use super::byte_count::without_unit;
use providers::{Providers, is_about_providers};

/// A file that is none of ours may have a thousand unknown keys, each a line of prose.
const SHOWN_KEYS_MAX: usize = 100;
const SHOWN_LETTERS_MAX: usize = 60;

/// One setting of a file, and where its key stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub value: String,
    pub at: Position,
}

/// A place in a text, both counted from 1; the column in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// What is wrong with a text, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFileError {
    pub at: Position,
    pub message: String,
}

/// Where a file sets what: by Kafka's names, as `FILE:LINE:COLUMN`, or the variable's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPositions(BTreeMap<String, String>);

impl KeyPositions {
    /// Something else goes before the file.
    pub fn forget(&mut self, key: &str) {
        self.0.remove(&*kafkas(key));
    }

    /// True if the file or a variable sets this key, even one that has no meaning here.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// As `forget`, for all that was read after this.
    pub fn cover(&mut self, later: KeyPositions) {
        self.0.extend(later.0);
    }

    /// A failure that comes of one of these keys is told with the place of the first that the file
    /// sets: some values are wrong only beside others, or can not be read before all are there.
    pub fn tell<T>(&self, keys: &[&str], result: Result<T, Failure>) -> Result<T, Failure> {
        let position = keys.iter().find_map(|key| self.0.get(*key));
        result.map_err(|failure| match position {
            Some(position) => Failure::config(format!("{position}: {}", failure.message)),
            None => failure,
        })
    }
}

/// The name that Kafka has for a key, if it is known.
fn kafkas(key: &str) -> Cow<'_, str> {
    match BrokerKey::look_up(key) {
        Named::Key(known) => known.name.into(),
        Named::Listener(known) => known.name().into(),
        Named::WithoutMeaning | Named::Unknown => key.into(),
    }
}

/// What is done about keys that are unknown or given twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// As in Kafka: the unknown are ignored, and of two values the last counts. Both with a notice.
    Kafkas,
    /// The unknown are refused.
    Strict,
    /// Both are refused: a file with our names is for this broker only, so they are mistakes.
    Own,
}

/// Reads the file into `config`. Returns what the operator should know of it, a line each, and
/// where the keys stand. `is_strict`: unknown keys are refused in Kafka's format, too.
pub fn read(
    path: &Path,
    is_strict: bool,
    config: &mut BrokerConfig,
) -> Result<(Vec<String>, KeyPositions), Failure> {
    let name = path.display();
    let bytes = std::fs::read(path)
        .map_err(|error| Failure::config(format!("can not read --config {name}: {error}")))?;
    let extension = path.extension().and_then(|extension| extension.to_str());
    let extension = extension.map(str::to_ascii_lowercase);
    let (read, manner) = match extension.as_deref() {
        Some("toml") => (of_ours(&bytes), Manner::Own),
        Some("properties") if is_strict => (of_kafkas(&bytes), Manner::Strict),
        Some("properties") => (of_kafkas(&bytes), Manner::Kafkas),
        Some(_) | None => {
            return Err(Failure::config(format!(
                "--config {name}: its name must end with .toml (our names) or .properties \
                 (Kafka's)"
            )));
        }
    };
    let position = |Position { line, column }| format!("{name}:{line}:{column}");
    let told = |error: ConfigFileError| {
        Failure::config(format!("{}: {}", position(error.at), error.message))
    };
    let (entries, mut notes) = read.map_err(told)?;
    notes.extend(apply(&entries, manner, config).map_err(told)?);
    let notes = notes.into_iter();
    let notes = notes.map(|(at, message)| format!("{name}:{}: {message}", at.line));
    let positions = entries.iter();
    let positions = positions.map(|entry| (kafkas(&entry.key).into_owned(), position(entry.at)));
    Ok((notes.collect(), KeyPositions(positions.collect())))
}

/// What the operator should know, and of which place.
type Notes = Vec<(Position, String)>;

fn of_ours(bytes: &[u8]) -> Result<(Vec<Entry>, Notes), ConfigFileError> {
    let entries = toml_file::parse(text::utf_8(bytes)?)?;
    Ok((entries, Vec::new()))
}

fn of_kafkas(bytes: &[u8]) -> Result<(Vec<Entry>, Notes), ConfigFileError> {
    let text = text::utf_8_or_latin_1(bytes)?;
    let entries = properties::parse(&text.letters)?;
    // In comments it does not matter.
    let foreign = entries
        .iter()
        .filter(|entry| text.is_latin_1 && !entry.value.is_ascii());
    let notes = foreign.map(|entry| {
        let (key, value) = (visible(&entry.key), visible(&entry.value));
        let words = format!("this is not UTF-8, so Latin-1 is assumed, as in Java: {key}={value}");
        (entry.at, words)
    });
    let notes = notes.collect();
    Ok((entries, notes))
}

/// One setting given on the command line as `KEY=VALUE`.
pub fn set(config: &mut BrokerConfig, key: &str, value: &str) -> Result<Option<String>, String> {
    match BrokerKey::look_up(key) {
        Named::Key(known) => {
            let value = without_unit(known.name, value.trim());
            let value = value.map_err(|why| format!("{}: {why}", known.name))?;
            let set = config.set(known, &value);
            set.map_err(|error| error.to_string())?;
            Ok(note(key, known, &value))
        }
        Named::Listener(of) => {
            let set = config.set_for_listener(&of, value);
            set.map_err(|error| error.to_string())?;
            Ok(note(key, of.key, value))
        }
        Named::WithoutMeaning => Ok(Some(format!("{key} has no effect on this broker"))),
        Named::Unknown => Err(format!("unknown key {}", with_nearest(key))),
    }
}

/// What is said of a key that was set and does not act.
fn note(name: &str, key: &BrokerKey, value: &str) -> Option<String> {
    let is_idle = !key.acts && key.default != Some(value.trim());
    is_idle.then(|| format!("{name} has no effect here: {}", key.doc))
}

/// An unknown key, and the one that was perhaps meant.
fn with_nearest(key: &str) -> String {
    match BrokerKey::nearest(key) {
        Some(nearest) => format!("'{}'; did you mean '{nearest}'?", visible(key)),
        None => format!("'{}'", visible(key)),
    }
}

/// A key as it can be read: a line of prose taken for one may be long, and hold anything.
fn visible(key: &str) -> String {
    let mut letters = key.chars();
    let shown = letters.by_ref().take(SHOWN_LETTERS_MAX);
    let shown = shown.flat_map(|letter| match letter {
        '\'' | '"' | '\\' => letter.to_string().chars().collect::<Vec<_>>(),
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
    manner: Manner,
    config: &mut BrokerConfig,
) -> Result<Notes, ConfigFileError> {
    let providers = Providers::of(entries)?;
    let mut notes = Vec::new();
    let mut unknown = Vec::new();
    for (entry, earlier) in last_of_each(entries) {
        let told = |message: String| ConfigFileError {
            at: entry.at,
            message,
        };
        if let Some(earlier) = earlier {
            let message = format!(
                "{} is set in line {} too",
                visible(&entry.key),
                earlier.line
            );
            if manner == Manner::Own {
                return Err(told(message));
            }
            notes.push((entry.at, format!("{message}; the last counts")));
        }
        if is_about_providers(&entry.key) {
            continue;
        }
        if BrokerKey::look_up(&entry.key) == Named::Unknown {
            unknown.push(entry);
            continue;
        }
        let value = providers.resolve(&entry.value).map_err(told)?;
        let note = set(config, &entry.key, &value);
        let note = note.map_err(|message| told(message + hint(&value)))?;
        notes.extend(note.map(|message| (entry.at, message)));
    }
    let Some(first) = unknown.first() else {
        return Ok(notes);
    };
    let message = told_unknown(&unknown);
    if manner != Manner::Kafkas {
        return Err(ConfigFileError {
            at: first.at,
            message,
        });
    }
    notes.push((first.at, format!("ignored, as in Kafka: {message}")));
    Ok(notes)
}

/// What is easily overlooked in a value that is refused.
fn hint(value: &str) -> &'static str {
    if value.trim().is_empty() {
        "; it is empty: leave the key out for the default"
    } else if value.contains(" #") {
        "; a comment must have a line of its own"
    } else {
        ""
    }
}

/// The last entry of each key, under whichever of its names, with the place of the one before it.
fn last_of_each(entries: &[Entry]) -> impl Iterator<Item = (&Entry, Option<Position>)> {
    let mut last = BTreeMap::new();
    let before = entries.iter().enumerate().map(|(index, entry)| {
        let before = last.insert(kafkas(&entry.key), index);
        before.map(|before| entries[before].at)
    });
    let before: Vec<Option<Position>> = before.collect();
    let counts: BTreeSet<usize> = last.into_values().collect();
    counts
        .into_iter()
        .map(move |index| (&entries[index], before[index]))
}

/// Names all unknown keys at once, so that one start shows every mistake.
fn told_unknown(unknown: &[&Entry]) -> String {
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

/// The place of a byte of `text`.
fn position_in(text: &str, byte: usize) -> Position {
    let before = text.get(..byte).unwrap_or(text);
    let begin = before.rfind('\n').map_or(0, |at| at + 1);
    Position {
        line: before.matches('\n').count() + 1,
        column: before[begin..].chars().count() + 1,
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
