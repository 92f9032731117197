//! The objects of one partition, and which of them decides each offset below the local start.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::key::{DataObject, Object, Rank, StartMarker};
use thalweg_base::is_planted;
use thalweg_log::Offset;

/// Consecutive offsets that one data object decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    pub first: Offset,
    pub end: Offset,
    pub object: DataObject,
}

/// The remote part of a partition's log. An offset in `start..end` that no span has is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteIndex {
    /// The log start offset.
    start: Offset,
    /// The rank of the marker that decides `start`.
    start_rank: Rank,
    /// The local start.
    end: Offset,
    /// Sorted and disjoint.
    spans: VecDeque<Span>,
    /// The start markers, and the data objects that have been replaced or deleted.
    unused: BTreeSet<Object>,
    /// The size of the objects that decide all their offsets.
    bytes: u64,
}

impl Span {
    /// Returns whether the span is all of its object.
    pub fn is_whole(&self) -> bool {
        (self.first, self.end) == (self.object.first, self.object.end)
    }

    /// Returns what the span counts against `retention.bytes`. Objects that overlap must not count
    /// twice, or retention would delete too much (KAFKA-17062).
    pub(super) fn counted_bytes(&self) -> u64 {
        u64::from(self.object.bytes) * u64::from(self.is_whole())
    }
}

impl RemoteIndex {
    /// Resolves a partition's listing. For each offset below `local_start`, the covering object
    /// with the highest rank decides, and at equal rank a marker. The log starts after the highest
    /// offset that a marker decides. The lowest inferred marker decides only below all records.
    pub fn resolve(mut objects: Vec<Object>, local_start: Offset) -> Self {
        let is_marker = |it: &Object| matches!(it, Object::Marker(_));
        objects.sort_unstable_by_key(|it| Reverse((it.rank(), is_marker(it), *it)));
        if is_planted("the lowest rank decides") {
            objects.reverse();
        }
        let (mut decided, mut spans) = (BTreeMap::new(), Vec::new());
        let mut start = (Offset(0), Rank::INFERRED);
        for object in objects.iter().filter(|it| !it.is_inferred()) {
            let end = object.end().min(local_start);
            match *object {
                Object::Data(object) => {
                    let claimed = claim(&mut decided, object.first..end).into_iter();
                    spans.extend(claimed.map(|it| (it.start, it.end, object)));
                }
                Object::Marker(marker) => {
                    let last = claim(&mut decided, Offset(0)..end).pop();
                    start = last.map_or(start, |it| start.max((it.end, marker.rank)));
                }
            }
        }
        let (start, start_rank) =
            start.max((inferred_start(&objects, local_start), Rank::INFERRED));
        spans.retain(|(first, _, _)| *first >= start);
        spans.sort_unstable();
        let mut index = Self {
            start,
            start_rank,
            end: local_start,
            unused: objects.into_iter().collect(),
            ..Self::default()
        };
        for (first, end, object) in spans {
            index.unused.remove(&Object::Data(object));
            index.push(Span { first, end, object });
        }
        index
    }

    /// Returns the log start offset.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Returns a marker that decides no more than the listed ones do.
    pub(super) fn start_marker(&self) -> StartMarker {
        StartMarker {
            end: self.start,
            rank: self.start_rank,
        }
    }

    pub(super) fn is_start_inferred(&self) -> bool {
        self.start > Offset(0) && self.start_rank == Rank::INFERRED
    }

    /// Returns whether the log start may follow from objects that the listing lacks: it is
    /// inferred, or an object below it outranks its marker.
    pub(super) fn is_start_in_doubt(&self) -> bool {
        let outranks = |it: &Object| matches!(it, Object::Data(it) if it.rank > self.start_rank);
        self.is_start_inferred() || self.passed().any(outranks)
    }

    /// Returns objects that resolve to the same start and spans.
    pub(super) fn deciding_objects(&self) -> Vec<Object> {
        let marker = (self.start > Offset(0)).then_some(Object::Marker(self.start_marker()));
        let data = self.spans.iter().map(|span| Object::Data(span.object));
        data.chain(marker).collect()
    }

    /// Returns the local start.
    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Returns the size of the objects that decide all their offsets.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the spans that end above `offset`, in order.
    pub fn spans_from(&self, offset: Offset) -> impl Iterator<Item = &Span> + Clone {
        let skipped = self.spans.partition_point(|span| span.end <= offset);
        self.spans.range(skipped..)
    }

    /// Returns the ranges that no object covers.
    pub(super) fn uncovered(&self) -> impl Iterator<Item = Range<Offset>> {
        let starts = [self.start].into_iter();
        let starts = starts.chain(self.spans.iter().map(|span| span.end));
        let ends = self.spans.iter().map(|span| span.first).chain([self.end]);
        (starts.zip(ends).map(|(start, end)| start..end)).filter(|range| !range.is_empty())
    }

