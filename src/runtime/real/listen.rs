//! Listening sockets: either one port shared by all cores, or one port per shard.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Mutex;

use socket2::{Domain, Protocol, Socket, Type};

use super::error::BindError;
use super::wildcard::bind_dual_stack;
use crate::event::ListenerId;
use thalweg_base::ShardId;

/// The length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// Maximum attempts to find an ephemeral port that is free on all addresses and for all shards.
const TRIES_MAX: usize = 64;

/// Sockets bound to every address. They refuse connections until a shard listens.
pub struct Listeners {
    addresses: Vec<SocketAddr>,
    /// The sockets of each core or shard that it has not taken yet.
    sockets: Vec<Vec<(ListenerId, Socket)>>,
    /// Whether each shard has its own port. Otherwise the cores share one.
    is_by_shard: bool,
    shared: SharedListeners,
}

/// The listener state shared by all cores.
#[derive(Default)]
pub(super) struct SharedListeners {
    /// Whether the shared ports were checked for other listening processes.
    is_checked: bool,
    /// The sockets of all per-shard ports. They start listening together, because a client can
    /// learn of any shard's port from the first shard that is ready.
    shard_sockets: Vec<(ListenerId, Socket)>,
    /// Listeners bound at run time.
    dynamic: BTreeMap<ListenerId, Listeners>,
}

/// One listening socket of a core.
pub(super) struct ListenSocket {
    pub(super) listener: ListenerId,
    /// The socket, or `None` after it was closed.
    pub(super) socket: Option<Socket>,
    /// The local shard that owns the port, or `None` if all shards share it.
    pub(super) owner: Option<usize>,
    /// The local shards that currently accept from this socket.
    pub(super) acceptors: Vec<usize>,
    is_open: bool,
}

impl ListenSocket {
    /// Returns true if `shard` may accept from this socket.
    pub(super) fn is_for(&self, shard: usize) -> bool {
        self.owner.is_none_or(|owner| owner == shard)
    }

    /// Removes `shard` from the acceptors, and closes the socket if it was the last.
    pub(super) fn leave(&mut self, shard: usize) {
        self.acceptors.retain(|acceptor| *acceptor != shard);
        let is_over = self.acceptors.is_empty() && self.is_for(shard);
        if let Some(socket) = self.socket.take_if(|_| is_over) {
            // This ends the ring's pending poll and rejects queued connections.
            let _ = socket.shutdown(std::net::Shutdown::Both);
        }
    }
}

impl Listeners {
    /// Binds every address once per core; the kernel distributes connections. Port 0 is replaced by
    /// one that is free at all addresses.
    ///
    /// SO_REUSEPORT would let two brokers share a port silently. So each address is first bound
    /// without it, which fails if another process listens; see also `start_listening`.
    pub fn bind(addresses: &[SocketAddr], cores: usize) -> Result<Self, BindError> {
        with_port(addresses, |addresses, _| {
            let mut sockets: Vec<Vec<Socket>> = (0..cores).map(|_| Vec::new()).collect();
            for address in addresses {
                check_free(*address)?;
                for of_core in &mut sockets {
                    of_core.push(bind_as(*address, PortSharing::ReusePort)?);
                }
            }
            Ok(sockets)
        })
        .map(|(addresses, sockets)| Self {
            addresses,
            sockets: numbered(sockets, ListenerId(0)),
            is_by_shard: false,
            shared: SharedListeners::default(),
        })
    }

    /// Returns no socket for any core, so that others can be joined to it.
    pub fn none(cores: usize) -> Self {
        Self {
            addresses: Vec::new(),
            sockets: (0..cores).map(|_| Vec::new()).collect(),
            is_by_shard: false,
            shared: SharedListeners::default(),
        }
    }

    /// Binds every address once per shard, at the given port plus the shard's number. Port 0 is
    /// replaced by the first of `shards` consecutive free ports.
    ///
    /// # Errors
    /// `BindError` names the address and port that could not be bound.
    pub fn bind_each(addresses: &[SocketAddr], shards: usize) -> Result<Self, BindError> {
        let bound = with_port(addresses, |addresses, is_chosen| {
            // Ephemeral ports need not be reusable after a restart, so they can be bound
            // exclusively.
            let kind = if is_chosen {
                PortSharing::Exclusive
            } else {
                PortSharing::ReuseAddress
            };
            let of_shard = |number| {
                let sockets = addresses.iter().map(|first| {
                    let address = SocketAddr::new(first.ip(), port_of(*first, number)?);
                    bind_as(address, kind)
                });
                sockets.collect::<Result<Vec<_>, _>>()
            };
            (0..shards).map(of_shard).collect()
        });
        let (addresses, sockets) = bound?;
        let first = ListenerId(0);
        let all = sockets.iter().flatten().map(Socket::try_clone);
        let all = all.map(|clone| clone.map(|socket| (first, socket)));
        let shard_sockets = all.collect::<io::Result<_>>().map_err(|error| BindError {
            address: addresses[0],
            error,
        })?;
        Ok(Self {
            addresses,
            sockets: numbered(sockets, first),
            is_by_shard: true,
            shared: SharedListeners {
                shard_sockets,
                ..SharedListeners::default()
            },
        })
    }

