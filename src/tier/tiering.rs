//! The tiered partitions that one shard leads, and the loop that advances their work.

use std::collections::{BTreeMap, BTreeSet};

use super::conflicts::Comparisons;
use super::deletion::{DeletionRequest, DeletionTicket, Deletions};
use super::downloads::Downloads;
use super::identity::Identity;
use super::load::{Attempts, Load, Loads};
use super::loaded::Loaded;
use super::moves::Moves;
use super::retention::DueMove;
use super::starts::Starts;
use super::status::Survey;
use super::store::{Completion, Kind, Purpose, Store};
use super::tombstones::Tombstones;
use super::writes::Writes;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Ticks};
use thalweg_cluster::{Metadata, TierCommand};
use thalweg_journal::{Journal, ReadDone, StreamId};
use thalweg_log::{Leadership, LogError, Offset, Partitions};
use thalweg_runtime::store::StoreRequest;

/// Uploads, remote reads and the partitions' indexes may each use this part of the shard's cache.
const CACHE_SHARE: u64 = 8;

/// What a step works on.
#[non_exhaustive]
pub struct Context<'a> {
    pub journal: &'a mut Journal,
    pub log: &'a mut Partitions,
    pub metadata: &'a Metadata,
    pub random: &'a mut Random,
    pub now: Ticks,
}

/// What follows from the broker's config and from its place in the cluster.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// This shard's part of `remote.log.manager.copy.max.bytes.per.second`, if that is set.
    pub copy_rate: Option<u64>,
    /// This shard's part of `remote.log.manager.fetch.max.bytes.per.second`, if that is set.
    pub fetch_rate: Option<u64>,
    /// Whether this shard checks the store for its node, also while no partition needs it.
    pub probes_store: bool,
    /// Whether it also stores the identity object, and deletes the prefixes of tombstones. One
    /// shard of the cluster does.
    pub maintains_bucket: bool,
    /// Whether the node was restored from a backup, whose original may still use the bucket.
    pub is_read_only: bool,
}

/// What the shard must take and act on after a step.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Output {
    pub commands: Vec<TierCommand>,
    /// The new log start offset, or the error, of each finished `Tiering::delete_records`.
    pub deleted: Vec<(DeletionTicket, Result<Offset, LogError>)>,
    /// The partitions whose waiting searches are to be repeated.
    pub woken: BTreeSet<StreamId>,
}

/// A tiered partition during one leadership.
#[derive(Debug)]
pub(super) struct RemotePartition {
    pub leadership: Leadership,
    /// The local start as this state assumes it. If anything else changes it, the leadership ends.
    pub local_start: Offset,
    pub load: Load,
    pub attempts: Attempts,
    /// `None` until the first listing is accepted.
    pub loaded: Option<Box<Loaded>>,
    pub has_failed_marker: bool,
    /// The failures of the last upload that has given way to another partition's.
    pub failed_uploads: u32,
    /// The records that the last retention check has found past their local retention.
    pub due: Option<DueMove>,
    /// Whether the partition is in the queue of `Moves`.
    pub is_queued: bool,
    /// Since when an open transaction or damage has kept due records from moving.
    pub held_since: Option<Ticks>,
    pub deletions: Vec<DeletionRequest>,
}

/// The tiered storage of one shard. Owned by the shard; no method blocks.
///
/// After any call, the shard must call `step` at `wake_at`, and send `take_requests`.
#[derive(Debug)]
pub struct Tiering {
    pub settings: Settings,
    pub output: Output,
    pub(super) partitions: BTreeMap<StreamId, RemotePartition>,
    /// The memory of the uploads, and likewise of the indexes.
    pub(super) share: usize,
    /// What the last step has charged to the journal's cache.
    pub(super) charged_bytes: usize,
    /// The time up to which this shard's metadata is known to have every change.
    pub(super) confirmed_at: Ticks,
    pub(super) store: Store,
    pub(super) identity: Identity,
    pub(super) loads: Loads,
    pub(super) comparisons: Comparisons,
    pub(super) writes: Writes,
    pub(super) moves: Moves,
    pub(super) deletions: Deletions,
    pub(super) starts: Starts,
    pub(super) tombstones: Tombstones,
    pub(super) downloads: Downloads,
    pub(super) survey: Survey,
}

