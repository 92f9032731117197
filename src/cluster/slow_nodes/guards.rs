//! The rule that says whether a node is slow: a list of guards, of which the first that applies
//! gives the verdict. `internals.md` has an example.

use super::evidence::{Evidence, Measure, Received};
use super::report::{FACTOR, LATE_MS, PeerTimes, WINDOW};
use thalweg_base::condition::SlowCause::{self, Disk, Network, Process};
use thalweg_base::{Span, is_planted};

/// A shorter time in any state is noise.
const NOISE_MS: u64 = LATE_MS / 3;
/// A node is no longer late after this long without a delay. A disk that stalls every 3 s still is.
const PROMPT_MIN: Span = Span::seconds(3);
/// The lowest suspicious disk delay: writes of 20 ms for 1.5 s.
const DISK_DELAY_MIN: u64 = 30;
/// A write that takes this long is not explained by load, unless other disks have such writes too.
const STALLED_WRITE_MS: u64 = 500;
/// Nodes sort at different times, and on a narrow disk a write then waits for the sorter's steps.
const SORTING_WRITE_MS: u64 = 120;
/// The bytes a second from which a node's load is heavy: twice what 100 Mbit/s carry.
const HEAVY_RATE: u64 = 25_000_000;
/// Fewer bytes a second fill no healthy link, not even one of 10 Mbit/s.
const LINK_RATE_MIN: u64 = 1_000_000;
/// From this rate on, lost packets may be those that a full link has dropped.
const DROPPING_RATE_MIN: u64 = 5_000_000;

/// Whether a node is slow, and why or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// `None` if the node is not slow.
    pub cause: Option<SlowCause>,
    pub reason: &'static str,
}

