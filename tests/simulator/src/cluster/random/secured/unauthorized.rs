//! A user who can log in, but has no ACL for the workload's resources. Every node must refuse each
//! of its reads and writes, whatever its role and however it has started.

use super::super::super::clients::{ClientChannel, RequestState};
use super::super::admin::FIRST_TOPIC;
use super::super::run::GROUP;
use super::super::scenario::pick;
use super::super::sim::Sim;
use crate::broker::admin_apis::deletion_of;
use crate::broker::groups::commit_of;
use crate::broker::security::{TOPIC_DENIED, allow, create_acl};
use crate::broker::shares::heartbeat_of;
use crate::broker::{batch_of, fetch_of, produce_of, text, values_in};
use thalweg_access::acl::Operation::All;
use thalweg_base::random::Random;
use thalweg_wire::messages::*;

pub const REFUSED: &str = "security: unauthorized request refused";
const USER: &str = "guest";
const GROUP_DENIED: i16 = 30;
const CLUSTER_DENIED: i16 = 31;
const TRANSACTIONAL_ID_DENIED: i16 = 53;

#[derive(Clone, Copy, Debug)]
enum Attempt {
    Produce,
    ProduceById,
    Fetch,
    FetchById,
    DeleteRecords,
    CommitOffset,
    FetchOffsets,
    JoinShareGroup,
    InitTransactions,
    CreateAcl,
}

/// Each attempt, and the error code that it must get.
const ATTEMPTS: [(Attempt, i16); 10] = [
    (Attempt::Produce, TOPIC_DENIED),
    (Attempt::ProduceById, TOPIC_DENIED),
    (Attempt::Fetch, TOPIC_DENIED),
    (Attempt::FetchById, TOPIC_DENIED),
    (Attempt::DeleteRecords, TOPIC_DENIED),
    (Attempt::CommitOffset, GROUP_DENIED),
    (Attempt::FetchOffsets, GROUP_DENIED),
    (Attempt::JoinShareGroup, GROUP_DENIED),
    (Attempt::InitTransactions, TRANSACTIONAL_ID_DENIED),
    (Attempt::CreateAcl, CLUSTER_DENIED),
];

pub struct Unauthorized {
    client: ClientChannel,
    attempt: (Attempt, i16),
    pub refused: usize,
}

impl Unauthorized {
    pub fn new(random: Random) -> Self {
        Self {
            client: ClientChannel::new(random).with_user(USER),
            attempt: ATTEMPTS[0],
            refused: 0,
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let (random, nodes) = (&mut self.client.random, sim.cluster.nodes as u64);
        let node = random.below(nodes) as usize;
        let node = *self.client.node.get_or_insert(node);
        let RequestState::Received(code) = self.send(sim) else {
            return;
        };
        let (attempt, expected) = self.attempt;
        if code == expected {
            self.refused += 1;
            sim.tally.hit(REFUSED);
        } else {
            let detail = format!("{attempt:?} on node {node}: {code}");
            sim.violate("an unauthorized request was not refused", detail);
        }
        self.attempt = pick(&mut self.client.random, &ATTEMPTS);
        if self.client.random.one_in(3) {
            self.client.disconnect(&mut sim.cluster);
        }
        self.client.back_off(&sim.cluster, sim.pause(20));
    }

    /// Sends the attempt, or polls for its error code.
    fn send(&mut self, sim: &mut Sim) -> RequestState<i16> {
        let id = sim.metadata.topic(FIRST_TOPIC).expect("it is kept").id;
        let (client, cluster) = (&mut self.client, &mut sim.cluster);
        // The consumers reject this value, if it is ever stored.
        let produce = || {
            let mut request = produce_of(FIRST_TOPIC, 0, -1, batch_of(b"unauthorized"));
            request.topic_data[0].topic_id = id;
            request
        };
        let fetch = || {
            let mut request = fetch_of(&[(FIRST_TOPIC, 0, 0)], 0, 1);
            request.topics[0].topic_id = id;
            request
        };
        let of_produce = |it: ProduceResponse| it.responses[0].partition_responses[0].error_code;
        match self.attempt.0 {
            Attempt::Produce => client.poll_request(cluster, produce, 9).map(of_produce),
            Attempt::ProduceById => client.poll_request(cluster, produce, 13).map(of_produce),
            Attempt::Fetch => client.poll_request(cluster, fetch, 11).map(code_of_fetch),
            Attempt::FetchById => client.poll_request(cluster, fetch, 13).map(code_of_fetch),
            Attempt::DeleteRecords => client
                .poll_request(cluster, || deletion_of(FIRST_TOPIC, &[(0, -1)]), 2)
                .map(|it| it.topics[0].partitions[0].error_code),
            Attempt::CommitOffset => client
                .poll_request(cluster, || commit_of(GROUP, FIRST_TOPIC, &[(0, 0)]), 7)
                .map(|it| it.topics[0].partitions[0].error_code),
            Attempt::FetchOffsets => client.poll_request(cluster, all_offsets, 7).map(|it| {
                if it.topics.is_empty() {
                    it.error_code
                } else {
                    0
                }
            }),
            Attempt::JoinShareGroup => client
                .poll_request(cluster, || heartbeat_of(USER), 1)
                .map(|it| it.error_code),
            Attempt::InitTransactions => client
                .poll_request(cluster, init_transactions, 4)
                .map(|it| it.error_code),
            Attempt::CreateAcl => client
                .poll_request(cluster, || create_acl(&allow(USER, All.on_topic("*"))), 3)
                .map(|it| it.results[0].error_code),
        }
    }
}

/// Returns the partition's error code, or 0 if it has records.
fn code_of_fetch(response: FetchResponse) -> i16 {
    let part = &response.responses[0].partitions[0];
    let has_records = !values_in(part.records.as_ref()).is_empty();
    if has_records { 0 } else { part.error_code }
}

fn all_offsets() -> OffsetFetchRequest {
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text(GROUP)));
    request.with_topics(None)
}

fn init_transactions() -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(text("tx-0-2"))))
        .with_transaction_timeout_ms(10_000)
}
