//! The replicas to which the throttle rates apply (KIP-73).
//!
//! As in Kafka, a topic lists them as `partition:broker` pairs, or as `*`. A topic without either
//! list throttles the replicas that a reassignment adds, because Thalweg's commands set no lists.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::NodeId;
use thalweg_cluster::{Metadata, ReplicaSet, SetId, Topic};
use thalweg_journal::StreamId;

pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The end of a transfer whose list and rate are meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Leader,
    Follower,
}

/// The lists of all topics.
#[derive(Debug, Default)]
pub struct ThrottledReplicas {
    /// The ranges of streams whose topics have a list, by their first stream: the end of the range,
    /// and for each `Side` whether its list is `*`.
    topics: BTreeMap<StreamId, (StreamId, [bool; 2])>,
    listed: BTreeSet<(Side, StreamId, NodeId)>,
    /// The sets with a partition that a list names.
    sets: BTreeSet<SetId>,
}

impl ThrottledReplicas {
    pub fn of(metadata: &Metadata) -> Self {
        let mut all = Self::default();
        metadata.topics().for_each(|topic| all.add(topic));
        all
    }

    fn add(&mut self, topic: &Topic) {
        let list = |key| topic.overrides.get(key).map_or("", |it| it.trim());
        let lists = [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(list);
        if lists == [""; 2] {
            return;
        }
        let lists_all = lists.map(|list| list == "*");
        let ranges = topic.stream_ranges();
        self.topics
            .extend(ranges.map(|it| (it.start, (it.end, lists_all))));
        if lists_all.contains(&true) {
            self.sets.extend(topic.partitions().filter_map(|it| it.set));
        }
        for (side, list) in [Side::Leader, Side::Follower].into_iter().zip(lists) {
            for (partition, node) in list.split(',').filter_map(parse_replica) {
                if let Some(location) = topic.partition(partition) {
                    self.listed.insert((side, location.stream, node));
                    self.sets.extend(location.set);
                }
            }
        }
    }

    /// Returns true if this side's rate applies to the copy of a partition of `set` to `follower`.
    pub fn applies(
        &self,
        side: Side,
        set: &ReplicaSet,
        stream: StreamId,
        follower: NodeId,
    ) -> bool {
        let range = self.topics.range(..=stream).next_back();
        let Some((_, (_, lists_all))) = range.filter(|(_, (end, _))| stream < *end) else {
            return is_added(set, follower);
        };
        let node = match side {
            Side::Leader => set.leader,
            Side::Follower => Some(follower),
        };
        lists_all[side as usize] || node.is_some_and(|it| self.listed.contains(&(side, stream, it)))
    }

    /// Returns false if no rate applies to any copy in this set to `follower`.
    pub fn may_apply_in(&self, set: &ReplicaSet, follower: NodeId) -> bool {
        self.sets.contains(&set.id) || is_added(set, follower)
    }
}

fn is_added(set: &ReplicaSet, node: NodeId) -> bool {
    set.is_reassigning() && !set.former().contains(&node)
}

fn parse_replica(item: &str) -> Option<(u32, NodeId)> {
    let (partition, broker) = item.trim().split_once(':')?;
    Some((
        partition.parse().ok()?,
        NodeId::named_by(broker.parse().ok()?)?,
    ))
}
