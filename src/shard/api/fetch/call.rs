//! The state of an in-flight Fetch request.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::api::error::ApiError;
use crate::clients::Clients;
use crate::message::{FetchPart, FetchedPart, Message, PartIndex, RequestContext};
use crate::metadata::MetadataCopy;
use crate::reservation::Reservation;
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_access::acl::{Operation, Permissions};
use thalweg_base::client_activity::ConsumerSettings;
use thalweg_base::limits::FETCH_BATCHES_MAX;
use thalweg_base::stages::Stage;
use thalweg_base::{IdMap, ShardId, Span, Ticks};
use thalweg_cluster::{Topic, Uuid};
use thalweg_log::{Isolation, LogError};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::TopicName;

use super::followers::ReplicaChoice;
use super::kept::{KeptFetches, KeptId, LogOffsets};
use super::owners::{OwnerFetch, Owners};
use super::racks::ClientRack;
use super::sessions::{Session, SessionId, SessionTopic, Sessions};
use super::slab::PartId;
use super::unprocessed::Unread;

/// A Fetch request that waits for the owning shards or for new records.
#[derive(Debug)]
pub struct FetchCall {
    pub context: RequestContext,
    pub isolation: Isolation,
    pub replicas: ReplicaChoice,
    pub rack: ClientRack,
    /// The topics that the client may read. Each is checked whenever partitions are added.
    pub permissions: Permissions,
    /// Whether the client's quota is used up, so that the response has no records.
    pub is_throttled: bool,
    /// What the client has asked for, whatever limits apply.
    pub settings: ConsumerSettings,
    pub bytes_max: usize,
    pub bytes_min: usize,
    /// What the memory for responses allowed of `bytes_max` at the last read.
    pub granted: usize,
    pub(super) deadline: Ticks,
    pub topics: Vec<(TopicName, Uuid)>,
    /// The partitions in request order, so those of one topic are adjacent.
    pub parts: Vec<Part>,
    /// The number of partitions in the request.
    pub requested: usize,
    /// The rest of the request, which later turns read.
    pub unread: Unread,
    /// The totals over all partition results.
    pub found: FetchTotals,
    /// The reply memory for batches that were read or may still be returned.
    pub reserved: Reservation,
    /// The memory of the request, while it is parsed over several turns.
    pub request_memory: Option<Reservation>,
    /// The owners whose next read waits for memory.
    pub(super) paused: Vec<ShardId>,
    /// Whether the wait for memory has expired, so that no records are read.
    pub(super) is_out_of_memory: bool,
    pub owners: Owners,
    /// Whether the fetch is queued in `LongWork` to continue in a later turn.
    pub(super) is_queued: bool,
    /// The longest wait of an owner for its disk, since the last time that all had answered.
    pub(super) longest_read: Span,
    /// The fetch's progress through its session, if it has one.
    pub session: Option<SessionCursor>,
    /// The kept fetch whose watches a sessionless fetch uses instead of waits.
    pub kept: Option<KeptId>,
    /// The partitions of `kept` that have changed since they were added.
    pub changed: SmallVec<(ShardId, FetchPart), 1>,
}

/// The progress of one fetch through the partitions of its session.
#[derive(Debug)]
pub struct SessionCursor {
    pub id: SessionId,
    /// Whether this is a full fetch, whose reply includes unchanged partitions.
    pub full: bool,
    /// The session's id for each entry of `FetchCall::parts`.
    pub parts: Vec<PartId>,
    pub part_indexes: IdMap<PartId, PartIndex>,
    pub topics: BTreeMap<Arc<SessionTopic>, usize>,
    /// The request topic that is currently being parsed.
    pub topic: Option<Arc<SessionTopic>>,
    /// The key in the session's read queue at which the scan resumes.
    pub next_key: u64,
    /// The number of partitions that the current scan may still add; 0 if none is in progress.
    pub left: usize,
    /// Partitions of this fetch that have changed since they were read.
    pub changed: Vec<PartId>,
    /// Whether the first scan is yet to begin.
    pub is_new: bool,
}

impl SessionCursor {
    /// Creates the cursor for a request with `requested` partitions.
    pub fn new(id: SessionId, full: bool, requested: usize) -> Self {
        Self {
            id,
            full,
            parts: Vec::with_capacity(requested),
            part_indexes: IdMap::with_capacity_and_hasher(requested, Default::default()),
            topics: BTreeMap::new(),
            topic: None,
            next_key: 0,
            left: 0,
            changed: Vec::new(),
            is_new: true,
        }
    }

    /// Returns true if the session has partitions that this fetch should read.
    pub fn is_due(&self, session: &Session) -> bool {
        !self.changed.is_empty() || session.is_due(self.next_key)
    }
}

