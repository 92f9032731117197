//! Messages between the shards of one process.
//!
//! Knows: the data that shards exchange.
//! Must not know: how any of it is handled.
//! May use: the types of `config`, `connection`, `peer_protocol`, `metadata` and `shard_moves`.
//!
//! A request carries a token of its sender, and the reply repeats it. A shard sends the same
//! messages to itself, except for clients' batches, which it appends at once. Messages of one
//! sender arrive in order, so a connection's batches are appended to a partition in that order.

mod shares;
mod transactions;

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;

use crate::config::address::Listener;
pub use crate::connection::context::{Decoded, LoginReply, RequestContext};
use crate::connection::{Connection, QuotaError, QuotaKey};
use crate::metadata::quorum_status::QuorumStatus;
pub use crate::peer_protocol::request::RelayMessage;
pub use crate::shard_moves::protocol::ShardMoveMessage;
use crate::timers::Token;
use thalweg_access::quota::QuotaUsage;
use thalweg_access::sasl::SlowResult;
use thalweg_base::{ByteCount, ShardId, Span, Ticks, WallMs};
use thalweg_cluster::{Change, Command, Metadata, Refusal, Uuid, deadline::Deadline};
use thalweg_groups::{GroupRequest, GroupResponse};
use thalweg_journal::{Slice, StreamId};
use thalweg_log::{
    Aborted, Appended, CheckedAppend, Conversion, DiskPlan, DiskReport, FetchParams, Isolation,
    LeaderEpoch, LogError, Offset, OffsetFound, OffsetSpec, PartitionFacts, ProducerFacts,
    ReadPlan, Worked,
};
use thalweg_peers::{LinkMessage, MigratingPeer};
use thalweg_runtime::{ConnectionId, DetachedSocket, DiskSpace};
use thalweg_tier::{Completion, Holds};
use thalweg_wire::batch::CheckedBatch;
use thalweg_wire::{StrBytes, WireError};

pub use shares::{
    AcquireError, AcquirePart, AcquireRequest, AcquiredPart, DeadLetterBatch, DeadLetterRecord,
    ShareMessage,
};
pub use transactions::{TransactionOf, TxnMessage, Verification};

/// The index of a partition among all partitions of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartIndex(pub u32);

/// The result for each partition that one shard owns.
pub type Results<T> = Vec<(PartIndex, Result<T, LogError>)>;

/// Identifies one part of a request among those of its sender.
pub type RequestId = (Token, PartIndex);

/// The `acks` mode of a Produce request, with its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckWait {
    /// acks=0: no response is sent.
    Nothing,
    /// acks=1: waits for the leader's disk only.
    Leader(Ticks),
    /// acks=all: waits for the whole ISR, which must have at least `min.insync.replicas` members.
    Replicas(Ticks),
}

impl AckWait {
    pub fn until(self) -> Option<Ticks> {
        match self {
            Self::Nothing => None,
            Self::Leader(until) | Self::Replicas(until) => Some(until),
        }
    }
}

/// The outcome of one proposed command.
pub type Outcome = Result<Change, Refusal>;

/// A message between the shards of one process.
#[derive(Debug)]
pub enum Message {
    /// Requests the metadata from shard 0, once at startup.
    Join,
    /// Precedes `Snapshot` if the last changes of a single node's metadata may be lost.
    MetadataTailLost,
    /// The metadata may lack changes of configs, so retention and compaction wait until `end`.
    PauseCleanup { end: WallMs },
    /// What now holds back the compaction of the sender's partitions.
    CompactionHolds(std::collections::BTreeSet<thalweg_log::CompactionHold>),
    /// The response to `Join`: a copy of the metadata. Later updates are pushed as `Changes`.
    Snapshot { metadata: Box<Metadata> },
    /// Notifies shard 0 that the sender has opened its partitions, with their latest leader epoch.
    Joined { epoch: LeaderEpoch },
    /// Instructs a shard to accept connections. Broadcast once every shard has joined.
    Listen,

