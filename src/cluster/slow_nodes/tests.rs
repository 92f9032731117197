//! Three monitors and the detector, on samples that a closure gives.

use super::*;
use crate::Command;
use crate::test_world::World;
use thalweg_base::condition::SlowCause;
use thalweg_base::{NodeId, Now, Span, Ticks, WallMs};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SICK: NodeId = NodeId(3);
const TICK_MS: u64 = 50;

struct Nodes {
    world: World,
    monitors: [LatencyMonitor; 3],
    detector: SlowNodeDetector,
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
        let commands: Vec<Command> = self.detector.decide(metadata, true, Now { ticks, wall });
        commands.iter().for_each(|it| _ = metadata.apply(it));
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
    peer.ping = Some((Span::millis(200), Span(0)));
}

fn slow_disk(observer: NodeId, local: &mut LocalSample, peers: &mut [PeerSample], _: u64) {
    local.write = Span::millis(if observer == SICK { 100 } else { 1 });
    sick(peers).for_each(|it| delay_acks(it, 200));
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
        local.written_bytes = 125_000 * ms;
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
            SICK => (200, own_bytes),
            _ => (others_ms, 1_000),
        };
        (local.write, local.written_bytes) = (Span::millis(write_ms), bytes * ms);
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
        sick(peers).for_each(|it| (it.silence, it.ping) = (silence, Some((silence, silence))));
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
        nodes
            .seconds_until_change(|_, _, _, _| {})
            .map(|it| it.div_ceil(10))
    });

    assert_eq!(waits, [1, 2, 4].map(Some));
}
