//! Graceful shutdown: stops accepting and reading, sends outstanding replies, then flushes and
//! seals the journal.
//!
//! One node of several first gives away what it leads, and serves on until that is done and clients
//! have heard of it: from a closed connection most would not learn who leads now.

use std::collections::BTreeSet;

use crate::base::limits::STOP_WAIT;
use crate::base::{ShardId, Span, Ticks};
use crate::cluster::{Command, NodeState};
use crate::runtime::Actions;
use crate::shard::api::calls::Call;
use crate::shard::clients::listeners::ListenState;
use crate::shard::clients::migration::RoutingCounts;

use super::machine::Shard;
use super::message::Message;
use super::tick::KernelClock;
use super::timers::Timer;

/// The exit code after a storage failure (EX_IOERR of sysexits.h).
pub const EXIT_STORAGE: u8 = 74;

/// A node that stops waits no longer than this for others to lead.
const LEAVE_MAX: Span = Span::seconds(1);
/// When they do, it still tells clients so for this long. Those that write or read hear it at once,
/// and those that were about to wait after an error do so for 100 ms.
const FAREWELL_WAIT: Span = Span::millis(200);

/// A node of several that is about to stop.
#[derive(Debug)]
pub struct Leaving {
    since: Ticks,
    /// Since when it leads nothing that another could.
    done_at: Option<Ticks>,
}

