//! Finds the offsets at which a read begins.

use super::cursor::{self, Cursor, PARTITIONS_MAX};
use super::page::{Keep, Page};
use super::query::{Query, Start};
use super::scanner::{Ranges, Scanner, Selection, Sink};
use crate::api::ApiError;
use thalweg_base::failure::Failure;
use thalweg_client::{Cluster, EARLIEST, LATEST};

/// Each attempt of `keep_newest` reads this many times as many offsets as the one before.
const GROWTH: i64 = 8;

/// Returns the query's cursor, or a new one, with the partitions that the topic has now.
pub fn cursor_of(query: &Query, cluster: &Cluster) -> Result<Cursor, ApiError> {
    let topic = cluster.topic_id.as_u64_pair().1;
    let partition = (query.partition).or(query.cursor.as_ref().and_then(|it| it.partition));
    let partitions = partition.map_or_else(|| cluster.partitions(), |it| vec![it]);
    if let Some(cursor) = &query.cursor {
        if cursor.topic != topic {
            return Err(cursor::invalid(
                "it is of another topic, or of a deleted one",
            ));
        }
        if cursor.is_backward != query.is_backward {
            return Err(cursor::invalid("it is of the other order"));
        }
        if cursor.partition != partition || cursor.positions.len() > partitions.len() {
            return Err(cursor::invalid("it is of other partitions"));
        }
    }
    if let Some(Err(failure)) = partition.map(|it| cluster.check_partition(it)) {
        return Err(ApiError::not_found(failure.message));
    }
    if partitions.len() > PARTITIONS_MAX {
        return Err(ApiError::bad_request(format!(
            "the topic has over {PARTITIONS_MAX} partitions: give the parameter partition"
        )));
    }
    let (position, timestamp) = match query.start {
        Start::Earliest => (None, EARLIEST),
        Start::Latest | Start::Last(_) => (None, LATEST),
        Start::Offset(offset) => (Some(offset), EARLIEST),
        Start::TimeMs(time) => (None, time),
    };
    let mut cursor = query.cursor.clone().unwrap_or_else(|| Cursor {
        topic,
        partition,
        positions: partitions.iter().map(|it| (*it, position)).collect(),
        timestamp,
        covered: 0,
        is_backward: query.is_backward,
    });
    for partition in partitions {
        // All records of a partition that was added since are new.
        cursor.positions.entry(partition).or_insert(Some(0));
    }
    Ok(cursor)
}

/// Returns what remains to be read in each available partition, and how many offsets after the
/// cursor are deleted.
pub fn ranges_after(cursor: &Cursor, scanner: &mut Scanner) -> Result<(Ranges, u64), Failure> {
    let bounds = scanner.bounds(&Vec::from_iter(cursor.positions.keys().copied()))?;
    advance_to(cursor, bounds, scanner)
}

/// Returns what remains to be read backwards in each available partition.
pub fn ranges_before(cursor: &Cursor, scanner: &mut Scanner) -> Result<Ranges, Failure> {
    let bounds = scanner.bounds(&Vec::from_iter(cursor.positions.keys().copied()))?;
    let (mut ranges, _) = advance_to(cursor, bounds.clone(), scanner)?;
    for (partition, range) in &mut ranges {
        *range = bounds[partition].start..range.start.min(range.end);
    }
    Ok(ranges)
}

fn advance_to(
    cursor: &Cursor,
    mut ranges: Ranges,
    scanner: &mut Scanner,
) -> Result<(Ranges, u64), Failure> {
    let mut deleted: u64 = 0;
    let mut by_time = Vec::new();
    for (partition, range) in &mut ranges {
        match (cursor.positions[partition], cursor.timestamp) {
            (Some(next), _) if next < range.start => {
                deleted = deleted.saturating_add(range.start.abs_diff(next));
            }
            (Some(next), _) => range.start = next,
            (None, EARLIEST) => {}
            (None, LATEST) => range.start = range.end,
            (None, _) => by_time.push(*partition),
        }
    }
    let found = scanner.offsets_at(cursor.timestamp, &by_time)?;
    ranges.retain(|partition, _| !scanner.unavailable.contains_key(partition));
    for (partition, range) in &mut ranges {
        if let Some(offset) = found.get(partition) {
            range.start = offset.unwrap_or(range.end);
        }
    }
    Ok((ranges, deleted))
}

/// Advances `ranges` to their newest `count` records, as `consume --last` does: compaction,
/// markers and aborted records leave offsets without a record, so it reads back from the ends.
pub fn keep_newest(
    ranges: &mut Ranges,
    count: usize,
    scanner: &mut Scanner,
) -> Result<(), Failure> {
    if offsets_in(ranges) <= count as u64 {
        return Ok(());
    }
    let mut page = Page::new(Keep::Newest, count, usize::MAX);
    let mut span = (2 * count).div_ceil(ranges.len()).min(count) as i64 + 1;
    let mut open = ranges.clone();
    while !open.is_empty() {
        let mut ends = open.clone();
        for (partition, range) in &mut ends {
            page.forget(*partition);
            range.start = range.start.max(range.end.saturating_sub(span));
        }
        let mut sink = Sink {
            page: &mut page,
            select: &|_, _| Selection {
                content: Some(((), 0)),
                is_undecoded: false,
            },
            ends_when_full: false,
        };
        scanner.scan(&mut ends, &mut sink)?;
        if scanner.is_spent() {
            return Err(Failure::try_again(
                "finding the newest records takes too long: choose a partition, or an offset",
            ));
        }
        open.retain(|partition, range| {
            range.end.saturating_sub(span) > range.start
                && page.dropped_offset(*partition).is_none()
                && !scanner.unavailable.contains_key(partition)
        });
        span = span.saturating_mul(GROWTH);
    }
    for (partition, range) in ranges {
        range.start = page
            .dropped_offset(*partition)
            .map_or(range.start, |it| it + 1);
    }
    Ok(())
}

/// Returns the number of offsets in `ranges`.
pub fn offsets_in(ranges: &Ranges) -> u64 {
    let lengths = ranges
        .values()
        .map(|it| it.end.max(it.start).abs_diff(it.start));
    lengths.fold(0, u64::saturating_add)
}
