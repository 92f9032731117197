//! What is known of a broker on this machine, to sample it.

use std::path::PathBuf;

use thalweg_load::process::Machine;

use super::metrics::{MetricsSample, MetricsUrl};
use super::space::used_bytes;

/// The sources for sampling a broker on this machine.
#[derive(Clone, Debug, Default)]
pub struct LocalBroker {
    /// The process ids of all brokers of the cluster.
    pub pids: Vec<u32>,
    /// The data directory, to find the disk. By default it is inferred from the open files.
    pub data: Option<PathBuf>,
    /// The metrics endpoint of each node of a Thalweg.
    pub metrics: Vec<MetricsUrl>,
}

impl LocalBroker {
    pub fn space(&self) -> Option<f64> {
        used_bytes(self.data.as_deref()?, self.read_metrics().ok()?.as_ref())
    }

    /// Scrapes all nodes. Returns `None` if no endpoint is known.
    pub fn read_metrics(&self) -> Result<Option<MetricsSample>, String> {
        let is_known = !self.metrics.is_empty();
        is_known
            .then(|| MetricsSample::of_all(&self.metrics))
            .transpose()
    }

    /// Returns a note for reports if several brokers share this machine's cores.
    pub fn shared_cores(&self) -> Option<String> {
        let brokers = self.pids.len();
        (brokers > 1).then(|| {
            let cores = Machine::here().cores;
            format!("all {brokers} brokers and the client shared {cores} cores")
        })
    }
}
