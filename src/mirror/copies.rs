//! Reads both clusters for a command, which relies on no running mirror.

use std::sync::Arc;

use uuid::Uuid;

use crate::Timing;
use crate::compare::Pair;
use crate::configs::Described;
use crate::network::{Network, Side};
use crate::options::is_internal;
use crate::routing::{Client, Route};
use crate::selection::{Selected, add_hidden, copies_of};
use crate::state::{Binding, Parts, Promotion, State, TopicState};
use crate::tasks::Context;
use crate::topics::{View, check_owner, created_again, is_replaced};
use crate::validate::Subject;
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

pub struct Clusters<'a> {
    pub context: Context<'a>,
    pub source: Client<'a>,
    pub target: Client<'a>,
}

/// Both clusters, and the mirror's state, at about one time.
pub struct Situation {
    pub source: View,
    pub target: View,
    pub state: State,
    pub selected: Selected,
}

/// A topic of the target that was copied from the source, and may have been promoted since.
#[derive(Clone)]
pub struct KnownCopy<'a> {
    pub name: Arc<str>,
    pub id: Uuid,
    pub binding: &'a Binding,
    pub configs: &'a Described,
    pub promotion: Option<&'a Promotion>,
    pub stop: Option<&'a String>,
}

impl<'a> Clusters<'a> {
    pub fn new(net: &'a dyn Network, timing: &Timing) -> Self {
        let context = Context {
            net,
            timing: *timing,
        };
        Self {
            context,
            source: Client::new(context, Side::Source),
            target: Client::new(context, Side::Target),
        }
    }

    /// Reads the state and the topics, with the configs of `names`, or of all if there are none.
    pub async fn read(&mut self, names: &[String]) -> Result<Situation, Failure> {
        let mut situation = self.read_without_state(names).await?;
        situation.state = State::read(&mut self.target, Parts::All).await?;
        let copies = situation.names_or_all(names);
        let source = &mut situation.source.topology;
        let (target, timing) = (&situation.target.topology, &self.context.timing);
        situation.selected = Selected::of(&situation.state, &source.cluster_id, target, timing)?;
        let is_selected = |name: &str| {
            copies.binary_search(&name.into()).is_ok() || situation.selected.requires(name)
        };
        let listed = situation.selected.current.iter().flat_map(|it| &it.probes);
        let known = listed.chain(&copies).cloned();
        add_hidden(&mut self.source, source, known.collect(), is_selected).await?;
        Ok(situation)
    }

    /// Like `read`, but leaves the state empty.
    pub async fn read_without_state(&mut self, names: &[String]) -> Result<Situation, Failure> {
        let is_selected = |it: &str| names.is_empty() || names.iter().any(|name| name == it);
        let source = View::read(&mut self.source, is_selected).await?;
        let target = View::read(&mut self.target, is_selected).await?;
        source.topology.check_differs_from(&target.topology)?;
        Ok(Situation {
            source,
            target,
            state: State::default(),
            selected: Selected::default(),
        })
    }

    /// Repeats `attempt` like `Context::retry`, with other brokers after each failure.
    pub async fn retry<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let context = self.context;
        let attempt = async || {
            let result = attempt(self).await;
            self.note(result)
        };
        context.retry(attempt).await
    }

    /// Makes the next attempt use other brokers after a failure, which outdated metadata may have
    /// caused.
    pub fn note<T>(&mut self, result: Result<T, Failure>) -> Result<T, Failure> {
        if result.is_err() {
            self.source.switch_broker();
            self.target.switch_broker();
        }
        result
    }
}

impl Situation {
    pub fn side(&self, side: Side) -> &View {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }

    /// Returns `names`, or if there are none, all topics that were copied from this source.
    pub fn names_or_all(&self, names: &[String]) -> Vec<Arc<str>> {
        if !names.is_empty() {
            let names = std::collections::BTreeSet::from_iter(names);
            return names.into_iter().map(|it| it.as_str().into()).collect();
        }
        copies_of(
            &self.state,
            &self.source.topology.cluster_id,
            &self.target.topology,
        )
    }

