//! Client libraries: which of them keep a connection per broker id, and what their Metadata
//! requests tell about a client.
//!
//! Who produces and consumes is shown a broker per shard, so that each connection can be served by
//! the core that owns its partitions. Who asks every broker for its groups or log directories must
//! be shown one, or counts everything once per shard. No request says which of the two a client is,
//! but the libraries ask for metadata in different ways. `tests/clients` verifies this with them.

use crate::wire::ApiKey;
use crate::wire::messages::MetadataRequest;

/// A library whose clients are told apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Library {
    /// Apache's Java client, with Connect, Streams and Kafka's own tools.
    Java,
    Franz {
        /// Before 1.20 it asks for all topics when it only needs the brokers.
        lists_by_topics: bool,
    },
    Rdkafka {
        /// From 2.10 on it identifies brokers by id; before by host and port.
        connects_per_id: bool,
    },
    KafkaPython,
    Aiokafka,
    /// Our command line.
    Thalweg,
    /// Our load generator, which only produces and consumes.
    Loadgen,
    /// It sends a software name that is not known here. It may be librdkafka under an application's
    /// name.
    Unknown,
    /// Any other. kafkajs and brod connect per host and port. Sarama connects per id, but asks for
    /// all topics whether it is a producer or an exporter of metrics.
    #[default]
    Other,
}

/// What a Metadata request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Brokers,
    AllTopics,
    Topics { may_create: bool },
}

/// What a client has done on one connection. A later deed tells more than an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deed {
    #[default]
    None,
    /// It looks up a coordinator, an offset or a producer id, as clients of all kinds do.
    LooksUp,
    Administers,
    /// It produces, fetches, or is a member of a group.
    Works,
    /// It has asked what is asked of every broker: it is told of one from now on.
    AsksEveryBroker,
}

/// What a Metadata request tells about a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It produces or consumes.
    Worker,
    /// It administers or observes.
    Observer,
    Unclear,
}

impl Library {
    /// By the software name and version in ApiVersions (KIP-511).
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
            // The .NET and Go clients send librdkafka's version alone.
            "librdkafka" | "confluent-kafka-dotnet" | "confluent-kafka-go" => {
                Self::rdkafka(version)
            }
            "sarama" => Self::Other,
            _ => Self::Unknown,
        }
    }

    /// By the default client id, if there is no software name: aiokafka (up to 0.14 at least), and
    /// kafka-python before 2.1.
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

    /// Whether it opens one connection per broker id, even if ids share host and port.
    pub fn connects_per_id(self) -> bool {
        match self {
            Self::Rdkafka { connects_per_id } => connects_per_id,
            Self::Unknown | Self::Other => false,
            _ => true,
        }
    }

    /// Whether it sends different requests on different connections to the same broker id, so that
    /// none shows all that its client does.
    pub fn shows_itself_in_parts(self) -> bool {
        matches!(self, Self::Franz { .. })
    }

    /// Whether the client id shows a producer or consumer: by default, or as Streams makes them,
    /// whose consumers name topics as administrators do.
    pub fn is_worker_by_id(self, client_id: &str) -> bool {
        let begins = |words: &[&str]| words.iter().any(|word| client_id.starts_with(word));
        let ends = |words: &[&str]| words.iter().any(|word| client_id.ends_with(word));
        match self {
            Self::Java => begins(&["consumer-", "producer-"]) || ends(&["-consumer", "-producer"]),
            Self::KafkaPython => begins(&["kafka-python-producer-"]),
            Self::Aiokafka => begins(&["aiokafka-producer-"]),
            Self::Loadgen => true,
            _ => false,
        }
    }

    /// What a Metadata request tells. `deed`: the most telling of the connection. `has_listed`: it
    /// has asked for all topics or none before.
    pub fn role(self, subject: Subject, deed: Deed, has_listed: bool) -> Role {
        match (self, subject) {
            (Self::Java | Self::KafkaPython | Self::Thalweg, subject) => match subject {
                Subject::Topics { may_create: true } => Role::Worker,
                _ => Role::Observer,
            },
            (Self::Franz { .. }, Subject::Topics { .. }) => Role::Worker,
            // It asks every broker next.
            (Self::Franz { .. }, Subject::Brokers) => Role::Observer,
            (Self::Franz { lists_by_topics }, Subject::AllTopics) => match lists_by_topics {
                true => Role::Observer,
                false => Role::Unclear,
            },
            (Self::Rdkafka { .. } | Self::Aiokafka, _) if deed == Deed::Works => Role::Worker,
            (Self::Rdkafka { .. }, Subject::Topics { may_create: true }) => Role::Worker,
            // It asks for the brokers on every new connection, unless it reads or writes a topic.
            // A client without topics must not see the shards on any connection: the next one could
            // not be told from an administrator's, and its list of brokers would shrink.
            (Self::Rdkafka { .. }, _) if deed != Deed::None && !has_listed => Role::Worker,
            // Its administrators ask for all topics first.
            (Self::Aiokafka, Subject::Topics { .. }) if !has_listed => Role::Worker,
            (Self::Rdkafka { .. } | Self::Aiokafka, _) => Role::Unclear,
            (Self::Loadgen, _) => Role::Worker,
            (Self::Unknown | Self::Other, _) => Role::Unclear,
        }
    }
}

impl Subject {
    /// In version 0 an empty list means all topics.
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

impl Deed {
    pub fn of(api: ApiKey) -> Self {
        match api {
            ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::Heartbeat
            | ApiKey::ConsumerGroupHeartbeat => Self::Works,
            ApiKey::ListGroups
            | ApiKey::DescribeLogDirs
            | ApiKey::DescribeCluster
            | ApiKey::ListTransactions => Self::AsksEveryBroker,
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
            | ApiKey::IncrementalAlterConfigs => Self::Administers,
            ApiKey::FindCoordinator
            | ApiKey::ListOffsets
            | ApiKey::OffsetForLeaderEpoch
            | ApiKey::InitProducerId => Self::LooksUp,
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
#[path = "client_library_tests.rs"]
mod tests;
