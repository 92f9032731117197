//! Runs one read: a page of a browse or search, a poll of a tail, or an export.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::DecompressionLimit;
use super::backward;
use super::cursor::Cursor;
use super::decode::Decoder;
use super::encode::{self, Content};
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
    let mut scanner = Scanner::new(cluster, query, limit);
    if query.is_backward && registry.is_some() {
        scanner.time_max = scanner.time_max.max(BACKWARD_TIME_WITH_REGISTRY);
    }
    let decoder = Decoder::new(topic).with_registry(registry);
    let select = |record: &Record| {
        let decoded = Some(decoder.decode(record)).filter(|it| filter.matches(it))?;
        let cells = query.columns.cells(&decoded);
        let content = Content::of(decoded, query.value_bytes).with_columns(cells);
        let bytes = content.encoded_bytes();
        Some((content, bytes))
    };
    let outcome = read(query, &select, &mut cursor, &mut scanner).map_err(api_error)?;
    let is_complete = outcome.remaining == 0 && scanner.unavailable.is_empty();
    let has_all = outcome.page.has_all_records() && scanner.unavailable.is_empty();
    let mut records = Vec::from_iter(outcome.page.into_oldest_first());
    if query.is_backward {
        records.reverse();
    }
    let records = records.into_iter();
    if query.format != Format::Json {
        let may_lack_matches = !query.criteria.is_empty() && filter.undecoded_records() > 0;
        let is_whole = (is_complete || has_all) && !may_lack_matches;
        return Ok(encode::export(query.format, topic, records, is_whole));
    }
    let records = records.map(|it| encode::json(&it));
    let unavailable = scanner.unavailable.iter();
    let unavailable = unavailable.map(|it| json!({ "partition": it.0, "message": it.1 }));
    let progress = match outcome.remaining {
        0 => 1.0,
        remaining => cursor.covered as f64 / (cursor.covered as f64 + remaining as f64),
    };
    let mut response = json!({
        "cursor": cursor.encode(),
        "is_complete": is_complete,
        "skipped": outcome.skipped.to_string(),
        "scanned_records": scanner.scanned_records,
        "scanned_bytes": scanner.scanned_bytes,
        "progress": progress,
        "conditions": filter.conditions(),
        "undecoded_records": filter.undecoded_records(),
        "unavailable_partitions": unavailable.collect::<Value>(),
    });
    // The macro would copy them.
    response["records"] = records.collect();
    Ok(ApiResponse::Json(response))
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
