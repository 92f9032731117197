//! Client library detection: which libraries connect per broker id, and what their Metadata
//! requests reveal.
//!
//! Producers and consumers see one broker per shard, so that each connection is served by the core
//! that owns its partitions. Admin clients that query all brokers for groups or log directories
//! must see one per node, or they count everything once per shard. No request states the client's
//! role, so it is inferred from how each library requests metadata. `tests/clients` verifies this
//! against the real libraries.

use thalweg_wire::ApiKey;
use thalweg_wire::messages::MetadataRequest;
use thalweg_wire::mirror::MIRROR_SOFTWARE;

/// A client library that the broker recognizes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Library {
    /// Apache's Java client, with Connect, Streams and Kafka's own tools.
    Java,
    Franz {
        /// Whether the client requests all topics just to list brokers, as before franz-go 1.20.
        lists_by_topics: bool,
    },
    Rdkafka {
        /// Whether the client identifies brokers by id (librdkafka 2.10 and later), not by host and
        /// port.
        connects_per_id: bool,
    },
    KafkaPython,
    Aiokafka,
    /// The `thalweg` CLI.
    Thalweg,
    /// Our load generator, which only produces and consumes.
    Loadgen,
    /// The connections of `thalweg mirror` that copy records.
    Mirror,
    /// An unrecognized software name, possibly librdkafka under an application's name.
    Unknown,
    /// Any other library. kafkajs and brod connect per host and port. Sarama connects per id, but
    /// requests all topics both as a producer and as a metrics exporter.
    #[default]
    Other,
}

/// The scope of a Metadata request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetadataScope {
    Brokers,
    AllTopics,
    Topics { may_create: bool },
}

/// The kind of requests seen on a connection. Later variants take precedence over earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    #[default]
    None,
    /// A coordinator, offset or producer id lookup, which any kind of client may send.
    Lookup,
    Admin,
    /// A produce, fetch or group membership request.
    Data,
    /// A request that admin clients send to every broker. The client then sees one broker per node.
    QueriesAllBrokers,
}

/// The role of a client, as inferred from a Metadata request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A producer or consumer.
    Worker,
    /// An admin or monitoring client.
    Observer,
    Unclear,
}

impl Library {
    /// Identifies the library from the software name and version in ApiVersions (KIP-511).
    pub fn of_software(name: &str, version: &str) -> Self {
        // librdkafka's wrappers send both versions: `1.2.3-librdkafka-2.12.0`, or `-rdkafka-`.
        if let Some((_, version)) = version.rsplit_once("rdkafka-") {
            return Self::rdkafka(version);
        }
        match name {
            "apache-kafka-java" => Self::Java,
            "kgo" => Self::Franz {
                lists_by_topics: major_and_minor(version) < Some(FRANZ_SINCE),
            },
            "kafka-python" => Self::KafkaPython,
            "aiokafka" => Self::Aiokafka,
            "thalweg" => Self::Thalweg,
            "thalweg-loadgen" => Self::Loadgen,
            MIRROR_SOFTWARE => Self::Mirror,
            // The .NET and Go clients send librdkafka's version alone.
            "librdkafka" | "confluent-kafka-dotnet" | "confluent-kafka-go" => {
                Self::rdkafka(version)
            }
            "sarama" => Self::Other,
            _ => Self::Unknown,
        }
    }

    /// Identifies the library from its default client id. Needed for aiokafka (up to at least 0.14)
    /// and kafka-python before 2.1, which send no software name.
    pub fn of_client_id(client_id: &str) -> Self {
        match () {
            () if client_id.starts_with("aiokafka-") => Self::Aiokafka,
            () if client_id.starts_with("kafka-python-") => Self::KafkaPython,
            () => Self::Other,
        }
    }

    fn rdkafka(version: &str) -> Self {
        Self::Rdkafka {
            connects_per_id: major_and_minor(version) >= Some(RDKAFKA_SINCE),
        }
    }

    /// Returns whether the library opens a connection per broker id, even if ids share an address.
    pub fn connects_per_id(self) -> bool {
        match self {
            Self::Rdkafka { connects_per_id } => connects_per_id,
            Self::Unknown | Self::Other => false,
            _ => true,
        }
    }

