//! Tests of partitions that change their replica set, and of sets that share a leader. The state of
//! one set must not affect another.

use super::scenarios::{Roles, run_scenario};
use super::*;
use thalweg_cluster::{Change, ChangeKind, Membership, ReplicaSet, SetId, Topic};

impl Cluster {
    /// Creates a topic with three replicas, in sets of this kind.
    pub(super) fn create_with(&mut self, name: &str, kind: SetKind) {
        let replicas = Replicas::Factor(3);
        let _ = self.decide(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        self.create_at(name, Placement::Replicated { replicas, kind });
    }

    pub(super) fn create_at(&mut self, name: &str, placement: Placement) {
        let created = self.decide(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + self.versions.len() as u128),
            partitions: 4,
            placement,
            configs: Overrides::new(),
        });
        created.expect("it is new");
    }

    pub(super) fn topic(&self, name: &str) -> &Topic {
        self.latest().topic(name).expect("it is there")
    }

    /// Returns the stream and set of a partition of the topic that this node leads.
    pub(super) fn led_by(&self, place: usize, name: &str) -> (StreamId, SetId) {
        let mut all = self.topic(name).partitions();
        let found = all.find(|it| self.roles(it.stream).leader == place);
        let found = found.expect("each node leads one");
        (found.stream, found.set.expect("it is replicated"))
    }

    /// Removes a node from the ISR of one set only.
    pub(super) fn remove_from_isr(&mut self, set: SetId, place: usize) {
        let version = self.latest().set(set).expect("it is there").version;
        let left = self.decide(&Command::LeaveInSync {
            set,
            version,
            node: NODES[place],
            has_lost: false,
        });
        left.expect("it was in sync");
    }

    /// Appends a batch to an unreplicated partition on the founding node.
    fn append_unreplicated(&mut self, stream: StreamId) {
        self.next_record += 1;
        let record = self.next_record;
        let node = &mut self.nodes[0];
        let appended = node.world.append_to(stream, &batch(&[record, record]));
        let (appended, token) = appended.expect("the journal has capacity");
        let at = (stream, appended.base_offset.0, record);
        node.waiting.insert(token, at);
    }

    fn high_watermark(&self, place: usize, stream: StreamId) -> i64 {
        self.nodes[place].world.facts(stream).high_watermark.0
    }

    /// Replicates a topic that exists only on the founding node.
    fn replicate(&mut self, name: &str) {
        let (id, kind) = (self.topic(name).id, KIND);
        let factor = 3;
        let replicated = self.decide(&Command::ReplicateTopic { id, factor, kind });
        replicated.expect("it had none");
        if is_planted("added replicas start in the ISR") {
            let (_, set) = self.led_by(0, name);
            let set = self.latest().set(set).expect("it is there");
            let mut set = ReplicaSet::clone(set);
            set.in_sync.clone_from(&set.nodes);
            set.version += 1;
            self.force_set(set);
        }
    }

    /// Reassigns all partitions of a topic to all nodes, with the first as preferred leader.
    pub(super) fn add_replicas(&mut self, name: &str) {
        let topic = self.topic(name);
        let (id, partitions) = (topic.id, topic.partition_count() as usize);
        let widened = self.decide(&Command::AddReplicas {
            id,
            first: 0,
            replicas: vec![NODES.to_vec(); partitions],
            kind: KIND,
        });
        widened.expect("they were fewer");
    }

    /// Moves leadership to another ISR member, as in a controlled shutdown, and waits for
    /// reconciliation.
    fn hand_over(&mut self, set: SetId, place: usize) {
        self.begin_epoch(set, place);
        self.passes(100);
    }

    /// Commits a new leader epoch of the set, in which this node leads it.
    pub(super) fn begin_epoch(&mut self, set: SetId, place: usize) {
        let highest = self.latest().sets().map(|set| set.epoch).max();
        let mut set = ReplicaSet::clone(self.latest().set(set).expect("it is there"));
        set.leader = Some(NODES[place]);
        set.epoch.0 = highest.unwrap_or_default().0 + 1;
        set.version += 1;
        self.force_set(set);
    }

    /// Commits this state of a set without validation.
    pub(super) fn force_set(&mut self, set: ReplicaSet) {
        let mut next = self.latest().clone();
        let version = next.version() + 1;
        let kind = ChangeKind::Membership(Arc::new(Membership {
            sets: vec![set],
            ..Membership::default()
        }));
        next.apply_change(&Change { version, kind });
        self.versions.push(next);
    }
}

