//! A cluster with a slow node survives every single fault that it survives with demotion off, and
//! `acks=all` never means one disk because of a demotion.
//!
//! A run with a bad outcome is repeated with demotion off, and must then have that outcome too.
//!
//! The two runs lose different packets on a lossy link. If that has the node fenced in the first,
//! which has nothing to do with its demotion, it is fenced at the same time in the second.

use super::load::Load;
use super::run::{Run, check_seeds};
use simulator::cluster::random::scenario::pick;
use simulator::cluster::sickness::Sickness;
use thalweg_base::liveness::{FOLLOWER_TIMEOUT, SESSION_TIMEOUT};
use thalweg_base::plant::plant;
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_cluster::AUTO_DEMOTE_KEY;

/// A slow node serves once it has copied its backlog. The longest is that of five producers in 11
/// s, which takes 110 s at half the rate of one.
const OUTAGE_MAX: Span = Span::seconds(150);

/// Seeds with a slow disk and a min ISR of 1, and with two or three replicas.
const LEADER_OF_TWO_CRASHES: u64 = 63;
const SECOND_OF_THREE_IS_CUT_OFF: u64 = 58;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Stop,
    /// The node's links fail, so that it stays in the ISR until a timeout.
    Isolation,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Outcome {
    /// A partition takes no writes while the failed node is away.
    is_offline: bool,
    /// An acknowledged record is on one disk only, before the fault. With two replicas, the fault
    /// itself causes that afterwards.
    had_single_copy: bool,
    /// The same after the fault.
    has_single_copy: bool,
}

impl Load {
    fn has_single_copy(&mut self) -> bool {
        (0..self.producers.len()).any(|index| {
            let replicas = self.replicas(self.producers[index].partition);
            let (producer, cluster) = (&self.producers[index], &mut self.cluster);
            let missing = replicas.iter().map(|it| producer.missing_on(cluster, *it));
            let mut missing = missing.collect::<Vec<_>>().concat();
            missing.sort_unstable();
            (missing.chunk_by(Ticks::eq)).any(|lacking| lacking.len() + 1 >= replicas.len())
        })
    }

    /// Runs for `span`, and returns when the node was first fenced. From `cut_at` until then, its
    /// links deliver nothing.
    fn run_beside(&mut self, node: usize, span: Span, cut_at: Option<Ticks>) -> Option<Ticks> {
        let (end, mut fenced_at) = (self.now() + span, None);
        while self.now() < end {
            if fenced_at.is_none() && cut_at.is_some_and(|at| at <= self.now()) {
                self.cluster.isolate(node);
            }
            self.run_for(Span::millis(20));
            let known = self.cluster.metadata(self.observer).expect("it runs");
            if fenced_at.is_none() && !known.is_live(NodeId(node as u16)) {
                fenced_at = Some(self.now());
                let others = (0..self.cluster.nodes).filter(|_| cut_at.is_some());
                others.for_each(|other| self.cluster.net.heal_link(node, other));
            }
        }
        fenced_at
    }

    fn longest_latency_since(&self, since: Ticks) -> Span {
        let acked = self.producers.iter().flat_map(|it| it.acked.range(since..));
        acked.map(|it| *it.1).max().unwrap_or_default()
    }

    fn ack_counts(&self) -> Vec<usize> {
        Vec::from_iter(self.producers.iter().map(|it| it.acked.len()))
    }

    /// Returns whether every producer gets an acknowledgement within `OUTAGE_MAX`.
    fn do_writes_resume(&mut self) -> bool {
        // An outage at the full rate would queue more records than a slow node can take in time.
        (self.producers.iter_mut()).for_each(|it| it.interval = Some(Span::seconds(1)));
        let (before, end) = (self.ack_counts(), self.now() + OUTAGE_MAX);
        while self.now() < end {
            self.run_for(Span::millis(100));
            if std::iter::zip(&before, self.ack_counts()).all(|(before, now)| now > *before) {
                return true;
            }
        }
        false
    }
}

