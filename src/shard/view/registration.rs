//! What this node registers about itself in the cluster's metadata.

use std::sync::Arc;

use crate::view::BrokerView;
use thalweg_admin::InForce;
use thalweg_cluster::{
    Command, Findings, ListenerAddress, MetadataVersion, NodeState, Registration,
};
use thalweg_peers::{ClusterConfig, Peer};

impl BrokerView<'_> {
    /// Returns the command that registers this incarnation, or `None` on a standalone node.
    pub fn registration(&self) -> Option<Command> {
        let cluster = self.cluster?;
        let config = cluster.peers.config();
        let peer = config.peer(self.config.node);
        let (offline_shards, free_space) = cluster.storage.report();
        let broker = InForce::fixed(&self.config.broker);
        let defaults = (self.metadata.topic_configs).to_register(broker, self.config.node);
        let facts = Arc::new(Registration {
            process: config.process,
            state: NodeState::Live,
            listeners: self.registered_listeners(config),
            peer: peer.map_or_else(String::new, Peer::address),
            journals: config.journals.clone(),
            troubled: offline_shards,
            room: free_space,
            level: config.level,
            rack: self.config.rack().map(str::to_owned),
            directories: self.registered_directories(),
            relaxes_by_default: self.metadata.topic_configs.relax_by_default(),
            cleanup_defaults: Some(defaults.values),
            remembered_defaults: defaults.remembered,
            cleanup_resumes_at: self.metadata.history.cleanup_resumes_at,
        });
        Some(Command::EnrollNode {
            node: self.config.node,
            facts,
            found: Findings::default(),
        })
    }

    /// Returns whether this incarnation is live, and the metadata lacks its current offline shards,
    /// free space, listeners or defaults.
    pub fn is_registration_outdated(&self) -> bool {
        let image = self.metadata.image();
        let member = image.and_then(|it| it.member(self.config.node));
        let (Some(cluster), Some(member)) = (self.cluster, member) else {
            return false;
        };
        let (offline_shards, free_space) = cluster.storage.report();
        // Registrations that were stored below this version do not list remembered defaults.
        let lists_remembered = image.is_some_and(|it| {
            it.supports(MetadataVersion::FaultModel) && !it.has_older_disagreement(self.config.node)
        });
        let is_current = (&member.troubled, member.room) == (&offline_shards, free_space)
            && member.listeners == self.registered_listeners(cluster.peers.config())
            && member.directories == self.registered_directories()
            && member.remembered_defaults.is_some() == lists_remembered
            && member.cleanup_resumes_at == self.metadata.history.cleanup_resumes_at
            && member.relaxes_by_default == self.metadata.topic_configs.relax_by_default();
        // A fenced node reports when it rejoins, and a stopping node leads nothing.
        !is_current && cluster.local_state(image) == Some(NodeState::Live)
    }

    /// Returns `Registration::directories`, which stays empty until all nodes are at 0.7. An older
    /// node would drop the field from its copy of the metadata.
    fn registered_directories(&self) -> Vec<u16> {
        let image = self.metadata.image();
        match image.is_some_and(|it| it.has_node_below(MetadataVersion::Release0_7)) {
            true => Vec::new(),
            false => self.config.directory_numbers(),
        }
    }

    /// Returns the current listeners to register. All but the first can change at runtime.
    fn registered_listeners(&self, config: &ClusterConfig) -> Vec<ListenerAddress> {
        let peer = config.peer(self.config.node);
        let host = peer.map_or("", |peer| &peer.host);
        let first = config.listeners.first();
        let all = self.clients.listeners.addresses.listeners.iter();
        let others = all.filter(|it| first.is_none_or(|first| first.name != it.name));
        let others = others.map(|it| it.registration(host));
        first.cloned().into_iter().chain(others).collect()
    }
}
