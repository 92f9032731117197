use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, fixed_plan, run};
use crate::{Length, Outcome, Plan, Verdict, Workload};
use thalweg_base::ByteCount;

/// The batch at which faults are injected, late enough to be in the measurement phase.
const AT: u64 = 40;
const BATCH_RECORDS: u64 = 9;

/// Returns a plan with 9 records of 100 bytes per batch, 3 partitions and no warm-up.
fn plan(stub: &Stub) -> Plan {
    Plan {
        partitions: 3,
        request_batches: 1,
        batch_bytes: ByteCount(1_050),
        warm_up: Duration::ZERO,
        length: Length::Records(1_800),
        ..fixed_plan(stub.address)
    }
}

fn outcome(fault: Fault, change: impl FnOnce(&mut Plan)) -> Outcome {
    let stub = Stub::with(fault);
    let mut plan = plan(&stub);
    change(&mut plan);
    run(&plan, &mut NoObserver).unwrap()
}

fn check_caught(fault: Fault, found: impl Fn(&Outcome) -> u64) {
    let outcome = outcome(fault, |_| {});

    assert!(!outcome.holds(), "{fault:?}: {:?}", outcome.verdict);
    assert!(found(&outcome) > 0, "{fault:?}: {:?}", outcome.verdict);
}

#[test]
fn many_empty_fetches_mean_lost_records_only_if_the_topic_is_not_tiered() {
    let holds = |is_tiered: bool| {
        let outcome = outcome(Fault::EmptyFetches(100), |plan| {
            (plan.workload, plan.partitions) = (Workload::Produce, 1);
            plan.configs = vec![("remote.storage.enable".into(), is_tiered.to_string())];
        });
        outcome.holds()
    };

    assert!(holds(true));
    assert!(!holds(false));
}

#[test]
fn a_correct_broker_passes_verification_in_every_workload() {
    for workload in [
        Workload::Produce,
        Workload::Both,
        Workload::EndToEnd,
        Workload::Consume,
    ] {
        let outcome = outcome(Fault::None, |plan| {
            plan.workload = workload;
            plan.consumers = 2;
            plan.producers = if workload == Workload::EndToEnd { 1 } else { 2 };
            plan.fill = ByteCount::kib(64);
        });

        assert!(
            outcome.holds(),
            "{workload:?}: {:?} {:?}",
            outcome.verdict,
            outcome.failure
        );
        assert!(outcome.verdict.read > 0, "{workload:?}");
        assert!(
            outcome.produced.records + outcome.consumed.records > 0,
            "{workload:?}"
        );
    }
}

#[test]
fn all_records_of_a_counted_run_are_acknowledged_and_read_back() {
    let outcome = outcome(Fault::None, |plan| plan.producers = 2);

    assert_eq!(outcome.batch_records as u64, BATCH_RECORDS);
    assert_eq!(outcome.verdict.acknowledged, 1_800);
    assert_eq!(outcome.verdict.read, 1_800);
}

#[test]
fn an_idempotent_producer_numbers_its_batches_without_a_gap() {
    for rate in [None, Some(20_000)] {
        let outcome = outcome(Fault::None, |plan| {
            plan.idempotent = true;
            plan.rate = rate;
        });

        assert!(
            outcome.holds(),
            "{:?} {:?}",
            outcome.errors(),
            outcome.failure
        );
    }
}

#[test]
fn a_broker_that_acknowledges_what_it_does_not_keep_fails_the_ledger() {
    check_caught(Fault::ForgetBatch(AT), |it| {
        u64::from(it.verdict.lost == BATCH_RECORDS)
    });
}

#[test]
fn a_broker_that_loses_the_very_last_batch_fails_the_ledger() {
    check_caught(Fault::ForgetBatch(200), |it| {
        u64::from(it.verdict.lost == BATCH_RECORDS)
    });
}

#[test]
fn a_broker_that_drops_one_record_fails_the_ledger() {
    check_caught(Fault::ForgetRecord(AT), |it| {
        u64::from(it.verdict.lost == 1)
    });
}

#[test]
fn a_broker_that_repeats_a_batch_or_a_record_fails_the_ledger() {
    check_caught(Fault::RepeatBatch(AT), |it| {
        u64::from(it.verdict.duplicated == BATCH_RECORDS)
    });
    check_caught(Fault::RepeatRecord(AT), |it| {
        u64::from(it.verdict.duplicated == 1)
    });
}

#[test]
fn a_broker_that_reorders_batches_or_records_fails_the_ledger() {
    check_caught(Fault::SwapBatch(AT), |it| {
        u64::from(it.verdict.reordered == BATCH_RECORDS)
    });
    check_caught(Fault::SwapRecords(AT), |it| it.verdict.reordered);
}

#[test]
fn a_broker_that_changes_a_bit_fails_the_ledger() {
    check_caught(Fault::FlipBit(AT), |it| it.verdict.corrupt);
    check_caught(Fault::FlipBitAndSum(AT), |it| {
        u64::from(it.verdict.corrupt == 1)
    });
}

/// A measured run does not check every byte, which would slow it down; it checks samples.
#[test]
fn corruption_only_in_later_fetches_fails_verification() {
    let fault = Fault::SpoilFetches(10);
    let outcome = outcome(fault, |plan| {
        plan.workload = Workload::Consume;
        plan.consumers = 1;
        plan.fill = ByteCount::kib(64);
        plan.length = Length::Records(50_000);
    });

    assert!(outcome.verdict.corrupt > 0, "{:?}", outcome.verdict);
    assert!(!outcome.holds());
}

