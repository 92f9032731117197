//! Kafka's separate controllers and brokers (`process.roles`).
//!
//! The controllers form a cluster from their list, like combined nodes. A broker is not in that
//! list, and joins under its `node.id`. Its configuration has no address for other nodes, because
//! Kafka's brokers replicate through a client listener. So it chooses one: see `PeerList::locate`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use thalweg_admin::BrokerConfig;
use thalweg_base::NodeId;
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_cluster::roles::Role;
use thalweg_runtime::real::Listeners;
use thalweg_shard::Peer;

use super::join::{ADDRESS, JOIN, Notices, local_host};
use super::topology::{ROLES, has_role};
use super::{PeerList, VOTERS, bootstrap, controller_listener, is_loopback, parse};
use crate::data_dir;
use crate::sockets;

const RESOLVE_WAIT: Duration = Duration::from_millis(200);

/// Returns the role that `process.roles` names.
fn declared(broker: &BrokerConfig) -> Role {
    let roles = broker.value_of(ROLES).unwrap_or_default();
    match (has_role(roles, "broker"), has_role(roles, "controller")) {
        (true, false) => Role::Broker,
        (false, true) => Role::Controller,
        _ => Role::Combined,
    }
}

/// Returns true for a separate controller. Earlier releases ignored `process.roles`, so a node that
/// has a listener for clients stays a broker. Kafka refuses such a configuration.
pub fn is_controller(broker: &BrokerConfig) -> bool {
    declared(broker) == Role::Controller && controller_listener::has_no_other(broker)
}

/// Resolves a separate broker that has a list of controllers, and returns `None` for other nodes.
pub fn resolve_broker(
    broker: &BrokerConfig,
    node: Option<NodeId>,
    directory: &Path,
) -> Result<Option<PeerList>, Failure> {
    let given = |key| broker.given(key).filter(|text| !text.trim().is_empty());
    let mut lists = [VOTERS, bootstrap::KEY].into_iter();
    let list = lists.find_map(|key| Some((key, given(key)?)));
    let is_broker = declared(broker) == Role::Broker && given(JOIN).is_none();
    let Some((key, list)) = list.filter(|_| is_broker) else {
        return Ok(None);
    };
    let wrong = |why| Failure::config(format!("{key}: {why}"));
    let (controllers, node) = (parse(list).map_err(wrong)?, required_id(node)?);
    if key == VOTERS && controllers.iter().any(|it| it.node == node) {
        return Ok(None);
    }
    let address = given(ADDRESS).map(|text| HostPort::parse(text, "--peer-address"));
    let address = address.transpose()?;
    let stored = data_dir::peer_address(directory).and_then(|it| Peer::at(node, &it));
    let local = match address.clone() {
        Some(HostPort { host, port }) => Peer { node, host, port },
        None => stored.unwrap_or(Peer {
            node,
            host: String::new(),
            port: 0,
        }),
    };
    let seed = |Peer { host, port, .. }| HostPort { host, port };
    let seeds = controllers.iter().cloned().map(seed).collect();
    // Nodes need no secret if all of them are on loopback, and a chosen address then is.
    let mut peers = controllers;
    peers.extend(address.as_ref().map(|_| local.clone()));
    let mut list = PeerList::of(peers, local, broker, true).map_err(wrong)?;
    (list.seeds, list.joins, list.must_locate) = (seeds, true, address.is_none());
    if address.is_some() {
        list.check_address()?;
    }
    Ok(Some(list))
}

/// Sets the node's role. Returns a note if that is not the declared one.
pub fn assign_role(
    peers: Option<&mut PeerList>,
    broker: &BrokerConfig,
    node: Option<NodeId>,
) -> Result<Option<String>, Failure> {
    let (declared, is_controller) = (declared(broker), is_controller(broker));
    let Some(list) = peers else {
        if !is_controller {
            return Ok(None);
        }
        return Err(Failure::config(format!(
            "a separate controller needs {VOTERS} or {}, and a data directory that has not run \
             alone",
            bootstrap::KEY
        )));
    };
    let why = match declared {
        Role::Combined => return Ok(None),
        Role::Broker if !list.joins => "it is in the list of voters",
        Role::Controller if !is_controller => "it has a listener for clients",
        Role::Broker | Role::Controller => {
            if list.joins {
                required_id(node)?;
            }
            list.role = declared;
            return Ok(None);
        }
    };
    let note = format!("{ROLES} has no effect: this node is broker and controller, as {why}");
    Ok(Some(note))
}

fn required_id(node: Option<NodeId>) -> Result<NodeId, Failure> {
    let why = || format!("a node with a single role in {ROLES} needs node.id, as in Kafka");
    node.ok_or_else(|| Failure::config(why()))
}

impl PeerList {
    /// Chooses the peer address of a separate broker that has no `peer.address`. It keeps its last
    /// one if it can. Otherwise it takes this machine's address on the route to the controllers,
    /// and their port unless that is needed here. `taken` are this process's other ports.
    ///
    /// Waits until a controller's name resolves, since a container has none before it starts.
    pub fn locate(&mut self, taken: &[u16]) -> Result<(), Failure> {
        if !self.must_locate {
            return Ok(());
        }
        let HostPort { host, port: stored } = self.listener.clone();
        let is_kept = stored != 0 && bootstrap::is_here(&host);
        let host = if is_kept { host } else { self.await_route() };
        // A controller on this machine may start later, and needs its port then.
        let is_shared = self.seeds.iter().any(|it| bootstrap::is_here(&it.host));
        let usual = if is_shared { 0 } else { self.seeds[0].port };
        let mut at = HostPort { host, port: 0 };
        let ip = at.resolve_own("--peer-address")?[0].ip();
        let probe = |port| sockets::with_retry(|| Listeners::bind(&[SocketAddr::new(ip, port)], 1));
        let wanted = [stored, usual].into_iter();
        let mut wanted = wanted.filter(|port| *port != 0 && !taken.contains(port));
        let free = wanted.find_map(|port| probe(port).ok());
        let free = free.map_or_else(|| probe(0), Ok);
        let free = free.map_err(|error| sockets::unavailable(&error, "--peer-address"))?;
        at.port = free.addresses()[0].port();
        (self.local.host, self.local.port) = (at.host.clone(), at.port);
        self.listener = at;
        Ok(())
    }

    fn await_route(&self) -> String {
        let mut notices = Notices::since(Instant::now());
        loop {
            let routes = self.seeds.iter().map(local_host);
            let best = routes.min_by_key(|it| it.as_ref().map_or(2, |it| is_loopback(it).into()));
            match best.expect("there is a controller") {
                Ok(host) => return host,
                Err(why) => notices.warn(|| format!("waiting for a controller: {why}")),
            }
            std::thread::sleep(RESOLVE_WAIT);
        }
    }
}
