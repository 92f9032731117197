//! Rule 7: a PUT counts only once the identity object, and then the new object, have been read.
//!
//! The URL can lead to another store at any time, as after an unmount or a change of DNS. The
//! identity shows that it leads to the cluster's bucket now, and the object that the PUT has
//! reached it.

use std::collections::VecDeque;
use std::ops::Range;

use super::identity::Verdict;
use super::store::{Kind, Lane, Purpose};
use super::tiering::{Context, Tiering};
use thalweg_base::{Ticks, is_planted};
use thalweg_log::{Leadership, Offset, Partitions};
use thalweg_runtime::store::StoreOp;

/// The failed reads of a new object after which it is stored again.
const READ_FAILURES_MAX: u32 = 3;

/// An object that a leader stores.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    /// The marker of a partition whose records were deleted before it was tiered.
    FirstMarker(Leadership),
    Marker(Leadership),
    /// The object that begins at this offset.
    Upload(Leadership, Offset),
}

/// A write that the store has acknowledged.
#[derive(Debug)]
pub(super) struct Unverified {
    write: Write,
    key: String,
    /// The time of the PUT.
    during: Range<Ticks>,
    failed_reads: u32,
}

/// The writes that wait for their next read.
pub(super) type Writes = VecDeque<Unverified>;

impl Write {
    fn leadership(self) -> Leadership {
        match self {
            Self::FirstMarker(it) | Self::Marker(it) | Self::Upload(it, _) => it,
        }
    }
}

impl Tiering {
    /// Returns whether a PUT or a DELETE may start. If not, a step follows when it may.
    pub(super) fn may_write(&mut self, lane: Lane, now: Ticks) -> bool {
        !self.settings.is_read_only && !self.identity.is_absent() && self.store.may_start(lane, now)
    }

    pub(super) fn on_put(
        &mut self,
        (write, key): (Write, String),
        during: Range<Ticks>,
        is_stored: bool,
        log: &mut Partitions,
    ) {
        if !is_stored || is_planted("any store may take a write") {
            return self.finish_write(write, is_stored, log, during.end);
        }
        self.writes.push_back(Unverified {
            write,
            key,
            during,
            failed_reads: 0,
        });
    }

    pub(super) fn advance_writes(&mut self, context: &mut Context<'_>) {
        for it in std::mem::take(&mut self.writes) {
            let verdict = match self.is_current(it.write.leadership(), context.log) {
                true => self.identity.verdict(it.during.clone()),
                false => Verdict::Other,
            };
            let is_retry = it.failed_reads > 0;
            let lane = Kind::ReadBack.lane(is_retry);
            match verdict {
                Verdict::Other => self.finish_write(it.write, false, context.log, context.now),
                Verdict::Own if self.store.may_start(lane, context.now) => {
                    let (key, range) = (it.key.clone(), 0..1);
                    let purpose = (Purpose::ReadBack(it), is_retry);
                    (self.store).start(purpose, StoreOp::Get { key, range }, context.now);
                }
                Verdict::Own | Verdict::Pending => self.writes.push_back(it),
            }
        }
    }

    pub(super) fn on_read_back(
        &mut self,
        mut it: Unverified,
        exists: bool,
        log: &mut Partitions,
        now: Ticks,
    ) {
        it.failed_reads += u32::from(!exists);
        if exists || it.failed_reads >= READ_FAILURES_MAX {
            return self.finish_write(it.write, exists, log, now);
        }
        // The store may have changed again since the identity was read.
        it.during.end = now;
        self.writes.push_back(it);
    }

    fn finish_write(&mut self, write: Write, is_stored: bool, log: &mut Partitions, now: Ticks) {
        match write {
            Write::FirstMarker(it) => self.on_first_marker_stored(it, is_stored, log, now),
            Write::Marker(leadership) => self.on_marker_stored(leadership, is_stored, log),
            Write::Upload(it, first) => self.moves.uploads.on_uploaded(it, first, is_stored),
        }
    }
}
