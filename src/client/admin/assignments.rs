//! The replicas of partitions and their reassignments (KIP-455), as a client sees and changes them.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

use thalweg_wire::codes::BALANCE;
use thalweg_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use thalweg_wire::messages::{
    AlterPartitionReassignmentsRequest, BrokerId, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, MetadataResponse,
};

use super::{ADMIN_TIMEOUT_MS, Admin};
use crate::requests::{by_topic, topic_name};
use crate::responses::rows;
use crate::{Client, Failure, NEWEST, NodeNumbers, shown};

/// The replicas of one partition. All ids are broker ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    /// All replicas, with those that a reassignment adds or removes.
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// What a reassignment waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    Leader,
    /// Brokers of the target that are down.
    Nodes(Vec<i32>),
    /// Brokers of the target that are not in the ISR.
    CatchUp(Vec<i32>),
    Handover,
    Confirmation,
}

/// New replicas for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    pub replicas: Vec<i32>,
}

/// Lists the reassignments in progress. Empty if the request fails, unless it is denied.
pub fn list(client: &mut Client) -> Result<ListPartitionReassignmentsResponse, Failure> {
    let request = ListPartitionReassignmentsRequest::default().with_topics(None);
    let reply = client.call(&request).unwrap_or_default().1;
    (client.connector).check_allowed(reply.error_code, "the cluster")?;
    Ok(reply)
}

impl Assignment {
    /// Returns all partitions of `metadata`, in order. `listed` must be the older response, or a
    /// move that has ended in between would look like a higher replication factor.
    pub fn all(
        listed: &ListPartitionReassignmentsResponse,
        metadata: &MetadataResponse,
    ) -> Vec<Self> {
        let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
        let ongoing = listed.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| ((topic.name.as_str(), it.partition_index), it))
        });
        let ongoing: BTreeMap<_, _> = ongoing.collect();
        let mut all = Vec::new();
        for topic in &metadata.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            all.extend(topic.partitions.iter().map(|it| {
                let ongoing = ongoing.get(&(name, it.partition_index));
                Self {
                    topic: name.to_owned(),
                    partition: it.partition_index,
                    leader: Some(it.leader_id.0).filter(|id| *id >= 0),
                    replicas: ids(ongoing.map_or(&it.replica_nodes, |it| &it.replicas)),
                    isr: ids(&it.isr_nodes),
                    adding: ids(ongoing.map_or(&[], |it| &it.adding_replicas)),
                    removing: ids(ongoing.map_or(&[], |it| &it.removing_replicas)),
                }
            }));
        }
        all.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        all
    }

    /// Returns the replicas after any reassignment in progress.
    pub fn target(&self) -> Vec<i32> {
        let kept = self
            .replicas
            .iter()
            .filter(|id| !self.removing.contains(id));
        kept.copied().collect()
    }

    /// Returns what the partition's reassignment waits for, or `None` if it has none.
    pub fn waits_for(&self, is_up: impl Fn(i32) -> bool) -> Option<Wait> {
        if self.adding.is_empty() && self.removing.is_empty() {
            return None;
        }
        let mut behind = self.target();
        behind.retain(|id| !self.isr.contains(id));
        behind.sort_unstable();
        let down: Vec<i32> = behind.iter().copied().filter(|id| !is_up(*id)).collect();
        Some(match self.leader {
            None => Wait::Leader,
            Some(_) if !down.is_empty() => Wait::Nodes(down),
            Some(_) if !behind.is_empty() => Wait::CatchUp(behind),
            Some(leader) if self.removing.contains(&leader) => Wait::Handover,
            Some(_) => Wait::Confirmation,
        })
    }

    pub fn reassigned_to(&self, replicas: Vec<i32>) -> Reassignment {
        Reassignment {
            topic: self.topic.clone(),
            partition: self.partition,
            replicas,
        }
    }
}

impl Wait {
    /// Completes the sentence "it waits for".
    pub fn shown(&self, numbers: NodeNumbers) -> impl fmt::Display {
        let nodes = |ids: &[i32]| numbers.join(ids.iter().copied(), " and ");
        match self {
            Self::Leader => "a leader".to_owned(),
            Self::Nodes(ids) => format!("node {} to return", nodes(ids)),
            Self::CatchUp(ids) => format!("node {} to catch up", nodes(ids)),
            Self::Handover => "the handover of the leadership".to_owned(),
            Self::Confirmation => "the leader to confirm its log".to_owned(),
        }
    }
}

