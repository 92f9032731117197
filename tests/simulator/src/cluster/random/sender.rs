//! The batches of one idempotent producer for one partition, sent as Java's and librdkafka's
//! producers send them.
//!
//! librdkafka has up to five requests of a partition in flight. After an error it waits for their
//! responses, and sends all again in order. Java has up to five on each connection, so it sends new
//! batches to a new leader while the previous one has not answered. It retries a batch only when
//! all earlier ones are acknowledged.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Arguments;

use kafka_protocol::protocol::Request;

use super::super::sequences::java_versions;
use super::super::{ClientSocket, Reply, SentRequest};
use super::ledger::{PartitionId, Record, RecordId, batch_of};
use super::sim::{Leader, Sim};
use crate::broker::{produce_of, text};
use thalweg_base::{Span, Ticks};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::{ApiVersionsRequest, ProduceRequest, TransactionalId};

const IN_FLIGHT_MAX: usize = 5;
const REQUEST_TIMEOUT: Span = Span::seconds(3);
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const DUPLICATE_SEQUENCE_NUMBER: i16 = 46;

/// The producer on whose behalf batches are sent.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'a> {
    pub id: i64,
    pub epoch: i16,
    pub transactional_id: Option<&'a str>,
    /// The API version of the request. Produce 13 identifies the topic by id.
    pub version: i16,
}

struct Batch {
    sequence: i32,
    /// The batch's records, each with the size of its value.
    records: Vec<(RecordId, usize)>,
    was_sent: bool,
}

#[derive(Clone, Copy)]
struct InFlight {
    sent: SentRequest,
    /// The batch's base sequence, or `None` for the ApiVersions with which Java opens a connection.
    sequence: Option<i32>,
    deadline: Ticks,
}

pub struct Sender {
    pub partition: PartitionId,
    is_java: bool,
    leader: Leader,
    /// The connection for the next request. Java may have requests in flight on earlier ones.
    connection: Option<ClientSocket>,
    /// The unacknowledged batches, oldest first.
    batches: VecDeque<Batch>,
    in_flight: Vec<InFlight>,
    /// Whether a request has failed, so that the leader must be looked up again.
    has_failed: bool,
    next_sequence: i32,
    pub acknowledged: usize,
}

impl Sender {
    /// Creates a sender that behaves like Java if `producer` is odd, and like librdkafka otherwise.
    pub fn new(sim: &mut Sim, partition: PartitionId, producer: usize) -> Self {
        Self {
            partition,
            is_java: producer % 2 == 1,
            leader: Leader::new(sim),
            connection: None,
            batches: VecDeque::new(),
            in_flight: Vec::new(),
            has_failed: false,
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
            producer: owner.0,
            transaction: owner.1,
            ..Record::new(self.partition, sim.now())
        };
        let records = (sim.ledger.records.len()..).zip(sizes.iter().copied());
        self.batches.push_back(Batch {
            sequence: self.next_sequence,
            records: records.collect(),
            was_sent: false,
        });
        self.next_sequence += sizes.len() as i32;
        let all = std::iter::repeat_n(record, sizes.len());
        sim.ledger.records.extend(all);
    }

    /// Renumbers the unacknowledged batches from sequence 0, after a producer epoch bump.
    pub fn restart_sequence(&mut self, sim: &mut Sim) {
        while let Some(request) = self.in_flight.first() {
            self.disconnect(sim, request.sent.end);
        }
        self.next_sequence = 0;
        for batch in &mut self.batches {
            batch.sequence = self.next_sequence;
            self.next_sequence += batch.records.len() as i32;
        }
    }

    /// Forgets all batches. Those in flight may still arrive.
    pub fn abandon(&mut self, sim: &mut Sim) {
        for batch in self.batches.drain(..) {
            sim.ledger.note_completed(batch.records[0].0);
        }
        self.restart_sequence(sim);
    }

    fn disconnect(&mut self, sim: &mut Sim, connection: ClientSocket) {
        self.in_flight.retain(|it| it.sent.end != connection);
        self.connection.take_if(|it| *it == connection);
        sim.cluster.disconnect(connection);
    }

    /// Reads responses and sends what may be sent. Returns an error code that a response had.
    pub fn step(&mut self, sim: &mut Sim, identity: Identity<'_>) -> Option<i16> {
        if self.is_java && self.has_in_flight() {
            self.leader.refresh(sim, self.partition);
            while !self.has_failed && self.send_next(sim, identity).is_some() {}
        }
        let connections: BTreeSet<ClientSocket> =
            self.in_flight.iter().map(|it| it.sent.end).collect();
        for connection in connections {
            if let Some(code) = self.receive(sim, identity, connection) {
                self.has_failed = true;
                return Some(code);
            }
        }
        if self.has_failed && (self.is_java || self.in_flight.is_empty()) {
            self.has_failed = false;
            self.leader.node = None;
        }
        while !self.has_failed && self.send_next(sim, identity).is_some() {}
        None
    }

