//! Three monitors and the detector, on samples that a closure gives.

use std::collections::BTreeMap;

use super::*;
use crate::test_world::World;
use crate::{Command, ConditionCommand};
use thalweg_base::condition::SlowCause;
use thalweg_base::{NodeId, Now, Span, Ticks, WallMs};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SICK: NodeId = NodeId(3);
const TICK_MS: u64 = 50;

struct Nodes {
    world: World,
    monitors: [LatencyMonitor; 3],
    detector: SlowNodeDetector,
    verdicts: BTreeMap<NodeId, Verdict>,
    ms: u64,
}

/// Changes the samples that a node takes of itself and of its two peers, at a time in ms.
type Fault = fn(NodeId, &mut LocalSample, &mut [PeerSample], u64);

impl Nodes {
    fn new() -> Self {
        Self {
            world: World::new(3, 1),
            monitors: Default::default(),
            detector: SlowNodeDetector::default(),
            verdicts: BTreeMap::new(),
            ms: 0,
        }
    }

    fn tick(&mut self, fault: Fault) {
        self.ms += TICK_MS;
        let (ticks, metadata) = (Ticks(0) + Span::millis(self.ms), &mut self.world.metadata);
        for (observer, monitor) in NODES.into_iter().zip(&mut self.monitors) {
            let healthy = |node| PeerSample {
                node,
                process: 1,
                is_live: true,
                is_slow: metadata.is_slow(node),
                ack: Some(AckSample::default()),
                ping: Some(Default::default()),
                ..PeerSample::default()
            };
            let mut peers =
                Vec::from_iter(NODES.into_iter().filter(|it| *it != observer).map(healthy));
            let mut local = LocalSample::default();
            fault(observer, &mut local, &mut peers, self.ms);
            monitor.sample(local, &peers, ticks);
            let report = LatencyReport::decode(&monitor.report(ticks).encode());
            (self.detector).on_report(observer, report.expect("it was just encoded"), ticks);
        }
        let wall = WallMs(self.ms as i64);
        let decisions = self.detector.decide(metadata, true, Now { ticks, wall });
        (decisions.commands.iter()).for_each(|it| _ = metadata.apply(it));
        self.verdicts.extend(decisions.new_verdicts);
    }

    fn run_for(&mut self, seconds: u64, fault: Fault) {
        (0..seconds * 1_000 / TICK_MS).for_each(|_| self.tick(fault));
    }

    fn promote(&mut self, node: NodeId) {
        (self.world).apply(&Command::Condition(node, ConditionCommand::Promote));
    }

    /// Returns the whole seconds until a node's state changes, if that takes less than a minute.
    fn seconds_until_change(&mut self, fault: Fault) -> Option<u64> {
        let state = |it: &Self| NODES.map(|node| it.world.metadata.is_slow(node));
        let (before, since) = (state(self), self.ms);
        while state(self) == before && self.ms - since < 60_000 {
            self.tick(fault);
        }
        (state(self) != before).then(|| (self.ms - since) / 1_000)
    }
}

fn cause_of(fault: Fault) -> Option<SlowCause> {
    let mut nodes = Nodes::new();
    let seconds = nodes.seconds_until_change(fault)?;
    assert!(
        seconds < 10 && nodes.world.metadata.is_demoted(SICK),
        "{seconds}"
    );
    nodes.world.metadata.condition(SICK).slow
}

fn sick(peers: &mut [PeerSample]) -> impl Iterator<Item = &mut PeerSample> {
    peers.iter_mut().filter(|it| it.node == SICK)
}

fn delay_acks(peer: &mut PeerSample, ms: u64) {
    peer.ack.get_or_insert_default().delay = Span::millis(ms);
}

fn delay_link(peer: &mut PeerSample) {
    delay_acks(peer, 200);
    let (delay, stalled) = (Span::millis(200), Span::millis(200));
    peer.ping = Some(PingSample { delay, stalled });
}

fn slow_disk_of(node: NodeId, observer: NodeId, local: &mut LocalSample, peers: &mut [PeerSample]) {
    local.write = Span::millis(if observer == node { 100 } else { 1 });
    (peers.iter_mut().filter(|it| it.node == node)).for_each(|it| delay_acks(it, 200));
}

fn slow_disk(observer: NodeId, local: &mut LocalSample, peers: &mut [PeerSample], _: u64) {
    slow_disk_of(SICK, observer, local, peers);
}

fn no_fault(_: NodeId, _: &mut LocalSample, _: &mut [PeerSample], _: u64) {}

/// Delays all links of `SICK`, which sends `OWN` kilobytes a second, while the others send
/// `OTHERS`.
fn slow_links<const OWN: u64, const OTHERS: u64>(
    observer: NodeId,
    local: &mut LocalSample,
    peers: &mut [PeerSample],
    ms: u64,
) {
    local.totals.sent = ms * if observer == SICK { OWN } else { OTHERS };
    (peers
        .iter_mut()
        .filter(|it| observer == SICK || it.node == SICK))
    .for_each(delay_link);
}

