//! Every topic config of Apache Kafka 4.4, with the names, types, defaults and ranges of its
//! `LogConfig` and `TopicConfig`. The differences: `flush.messages` defaults to 1, and
//! `compression.validation.enable`, `mirror.state` and `shard.count` are specific to Thalweg.

use std::fmt;

use thalweg_wire::mirror::MIRROR_STATE;

/// A configuration's type, as DescribeConfigs names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    Boolean,
    String,
    Short,
    Int,
    Long,
    Double,
    List,
}

/// The valid values of a config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bounds {
    Any,
    /// An inclusive range.
    Between(i64, i64),
    /// A number from 0 to 1.
    Fraction,
    /// A compression level in an inclusive range, or -1 for the default.
    Level(i64, i64),
    /// `*`, or a list of `partition:broker` pairs.
    Replicas,
    OneOf(&'static [&'static str]),
    /// A possibly empty list of these values.
    SomeOf(&'static [&'static str]),
}

impl Bounds {
    /// Returns the range from `min` to the largest value of the integer type `kind`.
    pub const fn at_least(min: i64, kind: ConfigKind) -> Self {
        match kind {
            ConfigKind::Short => Self::Between(min, i16::MAX as i64),
            ConfigKind::Int => Self::Between(min, INT_MAX),
            _ => Self::Between(min, i64::MAX),
        }
    }
}

/// One topic configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigKey {
    pub name: &'static str,
    pub kind: ConfigKind,
    pub bounds: Bounds,
    pub default: &'static str,
    /// The broker-wide configuration that gives the default in Kafka; empty if none does.
    pub broker_name: &'static str,
    /// Whether the config has an effect. If not, it is only accepted and shown.
    pub acts: bool,
    pub doc: &'static str,
}

impl ConfigKey {
    /// Returns the topic config with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        let index = TOPIC_CONFIGS.binary_search_by_key(&name, |key| key.name);
        Some(&TOPIC_CONFIGS[index.ok()?])
    }

    /// Returns the topic config whose default comes from the broker config `name`.
    pub fn of_broker(name: &str) -> Option<&'static Self> {
        let mut keys = TOPIC_CONFIGS.iter();
        keys.find(|key| !name.is_empty() && key.broker_name == name)
    }

    pub fn expected(&self) -> Expected {
        Expected {
            kind: self.kind,
            bounds: self.bounds,
        }
    }
}

/// The type and range that a config value must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected {
    pub kind: ConfigKind,
    pub bounds: Bounds,
}

impl Expected {
    /// Validates `value`. Returns its integer value (0 or 1 for a Boolean, 0 for other
    /// non-integers), or `None` if it is invalid.
    pub fn check(&self, value: &str) -> Option<i64> {
        let number = match self.kind {
            ConfigKind::Boolean if is_true(value) => 1,
            ConfigKind::Boolean if value.eq_ignore_ascii_case("false") => 0,
            ConfigKind::Boolean => return None,
            ConfigKind::Short => i64::from(value.parse::<i16>().ok()?),
            ConfigKind::Int => i64::from(value.parse::<i32>().ok()?),
            ConfigKind::Long => value.parse::<i64>().ok()?,
            ConfigKind::Double => value.parse::<f64>().map(|_| 0).ok()?,
            ConfigKind::String | ConfigKind::List => 0,
        };
        let allowed = match self.bounds {
            Bounds::Any => true,
            Bounds::Between(first, last) => (first..=last).contains(&number),
            Bounds::Fraction => (0.0..=1.0).contains(&value.parse::<f64>().ok()?),
            Bounds::OneOf(words) => words.contains(&value),
            Bounds::SomeOf(words) => {
                value.is_empty() || items(value).all(|item| words.contains(&item))
            }
            Bounds::Level(first, last) => number == -1 || (first..=last).contains(&number),
            Bounds::Replicas => value == "*" || items(value).all(is_replica),
        };
        allowed.then_some(number)
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bounds {
            Bounds::Any if self.kind == ConfigKind::Boolean => {
                write!(f, "it must be true or false")
            }
            Bounds::Any => write!(f, "it must be a number"),
            Bounds::Between(first, last) => {
                write!(f, "it must be a whole number from {first} to {last}")
            }
            Bounds::Fraction => write!(f, "it must be a number from 0 to 1"),
            Bounds::OneOf(words) => write!(f, "it must be one of {words:?}"),
            Bounds::SomeOf(words) => write!(f, "it must be a list of some of {words:?}"),
            Bounds::Level(first, last) => {
                write!(
                    f,
                    "it must be a level from {first} to {last}, or -1 for the default"
                )
            }
            Bounds::Replicas => {
                write!(f, "it must be '*' or a list of PARTITION:BROKER")
            }
        }
    }
}

