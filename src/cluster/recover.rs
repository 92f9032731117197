//! Restarts a cluster from one node's metadata, after most nodes have lost their disks.
//!
//! An administrator decides that (`thalweg cluster recover`). The cluster gets another id, which
//! keeps out nodes that return with old metadata. The id changes last, so an interrupted start
//! repeats all steps. Further survivors discard their metadata, and join with their records.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::change::{ChangeKind, TopicChange};
use super::election::FlushMark;
use super::history;
use super::members::{Membership, NodeState, Registration};
use super::metadata::Metadata;
use super::replicas::ReplicaSet;
use super::topic::{PartitionLocation, Run, Topic};
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_journal::StreamId;
use thalweg_log::{LeaderEpoch, Overrides};

/// Leader epochs skipped to exceed any that lost nodes assigned. Clients ignore a lower epoch.
const EPOCHS_SKIPPED: i32 = 1 << 20;
/// Stream ids skipped in a recovery. Other shards may have written partitions that shard 0 had not
/// yet persisted in the metadata, and they fail to open with an unassigned stream id.
const STREAMS_SKIPPED: u64 = 1 << 30;

/// A recovery request for the next start. It has no effect once the cluster has its new id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The id of the lost cluster.
    pub from: String,
    /// The id of the new cluster.
    pub to: String,
    /// Other nodes that still have their records, and will join.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub survivors: Vec<NodeId>,
    /// Whether this node joins a cluster that another survivor recovers, keeping only its records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins: bool,
}

/// How much of a partition survives on a node, according to the metadata. Ordered best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remains {
    /// The replica was in the ISR or the ELR, so it has all committed records.
    All,
    /// The replica was out of sync, and may lack recent records.
    Older,
    Nothing,
}

impl Metadata {
    /// Returns how much of a partition survives on `node`.
    pub fn remains(&self, node: NodeId, location: PartitionLocation) -> Remains {
        let Some(set) = location.set.and_then(|set| self.set(set)) else {
            return match self.leader_of(location) {
                Some((leader, _)) if leader == node => Remains::All,
                _ => Remains::Nothing,
            };
        };
        match set.nodes.contains(&node) {
            false => Remains::Nothing,
            true if set.may_lead(node) => Remains::All,
            true => Remains::Older,
        }
    }

    /// Returns the changes that recover the cluster on `local_node`. All nodes are fenced. Wherever
    /// a survivor has a replica, only survivors may lead, once they have registered.
    pub(super) fn recovery_changes(
        &self,
        local_node: NodeId,
        recovery: &Recovery,
        at: WallMs,
    ) -> Vec<ChangeKind> {
        let survivors = [&[local_node][..], &recovery.survivors].concat();
        let fenced = self.members.facts.iter().map(|(node, facts)| {
            let mut facts = Registration::clone(facts);
            facts.state = NodeState::Gone;
            (*node, facts)
        });
        let epoch = LeaderEpoch(self.highest_epoch.0.saturating_add(EPOCHS_SKIPPED));
        let sets = self.sets().map(|set| {
            let mut set = (**set).clone();
            set.leader = None;
            set.version += 1;
            (set.epoch, set.unclean_epoch) = (epoch, Some(epoch));
            set.had_unclean_election = true;
            set.restrict_to(&survivors);
            set
        });
        let mut sets = Some(sets.collect());
        // A survivor may be a restored backup, and is still the best that is left.
        let marks = self.members.flushed.values();
        let mut marks: Vec<_> = marks.map(|mark| FlushMark { group: 0, ..*mark }).collect();
        let memberships = fenced.map(|node| {
            ChangeKind::Membership(Arc::new(Membership {
                node: Some(node),
                sets: sets.take().unwrap_or_default(),
                gone_at: Some(at),
                flushed: std::mem::take(&mut marks),
                ..Membership::default()
            }))
        });
        // The lost nodes may have used the versions of these changes for others.
        let term = history::hash(&recovery.to, 0);
        let mut changes = vec![ChangeKind::ControllerEpoch { term }];
        changes.extend(memberships);
        changes.push(self.skipped_producer_ids());
        changes.extend(self.skipped_streams());
        changes.push(ChangeKind::ClusterNamed {
            cluster_id: recovery.to.as_str().into(),
        });
        changes
    }

    /// Skips stream ids by creating and deleting a topic with a high one, because older releases
    /// would not understand a new kind of change. Clients cannot use this topic name or id.
    fn skipped_streams(&self) -> [ChangeKind; 2] {
        let run = Run {
            first: 0,
            count: 1,
            first_stream: StreamId(self.next_stream + STREAMS_SKIPPED),
            shards: vec![ShardId::ZERO],
            sets: Vec::new(),
        };
        let topic = Arc::new(Topic {
            name: "(skipped streams)".into(),
            id: Uuid::max(),
            overrides: Overrides::new(),
            config: Arc::default(),
            runs: vec![run],
        });
        [TopicChange::Created, TopicChange::Deleted].map(|what| ChangeKind::Topic {
            topic: topic.clone(),
            what,
        })
    }
}