    /// Proposes metadata commands to shard 0, in order.
    Propose {
        token: Token,
        commands: Vec<Command>,
    },
    /// Like `Propose`, for the commands of a client.
    ProposeUntil {
        token: Token,
        commands: Vec<Command>,
        deadline: Deadline,
    },
    /// The response to `Propose`, with one outcome per command. Sent once every shard has applied
    /// the changes.
    Proposed {
        token: Token,
        outcomes: Vec<Outcome>,
    },
    /// Committed metadata changes, broadcast by shard 0.
    Changes { changes: Vec<Change> },
    /// Acknowledges to shard 0 that the sender has applied the metadata up to this version.
    Applied { version: u64 },
    /// Announces that the sender's journal has failed, so that its partitions have no leader.
    Failed,
    /// Reports the sender's free disk space to shard 0, or `None` if space is not low.
    Room(Option<u8>),
    /// Whether the sender's journal refuses writes. Sent to shard 0, or to all if standalone.
    Troubled { is_so: bool },
    /// What the sender has observed of its peers and its disk. Sent to shard 0.
    Latencies(Box<thalweg_cluster::slow_nodes::LatencyReport>),
    /// The status of the metadata quorum, broadcast by shard 0.
    Quorum(Box<QuorumStatus>),
    /// No metadata newer than `version` was in effect before `at`. Broadcast by shard 0.
    Confirmed { version: u64, at: Ticks },
    /// Announces during shutdown that the sender has no outstanding replies.
    Drained,

    /// The new listeners, broadcast before the metadata change that configures them.
    Listeners(Vec<Listener>),
    /// Admission of connections, which shard 0 counts.
    ConnectionQuota(QuotaMessage),
    /// Never sent. The variant remains because its name is released.
    KnownClient(std::convert::Infallible),
    /// The result of a login check, or the usage of client quotas.
    Access(AccessMessage),

    /// The result of request work that this shard offloaded to another thread.
    Offloaded(Box<Offloaded>),
    /// The result of compaction work that this shard offloaded to another thread.
    Compacted(Box<Worked>),

    /// A client connection that migrates to the receiving shard.
    Migrate(Box<MigratingConnection>),
    /// A peer connection that migrates to the receiving shard.
    MigratePeer(Box<MigratingPeer>),

    /// Appends batches on the owning shard, which responds once they are as durable as the topic
    /// configs and `wait` require.
    Produce {
        token: Token,
        /// The connection whose batch order must be kept, or `None` for internal writes.
        connection: Option<ConnectionId>,
        parts: Vec<ProducePart>,
        wait: AckWait,
    },
    Produced {
        token: Token,
        parts: Results<Appended>,
        took: thalweg_base::stages::AppendStages,
    },
    /// Performs mirror appends on the owning shard, which responds with `Produced`.
    Mirror(Box<MirrorMessage>),

    /// Reads partitions on the owning shard.
    Fetch { token: Token, ask: ShardFetch },
    /// The response to `Fetch`. If `waits` is set, `Woken` follows when more data arrives, unless
    /// `Unwatch` comes first. `disk` is the time that the owner has waited for journal reads.
    Fetched {
        token: Token,
        parts: Results<FetchedPart>,
        waits: bool,
        disk: Span,
    },
    /// Notifies the sender of a waiting `Fetch` that there is new data and that it should retry.
    Woken { token: Token },
    /// Cancels a waiting `Fetch` on the owning shard.
    Unwatch { token: Token },
    /// Notifies a fetch session's shard of streams that changed since its last `Fetch`, and ends
    /// their watch. Those that also have their new batches in `reads` stay watched.
    Changed {
        session: i32,
        streams: Vec<StreamId>,
        reads: Vec<FetchedPart>,
    },
    /// Stands for the `Fetched` of `owner`, whose batches came with `Changed`. A shard sends this
    /// to itself.
    FetchedEarlier {
        owner: ShardId,
        token: Token,
        parts: Results<FetchedPart>,
    },
    /// Stops a fetch session's watch on one stream, or on all if `stream` is `None`.
    EndWatch {
        session: i32,
        stream: Option<StreamId>,
    },

