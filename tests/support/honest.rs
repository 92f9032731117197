//! A well-behaved client that produces idempotently, reads its writes, and records
//! acknowledgements.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use thalweg_wire::batch::BatchBuilder;

use super::Broker;
use super::client::{Client, now, records_of};

pub const TOPIC: &str = "honest";
const PARTITIONS: i32 = 4;
const RECORDS: i32 = 3;

/// A well-behaved client that runs on a background thread until `finish` is called.
pub struct HonestClient {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    thread: Option<JoinHandle<Report>>,
}

/// The honest client's acknowledged batches and worst latency.
#[derive(Debug, Default)]
pub struct Report {
    /// Per partition: each acknowledged batch's first offset and its first record's number.
    batches: Vec<Vec<(i64, i32)>>,
    pub slowest: Duration,
}

impl HonestClient {
    /// Creates the client's topic and starts its thread.
    pub fn start(broker: &Broker) -> Self {
        let address = broker.address;
        broker.connect().create_topic(TOPIC, PARTITIONS);
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let (stopped, counter) = (stop.clone(), acknowledged.clone());
        let work = move || work(address, &stopped, &counter);
        let thread = std::thread::Builder::new()
            .name("honest".to_owned())
            .spawn(work);
        Self {
            stop,
            acknowledged,
            thread: Some(thread.expect("a thread")),
        }
    }

    /// Returns the number of acknowledged records. Panics if the client has failed.
    pub fn acknowledged(&self) -> u64 {
        let works = self
            .thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished());
        assert!(works, "the honest user gave up");
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the client and returns its report. Panics if the client has failed.
    pub fn finish(mut self) -> Report {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it runs");
        thread.join().expect("the honest user was served")
    }
}

impl Drop for HonestClient {
    fn drop(&mut self) {
        // Stop the thread if the test fails early.
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Report {
    pub fn records(&self) -> u64 {
        let batches = self.batches.iter().map(Vec::len).sum::<usize>();
        batches as u64 * RECORDS as u64
    }

    /// Checks that offsets have no gaps and that every record is at its acknowledged offset.
    pub fn verify(&self, client: &mut Client) {
        for (partition, batches) in (0..).zip(&self.batches) {
            let found = client.read_all(TOPIC, partition);
            for (index, (offset, _)) in (0..).zip(&found) {
                assert_eq!(index, *offset, "partition {partition} has a hole");
            }
            let end = found.len();
            for (base, first) in batches {
                for record in 0..RECORDS {
                    let at = *base as usize + record as usize;
                    assert!(
                        at < end,
                        "{partition}: {at} was acknowledged, the end is {end}"
                    );
                    assert_eq!(found[at].1, value(partition, first + record), "at {at}");
                }
            }
        }
    }
}

fn value(partition: i32, number: i32) -> Bytes {
    Bytes::from(format!("honest record {number} of partition {partition}"))
}

fn work(address: SocketAddr, stop: &AtomicBool, counter: &AtomicU64) -> Report {
    let mut writer = Client::try_connect(address).expect("a connection to write");
    let mut reader = Client::try_connect(address).expect("a connection to read");
    let (id, epoch) = writer.init_producer();
    let mut report = Report {
        batches: vec![Vec::new(); PARTITIONS as usize],
        slowest: Duration::ZERO,
    };
    for round in 0.. {
        for partition in 0..PARTITIONS {
            if stop.load(Ordering::Relaxed) {
                return report;
            }
            let started = Instant::now();
            let first = round * RECORDS;
            let mut batch = BatchBuilder::new().producer(id, epoch, first);
            for number in first..first + RECORDS {
                batch = batch.value(now(), &value(partition, number));
            }
            let (code, base) = writer.produce(TOPIC, partition, Some(batch.build()));
            assert_eq!(code, 0, "partition {partition}, record {first}");
            report.batches[partition as usize].push((base, first));
            counter.fetch_add(RECORDS as u64, Ordering::Relaxed);
            let found = records_of(reader.fetch(TOPIC, partition, base).records);
            let expected = (base, value(partition, first));
            assert_eq!(found.first(), Some(&expected), "what was just acknowledged");
            report.slowest = report.slowest.max(started.elapsed());
        }
    }
    report
}
