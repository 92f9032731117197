//! The batches of one idempotent producer for one partition, sent as Java's and librdkafka's
//! producers send them: up to five requests in flight, and after an error all again in order.

use std::collections::VecDeque;
use std::fmt::Arguments;

use super::super::{Asked, End, Reply};
use super::ledger::{PartitionId, Record, RecordId, batch_of};
use super::sim::{Leader, Sim};
use crate::base::{Span, Ticks};
use crate::shard::tests::{produce_of, text};
use crate::wire::batch::BatchBuilder;
use crate::wire::messages::{ProduceRequest, TransactionalId};

const IN_FLIGHT_MAX: usize = 5;
const REQUEST_TIMEOUT: Span = Span::seconds(3);
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// The producer on whose behalf batches are sent.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'a> {
    pub id: i64,
    pub epoch: i16,
    pub transactional_id: Option<&'a str>,
    /// Of the request. Produce 13 names the topic by its id.
    pub version: i16,
}

struct Batch {
    sequence: i32,
    /// Each with the size of its value.
    records: Vec<(RecordId, usize)>,
}

pub struct Sender {
    pub partition: PartitionId,
    leader: Leader,
    connection: Option<End>,
    /// Not acknowledged yet, oldest first.
    batches: VecDeque<Batch>,
    /// Requests with the sequence of their batch, and their deadline.
    in_flight: VecDeque<(Asked, i32, Ticks)>,
    /// A request has failed: nothing is sent until the others are answered.
    is_draining: bool,
    next_sequence: i32,
    pub acknowledged: usize,
}

impl Sender {
    pub fn new(sim: &mut Sim, partition: PartitionId) -> Self {
        Self {
            partition,
            leader: Leader::new(sim),
            connection: None,
            batches: VecDeque::new(),
            in_flight: VecDeque::new(),
            is_draining: false,
            next_sequence: 0,
            acknowledged: 0,
        }
    }

    pub fn queued(&self) -> usize {
        self.batches.len()
    }

    pub fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Queues a batch with values of these sizes.
    pub fn queue(&mut self, sim: &mut Sim, owner: (usize, Option<usize>), sizes: &[usize]) {
        let record = Record {
            partition: self.partition,
            producer: owner.0,
            transaction: owner.1,
            acknowledged: None,
        };
        let records = (sim.ledger.records.len()..).zip(sizes.iter().copied());
        self.batches.push_back(Batch {
            sequence: self.next_sequence,
            records: records.collect(),
        });
        self.next_sequence += sizes.len() as i32;
        let all = std::iter::repeat_n(record, sizes.len());
        sim.ledger.records.extend(all);
    }

    /// The producer has a new epoch: what is not acknowledged is numbered from 0 again.
    pub fn restart_sequence(&mut self, sim: &mut Sim) {
        self.disconnect(sim);
        self.next_sequence = 0;
        for batch in &mut self.batches {
            batch.sequence = self.next_sequence;
            self.next_sequence += batch.records.len() as i32;
        }
    }

    /// Forgets all batches. Those in flight may still arrive.
    pub fn abandon(&mut self, sim: &mut Sim) {
        self.batches.clear();
        self.restart_sequence(sim);
    }

    fn disconnect(&mut self, sim: &mut Sim) {
        if self.in_flight.drain(..).count() > 0
            && let Some(connection) = self.connection.take()
        {
            sim.cluster.hang_up(connection);
        }
    }