    /// Returns `names`, or if there are none, the copies and other topics that `run` has selected.
    pub fn names_or_selected(&self, names: &[String]) -> Vec<Arc<str>> {
        let mut all = self.names_or_all(names);
        if names.is_empty() {
            all.retain(|it| !self.selected.excludes(it));
            let topics = self.source.topology.topics.keys();
            all.extend(topics.filter(|it| self.selected.requires(it)).cloned());
            all.sort_unstable();
            all.dedup();
        }
        all
    }

    /// Returns the source's topics that have no copy, or one that is excluded.
    pub fn uncopied(&self) -> Vec<Arc<str>> {
        let names = self.source.topology.topics.keys();
        let names = names.filter(|it| !self.has_copy(it) || self.selected.excludes(it));
        names.filter(|it| !is_internal(it)).cloned().collect()
    }

    /// Counts the source's topics that have a copy which is not promoted.
    pub fn unpromoted_count(&self) -> usize {
        let (source, target) = (&self.source.topology.topics, &self.target.topology.topics);
        let names = self
            .names_or_all(&[])
            .into_iter()
            .filter(|it| source.contains_key(it) && !self.selected.excludes(it));
        names
            .filter(|it| !self.state.promotions.contains_key(&target[it].id))
            .count()
    }

    pub fn has_copy(&self, name: &str) -> bool {
        let topic = self.target.topology.topics.get(name);
        topic.is_some_and(|it| self.state.bindings.contains_key(&it.id))
    }

    /// Fails for a copy that `run` has created, and will bind to its source in the next round.
    pub fn check_not_unbound(&self, name: &str) -> Result<(), Failure> {
        let configs = self.target.configs_of(name);
        let may_be_copy = configs.map_or_else(
            |it| it.is_retriable(),
            |it| it.state == MirrorState::Mirroring,
        );
        if self.target.topology.topics.contains_key(name) && !self.has_copy(name) && may_be_copy {
            return Err(Failure::try_again(format!(
                "the target's topic {name} is no copy yet; `thalweg mirror run` must begin it"
            )));
        }
        Ok(())
    }

    /// Returns whether a topic was copied from this source, which has deleted it since.
    pub fn is_deleted(&self, name: &str) -> bool {
        !self.source.topology.topics.contains_key(name) && self.copy(name).is_ok()
    }

