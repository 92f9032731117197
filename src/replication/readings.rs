//! Metrics of the followers' lag.

use super::leading::{Phase, Sending};
use super::replicator::Replicator;
use crate::base::{Metric, NodeId, Reading, Span, Ticks};

static LED: Metric = Metric::counter(
    "thalweg_leader_changes_total",
    "Replica sets that this shard has begun to lead.",
);
static OWED_BYTES: Metric = Metric::gauge(
    "thalweg_follower_owed_bytes",
    "Bytes that were sent to the follower, and that it has not confirmed to be on its disk.",
);
static OWED_SECONDS: Metric = Metric::gauge(
    "thalweg_follower_owed_seconds",
    "How long the oldest of them has waited.",
);
static BEHIND: Metric = Metric::gauge(
    "thalweg_follower_behind_partitions",
    "Partitions of which the follower lacks older records, and is sent them now.",
);

/// How far a follower is behind, over all sets that are led here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lag {
    unacknowledged_bytes: usize,
    waited: Span,
    behind: usize,
}

impl Lag {
    fn of(sending: &Sending, now: Ticks) -> Self {
        let behind = sending.sets.values().map(|phase| match phase {
            Phase::Filling(behind) => behind.len(),
            Phase::Asked(..) | Phase::Live(_) => 0,
        });
        let waits_since = sending.waits_since();
        Self {
            unacknowledged_bytes: sending.unacknowledged_bytes,
            waited: waits_since.map_or(Span(0), |since| now.since(since)),
            behind: behind.sum(),
        }
    }
}

impl Replicator {
    /// One of each for every follower that is there.
    pub fn readings(&self, now: Ticks, out: &mut Vec<Reading>) {
        out.push(Reading::whole(&LED, self.led));
        let there = self.links.iter().filter(|(_, link)| link.is_up);
        let followers: Vec<(NodeId, Lag)> = there
            .map(|(node, link)| (*node, Lag::of(&link.sending, now)))
            .collect();
        let mut add = |node: NodeId, reading: Reading| {
            out.push(reading.of("node", node.broker_id().to_string()));
        };
        for (node, lag) in followers {
            add(
                node,
                Reading::whole(&OWED_BYTES, lag.unacknowledged_bytes as u64),
            );
            add(node, Reading::seconds(&OWED_SECONDS, lag.waited));
            add(node, Reading::whole(&BEHIND, lag.behind as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::cluster::SetId;
    use crate::journal::{Sequence, StreamId};
    use crate::log::Offset;

    #[test]
    fn what_a_follower_owes_falls_as_it_confirms_and_what_it_lacks_is_counted_apart() {
        let mut sending = Sending::new(Sequence(0));
        sending.on_sent(Sequence(1), 100, Ticks(0) + Span::seconds(1));
        sending.on_sent(Sequence(2), 10, Ticks(0) + Span::seconds(2));
        let lacking = [(StreamId(7), Offset(0)), (StreamId(8), Offset(5))];
        let filling = Phase::Filling(BTreeMap::from(lacking));
        sending.sets.insert(SetId(1), filling);
        let now = Ticks(0) + Span::seconds(4);

        let before = Lag::of(&sending, now);
        sending.confirmed(1, now);
        let after = Lag::of(&sending, now);

        let lag = |unacknowledged_bytes, seconds| Lag {
            unacknowledged_bytes,
            waited: Span::seconds(seconds),
            behind: 2,
        };
        assert_eq!((before, after), (lag(110, 3), lag(10, 2)));
    }
}
