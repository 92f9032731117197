//! The faults of a run: of nodes, links, the store, configs, clocks and disks.

use super::ledger::Retention;
use super::run::{PARTITIONS, Run};
use super::world::{TIERED, TOPIC};
use simulator::broker::configs::{self, SET, edit_of};
use simulator::cluster::reassignment::reassignment_of;
use thalweg_base::Span;
use thalweg_runtime::sim::{Bucket, StoreFaults};

/// A kind of failure of the store, by its name.
type StoreFault = (&'static str, fn(&mut StoreFaults));

const STORE_FAULTS: [StoreFault; 8] = [
    ("is down", |it| it.refused = 1),
    ("throttles", |it| it.refused = 3),
    ("is slow", |it| it.latency.1 = Span::seconds(3)),
    ("hangs at times", |it| it.hung = 30),
    ("loses responses", |it| it.response_lost = 3),
    ("acts after a timeout", |it| it.late = 3),
    ("flips bits", |it| it.read_flip = 3),
    ("refuses deletes", |it| it.refuses_deletes = true),
];

impl Run {
    pub fn inject_faults(&mut self) {
        let nodes = self.world.cluster.nodes;
        let node = self.random.below(nodes as u64) as usize;
        if self.clients.iter().any(|it| it.has_deleted) && self.random.one_in(40) {
            (0..nodes).for_each(|node| self.world.cluster.cut_power(node));
            self.log_event("all nodes lose power after a deletion");
        }
        let what = match self.world.cluster.is_up(node) {
            true => self.inject_node_fault(node),
            false => self.random.one_in(20).then(|| self.start(node)),
        };
        let others = [
            self.inject_link_fault(node),
            self.inject_store_fault(node),
            self.change_settings(node),
            self.inject_lie(node).map(str::to_owned),
        ];
        for what in others.into_iter().chain([what]).flatten() {
            self.log_event(&format!("node {node}: {what}"));
        }
    }

    fn inject_node_fault(&mut self, node: usize) -> Option<String> {
        let may_lose_copy = self.world.cluster.nodes > 1 && !self.has_lost_copy;
        let cluster = &mut self.world.cluster;
        let what = match self.random.below(900) {
            0 | 1 => {
                cluster.kill(node);
                "is killed"
            }
            2 => {
                cluster.cut_power(node);
                "loses power"
            }
            3 => {
                (cluster.net.world(node)).pause(Span::millis(self.random.below(4_000)));
                "is paused"
            }
            4 => {
                cluster.stop(node);
                "stops"
            }
            5 if may_lose_copy && cluster.is_healthy() => {
                self.has_lost_copy = true;
                cluster.kill(node);
                cluster.wipe(node);
                "gets new disks"
            }
            6..=8 if may_lose_copy && cluster.is_healthy() => return self.damage_record(node),
            9 if cluster.shards(node).len() == 1 && cluster.is_healthy() => {
                cluster.kill(node);
                cluster.enlarge(node, 2);
                "gets a second shard"
            }
            _ => return None,
        };
        Some(what.to_owned())
    }

    /// Damages this node's copy of a recent record, and restarts it, which empties its cache.
    fn damage_record(&mut self, node: usize) -> Option<String> {
        let partition = self.random.below(PARTITIONS as u64) as usize;
        let entries = &self.clients[partition].ledger.entries;
        let (offset, entry) = entries.iter().rev().find(|it| it.1.value.len() > 32)?;
        self.has_lost_copy = true;
        self.world.cluster.kill(node);
        for disk in self.world.cluster.net.world(node).disks() {
            disk.rot_bytes(&entry.value[..32]);
        }
        let what = format!("offset {offset} of partition {partition} is damaged");
        self.world.boot(node);
        Some(what)
    }

    /// Starts a node, at times with the wrong bucket or without one.
    fn start(&mut self, node: usize) -> String {
        for other in (0..self.world.cluster.nodes).filter(|it| *it != node) {
            self.world.cluster.net.heal_link(node, other);
        }
        self.misconfigured.retain(|it| *it != node);
        // The first bucket that gets the identity object becomes the cluster's.
        let has_objects = self.world.bucket.objects().len() > 1;
        let (bucket, what) = match self.random.below(16) {
            0 if has_objects => (Some(Bucket::default()), "starts with the wrong bucket"),
            1 => (None, "starts without a bucket"),
            _ => (Some(self.world.bucket.clone()), "starts"),
        };
        self.misconfigured
            .extend((what != "starts").then_some(node));
        self.world.connect_store(node, bucket);
        self.world.boot(node);
        what.to_owned()
    }

    fn inject_link_fault(&mut self, node: usize) -> Option<String> {
        let cluster = &mut self.world.cluster;
        let other = Some(self.random.below(cluster.nodes as u64) as usize);
        let other = other.filter(|other| *other != node)?;
        match self.random.below(600) {
            0 => cluster.net.cut(node, other),
            1 => cluster.net.reset(node, other),
            2 | 3 => {
                cluster.isolate(node);
                return Some("is isolated".to_owned());
            }
            4..=8 => {
                cluster.net.heal();
                return Some("all links are healed".to_owned());
            }
            _ => return None,
        }
        Some(format!("loses its link to node {other}"))
    }

    fn inject_store_fault(&mut self, node: usize) -> Option<String> {
        let (name, fault) = STORE_FAULTS[self.random.below(STORE_FAULTS.len() as u64) as usize];
        match self.random.below(400) {
            0 | 1 => self.world.set_store_faults(node, fault),
            2 => {
                self.world.set_all_store_faults(fault);
                return Some(format!("the store {name} for all"));
            }
            3..=5 => {
                self.world.set_all_store_faults(|_| {});
                return Some("the store works for all".to_owned());
            }
            _ => return None,
        }
        Some(format!("its store {name}"))
    }

    fn change_settings(&mut self, node: usize) -> Option<String> {
        let cluster = &mut self.world.cluster;
        let edit = match self.random.below(1_000) {
            0..=4 if self.awaits_tiering => TIERED[0],
            5 => ("local.retention.ms", "0"),
            6 => ("local.retention.ms", "7000"),
            7 => ("local.retention.bytes", "20000"),
            8 | 9 => {
                self.silent_steps = self.random.below(500);
                return Some("a transaction stays open".to_owned());
            }
            // With a limit by time, a clock that is ahead may delete records early.
            10 if !matches!(self.retention, Retention::Ms(_) | Retention::Disk(_)) => {
                let ms = self.random.below(15_000).cast_signed() - 5_000;
                cluster.net.world(node).jump_wall_clock(ms);
                return Some(format!("its clock jumps by {ms} ms"));
            }
            11..=14 if cluster.nodes > 3 => {
                let skipped = self.random.below(4) as i32;
                let brokers = [1, 2, 3].map(|step| (skipped + step) % 4);
                let partition = self.random.below(PARTITIONS as u64) as i32;
                let request = reassignment_of(TOPIC, &[(partition, &brokers)]);
                cluster.send_request(node, &request, 1)?;
                return Some(format!("partition {partition} moves to {brokers:?}"));
            }
            _ => return None,
        };
        let request = edit_of(configs::TOPIC, TOPIC, &[(edit.0, SET, Some(edit.1))]);
        cluster.send_request(node, &request, 1)?;
        Some(format!("{}={}", edit.0, edit.1))
    }

    pub fn clear_faults(&mut self) {
        self.log_event("all faults are cleared");
        for node in std::mem::take(&mut self.misconfigured) {
            self.world.cluster.kill(node);
            (self.world).connect_store(node, Some(self.world.bucket.clone()));
        }
        self.end_lies();
        self.silent_steps = 0;
        self.world.set_all_store_faults(|_| {});
        self.world.settle();
        if std::mem::take(&mut self.awaits_tiering) {
            self.world.until("the topic is tiered", |world| {
                world.try_alter(TOPIC, &TIERED[..1]).0 == 0
            });
        }
    }
}
