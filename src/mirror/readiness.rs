//! The rules under which topics may be promoted without losing a record. `check`, `status`,
//! `verify`, `promote` and `restart` all judge by them.
//!
//! This file has the rules for copies, `clients` those for transactions and groups, and `moves`
//! those that `move-group` shares.

mod clients;
pub mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::RunOptions;
use crate::access::check_access_copied;
use crate::checkpoint::Checkpoint;
use crate::cleanup::{Cleanup, check_compaction, check_log_start};
use crate::copies::{Clusters, Situation, stopped};
use crate::routing::Route;
use crate::state::TopicState;
use crate::tasks::{Context, about, fail_with_all};
use crate::topics::{SOURCE_DELETED, exists_already};
use crate::validate::{Proof, Subject, Survey, Validated, conclude, survey};
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

pub use clients::open_transaction;

/// What it takes to remove an obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Every topic in use has it, until its producers stop.
    Traffic,
    /// `run` has yet to create, copy or verify something.
    Uncopied,
    /// A request has failed, and may succeed later.
    Unknown,
    /// The operator must act.
    Lasting,
    /// The target has an offset that the source has deleted. It lasts unless `run` deletes it.
    Outdated,
    /// The copy differs from its source, and must be made again.
    Different,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum About {
    Topic(Arc<str>),
    Groups,
    Acls,
}

/// Applies the rules, and has the results of the last time.
pub struct Readiness<'a> {
    context: Context<'a>,
    options: &'a RunOptions,
    /// Whether to leave it to `run` to compare the keys, and the last batches of a copy that lags.
    pub is_quick: bool,
    /// The partitions whose keys have been compared, with their ends.
    verified: BTreeSet<(Uuid, i32, i64)>,
    pub found: Findings,
}

#[derive(Default)]
pub struct Findings {
    obstacles: BTreeMap<About, Vec<(Severity, Failure)>>,
    /// The lag of each copy for which it is known.
    pub lags: BTreeMap<Arc<str>, i64>,
    /// Why a copy does not continue its source.
    pub diverged: BTreeMap<Arc<str>, String>,
    /// What the operator should know before a topic is promoted.
    pub notes: BTreeSet<(Arc<str>, String)>,
    /// What `move-group` would refuse or report, although it holds up no promotion.
    pub warnings: Vec<String>,
    /// The target's partitions that equal the source as far as they go, with their checkpoints.
    pub proven: Vec<(Route, Checkpoint)>,
}

impl Findings {
    pub fn obstacles(&self) -> impl Iterator<Item = (&About, Severity, &Failure)> {
        let all = self.obstacles.iter();
        all.flat_map(|(about, list)| list.iter().map(move |it| (about, it.0, &it.1)))
    }

    /// Adds an obstacle. One that time can remove stands for all partitions of its topic.
    fn add(&mut self, about: About, severity: Severity, failure: Failure) {
        let list = self.obstacles.entry(about).or_default();
        let is_known = |it: &(Severity, Failure)| {
            it.1 == failure || it.0 == severity && severity < Severity::Lasting
        };
        if !list.iter().any(is_known) {
            list.push((severity, failure));
        }
    }

    /// Adds a failure, which has this severity if it is retriable, and is lasting otherwise.
    fn fail(&mut self, about: About, mut severity: Severity, failure: Failure) {
        if !failure.is_retriable() {
            severity = Severity::Lasting;
        }
        self.add(about, severity, failure);
    }

    /// Returns the value of a result, or adds its failure.
    fn take<T>(&mut self, about: About, result: Result<T, Failure>) -> Option<T> {
        result
            .map_err(|it| self.fail(about, Severity::Unknown, it))
            .ok()
    }

    fn has_unknown(&self) -> bool {
        self.obstacles().any(|it| it.1 == Severity::Unknown)
    }

    fn worst(&self, name: &Arc<str>) -> Option<Severity> {
        let list = self.obstacles.get(&topic(name))?;
        list.iter().map(|it| it.0).max()
    }

    fn diverge(&mut self, name: &Arc<str>, reason: String) {
        self.add(topic(name), Severity::Different, stopped(name, &reason));
        self.lags.remove(name);
        self.diverged.insert(name.clone(), reason);
    }