#[test]
fn each_cause_is_distinguished() {
    assert_eq!(cause_of(slow_disk), Some(SlowCause::Disk));
    let throttled: Fault = |observer, local, peers, _| {
        local.paused = Span::millis(if observer == SICK { 40 } else { 0 });
        sick(peers).for_each(delay_link);
    };
    assert_eq!(cause_of(throttled), Some(SlowCause::Process));
    let lossy: Fault = |_, _, peers, _| sick(peers).for_each(delay_link);
    assert_eq!(cause_of(lossy), Some(SlowCause::Network));
}

#[test]
fn a_catch_up_excuses_a_slow_disk_only_while_it_lasts() {
    let returns: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        sick(peers).for_each(|it| it.ack.get_or_insert_default().is_copying = ms < 2_000);
    };

    assert_eq!(Nodes::new().seconds_until_change(returns), Some(3));
}

#[test]
fn one_peer_alone_or_two_that_blame_each_other_name_nobody() {
    let one_accuser: Fault = |observer, _, peers, _| {
        (sick(peers).filter(|_| observer == NodeId(1))).for_each(delay_link);
    };
    let one_link: Fault = |observer, _, peers, _| {
        (peers.iter_mut().filter(|it| it.node.0 + observer.0 == 4)).for_each(delay_link);
    };

    assert_eq!([one_accuser, one_link].map(cause_of), [None, None]);
}

#[test]
fn the_queue_at_the_slowest_of_overloaded_nodes_names_nobody() {
    let all_disks: Fault = |_, local, peers, _| {
        local.write = Span::millis(100);
        (peers.iter_mut()).for_each(|it| delay_acks(it, if it.node == SICK { 3_000 } else { 150 }));
    };
    let at_its_quota: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        local.totals.written = 125_000 * ms;
    };
    let catching_up: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        sick(peers).for_each(|it| it.ack.get_or_insert_default().is_copying = true);
    };

    assert_eq!(
        [all_disks, at_its_quota, catching_up].map(cause_of),
        [None; 3]
    );
}

#[test]
fn more_load_excuses_a_slow_disk_only_if_the_other_disks_have_queues_too() {
    fn disks(observer: NodeId, local: &mut LocalSample, others_ms: u64, own_bytes: u64, ms: u64) {
        let (write_ms, bytes) = match observer {
            SICK => (800, own_bytes),
            _ => (others_ms, 1_000),
        };
        (local.write, local.totals.written) = (Span::millis(write_ms), bytes * ms);
    }
    let overloaded: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        disks(observer, local, 30, 1_600, ms);
    };
    let alone: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        disks(observer, local, 1, 1_600, ms);
    };
    let equally_loaded: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        disks(observer, local, 30, 1_000, ms);
    };

    assert_eq!(
        [overloaded, alone, equally_loaded].map(cause_of),
        [None, Some(SlowCause::Disk), Some(SlowCause::Disk)]
    );
}

#[test]
fn one_long_pause_names_nobody_and_a_second_one_does() {
    fn pause(peers: &mut [PeerSample], silence_ms: u64) {
        let silence = Span::millis(if silence_ms < 2_500 { silence_ms } else { 0 });
        let (delay, stalled) = (silence, silence);
        let ping = Some(PingSample { delay, stalled });
        sick(peers).for_each(|it| (it.silence, it.ping) = (silence, ping));
    }

    assert_eq!(cause_of(|_, _, peers, ms| pause(peers, ms)), None);
    let flaps: Fault = |_, _, peers, ms| pause(peers, ms % 30_000);
    assert_eq!(Nodes::new().seconds_until_change(flaps), Some(30));
}

#[test]
fn a_node_is_taken_back_after_a_wait_that_doubles_with_each_relapse() {
    let mut nodes = Nodes::new();

    let waits = [(); 3].map(|()| {
        assert_eq!(nodes.seconds_until_change(slow_disk), Some(1));
        assert_eq!(nodes.seconds_until_change(slow_disk), None);
        nodes.seconds_until_change(no_fault)
    });

    // It counts as late for 3 s after its last delay.
    assert_eq!(waits, [13, 23, 43].map(Some));
}

#[test]
fn a_link_is_blamed_only_if_it_cannot_be_full() {
    fn lossy<const OWN: u64>(by: NodeId, local: &mut LocalSample, all: &mut [PeerSample], ms: u64) {
        slow_links::<OWN, 0>(by, local, all, ms);
        if by == SICK {
            all[usize::from(ms.is_multiple_of(100))].ping = Some(PingSample::default());
        }
    }
    let full: [Fault; 3] = [
        slow_links::<2_000, 0>,
        slow_links::<12_000, 10_000>,
        lossy::<12_000>,
    ];
    let bad: [Fault; 3] = [
        slow_links::<500, 0>,
        slow_links::<12_000, 12_000>,
        lossy::<2_000>,
    ];

    assert_eq!(full.map(cause_of), [None; 3]);
    assert_eq!(bad.map(cause_of), [Some(SlowCause::Network); 3]);
}

