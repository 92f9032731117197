//! Tests of partitions with many leader epochs: a follower keeps its records, and a copy resumes.

use super::scenarios::{Roles, run_scenario};
use super::*;
use thalweg_base::plant::plant;
use thalweg_cluster::SetId;
use thalweg_log::RELEASED_EPOCHS_MAX;

/// Makes the logs keep epochs as earlier releases do.
pub const RELEASED: &str = "only 32 epochs are kept";
const MANY_EPOCHS: usize = RELEASED_EPOCHS_MAX + 8;

impl Cluster {
    /// Gives the partition's set a new leader epoch, as a partition that enters the set does.
    /// Returns its leader, once that knows the epoch.
    fn renew_epoch(&mut self, stream: StreamId) -> Option<usize> {
        let set = self.set_of(stream)?;
        let (set, leader) = (set.id, usize::from(set.leader?.0) - 1);
        self.begin_epoch(set, leader);
        self.nodes[leader].replicator.as_ref()?;
        let version = self.versions.len() - 1;
        self.until("the leader knows", |it| it.nodes[leader].known >= version);
        Some(leader)
    }

    /// Appends a batch in each of many new epochs, if the partition takes any.
    pub(super) fn write_many_epochs(&mut self, stream: StreamId) {
        for _ in 0..MANY_EPOCHS {
            if let Some(leader) = self.renew_epoch(stream) {
                self.append(leader, stream);
            }
        }
    }

    pub(super) fn epoch_count(&self, index: usize, stream: StreamId) -> usize {
        let history = self.nodes[index].world.partitions.stored_history(stream);
        history.map_or(0, |history| history.epochs.len())
    }

    /// Returns the node's acknowledged batches that `frame` tells it to truncate, although the
    /// leader has not deleted them. A follower does not restore the epochs that an earlier release
    /// has forgotten, so it copies their batches again if both other nodes have them.
    pub(super) fn acknowledged_beyond(
        &mut self,
        index: usize,
        frame: &Frame,
    ) -> Vec<(StreamId, i64)> {
        let (true, Frame::Align { ends, .. }) = (self.checks_truncations, frame) else {
            return Vec::new();
        };
        let mut found = Vec::new();
        for (stream, start, end) in ends.iter().copied() {
            let world = &self.nodes[index].world;
            if !world.partitions.contains(stream) || world.end(stream) <= end.0 {
                continue;
            }
            let from = start.max(end).max(world.facts(stream).log_start).0;
            let history = world.partitions.stored_history(stream);
            let known_from = history.and_then(|it| Some(it.epochs.first()?.1.0));
            let others = (0..3)
                .filter(|it| *it != index)
                .map(|it| &self.nodes[it].world);
            let ends = others.map(|it| it.partitions.contains(stream).then(|| it.end(stream)));
            let copied_end = known_from.min(ends.min().flatten()).unwrap_or(0);
            for (offset, _, record) in self.contents(index, stream) {
                let is_acked = self.acked.get(&(stream, offset)) == Some(&record);
                let must_stay = offset >= from.max(copied_end);
                found.extend((is_acked && must_stay).then_some((stream, offset)));
            }
        }
        found
    }

    /// Makes all topics compacted, which a new epoch of the partition applies.
    fn compact_all(&mut self, stream: StreamId) {
        for node in &mut self.nodes {
            node.config = config(&[("cleanup.policy", "compact")]);
        }
        self.renew_epoch(stream);
        self.passes(100);
    }

    fn set_id(&self, stream: StreamId) -> SetId {
        self.set_of(stream).expect("it is replicated").id
    }

    /// Starts a node with an empty disk, and a new epoch whenever its copy has advanced.
    fn refill_with_interruptions(&mut self, roles: &Roles) {
        let Roles {
            leader,
            one,
            stream,
            ..
        } = *roles;
        self.checks_truncations = true;
        self.wipe(one);
        self.start(one);
        let (mut copied, mut interruptions) = (0, 0);
        while copied < self.nodes[leader].world.end(stream) {
            self.until("the copy advances", |it| {
                it.nodes[one].world.end(stream) > copied
            });
            copied = self.nodes[one].world.end(stream);
            interruptions += 1;
            if interruptions % 2 == 0 {
                self.renew_epoch(stream);
            } else {
                self.cut(NODES[leader], NODES[one]);
                self.heal();
            }
        }
        assert!(interruptions > 3, "the copy took {interruptions} steps");
    }
}

/// Stops a follower, and writes many epochs without it.
fn leave_behind(cluster: &mut Cluster, roles: &Roles) {
    cluster.write(roles.leader, roles.stream, 30);
    cluster.until("all have it", Cluster::has_converged);
    cluster.crash(roles.one);
    cluster.write_many_epochs(roles.stream);
    cluster.write(roles.leader, roles.stream, 1);
    cluster.checks_truncations = true;
}

#[test]
fn a_follower_that_has_missed_many_epochs_keeps_its_records() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        leave_behind(cluster, roles);
        assert!(cluster.epoch_count(roles.leader, roles.stream) >= RELEASED_EPOCHS_MAX);
    }
    let released = "only 32 epochs are kept + epochs are not restored";
    run_scenario(scenario, &[released]);
}

