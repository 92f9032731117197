//! Configured peers that are unreachable, as reported by the log, the CLI and `/readyz`.

use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A Thalweg tagged field that lists missing nodes; other clients skip it. In ApiVersions it means
/// that the node is not serving yet. In DescribeCluster it lists nodes that never registered.
pub const AWAITED_TAG: i32 = 10_001;
/// The client software name that the `thalweg` CLI sends in ApiVersions.
pub const OWN_SOFTWARE: &str = "thalweg";

/// A configured peer that is unreachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    pub node: u16,
    /// The node's peer address, as `HOST:PORT`.
    pub address: String,
    /// The time of the last contact, or else the start of the wait, in Unix milliseconds.
    pub since_ms: i64,
}

impl Awaited {
    pub fn encode(all: &[Self]) -> Bytes {
        serde_json::to_vec(all).unwrap_or_default().into()
    }

    /// Decodes a list of missing nodes. Returns `None` for another version's incompatible format.
    pub fn decode(bytes: &[u8]) -> Option<Vec<Self>> {
        serde_json::from_slice(bytes).ok()
    }

    /// Formats the missing nodes as a human-readable list.
    pub fn list(all: &[Self]) -> String {
        let all: Vec<String> = all.iter().map(Self::to_string).collect();
        all.join(" and ")
    }
}

impl std::fmt::Display for Awaited {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node {} at {}", self.node, self.address)?;
        match Timestamp::from_millisecond(self.since_ms) {
            // Second precision is enough to find the event in a log.
            Ok(since) => write!(f, " (missing since {since:.0})"),
            Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_nodes_round_trip_and_format_readably() {
        let missing = vec![Awaited {
            node: 2,
            address: "b:9192".to_owned(),
            since_ms: 1_797_940_260_999,
        }];

        assert_eq!(
            Awaited::decode(&Awaited::encode(&missing)),
            Some(missing.clone())
        );
        assert_eq!(Awaited::decode(b"else"), None);
        let expected = "node 2 at b:9192 (missing since 2026-12-22T11:51:00Z)";
        assert_eq!(Awaited::list(&missing), expected);
    }
}