#[test]
fn a_replay_excuses_a_slow_disk_and_the_most_traffic_a_throttled_process() {
    let replay: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        local.totals.read = 5_000 * ms * u64::from(observer == SICK);
    };
    let at_its_quota: Fault = |observer, local, peers, ms| {
        slow_links::<50_000, 1_000>(observer, local, peers, ms);
        local.paused = Span::millis(if observer == SICK { 40 } else { 0 });
    };

    assert_eq!([replay, at_its_quota].map(cause_of), [None, None]);
}

#[test]
fn an_equal_replay_on_another_disk_ends_the_excuse_only_if_that_disk_has_no_queue() {
    fn replays<const WRITE_MS: u64>(
        by: NodeId,
        local: &mut LocalSample,
        all: &mut [PeerSample],
        ms: u64,
    ) {
        slow_disk(by, local, all, ms);
        local.write = Span::millis(if by == SICK { 800 } else { WRITE_MS });
        local.totals.read = 5_000 * ms;
    }

    let causes = [replays::<1>, replays::<100>].map(cause_of);

    assert_eq!(causes, [Some(SlowCause::Disk), None]);
}

#[test]
fn an_acquittal_has_its_reason() {
    let mut nodes = Nodes::new();

    nodes.run_for(5, slow_links::<12_000, 0>);

    let reasons = [NodeId(1), SICK].map(|it| nodes.verdicts[&it].reason);
    let expected = [
        "it is not much later than the others",
        "it is late, but has a heavy load",
    ];
    assert_eq!(reasons, expected);
}

#[test]
fn the_backlog_and_the_load_that_follow_a_demotion_do_not_end_it() {
    let mut nodes = Nodes::new();
    nodes.run_for(5, slow_disk);
    let left_behind: Fault = |observer, local, peers, ms| {
        slow_disk(observer, local, peers, ms);
        local.totals.written = 50_000 * ms;
        sick(peers).for_each(|it| it.ack.get_or_insert_default().is_copying = true);
    };

    assert_eq!(nodes.seconds_until_change(left_behind), None);
}

#[test]
fn a_promotion_clears_the_name_and_the_relapses_and_only_later_delays_name_the_node_again() {
    let promoted = || {
        let mut nodes = Nodes::new();
        nodes.run_for(5, slow_disk);
        nodes.run_for(15, no_fault);
        nodes.run_for(5, slow_disk);
        assert_eq!(nodes.world.metadata.condition(SICK).relapses, 1);
        nodes.promote(SICK);
        assert_eq!(nodes.world.metadata.condition(SICK), Default::default());
        nodes
    };

    assert_eq!(promoted().seconds_until_change(no_fault), None);
    assert_eq!(promoted().seconds_until_change(slow_disk), Some(10));
}

#[test]
fn a_promotion_holds_under_another_controller() {
    let (mut nodes, mut successor) = (Nodes::new(), SlowNodeDetector::default());
    nodes.run_for(5, slow_disk);
    let now = Ticks(0) + Span::millis(nodes.ms);
    successor.follow(&nodes.world.metadata, now);
    nodes.promote(SICK);
    successor.follow(&nodes.world.metadata, now);

    nodes.detector = successor;

    let seconds = nodes.seconds_until_change(slow_disk);
    assert!(matches!(seconds, Some(9..=10)), "{seconds:?}");
}

#[test]
fn a_node_that_has_just_become_well_makes_way_for_a_slow_one() {
    let mut nodes = Nodes::new();
    nodes.run_for(5, slow_disk);

    nodes.run_for(4, |by, local, peers, _| {
        slow_disk_of(NodeId(1), by, local, peers)
    });

    let demoted = NODES.map(|it| nodes.world.metadata.is_demoted(it));
    assert_eq!(demoted, [true, false, false]);
}

#[test]
fn a_report_of_release_0_6_is_read_and_its_fields_keep_their_names() {
    let old = serde_json::json!({
        "peers": {"3": {"delayed_ms": 1, "late_ms": 2, "link_ms": 3, "queued_ms": 4,
            "copying_ms": 5, "flaps": true}},
        "late_ms": 6, "paused_ms": 7, "disk_delay": 8, "longest_write_ms": 9, "sorting_ms": 10,
        "write_rate": 11,
    });

    let report = LatencyReport::decode(old.to_string().as_bytes()).expect("it is valid");

    let new: serde_json::Value = serde_json::from_slice(&report.encode()).expect("it is JSON");
    for (name, value) in old.as_object().expect("it is one") {
        assert_eq!(&new[name], value, "{name}");
    }
}
