//! Keeps the target's topics, partitions and configs in step with the source's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::RunOptions;
use crate::access;
use crate::checkpoint::{CaughtUp, Checkpoint};
use crate::configs::{self, BrokerConfigs, Configs, Described, NewTopic, backup_configs};
use crate::later_writes::{changed_reports, later_writes};
use crate::network::Side;
use crate::routing::{Client, Topology};
use crate::selection::{Selected, add_hidden, copies_of};
use crate::state::{self, Binding, Change, Key, Parts, Promotion, State};
use crate::tasks::{Context, millis};
use crate::tiering::{enabling, lacks_store, policy_conflict, with_valid_limits};
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

/// Why a topic is not copied in the round that has created it.
pub const JUST_CREATED: &str = "it has just been created";

/// The reason of the state `SourceDeleted`.
pub const SOURCE_DELETED: &str = "the source has deleted it; keep the copy with `thalweg mirror \
    run --exclude`, delete it, or make it writable with `thalweg mirror promote --force`";

/// A topic of the target that is in the state `mirroring`, and belongs to this source.
#[derive(Clone, Debug)]
pub struct Copy {
    pub name: Arc<str>,
    pub target_id: Uuid,
    pub binding: Binding,
    /// For how long the source's compaction keeps markers, or 0 if that is not known.
    pub delete_retention_ms: i64,
    /// Whether the source has deleted its topic.
    pub is_deleted: bool,
    /// The stored checkpoint of each partition that the target has.
    pub checkpoints: Vec<Option<Checkpoint>>,
    /// Why the copy is stopped for good.
    pub stop: Option<String>,
}

/// The result of one round.
#[derive(Debug, Default)]
pub struct Round {
    pub copies: Vec<Copy>,
    /// The selected topics that are not copied, and why.
    pub obstacles: BTreeMap<Arc<str>, Failure>,
    /// The copies that are no longer `mirroring`.
    promoted: Vec<Arc<str>>,
    /// Whether topics or partitions were created, so that the next round should follow at once.
    pub has_created: bool,
    pub has_state_topic: bool,
    /// The size of the largest request that the target accepts.
    pub request_bytes_max: Option<usize>,
    /// The id of the source's cluster.
    pub cluster_id: String,
    pub errors: Vec<Failure>,
    /// What the operator should know once.
    pub remarks: Vec<String>,
}

/// A cluster's topics, and the configs of the selected ones.
pub struct View {
    pub topology: Topology,
    pub configs: BTreeMap<Arc<str>, Result<Described, Failure>>,
}

/// The changes that a round makes on the target.
#[derive(Default)]
struct Plan {
    state: Vec<Change>,
    /// The configs that make a topic a backup, which must precede the binding that says so.
    backups: Vec<(Arc<str>, Configs)>,
    topics: Vec<NewTopic>,
    partitions: Vec<(Arc<str>, i32)>,
    configs: Vec<(Arc<str>, Configs)>,
    /// The configs that tier a copy. They are sent apart, so that a refusal holds up no others.
    tiering: Vec<(Arc<str>, Configs)>,
}

/// Runs the rounds, and keeps what they need to remember.
pub struct TopicSync<'a> {
    source: Client<'a>,
    target: Client<'a>,
    options: &'a RunOptions,
    state: State,
    /// The copies whose source had another topic id in the last round. A broker's metadata may be
    /// outdated, so a copy is stopped only if that is seen twice.
    suspects: BTreeSet<Uuid>,
    /// The copies whose ACLs the target had in an earlier round, or `None` before the first.
    protected: Option<BTreeSet<Uuid>>,
}

impl Copy {
    pub fn caught_up_at(&self, time_ms: i64) -> CaughtUp {
        CaughtUp {
            time_ms,
            delete_retention_ms: self.delete_retention_ms,
        }
    }
}

