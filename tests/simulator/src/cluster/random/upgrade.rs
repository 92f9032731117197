//! Runs whose nodes start with the metadata version of the last release. In half of them, the nodes
//! that restart during the later faults are upgraded, and the others afterwards, one at a time.

use super::faults::restart;
use super::features::Feature;
use super::run::Run;
use thalweg_cluster::{MetadataVersion, OLDEST_PEER};

/// The metadata version of the last release, which is the oldest that a peer may run.
pub const RELEASED_VERSION: u16 = OLDEST_PEER.version.level();

pub const UPGRADED: &str = "upgrade: all nodes have the new metadata version";

impl Run {
    /// Lets the nodes that start from now on be of the new release, if the run upgrades.
    pub fn begin_upgrade(&mut self) {
        let random = self.sim.scenario.stream_of(Feature::LastRelease);
        if random.is_some_and(|mut random| random.one_in(2)) {
            self.sim.event("upgrade: begins", "");
            self.sim.cluster.deployment.older_version = None;
        }
    }

    /// Restarts the nodes that an upgrade has not reached yet. The cluster must be healthy.
    pub fn finish_upgrade(&mut self) -> Option<()> {
        let is_older = self.sim.cluster.deployment.older_version.is_some();
        if is_older || !self.sim.scenario.has(Feature::LastRelease) {
            return Some(());
        }
        for node in 0..self.sim.cluster.nodes {
            let member = self.sim.metadata.member(thalweg_base::NodeId(node as u16));
            if member.is_some_and(|it| !it.supports(MetadataVersion::LATEST)) {
                self.sim.cluster.stop(node);
                self.until("a node does not stop", |run| !run.sim.cluster.is_up(node))?;
                restart(&mut self.sim, node);
                self.heal()?;
            }
        }
        self.until("the metadata version does not rise", |run| {
            run.sim.metadata.metadata_version() == MetadataVersion::LATEST.level()
        })?;
        self.sim.event(UPGRADED, "");
        self.heal()
    }
}
