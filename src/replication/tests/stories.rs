//! One story per test: how a first draft of all this lost records, or stood still. Each is played
//! with the mistakes that it must catch, too.

use super::*;
use crate::cluster::ReplicaSet;
use crate::journal::Entry;
use crate::log::Offset;

/// Of the replica set that the story is about, with one partition of it.
pub struct Cast {
    pub leader: usize,
    pub one: usize,
    pub other: usize,
    pub stream: StreamId,
}

type Story = fn(&mut Cluster, &Cast);

/// Plays a story to its end, several times, as chance decides what happens between.
pub fn play(story: Story, plants: &[Plant]) {
    for seed in 0..4 {
        play_once(story, seed, None);
    }
    for plant in plants {
        let is_caught = |seed| {
            let played = || play_once(story, seed, Some(*plant));
            std::panic::catch_unwind(played).is_err()
        };
        assert!((0..6).any(is_caught), "{plant:?} was not noticed");
    }
}

fn play_once(story: Story, seed: u64, plant: Option<Plant>) {
    let mut cluster = Cluster::new(seed, plant);
    cluster.until("the cluster is whole", Cluster::is_whole);
    let stream = cluster.streams()[0];
    let cast = cluster.cast(stream);
    story(&mut cluster, &cast);
    cluster.end();
}

impl Cluster {
    fn set_of(&self, stream: StreamId) -> Option<&ReplicaSet> {
        let mut all = self.latest().topics().flat_map(|topic| topic.partitions());
        let place = all.find(|place| place.stream == stream)?;
        self.latest().set(place.set?).map(Arc::as_ref)
    }

    pub fn cast(&self, stream: StreamId) -> Cast {
        let nodes = &self.set_of(stream).expect("it is replicated").nodes;
        let [leader, one, other] = [0, 1, 2].map(|at| usize::from(nodes[at].0) - 1);
        Cast {
            leader,
            one,
            other,
            stream,
        }
    }

    pub fn passes(&mut self, count: usize) {
        (0..count).for_each(|_| self.pass());
    }

    /// Batches that are acknowledged.
    pub fn write(&mut self, place: usize, stream: StreamId, count: usize) {
        self.until("it leads", |cluster| cluster.append(place, stream));
        (1..count).for_each(|_| assert!(self.append(place, stream)));
        let is_acked = |cluster: &mut Self| cluster.nodes[place].waiting.is_empty();
        self.until("all is acknowledged", is_acked);
    }

    fn is_in_sync(&self, place: usize, stream: StreamId) -> bool {
        let id = self.nodes[place].id;
        self.set_of(stream).is_some_and(|set| set.is_in_sync(id))
    }

    /// The power fails everywhere. `first` is back before the others, and leads what it may.
    pub fn black_out(&mut self, first: usize) {
        let others = [1, 2].map(|step| (first + step) % 3);
        for place in [first, others[0], others[1]] {
            self.cut_power(place);
            self.nodes[place].is_stuck = false;
            self.nodes[place].is_deaf = false;
        }
        self.cut.clear();
        others.iter().for_each(|place| self.give_up(*place));
        self.start(first);
        self.passes(20);
        others.iter().for_each(|place| self.start(*place));
    }

    /// A node loses its power, and starts with its disk as it was three batches before.
    fn put_disk_back(&mut self, place: usize, cast: &Cast) {
        self.write(cast.leader, cast.stream, 3);
        self.nodes[place].world.flush();
        let former = self.nodes[place].world.disk.copy_with_fate(1);
        self.write(cast.leader, cast.stream, 3);
        self.until("all know what is committed", Self::is_whole);

        self.cut_power(place);
        let world = &mut self.nodes[place].world;
        world.disk = former;
        world.crash();
        self.start(place);
    }

    /// A node that was given up, and lives, takes part again.
    pub fn take_back(&mut self, place: usize) {
        let node = &self.nodes[place];
        let member = self.latest().member(node.id);
        let is_gone = member.is_some_and(|member| member.state == NodeState::Gone);
        if is_gone && node.replicator.is_some() {
            self.enroll(place, None);
        }
    }

    /// The mistake `LateFrameCuts`.
    pub fn cut_for(&mut self, place: usize, frame: &Frame) {
        let (Some(Plant::LateFrameCuts), Frame::Entries(entries)) = (self.plant, frame) else {
            return;
        };
        let payloads = entries.payloads.concat();
        let mut rest = &payloads[..];
        for row in entries.rows.chunks(Entry::ROW_BYTES) {
            let (payload, behind) = rest.split_at(Entry::payload_bytes(row).expect("it is sound"));
            rest = behind;
            let entry = Entry::received(row, payload).expect("it is sound");
            let world = &mut self.nodes[place].world;
            let place = (Offset(0), entry.first.into());
            let cut = (world.partitions).align(&mut world.journal, entry.stream, place);
            cut.expect("there is room");
        }
    }

