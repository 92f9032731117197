//! Power cuts and the flush ledger for a relaxed topic, which acknowledges before it flushes.
//!
//! After a power cut each partition must be a prefix of the batches sent to it, and must hold every
//! batch that was acknowledged before the last flush.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use thalweg_base::random::Random;

use crate::broker::{Broker, Recipe};
use crate::campaign::Failure;
use crate::flush_ledger::flushes;
use crate::kafka::{Connection, Error};
use crate::load::{Outcome, ValueId, Writer};
use crate::power::{Cut, PowerRig};
use crate::traffic::{self, Traffic, Workload};

const TOPIC: &str = "relaxed";
/// With one partition per core, every shard has both topics.
const CORES: usize = 2;
const FLUSH_MS: u64 = 100;
/// How long an acknowledged batch may stay unflushed, with a margin for a busy machine.
const UNFLUSHED_MAX: Duration = Duration::from_millis(FLUSH_MS + 900);
/// The pause between batches. It is too short for the broker to flush because it is idle.
const PAUSE: Duration = Duration::from_millis(1);
const BATCHES_PER_FLUSH_MIN: u64 = 3;

/// The expected contents of the relaxed topic.
struct Topic {
    /// The records of each partition at the last start, none of which may be lost any more.
    recovered: Vec<Vec<ValueId>>,
    /// Each partition's only writer, with the batches sent since the last start.
    writers: Vec<Writer>,
    /// The number of acknowledged batches that were lost, as they may be.
    lost: usize,
}

/// Cuts the power `cuts` times under a flushed and a relaxed topic, and returns a summary.
pub fn power_cuts(
    rig: &mut PowerRig,
    recipe: &Recipe,
    cuts: u64,
    seed: u64,
) -> Result<String, Failure> {
    let mut random = Random::with_seed(seed);
    let (mut flushed, mut topic) = (Workload::new(&mut random), Topic::new(CORES, seed));
    let (mut broker, mut connection) = start(rig, recipe)?;
    let ready = |broker: &mut Broker| broker.wait_ready(traffic::TOPIC, traffic::PARTITIONS);
    ready(&mut broker).map_err(Failure::Setup)?;
    for round in 0..cuts as usize {
        let cut = [Cut::DropAll, Cut::KeepSome(random.next_u64())][round % 2];
        let mut wait = || Duration::from_millis(random.below(2 * FLUSH_MS));
        let (load, is_cut) = (
            Traffic::launch(&mut flushed, &broker),
            AtomicBool::new(false),
        );
        let (loaded, cut, sent) = thread::scope(|scope| {
            let is_done = |_| is_cut.load(Ordering::SeqCst);
            let (topic, connection) = (&mut topic, &mut connection);
            let sender = scope.spawn(move || topic.send_until(connection, is_done));
            // As the kernel's writeback does, leave an outdated write buffer on the disk.
            let loaded = load.run_for(wait()).and_then(|()| rig.sync());
            thread::sleep(wait());
            // Relaxed batches stay unflushed for long only while the flushed topic is idle.
            load.stop.store(round % 3 != 2, Ordering::Relaxed);
            thread::sleep(wait());
            is_cut.store(true, Ordering::SeqCst);
            let cut = cut_power(rig, &mut broker, cut);
            (loaded, cut, sender.join().expect("a writer does not panic"))
        });
        let collected = load.collect(&mut flushed);
        cut.and(sent)?;
        loaded.and(collected).map_err(Failure::Broker)?;

        (broker, connection) = start(rig, recipe)?;
        topic.check(&mut connection, flushed.last_flush())?;
        let mut other = ready(&mut broker).map_err(Failure::Broker)?;
        flushed
            .check(&mut other, true)
            .map_err(Failure::Violation)?;
    }
    let (count, relaxed) = (flushed.ledger.count(), topic.summary());
    Ok(format!("{cuts} cuts; flushed: {count}; relaxed: {relaxed}"))
}

/// Sends at least `batches` batches one at a time and checks that they cause few flushes. Then cuts
/// the power, to check that they were flushed in time. Returns a summary.
pub fn flush_ledger(
    rig: &mut PowerRig,
    recipe: &Recipe,
    batches: u64,
    seed: u64,
) -> Result<String, Failure> {
    let mut topic = Topic::new(1, seed);
    let (mut broker, mut connection) = start(rig, recipe)?;
    // A broker that never flushes is to be caught by its records, not by its metadata.
    rig.sync().map_err(Failure::Setup)?;
    let (before, began) = (flushes(rig)?, Instant::now());
    let is_done = |sent| sent >= batches && began.elapsed() >= 2 * UNFLUSHED_MAX;
    let sent = topic.send_until(&mut connection, is_done)?;
    let (flushed, ended) = (flushes(rig)? - before, Instant::now());
    cut_power(rig, &mut broker, Cut::DropAll)?;

    let counts = format!("{sent} batches acknowledged one after the other, {flushed} flushes");
    if flushed * BATCHES_PER_FLUSH_MIN > sent {
        return Err(Failure::Broker(format!("too many flushes: {counts}")));
    }
    let (_broker, mut connection) = start(rig, recipe)?;
    topic.check(&mut connection, Some(ended - UNFLUSHED_MAX))?;
    Ok(format!("{counts}; after a cut {}", topic.summary()))
}

