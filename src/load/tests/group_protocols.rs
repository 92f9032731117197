//! Tests of groups of KIP-848, and of share groups.

use std::time::Duration;

use super::stub::{Fault, Stub};
use super::{NoObserver, check_refused, run, small_plan, verified};
use crate::{GroupProtocol, Length, Plan, Workload};
use thalweg_base::ByteCount;
use thalweg_wire::batch::Codec;

const PROTOCOLS: [GroupProtocol; 2] = [GroupProtocol::Consumer, GroupProtocol::Share];

fn plan(stub: &Stub, group_protocol: GroupProtocol) -> Plan {
    Plan {
        workload: Workload::Both,
        joins: true,
        groups: 2,
        group_protocol,
        ..small_plan(stub)
    }
}

#[test]
fn each_group_reads_everything_once_and_is_deleted() {
    for protocol in PROTOCOLS {
        for (workload, compression) in [
            (Workload::Both, Codec::None),
            (Workload::Consume, Codec::Lz4),
        ] {
            let stub = Stub::with(Fault::None);

            let outcome = verified(&Plan {
                workload,
                compression,
                ..plan(&stub, protocol)
            });

            for group in &outcome.groups {
                assert_eq!(
                    (group.read, group.reread),
                    (outcome.verdict.read, 0),
                    "{protocol:?}"
                );
            }
            assert_eq!(stub.deleted_groups(), ["t-group-0", "t-group-1"]);
        }
    }
}

#[test]
fn a_rejoining_member_causes_rebalances_but_no_lost_records() {
    for protocol in PROTOCOLS {
        let stub = Stub::with(Fault::None);

        let outcome = verified(&Plan {
            rejoin_every: Some(Duration::from_millis(200)),
            rate: Some(2_000),
            ..plan(&stub, protocol)
        });

        for group in &outcome.groups {
            assert!(group.rebalances > 0, "{protocol:?}");
            assert_eq!(
                group.read - group.reread,
                outcome.verdict.read,
                "{protocol:?}"
            );
        }
    }
}

#[test]
fn a_redelivery_is_counted_and_allowed() {
    let stub = Stub::with(Fault::ShareRedelivers);

    let outcome = verified(&plan(&stub, GroupProtocol::Share));

    assert!(
        outcome.groups.iter().all(|it| it.reread == 6),
        "{:?}",
        outcome.groups
    );
}

#[test]
fn a_share_group_that_misses_a_record_fails_although_the_log_has_it() {
    let stub = Stub::with(Fault::ShareMisses(30));

    let outcome = run(&plan(&stub, GroupProtocol::Share), &mut NoObserver).unwrap();

    assert_eq!(outcome.verdict.read, outcome.verdict.acknowledged);
    assert!(
        outcome.groups.iter().all(|it| it.verdict.lost == 6),
        "{:?}",
        outcome.groups
    );
    assert!(!outcome.holds());
}

#[test]
fn a_batch_that_is_stored_twice_fails_every_group() {
    for protocol in PROTOCOLS {
        let stub = Stub::with(Fault::RepeatBatch(10));

        let outcome = run(&plan(&stub, protocol), &mut NoObserver).unwrap();

        assert!(
            outcome.groups.iter().all(|it| !it.verdict.holds()),
            "{protocol:?}"
        );
    }
}

#[test]
fn a_share_group_gets_only_committed_records() {
    let stub = Stub::with(Fault::None);

    let outcome = verified(&Plan {
        transaction: Some(Duration::from_millis(1)),
        abort_every: Some(2),
        in_flight: 1,
        length: Length::Records(6_000),
        ..plan(&stub, GroupProtocol::Share)
    });

    assert!(outcome.groups[0].read < outcome.produced.records);
}

#[test]
fn a_broker_without_the_protocol_is_refused_before_a_topic_is_made() {
    for (protocol, kip) in PROTOCOLS.into_iter().zip(["KIP-848", "KIP-932"]) {
        let stub = Stub::with(Fault::OnlyClassicGroups);

        let message = run(&plan(&stub, protocol), &mut NoObserver)
            .unwrap_err()
            .to_string();

        assert!(
            message.contains("does not support") && message.contains(kip),
            "{message}"
        );
        assert_eq!(stub.creations(), 0);
        check_refused("join groups", |it| it.group_protocol = protocol);
    }
}

#[test]
fn a_group_catches_up_with_a_backlog_of_transactions() {
    for protocol in PROTOCOLS {
        let stub = Stub::with(Fault::None);

        let outcome = verified(&Plan {
            transaction: Some(Duration::from_millis(20)),
            rate: Some(2_000),
            backlog: ByteCount::kib(256),
            length: Length::Time(Duration::from_secs(20)),
            ..plan(&stub, protocol)
        });

        assert!(
            outcome
                .groups
                .iter()
                .all(|it| it.read == outcome.verdict.read),
            "{protocol:?}"
        );
    }
}
