//! Decodes binary keys and values into JSON text, before they are searched and cut.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

use serde_json::json;

use super::consumer_offsets;
use crate::api::ApiError;
use thalweg_schema::{Choice, Chosen, DecodeError, Frame, Part, Registry, SchemaId, guess_otlp};
use thalweg_wire::batch::Record;

/// The path of the name of a record's type.
pub const TYPE_FIELD: &str = "@type";
const NO_REGISTRY: &str = "the broker has no console.schema.registry.url";

/// Decodes the records of one request.
pub struct Decoder {
    is_consumer_offsets: bool,
    schemas: Option<RefCell<thalweg_schema::Decoder>>,
    /// The formats that the user has chosen for keys and for values.
    chosen: [Option<Chosen>; 2],
    /// Whether a schema has decoded any key, and any value.
    has_schema: [Cell<bool>; 2],
}

/// A record, with what its key and value mean.
pub struct Decoded<'a> {
    pub record: &'a Record,
    pub key: Decoding,
    pub value: Decoding,
}

/// What is known about a key or value. It is empty for text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decoding {
    pub json: Option<String>,
    /// Whether `json` lacks its end, which a search therefore misses.
    pub is_cut: bool,
    /// The format from which `json` was decoded.
    pub format: Option<&'static str>,
    /// Whether only the look of the bytes suggests that format.
    pub is_guess: bool,
    pub type_name: Option<String>,
    /// The id in Confluent's framing, if the bytes begin like it.
    pub schema_id: Option<i32>,
    /// Why there is no `json`, although the bytes should have a known format.
    pub error: Option<String>,
}

impl Decoder {
    pub fn new(topic: &str) -> Self {
        Self {
            is_consumer_offsets: topic == consumer_offsets::TOPIC,
            schemas: None,
            chosen: [None, None],
            has_schema: Default::default(),
        }
    }

    /// Creates a decoder with a registry and the user's choices for keys and for values.
    pub fn with(
        topic: &str,
        registry: Option<&Arc<Registry>>,
        choices: &[Choice; 2],
    ) -> Result<Self, ApiError> {
        let mut schemas =
            registry.map(|it| thalweg_schema::Decoder::for_request(it.clone(), topic));
        let mut prepare = |part: Part| {
            choices[part as usize]
                .prepare(schemas.as_mut())
                .map_err(|error| {
                    let message = format!("the format of {}s: {error}", part.name());
                    match error {
                        DecodeError::Invalid(_) => ApiError::bad_request(message),
                        _ => ApiError::unavailable(message),
                    }
                })
        };
        Ok(Self {
            chosen: [prepare(Part::Key)?, prepare(Part::Value)?],
            schemas: schemas.map(RefCell::new),
            ..Self::new(topic)
        })
    }

    pub fn decode<'a>(&self, record: &'a Record) -> Decoded<'a> {
        let decode = |part, bytes: Option<&[u8]>| {
            bytes.map_or_else(Decoding::default, |it| self.decode_part(record, part, it))
        };
        Decoded {
            record,
            key: decode(Part::Key, record.key.as_deref()),
            value: decode(Part::Value, record.value.as_deref()),
        }
    }

    /// Chooses the format of `bytes`, which are the key or the value of `record`.
    fn decode_part(&self, record: &Record, part: Part, bytes: &[u8]) -> Decoding {
        if let Some(chosen) = &self.chosen[part as usize] {
            let frame = Frame::find(part, bytes, &record.headers);
            let mut schemas = self.schemas.as_ref().map(RefCell::borrow_mut);
            return match chosen.decode(bytes, frame, schemas.as_deref_mut()) {
                Ok(decoded) => decoded.map(Decoding::from).unwrap_or_default(),
                Err(error) => Decoding::failed(error.to_string()),
            };
        }
        if self.is_consumer_offsets {
            let key = record.key.as_deref().unwrap_or_default();
            let json = match part {
                Part::Key => consumer_offsets::key(key),
                Part::Value => consumer_offsets::value(key, bytes),
            };
            let unknown = || "the console does not know this record type or version".to_owned();
            return Decoding::of("consumer_offsets", json.ok_or_else(unknown));
        }
        let Some(frame) = Frame::find(part, bytes, &record.headers) else {
            let guess = guess_otlp(bytes)
                .map(Decoding::from)
                .or_else(|| integer(bytes));
            let foreign = || Frame::foreign(bytes).map(Decoding::failed);
            return guess.or_else(foreign).unwrap_or_default();
        };
        let (schema_id, integer) = match frame.id {
            SchemaId::Id(id) => (Some(id), integer(bytes)),
            SchemaId::Guid(_) => (None, None),
        };
        Decoding {
            schema_id,
            ..self.decode_frame(part, frame, integer)
        }
    }

    /// Decodes with the schema. `integer` is what else the bytes may be.
    fn decode_frame(&self, part: Part, frame: Frame<'_>, integer: Option<Decoding>) -> Decoding {
        let failed = Decoding::failed;
        let Some(mut schemas) = self.schemas.as_ref().map(RefCell::borrow_mut) else {
            return integer.unwrap_or_else(|| failed(NO_REGISTRY.to_owned()));
        };
        let has_schema = &self.has_schema[part as usize];
        match schemas.decode(frame) {
            Ok(decoded) => {
                has_schema.set(true);
                decoded.into()
            }
            Err(DecodeError::Unavailable(why)) => failed(why),
            // Beside records with schemas, an id that was not looked up is hardly an integer.
            Err(error @ DecodeError::Deferred) if has_schema.get() => failed(error.to_string()),
            Err(error) => integer.unwrap_or_else(|| failed(error.to_string())),
        }
    }
}

