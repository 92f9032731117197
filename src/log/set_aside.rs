//! Copies of records that a replica had to remove without proof that they exist elsewhere.
//!
//! A copy is a partition of its own in the same journal, with the offsets and batches of the
//! original. No node leads it, so it is never written, replicated or compacted. Its topic's
//! retention applies once it is complete, unless it was begun before metadata version 15.
//!
//! The journal is recovered in order, so a copy needs no flush before its original is truncated. A
//! copy that a crash has interrupted is continued when the truncation is attempted again. It
//! is read first, because an old copy of the same records looks alike, and nothing repairs a copy.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::config::TopicConfig;
use super::damage::{DamagedRange, RepairStatus};
use super::error::LogError;
use super::offset::{AckToken, LeaderEpoch, Offset};
use super::partition::Partition;
use super::partitions::{Partitions, partition_at};
use super::pending::Pending;
use super::replicated::{Followed, SetId, pending};
use thalweg_base::scale::Limit;
use thalweg_base::{ByteCount, Now};
use thalweg_journal::{
    Entry, Index, Journal, JournalError, ReadDone, ReadRequest, ReadToken, Sequence, Slice,
    StreamId,
};

/// The token of the journal reads that copy records to set them aside.
pub const SET_ASIDE_READ: ReadToken = thalweg_journal::SET_ASIDE;

/// The set of the copies. No node leads it.
const SET_ASIDE: SetId = SetId(u32::MAX - 3);

/// The lowest stream id of a copy. The id also holds the original's, and the copy's number.
const FIRST_STREAM: u64 = 1 << 62;
const NUMBER_BITS: u32 = 23;

/// The identity of a copy within its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyId {
    /// The partition that the records are from.
    pub original: StreamId,
    /// A number that the shard uses only once, because the journal never reuses a stream id.
    pub number: u32,
}

impl CopyId {
    /// Returns the copy that a stream holds, or `None` for any other stream.
    pub fn of(stream: StreamId) -> Option<Self> {
        let bits = stream.0.checked_sub(FIRST_STREAM)?;
        Some(Self {
            original: StreamId(bits >> NUMBER_BITS),
            number: (bits % (1 << NUMBER_BITS)) as u32,
        })
    }

    /// Returns the copy's stream, or `None` if the original's id or the number is too large.
    pub fn stream(self) -> Option<StreamId> {
        let fits = self.original.0 < FIRST_STREAM >> NUMBER_BITS && self.number < 1 << NUMBER_BITS;
        let bits = self.original.0 << NUMBER_BITS | u64::from(self.number);
        fits.then_some(StreamId(FIRST_STREAM | bits))
    }
}

/// A summary of a copy, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyFacts {
    pub id: CopyId,
    pub offsets: Range<Offset>,
    pub bytes: ByteCount,
    /// Whether records are still being copied, or wait for disk space or for a leader.
    pub is_incomplete: bool,
}

/// The copying of one partition's records.
#[derive(Clone, Debug)]
struct Job {
    records: Range<Offset>,
    copy: Option<StreamId>,
    /// The offsets that the copy had before this job, and that are not yet known to be readable.
    unverified: Range<Offset>,
    /// Whether the job may continue an existing copy. It tries only one.
    may_resume: bool,
    /// The offset at which the last read has failed on damage.
    damaged_at: Option<Offset>,
    /// The damage that a read has last found. The shard's list may be full, and stay so until this
    /// replica has rejoined its leader.
    damage: Option<DamagedRange>,
    is_done: bool,
    /// Whether a truncation waits for the job. If the replica has kept the records after all, their
    /// copy is a duplicate, which may be deleted or damaged before the next truncation.
    is_awaited: bool,
}

