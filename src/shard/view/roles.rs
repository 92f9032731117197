//! What depends on this node's role: see `thalweg_cluster::roles`.

use crate::config::address::Endpoint;
use crate::config::cluster::Peer;
use crate::view::BrokerView;
use thalweg_admin::BrokerConfig;
use thalweg_admin::replicas::{configured_defaults, with_defaults};
use thalweg_base::is_planted;
use thalweg_cluster::Command;
use thalweg_cluster::roles::{BrokerDefaults, Role, RoleRequest};
use thalweg_cluster::roster::RosterCommand;

impl BrokerView<'_> {
    /// Returns the configured role of this node.
    pub fn role(&self) -> Role {
        self.nodes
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
        let known = self.cluster().filter(|_| self.role() == Role::Controller)?;
        let defaults = known.broker_defaults();
        let applies = defaults != BrokerDefaults::default();
        (applies && !is_planted("the controller's minimum applies"))
            .then(|| with_defaults(&self.config.broker, defaults))
    }

    /// Returns the broker ids and peer addresses of the separate controllers.
    pub fn controllers(&self) -> Vec<(i32, Endpoint)> {
        let Some(known) = self.cluster() else {
            return Vec::new();
        };
        let nodes = known.roster().controllers.iter();
        let peers = nodes.filter_map(|node| Peer::at(*node, &known.member(*node)?.peer));
        let endpoint = |it: Peer| (it.node.broker_id(), Endpoint::new(&it.host, it.port));
        peers.map(endpoint).collect()
    }
}
