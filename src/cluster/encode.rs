//! Serialization of metadata changes.
//!
//! An entry in the metadata stream has a kind u8 (1: change, 2: snapshot part) and a format u8.
//! A change follows as JSON; for parts see `snapshot`. JSON stays readable for `inspect` and for an
//! operator who must repair it. Partitions are stored as ranges, so 100,000 fit in one line.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::{Change, ChangeKind, TopicChange};
use super::command::BrokerScope;
use super::members::Membership;
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use super::roster::RosterChange;
use super::snapshot::Part;
use super::tiers::{LoadedPartitions, TierCommand};
use super::topic::{Run, Topic};
use thalweg_access::AccessChange;
use thalweg_base::limits::PARTITIONS_PER_TOPIC_MAX;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::{LeaderEpoch, Overrides, TopicConfig};

const KIND_CHANGE: u8 = 1;
pub(super) const KIND_SNAPSHOT: u8 = 2;
/// The format that is written. The formats from 1 to this one have the same encoding: each was
/// added so that older releases refuse entries with fields that they would ignore.
pub(super) const FORMAT: u8 = 3;

/// A metadata log entry, decoded as far as possible without the preceding state.
pub(super) enum Logged<'a> {
    Change(ChangeRecord),
    Part(Part<'a>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ChangeRecord {
    pub version: u64,
    change: KindRecord,
    /// The term of a `ControllerEpoch`. Earlier releases ignore it, and read `QuorumMoved`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    term: Option<u64>,
    /// A `TierCommand::NoteLoaded`, which is stored beside a repeated `TierCommand::SetIdentity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loaded: Option<LoadedPartitions>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KindRecord {
    ClusterNamed {
        cluster_id: String,
    },
    NodeRegistered {
        node: NodeId,
        shards: Vec<ShardId>,
    },
    LeadersElected {
        epoch: i32,
    },
    TopicCreated {
        topic: TopicRecord,
    },
    TopicGrown {
        topic: TopicRecord,
        from: u32,
    },
    TopicConfigured {
        topic: TopicRecord,
    },
    TopicReplicated {
        topic: TopicRecord,
    },
    TopicMoved {
        topic: TopicRecord,
        sets: Vec<ReplicaSet>,
    },
    TopicDeleted {
        id: String,
    },
    BrokerConfig(BrokerConfigRecord),
    GroupConfig(GroupConfigRecord),
    ProducerIds {
        first: i64,
        count: u32,
    },
    RetentionClock {
        at_ms: i64,
    },
    Membership(Arc<Membership>),
    Roster(Arc<RosterChange>),
    QuorumMoved,
    Access(Arc<AccessChange>),
    Tier(TierCommand),
    DiskCutoff(NodeId, Option<WallMs>),
}

