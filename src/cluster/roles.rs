//! Separate controllers and brokers, as Kafka's `process.roles` describes them.
//!
//! A role is part of the roster. It is committed before the node's shards are registered, and
//! together with the id of a joining node. So a controller never gets a replica, and a broker never
//! gets a vote.

use serde::{Deserialize, Serialize};

use super::decide::Refusal;
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use super::roster::Roster;
use thalweg_base::NodeId;

pub use thalweg_base::roles::Role;

/// The static configs of a broker that the controller enforces. A separate controller's own
/// configuration usually lacks them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerDefaults {
    /// `min.insync.replicas`, if it is configured.
    pub min_isr: Option<u16>,
    /// `offsets.topic.replication.factor`, if it is configured.
    pub internal_factor: Option<u16>,
}

/// A request to record a node's role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleRequest {
    pub role: Role,
    pub defaults: BrokerDefaults,
    /// The peer address of a joining node, for which its id is reserved too. It replaces an earlier
    /// one, because a container may get another address when it is restarted.
    pub joins_from: Option<String>,
}

impl Roster {
    pub fn role(&self, node: NodeId) -> Role {
        if self.controllers.contains(&node) {
            Role::Controller
        } else if self.brokers.contains_key(&node) {
            Role::Broker
        } else {
            Role::Combined
        }
    }
}

impl Metadata {
    /// Returns true unless the node is a separate controller.
    pub fn is_broker(&self, node: NodeId) -> bool {
        !self.roster().controllers.contains(&node)
    }

