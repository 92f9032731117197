//! Rule 3: the leader uploads consecutive ranges of its partition, and trims them in order.
//!
//! It trims only what it has itself uploaded since its load. A listed object proves nothing, since
//! it may hold other records than this log, or be superseded by a marker.

use std::collections::VecDeque;
use std::sync::Arc;

use super::builder::ObjectContent;
use super::key::{DataObject, Object};
use super::load::Load;
use super::moves::JOURNAL_RETRY_WAIT;
use super::store::{Kind, Purpose};
use super::tiering::{Context, Tiering, state_of};
use super::writes::Write;
use thalweg_base::{Ticks, is_planted};
use thalweg_log::{Leadership, Offset};

/// The objects of a shard that are complete and not yet trimmed.
const UPLOADS_MAX: usize = 4;
/// The failures after which an upload gives way to a partition that has had none.
const DISPLACED_FAILURES_MIN: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// In the order of their offsets, for each partition.
    all: VecDeque<Upload>,
    pub uploaded_bytes: u64,
}

#[derive(Debug)]
struct Upload {
    leadership: Leadership,
    object: DataObject,
    /// `None` once the object is known to be stored.
    content: Option<Arc<ObjectContent>>,
    is_in_flight: bool,
    /// Those of this upload, and of the one that it repeats.
    failures: u32,
}

impl Uploads {
    pub fn memory_bytes(&self) -> usize {
        let unstored = self.all.iter().filter(|it| it.content.is_some());
        unstored.map(|it| it.object.bytes as usize).sum()
    }

    pub fn push(
        &mut self,
        leadership: Leadership,
        (object, content): (DataObject, ObjectContent),
        failures: u32,
    ) {
        self.all.push_back(Upload {
            leadership,
            object,
            content: Some(Arc::new(content)),
            is_in_flight: false,
            failures,
        });
    }

    /// Returns whether an upload of the partition has failed, and waits to be repeated.
    pub fn has_failed(&self, leadership: Leadership) -> bool {
        (self.all.iter()).any(|it| it.leadership == leadership && it.failures > 0)
    }

    pub fn on_uploaded(&mut self, leadership: Leadership, first: Offset, is_stored: bool) {
        let is_meant = |it: &&mut Upload| it.leadership == leadership && it.object.first == first;
        if let Some(upload) = self.all.iter_mut().find(is_meant) {
            upload.is_in_flight = false;
            upload.failures = upload.failures.saturating_add(1);
            if is_stored || is_planted("a failed upload is trimmed") {
                (upload.content, upload.failures) = (None, 0);
                self.uploaded_bytes += u64::from(upload.object.bytes);
            }
        }
    }

    /// Returns the partition that is to give way to one whose upload has had `failures`, and its
    /// own failures. The factor keeps refused partitions from displacing each other all the time.
    fn displaced_by(&self, failures: u32) -> Option<(Leadership, u32)> {
        let failures_min = (failures.saturating_mul(2)).saturating_add(DISPLACED_FAILURES_MIN);
        let is_idle =
            |of: Leadership| !(self.all.iter()).any(|it| it.leadership == of && it.is_in_flight);
        let mut failed = self.all.iter().filter(|it| it.failures >= failures_min);
        let upload = failed.find(|it| is_idle(it.leadership))?;
        Some((upload.leadership, upload.failures))
    }
}

impl Tiering {
    pub(super) fn start_uploads(&mut self, now: Ticks) {
        for index in 0..self.moves.uploads.all.len() {
            let upload = &self.moves.uploads.all[index];
            let (is_retry, bytes) = (upload.failures > 0, upload.object.bytes.into());
            let purpose = Purpose::Put(Write::Upload(upload.leadership, upload.object.first));
            if let Some(content) = upload.content.clone().filter(|_| !upload.is_in_flight)
                && self.may_write(Kind::Upload.lane(is_retry), now)
            {
                self.moves.uploads.all[index].is_in_flight = true;
                self.store.start((purpose, is_retry), content.put(), now);
                self.store.pace(Kind::Upload, bytes, now);
            }
        }
    }

    /// Returns whether an object of `bytes` may be built, for a partition whose last upload has had
    /// `failures`. Uploads that a working store keeps refusing are dropped for it.
    pub(super) fn has_capacity(&mut self, bytes: usize, failures: u32, now: Ticks) -> bool {
        loop {
            let uploads = &mut self.moves.uploads;
            let used = uploads.memory_bytes();
            if uploads.all.len() < UPLOADS_MAX && (used == 0 || used + bytes <= self.share) {
                return true;
            }
            let displaced = uploads.displaced_by(failures);
            let Some((leadership, failures)) =
                displaced.filter(|_| self.store.problem(now).is_none())
            else {
                return false;
            };
            // `trim_uploaded` has just validated it.
            let partition = state_of(&mut self.partitions, leadership.stream);
            partition.failed_uploads = failures;
            let loaded = partition.loaded_mut().expect("it has built an object");
            loaded.built_end = Offset(0);
            // Even if its request has failed, an object may exist.
            let dropped = uploads.all.iter().filter(|it| it.leadership == leadership);
            dropped.for_each(|it| loaded.index.add_unused(Object::Data(it.object)));
            uploads.all.retain(|it| it.leadership != leadership);
        }
    }

    /// Trims the stored uploads that no other of their partition precedes, and drops those of
    /// leaderships that have ended.
    pub(super) fn trim_uploaded(&mut self, context: &mut Context<'_>) {
        for upload in std::mem::take(&mut self.moves.uploads.all) {
            let (leadership, object) = (upload.leadership, upload.object);
            let is_current = self.is_current(leadership, context.log);
            let kept = &mut self.moves.uploads.all;
            if !is_current {
                // The memory of an upload in flight is still in use.
                kept.extend(upload.is_in_flight.then_some(upload));
                continue;
            }
            let partition = state_of(&mut self.partitions, leadership.stream);
            let is_listed = matches!(partition.load, Load::InFlight | Load::Listed(..));
            let is_next = kept.iter().all(|it| it.leadership != leadership);
            if upload.content.is_some() || !is_next || is_listed {
                kept.push_back(upload);
                continue;
            }
            let trimmed = (context.log).trim_uploaded(context.journal, &leadership, object.end);
            if trimmed.is_err() {
                self.store.wake_by(context.now + JOURNAL_RETRY_WAIT);
                kept.push_back(upload);
                continue;
            }
            let loaded = partition.loaded_mut().expect("it has built an object");
            loaded.index.add_uploaded(object);
            (partition.local_start, partition.failed_uploads) = (loaded.index.end(), 0);
            context.journal.note_change(leadership.stream);
            self.queue_move(leadership.stream);
        }
    }
}