#[test]
fn a_leader_restores_the_epochs_that_an_earlier_release_has_forgotten() {
    let scenario = |bug| {
        let mut cluster = Cluster::new(1);
        let roles = cluster.roles(cluster.streams()[0]);
        cluster.write(roles.leader, roles.stream, 30);
        cluster.until("all have it", Cluster::has_converged);
        cluster.crash(roles.one);
        let released = plant(RELEASED);
        cluster.write_many_epochs(roles.stream);
        drop(released);
        cluster.checks_truncations = true;
        let count = |it: &Cluster| it.epoch_count(roles.leader, roles.stream);
        assert_eq!(count(&cluster), RELEASED_EPOCHS_MAX);

        let _planted = plant(bug);
        cluster.heal_and_check();

        assert!(count(&cluster) > MANY_EPOCHS);
    };
    scenario("");

    assert!(std::panic::catch_unwind(|| scenario("epochs are not restored")).is_err());
}

#[test]
fn a_former_leader_with_many_uncommitted_epochs_truncates_only_those() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles {
            leader,
            one,
            other,
            stream,
        } = *roles;
        cluster.write(leader, stream, 5);
        cluster.nodes[leader].drops_proposals = true;
        for follower in [one, other] {
            cluster.cut(NODES[leader], NODES[follower]);
        }
        (0..2).for_each(|_| cluster.write_many_epochs(stream));
        cluster.nodes[leader].world.flush();
        assert!(cluster.epoch_count(leader, stream) > 2 * RELEASED_EPOCHS_MAX);
        cluster.crash(leader);
        cluster.write(one, stream, 5);
        cluster.checks_truncations = true;
    }
    run_scenario(scenario, &["no earlier epochs"]);
}

/// Nothing is committed while both followers are away, so the second stays eligible.
#[test]
fn an_eligible_follower_does_not_report_a_loss_after_many_epochs() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles {
            leader,
            one,
            other,
            stream,
        } = *roles;
        cluster.write(leader, stream, 5);
        cluster.until("all have it", Cluster::has_converged);
        cluster.nodes[leader].drops_proposals = true;
        for follower in [one, other] {
            cluster.cut(NODES[leader], NODES[follower]);
        }
        cluster.write_many_epochs(stream);
        for follower in [one, other] {
            cluster.remove_from_isr(cluster.set_id(stream), follower);
        }
        let set = cluster.set_of(stream).expect("it is replicated");
        assert_eq!(set.eligible, [NODES[other]]);

        cluster.heal_and_check();

        assert_eq!(cluster.losses_reported, 0);
    }
    let released =
        "only 32 epochs are kept + epochs are not restored + unknown epochs count as different";
    run_scenario(scenario, &[released]);
}

#[test]
fn the_copy_of_a_partition_with_many_epochs_resumes_after_each_interruption() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        leave_behind(cluster, roles);
        cluster.refill_with_interruptions(roles);
    }
    run_scenario(
        scenario,
        &["only 32 epochs are kept + epochs are not restored"],
    );
}

#[test]
fn the_copy_of_a_compacted_partition_resumes_after_each_interruption() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let (stream, set) = (roles.stream, cluster.set_id(roles.stream));
        cluster.write(roles.leader, stream, 100);
        cluster.crash(roles.one);
        cluster.compact_all(stream);
        let world = &mut cluster.nodes[roles.leader].world;
        world.partitions.filled(set);
        assert_eq!(
            world.partitions.forgotten(&world.journal, stream).0,
            world.end(stream)
        );

        cluster.refill_with_interruptions(roles);
    }
    run_scenario(scenario, &[]);
}

/// The first leader may have sent a value whose tombstone the second has dropped.
#[test]
fn the_copy_of_a_compacted_partition_resumes_under_a_new_leader_that_has_dropped_no_tombstone() {
    let starts_again = |has_dropped: bool| {
        let mut cluster = Cluster::new(1);
        let roles = cluster.roles(cluster.streams()[0]);
        let (stream, set) = (roles.stream, cluster.set_id(roles.stream));
        cluster.write(roles.leader, stream, 100);
        cluster.until("all have it", Cluster::has_converged);
        cluster.crash(roles.one);
        cluster.compact_all(stream);
        if has_dropped {
            cluster.nodes[roles.other].world.partitions.filled(set);
        }
        cluster.wipe(roles.one);
        cluster.start(roles.one);
        cluster.until("the copy begins", |it| {
            it.nodes[roles.one].world.end(stream) > 0
        });
        cluster.cut(NODES[roles.leader], NODES[roles.one]);
        let ends = [roles.one, roles.other].map(|it| cluster.nodes[it].world.end(stream));
        assert!(ends[0] < ends[1], "the copy has ended: {ends:?}");

        cluster.begin_epoch(set, roles.other);
        cluster.passes(200);
        cluster.heal_and_check();

        cluster.nodes[roles.one].world.partitions.truncated > 0
    };

    assert_eq!([false, true].map(starts_again), [false, true]);
}
