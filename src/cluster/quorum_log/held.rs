//! The controller holds a client's command until it knows that the command may still run.
//!
//! After the command has arrived, the controller sends a probe to its proposer and to the voters.
//!
//! - The proposer's response has the time that the command has left. The controller counts that
//!   from the moment at which it sent the probe, so any delay of either message only shortens it.
//! - The responses of a majority show that the controller is not cut off. Its entry would otherwise
//!   stay in its log, and be committed whenever it is elected again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::recent::CommandId;
use super::{ClientOrigin, Command, In, NodeId, Origin, Out, PROBE, QuorumLog, Refused, Verdict};
use crate::deadline::DECISION_WAIT_MAX;
use thalweg_base::{Span, Ticks};

/// A command that is decided this soon after its request was concurrent with all that overtook it.
/// Two clients that change one resource at the same time both succeed.
const CONCURRENT_MAX: Span = Span::millis(250);

/// A probe, which its response repeats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub term: u64,
    number: u64,
    /// The controller's time, which means nothing on other nodes.
    sent: Ticks,
}

impl Probe {
    pub fn write(self, out: &mut Out) {
        [self.term, self.number, self.sent.0]
            .into_iter()
            .for_each(|it| out.u64(it));
    }

    pub fn read(bytes: &mut In<'_>) -> Option<Self> {
        let (term, number, sent) = (bytes.u64()?, bytes.u64()?, Ticks(bytes.u64()?));
        Some(Self { term, number, sent })
    }
}

/// The time since a command's request, and until its `Deadline::decide_by`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub age: Span,
    pub left: Span,
}

impl Timing {
    fn after(self, span: Span) -> Self {
        Self {
            age: Span(self.age.0.saturating_add(span.0)),
            left: Span(self.left.0.saturating_sub(span.0)),
        }
    }
}

struct HeldCommand {
    origin: Origin,
    command: Command,
    /// The number of the first probe after the command's arrival.
    probe: u64,
    arrived: Ticks,
    /// The proposer's confirmation, and a time before it was given.
    confirmed: Option<(Timing, Ticks)>,
}

/// The clients' commands that this Raft leader has not decided yet.
#[derive(Default)]
pub(super) struct Held {
    /// The commands of each proposer, in the order in which they must be decided.
    commands: BTreeMap<NodeId, VecDeque<HeldCommand>>,
    /// The number of the last probe that was sent.
    probes: u64,
    /// The number of the last probe that each node has answered.
    answered: BTreeMap<NodeId, u64>,
    /// Whether a command has arrived since the last probe, or that probe may have been lost.
    pub is_probe_due: bool,
}

impl Held {
    pub fn clear(&mut self) {
        self.commands.clear();
    }
}

impl QuorumLog {
    /// Holds a client's command. A node that does not lead drops it, like any other command.
    pub(super) fn hold(&mut self, origin: Origin, command: Command) {
        if !self.quorum.leads() {
            return;
        }
        let held = HeldCommand {
            origin,
            command,
            probe: self.held.probes + 1,
            arrived: self.now,
            confirmed: None,
        };
        let commands = self.held.commands.entry(origin.node).or_default();
        commands.push_back(held);
        self.held.is_probe_due = true;
    }

    /// Handles a `PROPOSE_FOR_CLIENT` without its kind. Returns `None` if it is malformed.
    pub(super) fn on_client_command(&mut self, node: NodeId, mut bytes: In<'_>) -> Option<()> {
        let (id, first_id, known_version) = (bytes.u64()?, bytes.u64()?, bytes.u64()?);
        let client = Some(ClientOrigin {
            command: CommandId { node, first_id },
            known_version,
            is_delayed: id != first_id,
        });
        let origin = Origin { node, id, client };
        match serde_json::from_slice(bytes.0) {
            Ok(command) => self.hold(origin, command),
            Err(_) => self.refuse_unknown(origin),
        }
        Some(())
    }

