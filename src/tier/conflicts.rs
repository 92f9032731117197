//! Rule 8: a leader outranks an object above its local start only if its log has the same records.
//!
//! Such an object is ordinary if its writer stopped before the trim. After a restore, a replaced
//! disk or an unclean election, it may be the last copy of records that this log has lost. The
//! partition then writes nothing to the bucket, until an operator abandons those objects.
//!
//! Two logs that have the same batch at an offset are equal up to there. So the last batch of an
//! object decides.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::fetch::{batches_of, end_of};
use super::format::{Chunk, FOOTER_GUESS_BYTES, Footer, FooterError};
use super::key::{DataObject, Object};
use super::store::{Kind, Purpose, Response, unexpected_output};
use super::tiering::{Context, Tiering, state_of};
use thalweg_base::{ByteCount, is_planted};
use thalweg_journal::{ReadDone, ReadRequest, TIER_READ};
use thalweg_log::{Leadership, Offset};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput};
use thalweg_wire::batch::BATCH_HEADER_BYTES;

/// An object counts as a conflict while this many comparisons in a row have failed.
const FAILURES_MAX: u32 = 3;

/// The objects of a partition that end above its local start, and are not known to match its log.
#[derive(Debug, Default)]
pub(super) struct Conflicts(BTreeMap<Object, Finding>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    /// The object is to be compared. This many earlier comparisons have failed.
    Unknown(u32),
    /// The object is compared again after the next listing.
    Failed(u32),
    Different,
    /// A marker within the log. It belongs to the lost records only if other objects do.
    Marker,
}

/// The comparisons of a shard, of which one runs at a time.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    queue: VecDeque<Leadership>,
    current: Option<Comparison>,
}

#[derive(Debug)]
struct Comparison {
    leadership: Leadership,
    object: DataObject,
    step: Step,
    is_in_flight: bool,
}

/// What a comparison reads next, or its result.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// This many of the object's last bytes.
    Footer(u32),
    LastChunk(Chunk),
    /// The log's batch that ends at this offset, which must have this header.
    Log(Offset, Bytes),
    Same,
    Different,
    Failed,
}

impl Finding {
    fn is_conflict(self) -> bool {
        match self {
            Self::Unknown(failures) | Self::Failed(failures) => failures >= FAILURES_MAX,
            Self::Different => true,
            Self::Marker => false,
        }
    }
}

impl Conflicts {
    /// Adopts the objects of a listing. A conflict stays, even if the listing lacks its object.
    pub fn update(&mut self, untrimmed: Vec<Object>, log_end: Offset) {
        let earlier = std::mem::take(&mut self.0);
        for object in untrimmed {
            let finding = match (object, earlier.get(&object)) {
                _ if is_planted("unknown objects are outranked") => continue,
                _ if object.end() > log_end => Finding::Different,
                (Object::Marker(_), _) => Finding::Marker,
                (_, Some(Finding::Unknown(count) | Finding::Failed(count))) => {
                    Finding::Unknown(*count)
                }
                (Object::Data(_), _) => Finding::Unknown(0),
            };
            self.0.insert(object, finding);
        }
        (self.0).extend(earlier.into_iter().filter(|it| it.1 == Finding::Different));
    }

    pub fn allow_writes(&self) -> bool {
        self.0.values().all(|it| *it == Finding::Marker)
    }

    /// Returns whether each object is known to match the log or to be a conflict.
    pub fn are_known(&self) -> bool {
        (self.0.values()).all(|it| it.is_conflict() || *it == Finding::Marker)
    }

    pub fn has_failed_comparison(&self) -> bool {
        self.0.values().any(|it| matches!(it, Finding::Failed(_)))
    }

    /// Returns the end of the conflicting objects, if there are any.
    pub fn end(&self) -> Option<Offset> {
        let conflicts = self.0.iter().filter(|it| it.1.is_conflict());
        conflicts.map(|it| it.0.end()).max()
    }

    pub fn objects(&self) -> impl Iterator<Item = Object> {
        self.0.keys().copied()
    }

    fn next_unknown(&self) -> Option<DataObject> {
        self.0.iter().find_map(|it| match it {
            (Object::Data(data), Finding::Unknown(_)) => Some(*data),
            _ => None,
        })
    }

    fn finish(&mut self, object: DataObject, result: &Step) {
        let object = Object::Data(object);
        if let Some(&Finding::Unknown(failures)) = self.0.get(&object) {
            match result {
                Step::Same => self.0.remove(&object),
                Step::Different => self.0.insert(object, Finding::Different),
                _ => self.0.insert(object, Finding::Failed(failures + 1)),
            };
        }
    }
}

impl Comparisons {
    pub fn is_reading_journal(&self) -> bool {
        (self.current.as_ref())
            .is_some_and(|it| it.is_in_flight && matches!(it.step, Step::Log(..)))
    }

    pub fn on_store_read(&mut self, result: Result<Response, StoreError>) {
        self.continue_with(match result {
            Ok(Response::Comparison(step)) => step,
            Ok(_) | Err(_) => Step::Failed,
        });
    }

    pub fn on_journal_read(&mut self, done: &ReadDone) {
        let Some(Step::Log(_, header)) = self.current.as_ref().map(|it| &it.step) else {
            unreachable!("no comparison reads the journal");
        };
        self.continue_with(match done.result.as_deref() {
            Ok([entry, ..]) if entry.payload.starts_with(header) => Step::Same,
            Ok([_, ..]) => Step::Different,
            Ok([]) | Err(_) => Step::Failed,
        });
    }

