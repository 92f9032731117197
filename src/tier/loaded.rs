//! What a leader knows about its partition's objects, and when it lists them again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::conflicts::Conflicts;
use super::format::Footer;
use super::index::RemoteIndex;
use super::key::{Object, Rank, StartMarker, partition_prefix};
use super::listing::Listing;
use super::load::Place;
use super::locate::{MISSING_RETRY_WAIT, Part, Unreadable};
use thalweg_base::{Span, Ticks, WallMs, is_planted};
use thalweg_log::{Leadership, Offset};
use thalweg_runtime::store::{ObjectBody, StoreOp};

/// The wait for the next listing begins with this, and doubles with each.
const LISTING_WAIT_MIN: Span = Span::seconds(1);
/// The longest wait while only the log start is in doubt. That lasts in an ordinary topic whose
/// first records were deleted before it was tiered, and a store bills each listing.
const LISTING_WAIT_MAX: Span = Span::seconds(900);

#[derive(Debug)]
pub(super) struct Loaded {
    pub topic: Arc<str>,
    pub partition: u32,
    pub prefix: String,
    /// The rank of the objects that this leader writes.
    pub rank: Rank,
    pub index: RemoteIndex,
    /// The number of ranges that no object covers.
    pub uncovered: usize,
    /// When the first listing was accepted. All missing records are older.
    pub loaded_at: Ticks,
    /// When the last listing was accepted, and the wait for the next one.
    listed: (Ticks, Span),
    pub conflicts: Conflicts,
    /// The conflicting objects that an operator has given up, and that are not yet deleted.
    pub abandoned_objects: usize,
    /// The end of the objects that are built or uploaded, and not yet in `index`.
    pub built_end: Offset,
    /// The first offset that the journal could not read, and how many moves have found that.
    pub damage: Option<(Offset, u32)>,
    /// The marker that is being stored or committed.
    pub deletion: Option<StartMarker>,
    /// When retention has last deleted records.
    pub expired_at: Option<Ticks>,
    pub unreadable: BTreeMap<Part, Unreadable>,
    /// The missing range that was logged last, by its end, and when.
    pub logged_missing: Option<(Offset, Ticks)>,
    /// The times of the batches at which groups stand, newest first.
    pub batch_times: VecDeque<(Offset, WallMs)>,
}

impl Loaded {
    pub fn new(leadership: Leadership, place: &Place, now: Ticks) -> Self {
        Self {
            topic: place.topic.clone(),
            partition: place.partition,
            prefix: partition_prefix(leadership.id, place.partition),
            rank: Rank::default(),
            index: RemoteIndex::default(),
            uncovered: 0,
            loaded_at: now,
            listed: (now, Span(0)),
            conflicts: Conflicts::default(),
            abandoned_objects: 0,
            built_end: Offset(0),
            damage: None,
            deletion: None,
            expired_at: None,
            unreadable: BTreeMap::new(),
            logged_missing: None,
            batch_times: VecDeque::new(),
        }
    }

    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// Adopts a confirmed listing, whose log starts no earlier than at `noted_start`.
    pub fn apply(
        &mut self,
        mut listing: Listing,
        noted_start: Offset,
        log_end: Offset,
        now: Ticks,
    ) {
        let (end, rank) = (noted_start.min(listing.index.end()), listing.rank);
        if end > listing.index.start() {
            listing.index.add_marker(StartMarker { end, rank });
            listing.uncovered = listing.index.uncovered().count();
        }
        let (start, is_first) = (listing.index.start(), self.listed.1 == Span(0));
        if is_first && listing.index.is_start_inferred() {
            thalweg_base::info!(
                topic = &*self.topic,
                partition = self.partition,
                "the object store has no records below offset {}, which are taken as deleted \
                 before the topic was tiered; any that appear there will be served",
                start.0
            );
        } else if !is_first && (listing.uncovered < self.uncovered || start < self.index.start()) {
            thalweg_base::info!(
                topic = &*self.topic,
                partition = self.partition,
                "objects that the store lacked have returned, and are served again"
            );
        }
        (self.rank, self.uncovered, self.index) = (listing.rank, listing.uncovered, listing.index);
        self.conflicts.update(listing.untrimmed, log_end);
        let index = &self.index;
        self.unreadable.retain(|(object, _), _| {
            let spans = index.spans_from(object.first);
            (spans.take_while(|it| it.first < object.end)).any(|it| it.object == *object)
        });
        let wait = Span(2 * self.listed.1.0).clamp(LISTING_WAIT_MIN, LISTING_WAIT_MAX);
        self.listed = (now, wait);
    }

    /// Returns whether the partition is to be listed again. `other_store_at` is when the URL has
    /// last led to another store, which may have taken the partition's deletes.
    pub fn is_listing_due(&self, other_store_at: Option<Ticks>, now: Ticks) -> bool {
        let (listed_at, wait) = self.listed;
        let is_due = |wait_max| now.since(listed_at) >= wait.min(wait_max);
        let has_fault = self.missing().is_some() || self.conflicts.has_failed_comparison();
        let is_due = has_fault && is_due(MISSING_RETRY_WAIT)
            || is_due(LISTING_WAIT_MAX) && self.index.is_start_in_doubt()
            || other_store_at.is_some_and(|at| at > listed_at);
        is_due && !is_planted("a leader lists once")
    }

    /// Returns offsets that no object covers, or whose object is known to be unreadable.
    pub fn missing(&self) -> Option<Range<Offset>> {
        let uncovered = (self.uncovered > 0).then(|| self.index.uncovered().next());
        let mut unreadable = self.unreadable.values().filter(|it| it.is_certain);
        (uncovered.flatten()).or_else(|| unreadable.next().map(|it| it.offsets.clone()))
    }

    /// Returns the end of the missing records at the start of the log, or else the log start.
    pub fn missing_end(&self) -> Offset {
        let mut end = self.index.start();
        for span in self.index.spans_from(end) {
            end = span.first;
            let failure = self.unreadable.get(&(span.object, None));
            if !failure.is_some_and(|it| it.is_certain) {
                return end;
            }
        }
        self.index.end()
    }

    /// Applies a start marker of this leader, after the local start has reached its end.
    pub fn add_marker(&mut self, marker: StartMarker) {
        self.index.add_marker(marker);
        self.unreadable.retain(|_, it| it.offsets.end > marker.end);
        if self.uncovered > 0 {
            self.uncovered = self.index.uncovered().count();
        }
    }
}

/// Returns the request that stores a start marker of the partition with `prefix`.
pub(super) fn put_marker(topic: &str, prefix: &str, marker: StartMarker) -> StoreOp {
    let key = Object::Marker(marker).key(prefix);
    let footer = Footer {
        topic: topic.to_owned(),
        key: key.clone(),
        ..Footer::default()
    };
    let body = ObjectBody::new(move || vec![footer.encode()]);
    StoreOp::Put { key, body }
}
