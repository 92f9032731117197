//! Builds objects of consecutive ranges: one at a time, for the shard's due partitions in turn.
//! `uploads` stores and trims them.

use std::collections::VecDeque;

use super::builder::ObjectBuilder;
use super::load::awaits_note;
use super::pace::BuildPace;
use super::retention::local_bytes_in;
use super::starts::has_lost_noted_start;
use super::tiering::{Context, RemotePartition, Tiering, state_of};
use super::uploads::Uploads;
use thalweg_base::{ByteCount, Span, Ticks, is_planted};
use thalweg_journal::{Journal, JournalError, ReadDone, ReadRequest, Slice, StreamId, TIER_READ};
use thalweg_log::{Leadership, LogError, Offset, TopicConfig};

const OBJECT_BYTES_MAX: usize = 16 << 20;
/// The limits of one journal read. Its batches are copied in one turn.
const READ_BYTES_MAX: usize = 512 << 10;
const READ_ENTRIES_MAX: usize = 2_048;
/// The delay of a trim for which the journal has no capacity.
pub(super) const JOURNAL_RETRY_WAIT: Span = Span::millis(20);
/// A partition without other replicas records a gap once this many moves have failed at it. A read
/// can fail for a passing reason, and the trim would then delete the only copy.
const DAMAGED_READS_MIN: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The partitions that may have an object to build.
    queue: VecDeque<Leadership>,
    reading: Option<Reading>,
    pace: BuildPace,
    pub uploads: Uploads,
}

/// The object that is being built.
#[derive(Debug)]
struct Reading {
    leadership: Leadership,
    builder: ObjectBuilder,
    /// No entry that ends above this offset is added.
    until: Offset,
    is_in_flight: bool,
    /// The result of the last journal read, until the next step.
    result: Option<Result<Vec<Slice>, JournalError>>,
}

/// What follows a journal read.
enum Next {
    Read,
    Finish,
    /// The object ends before records that cannot be read now.
    FinishAndWait,
}

impl Moves {
    pub fn memory_bytes(&self) -> usize {
        self.reading.as_ref().map_or(0, |it| it.builder.bytes()) + self.uploads.memory_bytes()
    }

    pub fn is_reading_journal(&self) -> bool {
        self.reading.as_ref().is_some_and(|it| it.is_in_flight)
    }

    pub fn on_journal_read(&mut self, done: ReadDone) {
        let slices = done.result.iter().flatten();
        self.pace.on_read(slices.map(|it| it.payload.len()).sum());
        let reading = self.reading.as_mut().expect("it awaits the read");
        (reading.is_in_flight, reading.result) = (false, Some(done.result));
    }
}

impl RemotePartition {
    /// Returns the bytes from `first` on that are to move now: none until they fill an object of
    /// `object_bytes`, unless the move is forced.
    pub fn due_bytes(&self, first: Offset, object_bytes: usize, journal: &Journal) -> Option<u64> {
        let due = self.due.filter(|due| first < due.until)?;
        let bytes = local_bytes_in(journal, self.leadership.stream, first..due.until);
        (due.is_forced || bytes >= object_bytes as u64).then_some(bytes)
    }
}

impl Tiering {
    /// Returns the size of a full object. The memory suffices to build one while another uploads.
    pub(super) fn object_bytes(&self, config: &TopicConfig) -> usize {
        let configured = config.segment_bytes.min(OBJECT_BYTES_MAX as u64) as usize;
        configured.min(self.share / 2).max(1)
    }

    /// Queues a validated partition for its next object, if it may have one.
    pub(super) fn queue_move(&mut self, stream: StreamId) {
        let partition = state_of(&mut self.partitions, stream);
        if partition.due.is_some() && !std::mem::replace(&mut partition.is_queued, true) {
            self.moves.queue.push_back(partition.leadership);
            self.wake();
        }
    }

    pub(super) fn advance_moves(&mut self, context: &mut Context<'_>) {
        self.trim_uploaded(context);
        self.continue_object(context);
        if self.moves.reading.is_none() {
            self.begin_object(context);
        }
        self.read_journal(context.journal, context.now);
        self.start_uploads(context.now);
    }

    /// Begins an object for the next partition that has one due, if the memory allows.
    fn begin_object(&mut self, context: &mut Context<'_>) {
        if self.settings.is_read_only || self.survey.index_bytes() > self.share {
            return;
        }
        while let Some(leadership) = self.moves.queue.pop_front() {
            let config = context.log.config_of(leadership.stream);
            let Some(config) = config.filter(|_| self.is_current(leadership, context.log)) else {
                continue;
            };
            let object_bytes = self.object_bytes(&config);
            let partition = state_of(&mut self.partitions, leadership.stream);
            partition.is_queued = false;
            let built_end = partition.loaded().map_or(Offset(0), |it| it.built_end);
            let first = built_end.max(partition.local_start);
            let is_due = (partition.due_bytes(first, object_bytes, context.journal)).is_some();
            let Some(due) = (partition.due).filter(|_| is_due && !config.tier.is_copy_disabled)
            else {
                continue;
            };
            if !partition.may_write() || self.moves.uploads.has_failed(leadership) {
                self.request_load(leadership.stream, false, context.now);
                continue;
            }
            // The next retention check queues it again.
            let loaded = partition.loaded();
            let (metadata, id) = (context.metadata, leadership.id);
            if loaded.is_some_and(|it| {
                awaits_note(metadata, id, it) || has_lost_noted_start(metadata, id, it)
            }) {
                continue;
            }
            let failures = partition.failed_uploads;
            if !self.has_capacity(object_bytes, failures, context.now) {
                // The next tick queues it again. Here it would keep others from displacing uploads.
                if failures > 0 {
                    continue;
                }
                state_of(&mut self.partitions, leadership.stream).is_queued = true;
                return self.moves.queue.push_front(leadership);
            }
            self.moves.reading = Some(Reading {
                leadership,
                builder: ObjectBuilder::new(first, object_bytes),
                until: due.until,
                is_in_flight: false,
                result: None,
            });
            return;
        }
    }

