//! The state of a shard, and its event loop: events in, actions out.

use std::sync::Arc;

use crate::api::requests::Requests;
use crate::api::security::control::AccessControl;
use crate::clients::Clients;
use crate::clients::listeners::ListenState;
use crate::config::ShardConfig;
use crate::coordinator::Coordinators;
use crate::disk_retention::DiskRetention;
use crate::metadata::MetadataCopy;
use crate::metadata::controller::Controller;
use crate::metrics::lag::LagMonitor;
use crate::partitions::ReplicaManager;
use crate::safeguards::SafeguardState;
use crate::shard_moves::ShardMoves;
use crate::share_partitions::SharePartitionManager;
use thalweg_base::activity::Activity;
use thalweg_base::liveness::{CORE_STALL_MAX, PAUSE_MAX};
use thalweg_base::{Now, Reading, ShardId, Span, Ticks};
use thalweg_peers::MigratingPeer;
use thalweg_runtime::durations::StageDurations;
use thalweg_runtime::{Actions, Block, CloseReason, ConnectionId, DetachedSocket, Event, Machine};

use super::cluster::ClusterState;
use super::listener_updates::ListenerUpdates;
use super::message::Message;
use super::stop::Lifecycle;
use super::timers::Timer;
use super::turn::Turn;
use super::view::BrokerView;

/// All state of one shard. The driver owns it and calls `handle` for each event and `end_turn`
/// after a batch of them; nothing else changes it.
pub struct Shard {
    pub(super) id: ShardId,
    pub(super) config: ShardConfig,
    pub(super) turn: Turn,
    pub(super) clients: Clients,
    pub(super) access: AccessControl,
    pub(super) requests: Requests,
    /// The partitions of this shard, and its journal.
    pub(super) replicas: ReplicaManager,
    /// The groups and transactions whose partitions of the internal topics this shard leads.
    pub(super) coordinators: Coordinators,
    /// The lag of the coordinators' groups, or `None` while metrics have no reader.
    pub(super) lag: Option<Box<LagMonitor>>,
    /// The share partitions led by this shard, with their acquired records (KIP-932).
    pub(super) share_partitions: SharePartitionManager,
    pub(super) metadata: MetadataCopy,
    /// The metadata controller, present only on shard 0.
    pub(super) controller: Option<Controller>,
    /// Dynamic listeners: the updates that shard 0 performs.
    pub(super) listener_updates: ListenerUpdates,
    pub(super) lifecycle: Lifecycle,
    pub(super) shard_moves: Box<ShardMoves>,
    pub(super) disk_retention: Box<DiskRetention>,
    pub(super) safeguards: SafeguardState,
    /// The cluster state, or `None` on a standalone node.
    pub(super) cluster: Option<Box<ClusterState>>,
}

/// The shard cannot open its partitions, and the process exits.
#[derive(Debug)]
pub(crate) struct Exiting;

/// Returns whether an event needs a full turn whatever it contains. For received bytes and for
/// messages, the request or the message decides.
#[inline]
fn always_affects_storage(event: &Event<Message>) -> bool {
    !matches!(
        event,
        Event::Sent { .. } | Event::Received { .. } | Event::Mesh { .. }
    )
}

impl Machine for Shard {
    type Message = Message;

    fn handle(&mut self, now: Now, event: Event<Message>, actions: &mut Actions<Message>) {
        if now.ticks.since(self.turn.now.ticks) >= PAUSE_MAX {
            self.on_process_paused(now.ticks);
        }
        self.turn.now = now;
        self.replicas.set_time(now.ticks);
        self.turn.may_affect_storage |= always_affects_storage(&event);
        if let Event::Received { count, .. } = event {
            self.count_received(count);
        }
        match event {
            Event::Started => self.started(),
            event if self.is_peer_event(&event) => self.peer_event(event),
            // The connection was accepted just as shutdown began.
            Event::Accepted { connection, .. } if self.lifecycle.stopping.is_some() => {
                actions.close.push((connection, true));
            }
            Event::Accepted {
                connection,
                peer,
                local,
            } => self
                .clients
                .accepted(connection, peer, local, &mut self.turn),
            Event::Received {
                connection,
                block,
                count,
            } => self.received(connection, block, count),
            Event::Sent { connection } => self.clients.connections.sent(connection, now.ticks),
            Event::Closed { connection, reason } => self.closed(connection, reason),
            Event::Detached {
                connection,
                socket,
                block,
            } => self.detached(connection, socket, block),
            Event::Attached { connection } => self.attached(connection),
            Event::Secured {
                connection,
                outcome,
            } => self.secured(connection, outcome),
            Event::Disk(done) => {
                if let Err(error) = &done.result {
                    self.stop_if_deleted(error);
                }
                self.replicas.completed(now, done);
            }
            Event::Bound(outcome) => self.listeners_bound(outcome),
            Event::Dialled { .. } => unreachable!("only a node of a cluster dials"),
            Event::Mesh { from, message } => self.deliver(from, message),
            Event::Clock { is_synchronised } => {
                self.replicas.retention.is_kernel_synced = is_synchronised
            }
            Event::Wake => {
                self.lifecycle.driver_wake_at = None;
                self.wake();
                self.continue_tiering(actions);
            }
            Event::Stop => self.on_stop_signal(),
        }
        self.deliver_local();
    }

