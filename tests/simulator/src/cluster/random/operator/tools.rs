//! The operator's requests. Each waits for its response while the rest of the run goes on.

use kafka_protocol::protocol::Request;

use super::super::super::Reply;
use super::super::super::reassignment::reassignment_of;
use super::super::ledger::{PartitionId, Record, RecordId, batch_of, record_in};
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use super::TOPIC_PREFIX;
use crate::broker::configs::{SET, edit_of};
use crate::broker::{
    LEADER_ONLY_FETCH, create_topic_request, fetch_of, name, produce_of, values_in,
};
use thalweg_base::random::Random;
use thalweg_base::{NodeId, ShardId, Span};
use thalweg_cluster::PartitionLocation;
use thalweg_runtime::sim::SimDisk;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{DeleteTopicsRequest, ElectLeadersRequest, ProduceRequest};

const LOST: &str = "an acknowledged record is lost";

/// How long the operator waits for one response.
const RESPONSE_WAIT: Span = Span::seconds(2);

pub fn broker_ids(nodes: &[usize]) -> Vec<i32> {
    Vec::from_iter(nodes.iter().map(|it| NodeId(*it as u16).broker_id()))
}

/// A node's data directory: the number by which `copies` knows it, and the disk of each shard.
pub struct DataDirectory {
    number: u64,
    disks: Vec<SimDisk>,
}

impl DataDirectory {
    /// Replaces the directory of one shard with that of a backup.
    pub fn with_shard_of(mut self, mut backup: Self, shard: ShardId) -> Self {
        let index = usize::from(shard.0);
        self.disks[index] = backup.disks.swap_remove(index);
        self
    }
}

impl Sim {
    /// Copies a node's data directory, as a kill would leave it now.
    pub fn copy_directory(&mut self, node: usize) -> DataDirectory {
        let mut disks = Vec::from_iter(self.cluster.net.world(node).disks().map(|it| it.clone()));
        disks.iter_mut().for_each(SimDisk::kill);
        let number = self.cluster.wiped[node];
        DataDirectory { number, disks }
    }

    /// Gives this data directory to a node that is down.
    pub fn mount(&mut self, node: usize, directory: DataDirectory) {
        self.cluster.wiped[node] = directory.number;
        let world = self.cluster.net.world(node);
        world.set_shards(directory.disks.len() as u16);
        (world.disks().zip(directory.disks)).for_each(|(disk, mounted)| *disk = mounted);
    }

    /// Returns the nodes that have replicas, in random order.
    pub fn shuffled_brokers(&self, random: &mut Random) -> Vec<usize> {
        let mut all = Vec::from_iter(self.scenario.controllers..self.cluster.nodes);
        for last in (1..all.len()).rev() {
            all.swap(last, random.below(last as u64 + 1) as usize);
        }
        all
    }

    /// Returns true if the other nodes have a controller without this one.
    pub fn can_spare(&mut self, node: usize) -> bool {
        let voters = self.cluster.voters(node);
        voters.len() >= 3 || !voters.contains(&(node as u16))
    }

    /// Returns the brokers in random order, the first of which can be spared. Returns `None` if
    /// there are only two voters, which an operator can choose and which tolerate no failure.
    pub fn brokers_with_victim(&mut self, random: &mut Random) -> Option<Vec<usize>> {
        let mut all = self.shuffled_brokers(random);
        all.sort_by_key(|node| !self.can_spare(*node));
        self.can_spare(all[0]).then_some(all)
    }

    pub fn leader(&self, id: PartitionId) -> Option<usize> {
        let (node, _) = self.metadata.leader_of(self.place(id)?)?;
        Some(node.0.into())
    }

    pub fn is_live(&self, node: usize) -> bool {
        self.metadata.is_live(NodeId(node as u16))
    }

    /// Adds a record to the ledger, and returns it with a request that writes it.
    pub fn new_record(&mut self, id: PartitionId, bytes: usize) -> (RecordId, ProduceRequest) {
        let record = self.ledger.records.len();
        self.ledger.records.push(Record::new(id, self.now()));
        let batch = batch_of(BatchBuilder::new(), &[(record, bytes)]);
        let request = produce_of(&self.ledger.partitions[&id].topic, id.index, -1, batch);
        (record, request.with_timeout_ms(1_000))
    }

