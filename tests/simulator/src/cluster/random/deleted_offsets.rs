//! A consumer of the topic that is deleted and created again. It commits one offset for each topic
//! of that name, and checks that the next one does not inherit it.

use super::super::clients::{ClientChannel, RequestState};
use super::admin::TEMPORARY_TOPIC;
use super::ledger::PartitionId;
use super::sim::Sim;
use crate::broker::groups::commit_of;
use crate::broker::{name, text};
use thalweg_cluster::Uuid;
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use thalweg_wire::messages::{GroupId, OffsetFetchRequest};

const GROUP: &str = "temporary-readers";

#[derive(Clone, Copy)]
enum State {
    Idle,
    Committing(Uuid),
    /// The commit was acknowledged before the deletion of this topic was requested.
    Committed(Uuid),
}

pub struct DeletedOffsets {
    coordinator: ClientChannel,
    state: State,
    /// The offset of the last commit. Each commit has another one.
    offset: i64,
}

impl DeletedOffsets {
    pub fn new(sim: &mut Sim) -> Self {
        Self {
            coordinator: sim.client(),
            state: State::Idle,
            offset: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let Some(current) = sim.metadata.topic(TEMPORARY_TOPIC).map(|it| it.id) else {
            return;
        };
        let Some(node) = self.coordinator.node else {
            return (self.coordinator).find_coordinator(&mut sim.cluster, GROUP, 0);
        };
        match self.state {
            State::Idle => {
                (self.state, self.offset) = (State::Committing(current), self.offset + 1)
            }
            State::Committing(topic) => self.commit(sim, topic),
            State::Committed(topic) if topic == current => {}
            // A node that is behind may still answer about the deleted topic.
            State::Committed(_) if self.coordinator.is_waiting() || knows(sim, node, current) => {
                self.check(sim);
            }
            State::Committed(_) => self.coordinator.disconnect(&mut sim.cluster),
        }
    }

    fn commit(&mut self, sim: &mut Sim, topic: Uuid) {
        let request = || commit_of(GROUP, TEMPORARY_TOPIC, &[(0, self.offset)]);
        let code = match self.coordinator.poll_request(&mut sim.cluster, request, 7) {
            RequestState::Pending => return,
            RequestState::Failed => -1,
            RequestState::Received(response) => response.topics[0].partitions[0].error_code,
        };
        if code == 0 && sim.ledger.is_live(PartitionId { topic, index: 0 }) {
            self.state = State::Committed(topic);
        } else {
            self.state = State::Idle;
            self.coordinator.disconnect(&mut sim.cluster);
        }
    }

    fn check(&mut self, sim: &mut Sim) {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(TEMPORARY_TOPIC))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(Some(vec![topic]));
        let RequestState::Received(response) =
            self.coordinator
                .poll_request(&mut sim.cluster, || request, 7)
        else {
            return;
        };
        if response.error_code != 0 {
            sim.expect_retriable("OffsetFetch", response.error_code, GROUP);
            return self.coordinator.disconnect(&mut sim.cluster);
        }
        sim.tally.hit("check: offset of a deleted topic");
        if response.topics[0].partitions[0].committed_offset == self.offset {
            let detail = format!("offset {}", self.offset);
            sim.violate("a new topic inherited the offset of a deleted one", detail);
        }
        self.state = State::Idle;
    }
}

/// Returns true if every shard of the node has this topic in its metadata.
fn knows(sim: &mut Sim, node: usize, topic: Uuid) -> bool {
    sim.cluster.shards(node).into_iter().all(|shard| {
        let machine = sim.cluster.net.world(node).machine(shard);
        let known = machine.and_then(|it| it.known_metadata());
        known.is_some_and(|it| it.topic_by_id(topic).is_some())
    })
}
