//! Tests of transactional producers and of consumers that read only committed records.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, check_refused, run, small_plan, verified};
use crate::{Length, LoadError, Outcome, Plan, Workload};
use thalweg_wire::batch::{BatchHeader, Codec};

/// Returns a plan whose transactions are so short that it has many. Every third is aborted.
fn plan(stub: &Stub) -> Plan {
    Plan {
        transaction: Some(Duration::from_millis(1)),
        abort_every: Some(3),
        in_flight: 1,
        request_batches: 2,
        length: Length::Records(6_000),
        ..small_plan(stub)
    }
}

fn outcome(fault: Fault) -> Outcome {
    run(&plan(&Stub::with(fault)), &mut NoObserver).unwrap()
}

#[test]
fn exactly_the_committed_records_are_read_in_every_workload() {
    for (workload, joins, compression) in [
        (Workload::Produce, false, Codec::None),
        (Workload::Both, false, Codec::Lz4),
        (Workload::Both, true, Codec::None),
        (Workload::Consume, false, Codec::None),
    ] {
        let stub = Stub::of_brokers(2, Fault::None);

        let outcome = verified(&Plan {
            workload,
            joins,
            compression,
            producers: 2,
            ..plan(&stub)
        });

        let transactions = outcome.transactions.unwrap();
        assert!(transactions.aborted > 0 && transactions.committed >= 2 * transactions.aborted);
        assert_eq!(transactions.commit_latencies.len(), transactions.committed);
        assert!(workload == Workload::Consume || outcome.verdict.read < outcome.produced.records);
        assert_eq!(stub.stats().1, [-1]);
    }
}

#[test]
fn every_batch_is_transactional_and_the_last_transaction_is_committed() {
    let stub = Stub::with(Fault::None);

    let outcome = verified(&Plan {
        transaction: Some(Duration::from_secs(600)),
        rate: Some(30_000),
        warm_up: Duration::from_millis(50),
        keep_topic: true,
        ..plan(&stub)
    });

    let log = stub.log(0);
    let headers = Vec::from_iter(log.iter().map(|it| BatchHeader::parse(it).unwrap()));
    assert!(headers.iter().all(BatchHeader::is_transactional));
    assert!(headers.last().unwrap().is_control());
    assert_eq!(outcome.transactions.unwrap().committed, 1);
}

#[test]
fn a_transaction_survives_a_change_of_leaders() {
    let stub = Stub::of_brokers(3, Fault::Elect(40));

    let outcome = verified(&Plan {
        replicas: 3,
        ..plan(&stub)
    });

    assert!(outcome.produced.repeated > 0);
}

#[test]
fn aborted_records_that_are_visible_fail_the_ledger() {
    let verdict = outcome(Fault::CommitAborted).verdict;

    assert!(!verdict.holds());
    assert_eq!(verdict.corrupt, verdict.read - verdict.acknowledged);
    assert!(
        verdict.examples[0].contains("aborted, but read"),
        "{verdict:?}"
    );
}

#[test]
fn a_committed_transaction_that_is_aborted_is_lost() {
    let verdict = outcome(Fault::AbortCommitted(2)).verdict;

    assert!(!verdict.holds());
    assert_eq!(verdict.lost, verdict.acknowledged - verdict.read);
}

#[test]
fn a_committed_batch_that_is_lost_or_doubled_fails_the_ledger() {
    assert!(outcome(Fault::ForgetBatch(1)).verdict.lost > 0);
    assert!(outcome(Fault::RepeatBatch(1)).verdict.duplicated > 0);
}

#[test]
fn a_transaction_that_stays_open_is_named_instead_of_being_called_a_loss() {
    let ran = run(&plan(&Stub::with(Fault::NoMarkers)), &mut NoObserver);

    assert!(
        matches!(ran, Err(LoadError::OpenTransaction)),
        "{:?}",
        ran.err()
    );
}

#[test]
fn transactions_that_cannot_be_measured_are_refused() {
    let second = Some(Duration::from_secs(1));
    check_refused("only transactions", |it| it.abort_every = Some(2));
    check_refused("1 ms to 10 minutes", |it| {
        it.transaction = Some(Duration::ZERO)
    });
    check_refused("every second", |it| {
        (it.transaction, it.abort_every) = (second, Some(1))
    });
    check_refused("for the workloads", |it| {
        (it.transaction, it.workload) = (second, Workload::EndToEnd)
    });
}