    /// Notes the result of a comparison, and returns whether the partition may be promoted.
    fn accept(&mut self, target: &Route, cleanup: Cleanup) -> bool {
        let (severity, message) = match cleanup {
            Cleanup::Equal => return true,
            Cleanup::Expired => {
                let note = "only the source still has some expired records".to_owned();
                self.notes.insert((target.topic.clone(), note));
                return true;
            }
            Cleanup::Unknown => (
                Severity::Lasting,
                format!("{target} has too many keys to verify"),
            ),
            Cleanup::Different(reason) => (
                Severity::Different,
                format!("{reason}; copy the topic again with `thalweg mirror restart`"),
            ),
        };
        self.add(topic(&target.topic), severity, Failure::failed(message));
        false
    }
}

fn topic(name: &Arc<str>) -> About {
    About::Topic(name.clone())
}

impl<'a> Readiness<'a> {
    pub fn new(context: Context<'a>, options: &'a RunOptions) -> Self {
        Self {
            context,
            options,
            is_quick: false,
            verified: BTreeSet::new(),
            found: Findings::default(),
        }
    }

    /// Applies all rules to `names`, except to promoted topics and the backups of deleted ones.
    pub async fn assess(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
    ) {
        let mut names = names.to_vec();
        names.retain(|name| {
            !situation.copy(name).is_ok_and(|it| {
                it.current_promotion().is_some() || it.binding.keep && situation.is_deleted(name)
            })
        });
        self.assess_copies(situation, &names).await;
        names.retain(|it| self.found.worst(it) < Some(Severity::Unknown));
        // After a failed request all rules are applied again, and the rest could only time out too.
        if !names.is_empty() && !self.found.has_unknown() {
            self.assess_clients(clusters, situation, &names).await;
        }
        names.retain(|it| situation.has_copy(it));
        if !names.is_empty()
            && !self.found.has_unknown()
            && !self.options.skips_acls
            && let Err(failure) = check_access_copied(clusters, situation, &names).await
        {
            self.found.fail(About::Acls, Severity::Uncopied, failure);
        }
    }

    /// Repeats `assess` while requests fail or offsets are outdated, for at most `Timing::command`.
    pub async fn assess_with_retries(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
    ) {
        let mut is_repeated = false;
        let attempts = clusters.retry(async |clusters| {
            if !std::mem::replace(&mut is_repeated, true) {
                self.assess(clusters, situation, names).await;
            } else if let Ok(situation) = clusters.read(&[]).await {
                self.assess(clusters, &situation, names).await;
            }
            let mut obstacles = self.found.obstacles();
            let awaited =
                obstacles.find(|it| matches!(it.1, Severity::Unknown | Severity::Outdated));
            fail_with_all(awaited.map(|it| it.2))
        });
        // The last failure is among the findings.
        let _ = attempts.await;
    }

    /// Applies only the rules for copies.
    pub async fn assess_copies(&mut self, situation: &Situation, names: &[Arc<str>]) {
        self.found = Findings::default();
        let mut subjects = Vec::new();
        for name in names {
            let result = self.subjects_of(situation, name);
            subjects.extend(self.found.take(topic(name), result).unwrap_or_default());
        }
        for (subject, survey) in subjects.iter().zip(survey(&self.context, &subjects).await) {
            let name = &subject.pair.target.topic;
            let result = async { self.assess_partition(situation, subject, survey?).await }.await;
            if self.found.take(topic(name), result).is_none() {
                self.found.lags.remove(name);
            }
        }
    }

