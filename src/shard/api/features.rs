//! Cluster features (KIP-584), from which clients learn which protocols the brokers support.
//!
//! A feature is advertised once all its levels are implemented. Its level is cluster-wide, and is
//! stored as the broker configuration of a reserved node id, so that every Thalweg version can
//! persist it.

use crate::view::BrokerView;
use thalweg_base::NodeId;
use thalweg_cluster::{BrokerScope, Metadata};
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
    let transactions = image.map_or(0, transaction_version);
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

/// Returns the effective `transaction.version`.
fn transaction_version(metadata: &Metadata) -> i16 {
    let set = metadata.broker_overrides(FEATURES).get(TRANSACTIONS.name);
    let level = set.and_then(|level| level.parse().ok());
    level.unwrap_or(TRANSACTIONS.max)
}
