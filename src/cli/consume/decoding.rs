//! `--schema-registry URL`, `--value-format FORMAT` and their relatives: decodes keys and values.
//!
//! The flags are added when the command line is parsed, so the public `Consume` has no fields for
//! them.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches};

use crate::command_config::CommandConfig;
use crate::{Failure, hint, paths};
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_schema::{
    Choice, Chosen, DecodeError, Decoded, Decoder, EXCEEDS_LIMIT, FORMAT_NAMES, Frame, Part,
    RecordLimits, guess_otlp,
};
use thalweg_server::http::schema_registry::{self, BEARER_SOURCE, BEARER_TOKEN, USER_INFO};
use thalweg_wire::batch::Record;

const REGISTRY: &str = "schema-registry";
const COMMIT_UNDECODED: &str = "commit-undecoded";
/// The flags for the format, the schema files and the message, indexed by `Part`.
const FORMAT_FLAGS: [[&str; 3]; 2] = [
    ["key-format", "key-schema", "key-message"],
    ["value-format", "value-schema", "value-message"],
];
/// The number of different reasons that are written to standard error.
const WARNINGS_MAX: usize = 100;

/// A key or value as JSON, or why it is not decoded. `None` if it has no format.
pub type Outcome = Option<Result<Decoded, String>>;

/// The flags of a command line. The default is that of a command that reads no records.
#[derive(Debug, Default)]
pub struct Flags {
    topic: Option<String>,
    registry: Option<String>,
    /// Whether the registry only serves a warning, so that the command works without it.
    is_registry_optional: bool,
    /// The choices without their files, and the paths of those.
    choices: [(Choice, Vec<PathBuf>); 2],
    stops_at_undecoded: bool,
}

/// Decodes keys and values. The default decodes nothing.
#[derive(Default)]
pub struct Decoding {
    decoder: Option<Decoder>,
    chosen: [Option<Chosen>; 2],
    /// Whether a record that is not decoded ends the command, because a group would commit it.
    stops_at_undecoded: bool,
    has_seen_value: bool,
    warnings: HashSet<String>,
}

pub fn add_flags(command: clap::Command) -> clap::Command {
    let flag = |name: &'static str, value| Arg::new(name).long(name).value_name(value);
    let registry = flag(REGISTRY, "URL").alias("schema-registry-url");
    let help = "Print Avro, Protobuf and JSON Schema records as JSON, with this registry's schemas";
    let mut flags = vec![registry.clone().help(help)];
    for (part, [format, schema, message]) in ["keys", "values"].into_iter().zip(FORMAT_FLAGS) {
        let files = flag(schema, "FILE")
            .action(ArgAction::Append)
            .value_parser(paths::expand);
        flags.extend([
            flag(format, "FORMAT").help(format!("Decode {part} as {FORMAT_NAMES}")),
            files.help(format!(
                "Decode {part} with this .proto or .avsc file; repeat it for each import"
            )),
            flag(message, "NAME").help(format!("The name of the Protobuf message of {part}")),
        ]);
    }
    let commit = Arg::new(COMMIT_UNDECODED)
        .long(COMMIT_UNDECODED)
        .action(ArgAction::SetTrue);
    flags.push(commit.help("With --group, go on after a record that does not match its format"));
    let warning = "Warn if this registry has a schema for the topic";
    command
        .mut_subcommand("consume", |consume| consume.args(flags))
        .mut_subcommand("produce", |produce| produce.arg(registry.help(warning)))
}

impl Flags {
    pub fn of(matches: &ArgMatches) -> Self {
        let Some((name @ ("consume" | "produce"), matches)) = matches.subcommand() else {
            return Self::default();
        };
        let text = |flag| matches.get_one::<String>(flag).cloned();
        let mut flags = Self {
            topic: text("topic"),
            registry: text(REGISTRY),
            is_registry_optional: name == "produce",
            ..Self::default()
        };
        if name == "consume" {
            flags.stops_at_undecoded =
                text("group").is_some() && !matches.get_flag(COMMIT_UNDECODED);
            flags.choices = FORMAT_FLAGS.map(|[format, schema, message]| {
                let choice = Choice {
                    format: text(format).unwrap_or_default(),
                    message: text(message).unwrap_or_default(),
                    files: Vec::new(),
                };
                let paths = matches.get_many::<PathBuf>(schema).into_iter().flatten();
                (choice, paths.cloned().collect())
            });
        }
        flags
    }
}

impl Decoding {
    /// Takes the registry's settings from the client properties too, by Confluent's names.
    pub(crate) fn new(flags: Flags, config: &CommandConfig) -> Result<Self, Failure> {
        let Some(topic) = &flags.topic else {
            return Ok(Self::default());
        };
        let setting = |key: &str| {
            let prefixed = config.property(&format!("schema.registry.{key}"));
            // The `ssl.*` keys without the prefix are for the brokers.
            let is_login = [USER_INFO, BEARER_TOKEN, BEARER_SOURCE].contains(&key);
            prefixed.or_else(|| config.property(key).filter(|_| is_login))
        };
        let (url, source) = match flags.registry {
            Some(url) => (Some(url), "--schema-registry"),
            None => (
                setting("url").filter(|it| !it.is_empty()),
                "schema.registry.url",
            ),
        };
        let registry = url
            .map(|url| schema_registry::open(&url, &setting))
            .transpose();
        let registry = match registry {
            Err(why) if flags.is_registry_optional => {
                eprintln!("thalweg: the topic's schema is not checked: {source}: {why}");
                None
            }
            opened => opened.map_err(|why| Failure::config(format!("{source}: {why}")))?,
        };
        let mut decoding = Self {
            decoder: registry.map(|it| Decoder::unlimited(it, topic)),
            stops_at_undecoded: flags.stops_at_undecoded,
            ..Self::default()
        };
        for (part, (mut choice, paths)) in [Part::Key, Part::Value].into_iter().zip(flags.choices) {
            choice.files = paths
                .iter()
                .map(|it| read_schema(it))
                .collect::<Result<_, _>>()?;
            let chosen = choice.prepare(decoding.decoder.as_mut());
            let chosen = chosen.map(|it| it.map(|it| it.with_limits(RecordLimits::COMMAND)));
            decoding.chosen[part as usize] = chosen.map_err(|error| {
                let message = format!("the format of {}s: {error}", part.name());
                match error {
                    DecodeError::Invalid(_) => Failure::config(message),
                    _ => Failure::unavailable(message),
                }
            })?;
        }
        Ok(decoding)
    }

