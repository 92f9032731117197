//! Unit tests of `SharePartition`. `any_order` has the randomized tests.

mod any_order;
mod groups;
mod lost_responses;
mod subscriptions;
mod throttling;

use super::partition::{NotHeld, SavedRun};
use super::*;
use thalweg_base::Ticks;

const LOCK: Ticks = Ticks(100);

fn partition() -> SharePartition {
    let saved = Saved {
        start: 10,
        runs: Vec::new(),
    };
    SharePartition::new(&saved, &ShareConfig::default())
}

fn acquirer(member: &str, records_max: usize) -> Acquirer {
    Acquirer {
        member: member.into(),
        until: LOCK,
        records_max,
        is_exact: false,
        batch_size: records_max,
    }
}

fn batch(first: i64, last: i64) -> LogBatch {
    LogBatch {
        first,
        last,
        is_shown: true,
    }
}

fn ack(first: i64, last: i64, verdict: AckType) -> Ack {
    Ack {
        first,
        last,
        verdict,
    }
}

fn ranges(acquired: &[Acquired]) -> Vec<(i64, i64, i16)> {
    let range = |one: &Acquired| (one.first, one.last, one.deliveries);
    acquired.iter().map(range).collect()
}

#[test]
fn whole_batches_are_acquired_until_the_record_limit_is_reached() {
    let mut share = partition();
    let log = [batch(10, 14), batch(15, 19), batch(20, 24)];

    let first = share.acquire(10, &log, &acquirer("a", 7));
    let second = share.acquire(10, &log, &acquirer("b", 7));

    assert_eq!(ranges(&first), [(10, 19, 1)]);
    assert_eq!(ranges(&second), [(20, 24, 1)]);
    assert_eq!(share.next(), Some(25));
}

#[test]
fn released_records_are_redelivered_but_accepted_and_rejected_ones_are_not() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 13)], &acquirer("a", 9));

    let acks = [
        ack(10, 10, AckType::Accept),
        ack(11, 11, AckType::Release),
        ack(12, 13, AckType::Reject),
    ];
    assert_eq!(share.acknowledge("a", &acks), Ok(()));

    assert_eq!((share.start(), share.next()), (11, Some(11)));
    let again = share.acquire(11, &[batch(10, 13)], &acquirer("b", 9));
    assert_eq!(ranges(&again), [(11, 11, 2)]);
    share
        .acknowledge("b", &[ack(11, 11, AckType::Accept)])
        .expect("acquired");
    assert_eq!((share.start(), share.next()), (14, Some(14)));
}

#[test]
fn acknowledging_requires_an_unexpired_acquisition_lock() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 13)], &acquirer("a", 9));
    let accepted = [ack(10, 13, AckType::Accept)];

    assert_eq!(share.acknowledge("b", &accepted), Err(NotHeld));
    assert_eq!(
        share.acknowledge("a", &[ack(10, 14, AckType::Accept)]),
        Err(NotHeld)
    );
    assert!(!share.expire(Ticks(99)));
    assert!(share.expire(LOCK));
    assert_eq!(share.acknowledge("a", &accepted), Err(NotHeld));
    assert_eq!(share.next(), Some(10));
}

#[test]
fn a_lock_that_is_renewed_lasts_longer_unless_the_group_forbids_it() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 12)], &acquirer("a", 9));
    let later = Ticks(LOCK.0 + 50);
    let renewal = [ack(11, 11, AckType::Renew(later))];

    assert_eq!(share.acknowledge("b", &renewal), Err(NotHeld));
    assert_eq!(share.acknowledge("a", &renewal), Ok(()));
    assert!(share.expire(LOCK));
    assert_eq!(share.next_expiry(), Some(later));
    assert_eq!(share.next(), Some(10));
    share.configure(&ShareConfig {
        may_renew: false,
        ..ShareConfig::default()
    });
    assert_eq!(share.acknowledge("a", &renewal), Err(NotHeld));
    assert_eq!(
        share.acknowledge("a", &[ack(11, 11, AckType::Accept)]),
        Ok(())
    );
}

#[test]
fn a_strict_record_limit_acquires_part_of_a_batch() {
    let mut share = partition();
    let log = [batch(10, 14), batch(15, 19)];
    let strict = Acquirer {
        is_exact: true,
        ..acquirer("a", 7)
    };

    let first = share.acquire(10, &log, &strict);
    let second = share.acquire(15, &log[1..], &strict);

    assert_eq!(ranges(&first), [(10, 16, 1)]);
    assert_eq!(ranges(&second), [(17, 19, 1)]);
}

