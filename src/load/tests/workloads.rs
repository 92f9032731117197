//! Tests of each workload and plan option against the stub broker.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, fixed_plan, run};
use crate::{Keys, Latencies, Length, Observer, Outcome, Plan, RecordSizes, WindowScope, Workload};
use thalweg_base::ByteCount;
use thalweg_wire::batch::Codec;

fn plan(stub: &Stub) -> Plan {
    Plan {
        partitions: 6,
        request_batches: 1,
        batch_bytes: ByteCount(2_000),
        warm_up: Duration::ZERO,
        length: Length::Records(6_000),
        ..fixed_plan(stub.address)
    }
}

fn outcome(stub: &Stub, change: impl FnOnce(&mut Plan)) -> Outcome {
    let mut plan = plan(stub);
    change(&mut plan);
    run(&plan, &mut NoObserver).unwrap()
}

/// Runs the changed plan as produce, both and consume, and checks that each passes verification.
fn check_holds(brokers: usize, change: impl Fn(&mut Plan)) {
    for workload in [Workload::Produce, Workload::Both, Workload::Consume] {
        let stub = Stub::of_brokers(brokers, Fault::None);

        let outcome = outcome(&stub, |plan| {
            plan.workload = workload;
            plan.consumers = 2;
            plan.producers = 2;
            plan.fill = ByteCount::kib(256);
            change(plan);
        });

        let (verdict, failure) = (&outcome.verdict, &outcome.failure);
        assert!(outcome.holds(), "{workload:?}: {verdict:?} {failure:?}");
        assert!(verdict.read >= 1_000, "{workload:?}: {verdict:?}");
        assert_eq!(verdict.unpromised, 0, "{workload:?}: {verdict:?}");
    }
}

#[test]
fn a_run_leaves_no_topic_behind_even_if_it_could_not_begin() {
    for (fault, is_run) in [(Fault::None, true), (Fault::NoEnds, false)] {
        let stub = Stub::with(fault);

        let ran = run(&plan(&stub), &mut NoObserver);

        assert_eq!(ran.is_ok(), is_run, "{fault:?}: {:?}", ran.err());
        assert_eq!(stub.partitions(), 0, "{fault:?}");
    }
}

#[test]
fn requests_go_to_the_leader_of_each_partition() {
    check_holds(3, |_| {});
    check_holds(3, |plan| plan.request_batches = 4);
    check_holds(2, |plan| plan.idempotent = true);
}

#[test]
fn a_warm_up_does_not_end_before_the_partitions_have_had_their_first_batches() {
    let stub = Stub::with(Fault::None);

    let outcome = outcome(&stub, |plan| {
        plan.partitions = 2_000;
        plan.warm_up = Duration::from_millis(1);
        plan.length = Length::Time(Duration::from_millis(10));
    });

    let warm_up = outcome.verdict.read - outcome.produced.records;
    let first = 4 * 2_000 * u64::from(outcome.batch_records);
    assert!(outcome.holds(), "{:?}", outcome.verdict);
    assert!(warm_up >= first, "{warm_up} of {first}");
}

#[test]
fn an_older_broker_is_driven_in_the_versions_that_it_has() {
    for (workload, keys) in [
        (Workload::Produce, Keys::None),
        (Workload::Produce, Keys::Uniform(9)),
        (Workload::Both, Keys::None),
        (Workload::Consume, Keys::None),
        (Workload::EndToEnd, Keys::None),
    ] {
        let (produce, fetch) = (7, 11);
        let stub = Stub::with(Fault::Older { produce, fetch });

        let outcome = outcome(&stub, |plan| {
            (plan.workload, plan.keys) = (workload, keys);
            plan.consumers = 1;
            plan.fill = ByteCount::kib(64);
        });

        let (verdict, failure) = (&outcome.verdict, &outcome.failure);
        assert!(outcome.holds(), "{workload:?}: {verdict:?} {failure:?}");
        assert!(verdict.read > 0, "{workload:?}: {verdict:?}");
    }
}

#[test]
fn a_broker_without_a_version_that_is_needed_is_refused_before_a_topic_is_made() {
    let (produce, fetch) = (5, 11);
    let stub = Stub::with(Fault::Older { produce, fetch });

    let message = run(&plan(&stub), &mut NoObserver).unwrap_err().to_string();

    assert_eq!(message, "this broker has Produce 0 to 5; 7 is needed");
    assert_eq!(stub.partitions(), 0);
}

#[test]
fn several_topics_share_a_request() {
    check_holds(1, |plan| {
        plan.topics = 3;
        plan.partitions = 2;
        plan.request_batches = 4;
    });
    check_holds(2, |plan| {
        plan.topics = 3;
        plan.partitions = 2;
        plan.idempotent = true;
    });
}

