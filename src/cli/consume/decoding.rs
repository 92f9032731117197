//! `--schema-registry URL`: decodes Avro, Protobuf and JSON Schema records.
//!
//! The flag is added when the command line is parsed, so the public `Consume` has no field for it.

use std::collections::HashSet;

use clap::{Arg, ArgMatches};

use crate::Failure;
use crate::command_config::CommandConfig;
use thalweg_schema::{DECODED_BYTES_MAX, DecodeError, Decoder, Frame, Part};
use thalweg_server::http::schema_registry::{self, USER_INFO};
use thalweg_wire::batch::Record;

const FLAG: &str = "schema-registry";
/// The number of different reasons that are written to standard error.
const WARNINGS_MAX: usize = 100;

/// The JSON text of a key or value, or why there is none. `None` if it names no schema.
pub type Outcome = Option<Result<String, String>>;

/// Decodes keys and values. The default has no registry, and decodes nothing.
#[derive(Default)]
pub struct Decoding {
    decoder: Option<Decoder>,
    warnings: HashSet<String>,
}

pub fn add_flag(command: clap::Command) -> clap::Command {
    let flag = Arg::new(FLAG)
        .long(FLAG)
        .value_name("URL")
        .alias("schema-registry-url");
    let help = "Print Avro, Protobuf and JSON Schema records as JSON, with this registry's schemas";
    command.mut_subcommand("consume", |consume| consume.arg(flag.help(help)))
}

pub fn url_of(matches: &ArgMatches) -> Option<String> {
    matches
        .subcommand_matches("consume")?
        .get_one(FLAG)
        .cloned()
}

impl Decoding {
    /// Takes the login and the TLS settings from the client properties, by Confluent's names.
    pub(crate) fn new(url: Option<&str>, config: &CommandConfig) -> Result<Self, Failure> {
        let setting = |key: &str| {
            let prefixed = config.property(&format!("schema.registry.{key}"));
            // The `ssl.*` keys without the prefix are for the brokers.
            prefixed.or_else(|| config.property(key).filter(|_| key == USER_INFO))
        };
        let registry = url
            .map(|url| schema_registry::open(url, &setting))
            .transpose();
        let registry = registry.map_err(|why| Failure::config(format!("--{FLAG}: {why}")))?;
        Ok(Self {
            decoder: registry.map(Decoder::unlimited),
            warnings: HashSet::new(),
        })
    }

    /// Decodes a part of a record.
    ///
    /// # Errors
    /// The registry is unavailable. Going on would print, and commit, good records undecoded.
    pub fn decode(&mut self, part: Part, record: &Record) -> Result<Outcome, Failure> {
        let data = match part {
            Part::Key => &record.key,
            Part::Value => &record.value,
        };
        let (Some(decoder), Some(data)) = (&mut self.decoder, data) else {
            return Ok(None);
        };
        let Some(frame) = Frame::find(part, data, &record.headers) else {
            return Ok(None);
        };
        Ok(Some(match decoder.decode(frame) {
            Ok(it) if it.is_cut => Err(format!("its JSON exceeds {} MiB", DECODED_BYTES_MAX >> 20)),
            Ok(it) => Ok(it.text),
            Err(DecodeError::Unavailable(why)) => return Err(Failure::unavailable(why)),
            Err(error) => Err(error.to_string()),
        }))
    }

    /// Says why a value is printed as it is, once for each reason.
    pub fn warn(&mut self, partition: i32, record: &Record, why: &str) {
        if self.warnings.len() < WARNINGS_MAX && self.warnings.insert(why.to_owned()) {
            let offset = record.offset;
            eprintln!("thalweg: offset {offset} of partition {partition} is not decoded: {why}");
        }
    }
}
