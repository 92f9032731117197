//! Tests of the room: single rules here, whatever else may happen in `any_order`.

mod any_order;
mod groups;
mod subscriptions;
mod throttling;

use super::partition::{NotHeld, SavedRun};
use super::*;
use crate::base::Ticks;

const LOCK: Ticks = Ticks(100);

fn partition() -> SharePartition {
    let saved = Saved {
        start: 10,
        runs: Vec::new(),
    };
    SharePartition::new(&saved, &ShareConfig::default())
}

fn taker(member: &str, records_max: usize) -> Taker {
    Taker {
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

fn ack(first: i64, last: i64, verdict: Verdict) -> Ack {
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
fn whole_batches_are_lent_until_there_are_enough_records() {
    let mut own = partition();
    let log = [batch(10, 14), batch(15, 19), batch(20, 24)];

    let first = own.acquire(10, &log, &taker("a", 7));
    let second = own.acquire(10, &log, &taker("b", 7));

    assert_eq!(ranges(&first), [(10, 19, 1)]);
    assert_eq!(ranges(&second), [(20, 24, 1)]);
    assert_eq!(own.next(), Some(25));
}

#[test]
fn what_is_accepted_or_rejected_is_done_with_and_what_is_released_comes_again() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 13)], &taker("a", 9));

    let verdicts = [
        ack(10, 10, Verdict::Accept),
        ack(11, 11, Verdict::Release),
        ack(12, 13, Verdict::Reject),
    ];
    assert_eq!(own.acknowledge("a", &verdicts), Ok(()));

    assert_eq!((own.start(), own.next()), (11, Some(11)));
    let again = own.acquire(11, &[batch(10, 13)], &taker("b", 9));
    assert_eq!(ranges(&again), [(11, 11, 2)]);
    own.acknowledge("b", &[ack(11, 11, Verdict::Accept)])
        .expect("it has it");
    assert_eq!((own.start(), own.next()), (14, Some(14)));
}

#[test]
fn nobody_acknowledges_what_another_has_or_what_was_taken_back() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 13)], &taker("a", 9));
    let accepted = [ack(10, 13, Verdict::Accept)];

    assert_eq!(own.acknowledge("b", &accepted), Err(NotHeld));
    assert_eq!(
        own.acknowledge("a", &[ack(10, 14, Verdict::Accept)]),
        Err(NotHeld)
    );
    assert!(!own.expire(Ticks(99)));
    assert!(own.expire(LOCK));
    assert_eq!(own.acknowledge("a", &accepted), Err(NotHeld));
    assert_eq!(own.next(), Some(10));
}

#[test]
fn a_lock_that_is_renewed_lasts_longer_unless_the_group_forbids_it() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 12)], &taker("a", 9));
    let later = Ticks(LOCK.0 + 50);
    let renewal = [ack(11, 11, Verdict::Renew(later))];

    assert_eq!(own.acknowledge("b", &renewal), Err(NotHeld));
    assert_eq!(own.acknowledge("a", &renewal), Ok(()));
    assert!(own.expire(LOCK));
    assert_eq!(own.next_expiry(), Some(later));
    assert_eq!(own.next(), Some(10));
    own.configure(&ShareConfig {
        may_renew: false,
        ..ShareConfig::default()
    });
    assert_eq!(own.acknowledge("a", &renewal), Err(NotHeld));
    assert_eq!(
        own.acknowledge("a", &[ack(11, 11, Verdict::Accept)]),
        Ok(())
    );
}

#[test]
fn who_counts_strictly_gets_a_part_of_a_batch_and_others_the_rest() {
    let mut own = partition();
    let log = [batch(10, 14), batch(15, 19)];
    let strict = Taker {
        is_exact: true,
        ..taker("a", 7)
    };

    let first = own.acquire(10, &log, &strict);
    let second = own.acquire(15, &log[1..], &strict);

    assert_eq!(ranges(&first), [(10, 16, 1)]);
    assert_eq!(ranges(&second), [(17, 19, 1)]);
}

