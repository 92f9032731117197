//! Turns one shard's samples into a `LatencyReport`.
//!
//! Samples count by time and not by request, so a stall weighs as much as its producers feel it.

use std::collections::{BTreeMap, VecDeque};

use super::report::{FACTOR, LatencyReport, WINDOW};
use thalweg_base::liveness::{PEER_TICK, SUSPECT_SILENCE};
use thalweg_base::{NodeId, Span, Ticks};

/// A shorter delay is never a fault.
const DELAY_MIN: Span = Span::millis(20);
/// A follower with this much in flight has little headroom, even if it has no queue yet.
const BUSY_BYTES: usize = 64 << 10;
/// One stall counts for at most this long. A longer one is left to the timeouts of the ISR and of
/// fencing, so that a single pause causes no demotion.
const STALL_MAX: Span = Span::millis(900);
/// A peer flaps if it falls silent within `FLAP_WINDOW` of a silence of `OUTAGE_MIN`.
const OUTAGE_MIN: Span = Span::millis(1_200);
const FLAP_WINDOW: Span = Span::seconds(60);
/// A ping that takes this long has probably been retransmitted.
const RETRANSMIT_MIN: Span = Span::millis(100);
const RETRANSMIT_WINDOW: Span = Span::seconds(2);

const BUCKET: Span = Span::seconds(1);
const RATE_BUCKETS: usize = 3;
/// Fewer bytes a second are reported as none, so that heartbeats alone cause no reports.
const RATE_MIN: u64 = 100_000;

/// The bytes that a shard has moved since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ByteTotals {
    /// In the journal's write groups.
    pub written: u64,
    /// From the disk, for consumers and for other replicas.
    pub read: u64,
    /// To clients and peers.
    pub sent: u64,
    pub received: u64,
}

/// The state of a shard's own process and disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalSample {
    /// How much later than planned this sample is taken.
    pub paused: Span,
    /// How long the device takes for a write.
    pub write: Span,
    /// For how long it has completed none.
    pub stalled: Span,
    pub totals: ByteTotals,
    /// Whether the journal is sorting a segment.
    pub is_sorting: bool,
}

/// The state of a follower that has been sent records lately.
#[derive(Clone, Copy, Debug, Default)]
pub struct AckSample {
    /// How long its acknowledgements take.
    pub delay: Span,
    /// For how long one has been pending without any arriving.
    pub stalled: Span,
    pub is_copying: bool,
    /// The bytes that it has not acknowledged.
    pub pending_bytes: usize,
}

/// The state of the pings on one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct PingSample {
    pub delay: Span,
    /// For how long one has been pending without any response arriving.
    pub stalled: Span,
}

/// The state of a peer. Delays do not include the link's shortest round trip, because a distant
/// node is not a slow one.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerSample {
    pub node: NodeId,
    /// The incarnation id, or 0 if it is unknown or has exited.
    pub process: u64,
    pub is_live: bool,
    /// Whether it is known to be slow or demoted, so that no other node is compared with it.
    pub is_slow: bool,
    pub ack: Option<AckSample>,
    /// The pings on the control connection. Only shard 0 has one.
    pub ping: Option<PingSample>,
    /// The pings behind records.
    pub queued: PingSample,
    /// The time since its last bytes. Only shard 0 gives it.
    pub silence: Span,
}

#[derive(Debug, Default)]
struct PeerHistory {
    process: u64,
    is_in_outage: bool,
    outage_ended: Option<Ticks>,
    flapped_at: Option<Ticks>,
    retransmitted_at: Option<Ticks>,
}

/// The samples of one `BUCKET`.
#[derive(Debug)]
struct Bucket {
    start: Ticks,
    totals_at_start: ByteTotals,
    times: LatencyReport,
}

/// The samples of one shard in the last `WINDOW`.
#[derive(Debug, Default)]
pub struct LatencyMonitor {
    /// Oldest first.
    buckets: VecDeque<Bucket>,
    peers: BTreeMap<NodeId, PeerHistory>,
    sampled_at: Ticks,
    totals: ByteTotals,
}

fn millis(span: Span) -> u64 {
    span.0 / Span::millis(1).0
}

fn stands_out(delay: Span, others: impl Iterator<Item = Span>) -> bool {
    delay >= DELAY_MIN && delay.0 / FACTOR >= others.max().unwrap_or_default().0
}

/// Returns whether a ping to one peer seems to be lost, while another peer answers at once.
fn is_retransmitting(peers: &[PeerSample]) -> bool {
    let well = peers.iter().filter(|it| it.is_live && !it.is_slow);
    let mut pings = well.filter_map(|it| it.ping);
    let is_lost = |it: PingSample| it.delay.min(it.stalled) >= RETRANSMIT_MIN;
    pings.clone().any(is_lost) && pings.any(|it| it.delay < DELAY_MIN)
}

impl PeerSample {
    /// Returns whether the peer alone is late. `write` is the time of the local disk.
    fn is_late(&self, all: &[Self], write: Span) -> bool {
        let others = || (all.iter()).filter(|it| it.node != self.node && !it.is_slow);
        let acks = others().filter_map(|it| Some(it.ack?.delay)).chain([write]);
        let pings = others().filter_map(|it| Some(it.ping?.delay));
        (self.ack).is_some_and(|it| it.stalled < STALL_MAX && stands_out(it.delay, acks))
            || (self.ping).is_some_and(|it| it.stalled < STALL_MAX && stands_out(it.delay, pings))
    }
}

