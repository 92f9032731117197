//! The formats that a user can choose for the keys or the values of a topic.

use std::sync::Arc;

use thalweg_base::Quoted;
use uuid::Uuid;

use crate::error::{DataError, DecodeError};
use crate::files;
use crate::frame::{Frame, Part};
use crate::input::Input;
use crate::limits::RecordLimits;
use crate::output::Output;
use crate::protobuf::otlp::{self, SIGNALS, Signal};
use crate::protobuf::{self, Types, raw};
use crate::registry::Decoder;
use crate::schema::{Decoded, Schema};

pub const FORMAT_NAMES: &str = "auto, text, otlp_metrics, otlp_logs, otlp_traces, protobuf_raw, \
    subject:NAME, int16, int32, int64, float, double or uuid";

/// What Kafka's serializers of numbers and UUIDs write: each format with its Java type.
const PRIMITIVES: [(&str, &str, Write); 6] = [
    ("int16", "short", |it, out| {
        out.scalar(i16::from_be_bytes(whole(it)?))
    }),
    ("int32", "integer", |it, out| {
        out.scalar(i32::from_be_bytes(whole(it)?))
    }),
    ("int64", "long", |it, out| {
        out.scalar(i64::from_be_bytes(whole(it)?))
    }),
    ("float", "float", |it, out| {
        out.float(f32::from_be_bytes(whole(it)?))
    }),
    ("double", "double", |it, out| {
        out.float(f64::from_be_bytes(whole(it)?))
    }),
    ("uuid", "uuid", |it, out| out.scalar(uuid(it)?)),
];

type Write = fn(&[u8], &mut Output) -> Result<(), DataError>;

/// A format as the user states it. The default leaves the choice to the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// One of `FORMAT_NAMES`, or empty.
    pub format: String,
    /// The texts of `.avsc` or `.proto` files, in any order.
    pub files: Vec<String>,
    /// The name of the Protobuf message in the files or the subject, or empty.
    pub message: String,
}

/// A format that is ready to decode.
pub struct Chosen {
    kind: Kind,
    /// The subject, if one is chosen. Its latest schema is only for data that names no other.
    subject: Option<Arc<str>>,
    limits: RecordLimits,
}