    /// All links of the node are cut, and no message passes between it and the quorum.
    fn isolate(&mut self, place: usize) {
        let id = self.nodes[place].id;
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.cut(id, other);
        }
        self.nodes[place].is_deaf = true;
        self.nodes[place].is_mute = true;
    }
}

#[test]
fn a_record_waits_for_the_disk_of_each_follower() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        cluster.nodes[cast.one].is_stuck = true;
        cluster.append(cast.leader, cast.stream);
        cluster.passes(60);
        cluster.black_out(cast.one);
    }
    play(story, &[Plant::SentCounts, Plant::StagedConfirmed]);
}

/// Time alone puts a follower out: of bytes it may owe as many as a burst has.
#[test]
fn a_burst_puts_no_slow_follower_out_of_sync() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, one, .. } = *cast;
        let mut unacknowledged_max = 0;
        for round in 0..600 {
            cluster.nodes[one].is_stuck = round % 10 != 0;
            cluster.append(leader, cast.stream);
            cluster.pass();
            let own = cluster.nodes[leader].replicator.as_ref();
            let link = own.and_then(|own| own.links.get(&NODES[one]));
            unacknowledged_max =
                unacknowledged_max.max(link.map_or(0, |link| link.sending.unacknowledged_bytes));
            assert!(cluster.is_in_sync(one, cast.stream), "round {round}");
        }
        assert!(
            unacknowledged_max > sending::unacknowledged_bytes_max(),
            "{unacknowledged_max} are no burst"
        );
    }
    play(story, &[]);
}

/// The follower has it in memory, and is asked again over another link.
#[test]
fn a_repetition_is_confirmed_no_earlier_than_what_it_repeats() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let pair = [cast.leader, cast.one].map(|place| NODES[place]);
        cluster.nodes[cast.one].is_stuck = true;
        cluster.append(cast.leader, cast.stream);
        cluster.passes(20);
        cluster.cut(pair[0], pair[1]);
        cluster.heal();
        cluster.passes(60);
        cluster.black_out(cast.one);
    }
    play(story, &[Plant::RepetitionConfirmed]);
}

/// What it lacks comes in several frames while the leader writes nothing: only the first of them
/// comes to its disk.
#[test]
fn a_follower_that_is_filled_is_in_sync_once_the_last_piece_is_on_its_disk() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { one, stream, .. } = *cast;
        cluster.crash(one);
        cluster.write(cast.leader, stream, 12);
        cluster.trickles = true;
        cluster.start(one);
        cluster.until("a piece comes", |cluster| {
            cluster.nodes[one].world.end(stream) > 0
        });
        cluster.nodes[one].world.flush();
        cluster.nodes[one].is_stuck = true;
        cluster.trickles = false;
        cluster.passes(300);
        cluster.black_out(one);
    }
    play(story, &[Plant::GroupConfirmedWhole]);
}

#[test]
fn a_follower_that_lacks_more_than_one_read_gets_all_of_it() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { one, stream, .. } = *cast;
        cluster.crash(one);
        cluster.write(cast.leader, stream, 12);
        cluster.start(one);
        cluster.until("it is in sync", |cluster| cluster.is_in_sync(one, stream));
        cluster.black_out(one);
    }
    play(story, &[Plant::OneReadIsAll]);
}

#[test]
fn an_empty_disk_has_nothing_of_what_the_former_one_confirmed() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        cluster.write(cast.leader, cast.stream, 4);
        cluster.crash(cast.one);
        cluster.wipe(cast.one);
        cluster.start(cast.one);
        cluster.nodes[cast.one].is_stuck = true;
        cluster.passes(300);
        cluster.black_out(cast.one);
    }
    play(story, &[Plant::ReachedForGood]);
}

/// It knows of nothing yet that is committed, and so everybody seems to have all of that.
#[test]
fn a_new_leader_takes_nobody_in_who_lacks_what_it_found() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { one, stream, .. } = *cast;
        cluster.cut(NODES[cast.leader], NODES[one]);
        cluster.until("it is given up", |cluster| !cluster.is_in_sync(one, stream));
        cluster.write(cast.leader, stream, 4);
        cluster.nodes[one].is_stuck = true;
        cluster.crash(cast.leader);
        cluster.passes(300);
        cluster.black_out(one);
    }
    play(story, &[Plant::MarkPassedOver, Plant::ReachedKept]);
}

