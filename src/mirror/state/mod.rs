//! The mirror's own state, in a compacted topic of the target.
//!
//! Keys and values are JSON. The topic is in the state `mirroring`, and is written with mirror
//! appends. So no producer can write to it, and a delayed write cannot overtake a later one.
//! Checkpoints have a partition of their own, so that a reader of the status need not read them.

mod storage;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::access::Grant;
use crate::checkpoint::Checkpoint;
use crate::configs::Configs;
use crate::selection::RunFlags;
use thalweg_base::Ticks;

pub use storage::{create, state_topic, write};

/// The topic of the target that holds the mirror's state.
pub const STATE_TOPIC: &str = "_thalweg_mirror";
const CHECKPOINT_PARTITION: i32 = 1;

/// The key of a record. A topic id is that of the target, so a topic that is created again there
/// inherits nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Key {
    Binding(Uuid),
    Stop(Uuid),
    Promotion(Uuid),
    LaterWrites(Uuid),
    Progress(Uuid),
    /// The progress of a selected topic that has no copy.
    Obstacle(String),
    Checkpoint(Uuid, i32),
    WayBack(Uuid, i32),
    CopiedGroup(String),
    MovedGroup(String),
    /// An ACL or quota that the mirror has created, and the id of the cluster that it is from.
    Grant(String, Grant),
    /// The errors of one mirror, which is identified by its source and its selection of topics.
    Errors(String),
}

/// Which topic a copy belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    pub cluster_id: String,
    pub topic_id: Uuid,
    /// Whether the copy is a backup. It stays one if a later run omits `--keep`.
    pub keep: bool,
    /// Whether `cleanup.policy` of either side has included `compact` at any time.
    #[serde(default)]
    pub was_compacted: bool,
    /// The source's retention when it was last seen, for a promotion without the source.
    #[serde(default)]
    pub retention: Configs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// The offset of each partition below which it equals the source.
    pub ends: Vec<i64>,
    pub is_forced: bool,
    /// Whether the topic has been made writable. It may be `read-only` again, as a source.
    pub is_complete: bool,
    /// The retention that the topic gets when it becomes writable.
    #[serde(default)]
    pub retention: Configs,
}

/// What a topic is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TopicState {
    Copying,
    /// Some partition cannot be copied now. The mirror keeps trying.
    Waiting,
    /// The copy cannot continue.
    Stopped,
    /// The source no longer has the topic. The copy is kept.
    SourceDeleted,
    /// No mirror has reported on the topic recently.
    NotRunning,
    /// A promotion has begun.
    ReadOnly,
    Promoted,
}

/// What `run` last reported about a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The topic's id on the target, or nil if it could not be created.
    pub topic_id: Uuid,
    pub state: TopicState,
    /// The offsets that are not copied yet, if that is known for all partitions.
    pub lag: Option<i64>,
    pub reason: Option<String>,
    /// The partitions whose gaps have not been verified.
    pub unverified: u32,
    /// When all partitions were last seen on the source.
    pub contact_ms: Option<i64>,
    pub time_ms: i64,
}

/// What keeps `run` from copying groups, configs, ACLs or quotas, and what it is to copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunErrors {
    pub messages: Vec<String>,
    #[serde(default)]
    pub flags: Option<RunFlags>,
    pub time_ms: i64,
}

/// How far `run_back` has copied a partition, and the producer with which it does so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayBack {
    pub offset: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The offset that has the sequence number 0.
    pub first_offset: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedGroup {
    /// Whether the group was used on the target before, so that its earlier members do not count.
    pub has_returned: bool,
    /// The partitions of each copy in which `run` has taken the source's offset. It notes one
    /// before it commits there, and deletes offsets in no others.
    #[serde(default)]
    pub partitions: BTreeMap<Uuid, BTreeSet<i32>>,
}

