//! A shard's metrics: requests, bytes, connections, routing, the journal and the cluster.

use crate::machine::Shard;
use crate::partitions::disk_use_of;
use thalweg_base::activity::Activity;
use thalweg_base::{Metric, Now, Reading};
use thalweg_wire::disk_use::DiskUse;

use super::lag::LagMonitor;
use super::topic_traffic::TopicTraffic;

static RECEIVED: Metric = Metric::counter("thalweg_received_bytes_total", "Bytes from clients.");
static SENT: Metric = Metric::counter("thalweg_sent_bytes_total", "Bytes of replies to clients.");
static CONNECTIONS: Metric = Metric::gauge("thalweg_connections", "Connections that are open.");
static OPENED: Metric = Metric::counter(
    "thalweg_connections_opened_total",
    "Connections that clients have opened.",
);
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
    "Producer states that partitions have removed before they expired, because of a limit. Retries \
     of those producers are no longer recognised.",
);
static PARTITIONS: Metric = Metric::gauge("thalweg_partitions", "Partitions that are here.");
static FAILED: Metric = Metric::gauge(
    "thalweg_journal_failed",
    "1: the journal's disk has failed, and its partitions have no leader until a restart.",
);
static DISK_USE: Metric = Metric::gauge(
    "thalweg_journal_disk_bytes",
    "Bytes of the journal's files: retained batches, their index, dead bytes, and spare space.",
)
.by(&["kind"]);
static CLEANUP_HELD: Metric = Metric::gauge(
    "thalweg_cleanup_held",
    "1: this reason holds back retention, compaction or moves to the object store. 'thalweg \
     cluster status' has the remedy.",
)
.by(&["reason"]);
static OLDEST_TRANSACTION: Metric = Metric::gauge(
    "thalweg_oldest_transaction_seconds",
    "Age of the oldest transaction that is not over, of those that are coordinated here.",
);

impl Shard {
    pub(crate) fn collect_metrics(&self, out: &mut Vec<Reading>) {
        self.requests.metrics.readings(out);
        let mut whole = |metric, value| out.push(Reading::whole(metric, value));
        whole(&RECEIVED, self.clients.received_bytes());
        whole(&SENT, self.requests.metrics.sent_bytes());
        whole(&CONNECTIONS, self.clients.connections.count() as u64);
        whole(&OPENED, self.clients.opened);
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
                out.push(CLEANUP_HELD.whole(reason, text.is_some().into()));
            }
        }
        let used = disk_use_of(&self.replicas.journal).bytes();
        let used = DiskUse::KINDS.into_iter().zip(used);
        out.extend(used.map(|(kind, bytes)| DISK_USE.whole(kind, bytes)));
        self.replicas.journal.readings(out);
        self.cluster_readings(out);
        self.disk_retention_readings(out);
        super::tiering::readings(self.replicas.tiering.status(), out);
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
}
