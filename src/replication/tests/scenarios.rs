//! Scenarios in which a naive protocol would lose records or stall. Each also runs with the planted
//! bugs that it must detect.

use super::*;
use thalweg_cluster::ReplicaSet;

/// The leader, the two followers and one partition of the replica set under test.
pub struct Roles {
    pub leader: usize,
    pub one: usize,
    pub other: usize,
    pub stream: StreamId,
}

type Scenario = fn(&mut Cluster, &Roles);

/// Runs a scenario with several seeds, and asserts that it detects each planted bug.
pub fn run_scenario(scenario: Scenario, bugs: &[&str]) {
    for seed in 0..4 {
        run_once(scenario, seed);
    }
    for bug in bugs {
        let _planted = plant_unmasked(bug);
        let is_caught = |seed| std::panic::catch_unwind(|| run_once(scenario, seed)).is_err();
        assert!((0..6).any(is_caught), "{bug:?} was not noticed");
    }
}

fn run_once(scenario: Scenario, seed: u64) {
    let mut cluster = Cluster::new(seed);
    cluster.until("the cluster is whole", Cluster::has_converged);
    let stream = cluster.streams()[0];
    let roles = cluster.roles(stream);
    scenario(&mut cluster, &roles);
    cluster.heal_and_check();
}

impl Cluster {
    pub fn set_of(&self, stream: StreamId) -> Option<&ReplicaSet> {
        let mut all = self.latest().topics().flat_map(|topic| topic.partitions());
        let location = all.find(|location| location.stream == stream)?;
        self.latest().set(location.set?).map(Arc::as_ref)
    }

    pub fn roles(&self, stream: StreamId) -> Roles {
        let nodes = &self.set_of(stream).expect("it is replicated").nodes;
        let [leader, one, other] = [0, 1, 2].map(|at| usize::from(nodes[at].0) - 1);
        Roles {
            leader,
            one,
            other,
            stream,
        }
    }

    pub fn passes(&mut self, count: usize) {
        (0..count).for_each(|_| self.pass());
    }

    /// Produces `count` batches, and waits until they are acknowledged.
    pub fn write(&mut self, index: usize, stream: StreamId, count: usize) {
        self.until("it leads", |cluster| cluster.append(index, stream));
        (1..count).for_each(|_| assert!(self.append(index, stream)));
        let is_acked = |cluster: &mut Self| cluster.nodes[index].waiting.is_empty();
        self.until("all is acknowledged", is_acked);
    }

    fn is_in_sync(&self, index: usize, stream: StreamId) -> bool {
        let id = self.nodes[index].id;
        self.set_of(stream).is_some_and(|set| set.is_in_sync(id))
    }

    /// Cuts the power of all nodes. `first` restarts before the others, and leads where it is
    /// electable.
    pub fn power_cycle_all(&mut self, first: usize) {
        let others = [1, 2].map(|step| (first + step) % 3);
        for index in [first, others[0], others[1]] {
            self.cut_power(index);
            self.nodes[index].is_disk_hung = false;
            self.nodes[index].drops_metadata = false;
        }
        self.cut.clear();
        others.iter().for_each(|index| self.fence(*index));
        self.start(first);
        self.passes(20);
        others.iter().for_each(|index| self.start(*index));
    }

    /// Cuts a node's power, and restarts it with its disk rolled back by three batches.
    fn roll_back_disk(&mut self, index: usize, roles: &Roles) {
        self.write(roles.leader, roles.stream, 3);
        self.nodes[index].world.flush();
        let former = self.nodes[index].world.disk.copy_with_crash_seed(1);
        self.write(roles.leader, roles.stream, 3);
        self.until("all know what is committed", Self::has_converged);

        self.cut_power(index);
        let world = &mut self.nodes[index].world;
        world.disk = former;
        world.crash();
        self.start(index);
    }

    /// Registers a node again that was fenced while still running.
    pub fn unfence(&mut self, index: usize) {
        let node = &self.nodes[index];
        let member = self.latest().member(node.id);
        let is_fenced = member.is_some_and(|member| member.state == NodeState::Gone);
        if is_fenced && node.replicator.is_some() {
            self.register(index, None);
        }
    }

    /// Partitions a node from its peers and from the controller.
    fn isolate(&mut self, index: usize) {
        let id = self.nodes[index].id;
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.cut(id, other);
        }
        self.nodes[index].drops_metadata = true;
        self.nodes[index].drops_proposals = true;
    }
}

