//! Runs in which nodes and consumers have racks, so that consumers read from followers (KIP-392).

use std::collections::BTreeSet;

use super::super::clients::ClientChannel;
use super::features::Feature;
use super::ledger::{PartitionId, RecordId};
use super::members::SPARES;
use super::scenario::{Scenario, pick};
use super::sim::Sim;
use thalweg_base::NodeId;
use thalweg_wire::messages::fetch_response::PartitionData;

const RACKS: [&str; 4] = ["east", "west", "north", "south"];

const SENT_TO_FOLLOWER: &str = "racks: consumer sent to a follower";
pub const SENT_BACK: &str = "racks: consumer sent back to the leader";
const RECORD_READ: &str = "racks: record read from a follower";
pub const ABORTED_READ: &str = "racks: aborted transaction read from a follower";
const COMPACTED_READ: &str = "racks: compacted topic read from a follower";
const RELAXED_READ: &str = "racks: relaxed topic read from a follower";
pub const UNREACHABLE: &str = "racks: follower unreachable";
const PLACEMENT_CHECKED: &str = "check: placement by rack";

/// The events of runs with racks. The first three are frequent.
pub const EVENTS: [&str; 8] = [
    SENT_TO_FOLLOWER,
    SENT_BACK,
    RECORD_READ,
    ABORTED_READ,
    COMPACTED_READ,
    RELAXED_READ,
    UNREACHABLE,
    PLACEMENT_CHECKED,
];

/// Draws the rack of each node and spare machine, if the run has racks.
pub fn draw(scenario: &Scenario) -> Option<Vec<&'static str>> {
    let mut random = scenario.stream_of(Feature::Racks)?;
    let racks = &RACKS[..pick(&mut random, &[2, 3, 3, 4])];
    let is_even = random.one_in(2);
    let rack = |node: usize| match is_even {
        true => racks[node % racks.len()],
        false => pick(&mut random, racks),
    };
    Some((0..scenario.nodes() + SPARES).map(rack).collect())
}

/// A consumer's rack, and its connection to the follower that it was sent to.
pub struct InRack {
    pub rack: &'static str,
    /// It has a node while the consumer reads from a follower.
    pub follower: ClientChannel,
}

impl InRack {
    /// Puts five in six consumers into a rack, if the nodes have racks.
    pub fn draw(sim: &mut Sim) -> Option<Self> {
        if sim.scenario.racks.is_empty() || sim.random.one_in(6) {
            return None;
        }
        Some(Self {
            rack: pick(&mut sim.random, &sim.scenario.racks),
            follower: sim.client(),
        })
    }

    /// Follows the preferred read replica of a leader's response, if it has one.
    pub fn follow_redirect(&mut self, sim: &mut Sim, data: &PartitionData) {
        let Some(node) = NodeId::of_broker(data.preferred_read_replica.0) else {
            return;
        };
        let node = usize::from(node.0);
        let has_records = data.records.as_ref().is_some_and(|it| !it.is_empty());
        if has_records || sim.scenario.racks[node] != self.rack {
            sim.violate("a wrong redirect", format!("{}: {data:?}", self.rack));
        }
        sim.tally.hit(SENT_TO_FOLLOWER);
        self.follower.node = Some(node);
    }
}

impl Sim {
    /// Counts a record that a follower has served, and checks that it is committed.
    pub fn on_follower_read(&mut self, id: PartitionId, offset: i64, record: RecordId) {
        let (is_compacted, is_new) = {
            let partition = &self.ledger.partitions[&id];
            (
                partition.is_compacted,
                !partition.records.contains_key(&offset),
            )
        };
        let is_relaxed = self.set(id).is_some_and(|set| set.is_relaxed);
        self.tally.hit(RECORD_READ);
        self.tally.add(COMPACTED_READ, u64::from(is_compacted));
        self.tally.add(RELAXED_READ, u64::from(is_relaxed));
        // Any other has been checked when it was acknowledged.
        if is_new {
            self.check_flushed(id, offset, record);
        }
    }

    /// Checks that each partition of a new topic is in as many racks as possible.
    pub fn check_racks_of(&mut self, topic: &str) -> Option<()> {
        let racks = self.scenario.racks.clone();
        let metadata = self.cluster.metadata(0)?.clone();
        self.tally.hit(PLACEMENT_CHECKED);
        let all = BTreeSet::from_iter(metadata.brokers().map(|it| racks[usize::from(it.0)]));
        for place in metadata.topic(topic)?.partitions() {
            let nodes = &metadata.set(place.set?)?.nodes;
            let used = BTreeSet::from_iter(nodes.iter().map(|it| racks[usize::from(it.0)]));
            if used.len() < nodes.len().min(all.len()) {
                self.violate("replicas share a rack", format!("{nodes:?} in {racks:?}"));
            }
        }
        Some(())
    }
}
