//! Every bound of the program, by what it bounds. Bounds that depend on each other are checked by
//! the compiler, right behind the later one.
//!
//! In this order: the journal's files and writes, its cache and index, damaged data; frames and
//! requests, turns, fetches, connections; links between nodes; topics and producers; consumer
//! groups; the process.

use super::time::Span;
use super::unit::ByteCount;

// ------------------------------------------------------------------ the journal: files and writes

/// The unit of direct I/O on every device that we know, and of the journal.
pub const ALIGN_BYTES: ByteCount = ByteCount::kib(4);

/// A segment file of a journal.
pub const SEGMENT_BYTES: ByteCount = ByteCount::mib(128);
const _: () = assert!(SEGMENT_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// A segment file on a developer's machine (`serve --dev`), where each shard uses two or three of
/// them. A journal keeps the size that it was created with.
pub const SMALL_SEGMENT_BYTES: ByteCount = ByteCount::mib(16);
const _: () = assert!(SMALL_SEGMENT_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// Memory in which consecutive write groups gather: they are written from it, and read from it
/// later.
pub const CHUNK_BYTES: ByteCount = ByteCount::mib(2);
const _: () = assert!(CHUNK_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// The largest write group, unless a single entry is larger.
pub const GROUP_BYTES_MAX: ByteCount = ByteCount::mib(1);
const _: () = assert!(GROUP_BYTES_MAX.0 <= CHUNK_BYTES.0);

/// The largest record batch that any topic may allow.
pub const BATCH_BYTES_MAX: ByteCount = ByteCount::mib(64);
const _: () = assert!(BATCH_BYTES_MAX.0 < SEGMENT_BYTES.0 / 2 + 1);

/// Producers wait while this much is staged and not yet written.
pub const STAGED_BYTES_MAX: ByteCount = ByteCount::mib(32);

/// Write groups of one journal that are at the device at a time. The second one gains 30 to 60 % at
/// 64 to 256 KiB (`runtime::disk`).
pub const JOURNAL_GROUPS_IN_FLIGHT: usize = 2;

/// True: the write of a group makes it durable (O_DSYNC). False: a flush follows each write.
pub const JOURNAL_WRITES_DURABLE: bool = true;

/// The most that is written and not flushed, because no producer waits for the flush. A flush
/// begins at half of it. At all of it write groups wait for that flush. A start after a kill writes
/// as much again.
pub const UNFLUSHED_BYTES_MAX: ByteCount = ByteCount::mib(128);

/// Written data is flushed after one second at the latest, whatever `flush.ms` says.
pub const UNFLUSHED_WAIT_MAX: Span = Span::seconds(1);

/// The length of a shard's write buffer. The kernel writes all of it back about twice a minute.
pub const WRITE_BUFFER_BYTES: ByteCount = ByteCount::mib(2);

/// Larger relaxed entries are not copied to the write buffer. Their direct write has little
/// padding, and two more copies would cost throughput.
pub const BUFFERED_ENTRY_BYTES_MAX: ByteCount = ByteCount::kib(32);

/// How long a write group stays open if all its entries are acknowledged from the write buffer.
pub const RELAXED_LINGER: Span = Span::millis(20);

/// A journal with nothing more to write adds an empty write group after this time. It says on disk
/// that all before it was flushed.
pub const JOURNAL_SEAL_WAIT: Span = Span::millis(50);

/// Free space that producers may not use, so that deletes can go on: four segments of any size.
pub const RESERVE_SEGMENTS: u64 = 4;
pub const RESERVE_BYTES: ByteCount = ByteCount(RESERVE_SEGMENTS * SEGMENT_BYTES.0);

/// With less free space, and no old segment to write over, producers are refused.
pub const FREE_BYTES_MIN: ByteCount = ByteCount(RESERVE_BYTES.0 + SEGMENT_BYTES.0);

/// A journal that lacks space asks for it again after this time.
pub const JOURNAL_SPACE_WAIT: Span = Span::seconds(1);

/// Files that retention frees are kept for new segments: as many as were begun within this time,
/// which is two rounds of retention.
pub const JOURNAL_SPARES_SPAN: Span = Span(2 * TICK_WAIT.0);

/// The pause between two removals of files: a shard gives back up to five segments a second.
pub const JOURNAL_REMOVE_WAIT: Span = Span::millis(200);

// ------------------------------------------------------------------- the journal: cache and index

/// A journal's cache begins with 16 MiB, and grows to 64 MiB as soon as that is of use
/// (`journal::growth`).
pub const CACHE_START_BYTES: ByteCount = ByteCount::mib(16);
pub const CACHE_FLOOR_BYTES: ByteCount = ByteCount::mib(64);

/// The cache of all shards together on a developer's machine.
pub const SMALL_CACHE_BYTES: ByteCount = ByteCount::mib(64);

/// The cache for segments that were read whole for readers behind the tail, or 1/8 of the journal's
/// cache if that is less. It grows if such readers come back for what it no longer has.
pub const COLD_FLOOR_BYTES: ByteCount = ByteCount::mib(64);

/// Memory of one journal for the footers of its sealed segments (`index.cache.bytes`).
pub const INDEX_CACHE_BYTES: ByteCount = ByteCount::mib(128);

/// How many parts of a stream a journal keeps one by one, at 56 bytes each. Older ones are folded.
pub const STREAM_PARTS_MAX: usize = 32;

/// Pieces of folded parts that are kept for readers, of all streams together: 4 MiB.
pub const UNFOLDED_PIECES_MAX: usize = 64 << 10;

/// A round of checkpoints saves 1/16 of the streams, but at least 4,096 of them.
pub const CHECKPOINT_SHARES: u32 = 16;
pub const CHECKPOINT_STREAMS_MIN: u32 = 4096;

// -------------------------------------------------------------------- the journal: damaged places

/// A place that can not be read, or has other bytes than were written, is read 3 times before
/// anything is decided by it: a device may be wrong once.
pub const READ_TRIES: u32 = 3;

/// At most 1,000 places of one file are read again, so that a file full of foreign bytes does not
/// cost minutes.
pub const READS_AGAIN_MAX: u32 = 1_000;

/// With more unreadable units than this in one file the whole device is broken, and not a place of
/// it: the shard does not start.
pub const UNREADABLE_UNITS_MAX: u32 = 4_096;

/// The same for a segment that is indexed anew because its footer is damaged.
pub const UNREADABLE_IN_RESCAN_MAX: u32 = 64;

/// While a segment is indexed anew, an unreadable place is read 8 times before its data counts as
/// lost.
pub const RESCAN_TRIES: u32 = 8;

/// A lost write group is assumed to have had at most this many indexes, one for each byte of the
/// largest batch. Only a batch that is compressed to less than 1/7 could hold more records.
pub const LOST_GROUP_INDEXES: i64 = 64 << 20;

// ------------------------------------------------------------------------------ frames and memory

/// The most bytes of one request frame (`socket.request.max.bytes`).
pub const FRAME_BYTES_MAX: ByteCount = ByteCount::mib(100);
const _: () = assert!(BATCH_BYTES_MAX.0 < FRAME_BYTES_MAX.0);

/// Requests other than Produce have no reason to be larger.
pub const FRAME_BYTES_MAX_BUT_PRODUCE: ByteCount = ByteCount::mib(16);

/// The sizes through which memory for one frame grows as its bytes arrive. Beyond the last one the
/// frame gets addresses for all of it, and the kernel adds memory as bytes arrive. Growing further
/// by copying held up the core for 20 ms each time.
pub const FRAME_ROOM_CLASSES: [ByteCount; 3] =
    [ByteCount::kib(4), ByteCount::kib(64), ByteCount::mib(1)];

/// Blocks above this size are in no free list. Their memory comes from the kernel, page by page as
/// it is written, or from the last block of that size (`runtime::fresh`).
pub const POOLED_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// The most memory that is made ready for one core ahead of need.
pub const READY_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// A receive takes at most 512 KiB, so that one connection's bytes do not hold up a turn. Into
/// memory that was never touched, which costs ten times as much, it takes at most 256 KiB.
pub const RECEIVE_BYTES_MAX: ByteCount = ByteCount::kib(512);
pub const FRESH_RECEIVE_BYTES_MAX: ByteCount = ByteCount::kib(256);

/// Memory of one shard for frames in progress and requests under way (`request.memory.bytes`).
pub const REQUEST_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// The least that can be set: the largest frame, and a little for all other connections.
pub const REQUEST_MEMORY_BYTES_MIN: ByteCount = ByteCount::mib(104);
const _: () = assert!(REQUEST_MEMORY_BYTES_MIN.0 <= REQUEST_MEMORY_BYTES.0);
// The oldest partial frame alone must always fit.
const _: () = assert!(FRAME_BYTES_MAX.0 < REQUEST_MEMORY_BYTES_MIN.0);

/// By default all shards together use at most 1/8 of the machine's memory for requests, but each
/// has at least `REQUEST_MEMORY_BYTES_MIN`.
pub const REQUEST_MEMORY_PART: u64 = 8;

/// Frames up to this size may use the last quarter of that memory.
pub const SMALL_FRAME_BYTES: ByteCount = ByteCount::mib(2);

/// While that memory is short, a partial frame is given up if it could be read and nothing of it
/// came for 5 s, or if it is not complete after 60 s: clients that stop in the middle of a frame
/// must not stop the others.
pub const SHORT_MEMORY_SILENCE: Span = Span::seconds(5);
pub const SHORT_MEMORY_WAIT: Span = Span::seconds(60);

/// Replies to fetches have a budget of the same size. One fetch gets at most 1/4 of what is free,
/// and never less than 64 KiB.
pub const REPLY_MEMORY_SHARE: u64 = 4;
pub const REPLY_BYTES_MIN: ByteCount = ByteCount::kib(64);

/// A connection is read no further while it has this many bytes of replies queued.
pub const UNSENT_BYTES_MAX: ByteCount = ByteCount::mib(8);

/// One send to a peer carries at most about this much; its end is a sign of life.
pub const SEND_BYTES_MAX: ByteCount = ByteCount::mib(1);

// ------------------------------------------------------------------------- what a request may ask

/// The elements that one decoded request may have, all arrays together.
pub const DECODED_ELEMENTS_MAX: u32 = 200_000;

/// The bytes of one configuration's value: what a string of Kafka's older requests could have.
pub const CONFIG_VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Groups that have a configuration of their own: every node keeps all of them in memory.
pub const GROUPS_CONFIGURED_MAX: usize = 100_000;

/// The resources that one DescribeConfigs may ask for: each may add 10 KB to the reply.
pub const DESCRIBED_RESOURCES_MAX: usize = 10_000;

/// The topics that one request may create: each costs much more than its name. (Kafka takes 10,000
/// partitions, which would leave out large topics.)
pub const CREATED_TOPICS_MAX: usize = 10_000;

/// The partitions that one DescribeTopicPartitions shows (`max.request.partition.size.limit`).
pub const DESCRIBED_PARTITIONS_MAX: usize = 2_000;

/// How much of a user's value a message quotes: one request may get a message for each of very many
/// partitions.
pub const QUOTED_BYTES_MAX: usize = 100;

// ------------------------------------------------------------------------------- a turn of a shard

/// The requests, and the bytes of them, that one connection may have decoded in one turn.
pub const REQUESTS_PER_TURN_MAX: usize = 64;
pub const REQUEST_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// The bytes of requests that a shard decodes in one turn. More would only wait for the device,
/// while replies wait for the turn to end.
pub const TURN_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// The requests that a shard decodes in one turn, of all connections together. Half of this and of
/// the bytes is reserved for connections that had to wait in the turn before.
pub const TURN_REQUESTS_MAX: usize = 256;

/// A request with more elements is decoded on another thread, and a reply about more partitions is
/// encoded there: either takes about 0.1 ms for 1,000.
pub const ELEMENTS_PER_TURN_MAX: u32 = 1_000;

/// Topics and partitions that one turn adds to a reply with all of them. Encoding 140,000 takes
/// about 30 ms, so 500 take about 0.1 ms and leave the turn to other work.
pub const METADATA_ENTRIES_PER_TURN_MAX: usize = 500;

/// The bytes read from the device whose checksums one turn verifies. A MiB that is not in the
/// processor's caches takes 0.2 to 0.5 ms. A larger batch is verified alone.
pub const CHECKED_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// The bytes of batches that one turn takes from a large Produce: checking and staging 1 MiB takes
/// about 0.2 ms. A larger batch is taken alone.
pub const PRODUCE_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// Refused batches that a shard remembers until they are resent, one per producer and partition.
/// They take about 150 bytes each.
pub const REFUSALS_MAX: usize = 20_000;

/// Names of deleted topics, and partitions created under them again, that a shard remembers in
/// order to check the first sequences of producers. A name takes up to 300 bytes.
pub const TOPIC_HISTORY_MAX: usize = 10_000;

/// Batches that their topic stores in another codec (`compression.type`) are converted on another
/// thread, which has other work of the core as well. It gets two lots of a shard at a time, so that
/// it need not wait for the next one, each of a MiB of decompressed records or one larger batch: a
/// few milliseconds with zstd, 30 with gzip.
pub const CONVERSIONS_MAX: usize = 2;
pub const CONVERTED_BYTES_PER_LOT_MAX: ByteCount = ByteCount::mib(1);

/// No more are converted while this much of one shard's is not appended yet: a few kilobytes may
/// decompress to a thousand times as much.
pub const CONVERTED_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// The partitions that one turn creates, configures or deletes: about 0.3 ms.
pub const PARTITIONS_CHANGED_PER_TURN_MAX: usize = 1_000;

/// The partitions that one change puts on other replicas, all in one turn.
pub const REASSIGNED_AT_ONCE_MAX: usize = PARTITIONS_CHANGED_PER_TURN_MAX;

/// Questions about partitions that one turn answers: 140,000 at once took 20 ms and more.
pub const QUERIES_PER_TURN_MAX: usize = 2_000;

/// While questions about more partitions are under way, questions about all partitions wait: they
/// take a few bytes to ask, and some 200 bytes of memory for each partition.
pub const QUERIED_PARTITIONS_MAX: usize = 200_000;

/// The decompressed bytes of records that are read to find a time that a batch's header does not
/// state. It is also the limit for all searches of one turn, and for one batch of a producer. When
/// a turn has reached it, further batches wait.
pub const TIME_WALK_BYTES_MAX: ByteCount = ByteCount::mib(1);

/// Searches within a batch that take turns. Each keeps its batch in memory, so others wait.
pub const LONG_SEARCHES_MAX: usize = 8;

/// A shard's readings, which metrics show, are at most this old.
pub const READINGS_WAIT: Span = Span::millis(100);

/// Questions to other shards that may await their answers, except those of waiting fetches. With
/// more of them no connection of the shard is read.
pub const MESH_CALLS_MAX: usize = 4_096;

// ---------------------------------------------------------------------------------------- fetches

/// A fetch's reply carries at most this many bytes of records, whatever the client asks.
pub const FETCH_BYTES_MAX: ByteCount = ByteCount::mib(64);
const _: () = assert!(FETCH_BYTES_MAX.0 >= BATCH_BYTES_MAX.0);
// One fetch alone gets all that it may ask for.
const _: () = assert!(FETCH_BYTES_MAX.0 * REPLY_MEMORY_SHARE <= REQUEST_MEMORY_BYTES.0);

/// The batches that a shard looks up for one Fetch, which it does in one turn: 2,000 take about
/// 0.3 ms. They are divided among its partitions, at least 16 for each while there are any. The
/// partitions left out come first in the session's next Fetch; clients without a session change
/// their order, as Kafka's bound on bytes requires (KIP-74).
pub const FETCH_BATCHES_MAX: usize = 2_000;
pub const FETCH_BATCHES_MIN: usize = 16;

/// Topics and partitions of a large Fetch that one turn reads, asks their owners about, or adds to
/// the reply: 70,000 at once took 0.4 s and more.
pub const FETCH_PARTITIONS_PER_TURN_MAX: usize = 500;

/// The default number of fetch sessions of one process
/// (`max.incremental.fetch.session.cache.slots`).
pub const FETCH_SESSIONS_MAX: usize = 1_000;

/// The partitions of one fetch session, and of all sessions of a shard.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 200_000;
pub const FETCH_SESSION_PARTITIONS_PER_SHARD_MAX: usize = 1_000_000;
// A session takes all that its first request names.
const _: () = assert!(DECODED_ELEMENTS_MAX as usize <= FETCH_SESSION_PARTITIONS_MAX);

/// A fetch session that was idle for two minutes may be replaced by a new one, as in Kafka.
pub const FETCH_SESSION_IDLE: Span = Span::seconds(120);

/// An incremental fetch asks for at most this many partitions of its session at a time, before it
/// is known whether they have enough.
pub const FETCH_SESSION_PARTS_PER_LOOK: usize = 4_096;

/// The partitions of all fetches of a shard that wait for data, which may take days. With more of
/// them a client may have one fetch that waits, for up to `FETCH_SESSION_PARTS_PER_LOOK`. Other
/// fetches are answered at once.
pub const WAITING_PARTITIONS_MAX: usize = 1_000_000;

// ------------------------------------------------------------------------------------ connections

/// The connections of one shard.
pub const CONNECTIONS_PER_SHARD_MAX: usize = 15_000;

/// The requests of one connection that may await their replies. librdkafka sends as many as it has.
/// With 64, one connection for everything reached 0.58 of the rate of one per shard at 1 KiB
/// batches; with 256, 0.84 (`benches/mesh_hop`).
pub const REQUESTS_PER_CONNECTION_MAX: usize = 256;

/// A connection that has not sent one complete request after this time is closed.
pub const HANDSHAKE_WAIT: Span = Span::seconds(10);

/// A connection that is idle for this long is closed (`connections.max.idle.ms`).
pub const IDLE_WAIT: Span = Span::seconds(600);

/// Idle connections are looked for every 100 ms at most, however short their idle time.
pub const IDLE_LOOK_WAIT_MIN: Span = Span::millis(100);

/// A connection whose peer takes nothing of its replies for this long is closed.
pub const STALLED_SEND_WAIT: Span = Span::seconds(60);

/// A refused connection is read, and what it sends thrown away, for up to 2 s and 4 MiB. Closing a
/// socket with unread bytes would reset it, and replies on their way to the peer would be lost.
pub const LINGER_WAIT: Span = Span::seconds(2);
pub const LINGER_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// Connections of a listener that was closed get their outstanding replies within this time.
pub const LISTENER_END_WAIT: Span = Span::seconds(5);

/// `listener.ids.max`: the broker ids that one node shows; more shards share them.
pub const LISTENER_IDS_MAX: u16 = 8;

/// A connection moves again only if over 90 % of its last 64 requests belong to one other shard,
/// and at most once in 10 s.
pub const STEERING_REQUESTS: usize = 64;
pub const STEERING_WAIT: Span = Span::seconds(10);

/// Clients whose connections a shard sees together (`shard::known_clients`).
pub const KNOWN_CLIENTS_MAX: usize = 4_096;

/// A known client that has asked every broker for its groups or log directories sees one broker for
/// an hour. It will probably ask again, and each change of its view makes its producer wait.
pub const ONE_BROKER_WAIT: Span = Span::seconds(3_600);

/// The congestion control of connections within one machine; every Linux has and allows it. BBR,
/// which some systems use by default, spreads what is sent over time, by timers that interrupt any
/// core. Within a machine that gains nothing, and a sender's work is counted as its peer's.
pub const LOCAL_CONGESTION_CONTROL: &[u8] = b"reno";

/// The connections for metrics and health that may be open at once, and how long one may take: as
/// long as Prometheus waits by default.
pub const CONSOLE_CONNECTIONS_MAX: usize = 64;
pub const CONSOLE_WAIT: Span = Span::seconds(10);

// ---------------------------------------------------------------------------- links between nodes

/// The largest frame that a peer may send before it has proven the secret.
pub const GREETING_BYTES_MAX: ByteCount = ByteCount(512);
// Such a peer never gets more than the smallest receive buffer.
const _: () = assert!(GREETING_BYTES_MAX.0 < FRAME_ROOM_CLASSES[0].0);

/// The largest frame on a link. Larger ones travel in fragments, which the receiver copies
/// together. Tests have a small limit, so that their batches and snapshots exceed it.
pub const LINK_FRAME_BYTES_MAX: ByteCount = match cfg!(test) {
    true => ByteCount::kib(2),
    false => FRAME_BYTES_MAX,
};
const _: () = assert!(GREETING_BYTES_MAX.0 <= LINK_FRAME_BYTES_MAX.0);
const _: () = assert!(LINK_FRAME_BYTES_MAX.0 <= FRAME_BYTES_MAX.0);
// Records are not copied: the largest batch fits one frame, with a write group's other entries.
const _: () = assert!(BATCH_BYTES_MAX.0 + 2 * GROUP_BYTES_MAX.0 <= FRAME_BYTES_MAX.0);

/// The largest frame that is reassembled from fragments. Lengths within a frame have 32 bits.
pub const LINK_MESSAGE_BYTES_MAX: ByteCount = ByteCount(u32::MAX as u64);
// A metadata snapshot fits with the most topics and groups, each with the longest name and 3 KiB
// of configuration.
const _: () = assert!(
    (PARTITIONS_PER_NODE_MAX as usize + GROUPS_CONFIGURED_MAX) * (TOPIC_NAME_BYTES_MAX + (3 << 10))
        <= LINK_MESSAGE_BYTES_MAX.as_usize()
);

/// A follower leaves the ISR if it has not acknowledged records after this time, not counting the
/// time that they and the acknowledgement spend on a slow link.
pub const FOLLOWER_TIMEOUT: Span = Span::millis(1_500);

// --------------------------------------------------------------------------- topics and producers

/// The longest name that a topic may have. A request may give a name of 32 KB to each of 200,000
/// partitions: such names are neither compared nor kept.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The partitions of one topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 200_000;

/// The partitions of one node.
pub const PARTITIONS_PER_NODE_MAX: u32 = 1_000_000;

/// Batches that are remembered per producer and partition, to recognise a retry (Kafka: 5).
pub const PRODUCER_BATCHES_KEPT: usize = 5;

/// Producers remembered per partition. The one that wrote longest ago is forgotten first.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// With more than a million producers in one shard, 144 bytes each, a partition that gets a new one
/// keeps at most 64.
pub const PRODUCERS_PER_SHARD: usize = 1_000_000;
pub const PRODUCERS_PER_PARTITION_MIN: usize = 64;

/// How often a shard applies retention and forgets old producers.
pub const TICK_WAIT: Span = Span::seconds(5);

// -------------------------------------------------------------------------------- consumer groups

/// Memory of one shard for groups, members and committed offsets. Beyond it new ones are refused.
pub const GROUP_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// Memory for the transactional ids of a shard: about a million. More are refused beyond it.
pub const TRANSACTION_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// Assignment protocols that a member of a group may list. Java's consumer lists two.
pub const MEMBER_PROTOCOLS_MAX: usize = 32;

/// Subtopologies of a streams application. Large ones have some dozens; who sends many thousands
/// would keep the coordinator busy with what depends on what.
pub const SUBTOPOLOGIES_MAX: usize = 1_000;

/// The memory that a compiled regular expression of a member may take.
pub const PATTERN_BYTES_MAX: ByteCount = ByteCount::mib(1);

/// The longest id of a member, which is the longest string that requests can repeat.
pub const MEMBER_ID_BYTES_MAX: usize = i16::MAX as usize;

/// The records, and their bytes, in one batch when many records of `__consumer_offsets` are written
/// at once: tombstones. The topic takes batches of 1 MiB.
pub const GROUP_BATCH_RECORDS: usize = 1_000;
pub const GROUP_BATCH_BYTES: ByteCount = ByteCount::kib(256);

/// Memory of a shard that members of share groups may take, above all what they subscribe to.
pub const SHARERS_BYTES: ByteCount = ByteCount::mib(64);

/// How much of a partition is read at a time for a member of a share group, which is lent a few
/// hundred records of it.
pub const SHARE_READ_BYTES: ByteCount = ByteCount::mib(2);

/// How much of `__consumer_offsets` is read at a time at a start.
pub const GROUP_LOAD_BYTES: ByteCount = ByteCount::mib(1);

/// A round of compaction remembers at least 16,384 keys, even if the memory that it is given is
/// smaller: with fewer it would read the log again and again.
pub const COMPACTION_KEYS_MIN: usize = 1 << 14;
/// Read at a time to learn keys, as bytes and as batches.
pub const COMPACTION_READ_BYTES: ByteCount = ByteCount::mib(1);
pub const COMPACTION_ENTRIES: usize = 1_024;
/// A journal's segment ends before it is full, so that what it holds can be compacted, at most this
/// often: what lives in it may have to be carried out again. Kafka's cleaner looks as often.
pub const COMPACTION_SEGMENT_WAIT: Span = Span::seconds(15);

// ------------------------------------------------------------------------------------ the process

/// Descriptors that a broker needs for its journals, its listeners and a few clients.
pub const OPEN_FILES_MIN: u64 = 64;

/// With fewer descriptors it runs without io_uring, whose rings take a dozen per core, and on one
/// core for each `OPEN_FILES_MIN`.
pub const OPEN_FILES_URING_MIN: u64 = 256;

/// Smaller sends are copied: pinning their pages and the notification would cost more.
pub(crate) const ZERO_COPY_BYTES_MIN: ByteCount = ByteCount::kib(16);

/// The bytes of zero-copy sends that the kernel may hold for one core. Further sends are copied.
pub(crate) const ZERO_COPY_HELD_BYTES_MAX: ByteCount = ByteCount::mib(16);

/// With less locked memory the executor over io_uring refuses to start.
pub const LOCKED_MEMORY_BYTES_MIN: ByteCount = ByteCount::kib(512);

/// A stop waits at most this long for outstanding replies: the process is to end within ten
/// seconds, with everything flushed and sealed.
pub const STOP_WAIT: Span = Span::seconds(8);
