//! A producer for one partition that continues across broker restarts.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use thalweg_base::random::Random;

use super::value::ValueId;
use crate::kafka::{Batch, Connection, Error, Producer};

/// The maximum number of batches in flight: the Java producer's default, and the size of the
/// broker's deduplication window.
const IN_FLIGHT_MAX: usize = 5;
const BATCH_RECORDS_MAX: u64 = 20;
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    /// The broker acknowledged the batch at this offset.
    Acknowledged { offset: i64, at: Instant },
    /// No acknowledgement arrived. The batch must be either complete or absent.
    Unknown,
}

/// A sent batch and its outcome.
#[derive(Clone, Debug)]
pub struct Sent {
    pub first: u64,
    pub count: u32,
    pub at: Instant,
    pub outcome: Outcome,
    /// The sequence number of the batch's first record.
    sequence: i32,
}

pub struct Writer {
    pub id: u32,
    pub partition: i32,
    pub history: Vec<Sent>,
    /// Whether the writer is idempotent, and so retries batches whose outcome is unknown.
    idempotent: bool,
    producer: Option<(i64, i16)>,
    next_sequence: i32,
    /// The indexes in `history` of the batches to retry, oldest first.
    retries: VecDeque<usize>,
    random: Random,
}

impl Writer {
    pub fn new(id: u32, partition: i32, idempotent: bool, random: Random) -> Self {
        Self {
            id,
            partition,
            history: Vec::new(),
            idempotent,
            producer: None,
            next_sequence: 0,
            retries: VecDeque::new(),
            random,
        }
    }

    /// Returns the number of leading batches in `history` that will not be retried.
    pub fn settled(&self) -> usize {
        self.history.len() - self.retries.len()
    }

    /// Produces until the connection breaks or `stop` is set. An error means that the broker
    /// misbehaved.
    ///
    /// Keeps up to `IN_FLIGHT_MAX` batches in flight, and calls `on_ack` for each acknowledgement.
    pub fn run(
        &mut self,
        address: SocketAddr,
        topic: &str,
        stop: &AtomicBool,
        mut on_ack: impl FnMut(),
    ) -> Result<(), String> {
        let mut waiting = VecDeque::new();
        let outcome = Connection::open(address, topic).and_then(|mut connection| {
            self.send_on(&mut connection, stop, &mut waiting, &mut on_ack)
        });
        if self.idempotent {
            // Retry the in-flight batches first, then those that were still waiting for a retry.
            let unsent = std::mem::take(&mut self.retries);
            self.retries = waiting.into_iter().chain(unsent).collect();
        }
        match outcome {
            Ok(()) | Err(Error::Broken(_)) => Ok(()),
            Err(Error::Code(code)) if Error::is_indeterminate(code) => Ok(()),
            Err(error) => Err(format!("writer {}: {error}", self.id)),
        }
    }

    fn send_on(
        &mut self,
        connection: &mut Connection,
        stop: &AtomicBool,
        waiting: &mut VecDeque<usize>,
        on_ack: &mut impl FnMut(),
    ) -> Result<(), Error> {
        if self.idempotent && self.producer.is_none() {
            self.producer = Some(init_producer(connection)?);
        }
        loop {
            while waiting.len() < IN_FLIGHT_MAX && !stop.load(Ordering::Relaxed) {
                let index = self
                    .retries
                    .pop_front()
                    .unwrap_or_else(|| self.next_batch());
                waiting.push_back(index);
                let batch = self.batch(index).encode();
                connection.produce(self.partition, &batch)?;
            }
            let Some(&index) = waiting.front() else {
                return Ok(());
            };
            let offset = connection.produced()?;
            waiting.pop_front();
            let at = Instant::now();
            self.history[index].outcome = Outcome::Acknowledged { offset, at };
            on_ack();
        }
    }

    /// Sends one batch and waits for its acknowledgement.
    pub fn send_one(&mut self, connection: &mut Connection) -> Result<(), Error> {
        let index = self.next_batch();
        connection.produce(self.partition, &self.batch(index).encode())?;
        let offset = connection.produced()?;
        let at = Instant::now();
        self.history[index].outcome = Outcome::Acknowledged { offset, at };
        Ok(())
    }

    fn next_batch(&mut self) -> usize {
        let first = self
            .history
            .last()
            .map_or(0, |b| b.first + u64::from(b.count));
        let count = 1 + self.random.below(BATCH_RECORDS_MAX) as u32;
        self.history.push(Sent {
            first,
            count,
            at: Instant::now(),
            outcome: Outcome::Unknown,
            sequence: self.next_sequence,
        });
        self.next_sequence += count as i32;
        self.history.len() - 1
    }

    fn batch(&self, index: usize) -> Batch {
        let sent = &self.history[index];
        let producer = self.producer.map(|(id, epoch)| Producer {
            id,
            epoch,
            sequence: sent.sequence,
        });
        let values = (sent.first..sent.first + u64::from(sent.count)).map(|number| {
            let writer = self.id;
            let id = ValueId { writer, number };
            (id.key(), id.value())
        });
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Batch {
            producer: producer.unwrap_or(Producer::NONE),
            timestamp: now.expect("the clock is past 1970").as_millis() as i64,
            records: values.collect(),
        }
    }
}

/// Obtains a producer id, retrying while the coordinator is loading (14) or unavailable (15).
fn init_producer(connection: &mut Connection) -> Result<(i64, i16), Error> {
    let until = Instant::now() + COORDINATOR_TIMEOUT;
    loop {
        match connection.init_producer() {
            Err(Error::Code(14 | 15)) if Instant::now() < until => {
                thread::sleep(Duration::from_millis(10));
            }
            outcome => return outcome,
        }
    }
}
