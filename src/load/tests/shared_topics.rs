//! Tests of topics that exist already, that others write to, or that parts divide.

use std::sync::Barrier;
use std::thread;

use super::stub::{Fault, Stub};
use super::{NoObserver, check_refused, run, small_plan, verified};
use crate::{GroupProtocol, Keys, Observer, Outcome, Part, Plan, Workload};
use thalweg_wire::batch::{BatchBuilder, Codec};

fn plan(stub: &Stub) -> Plan {
    Plan {
        workload: Workload::Both,
        keep_topic: true,
        ..small_plan(stub)
    }
}

/// Lets no generator read back before all have begun to produce.
struct Together<'a>(&'a Barrier);

impl Observer for Together<'_> {
    fn measuring_begins(&mut self) {
        self.0.wait();
    }

    fn measuring_ends(&mut self) {
        self.0.wait();
    }
}

fn run_together(plans: &[Plan]) -> Vec<Outcome> {
    let barrier = &Barrier::new(plans.len());
    thread::scope(|scope| {
        let start = |plan| scope.spawn(move || run(plan, &mut Together(barrier)).unwrap());
        let runs = Vec::from_iter(plans.iter().map(start));
        runs.into_iter().map(|it| it.join().unwrap()).collect()
    })
}

#[test]
fn two_generators_with_one_seed_each_check_their_records_and_skip_the_others() {
    for (joins, compression, rate) in [
        (false, Codec::None, None),
        (false, Codec::Lz4, None),
        (true, Codec::None, Some(20_000)),
    ] {
        let stub = Stub::with(Fault::None);
        let plan = Plan {
            joins,
            compression,
            rate,
            ..plan(&stub)
        };

        let outcomes = run_together(&[plan.clone(), plan]);

        for outcome in &outcomes {
            assert!(
                outcome.holds(),
                "{:?} {:?}",
                outcome.verdict,
                outcome.failure
            );
            assert_eq!(outcome.verdict.read, outcome.produced.records);
        }
        assert!(outcomes.iter().any(|it| it.foreign_records >= 3_000));
        assert_eq!(stub.deleted_groups().len(), 2 * usize::from(joins));
    }
}

#[test]
fn a_fault_beside_another_generator_fails_the_one_whose_records_it_hit() {
    for fault in [
        Fault::ForgetBatch(90),
        Fault::RepeatBatch(90),
        Fault::FlipBitAndSum(90),
    ] {
        let stub = Stub::with(fault);

        let outcomes = run_together(&[plan(&stub), plan(&stub)]);

        let wrong =
            |it: &&Outcome| it.verdict.lost + it.verdict.duplicated + it.verdict.corrupt > 0;
        assert_eq!(outcomes.iter().filter(wrong).count(), 1, "{fault:?}");
    }
}

/// Appends another producer's records when the measurement begins.
struct OtherProducer<'a>(&'a Stub);

impl Observer for OtherProducer<'_> {
    fn measuring_begins(&mut self) {
        for codec in [Codec::None, Codec::Gzip] {
            self.0.append_to_all(
                &BatchBuilder::new()
                    .codec(codec)
                    .value(0, b"short")
                    .value(0, &[0; 99])
                    .build(),
            );
        }
    }
}

#[test]
fn the_records_of_any_other_producer_are_counted_and_skipped() {
    for workload in [Workload::Both, Workload::EndToEnd] {
        let stub = Stub::with(Fault::None);

        let outcome = run(
            &Plan {
                workload,
                ..plan(&stub)
            },
            &mut OtherProducer(&stub),
        )
        .unwrap();

        assert!(
            outcome.holds(),
            "{:?} {:?}",
            outcome.verdict,
            outcome.failure
        );
        assert_eq!(outcome.foreign_records, 6 * 4);
    }
}

