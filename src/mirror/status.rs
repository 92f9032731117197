//! `mirror status`: the state and lag of each copy, as reported by `run` or as measured now.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use crate::Timing;
use crate::client::Client;
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::later_writes::later_writes;
use crate::network::Network;
use crate::state::{Parts, Progress, State, TopicState};
use crate::tasks::{Context, millis};
use crate::topics::{View, check_state};
use crate::validate::{Proof, Subject, Survey, Validated, survey, truncated, validate};
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

#[derive(Clone, Debug, Default)]
pub struct Status {
    pub topics: Vec<TopicStatus>,
    /// Whether the lags were measured now. Otherwise they are those that `run` has last reported.
    pub is_measured: bool,
    /// Why the source could not be asked, although it was given.
    pub source_error: Option<String>,
    /// The source's topics that are not copied, if the source was asked.
    pub uncopied: Vec<Arc<str>>,
    /// The groups whose offsets follow the source, and those that have moved.
    pub copied_groups: Vec<String>,
    pub moved_groups: Vec<String>,
    /// What has recently kept `run` from copying groups, configs, ACLs or quotas.
    pub errors: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct TopicStatus {
    pub name: Arc<str>,
    pub state: TopicState,
    /// The offsets that are not copied yet, or `None` if that is unknown or it is promoted.
    pub lag: Option<i64>,
    pub reason: Option<String>,
    pub is_backup: bool,
    /// The compacted partitions whose keys have yet to be compared.
    pub unverified: u32,
    /// When `run` last reported on the topic.
    pub reported_ms: Option<i64>,
}

impl Status {
    /// Returns whether there are copies, and each is known to have everything of its source.
    pub fn is_caught_up(&self) -> bool {
        let is_caught_up = |it: &TopicStatus| match it.state {
            TopicState::Promoted => it.reason.is_none(),
            TopicState::SourceDeleted => it.is_backup,
            TopicState::Stopped => false,
            _ => it.lag == Some(0),
        };
        !self.topics.is_empty()
            && self.errors.is_empty()
            && self.source_error.is_none()
            && self.topics.iter().all(is_caught_up)
    }
}

/// Returns the status of all copies. The lag is measured if the driver has a source.
///
/// # Errors
/// The target cannot be read.
pub async fn status(net: &dyn Network, timing: &Timing) -> Result<Status, Failure> {
    let mut clusters = Clusters::new(net, timing);
    let context = clusters.context;
    let mut status = context
        .retry(async || reported(&mut clusters.target).await)
        .await?;
    if !clusters.source.is_configured() {
        return Ok(status);
    }
    // A standby's source may be gone, which must not delay the answer for long.
    let deadline = context.now() + timing.metadata;
    let situation = context
        .retry_until(deadline, async || clusters.read(&[]).await)
        .await;
    status.is_measured = true;
    status.topics.iter_mut().for_each(|it| it.lag = None);
    match situation {
        Ok(situation) => {
            status.uncopied = situation.uncopied();
            status
                .uncopied
                .retain(|name| status.topics.iter().all(|it| it.name != *name));
            measure(
                context.with_timeout(timing.metadata),
                &situation,
                &mut status.topics,
            )
            .await;
        }
        Err(failure) if failure.is_retriable() => status.source_error = Some(failure.message),
        Err(failure) => return Err(failure),
    }
    Ok(status)
}

async fn reported(target: &mut Client<'_>) -> Result<Status, Failure> {
    let state = State::read(target, Parts::WithoutCheckpoints).await?;
    if state.bindings.is_empty() && state.obstacles.is_empty() {
        return Ok(Status::default());
    }
    let topology = target.topology().await?;
    let is_copy = |name: &str| {
        topology
            .topics
            .get(name)
            .is_some_and(|it| state.bindings.contains_key(&it.id))
    };
    let view = View::read(target, is_copy).await?;
    let (now_ms, stale_ms) = (
        target.context.net.wall_ms(),
        millis(target.context.timing.stale),
    );
    let is_fresh = |it: &&Progress| now_ms.abs_diff(it.time_ms) <= stale_ms;
    let mut topics = Vec::new();
    for (name, topic) in &view.topology.topics {
        let Some(binding) = state.bindings.get(&topic.id) else {
            continue;
        };
        let progress = state.progress.get(&topic.id);
        let mut status = TopicStatus::of(name.clone(), progress, progress.filter(is_fresh));
        status.is_backup = binding.keep;
        status.apply_mirror_state(&state, topic.id, view.configs_of(name).map(|it| it.state));
        topics.push(status);
    }
    let obstacles = state.obstacles.iter().filter(|(name, _)| !is_copy(name));
    topics.extend(obstacles.map(|(name, it)| {
        TopicStatus::of(name.as_str().into(), Some(it), Some(it).filter(is_fresh))
    }));
    topics.sort_by(|left, right| left.name.cmp(&right.name));
    let ids = BTreeSet::from_iter(view.topology.topics.values().map(|it| it.id));
    let moved = state
        .moved_groups
        .iter()
        .filter(|it| it.1.topics.keys().any(|id| ids.contains(id)));
    let moved = BTreeSet::from_iter(moved.map(|(name, _)| name));
    let copied = state.copied_groups.keys().filter(|it| !moved.contains(it));
    let errors = state
        .errors
        .values()
        .filter(|it| now_ms.abs_diff(it.time_ms) <= stale_ms);
    Ok(Status {
        topics,
        errors: errors.flat_map(|it| it.messages.clone()).collect(),
        copied_groups: copied.cloned().collect(),
        moved_groups: moved.iter().copied().cloned().collect(),
        ..Status::default()
    })
}

impl TopicStatus {
    fn of(name: Arc<str>, last: Option<&Progress>, fresh: Option<&Progress>) -> Self {
        let stopped = last.filter(|it| it.state.has_ended());
        Self {
            name,
            state: fresh
                .or(stopped)
                .map_or(TopicState::NotRunning, |it| it.state),
            lag: fresh.and_then(|it| it.lag),
            reason: fresh.or(stopped).and_then(|it| it.reason.clone()),
            is_backup: false,
            unverified: last.map_or(0, |it| it.unverified),
            reported_ms: last.map(|it| it.time_ms),
        }
    }

