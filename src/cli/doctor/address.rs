//! Checks the listen address, and that the advertised address reaches it.
//!
//! A running broker is queried. Otherwise a temporary socket listens in its place, to see whether a
//! connection to the advertised address arrives there.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::finding::{Finding, State};
use crate::Failure;
use crate::client::{self, Client, address_of};
use thalweg_base::address::HostPort;
use thalweg_runtime::real::those_there;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse, TopicName};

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
pub fn check(listen: &str, advertise: Option<&str>, ports: usize) -> Result<Vec<Finding>, Failure> {
    let at = HostPort::parse(listen, "--listen")?;
    let advertise = advertise.map(|text| HostPort::parse(text, "--advertise"));
    let advertise = advertise.transpose()?;
    if at.port == 0 {
        let found = "port 0: a free one is chosen at each start";
        return Ok(vec![Finding::ok(AREA, "listen", found)]);
    }
    let (finding, owner) = listener(&at);
    let mut findings = vec![finding];
    // A running broker's ports are checked from its metadata instead.
    if ports > 1 && !matches!(owner, PortOwner::Broker(_)) {
        findings.push(shard_ports(&at, ports));
    }
    if let PortOwner::Broker(metadata) = &owner {
        findings.extend(metadata.brokers.iter().map(listed));
    }
    match advertise.or_else(|| default_advertised(&at)) {
        Some(advertise) => findings.push(advertised(&advertise, &at, &owner)),
        None => findings.push(
            Finding::ok(
                AREA,
                "advertised",
                format!("{listen} is a wildcard: each client is given the address it connected to"),
            )
            .flag(
                State::Advice,
                [format!(
                    "thalweg serve --listen {listen} --advertise $(hostname -f):{}",
                    at.port
                )],
            ),
        ),
    }
    Ok(findings)
}

/// Returns the advertised address that applies without `--advertise`.
fn default_advertised(at: &HostPort) -> Option<HostPort> {
    let host = at.concrete_host()?;
    Some(HostPort {
        host,
        port: at.port,
    })
}

fn listener(at: &HostPort) -> (Finding, PortOwner) {
    let shown = show(at);
    let finding = |found: String| Finding::ok(AREA, "listen", found);
    let addresses = match at.resolve() {
        Ok(addresses) => addresses,
        Err(error) => {
            let fix = format!("thalweg serve --listen localhost:{}", at.port);
            let found = format!("--listen {}: {error}", at.host);
            return (finding(found).flag(State::Problem, [fix]), PortOwner::Other);
        }
    };
    let mut ours = Vec::new();
    for address in &addresses {
        match TcpListener::bind(address) {
            Ok(listener) => ours.push(listener),
            // The machine may lack IPv6, which the broker tolerates too.
            Err(_) if !ours.is_empty() => {}
            Err(error) => {
                drop(ours);
                return refused_bind(at, *address, &error);
            }
        }
    }
    (finding(format!("{shown} is free")), PortOwner::Doctor(ours))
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
        return finding(found).flag(State::Problem, [fix]);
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
            let find_owner = format!("sudo ss -ltnp 'sport = :{port}'    # shows the process");
            return finding(found).flag(State::Problem, [fix, find_owner]);
        }
    }
    finding(format!("{} to {last} are free", at.port + 1))
}

fn refused_bind(
    at: &HostPort,
    address: SocketAddr,
    error: &std::io::Error,
) -> (Finding, PortOwner) {
    let shown = show(at);
    let finding = |found: String| Finding::ok(AREA, "listen", found);
    let serve_at = |port: u16| format!("thalweg serve --listen {}", address_of(&at.host, port));
    let (found, fixes) = match error.kind() {
        ErrorKind::AddrInUse => {
            let result = Client::connect(&shown)
                .and_then(|mut client| client.call(&producer_metadata_request()));
            if let Ok((_, metadata)) = &result {
                let cluster = metadata.cluster_id.as_deref().unwrap_or("without a name");
                let found = format!("a broker answers at {shown}, cluster {cluster}");
                return (
                    finding(found),
                    PortOwner::Broker(Box::new(metadata.clone())),
                );
            }
            if let Err(failure) = result
                && failure.code == thalweg_base::failure::CONFIG
            {
                let finding = finding(format!("a secured broker answers at {}", failure.message));
                let fix = "thalweg doctor --command-config FILE    # also checks that broker";
                let finding = finding.flag(State::Advice, [fix.to_owned()]);
                return (finding, PortOwner::Other);
            }
            if let Some(awaited) = Client::awaited(&shown) {
                let finding = finding(client::waits(&shown, &awaited));
                let fix =
                    "thalweg doctor --peers LIST --node-id N    # shows why they cannot connect";
                let finding = finding.flag(State::Advice, [fix.to_owned()]);
                return (finding, PortOwner::Other);
            }
            (
                format!("something other than a broker listens at {address}"),
                vec![
                    format!("{}    # any free port", serve_at(0)),
                    format!(
                        "sudo ss -ltnp 'sport = :{}'    # shows the process",
                        at.port
                    ),
                ],
            )
        }
        ErrorKind::PermissionDenied => (
            format!("{address}: ports below 1024 need a privilege"),
            vec![serve_at(9092)],
        ),
        _ => (
            format!("{address} is not an address of this machine: {error}"),
            vec![
                format!("thalweg serve --listen localhost:{}", at.port),
                "ip -brief address    # lists local addresses".to_owned(),
            ],
        ),
    };
    (finding(found).flag(State::Problem, fixes), PortOwner::Other)
}

