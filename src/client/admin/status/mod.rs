//! A cluster's status: live and missing nodes, the controller, under-replicated partitions, and
//! which nodes are safe to stop.

mod conditions;
mod controller;
mod copies;
mod demoted;
mod disk_retention;
mod disks;
mod faults;
mod health;
mod holds;
mod moves;
mod progress;
mod query;
mod racks;
mod remedies;
mod replacement;
mod report;
mod stopping;
mod unhealthy;
mod unknowns;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::json;

use thalweg_base::NodeId;
use thalweg_base::condition::Condition;
use thalweg_base::roles::Role;
use thalweg_base::table::Table;
use thalweg_wire::awaited::{AWAITED_TAG, Awaited};
use thalweg_wire::codes::{
    BROKER_ONLY, CONDITION, CONTROLLER_ONLY, CORDONED, METADATA_STALLED, WITH_CONTROLLERS,
};
use thalweg_wire::codes::{DISK_IN_TROUBLE, EMPTY, SHARDS_NEEDED, VOTE_REMOVED, WITHOUT_VOTE};
use thalweg_wire::disk_use::{DiskUse, Fault, FollowerLags};
use thalweg_wire::messages::describe_cluster_response::DescribeClusterBroker;
use thalweg_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use thalweg_wire::messages::describe_quorum_response::PartitionData as Quorum;
use thalweg_wire::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use thalweg_wire::messages::{
    DescribeQuorumRequest, ListPartitionReassignmentsResponse, TopicName,
};

use super::assignments::{self, Assignment};
use super::name_of;
use crate::{Client, Failure, NodeNumbers, text};
use moves::Moves;
use racks::Racks;
use unhealthy::UnhealthyPartitions;

pub use report::report;
pub use unhealthy::Partitions;

/// Returns `min.insync.replicas` of each topic.
fn minimums(
    client: &mut Client,
    topics: &[MetadataResponseTopic],
) -> Result<BTreeMap<String, usize>, Failure> {
    let names = topics.iter().filter_map(name_of);
    let results = client.topic_configs(names, &["min.insync.replicas"])?;
    for result in &results {
        // Without the minimum, a node could wrongly be reported as safe to stop.
        (client.connector).check_allowed(result.error_code, &result.resource_name)?;
    }
    let minimums = results.iter().filter_map(|result| {
        let value = result.configs.first()?.value.as_ref()?;
        Some((result.resource_name.to_string(), value.parse().ok()?))
    });
    Ok(minimums.collect())
}

/// Returns the previous replica count of each partition that is gaining replicas, by topic. That
/// count caps the min ISR until the reassignment completes.
fn growing(listed: &ListPartitionReassignmentsResponse) -> BTreeMap<String, BTreeMap<i32, usize>> {
    let topics = listed.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|one| {
            let before = one.replicas.len().saturating_sub(one.adding_replicas.len());
            (one.partition_index, before.max(1))
        });
        (topic.name.to_string(), partitions.collect())
    });
    topics.collect()
}

/// Returns the metadata quorum's leader and each node's last contact, from DescribeQuorum. Returns
/// `None` on error, as with a ZooKeeper-based broker or an unreachable controller.
pub fn quorum(client: &mut Client) -> Option<Quorum> {
    let topic = TopicData::default()
        .with_topic_name(TopicName(text("__cluster_metadata")))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let (_, mut reply) = client.call(&request).ok()?;
    let quorum = reply.topics.pop()?.partitions.pop()?;
    (reply.error_code == 0 && quorum.error_code == 0).then_some(quorum)
}

fn role_of(broker: &DescribeClusterBroker) -> Role {
    let has_tag = |tag| broker.unknown_tagged_fields.contains_key(&tag);
    match (has_tag(CONTROLLER_ONLY), has_tag(BROKER_ONLY)) {
        (true, _) => Role::Controller,
        (_, true) => Role::Broker,
        _ => Role::Combined,
    }
}