impl View {
    /// Describes the topics that `is_selected` accepts.
    pub async fn read(
        client: &mut Client<'_>,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let before = client.topology().await?;
        let names = Vec::from_iter(before.topics.keys().filter(|it| is_selected(it)).cloned());
        let described = client.describe_configs(&names, Described::of).await?;
        // Configs are requested by name, so they may be those of a topic that was created again.
        let topology = client.topology().await?;
        let id_in = |topology: &Topology, name: &str| topology.topics.get(name).map(|it| it.id);
        let configs = names.into_iter().zip(described);
        let configs = configs.filter(|(name, _)| id_in(&before, name) == id_in(&topology, name));
        Ok(Self {
            configs: configs.collect(),
            topology,
        })
    }

    /// Returns the configs of a topic that exists.
    pub fn configs_of(&self, name: &str) -> Result<&Described, Failure> {
        self.topology.topic(name)?;
        match self.configs.get(name) {
            Some(described) => described.as_ref().map_err(Failure::clone),
            None => Err(Failure::try_again(JUST_CREATED)),
        }
    }
}

/// Describes a source topic that has another id than the one that was copied.
pub fn created_again() -> String {
    "the source's topic was deleted and created again".to_owned()
}

/// Returns why a topic of the target cannot be a copy of the source's, if so.
pub fn check_owner(binding: &Binding, source: &Topology, name: &str) -> Result<(), Failure> {
    if binding.cluster_id == source.cluster_id {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "{name} is a copy from the cluster {}, and --from names the cluster {}",
        binding.cluster_id, source.cluster_id
    )))
}

/// Returns whether the source's topic is another than the one that was copied. A topic gets an id
/// when its cluster is upgraded to Kafka 2.8.
pub fn is_replaced(binding: &Binding, source_id: Uuid) -> bool {
    !binding.topic_id.is_nil() && !source_id.is_nil() && binding.topic_id != source_id
}

/// Describes a topic of the target that is no copy. `source` has the configs of the source's.
pub fn exists_already(name: &str, source: Option<&Described>) -> Failure {
    if source.is_some_and(|it| it.state == MirrorState::Mirroring) {
        return Failure::usage(format!(
            "{name} is a copy on the source, and an ordinary topic on the target; are --from and \
             --to exchanged?"
        ));
    }
    Failure::failed(format!(
        "the target has a topic {name} that is no copy; use --exclude, or delete it there if it \
         has no records that you need. A client that names a missing topic creates it, unless \
         auto.create.topics.enable is false"
    ))
}

/// Fails for a copy that is neither `mirroring` nor promoted.
pub fn check_state(state: MirrorState, promotion: Option<&Promotion>) -> Result<(), Failure> {
    match (state, promotion) {
        (MirrorState::Mirroring, _) => Ok(()),
        (_, Some(promotion)) if promotion.is_complete => Ok(()),
        (MirrorState::None, None) => {
            Err(Failure::failed("it was made writable without a promotion"))
        }
        _ => Err(Failure::try_again(
            "it is read-only, or its promotion is not finished; repeat `thalweg mirror promote`",
        )),
    }
}

impl<'a> TopicSync<'a> {
    pub fn new(context: Context<'a>, options: &'a RunOptions) -> Self {
        Self {
            source: Client::new(context, Side::Source),
            target: Client::new(context, Side::Target),
            options,
            state: State::default(),
            suspects: BTreeSet::new(),
            protected: None,
        }
    }

