//! Messages between the shards of one process.
//!
//! A request carries a token of its sender, and the reply repeats it. A shard sends the same
//! messages to itself, so there is one code path. Messages of one sender arrive in order, so
//! batches of one connection are appended to a partition in the order in which they were received.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;

use crate::base::{ByteCount, NodeId, ShardId, Ticks};
use crate::cluster::{Change, Command, Metadata, Refusal, Uuid};
use crate::groups::{Answer, Ask};
use crate::journal::{Slice, StreamId};
use crate::log::{
    Aborted, Appended, Conversion, Isolation, LeaderEpoch, LogError, Offset, OffsetFound,
    OffsetSpec, PartitionFacts, ProducerFacts, ReadAsk, ReadPlan, Worked,
};
use crate::runtime::{ConnectionId, DetachedSocket, DiskSpace};
use crate::shard::config::address::Listener;
use crate::shard::connection::client_library::Library;
use crate::shard::connection::slots::Slot;
use crate::shard::connection::{Connection, QuotaError, QuotaKey};
use crate::shard::metadata::quorum_seen::QuorumSeen;
use crate::shares::{self, Ack, Acquired, Cause, ShareError};
use crate::wire::batch::CheckedBatch;
use crate::wire::{ReplyTo, Request, StrBytes, WireError};

use super::timers::Token;
pub use super::txn_message::{PeerReply, TransactionOf, TxnMessage, Verification};

/// The index of a partition among all partitions of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(pub u32);

/// What a producer waits for (`acks`), and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckWait {
    /// acks=0: for no reply.
    Nothing,
    /// acks=1: for the leader's disk, whatever the others have.
    Leader(Ticks),
    /// acks=all: for all replicas in sync, which must be as many as `min.insync.replicas`.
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

/// One message.
#[derive(Debug)]
pub enum Message {
    /// To shard 0, once, at start: asks for the metadata.
    Join,
    /// Its answer: a copy of the metadata. `Changes` follow without being asked for.
    Snapshot { metadata: Box<Metadata> },
    /// To shard 0: the sender has the metadata and has opened its partitions. `epoch` is the latest
    /// leader epoch in them.
    Joined { epoch: LeaderEpoch },
    /// To all others, once every shard has joined: accept connections.
    Listen,

    /// To shard 0: decide these commands, in this order.
    Propose {
        token: Token,
        commands: Vec<Command>,
    },
    /// Its reply, with one outcome per command. Sent when every shard has applied the changes.
    Proposed {
        token: Token,
        outcomes: Vec<Outcome>,
    },
    /// To all others: committed metadata changes.
    Changes { changes: Vec<Change> },
    /// To shard 0: the sender has applied the metadata up to this version.
    Applied { version: u64 },
    /// To all others: the sender's journal has failed, and its partitions have no leader.
    Failed,
    /// To shard 0 of one of several nodes: how much the sender's disk still takes, if
    /// that is scarce.
    Room(Option<u8>),
    /// The same for whether its journal can take nothing now.
    Troubled { is_so: bool },
    /// To all others, from shard 0: who leads the metadata of several nodes.
    Quorum(Box<QuorumSeen>),
    /// To all others, during shutdown: the sender has no outstanding replies.
    Drained,

    /// To all others: the new listeners. Sent before the metadata change that configures them.
    Listeners(Vec<Listener>),
    /// Admission of connections, which shard 0 counts.
    ConnectionQuota(QuotaMessage),
    /// To all others: recognise this client on connections without ApiVersions.
    KnownClient(ClientNews),

    /// To the sender itself: what another thread has done for it.
    Offloaded(Box<Offloaded>),
    /// The same for a partition that is being compacted.
    Compacted(Box<Worked>),

    /// A connection migrates to the shard that gets this.
    Migrate(Box<MigratingConnection>),
    /// The same for another node's connection.
    MigratePeer(Box<MigratingPeer>),

    /// To an owner: append these batches, and reply when they are as durable as their topics'
    /// configs and `wait` ask.
    Produce {
        token: Token,
        /// Whose batches these are, and keep their order. None: the sender's own.
        connection: Option<ConnectionId>,
        parts: Vec<ProducePart>,
        wait: AckWait,
    },
    Produced {
        token: Token,
        parts: Vec<(Place, Result<Appended, LogError>)>,
    },