    fn end_turn(&mut self, now: Now, actions: &mut Actions<Message>) {
        self.turn.now = now;
        let earlier_sends = actions.send.len();
        // Most turns of a connection's shard only pass requests and responses on.
        if std::mem::take(&mut self.turn.may_affect_storage) || self.lifecycle.stopping.is_some() {
            self.end_full_turn(now, actions);
        } else {
            self.end_turn_of_clients(actions);
        }
        self.count_sent(&actions.send[earlier_sends..]);
        self.turn.end(actions);
        self.clients.listeners.end_turn(actions);
        actions.ask_clock |= std::mem::take(&mut self.replicas.retention.must_query_kernel);
        if self.lifecycle.exit_code.is_some() {
            actions.stopped = self.lifecycle.exit_code;
        }
        let wake = self.next_wake();
        if wake.is_some() && wake != self.lifecycle.driver_wake_at {
            self.lifecycle.driver_wake_at = wake;
            actions.wake_at = wake;
        }
        self.clients.budget.end_turn();
    }

    fn readings(&self, out: &mut Vec<Reading>) {
        self.collect_metrics(out);
    }

    fn take_activity(&mut self, now: Now, out: &mut Vec<Activity>) -> bool {
        self.collect_activity(now, out)
    }

    fn stage_durations(&self) -> Option<StageDurations> {
        let stats = self.clients.connections.stages.as_ref()?;
        Some(stats.durations.clone())
    }

    fn share_summary(&mut self, summary: Arc<[u8]>) {
        if let Some(cluster) = &mut self.cluster {
            cluster.share_summary(summary, self.turn.now.ticks);
        }
    }

    /// A standalone node has no limit, since no other node could take over.
    fn stall_timeout(&self) -> Option<Span> {
        self.cluster.is_some().then_some(CORE_STALL_MAX)
    }
}

