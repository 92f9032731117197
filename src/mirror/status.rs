//! `mirror status`: the state and lag of each copy, as reported by `run` or as measured now.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::copies::{Clusters, Situation};
use crate::later_writes::later_writes;
use crate::network::Network;
use crate::readiness::{About, Readiness, Severity};
use crate::routing::Client;
use crate::selection::Selected;
use crate::state::{Parts, Progress, State, TopicState};
use crate::tasks::{Context, millis};
use crate::topics::{SOURCE_DELETED, View, check_state};
use crate::{RunOptions, Timing};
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
    /// The copies that `run` excludes by now.
    pub excluded: BTreeSet<Arc<str>>,
    /// The groups whose offsets follow the source, and those that have moved.
    pub copied_groups: Vec<String>,
    pub moved_groups: Vec<String>,
    /// What has recently kept `run` from copying groups, configs, ACLs or quotas, and what
    /// `promote` would refuse if the source was asked.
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
            _ if self.excluded.contains(&it.name) => true,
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
            let listed = BTreeSet::from_iter(status.topics.iter().map(|it| &it.name));
            status.uncopied.retain(|name| !listed.contains(name));
            clusters.context = context.with_timeout(timing.metadata);
            find_later_writes(clusters.context, &situation, &mut status.topics).await;
            measure(&mut clusters, &situation, &mut status).await;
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
        excluded: mark_excluded(&state, &view, &target.context.timing, &mut topics)?,
        topics,
        errors: errors.flat_map(|it| it.messages.clone()).collect(),
        copied_groups: copied.cloned().collect(),
        moved_groups: moved.iter().copied().cloned().collect(),
        ..Status::default()
    })
}

/// Returns the copies that `run` excludes, and gives them that reason.
fn mark_excluded(
    state: &State,
    target: &View,
    timing: &Timing,
    topics: &mut [TopicStatus],
) -> Result<BTreeSet<Arc<str>>, Failure> {
    let mut by_source = BTreeMap::new();
    for source in BTreeSet::from_iter(state.bindings.values().map(|it| &it.cluster_id)) {
        by_source.insert(
            source,
            Selected::of(state, source, &target.topology, timing)?,
        );
    }
    let mut excluded = BTreeSet::new();
    for topic in topics {
        let copy = target.topology.topics.get(&topic.name);
        if let Some(binding) = copy.and_then(|it| state.bindings.get(&it.id))
            && by_source[&binding.cluster_id].excludes(&topic.name)
            && topic.state != TopicState::Promoted
        {
            topic.set(TopicState::NotRunning, "the mirror excludes it");
            excluded.insert(topic.name.clone());
        }
    }
    Ok(excluded)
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

/// Gives a reason to the promoted topics whose source has been written to since.
async fn find_later_writes(
    context: Context<'_>,
    situation: &Situation,
    topics: &mut [TopicStatus],
) {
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
}

/// Sets the lag of the copies that continue the source, and adds what `promote` would refuse.
async fn measure(clusters: &mut Clusters<'_>, situation: &Situation, status: &mut Status) {
    let options = RunOptions {
        skips_groups: !situation.selected.has_groups,
        skips_acls: !situation.selected.has_acls,
        ..RunOptions::default()
    };
    let mut rows = BTreeMap::from_iter(status.topics.iter_mut().map(|it| (it.name.clone(), it)));
    rows.retain(|name, it| {
        it.state != TopicState::Promoted && !it.state.has_ended() && !status.excluded.contains(name)
    });
    let missing = status
        .uncopied
        .iter()
        .filter(|it| situation.selected.requires(it));
    let names = Vec::from_iter(rows.keys().chain(missing).cloned());
    let mut readiness = Readiness::new(clusters.context, &options);
    readiness.is_quick = true;
    readiness.assess(clusters, situation, &names).await;
    let found = readiness.found;
    for (name, row) in &mut rows {
        row.lag = found.lags.get(name).copied();
        if let Some(reason) = found.diverged.get(name) {
            row.set(TopicState::Stopped, reason);
        } else if situation.is_deleted(name) {
            row.set(TopicState::SourceDeleted, SOURCE_DELETED);
        }
    }
    for (about, _, failure) in found.obstacles().filter(|it| it.1 > Severity::Traffic) {
        if let About::Topic(name) = about
            && let Some(row) = rows.get_mut(name).filter(|it| it.lag.is_none())
        {
            row.reason.get_or_insert(failure.message.clone());
        } else {
            status.errors.push(failure.message.clone());
        }
    }
}