    /// To an owner: read these partitions.
    Fetch { token: Token, ask: FetchAsk },
    /// Its reply. `waits`: `Woken` follows once there is more to read, unless `Unwatch` comes
    /// first.
    Fetched {
        token: Token,
        parts: Vec<(Place, Result<FetchedPart, LogError>)>,
        waits: bool,
    },
    /// To the sender of a `Fetch` that waits: there is more to read; send it again.
    Woken { token: Token },
    /// To an owner: the fetch no longer waits.
    Unwatch { token: Token },
    /// To the shard of a fetch session: these streams have changed since its last `Fetch`. They are
    /// no longer watched.
    Changed {
        session: i32,
        streams: Vec<StreamId>,
    },
    /// To an owner: the session no longer watches this stream. None: it watches no stream any more.
    EndWatch {
        session: i32,
        stream: Option<StreamId>,
    },

    /// To an owner: queries about partitions, and deletions of records.
    Query { token: Token, ask: QueryAsk },
    /// Its reply, once every deletion among them is durable, or it is too late.
    Queried {
        token: Token,
        parts: Vec<(Place, Result<QueryResult, LogError>)>,
    },

    /// To a coordinator: a request to a group in this partition of `__consumer_offsets`.
    Group {
        token: Token,
        place: Place,
        partition: u32,
        ask: Box<Ask>,
        /// Of a commit: the ids that its topics had where the request was checked.
        topic_ids: Box<[Uuid]>,
    },
    /// Its reply. JoinGroup and SyncGroup may take minutes.
    Grouped {
        token: Token,
        place: Place,
        answer: Box<Answer>,
    },

    /// About transactions.
    Txn(TxnMessage),
    /// About share groups.
    Share(ShareMessage),
}

#[derive(Debug)]
pub enum ShareMessage {
    /// To an owner: what a member says of records that it has, and how many it wants.
    Lend { token: Token, ask: Box<LendAsk> },
    /// Its reply. `waits`: `Woken` follows once there may be more to lend, unless `Unwatch` comes
    /// first.
    Lent {
        token: Token,
        parts: Vec<(Place, LentPart)>,
        waits: bool,
    },
    /// To the sender of a `Lend` that waits: ask again.
    Woken { token: Token },
    /// To an owner: the member no longer waits.
    Unwatch { token: Token },
    /// To the sender itself, which knows where coordinators are: ask this one. `Answer` follows.
    Seek {
        token: Token,
        place: Place,
        ask: Box<shares::Ask>,
    },
    /// To a coordinator: a question about a group in this partition of `__share_group_state`.
    Ask {
        token: Token,
        place: Place,
        partition: u32,
        ask: Box<shares::Ask>,
    },
    /// Its reply.
    Answer {
        token: Token,
        place: Place,
        answer: Box<shares::Answer>,
    },
    /// To the owner of partitions: where do they end? None: it has none for that place. `Answer`
    /// follows.
    Ends {
        token: Token,
        place: Place,
        streams: Vec<Option<StreamId>>,
    },
    /// To the sender itself, which knows where partitions are led: write these. `Answer` follows.
    Bury { token: Token, letters: Box<Letters> },
    /// To shard 0: send this request to a node that lacks the sender's shard. `Answer` follows.
    Relay {
        token: Token,
        place: Place,
        to: NodeId,
        frame: Bytes,
        /// The answer if the node cannot be reached.
        refusal: Box<shares::Answer>,
    },
}

/// Dead letters about neighbouring records of a partition.
#[derive(Debug)]
pub struct Letters {
    pub group: Arc<str>,
    /// The topic that they are for.
    pub topic: Arc<str>,
    /// Where the records are.
    pub from: shares::ask::Place,
    pub deliveries: i16,
    pub cause: Cause,
    pub all: Vec<Letter>,
}

