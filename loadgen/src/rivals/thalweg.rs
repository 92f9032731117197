//! Our own broker, started for a comparison.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use thalweg::runtime::probe::free_ports;

use crate::process::Machine;

use super::child::{choose_port, dies_with_us};
use super::{Broker, Seat, wait_until_ready};

/// One node of Thalweg.
pub struct Thalweg {
    /// The binary; the one beside ours if not given.
    pub binary: Option<PathBuf>,
    pub data_dir: PathBuf,
    pub port: Option<u16>,
    pub cores: Option<usize>,
    pub cache_bytes: Option<String>,
    /// `listener-layout`; its own default if not given.
    pub layout: Option<&'static str>,
    /// Topics are acknowledged before they are flushed, unless they ask otherwise.
    pub is_relaxed: bool,
    /// None: a node by itself.
    pub seat: Option<Seat>,
}

impl Thalweg {
    pub const READY_WITHIN: Duration = Duration::from_secs(30);

    pub fn start(&self) -> Result<Broker, String> {
        let mut broker = self.launch()?;
        wait_until_ready(&mut broker, 1, Self::READY_WITHIN)?;
        Ok(broker)
    }

    /// Does not wait until it serves.
    pub fn launch(&self) -> Result<Broker, String> {
        let binary = match &self.binary {
            Some(binary) => binary.clone(),
            None => beside_us()?,
        };
        let (port, metrics) = self.ports()?;
        let folder = &self.data_dir;
        fs::create_dir_all(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        let log_file = folder.join("thalweg.out");
        let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let (address, metrics) = (local(port), local(metrics));
        let mut command = dies_with_us(&binary);
        command
            .args(["serve", "--listen", &address.to_string()])
            .args(["--metrics", &metrics.to_string(), "--data-dir"])
            .arg(folder.join("data"));
        if let Some(cores) = self.cores.or(self.shared_cores()) {
            command.args(["--cores", &cores.to_string()]);
        }
        if let Some(bytes) = self.cache_bytes.clone().or(self.shared_cache()) {
            command.args(["--cache-bytes", &bytes]);
        }
        if let Some(layout) = self.layout {
            command.args(["--listener-layout", layout]);
        }
        if self.is_relaxed {
            command.args([
                "--override",
                &format!("log.flush.interval.messages={}", i64::MAX),
            ]);
        }
        if let Some(seat) = &self.seat {
            command.args(["--node-id", &seat.node.to_string()]);
            command.args(["--peers", &seat.peers(), "--shards", "1"]);
        }
        let mut broker = Broker::start("thalweg", address, command, log_file)
            .map_err(|e| format!("{}: {e}", binary.display()))?;
        broker.metrics = Some(metrics);
        Ok(broker)
    }

    /// A node with as many cores as there are, or fewer, ties its threads to the first of them, and
    /// all nodes would meet there.
    fn shared_cores(&self) -> Option<usize> {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.seat.as_ref().map(|_| cores() + 1)
    }

    /// Each node would take 40 % of the memory for itself.
    fn shared_cache(&self) -> Option<String> {
        let nodes = self.seat.as_ref()?.places.len() as u64;
        let bytes = Machine::here().memory_bytes * 2 / 5 / nodes;
        Some(bytes.to_string())
    }

    /// Where clients connect first, and where metrics are.
    fn ports(&self) -> Result<(u16, u16), String> {
        let shards = match (self.layout, self.cores) {
            (Some("ports"), Some(cores)) => cores,
            (Some("ports"), None) => std::thread::available_parallelism().map_or(1, usize::from),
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

pub fn beside_us() -> Result<PathBuf, String> {
    let own = std::env::current_exe().map_err(|e| e.to_string())?;
    let beside = own.parent().unwrap_or(Path::new(".")).join("thalweg");
    if beside.is_file() {
        return Ok(beside);
    }
    Err(format!(
        "no {}: build it, or name it with --thalweg-bin",
        beside.display()
    ))
}