    /// Queries partitions or deletes records on the owning shard.
    Query { token: Token, ask: ShardQuery },
    /// The response to `Query`, sent once all deletions are durable or the deadline has passed.
    Queried {
        token: Token,
        parts: Results<QueryResult>,
    },

    /// A request to the group coordinator of this `__consumer_offsets` partition.
    Group {
        token: Token,
        place: PartIndex,
        partition: u32,
        ask: Box<GroupRequest>,
        /// For an offset commit, the topic ids against which the request was validated.
        topic_ids: Box<[Uuid]>,
    },
    /// The response to `Group`. JoinGroup and SyncGroup may take minutes.
    Grouped {
        token: Token,
        place: PartIndex,
        answer: Box<GroupResponse>,
    },

    /// A transaction message.
    Txn(TxnMessage),
    /// A share group message.
    Share(ShareMessage),
    /// A request that shard 0 relays to a node that lacks the sender's shard, or its response.
    Relay(RequestId, Box<RelayMessage>),
    /// A message about a relayed link.
    Link(Box<LinkMessage>),
    /// A message about a move of replicas between two shards.
    ShardMove(Box<ShardMoveMessage>),
    /// A message of tiered storage.
    Tier(Box<TierMessage>),
    /// A message of retention by the size of the disk.
    Disk(Box<DiskMessage>),
}

#[derive(Debug)]
pub enum TierMessage {
    /// The result of this shard's request to the object store.
    Completed(Completion),
    /// What now keeps the sender's records from moving to the object store.
    Holds(Holds),
}

#[derive(Debug)]
pub enum DiskMessage {
    /// To shard 0.
    Report(DiskReport),
    /// From shard 0, since any shard may receive DescribeCluster.
    Plan(DiskPlan),
}

impl Message {
    /// Creates an `internal_produce` message with one batch.
    pub fn internal_batch(token: Token, stream: StreamId, batch: CheckedBatch) -> Self {
        let part = ProducePart {
            place: PartIndex(0),
            stream,
            batch,
            unverified: None,
        };
        Self::internal_produce(token, vec![part])
    }

    /// Creates a `Produce` message for the broker's internal writes, with acks=all and no deadline.
    pub fn internal_produce(token: Token, parts: Vec<ProducePart>) -> Self {
        Self::Produce {
            token,
            connection: None,
            parts,
            wait: AckWait::Replicas(Ticks::MAX),
        }
    }
}

/// A batch to append to one partition.
#[derive(Debug)]
pub struct ProducePart {
    pub place: PartIndex,
    pub stream: StreamId,
    pub batch: CheckedBatch,
    /// The transaction that the batch claims to belong to, pending coordinator verification.
    pub unverified: Option<Box<TransactionOf>>,
}

/// The mirror appends of a request that one shard owns.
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

/// Batches grouped by owning shard. There is usually only one shard.
pub type PartsByShard = Vec<(ShardId, Vec<ProducePart>)>;

/// The batches of a Produce request of which some must be recompressed to their topic's codec.
#[derive(Debug)]
pub struct Conversions {
    pub token: Token,
    /// The unprocessed batches, in order within each partition.
    pub waiting: VecDeque<(ShardId, ProducePart, Option<Conversion>)>,
    /// The batches that are in their topic's codec.
    pub ready: PartsByShard,
    /// The sizes of the recompressed batches.
    pub made: Vec<(PartIndex, usize)>,
    pub refused: Vec<(PartIndex, LogError)>,
}

/// The partitions of a fetch that one shard owns.
#[derive(Clone, Debug)]
pub struct ShardFetch {
    pub parts: Vec<FetchPart>,
    /// The limit for all parts together. The first batch is returned whole, even if it is larger.
    pub bytes_max: ByteCount,
    /// If set, a fetch with too little data and no error waits for more, and then gets `Woken`.
    pub wait: Option<Wait>,
    /// The fetch session or kept fetch that watches all parts from now on.
    pub watch: Option<i32>,
    /// Whether `Changed` is to carry the new batches of the parts that are read to their end.
    pub is_tailing: bool,
    /// Whether followers in the ISR serve the consumer too (KIP-392).
    pub allows_followers: bool,
    /// Whether a tiered partition is read as if it began at its local start, for a comparison of
    /// the replicas (`DEBUGGING_REPLICA_ID`).
    pub is_journal_only: bool,
    /// Whether several batches may be returned as one slice: see `Journal::read_stretches`.
    pub takes_stretches: bool,
}

