//! A compacted partition whose keys are deleted again, and whose tombstones are dropped at once. A
//! replica that misses a tombstone keeps its key, which the comparison of the replicas then finds.

use super::super::clients::{Answer, Line};
use super::scenario::TOMBSTONES_TOPIC;
use super::sim::Sim;
use crate::shard::tests::{creation, produce_of};
use crate::wire::batch::{BatchBuilder, NewRecord};

/// A key is deleted after this many later ones were written.
const KEYS_ALIVE: usize = 20;

pub struct Tombstones {
    line: Line,
    /// The number of acknowledged batches.
    written: usize,
}

impl Tombstones {
    pub fn create(sim: &mut Sim) -> Self {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "500"),
            ("delete.retention.ms", "0"),
        ];
        let mut request = creation(TOMBSTONES_TOPIC, 1, &configs).with_timeout_ms(30_000);
        request.topics[0].replication_factor = sim.cluster.nodes.min(3) as i16;
        assert_eq!(sim.cluster.ask(0, &request, 7).topics[0].error_code, 0);
        Self {
            line: sim.line(),
            written: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if !self.line.waits() {
            self.line.node = sim.leader_of(TOMBSTONES_TOPIC).map(|(node, _)| node);
        }
        let written = self.written;
        let request = || {
            let mut builder = BatchBuilder::new();
            for (key, value) in [(written + KEYS_ALIVE, Some(&b"alive"[..])), (written, None)] {
                builder.push(NewRecord {
                    timestamp: 1_760_000_000_000,
                    key: Some(key.to_string().as_bytes()),
                    value,
                    headers: &[],
                });
            }
            produce_of(TOMBSTONES_TOPIC, 0, -1, builder.build())
        };
        let Answer::Came(response) = self.line.ask(&mut sim.cluster, request, 9) else {
            return;
        };
        match response.responses[0].partition_responses[0].error_code {
            0 => self.written += 1,
            code => sim.expect_retriable("Produce", code, TOMBSTONES_TOPIC),
        }
        self.line.rest(&sim.cluster, sim.pause(100));
    }

    /// Counts the run if a replica has compacted so far that it may have dropped tombstones.
    pub fn count_compacted(&self, sim: &mut Sim) {
        let place = sim.metadata.partition(TOMBSTONES_TOPIC, 0);
        let place = place.expect("the topic is never deleted");
        let is_compacted = (0..sim.cluster.nodes).any(|node| {
            let shard = sim.cluster.net.world(node).machine(place.shard);
            shard.is_some_and(|it| {
                it.owner
                    .partitions
                    .forgotten(&it.owner.journal, place.stream)
                    .0
                    > 0
            })
        });
        sim.tally
            .add("event: tombstones compacted", u64::from(is_compacted));
    }
}
