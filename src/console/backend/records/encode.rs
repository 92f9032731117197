//! Formats records as JSON and CSV. Keys and values are text if UTF-8, else base64.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use super::columns::Columns;
use super::decode::{Decoded, Decoding, integer, is_binary};
use super::number::Number;
use super::page::Entry;
use super::query::Format;
use super::text::unescape;
use crate::api::ApiResponse;

const KEY_BYTES_MAX: usize = 64 << 10;
/// The limit on all headers of a record together.
const HEADERS_BYTES_MAX: usize = 64 << 10;
const HEADERS_MAX: usize = 256;
/// An upper bound on the JSON around a record, a header or the columns.
const FRAME_BYTES: usize = 256;
/// The same around the decoding of a key or value.
const DECODING_FRAME_BYTES: usize = 192;
const CSV_HEADING: &str =
    "partition,offset,timestamp_ms,key,value,headers,key_encoding,value_encoding";
/// A spreadsheet evaluates a cell that begins with one of these, or with its full-width form.
const FORMULA_STARTS: &str = "=+-@\u{ff1d}\u{ff0b}\u{ff0d}\u{ff20}";

/// A spreadsheet rounds a number to this many digits.
const SPREADSHEET_DIGITS_MAX: usize = 15;

/// A record's bytes, cut to size. They are copies, because a slice would keep the whole Fetch
/// response in memory.
#[derive(Debug)]
pub struct Content {
    key: Option<Field>,
    value: Option<Field>,
    headers: Vec<(String, Option<Field>)>,
    omitted_headers: usize,
    columns: Vec<Option<String>>,
    /// The main fields of the item of an OTLP record that the columns show.
    item: Option<String>,
}

/// A key, a value, or the value of a header.
#[derive(Debug)]
struct Field {
    encoded: String,
    is_text: bool,
    /// The size before it was cut.
    size: usize,
    is_truncated: bool,
    decoding: Decoding,
    is_decoded_truncated: bool,
}

impl Content {
    pub fn of(decoded: Decoded<'_>, value_bytes: usize) -> Self {
        let Decoded { record, key, value } = decoded;
        let mut headers = Vec::new();
        let mut free = HEADERS_BYTES_MAX;
        for (name, value) in record.headers.iter().take(HEADERS_MAX) {
            let Some(left) = free.checked_sub(name.len()) else {
                break;
            };
            free = left.saturating_sub(value.as_ref().map_or(0, Bytes::len));
            let value = value
                .as_ref()
                .map(|it| Field::decoded(it, integer(it).unwrap_or_default(), left));
            headers.push((String::from_utf8_lossy(name).into_owned(), value));
        }
        Self {
            key: record
                .key
                .as_ref()
                .map(|it| Field::decoded(it, key, KEY_BYTES_MAX)),
            value: record
                .value
                .as_ref()
                .map(|it| Field::decoded(it, value, value_bytes)),
            omitted_headers: record.headers.len() - headers.len(),
            headers,
            columns: Vec::new(),
            item: None,
        }
    }

    pub fn with_columns(self, columns: Vec<Option<String>>, item: Option<String>) -> Self {
        Self {
            columns,
            item,
            ..self
        }
    }

    /// Returns an upper bound on the size of the record in JSON.
    pub fn encoded_bytes(&self) -> usize {
        let escaped = |byte| match byte {
            ..0x20 => 6,
            b'"' | b'\\' => 2,
            _ => 1,
        };
        let names = self.headers.iter().map(|(name, _)| name);
        let texts = self.fields().map(|field| &field.encoded).chain(names);
        let texts = texts.chain(self.columns.iter().flatten()).chain(&self.item);
        let decodings = || self.fields().map(|field| &field.decoding);
        let texts = texts
            .chain(decodings().flat_map(|it| it.json.iter().chain(&it.error).chain(&it.type_name)));
        let decoded = decodings().filter(|it| **it != Decoding::default()).count();
        let bytes: usize = texts.flat_map(|text| text.bytes()).map(escaped).sum();
        let frames = 1 + self.headers.len() + usize::from(!self.columns.is_empty());
        bytes + FRAME_BYTES * frames + DECODING_FRAME_BYTES * decoded
    }

    fn is_truncated(&self) -> bool {
        let is_cut = |field: &Field| field.is_truncated || field.is_decoded_truncated;
        self.omitted_headers > 0 || self.fields().any(is_cut)
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        let of_headers = self.headers.iter().flat_map(|(_, value)| value);
        self.key.iter().chain(&self.value).chain(of_headers)
    }

    fn headers_json(&self) -> Value {
        let header = |(name, value): &(String, Option<Field>)| {
            let value = value.as_ref().map(Field::json);
            json!({ "name": name, "value": value })
        };
        self.headers.iter().map(header).collect()
    }
}

