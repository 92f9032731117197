//! Tests of records whose values are given lines.

use super::stub::{Fault, Stub};
use super::{NoObserver, check_refused, run, small_plan, verified};
use crate::stamp::STAMP_BYTES;
use crate::{Keys, Payloads, Plan, Workload};
use thalweg_wire::batch::{BatchHeader, Codec, records};

/// Returns lines of 1 to 99 bytes, and one that is longer than a batch.
fn lines() -> Vec<Vec<u8>> {
    Vec::from_iter((1..100).chain([5_000]).map(|it| vec![it as u8; it]))
}

fn plan(stub: &Stub) -> Plan {
    Plan {
        payloads: Some(Payloads::new(lines())),
        ..small_plan(stub)
    }
}

#[test]
fn values_are_the_lines_in_turn_and_only_a_long_one_exceeds_the_batch_size() {
    for rate in [None, Some(50_000)] {
        let stub = Stub::with(Fault::None);

        verified(&Plan {
            rate,
            keep_topic: true,
            keys: Keys::Uniform(99),
            ..plan(&stub)
        });

        let log = stub.log(0);
        let stored = log
            .iter()
            .flat_map(|it| records(it, 1 << 20).unwrap().flatten());
        let found = Vec::from_iter(stored.map(|it| it.value.unwrap()[STAMP_BYTES..].to_vec()));
        assert!(found.len() > 200);
        assert!(lines().iter().cycle().take(found.len()).eq(&found));
        assert!(
            log.iter()
                .all(|it| it.len() <= 2_000 || BatchHeader::parse(it).unwrap().count == 1)
        );
    }
}

#[test]
fn payloads_are_verified_with_every_codec_in_both_loops() {
    for compression in Codec::ALL {
        for rate in [None, Some(50_000)] {
            let stub = Stub::with(Fault::None);

            let outcome = verified(&Plan {
                workload: Workload::Both,
                compression,
                rate,
                ..plan(&stub)
            });

            let ratio = outcome.uncompressed_batch_bytes.0 as f64 / outcome.batch_bytes.0 as f64;
            assert!(
                if compression == Codec::None {
                    ratio == 1.0
                } else {
                    ratio > 1.2
                },
                "{ratio}"
            );
        }
    }
}

#[test]
fn payloads_are_verified_end_to_end_and_when_they_are_only_consumed() {
    for workload in [Workload::EndToEnd, Workload::Consume] {
        verified(&Plan {
            workload,
            ..plan(&Stub::with(Fault::None))
        });
    }
}

#[test]
fn a_changed_line_fails_the_ledger() {
    let stub = Stub::with(Fault::FlipBitAndSum(9));

    let outcome = run(&plan(&stub), &mut NoObserver).unwrap();

    assert_eq!(outcome.verdict.corrupt, 1);
}

#[test]
fn payloads_and_skews_that_cannot_be_sent_are_refused() {
    check_refused("no line", |it| it.payloads = Some(Payloads::new([""; 0])));
    check_refused("8 MiB", |it| {
        it.payloads = Some(Payloads::new(vec![vec![0; 8 << 20]]))
    });
    check_refused("skew", |it| it.keys = Keys::Zipf(9, f64::NAN));
}