pub(super) fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

fn is_replica(item: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let pair = item.split_once(':');
    item.is_empty() || pair.is_some_and(|(one, other)| is_number(one) && is_number(other))
}

pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

/// Defines a key that has an effect, takes any value of its type, and has no broker-wide default.
const fn key(name: &'static str, kind: ConfigKind, default: &'static str) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        bounds: Any,
        default,
        broker_name: "",
        acts: true,
        doc: "",
    }
}

impl ConfigKey {
    const fn broker_name(mut self, name: &'static str) -> Self {
        self.broker_name = name;
        self
    }

    const fn bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    const fn at_least(self, min: i64) -> Self {
        self.bounds(Bounds::at_least(min, self.kind))
    }

    const fn without_effect(mut self) -> Self {
        self.acts = false;
        self
    }

    const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }
}

use Bounds::{Any, Between, Fraction, Level, OneOf, Replicas, SomeOf};
use ConfigKind::{Boolean, Double, Int, List, Long, String};

const INT_MAX: i64 = i32::MAX as i64;
/// Java's maximum array size, which is the upper limit of `max.decompressed.message.bytes`.
pub const RECORD_BYTES_MAX: i64 = INT_MAX - 8;
/// The value that Kafka uses for an unset Long config.
pub const LONG_MAX: &str = "9223372036854775807";

/// The key of a topic's width.
pub const SHARD_COUNT: &str = "shard.count";

