//! Validates commands, and computes the resulting metadata changes.

use std::ops::Range;
use std::sync::Arc;

use uuid::Uuid;

use super::change::{Change, ChangeKind, TopicChange};
use super::command::{BrokerScope, Command, Placement};
use super::edit::edited;
use super::metadata::Metadata;
use super::name::{BadTopicName, check_topic_name};
use super::reassignment::moved;
use super::replicas::MIN_ISR_KEY;
use super::topic::{INTERNAL_TOPICS, Run, Topic};
use super::width::Width;
use thalweg_access::{AccessCommand, AccessRefusal};
use thalweg_base::limits::{
    GROUPS_CONFIGURED_MAX, PARTITIONS_PER_NODE_MAX, PARTITIONS_PER_TOPIC_MAX,
};
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_journal::{JournalError, StreamId};
use thalweg_log::{ConfigError, LeaderEpoch, Overrides, TopicConfig};

/// The size of a producer id block (Kafka's `ProducerIdsBlock`).
pub const PRODUCER_IDS_PER_BLOCK: u32 = 1_000;

/// Producer ids skipped after damage to the log or loss of the quorum. It exceeds the number
/// allocated between two changes of another kind, which occur every minute.
pub(super) const PRODUCER_IDS_SKIPPED: u32 = 1 << 30;

/// The reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// TOPIC_ALREADY_EXISTS
    TopicExists { name: Arc<str> },
    /// INVALID_TOPIC_EXCEPTION: the name is illegal. `why` is the message for the client.
    InvalidTopicName { why: Box<str> },
    /// INVALID_TOPIC_EXCEPTION: `a.b` and `a_b` would share a name in metrics.
    TopicNameCollides { name: Box<str>, with: Arc<str> },
    /// UNKNOWN_TOPIC_OR_PARTITION, or UNKNOWN_TOPIC_ID.
    UnknownTopic,
    /// INVALID_PARTITIONS: the new partition count is outside `min..=max`.
    InvalidPartitions { found: u32, min: u32, max: u32 },
    /// POLICY_VIOLATION: the total partition count would exceed the limit per node.
    TooManyPartitions { max: u32 },
    /// INVALID_REPLICA_ASSIGNMENT: the shard does not exist, or no shard is available.
    UnknownShard { shard: Option<ShardId> },
    /// INVALID_CONFIG
    InvalidConfig(ConfigError),
    /// The topic id is in use or reserved. The proposer retries with another.
    IdTaken,
    /// The cluster id is already set.
    AlreadyStarted,
    /// The command would have no effect, such as a repeated registration or an election without
    /// partitions.
    Unchanged,
    /// INVALID_REPLICA_ASSIGNMENT: the partition cannot have these replicas.
    InvalidReplicas { why: Box<str> },
    /// INVALID_REQUEST: the target node cannot execute the command.
    NotPossible { why: Box<str> },
    /// DUPLICATE_BROKER_REGISTRATION: another live process is registered with this node id.
    NodeLives { node: NodeId },
    /// INELIGIBLE_REPLICA: this node or incarnation is not eligible for the requested role.
    NotAReplica { node: NodeId },
    /// INVALID_REPLICATION_FACTOR: more replicas than nodes.
    TooFewNodes { found: u16, live: u16 },
    /// INVALID_UPDATE_VERSION: the command is based on a stale version of the replica set.
    Outdated,
    /// The journal rejected the write, so the command had no effect.
    Journal(JournalError),
    /// NOT_CONTROLLER: no controller decided a client's command in time. It never takes effect.
    NoController,
    /// NOT_CONTROLLER: a client's command was delayed, and a later one may have changed the same
    /// resource. It never takes effect.
    Superseded,
    /// REQUEST_TIMED_OUT: a client's command has no result at its deadline. It may be committed.
    TimedOut,
}

impl From<BadTopicName<'_>> for Refusal {
    fn from(bad: BadTopicName<'_>) -> Self {
        let why = bad.to_string().into();
        Self::InvalidTopicName { why }
    }
}

impl From<ConfigError> for Refusal {
    fn from(error: ConfigError) -> Self {
        Self::InvalidConfig(error)
    }
}

impl Metadata {
    /// Validates `command` and returns the resulting change, without applying it.
    pub fn decide(&self, command: &Command) -> Result<Change, Refusal> {
        let kind = self.with_storage_failover(self.decide_kind(command)?);
        self.assert_invariants(&kind);
        let version = self.version() + 1;
        Ok(Change { version, kind })
    }

