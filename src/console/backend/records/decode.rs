//! Decodes binary keys and values into JSON text, before they are searched and cut.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use super::consumer_offsets;
use thalweg_schema::{DecodeError, Format, Frame, Part, Registry, SchemaId};
use thalweg_wire::batch::Record;

const NO_REGISTRY: &str = "the broker has no console.schema.registry.url";

/// Decodes the records of one request.
pub struct Decoder {
    is_consumer_offsets: bool,
    schemas: Option<RefCell<thalweg_schema::Decoder>>,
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
            has_schema: Default::default(),
        }
    }

    pub fn with_registry(self, registry: Option<&Arc<Registry>>) -> Self {
        let schemas = registry
            .cloned()
            .map(thalweg_schema::Decoder::for_request)
            .map(RefCell::new);
        Self { schemas, ..self }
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
            return integer(bytes).unwrap_or_default();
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
        let failed = |why: String| Decoding {
            error: Some(why),
            ..Decoding::default()
        };
        let Some(mut schemas) = self.schemas.as_ref().map(RefCell::borrow_mut) else {
            return integer.unwrap_or_else(|| failed(NO_REGISTRY.to_owned()));
        };
        let decoded = match integer {
            Some(_) => schemas.decode_ambiguous(frame),
            None => schemas.decode(frame),
        };
        let has_schema = &self.has_schema[part as usize];
        match decoded {
            Ok(decoded) => {
                has_schema.set(true);
                let format = match decoded.format {
                    Format::Avro => "avro",
                    Format::Protobuf => "protobuf",
                    Format::Json => "json_schema",
                };
                Decoding {
                    is_cut: decoded.is_cut,
                    ..Decoding::of(format, Ok(decoded.text))
                }
            }
            Err(DecodeError::Unavailable(why)) => failed(why),
            // Beside records with schemas, an id that was not looked up is hardly an integer.
            Err(error @ DecodeError::Deferred) if has_schema.get() => failed(error.to_string()),
            Err(error) => integer.unwrap_or_else(|| failed(error.to_string())),
        }
    }
}

impl Decoding {
    fn of(format: &'static str, json: Result<String, String>) -> Self {
        Self {
            format: json.is_ok().then_some(format),
            schema_id: None,
            is_cut: false,
            error: json.as_ref().err().cloned(),
            json: json.ok(),
        }
    }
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
fn integer(bytes: &[u8]) -> Option<Decoding> {
    let (format, number) = big_endian(bytes)?;
    let is_printable = |it: char| !it.is_control() || it.is_ascii_whitespace();
    let is_text = std::str::from_utf8(bytes).is_ok_and(|it| it.chars().all(is_printable));
    (!is_text).then(|| Decoding::of(format, Ok(number.to_string())))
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
            let decoder = Decoder::new("t").with_registry(Some(&registry));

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
