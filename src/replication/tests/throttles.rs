//! Tests of the replicas to which a throttle applies, and of repairs beside moves.

use super::scenarios::{Roles, run_scenario};
use super::*;
use thalweg_cluster::BrokerScope;
use thalweg_cluster::balance::BalanceCommand;

/// The node that leads all topics of these tests, and the one that catches up.
const LEADER: usize = 0;
const FOLLOWER: usize = 2;

fn overrides(pairs: &[(&str, &str)]) -> Overrides {
    let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
    pairs.iter().map(owned).collect()
}

impl Cluster {
    /// Creates a topic of one partition with one batch, on these nodes.
    fn create_on(
        &mut self,
        name: &str,
        nodes: &[usize],
        min_in_sync: u16,
        configs: &[(&str, &str)],
    ) -> StreamId {
        let replicas = Replicas::Listed(vec![nodes.iter().map(|it| NODES[*it]).collect()]);
        let kind = SetKind {
            min_in_sync,
            ..KIND
        };
        let _ = self.decide(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        let created = self.decide(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + self.versions.len() as u128),
            partitions: 1,
            placement: Placement::Replicated { replicas, kind },
            configs: overrides(configs),
        });
        created.expect("it is new");
        let stream = self.topic(name).partition(0).expect("it has one").stream;
        self.write(LEADER, stream, 1);
        stream
    }

    fn set_rate(&mut self, key: &str) {
        self.configure_brokers(&[(key, "0")]);
    }

    fn configure_brokers(&mut self, configs: &[(&str, &str)]) {
        let (scope, configs) = (BrokerScope::Cluster, overrides(configs));
        let set = self.decide(&Command::AlterBrokerConfig { scope, configs });
        set.expect("it is valid");
    }

    fn end_on_follower(&self, stream: StreamId) -> i64 {
        let world = &self.nodes[FOLLOWER].world;
        match world.partitions.contains(stream) {
            true => world.end(stream),
            false => 0,
        }
    }

    fn has_rejoined(&self, stream: StreamId) -> bool {
        let set = self.set_of(stream).expect("it is replicated");
        set.is_in_sync(NODES[FOLLOWER])
    }

    /// Deletes topics that some node has no replica of, which `heal_and_check` cannot compare.
    fn delete(&mut self, names: &[&str]) {
        for name in names {
            let id = self.topic(name).id;
            (self.decide(&Command::DeleteTopic { id })).expect("it is there");
        }
    }
}

/// Returns whether a rate of zero stops the follower's catch-up after a restart, or as an added
/// replica. `throttle` sets the rate.
fn is_throttled(throttle: impl Fn(&mut Cluster), lists: &[(&str, &str)], is_added: bool) -> bool {
    let mut cluster = Cluster::new(1);
    let nodes = [LEADER, 1, FOLLOWER];
    // Another min ISR keeps the topic out of the sets of the first.
    let stream = cluster.create_on("listed", &nodes[..3 - usize::from(is_added)], 1, lists);
    throttle(&mut cluster);
    cluster.crash(FOLLOWER);
    cluster.write(LEADER, stream, 3);

    cluster.start(FOLLOWER);
    if is_added {
        cluster.add_replicas("listed");
    }
    // A set with nothing to copy rejoins whatever the rate.
    let (other, _) = cluster.led_by(LEADER, "first");
    cluster.until("another set has it", |it| it.has_rejoined(other));
    cluster.passes(300);

    !cluster.has_rejoined(stream)
}

