//! Searches by timestamp below the local start: first the keys, then one footer, then one chunk.
//!
//! An object or a chunk that lies only partly in the searched range has just an upper bound of its
//! timestamps. The search is then narrowed, so that it never needs two chunks at once.

use std::cmp::Reverse;
use std::ops::Range;

use super::downloads::Need;
use super::fetch::{batches_of, end_of, slice_of};
use super::index::Span;
use super::locate::{ChunkPlace, Located};
use super::tiering::Tiering;
use thalweg_base::Ticks;
use thalweg_journal::{Slice, StreamId};
use thalweg_log::{LogError, Offset, Partitions, SearchPlan};

/// The next step of a search that begins below the local start.
#[derive(Debug)]
#[non_exhaustive]
pub enum RemoteSearch {
    /// The result, as `Journal::search` would return it.
    Found(Option<Slice>),
    /// No record below this offset matches: see `OffsetSearch::skip_to`.
    Skip(Offset),
    /// The range is to be divided at this offset: see `OffsetSearch::split_at`.
    Split(Offset),
    /// The search is to be repeated when its partition is in `Output::woken`.
    Loading,
}

impl Tiering {
    /// Starts to load the log start offset. The partition is in `Output::woken` once it is known.
    ///
    /// # Errors
    /// `NotLeader`.
    pub fn load_log_start(
        &mut self,
        stream: StreamId,
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<(), LogError> {
        if !self.lead(stream, log) {
            return Err(LogError::NotLeader);
        }
        self.want(
            stream,
            self.partitions[&stream].local_start,
            Need::Footer,
            now,
        );
        Ok(())
    }

    /// Advances a search whose range begins below the local start.
    ///
    /// # Errors
    /// `NotLeader`, or `RemoteMissing` if the answer may be among missing records.
    pub fn search(
        &mut self,
        plan: &SearchPlan,
        log: &mut Partitions,
        now: Ticks,
    ) -> Result<RemoteSearch, LogError> {
        let stream = plan.stream;
        if !self.lead(stream, log) {
            return Err(LogError::NotLeader);
        }
        let Some(index) = self.partitions[&stream].loaded().map(|it| &it.index) else {
            self.load_log_start(stream, log, now)?;
            return Ok(RemoteSearch::Loading);
        };
        if plan.log_start >= plan.until {
            return Ok(RemoteSearch::Found(None));
        } else if plan.log_start < index.start() {
            return Ok(RemoteSearch::Skip(index.start()));
        } else if plan.time.is_none() && plan.until > index.end() {
            return Ok(RemoteSearch::Split(index.end()));
        }
        let (from, until) = (plan.log_start, plan.until.min(index.end()));
        let spans = index.spans_from(from).take_while(|span| span.first < until);
        let best = best_of(spans.clone().enumerate(), plan.time, |it| {
            it.1.object.time_max
        });
        let before = spans.take(best.map_or(usize::MAX, |(position, _)| position));
        // The first match may have been among missing records that directly precede it.
        let uncovered =
            before.last().map_or(from, |it| it.end)..best.map_or(until, |it| it.1.first);
        let best = best.map(|(_, span)| *span);
        if plan.time.is_some() && !uncovered.is_empty() {
            return Err(self.report_missing(stream, uncovered, now));
        }
        match best {
            Some(span) => self.search_object(plan, span, now),
            None => Ok(no_match_below(until, plan)),
        }
    }

    fn search_object(
        &mut self,
        plan: &SearchPlan,
        span: Span,
        now: Ticks,
    ) -> Result<RemoteSearch, LogError> {
        let searched = span.first.max(plan.log_start)..span.end.min(plan.until);
        if let Some(split) = isolate(span.object.first..span.object.end, &searched, plan) {
            return Ok(split);
        }
        let place = match self.first_chunk_of(plan.stream, span, now) {
            Located::Chunk(place) => place,
            other => return self.load_for(plan.stream, other, (searched.start, Need::Footer), now),
        };
        let chunks = place.footer.chunks.iter().enumerate();
        let chunks = chunks.filter(|(_, it)| it.end > searched.start && it.first < searched.end);
        let Some((index, &chunk)) = best_of(chunks, plan.time, |it| it.1.time_max) else {
            return Ok(no_match_below(searched.end, plan));
        };
        let searched = chunk.first.max(searched.start)..chunk.end.min(searched.end);
        if let Some(split) = isolate(chunk.first..chunk.end, &searched, plan) {
            return Ok(split);
        }
        let located = self.unless_unreadable(plan.stream, ChunkPlace { index, ..place }, now);
        let cache = &mut self.downloads.cache;
        let Some((id, bytes)) = (match &located {
            Located::Chunk(it) => cache
                .chunk(it.id, &it.footer, index)
                .map(|bytes| (it.id, bytes)),
            _ => None,
        }) else {
            return self.load_for(plan.stream, located, (searched.start, Need::Chunk), now);
        };
        cache.note_used(id, index, true, now);
        self.wake();
        let batches = batches_of(&bytes)
            .filter(|(it, _)| end_of(it) > searched.start && it.base_offset < searched.end.0);
        // The journal has indexed a batch without timestamps by the time of its arrival.
        let time_of = |time: i64| if time < 0 { chunk.time_max } else { time };
        let Some((header, place)) = best_of(batches, plan.time, |it| time_of(it.0.max_timestamp))
        else {
            return Ok(no_match_below(searched.end, plan));
        };
        let mut slice = slice_of(plan.stream, &header, end_of(&header), bytes.slice(place));
        slice.head.time_max = time_of(header.max_timestamp);
        Ok(RemoteSearch::Found(Some(slice)))
    }

    /// Loads what a search lacks, unless it is missing.
    fn load_for(
        &mut self,
        stream: StreamId,
        located: Located,
        (offset, need): (Offset, Need),
        now: Ticks,
    ) -> Result<RemoteSearch, LogError> {
        if let Located::Missing(offsets) = located {
            return Err(self.report_missing(stream, offsets, now));
        }
        self.want(stream, offset, need, now);
        Ok(RemoteSearch::Loading)
    }
}

/// Returns the first item whose timestamp is at least `time`, or else the first with the largest.
fn best_of<T>(
    mut items: impl Iterator<Item = T>,
    time: Option<i64>,
    time_of: impl Fn(&T) -> i64,
) -> Option<T> {
    match time {
        Some(time) => items.find(|it| time_of(it) >= time),
        None => items.min_by_key(|it| Reverse(time_of(it))),
    }
}

/// Divides a search for the largest timestamp whose best candidate, with the offsets `candidate`,
/// is only `searched` in part. Its largest timestamp may lie outside of that part.
fn isolate(
    candidate: Range<Offset>,
    searched: &Range<Offset>,
    plan: &SearchPlan,
) -> Option<RemoteSearch> {
    let borders = [searched.start, searched.end].into_iter();
    let mut inner = borders.filter(|at| plan.log_start < *at && *at < plan.until);
    let is_partial = plan.time.is_none() && candidate != *searched;
    inner.next().filter(|_| is_partial).map(RemoteSearch::Split)
}

fn no_match_below(end: Offset, plan: &SearchPlan) -> RemoteSearch {
    match end < plan.until {
        true => RemoteSearch::Skip(end),
        false => RemoteSearch::Found(None),
    }
}