impl Leaving {
    /// `leads`: it leads what another could.
    fn may_stop(&mut self, leads: bool, now: Ticks) -> bool {
        match leads {
            true => self.done_at = None,
            false => drop(self.done_at.get_or_insert(now)),
        }
        let is_known = |at: Ticks| now.since(at) >= FAREWELL_WAIT;
        self.done_at.is_some_and(is_known) || now.since(self.since) >= LEAVE_MAX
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

/// Where a shard is between its start and its end.
#[derive(Debug, Default)]
pub struct Life {
    /// Shard 0: the new leader epoch of this start has been proposed.
    pub has_elected: bool,
    pub stopping: Option<Stopping>,
    /// During shutdown: the shards without outstanding replies.
    pub drained: BTreeSet<ShardId>,
    /// The process's exit code, once this shard has shut down.
    pub exit_code: Option<u8>,
    /// The wake-up that the driver has pending.
    pub driver_wake_at: Option<Ticks>,
    /// How often `Timer::Tick` has fired.
    pub ticks: u64,
    pub kernel_clock: KernelClock,
}

impl Shard {
    /// The process is to stop, and is one of several: others are to lead first. False: there is
    /// nobody else, or it was told so before.
    pub(super) fn begins_to_leave(&mut self) -> bool {
        let (now, node) = (self.turn.now.ticks, self.config.node);
        let own = self.metadata.known().and_then(|known| known.member(node));
        let own = own.map(|own| (own.process, own.state));
        let Some(nodes) = self.nodes.as_mut().filter(|it| it.leaving.is_none()) else {
            return false;
        };
        let process = nodes.peers.config().process;
        let is_linked = nodes.peers.contacts().any(|(_, it)| it.link.is_some());
        if !is_linked || own != Some((process, NodeState::Live)) {
            return false;
        }
        let done_at = None;
        nodes.leaving = Some(Leaving {
            since: now,
            done_at,
        });
        if self.controller.is_some() {
            self.propose(vec![Command::DrainNode { node, process }], Call::Detached);
        }
        true
    }

    /// Once a turn: a node that leaves stops when others lead, and clients know.
    pub(super) fn go_on_leaving(&mut self) {
        let is_leaving = self.nodes.as_ref().is_some_and(|it| it.leaving.is_some());
        if !is_leaving || self.life.stopping.is_some() {
            return;
        }
        let leads = self.leads_for_others();
        let leaving = self.nodes.as_mut().and_then(|nodes| nodes.leaving.as_mut());
        if leaving.is_some_and(|leaving| leaving.may_stop(leads, self.turn.now.ticks)) {
            self.stop();
        }
    }

    /// True if something is led here that another node could lead. The metadata is given away last:
    /// it decides who leads the rest.
    fn leads_for_others(&mut self) -> bool {
        let (Some(nodes), Some(known)) = (&self.nodes, self.metadata.known()) else {
            return false;
        };
        if known.is_there(self.config.node) {
            return true;
        }
        if !known.nodes().any(|(node, _)| known.is_there(node)) {
            return false;
        }
        nodes.replicator.leads() || self.leads_metadata_for_others()
    }

    /// The process was told to stop, or this shard cannot go on.
    pub(super) fn stop(&mut self) {
        if self.life.stopping.is_some() {
            return;
        }
        self.life.stopping = Some(Stopping::Draining);
        let RoutingCounts {
            local,
            forwarded,
            migrated,
        } = self.clients.routing;
        tracing::debug!(
            local,
            forwarded,
            migrated,
            "requests by where they were served"
        );
        self.turn
            .timers
            .set(self.turn.now.ticks + STOP_WAIT, Timer::StopDeadline);
        self.clients.stop();
        self.end_waiting_fetches();
        self.coordinator.end_waits(&mut self.turn);
        self.clients.connections.touch_all();
    }

    /// `STOP_WAIT` is over: outstanding replies are dropped.
    pub(super) fn stop_deadline(&mut self) {
        if self.life.stopping == Some(Stopping::Draining) {
            tracing::warn!(
                "shutting down with outstanding replies; clients will retry their requests"
            );
            self.life.stopping = Some(Stopping::Sealing);
            self.seal();
        }
    }

    /// Once per turn: enters the next phase when the current one is complete.
    pub(super) fn continue_stop(&mut self, actions: &mut Actions<Message>) {
        let Some(stopping) = self.life.stopping else {
            return;
        };
        if self.clients.listeners.state != ListenState::Stopped {
            self.clients.listeners.state = ListenState::Stopped;
            actions.stop_listening = true;
        }
        match stopping {
            Stopping::Draining => {
                if !self.is_drained() {
                    return;
                }
                if !self.life.drained.contains(&self.id) {
                    self.broadcast_drained();
                }
                // Until then other shards may need this one's partitions for their replies.
                if self.life.drained.len() == self.config.shards.len() {
                    self.life.stopping = Some(Stopping::Sealing);
                    self.seal();
                }
            }
            Stopping::Sealing => {}
        }
    }

    /// Once per turn, after the journal's: sets the exit code when the journal is sealed.
    pub(super) fn finish_stop(&mut self) {
        if self.life.stopping != Some(Stopping::Sealing) || self.life.exit_code.is_some() {
            return;
        }
        if self.owner.has_failed() {
            self.life.exit_code = Some(EXIT_STORAGE);
        } else if self.owner.journal.at_rest() {
            self.life.exit_code = Some(0);
        }
    }

    fn broadcast_drained(&mut self) {
        self.life.drained.insert(self.id);
        for shard in &self.turn.others {
            self.turn.mesh_outbox.push((*shard, Message::Drained));
        }
    }

    /// Another shard has no outstanding replies.
    pub(super) fn shard_drained(&mut self, shard: ShardId) {
        self.life.drained.insert(shard);
    }

    fn is_drained(&self) -> bool {
        let decided = self.controller.as_ref().is_none_or(|own| own.is_idle());
        self.clients.connections.all_idle() && self.owner.is_idle() && decided
    }

    fn seal(&mut self) {
        for id in self.clients.connections.ids() {
            self.clients.connections.close(id, self.turn.now.ticks);
        }
        if let Some(known) = self
            .metadata
            .known
            .as_ref()
            .filter(|_| self.nodes.is_some())
        {
            let node = self.config.node;
            let all = known.topics().flat_map(|topic| topic.partitions());
            let own = all.filter(|place| place.shard == self.id && place.set.is_some());
            let own = own.filter(|place| known.holds(node, *place));
            self.owner.keep_committed(own.map(|place| place.stream));
        }
        self.owner.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_stops_once_others_have_led_for_a_while_or_can_not() {
        let at = |ms| Ticks(0) + Span::millis(ms);
        let begun = || Leaving {
            since: at(0),
            done_at: None,
        };

        let mut leaving = begun();
        assert!(!leaving.may_stop(true, at(10)));
        assert!(!leaving.may_stop(false, at(100)));
        assert!(!leaving.may_stop(false, at(299)));
        assert!(leaving.may_stop(false, at(300)));

        let mut in_vain = begun();
        assert!(!in_vain.may_stop(true, at(999)));
        assert!(in_vain.may_stop(true, at(1_000)));
    }
}
