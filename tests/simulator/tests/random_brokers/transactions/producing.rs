//! Transactional producers of both protocol versions (KIP-98 and KIP-890).

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use thalweg_wire::batch::{BatchBuilder, NewRecord};

use super::groups::Member;
use super::model::{TopicPartition, TxnState, Written};
use super::{BACKOFF, Simulation, TOPICS, TRIES_MAX, all_partitions, is_retriable, name, text};
use simulator::clients::requests::TxnProducer;

/// The number of distinct record keys.
const KEYS: u64 = 4;

pub struct Client {
    /// Whether the client uses transaction version 2, which bumps the epoch at each EndTxn
    /// (KIP-890).
    pub is_v2: bool,
    /// The producer id and epoch, or `None` if InitProducerId is needed.
    pub producer: Option<(i64, i16)>,
    sequences: BTreeMap<TopicPartition, i32>,
    pub open: Option<OpenTxn>,
    pub member: Option<Member>,
    /// Replaced group members that may still try to commit.
    pub zombies: Vec<Member>,
}

/// A client's open transaction.
pub struct OpenTxn {
    pub number: usize,
    added: BTreeSet<TopicPartition>,
    written: BTreeSet<TopicPartition>,
    /// The latest group offset committed in the transaction.
    pub offset: Option<i64>,
    /// The decision to commit or abort, once made. EndTxn is then retried until it succeeds.
    commits: Option<bool>,
}

impl OpenTxn {
    pub fn new(number: usize) -> Self {
        Self {
            number,
            added: BTreeSet::new(),
            written: BTreeSet::new(),
            offset: None,
            commits: None,
        }
    }
}

impl Client {
    pub fn new(number: usize) -> Self {
        Self {
            is_v2: number.is_multiple_of(2),
            producer: None,
            sequences: BTreeMap::new(),
            open: None,
            member: None,
            zombies: Vec::new(),
        }
    }
}

impl Simulation {
    pub(super) fn id(client: usize) -> TransactionalId {
        TransactionalId(text(&format!("tx-{client}")))
    }

    pub(super) fn producer(&self, client: usize, (id, epoch): (i64, i16)) -> TxnProducer {
        TxnProducer {
            transactional_id: Self::id(client),
            id,
            epoch,
            is_protocol_2: self.clients[client].is_v2,
        }
    }

    pub(super) fn step(&mut self, client: usize) {
        let Some(producer) = self.clients[client].producer else {
            return self.init_producer(client);
        };
        let model = &mut self.model;
        let open = &mut self.clients[client].open;
        let open = open.get_or_insert_with(|| OpenTxn::new(model.begin()));
        if open.commits.is_some() {
            return self.end(client, producer);
        }
        let has_written = !open.written.is_empty();
        match self.random.below(16) {
            0..8 => {
                let all: Vec<TopicPartition> = all_partitions().collect();
                let tp = all[self.random.below(all.len() as u64) as usize];
                self.write(client, producer, tp);
            }
            8..10 => self.commit_in_transaction(client, producer),
            10 => self.commit_plainly(client),
            11 if self.random.one_in(2) => self.replace_member(client),
            _ if has_written => {
                let commits = !self.random.one_in(3);
                self.decide(client, producer, commits);
            }
            _ => {}
        }
    }