    /// Calls `bind` so that the wildcard `0.0.0.0` takes IPv6 too, if the machine has it. The
    /// result has the address as it was given.
    ///
    /// # Errors
    /// Those of `bind`.
    pub fn dual_stack(
        addresses: &[SocketAddr],
        bind: impl Fn(&[SocketAddr]) -> Result<Self, BindError>,
    ) -> Result<Self, BindError> {
        let mut bound = bind_dual_stack(addresses, bind)?;
        if let ([given], [actual]) = (addresses, &mut bound.addresses[..]) {
            actual.set_ip(given.ip());
        }
        Ok(bound)
    }

    /// Merges listeners that were bound for the same cores or shards, numbering them from 0.
    pub fn join(several: Vec<Self>) -> Self {
        let named = (0..).map(ListenerId).zip(several);
        let mut joined = named.map(|(id, part)| part.with_id(id));
        let mut first = joined.next().expect("at least one");
        for other in joined {
            assert_eq!(first.is_by_shard, other.is_by_shard, "of one kind");
            first.addresses.extend(other.addresses);
            for (part, more) in first.sockets.iter_mut().zip(other.sockets) {
                part.extend(more);
            }
            first
                .shared
                .shard_sockets
                .extend(other.shared.shard_sockets);
        }
        first
    }

    /// Returns the bound addresses with their actual ports; with per-shard ports, the first.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the number of consecutive ports at each address.
    pub fn ports(&self) -> usize {
        if self.is_by_shard {
            self.sockets.len()
        } else {
            1
        }
    }

    /// Assigns the listener id to all sockets.
    fn with_id(mut self, id: ListenerId) -> Self {
        let sockets = self.sockets.iter_mut().flatten();
        for (number, _) in sockets.chain(&mut self.shared.shard_sockets) {
            *number = id;
        }
        self
    }

    /// Returns true if the sockets suit this number of shards.
    pub(super) fn fits(&self, shards: usize) -> bool {
        !self.is_by_shard || self.sockets.len() == shards
    }

    pub(super) fn is_by_shard(&self) -> bool {
        self.is_by_shard
    }

    /// Takes the state that all cores share.
    pub(super) fn take_shared(&mut self) -> SharedListeners {
        std::mem::take(&mut self.shared)
    }

    /// Takes a core's sockets for the given (local index, shard) pairs. A shared port's sockets go
    /// to the core's first caller.
    pub(super) fn take(&mut self, core: usize, shards: &[(usize, ShardId)]) -> Vec<ListenSocket> {
        let owned: Vec<(usize, Option<usize>)> = if self.is_by_shard {
            let shards = shards.iter();
            let indexes = shards.map(|(local, id)| (usize::from(id.0), Some(*local)));
            indexes.collect()
        } else {
            vec![(core, None)]
        };
        let mut entries = Vec::new();
        for (index, owner) in owned {
            let sockets = std::mem::take(&mut self.sockets[index]);
            entries.extend(sockets.into_iter().map(|(listener, socket)| ListenSocket {
                listener,
                socket: Some(socket),
                owner,
                acceptors: Vec::new(),
                is_open: false,
            }));
        }
        entries
    }
}

impl SharedListeners {
    /// Stores a dynamically bound listener until the cores take its sockets.
    pub(super) fn keep(&mut self, id: ListenerId, bound: Listeners) {
        self.dynamic.insert(id, bound.with_id(id));
    }

    /// Takes a shard's sockets of a dynamic listener, and starts listening on all per-shard ports.
    pub(super) fn take_dynamic(
        &mut self,
        id: ListenerId,
        core: usize,
        shard: (usize, ShardId),
    ) -> io::Result<Vec<ListenSocket>> {
        let Some(dynamic) = self.dynamic.get_mut(&id) else {
            return Ok(Vec::new());
        };
        for (_, socket) in dynamic.shared.shard_sockets.drain(..) {
            socket.listen(BACKLOG)?;
        }
        Ok(dynamic.take(core, &[shard]))
    }

    /// Closes the listener's sockets that no core has taken.
    pub(super) fn forget(&mut self, id: ListenerId) {
        self.dynamic.remove(&id);
        self.shard_sockets.retain(|(listener, _)| *listener != id);
    }
}

fn numbered(sockets: Vec<Vec<Socket>>, id: ListenerId) -> Vec<Vec<(ListenerId, Socket)>> {
    let sockets = sockets.into_iter();
    let named = sockets.map(|group| group.into_iter().map(|socket| (id, socket)).collect());
    named.collect()
}

