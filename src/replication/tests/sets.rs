//! Partitions that change their replica set, and sets that have a leader in common: what is true of
//! one set, or was true before, says nothing of another.

use super::stories::{Cast, play};
use super::*;
use crate::cluster::{Change, ChangeKind, Membership, ReplicaSet, SetId, Topic};
use crate::replication::replicator::Role;

impl Cluster {
    /// A topic of three replicas, in sets of this kind.
    pub(super) fn create_with(&mut self, name: &str, kind: SetKind) {
        let replicas = Replicas::Factor(3);
        let _ = self.decide(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        self.create_at(name, Placement::Replicated { replicas, kind });
    }

    fn create_at(&mut self, name: &str, placement: Placement) {
        let created = self.decide(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + self.versions.len() as u128),
            partitions: 4,
            placement,
            configs: Overrides::new(),
        });
        created.expect("it is new");
    }

    fn topic(&self, name: &str) -> &Topic {
        self.latest().topic(name).expect("it is there")
    }

    /// The partition of a topic that this node leads.
    pub(super) fn led_by(&self, place: usize, name: &str) -> (StreamId, SetId) {
        let mut all = self.topic(name).partitions();
        let found = all.find(|it| self.cast(it.stream).leader == place);
        let found = found.expect("each node leads one");
        (found.stream, found.set.expect("it is replicated"))
    }

    /// The quorum goes on without a node in one set, and with it in all others.
    pub(super) fn put_out(&mut self, set: SetId, place: usize) {
        let version = self.latest().set(set).expect("it is there").version;
        let left = self.decide(&Command::LeaveInSync {
            set,
            version,
            node: NODES[place],
            has_lost: false,
        });
        left.expect("it was in sync");
    }

    /// The founding node takes a batch for a partition that only it has.
    fn append_alone(&mut self, stream: StreamId) {
        self.next_record += 1;
        let record = self.next_record;
        let node = &mut self.nodes[0];
        let appended = node.world.append_to(stream, &batch(&[record, record]));
        let (appended, token) = appended.expect("there is room");
        let at = (stream, appended.base_offset.0, record);
        node.waiting.insert(token, at);
    }

    fn shown(&self, place: usize, stream: StreamId) -> i64 {
        self.nodes[place].world.facts(stream).high_watermark.0
    }

    /// The mistakes `HighestForAll` and `LowestForAll`, in what a leader has to say.
    pub(super) fn tell_one_number(&self, place: usize, frame: &mut Frame) {
        let Frame::Committed { group, .. } = frame else {
            return;
        };
        let own = self.nodes[place].replicator.as_ref().expect("it is up");
        let committed = own.roles.values().filter_map(|role| match role {
            Role::Leads(led) => Some(led.committed),
            Role::Follows { .. } => None,
        });
        let one = match self.plant {
            Some(Plant::HighestForAll) => committed.max(),
            Some(Plant::LowestForAll) => committed.min(),
            _ => None,
        };
        *group = one.unwrap_or(*group);
    }

    /// The founding node's topics get replicas.
    fn replicate(&mut self, name: &str) {
        let (id, kind) = (self.topic(name).id, KIND);
        let factor = 3;
        let replicated = self.decide(&Command::ReplicateTopic { id, factor, kind });
        replicated.expect("it had none");
        if self.plant == Some(Plant::UnfilledInSync) {
            let (_, set) = self.led_by(0, name);
            let set = self.latest().set(set).expect("it is there");
            let mut set = ReplicaSet::clone(set);
            set.in_sync.clone_from(&set.nodes);
            set.version += 1;
            self.change(set);
        }
    }

    /// All partitions of a topic get replicas on all nodes, the first one leading.
    fn widen(&mut self, name: &str) {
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

    /// Another replica in sync leads, as after a planned stop, and all have compared.
    fn hand_over(&mut self, set: SetId, place: usize) {
        let mut set = ReplicaSet::clone(self.latest().set(set).expect("it is there"));
        set.leader = Some(NODES[place]);
        set.epoch.0 += 100;
        set.version += 1;
        self.change(set);
        self.passes(100);
    }

    /// The quorum decides this, however wrong it is.
    fn change(&mut self, set: ReplicaSet) {
        let mut next = self.latest().clone();
        let version = next.version() + 1;
        let kind = ChangeKind::Membership(Arc::new(Membership {
            node: None,
            sets: vec![set],
            gone_at: None,
            lost: Vec::new(),
            flushed: Vec::new(),
        }));
        next.apply_change(&Change { version, kind });
        self.versions.push(next);
    }
}

