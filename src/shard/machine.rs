//! The state of a shard, and its event loop: events in, actions out.

use crate::base::{Now, Reading, ShardId, Ticks};
use crate::runtime::{Actions, Block, CloseReason, ConnectionId, Event, Machine};
use crate::shard::api::requests::Requests;
use crate::shard::clients::Clients;
use crate::shard::clients::listeners::ListenState;
use crate::shard::config::ShardConfig;
use crate::shard::coordinator::groups::Coordinator;
use crate::shard::coordinator::shares::ShareCoordinator;
use crate::shard::coordinator::transactions::TransactionCoordinator;
use crate::shard::lending::Lending;
use crate::shard::metadata::MetadataCopy;
use crate::shard::metadata::controller::Controller;
use crate::shard::partitions::Owner;

use super::cluster::Nodes;
use super::listener_updates::ListenerUpdates;
use super::message::{Message, MigratingPeer};
use super::peers::life::SLEEP_MAX;
use super::stop::Life;
use super::timers::Timer;
use super::turn::Turn;

/// All state of one shard. The driver owns it and calls `handle` for each event and `end_turn`
/// after a batch of them; nothing else changes it.
pub struct Shard {
    pub(super) id: ShardId,
    pub(super) config: ShardConfig,
    pub(super) turn: Turn,
    pub(super) clients: Clients,
    pub(super) requests: Requests,
    /// The partitions of this shard, and its journal.
    pub(super) owner: Owner,
    /// Consumer groups whose partition of `__consumer_offsets` this shard owns.
    pub(super) coordinator: Coordinator,
    /// Transactional ids whose partition of `__transaction_state` this shard owns.
    pub(super) transactions: TransactionCoordinator,
    /// Share groups whose partition of `__share_group_state` this shard owns.
    pub(super) shares: ShareCoordinator,
    /// What members of share groups have of this shard's partitions.
    pub(super) lending: Lending,
    pub(super) metadata: MetadataCopy,
    /// Shard 0 only.
    pub(super) controller: Option<Controller>,
    /// Dynamic listeners: the updates that shard 0 performs.
    pub(super) listener_updates: ListenerUpdates,
    pub(super) life: Life,
    /// None: this node is alone.
    pub(super) nodes: Option<Box<Nodes>>,
}

impl Machine for Shard {
    type Message = Message;

    fn handle(&mut self, now: Now, event: Event<Message>, actions: &mut Actions<Message>) {
        if self.nodes.is_some() && now.ticks.since(self.turn.now.ticks) >= SLEEP_MAX {
            self.owner.slept(now.ticks);
        }
        self.turn.now = now;
        match event {
            Event::Started => self.started(),
            event if self.is_of_peers(&event) => self.peer_event(event),
            // It was accepted together with the stop.
            Event::Accepted { connection, .. } if self.life.stopping.is_some() => {
                actions.close.push((connection, true));
            }
            Event::Accepted {
                connection,
                peer,
                local,
            } => {
                let ends = (peer, local);
                self.clients.accepted(connection, ends, &mut self.turn);
            }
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
            } => {
                let turn = &mut self.turn;
                self.clients.detached(connection, socket, block, turn);
            }
            Event::Attached { connection } => self.attached(connection),
            Event::Disk(done) => self.owner.completed(now, done),
            Event::Bound(outcome) => self.listeners_bound(outcome),
            Event::Dialled { .. } => unreachable!("only a node of a cluster dials"),
            Event::Mesh { from, message } => self.deliver(from, message),
            Event::Clock { is_synchronised } => self.life.kernel_clock.vouches = is_synchronised,
            Event::Wake => {
                self.life.driver_wake_at = None;
                self.wake();
            }
            Event::Stop if self.begins_to_leave() => {}
            Event::Stop => self.stop(),
        }
        self.deliver_own();
    }

    fn end_turn(&mut self, now: Now, actions: &mut Actions<Message>) {
        self.turn.now = now;
        self.settle();
        self.deliver_own();
        // Now the groups know of the offsets that became durable with the markers.
        for decided in std::mem::take(&mut self.owner.decided) {
            self.coordinator.decided(decided);
        }
        self.continue_stop(actions);
        self.deliver_own();
        let is_busy = self.requests.calls.is_busy();
        self.clients.end_turn(is_busy, &mut self.turn, actions);
        self.owner.end_turn(now, &mut actions.disk);
        if self.nodes.is_some() {
            // What was sealed just now leaves while the own device writes it.
            self.replicate();
            self.deliver_own();
            if let Some(nodes) = &mut self.nodes {
                nodes.end_turn(actions);
            }
        }
        self.finish_stop();
        actions.mesh.append(&mut self.turn.mesh_outbox);
        actions.errands.append(&mut self.turn.errands);
        actions.chores.append(&mut self.turn.chores);
        self.clients.listeners.end_turn(actions);
        actions.ask_clock |= std::mem::take(&mut self.life.kernel_clock.is_asked);
        if self.life.exit_code.is_some() {
            actions.stopped = self.life.exit_code;
        }
        let wake = self.next_wake();
        if wake.is_some() && wake != self.life.driver_wake_at {
            self.life.driver_wake_at = wake;
            actions.wake_at = wake;
        }
        self.clients.budget.end_turn();
    }

    fn readings(&self, out: &mut Vec<Reading>) {
        self.collect_metrics(out);
    }
}

