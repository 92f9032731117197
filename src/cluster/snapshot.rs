//! Metadata snapshots, written in parts while changes continue.
//!
//! After kind and format, a part has its number (u32, little-endian), a last-part flag (u8), and
//! JSON. Part 0 starts with the cluster-wide state. Changes may be logged between the parts; all
//! that are newer than the snapshot are replayed on top of it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::encode::{
    BrokerConfigRecord, FORMAT, GroupConfigRecord, KIND_SNAPSHOT, Logged, TopicRecord, Unreadable,
    decode, topic_of, topic_record, write_json,
};
use super::history::History;
use super::members::Membership;
use super::metadata::Metadata;
use super::roster::Roster;
use super::tiers::Tiers;
use super::topic::Topic;
use thalweg_access::AccessChange;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_journal::Index;
use thalweg_log::{LeaderEpoch, Overrides};

/// Maximum topics, and groups, per snapshot part: about 50 KB and 0.3 ms. This keeps a snapshot of
/// 100,000 topics from stalling a core that serves clients.
const TOPICS_PER_PART: usize = 256;

#[derive(Serialize, Deserialize)]
struct PartRecord {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    head: Option<HeadRecord>,
    topics: Vec<TopicRecord>,
    /// The groups that have config overrides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    groups: Vec<GroupConfigRecord>,
    /// Some of the users, ACLs or client quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access: Option<AccessChange>,
}

#[derive(Clone, Serialize, Deserialize)]
struct HeadRecord {
    version: u64,
    cluster_id: String,
    nodes: Vec<(NodeId, Vec<ShardId>)>,
    #[serde(default)]
    leader_epoch: i32,
    /// Leader epochs and their start times. Older releases did not write them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    elections_ms: Vec<(i32, i64)>,
    next_stream: u64,
    next_producer_id: i64,
    retention_clock_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    brokers: Vec<BrokerConfigRecord>,
    /// The founding node. Omitted if there is only one node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    founder: Option<NodeId>,
    /// One record per registered node, and one with all replica sets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    members: Vec<Membership>,
    #[serde(default, skip_serializing_if = "Roster::is_empty")]
    roster: Roster,
    /// `Members::predates_balancer`, unless the registrations imply it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_downgrade: bool,
    /// `Members::lost_journals`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lost_journals: Vec<(ShardId, u64)>,
    /// The next replica set id, stored so that the ids of deleted sets are not reused.
    #[serde(default, skip_serializing_if = "is_zero")]
    next_set: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    epochs_drawn: i32,
    #[serde(default, skip_serializing_if = "is_zero")]
    shard_switches: u32,
    #[serde(default, skip_serializing_if = "History::is_empty")]
    history: History,
    #[serde(default, skip_serializing_if = "Tiers::is_empty")]
    tiers: Tiers,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

/// A snapshot being written.
pub(super) struct Writer {
    /// The log index of part 0.
    pub first: Index,
    /// Bytes of the parts so far.
    pub bytes: u64,
    head: HeadRecord,
    topics: Vec<Arc<Topic>>,
    groups: Vec<(Arc<str>, Arc<Overrides>)>,
    /// The users, ACLs and client quotas, with one change for each part.
    access: Vec<AccessChange>,
    part: u32,
    complete: bool,
}

impl Writer {
    /// Starts a snapshot of `metadata`, whose part 0 will be at the index `first`.
    pub fn new(metadata: &Metadata, first: Index) -> Self {
        let nodes = metadata.nodes();
        let head = HeadRecord {
            version: metadata.version,
            cluster_id: metadata.cluster_id.to_string(),
            nodes: nodes
                .map(|(node, shards)| (node, shards.to_vec()))
                .collect(),
            leader_epoch: metadata.leader_epoch.0,
            elections_ms: (metadata.elections.iter())
                .map(|(epoch, began)| (epoch.0, began.0))
                .collect(),
            next_stream: metadata.next_stream,
            next_producer_id: metadata.next_producer_id,
            retention_clock_ms: metadata.retention_clock.map(|at| at.0),
            brokers: (metadata.broker_configs.iter())
                .map(|(scope, configs)| BrokerConfigRecord::of(*scope, configs))
                .collect(),
            founder: metadata.founder.filter(|_| metadata.nodes.len() > 1),
            members: metadata.members.as_memberships(),
            roster: metadata.roster().clone(),
            may_downgrade: metadata.members.predates_balancer && !metadata.has_older_node(),
            lost_journals: Vec::from_iter(metadata.members.lost_journals.clone()),
            next_set: metadata.next_set,
            shard_switches: metadata.shard_switches,
            history: metadata.history.clone(),
            tiers: metadata.tiers.clone(),
            epochs_drawn: if metadata.highest_epoch == metadata.leader_epoch {
                0
            } else {
                metadata.highest_epoch.0
            },
        };
        Self {
            first,
            bytes: 0,
            head,
            topics: metadata.topics().cloned().collect(),
            groups: (metadata.group_configs.iter())
                .map(|(group, configs)| (group.clone(), configs.clone()))
                .collect(),
            access: metadata.access.to_changes(),
            part: 0,
            complete: false,
        }
    }

