//! Clients' commands that wait in their node, in a connection or on the controller.

use std::sync::Arc;

use super::*;
use crate::deadline::{Deadline, RESPONSE_WAIT_MAX};
use crate::test_world::World as MetadataWorld;
use crate::{BrokerScope, Findings, Refusal, Registration};
use thalweg_access::AccessCommand;
use thalweg_access::acl::*;

/// Messages with their senders and destinations.
type Messages = Vec<(NodeId, NodeId, Vec<u8>)>;

/// Creates a cluster whose nodes have registered this metadata version. Node 0 is the controller.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(7);
    let world = MetadataWorld::new(3, 1);
    for (node, shards) in world.metadata.nodes() {
        let facts = Registration::clone(world.metadata.member(node).expect("it has started"));
        let (facts, found) = (Arc::new(facts), Findings::default());
        let shards = shards.to_vec();
        cluster.propose(0, &Command::RegisterNode { node, shards });
        cluster.propose(0, &Command::EnrollNode { node, facts, found });
    }
    assert_eq!(cluster.quiesce()[0], 0);
    cluster
}

fn set(value: &str) -> Command {
    Command::AlterBrokerConfig {
        scope: BrokerScope::Cluster,
        configs: Overrides::from([("k".to_owned(), value.to_owned())]),
    }
}

impl Cluster {
    fn request_within(&mut self, timeout: Span, node: usize, command: &Command) -> u64 {
        let version = self.log(node).metadata().version();
        let deadline = Deadline::new(self.nodes[node].now, version, timeout);
        self.tokens += 1;
        let token = ProposalToken(self.tokens);
        self.log(node).propose_until(command, token, Some(deadline));
        token.0
    }

    fn request(&mut self, node: usize, command: &Command) -> u64 {
        self.request_within(RESPONSE_WAIT_MAX, node, command)
    }

    fn result(&mut self, node: usize, token: u64) -> Result<(), Refusal> {
        self.until(|cluster| cluster.nodes[node].results.contains_key(&token));
        self.nodes[node].results[&token].clone().map(drop)
    }

    /// Runs for `span`, and returns the messages that `is_held` has kept from their destinations.
    fn run_holding(&mut self, span: Span, is_held: impl Fn(usize, usize, u8) -> bool) -> Messages {
        let mut held = Vec::new();
        for _ in 0..span.0 / Span::millis(10).0 {
            for node in &mut self.nodes {
                node.now = node.now + Span::millis(10);
                node.log.iter_mut().for_each(|log| log.set_time(node.now));
            }
            (0..3).for_each(|index| self.turn(index));
            for (from, to, message) in std::mem::take(&mut self.messages) {
                let [sender, receiver] = [from, to].map(|node| usize::from(node.0) - 1);
                if is_held(sender, receiver, message[0]) {
                    held.push((from, to, message));
                } else if let Some(log) = &mut self.nodes[receiver].log {
                    assert_eq!(log.on_message(from, &message), Ok(()));
                }
            }
        }
        held
    }

    fn run(&mut self, span: Span) {
        self.run_holding(span, |_, _, _| false);
    }

    fn run_without(&mut self, span: Span, node: usize) -> Messages {
        self.run_holding(span, |from, to, _| from == node || to == node)
    }

    /// Returns the value of `set` once the cluster is idle.
    fn value(&mut self) -> Option<String> {
        self.run(Span::seconds(4));
        let known = self.log(0).metadata();
        known
            .broker_overrides(BrokerScope::Cluster)
            .get("k")
            .cloned()
    }
}

#[test]
fn a_node_without_a_controller_refuses_a_command_and_never_sends_it() {
    let mut cluster = cluster();
    cluster.run_without(Span::seconds(2), 2);

    let token = cluster.request(2, &set("late"));
    cluster.run_without(Span::millis(5_100), 2);
    let result = cluster.nodes[2].results.get(&token).cloned();
    cluster.relink(2);

    assert_eq!(cluster.value(), None);
    assert_eq!(result, Some(Err(Refusal::NoController)));
}

#[test]
fn a_command_that_is_stuck_in_a_connection_until_its_deadline_never_runs() {
    let mut cluster = cluster();

    cluster.request_within(Span::seconds(1), 2, &set("late"));
    let stuck = cluster.run_holding(Span::seconds(1), |from, _, _| from == 2);
    assert!(stuck.iter().any(|(_, _, message)| message[0] != RAFT));
    cluster.messages = stuck;

    assert_eq!(cluster.value(), None);
}

