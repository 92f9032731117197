//! Checks that each peer resolves, responds, and has the same peer list, secret and time.
//!
//! The check starts the peer handshake and disconnects after the response, which proves the secret
//! without revealing it.

use std::io::{Error, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use thalweg_admin::BrokerConfig;
use thalweg_base::NodeId;
use thalweg_base::failure::Failure;
use thalweg_client::{Connector, address_of, text};
use thalweg_runtime::real::resolve;
use thalweg_shard::{HandshakeProbe, OWN_SOFTWARE, Peer, ProbeResult};
use thalweg_wire::client;
use thalweg_wire::messages::ApiVersionsRequest;
use uuid::Uuid;

use super::clocks;
use super::finding::{Finding, State};
use super::peer_lists::differences;
use crate::peers::{self, Secrets};
use crate::sockets::exchange;

const AREA: &str = "cluster";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of a handshake response (proof and peer list) or an ApiVersions response.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The settings that override those of the configuration file.
#[derive(Clone, Copy, Debug)]
pub struct PeerOverrides<'a> {
    pub peers: Option<&'a str>,
    pub node_id: Option<u16>,
    pub secret_file: Option<&'a Path>,
}

/// The peer settings, from flags or the configuration file.
struct PeerSettings {
    peers: Vec<Peer>,
    local: Option<NodeId>,
    secret_file: Option<String>,
    /// Whether the configuration file declares all listeners PLAINTEXT and names no secret.
    needs_no_secret: bool,
}

/// Checks all configured peers, if any. `listen` is this node's client address, or empty.
///
/// # Errors
/// The peer list is invalid.
pub fn check(
    connector: &Connector,
    flags: PeerOverrides<'_>,
    broker: &BrokerConfig,
    listen: &str,
) -> Result<Vec<Finding>, Failure> {
    let Some(settings) = PeerSettings::resolve(flags, broker)? else {
        return Ok(Vec::new());
    };
    let file = settings.secret_file.as_deref();
    let read = peers::secrets(file, &settings.peers);
    let (mut findings, secrets) = match read.and_then(|it| it.at_stage(broker)) {
        Err(_) if settings.needs_no_secret => (vec![unprotected()], Some(Secrets::default())),
        Ok(secrets) => (
            file.map(secret_permissions).into_iter().collect(),
            Some(secrets),
        ),
        Err(why) => (vec![no_secret(&why, file)], None),
    };
    let open = secrets.as_ref().filter(|it| it.accepts_none());
    let warning = open.and_then(Secrets::warning);
    findings.extend(warning.map(|why| Finding::ok(AREA, "secret", why).advice([""; 0])));
    for peer in &settings.peers {
        let is_local = settings.local == Some(peer.node);
        findings.push(match probe_peer(&settings, peer, secrets.as_ref()) {
            Err(PeerProblem::Closed(at)) if is_local => {
                let found = format!("node {} is this one, and does not run", peer.node.0);
                Finding::ok(AREA, "peer", format!("{found}: {at} is closed"))
            }
            result => finding(peer, result),
        });
    }
    if !listen.is_empty() {
        findings.extend(clocks::check(connector, AREA, listen));
    }
    Ok(findings)
}

impl PeerSettings {
    fn resolve(flags: PeerOverrides<'_>, broker: &BrokerConfig) -> Result<Option<Self>, Failure> {
        let number = broker.number("node.id");
        let number = number.and_then(|number| u16::try_from(number).ok());
        let local = flags.node_id.or(number).map(NodeId);
        let list = match flags.peers.or(broker.given(peers::VOTERS)) {
            Some(list) => Some(list.to_owned()),
            None => peers::bootstrap::voters(broker, local).map_err(Failure::config)?,
        };
        // A single voter has no other to check.
        let Some(list) = list.filter(|list| flags.peers.is_some() || list.contains(',')) else {
            return Ok(None);
        };
        let list =
            peers::read(&list).and_then(|list| peers::duplicates::check(&list).map(|()| list));
        let list = list.map_err(|why| Failure::usage(format!("--peers: {why}")))?;
        let is_listed = |node| list.iter().any(|peer| peer.node == node);
        let local = local.map(|local| local.or_by_broker_id(is_listed));
        let file = flags.secret_file.map(|path| path.display().to_string());
        Ok(Some(Self {
            peers: list,
            local,
            needs_no_secret: flags.peers.is_none()
                && file.is_none()
                && peers::needs_no_secret(broker),
            secret_file: file.or(broker.peer_secret_file().map(str::to_owned)),
        }))
    }

    /// Returns the node id to present to `to`, which accepts only other nodes from its peer list.
    fn other_than(&self, to: NodeId) -> NodeId {
        let local = self.local.filter(|local| *local != to);
        let others = self.peers.iter().map(|peer| peer.node);
        local
            .or(others.into_iter().find(|node| *node != to))
            .expect("a list has two nodes at least")
    }
}

