//! `--join` and `--peer-address`: a node of a cluster that has no list of the others.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use thalweg_admin::BrokerConfig;
use thalweg_base::NodeId;
use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_client::address_of;
use thalweg_cluster::roles::Role;
use thalweg_shard::{JoinClient, JoinProgress, Manifest, Peer};
use uuid::Uuid;

use super::{PeerList, Peers, VOTERS, bootstrap};
use crate::data_dir::{self, DataDir, journals};
use crate::sockets;

pub(super) const JOIN: &str = "peer.join";
pub(super) const ADDRESS: &str = "peer.address";

/// How long a new node tries to join. The cluster may be starting too.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// If a node has not joined after these 3 s, it logs the reason.
const NOTICE_WAIT: Duration = Duration::from_secs(3);
const NOTICE_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_WAIT: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Resolves a node that has `--join` or `--peer-address`, or once had `--join`. Returns `None` if
/// a list of nodes applies instead, or the node is standalone.
pub fn resolve(
    broker: &BrokerConfig,
    node: Option<NodeId>,
    directory: &Path,
) -> Result<Option<PeerList>, Failure> {
    let given = |key, flag| {
        let text = broker.given(key).filter(|text| !text.is_empty());
        text.map(|text| HostPort::parse(text, flag)).transpose()
    };
    let (seed, address) = (given(JOIN, "--join")?, given(ADDRESS, "--peer-address")?);
    let has_list = |key| broker.given(key).is_some_and(|list| list.contains(','));
    if has_list(VOTERS) || has_list(bootstrap::KEY) {
        return match seed.or(address) {
            None => Ok(None),
            Some(_) => Err(Failure::usage(format!(
                "--join and --peer-address replace the list of nodes: omit them, or --peers \
                 ({VOTERS} or {} in a file)",
                bootstrap::KEY
            ))),
        };
    }
    let is_foreign =
        data_dir::has_manifest(directory) && !data_dir::was_created_with_peers(directory);
    if seed.is_some() && is_foreign {
        return Err(Failure::data_dir(format!(
            "{} was not created for a cluster, and --join needs an empty directory. To let other \
             nodes join this one, or to give it a new address, use --peer-address without --join",
            directory.display()
        )));
    }
    let node = node.unwrap_or(data_dir::NODE);
    let stored = data_dir::peer_address(directory).and_then(|it| Peer::at(node, &it));
    let joins = seed.is_some() || stored.is_some();
    let local = match (address, stored, &seed) {
        (Some(HostPort { host, port }), ..) => Peer { node, host, port },
        (None, Some(stored), None) => stored,
        (None, Some(stored), Some(_)) if bootstrap::is_here(&stored.host) => stored,
        (None, stored, Some(seed)) => Peer {
            node,
            host: local_host(seed).map_err(|why| Failure::unavailable(format!("--join {why}")))?,
            port: stored.map_or(seed.port, |stored| stored.port),
        },
        (None, None, None) => return Ok(None),
    };
    let mut list =
        PeerList::of(vec![local.clone()], local, broker, false).map_err(Failure::usage)?;
    list.check_address()?;
    (list.seeds, list.joins) = (Vec::from_iter(seed), joins);
    Ok(Some(list))
}

impl PeerList {
    fn join_client(&self, wanted: Option<NodeId>) -> JoinClient {
        let (address, secrets) = (self.local.address(), &self.secrets);
        JoinClient::new(address, wanted, &secrets.own, secrets.other.as_deref())
            .with_role(self.role)
    }

    pub(super) fn check_address(&self) -> Result<(), Failure> {
        if self.listener.concrete_host().is_some() && self.listener.port != 0 {
            return Ok(());
        }
        let why = "--peer-address: name the host and port at which the other nodes reach this one";
        Err(Failure::usage(why))
    }
}

/// Logs why a start is waiting: after `NOTICE_WAIT`, and then once a minute.
pub(super) struct Notices {
    due_at: Instant,
}

impl Notices {
    pub fn since(started: Instant) -> Self {
        let due_at = started + NOTICE_WAIT;
        Self { due_at }
    }

    pub fn warn(&mut self, message: impl FnOnce() -> String) {
        if Instant::now() >= self.due_at {
            self.due_at = Instant::now() + NOTICE_INTERVAL;
            thalweg_base::warn!("{}", message());
        }
    }
}

/// Returns the address of this machine on the route to `seed`. No packet is sent.
pub(super) fn local_host(seed: &HostPort) -> Result<String, String> {
    let find = || -> io::Result<SocketAddr> {
        let to = seed.resolve()?[0];
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(to)?;
        socket.local_addr()
    };
    let failure = |error| format!("{}: {error}", seed.host);
    Ok(find().map_err(failure)?.ip().to_string())
}

