//! The messages of a move between two shards of a node.

use std::sync::Arc;

use thalweg_base::{ByteCount, ShardId};
use thalweg_cluster::shard_moves::ShardMove;
use thalweg_journal::{ReadDone, Slice, StreamId};
use thalweg_log::{History, LogError, Offset, ReplicaState};

/// A planned move, with all that its shards need.
#[derive(Debug)]
pub struct Job {
    pub what: ShardMove,
    pub topic_name: Arc<str>,
    /// The streams of the partitions.
    pub streams: Vec<StreamId>,
}

/// The messages of a move, in their order.
#[derive(Debug)]
pub enum ShardMoveMessage {
    /// From shard 0 to the target, which creates the future replicas.
    Prepare(Arc<Job>),
    /// From the target to the source.
    Start(Arc<Job>),
    /// A completed journal read, from the source to itself.
    Read(ReadDone),
    /// From the source to the target. One is outstanding at a time, but it may outlive its move.
    Store(Arc<Job>, CopyPart),
    /// A completed read of the copy from the device, from the target to itself.
    ReadBack(ReadDone),
    /// The response to `Store`. For `CopyPart::States` it follows the flush and the read-back.
    Stored(Arc<Job>, Result<(), MoveError>),
    /// To shard 0, once the switch is committed or never will be.
    Ended(Result<(), MoveError>),
    /// From shard 0 to the target, which deletes the future replicas that are left. It follows the
    /// metadata that has ended the move.
    Release,
    /// After a start, from the named shard, which has found a copy, to the shard of the partition.
    Compare(ShardId, History),
    /// The response to `Compare`: whether the partition has all records of the copy.
    Compared { stream: StreamId, has_all: bool },
}

/// The reason why a node starts no move at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// `auto.balance.enable` is false, or is not yet set in a cluster that predates it.
    Off,
    /// A former member of a cluster runs alone, with replica sets that nothing replicates.
    Alone,
    FailedShard(ShardId),
    Stopping,
}

/// The reason why a move is abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveError {
    Obsolete,
    /// The target shard still has an earlier replica or copy.
    FormerReplica,
    Stopped,
    TooLarge,
    NoSpace,
    /// The partitions would stay on another disk, on which they do not fit below the mark.
    AboveMark,
    TooSlow,
    Log(LogError),
}

impl std::fmt::Display for MoveError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Obsolete | Self::Log(LogError::UnknownPartition) => {
                "a partition was reassigned, deleted, out of sync or damaged"
            }
            Self::Stopped => "balancing was turned off, or the topic excluded",
            Self::TooLarge => "the partitions are too large to move together",
            Self::NoSpace => {
                "the disk of the new shard lacks free space for the copy, beside its reserve and \
                 the segments that each shard prepares; enlarge it, or lower a retention"
            }
            Self::AboveMark => {
                "the new shard is on another disk, which would have to delete records to stay \
                 below log.retention.disk.percent; enlarge it, or raise the mark"
            }
            Self::FormerReplica => "the new shard has not yet deleted an earlier copy",
            Self::TooSlow => "the new shard does not keep up with the producers",
            Self::Log(error) => return write!(f, "the copy failed: {error:?}"),
        })
    }
}

/// A part of the copy.
#[derive(Debug)]
pub enum CopyPart {
    /// The size of the partitions, for which the target must have space.
    Size(ByteCount),
    /// The next entries of a partition whose log starts at `start`.
    Entries {
        stream: StreamId,
        start: Offset,
        slices: Vec<Slice>,
    },
    /// The end of a round. After the last one it has the states of the frozen replicas.
    States(Vec<ReplicaState>),
}