/// The copies of a shard, and those that are being made.
#[derive(Debug, Default)]
pub(super) struct SetAside {
    /// The streams of all copies.
    pub copies: BTreeSet<StreamId>,
    /// Those of them to which retention applies.
    pub expiring: BTreeSet<StreamId>,
    /// The jobs by the stream of their original. One ends when that is truncated.
    jobs: BTreeMap<StreamId, Job>,
    /// The originals that had copies at the start, and have not been reconciled with a leader
    /// since. Jobs are not stored, so these copies may have been interrupted.
    unreconciled: BTreeSet<StreamId>,
    /// The originals whose jobs may have work. The first is being copied.
    queue: VecDeque<StreamId>,
    /// The originals whose jobs were added since the last `take_set_aside`.
    added: Vec<StreamId>,
    is_reading: bool,
    is_stopped: bool,
    /// The original of the read in flight, unless its job has ended since.
    read_for: Option<StreamId>,
    /// The write group of the last copied entries. Waiting for its flush leaves the disk to others.
    staged: Sequence,
}

impl SetAside {
    /// Returns true if these records are copied, or the operator has given them up.
    pub fn has_copied(&self, stream: StreamId, records: &Range<Offset>) -> bool {
        let job = self.jobs.get(&stream);
        job.is_some_and(|job| job.is_done && job.is_awaited && job.covers(records))
    }

    /// Returns true if `note_reconciled` would change nothing for any partition.
    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.unreconciled.is_empty()
    }

    /// Records that the partition leads, or follows a leader that has all its records.
    pub fn note_reconciled(&mut self, stream: StreamId) {
        self.unreconciled.remove(&stream);
        if let Some(job) = self.jobs.get_mut(&stream) {
            job.is_awaited = false;
        }
    }

    /// Returns true if records of the partition are being set aside, or wait for that.
    pub fn has_job(&self, stream: StreamId) -> bool {
        self.jobs.contains_key(&stream)
    }

    /// Starts to copy these records, unless a job has them already.
    pub fn request(&mut self, stream: StreamId, records: Range<Offset>) {
        let running = self.jobs.get_mut(&stream).filter(|it| !it.is_done);
        if let Some(job) = running.filter(|it| it.covers(&records)) {
            job.is_awaited = true;
            return;
        }
        self.end_job(stream);
        let job = Job {
            records,
            copy: None,
            unverified: Offset(0)..Offset(0),
            may_resume: true,
            damaged_at: None,
            damage: None,
            is_done: false,
            is_awaited: true,
        };
        self.jobs.insert(stream, job);
        self.queue.push_back(stream);
        self.added.push(stream);
    }

    /// Ends the job of a partition that is truncated or deleted.
    pub fn end_job(&mut self, stream: StreamId) {
        self.jobs.remove(&stream);
        self.unreconciled.remove(&stream);
        self.read_for.take_if(|it| *it == stream);
    }
}

impl Job {
    fn covers(&self, records: &Range<Offset>) -> bool {
        self.records.start <= records.start && records.end <= self.records.end
    }

    /// Handles a read of the unverified offsets. After damage the job makes a new copy.
    fn verify(&mut self, read: Result<Vec<Slice>, JournalError>) {
        match read {
            Ok(slices) if !slices.iter().any(|it| it.head.is_gap_marker()) => {
                let end = slices.last().map(|it| it.head.end().into());
                self.unverified.start = end.unwrap_or(self.unverified.start);
            }
            Ok(_) | Err(JournalError::Lost { .. }) => {
                (self.copy, self.unverified.start) = (None, self.unverified.end);
            }
            Err(_) => {}
        }
    }
}

impl Partitions {
    /// Copies the next records that must be set aside. Call once per turn, with the result of the
    /// read `SET_ASIDE_READ` if that has ended.
    #[inline]
    pub fn continue_set_aside(&mut self, journal: &mut Journal, read: Option<ReadDone>, now: Now) {
        if let Some(done) = read {
            self.set_aside.is_reading = false;
            self.store_copied(journal, done, now);
        }
        if !self.set_aside.queue.is_empty() {
            self.read_next_to_copy(journal, now);
        }
    }

