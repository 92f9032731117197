//! Dynamic listeners: changes of `listeners` while the broker runs (KIP-226).
//!
//! Shard 0 performs updates one at a time. It binds the new addresses for every core first; if a
//! port is taken, the update is rejected and nothing changes. Then it proposes the configuration to
//! the metadata log. Once that is durable, it sends every shard the new listeners, and after them
//! the metadata change, so that all shards have opened and closed theirs before the client gets its
//! reply. A start restores the listeners that were configured dynamically in the same way.

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::api::calls::{Call, Proposer};
use crate::clients::listeners::Listeners;
use crate::config::ShardConfig;
use crate::config::address::{Addresses, Listener};
use crate::metadata::MetadataCopy;
use crate::view::BrokerView;
use thalweg_admin::listeners::{dynamic_listeners, listeners_differ};
use thalweg_admin::{InForce, ListenAt, share_a_port};
use thalweg_base::ShardId;
use thalweg_cluster::deadline::Deadline;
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
    deadline: Option<Deadline>,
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

/// What the shard has to do next for an update.
pub enum Step {
    /// Proposes the commands of the current update; `on_decided` gets the outcomes.
    Propose(Vec<Command>, Option<Deadline>),
    /// Responds to a shard's proposal.
    Respond(ShardId, Token, Vec<Outcome>),
    /// Lets all shards accept connections at startup, on the restored listeners if there are any.
    Listen(Option<Vec<Listener>>),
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

    /// Returns the index of the command that changes the listeners. During an update every command
    /// that alters this broker's configuration counts, because it is checked against the result.
    pub fn find_update(&self, commands: &[Command], view: &BrokerView<'_>) -> Option<usize> {
        let (image, local) = (view.metadata.image()?, BrokerScope::Node(view.config.node));
        let now = view.metadata.broker_config(view.config);
        let is_busy = self.current.is_some() || !self.queue.is_empty();
        commands.iter().position(|command| {
            let after = configs_after(command, local, image);
            after.is_some_and(|after| is_busy || listeners_differ(now, now.with(local, &after)))
        })
    }

    /// Queues a proposal whose command at `index` changes the listeners.
    pub fn push(
        &mut self,
        from: ShardId,
        token: Token,
        commands: Vec<Command>,
        index: usize,
        deadline: Option<Deadline>,
    ) {
        self.queue.push_back(Proposal {
            from,
            token,
            commands,
            index,
            deadline,
        });
    }

    /// Restores the listeners that were configured dynamically before this start. Runs once all
    /// shards have joined.
    pub fn restore(&mut self, now: InForce<'_>, listeners: &mut Listeners) -> Option<Step> {
        if self.current.is_some() {
            return None;
        }
        if !listeners_differ(InForce::fixed(now.fixed), now) {
            return Some(Step::Listen(None));
        }
        match dynamic_listeners(now) {
            Ok(wanted) => self.bind(ListenerUpdate::new(wanted, listeners), listeners),
            Err(error) => {
                let message = error.message;
                thalweg_base::error!(
                    "the dynamically configured listeners are invalid; using those of the \
                     configuration file: {message}"
                );
                Some(Step::Listen(None))
            }
        }
    }

    /// Starts the next queued update, unless one is in progress.
    fn start_next(
        &mut self,
        metadata: &MetadataCopy,
        config: &ShardConfig,
        listeners: &mut Listeners,
    ) -> Option<Step> {
        let image = metadata.image().filter(|_| self.current.is_none())?;
        let proposal = self.queue.pop_front()?;
        let local = BrokerScope::Node(config.node);
        let configs = configs_after(&proposal.commands[proposal.index], local, image);
        let configs = configs.unwrap_or_else(|| image.broker_overrides(local).clone());
        // Checked again: updates that were queued before it may have changed the listeners.
        match dynamic_listeners(metadata.broker_config(config).with(local, &configs)) {
            Ok(wanted) => {
                let mut update = ListenerUpdate::new(wanted, listeners);
                (update.proposal, update.configs) = (Some(proposal), configs);
                self.bind(update, listeners)
            }
            Err(error) => Some(self.reject(proposal, error.message)),
        }
    }

    /// Asks the driver to bind the new listeners; `on_bound` continues.
    fn bind(&mut self, mut update: ListenerUpdate, listeners: &mut Listeners) -> Option<Step> {
        update.added.clear();
        for (_, one) in update.wanted.iter().filter(|(id, _)| id.is_none()) {
            let listener = ListenerId(self.next_id);
            self.next_id += 1;
            update.added.push(listener);
            listeners.bind.push(Bind {
                listener,
                host: one.at.host.clone(),
                port: one.at.port,
            });
        }
        let is_bound = update.added.is_empty();
        self.current = Some(update);
        if is_bound {
            self.on_bound(Ok(Vec::new()), listeners)
        } else {
            None
        }
    }