    /// Returns true once all parts are written.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Encodes the current part, and returns whether it is the last. Repeatable until `advance`.
    pub fn part(&self) -> (Vec<u8>, bool) {
        let from = self.part as usize * TOPICS_PER_PART;
        let last = from + TOPICS_PER_PART >= self.topics.len().max(self.groups.len())
            && self.part as usize + 1 >= self.access.len();
        let topics = self.topics.iter().skip(from).take(TOPICS_PER_PART);
        let groups = self.groups.iter().skip(from).take(TOPICS_PER_PART);
        let groups = groups.cloned();
        let record = PartRecord {
            head: (self.part == 0).then(|| self.head.clone()),
            topics: topics.map(|topic| topic_record(topic)).collect(),
            groups: groups
                .map(|(group, configs)| GroupConfigRecord { group, configs })
                .collect(),
            access: self.access.get(self.part as usize).cloned(),
        };
        let mut out = vec![KIND_SNAPSHOT, FORMAT];
        out.extend_from_slice(&self.part.to_le_bytes());
        out.push(u8::from(last));
        write_json(&record, &mut out);
        (out, last)
    }

    /// Moves to the next part, after the current one was staged with this size.
    pub fn advance(&mut self, bytes: usize, last: bool) {
        self.bytes += bytes as u64;
        self.part += 1;
        self.complete = last;
    }
}

#[cfg(any(test, feature = "testing"))]
impl Metadata {
    /// Returns the size of the snapshot that a joining node gets.
    pub fn snapshot_bytes(&self) -> u64 {
        to_bytes(self).len() as u64
    }
}

/// Encodes a whole snapshot for a joining node. Each part has a u32 little-endian length prefix.
pub(super) fn to_bytes(metadata: &Metadata) -> Vec<u8> {
    let mut writer = Writer::new(metadata, Index(0));
    let mut out = Vec::new();
    while !writer.is_complete() {
        let (part, last) = writer.part();
        out.extend_from_slice(&(part.len() as u32).to_le_bytes());
        out.extend_from_slice(&part);
        writer.advance(part.len(), last);
    }
    out
}

pub(super) fn from_bytes(mut bytes: &[u8]) -> Result<Metadata, Unreadable> {
    let truncated = "the metadata snapshot is truncated";
    let mut metadata = Metadata::default();
    let mut is_complete = false;
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let length = u32::from_le_bytes(*length) as usize;
        let (part, rest) = rest.split_at_checked(length).ok_or(truncated)?;
        let Logged::Part(part) = decode(part)? else {
            return Err("an entry of the metadata snapshot is not a part");
        };
        part.restore(&mut metadata)?;
        is_complete = part.last;
        bytes = rest;
    }
    is_complete.then_some(metadata).ok_or(truncated)
}

/// A snapshot part whose JSON is not yet parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub number: u32,
    pub last: bool,
    json: &'a [u8],
}

impl<'a> Part<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Unreadable> {
        let truncated = "the snapshot part has no header";
        let (number, rest) = bytes.split_first_chunk().ok_or(truncated)?;
        let (last, json) = rest.split_first().ok_or(truncated)?;
        Ok(Self {
            number: u32::from_le_bytes(*number),
            last: *last != 0,
            json,
        })
    }

    /// Applies this part to the state restored from the preceding parts.
    pub fn restore(&self, metadata: &mut Metadata) -> Result<(), Unreadable> {
        let record: PartRecord =
            serde_json::from_slice(self.json).map_err(|_| "the snapshot is malformed")?;
        match (self.number, record.head) {
            (0, Some(head)) => {
                let nodes = head.nodes.into_iter();
                *metadata = Metadata::default();
                metadata.version = head.version;
                metadata.cluster_id = head.cluster_id.into();
                metadata.nodes = nodes.map(|(node, shards)| (node, shards.into())).collect();
                metadata.founder = head.founder.or(metadata.nodes.keys().next().copied());
                metadata.leader_epoch = LeaderEpoch(head.leader_epoch);
                metadata.highest_epoch = LeaderEpoch(head.epochs_drawn.max(head.leader_epoch));
                metadata.next_set = head.next_set;
                metadata.shard_switches = head.shard_switches;
                metadata.history = head.history;
                metadata.tiers = head.tiers;
                for membership in &head.members {
                    metadata.apply_membership(membership);
                }
                metadata.apply_roster(&head.roster);
                metadata.members.predates_balancer |= head.may_downgrade;
                metadata.members.lost_journals = head.lost_journals.into_iter().collect();
                metadata.elections = (head.elections_ms.into_iter())
                    .map(|(epoch, began)| (LeaderEpoch(epoch), WallMs(began)))
                    .collect();
                metadata.next_stream = head.next_stream;
                metadata.next_producer_id = head.next_producer_id;
                metadata.retention_clock = head.retention_clock_ms.map(WallMs);
                let brokers = head.brokers.into_iter();
                metadata.broker_configs = brokers.map(BrokerConfigRecord::restored).collect();
            }
            (1.., None) => {}
            (0, None) | (1.., Some(_)) => {
                return Err("the snapshot's head is not in its first part");
            }
        }
        for topic in record.topics {
            metadata.restore_topic(Arc::new(topic_of(topic)?));
        }
        for record in &record.groups {
            metadata.set_group_configs(&record.group, &record.configs);
        }
        if let Some(change) = &record.access {
            metadata.access.apply(change);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