    pub async fn round(&mut self) -> Result<Round, Failure> {
        let is_selected = |name: &str| self.options.topics.contains(name);
        let mut source = View::read(&mut self.source, is_selected).await?;
        let target = View::read(&mut self.target, is_selected).await?;
        source.topology.check_differs_from(&target.topology)?;
        // The state is read last. `reverse` writes it before it sets `mirroring`.
        self.state.update(&mut self.target, Parts::All).await?;
        let mut known = copies_of(&self.state, &source.topology.cluster_id, &target.topology);
        let is_first_run = known.is_empty();
        known.extend_from_slice(&self.options.topics.probes);
        add_hidden(&mut self.source, &mut source.topology, known, is_selected).await?;
        let (mut round, mut plan) = (Round::default(), Plan::default());
        round.cluster_id.clone_from(&source.topology.cluster_id);
        if is_first_run {
            check_direction(&source, &target)?;
        }
        round.has_state_topic = target.topology.topics.contains_key(state::STATE_TOPIC);
        if !round.has_state_topic && !source.configs.is_empty() {
            state::create(&mut self.target).await?;
        }
        let views = [&source.topology, &target.topology];
        round
            .errors
            .extend(self.options.topics.check_names(views).err());
        let suspects = std::mem::take(&mut self.suspects);
        let names = views.into_iter().flat_map(|it| it.topics.keys());
        for name in BTreeSet::from_iter(names.filter(|it| is_selected(it))) {
            let planned = match target.topology.topics.contains_key(name) {
                true => self.plan_copy(name, [&source, &target], &suspects, &mut round, &mut plan),
                false => self.plan_creation(name, &source, &mut plan),
            };
            if let Err(failure) = planned {
                round.obstacles.insert(name.clone(), failure);
            }
        }
        let new = plan.topics.iter().map(|it| &*it.name);
        let copied = Vec::from_iter(new.chain(round.copies.iter().map(|it| &*it.name)));
        if self.protected.is_none() && !self.options.skips_acls && !copied.is_empty() {
            let clients = [&mut self.source, &mut self.target];
            access::check_any_protected(clients, views, &self.state, &copied).await?;
        }
        self.perform(plan, &target.topology, &mut round).await?;
        self.note_later_writes([&source, &target], &mut round)
            .await?;
        self.follow_access(views, &mut round).await;
        self.forget_obstacles(&round, &target.topology).await?;
        if !self.suspects.is_empty() {
            self.source.switch_broker();
        }
        Ok(round)
    }

    /// Copies ACLs and quotas, and turns the copies that lack their ACLs into obstacles. A passing
    /// failure does not interrupt a copy that has had them.
    async fn follow_access(&mut self, views: [&Topology; 2], round: &mut Round) {
        let protected = self.protected.get_or_insert_default();
        // Once all topics are promoted, the source may be dismantled, and its ACLs with it.
        if round.copies.is_empty() {
            return;
        }
        let clients = [&mut self.source, &mut self.target];
        let missing = access::follow(clients, views, &mut self.state, self.options, round).await;
        if let Some(missing) = missing {
            round.copies.retain(|copy| {
                let is_exposed = !protected.contains(&copy.target_id);
                let obstacle = missing.obstacle_to(&copy.name).filter(|_| is_exposed);
                let is_kept = obstacle.is_none();
                (round.obstacles).extend(obstacle.map(|it| (copy.name.clone(), it)));
                is_kept
            });
        }
        *protected = round.copies.iter().map(|it| it.target_id).collect();
    }

    /// Notes the promoted topics that the source has written to.
    async fn note_later_writes(
        &mut self,
        [source, target]: [&View; 2],
        round: &mut Round,
    ) -> Result<(), Failure> {
        let written = later_writes(
            self.source.context,
            [source, target],
            &self.state,
            &round.promoted,
        )
        .await;
        let changes = changed_reports(&self.state, &target.topology, &round.promoted, &written);
        round
            .errors
            .extend(written.into_iter().map(|(_, failure)| failure));
        self.state.write(&mut self.target, changes).await
    }

    /// Removes the stored obstacles that are overcome, or no longer selected or reported.
    async fn forget_obstacles(&mut self, round: &Round, target: &Topology) -> Result<(), Failure> {
        let (now_ms, stale_ms) = (
            self.target.context.net.wall_ms(),
            millis(self.options.timing.stale),
        );
        let selected = Selected::of(&self.state, &round.cluster_id, target, &self.options.timing)?;
        let outdated = self.state.obstacles.iter().filter(|(name, reported)| {
            match self.options.topics.contains(name) {
                true => !round.obstacles.contains_key(name.as_str()),
                false => !selected.requires(name) || now_ms.abs_diff(reported.time_ms) > stale_ms,
            }
        });
        let changes = outdated.map(|(name, _)| Change::remove(Key::Obstacle(name.clone())));
        self.state.write(&mut self.target, changes.collect()).await
    }