#[test]
fn a_record_is_acknowledged_only_after_every_follower_has_flushed_it() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        cluster.nodes[roles.one].is_disk_hung = true;
        cluster.append(roles.leader, roles.stream);
        cluster.passes(60);
        cluster.power_cycle_all(roles.one);
    }
    run_scenario(scenario, &["sent counts as flushed", "ack before flush"]);
}

/// Only a timeout shrinks the ISR, never the number of unacknowledged bytes.
#[test]
fn a_burst_does_not_remove_a_slow_follower_from_the_isr() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, one, .. } = *roles;
        let mut unacknowledged_max = 0;
        for round in 0..600 {
            cluster.nodes[one].is_disk_hung = round % 10 != 0;
            cluster.append(leader, roles.stream);
            cluster.pass();
            let replicator = cluster.nodes[leader].replicator.as_ref();
            let link = replicator.and_then(|it| it.links.get(&it.direct(NODES[one])));
            unacknowledged_max =
                unacknowledged_max.max(link.map_or(0, |link| link.sending.unacknowledged_bytes));
            assert!(cluster.is_in_sync(one, roles.stream), "round {round}");
        }
        assert!(
            unacknowledged_max > sending::unacknowledged_bytes_max(),
            "{unacknowledged_max} are no burst"
        );
    }
    run_scenario(scenario, &[]);
}

/// The follower has the record only in memory when its link reconnects.
#[test]
fn a_duplicate_is_not_acknowledged_before_the_original_is_flushed() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let pair = [roles.leader, roles.one].map(|index| NODES[index]);
        cluster.nodes[roles.one].is_disk_hung = true;
        cluster.append(roles.leader, roles.stream);
        cluster.passes(20);
        cluster.cut(pair[0], pair[1]);
        cluster.heal();
        cluster.passes(60);
        cluster.power_cycle_all(roles.one);
    }
    run_scenario(scenario, &["empty frame acked early"]);
}

/// Catch-up takes several frames while the leader is idle, and only the first is flushed.
#[test]
fn a_follower_joins_the_isr_only_after_flushing_its_last_catch_up_frame() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { one, stream, .. } = *roles;
        cluster.crash(one);
        cluster.write(roles.leader, stream, 12);
        cluster.trickles = true;
        cluster.start(one);
        cluster.until("a piece comes", |cluster| {
            cluster.nodes[one].world.end(stream) > 0
        });
        cluster.nodes[one].world.flush();
        cluster.nodes[one].is_disk_hung = true;
        cluster.trickles = false;
        cluster.passes(300);
        cluster.power_cycle_all(one);
    }
    run_scenario(scenario, &["ack covers its whole group"]);
}

#[test]
fn catch_up_continues_over_several_reads() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { one, stream, .. } = *roles;
        cluster.crash(one);
        cluster.write(roles.leader, stream, 12);
        cluster.start(one);
        cluster.until("it is in sync", |cluster| cluster.is_in_sync(one, stream));
        cluster.power_cycle_all(one);
    }
    run_scenario(scenario, &["catch-up reads once"]);
}

#[test]
fn acknowledgements_from_before_a_disk_wipe_do_not_count() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        cluster.write(roles.leader, roles.stream, 4);
        cluster.crash(roles.one);
        cluster.wipe(roles.one);
        cluster.start(roles.one);
        cluster.nodes[roles.one].is_disk_hung = true;
        cluster.passes(300);
        cluster.power_cycle_all(roles.one);
    }
    run_scenario(scenario, &["progress never reset"]);
}

/// A new leader has no high watermark yet, so every follower appears to have reached it.
#[test]
fn a_new_leader_adds_no_follower_to_the_isr_that_lacks_its_log() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { one, stream, .. } = *roles;
        cluster.cut(NODES[roles.leader], NODES[one]);
        cluster.until("the ISR shrinks", |cluster| {
            !cluster.is_in_sync(one, stream)
        });
        cluster.write(roles.leader, stream, 4);
        cluster.nodes[one].is_disk_hung = true;
        cluster.crash(roles.leader);
        cluster.passes(300);
        cluster.power_cycle_all(one);
    }
    run_scenario(
        scenario,
        &[
            "catch-up needs no ack",
            "progress outlives its epoch + progress never reset",
        ],
    );
}