#[test]
fn a_deposed_leader_gives_up_what_only_it_has() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        cluster.write(cast.leader, cast.stream, 2);
        cluster.isolate(cast.leader);
        cluster.append(cast.leader, cast.stream);
        cluster.passes(20);
        cluster.give_up(cast.leader);
        cluster.write(cast.one, cast.stream, 3);
    }
    play(story, &[Plant::NothingCut]);
}

/// What it sent last was on its way while the quorum gave it up, and others have written since.
#[test]
fn a_late_frame_of_a_former_leader_changes_nothing() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, stream, .. } = *cast;
        cluster.write(leader, stream, 2);
        cluster.nodes[leader].is_deaf = true;
        cluster.nodes[leader].is_mute = true;
        cluster.held = Some(NODES[leader]);
        assert!(cluster.append(leader, stream), "it leads");
        cluster.passes(20);
        cluster.give_up(leader);
        cluster.write(cast.one, stream, 3);

        cluster.held = None;
        cluster.passes(20);
        cluster.black_out(cast.other);
    }
    play(story, &[Plant::LateFrameCuts]);
}

/// By what it knows, a former leader still leads, which the quorum does not reach.
#[test]
fn a_node_that_starts_with_old_metadata_gives_up_nothing_for_a_former_leader() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast {
            leader,
            one,
            stream,
            ..
        } = *cast;
        cluster.write(leader, stream, 2);
        cluster.until("the cluster is whole", Cluster::is_whole);
        cluster.isolate(leader);
        let before = cluster.versions.len() - 1;
        cluster.give_up(leader);
        cluster.write(one, stream, 3);

        cluster.cut_power(one);
        cluster.nodes[one].known = before;
        cluster.nodes[one].is_deaf = true;
        cluster.start_old = true;
        cluster.start(one);
        cluster.heal();
        cluster.append(leader, stream);
        cluster.passes(100);
    }
    play(story, &[Plant::ShownCut]);
}

/// The leader is cut off from the quorum and from one follower; the other has heard nothing yet.
#[test]
fn a_leader_waits_for_a_lost_follower_until_the_quorum_has_put_it_out() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, other, .. } = *cast;
        cluster.cut(NODES[leader], NODES[cast.one]);
        cluster.nodes[leader].is_deaf = true;
        cluster.nodes[leader].is_mute = true;
        cluster.nodes[other].is_deaf = true;
        cluster.give_up(leader);
        cluster.passes(300);
        cluster.append(leader, cast.stream);
        cluster.passes(100);
        cluster.nodes[other].is_deaf = false;
        cluster.write(cast.one, cast.stream, 2);
    }
    play(story, &[Plant::LeaverForgotten]);
}

/// The quorum has taken it in, and the leader has not heard that yet.
#[test]
fn a_replica_is_waited_for_from_its_proposal_on() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { one, stream, .. } = *cast;
        cluster.crash(one);
        cluster.write(cast.leader, stream, 2);
        cluster.until("the leader knows", |cluster| {
            cluster.nodes[cast.leader].known + 1 == cluster.versions.len()
        });
        cluster.nodes[cast.leader].is_deaf = true;
        cluster.start(one);
        cluster.until("it is in sync", |cluster| cluster.is_in_sync(one, stream));
        cluster.nodes[one].is_stuck = true;
        cluster.append(cast.leader, stream);
        cluster.passes(60);
        cluster.black_out(one);
    }
    play(story, &[Plant::EntrantForgotten]);
}

#[test]
fn a_follower_confirms_no_records_of_partitions_that_it_does_not_know_yet() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let known = cluster.streams();
        cluster.nodes[cast.one].is_deaf = true;
        cluster.create("second", 4);
        let new = cluster.streams().into_iter();
        let mut new = new.filter(|stream| !known.contains(stream));
        let stream = new.find(|stream| cluster.cast(*stream).leader == cast.leader);
        let stream = stream.expect("each node leads one");
        cluster.until("it leads", |cluster| cluster.append(cast.leader, stream));
        cluster.passes(60);
        cluster.black_out(cast.one);
    }
    play(story, &[Plant::UnknownPassedOver]);
}

