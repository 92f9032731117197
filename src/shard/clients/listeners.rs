//! The listeners of a running shard: replaces them after an update, and tells the driver to bind,
//! open and close them.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::config::address::{Addresses, Listener};
use crate::config::security::SecurityConfig;
use crate::message::Message;
use crate::turn::Turn;
use thalweg_base::Ticks;
use thalweg_runtime::{Actions, Bind, ListenerId};

use super::Clients;

/// Whether clients may connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenState {
    /// Not every shard has joined.
    Starting,
    /// Listening starts at the end of this turn.
    Requested,
    Listening,
    /// The broker shuts down.
    Stopped,
}

/// The listeners, and the pending listener actions for the driver.
#[derive(Debug)]
pub struct Listeners {
    pub addresses: Addresses,
    pub state: ListenState,
    /// The listeners to start accepting on once this shard is listening.
    pub open: Vec<ListenerId>,
    pub close: Vec<ListenerId>,
    pub bind: Vec<Bind>,
    /// Whether to listen early, so that peers can connect before clients are served.
    pub accepts_peers: bool,
    /// The time since which shard 0 has delayed listening until a new cluster's nodes register.
    pub held_since: Option<Ticks>,
    listen_sent: bool,
}

impl Listeners {
    pub fn new(addresses: Addresses) -> Self {
        Self {
            addresses,
            state: ListenState::Starting,
            open: Vec::new(),
            close: Vec::new(),
            bind: Vec::new(),
            accepts_peers: false,
            held_since: None,
            listen_sent: false,
        }
    }

    /// Logs the listeners that `after` adds and removes.
    pub fn log_changes(&self, after: &[Listener], security: &SecurityConfig) {
        let before = &self.addresses.listeners;
        let is_new = |listener: &&Listener| before.iter().all(|it| it.id != listener.id);
        for listener in after.iter().filter(is_new) {
            let (name, port) = (&listener.name, listener.port);
            for address in listener.bound.iter().map(|ip| SocketAddr::new(*ip, port)) {
                thalweg_base::info!("listener {name} is open on {address}");
                if !address.ip().is_loopback() && !security.listeners.contains_key(name) {
                    thalweg_base::warn!(
                        "{address} is reachable from other machines, and has no authentication; \
                         'thalweg secure init' writes a configuration that has"
                    );
                }
            }
        }
        let is_gone = |listener: &&Listener| after.iter().all(|it| it.id != listener.id);
        for listener in before.iter().filter(is_gone) {
            let (name, port) = (&listener.name, listener.port);
            thalweg_base::info!("listener {name} on port {port} is closed");
        }
    }

    /// Hands the pending listener actions to the driver.
    #[inline]
    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        let is_requested = self.state == ListenState::Requested;
        if (is_requested || self.accepts_peers) && !self.listen_sent {
            actions.listen = true;
            self.listen_sent = true;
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
        let ids = |all: &[Listener]| {
            all.iter()
                .map(|current| current.id)
                .collect::<BTreeSet<_>>()
        };
        let after = ids(&listeners);
        let current = &mut self.listeners;
        let before = std::mem::replace(&mut current.addresses.listeners, listeners);
        let before = ids(&before);
        current.open.extend(after.difference(&before));
        current.close.extend(before.difference(&after));
        for id in self.connections.ids() {
            let listener = self.connections.get(id).map(|it| it.listener);
            if listener.is_some_and(|listener| !after.contains(&listener)) {
                let (now, timers) = (turn.now.ticks, &mut turn.timers);
                self.connections.listener_closed(id, now, timers);
            }
        }
    }
}
