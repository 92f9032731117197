//! Detection of the client libraries that need one of the `workarounds`.

use thalweg_wire::mirror::MIRROR_SOFTWARE;
use thalweg_wire::{ApiKey, ReplyTo};

/// The client library of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Library {
    /// Apache's Java client, with Connect, Streams and Kafka's own tools.
    Java,
    Franz,
    /// A client that uses flexible versions (KIP-482) without having sent ApiVersions. Before 1.21,
    /// franz-go does that on all but the first of its connections to a broker, and
    /// @platformatic/kafka on all but its first.
    SkipsApiVersions,
    /// @platformatic/kafka, for Node.js.
    Platformatic,
    Rdkafka,
    /// An unrecognized software name, possibly librdkafka under an application's name.
    Unknown,
    /// Any other library.
    #[default]
    Other,
}

impl Library {
    /// Identifies the library from the software name and version in ApiVersions (KIP-511).
    pub fn of_software(name: &str, version: &str) -> Self {
        // librdkafka's wrappers send both versions: `1.2.3-librdkafka-2.12.0`, or `-rdkafka-`.
        if version.contains("rdkafka-") {
            return Self::Rdkafka;
        }
        match name {
            "apache-kafka-java" => Self::Java,
            "kgo" => Self::Franz,
            "platformatic-kafka" => Self::Platformatic,
            // The .NET and Go clients send librdkafka's version alone.
            "librdkafka" | "confluent-kafka-dotnet" | "confluent-kafka-go" => Self::Rdkafka,
            "kafka-python" | "aiokafka" | "sarama" => Self::Other,
            "thalweg" | "thalweg-loadgen" | MIRROR_SOFTWARE => Self::Other,
            _ => Self::Unknown,
        }
    }

    /// Identifies the library from a request on a connection that has not sent ApiVersions. Returns
    /// `None` for the requests that may precede it.
    pub fn of_first_request(request: ReplyTo) -> Option<Self> {
        match request.api {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => None,
            _ if request.is_flexible() => Some(Self::SkipsApiVersions),
            _ => Some(Self::Other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_recognized_in_its_wrappers() {
        for (name, version, library) in [
            ("librdkafka", "v2.12.1-3-gabcdef", Library::Rdkafka),
            ("confluent-kafka-go", "2.12.0", Library::Rdkafka),
            (
                "confluent-kafka-python",
                "2.6.1-rdkafka-2.6.1",
                Library::Rdkafka,
            ),
            ("karafka", "v2.5.1-librdkafka-v2.12.0", Library::Rdkafka),
            ("karafka", "2.12.0", Library::Unknown),
            ("kafka-python", "3.0.13", Library::Other),
        ] {
            assert_eq!(Library::of_software(name, version), library, "{name}");
        }
    }
}
