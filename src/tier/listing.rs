//! Turns the keys of a partition's listing into its index and its leader's rank. This runs on the
//! store's thread, because a listing can have a million keys.

use std::collections::BTreeSet;

use super::index::RemoteIndex;
use super::key::{DataObject, Object, Rank};
use super::load::Place;
use thalweg_base::is_planted;
use thalweg_log::{Leadership, Offset};

/// What a listing is resolved with.
pub(super) struct Resolver {
    pub leadership: Leadership,
    pub place: Place,
    pub local_start: Offset,
    /// The objects that decide an offset so far. A listing that lacks them proves nothing.
    pub known: Vec<Object>,
    /// The leader's rank, unless this is its first load.
    pub rank: Option<Rank>,
}

/// A resolved listing.
#[derive(Debug)]
pub(super) struct Listing {
    pub place: Place,
    pub index: RemoteIndex,
    /// A rank that no listed object exceeds.
    pub rank: Rank,
    /// Whether no object is listed or known.
    pub is_empty: bool,
    /// The number of ranges that no object covers.
    pub uncovered: usize,
    /// The listed objects that end above the local start.
    pub untrimmed: Vec<Object>,
}

impl Resolver {
    pub fn resolve(self, keys: &[(String, u64)]) -> Listing {
        let parsed = keys.iter().filter_map(|it| Object::parse(&it.0, it.1));
        let place = (self.leadership.id, self.place.partition);
        let mut objects = Vec::from_iter(parsed.filter(|it| (it.0, it.1) == place).map(|it| it.2));
        let is_untrimmed = |it: &&Object| it.end() > self.local_start && !it.is_inferred();
        let untrimmed = objects.iter().filter(is_untrimmed).copied().collect();
        let all = objects.iter().chain(&self.known);
        let highest = all.map(|it| it.rank().generation).max();
        let highest = highest.filter(|_| !is_planted("a new leader has the first generation"));
        let highest = highest.unwrap_or(0);
        let next = Rank {
            generation: highest.saturating_add(1),
            epoch: self.leadership.epoch,
        };
        let rank = (self.rank).filter(|it| it.generation >= highest);
        let rank = rank.unwrap_or(next);
        // An object that was copied again may have another size than it had.
        let listed = BTreeSet::from_iter(objects.iter().map(without_size));
        let known = self.known.into_iter().map(|mut object| {
            // A deletion by this leader also outranks the objects that only now appear.
            if let Object::Marker(marker) = &mut object
                && Some(marker.rank) == self.rank
            {
                marker.rank = rank;
            }
            object
        });
        objects.extend(known.filter(|it| !listed.contains(&without_size(it))));
        let is_empty = objects.is_empty();
        let index = RemoteIndex::resolve(objects, self.local_start);
        Listing {
            place: self.place,
            uncovered: index.uncovered().count(),
            index,
            rank,
            is_empty,
            untrimmed,
        }
    }
}

fn without_size(object: &Object) -> Object {
    match *object {
        Object::Data(data) => Object::Data(DataObject { bytes: 0, ..data }),
        marker @ Object::Marker(_) => marker,
    }
}
