//! Graceful shutdown: stops accepting and reading, sends outstanding replies, then flushes and
//! seals the journal.
//!
//! A cluster member first does a controlled shutdown: it transfers its leaderships and keeps
//! serving until clients have been redirected. Most would not find the new leaders from a closed
//! connection alone. See `Workaround::RedirectLonger` and `Workaround::RedirectRepeatedFetch` for
//! those that need longer.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::clients::connections::Connections;
use crate::clients::listeners::ListenState;
use crate::clients::migration::RoutingCounts;
use crate::partitions::ReplicaManager;
use crate::workarounds::Workaround;
use thalweg_base::limits::STOP_WAIT;
use thalweg_base::{ShardId, Span, Ticks};
use thalweg_cluster::{Command, NodeState, ReplicaSet};
use thalweg_replication::awaited_successors;
use thalweg_runtime::{Actions, ConnectionId, DiskError};

use super::machine::Shard;
use super::message::Message;
use super::timers::Timer;

/// The exit code after a storage failure (EX_IOERR of sysexits.h).
pub const EXIT_STORAGE: u8 = 74;

/// How long a controlled shutdown waits for a controller, or for a replica that could take over.
const LEAVE_MAX: Span = Span::seconds(1);
/// How long it waits for transfers that only a slow follower, its catch-up or a slow controller
/// delays. A failover could lose `acks=1` records, or find no replica to elect.
const TRANSFER_MAX: Span = STOP_WAIT;
/// How long the node keeps redirecting clients after the transfers. Active clients notice
/// immediately, and the others after their 100 ms retry backoff.
const REDIRECT_WAIT: Span = Span::millis(200);
/// How long after the stop signal the node keeps redirecting the producers that need
/// `Workaround::RedirectLonger`. This is franz-go's default `MetadataMinAge`, so such a client can
/// then refresh its metadata at once. With an age of 10 s, a write waits at most 5 s for that.
const REDIRECT_MAX: Span = Span::seconds(5);
/// How long after the transfers the node waits for the consumers that need
/// `Workaround::RedirectRepeatedFetch`. They repeat a fetch after a second.
const REPEATED_FETCH_WAIT: Span = Span::seconds(3);
/// The time from the stop signal until outstanding replies are dropped, however it was spent.
const SHUTDOWN_MAX: Span = Span(LEAVE_MAX.0 + STOP_WAIT.0);
const _: () = assert!(REDIRECT_MAX.0 < STOP_WAIT.0);
/// The first Produce version whose response has leader hints (KIP-951).
const PRODUCE_HINTS_SINCE: i16 = 10;

/// The progress of a controlled shutdown.
#[derive(Debug)]
pub struct ControlledShutdown {
    since: Ticks,
    /// The time at which the last transferable leadership moved away.
    done_at: Option<Ticks>,
    /// The last time at which leaderships were about to move, or else `since`.
    moving_at: Ticks,
    /// The producer's connection that was last found to need redirects, which saves a search.
    producer: Option<ConnectionId>,
    /// The same for consumers.
    consumer: Option<ConnectionId>,
}

/// The leaderships that a node in controlled shutdown has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaderships {
    /// None that another node could take.
    Moved,
    /// A controller is reachable, and they are about to move.
    Moving,
    /// They lack a controller or a live successor, or only that of the quorum is left.
    Blocked,
}

impl ControlledShutdown {
    fn new(since: Ticks) -> Self {
        Self {
            since,
            done_at: None,
            moving_at: since,
            producer: None,
            consumer: None,
        }
    }

    /// Returns whether to keep serving for a producer that learns of each partition's new leader
    /// only by writing to it. It closes its connection once it has refreshed its metadata.
    fn awaits_producer(&mut self, connections: &Connections, now: Ticks) -> bool {
        let needs_redirects = |id: &ConnectionId| {
            let version = connections.get(*id).and_then(|it| it.produce_version);
            version >= Some(PRODUCE_HINTS_SINCE)
                && connections.needs(*id, Workaround::RedirectLonger)
        };
        let search = || connections.ids().into_iter().find(needs_redirects);
        self.producer = self.producer.filter(needs_redirects).or_else(search);
        self.producer.is_some() && now.since(self.since) < REDIRECT_MAX
    }

    /// Returns whether to keep serving for a consumer that will repeat its fetch on this node.
    fn awaits_consumer(&mut self, connections: &Connections, now: Ticks) -> bool {
        let will_repeat = |id: &ConnectionId| {
            (connections.get(*id)).is_some_and(|it| it.fetches.may_fetch_again())
                && connections.needs(*id, Workaround::RedirectRepeatedFetch)
        };
        let search = || connections.ids().into_iter().find(will_repeat);
        self.consumer = self.consumer.filter(will_repeat).or_else(search);
        self.consumer.is_some()
            && (self.done_at).is_some_and(|at| now.since(at) < REPEATED_FETCH_WAIT)
            && now.since(self.since) < TRANSFER_MAX
    }