    fn init_producer(&mut self, client: usize) {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(Self::id(client)))
            .with_transaction_timeout_ms(900_000);
        let Some(reply) = self.call(&request, 4) else {
            return;
        };
        match reply.error_code {
            0 => {
                let state = &mut self.clients[client];
                state.producer = Some((reply.producer_id.0, reply.producer_epoch));
                state.sequences.clear();
            }
            code if is_retriable(code) => self.idle(BACKOFF),
            code => self.model.violate(format!("InitProducerId: {code}")),
        }
    }

    /// Abandons the client's open transaction, whose records must never become visible.
    pub(super) fn abandon(&mut self, client: usize) {
        let state = &mut self.clients[client];
        (state.producer, state.open) = (None, None);
    }

    /// Writes one record, unless the transaction has already written to this partition.
    fn write(&mut self, client: usize, (id, epoch): (i64, i16), tp: TopicPartition) {
        let state = &self.clients[client];
        let (is_v2, sequence) = (state.is_v2, state.sequences.get(&tp).copied());
        let Some(open) = state.open.as_ref().filter(|it| !it.written.contains(&tp)) else {
            return;
        };
        let (number, is_added) = (open.number, open.added.contains(&tp));
        if !is_v2 && !is_added && !self.add(client, (id, epoch), tp) {
            return self.abandon(client);
        }
        let is_compacted = tp.0 == 1;
        let written = Written {
            transaction: number,
            key: self.random.below(KEYS).to_string(),
            value: (!(is_compacted && self.random.one_in(3))).then(|| number.to_string()),
        };
        let batch = BatchBuilder::new()
            .producer(id, epoch, sequence.unwrap_or(0))
            .transactional()
            .record(NewRecord {
                timestamp: self.world.clocks().wall.0,
                key: Some(written.key.as_bytes()),
                value: written.value.as_ref().map(String::as_bytes),
                headers: &[],
            });
        let data = PartitionProduceData::default()
            .with_index(tp.1)
            .with_records(Some(batch.build()));
        let topic = TopicProduceData::default()
            .with_name(name(TOPICS[tp.0].0))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(Self::id(client)))
            .with_acks(-1)
            .with_timeout_ms(5_000)
            .with_topic_data(vec![topic]);
        let reply = self.call(
            &request,
            self.producer(client, (id, epoch)).produce_version(),
        );
        let part = reply.map(|mut it| it.responses.remove(0).partition_responses.remove(0));
        let Some(part) = part.filter(|part| part.error_code == 0) else {
            return self.abandon(client);
        };
        self.model.wrote(tp, part.base_offset, written);
        let state = &mut self.clients[client];
        state.sequences.insert(tp, sequence.unwrap_or(0) + 1);
        if let Some(open) = &mut state.open {
            open.added.insert(tp);
            open.written.insert(tp);
        }
    }

    fn add(&mut self, client: usize, identity: (i64, i16), tp: TopicPartition) -> bool {
        let request = (self.producer(client, identity)).add_partitions(&[(TOPICS[tp.0].0, tp.1)]);
        let code = |it: AddPartitionsToTxnResponse| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        self.call(&request, 3).is_some_and(|it| code(it) == 0)
    }

    pub(super) fn decide(&mut self, client: usize, producer: (i64, i16), commits: bool) {
        if let Some(open) = &mut self.clients[client].open {
            open.commits = Some(commits);
            if commits {
                self.model.set_state(open.number, TxnState::Committing);
            }
        }
        self.end(client, producer);
    }

    /// Sends EndTxn for the decided outcome. This may be a retry of one that succeeded.
    fn end(&mut self, client: usize, identity: (i64, i16)) {
        let state = &self.clients[client];
        let (is_v2, open) = (state.is_v2, state.open.as_ref());
        let Some((number, commits)) = open.and_then(|it| Some((it.number, it.commits?))) else {
            return;
        };
        let producer = self.producer(client, identity);
        let Some(reply) = self.call(&producer.end(commits), producer.commit_version()) else {
            return;
        };
        match reply.error_code {
            0 => {}
            code if is_retriable(code) => return self.idle(BACKOFF),
            code => {
                let what = format!("torn transaction: {number} cannot end: error {code}");
                return self.model.violate(what);
            }
        }
        let state = &mut self.clients[client];
        if is_v2 {
            state.producer = Some((reply.producer_id.0, reply.producer_epoch));
            state.sequences.clear();
        }
        let offset = state.open.take().and_then(|open| open.offset);
        if commits {
            self.model.set_state(number, TxnState::Committed);
            if let Some(offset) = offset {
                self.model.offset_committed(client, offset);
            }
        } else {
            self.model.set_state(number, TxnState::Aborted);
        }
    }

    /// Completes or aborts the client's open or abandoned transaction.
    pub(super) fn finish_client(&mut self, client: usize) {
        for _ in 0..TRIES_MAX {
            let state = &self.clients[client];
            match (&state.open, state.producer) {
                (Some(open), Some(producer)) if open.commits.is_some() => {
                    self.end(client, producer);
                }
                (Some(_), _) => self.abandon(client),
                (None, None) => self.init_producer(client),
                (None, Some(_)) => return,
            }
        }
        self.model
            .violate(format!("client {client} cannot make progress"));
    }
}
