//! An idempotent producer that writes to several partitions.

use super::super::clients::{ClientChannel, RequestState};
use super::admin::FIRST_TOPIC;
use super::ledger::PartitionId;
use super::scenario::HUGE_BATCH_BYTES;
use super::sender::{Identity, OUT_OF_ORDER_SEQUENCE_NUMBER, Sender, draw_sizes};
use super::sim::Sim;
use thalweg_base::scale::Limit;
use thalweg_base::{LogThrottle, Span};
use thalweg_wire::messages::InitProducerIdRequest;

pub const OUT_OF_ORDER: &str = "a correct producer got OUT_OF_ORDER_SEQUENCE_NUMBER";

/// The number of unacknowledged batches per partition at which the application blocks.
const QUEUED_MAX: usize = 8;
/// The longest time without a record to each partition. The status check relies on it.
const IDLE_MAX: Span = Span::seconds(2);

pub struct Producer {
    number: usize,
    client: ClientChannel,
    /// Producer id and epoch.
    identity: Option<(i64, i16)>,
    pub senders: Vec<Sender>,
    /// The timer for writing to all partitions at once, every `IDLE_MAX`.
    rounds: LogThrottle,
}

impl Producer {
    pub fn new(sim: &mut Sim, number: usize) -> Self {
        Self {
            number,
            client: sim.client(),
            identity: None,
            senders: Vec::new(),
            rounds: LogThrottle::default(),
        }
    }

    pub fn id(&self) -> Option<i64> {
        self.identity.map(|(id, _)| id)
    }

    /// Adds a partition for this producer to write to.
    pub fn assign(&mut self, sim: &mut Sim, partition: PartitionId) {
        self.senders.push(Sender::new(sim, partition, self.number));
    }

    pub fn send_huge_batch(&mut self, sim: &mut Sim) {
        sim.event("producer: batch above 16 MiB", self.number);
        let mut senders = self.senders.iter_mut();
        let allows = |it: &&mut Sender| sim.ledger.partitions[&it.partition].topic == FIRST_TOPIC;
        let sender = senders.find(allows).expect("every producer writes to it");
        sender.queue(sim, (self.number, None), &[HUGE_BATCH_BYTES]);
    }

    /// Advances the producer by one step. Queues new records only if `is_writing`.
    pub fn step(&mut self, sim: &mut Sim, is_writing: bool) {
        let Some((id, epoch)) = self.identity else {
            return self.init(sim);
        };
        self.senders.retain(|it| sim.ledger.is_live(it.partition));
        let identity = Identity {
            id,
            epoch,
            transactional_id: None,
            version: 13,
        };
        let is_overdue = self.rounds.allow(sim.now(), IDLE_MAX);
        let mut needs_epoch = false;
        for sender in &mut self.senders {
            if is_writing && (is_overdue || sim.is_due(20)) {
                let burst = if sim.random.one_in(4) { 6 } else { 1 };
                for _ in 0..burst.min(QUEUED_MAX.saturating_sub(sender.queued())) {
                    let sizes = draw_sizes(sim);
                    sender.queue(sim, (self.number, None), &sizes);
                }
            }
            let Some(code) = sender.step(sim, identity) else {
                continue;
            };
            let name = sim.ledger.name(sender.partition);
            if code == OUT_OF_ORDER_SEQUENCE_NUMBER && Limit::Refusals.has_overflowed() {
                // The leader may have forgotten that it refused an earlier batch. Java retries.
                sim.tally.hit("producer: refusal forgotten");
            } else if code == OUT_OF_ORDER_SEQUENCE_NUMBER {
                let detail = format!("producer {} on {name}", self.number);
                sim.violate(OUT_OF_ORDER, detail);
                needs_epoch = true;
            } else {
                sim.tally.hit("producer: retriable error");
                sim.expect_retriable("Produce", code, &name);
            }
        }
        if needs_epoch {
            // As librdkafka does (KIP-360). This writes unanswered batches a second time.
            self.identity = Some((id, epoch + 1));
            let senders = self.senders.iter_mut();
            senders.for_each(|sender| sender.restart_sequence(sim));
        }
    }

    fn init(&mut self, sim: &mut Sim) {
        let request = || InitProducerIdRequest::default().with_transactional_id(None);
        if let RequestState::Received(response) =
            self.client.poll_request(&mut sim.cluster, request, 3)
        {
            match response.error_code {
                0 => self.identity = Some((response.producer_id.0, response.producer_epoch)),
                code => sim.expect_retriable("InitProducerId", code, "a producer"),
            }
            self.client.disconnect(&mut sim.cluster);
        }
    }
}
