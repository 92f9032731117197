//! Three shards with journals of their own, a quorum that never fails, and everything else that
//! does: power, disks, links, and news that come late.
//!
//! `stories` has one story per test, each with the mistakes that it must catch; `sets` has those of
//! partitions that change their set, or share a leader with another one; `filling` those of what a
//! follower gets first; `chance` draws many from seeds.

mod chance;
mod elections;
mod filling;
mod sets;
mod stories;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::*;
use crate::base::random::Random;
use crate::base::{NodeId, ShardId, Span};
use crate::cluster::{
    Command, Findings, Metadata, NodeFacts, NodeState, Placement, Refusal, Replicas, SetId,
    SetKind, Uuid,
};
use crate::journal::StreamId;
use crate::log::test_world::{CheckedBatch, World, batch, config};
use crate::log::{Overrides, PartitionFacts, SetNumber};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const KIND: SetKind = SetKind {
    min_in_sync: 2,
    is_internal: false,
};

struct Node {
    id: NodeId,
    world: World,
    replicator: Option<Replicator>,
    /// The version that it knows.
    known: usize,
    /// No partition that it has heard of has a later stream.
    streams_end: u64,
    process: u64,
    /// How often it got an empty disk.
    wiped: u64,
    /// Its disk does nothing.
    is_stuck: bool,
    /// It hears nothing of the quorum.
    is_deaf: bool,
    /// The quorum hears nothing of it.
    is_mute: bool,
    /// Records that wait for an acknowledgement: where they are, by token.
    waiting: BTreeMap<u64, (StreamId, i64, i64)>,
    /// What consumers may have read here.
    visible: BTreeMap<StreamId, i64>,
}

struct Cluster {
    random: Random,
    /// The metadata in every version that there was.
    versions: Vec<Metadata>,
    nodes: Vec<Node>,
    /// What is on its way, in order for each pair.
    wires: BTreeMap<(NodeId, NodeId), VecDeque<Frame>>,
    /// Whose links are cut.
    cut: Vec<(NodeId, NodeId)>,
    /// With which process the second of a pair has greeted the first.
    greeted: BTreeMap<(NodeId, NodeId), u64>,
    /// One frame arrives at a time.
    trickles: bool,
    /// What this node sends is still on its way.
    held: Option<NodeId>,
    /// Nodes that start know only what they knew before.
    start_old: bool,
    processes: u64,
    next_record: i64,
    plant: Option<Plant>,
    /// What was acknowledged: the record at an offset.
    acked: BTreeMap<(StreamId, i64), i64>,
    begun: Vec<Begun>,
}

/// A transaction, which has a producer of its own.
struct Begun {
    stream: StreamId,
    producer: i64,
    /// The markers that were written, as records. Any of them may be lost.
    markers: Vec<i64>,
}

impl Cluster {
    fn new(seed: u64, plant: Option<Plant>) -> Self {
        let node = |id: &NodeId| Node {
            id: *id,
            world: World::empty(),
            replicator: None,
            known: 0,
            streams_end: 0,
            process: 0,
            wiped: 0,
            is_stuck: false,
            is_deaf: false,
            is_mute: false,
            waiting: BTreeMap::new(),
            visible: BTreeMap::new(),
        };
        let mut cluster = Self {
            random: Random::with_seed(seed),
            versions: vec![Metadata::default()],
            nodes: NODES.iter().map(node).collect(),
            wires: BTreeMap::new(),
            cut: Vec::new(),
            greeted: BTreeMap::new(),
            trickles: false,
            held: None,
            start_old: false,
            processes: 0,
            next_record: 1_000_000,
            plant,
            acked: BTreeMap::new(),
            begun: Vec::new(),
        };
        for node in NODES {
            let shards = vec![ShardId(0)];
            cluster
                .decide(&Command::RegisterNode { node, shards })
                .expect("it is new");
        }
        (0..3).for_each(|place| cluster.start(place));
        cluster.create("first", 4);
        cluster
    }