/// All topic configs, sorted by name.
pub const TOPIC_CONFIGS: &[ConfigKey] = &[
    key("cleanup.policy", List, "delete")
        .bounds(SomeOf(&["compact", "delete"]))
        .broker_name("log.cleanup.policy")
        .doc(
            "What happens to old records: delete removes them by age and size, and compact by key. \
             A compacted topic refuses new records without a key, and removes existing ones.",
        ),
    key("compression.gzip.level", Int, "-1")
        .bounds(Level(1, 9))
        .broker_name("compression.gzip.level")
        .doc(
            "The level at which the broker converts batches to gzip; -1 selects the usual level, \
             6.",
        ),
    key("compression.lz4.level", Int, "9")
        .bounds(Between(1, 17))
        .broker_name("compression.lz4.level")
        .without_effect()
        .doc(
            "The level at which Kafka compresses with lz4. Thalweg has only the fastest level, so \
             its converted batches are larger.",
        ),
    key("compression.type", String, "producer")
        .bounds(OneOf(&[
            "uncompressed",
            "zstd",
            "lz4",
            "snappy",
            "gzip",
            "producer",
        ]))
        .broker_name("compression.type")
        .doc(
            "The codec in which batches are stored. With producer, they are stored as they arrive. \
             Otherwise those in another codec are converted, on one extra thread per core. They \
             must fit max.message.bytes before and after that, and 64 MiB when decompressed, or \
             less on a broker with little memory.",
        ),
    key("compression.validation.enable", Boolean, "true")
        .broker_name("compression.validation.enable")
        .doc(
            "Decompress every batch and check its records before it is acknowledged, as Kafka \
             does. With false, that happens only in compacted topics, on conversion, and with \
             message.timestamp.before.max.ms. One faulty producer can then block all consumers, \
             or make records expire or be skipped up to a minute early.",
        ),
    key("compression.zstd.level", Int, "3")
        .bounds(Between(-131_072, 22))
        .broker_name("compression.zstd.level")
        .doc(
            "The level at which the broker converts batches to zstd. Above 19, the window stays at \
             8 MiB.",
        ),
    key("delete.retention.ms", Long, "86400000")
        .at_least(0)
        .broker_name("log.cleaner.delete.retention.ms")
        .doc("How long a compacted topic keeps a tombstone after its first compaction."),
    key("errors.deadletterqueue.group.enable", Boolean, "false")
        .doc("Share groups may write their dead letters to this topic."),
    key("file.delete.delay.ms", Long, "60000")
        .at_least(0)
        .broker_name("log.segment.delete.delay.ms")
        .without_effect()
        .doc(
            "How long Kafka keeps a file after its segment is deleted. The journal reuses its \
             files.",
        ),
    key("flush.messages", Long, "1")
        .at_least(1)
        .broker_name("log.flush.interval.messages")
        .doc(
            "With 1, records are acknowledged after the flush. With a higher n, only every n-th \
             record of a partition waits for a flush, and the others are acknowledged once \
             written, which survives a crash of the process but not a power cut. Kafka's default \
             is 9223372036854775807.",
        ),
    key("flush.ms", Long, LONG_MAX)
        .at_least(0)
        .broker_name("log.flush.interval.ms")
        .doc(
            "If this is set above 0, records are acknowledged once written, which survives a crash \
             of the process but not a power cut. They are flushed after this time, or after one \
             second if that is less. It has no effect if the topic or the broker sets \
             flush.messages to 1.",
        ),
    key("follower.replication.throttled.replicas", List, "")
        .bounds(Replicas)
        .doc(
            "The replicas that receive catch-up at follower.replication.throttled.rate. Without \
             either list, that rate applies to the replicas that a reassignment adds.",
        ),
    key("index.interval.bytes", Int, "4096")
        .at_least(0)
        .broker_name("log.index.interval.bytes")
        .without_effect()
        .doc("How densely Kafka indexes a segment. The journal indexes every batch."),
    key("leader.replication.throttled.replicas", List, "")
        .bounds(Replicas)
        .doc(
            "The replicas that send catch-up at leader.replication.throttled.rate. Without either \
             list, that rate applies to the replicas that a reassignment adds.",
        ),
    key("local.retention.bytes", Long, "-2")
        .at_least(-2)
        .broker_name("log.local.retention.bytes")
        .doc(
            "The bytes that a partition of a tiered topic keeps on disk. Older records move to the \
             object store, in whole objects. -2: as retention.bytes.",
        ),
    key("local.retention.ms", Long, "-2")
        .at_least(-2)
        .broker_name("log.local.retention.ms")
        .doc(
            "The age at which the records of a tiered topic move to the object store. -2: as \
             retention.ms, or, unlike in Kafka, one hour if local.retention.bytes is -2 too.",
        ),
    key("max.compaction.lag.ms", Long, LONG_MAX)
        .at_least(1)
        .broker_name("log.cleaner.max.compaction.lag.ms")
        .doc(
            "The longest time that a record remains ineligible for compaction. Unlike in Kafka, \
             this also holds for idle partitions.",
        ),
    key("max.decompressed.message.bytes", Int, "2147483639")
        .bounds(Between(1, RECORD_BYTES_MAX))
        .broker_name("max.decompressed.message.bytes")
        .doc(
            "The largest record, in bytes, once decompressed. Here there is no such bound: only \
             the default is possible.",
        ),
    key("max.message.bytes", Int, "1048588")
        .at_least(0)
        .broker_name("message.max.bytes")
        .doc("The largest record batch, in bytes; capped at 64 MiB."),
    key("message.timestamp.after.max.ms", Long, "3600000")
        .at_least(0)
        .broker_name("log.message.timestamp.after.max.ms")
        .doc("How far a record's time may lie ahead of the broker's clock."),
    key("message.timestamp.before.max.ms", Long, LONG_MAX)
        .at_least(0)
        .broker_name("log.message.timestamp.before.max.ms")
        .doc("How far a record's time may lie behind the broker's clock."),
    key("message.timestamp.type", String, "CreateTime")
        .bounds(OneOf(&["CreateTime", "LogAppendTime"]))
        .broker_name("log.message.timestamp.type")
        .doc(
            "Whose clock gives records their time: the producer's (CreateTime) or the broker's \
             (LogAppendTime).",
        ),
    key("min.cleanable.dirty.ratio", Double, "0.5")
        .bounds(Fraction)
        .broker_name("log.cleaner.min.cleanable.ratio")
        .doc("The part of a log that must be uncompacted before compaction runs."),
    key("min.compaction.lag.ms", Long, "0")
        .at_least(0)
        .broker_name("log.cleaner.min.compaction.lag.ms")
        .doc("The shortest time that a record stays uncompacted."),
    key("min.insync.replicas", Int, "1")
        .at_least(1)
        .broker_name("min.insync.replicas")
        .doc(
            "The replicas that must have a record before it is committed; capped at the \
             replication factor. The default is 1 on one or two nodes, and 2 on more.",
        ),
    key(MIRROR_STATE, String, "none")
        .bounds(OneOf(&["none", "mirroring", "read-only"]))
        .doc(
            "Who may append: producers (none), only 'thalweg mirror' (mirroring), or no client \
             (read-only). In the last two states producers get NOT_ENOUGH_REPLICAS, while \
             retention, compaction and DeleteRecords go on. Only an incremental SET changes it, \
             which needs ClusterAction; a request that replaces all configs keeps it. Internal \
             topics lack it, and DescribeConfigs omits none unless the request names the key.",
        ),
    key("preallocate", Boolean, "false")
        .broker_name("log.preallocate")
        .without_effect()
        .doc("Whether Kafka allocates segment files ahead. The journal always does."),
    key("remote.copy.lag.bytes", Long, "-1")
        .at_least(-1)
        .broker_name("log.remote.copy.lag.bytes")
        .without_effect()
        .doc("Bytes behind a segment before Kafka uploads it. Here local retention decides."),
    key("remote.copy.lag.ms", Long, "0")
        .at_least(-1)
        .broker_name("log.remote.copy.lag.ms")
        .without_effect()
        .doc("The age at which Kafka uploads a segment. Here local retention decides."),
    key("remote.log.copy.disable", Boolean, "false")
        .doc("Stops the moves of a tiered topic. Its remote records stay until they expire."),
    key("remote.log.delete.on.disable", Boolean, "false")
        .doc("Allows tiered storage to be disabled, which deletes the topic's remote records."),
    key("remote.storage.enable", Boolean, "false").doc(
        "Moves old records to the object store of remote.log.storage.url. Not for compacted or \
         internal topics.",
    ),
    key("retention.bytes", Long, "-1")
        .bounds(Between(i64::MIN, i64::MAX))
        .broker_name("log.retention.bytes")
        .doc(
            "The bytes that a partition keeps; -1 means no limit. Its records are deleted by \
             whole journal segments. After a truncation or defragmentation, deletion may wait \
             for a further check while the size is recounted.",
        ),
    key("retention.ms", Long, "604800000")
        .at_least(-1)
        .broker_name("log.retention.ms")
        .doc(
            "How long records are kept; -1 means for ever. They are deleted by whole journal \
             segments, and batch by batch in the active segment. Whatever its timestamp, a record \
             is kept after its arrival for this time or log.retention.check.interval.ms, whichever \
             is less.",
        ),
    key("segment.bytes", Int, "1073741824")
        .at_least(1 << 20)
        .broker_name("log.segment.bytes")
        .doc(
            "Records of a compacted topic become eligible for compaction once a partition has this \
             many bytes of them, or as segment.ms says. An object of a tiered topic has at most \
             this size, or 16 MiB.",
        ),
    key("segment.index.bytes", Int, "10485760")
        .at_least(4)
        .broker_name("log.index.size.max.bytes")
        .without_effect()
        .doc("The size of Kafka's index files."),
    key("segment.jitter.ms", Long, "0")
        .at_least(0)
        .broker_name("log.roll.jitter.ms")
        .without_effect()
        .doc("Spreads the times at which Kafka rolls new segments."),
    key("segment.ms", Long, "604800000")
        .at_least(1)
        .broker_name("log.roll.ms")
        .doc(
            "Records of a compacted topic become eligible for compaction after this time, after \
             segment.bytes, or when the journal segment is full. A tiered topic waits at most this \
             long for a full object.",
        ),
    key(SHARD_COUNT, Int, "0").bounds(Between(0, 4_096)).doc(
        "How many shards of a node the topic lies on. More shards give it more cores, and cost \
         more flushes for each request. Setting it moves the partitions while they stay in use. \
         0: a new topic gets a shard for each 128 partitions on the node, and one in each data \
         directory. DescribeConfigs omits it unless it is set or named.",
    ),
    key("unclean.leader.election.enable", Boolean, "false")
        .broker_name("unclean.leader.election.enable")
        .without_effect()
        .doc("Whether a replica that is out of sync may lead."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_so_that_every_key_is_found() {
        assert!(TOPIC_CONFIGS.is_sorted_by_key(|key| key.name));
        assert!(
            TOPIC_CONFIGS
                .iter()
                .all(|key| ConfigKey::find(key.name) == Some(key))
        );
        assert_eq!(ConfigKey::find("nothing.of.the.kind"), None);
    }
}
