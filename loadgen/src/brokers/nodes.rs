//! The processes of one broker under test: a single node or a local cluster.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use thalweg_client::Connector;

use super::{Broker, Membership, wait_until_ready};

/// The broker processes of a cluster, killed on drop.
pub struct Nodes {
    all: Vec<Broker>,
    /// The startup timeout.
    ready_within: Duration,
}

impl Nodes {
    /// Launches all `count` nodes, then waits until each lists all brokers. `launch` gets `None`
    /// for a standalone node.
    pub fn start(
        count: u16,
        connector: &Connector,
        ready_within: Duration,
        launch: impl Fn(Option<Membership>) -> Result<Broker, String>,
    ) -> Result<Self, String> {
        let memberships = match count {
            1 => vec![None],
            _ => {
                let cluster = Membership::cluster(count)
                    .map_err(|error| format!("no port is free: {error}"))?;
                cluster.into_iter().map(Some).collect()
            }
        };
        let mut nodes = Self {
            all: memberships
                .into_iter()
                .map(launch)
                .collect::<Result<_, _>>()?,
            ready_within,
        };
        nodes.await_ready(connector)?;
        Ok(nodes)
    }

    pub fn await_ready(&mut self, connector: &Connector) -> Result<(), String> {
        let count = self.all.len();
        let mut all = self.all.iter_mut();
        all.try_for_each(|it| wait_until_ready(it, connector, count, self.ready_within))
    }

    /// Kills all nodes of a Thalweg and removes their data directories.
    pub fn wipe(&mut self) -> Result<(), String> {
        self.all.iter_mut().for_each(Broker::kill);
        for data in self.all.iter().filter_map(|it| it.data.as_ref()) {
            fs::remove_dir_all(data).map_err(|e| format!("{}: {e}", data.display()))?;
        }
        Ok(())
    }

    /// Starts the nodes again after `wipe`, without waiting until they are ready.
    pub fn restart(&mut self) -> Result<(), String> {
        self.all.iter_mut().try_for_each(Broker::restart)
    }

    /// Stops all nodes cleanly, starts them again, and waits until they are ready.
    pub fn restart_cleanly(&mut self, connector: &Connector) -> Result<(), String> {
        self.all.iter_mut().for_each(Broker::terminate);
        self.restart()?;
        self.await_ready(connector)
    }

    /// Gives each node a cloud volume's quota on the disk of `directory`.
    pub fn use_volumes(&mut self, directory: &Path) -> Result<(), String> {
        (self.all.iter_mut()).try_for_each(|it| it.use_volume(directory))
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Returns a bootstrap address.
    pub fn address(&self) -> SocketAddr {
        self.all[0].address
    }

    pub fn pids(&self) -> Vec<u32> {
        self.all.iter().map(Broker::pid).collect()
    }

    /// Returns the metrics address of each node that has one.
    pub fn metrics(&self) -> Vec<SocketAddr> {
        self.all.iter().filter_map(|it| it.metrics).collect()
    }

    pub fn at(&mut self, index: usize) -> &mut Broker {
        &mut self.all[index]
    }
}