/// The state and replica counts of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Node {
    id: i32,
    address: String,
    rack: Option<String>,
    role: Role,
    is_up: bool,
    /// Whether the node is unfenced but did not respond to this command at `address`.
    is_unreachable: bool,
    /// Whether the node's disk is full, failed or hung, so that its leaderships were moved away.
    is_storage_offline: bool,
    /// Whether the cause is known to be a full disk.
    is_disk_full: bool,
    /// What else makes reads or writes fail on the node, if it has answered.
    faults: Vec<Fault>,
    /// What fills the node's disks, if it has answered.
    disk_use: Option<DiskUse>,
    /// The node's mark for retention by the size of the disk, if it has one and has answered.
    disk_retention: Option<disk_retention::DiskRetention>,
    /// Whether the node is an observer of the metadata quorum, not a voter.
    is_observer: bool,
    /// Whether an operator has removed the node's vote, so that it is not promoted.
    is_vote_removed: bool,
    /// Whether `cluster remove-node` has made the node give up its replicas.
    is_cordoned: bool,
    /// Whether the node has a new data directory and is waiting to be admitted.
    is_empty: bool,
    /// The shard count that the node needs to host its replicas, if it has too few.
    shards_needed: Option<i16>,
    /// When the node went missing, in milliseconds since the Unix epoch, if known.
    missing_since: Option<i64>,
    /// The number of copies that the node has set aside, if it has answered.
    copies: Option<usize>,
    /// What holds back cleanup on the node, if it has answered.
    holds: Option<holds::Holds>,
    /// What happens to the replicas of a node that is down or has offline storage, if known.
    replacement: Option<replacement::Replacement>,
    condition: Condition,
    leads: usize,
    /// How many of those partitions have another replica in sync that is not demoted.
    transferable: usize,
    replicas: usize,
    in_sync: usize,
    /// The number of partitions that would be under min ISR or offline without this node, apart
    /// from those in which one of the `substitutes` would take its place.
    needed_by: usize,
    /// The demoted nodes that would have to join an ISR if this node stopped.
    substitutes: BTreeSet<i32>,
    kept_out: demoted::KeptOut,
    /// How far the followers of its partitions are behind, if it has answered.
    follower_lags: Option<FollowerLags>,
}

impl Node {
    fn to_json(&self, status: &Status) -> serde_json::Value {
        json!({
            "id": self.id,
            "address": self.address,
            "rack": self.rack,
            "roles": self.role.name(),
            "is_there": self.is_up,
            "has_disk_trouble": self.is_storage_offline,
            "is_disk_full": self.is_disk_full,
            "has_store_fault": self.has_store_fault(),
            "faults": self.faults,
            "disk_use": self.disk_use,
            "disk_retention": self.disk_retention,
            "has_vote": !self.is_observer,
            "is_empty": self.is_empty,
            "is_cordoned": self.is_cordoned,
            "is_stopped": self.condition.is_stopped,
            "slow_cause": self.condition.slow,
            "demoted_by": self.condition.demoted_by,
            "shards_needed": self.shards_needed,
            "missing_since_ms": self.missing_since,
            "leads": self.leads,
            "replicas": self.replicas,
            "in_sync": self.in_sync,
            "kept_out_of_isr": self.kept_out.partitions,
            "demoted_lag_ms": status.demoted_lag(self).map(|it| it.ms),
            "needed_by": self.needed_by,
            "waits_for_demoted": status.lagging_substitute(self).is_some(),
            "set_aside_copies": self.copies,
            "cleanup_holds": self.holds,
            "replacement": self.replacement,
        })
    }

    fn state(&self) -> String {
        let since = self.missing_since.map(Timestamp::from_millisecond);
        let down = if self.condition.is_stopped {
            "stopped"
        } else {
            "missing"
        };
        let state = match (self.is_up, since) {
            _ if self.is_disk_full => "up, its disk is full".to_owned(),
            _ if self.is_empty => "back with an empty disk".to_owned(),
            (true, _) if self.is_storage_offline => "up, its storage is offline".to_owned(),
            (true, _) if self.is_cordoned => "up, cordoned".to_owned(),
            (true, _) if self.role == Role::Broker => "up".to_owned(),
            (true, _) if self.is_observer && self.is_vote_removed => "up, vote removed".to_owned(),
            (true, _) if self.is_observer => "up, without a vote".to_owned(),
            (true, _) => "up".to_owned(),
            // Second precision is enough to find the event in a log.
            (false, Some(Ok(since))) => format!("{down} since {since:.0}"),
            (false, _) => down.to_owned(),
        };
        (self.condition_text()).map_or(state.clone(), |it| format!("{state}, {it}"))
    }
}

