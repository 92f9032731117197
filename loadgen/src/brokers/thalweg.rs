//! Starts Thalweg for a comparison.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use thalweg_runtime::probe::free_ports;

use crate::base::security::{Certificates, ClientProperties};
use thalweg_load::process::Machine;

use super::child::{child_command, choose_port};
use super::{Broker, Membership, wait_until_ready};

/// One node of Thalweg.
pub struct Thalweg {
    /// The binary; by default the one next to loadgen.
    pub binary: Option<PathBuf>,
    /// The value of `--driver`, or `None` for the broker's default.
    pub driver: Option<String>,
    pub data_dir: PathBuf,
    pub port: Option<u16>,
    pub cores: Option<usize>,
    pub cache_bytes: Option<String>,
    /// Whether it runs with `--listener-layout ports`.
    pub has_port_per_shard: bool,
    /// Whether topics acknowledge before the flush by default.
    pub is_relaxed: bool,
    /// Whether compressed batches are stored without validation.
    pub skips_validation: bool,
    /// The node's cluster, or `None` for a standalone node.
    pub membership: Option<Membership>,
    /// The files of an SSL listener, or `None` for plaintext.
    pub tls: Option<Certificates>,
}

impl Thalweg {
    pub const READY_WITHIN: Duration = Duration::from_secs(30);

    pub fn start(&self) -> Result<Broker, String> {
        let mut broker = self.launch()?;
        let client = ClientProperties::of_started(self.tls.as_ref())?;
        wait_until_ready(&mut broker, &client.connector, 1, Self::READY_WITHIN)?;
        Ok(broker)
    }

    /// Starts the node without waiting until it is ready.
    pub fn launch(&self) -> Result<Broker, String> {
        let binary = match &self.binary {
            Some(binary) => binary.clone(),
            None => sibling_binary()?,
        };
        let (port, metrics) = self.ports()?;
        let directory = &self.data_dir;
        fs::create_dir_all(directory).map_err(|e| format!("{}: {e}", directory.display()))?;
        let log_file = directory.join("thalweg.out");
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let (address, metrics) = (local(port), local(metrics));
        let protocol = if self.tls.is_some() { "SSL://" } else { "" };
        let mut command = child_command(&binary);
        command
            .args(["serve", "--listen", &format!("{protocol}{address}")])
            .args(["--metrics", &metrics.to_string(), "--data-dir"])
            .arg(directory.join("data"));
        if let Some(cores) = self.cores.or(self.shared_cores()) {
            command.args(["--cores", &cores.to_string()]);
        }
        if let Some(bytes) = self.cache_bytes.clone().or(self.shared_cache()) {
            command.args(["--cache-bytes", &bytes]);
        }
        if let Some(driver) = &self.driver {
            command.args(["--driver", driver]);
        }
        if self.has_port_per_shard {
            command.args(["--listener-layout", "ports"]);
        }
        command.args(
            self.topic_defaults()
                .flat_map(|it| ["--override".to_owned(), it]),
        );
        if let Some(membership) = &self.membership {
            command.args(["--node-id", &membership.node.to_string()]);
            command.args(["--peers", &membership.peers(), "--shards", "1"]);
        }
        if let Some(tls) = &self.tls {
            for config in tls.broker_configs() {
                command.args(["--override", &config]);
            }
            if self.membership.is_some() {
                command.arg("--peer-secret-file");
                command.arg(tls.peer_secret_file());
            }
        }
        let mut broker = Broker::start("thalweg", address, command, log_file)
            .map_err(|e| format!("{}: {e}", binary.display()))?;
        broker.metrics = Some(metrics);
        broker.data = Some(directory.join("data"));
        Ok(broker)
    }

    /// Returns the defaults of topics that differ from the broker's own.
    fn topic_defaults(&self) -> impl Iterator<Item = String> {
        let relaxed =
            (self.is_relaxed).then(|| format!("log.flush.interval.messages={}", i64::MAX));
        let unvalidated = (self.skips_validation).then_some("compression.validation.enable=false");
        relaxed.into_iter().chain(unvalidated.map(str::to_owned))
    }

    /// Returns one more than the CPU count for a cluster node. That disables pinning, which would
    /// put all nodes on the same cores.
    fn shared_cores(&self) -> Option<usize> {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.membership.as_ref().map(|_| cores() + 1)
    }

    /// Divides the default cache size, 40 % of memory, among the cluster's nodes.
    fn shared_cache(&self) -> Option<String> {
        let nodes = self.membership.as_ref()?.addresses.len() as u64;
        let bytes = Machine::here().memory_bytes * 2 / 5 / nodes;
        Some(bytes.to_string())
    }

    /// Returns the bootstrap port and the metrics port.
    fn ports(&self) -> Result<(u16, u16), String> {
        let shards = match (self.has_port_per_shard, self.cores) {
            (true, Some(cores)) => cores,
            (true, None) => std::thread::available_parallelism().map_or(1, usize::from),
            _ => 1,
        };
        match self.port {
            Some(port) => Ok((choose_port(Some(port))?, choose_port(None)?)),
            None => {
                let free = free_ports(shards + 1).map_err(|error| error.to_string())?;
                Ok((free[0].port(), free[shards].port()))
            }
        }
    }
}

pub fn sibling_binary() -> Result<PathBuf, String> {
    let executable = std::env::current_exe().map_err(|e| e.to_string())?;
    let beside = executable
        .parent()
        .unwrap_or(Path::new("."))
        .join("thalweg");
    if beside.is_file() {
        return Ok(beside);
    }
    Err(format!(
        "no {}: build it, or name it with --thalweg-bin",
        beside.display()
    ))
}