impl Decoded<'_> {
    /// Returns the JSON in which a path is looked up, in order: the value, the key, where a commit
    /// has its group and topic, and the name of the value's type.
    pub fn documents(&self) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let [key, value] = [&self.key, &self.value].map(|it| it.json.as_deref().map(str::as_bytes));
        let stored_key = self.record.key.as_deref().filter(|it| it.starts_with(b"{"));
        let stored = [value.or(self.record.value.as_deref()), key.or(stored_key)];
        let type_name = self.value.type_name.iter();
        let type_name = type_name.map(|it| json!({ TYPE_FIELD: it }).to_string().into_bytes());
        stored
            .into_iter()
            .flatten()
            .map(Cow::from)
            .chain(type_name.map(Cow::from))
    }
}

impl Decoding {
    fn of(format: &'static str, json: Result<String, String>) -> Self {
        json.map_or_else(Self::failed, |json| Self {
            json: Some(json),
            format: Some(format),
            ..Self::default()
        })
    }

    fn failed(why: String) -> Self {
        Self {
            error: Some(why),
            ..Self::default()
        }
    }
}

impl From<thalweg_schema::Decoded> for Decoding {
    fn from(decoded: thalweg_schema::Decoded) -> Self {
        Self {
            is_cut: decoded.is_cut,
            is_guess: decoded.is_guess,
            type_name: decoded.type_name,
            ..Self::of(decoded.format, Ok(decoded.text))
        }
    }
}

/// Returns whether `bytes` are not UTF-8, or have other control characters than coloured logs.
pub fn is_binary(bytes: &[u8]) -> bool {
    let is_control = |byte: &u8| matches!(byte, 0..=8 | 11 | 12 | 14..=26 | 28..=31 | 127);
    // Without an early exit, the compiler tests many bytes at a time.
    let has_control = |chunk: &[u8]| chunk.iter().fold(false, |has, it| has | is_control(it));
    bytes.chunks(256).any(has_control) || std::str::from_utf8(bytes).is_err()
}

/// Reads what Kafka's `IntegerSerializer` or `LongSerializer` writes, and names its format.
pub fn big_endian(bytes: &[u8]) -> Option<(&'static str, i64)> {
    match bytes.len() {
        4 => Some(("int32", i32::from_be_bytes(*bytes.first_chunk()?).into())),
        8 => Some(("int64", i64::from_be_bytes(*bytes.first_chunk()?))),
        _ => None,
    }
}

/// Decodes an integer, unless its bytes are printable text.
pub fn integer(bytes: &[u8]) -> Option<Decoding> {
    let (format, number) = big_endian(bytes)?;
    let is_printable = |it: char| !it.is_control() || it.is_ascii_whitespace();
    let is_text = std::str::from_utf8(bytes).is_ok_and(|it| it.chars().all(is_printable));
    (!is_text).then(|| Decoding {
        is_guess: true,
        ..Decoding::of(format, Ok(number.to_string()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_schema::{Response, Transport};

    /// A registry that answers every lookup with this status and the Avro schema `string`.
    struct Strings(u16);

    impl Transport for Strings {
        fn get(&self, _: &str, _: std::time::Duration) -> Result<Response, String> {
            let body = br#"{"schema": "\"string\"", "error_code": 40403}"#.to_vec();
            Ok(Response {
                status: self.0,
                body,
            })
        }
    }

    #[test]
    fn eight_bytes_beyond_the_lookups_are_an_integer_only_if_no_other_record_had_a_schema() {
        for (status, expected) in [(200, None), (404, Some("int64"))] {
            let registry = Registry::new(Box::new(Strings(status)));
            let decoder = Decoder::with("t", Some(&registry), &Default::default()).unwrap();

            let decoded = Vec::from_iter((1..=20).map(|id| {
                let bytes = [0, 0, 0, 0, id, 4, b'a', b'b'];
                let frame = Frame::find::<&[u8]>(Part::Value, &bytes, &[]).unwrap();
                decoder.decode_frame(Part::Value, frame, integer(&bytes))
            }));

            assert_eq!(decoded[19].format, expected);
            assert_eq!(decoded[19].error.is_some(), expected.is_none());
        }
    }

    #[test]
    fn four_or_eight_bytes_are_an_integer_unless_they_are_text() {
        let json = |bytes: &[u8]| integer(bytes).and_then(|it| it.json);

        assert_eq!(json(&42_i64.to_be_bytes()).unwrap(), "42");
        assert_eq!(json(&(-7_i32).to_be_bytes()).unwrap(), "-7");
        for other in ["1234", "web-07\r\n", "Zo\u{eb}", "\0\0\0"] {
            assert_eq!(json(other.as_bytes()), None, "{other}");
        }
    }
}