/// In one set all replicas are waited for, in the other one of them is not: what is committed there
/// is not committed here, and what waits here does not hold up what is read there.
#[test]
fn how_far_a_set_is_committed_is_told_for_each_set_of_a_leader() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast {
            leader,
            one,
            other,
            stream,
        } = *cast;
        let min_in_sync = 1;
        cluster.create_with(
            "second",
            SetKind {
                min_in_sync,
                ..KIND
            },
        );
        let (second, set) = cluster.led_by(leader, "second");
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.cut(NODES[leader], NODES[one]);
        cluster.nodes[leader].is_mute = true;
        cluster.put_out(set, one);

        assert!(cluster.append(leader, stream), "it leads");
        (0..3).for_each(|_| assert!(cluster.append(leader, second), "it leads"));
        cluster.until("all of the second is shown", |cluster| {
            let ends = [leader, other].map(|place| cluster.nodes[place].world.end(second));
            ends == [cluster.shown(other, second); 2]
        });

        let shown = [leader, other].map(|place| cluster.shown(place, stream));
        assert!(
            shown[1] <= shown[0],
            "committed up to {}, shown to {}",
            shown[0],
            shown[1]
        );
    }
    play(story, &[Plant::HighestForAll, Plant::LowestForAll]);
}

/// What the founding node acknowledged alone, and what it acknowledges while the others get that.
#[test]
fn a_partition_that_gets_more_replicas_loses_nothing_meanwhile() {
    fn story(cluster: &mut Cluster, _: &Cast) {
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
            cluster.append_alone(stream);
        }
        cluster.until("all is acknowledged", |cluster| {
            cluster.nodes[0].waiting.is_empty()
        });
        cluster.nodes[1].is_stuck = true;
        cluster.replicate("alone");
        for _ in 0..30 {
            cluster.passes(5);
            cluster.append(0, stream);
        }
        cluster.black_out(1);
    }
    play(story, &[Plant::UnfilledInSync]);
}

/// As many replicas as before must have a record until all have everything.
#[test]
fn producers_go_on_while_a_partition_gets_more_replicas() {
    fn story(cluster: &mut Cluster, _: &Cast) {
        cluster.create_at("alone", Placement::Spread);
        let stream = cluster.topic("alone").partitions().next();
        let stream = stream.expect("it has some").stream;
        cluster.until("it is there", |cluster| {
            cluster.nodes[0].world.partitions.contains(stream)
        });
        (0..4).for_each(|_| cluster.append_alone(stream));
        (1..3).for_each(|place| cluster.nodes[place].is_stuck = true);
        cluster.widen("alone");
        cluster.write(0, stream, 5);
        cluster.nodes[2].is_stuck = false;
        for _ in 0..30 {
            cluster.passes(5);
            cluster.append(0, stream);
        }
        cluster.black_out(1);
    }
    play(story, &[]);
}

