//! Validates a topology against the existing topics, and derives its task counts and the internal
//! topics to create.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::request::Status;
use super::topology::{InternalTopic, Subtopology, Task, Topology};
use crate::error::GroupError;
use crate::topics::Topics;

/// The maximum number of topics named in a status detail. The rest are only counted.
const NAMED_MAX: usize = 3;

/// A topology resolved against the existing topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configured {
    /// The task count of each subtopology. Empty if source topics are missing or counts mismatch.
    pub tasks: BTreeMap<Arc<str>, u32>,
    /// The internal topics to create, with their partition counts.
    pub missing: Vec<InternalTopic>,
    /// The reason that tasks cannot be assigned yet, if any.
    pub status: Option<(Status, String)>,
}

impl Configured {
    /// Returns true if tasks can be assigned.
    pub fn is_ready(&self) -> bool {
        self.status.is_none()
    }

    pub fn has_task(&self, task: &Task) -> bool {
        let count = self.tasks.get(&task.0).copied().unwrap_or(0);
        u32::try_from(task.1).is_ok_and(|number| number < count)
    }
}

/// The reason that a topology cannot be configured.
enum ConfigureError {
    /// Topics are missing or incorrectly partitioned.
    Topics(Status, String),
    /// The topology is invalid regardless of the topics.
    Topology(GroupError),
}

/// Resolves a topology against `topics`. Fails only if the topology itself is invalid.
pub fn configure(topology: &Topology, topics: &Topics) -> Result<Configured, GroupError> {
    match resolve(topology, topics) {
        Ok(configured) => Ok(configured),
        Err(ConfigureError::Topology(error)) => Err(error),
        Err(ConfigureError::Topics(status, detail)) => Ok(Configured {
            status: Some((status, detail)),
            ..Configured::default()
        }),
    }
}

fn resolve(topology: &Topology, topics: &Topics) -> Result<Configured, ConfigureError> {
    let subtopologies = topology.subtopologies.values();
    let sources = subtopologies.clone().flat_map(|sub| &sub.sources);
    let missing: BTreeSet<_> = sources.filter(|name| topics.find(name).is_none()).collect();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(missing));
        return Err(ConfigureError::Topics(Status::MissingSourceTopics, detail));
    }
    let repartitions = subtopologies.clone().flat_map(|sub| &sub.repartitions);
    let mut counts = Counts {
        topics,
        repartitions: repartitions
            .map(|sub| (&sub.name, sub.partitions != 0))
            .collect(),
        decided: repartition_counts(topology, topics)?,
    };
    for subtopology in subtopologies.clone() {
        let groups = subtopology.copartitioned();
        let groups = groups.ok_or(invalid(
            "A copartition group names topics that are not there.",
        ));
        for group in groups? {
            counts.enforce_copartitioning(&group)?;
        }
    }
    let mut configured = Configured::default();
    for (id, subtopology) in &topology.subtopologies {
        let read = subtopology.reads().map(|name| counts.of(name));
        let tasks = read
            .max()
            .ok_or(invalid("A subtopology has no source topics."))?;
        configured.tasks.insert(id.clone(), tasks);
        for changelog in &subtopology.changelogs {
            counts.decided.insert(changelog.name.clone(), tasks);
        }
    }
    configured.missing = missing_internal(subtopologies, &counts)?;
    if !configured.missing.is_empty() {
        let names = configured.missing.iter().map(|topic| &topic.name).collect();
        let detail = format!("Internal topics are missing: {}", summary(names));
        configured.status = Some((Status::MissingInternalTopics, detail));
    }
    Ok(configured)
}

/// The partition counts of existing topics and of internal topics yet to be created.
struct Counts<'a> {
    topics: &'a Topics,
    /// The repartition topics, and whether each has a fixed partition count.
    repartitions: BTreeMap<&'a Arc<str>, bool>,
    decided: BTreeMap<Arc<str>, u32>,
}