    /// Decodes a part of a record, and says once for each reason why it does not.
    ///
    /// # Errors
    /// The registry is unavailable, or a group would commit a record that is not decoded. The
    /// record may be good, and the registry or the chosen format wrong.
    pub fn decode(
        &mut self,
        part: Part,
        partition: i32,
        record: &Record,
    ) -> Result<Outcome, Failure> {
        let data = match part {
            Part::Key => &record.key,
            Part::Value => &record.value,
        };
        let Some(data) = data else {
            return Ok(None);
        };
        let frame = Frame::find(part, data, &record.headers);
        let (chosen, decoder) = (&self.chosen[part as usize], self.decoder.as_mut());
        let decoded = match (chosen, decoder, frame) {
            (Some(chosen), decoder, _) => chosen.decode(data, frame, decoder).transpose(),
            (None, Some(decoder), Some(frame)) => Some(decoder.decode(frame)),
            (None, Some(_), None) => Frame::foreign(data).map(DecodeError::Invalid).map(Err),
            (None, None, _) => None,
        };
        let outcome = match decoded {
            Some(Err(DecodeError::Unavailable(why))) => return Err(Failure::unavailable(why)),
            Some(Err(error)) if part == Part::Key && !self.keys_have_format()? => {
                return Ok((error != DecodeError::Deferred).then(|| Err(error.to_string())));
            }
            Some(Err(DecodeError::Deferred)) => Some(Err("it looks like an integer".to_owned())),
            // JSON that was cut is not valid, so the record is printed as it is stored.
            Some(Ok(decoded)) if decoded.is_cut => Some(Err(RecordLimits::COMMAND.exceeded())),
            other => other.map(|it| it.map_err(|error| error.to_string())),
        };
        match &outcome {
            Some(Err(why)) => self.on_undecoded(part, partition, record.offset, why)?,
            None if part == Part::Value => self.suggest_format(data),
            _ => {}
        }
        Ok(outcome)
    }

    /// Returns whether keys are meant to be decoded. Hashes and integers may only look framed.
    fn keys_have_format(&mut self) -> Result<bool, Failure> {
        match (&self.chosen[Part::Key as usize], &mut self.decoder) {
            (None, Some(decoder)) => decoder
                .keys_have_schemas()
                .map_err(|error| Failure::unavailable(error.to_string())),
            (chosen, _) => Ok(chosen.is_some()),
        }
    }

    fn on_undecoded(
        &mut self,
        part: Part,
        partition: i32,
        offset: i64,
        why: &str,
    ) -> Result<(), Failure> {
        let key = if part == Part::Key { "the key at " } else { "" };
        let message =
            format!("{key}offset {offset} of partition {partition} is not decoded: {why}");
        if self.stops_at_undecoded {
            let advice = match why.starts_with(EXCEEDS_LIMIT) {
                true => "Go on",
                false => "Check the registry and the format, or go on",
            };
            return Err(Failure::unavailable(format!(
                "{message}; it is not committed. {advice} with --{COMMIT_UNDECODED}"
            )));
        }
        if self.warnings.len() < WARNINGS_MAX && self.warnings.insert(why.to_owned()) {
            eprintln!("thalweg: {message}");
        }
        Ok(())
    }

    /// Names the flag for the format of the first value, if that looks like OTLP.
    fn suggest_format(&mut self, value: &[u8]) {
        let is_first = !std::mem::replace(&mut self.has_seen_value, true);
        let is_open = is_first && self.chosen[Part::Value as usize].is_none();
        if let Some(guess) = is_open.then(|| guess_otlp(value)).flatten() {
            hint(&format!(
                "This looks like OTLP: add --value-format {}.",
                guess.format
            ));
        }
    }

    /// Warns if the topic has a schema for values, or for keys if the records have any.
    pub fn warn_about_text(&mut self, has_keys: bool) {
        let mut parts = [Part::Value]
            .into_iter()
            .chain(has_keys.then_some(Part::Key));
        if let Some(warning) = parts.find_map(|it| self.decoder.as_mut()?.warning_about_text(it)) {
            eprintln!("thalweg: {warning}");
        }
    }
}

/// Reads a schema. Like `protoc`, it accepts comments that are not UTF-8.
fn read_schema(path: &Path) -> Result<String, Failure> {
    let text = thalweg_files::read_text_or_latin_1(path, SETTINGS_BYTES_MAX);
    text.map_err(|error| Failure::config(format!("cannot read {error}")))
}