#[test]
fn records_of_many_sizes_pass_verification() {
    check_holds(1, |plan| {
        plan.record_bytes = RecordSizes::Uniform {
            least: ByteCount(50),
            most: ByteCount(300),
        };
    });
}

#[test]
fn keyed_records_are_partitioned_by_key() {
    check_holds(1, |plan| plan.keys = Keys::Uniform(100));
    check_holds(2, |plan| {
        plan.keys = Keys::Zipf(100, crate::ZIPF_SKEW);
        plan.idempotent = true;
    });
    check_holds(1, |plan| {
        plan.keys = Keys::Zipf(20, crate::ZIPF_SKEW);
        plan.rate = (plan.workload != Workload::Consume).then_some(30_000);
    });
}

#[test]
fn every_codec_is_read_back_as_it_was_sent() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        check_holds(1, |plan| {
            plan.compression = codec;
            plan.request_batches = 3;
        });
        check_holds(1, |plan| {
            plan.compression = codec;
            plan.idempotent = true;
            plan.keys = Keys::Zipf(50, crate::ZIPF_SKEW);
        });
    }
}

#[test]
fn faults_in_compressed_batches_fail_verification() {
    for fault in [
        Fault::ForgetBatch(40),
        Fault::RepeatBatch(40),
        Fault::SwapBatch(40),
        Fault::FlipBit(40),
    ] {
        let outcome = outcome(&Stub::with(fault), |plan| plan.compression = Codec::Lz4);

        assert!(!outcome.verdict.holds(), "{fault:?}: {:?}", outcome.verdict);
    }
}

#[test]
fn a_fetch_that_waits_behind_others_has_their_time_in_its_latency() {
    let each = Duration::from_millis(20);
    let stub = Stub::with(Fault::SlowFetches(each));

    let outcome = outcome(&stub, |plan| {
        plan.workload = Workload::Consume;
        plan.consumers = 1;
        plan.partitions = 4;
        plan.in_flight = 4;
        plan.fill = ByteCount::kib(64);
        plan.length = Length::Time(Duration::from_millis(600));
    });

    // Four requests are sent together, and the broker handles one after the other: 20, 40, 60 and
    // 80 ms.
    let last = outcome.consumed.latencies.value_at_quantile(0.9);
    assert!(Duration::from_nanos(last) > 3 * each, "{last} ns");
}

#[test]
fn every_group_reads_everything() {
    let stub = Stub::of_brokers(2, Fault::None);

    let outcome = outcome(&stub, |plan| {
        plan.workload = Workload::Consume;
        plan.consumers = 2;
        plan.groups = 3;
        plan.fill = ByteCount::kib(64);
        plan.length = Length::Time(Duration::from_millis(300));
    });

    // Each of three groups reads all that is there at least once.
    let filled = outcome.verdict.acknowledged;
    assert!(
        outcome.holds(),
        "{:?} {:?}",
        outcome.verdict,
        outcome.failure
    );
    assert!(
        outcome.consumed.records >= 3 * filled,
        "{:?}",
        outcome.consumed.records
    );
}

#[test]
fn a_group_that_misses_a_record_fails_the_ledger_though_another_saw_it() {
    let outcome = outcome(&Stub::with(Fault::SwapBatch(40)), |plan| {
        plan.workload = Workload::Both;
        plan.consumers = 1;
        plan.groups = 2;
    });

    assert!(!outcome.verdict.holds(), "{:?}", outcome.verdict);
}

#[test]
fn the_linger_determines_the_batch_size_at_a_fixed_rate() {
    let outcome = outcome(&Stub::with(Fault::None), |plan| {
        plan.rate = Some(2_000);
        plan.linger = Duration::from_millis(10);
        plan.request_batches = 2;
        plan.length = Length::Records(600);
    });

    assert!(
        outcome.holds(),
        "{:?} {:?}",
        outcome.verdict,
        outcome.failure
    );
    assert_eq!(outcome.batch_records, 10);
}

#[test]
fn a_plan_with_too_many_pre_encoded_batches_is_rejected() {
    let stub = Stub::with(Fault::None);
    let mut plan = plan(&stub);
    plan.compression = Codec::Zstd;
    plan.producers = 1_000;
    plan.batch_bytes = ByteCount::kib(64);

    let message = run(&plan, &mut NoObserver).unwrap_err().to_string();

    assert!(message.contains("more than 1 GiB"), "{message}");
}

