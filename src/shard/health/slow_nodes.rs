//! Connects `cluster::slow_nodes` to the shard: takes its samples, carries the reports to the
//! controller, proposes its decisions, and logs what operators need to know about a sick node.

use std::collections::BTreeMap;

use thalweg_base::condition::{Condition, DemotedBy, SlowCause};
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::slow_nodes::{
    ByteTotals, LatencyMonitor, LatencyReport, LocalSample, PeerSample, REPORT_INTERVAL,
    SlowNodeDetector, Verdict,
};
use thalweg_cluster::{AUTO_DEMOTE_KEY, Metadata};
use thalweg_runtime::Send;

use crate::machine::Shard;
use crate::message::Message;
use crate::peer_protocol::codec::PeerMessage;

/// A shard's part in finding slow nodes. Only shard 0 has other shards' reports, and decides.
#[derive(Debug, Default)]
pub struct SlowNodes {
    pub monitor: LatencyMonitor,
    /// The bytes of all connections of this shard, since its start.
    sent_bytes: u64,
    received_bytes: u64,
    reported_at: Ticks,
    was_empty: bool,
    /// The last reports of the other shards.
    shards: BTreeMap<ShardId, LatencyReport>,
    detector: SlowNodeDetector,
    has_closed_producers: bool,
}

impl Shard {
    #[inline]
    pub(crate) fn count_received(&mut self, bytes: usize) {
        if let Some(cluster) = &mut self.cluster {
            cluster.slow_nodes.received_bytes += bytes as u64;
        }
    }

    #[inline]
    pub(crate) fn count_sent(&mut self, sends: &[Send]) {
        if let Some(cluster) = &mut self.cluster {
            let pieces = sends.iter().flat_map(|it| &it.pieces);
            cluster.slow_nodes.sent_bytes += pieces.map(|it| it.len() as u64).sum::<u64>();
        }
    }

    /// Takes a sample, and reports if that is due. Runs on each peer tick, which is `paused` late.
    pub(crate) fn sample_latencies(&mut self, paused: Span) {
        let (Some(cluster), Some(metadata)) = (&mut self.cluster, self.metadata.image()) else {
            return;
        };
        let (now, journal, peers) = (self.turn.now.ticks, &self.replicas.journal, &cluster.peers);
        let acks = cluster.replicator.ack_samples(now);
        let samples = peers.contacts().map(|(node, contact)| PeerSample {
            is_live: metadata.is_live(node),
            is_slow: metadata.is_slow(node),
            ..peers.latency_sample(node, contact, acks.get(&node).copied(), now)
        });
        let (write, stalled) = journal.write_time(now);
        let local = LocalSample {
            paused,
            write,
            stalled,
            totals: ByteTotals {
                written: journal.written_bytes(),
                read: journal.served_bytes(),
                sent: cluster.slow_nodes.sent_bytes,
                received: cluster.slow_nodes.received_bytes,
            },
            is_sorting: journal.has_sort_job(),
        };
        let state = &mut cluster.slow_nodes;
        state.monitor.sample(local, &Vec::from_iter(samples), now);
        if now.since(state.reported_at) < REPORT_INTERVAL {
            return;
        }
        state.reported_at = now;
        let mut report = state.monitor.report(now);
        state.shards.values().for_each(|it| report.add_shard(it));
        let is_news =
            !(std::mem::replace(&mut state.was_empty, report.is_empty()) && report.is_empty());
        if self.id != ShardId::ZERO {
            if is_news {
                (self.turn).send(ShardId::ZERO, Message::Latencies(Box::new(report)));
            }
            return;
        }
        // Only a report shows that a slow node is well again.
        let is_due = is_news || metadata.nodes().any(|(node, _)| metadata.is_slow(node));
        if self.metadata.quorum.leader != Some(self.config.node) {
            state.detector.follow(metadata, now);
        }
        match self.metadata.quorum.leader {
            Some(leader) if leader == self.config.node => self.detect_slow_nodes(report),
            Some(leader) if is_due => {
                let frame = PeerMessage::Latencies(Box::new(report)).encode();
                cluster.peers.send_to(leader, frame, now);
            }
            _ => {}
        }
    }

    pub(crate) fn on_shard_latencies(&mut self, from: ShardId, report: LatencyReport) {
        if let Some(cluster) = &mut self.cluster {
            cluster.slow_nodes.shards.insert(from, report);
        }
    }

    pub(crate) fn on_node_latencies(&mut self, from: NodeId, report: LatencyReport) {
        if let Some(cluster) = &mut self.cluster {
            thalweg_base::trace!(from = from.0, ?report, "latency report");
            (cluster.slow_nodes.detector).on_report(from, report, self.turn.now.ticks);
        }
    }

    /// Decides as the controller, whose own report is `local`.
    fn detect_slow_nodes(&mut self, local: LatencyReport) {
        self.on_node_latencies(self.config.node, local);
        let may_demote = self
            .metadata
            .broker_config(&self.config)
            .number(AUTO_DEMOTE_KEY)
            == Some(1);
        let quorum = self.controller.as_mut().and_then(|it| it.quorum());
        let (Some(cluster), Some(quorum)) = (&mut self.cluster, quorum) else {
            return;
        };
        let Some(metadata) = quorum.proposed() else {
            return;
        };
        let decisions = (cluster.slow_nodes.detector).decide(metadata, may_demote, self.turn.now);
        for (NodeId(node), Verdict { cause, reason }) in decisions.new_verdicts {
            let state = cause.map_or("not slow", |_| "slow");
            thalweg_base::debug!("node {node} is {state}: {reason}");
        }
        for command in decisions.commands {
            quorum.propose_as_controller(&command);
        }
    }

    /// Closes the producers' connections once, when this node has handed over because of its
    /// network. They would otherwise wait until all their requests have passed it, and are refused.
    pub(crate) fn release_producers(&mut self) {
        let (Some(cluster), Some(metadata)) = (&mut self.cluster, self.metadata.image()) else {
            return;
        };
        let (node, has_closed) = (
            self.config.node,
            &mut cluster.slow_nodes.has_closed_producers,
        );
        let is_due =
            metadata.condition(node).slow == Some(SlowCause::Network) && metadata.is_demoted(node);
        *has_closed &= is_due;
        let mut led = metadata.sets().filter(|it| it.leader == Some(node));
        if is_due && !*has_closed && !led.any(|it| metadata.is_transfer_due(it)) {
            *has_closed = true;
            self.clients.close_producers();
        }
    }
}

/// Logs a change of a node's condition, which has not yet been applied to `metadata`.
pub(crate) fn log_condition(metadata: &Metadata, node: NodeId, after: Condition) {
    let (before, number) = (metadata.condition(node), node.0);
    match (after.slow, after.demoted_by) {
        _ if (after.slow, after.demoted_by) == (before.slow, before.demoted_by) => {}
        (Some(cause), demoted_by) => thalweg_base::warn!(
            "node {number} is slow, probably because of its {}, and is {}. {}",
            cause.name(),
            demoted_by.map_or("not demoted", |_| "demoted"),
            cause.remedy()
        ),
        (None, Some(DemotedBy::Operator)) if before.slow.is_none() => {
            thalweg_base::info!("node {number} is demoted by an operator")
        }
        // A promotion also clears the name, but notes no recovery.
        (None, _) if before.slow.is_some() && after.recovered_at.is_some() => {
            thalweg_base::info!("node {number} is well again")
        }
        (None, _) => thalweg_base::info!("node {number} is no longer demoted"),
    }
}
