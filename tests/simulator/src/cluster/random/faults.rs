//! Faults of single nodes, links and disks, which come and go at random and overlap.

use std::collections::{BTreeMap, BTreeSet};

use super::super::chance::{FULL, HANGS};
use super::features::Feature;
use super::ledger::{RecordId, label_of};
use super::outline::DiskLoss;
use super::scenario::{pairs, pick};
use super::sim::Sim;
use thalweg_base::{ShardId, Span};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_runtime::sim::{LinkSpeed, SimDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    PowerCut,
    Pause,
    PlannedStop,
    LinkCut,
    LinkCutOneWay,
    LinkReset,
    /// Needs `Feature::SlowLinks`.
    SlowLink,
    /// Needs `Feature::DiskFaults`, as does the next.
    DiskFull,
    DiskHangs,
}

impl Fault {
    /// All faults. Those that are listed twice occur twice as often.
    pub const WEIGHTED: &[Self] = &[
        Self::Kill,
        Self::Kill,
        Self::PowerCut,
        Self::Pause,
        Self::PlannedStop,
        Self::LinkCut,
        Self::LinkCutOneWay,
        Self::LinkReset,
        Self::SlowLink,
        Self::SlowLink,
        Self::DiskFull,
        Self::DiskHangs,
    ];
}

pub struct Faults {
    /// Records of which one replica is damaged.
    damaged: BTreeSet<RecordId>,
    /// For each node, an earlier state of its disks, and the number of its data directory then.
    backups: Vec<Option<(Vec<SimDisk>, u64)>>,
    /// How many voters each node knew at its backup.
    voters_in_backups: BTreeMap<usize, usize>,
}