    fn continue_with(&mut self, step: Step) {
        let current = self.current.as_mut().expect("it awaits a read");
        (current.step, current.is_in_flight) = (step, false);
    }
}

impl Tiering {
    pub(super) fn queue_comparison(&mut self, leadership: Leadership) {
        let loaded = self.partitions[&leadership.stream].loaded();
        if loaded.is_some_and(|it| it.conflicts.next_unknown().is_some()) {
            self.comparisons.queue.push_back(leadership);
            self.wake();
        }
    }

    pub(super) fn advance_comparisons(&mut self, context: &mut Context<'_>) {
        while self.begin_comparison(context) && self.continue_comparison(context) {}
    }

    /// Returns whether there is a comparison that waits for no read.
    fn begin_comparison(&mut self, context: &mut Context<'_>) -> bool {
        while self.comparisons.current.is_none()
            && let Some(leadership) = self.comparisons.queue.pop_front()
        {
            let is_current = self.is_current(leadership, context.log);
            let loaded = is_current.then(|| self.partitions[&leadership.stream].loaded());
            let object = loaded.flatten().and_then(|it| it.conflicts.next_unknown());
            self.comparisons.current = object.map(|object| Comparison {
                leadership,
                object,
                step: Step::Footer(FOOTER_GUESS_BYTES),
                is_in_flight: false,
            });
        }
        (self.comparisons.current.as_ref()).is_some_and(|it| !it.is_in_flight)
    }

    /// Starts the next read of the current comparison, or ends it. Returns false if it must wait.
    fn continue_comparison(&mut self, context: &mut Context<'_>) -> bool {
        let current = self.comparisons.current.as_ref().expect("one has begun");
        let (leadership, object, step) = (current.leadership, current.object, current.step.clone());
        if !self.is_current(leadership, context.log) {
            self.comparisons.current = None;
            return true;
        }
        let partition = state_of(&mut self.partitions, leadership.stream);
        let local_start = partition.local_start;
        let loaded = partition.loaded_mut().expect("it has a listing");
        let (key, size) = (
            Object::Data(object).key(&loaded.prefix),
            object.bytes.into(),
        );
        let range = match step {
            Step::Footer(bytes) => u64::saturating_sub(size, bytes.into())..size,
            Step::LastChunk(chunk) => chunk.range(),
            Step::Log(end, _) if end > local_start => {
                return self.read_log(leadership, end, context);
            }
            Step::Log(..) => {
                self.comparisons.continue_with(Step::Same);
                return true;
            }
            Step::Same | Step::Different | Step::Failed => {
                loaded.conflicts.finish(object, &step);
                self.comparisons.current = None;
                self.queue_comparison(leadership);
                self.resume_writes(leadership.stream);
                return true;
            }
        };
        let is_retry = loaded.conflicts.0.get(&Object::Data(object)) != Some(&Finding::Unknown(0));
        if !self
            .store
            .may_start(Kind::Compare.lane(is_retry), context.now)
        {
            return false;
        }
        let op = StoreOp::Get {
            key: key.clone(),
            range,
        };
        let parse = move |output| match output {
            StoreOutput::Bytes(bytes) => Ok(Response::Comparison(step.after(&bytes, &key, size))),
            _ => Err(unexpected_output()),
        };
        (self.store).start_parsed((Purpose::Compare, is_retry), op, context.now, parse);
        self.comparisons
            .current
            .as_mut()
            .expect("it has begun")
            .is_in_flight = true;
        true
    }

    /// Starts to read the batch that has the offset before `end`. Returns false if it must wait.
    fn read_log(&mut self, leadership: Leadership, end: Offset, context: &mut Context<'_>) -> bool {
        if self.moves.is_reading_journal() {
            return false;
        }
        self.comparisons
            .current
            .as_mut()
            .expect("it has begun")
            .is_in_flight = true;
        let done = context.journal.read(ReadRequest {
            token: TIER_READ,
            stream: leadership.stream,
            from: Offset(end.0 - 1).into(),
            until: end.into(),
            bytes_max: ByteCount(1),
            first_whole: true,
            entries_max: 1,
        });
        if let Some(done) = done {
            self.comparisons.on_journal_read(&done);
        }
        true
    }
}

impl Step {
    /// Returns the step that follows once this one has read `bytes` of the object with `key`.
    fn after(&self, bytes: &Bytes, key: &str, size: u64) -> Self {
        match *self {
            Self::Footer(read) => match Footer::parse(bytes, key, size) {
                Ok(footer) => (footer.chunks.last()).map_or(Self::Same, |it| Self::LastChunk(*it)),
                Err(FooterError::Longer(needed)) if needed > read => Self::Footer(needed),
                Err(_) => Self::Failed,
            },
            Self::LastChunk(chunk) if chunk.is_intact(bytes) => {
                batches_of(bytes)
                    .last()
                    .map_or(Self::Failed, |(batch, at)| {
                        let header = &bytes[at.start..at.start + BATCH_HEADER_BYTES];
                        Self::Log(end_of(&batch), Bytes::copy_from_slice(header))
                    })
            }
            _ => Self::Failed,
        }
    }
}