impl Field {
    fn of(bytes: &[u8], bytes_max: usize) -> Self {
        let kept = &bytes[..bytes.len().min(bytes_max)];
        let is_truncated = kept.len() < bytes.len();
        let text = match std::str::from_utf8(kept) {
            // The cut has split a character.
            Err(error) if is_truncated && error.error_len().is_none() => {
                std::str::from_utf8(&kept[..error.valid_up_to()]).ok()
            }
            text => text.ok(),
        };
        Self {
            encoded: text.map_or_else(|| BASE64_STANDARD.encode(kept), str::to_owned),
            is_text: text.is_some(),
            size: bytes.len(),
            is_truncated,
            decoding: Decoding::default(),
            is_decoded_truncated: false,
        }
    }

    fn decoded(bytes: &[u8], mut decoding: Decoding, bytes_max: usize) -> Self {
        let mut field = Self::of(bytes, bytes_max);
        field.is_decoded_truncated = decoding.is_cut;
        if let Some(json) = decoding.json.as_mut().filter(|it| it.len() > bytes_max) {
            *json = Self::of(json.as_bytes(), bytes_max).encoded;
            field.is_decoded_truncated = true;
        }
        Self { decoding, ..field }
    }

    fn encoding(&self) -> &'static str {
        if self.is_text { "text" } else { "base64" }
    }

    /// Returns the cells of CSV with what the page shows, and with the name of that form.
    fn csv(&self) -> (String, String) {
        let (cell, form, is_cut) = match (&self.decoding.json, self.decoding.format) {
            (Some(json), Some(format)) => (json_cell(json), format, self.is_decoded_truncated),
            _ if self.is_text && is_binary(self.encoded.as_bytes()) => (
                csv_cell(&BASE64_STANDARD.encode(&self.encoded)),
                "base64",
                self.is_truncated,
            ),
            _ => (csv_cell(&self.encoded), self.encoding(), self.is_truncated),
        };
        let cut = if is_cut { "truncated " } else { "" };
        let guessed = if self.decoding.is_guess {
            "guessed "
        } else {
            ""
        };
        (cell, format!("{cut}{guessed}{form}"))
    }

    fn json(&self) -> Value {
        let mut field = json!({ self.encoding(): self.encoded, "size": self.size });
        let optional = [
            ("is_truncated", json!(self.is_truncated.then_some(true))),
            ("decoded", json!(self.decoding.json)),
            ("decoded_as", json!(self.decoding.format)),
            (
                "is_decoded_truncated",
                json!(self.is_decoded_truncated.then_some(true)),
            ),
            ("is_guess", json!(self.decoding.is_guess.then_some(true))),
            ("type_name", json!(self.decoding.type_name)),
            ("schema_id", json!(self.decoding.schema_id)),
            ("decode_error", json!(self.decoding.error)),
        ];
        for (name, value) in optional.into_iter().filter(|it| !it.1.is_null()) {
            field[name] = value;
        }
        field
    }
}

pub fn json(entry: &Entry<Content>) -> Value {
    let content = &entry.content;
    let mut record = json!({
        "partition": entry.partition,
        "offset": entry.offset.to_string(),
        "timestamp_ms": entry.timestamp.to_string(),
        "key": content.key.as_ref().map(Field::json),
        "value": content.value.as_ref().map(Field::json),
        "headers": content.headers_json(),
    });
    if !content.columns.is_empty() {
        record["columns"] = json!(content.columns);
    }
    if let Some(item) = &content.item {
        record["item"] = json!(item);
    }
    if content.omitted_headers > 0 {
        record["omitted_headers"] = content.omitted_headers.into();
    }
    record
}

/// What an export lacks of the records that were requested.
#[derive(Debug, Default)]
pub struct Omissions {
    /// An upper bound on the missing records of the available partitions.
    pub records_max: u64,
    pub unavailable_partitions: u64,
    /// The records that a search could not decode, and that may match.
    pub undecoded_records: u64,
}

/// Builds an attachment. Its name says how much it lacks, in whole records or parts of them.
pub fn export(
    format: Format,
    topic: &str,
    columns: &Columns,
    records: impl Iterator<Item = Entry<Content>>,
    omissions: &Omissions,
) -> ApiResponse {
    let (content_type, extension, mut text) = match format {
        Format::Csv => ("text/csv; charset=utf-8", "csv", csv_heading(columns)),
        Format::Json | Format::Ndjson => ("application/x-ndjson", "ndjson", String::new()),
    };
    let mut cut = 0;
    for entry in records {
        cut += u64::from(entry.content.is_truncated());
        text += &match format {
            Format::Csv => csv_row(&entry),
            Format::Json | Format::Ndjson => format!("{}\n", json(&entry)),
        };
    }
    let counts = [
        ("up to ", omissions.records_max, "record"),
        ("", omissions.unavailable_partitions, "partition"),
        ("up to ", omissions.undecoded_records, "undecoded record"),
        ("parts of ", cut, "record"),
    ];
    let counts = counts.into_iter().filter(|(_, count, _)| *count > 0);
    let phrases = counts.map(|(lead, count, noun)| {
        format!("{lead}{count} {noun}{}", if count == 1 { "" } else { "s" })
    });
    let lacks = phrases.reduce(|one, other| format!("{one} and {other}"));
    let remark = |it: &String| format!("-lacks-{}-incomplete", it.replace(' ', "-"));
    let remark = lacks.as_ref().map(remark).unwrap_or_default();
    ApiResponse::Download {
        content_type,
        file_name: format!("{topic}{remark}.{extension}"),
        lacks,
        bytes: text.into_bytes(),
    }
}

