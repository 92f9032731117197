"""Whose configs differ between Thalweg and Apache Kafka 4.4.0, and why. All others are the same."""
import fnmatch

STARTED = "the two were not started with the same"
DURABLE = "a record is on the disk before it is acknowledged"
ELIGIBLE = "eligible leader replicas make it a config of the cluster in Kafka"
NODE = "the data directory knows the node's id; nobody need tell it"
OWN = "Kafka has nothing of the kind"
INTERNAL = "internal in Kafka, which does not tell of it"

# In both, with another value, source or flag.
DIFFERENT = {
    "topic": {"flush.messages": DURABLE, "min.insync.replicas": ELIGIBLE},
    "broker": {
        "advertised.listeners": STARTED,
        "broker.id": NODE,
        "controller.listener.names": STARTED,
        "controller.quorum.voters": STARTED,
        "group.streams.assignment.interval.ms": "set at the start, or for one group",
        "listeners": STARTED,
        "log.dir": "a directory of ours",
        "log.dirs": STARTED,
        "log.flush.interval.messages": DURABLE,
        "min.insync.replicas": ELIGIBLE,
        "offsets.topic.replication.factor": STARTED,
        "process.roles": STARTED,
        "share.coordinator.state.topic.min.isr": STARTED,
        "share.coordinator.state.topic.replication.factor": STARTED,
        "socket.request.max.bytes": STARTED,
        "transaction.state.log.min.isr": STARTED,
        "transaction.state.log.replication.factor": STARTED,
    },
}

OURS_ONLY = {
    "topic": {"compression.validation.enable": OWN},
    "broker": {
        "allow.buffered": OWN,
        "auto.balance.dead.node.ms": OWN,
        "auto.balance.delay.ms": OWN,
        "auto.balance.enable": OWN,
        "auto.balance.excluded.topics": OWN,
        "auto.balance.throttled.rate": OWN,
        "auto.demote.enable": OWN,
        "cache.bytes": OWN,
        "client.workarounds.enable": OWN,
        "compression.validation.enable": OWN,
        "console": OWN,
        "console.allow.remote": OWN,
        "console.hosts": OWN,
        "console.read.only": OWN,
        "cores": OWN,
        "cpu.pinning.enable": OWN,
        "create.topics": OWN,
        "driver": OWN,
        "group.streams.acceptable.recovery.lag": INTERNAL,
        "group.streams.task.offset.interval.ms": INTERNAL,
        "idle.poll.us": OWN,
        "index.cache.bytes": OWN,
        "journal.flushes.per.second.max": OWN,
        "listener.ids.max": OWN,
        "listener.layout": OWN,
        "journal.pack.enable": OWN,
        "journal.sort.delay.ms": OWN,
        "journal.sort.enable": OWN,
        "log.retention.disk.min.ms": OWN,
        "log.retention.disk.percent": OWN,
        "log.scrub.interval.ms": OWN,
        "log.scrub.max.bytes.per.second": OWN,
        "metrics": OWN,
        "metrics.allow.remote": OWN,
        "metrics.login": OWN,
        "peer.address": OWN,
        "peer.join": OWN,
        "peer.secret.file": OWN,
        "remote.log.storage.metadata.credentials.enable": OWN,
        "remote.log.storage.url": OWN,
        "request.memory.bytes": OWN,
        "shards": OWN,
        "zero.copy.send": OWN,
    },
}

# What only Kafka has: each name must fit one of these.
KAFKAS_ONLY = {
    "topic": {},
    "broker": {
        "config.providers cordoned.log.dirs": "refused in a file, too: they would be overlooked",
        "follower.fetch.last.tiered.offset.enable": "a new follower copies only local records",
        "group.consumer.*assignment.interval.ms":
            "a group's partitions are given out as soon as its members change",
        "sasl.* ssl.* security.* delegation.token.* principal.builder.class "
        "connections.max.reauth.ms connection.failed.authentication.*": "security settings are not listed",
        "*quota*": "there are no quotas yet",
        "broker.* controller.* controlled.* early.start.listeners initial.broker.registration.* "
        "inter.broker.* leader.imbalance.* auto.leader.rebalance.enable metadata.* "
        "replica.* num.replica.*": "one node: nobody else is there, nor a controller",
        "transaction.* add.partitions.to.txn.*": "how Kafka stores and retries them",
        "share.* group.share.* group.streams.* group.coordinator.*":
            "threads, classes and bounds as Kafka has them",
        "remote.log.*": "tiered storage has no plugins, and no topic for its metadata",
        "metric.* metrics.* kafka.metrics.* telemetry.* *.policy.class.name":
            "no program of Java's runs here",
        "log.* offsets.* *.purgatory.purge.interval.requests": "files and tasks as Kafka has them",
        "socket.* queued.max.requests request.timeout.ms max.request.partition.size.limit":
            "threads, buffers and bounds as Kafka has them",
    },
}


def fits(name, patterns):
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns.split())


def unlisted(kind, ours, kafkas):
    """What differs without being listed, and what is listed without differing."""
    ours = {one["name"]: one for one in ours}
    kafkas = {one["name"]: one for one in kafkas}
    different = {name for name in ours.keys() & kafkas.keys() if ours[name] != kafkas[name]}
    wrong = []
    for name in different ^ DIFFERENT[kind].keys():
        wrong.append(f"ours: {ours.get(name)}, Kafka's: {kafkas.get(name)}")
    for name in (ours.keys() - kafkas.keys()) ^ OURS_ONLY[kind].keys():
        wrong.append(f"only ours? {name}")
    others = kafkas.keys() - ours.keys()
    for name in others:
        if not any(fits(name, patterns) for patterns in KAFKAS_ONLY[kind]):
            wrong.append(f"only Kafka's: {name}")
    for pattern in " ".join(KAFKAS_ONLY[kind]).split():
        if not any(fits(name, pattern) for name in others):
            wrong.append(f"nothing only of Kafka's is named {pattern} any more")
    return wrong