    fn latest(&self) -> &Metadata {
        self.versions.last().expect("there is one")
    }

    fn decide(&mut self, command: &Command) -> Result<(), Refusal> {
        let mut next = self.latest().clone();
        next.apply(command)?;
        self.versions.push(next);
        Ok(())
    }

    fn create(&mut self, name: &str, partitions: u32) {
        let replicas = Replicas::Factor(3);
        let kind = KIND;
        let _ = self.decide(&Command::PrepareSets { replicas, kind });
        let placement = Placement::Replicated {
            replicas: Replicas::Factor(3),
            kind: KIND,
        };
        // Without all nodes there is no such topic now.
        let _ = self.decide(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + self.versions.len() as u128),
            partitions,
            placement,
            configs: Overrides::new(),
        });
    }

    /// A process begins: it registers, and knows all that was decided before.
    fn start(&mut self, place: usize) {
        let id = self.nodes[place].id;
        let before = self.latest().member(id).map(|member| member.process);
        let goes_on = self.plant == Some(Plant::EpochKept) && before.is_some();
        if !goes_on {
            self.processes += 1;
            self.nodes[place].process = self.processes;
        }
        self.enroll(place, before);
        let latest = self.versions.len() - 1;
        let node = &mut self.nodes[place];
        let version = if self.start_old { node.known } else { latest };
        node.known = 0;
        let mut replicator = Replicator::new(id, ShardId(0));
        replicator.plant = self.plant;
        node.replicator = Some(replicator);
        node.learn(version, &self.versions[version]);
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.link(id, other);
        }
    }

    /// The process that is there takes part, or does so again.
    fn enroll(&mut self, place: usize, ended: Option<u64>) {
        let own = &self.nodes[place];
        let (node, process) = (own.id, own.process);
        let facts = Arc::new(NodeFacts {
            process,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: vec![u64::from(node.0) + 10 * own.wiped],
            troubled: Vec::new(),
            room: None,
            level: crate::cluster::LEVEL,
            rack: None,
            relaxes_by_default: false,
        });
        let damaged = Vec::new();
        let found = Findings { damaged, ended };
        let enrolled = self.decide(&Command::EnrollNode { node, facts, found });
        assert!(
            matches!(enrolled, Ok(()) | Err(Refusal::Unchanged)),
            "{enrolled:?}"
        );
        self.elect_restarted();
    }

    fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        self.cut.contains(&(one, other)) || self.cut.contains(&(other, one))
    }

    /// Both ends of a new link.
    fn link(&mut self, one: NodeId, other: NodeId) {
        if self.is_cut(one, other) {
            return;
        }
        let is_up = |id: &NodeId| self.nodes[usize::from(id.0) - 1].replicator.is_some();
        if ![one, other].iter().all(is_up) {
            return;
        }
        self.wires.insert((one, other), VecDeque::new());
        self.wires.insert((other, one), VecDeque::new());
        for (end, peer) in [(one, other), (other, one)] {
            let process = self.nodes[usize::from(peer.0) - 1].process;
            self.greeted.insert((end, peer), process);
            let node = &mut self.nodes[usize::from(end.0) - 1];
            let replicator = node.replicator.as_mut().expect("it is up");
            replicator.link_began(peer, &node.world.journal, node.world.now);
        }
    }

    fn unlink(&mut self, one: NodeId, other: NodeId) {
        for (end, peer) in [(one, other), (other, one)] {
            self.wires.remove(&(end, peer));
            let node = &mut self.nodes[usize::from(end.0) - 1];
            if let Some(replicator) = &mut node.replicator {
                replicator.link_ended(peer, &node.world.journal, node.world.now);
            }
        }
    }

    fn cut(&mut self, one: NodeId, other: NodeId) {
        self.cut.push((one, other));
        self.unlink(one, other);
    }

    fn heal(&mut self) {
        for (one, other) in std::mem::take(&mut self.cut) {
            if !self.wires.contains_key(&(one, other)) {
                self.link(one, other);
            }
        }
    }

    /// The power of a node fails. The quorum is not told.
    fn cut_power(&mut self, place: usize) {
        let id = self.nodes[place].id;
        let node = &mut self.nodes[place];
        node.replicator = None;
        node.waiting.clear();
        node.visible.clear();
        node.world.crash();
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.unlink(id, other);
        }
    }

    /// The power of a node fails, and the others soon see that it has ended.
    fn crash(&mut self, place: usize) {
        self.cut_power(place);
        self.give_up(place);
    }

    /// A node that is down gets an empty disk.
    fn wipe(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        node.wiped += 1;
        node.world = World::empty();
    }

    fn pass(&mut self) {
        for place in 0..self.nodes.len() {
            let latest = self.versions.len() - 1;
            let node = &mut self.nodes[place];
            if node.replicator.is_none() {
                continue;
            }
            if node.known < latest && !node.is_deaf && self.random.one_in(3) {
                let next = node.known + 1;
                node.learn(next, &self.versions[next]);
            }
            if self.random.one_in(2) && !node.is_stuck {
                node.world.step();
            }
            node.world.now.ticks = node.world.now.ticks + Span::millis(2);
            self.turn(place);
            self.deliver(place);
        }
    }

    fn turn(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let id = node.id;
        let now = node.world.now;
        let replicator = node.replicator.as_mut().expect("it is up");
        let mut seat = ShardStorage {
            journal: &mut node.world.journal,
            partitions: &mut node.world.partitions,
        };
        for done in seat.journal.take_finished() {
            replicator.read_ended(done, &mut seat, now);
        }
        let broken = replicator.end_turn(&mut seat, now);
        assert!(broken.is_empty(), "{broken:?}");
        if self.random.one_in(20) {
            replicator.tick(now);
        }
        let (frames, wishes) = (replicator.frames(), replicator.wishes());
        node.world.settle();
        let acked = std::mem::take(&mut node.world.acked);
        for token in acked {
            if let Some((stream, offset, record)) = node.waiting.remove(&token) {
                let before = self.acked.insert((stream, offset), record);
                assert_eq!(before, None, "two records at {offset} of {stream:?}");
            }
        }
        for (to, mut frame) in frames {
            self.tell_one_number(place, &mut frame);
            if let Some(wire) = self.wires.get_mut(&(id, to)) {
                wire.push_back(frame);
            }
        }
        if !self.nodes[place].is_mute {
            wishes
                .into_iter()
                .for_each(|change| self.propose_isr_change(place, change));
        }
    }

    fn propose_isr_change(&mut self, place: usize, change: IsrChange) {
        let command = match change {
            IsrChange::Enter { set, version, node } => Command::EnterInSync {
                set,
                version,
                node,
                process: self.greeted[&(self.nodes[place].id, node)],
            },
            IsrChange::Leave {
                set,
                version,
                node,
                has_lost,
            } => Command::LeaveInSync {
                set,
                version,
                node,
                has_lost,
            },
            IsrChange::Distrust { set, epoch, .. } => {
                let by = self.nodes[place].id;
                Command::DistrustLeader { set, epoch, by }
            }
            IsrChange::Resign { set, epoch, to } => Command::DistrustLeader { set, epoch, by: to },
        };
        if self.decide(&command).is_err() {
            let replicator = self.nodes[place].replicator.as_mut();
            replicator.expect("it is up").refused(change);
        }
    }

    /// Some of what is on its way to a node arrives; bytes of their own, as over a socket.
    fn deliver(&mut self, place: usize) {
        let to = self.nodes[place].id;
        for from in NODES {
            let Some(wire) = self.wires.get_mut(&(from, to)) else {
                continue;
            };
            if self.held == Some(from) {
                continue;
            }
            let most = if self.trickles { 1 } else { wire.len() };
            let count = self.random.below(1 + wire.len().min(most) as u64) as usize;
            for frame in wire.drain(..count).collect::<Vec<_>>() {
                let bytes = frame.encode().concat();
                let frame = Frame::decode(&bytes.into()).expect("it was whole");
                self.cut_for(place, &frame);
                let node = &mut self.nodes[place];
                let mut seat = ShardStorage {
                    journal: &mut node.world.journal,
                    partitions: &mut node.world.partitions,
                };
                let replicator = node.replicator.as_mut().expect("it is up");
                assert!(replicator.hear(from, frame, &mut seat, node.world.now));
            }
        }
    }

    /// A client writes a batch to a partition on a node. False: the node refuses it, because it
    /// does not lead the partition, or because too few replicas are in sync.
    fn append(&mut self, place: usize, stream: StreamId) -> bool {
        if !self.can_append(place, stream) {
            return false;
        }
        self.next_record += 1;
        let record = self.next_record;
        let records = vec![record; 1 + self.random.below(4) as usize];
        self.append_batch(place, stream, record, &batch(&records))
    }

    fn can_append(&self, place: usize, stream: StreamId) -> bool {
        let node = &self.nodes[place];
        let set = node.world.partitions.set_of(stream);
        let own = node.replicator.as_ref();
        set.is_some_and(|set| own.is_some_and(|own| own.can_commit(SetId(set.0))))
    }

    /// `record`: its time, by which it is known.
    fn append_batch(
        &mut self,
        place: usize,
        stream: StreamId,
        record: i64,
        batch: &CheckedBatch,
    ) -> bool {
        let node = &mut self.nodes[place];
        let appended = node.world.append_to(stream, batch);
        if let Ok((appended, token)) = &appended {
            let at = (stream, appended.base_offset.0, record);
            node.waiting.insert(*token, at);
        }
        appended.is_ok()
    }

    /// All that a node has of a partition: offset, epoch, and which record.
    fn contents(&mut self, place: usize, stream: StreamId) -> Vec<(i64, i32, i64)> {
        let world = &mut self.nodes[place].world;
        let entries = world.entries(stream);
        entries
            .iter()
            .map(|head| (head.first.0, head.term.0, head.time_max))
            .collect()
    }

    fn streams(&self) -> Vec<StreamId> {
        let topics = self.latest().topics();
        let places = topics.flat_map(|topic| topic.partitions());
        places.map(|place| place.stream).collect()
    }

    /// True if all nodes are in sync, know the same, and have the same.
    fn is_whole(&mut self) -> bool {
        let version = self.versions.len() - 1;
        let in_sync = self.latest().sets().all(|set| set.is_whole());
        let all_know = self.nodes.iter().all(|node| node.known == version);
        in_sync
            && all_know
            && self.streams().into_iter().all(|stream| {
                let nodes = self.nodes.iter();
                let facts: Vec<_> = nodes.map(|node| node.world.facts(stream)).collect();
                let is_same =
                    |it: &PartitionFacts| it.end == facts[0].end && it.high_watermark == it.end;
                facts.iter().all(is_same)
            })
    }

    /// What consumers have read does not go away.
    fn check_visible(&mut self) {
        let streams = self.streams();
        for node in self.nodes.iter_mut().filter(|it| it.replicator.is_some()) {
            let own = &node.world.partitions;
            for stream in streams.iter().filter(|it| own.contains(**it)) {
                let facts = node.world.facts(*stream);
                let now = match facts.log_start == facts.end {
                    true => 0,
                    false => facts.high_watermark.0,
                };
                let before = node.visible.insert(*stream, now).unwrap_or(0);
                assert!(
                    before <= now || now == 0,
                    "{:?} has shown {stream:?} up to {before}, and now to {now}",
                    node.id
                );
            }
        }
    }

    /// Everything is mended; then all replicas must have the same, with every record that was
    /// acknowledged in its place.
    fn end(&mut self) {
        (self.trickles, self.held, self.start_old) = (false, None, false);
        for node in &mut self.nodes {
            (node.is_stuck, node.is_deaf, node.is_mute) = (false, false, false);
        }
        self.heal();
        for place in 0..3 {
            if self.nodes[place].replicator.is_none() {
                self.start(place);
            }
            self.take_back(place);
        }
        self.until("the replicas come together", Self::is_whole);
        self.check();
    }

    fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        for _ in 0..20_000 {
            if is_so(self) {
                return;
            }
            self.pass();
        }
        let sets: Vec<_> = self.latest().sets().collect();
        let nodes = self.nodes.iter();
        let states = nodes.filter_map(|node| Some(node.replicator.as_ref()?.state()));
        let states: Vec<String> = states.collect();
        panic!("never: {what}: {sets:?}{}", states.concat());
    }

    fn check(&mut self) {
        for stream in self.streams() {
            // A leader may have begun a deletion of which the next one has not heard.
            let nodes = self.nodes.iter();
            let starts = nodes.map(|node| node.world.facts(stream).log_start.0);
            let start = starts.max().expect("there are nodes");
            let [first, others @ ..] = [0, 1, 2].map(|place| {
                let mut all = self.contents(place, stream);
                all.retain(|it| it.0 >= start);
                all
            });
            for other in others {
                assert_eq!(first, other, "{stream:?}");
            }
            let records: BTreeMap<i64, i64> = first.iter().map(|it| (it.0, it.2)).collect();
            let acked = self.acked.iter().filter(|(key, _)| key.0 == stream);
            for ((_, offset), record) in acked.filter(|(key, _)| key.1 >= start) {
                assert_eq!(records.get(offset), Some(record), "{stream:?} {offset}");
            }
        }
    }
}