    /// Reads the responses of one connection, up to the first with an error code.
    fn receive(
        &mut self,
        sim: &mut Sim,
        identity: Identity<'_>,
        connection: ClientSocket,
    ) -> Option<i16> {
        loop {
            let index = self
                .in_flight
                .iter()
                .position(|it| it.sent.end == connection)?;
            let Some(sequence) = self.in_flight[index].sequence else {
                self.take_response::<ApiVersionsRequest>(sim, index)?;
                continue;
            };
            let response = self.take_response::<ProduceRequest>(sim, index)?;
            let result = &response.responses[0].partition_responses[0];
            let (code, offset) = (result.error_code, result.base_offset);
            self.trace(
                sim,
                identity,
                sequence,
                format_args!("error {code}, offset {offset}"),
            );
            match code {
                0 => self.on_acknowledged(sim, sequence, Some(offset)),
                DUPLICATE_SEQUENCE_NUMBER if self.is_java => {
                    sim.tally.hit("producer: old retry confirmed");
                    self.on_acknowledged(sim, sequence, None);
                }
                _ => return Some(code),
            }
        }
    }

    fn take_response<R: Request>(&mut self, sim: &mut Sim, index: usize) -> Option<R::Response> {
        let InFlight { sent, deadline, .. } = self.in_flight[index];
        match sim.cluster.reply::<R>(sent) {
            Reply::Received(response) => {
                self.in_flight.remove(index);
                return Some(response);
            }
            Reply::Pending if sim.now() < deadline => {}
            Reply::Pending | Reply::Lost => {
                self.disconnect(sim, sent.end);
                self.has_failed = true;
            }
        }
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

    fn on_acknowledged(&mut self, sim: &mut Sim, sequence: i32, base_offset: Option<i64>) {
        let Some(index) = self.batches.iter().position(|it| it.sequence == sequence) else {
            return;
        };
        for (offset, (record, _)) in (base_offset.unwrap_or(0)..).zip(&self.batches[index].records)
        {
            sim.ledger.records[*record].acknowledged = Some(offset);
            sim.ledger.records[*record].acknowledged_at = Some(sim.now());
            if base_offset.is_some() {
                sim.observe(self.partition, offset, *record);
            }
            sim.check_flushed(self.partition, offset, *record);
        }
        // librdkafka sends a batch again that is behind a failed one.
        if index == 0 || self.is_java {
            sim.ledger.note_completed(self.batches[index].records[0].0);
            self.batches.remove(index);
            self.acknowledged += 1;
        }
    }

    /// Returns the connection to the leader.
    fn connect(&mut self, sim: &mut Sim) -> Option<ClientSocket> {
        let node = self.leader.find(sim, self.partition)?;
        let mut busy = self.in_flight.iter().map(|it| it.sent.end);
        if let Some(old) = self.connection.take_if(|it| it.0 != node) {
            if busy.clone().any(|it| it == old) {
                sim.tally.hit("producer: requests in flight to two leaders");
            } else {
                sim.cluster.disconnect(old);
            }
        }
        self.connection = self.connection.or_else(|| busy.find(|it| it.0 == node));
        if self.connection.is_none() {
            let socket = sim.cluster.net.world(node).connect();
            self.has_failed = socket.is_none();
            self.connection = Some((node, socket?));
            if self.is_java {
                let sent = sim.cluster.send_on((node, socket?), &java_versions(), 3);
                self.await_response(sim, sent, None);
            }
        }
        self.connection
    }

    fn await_response(&mut self, sim: &Sim, sent: SentRequest, sequence: Option<i32>) {
        let deadline = sim.now() + REQUEST_TIMEOUT;
        self.in_flight.push(InFlight {
            sent,
            sequence,
            deadline,
        });
    }

    fn send_next(&mut self, sim: &mut Sim, identity: Identity<'_>) -> Option<()> {
        let waits = |batch: &Batch| {
            self.in_flight
                .iter()
                .all(|it| it.sequence != Some(batch.sequence))
        };
        let index = self.batches.iter().position(waits)?;
        if self.is_java && self.batches[index].was_sent && index > 0 {
            return None;
        }
        let connection = self.connect(sim)?;
        let in_flight = self
            .in_flight
            .iter()
            .filter(|it| it.sent.end == connection)
            .count();
        if in_flight == IN_FLIGHT_MAX {
            return None;
        }
        self.batches[index].was_sent = true;
        let batch = &self.batches[index];
        sim.ledger.note_sent(batch.records[0].0);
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
        let sent = sim.cluster.send_on(connection, &request, identity.version);
        self.trace(sim, identity, batch.sequence, format_args!("sent"));
        self.await_response(sim, sent, Some(batch.sequence));
        if in_flight + 1 == IN_FLIGHT_MAX {
            sim.tally.hit("producer: five requests in flight");
        }
        Some(())
    }
}

/// Draws the value sizes of a new batch.
pub fn draw_sizes(sim: &mut Sim) -> Vec<usize> {
    let (random, max) = (&mut sim.random, sim.scenario.record_bytes_max as u64);
    let count = 1 + random.below(2);
    let size = |_| usize::from(random.one_in(20)) * random.below(max) as usize;
    (0..count).map(size).collect()
}
