//! Limits on catch-up traffic: the older records that a replica outside the ISR lacks.
//!
//! Two limits apply. A window keeps so few catch-up bytes in flight that live writes on the same
//! link wait about `QUEUE_DELAY_MAX` behind them, whatever the link's bandwidth. Kafka's throttle
//! keys (KIP-73) limit the rate besides, for the replicas that `throttled_replicas` names. A
//! replica in the ISR is not throttled, as in Kafka: producers wait for it. Where no follower rate
//! applies, the controller's own moves have the rate that it has stored in the metadata.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::set_index::SetIndex;
use super::throttled_replicas::{Side, ThrottledReplicas};
use thalweg_base::scale::Limit;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::{BrokerScope, Metadata, ReplicaSet};
use thalweg_journal::StreamId;

pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// The window shrinks when an acknowledgement takes this much longer than the fastest one did.
const QUEUE_DELAY_MAX: Span = Span::millis(50);
/// The same for the controller's moves. They restore no redundancy, so producers come first.
const MOVES_QUEUE_DELAY_MAX: Span = Span::millis(4);
const WINDOW_BYTES_MAX: usize = 16 << 20;

fn window_bytes_min() -> usize {
    Limit::CatchUpWindow.scaled_in_tests(256 << 10, 1_500)
}

/// The catch-up frames in flight on one link.
#[derive(Debug)]
pub struct Window {
    bytes_max: usize,
    /// The number of each frame on its link, its size, and when it was sent.
    in_flight: VecDeque<(u64, usize, Ticks)>,
    fastest: Option<Span>,
    acknowledged_at: Option<Ticks>,
    /// Whether the last frame was one of the controller's moves.
    pub is_for_moves: bool,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes_max: window_bytes_min(),
            in_flight: VecDeque::new(),
            fastest: None,
            acknowledged_at: None,
            is_for_moves: false,
        }
    }
}

impl Window {
    /// Returns whether another read may start beside those that will add `reading_bytes`.
    pub fn is_open(&self, reading_bytes: usize) -> bool {
        reading_bytes + self.in_flight.iter().map(|it| it.1).sum::<usize>() < self.bytes_max
    }

    /// Returns true if a catch-up makes progress on the link.
    pub fn is_copying(&self, now: Ticks) -> bool {
        let gap_max = Span::millis(if self.in_flight.is_empty() {
            500
        } else {
            2_000
        });
        (self.acknowledged_at).is_some_and(|at| now.since(at) < gap_max)
    }

    pub fn on_sent(&mut self, frame: u64, bytes: usize, now: Ticks) {
        self.in_flight.push_back((frame, bytes, now));
    }

    /// Releases the frames up to this number, and adapts the window to their latency.
    pub fn on_acknowledged(&mut self, frames: u64, now: Ticks) {
        while let Some((_, bytes, sent)) = self.in_flight.pop_front_if(|it| it.0 <= frames) {
            let took = now.since(sent);
            let fastest = self.fastest.map_or(took, |fastest| fastest.min(took));
            (self.fastest, self.acknowledged_at) = (Some(fastest), Some(now));
            let delay_max = match self.is_for_moves {
                true => MOVES_QUEUE_DELAY_MAX,
                false => QUEUE_DELAY_MAX,
            };
            let next = if took.0 - fastest.0 <= delay_max.0 {
                self.bytes_max + bytes / 4
            } else {
                self.bytes_max.saturating_sub(bytes / 4)
            };
            self.bytes_max = next.clamp(window_bytes_min(), WINDOW_BYTES_MAX);
        }
    }
}

/// A rate, and the bytes that have used it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Quota {
    bytes_per_second: Option<u64>,
    /// The bytes that the rate had not covered at the time `since`. The rate changes with the
    /// number of senders, and they then count at the new rate.
    bytes: u64,
    since: Ticks,
}

impl Quota {
    /// Unused time of this length is credited, as the caller is not woken at an exact time.
    const CREDIT: Span = Span::millis(100);

    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Returns the bytes by which the sent frames exceed the rate at `now`.
    fn excess(&self, rate: u64, now: Ticks) -> u64 {
        let covered = u128::from(now.since(self.since).0) * u128::from(rate) / 1_000_000_000;
        u128::from(self.bytes).saturating_sub(covered) as u64
    }

    pub fn allows(&self, now: Ticks) -> bool {
        (self.bytes_per_second).is_none_or(|rate| rate > 0 && self.excess(rate, now) == 0)
    }

    pub fn record(&mut self, bytes: usize, now: Ticks) {
        if let Some(rate) = self.bytes_per_second {
            let credited = Ticks(now.0.saturating_sub(Self::CREDIT.0));
            self.bytes = self.excess(rate, credited) + bytes as u64;
            self.since = credited;
        }
    }
}

/// Returns true if the replicas outside the set's ISR are all added by a reassignment, so that
/// their catch-up restores no lost redundancy.
pub fn is_move(set: &ReplicaSet) -> bool {
    set.is_reassigning() && set.has_former_in_sync()
}