#[test]
fn a_rate_applies_to_the_listed_replicas_and_without_lists_to_the_added_ones() {
    // The expectation for a restarted replica, and for an added one.
    for (rate, lists, expected) in [
        (LEADER_RATE, &[][..], [false, true]),
        (FOLLOWER_RATE, &[], [false, true]),
        (LEADER_RATE, &[(LEADER_REPLICAS, "*")], [true; 2]),
        (
            LEADER_RATE,
            &[(LEADER_REPLICAS, "0:2000, 0:1000")],
            [true; 2],
        ),
        (
            LEADER_RATE,
            &[(LEADER_REPLICAS, "0:3000,1:1000")],
            [false; 2],
        ),
        (LEADER_RATE, &[(FOLLOWER_REPLICAS, "*")], [false; 2]),
        (FOLLOWER_RATE, &[(FOLLOWER_REPLICAS, "*")], [true; 2]),
        (FOLLOWER_RATE, &[(FOLLOWER_REPLICAS, "0:3000")], [true; 2]),
        (
            FOLLOWER_RATE,
            &[(FOLLOWER_REPLICAS, "0:1000,1:3000")],
            [false; 2],
        ),
    ] {
        let throttle = |cluster: &mut Cluster| cluster.set_rate(rate);

        let found = [false, true].map(|is_added| is_throttled(throttle, lists, is_added));

        assert_eq!(found, expected, "{rate} {lists:?}");
    }
}

#[test]
fn the_rate_of_the_controller_applies_to_moves_whatever_the_lists_say_and_to_no_repair() {
    let throttle = |cluster: &mut Cluster| {
        let command = Command::Balance(BalanceCommand::Throttle(Some(0)));
        cluster.decide(&command).expect("it is a change");
    };
    for lists in [&[][..], &[(FOLLOWER_REPLICAS, "0:1000")]] {
        let found = [false, true].map(|is_added| is_throttled(throttle, lists, is_added));

        assert_eq!(found, [false, true], "{lists:?}");
    }
}

/// The move's set is the oldest, and so has the lowest id.
#[test]
fn a_throttled_move_delays_no_repair_of_another_set() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        let moved = cluster.create_on("moved", &[LEADER, 1], 2, &[]);
        cluster.set_rate(FOLLOWER_RATE);
        cluster.add_replicas("moved");
        let idle = cluster.create_on("idle", &[LEADER, FOLLOWER], 2, &[]);
        let busy = cluster.create_on("busy", &[LEADER, FOLLOWER], 1, &[]);
        cluster.crash(FOLLOWER);
        cluster.write(LEADER, busy, 20);

        cluster.start(FOLLOWER);

        cluster.until("both rejoin", |it| {
            it.has_rejoined(idle) && it.has_rejoined(busy)
        });
        assert_eq!(cluster.end_on_follower(moved), 0);
        cluster.configure_brokers(&[]);
        cluster.delete(&["idle", "busy"]);
    }
    run_scenario(scenario, &[]);
}

#[test]
fn repairs_go_before_moves_and_sets_below_their_minimum_first() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        let moved = cluster.create_on("moved", &[LEADER, 1], 2, &[]);
        cluster.write(LEADER, moved, 100);
        cluster.set_rate(FOLLOWER_RATE);
        cluster.add_replicas("moved");
        let short = cluster.create_on("short", &[LEADER, FOLLOWER], 1, &[]);
        let blocked = cluster.create_on("blocked", &[LEADER, FOLLOWER], 2, &[]);
        for stream in [short, blocked] {
            cluster.write(LEADER, stream, 100);
        }
        cluster.crash(FOLLOWER);
        cluster.wipe(FOLLOWER);
        cluster.configure_brokers(&[]);
        cluster.until("the leader knows", |it| {
            it.nodes[LEADER].known == it.versions.len() - 1
        });

        cluster.start(FOLLOWER);

        let is_copied =
            |it: &Cluster, stream| it.end_on_follower(stream) == it.nodes[LEADER].world.end(stream);
        for (first, second) in [(blocked, short), (short, moved)] {
            cluster.until("the first is copied", |it| is_copied(it, first));
            assert!(!is_copied(cluster, second), "{second:?} before {first:?}");
        }
        cluster.delete(&["short", "blocked"]);
    }
    run_scenario(scenario, &[]);
}
