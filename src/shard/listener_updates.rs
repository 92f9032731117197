//! Dynamic listeners: changes of `listeners` while the broker runs (KIP-226).
//!
//! Shard 0 performs updates one at a time. It binds the new addresses for every core first; if a
//! port is taken, the update is rejected and nothing changes. Then it proposes the configuration to
//! the metadata log. Once that is durable, it sends every shard the new listeners, and after them
//! the metadata change, so that all shards have opened and closed theirs before the client gets its
//! reply. A start restores the listeners that were configured dynamically in the same way.

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::api::calls::Call;
use crate::config::address::{Addresses, Listener};
use thalweg_admin::listeners::{dynamic_listeners, listeners_differ};
use thalweg_admin::{InForce, ListenAt, share_a_port};
use thalweg_base::ShardId;
use thalweg_cluster::{BrokerScope, Command, Metadata, Refusal, edited};
use thalweg_log::Overrides;
use thalweg_runtime::{Bind, BindRefusal, Bound, ListenerId};

use super::machine::Shard;
use super::message::{Message, Outcome};
use super::timers::Token;

/// The queue of dynamic listener updates on shard 0.
#[derive(Debug)]
pub struct ListenerUpdates {
    /// Updates that wait for the current one, in FIFO order. Bounded by the calls that shards may
    /// have in flight.
    queue: VecDeque<Proposal>,
    current: Option<ListenerUpdate>,
    next_id: u32,
}

/// Commands proposed by a shard. The one at `index` alters this broker's config.
#[derive(Debug)]
struct Proposal {
    from: ShardId,
    token: Token,
    commands: Vec<Command>,
    index: usize,
}

/// An update in progress.
#[derive(Debug, Default)]
struct ListenerUpdate {
    /// The client's proposal, or `None` when listeners are restored at startup.
    proposal: Option<Proposal>,
    /// The listeners after the update; those without an id are new.
    wanted: Vec<(Option<ListenerId>, ListenAt)>,
    /// The ids of the new listeners, in the order of `wanted`.
    added: Vec<ListenerId>,
    /// The listeners after the update, once the new ones are bound.
    listeners: Vec<Listener>,
    /// This broker's dynamic configuration after the update.
    configs: Overrides,
    /// The reason the update was rejected, if it was. The proposal's other commands still proceed.
    refused: Option<Refusal>,
    /// Whether the update's metadata change has been applied on shard 0.
    is_applied: bool,
}

impl ListenerUpdates {
    /// Creates an empty queue. The `count` static listeners occupy the first ids.
    pub fn new(count: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            current: None,
            next_id: count as u32,
        }
    }
}

/// Returns this broker's dynamic config after `command`, or `None` if the command does not alter
/// it.
fn configs_after(command: &Command, local: BrokerScope, known: &Metadata) -> Option<Overrides> {
    match command {
        Command::AlterBrokerConfig { scope, configs } if *scope == local => Some(configs.clone()),
        Command::EditBrokerConfig { scope, edits } if *scope == local => {
            edited(known.broker_overrides(local), edits).ok()
        }
        _ => None,
    }
}

impl Shard {
    /// Queues a proposal that changes the listeners, and returns every other one. During an update
    /// all proposals that alter this broker's configuration are queued, because they are checked
    /// against the result of the update. Runs on shard 0.
    pub(super) fn intercept_listener_changes(
        &mut self,
        from: ShardId,
        token: Token,
        commands: Vec<Command>,
    ) -> Option<Vec<Command>> {
        let Some(known) = &self.metadata.known else {
            return Some(commands);
        };
        let (local, now) = (
            BrokerScope::Node(self.config.node),
            self.metadata.broker_config(&self.config),
        );
        let is_busy =
            self.listener_updates.current.is_some() || !self.listener_updates.queue.is_empty();
        let index = commands.iter().position(|command| {
            let after = configs_after(command, local, known);
            after.is_some_and(|after| is_busy || listeners_differ(now, now.with(local, &after)))
        });
        let Some(index) = index else {
            return Some(commands);
        };
        self.listener_updates.queue.push_back(Proposal {
            from,
            token,
            commands,
            index,
        });
        self.start_next_listener_update();
        None
    }