    /// Overrides the reported state if the topic is stopped for good, or no longer `mirroring`.
    fn apply_mirror_state(
        &mut self,
        state: &State,
        id: Uuid,
        current: Result<MirrorState, Failure>,
    ) {
        let checked = current.map(|it| (it, check_state(it, state.promotions.get(&id))));
        match checked {
            Err(failure) => self.set(TopicState::Waiting, &failure.message),
            Ok((_, Err(it))) if it.is_retriable() => self.set(TopicState::ReadOnly, &it.message),
            Ok((_, Err(failure))) => self.set(TopicState::Stopped, &failure.message),
            Ok((MirrorState::Mirroring, Ok(()))) => {
                if let Some(reason) = state.stops.get(&id) {
                    self.set(TopicState::Stopped, reason);
                }
            }
            Ok(_) => {
                (self.state, self.lag) = (TopicState::Promoted, None);
                self.reason = state.later_writes.get(&id).cloned();
            }
        }
    }

    fn set(&mut self, state: TopicState, reason: &str) {
        (self.state, self.lag, self.reason) = (state, None, Some(reason.to_owned()));
    }
}

/// Sets the lag of the topics whose partitions are all known to continue the source.
async fn measure(context: Context<'_>, situation: &Situation, topics: &mut [TopicStatus]) {
    let is_wrong_source = situation.names_or_all(&[]).is_empty();
    let mut promoted = Vec::new();
    for topic in topics
        .iter_mut()
        .filter(|it| it.state == TopicState::Promoted)
    {
        match situation.copy(&topic.name) {
            Ok(_) => topic.reason = None,
            Err(failure) if is_wrong_source => topic.reason = Some(failure.message),
            // The copy of a further cluster keeps what its own mirror has reported.
            Err(_) => {}
        }
        promoted.push(topic.name.clone());
    }
    let views = [&situation.source, &situation.target];
    for (name, failure) in later_writes(context, views, &situation.state, &promoted).await {
        let topic = topics.iter_mut().find(|it| it.name == name);
        topic.expect("it was passed").reason = Some(failure.message);
    }
    let (mut measured, mut subjects) = (Vec::new(), Vec::new());
    for topic in topics
        .iter_mut()
        .filter(|it| it.state != TopicState::Promoted && !it.state.has_ended())
    {
        let copy = situation.copy(&topic.name);
        if let Some(reason) = copy.as_ref().ok().and_then(|it| situation.divergence(it)) {
            topic.set(TopicState::Stopped, &reason);
            continue;
        }
        match copy.and_then(|copy| subjects_of(situation, &copy)) {
            Ok(of_topic) => {
                measured.push((topic, of_topic.len()));
                subjects.extend(of_topic);
            }
            Err(failure) => drop(topic.reason.get_or_insert(failure.message)),
        }
    }
    let mut surveys = subjects.iter().zip(survey(&context, &subjects).await);
    for (topic, count) in measured {
        topic.lag = Some(0);
        for (subject, survey) in Vec::from_iter(surveys.by_ref().take(count)) {
            match async { lag_of(context, subject, survey?).await }.await {
                Ok(Ok(lag)) => topic.lag = topic.lag.map(|sum| sum + lag),
                Ok(Err(reason)) => topic.set(TopicState::Stopped, &reason),
                Err(failure) => {
                    topic.lag = None;
                    topic.reason.get_or_insert(failure.message);
                }
            }
        }
    }
}

fn subjects_of(situation: &Situation, copy: &KnownCopy<'_>) -> Result<Vec<Subject>, Failure> {
    let indexes = 0..situation.partition_count(&copy.name)?;
    indexes
        .map(|index| situation.subject(copy, index))
        .collect()
}

/// Returns a partition's lag, or why it has diverged.
async fn lag_of(
    context: Context<'_>,
    subject: &Subject,
    survey: Survey,
) -> Result<Result<i64, String>, Failure> {
    let (source, end) = (survey.source, survey.target.end);
    match subject.prove(&survey) {
        Proof::Truncated(offset) => Ok(Err(truncated(subject, offset, &survey))),
        _ if source.end > end => Ok(Ok((source.end - end.max(source.start)).max(1))),
        Proof::Complete => Ok(Ok(0)),
        // Equal ends prove nothing about the records.
        Proof::CompareFrom(_) => match validate(context, std::slice::from_ref(subject))
            .await
            .remove(0)?
        {
            Validated::Valid(checkpoint, survey) => {
                Ok(Ok((survey.source.end - checkpoint.offset).max(0)))
            }
            Validated::Diverged(reason) => Ok(Err(reason)),
        },
    }
}
