//! `--peers`: the configured list of a cluster's nodes.
//!
//! Knows: voters, roles, the peer secret, the peer port, how a new node joins.
//! Must not know: what running nodes send each other.
//! May use: `sockets`, `config_file`, `data_dir`.

pub mod bootstrap;
mod controller_listener;
pub(crate) mod duplicates;
pub(crate) mod join;
mod older_nodes;
mod secrets;
pub(crate) mod separate;
pub(crate) mod topology;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use thalweg_admin::BrokerConfig;
use thalweg_admin::listeners::is_secured;
use thalweg_base::NodeId;
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_cluster::roles::Role;
use thalweg_runtime::real::Listeners;
use thalweg_shard::{Addresses, ClusterConfig, Manifest, Peer};
use uuid::Uuid;

use crate::data_dir::node_id_hint;
use crate::sockets;

pub use secrets::{Secrets, secrets};

pub const VOTERS: &str = "controller.quorum.voters";
const SECRET_FILE: &str = "peer.secret.file";

/// The nodes of a cluster, and which of them this one is.
#[derive(Clone, Debug)]
pub struct PeerList {
    peers: Vec<Peer>,
    local: Peer,
    /// The peer listen address: the controller listener, or else this node's entry in the list.
    listener: HostPort,
    secrets: Secrets,
    /// The address of `--join`, or those of a separate broker's controllers.
    seeds: Vec<HostPort>,
    /// Whether the node has `seeds`, or had them once.
    joins: bool,
    role: Role,
    /// Whether `locate` chooses this node's address.
    must_locate: bool,
}

/// The peer list and the bound sockets for peer connections.
pub struct Peers {
    list: PeerList,
    pub listeners: Listeners,
    /// Whether the node of `--join` knows this one, if it has answered.
    is_member: Option<bool>,
    /// The name of that node's cluster, or empty if it is unknown.
    seed_cluster: String,
}

/// The state of the data directory at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataDirState {
    New,
    /// Created for a node of a cluster.
    Clustered,
    /// Possibly a standalone node's data. Earlier releases ran a node standalone if its voters had
    /// no secret, so it still needs a secret to join a cluster.
    Other,
}

/// Resolves the cluster's nodes, or returns `None` for a standalone node.
///
/// A Kafka config file may list voters that exclude this node, or lack a secret. An existing
/// standalone node then stays standalone, and the reason is added to `notes`. `is_flag` means that
/// the voters come from `--peers`.
pub fn resolve_for(
    broker: &BrokerConfig,
    is_flag: bool,
    node: Option<NodeId>,
    data: DataDirState,
    notes: &mut Vec<String>,
) -> Result<Option<PeerList>, Failure> {
    // A node that lacks only the secret that security needs must not leave its cluster for it.
    let must_join = match data {
        DataDirState::New => true,
        DataDirState::Clustered => is_secured(broker),
        DataDirState::Other => false,
    };
    let read = |list: &str| -> Result<PeerList, String> {
        let may_lack_secret = !is_flag && data != DataDirState::Other;
        let list = PeerList::read(list, broker, node, may_lack_secret)?;
        // The flag overrides the file, and with it the file's controller listener.
        Ok(if is_flag {
            list
        } else {
            list.on_controller_listener(broker)
        })
    };
    let Some(list) = broker.given(VOTERS).map(str::trim) else {
        let read = |list: String| read(&list).map_err(|why| format!("{}: {why}", bootstrap::KEY));
        return match bootstrap::voters(broker, node).and_then(|list| list.map(read).transpose()) {
            // Fail, or each new node with this config would form a separate cluster.
            Err(reason) if must_join => Err(Failure::config(reason)),
            Err(reason) => {
                notes.push(format!("{reason}; this node stays alone, as it was"));
                Ok(None)
            }
            found => {
                notes.extend(bootstrap::note(broker));
                Ok(found.unwrap_or_default())
            }
        };
    };
    let secret = broker.peer_secret_file();
    if !is_flag && !list.contains(',') && !separate::is_controller(broker) {
        return Ok(None);
    }
    match read(list) {
        Ok(list) => Ok(Some(list)),
        Err(reason) if is_flag => Err(Failure::usage(format!("--peers: {reason}"))),
        // Fail, or each new node with this config would form a separate cluster.
        Err(reason) if secret.is_some() || must_join => Err(Failure::config(format!(
            "{VOTERS}: {reason}; omit it for a standalone node"
        ))),
        Err(reason) => {
            notes.push(format!("{VOTERS}: {reason}; this node stays alone"));
            Ok(None)
        }
    }
}

