//! A slow link delays a follower's acknowledgements, which is no reason to shrink the ISR.

use super::replicator::Replicator;
use thalweg_base::Span;
use thalweg_cluster::NodeShard;

impl Replicator {
    /// Sets how long records and their acknowledgement currently spend on each link.
    /// The follower's timeout is longer by that much.
    pub fn set_link_delays(&mut self, delay_to: impl Fn(NodeShard) -> Span) {
        for (peer, link) in &mut self.links {
            link.sending.link_delay = delay_to(*peer);
        }
    }
}