/// Followers have on their disks what the leader loses with its power.
#[test]
fn a_leader_that_restarts_gives_no_offset_twice_in_one_epoch() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, stream, .. } = *cast;
        cluster.append(leader, stream);
        // Sealed and sent, but not written.
        let World {
            journal,
            partitions,
            now,
            ..
        } = &mut cluster.nodes[leader].world;
        journal.end_turn(*now, partitions, &mut Vec::new());
        cluster.nodes[leader].is_stuck = true;
        cluster.passes(30);
        cluster.cut_power(leader);
        cluster.nodes[leader].is_stuck = false;
        cluster.start(leader);
        cluster.write(leader, stream, 2);
    }
    play(story, &[Plant::EpochKept]);
}

/// Its disk is as it was some time ago, and it leads again before anybody has missed it.
#[test]
fn a_leader_whose_disk_has_lost_records_leads_no_more_and_gets_them_back() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        cluster.put_disk_back(cast.leader, cast);
    }
    play(story, &[Plant::ShownCut]);
}

/// The same of a follower: the leader dies before that has all of it again.
#[test]
fn a_follower_whose_disk_has_lost_records_is_in_sync_no_more() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let one = cast.one;
        cluster.put_disk_back(one, cast);
        cluster.nodes[one].is_stuck = true;
        cluster.passes(100);
        cluster.black_out(one);
    }
    play(story, &[Plant::LossOverlooked]);
}

/// The deletion ends within a batch, and the follower has an empty disk.
#[test]
fn a_log_that_begins_within_a_batch_comes_to_an_empty_disk() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        cluster.write(cast.leader, cast.stream, 5);
        let end = cluster.nodes[cast.leader].world.end(cast.stream);
        for before in [end / 3, end / 2] {
            let world = &mut cluster.nodes[cast.leader].world;
            let trimmed = world.trim_of(cast.stream, Some(before));
            trimmed.expect("it leads");
            cluster.passes(20);
        }
        cluster.crash(cast.one);
        cluster.wipe(cast.one);
    }
    play(story, &[]);
}

/// All that is left in a deposed leader's log is a tail that nobody else has.
#[test]
fn a_log_that_has_no_record_in_common_with_the_leaders_goes_on_where_it_begins() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, stream, .. } = *cast;
        cluster.write(leader, stream, 3);
        cluster.isolate(leader);
        let trimmed = cluster.nodes[leader].world.trim_of(stream, None);
        trimmed.expect("it leads");
        cluster.append(leader, stream);
        cluster.passes(20);
        cluster.give_up(leader);
        cluster.write(cast.one, stream, 3);
    }
    play(story, &[]);
}

/// The leader hears of the deletion last.
#[test]
fn a_follower_that_has_deleted_a_topic_follows_in_all_others() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let known = cluster.streams();
        cluster.create("second", 4);
        let new = cluster.streams().into_iter();
        let new: Vec<StreamId> = new.filter(|stream| !known.contains(stream)).collect();
        let is_led = |stream: &&StreamId| cluster.cast(**stream).leader == cast.leader;
        let stream = *new.iter().find(is_led).expect("each node leads one");
        cluster.write(cast.leader, stream, 2);
        cluster.nodes[cast.leader].is_deaf = true;
        let topic = cluster.latest().topics().find(|it| &*it.name == "second");
        let id = topic.expect("it is there").id;
        let deleted = cluster.decide(&Command::DeleteTopic { id });
        deleted.expect("it is there");
        cluster.until("the follower knows", |cluster| {
            cluster.nodes[cast.one].known + 1 == cluster.versions.len()
        });
        let pair = [cast.leader, cast.one].map(|place| NODES[place]);
        cluster.cut(pair[0], pair[1]);
        cluster.heal();
        cluster.passes(60);
    }
    play(story, &[]);
}

/// What the leader gives up, its followers give up too, though nothing else happens.
#[test]
fn followers_delete_what_their_leader_deletes_and_nothing_by_themselves() {
    fn story(cluster: &mut Cluster, cast: &Cast) {
        let Cast { leader, stream, .. } = *cast;
        cluster.write(leader, stream, 5);
        let own = cluster.nodes[cast.one].world.trim_of(stream, Some(1));
        assert!(own.is_err(), "{own:?}");

        let start = cluster.nodes[leader].world.trim_of(stream, Some(4));
        let start = start.expect("it leads");
        cluster.until("all have given it up", |cluster| {
            let mut nodes = cluster.nodes.iter();
            nodes.all(|node| node.world.facts(stream).log_start == start)
        });
    }
    play(story, &[]);
}
