//! Makes disks full or faulty, and observes the replicas that go offline.

use super::clients::node_of;
use super::scripted::TOPIC;
use super::{Cluster, NODES, TIMEOUT};
use crate::broker::{batch_of, produce_of};
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_log::LeaderEpoch;
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DISK_IN_TROUBLE;
use thalweg_wire::messages::DescribeClusterRequest;

/// A record size at which a few records fill the remaining segments of a full disk.
pub const LARGE: usize = 900_000;

impl Cluster {
    pub fn set_faults(&mut self, node: usize, shard: u16, faults: DiskFaults) {
        let disk = self.net.world(node).disk(ShardId(shard));
        disk.set_faults(faults);
    }

    /// Limits the disk to its current usage, so that no new file fits.
    pub fn fill_disk(&mut self, node: usize) {
        self.limit_free_space(node, ByteCount(0));
    }

    fn limit_free_space(&mut self, node: usize, free: ByteCount) {
        let disk = self.net.world(node).disk(ShardId::ZERO);
        let capacity = ByteCount(disk.used().0 + free.0);
        disk.set_faults(DiskFaults {
            capacity,
            ..DiskFaults::NONE
        });
    }

    /// Clears the faults of a node's disks for all future I/O.
    pub fn clear_disk_faults(&mut self, node: usize) {
        let disks = self.net.world(node).disks();
        disks.for_each(|disk| disk.set_faults(DiskFaults::NONE));
    }

    /// Returns true if the metadata on all nodes shows this node's storage as offline.
    pub fn is_known_offline(&mut self, node: usize) -> bool {
        (0..NODES).all(|observer| {
            let known = self.metadata(observer);
            known.is_some_and(|known| known.is_storage_offline(NodeId(node as u16), ShardId::ZERO))
        })
    }

    /// Writes large records until a node's disk is full. Returns the acknowledged values.
    #[track_caller]
    pub fn write_until_offline(&mut self, node: usize) -> Vec<String> {
        let mut acked = Vec::new();
        while !self.is_known_offline(node) {
            assert!(acked.len() < 100, "the disk is never full");
            let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
            self.produce(&value);
            acked.push(value);
        }
        acked
    }

    /// Writes large records until all disks are full but for `reserve`. Returns the acknowledged
    /// values.
    pub fn fill_all_disks(&mut self, reserve: ByteCount) -> Vec<String> {
        (0..NODES).for_each(|node| self.limit_free_space(node, reserve));
        let mut acked = Vec::new();
        while !(0..NODES).all(|node| self.is_known_offline(node)) {
            let value = format!("{}{}", acked.len(), ".".repeat(LARGE));
            let leader = self.leader(0, TOPIC, 0).expect("there is one");
            if self.produce_within(Span::seconds(1), leader, &value) == Some(0) {
                acked.push(value);
                continue;
            }
            // Under min ISR, only `acks=1` writes can still fill the leader's disk.
            let acks_one = produce_of(TOPIC, 0, 1, batch_of(value.as_bytes()));
            self.call_within(Span::seconds(1), leader, &acks_one, 9);
        }
        acked
    }

    /// Returns the nodes with offline storage according to DescribeCluster.
    pub fn described_offline_nodes(&mut self) -> Vec<usize> {
        let request = DescribeClusterRequest::default().with_endpoint_type(1);
        let reply = self.call(0, &request, 1);
        let brokers = reply.brokers.iter();
        let offline = brokers.filter(|it| it.unknown_tagged_fields.contains_key(&DISK_IN_TROUBLE));
        offline.map(|broker| node_of(&broker.host)).collect()
    }

    pub fn epoch(&mut self, node: usize) -> LeaderEpoch {
        let place = self.place(TOPIC, 0);
        let known = self.metadata(node).expect("it is up");
        known.leader_of(place).expect("there is a leader").1
    }

    /// Waits until all nodes know another leader, and asserts that `node` rejects Produce requests.
    #[track_caller]
    pub fn until_deposed(&mut self, node: usize) {
        self.until("all know another leader", |cluster| {
            (0..NODES).all(|observer| {
                let leader = cluster.leader(observer, TOPIC, 0);
                leader.is_some_and(|leader| leader != node)
            })
        });
        let code = self.produce_within(TIMEOUT, node, "too late");
        assert_eq!(code, Some(ErrorCode::NotLeaderOrFollower.code()));
    }

    /// Asserts that all replicas are identical and contain the acknowledged values in order.
    /// Retries after a leader change may have added duplicates.
    #[track_caller]
    pub fn check_acked_stored(&mut self, acked: &[String]) {
        let stream = self.place(TOPIC, 0).stream;
        let first = self.values_on_disk(0, stream);
        for node in 1..NODES {
            assert!(self.values_on_disk(node, stream) == first, "node {node}");
        }
        let mut found = first.iter();
        for value in acked {
            let is_stored = found.any(|it| it == value.as_bytes());
            assert!(is_stored, "{} is lost", &value[..value.len().min(9)]);
        }
    }
}
