//! The broker processes of `thalweg run`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use thalweg_cluster::AUTO_DEMOTE_KEY;
use thalweg_runtime::process::{self, Signal};

use super::Run;
use crate::Failure;
use crate::scratch::{self, Ports};

pub(super) struct Nodes {
    directory: PathBuf,
    /// The client address of each node, which it keeps when it restarts.
    servers: Vec<String>,
    /// The value of `--peers`, unless there is only one node.
    peers: Option<String>,
    overrides: Vec<(String, String)>,
    running: BTreeMap<u16, Child>,
    /// The node that a fault has told to stop, and the signal. Any other exit is a failure.
    stopping: Option<(u16, Signal)>,
    _ports: Ports,
}

impl Nodes {
    /// Chooses the ports of the nodes, and starts none.
    pub(super) fn new(options: &Run, directory: &Path) -> Result<Self, Failure> {
        let ports = Ports::reserve(2 * options.nodes)?;
        let mut servers = ports.addresses.clone();
        let peers = servers.split_off(options.nodes.into());
        let mut overrides = options.overrides.clone();
        // A node that is paused twice would be demoted, and the next fault would wait for its end.
        if options.fault.is_some() && overrides.iter().all(|(key, _)| key != AUTO_DEMOTE_KEY) {
            overrides.push((AUTO_DEMOTE_KEY.to_owned(), "false".to_owned()));
        }
        Ok(Self {
            directory: directory.to_owned(),
            servers,
            peers: (options.nodes > 1).then(|| peers.join(",")),
            overrides,
            running: BTreeMap::new(),
            stopping: None,
            _ports: ports,
        })
    }

    /// Returns the client addresses, beginning with that of node 1.
    pub(super) fn servers(&self) -> &[String] {
        &self.servers
    }

    pub(super) fn logs(&self) -> Vec<PathBuf> {
        let nodes = (1..).take(self.servers.len());
        nodes.map(|node| self.log(node)).collect()
    }

    fn log(&self, node: u16) -> PathBuf {
        self.directory.join(format!("node-{node}.log"))
    }

    /// Starts `node` on the data that it had. Only the main thread may call this, because the
    /// process is killed when the calling thread ends.
    pub(super) fn start(&mut self, node: u16) -> Result<(), Failure> {
        let failure = |error| Failure::failed(format!("cannot start node {node}: {error}"));
        let data = self.directory.join(format!("node-{node}"));
        let mut serve = scratch::serve(&data, &self.servers[usize::from(node) - 1])?;
        serve.args(scratch::SMALL_BROKER);
        serve.args(["--dev", "--override=console=off"]);
        if let Some(peers) = &self.peers {
            serve.args(scratch::member_flags(node, peers));
        }
        for (key, value) in &self.overrides {
            serve.arg(format!("--override={key}={value}"));
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(node));
        let log = log.map_err(failure)?;
        serve.stdin(Stdio::null());
        serve.stdout(log.try_clone().map_err(failure)?).stderr(log);
        // Ctrl-C must not reach the brokers, because the command may need them for its cleanup.
        serve.process_group(0);
        let child = process::unblock_signals(process::kill_with_parent(&mut serve)).spawn();
        let replaced = self.running.insert(node, child.map_err(failure)?);
        assert!(replaced.is_none(), "node {node} was started twice");
        Ok(())
    }

    pub(super) fn is_running(&self, node: u16) -> bool {
        self.running.contains_key(&node)
    }

    pub(super) fn signal(&self, node: u16, signal: Signal) {
        signal.send_to(self.running[&node].id());
    }

    /// Sends a signal that ends the process.
    pub(super) fn stop(&mut self, node: u16, signal: Signal) {
        self.stopping = Some((node, signal));
        self.signal(node, signal);
    }

    /// Forgets the nodes that have exited.
    ///
    /// # Errors
    /// A node has exited that was not told to stop, or has failed while it stopped.
    pub(super) fn reap(&mut self) -> Result<(), Failure> {
        let mut running = self.running.iter_mut();
        let ended = running.find_map(|(node, child)| Some((*node, child.try_wait().ok()??)));
        let Some((node, status)) = ended else {
            return Ok(());
        };
        self.running.remove(&node);
        if let Some((_, signal)) = self.stopping.take_if(|it| it.0 == node)
            && [0, signal.exit_code()].contains(&process::exit_code(status))
        {
            // One SIGCHLD can stand for several exits.
            return self.reap();
        }
        let mut message = format!("node {node} ended unexpectedly ({status})");
        // A broker that exits says why in its last line. One that is killed cannot.
        if status.code().is_some()
            && let Ok(log) = fs::read(self.log(node))
            && let Some(line) = String::from_utf8_lossy(&log).lines().next_back()
        {
            message += &format!("; its log ends with: {line}");
        }
        Err(Failure::failed(message))
    }

    /// Kills all nodes. Their data is about to be deleted, so a clean stop would gain nothing.
    pub(super) fn kill_all(&mut self) {
        let mut running = std::mem::take(&mut self.running);
        // Errors mean that the process has already exited.
        running.values_mut().for_each(|child| drop(child.kill()));
        running.values_mut().for_each(|child| drop(child.wait()));
    }
}