impl Faults {
    pub fn new(nodes: usize) -> Self {
        Self {
            damaged: BTreeSet::new(),
            backups: vec![None; nodes],
            voters_in_backups: BTreeMap::new(),
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let nodes = sim.cluster.nodes as u64;
        let node = sim.random.below(nodes) as usize;
        let other = ((node as u64 + 1 + sim.random.below(nodes.max(2) - 1)) % nodes) as usize;
        if sim.random.one_in(sim.scenario.fault_steps) {
            let fault = pick(&mut sim.random, Fault::WEIGHTED);
            if sim.scenario.faults.contains(&fault) {
                inject(sim, fault, node, other);
            }
        }
        if sim.random.one_in(150 / nodes) {
            repair(sim, node, other);
        }
        if sim.random.one_in(100) {
            self.lose_data(sim, node);
        }
    }

    fn lose_data(&mut self, sim: &mut Sim, node: usize) {
        let loss = sim.scenario.disk_loss;
        match loss {
            DiskLoss::None => {}
            DiskLoss::RecordBits => self.flip_record_bit(sim),
            DiskLoss::AnyBits { node } => flip_any_bit(sim, node),
            DiskLoss::Replaced if sim.random.one_in(3) && sim.is_healthy() => {
                sim.cluster.kill(node);
                sim.suspects.clear();
                self.replace_disks(sim, node);
            }
            DiskLoss::Replaced => self.back_up(sim, node),
        }
    }

    pub fn back_up(&mut self, sim: &mut Sim, node: usize) {
        // The backup of a node that has lost data would bring that loss back unnoticed.
        if sim.suspects.contains(&node) {
            return;
        }
        self.backups[node] = Some((sim.cluster.snapshot_disks(node), sim.cluster.wiped[node]));
        self.voters_in_backups
            .insert(node, sim.cluster.voters(node).len());
    }

    /// Empties the disks of a node that is down, or rolls one or all of them back.
    pub fn replace_disks(&mut self, sim: &mut Sim, node: usize) {
        sim.suspects.insert(node);
        sim.flushed.retain(|(other, _), _| *other != node);
        let backup = self.backups[node].take();
        let backup = backup.filter(|(_, wiped)| *wiped == sim.cluster.wiped[node]);
        // Backups from before the quorum grew could be a majority of the voters that they know.
        let is_majority =
            |voters: &usize| sim.suspects.len() > 1 && 2 * sim.suspects.len() > *voters;
        let backup = backup.filter(|_| !self.voters_in_backups.get(&node).is_some_and(is_majority));
        let Some((disks, _)) = backup.filter(|_| !sim.random.one_in(3)) else {
            sim.event("fault: disk emptied", format_args!("node {node}"));
            return sim.cluster.wipe(node);
        };
        let one = sim.random.below(disks.len() as u64) as usize;
        let only = sim.random.one_in(3).then_some(one);
        let detail = format_args!("node {node}, only shard {only:?}");
        sim.event("fault: disk rolled back", detail);
        let present = sim.cluster.net.world(node).disks().zip(disks).enumerate();
        for (shard, (disk, earlier)) in present {
            if only.is_none_or(|only| only == shard) {
                *disk = earlier;
            }
        }
        sim.cluster.clear_disk_faults(node);
    }

    /// Damages one replica of a record that at least one other replica has.
    fn flip_record_bit(&mut self, sim: &mut Sim) {
        if sim.random.one_in(4) {
            return self.flip_offset_bit(sim);
        }
        let id = pick(&mut sim.random, &sim.ledger.live());
        let records: Vec<RecordId> = sim.ledger.partitions[&id]
            .records
            .values()
            .copied()
            .collect();
        let Some(set) = sim.set(id).filter(|set| set.in_sync.len() > 1) else {
            return;
        };
        if records.is_empty() {
            return;
        }
        let record = pick(&mut sim.random, &records);
        // A batch has at most two records, and is damaged as a whole.
        let neighbours = record.saturating_sub(1)..=record + 1;
        if self.damaged.range(neighbours).next().is_some() {
            return;
        }
        let replica = set.replica(pick(&mut sim.random, &set.in_sync));
        let node = usize::from(replica.node.0);
        let disk = sim.cluster.net.world(node).disk(replica.shard);
        if disk.rot_bytes(&label_of(record)) {
            self.damaged.insert(record);
            sim.suspects.insert(node);
            let detail = format!("record {record} of {} on {node}", sim.ledger.name(id));
            sim.event("fault: bit flipped in a record", detail);
        }
    }

    /// Damages a committed offset on one replica, once in a run.
    fn flip_offset_bit(&mut self, sim: &mut Sim) {
        let Some(topic) = sim.metadata.topic(OFFSETS_TOPIC) else {
            return;
        };
        let index = thalweg_groups::partition_of(super::run::GROUP, topic.partition_count());
        let set = topic.partition(index).and_then(|place| place.set);
        let set = set.and_then(|set| sim.metadata.set(set)).cloned();
        let Some(set) = set.filter(|set| set.has_full_isr() && self.damaged.insert(RecordId::MAX))
        else {
            return;
        };
        let replica = set.replica(pick(&mut sim.random, &set.in_sync));
        let node = usize::from(replica.node.0);
        let disk = sim.cluster.net.world(node).disk(replica.shard);
        if disk.rot_bytes(super::run::GROUP.as_bytes()) {
            sim.suspects.insert(node);
            let detail = format_args!("a committed offset on {node}");
            sim.event("fault: bit flipped in a record", detail);
        }
    }
}

/// Flips a bit anywhere on a disk, while every other replica has all that is committed.
fn flip_any_bit(sim: &mut Sim, node: usize) {
    if !sim.is_healthy() {
        return;
    }
    let shard = ShardId(sim.random.below(u64::from(sim.scenario.shards[node])) as u16);
    for _ in 0..=sim.random.below(20) {
        if let Some(place) = sim.cluster.net.world(node).disk(shard).rot() {
            sim.suspects.insert(node);
            let detail = format_args!("node {node}, shard {shard}, {place:?}");
            sim.event("fault: bit flipped anywhere", detail);
        }
    }
}

pub fn inject(sim: &mut Sim, fault: Fault, node: usize, other: usize) {
    let is_up = sim.cluster.is_up(node);
    let shard = sim.random.below(u64::from(sim.scenario.shards[node])) as u16;
    let span = Span::millis(sim.random.below(3_000));
    let (cluster, scenario) = (&mut sim.cluster, &sim.scenario);
    let event = match fault {
        Fault::Kill if is_up => {
            cluster.kill(node);
            "fault: kill"
        }
        Fault::PowerCut if is_up => {
            sim.cut_power(node);
            "fault: power cut"
        }
        Fault::Pause if is_up => {
            cluster.net.world(node).pause(span);
            "fault: pause"
        }
        Fault::PlannedStop if is_up => {
            cluster.stop(node);
            "fault: planned stop"
        }
        _ if node == other => return,
        Fault::LinkCut => {
            cluster.net.cut(node, other);
            "fault: link cut"
        }
        Fault::LinkCutOneWay => {
            cluster.net.cut_one_way(node, other);
            "fault: link cut one way"
        }
        Fault::LinkReset => {
            cluster.net.reset(node, other);
            "fault: link reset"
        }
        Fault::SlowLink if scenario.has(Feature::SlowLinks) => {
            let speed = slow_speed(scenario.usual_speed(node, other), &mut sim.random);
            cluster.net.set_link(node, other, speed);
            "fault: link slow"
        }
        // A new disk needs space for its first files, so only that of a running node fills up.
        Fault::DiskFull if scenario.has(Feature::DiskFaults) && is_up => {
            cluster.set_faults(node, shard, FULL);
            "fault: disk full"
        }
        Fault::DiskHangs if scenario.has(Feature::DiskFaults) => {
            cluster.set_faults(node, shard, HANGS);
            "fault: disk hangs"
        }
        _ => return,
    };
    let detail = format_args!("node {node} (other node {other}, shard {shard}, {span:?})");
    sim.event(event, detail);
}

fn slow_speed(usual: LinkSpeed, random: &mut thalweg_base::random::Random) -> LinkSpeed {
    LinkSpeed {
        delay: usual.delay.max(Span::millis(pick(random, &[0, 50, 300]))),
        connection_delay_max: Span::millis(pick(random, &[0, 100, 400])),
        bytes_per_second: pick(random, &[None, Some(200_000)]),
    }
}

fn repair(sim: &mut Sim, node: usize, other: usize) {
    if !sim.cluster.is_up(node) {
        return restart(sim, node);
    }
    sim.cluster.clear_disk_faults(node);
    if node != other && sim.cluster.is_up(other) {
        repair_link(sim, node, other);
        repair_link(sim, other, node);
    }
}

fn repair_link(sim: &mut Sim, from: usize, to: usize) {
    sim.cluster.net.heal_link(from, to);
    let speed = sim.scenario.usual_speed(from, to);
    sim.cluster.net.set_link(from, to, speed);
}

/// Starts a node that is down. A power cut has also cut its links.
pub fn restart(sim: &mut Sim, node: usize) {
    (0..sim.cluster.nodes).for_each(|other| sim.cluster.net.heal_link(node, other));
    super::shard_moves::maybe_enlarge(sim, node);
    sim.boot(node);
}

/// Repairs all links and disks. Nodes that are down stay down.
pub fn repair_all(sim: &mut Sim) {
    sim.event("links and disks are repaired", "");
    for (from, to) in pairs(sim.cluster.nodes) {
        repair_link(sim, from, to);
    }
    for node in 0..sim.cluster.nodes {
        sim.cluster.clear_disk_faults(node);
        sim.cluster.cure(node);
    }
}
