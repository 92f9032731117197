//! Cluster features (KIP-584), from which clients learn which protocols the brokers support.
//!
//! A feature is advertised once all its levels are implemented. Its level is cluster-wide, and is
//! stored as the broker configuration of a reserved node id, so that every Thalweg version can
//! persist it.

use crate::view::BrokerView;
use thalweg_base::NodeId;
use thalweg_cluster::{BrokerScope, Metadata, MetadataVersion};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::ApiVersionsResponse;
use thalweg_wire::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};

/// The reserved configuration scope that stores the feature levels.
pub(super) const FEATURES: BrokerScope = BrokerScope::Node(NodeId(u16::MAX));

/// The first ApiVersions version in which a feature's minimum level may be 0. Older Java clients
/// disconnect when they see one (KIP-1022).
const LEVEL_0_SINCE: i16 = 4;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
    /// Whether the feature may be set below its highest level.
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

/// The feature from which consoles infer the Kafka version: 7 is 3.3, and 33 is 4.4.
const METADATA: Feature = Feature {
    name: "metadata.version",
    min: 7,
    max: 33,
    may_change: false,
};

/// Returns every advertised feature with its finalized level.
pub(super) fn features(view: &BrokerView<'_>) -> [(&'static Feature, i16); 5] {
    let image = view.metadata.image();
    let transactions = image.map_or(0, |it| transaction_version(it, view.cluster.is_some()));
    [
        (&METADATA, METADATA.max),
        (&TRANSACTIONS, transactions),
        (&GROUPS, GROUPS.max),
        (&SHARES, SHARES.max),
        (&STREAMS, STREAMS.max),
    ]
}

pub(super) fn announce_features(
    view: &BrokerView<'_>,
    response: &mut ApiVersionsResponse,
    version: i16,
) {
    let name = |feature: &Feature| StrBytes::from_static_str(feature.name);
    for (feature, level) in features(view) {
        if feature.min > 0 || version >= LEVEL_0_SINCE {
            let supported = SupportedFeatureKey::default()
                .with_name(name(feature))
                .with_min_version(feature.min)
                .with_max_version(feature.max);
            response.supported_features.push(supported);
        }
        // Level 0 means disabled, and is not listed as finalized.
        if level > 0 {
            let finalized = FinalizedFeatureKey::default()
                .with_name(name(feature))
                .with_min_version_level(level)
                .with_max_version_level(level);
            response.finalized_features.push(finalized);
        }
    }
    // Clients keep the response with the highest epoch.
    let metadata = view.metadata.image();
    response.finalized_features_epoch = metadata.map_or(-1, |metadata| metadata.version() as i64);
}

/// Returns the effective `transaction.version`. It stays below the highest level while the cluster
/// has an older node, which would reject the requests of that level.
fn transaction_version(metadata: &Metadata, is_multi_node: bool) -> i16 {
    let set = metadata.broker_overrides(FEATURES).get(TRANSACTIONS.name);
    let level = set.and_then(|level| level.parse().ok());
    let level = level.unwrap_or(TRANSACTIONS.max);
    if is_multi_node && !metadata.supports(MetadataVersion::EpochBump) {
        level.min(TRANSACTIONS.max - 1)
    } else {
        level
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use thalweg_base::ShardId;
    use thalweg_cluster::{Command, Findings, NodeState, Registration};

    #[test]
    fn transaction_version_2_is_advertised_once_all_nodes_support_it() {
        let mut metadata = Metadata::default();
        let mut enroll = |node, level| {
            let node = NodeId(node);
            let shards = vec![ShardId(0)];
            let _ = metadata.apply(&Command::RegisterNode { node, shards });
            let facts = Arc::new(Registration {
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
                cleanup_defaults: None,
                remembered_defaults: None,
                cleanup_resumes_at: None,
            });
            let found = Findings::default();
            let enrolled = metadata.apply(&Command::EnrollNode { node, facts, found });
            enrolled.expect("the registration changes the metadata");
            transaction_version(&metadata, true)
        };

        assert_eq!(enroll(1, MetadataVersion::LATEST.level()), 2);
        assert_eq!(enroll(2, MetadataVersion::EpochBump.level() - 1), 1);
        assert_eq!(enroll(3, MetadataVersion::LATEST.level()), 1);
        assert_eq!(enroll(2, MetadataVersion::LATEST.level()), 2);
    }
}
