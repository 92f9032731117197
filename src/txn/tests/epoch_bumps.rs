//! Tests of the epoch bump on every EndTxn (KIP-890).

use super::*;

#[test]
fn end_txn_bumps_the_epoch_and_fences_the_previous_one() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    world.add(first, &[0]);

    let second = world.end_and_bump(first, true).expect("it commits");

    assert_eq!(second, bumped(first, 1));
    assert_eq!(
        world.sent_markers(),
        [(0, 1, true)],
        "late batches are older"
    );
    let next = world.send(add_request(second, &[5]));
    assert_eq!(world.response(next), None, "the markers are missing");
    world.confirm_markers();
    assert_eq!(world.response(next), Some(&DONE));
    assert_eq!(world.add(first, &[0]), refused(TxnError::Fenced));
    assert_eq!(world.end_and_bump(second, false), Ok(bumped(first, 2)));
}

#[test]
fn a_retried_end_txn_returns_the_bumped_epoch_even_after_a_crash() {
    for crashes in [false, true] {
        for commits in [false, true] {
            let mut world = World::start();
            let first = world.init(None).expect("it is new");
            world.add(first, &[0]);
            world.end_and_bump(first, commits).expect("it ends");
            if crashes {
                world.boot();
            }

            let again = world.send(end_v2_request(first, commits));
            assert_eq!(world.response(again), None, "still completing");
            world.confirm_markers();

            let second = bumped(first, 1);
            assert_eq!(world.response(again), Some(&TxnResponse::Ended(Ok(second))));
            assert_eq!(world.end_and_bump(first, commits), Ok(second));
            let otherwise = world.end_and_bump(first, !commits);
            assert_eq!(otherwise, Err(TxnError::InvalidState));
            assert_eq!(world.init(Some(first)), Ok(second), "it goes on");
        }
    }
}

#[test]
fn an_empty_abort_right_after_a_commit_waits_for_its_markers() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    world.add(first, &[0]);
    let second = world.end_and_bump(first, true).expect("it commits");

    let abort = world.send(end_v2_request(second, false));

    assert_eq!(world.response(abort), None, "the markers are missing");
    world.confirm_markers();
    assert_eq!(
        world.response(abort),
        Some(&TxnResponse::Ended(Ok(bumped(first, 2))))
    );
}

#[test]
fn an_empty_abort_bumps_the_epoch_and_an_empty_commit_is_rejected() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");

    assert_eq!(world.end_and_bump(first, true), Err(TxnError::InvalidState));
    let second = world.end_and_bump(first, false).expect("it aborts");
    assert_eq!((second, world.sent_markers()), (bumped(first, 1), vec![]));
    let third = world.end_and_bump(second, false).expect("and again");

    assert_eq!(
        (third, world.state()),
        (bumped(first, 2), State::CompleteAbort)
    );
    assert_eq!(world.end_and_bump(third, true), Err(TxnError::InvalidState));
    assert_eq!(world.end_and_bump(first, false), Err(TxnError::Fenced));
}

#[test]
fn end_txn_returns_a_new_producer_id_when_the_epoch_is_exhausted() {
    let mut world = World::start();
    let mut last = world.init(None).expect("it is new");
    while !last.is_epoch_exhausted() {
        last = world.end_and_bump(last, false).expect("the next");
    }
    world.add(last, &[0]);

    let next = world.end_and_bump(last, true).expect("with another id");

    let fresh = Producer {
        id: NEW_ID,
        epoch: 0,
    };
    assert_eq!(next, fresh);
    assert_eq!(world.sent_markers(), [(0, i16::MAX, true)]);
    let waits = world.send(add_request(next, &[1]));
    assert_eq!(world.response(waits), None);
    world.boot();
    world.confirm_markers();
    assert_eq!(world.add(next, &[1]), DONE);
    assert_eq!(
        world.end_and_bump(last, true),
        Err(TxnError::Fenced),
        "it went on"
    );
    assert_eq!(world.end_and_bump(next, true), Ok(bumped(fresh, 1)));
}

