//! The steps that most scripted scenarios share.

use super::{Cluster, NODES};
use crate::broker::{batch_of, name, produce_of};
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_runtime::sim::SimDisk;
use thalweg_shard::testing::Controller;
use thalweg_wire::messages::DeleteTopicsRequest;

pub const TOPIC: &str = "a-topic";

impl Cluster {
    /// Produces a value to `node`, and returns the error code if it responds within `span`.
    pub fn produce_within(&mut self, span: Span, node: usize, value: &str) -> Option<i16> {
        let request = produce_of(TOPIC, 0, -1, batch_of(value.as_bytes()));
        let response = self.call_within(span, node, &request, 9)?;
        Some(response.responses[0].partition_responses[0].error_code)
    }

    /// Produces a value to the current leader, retrying until it is acknowledged.
    #[track_caller]
    pub fn produce(&mut self, value: &str) {
        self.until("a record is acknowledged", |cluster| {
            let up = (0..NODES).filter(|node| cluster.net.world(*node).is_up());
            let up: Vec<usize> = up.collect();
            up.into_iter().any(|node| {
                let leads = cluster.leader(node, TOPIC, 0) == Some(node);
                leads && cluster.produce_within(Span::seconds(2), node, value) == Some(0)
            })
        });
    }

    #[track_caller]
    pub fn check_everywhere(&mut self, values: &[&str]) {
        let stream = self.place(TOPIC, 0).stream;
        let values: Vec<Vec<u8>> = values.iter().map(|it| it.as_bytes().to_vec()).collect();
        for node in 0..NODES {
            assert_eq!(self.values_on_disk(node, stream), values, "node {node}");
        }
    }

    pub fn controller_node(&mut self) -> usize {
        let machine = self.net.world(0).machine(ShardId::ZERO);
        let controller = machine.and_then(|machine| machine.parts().controller);
        let quorum = controller.and_then(Controller::quorum_ref);
        let leader = quorum.and_then(|quorum| quorum.leader());
        usize::from(leader.expect("there is one").0)
    }

    /// Creates a topic whose only partition is led by `leader`, and returns its name.
    pub fn topic_led_by(&mut self, leader: usize) -> String {
        let mut names = (0..10).map(|number| format!("topic-{number}"));
        let found = names.find(|name| {
            self.create_topic(0, name, 1);
            self.until("all know the topic", |cluster| {
                (0..NODES).all(|node| cluster.leader(node, name, 0).is_some())
            });
            self.leader(0, name, 0) == Some(leader)
        });
        found.expect("each node leads some")
    }

    /// Copies the node's disk as a power cut would leave it now, for a later rollback.
    pub fn snapshot_disk(&mut self, node: usize) -> SimDisk {
        self.snapshot_disks(node).swap_remove(0)
    }

    /// Returns what all disks of a node would have after a power cut.
    pub fn snapshot_disks(&mut self, node: usize) -> Vec<SimDisk> {
        let disks = self.net.world(node).disks().map(|disk| {
            let mut copy = disk.copy_with_crash_seed(3);
            copy.cut_power();
            copy
        });
        disks.collect()
    }

    /// Deletes a topic while node 2 is down, then restarts that node.
    pub fn delete_without_node_2(&mut self, topic: &str) {
        self.kill(2);
        self.until_fenced(2);
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![name(topic)])
            .with_timeout_ms(10_000);
        let response = self.call(0, &request, 5);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        self.boot(2);
        self.until_healthy();
        self.advance(Span::seconds(1));
    }

    #[track_caller]
    pub fn until_fenced(&mut self, node: u16) {
        self.until("the node is fenced", |cluster| {
            let metadata = cluster.metadata(0).expect("it is up");
            !metadata.is_live(NodeId(node))
        });
    }

    #[track_caller]
    pub fn until_healthy(&mut self) {
        self.until("the cluster is healthy", Self::is_healthy);
    }
}