    pub(super) fn decide_kind(&self, command: &Command) -> Result<ChangeKind, Refusal> {
        match command {
            Command::FirstStart { cluster_id } => self.first_start(cluster_id),
            Command::RegisterNode { node, shards } => self.register(*node, shards),
            Command::Roster(node, command) => self.decide_roster(*node, command),
            Command::ElectLeaders { after } => self.elect_leaders(*after),
            Command::BeginEpoch { term } => Ok(ChangeKind::ControllerEpoch { term: *term }),
            Command::CreateTopic {
                name,
                id,
                partitions,
                placement,
                configs,
            } => self.create_topic(name, *id, *partitions, placement, configs),
            Command::DeleteTopic { id } => self.delete_topic(*id),
            Command::CreatePartitions {
                id,
                total,
                placement,
            } => self.create_partitions(*id, *total, placement),
            Command::AlterConfig {
                id,
                ends_pause,
                configs,
                minimum,
            } => {
                let configs = self.require_topic(*id)?.replaced_overrides(configs)?;
                self.alter_config(*id, &configs, *minimum, *ends_pause)
            }
            Command::EditConfig {
                id,
                ends_pause,
                edits,
                minimum,
            } => {
                let configs = self.require_topic(*id)?.edited_overrides(edits)?;
                self.alter_config(*id, &configs, *minimum, *ends_pause)
            }
            Command::AlterBrokerConfig { scope, configs } => {
                self.alter_broker(*scope, configs.clone())
            }
            Command::EditBrokerConfig { scope, edits } => {
                self.alter_broker(*scope, edited(self.broker_overrides(*scope), edits)?)
            }
            Command::AlterGroupConfig { group, configs } => {
                self.alter_group(group, configs.clone())
            }
            Command::EditGroupConfig { group, edits } => {
                self.alter_group(group, edited(self.group_overrides(group), edits)?)
            }
            Command::NextProducerIdBlock => Ok(self.producer_ids(PRODUCER_IDS_PER_BLOCK)),
            Command::SkipProducerIds => Ok(self.skipped_producer_ids()),
            Command::NoteRetentionClock { at } => Ok(ChangeKind::RetentionClock { at: *at }),
            Command::EnrollNode { node, facts, found } => {
                self.register_incarnation(*node, facts, found)
            }
            Command::FenceNode {
                node,
                process,
                at,
                also,
            } => self.fence(*node, *process, *at, also),
            Command::DrainNode { node, process } => self.drain(*node, *process),
            Command::Condition(node, command) => self.decide_condition(*node, *command),
            Command::PrepareSets { replicas, kind } => self.prepare(replicas, kind, false),
            Command::PrepareRelaxedSets { replicas, kind } => self.prepare(replicas, kind, true),
            Command::EnterInSync {
                set,
                version,
                node,
                process,
            } => self.expand_isr(*set, *version, *node, *process),
            Command::DistrustLeader { set, epoch, by } => self.depose_leader(*set, *epoch, *by),
            Command::LeaveInSync {
                set,
                version,
                node,
                has_lost,
            } => self.shrink_isr(*set, *version, *node, *has_lost),
            Command::StepDown { set, epoch } => self.step_down(*set, *epoch),
            Command::ReplicateTopic { id, factor, kind } => self.replicate(*id, *factor, kind),
            Command::PreferLeaders { of } => self.elect_preferred(of.as_deref()),
            Command::TransferLeadership { set, version } => {
                self.transfer_leadership(*set, *version)
            }
            Command::ReportLostRecords { set } => self.note_lost_records(*set),
            Command::ReportLogs {
                mark,
                started,
                reports,
            } => self.report_logs(mark, *started, false, reports, &[]),
            Command::ReportLogDetails {
                mark,
                started,
                reports,
                details,
                had_clean_shutdown,
            } => self.report_logs(mark, *started, *had_clean_shutdown, reports, details),
            Command::ElectReported { overdue } => self.elect_reported(overdue),
            Command::ElectByPartition {
                id,
                set,
                is_overdue,
            } => self.elect_by_partition(*id, *set, *is_overdue),
            Command::ElectUnclean { id, partitions } => self.elect_unclean(*id, partitions),
            Command::ApplyMinimum { id, configured } => self.apply_min_isr(*id, *configured),
            Command::ApplyDurability { id, flushed } => self.apply_durability(*id, *flushed),
            Command::DeleteSets { sets } => self.delete_sets(sets),
            Command::Access(command) => self.decide_access(command),
            Command::NoteSafeguards(node, it) => self.decide_safeguards(*node, it),
            Command::Tier(command) => self.decide_tier(command),
            Command::SwitchShard(switch) => self.switch_shard(switch),
            Command::Balance(command) => self.decide_balance(*command),
            Command::AddReplicas {
                id,
                first,
                replicas,
                kind,
            } => self.reassign(*id, (*first..).zip(replicas.iter().map(Some)), kind),
            Command::Reassign {
                id,
                first,
                replicas,
                kind,
            } => self.reassign(
                *id,
                (*first..).zip(replicas.iter().map(Option::as_ref)),
                kind,
            ),
            Command::ReassignListed { id, groups, kind } => self.reassign_listed(*id, groups, kind),
            Command::CompleteMove { id, set, version } => self.complete_move(*id, *set, *version),
            Command::ReplaceMissingShards { id } => self.replace_missing_shards(*id),
            Command::RestoreReturnedPartitions { id } => self.restore_returned_partitions(*id),
        }
    }