/// One of them; key and value are those of the record if they are to be copied.
#[derive(Debug)]
pub struct Letter {
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

/// What a member of a share group wants of partitions that one shard owns.
#[derive(Debug)]
pub struct LendAsk {
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub parts: Vec<LendPart>,
    /// 0: none, there is only something to acknowledge.
    pub records_max: usize,
    /// See `Taker`.
    pub is_exact: bool,
    /// The client wants ranges of about this size.
    pub batch_size: usize,
    pub bytes_max: ByteCount,
    /// If there is nothing, `Woken` is to follow.
    pub waits: bool,
    /// The member is gone: all that it has is taken back.
    pub ends: bool,
}

/// One partition of it.
#[derive(Clone, Debug)]
pub struct LendPart {
    pub place: Place,
    pub stream: StreamId,
    /// The topic's id and the partition.
    pub id: shares::ask::Place,
    pub epoch: LeaderEpoch,
    pub acks: Vec<Ack>,
}

/// What came of it.
#[derive(Clone, Debug, Default)]
pub struct LentPart {
    /// What was acknowledged is durable, or why nothing of it was taken.
    pub refused: Option<LendError>,
    /// Why nothing can be read.
    pub failed: Option<LendError>,
    pub acquired: Vec<Acquired>,
    /// The batches that have them.
    pub batches: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug)]
pub enum LendError {
    /// The member does not have what it acknowledges.
    NotHeld,
    /// What was kept of the share partition can not be had, or not be written.
    Coordinator(ShareError),
    Log(LogError),
}

impl Message {
    /// Batches that the broker itself writes. Nobody gives up waiting for them.
    pub fn own_batches(token: Token, parts: Vec<ProducePart>) -> Self {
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
    pub place: Place,
    pub stream: StreamId,
    pub batch: CheckedBatch,
    /// The transaction that the batch says it belongs to, which its coordinator has to confirm.
    pub unverified: Option<Box<TransactionOf>>,
}

/// The batches for each owner. Mostly there is one.
pub type Shares = Vec<(ShardId, Vec<ProducePart>)>;

/// Batches of a Produce, some of which their topics store in another codec than they came in.
#[derive(Debug)]
pub struct Conversions {
    pub token: Token,
    /// Nobody has looked at these yet. Those of one partition are in their order.
    pub waiting: VecDeque<(ShardId, ProducePart, Option<Conversion>)>,
    /// These are as their topics store them.
    pub ready: Shares,
    /// The sizes of those that were made anew.
    pub made: Vec<(Place, usize)>,
    pub refused: Vec<(Place, LogError)>,
}

/// The partitions of a fetch that one shard owns.
#[derive(Clone, Debug)]
pub struct FetchAsk {
    pub parts: Vec<FetchPart>,
    /// The limit for all parts together. The first batch is returned whole, even if it is larger.
    pub bytes_max: ByteCount,
    /// Some: if there is too little to read and no error, wait for more and send `Woken`.
    pub wait: Option<Wait>,
    /// The fetch session that watches all parts from now on.
    pub watch: Option<i32>,
}

/// The condition that ends the wait of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// `min_bytes` of the request, for all owners together.
    pub bytes_min: ByteCount,
    /// No other shard is involved. If others are, any append ends the wait, because together they
    /// may have enough.
    pub alone: bool,
}

/// One partition of a fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchPart {
    pub place: Place,
    pub stream: StreamId,
    pub ask: ReadAsk,
}

/// What was read from one partition for a fetch.
#[derive(Clone, Debug)]
pub struct FetchedPart {
    pub plan: ReadPlan,
    /// Whole batches, oldest first.
    pub batches: Vec<Slice>,
    /// Transactions whose records in them are to be skipped, if the reader asked for that.
    pub aborted: Vec<Aborted>,
}

impl FetchedPart {
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.payload.len()).sum()
    }

    /// True if more records can be read now: a limit of the fetch excluded them.
    pub fn has_more(&self) -> bool {
        let end = self.batches.last().map(|batch| batch.head.end());
        let end = end.map_or(self.plan.from, Offset::from);
        end < self.plan.until
    }
}

/// Queries about partitions that one shard owns.
#[derive(Debug)]
pub struct QueryAsk {
    pub parts: Vec<QueryPart>,
    /// When the client waits no longer.
    pub until: Ticks,
}

/// A query about one partition.
#[derive(Clone, Copy, Debug)]
pub struct QueryPart {
    pub place: Place,
    pub stream: StreamId,
    pub query: PartitionQuery,
}

