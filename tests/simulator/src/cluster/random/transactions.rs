//! A transactional producer of either protocol. It writes to several partitions at once,
//! commits offsets, and sometimes aborts while batches are in flight.

use super::super::clients::{ClientChannel, RequestState};
use super::features::Feature;
use super::focus::Focus;
use super::ledger::{PartitionId, Transaction};
use super::little_memory::REFUSED;
use super::scenario::pick;
use super::sender::{Identity, OUT_OF_ORDER_SEQUENCE_NUMBER, Sender, draw_sizes};
use super::sim::Sim;
use super::transactional_offsets::TransactionalOffsets;
use crate::broker::text;
use crate::clients::requests::TxnProducer;
use thalweg_base::scale::Limit;
use thalweg_base::{Span, Ticks};
use thalweg_wire::messages::*;

const TIMEOUT_MS: i32 = 10_000;
const POLICY_VIOLATION: i16 = 44;
const CONCURRENT_TRANSACTIONS: i16 = 51;
/// The error codes that a producer gets after its transaction timed out: invalid producer epoch,
/// invalid transaction state, producer fenced, transaction abortable.
const TIMED_OUT: [i16; 4] = [47, 48, 90, 120];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Init,
    Ready,
    AddPartitions,
    /// Sending batches. At `aborts_at` the application aborts, even with batches in flight.
    Send {
        aborts_at: Option<Ticks>,
    },
    AddOffsets,
    CommitOffsets,
    End {
        commits: bool,
    },
    CheckOffsets,
}

pub struct Transactor {
    number: usize,
    transactional_id: String,
    /// Whether the producer uses KIP-890: leaders add partitions, and each transaction has a new
    /// epoch.
    is_protocol_2: bool,
    pub coordinator: ClientChannel,
    identity: (i64, i16),
    state: State,
    senders: Vec<Sender>,
    /// The ledger index of the open transaction.
    transaction: usize,
    began: Ticks,
    partitions: Vec<PartitionId>,
    offsets: TransactionalOffsets,
    /// Whether the open transaction has committed an offset.
    has_offsets: bool,
    pub committed: usize,
}