    /// Starts the next queued update, unless one is in progress.
    fn start_next_listener_update(&mut self) {
        while self.listener_updates.current.is_none()
            && let Some(proposal) = self.listener_updates.queue.pop_front()
            && let Some(known) = &self.metadata.known
        {
            let local = BrokerScope::Node(self.config.node);
            let configs = configs_after(&proposal.commands[proposal.index], local, known);
            let configs = configs.unwrap_or_else(|| known.broker_overrides(local).clone());
            // Checked again: updates that were queued before it may have changed the listeners.
            match dynamic_listeners(
                self.metadata
                    .broker_config(&self.config)
                    .with(local, &configs),
            ) {
                Ok(wanted) => self.start_listener_update(Some(proposal), wanted, configs),
                Err(error) => self.reject_listener_update(proposal, error.message),
            }
        }
    }

    /// Binds the new listeners; `listeners_bound` continues.
    fn start_listener_update(
        &mut self,
        proposal: Option<Proposal>,
        wanted: Vec<ListenAt>,
        configs: Overrides,
    ) {
        let existing = &self.clients.listeners.addresses.listeners;
        let wanted = wanted.into_iter().map(|one| {
            let matches = |it: &&Listener| it.name == one.name && it.at == one.at;
            (existing.iter().find(matches).map(|it| it.id), one)
        });
        let update = ListenerUpdate {
            proposal,
            wanted: wanted.collect(),
            configs,
            ..ListenerUpdate::default()
        };
        self.bind_listeners(update);
    }

    fn bind_listeners(&mut self, mut update: ListenerUpdate) {
        update.added.clear();
        for (number, one) in &update.wanted {
            if number.is_none() {
                let listener = ListenerId(self.listener_updates.next_id);
                self.listener_updates.next_id += 1;
                update.added.push(listener);
                self.clients.listeners.bind.push(Bind {
                    listener,
                    host: one.at.host.clone(),
                    port: one.at.port,
                });
            }
        }
        let is_bound = update.added.is_empty();
        self.listener_updates.current = Some(update);
        if is_bound {
            self.listeners_bound(Ok(Vec::new()));
        }
    }

    /// Continues the update after the driver has bound all new listeners, or failed and bound none.
    pub(super) fn listeners_bound(&mut self, outcome: Bound) {
        let Some(mut update) = self.listener_updates.current.take() else {
            return;
        };
        let outcome = outcome
            .and_then(|bound| update.updated_listeners(&self.clients.listeners.addresses, &bound));
        match (outcome, update.proposal.take()) {
            (Ok(listeners), Some(proposal)) => {
                update.listeners = listeners;
                self.propose_listeners(update, proposal);
            }
            (Ok(listeners), None) => {
                self.broadcast_listeners(listeners);
                self.all_shards_listen();
            }
            (Err(refusal), Some(proposal)) => {
                let name = update.name_of(refusal.listener);
                self.clients.listeners.close.append(&mut update.added);
                let message = format!("listeners: {name}: {}", refusal.words);
                self.reject_listener_update(proposal, message);
                self.start_next_listener_update();
            }
            (Err(refusal), None) => {
                // The others stay reachable, so that the operator can correct the configuration.
                let name = update.name_of(refusal.listener);
                thalweg_base::error!("listener {name} is not opened: {}", refusal.words);
                update.wanted.retain(|(_, one)| one.name != name);
                self.clients.listeners.close.append(&mut update.added);
                if update.wanted.is_empty() {
                    thalweg_base::error!(
                        "none of the dynamically configured listeners can be opened; using those \
                         of the configuration file"
                    );
                    return self.all_shards_listen();
                }
                self.bind_listeners(update);
            }
        }
    }

    fn propose_listeners(&mut self, mut update: ListenerUpdate, mut proposal: Proposal) {
        let commands = std::mem::take(&mut proposal.commands);
        update.proposal = Some(proposal);
        self.listener_updates.current = Some(update);
        let token = self.turn.next_token();
        self.requests.calls.open(token, Call::ListenerUpdate);
        let (id, journal) = (self.id, &mut self.owner.journal);
        if let Some(controller) = &mut self.controller {
            controller.propose(journal, id, token, commands);
        }
    }

    /// Rejects the command that changes the listeners. The proposal's other commands are still
    /// decided.
    fn reject_listener_update(&mut self, mut proposal: Proposal, message: String) {
        let refusal = Refusal::NotPossible {
            why: message.into(),
        };
        proposal.commands.remove(proposal.index);
        if proposal.commands.is_empty() {
            let (from, token) = (proposal.from, proposal.token);
            let outcomes = vec![Err(refusal)];
            return self.turn.send(from, Message::Proposed { token, outcomes });
        }
        let update = ListenerUpdate {
            refused: Some(refusal),
            is_applied: true,
            ..ListenerUpdate::default()
        };
        self.propose_listeners(update, proposal);
    }

