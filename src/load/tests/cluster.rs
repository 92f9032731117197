//! Runs against several brokers: bootstrap addresses, new leaders, replicas and errors.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, fixed_plan, run};
use crate::admin::Admin;
use crate::{Length, Outcome, Plan, Workload};
use thalweg_base::ByteCount;
use thalweg_client::Connector;

/// Each workload, and whether its consumers join a group.
const WORKLOADS: [(Workload, bool); 6] = [
    (Workload::Produce, false),
    (Workload::EndToEnd, false),
    (Workload::Both, false),
    (Workload::Both, true),
    (Workload::Consume, false),
    (Workload::Consume, true),
];

/// Returns a plan for 100 batches of 9 records to three partitions with three replicas.
fn plan(stub: &Stub, (workload, joins): (Workload, bool)) -> Plan {
    Plan {
        workload,
        joins,
        consumers: 1,
        partitions: 3,
        replicas: 3,
        acks: -1,
        idempotent: true,
        request_batches: 1,
        batch_bytes: ByteCount(1_050),
        fill: ByteCount::kib(100),
        warm_up: Duration::ZERO,
        length: Length::Records(900),
        ..fixed_plan(stub.address)
    }
}

fn check_holds(plan: &Plan) -> Outcome {
    let outcome = run(plan, &mut NoObserver).unwrap_or_else(|error| panic!("{error}: {plan:?}"));

    let (verdict, failure) = (&outcome.verdict, &outcome.failure);
    assert!(outcome.holds(), "{verdict:?} {failure:?}: {plan:?}");
    assert!(verdict.read >= 800, "{verdict:?}: {plan:?}");
    assert_eq!(verdict.read, verdict.acknowledged, "{plan:?}");
    outcome
}

#[test]
fn one_partition_is_reached_through_a_broker_that_neither_leads_nor_coordinates() {
    for workload in WORKLOADS {
        for replicas in [1, 3] {
            let stub = Stub::of_brokers(3, Fault::None);

            check_holds(&Plan {
                address: stub.broker(2),
                partitions: 1,
                replicas,
                ..plan(&stub, workload)
            });
        }
    }
}

#[test]
fn every_workload_survives_leader_and_coordinator_changes() {
    for workload in WORKLOADS {
        let stub = Stub::of_brokers(3, Fault::Elect(40));

        let outcome = check_holds(&plan(&stub, workload));

        for group in &outcome.groups {
            assert_eq!(group.read, outcome.verdict.acknowledged, "{workload:?}");
        }
    }
}

#[test]
fn consumers_follow_leaders_that_move_after_the_topic_was_filled() {
    for joins in [false, true] {
        // The check of the filled topic takes one fetch of each partition.
        let stub = Stub::of_brokers(3, Fault::ElectAtFetch(4));
        let mut plan = plan(&stub, (Workload::Consume, joins));
        plan.length = Length::Records(2_700);

        check_holds(&plan);
    }
}

#[test]
fn an_end_to_end_batch_whose_response_was_lost_is_resent_and_counts_once() {
    let stub = Stub::of_brokers(3, Fault::HangUp(40));

    let outcome = check_holds(&plan(&stub, (Workload::EndToEnd, false)));

    assert_eq!(outcome.consumed.records, outcome.verdict.acknowledged);
}

#[test]
fn requests_to_a_broker_that_is_still_loading_are_retried() {
    let stub = Stub::with(Fault::Loading);

    check_holds(&Plan {
        replicas: 1,
        ..plan(&stub, (Workload::Both, true))
    });
}

#[test]
fn a_refused_topic_is_reported_with_name_and_message_and_without_retries() {
    let stub = Stub::of_brokers(2, Fault::None);

    let error = run(&plan(&stub, WORKLOADS[0]), &mut NoObserver).unwrap_err();

    assert_eq!(
        error.to_string(),
        "the broker refused CreateTopics: INVALID_REPLICATION_FACTOR (Kafka error 38): too few \
         brokers"
    );
    assert_eq!((stub.creations(), stub.deletions()), (1, 0));
}

#[test]
fn a_refused_batch_ends_every_workload_at_once() {
    for workload in WORKLOADS {
        let stub = Stub::of_brokers(3, Fault::TooLarge);
        let mut plan = plan(&stub, workload);
        plan.length = Length::Time(Duration::from_secs(60));

        match run(&plan, &mut NoObserver) {
            Ok(outcome) => {
                assert!(outcome.errors().contains_key(&10), "{workload:?}");
                assert!(outcome.elapsed < Duration::from_secs(30), "{workload:?}");
            }
            Err(error) => assert!(error.to_string().contains("MESSAGE_TOO_LARGE"), "{error}"),
        }
    }
}

