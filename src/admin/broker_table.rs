//! The table of supported broker config keys, except for the topic defaults (`topic_defaults`).
//!
//! Names, types, defaults and ranges match Apache Kafka 4.1, except for Thalweg's keys and for
//! `listeners`, `log.dir` and `node.id`.

use thalweg_log::config_table::{Bounds, ConfigKind};

use super::broker_key::{BrokerKey, key};

use Bounds::{Between, OneOf, SomeOf};
use ConfigKind::{Boolean, Int, List, Long, Short, String};

const INT_MAX: i64 = i32::MAX as i64;

/// The general broker config keys, sorted by name.
pub const BROKER_CONFIGS: &[BrokerKey] = &[
    key(
        "advertised.listeners",
        String,
        "The address advertised to clients: HOST:PORT, or NAME://HOST:PORT for each of several \
         listeners.",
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
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer enforces ACLs. Empty allows all.",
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
        "The node id. Not set: the id in the data directory, or the position in `peers`, or 1.",
    ),
    key(
        "broker.rack",
        String,
        "This node's rack or zone. The replicas of a new partition are placed in different racks.",
    ),
    key(
        "cache.bytes",
        Long,
        "Memory for caching recent writes, over all shards. Not set: up to 40 % of memory.",
    )
    .bounds(Between(1 << 20, i64::MAX)),
    key(
        "client.workarounds.enable",
        Boolean,
        "Help librdkafka and franz-go to find new leaders sooner; see compatibility.md.",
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
         set, or one: this node is alone. With a single role in process.roles: the controllers.",
    )
    .short("peers"),
    key(
        "cores",
        Int,
        "Cores to run on, one thread each. Not set: the CPUs this process may use.",
    )
    .bounds(Between(1, 256)),
    key(
        "cpu.pinning.enable",
        Boolean,
        "Pin each thread to one CPU. Not set: only if the broker uses every CPU that it may.",
    ),
    key(
        "default.replication.factor",
        Int,
        "The default replication factor of new topics. Not set: 3 with three or more nodes. \
         Always 1 on a single node.",
    )
    .default("1")
    .bounds(Between(1, 32_767)),
    key("delete.topic.enable", Boolean, "Topics may be deleted.").default("true"),
    key(
        "driver",
        String,
        "The I/O driver: `uring`; `threads`, which is slower but works without io_uring; \
         `glommio`, in a build with that feature; `auto`, `uring` if it is available and else \
         `threads`.",
    )
    .default("auto")
    .bounds(OneOf(&["auto", "uring", "threads", "glommio"])),
    key(
        "fetch.max.bytes",
        Int,
        "The maximum record bytes in one Fetch response; capped at 64 MiB.",
    )
    .default("57671680")
    .bounds(Between(1024, INT_MAX)),
    key(
        "follower.replication.throttled.rate",
        Long,
        "Bytes a second that a node receives for throttled replicas that are not in the ISR.",
    )
    .default("9223372036854775807")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "group.consumer.assignors",
        List,
        "The server-side assignors of consumer groups: `uniform` or `range`. The first is the \
         default.",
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
        "The maximum session timeout that can be set for a consumer group.",
    )
    .default("60000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.max.size",
        Int,
        "The maximum number of members in a consumer group.",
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
        "The minimum session timeout that can be set for a consumer group.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.consumer.session.timeout.ms",
        Int,
        "The session timeout of consumer group members.",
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
        "The maximum session timeout of a classic group.",
    )
    .default("1800000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.max.size",
        Int,
        "The maximum number of members in a classic group.",
    )
    .default("2147483647")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.min.session.timeout.ms",
        Int,
        "The minimum session timeout of a classic group.",
    )
    .default("6000")
    .bounds(Between(1, INT_MAX)),
    key(
        "group.share.delivery.count.limit",
        Int,
        "The maximum number of delivery attempts for a record in a share group.",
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
        "The maximum number of members in a share group.",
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
        "The session timeout of share group members.",
    )
    .default("45000")
    .bounds(Between(1, INT_MAX)),
    key(
        "idle.poll.us",
        Int,
        "How long an idle core busy-polls when it expects work soon; 0: never.",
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
        "Bytes a second that a node sends to throttled replicas that are not in the ISR.",
    )
    .default("9223372036854775807")
    .bounds(Between(0, i64::MAX))
    .dynamic(),
    key(
        "listener.ids.max",
        Int,
        "The maximum number of broker ids that this node advertises; further shards share them, \
         unless each has a port.",
    )
    .default("8")
    .bounds(Between(1, 1000)),
    key(
        "listener.layout",
        String,
        "How this node appears to clients: `core`, a broker per shard behind one port; `node`, \
         one broker; `auto`, chosen by the client's name and version; `ports`, a broker per shard \
         on consecutive ports.",
    )
    .default("auto")
    .bounds(OneOf(&["auto", "core", "node", "ports"])),
    key(
        "listener.security.protocol.map",
        String,
        "The protocol of each listener: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.",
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
        "Memory for the key map of compaction, over all shards: 28 bytes per key.",
    )
    .default("134217728")
    .dynamic(),
    key(
        "log.dir",
        String,
        "The data directory, if log.dirs is not set.",
    )
    .default("./thalweg-data"),
    key(
        "log.dirs",
        String,
        "The data directory; created if it does not exist.",
    )
    .short("data-dir"),
    key(
        "log.retention.check.interval.ms",
        Long,
        "The maximum duration of a retention pass over all partitions. Time-based retention \
         keeps a record at least this long after its arrival, or for retention.ms if that is \
         less.",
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
        "The maximum read rate of the scrub, over all shards; a pass takes longer if this is too \
         low.",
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
        "The maximum number of connections; further ones are closed.",
    )
    .default("2147483647")
    .bounds(Between(0, INT_MAX))
    .dynamic(),
    key(
        "max.connections.per.ip",
        Int,
        "The maximum number of connections from one IP address.",
    )
    .default("2147483647")
    .bounds(Between(0, INT_MAX))
    .dynamic(),
    key(
        "max.connections.per.ip.overrides",
        String,
        "Connection limits for specific IP addresses: 10.0.0.7:5,[::1]:9.",
    )
    .default("")
    .dynamic(),
    key(
        "max.incremental.fetch.session.cache.slots",
        Int,
        "The maximum number of cached fetch sessions.",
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
        "The node id. Not set: the id in the data directory, or the position in `peers`, or 1.",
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
        "The default partition count of new topics.",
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
        "The partition count with which __consumer_offsets is created.",
    )
    .default("50")
    .bounds(Between(1, 200_000)),
    key(
        "offsets.topic.replication.factor",
        Short,
        "The replication factor with which __consumer_offsets is created; capped at the number \
         of nodes.",
    )
    .default("3")
    .bounds(Between(1, 32_767)),
    key(
        "peer.address",
        String,
        "HOST:PORT on which this node listens for the other nodes, if `peers` is not set. Without \
         `join`, a new node starts a cluster that others can join.",
    ),
    key(
        "peer.join",
        String,
        "HOST:PORT, the peer address of any node of a running cluster, which this node joins.",
    )
    .short("join"),
    key(
        "peer.secret.file",
        String,
        "A file with a secret that all nodes of the cluster have, and nobody else.",
    ),
    key(
        "process.roles",
        List,
        "`controller` for a node that only votes on the metadata, and `broker` for one that only \
         hosts replicas.",
    )
    .default("broker,controller")
    .bounds(SomeOf(&["broker", "controller"])),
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
        "replica.selector.class",
        String,
        "org.apache.kafka.common.replica.RackAwareReplicaSelector sends consumers to a replica \
         in their client.rack. Any other value, or none, leaves them with the leader.",
    ),
    key(
        "request.memory.bytes",
        Long,
        "Memory per shard for in-flight requests, and as much again for Fetch responses. Not \
         set: the shard's share of an eighth of memory, at most 256 MiB.",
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
        "The partition count with which __share_group_state is created.",
    )
    .default("50")
    .bounds(Between(1, INT_MAX)),
    key(
        "socket.request.max.bytes",
        Int,
        "The maximum request size; capped at 100 MiB.",
    )
    .default("104857600")
    .bounds(Between(1024, INT_MAX)),
    key(
        "transaction.max.timeout.ms",
        Int,
        "The maximum transaction timeout that a producer may request.",
    )
    .default("900000")
    .bounds(Between(1, INT_MAX)),
    key(
        "transaction.state.log.num.partitions",
        Int,
        "The partition count with which __transaction_state is created.",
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
