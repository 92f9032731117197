use std::time::Duration;

use super::stub::{Lie, Stub};
use crate::base::ByteCount;
use crate::load::{Length, Observer, Outcome, Plan, Workload, run};

struct Nobody;

impl Observer for Nobody {}

/// 200 batches of 9 records, to three brokers of which something befalls one at the 40th.
fn outcome(lie: Lie, rate: Option<u64>, idempotent: bool) -> Outcome {
    outcome_of(Workload::Produce, lie, rate, idempotent)
}

fn outcome_of(workload: Workload, lie: Lie, rate: Option<u64>, idempotent: bool) -> Outcome {
    let stub = Stub::of_brokers(3, lie);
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
        ..Plan::new(stub.address, "t")
    };
    run(&plan, &mut Nobody).unwrap()
}

fn check_repeats(lie: Lie) {
    for rate in [None, Some(20_000)] {
        let outcome = outcome(lie, rate, true);

        let (verdict, failure) = (&outcome.verdict, &outcome.failure);
        assert!(outcome.holds(), "{lie:?} {rate:?}: {verdict:?} {failure:?}");
        assert!(outcome.produced.repeated > 0, "{lie:?} {rate:?}");
        assert!(verdict.read >= 1_800, "{lie:?} {rate:?}: {verdict:?}");
        assert_eq!(verdict.read, verdict.acknowledged, "{lie:?} {rate:?}");
        assert_eq!(outcome.produced.records, verdict.acknowledged, "{lie:?}");
    }
}

#[test]
fn producers_go_on_with_the_leaders_that_were_elected_meanwhile() {
    check_repeats(Lie::Elect(40));
}

#[test]
fn consumers_read_on_from_the_leaders_that_were_elected_meanwhile() {
    let outcome = outcome_of(Workload::Both, Lie::Elect(40), Some(20_000), true);

    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}");
    // Of 1,800, with 360 before the election.
    assert!(
        outcome.consumed.records > 1_000,
        "{:?}",
        outcome.consumed.records
    );
}

#[test]
fn a_batch_that_a_broker_refuses_once_is_sent_again() {
    check_repeats(Lie::Refuse(40));
}

#[test]
fn a_batch_whose_answer_was_lost_is_sent_again_and_counts_once() {
    check_repeats(Lie::HangUp(40));
}

#[test]
fn batches_without_numbers_are_not_repeated_as_they_could_be_there_twice() {
    let outcome = outcome(Lie::Refuse(40), None, false);

    assert!(!outcome.holds());
    assert_eq!(outcome.produced.repeated, 0);
}

#[test]
fn a_run_whose_only_broker_dies_has_an_outcome_that_says_so() {
    let stub = Stub::that(Lie::Die(40));
    let plan = Plan {
        batch_bytes: ByteCount(1_050),
        warm_up: Duration::ZERO,
        ..Plan::new(stub.address, "t")
    };

    let outcome = run(&plan, &mut Nobody).unwrap();

    assert!(outcome.failure.is_some() && !outcome.holds());
    assert!(outcome.not_read_back.is_some() && outcome.guarantees.is_some());
}