    /// Continues the update after the driver has bound all new listeners, or failed and bound none.
    fn on_bound(&mut self, outcome: Bound, listeners: &mut Listeners) -> Option<Step> {
        let mut update = self.current.take()?;
        let outcome = outcome.and_then(|it| update.updated_listeners(&listeners.addresses, &it));
        let (refusal, proposal) = match (outcome, update.proposal.take()) {
            (Ok(updated), Some(proposal)) => {
                update.listeners = updated;
                return Some(self.propose(update, proposal));
            }
            (Ok(updated), None) => return Some(Step::Listen(Some(updated))),
            (Err(refusal), proposal) => (refusal, proposal),
        };
        let name = update.name_of(refusal.listener);
        listeners.close.append(&mut update.added);
        if let Some(proposal) = proposal {
            return Some(self.reject(proposal, format!("listeners: {name}: {}", refusal.words)));
        }
        // The others stay reachable, so that the operator can correct the configuration.
        thalweg_base::error!("listener {name} is not opened: {}", refusal.words);
        update.wanted.retain(|(_, one)| one.name != name);
        if update.wanted.is_empty() {
            thalweg_base::error!(
                "none of the dynamically configured listeners can be opened; using those of the \
                 configuration file"
            );
            return Some(Step::Listen(None));
        }
        self.bind(update, listeners)
    }

    fn propose(&mut self, mut update: ListenerUpdate, mut proposal: Proposal) -> Step {
        let (commands, deadline) = (std::mem::take(&mut proposal.commands), proposal.deadline);
        update.proposal = Some(proposal);
        self.current = Some(update);
        Step::Propose(commands, deadline)
    }

    /// Rejects the command that changes the listeners. The proposal's other commands are still
    /// decided.
    fn reject(&mut self, mut proposal: Proposal, message: String) -> Step {
        let refusal = Refusal::NotPossible {
            why: message.into(),
        };
        proposal.commands.remove(proposal.index);
        if proposal.commands.is_empty() {
            return Step::Respond(proposal.from, proposal.token, vec![Err(refusal)]);
        }
        let update = ListenerUpdate {
            refused: Some(refusal),
            is_applied: true,
            ..ListenerUpdate::default()
        };
        self.propose(update, proposal)
    }

    /// Returns the new listeners if the broker config `now` is the result of the current update.
    fn on_applied(&mut self, now: InForce<'_>, local: BrokerScope) -> Option<Vec<Listener>> {
        let update = self.current.as_mut()?;
        if update.is_applied || listeners_differ(now, now.with(local, &update.configs)) {
            return None;
        }
        update.is_applied = true;
        Some(std::mem::take(&mut update.listeners))
    }

    /// Completes the current update.
    pub fn on_decided(
        &mut self,
        mut outcomes: Vec<Outcome>,
        listeners: &mut Listeners,
    ) -> Option<Step> {
        let mut update = self.current.take()?;
        if !update.is_applied {
            listeners.close.append(&mut update.added);
        }
        let proposal = update.proposal?;
        if let Some(refusal) = update.refused {
            outcomes.insert(proposal.index, Err(refusal));
        }
        Some(Step::Respond(proposal.from, proposal.token, outcomes))
    }
}

/// Returns this broker's dynamic config after `command`, or `None` if the command does not alter
/// it.
fn configs_after(command: &Command, local: BrokerScope, metadata: &Metadata) -> Option<Overrides> {
    match command {
        Command::AlterBrokerConfig { scope, configs } if *scope == local => Some(configs.clone()),
        Command::EditBrokerConfig { scope, edits } if *scope == local => {
            edited(metadata.broker_overrides(local), edits).ok()
        }
        _ => None,
    }
}

impl Shard {
    /// Performs `first`, and starts queued updates until one has to wait. Runs on shard 0.
    pub(super) fn run_listener_updates(&mut self, mut first: Option<Step>) {
        while let Some(step) = first.take().or_else(|| {
            let listeners = &mut self.clients.listeners;
            (self.listener_updates).start_next(&self.metadata, &self.config, listeners)
        }) {
            match step {
                Step::Propose(commands, deadline) => {
                    let call = Call::Proposal(Proposer::ListenerUpdate);
                    let token = self.requests.calls.start(call, &mut self.turn);
                    if let Some(controller) = &mut self.controller {
                        let journal = &mut self.replicas.journal;
                        controller.set_time(self.turn.now.ticks);
                        controller.propose(journal, self.id, token, commands, deadline);
                    }
                }
                Step::Respond(to, token, outcomes) => {
                    self.turn.send(to, Message::Proposed { token, outcomes })
                }
                Step::Listen(restored) => {
                    if let Some(listeners) = restored {
                        self.broadcast_listeners(listeners);
                    }
                    self.turn.broadcast(|| Message::Listen);
                    self.start_listening();
                }
            }
        }
    }

    pub(super) fn listeners_bound(&mut self, outcome: Bound) {
        let step = (self.listener_updates).on_bound(outcome, &mut self.clients.listeners);
        self.run_listener_updates(step);
    }

    /// Handles a broker config change on shard 0. If it belongs to the current update, sends the
    /// new listeners to all shards ahead of the change.
    pub(super) fn listener_config_applied(&mut self) {
        let now = self.metadata.broker_config(&self.config);
        let local = BrokerScope::Node(self.config.node);
        if let Some(listeners) = self.listener_updates.on_applied(now, local) {
            self.broadcast_listeners(listeners);
        }
    }

    /// Applies new listeners on every shard. Runs on shard 0.
    fn broadcast_listeners(&mut self, listeners: Vec<Listener>) {
        (self.clients.listeners).log_changes(&listeners, &self.config.security);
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
    fn new(wanted: Vec<ListenAt>, existing: &Listeners) -> Self {
        let wanted = wanted.into_iter().map(|one| {
            let mut existing = existing.addresses.listeners.iter();
            let same = existing.find(|it| it.name == one.name && it.at == one.at);
            (same.map(|it| it.id), one)
        });
        Self {
            wanted: wanted.collect(),
            ..Self::default()
        }
    }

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
