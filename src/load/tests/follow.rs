use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, fixed_plan, run};
use crate::{Length, Outcome, Plan, Workload};
use thalweg_base::ByteCount;

/// Produces 200 batches of 9 records to three brokers with the given fault.
fn outcome(fault: Fault, rate: Option<u64>, idempotent: bool) -> Outcome {
    outcome_of(Workload::Produce, fault, rate, idempotent)
}

fn outcome_of(workload: Workload, fault: Fault, rate: Option<u64>, idempotent: bool) -> Outcome {
    let stub = Stub::of_brokers(3, fault);
    let plan = Plan {
        workload,
        consumers: u32::from(workload == Workload::Both),
        partitions: 3,
        replicas: 3,
        request_batches: 1,
        idempotent,
        rate,
        batch_bytes: ByteCount(1_050),
        warm_up: Duration::ZERO,
        length: Length::Records(1_800),
        ..fixed_plan(stub.address)
    };
    run(&plan, &mut NoObserver).unwrap()
}

fn check_repeats(fault: Fault) {
    for rate in [None, Some(20_000)] {
        let outcome = outcome(fault, rate, true);

        let (verdict, failure) = (&outcome.verdict, &outcome.failure);
        assert!(
            outcome.holds(),
            "{fault:?} {rate:?}: {verdict:?} {failure:?}"
        );
        assert!(outcome.produced.repeated > 0, "{fault:?} {rate:?}");
        assert!(verdict.read >= 1_800, "{fault:?} {rate:?}: {verdict:?}");
        assert_eq!(verdict.read, verdict.acknowledged, "{fault:?} {rate:?}");
        assert_eq!(outcome.produced.records, verdict.acknowledged, "{fault:?}");
    }
}

#[test]
fn producers_follow_newly_elected_leaders() {
    check_repeats(Fault::Elect(40));
}

#[test]
fn consumers_follow_newly_elected_leaders() {
    let outcome = outcome_of(Workload::Both, Fault::Elect(40), Some(20_000), true);

    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}");
    // Out of 1,800 records, 360 precede the election.
    assert!(
        outcome.consumed.records > 1_000,
        "{:?}",
        outcome.consumed.records
    );
}

#[test]
fn a_batch_that_a_broker_refuses_once_is_sent_again() {
    check_repeats(Fault::Refuse(40));
}

#[test]
fn a_batch_whose_response_was_lost_is_resent_and_counts_once() {
    check_repeats(Fault::HangUp(40));
}

#[test]
fn a_non_idempotent_producer_does_not_resend_batches() {
    let outcome = outcome(Fault::Refuse(40), None, false);

    assert!(!outcome.holds());
    assert_eq!(outcome.produced.repeated, 0);
}

#[test]
fn a_run_whose_only_broker_dies_has_an_outcome_that_says_so() {
    let stub = Stub::with(Fault::Die(40));
    let plan = Plan {
        batch_bytes: ByteCount(1_050),
        warm_up: Duration::ZERO,
        ..fixed_plan(stub.address)
    };

    let outcome = run(&plan, &mut NoObserver).unwrap();

    assert!(outcome.failure.is_some() && !outcome.holds());
    assert!(outcome.not_read_back.is_some() && outcome.guarantees.is_some());
}