/// The condition that ends the wait of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// `min_bytes` of the request, for all owners together.
    pub bytes_min: ByteCount,
    /// Whether this is the only shard in the fetch. Otherwise any append ends the wait, because the
    /// shards together may have enough data.
    pub alone: bool,
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchPart {
    pub place: PartIndex,
    pub stream: StreamId,
    pub ask: FetchParams,
}

/// The fetch result for one partition.
#[derive(Clone, Debug)]
pub struct FetchedPart {
    pub plan: ReadPlan,
    /// Whole batches, oldest first. With `takes_stretches`, all but the first may hold several.
    pub batches: Vec<Slice>,
    /// The aborted transactions in `batches`, for `read_committed` consumers.
    pub aborted: Vec<Aborted>,
    /// What the further batches of its stretches count against `FETCH_BATCHES_MAX`. Those from the
    /// object store count nothing, since they are not handled one by one.
    pub stretch_weight: u32,
    /// Whether the offset is below the local start. Without batches, they may still be loading.
    pub is_remote: bool,
    /// Whether `batches` ended before the readable records did, when they were read.
    pub is_cut_off: bool,
    /// Whether the response has taken any of `batches`.
    pub is_sent: bool,
    pub readable: Option<Readable>,
}

/// When the records of a read became readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readable {
    pub records: NonZeroU32,
    pub first: Ticks,
    pub mean: Ticks,
}

impl Readable {
    pub fn followed_by(self, later: Self) -> Self {
        let records = self.records.saturating_add(later.records.get());
        let step = later.mean.since(self.mean).0 / u64::from(records.get());
        Self {
            records,
            first: self.first,
            mean: self.mean + Span(step * u64::from(later.records.get())),
        }
    }
}

impl FetchedPart {
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.payload.len()).sum()
    }

    /// Returns what its batches count against `FETCH_BATCHES_MAX`.
    #[inline]
    pub fn weight(&self) -> usize {
        self.batches.len() + self.stretch_weight as usize
    }

    /// Returns whether more records can be read now: a limit of the fetch excluded them.
    pub fn has_more(&self) -> bool {
        let end = self.batches.last().map(|batch| batch.head.end());
        let end = end.map_or(self.plan.from, Offset::from);
        end < self.plan.until
    }
}

/// Queries about partitions that one shard owns.
#[derive(Debug)]
pub struct ShardQuery {
    pub parts: Vec<QueryPart>,
    /// The request deadline.
    pub until: Ticks,
}

/// A query about one partition.
#[derive(Clone, Copy, Debug)]
pub struct QueryPart {
    pub place: PartIndex,
    pub stream: StreamId,
    pub query: PartitionQuery,
}

/// The kind of a partition query.
#[derive(Clone, Copy, Debug)]
pub enum PartitionQuery {
    /// OffsetForLeaderEpoch: the end offset of `epoch`. `claimed` is the client's current leader
    /// epoch.
    EpochEnd {
        claimed: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    },
    /// ListOffsets: the offset of a timestamp, or the earliest, latest and so on.
    Offset(ListOffsetsQuery),
    Producers,
    Facts,
    /// Deletes the records below `before`, or below the high watermark if it is `None`.
    DeleteRecords {
        before: Option<Offset>,
    },
    /// Gives up the records of a tiered partition on which the object store disagrees.
    Abandon(thalweg_wire::abandon::Abandon),
    /// Lists the copies of records that are set aside, after the one in the queried stream.
    ListSetAside,
    /// Deletes the copy in the queried stream.
    DeleteSetAside,
    /// What the shard's journal uses its disk for, and its faults. The queried stream is ignored.
    DiskUse(FaultQuery),
}

