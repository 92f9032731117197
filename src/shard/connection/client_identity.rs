//! What shards share about a client, to recognise it on its other connections.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use super::client_library::Library;
use thalweg_access::Principal;

/// The key that identifies a client on a connection without ApiVersions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    pub address: IpAddr,
    /// A hash of the principal and the client id, which can be 32 KB long.
    pub client_id: u64,
}

impl ClientIdentity {
    pub fn new(address: IpAddr, principal: &Principal, client_id: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        (principal, client_id).hash(&mut hasher);
        Self {
            address,
            client_id: hasher.finish(),
        }
    }
}

/// An observation about a client, shared with all shards.
#[derive(Clone, Copy, Debug)]
pub struct ClientUpdate {
    pub client: ClientIdentity,
    pub library: Library,
    pub what: Observation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observation {
    Identified,
    SeesShards,
    QueriesAllBrokers,
}
