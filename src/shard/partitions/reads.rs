//! Reads of the journal in flight, and the requests that wait for them.

use std::collections::HashMap;

use crate::message::{FetchedPart, Results};
use crate::timers::Token;
use thalweg_base::{ShardId, Ticks};
use thalweg_journal::ReadToken;
use thalweg_log::{Offset, OffsetSearch};

use super::acks::ReplyId;

/// The id of a fetch that waits for journal reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PendingFetchId(u64);

/// A fetch reply that waits for journal reads.
#[derive(Debug)]
pub struct PendingFetch<P> {
    pub requester: ShardId,
    pub token: Token,
    pub parts: Results<P>,
    /// The number of partitions still being read.
    pub missing: usize,
    /// Whether the fetch has also registered a wait, so that `Woken` will follow.
    pub waits: bool,
    /// See `ShardFetch::is_journal_only`.
    pub is_journal_only: bool,
    /// When the reads began.
    pub since: Ticks,
}

impl<P> PendingFetch<P> {
    pub fn new(requester: ShardId, token: Token, part_count: usize, now: Ticks) -> Self {
        Self {
            requester,
            token,
            parts: Vec::with_capacity(part_count),
            missing: 0,
            waits: false,
            is_journal_only: false,
            since: now,
        }
    }
}

/// The request that a read belongs to.
#[derive(Debug)]
pub enum ReadFor {
    /// A fetch, and the index of the part.
    Fetch {
        fetch: PendingFetchId,
        index: usize,
        /// `Partitions::count_aborted` when the read began.
        aborted: (usize, Offset),
    },
    /// A search for the offset of a timestamp.
    Offset(Box<PendingSearch>),
}

/// Where the result of a query goes that is not answered at once.
#[derive(Clone, Copy, Debug)]
pub struct QueryPlace {
    pub reply: ReplyId,
    /// The index of the query in the reply.
    pub index: usize,
    /// The end of its wait for the object store.
    pub until: Ticks,
}

/// One partition's search by timestamp.
#[derive(Debug)]
pub struct PendingSearch {
    pub place: QueryPlace,
    pub search: OffsetSearch,
}

/// All reads in flight of a shard.
#[derive(Debug, Default)]
pub struct Reads {
    next: u64,
    in_flight: HashMap<ReadToken, ReadFor>,
    pub fetches: HashMap<PendingFetchId, PendingFetch<FetchedPart>>,
}

impl Reads {
    pub fn next_fetch_id(&mut self) -> PendingFetchId {
        self.next += 1;
        PendingFetchId(self.next)
    }

    /// Allocates a read token. The read is tracked only once `started` is called.
    pub fn next_read(&mut self) -> ReadToken {
        self.next += 1;
        ReadToken(self.next)
    }

    pub fn started(&mut self, token: ReadToken, purpose: ReadFor) {
        self.in_flight.insert(token, purpose);
    }

    pub fn ended(&mut self, token: ReadToken) -> Option<ReadFor> {
        self.in_flight.remove(&token)
    }
}
