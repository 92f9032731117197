//! Small memory limits for configs and aborted transactions. They hold only during the faults,
//! because a partition at its limit refuses the transactions that the final checks wait for.

use super::features::Feature;
use super::sim::Sim;
use thalweg_base::{ByteCount, ShardId};

pub const REFUSED: &str = "transaction: refused after too many aborted ones";

impl Sim {
    /// Makes the limits of all running shards small, or lifts them.
    pub fn limit_memory(&mut self, is_small: bool) {
        let Some(mut random) = self.scenario.stream_of(Feature::LittleMemory) else {
            return;
        };
        let (configs, aborted) = match is_small {
            true => (0, 2 << random.below(4)),
            false => (u64::MAX, usize::MAX),
        };
        for machine in 0..self.cluster.machines() {
            let world = self.cluster.net.world(machine);
            for id in 0..world.disks().count() as u16 {
                if let Some(shard) = world.machine_mut(ShardId(id)) {
                    let parts = shard.parts_mut();
                    parts.config.defaults.memory.configs = ByteCount(configs);
                    (parts.replicas.partitions).limit_aborted_transactions(aborted);
                }
            }
        }
    }
}