/// The chosen columns come last, so that the others are always at the same positions.
fn csv_heading(columns: &Columns) -> String {
    let cells = [CSV_HEADING.to_owned()]
        .into_iter()
        .chain(columns.names().map(csv_cell));
    Vec::from_iter(cells).join(",") + "\r\n"
}

fn csv_row(entry: &Entry<Content>) -> String {
    let content = &entry.content;
    let [(key, key_form), (value, value_form)] = [&content.key, &content.value].map(|it| {
        it.as_ref()
            .map_or((csv_cell(""), "null".to_owned()), Field::csv)
    });
    let timestamp = (entry.timestamp >= 0).then(|| entry.timestamp.to_string());
    let cells = [
        entry.partition.to_string(),
        entry.offset.to_string(),
        timestamp.unwrap_or_default(),
        key,
        value,
        csv_cell(&content.headers_json().to_string()),
        key_form,
        value_form,
    ];
    let columns = content
        .columns
        .iter()
        .map(|it| it.as_deref().map(json_cell).unwrap_or_default());
    Vec::from_iter(cells.into_iter().chain(columns)).join(",") + "\r\n"
}

/// Writes a number as one, and a string without its quotes and escapes.
fn json_cell(json: &str) -> String {
    let digits = json.strip_prefix('-').unwrap_or(json);
    if digits.len() > SPREADSHEET_DIGITS_MAX && digits.bytes().all(|it| it.is_ascii_digit()) {
        return format!("\"'{json}\"");
    }
    if !json.starts_with('+') && Number::parse(json.as_bytes()).is_some() {
        return json.to_owned();
    }
    // A string that was cut has no closing quote.
    let cut = || {
        let content = unescape(json.strip_prefix('"')?.as_bytes());
        Some(String::from_utf8_lossy(&content).into_owned())
    };
    let text = serde_json::from_str::<String>(json).ok().or_else(cut);
    csv_cell(
        text.as_deref()
            .filter(|it| !is_binary(it.as_bytes()))
            .unwrap_or(json),
    )
}

/// Quotes a cell (RFC 4180), with an apostrophe before text that a spreadsheet would evaluate.
fn csv_cell(text: &str) -> String {
    let visible = text.trim_start_matches(|it: char| it.is_whitespace() || it.is_control());
    let is_formula = visible.starts_with(|first| FORMULA_STARTS.contains(first));
    let apostrophe = if is_formula { "'" } else { "" };
    format!("\"{apostrophe}{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::super::decode::Decoder;
    use super::*;
    use thalweg_wire::batch::Record;

    #[test]
    fn no_cell_begins_a_formula() {
        for formula in [
            "=1",
            "+1",
            "-1",
            "@A",
            "\t=1",
            "\r\n -1",
            "\0=1",
            "\u{ff1d}1",
        ] {
            assert_eq!(csv_cell(formula), format!("\"'{formula}\""));
        }
        assert_eq!(json_cell("-1.5"), "-1.5");
        assert_eq!(json_cell(r#""=a\"b..."#), r#""'=a""b...""#);
        assert_eq!(json_cell("9007199254740993"), "\"'9007199254740993\"");
        assert_eq!(json_cell(r#""\u003d1""#), "\"'=1\"");
        assert_eq!(json_cell("-1+A1"), "\"'-1+A1\"");
        assert_eq!(csv_cell("a=\",=1"), "\"a=\"\",=1\"");
    }

    #[test]
    fn text_that_is_cut_within_a_character_stays_text() {
        let field = |bytes: &[u8]| Field::of(bytes, 3).json();

        let cut = json!({ "text": "gr", "size": 5, "is_truncated": true });
        assert_eq!(field("gr\u{fc}n".as_bytes()), cut);
        assert_eq!(field(b"gr\xc3"), json!({ "base64": "Z3LD", "size": 3 }));
    }

    #[test]
    fn a_record_of_any_shape_has_a_bounded_and_known_size() {
        let zeros = |count| Bytes::from(vec![0; count]);
        let header = |name, value| (zeros(name), Some(zeros(value)));
        for headers in [
            vec![header(0, 0); 10_000],
            vec![header(1, 50_000); 10],
            vec![header(100_000, 0)],
        ] {
            let record = Record {
                offset: i64::MAX,
                timestamp: i64::MIN,
                key: Some(zeros(100_000)),
                value: Some(zeros(100_000)),
                headers,
            };
            let content = Content::of(Decoder::new("t").decode(&record), 10);
            let entry = Entry {
                partition: i32::MAX,
                offset: record.offset,
                timestamp: record.timestamp,
                bytes: content.encoded_bytes(),
                scanned: Default::default(),
                content,
            };

            let encoded = json(&entry);

            assert!(encoded["omitted_headers"].is_u64());
            assert!(encoded.to_string().len() <= entry.bytes);
            assert!(entry.bytes < 1 << 20);
        }
    }
}
