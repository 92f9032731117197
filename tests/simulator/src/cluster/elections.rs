//! Finds the leader in the tests of elections.

use super::Cluster;

pub const TOPIC: &str = "t";

pub fn leader(cluster: &mut Cluster, partition: u32) -> Option<usize> {
    cluster.leader(0, TOPIC, partition)
}
