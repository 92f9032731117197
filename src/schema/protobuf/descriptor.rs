//! Reads a serialized `FileDescriptorProto`. The constants are from `descriptor.proto`.

use super::syntax::{Enum, Field, File, Message};
use super::types::SCALARS;
use super::wire::{Entry, Splitter, bytes_of, varint_of};
use crate::error::deeper;
use crate::limits::Budget;

const NAME: u32 = 1;
const FILE_PACKAGE: u32 = 2;
const FILE_MESSAGE: u32 = 4;
const FILE_ENUM: u32 = 5;
const FILE_OPTIONS: u32 = 8;
const FILE_OPTIONS_FEATURES: u32 = 50;
const FILE_SYNTAX: u32 = 12;
const MESSAGE_FIELD: u32 = 2;
const MESSAGE_NESTED: u32 = 3;
const MESSAGE_ENUM: u32 = 4;
const MESSAGE_OPTIONS: u32 = 7;
const MESSAGE_OPTIONS_MAP_ENTRY: u32 = 7;
const FIELD_NUMBER: u32 = 3;
const FIELD_LABEL: u32 = 4;
const FIELD_TYPE: u32 = 5;
const FIELD_TYPE_NAME: u32 = 6;
const FIELD_OPTIONS: u32 = 8;
const FIELD_OPTIONS_FEATURES: u32 = 21;
const FIELD_ONEOF: u32 = 9;
const ENUM_VALUE: u32 = 2;
const ENUM_VALUE_NUMBER: u32 = 2;
const FEATURES_PRESENCE: u32 = 1;

const LABEL_REPEATED: u64 = 3;
const PRESENCE_IMPLICIT: u64 = 2;

struct Parser<'a>(&'a mut Budget);

pub fn parse(bytes: &[u8], budget: &mut Budget) -> Result<File, String> {
    let mut parser = Parser(budget);
    let file = parser.split(bytes)?;
    let mut package = Message {
        name: parser.name(&file, FILE_PACKAGE)?,
        ..Message::default()
    };
    for entry in &file {
        match entry.number {
            FILE_MESSAGE => package.messages.push(parser.message(entry.bytes, 1)?),
            FILE_ENUM => package.enums.push(parser.enumeration(entry.bytes)?),
            _ => {}
        }
    }
    let of_edition = parser.presence(bytes_of(&file, FILE_OPTIONS)?, FILE_OPTIONS_FEATURES)?;
    let has_implicit_presence = of_edition.unwrap_or(bytes_of(&file, FILE_SYNTAX)? == b"proto3");
    Ok(File {
        package,
        has_implicit_presence,
    })
}

impl Parser<'_> {
    fn message(&mut self, bytes: &[u8], depth: usize) -> Result<Message, String> {
        let entries = self.split(bytes)?;
        let options = self.split(bytes_of(&entries, MESSAGE_OPTIONS)?)?;
        let mut message = Message {
            name: self.name(&entries, NAME)?,
            is_map_entry: varint_of(&options, MESSAGE_OPTIONS_MAP_ENTRY)? == Some(1),
            ..Message::default()
        };
        for Entry { number, bytes, .. } in entries {
            match number {
                MESSAGE_FIELD => message.fields.push(self.field(bytes)?),
                MESSAGE_NESTED => message.messages.push(self.message(bytes, deeper(depth)?)?),
                MESSAGE_ENUM => message.enums.push(self.enumeration(bytes)?),
                _ => {}
            }
        }
        Ok(message)
    }

    fn field(&mut self, bytes: &[u8]) -> Result<Field, String> {
        let field = self.split(bytes)?;
        let number = varint_of(&field, FIELD_NUMBER)?.and_then(|it| it.try_into().ok());
        let (kind, options) = (
            varint_of(&field, FIELD_TYPE)?,
            bytes_of(&field, FIELD_OPTIONS)?,
        );
        Ok(Field {
            name: self.name(&field, NAME)?,
            number: number.ok_or("a field has no number")?,
            type_name: match SCALARS.iter().find(|it| Some(it.0) == kind) {
                Some((_, name, _)) => (*name).to_owned(),
                None => self.name(&field, FIELD_TYPE_NAME)?,
            },
            is_repeated: varint_of(&field, FIELD_LABEL)? == Some(LABEL_REPEATED),
            has_implicit_presence: self.presence(options, FIELD_OPTIONS_FEATURES)?,
            // An `optional` field of proto3 has a oneof to itself.
            oneof: varint_of(&field, FIELD_ONEOF)?.map(|it| it as usize),
        })
    }

    fn enumeration(&mut self, bytes: &[u8]) -> Result<Enum, String> {
        let entries = self.split(bytes)?;
        let (name, mut values) = (self.name(&entries, NAME)?, Vec::new());
        for entry in entries.iter().filter(|it| it.number == ENUM_VALUE) {
            let value = self.split(entry.bytes)?;
            let number = varint_of(&value, ENUM_VALUE_NUMBER)?.unwrap_or(0);
            values.push((number as i32, self.name(&value, NAME)?));
        }
        Ok(Enum { name, values })
    }

    /// Returns whether `features.field_presence` is implicit, if the options set it.
    fn presence(&mut self, options: &[u8], features: u32) -> Result<Option<bool>, String> {
        let features = bytes_of(&self.split(options)?, features)?;
        let presence = varint_of(&self.split(features)?, FEATURES_PRESENCE)?;
        Ok(presence.map(|it| it == PRESENCE_IMPLICIT))
    }

    fn name(&mut self, entries: &[Entry<'_>], number: u32) -> Result<String, String> {
        self.0
            .define(&String::from_utf8_lossy(bytes_of(entries, number)?))
    }

    fn split<'a>(&mut self, message: &'a [u8]) -> Result<Vec<Entry<'a>>, String> {
        let (mut splitter, mut entries) = (Splitter::default(), Vec::new());
        splitter.split(message, &mut entries)?;
        self.0
            .charge(splitter.fields * 2 * size_of::<Entry<'_>>())?;
        Ok(entries)
    }
}