impl Counts<'_> {
    fn of(&self, name: &str) -> u32 {
        let existing = self.topics.find(name).map(|topic| topic.partitions);
        let decided = self.decided.get(name).copied();
        existing.or(decided).unwrap_or(0)
    }

    /// Gives the repartition topics of a copartition group the group's fixed partition count, or
    /// else the largest one. Fails if fixed counts disagree.
    fn enforce_copartitioning(&mut self, group: &BTreeSet<Arc<str>>) -> Result<(), ConfigureError> {
        let is_fixed = |name: &&Arc<str>| self.repartitions.get(*name) != Some(&false);
        let fixed: BTreeMap<&Arc<str>, u32> = group
            .iter()
            .filter(is_fixed)
            .map(|name| (name, self.of(name)))
            .collect();
        let numbers: BTreeSet<u32> = fixed.values().copied().collect();
        if numbers.len() > 1 {
            let list = fixed.iter().map(|(name, count)| format!("{name}={count}"));
            let list = list.collect::<Vec<_>>().join(", ");
            let detail =
                format!("Following topics do not have the same number of partitions: [{{{list}}}]");
            return Err(ConfigureError::Topics(
                Status::IncorrectlyPartitionedTopics,
                detail,
            ));
        }
        let largest = group.iter().map(|name| self.of(name)).max();
        let count = numbers.first().copied().or(largest).unwrap_or(0);
        for name in group
            .iter()
            .filter(|name| self.repartitions.contains_key(*name))
        {
            self.decided.insert(name.clone(), count);
        }
        Ok(())
    }
}

/// Derives the partition counts of repartition topics. Unless fixed, a count is that of the largest
/// source topic of the subtopology that writes it.
fn repartition_counts(
    topology: &Topology,
    topics: &Topics,
) -> Result<BTreeMap<Arc<str>, u32>, ConfigureError> {
    let subtopologies = topology.subtopologies.values();
    let repartitions = subtopologies.clone().flat_map(|sub| &sub.repartitions);
    let fixed = repartitions.clone().filter_map(|topic| {
        let count = u32::try_from(topic.partitions).ok()?;
        (count > 0).then(|| (topic.name.clone(), count))
    });
    let mut counts: BTreeMap<Arc<str>, u32> = fixed.collect();
    loop {
        let (mut has_grown, mut is_open) = (false, false);
        for sub in subtopologies.clone() {
            let undecided = sub.sinks.iter().filter(|sink| !counts.contains_key(*sink));
            let undecided: Vec<Arc<str>> = undecided.cloned().collect();
            if undecided.is_empty() {
                continue;
            }
            let existing = sub.sources.iter().filter_map(|name| topics.find(name));
            let existing = existing.map(|topic| topic.partitions);
            let derived = sub
                .repartitions
                .iter()
                .filter_map(|it| counts.get(&it.name));
            match existing.chain(derived.copied()).max() {
                Some(count) => {
                    counts.extend(undecided.into_iter().map(|sink| (sink, count)));
                    has_grown = true;
                }
                None => is_open = true,
            }
        }
        match (is_open, has_grown) {
            (false, _) => break,
            (true, true) => {}
            (true, false) => {
                return Err(invalid(
                    "Failed to compute number of partitions for all repartition topics. There may \
                     be loops in the topology that cannot be resolved.",
                ));
            }
        }
    }
    let is_written = repartitions
        .clone()
        .all(|topic| counts.contains_key(&topic.name));
    is_written.then_some(counts).ok_or(invalid(
        "Failed to compute number of partitions for all repartition topics, because a repartition \
         source topic is never used as a sink topic.",
    ))
}

/// Returns the internal topics to create. Fails if an existing one has the wrong partition count.
fn missing_internal<'a>(
    subtopologies: impl Iterator<Item = &'a Subtopology>,
    counts: &Counts<'_>,
) -> Result<Vec<InternalTopic>, ConfigureError> {
    let mut missing = BTreeMap::new();
    for topic in subtopologies.flat_map(|sub| sub.repartitions.iter().chain(&sub.changelogs)) {
        let decided = counts.decided.get(&topic.name).copied().unwrap_or(0);
        match counts.topics.find(&topic.name) {
            Some(existing) if existing.partitions == decided => {}
            Some(existing) => {
                let detail = format!(
                    "Existing topic {} has different number of partitions: expected {decided}, \
                     found {}",
                    topic.name, existing.partitions
                );
                return Err(ConfigureError::Topics(
                    Status::IncorrectlyPartitionedTopics,
                    detail,
                ));
            }
            None => {
                let partitions = i32::try_from(decided).unwrap_or(i32::MAX);
                let topic = InternalTopic {
                    partitions,
                    ..topic.clone()
                };
                missing.insert(topic.name.clone(), topic);
            }
        }
    }
    Ok(missing.into_values().collect())
}

fn invalid(reason: &'static str) -> ConfigureError {
    ConfigureError::Topology(GroupError::InvalidTopology(reason))
}

fn summary(names: BTreeSet<&Arc<str>>) -> String {
    let first = names.iter().take(NAMED_MAX).map(|name| &***name);
    let first = first.collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} additional topics"),
    }
}

#[cfg(test)]
mod tests;
