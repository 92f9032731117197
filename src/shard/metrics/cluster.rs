//! The metrics that a shard has only in a cluster. They follow Kafka's names:
//! `UnderReplicatedPartitions` is `thalweg_under_replicated_partitions`.
//!
//! Only a partition's leader reports it, and only the controller reports cluster-wide values, so
//! sums over all nodes are correct. Without a majority there is no controller, and one of the
//! remaining nodes reports its local view.

use crate::machine::Shard;
use thalweg_base::condition::SlowCause;
use thalweg_base::{Metric, NodeId, Reading};
use thalweg_cluster::{Metadata, ReplicaSet};

static LED: Metric = Metric::gauge(
    "thalweg_leader_partitions",
    "Partitions with replicas that this shard leads.",
);
static UNDER_REPLICATED: Metric = Metric::gauge(
    "thalweg_under_replicated_partitions",
    "Partitions led by this shard whose ISR lacks a replica, except those that a move adds.",
);
static UNDER_MINIMUM: Metric = Metric::gauge(
    "thalweg_under_min_isr_partitions",
    "Partitions led by this shard whose ISR is below the minimum.",
);
static TRUNCATED: Metric = Metric::counter(
    "thalweg_truncated_records_total",
    "Records that were truncated here, as the next leader did not have them. No producer with \
     acks=all was promised them; one with acks=1 may have been.",
);
static SET_ASIDE: Metric = Metric::gauge(
    "thalweg_set_aside_copies",
    "Copies of records that this shard keeps, because no other replica was known to have them.",
);
static PEER_UP: Metric = Metric::gauge(
    "thalweg_peer_up",
    "1: this shard has a link to the one of its number on the other node.",
)
.by(&["node"]);
static FOLLOWER_LAG: Metric = Metric::gauge(
    "thalweg_follower_lag_seconds",
    "Age of the oldest write that the follower has not confirmed, whether it was sent or not.",
)
.by(&["node"]);
static CONTROLLER: Metric = Metric::gauge(
    "thalweg_active_controller",
    "1: this node is the active controller. Without one, the metadata cannot change.",
);
static QUORUM_LOST: Metric = Metric::gauge(
    "thalweg_quorum_lost",
    "1: this node is cut off from the metadata quorum or the controller, or cannot store metadata. \
     It refuses records for replicated partitions.",
);
static OFFLINE: Metric = Metric::gauge(
    "thalweg_offline_partitions",
    "Partitions without a leader, reported by the controller or by a node without a majority.",
);
static FENCED: Metric = Metric::gauge(
    "thalweg_fenced_brokers",
    "Nodes that are missing, reported by the controller or by a node without a majority.",
);

static SLOW_DISK: Metric = Metric::gauge(
    "thalweg_node_slow_disk",
    "1: the node is much slower than the others, probably because of its disk.",
)
.by(&["node"]);
static SLOW_PROCESS: Metric = Metric::gauge(
    "thalweg_node_slow_process",
    "1: the node is much slower than the others, probably because its process is paused.",
)
.by(&["node"]);
static SLOW_NETWORK: Metric = Metric::gauge(
    "thalweg_node_slow_network",
    "1: the node is much slower than the others, probably because of its network.",
)
.by(&["node"]);
static DEMOTED: Metric = Metric::gauge(
    "thalweg_node_demoted",
    "1: the node is demoted. The controller reports this and the slow nodes.",
)
.by(&["node"]);

/// Appends the conditions of all nodes.
fn condition_readings(metadata: &Metadata, out: &mut Vec<Reading>) {
    for (node, _) in metadata.nodes() {
        let condition = metadata.condition(node);
        let states = [
            (&SLOW_DISK, condition.slow == Some(SlowCause::Disk)),
            (&SLOW_PROCESS, condition.slow == Some(SlowCause::Process)),
            (&SLOW_NETWORK, condition.slow == Some(SlowCause::Network)),
            (&DEMOTED, condition.demoted_by.is_some()),
        ];
        out.extend(states.map(|it| it.0.whole(node.broker_id().to_string(), it.1.into())));
    }
}

/// Counts of the partitions that this shard leads.
#[derive(Debug, Default, PartialEq, Eq)]
struct LeaderCounts {
    all: u32,
    under_replicated: u32,
    under_minimum: u32,
}

