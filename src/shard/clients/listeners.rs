//! The listeners of a running shard: replaces them after an update, and tells the driver to bind,
//! open and close them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::base::Ticks;
use crate::runtime::{Actions, Bind, ListenerId};
use crate::shard::config::address::{Addresses, Listener};
use crate::shard::message::Message;
use crate::shard::turn::Turn;

use super::Clients;

/// Whether clients may connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenState {
    /// Not every shard has joined.
    Starting,
    /// The driver is to be told at the end of this turn.
    Requested,
    Listening,
    /// The broker shuts down.
    Stopped,
}

/// The listeners, and what the driver is to do about them when the turn ends.
#[derive(Debug)]
pub struct Listeners {
    pub addresses: Addresses,
    pub state: ListenState,
    /// To accept connections from, as soon as this shard listens.
    pub open: Vec<ListenerId>,
    pub close: Vec<ListenerId>,
    pub bind: Vec<Bind>,
    /// Other nodes may connect before clients may.
    pub is_for_nodes: bool,
    /// Shard 0: since when clients are held off because nodes of a new cluster have not registered.
    pub held_since: Option<Ticks>,
    is_told: bool,
}

impl Listeners {
    pub fn new(addresses: Addresses) -> Self {
        Self {
            addresses,
            state: ListenState::Starting,
            open: Vec::new(),
            close: Vec::new(),
            bind: Vec::new(),
            is_for_nodes: false,
            held_since: None,
            is_told: false,
        }
    }
}

impl Listeners {
    /// Logs what changes with these.
    pub fn log_changes(&self, after: &[Listener]) {
        let before = &self.addresses.listeners;
        let is_new = |listener: &&Listener| before.iter().all(|own| own.id != listener.id);
        for listener in after.iter().filter(is_new) {
            let (name, port) = (&listener.name, listener.port);
            for address in listener.bound.iter().map(|ip| SocketAddr::new(*ip, port)) {
                tracing::info!("listener {name} is open on {address}");
                if !address.ip().is_loopback() {
                    tracing::warn!(
                        "{address} is reachable from other machines, and there is no \
                         authentication yet"
                    );
                }
            }
        }
        let is_gone = |listener: &&Listener| after.iter().all(|own| own.id != listener.id);
        for listener in before.iter().filter(is_gone) {
            let (name, port) = (&listener.name, listener.port);
            tracing::info!("listener {name} on port {port} is closed");
        }
    }

    /// Once a turn: what the driver is to do.
    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        let is_requested = self.state == ListenState::Requested;
        if (is_requested || self.is_for_nodes) && !self.is_told {
            actions.listen = true;
            self.is_told = true;
        }
        if is_requested {
            self.state = ListenState::Listening;
            actions.serves = true;
        }
        // Listeners rarely change, and this runs in every turn.
        if self.bind.is_empty() && self.close.is_empty() && self.open.is_empty() {
            return;
        }
        actions.bind.append(&mut self.bind);
        actions.shut.append(&mut self.close);
        match self.state {
            ListenState::Starting | ListenState::Requested => {}
            ListenState::Listening => actions.open.append(&mut self.open),
            ListenState::Stopped => self.open.clear(),
        }
    }
}

impl Clients {
    /// Replaces the listeners, and closes the connections of removed ones.
    pub fn apply_listeners(&mut self, listeners: Vec<Listener>, turn: &mut Turn) {
        let ids = |all: &[Listener]| all.iter().map(|own| own.id).collect::<BTreeSet<_>>();
        let after = ids(&listeners);
        let own = &mut self.listeners;
        let before = std::mem::replace(&mut own.addresses.listeners, listeners);
        let before = ids(&before);
        own.open.extend(after.difference(&before));
        own.close.extend(before.difference(&after));
        for id in self.connections.ids() {
            let listener = self.connections.get(id).map(|own| own.listener);
            if listener.is_some_and(|listener| !after.contains(&listener)) {
                let (now, timers) = (turn.now.ticks, &mut turn.timers);
                self.connections.listener_closed(id, now, timers);
            }
        }
    }
}
