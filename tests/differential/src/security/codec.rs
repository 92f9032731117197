//! Converts between JSON values and the wire format.
//!
//! A request may hold the fields of every version: those of other versions are left out. A topic id
//! is written as the topic's name, so that one request serves both brokers.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use thalweg_wire::batch::BatchBuilder;

use super::schema::{Field, Kind, Message};

/// A producer id that no broker has given out.
pub const UNKNOWN_PRODUCER: i64 = 1 << 40;

/// One broker's topic ids by name.
pub type TopicIds = BTreeMap<String, [u8; 16]>;

pub struct Codec<'a> {
    message: &'a Message,
    version: i16,
    ids: &'a mut TopicIds,
}

impl<'a> Codec<'a> {
    pub fn new(message: &'a Message, version: i16, ids: &'a mut TopicIds) -> Self {
        Self {
            message,
            version,
            ids,
        }
    }

    pub fn is_flexible(&self) -> bool {
        self.message.flexible.contains(&self.version)
    }

    pub fn encode(&mut self, body: &Value) -> Vec<u8> {
        let mut out = Vec::new();
        self.put_struct(&self.message.fields, body, &mut out);
        out
    }

    fn put_struct(&mut self, fields: &[Field], value: &Value, out: &mut Vec<u8>) {
        for name in value.as_object().expect("a struct is an object").keys() {
            assert!(fields.iter().any(|it| it.name == *name), "no field {name}");
        }
        let (mut tags, mut tagged, version) = (0, Vec::new(), self.version);
        for field in fields.iter().filter(|it| it.versions.contains(&version)) {
            match (field.tag, value.get(&field.name)) {
                (None, given) => self.put_field(field, given.unwrap_or(&field.default), out),
                (Some(_), None) => {}
                (Some(tag), Some(given)) => {
                    let mut content = Vec::new();
                    self.put_field(field, given, &mut content);
                    put_varint(tag, &mut tagged);
                    put_varint(content.len() as u64, &mut tagged);
                    tagged.extend(content);
                    tags += 1;
                }
            }
        }
        if self.is_flexible() {
            put_varint(tags, out);
            out.extend(tagged);
        }
    }

    fn put_field(&mut self, field: &Field, value: &Value, out: &mut Vec<u8>) {
        if field.is_array {
            self.put_length(value.as_array().map(Vec::len), 4, out);
            for item in value.as_array().into_iter().flatten() {
                self.put_value(&field.kind, item, out);
            }
        } else if !self.is_nullable_struct(field) {
            self.put_value(&field.kind, value, out);
        } else if value.is_null() {
            out.push(0xff);
        } else {
            out.push(1);
            self.put_value(&field.kind, value, out);
        }
    }

    fn put_value(&mut self, kind: &Kind, value: &Value, out: &mut Vec<u8>) {
        match kind {
            Kind::Bool => out.push(u8::from(*value == true)),
            Kind::Integer(bytes) => {
                let number = value
                    .as_i64()
                    .unwrap_or_else(|| panic!("no integer: {value}"));
                out.extend(&number.to_be_bytes()[8 - bytes..]);
            }
            Kind::Float => out.extend(value.as_f64().expect("a number").to_be_bytes()),
            Kind::Text => self.put_bytes(value.as_str().map(str::as_bytes), 2, out),
            Kind::Bytes => self.put_bytes(value.as_str().map(str::as_bytes), 4, out),
            Kind::Records => {
                let time = value["Timestamp"].as_i64().expect("a timestamp");
                let mut batch = BatchBuilder::new();
                if value["IsTransactional"] == true {
                    batch = batch.producer(UNKNOWN_PRODUCER, 0, 0).transactional();
                }
                self.put_bytes(Some(&batch.value(time, b"value").build()), 4, out);
            }
            Kind::Uuid => {
                // A topic that does not exist gets its name as id. No name gives the zero id.
                let name = value.as_str().expect("a topic's name");
                let mut padded = [0; 16];
                padded
                    .iter_mut()
                    .zip(name.bytes())
                    .for_each(|(to, from)| *to = from);
                out.extend(*self.ids.entry(name.to_string()).or_insert(padded));
            }
            Kind::Struct(fields) => self.put_struct(fields, value, out),
        }
    }

    fn put_bytes(&self, bytes: Option<&[u8]>, width: usize, out: &mut Vec<u8>) {
        self.put_length(bytes.map(<[u8]>::len), width, out);
        out.extend(bytes.unwrap_or_default());
    }

    fn put_length(&self, length: Option<usize>, width: usize, out: &mut Vec<u8>) {
        let length = length.map_or(-1, |it| it as i64);
        if self.is_flexible() {
            put_varint((length + 1) as u64, out);
        } else {
            out.extend(&length.to_be_bytes()[8 - width..]);
        }
    }

    fn is_nullable_struct(&self, field: &Field) -> bool {
        matches!(field.kind, Kind::Struct(_)) && field.nullable.contains(&self.version)
    }

    /// Decodes a body. Returns `None` if it is malformed or has bytes left over.
    pub fn decode(&mut self, mut body: &[u8]) -> Option<Value> {
        let value = self.take_struct(&self.message.fields, &mut body)?;
        body.is_empty().then_some(value)
    }

