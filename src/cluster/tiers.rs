//! The metadata of tiered storage: which topics are tiered, the name by which nodes recognise the
//! bucket, the prefixes that are to be deleted, the partitions whose start the bucket has, and the
//! offsets up to which clients have deleted records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::ChangeKind;
use super::decide::Refusal;
use super::metadata::Metadata;
use super::metadata_version::MetadataVersion;
use super::topic::{INTERNAL_TOPICS, Topic};
use thalweg_log::{
    ConfigError, LeaderEpoch, Offset, Overrides, REMOTE_STORAGE_ENABLE, TIER_ID, TierId,
    TopicConfig,
};

const POLICY: &str = "cleanup.policy";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// What the cluster has in its bucket, besides the objects of tiered topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiers {
    /// The name of the identity object. Nothing is uploaded before it is set. It is forgotten with
    /// the last prefix, so that a cluster without objects can be given another bucket.
    pub identity: Option<TierId>,
    /// The prefixes of topics that are deleted or no longer tiered. No other prefix is deleted.
    pub tombstones: BTreeSet<TierId>,
    /// For each topic that was tiered after its creation, the partitions that a leader has loaded.
    /// The bucket has had their log start since, so an empty listing is a wrong one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    loaded: BTreeMap<TierId, BTreeSet<u32>>,
    /// For each topic, the noted starts of its partitions: see `Metadata::noted_start`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    starts: BTreeMap<TierId, BTreeMap<u32, i64>>,
}

/// A leader's change of a partition's noted start. A delayed one has no effect: it applies only in
/// that leader epoch, and only while the noted start is `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartChange {
    pub partition: u32,
    pub epoch: LeaderEpoch,
    pub from: i64,
    pub to: i64,
}

/// Partitions of a tiered topic that their leaders have loaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedPartitions {
    /// The present `Tiers::identity`.
    pub identity: TierId,
    pub id: TierId,
    pub partitions: Vec<u32>,
}

/// A change of `Tiers` that a broker proposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierCommand {
    /// Names the identity object, which the proposer has stored.
    SetIdentity(TierId),
    /// Removes the tombstone of a prefix that the proposer has emptied.
    RemoveTombstone(TierId),
    /// Adds to `Tiers::loaded`.
    NoteLoaded(LoadedPartitions),
    /// Needs `MetadataVersion::Release0_7`.
    NoteStarts {
        id: TierId,
        changes: Vec<StartChange>,
    },
}

