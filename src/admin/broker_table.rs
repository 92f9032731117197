//! The table of supported broker config keys, except for the topic defaults (`topic_defaults`).
//!
//! Names, types, defaults and ranges match Apache Kafka 4.1, except for Thalweg's keys and for
//! `listeners`, `log.dir` and `node.id`.

use thalweg_log::config_table::Bounds::{Between, OneOf, SomeOf};
use thalweg_log::config_table::ConfigKind::{Boolean, Int, List, Long, Short, String};
use thalweg_log::config_table::LONG_MAX;

use super::broker_key::{BrokerKey, key, optional};

/// The general broker config keys, sorted by name.
pub const BROKER_CONFIGS: &[BrokerKey] = &[
    optional("advertised.listeners", String)
        .short("advertise")
        .doc(
            "The address advertised to clients: HOST:PORT, or NAME://HOST:PORT for each of several \
             listeners. Not set: the listener's address. A wildcard then advertises the address \
             that the client reached, and localhost to clients from a container's gateway.",
        ),
    key("allow.buffered", Boolean, "false")
        .not_in_kafka()
        .doc("Where the file system refuses direct I/O, go through the page cache with fdatasync."),
    key("authorizer.class.name", String, "").doc(
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer enforces ACLs. Empty allows all.",
    ),
    key("auto.create.topics.enable", Boolean, "true")
        .short("auto-create-topics")
        .doc("Create topics that clients name and that do not exist."),
    optional("broker.id", Int).doc("The older name of node.id."),
    optional("broker.rack", String).doc(
        "This node's rack or zone. The replicas of a new partition are placed in different racks.",
    ),
    optional("cache.bytes", Long)
        .not_in_kafka()
        .at_least(1 << 20)
        .doc("Memory for caching recent writes, over all shards. Not set: up to 40 % of memory."),
    key("client.workarounds.enable", Boolean, "true")
        .not_in_kafka()
        .doc("Help librdkafka and franz-go to find new leaders sooner; see compatibility.md."),
    key("connections.max.idle.ms", Long, "600000")
        .doc("A connection without requests is closed after this time; below 0: never."),
    key("controller.listener.names", List, "").doc(
        "Listeners of these names are for other nodes, not for clients. A single node opens none.",
    ),
    key("controller.quorum.bootstrap.servers", List, "").doc(
        "The same as `peers`, HOST:PORT each, in the order of their ids: all nodes, with the port \
         of the controller listener. One: this node is alone.",
    ),
    optional("controller.quorum.voters", String)
        .short("peers")
        .doc(
            "The nodes of a cluster, N@HOST:PORT each, or HOST:PORT in the order of their \
             numbers. Not set, or one: this node is alone. With a single role in process.roles: \
             the controllers.",
        ),
    optional("cores", Int).not_in_kafka().bounds(Between(1, 256)).doc(
        "Cores to run on, one thread each. Not set: the CPUs that this process may use, but at \
         most one for each 128 MiB of memory beyond the first 64.",
    ),
    optional("cpu.pinning.enable", Boolean)
        .not_in_kafka()
        .doc("Pin each thread to one CPU. Not set: only if the broker uses every CPU that it may."),
    key("create.topics", List, "").not_in_kafka().doc(
        "Topics that the start creates unless they exist: NAME:PARTITIONS:REPLICAS each, then \
         optionally :CLEANUP_POLICY and any :KEY=VALUE.",
    ),
    key("default.replication.factor", Int, "1")
        .bounds(Between(1, 32_767))
        .doc(
            "The default replication factor of new topics. Not set: 3 with three or more nodes. \
             Always 1 on a single node.",
        ),
    key("delete.topic.enable", Boolean, "true").doc("Topics may be deleted."),
    key("driver", String, "auto")
        .not_in_kafka()
        .bounds(OneOf(&["auto", "uring", "threads", "glommio"]))
        .doc(
            "The I/O driver: `uring`; `threads`, which is slower but works without io_uring; \
             `glommio`, in a build with that feature; `auto`, `uring` if it is available and else \
             `threads`.",
        ),
    key("fetch.max.bytes", Int, "57671680")
        .at_least(1024)
        .doc("The maximum record bytes in one Fetch response; capped at 64 MiB."),
    key("follower.replication.throttled.rate", Long, LONG_MAX)
        .at_least(0)
        .dynamic()
        .doc("Bytes a second that a node receives for throttled replicas that are not in the ISR."),
    key("group.consumer.assignors", List, "uniform,range")
        .bounds(SomeOf(&["uniform", "range"]))
        .doc(
            "The server-side assignors of consumer groups: `uniform` or `range`. The first is the \
             default.",
        ),
    key("group.consumer.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("How often members of consumer groups are to send heartbeats."),
    key("group.consumer.max.heartbeat.interval.ms", Int, "15000")
        .at_least(1)
        .doc("The longest heartbeat interval that can be set for a single consumer group."),
    key("group.consumer.max.session.timeout.ms", Int, "60000")
        .at_least(1)
        .doc("The maximum session timeout that can be set for a consumer group."),
    key("group.consumer.max.size", Int, "2147483647")
        .at_least(1)
        .doc("The maximum number of members in a consumer group."),
    key("group.consumer.migration.policy", String, "bidirectional")
        .bounds(OneOf(&[
            "bidirectional",
            "upgrade",
            "downgrade",
            "disabled",
        ]))
        .doc(
            "Which groups may change their protocol while they have members: `upgrade`, classic \
             ones, when a member of the newer protocol joins; `downgrade`, the others, when the \
             last such member leaves; `bidirectional`; `disabled`.",
        ),
    key("group.consumer.min.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("The shortest heartbeat interval that can be set for a single consumer group."),
    key("group.consumer.min.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The minimum session timeout that can be set for a consumer group."),
    key("group.consumer.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The session timeout of consumer group members."),
    key("group.initial.rebalance.delay.ms", Int, "3000")
        .at_least(0)
        .doc("How long an empty classic group waits for more members before its first rebalance."),
    key("group.max.session.timeout.ms", Int, "1800000")
        .at_least(1)
        .doc("The maximum session timeout of a classic group."),
    key("group.max.size", Int, "2147483647")
        .at_least(1)
        .doc("The maximum number of members in a classic group."),
    key("group.min.session.timeout.ms", Int, "6000")
        .at_least(0)
        .doc("The minimum session timeout of a classic group."),
    key("group.share.delivery.count.limit", Int, "5")
        .bounds(Between(2, 10))
        .doc("The maximum number of delivery attempts for a record in a share group."),
    key("group.share.heartbeat.interval.ms", Int, "5000")
        .at_least(1)
        .doc("How often members of share groups are to send heartbeats."),
    key("group.share.max.size", Int, "200")
        .bounds(Between(1, 1_000))
        .doc("The maximum number of members in a share group."),
    key("group.share.partition.max.record.locks", Int, "2000")
        .bounds(Between(100, 10_000))
        .doc("How many records of a partition a share group may have in flight."),
    key("group.share.record.lock.duration.ms", Int, "30000")
        .bounds(Between(1_000, 3_600_000))
        .doc("How long a member of a share group may keep a record before another gets it."),
    key("group.share.session.timeout.ms", Int, "45000")
        .at_least(1)
        .doc("The session timeout of share group members."),
    key("idle.poll.us", Int, "100")
        .not_in_kafka()
        .bounds(Between(0, 1_000))
        .doc(
            "How long an idle pinned core of the driver `glommio` busy-polls before it sleeps. The \
             other drivers never poll.",
        ),
    key("index.cache.bytes", Long, "134217728")
        .not_in_kafka()
        .at_least(1 << 20)
        .doc("Memory of each shard for the indexes of sealed segments."),
    key("journal.flushes.per.second.max", Int, "8000")
        .not_in_kafka()
        .bounds(Between(100, 10_000_000))
        .dynamic()
        .doc(
            "The small flushes a second of one data directory, above which records wait for fuller \
             ones. 2000 suits cloud volumes and consumer SSDs. It is lifted for producers that \
             would slow down, such as those that wait for each response.",
        ),
    key("journal.pack.enable", Boolean, "true")
        .not_in_kafka()
        .without_effect()
        .doc("The indexes of sorted segments are always packed."),
    key("journal.sort.delay.ms", Long, "10000")
        .not_in_kafka()
        .bounds(Between(0, 315_360_000_000))
        .dynamic()
        .doc(
            "How long a segment's live bytes must stay the same before it is sorted. Reclaiming \
             its dead bytes waits for at most 10 s.",
        ),
    key("journal.sort.enable", Boolean, "true")
        .not_in_kafka()
        .dynamic()
        .doc("Sort sealed segments by partition, for cheap replays."),
    key("leader.replication.throttled.rate", Long, LONG_MAX)
        .at_least(0)
        .dynamic()
        .doc("Bytes a second that a node sends to throttled replicas that are not in the ISR."),
    key("listener.ids.max", Int, "8")
        .not_in_kafka()
        .bounds(Between(1, 1000))
        .without_effect()
        .doc("A node is one broker, unless listener.layout is `ports`."),
    key("listener.layout", String, "auto")
        .not_in_kafka()
        .bounds(OneOf(&["auto", "core", "node", "ports"]))
        .doc(
            "How this node appears to clients: `node`, as one broker; `ports`, as a broker per \
             shard on consecutive ports, on a single node only. `auto` and `core` mean `node`.",
        ),
    key(
        "listener.security.protocol.map",
        String,
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
    )
    .per_broker()
    .doc("The protocol of each listener: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL."),
    key("listeners", String, "PLAINTEXT://localhost:9092")
        .short("listen")
        .per_broker()
        .doc(
            "Where clients connect: HOST:PORT, or NAME://HOST:PORT of several listeners, whose \
             security is in listener.security.protocol.map. 0.0.0.0, [::] and an empty host take \
             IPv4 and IPv6; 0.0.0.0 takes only IPv4 if another static listener has an IPv6 address \
             on its port. A dynamic list overrides the file's until it is unset, and a restart \
             skips its listeners whose ports are taken. The connections of a removed listener \
             close within five seconds.",
        ),
    key("log.cleaner.dedupe.buffer.size", Long, "134217728")
        .dynamic()
        .doc("Memory for the key map of compaction, over all shards: 28 bytes per key."),
    key("log.dir", String, "./thalweg-data").doc("The data directory, if log.dirs is not set."),
    optional("log.dirs", String).short("data-dir").doc(
        "The data directories, one for each disk, separated by commas. They are created if they do \
         not exist.",
    ),
    key("log.retention.check.interval.ms", Long, "300000")
        .at_least(1)
        .doc(
            "The maximum duration of a retention pass over all partitions. Time-based retention \
             keeps a record at least this long after its arrival, or for retention.ms if that is \
             less.",
        ),
    key("log.scrub.interval.ms", Long, "604800000")
        .not_in_kafka()
        .bounds(Between(0, 315_360_000_000))
        .dynamic()
        .doc("How long the scrub takes to read and check all stored records once; 0: no scrub."),
    key("log.scrub.max.bytes.per.second", Long, "33554432")
        .not_in_kafka()
        .at_least(1)
        .dynamic()
        .doc(
            "The maximum read rate of the scrub, over all shards; a pass takes longer if this is \
             too low.",
        ),
    key("max.connection.creation.rate", Int, "2147483647")
        .at_least(1)
        .dynamic()
        .doc(
            "New connections a second, averaged over ten seconds. Further ones wait for up to half \
             a minute. It may have the prefix listener.name.NAME.",
        ),
    key("max.connections", Int, "2147483647")
        .at_least(0)
        .dynamic()
        .doc(
            "The maximum number of connections. Further ones are closed, unlike in Kafka. It may \
             have the prefix listener.name.NAME.",
        ),
    key("max.connections.per.ip", Int, "2147483647")
        .at_least(0)
        .dynamic()
        .doc("The maximum number of connections from one IP address."),
    key("max.connections.per.ip.overrides", String, "")
        .dynamic()
        .doc("Connection limits for specific IP addresses: 10.0.0.7:5,[::1]:9."),
    key("max.incremental.fetch.session.cache.slots", Int, "1000")
        .at_least(0)
        .doc("The maximum number of cached fetch sessions."),
    optional("metrics", String)
        .not_in_kafka()
        .doc("Where metrics and health are served over HTTP: HOST:PORT. Not set: nowhere."),
    key("metrics.allow.remote", Boolean, "false").not_in_kafka().doc(
        "Allow metrics on a non-local address without metrics.login, so that anyone who reaches \
         the port can read them.",
    ),
    optional("node.id", Int).bounds(Between(0, 65_535)).doc(
        "The node id. Not set: the id in the data directory, or the position in `peers`, or 1.",
    ),
    key("num.io.threads", Int, "8")
        .at_least(1)
        .dynamic()
        .without_effect()
        .doc("Threads of Kafka; cores decides here."),
    key("num.network.threads", Int, "3")
        .at_least(1)
        .dynamic()
        .without_effect()
        .doc("Threads of Kafka; cores decides here."),
    key("num.partitions", Int, "1")
        .bounds(Between(1, 200_000))
        .doc("The default partition count of new topics."),
    key("offset.metadata.max.bytes", Int, "4096")
        .at_least(0)
        .doc("The longest text that may be committed with an offset."),
    key("offsets.retention.check.interval.ms", Long, "600000")
        .at_least(1)
        .doc("How often committed offsets are checked for their age."),
    key("offsets.retention.minutes", Int, "10080")
        .at_least(1)
        .doc("How long offsets of an empty group are kept. The longest of all brokers applies."),
    key("offsets.topic.num.partitions", Int, "50")
        .bounds(Between(1, 200_000))
        .doc("The partition count with which __consumer_offsets is created."),
    key("offsets.topic.replication.factor", Short, "3")
        .bounds(Between(1, 32_767))
        .doc(
            "The replication factor with which the internal topics are created, unless that of \
             transactions or share groups is set higher; capped at the number of nodes.",
        ),
    optional("peer.address", String).not_in_kafka().doc(
        "HOST:PORT on which this node listens for the other nodes, if `peers` is not set. Without \
         `join`, a new node starts a cluster that others can join.",
    ),
    optional("peer.join", String).not_in_kafka().short("join").doc(
        "HOST:PORT, the peer address of any node of a running cluster, which this node joins.",
    ),
    optional("peer.secret.file", String)
        .not_in_kafka()
        .doc("A file with the shared secret by which the nodes authenticate each other."),
    key("process.roles", List, "broker,controller")
        .bounds(SomeOf(&["broker", "controller"]))
        .doc(
            "`controller` for a node that only votes on the metadata, and `broker` for one that \
             only hosts replicas.",
        ),
    key("producer.id.expiration.ms", Int, "86400000")
        .at_least(1)
        .dynamic()
        .doc("How long an idle producer is remembered."),
    key("queued.max.request.bytes", Long, "-1")
        .at_least(-1)
        .doc("As request.memory.bytes, over all shards; -1: that one decides."),
    optional("replica.selector.class", String).doc(
        "org.apache.kafka.common.replica.RackAwareReplicaSelector sends consumers to a replica in \
         their client.rack. Any other value, or none, leaves them with the leader.",
    ),
    optional("request.memory.bytes", Long)
        .not_in_kafka()
        .at_least(109_051_904)
        .doc(
            "Memory per shard for in-flight requests, and as much again for Fetch responses. Not \
             set: the shard's share of an eighth of memory, at most 256 MiB.",
        ),
    optional("shards", Int)
        .not_in_kafka()
        .bounds(Between(1, 256))
        .doc("Shards of a new data directory. Not set: as many as cores."),
    optional("share.coordinator.state.topic.min.isr", Short)
        .at_least(1)
        .doc("The min.insync.replicas with which __share_group_state is created, if above 1."),
    key("share.coordinator.state.topic.num.partitions", Int, "50")
        .at_least(1)
        .doc("The partition count with which __share_group_state is created."),
    optional("share.coordinator.state.topic.replication.factor", Short)
        .at_least(1)
        .doc("Replaces offsets.topic.replication.factor if it is higher."),
    key("socket.request.max.bytes", Int, "104857600")
        .at_least(1024)
        .doc("The maximum request size; capped at 100 MiB."),
    key("transaction.max.timeout.ms", Int, "900000")
        .at_least(1)
        .doc("The maximum transaction timeout that a producer may request."),
    optional("transaction.state.log.min.isr", Int)
        .at_least(1)
        .doc("The min.insync.replicas with which __transaction_state is created, if above 1."),
    key("transaction.state.log.num.partitions", Int, "50")
        .at_least(1)
        .doc("The partition count with which __transaction_state is created."),
    optional("transaction.state.log.replication.factor", Short)
        .at_least(1)
        .doc("Replaces offsets.topic.replication.factor if it is higher."),
    key("transactional.id.expiration.ms", Int, "604800000")
        .at_least(1)
        .doc("How long an idle transactional id is remembered."),
    key("zero.copy.send", String, "auto")
        .not_in_kafka()
        .bounds(OneOf(&["auto", "on", "off"]))
        .doc(
            "Zero-copy sends from 16 KiB up: `on`; `off`; `auto`, unless the kernel copies anyway. \
             The kernel may hold 16 MiB for each core, and in all a quarter of `ulimit -l`; beyond \
             that, sends are copied.",
        ),
];