    /// Returns the end of the last batch that has records for consumers, or else the log start.
    pub(super) fn records_end(&self) -> Offset {
        let mut end = self.end;
        for span in self.spans.iter().rev() {
            if span.end != end {
                break;
            }
            let last = Offset(span.object.end.0 - i64::from(span.object.trailing));
            end = last.clamp(span.first, span.end);
        }
        end
    }

    pub(super) fn memory_bytes(&self) -> usize {
        (self.spans.len() + self.unused.len()) * size_of::<Span>()
    }

    /// Adds an object that this leader has uploaded, after the local start has reached its end.
    pub(super) fn add_uploaded(&mut self, object: DataObject) {
        assert!(object.first <= self.end, "a gap before {object:?}");
        if object.end <= self.end {
            return self.add_unused(Object::Data(object));
        }
        let (first, end) = (self.end, object.end);
        self.push(Span { first, end, object });
        self.end = end;
    }

    /// Remembers an object that decides nothing, so that it is deleted in time.
    pub(super) fn add_unused(&mut self, object: Object) {
        self.unused.insert(object);
    }

    /// Applies a marker of this leader, after the local start has reached its end.
    pub(super) fn add_marker(&mut self, marker: StartMarker) {
        self.unused.insert(Object::Marker(marker));
        (self.start, self.start_rank) =
            (self.start, self.start_rank).max((marker.end, marker.rank));
        self.end = self.end.max(marker.end);
        while let Some(mut span) = self.spans.pop_front_if(|it| it.first < marker.end) {
            self.bytes -= span.counted_bytes();
            if span.end <= marker.end {
                self.unused.insert(Object::Data(span.object));
            } else {
                span.first = marker.end;
                self.spans.push_front(span);
            }
        }
    }

    /// Returns the unused objects below the log start.
    fn passed(&self) -> impl Iterator<Item = &Object> {
        self.unused.iter().filter(|it| it.end() <= self.start)
    }

    /// Returns whether a commit of `start_marker` would allow an object to be deleted.
    pub(super) fn has_obsolete(&self) -> bool {
        self.passed().any(|it| is_obsolete(it, self.start_marker()))
    }

    /// Removes and returns the objects that may be deleted once `marker` is committed.
    pub(super) fn take_obsolete(&mut self, marker: StartMarker) -> Vec<Object> {
        let is_planted = is_planted("the last marker is deleted");
        // An inferred marker above the log start would hide the loss of an object.
        let decides = marker == self.start_marker() && marker.rank != Rank::INFERRED;
        let is_taken = |it: &Object| {
            is_obsolete(it, marker)
                || decides && it.is_inferred()
                || is_planted && *it == Object::Marker(marker)
        };
        self.unused.extract_if(.., is_taken).collect()
    }

    fn push(&mut self, span: Span) {
        self.bytes += span.counted_bytes();
        self.spans.push_back(span);
    }
}

/// Returns the log start that the inferred markers give, or 0 without any.
fn inferred_start(objects: &[Object], local_start: Offset) -> Offset {
    let markers = objects.iter().filter(|it| it.is_inferred());
    let Some(inferred) = markers.map(Object::end).min() else {
        return Offset(0);
    };
    let firsts = objects.iter().filter_map(|it| match it {
        Object::Data(data) => Some(data.first),
        Object::Marker(_) => None,
    });
    firsts.fold(inferred.min(local_start), Offset::min)
}

/// Returns whether `marker` proves that `object` is no longer needed.
fn is_obsolete(object: &Object, marker: StartMarker) -> bool {
    let is_superseded = match object {
        Object::Data(data) => data.rank <= marker.rank,
        Object::Marker(other) => *other != marker,
    };
    is_superseded && object.end() <= marker.end && marker.rank != Rank::INFERRED
}

/// Adds `range` to the disjoint ranges in `decided`, which maps their starts to their ends. Returns
/// the parts that were not yet among them, in order.
fn claim(decided: &mut BTreeMap<Offset, Offset>, range: Range<Offset>) -> Vec<Range<Offset>> {
    if range.is_empty() {
        return Vec::new();
    }
    let touching = decided.range(..=range.end).rev();
    let touching = touching.take_while(|(_, end)| **end >= range.start);
    let touching = Vec::from_iter(touching.map(|(start, end)| *start..*end));
    let (mut claimed, mut merged, mut next) = (Vec::new(), range.clone(), range.start);
    for other in touching.into_iter().rev() {
        decided.remove(&other.start);
        claimed.push(next..other.start);
        next = next.max(other.end);
        merged = merged.start.min(other.start)..merged.end.max(other.end);
    }
    claimed.push(next..range.end);
    claimed.retain(|it| !it.is_empty());
    decided.insert(merged.start, merged.end);
    claimed
}