#[test]
fn the_default_factor_is_the_clusters_or_that_of_the_existing_topic() {
    let stub = Stub::of_brokers(3, Fault::None);
    let mut plan = plan(&stub, WORKLOADS[0]);
    let mut admin = Admin::connect(stub.address, &Connector::plaintext()).unwrap();

    assert_eq!(admin.default_replicas(&plan, "probe").unwrap(), 3);
    assert_eq!(stub.partitions(), 0);

    (plan.replicas, plan.keep_topic) = (2, true);
    admin.create_topics(&plan).unwrap();
    assert_eq!(admin.default_replicas(&plan, "probe").unwrap(), 2);

    plan.replicas = 3;
    let error = admin.check_topics(&plan).unwrap_err().to_string();
    assert!(error.contains("with fewer replicas"), "{error}");
}

#[test]
fn the_outcome_names_its_replicas_and_says_if_leaders_were_not_followed() {
    for (in_flight, obstacle) in [(5, None), (6, Some("more than 5 requests are in flight"))] {
        let stub = Stub::of_brokers(3, Fault::None);

        let outcome = check_holds(&Plan {
            in_flight,
            ..plan(&stub, WORKLOADS[0])
        });

        let guarantees = outcome.guarantees.unwrap();
        assert_eq!((guarantees.replicas, guarantees.acks), (3, -1));
        assert_eq!(guarantees.leaders_not_followed.as_deref(), obstacle);
    }
}

#[test]
fn a_stall_until_the_end_of_an_open_loop_is_a_missed_rate() {
    let stub = Stub::of_brokers(3, Fault::Stall(1, Duration::from_millis(1_500)));
    let mut plan = plan(&stub, WORKLOADS[0]);
    (plan.rate, plan.replicas) = (Some(1_000), 1);
    plan.length = Length::Time(Duration::from_millis(400));

    let outcome = run(&plan, &mut NoObserver).unwrap();

    assert!(
        outcome.rate_kept.is_some_and(|it| it < 0.5),
        "{:?}",
        outcome.rate_kept
    );
}

/// With too many partitions for one connection each, a connection's partitions move to different
/// leaders several times.
#[test]
fn every_workload_follows_the_leaders_of_many_partitions() {
    let shapes = [(1, 300, 1), (1, 300, 40), (3, 100, 7), (1, 300, 100)];
    let open_loops = [(Workload::Produce, false), (Workload::Both, true)];
    let runs = WORKLOADS.map(|it| (it, None)).into_iter();
    for (workload, rate) in runs.chain(open_loops.map(|it| (it, Some(100_000)))) {
        for (topics, partitions, request_batches) in shapes {
            let stub = Stub::of_brokers(3, Fault::Scatter(700));
            let plan = Plan {
                topics,
                partitions,
                request_batches,
                rate,
                fill: ByteCount::mib(2),
                length: Length::Records(18_000),
                ..plan(&stub, workload)
            };

            let outcome = check_holds(&plan);

            assert_eq!(outcome.guarantees.unwrap().leaders_not_followed, None);
            let is_produce = workload.0 == Workload::Produce;
            assert!(!is_produce || outcome.produced.repeated > 0, "{plan:?}");
            for group in &outcome.groups {
                assert_eq!(group.read, outcome.verdict.acknowledged, "{plan:?}");
            }
        }
    }
}

#[test]
fn readers_of_many_partitions_follow_leaders_that_move_after_the_topic_was_filled() {
    for joins in [false, true] {
        // The check of the filled topic takes one fetch of each partition.
        let stub = Stub::of_brokers(3, Fault::ElectAtFetch(350));
        let mut plan = plan(&stub, (Workload::Consume, joins));
        (plan.partitions, plan.fill) = (300, ByteCount::kib(600));
        plan.length = Length::Records(20_000);

        check_holds(&plan);
    }
}

#[test]
fn a_topic_that_existed_is_not_among_those_that_a_run_deletes() {
    let stub = Stub::of_brokers(3, Fault::None);
    let plan = plan(&stub, WORKLOADS[0]);

    for expected in [1, 0] {
        let mut admin = Admin::connect(stub.address, &Connector::plaintext()).unwrap();
        admin.create_topics(&plan).unwrap();

        assert_eq!(admin.created.len(), expected);
    }
}
