//! Runs one read: a page of a browse or search, a poll of a tail, or an export.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::DecompressionLimit;
use super::backward;
use super::cursor::Cursor;
use super::decode::{Decoded, Decoder};
use super::encode::{self, Content, Omissions};
use super::filter::Filter;
use super::listed::Listed;
use super::page::{Keep, Page, Tally};
use super::query::{Format, Query, Start};
use super::scanner::{Ranges, Scanner, Select, Selection, Sink};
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
    /// The records that the cursor has passed. The next read scans any others again.
    scanned: Tally,
    /// The matches that the cursor has passed, but that newer ones have pushed out of the page.
    displaced: u64,
}

/// Decodes and filters records, and keeps the first reason for not decoding one.
struct Selector<'a> {
    query: &'a Query,
    decoder: Decoder,
    filter: Filter,
    first_undecoded: OnceCell<Value>,
}

impl Outcome {
    fn omissions(&self, query: &Query, scanner: &Scanner) -> Omissions {
        let unread = self.remaining.saturating_add(self.displaced);
        let is_search = !query.criteria.is_empty();
        Omissions {
            records_max: unread.saturating_add(scanner.uncommitted_offsets),
            unavailable_partitions: scanner.unavailable.len() as u64,
            undecoded_records: if is_search { self.scanned.undecoded } else { 0 },
        }
    }
}

impl<'a> Selector<'a> {
    fn new(query: &'a Query, decoder: Decoder, filter: Filter) -> Self {
        Self {
            query,
            decoder,
            filter,
            first_undecoded: OnceCell::new(),
        }
    }

    fn select(&self, partition: i32, record: &Record) -> Selection<Content> {
        let decoded = self.decoder.decode(record);
        let reason = self.filter.why_undecoded(&decoded);
        let is_undecoded = reason.is_some();
        if let Some(reason) = reason {
            self.first_undecoded.get_or_init(|| {
                let offset = record.offset.to_string();
                json!({ "partition": partition, "offset": offset, "reason": reason })
            });
        }
        let content = self.content_of(decoded);
        Selection {
            content,
            is_undecoded,
        }
    }

    fn content_of(&self, decoded: Decoded<'_>) -> Option<(Content, usize)> {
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
    if let Some(listed) = &query.listed {
        return export_listed(query, topic, listed, &select, &mut scanner).map_err(api_error);
    }
    let outcome = read(query, &select, &mut cursor, &mut scanner).map_err(api_error)?;
    render(outcome, &selector, topic, &cursor, &scanner)
}

/// Builds the JSON or the file for what a read has found.
fn render(
    outcome: Outcome,
    selector: &Selector<'_>,
    topic: &str,
    cursor: &Cursor,
    scanner: &Scanner,
) -> Result<ApiResponse, ApiError> {
    let query = selector.query;
    let is_complete = outcome.remaining == 0 && scanner.unavailable.is_empty();
    let omissions = outcome.omissions(query, scanner);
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
        let file = encode::export(query.format, topic, &query.columns, records, &omissions);
        return Ok(file);
    }
    let undecoded = outcome.scanned.undecoded;
    let mut response = json!({
        "cursor": cursor.encode(),
        "is_complete": is_complete,
        "skipped": outcome.skipped.to_string(),
        "scanned_records": outcome.scanned.records,
        "matched_records": outcome.displaced + records.len() as u64,
        "scanned_bytes": scanner.scanned_bytes,
        "progress": progress(cursor.covered, outcome.remaining),
        "conditions": selector.filter.conditions(),
        "undecoded_records": undecoded,
        "first_undecoded": selector.first_undecoded.get().filter(|_| undecoded > 0),
        "offsets_behind_open_transaction": scanner.uncommitted_offsets.to_string(),
        "unavailable_partitions": unavailable_partitions(scanner),
    });
    // The macro would copy them.
    response["records"] = records.map(|it| encode::json(&it)).collect();
    Ok(ApiResponse::Json(response))
}

fn export_listed(
    query: &Query,
    topic: &str,
    listed: &Listed,
    select: Select<'_, Content>,
    scanner: &mut Scanner,
) -> Result<ApiResponse, Failure> {
    let mut page = Page::new(Keep::Oldest, query.limit, query.page_bytes_max());
    listed.scan(select, &mut page, scanner)?;
    let records = Vec::from_iter(page.into_oldest_first());
    let omissions = Omissions {
        records_max: listed.0.len().saturating_sub(records.len()) as u64,
        ..Omissions::default()
    };
    let (columns, records) = (&query.columns, records.into_iter());
    Ok(encode::export(
        query.format,
        topic,
        columns,
        records,
        &omissions,
    ))
}

fn unavailable_partitions(scanner: &Scanner) -> Value {
    let row = |(partition, why)| json!({ "partition": partition, "message": why });
    scanner.unavailable.iter().map(row).collect()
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
    let keep = if query.keeps_newest() {
        Keep::Newest
    } else {
        Keep::Oldest
    };
    let mut page = Page::new(keep, query.limit, query.page_bytes_max());
    let mut sink = Sink {
        page: &mut page,
        select,
        ends_when_full: is_search && keep == Keep::Oldest,
    };
    // The caller's budget counts only now, since no cursor can resume the search for the starts.
    scanner.time_max = scanner.time_max.min(query.budget);
    scanner.scanned_bytes = 0;
    scanner.scan(&mut ranges, &mut sink)?;
    let displaced = match keep {
        Keep::Newest => page.dropped_count,
        Keep::Oldest => 0,
    };
    let mut scanned = Tally::default();
    for (partition, seen) in &scanner.seen {
        let closed = page
            .closed_at(*partition)
            .and(page.scanned_at_dropped(*partition));
        scanned.add(closed.map_or(seen.tally, |[before, _]| before));
    }
    for (partition, range) in &mut ranges {
        range.start = page.closed_at(*partition).unwrap_or(range.start);
        cursor.positions.insert(*partition, Some(range.start));
    }
    let remaining = offsets_in(&ranges);
    cursor.covered = cursor.covered.saturating_add(offsets - remaining);
    Ok(Outcome {
        page,
        skipped: skipped.saturating_add(displaced),
        remaining,
        scanned,
        displaced,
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
    let (page, scanned) = backward::scan(query, select, &mut ranges, scanner)?;
    for (partition, range) in &ranges {
        cursor.positions.insert(*partition, Some(range.end));
    }
    let remaining = offsets_in(&ranges);
    cursor.covered = cursor.covered.saturating_add(offsets - remaining);
    Ok(Outcome {
        page,
        skipped: 0,
        remaining,
        scanned,
        displaced: 0,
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
