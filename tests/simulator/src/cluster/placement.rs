//! Creates topics with a given replication, and finds their replica sets.

use super::clients::Committer;
use super::{Cluster, NODES};
use thalweg_base::random::Random;
use thalweg_cluster::ReplicaSet;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::CreateTopicsRequest;

pub const MIN_ISR: &str = "min.insync.replicas";

impl Cluster {
    pub fn create(&mut self, request: &CreateTopicsRequest) -> Result<i16, ErrorCode> {
        let response = self.call(0, request, 7);
        let created = &response.topics[0];
        match ErrorCode::from_i16(created.error_code) {
            Some(ErrorCode::None) => Ok(created.replication_factor),
            code => Err(code.expect("a known code")),
        }
    }

    /// Returns a partition's replica set, once all nodes know its leader.
    #[track_caller]
    pub fn set_of(&mut self, topic: &str, partition: u32) -> ReplicaSet {
        self.until("all know the partition", |cluster| {
            let mut nodes = 0..NODES;
            nodes.all(|node| cluster.leader(node, topic, partition).is_some())
        });
        let place = self.place(topic, partition);
        let metadata = self.metadata(0).expect("it is up");
        let set = place.set.and_then(|set| metadata.set(set));
        ReplicaSet::clone(set.expect("it is replicated"))
    }

    /// Commits an offset of partition 0 for a group, with retries as a client makes them.
    pub fn commit_first_offset(&mut self, group: &str, topic: &str) {
        Committer::new(topic, group, Random::with_seed(self.seed)).commit_up_to(self, 1);
    }
}