    pub fn copy(&self, name: &str) -> Result<KnownCopy<'_>, Failure> {
        let id = self.target.topology.topic(name)?.id;
        self.check_not_unbound(name)?;
        let no_copy = || Failure::failed(format!("the target's topic {name} is no copy"));
        let binding = self.state.bindings.get(&id).ok_or_else(no_copy)?;
        check_owner(binding, &self.source.topology, name)?;
        let (configs, promotion) = (
            self.target.configs_of(name)?,
            self.state.promotions.get(&id),
        );
        // A planned promotion has proved the copy. A mirror that had yet to notice it may have
        // taken the target's new records for a divergence.
        let is_proven =
            configs.state != MirrorState::Mirroring && promotion.is_some_and(|it| !it.is_forced);
        Ok(KnownCopy {
            name: name.into(),
            id,
            binding,
            configs,
            promotion,
            stop: self.state.stops.get(&id).filter(|_| !is_proven),
        })
    }

    /// Returns why a copy does not continue the source's topic, if that is known without requests.
    pub fn divergence(&self, copy: &KnownCopy<'_>) -> Option<String> {
        let topic = self.source.topology.topics.get(&copy.name);
        let is_replaced = topic.is_some_and(|it| is_replaced(copy.binding, it.id));
        copy.stop
            .cloned()
            .or_else(|| is_replaced.then(created_again))
    }

    /// Fails if the copy is known not to continue the source's topic.
    pub fn check_continues(&self, copy: &KnownCopy<'_>) -> Result<(), Failure> {
        self.source.topology.topic(&copy.name)?;
        self.divergence(copy)
            .map_or(Ok(()), |reason| Err(stopped(&copy.name, &reason)))
    }

    /// Returns the failure for a copy that is behind, or why it will not catch up.
    pub fn behind(&self, target: &Route, message: &str) -> Failure {
        if let Some(reason) = self.stop_of(target.topic_id) {
            return stopped(&target.topic, reason);
        }
        let waiting = self.reported(target.topic_id, TopicState::Waiting);
        let why = waiting
            .map(|it| format!(", and is waiting: {it}"))
            .unwrap_or_default();
        Failure::try_again(format!(
            "{message}; `thalweg mirror run` must copy the rest{why}"
        ))
    }

    /// Returns why a copy is stopped, for good or in the last run.
    pub fn stop_of(&self, id: Uuid) -> Option<&String> {
        self.state
            .stops
            .get(&id)
            .or(self.reported(id, TopicState::Stopped))
    }

    /// Returns the reason that `run` has last reported for a copy, if it was in this state.
    pub fn reported(&self, id: Uuid, state: TopicState) -> Option<&String> {
        let progress = self.state.progress.get(&id);
        progress.filter(|it| it.state == state)?.reason.as_ref()
    }

    /// Returns whether the source's topic is itself a copy, such as a backup.
    pub fn has_copy_as_source(&self, name: &str) -> bool {
        self.source
            .configs_of(name)
            .is_ok_and(|it| it.state == MirrorState::Mirroring)
    }

    pub fn pair(&self, name: &str, index: i32) -> Result<Pair, Failure> {
        Ok(Pair {
            source: self.source.topology.route(name, index)?,
            target: self.target.topology.route(name, index)?,
        })
    }

    /// Returns whether either side may have compacted the topic since the copy began.
    pub fn is_compacted(&self, copy: &KnownCopy<'_>) -> bool {
        let source = self.source.configs_of(&copy.name);
        copy.binding.was_compacted
            || copy.configs.is_compacted()
            || source.is_ok_and(Described::is_compacted)
    }

    /// Returns whether the target may have compacted records that the source now keeps.
    pub fn has_ended_compaction(&self, copy: &KnownCopy<'_>) -> bool {
        let source = self.source.configs_of(&copy.name);
        self.is_compacted(copy) && source.is_ok_and(|it| !it.is_compacted())
    }

    pub fn subject(&self, copy: &KnownCopy<'_>, index: i32) -> Result<Subject, Failure> {
        Ok(Subject {
            pair: self.pair(&copy.name, index)?,
            checkpoint: self.state.checkpoints.get(&(copy.id, index)).cloned(),
        })
    }

    /// Returns the number of partitions, and fails unless both sides have the same.
    pub fn partition_count(&self, name: &str) -> Result<i32, Failure> {
        let source = self.source.topology.topic(name)?.partition_count();
        let target = self.target.topology.topic(name)?.partition_count();
        let message =
            format!("{name} has {source} partitions on the source, and {target} on the target");
        match source.cmp(&target) {
            std::cmp::Ordering::Equal => Ok(source),
            std::cmp::Ordering::Greater => Err(Failure::try_again(message)),
            std::cmp::Ordering::Less => Err(Failure::failed(message)),
        }
    }
}

impl KnownCopy<'_> {
    /// Returns the promotion, unless the topic has been set to `mirroring` again.
    pub fn current_promotion(&self) -> Option<&Promotion> {
        self.promotion
            .filter(|_| self.configs.state != MirrorState::Mirroring)
    }
}

pub fn stopped(name: &str, reason: &str) -> Failure {
    Failure::failed(format!("the copy of {name} is stopped: {reason}"))
}
