//! The JSON fields that a read returns beside each record, even if its value is cut before them.

use super::decode::Decoded;
use super::expression::{split_path, trim};
use super::field;
use thalweg_base::Quoted;

const COLUMNS_MAX: usize = 12;

/// The path of each column.
#[derive(Debug, Default)]
pub struct Columns(Vec<Vec<String>>);

impl Columns {
    pub fn cells(&self, decoded: &Decoded<'_>) -> Vec<Option<String>> {
        let values = self.0.iter().map(|path| field::of_record(decoded, path));
        values.map(|it| it.map(field::excerpt)).collect()
    }
}

impl std::str::FromStr for Columns {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.split(',').count() > COLUMNS_MAX {
            return Err(format!("there can be at most {COLUMNS_MAX}"));
        }
        let path = |text| match split_path(trim(text)) {
            Ok((path, "")) => Ok(path),
            _ => Err(format!("{} is no path like items[0].price", Quoted(text))),
        };
        text.split(',')
            .map(path)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}