#[test]
fn producers_send_the_configured_acks() {
    for workload in [Workload::Produce, Workload::Both, Workload::EndToEnd] {
        for (acks, keys) in [(1, Keys::None), (-1, Keys::None), (-1, Keys::Uniform(9))] {
            let stub = Stub::with(Fault::None);

            let outcome = outcome(&stub, |plan| {
                (plan.workload, plan.acks, plan.keys) = (workload, acks, keys);
                plan.consumers = 1;
            });

            assert!(outcome.holds(), "{workload:?}: {:?}", outcome.failure);
            assert_eq!(stub.stats().1, [acks], "{workload:?} {keys:?}");
        }
    }
}

#[test]
fn the_configured_number_of_idle_connections_is_opened() {
    let connections = |idle: u32| {
        let stub = Stub::with(Fault::None);
        let outcome = outcome(&stub, |plan| plan.idle = idle);
        assert!(outcome.holds(), "{:?}", outcome.failure);
        stub.stats().0
    };

    assert_eq!(connections(7), connections(0) + 7);
}

#[test]
fn a_rate_is_rejected_for_workloads_that_ignore_it() {
    let stub = Stub::with(Fault::None);
    for workload in [Workload::Consume, Workload::EndToEnd] {
        let mut plan = plan(&stub);
        plan.workload = workload;
        plan.rate = Some(1_000);

        let message = run(&plan, &mut NoObserver).unwrap_err().to_string();

        assert!(message.contains("a rate is for"), "{workload:?}: {message}");
    }
}

#[test]
fn a_plan_with_acks_0_is_rejected() {
    let stub = Stub::with(Fault::None);
    for workload in [Workload::Produce, Workload::EndToEnd] {
        let mut plan = plan(&stub);
        plan.workload = workload;
        plan.acks = 0;

        let message = run(&plan, &mut NoObserver).unwrap_err().to_string();

        assert!(
            message.contains("never answered"),
            "{workload:?}: {message}"
        );
    }
}

/// An observer that samples the broker slowly, as reading `/metrics` does.
struct Slow;

impl Observer for Slow {
    fn measuring_begins(&mut self) {
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn without_a_lead_nothing_is_measured_before_the_measured_part() {
    let stub = Stub::with(Fault::None);
    let mut plan = plan(&stub);
    plan.warm_up = Duration::from_millis(50);
    plan.length = Length::Time(Duration::from_millis(100));

    let outcome = run(&plan, &mut Slow).unwrap();

    assert!(!outcome.produced.latencies.is_empty());
    assert!(outcome.produced.before.is_empty());
}

#[test]
fn a_window_for_the_whole_producer_needs_fewer_connections_for_the_same_records() {
    let [each, shared] = [WindowScope::Leader, WindowScope::Producer].map(|scope| {
        let stub = Stub::of_brokers(2, Fault::None);
        let plan = Plan {
            producers: 4,
            in_flight: 1,
            scope,
            ..plan(&stub)
        };

        let outcome = run(&plan, &mut NoObserver).unwrap();

        assert!(
            outcome.holds() && outcome.verdict.read >= 6_000,
            "{scope:?}"
        );
        stub.stats().0
    });

    assert_eq!(each - shared, 4);
}

#[test]
fn a_sticky_open_loop_sends_batches_of_one_size_to_any_number_of_leaders() {
    for leaders in [1, 3] {
        let stub = Stub::of_brokers(leaders, Fault::None);
        let plan = Plan {
            rate: Some(12_000),
            linger: Duration::from_millis(1),
            length: Length::Records(360),
            scope: WindowScope::Producer,
            ..plan(&stub)
        };

        let outcome = run(&plan, &mut NoObserver).unwrap();

        assert!(outcome.holds());
        assert_eq!(outcome.batch_records, 12);
    }
}

/// Collects the number of the producers' latencies in each second, and of all consumers'.
struct Seconds(Vec<u64>, u64);

impl Observer for Seconds {
    fn second_measured(&mut self, _at: Duration, acknowledged: &Latencies, received: &Latencies) {
        self.0.push(acknowledged.len());
        self.1 += received.len();
    }
}

#[test]
fn the_latencies_of_each_second_are_reported_apart_for_producers_and_consumers() {
    let stub = Stub::with(Fault::None);
    // At this rate, many ticks have latencies of only one side.
    let plan = Plan {
        workload: Workload::Both,
        consumers: 6,
        rate: Some(12),
        length: Length::Time(Duration::from_millis(2_500)),
        ..plan(&stub)
    };
    let mut seconds = Seconds(Vec::new(), 0);

    let outcome = run(&plan, &mut seconds).unwrap();

    seconds.0.retain(|it| *it > 0);
    assert!(!seconds.0.is_empty() && seconds.0.len() == outcome.pace.len());
    assert!((1..=outcome.consumed.latencies.len()).contains(&seconds.1));
    assert!(
        seconds.0.iter().sum::<u64>() <= outcome.verdict.acknowledged,
        "{:?}",
        seconds.0
    );
}
