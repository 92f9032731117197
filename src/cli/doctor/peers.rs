//! The other nodes of a cluster: whether each is found, answers, and has the same list, secret
//! and time.
//!
//! A node is greeted as another one would, and the connection ends with its answer, which proves
//! the secret without showing it.

use std::io::{Error, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use uuid::Uuid;

use super::clocks;
use super::finding::{Finding, State};
use super::peer_lists::differences;
use crate::admin::BrokerConfig;
use crate::base::NodeId;
use crate::cli::client::{address_of, text};
use crate::cli::listen::HostPort;
use crate::cli::{Failure, config_file, paths, peers};
use crate::shard::{Answer, Knock, OWN_SOFTWARE, Peer};
use crate::wire::client;
use crate::wire::messages::ApiVersionsRequest;

const AREA: &str = "cluster";
const CONNECT_WAIT: Duration = Duration::from_secs(3);
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// An answer is a greeting with a proof and a list of peers, or a broker's versions.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Flags of `doctor` about a cluster, as `serve` has them.
#[derive(Args, Clone, Debug)]
pub struct PeerFlags {
    /// The nodes of a cluster, as they are given to the broker: each is looked for and asked.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub peers: Option<String>,
    /// Which of --peers this is; it may not run yet.
    #[arg(long, value_name = "N")]
    pub node_id: Option<u16>,
    /// The file with the secret that all of --peers have.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub peer_secret_file: Option<PathBuf>,
    /// The broker's configuration file; only what it says of peers is looked at. Flags override it.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub config: Option<PathBuf>,
}

/// What is said of the cluster, by whichever way.
struct Told {
    peers: Vec<Peer>,
    own: Option<NodeId>,
    secret_file: Option<String>,
    /// The configuration file declares all listeners PLAINTEXT and names no secret.
    needs_no_secret: bool,
}

/// Everything about the other nodes; nothing if none are named. `listen`: where this node's broker
/// is, if it runs.
///
/// # Errors
/// The list or the file can not be read.
pub fn look(flags: &PeerFlags, listen: &str) -> Result<Vec<Finding>, Failure> {
    let Some(told) = Told::by(flags)? else {
        return Ok(Vec::new());
    };
    let file = told.secret_file.as_deref();
    let (mut findings, secrets) = match peers::secrets(file, &told.peers) {
        Err(_) if told.needs_no_secret => (vec![unprotected()], Some(peers::Secrets::default())),
        Ok(secrets) => (file.map(kept).into_iter().collect(), Some(secrets)),
        Err(why) => (vec![no_secret(&why, file)], None),
    };
    for peer in &told.peers {
        let is_own = told.own == Some(peer.node);
        findings.push(match ask(&told, peer, secrets.as_ref()) {
            Err(Trouble::Closed(at)) if is_own => {
                let found = format!("node {} is this one, and does not run", peer.node.0);
                Finding::ok(AREA, "peer", format!("{found}: {at} is closed"))
            }
            asked => finding(peer, asked),
        });
    }
    findings.extend(clocks::look(AREA, listen));
    Ok(findings)
}

impl Told {
    fn by(flags: &PeerFlags) -> Result<Option<Self>, Failure> {
        let mut broker = BrokerConfig::default();
        if let Some(path) = &flags.config {
            config_file::read(path, false, &mut broker)?;
        }
        let number = broker.number("node.id");
        let number = number.and_then(|number| u16::try_from(number).ok());
        let own = flags.node_id.or(number).map(NodeId);
        let list = match (&flags.peers, broker.given(peers::VOTERS)) {
            (Some(list), _) => Some(list.clone()),
            // A list of one is Kafka's way to say that a node is alone.
            (None, Some(voters)) => Some(voters.to_owned()).filter(|list| list.contains(',')),
            (None, None) => peers::bootstrap::voters(&broker, own).map_err(Failure::config)?,
        };
        let Some(list) = list else {
            return Ok(None);
        };
        let list = peers::read(&list).and_then(|list| peers::twice::check(&list).map(|()| list));
        let list = list.map_err(|why| Failure::usage(format!("--peers: {why}")))?;
        let is_listed = |node| list.iter().any(|peer| peer.node == node);
        let own = own.map(|own| own.or_by_broker_id(is_listed));
        let file = flags.peer_secret_file.as_ref();
        let file = file.map(|path| path.display().to_string());
        Ok(Some(Self {
            peers: list,
            own,
            needs_no_secret: flags.peers.is_none()
                && file.is_none()
                && peers::needs_no_secret(&broker),
            secret_file: file.or(broker.given("peer.secret.file").map(str::to_owned)),
        }))
    }

    /// In whose name `to` is greeted: it answers only to others of its list.
    fn other_than(&self, to: NodeId) -> NodeId {
        let own = self.own.filter(|own| *own != to);
        let others = self.peers.iter().map(|peer| peer.node);
        own.or(others.into_iter().find(|node| *node != to))
            .expect("a list has two nodes at least")
    }
}

/// Whether others than its owner can read the secret.
fn kept(file: &str) -> Finding {
    let finding = |found: String| Finding::ok(AREA, "secret", found);
    let Ok(facts) = std::fs::metadata(file) else {
        return finding(format!("{file} can be read"));
    };
    // A file of root's for one group is how a service gets what it must not change.
    let allowed = if facts.uid() == 0 { 0o640 } else { 0o600 };
    let mode = facts.mode() & 0o777;
    match mode & 0o077 & !allowed {
        0 => finding(format!("{file} can be read here, and by nobody else")),
        _ => finding(format!(
            "others can read or change {file} (mode {mode:o}), and with it join the cluster"
        ))
        .but(State::Advice, [format!("chmod {allowed:o} {file}")]),
    }
}

/// The broker starts with such a configuration, so this is only advice.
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
    Finding::ok(AREA, "secret", why).but(
        State::Problem,
        [format!("{make}    # once; then copy it to every node")],
    )
}

