//! The topic metadata that groups need: names, ids and partition counts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

/// Partition indexes by topic id. No set is empty.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// A topic's id and partition count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicFacts {
    pub id: Uuid,
    pub partitions: u32,
}

/// The topics that a member may see. The default has all.
#[derive(Clone, Default)]
pub struct TopicFilter(Option<Arc<Predicate>>);

type Predicate = dyn Fn(&str) -> bool + Send + Sync;

impl TopicFilter {
    pub fn new(allows: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(allows)))
    }

    pub fn allows(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|allows| allows(topic))
    }
}

impl std::fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0.as_ref().map_or("AllTopics", |_| "SomeTopics"))
    }
}

/// Functions cannot be compared, so a filter equals only its own clones.
impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for TopicFilter {}

/// The metadata of all topics, which the shard keeps up to date.
#[derive(Debug, Default)]
pub struct Topics {
    by_name: BTreeMap<Arc<str>, TopicFacts>,
    names: BTreeMap<Uuid, Arc<str>>,
    /// A counter that is incremented on every change.
    version: u64,
}

impl Topics {
    /// Adds a topic or updates its id and partition count.
    pub fn put(&mut self, name: &Arc<str>, id: Uuid, partitions: u32) {
        let topic = TopicFacts { id, partitions };
        let before = self.by_name.insert(name.clone(), topic);
        if before == Some(topic) {
            return;
        }
        if let Some(before) = before.filter(|before| before.id != id) {
            self.names.remove(&before.id);
        }
        self.names.insert(id, name.clone());
        self.version += 1;
    }

    pub fn remove(&mut self, name: &str) {
        if let Some(removed) = self.by_name.remove(name) {
            self.names.remove(&removed.id);
            self.version += 1;
        }
    }

    /// Makes all groups resolve their regular expressions again, after the ACLs have changed.
    pub fn invalidate(&mut self) {
        self.version += 1;
    }

    pub fn find(&self, name: &str) -> Option<TopicFacts> {
        self.by_name.get(name).copied()
    }

    pub fn name_of(&self, id: Uuid) -> Option<&Arc<str>> {
        self.names.get(&id)
    }

    /// Iterates over the topic names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> + '_ {
        self.by_name.keys()
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    /// Hashes the ids and partition counts of these topics (FNV-1a). Returns 0 if none exists.
    pub fn checksum<'a>(&self, names: impl Iterator<Item = &'a Arc<str>>) -> i64 {
        let names: BTreeSet<&Arc<str>> = names.collect();
        let topic = names.into_iter().filter_map(|name| self.find(name));
        let mut topic = topic.peekable();
        if topic.peek().is_none() {
            return 0;
        }
        let bytes = topic.flat_map(|topic| {
            let count = topic.partitions.to_be_bytes();
            topic.id.into_bytes().into_iter().chain(count)
        });
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        hash as i64
    }

    /// Resolves topic ids to names, omitting deleted topics.
    pub fn named(&self, partitions: &Partitions) -> Vec<(Uuid, Arc<str>, Vec<i32>)> {
        let named = partitions.iter().filter_map(|(id, numbers)| {
            let name = self.name_of(*id)?.clone();
            Some((*id, name, numbers.iter().copied().collect()))
        });
        named.collect()
    }

    /// Resolves topic names to ids, omitting unknown topics.
    pub fn identified(&self, named: &[(Arc<str>, Vec<i32>)]) -> Partitions {
        let mut partitions = Partitions::new();
        for (name, numbers) in named.iter().filter(|(_, numbers)| !numbers.is_empty()) {
            if let Some(topic) = self.find(name) {
                partitions.entry(topic.id).or_default().extend(numbers);
            }
        }
        partitions
    }
}

pub fn contains(all: &Partitions, topic: Uuid, partition: i32) -> bool {
    all.get(&topic)
        .is_some_and(|numbers| numbers.contains(&partition))
}

/// Returns true if `some` is a subset of `all`.
pub fn includes(all: &Partitions, some: &Partitions) -> bool {
    some.iter().all(|(topic, numbers)| {
        let set = all.get(topic);
        numbers.is_empty() || set.is_some_and(|set| numbers.is_subset(set))
    })
}

/// Returns true if the two sets have a partition in common.
pub fn overlap(some: &Partitions, others: &Partitions) -> bool {
    some.iter().any(|(topic, numbers)| {
        let set = others.get(topic);
        set.is_some_and(|set| !numbers.is_disjoint(set))
    })
}

pub(crate) fn each_partition(partitions: &Partitions) -> impl Iterator<Item = (Uuid, i32)> + '_ {
    let topics = partitions.iter();
    topics.flat_map(|(topic, numbers)| numbers.iter().map(|number| (*topic, *number)))
}

pub(crate) fn select(all: &Partitions, is_wanted: impl Fn(Uuid, i32) -> bool) -> Partitions {
    let topics = all.iter().map(|(topic, numbers)| {
        let wanted = numbers.iter().filter(|number| is_wanted(*topic, **number));
        (*topic, wanted.copied().collect::<BTreeSet<i32>>())
    });
    topics.filter(|(_, numbers)| !numbers.is_empty()).collect()
}
