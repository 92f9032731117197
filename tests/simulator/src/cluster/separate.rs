//! Starts separate controllers and brokers, and checks their roles.

use super::Cluster;
use super::elastic::Joiner;
use super::scripted::TOPIC;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::roles::Role;
use thalweg_shard::JoinProgress;
use thalweg_wire::messages::*;

/// The configured id of every cluster with separate controllers.
pub const CLUSTER_ID: &str = "separate";

impl Cluster {
    /// Makes the first nodes separate controllers, and all others separate brokers.
    pub fn separate_first(&mut self, controllers: usize) {
        (self.listed, self.deployment.controllers) = (controllers, controllers);
    }

    pub fn role_of(&self, node: usize) -> Role {
        match self.deployment.controllers {
            0 => Role::Combined,
            controllers if node < controllers => Role::Controller,
            _ => Role::Broker,
        }
    }

    /// Asks the controllers in turn until a broker has its id.
    pub fn admit_broker(&mut self, node: usize) {
        let (mut joiner, mut turn) = (Joiner::new(self, node, Some(node)), 0);
        self.until("the broker is admitted", |cluster| {
            turn += 1;
            let progress = joiner.poll(cluster, turn % cluster.deployment.controllers);
            progress == Some(JoinProgress::Admitted(NodeId(node as u16)))
        });
    }

    /// Returns a violation of the roles in any node's quorum or metadata.
    pub fn role_violation(&mut self) -> Option<String> {
        let controllers = Some(self.deployment.controllers).filter(|it| *it > 0)?;
        let is_controller = |node: &NodeId| usize::from(node.0) < controllers;
        (0..self.nodes).find_map(|node| {
            let quorum = self.quorum_of(node)?;
            let voter = quorum.voters().all().find(|it| !is_controller(it));
            let mut replicas = quorum.metadata().sets().flat_map(|set| &set.nodes);
            let replica = replicas.find(|it| is_controller(it));
            let is_wrong = voter.is_some() || replica.is_some();
            is_wrong.then(|| format!("node {node}: voter {voter:?}, replica {replica:?}"))
        })
    }

    pub fn start_broker(&mut self) {
        let node = self.nodes;
        self.admit_broker(node);
        self.nodes += 1;
        self.boot(node);
        self.until("the broker serves", |cluster| {
            assert_eq!(cluster.role_violation(), None);
            let request = MetadataRequest::default();
            (cluster.call_within(Span::millis(50), node, &request, 12)).is_some()
        });
    }

    pub fn produce_to_leader(&mut self, value: &str) {
        self.until("a record is acknowledged", |cluster| {
            (0..cluster.nodes).any(|node| {
                cluster.leader(node, TOPIC, 0) == Some(node)
                    && cluster.produce_within(Span::seconds(2), node, value) == Some(0)
            })
        });
    }

    /// Returns the replication factor and the min ISR of a topic's first partition.
    pub fn replication_of(&mut self, at: usize, topic: &str) -> Option<(usize, u16)> {
        let known = self.metadata(at)?;
        let set = known.set(known.partition(topic, 0)?.set?)?;
        Some((set.nodes.len(), set.min_isr()))
    }
}
