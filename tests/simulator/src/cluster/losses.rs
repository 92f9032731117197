//! Cuts the power of all nodes, and reads what they have kept.

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use crate::broker::{LEADER_ONLY_FETCH, fetch_of, name, values_in};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::Metadata;
use thalweg_shard::testing::ListenState;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{BrokerId, MetadataRequest};

impl Cluster {
    /// Fetches all values from the leader that `node` reports. Returns `None` on any error.
    pub fn read_all(&mut self, node: usize) -> Option<Vec<Vec<u8>>> {
        let leader = self.leader(node, TOPIC, 0)?;
        let mut values = Vec::new();
        loop {
            let request = fetch_of(&[(TOPIC, 0, values.len() as i64)], 0, 0);
            let response =
                self.call_within(Span::seconds(1), leader, &request, LEADER_ONLY_FETCH)?;
            let part = &response.responses[0].partitions[0];
            let more = values_in(part.records.as_ref());
            if part.error_code != 0 || more.is_empty() {
                return (part.error_code == 0).then_some(values);
            }
            values.extend(more);
        }
    }

    /// Returns true if all nodes listen and see each other as live. ISRs need not be full.
    pub fn are_all_live(&mut self) -> bool {
        (0..NODES).all(|node| {
            let machine = self.net.world(node).machine(ShardId::ZERO);
            let listens = machine
                .is_some_and(|it| it.parts().clients.listeners.state == ListenState::Listening);
            let metadata = self.metadata(node);
            let sees =
                |metadata: &Metadata| (0..NODES).all(|it| metadata.is_live(NodeId(it as u16)));
            listens && metadata.is_some_and(sees)
        })
    }

    /// Returns the leader, replicas and ISR of a topic's first partition from a Metadata response.
    pub fn describe(&mut self, node: usize, topic: &str) -> (i32, Vec<i32>, Vec<i32>) {
        let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = self.call(node, &request, 9);
        let partition = &response.topics[0].partitions[0];
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
        let (all, in_sync) = (&partition.replica_nodes, &partition.isr_nodes);
        (partition.leader_id.0, ids(all), ids(in_sync))
    }

    /// Cuts the power of all nodes.
    pub fn cut_all_power(&mut self) {
        for node in 0..NODES {
            self.cut_power(node);
            // The faulty disk is replaced by a working one with the same contents.
            self.net.world(node).disk(ShardId::ZERO).set_plant(None);
        }
        self.net.heal();
    }
}