    fn read_next_to_copy(&mut self, journal: &mut Journal, now: Now) {
        let state = &mut self.set_aside;
        if state.is_reading || state.is_stopped || journal.flushed() < state.staged {
            return;
        }
        let has_ended = |stream: &mut StreamId| state.jobs.get(stream).is_none_or(|it| it.is_done);
        while state.queue.pop_front_if(has_ended).is_some() {}
        let Some(stream) = state.queue.front().copied() else {
            return;
        };
        let Some((source, unread)) = self.prepare_copy(journal, stream) else {
            // A smaller copy may fit, and each must be listed for the operator.
            return self.set_aside.queue.rotate_left(1);
        };
        self.set_aside.read_for = Some(stream);
        let marker = unread
            .is_empty()
            .then(|| self.gap_marker_to_copy(stream, unread.start));
        let done = match marker {
            Some(marker) => Some(ReadDone::new(SET_ASIDE_READ, Ok(Vec::from_iter(marker)))),
            None => journal.read(ReadRequest {
                token: SET_ASIDE_READ,
                stream: source,
                from: unread.start.into(),
                until: unread.end.into(),
                bytes_max: ByteCount(Limit::SetAsideReads.scaled_in_tests(512 << 10, 300)),
                first_whole: true,
                entries_max: Limit::SetAsideReads.scaled_in_tests(4_096, 3),
            }),
        };
        match done {
            Some(done) => self.store_copied(journal, done, now),
            None => self.set_aside.is_reading = true,
        }
    }

    fn gap_marker_to_copy(&self, stream: StreamId, from: Offset) -> Option<Slice> {
        let found = self.set_aside.jobs.get(&stream)?.damage;
        let range = self.damaged_at(stream, from).or(found)?;
        self.gap_marker_in(&range, stream, from)
    }

    /// Finds or creates the copy of a job. Returns the stream and the offsets to read next, which
    /// are empty at damage, or `None` if there is nothing to do now.
    fn prepare_copy(
        &mut self,
        journal: &mut Journal,
        stream: StreamId,
    ) -> Option<(StreamId, Range<Offset>)> {
        let job = self.set_aside.jobs.get(&stream)?;
        let records = job.records.clone();
        let copy = job.copy.or_else(|| self.interrupted_copy(stream, job));
        let copy = copy.or_else(|| self.create_copy(journal, stream, records.start))?;
        let (next, local_start) = (self.find(copy)?.end, self.find(stream)?.local_start);
        if next < local_start {
            // Retention has overtaken the copy. The next attempt to truncate requests the rest.
            self.set_aside.end_job(stream);
            return None;
        }
        let job = self.set_aside.jobs.get_mut(&stream)?;
        if job.copy.replace(copy).is_none() {
            (job.unverified, job.may_resume) = (records.start..next, false);
        }
        if !job.unverified.is_empty() {
            return Some((copy, job.unverified.clone()));
        }
        job.is_done = next >= records.end;
        // The copy must not take the space that producers need.
        let usable = journal.disk_space().map_or(u64::MAX, |it| it.usable.0);
        let fits = journal.size_from(stream, next.into()).0.0 <= usable / 2;
        (fits && !job.is_done).then(|| (stream, next..job.damaged_at.take().unwrap_or(records.end)))
    }

    /// Returns the newest copy that has a prefix of the job's records.
    fn interrupted_copy(&self, stream: StreamId, job: &Job) -> Option<StreamId> {
        let (original, records) = (self.find(stream).filter(|_| job.may_resume)?, &job.records);
        let copies = self.copies_of(stream).filter_map(|copy| self.find(copy));
        let found = copies.filter(|copy| {
            copy.local_start == records.start
                && copy.end <= records.end
                && is_part_of(copy, original)
        });
        found.map(|copy| copy.stream).max()
    }

    fn create_copy(
        &mut self,
        journal: &mut Journal,
        original: StreamId,
        start: Offset,
    ) -> Option<StreamId> {
        let counted = journal.range(StreamId::SET_ASIDE_COUNT);
        // The count is missing if damage has destroyed its row.
        let existing = self.copies_of(original).filter_map(CopyId::of).last();
        let counted = u32::try_from(counted.map_or(0, |(count, _)| count.0)).ok()?;
        let number = counted.max(existing.map_or(0, |it| it.number)) + 1;
        let copy = CopyId { original, number }.stream()?;
        let count = Index(number.into());
        journal.trim(StreamId::SET_ASIDE_COUNT, count).ok()?;
        journal.trim(copy, start.into()).ok()?;
        self.create(copy, LeaderEpoch(0), self.unconfigured.clone());
        self.start_at(self.slot(copy).ok()?, start);
        self.find_mut(copy)?.enter(SET_ASIDE);
        journal.create_stream(copy, self);
        Some(copy)
    }

