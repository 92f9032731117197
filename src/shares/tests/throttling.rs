//! Records that approach the delivery count limit are delivered in smaller numbers.

use std::collections::BTreeSet;

use super::*;
use thalweg_base::random::Random;

/// A consumer that releases everything it got if a bad record is among it, and accepts otherwise.
struct Consumer {
    partition: SharePartition,
    config: ShareConfig,
    log: Vec<LogBatch>,
    taker: Acquirer,
    bad: BTreeSet<i64>,
    accepted: BTreeSet<i64>,
}

impl Consumer {
    /// Creates a consumer of a log that starts at offset 0 and has batches of these sizes.
    fn new(deliveries_max: i16, sizes: &[i64], bad: impl IntoIterator<Item = i64>) -> Self {
        let config = ShareConfig {
            deliveries_max,
            ..ShareConfig::default()
        };
        let log = sizes.iter().scan(0, |end, size| {
            *end += size;
            Some(batch(*end - size, *end - 1))
        });
        Self {
            partition: SharePartition::new(&Saved::default(), &config),
            config,
            log: log.collect(),
            taker: acquirer("a", 500),
            bad: bad.into_iter().collect(),
            accepted: BTreeSet::new(),
        }
    }

    /// Returns the number of records that were delivered.
    fn poll(&mut self) -> usize {
        let from = self.partition.next().expect("nothing is acquired");
        let rest = &self.log[self.log.partition_point(|batch| batch.last < from)..];
        let acquired = self.partition.acquire(from, rest, &self.taker);
        let offsets = || acquired.iter().flat_map(|range| range.first..=range.last);
        let verdict = if offsets().any(|offset| self.bad.contains(&offset)) {
            AckType::Release
        } else {
            self.accepted.extend(offsets());
            AckType::Accept
        };
        let acks = acquired.iter().map(|it| ack(it.first, it.last, verdict));
        let acks: Vec<Ack> = acks.collect();
        assert_eq!(self.partition.acknowledge("a", &acks), Ok(()));
        offsets().count()
    }

    fn polls(&mut self, count: usize) -> Vec<usize> {
        (0..count).map(|_| self.poll()).collect()
    }
}

#[test]
fn deliveries_halve_from_half_the_limit_on_and_the_last_has_one_record() {
    let expected: [(i16, &[usize]); 4] = [
        (2, &[100, 100, 0]),
        (3, &[100, 100, 1, 1]),
        (5, &[100, 100, 100, 50, 1, 1]),
        (10, &[100, 100, 100, 100, 100, 50, 25, 12, 6, 1]),
    ];
    for (limit, sizes) in expected {
        // The in-flight batch is the same, however the producer has batched its records.
        for log in [&[100][..], &[1; 100], &[30, 70]] {
            let mut consumer = Consumer::new(limit, log, [0]);

            assert_eq!(consumer.polls(sizes.len()), sizes, "{limit} {log:?}");
        }
    }
}

#[test]
fn a_throttled_batch_is_delivered_without_the_batches_around_it() {
    let saved = Saved {
        start: 0,
        runs: vec![SavedRun(0, 3, 0, 1), SavedRun(4, 11, 0, 3)],
    };
    let mut consumer = Consumer::new(5, &[12, 5], []);
    consumer.partition = SharePartition::new(&saved, &consumer.config);

    assert_eq!(consumer.polls(5), [4, 4, 4, 5, 0]);
}

#[test]
fn the_clients_batch_size_bounds_an_in_flight_batch() {
    let mut consumer = Consumer::new(5, &[10; 6], [0]);
    consumer.taker.batch_size = 20;

    assert_eq!(consumer.polls(5), [60, 60, 60, 10, 1]);
}

#[test]
fn only_bad_records_are_archived_whatever_the_batches_limits_and_leader_changes() {
    for seed in 0..200 {
        let mut random = Random::with_seed(seed);
        let sizes: Vec<i64> = (0..12).map(|_| 1 + random.below(15) as i64).collect();
        let end: i64 = sizes.iter().sum();
        let bad: Vec<i64> = (0..end).filter(|_| random.one_in(25)).collect();
        let mut consumer = Consumer::new(3 + random.below(8) as i16, &sizes, bad);

        while consumer.partition.start() < end {
            consumer.taker.records_max = 1 + random.below(80) as usize;
            consumer.taker.batch_size = 1 + random.below(80) as usize;
            consumer.taker.is_exact = random.one_in(3);
            assert!(consumer.poll() > 0, "seed {seed}: no progress");
            if random.one_in(10) {
                let saved = consumer.partition.saved();
                consumer.partition = SharePartition::new(&saved, &consumer.config);
            }
        }

        let good = (0..end).filter(|offset| !consumer.bad.contains(offset));
        assert_eq!(consumer.accepted, good.collect(), "seed {seed}");
    }
}
