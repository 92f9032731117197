//! A producer whose transactions span several leaders, and a reader that checks their atomicity.

use std::collections::BTreeMap;

use super::clients::{ClientChannel, RequestState, assert_retriable};
use super::{Cluster, after};
use crate::broker::transactions::committed_values;
use crate::broker::{fetch_of, name, produce_of, text};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::*;

pub const TOPIC: &str = "in-transactions";
pub const PARTITIONS: i32 = 3;

/// The transactional producer's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Init,
    Add,
    Send(i32),
    End,
}

/// A simulated producer whose transactions each write their number to every partition.
pub struct Transactor {
    /// Whether the producer uses `transaction.version` 2 (KIP-890): leaders add the partitions, and
    /// each EndTxn bumps the epoch.
    is_v2: bool,
    coordinator: ClientChannel,
    leaders: Vec<ClientChannel>,
    random: Random,
    producer: (i64, i16),
    sequences: Vec<i32>,
    next: Next,
    number: i32,
    commits: bool,
    /// Whether each transaction committed, or `None` if the producer never learned the outcome.
    ended: BTreeMap<i32, Option<bool>>,
}

impl Transactor {
    pub fn new(mut random: Random, is_v2: bool) -> Self {
        let mut fork = || ClientChannel::new(Random::with_seed(random.next_u64()));
        Self {
            is_v2,
            coordinator: fork(),
            leaders: (0..PARTITIONS).map(|_| fork()).collect(),
            random,
            producer: (-1, -1),
            sequences: vec![0; PARTITIONS as usize],
            next: Next::Init,
            number: 0,
            commits: true,
            ended: BTreeMap::new(),
        }
    }

    pub fn run_for(&mut self, cluster: &mut Cluster, span: Span) {
        let until = after(cluster, span);
        while cluster.net.now() < until {
            cluster.advance(Span::millis(3));
            self.step(cluster);
        }
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        if self.next == Next::Add && self.is_v2 {
            return self.write();
        }
        if let Next::Send(partition) = self.next {
            return self.send(cluster, partition);
        }
        if self.coordinator.node.is_none() {
            return self.coordinator.find_coordinator(cluster, "tx", 1);
        }
        match self.next {
            Next::Init => self.init(cluster),
            Next::Add => self.add(cluster),
            Next::Send(_) => {}
            Next::End => self.end(cluster),
        }
    }

    /// Returns true on success. Otherwise arranges a retry or abandons the transaction.
    fn check_code(&mut self, cluster: &mut Cluster, code: i16) -> bool {
        match code {
            0 => return true,
            // Coordinator loading, not available, not the coordinator, concurrent transactions.
            14 | 15 | 16 | 51 => self.coordinator.disconnect(cluster),
            _ => self.abandon(None),
        }
        false
    }

    fn abandon(&mut self, ended: Option<bool>) {
        self.ended.insert(self.number, ended);
        self.number += 1;
        self.next = Next::Init;
    }

    fn init(&mut self, cluster: &mut Cluster) {
        let request = || {
            InitProducerIdRequest::default()
                .with_transactional_id(Some(TransactionalId(text("tx"))))
                .with_transaction_timeout_ms(20_000)
        };
        if let RequestState::Received(response) = self.coordinator.poll_request(cluster, request, 4)
            && self.check_code(cluster, response.error_code)
        {
            self.producer = (response.producer_id.0, response.producer_epoch);
            self.sequences.fill(0);
            self.next = Next::Add;
        }
    }

    fn add(&mut self, cluster: &mut Cluster) {
        let (id, epoch) = self.producer;
        let request = || {
            let topic = AddPartitionsToTxnTopic::default()
                .with_name(name(TOPIC))
                .with_partitions((0..PARTITIONS).collect());
            AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(TransactionalId(text("tx")))
                .with_v3_and_below_producer_id(id.into())
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(vec![topic])
        };
        if let RequestState::Received(response) = self.coordinator.poll_request(cluster, request, 3)
        {
            let topic = &response.results_by_topic_v3_and_below[0];
            let code = topic.results_by_partition[0].partition_error_code;
            if self.check_code(cluster, code) {
                self.write();
            }
        }
    }

    fn write(&mut self) {
        self.commits = !self.random.one_in(4);
        self.next = Next::Send(0);
    }

    fn send(&mut self, cluster: &mut Cluster, partition: i32) {
        let index = partition as usize;
        let client = &mut self.leaders[index];
        if client.node.is_none() {
            return client.find_leader(cluster, TOPIC, partition);
        }
        let ((id, epoch), sequence) = (self.producer, self.sequences[index]);
        let value = self.number.to_string();
        let request = || {
            let batch = BatchBuilder::new()
                .producer(id, epoch, sequence)
                .transactional()
                .value(1_760_000_000_000, value.as_bytes());
            produce_of(TOPIC, partition, -1, batch.build())
                .with_transactional_id(Some(TransactionalId(text("tx"))))
        };
        let version = if self.is_v2 { 12 } else { 9 };
        let RequestState::Received(response) = client.poll_request(cluster, request, version)
        else {
            return;
        };
        match response.responses[0].partition_responses[0].error_code {
            0 => {
                self.sequences[index] += 1;
                self.next = match partition + 1 {
                    PARTITIONS => Next::End,
                    next => Next::Send(next),
                };
            }
            // No leader, or not enough replicas.
            3 | 5 | 6 | 7 | 19 | 20 | 56 => client.disconnect(cluster),
            _ => self.abandon(Some(false)),
        }
    }