/// Returns true if the rate of the controller's moves applies to a set. It also applies while the
/// only former replica outside the ISR is on one of these `dead` nodes.
fn has_move_rate(set: &ReplicaSet, dead: &BTreeSet<NodeId>) -> bool {
    let needs_no_repair = |node: NodeId| set.is_in_sync(node) || dead.contains(&node);
    set.is_reassigning() && set.former().into_iter().all(needs_no_repair)
}

/// The rates that limit the catch-up of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    follower: NodeId,
    has_leader_rate: bool,
    follower_rate: Option<FollowerRate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FollowerRate {
    /// `FOLLOWER_RATE`.
    Configured,
    /// The rate of the controller's moves.
    OfMoves,
}

impl Transfer {
    pub fn is_throttled(self) -> bool {
        self.has_leader_rate || self.follower_rate.is_some()
    }

    pub fn is_for_moves(self) -> bool {
        self.follower_rate == Some(FollowerRate::OfMoves)
    }
}

/// This shard's share of the configured rates.
#[derive(Debug, Default)]
pub struct Throttle {
    /// `LEADER_RATE` and `FOLLOWER_RATE` of this node's static configuration.
    pub static_rates: [Option<i64>; 2],
    replicas: ThrottledReplicas,
    leader: Quota,
    /// The rates that are set for each follower.
    followers: BTreeMap<(NodeId, FollowerRate), Quota>,
    /// `Roster::dead`.
    dead: BTreeSet<NodeId>,
}

impl Throttle {
    /// Like `on_sets_changed`, after a change that may concern topics or configs.
    pub fn on_metadata(&mut self, metadata: &Metadata, index: &SetIndex, local_node: NodeId) {
        let has_rate = |(node, _)| {
            let mut sides = [Side::Leader, Side::Follower].into_iter();
            sides.any(|side| self.rate(metadata, node, side).is_some())
        };
        self.replicas = match metadata.nodes().any(has_rate) {
            true => ThrottledReplicas::of(metadata),
            false => ThrottledReplicas::default(),
        };
        self.on_sets_changed(metadata, index, local_node);
    }

    /// Divides each node's rates evenly among the shards that have throttled catch-up to send.
    pub fn on_sets_changed(&mut self, metadata: &Metadata, index: &SetIndex, local_node: NodeId) {
        self.dead.clone_from(&metadata.roster().dead);
        let mut local_shards = BTreeSet::<ShardId>::new();
        let mut senders = BTreeMap::<_, BTreeSet<_>>::new();
        let sets = (index.under_replicated.iter()).filter(|id| metadata.set_load(**id) > 0);
        for set in sets.filter_map(|id| metadata.set(*id)) {
            let Some(leader) = set.leader.map(|leader| set.replica(leader)) else {
                continue;
            };
            let is_behind = |node: &&NodeId| !set.is_in_sync(**node) && metadata.is_live(**node);
            for follower in set.nodes.iter().filter(is_behind).copied() {
                let may_apply = self.replicas.may_apply_in(set, follower);
                local_shards
                    .extend((may_apply && leader.node == local_node).then_some(leader.shard));
                let rates = [
                    (FollowerRate::Configured, may_apply),
                    (FollowerRate::OfMoves, has_move_rate(set, &self.dead)),
                ];
                for (rate, _) in rates.into_iter().filter(|(_, applies)| *applies) {
                    senders.entry((follower, rate)).or_default().insert(leader);
                }
            }
        }
        let share = |rate: u64, senders: usize| rate.div_ceil(senders.max(1) as u64);
        let rate = self.rate(metadata, local_node, Side::Leader);
        (self.leader).set_rate(rate.map(|rate| share(rate, local_shards.len())));
        let mut before = std::mem::take(&mut self.followers);
        for (node, _) in metadata.nodes() {
            for (kind, rate) in [
                (
                    FollowerRate::Configured,
                    self.rate(metadata, node, Side::Follower),
                ),
                (FollowerRate::OfMoves, metadata.roster().move_rate),
            ] {
                let Some(rate) = rate else { continue };
                let mut quota = before.remove(&(node, kind)).unwrap_or_default();
                let senders = senders.get(&(node, kind)).map_or(0, BTreeSet::len);
                quota.set_rate(Some(share(rate, senders)));
                self.followers.insert((node, kind), quota);
            }
        }
    }

    /// Returns the rate that is configured for a node.
    fn rate(&self, metadata: &Metadata, node: NodeId, side: Side) -> Option<u64> {
        let (key, fallback) = match side {
            Side::Leader => (LEADER_RATE, self.static_rates[0]),
            Side::Follower => (FOLLOWER_RATE, self.static_rates[1]),
        };
        let scopes = [BrokerScope::Node(node), BrokerScope::Cluster].into_iter();
        let mut values = scopes.filter_map(|it| metadata.broker_overrides(it).get(key));
        let rate = values.find_map(|it| it.trim().parse().ok()).or(fallback);
        rate.filter(|rate| *rate < i64::MAX).map(i64::unsigned_abs)
    }