    /// Notes that a command has announced the loss of a partition's records from `offset` on.
    pub fn announce_loss(&mut self, id: PartitionId, offset: i64) {
        let partition = self.ledger.partitions.get_mut(&id).expect("it is known");
        partition.records.split_off(&offset);
    }

    /// Returns the partitions in the ledger of which no other node has a replica.
    pub fn only_on(&self, node: usize) -> Vec<PartitionId> {
        let is_only = |place: PartitionLocation| {
            let holds = |it: usize| self.metadata.holds(NodeId(it as u16), place);
            (0..self.cluster.nodes).all(|it| holds(it) == (it == node))
        };
        let all = self.ledger.partitions.keys().copied();
        Vec::from_iter(all.filter(|id| self.place(*id).is_some_and(is_only)))
    }
}

impl Run {
    /// Sends a request as the super user, and returns the response if it arrives in time.
    pub fn call<R: Request>(
        &mut self,
        node: usize,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let sent = self.sim.cluster.send_request(node, request, version)?;
        let end = self.sim.now() + RESPONSE_WAIT;
        let response = loop {
            self.step();
            match self.sim.cluster.reply::<R>(sent) {
                Reply::Received(response) => break Some(response),
                Reply::Pending if self.sim.now() < end => {}
                Reply::Pending | Reply::Lost => break None,
            }
        };
        self.sim.cluster.disconnect(sent.end);
        response
    }