impl<'a> Context<'a> {
    pub fn new(
        journal: &'a mut Journal,
        log: &'a mut Partitions,
        metadata: &'a Metadata,
        random: &'a mut Random,
        now: Ticks,
    ) -> Self {
        Self {
            journal,
            log,
            metadata,
            random,
            now,
        }
    }
}

impl RemotePartition {
    pub fn loaded(&self) -> Option<&Loaded> {
        self.loaded.as_deref()
    }

    pub fn loaded_mut(&mut self) -> Option<&mut Loaded> {
        self.loaded.as_deref_mut()
    }

    /// Returns whether the partition is loaded, and may begin an object or a marker.
    pub fn may_write(&self) -> bool {
        let is_free = |it: &Loaded| it.conflicts.allow_writes() && it.abandoned_objects == 0;
        matches!(self.load, Load::Idle) && self.loaded().is_some_and(is_free)
    }
}

impl Tiering {
    /// Creates the state of a shard whose journal has a cache of this size.
    pub fn new(cache: ByteCount) -> Self {
        let share = (cache.0 / CACHE_SHARE) as usize;
        Self {
            settings: Settings::default(),
            output: Output::default(),
            partitions: BTreeMap::new(),
            share,
            charged_bytes: 0,
            confirmed_at: Ticks(0),
            store: Store::default(),
            identity: Identity::default(),
            loads: Loads::default(),
            comparisons: Comparisons::default(),
            writes: Writes::new(),
            moves: Moves::default(),
            deletions: Deletions::default(),
            starts: Starts::default(),
            tombstones: Tombstones::default(),
            downloads: Downloads::new(share),
            survey: Survey::default(),
        }
    }

    /// Advances all work as far as the store, the journal and the memory allow.
    pub fn step(&mut self, context: &mut Context<'_>) {
        self.store.wake_at = None;
        self.identity.follow(context.metadata);
        self.store.set_rate(Kind::Upload, self.settings.copy_rate);
        self.store.set_rate(Kind::Read, self.settings.fetch_rate);
        self.advance_writes(context);
        self.advance_comparisons(context);
        self.advance_deletions(context);
        self.advance_starts(context);
        self.advance_moves(context);
        self.advance_downloads(context);
        self.advance_loads(context);
        self.advance_tombstones(context);
        self.advance_identity(context);
        self.charged_bytes = self.moves.memory_bytes()
            + self.downloads.cache.memory_bytes()
            + self.survey.index_bytes();
        context
            .journal
            .charge_cache(ByteCount(self.charged_bytes as u64));
    }

    /// Returns when `step` is due, which may be in the past.
    #[inline]
    pub fn wake_at(&self) -> Option<Ticks> {
        self.store.wake_at
    }

    /// Makes a step due at once.
    pub fn wake(&mut self) {
        self.store.wake_by(Ticks(0));
    }

    /// Makes a step due at `at` or earlier. It must be repeated after each step.
    pub fn wake_by(&mut self, at: Ticks) {
        self.store.wake_by(at);
    }

    /// Cancels the step that is due, on a shard that does no more work.
    pub fn suspend(&mut self) {
        self.store.wake_at = None;
    }

