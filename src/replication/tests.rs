//! Replication tests: three shards with their own journals, and a controller that never fails.
//! Power, disks and links do fail, and metadata arrives late.
//!
//! `scenarios` has one scenario per test, with the planted bugs that it must detect. `sets` covers
//! partitions that change their set and sets that share a leader, `catch_up` the order of catch-up,
//! `throttles` its rates, `long_histories` partitions with many leader epochs, and
//! `randomized` seeded random runs.

mod catch_up;
mod elections;
mod long_histories;
mod node;
mod planted;
mod randomized;
mod scenarios;
mod sets;
mod throttles;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::node::Node;
use self::planted::{plant_leader_state, plant_unmasked};
use super::*;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span, is_planted};
use thalweg_cluster::{
    Command, Findings, Metadata, NodeState, Placement, Refusal, Registration, Replicas, SetKind,
    Uuid,
};
use thalweg_journal::StreamId;
use thalweg_log::test_world::{CheckedBatch, World, batch, config};
use thalweg_log::{Overrides, PartitionFacts};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const KIND: SetKind = SetKind {
    min_in_sync: 2,
    is_internal: false,
};

struct Cluster {
    random: Random,
    /// Every version of the metadata so far.
    versions: Vec<Metadata>,
    nodes: Vec<Node>,
    /// The frames in flight, in order for each pair of nodes.
    wires: BTreeMap<(NodeId, NodeId), VecDeque<Frame>>,
    /// The pairs of nodes that are partitioned from each other.
    cut: Vec<(NodeId, NodeId)>,
    /// For each pair of nodes, the incarnation id that the second sent in its handshake.
    handshakes: BTreeMap<(NodeId, NodeId), u64>,
    /// Whether frames are delivered one at a time.
    trickles: bool,
    /// A node whose outgoing frames are delayed.
    held: Option<NodeId>,
    /// Whether restarted nodes keep their stale metadata.
    start_old: bool,
    /// Whether it is a failure if a follower truncates an acknowledged record.
    checks_truncations: bool,
    /// How often a follower has concluded that its leader has lost committed records.
    losses_reported: usize,
    processes: u64,
    next_record: i64,
    /// The id of the acknowledged record at each stream and offset.
    acked: BTreeMap<(StreamId, i64), i64>,
    transactions: Vec<Transaction>,
}

/// A started transaction. Each has its own producer id.
struct Transaction {
    stream: StreamId,
    producer: i64,
    /// The record ids of the transaction markers written. Any of them may be lost.
    markers: Vec<i64>,
}

impl Cluster {
    fn new(seed: u64) -> Self {
        thalweg_base::scale::mark_test_thread();
        let mut cluster = Self {
            random: Random::with_seed(seed),
            versions: vec![Metadata::default()],
            nodes: NODES.map(Node::new).into(),
            wires: BTreeMap::new(),
            cut: Vec::new(),
            handshakes: BTreeMap::new(),
            trickles: false,
            held: None,
            start_old: false,
            checks_truncations: false,
            losses_reported: 0,
            processes: 0,
            next_record: 1_000_000,
            acked: BTreeMap::new(),
            transactions: Vec::new(),
        };
        for node in NODES {
            let shards = vec![ShardId(0)];
            cluster
                .decide(&Command::RegisterNode { node, shards })
                .expect("it is new");
        }
        (0..3).for_each(|index| cluster.start(index));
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

    /// Starts a new incarnation of a node, which registers and loads the metadata.
    fn start(&mut self, index: usize) {
        let id = self.nodes[index].id;
        let before = self.latest().member(id).map(|member| member.process);
        let keeps_epoch = is_planted("restart keeps the epoch") && before.is_some();
        if !keeps_epoch {
            self.processes += 1;
            self.nodes[index].process = self.processes;
        }
        self.register(index, before);
        let latest = self.versions.len() - 1;
        let node = &mut self.nodes[index];
        let version = if self.start_old { node.known } else { latest };
        node.known = 0;
        node.repairer = Repairer::default();
        node.replicator = Some(Replicator::new(id, ShardId(0)));
        node.apply_metadata(version, &self.versions[version]);
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.link(id, other);
        }
    }