impl Transactor {
    pub fn new(sim: &mut Sim, number: usize, is_protocol_2: bool) -> Self {
        Self {
            number,
            transactional_id: format!("tx-{}-{number}", sim.random.below(100)),
            is_protocol_2,
            coordinator: sim.client(),
            identity: (-1, -1),
            state: State::Init,
            senders: Vec::new(),
            transaction: 0,
            began: Ticks(0),
            partitions: Vec::new(),
            offsets: TransactionalOffsets::new(sim, number),
            has_offsets: false,
            committed: 0,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.state == State::Ready
    }

    pub fn step(&mut self, sim: &mut Sim, is_writing: bool) {
        match self.state {
            State::Ready if is_writing && sim.is_due(10) => self.begin(sim),
            State::Ready => {}
            State::Send { aborts_at } => self.send(sim, aborts_at),
            State::CommitOffsets => self.commit_offsets(sim),
            State::CheckOffsets if self.offsets.check(sim) => self.state = State::Ready,
            State::CheckOffsets => {}
            _ if self.coordinator.node.is_none() => {
                let id = &self.transactional_id;
                self.coordinator.find_coordinator(&mut sim.cluster, id, 1);
            }
            State::Init => self.init(sim),
            State::AddPartitions => self.add_partitions(sim),
            State::AddOffsets => self.add_offsets(sim),
            State::End { commits } => self.end(sim, commits),
        }
    }

    fn id(&self) -> TransactionalId {
        TransactionalId(text(&self.transactional_id))
    }

    fn producer(&self) -> TxnProducer {
        TxnProducer {
            transactional_id: self.id(),
            id: self.identity.0,
            epoch: self.identity.1,
            is_protocol_2: self.is_protocol_2,
        }
    }

    /// Returns true if the coordinator's response is a success.
    fn on_response(&mut self, sim: &mut Sim, api: &str, code: i16) -> bool {
        if code != 0 && !self.on_error(sim, api, code) {
            self.coordinator.disconnect(&mut sim.cluster);
        }
        code == 0
    }

    /// Returns true if the transaction has failed, and false if the request is to be retried.
    fn on_error(&mut self, sim: &mut Sim, api: &str, code: i16) -> bool {
        let may_be_late = sim.now().since(self.began) >= Span::millis(TIMEOUT_MS as u64);
        let is_refused = code == POLICY_VIOLATION && sim.scenario.has(Feature::LittleMemory);
        sim.tally.add(REFUSED, is_refused.into());
        let has_failed =
            is_refused || TIMED_OUT.contains(&code) || code == OUT_OF_ORDER_SEQUENCE_NUMBER;
        // In protocol 2 an abort succeeds after a timeout too, and gives the next epoch.
        let abort = State::End { commits: false };
        let may_fail = is_refused
            || may_be_late && !(self.is_protocol_2 && self.state == abort)
            || code == OUT_OF_ORDER_SEQUENCE_NUMBER
                && (self.may_be_unknown_to_leader(sim) || Limit::Refusals.has_overflowed());
        // 55: another partition of the request had an error.
        if !(has_failed && may_fail || code == CONCURRENT_TRANSACTIONS || code == 55) {
            sim.expect_retriable(api, code, &self.transactional_id);
        }
        if has_failed {
            sim.event("transaction: failed", format_args!("{api}: {code}"));
            self.state = if self.is_protocol_2 && may_fail {
                abort
            } else {
                State::Init
            };
        }
        has_failed
    }

    /// Returns true if records of the open transaction may be deleted. A new leader then does not
    /// know the producer, and in protocol 2 accepts only sequence 0, as Kafka does.
    fn may_be_unknown_to_leader(&self, sim: &Sim) -> bool {
        let records = sim.ledger.records.iter();
        let mut open = records.filter(|it| it.transaction == Some(self.transaction));
        self.is_protocol_2
            && open.any(|record| {
                let deleted = sim.ledger.partitions[&record.partition].deletion_requested;
                record.acknowledged.is_some_and(|offset| offset < deleted)
            })
    }

    fn init(&mut self, sim: &mut Sim) {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(TIMEOUT_MS);
        // A request that timed out could arrive after its retry and fence this producer, unless
        // it names the epoch that it replaces (KIP-360). The first one cannot.
        match self
            .coordinator
            .poll_request(&mut sim.cluster, || request, 4)
        {
            RequestState::Failed => self.transactional_id.push('+'),
            RequestState::Received(response)
                if self.on_response(sim, "Init", response.error_code) =>
            {
                self.on_new_epoch(sim, (response.producer_id.0, response.producer_epoch));
                self.state = State::Ready;
            }
            RequestState::Pending | RequestState::Received(_) => {}
        }
    }

    fn on_new_epoch(&mut self, sim: &mut Sim, identity: (i64, i16)) {
        let has_new_id = self.identity.0 != identity.0 && self.identity.1 == i16::MAX - 1;
        sim.tally
            .add("transaction: epochs used up", has_new_id.into());
        self.identity = identity;
        self.senders.iter_mut().for_each(|it| it.abandon(sim));
    }

    fn begin(&mut self, sim: &mut Sim) {
        let is_focused = sim.scenario.focus.is_some();
        if sim.random.one_in(if is_focused { 3 } else { 8 }) {
            // The same producer's next marker would hide a hanging transaction.
            sim.tally.hit("transaction: producer replaced");
            self.transactional_id.push('+');
            return self.state = State::Init;
        }
        let mut all = sim.ledger.live();
        all.retain(|id| super::admin::is_permanent(&sim.ledger.partitions[id].topic));
        // The newest partition is the one that a coordinator may not know yet.
        let newest = all
            .iter()
            .max_by_key(|id| sim.place(**id).map(|it| it.stream));
        self.partitions = newest.copied().into_iter().collect();
        // A short transaction can end before the metadata arrives.
        let is_short = sim.scenario.focus == Some(Focus::LateMetadata);
        for _ in 0..sim.random.below(if is_short { 1 } else { 4 }) {
            self.partitions.push(pick(&mut sim.random, &all));
        }
        self.partitions.sort_unstable();
        self.partitions.dedup();
        (self.transaction, self.began) = (sim.ledger.transactions.len(), sim.now());
        self.has_offsets = false;
        sim.ledger.transactions.push(Transaction::NotCommitted);
        self.state = State::AddPartitions;
        if self.is_protocol_2 {
            self.queue_batches(sim);
        }
    }

    fn add_partitions(&mut self, sim: &mut Sim) {
        let named = |id: &PartitionId| (sim.ledger.partitions[id].topic.as_str(), id.index);
        let partitions = Vec::from_iter(self.partitions.iter().map(named));
        let request = self.producer().add_partitions(&partitions);
        if let RequestState::Received(response) =
            self.coordinator
                .poll_request(&mut sim.cluster, || request, 3)
        {
            let topics = response.results_by_topic_v3_and_below.iter();
            let mut results = topics.flat_map(|topic| &topic.results_by_partition);
            let failed = results.find(|it| it.partition_error_code != 0);
            let code = failed.map_or(0, |it| it.partition_error_code);
            if self.on_response(sim, "AddPartitionsToTxn", code) {
                self.queue_batches(sim);
            }
        }
    }

    fn queue_batches(&mut self, sim: &mut Sim) {
        for partition in self.partitions.clone() {
            if self.senders.iter().all(|it| it.partition != partition) {
                self.senders.push(Sender::new(sim, partition, self.number));
            }
            let mut senders = self.senders.iter_mut();
            let sender = senders.find(|it| it.partition == partition);
            let sender = sender.expect("it was added");
            for _ in 0..=sim.random.below(3) {
                let sizes = draw_sizes(sim);
                sender.queue(sim, (self.number, Some(self.transaction)), &sizes);
            }
        }
        let delay = Span::millis(sim.random.below(30));
        let aborts_at = sim.random.one_in(4).then(|| sim.now() + delay);
        self.state = State::Send { aborts_at };
    }

    fn send(&mut self, sim: &mut Sim, aborts_at: Option<Ticks>) {
        let transactional_id = self.transactional_id.clone();
        let identity = Identity {
            id: self.identity.0,
            epoch: self.identity.1,
            transactional_id: Some(&transactional_id),
            version: self.producer().produce_version(),
        };
        for index in 0..self.senders.len() {
            if let Some(code) = self.senders[index].step(sim, identity)
                && self.on_error(sim, "Produce", code)
            {
                return;
            }
        }
        if self.senders.iter().all(|it| it.queued() == 0) {
            match (sim.random.one_in(2), self.is_protocol_2) {
                (true, true) => self.state = State::CommitOffsets,
                (true, false) => self.state = State::AddOffsets,
                (false, _) => self.decide(sim),
            }
        } else if aborts_at.is_some_and(|at| at <= sim.now()) {
            if self.senders.iter().any(Sender::has_in_flight) {
                sim.tally.hit("transaction: aborted with a batch in flight");
            }
            self.state = State::End { commits: false };
        }
    }

    fn add_offsets(&mut self, sim: &mut Sim) {
        let request = self.producer().add_offsets(&self.offsets.group);
        if let RequestState::Received(response) =
            self.coordinator
                .poll_request(&mut sim.cluster, || request, 3)
            && self.on_response(sim, "AddOffsetsToTxn", response.error_code)
        {
            self.state = State::CommitOffsets;
        }
    }

    fn commit_offsets(&mut self, sim: &mut Sim) {
        let producer = self.producer();
        match self.offsets.commit(sim, &producer, self.transaction as i64) {
            RequestState::Received(0) => {
                self.has_offsets = true;
                self.decide(sim);
            }
            RequestState::Received(code) => drop(self.on_error(sim, "TxnOffsetCommit", code)),
            // In protocol 1 the request could still join the next transaction of the same epoch.
            RequestState::Failed if !self.is_protocol_2 => self.state = State::Init,
            RequestState::Pending | RequestState::Failed => {}
        }
    }

    /// Chooses at random whether to commit or abort the open transaction.
    fn decide(&mut self, sim: &mut Sim) {
        let commits = !sim.random.one_in(5);
        if commits {
            sim.ledger.transactions[self.transaction] = Transaction::CommitRequested;
        }
        self.state = State::End { commits };
    }

    fn end(&mut self, sim: &mut Sim, commits: bool) {
        let producer = self.producer();
        let (request, version) = (producer.end(commits), producer.commit_version());
        let response = match self
            .coordinator
            .poll_request(&mut sim.cluster, || request, version)
        {
            RequestState::Received(response) => response,
            // In protocol 1 a late EndTxn can end the next transaction of the same epoch, as in
            // Kafka. The application avoids that by starting again.
            RequestState::Failed if !self.is_protocol_2 => return self.state = State::Init,
            RequestState::Pending | RequestState::Failed => return,
        };
        if !self.on_response(sim, "EndTxn", response.error_code) {
            return;
        }
        if commits {
            sim.ledger.transactions[self.transaction] = Transaction::Committed;
            self.committed += 1;
        }
        sim.tally.hit(match (commits, self.is_protocol_2) {
            (false, _) => "transaction: aborted",
            (true, false) => "transaction: committed, protocol 1",
            (true, true) => "transaction: committed, protocol 2",
        });
        self.state = State::Ready;
        if self.has_offsets {
            if commits {
                self.offsets.committed = self.transaction as i64;
            }
            self.state = State::CheckOffsets;
        }
        if self.is_protocol_2 {
            self.on_new_epoch(sim, (response.producer_id.0, response.producer_epoch));
        } else if self.senders.iter().any(|it| it.queued() > 0) {
            // As Java's producer does after batches have failed.
            self.state = State::Init;
        }
    }
}