    fn take_struct(&mut self, fields: &[Field], rest: &mut &[u8]) -> Option<Value> {
        let (mut object, version) = (Map::new(), self.version);
        let present = || fields.iter().filter(|it| it.versions.contains(&version));
        for field in present() {
            let value = match field.tag {
                None => self.take_field(field, rest)?,
                Some(_) => field.default.clone(),
            };
            object.insert(field.name.clone(), value);
        }
        let tags = if self.is_flexible() {
            take_varint(rest)?
        } else {
            0
        };
        for _ in 0..tags {
            let (tag, length) = (take_varint(rest)?, take_varint(rest)?);
            let mut content = rest.split_off(..length as usize)?;
            if let Some(field) = present().find(|it| it.tag == Some(tag)) {
                object.insert(field.name.clone(), self.take_field(field, &mut content)?);
            }
        }
        Some(Value::Object(object))
    }

    fn take_field(&mut self, field: &Field, rest: &mut &[u8]) -> Option<Value> {
        let value = if field.is_array {
            match self.take_length(4, rest)? {
                None => Value::Null,
                Some(count) => {
                    let items = (0..count).map(|_| self.take_value(&field.kind, rest));
                    items.collect::<Option<Value>>()?
                }
            }
        } else if self.is_nullable_struct(field) && take_integer(1, rest)? < 0 {
            Value::Null
        } else {
            self.take_value(&field.kind, rest)?
        };
        // Kafka's clients reject a null where the definition allows none.
        (!value.is_null() || field.nullable.contains(&self.version)).then_some(value)
    }

    fn take_value(&mut self, kind: &Kind, rest: &mut &[u8]) -> Option<Value> {
        Some(match kind {
            Kind::Bool => json!(take_integer(1, rest)? != 0),
            Kind::Integer(bytes) => json!(take_integer(*bytes, rest)?),
            Kind::Float => json!(f64::from_bits(take_integer(8, rest)? as u64)),
            Kind::Text | Kind::Bytes | Kind::Records => {
                let width = if matches!(kind, Kind::Text) { 2 } else { 4 };
                match self.take_length(width, rest)? {
                    None => Value::Null,
                    Some(length) => match (rest.split_off(..length)?, kind) {
                        ([_, ..], Kind::Records) => json!("some"),
                        (bytes, _) => json!(String::from_utf8_lossy(bytes)),
                    },
                }
            }
            Kind::Uuid => {
                let id = rest.split_off(..16)?;
                match self.ids.iter().find(|(_, known)| known[..] == *id) {
                    Some((name, _)) => json!(name),
                    None if id == [0; 16] => json!(""),
                    None => json!(id),
                }
            }
            Kind::Struct(fields) => self.take_struct(fields, rest)?,
        })
    }

    /// Reads a length, which is `Some(None)` for null.
    fn take_length(&self, width: usize, rest: &mut &[u8]) -> Option<Option<usize>> {
        let length = if self.is_flexible() {
            take_varint(rest)? as i64 - 1
        } else {
            take_integer(width, rest)?
        };
        Some(usize::try_from(length).ok())
    }
}

fn put_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(5).position(|byte| *byte < 0x80)?;
    let digits = rest.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f)))
}

fn take_integer(bytes: usize, rest: &mut &[u8]) -> Option<i64> {
    let (first, others) = rest.split_off(..bytes)?.split_first()?;
    let sign = i64::from(*first as i8);
    Some(
        others
            .iter()
            .fold(sign, |sum, byte| sum << 8 | i64::from(*byte)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFINITION: &str = r#"// A comment.
        { "name": "R", "validVersions": "0-1", "flexibleVersions": "1+", "fields": [
          { "name": "Epoch", "type": "int16", "versions": "0+", "default": "-1" },
          { "name": "Topics", "type": "[]Topic", "versions": "0+", "fields": [
            { "name": "Name", "type": "string", "versions": "0" },
            { "name": "TopicId", "type": "uuid", "versions": "1+" } ] },
          { "name": "Code", "type": "int8", "versions": "1+", "tag": 3 } ] }"#;

    fn check(version: i16, encoded: &[u8], decoded: Value) {
        let (_, message) = super::super::schema::message(DEFINITION).unwrap();
        let mut ids = TopicIds::from([("t".to_string(), [7; 16])]);
        let mut codec = Codec::new(&message, version, &mut ids);
        let body = json!({"Topics": [{"Name": "t", "TopicId": "t"}], "Code": 9});

        assert_eq!(codec.encode(&body), encoded);
        assert_eq!(codec.decode(encoded), Some(decoded));
        assert_eq!(codec.decode(&[encoded, b"\0"].concat()), None);
    }

    #[test]
    fn each_version_has_its_fields_and_defaults_fill_the_rest() {
        let by_name = json!({"Epoch": -1, "Topics": [{"Name": "t"}]});
        check(0, b"\xff\xff\0\0\0\x01\0\x01t", by_name);
        let by_id = json!({"Epoch": -1, "Topics": [{"TopicId": "t"}], "Code": 9});
        let encoded = [&b"\xff\xff\x02"[..], &[7; 16], b"\0\x01\x03\x01\x09"].concat();
        check(1, &encoded, by_id);
    }
}