#[derive(Serialize, Deserialize)]
pub(super) struct TopicRecord {
    name: String,
    id: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: Overrides,
    runs: Vec<Run>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ended_pause: Option<WallMs>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BrokerConfigRecord {
    /// The node that the configs apply to, or `None` for the cluster-wide default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,
    configs: Overrides,
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupConfigRecord {
    pub group: Arc<str>,
    pub configs: Arc<Overrides>,
}

/// The reason why an entry cannot be decoded.
pub(super) type Unreadable = &'static str;

/// The error for an intact entry that only a newer release understands.
pub(super) const NEWER: Unreadable =
    "a newer version of Thalweg has written it, and this one does not know what it means";

/// The fields that a change record has in every release.
#[derive(Deserialize)]
struct AnyRecord {
    #[serde(rename = "version")]
    _version: u64,
    #[serde(rename = "change")]
    _change: serde_json::Value,
}

fn why_unreadable(json: &[u8]) -> Unreadable {
    match serde_json::from_slice::<AnyRecord>(json) {
        Ok(_) => NEWER,
        Err(_) => "the change is malformed",
    }
}

pub(super) fn encode_change(change: &Change) -> Vec<u8> {
    let record = ChangeRecord {
        version: change.version,
        change: kind_record(&change.kind),
        term: match change.kind {
            ChangeKind::ControllerEpoch { term } => Some(term),
            _ => None,
        },
        loaded: match &change.kind {
            ChangeKind::Tier(TierCommand::NoteLoaded(loaded)) => Some(loaded.clone()),
            _ => None,
        },
    };
    let mut out = vec![KIND_CHANGE, FORMAT];
    write_json(&record, &mut out);
    out
}

pub(super) fn decode(payload: &[u8]) -> Result<Logged<'_>, Unreadable> {
    let Some((&[kind, format], rest)) = payload.split_first_chunk() else {
        return Err("the entry is shorter than its header");
    };
    match (kind, format) {
        (KIND_CHANGE, 1..=FORMAT) => {
            let record = serde_json::from_slice(rest).map_err(|_| why_unreadable(rest))?;
            Ok(Logged::Change(record))
        }
        (KIND_SNAPSHOT, 1..=FORMAT) => Part::decode(rest).map(Logged::Part),
        _ => Err(NEWER),
    }
}

/// Converts a stored record to a change, given the preceding state.
pub(super) fn change_of(record: ChangeRecord, before: &Metadata) -> Result<Change, Unreadable> {
    let kind = match record.change {
        KindRecord::ClusterNamed { cluster_id } => ChangeKind::ClusterNamed {
            cluster_id: cluster_id.into(),
        },
        KindRecord::NodeRegistered { node, shards } => ChangeKind::NodeRegistered {
            node,
            shards: shards.into(),
        },
        KindRecord::LeadersElected { epoch } => {
            let epoch = LeaderEpoch(epoch);
            ChangeKind::LeadersElected { epoch }
        }
        KindRecord::TopicCreated { topic } => topic_of(topic)?.changed(TopicChange::Created),
        KindRecord::TopicGrown { topic, from } => {
            topic_of(topic)?.changed(TopicChange::Grown { from })
        }
        KindRecord::TopicConfigured { topic } => topic_of(topic)?.changed(TopicChange::Configured),
        KindRecord::TopicReplicated { topic } => topic_of(topic)?.changed(TopicChange::Replicated),
        KindRecord::TopicMoved { topic, sets } => ChangeKind::Moved {
            topic: Arc::new(topic_of(topic)?),
            sets: sets.into(),
        },
        KindRecord::TopicDeleted { id } => ChangeKind::Topic {
            topic: (before.topic_by_id(id_of(&id)?))
                .ok_or("the topic that is deleted is not known")?
                .clone(),
            what: TopicChange::Deleted,
        },
        KindRecord::BrokerConfig(record) => {
            let (scope, configs) = record.restored();
            ChangeKind::BrokerConfig { scope, configs }
        }
        KindRecord::GroupConfig(GroupConfigRecord { group, configs }) => {
            ChangeKind::GroupConfig { group, configs }
        }
        KindRecord::ProducerIds { first, count } => ChangeKind::ProducerIds { first, count },
        KindRecord::RetentionClock { at_ms } => ChangeKind::RetentionClock { at: WallMs(at_ms) },
        KindRecord::Membership(membership) => ChangeKind::Membership(membership),
        KindRecord::Roster(change) => ChangeKind::Roster(change),
        KindRecord::QuorumMoved => match record.term {
            Some(term) => ChangeKind::ControllerEpoch { term },
            None => ChangeKind::QuorumMoved,
        },
        KindRecord::Access(change) => ChangeKind::Access(change),
        KindRecord::DiskCutoff(node, cutoff) => ChangeKind::DiskCutoff { node, cutoff },
        KindRecord::Tier(it) => ChangeKind::Tier(record.loaded.map_or(it, TierCommand::NoteLoaded)),
    };
    let version = record.version;
    Ok(Change { version, kind })
}

fn kind_record(kind: &ChangeKind) -> KindRecord {
    match kind {
        ChangeKind::ClusterNamed { cluster_id } => KindRecord::ClusterNamed {
            cluster_id: cluster_id.to_string(),
        },
        ChangeKind::NodeRegistered { node, shards } => KindRecord::NodeRegistered {
            node: *node,
            shards: shards.to_vec(),
        },
        ChangeKind::LeadersElected { epoch } => KindRecord::LeadersElected { epoch: epoch.0 },
        ChangeKind::Topic { topic, what } => {
            let topic = topic_record(topic);
            match *what {
                TopicChange::Created => KindRecord::TopicCreated { topic },
                TopicChange::Grown { from } => KindRecord::TopicGrown { topic, from },
                TopicChange::Configured => KindRecord::TopicConfigured { topic },
                TopicChange::Replicated => KindRecord::TopicReplicated { topic },
                TopicChange::Deleted => KindRecord::TopicDeleted { id: topic.id },
            }
        }
        ChangeKind::Moved { topic, sets } => KindRecord::TopicMoved {
            topic: topic_record(topic),
            sets: sets.to_vec(),
        },
        ChangeKind::BrokerConfig { scope, configs } => {
            KindRecord::BrokerConfig(BrokerConfigRecord::of(*scope, configs))
        }
        ChangeKind::GroupConfig { group, configs } => {
            let (group, configs) = (group.clone(), configs.clone());
            KindRecord::GroupConfig(GroupConfigRecord { group, configs })
        }
        ChangeKind::ProducerIds { first, count } => KindRecord::ProducerIds {
            first: *first,
            count: *count,
        },
        ChangeKind::RetentionClock { at } => KindRecord::RetentionClock { at_ms: at.0 },
        ChangeKind::Membership(membership) => KindRecord::Membership(membership.clone()),
        ChangeKind::Roster(change) => KindRecord::Roster(change.clone()),
        ChangeKind::ControllerEpoch { .. } | ChangeKind::QuorumMoved => KindRecord::QuorumMoved,
        ChangeKind::Access(change) => KindRecord::Access(change.clone()),
        ChangeKind::DiskCutoff { node, cutoff } => KindRecord::DiskCutoff(*node, *cutoff),
        ChangeKind::Tier(TierCommand::NoteLoaded(loaded)) => {
            KindRecord::Tier(TierCommand::SetIdentity(loaded.identity))
        }
        ChangeKind::Tier(command) => KindRecord::Tier(command.clone()),
    }
}

impl BrokerConfigRecord {
    pub fn of(scope: BrokerScope, configs: &Overrides) -> Self {
        let node = match scope {
            BrokerScope::Cluster => None,
            BrokerScope::Node(node) => Some(node),
        };
        let configs = configs.clone();
        Self { node, configs }
    }