impl Shard {
    /// True for what happens on links to other nodes.
    fn is_of_peers(&self, event: &Event<Message>) -> bool {
        let Some(nodes) = &self.nodes else {
            return false;
        };
        match event {
            Event::Accepted { local, .. } => nodes.peers.takes(local.port()) || self.is_early(),
            Event::Dialled { .. } => true,
            Event::Received { connection, .. }
            | Event::Sent { connection }
            | Event::Detached { connection, .. }
            | Event::Closed { connection, .. } => {
                nodes.peers.has(*connection) || nodes.callers.has(*connection)
            }
            _ => false,
        }
    }

    /// True while this node is not part of its cluster yet: a client comes too early.
    fn is_early(&self) -> bool {
        self.life.stopping.is_none() && self.clients.listeners.state == ListenState::Starting
    }

    fn peer_event(&mut self, event: Event<Message>) {
        let now = self.turn.now.ticks;
        let Some(nodes) = &mut self.nodes else {
            return;
        };
        match event {
            Event::Accepted {
                connection, local, ..
            } if !nodes.peers.takes(local.port()) => nodes.callers.accepted(connection, now),
            Event::Received {
                connection,
                block,
                count,
            } if nodes.callers.has(connection) => {
                let missing = nodes.peers.awaited(self.turn.now);
                let received = (block, count);
                nodes.callers.received(connection, received, || missing);
            }
            Event::Closed { connection, .. } if nodes.callers.has(connection) => {
                nodes.callers.closed(connection);
            }
            Event::Accepted {
                connection, peer, ..
            } => nodes.peers.accepted(connection, peer, now),
            Event::Dialled { ticket, outcome } => {
                nodes.peers.dialled(ticket, outcome, &mut self.turn);
            }
            Event::Received {
                connection,
                block,
                count,
            } => {
                let turn = &mut self.turn;
                nodes.peers.received(connection, block, count, turn);
            }
            Event::Sent { connection } => nodes.peers.sent(connection, now),
            Event::Detached {
                connection, socket, ..
            } => nodes.peers.detached(connection, socket, &mut self.turn),
            Event::Closed { connection, .. } => nodes.peers.closed(connection),
            _ => {}
        }
    }

    /// Takes another node's connection that a different shard has accepted.
    pub(super) fn peer_migrated(&mut self, peer: MigratingPeer) {
        if let Some(nodes) = &mut self.nodes {
            nodes.peers.migrated(peer);
        }
    }

