//! Starts a standalone node with a backup of its first shard. If that has missed a move between
//! shards, the start must fail and delete nothing. The present disk of the first shard is then put
//! back, and the run goes on.

use super::super::Cluster;
use super::run::DAMAGE_BEGINS;
use super::sim::Sim;
use thalweg_base::limits::STOP_WAIT;
use thalweg_base::{ShardId, Span};
use thalweg_cluster::Metadata;

pub const MOVE_MISSED: &str = "a node starts with metadata that has lost a move between shards";

const REFUSED: &str = "restored metadata: the start fails";
const STARTED: &str = "restored metadata: the start succeeds";
pub const EVENTS: &[&str] = &[REFUSED, STARTED];

/// The longest that a start takes. The shards must not wait for one that has failed.
const START_TIMEOUT: Span = Span(STOP_WAIT.0 / 2);

/// Backs up the first shard, if this is a standalone node with healthy disks.
pub fn back_up(sim: &mut Sim) {
    if sim.cluster.nodes == 1 && sim.scenario.has_healthy_disks() {
        sim.backup = Some(sim.cluster.snapshot_disk(0));
    }
}

/// Sometimes renews the backup, above all during a move, or starts the node with it.
pub fn inject(sim: &mut Sim) {
    if sim.backup.is_none() || !sim.serves(0) || !sim.cluster.stopping.is_empty() {
        return;
    }
    let steps = if sim.cluster.has_shard_move() { 5 } else { 500 };
    if sim.random.one_in(steps) {
        back_up(sim);
    } else if sim.random.one_in(100) {
        start_with_backup(sim);
    }
}

/// Starts the node with its backup, if it has one, and then with its present disks.
pub fn start_with_backup(sim: &mut Sim) {
    let Some(backup) = sim.backup.clone() else {
        return;
    };
    // A switch that only the first shard has stored is lost with it, and cannot be noticed.
    sim.cluster.until("the shards agree", have_shards_stored);
    sim.follow_metadata();
    tracing::info!("{DAMAGE_BEGINS}");
    sim.cluster.kill(0);
    let mut present = Vec::from_iter(sim.cluster.net.world(0).disks().map(|it| it.clone()));
    *sim.cluster.net.world(0).disk(ShardId::ZERO) = backup;

    // The first step of growing a cluster must not get around the check.
    let has_peer_port = sim.random.one_in(3);
    // Nor must the operator's acceptance of the older metadata.
    let before = sim.cluster.accepts_metadata.replace(true);
    let has_started = starts(&mut sim.cluster, has_peer_port);
    sim.cluster.accepts_metadata = before;
    if has_started {
        sim.event(STARTED, "");
        check_shards_of_partitions(sim);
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
}

/// Returns true if all shards have applied the same metadata, and have flushed their journals.
fn have_shards_stored(cluster: &mut Cluster) -> bool {
    let version = cluster.metadata(0).map(Metadata::version);
    cluster.shards(0).into_iter().all(|shard| {
        cluster.net.world(0).machine(shard).is_some_and(|it| {
            let journal = &it.parts().replicas.journal;
            it.known_metadata().map(Metadata::version) == version
                && journal.flushed() >= journal.newest_staged()
        })
    })
}

/// Boots the node, and returns whether it serves clients or has exited.
fn starts(cluster: &mut Cluster, has_peer_port: bool) -> bool {
    // An earlier start without the cluster's keys has left its exit code.
    cluster.exit_codes.remove(&0);
    if cluster.boot_at(0, 0, has_peer_port).is_err() {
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

/// Checks that the running node has each partition that it knows on its present shard.
fn check_shards_of_partitions(sim: &mut Sim) {
    for id in sim.ledger.live() {
        let topic = (sim.cluster.metadata(0)).and_then(|it| it.topic_by_id(id.topic));
        let restored = topic.and_then(|topic| topic.partition(id.index as u32));
        if restored.is_some() && restored != sim.place(id) {
            sim.violate(MOVE_MISSED, sim.ledger.name(id));
        }
    }
}