    fn plan_creation(
        &self,
        name: &Arc<str>,
        source: &View,
        plan: &mut Plan,
    ) -> Result<(), Failure> {
        plan.topics.push(NewTopic {
            name: name.clone(),
            partitions: source.topology.topic(name)?.partition_count(),
            configs: source.configs_of(name)?.for_new_copy(self.options.keep),
        });
        Ok(())
    }

    fn plan_copy(
        &mut self,
        name: &Arc<str>,
        [source, target]: [&View; 2],
        suspects: &BTreeSet<Uuid>,
        round: &mut Round,
        plan: &mut Plan,
    ) -> Result<(), Failure> {
        let on_source = source.topology.topics.get(name);
        let topic = &target.topology.topics[name];
        let stored = self.state.bindings.get(&topic.id);
        if on_source.is_none()
            && stored.is_none_or(|it| it.cluster_id != source.topology.cluster_id)
        {
            return Ok(());
        }
        stored.map_or(Ok(()), |it| check_owner(it, &source.topology, name))?;
        let (configs, of_source) = (target.configs_of(name)?, source.configs_of(name).ok());
        let source_id = on_source.map_or(Uuid::nil(), |it| it.id);
        let is_replaced = stored.is_some_and(|it| is_replaced(it, source_id));
        if configs.state != MirrorState::Mirroring {
            stored.ok_or_else(|| exists_already(name, of_source))?;
            round.promoted.push(name.clone());
            return check_state(configs.state, self.state.promotions.get(&topic.id));
        }
        // A backup whose binding was lost with the state topic still has its configs.
        let is_backup =
            stored.is_none() && configs.is_backup() && !source.configs_of(name)?.is_backup();
        let retention = of_source
            .filter(|_| !is_replaced)
            .map(Described::retention_values);
        let seen = Binding {
            cluster_id: source.topology.cluster_id.clone(),
            topic_id: source_id,
            keep: self.options.keep || is_backup,
            was_compacted: configs.is_compacted() || of_source.is_some_and(Described::is_compacted),
            retention: retention.unwrap_or_default(),
        };
        let binding = plan_binding(name, (topic.id, configs), stored, seen, plan);
        let stop = self.stop_of(topic.id, is_replaced, suspects);
        let checkpoint = |index| self.state.checkpoints.get(&(topic.id, index)).cloned();
        let copy = Copy {
            name: name.clone(),
            target_id: topic.id,
            binding,
            delete_retention_ms: of_source
                .and_then(|it| it.number("delete.retention.ms"))
                .unwrap_or(0),
            is_deleted: on_source.is_none(),
            checkpoints: (0..topic.partition_count()).map(checkpoint).collect(),
            stop,
        };
        if copy.stop.is_none() && !is_replaced && on_source.is_some() {
            let planned = plan_changes(&copy, source, configs, round, plan);
            round.errors.extend(planned.err());
        }
        round.copies.push(copy);
        Ok(())
    }

    /// Returns why a copy is stopped for good. `suspects` are those of the last round.
    fn stop_of(
        &mut self,
        id: Uuid,
        is_replaced: bool,
        suspects: &BTreeSet<Uuid>,
    ) -> Option<String> {
        let stored = self.state.stops.get(&id).cloned();
        if !is_replaced || stored.is_some() {
            return stored;
        }
        self.suspects.insert(id);
        suspects.contains(&id).then(created_again)
    }