    /// Returns whether the library spreads request types over several connections per broker, so
    /// that no single connection reveals the client's role.
    pub fn splits_connections(self) -> bool {
        matches!(self, Self::Franz { .. })
    }

    /// Returns whether the client id is a default producer or consumer id, or one from Kafka
    /// Streams, whose consumers request metadata like admin clients.
    pub fn is_worker_by_id(self, client_id: &str) -> bool {
        let begins = |affixes: &[&str]| affixes.iter().any(|affix| client_id.starts_with(affix));
        let ends = |affixes: &[&str]| affixes.iter().any(|affix| client_id.ends_with(affix));
        match self {
            Self::Java => begins(&["consumer-", "producer-"]) || ends(&["-consumer", "-producer"]),
            Self::KafkaPython => begins(&["kafka-python-producer-"]),
            Self::Aiokafka => begins(&["aiokafka-producer-"]),
            Self::Loadgen | Self::Mirror => true,
            _ => false,
        }
    }

    /// Infers the client's role from a Metadata request. `activity` is the highest seen on the
    /// connection, and `has_listed` is true if it has already requested all topics or none.
    pub fn role(self, scope: MetadataScope, activity: Activity, has_listed: bool) -> Role {
        match (self, scope) {
            (Self::Java | Self::KafkaPython | Self::Thalweg, scope) => match scope {
                MetadataScope::Topics { may_create: true } => Role::Worker,
                _ => Role::Observer,
            },
            (Self::Franz { .. }, MetadataScope::Topics { .. }) => Role::Worker,
            // The client is about to query every broker.
            (Self::Franz { .. }, MetadataScope::Brokers) => Role::Observer,
            (Self::Franz { lists_by_topics }, MetadataScope::AllTopics) => {
                if lists_by_topics {
                    Role::Observer
                } else {
                    Role::Unclear
                }
            }
            (Self::Rdkafka { .. } | Self::Aiokafka, _) if activity == Activity::Data => {
                Role::Worker
            }
            (Self::Rdkafka { .. }, MetadataScope::Topics { may_create: true }) => Role::Worker,
            // librdkafka lists the brokers on every new connection unless it uses a topic. A client
            // without topics must never see shards: its next connection would look like an admin
            // client's, and its broker list would shrink.
            (Self::Rdkafka { .. }, _) if activity != Activity::None && !has_listed => Role::Worker,
            // aiokafka's admin client requests all topics first.
            (Self::Aiokafka, MetadataScope::Topics { .. }) if !has_listed => Role::Worker,
            (Self::Rdkafka { .. } | Self::Aiokafka, _) => Role::Unclear,
            (Self::Loadgen | Self::Mirror, _) => Role::Worker,
            (Self::Unknown | Self::Other, _) => Role::Unclear,
        }
    }
}

impl MetadataScope {
    /// Classifies a Metadata request. In version 0 an empty list means all topics.
    pub fn of(request: &MetadataRequest, version: i16) -> Self {
        match &request.topics {
            None => Self::AllTopics,
            Some(topics) if topics.is_empty() && version == 0 => Self::AllTopics,
            Some(topics) if topics.is_empty() => Self::Brokers,
            Some(_) => Self::Topics {
                may_create: request.allow_auto_topic_creation,
            },
        }
    }
}

impl Activity {
    pub fn of(api: ApiKey) -> Self {
        match api {
            ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat => Self::Data,
            ApiKey::ListGroups
            | ApiKey::DescribeLogDirs
            | ApiKey::DescribeCluster
            | ApiKey::ListTransactions => Self::QueriesAllBrokers,
            // Members fetch offsets too, after they have joined.
            ApiKey::OffsetFetch
            | ApiKey::OffsetDelete
            | ApiKey::DescribeGroups
            | ApiKey::DeleteGroups
            | ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::DeleteRecords
            | ApiKey::DescribeConfigs
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs => Self::Admin,
            ApiKey::FindCoordinator
            | ApiKey::ListOffsets
            | ApiKey::OffsetForLeaderEpoch
            | ApiKey::InitProducerId => Self::Lookup,
            _ => Self::None,
        }
    }
}

const RDKAFKA_SINCE: (u32, u32) = (2, 10);
const FRANZ_SINCE: (u32, u32) = (1, 20);

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let version = version.trim_start_matches('v');
    let mut numbers = version.split(['.', '-']);
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

#[cfg(test)]
mod tests;