impl PeerList {
    /// The number of nodes, this one included.
    pub fn count(&self) -> usize {
        self.peers.len()
    }

    fn read(
        list: &str,
        broker: &BrokerConfig,
        node: Option<NodeId>,
        may_lack_secret: bool,
    ) -> Result<Self, String> {
        // A single controller needs a cluster too, for its brokers to join.
        let is_controller = separate::is_controller(broker);
        let peers = if is_controller {
            parse(list)
        } else {
            read(list)
        }?;
        duplicates::check(&peers)?;
        let local = local_peer(&peers, node)?.clone();
        Self::of(peers, local, broker, may_lack_secret)
    }

    fn of(
        peers: Vec<Peer>,
        local: Peer,
        broker: &BrokerConfig,
        may_lack_secret: bool,
    ) -> Result<Self, String> {
        if broker.peer_secret_file().is_none() && is_secured(broker) {
            return Err(format!(
                "nodes with TLS, SASL or ACLs need a secret, the same on all, or whoever reaches \
                 their peer port could bypass these: --peer-secret-file FILE, or {SECRET_FILE} in \
                 a configuration file"
            ));
        }
        let secrets = if may_lack_secret && needs_no_secret(broker) {
            Secrets::default()
        } else {
            secrets(broker.peer_secret_file(), &peers)?.at_stage(broker)?
        };
        let (host, port) = (local.host.clone(), local.port);
        Ok(Self {
            peers,
            local,
            listener: HostPort { host, port },
            secrets,
            seeds: Vec::new(),
            joins: false,
            role: Role::Combined,
            must_locate: false,
        })
    }

    /// Uses the controller listener's address for peer connections, if one is configured.
    fn on_controller_listener(mut self, broker: &BrokerConfig) -> Self {
        if let Some(listener) = controller_listener::choose(broker, self.local.port) {
            self.listener.port = listener.port;
            // Nodes on loopback need no secret, so their port must not be opened to the network.
            let is_private = self.secrets.accepts_none() && are_on_loopback(&self.peers);
            if !is_private || is_loopback(&listener.host) {
                self.listener.host = listener.host;
            }
        }
        self
    }

    /// True if the nodes connect over a network without a secret.
    pub(crate) fn is_unprotected(&self) -> bool {
        self.secrets == Secrets::default() && !are_on_loopback(&self.peers)
    }