    async fn perform(
        &mut self,
        mut plan: Plan,
        topology: &Topology,
        round: &mut Round,
    ) -> Result<(), Failure> {
        let target = &mut self.target;
        for result in target.alter_configs(&plan.backups).await? {
            result?;
        }
        self.state.write(target, plan.state).await?;
        let created = configs::create_topics(target, &plan.topics, false).await?;
        for (topic, result) in plan.topics.into_iter().zip(created) {
            round.has_created |= result.is_ok();
            let pending = || Failure::try_again(JUST_CREATED);
            round
                .obstacles
                .insert(topic.name, result.err().unwrap_or_else(pending));
        }
        let added = target.add_partitions(&plan.partitions).await?;
        round.has_created |= added.iter().any(Result::is_ok);
        let altered = target.alter_configs(&plan.configs).await?;
        let brokers = BrokerConfigs::read(target, topology).await;
        round.request_bytes_max = brokers.request_bytes_max;
        if !brokers.has_store {
            let untiered = plan.tiering.drain(..);
            round.remarks.extend(untiered.map(|it| lacks_store(&it.0)));
        }
        let tiered = target.alter_configs(&plan.tiering).await?;
        let results = added.into_iter().chain(altered).chain(tiered);
        round.errors.extend(results.filter_map(Result::err));
        Ok(())
    }
}

/// Plans the partitions and configs that a copy lacks.
fn plan_changes(
    copy: &Copy,
    source: &View,
    target: &Described,
    round: &mut Round,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let name = &copy.name;
    let count = source.topology.topic(name)?.partition_count();
    if count as usize > copy.checkpoints.len() {
        plan.partitions.push((name.clone(), count));
    }
    let configs = source.configs_of(name)?;
    round.remarks.extend(configs.remarks(name));
    // This precedes the first append, so that a copy may be larger than the target's disks.
    plan.tiering
        .extend(enabling(configs, target).map(|it| (name.clone(), it)));
    // A topic that an operator has set to `mirroring` may have other records, which the source's
    // compaction must not delete. A checkpoint shows that a partition was validated.
    let mut changes = configs.suspended().changes_for(target, copy.binding.keep);
    let conflict = policy_conflict(configs, target, copy.binding.keep);
    changes.retain(|key, _| conflict.is_none() || key != "cleanup.policy");
    if !changes.is_empty()
        && copy
            .checkpoints
            .iter()
            .take(count as usize)
            .all(Option::is_some)
    {
        plan.configs
            .push((name.clone(), with_valid_limits(target, changes)));
    }
    conflict.map_or(Ok(()), |why| Err(Failure::failed(format!("{name}: {why}"))))
}

/// Returns the binding of the target's topic `id`, and plans to store it if it has changed.
fn plan_binding(
    name: &Arc<str>,
    (id, configs): (Uuid, &Described),
    stored: Option<&Binding>,
    mut seen: Binding,
    plan: &mut Plan,
) -> Binding {
    if let Some(stored) = stored.filter(|_| seen.retention.is_empty()) {
        seen.retention.clone_from(&stored.retention);
    }
    let was_kept = stored.is_some_and(|it| it.keep);
    let bound_id = stored.map(|it| it.topic_id).filter(|it| !it.is_nil());
    let binding = Binding {
        topic_id: bound_id.unwrap_or(seen.topic_id),
        keep: seen.keep || was_kept,
        was_compacted: seen.was_compacted || stored.is_some_and(|it| it.was_compacted),
        ..seen
    };
    if binding.keep && !was_kept {
        let changes = with_valid_limits(configs, backup_configs().collect());
        plan.backups.push((name.clone(), changes));
    }
    if stored != Some(&binding) {
        plan.state.push(Change::set(Key::Binding(id), &binding));
    }
    binding
}

/// Fails if the sides of a first run are exchanged, before anything is written to the wrong one.
fn check_direction(source: &View, target: &View) -> Result<(), Failure> {
    let is_copy = |it: &Described| it.state == MirrorState::Mirroring;
    let is_exchanged = |name: &&Arc<str>| {
        source.configs_of(name).is_ok_and(is_copy)
            && target.configs_of(name).is_ok_and(|it| !is_copy(it))
    };
    match source.configs.keys().find(is_exchanged) {
        Some(name) => Err(exists_already(name, source.configs_of(name).ok())),
        None => Ok(()),
    }
}
