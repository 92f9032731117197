//! Tests of loads that come in bursts.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{check_refused, small_plan, verified};
use crate::stamp::Stamp;
use crate::{Batching, Burst, Length, Plan, Workload};
use thalweg_base::ByteCount;
use thalweg_wire::batch::records;

const PERIOD: Duration = Duration::from_millis(500);
const BURST: Option<Burst> = Some(Burst {
    every: PERIOD,
    spread: Duration::ZERO,
});

/// Returns a plan for three bursts of 500 records.
fn plan(stub: &Stub) -> Plan {
    Plan {
        burst: BURST,
        rate: Some(1_000),
        producers: 2,
        length: Length::Time(Duration::from_millis(1_200)),
        ..small_plan(stub)
    }
}

#[test]
fn all_records_of_a_burst_have_one_due_time_and_whole_bursts_are_measured() {
    for length in [
        Length::Time(Duration::from_millis(1_200)),
        Length::Records(1_500),
    ] {
        let stub = Stub::with(Fault::None);

        let outcome = verified(&Plan {
            workload: Workload::Both,
            partitions: 1,
            request_batches: 1,
            keep_topic: true,
            length,
            ..plan(&stub)
        });

        let log = stub.log(0);
        let stored = log
            .iter()
            .flat_map(|it| records(it, 1 << 20).unwrap().flatten());
        let mut due =
            Vec::from_iter(stored.map(|it| Stamp::read(&it.value.unwrap()).unwrap().due_us));
        due.sort_unstable();
        let bursts = Vec::from_iter(due.chunk_by(|one, next| one == next));
        assert!(
            bursts.len() <= 3
                && bursts
                    .iter()
                    .all(|it| (it[0] - due[0]).is_multiple_of(500_000))
        );
        // When the time is up, a busy machine may have left some records unsent.
        let is_timed = matches!(length, Length::Time(_));
        assert!(
            bursts
                .iter()
                .all(|it| it.len() == 500 || is_timed && it.len() < 500)
        );
        assert_eq!(outcome.drains.len(), 3);
        assert!(outcome.elapsed >= 3 * PERIOD);
    }
}

#[test]
fn a_burst_drains_when_its_last_record_is_received() {
    let delay = Duration::from_millis(200);
    let stub = Stub::with(Fault::Stall(1, delay));

    let outcome = verified(&Plan {
        workload: Workload::Both,
        ..plan(&stub)
    });

    let longest = outcome.drains.iter().max().unwrap().as_nanos() as f64;
    let slowest = outcome.consumed.latencies.max();
    assert!(outcome.drains[0] >= delay);
    assert!(longest >= 0.99 * slowest as f64, "{:?}", outcome.drains);
    assert!(outcome.consumed.latencies.value_at_quantile(0.8) >= delay.as_nanos() as u64);
}

#[test]
fn consumers_that_cannot_drain_the_bursts_miss_the_rate() {
    let stub = Stub::with(Fault::SlowFetches(Duration::from_secs(4)));

    let outcome = verified(&Plan {
        workload: Workload::Both,
        burst: Some(Burst {
            every: Duration::from_millis(800),
            spread: Duration::ZERO,
        }),
        length: Length::Time(Duration::from_millis(800)),
        partitions: 1,
        request_batches: 1,
        ..plan(&stub)
    });

    assert_eq!(outcome.rate_kept, Some(0.0));
    assert!(outcome.drains[0] > Duration::from_millis(800));
}

#[test]
fn bursts_that_cannot_be_sent_are_refused() {
    let with = |every, spread| {
        Some(Burst {
            every: Duration::from_millis(every),
            spread: Duration::from_millis(spread),
        })
    };
    check_refused("need a rate", |it| it.burst = BURST);
    check_refused("10 ms", |it| (it.burst, it.rate) = (with(0, 0), Some(9)));
    check_refused("spread", |it| {
        (it.burst, it.rate) = (with(900, 901), Some(9))
    });
    check_refused("one record", |it| {
        (it.burst, it.rate) = (with(100, 0), Some(9))
    });
    check_refused("java or", |it| {
        (it.burst, it.rate, it.batching) = (BURST, Some(9), Batching::Fixed)
    });
    check_refused("backlog", |it| {
        (it.burst, it.rate, it.backlog) = (BURST, Some(9), ByteCount(1));
        (it.workload, it.joins) = (Workload::Both, true);
    });
}