/// Builds a Metadata request like a producer's, since other clients may be given only one address.
/// The topic name is illegal, so no topic is created.
fn producer_metadata_request() -> MetadataRequest {
    let name = TopicName(StrBytes::from_static_str("."));
    let topic = MetadataRequestTopic::default().with_name(Some(name));
    MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(true)
}

/// Checks that a broker listed in the metadata is reachable at its advertised address.
fn listed(broker: &thalweg_wire::messages::metadata_response::MetadataResponseBroker) -> Finding {
    let at = HostPort {
        host: broker.host.to_string(),
        port: u16::try_from(broker.port).unwrap_or(0),
    };
    let id = broker.node_id.0;
    let finding = |found: String| Finding::ok(AREA, "listed to clients", found);
    match Client::connect(&show(&at)) {
        Ok(_) => finding(format!("broker {id} answers at {}", show(&at))),
        Err(failure) => finding(format!("broker {id}: {}", failure.message)).flag(
            State::Problem,
            [format!(
                "thalweg serve --advertise $(hostname -f):{}",
                at.port
            )],
        ),
    }
}

fn advertised(advertise: &HostPort, at: &HostPort, owner: &PortOwner) -> Finding {
    let shown = show(advertise);
    let finding = |found: String| Finding::ok(AREA, "advertised", found);
    let with = |host: &str, port: u16| {
        let (listen, advertise) = (
            show(at),
            HostPort {
                host: host.to_owned(),
                port,
            },
        );
        format!(
            "thalweg serve --listen {listen} --advertise {}",
            show(&advertise)
        )
    };
    if advertise.concrete_host().is_none() {
        return finding(format!(
            "{shown} is not an address that clients can connect to"
        ))
        .flag(State::Problem, [with("$(hostname -f)", advertise.port)]);
    }
    let addresses = match advertise.resolve() {
        Ok(addresses) => addresses,
        Err(error) => {
            let found = format!("--advertise {}: {error}", advertise.host);
            return finding(format!("{found}: clients cannot resolve it")).flag(
                State::Problem,
                [
                    with("$(hostname -f)", advertise.port),
                    format!(
                        "getent hosts {}    # shows how it resolves here",
                        advertise.host
                    ),
                ],
            );
        }
    };
    let mut tried = those_there(&addresses).into_iter();
    match tried.find_map(|address| try_one(address, owner).err()) {
        Some(problem) => closed(advertise, at, &problem).flag(
            State::Problem,
            [
                with(&advertise.host, at.port),
                format!("sudo ufw allow {}/tcp", advertise.port),
            ],
        ),
        None if is_local_only(&addresses) && !listens_locally(at) => finding(format!(
            "{shown} is a loopback address, but {} accepts clients from other machines",
            show(at)
        ))
        .flag(State::Advice, [with("$(hostname -f)", advertise.port)]),
        None => finding(format!("{shown} leads to the broker")),
    }
}

fn closed(advertise: &HostPort, at: &HostPort, problem: &str) -> Finding {
    let found = format!(
        "{} does not lead to {}: {problem}",
        show(advertise),
        show(at)
    );
    Finding::ok(AREA, "advertised", found)
}

/// Connects to `address` and checks that the connection reaches `owner`.
fn try_one(address: SocketAddr, owner: &PortOwner) -> Result<(), String> {
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
    let stream = stream.map_err(|error| match error.kind() {
        ErrorKind::ConnectionRefused => format!("port {} of {address} is closed", address.port()),
        ErrorKind::TimedOut => {
            format!("{address} does not answer; a firewall may be dropping packets")
        }
        _ => format!("{address}: {error}"),
    })?;
    match owner {
        PortOwner::Doctor(ours) => {
            if arrived(ours, &stream) {
                Ok(())
            } else {
                Err(format!("something else listens at {address}"))
            }
        }
        PortOwner::Broker(_) => {
            drop(stream);
            let result = Client::connect(&address.to_string());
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
    let literal = at.host.parse::<IpAddr>().map(|ip| ip.is_loopback());
    literal.unwrap_or_else(|_| {
        at.resolve()
            .is_ok_and(|addresses| is_local_only(&addresses))
    })
}

fn show(at: &HostPort) -> String {
    address_of(&at.host, at.port)
}