#[test]
fn parts_write_and_read_only_their_partitions() {
    for (workload, joins, group_protocol, topics) in [
        (Workload::Both, false, GroupProtocol::Classic, 2),
        (Workload::Both, true, GroupProtocol::Classic, 2),
        (Workload::Both, true, GroupProtocol::Consumer, 1),
        (Workload::Consume, false, GroupProtocol::Classic, 1),
        (Workload::EndToEnd, false, GroupProtocol::Classic, 1),
    ] {
        let stub = Stub::with(Fault::None);
        let part = |index| Plan {
            part: Some(Part { index, count: 4 }),
            workload,
            joins,
            group_protocol,
            topics,
            ..plan(&stub)
        };

        let outcomes = run_together(&[1, 2, 3, 4].map(part));

        for (part, outcome) in outcomes.iter().enumerate() {
            assert!(
                outcome.holds(),
                "{:?} {:?}",
                outcome.verdict,
                outcome.failure
            );
            let written = outcome.partition_records.iter().map(|it| *it > 0);
            assert!(written.eq((0..6 * topics as usize).map(|it| it % 4 == part)));
            assert_eq!(
                outcome.partition_records.iter().sum::<u64>(),
                outcome.verdict.read
            );
            assert!(workload != Workload::Consume || outcome.offsets_measured.is_none());
            assert_eq!((outcome.foreign_records, outcome.nodes), (0, 1));
        }
    }
}

#[test]
fn the_end_offsets_of_all_partitions_show_that_one_part_ran_after_another() {
    let stub = Stub::with(Fault::None);
    let part = |index| Plan {
        part: Some(Part { index, count: 2 }),
        ..plan(&stub)
    };

    let [first, second] = [1, 2].map(|it| verified(&part(it)));

    let (before, after) = (
        first.offsets_measured.unwrap(),
        second.offsets_measured.unwrap(),
    );
    assert_eq!(before.end, first.verdict.read);
    assert_eq!(after.end, first.verdict.read + second.verdict.read);
    assert!(before.end <= after.start);
}

#[test]
fn the_shares_of_all_parts_are_those_of_one_generator() {
    let stub = Stub::with(Fault::None);
    let whole = Plan {
        keys: Keys::Zipf(50, 1.5),
        rate: Some(100_000),
        ..plan(&stub)
    };
    let records = verified(&whole).partition_records;

    for index in 1..=4 {
        let part = Plan {
            part: Some(Part { index, count: 4 }),
            ..whole.clone()
        };

        let sent: u64 = records.iter().skip(index as usize - 1).step_by(4).sum();
        assert!((part.part_share() - sent as f64 / 3e3).abs() < 0.04);
        let even = Plan {
            keys: Keys::None,
            ..part
        };
        assert_eq!(
            even.part_share(),
            if index <= 2 { 2.0 / 6.0 } else { 1.0 / 6.0 }
        );
    }
    assert_eq!(whole.part_share(), 1.0);
}

#[test]
fn a_part_without_partitions_or_keys_is_refused() {
    let part = |index, count| Some(Part { index, count });
    check_refused("more parts than", |it| it.part = part(1, 7));
    check_refused("from 1 to N", |it| it.part = part(0, 0));
    check_refused("from 1 to N", |it| it.part = part(3, 2));
    let has_key = |index| {
        Plan {
            part: part(index, 2),
            keys: Keys::Uniform(1),
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        }
        .check()
        .is_ok()
    };
    assert_ne!(has_key(1), has_key(2));
}

#[test]
fn an_existing_topic_with_other_replicas_or_configs_is_refused() {
    let stub = Stub::of_brokers(2, Fault::None);
    let flushing = |messages: &str| vec![("flush.messages".to_owned(), messages.to_owned())];
    let first = Plan {
        replicas: 2,
        default_configs: flushing("1"),
        ..plan(&stub)
    };
    verified(&first);
    let refusal = |plan| run(&plan, &mut NoObserver).unwrap_err().to_string();

    let configs = refusal(Plan {
        configs: flushing("9"),
        ..first.clone()
    });
    let replicas = refusal(Plan {
        replicas: 1,
        replicas_are_given: true,
        ..first.clone()
    });

    assert!(
        configs.contains("flush.messages=1 instead of 9 (--durability"),
        "{configs}"
    );
    assert!(replicas.contains("with more replicas"), "{replicas}");
    verified(&Plan {
        replicas: 1,
        configs: Vec::new(),
        default_configs: flushing("9"),
        ..first
    });
}