#[derive(Debug, Default)]
pub struct Status {
    cluster_id: String,
    numbers: NodeNumbers,
    /// The nodes by broker id. All ids in this struct are broker ids.
    nodes: BTreeMap<i32, Node>,
    metadata_leader: Option<i32>,
    /// The voters of the metadata quorum; empty if unknown.
    voters: Vec<i32>,
    /// Whether the queried broker knows of no active controller.
    has_no_controller: bool,
    /// Whether metadata changes have long waited for their commit.
    is_stalled: bool,
    /// Whether the queried broker offers DescribeQuorum, but has not answered it.
    is_quorum_unknown: bool,
    /// Whether the ACLs may hide topics from the user, whose partitions are then not counted.
    has_hidden_topics: bool,
    /// The broker that was queried.
    reported_by: i32,
    partitions: usize,
    /// The number of under-replicated partitions.
    under_replicated: usize,
    /// How many of those lack only the new replicas of a move; see `Moves::is_copying`.
    copying: usize,
    /// How many of those lack only replicas that a demotion keeps out of the ISR.
    with_demoted: usize,
    /// The number of partitions that are under min ISR or have no leader.
    under_min_isr: usize,
    /// The names of the unhealthy and the unreplicated partitions.
    named: UnhealthyPartitions,
    moves: Moves,
}

impl Status {
    /// Queries one broker for its view of the cluster.
    pub fn gather(client: &mut Client) -> Result<Self, Failure> {
        let cluster = client.describe_cluster(&[WITH_CONTROLLERS])?;
        let mut listed = assignments::list(client)?;
        let reply = client.metadata_of_nodes()?;
        let minimums = minimums(client, &reply.topics)?;
        let growing = growing(&listed);
        let partitions = reply.topics.iter().flat_map(|topic| {
            let name = name_of(topic).unwrap_or_default();
            let minimum = minimums.get(name).copied().unwrap_or(1);
            let before = growing.get(name);
            topic.partitions.iter().map(move |one| {
                let before = before.and_then(|before| before.get(&one.partition_index));
                (name, before.map_or(minimum, |it| minimum.min(*it)), one)
            })
        });
        let partitions: Vec<_> = partitions.collect();
        let each = partitions.iter().map(|(_, minimum, one)| (*minimum, *one));
        let mut status = Self::of(&cluster.brokers, each);
        status.cluster_id = cluster.cluster_id.to_string();
        status.numbers = client.node_numbers();
        status.named.numbers = status.numbers;
        if status.under_replicated > 0 {
            // A move that began after the first listing would look like a failed replica.
            listed.topics.extend(assignments::list(client)?.topics);
        }
        if !listed.topics.is_empty() {
            let is_up = |id| status.nodes.get(&id).is_some_and(|node| node.is_up);
            status.moves = Moves::of(Assignment::all(&listed, &reply), status.numbers, is_up);
        }
        let racks = Racks::of(&cluster.brokers);
        for (name, minimum, partition) in partitions {
            status.classify(name, minimum, partition);
            if racks.could_spread(&partition.replica_nodes) {
                status.named.add_sharing_a_rack(name, partition);
            }
        }
        if let Some(tag) = cluster.unknown_tagged_fields.get(&AWAITED_TAG) {
            status.add_unregistered(&Awaited::decode(tag).unwrap_or_default());
        }
        status.is_stalled = (cluster.unknown_tagged_fields).contains_key(&METADATA_STALLED);
        status.reported_by = cluster.controller_id.0;
        status.has_hidden_topics = client.may_miss_topics()?;
        match quorum(client) {
            Some(quorum) => status.apply_quorum(&quorum),
            // A broker with ZooKeeper has no quorum.
            None => {
                status.is_quorum_unknown = client.version_for::<DescribeQuorumRequest>().is_ok()
            }
        }
        status.query_replacements(client);
        status.find_full_disks(client.connector());
        Ok(status)
    }