    /// Returns whether the node may stop.
    fn may_stop(&mut self, leaderships: Leaderships, now: Ticks) -> bool {
        self.done_at = (leaderships == Leaderships::Moved).then(|| self.done_at.unwrap_or(now));
        if leaderships == Leaderships::Moving {
            self.moving_at = now;
        }
        let is_over = match self.done_at {
            Some(at) => now.since(at) >= REDIRECT_WAIT,
            None => now.since(self.moving_at) >= LEAVE_MAX,
        };
        is_over || now.since(self.since) >= TRANSFER_MAX
    }
}

/// The phases of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopping {
    /// No more requests are read; outstanding replies are sent.
    Draining,
    /// Connections are closed; the journal flushes and writes its seal.
    Sealing,
}

/// The startup and shutdown state of a shard.
#[derive(Debug, Default)]
pub struct Lifecycle {
    /// Whether shard 0 has proposed the leader epoch bump for this start.
    pub has_elected: bool,
    /// Whether every shard has opened its partitions, so that the start can no longer fail.
    pub has_started: bool,
    pub stopping: Option<Stopping>,
    /// During shutdown: the shards without outstanding replies.
    pub drained: BTreeSet<ShardId>,
    /// The exit code after a graceful shutdown.
    pub stop_code: u8,
    /// The process's exit code, once this shard has shut down.
    pub exit_code: Option<u8>,
    /// The wake-up that the driver has pending.
    pub driver_wake_at: Option<Ticks>,
}

impl Shard {
    /// Starts a controlled shutdown. Stops without one if it is already in progress, no peer is
    /// connected, or this node is not registered as live.
    pub(super) fn on_stop_signal(&mut self) {
        let Some(cluster) = self.cluster.as_mut().filter(|it| it.leaving.is_none()) else {
            return self.stop();
        };
        let is_linked = cluster.peers.contacts().any(|(_, it)| it.link.is_some());
        let is_linked = is_linked || cluster.relayed.is_any_up();
        if !is_linked || cluster.local_state(self.metadata.image()) != Some(NodeState::Live) {
            return self.stop();
        }
        cluster.leaving = Some(ControlledShutdown::new(self.turn.now.ticks));
        if self.controller.is_some() {
            let (node, process) = (self.config.node, cluster.peers.config().process);
            self.propose_detached([Command::DrainNode { node, process }]);
        }
    }

    /// Stops the shard once leaderships have moved and clients are redirected. Called once per
    /// turn.
    pub(super) fn continue_controlled_shutdown(&mut self) {
        let is_leaving = self.cluster.as_ref().is_some_and(|it| it.leaving.is_some());
        if !is_leaving || self.lifecycle.stopping.is_some() {
            return;
        }
        let leaderships = self.remaining_leaderships();
        let has_successor = self.has_successor();
        let (connections, now) = (&self.clients.connections, self.turn.now.ticks);
        if let Some(leaving) = self.cluster.as_mut().and_then(|it| it.leaving.as_mut())
            && leaving.may_stop(leaderships, now)
            && !(has_successor && leaving.awaits_producer(connections, now))
            && !(has_successor && leaving.awaits_consumer(connections, now))
        {
            self.stop();
        }
    }

    /// Returns whether the controller has drained this node, and clients can be sent to another.
    fn has_successor(&self) -> bool {
        self.metadata.image().is_some_and(|image| {
            !image.is_live(self.config.node) && image.brokers().any(|node| image.is_live(node))
        })
    }

    /// Returns the state of this node's leaderships. That of the quorum moves last, because the
    /// controller performs the other transfers.
    fn remaining_leaderships(&mut self) -> Leaderships {
        let (node, quorum) = (self.config.node, &self.metadata.quorum);
        let Some(image) = self.metadata.image() else {
            return Leaderships::Moved;
        };
        if !image.nodes().any(|(node, _)| image.is_live(node)) {
            return Leaderships::Moved;
        }
        // The requests of all shards pass through shard 0, so each shard waits for the others.
        let led = || image.sets().filter(|set| set.leader == Some(node));
        let is_shared = |set: &Arc<ReplicaSet>| set.in_sync.len() > 1;
        let is_moving = match image.is_live(node) {
            true => led().any(|set| is_shared(set) && image.set_load(set.id) > 0),
            false => led().any(|set| image.is_transfer_due(set)),
        };
        let is_moving = is_moving || led().any(|set| !awaited_successors(image, set).is_empty());
        if is_moving && !quorum.is_cut_off() && !quorum.is_stalled {
            Leaderships::Moving
        } else if image.is_live(node) || led().any(is_shared) || self.transfer_quorum_leadership() {
            Leaderships::Blocked
        } else {
            Leaderships::Moved
        }
    }