/// Checks that the secret file's permissions exclude other users.
fn secret_permissions(file: &str) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "secret", found);
    let Ok(facts) = std::fs::metadata(file) else {
        return finding(format!("{file} can be read"));
    };
    // A root-owned, group-readable file is the usual way to give a service read-only access.
    let allowed = if facts.uid() == 0 { 0o640 } else { 0o600 };
    let mode = facts.mode() & 0o777;
    match mode & 0o077 & !allowed {
        0 => finding(format!("{file} can be read here, and by nobody else")),
        _ => finding(format!(
            "others can read or change {file} (mode {mode:o}), and with it join the cluster"
        ))
        .advice([format!("chmod {allowed:o} {file}")]),
    }
}

/// Returns the finding for a cluster without a secret. Only advice, since the broker allows it.
fn unprotected() -> Finding {
    let why = "all listeners are PLAINTEXT and peer.secret.file is not set: any process that \
               reaches a node can join the cluster";
    Finding {
        state: State::Advice,
        ..no_secret(why, None)
    }
}

fn no_secret(why: &str, file: Option<&str>) -> Finding {
    let file = file.unwrap_or("/etc/thalweg/secret");
    let make = format!("(umask 077; head -c 32 /dev/urandom | base64 >{file})");
    Finding::ok(AREA, "secret", why)
        .problem([format!("{make}    # once; then copy it to every node")])
}

/// The facts that a successful handshake has verified.
#[derive(Debug)]
enum Verified {
    /// The node's identity; there is no secret to compare.
    Node,
    /// The node's identity and the shared secret.
    Secret,
}

/// The reason why a peer check failed.
#[derive(Debug)]
enum PeerProblem {
    Unresolved(Error),
    /// The host is reachable, but refused the connection.
    Closed(SocketAddr),
    Unreachable(SocketAddr, Error),
    /// The peer closed the connection without responding to a handshake from this node id.
    Refused(NodeId),
    /// The port rejected the handshake, but responds to Kafka clients.
    ClientPort,
    Foreign,
    OtherSecret,
    /// The peer has a secret, but `doctor` was given none.
    SecretNotGiven,
    /// `doctor` was given a secret, but the peer has none.
    NoSecret,
    /// The peer's node list differs in these entries.
    OtherList(Vec<String>),
}

/// Performs a handshake with `peer`. Without `secrets`, only checks that it responds.
fn probe_peer(
    settings: &PeerSettings,
    peer: &Peer,
    secrets: Option<&Secrets>,
) -> Result<Verified, PeerProblem> {
    let addresses = resolve(&peer.host, peer.port).map_err(PeerProblem::Unresolved)?;
    let stream = connect(&addresses)?;
    let from = settings.other_than(peer.node);
    let probe = HandshakeProbe::new(from, peer.node, Uuid::new_v4().as_u128());
    let secret = secrets.map(|secrets| &secrets.own[..]);
    let frame = probe.frame_for_peers(secret.unwrap_or_default());
    let response = exchange(stream, &frame, RESPONSE_TIMEOUT, RESPONSE_BYTES_MAX);
    let response = response.map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => match serves_clients(&addresses) {
            true => PeerProblem::ClientPort,
            false => PeerProblem::Refused(from),
        },
        _ => PeerProblem::Foreign,
    })?;
    let other = secrets.and_then(|secrets| secrets.other.as_deref());
    let verdict = match (probe.verify(secret.unwrap_or_default(), &response), other) {
        (ProbeResult::OtherSecret, Some(other)) => probe.verify(other, &response),
        (verdict, _) => verdict,
    };
    if let Some(theirs) =
        HandshakeProbe::peers_in(&response).filter(|_| verdict == ProbeResult::Known)
    {
        let differences = differences(&settings.peers, &theirs, peer.node);
        if !differences.is_empty() {
            return Err(PeerProblem::OtherList(differences));
        }
    }
    match (verdict, secret) {
        (ProbeResult::Known, Some([])) | (ProbeResult::Known | ProbeResult::OtherSecret, None) => {
            Ok(Verified::Node)
        }
        (ProbeResult::Known, Some(_)) => Ok(Verified::Secret),
        (ProbeResult::OtherSecret, Some([])) => Err(PeerProblem::SecretNotGiven),
        (ProbeResult::OtherSecret, Some(_)) => Err(match probe.verify(&[], &response) {
            ProbeResult::Known => PeerProblem::NoSecret,
            ProbeResult::OtherSecret | ProbeResult::Foreign => PeerProblem::OtherSecret,
        }),
        (ProbeResult::Foreign, _) => Err(PeerProblem::Foreign),
    }
}