impl Tiers {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Returns whether these overrides turn tiered storage on.
pub fn enables_tiering(configs: &Overrides) -> bool {
    is_on(configs, REMOTE_STORAGE_ENABLE)
}

fn is_on(configs: &Overrides, key: &str) -> bool {
    (configs.get(key)).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn refused(why: &str) -> Refusal {
    ConfigError::Tiering { why: why.into() }.into()
}

impl Metadata {
    pub fn tiers(&self) -> &Tiers {
        &self.tiers
    }

    pub fn has_tiered_topics(&self) -> bool {
        !self.tiered_topics.is_empty()
    }

    pub fn tiered_topic(&self, id: TierId) -> Option<&Arc<Topic>> {
        self.topic(self.tiered_topics.get(&id)?)
    }

    /// Returns whether every deletion in the partition has left a marker in the bucket. If not, an
    /// empty listing may mean that the records were deleted before the topic was tiered.
    pub fn is_start_in_bucket(&self, id: TierId, partition: u32) -> bool {
        // A topic that is created as a tiered one has its topic id as its tier id.
        let topic = self.tiered_topic(id);
        topic.is_some_and(|it| TierId::from_bytes(it.id.into_bytes()) == id)
            || (self.tiers.loaded.get(&id)).is_some_and(|it| it.contains(&partition))
    }

    /// Returns the offset below which clients have deleted the records of a tiered partition.
    /// Unlike a marker in the bucket, it does not depend on a listing.
    pub fn noted_start(&self, id: TierId, partition: u32) -> Offset {
        let start = self.tiers.starts.get(&id).and_then(|it| it.get(&partition));
        Offset(start.copied().unwrap_or(0))
    }

    fn decide_starts(&self, id: TierId, changes: &[StartChange]) -> Result<ChangeKind, Refusal> {
        let epoch_of = |partition| {
            let (_, epoch) = self.leader_of(self.tiered_topic(id)?.partition(partition)?)?;
            Some(epoch)
        };
        let applies = |it: &StartChange| {
            epoch_of(it.partition) == Some(it.epoch)
                && self.noted_start(id, it.partition) == Offset(it.from)
        };
        let changes = Vec::from_iter(changes.iter().copied().filter(applies));
        if changes.is_empty() || self.has_node_below(MetadataVersion::Release0_7) {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::Tier(TierCommand::NoteStarts { id, changes }))
    }

    pub(super) fn decide_tier(&self, command: &TierCommand) -> Result<ChangeKind, Refusal> {
        let has_effect = match command {
            TierCommand::NoteStarts { id, changes } => return self.decide_starts(*id, changes),
            TierCommand::SetIdentity(_) => {
                self.tiers.identity.is_none() && self.has_tiered_topics()
            }
            TierCommand::RemoveTombstone(id) => self.tiers.tombstones.contains(id),
            TierCommand::NoteLoaded(it) => {
                self.tiers.identity == Some(it.identity) && self.tiered_topics.contains_key(&it.id)
            }
        };
        (has_effect.then(|| ChangeKind::Tier(command.clone()))).ok_or(Refusal::Unchanged)
    }

    pub(super) fn apply_tier(&mut self, command: &TierCommand) {
        match command {
            TierCommand::SetIdentity(name) => self.tiers.identity = Some(*name),
            TierCommand::NoteLoaded(it) => {
                let loaded = self.tiers.loaded.entry(it.id).or_default();
                loaded.extend(&it.partitions);
            }
            TierCommand::NoteStarts { id, changes } => {
                let starts = self.tiers.starts.entry(*id).or_default();
                starts.extend(changes.iter().map(|it| (it.partition, it.to)));
            }
            TierCommand::RemoveTombstone(id) => {
                self.tiers.tombstones.remove(id);
                if self.tiers.tombstones.is_empty() && !self.has_tiered_topics() {
                    self.tiers.identity = None;
                }
            }
        }
    }

    /// Updates the tiered topics after a change of one, and leaves a tombstone for a former prefix.
    pub(super) fn apply_tier_id(&mut self, before: Option<&Topic>, after: Option<&Topic>) {
        let id_of = |topic: Option<&Topic>| topic?.config.tier.id;
        if let Some(former) = id_of(before).filter(|it| Some(*it) != id_of(after)) {
            self.tiered_topics.remove(&former);
            self.tiers.loaded.remove(&former);
            self.tiers.starts.remove(&former);
            if self.tiers.identity.is_some() {
                self.tiers.tombstones.insert(former);
            }
        }
        if let Some((id, topic)) = id_of(after).zip(after) {
            self.tiered_topics.insert(id, topic.name.clone());
        }
    }

    /// Returns the overrides to store for the topic `name`, which is new unless `before` is given.
    ///
    /// The proposer of an enabling adds a random tier id, and the `cleanup.policy` that the topic
    /// inherits. A tiered topic keeps both, so a later default cannot make it a compacted one.
    pub(super) fn with_tiering(
        &self,
        name: &str,
        before: Option<&Topic>,
        mut configs: Overrides,
    ) -> Result<Overrides, Refusal> {
        let proposed = configs.remove(TIER_ID).and_then(|it| TierId::parse(&it));
        let tiered = before.filter(|topic| topic.config.tier.id.is_some());
        if !enables_tiering(&configs) {
            // A malformed value gets its own error.
            TopicConfig::from_overrides(&configs)?;
            if tiered.is_some() && !is_on(&configs, DELETE_ON_DISABLE) {
                return Err(refused(
                    "disabling tiered storage deletes the topic's remote records, and needs \
                     remote.log.delete.on.disable=true; to keep them and only stop the uploads, \
                     set remote.log.copy.disable=true instead",
                ));
            }
            return Ok(configs);
        }
        let id = match tiered {
            Some(topic) => {
                let pinned = topic.overrides.get(POLICY).cloned().unwrap_or_default();
                configs.entry(POLICY.to_owned()).or_insert(pinned);
                topic.config.tier.id
            }
            None => {
                self.check_may_tier(name)?;
                let is_new = |id: &TierId| {
                    !self.tiers.tombstones.contains(id) && !self.tiered_topics.contains_key(id)
                };
                proposed.filter(|id| is_new(id) && configs.contains_key(POLICY))
            }
        };
        if TopicConfig::from_overrides(&configs)?.cleanup.compact {
            return Err(refused(
                "a compacted topic cannot be tiered: cleanup.policy must be delete, or empty",
            ));
        }
        let id = id.ok_or(Refusal::Outdated)?;
        configs.insert(TIER_ID.to_owned(), id.to_string());
        Ok(configs)
    }

    fn check_may_tier(&self, topic: &str) -> Result<(), Refusal> {
        if INTERNAL_TOPICS.contains(&topic) {
            return Err(refused("an internal topic cannot be tiered"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::{Logged, change_of, decode, encode_change};
    use crate::test_world::World;
    use crate::{Command, Replicas, snapshot};

    const ENABLE: (&str, &str) = (REMOTE_STORAGE_ENABLE, "true");
    const DELETE: (&str, &str) = (POLICY, "delete");

    fn id(number: u8) -> TierId {
        TierId::from_bytes([number; 16])
    }

    fn world() -> World {
        let mut world = World::new(2, 1);
        world.create("t", 1, Replicas::Factor(2), 1);
        world
    }

    /// Applies a command, and checks that its change and the resulting state can be read back.
    fn apply(world: &mut World, command: &Command) -> Result<(), Refusal> {
        let change = world.metadata.decide(command)?;
        let encoded = encode_change(&change);
        let Ok(Logged::Change(record)) = decode(&encoded) else {
            panic!("{change:?} is unreadable");
        };
        assert_eq!(change_of(record, &world.metadata).as_ref(), Ok(&change));
        world.metadata.apply_change(&change);
        let restored = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
        assert_eq!(restored.as_ref(), Ok(&world.metadata));
        Ok(())
    }

    fn alter(world: &mut World, tier: u8, configs: &[(&str, &str)]) -> Result<(), Refusal> {
        let configs = configs.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
        let proposed = (TIER_ID.to_owned(), id(tier).to_string());
        let command = Command::AlterConfig {
            id: world.id("t"),
            ends_pause: None,
            configs: configs.chain([proposed]).collect(),
            minimum: None,
        };
        apply(world, &command)
    }

    #[test]
    fn a_tiered_topic_keeps_its_id_and_its_cleanup_policy() {
        let mut world = world();
        alter(&mut world, 1, &[ENABLE, DELETE]).expect("it may be tiered");

        alter(&mut world, 2, &[ENABLE, ("retention.ms", "5")]).expect("it stays tiered");

        let topic = world.metadata.tiered_topic(id(1)).expect("it has that id");
        assert_eq!(topic.overrides[POLICY], "delete");
        assert!(alter(&mut world, 2, &[ENABLE, (POLICY, "compact,delete")]).is_err());
        assert!(alter(&mut world, 2, &[DELETE]).is_err());
    }

    #[test]
    fn a_loaded_partition_is_stored_so_that_the_last_release_reads_no_change() {
        let mut world = world();
        alter(&mut world, 1, &[ENABLE, DELETE]).expect("it may be tiered");
        let identity = Command::Tier(TierCommand::SetIdentity(id(9)));
        apply(&mut world, &identity).expect("it is the first");
        assert!(!world.metadata.is_start_in_bucket(id(1), 0));
        let command = Command::Tier(TierCommand::NoteLoaded(LoadedPartitions {
            identity: id(9),
            id: id(1),
            partitions: vec![0],
        }));

        let stored = encode_change(&world.metadata.decide(&command).expect("it is tiered"));
        apply(&mut world, &command).expect("it is tiered");

        let json: serde_json::Value = serde_json::from_slice(&stored[2..]).expect("it is JSON");
        assert_eq!(json["change"]["tier"]["SetIdentity"], id(9).to_string());
        let is_known = [0, 1].map(|it| world.metadata.is_start_in_bucket(id(1), it));
        assert_eq!(is_known, [true, false]);
        alter(&mut world, 1, &[(DELETE_ON_DISABLE, "true")]).expect("it may be disabled");
        assert!(world.metadata.tiers.loaded.is_empty());
    }

    #[test]
    fn a_start_is_noted_only_by_the_present_leader_and_from_its_present_value() {
        let mut world = world();
        alter(&mut world, 1, &[ENABLE, DELETE]).expect("it may be tiered");
        let topic = world.metadata.tiered_topic(id(1)).expect("it has that id");
        let leader = world.metadata.leader_of(topic.partition(0).expect("one"));
        let (_, epoch) = leader.expect("its nodes run");
        let mut note = |epoch, from, to| {
            let changes = vec![StartChange {
                partition: 0,
                epoch,
                from,
                to,
            }];
            let command = Command::Tier(TierCommand::NoteStarts { id: id(1), changes });
            _ = apply(&mut world, &command);
            world.metadata.noted_start(id(1), 0).0
        };

        assert_eq!(note(LeaderEpoch(epoch.0 - 1), 0, 5), 0);
        assert_eq!(note(epoch, 0, 5), 5);
        assert_eq!(note(epoch, 5, 9), 9);
        assert_eq!(note(epoch, 0, 5), 9);

        alter(&mut world, 1, &[(DELETE_ON_DISABLE, "true")]).expect("it may be disabled");
        assert!(world.metadata.tiers.starts.is_empty());
    }

    #[test]
    fn a_former_prefix_has_a_tombstone_and_is_never_used_again() {
        let mut world = world();
        let tier = |world: &mut World, command| apply(world, &Command::Tier(command));
        alter(&mut world, 1, &[ENABLE, DELETE]).expect("it may be tiered");
        tier(&mut world, TierCommand::SetIdentity(id(9))).expect("it is the first");
        let second = tier(&mut world, TierCommand::SetIdentity(id(8)));
        assert_eq!(second, Err(Refusal::Unchanged));

        alter(&mut world, 1, &[(DELETE_ON_DISABLE, "true")]).expect("it may be disabled");
        assert!(alter(&mut world, 1, &[ENABLE, DELETE]).is_err());
        alter(&mut world, 2, &[ENABLE, DELETE]).expect("the id is new");
        let deletion = Command::DeleteTopic { id: world.id("t") };
        apply(&mut world, &deletion).expect("it exists");

        assert_eq!(world.metadata.tiers.tombstones, [id(1), id(2)].into());
        tier(&mut world, TierCommand::RemoveTombstone(id(1))).expect("it has one");
        assert_eq!(world.metadata.tiers.identity, Some(id(9)));
        tier(&mut world, TierCommand::RemoveTombstone(id(2))).expect("it has one");
        assert!(world.metadata.tiers.is_empty());
    }
}