/// Starts accepting for `shard`, and returns the indexes of the newly opened sockets. The first
/// core checks the ports again, since another broker may have started after `Listeners::bind`.
pub(super) fn start_listening(
    entries: &mut [ListenSocket],
    shard: usize,
    shared: &Mutex<SharedListeners>,
) -> io::Result<Vec<usize>> {
    let mut shared = shared.lock().expect("no holder panics");
    for (_, socket) in shared.shard_sockets.drain(..) {
        // Without SO_REUSEPORT, the kernel itself rejects a second listener.
        socket.listen(BACKLOG)?;
    }
    let opened = open_for(entries, shard, None, |entry, socket| {
        if entry.owner.is_none()
            && !shared.is_checked
            && let Some(address) = socket.local_addr()?.as_socket()
        {
            check_free(address).map_err(|error| error.error)?;
        }
        Ok(())
    })?;
    shared.is_checked = true;
    Ok(opened)
}

/// Adds `shard` as an acceptor of one listener or all, and returns the indexes of the newly opened
/// sockets. `check` runs before each is opened.
pub(super) fn open_for(
    entries: &mut [ListenSocket],
    shard: usize,
    only: Option<ListenerId>,
    check: impl Fn(&ListenSocket, &Socket) -> io::Result<()>,
) -> io::Result<Vec<usize>> {
    let mut opened = Vec::new();
    for (number, entry) in entries.iter_mut().enumerate() {
        let is_meant = entry.is_for(shard) && only.is_none_or(|only| only == entry.listener);
        let Some(socket) = entry.socket.as_ref().filter(|_| is_meant) else {
            continue;
        };
        if !entry.is_open {
            check(entry, socket)?;
            // Per-shard ports are already listening.
            if entry.owner.is_none() {
                socket.listen(BACKLOG)?;
            }
            entry.is_open = true;
            opened.push(number);
        }
        if !entry.acceptors.contains(&shard) {
            entry.acceptors.push(shard);
        }
    }
    Ok(opened)
}

/// Calls `bind` with port 0 replaced by a free port, retrying on conflicts. Its second argument is
/// true if the port was chosen here.
fn with_port(
    addresses: &[SocketAddr],
    bind: impl Fn(&[SocketAddr], bool) -> Result<Vec<Vec<Socket>>, BindError>,
) -> Result<(Vec<SocketAddr>, Vec<Vec<Socket>>), BindError> {
    let there = those_there(addresses);
    let mut tries = 0;
    loop {
        let mut ported = there.clone();
        let mut chosen = None;
        for address in ported.iter_mut().filter(|address| address.port() == 0) {
            let port = match chosen {
                Some(port) => port,
                None => check_free(*address)?.port(),
            };
            address.set_port(port);
            chosen = Some(port);
        }
        tries += 1;
        match bind(&ported, chosen.is_some()) {
            Err(error) if chosen.is_some() && error.is_taken() && tries < TRIES_MAX => {}
            bound => return bound.map(|sockets| (ported, sockets)),
        }
    }
}

/// Returns the addresses that this host has, since a host without IPv6 may still resolve a name to
/// `::1`. If it has none, returns all, so that binding reports the first.
pub fn those_there(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_there = |address: &&SocketAddr| {
        let tried = bind_as(SocketAddr::new(address.ip(), 0), PortSharing::Exclusive);
        let errno = tried.err().and_then(|it| it.error.raw_os_error());
        !matches!(errno, Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT))
    };
    let there: Vec<SocketAddr> = addresses.iter().filter(is_there).copied().collect();
    if there.is_empty() {
        addresses.to_vec()
    } else {
        there
    }
}

/// Returns a shard's port. A port above 65535 is reported as in use.
fn port_of(first: SocketAddr, shard: usize) -> Result<u16, BindError> {
    let port = usize::from(first.port()) + shard;
    u16::try_from(port).map_err(|_| BindError {
        address: first,
        error: io::ErrorKind::AddrInUse.into(),
    })
}

/// Returns a listening socket that shares its port with no other.
pub(super) fn listen_alone(address: SocketAddr) -> Result<TcpListener, BindError> {
    let socket = bind_as(address, PortSharing::ReuseAddress)?;
    let listening = socket.listen(BACKLOG);
    let blocking = listening.and_then(|()| socket.set_nonblocking(false));
    blocking.map_err(|error| BindError { address, error })?;
    Ok(socket.into())
}

fn check_free(address: SocketAddr) -> Result<SocketAddr, BindError> {
    let socket = bind_as(address, PortSharing::ReuseAddress)?;
    let bound = socket.local_addr().ok().and_then(|local| local.as_socket());
    Ok(bound.unwrap_or(address))
}

/// Which other sockets may bind the same port.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PortSharing {
    /// Sockets that do not listen, such as those in TIME_WAIT after a restart.
    ReuseAddress,
    /// No other socket.
    Exclusive,
    /// The listening sockets of the other cores.
    ReusePort,
}

fn bind_as(address: SocketAddr, kind: PortSharing) -> Result<Socket, BindError> {
    let bind = || {
        let domain = Domain::for_address(address);
        let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(kind != PortSharing::Exclusive)?;
        if address.is_ipv6() {
            // `[::]` is dual-stack, as in Kafka; a specific address is IPv6 only.
            socket.set_only_v6(!address.ip().is_unspecified())?;
        }
        socket.set_reuse_port(kind == PortSharing::ReusePort)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    bind().map_err(|error| BindError { address, error })
}
