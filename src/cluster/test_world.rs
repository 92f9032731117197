//! Metadata of several nodes of the present version, for tests of elections and placement.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_log::{LeaderEpoch, Overrides};

#[derive(Default)]
pub struct World {
    pub metadata: Metadata,
    processes: u64,
    /// The last flushed write group of each journal, set explicitly by tests.
    pub flushed: BTreeMap<(NodeId, ShardId), u64>,
}

/// Lets the topics of this test lie on all shards, however few partitions they have.
pub fn widen_topics() {
    thalweg_base::scale::scale_down_only([thalweg_base::scale::Limit::PartitionsPerShard]);
}

pub fn kind(min_in_sync: u16) -> SetKind {
    SetKind {
        min_in_sync,
        is_internal: false,
    }
}

impl World {
    /// Creates a cluster with the live nodes 1 to `nodes`.
    pub fn new(nodes: u16, shards: u16) -> Self {
        let mut world = Self::default();
        for node in (1..=nodes).map(NodeId) {
            world.add(node, shards);
        }
        world
    }

    /// Registers and starts a further node.
    pub fn add(&mut self, node: NodeId, shards: u16) {
        let shards = (0..shards).map(ShardId).collect();
        self.apply(&Command::RegisterNode { node, shards });
        self.start(node);
    }

    #[track_caller]
    pub fn apply(&mut self, command: &Command) {
        self.metadata.apply(command).expect("it is possible");
    }

    pub fn start(&mut self, node: NodeId) {
        self.start_with(node, |_| {});
    }

    /// Registers a new incarnation with intact disks. `change` can modify the registration.
    pub fn start_with(&mut self, node: NodeId, change: impl FnOnce(&mut Registration)) {
        self.processes += 1;
        let shards = self.metadata.shard_count(node);
        let member = self.metadata.member(node);
        let mut facts = Registration {
            process: self.processes,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: member.map_or(vec![1; shards], |member| member.journals.clone()),
            troubled: Vec::new(),
            room: None,
            level: MetadataVersion::LATEST.level(),
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
        };
        change(&mut facts);
        let (facts, found) = (Arc::new(facts), Findings::default());
        self.apply(&Command::EnrollNode { node, facts, found });
    }

    pub fn process(&self, node: NodeId) -> u64 {
        self.metadata.member(node).expect("it is known").process
    }

    /// Fences these nodes in one step.
    pub fn fence(&mut self, nodes: &[NodeId]) {
        for (index, node) in nodes.iter().copied().enumerate() {
            self.apply(&Command::FenceNode {
                node,
                process: self.process(node),
                at: WallMs(0),
                also: nodes[index + 1..].to_vec(),
            });
        }
    }

    pub fn create(&mut self, name: &str, partitions: u32, replicas: Replicas, minimum: u16) {
        let kind = kind(minimum);
        let prepared = self.metadata.apply(&Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        });
        assert!(matches!(prepared, Ok(_) | Err(Refusal::Unchanged)));
        self.apply(&Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + u128::from(self.metadata.version())),
            partitions,
            placement: Placement::Replicated { replicas, kind },
            configs: Overrides::new(),
        });
    }

    /// Runs all planned leader changes, as the controller and the leaders would.
    pub fn transfer_leaderships(&mut self) {
        let _ = self.metadata.apply(&Command::PreferLeaders { of: None });
        for set in Vec::from_iter(self.metadata.sets().cloned()) {
            if self.metadata.is_transfer_due(&set) {
                let (set, version) = (set.id, set.version);
                self.apply(&Command::TransferLeadership { set, version });
            }
        }
    }

    pub fn id(&self, topic: &str) -> Uuid {
        self.metadata.topic(topic).expect("it exists").id
    }

    pub fn set(&self, topic: &str, partition: u32) -> Arc<ReplicaSet> {
        let location = self.metadata.partition(topic, partition);
        let set = location.and_then(|it| self.metadata.set(it.set?));
        set.expect("it is replicated").clone()
    }

    /// Reports that the node's logs in this set end at `offsets`, in `epoch`.
    pub fn report(&mut self, node: NodeId, set: &ReplicaSet, (epoch, offsets): (i32, u64)) {
        let end = LogEnd {
            partitions: self.metadata.set_load(set.id),
            epoch: LeaderEpoch(epoch),
            offsets,
            starts: 0,
        };
        self.report_with(node, set, end, None);
    }

    pub fn report_with(
        &mut self,
        node: NodeId,
        set: &ReplicaSet,
        end: LogEnd,
        detail: Option<LogDetail>,
    ) {
        let (shard, set, epoch) = (set.shard_on(node), set.id, set.epoch);
        let group = self.flushed.get(&(node, shard)).copied().unwrap_or(0);
        let facts = self.metadata.member(node).expect("it is known");
        let mark = FlushMark {
            node,
            shard,
            process: facts.process,
            journal: facts.journals[usize::from(shard.0)],
            group,
        };
        let reported = self.metadata.apply(&Command::ReportLogDetails {
            mark,
            started: group,
            reports: vec![LogReport { set, epoch, end }],
            details: Vec::from_iter(detail),
            had_clean_shutdown: false,
        });
        assert!(matches!(reported, Ok(_) | Err(Refusal::Unchanged)));
    }
}