    /// Tells replication how slow each link is, before the tick checks the followers' timeouts.
    fn peers_timer(&mut self) {
        if let Some(nodes) = &mut self.nodes {
            let delay_to = |node| nodes.peers.delay_to(node, self.turn.now.ticks);
            nodes.replicator.set_link_delays(delay_to);
        }
        self.peers_tick();
    }

    /// A connection has migrated here: another node's, or a client's.
    fn attached(&mut self, id: ConnectionId) {
        let nodes = self.nodes.as_mut();
        if !nodes.is_some_and(|nodes| nodes.peers.attached(id, &mut self.turn)) {
            self.clients.attached(id, &mut self.turn);
        }
    }

    fn closed(&mut self, connection: ConnectionId, _reason: CloseReason) {
        self.end_fetches_of(connection);
        self.end_share_sessions_of(connection);
        self.clients.closed(connection, &mut self.turn);
    }

    /// Bytes were received. A count of 0: the peer has shut down its sending side.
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

    /// Begins the requests that a connection has sent, as far as its budget for this turn goes.
    fn read_requests(&mut self, id: ConnectionId) {
        let now = self.turn.now.ticks;
        loop {
            let is_busy = self.requests.calls.is_busy();
            let Some(frame) = self.clients.next_frame(id, is_busy, now) else {
                break;
            };
            self.dispatch(id, frame.bytes);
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
            match timer {
                Timer::FetchDeadline(token) => self.fetch_deadline(token),
                Timer::Connection(id) => {
                    let now = self.turn.now.ticks;
                    self.clients
                        .connections
                        .check_timeouts(id, now, &mut self.turn.timers);
                }
                Timer::ConnectionQuota => self.clients.connection_quota_timer(&mut self.turn),
                Timer::Memory => self.clients.check_memory(&mut self.turn),
                Timer::Groups => self.coordinator.wake(&mut self.turn),
                Timer::GroupLoad => {
                    let known = self.metadata.known();
                    self.coordinator.load(&self.owner, known, &mut self.turn);
                }
                Timer::Transactions => self.transactions.wake(&mut self.turn),
                Timer::TransactionLoad => self.transactions.load(&self.owner, &mut self.turn),
                Timer::ShareGroups => self.shares.wake(&mut self.turn),
                Timer::ShareLoad => self.shares.load(&self.owner, &mut self.turn),
                Timer::Lending => self.lending.wake(&self.owner, &mut self.turn),
                Timer::Tick => self.tick(),
                Timer::Peers => self.peers_timer(),
                Timer::StopDeadline => self.stop_deadline(),
            }
        }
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

    /// Acts on the journal's progress: sends replies that became durable, applies metadata changes,
    /// completes reads.
    fn settle(&mut self) {
        if self.nodes.is_some() {
            self.hear_peers();
            self.replicate();
        }
        self.owner.settle(&mut self.turn);
        self.go_on_compacting();
        self.settle_metadata();
        if self.nodes.is_some() {
            self.repair();
            self.report_flushed();
            self.tend_if_alarmed();
            self.listen_if_registered();
            self.send_refusals();
            self.answer_held_metadata();
            self.disconnect_due_clients();
            self.go_on_leaving();
        }
        if self.owner.has_failed() && !self.metadata.failed.contains(&self.id) {
            self.own_journal_failed();
        }
    }

    fn next_wake(&self) -> Option<Ticks> {
        let in_slices = !self.requests.long.is_empty() || !self.metadata.changes.is_empty();
        let is_reading = self.clients.connections.runnable_count() > 0;
        let asks = self
            .controller
            .as_ref()
            .is_some_and(Controller::has_unasked);
        if is_reading || in_slices || asks || self.owner.has_more_to_do() {
            return Some(self.turn.now.ticks);
        }
        Ticks::earliest([self.turn.timers.next(), self.owner.journal.wake_at()])
    }
}