    /// Returns the partitions of a copy that may continue its source.
    fn subjects_of(
        &mut self,
        situation: &Situation,
        name: &Arc<str>,
    ) -> Result<Vec<Subject>, Failure> {
        if !situation.has_copy(name) {
            let failure = why_uncopied(situation, name)?;
            self.found.add(topic(name), Severity::Uncopied, failure);
            return Ok(Vec::new());
        }
        let copy = situation.copy(name)?;
        if situation.is_deleted(name) {
            return Err(source_deleted(name));
        }
        let count = situation.source.topology.topic(name)?.partition_count();
        if copy.configs.state == MirrorState::None {
            let message = format!("{name} was made writable without a promotion");
            return Err(Failure::failed(message));
        }
        if let Some(reason) = situation.divergence(&copy) {
            self.found.diverge(name, reason);
            return Ok(Vec::new());
        }
        let indexes = 0..count.min(situation.target.topology.topic(name)?.partition_count());
        let subjects = indexes.map(|index| situation.subject(&copy, index));
        let subjects = subjects.collect::<Result<_, _>>()?;
        match situation.partition_count(name) {
            Ok(_) => drop(self.found.lags.insert(name.clone(), 0)),
            Err(failure) => self.found.fail(topic(name), Severity::Uncopied, failure),
        }
        Ok(subjects)
    }

    async fn assess_partition(
        &mut self,
        situation: &Situation,
        subject: &Subject,
        survey: Survey,
    ) -> Result<(), Failure> {
        let target = &subject.pair.target;
        let name = &target.topic;
        let copied = survey.target.end;
        let end = survey.source.end;
        let is_truncated = matches!(subject.prove(&survey), Proof::Truncated(_));
        if !self.is_quick || is_truncated || copied >= end {
            match conclude(self.context, subject, survey).await? {
                Validated::Valid(checkpoint, _) => {
                    self.assess_keys(situation, subject, checkpoint).await?
                }
                Validated::Diverged(reason) => {
                    self.found.diverge(name, reason);
                    return Ok(());
                }
            }
        }
        if survey.target.start > survey.source.start {
            let configs = situation.source.configs_of(name)?;
            let cleanup = check_log_start(self.context, &subject.pair, configs).await?;
            self.found.accept(target, cleanup);
        }
        if copied < end {
            if let Some(lag) = self.found.lags.get_mut(name) {
                *lag += (end - copied.max(survey.source.start)).max(1);
            }
            let message = format!("{target} ends at offset {copied}, and the source at {end}");
            let failure = situation.behind(target, &message);
            self.found.fail(topic(name), Severity::Traffic, failure);
        }
        Ok(())
    }

    async fn assess_keys(
        &mut self,
        situation: &Situation,
        subject: &Subject,
        checkpoint: Checkpoint,
    ) -> Result<(), Failure> {
        let target = &subject.pair.target;
        // In a copy that lags, the records that explain a gap may not have arrived.
        if checkpoint.has_gap && (self.is_quick || checkpoint.offset < checkpoint.source_end) {
            let message = format!("`thalweg mirror run` has yet to compare the keys of {target}");
            let failure = Failure::try_again(message);
            self.found
                .add(topic(&target.topic), Severity::Uncopied, failure);
            return Ok(());
        }
        let key = (target.topic_id, target.index, checkpoint.offset);
        let cleanup = check_compaction(
            self.context,
            situation,
            subject,
            &checkpoint,
            self.options.rate,
        );
        if self.verified.contains(&key) || self.found.accept(target, cleanup.await?) {
            self.verified.insert(key);
            let checkpoint = Checkpoint {
                has_gap: false,
                ..checkpoint.clone()
            };
            self.found.proven.push((target.clone(), checkpoint));
        }
        Ok(())
    }
}

pub fn source_deleted(name: &str) -> Failure {
    Failure::failed(format!("{name}: {SOURCE_DELETED}"))
}

/// Returns the obstacle for a topic without a copy, and fails if it cannot get one.
fn why_uncopied(situation: &Situation, name: &str) -> Result<Failure, Failure> {
    let configs = situation.source.configs_of(name)?;
    if situation.target.topology.topics.contains_key(name)
        && situation.target.configs_of(name)?.state != MirrorState::Mirroring
    {
        return Err(Failure::failed(exists_already(name, Some(configs)).message));
    }
    let reported = situation.state.obstacles.get(name);
    let stop = reported.filter(|it| it.state == TopicState::Stopped);
    let failure = match stop.and_then(|it| it.reason.as_ref()) {
        Some(reason) => Failure::failed(reason),
        None => Failure::try_again("`thalweg mirror run` must copy or --exclude it"),
    };
    Ok(about(format_args!("{name} has no copy"), failure))
}
