//! A compacted partition whose keys are deleted again, and whose tombstones are dropped at once. A
//! replica that misses a tombstone keeps its key for ever, which `check` finds.

use std::collections::BTreeSet;

use super::super::clients::{ClientChannel, RequestState};
use super::scenario::{TOMBSTONES_TOPIC, pick};
use super::sim::Sim;
use crate::broker::{create_topic_request, produce_of};
use thalweg_cluster::PartitionLocation;
use thalweg_wire::batch::{BatchBuilder, NewRecord};

pub const KEY_IS_BACK: &str = "a deleted key is back";

/// The possible key lifetimes, in batches: batch n deletes key n and writes key n + lifetime.
const LIFETIMES: [usize; 3] = [2, 20, 60];
/// One batch in this many also has a key that is never deleted, so compaction only shortens it.
const PERMANENT_ONE_IN: usize = 3;

pub struct Tombstones {
    client: ClientChannel,
    lifetime: usize,
    /// The base offset of each acknowledged batch.
    acknowledged: Vec<i64>,
    /// The batches that were damaged. Each is damaged on one replica only.
    damaged: BTreeSet<usize>,
}

impl Tombstones {
    pub fn create(sim: &mut Sim) -> Self {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "500"),
            ("delete.retention.ms", "0"),
        ];
        let mut request =
            create_topic_request(TOMBSTONES_TOPIC, 1, &configs).with_timeout_ms(30_000);
        request.topics[0].replication_factor = sim.cluster.nodes.min(3) as i16;
        assert_eq!(sim.cluster.call(0, &request, 7).topics[0].error_code, 0);
        let mut client = sim.client();
        Self {
            lifetime: pick(&mut client.random, &LIFETIMES),
            client,
            acknowledged: Vec::new(),
            damaged: BTreeSet::new(),
        }
    }

    pub fn place(sim: &Sim) -> PartitionLocation {
        let place = sim.metadata.partition(TOMBSTONES_TOPIC, 0);
        place.expect("the topic is never deleted")
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if !self.client.is_waiting() {
            self.client.node = sim.leader_of(TOMBSTONES_TOPIC).map(|(node, _)| node);
        }
        let number = self.acknowledged.len();
        let request = || {
            let value = Some(&b"alive"[..]);
            let records = [(key(number + self.lifetime), value), (key(number), None)];
            let permanent = permanent_key(number).map(|key| (key, value));
            let mut builder = BatchBuilder::new();
            for (key, value) in records.into_iter().chain(permanent) {
                builder.push(NewRecord {
                    timestamp: 1_760_000_000_000,
                    key: Some(key.as_bytes()),
                    value,
                    headers: &[(&label(number), None)],
                });
            }
            produce_of(TOMBSTONES_TOPIC, 0, -1, builder.build())
        };
        let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 9)
        else {
            return;
        };
        let result = &response.responses[0].partition_responses[0];
        match result.error_code {
            0 => self.acknowledged.push(result.base_offset),
            code => sim.expect_retriable("Produce", code, TOMBSTONES_TOPIC),
        }
        self.client.back_off(&sim.cluster, sim.pause(100));
    }

    /// Flips a bit in a batch on `node`: as it was produced, as compaction has rewritten it, or in
    /// both. `hits_group`: the bit is in the header of the batch's write group instead.
    pub fn damage(&mut self, sim: &mut Sim, node: usize, hits_group: bool) -> Option<()> {
        let (place, random) = (Self::place(sim), &mut self.client.random);
        let set = sim.metadata.set(place.set?)?;
        let age_max = pick(random, &[10, 40, self.acknowledged.len().max(1)]);
        let age = 1 + random.below(age_max as u64) as usize;
        let number = self.acknowledged.len().checked_sub(age)?;
        let has_replica = set.nodes.iter().any(|it| usize::from(it.0) == node);
        if !has_replica || !set.has_full_isr() || self.damaged.contains(&number) {
            return None;
        }
        let shard = sim.shard_on(node, place);
        let disk = sim.cluster.net.world(node).disk(shard);
        let in_page = hits_group.then(|| random.below(100));
        if disk.rot_some_copies(label(number).as_bytes(), in_page) {
            self.damaged.insert(number);
            sim.suspects.insert(node);
            let offset = self.acknowledged[number];
            let detail = format_args!("offset {offset} on {node}, group header: {hits_group}");
            sim.event("fault: bit flipped in a compacted partition", detail);
        }
        Some(())
    }

    /// Checks the keys on every disk from which the whole partition can be read. All replicas must
    /// be in the ISR.
    pub fn check(&self, sim: &mut Sim) {
        let place = Self::place(sim);
        let set = place.set.and_then(|set| sim.metadata.set(set)).cloned();
        let nodes = set.iter().flat_map(|set| &set.nodes);
        for node in nodes.map(|it| usize::from(it.0)) {
            let Some((keys, end)) = sim.cluster.keys_on_disk(node, place) else {
                continue;
            };
            sim.tally.hit("check: keys of a compacted replica");
            // Recovery takes a damaged last write group for a torn one, and ends the log before it.
            let batches = self.acknowledged.iter().take_while(|it| **it < end);
            for (number, offset) in batches.enumerate() {
                // The producer is not idempotent, so a late retry may write a key again.
                if let Some(at) = keys.get(key(number).as_bytes()).filter(|at| *at < offset) {
                    let detail = format!("on {node}: written at {at}, deleted at {offset}");
                    sim.violate(KEY_IS_BACK, detail);
                }
                let is_lost =
                    permanent_key(number).is_some_and(|it| !keys.contains_key(it.as_bytes()));
                if is_lost {
                    sim.violate("a key is lost", format!("on {node}: written at {offset}"));
                }
            }
        }
    }

    /// Counts the run if a replica has compacted so far that it may have dropped tombstones.
    pub fn count_compacted(sim: &mut Sim) {
        let place = Self::place(sim);
        let is_compacted = (0..sim.cluster.nodes).any(|node| {
            let shard = sim.cluster.owner_of(node, place);
            let owner = shard.map(|it| it.parts().replicas);
            owner.is_some_and(|it| it.partitions.forgotten(&it.journal, place.stream).0 > 0)
        });
        sim.tally
            .add("event: tombstones compacted", u64::from(is_compacted));
    }
}

fn key(number: usize) -> String {
    number.to_string()
}

fn permanent_key(batch: usize) -> Option<String> {
    (batch.is_multiple_of(PERMANENT_ONE_IN)).then(|| format!("permanent {batch}"))
}

/// The header of every record of a batch, by which the batch is found on a disk.
fn label(batch: usize) -> String {
    format!("[batch {batch}]")
}