impl Shard {
    pub(crate) fn view(&self) -> BrokerView<'_> {
        BrokerView {
            shard: self.id,
            config: &self.config,
            metadata: &self.metadata,
            clients: &self.clients,
            proposed: &self.requests.calls.growth,
            cluster: self.cluster.as_deref(),
            may_be_deposed: self.replicas.may_be_deposed(self.turn.now.ticks),
            now: self.turn.now,
        }
    }

    /// Returns whether the event belongs to a peer link or an early client.
    fn is_peer_event(&self, event: &Event<Message>) -> bool {
        let Some(cluster) = &self.cluster else {
            return false;
        };
        match event {
            Event::Accepted { local, .. } => {
                cluster.peers.is_peer_port(local.port()) || self.is_early()
            }
            Event::Dialled { .. } => true,
            Event::Received { connection, .. }
            | Event::Sent { connection }
            | Event::Secured { connection, .. }
            | Event::Detached { connection, .. }
            | Event::Closed { connection, .. } => {
                cluster.peers.has(*connection) || cluster.early_clients.has(*connection)
            }
            _ => false,
        }
    }

    /// Returns whether this node is still joining its cluster and cannot serve clients.
    fn is_early(&self) -> bool {
        self.lifecycle.stopping.is_none() && self.clients.listeners.state == ListenState::Starting
    }

    fn peer_event(&mut self, event: Event<Message>) {
        self.turn.may_affect_storage = true;
        let now = self.turn.now.ticks;
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        match event {
            Event::Accepted {
                connection, local, ..
            } if !cluster.peers.is_peer_port(local.port()) => {
                cluster.early_clients.accepted(connection, now)
            }
            Event::Received {
                connection,
                block,
                count,
            } if cluster.early_clients.has(connection) => {
                let missing = cluster.peers.awaited(self.turn.now);
                cluster
                    .early_clients
                    .received(connection, block, count, || missing);
            }
            Event::Closed { connection, .. } if cluster.early_clients.has(connection) => {
                cluster.early_clients.closed(connection);
            }
            Event::Accepted {
                connection, peer, ..
            } => cluster.peers.accepted(connection, peer, now),
            Event::Dialled { ticket, outcome } => {
                let context = &mut self.turn.for_peers();
                if let Some(redial_at) = cluster.peers.dialled(ticket, outcome, context) {
                    self.turn.timers.set(redial_at, Timer::Peers);
                }
            }
            Event::Received {
                connection,
                block,
                count,
            } => {
                let context = &mut self.turn.for_peers();
                cluster.peers.received(connection, block, count, context);
            }
            Event::Sent { connection } => cluster.peers.sent(connection, now),
            Event::Secured {
                connection,
                outcome,
            } => cluster.peers.secured(connection, outcome, now),
            Event::Detached {
                connection, socket, ..
            } => {
                if let Some((to, peer)) = cluster.peers.detached(connection, socket) {
                    self.turn.send(to, Message::MigratePeer(Box::new(peer)));
                }
            }
            Event::Closed { connection, .. } => cluster.peers.closed(connection),
            _ => {}
        }
    }

    /// Takes another node's connection that a different shard has accepted.
    pub(super) fn peer_migrated(&mut self, peer: MigratingPeer) {
        if let Some(cluster) = &mut self.cluster {
            cluster.peers.migrated(peer);
        }
    }

    /// Passes the link delays to replication before the tick checks the followers' timeouts.
    fn peers_timer(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            let delay_to = |node| cluster.peers.delay_to(node, self.turn.now.ticks);
            cluster.relayed.relay.update_delays(delay_to);
            let relayed = |peer| cluster.relayed.delay_to(peer);
            (cluster.replicator)
                .set_link_delays(|it| relayed(it).unwrap_or_else(|| delay_to(it.node)));
        }
        self.notify_link_ends();
        self.peers_tick();
    }

    /// Handles a peer or client connection that has migrated to this shard.
    fn attached(&mut self, id: ConnectionId) {
        let cluster = self.cluster.as_mut();
        if !cluster.is_some_and(|cluster| cluster.peers.attached(id, &mut self.turn.for_peers())) {
            self.clients.attached(id, &mut self.turn);
            // Its user may have been removed, or its throttle time may have ended, on the way.
            self.close_if_user_removed(id);
            self.end_throttle(id);
        }
    }

    /// Sends a connection to another shard. Its kept fetch belongs to this one.
    fn detached(&mut self, id: ConnectionId, socket: DetachedSocket, block: Option<Block>) {
        self.end_kept_fetch(id);
        self.clients.detached(id, socket, block, &mut self.turn);
    }

    fn closed(&mut self, connection: ConnectionId, _reason: CloseReason) {
        self.end_fetches_of(connection);
        self.end_kept_fetch(connection);
        self.end_share_sessions_of(connection);
        self.requests.forget_amendments(connection);
        self.drop_held_request(connection);
        self.clients.closed(connection, &mut self.turn);
    }

    /// Handles received bytes. A `count` of 0 means that the client has shut down its sending side.
    fn received(&mut self, id: ConnectionId, block: Block, count: usize) {
        let now = self.turn.now.ticks;
        if !self.clients.received(id, block, count, now) {
            return;
        }
        if count == 0 {
            self.end_fetches_of(id);
        }
        self.read_requests(id);
        self.clients.connections.touch(id);
    }

    /// Dispatches a connection's requests until its budget for this turn is spent.
    fn read_requests(&mut self, id: ConnectionId) {
        let now = self.turn.now.ticks;
        let limit = self.replicas.journal.backlog_limit();
        loop {
            let is_busy = self.requests.calls.is_busy();
            let Some(frame) = self.clients.next_frame(id, is_busy, limit, now) else {
                break;
            };
            self.on_frame(id, frame.bytes);
            if !frame.has_more {
                break;
            }
        }
        if self.clients.frames_end(id) {
            self.end_fetches_of(id);
        }
    }

    /// Runs due timers, sliced work, and the connections that used up their budget of the last
    /// turn.
    fn wake(&mut self) {
        while let Some(timer) = self.turn.timers.pop_due(self.turn.now.ticks) {
            let (replicas, image, turn) = (&self.replicas, self.metadata.image(), &mut self.turn);
            match timer {
                Timer::FetchDeadline(token) => self.on_fetch_timer(token),
                Timer::Connection(id) => {
                    (self.clients.connections).check_timeouts(id, turn.now.ticks, &mut turn.timers)
                }
                Timer::FailedLogin(token) => self.end_failed_login(token),
                Timer::Throttle(id) => self.end_throttle(id),
                Timer::QuotaUsage => self.report_usage(),
                Timer::ConnectionQuota => self.clients.connection_quota_timer(turn),
                Timer::Memory => self.clients.check_memory(turn),
                // `resume_paused_fetches` does the work, below.
                Timer::HeldRequests => {}
                Timer::InternalTopics(token) => self.query_share_coordinator_again(token),
                Timer::Groups => self.coordinators.groups.wake(turn),
                Timer::GroupLoad => self.coordinators.groups.load_groups(replicas, image, turn),
                Timer::Transactions => self.coordinators.transactions.wake(turn),
                Timer::TransactionLoad => {
                    self.coordinators.transactions.load(replicas, image, turn)
                }
                Timer::ShareGroups => self.coordinators.shares.wake(turn),
                Timer::ShareLoad => self.coordinators.shares.load(replicas, image, turn),
                Timer::ShareLocks => self.share_partitions.wake(replicas, turn),
                Timer::Lag => self.continue_lag_round(),
                Timer::Tick => self.tick(),
                Timer::Disk => self.check_disk(),
                Timer::Peers => self.peers_timer(),
                Timer::ShardMoves => self.on_shard_moves_timer(),
                Timer::StopDeadline => self.stop_deadline(),
            }
        }
        let calls = &self.requests.calls;
        self.turn
            .timers
            .drop_fetch_deadlines(|token| !calls.is_open(token));
        self.resume_paused_fetches();
        self.continue_long_work();
        self.clients.budget.keep_half();
        for _ in 0..self.clients.connections.runnable_count() {
            if self.clients.budget.is_spent() {
                break;
            }
            if let Some(id) = self.clients.connections.next_runnable() {
                self.read_requests(id);
                self.clients.connections.touch(id);
            }
        }
    }

    /// Settles the partitions, and then hands the work of clients, journal and peers to the driver.
    #[inline]
    fn end_full_turn(&mut self, now: Now, actions: &mut Actions<Message>) {
        self.replicas.set_time(now.ticks);
        self.settle();
        self.announce_full_disk();
        self.deliver_local();
        // By now the groups have the offsets that became durable with the markers.
        if !self.replicas.decided.is_empty() {
            for decided in std::mem::take(&mut self.replicas.decided) {
                self.coordinators.groups.on_txn_marker(decided);
            }
        }
        if self.lifecycle.stopping.is_some() {
            self.continue_stop(actions);
            self.deliver_local();
        }
        self.end_turn_of_clients(actions);
        self.replicas.end_turn(now, &mut actions.disk);
        if self.cluster.is_some() {
            // Sends the write group that was just sealed in parallel with the local write.
            self.replicate();
            self.deliver_local();
            if let Some(cluster) = &mut self.cluster {
                cluster.end_turn(actions);
            }
        }
        self.lifecycle.finish_stop(&self.replicas);
        self.turn.storage_wake_at = self.replicas.wake_at(now.ticks);
    }

    #[inline]
    fn end_turn_of_clients(&mut self, actions: &mut Actions<Message>) {
        let is_busy = self.requests.calls.is_busy();
        if self.clients.connections.has_work() {
            self.clients.end_turn(is_busy, &mut self.turn, actions);
        }
    }

    /// Acts on the journal's progress: sends replies that became durable, applies metadata changes,
    /// completes reads.
    fn settle(&mut self) {
        if self.cluster.is_some() {
            self.on_link_events();
            self.replicate();
        }
        self.replicas.settle(&mut self.turn);
        self.replicas
            .continue_compaction(&self.metadata, &self.config, self.turn.now);
        self.settle_metadata();
        if let Some(cluster) = &mut self.cluster {
            let reports = cluster.repair(&mut self.replicas, &self.metadata, self.turn.now);
            self.propose_detached(reports);
            self.report_flushed();
            self.run_controller_if_needed();
            self.listen_if_registered();
            self.send_refusals();
            self.complete_held_metadata();
            self.disconnect_due_clients();
            self.continue_controlled_shutdown();
        }
        if self.replicas.has_failed() && !self.metadata.failed.contains(&self.id) {
            self.local_journal_failed();
        }
    }

    fn next_wake(&self) -> Option<Ticks> {
        let in_slices = !self.requests.long.is_empty() || !self.metadata.changes.is_empty();
        let is_reading = self.clients.connections.runnable_count() > 0;
        let has_proposals = self.controller.as_ref().is_some_and(Controller::has_unsent);
        if is_reading || in_slices || has_proposals {
            return Some(self.turn.now.ticks);
        }
        let reply_memory = &self.clients.connections.reply_memory;
        Ticks::earliest([
            self.turn.timers.next(),
            self.turn.storage_wake_at,
            reply_memory.wake_at(self.turn.now.ticks),
            self.next_pause_check(),
        ])
    }
}