impl LeaderCounts {
    /// Counts a replica set's partitions. `missed` lists unreachable nodes that no controller can
    /// currently remove from the ISR.
    fn add(&mut self, set: &ReplicaSet, partitions: u32, missed: &[NodeId]) {
        let in_sync = set.in_sync.iter().filter(|it| !missed.contains(it)).count();
        self.all += partitions;
        // As in Kafka (KIP-352), the replicas that a reassignment adds are not expected yet.
        if in_sync < set.nodes.len() && in_sync < set.former().len() {
            self.under_replicated += partitions;
        }
        if in_sync < usize::from(set.min_isr()) {
            self.under_minimum += partitions;
        }
    }
}

/// Counts the partitions without a leader. `missed` is empty on the controller. A node that has
/// lost the majority to `missed` knows no leader of any replicated partition.
fn offline(metadata: &Metadata, missed: &[NodeId]) -> u32 {
    let leaderless = metadata.sets().filter(|set| {
        let is_unknown = !missed.is_empty() && set.nodes.len() > 1;
        is_unknown || set.leader.is_none_or(|leader| missed.contains(&leader))
    });
    let leaderless: u32 = leaderless.map(|set| metadata.set_load(set.id)).sum();
    leaderless + metadata.leaderless_alone()
}

impl Shard {
    /// Collects the cluster metrics. Does nothing on a standalone node.
    pub(super) fn cluster_readings(&self, out: &mut Vec<Reading>) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        // A separate controller needs only shard 0, and may have no other.
        let needs_link = |node| {
            let is_of_brokers =
                |it: &Metadata| it.is_broker(node) && it.is_broker(self.config.node);
            self.controller.is_some() || self.metadata.image().is_none_or(is_of_brokers)
        };
        for (node, contact) in cluster.peers.contacts().filter(|it| needs_link(it.0)) {
            let is_up = contact.link.is_some();
            out.push(PEER_UP.whole(node.broker_id().to_string(), is_up.into()));
        }
        let seen = &self.metadata.quorum;
        out.push(Reading::whole(&QUORUM_LOST, seen.is_cut_off().into()));
        let Some(image) = self.metadata.image() else {
            return;
        };
        let mut led = LeaderCounts::default();
        let is_led_here = |set: &&std::sync::Arc<ReplicaSet>| {
            set.leader == Some(self.config.node) && set.is_on(self.config.node, self.id)
        };
        for set in image.sets().filter(is_led_here) {
            led.add(set, image.set_load(set.id), &seen.missed);
        }
        let mut whole = |metric, value: u32| out.push(Reading::whole(metric, value.into()));
        whole(&LED, led.all);
        whole(&UNDER_REPLICATED, led.under_replicated);
        whole(&UNDER_MINIMUM, led.under_minimum);
        if let Some(controller) = &self.controller {
            let quorum = controller.quorum_ref();
            let leads = quorum.is_some_and(|quorum| quorum.leads()) && seen.missed.is_empty();
            let reports = leads || seen.reports_for_minority(self.config.node);
            let is_missing = |node: &NodeId| !image.is_live(*node) || seen.missed.contains(node);
            let missing = image.nodes().filter(|(node, _)| is_missing(node));
            let offline = reports.then(|| offline(image, &seen.missed));
            whole(&CONTROLLER, leads.into());
            whole(&OFFLINE, offline.unwrap_or(0));
            whole(&FENCED, if reports { missing.count() as u32 } else { 0 });
            if reports {
                condition_readings(image, out);
            }
        }
        out.push(Reading::whole(
            &TRUNCATED,
            self.replicas.partitions.truncated,
        ));
        let copies = self.replicas.partitions.set_aside_count() as u64;
        out.push(Reading::whole(&SET_ASIDE, copies));
        for (node, _) in cluster.peers.contacts().filter(|it| needs_link(it.0)) {
            let lag = self.replicas.follower_lag.lag_of(node);
            out.push(FOLLOWER_LAG.seconds(node.broker_id().to_string(), lag));
        }
        cluster.replicator.readings(self.turn.now.ticks, out);
        cluster.repairer.readings(&self.replicas.partitions, out);
    }
}