impl LatencyMonitor {
    /// Adds a sample. Call on each peer tick.
    pub fn sample(&mut self, local: LocalSample, peers: &[PeerSample], now: Ticks) {
        // The state during a pause is unknown, so the pause does not count for it.
        let elapsed = now.since(std::mem::replace(&mut self.sampled_at, now));
        let ms = millis(elapsed.min(Span(2 * PEER_TICK.0)));
        self.peers
            .retain(|node, _| peers.iter().any(|it| it.node == *node));
        peers.iter().for_each(|it| self.follow(it, peers, now));
        self.buckets.retain(|it| now.since(it.start) < WINDOW);
        if (self.buckets.back()).is_none_or(|it| now.since(it.start) >= BUCKET) {
            self.buckets.push_back(Bucket {
                start: now,
                totals_at_start: self.totals,
                times: LatencyReport::default(),
            });
        }
        self.totals = local.totals;
        let sums = &mut self.buckets.back_mut().expect("it was just added").times;

        sums.retransmitting_ms += ms * u64::from(is_retransmitting(peers));
        sums.sorting_ms += ms * u64::from(local.is_sorting);
        if local.paused >= DELAY_MIN {
            sums.paused_ms += millis(local.paused.min(STALL_MAX));
        } else if local.write.0 >= DELAY_MIN.0 / 2 {
            sums.disk_delay += millis(local.write) * ms;
            sums.longest_write_ms = sums.longest_write_ms.max(millis(local.write));
            let acks = || (peers.iter().filter(|it| !it.is_slow)).filter_map(|it| it.ack);
            let is_late = local.stalled < STALL_MAX
                && acks().next().is_some()
                && stands_out(local.write, acks().map(|it| it.delay));
            sums.late_ms += ms * u64::from(is_late);
        }
        for peer in peers.iter().filter(|it| it.is_live) {
            let ack = peer.ack.unwrap_or_default();
            let ping = peer.ping.unwrap_or_default().delay;
            let is_link_slow = ping.max(peer.queued.delay) >= DELAY_MIN;
            let is_delayed = ack.delay.max(ping) >= DELAY_MIN || ack.pending_bytes >= BUSY_BYTES;
            if is_delayed || is_link_slow || ack.is_copying {
                let times = sums.peers.entry(peer.node).or_default();
                times.delayed_ms += ms * u64::from(is_delayed);
                times.late_ms += ms * u64::from(peer.is_late(peers, local.write));
                times.link_ms += ms * u64::from(is_link_slow);
                let is_queued = peer.queued.delay >= DELAY_MIN && peer.queued.stalled < STALL_MAX;
                times.queued_ms += ms * u64::from(is_queued);
                times.copying_ms += ms * u64::from(ack.is_copying);
            }
        }
    }

    /// Follows a peer's incarnations and silences.
    fn follow(&mut self, peer: &PeerSample, all: &[PeerSample], now: Ticks) {
        let history = self.peers.entry(peer.node).or_default();
        let is_replaced = history.process != peer.process;
        if is_replaced {
            *history = PeerHistory::default();
            history.process = peer.process;
        }
        if is_replaced || !peer.is_live {
            (self.buckets.iter_mut()).for_each(|it| _ = it.times.peers.remove(&peer.node));
        }
        if peer.queued.delay.max(peer.ping.unwrap_or_default().delay) >= RETRANSMIT_MIN {
            history.retransmitted_at = Some(now);
        }
        if peer.silence < SUSPECT_SILENCE {
            if std::mem::take(&mut history.is_in_outage) {
                history.outage_ended = Some(now);
            }
        // If all peers are silent, it is this node that is cut off.
        } else if peer.process != 0 && all.iter().any(|it| it.silence.0 < SUSPECT_SILENCE.0 / 2) {
            history.is_in_outage |= peer.silence >= OUTAGE_MIN;
            if (history.outage_ended).is_some_and(|at| now.since(at) < FLAP_WINDOW) {
                history.flapped_at = Some(now);
            }
        }
    }

    /// Returns whether the link to a peer seems to have lost packets lately.
    pub fn has_lost_packets(&self, node: NodeId, now: Ticks) -> bool {
        let at = self.peers.get(&node).and_then(|it| it.retransmitted_at);
        at.is_some_and(|at| now.since(at) < RETRANSMIT_WINDOW)
    }

    pub fn report(&self, now: Ticks) -> LatencyReport {
        let mut report = LatencyReport::default();
        for bucket in &self.buckets {
            report.combine(&bucket.times, u64::saturating_add);
        }
        report.disk_delay /= 1_000;
        if let Some(first) = self.buckets.iter().rev().take(RATE_BUCKETS).next_back() {
            let ms = millis(now.since(first.start).max(BUCKET));
            let rate = |total: fn(ByteTotals) -> u64| {
                let rate = (total(self.totals) - total(first.totals_at_start)) * 1_000 / ms;
                if rate < RATE_MIN { 0 } else { rate }
            };
            report.write_rate = rate(|it| it.written);
            report.send_rate = rate(|it| it.sent);
            report.receive_rate = rate(|it| it.received);
        }
        let read = self.buckets.iter().map(|it| it.totals_at_start.read);
        let read_at_end = read.clone().skip(1).chain([self.totals.read]);
        let read_rates = read.zip(read_at_end).map(|(start, end)| end - start);
        report.read_rate = read_rates.filter(|it| *it >= RATE_MIN).max().unwrap_or(0);
        for (node, history) in &self.peers {
            if history.flapped_at.is_some_and(|at| now.since(at) < WINDOW) {
                report.peers.entry(*node).or_default().flaps = true;
            }
        }
        report
    }
}
