//! Workarounds for the behaviour of particular client libraries when a leader changes.
//!
//! Knows: which client library needs what, and the state of the other nodes.
//! Must not know: how requests are decoded or answered.
//! May use: `config`, `connection`, `message`, `view`, `machine`. Used by: `clients`, `api`.
//!
//! `Workaround` lists all of them and says which libraries get each. `client.workarounds.enable`
//! switches them off. `disconnect` and `apply` describe the symptoms in librdkafka.

mod apply;
pub mod disconnect;

use super::connection::client_library::Library;

/// A deviation from Kafka's behaviour that only some client libraries need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workaround {
    /// The client's connection is closed so that it sends a Metadata request; see `disconnect`.
    Disconnect,
    /// A Metadata response waits until the leaders are confirmed, and the client learns that a
    /// leader is gone before it learns the next one; see `apply`.
    DelayLeaders,
    /// A node that is cut off from a working quorum omits itself from Metadata, since it cannot
    /// learn that it is fenced. The Java client would otherwise keep querying it over the open
    /// connection.
    OmitItselfIfLeftOut,
    /// An idle connection is closed by a reset. franz-go reads only while it waits for a response,
    /// so it would write its next request to a closed connection, lose it and pause for 250 ms.
    /// After a reset the write fails, and it reconnects at once.
    ResetOnClose,
    /// A node that shuts down keeps answering a producer with leader hints for some seconds.
    /// franz-go follows a hint for that partition only, and does not refresh its metadata before
    /// `MetadataMinAge` has passed, even if the leader refuses connections. The writes to a quiet
    /// partition would wait that long, or time out.
    RedirectLonger,
    /// A consumer that repeats a refused fetch without leader epochs gets no second error from a
    /// node that cannot serve it, but the leader as its preferred read replica. For that, a node
    /// that shuts down stays listed, and waits for the repetition.
    ///
    /// If the partitions of a fetch have moved to different nodes, @platformatic/kafka 2.12 repeats
    /// the whole fetch at their former leader after a second. It splits the fetch only after a
    /// success, and ends the consumer after three errors, or if that broker is no longer listed.
    RedirectRepeatedFetch,
    /// The retry of a batch that is older than the remembered ones gets DUPLICATE_SEQUENCE_NUMBER,
    /// which Java takes for success. After OUT_OF_ORDER_SEQUENCE_NUMBER it would retry the batch
    /// until it expires. A client that reuses sequences would lose records by this answer.
    ConfirmOldRetry,
}

impl Workaround {
    pub fn is_needed_by(self, library: Library) -> bool {
        // An application may replace librdkafka's software name with its own.
        let may_be_rdkafka = matches!(library, Library::Rdkafka | Library::Unknown);
        match self {
            Self::Disconnect | Self::DelayLeaders => may_be_rdkafka,
            Self::OmitItselfIfLeftOut => !may_be_rdkafka,
            Self::ResetOnClose | Self::RedirectLonger => {
                matches!(library, Library::Franz | Library::SkipsApiVersions)
            }
            Self::RedirectRepeatedFetch => {
                matches!(library, Library::Platformatic | Library::SkipsApiVersions)
            }
            Self::ConfirmOldRetry => library == Library::Java,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn librdkafka_is_disconnected_under_any_name_and_other_known_libraries_are_not() {
        let is_disconnected =
            |name| Workaround::Disconnect.is_needed_by(Library::of_software(name, "2.12.0"));

        for name in ["librdkafka", "confluent-kafka-go", "ClickHouse", "billing"] {
            assert!(is_disconnected(name), "{name}");
        }
        for name in ["apache-kafka-java", "kgo", "sarama", "kafka-python"] {
            assert!(!is_disconnected(name), "{name}");
        }
    }
}