    /// Handles the commands that change users, ACLs or client quotas.
    fn decide_access(&self, command: &AccessCommand) -> Result<ChangeKind, Refusal> {
        match self.access.decide(command) {
            Ok(change) => Ok(ChangeKind::Access(Arc::new(change))),
            Err(AccessRefusal::Unchanged) => Err(Refusal::Unchanged),
            Err(AccessRefusal::TooLarge(why)) => Err(Refusal::NotPossible { why: why.into() }),
        }
    }

    /// Validates `command` and applies the resulting change.
    pub fn apply(&mut self, command: &Command) -> Result<Change, Refusal> {
        let change = self.decide(command)?;
        self.apply_change(&change);
        Ok(change)
    }

    fn delete_topic(&self, id: Uuid) -> Result<ChangeKind, Refusal> {
        let (topic, what) = (self.require_topic(id)?.clone(), TopicChange::Deleted);
        Ok(ChangeKind::Topic { topic, what })
    }

    fn first_start(&self, cluster_id: &str) -> Result<ChangeKind, Refusal> {
        if !self.cluster_id().is_empty() {
            return Err(Refusal::AlreadyStarted);
        }
        Ok(ChangeKind::ClusterNamed {
            cluster_id: cluster_id.into(),
        })
    }

    fn register(&self, node: NodeId, shards: &[ShardId]) -> Result<ChangeKind, Refusal> {
        self.check_not_removed(node)?;
        if self.nodes.get(&node).is_some_and(|it| **it == *shards) {
            return Err(Refusal::Unchanged);
        }
        Ok(ChangeKind::NodeRegistered {
            node,
            shards: shards.into(),
        })
    }

    fn elect_leaders(&self, after: LeaderEpoch) -> Result<ChangeKind, Refusal> {
        if self.partition_count() == 0 {
            return Err(Refusal::Unchanged);
        }
        let latest = self.highest_epoch.max(after);
        Ok(ChangeKind::LeadersElected {
            epoch: LeaderEpoch(latest.0.saturating_add(1)),
        })
    }

    /// Checks that a new topic may have this name.
    ///
    /// # Errors
    /// `InvalidTopicName`, `TopicExists` or `TopicNameCollides`.
    pub fn check_new_name(&self, name: &str) -> Result<(), Refusal> {
        check_topic_name(name)?;
        if let Some(topic) = self.topic(name) {
            let name = topic.name.clone();
            return Err(Refusal::TopicExists { name });
        }
        match self.collision(name) {
            Some(with) => Err(Refusal::TopicNameCollides {
                name: name.into(),
                with: with.into(),
            }),
            None => Ok(()),
        }
    }