fn start(rig: &mut PowerRig, recipe: &Recipe) -> Result<(Broker, Connection), Failure> {
    let dir = rig.power_on().map_err(Failure::Setup)?.join("broker");
    let mut broker = recipe.start(&dir, CORES).map_err(Failure::Setup)?;
    let ready = broker.wait_ready_with(TOPIC, CORES as i32, &[("flush.ms", &FLUSH_MS.to_string())]);
    Ok((broker, ready.map_err(Failure::Broker)?))
}

fn cut_power(rig: &mut PowerRig, broker: &mut Broker, cut: Cut) -> Result<(), Failure> {
    let cut = rig.cut(cut);
    broker.kill();
    cut.and_then(|()| rig.take_down()).map_err(Failure::Setup)
}

impl Topic {
    fn new(partitions: usize, seed: u64) -> Self {
        let writer = |id| Writer::new(id, id as i32, false, Random::with_seed(seed));
        Self {
            recovered: vec![Vec::new(); partitions],
            writers: (0..partitions as u32).map(writer).collect(),
            lost: 0,
        }
    }

    /// Sends batches to the partitions in turn until `is_done` accepts their number, and returns
    /// it. Only the batch that is in flight by then may fail.
    fn send_until(
        &mut self,
        connection: &mut Connection,
        is_done: impl Fn(u64) -> bool,
    ) -> Result<u64, Failure> {
        let mut sent = 0;
        while !is_done(sent) {
            thread::sleep(PAUSE);
            match self.writers[sent as usize % self.recovered.len()].send_one(connection) {
                Ok(()) => sent += 1,
                Err(_) if is_done(sent) => {}
                Err(error) => return Err(Failure::Broker(format!("batch {sent}: {error}"))),
            }
        }
        Ok(sent)
    }

    /// Verifies the topic after a power cut. Batches acknowledged before `flush` must be there.
    fn check(
        &mut self,
        connection: &mut Connection,
        flush: Option<Instant>,
    ) -> Result<(), Failure> {
        for (writer, expected) in self.writers.iter_mut().zip(&mut self.recovered) {
            let partition = writer.partition;
            let violation = |what| Failure::Violation(format!("{TOPIC}-{partition}: {what}"));
            let found = read(connection, partition).map_err(|e| violation(e.to_string()))?;
            let end = found.len();
            for sent in writer.history.drain(..) {
                if expected.len() < end {
                    let (writer, numbers) = (writer.id, sent.first..);
                    let ids = numbers.map(|number| ValueId { writer, number });
                    expected.extend(ids.take(sent.count as usize));
                } else if let Outcome::Acknowledged { offset, at } = sent.outcome {
                    if Some(at) < flush {
                        return Err(violation(format!(
                            "lost: offset {offset} had to be flushed"
                        )));
                    }
                    self.lost += 1;
                }
            }
            if found != *expected {
                return Err(violation(format!("its {end} records are not those sent")));
            }
            // With a new id, a lost record that reappears cannot pass for a new one.
            writer.id += CORES as u32;
        }
        Ok(())
    }

    fn summary(&self) -> String {
        let kept: usize = self.recovered.iter().map(Vec::len).sum();
        format!("{kept} records kept, {} unflushed batches lost", self.lost)
    }
}

/// Reads a whole partition, whose offsets must have no gaps.
fn read(connection: &mut Connection, partition: i32) -> Result<Vec<ValueId>, Error> {
    let end = connection.list_offset(partition, -1)? as usize;
    let damaged = |at| Error::BadResponse(format!("offset {at} is missing or corrupt"));
    let mut ids = Vec::new();
    while ids.len() < end {
        let records = connection.fetch(partition, ids.len() as i64)?.records;
        if records.is_empty() {
            return Err(damaged(ids.len()));
        }
        for record in records {
            let id = ValueId::of(&record.key, &record.value);
            let id = id.filter(|_| record.offset == ids.len() as i64);
            ids.push(id.ok_or_else(|| damaged(ids.len()))?);
        }
    }
    Ok(ids)
}