/// The query.
#[derive(Clone, Copy, Debug)]
pub enum PartitionQuery {
    /// Where the leader epoch `epoch` ended; `claimed` is the current epoch as the client knows it.
    EpochEnd {
        claimed: Option<LeaderEpoch>,
        epoch: LeaderEpoch,
    },
    /// ListOffsets: the offset of a timestamp, or the earliest, latest and so on.
    Offset(OffsetAsk),
    Producers,
    Facts,
    /// Delete the records before this offset. None: up to the high watermark.
    DeleteRecords {
        before: Option<Offset>,
    },
}

/// The result of a query, by its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// -1 and -1 if no epoch is that old.
    EpochEnd(LeaderEpoch, Offset),
    Offset(OffsetFound),
    Producers(Vec<ProducerFacts>),
    /// With the space of the file system that the partition is on, if it is known.
    Facts(PartitionFacts, Option<DiskSpace>),
    LogStart(Offset),
}

/// A ListOffsets query about one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetAsk {
    pub spec: OffsetSpec,
    pub isolation: Isolation,
    /// The current leader epoch as the client knows it.
    pub claimed: Option<LeaderEpoch>,
}

impl OffsetAsk {
    /// It may take a search of the journal.
    pub fn searches(&self) -> bool {
        matches!(self.spec, OffsetSpec::Time(_) | OffsetSpec::MaxTimestamp)
    }
}

/// Where the reply to a client's request goes, and how it is encoded.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    pub connection: ConnectionId,
    /// The reply's place in the order of the connection. None: no reply (acks=0).
    pub slot: Option<Slot>,
    pub to: ReplyTo,
    /// The client's API version, if the request was converted from one that is not decoded
    /// (`wire::old_admin`, `wire::later`).
    pub client_version: Option<i16>,
    /// The size of the request frame.
    pub bytes: usize,
    /// When the request was decoded; its latency counts from here.
    pub since: Ticks,
}

/// What another thread has decoded, encoded or converted.
#[derive(Debug)]
pub struct Offloaded {
    pub context: RequestContext,
    /// The memory that it takes meanwhile.
    pub held: usize,
    pub product: Product,
}

#[derive(Debug)]
pub enum Product {
    Request {
        client_id: Option<StrBytes>,
        /// None: the decoder panicked.
        decoded: Option<Result<Request, WireError>>,
    },
    Reply(Result<Vec<Bytes>, WireError>),
    Batches(Conversions),
}

/// Between shard 0, which keeps the counts, and the shard that has the connection.
#[derive(Clone, Copy, Debug)]
pub enum QuotaMessage {
    /// To shard 0: admit this connection of mine.
    Acquire {
        connection: ConnectionId,
        key: QuotaKey,
    },
    /// Its answer. `Ok`: the connection is counted until `Release`.
    Acquired {
        connection: ConnectionId,
        key: QuotaKey,
        result: Result<(), QuotaError>,
    },
    /// To shard 0: an admitted connection was closed.
    Release(QuotaKey),
}

/// A connection on its way between two shards: its state and its socket.
#[derive(Debug)]
pub struct MigratingConnection {
    pub connection: Connection,
    pub socket: DetachedSocket,
}

/// Another node's connection on its way to the shard that its greeting names.
#[derive(Debug)]
pub struct MigratingPeer {
    pub socket: DetachedSocket,
    pub from: Option<SocketAddr>,
    pub greeting: Bytes,
}

/// What identifies a client on a connection without ApiVersions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    pub address: IpAddr,
    /// Its hash, as a client id may have 32 KB.
    pub client_id: u64,
}

impl ClientIdentity {
    pub fn new(address: IpAddr, client_id: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        client_id.hash(&mut hasher);
        Self {
            address,
            client_id: hasher.finish(),
        }
    }
}

/// Something that a client has shown, for all shards.
#[derive(Clone, Copy, Debug)]
pub struct ClientNews {
    pub client: ClientIdentity,
    pub library: Library,
    pub what: News,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    SaysItsName,
    IsToldShards,
    AsksEveryBroker,
}

/// Messages to be sent, each with the shard that it goes to.
pub type Outbox = VecDeque<(ShardId, Message)>;
