//! What is known of a Fetch until it is answered.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::base::limits::{FETCH_BATCHES_MAX, FETCH_PARTITIONS_PER_TURN_MAX};
use crate::base::{IdMap, ShardId, Ticks};
use crate::cluster::Uuid;
use crate::journal::StreamId;
use crate::log::Isolation;
use crate::shard::api::error::ApiError;
use crate::shard::message::{FetchPart, FetchedPart, Place, RequestContext};
use crate::wire::messages::TopicName;

use super::sessions::{Session, SessionId, SessionTopic};
use super::slab::PartId;
use super::unread::Unread;

/// A fetch that awaits its owners, or data.
#[derive(Debug)]
pub struct FetchCall {
    pub context: RequestContext,
    pub isolation: Isolation,
    /// Followers answer it, too (`DEBUGGING_REPLICA_ID`), unless it belongs to a session.
    pub any_replica: bool,
    pub bytes_max: usize,
    pub bytes_min: usize,
    pub(super) deadline: Ticks,
    pub topics: Vec<(TopicName, Uuid)>,
    /// In the request's order: those of one topic stand together.
    pub parts: Vec<Part>,
    /// How many partitions the request names.
    pub named: usize,
    /// The rest of the request, which later turns read.
    pub unread: Unread,
    /// What all parts have together.
    pub found: Found,
    /// Its bytes of `ReplyMemory`: batches that were read, and those that owners may still return.
    pub reserved: usize,
    pub owners: BTreeMap<ShardId, OwnerFetch>,
    /// A later turn asks for more: it is in `LongFetches`.
    pub(super) is_queued: bool,
    /// Its session, if it has one.
    pub session: Option<Pass>,
}

/// A fetch's part in its session.
#[derive(Debug)]
pub struct Pass {
    pub id: SessionId,
    /// The reply has every partition, changed or not.
    pub full: bool,
    /// The session's name for each part of the call.
    pub parts: Vec<PartId>,
    pub places: IdMap<PartId, Place>,
    pub topics: HashMap<Arc<SessionTopic>, usize>,
    /// The topic that the request is being read at.
    pub topic: Option<Arc<SessionTopic>>,
    /// Where the next look at what is due goes on.
    pub next_turn: u64,
    /// How many partitions the look under way may still take. 0: it is over.
    pub left: usize,
    /// Parts of the call that have changed since they were asked for.
    pub changed: Vec<PartId>,
}

impl Pass {
    /// For a request that names so many partitions.
    pub fn new(id: SessionId, full: bool, named: usize) -> Self {
        Self {
            id,
            full,
            parts: Vec::with_capacity(named),
            places: IdMap::with_capacity_and_hasher(named, Default::default()),
            topics: HashMap::new(),
            topic: None,
            next_turn: 0,
            left: 0,
            changed: Vec::new(),
        }
    }

    /// There is something to look at.
    pub fn is_due(&self, session: &Session) -> bool {
        !self.changed.is_empty() || session.is_due(self.next_turn)
    }
}

/// One partition of a fetch.
#[derive(Debug)]
pub struct Part {
    pub topic: usize,
    pub index: i32,
    /// Changed by `FetchCall::settle` only.
    pub outcome: Option<Result<FetchedPart, ApiError>>,
}

/// The outcome of some parts, in numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Found {
    pub bytes: usize,
    pub batches: usize,
    /// Parts with more to read than a limit allowed.
    pub more: usize,
    /// Those of them that had no room for a single batch.
    pub left_out: usize,
    pub failed: usize,
}

/// The part of a fetch that one shard serves.
#[derive(Debug)]
pub struct OwnerFetch {
    /// Of a session: only those that are still to be asked for.
    pub parts: Vec<FetchPart>,
    /// So many of them were asked for.
    asked: usize,
    pub answered: bool,
    /// Bytes that it may return, until it has answered.
    pub reserved: usize,
    /// It will say `Woken`, if it has answered.
    pub waits: bool,
    /// It said `Woken` before all its answers came: its reads took longer than the next commit.
    pub woken_early: bool,
}

impl FetchCall {
    /// The partitions that it is about.
    pub fn part_count(&self) -> usize {
        self.named.max(self.parts.len())
    }

    /// What one owner is asked for.
    pub fn share_of(&mut self, owner: ShardId) -> &mut OwnerFetch {
        self.owners.entry(owner).or_insert(OwnerFetch {
            parts: Vec::new(),
            asked: 0,
            answered: true,
            reserved: 0,
            waits: false,
            woken_early: false,
        })
    }

