//! Parses Avro schemas. Defaults, aliases and the spelling of names do not affect decoding with the
//! writer's schema, so they are not checked.
//!
//! As the specification demands, an invalid logical type is ignored, and its values are shown as
//! those of the underlying type. A guess could show a wrong number.

use std::collections::{BTreeSet, HashMap};
use std::f64::consts::LOG10_2;
use std::ops::Range;

use jiff::SignedDuration;
use serde_json::Value;
use thalweg_base::Quoted;

use super::{Logical, Type, Types, Unit};
use crate::error::deeper;
use crate::json;
use crate::limits::Budget;
use crate::time::TimeKind;

struct Parser<'a> {
    types: Vec<Type>,
    by_full_name: HashMap<String, usize>,
    /// Whether an unknown name stands for `null`, because a later file may define it.
    is_declaring: bool,
    /// The named types that were referred to since this was last emptied.
    used: Vec<usize>,
    budget: &'a mut Budget,
}

/// Parses the last of `texts`, which may use the names that the others define.
pub fn parse(texts: &[String], budget: &mut Budget) -> Result<Types, String> {
    let (mut parser, mut root) = (Parser::new(budget), 0);
    for text in texts {
        let schema = json::parse(text, parser.budget)?;
        root = parser.add(&schema, "", 0)?;
    }
    Ok(finish(parser.types, root))
}

/// Parses the one of `texts` whose types no other one uses.
pub fn parse_unordered(texts: &[String], budget: &mut Budget) -> Result<Types, String> {
    if texts.len() == 1 {
        return parse(texts, budget);
    }
    let schemas = texts.iter().map(|it| json::parse(it, budget));
    let schemas: Vec<Value> = schemas.collect::<Result<_, _>>()?;
    // The first pass finds the index of each name. The second gives each type the same index.
    let mut parser = Parser::new(budget);
    parser.is_declaring = true;
    for schema in &schemas {
        parser.add(schema, "", 0)?;
    }
    parser.is_declaring = false;
    parser.types.truncate(1);
    parser.used.clear();
    let (mut files, mut imported) = (Vec::<(usize, Range<usize>)>::new(), BTreeSet::new());
    for schema in &schemas {
        let start = parser.types.len();
        let root = parser.add(schema, "", 0)?;
        let defined = start..parser.types.len();
        imported.extend(parser.used.drain(..).filter(|it| !defined.contains(it)));
        files.push((root, defined));
    }
    files.retain(|(_, defined)| imported.range(defined.clone()).next().is_none());
    match files[..] {
        [(root, _)] => Ok(finish(parser.types, root)),
        _ => Err("give one file for the records, and only the files whose types it uses".into()),
    }
}

fn finish(mut all: Vec<Type>, root: usize) -> Types {
    // A union may be within the record that it names, so the records are known only now.
    let is_record = Vec::from_iter(all.iter().map(|it| matches!(it, Type::Record { .. })));
    for each in &mut all {
        if let Type::Union {
            branches,
            has_several_records,
        } = each
        {
            *has_several_records = branches.iter().filter(|it| is_record[**it]).count() > 1;
        }
    }
    Types { all, root }
}

impl<'a> Parser<'a> {
    fn new(budget: &'a mut Budget) -> Self {
        Self {
            types: vec![Type::Null],
            by_full_name: HashMap::new(),
            is_declaring: false,
            used: Vec::new(),
            budget,
        }
    }

    /// Adds the type that `schema` describes, and returns its index.
    fn add(&mut self, schema: &Value, namespace: &str, depth: usize) -> Result<usize, String> {
        self.budget.charge(2 * size_of::<Type>())?;
        let mut nested = |schema| self.add(schema, namespace, deeper(depth)?);
        let parsed = match schema.get("type").unwrap_or(schema) {
            Value::String(name) => match (name.as_str(), schema.is_object()) {
                ("null", _) => Type::Null,
                ("boolean", _) => Type::Boolean,
                ("int", _) => time(schema, "int").unwrap_or(Type::Int),
                ("long", _) => time(schema, "long").unwrap_or(Type::Long),
                ("float", _) => Type::Float,
                ("double", _) => Type::Double,
                ("string", _) => Type::String,
                ("bytes", _) => bytes(schema, None),
                ("array", true) => Type::Array(nested(&schema["items"])?),
                ("map", true) => Type::Map(nested(&schema["values"])?),
                ("record" | "error" | "enum" | "fixed", true) => {
                    return self.add_named(schema, namespace, depth);
                }
                _ => return self.find(name, namespace),
            },
            Value::Array(branches) => {
                let branches: Vec<_> = branches.iter().map(nested).collect::<Result<_, _>>()?;
                if branches
                    .iter()
                    .any(|it| matches!(self.types[*it], Type::Union { .. }))
                {
                    return Err("a union contains a union".to_owned());
                }
                Type::Union {
                    branches,
                    has_several_records: false,
                }
            }
            inner if inner.get("type").is_some() => return nested(inner),
            _ => return Err("a type is missing".to_owned()),
        };
        self.types.push(parsed);
        Ok(self.types.len() - 1)
    }