type Guard = fn(&Evidence<'_>) -> Option<Verdict>;

const GUARDS: [Guard; 8] = [
    promoted, flapping, prompt, paused, busy_disk, slow_disk, busy_link, slow_link,
];

pub(super) fn verdict_on(node: &Evidence<'_>) -> Verdict {
    let verdict = GUARDS.iter().find_map(|guard| guard(node));
    verdict.unwrap_or(well("it is late, but for no cause that the others lack"))
}

fn well(reason: &'static str) -> Verdict {
    let cause = None;
    Verdict { cause, reason }
}

fn slow(cause: SlowCause, reason: &'static str) -> Verdict {
    let cause = Some(cause);
    Verdict { cause, reason }
}

/// A promotion holds until the reports have nothing left of the time before it.
fn promoted(node: &Evidence<'_>) -> Option<Verdict> {
    (node.promoted_ago? < WINDOW).then_some(well("an operator has just promoted it"))
}

/// Long pauses count little in `paused_ms`, so the jitter of busy peers could hide them from the
/// later guards.
fn flapping(node: &Evidence<'_>) -> Option<Verdict> {
    let peers = node.witnesses.iter().flat_map(|it| &it.report.peers);
    let flapping = Vec::from_iter(peers.filter(|(_, it)| it.flaps).map(|(peer, _)| *peer));
    let accusers = flapping.iter().filter(|it| **it == node.node).count();
    let is_alone = !flapping.iter().any(|it| node.is_compared(*it));
    let cause = if is_paused(node) { Process } else { Network };
    (accusers > 1 && is_alone).then_some(slow(cause, "it alone falls silent again and again"))
}

fn prompt(node: &Evidence<'_>) -> Option<Verdict> {
    if !is_accused(node) && node.own.late_ms < LATE_MS && !are_links_slow(node) {
        Some(well("it is not much later than the others"))
    } else if node.late_ago.is_none_or(|it| it >= PROMPT_MIN) {
        Some(well("it was late, but is no longer"))
    } else {
        is_planted("any queue is a sickness").then_some(slow(Network, "it has a queue"))
    }
}

fn paused(node: &Evidence<'_>) -> Option<Verdict> {
    let stands_out = is_accused(node) && is_paused(node) && node.stands_out(|it| it.paused_ms);
    stands_out.then(|| match !is_named(node) && carries_most(node, HEAVY_RATE) {
        // Under equal CPU quotas, the busiest node is the first to be throttled.
        true => well("it is paused, but has the most traffic"),
        false => slow(Process, "it is paused far longer than any other"),
    })
}

/// A disk with more work than the others has a longer queue. That explains all but a long stall.
/// Two loads explain a stall too: a replay, because a write waits behind all reads that are in
/// flight, and the most work while other disks are overloaded as well.
fn busy_disk(node: &Evidence<'_>) -> Option<Verdict> {
    let longest_ms = node.own.longest_write_ms;
    let stalls = longest_ms >= STALLED_WRITE_MS && node.stands_out(|it| it.longest_write_ms);
    let late_ms = node.witnessed(|it| it.late_ms).max(node.own.late_ms);
    if !has_slowest_disk(node) {
        None
    } else if serves_replay(node) {
        Some(well("its disk is slow, but serves a replay"))
    } else if stalls && !(has_busiest_disk(node) && node.compared().any(has_queue)) {
        None
    } else if writes_heavily(node) || has_busiest_disk(node) {
        Some(well("its disk is slow, but has a heavy load"))
    } else if copying_ms(node) > 0 && late_ms < LATE_MS + copying_ms(node) {
        Some(well("its disk is slow, but it catches up"))
    } else {
        let sorts = node.own.sorting_ms >= NOISE_MS && longest_ms < SORTING_WRITE_MS;
        sorts.then_some(well("its disk is slow, but it sorts a segment"))
    }
}

fn slow_disk(node: &Evidence<'_>) -> Option<Verdict> {
    has_slowest_disk(node).then_some(slow(Disk, "its writes are far slower than any other's"))
}

/// A full link delays pings just as a bad one does. So a link is not blamed while it may be full,
/// nor while pauses of the process explain the delays.
///
/// Lost packets tell the two apart, but only at low rates: a lost ping delays one peer, while a
/// queue delays all of them at once. A peer whose link is full looks like lost packets too, but
/// then a witness has seen that peer's delays.
fn busy_link(node: &Evidence<'_>) -> Option<Verdict> {
    let noise_ms = node.witnesses.iter().map(|it| node.noise_ms(it.from)).max();
    let rate_min = match node.own.retransmitting_ms > noise_ms.unwrap_or(0) {
        true => DROPPING_RATE_MIN,
        false => LINK_RATE_MIN,
    };
    if is_paused(node) {
        Some(well("it is paused, but so are the others"))
    } else {
        let is_busy =
            writes_heavily(node) || has_busiest_disk(node) || carries_most(node, rate_min);
        is_busy.then_some(well("it is late, but has a heavy load"))
    }
}

fn slow_link(node: &Evidence<'_>) -> Option<Verdict> {
    are_links_slow(node).then_some(slow(Network, "its links are slow, and the others' are not"))
}

/// Pings can miss most pauses of a process, so its own report of them lowers the threshold.
fn is_accused(node: &Evidence<'_>) -> bool {
    let late_ms = node.witnessed(|it| it.late_ms);
    let is_often_paused = node.own.paused_ms >= LATE_MS;
    let flaps = (node.witnesses.iter()).any(|it| it.report.of(node.node).flaps);
    late_ms >= LATE_MS || late_ms >= NOISE_MS && is_often_paused || flaps
}

fn is_paused(node: &Evidence<'_>) -> bool {
    node.own.paused_ms >= NOISE_MS
}

fn has_slowest_disk(node: &Evidence<'_>) -> bool {
    node.own.disk_delay >= DISK_DELAY_MIN && node.stands_out(|it| it.disk_delay)
}

/// A demotion itself makes a node fall behind, and lets the producers speed up. Neither may count
/// as an excuse, or the node would be taken back because it was demoted.
fn is_named(node: &Evidence<'_>) -> bool {
    node.metadata.is_slow(node.node)
}

fn writes_heavily(node: &Evidence<'_>) -> bool {
    !is_named(node) && node.own.write_rate >= HEAVY_RATE
}

fn copying_ms(node: &Evidence<'_>) -> u64 {
    node.witnessed(|it| it.copying_ms) * u64::from(!is_named(node))
}

/// Returns whether the disk has clearly more work than any other, and that either comes from reads
/// or gives the others queues too. The only node of a rack has every partition, so its queue is far
/// the longest. It also has the most to sort afterwards, when its lead in bytes is small.
fn has_busiest_disk(node: &Evidence<'_>) -> bool {
    let work: Measure = |it| it.write_rate + it.read_rate;
    let (highest, is_sorting) = (node.highest(work), node.own.sorting_ms >= NOISE_MS);
    let lead = if is_sorting { 0 } else { highest / 8 };
    (node.highest(|it| it.read_rate) > 0 || node.compared().any(has_queue))
        && node.compared().all(|it| work(&it.report) < highest - lead)
}

/// Returns whether the disk mostly reads, and no other has shown that an equal disk reads as much
/// without a queue. One that has a queue shows nothing: a replay follows the leader from disk to
/// disk, and the first disk still reports its long writes then.
fn serves_replay(node: &Evidence<'_>) -> bool {
    node.own.read_rate > node.own.write_rate && node.rivals(|it| it.read_rate).all(has_queue)
}

fn has_queue(disk: &Received) -> bool {
    disk.report.disk_delay >= DISK_DELAY_MIN
}

/// Returns whether the node sends or receives at least `rate_min`, and no other has shown that an
/// equal machine carries as much without delays.
fn carries_most(node: &Evidence<'_>, rate_min: u64) -> bool {
    let directions: [Measure; 2] = [|it| it.send_rate, |it| it.receive_rate];
    let has_delays = |it: &Received| node.noise_ms(it.from) >= NOISE_MS;
    let is_most = |rate| node.highest(rate) >= rate_min && node.rivals(rate).all(has_delays);
    directions.into_iter().any(is_most)
}

/// Returns whether two peers find the node's links slow, while their other links are fine.
fn are_links_slow(node: &Evidence<'_>) -> bool {
    let served_ms = node.own.peers.values().map(|it| it.copying_ms).max();
    let excused_ms = copying_ms(node).max(served_ms.unwrap_or(0));
    let stands_out = |witness: &Received, time: fn(PeerTimes) -> u64, ms_min: u64| {
        let ms = time(witness.report.of(node.node));
        ms >= ms_min + excused_ms && ms / FACTOR >= node.noise_ms(witness.from)
    };
    let accusers = |time: fn(PeerTimes) -> u64| {
        Vec::from_iter(node.witnesses.iter().filter(|witness| {
            let times = witness.report.of(node.node);
            let is_link_late = times.late_ms >= NOISE_MS && times.link_ms >= times.late_ms / 2;
            is_link_late && stands_out(witness, time, LATE_MS)
        }))
    };
    match accusers(|it| it.late_ms)[..] {
        // Lost packets delay the few pings of a follower only now and then, but its records all the
        // time.
        _ if accusers(|it| it.queued_ms).len() > 1 => true,
        [] => false,
        // Without a third node, one slow link can confirm a verdict, but not give one.
        [_] if node.witnesses.len() == 1 => {
            node.metadata.condition(node.node).slow == Some(Network)
        }
        // If A and B accuse each other, blame the one whose link to a third node is slow too. That
        // link may be idle, so half the threshold suffices.
        [only] => {
            let back = node.own.of(only.from);
            let mut rest = node.witnesses.iter().filter(|it| it.from != only.from);
            back.link_ms >= NOISE_MS && back.late_ms < NOISE_MS
                || rest.any(|it| stands_out(it, |it| it.link_ms, LATE_MS / 2))
        }
        _ => true,
    }
}
