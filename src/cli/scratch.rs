//! What `demo` and `run` share: scratch brokers on loopback ports, and the health check of such a
//! cluster. `brokers` supervises the processes.

pub(super) mod brokers;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::process::Command;

use thalweg_client::{Admin, Connector};
use thalweg_runtime::probe;

use super::Failure;

const PORT_ATTEMPTS_MAX: usize = 100;

/// Parses `--nodes`. Two nodes are not offered, since they cannot survive a failure.
pub(super) fn parse_nodes(text: &str) -> Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("a scratch cluster has 1 or 3 brokers".to_owned()),
    }
}

/// Returns a command that runs this program.
pub(super) fn this_program() -> Result<Command, Failure> {
    let path = std::env::current_exe().map_err(|error| {
        Failure::failed(format!("cannot find the path of this program: {error}"))
    })?;
    // A rebuild or an upgrade may have replaced the file. The link still leads to this program, but
    // the process would be named "exe".
    match path.exists() {
        true => Ok(Command::new(path)),
        false => Ok(Command::new("/proc/self/exe")),
    }
}

/// The flags of a broker that shares the machine with others. Without the second, every broker
/// would pin its thread to the first CPU.
pub(super) const SMALL_BROKER: [&str; 3] = [
    "--override=cores=1",
    "--override=cpu.pinning.enable=false",
    "--override=cache.bytes=64MiB",
];

/// Returns the flags that make a broker the member `node` of the cluster `peers`.
pub(super) fn member_flags(node: u16, peers: &str) -> [String; 2] {
    [format!("--node-id={node}"), format!("--peers={peers}")]
}

/// Free loopback addresses, which no other scratch cluster takes while this value exists.
///
/// A TCP port is free before its broker starts and while it restarts. So the UDP port of the same
/// number serves as a lock, which the kernel releases however this process ends.
pub(super) struct Ports {
    pub addresses: Vec<String>,
    _locks: Vec<UdpSocket>,
}

impl Ports {
    pub(super) fn reserve(count: u16) -> Result<Self, Failure> {
        let reserve = || {
            // Each call returns other ports.
            let found = probe::free_ports(count.into())?;
            Ok(Self {
                _locks: found
                    .iter()
                    .map(UdpSocket::bind)
                    .collect::<Result<_, _>>()?,
                addresses: found.iter().map(SocketAddr::to_string).collect(),
            })
        };
        let mut reserved: io::Result<Self> = reserve();
        for _ in 1..PORT_ATTEMPTS_MAX {
            reserved = reserved.or_else(|_| reserve());
        }
        reserved.map_err(|error| Failure::unavailable(format!("no port is free: {error}")))
    }

    /// Reserves `count` ports from `first` on, which must not pass the last port.
    pub(super) fn reserve_from(first: u16, count: u16) -> Result<Self, Failure> {
        let reserve = |port| {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let lock =
                UdpSocket::bind(address).and_then(|it| TcpListener::bind(address).map(|_| it));
            lock.map(|it| (address.to_string(), it)).map_err(|error| {
                let remedy = "choose another --port, or leave it out for a free one";
                Failure::unavailable(format!("cannot listen on {address}: {error}; {remedy}"))
            })
        };
        let reserved = (0..count).map(|it| reserve(first + it));
        let (addresses, _locks) = reserved.collect::<Result<_, _>>()?;
        Ok(Self { addresses, _locks })
    }
}

/// Checks that each of `servers` lists all of them and all `topics`, and shows every partition with
/// a leader and a full ISR. A cluster must also pass `cluster status --check`.
///
/// # Errors
/// A failure that says what is missing.
pub(super) fn check_healthy(
    connector: &Connector,
    servers: &[String],
    topics: &[String],
) -> Result<(), Failure> {
    for server in servers {
        let metadata = connector.connect(server)?.metadata(None)?;
        let names = || metadata.topics.iter().filter_map(|it| it.name.as_ref());
        let is_unknown = |topic: &&String| names().all(|it| it.as_str() != *topic);
        let partitions = || metadata.topics.iter().flat_map(|it| &it.partitions);
        let (listed, all) = (metadata.brokers.len(), servers.len());
        let missing = if listed < all {
            format!("knows {listed} of {all} brokers")
        } else if let Some(topic) = topics.iter().find(is_unknown) {
            format!("does not know the topic {topic}")
        } else if partitions()
            .any(|it| it.leader_id.0 < 0 || it.isr_nodes.len() < it.replica_nodes.len())
        {
            "shows a partition without a leader or a full ISR".to_owned()
        } else if partitions().any(|it| it.replica_nodes.first() != Some(&it.leader_id)) {
            // A fault would hit a leader that is about to give the partition back.
            "shows a partition that its preferred replica does not lead yet".to_owned()
        } else {
            continue;
        };
        return Err(Failure::try_again(format!("{server} {missing}")));
    }
    if servers.len() == 1 {
        return Ok(());
    }
    // Metadata does not show a node that has yet to catch up with the quorum.
    servers.iter().try_for_each(|server| {
        let status = Admin::new(connector, server).status()?;
        // A node counts as slow for ten seconds after its second pause, but has all its records.
        let verdict = status.without_slow_nodes().verdict();
        verdict.map_err(|failure| Failure::try_again(failure.message))
    })
}
