//! The state of an in-flight Fetch request.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::api::error::ApiError;
use crate::message::{FetchPart, FetchedPart, PartIndex, RequestContext};
use crate::metadata::MetadataCopy;
use crate::reservation::Reservation;
use thalweg_access::acl::{Operation, Permissions};
use thalweg_base::limits::{FETCH_BATCHES_MAX, FETCH_PARTITIONS_PER_TURN_MAX};
use thalweg_base::{IdMap, ShardId, Span, Ticks};
use thalweg_cluster::{Topic, Uuid};
use thalweg_log::Isolation;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::TopicName;

use super::racks::ClientRack;
use super::sessions::{Session, SessionId, SessionTopic};
use super::slab::PartId;
use super::unprocessed::Unread;

/// A Fetch request that waits for the owning shards or for new records.
#[derive(Debug)]
pub struct FetchCall {
    pub context: RequestContext,
    pub isolation: Isolation,
    /// Whether followers serve this fetch too (`DEBUGGING_REPLICA_ID`, or `rack` is local). In a
    /// session only `rack` counts.
    pub any_replica: bool,
    pub rack: ClientRack,
    /// The topics that the client may read. Each is checked whenever a partition is added.
    pub permissions: Permissions,
    /// The index in `topics` of the topic that was last found readable in this turn.
    pub readable: Option<usize>,
    /// Whether the client's quota is used up, so that the response has no records.
    pub is_throttled: bool,
    pub bytes_max: usize,
    pub bytes_min: usize,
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
    pub owners: BTreeMap<ShardId, OwnerFetch>,
    /// Whether the fetch is queued in `LongWork` to continue in a later turn.
    pub(super) is_queued: bool,
    /// The longest wait of an owner for its disk, since the last time that all had answered.
    pub(super) longest_read: Span,
    /// The fetch's progress through its session, if it has one.
    pub session: Option<SessionCursor>,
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
    pub topics: HashMap<Arc<SessionTopic>, usize>,
    /// The request topic that is currently being parsed.
    pub topic: Option<Arc<SessionTopic>>,
    /// The key in the session's read queue at which the scan resumes.
    pub next_key: u64,
    /// The number of partitions that the current scan may still add; 0 if none is in progress.
    pub left: usize,
    /// Partitions of this fetch that have changed since they were read.
    pub changed: Vec<PartId>,
}

impl SessionCursor {
    /// Creates the cursor for a request with `requested` partitions.
    pub fn new(id: SessionId, full: bool, requested: usize) -> Self {
        Self {
            id,
            full,
            parts: Vec::with_capacity(requested),
            part_indexes: IdMap::with_capacity_and_hasher(requested, Default::default()),
            topics: HashMap::new(),
            topic: None,
            next_key: 0,
            left: 0,
            changed: Vec::new(),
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
    /// The partition's read result. Set only by `FetchCall::set_outcome`, which updates the totals.
    pub outcome: Option<Result<FetchedPart, ApiError>>,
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

/// The part of a fetch that one shard serves.
#[derive(Debug, Default)]
pub struct OwnerFetch {
    /// The partitions to read from this shard. In a session, only those not yet requested.
    pub parts: Vec<FetchPart>,
    /// The number of `parts` already requested from the shard.
    sent: usize,
    /// Whether a read is outstanding.
    pub is_reading: bool,
    /// The part of `FetchCall::reserved` for the shard's outstanding read.
    pub reserved: usize,
    /// Whether the shard has registered a wait and will send `Woken`.
    pub waits: bool,
    /// Whether `Woken` arrived before all reads had finished, because a commit overtook them.
    pub woken_early: bool,
}

impl FetchCall {
    /// Returns the number of partitions that the fetch covers.
    pub fn part_count(&self) -> usize {
        self.requested.max(self.parts.len())
    }

    /// Finds one of `topics`. The permission is checked before the existence of a named topic.
    pub(super) fn find_topic<'a>(
        &mut self,
        metadata: &'a MetadataCopy,
        topic: usize,
    ) -> Result<&'a Arc<Topic>, ApiError> {
        let (name, id) = &self.topics[topic];
        let found = metadata.find_topic(name, *id);
        if self.permissions == Permissions::Everything || self.readable == Some(topic) {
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
        self.readable = Some(topic);
        found
    }

    /// Returns the fetch's state for one owning shard, creating it if needed.
    pub fn owner_mut(&mut self, owner: ShardId) -> &mut OwnerFetch {
        self.owners.entry(owner).or_default()
    }

    /// Sets or replaces a partition's result and updates the totals.
    pub fn set_outcome(&mut self, part_index: PartIndex, outcome: Result<FetchedPart, ApiError>) {
        let part = &mut self.parts[part_index.0 as usize];
        let before = part.found();
        part.outcome = Some(outcome);
        self.found.replace(before, part.found());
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
        let is_full = found.bytes >= self.bytes_max.max(1) || found.batches >= FETCH_BATCHES_MAX
// Whole batches hardly ever add up to the limit exactly.
|| found.bytes > 0 && found.left_out > 0;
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

    pub(super) fn can_complete(&self, now: Ticks) -> bool {
        if !self.is_idle() || self.is_scanning() {
            return false;
        }
        let found = self.found;
        // Once a size limit has been hit, waiting for `min_bytes` is pointless.
        let is_enough = found.bytes >= self.bytes_min || found.bytes > 0 && found.more > 0;
        self.deadline <= now || found.failed > 0 || is_enough
    }
}

impl OwnerFetch {
    /// Returns true if some partitions have not been requested from this shard yet.
    pub fn has_unsent(&self) -> bool {
        self.sent < self.parts.len()
    }

    /// Returns the next partitions to request. In a session, also removes them from `parts`.
    pub fn next_slice(&mut self, in_session: bool) -> Vec<FetchPart> {
        let until = self.sent + FETCH_PARTITIONS_PER_TURN_MAX;
        let until = until.min(self.parts.len());
        let slice = self.parts[self.sent..until].to_vec();
        self.sent = until;
        if in_session {
            self.parts.drain(..until);
            self.sent = 0;
        }
        slice
    }

    /// Rewinds, so that all partitions are requested from this shard again.
    pub fn rewind(&mut self) {
        self.sent = 0;
        self.woken_early = false;
    }
}

impl Part {
    fn found(&self) -> FetchTotals {
        match &self.outcome {
            Some(Ok(fetched)) => FetchTotals {
                bytes: fetched.bytes(),
                batches: fetched.batches.len(),
                more: usize::from(fetched.has_more()),
                left_out: usize::from(fetched.has_more() && fetched.batches.is_empty()),
                failed: 0,
            },
            Some(Err(_)) => FetchTotals {
                failed: 1,
                ..FetchTotals::default()
            },
            None => FetchTotals::default(),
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