/// What a shard must know about its node to find its faults.
#[derive(Clone, Copy, Debug)]
pub struct FaultQuery {
    pub is_standalone: bool,
    pub has_tiered_topics: bool,
}

/// The result of a query, by its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// A leader epoch and its end offset; both are -1 if no epoch is that old.
    EpochEnd(LeaderEpoch, Offset),
    Offset(OffsetFound),
    Producers(Vec<ProducerFacts>),
    /// The partition's state, the space on its file system if that is known, and the value of
    /// `REMOTE_BYTES` if it has one.
    Facts(PartitionFacts, Option<DiskSpace>, Option<i64>),
    LogStart(Offset),
    SetAside {
        copies: Vec<thalweg_log::CopyFacts>,
        has_former_replicas: bool,
    },
    DiskUse {
        used: thalweg_wire::disk_use::DiskUse,
        is_full: bool,
        faults: Box<ShardFaults>,
        follower_lags: Box<thalweg_wire::disk_use::FollowerLags>,
    },
}

/// What makes reads or writes fail on a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardFaults {
    pub faults: Vec<thalweg_wire::disk_use::Fault>,
    pub damaged: Vec<DamagedPartition>,
}

/// A replica with records that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedPartition {
    pub stream: StreamId,
    /// The first damaged range, unless its bounds are unknown.
    pub offsets: Option<std::ops::Range<Offset>>,
    /// Whether no replica can repair that range.
    pub is_lost: bool,
}

/// A ListOffsets query about one partition.
#[derive(Clone, Copy, Debug)]
pub struct ListOffsetsQuery {
    pub spec: OffsetSpec,
    pub isolation: Isolation,
    /// The current leader epoch as the client knows it.
    pub claimed: Option<LeaderEpoch>,
    /// See `ShardFetch::is_journal_only`.
    pub is_journal_only: bool,
}

impl ListOffsetsQuery {
    /// Returns whether the query may need to search the journal.
    pub fn searches(&self) -> bool {
        matches!(self.spec, OffsetSpec::Time(_) | OffsetSpec::MaxTimestamp)
    }
}

/// The result of decoding, encoding or recompression on another thread.
#[derive(Debug)]
pub struct Offloaded {
    pub context: RequestContext,
    /// The bytes of memory reserved while the work runs.
    pub held: usize,
    pub product: OffloadResult,
}

#[derive(Debug)]
pub enum OffloadResult {
    Request {
        client_id: Option<StrBytes>,
        /// The decoded request, or `None` if the decoder panicked.
        decoded: Option<Result<Decoded, WireError>>,
    },
    Reply(Result<Vec<Bytes>, WireError>),
    Batches(Conversions),
}

/// A connection quota message between shard 0, which keeps the counts, and a connection's shard.
#[derive(Clone, Copy, Debug)]
pub enum QuotaMessage {
    /// Requests admission from shard 0, for a connection of the given shard.
    Acquire(ShardId, ConnectionId, QuotaKey),
    /// Requests the memory of a connection that has not logged in, for one of the given shard.
    Evict(ShardId, ConnectionId, QuotaKey),
    /// The response to `Acquire`. On `Ok`, the connection is counted until `Release`.
    Acquired {
        connection: ConnectionId,
        key: QuotaKey,
        result: Result<(), QuotaError>,
    },
    /// Releases the quota of a closed connection on shard 0.
    Release(QuotaKey),
}

/// A connection on its way between two shards: its state and its socket.
#[derive(Debug)]
pub struct MigratingConnection {
    pub connection: Connection,
    pub socket: DetachedSocket,
}

#[derive(Debug)]
pub enum AccessMessage {
    /// What clients have used of their quotas. Shard 0 passes it on to the other shards.
    QuotaUsage(Arc<[QuotaUsage]>),
    /// The result of a password or token check on the login thread.
    LoginChecked(Box<(LoginReply, SlowResult)>),
}

/// Messages to be sent, each with the shard that it goes to.
pub type Outbox = VecDeque<(ShardId, Message)>;