/// Checks that one bad record in a thousand batches of a thousand records is detected.
fn check_one_in_a_million(fault: Fault, wrong: impl Fn(&Verdict) -> u64) {
    let outcome = outcome(fault, |plan| {
        plan.record_bytes = ByteCount(60).into();
        plan.batch_bytes = ByteCount(69_000);
        plan.length = Length::Records(1_000_000);
    });

    let verdict = &outcome.verdict;
    assert!(verdict.acknowledged >= 1_000_000, "{fault:?}: {verdict:?}");
    assert!(!outcome.holds(), "{fault:?}: {verdict:?}");
    assert_eq!(wrong(verdict), 1, "{fault:?}: {verdict:?}");
}

#[test]
fn one_record_in_a_million_that_is_dropped_repeated_reordered_or_changed_is_found() {
    check_one_in_a_million(Fault::ForgetRecord(600), |it| it.lost);
    check_one_in_a_million(Fault::RepeatRecord(600), |it| it.duplicated);
    check_one_in_a_million(Fault::SwapRecords(600), |it| it.reordered);
    check_one_in_a_million(Fault::FlipBitAndSum(600), |it| it.corrupt);
}

#[test]
fn a_rejected_batch_passes_verification_but_invalidates_the_run() {
    let outcome = outcome(Fault::Refuse(AT), |_| {});

    assert!(outcome.verdict.holds(), "{:?}", outcome.verdict);
    assert_eq!(outcome.errors().get(&6), Some(&1));
    assert!(!outcome.holds());
}

/// Runs 4,500 records at `rate` against a broker that stalls once for a second.
fn stalled(workload: Workload, rate: Option<u64>) -> Outcome {
    let stall = Fault::Stall(AT, Duration::from_secs(1));
    let outcome = outcome(stall, |plan| {
        plan.workload = workload;
        plan.consumers = u32::from(workload == Workload::Both);
        plan.rate = rate;
        plan.in_flight = 1;
        plan.length = Length::Records(4_500);
        plan.batch_bytes = ByteCount(400);
    });
    assert!(
        outcome.holds(),
        "{:?} {:?}",
        outcome.verdict,
        outcome.failure
    );
    outcome
}

#[test]
fn a_consumer_beside_an_open_loop_shows_a_stall_of_the_producer_too() {
    let outcome = stalled(Workload::Both, Some(3_000));

    let latencies = &outcome.consumed.latencies;
    assert!(latencies.value_at_quantile(0.999) > 900_000_000);
    assert!(latencies.value_at_quantile(0.9) > 500_000_000);
    assert!(latencies.value_at_quantile(0.1) < 500_000_000);
}

#[test]
fn the_open_loop_shows_a_stall_that_the_closed_loop_hides() {
    let at = |outcome: &Outcome, quantile| {
        Duration::from_nanos(outcome.produced.latencies.value_at_quantile(quantile))
    };

    let open = stalled(Workload::Produce, Some(3_000));
    let closed = stalled(Workload::Produce, None);

    assert!(
        at(&open, 0.999) > Duration::from_millis(900),
        "{:?}",
        at(&open, 0.999)
    );
    assert!(
        at(&open, 0.9) > Duration::from_millis(500),
        "{:?}",
        at(&open, 0.9)
    );
    assert!(
        at(&closed, 0.999) < Duration::from_millis(500),
        "{:?}",
        at(&closed, 0.999)
    );
    // The closed loop still shows the stall in its longest gap between responses.
    assert!(closed.produced.silence_ns_max > 900_000_000);
}

#[test]
fn a_stall_that_outlasts_the_run_does_not_hide_behind_its_end() {
    for workload in [Workload::Produce, Workload::Both] {
        let outcome = outcome(Fault::Stall(AT, Duration::from_secs(1)), |plan| {
            plan.workload = workload;
            plan.consumers = 1;
            plan.rate = Some(3_000);
            plan.length = Length::Time(Duration::from_millis(500));
            plan.batch_bytes = ByteCount(400);
        });

        let latencies = match workload {
            Workload::Both => &outcome.consumed.latencies,
            _ => &outcome.produced.latencies,
        };
        // Nearly all records of the half second were due during the stall.
        assert!(
            latencies.value_at_quantile(0.5) > 500_000_000,
            "{workload:?}"
        );
        assert!(outcome.produced.silence_ns_max > 900_000_000);
    }
}

#[test]
fn an_existing_topic_is_neither_written_to_nor_deleted_without_keep_topic() {
    let stub = Stub::with(Fault::None);
    let mut plan = plan(&stub);
    plan.keep_topic = true;
    run(&plan, &mut NoObserver).expect("a new topic");

    run(&plan, &mut NoObserver).expect("once more, as it is kept");
    plan.partitions = 2;
    let other = run(&plan, &mut NoObserver)
        .expect_err("it has three")
        .to_string();
    plan.keep_topic = false;
    let refused = run(&plan, &mut NoObserver)
        .expect_err("it is not ours")
        .to_string();

    assert!(other.contains("--partitions"), "{other}");
    assert!(refused.contains("topic t already exists"), "{refused}");
    assert_eq!(stub.partitions(), 3);
}
