//! Limits on catch-up traffic: the older records that a replica outside the ISR lacks.
//!
//! Two limits apply. A window keeps so few catch-up bytes in flight that live writes on the same
//! link wait about `QUEUE_DELAY_MAX` behind them, whatever the link's bandwidth. Kafka's throttle
//! keys (KIP-73) limit the rate besides. A replica in the ISR is not throttled, as in Kafka:
//! producers wait for it. Without a follower rate, the controller's own moves have the rate that it
//! has stored in the metadata.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::set_index::SetIndex;
use thalweg_base::scale::scaled_in_tests;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::{BrokerScope, Metadata};

pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

/// The window shrinks when an acknowledgement takes this much longer than the fastest one did.
const QUEUE_DELAY_MAX: Span = Span::millis(50);
/// The same for the controller's moves. They restore no redundancy, so producers come first.
const MOVES_QUEUE_DELAY_MAX: Span = Span::millis(4);
const WINDOW_BYTES_MAX: usize = 16 << 20;

fn window_bytes_min() -> usize {
    scaled_in_tests(256 << 10, 1_500)
}

/// The catch-up frames in flight on one link.
#[derive(Debug)]
pub struct Window {
    bytes_max: usize,
    /// The number of each frame on its link, its size, and when it was sent.
    in_flight: VecDeque<(u64, usize, Ticks)>,
    fastest: Option<Span>,
    /// Whether the last frame was one of the controller's moves.
    pub is_for_moves: bool,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            bytes_max: window_bytes_min(),
            in_flight: VecDeque::new(),
            fastest: None,
            is_for_moves: false,
        }
    }
}

impl Window {
    pub fn is_open(&self) -> bool {
        self.in_flight.iter().map(|it| it.1).sum::<usize>() < self.bytes_max
    }

    pub fn on_sent(&mut self, frame: u64, bytes: usize, now: Ticks) {
        self.in_flight.push_back((frame, bytes, now));
    }

    /// Releases the frames up to this number, and adapts the window to their latency.
    pub fn on_acknowledged(&mut self, frames: u64, now: Ticks) {
        while let Some((_, bytes, sent)) = self.in_flight.pop_front_if(|it| it.0 <= frames) {
            let took = now.since(sent);
            let fastest = self.fastest.map_or(took, |fastest| fastest.min(took));
            self.fastest = Some(fastest);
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
struct Quota {
    bytes_per_second: Option<u64>,
    /// The bytes that the rate had not covered at the time `since`. The rate changes with the
    /// number of senders, and they then count at the new rate.
    bytes: u64,
    since: Ticks,
}

impl Quota {
    /// Unused time of this length is credited, as the caller is not woken at an exact time.
    const CREDIT: Span = Span::millis(100);

    fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Returns the bytes by which the sent frames exceed the rate at `now`.
    fn excess(&self, rate: u64, now: Ticks) -> u64 {
        let covered = u128::from(now.since(self.since).0) * u128::from(rate) / 1_000_000_000;
        u128::from(self.bytes).saturating_sub(covered) as u64
    }

    fn allows(&self, now: Ticks) -> bool {
        (self.bytes_per_second).is_none_or(|rate| rate > 0 && self.excess(rate, now) == 0)
    }

    fn record(&mut self, bytes: usize, now: Ticks) {
        if let Some(rate) = self.bytes_per_second {
            let credited = Ticks(now.0.saturating_sub(Self::CREDIT.0));
            self.bytes = self.excess(rate, credited) + bytes as u64;
            self.since = credited;
        }
    }
}

/// This shard's share of the configured rates.
#[derive(Debug, Default)]
pub struct Throttle {
    /// `LEADER_RATE` and `FOLLOWER_RATE` of this node's static configuration.
    pub static_rates: [Option<i64>; 2],
    leader: Quota,
    followers: BTreeMap<NodeId, Quota>,
    /// The followers whose rate is that of the controller's moves.
    moving: BTreeSet<NodeId>,
}

impl Throttle {
    /// Divides each node's rate evenly among the shards that have catch-up to send.
    pub fn on_metadata(&mut self, metadata: &Metadata, index: &SetIndex, local_node: NodeId) {
        let mut transfers = BTreeSet::<(NodeId, NodeId, ShardId)>::new();
        // The rate of moves must not slow a node that restores lost redundancy.
        let mut repairing = BTreeSet::new();
        let sets = (index.under_replicated.iter()).filter(|id| metadata.set_load(**id) > 0);
        for set in sets.filter_map(|id| metadata.set(*id)) {
            let is_behind = |node: &&NodeId| !set.is_in_sync(**node) && metadata.is_live(**node);
            for follower in set.nodes.iter().filter(is_behind) {
                let leader = set.leader.map(|leader| set.replica(leader));
                transfers.extend(leader.map(|it| (*follower, it.node, it.shard)));
                repairing.extend((!set.has_former_in_sync()).then_some(*follower));
            }
        }
        let share = |node, key: &str, fallback: Option<i64>, senders: usize| {
            let scopes = [BrokerScope::Node(node), BrokerScope::Cluster].into_iter();
            let mut values = scopes.filter_map(|it| metadata.broker_overrides(it).get(key));
            let rate = values.find_map(|it| it.trim().parse().ok()).or(fallback);
            let rate = rate.filter(|rate| *rate < i64::MAX)?.unsigned_abs();
            Some(rate.div_ceil(senders.max(1) as u64))
        };
        let led = transfers.iter().filter(|it| it.1 == local_node);
        let shards: BTreeSet<ShardId> = led.map(|it| it.2).collect();
        let [leader_rate, follower_rate] = self.static_rates;
        self.leader
            .set_rate(share(local_node, LEADER_RATE, leader_rate, shards.len()));
        self.moving.clear();
        for (node, _) in metadata.nodes() {
            let senders = transfers.iter().filter(|it| it.0 == node).count();
            let quota = self.followers.entry(node).or_default();
            let of_moves = metadata.roster().move_rate;
            let of_moves = of_moves.filter(|_| !repairing.contains(&node));
            let of_moves = of_moves.map(|rate| rate.div_ceil(senders.max(1) as u64));
            let configured = share(node, FOLLOWER_RATE, follower_rate, senders);
            quota.set_rate(configured.or(of_moves));
            if configured.is_none() && of_moves.is_some() && senders > 0 {
                self.moving.insert(node);
            }
        }
    }

    /// Returns true if a rate is configured for this node as a leader, or for any follower.
    pub fn has_rates(&self) -> bool {
        let mut quotas = self.followers.values().chain([&self.leader]);
        quotas.any(|quota| quota.bytes_per_second.is_some())
    }

    pub fn is_for_moves(&self, follower: NodeId) -> bool {
        self.moving.contains(&follower)
    }

    pub fn allows(&self, follower: NodeId, now: Ticks) -> bool {
        let quota = self.followers.get(&follower);
        self.leader.allows(now) && quota.is_none_or(|quota| quota.allows(now))
    }

    pub fn record(&mut self, follower: NodeId, bytes: usize, now: Ticks) {
        self.leader.record(bytes, now);
        let quota = self.followers.entry(follower).or_default();
        quota.record(bytes, now);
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
            while window.is_open() {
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