    /// Reads responses and sends what may be sent. Returns an error code that a response had.
    pub fn step(&mut self, sim: &mut Sim, identity: Identity<'_>) -> Option<i16> {
        while let Some((asked, sequence, deadline)) = self.in_flight.front().copied() {
            let response = match sim.cluster.reply::<ProduceRequest>(asked) {
                Reply::Came(response) => response,
                Reply::Pending if sim.now() < deadline => break,
                Reply::Pending | Reply::Lost => {
                    self.disconnect(sim);
                    self.is_draining = true;
                    break;
                }
            };
            self.in_flight.pop_front();
            let result = &response.responses[0].partition_responses[0];
            let (code, offset) = (result.error_code, result.base_offset);
            self.trace(
                sim,
                identity,
                sequence,
                format_args!("error {code}, offset {offset}"),
            );
            if result.error_code != 0 {
                self.is_draining = true;
                return Some(result.error_code);
            }
            self.on_acknowledged(sim, sequence, result.base_offset);
        }
        if self.is_draining && self.in_flight.is_empty() {
            self.is_draining = false;
            self.leader.node = None;
        }
        while !self.is_draining && self.send_next(sim, identity).is_some() {}
        None
    }

    fn trace(&self, sim: &Sim, identity: Identity<'_>, sequence: i32, what: Arguments<'_>) {
        tracing::trace!(
            "{} ms: batch {}/{}/{sequence} of {} on {:?}: {what}",
            sim.now().0 / 1_000_000,
            identity.id,
            identity.epoch,
            sim.ledger.name(self.partition),
            self.connection
        );
    }

    fn on_acknowledged(&mut self, sim: &mut Sim, sequence: i32, base_offset: i64) {
        let place = self.batches.iter().position(|it| it.sequence == sequence);
        let batch = place.and_then(|place| self.batches.get(place));
        for (offset, (record, _)) in (base_offset..).zip(batch.iter().flat_map(|it| &it.records)) {
            sim.ledger.records[*record].acknowledged = Some(offset);
            sim.observe(self.partition, offset, *record);
            sim.check_flushed(self.partition, offset, *record);
        }
        // A batch behind one that has failed is sent again with it, and recognised as a duplicate.
        if place == Some(0) {
            self.batches.pop_front();
            self.acknowledged += 1;
        }
    }

    fn send_next(&mut self, sim: &mut Sim, identity: Identity<'_>) -> Option<()> {
        let place = self.in_flight.len();
        let batch = self.batches.get(place).filter(|_| place < IN_FLIGHT_MAX)?;
        let node = self.leader.find(sim, self.partition)?;
        if let Some(old) = self.connection.take_if(|it| it.0 != node) {
            sim.cluster.hang_up(old);
        }
        if self.connection.is_none() {
            let socket = sim.cluster.net.world(node).connect();
            self.connection = socket.map(|socket| (node, socket));
            self.is_draining = socket.is_none();
        }
        let connection = self.connection?;
        let mut builder = BatchBuilder::new().producer(identity.id, identity.epoch, batch.sequence);
        if identity.transactional_id.is_some() {
            builder = builder.transactional();
        }
        let topic = &sim.ledger.partitions[&self.partition].topic;
        let bytes = batch_of(builder, &batch.records);
        let mut request = produce_of(topic, self.partition.index, -1, bytes).with_timeout_ms(2_500);
        request.transactional_id = identity
            .transactional_id
            .map(|id| TransactionalId(text(id)));
        if identity.version >= 13 {
            request.topic_data[0].name = Default::default();
            request.topic_data[0].topic_id = self.partition.topic;
        }
        let asked = sim.cluster.ask_on(connection, &request, identity.version);
        self.trace(sim, identity, batch.sequence, format_args!("sent"));
        let deadline = sim.now() + REQUEST_TIMEOUT;
        self.in_flight.push_back((asked, batch.sequence, deadline));
        if self.in_flight.len() == IN_FLIGHT_MAX {
            sim.tally.hit("producer: five requests in flight");
        }
        Some(())
    }
}

/// The sizes of the values of a new batch.
pub fn draw_sizes(sim: &mut Sim) -> Vec<usize> {
    let (random, most) = (&mut sim.random, sim.scenario.record_bytes_max as u64);
    let count = 1 + random.below(2);
    let size = |_| usize::from(random.one_in(20)) * random.below(most) as usize;
    (0..count).map(size).collect()
}
