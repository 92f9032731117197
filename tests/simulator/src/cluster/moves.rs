//! Starts, throttles and observes reassignments that remove replicas.

use super::Cluster;
use super::reassignment::reassignment_of;
use crate::broker::configs::{BROKER, SET, edit_of};
use thalweg_base::{NodeId, Span};
use thalweg_replication::LEADER_RATE;
use thalweg_wire::messages::*;

pub fn brokers(nodes: &[usize]) -> Vec<i32> {
    let ids = nodes.iter().map(|node| NodeId(*node as u16).broker_id());
    ids.collect()
}

impl Cluster {
    /// Returns true if a running node has records, or a partition, that it is no replica of.
    pub fn has_former_replica(&mut self) -> bool {
        (0..self.nodes).any(|node| {
            let known = self.metadata(node).cloned().unwrap_or_default();
            let mut places = known.topics().flat_map(|topic| topic.partitions());
            let shards = self.shards(node);
            places.any(|place| {
                let is_held = known.holds(NodeId(node as u16), place);
                let others = shards.iter().filter(|it| !is_held || **it != place.shard);
                let world = self.net.world(node);
                others.filter_map(|it| world.machine(*it)).any(|it| {
                    it.parts().replicas.partitions.contains(place.stream)
                        || it.parts().replicas.journal.stream_bytes(place.stream).0 > 0
                })
            })
        })
    }

    /// Reassigns all partitions of a topic through node 0. `None` cancels.
    #[track_caller]
    pub fn reassign_all(&mut self, topic: &str, nodes: Option<&[usize]>) {
        let ids = brokers(nodes.unwrap_or_default());
        let found = self.metadata(0).and_then(|known| known.topic(topic));
        let count = found.expect("it exists").partition_count() as i32;
        let lists = Vec::from_iter((0..count).map(|index| (index, &ids[..])));
        let mut request = reassignment_of(topic, &lists);
        if nodes.is_none() {
            (request.topics[0].partitions.iter_mut()).for_each(|it| it.replicas = None);
        }
        let response = self.call(0, &request, 1);
        let results = &response.responses[0].partitions;
        assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
    }

    /// Returns true if, for node 0, all partitions of a topic are on exactly these nodes.
    pub fn is_on(&mut self, topic: &str, nodes: &[usize]) -> bool {
        let Some(known) = self.metadata(0) else {
            return false;
        };
        let ids = Vec::from_iter(nodes.iter().map(|node| NodeId(*node as u16)));
        let mut places = known.topic(topic).expect("it exists").partitions();
        places.all(|place| {
            let set = place.set.and_then(|set| known.set(set));
            set.is_some_and(|set| set.nodes == ids && !set.is_reassigning())
        })
    }

    #[track_caller]
    pub fn move_all(&mut self, topic: &str, nodes: &[usize]) {
        self.reassign_all(topic, Some(nodes));
        self.until("the move ends", |cluster| cluster.is_on(topic, nodes));
    }

    /// Returns the replicas, the adding and the removing ones of the first listed reassignment.
    pub fn first_reassignment(&mut self) -> Option<[Vec<i32>; 3]> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let response = self.call(0, &request, 0);
        let it = response.topics.first()?.partitions.first()?;
        let lists = [&it.replicas, &it.adding_replicas, &it.removing_replicas];
        Some(lists.map(|ids| ids.iter().map(|id| id.0).collect()))
    }

    /// Writes `count` batches of 10 KB to partition 0.
    pub fn fill(&mut self, leader: usize, count: usize) {
        let value = "x".repeat(10_000);
        for _ in 0..count {
            assert_eq!(
                self.produce_within(Span::seconds(5), leader, &value),
                Some(0)
            );
        }
    }

    pub fn throttle(&mut self, bytes_per_second: &str) {
        let request = edit_of(BROKER, "", &[(LEADER_RATE, SET, Some(bytes_per_second))]);
        assert_eq!(self.call(0, &request, 1).responses[0].error_code, 0);
    }
}