#[test]
fn a_deposed_leader_truncates_its_unreplicated_records() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        cluster.write(roles.leader, roles.stream, 2);
        cluster.isolate(roles.leader);
        cluster.append(roles.leader, roles.stream);
        cluster.passes(20);
        cluster.fence(roles.leader);
        cluster.write(roles.one, roles.stream, 3);
    }
    run_scenario(scenario, &["no truncation"]);
}

/// The old leader's last frame is delayed until it is fenced and the new leader has written.
#[test]
fn a_late_frame_of_a_former_leader_changes_nothing() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, stream, .. } = *roles;
        cluster.write(leader, stream, 2);
        cluster.nodes[leader].drops_metadata = true;
        cluster.nodes[leader].drops_proposals = true;
        cluster.held = Some(NODES[leader]);
        assert!(cluster.append(leader, stream), "it leads");
        cluster.passes(20);
        cluster.fence(leader);
        cluster.write(roles.one, stream, 3);

        cluster.held = None;
        cluster.passes(20);
        cluster.power_cycle_all(roles.other);
    }
    run_scenario(scenario, &["late frame truncates"]);
}

/// The node's stale metadata names a former leader, which is partitioned from the controller.
#[test]
fn a_node_with_stale_metadata_does_not_truncate_for_a_former_leader() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles {
            leader,
            one,
            stream,
            ..
        } = *roles;
        cluster.write(leader, stream, 2);
        cluster.until("the cluster is whole", Cluster::has_converged);
        cluster.isolate(leader);
        let before = cluster.versions.len() - 1;
        cluster.fence(leader);
        cluster.write(one, stream, 3);

        cluster.cut_power(one);
        cluster.nodes[one].known = before;
        cluster.nodes[one].drops_metadata = true;
        cluster.start_old = true;
        cluster.start(one);
        cluster.heal();
        cluster.append(leader, stream);
        cluster.passes(100);
    }
    run_scenario(scenario, &["committed records truncated"]);
}

/// The leader is partitioned from the controller and one follower. The other has stale metadata.
#[test]
fn a_leader_waits_for_a_follower_until_the_controller_shrinks_the_isr() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, other, .. } = *roles;
        cluster.cut(NODES[leader], NODES[roles.one]);
        cluster.nodes[leader].drops_metadata = true;
        cluster.nodes[leader].drops_proposals = true;
        cluster.nodes[other].drops_metadata = true;
        cluster.fence(leader);
        cluster.passes(300);
        cluster.append(leader, roles.stream);
        cluster.passes(100);
        cluster.nodes[other].drops_metadata = false;
        cluster.write(roles.one, roles.stream, 2);
    }
    run_scenario(
        scenario,
        &["ISR shrinks early + committed records truncated"],
    );
}

/// The controller has expanded the ISR, but the leader has not received the change yet.
#[test]
fn the_high_watermark_waits_for_a_replica_with_a_pending_isr_expansion() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { one, stream, .. } = *roles;
        cluster.crash(one);
        cluster.write(roles.leader, stream, 2);
        cluster.until("the leader knows", |cluster| {
            cluster.nodes[roles.leader].known + 1 == cluster.versions.len()
        });
        cluster.nodes[roles.leader].drops_metadata = true;
        cluster.start(one);
        cluster.until("it is in sync", |cluster| cluster.is_in_sync(one, stream));
        cluster.nodes[one].is_disk_hung = true;
        cluster.append(roles.leader, stream);
        cluster.passes(60);
        cluster.power_cycle_all(one);
    }
    run_scenario(scenario, &["pending ISR not awaited"]);
}

#[test]
fn a_follower_acknowledges_no_records_of_unknown_partitions() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let known = cluster.streams();
        cluster.nodes[roles.one].drops_metadata = true;
        cluster.create("second", 4);
        let new = cluster.streams().into_iter();
        let mut new = new.filter(|stream| !known.contains(stream));
        let stream = new.find(|stream| cluster.roles(*stream).leader == roles.leader);
        let stream = stream.expect("each node leads one");
        cluster.until("it leads", |cluster| cluster.append(roles.leader, stream));
        cluster.passes(60);
        cluster.power_cycle_all(roles.one);
    }
    run_scenario(scenario, &["metadata not awaited + skipped entries acked"]);
}

