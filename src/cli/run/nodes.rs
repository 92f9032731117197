//! The nodes of `thalweg run`: their addresses, files and flags.

use std::path::PathBuf;

use thalweg_client::Connector;
use thalweg_cluster::AUTO_DEMOTE_KEY;

use super::Run;
use super::directory::Directory;
use super::security::{self, Login};
use crate::Failure;
use crate::scratch::brokers::{Brokers, Launch, Mode};
use crate::scratch::{self, Ports};

pub(super) struct Nodes {
    pub brokers: Brokers,
    /// The addresses for the command, beginning with that of node 1. A restart keeps them.
    pub servers: Vec<String>,
    pub access: Access,
    /// The run's directory, under a name that the brokers' flags can hold.
    directory: PathBuf,
    /// The value of `--peers`, unless there is only one node.
    peers: Option<String>,
    /// The flags that all nodes have.
    flags: Vec<String>,
    _ports: [Ports; 2],
}

/// How `run` itself reaches the nodes.
#[derive(Clone)]
pub(super) struct Access {
    pub connector: Connector,
    /// The addresses, beginning with that of node 1.
    pub servers: Vec<String>,
}

impl Nodes {
    /// Chooses the ports of the nodes, and starts none.
    pub(super) fn new(options: &Run, directory: &Directory) -> Result<Self, Failure> {
        let count = options.nodes;
        let for_clients = match options.port {
            Some(first) => Ports::reserve_from(first, count)?,
            None => Ports::reserve(count)?,
        };
        let internal = Ports::reserve(2 * count)?;
        let (peers, for_run) = internal.addresses.split_at(count.into());
        let mut flags = Vec::from(scratch::SMALL_BROKER.map(str::to_owned));
        // A demotion would end a slow leader's fault early, and delay the next fault.
        let no_demotion = format!("--override={AUTO_DEMOTE_KEY}=false");
        flags.extend(["--dev".into(), "--override=console=off".into(), no_demotion]);
        let overrides = options.overrides.iter();
        flags.extend(overrides.map(|(key, value)| format!("--override={key}={value}")));
        let directory = directory.path_for_flags()?;
        let (connector, of_run) = match Login::create(&options.overrides, &directory)? {
            Some(login) => {
                flags.extend(login.broker_flags);
                (login.connector, for_run)
            }
            None => (Connector::plaintext(), &for_clients.addresses[..]),
        };
        let servers = of_run.to_vec();
        Ok(Self {
            brokers: Brokers::default(),
            servers: for_clients.addresses.clone(),
            access: Access { connector, servers },
            directory,
            peers: (count > 1).then(|| peers.join(",")),
            flags,
            _ports: [for_clients, internal],
        })
    }

    pub(super) fn logs(&self) -> Vec<PathBuf> {
        let nodes = (1..).take(self.servers.len());
        nodes.map(|node| self.log(node)).collect()
    }

    fn log(&self, node: u16) -> PathBuf {
        self.directory.join(format!("node-{node}.log"))
    }

    /// Returns the address at which the command reaches `node`.
    pub(super) fn server(&self, node: u16) -> &str {
        &self.servers[usize::from(node) - 1]
    }

    /// Starts `node` on the data that it had. Only the main thread may call this, because the
    /// process is killed when the calling thread ends.
    pub(super) fn start(&mut self, node: u16) -> Result<(), Failure> {
        let mut flags = self.flags.clone();
        flags.extend((self.peers.iter()).flat_map(|peers| scratch::member_flags(node, peers)));
        let of_run = &self.access.servers[usize::from(node) - 1];
        let listen = match self.server(node) {
            server if server == of_run => server.to_owned(),
            server => security::listeners(server, of_run),
        };
        let log = self.log(node);
        let launch = Launch {
            node,
            directory: self.directory.join(format!("node-{node}")),
            listen: &listen,
            flags: &flags,
            mode: Mode::Background { log },
        };
        self.brokers.start(launch).map(drop)
    }
}