#[test]
fn a_record_is_archived_at_the_delivery_count_limit() {
    let mut share = partition();
    for count in 1..=5 {
        let acquired = share.acquire(10, &[batch(10, 10)], &acquirer("a", 1));
        assert_eq!(ranges(&acquired), [(10, 10, count)]);
        assert!(share.release_member("a"));
    }

    assert_eq!(share.next(), Some(11));
}

#[test]
fn records_are_archived_only_after_their_dead_letters_are_written() {
    let config = ShareConfig {
        deliveries_max: 2,
        has_dead_letters: true,
        ..ShareConfig::default()
    };
    let mut share = partition();
    share.configure(&config);
    share.acquire(10, &[batch(10, 13)], &acquirer("a", 9));
    let acks = [
        ack(10, 10, AckType::Reject),
        ack(11, 11, AckType::Gap),
        ack(12, 13, AckType::Release),
    ];
    share.acknowledge("a", &acks).expect("acquired");
    share.acquire(12, &[batch(10, 13)], &acquirer("a", 9));
    assert!(share.release_member("a"));

    let archiving = |first, last, deliveries, cause| ArchivingRange {
        first,
        last,
        deliveries,
        cause,
    };
    let rejected = archiving(10, 10, 1, Cause::Rejected);
    let exhausted = archiving(12, 13, 2, Cause::Exhausted);
    let mut next = SharePartition::new(&share.saved(), &config);
    assert_eq!(
        (share.start(), share.next_archiving()),
        (10, Some(rejected))
    );
    for share in [&mut share, &mut next] {
        assert_eq!(share.next(), Some(14));
        share.finish_archiving(10, 10);
        assert_eq!(
            (share.start(), share.next_archiving()),
            (12, Some(exhausted))
        );
        share.finish_archiving(12, 13);
        assert_eq!((share.start(), share.next_archiving()), (14, None));
    }
}

#[test]
fn transaction_markers_and_gaps_are_skipped() {
    let mut share = partition();
    let marker = LogBatch {
        is_shown: false,
        ..batch(13, 13)
    };

    let acquired = share.acquire(
        10,
        &[batch(12, 12), marker, batch(16, 16)],
        &acquirer("a", 9),
    );

    assert_eq!(ranges(&acquired), [(12, 12, 1), (16, 16, 1)]);
    share
        .acknowledge("a", &[ack(12, 12, AckType::Accept)])
        .expect("acquired");
    assert_eq!(share.start(), 16);
}

#[test]
fn the_in_flight_limit_blocks_new_records_but_not_redeliveries() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 2_100)], &acquirer("a", 1));
    assert_eq!(share.next(), None);

    share
        .acknowledge("a", &[ack(50, 60, AckType::Release)])
        .expect("acquired");

    assert_eq!(share.next(), Some(50));
}

#[test]
fn the_start_offset_follows_the_log_start_offset() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 19)], &acquirer("a", 9));

    assert!(share.trim(15));

    assert_eq!(share.start(), 15);
    assert_eq!(
        share.acknowledge("a", &[ack(10, 19, AckType::Accept)]),
        Ok(())
    );
    assert_eq!((share.start(), share.next()), (20, Some(20)));
    assert!(share.trim(30));
    assert_eq!((share.start(), share.next()), (30, Some(30)));
}

#[test]
fn a_new_leader_redelivers_records_that_were_acquired() {
    let mut share = partition();
    share.acquire(10, &[batch(10, 19)], &acquirer("a", 9));
    let acks = [ack(12, 13, AckType::Accept), ack(15, 15, AckType::Reject)];
    share.acknowledge("a", &acks).expect("acquired");

    let saved = share.saved();
    let mut next = SharePartition::new(&saved, &ShareConfig::default());

    assert_eq!(saved.runs[1], SavedRun(12, 13, 2, 0));
    assert_eq!(next.saved(), saved);
    let acquired = next.acquire(10, &[batch(10, 19), batch(20, 20)], &acquirer("b", 99));
    let expected = [(10, 11, 2), (14, 14, 2), (16, 19, 2), (20, 20, 1)];
    assert_eq!(ranges(&acquired), expected);
}