    /// Returns the warnings about a secret that is missing, or does not protect the node.
    pub(crate) fn secret_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.secrets.warning().map(str::to_owned));
        if self.is_unprotected() {
            warnings.push(format!(
                "all listeners are PLAINTEXT and peer.secret.file is not set: any process that \
                 reaches port {} can act as a node, and read or change all data",
                self.listener.port
            ));
        }
        warnings
    }

    /// Returns this node's id.
    pub fn node(&self) -> NodeId {
        self.local.node
    }

    #[cfg(test)]
    pub(crate) fn role(&self) -> Role {
        self.role
    }

    /// Returns false if the cluster may assign another id than `node`.
    pub(crate) fn has_id(&self) -> bool {
        self.seeds.is_empty()
    }

    /// Returns the address on which this node listens for peers.
    pub(crate) fn listen_address(&self) -> HostPort {
        self.listener.clone()
    }

    /// Binds the port for the other nodes.
    pub fn bind(&self, cores: usize) -> Result<Peers, Failure> {
        let is_listed = self.peers.len() > 1 && !self.joins;
        let flag = if is_listed {
            "--peers"
        } else {
            "--peer-address"
        };
        let addresses = self.listener.resolve_own(flag)?;
        // As in Kafka, a wildcard covers IPv6 too where the machine has it: the voters' names may
        // resolve to nothing else.
        let both_families = [SocketAddr::from((
            Ipv6Addr::UNSPECIFIED,
            self.listener.port,
        ))];
        let listeners = sockets::with_retry(|| match self.listener.concrete_host() {
            Some(_) => Listeners::bind(&addresses, cores),
            None => Listeners::bind(&both_families, cores)
                .or_else(|_| Listeners::bind(&addresses, cores)),
        });
        let listeners = listeners.map_err(|error| {
            if (&self.listener.host, self.listener.port) != (&self.local.host, self.local.port) {
                return sockets::unavailable(&error, "the controller listener in listeners");
            }
            let mut failure = sockets::unavailable(&error, flag);
            // Without --node-id, the node id comes from the data directory.
            let kind = error.error.kind();
            if is_listed && matches!(kind, ErrorKind::AddrNotAvailable | ErrorKind::AddrInUse) {
                failure.message += &format!(
                    "; by --node-id or by its data this machine is node {}: {}",
                    self.local.node.0,
                    node_id_hint(self.local.node)
                );
            }
            failure
        })?;
        Ok(Peers {
            list: self.clone(),
            listeners,
            is_member: None,
            seed_cluster: String::new(),
        })
    }
}

/// Finds this node in `peers`: by id if given, or else as the only entry on this machine.
fn local_peer(peers: &[Peer], node: Option<NodeId>) -> Result<&Peer, String> {
    let is_local = |peer: &&Peer| match node {
        Some(node) => peer.node == node,
        None => bootstrap::is_here(&peer.host),
    };
    let mut found = peers.iter().filter(is_local);
    let reason = match (found.next(), found.next(), node) {
        (Some(local_peer), None, _) => return Ok(local_peer),
        (_, _, Some(node)) => format!("node {} is none of these", node.0),
        (None, ..) => "none of these is known to be this machine".to_owned(),
        _ => "several of these are on this machine".to_owned(),
    };
    let numbers = peers.iter().map(|peer| peer.node.0.to_string());
    let numbers = numbers.collect::<Vec<_>>().join(", ");
    Err(format!("{reason}: set --node-id to one of: {numbers}"))
}

/// Parses a list of `host:port` (ids count from 1) or of Kafka-style `id@host:port` entries.
pub fn read(list: &str) -> Result<Vec<Peer>, String> {
    let peers = parse(list)?;
    match peers.len() {
        0..=1 => Err("list all nodes, including this one".to_owned()),
        _ => Ok(peers),
    }
}

/// Like `read`, but also accepts a single entry.
fn parse(list: &str) -> Result<Vec<Peer>, String> {
    let mut peers: Vec<Peer> = Vec::new();
    for (position, text) in (1..).zip(list.split(',').map(str::trim)) {
        let (node, address) = match text.split_once('@') {
            None => (position, text),
            Some((number, address)) => {
                let number = number.parse::<u16>();
                let message = format!("{text}: a node is written as HOST:PORT or N@HOST:PORT");
                (number.map_err(|_| message)?, address)
            }
        };
        let at = HostPort::read(address);
        let HostPort { host, port } =
            at.map_err(|what| format!("{text}: {what}; write it as HOST:PORT"))?;
        let node = NodeId(node);
        if peers
            .iter()
            .any(|peer| peer.node == node || peer.host == host && peer.port == port)
        {
            return Err(format!("{text} is listed twice"));
        }
        peers.push(Peer { node, host, port });
    }
    Ok(peers)
}

/// True if a configuration names no secret, and declares that Kafka would not authenticate nodes.
pub(crate) fn needs_no_secret(broker: &BrokerConfig) -> bool {
    let is_open = controller_listener::is_all_plaintext(broker) && !is_secured(broker);
    broker.peer_secret_file().is_none() && is_open
}

fn are_on_loopback(peers: &[Peer]) -> bool {
    peers.iter().all(|peer| is_loopback(&peer.host))
}

