//! Clients of the topic whose ACLs change. Each response must be what the node's ACLs can have
//! decided at some time between the request and the response.

use super::super::super::access::{AclStates, Decisions};
use super::super::super::clients::{ClientChannel, RequestState};
use super::super::scenario::GUARDED_TOPIC;
use super::super::sim::Sim;
use crate::broker::security::TOPIC_DENIED;
use crate::broker::{batch_of, fetch_of, produce_of, values_in};
use thalweg_access::acl::Operation::{self, Read, Write};
use thalweg_base::random::Random;

pub const WRONG_DECISION: &str = "a request was not decided by the ACLs";
/// The responses for which the ACLs left no doubt.
pub const ALLOWED: &str = "security: allowed by a changed ACL";
pub const DENIED: &str = "security: denied by a changed ACL";

/// A producer or a consumer, which keeps its connection so that cached decisions are tested.
pub struct Probe {
    user: &'static str,
    operation: Operation,
    client: ClientChannel,
    /// The possible decisions on the request in flight.
    decisions: Decisions,
    /// The value of the last Produce.
    value: Vec<u8>,
    /// The fetch session and its next epoch.
    session: (i32, i32),
    pub responses: usize,
}

impl Probe {
    pub fn new(user: &'static str, is_producer: bool, random: Random) -> Self {
        Self {
            user,
            operation: if is_producer { Write } else { Read },
            client: ClientChannel::new(random).with_user(user),
            decisions: Decisions::default(),
            value: Vec::new(),
            session: (0, 0),
            responses: 0,
        }
    }

    /// Advances the client by one step. Returns a value whose Produce was denied.
    pub fn step(&mut self, sim: &mut Sim, acls: &[AclStates], may_send: bool) -> Option<Vec<u8>> {
        if !self.client.is_waiting() {
            if !may_send {
                return None;
            }
            self.decisions = Decisions::default();
            self.value = format!("{} at {}", self.user, sim.now().0).into_bytes();
        }
        let node = self.client.node.unwrap_or_else(|| self.draw_node(sim));
        self.client.node = Some(node);
        let decisions = acls[node].decisions(self.user, self.operation, GUARDED_TOPIC);
        self.decisions.may_allow |= decisions.may_allow;
        self.decisions.may_deny |= decisions.may_deny;
        let code = match self.operation {
            Write => self.produce(sim)?,
            _ => self.fetch(sim)?,
        };
        self.responses += 1;
        self.client.back_off(&sim.cluster, sim.pause(60));
        let code = code?;
        self.check(sim, node, code);
        if self.client.random.one_in(if code == 0 { 30 } else { 8 }) {
            self.client.disconnect(&mut sim.cluster);
        }
        (self.operation == Write && code == TOPIC_DENIED).then(|| self.value.clone())
    }

    /// Draws the node of a new connection, which is mostly the leader.
    fn draw_node(&mut self, sim: &Sim) -> usize {
        self.session = (0, 0);
        let random = &mut self.client.random;
        let leader = sim.leader_of(GUARDED_TOPIC).filter(|_| !random.one_in(3));
        leader.map_or(random.below(sim.cluster.nodes as u64) as usize, |it| it.0)
    }

    /// Returns the partition's error code, once there is a response.
    fn produce(&mut self, sim: &mut Sim) -> Option<Option<i16>> {
        let request =
            || produce_of(GUARDED_TOPIC, 0, -1, batch_of(&self.value)).with_timeout_ms(1_000);
        match self.client.poll_request(&mut sim.cluster, request, 9) {
            RequestState::Received(it) => {
                Some(Some(it.responses[0].partition_responses[0].error_code))
            }
            RequestState::Pending | RequestState::Failed => None,
        }
    }

    /// Fetches from offset 0 in a session. Once there is a response, returns the partition's error
    /// code, if the response has the partition.
    fn fetch(&mut self, sim: &mut Sim) -> Option<Option<i16>> {
        let (session, epoch) = self.session;
        let request = || {
            let parts = [(GUARDED_TOPIC, 0, 0)];
            let request = fetch_of(if epoch == 0 { &parts } else { &[] }, 100, 1);
            let request = request.with_session_id(session).with_session_epoch(epoch);
            // One batch shows the permission, and leaves the quota to the workload.
            request.with_max_bytes(1)
        };
        let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 11)
        else {
            return None;
        };
        let has_session = response.error_code == 0 && response.session_id != 0;
        self.session = (response.session_id, if has_session { epoch + 1 } else { 0 });
        let part = response
            .responses
            .iter()
            .flat_map(|it| &it.partitions)
            .next();
        assert!(
            part.is_none_or(|it| it.error_code == 0 || values_in(it.records.as_ref()).is_empty())
        );
        Some(part.map(|it| it.error_code))
    }

    fn check(&self, sim: &mut Sim, node: usize, code: i16) {
        let is_denied = code == TOPIC_DENIED;
        if !self.decisions.include(code) {
            let detail = format!("{} {} on node {node}: {code}", self.user, self.operation);
            sim.violate(WRONG_DECISION, detail);
        } else if self.decisions.is_certain() {
            sim.tally.hit(if is_denied { DENIED } else { ALLOWED });
        }
    }
}