    fn create_topic(
        &self,
        name: &str,
        id: Uuid,
        partitions: u32,
        placement: &Placement,
        configs: &Overrides,
    ) -> Result<ChangeKind, Refusal> {
        self.check_new_name(name)?;
        if is_reserved(id) || self.topic_by_id(id).is_some() {
            return Err(Refusal::IdTaken);
        }
        let configs = self.with_mirror_state(name, None, with_internal_policy(name, configs))?;
        let configs = &self.with_tiering(name, None, configs)?;
        let config = TopicConfig::from_overrides(configs)?;
        self.check_shard_count(name, configs)?;
        let is_relaxed = self.is_relaxed(name, configs, &config);
        let width = Width::of_new(name, &config, self.replicas_per_node(partitions, placement));
        let topic = Topic {
            name: name.into(),
            id,
            overrides: configs.clone(),
            runs: vec![self.new_run(0..partitions, placement, &width, is_relaxed)?],
            config: Arc::new(config),
        };
        Ok(topic.changed(TopicChange::Created))
    }

    fn create_partitions(
        &self,
        id: Uuid,
        total: u32,
        placement: &Placement,
    ) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.require_topic(id)?);
        let from = topic.partition_count();
        let is_relaxed = self.is_topic_relaxed(&topic);
        let run = self.new_run(
            from..total,
            placement,
            &Width::of(&topic, self.replicas_per_node(total, placement)),
            is_relaxed,
        )?;
        let mut sets = run.sets.iter().filter_map(|id| self.set(*id));
        if sets.any(|set| set.kind != topic.with_min_isr(&set.kind, set.nodes.len())) {
            return Err(Refusal::Outdated);
        }
        topic.runs.push(run);
        Ok(topic.changed(TopicChange::Grown { from }))
    }

    fn alter_config(
        &self,
        id: Uuid,
        configs: &Overrides,
        default_minimum: Option<u16>,
        ends_pause: Option<WallMs>,
    ) -> Result<ChangeKind, Refusal> {
        let mut topic = Topic::clone(self.require_topic(id)?);
        let configs = with_internal_policy(&topic.name, configs);
        let configs = self.with_mirror_state(&topic.name, Some(&topic), configs)?;
        let configs = &self.with_tiering(&topic.name, Some(&topic), configs)?;
        let ended_pause = ends_pause.or(topic.config.ended_pause);
        if topic.overrides == *configs && topic.config.ended_pause == ended_pause {
            return Err(Refusal::Unchanged);
        }
        let mut config = TopicConfig::from_overrides(configs)?;
        self.check_shard_count(&topic.name, configs)?;
        config.ended_pause = ended_pause;
        let configured = configs.get(MIN_ISR_KEY);
        let minimum = configured.and_then(|configured| configured.trim().parse().ok());
        let minimum = minimum.or(default_minimum);
        let minimum = minimum.filter(|_| topic.overrides.get(MIN_ISR_KEY) != configured);
        topic.config = Arc::new(config);
        topic.overrides = configs.clone();
        let sets = match minimum {
            Some(minimum) => self.change_min_isr(&mut topic, |_| minimum),
            None => Vec::new(),
        };
        if sets.is_empty() {
            Ok(topic.changed(TopicChange::Configured))
        } else {
            moved(topic, sets)
        }
    }

    fn producer_ids(&self, count: u32) -> ChangeKind {
        let first = self.history.producer_ids_from(self.next_producer_id, count);
        ChangeKind::ProducerIds { first, count }
    }

    pub(super) fn skipped_producer_ids(&self) -> ChangeKind {
        ChangeKind::ProducerIds {
            first: self.next_producer_id,
            count: PRODUCER_IDS_SKIPPED,
        }
    }

    fn alter_broker(&self, scope: BrokerScope, configs: Overrides) -> Result<ChangeKind, Refusal> {
        if *self.broker_overrides(scope) == configs {
            return Err(Refusal::Unchanged);
        }
        let configs = Arc::new(configs);
        Ok(ChangeKind::BrokerConfig { scope, configs })
    }

    fn alter_group(&self, group: &str, configs: Overrides) -> Result<ChangeKind, Refusal> {
        let before = self.group_overrides(group);
        if *before == configs {
            return Err(Refusal::Unchanged);
        }
        if before.is_empty() && self.group_configs.len() >= GROUPS_CONFIGURED_MAX {
            let why = format!("{GROUPS_CONFIGURED_MAX} groups have a configuration already");
            return Err(Refusal::NotPossible { why: why.into() });
        }
        let (group, configs) = (group.into(), Arc::new(configs));
        Ok(ChangeKind::GroupConfig { group, configs })
    }

    pub(super) fn require_topic(&self, id: Uuid) -> Result<&Arc<Topic>, Refusal> {
        self.topic_by_id(id).ok_or(Refusal::UnknownTopic)
    }

    /// Assigns the new `partitions` of a topic to shards and replica sets.
    fn new_run(
        &self,
        partitions: Range<u32>,
        placement: &Placement,
        width: &Width,
        is_relaxed: bool,
    ) -> Result<Run, Refusal> {
        let (first, total) = (partitions.start, partitions.end);
        let (min, max) = (first + 1, PARTITIONS_PER_TOPIC_MAX);
        if total < min || total > max {
            let found = total;
            return Err(Refusal::InvalidPartitions { found, min, max });
        }
        let count = total - first;
        let max = PARTITIONS_PER_NODE_MAX;
        if self.partition_count() + count > max {
            return Err(Refusal::TooManyPartitions { max });
        }
        let (shards, sets) = match placement {
            Placement::Replicated { replicas, kind } => {
                // A proposer with older metadata may have prepared the other sets. The controller
                // then moves the topic.
                let sets = |is_relaxed| self.sets_for(count, replicas, width, kind, is_relaxed);
                let sets = sets(is_relaxed).or_else(|why| sets(!is_relaxed).or(Err(why)))?;
                sets.iter().map(|set| (set.shard, set.id)).unzip()
            }
            Placement::Spread
            | Placement::Among(_)
            | Placement::Local { .. }
            | Placement::Listed(_) => (self.shards_for(count, placement, width)?, Vec::new()),
        };
        Ok(Run {
            first,
            count,
            first_stream: StreamId(self.next_stream),
            shards,
            sets,
        })
    }

    /// Returns the shards to which `count` new partitions are assigned round-robin.
    fn shards_for(
        &self,
        count: u32,
        placement: &Placement,
        width: &Width,
    ) -> Result<Vec<ShardId>, Refusal> {
        // In a cluster, a partition without a replica set is on the founding node.
        let founder = self.founder.filter(|_| !self.members.facts.is_empty());
        let nodes = self.nodes.iter();
        let nodes = nodes.filter(|(node, _)| founder.is_none_or(|founder| founder == **node));
        let mut shards: Vec<ShardId> = nodes.flat_map(|(_, it)| it.iter().copied()).collect();
        shards.sort_by_key(|shard| (self.load(*shard), *shard));
        let mut directory_numbers = founder.map_or(&[][..], |it| self.directories_of(it));
        match placement {
            Placement::Spread | Placement::Replicated { .. } => {}
            Placement::Among(some) => shards.retain(|shard| some.contains(shard)),
            Placement::Local {
                working,
                directories,
            } => {
                shards.retain(|shard| working.contains(shard));
                directory_numbers = directories;
            }
            Placement::Listed(listed) => {
                let unknown = |shard: &&ShardId| !shards.contains(shard);
                if let Some(shard) = listed.iter().find(unknown).copied() {
                    return Err(Refusal::UnknownShard { shard: Some(shard) });
                }
                shards.clone_from(listed);
            }
        }
        // Every partition without a replica set on such a shard counts as lost.
        let is_lost = |shard: &mut ShardId| self.members.lost.contains(shard);
        if shards.extract_if(.., is_lost).count() > 0 && shards.is_empty() {
            let why = "the only disk of the topic was lost: see 'thalweg cluster elect'";
            return Err(Refusal::NotPossible { why: why.into() });
        }
        if !matches!(placement, Placement::Listed(_)) {
            let chosen = width.choose(shards.clone(), 1, directory_numbers);
            shards.retain(|shard| chosen.contains(shard));
        }
        shards.truncate(count as usize);
        if shards.is_empty() {
            return Err(Refusal::UnknownShard { shard: None });
        }
        Ok(shards)
    }
}

/// Adds `cleanup.policy=compact` to the configs of an internal topic that have no policy. The
/// broker's default would let retention delete committed offsets and the state of transactions.
fn with_internal_policy(topic: &str, configs: &Overrides) -> Overrides {
    let mut configs = configs.clone();
    if INTERNAL_TOPICS.contains(&topic) {
        let policy = configs.entry("cleanup.policy".to_owned());
        policy.or_insert_with(|| "compact".to_owned());
    }
    configs
}

/// Returns true for the ids that Kafka reserves for "no topic" and its metadata (`Uuid.RESERVED`).
fn is_reserved(id: Uuid) -> bool {
    id.as_u128() <= 1
}

#[cfg(test)]
mod tests;
