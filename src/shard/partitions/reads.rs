//! Reads of the journal in flight, and the requests that wait for them.

use std::collections::HashMap;

use crate::base::ShardId;
use crate::journal::ReadToken;
use crate::log::{LogError, Offset, OffsetSearch};
use crate::shard::message::{FetchedPart, Place};
use crate::shard::timers::Token;

use super::acks::ReplyId;

/// Names a fetch that waits for reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GatherId(u64);

/// A reply that gathers its parts from reads.
#[derive(Debug)]
pub struct Gather<P> {
    pub requester: ShardId,
    pub token: Token,
    pub parts: Vec<(Place, Result<P, LogError>)>,
    /// Parts that are being read.
    pub missing: usize,
    /// The fetch also waits for more data: `Woken` will follow.
    pub waits: bool,
}

/// The request that a read belongs to.
#[derive(Debug)]
pub enum ReadFor {
    /// A fetch, and the index of the part.
    Fetch {
        gather: GatherId,
        index: usize,
        /// `Partitions::count_aborted` when the read began.
        aborted: (usize, Offset),
    },
    /// A search for the offset of a timestamp.
    Offset(Box<OffsetQuery>),
}

/// One partition's search by timestamp, and the index of its query in the reply.
#[derive(Debug)]
pub struct OffsetQuery {
    pub reply: ReplyId,
    pub index: usize,
    pub search: OffsetSearch,
}

/// All reads in flight of a shard.
#[derive(Debug, Default)]
pub struct Reads {
    next: u64,
    under_way: HashMap<ReadToken, ReadFor>,
    pub fetches: HashMap<GatherId, Gather<FetchedPart>>,
}

impl Reads {
    pub fn next_gather(&mut self) -> GatherId {
        self.next += 1;
        GatherId(self.next)
    }

    /// A token for the next read; without `started` it is not used.
    pub fn next_read(&mut self) -> ReadToken {
        self.next += 1;
        ReadToken(self.next)
    }

    pub fn started(&mut self, token: ReadToken, purpose: ReadFor) {
        self.under_way.insert(token, purpose);
    }

    pub fn ended(&mut self, token: ReadToken) -> Option<ReadFor> {
        self.under_way.remove(&token)
    }
}
