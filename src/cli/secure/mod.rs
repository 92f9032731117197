//! `thalweg secure`: creates the certificates, secrets and configuration of a secured cluster.
//!
//! The command opens no network connection. `nodes` assigns ports, `texts` has the content of the
//! files, and `directory` writes them.

mod directory;
mod nodes;
mod texts;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use thalweg_base::address::HostPort;
use thalweg_tls::authority::Authority;
use thalweg_tls::random_bytes;

use self::directory::Directory;
use self::nodes::Node;
use super::{Failure, paths, print_line};

const CA_CERTIFICATE: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
/// The list of the nodes, one HOST:PORT:PEER_PORT per line, for `renew` and `add`.
const HOSTS: &str = "hosts";
const JAVA_CLIENT: &str = "admin.properties";
const LIBRDKAFKA_CLIENT: &str = "admin.librdkafka.conf";
const BROKER_CONFIG: &str = "server.properties";
/// A node's key and certificate. They share a file, so that a renewal replaces both at once.
const KEY_STORE: &str = "node.pem";
const PEER_SECRET: &str = "peer.secret";
const INITIAL_USERS: &str = "users.properties";
const ADMINISTRATOR: &str = "admin";

#[derive(Clone, Debug, Subcommand)]
pub enum Secure {
    /// Write a CA, certificates, the peer secret, a first administrator, and the configuration of
    /// each broker and of clients.
    #[command(after_help = "Examples:\n  thalweg secure init --hosts a,b,c\n  \
        thalweg secure init --hosts localhost,localhost,localhost")]
    Init {
        /// The name or address by which clients reach each node. A host may be repeated, and may be
        /// followed by :PORT or :PORT:PEER_PORT.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        node: NodeFlags,
        #[command(flatten)]
        certificates: CertificateFlags,
    },
    /// Write the files of one more node, with the existing CA and secrets.
    #[command(after_help = "Example:\n  thalweg secure add --host d --join a:9192")]
    Add {
        /// The new node, written as for 'init --hosts'.
        #[arg(long, value_name = "HOST")]
        host: String,
        /// The peer address of a running node, through which the new node joins. Without it, all
        /// other nodes need the new list of nodes, and a restart.
        #[arg(long, value_name = "HOST:PORT")]
        join: Option<String>,
        #[command(flatten)]
        node: NodeFlags,
        #[command(flatten)]
        certificates: CertificateFlags,
    },
    /// Replace the key and certificate of every node, with the existing CA.
    #[command(after_help = "Example:\n  thalweg secure renew --days 365")]
    Renew(CertificateFlags),
}

