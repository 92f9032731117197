//! Equal machines are never named, however unequal their load is.
//!
//! Each run fills the interface or the disk of some nodes, and leaves the others nearly idle.

use super::consumer::Consumer;
use super::load::TOPIC;
use super::run::{RATE, Run, check_seeds};
use simulator::cluster::random::scenario::pick;
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::sim::Interface;

#[derive(Clone, Copy, Debug)]
enum Activity {
    /// Consumers read a partition again and again.
    Replay,
    /// They do so for a part of each second.
    ReplayInBursts,
    /// They turn to a second partition, and leave the first only later.
    TwoReplays,
    /// They read what the cache no longer has, from a narrow disk.
    ReplayFromDisk,
    /// Consumers of a partition's new records want more than its leader can send.
    FanOut,
    HotPartition,
    CatchUp,
    Move,
}

impl Run {
    fn limit_interfaces(&mut self, bytes_per_second: u64) {
        let queue = Span::millis(pick(&mut self.random, &[25, 50, 200]));
        println!("interfaces of {bytes_per_second} bytes a second, with a queue of {queue:?}");
        let interface = Interface::new(bytes_per_second, queue);
        let nodes = 0..self.load.cluster.nodes;
        self.load.cluster.net.interfaces = nodes.map(|node| (node, interface)).collect();
    }

    fn add_replays(&mut self, partition: i32) {
        let count = pick(&mut self.random, &[4, 8]);
        (self.load.consumers).extend((0..count).map(|_| Consumer::new(partition, 0, true)));
    }

    fn replay_in_bursts(&mut self, partition: i32) {
        let (on, off) = pick(&mut self.random, &[(300, 700), (500, 500), (1_000, 2_500)]);
        let end = self.load.now() + Span::seconds(14);
        while self.load.now() < end {
            self.add_replays(partition);
            self.load.run_for(Span::millis(on));
            self.load.consumers.clear();
            self.load.run_for(Span::millis(off));
        }
    }

    fn replay_from_disk(&mut self, partition: i32, disk_rate: u64) {
        let (load, batch) = (&mut self.load, ByteCount::kib(120).as_usize());
        let batches = 3 * load.cluster.journal.cache_bytes.as_usize() / batch;
        load.add_producer(partition, batch, None);
        load.until("the cache is exceeded", Span::seconds(60), |it| {
            (it.producers.last()).is_some_and(|it| it.acked.len() >= batches)
        });
        load.producers.pop();
        load.run_for(Span::seconds(4));
        self.set_disks(Span::micros(300), disk_rate);
        let offsets = (0..8).map(|it| it * batches as i64 / 8);
        (self.load.consumers).extend(offsets.map(|it| Consumer::new(partition, it, true)));
    }

    fn perform(&mut self, activity: Activity, rate: u64) {
        let (hot, nodes) = (self.load.producers[0].partition, self.load.cluster.nodes);
        match activity {
            Activity::Replay => self.add_replays(hot),
            Activity::ReplayInBursts => self.replay_in_bursts(hot),
            Activity::TwoReplays => {
                let second = (hot + 1) % nodes as i32;
                (self.load).add_producer(second, 20_000, Some(Span::millis(100)));
                self.add_replays(hot);
                (self.load).run_for(Span::seconds(pick(&mut self.random, &[2, 9])));
                self.add_replays(second);
                (self.load).run_for(Span::millis(self.random.below(3_000)));
                self.load.consumers.retain(|it| it.partition == second);
            }
            Activity::ReplayFromDisk => self.replay_from_disk(hot, 2 * rate),
            Activity::FanOut => {
                let end = self.load.producers[0].acked.len() as i64;
                let consumers = (0..rate / RATE).map(|_| Consumer::new(hot, end, false));
                self.load.consumers.extend(consumers);
            }
            Activity::HotPartition => _ = self.load.add_producer(hot, 50_000, None),
            Activity::CatchUp => {
                let node = self.pick_replica();
                self.restart(node, false, Span::seconds(12));
            }
            Activity::Move => {
                self.load.run_for(Span::seconds(8));
                for target in [vec![0], Vec::from_iter((0..nodes).rev().take(3))] {
                    self.load.cluster.reassign_all(TOPIC, Some(&target));
                    (self.load).until("the move ends", Span::seconds(100), |it| {
                        it.cluster.is_on(TOPIC, &target)
                    });
                }
            }
        }
    }
}

fn unequal_load(seed: u64) {
    use Activity::*;
    let mut run = Run::draw_any(seed, &[]);
    let of_consumers = [Replay, ReplayInBursts, TwoReplays, ReplayFromDisk, FanOut];
    let all = [&of_consumers[..], &[HotPartition, CatchUp, Move]].concat();
    let activity = all[seed as usize % all.len()];
    // The narrowest interface still carries a node that leads all partitions.
    let rate = (run.load.producers.len() as u64 + 1) * RATE * pick(&mut run.random, &[3, 5, 10]);
    println!("{activity:?}");
    // Two nodes take no writes while their controller is down.
    (run.load.producers.iter_mut()).for_each(|it| it.retries_in_flight_max = 5);
    if !matches!(activity, ReplayFromDisk) {
        run.limit_interfaces(rate);
    }

    run.perform(activity, rate);
    run.load.run_for(Span::seconds(8));
    let is_any_idle = run.load.consumers.iter().any(|it| it.fetched_bytes == 0);
    run.load.consumers.clear();
    (run.load.producers).retain(|it| it.interval.is_some());
    run.load.run_for(Span::seconds(8));

    assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);
    assert!(!is_any_idle, "a consumer has read nothing");
}

#[test]
fn no_load_on_equal_machines_names_a_node() {
    check_seeds(8, unequal_load);
}

#[test]
fn a_replay_that_delays_writes_for_half_a_second_names_no_node() {
    // In the second, the reports still have the equal rates of the writes before the replay. In the
    // third, the node is briefly late again 7 s after the replay. In the last two, the replay
    // follows the leader to a second disk.
    for seed in [1_261_003, 1_261_115, 1_261_051, 1_274_003, 1_274_187] {
        unequal_load(seed);
    }
}

#[test]
fn a_replay_that_moves_on_to_a_peer_is_not_taken_for_lost_packets() {
    unequal_load(1_281_186);
}