    pub fn restored(self) -> (BrokerScope, Arc<Overrides>) {
        let scope = self.node.map_or(BrokerScope::Cluster, BrokerScope::Node);
        (scope, Arc::new(self.configs))
    }
}

pub(super) fn topic_record(topic: &Topic) -> TopicRecord {
    TopicRecord {
        name: topic.name.to_string(),
        id: topic.id.to_string(),
        configs: topic.overrides.clone(),
        runs: topic.runs.clone(),
        ended_pause: topic.config.ended_pause,
    }
}

pub(super) fn topic_of(record: TopicRecord) -> Result<Topic, Unreadable> {
    let runs = record.runs;
    let mut end = 0;
    for run in &runs {
        if run.first != end || run.count == 0 || run.shards.is_empty() {
            return Err("a topic's partitions are not consecutive");
        }
        if !run.sets.is_empty() && run.sets.len() != run.shards.len() {
            return Err("a topic's partitions do not have a replica set each");
        }
        if run.count > PARTITIONS_PER_TOPIC_MAX || run.first_stream.0 > u64::MAX / 2 {
            return Err("a topic's partitions are out of range");
        }
        end = run
            .first
            .checked_add(run.count)
            .ok_or("too many partitions")?;
    }
    // Never replace an unknown config with a default, which might delete records.
    let mut config = TopicConfig::from_overrides(&record.configs).map_err(|_| NEWER)?;
    config.ended_pause = record.ended_pause;
    Ok(Topic {
        name: record.name.into(),
        id: id_of(&record.id)?,
        overrides: record.configs,
        config: Arc::new(config),
        runs,
    })
}

fn id_of(text: &str) -> Result<Uuid, Unreadable> {
    Uuid::parse_str(text).map_err(|_| "a topic id is malformed")
}

pub(super) fn write_json(record: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, record).expect("serializing to memory cannot fail");
}

#[cfg(test)]
pub(super) mod tests;