    fn of<'a>(
        brokers: &[DescribeClusterBroker],
        partitions: impl Iterator<Item = (usize, &'a MetadataResponsePartition)>,
    ) -> Self {
        let mut status = Self::default();
        for broker in brokers {
            let tags = &broker.unknown_tagged_fields;
            let needed = tags.get(&SHARDS_NEEDED).and_then(|it| it.first_chunk());
            let condition = (tags.get(&CONDITION)).and_then(|it| serde_json::from_slice(it).ok());
            let node = Node {
                id: broker.broker_id.0,
                condition: condition.unwrap_or_default(),
                address: format!("{}:{}", broker.host, broker.port),
                rack: broker.rack.as_ref().map(ToString::to_string),
                role: role_of(broker),
                is_up: !broker.is_fenced,
                is_storage_offline: tags.contains_key(&DISK_IN_TROUBLE),
                is_disk_full: tags.contains_key(&thalweg_wire::codes::DISK_FULL),
                is_observer: tags.contains_key(&WITHOUT_VOTE),
                is_vote_removed: tags.contains_key(&VOTE_REMOVED),
                is_cordoned: tags.contains_key(&CORDONED),
                is_empty: tags.contains_key(&EMPTY),
                shards_needed: needed.copied().map(i16::from_be_bytes),
                ..Node::default()
            };
            status.nodes.insert(node.id, node);
        }
        partitions.for_each(|(minimum, partition)| status.count(minimum, partition));
        status
    }

    /// Adds a partition to the counts of the cluster and of its nodes.
    fn count(&mut self, minimum: usize, partition: &MetadataResponsePartition) {
        let (all, in_sync) = (partition.replica_nodes.len(), partition.isr_nodes.len());
        // As in Kafka, the effective min ISR is capped at the replica count.
        let (minimum, leader) = (minimum.min(all), partition.leader_id);
        self.partitions += 1;
        self.under_replicated += usize::from(in_sync < all);
        let awaited = self.awaited_by(minimum, partition);
        self.under_min_isr += usize::from(in_sync < minimum || leader.0 < 0 || !awaited.is_empty());
        let has_successor = partition.isr_nodes.iter().any(|id| {
            let node = self.nodes.get(&id.0).filter(|_| *id != leader);
            node.is_some_and(|it| it.is_up && it.condition.demoted_by.is_none())
        });
        // Without a leader, the last one has just failed, and another is about to be elected.
        let needs_whole_isr = leader.0 < 0 || in_sync <= minimum;
        let kept_out = self.kept_out_of(minimum, partition);
        for id in &partition.replica_nodes {
            let Some(node) = self.nodes.get_mut(&id.0) else {
                continue;
            };
            let is_in_sync = partition.isr_nodes.contains(id);
            node.replicas += 1;
            node.in_sync += usize::from(is_in_sync);
            node.leads += usize::from(leader == *id);
            node.transferable += usize::from(leader == *id && has_successor);
            node.kept_out.partitions += usize::from(kept_out.contains(&id.0));
            node.kept_out.awaited += usize::from(awaited.contains(&id.0));
            if kept_out.contains(&id.0) || awaited.contains(&id.0) {
                node.kept_out.leaders.insert(leader.0);
            }
            node.needed_by += usize::from(is_in_sync && needs_whole_isr && kept_out.is_empty());
            if is_in_sync && in_sync <= demoted::others_needed(minimum) {
                node.substitutes.extend(&kept_out);
            }
        }
    }

    fn classify(&mut self, topic: &str, minimum: usize, partition: &MetadataResponsePartition) {
        let all = partition.replica_nodes.len();
        let kept_out = self.kept_out_of(minimum.min(all), partition).len();
        if self.moves.is_copying(topic, partition) {
            self.copying += 1;
        } else if kept_out > 0 && partition.isr_nodes.len() + kept_out == all {
            self.with_demoted += 1;
        } else {
            self.named.add(topic, minimum, partition);
        }
    }