impl Node {
    /// Applies the metadata as it was in this version.
    fn learn(&mut self, version: usize, metadata: &Metadata) {
        let begins = std::mem::replace(&mut self.known, version) == 0;
        let plant = self.replicator.as_ref().and_then(|own| own.plant);
        let forgets = plant == Some(Plant::WaitersForgotten);
        let mut listed = BTreeSet::new();
        for topic in metadata.topics() {
            for place in topic.partitions() {
                listed.insert(place.stream);
                if !metadata.holds(self.id, place) {
                    continue;
                }
                let epoch = metadata
                    .leader_of(place)
                    .map_or_else(Default::default, |it| it.1);
                let partitions = &mut self.world.partitions;
                partitions.create(place.stream, epoch, config(&[]));
                match place.set.map(|set| SetNumber(set.0)) {
                    Some(set) if begins => partitions.enter_set(place.stream, set),
                    Some(set) if forgets => partitions.change_set_alone(place.stream, set),
                    Some(set) => partitions.change_set(place.stream, set),
                    None => {}
                }
            }
        }
        let mut seat = ShardStorage {
            journal: &mut self.world.journal,
            partitions: &mut self.world.partitions,
        };
        self.streams_end = self.streams_end.max(metadata.next_stream().0);
        let all = (StreamId::FIRST_FREE..self.streams_end).map(StreamId);
        for stream in all.filter(|stream| !listed.contains(stream)) {
            if seat.partitions.contains(stream) {
                let deleted = seat.partitions.delete(seat.journal, stream);
                deleted.expect("it is there");
            }
        }
        let replicator = self.replicator.as_mut().expect("it is up");
        for token in replicator.metadata_changed(metadata, &mut seat) {
            self.waiting.remove(&token.0);
        }
        // A set without partitions commits nothing, which would hide the planted bug.
        for role in replicator.roles.values_mut().filter(|_| forgets) {
            if let replicator::Role::Leads(led) = role {
                led.has_partitions = true;
            }
        }
    }
}
