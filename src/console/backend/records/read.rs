//! Runs one read: a page of a browse or search, a poll of a tail, or an export.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::DecompressionLimit;
use super::backward;
use super::cursor::Cursor;
use super::decode::Decoder;
use super::encode::{self, Content};
use super::filter::Filter;
use super::page::{Keep, Page};
use super::query::{Format, Query, Start};
use super::scanner::{Ranges, Scanner, Select, Sink};
use super::starts::{cursor_of, keep_newest, offsets_in, ranges_after, ranges_before};
use crate::api::{ApiError, ApiResponse};
use crate::backend::api_error;
use thalweg_base::failure::Failure;
use thalweg_client::{Admin, EARLIEST};
use thalweg_schema::Registry;
use thalweg_wire::batch::Record;

/// A backward read fails unless it finishes a window, and lookups of schemas can take 7 s of that.
const BACKWARD_TIME_WITH_REGISTRY: Duration = Duration::from_secs(12);

struct Outcome {
    page: Page<Content>,
    /// The offsets that were deleted before they were read, or that a tail has left out.
    skipped: u64,
    /// The offsets after the cursor, in the available partitions.
    remaining: u64,
}

/// Decodes and filters records, and counts those that are not decoded.
struct Selector<'a> {
    query: &'a Query,
    decoder: Decoder,
    filter: Filter,
    undecoded_records: Cell<u64>,
    first_undecoded: OnceCell<Value>,
}

impl<'a> Selector<'a> {
    fn new(query: &'a Query, decoder: Decoder, filter: Filter) -> Self {
        Self {
            query,
            decoder,
            filter,
            undecoded_records: Cell::new(0),
            first_undecoded: OnceCell::new(),
        }
    }

    fn select(&self, partition: i32, record: &Record) -> Option<(Content, usize)> {
        let decoded = self.decoder.decode(record);
        if let Some(reason) = self.filter.why_undecoded(&decoded) {
            self.undecoded_records.set(self.undecoded_records.get() + 1);
            self.first_undecoded.get_or_init(|| {
                let offset = record.offset.to_string();
                json!({ "partition": partition, "offset": offset, "reason": reason })
            });
        }
        let item = self.filter.select(&decoded)?.item;
        let cells = self.query.columns.cells(&decoded, item.as_ref());
        let item = item.map(|it| it.summary());
        let content = Content::of(decoded, self.query.value_bytes).with_columns(cells, item);
        let bytes = content.encoded_bytes();
        Some((content, bytes))
    }
}

pub fn respond(
    query: &Query,
    admin: &Admin,
    topic: &str,
    limit: DecompressionLimit,
    registry: Option<&Arc<Registry>>,
) -> Result<ApiResponse, ApiError> {
    let filter = query.criteria.compile()?;
    let cluster = admin.leaders_of(topic).map_err(api_error)?;
    let mut cursor = cursor_of(query, &cluster)?;
    let decoder = Decoder::with(topic, registry, &query.choices)?;
    let selector = Selector::new(query, decoder, filter);
    let mut scanner = Scanner::new(cluster, query, limit);
    if query.is_backward && registry.is_some() {
        scanner.time_max = scanner.time_max.max(BACKWARD_TIME_WITH_REGISTRY);
    }
    let select = |partition, record: &Record| selector.select(partition, record);
    let outcome = read(query, &select, &mut cursor, &mut scanner).map_err(api_error)?;
    let is_complete = outcome.remaining == 0 && scanner.unavailable.is_empty();
    let has_all = outcome.page.has_all_records() && scanner.unavailable.is_empty();
    let mut records = Vec::from_iter(outcome.page.into_oldest_first());
    // A part of the topic is no reason to refuse: later records may have other types.
    let is_all = is_complete && query.cursor.is_none() && !query.is_tail;
    let refusal = selector.filter.refusal();
    if let Some(why) = refusal.filter(|_| is_all && records.is_empty()) {
        return Err(ApiError::new(400, "incomparable", why));
    }
    if query.is_backward {
        records.reverse();
    }
    let records = records.into_iter();
    if query.format != Format::Json {
        let may_lack_matches = !query.criteria.is_empty() && selector.undecoded_records.get() > 0;
        let has_ended = is_complete && scanner.uncommitted_offsets == 0;
        let is_whole = (has_ended || has_all) && !may_lack_matches;
        let file = encode::export(query.format, topic, &query.columns, records, is_whole);
        return Ok(file);
    }
    let unavailable = scanner.unavailable.iter();
    let unavailable = unavailable.map(|it| json!({ "partition": it.0, "message": it.1 }));
    let mut response = json!({
        "cursor": cursor.encode(),
        "is_complete": is_complete,
        "skipped": outcome.skipped.to_string(),
        "scanned_records": scanner.scanned_records,
        "scanned_bytes": scanner.scanned_bytes,
        "progress": progress(cursor.covered, outcome.remaining),
        "conditions": selector.filter.conditions(),
        "undecoded_records": selector.undecoded_records.get(),
        "first_undecoded": selector.first_undecoded.get(),
        "offsets_behind_open_transaction": scanner.uncommitted_offsets.to_string(),
        "unavailable_partitions": unavailable.collect::<Value>(),
    });
    // The macro would copy them.
    response["records"] = records.map(|it| encode::json(&it)).collect();
    Ok(ApiResponse::Json(response))
}