impl Peers {
    /// Contacts the node of `--join`, if any, and returns this node's id. A node without data is
    /// admitted under the id `wanted`, or a new one. A node with data only learns addresses.
    ///
    /// # Errors
    /// The cluster refuses a new node, or does not admit it within a minute. A separate broker or
    /// controller waits without a limit, so that nodes can start in any order.
    pub fn join(&mut self, wanted: Option<NodeId>, is_new: bool) -> Result<NodeId, Failure> {
        let list = &mut self.list;
        if list.seeds.is_empty() {
            return Ok(list.local.node);
        }
        let mut client = list.join_client(wanted.filter(|_| is_new));
        if is_new {
            list.local.node = admission(&mut client, &list.seeds, list.role == Role::Combined)?;
        } else {
            // The metadata has addresses too, so the node of `--join` may be gone.
            for seed in &list.seeds {
                attempt(&mut client, seed);
                if client.peers_with(&list.local).len() > 1 {
                    break;
                }
            }
        }
        list.peers = client.peers_with(&list.local);
        self.is_member = client.is_member(&list.local);
        self.seed_cluster = client.cluster_name().to_owned();
        Ok(list.local.node)
    }

    /// Checks the data directory that `join` has taken for a member's. A first start with a wrong
    /// `--peers` leaves one that was never in a cluster, and its node is admitted now.
    ///
    /// # Errors
    /// As for `join`, or another member has the directory's node id.
    pub(crate) fn confirm_membership(&mut self, directories: &[PathBuf]) -> Result<(), Failure> {
        // Reading the journal takes as long as a start, so members must rarely get that far.
        let has_joined = || data_dir::peer_address(&directories[0]).is_some();
        if self.list.seeds.is_empty() || self.is_member.unwrap_or_else(has_joined) {
            return Ok(());
        }
        // The start reports a directory that cannot be read, or that belongs to another node.
        let dir = data_dir::read_unlocked(directories).ok().flatten();
        let list = &mut self.list;
        let is_own = |it: &DataDir| it.manifest.node == list.local.node;
        let Some(dir) = dir.filter(|it| it.manifest.created_with_peers && is_own(it)) else {
            return Ok(());
        };
        let is_foreign = |name: &str| {
            let are_known = !name.is_empty() && !self.seed_cluster.is_empty();
            // A recovery changes the name during the start.
            are_known && name != self.seed_cluster && dir.manifest.recovery.is_none()
        };
        match journals::cluster_name(&dir) {
            Ok(None) => {
                let mut client = list.join_client(Some(list.local.node)).with_leftover_id();
                admission(&mut client, &list.seeds, list.role == Role::Combined)?;
                list.peers = client.peers_with(&list.local);
            }
            // The node goes on, because the node of `--join` may be the one that has lost its disk.
            Ok(Some(name)) if is_foreign(&name) => {
                list.peers = vec![list.local.clone()];
                thalweg_base::error!(
                    "the node of --join is in another cluster than {}, so this node does not join \
                     it. If that cluster is the right one, stop this node and empty the directory, \
                     which deletes its records",
                    dir.path.display()
                );
            }
            Ok(Some(_)) | Err(_) => {}
        }
        Ok(())
    }

    /// Stores the address of a node that has joined, so that later starts need no flag.
    pub fn remember(&self, data_dir: &mut DataDir) -> Result<(), Failure> {
        let peer_address = Some(self.list.local.address());
        if !self.list.joins || data_dir.manifest.peer_address == peer_address {
            return Ok(());
        }
        data_dir.rewrite(Manifest {
            peer_address,
            ..data_dir.manifest.clone()
        })
    }
}

/// Repeats the request until the cluster has committed an id for this node.
fn admission(
    client: &mut JoinClient,
    seeds: &[HostPort],
    has_timeout: bool,
) -> Result<NodeId, Failure> {
    let (started, mut seeds) = (Instant::now(), seeds.iter().cycle());
    let mut notices = Notices::since(started);
    let limit = if has_timeout { " for a minute" } else { "" };
    loop {
        let seed = seeds.next().expect("there is a seed");
        let explain = |why| format!("cannot join {}: {why}", address_of(&seed.host, seed.port));
        match attempt(client, seed) {
            JoinProgress::Admitted(node) => return Ok(node),
            JoinProgress::Refused(why) => return Err(Failure::config(explain(why))),
            JoinProgress::Pending(why) if has_timeout && started.elapsed() >= JOIN_TIMEOUT => {
                return Err(Failure::unavailable(explain(why)));
            }
            JoinProgress::Pending(why) => {
                notices.warn(|| format!("{}; trying again{limit}", explain(why)));
            }
        }
        std::thread::sleep(RETRY_WAIT);
    }
}

fn attempt(client: &mut JoinClient, seed: &HostPort) -> JoinProgress {
    match exchange(seed, &client.request(Uuid::new_v4().as_u64_pair().1)) {
        Ok(response) => client.on_response(&response),
        Err(error) => JoinProgress::Pending(match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::InvalidData => {
                "it has another secret, runs an older version, or this is its port for clients \
                 instead of its peer port"
                    .to_owned()
            }
            _ => error.to_string(),
        }),
    }
}

/// Sends a frame on a new connection, and reads one.
pub(super) fn exchange(seed: &HostPort, frame: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = Err(ErrorKind::NotFound.into());
    for address in seed.resolve()? {
        stream =
            stream.or_else(|_: io::Error| TcpStream::connect_timeout(&address, RESPONSE_TIMEOUT));
    }
    sockets::exchange(stream?, frame, RESPONSE_TIMEOUT, RESPONSE_BYTES_MAX)
}