/// A disconnected follower is in the ISR of one set but not of the other. Neither set's high
/// watermark may affect the other's.
#[test]
fn a_leader_sends_a_separate_high_watermark_for_each_set() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let Roles {
            leader,
            one,
            other,
            stream,
        } = *roles;
        let min_in_sync = 1;
        cluster.create_with(
            "second",
            SetKind {
                min_in_sync,
                ..KIND
            },
        );
        let (second, set) = cluster.led_by(leader, "second");
        cluster.until("the cluster is whole", Cluster::has_converged);
        cluster.cut(NODES[leader], NODES[one]);
        cluster.nodes[leader].drops_proposals = true;
        cluster.remove_from_isr(set, one);

        assert!(cluster.append(leader, stream), "it leads");
        (0..3).for_each(|_| assert!(cluster.append(leader, second), "it leads"));
        cluster.until("all of the second is shown", |cluster| {
            let ends = [leader, other].map(|place| cluster.nodes[place].world.end(second));
            ends == [cluster.high_watermark(other, second); 2]
        });

        let shown = [leader, other].map(|place| cluster.high_watermark(place, stream));
        assert!(
            shown[1] <= shown[0],
            "committed up to {}, shown to {}",
            shown[0],
            shown[1]
        );
    }
    run_scenario(
        scenario,
        &["highest HW for all sets", "lowest HW for all sets"],
    );
}

/// Covers records acknowledged both before and during the catch-up of the new replicas.
#[test]
fn a_partition_that_gets_more_replicas_loses_nothing_meanwhile() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        cluster.create_at("alone", Placement::Spread);
        let stream = cluster
            .topic("alone")
            .partition(0)
            .expect("it is there")
            .stream;
        cluster.until("it is there", |cluster| {
            cluster.nodes[0].world.partitions.contains(stream)
        });
        for _ in 0..4 {
            cluster.append_unreplicated(stream);
        }
        cluster.until("all is acknowledged", |cluster| {
            cluster.nodes[0].waiting.is_empty()
        });
        cluster.nodes[1].is_disk_hung = true;
        cluster.replicate("alone");
        for _ in 0..30 {
            cluster.passes(5);
            cluster.append(0, stream);
        }
        cluster.power_cycle_all(1);
    }
    run_scenario(
        scenario,
        &["added replicas start in the ISR + data loss ignored"],
    );
}

/// The old min ISR applies until all new replicas have caught up.
#[test]
fn producers_continue_while_replicas_are_added() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        cluster.create_at("alone", Placement::Spread);
        let stream = cluster.topic("alone").partitions().next();
        let stream = stream.expect("it has some").stream;
        cluster.until("it is there", |cluster| {
            cluster.nodes[0].world.partitions.contains(stream)
        });
        (0..4).for_each(|_| cluster.append_unreplicated(stream));
        (1..3).for_each(|place| cluster.nodes[place].is_disk_hung = true);
        cluster.add_replicas("alone");
        cluster.write(0, stream, 5);
        cluster.nodes[2].is_disk_hung = false;
        for _ in 0..30 {
            cluster.passes(5);
            cluster.append(0, stream);
        }
        cluster.power_cycle_all(1);
    }
    run_scenario(scenario, &[]);
}

/// A record that waits for the follower is sent to it only as part of the new set.
#[test]
fn a_pending_append_is_not_lost_when_its_partition_changes_its_set() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        let replicas = Replicas::Listed(vec![NODES[..2].to_vec(); 4]);
        let kind = KIND;
        let prepared = cluster.decide(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        prepared.expect("it is new");
        cluster.create_at("pair", Placement::Replicated { replicas, kind });
        let stream = cluster.topic("pair").partitions().next();
        let stream = stream.expect("it has some").stream;
        cluster.write(0, stream, 5);
        cluster.nodes[1].drops_metadata = true;
        cluster.add_replicas("pair");
        let latest = cluster.versions.len() - 1;
        while cluster.nodes[0].known < latest {
            cluster.append(0, stream);
            cluster.pass();
        }
        cluster.passes(20);
        cluster.nodes[1].drops_metadata = false;
        cluster.crash(0);
        cluster.write(1, stream, 2);
    }
    run_scenario(scenario, &["appends stay in the old set"]);
}

