//! Runs with batches that grow, and replays.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, run};
use crate::{Batching, Keys, Length, Observer, Outcome, Plan, Replay, Workload};
use thalweg_base::ByteCount;
use thalweg_base::random::Random;
use thalweg_wire::batch::Codec;

/// Returns a plan for 2,000 keyed records in a fifth of a second.
fn plan(stub: &Stub) -> Plan {
    Plan {
        keys: Keys::Uniform(1_000),
        rate: Some(10_000),
        linger: Duration::from_millis(1),
        idempotent: true,
        consumers: 1,
        warm_up: Duration::ZERO,
        length: Length::Records(2_000),
        ..Plan::new(stub.address, "t")
    }
}

fn outcome(plan: &Plan, batching: Batching) -> Outcome {
    let plan = Plan {
        batching,
        ..plan.clone()
    };
    run(&plan, &mut NoObserver).unwrap()
}

#[test]
fn a_stalled_node_or_cluster_gets_five_requests_and_then_all_that_is_due() {
    for replicas in [1, 3] {
        let stub = Stub::of_brokers(replicas.into(), Fault::Stall(1, Duration::from_secs(1)));
        let plan = Plan {
            replicas,
            ..plan(&stub)
        };

        let outcome = outcome(&plan, Batching::Java);

        assert!(outcome.holds(), "{:?}", outcome.failure);
        assert_eq!(outcome.verdict.read, 2_000);
        let requests = outcome.produced.requests;
        assert!(requests <= 6 * u64::from(replicas), "{requests}");
        assert!(outcome.produced.latencies.min() > 700_000_000);
    }
}

#[test]
fn a_request_has_all_partitions_as_in_java_or_one_as_in_librdkafka() {
    let requests = [Batching::Java, Batching::Librdkafka].map(|batching| {
        let plan = Plan {
            linger: Duration::from_secs(60),
            ..plan(&Stub::with(Fault::None))
        };
        outcome(&plan, batching).produced.requests
    });

    assert_eq!(requests, [1, 6]);
}

#[test]
fn a_stall_of_the_warm_up_is_not_measured() {
    let stub = Stub::with(Fault::Stall(1, Duration::from_secs(3)));
    let plan = Plan {
        workload: Workload::Both,
        warm_up: Duration::from_secs(1),
        ..plan(&stub)
    };

    let outcome = outcome(&plan, Batching::Java);

    assert!(outcome.holds(), "{:?}", outcome.verdict);
    assert!(outcome.verdict.read > 2_000);
    for side in [outcome.produced, outcome.consumed] {
        assert_eq!(side.latencies.len(), 2_000);
        assert!(side.latencies.max() < 2_000_000_000);
    }
}

#[test]
fn due_records_that_were_never_sent_count_as_waiting_until_the_end() {
    let stub = Stub::with(Fault::Stall(1, Duration::from_secs(3)));
    let plan = Plan {
        length: Length::Time(Duration::from_millis(1_500)),
        ..plan(&stub)
    };

    let outcome = outcome(&plan, Batching::Java);

    assert_eq!(outcome.rate_kept, Some(0.0));
    assert!(outcome.produced.overdue > 3_000);
    assert!(outcome.produced.latencies.len() > outcome.produced.overdue);
}

#[test]
fn faults_in_grown_batches_fail_verification() {
    for fault in [Fault::ForgetBatch, Fault::RepeatBatch, Fault::FlipBitAndSum] {
        let outcome = outcome(&plan(&Stub::with(fault(3))), Batching::Java);

        assert!(!outcome.verdict.holds(), "{:?}", fault(3));
    }
}

#[test]
fn random_loads_survive_random_leader_changes() {
    fn any<T: Copy>(random: &mut Random, all: &[T]) -> T {
        all[random.below(all.len() as u64) as usize]
    }
    let random = &mut Random::for_fuzz("loads");
    for _ in 0..24 {
        let faults = [Fault::Elect, Fault::Refuse, Fault::HangUp];
        let fault = any(random, &faults)(1 + random.below(30));
        let batching = any(
            random,
            &[Batching::Java, Batching::Librdkafka, Batching::Fixed],
        );
        let plan = Plan {
            workload: Workload::Both,
            replicas: 3,
            topics: any(random, &[1, 3]),
            keys: any(
                random,
                &[
                    Keys::None,
                    Keys::Uniform(2),
                    Keys::Zipf(99, crate::ZIPF_SKEW),
                ],
            ),
            compression: any(random, &[Codec::None, Codec::Snappy]),
            batch_bytes: ByteCount(any(random, &[200, 2_000])),
            rate: any(random, &[None, Some(10_000), Some(1_000_000)]),
            joins: true,
            length: Length::Records(600),
            ..plan(&Stub::of_brokers(3, fault))
        };

        let outcome = outcome(&plan, batching);

        let about = format!("{fault:?} {batching:?} {plan:?} {:?}", outcome.failure);
        assert!(outcome.holds(), "{:?} {about}", outcome.verdict);
        assert!(outcome.produced.records >= 600, "{about}");
        assert_eq!(outcome.groups[0].read, outcome.produced.records, "{about}");
    }
}

/// Collects the replays, and `None` for each time that caches were to be emptied.
struct Replays(Vec<Option<Replay>>);

impl Observer for Replays {
    fn before_replay(&mut self) -> std::io::Result<()> {
        self.0.push(None);
        Ok(())
    }

    fn replayed(&mut self, replay: &Replay) {
        self.0.push(Some(*replay));
    }
}

#[test]
fn a_replay_verifies_one_partition_and_then_all_each_with_empty_caches() {
    // Reading back takes one fetch of each partition, so only the replays are spoiled.
    for fault in [Fault::None, Fault::SpoilFetches(6)] {
        let plan = Plan {
            batch_bytes: ByteCount(1_000),
            replays: true,
            ..plan(&Stub::with(fault))
        };
        let mut seen = Replays(Vec::new());

        let outcome = run(&plan, &mut seen).unwrap();

        let [None, Some(one), None, Some(all)] = seen.0[..] else {
            panic!("{:?}", seen.0);
        };
        assert_eq!((one.partitions, all.partitions, all.records), (1, 6, 2_000));
        assert!((200..500).contains(&one.records), "{one:?}");
        assert_eq!(outcome.holds(), fault == Fault::None);
    }
}

#[test]
fn a_group_whose_broker_dies_has_lost_nothing() {
    let plan = Plan {
        workload: Workload::Both,
        joins: true,
        rate: None,
        batch_bytes: ByteCount(200),
        ..plan(&Stub::with(Fault::Die(200)))
    };

    let outcome = outcome(&plan, Batching::Java);

    assert!(outcome.failure.is_some());
    assert_eq!(outcome.verdict.lost, 0);
}