/// A record that waits for two replicas is sent to the other one as part of the new set only.
#[test]
fn a_record_that_waits_when_its_partition_changes_its_set_is_not_forgotten() {
    fn story(cluster: &mut Cluster, _: &Cast) {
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
        cluster.nodes[1].is_deaf = true;
        cluster.widen("pair");
        let latest = cluster.versions.len() - 1;
        while cluster.nodes[0].known < latest {
            cluster.append(0, stream);
            cluster.pass();
        }
        cluster.passes(20);
        cluster.nodes[1].is_deaf = false;
        cluster.crash(0);
        cluster.write(1, stream, 2);
    }
    play(story, &[Plant::WaitersForgotten]);
}

/// The follower has the partition in its new set already, while the leader still writes to the old.
#[test]
fn a_follower_does_not_confirm_what_it_skips_when_a_partition_changes_its_set() {
    fn story(cluster: &mut Cluster, _: &Cast) {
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
        cluster.nodes[0].is_deaf = true;
        cluster.widen("pair");
        cluster.passes(30);

        assert!(cluster.append(0, stream), "it leads");
        cluster.passes(100);

        cluster.crash(0);
        cluster.write(1, stream, 2);
    }
    play(story, &[Plant::SkippedConfirmed]);
}

/// A node was away, and hears of both at once.
#[test]
fn a_topic_made_anew_has_nothing_of_the_one_that_was_deleted() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let next = cluster.latest().next_stream();
        cluster.create_with("second", KIND);
        let (stream, _) = cluster.led_by(cast.leader, "second");
        let topic = cluster.topic("second");
        let index = topic.partitions().position(|it| it.stream == stream);
        let index = index.expect("it is one of them") as u32;
        cluster.write(cast.leader, stream, 6);
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.crash(cast.one);

        let id = cluster.topic("second").id;
        cluster
            .decide(&Command::DeleteTopic { id })
            .expect("it is there");
        cluster.acked.retain(|(of, _), _| *of != stream);
        if cluster.plant == Some(Plant::StreamUsedAgain) {
            let latest = cluster.versions.last_mut().expect("there is one");
            latest.use_streams_again(next);
        }
        cluster.create_with("second", KIND);
        let place = cluster.topic("second").partition(index);
        let stream = place.expect("it has as many").stream;
        let leader = cluster.cast(stream).leader;
        cluster.write(leader, stream, 3);
    }
    play(story, &[Plant::StreamUsedAgain]);
}

/// The leader's disk stands still with a batch that is not sealed, while another node leads and it
/// cuts that batch, and until it leads again.
fn lead_again_on_a_slow_disk(cluster: &mut Cluster, cast: &Cast) {
    let (leader, stream) = (cast.leader, cast.stream);
    let (_, set) = cluster.led_by(leader, "first");
    cluster.write(leader, stream, 2);
    cluster.nodes[leader].is_stuck = true;
    assert!(cluster.append(leader, stream), "it leads");
    cluster.hand_over(set, cast.one);
    cluster.hand_over(set, leader);
}

#[test]
fn a_leader_sends_nothing_that_it_has_cut() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        lead_again_on_a_slow_disk(cluster, cast);
        cluster.nodes[cast.leader].is_stuck = false;
        cluster.passes(100);

        let [own, other] = [cast.leader, cast.one].map(|it| cluster.contents(it, cast.stream));
        assert_eq!(own, other);
    }
    play(story, &[Plant::CutSent]);
}

/// As from a leader of an older version, which sends what it has cut.
#[test]
fn a_follower_does_not_take_other_records_at_an_offset_for_a_repetition() {
    let story = || {
        let mut cluster = Cluster::new(1, Some(Plant::CutSent));
        cluster.until("the cluster is whole", Cluster::is_whole);
        let cast = cluster.cast(cluster.streams()[0]);
        lead_again_on_a_slow_disk(&mut cluster, &cast);
        for record in 0..6 {
            let written = cluster.append_batch(cast.leader, cast.stream, record, &batch(&[record]));
            assert!(written, "it leads");
        }
        cluster.end();
    };
    story();

    let _planted = crate::base::plant::plant("an offset names its record");
    assert!(std::panic::catch_unwind(story).is_err());
}