/// Returns true if the port responds to ApiVersions. This distinguishes a client port from a peer
/// port that rejected the handshake, since both just disconnect.
fn serves_clients(addresses: &[SocketAddr]) -> bool {
    const ID: i32 = 1;
    // A node that is still waiting for its peers responds only to Thalweg's own CLI.
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(OWN_SOFTWARE))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let request = client::encode(&request, 3, ID, "thalweg-cli");
    let (Ok(request), Ok(stream)) = (request, connect(addresses)) else {
        return false;
    };
    exchange(stream, &request, RESPONSE_TIMEOUT, RESPONSE_BYTES_MAX)
        .is_ok_and(|response| client::correlation_id(&response) == Some(ID))
}

/// Connects to the first address that accepts. If all fail, returns the first error.
fn connect(addresses: &[SocketAddr]) -> Result<TcpStream, PeerProblem> {
    let mut first = None;
    for address in addresses {
        match TcpStream::connect_timeout(address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                first.get_or_insert(match error.kind() {
                    ErrorKind::ConnectionRefused => PeerProblem::Closed(*address),
                    _ => PeerProblem::Unreachable(*address, error),
                });
            }
        }
    }
    Err(first.unwrap_or_else(|| PeerProblem::Unresolved(ErrorKind::NotFound.into())))
}

fn finding(peer: &Peer, result: Result<Verified, PeerProblem>) -> Finding {
    let (node, host, port) = (peer.node.0, &peer.host, peer.port);
    let at = address_of(host, port);
    let report = |found: &str| Finding::ok(AREA, "peer", format!("node {node}, {at}: {found}"));
    let problem = match result {
        Ok(Verified::Node) => return report("it answers"),
        Ok(Verified::Secret) => return report("it answers, and has the same secret"),
        Err(problem) => problem,
    };
    let same_list = "thalweg serve --peers LIST --node-id N    # the same list on all";
    let listens = format!("sudo ss -ltnp 'sport = :{port}'    # on that node: shows the process");
    match problem {
        PeerProblem::Unresolved(error) => {
            let fix = format!("getent hosts {host}    # shows how it resolves here");
            report(&error.to_string()).problem([fix])
        }
        PeerProblem::Closed(address) => {
            let found = format!("{address} is closed: the node does not run, or listens elsewhere");
            report(&found).advice([listens])
        }
        PeerProblem::Unreachable(address, error) => {
            let open = format!("sudo ufw allow {port}/tcp    # on that node");
            report(&format!("{address} cannot be reached: {error}")).problem([open])
        }
        PeerProblem::Refused(NodeId(from)) => report(&format!(
            "it refuses node {from}: it has another list of nodes, or a different node id"
        ))
        .problem([same_list]),
        PeerProblem::OtherList(entries) => {
            let found = format!("it runs with another list: {}", entries.join("; "));
            report(&found).problem([same_list])
        }
        PeerProblem::ClientPort => {
            let fix = "thalweg doctor --peers LIST    # the nodes' --peers, not their --listen";
            report("this seems not to be a port for peers: it serves Kafka clients").problem([fix])
        }
        PeerProblem::SecretNotGiven => {
            let fix = "thalweg doctor --peers LIST --peer-secret-file FILE    # the nodes' file";
            report("it has a secret, and none was given here").problem([fix])
        }
        PeerProblem::NoSecret => {
            let fix = "thalweg serve --peers LIST --peer-secret-file FILE    # on all, or on none";
            report("it has no secret, and one was given here").problem([fix])
        }
        PeerProblem::Foreign => report("something other than this node answers").problem([listens]),
        PeerProblem::OtherSecret => report("it has another secret")
            .problem(["sha256sum FILE    # on both; then copy one to the other"]),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_missing_secret_is_a_problem_only_where_the_broker_needs_one() {
        let bound = [0; 3].map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let [one, two, listen] = bound.map(|it| it.local_addr().expect("it is bound").port());
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let file = scratch.path().join("server.properties");
        let state = |protocol: &str| {
            // `127.1` is loopback to the resolver, but counts as the name of another machine.
            let text = format!(
                "controller.quorum.voters=1@127.1:{one},2@127.1:{two}\n\
                 listeners=PLAINTEXT://:{listen},C://:{one}\ncontroller.listener.names=C\n\
                 listener.security.protocol.map=C:{protocol}\n"
            );
            std::fs::write(&file, text).expect("a file");
            let flags = PeerOverrides {
                peers: None,
                node_id: Some(1),
                secret_file: None,
            };
            let config = crate::doctor::config::ConfigFile::read(Some(&file)).expect("valid");
            let (connector, listen) = (Connector::plaintext(), format!("127.0.0.1:{listen}"));
            let findings = check(&connector, flags, &config.broker, &listen).expect("findings");
            let secret = findings.iter().find(|it| it.what == "secret");
            secret.map(|it| it.state)
        };

        assert_eq!(state("PLAINTEXT"), Some(State::Advice));
        assert_eq!(state("SSL"), Some(State::Problem));
    }
}