impl Admin {
    /// Starts the reassignments. Those of one topic must be adjacent.
    pub fn reassign(&self, reassignments: &[Reassignment]) -> Result<(), Failure> {
        let request = request_of(reassignments);
        let reply = self.call_controller(&request, NEWEST, |reply| reply.error_code)?;
        let message = reply.error_message.as_deref();
        self.check(reply.error_code, message, "the reassignment")?;
        for it in rows!(reply.responses, name, |it| it.error_message.as_deref()) {
            let what = format!("partition {} of {}", it.index, shown(it.topic));
            self.check(it.code, it.value, &what)?;
        }
        Ok(())
    }
}

impl Client {
    /// Returns the assignments of all partitions. Fails if the reassignments or some topics cannot
    /// be listed.
    pub fn assignments(&mut self) -> Result<Vec<Assignment>, Failure> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        let (_, listed) = self.call(&request)?;
        let message = listed.error_message.as_deref();
        self.check(listed.error_code, message, "the cluster")?;
        self.check_sees_all_topics("it is unknown where their replicas are")?;
        Ok(Assignment::all(&listed, &self.metadata(None)?))
    }

    /// Sends an encoded request to the controller's balancer, and returns its response, or `None`
    /// if the broker has no balancer. A query needs Describe on the cluster, and all else Alter.
    pub fn call_balancer(&mut self, body: Bytes, is_query: bool) -> Result<Option<Bytes>, Failure> {
        let (code, message, mut tags) = if is_query {
            let request = ListPartitionReassignmentsRequest::default().with_topics(Some(vec![]));
            let (_, it) = self.call(&request.with_unknown_tagged_field(BALANCE, body))?;
            (it.error_code, it.error_message, it.unknown_tagged_fields)
        } else {
            let request = AlterPartitionReassignmentsRequest::default();
            let (_, it) = self.call(&request.with_unknown_tagged_field(BALANCE, body))?;
            (it.error_code, it.error_message, it.unknown_tagged_fields)
        };
        self.check(code, message.as_deref(), "the cluster")?;
        Ok(tags.remove(&BALANCE))
    }
}

fn request_of(reassignments: &[Reassignment]) -> AlterPartitionReassignmentsRequest {
    let partition = |it: &Reassignment| {
        ReassignablePartition::default()
            .with_partition_index(it.partition)
            .with_replicas(Some(it.replicas.iter().copied().map(BrokerId).collect()))
    };
    let partitions = reassignments.iter().map(|it| (&it.topic, partition(it)));
    let topics = by_topic(partitions, |name, partitions| {
        let topic = ReassignableTopic::default().with_name(topic_name(name));
        topic.with_partitions(partitions)
    });
    AlterPartitionReassignmentsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(ADMIN_TIMEOUT_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_waits_for_a_leader_then_for_its_target_then_for_the_handover() {
        let waits_for = |leader, isr: &[i32]| {
            let assignment = Assignment {
                leader,
                replicas: vec![3, 4, 1],
                isr: isr.to_vec(),
                adding: vec![3, 4],
                removing: vec![1],
                ..Assignment::default()
            };
            assignment.waits_for(|id| id != 4)
        };

        assert_eq!(waits_for(None, &[]), Some(Wait::Leader));
        assert_eq!(waits_for(Some(1), &[1]), Some(Wait::Nodes(vec![4])));
        assert_eq!(waits_for(Some(1), &[1, 4]), Some(Wait::CatchUp(vec![3])));
        assert_eq!(waits_for(Some(1), &[1, 3, 4]), Some(Wait::Handover));
        assert_eq!(waits_for(Some(3), &[3, 4]), Some(Wait::Confirmation));
        assert_eq!(Assignment::default().waits_for(|_| true), None);
    }

    #[test]
    fn the_last_step_of_a_healthy_move_does_not_suggest_damage() {
        let shown = Wait::Confirmation.shown(NodeNumbers::default());

        assert_eq!(shown.to_string(), "the leader to confirm its log");
    }
}