/// The followers have flushed a record that the leader loses in a power cut.
#[test]
fn a_restarted_leader_reuses_no_offset_within_an_epoch() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, stream, .. } = *roles;
        cluster.append(leader, stream);
        // Sealed and sent, but not written.
        let World {
            journal,
            partitions,
            now,
            ..
        } = &mut cluster.nodes[leader].world;
        journal.end_turn(*now, partitions, &mut Vec::new());
        cluster.nodes[leader].is_disk_hung = true;
        cluster.passes(30);
        cluster.cut_power(leader);
        cluster.nodes[leader].is_disk_hung = false;
        cluster.start(leader);
        cluster.write(leader, stream, 2);
    }
    run_scenario(scenario, &["restart keeps the epoch"]);
}

/// The leader restarts with a rolled-back disk before it is fenced.
#[test]
fn a_leader_that_has_lost_records_is_replaced_and_catches_up() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        cluster.roll_back_disk(roles.leader, roles);
    }
    run_scenario(scenario, &["committed records truncated"]);
}

/// A follower's disk is rolled back, and the leader fails before the follower has caught up.
#[test]
fn a_follower_that_has_lost_records_leaves_the_isr() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let one = roles.one;
        cluster.roll_back_disk(one, roles);
        cluster.nodes[one].is_disk_hung = true;
        cluster.passes(100);
        cluster.power_cycle_all(one);
    }
    run_scenario(scenario, &["data loss ignored"]);
}

/// The deletion ends within a batch, and the follower has an empty disk.
#[test]
fn a_log_that_starts_within_a_batch_is_replicated_to_an_empty_disk() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        cluster.write(roles.leader, roles.stream, 5);
        let end = cluster.nodes[roles.leader].world.end(roles.stream);
        for before in [end / 3, end / 2] {
            let world = &mut cluster.nodes[roles.leader].world;
            let trimmed = world.trim_of(roles.stream, Some(before));
            trimmed.expect("it leads");
            cluster.passes(20);
        }
        cluster.crash(roles.one);
        cluster.wipe(roles.one);
    }
    run_scenario(scenario, &[]);
}

/// The deposed leader's log consists only of an unreplicated tail.
#[test]
fn a_log_with_no_record_in_common_with_the_leader_resumes_at_its_start() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, stream, .. } = *roles;
        cluster.write(leader, stream, 3);
        cluster.isolate(leader);
        let trimmed = cluster.nodes[leader].world.trim_of(stream, None);
        trimmed.expect("it leads");
        cluster.append(leader, stream);
        cluster.passes(20);
        cluster.fence(leader);
        cluster.write(roles.one, stream, 3);
    }
    run_scenario(scenario, &[]);
}

/// The leader learns of the deletion last.
#[test]
fn a_follower_that_has_deleted_a_topic_still_replicates_the_others() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let known = cluster.streams();
        cluster.create("second", 4);
        let new = cluster.streams().into_iter();
        let new: Vec<StreamId> = new.filter(|stream| !known.contains(stream)).collect();
        let is_led = |stream: &&StreamId| cluster.roles(**stream).leader == roles.leader;
        let stream = *new.iter().find(is_led).expect("each node leads one");
        cluster.write(roles.leader, stream, 2);
        cluster.nodes[roles.leader].drops_metadata = true;
        let topic = cluster.latest().topics().find(|it| &*it.name == "second");
        let id = topic.expect("it is there").id;
        let deleted = cluster.decide(&Command::DeleteTopic { id });
        deleted.expect("it is there");
        cluster.until("the follower knows", |cluster| {
            cluster.nodes[roles.one].known + 1 == cluster.versions.len()
        });
        let pair = [roles.leader, roles.one].map(|index| NODES[index]);
        cluster.cut(pair[0], pair[1]);
        cluster.heal();
        cluster.passes(60);
    }
    run_scenario(scenario, &[]);
}

/// The log start offset is replicated even if no records are produced.
#[test]
fn followers_delete_what_their_leader_deletes_and_nothing_by_themselves() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles { leader, stream, .. } = *roles;
        cluster.write(leader, stream, 5);
        let on_follower = cluster.nodes[roles.one].world.trim_of(stream, Some(1));
        assert!(on_follower.is_err(), "{on_follower:?}");

        let start = cluster.nodes[leader].world.trim_of(stream, Some(4));
        let start = start.expect("it leads");
        cluster.until("all replicas have the new log start", |cluster| {
            let mut nodes = cluster.nodes.iter();
            nodes.all(|node| node.world.facts(stream).log_start == start)
        });
    }
    run_scenario(scenario, &[]);
}
