//! Decides whether a connection sees one broker per node or one per shard.
//!
//! Producers and consumers see shards if their library connects per broker id; all other clients
//! see nodes. Every response on the connection that contains a broker id follows this choice.

use crate::config::layout::Layout;

use super::client_library::{Activity, Library, MetadataScope, Role};

/// A connection's view of the brokers, and the client behaviour that determines it.
#[derive(Debug, Default)]
pub struct View {
    layout: Layout,
    /// The client library, or `None` before the first request.
    library: Option<Library>,
    /// Whether `library` is only a guess from the client id, made before the login.
    is_guessed: bool,
    /// Whether the client id identifies a producer or consumer.
    is_worker_by_id: bool,
    activity: Activity,
    /// Whether the client has requested metadata for all topics or for none.
    has_listed: bool,
    /// Whether the last Metadata response listed shards.
    listed_shards: Option<bool>,
}

/// The client's behaviour on its other connections, from `known_clients`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientHints {
    pub knows_shards: bool,
    pub queries_every_broker: bool,
}

impl View {
    pub fn new(layout: Layout) -> Self {
        Self {
            layout,
            ..Self::default()
        }
    }

    pub fn is_identified(&self) -> bool {
        self.library.is_some()
    }

    /// Sets the client library until the next `identify`. Java starts its SASL login with an
    /// ApiVersions that has no software name, and sends another one afterwards.
    pub fn guess(&mut self, library: Library, client_id: &str) {
        self.identify(library, client_id);
        self.is_guessed = true;
    }

    /// Sets the client library. Only the first call has an effect.
    pub fn identify(&mut self, library: Library, client_id: &str) {
        if std::mem::take(&mut self.is_guessed) || self.library.is_none() {
            self.library = Some(library);
            self.is_worker_by_id = library.is_worker_by_id(client_id);
        }
    }

    pub fn library(&self) -> Library {
        self.library.unwrap_or_default()
    }

    pub fn note(&mut self, activity: Activity) {
        self.activity = self.activity.max(activity);
    }

    /// Decides whether the response to this Metadata request lists shards.
    pub fn decide(&mut self, scope: MetadataScope, hints: ClientHints) -> bool {
        let role = if self.is_worker_by_id {
            Role::Worker
        } else {
            self.library().role(scope, self.activity, self.has_listed)
        };
        self.has_listed |= !matches!(scope, MetadataScope::Topics { .. });
        let queries_all =
            self.activity == Activity::QueriesAllBrokers || hints.queries_every_broker;
        // librdkafka fails its requests to a broker that a later reply lacks.
        let is_rdkafka = matches!(self.library(), Library::Rdkafka { .. });
        let keeps_shards = is_rdkafka && self.listed_shards == Some(true);
        let sees_shards = self.follows_ids()
            && !queries_all
            && match role {
                Role::Worker => true,
                Role::Observer => false,
                Role::Unclear => keeps_shards || hints.knows_shards || self.layout.prefers_shards(),
            };
        self.listed_shards = Some(sees_shards);
        sees_shards
    }

    /// Returns whether responses other than Metadata use shard broker ids. Every client knows the
    /// node's id, which is also shard 0's, so that id is safe before the first Metadata response.
    pub fn sees_shards(&self) -> bool {
        let queries_all = self.activity == Activity::QueriesAllBrokers;
        let is_unclear = || {
            matches!(
                self.library(),
                Library::Other | Library::Unknown | Library::Rdkafka { .. }
            )
        };
        let before = || self.is_worker_by_id || self.layout.prefers_shards() && is_unclear();
        self.follows_ids() && !queries_all && self.listed_shards.unwrap_or_else(before)
    }

    /// Returns whether the client is assumed to open a connection per broker id.
    pub fn follows_ids(&self) -> bool {
        match self.layout {
            Layout::Auto => self.library().connects_per_id(),
            Layout::Core | Layout::Ports => true,
            Layout::Node => false,
        }
    }
}

#[cfg(test)]
mod tests;
