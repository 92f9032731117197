//! Waits until a leader has been replaced.

use super::scripted::TOPIC;
use super::{Cluster, NODES};

impl Cluster {
    /// Waits until the next node reports a leader other than `old`, and returns it.
    pub fn until_replaced(&mut self, old: usize) -> usize {
        let known = |cluster: &mut Self| cluster.leader((old + 1) % NODES, TOPIC, 0);
        self.until("another leads", |cluster| {
            known(cluster).is_some_and(|leader| leader != old)
        });
        known(self).expect("it is led")
    }
}