#[test]
fn a_confirmation_that_arrives_after_the_deadline_does_not_count() {
    let mut cluster = cluster();
    let is_confirmation = |from, _, kind| from == 2 && kind == PROBE_RESPONSE;

    let token = cluster.request_within(Span::seconds(1), 2, &set("late"));
    let mut stuck = cluster.run_holding(Span::millis(1_100), is_confirmation);
    assert_eq!(cluster.result(2, token), Err(Refusal::TimedOut));
    let (from, _, first) = stuck.remove(0);
    assert_eq!(cluster.log(0).on_message(from, &first), Ok(()));
    cluster.run_holding(Span::millis(100), is_confirmation);

    assert_eq!(cluster.value(), None);
}

/// The controller would have the longest log, and so be elected again.
#[test]
fn a_controller_that_is_cut_off_appends_nothing_that_could_be_committed_later() {
    let mut cluster = cluster();

    let token = cluster.request(0, &set("late"));
    cluster.run_holding(Span::seconds(30), |_, _, _| true);
    let result = cluster.result(0, token);
    cluster.run_without(Span::seconds(5), 2);
    cluster.relink(2);

    assert_eq!(cluster.value(), None);
    assert_eq!(result, Err(Refusal::NoController));
}

/// The command has reached the next controller or has not, depending on the moment of the failure.
#[test]
fn a_command_survives_a_change_of_the_controller_at_any_moment_and_runs_once() {
    for millis in (0..120).step_by(10) {
        let mut cluster = cluster();
        let tokens = ["a", "b"].map(|value| cluster.request(2, &set(value)));
        let created = cluster.request(1, &create("t", 5));
        cluster.run(Span::millis(millis));

        cluster.run_without(Span::seconds(3), 0);

        for (node, token) in [(2, tokens[0]), (2, tokens[1]), (1, created)] {
            assert_eq!(cluster.result(node, token), Ok(()), "after {millis} ms");
        }
        assert_eq!(cluster.value().as_deref(), Some("b"), "after {millis} ms");
    }
}

/// The later command is decided by the first controller, and the delayed one by the same or the
/// next.
#[test]
fn a_delayed_command_does_not_undo_a_later_one_and_runs_if_that_changed_something_else() {
    for (is_resent, has_election) in [(false, false), (true, false), (true, true)] {
        let mut cluster = cluster();
        let old = cluster.request(2, &set("old"));
        let other = cluster.request(2, &create("t", 5));
        let is_command = |from, _, kind| from == 2 && kind != RAFT;
        let mut stuck = cluster.run_holding(Span::millis(300), is_command);
        let new = cluster.request(1, &set("new"));
        stuck.extend(cluster.run_holding(Span::millis(300), is_command));
        assert_eq!(cluster.result(1, new), Ok(()));

        match (is_resent, has_election) {
            (_, true) => drop(cluster.run_without(Span::seconds(3), 0)),
            (true, _) => cluster.relink(2),
            _ => cluster.messages.extend(stuck),
        }

        assert_ne!(cluster.value().as_deref(), Some("old"));
        assert_eq!(cluster.result(2, old), Err(Refusal::Superseded));
        assert_eq!(cluster.result(2, other), Ok(()));
    }
}

#[test]
fn concurrent_changes_of_one_resource_through_all_nodes_succeed() {
    let mut cluster = cluster();

    let tokens = [0, 1, 2].map(|node| cluster.request(node, &set(&node.to_string())));
    cluster.run(Span::millis(200));

    for (node, token) in tokens.into_iter().enumerate() {
        assert_eq!(cluster.result(node, token), Ok(()));
    }
}

#[test]
fn a_delayed_acl_conflicts_only_with_a_later_removal_of_the_same_acl() {
    let acl = |name: &str| Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    let filter = |name: &str| AclFilter {
        resource: None,
        pattern: PatternFilter::Any,
        name: Some(name.into()),
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };
    let create = |name| Command::Access(AccessCommand::CreateAcls(vec![acl(name)]));
    let delete = |name| Command::Access(AccessCommand::DeleteAcls(vec![filter(name)]));
    for (other, succeeds) in [("unrelated", true), ("late", false)] {
        let mut cluster = cluster();
        let token = cluster.request(2, &create("late"));
        cluster.run_without(Span::millis(300), 2);
        for command in [create(other), delete(other)] {
            cluster.request(0, &command);
            cluster.run_without(Span::millis(200), 2);
        }

        cluster.relink(2);

        assert_eq!(cluster.result(2, token).is_ok(), succeeds, "{other}");
    }
}