    fn read_journal(&mut self, journal: &mut Journal, now: Ticks) {
        let is_free = !self.comparisons.is_reading_journal();
        let reading = self.moves.reading.as_mut();
        let Some(reading) = reading.filter(|it| is_free && !it.is_in_flight) else {
            return;
        };
        let written = journal.has_producers(now).then(|| journal.written_bytes());
        if let Some(at) = self.moves.pace.wait(written, now) {
            return self.store.wake_by(at);
        }
        reading.is_in_flight = true;
        let done = journal.read(ReadRequest {
            token: TIER_READ,
            stream: reading.leadership.stream,
            from: reading.builder.end.into(),
            until: reading.until.into(),
            bytes_max: ByteCount(reading.builder.free_bytes().min(READ_BYTES_MAX) as u64),
            first_whole: true,
            entries_max: READ_ENTRIES_MAX,
        });
        if let Some(done) = done {
            self.on_journal_read(done);
        }
    }

    /// Adds the result of the last read to its object, and queues the upload if that is complete.
    fn continue_object(&mut self, context: &mut Context<'_>) {
        let Some(mut reading) = self.moves.reading.take_if(|it| it.result.is_some()) else {
            return;
        };
        let (leadership, stream) = (reading.leadership, reading.leadership.stream);
        if !self.is_current(leadership, context.log) {
            return;
        }
        let partition = state_of(&mut self.partitions, stream);
        // A deletion has overtaken the object, so its aborted transactions may be forgotten.
        if partition.local_start > reading.builder.first {
            return self.queue_move(stream);
        }
        let next = match reading.result.take().expect("the read has ended") {
            Ok(entries) => reading.add_entries(&entries, context),
            Err(error) => reading.add_failure(error, partition, context),
        };
        let builder = &reading.builder;
        match next {
            Next::Read if builder.end < reading.until => {
                self.moves.reading = Some(reading);
                return;
            }
            Next::Read | Next::Finish if builder.first < builder.end => partition.held_since = None,
            Next::Read | Next::Finish => partition.due = None,
            Next::FinishAndWait => {
                partition.due = None;
                partition.held_since.get_or_insert(context.now);
            }
        }
        if let Some(loaded) = partition
            .loaded_mut()
            .filter(|_| builder.first < builder.end)
        {
            let aborted = context.log.aborted_in(stream, builder.first..builder.end);
            let aborted = aborted.into_iter();
            let aborted = aborted.filter(|_| !is_planted("objects lack aborted transactions"));
            let (object, content) = reading.builder.finish(loaded, aborted.collect());
            loaded.built_end = object.end;
            (self.moves.uploads).push(leadership, (object, content), partition.failed_uploads);
        }
        self.queue_move(stream);
    }
}

impl Reading {
    fn add_entries(&mut self, entries: &[Slice], context: &Context<'_>) -> Next {
        let mut added = 0;
        while let Some(entry) = entries.get(added)
            && Offset::from(entry.head.end()) <= self.until
            && self.builder.push(entry)
        {
            added += 1;
        }
        let records_end = (context.log).records_end_in(self.leadership.stream, &entries[..added]);
        self.builder.records_end = records_end.unwrap_or(self.builder.records_end);
        match added > 0 && added == entries.len() {
            true => Next::Read,
            false => Next::Finish,
        }
    }

    /// Records damage that cannot be repaired as a gap. Any other failure holds the move back.
    fn add_failure(
        &mut self,
        error: JournalError,
        partition: &mut RemotePartition,
        context: &Context<'_>,
    ) -> Next {
        let (stream, next) = (self.leadership.stream, self.builder.end);
        let (JournalError::Lost { first, end, .. }, Some(loaded)) = (error, partition.loaded_mut())
        else {
            return Next::FinishAndWait;
        };
        let (first, mut end) = (Offset::from(first), Offset::from(end).min(self.until));
        if first > next && first < self.until {
            self.until = first;
            return Next::Read;
        }
        let earlier = loaded.damage.filter(|it| it.0 == next).map_or(0, |it| it.1);
        loaded.damage = Some((next, earlier + 1));
        let is_final = if context.log.is_shared(stream) {
            let known = context.log.damaged_at(stream, first);
            end = known.map_or(end, |known| known.end.min(end));
            context.log.read_error(stream, error) != LogError::NotLeader
        } else {
            earlier + 1 >= DAMAGED_READS_MIN
        };
        if !(first..end).contains(&next) || !is_final && !is_planted("damage is moved unrepaired") {
            return Next::FinishAndWait;
        }
        self.builder.push_gap(end);
        Next::Read
    }
}
