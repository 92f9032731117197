//! One simulated member each of a classic group, a streams group and a share group. Members of the
//! consumer protocol (KIP-848) are in `consumer_group`.

use std::collections::BTreeSet;

use super::super::clients::{ClientChannel, RequestState};
use super::ledger::PartitionId;
use super::sim::{Leader, Sim};
use crate::broker::shares::{ACCEPT, Reader, heartbeat_of};
use crate::broker::streams::{heartbeat_request, join_request};
use crate::broker::text;
use thalweg_base::Span;
use thalweg_wire::messages::join_group_request::JoinGroupRequestProtocol;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::*;
use thalweg_wire::streams::TaskIds;

const HEARTBEAT_INTERVAL: Span = Span::millis(300);
/// The error codes that make a member rejoin: illegal generation, unknown member, rebalance in
/// progress, group not found, fenced member epoch.
const REJOIN: [i16; 5] = [22, 25, 27, 69, 110];

/// Handles an error of a group's coordinator. Returns true if the member must join again.
fn on_error(sim: &mut Sim, client: &mut ClientChannel, api: &str, code: i16) -> bool {
    let must_rejoin = REJOIN.contains(&code);
    if !must_rejoin {
        sim.expect_retriable(api, code, "a group");
        client.disconnect(&mut sim.cluster);
    }
    must_rejoin
}

/// A classic group member that rejoins repeatedly, and checks that a synced generation is durable.
pub struct ClassicMember {
    client: ClientChannel,
    member_id: String,
    joined: Option<i32>,
    generation: i32,
    pub synced: usize,
}

impl ClassicMember {
    const GROUP: &str = "classic";

    pub fn new(sim: &mut Sim) -> Self {
        Self {
            client: sim.client(),
            member_id: String::new(),
            joined: None,
            generation: 0,
            synced: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        match (self.client.node, self.joined) {
            (None, _) => self
                .client
                .find_coordinator(&mut sim.cluster, Self::GROUP, 0),
            (Some(_), None) => self.join(sim),
            (Some(_), Some(generation)) => self.sync(sim, generation),
        }
    }

    fn join(&mut self, sim: &mut Sim) {
        let request = || {
            let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
            JoinGroupRequest::default()
                .with_group_id(GroupId(text(Self::GROUP)))
                .with_session_timeout_ms(6_000)
                .with_rebalance_timeout_ms(1_000)
                .with_member_id(text(&self.member_id))
                .with_protocol_type(text("workers"))
                .with_protocols(vec![protocol])
        };
        let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 5)
        else {
            return;
        };
        match response.error_code {
            0 => self.joined = Some(response.generation_id),
            // MEMBER_ID_REQUIRED
            79 => self.member_id = response.member_id.to_string(),
            code if on_error(sim, &mut self.client, "JoinGroup", code) => self.member_id.clear(),
            _ => {}
        }
    }

    fn sync(&mut self, sim: &mut Sim, generation: i32) {
        let request = || {
            let member = text(&self.member_id);
            let assignment = SyncGroupRequestAssignment::default().with_member_id(member.clone());
            SyncGroupRequest::default()
                .with_group_id(GroupId(text(Self::GROUP)))
                .with_generation_id(generation)
                .with_member_id(member)
                .with_assignments(vec![assignment])
        };
        let response = match self.client.poll_request(&mut sim.cluster, request, 3) {
            RequestState::Pending => return,
            RequestState::Failed => return self.joined = None,
            RequestState::Received(response) => response,
        };
        self.joined = None;
        if response.error_code != 0 {
            on_error(sim, &mut self.client, "SyncGroup", response.error_code);
            return;
        }
        if generation < self.generation {
            let detail = format!("{generation} after {}", self.generation);
            sim.violate("a group's generation went back", detail);
        }
        (self.generation, self.synced) = (generation, self.synced + 1);
        sim.tally.hit("group: classic member synced");
        self.client.back_off(&sim.cluster, HEARTBEAT_INTERVAL);
    }
}

/// A streams group member that sends heartbeats, and checks that its epoch never decreases.
pub struct StreamsMember {
    client: ClientChannel,
    epoch: i32,
    tasks: Vec<TaskIds>,
    pub heartbeats: usize,
}

impl StreamsMember {
    const GROUP: &str = "streams";

