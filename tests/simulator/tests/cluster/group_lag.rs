//! Tests of lag when a group's coordinator and its partitions' leaders are on different nodes.

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::group_lag::{ACCURATE_WITHIN, Lag, TIME, lags, record_at};
use simulator::broker::groups::commit_of;
pub use simulator::cluster::group_lag::*;
use thalweg_base::{ShardId, Span};
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::messages::ElectLeadersRequest;

const PARTITIONS: i32 = 6;
/// The lag after `Observed::start`.
const LAG: Lag<'_> = (TOPIC, 2 * PARTITIONS as u64, Some(200));

struct Observed {
    cluster: Cluster,
    observers: Observers,
}

impl Observed {
    /// Starts a cluster in which group `g` has committed one of three records in each partition.
    fn start(seed: u64, shards: [u16; NODES]) -> Self {
        let mut cluster = Cluster::down_with(seed, shards);
        let offsets_partitions = ("offsets.topic.num.partitions", "3".to_owned());
        cluster.broker_configs.push(offsets_partitions);
        (0..NODES).for_each(|node| cluster.boot(node));
        cluster.until_healthy();
        cluster.create_topic(0, TOPIC, PARTITIONS);
        cluster.advance(Span::millis(100));
        let observers = Observers::new(NODES);
        let mut observed = Self { cluster, observers };
        for partition in 0..PARTITIONS {
            for time in [100, 200, 300] {
                observed.produce(0, partition, time + i64::from(partition));
            }
        }
        let offsets: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 1)).collect();
        let request = commit_of("g", TOPIC, &offsets);
        (observed.cluster).call_coordinator((0, "g"), &request, 8, |it| {
            it.topics[0].partitions[0].error_code
        });
        observed.advance(ACCURATE_WITHIN);
        observed
    }

    /// Produces to the leader that `node` knows.
    fn produce(&mut self, node: usize, partition: i32, time: i64) {
        let leader = self.cluster.leader(node, TOPIC, partition as u32);
        let request = record_at(TOPIC, partition, time);
        let response = self.cluster.call(leader.expect("it is led"), &request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    /// Returns the group's coordinator according to `node`.
    fn coordinator(&mut self, node: usize) -> usize {
        let leader = (self.cluster).leader(node, OFFSETS_TOPIC, partition_of("g", 3));
        leader.expect("it is led")
    }

    /// Advances time. Whatever lag is reported meanwhile must be at least `LAG`.
    fn advance(&mut self, span: Span) {
        let end = self.cluster.net.now() + span;
        while self.cluster.net.now() < end {
            self.cluster.advance(Span::millis(100));
            self.observers.read(&mut self.cluster);
            for (_, records, oldest) in self.reports().into_iter().flat_map(|it| it.1) {
                assert!(records >= LAG.1 && oldest == LAG.2, "{records}, {oldest:?}");
            }
        }
    }

    fn reports(&self) -> Vec<(usize, Vec<Lag<'_>>)> {
        let groups = self.observers.groups().into_iter();
        groups.map(|(node, group)| (node, lags(group))).collect()
    }
}

#[test]
fn the_coordinator_reports_the_lag_of_all_nodes_before_and_after_a_leader_fails() {
    for shards in [[1, 1, 1], [2, 3, 2]] {
        let mut observed = Observed::start(801, shards);
        let coordinator = observed.coordinator(0);
        assert_eq!(observed.reports(), [(coordinator, vec![LAG])]);

        observed.cluster.cut_power((coordinator + 1) % NODES);
        observed.advance(Span::seconds(6));
        (0..PARTITIONS).for_each(|partition| observed.produce(coordinator, partition, 400));
        observed.advance(ACCURATE_WITHIN);

        let lag = (TOPIC, 3 * PARTITIONS as u64, LAG.2);
        assert_eq!(observed.reports(), [(coordinator, vec![lag])]);
    }
}

#[test]
fn a_coordinator_that_is_cut_off_leaves_the_group_to_its_successor() {
    let mut observed = Observed::start(802, [2; NODES]);
    let old = observed.coordinator(0);
    let other = (old + 1) % NODES;

    observed.cluster.isolate(old);
    observed.advance(Span::seconds(12));

    let new = observed.coordinator(other);
    assert_ne!(new, old);
    assert_eq!(observed.reports(), [(new, vec![LAG])]);

    observed.cluster.net.heal();
    observed.cluster.until_healthy();
    observed.advance(ACCURATE_WITHIN);
    let coordinator = observed.coordinator(other);
    assert_eq!(observed.reports(), [(coordinator, vec![LAG])]);
}

#[test]
fn a_coordinator_that_hands_over_removes_the_group_at_once() {
    let mut observed = Observed::start(803, [1; NODES]);
    let preferred = observed.coordinator(0);
    observed.cluster.kill(preferred);
    observed.advance(Span::seconds(8));
    let successor = observed.coordinator((preferred + 1) % NODES);
    assert_eq!(observed.reports(), [(successor, vec![LAG])]);
    observed.cluster.boot(preferred);
    observed.cluster.until_healthy();

    let election = ElectLeadersRequest::default()
        .with_topic_partitions(None)
        .with_timeout_ms(5_000);
    observed.cluster.call(successor, &election, 2);
    observed.advance(Span::millis(200));

    assert_eq!(observed.coordinator(successor), preferred);
    assert!(observed.reports().iter().all(|it| it.0 != successor));
    observed.advance(ACCURATE_WITHIN);
    assert_eq!(observed.reports(), [(preferred, vec![LAG])]);
}

#[test]
fn lag_is_partial_and_keeps_its_age_while_responses_are_lost() {
    let mut observed = Observed::start(804, [1; NODES]);
    let coordinator = observed.coordinator(0);
    let slow = LinkSpeed {
        delay: Span::millis(20),
        ..LinkSpeed::default()
    };
    let leader = (coordinator + 1) % NODES;
    observed.cluster.net.set_link(leader, coordinator, slow);

    for _ in 0..600 {
        observed.cluster.advance(Span::millis(10));
        let world = observed.cluster.net.world(coordinator);
        let shard = world.machine_mut(ShardId::ZERO);
        shard.expect("it is up").forget_peer_requests();
    }
    observed.observers.read(&mut observed.cluster);

    assert_eq!(observed.reports(), [(coordinator, vec![])]);
    let partial = &observed.observers.groups()[0].1.partial_lags[0];
    let oldest = partial.oldest.map(|time| time.0 - TIME);
    assert_eq!((&*partial.topic, partial.records, oldest), LAG);
    observed.advance(ACCURATE_WITHIN);
    assert_eq!(observed.reports(), [(coordinator, vec![LAG])]);
}
