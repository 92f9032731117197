//! Decodes Avro. Unlike in Avro's JSON encoding, a union is written as its value alone, so that the
//! path to a field does not depend on whether it is nullable. A record that is one of several in a
//! union begins with its name in `@type`.

use uuid::Uuid;

use super::{Logical, Type, Types};
use crate::error::DataError::{self, Invalid};
use crate::input::Input;
use crate::output::Output;
use crate::time::seconds;

struct Reader<'a> {
    types: &'a [Type],
    input: Input<'a>,
    out: &'a mut Output,
}

pub fn decode(types: &Types, data: &[u8], out: &mut Output) -> Result<(), DataError> {
    // Confluent's serializers write the schema `bytes` without a length.
    if let Type::Bytes {
        size: None,
        logical,
    } = types.all[types.root]
    {
        return write_bytes(data, logical, out);
    }
    let mut reader = Reader {
        types: &types.all,
        input: Input(data),
        out,
    };
    reader.value(types.root)?;
    match reader.input.0 {
        [] => Ok(()),
        _ => Err(DataError::Trailing),
    }
}

/// Returns the full name of the record that `data` is, if it is one.
pub fn type_name<'a>(types: &'a Types, data: &[u8]) -> Option<&'a str> {
    let index = match &types.all[types.root] {
        Type::Union { branches, .. } => *Input(data).select(branches).ok()??,
        _ => types.root,
    };
    match &types.all[index] {
        Type::Record { full_name, .. } => Some(full_name),
        _ => None,
    }
}

impl<'a> Reader<'a> {
    /// Decodes one value. `Output::open` bounds the recursion.
    fn value(&mut self, index: usize) -> Result<(), DataError> {
        let (input, out) = (&mut self.input, &mut *self.out);
        match &self.types[index] {
            Type::Null => out.raw(b"null"),
            Type::Boolean => match input.array()? {
                [byte @ (0 | 1)] => out.scalar(byte == 1),
                _ => Err(Invalid("a boolean is neither 0 nor 1")),
            },
            Type::Int => {
                let value = i32::try_from(input.zigzag()?);
                out.scalar(value.or(Err(Invalid("an int has more than 32 bits")))?)
            }
            Type::Long => out.scalar(input.zigzag()?),
            Type::Time(kind, unit) => {
                let count = input.zigzag()?;
                match kind.format(unit(count)) {
                    Some(text) => out.scalar(text.as_str()),
                    None => out.scalar(count),
                }
            }
            Type::Float => out.float(f32::from_le_bytes(input.array()?)),
            Type::Double => out.float(f64::from_le_bytes(input.array()?)),
            Type::String => out.string(with_length(input)?),
            Type::Bytes { size, logical } => match size {
                Some(size) => write_bytes(input.take(*size)?, *logical, out),
                None => write_bytes(with_length(input)?, *logical, out),
            },
            Type::Enum(symbols) => {
                let symbol = input.select(symbols)?;
                out.scalar(symbol.ok_or(Invalid("an enum has no such symbol"))?)
            }
            Type::Union {
                branches,
                has_several_records,
            } => {
                let branch = input.select(branches)?;
                let branch = *branch.ok_or(Invalid("a union has no such branch"))?;
                match &self.types[branch] {
                    Type::Record { full_name, fields } if *has_several_records => {
                        self.record(Some(full_name), fields)
                    }
                    _ => self.value(branch),
                }
            }
            Type::Array(items) => self.blocks(b"[]", *items, |it| it.out.item()),
            Type::Map(values) => {
                self.blocks(b"{}", *values, |it| it.out.key(with_length(&mut it.input)?))
            }
            Type::Record { fields, .. } => self.record(None, fields),
        }
    }

    fn record(&mut self, name: Option<&str>, fields: &[(String, usize)]) -> Result<(), DataError> {
        self.out.open(b'{')?;
        if let Some(name) = name {
            self.out.key(b"@type")?;
            self.out.scalar(name)?;
        }
        for (name, index) in fields {
            self.out.key(name.as_bytes())?;
            self.value(*index)?;
        }
        self.out.close(b'}')
    }

    /// Decodes the blocks of an array or a map.
    fn blocks(
        &mut self,
        brackets: &[u8; 2],
        items: usize,
        begin_item: fn(&mut Reader<'a>) -> Result<(), DataError>,
    ) -> Result<(), DataError> {
        self.out.open(brackets[0])?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.out.close(brackets[1]);
            }
            if count < 0 {
                // The size of the block, for readers that skip it.
                self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                begin_item(self)?;
                self.value(items)?;
            }
        }
    }
}

fn with_length<'a>(input: &mut Input<'a>) -> Result<&'a [u8], DataError> {
    let length = input.zigzag()?;
    input.take(length)
}

fn write_bytes(bytes: &[u8], logical: Option<Logical>, out: &mut Output) -> Result<(), DataError> {
    match (logical, Uuid::from_slice(bytes)) {
        (Some(Logical::Decimal { scale }), _) => out.decimal(bytes, scale),
        (Some(Logical::BigDecimal), _) => {
            let mut input = Input(bytes);
            let unscaled = with_length(&mut input)?;
            out.decimal(unscaled, input.zigzag()?)
        }
        (Some(Logical::Duration), _) => {
            let mut input = Input(bytes);
            let mut next = || input.array().map(u32::from_le_bytes);
            let (months, days, millis) = (next()?, next()?, next()?);
            let seconds = seconds(i128::from(millis) * 1_000_000);
            out.scalar(format!("P{months}M{days}DT{seconds}S").as_str())
        }
        (Some(Logical::Uuid), Ok(uuid)) => out.scalar(uuid),
        _ => out.base64(bytes),
    }
}