    /// Moves the new requests for the object store to `out`.
    pub fn take_requests<M: 'static>(
        &mut self,
        out: &mut Vec<StoreRequest<M>>,
        message: fn(Completion) -> M,
    ) {
        out.extend(self.store.requests.drain(..).map(|it| it.map(message)));
    }

    /// Records that this shard's metadata has every change up to `at`. A standalone node passes
    /// `Ticks::MAX` once.
    pub fn on_metadata_confirmed(&mut self, at: Ticks) {
        self.confirmed_at = self.confirmed_at.max(at);
        if self.loads.awaits_confirmation() || self.downloads.has_wanted() {
            self.wake();
        }
    }

    /// Handles the result of a request to the object store.
    pub fn on_completed(&mut self, completion: Completion, log: &mut Partitions, now: Ticks) {
        self.wake();
        let (request, result) = self.store.complete(completion, now);
        let (during, key, is_ok) = (request.started..now, request.key, result.is_ok());
        if request.is_retry && !is_ok {
            // This read tells the failure of one object from that of the store.
            self.identity.is_verified_since(request.started);
        }
        match request.purpose {
            Purpose::ReadIdentity(name) => {
                self.identity.on_read(name, during, result.err().as_ref())
            }
            Purpose::StoreIdentity(name) => self.on_identity_stored(name, is_ok),
            Purpose::List(it) => self.on_listed(it, result.ok().zip(Some(during.start)), log, now),
            Purpose::Put(write) => self.on_put((write, key), during, is_ok, log),
            Purpose::ReadBack(write) => self.on_read_back(write, is_ok, log, now),
            Purpose::Compare => self.comparisons.on_store_read(result),
            Purpose::Footer(read) => self.on_footer_read(read, result, now),
            Purpose::Chunks(read) => self.on_chunks_read(&read, result, now),
            Purpose::Delete(abandoner) => self.on_deleted((key, abandoner), is_ok, log),
            Purpose::ListTombstone => self.tombstones.on_listed(result.ok(), during),
            Purpose::DeleteOfTombstone => self.tombstones.on_deleted(is_ok),
        }
    }

    /// Handles the result of a journal read with the token `TIER_READ`.
    pub fn on_journal_read(&mut self, done: ReadDone) {
        match self.comparisons.is_reading_journal() {
            true => self.comparisons.on_journal_read(&done),
            false => self.moves.on_journal_read(done),
        }
        self.wake();
    }

    /// Returns whether this shard leads the tiered partition, which then has a current state.
    pub(super) fn lead(&mut self, stream: StreamId, log: &mut Partitions) -> bool {
        if self.validate(stream, log) {
            return true;
        }
        let (Some(leadership), Some(local_start)) =
            (log.begin_leadership(stream), log.local_start(stream))
        else {
            return false;
        };
        let partition = RemotePartition {
            leadership,
            local_start,
            load: Load::Idle,
            attempts: Attempts::default(),
            loaded: None,
            has_failed_marker: false,
            failed_uploads: 0,
            due: None,
            is_queued: false,
            held_since: None,
            deletions: Vec::new(),
        };
        self.partitions.insert(stream, partition);
        true
    }

    /// Returns whether `leadership` lasts, so that `partitions` has its state.
    pub(super) fn is_current(&mut self, leadership: Leadership, log: &mut Partitions) -> bool {
        let stream = leadership.stream;
        self.validate(stream, log) && self.partitions[&stream].leadership == leadership
    }

    /// Drops the partition's state if its leadership has ended. Returns whether a state remains.
    pub(super) fn validate(&mut self, stream: StreamId, log: &mut Partitions) -> bool {
        let Some(partition) = self.partitions.get(&stream) else {
            return false;
        };
        if log.is_current(&partition.leadership)
            && log.local_start(stream) == Some(partition.local_start)
        {
            return true;
        }
        let requests = self.partitions.remove(&stream).map(|it| it.deletions);
        for request in requests.into_iter().flatten() {
            request.finish(Err(LogError::NotLeader), &mut self.output);
        }
        log.end_leadership(stream);
        self.wake_readers(stream, log);
        false
    }

    /// Continues the moves and the deletions of a validated partition, if they may.
    pub(super) fn resume_writes(&mut self, stream: StreamId) {
        self.answer_abandons(stream);
        self.queue_move(stream);
        self.queue_deletion(stream);
        self.wake();
    }

    /// Makes the fetches and searches that wait for the partition try again.
    pub(super) fn wake_readers(&mut self, stream: StreamId, log: &mut Partitions) {
        log.wake_readers(stream);
        self.output.woken.insert(stream);
        self.wake();
    }
}

/// Returns the state of a partition that the caller has just validated.
pub(super) fn state_of(
    partitions: &mut BTreeMap<StreamId, RemotePartition>,
    stream: StreamId,
) -> &mut RemotePartition {
    partitions.get_mut(&stream).expect("it was validated")
}
