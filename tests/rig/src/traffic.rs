//! Runs writers and a consumer against a broker until it dies or they are stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use thalweg_base::random::Random;

use crate::broker::Broker;
use crate::kafka::Connection;
use crate::load::{Ledger, Observed, Outcome, Reader, Writer};

pub const TOPIC: &str = "strikes";
pub const PARTITIONS: i32 = 6;
/// The number of writers: one idempotent and one plain per partition.
const WRITERS: u32 = 12;
/// The timeout for the first acknowledgement.
const FIRST_ACK: Duration = Duration::from_secs(30);

/// The writers and the ledger of their records, which persist across broker restarts.
pub struct Workload {
    pub ledger: Ledger,
    writers: Vec<Writer>,
}

impl Workload {
    pub fn new(random: &mut Random) -> Self {
        let writers = (0..WRITERS).map(|id| {
            let partition = id as i32 % PARTITIONS;
            let idempotent = id >= PARTITIONS as u32;
            Writer::new(id, partition, idempotent, random.fork(u64::from(id)))
        });
        Self {
            writers: writers.collect(),
            ledger: Ledger::new(PARTITIONS as usize, WRITERS as usize),
        }
    }

    /// Returns the number of acknowledged records.
    pub fn acknowledged(&self) -> u64 {
        let sent = self.writers.iter().flat_map(|writer| &writer.history);
        let promised = sent.filter(|it| it.outcome != Outcome::Unknown);
        promised.map(|it| u64::from(it.count)).sum()
    }

    /// Returns a time after which every writer sent a batch that was acknowledged. If the topic is
    /// flushed, all its shards have flushed since.
    pub(crate) fn last_flush(&self) -> Option<Instant> {
        let last = self.writers.iter().map(|writer| {
            let mut sent = writer.history.iter();
            Some(sent.rfind(|it| it.outcome != Outcome::Unknown)?.at)
        });
        last.min()?
    }

    /// Reads and verifies the new records, or all if `all` is set. The error lists the violations.
    pub fn check(&mut self, connection: &mut Connection, all: bool) -> Result<(), String> {
        self.ledger.check(connection, &self.writers, all)
    }
}

/// The client threads that run between two crashes.
pub struct Traffic {
    acks: Arc<AtomicU64>,
    pub stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<(Writer, Result<(), String>)>>,
    reader: JoinHandle<Result<Vec<Observed>, String>>,
}

impl Traffic {
    /// Starts a thread and connection for each writer, and a consumer that tails them.
    pub fn launch(workload: &mut Workload, broker: &Broker) -> Self {
        let (acks, stop) = (
            Arc::new(AtomicU64::new(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let address = broker.address;
        let next = (0..PARTITIONS).map(|partition| workload.ledger.known(partition as usize));
        let reader = Reader::from(next.collect());
        let stopped = stop.clone();
        let reader = thread::spawn(move || reader.run(address, TOPIC, &stopped));
        let writers = std::mem::take(&mut workload.writers).into_iter();
        let writers = writers.map(|mut writer| {
            let (acks, stop) = (acks.clone(), stop.clone());
            thread::spawn(move || {
                let on_ack = || {
                    acks.fetch_add(1, Ordering::Relaxed);
                };
                let outcome = writer.run(address, TOPIC, &stop, on_ack);
                (writer, outcome)
            })
        });
        Self {
            writers: writers.collect(),
            acks,
            stop,
            reader,
        }
    }

    /// Joins the client threads, which exit on `stop` or a lost connection, and records their
    /// results.
    pub fn collect(self, workload: &mut Workload) -> Result<(), String> {
        let mut outcome = Ok(());
        for handle in self.writers {
            let (writer, result) = handle.join().expect("a writer does not panic");
            workload.writers.push(writer);
            outcome = outcome.and(result);
        }
        let observed = self.reader.join().expect("a reader does not panic");
        for (partition, offset, id) in observed? {
            workload.ledger.observed(partition, offset, id);
        }
        outcome
    }

    /// Waits for the first acknowledgement, then lets the traffic run for `time`.
    pub fn run_for(&self, time: Duration) -> Result<(), String> {
        let until = Instant::now() + FIRST_ACK;
        while self.acks.load(Ordering::Relaxed) == 0 {
            if Instant::now() > until {
                return Err(format!("not one acknowledgement in {FIRST_ACK:?}"));
            }
            thread::sleep(Duration::from_millis(1));
        }
        thread::sleep(time);
        Ok(())
    }
}