#[test]
fn an_abort_with_a_new_producer_id_waits_for_the_markers_of_the_former_one() {
    let mut world = World::start();
    let mut last = world.init(None).expect("it is new");
    while !last.is_epoch_exhausted() {
        last = world.end_and_bump(last, false).expect("the next");
    }
    world.add(last, &[0]);
    let next = world.end_and_bump(last, true).expect("with another id");

    let abort = world.send(end_v2_request(next, false));

    assert_eq!(world.response(abort), None, "the markers are missing");
    world.confirm_markers();
    let aborted = TxnResponse::Ended(Ok(bumped(next, 1)));
    assert_eq!(world.response(abort), Some(&aborted));
}

#[test]
fn a_retried_end_txn_returns_the_same_new_producer_id() {
    let mut world = World::start();
    let mut last = world.init(None).expect("it is new");
    while !last.is_epoch_exhausted() {
        last = world.end_and_bump(last, false).expect("the next");
    }
    world.add(last, &[0]);
    let next = world.end_and_bump(last, true).expect("with another id");
    world.confirm_markers();

    assert_eq!(world.end_and_bump(last, true), Ok(next));
    world.boot();
    assert_eq!(world.end_and_bump(last, true), Ok(next));
    assert_eq!(world.init(Some(last)), Ok(next));
}

#[test]
fn clients_of_both_transaction_protocols_can_use_one_id_in_turn() {
    let mut world = World::start();
    let old = world.init(None).expect("it is new");
    world.add(old, &[0]);
    assert_eq!(world.end(old, true), Ok(old));
    world.confirm_markers();

    let new = world.init(None).expect("a newer client");
    world.add(new, &[0]);
    let next = world.end_and_bump(new, true).expect("it commits");
    world.confirm_markers();
    assert_eq!(next, bumped(new, 1));

    let old = world.init(None).expect("an older one again");
    world.add(old, &[0]);
    assert_eq!(world.end(old, false), Ok(old));
    assert_eq!(world.sent_markers(), [(0, next.epoch + 1, false)]);
}

/// EndTxn in one of the two transaction protocols.
type Protocol = fn(&mut World, Producer, bool) -> Result<Producer, TxnError>;

const OLD: Protocol = World::end;
const NEW: Protocol = World::end_and_bump;

fn with_open_transaction() -> (World, Producer) {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    assert_eq!(world.add(producer, &[0]), DONE);
    (world, producer)
}

/// A stream processor recovers with a saved producer id and epoch, and may repeat the commit.
#[test]
fn a_commit_can_be_repeated_in_either_protocol_and_cannot_be_aborted() {
    for (name, end) in [("old", OLD), ("new", NEW)] {
        let (mut world, producer) = with_open_transaction();

        let errors = [true, true, false].map(|commits| {
            let result = end(&mut world, producer, commits);
            world.confirm_markers();
            result.err()
        });

        assert_eq!(errors, [None, None, Some(TxnError::InvalidState)], "{name}");
        assert_eq!(world.state(), State::CompleteCommit, "{name}");
    }
}

#[test]
fn a_commit_of_a_completed_transaction_is_refused_in_the_other_protocol() {
    let (fenced, invalid) = (TxnError::Fenced, TxnError::InvalidState);
    for (name, first, commits, second, expected) in [
        ("committed new, commit old", NEW, true, OLD, fenced),
        ("committed old, commit new", OLD, true, NEW, invalid),
        ("aborted new, commit old", NEW, false, OLD, fenced),
        ("aborted old, commit new", OLD, false, NEW, invalid),
    ] {
        let (mut world, producer) = with_open_transaction();
        first(&mut world, producer, commits).expect("it ends");
        world.confirm_markers();

        let result = second(&mut world, producer, true);

        assert_eq!(result, Err(expected), "{name}");
    }
}

#[test]
fn a_commit_is_refused_in_either_protocol_after_another_producer_took_the_id() {
    for (name, end) in [("old", OLD), ("new", NEW)] {
        let (mut world, producer) = with_open_transaction();
        let init = world.send(init_request(None, 200));
        world.flush();
        world.confirm_markers();
        assert!(matches!(
            world.response(init),
            Some(TxnResponse::Begun(Ok(_)))
        ));

        let result = end(&mut world, producer, true);

        let is_refused = matches!(result, Err(TxnError::InvalidState | TxnError::Fenced));
        assert!(is_refused, "{name}: {result:?}");
    }
}