impl CopiedGroup {
    /// Returns the mark of a group whose offsets on the target are its consumers' own so far.
    pub fn returned() -> Self {
        Self {
            has_returned: true,
            ..Self::default()
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedGroup {
    /// The copies in which the group's offsets no longer follow the source. The value is true if
    /// `move_group` has committed them, and false if the group was found in use on the target.
    pub topics: BTreeMap<Uuid, bool>,
    /// The source's offsets at the time of the move, by copy and partition. They tell a reset on
    /// the target from consumers that have continued on the source.
    #[serde(default)]
    pub offsets: BTreeMap<Uuid, BTreeMap<i32, i64>>,
}

/// A change of the state.
#[derive(Clone, Debug)]
pub struct Change {
    key: Key,
    value: Option<Vec<u8>>,
}

/// The state, as far as it has been read.
#[derive(Debug, Default)]
pub struct State {
    pub bindings: BTreeMap<Uuid, Binding>,
    /// Why a copy is stopped for good.
    pub stops: BTreeMap<Uuid, String>,
    pub promotions: BTreeMap<Uuid, Promotion>,
    /// The report on records that the source of a promoted topic has received since.
    pub later_writes: BTreeMap<Uuid, String>,
    pub progress: BTreeMap<Uuid, Progress>,
    pub obstacles: BTreeMap<String, Progress>,
    pub checkpoints: BTreeMap<(Uuid, i32), Checkpoint>,
    pub ways_back: BTreeMap<(Uuid, i32), WayBack>,
    pub copied_groups: BTreeMap<String, CopiedGroup>,
    pub moved_groups: BTreeMap<String, MovedGroup>,
    /// When each grant was last set.
    pub grants: BTreeMap<(String, Grant), i64>,
    pub errors: BTreeMap<String, RunErrors>,
    topic_id: Uuid,
    /// The next offset to read in each partition.
    offsets: [i64; 2],
    loaded_at: Ticks,
}

/// The part of the state to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parts {
    All,
    WithoutCheckpoints,
}

impl Promotion {
    /// Returns the end of a partition. One that was added later has nothing in common.
    pub fn end_of(&self, index: i32) -> i64 {
        self.ends.get(index as usize).copied().unwrap_or(0)
    }
}

impl Change {
    pub fn set(key: Key, value: &impl Serialize) -> Self {
        let value = Some(json(value));
        Self { key, value }
    }

    pub fn remove(key: Key) -> Self {
        Self { key, value: None }
    }

    fn partition(&self) -> i32 {
        match self.key {
            Key::Checkpoint(..) | Key::WayBack(..) => CHECKPOINT_PARTITION,
            _ => 0,
        }
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the state has only numbers and text")
}

impl State {
    fn apply(&mut self, key: Key, value: Option<&[u8]>) -> serde_json::Result<()> {
        fn put<K: Ord, V: DeserializeOwned>(
            map: &mut BTreeMap<K, V>,
            key: K,
            value: Option<&[u8]>,
        ) -> serde_json::Result<()> {
            match value {
                Some(value) => map.insert(key, serde_json::from_slice(value)?),
                None => map.remove(&key),
            };
            Ok(())
        }
        match key {
            Key::Binding(id) => put(&mut self.bindings, id, value),
            Key::Stop(id) => put(&mut self.stops, id, value),
            Key::Promotion(id) => put(&mut self.promotions, id, value),
            Key::LaterWrites(id) => put(&mut self.later_writes, id, value),
            Key::Progress(id) => put(&mut self.progress, id, value),
            Key::Obstacle(name) => put(&mut self.obstacles, name, value),
            Key::Checkpoint(id, index) => put(&mut self.checkpoints, (id, index), value),
            Key::WayBack(id, index) => put(&mut self.ways_back, (id, index), value),
            Key::CopiedGroup(name) => put(&mut self.copied_groups, name, value),
            Key::MovedGroup(name) => put(&mut self.moved_groups, name, value),
            Key::Grant(cluster, grant) => {
                // An older record has `true` instead of a time.
                let value = value.map(|it| if it == b"true" { b"0" } else { it });
                put(&mut self.grants, (cluster, grant), value)
            }
            Key::Errors(mirror) => put(&mut self.errors, mirror, value),
        }
    }

    /// Returns whether `run` has copied a group, and it has not moved in any topic.
    pub fn is_only_copied(&self, group: &str) -> bool {
        self.copied_groups.contains_key(group) && !self.moved_groups.contains_key(group)
    }

    /// Returns whether `run` has taken a group's offset in a partition of the copy with this id.
    pub fn has_copied(&self, group: &str, id: Uuid, index: i32) -> bool {
        let partitions = self
            .copied_groups
            .get(group)
            .and_then(|it| it.partitions.get(&id));
        partitions.is_some_and(|it| it.contains(&index))
    }

    /// Returns whether a group has moved in the copy with this id, and if so, whether exactly.
    pub fn has_moved(&self, group: &str, id: Uuid) -> Option<bool> {
        self.moved_groups.get(group)?.topics.get(&id).copied()
    }

    /// Returns the offset that a group had on the source when it moved in a partition of a copy.
    pub fn moved_offset(&self, group: &str, id: Uuid, index: i32) -> Option<i64> {
        self.moved_groups
            .get(group)?
            .offsets
            .get(&id)?
            .get(&index)
            .copied()
    }

    /// Returns whether `move_group` has moved a group with the offset that the source has now.
    pub fn has_moved_at(&self, group: &str, id: Uuid, index: i32, offset: i64) -> bool {
        self.has_moved(group, id) == Some(true)
            && self.moved_offset(group, id, index) == Some(offset)
    }

    /// Returns the change which notes that a group has moved with these offsets too.
    pub fn move_group(
        &self,
        group: &str,
        offsets: impl Iterator<Item = (Uuid, i32, i64)>,
        is_exact: bool,
    ) -> Change {
        let mut moved = self.moved_groups.get(group).cloned().unwrap_or_default();
        for (id, index, offset) in offsets {
            *moved.topics.entry(id).or_default() |= is_exact;
            moved.offsets.entry(id).or_default().insert(index, offset);
        }
        Change::set(Key::MovedGroup(group.to_owned()), &moved)
    }
}

impl TopicState {
    pub const ALL: [Self; 7] = [
        Self::Copying,
        Self::Waiting,
        Self::Stopped,
        Self::SourceDeleted,
        Self::NotRunning,
        Self::ReadOnly,
        Self::Promoted,
    ];

    /// Returns whether nothing more can be copied, so that the topic has no lag.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Stopped | Self::SourceDeleted)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Waiting => "waiting",
            Self::Stopped => "stopped",
            Self::SourceDeleted => "source-deleted",
            Self::NotRunning => "not-running",
            Self::ReadOnly => "read-only",
            Self::Promoted => "promoted",
        }
    }
}
