//! The topology that a Kafka Streams application reports: the topics it reads and writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One partition of a subtopology.
pub type Task = (Arc<str>, i32);
pub type Tasks = BTreeSet<Task>;

/// A streams application: subtopologies that share no state, by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The topology epoch, incremented when the application's topology changes.
    pub epoch: i32,
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// The external source topics.
    pub sources: Vec<Arc<str>>,
    /// The changelog topics of the state stores.
    pub changelogs: Vec<InternalTopic>,
    /// The repartition sink topics.
    pub sinks: Vec<Arc<str>>,
    /// The repartition source topics.
    pub repartitions: Vec<InternalTopic>,
    pub copartitioned: Vec<Copartitioned>,
}

/// A changelog or repartition topic, which the coordinator creates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: Arc<str>,
    /// The partition count, or 0 to derive it from the topology.
    pub partitions: i32,
    /// The replication factor, or 0 for the broker's default.
    pub replicas: i16,
    pub configs: Vec<(Arc<str>, Arc<str>)>,
}

/// Topics that must have equal partition counts, as indexes into the subtopology's lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copartitioned {
    pub sources: Vec<i16>,
    pub repartitions: Vec<i16>,
}

impl Topology {
    /// Maps each source and repartition topic to the subtopology that reads it.
    pub fn readers(&self) -> BTreeMap<&Arc<str>, &Arc<str>> {
        let all = self.subtopologies.iter();
        let topics = all.flat_map(|(id, sub)| sub.reads().map(move |topic| (topic, id)));
        topics.collect()
    }

    /// Iterates over the topics that must exist before tasks are assigned. May yield duplicates.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> + Clone {
        self.subtopologies.values().flat_map(|sub| {
            let changelogs = sub.changelogs.iter().map(|topic| &topic.name);
            sub.reads().chain(changelogs)
        })
    }

    /// Returns the topology's estimated memory.
    pub fn bytes(&self) -> usize {
        let of_topic = |topic: &InternalTopic| {
            let configs = topic.configs.iter();
            let configs = configs.map(|(key, value)| 64 + key.len() + value.len());
            128 + topic.name.len() + configs.sum::<usize>()
        };
        let subtopologies = self.subtopologies.iter().map(|(id, sub)| {
            let names = sub.sources.iter().chain(&sub.sinks);
            let names = names.map(|name| 32 + name.len()).sum::<usize>();
            let internal = sub.changelogs.iter().chain(&sub.repartitions);
            let groups = sub.copartitioned.iter();
            let groups = groups.map(|it| 64 + 2 * (it.sources.len() + it.repartitions.len()));
            256 + id.len() + names + internal.map(of_topic).sum::<usize>() + groups.sum::<usize>()
        });
        subtopologies.sum()
    }
}

impl Subtopology {
    pub fn reads(&self) -> impl Iterator<Item = &Arc<str>> + Clone {
        let repartitions = self.repartitions.iter().map(|topic| &topic.name);
        self.sources.iter().chain(repartitions)
    }

    /// Resolves the copartition groups to topic names. Returns `None` if an index is out of range.
    pub fn copartitioned(&self) -> Option<Vec<BTreeSet<Arc<str>>>> {
        let groups = self.copartitioned.iter().map(|group| {
            let sources = group.sources.iter().map(|index| {
                let source = self.sources.get(usize::try_from(*index).ok()?);
                source.cloned()
            });
            let repartitions = group.repartitions.iter().map(|index| {
                let topic = self.repartitions.get(usize::try_from(*index).ok()?);
                topic.map(|topic| topic.name.clone())
            });
            sources.chain(repartitions).collect()
        });
        groups.collect()
    }

    /// Returns true if the subtopology has changelogs, so that its tasks get standbys.
    pub fn is_stateful(&self) -> bool {
        !self.changelogs.is_empty()
    }
}
