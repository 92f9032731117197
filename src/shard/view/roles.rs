//! What depends on this node's role: see `thalweg_cluster::roles`.

use crate::config::address::Endpoint;
use crate::view::BrokerView;
use thalweg_admin::BrokerConfig;
use thalweg_admin::replicas::{configured_defaults, with_defaults};
use thalweg_cluster::Command;
use thalweg_cluster::roles::{BrokerDefaults, Role, RoleRequest};
use thalweg_cluster::roster::RosterCommand;
use thalweg_peers::Peer;

impl BrokerView<'_> {
    /// Returns the configured role of this node.
    pub fn role(&self) -> Role {
        self.cluster
            .map_or(Role::Combined, |it| it.peers.config().role)
    }

    /// Returns the command that records this node's role.
    pub fn role_command(&self) -> Command {
        let request = RoleRequest {
            role: self.role(),
            defaults: configured_defaults(&self.config.broker),
            joins_from: None,
        };
        Command::Roster(self.config.node, RosterCommand::SetRole(request))
    }

    /// Returns the static config that a separate controller enforces, if its brokers change that.
    pub fn config_of_brokers(&self) -> Option<BrokerConfig> {
        let metadata = self
            .cluster_metadata()
            .filter(|_| self.role() == Role::Controller)?;
        let defaults = metadata.broker_defaults();
        let applies = defaults != BrokerDefaults::default();
        applies.then(|| with_defaults(&self.config.broker, defaults))
    }

    /// Returns the broker ids and peer addresses of the separate controllers.
    pub fn controllers(&self) -> Vec<(i32, Endpoint)> {
        let Some(metadata) = self.cluster_metadata() else {
            return Vec::new();
        };
        let nodes = metadata.roster().controllers.iter();
        let peers = nodes.filter_map(|node| Peer::at(*node, &metadata.member(*node)?.peer));
        let endpoint = |it: Peer| (it.node.broker_id(), Endpoint::new(&it.host, it.port));
        peers.map(endpoint).collect()
    }
}
