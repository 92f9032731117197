//! A shard's metrics: requests, bytes, connections, routing, the journal and the cluster. Cluster
//! metrics follow Kafka's names: `UnderReplicatedPartitions` is
//! `thalweg_under_replicated_partitions`.
//!
//! Only a partition's leader reports it, and only the controller reports cluster-wide values, so
//! sums over all nodes are correct. Without a majority there is no controller, and one of the
//! remaining nodes reports its local view.

use crate::machine::Shard;
use thalweg_base::activity::Activity;
use thalweg_base::{Metric, NodeId, Now, Reading};
use thalweg_cluster::{Metadata, ReplicaSet};

use super::lag::LagMonitor;
use super::topic_traffic::TopicTraffic;

static RECEIVED: Metric = Metric::counter("thalweg_received_bytes_total", "Bytes from clients.");
static SENT: Metric = Metric::counter("thalweg_sent_bytes_total", "Bytes of replies to clients.");
static CONNECTIONS: Metric = Metric::gauge("thalweg_connections", "Connections that are open.");
static ROUTED_LOCAL: Metric = Metric::counter(
    "thalweg_routed_own_total",
    "Requests for a leader or coordinator that came to the shard that it is on.",
);
static ROUTED_MESH: Metric = Metric::counter(
    "thalweg_routed_mesh_total",
    "Requests for a leader or coordinator that were passed on to another shard.",
);
static MIGRATED: Metric = Metric::counter(
    "thalweg_connections_moved_total",
    "Connections that came from another shard.",
);
static LOGINS: Metric = Metric::counter(
    "thalweg_logins_total",
    "SASL logins, re-authentications and accepted client certificates.",
);
static FAILED_LOGINS: Metric = Metric::counter(
    "thalweg_failed_logins_total",
    "TLS handshakes and SASL logins that have failed.",
);
static DENIALS: Metric = Metric::counter(
    "thalweg_acl_denials_total",
    "Actions that ACLs have denied, or would deny without authorizer.log.only.",
);
static THROTTLES: Metric = Metric::counter(
    "thalweg_quota_throttles_total",
    "Times that a client quota has paused a connection.",
);
static REQUEST_MEMORY: Metric = Metric::gauge(
    "thalweg_request_memory_bytes",
    "Memory that is reserved for requests.",
);
static RESPONSE_MEMORY: Metric = Metric::gauge(
    "thalweg_response_memory_bytes",
    "Memory that is reserved for responses that are being read or sent.",
);
static LOGIN_MEMORY: Metric = Metric::gauge(
    "thalweg_login_memory_bytes",
    "Memory that is reserved for the requests of clients that have not logged in.",
);
static MEMORY_TIMEOUTS: Metric = Metric::counter(
    "thalweg_fetch_memory_timeouts_total",
    "Fetches that were answered without records, because the memory for responses was used up.",
);
static STALLED: Metric = Metric::counter(
    "thalweg_connections_stalled_total",
    "Connections that were closed because their unread responses held memory that others needed.",
);
static EVICTED_PRODUCERS: Metric = Metric::counter(
    "thalweg_producers_evicted_total",
    "Producer states that partitions have removed before they expired, because of a limit.",
);
static PARTITIONS: Metric = Metric::gauge("thalweg_partitions", "Partitions that are here.");
static FAILED: Metric = Metric::gauge(
    "thalweg_journal_failed",
    "1: the journal's disk has failed, and its partitions have no leader until a restart.",
);
static CLEANUP_HELD: Metric = Metric::gauge(
    "thalweg_cleanup_held",
    "1: this reason holds back retention or compaction. 'thalweg cluster status' has the remedy.",
);
static OLDEST_TRANSACTION: Metric = Metric::gauge(
    "thalweg_oldest_transaction_seconds",
    "Age of the oldest transaction that is not over, of those that are coordinated here.",
);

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
);
static CONTROLLER: Metric = Metric::gauge(
    "thalweg_active_controller",
    "1: this node is the active controller. Without one, the metadata cannot change.",
);
static QUORUM_LOST: Metric = Metric::gauge(
    "thalweg_quorum_lost",
    "1: this node is cut off from the metadata quorum, and refuses records for replicated \
     partitions.",
);
static OFFLINE: Metric = Metric::gauge(
    "thalweg_offline_partitions",
    "Partitions without a leader, reported by the controller or by a node without a majority.",
);
static FENCED: Metric = Metric::gauge(
    "thalweg_fenced_brokers",
    "Nodes that are missing, reported by the controller or by a node without a majority.",
);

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
    pub(crate) fn collect_metrics(&self, out: &mut Vec<Reading>) {
        self.requests.metrics.readings(out);
        let mut whole = |metric, value| out.push(Reading::whole(metric, value));
        whole(&RECEIVED, self.clients.received_bytes());
        whole(&SENT, self.requests.metrics.sent_bytes());
        whole(&CONNECTIONS, self.clients.connections.count() as u64);
        whole(&ROUTED_LOCAL, self.clients.routing.local);
        whole(&ROUTED_MESH, self.clients.routing.forwarded);
        whole(&MIGRATED, self.clients.routing.migrated);
        whole(&LOGINS, self.access.counts.logins);
        whole(&FAILED_LOGINS, self.access.counts.failed_logins);
        whole(&DENIALS, self.access.counts.denials);
        whole(&THROTTLES, self.access.counts.throttles);
        let connections = &self.clients.connections;
        whole(&REQUEST_MEMORY, connections.request_memory.reserved());
        whole(&RESPONSE_MEMORY, connections.reply_memory.reserved());
        whole(&LOGIN_MEMORY, self.clients.login_memory.reserved());
        whole(&MEMORY_TIMEOUTS, connections.reply_memory.expired_waits);
        whole(&STALLED, connections.reply_memory.closed_connections);
        let evicted = self.replicas.partitions.evicted_producers();
        whole(&EVICTED_PRODUCERS, evicted.idle + evicted.oldest);
        whole(&PARTITIONS, self.replicas.partitions.count() as u64);
        whole(&FAILED, u64::from(self.replicas.has_failed()));
        let oldest = self
            .coordinators
            .transactions
            .oldest_age(self.turn.now.wall);
        out.push(Reading::seconds(&OLDEST_TRANSACTION, oldest));
        if self.controller.is_some() {
            for (reason, text) in self.cleanup_holds() {
                out.push(Reading::whole(&CLEANUP_HELD, text.is_some().into()).of("reason", reason));
            }
        }
        self.replicas.journal.readings(out);
        self.cluster_readings(out);
    }

    /// Appends the report of the stages if it has changed. The first call starts the timing.
    pub(crate) fn report_stages(&mut self, now: Now, out: &mut Vec<Activity>) {
        self.replicas.time_appends();
        self.replicas.journal.time_flushes();
        let image = self.metadata.image();
        let name_of = |id| Some(image?.topic_by_id(id)?.name.to_string());
        let stats = self.clients.connections.stages.get_or_insert_default();
        out.extend(stats.take_report(now, name_of).map(Activity::Stages));
    }

    /// Reports what has changed in topics, groups and requests; see `Machine::take_activity`.
    pub(crate) fn collect_activity(&mut self, now: Now, out: &mut Vec<Activity>) -> bool {
        self.report_stages(now, out);
        let topics = &mut self.requests.topic_traffic;
        let topics = topics.get_or_insert_with(|| TopicTraffic::new(self.id));
        let mut has_more = topics.take_activity(now, &self.metadata, &mut self.replicas, out);
        has_more |= self.clients.take_activity(now.ticks, out);
        (self.access.recent_denials.get_or_insert_default()).take_activity(out);
        if let Some(cluster) = &mut self.cluster {
            let summaries = cluster.summaries.replace(Default::default()).into_iter();
            out.extend(summaries.flatten().map(|it| Activity::Summary(it.0, it.1)));
        }
        let start = || Box::new(LagMonitor::start(&mut self.turn));
        has_more |= self.lag.get_or_insert_with(start).take_activity(out);
        has_more
    }

    /// Collects the cluster metrics. Does nothing on a standalone node.
    fn cluster_readings(&self, out: &mut Vec<Reading>) {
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
            let up = Reading::whole(&PEER_UP, contact.link.is_some().into());
            out.push(up.of("node", node.broker_id().to_string()));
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
        }
        out.push(Reading::whole(
            &TRUNCATED,
            self.replicas.partitions.truncated,
        ));
        let copies = self.replicas.partitions.set_aside_count() as u64;
        out.push(Reading::whole(&SET_ASIDE, copies));
        cluster.replicator.readings(self.turn.now.ticks, out);
        cluster.repairer.readings(&self.replicas.partitions, out);
    }
}
