//! Writes the records of `__consumer_offsets` as JSON, from a table of Kafka's layouts.
//!
//! A key begins with the record's type, and a value with its version. Tagged fields are left out.
//! Of a streams group's members and topology, only the keys are known.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;

use Type::{Assignment, Blob, Id, Int, List, Struct, Text, Versions};

pub const TOPIC: &str = "__consumer_offsets";
const JSON_BYTES_MAX: usize = 2 << 20;

type Fields = &'static [(&'static str, Type)];

#[derive(Clone, Copy)]
enum Type {
    /// A signed integer of this many bytes.
    Int(usize),
    Text,
    Blob,
    /// A blob that has a `ConsumerProtocolAssignment`, if the group is one of consumers.
    Assignment,
    Id,
    List(&'static Type),
    Struct(Fields),
    /// A field that only the versions from the first to the second have.
    Versions(i64, i64, &'static Type),
}

const GROUP_KEY: Fields = &[("group", Text)];
const MEMBER_KEY: Fields = &[("group", Text), ("member_id", Text)];
const OFFSET_KEY: Fields = &[("group", Text), ("topic", Text), ("partition", Int(4))];
const REGEX_KEY: Fields = &[("group", Text), ("regex", Text)];
const OFFSET: Fields = &[
    ("offset", Int(8)),
    ("leader_epoch", Versions(3, 4, &Int(4))),
    ("metadata", Text),
    ("commit_timestamp", Int(8)),
    ("expire_timestamp", Versions(1, 1, &Int(8))),
];
const CLASSIC_GROUP: Fields = &[
    ("protocol_type", Text),
    ("generation", Int(4)),
    ("protocol", Text),
    ("leader", Text),
    ("state_timestamp", Versions(2, 4, &Int(8))),
    ("members", List(&Struct(CLASSIC_MEMBER))),
];
const CLASSIC_MEMBER: Fields = &[
    ("member_id", Text),
    ("instance_id", Versions(3, 4, &Text)),
    ("client_id", Text),
    ("client_host", Text),
    ("rebalance_timeout_ms", Versions(1, 4, &Int(4))),
    ("session_timeout_ms", Int(4)),
    ("subscription", Blob),
    ("assignment", Assignment),
];
const BY_TOPIC: Type = List(&Struct(&[("topic", Text), ("partitions", List(&Int(4)))]));
const BY_TOPIC_ID: Type = List(&Struct(&[("topic_id", Id), ("partitions", List(&Int(4)))]));
const EPOCH: Fields = &[("epoch", Int(4))];
const MEMBER: Fields = &[
    ("instance_id", Text),
    ("rack_id", Text),
    ("client_id", Text),
    ("client_host", Text),
    ("topics", List(&Text)),
    ("regex", Text),
    ("rebalance_timeout_ms", Int(4)),
    ("assignor", Text),
];
const TARGET: Fields = &[("assigned", BY_TOPIC_ID)];
const CURRENT: Fields = &[
    ("epoch", Int(4)),
    ("previous_epoch", Int(4)),
    ("state", Int(1)),
    ("assigned", BY_TOPIC_ID),
    ("revoking", BY_TOPIC_ID),
];
const REGEX: Fields = &[("topics", List(&Text))];

/// Returns the name of a record type, and the fields of its key and of its value.
fn layout(record_type: i64) -> Option<(&'static str, Fields, Option<Fields>)> {
    Some(match record_type {
        0 | 1 => ("offset_commit", OFFSET_KEY, Some(OFFSET)),
        2 => ("classic_group", GROUP_KEY, Some(CLASSIC_GROUP)),
        3 => ("consumer_group", GROUP_KEY, Some(EPOCH)),
        5 => ("consumer_member", MEMBER_KEY, Some(MEMBER)),
        6 => ("consumer_target_epoch", GROUP_KEY, Some(EPOCH)),
        7 => ("consumer_target_assignment", MEMBER_KEY, Some(TARGET)),
        8 => ("consumer_current_assignment", MEMBER_KEY, Some(CURRENT)),
        11 => ("share_group", GROUP_KEY, Some(EPOCH)),
        16 => ("consumer_regex", REGEX_KEY, Some(REGEX)),
        17 => ("streams_group", GROUP_KEY, Some(EPOCH)),
        19 => ("streams_member", MEMBER_KEY, None),
        20 => ("streams_target_epoch", GROUP_KEY, Some(EPOCH)),
        21 => ("streams_target_assignment", MEMBER_KEY, None),
        22 => ("streams_current_assignment", MEMBER_KEY, None),
        23 => ("streams_topology", GROUP_KEY, None),
        _ => return None,
    })
}

pub fn key(key: &[u8]) -> Option<String> {
    let mut reader = Reader::new(key)?;
    let (name, fields, _) = layout(reader.version)?;
    reader.fields(fields)?;
    Some(format!(r#"{{{},"type":"{name}"}}"#, reader.json))
}

pub fn value(key: &[u8], value: &[u8]) -> Option<String> {
    let record_type = Reader::new(key)?.version;
    // The latest version of each type is also its first flexible one.
    let latest = if record_type <= 2 { 4 } else { 0 };
    let mut reader = Reader::new(value).filter(|it| (0..=latest).contains(&it.version))?;
    reader.is_flexible = reader.version == latest;
    reader.fields(layout(record_type)?.2?)?;
    Some(format!("{{{}}}", reader.json))
}

/// Moves fields from `rest` to `json`. Its methods return `None` for malformed bytes.
#[derive(Default)]
struct Reader<'a> {
    rest: &'a [u8],
    version: i64,
    is_flexible: bool,
    json: String,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk()?;
        Some(Self {
            rest,
            version: i16::from_be_bytes(*version).into(),
            ..Self::default()
        })
    }

    fn fields(&mut self, fields: Fields) -> Option<()> {
        for (index, (name, kind)) in fields.iter().enumerate() {
            if matches!(*kind, Versions(from, to, _) if !(from..=to).contains(&self.version)) {
                continue;
            }
            let comma = if index > 0 { "," } else { "" };
            self.json.extend([comma, "\"", name, "\":"]);
            self.value(*kind)?;
        }
        Some(())
    }

    fn value(&mut self, kind: Type) -> Option<()> {
        let base64 = |bytes| format!("\"{}\"", BASE64_STANDARD.encode(bytes));
        let text = match kind {
            Int(width) => self.integer(width)?.to_string(),
            Text => Value::from(self.sized(2)?.map(String::from_utf8_lossy)).to_string(),
            Blob => base64(self.sized(4)??),
            Assignment => {
                let bytes = self.sized(4)??;
                assignment(bytes).unwrap_or_else(|| base64(bytes))
            }
            Id => format!("\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(self.take(16)?)),
            List(element) => return self.list(*element),
            Struct(fields) => return self.object(fields),
            Versions(_, _, kind) => return self.value(*kind),
        };
        self.json += &text;
        (self.json.len() <= JSON_BYTES_MAX).then_some(())
    }

    fn list(&mut self, element: Type) -> Option<()> {
        self.json.push('[');
        for index in 0..self.length(4)? {
            self.json.extend((index > 0).then_some(','));
            self.value(element)?;
        }
        self.json.push(']');
        Some(())
    }

    fn object(&mut self, fields: Fields) -> Option<()> {
        self.json.push('{');
        self.fields(fields)?;
        self.json.push('}');
        let tagged_fields = if self.is_flexible { self.varint()? } else { 0 };
        for _ in 0..tagged_fields {
            let (_tag, size) = (self.varint()?, self.varint()?);
            self.take(size as usize)?;
        }
        Some(())
    }

    /// Reads a length and that many bytes, which may be null.
    fn sized(&mut self, width: usize) -> Option<Option<&'a [u8]>> {
        match usize::try_from(self.length(width)?) {
            Ok(length) => self.take(length).map(Some),
            Err(_) => Some(None),
        }
    }

    fn length(&mut self, width: usize) -> Option<i64> {
        if self.is_flexible {
            Some(self.varint()? - 1)
        } else {
            self.integer(width)
        }
    }

    fn varint(&mut self) -> Option<i64> {
        let last = self.rest.iter().take(5).position(|byte| *byte < 0x80)?;
        let bytes = self.take(last + 1)?.iter();
        Some(bytes.rfold(0, |sum, byte| (sum << 7) | i64::from(byte & 0x7f)))
    }

    fn integer(&mut self, width: usize) -> Option<i64> {
        let (first, others) = self.take(width)?.split_first()?;
        let add = |sum: i64, byte: &u8| (sum << 8) | i64::from(*byte);
        Some(others.iter().fold(i64::from(*first as i8), add))
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..count)
    }
}

fn assignment(bytes: &[u8]) -> Option<String> {
    let mut reader = Reader::new(bytes)?;
    reader.value(BY_TOPIC)?;
    let _user_data = reader.sized(4)?;
    reader.rest.is_empty().then_some(reader.json)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"\0\x01\0\x02g\"\0\x01t\0\0\0\x05";

    #[test]
    fn a_commit_is_decoded_in_an_old_and_a_flexible_version_unless_it_is_cut() {
        let [offset, time] = [i64::MAX, 9].map(i64::to_be_bytes);
        let old = [&b"\0\x03"[..], &offset, &[0xff; 4], b"\0\x01m", &time].concat();
        let flexible = [&b"\0\x04"[..], &offset, &[0xff; 4], b"\x02m", &time].concat();

        let expected = r#"{"group":"g\"","topic":"t","partition":5,"type":"offset_commit"}"#;
        assert_eq!(key(KEY).unwrap(), expected);
        let rest = r#""leader_epoch":-1,"metadata":"m","commit_timestamp":9"#;
        for bytes in [old, flexible] {
            let expected = format!(r#"{{"offset":{},{rest}}}"#, i64::MAX);
            assert_eq!(value(KEY, &bytes), Some(expected));
            assert!((0..bytes.len()).all(|length| value(KEY, &bytes[..length]).is_none()));
        }
    }

    #[test]
    fn tagged_fields_are_skipped_and_a_false_count_is_refused() {
        let topic = [&[0; 16][..], b"\x02\0\0\0\x07", b"\x01\0\x02ab"].concat();
        let target = |count: &[u8]| value(b"\0\x07", &[b"\0\0", count, &topic, &topic].concat());

        let one = r#"{"topic_id":"AAAAAAAAAAAAAAAAAAAAAA","partitions":[7]}"#;
        assert_eq!(
            target(&[3]),
            Some(format!(r#"{{"assigned":[{one},{one}]}}"#))
        );
        assert_eq!(target(b"\xff\xff\xff\xff\x07"), None);
    }
}