    /// Handles a broker config change on shard 0. If it belongs to the current update, sends the
    /// new listeners to all shards ahead of the change.
    pub(super) fn listener_config_applied(&mut self) {
        let (local, now) = (
            BrokerScope::Node(self.config.node),
            self.metadata.broker_config(&self.config),
        );
        let update = self.listener_updates.current.as_ref();
        let matches =
            |update: &ListenerUpdate| !listeners_differ(now, now.with(local, &update.configs));
        if !update.is_some_and(|update| !update.is_applied && matches(update)) {
            return;
        }
        if let Some(update) = &mut self.listener_updates.current {
            update.is_applied = true;
            let listeners = std::mem::take(&mut update.listeners);
            self.broadcast_listeners(listeners);
        }
    }

    /// Completes the current update and responds to the shard that proposed it.
    pub(super) fn listener_update_decided(&mut self, mut outcomes: Vec<Outcome>) {
        let Some(mut update) = self.listener_updates.current.take() else {
            return;
        };
        if !update.is_applied {
            self.clients.listeners.close.append(&mut update.added);
        }
        if let Some(proposal) = update.proposal {
            if let Some(refusal) = update.refused {
                outcomes.insert(proposal.index, Err(refusal));
            }
            let (from, token) = (proposal.from, proposal.token);
            self.turn.send(from, Message::Proposed { token, outcomes });
        }
        self.start_next_listener_update();
    }

    /// Restores the listeners that were configured dynamically before this start, and then lets
    /// every shard listen. Runs on shard 0, once all shards have joined.
    pub(super) fn restore_listeners(&mut self) {
        if self.listener_updates.current.is_some() {
            return;
        }
        let now = self.metadata.broker_config(&self.config);
        if !listeners_differ(InForce::fixed(now.fixed), now) {
            return self.all_shards_listen();
        }
        match dynamic_listeners(now) {
            Ok(wanted) => self.start_listener_update(None, wanted, Overrides::new()),
            Err(error) => {
                let message = error.message;
                thalweg_base::error!(
                    "the dynamically configured listeners are invalid; using those of the \
                     configuration file: {message}"
                );
                self.all_shards_listen();
            }
        }
    }

    /// Applies new listeners on every shard. Runs on shard 0.
    fn broadcast_listeners(&mut self, listeners: Vec<Listener>) {
        self.clients.listeners.log_changes(&listeners);
        let message = || Message::Listeners(listeners.clone());
        self.turn.broadcast(message);
        self.apply_listeners(listeners);
    }

    pub(super) fn apply_listeners(&mut self, listeners: Vec<Listener>) {
        self.clients.apply_listeners(listeners, &mut self.turn);
        self.apply_broker_limits();
    }
}

impl ListenerUpdate {
    /// Returns the name of a newly added listener.
    fn name_of(&self, number: ListenerId) -> String {
        let new = self.wanted.iter().filter(|(number, _)| number.is_none());
        let mut new = self.added.iter().zip(new);
        let found = new.find(|(id, _)| **id == number);
        found.map_or_else(String::new, |(_, (_, one))| one.name.clone())
    }

    /// Returns the listeners after the update, with their bound addresses.
    fn updated_listeners(
        &self,
        addresses: &Addresses,
        bound: &[Vec<SocketAddr>],
    ) -> Result<Vec<Listener>, BindRefusal> {
        let mut added = self.added.iter().zip(bound);
        let mut so_far: Vec<SocketAddr> = Vec::new();
        let mut listeners = Vec::new();
        for (number, one) in &self.wanted {
            let existing = number.and_then(|number| addresses.listener(number));
            let listener = match existing {
                Some(existing) => existing.clone(),
                None => {
                    let Some((number, at)) = added.next() else {
                        continue;
                    };
                    Listener::new(*number, one, at)
                }
            };
            let at = listener.bound.iter();
            let at: Vec<_> = at.map(|ip| SocketAddr::new(*ip, listener.port)).collect();
            let ports = usize::from(addresses.ports);
            let share = |one: &&SocketAddr| so_far.iter().any(|at| share_a_port(one, at, ports));
            if let Some(shared) = at.iter().find(share).filter(|_| existing.is_none()) {
                return Err(BindRefusal {
                    listener: listener.id,
                    words: format!("{shared} is used by another listener; choose another port"),
                });
            }
            so_far.extend(at);
            listeners.push(listener);
        }
        Ok(listeners)
    }
}
