//! Decides which brokers a connection is told about: the node alone, or each shard as a broker of
//! its own.
//!
//! Producers and consumers see the shards if their library keeps a connection per broker id;
//! everybody else sees the node. All replies on a connection that name a broker id follow this.

use crate::shard::config::layout::Layout;

use super::client_library::{Deed, Library, Role, Subject};

/// What one connection was told, and what its client has shown of itself.
#[derive(Debug)]
pub struct View {
    layout: Layout,
    /// None until its first request.
    library: Option<Library>,
    /// Its client id is a producer's or consumer's.
    is_worker_by_id: bool,
    deed: Deed,
    /// It has asked for all topics or none.
    has_listed: bool,
    /// Whether its last Metadata reply had the shards.
    told_shards: Option<bool>,
}

/// What the client has done on other connections, where that is known (`known_clients`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Elsewhere {
    pub is_told_shards: bool,
    pub asks_every_broker: bool,
}

impl View {
    pub fn new(layout: Layout) -> Self {
        Self {
            layout,
            library: None,
            is_worker_by_id: false,
            deed: Deed::None,
            has_listed: false,
            told_shards: None,
        }
    }

    pub fn is_identified(&self) -> bool {
        self.library.is_some()
    }

    /// Only the first request says whose connection this is.
    pub fn identify(&mut self, library: Library, client_id: &str) {
        if self.library.is_none() {
            self.library = Some(library);
            self.is_worker_by_id = library.is_worker_by_id(client_id);
        }
    }

    pub fn library(&self) -> Library {
        self.library.unwrap_or_default()
    }

    pub fn note(&mut self, deed: Deed) {
        self.deed = self.deed.max(deed);
    }

    /// Whether the reply to this Metadata request has the shards.
    pub fn decide(&mut self, subject: Subject, elsewhere: Elsewhere) -> bool {
        let role = match self.is_worker_by_id {
            true => Role::Worker,
            false => self.library().role(subject, self.deed, self.has_listed),
        };
        self.has_listed |= !matches!(subject, Subject::Topics { .. });
        let asks = self.deed == Deed::AsksEveryBroker || elsewhere.asks_every_broker;
        // librdkafka fails its requests to a broker that a later reply lacks.
        let is_rdkafka = matches!(self.library(), Library::Rdkafka { .. });
        let keeps_shards = is_rdkafka && self.told_shards == Some(true);
        let sees_shards = self.follows_ids()
            && !asks
            && match role {
                Role::Worker => true,
                Role::Observer => false,
                Role::Unclear => {
                    keeps_shards || elsewhere.is_told_shards || self.layout.prefers_shards()
                }
            };
        self.told_shards = Some(sees_shards);
        sees_shards
    }

    /// Whether other replies name shards. The node's id, which is also that of shard 0, is known to
    /// every client, so it is right before there was a Metadata reply.
    pub fn sees_shards(&self) -> bool {
        let asks = self.deed == Deed::AsksEveryBroker;
        let is_unclear = || {
            matches!(
                self.library(),
                Library::Other | Library::Unknown | Library::Rdkafka { .. }
            )
        };
        let before = || self.is_worker_by_id || self.layout.prefers_shards() && is_unclear();
        self.follows_ids() && !asks && self.told_shards.unwrap_or_else(before)
    }

    /// Whether its client has a connection for each broker id that it's told of.
    pub fn follows_ids(&self) -> bool {
        match self.layout {
            Layout::Auto => self.library().connects_per_id(),
            Layout::Core | Layout::Ports => true,
            Layout::Node => false,
        }
    }
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