/// One partition of a fetch.
#[derive(Debug)]
pub struct Part {
    pub topic: usize,
    pub index: i32,
    /// The partition's read result. Changed only by `FetchCall::set_outcome`, for the totals.
    pub outcome: Outcome,
}

#[derive(Debug)]
pub enum Outcome {
    /// The owner has not answered yet.
    Pending,
    /// The kept fetch knows that there are no records.
    Idle(LogOffsets),
    Read(FetchedPart),
    Failed(ErrorCode),
}

/// Totals over the read results of a fetch's partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchTotals {
    pub bytes: usize,
    pub batches: usize,
    /// The number of partitions with more records than a limit allowed.
    pub more: usize,
    /// The number of partitions that have records, but of which not even one batch fit.
    pub left_out: usize,
    pub failed: usize,
}

impl FetchCall {
    /// Returns the number of partitions that the fetch covers.
    pub fn part_count(&self) -> usize {
        self.requested.max(self.parts.len())
    }

    /// Finds one of `topics`. The permission is checked before the existence of a named topic.
    pub(super) fn find_topic<'a>(
        &self,
        metadata: &'a MetadataCopy,
        topic: usize,
    ) -> Result<&'a Arc<Topic>, ApiError> {
        let (name, id) = &self.topics[topic];
        let found = metadata.find_topic(name, *id);
        if self.permissions == Permissions::Everything {
            return found;
        }
        let name = match &found {
            Ok(found) => &*found.name,
            Err(_) if id.is_nil() || self.permissions == Permissions::Nothing => name,
            Err(_) => return found,
        };
        let acls = &metadata.access().acls;
        if !self.permissions.allow(acls, Operation::Read.on_topic(name)) {
            return Err(ApiError::code_only(ErrorCode::TopicAuthorizationFailed));
        }
        found
    }

    /// Returns the id under which the owners watch the partitions that they read, if they do.
    pub fn watch(&self) -> Option<i32> {
        let session = self.session.as_ref().map(|cursor| cursor.id.0);
        session.or(self.kept.map(|id| id.0))
    }

    /// Sets or replaces a partition's result and updates the totals.
    #[inline]
    pub fn set_outcome(&mut self, part_index: PartIndex, outcome: Result<FetchedPart, ApiError>) {
        let part = &mut self.parts[part_index.0 as usize];
        let before = part.found();
        part.outcome = outcome.map_or_else(|error| Outcome::Failed(error.code), Outcome::Read);
        self.found.replace(before, part.found());
    }

    /// Returns an owner that is to read again, because its share was too small while the others
    /// have left most of theirs unused.
    pub(super) fn next_repeat(&mut self) -> Option<ShardId> {
        let has_space = self.found.bytes < self.bytes_min.max(self.granted / 2)
            && self.found.batches < FETCH_BATCHES_MAX;
        if self.found.more == 0 || !has_space || !self.is_idle() {
            return None;
        }
        self.owners.begin_repeat()
    }

    /// Returns true if no read is outstanding at any owning shard.
    pub fn is_idle(&self) -> bool {
        self.owners.values().all(|state| !state.is_reading)
    }

    /// Returns true if some partitions have not been requested from their owner yet.
    pub(super) fn has_unsent(&self) -> bool {
        self.owners.values().any(OwnerFetch::has_unsent)
    }

    /// Returns true if partitions remain to be examined before the fetch may complete. An
    /// incremental fetch whose response is full leaves them to the next fetch.
    pub(super) fn is_scanning(&self) -> bool {
        let found = self.found;
        // Whole batches hardly ever add up to the limit exactly.
        let is_cut_off = found.bytes > 0 && found.left_out > 0;
        let is_full = is_cut_off
            || found.bytes >= self.bytes_max.max(1)
            || found.batches >= FETCH_BATCHES_MAX;
        let session = self.session.as_ref();
        let scans = session.is_some_and(|cursor| cursor.left > 0 && (cursor.full || !is_full));
        scans || !self.unread.is_empty()
    }

    /// Schedules another read from each owner whose `Woken` arrived during a read.
    pub(super) fn apply_early_wakeups(&mut self) {
        if !self.unread.is_empty() {
            return;
        }
        for state in self.owners.values_mut() {
            if state.woken_early && !state.has_unsent() {
                state.rewind();
            }
        }
    }

    /// Schedules another read from the only owner, if that counts bytes for `min_bytes`.
    pub(super) fn rewind_sole_wait(&mut self) -> Option<ShardId> {
        let is_waiting = self.is_idle() && !self.has_unsent() && !self.is_scanning();
        if !is_waiting || self.bytes_min <= 1 || self.owners.len() != 1 {
            return None;
        }
        let owner = self.owners.iter().find(|(_, state)| state.waits)?.0;
        self.owners.get_mut(owner)?.rewind();
        Some(owner)
    }

    pub(super) fn can_complete(&self, now: Ticks) -> bool {
        if !self.is_idle() || self.is_scanning() {
            return false;
        }
        let found = self.found;
        // Once a size limit has been hit, waiting for `min_bytes` is pointless.
        let is_enough = found.bytes >= self.bytes_min || found.bytes > 0 && found.more > 0;
        self.deadline <= now || found.failed > 0 || is_enough
    }

    /// Begins the stage "mesh", unless the read of another owner has begun it.
    #[inline]
    pub(super) fn time_read(&self, clients: &mut Clients, now: Ticks) {
        let timing = clients.timing(self.context.connection, self.context.slot);
        if let Some(timing) = timing.filter(|it| it.stage() != Stage::Mesh) {
            timing.enter(Stage::Mesh, now);
        }
    }

    /// Notes that an owner has waited for its disk, and charges the longest such wait once all
    /// owners have answered.
    #[inline]
    pub(super) fn time_result(
        &mut self,
        clients: &mut Clients,
        from: ShardId,
        disk: Span,
        parts: &[(PartIndex, Result<FetchedPart, LogError>)],
        now: Ticks,
    ) {
        let Some(timing) = clients.timing(self.context.connection, self.context.slot) else {
            return;
        };
        self.longest_read = self.longest_read.max(disk);
        let mut owners = self.owners.iter();
        if owners.all(|(owner, state)| !state.is_reading || *owner == from) {
            timing.charge(Stage::Disk, std::mem::take(&mut self.longest_read), now);
        }
        let mut with_records = parts.iter();
        let found = with_records.find(|it| it.1.as_ref().is_ok_and(|it| !it.batches.is_empty()));
        if let Some((part_index, _)) = found.or(parts.first()) {
            let (name, id) = &self.topics[self.parts[part_index.0 as usize].topic];
            timing.set_topic(name, *id);
        }
    }

    /// Records in the session or the kept fetch that `owner` is about to read and watch `parts`.
    pub(super) fn note_watched(
        &self,
        owner: ShardId,
        parts: &[FetchPart],
        sessions: &mut Sessions,
        kept: &mut KeptFetches,
    ) {
        if let Some(kept) = self.kept.and_then(|id| kept.get_mut(id)) {
            kept.on_reading(owner, parts);
        }
        if let Some(cursor) = &self.session
            && let Some(session) = sessions.get_mut(cursor.id)
        {
            for part in parts {
                session.set_location(cursor.parts[part.place.0 as usize], owner, part.stream);
            }
        }
    }

    /// Cancels the waits that the fetch has registered with owning shards.
    pub(super) fn cancel_waits(&self, turn: &mut Turn, token: Token) {
        for (owner, state) in self.owners.iter() {
            if state.waits {
                turn.send(*owner, Message::Unwatch { token });
            }
        }
    }
}

