//! All limits of the program, by subject. A relation between two limits is asserted at compile
//! time, right after the later one.
//!
//! The order is: journal files and writes, journal cache and index, damaged data; frames and
//! requests, turns, fetches, connections; links between nodes; topics and producers; consumer
//! groups; the process. The timeouts of failure detection are in `liveness`.

use super::time::Span;
use super::unit::ByteCount;

// ------------------------------------------------------------------ the journal: files and writes

/// The alignment of direct I/O on all known devices, and therefore of journal writes.
pub const ALIGN_BYTES: ByteCount = ByteCount::kib(4);

/// The size of a journal's segment files.
pub const SEGMENT_BYTES: ByteCount = ByteCount::mib(128);
const _: () = assert!(SEGMENT_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// The segment size with `serve --dev`, where each shard uses two or three segments. A journal
/// keeps the size that it was created with.
pub const SMALL_SEGMENT_BYTES: ByteCount = ByteCount::mib(16);
const _: () = assert!(SMALL_SEGMENT_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// The size of a memory chunk that holds consecutive write groups for writing and for later reads.
pub const CHUNK_BYTES: ByteCount = ByteCount::mib(2);
const _: () = assert!(CHUNK_BYTES.0.is_multiple_of(ALIGN_BYTES.0));

/// The largest write group, unless a single entry is larger.
pub const GROUP_BYTES_MAX: ByteCount = ByteCount::mib(1);
const _: () = assert!(GROUP_BYTES_MAX.0 <= CHUNK_BYTES.0);

/// The largest record batch that any topic may allow.
pub const BATCH_BYTES_MAX: ByteCount = ByteCount::mib(64);
const _: () = assert!(BATCH_BYTES_MAX.0 < SEGMENT_BYTES.0 / 2 + 1);

/// Producers wait while this much is staged and not yet written. On a slow device they wait sooner.
pub const STAGED_BYTES_MAX: ByteCount = ByteCount::mib(32);

/// Maximum concurrent group writes per journal, unless they are large. The second gains 30 to 60 %
/// at 64 to 256 KiB (`runtime::disk`).
pub const JOURNAL_GROUPS_IN_FLIGHT: usize = 2;

/// Whether journal writes use O_DSYNC. Otherwise a flush follows each write.
pub const JOURNAL_WRITES_DURABLE: bool = true;

/// Maximum written but unflushed bytes, when no producer waits for a flush. At the limit, write
/// groups wait for a flush. Recovery after a kill rewrites this much.
pub const UNFLUSHED_BYTES_MAX: ByteCount = ByteCount::mib(128);

/// A flush starts when this much is unflushed. Many devices serve nothing else during a flush,
/// whose duration grows with its bytes.
pub const FLUSH_BYTES: ByteCount = ByteCount::mib(4);
const _: () = assert!(FLUSH_BYTES.0 < UNFLUSHED_BYTES_MAX.0);

/// Written data is flushed after one second at the latest, whatever `flush.ms` says.
pub const UNFLUSHED_WAIT_MAX: Span = Span::seconds(1);

/// The maximum length of a shard's write buffer. It can hold all entries that may wait for the
/// device, even if they fill its slots only half: 0.3 s of a million records of 100 bytes a second.
pub const WRITE_BUFFER_BYTES: ByteCount = ByteCount::mib(64);
const _: () = assert!(WRITE_BUFFER_BYTES.0 >= 2 * STAGED_BYTES_MAX.0);

/// The unit in which the write buffer grows and is reused. It is part of the file's format.
pub const WRITE_BUFFER_SLOT_BYTES: ByteCount = ByteCount::mib(1);

/// How long a write group stays open if all its entries are acknowledged from the write buffer.
pub const RELAXED_LINGER: Span = Span::millis(20);

/// The bytes of background I/O that a journal has in flight beside its write groups
/// (`journal::scheduler`). Beside a bare writer of 216 MB/s, reads of this size raised the p99 from
/// 0.9 to 1.5 ms, and reads of 2 MiB to 8.6 ms (ext4 on a virtual disk).
pub const BACKGROUND_BYTES_MAX: ByteCount = ByteCount::kib(256);

/// Background I/O is limited for this long after a write group, because the next is likely to come.
pub const BACKGROUND_LIMIT_SPAN: Span = Span::millis(100);

/// The idle time after which a journal appends an empty write group, to record on disk that all
/// earlier groups were flushed.
pub const JOURNAL_SEAL_WAIT: Span = Span::millis(50);

/// Free space that producers may not use, so that deletes can go on: four segments of any size.
pub const RESERVE_SEGMENTS: u64 = 4;
pub const RESERVE_BYTES: ByteCount = ByteCount(RESERVE_SEGMENTS * SEGMENT_BYTES.0);

/// With less free space, and no old segment to write over, producers are refused.
pub const FREE_BYTES_MIN: ByteCount = ByteCount(RESERVE_BYTES.0 + SEGMENT_BYTES.0);

/// The retry interval of a journal that is out of disk space.
pub const JOURNAL_SPACE_WAIT: Span = Span::seconds(1);

/// A journal keeps as many freed files for reuse as it has started segments within this time, which
/// is two rounds of retention.
pub const JOURNAL_SPARES_SPAN: Span = Span(2 * TICK_WAIT.0);

/// The pause between file deletions. The driver also pauses between the steps of one deletion.
pub const JOURNAL_REMOVE_WAIT: Span = Span::millis(50);

// ------------------------------------------------------------------- the journal: cache and index

/// A journal's cache starts at 16 MiB, and grows to 64 MiB on demand (`journal::growth`).
pub const CACHE_START_BYTES: ByteCount = ByteCount::mib(16);
pub const CACHE_FLOOR_BYTES: ByteCount = ByteCount::mib(64);

/// Caches and pools check every 15 s, and release the memory that the last 15 s have not needed.
pub const UNUSED_MEMORY_WAIT: Span = Span::seconds(15);

/// The total cache size of all shards with `serve --dev`.
pub const SMALL_CACHE_BYTES: ByteCount = ByteCount::mib(64);

/// The initial cache size for whole segments read for lagging consumers, capped at 1/8 of the
/// journal's cache. The cache grows if such consumers request evicted data again.
pub const COLD_FLOOR_BYTES: ByteCount = ByteCount::mib(64);

/// Memory of one journal for the footers of its sealed segments (`index.cache.bytes`).
pub const INDEX_CACHE_BYTES: ByteCount = ByteCount::mib(128);

/// Maximum index parts that a journal keeps individually per stream, at 56 bytes each. Older parts
/// are folded into a compact form.
pub const STREAM_PARTS_MAX: usize = 32;

/// Maximum pieces of folded index parts that are cached for readers, over all streams: 4 MiB.
pub const UNFOLDED_PIECES_MAX: usize = 64 << 10;

/// A round of checkpoints saves 1/16 of the streams, but at least 4,096 of them.
pub const CHECKPOINT_SHARES: u32 = 16;
pub const CHECKPOINT_STREAMS_MIN: u32 = 4096;

// ---------------------------------------------------------------------- the journal: damaged data

/// Read attempts before an unreadable or corrupt block counts as damaged. Errors may be transient.
pub const READ_TRIES: u32 = 3;

/// Maximum retried reads per file, so that a file full of garbage does not take minutes.
pub const READS_AGAIN_MAX: u32 = 1_000;

/// Maximum unreadable blocks per file. With more, the device counts as broken and the shard does
/// not start.
pub const UNREADABLE_UNITS_MAX: u32 = 4_096;

/// Maximum unreadable blocks in a segment that is reindexed because its footer is damaged.
pub const UNREADABLE_IN_RESCAN_MAX: u32 = 64;

/// Read attempts while a segment is reindexed, before unreadable data counts as lost.
pub const RESCAN_TRIES: u32 = 8;

/// A lost write group is assumed to have had at most this many indexes, one for each byte of the
/// largest batch. Only a batch that is compressed to less than 1/7 could hold more records.
pub const LOST_GROUP_INDEXES: i64 = 64 << 20;

// ------------------------------------------------------------------------------ frames and memory

/// The maximum size of a request frame (`socket.request.max.bytes`).
pub const FRAME_BYTES_MAX: ByteCount = ByteCount::mib(100);
const _: () = assert!(BATCH_BYTES_MAX.0 < FRAME_BYTES_MAX.0);

/// The maximum size of a request other than Produce.
pub const FRAME_BYTES_MAX_BUT_PRODUCE: ByteCount = ByteCount::mib(16);

/// The sizes through which a frame's receive buffer grows. A larger frame gets address space for
/// its full length, which the kernel backs as bytes arrive. Growing further by copying stalled the
/// core for 20 ms each time.
pub const FRAME_BUFFER_CLASSES: [ByteCount; 3] =
    [ByteCount::kib(4), ByteCount::kib(64), ByteCount::mib(1)];

/// The largest pooled block. Larger blocks are faulted in page by page, or reuse the last block of
/// that size (`runtime::fresh`).
pub const POOLED_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// Maximum memory that is prefaulted for one core.
pub const READY_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// Maximum bytes per receive, so that one connection does not stall a turn: 512 KiB, or 256 KiB
/// into untouched memory, which costs ten times as much.
pub const RECEIVE_BYTES_MAX: ByteCount = ByteCount::kib(512);
pub const FRESH_RECEIVE_BYTES_MAX: ByteCount = ByteCount::kib(256);

/// A shard's memory budget for partial frames and requests in flight (`request.memory.bytes`).
pub const REQUEST_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// The minimum of `request.memory.bytes`: the largest frame, plus a margin for other connections.
pub const REQUEST_MEMORY_BYTES_MIN: ByteCount = ByteCount::mib(104);
const _: () = assert!(REQUEST_MEMORY_BYTES_MIN.0 <= REQUEST_MEMORY_BYTES.0);
// The oldest partial frame alone must always fit.
const _: () = assert!(FRAME_BYTES_MAX.0 < REQUEST_MEMORY_BYTES_MIN.0);

/// By default all shards together use at most 1/8 of the memory for requests (`server::machine`).
pub const REQUEST_MEMORY_PART: u64 = 8;

/// Frames up to this size may use the last quarter of the request memory.
pub const SMALL_FRAME_BYTES: ByteCount = ByteCount::mib(2);

/// While request memory is low, a partial frame is dropped if reading it yields nothing for 5 s, or
/// if it is incomplete after 60 s. A client that stalls within a frame must not block the others.
pub const SHORT_MEMORY_SILENCE: Span = Span::seconds(5);
pub const SHORT_MEMORY_WAIT: Span = Span::seconds(60);

/// Fetch responses have a budget as large as the request memory. One fetch gets at most 1/4 of the
/// free budget, and at least 64 KiB.
pub const REPLY_MEMORY_SHARE: u64 = 4;
pub const REPLY_BYTES_MIN: ByteCount = ByteCount::kib(64);

/// A connection is muted while it has this many bytes of responses queued.
pub const UNSENT_BYTES_MAX: ByteCount = ByteCount::mib(8);

/// The approximate maximum size of one send. Each completed send shows that the peer is alive.
pub const SEND_BYTES_MAX: ByteCount = ByteCount::mib(1);

// ------------------------------------------------------------------------------- request contents

/// Maximum array elements in one decoded request, over all its arrays.
pub const DECODED_ELEMENTS_MAX: u32 = 200_000;

/// The maximum length of a config value, which is the string limit of non-flexible Kafka requests.
pub const CONFIG_VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Maximum groups with config overrides. Every node keeps all of them in memory.
pub const GROUPS_CONFIGURED_MAX: usize = 100_000;

/// Maximum resources per DescribeConfigs request. Each may add 10 KB to the response.
pub const DESCRIBED_RESOURCES_MAX: usize = 10_000;

/// Maximum topics that one request may create. Each costs much more than its name. Kafka's limit is
/// 10,000 partitions instead, which would rule out large topics.
pub const CREATED_TOPICS_MAX: usize = 10_000;

/// Maximum partitions per DescribeTopicPartitions response (`max.request.partition.size.limit`).
pub const DESCRIBED_PARTITIONS_MAX: usize = 2_000;

/// Maximum bytes of user input quoted in an error message, which may be repeated per partition.
pub const QUOTED_BYTES_MAX: usize = 100;

// ------------------------------------------------------------------------------- a turn of a shard

/// Maximum requests, and request bytes, that are decoded per connection and turn.
pub const REQUESTS_PER_TURN_MAX: usize = 64;
pub const REQUEST_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// Maximum request bytes that a shard decodes per turn. More would only queue for the device, while
/// responses wait for the turn to end.
pub const TURN_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// Maximum requests that a shard decodes per turn. Half of this limit and of `TURN_BYTES_MAX` is
/// reserved for connections that had to wait in the previous turn.
pub const TURN_REQUESTS_MAX: usize = 256;

/// A request with more elements is decoded on another thread, and a reply about more partitions is
/// encoded there: either takes about 0.1 ms for 1,000.
pub const ELEMENTS_PER_TURN_MAX: u32 = 1_000;

/// Maximum topics and partitions added to a full Metadata response per turn. Encoding 140,000 takes
/// about 30 ms, so 500 take about 0.1 ms.
pub const METADATA_ENTRIES_PER_TURN_MAX: usize = 500;

/// Maximum bytes from disk whose checksums are verified per turn. One MiB outside the CPU caches
/// takes 0.2 to 0.5 ms. A larger batch is verified alone.
pub const CHECKED_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// Maximum batch bytes of a large Produce request handled per turn. Validating and staging 1 MiB
/// takes about 0.2 ms. A larger batch is handled alone.
pub const PRODUCE_BYTES_PER_TURN_MAX: ByteCount = ByteCount::mib(1);

/// Refused batches that a shard remembers until they are resent, one per producer and partition.
/// They take about 150 bytes each.
pub const REFUSALS_MAX: usize = 20_000;

/// Names of deleted topics, and partitions created under them again, that a shard remembers in
/// order to check the first sequences of producers. A name takes up to 300 bytes.
pub const TOPIC_HISTORY_MAX: usize = 10_000;

/// Limits on recompression (`compression.type`), which runs on the core's shared worker thread. A
/// shard queues two jobs at a time, to keep that thread busy. A job has 1 MiB of decompressed
/// records or one larger batch: a few milliseconds with zstd, 30 with gzip.
pub const CONVERSIONS_MAX: usize = 2;
pub const CONVERTED_BYTES_PER_LOT_MAX: ByteCount = ByteCount::mib(1);

/// Recompression pauses while a shard has this many converted bytes waiting to be appended. A few
/// kilobytes may decompress to a thousand times as much.
pub const CONVERTED_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// Maximum partitions created, configured or deleted per turn: about 0.3 ms.
pub const PARTITIONS_CHANGED_PER_TURN_MAX: usize = 1_000;

/// Maximum partitions that one metadata change reassigns or elects at a client's request. It is
/// applied in a single turn. Each change also holds the whole topic, so they must not be too many.
pub const REASSIGNED_AT_ONCE_MAX: usize = 1_024;

/// Maximum pairs of a replica set and a new replica list in such a change. Each pair may begin a
/// leader epoch, for which a shard visits all its partitions.
pub const REASSIGNED_GROUPS_MAX: usize = 16;

/// Maximum partition queries answered per turn. 140,000 at once took 20 ms or more.
pub const QUERIES_PER_TURN_MAX: usize = 2_000;

/// Queries for all partitions wait while more partitions than this are being queried. Such a
/// request has only a few bytes, but needs about 200 bytes of memory per partition.
pub const QUERIED_PARTITIONS_MAX: usize = 200_000;

/// Maximum decompressed bytes scanned for a timestamp that the batch header does not give. It also
/// limits all searches of one turn, and one produced batch. Once a turn reaches it, further batches
/// wait.
pub const TIME_WALK_BYTES_MAX: ByteCount = ByteCount::mib(1);

/// Maximum concurrent timestamp searches within batches. Each keeps its batch in memory.
pub const LONG_SEARCHES_MAX: usize = 8;

/// The maximum age of a shard's published metrics.
pub const READINGS_WAIT: Span = Span::millis(100);

/// Maximum topics, and maximum groups, that a shard reports at once. It reports nothing while ten
/// times as many reports are waiting for their reader.
pub const ACTIVITY_ROWS_MAX: usize = 1_000;
pub const ACTIVITY_QUEUE_MAX: usize = 10 * ACTIVITY_ROWS_MAX;

/// The largest summary that a node's console shares with the other nodes.
pub const SUMMARY_BYTES_MAX: ByteCount = ByteCount::kib(64);

/// A summary is dropped if this much waits for a link, or if no send has completed for this long.
pub const SUMMARY_BACKLOG_MAX: ByteCount = ByteCount::mib(2);
pub const SUMMARY_STALL_MAX: Span = Span::millis(500);

/// The interval between two reports of a connection, and between two checks of changed metadata.
pub const ACTIVITY_WAIT: Span = Span::seconds(1);

/// The length to which a name that a client has chosen is cut in reports.
pub const ACTIVITY_TEXT_BYTES_MAX: usize = 255;

/// Maximum topics that are reported as a connection's, in each direction.
pub const CLIENT_TOPICS_MAX: usize = 16;

/// Maximum denials that a shard reports per second.
pub const DENIALS_PER_SECOND_MAX: usize = 20;

/// A journal remembers for at least this long that a stream has changed.
pub const STREAM_CHANGES_SPAN: Span = Span::seconds(15);

/// The shortest interval between two updates of the topics' stored bytes, and the partitions that
/// are measured at once.
pub const SIZE_SWEEP_WAIT: Span = Span::seconds(2);
pub const SIZE_SWEEP_PARTITIONS_MAX: usize = 2_000;

/// Maximum topics, groups, and pairs of both, that have series of their own in a node's metrics.
pub const TOPIC_SERIES_MAX: usize = 1_000;
pub const GROUP_SERIES_MAX: usize = 1_000;
pub const LAG_SERIES_MAX: usize = 5_000;

/// The longest group id that gets series of its own. Every series repeats the id, which can have
/// 32 KB, so this bounds the size of a scrape.
pub const GROUP_LABEL_BYTES_MAX: usize = 255;

/// The interval at which a coordinator measures its groups' lag, and how long it waits for a
/// partition's leader. A stopped consumer's lag must be right within 6 s.
pub const LAG_ROUND_WAIT: Span = Span::seconds(4);
pub const LAG_QUERY_TIMEOUT: Span = Span::millis(1_500);
const _: () = assert!(LAG_ROUND_WAIT.0 + LAG_QUERY_TIMEOUT.0 < Span::seconds(6).0);

/// The committed offsets that one turn queries, and the pause before the next such turn.
pub const LAG_SLICE_PARTITIONS_MAX: usize = 256;
pub const LAG_SLICE_WAIT: Span = Span::millis(1);

/// The cost of an offset that is queried, and of a group that is measured. An offset that needs no
/// query costs 1, as does a group that has not changed.
pub const LAG_QUERY_COST: usize = 4;
pub const LAG_GROUP_COST: usize = 16;
const _: () = assert!(LAG_GROUP_COST < LAG_SLICE_PARTITIONS_MAX * LAG_QUERY_COST);

/// Maximum changed partitions that a leader lists, and that a coordinator keeps of all leaders in
/// one round. Beyond that, all of a leader's partitions count as changed.
pub const LAG_CHANGES_PER_LEADER_MAX: usize = 4_096;
pub const LAG_CHANGES_MAX: usize = 8 * LAG_CHANGES_PER_LEADER_MAX;

/// Maximum aborted transactions that are searched for the one that a batch belongs to.
pub const LAG_ABORTED_SEARCH_MAX: usize = 128;

/// Maximum markers, aborted batches and compacted batches that a lag query skips after the
/// committed offset, and before the high watermark. Each step back is a search of the index.
pub const LAG_LEADING_ROWS_MAX: usize = 1_024;
pub const LAG_TRAILING_ROWS_MAX: usize = 32;

/// Maximum loads of the journal's index that a shard has in flight for lag queries.
pub const PEEKS_IN_FLIGHT_MAX: usize = 256;

/// The bytes of a payload that a lag query reads, which hold a batch's header, and how many such
/// prefixes a shard keeps for the query's repetition.
pub const PEEKED_PREFIX_BYTES: u32 = 64;
pub const PEEKED_PREFIXES_MAX: usize = 8 * PEEKS_IN_FLIGHT_MAX;

/// Maximum requests in flight to other shards, not counting delayed fetches. Above it, the shard
/// stops reading from its connections.
pub const MESH_CALLS_MAX: usize = 4_096;

// ---------------------------------------------------------------------------------------- fetches

/// Maximum record bytes in a Fetch response, regardless of the client's limit.
pub const FETCH_BYTES_MAX: ByteCount = ByteCount::mib(64);
const _: () = assert!(FETCH_BYTES_MAX.0 >= BATCH_BYTES_MAX.0);
// A single fetch can always get the maximum size.
const _: () = assert!(FETCH_BYTES_MAX.0 * REPLY_MEMORY_SHARE <= REQUEST_MEMORY_BYTES.0);

/// Maximum batches that a shard looks up for one Fetch, in a single turn: 2,000 take about 0.3 ms.
/// Each partition gets at least 16 until the budget is spent. Skipped partitions come first in the
/// session's next Fetch; sessionless clients rotate their partitions themselves (KIP-74).
pub const FETCH_BATCHES_MAX: usize = 2_000;
pub const FETCH_BATCHES_MIN: usize = 16;

/// Maximum topics and partitions of a large Fetch that one turn parses, requests from their shards,
/// or adds to the response. 70,000 at once took 0.4 s or more.
pub const FETCH_PARTITIONS_PER_TURN_MAX: usize = 500;

/// The default number of fetch sessions of one process
/// (`max.incremental.fetch.session.cache.slots`).
pub const FETCH_SESSIONS_MAX: usize = 1_000;

/// Maximum partitions per fetch session, and over all sessions of a shard.
pub const FETCH_SESSION_PARTITIONS_MAX: usize = 200_000;
pub const FETCH_SESSION_PARTITIONS_PER_SHARD_MAX: usize = 1_000_000;
// All partitions of a full fetch request fit into its session.
const _: () = assert!(DECODED_ELEMENTS_MAX as usize <= FETCH_SESSION_PARTITIONS_MAX);

/// A fetch session that was idle for two minutes may be replaced by a new one, as in Kafka.
pub const FETCH_SESSION_IDLE: Span = Span::seconds(120);

/// Maximum partitions that an incremental fetch reads at a time, before it checks for enough data.
pub const FETCH_SESSION_PARTS_PER_LOOK: usize = 4_096;

/// Maximum partitions in a shard's delayed fetches, which may wait for days. Above it, a client may
/// have one delayed fetch of up to `FETCH_SESSION_PARTS_PER_LOOK` partitions, and other fetches are
/// answered immediately.
pub const WAITING_PARTITIONS_MAX: usize = 1_000_000;

// ------------------------------------------------------------------------------------ connections

/// Maximum connections per shard.
pub const CONNECTIONS_PER_SHARD_MAX: usize = 15_000;

/// Maximum requests in flight per connection. librdkafka sends as many as it has. With 1 KiB
/// batches and a limit of 64, a single connection reached 0.58 of the throughput of one connection
/// per shard; with 256, 0.84 (`benches/mesh_hop`).
pub const REQUESTS_PER_CONNECTION_MAX: usize = 256;

/// A connection that has not completed TLS and SASL after this time is closed.
pub const HANDSHAKE_WAIT: Span = Span::seconds(10);

/// A connection that is idle for this long is closed (`connections.max.idle.ms`).
pub const IDLE_WAIT: Span = Span::seconds(600);

/// The minimum interval between checks for idle connections, however short the idle timeout.
pub const IDLE_LOOK_WAIT_MIN: Span = Span::millis(100);

/// A connection is closed if its peer reads no response bytes for this long.
pub const STALLED_SEND_WAIT: Span = Span::seconds(60);

/// A rejected connection's input is discarded for up to 2 s and 4 MiB before it is closed. Closing
/// a socket with unread bytes would reset it, and responses in flight would be lost.
pub const LINGER_WAIT: Span = Span::seconds(2);
pub const LINGER_BYTES_MAX: ByteCount = ByteCount::mib(4);

/// Connections of a listener that was closed get their outstanding replies within this time.
pub const LISTENER_END_WAIT: Span = Span::seconds(5);

/// A connection moves only if over 90 % of its last 64 requests belong to one other shard,
/// and at most once in 10 s.
pub const STEERING_REQUESTS: usize = 64;
pub const STEERING_WAIT: Span = Span::seconds(10);

/// A core counts as busy from 75 % of its time on, because requests then begin to queue.
pub const BUSY_CORE_LOAD: f64 = 0.75;
/// A core below 40 % can take over some work of a busy one.
pub const SPARE_CORE_LOAD: f64 = 0.4;

/// The TCP congestion control for local connections; every Linux allows reno. BBR, the default on
/// some systems, paces sends with timers that interrupt any core. Locally that gains nothing, and
/// charges the sender's CPU time to its peer.
pub const LOCAL_CONGESTION_CONTROL: &[u8] = b"reno";

/// Maximum open connections for metrics and health checks, and their timeout, which is Prometheus'
/// default scrape timeout.
pub const CONSOLE_CONNECTIONS_MAX: usize = 64;
pub const CONSOLE_WAIT: Span = Span::seconds(10);

// ---------------------------------------------------------------------------- links between nodes

/// The largest frame that a peer may send before it has authenticated.
pub const GREETING_BYTES_MAX: ByteCount = ByteCount(512);
// Such a peer never gets more than the smallest receive buffer.
const _: () = assert!(GREETING_BYTES_MAX.0 < FRAME_BUFFER_CLASSES[0].0);

/// The largest frame on a link. Larger ones travel in fragments, which the receiver copies
/// together.
pub const LINK_FRAME_BYTES_MAX: ByteCount = FRAME_BYTES_MAX;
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

// --------------------------------------------------------------------------- topics and producers

/// The maximum length of a topic name. Longer names are neither compared nor stored, because a
/// request may attach a 32 KB name to each of 200,000 partitions.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Maximum partitions per topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 200_000;

/// Maximum partitions per node.
pub const PARTITIONS_PER_NODE_MAX: u32 = 1_000_000;

/// Batches that are remembered per producer and partition, to recognise a retry (Kafka: 5).
pub const PRODUCER_BATCHES_KEPT: usize = 5;

/// With more producer states in a partition, those that have stopped retrying are evicted.
pub const PRODUCERS_PER_PARTITION: usize = 10_000;

/// A partition with this many producer states refuses new producers. A checkpoint stores them all
/// in one journal entry, of 3.5 to 14 MB.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 100_000;

/// With more than a million producer states in one shard, 152 bytes each, those that have stopped
/// retrying are evicted.
pub const PRODUCERS_PER_SHARD: usize = 1_000_000;

/// How often a shard applies retention and expires producer state.
pub const TICK_WAIT: Span = Span::seconds(5);

// -------------------------------------------------------------------------------- consumer groups

/// Memory of one shard for groups, members and committed offsets. Beyond it new ones are refused.
pub const GROUP_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// Memory for the transactional ids of a shard: about a million. More are refused beyond it.
pub const TRANSACTION_MEMORY_BYTES: ByteCount = ByteCount::mib(256);

/// Maximum assignment protocols that a group member may list. The Java consumer lists two.
pub const MEMBER_PROTOCOLS_MAX: usize = 32;

/// Maximum subtopologies of a streams application. Large applications have a few dozen; resolving
/// the dependencies of many thousands would stall the coordinator.
pub const SUBTOPOLOGIES_MAX: usize = 1_000;

/// Maximum memory of a compiled subscription regex.
pub const PATTERN_BYTES_MAX: ByteCount = ByteCount::mib(1);

/// The maximum length of a member id, which is the longest string that every request can carry.
pub const MEMBER_ID_BYTES_MAX: usize = i16::MAX as usize;

/// Maximum records and bytes per batch for bulk writes to `__consumer_offsets`, such as tombstones.
/// The topic accepts batches of 1 MiB.
pub const GROUP_BATCH_RECORDS: usize = 1_000;
pub const GROUP_BATCH_BYTES: ByteCount = ByteCount::kib(256);

/// A shard's memory budget for share group members, mostly for their subscriptions.
pub const SHARERS_BYTES: ByteCount = ByteCount::mib(64);

/// Bytes read from a partition at a time for a share consumer, which acquires a few hundred of the
/// records.
pub const SHARE_READ_BYTES: ByteCount = ByteCount::mib(2);

/// Bytes of `__consumer_offsets` read at a time while the coordinator loads.
pub const GROUP_LOAD_BYTES: ByteCount = ByteCount::mib(1);

/// The minimum number of keys in compaction's offset map, even if the configured memory is smaller.
/// Fewer keys would need too many passes over the log.
pub const COMPACTION_KEYS_MIN: usize = 1 << 14;
/// Bytes and batches that compaction reads at a time to build its offset map.
pub const COMPACTION_READ_BYTES: ByteCount = ByteCount::mib(1);
pub const COMPACTION_ENTRIES: usize = 1_024;
/// The minimum interval at which a segment is rolled early for compaction, since its live records
/// may have to be copied again. Kafka's log cleaner checks at the same interval.
pub const COMPACTION_SEGMENT_WAIT: Span = Span::seconds(15);

// ------------------------------------------------------------------------------------ the process

/// File descriptors that a broker needs for its journals, its listeners and a few clients.
pub const OPEN_FILES_MIN: u64 = 64;

/// With fewer file descriptors the broker runs without io_uring, which needs a dozen per core, and
/// uses one core per `OPEN_FILES_MIN`.
pub const OPEN_FILES_URING_MIN: u64 = 256;

/// Smaller sends are copied: pinning their pages and the notification would cost more.
pub const ZERO_COPY_BYTES_MIN: ByteCount = ByteCount::kib(16);

/// The bytes of zero-copy sends that the kernel may hold for one core. Further sends are copied.
pub const ZERO_COPY_HELD_BYTES_MAX: ByteCount = ByteCount::mib(16);

/// The locked memory that a core needs for io_uring. Some kernels count its ring as locked.
pub const LOCKED_MEMORY_BYTES_MIN: ByteCount = ByteCount::kib(512);

/// How long shutdown waits for outstanding responses. The process must exit within ten seconds,
/// with everything flushed and sealed.
pub const STOP_WAIT: Span = Span::seconds(8);
