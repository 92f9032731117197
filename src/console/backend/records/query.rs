//! The parameters of a read, and their limits.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use serde_json::Value;

use super::columns::Columns;
use super::cursor::Cursor;
use super::filter::Criteria;
use super::listed::Listed;
use crate::api::{ApiError, ApiRequest, Method};
use crate::backend::body::{Body, invalid};
use thalweg_client::offsets::IsolationLevel;
use thalweg_client::values::time::parse_time;
use thalweg_schema::{Choice, Part};

const RECORDS_DEFAULT: usize = 50;
const RECORDS_MAX: usize = 1_000;
const EXPORT_RECORDS_MAX: usize = 10_000;
/// The limits on the encoded records of a response. Its first record is sent whatever its size.
const PAGE_BYTES_MAX: usize = 4 << 20;
const EXPORT_BYTES_MAX: usize = 16 << 20;
const VALUE_BYTES_DEFAULT: usize = 64 << 10;
/// Twice the default of `max.message.bytes`.
const VALUE_BYTES_MAX: usize = 2 << 20;
const LAST_RECORDS_MAX: usize = 10_000;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);
/// The time limit of a tail, and of reads that take no search slot.
const BROWSE_TIME_MAX: Duration = Duration::from_secs(5);

const PARAMETERS: &str = "partition from cursor limit contains regex header field isolation tail \
    format budget_ms value_bytes key ignore_case order columns key_format value_format \
    key_message value_message offsets";

/// Where a read without a cursor begins, in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Earliest,
    Latest,
    /// At the newest records of all partitions together.
    Last(usize),
    Offset(i64),
    TimeMs(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    Ndjson,
    Csv,
}

#[derive(Debug)]
pub struct Query {
    pub partition: Option<i32>,
    pub start: Start,
    pub cursor: Option<Cursor>,
    /// The only records that an export is to have, wherever `start` is.
    pub listed: Option<Listed>,
    pub limit: usize,
    pub criteria: Criteria,
    pub columns: Columns,
    /// The formats of keys and of values.
    pub choices: [Choice; 2],
    pub isolation: IsolationLevel,
    pub is_tail: bool,
    /// Whether to read the records before `start`, newest first.
    pub is_backward: bool,
    pub format: Format,
    /// The length at which a value is cut.
    pub value_bytes: usize,
    /// The time after which the caller wants a response.
    pub budget: Duration,
}

impl Query {
    pub fn parse(request: &ApiRequest) -> Result<Self, ApiError> {
        let request = &given_parameters(request)?;
        let format = request.parameter("format")?.unwrap_or(Format::Json);
        let (records, records_max, value_bytes) = match format {
            Format::Json => (RECORDS_DEFAULT, RECORDS_MAX, VALUE_BYTES_DEFAULT),
            _ => (EXPORT_RECORDS_MAX, EXPORT_RECORDS_MAX, VALUE_BYTES_MAX),
        };
        let is_tail = request.parameter("tail")?.unwrap_or(false);
        let is_backward = is_backward(request)?;
        let start = if is_tail || is_backward {
            Start::Latest
        } else {
            Start::Earliest
        };
        let start = request.parameter("from")?.unwrap_or(start);
        if is_backward && (is_tail || matches!(start, Start::Earliest | Start::Last(_))) {
            return Err(ApiError::bad_request(
                "order=desc reads back from latest, an offset or a time, and cannot tail",
            ));
        }
        let listed = request.parameter("offsets")?;
        if listed.is_some() && format == Format::Json {
            let message = "parameter offsets is for exports: add format=ndjson or format=csv";
            return Err(ApiError::bad_request(message));
        }
        let cursor = request.query.get("cursor");
        let budget = request.parameter("budget_ms")?.map(Duration::from_millis);
        Ok(Self {
            partition: request.parameter("partition")?,
            start,
            listed,
            cursor: cursor.map(|text| Cursor::decode(text)).transpose()?,
            limit: within(request, "limit", 1..=records_max)?.unwrap_or(records),
            criteria: Criteria::parse(request)?,
            columns: request.parameter("columns")?.unwrap_or_default(),
            choices: choices(request)?,
            isolation: isolation(request)?,
            is_tail,
            is_backward,
            format,
            value_bytes: within(request, "value_bytes", 0..=VALUE_BYTES_MAX)?
                .unwrap_or(value_bytes),
            budget: budget.unwrap_or(SEARCH_TIME_MAX),
        })
    }

    pub fn is_search_or_export(&self) -> bool {
        !self.criteria.is_empty() || self.format != Format::Json
    }

    /// Returns whether the oldest records go if a page cannot hold all. No cursor follows a file,
    /// so one of the last records must not lose the newest to its limit in bytes.
    pub fn keeps_newest(&self) -> bool {
        let is_last = matches!(self.start, Start::Last(count) if count <= self.limit);
        self.is_tail || (is_last && self.cursor.is_none() && self.format != Format::Json)
    }

