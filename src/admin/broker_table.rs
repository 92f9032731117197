//! The broker's own configuration: every key that means something here, but for those that give
//! topics their defaults (`topic_defaults`).
//!
//! Names, types, defaults and bounds as Apache Kafka 4.1's, but for what is ours, and for
//! `listeners`, `log.dir` and `node.id`.

use crate::log::config_table::{Bounds, ConfigKind};

use super::broker_key::{BrokerKey, key};

use Bounds::{Between, OneOf, SomeOf};
use ConfigKind::{Boolean, Int, List, Long, Short, String};

const INT_MAX: i64 = i32::MAX as i64;

/// By name.
pub const BROKER_CONFIGS: &[BrokerKey] = &[
    key(
        "advertised.listeners",
        String,
        "The name and port that clients are told, HOST:PORT; of several listeners \
         NAME://HOST:PORT each.",
    )
    .short("advertise"),
    key(
        "allow.buffered",
        Boolean,
        "Where the file system refuses direct I/O, go through the page cache with fdatasync.",
    )
    .default("false"),
    key(
        "authorizer.class.name",
        String,
        "Who may do what. There is no security yet: only empty is possible.",
    )
    .default(""),
    key(
        "auto.create.topics.enable",
        Boolean,
        "Create topics that clients name and that do not exist.",
    )
    .short("auto-create-topics")
    .default("true"),
    key(
        "broker.id",
        Int,
        "This node. Not set: what the data directory says, or its place in `peers`, or 1.",
    ),
    key(
        "broker.rack",
        String,
        "This node's rack, which clients see in Metadata. Replicas are not placed by rack.",
    ),
    key(
        "cache.bytes",
        Long,
        "Memory for what was written last, over all shards. Not set: 40 % of memory.",
    )
    .bounds(Between(1 << 20, i64::MAX)),
    key(
        "client.workarounds.enable",
        Boolean,
        "Help librdkafka and franz-go to find new leaders sooner; see the page on clusters.",
    )
    .default("true"),
    key(
        "connections.max.idle.ms",
        Long,
        "A connection without requests is closed after this time; below 0: never.",
    )
    .default("600000"),
    key(
        "controller.listener.names",
        List,
        "Listeners of these names are for other nodes, not for clients. A single node opens none.",
    )
    .default(""),
    key(
        "controller.quorum.bootstrap.servers",
        List,
        "The same as `peers`, HOST:PORT each, in the order of their ids: all nodes, with the port \
         of the controller listener. One: this node is alone.",
    )
    .default(""),
    key(
        "controller.quorum.voters",
        String,
        "The nodes of a cluster, N@HOST:PORT each, or HOST:PORT in the order of their numbers. Not \
         set, or one: this node is alone.",
    )
    .short("peers"),
    key(
        "cores",
        Int,
        "Cores to run on, one thread each. Not set: the CPUs this process may use.",
    )
    .bounds(Between(1, 256)),
    key(
        "default.replication.factor",
        Int,
        "Replicas of a new topic's partitions, if it asks for no number. Not set: 3 from three \
         nodes on. One node alone has one, whatever is asked.",
    )
    .default("1")
    .bounds(Between(1, 32_767)),
    key("delete.topic.enable", Boolean, "Topics may be deleted.").default("true"),
    key(
        "driver",
        String,
        "How sockets and files are waited for: `uring`; `threads`, which works where io_uring is \
         refused, and is slower; `auto`, the fastest that the machine grants.",
    )
    .default("auto")
    .bounds(OneOf(&["auto", "uring", "threads"])),
    key(
        "fetch.max.bytes",
        Int,
        "The most bytes of records in one reply to a Fetch; 64 MiB at the most, whatever it says.",
    )
    .default("57671680")
    .bounds(Between(1024, INT_MAX)),
    key(
        "follower.replication.throttled.rate",
        Long,
        "Bytes a second that a node receives for replicas that are not in the ISR.",
    )
    .default("9223372036854775807")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "group.consumer.assignors",
        List,
        "How the broker gives out the partitions of consumer groups whose members ask for nothing \
         else: the first of these. `uniform` or `range`.",
    )
    .default("uniform,range")
    .bounds(SomeOf(&["uniform", "range"])),
    key(
        "group.consumer.heartbeat.interval.ms",
        Int,
        "How often members of consumer groups are to send heartbeats.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        "The longest heartbeat interval that can be set for a single consumer group.",
    )
    .default("15000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.max.session.timeout.ms",
        Int,
        "The longest session time-out that can be set for a single consumer group.",
    )
    .default("60000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.max.size",
        Int,
        "The most members of one consumer group.",
    )
    .default("2147483647")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.migration.policy",
        String,
        "Which groups may change their protocol while they have members: `upgrade`, classic ones, \
         when a member of the newer protocol joins; `downgrade`, the others, when the last such \
         member leaves; `bidirectional`; `disabled`.",
    )
    .default("bidirectional")
    .bounds(OneOf(&[
        "bidirectional",
        "upgrade",
        "downgrade",
        "disabled",
    ])),
    key(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        "The shortest heartbeat interval that can be set for a single consumer group.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.min.session.timeout.ms",
        Int,
        "The shortest session time-out that can be set for a single consumer group.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.session.timeout.ms",
        Int,
        "How long a member of a consumer group may be silent.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.initial.rebalance.delay.ms",
        Int,
        "How long an empty classic group waits for more members before its first rebalance.",
    )
    .default("3000")
    .bounds(Between(0, INT_MAX)),
    key(
        "group.max.session.timeout.ms",
        Int,
        "The longest session time-out of a classic group.",
    )
    .default("1800000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.max.size",
        Int,
        "The most members of one classic group.",
    )
    .default("2147483647")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.min.session.timeout.ms",
        Int,
        "The shortest session time-out of a classic group.",
    )
    .default("6000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.delivery.count.limit",
        Int,
        "How often a record of a share group is delivered before it is given up.",
    )
    .default("5")
    .bounds(Between(2, 10)),
    key(
        "group.share.heartbeat.interval.ms",
        Int,
        "How often members of share groups are to send heartbeats.",
    )
    .default("5000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.max.size",
        Int,
        "The most members of one share group.",
    )
    .default("200")
    .bounds(Between(1, 1_000)),
    key(
        "group.share.partition.max.record.locks",
        Int,
        "How many records of a partition a share group may have in flight.",
    )
    .default("2000")
    .bounds(Between(100, 10_000)),
    key(
        "group.share.record.lock.duration.ms",
        Int,
        "How long a member of a share group may keep a record before another gets it.",
    )
    .default("30000")
    .bounds(Between(1_000, 3_600_000)),
    key(
        "group.share.session.timeout.ms",
        Int,
        "How long a member of a share group may be silent.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "idle.poll.us",
        Int,
        "How long a core with nothing to do stays awake for what it expects soon; 0: not at all.",
    )
    .default("100")
    .bounds(Between(0, 1_000)),
    key(
        "index.cache.bytes",
        Long,
        "Memory of each shard for the indexes of sealed segments.",
    )
    .default("134217728")
    .bounds(Between(1 << 20, i64::MAX)),
    key(
        "leader.replication.throttled.rate",
        Long,
        "Bytes a second that a node sends to replicas that are not in the ISR.",
    )
    .default("9223372036854775807")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "listener.ids.max",
        Int,
        "The most broker ids that this node shows; more shards share them, unless each has a \
         port.",
    )
    .default("8")
    .bounds(Between(1, 1000)),
    key(
        "listener.layout",
        String,
        "What clients take this node for: `core`, a broker per shard behind one port; `node`, one \
         broker; `auto`, what each client can cope with, by its name and version; `ports`, a \
         broker per shard with a port each, the first and those after it.",
    )
    .default("auto")
    .bounds(OneOf(&["auto", "core", "node", "ports"])),
    key(
        "listener.security.protocol.map",
        String,
        "Which security each listener has. Only PLAINTEXT is possible.",
    )
    .default("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT")
    .per_broker(),
    key(
        "listeners",
        String,
        "Where clients connect: HOST:PORT, or NAME://HOST:PORT of several listeners, whose \
         security is in listener.security.protocol.map.",
    )
    .short("listen")
    .default("PLAINTEXT://localhost:9092")
    .per_broker(),
    key(
        "log.cleaner.dedupe.buffer.size",
        Long,
        "Memory for the keys that rounds of compaction remember, over all shards: 28 bytes for \
         each.",
    )
    .default("134217728")
    .dynamic(),
    key(
        "log.dir",
        String,
        "Where everything is kept, if log.dirs is not set.",
    )
    .default("./thalweg-data"),
    key(
        "log.dirs",
        String,
        "Where everything is kept; made if it is not there.",
    )
    .short("data-dir"),
    key(
        "log.retention.check.interval.ms",
        Long,
        "How long a round of retention over all partitions takes at the most. No record is deleted \
         for its time sooner than that after it came, or sooner than retention.ms if that is less.",
    )
    .default("300000")
    .bounds(Between(1, i64::MAX)),
    key(
        "log.scrub.interval.ms",
        Long,
        "How long the scrub takes to read and check all stored records once; 0: no scrub.",
    )
    .default("604800000")
    .bounds(Between(0, 315_360_000_000))
    .dynamic(),
    key(
        "log.scrub.max.bytes.per.second",
        Long,
        "The most that the scrub reads, over all shards; a pass takes longer if this is too low.",
    )
    .default("33554432")
    .bounds(Between(1, i64::MAX))
    .dynamic(),
    key(
        "max.connection.creation.rate",
        Int,
        "New connections a second, averaged over ten seconds; further ones wait.",
    )
    .default("2147483647")
    .bounds(Between(1, INT_MAX))
    .dynamic(),
    key(
        "max.connections",
        Int,
        "The connections of this broker; more are closed.",
    )
    .default("2147483647")
    .bounds(Between(0, INT_MAX))
    .dynamic(),
    key(
        "max.connections.per.ip",
        Int,
        "The connections from one address.",
    )
    .default("2147483647")
    .bounds(Between(0, INT_MAX))
    .dynamic(),
    key(
        "max.connections.per.ip.overrides",
        String,
        "Other bounds for single addresses: 10.0.0.7:5,[::1]:9.",
    )
    .default("")
    .dynamic(),
    key(
        "max.incremental.fetch.session.cache.slots",
        Int,
        "Fetch sessions that this broker remembers.",
    )
    .default("1000")
    .bounds(Between(0, INT_MAX)),
    key(
        "metrics",
        String,
        "Where metrics and health are served over HTTP: HOST:PORT. Not set: nowhere.",
    ),
    key(
        "metrics.allow.remote",
        Boolean,
        "Allow metrics on a non-local address. There is no authentication.",
    )
    .default("false"),
    key(
        "node.id",
        Int,
        "This node. Not set: what the data directory says, or its place in `peers`, or 1.",
    )
    .bounds(Between(0, 65_535)),
    key(
        "num.io.threads",
        Int,
        "Threads of Kafka; cores decides here.",
    )
    .default("8")
    .bounds(Between(1, INT_MAX))
    .dynamic()
    .without_effect(),
    key(
        "num.network.threads",
        Int,
        "Threads of Kafka; cores decides here.",
    )
    .default("3")
    .bounds(Between(1, INT_MAX))
    .dynamic()
    .without_effect(),
    key(
        "num.partitions",
        Int,
        "Partitions of a topic that is created without saying how many.",
    )
    .default("1")
    .bounds(Between(1, 200_000)),
    key(
        "offset.metadata.max.bytes",
        Int,
        "The longest text that may be committed with an offset.",
    )
    .default("4096")
    .bounds(Between(0, INT_MAX)),
    key(
        "offsets.retention.check.interval.ms",
        Long,
        "How often committed offsets are checked for their age.",
    )
    .default("600000")
    .bounds(Between(1, i64::MAX)),
    key(
        "offsets.retention.minutes",
        Int,
        "How long offsets of an empty group are kept.",
    )
    .default("10080")
    .bounds(Between(1, INT_MAX)),
    key(
        "offsets.topic.num.partitions",
        Int,
        "Partitions of __consumer_offsets, when it is made.",
    )
    .default("50")
    .bounds(Between(1, 200_000)),
    key(
        "offsets.topic.replication.factor",
        Short,
        "Replicas of __consumer_offsets, when it is made; never more than there are nodes.",
    )
    .default("3")
    .bounds(Between(1, 32_767)),
    key(
        "peer.secret.file",
        String,
        "A file with a secret that all nodes of the cluster have, and nobody else.",
    ),
    key(
        "process.roles",
        List,
        "The roles of a process in Kafka. Here every node has all.",
    )
    .default("broker,controller")
    .bounds(SomeOf(&["broker", "controller"]))
    .without_effect(),
    key(
        "producer.id.expiration.ms",
        Int,
        "How long an idle producer is remembered.",
    )
    .default("86400000")
    .bounds(Between(1, INT_MAX))
    .dynamic(),
    key(
        "queued.max.request.bytes",
        Long,
        "As request.memory.bytes, over all shards; -1: that one decides.",
    )
    .default("-1")
    .bounds(Between(-1, i64::MAX)),
    key(
        "remote.log.storage.system.enable",
        Boolean,
        "Tiered storage, which this broker does not have: only 'false' is possible.",
    )
    .default("false"),
    key(
        "request.memory.bytes",
        Long,
        "Memory of each shard for requests under way; replies to fetches have as much. Not set: \
         its part of an eighth of memory, from 104 to 256 MiB.",
    )
    .bounds(Between(109_051_904, i64::MAX)),
    key(
        "shards",
        Int,
        "Shards of a new data directory. Not set: as many as cores.",
    )
    .bounds(Between(1, 256)),
    key(
        "share.coordinator.state.topic.num.partitions",
        Int,
        "Partitions of __share_group_state, when it is made.",
    )
    .default("50")
    .bounds(Between(1, INT_MAX)),
    key(
        "socket.request.max.bytes",
        Int,
        "The largest request; 100 MiB at the most, whatever it says.",
    )
    .default("104857600")
    .bounds(Between(1024, INT_MAX)),
    key(
        "transaction.max.timeout.ms",
        Int,
        "The longest time-out that a transaction may ask for.",
    )
    .default("900000")
    .bounds(Between(1, INT_MAX)),
    key(
        "transaction.state.log.num.partitions",
        Int,
        "Partitions of __transaction_state, when it is made.",
    )
    .default("50")
    .bounds(Between(1, INT_MAX)),
    key(
        "transactional.id.expiration.ms",
        Int,
        "How long an idle transactional id is remembered.",
    )
    .default("604800000")
    .bounds(Between(1, INT_MAX)),
    key(
        "zero.copy.send",
        String,
        "Zero-copy sends from 16 KiB up: `on`; `off`; `auto`, unless the kernel copies anyway.",
    )
    .default("auto")
    .bounds(OneOf(&["auto", "on", "off"])),
];