    /// Appends the result of a read to its copy. After any error the next turn reads again.
    fn store_copied(&mut self, journal: &mut Journal, done: ReadDone, now: Now) {
        let stream = self.set_aside.read_for.take();
        let job = stream.and_then(|stream| self.set_aside.jobs.get_mut(&stream));
        let Some((copy, job)) = job
            .filter(|it| !it.is_done)
            .and_then(|it| Some((it.copy?, it)))
        else {
            return;
        };
        if !job.unverified.is_empty() {
            return job.verify(done.result);
        }
        match done.result {
            Ok(slices) => _ = self.append_to_copy(journal, copy, &slices, now),
            Err(JournalError::Lost { first, end, .. }) => {
                job.damaged_at = Some(first.into());
                job.damage = Some(DamagedRange {
                    first: first.into(),
                    end: end.into(),
                    row: None,
                    term: None,
                    status: RepairStatus::Found,
                    retry_at: now.ticks,
                    resync: None,
                });
                self.collect_damage(journal);
            }
            Err(_) => {}
        }
        self.pending.discard(SET_ASIDE, &BTreeSet::from([copy]));
        if let Some(copy) = self.find_mut(copy) {
            copy.advance_high_watermark(copy.end);
            copy.settle_transactions(&mut Vec::new());
        }
        journal.end_linger();
        self.set_aside.staged = journal.newest_staged();
    }

    fn append_to_copy(
        &mut self,
        journal: &mut Journal,
        copy: StreamId,
        slices: &[Slice],
        now: Now,
    ) -> Result<(), LogError> {
        let slot = self.slot(copy)?;
        let start = partition_at(&mut self.slots, slot).local_start;
        for slice in slices {
            let mut entry = Entry::copy_of(slice);
            entry.stream = copy;
            let next = Index::from(partition_at(&mut self.slots, slot).end);
            let is_first = Offset::from(next) <= start;
            if slice.head.is_hole() && (entry.first..slice.head.end()).contains(&next) {
                // Compaction may have merged holes, so that one begins before the copy's end.
                (entry.first, entry.count) = (next, (slice.head.end().0 - next.0) as u32);
            }
            if self.follow(journal, &entry, Sequence(u64::MAX), now)? == Followed::Gap {
                break;
            }
            if is_first && !self.has_older_nodes {
                self.set_aside.expiring.insert(copy);
                journal.save_state(copy, self);
            }
            // The first batch may begin before the records that are set aside.
            self.follow_start(journal, copy, start)?;
        }
        Ok(())
    }

    /// Returns the streams of a partition's copies.
    pub fn copies_of(&self, original: StreamId) -> impl Iterator<Item = StreamId> {
        let first = CopyId {
            original,
            number: 0,
        };
        let later = first.stream().map(|it| self.set_aside.copies.range(it..));
        let is_of =
            move |copy: &StreamId| CopyId::of(*copy).is_some_and(|it| it.original == original);
        later.into_iter().flatten().copied().take_while(is_of)
    }

    /// Protects the copies that recovery has found from writes.
    pub(super) fn adopt_copies(&mut self, journal: &mut Journal) {
        for copy in self.set_aside.copies.clone() {
            // A snapshot of the metadata repeats this call, but interrupts no job.
            let found = CopyId::of(copy).filter(|_| self.set_of(copy) != Some(SET_ASIDE));
            let original = found.map(|it| it.original).filter(|it| self.contains(*it));
            self.set_aside.unreconciled.extend(original);
            if let Some(partition) = self.find_mut(copy) {
                partition.enter(SET_ASIDE);
            }
            // No replica can repair a copy, so whatever is left of it must be readable.
            if self.truncate_lost_tail(journal, copy).is_ok() {
                self.damage.forget(copy);
            }
        }
    }