impl ReplicaSet {
    /// Lets only survivors lead, if any has a replica: those that were complete, or else all. If
    /// that leaves several, they compare their logs. The metadata may be too old to tell which
    /// were complete, so they compare each partition.
    fn restrict_to(&mut self, survivors: &[NodeId]) {
        let mut best = self.nodes.clone();
        best.retain(|node| survivors.contains(node));
        if best.iter().any(|node| self.may_lead(*node)) {
            best.retain(|node| self.may_lead(*node));
        }
        if best.is_empty() {
            return;
        }
        self.clear_candidates();
        (self.in_sync, self.eligible) = match best.len() {
            1 => (best, Vec::new()),
            _ => (Vec::new(), best),
        };
        self.candidates.restarted.clone_from(&self.eligible);
        self.comparison.are_survivors = !self.eligible.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Command, Findings, Placement, Replicas, SetKind};

    const SURVIVOR: NodeId = NodeId(1);
    const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    fn facts(process: u64) -> Arc<Registration> {
        Arc::new(Registration {
            process,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: vec![process],
            troubled: Vec::new(),
            room: None,
            level: 0,
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
        })
    }

    /// Builds three nodes, and a topic with one partition per replica list.
    fn cluster(lists: &[&[u16]]) -> Metadata {
        let mut metadata = Metadata::default();
        let mut apply = |command: &Command| metadata.apply(command).expect("the command is valid");
        for node in [SURVIVOR, OTHERS[0], OTHERS[1]] {
            let shards = vec![ShardId(0)];
            apply(&Command::RegisterNode { node, shards });
            apply(&Command::EnrollNode {
                node,
                facts: facts(u64::from(node.0)),
                found: Findings::default(),
            });
        }
        let nodes = |list: &&[u16]| list.iter().copied().map(NodeId).collect();
        let replicas = Replicas::Listed(lists.iter().map(nodes).collect());
        let kind = SetKind {
            min_in_sync: 1,
            is_internal: false,
        };
        apply(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        apply(&Command::CreateTopic {
            name: "t".into(),
            id: Uuid::from_u128(7 << 64),
            partitions: lists.len() as u32,
            placement: Placement::Replicated { replicas, kind },
            configs: Overrides::new(),
        });
        metadata
    }

    fn remains(metadata: &Metadata) -> Vec<Remains> {
        let topic = metadata.topic("t").expect("it is there");
        let locations = topic.partitions();
        locations.map(|it| metadata.remains(SURVIVOR, it)).collect()
    }

    #[test]
    fn the_survivor_leads_its_replicas_and_other_partitions_stay_leaderless() {
        let mut metadata = cluster(&[&[1, 2, 3], &[2, 3, 1], &[2, 3]]);
        let behind = metadata.partition("t", 1).and_then(|it| it.set);
        let behind = behind.expect("it is replicated");
        let leaves = Command::LeaveInSync {
            set: behind,
            version: metadata.set(behind).expect("it is there").version,
            node: SURVIVOR,
            has_lost: false,
        };
        metadata.apply(&leaves).expect("it is in sync");
        let expected = [Remains::All, Remains::Older, Remains::Nothing];
        assert_eq!(remains(&metadata), expected);
        let before = (metadata.highest_epoch, metadata.next_producer_id);
        let streams = metadata.next_stream;

        let order = Recovery {
            to: "new".to_owned(),
            ..Recovery::default()
        };
        for kind in metadata.recovery_changes(SURVIVOR, &order, WallMs(5)) {
            let version = metadata.version() + 1;
            metadata.apply_change(&Change { version, kind });
        }
        let mut back = Registration::clone(&facts(9));
        back.journals = vec![1];
        let found = Findings::default();
        let facts = Arc::new(back);
        let node = SURVIVOR;
        let enrolls = Command::EnrollNode { node, facts, found };
        metadata.apply(&enrolls).expect("nobody else is there");

        assert_eq!(metadata.cluster_id(), "new");
        assert!(OTHERS.iter().all(|node| !metadata.is_live(*node)));
        let topic = metadata.topic("t").expect("it is there").clone();
        let leaders = topic.partitions().map(|it| metadata.leader_of(it));
        let leaders: Vec<_> = leaders.map(|it| it.map(|(node, _)| node)).collect();
        assert_eq!(leaders, [Some(SURVIVOR), Some(SURVIVOR), None]);
        // The lost nodes may have assigned epochs and ids that the survivor does not know.
        assert!(metadata.highest_epoch.0 > before.0.0 + EPOCHS_SKIPPED);
        assert!(
            metadata.next_producer_id >= before.1 + i64::from(crate::decide::PRODUCER_IDS_SKIPPED)
        );
        assert!(metadata.next_stream > streams + STREAMS_SKIPPED);
        assert_eq!((metadata.topic_count(), metadata.partition_count()), (1, 3));
    }
}