    /// Stops the node if this shard's files were deleted, so that it no longer counts as a replica.
    #[cold]
    pub(super) fn stop_if_deleted(&mut self, error: &DiskError) {
        if error.call == DiskError::DELETION_CHECK && self.lifecycle.exit_code.is_none() {
            thalweg_base::error!(
                "the files of shard {} were deleted; the broker stops",
                self.id
            );
            self.lifecycle.exit_code = Some(EXIT_STORAGE);
        }
    }

    /// Starts the shutdown, after a stop signal or a fatal error.
    pub(super) fn stop(&mut self) {
        if self.lifecycle.stopping.is_some() {
            return;
        }
        self.lifecycle.stopping = Some(Stopping::Draining);
        let RoutingCounts {
            local,
            forwarded,
            migrated,
        } = self.clients.routing;
        thalweg_base::debug!(
            local,
            forwarded,
            migrated,
            "requests by where they were served"
        );
        let leaving = self.cluster.as_ref().and_then(|it| it.leaving.as_ref());
        let latest = leaving.map_or(Ticks::MAX, |it| it.since + SHUTDOWN_MAX);
        let deadline = latest.min(self.turn.now.ticks + STOP_WAIT);
        self.turn.timers.set(deadline, Timer::StopDeadline);
        self.clients.stop();
        self.end_waiting_fetches();
        self.replicas.fail_tiered(&mut self.turn.outbox);
        self.coordinators.groups.end_waits(&mut self.turn);
        self.clients.connections.touch_all();
    }

    /// Drops the outstanding replies and seals the journal when `STOP_WAIT` expires.
    pub(super) fn stop_deadline(&mut self) {
        if self.lifecycle.stopping == Some(Stopping::Draining) {
            thalweg_base::warn!(
                "shutting down with outstanding replies; clients will retry their requests"
            );
            self.seal();
        }
    }

    /// Enters the next phase when the current one is complete. Runs once per turn.
    pub(super) fn continue_stop(&mut self, actions: &mut Actions<Message>) {
        let Some(stopping) = self.lifecycle.stopping else {
            return;
        };
        if self.clients.listeners.state != ListenState::Stopped {
            self.clients.listeners.state = ListenState::Stopped;
            actions.stop_listening = true;
        }
        if stopping == Stopping::Sealing {
            return;
        }
        // Before the election no client waits for a change, and a shard that has failed to start
        // would never apply it.
        let is_early = self.is_single() && !self.lifecycle.has_elected;
        let is_decided = is_early || self.controller.as_ref().is_none_or(|it| it.is_idle());
        if !(self.clients.connections.all_idle() && self.replicas.is_idle() && is_decided) {
            return;
        }
        if self.lifecycle.drained.insert(self.id) {
            for shard in &self.turn.others {
                self.turn.mesh_outbox.push((*shard, Message::Drained));
            }
        }
        // Until then other shards may need this one's partitions for their replies.
        if self.lifecycle.drained.len() == self.config.shards.len() {
            self.seal();
        }
    }

    fn seal(&mut self) {
        self.lifecycle.stopping = Some(Stopping::Sealing);
        for id in self.clients.connections.ids() {
            self.clients.connections.close(id, self.turn.now.ticks);
        }
        if let Some(image) = self.metadata.image().filter(|_| self.cluster.is_some()) {
            let node = self.config.node;
            let all = image.topics().flat_map(|topic| topic.partitions());
            let local = all.filter(|it| it.shard == self.id && it.set.is_some());
            let local = local.filter(|it| image.holds(node, *it));
            self.replicas
                .checkpoint_high_watermarks(local.map(|it| it.stream));
        }
        self.replicas.close();
    }
}

impl Lifecycle {
    /// Sets the exit code once the journal is sealed. Called after the journal's `end_turn`.
    pub(super) fn finish_stop(&mut self, replicas: &ReplicaManager) {
        if self.stopping != Some(Stopping::Sealing) || self.exit_code.is_some() {
            return;
        }
        if replicas.has_failed() {
            self.exit_code = Some(EXIT_STORAGE);
        } else if replicas.journal.is_idle() {
            self.exit_code = Some(self.stop_code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stops_after_the_redirect_wait_or_the_transfer_timeout() {
        let at = |ms| Ticks(0) + Span::millis(ms);
        let begun = || ControlledShutdown::new(at(0));

        let mut leaving = begun();
        assert!(!leaving.may_stop(Leaderships::Moving, at(1_900)));
        assert!(!leaving.may_stop(Leaderships::Moved, at(2_000)));
        assert!(!leaving.may_stop(Leaderships::Moved, at(2_199)));
        assert!(leaving.may_stop(Leaderships::Moved, at(2_200)));

        for (leaderships, limit) in [(Leaderships::Blocked, 1_000), (Leaderships::Moving, 8_000)] {
            let mut stuck = begun();
            assert!(!stuck.may_stop(leaderships, at(limit - 1)));
            assert!(stuck.may_stop(leaderships, at(limit)));
        }
    }
}