/// `fenced_at` is when lost packets have had the sick node fenced in the run with demotion.
fn fault_beside_a_sick_node(seed: u64, demotes: bool, fenced_at: &mut Option<Ticks>) -> Outcome {
    let mut run = Run::draw_any(seed, &[(AUTO_DEMOTE_KEY, &demotes.to_string())]);
    // A relaxed topic acknowledges what no disk has yet.
    let is_flushed = !run.is_relaxed;
    let (sick, sickness) = (run.pick_replica(), run.draw_sickness());
    run.sicken(sick, sickness);
    let cut_at = fenced_at.map(|at| Ticks(at.0 - SESSION_TIMEOUT.0));
    *fenced_at = run.load.run_beside(sick, Span::seconds(8), cut_at);
    fenced_at.take_if(|_| !matches!(sickness, Sickness::Lossy(_)));
    let had_single_copy = is_flushed && run.load.has_single_copy();

    let failed = run.pick_second_replica(sick);
    let fault = pick(
        &mut run.random,
        &[Fault::Crash, Fault::Stop, Fault::Isolation],
    );
    println!("node {failed}: {fault:?}");
    let load = &mut run.load;
    // Sending the whole queue again after each error would take most of the simulation's time.
    (load.producers.iter_mut()).for_each(|it| it.retries_in_flight_max = 5);
    let mut others = (0..load.cluster.nodes).filter(|it| ![sick, failed].contains(it));
    load.observer = others.next().unwrap_or(sick);
    match fault {
        Fault::Crash => load.cluster.kill(failed),
        Fault::Stop => load.cluster.stop(failed),
        Fault::Isolation => load.cluster.isolate(failed),
    }
    let (mut has_single_copy, failed_at) = (false, load.now());
    for _ in 0..3 {
        load.run_for(Span::seconds(1));
        has_single_copy |= is_flushed && load.has_single_copy();
    }
    // Lost packets stall a follower at random times, which differ between the two runs. One that is
    // silent for the whole timeout leaves the ISR without a demotion too.
    if demotes && matches!(sickness, Sickness::Lossy(_)) && has_single_copy {
        has_single_copy = load.longest_latency_since(failed_at) < FOLLOWER_TIMEOUT;
    }
    if matches!(fault, Fault::Stop) {
        load.until("it exits", Span::seconds(30), |it| {
            !it.cluster.is_up(failed)
        });
    }

    Outcome {
        is_offline: !load.do_writes_resume(),
        had_single_copy,
        has_single_copy,
    }
}

fn compare_with_demotion_off(seed: u64) {
    let mut fenced_at = None;
    let with = fault_beside_a_sick_node(seed, true, &mut fenced_at);
    if with == Outcome::default() {
        return;
    }

    let without = fault_beside_a_sick_node(seed, false, &mut fenced_at);

    let is_worse = with.is_offline && !without.is_offline
        || with.had_single_copy && !without.had_single_copy
        || with.has_single_copy && !without.has_single_copy;
    assert!(!is_worse, "with demotion: {with:?}; without: {without:?}");
}

#[test]
fn a_demotion_makes_no_single_fault_worse() {
    check_seeds(8, compare_with_demotion_off);
}

#[test]
fn no_known_fault_is_made_worse() {
    compare_with_demotion_off(LEADER_OF_TWO_CRASHES);
    compare_with_demotion_off(SECOND_OF_THREE_IS_CUT_OFF);
}

#[test]
#[should_panic(expected = "with demotion: Outcome { is_offline: true")]
fn a_demotion_that_prevents_a_failover_is_noticed() {
    let _planted = plant("a demotion leaves one copy");
    compare_with_demotion_off(LEADER_OF_TWO_CRASHES);
}

#[test]
#[should_panic(expected = "with demotion")]
fn a_demotion_that_leaves_one_copy_is_noticed() {
    let _planted = plant("a demotion leaves one copy");
    compare_with_demotion_off(SECOND_OF_THREE_IS_CUT_OFF);
}
