//! The end of a random run in which the whole source is restored from a snapshot, and then reaches
//! the copied offsets again with other records, perhaps in the same leader epochs.

use super::ledger::Topic;
use super::run::Run;
use super::world::{OLD, World};
use simulator::cluster::random::faults::restart;
use thalweg_base::Span;
use thalweg_cluster::Metadata;
use thalweg_runtime::sim::SimDisk;

const RESTORED: &str = "fault: the source is restored from a snapshot";

/// The old cluster at a moment when no producer was running.
struct Snapshot {
    /// The disks of each node.
    disks: Vec<Vec<SimDisk>>,
    metadata: Metadata,
    /// The topics of the ledger, and the number of its records.
    topics: Vec<Topic>,
    records: usize,
}

impl Run {
    /// Restores the source. Each copy must then be stopped, or end up equal to it.
    pub async fn restore_source(&mut self) -> Option<()> {
        let shared = self.shared.clone();
        let snapshot = shared.with(World::take_snapshot);
        let _faults = self.faults_for(Span::millis(shared.pick(&[0, 2_000, 4_000])));
        self.producers = self.workload(OLD, None).start(&shared);
        shared.sleep_up_to(1_500).await;
        self.producers.clear();
        // Without a mirror, the source is not seen while it is shorter than the copy.
        if shared.one_in(2) {
            self.mirrors.clear();
        }
        shared.with(|world| world.restore(snapshot));
        self.producers = self.workload(OLD, None).start(&shared);
        shared.sleep_up_to(3_000).await;
        self.mirrors.clear();
        shared.with(World::end_faults);
        self.stop_applications().await?;
        shared.heal().await?;
        self.until_stable(OLD).await?;
        self.operator.check_claims_at_rest().await;
        self.start_mirrors(self.operator.clone());
        self.settle().await
    }
}

impl World {
    fn take_snapshot(&mut self) -> Snapshot {
        let sim = &mut self.sims[OLD];
        let disks = (0..sim.cluster.nodes).map(|node| sim.cluster.snapshot_disks(node));
        Snapshot {
            disks: disks.collect(),
            metadata: sim.metadata.clone(),
            topics: self.ledger.topics.clone(),
            records: self.ledger.records.len(),
        }
    }

    fn restore(&mut self, snapshot: Snapshot) {
        let sim = &mut self.sims[OLD];
        for (node, disks) in snapshot.disks.into_iter().enumerate() {
            sim.cluster.kill(node);
            for (disk, earlier) in sim.cluster.net.world(node).disks().zip(disks) {
                *disk = earlier;
            }
        }
        sim.metadata = snapshot.metadata;
        (0..sim.cluster.nodes).for_each(|node| restart(sim, node));
        for record in &mut self.ledger.records[snapshot.records..] {
            record.acknowledged = None;
        }
        self.ledger.topics = snapshot.topics;
        self.ledger.is_restored = true;
        self.event(RESTORED, "");
    }
}