/// Returns whether `host` is `localhost` or a loopback address. No name is resolved.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Peers {
    /// The number of nodes that the shards start from, which a join has filled in.
    pub fn count(&self) -> usize {
        self.list.count()
    }

    /// Builds the cluster configuration for the shards.
    pub fn config(&self, addresses: &Addresses, manifest: &Manifest) -> ClusterConfig {
        let listeners = addresses.listeners.iter();
        let listeners = listeners.map(|it| it.registration(&self.list.local.host));
        let journals = manifest.shards.iter().map(|shard| shard.incarnation);
        ClusterConfig {
            peers: self.list.peers.clone(),
            joins: self.list.joins,
            role: self.list.role,
            port: self.list.listener.port,
            process: Uuid::new_v4().as_u128() as u64,
            level: thalweg_cluster::MetadataVersion::LATEST.level(),
            listeners: listeners.collect(),
            journals: journals.collect(),
            secret: self.list.secrets.own.clone(),
            other_secret: self.list.secrets.other.clone(),
            recovery: manifest.recovery.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_come_from_the_list_position_or_an_explicit_prefix() {
        let nodes = |list| read(list).map(|all| all.iter().map(|it| it.node.0).collect::<Vec<_>>());

        assert_eq!(nodes("a:1,b:1, c:1").ok(), Some(vec![1, 2, 3]));
        assert_eq!(nodes("7@a:1,9@b:1").ok(), Some(vec![7, 9]));
        for bad in ["a:1", "a:1,a:1", "1@a:1,1@b:1", "x@a:1,b:1", "a,b:1"] {
            assert!(nodes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_node_finds_itself_where_one_of_the_hosts_is_this_machine() {
        let found = |list: &str, node: Option<u16>| {
            let peers = read(list).expect("a list");
            local_peer(&peers, node.map(NodeId)).map(|local| local.node.0)
        };
        // Reserved for documentation (RFC 5737), so never local.
        let [there, away] = ["203.0.113.1:1", "203.0.113.2:1"];

        assert_eq!(found(&format!("localhost:1,{there},{away}"), None), Ok(1));
        assert_eq!(found(&format!("{there},{away},127.0.0.1:1"), None), Ok(3));
        assert_eq!(found(&format!("{there},{away}"), Some(2)), Ok(2));
        for (list, node, expected) in [
            (format!("{there},{away}"), None, "none of these is known"),
            ("localhost:1,localhost:2".to_owned(), None, "several"),
            (format!("{there},{away}"), Some(4), "node 4 is none of"),
        ] {
            let reason = found(&list, node).expect_err("the local node is undetermined");
            assert!(
                reason.contains(expected) && reason.ends_with(": 1, 2"),
                "{reason}"
            );
        }
    }

    #[test]
    fn nodes_on_other_machines_need_a_secret() {
        let local = read("localhost:1,127.0.0.1:2,[::1]:3").expect("a list");
        let remote = read("localhost:1,10.0.0.2:2").expect("a list");

        assert!(secrets(None, &local).is_ok());
        assert!(secrets(None, &remote).is_err());
    }

    #[test]
    fn a_second_line_of_text_is_a_second_secret() {
        let secrets = |file: &[u8]| {
            let Secrets { own: local, other } = Secrets::of(file);
            (local, other)
        };

        let (one, two) = (b"one".to_vec(), b"two".to_vec());
        for file in ["one", "one\n", "one\r\n\n"] {
            assert_eq!(secrets(file.as_bytes()), (one.clone(), None), "{file:?}");
        }
        for file in ["one\ntwo", "one\r\ntwo\r\n"] {
            let both = (one.clone(), Some(two.clone()));
            assert_eq!(secrets(file.as_bytes()), both, "{file:?}");
        }
        let marked = ("\u{feff}one".as_bytes().to_vec(), Some(two));
        assert_eq!(secrets("\u{feff}one\r\ntwo\r\n".as_bytes()), marked);
        for whole in [&b"\x01\n\xff"[..], b"a\nb\nc", "a\n\u{feff}".as_bytes()] {
            assert_eq!(secrets(whole), (whole.to_vec(), None));
        }
    }
}
