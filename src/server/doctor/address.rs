//! Checks the listen address, and that the advertised address reaches it.
//!
//! A running broker is queried. Otherwise a temporary socket listens in its place, to see whether a
//! connection to the advertised address arrives there.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use thalweg_base::address::HostPort;
use thalweg_base::failure::Failure;
use thalweg_client::{Connector, address_of, metadata_request, waits};
use thalweg_runtime::real::those_there;
use thalweg_wire::messages::metadata_response::MetadataResponseBroker;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse};

use super::finding::Finding;

const AREA: &str = "addresses";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the test connection to arrive. A port forwarder may delay it.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The process that holds the broker's listen address.
enum PortOwner {
    /// The address was free, and these temporary sockets now hold it.
    Doctor(Vec<TcpListener>),
    /// A running broker, with its Metadata response.
    Broker(Box<MetadataResponse>),
    /// Another process, or the address cannot be bound or queried.
    Other,
}

/// Checks the listen and advertised addresses, each with `ports` consecutive ports.
///
/// # Errors
/// An address is not of the form HOST:PORT.
pub fn check(
    connector: &Connector,
    listen: &str,
    advertise: Option<&str>,
    ports: usize,
) -> Result<Vec<Finding>, Failure> {
    let at = HostPort::parse(listen, "--listen")?;
    let advertise = advertise.map(|text| HostPort::parse(text, "--advertise"));
    let advertise = advertise.transpose()?;
    let port = at.port;
    if port == 0 {
        let found = "port 0: a free one is chosen at each start";
        return Ok(vec![Finding::ok(AREA, "listen", found)]);
    }
    let (finding, owner) = listener(connector, &at);
    let mut findings = vec![finding];
    // A running broker's ports are checked from its metadata instead.
    if ports > 1 && !matches!(owner, PortOwner::Broker(_)) {
        findings.push(shard_ports(&at, ports));
    }
    if let PortOwner::Broker(metadata) = &owner {
        findings.extend(metadata.brokers.iter().map(|it| listed(connector, it)));
    }
    let default = at.concrete_host().map(|host| HostPort { host, port });
    findings.push(match advertise.or(default) {
        Some(advertise) => advertised(connector, &advertise, &at, &owner),
        None => {
            let found =
                format!("{listen} is a wildcard: each client is given the address it connected to");
            let fix = format!("thalweg serve --listen {listen} --advertise $(hostname -f):{port}");
            Finding::ok(AREA, "advertised", found).advice([fix])
        }
    });
    Ok(findings)
}

fn listener(connector: &Connector, at: &HostPort) -> (Finding, PortOwner) {
    let finding = |found: String| Finding::ok(AREA, "listen", found);
    let problem =
        |found, fixes: &[&str]| (finding(found).problem(fixes.to_vec()), PortOwner::Other);
    let on_localhost = serve_at("localhost", at.port);
    let addresses = match at.resolve() {
        Ok(addresses) => addresses,
        Err(error) => return problem(format!("--listen {}: {error}", at.host), &[&on_localhost]),
    };
    let address = addresses[0];
    match TcpListener::bind(address) {
        Ok(first) => {
            // The machine may lack IPv6, which the broker tolerates too.
            let others = addresses[1..].iter().flat_map(TcpListener::bind);
            let owner = PortOwner::Doctor([first].into_iter().chain(others).collect());
            (finding(format!("{} is free", show(at))), owner)
        }
        Err(error) if error.kind() == ErrorKind::AddrInUse => in_use(connector, at, address),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => problem(
            format!("{address}: ports below 1024 need a privilege"),
            &[&serve_at(&at.host, 9092)],
        ),
        Err(error) => problem(
            format!("{address} is not an address of this machine: {error}"),
            &[
                &on_localhost,
                "ip -brief address    # lists local addresses",
            ],
        ),
    }
}

/// Checks that the ports of all shards after the first are free.
fn shard_ports(at: &HostPort, ports: usize) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "ports of shards", found);
    let fix = format!(
        "thalweg serve --listener-layout ports --listen {}",
        address_of(&at.host, 0)
    );
    let last = usize::from(at.port) + ports - 1;
    let Ok(last) = u16::try_from(last) else {
        let found = format!("{ports} shards need ports up to {last}, and 65535 is the last");
        return finding(found).problem([fix]);
    };
    for port in at.port + 1..=last {
        let local = HostPort { port, ..at.clone() };
        let addresses = local.resolve().unwrap_or_default();
        let mut tried = addresses.iter().map(TcpListener::bind);
        if let Some(Err(error)) = tried.find(Result::is_err)
            && error.kind() == ErrorKind::AddrInUse
        {
            let found = format!(
                "{} is needed by a shard, but another process listens there",
                show(&local)
            );
            return finding(found).problem([fix, find_owner(port)]);
        }
    }
    finding(format!("{} to {last} are free", at.port + 1))
}

