//! Asks a running broker what it is.

use std::net::SocketAddr;
use std::time::Duration;

use thalweg_client::{ConnectionConfig, Connector};
use thalweg_wire::awaited::OWN_SOFTWARE;
use thalweg_wire::codes::{BROKER_IDS_OF_NODES, RELEASE_TAG};
use thalweg_wire::messages::ApiVersionsResponse;

/// Thalweg tells only its own commands what it is.
const CONFIG: ConnectionConfig = ConnectionConfig {
    client_id: "loadgen",
    software: OWN_SOFTWARE,
    connect_timeout: Duration::from_secs(5),
    timeout: Duration::from_secs(5),
};

#[derive(Debug, Default)]
pub struct Identity {
    pub is_thalweg: bool,
    /// The product and its version, as far as the protocol shows them.
    pub version: Option<String>,
}

impl Identity {
    /// Returns an unknown identity if the broker does not respond. The run then says why.
    pub fn of(address: SocketAddr, connector: &Connector) -> Self {
        let connection = connector.open(address, CONFIG);
        connection.map_or_else(|_| Self::default(), |it| Self::from(it.versions()))
    }
}

impl From<&ApiVersionsResponse> for Identity {
    fn from(response: &ApiVersionsResponse) -> Self {
        let tags = &response.unknown_tagged_fields;
        let is_thalweg = tags.contains_key(&BROKER_IDS_OF_NODES);
        let version = if is_thalweg {
            let release = tags.get(&RELEASE_TAG).map(|it| String::from_utf8_lossy(it));
            release.map(|it| format!("Thalweg {}", it.escape_debug()))
        } else {
            // Kafka's protocol has no release number, but each release raises this feature.
            let mut features = response.supported_features.iter();
            let metadata = features.find(|it| it.name.as_str() == "metadata.version");
            metadata.map(|it| format!("a broker of Kafka's metadata.version {}", it.max_version))
        };
        Self {
            is_thalweg,
            version,
        }
    }
}