    /// Sends a request to any broker that is not fenced.
    pub fn call_any<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        let sim = &mut self.sim;
        let mut brokers = Vec::from_iter(sim.scenario.controllers..sim.cluster.nodes);
        // A standalone node does not register.
        let is_alone = sim.cluster.nodes == 1;
        brokers.retain(|node| (is_alone || sim.is_live(*node)) && sim.cluster.serves(*node));
        let node = (!brokers.is_empty()).then(|| pick(&mut sim.random, &brokers))?;
        self.call(node, request, version)
    }

    /// Creates a topic with one partition for each list of nodes.
    pub fn create_on(
        &mut self,
        suffix: &str,
        lists: &[&[usize]],
        configs: &[(&str, &str)],
    ) -> Option<Vec<PartitionId>> {
        let topic = format!("{TOPIC_PREFIX}{suffix}");
        let mut request = create_topic_request(&topic, -1, configs);
        for (index, nodes) in (0..).zip(lists) {
            let assignment = CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(broker_ids(nodes).into_iter().map(Into::into).collect());
            request.topics[0].assignments.push(assignment);
        }
        self.until("the operator cannot create a topic", |run| {
            run.call_any(&request, 7);
            run.sim.metadata.topic(&topic).is_some()
        })?;
        let topic = self.sim.metadata.topic(&topic)?.id;
        Some(Vec::from_iter(
            (0..lists.len() as i32).map(|index| PartitionId { topic, index }),
        ))
    }

    pub fn delete_topic_of(&mut self, id: PartitionId) -> Option<()> {
        let partitions = self.sim.ledger.partitions.iter_mut();
        (partitions.filter(|it| it.0.topic == id.topic)).for_each(|it| it.1.may_be_deleted = true);
        let topic = name(&self.sim.ledger.partitions[&id].topic);
        let request = DeleteTopicsRequest::default().with_topic_names(vec![topic]);
        self.until("the operator cannot delete a topic", |run| {
            run.call_any(&request, 5);
            run.sim.place(id).is_none()
        })
    }

    pub fn set_config(&mut self, kind: i8, resource: &str, key: &str, value: &str) -> Option<()> {
        let request = edit_of(kind, resource, &[(key, SET, Some(value))]);
        self.until("the operator cannot change a config", |run| {
            let response = run.call_any(&request, 1);
            response.is_some_and(|it| it.responses[0].error_code == 0)
        })
    }

    /// Starts to move partitions of one topic to these nodes.
    pub fn reassign(&mut self, ids: &[PartitionId], nodes: &[usize]) -> Option<()> {
        let topic = self.sim.ledger.partitions[&ids[0]].topic.clone();
        let indexes = Vec::from_iter(ids.iter().map(|id| id.index));
        self.reassign_partitions(&topic, &indexes, nodes)
    }

    pub fn reassign_partitions(
        &mut self,
        topic: &str,
        indexes: &[i32],
        nodes: &[usize],
    ) -> Option<()> {
        let brokers = broker_ids(nodes);
        let lists = Vec::from_iter(indexes.iter().map(|index| (*index, &brokers[..])));
        let request = reassignment_of(topic, &lists);
        self.until("the operator cannot reassign partitions", |run| {
            run.call_any(&request, 1).is_some_and(|response| {
                let mut results = response.responses.iter().flat_map(|it| &it.partitions);
                response.error_code == 0 && results.all(|it| it.error_code == 0)
            })
        })
    }

    /// Runs unclean elections until every partition that `is_wanted` has a leader.
    pub fn elect_unclean(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<()> {
        self.until("an unclean election finds no leader", |run| {
            let known = &run.sim.metadata;
            let offline = known
                .topics()
                .filter(|it| is_wanted(&it.name))
                .map(|topic| {
                    let places = topic
                        .partitions()
                        .filter(|it| known.leader_of(*it).is_none());
                    TopicPartitions::default()
                        .with_topic(name(&topic.name))
                        .with_partitions(places.map(|it| it.partition as i32).collect())
                });
            let offline = Vec::from_iter(offline.filter(|it| !it.partitions.is_empty()));
            let is_done = offline.is_empty();
            let request = ElectLeadersRequest::default().with_election_type(1);
            if !is_done {
                run.call_any(&request.with_topic_partitions(Some(offline)), 2);
            }
            is_done
        })
    }

    /// Sends one record to a partition's leader. Returns it if it is acknowledged.
    pub fn try_write(&mut self, id: PartitionId, bytes: usize) -> Option<RecordId> {
        let node = self.sim.leader(id)?;
        let (record, request) = self.sim.new_record(id, bytes);
        let response = self.call(node, &request, 9)?;
        let result = &response.responses[0].partition_responses[0];
        (result.error_code == 0).then(|| {
            self.sim.observe(id, result.base_offset, record);
            record
        })
    }

    /// Writes `count` records of this size.
    pub fn write(&mut self, id: PartitionId, count: u64, bytes: usize) -> Option<()> {
        (0..count).try_for_each(|_| {
            let check = "the operator cannot write to a partition";
            self.until(check, |run| run.try_write(id, bytes).is_some())
        })
    }

    /// Reads a partition of the operator, and checks that it has every acknowledged record.
    pub fn read_back(&mut self, id: PartitionId) -> Option<()> {
        let partition = &self.sim.ledger.partitions[&id];
        let (topic, mut missing) = (partition.topic.clone(), partition.records.clone());
        let mut position = 0;
        self.until("the operator cannot read a partition", |run| {
            let request = fetch_of(&[(&topic, id.index, position)], 0, 0);
            let leader = run.sim.leader(id);
            let Some(response) =
                leader.and_then(|node| run.call(node, &request, LEADER_ONLY_FETCH))
            else {
                return false;
            };
            let data = &response.responses[0].partitions[0];
            for value in values_in(data.records.as_ref()) {
                if missing.get(&position).copied() == record_in(&value) {
                    missing.remove(&position);
                }
                position += 1;
            }
            let is_corrupt = data.error_code == ErrorCode::CorruptMessage.code();
            is_corrupt || data.error_code == 0 && data.high_watermark == position
        })?;
        if let Some((offset, record)) = missing.first_key_value() {
            let (name, count) = (self.sim.ledger.name(id), missing.len());
            let detail = format!("{count} of {name}, from record {record} at {offset}");
            self.sim.violate(LOST, detail);
        }
        Some(())
    }

    /// Steps until the condition holds, but for at most `span`. Returns true if it holds.
    pub fn wait_for(&mut self, span: Span, mut condition: impl FnMut(&mut Sim) -> bool) -> bool {
        let end = self.sim.now() + span;
        while self.sim.now() < end && !condition(&mut self.sim) {
            self.step();
        }
        condition(&mut self.sim)
    }

    pub fn until_fenced(&mut self, node: usize) -> Option<()> {
        self.until("a node is not fenced", |run| !run.sim.is_live(node))
    }

    /// Waits until the metadata lists the process that has just been started on a node.
    pub fn until_registered(&mut self, node: usize) -> Option<()> {
        self.until_registered_as(node, self.sim.cluster.processes)
    }

    pub fn until_registered_as(&mut self, node: usize, process: u64) -> Option<()> {
        self.until("a node does not register", |run| {
            let member = run.sim.metadata.member(NodeId(node as u16));
            member.is_some_and(|it| it.process == process) && run.sim.is_live(node)
        })
    }
}