    /// Registers the node's current incarnation, which also unfences it.
    fn register(&mut self, index: usize, ended: Option<u64>) {
        let member = &self.nodes[index];
        let (node, process) = (member.id, member.process);
        let facts = Arc::new(Registration {
            process,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: vec![u64::from(node.0) + 10 * member.wiped],
            troubled: Vec::new(),
            room: None,
            level: thalweg_cluster::MetadataVersion::LATEST.level(),
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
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

    /// Connects two nodes, if both are up and not partitioned.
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
            self.handshakes.insert((end, peer), process);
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

    /// Cuts a node's power without fencing it.
    fn cut_power(&mut self, index: usize) {
        let id = self.nodes[index].id;
        let node = &mut self.nodes[index];
        node.replicator = None;
        node.waiting.clear();
        node.visible.clear();
        node.world.crash();
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.unlink(id, other);
        }
    }

    /// Cuts a node's power and fences it.
    fn crash(&mut self, index: usize) {
        self.cut_power(index);
        self.fence(index);
    }

    /// Replaces the disk of a stopped node with an empty one.
    fn wipe(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.wiped += 1;
        node.world = World::empty();
    }

    fn pass(&mut self) {
        for index in 0..self.nodes.len() {
            let latest = self.versions.len() - 1;
            let node = &mut self.nodes[index];
            if node.replicator.is_none() {
                continue;
            }
            if node.known < latest && !node.drops_metadata && self.random.one_in(3) {
                let next = node.known + 1;
                node.apply_metadata(next, &self.versions[next]);
            }
            if self.random.one_in(2) && !node.is_disk_hung {
                node.world.step();
            }
            node.world.now.ticks = node.world.now.ticks + Span::millis(2);
            self.turn(index);
            self.deliver(index);
        }
    }

    fn turn(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let id = node.id;
        let now = node.world.now;
        let reads = node.repair(&self.versions[node.known]);
        let replicator = node.replicator.as_mut().expect("it is up");
        let mut storage = ShardStorage {
            journal: &mut node.world.journal,
            partitions: &mut node.world.partitions,
        };
        for done in reads {
            replicator.read_ended(done, &mut storage, now);
        }
        let broken = replicator.end_turn(&mut storage, now);
        assert!(broken.is_empty(), "{broken:?}");
        if self.random.one_in(20) {
            replicator.tick(now);
        }
        let (frames, changes) = (replicator.frames(), replicator.take_isr_changes());
        node.world.settle();
        let acked = std::mem::take(&mut node.world.acked);
        for token in acked {
            if let Some((stream, offset, record)) = node.waiting.remove(&token) {
                let before = self.acked.insert((stream, offset), record);
                assert_eq!(before, None, "two records at {offset} of {stream:?}");
            }
        }
        for (to, mut frame) in frames {
            self.plant_shared_watermark(index, &mut frame);
            if let Some(wire) = self.wires.get_mut(&(id, to)) {
                wire.push_back(frame);
            }
        }
        if !self.nodes[index].drops_proposals {
            changes
                .into_iter()
                .for_each(|change| self.propose_isr_change(index, change));
        }
    }

    fn propose_isr_change(&mut self, index: usize, change: IsrChange) {
        let command = match change {
            IsrChange::Expand { set, version, node } => Command::EnterInSync {
                set,
                version,
                node,
                process: self.handshakes[&(self.nodes[index].id, node)],
            },
            IsrChange::Shrink {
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
            IsrChange::Distrust {
                set,
                epoch,
                is_committed,
            } => {
                self.losses_reported += usize::from(is_committed);
                let by = self.nodes[index].id;
                Command::DistrustLeader { set, epoch, by }
            }
            IsrChange::StepDown { set, epoch } => Command::StepDown { set, epoch },
            IsrChange::Transfer { set, version } => Command::TransferLeadership { set, version },
            IsrChange::MoveTopic { .. } => unreachable!("these tests start no moves"),
            IsrChange::Resign { set, epoch, to } => Command::DistrustLeader { set, epoch, by: to },
        };
        if self.decide(&command).is_err() {
            let replicator = self.nodes[index].replicator.as_mut();
            replicator.expect("it is up").on_isr_change_rejected(change);
        }
    }

    /// Delivers some of the frames in flight to a node, encoded and decoded as over a socket.
    fn deliver(&mut self, index: usize) {
        let to = self.nodes[index].id;
        for from in NODES {
            let Some(wire) = self.wires.get_mut(&(from, to)) else {
                continue;
            };
            if self.held == Some(from) {
                continue;
            }
            let max = if self.trickles { 1 } else { wire.len() };
            let count = self.random.below(1 + wire.len().min(max) as u64) as usize;
            for frame in wire.drain(..count).collect::<Vec<_>>() {
                let bytes = frame.encode().concat();
                let mut frame = Frame::decode(&bytes.into()).expect("it was whole");
                self.plant_group_ack(index, from, &mut frame);
                self.plant_late_truncation(index, &frame);
                let at_risk = self.acknowledged_beyond(index, &frame);
                let node = &mut self.nodes[index];
                let mut storage = ShardStorage {
                    journal: &mut node.world.journal,
                    partitions: &mut node.world.partitions,
                };
                let replicator = node.replicator.as_mut().expect("it is up");
                assert!(replicator.on_frame(from, frame, &mut storage, node.world.now));
                for (stream, offset) in at_risk {
                    let is_kept = offset < node.world.end(stream);
                    assert!(is_kept, "{to:?} has truncated {offset} of {stream:?}");
                }
            }
        }
    }

    /// Produces a batch on a node. Returns false if it is not the leader, or the set is under min
    /// ISR.
    fn append(&mut self, index: usize, stream: StreamId) -> bool {
        if !self.can_append(index, stream) {
            return false;
        }
        self.next_record += 1;
        let record = self.next_record;
        let records = vec![record; 1 + self.random.below(4) as usize];
        self.append_batch(index, stream, record, &batch(&records))
    }

    fn can_append(&self, index: usize, stream: StreamId) -> bool {
        let node = &self.nodes[index];
        let set = node.world.partitions.set_of(stream);
        let replicator = node.replicator.as_ref();
        set.is_some_and(|set| replicator.is_some_and(|replicator| replicator.can_commit(set)))
    }

    /// Appends a batch and tracks its acknowledgement. `record` is its timestamp, which serves as
    /// its id.
    fn append_batch(
        &mut self,
        index: usize,
        stream: StreamId,
        record: i64,
        batch: &CheckedBatch,
    ) -> bool {
        let node = &mut self.nodes[index];
        let appended = node.world.append_to(stream, batch);
        if let Ok((appended, token)) = &appended {
            let at = (stream, appended.base_offset.0, record);
            node.waiting.insert(*token, at);
        }
        appended.is_ok()
    }

    /// Returns the offset, leader epoch and record id of each batch in a node's log.
    fn contents(&mut self, index: usize, stream: StreamId) -> Vec<(i64, i32, i64)> {
        let world = &mut self.nodes[index].world;
        let entries = world.entries(stream);
        entries
            .iter()
            .map(|head| (head.first.0, head.term.0, head.time_max))
            .collect()
    }

    fn streams(&self) -> Vec<StreamId> {
        let topics = self.latest().topics();
        let places = topics.flat_map(|topic| topic.partitions());
        places.map(|location| location.stream).collect()
    }

    /// Returns true if every ISR is full, and all nodes have the same metadata and log ends.
    fn has_converged(&mut self) -> bool {
        let version = self.versions.len() - 1;
        let in_sync = self.latest().sets().all(|set| set.has_full_isr());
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

    /// Asserts that no high watermark has moved backward.
    fn check_visible(&mut self) {
        let streams = self.streams();
        for node in self.nodes.iter_mut().filter(|it| it.replicator.is_some()) {
            let partitions = &node.world.partitions;
            for stream in streams.iter().filter(|it| partitions.contains(**it)) {
                let facts = node.world.facts(*stream);
                let now = if facts.log_start == facts.end {
                    0
                } else {
                    facts.high_watermark.0
                };
                // A deletion that was never confirmed may be undone, together with the high
                // watermark that it has raised to the log start offset.
                let shows_records = facts.high_watermark > facts.log_start;
                let shown = if shows_records { now } else { 0 };
                let before = node.visible.insert(*stream, shown).unwrap_or(0);
                assert!(
                    before <= now || now == 0,
                    "{:?} has shown {stream:?} up to {before}, and now to {now}",
                    node.id
                );
            }
        }
    }

    /// Clears all faults, then asserts that the replicas are identical and have every acknowledged
    /// record at its offset.
    fn heal_and_check(&mut self) {
        (self.trickles, self.held, self.start_old) = (false, None, false);
        for node in &mut self.nodes {
            (node.is_disk_hung, node.drops_metadata, node.drops_proposals) = (false, false, false);
        }
        self.heal();
        for index in 0..3 {
            if self.nodes[index].replicator.is_none() {
                self.start(index);
            }
            self.unfence(index);
        }
        self.until("the replicas converge", Self::has_converged);
        self.check();
    }

    fn until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        for _ in 0..20_000 {
            if condition(self) {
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
            // A leader may have advanced its log start offset without the next leader learning of
            // it.
            let nodes = self.nodes.iter();
            let starts = nodes.map(|node| node.world.facts(stream).log_start.0);
            let start = starts.max().expect("there are nodes");
            let [first, others @ ..] = [0, 1, 2].map(|index| {
                let mut all = self.contents(index, stream);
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