    /// Stops copying, so that the journal can close.
    pub fn stop_set_aside(&mut self) {
        (self.set_aside.is_stopped, self.set_aside.read_for) = (true, None);
    }

    /// Returns the partitions whose records have begun to be set aside since the last call.
    pub fn take_set_aside(&mut self) -> Vec<StreamId> {
        std::mem::take(&mut self.set_aside.added)
    }

    /// Returns the copies whose streams are above `after`, in order.
    pub fn set_aside_after<'a>(
        &'a self,
        journal: &'a Journal,
        after: StreamId,
    ) -> impl Iterator<Item = CopyFacts> + 'a {
        let later = self.set_aside.copies.range(after..);
        later.filter(move |it| **it != after).filter_map(|stream| {
            let (id, copy) = (CopyId::of(*stream)?, self.find(*stream)?);
            Some(CopyFacts {
                id,
                offsets: copy.local_start..copy.end,
                bytes: journal.stream_bytes(*stream),
                is_incomplete: self.may_grow(copy, id.original),
            })
        })
    }

    /// Returns true if more records of the partition `stream` may be appended to its copy.
    fn may_grow(&self, copy: &Partition, stream: StreamId) -> bool {
        match self.set_aside.jobs.get(&stream) {
            Some(job) if job.copy.is_some() => job.copy == Some(copy.stream) && !job.is_done,
            Some(job) => self.interrupted_copy(stream, job) == Some(copy.stream),
            None => self.find(stream).is_some_and(|original| {
                self.set_aside.unreconciled.contains(&stream)
                    && original.is_led_elsewhere(&self.led)
                    && (original.local_start..original.end).contains(&copy.end)
                    && is_part_of(copy, original)
            }),
        }
    }

    /// Returns true if the stream is a complete copy to which retention applies.
    pub(super) fn is_expiring_copy(&self, stream: StreamId) -> bool {
        let id = CopyId::of(stream).filter(|_| self.set_aside.expiring.contains(&stream));
        id.is_some_and(|id| {
            self.find(stream)
                .is_some_and(|it| !self.may_grow(it, id.original))
        })
    }

    /// Gives a partition's copies the config of its topic, of which only the retention applies.
    pub fn configure_copies(&mut self, original: StreamId, config: &Arc<TopicConfig>) {
        for stream in Vec::from_iter(self.copies_of(original)) {
            if let Some(copy) = self.find_mut(stream) {
                copy.config = config.clone();
            }
            self.note_short_retention(stream);
        }
    }

    /// Returns the partitions that have copies.
    pub fn originals_of_copies(&self) -> BTreeSet<StreamId> {
        let copies = self.set_aside.copies.iter().copied().filter_map(CopyId::of);
        copies.map(|it| it.original).collect()
    }

    /// Returns the number of copies.
    pub fn set_aside_count(&self) -> usize {
        self.set_aside.copies.len()
    }

    /// Deletes a copy at the operator's request. It is durable once `settle` returns the token. If
    /// the copy is incomplete, its original may then be truncated without the rest.
    ///
    /// # Errors
    /// That of the journal, or `UnknownPartition` if there is no such copy.
    pub fn delete_set_aside(
        &mut self,
        journal: &mut Journal,
        copy: StreamId,
        token: Option<AckToken>,
    ) -> Result<(), LogError> {
        let id = CopyId::of(copy).filter(|_| self.contains(copy));
        let id = id.ok_or(LogError::UnknownPartition)?;
        let group = journal.drop_stream(copy)?.group;
        self.forget(copy);
        let job = self.set_aside.jobs.get_mut(&id.original);
        if let Some(job) = job.filter(|job| job.copy == Some(copy)) {
            job.is_done = true;
        }
        let change = pending(group, copy, Offset(0), 0);
        self.pending.push(Pending { token, ..change }, false);
        Ok(())
    }
}

/// Returns true if `original` has the records of `copy`. An offset and a leader epoch identify a
/// record and all before it.
fn is_part_of(copy: &Partition, original: &Partition) -> bool {
    let last = Offset(copy.end.0 - 1);
    copy.end == copy.local_start
        || (original.epochs.at(last)).is_some_and(|it| Some(it) == copy.epochs.at(last))
}