fn progress(covered: u64, remaining: u64) -> f64 {
    match remaining {
        0 => 1.0,
        _ => covered as f64 / (covered as f64 + remaining as f64),
    }
}

/// Reads from `cursor` on, and advances it.
fn read(
    query: &Query,
    select: Select<'_, Content>,
    cursor: &mut Cursor,
    scanner: &mut Scanner,
) -> Result<Outcome, Failure> {
    if query.is_backward {
        return read_backward(query, select, cursor, scanner);
    }
    let (mut ranges, mut skipped) = first_ranges(query, cursor, scanner)?;
    let offsets = offsets_in(&ranges);
    let is_search = !query.criteria.is_empty();
    // A filtered tail reads everything, or it would miss matches.
    if query.is_tail && !is_search {
        keep_newest(&mut ranges, query.limit, scanner)?;
        skipped = skipped.saturating_add(offsets - offsets_in(&ranges));
    }
    let keep = if query.is_tail {
        Keep::Newest
    } else {
        Keep::Oldest
    };
    let mut page = Page::new(keep, query.limit, query.page_bytes_max());
    let mut sink = Sink {
        page: &mut page,
        select,
        ends_when_full: is_search && !query.is_tail,
    };
    // The caller's budget counts only now, since no cursor can resume the search for the starts.
    scanner.time_max = scanner.time_max.min(query.budget);
    (scanner.scanned_records, scanner.scanned_bytes) = (0, 0);
    scanner.scan(&mut ranges, &mut sink)?;
    if query.is_tail {
        skipped = skipped.saturating_add(page.dropped_count);
    }
    for (partition, range) in &mut ranges {
        range.start = page.closed_at(*partition).unwrap_or(range.start);
        cursor.positions.insert(*partition, Some(range.start));
    }
    let remaining = offsets_in(&ranges);
    cursor.covered = cursor.covered.saturating_add(offsets - remaining);
    Ok(Outcome {
        page,
        skipped,
        remaining,
    })
}

fn read_backward(
    query: &Query,
    select: Select<'_, Content>,
    cursor: &mut Cursor,
    scanner: &mut Scanner,
) -> Result<Outcome, Failure> {
    let mut ranges = ranges_before(cursor, scanner)?;
    let offsets = offsets_in(&ranges);
    let page = backward::scan(query, select, &mut ranges, scanner)?;
    for (partition, range) in &ranges {
        cursor.positions.insert(*partition, Some(range.end));
    }
    let remaining = offsets_in(&ranges);
    cursor.covered = cursor.covered.saturating_add(offsets - remaining);
    Ok(Outcome {
        page,
        skipped: 0,
        remaining,
    })
}

/// Returns the offsets from the query's start on, and how many more were deleted.
fn first_ranges(
    query: &Query,
    cursor: &Cursor,
    scanner: &mut Scanner,
) -> Result<(Ranges, u64), Failure> {
    let (Start::Last(count), None) = (query.start, &query.cursor) else {
        return ranges_after(cursor, scanner);
    };
    let whole = Cursor {
        timestamp: EARLIEST,
        ..cursor.clone()
    };
    let (mut ranges, _) = ranges_after(&whole, scanner)?;
    keep_newest(&mut ranges, count, scanner)?;
    Ok((ranges, 0))
}
