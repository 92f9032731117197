//! The cluster's features (KIP-584): how clients learn which of two protocols the brokers speak.
//!
//! A feature is announced when the protocols of all its levels work. Its level holds for the whole
//! cluster, and is kept in the metadata where broker configurations are, under a node that there
//! is none of: so every version of ours can keep it.

use crate::base::NodeId;
use crate::cluster::{BrokerScope, Metadata, RENEWING_LEVEL};
use crate::shard::machine::Shard;
use crate::wire::StrBytes;
use crate::wire::messages::ApiVersionsResponse;
use crate::wire::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};

/// Where the levels are kept.
pub(super) const FEATURES: BrokerScope = BrokerScope::Node(NodeId(u16::MAX));

/// From this version on of ApiVersions a feature may begin at level 0: older Java clients end the
/// connection when they hear of such (KIP-1022).
const LEVEL_0_SINCE: i16 = 4;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
    /// Whether it may be set to another level than the highest.
    pub may_change: bool,
}

const TRANSACTIONS: Feature = Feature {
    name: "transaction.version",
    min: 0,
    max: 2,
    may_change: true,
};

const GROUPS: Feature = Feature {
    name: "group.version",
    min: 0,
    max: 1,
    may_change: false,
};

const SHARES: Feature = Feature {
    name: "share.version",
    min: 0,
    max: 2,
    may_change: false,
};

const STREAMS: Feature = Feature {
    name: "streams.version",
    min: 0,
    max: 1,
    may_change: false,
};

/// Consoles tell by it which version of Kafka they see. 7 is that of 3.3, 33 that of 4.4.
const METADATA: Feature = Feature {
    name: "metadata.version",
    min: 7,
    max: 33,
    may_change: false,
};

impl Shard {
    /// Every feature that is announced, with its level.
    pub(super) fn features(&self) -> [(&'static Feature, i16); 5] {
        [
            (&METADATA, METADATA.max),
            (&TRANSACTIONS, self.transaction_version()),
            (&GROUPS, GROUPS.max),
            (&SHARES, SHARES.max),
            (&STREAMS, STREAMS.max),
        ]
    }

    fn transaction_version(&self) -> i16 {
        let known = self.metadata.known();
        known.map_or(0, |known| transaction_version(known, self.nodes.is_some()))
    }

    pub(super) fn announce_features(&self, response: &mut ApiVersionsResponse, version: i16) {
        let name = |feature: &Feature| StrBytes::from_static_str(feature.name);
        for (feature, level) in self.features() {
            if feature.min > 0 || version >= LEVEL_0_SINCE {
                let supported = SupportedFeatureKey::default()
                    .with_name(name(feature))
                    .with_min_version(feature.min)
                    .with_max_version(feature.max);
                response.supported_features.push(supported);
            }
            // Level 0 is what a cluster has that never heard of the feature.
            if level > 0 {
                let finalized = FinalizedFeatureKey::default()
                    .with_name(name(feature))
                    .with_min_version_level(level)
                    .with_max_version_level(level);
                response.finalized_features.push(finalized);
            }
        }
        // Clients believe the newest answer of all brokers.
        let known = self.metadata.known();
        response.finalized_features_epoch = known.map_or(-1, |known| known.version() as i64);
    }
}

/// While a node of an older version is there, the partitions that it leads would refuse what
/// clients send at the highest level.
fn transaction_version(known: &Metadata, is_one_of_several: bool) -> i16 {
    let set = known.broker_overrides(FEATURES).get(TRANSACTIONS.name);
    let level = set.and_then(|level| level.parse().ok());
    let level = level.unwrap_or(TRANSACTIONS.max);
    match is_one_of_several && known.level() < RENEWING_LEVEL {
        true => level.min(TRANSACTIONS.max - 1),
        false => level,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::ShardId;
    use crate::cluster::{Command, Findings, LEVEL, NodeFacts, NodeState};

    #[test]
    fn transactions_that_renew_their_producers_are_announced_once_all_nodes_know_them() {
        let mut known = Metadata::default();
        let mut enroll = |node, level| {
            let node = NodeId(node);
            let shards = vec![ShardId(0)];
            let _ = known.apply(&Command::RegisterNode { node, shards });
            let facts = Arc::new(NodeFacts {
                process: u64::from(node.0),
                state: NodeState::Live,
                listeners: Vec::new(),
                peer: String::new(),
                journals: vec![1],
                troubled: Vec::new(),
                room: None,
                level,
                rack: None,
                relaxes_by_default: false,
            });
            let found = Findings::default();
            let enrolled = known.apply(&Command::EnrollNode { node, facts, found });
            enrolled.expect("it says something new");
            transaction_version(&known, true)
        };

        assert_eq!(enroll(1, LEVEL), 2);
        assert_eq!(enroll(2, RENEWING_LEVEL - 1), 1);
        assert_eq!(enroll(3, LEVEL), 1);
        assert_eq!(enroll(2, LEVEL), 2);
    }
}
