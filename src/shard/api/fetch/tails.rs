//! The batches that other shards have sent with `Changed`, until a tailing consumer fetches them.
//!
//! `Changed` makes its partitions due as always. Their read is then answered from here if it is the
//! very read that the owner has done, and otherwise goes to the owner. Plain state, without I/O.

use std::collections::hash_map::Entry;

use crate::message::{FetchPart, FetchedPart, Results};
use crate::reservation::{Reservation, ReservedTotal};
use thalweg_base::limits::FETCH_BATCHES_MAX;
use thalweg_base::{IdMap, ShardId};
use thalweg_journal::StreamId;

use super::forgotten::Location;

/// The budget of a shard.
const BYTES_MAX: u64 = 1 << 20;

/// A consumer that lets this many changes of a partition pass without a fetch is not tailing. It
/// costs less if its watches end with their first change.
const CHANGES_MAX: usize = 16;

/// The sessions and kept fetches that are tailing, by the id of their watches.
#[derive(Debug, Default)]
pub struct Tails {
    by_watch: IdMap<i32, Tail>,
    bytes: ReservedTotal,
}

#[derive(Debug, Default)]
struct Tail {
    /// The partitions that the owner has been asked to watch since the last `EndWatch`. Batches of
    /// others were sent before that message, and no `Changed` would follow them.
    watched: IdMap<Location, ()>,
    /// The latest result of each partition that is due.
    reads: IdMap<Location, EarlierRead>,
}

#[derive(Debug)]
struct EarlierRead {
    read: FetchedPart,
    changes: usize,
    memory: Reservation,
}

impl Tails {
    /// Notes that a fetch was waiting when another shard had new batches.
    pub fn begin(&mut self, watch: i32) {
        self.by_watch.entry(watch).or_default();
    }

    /// Notes the end of a session or of a kept fetch.
    pub fn end(&mut self, watch: i32) {
        self.by_watch.remove(&watch);
    }

    /// Notes the end of one partition's watch.
    pub fn forget(&mut self, watch: i32, location: Location) {
        if let Some(tail) = self.by_watch.get_mut(&watch) {
            tail.watched.remove(&location);
            tail.reads.remove(&location);
        }
    }

    /// Drops all batches, because a consumer that has stopped would hold them for ever.
    pub fn expire(&mut self) {
        if self.bytes.bytes() > 0 {
            (self.by_watch.values_mut()).for_each(|tail| tail.reads.clear());
        }
    }

    /// Notes that `owner` is asked for `parts`. Returns whether the consumer is tailing.
    pub fn on_reading(&mut self, watch: i32, owner: ShardId, parts: &[FetchPart]) -> bool {
        let Some(tail) = self.by_watch.get_mut(&watch) else {
            return false;
        };
        for part in parts {
            tail.watched.insert((owner, part.stream), ());
            tail.reads.remove(&(owner, part.stream));
        }
        true
    }

    /// Takes the contents of a `Changed`. Returns the streams whose watch the caller must end.
    pub fn on_changed(
        &mut self,
        watch: i32,
        owner: ShardId,
        streams: &[StreamId],
        reads: Vec<FetchedPart>,
    ) -> Vec<StreamId> {
        let mut unwanted = Vec::new();
        let mut reads = reads.into_iter().peekable();
        for &stream in streams {
            let read = reads.next_if(|it| it.plan.stream == stream);
            let is_watched = read.is_some();
            if read.is_some_and(|read| self.keep(watch, (owner, stream), read)) {
                continue;
            }
            self.forget(watch, (owner, stream));
            unwanted.extend(is_watched.then_some(stream));
        }
        unwanted
    }

    fn keep(&mut self, watch: i32, location: Location, read: FetchedPart) -> bool {
        let bytes = read.bytes() + size_of::<EarlierRead>();
        let tail = self.by_watch.get_mut(&watch);
        let Some(tail) = tail.filter(|it| it.watched.contains_key(&location)) else {
            return false;
        };
        let changes = match tail.reads.entry(location) {
            Entry::Occupied(mut known) if known.get().is_followed_by(&read) => {
                known.get_mut().append(read, bytes)
            }
            entry => {
                entry.insert_entry(EarlierRead {
                    read,
                    changes: 1,
                    memory: self.bytes.reserve(bytes),
                });
                1
            }
        };
        let is_tailing = changes <= CHANGES_MAX && self.bytes.bytes() <= BYTES_MAX;
        if !is_tailing {
            self.end(watch);
        }
        is_tailing
    }

    /// Returns the results of `parts` if all of them are here, and fit into `bytes_max`.
    pub fn take(
        &mut self,
        watch: i32,
        owner: ShardId,
        parts: &[FetchPart],
        bytes_max: usize,
    ) -> Option<Results<FetchedPart>> {
        let reads = &mut self.by_watch.get_mut(&watch)?.reads;
        let (mut bytes, mut batches) = (0, 0);
        for part in parts {
            let earlier = reads.get(&(owner, part.stream))?;
            bytes += earlier.bytes_for(part)?;
            batches += earlier.read.weight();
        }
        // A read without partitions polls the owner.
        if parts.is_empty() || bytes > bytes_max || batches > FETCH_BATCHES_MAX {
            return None;
        }
        // A request that names a partition twice gets `None`, and so a read by the owner.
        let result_of =
            |it: &FetchPart| Some((it.place, Ok(reads.remove(&(owner, it.stream))?.read)));
        parts.iter().map(result_of).collect()
    }
}

impl EarlierRead {
    fn is_followed_by(&self, next: &FetchedPart) -> bool {
        let (plan, next) = (&self.read.plan, &next.plan);
        next.from == plan.until.max(plan.from)
            && next.log_start == plan.log_start
            && next.leader_epoch == plan.leader_epoch
            && next.isolation == plan.isolation
    }

    /// Extends the read by the one that follows it, and returns the number of its changes.
    fn append(&mut self, next: FetchedPart, bytes: usize) -> usize {
        let from = self.read.plan.from;
        self.read.plan = next.plan;
        self.read.plan.from = from;
        if self.read.batches.is_empty() {
            self.read.readable = next.readable;
        } else if !next.batches.is_empty() {
            let both = self.read.readable.zip(next.readable);
            self.read.readable = both.map(|(earlier, later)| earlier.followed_by(later));
        }
        self.read.batches.extend(next.batches);
        self.memory.resize_part(0, bytes);
        self.changes += 1;
        self.changes
    }

    /// Returns the size of the result, if the owner would give the same one for `part`.
    fn bytes_for(&self, part: &FetchPart) -> Option<usize> {
        let (plan, ask, bytes) = (&self.read.plan, &part.ask, self.read.bytes());
        let is_same = ask.from == plan.from
            && ask.isolation == plan.isolation
            && ask.leader_epoch.is_none_or(|it| it == plan.leader_epoch);
        (is_same && bytes <= ask.bytes_max.as_usize()).then_some(bytes)
    }
}
