//! Starts a standalone node with a backup of its first shard, whose metadata may have missed moves
//! between shards. The start must fail and delete nothing, or else serve what the other shards had.
//! The present disk of the first shard is then put back, and the run goes on.

use super::super::Cluster;
use super::ledger::PartitionId;
use super::run::DAMAGE_BEGINS;
use super::sim::Sim;
use thalweg_base::limits::STOP_WAIT;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::Metadata;
use thalweg_runtime::sim::SimDisk;

pub const LOST: &str = "a start with restored metadata loses records of another shard";

const REFUSED: &str = "restored metadata: the start fails";
const STARTED: &str = "restored metadata: the start succeeds";
pub const EVENTS: &[&str] = &[REFUSED, STARTED];

/// The longest that a start takes. If one shard fails, the others wait for it before they stop.
const START_TIMEOUT: Span = Span(2 * STOP_WAIT.0);

pub struct Backup {
    disk: SimDisk,
    metadata: Metadata,
    /// Whether the node was down. Later moves then have a newer leader epoch than the backup.
    was_down: bool,
}

/// Backs up the first shard, if this is a standalone node with healthy disks.
pub fn back_up(sim: &mut Sim) {
    if sim.cluster.nodes > 1 || !sim.scenario.has_healthy_disks() {
        return;
    }
    let was_down = !sim.cluster.is_up(0);
    let disk = sim.cluster.snapshot_disk(0);
    let metadata = sim.metadata.clone();
    sim.backup = Some(Backup {
        disk,
        metadata,
        was_down,
    });
}

/// Sometimes renews the backup, or starts the node with it.
pub fn inject(sim: &mut Sim) {
    if sim.backup.is_none() || !sim.serves(0) || !sim.cluster.stopping.is_empty() {
        return;
    }
    if sim.random.one_in(500) {
        back_up(sim);
    } else if sim.random.one_in(100) {
        start_with_backup(sim);
    }
}

/// Starts the node with its backup, if it has one, and then with its present disks.
pub fn start_with_backup(sim: &mut Sim) {
    let Some(backup) = sim.backup.take() else {
        return;
    };
    thalweg_base::info!("{DAMAGE_BEGINS}");
    sim.cluster.kill(0);
    let mut present = Vec::from_iter(sim.cluster.net.world(0).disks().map(|it| it.clone()));
    *sim.cluster.net.world(0).disk(ShardId::ZERO) = backup.disk.clone();

    if starts(&mut sim.cluster) {
        sim.event(STARTED, "");
        check_other_shards(sim, &backup);
        sim.cluster.kill(0);
    } else {
        sim.event(REFUSED, "");
        // The final checks show whether the failed start has deleted anything.
        present.truncate(1);
    }

    for (disk, present) in sim.cluster.net.world(0).disks().zip(present) {
        *disk = present;
    }
    sim.boot(0);
    sim.backup = Some(backup);
}

/// Boots the node, and returns whether it serves clients or has exited.
fn starts(cluster: &mut Cluster) -> bool {
    if cluster.boot_at(0, 0, false).is_err() {
        return false;
    }
    cluster.may_exit.push(0);
    let deadline = cluster.net.now() + START_TIMEOUT;
    while cluster.is_up(0) && !cluster.serves(0) {
        assert!(cluster.net.now() < deadline, "the start does not end");
        cluster.advance(Span::millis(5));
    }
    cluster.may_exit.pop();
    cluster.exit_codes.remove(&0).is_none()
}

/// Checks that no partition that was on another shard has lost an acknowledged record.
fn check_other_shards(sim: &mut Sim, backup: &Backup) {
    for id in sim.ledger.live() {
        let earlier = backup.metadata.topic_by_id(id.topic);
        let earlier = earlier.and_then(|topic| topic.partition(id.index as u32));
        // A move in the backup's own leader epoch looks like one that was never completed.
        let is_excused = !backup.was_down && earlier.is_some_and(|it| it.shard == ShardId::ZERO);
        let is_elsewhere = sim.place(id).is_some_and(|it| it.shard != ShardId::ZERO);
        let newest = sim.ledger.partitions[&id].records.keys().last().copied();
        let end = log_end(&mut sim.cluster, id);
        if is_elsewhere && !is_excused && newest.is_some_and(|newest| end <= newest) {
            let name = sim.ledger.name(id);
            sim.violate(LOST, format!("{name} ends at {end}, and had {newest:?}"));
        }
    }
}

/// Returns the end of a partition's log where the running node has it, or 0 if it has none.
fn log_end(cluster: &mut Cluster, id: PartitionId) -> i64 {
    let topic = cluster.metadata(0).and_then(|it| it.topic_by_id(id.topic));
    let place = topic.and_then(|topic| topic.partition(id.index as u32));
    let facts = place.and_then(|place| {
        let owner = &cluster.net.world(0).machine(place.shard)?.owner;
        owner.partitions.facts(&owner.journal, place.stream)
    });
    facts.map_or(0, |it| it.end.0)
}