/// What a node has shown.
#[derive(Debug)]
enum Shown {
    /// That it is the one that was meant; there is no secret to compare.
    Node,
    /// That it has the same secret, too.
    Secret,
}

/// Why a node did not show that it is one of the cluster.
#[derive(Debug)]
enum Trouble {
    Unresolved(Error),
    /// The machine is there, and nobody listens.
    Closed(SocketAddr),
    Unreachable(SocketAddr, Error),
    /// It has closed the connection without an answer.
    Refused(NodeId),
    /// It has done the same, and answers a Kafka client.
    ForClients,
    Foreign,
    OtherSecret,
    /// It has a secret, and we were given none.
    SecretNotGiven,
    /// We were given a secret, and it has none.
    NoSecret,
    /// Its list of peers differs from ours in these entries.
    OtherList(Vec<String>),
}

/// Greets a node. Without a secret it is only seen whether it answers.
fn ask(told: &Told, peer: &Peer, secrets: Option<&peers::Secrets>) -> Result<Shown, Trouble> {
    let (host, port) = (peer.host.clone(), peer.port);
    let addresses = HostPort { host, port }.resolve();
    let addresses = addresses.map_err(Trouble::Unresolved)?;
    let mut stream = connect(&addresses)?;
    let from = told.other_than(peer.node);
    let knock = Knock::new(from, peer.node, Uuid::new_v4().as_u128());
    let own = secrets.map(|secrets| &secrets.own[..]);
    let frame = knock.frame_for_peers(own.unwrap_or_default());
    let answer = exchange(&mut stream, &frame).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => match serves_clients(&addresses) {
            true => Trouble::ForClients,
            false => Trouble::Refused(from),
        },
        _ => Trouble::Foreign,
    })?;
    let other = secrets.and_then(|secrets| secrets.other.as_deref());
    let judged = match (knock.judge(own.unwrap_or_default(), &answer), other) {
        (Answer::OtherSecret, Some(other)) => knock.judge(other, &answer),
        (judged, _) => judged,
    };
    if let Some(theirs) = Knock::peers_in(&answer).filter(|_| judged == Answer::Known) {
        let differences = differences(&told.peers, &theirs, peer.node);
        if !differences.is_empty() {
            return Err(Trouble::OtherList(differences));
        }
    }
    match (judged, own) {
        (Answer::Known, Some([])) | (Answer::Known | Answer::OtherSecret, None) => Ok(Shown::Node),
        (Answer::Known, Some(_)) => Ok(Shown::Secret),
        (Answer::OtherSecret, Some([])) => Err(Trouble::SecretNotGiven),
        (Answer::OtherSecret, Some(_)) => Err(match knock.judge(&[], &answer) {
            Answer::Known => Trouble::NoSecret,
            Answer::OtherSecret | Answer::Foreign => Trouble::OtherSecret,
        }),
        (Answer::Foreign, _) => Err(Trouble::Foreign),
    }
}

/// A port for clients hangs up on a greeting just as a node that refuses it does. Only the former
/// answers ApiVersions.
fn serves_clients(addresses: &[SocketAddr]) -> bool {
    const ID: i32 = 1;
    // A node that waits for the others answers only our own command.
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(OWN_SOFTWARE))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let request = client::encode(&request, 3, ID, "thalweg-cli");
    let (Ok(request), Ok(mut stream)) = (request, connect(addresses)) else {
        return false;
    };
    exchange(&mut stream, &request).is_ok_and(|answer| client::correlation_id(&answer) == Some(ID))
}