impl Part {
    /// Returns whether a limit below that of `read` has left records out.
    pub(super) fn is_cut_off(&self, read: &FetchPart) -> bool {
        let Outcome::Read(fetched) = &self.outcome else {
            return false;
        };
        // Stretches also end with the loaded rows. Repeating them would read the disk again.
        let may_be_bytes = || {
            fetched.stretch_weight == 0 || fetched.bytes() > fetched.plan.bytes_max.as_usize() / 2
        };
        fetched.has_more() && fetched.plan.bytes_max < read.ask.bytes_max && may_be_bytes()
    }

    #[inline(always)]
    fn found(&self) -> FetchTotals {
        match &self.outcome {
            Outcome::Read(fetched) => FetchTotals {
                bytes: fetched.bytes(),
                batches: fetched.weight(),
                more: usize::from(fetched.has_more()),
                left_out: usize::from(fetched.has_more() && fetched.batches.is_empty()),
                failed: 0,
            },
            Outcome::Failed(_) => FetchTotals {
                failed: 1,
                ..FetchTotals::default()
            },
            Outcome::Pending | Outcome::Idle(_) => FetchTotals::default(),
        }
    }
}

impl FetchTotals {
    fn replace(&mut self, before: Self, after: Self) {
        self.bytes = (self.bytes + after.bytes).saturating_sub(before.bytes);
        self.batches = (self.batches + after.batches).saturating_sub(before.batches);
        self.more = (self.more + after.more).saturating_sub(before.more);
        self.left_out = (self.left_out + after.left_out).saturating_sub(before.left_out);
        self.failed = (self.failed + after.failed).saturating_sub(before.failed);
    }

    /// Returns these totals minus the results of the partitions that are being read again.
    pub fn without(mut self, parts: &[Part], reread: &[FetchPart]) -> Self {
        for part in reread {
            self.replace(parts[part.place.0 as usize].found(), Self::default());
        }
        self
    }
}