    /// Returns the registered nodes that are not separate controllers.
    pub fn brokers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.keys().copied().filter(|it| self.is_broker(*it))
    }

    /// Returns true if the node may get new replicas.
    pub fn takes_replicas(&self, node: NodeId) -> bool {
        self.is_broker(node) && !self.roster().cordoned.contains(&node)
    }

    /// Returns the highest of each value that the separate brokers have configured.
    pub fn broker_defaults(&self) -> BrokerDefaults {
        let brokers = &self.roster().brokers;
        let all = || self.nodes.keys().filter_map(|node| brokers.get(node));
        BrokerDefaults {
            min_isr: all().filter_map(|it| it.min_isr).max(),
            internal_factor: all().filter_map(|it| it.internal_factor).max(),
        }
    }

    /// Records a role in `roster`. Returns the tombstones of a new controller's replica sets.
    pub(super) fn assign_role(
        &self,
        node: NodeId,
        request: &RoleRequest,
        roster: &mut Roster,
    ) -> Result<Vec<ReplicaSet>, Refusal> {
        match &request.joins_from {
            None => self.check_not_removed(node)?,
            Some(_) if self.nodes.contains_key(&node) => return Err(Refusal::Unchanged),
            Some(address) => {
                Self::reuse_if_removed(node, roster);
                roster.reserved.insert(node, address.clone());
            }
        }
        let is_new = roster.role(node) != request.role;
        roster.controllers.remove(&node);
        roster.brokers.remove(&node);
        match request.role {
            Role::Combined => {}
            Role::Broker => {
                if is_new {
                    self.check_other_may_vote(node)?;
                }
                roster.promoting.remove(&node);
                roster.observers.remove(&node);
                roster.brokers.insert(node, request.defaults);
            }
            Role::Controller => {
                if is_new {
                    self.check_no_replicas(node)?;
                    self.check_others_keep_as_much(node)?;
                }
                roster.controllers.insert(node);
                let of_node = self.sets().filter(|set| set.nodes.contains(&node));
                return Ok(of_node.map(|set| set.tombstone()).collect());
            }
        }
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roster::{Admission, JoinRequest, RosterCommand};
    use crate::test_world::{World, kind};
    use crate::{Command, Replicas};

    impl World {
        pub fn set_role(&mut self, node: u16, role: Role) -> Result<(), Refusal> {
            let request = RoleRequest {
                role,
                ..RoleRequest::default()
            };
            self.request_role(node, request)
        }

        fn request_role(&mut self, node: u16, request: RoleRequest) -> Result<(), Refusal> {
            let command = Command::Roster(NodeId(node), RosterCommand::SetRole(request));
            self.metadata.apply(&command).map(drop)
        }
    }

    /// Builds the controller 1, and the brokers 2 and 3.
    fn separate() -> World {
        let mut world = World::new(3, 2);
        for (node, role) in (1..).zip([Role::Controller, Role::Broker, Role::Broker]) {
            world.set_role(node, role).expect("it has no replicas");
        }
        world
    }

    #[test]
    fn a_controller_gets_no_replica_by_any_command() {
        let mut world = separate();
        let with_controller = vec![NodeId(2), NodeId(1)];
        let prepare = |replicas| Command::PrepareSets {
            replicas,
            kind: kind(1),
        };

        world.create("t", 20, Replicas::Factor(2), 1);

        let metadata = &world.metadata;
        assert!(metadata.sets().all(|set| !set.nodes.contains(&NodeId(1))));
        let too_few = Refusal::TooFewNodes { found: 3, live: 2 };
        assert_eq!(metadata.decide(&prepare(Replicas::Factor(3))), Err(too_few));
        let listed = Replicas::Listed(vec![with_controller.clone()]);
        assert!(metadata.decide(&prepare(listed)).is_err());
        let location = metadata.partition("t", 0).expect("it exists");
        assert!(metadata.check_replicas(location, &with_controller).is_err());
    }

    #[test]
    fn a_broker_gets_no_vote_and_the_last_controller_stays() {
        let mut world = separate();

        for (node, command) in [
            (2, RosterCommand::AddVoter),
            (1, RosterCommand::RemoveVoter),
            (1, RosterCommand::Unregister),
        ] {
            let command = Command::Roster(NodeId(node), command);
            assert!(world.metadata.decide(&command).is_err(), "{command:?}");
        }
        assert!(world.set_role(1, Role::Broker).is_err());
        assert!(!world.metadata.roster().may_vote(NodeId(2)));
    }

    #[test]
    fn only_a_node_without_replicas_becomes_a_controller_and_its_sets_are_deleted() {
        let mut world = World::new(3, 1);
        world.create("t", 1, Replicas::Factor(1), 1);
        let holder = world.set("t", 0).nodes[0].0;
        let other = holder % 3 + 1;

        assert!(world.set_role(holder, Role::Controller).is_err());
        assert_eq!(world.set_role(other, Role::Controller), Ok(()));

        let has_other = |set: &ReplicaSet| set.nodes.contains(&NodeId(other));
        assert!(!world.metadata.sets().any(|set| has_other(set)));
        assert_eq!(world.set_role(other, Role::Combined), Ok(()));
        assert!(world.metadata.roster().is_empty());
    }

    #[test]
    fn a_broker_that_returns_from_another_address_before_it_has_registered_keeps_its_id() {
        let mut world = separate();

        for address in ["first:1", "second:1"] {
            let join = JoinRequest {
                address: address.to_owned(),
                node: Some(NodeId(4)),
                is_chosen: true,
                role: Role::Broker,
            };
            assert_eq!(world.metadata.admission(&join, &[]), Admission::Reserving);
            world.apply(&Command::Roster(NodeId(4), join.reservation()));
            assert_eq!(world.metadata.admission(&join, &[]), Admission::Admitted);
            assert!(!world.metadata.roster().may_vote(NodeId(4)));
        }
    }

    #[test]
    fn the_highest_configured_default_of_the_brokers_applies() {
        let mut world = separate();
        for (node, min_isr) in [(2, Some(3)), (3, Some(1))] {
            let request = RoleRequest {
                role: Role::Broker,
                defaults: BrokerDefaults {
                    min_isr,
                    internal_factor: None,
                },
                joins_from: None,
            };
            world.request_role(node, request).expect("it is a change");
        }

        let defaults = world.metadata.broker_defaults();

        assert_eq!(
            (defaults.min_isr, defaults.internal_factor),
            (Some(3), None)
        );
    }
}