/// To the first address that takes it. The trouble is that of the first.
fn connect(addresses: &[SocketAddr]) -> Result<TcpStream, Trouble> {
    let mut first = None;
    for address in addresses {
        match TcpStream::connect_timeout(address, CONNECT_WAIT) {
            Ok(stream) => return Ok(stream),
            Err(error) => {
                first.get_or_insert(match error.kind() {
                    ErrorKind::ConnectionRefused => Trouble::Closed(*address),
                    _ => Trouble::Unreachable(*address, error),
                });
            }
        }
    }
    Err(first.unwrap_or_else(|| Trouble::Unresolved(ErrorKind::NotFound.into())))
}

/// Sends a frame and reads one.
fn exchange(stream: &mut TcpStream, frame: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.set_read_timeout(Some(ANSWER_WAIT))?;
    stream.set_write_timeout(Some(ANSWER_WAIT))?;
    stream.write_all(frame)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > ANSWER_BYTES_MAX {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

fn finding(peer: &Peer, asked: Result<Shown, Trouble>) -> Finding {
    let (node, at) = (peer.node.0, address_of(&peer.host, peer.port));
    let told = |found: String| Finding::ok(AREA, "peer", format!("node {node}, {at}: {found}"));
    let trouble = match asked {
        Ok(Shown::Node) => return told("it answers".to_owned()),
        Ok(Shown::Secret) => return told("it answers, and has the same secret".to_owned()),
        Err(trouble) => trouble,
    };
    let fix = "thalweg serve --peers LIST --node-id N    # the same list on all";
    let other_list = |found| told(found).but(State::Problem, [fix]);
    let listens = format!("sudo ss -ltnp 'sport = :{}'    # there: who", peer.port);
    match trouble {
        Trouble::Unresolved(error) => told(error.to_string()).but(
            State::Problem,
            [format!(
                "getent hosts {}    # what this machine makes of it",
                peer.host
            )],
        ),
        Trouble::Closed(address) => told(format!(
            "{address} is closed: the node does not run, or listens elsewhere"
        ))
        .but(State::Advice, [listens]),
        Trouble::Unreachable(address, error) => {
            let open = format!("sudo ufw allow {}/tcp    # there", peer.port);
            told(format!("{address} can not be reached: {error}")).but(State::Problem, [open])
        }
        Trouble::Refused(from) => other_list(format!(
            "it refuses node {}: it has another list of nodes, or another number in it",
            from.0
        )),
        Trouble::OtherList(entries) => {
            other_list(format!("it runs with another list: {}", entries.join("; ")))
        }
        Trouble::ForClients => {
            let found = "this seems not to be a port for peers: it serves Kafka clients";
            let fix = "thalweg doctor --peers LIST    # the nodes' --peers, not their --listen";
            told(found.to_owned()).but(State::Problem, [fix.to_owned()])
        }
        Trouble::SecretNotGiven => {
            let fix = "thalweg doctor --peers LIST --peer-secret-file FILE    # the nodes' file";
            told("it has a secret, and none was given here".to_owned())
                .but(State::Problem, [fix.to_owned()])
        }
        Trouble::NoSecret => {
            let fix = "thalweg serve --peers LIST --peer-secret-file FILE    # on all, or on none";
            told("it has no secret, and one was given here".to_owned())
                .but(State::Problem, [fix.to_owned()])
        }
        Trouble::Foreign => {
            told("something else than this node answers".to_owned()).but(State::Problem, [listens])
        }
        Trouble::OtherSecret => told("it has another secret".to_owned()).but(
            State::Problem,
            ["sha256sum FILE    # on both; then copy one to the other".to_owned()],
        ),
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
        let name = format!("thalweg-doctor-{}.properties", std::process::id());
        let file = std::env::temp_dir().join(name);
        let state = |protocol: &str| {
            // `127.1` is loopback to the resolver, but counts as the name of another machine.
            let text = format!(
                "controller.quorum.voters=1@127.1:{one},2@127.1:{two}\n\
                 listeners=PLAINTEXT://:{listen},C://:{one}\ncontroller.listener.names=C\n\
                 listener.security.protocol.map=C:{protocol}\n"
            );
            std::fs::write(&file, text).expect("a file");
            let flags = PeerFlags {
                peers: None,
                node_id: Some(1),
                peer_secret_file: None,
                config: Some(file.clone()),
            };
            let findings = look(&flags, &format!("127.0.0.1:{listen}")).expect("findings");
            let secret = findings.iter().find(|it| it.what == "secret");
            secret.map(|it| it.state)
        };

        assert_eq!(state("PLAINTEXT"), Some(State::Advice));
        assert_eq!(state("SSL"), Some(State::Problem));
        std::fs::remove_file(&file).expect("ours");
    }
}