    fn add_named(
        &mut self,
        schema: &Value,
        enclosing: &str,
        depth: usize,
    ) -> Result<usize, String> {
        let name = schema["name"]
            .as_str()
            .ok_or("a record, enum or fixed has no name")?;
        let namespace = schema["namespace"].as_str().unwrap_or(enclosing);
        let (namespace, name) = name.rsplit_once('.').unwrap_or((namespace, name));
        // The fields of a record may refer to the record.
        let index = self.types.len();
        self.types.push(Type::Null);
        self.by_full_name
            .insert(self.budget.qualify(namespace, name)?, index);

        let invalid = |attribute| format!("{} has no valid {attribute}", Quoted(name));
        self.types[index] = match schema["type"].as_str() {
            Some("fixed") => {
                let size = schema["size"].as_u64().ok_or_else(|| invalid("size"))?;
                bytes(schema, Some(size))
            }
            Some("enum") => {
                let symbol = |it: &Value| it.as_str().map(str::to_owned);
                let symbols = schema["symbols"].as_array();
                let symbols = symbols.and_then(|all| all.iter().map(symbol).collect());
                Type::Enum(symbols.ok_or_else(|| invalid("symbols"))?)
            }
            _ => {
                let mut fields = Vec::new();
                for field in schema["fields"]
                    .as_array()
                    .ok_or_else(|| invalid("fields"))?
                {
                    let name = field["name"].as_str().ok_or_else(|| invalid("fields"))?;
                    let index = self.add(&field["type"], namespace, deeper(depth)?)?;
                    fields.push((name.to_owned(), index));
                }
                let full_name = self.budget.qualify(namespace, name)?;
                Type::Record { full_name, fields }
            }
        };
        Ok(index)
    }

    /// Finds a named type. As in Java, a simple name may also be that of a type without namespace.
    fn find(&mut self, name: &str, enclosing: &str) -> Result<usize, String> {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((enclosing, name));
        let found = self
            .by_full_name
            .get(&self.budget.qualify(namespace, simple)?);
        let found = found.or_else(|| self.by_full_name.get(name)).copied();
        self.used.extend(found);
        let found = found.or(self.is_declaring.then_some(0));
        found.ok_or_else(|| format!("the type {} is not defined", Quoted(name)))
    }
}

/// Returns the date or time that a logical type makes of `base`, which is `int` or `long`.
fn time(schema: &Value, base: &str) -> Option<Type> {
    let logical = schema["logicalType"].as_str()?;
    if matches!(logical, "date" | "time-millis") != (base == "int") {
        return None;
    }
    if logical == "date" {
        let days = |days: i64| SignedDuration::from_secs(days.saturating_mul(86_400));
        return Some(Type::Time(TimeKind::Date, days));
    }
    let (kind, unit) = logical.rsplit_once('-')?;
    let kind = match kind {
        "timestamp" => TimeKind::Timestamp,
        "local-timestamp" => TimeKind::Local,
        "time" => TimeKind::TimeOfDay,
        _ => return None,
    };
    let unit: Unit = match unit {
        "millis" => SignedDuration::from_millis,
        "micros" => SignedDuration::from_micros,
        "nanos" => SignedDuration::from_nanos,
        _ => return None,
    };
    Some(Type::Time(kind, unit))
}

/// Returns the type of `bytes`, or of a `fixed` with `size`.
fn bytes(schema: &Value, size: Option<u64>) -> Type {
    let logical = match (schema["logicalType"].as_str(), size) {
        (Some("decimal"), _) => decimal(schema, size),
        (Some("big-decimal"), None) => Some(Logical::BigDecimal),
        (Some("duration"), Some(12)) => Some(Logical::Duration),
        (Some("uuid"), Some(16)) => Some(Logical::Uuid),
        _ => None,
    };
    Type::Bytes { size, logical }
}

/// Returns a decimal if its attributes are valid. Avro requires a precision, but the value does not
/// depend on it, so it may be absent.
fn decimal(schema: &Value, size: Option<u64>) -> Option<Logical> {
    // The digits of which every combination fits into a two's complement of that size.
    let digits_max = size.map_or(i32::MAX, |size| {
        ((8.0 * size as f64 - 1.0) * LOG10_2) as i32
    });
    let attribute = |name: &str, default: i32| match schema.get(name) {
        Some(value) => i32::try_from(value.as_i64()?).ok(),
        None => Some(default),
    };
    let (precision, scale) = (attribute("precision", digits_max)?, attribute("scale", 0)?);
    let is_valid = (1..=digits_max).contains(&precision) && (0..=precision).contains(&scale);
    let scale = scale.into();
    is_valid.then_some(Logical::Decimal { scale })
}
