//! Sorts a list and selects the page that a request names.

use std::cmp::Ordering;

use serde_json::{Value, json};

use crate::api::{ApiError, ApiRequest};

const ROWS_DEFAULT: usize = 50;
const ROWS_MAX: usize = 1_000;

/// A row's value in the column by which a list is sorted.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Cell<'a> {
    Text(&'a str),
    /// An unknown number is sorted before all others.
    Number(Option<f64>),
}

impl Cell<'_> {
    pub fn of(number: f64) -> Self {
        Self::Number(Some(number))
    }
}

/// Returns whether one of `texts` contains the request's `filter`, in any case of ASCII letters.
pub(crate) fn matches(request: &ApiRequest, texts: &[&str]) -> bool {
    let Some(filter) = request.query.get("filter").filter(|it| !it.is_empty()) else {
        return true;
    };
    let mut windows = texts
        .iter()
        .flat_map(|it| it.as_bytes().windows(filter.len()));
    windows.any(|window| window.eq_ignore_ascii_case(filter.as_bytes()))
}

/// Returns a page of `rows`, which keep their order where the sort column is equal. `cell` returns
/// `None` for a column that the list does not have.
pub(crate) fn page<'a, T>(
    request: &ApiRequest,
    rows: &'a [T],
    cell: impl Fn(&'a T, &str) -> Option<Cell<'a>>,
    to_json: impl Fn(&T) -> Value,
) -> Result<Value, ApiError> {
    let offset = request.parameter("offset")?.unwrap_or(0);
    let limit = request.parameter("limit")?.unwrap_or(ROWS_DEFAULT);
    if limit > ROWS_MAX {
        let message = format!("parameter limit: at most {ROWS_MAX}; use offset for more");
        return Err(ApiError::bad_request(message));
    }
    let direction = match request.query.get("order").map(String::as_str) {
        None | Some("asc") => std::convert::identity,
        Some("desc") => Ordering::reverse,
        Some(_) => return Err(ApiError::bad_request("parameter order: asc or desc")),
    };
    let mut sorted = Vec::with_capacity(rows.len());
    let column = request.query.get("sort");
    for (index, row) in rows.iter().enumerate() {
        let cell = column.map_or(Some(Cell::of(index as f64)), |column| cell(row, column));
        let unknown = || ApiError::bad_request("parameter sort: the list has no such column");
        sorted.push((cell.ok_or_else(unknown)?, row));
    }
    sorted.sort_by(|(a, _), (b, _)| direction(a.partial_cmp(b).unwrap_or(Ordering::Equal)));
    let page = sorted.iter().skip(offset).take(limit);
    let page: Vec<Value> = page.map(|(_, row)| to_json(row)).collect();
    Ok(json!({ "total": rows.len(), "rows": page }))
}