    pub fn new(sim: &mut Sim) -> Self {
        Self {
            client: sim.client(),
            epoch: 0,
            tasks: Vec::new(),
            heartbeats: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if self.client.node.is_none() {
            return self
                .client
                .find_coordinator(&mut sim.cluster, Self::GROUP, 0);
        }
        let request = || {
            let mut request = match self.epoch {
                0 => join_request("a"),
                epoch => heartbeat_request("a", epoch, &self.tasks),
            };
            request.group_id = text(Self::GROUP);
            if let Some(topology) = &mut request.topology {
                // No internal topics: every other topic of a run has the values of the ledger.
                topology.subtopologies.truncate(1);
                topology.subtopologies[0].source_topics = vec![text(super::admin::FIRST_TOPIC)];
                topology.subtopologies[0].repartition_sink_topics.clear();
            }
            request
        };
        let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 1)
        else {
            return;
        };
        if response.error_code != 0 {
            if on_error(
                sim,
                &mut self.client,
                "StreamsHeartbeat",
                response.error_code,
            ) {
                (self.epoch, self.tasks) = (0, Vec::new());
            }
            return;
        }
        if response.member_epoch < self.epoch {
            let detail = format!("{} after {}", response.member_epoch, self.epoch);
            sim.violate("a member's epoch went back", detail);
        }
        (self.epoch, self.heartbeats) = (response.member_epoch, self.heartbeats + 1);
        self.tasks = response.active_tasks.unwrap_or(self.tasks.clone());
        sim.tally.hit("group: streams heartbeat");
        self.client.back_off(&sim.cluster, HEARTBEAT_INTERVAL);
    }
}

/// A share consumer that accepts one partition's records, and checks that none is then redelivered.
pub struct ShareMember {
    partition: PartitionId,
    client: ClientChannel,
    leader: Leader,
    reader: Option<Reader>,
    /// Ranges that are acquired, and are accepted with the next fetch.
    acquired: Vec<(i64, i64, i8)>,
    pub accepted: BTreeSet<i64>,
}

impl ShareMember {
    pub fn new(sim: &mut Sim, partition: PartitionId) -> Self {
        Self {
            partition,
            client: sim.client(),
            leader: Leader::new(sim),
            reader: None,
            acquired: Vec::new(),
            accepted: BTreeSet::new(),
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let Some(reader) = &mut self.reader else {
            return self.join(sim);
        };
        self.client.node = self.leader.find(sim, self.partition);
        if self.client.node.is_none() {
            return;
        }
        let request = || reader.fetch(200, &self.acquired);
        let response = match self.client.poll_request(&mut sim.cluster, request, 1) {
            RequestState::Pending => return,
            RequestState::Failed => return self.reset_session(sim),
            RequestState::Received(response) => response,
        };
        let data = response.responses.first().map(|topic| &topic.partitions[0]);
        if response.error_code != 0 || data.is_some_and(|it| it.error_code != 0) {
            return self.reset_session(sim);
        }
        let acquired = std::mem::take(&mut self.acquired);
        let Some(data) = data else { return };
        for (first, last, _) in acquired.iter().filter(|_| data.acknowledge_error_code == 0) {
            sim.tally.hit("group: share record accepted");
            self.accepted.extend(*first..=*last);
        }
        for range in &data.acquired_records {
            let (first, last) = (range.first_offset, range.last_offset);
            if let Some(offset) = self.accepted.range(first..=last).next() {
                let detail = format!("offset {offset}");
                sim.violate("an accepted share record was delivered again", detail);
            }
            self.acquired.push((first, last, ACCEPT));
        }
        self.client.back_off(&sim.cluster, sim.pause(50));
    }

    fn reset_session(&mut self, sim: &mut Sim) {
        self.client.disconnect(&mut sim.cluster);
        self.acquired.clear();
        (self.reader, self.leader.node) = (None, None);
    }

    fn join(&mut self, sim: &mut Sim) {
        if self.client.node.is_none() {
            return self.client.find_coordinator(&mut sim.cluster, "g", 0);
        }
        let RequestState::Received(response) =
            self.client
                .poll_request(&mut sim.cluster, || heartbeat_of("a"), 1)
        else {
            return;
        };
        match response.error_code {
            0 => self.reader = Reader::joined("a", &response),
            code => sim.expect_retriable("ShareGroupHeartbeat", code, "a group"),
        }
        self.client.disconnect(&mut sim.cluster);
    }
}
