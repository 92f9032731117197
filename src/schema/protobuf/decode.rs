//! Decodes Protobuf. The JSON differs from Protobuf's own mapping where that helps a search: fields
//! keep their names, 64-bit integers are numbers, and a field without presence shows its default.

use std::collections::BTreeMap;

use jiff::SignedDuration;

use super::types::{Field, Form, Kind, Message, Types};
use super::well_known::{date_time, span_nanos, time_span};
use super::wire::{Entry, Splitter, WireType, bytes_of, varint_of};
use crate::error::{DataError, deeper};
use crate::input::Input;
use crate::output::Output;
use crate::time::{TimeKind, seconds};

struct Reader<'a> {
    types: &'a Types,
    splitter: Splitter,
    /// The nesting of messages. A wrapper does not add to that of the output.
    depth: usize,
    out: &'a mut Output,
}

pub fn decode(
    types: &Types,
    message: usize,
    bytes: &[u8],
    out: &mut Output,
) -> Result<(), DataError> {
    let mut reader = Reader {
        types,
        splitter: Splitter::new(out.limits),
        depth: 0,
        out,
    };
    reader.message(&types.messages[message], &[Entry::whole(bytes)])
}

impl Reader<'_> {
    fn message(&mut self, message: &Message, parts: &[Entry<'_>]) -> Result<(), DataError> {
        self.depth = deeper(self.depth)?;
        let entries = self.merge(message, parts)?;
        match message.form {
            Form::Object | Form::MapEntry | Form::Inline | Form::Span => {
                self.object(message, &entries)?
            }
            Form::Any => self.any(message, &entries)?,
            Form::Wrapper => {
                let number = entries.first().map_or(1, |it| it.number);
                match message.field(number) {
                    Some(field) if entries.is_empty() && field.oneof.is_some() => {
                        self.out.raw(b"null")?
                    }
                    Some(field) if entries.iter().all(|it| it.number == number) => {
                        self.field(field, &entries)?
                    }
                    _ => self.object(message, &entries)?,
                }
            }
            Form::Timestamp => {
                let text = TimeKind::Timestamp.format(time_span(&entries)?);
                self.text_or_object(text, message, &entries)?;
            }
            Form::DateTime => self.text_or_object(date_time(&entries), message, &entries)?,
            Form::Duration => self.duration(time_span(&entries)?.as_nanos())?,
            Form::Decimal => {
                let scale = varint_of(&entries, 3)?.unwrap_or(0) as i32;
                self.out.decimal(bytes_of(&entries, 1)?, scale.into())?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Returns the fields of all `parts` of a message, sorted by number. A member of a oneof clears
    /// what another member has set before it.
    fn merge<'a>(
        &mut self,
        message: &Message,
        parts: &[Entry<'a>],
    ) -> Result<Vec<Entry<'a>>, DataError> {
        let mut entries = Vec::new();
        for part in parts {
            self.splitter
                .split(part.bytes_as(WireType::Delimited)?, &mut entries)?;
        }
        let mut last_members = BTreeMap::new();
        entries.reverse();
        entries.retain(|entry| {
            let Some(oneof) = message.field(entry.number).and_then(|it| it.oneof) else {
                return true;
            };
            let last = last_members.entry(oneof).or_insert(Some(entry.number));
            last.take_if(|number| *number != entry.number);
            last.is_some()
        });
        entries.reverse();
        entries.sort_by_key(|it| it.number);
        Ok(entries)
    }

    fn text_or_object(
        &mut self,
        text: Option<String>,
        message: &Message,
        entries: &[Entry<'_>],
    ) -> Result<(), DataError> {
        match text {
            Some(text) => self.out.scalar(text.as_str()),
            None => self.object(message, entries),
        }
    }

    fn duration(&mut self, nanos: i128) -> Result<(), DataError> {
        self.out.scalar(format!("{}s", seconds(nanos)).as_str())
    }

    /// Unpacks an `Any` as Protobuf's JSON mapping does, if the schema has its type.
    fn any(&mut self, any: &Message, entries: &[Entry<'_>]) -> Result<(), DataError> {
        let (types, url) = (self.types, bytes_of(entries, 1)?);
        let name = str::from_utf8(url)
            .ok()
            .and_then(|it| it.rsplit('/').next());
        let Some(index) = name.and_then(|it| types.by_full_name.get(it)) else {
            return self.object(any, entries);
        };
        let (message, parts) = (
            &types.messages[*index],
            [Entry::whole(bytes_of(entries, 2)?)],
        );
        self.out.open(b'{')?;
        self.out.key(b"@type")?;
        self.out.string(url)?;
        if message.form == Form::Object {
            let entries = self.merge(message, &parts)?;
            self.members(message, &entries)?;
        } else {
            self.out.key(b"value")?;
            self.message(message, &parts)?;
        }
        self.out.close(b'}')
    }

    fn object(&mut self, message: &Message, entries: &[Entry<'_>]) -> Result<(), DataError> {
        self.out.open(b'{')?;
        self.members(message, entries)?;
        if let Some(nanos) = (message.form == Form::Span)
            .then(|| span_nanos(entries))
            .flatten()
        {
            self.out.key(b"duration")?;
            self.duration(nanos)?;
        }
        self.out.close(b'}')
    }

    /// Writes the present and the implicit fields. It visits no other field, because that would
    /// take time without filling the output.
    fn members(&mut self, message: &Message, mut entries: &[Entry<'_>]) -> Result<(), DataError> {
        let mut implicit = message.implicit.iter().copied().peekable();
        loop {
            let present = entries.first().map(|it| it.number);
            let next = implicit.next_if(|it| present.is_none_or(|present| *it <= present));
            let Some(number) = next.or(present) else {
                return Ok(());
            };
            let values = with_number(entries, number);
            entries = &entries[values.len()..];
            if let Some(field) = message.field(number) {
                self.member(field, values)?;
            } else {
                self.out.has_unknown_fields = true;
                self.out.key(format!("#{number}").as_bytes())?;
                self.list(Kind::Unknown, values)?;
            }
        }
    }

    fn member(&mut self, field: &Field, values: &[Entry<'_>]) -> Result<(), DataError> {
        let messages = &self.types.messages;
        // Only OTLP has such messages, and none contains another, which bounds this recursion.
        if let Kind::Message(index) = field.kind
            && messages[index].form == Form::Inline
        {
            if field.oneof.is_some() {
                self.out.key(b"kind")?;
                self.out.scalar(field.name.as_str())?;
            }
            let entries = self.merge(&messages[index], values)?;
            return self.members(&messages[index], &entries);
        }
        self.out.key(field.name.as_bytes())?;
        self.field(field, values)
    }

    fn field(&mut self, field: &Field, values: &[Entry<'_>]) -> Result<(), DataError> {
        let messages = &self.types.messages;
        match field.kind {
            kind if !field.is_repeated => self.singular(kind, values),
            Kind::Message(it) if messages[it].form == Form::MapEntry => {
                self.map(&messages[it], values)
            }
            kind => self.list(kind, values),
        }
    }

    fn list(&mut self, kind: Kind, values: &[Entry<'_>]) -> Result<(), DataError> {
        self.out.open(b'[')?;
        for value in values {
            if value.wire_type == WireType::Delimited && kind.wire_type() != WireType::Delimited {
                let mut packed = Input(value.bytes);
                while !packed.0.is_empty() {
                    self.out.item()?;
                    self.scalar(kind, &mut packed)?;
                }
            } else {
                self.out.item()?;
                self.singular(kind, &[*value])?;
            }
        }
        self.out.close(b']')
    }

    fn map(&mut self, pair: &Message, values: &[Entry<'_>]) -> Result<(), DataError> {
        let invalid = DataError::Invalid("a map has an invalid type of key or value");
        let (key, value) = pair.field(1).zip(pair.field(2)).ok_or(invalid)?;
        let quote: &[u8] = match key.kind {
            Kind::String | Kind::Bytes => b"",
            Kind::Double | Kind::Float | Kind::Enum(_) | Kind::Message(_) | Kind::Unknown => {
                return Err(invalid);
            }
            _ => b"\"",
        };
        self.out.open(b'{')?;
        for part in values {
            let entries = self.merge(pair, &[*part])?;
            self.out.item()?;
            self.out.raw(quote)?;
            self.singular(key.kind, with_number(&entries, 1))?;
            self.out.raw(quote)?;
            self.out.raw(b":")?;
            self.singular(value.kind, with_number(&entries, 2))?;
        }
        self.out.close(b'}')
    }

    /// Writes the merged `values` of a message, the last of a scalar, or else the default.
    fn singular(&mut self, kind: Kind, values: &[Entry<'_>]) -> Result<(), DataError> {
        let (kind, bytes): (_, &[u8]) = match (kind, values.last()) {
            (Kind::Message(index), _) => return self.message(&self.types.messages[index], values),
            (Kind::Unknown, Some(last)) => match last.wire_type {
                WireType::Varint => (Kind::Int64, last.bytes),
                WireType::Fixed32 => (Kind::Fixed32, last.bytes),
                WireType::Fixed64 => (Kind::Fixed64, last.bytes),
                WireType::Delimited => (Kind::Bytes, last.bytes),
            },
            (_, Some(last)) => (kind, last.bytes_as(kind.wire_type())?),
            (_, None) if kind.wire_type() == WireType::Delimited => (kind, &[]),
            (_, None) => (kind, &[0; 8]),
        };
        self.scalar(kind, &mut Input(bytes))
    }

    fn scalar(&mut self, kind: Kind, input: &mut Input<'_>) -> Result<(), DataError> {
        let out = &mut *self.out;
        match kind {
            Kind::Double => out.float(f64::from_le_bytes(input.array()?)),
            Kind::Float => out.float(f32::from_le_bytes(input.array()?)),
            Kind::Int32 => out.scalar(input.varint()? as i32),
            Kind::Int64 => out.scalar(input.varint()? as i64),
            Kind::Uint32 => out.scalar(input.varint()? as u32),
            Kind::Uint64 => out.scalar(input.varint()?),
            Kind::Sint32 => out.scalar(input.zigzag()? as i32),
            Kind::Sint64 => out.scalar(input.zigzag()?),
            Kind::Fixed32 => out.scalar(u32::from_le_bytes(input.array()?)),
            Kind::Fixed64 => out.scalar(u64::from_le_bytes(input.array()?)),
            Kind::Sfixed32 => out.scalar(i32::from_le_bytes(input.array()?)),
            Kind::Sfixed64 => out.scalar(i64::from_le_bytes(input.array()?)),
            Kind::Bool => out.scalar(input.varint()? != 0),
            Kind::Null => input.varint().and_then(|_| out.raw(b"null")),
            Kind::Enum(index) => {
                let (values, number) = (&self.types.enums[index], input.varint()? as i32);
                match values.binary_search_by_key(&number, |(number, _)| *number) {
                    Ok(found) => out.scalar(&values[found].1),
                    Err(_) => out.scalar(number),
                }
            }
            Kind::UnixNanos => {
                let nanos = u64::from_le_bytes(input.array()?);
                match TimeKind::Timestamp.format(SignedDuration::from_nanos_i128(nanos.into())) {
                    Some(text) => out.scalar(text.as_str()),
                    None => out.scalar(nanos),
                }
            }
            Kind::Hex => out.hex(input.0),
            Kind::String => out.string(input.0),
            Kind::Bytes | Kind::Message(_) | Kind::Unknown => out.base64(input.0),
        }
    }
}

fn with_number<'a, 'b>(sorted: &'a [Entry<'b>], number: u32) -> &'a [Entry<'b>] {
    let from = &sorted[sorted.partition_point(|it| it.number < number)..];
    &from[..from.partition_point(|it| it.number == number)]
}
