//! StreamsGroupDescribe results and interactive query endpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::assign;
use super::group::StreamsGroup;
use super::request::{DescribedMember, DescribedStreams, EndpointOf};
use super::topology::{Task, Topology};
use crate::topics::Topics;

impl StreamsGroup {
    pub fn described(&self, topics: &Topics) -> DescribedStreams {
        let members = self.members.iter().map(|(id, member)| DescribedMember {
            member: id.clone(),
            profile: member.profile.clone(),
            epoch: member.current.epoch,
            offsets: member.offsets.clone(),
            end_offsets: member.end_offsets.clone(),
            active: member.current.assigned.to_task_set().active,
            standby: member.current.assigned.standby.clone(),
            target: member.target.clone(),
        });
        DescribedStreams {
            state: self.state(),
            epoch: self.epoch.epoch,
            target_epoch: self.target.epoch,
            assignor: assign::NAME,
            topology: self.counted_topology(topics),
            members: members.collect(),
        }
    }

    /// Returns the topology, with the partition counts of its internal topics once all exist.
    fn counted_topology(&self, topics: &Topics) -> Arc<Topology> {
        let configured = self.configured.as_ref();
        let is_ready = configured.is_some_and(|(_, configured)| configured.is_ready());
        let mut topology = self.topology.clone().unwrap_or_default();
        if is_ready {
            let sub = Arc::make_mut(&mut topology).subtopologies.values_mut();
            let internal =
                sub.flat_map(|sub| sub.repartitions.iter_mut().chain(&mut sub.changelogs));
            for topic in internal {
                let existing = topics
                    .find(&topic.name)
                    .map(|facts| facts.partitions as i32);
                topic.partitions = existing.unwrap_or(topic.partitions);
            }
        }
        topology
    }

    /// Returns the source partitions of each member that has an endpoint.
    pub fn endpoints(&self, topics: &Topics) -> Vec<EndpointOf> {
        let members = self.members.values().filter_map(|member| {
            let assigned = &member.current.assigned;
            Some(EndpointOf {
                endpoint: member.profile.endpoint.clone()?,
                active: self.partitions_of(assigned.active.keys(), topics),
                standby: self.partitions_of(assigned.standby.iter(), topics),
            })
        });
        members.collect()
    }

    fn partitions_of<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        topics: &Topics,
    ) -> BTreeMap<Arc<str>, Vec<i32>> {
        let mut partitions = BTreeMap::<Arc<str>, Vec<i32>>::new();
        let topology = self.topology.as_ref();
        for (subtopology, number) in tasks {
            let sub = topology.and_then(|topology| topology.subtopologies.get(subtopology));
            for topic in sub.iter().flat_map(|sub| sub.reads()) {
                let count = topics
                    .find(topic)
                    .map_or(0, |facts| facts.partitions as i32);
                if *number < count {
                    partitions.entry(topic.clone()).or_default().push(*number);
                }
            }
        }
        partitions
    }
}
