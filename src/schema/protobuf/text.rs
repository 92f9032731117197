//! Parses a `.proto` file of proto2, proto3 or an edition.

use super::syntax::{Enum, Field, File, Message};
use super::tokens::Tokens;
use crate::error::deeper;
use crate::limits::Budget;

struct Parser<'a> {
    tokens: Tokens<'a>,
    budget: &'a mut Budget,
}

/// The options that affect decoding.
#[derive(Default)]
struct Options {
    has_implicit_presence: Option<bool>,
    is_map_entry: bool,
}

pub fn parse(text: &str, budget: &mut Budget) -> Result<File, String> {
    let tokens = Tokens::of(text, budget)?;
    let mut parser = Parser { tokens, budget };
    let mut file = File::default();
    loop {
        match parser.tokens.peek(0) {
            "" => return Ok(file),
            "syntax" => {
                file.has_implicit_presence = parser.tokens.peek(2).contains("proto3");
                parser.skip_statement()?;
            }
            "package" => {
                parser.tokens.take();
                file.package.name = parser.name()?;
            }
            ";" | "edition" | "import" | "option" | "service" | "extend" => {
                let options = parser.skip_statement()?;
                file.has_implicit_presence |= options.has_implicit_presence == Some(true);
            }
            _ if parser.definition(&mut file.package, 0)? => {}
            _ => return Err(parser.tokens.expected("a definition")),
        }
    }
}

impl Parser<'_> {
    /// Parses a message or an enum into `parent`. Returns false if neither comes next.
    fn definition(&mut self, parent: &mut Message, depth: usize) -> Result<bool, String> {
        if matches!(self.tokens.peek(0), "export" | "local") && self.tokens.peek(3) == "{" {
            self.tokens.take();
        }
        if self.tokens.accept("message") {
            let name = self.name()?;
            parent.messages.push(self.message(name, deeper(depth)?)?);
        } else if self.tokens.accept("enum") {
            parent.enums.push(self.enumeration()?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn message(&mut self, name: String, depth: usize) -> Result<Message, String> {
        let mut message = Message {
            name,
            ..Message::default()
        };
        let mut map_entries = Vec::new();
        self.tokens.expect("{")?;
        while !self.tokens.accept("}") {
            match self.tokens.peek(0) {
                ";" | "option" | "reserved" | "extensions" | "extend" => {
                    message.is_map_entry |= self.skip_statement()?.is_map_entry;
                }
                "oneof" => self.oneof(&mut message, depth)?,
                "map" if self.tokens.peek(1) == "<" => map_entries.push(self.map(&mut message)?),
                _ if self.definition(&mut message, depth)? => {}
                _ => self.field(&mut message, None, depth)?,
            }
        }
        // Message indexes count the messages that the text declares.
        message.messages.append(&mut map_entries);
        Ok(message)
    }

    fn oneof(&mut self, message: &mut Message, depth: usize) -> Result<(), String> {
        let oneof = Some(message.fields.len());
        self.tokens.expect("oneof")?;
        self.tokens.name()?;
        self.tokens.expect("{")?;
        while !self.tokens.accept("}") {
            if matches!(self.tokens.peek(0), ";" | "option") {
                self.skip_statement()?;
            } else {
                self.field(message, oneof, depth)?;
            }
        }
        Ok(())
    }

    fn field(
        &mut self,
        message: &mut Message,
        oneof: Option<usize>,
        depth: usize,
    ) -> Result<(), String> {
        let is_repeated = self.tokens.accept("repeated");
        let has_presence = self.tokens.accept("optional") || self.tokens.accept("required");
        let mut field = Field {
            type_name: self.name()?,
            is_repeated,
            oneof,
            ..self.declaration()?
        };
        if has_presence {
            field.has_implicit_presence = Some(false);
        }
        if field.type_name == "group" && self.tokens.peek(0) == "{" {
            field.type_name = self.budget.define(&field.name)?;
            message
                .messages
                .push(self.message(field.name.clone(), deeper(depth)?)?);
            field.name.make_ascii_lowercase();
        } else {
            self.tokens.expect(";")?;
        }
        message.fields.push(field);
        Ok(())
    }

    /// Parses a map as a repeated field of `message`, and returns the type of its entries.
    fn map(&mut self, message: &mut Message) -> Result<Message, String> {
        let mut entry = Message {
            is_map_entry: true,
            ..Message::default()
        };
        self.tokens.expect("map")?;
        for (number, before) in [(1, "<"), (2, ",")] {
            self.tokens.expect(before)?;
            entry.fields.push(Field {
                number,
                type_name: self.name()?,
                ..Field::default()
            });
        }
        self.tokens.expect(">")?;
        let field = self.declaration()?;
        self.tokens.expect(";")?;
        // No declared name has a space.
        entry.name = self.budget.define(&format!("map {}", field.number))?;
        message.fields.push(Field {
            type_name: entry.name.clone(),
            is_repeated: true,
            ..field
        });
        Ok(entry)
    }

    /// Parses `NAME = NUMBER [OPTIONS]`.
    fn declaration(&mut self) -> Result<Field, String> {
        let name = self.name()?;
        self.tokens.expect("=")?;
        let number = self.tokens.integer()?;
        let has_implicit_presence = self.bracketed_options()?.has_implicit_presence;
        Ok(Field {
            name,
            number,
            has_implicit_presence,
            ..Field::default()
        })
    }

    fn enumeration(&mut self) -> Result<Enum, String> {
        let (name, mut values) = (self.name()?, Vec::new());
        self.tokens.expect("{")?;
        while !self.tokens.accept("}") {
            if matches!(self.tokens.peek(0), ";" | "option" | "reserved") {
                self.skip_statement()?;
                continue;
            }
            let name = self.name()?;
            self.tokens.expect("=")?;
            values.push((self.tokens.integer()?, name));
            self.bracketed_options()?;
            self.tokens.expect(";")?;
        }
        Ok(Enum { name, values })
    }

    fn bracketed_options(&mut self) -> Result<Options, String> {
        match self.tokens.peek(0) {
            "[" => self.skip_statement(),
            _ => Ok(Options::default()),
        }
    }

    /// Skips past a semicolon or a pair of brackets, and returns the options on the way. It does
    /// not recurse, however deep the value of an option is.
    fn skip_statement(&mut self) -> Result<Options, String> {
        let (mut options, mut open) = (Options::default(), 0_usize);
        loop {
            match self.tokens.peek(0) {
                "{" | "[" => open += 1,
                "}" | "]" if open > 0 => open -= 1,
                "}" | "]" | "" => return Err(self.tokens.expected("';'")),
                "map_entry" if open == 0 => options.is_map_entry = self.tokens.peek(2) == "true",
                "features.field_presence" | "field_presence" => {
                    options.has_implicit_presence = Some(self.tokens.peek(2) == "IMPLICIT");
                }
                _ => {}
            }
            if matches!(self.tokens.take(), ";" | "}" | "]") && open == 0 {
                return Ok(options);
            }
        }
    }

    fn name(&mut self) -> Result<String, String> {
        self.budget.define(&self.tokens.name()?)
    }
}
