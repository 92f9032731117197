use super::*;
use crate::{Keys, Plan};

const MS: u64 = 1_000_000;
const JAVA: Limits = Limits {
    batch_records: 100,
    request_batches: 6,
    request_records: 10_000,
    buffer_records: 100_000,
    linger_ns: MS,
    is_fixed: false,
};

fn partitioner(keys: Keys) -> Partitioner {
    let plan = Plan::new(([127, 0, 0, 1], 1).into(), "t");
    Partitioner::new(&plan, keys.spread(6).as_ref(), |_| true)
}

/// Returns an accumulator for six partitions of one leader, with a record for each microsecond.
fn filled(limits: Limits, partitioner: &Partitioner, records: u64) -> Accumulator<'_> {
    let mut accumulator = Accumulator::new(limits, partitioner, 0, 1);
    (0..6).for_each(|it| accumulator.set_leader(it, Some(0)));
    (0..records).for_each(|it| accumulator.append(it * 1_000));
    accumulator
}

fn counts(request: &[Batch]) -> Vec<u32> {
    request.iter().map(|it| it.count).collect()
}

#[test]
fn a_batch_is_ready_when_it_has_lingered_or_is_full() {
    let sticky = partitioner(Keys::None);

    let ready = [0, 1, 99, 100].map(|records| filled(JAVA, &sticky, records).ready_ns(0));

    assert_eq!(ready, [None, Some(MS), Some(MS), Some(99_000)]);
}

#[test]
fn a_batch_grows_beyond_its_linger_until_it_is_sent() {
    let sticky = partitioner(Keys::None);
    let mut accumulator = filled(JAVA, &sticky, 0);

    (0..250).for_each(|it| accumulator.append(it * MS));

    assert_eq!(counts(&accumulator.drain(0, 250 * MS)), [100, 100, 50]);
}

#[test]
fn keys_spread_records_and_a_request_takes_as_many_partitions_as_it_may() {
    let keyed = partitioner(Keys::Uniform(1_000));
    for (request_batches, request_records, expected) in [(6, 999, 6), (1, 999, 1), (6, 1, 1)] {
        let limits = Limits {
            request_batches,
            request_records,
            ..JAVA
        };

        let request = filled(limits, &keyed, 300).drain(0, MS);

        assert_eq!(request.len(), expected);
        assert!(request.iter().all(|it| (25..75).contains(&it.count)));
        assert!(request.iter().any(|it| it.due_us[0] == 0), "the oldest");
    }
}

#[test]
fn a_fixed_batch_waits_until_it_is_full_and_then_for_the_rest_of_its_request() {
    let sticky = partitioner(Keys::None);
    let limits = Limits {
        is_fixed: true,
        request_batches: 2,
        ..JAVA
    };

    let ready = [99, 150, 200].map(|records| filled(limits, &sticky, records).ready_ns(0));

    assert_eq!(ready, [None, Some(MS + 99_000), Some(99_000)]);
    assert_eq!(counts(&filled(limits, &sticky, 150).drain(0, MS)), [100]);
}

/// Runs random appends, requests, responses and leader changes. Returns the acknowledged batches,
/// and the number of records that were not discarded.
fn run_randomly(mut accumulator: Accumulator<'_>, random: &mut Random) -> (Vec<Batch>, u32) {
    accumulator.set_leader(5, Some(1));
    let mut in_flight: [VecDeque<Vec<Batch>>; 2] = Default::default();
    let mut attempts = std::collections::HashMap::new();
    let mut acknowledged = Vec::new();
    let mut records = 0;
    for now_ns in (0..2_000).map(|it| it * MS) {
        let leader = random.below(2) as usize;
        match random.below(100) {
            0 => records -= counts(&accumulator.take_unsent()).iter().sum::<u32>(),
            1..4 => {
                let failed = in_flight[leader].drain(..).flatten().rev();
                failed.for_each(|it| accumulator.retry(it));
                for partition in accumulator.forget_leader(leader) {
                    accumulator.set_leader(partition, Some(random.below(2) as usize));
                }
            }
            4..20 => acknowledged.extend(in_flight[leader].pop_front().unwrap_or_default()),
            20..35 => {
                let request = accumulator.drain(leader, now_ns);
                assert!(request.is_sorted_by(|one, next| one.partition < next.partition));
                for batch in &request {
                    let first = attempts.entry((batch.partition, batch.first));
                    assert_eq!(*first.or_insert(batch.count), batch.count, "a retry grew");
                }
                in_flight[leader].push_back(request);
            }
            _ => {
                accumulator.append(now_ns);
                records += 1;
            }
        }
    }
    acknowledged.extend(in_flight.into_iter().flatten().flatten());
    records -= counts(&accumulator.take_unsent()).iter().sum::<u32>();
    for leader in 0..2 {
        while accumulator.ready_ns(leader).is_some() {
            acknowledged.extend(accumulator.drain(leader, 0));
        }
    }
    assert!(accumulator.is_empty());
    (acknowledged, records)
}

#[test]
fn every_record_leaves_once_and_in_order_whatever_fails() {
    let mut random = Random::for_fuzz("accumulator");
    for keys in [Keys::None, Keys::Zipf(100, crate::ZIPF_SKEW)].repeat(50) {
        let limits = Limits {
            batch_records: 1 + random.below(8) as u32,
            request_batches: 1 + random.below(6) as usize,
            is_fixed: random.one_in(3),
            ..JAVA
        };

        let (batches, records) = run_randomly(filled(limits, &partitioner(keys), 0), &mut random);

        assert_eq!(counts(&batches).iter().sum::<u32>(), records);
        let mut streams: [Vec<u32>; 6] = Default::default();
        for batch in batches {
            let stream = &mut streams[batch.partition as usize];
            assert_eq!(batch.first, stream.len() as u64);
            assert!(batch.count <= limits.batch_records);
            assert!(batch.count == limits.batch_records || !limits.is_fixed);
            stream.extend(batch.due_us);
        }
        assert!(streams.iter().all(|it| it.is_sorted_by(|a, b| a < b)));
    }
}