#[derive(Args, Clone, Debug)]
pub struct CertificateFlags {
    /// The directory with the CA and all other files; 'init' creates it.
    #[arg(long, value_name = "DIR", default_value = "thalweg-secure")]
    #[arg(value_parser = paths::parser())]
    dir: PathBuf,
    /// How long the certificates of the nodes are valid.
    #[arg(long, value_name = "N", default_value_t = 730)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

#[derive(Args, Clone, Debug)]
pub struct NodeFlags {
    /// The port for clients. Further nodes on the same machine take the following ports.
    #[arg(long, value_name = "PORT", default_value_t = 9092)]
    port: u16,
    /// The port for the other nodes. Further nodes on the same machine take the following ports.
    #[arg(long, value_name = "PORT", default_value_t = 9192)]
    peer_port: u16,
    /// The directory on each machine to which you will copy the files of its node, such as
    /// /etc/thalweg [default: the same path as here].
    #[arg(long, value_name = "DIR")]
    install_dir: Option<String>,
    /// The data directory on each machine. Nodes that share a machine append their id.
    #[arg(long, value_name = "DIR", default_value = "./thalweg-data")]
    data_dir: String,
    /// The audit log on each machine. Nodes that share a machine append their id.
    #[arg(long, value_name = "FILE", default_value = "./thalweg-audit.log")]
    audit_log: String,
}

/// What all nodes of a cluster are made from.
struct Credentials {
    authority: Authority,
    peer_secret: String,
    initial_users: String,
}

pub fn run(command: &Secure) -> Result<u8, Failure> {
    let report = match command {
        Secure::Init {
            hosts,
            node,
            certificates,
        } => init(hosts, node, certificates),
        Secure::Add {
            host,
            join,
            node,
            certificates,
        } => add(host, join.as_deref(), node, certificates),
        Secure::Renew(certificates) => renew(certificates),
    };
    print_line(report?).map(|()| 0)
}

fn init(
    hosts: &[String],
    flags: &NodeFlags,
    certificates: &CertificateFlags,
) -> Result<String, Failure> {
    let mut nodes = Vec::new();
    for host in hosts {
        nodes::append(&mut nodes, host, flags)?;
    }
    let directory = Directory::create(&certificates.dir)?;
    let password = random_hex::<16>();
    let credentials = Credentials {
        // Two clusters get different names, so that one trust store can hold both.
        authority: Authority::new(&format!("Thalweg CA {}", random_hex::<4>())),
        peer_secret: random_hex::<32>() + "\n",
        initial_users: format!("{ADMINISTRATOR}={password}\n"),
    };
    let ca = credentials.authority.certificate_pem();
    directory.write_public(".gitignore", "*\n")?;
    directory.write_public(CA_CERTIFICATE, &ca)?;
    directory.write_secret(CA_KEY, &credentials.authority.key_pem())?;
    directory.write_public(HOSTS, &nodes::format(&nodes))?;
    directory.write_secret(JAVA_CLIENT, &texts::java_client(&nodes, &password, &ca))?;
    let librdkafka = texts::librdkafka_client(&nodes, &password, directory.absolute());
    directory.write_secret(LIBRDKAFKA_CLIENT, &librdkafka)?;
    let peers = texts::listed_peers(&nodes);
    for node in &nodes {
        credentials.write_node(node, &nodes, &peers, flags, certificates)?;
    }
    Ok(texts::after_init(&nodes, flags, &certificates.dir))
}

fn add(
    host: &str,
    join: Option<&str>,
    flags: &NodeFlags,
    certificates: &CertificateFlags,
) -> Result<String, Failure> {
    let seed = join.map(|it| HostPort::parse(it, "--join")).transpose()?;
    let (directory, authority, mut nodes) = open(&certificates.dir)?;
    let first = Directory::open(&certificates.dir.join(nodes[0].name()))?;
    // The file may have been deleted after the cluster's first start.
    let initial_users = match first.absolute().join(INITIAL_USERS).exists() {
        true => first.read(INITIAL_USERS)?,
        false => "# The cluster has its users already.\n".to_owned(),
    };
    let credentials = Credentials {
        authority,
        peer_secret: first.read(PEER_SECRET)?,
        initial_users,
    };
    let node = nodes::append(&mut nodes, host, flags)?;
    let peers = match &seed {
        Some(seed) => texts::joining_peer(&node, seed),
        None => texts::listed_peers(&nodes),
    };
    credentials.write_node(&node, &nodes, &peers, flags, certificates)?;
    directory.replace(HOSTS, &nodes::format(&nodes))?;
    Ok(match seed {
        Some(_) => texts::after_join(&node, &nodes, flags, &certificates.dir),
        None => texts::after_add(&node, &nodes, flags, &certificates.dir),
    })
}

fn renew(certificates: &CertificateFlags) -> Result<String, Failure> {
    let (_, authority, nodes) = open(&certificates.dir)?;
    let mut report = format!("New certificates, valid for {} days:\n", certificates.days);
    for node in &nodes {
        let node_dir = certificates.dir.join(node.name());
        let key_store = issue(&authority, node, certificates.days);
        Directory::open(&node_dir)?.replace(KEY_STORE, &key_store)?;
        report += &format!(
            "  {}  for {}\n",
            node_dir.join(KEY_STORE).display(),
            node.host
        );
    }
    Ok(report + "Copy each over the old file on its machine. Brokers load it without a restart.")
}

/// Opens the directory that `init` has written. The list of nodes is not empty.
fn open(path: &Path) -> Result<(Directory, Authority, Vec<Node>), Failure> {
    let directory = Directory::open(path)?;
    let authority = Authority::from_pem(&directory.read(CA_CERTIFICATE)?, &directory.read(CA_KEY)?);
    let damaged = |why: String| Failure::config(format!("{}: {why}", path.display()));
    let authority = authority.map_err(|error| damaged(error.to_string()))?;
    let nodes = nodes::parse(&directory.read(HOSTS)?);
    let nodes = nodes.map_err(|why| damaged(format!("the file {HOSTS}: {why}")))?;
    Ok((directory, authority, nodes))
}

impl Credentials {
    /// Creates the directory of a node. `peers` has the keys by which it finds the other nodes.
    fn write_node(
        &self,
        node: &Node,
        nodes: &[Node],
        peers: &str,
        flags: &NodeFlags,
        certificates: &CertificateFlags,
    ) -> Result<(), Failure> {
        let node_dir = Directory::create(&certificates.dir.join(node.name()))?;
        let installed = texts::installed(node, nodes, flags, node_dir.absolute());
        let config = texts::broker(node, nodes, flags, &installed) + peers;
        node_dir.write_public(BROKER_CONFIG, &config)?;
        node_dir.write_secret(KEY_STORE, &issue(&self.authority, node, certificates.days))?;
        node_dir.write_secret(PEER_SECRET, &self.peer_secret)?;
        node_dir.write_secret(INITIAL_USERS, &self.initial_users)
    }
}

/// Returns a new key store for `node`. It also covers loopback, for commands on the node's machine.
fn issue(authority: &Authority, node: &Node, days: u16) -> String {
    let mut hosts = ["localhost", "127.0.0.1", "::1"]
        .map(str::to_owned)
        .to_vec();
    hosts.retain(|host| *host != node.host);
    hosts.insert(0, node.host.clone());
    let validity = Duration::from_secs(u64::from(days) * 86_400);
    let issued = authority.issue(&node.name(), &hosts, validity);
    issued.key_pem + &issued.certificate_pem + &authority.certificate_pem()
}

fn random_hex<const BYTES: usize>() -> String {
    let digits = random_bytes::<BYTES>().map(|byte| format!("{byte:02x}"));
    digits.concat()
}
