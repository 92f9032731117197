//! The JSON fields that a read returns beside each record, even if its value is cut before them.

use std::cell::RefCell;

use super::decode::Decoded;
use super::expression::{split_path, trim};
use super::field::{self, EXCERPT_BYTES_MAX, Search};
use super::otlp::Item;
use thalweg_base::Quoted;

const COLUMNS_MAX: usize = 12;

/// The name of each column as it was typed, and its path.
#[derive(Debug, Default)]
pub struct Columns(Vec<(String, Vec<String>)>);

impl Columns {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Returns the JSON text of each column. Of an OTLP record, they show the fields of `item`.
    pub fn cells(&self, decoded: &Decoded<'_>, item: Option<&Item<'_>>) -> Vec<Option<String>> {
        let cell_of = |path: &[String]| {
            let of_item = item.and_then(|it| it.find(path, cell));
            let of_record = || decoded.documents().find_map(|it| cell(&it, path));
            of_item.or_else(of_record)
        };
        self.0.iter().map(|(_, path)| cell_of(path)).collect()
    }
}

/// Returns the value at `path`, or an array if the path leads through one to several.
fn cell(json: &[u8], path: &[String]) -> Option<String> {
    let values = RefCell::new(Vec::new());
    let test = |_, value: &[u8]| {
        let mut values = values.borrow_mut();
        values.push(field::excerpt(value));
        // Each value has at least one byte, so this many fill the cell, and the search can end.
        values.len() > EXCERPT_BYTES_MAX
    };
    Search {
        paths: &[path],
        test: &test,
        negated: 0,
    }
    .run(json, 1);
    let mut values = values.into_inner();
    match values.len() {
        0 | 1 => values.pop(),
        _ => Some(field::excerpt(format!("[{}]", values.join(",")).as_bytes())),
    }
}

impl std::str::FromStr for Columns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.split(',').count() > COLUMNS_MAX {
            return Err(format!("there can be at most {COLUMNS_MAX}"));
        }
        let path = |text| match split_path(trim(text)) {
            Ok((path, "")) => Ok((trim(text).to_owned(), path)),
            _ => Err(format!("{} is no path like items[0].price", Quoted(text))),
        };
        text.split(',')
            .map(path)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}
