//! The followers' lag, for metrics and for the detection of slow nodes.

use std::collections::BTreeMap;

use super::leader::{Phase, Sending};
use super::replicator::{Replicator, Role};
use thalweg_base::limits::RELAXED_LINGER;
use thalweg_base::{Metric, NodeId, Reading, Span, Ticks};
use thalweg_cluster::slow_nodes::AckSample;
use thalweg_journal::Sequence;

/// The delay of an acknowledgement stands for the follower's for this long after its arrival.
const LAST_ACK_MAX: Span = Span::millis(250);
/// A follower that has been sent nothing since is known to be prompt for this long. A leader whose
/// disk stalls seals no write group, and must still be compared with its followers.
const PROMPT_MAX: Span = Span::seconds(2);

static LEADER_CHANGES: Metric = Metric::counter(
    "thalweg_leader_changes_total",
    "Times that this shard became the leader of a replica set.",
);
static UNACKED_BYTES: Metric = Metric::gauge(
    "thalweg_follower_owed_bytes",
    "Bytes sent to the follower that it has not yet acknowledged as flushed.",
)
.by(&["node"]);
static UNACKED_SECONDS: Metric = Metric::gauge(
    "thalweg_follower_owed_seconds",
    "Age of the oldest data that the follower has not acknowledged.",
)
.by(&["node"]);
static BEHIND: Metric = Metric::gauge(
    "thalweg_follower_behind_partitions",
    "Partitions on which the follower is catching up.",
)
.by(&["node"]);

/// A follower's lag over all replica sets that this shard leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    /// Returns the state of the slowest link to each follower that has been sent records lately.
    pub fn ack_samples(&self, now: Ticks) -> BTreeMap<NodeId, AckSample> {
        let mut samples = BTreeMap::<NodeId, AckSample>::new();
        for (peer, link) in self.links.iter().filter(|(_, link)| link.is_up) {
            let sending = &link.sending;
            let last = match now.since(sending.progressed) {
                age if age < LAST_ACK_MAX => Some(sending.last_delay),
                age => (age < PROMPT_MAX).then_some(Span(0)),
            };
            let pending = sending.waits_since().map(|since| now.since(since));
            let Some(delay) = pending.max(last) else {
                continue;
            };
            let sample = samples.entry(peer.node).or_default();
            // A follower may hold back the flush of relaxed records.
            let linger = RELAXED_LINGER.0 * u64::from(sending.copies.last_frame > 0);
            sample.delay = sample.delay.max(Span(delay.0.saturating_sub(linger)));
            sample.stalled = sample.stalled.max(sending.stalled_for(now));
            sample.pending_bytes = sample.pending_bytes.max(sending.unacknowledged_bytes);
            // A catch-up excuses delays, unless the follower's slowness is the reason for it.
            sample.is_copying |= sending.catch_up.is_copying(now)
                && !(sending.has_deferred && self.keeps_out(peer.node));
        }
        samples
    }

    /// Returns the write group up to which each follower has flushed all sets that this shard
    /// leads, or `None` while it catches up on one. The replicas that a move adds are left out.
    pub fn flushed_by_followers(&self) -> BTreeMap<NodeId, Option<Sequence>> {
        let mut followers = BTreeMap::new();
        for id in &self.active {
            let Some(Role::Leads(state)) = self.roles.get(id) else {
                continue;
            };
            let nodes = state.set.former().into_iter();
            for node in nodes.filter(|it| state.has_partitions && *it != self.local_node) {
                let link = self.links.get(&state.set.replica(node));
                let flushed = link
                    .filter(|it| it.is_up)
                    .and_then(|it| it.sending.flushed(*id));
                let lowest = followers.entry(node).or_insert(flushed);
                *lowest = flushed.min(*lowest);
            }
        }
        followers
    }

    /// Appends the leader change count, and the lag metrics of each connected follower.
    pub fn readings(&self, now: Ticks, out: &mut Vec<Reading>) {
        out.push(Reading::whole(&LEADER_CHANGES, self.leader_changes));
        let mut followers = BTreeMap::<NodeId, Lag>::new();
        for (peer, link) in self.links.iter().filter(|(_, link)| link.is_up) {
            let (sum, lag) = (
                followers.entry(peer.node).or_default(),
                Lag::of(&link.sending, now),
            );
            sum.unacknowledged_bytes += lag.unacknowledged_bytes;
            sum.waited = sum.waited.max(lag.waited);
            sum.behind += lag.behind;
        }
        for (node, lag) in followers {
            let node = node.broker_id().to_string();
            out.push(UNACKED_BYTES.whole(&node, lag.unacknowledged_bytes as u64));
            out.push(UNACKED_SECONDS.seconds(&node, lag.waited));
            out.push(BEHIND.whole(node, lag.behind as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_cluster::SetId;
    use thalweg_journal::StreamId;
    use thalweg_log::Offset;

    #[test]
    fn acks_reduce_follower_lag_and_catch_up_is_counted_separately() {
        let mut sending = Sending::new(Sequence(0));
        sending.on_sent(Sequence(1), 100, Ticks(0) + Span::seconds(1));
        sending.on_sent(Sequence(2), 10, Ticks(0) + Span::seconds(2));
        let lacking = [(StreamId(7), Offset(0)), (StreamId(8), Offset(5))];
        let catching_up = Phase::Filling(BTreeMap::from(lacking));
        sending.sets.insert(SetId(1), catching_up);
        let now = Ticks(0) + Span::seconds(4);

        let before = Lag::of(&sending, now);
        sending.on_ack(1, now);
        let after = Lag::of(&sending, now);

        let lag = |unacknowledged_bytes, seconds| Lag {
            unacknowledged_bytes,
            waited: Span::seconds(seconds),
            behind: 2,
        };
        assert_eq!((before, after), (lag(110, 3), lag(10, 2)));
    }
}