/// Finds out what listens at `address`, which is one of the addresses of `at`.
fn in_use(connector: &Connector, at: &HostPort, address: SocketAddr) -> (Finding, PortOwner) {
    let (shown, port) = (show(at), at.port);
    let finding = |found: String| Finding::ok(AREA, "listen", found);
    let client = connector.connect(&shown);
    let failure = match client.and_then(|mut client| client.call(&producer_metadata_request())) {
        Ok((_, metadata)) => {
            let cluster = metadata.cluster_id.as_deref().unwrap_or("without a name");
            let found = format!("a broker answers at {shown}, cluster {cluster}");
            return (finding(found), PortOwner::Broker(Box::new(metadata)));
        }
        Err(failure) => failure,
    };
    let finding = if failure.code == thalweg_base::failure::CONFIG {
        let fix = "thalweg doctor --command-config FILE    # also checks that broker";
        finding(format!("a secured broker answers at {}", failure.message)).advice([fix])
    } else if let Some(awaited) = connector.awaited(&shown) {
        let fix = "thalweg doctor --peers LIST --node-id N    # shows why they cannot connect";
        finding(waits(&shown, &awaited)).advice([fix])
    } else {
        let found = format!("something other than a broker listens at {address}");
        let fix = format!("{}    # any free port", serve_at(&at.host, 0));
        finding(found).problem([fix, find_owner(port)])
    };
    (finding, PortOwner::Other)
}

fn serve_at(host: &str, port: u16) -> String {
    format!("thalweg serve --listen {}", address_of(host, port))
}

fn find_owner(port: u16) -> String {
    format!("sudo ss -ltnp 'sport = :{port}'    # shows the process")
}

/// Builds a Metadata request like a producer's, since other clients may be given only one address.
/// The topic name is illegal, so no topic is created.
fn producer_metadata_request() -> MetadataRequest {
    metadata_request(["."]).with_allow_auto_topic_creation(true)
}

/// Checks that a broker listed in the metadata is reachable at its advertised address.
fn listed(connector: &Connector, broker: &MetadataResponseBroker) -> Finding {
    let (id, port) = (broker.node_id.0, u16::try_from(broker.port).unwrap_or(0));
    let at = address_of(&broker.host, port);
    let finding = |found: String| Finding::ok(AREA, "listed to clients", found);
    match connector.connect(&at) {
        Ok(_) => finding(format!("broker {id} answers at {at}")),
        Err(failure) => finding(format!("broker {id}: {}", failure.message))
            .problem([format!("thalweg serve --advertise $(hostname -f):{port}")]),
    }
}

fn advertised(
    connector: &Connector,
    advertise: &HostPort,
    at: &HostPort,
    owner: &PortOwner,
) -> Finding {
    let (shown, listen) = (show(advertise), show(at));
    let HostPort { host, port } = advertise;
    let finding = |found: String| Finding::ok(AREA, "advertised", found);
    let serve_with = |address| format!("thalweg serve --listen {listen} --advertise {address}");
    let with_host_name = serve_with(address_of("$(hostname -f)", port));
    if advertise.concrete_host().is_none() {
        let found = format!("{shown} is not an address that clients can connect to");
        return finding(found).problem([with_host_name]);
    }
    let addresses = match advertise.resolve() {
        Ok(addresses) => addresses,
        Err(error) => {
            let found = format!("--advertise {host}: {error}: clients cannot resolve it");
            let look_up = format!("getent hosts {host}    # shows how it resolves here");
            return finding(found).problem([with_host_name, look_up]);
        }
    };
    let mut tried = those_there(&addresses).into_iter();
    match tried.find_map(|address| try_one(connector, address, owner).err()) {
        Some(why) => finding(format!("{shown} does not lead to {listen}: {why}")).problem([
            serve_with(address_of(host, at.port)),
            format!("sudo ufw allow {port}/tcp"),
        ]),
        None if is_local_only(&addresses) && !listens_locally(at) => finding(format!(
            "{shown} is a loopback address, but {listen} accepts clients from other machines"
        ))
        .advice([with_host_name]),
        None => finding(format!("{shown} leads to the broker")),
    }
}

/// Connects to `address` and checks that the connection reaches `owner`.
fn try_one(connector: &Connector, address: SocketAddr, owner: &PortOwner) -> Result<(), String> {
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    let stream = stream.map_err(|error| match error.kind() {
        ErrorKind::ConnectionRefused => format!("port {} of {address} is closed", address.port()),
        ErrorKind::TimedOut => {
            format!("{address} does not answer; a firewall may be dropping packets")
        }
        _ => format!("{address}: {error}"),
    })?;
    match owner {
        PortOwner::Doctor(ours) if arrived(ours, &stream) => Ok(()),
        PortOwner::Doctor(_) => Err(format!("something else listens at {address}")),
        PortOwner::Broker(_) => {
            drop(stream);
            let result = connector.connect(&address.to_string());
            result.map(drop).map_err(|failure| failure.message)
        }
        PortOwner::Other => Ok(()),
    }
}

/// Returns true if a connection arrives at one of the temporary sockets. Any source address counts,
/// because a port forwarder opens its own connection.
fn arrived(ours: &[TcpListener], stream: &TcpStream) -> bool {
    let until = Instant::now() + ACCEPT_TIMEOUT;
    let local = stream.local_addr().ok();
    while Instant::now() < until {
        for listener in ours {
            let ready = listener
                .set_nonblocking(true)
                .and_then(|()| listener.accept());
            if let Ok((_, peer)) = ready {
                thalweg_base::debug!(?peer, own = ?local, "the test connection arrived");
                return true;
            }
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    false
}

fn is_local_only(addresses: &[SocketAddr]) -> bool {
    addresses.iter().all(|address| address.ip().is_loopback())
}

fn listens_locally(at: &HostPort) -> bool {
    at.resolve().is_ok_and(|all| is_local_only(&all))
}

fn show(at: &HostPort) -> String {
    address_of(&at.host, at.port)
}