    /// The session's parts among `parts`, and their streams.
    pub(super) fn homes_of(&self, parts: &[FetchPart]) -> Vec<(PartId, StreamId)> {
        let Some(pass) = &self.session else {
            return Vec::new();
        };
        let home = |part: &FetchPart| (pass.parts[part.place.0 as usize], part.stream);
        parts.iter().map(home).collect()
    }

    /// Notes the outcome of a part, in place of an earlier one.
    pub fn settle(&mut self, place: Place, outcome: Result<FetchedPart, ApiError>) {
        let part = &mut self.parts[place.0 as usize];
        let before = part.found();
        part.outcome = Some(outcome);
        self.found.replace(before, part.found());
    }

    /// No owner owes an answer.
    pub fn is_idle(&self) -> bool {
        self.owners.values().all(|share| share.answered)
    }

    /// An owner is to be asked for more.
    pub(super) fn has_unasked(&self) -> bool {
        self.owners.values().any(OwnerFetch::has_unasked)
    }

    /// It may not be answered: it has partitions that nobody has looked at. An incremental fetch
    /// leaves them to the next one once no more records fit.
    pub(super) fn is_looking(&self) -> bool {
        let found = self.found;
        let is_full = found.bytes >= self.bytes_max.max(1) || found.batches >= FETCH_BATCHES_MAX
// Whole batches hardly ever add up to the limit exactly.
|| found.bytes > 0 && found.left_out > 0;
        let session = self.session.as_ref();
        let looks = session.is_some_and(|pass| pass.left > 0 && (pass.full || !is_full));
        looks || !self.unread.is_empty()
    }

    /// Owners that said `Woken` early are to be asked again.
    pub(super) fn heed_early_wakes(&mut self) {
        if !self.unread.is_empty() {
            return;
        }
        for share in self.owners.values_mut() {
            if share.woken_early && !share.has_unasked() {
                share.begin_anew();
            }
        }
    }

    pub(super) fn may_be_answered(&self, now: Ticks) -> bool {
        if !self.is_idle() || self.is_looking() {
            return false;
        }
        let found = self.found;
        // Whoever takes no more than this would wait in vain.
        let is_enough = found.bytes >= self.bytes_min || found.bytes > 0 && found.more > 0;
        self.deadline <= now || found.failed > 0 || is_enough
    }
}

impl OwnerFetch {
    /// It is to be asked for more.
    pub fn has_unasked(&self) -> bool {
        self.asked < self.parts.len()
    }

    /// What it is asked for next; of a session, this is forgotten here.
    pub fn next_slice(&mut self, of_session: bool) -> Vec<FetchPart> {
        let until = self.asked + FETCH_PARTITIONS_PER_TURN_MAX;
        let until = until.min(self.parts.len());
        let slice = self.parts[self.asked..until].to_vec();
        self.asked = until;
        if of_session {
            self.parts.drain(..until);
            self.asked = 0;
        }
        slice
    }

    /// It is to be asked for all of it again.
    pub fn begin_anew(&mut self) {
        self.asked = 0;
        self.woken_early = false;
    }
}

impl Part {
    fn found(&self) -> Found {
        match &self.outcome {
            Some(Ok(fetched)) => Found {
                bytes: fetched.bytes(),
                batches: fetched.batches.len(),
                more: usize::from(fetched.has_more()),
                left_out: usize::from(fetched.has_more() && fetched.batches.is_empty()),
                failed: 0,
            },
            Some(Err(_)) => Found {
                failed: 1,
                ..Found::default()
            },
            None => Found::default(),
        }
    }
}

impl Found {
    fn replace(&mut self, before: Self, after: Self) {
        self.bytes = (self.bytes + after.bytes).saturating_sub(before.bytes);
        self.batches = (self.batches + after.batches).saturating_sub(before.batches);
        self.more = (self.more + after.more).saturating_sub(before.more);
        self.left_out = (self.left_out + after.left_out).saturating_sub(before.left_out);
        self.failed = (self.failed + after.failed).saturating_sub(before.failed);
    }

    /// The same without the parts that are asked for again.
    pub fn without(mut self, parts: &[Part], asked: &[FetchPart]) -> Self {
        for part in asked {
            self.replace(parts[part.place.0 as usize].found(), Self::default());
        }
        self
    }
}