    fn end(&mut self, cluster: &mut Cluster) {
        let ((id, epoch), commits) = (self.producer, self.commits);
        let request = || {
            EndTxnRequest::default()
                .with_transactional_id(TransactionalId(text("tx")))
                .with_producer_id(id.into())
                .with_producer_epoch(epoch)
                .with_committed(commits)
        };
        let version = if self.is_v2 { 5 } else { 3 };
        if let RequestState::Received(response) =
            self.coordinator.poll_request(cluster, request, version)
            && self.check_code(cluster, response.error_code)
        {
            if self.is_v2 {
                self.producer = (response.producer_id.0, response.producer_epoch);
                self.sequences.fill(0);
            }
            self.ended.insert(self.number, Some(commits));
            self.number += 1;
            self.next = Next::Add;
        }
    }
}

impl Transactor {
    /// Returns the number of finished transactions, whatever their outcome.
    pub fn ended(&self) -> usize {
        self.ended.len()
    }

    /// Returns true if no transaction is open.
    pub fn is_idle(&self) -> bool {
        self.next == Next::Add
    }

    /// Returns the transactions known to have committed if `commits`, or else to have aborted.
    pub fn with_outcome(&self, commits: bool) -> impl Iterator<Item = i32> {
        let ended = self.ended.iter();
        let matching = ended.filter(move |(_, ended)| **ended == Some(commits));
        matching.map(|(number, _)| *number)
    }

    /// Asserts that each transaction is in all partitions or none, matching its reported outcome.
    /// Returns the visible transactions.
    #[track_caller]
    pub fn check(&self, cluster: &mut Cluster) -> Vec<i32> {
        let found: Vec<Vec<i32>> = (0..PARTITIONS)
            .map(|partition| read_committed(cluster, partition))
            .collect();
        let is_atomic = found.iter().all(|it| *it == found[0]);
        assert!(is_atomic, "torn transaction: {found:?}");
        assert!(found[0].is_sorted_by(|one, next| one < next), "{found:?}");
        let lost: Vec<i32> = (self.with_outcome(true))
            .filter(|it| !found[0].contains(it))
            .collect();
        let visible: Vec<i32> = (self.with_outcome(false))
            .filter(|it| found[0].contains(it))
            .collect();
        assert!(lost.is_empty(), "committed but missing: {lost:?}");
        assert!(visible.is_empty(), "aborted but visible: {visible:?}");
        found.into_iter().next().unwrap_or_default()
    }
}

/// A `read_committed` consumer of one partition, which runs alongside the transactions.
pub struct Reader {
    client: ClientChannel,
    partition: i32,
    next: i64,
    pub seen: Vec<i32>,
}

impl Reader {
    pub fn new(partition: i32, random: Random) -> Self {
        Self {
            client: ClientChannel::new(random),
            partition,
            next: 0,
            seen: Vec::new(),
        }
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        if self.client.node.is_none() {
            return self.client.find_leader(cluster, TOPIC, self.partition);
        }
        let parts = [(TOPIC, self.partition, self.next)];
        let request = || fetch_of(&parts, 100, 1).with_isolation_level(1);
        if let RequestState::Received(response) = self.client.poll_request(cluster, request, 11) {
            let part = &response.responses[0].partitions[0];
            if part.error_code != 0 {
                assert_retriable(part.error_code, &response);
                return self.client.disconnect(cluster);
            }
            let (more, next) = committed_values(part);
            self.seen.extend(numbers(&more));
            self.next = next.unwrap_or(self.next).max(self.next);
        }
    }
}

fn numbers(values: &[Vec<u8>]) -> impl Iterator<Item = i32> {
    let texts = values.iter().map(|value| String::from_utf8_lossy(value));
    texts.map(|text| text.parse().expect("a number"))
}

/// Returns true if no partition has an open transaction.
pub fn are_ended(cluster: &mut Cluster) -> bool {
    (0..PARTITIONS).all(|partition| {
        let Some(leader) = cluster.leader(0, TOPIC, partition as u32) else {
            return false;
        };
        let request = fetch_of(&[(TOPIC, partition, 0)], 0, 0).with_isolation_level(1);
        let part = &cluster.call(leader, &request, 11).responses[0].partitions[0];
        part.error_code == 0 && part.last_stable_offset == part.high_watermark
    })
}

fn read_committed(cluster: &mut Cluster, partition: i32) -> Vec<i32> {
    let leader = cluster.leader(0, TOPIC, partition as u32);
    let leader = leader.expect("the cluster is healthy");
    let (mut values, mut from) = (Vec::new(), 0);
    loop {
        let request = fetch_of(&[(TOPIC, partition, from)], 0, 0).with_isolation_level(1);
        let response = cluster.call(leader, &request, 11);
        let part = &response.responses[0].partitions[0];
        assert_eq!(part.error_code, 0, "{part:?}");
        let (more, next) = committed_values(part);
        values.extend(numbers(&more));
        if next.is_none_or(|next| next <= from) {
            assert_eq!(part.last_stable_offset, part.high_watermark, "one is open");
            return values;
        }
        from = next.unwrap_or(from);
    }
}