    /// Counts the partitions that lack a replica for another reason than a move or a demotion.
    fn degraded(&self) -> usize {
        self.under_replicated - self.copying - self.with_demoted
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "cluster_id": self.cluster_id,
            "metadata_leader": self.metadata_leader,
            "nodes": self.nodes.values().map(|it| it.to_json(self)).collect::<Vec<_>>(),
            "partitions": self.partitions,
            "lack_replicas": self.under_replicated,
            "below_minimum": self.under_min_isr,
            "partitions_by_trouble": self.named.to_json(),
            "moves": self.moves.to_json(),
            "has_lost_majority": self.has_lost_majority(),
            "has_hidden_topics": self.has_hidden_topics,
            "may_stop": self.may_stop(),
            "is_replication_healthy": self.is_replication_healthy(),
            "is_healthy_apart_from_slow_nodes": self.is_healthy_apart_from_slow_nodes(),
            "problems": self.problems(),
        })
    }

    /// Adds configured nodes that have never registered, as missing.
    fn add_unregistered(&mut self, never_seen: &[Awaited]) {
        for one in never_seen {
            let node = Node {
                id: NodeId(one.node).broker_id(),
                address: one.address.clone(),
                missing_since: Some(one.since_ms),
                ..Node::default()
            };
            self.nodes.entry(node.id).or_insert(node);
        }
    }
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut columns = vec![
            "node",
            "address",
            "state",
            "leads",
            "replicas",
            "in sync",
            "broker id",
        ];
        let has_racks = self.nodes.values().any(|node| node.rack.is_some());
        let has_roles = self.nodes.values().any(|node| node.role != Role::Combined);
        columns.extend(has_racks.then_some("rack"));
        columns.extend(has_roles.then_some("roles"));
        let mut table = Table::new(&columns);
        for node in self.nodes.values() {
            let counts = [node.leads, node.replicas, node.in_sync].map(|count| count.to_string());
            let number = self.numbers.of(node.id).to_string();
            let mut cells = vec![number, node.address.clone(), node.state()];
            cells.extend(counts);
            cells.push(node.id.to_string());
            cells.extend(has_racks.then(|| node.rack.as_deref().unwrap_or("-").to_owned()));
            cells.extend(has_roles.then(|| node.role.name().to_owned()));
            table.row(cells);
        }
        writeln!(f, "{table}")?;
        self.write_disk_use(f)?;
        self.write_disk_retention(f)?;
        self.write_quorum(f)?;
        let (partitions, lacking, below) = (self.partitions, self.degraded(), self.under_min_isr);
        match (lacking, below) {
            (0, 0) if self.has_hidden_topics => {}
            (0, 0) if partitions == 0 => writeln!(f, "There are no partitions yet.")?,
            (0, 0) if self.with_demoted > 0 => writeln!(
                f,
                "All {partitions} partitions can be written with acks=all."
            )?,
            (0, 0) if self.copying > 0 => writeln!(
                f,
                "Of {partitions} partitions {} are being copied. All other replicas are in sync.",
                self.copying
            )?,
            (0, 0) => writeln!(f, "All replicas of {partitions} partitions are in sync.")?,
            _ => writeln!(
                f,
                "Of {partitions} partitions {lacking} lack a replica, and {below} cannot be \
                 written with acks=all."
            )?,
        }
        if self.nodes.len() > 1 {
            write!(f, "{}{}", self.named, self.moves)?;
        }
        for finding in self.unknown_findings().chain(self.condition_findings()) {
            writeln!(f, "{finding}")?;
        }
        self.write_faults(f)?;
        self.write_replacements(f)?;
        self.write_copies(f)?;
        self.write_holds(f)?;
        self.write_remedies(f)?;
        write!(f, "{}", self.stop_sentence())
    }
}

#[cfg(test)]
mod tests;
