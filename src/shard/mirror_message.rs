//! The message that passes mirror appends to the shard that owns their partitions.

use thalweg_base::Ticks;
use thalweg_journal::StreamId;
use thalweg_log::CheckedAppend;

use super::message::PartIndex;
use super::timers::Token;

#[derive(Debug)]
pub struct MirrorMessage {
    pub token: Token,
    pub parts: Vec<MirrorPart>,
    /// The request deadline.
    pub until: Ticks,
}

/// A mirror append to one partition.
#[derive(Clone, Debug)]
pub struct MirrorPart {
    pub place: PartIndex,
    pub stream: StreamId,
    pub append: CheckedAppend,
}