#[test]
fn a_record_that_was_delivered_too_often_is_given_up() {
    let mut own = partition();
    for count in 1..=5 {
        let lent = own.acquire(10, &[batch(10, 10)], &taker("a", 1));
        assert_eq!(ranges(&lent), [(10, 10, count)]);
        assert!(own.give_back("a"));
    }

    assert_eq!(own.next(), Some(11));
}

#[test]
fn what_is_given_up_is_done_with_once_dead_letters_tell_of_it() {
    let config = ShareConfig {
        deliveries_max: 2,
        has_dead_letters: true,
        ..ShareConfig::default()
    };
    let mut own = partition();
    own.configure(&config);
    own.acquire(10, &[batch(10, 13)], &taker("a", 9));
    let verdicts = [
        ack(10, 10, Verdict::Reject),
        ack(11, 11, Verdict::Pass),
        ack(12, 13, Verdict::Release),
    ];
    own.acknowledge("a", &verdicts).expect("it has them");
    own.acquire(12, &[batch(10, 13)], &taker("a", 9));
    assert!(own.give_back("a"));

    let dying = |first, last, deliveries, cause| Dying {
        first,
        last,
        deliveries,
        cause,
    };
    let rejected = dying(10, 10, 1, Cause::Rejected);
    let exhausted = dying(12, 13, 2, Cause::Exhausted);
    let mut next = SharePartition::new(&own.saved(), &config);
    assert_eq!((own.start(), own.dying()), (10, Some(rejected)));
    for own in [&mut own, &mut next] {
        assert_eq!(own.next(), Some(14));
        own.bury(10, 10);
        assert_eq!((own.start(), own.dying()), (12, Some(exhausted)));
        own.bury(12, 13);
        assert_eq!((own.start(), own.dying()), (14, None));
    }
}

#[test]
fn markers_and_offsets_without_records_are_passed_over() {
    let mut own = partition();
    let marker = LogBatch {
        is_shown: false,
        ..batch(13, 13)
    };

    let lent = own.acquire(10, &[batch(12, 12), marker, batch(16, 16)], &taker("a", 9));

    assert_eq!(ranges(&lent), [(12, 12, 1), (16, 16, 1)]);
    own.acknowledge("a", &[ack(12, 12, Verdict::Accept)])
        .expect("it has it");
    assert_eq!(own.start(), 16);
}

#[test]
fn too_many_records_in_flight_hold_back_new_ones_only() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 2_100)], &taker("a", 1));
    assert_eq!(own.next(), None);

    own.acknowledge("a", &[ack(50, 60, Verdict::Release)])
        .expect("it has them");

    assert_eq!(own.next(), Some(50));
}

#[test]
fn a_log_that_was_shortened_takes_its_records_along() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 19)], &taker("a", 9));

    assert!(own.trim(15));

    assert_eq!(own.start(), 15);
    assert_eq!(
        own.acknowledge("a", &[ack(10, 19, Verdict::Accept)]),
        Ok(())
    );
    assert_eq!((own.start(), own.next()), (20, Some(20)));
    assert!(own.trim(30));
    assert_eq!((own.start(), own.next()), (30, Some(30)));
}

#[test]
fn the_next_leader_goes_on_and_gives_out_again_what_was_lent() {
    let mut own = partition();
    own.acquire(10, &[batch(10, 19)], &taker("a", 9));
    let verdicts = [ack(12, 13, Verdict::Accept), ack(15, 15, Verdict::Reject)];
    own.acknowledge("a", &verdicts).expect("it has them");

    let saved = own.saved();
    let mut next = SharePartition::new(&saved, &ShareConfig::default());

    assert_eq!(saved.runs[1], SavedRun(12, 13, 2, 0));
    assert_eq!(next.saved(), saved);
    let lent = next.acquire(10, &[batch(10, 19), batch(20, 20)], &taker("b", 99));
    let expected = [(10, 11, 2), (14, 14, 2), (16, 19, 2), (20, 20, 1)];
    assert_eq!(ranges(&lent), expected);
}