/// The follower has the partition in its new set already, while the leader still writes to the old.
#[test]
fn a_follower_does_not_acknowledge_entries_skipped_during_a_reassignment() {
    fn scenario(cluster: &mut Cluster, _: &Roles) {
        let replicas = Replicas::Listed(vec![NODES[..2].to_vec(); 4]);
        let prepared = cluster.decide(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: KIND,
        });
        prepared.expect("it is new");
        cluster.create_at(
            "pair",
            Placement::Replicated {
                replicas,
                kind: KIND,
            },
        );
        let stream = cluster.topic("pair").partitions().next();
        let stream = stream.expect("it has some").stream;
        cluster.write(0, stream, 5);
        cluster.nodes[0].drops_metadata = true;
        cluster.add_replicas("pair");
        cluster.passes(30);

        assert!(cluster.append(0, stream), "it leads");
        cluster.passes(100);

        cluster.crash(0);
        cluster.write(1, stream, 2);
    }
    run_scenario(scenario, &["skipped entries acked"]);
}

/// A node that was down learns of the deletion and the creation at the same time.
#[test]
fn a_recreated_topic_has_no_records_of_the_deleted_one() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        let next = cluster.latest().next_stream();
        cluster.create_with("second", KIND);
        let (stream, _) = cluster.led_by(roles.leader, "second");
        let topic = cluster.topic("second");
        let index = topic.partitions().position(|it| it.stream == stream);
        let index = index.expect("it is one of them") as u32;
        cluster.write(roles.leader, stream, 6);
        cluster.until("the cluster is whole", Cluster::has_converged);
        cluster.crash(roles.one);

        let id = cluster.topic("second").id;
        cluster
            .decide(&Command::DeleteTopic { id })
            .expect("it is there");
        cluster.acked.retain(|(of, _), _| *of != stream);
        if is_planted("stream id reused") {
            let latest = cluster.versions.last_mut().expect("there is one");
            latest.reuse_streams(next);
        }
        cluster.create_with("second", KIND);
        let place = cluster.topic("second").partition(index);
        let stream = place.expect("it has as many").stream;
        let leader = cluster.roles(stream).leader;
        cluster.write(leader, stream, 3);
    }
    run_scenario(scenario, &["stream id reused"]);
}

/// Hangs the leader's disk with an unsealed batch. Leadership moves away, so that the node
/// truncates the batch, and then moves back.
fn lead_again_on_a_slow_disk(cluster: &mut Cluster, roles: &Roles) {
    let (leader, stream) = (roles.leader, roles.stream);
    let (_, set) = cluster.led_by(leader, "first");
    cluster.write(leader, stream, 2);
    cluster.nodes[leader].is_disk_hung = true;
    assert!(cluster.append(leader, stream), "it leads");
    cluster.hand_over(set, roles.one);
    cluster.hand_over(set, leader);
}

#[test]
fn a_leader_sends_no_truncated_entries() {
    fn scenario(cluster: &mut Cluster, roles: &Roles) {
        lead_again_on_a_slow_disk(cluster, roles);
        cluster.nodes[roles.leader].is_disk_hung = false;
        cluster.passes(100);

        let [local, other] = [roles.leader, roles.one].map(|it| cluster.contents(it, roles.stream));
        assert_eq!(local, other);
    }
    run_scenario(scenario, &["truncated entries sent"]);
}

/// Simulates a leader on an older release, which sends truncated entries.
#[test]
fn a_follower_does_not_treat_different_records_at_an_offset_as_duplicates() {
    let scenario = || {
        let mut cluster = Cluster::new(1);
        cluster.until("the cluster is whole", Cluster::has_converged);
        let roles = cluster.roles(cluster.streams()[0]);
        lead_again_on_a_slow_disk(&mut cluster, &roles);
        for record in 0..6 {
            let written =
                cluster.append_batch(roles.leader, roles.stream, record, &batch(&[record]));
            assert!(written, "it leads");
        }
        cluster.heal_and_check();
    };
    let _planted = plant_unmasked("truncated entries sent");
    scenario();

    let _planted = plant_unmasked("truncated entries sent + an offset names its record");
    assert!(std::panic::catch_unwind(scenario).is_err());
}

/// A leader takes its logs for complete, and would delete them once the partitions move away.
#[test]
fn a_process_does_not_lead_while_another_is_registered_for_its_node() {
    for is_replaced in [false, true] {
        let mut cluster = Cluster::new(1);
        let (_, set) = cluster.led_by(0, "first");
        let (latest, node) = (cluster.versions.len() - 1, &mut cluster.nodes[0]);
        let replicator = node.replicator.as_mut().expect("it is up");
        replicator.set_process(node.process + u64::from(is_replaced));

        node.apply_metadata(latest, &cluster.versions[latest]);

        let replicator = node.replicator.as_ref().expect("it is up");
        assert_eq!(replicator.can_commit(set), !is_replaced);
    }
}
