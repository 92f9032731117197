//! Tests of consumer group workloads against a stub with a coordinator.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, fixed_plan, run};
use crate::{Length, Outcome, Plan, Workload};
use thalweg_base::ByteCount;

fn outcome(fault: Fault, brokers: usize, change: impl FnOnce(&mut Plan)) -> Outcome {
    let stub = Stub::of_brokers(brokers, fault);
    let mut plan = Plan {
        workload: Workload::Both,
        joins: true,
        groups: 2,
        consumers: 3,
        request_batches: 1,
        batch_bytes: ByteCount(2_000),
        warm_up: Duration::ZERO,
        length: Length::Records(9_000),
        fill: ByteCount::kib(512),
        ..fixed_plan(stub.address)
    };
    change(&mut plan);
    run(&plan, &mut NoObserver).unwrap()
}

fn check_exactly_once(outcome: &Outcome) {
    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}");
    assert_eq!(outcome.groups.len(), 2);
    for group in &outcome.groups {
        assert_eq!((group.members, group.rebalances, group.reread), (3, 0, 0));
        assert_eq!(group.read, verdict.acknowledged, "{group:?}");
        assert!(group.read >= 4_000, "{group:?}");
    }
}

#[test]
fn without_a_rebalance_each_group_reads_everything_exactly_once() {
    for brokers in [1, 2] {
        check_exactly_once(&outcome(Fault::None, brokers, |_| {}));
        check_exactly_once(&outcome(Fault::None, brokers, |plan| {
            plan.workload = Workload::Consume;
            plan.length = Length::Time(Duration::from_secs(20));
        }));
    }
}

#[test]
fn a_rejoining_member_causes_rereads_but_no_lost_records() {
    let outcome = outcome(Fault::None, 1, |plan| {
        plan.rejoin_every = Some(Duration::from_millis(200));
        plan.rate = Some(3_000);
    });

    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}");
    for group in &outcome.groups {
        assert!(group.rebalances > 0 && group.reread > 0, "{group:?}");
        assert_eq!(group.read - group.reread, verdict.acknowledged, "{group:?}");
    }
}

#[test]
fn a_faulty_broker_fails_the_verification_of_every_group() {
    for fault in [
        Fault::ForgetBatch(40),
        Fault::RepeatBatch(40),
        Fault::SwapBatch(40),
    ] {
        let outcome = outcome(fault, 1, |_| {});

        assert!(!outcome.verdict.holds(), "{fault:?}: {:?}", outcome.verdict);
        for group in &outcome.groups {
            assert!(!group.verdict.holds(), "{fault:?}: {group:?}");
        }
    }
}

#[test]
fn a_group_catches_up_with_a_backlog_while_producers_continue() {
    let outcome = outcome(Fault::None, 1, |plan| {
        plan.groups = 1;
        plan.consumers = 1;
        plan.rate = Some(5_000);
        plan.backlog = ByteCount::kib(512);
        plan.lead = Duration::from_millis(300);
        plan.length = Length::Time(Duration::from_secs(20));
    });

    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}");
    assert!(
        outcome.elapsed < Duration::from_secs(15),
        "it did not end by itself"
    );
    assert!(!outcome.produced.before.is_empty(), "no latencies before");
    assert!(!outcome.produced.latencies.is_empty(), "none during");
    assert_eq!(outcome.groups[0].read, verdict.acknowledged);
}

#[test]
fn a_single_broker_coordinates_at_the_given_address_whatever_it_advertises() {
    check_exactly_once(&outcome(Fault::WrongPort, 1, |_| {}));
}