    /// Returns the time limit, which `budget` can only lower.
    pub fn time_max(&self) -> Duration {
        if self.is_search_or_export() && !self.is_tail {
            SEARCH_TIME_MAX
        } else {
            BROWSE_TIME_MAX
        }
    }

    pub fn page_bytes_max(&self) -> usize {
        match self.format {
            Format::Json => PAGE_BYTES_MAX,
            Format::Ndjson | Format::Csv => EXPORT_BYTES_MAX,
        }
    }
}

/// Drops empty parameters, as forms send them. Refuses unknown ones: a search with a misspelt
/// filter would seem to match every record.
fn given_parameters(request: &ApiRequest) -> Result<ApiRequest, ApiError> {
    let allowed: Vec<&str> = PARAMETERS.split(' ').collect();
    if let Some(name) = (request.query.keys()).find(|name| !allowed.contains(&name.as_str())) {
        return Err(ApiError::bad_request(format!(
            "parameter {name} is unknown; there are {}",
            allowed.join(", ")
        )));
    }
    let mut given = request.clone();
    given.query.retain(|_, value| !value.is_empty());
    Ok(given)
}

/// Reads the formats from the parameters, and the texts of schema files from the body of a POST.
fn choices(request: &ApiRequest) -> Result<[Choice; 2], ApiError> {
    let body = Body::parse(if request.method == Method::Post {
        &request.body
    } else {
        &[]
    })?;
    body.allow_only(&["key_schema", "value_schema"])?;
    let choice = |part: Part| -> Result<Choice, ApiError> {
        let name = |suffix| format!("{}_{suffix}", part.name());
        let files = match body.get(&name("schema")) {
            None => Ok(Vec::new()),
            Some(Value::String(text)) => Ok(vec![text.clone()]),
            Some(texts) => serde_json::from_value(texts.clone()),
        };
        let expected = "the text of a .proto or .avsc file, or an array of such texts";
        Ok(Choice {
            format: request.parameter(&name("format"))?.unwrap_or_default(),
            message: request.parameter(&name("message"))?.unwrap_or_default(),
            files: files.map_err(|_| invalid(&name("schema"), expected))?,
        })
    };
    Ok([choice(Part::Key)?, choice(Part::Value)?])
}

fn within(
    request: &ApiRequest,
    name: &str,
    range: RangeInclusive<usize>,
) -> Result<Option<usize>, ApiError> {
    match request.parameter(name)? {
        Some(number) if !range.contains(&number) => Err(ApiError::bad_request(format!(
            "parameter {name} must be from {} to {}",
            range.start(),
            range.end()
        ))),
        number => Ok(number),
    }
}

fn is_backward(request: &ApiRequest) -> Result<bool, ApiError> {
    match request.query.get("order").map(String::as_str) {
        None | Some("asc") => Ok(false),
        Some("desc") => Ok(true),
        Some(_) => Err(ApiError::bad_request(
            "parameter order: it must be asc or desc",
        )),
    }
}

fn isolation(request: &ApiRequest) -> Result<IsolationLevel, ApiError> {
    let choices = "parameter isolation: it must be read_committed or read_uncommitted";
    match request.query.get("isolation").map(String::as_str) {
        None | Some("read_committed") => Ok(IsolationLevel::ReadCommitted),
        Some("read_uncommitted") => Ok(IsolationLevel::ReadUncommitted),
        Some(_) => Err(ApiError::bad_request(choices)),
    }
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (kind, argument) = text.split_once(':').unwrap_or((text, ""));
        let natural = || argument.parse::<i64>().ok().filter(|it| *it >= 0);
        let count = || argument.parse().ok().filter(|it| *it <= LAST_RECORDS_MAX);
        let start = match kind {
            "earliest" if text == kind => Some(Self::Earliest),
            "latest" if text == kind => Some(Self::Latest),
            "last" => count().map(Self::Last),
            "offset" => natural().map(Self::Offset),
            "time" => Some(Self::TimeMs(parse_time(argument)?)),
            _ => None,
        };
        start.ok_or(format!(
            "it must be earliest, latest, last:N with N up to {LAST_RECORDS_MAX}, offset:N, or \
             time:TIME, like time:2026-11-22T18:30:00Z or time:-5m"
        ))
    }
}

impl FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "json" => Ok(Self::Json),
            "ndjson" => Ok(Self::Ndjson),
            "csv" => Ok(Self::Csv),
            _ => Err("it must be json, ndjson or csv"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_budget_raises_the_time_limit_of_a_search_an_export_or_a_page() {
        let seconds = |parameters: &[(&str, &str)]| {
            let query = parameters.iter().chain(&[("budget_ms", "3600000")]);
            let request = ApiRequest {
                query: query.map(|it| (it.0.into(), it.1.into())).collect(),
                ..ApiRequest::default()
            };
            Query::parse(&request).unwrap().time_max().as_secs()
        };

        assert_eq!(seconds(&[("contains", "a")]), 30);
        assert_eq!(seconds(&[("format", "csv")]), 30);
        assert_eq!(seconds(&[("contains", "a"), ("tail", "true")]), 5);
        assert_eq!(seconds(&[]), 5);
    }
}