enum Kind {
    Text,
    Primitive(&'static str, Write),
    Otlp(&'static Signal),
    RawProtobuf,
    /// An Avro or JSON schema, or a Protobuf schema with the index of a message, if one is clear.
    Schema(Arc<Schema>, Option<usize>),
}

impl Choice {
    /// Parses the files, or looks up the subject. Returns `None` if nothing is chosen.
    ///
    /// # Errors
    /// `Invalid` says what is wrong with the choice, and `Unavailable` with the registry.
    pub fn prepare(&self, decoder: Option<&mut Decoder>) -> Result<Option<Chosen>, DecodeError> {
        let invalid = |why: &str| Err(DecodeError::Invalid(why.to_owned()));
        let name = self.format.trim().to_ascii_lowercase().replace('-', "_");
        let is_auto = matches!(name.as_str(), "" | "auto");
        let subject = self.format.trim().strip_prefix("subject:").map(str::trim);
        let chosen = |kind| Chosen {
            kind,
            subject: subject.map(Arc::from),
            limits: RecordLimits::default(),
        };
        let schema = match (subject, decoder) {
            _ if !self.files.is_empty() && !is_auto => {
                return invalid("choose either a format or a schema file");
            }
            _ if !self.files.is_empty() => Arc::new(files::parse(&self.files).map_err(unusable)?),
            (Some(subject), Some(decoder)) => decoder.latest(subject)?,
            (Some(_), None) => return invalid("a subject needs the URL of a schema registry"),
            _ if !self.message.is_empty() => {
                return invalid("a message needs a .proto file or a subject");
            }
            _ if is_auto => return Ok(None),
            _ => return built_in(&name).map(|it| Some(chosen(it))),
        };
        let message = Some(self.message.trim()).filter(|it| !it.is_empty());
        let message = match (&*schema, message) {
            // Framed records name their messages themselves.
            (Schema::Protobuf(types), None) if subject.is_some() => types.find(None).ok(),
            (Schema::Protobuf(types), _) => Some(types.find(message).map_err(unusable)?),
            (_, None) => None,
            (_, Some(_)) => return invalid("only a Protobuf schema has messages"),
        };
        Ok(Some(chosen(Kind::Schema(schema, message))))
    }
}

impl Chosen {
    #[must_use]
    pub fn with_limits(self, limits: RecordLimits) -> Self {
        Self { limits, ..self }
    }

    /// Decodes a key or value, whose framing is `frame`. With a subject, the id in the framing
    /// selects the schema, because versions may differ in the order of their fields. Returns `None`
    /// for `text`.
    ///
    /// # Errors
    /// Why the data does not have this format, or why the registry has not answered.
    pub fn decode(
        &self,
        data: &[u8],
        frame: Option<Frame<'_>>,
        decoder: Option<&mut Decoder>,
    ) -> Result<Option<Decoded>, DecodeError> {
        let limits = self.limits;
        let (what, decoded) = match &self.kind {
            Kind::Text => return Ok(None),
            Kind::Primitive(name, write) => (
                *name,
                Decoded::written(name, limits, |out| write(data, out)),
            ),
            Kind::Otlp(signal) => {
                let write = |out: &mut _| write_otlp(signal, message_bytes(data)?, out);
                (
                    signal.format,
                    Decoded::written(signal.format, limits, write),
                )
            }
            Kind::RawProtobuf => {
                let write = |out: &mut _| raw::decode(message_bytes(data)?, out);
                let decoded = Decoded::written("protobuf_raw", limits, write);
                (
                    "Protobuf",
                    decoded.map(|it| Decoded {
                        is_guess: true,
                        ..it
                    }),
                )
            }
            Kind::Schema(schema, message) => {
                if let (Some(subject), Some(frame), Some(decoder)) = (&self.subject, frame, decoder)
                {
                    let by_id = decoder.decode_in(subject.clone(), frame);
                    return by_id
                        .or_else(|error| self.unframed(frame, data, error))
                        .map(Some);
                }
                let decoded = match &**schema {
                    Schema::Protobuf(types) => decode_message(types, *message, data, frame, limits),
                    _ => decode_with(schema, data, limits),
                };
                ("the schema", decoded)
            }
        };
        decoded.map(Some).map_err(|it| it.explain(what, limits))
    }

    /// Decodes Avro that only looks framed, because its first fields are zero.
    fn unframed(
        &self,
        frame: Frame<'_>,
        data: &[u8],
        error: DecodeError,
    ) -> Result<Decoded, DecodeError> {
        let may_be_unframed = frame.indexes.is_none() && matches!(error, DecodeError::Invalid(_));
        match &self.kind {
            Kind::Schema(schema, _) if may_be_unframed && matches!(**schema, Schema::Avro(_)) => {
                schema.decode(None, data, self.limits).or(Err(error))
            }
            _ => Err(error),
        }
    }
}

/// Decodes `data` if it is OTLP with at least one item, and has no other field.
pub fn guess_otlp(data: &[u8]) -> Option<Decoded> {
    // The tag of the list of resources, and then of any field of one: the Collector writes fields
    // in reverse order.
    let mut input = Input(data.strip_prefix(&[0x0a])?);
    input.varint().ok()?;
    matches!(input.0, [0x0a | 0x12 | 0x1a, ..]).then_some(())?;
    SIGNALS.iter().find_map(|signal| {
        let decoded = Decoded::written(signal.format, RecordLimits::default(), |out| {
            let result = write_otlp(signal, data, out);
            match out.has_unknown_fields {
                true => Err(DataError::Trailing),
                false => result,
            }
        });
        let decoded = decoded.ok().filter(|it| it.text.contains(signal.items))?;
        Some(Decoded {
            is_guess: true,
            ..decoded
        })
    })
}

/// Cuts the text at the limit on fields too, because the items before it are of use on their own.
fn write_otlp(signal: &Signal, data: &[u8], out: &mut Output) -> Result<(), DataError> {
    match protobuf::decode(&otlp::TYPES, signal.message(), data, out) {
        Err(DataError::TooManyFields) => Err(DataError::OutputFull),
        result => result,
    }
}

fn built_in(name: &str) -> Result<Kind, DecodeError> {
    if let Some(signal) = SIGNALS.iter().find(|it| it.format == name) {
        return Ok(Kind::Otlp(signal));
    }
    if let Some((format, _, write)) = PRIMITIVES.iter().find(|it| [it.0, it.1].contains(&name)) {
        return Ok(Kind::Primitive(format, *write));
    }
    match name {
        "text" | "string" => Ok(Kind::Text),
        "protobuf_raw" => Ok(Kind::RawProtobuf),
        _ => Err(DecodeError::Invalid(format!(
            "{} is no format; choose {FORMAT_NAMES}, or give a schema file",
            Quoted(name)
        ))),
    }
}

fn unusable(why: String) -> DecodeError {
    DecodeError::Invalid(format!("the schema cannot be used: {why}"))
}

/// Decodes the message that the framing names in the file of `chosen`, or else `chosen` itself.
fn decode_message(
    types: &Types,
    chosen: Option<usize>,
    data: &[u8],
    frame: Option<Frame<'_>>,
    limits: RecordLimits,
) -> Result<Decoded, DataError> {
    let unnamed = DataError::Invalid("it has several messages; name the message of the records");
    let chosen = chosen.ok_or(unnamed)?;
    let Some(frame) = frame else {
        return Decoded::of_message(types, chosen, message_bytes(data)?, limits);
    };
    let (mut rest, mut indexes) = (Input(frame.data), frame.indexes.map(Input));
    let message = types.select_beside(chosen, indexes.as_mut().unwrap_or(&mut rest))?;
    Decoded::of_message(types, message, rest.0, limits)
}

fn decode_with(schema: &Schema, data: &[u8], limits: RecordLimits) -> Result<Decoded, DataError> {
    // Avro may begin with zeros, so only a failure shows that these are a framing.
    schema.decode(None, data, limits).or_else(|error| {
        let framed = after_id(data).ok_or(error)?;
        schema.decode(None, framed, limits)
    })
}

/// Returns what follows the id of Confluent's framing or of that of Apicurio Registry 2.
fn after_id(data: &[u8]) -> Option<&[u8]> {
    match Frame::find::<&[u8]>(Part::Value, data, &[]) {
        Some(frame) => Some(frame.data),
        None => Frame::foreign(data).map(|_| &data[9..]),
    }
}

/// Skips the framing of a Protobuf message. No message begins with a zero.
fn message_bytes(data: &[u8]) -> Result<&[u8], DataError> {
    let Some(mut input) = after_id(data).map(Input) else {
        return Ok(data);
    };
    if Frame::foreign(data).is_some() {
        // Apicurio writes the name of the message, with a length.
        let length = input.varint()?;
        input.take(length)?;
    } else {
        for _ in 0..input.zigzag()? {
            input.zigzag()?;
        }
    }
    Ok(input.0)
}

fn whole<const N: usize>(data: &[u8]) -> Result<[u8; N], DataError> {
    let mut input = Input(data);
    let bytes = input.array()?;
    input
        .0
        .is_empty()
        .then_some(bytes)
        .ok_or(DataError::Trailing)
}

/// Reads 16 bytes, or the text that Kafka's `UUIDSerializer` writes.
fn uuid(data: &[u8]) -> Result<Uuid, DataError> {
    let parsed = Uuid::from_slice(data).or_else(|_| Uuid::try_parse_ascii(data));
    parsed.or(Err(DataError::Invalid(
        "it has neither 16 bytes nor the text of one",
    )))
}