    /// Returns true if a rate is set for this node as a leader, or for any follower.
    pub fn has_rates(&self) -> bool {
        self.leader.bytes_per_second.is_some() || !self.followers.is_empty()
    }

    /// Returns the rates for the catch-up of a partition of a set that this shard leads.
    pub fn transfer(&self, set: &ReplicaSet, stream: StreamId, follower: NodeId) -> Transfer {
        let applies = |side| self.replicas.applies(side, set, stream, follower);
        let is_set = |rate| self.followers.contains_key(&(follower, rate));
        let follower_rate = if is_set(FollowerRate::Configured) && applies(Side::Follower) {
            Some(FollowerRate::Configured)
        } else {
            Some(FollowerRate::OfMoves)
                .filter(|rate| is_set(*rate) && has_move_rate(set, &self.dead))
        };
        Transfer {
            follower,
            has_leader_rate: self.leader.bytes_per_second.is_some() && applies(Side::Leader),
            follower_rate,
        }
    }

    pub fn allows(&self, transfer: Transfer, now: Ticks) -> bool {
        let key = transfer.follower_rate.map(|it| (transfer.follower, it));
        let quota = key.and_then(|key| self.followers.get(&key));
        (!transfer.has_leader_rate || self.leader.allows(now))
            && quota.is_none_or(|quota| quota.allows(now))
    }

    pub fn record(&mut self, transfer: Transfer, bytes: usize, now: Ticks) {
        if transfer.has_leader_rate {
            self.leader.record(bytes, now);
        }
        let key = transfer.follower_rate.map(|it| (transfer.follower, it));
        if let Some(quota) = key.and_then(|key| self.followers.get_mut(&key)) {
            quota.record(bytes, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::scale::scale_down;

    /// Sends frames of 256 KiB for ten seconds. Returns the bytes that have arrived, and the
    /// longest time that the link's queue took to drain.
    fn transfer(bytes_per_second: u64, round_trip: Span, is_for_moves: bool) -> (u64, Span) {
        scale_down(Some(false));
        let (mut window, bytes) = (Window::default(), 256 << 10);
        window.is_for_moves = is_for_moves;
        let (mut busy_until, mut longest) = (Ticks(0), Span(0));
        let (mut due, mut sent, mut acknowledged) = (VecDeque::new(), 0, 0);
        for now in (0..10_000).map(|ms| Ticks(0) + Span::millis(ms)) {
            while due.pop_front_if(|at| *at <= now).is_some() {
                acknowledged += 1;
                window.on_acknowledged(acknowledged, now);
            }
            while window.is_open(0) {
                sent += 1;
                window.on_sent(sent, bytes as usize, now);
                busy_until = busy_until.max(now) + Span(bytes * 1_000_000_000 / bytes_per_second);
                due.push_back(busy_until + round_trip);
            }
            longest = longest.max(busy_until.since(now));
        }
        scale_down(None);
        (acknowledged * bytes, longest)
    }

    #[test]
    fn catch_up_fills_a_link_of_any_speed_and_keeps_its_queue_short() {
        for (rate, round_trip) in [(10_000_000, 1), (60_000_000, 1), (100_000_000, 80)] {
            let (bytes, queue) = transfer(rate, Span::millis(round_trip), false);

            assert!(bytes > 8 * rate, "{bytes} bytes at {rate} a second");
            assert!(queue < Span::millis(200), "{queue:?} at {rate} a second");
        }
    }

    #[test]
    fn the_moves_of_the_controller_keep_the_queue_shorter_still() {
        let (bytes, queue) = transfer(100_000_000, Span::millis(1), true);

        assert!(bytes > 700_000_000, "{bytes} bytes");
        assert!(queue < Span::millis(15), "{queue:?}");
    }

    #[test]
    fn frames_count_at_the_new_rate_after_a_change() {
        let (mut quota, start) = (Quota::default(), Ticks(0) + Span::seconds(1));
        quota.set_rate(Some(1_000));
        // The reads for two links to one node can be in flight together.
        quota.record(9_000, start);
        quota.record(1_000, start);

        let waits_s = [500, 1_000, 5_000].map(|rate| {
            quota.set_rate(Some(rate));
            (0..100).find(|seconds| quota.allows(start + Span::seconds(*seconds)))
        });

        assert_eq!(waits_s, [20, 10, 2].map(Some));
    }

    #[test]
    fn a_quota_enforces_its_rate_and_a_rate_of_zero_blocks() {
        for (rate, expected) in [(1_000_000, 10_000_000..10_200_000), (0, 0..1)] {
            let mut quota = Quota::default();
            quota.set_rate(Some(rate));
            let mut sent = 0;
            for now in (0..200).map(|tick| Ticks(0) + Span::millis(1_000 + 50 * tick)) {
                while quota.allows(now) {
                    quota.record(10_000, now);
                    sent += 10_000;
                }
            }

            assert!(expected.contains(&sent), "{sent}");
        }
    }
}