    /// Handles a `PROBE_RESPONSE` without its kind. Returns `None` if it is malformed.
    pub(super) fn on_probe_response(&mut self, from: NodeId, mut bytes: In<'_>) -> Option<()> {
        let probe = Probe::read(&mut bytes)?;
        let mut waiting = BTreeMap::new();
        while bytes.end().is_none() {
            let (id, age, left) = (bytes.u64()?, Span(bytes.u64()?), Span(bytes.u64()?));
            waiting.insert(id, Timing { age, left });
        }
        // The probe of another term may be from an earlier process, with another clock.
        if probe.term != self.quorum.term() {
            return Some(());
        }
        self.held.answered.insert(from, probe.number);
        if let Some(commands) = self.held.commands.get_mut(&from) {
            // The proposer has given up the commands that it does not name, or has sent them again.
            commands.retain_mut(|held| {
                held.confirmed = waiting.get(&held.origin.id).map(|it| (*it, probe.sent));
                held.confirmed.is_some() || probe.number < held.probe
            });
        }
        Some(())
    }

    /// Sends a probe if one is due, and decides the commands that are confirmed.
    pub(super) fn decide_held(&mut self) {
        if self.held.commands.is_empty() || !self.is_active_controller() {
            return;
        }
        if std::mem::take(&mut self.held.is_probe_due) {
            self.send_probe();
        }
        let reached = self.probe_of_majority();
        for (node, mut commands) in std::mem::take(&mut self.held.commands) {
            while let Some(held) = commands.front()
                && self.try_decide(held, reached)
            {
                commands.pop_front();
            }
            if !commands.is_empty() {
                self.held.commands.insert(node, commands);
            }
        }
    }

    fn send_probe(&mut self) {
        self.held.probes += 1;
        self.held.answered.insert(self.local_node, self.held.probes);
        let probe = Probe {
            term: self.quorum.term(),
            number: self.held.probes,
            sent: self.now,
        };
        let mut message = Out(vec![PROBE]);
        probe.write(&mut message);
        let proposers = self.held.commands.keys().copied();
        let mut nodes: BTreeSet<NodeId> = self.quorum.voters().all().chain(proposers).collect();
        nodes.remove(&self.local_node);
        let messages = nodes.into_iter().map(|node| (node, message.0.clone()));
        self.outbox.extend(messages);
    }

    /// Returns the number of the last probe that enough voters for a commit have answered.
    fn probe_of_majority(&self) -> u64 {
        let of_majority = |voters: Vec<NodeId>| {
            let answered = |node| self.held.answered.get(&node).copied().unwrap_or(0);
            let mut numbers: Vec<u64> = voters.into_iter().map(answered).collect();
            numbers.sort_unstable_by(|one, other| other.cmp(one));
            numbers.get(numbers.len() / 2).copied().unwrap_or(0)
        };
        let voters = self.quorum.voters();
        of_majority(voters.voters.clone()).min(of_majority(voters.all().collect()))
    }

    /// Decides or rejects a command, and returns false if it must wait instead. A majority has
    /// answered the probe `reached`.
    fn try_decide(&mut self, held: &HeldCommand, reached: u64) -> bool {
        let (mut origin, is_local) = (held.origin, held.origin.node == self.local_node);
        let timing = if is_local {
            self.local_timing(origin.id)
        } else {
            (held.confirmed).map(|(timing, at)| timing.after(self.now.since(at)))
        };
        let is_expired = timing.map_or(is_local, |it| it.left == Span(0));
        if is_expired || timing.is_none() && self.now.since(held.arrived) >= DECISION_WAIT_MAX {
            self.reject(origin, Verdict::Expired);
            return true;
        }
        let Some(timing) = timing.filter(|_| held.probe <= reached) else {
            return false;
        };
        if is_local {
            self.mark_confirmed(origin.id);
        }
        if let Some(client) = &mut origin.client {
            client.is_delayed |= timing.age >= CONCURRENT_MAX;
        }
        let deferred = self.deferred.len();
        self.decide(origin, &held.command);
        // During a transfer of leadership the command stays here, where its deadline is checked.
        let is_decided = self.deferred.len() == deferred;
        self.deferred.truncate(deferred);
        is_decided
    }

    /// Rejects a command on the active controller, once its proposer has all earlier changes.
    pub(super) fn reject(&mut self, origin: Origin, verdict: Verdict) {
        if let Some(speculative) = &self.speculative {
            self.refused.push(Refused {
                version: speculative.version(),
                node: origin.node,
                id: origin.id,
                verdict,
            });
        }
    }
}
