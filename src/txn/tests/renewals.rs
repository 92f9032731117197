//! Clients that go on with the next epoch after each end (KIP-890).

use super::*;

#[test]
fn a_renewed_producer_goes_on_with_the_next_epoch_and_the_last_one_is_shut_out() {
    let mut world = World::start();
    let first = world.begin(None).expect("it is new");
    world.add(first, &[0]);

    let second = world.renew(first, true).expect("it commits");

    assert_eq!(second, later(first, 1));
    assert_eq!(world.told(), [(0, 1, true)], "late batches are older");
    let next = world.send(add_of(second, &[5]));
    assert_eq!(world.answer(next), None, "the markers are missing");
    world.mark();
    assert_eq!(world.answer(next), Some(&DONE));
    assert_eq!(world.add(first, &[0]), refused(TxnError::Fenced));
    assert_eq!(world.renew(second, false), Ok(later(first, 2)));
}

#[test]
fn who_did_not_hear_that_it_was_renewed_is_told_again_also_after_a_crash() {
    for crashes in [false, true] {
        for commits in [false, true] {
            let mut world = World::start();
            let first = world.begin(None).expect("it is new");
            world.add(first, &[0]);
            world.renew(first, commits).expect("it ends");
            if crashes {
                world.boot();
            }

            let again = world.send(renewal_of(first, commits));
            assert_eq!(world.answer(again), None, "it still ends");
            world.mark();

            let second = later(first, 1);
            assert_eq!(world.answer(again), Some(&Answer::Ended(Ok(second))));
            assert_eq!(world.renew(first, commits), Ok(second));
            let otherwise = world.renew(first, !commits);
            assert_eq!(otherwise, Err(TxnError::InvalidState));
            assert_eq!(world.begin(Some(first)), Ok(second), "it goes on");
        }
    }
}

#[test]
fn an_empty_abort_right_after_a_commit_waits_for_its_markers() {
    let mut world = World::start();
    let first = world.begin(None).expect("it is new");
    world.add(first, &[0]);
    let second = world.renew(first, true).expect("it commits");

    let abort = world.send(renewal_of(second, false));

    assert_eq!(world.answer(abort), None, "the markers are missing");
    world.mark();
    assert_eq!(
        world.answer(abort),
        Some(&Answer::Ended(Ok(later(first, 2))))
    );
}

#[test]
fn an_abort_renews_a_producer_that_has_added_nothing_and_a_commit_is_refused() {
    let mut world = World::start();
    let first = world.begin(None).expect("it is new");

    assert_eq!(world.renew(first, true), Err(TxnError::InvalidState));
    let second = world.renew(first, false).expect("it aborts");
    assert_eq!((second, world.told()), (later(first, 1), vec![]));
    let third = world.renew(second, false).expect("and again");

    assert_eq!(
        (third, world.state()),
        (later(first, 2), State::CompleteAbort)
    );
    assert_eq!(world.renew(third, true), Err(TxnError::InvalidState));
    assert_eq!(world.renew(first, false), Err(TxnError::Fenced));
}

#[test]
fn a_renewed_producer_gets_another_id_when_its_epochs_are_used_up() {
    let mut world = World::start();
    let mut last = world.begin(None).expect("it is new");
    while !last.needs_fresh() {
        last = world.renew(last, false).expect("the next");
    }
    world.add(last, &[0]);

    let next = world.renew(last, true).expect("with another id");

    let fresh = Producer {
        id: FRESH,
        epoch: 0,
    };
    assert_eq!(next, fresh);
    assert_eq!(world.told(), [(0, i16::MAX, true)]);
    let waits = world.send(add_of(next, &[1]));
    assert_eq!(world.answer(waits), None);
    world.boot();
    world.mark();
    assert_eq!(world.add(next, &[1]), DONE);
    assert_eq!(world.renew(last, true), Err(TxnError::Fenced), "it went on");
    assert_eq!(world.renew(next, true), Ok(later(fresh, 1)));
}

#[test]
fn who_did_not_hear_of_its_new_id_is_told_again() {
    let mut world = World::start();
    let mut last = world.begin(None).expect("it is new");
    while !last.needs_fresh() {
        last = world.renew(last, false).expect("the next");
    }
    world.add(last, &[0]);
    let next = world.renew(last, true).expect("with another id");
    world.mark();

    assert_eq!(world.renew(last, true), Ok(next));
    world.boot();
    assert_eq!(world.renew(last, true), Ok(next));
    assert_eq!(world.begin(Some(last)), Ok(next));
}

#[test]
fn both_generations_of_clients_may_follow_one_another() {
    let mut world = World::start();
    let old = world.begin(None).expect("it is new");
    world.add(old, &[0]);
    assert_eq!(world.end(old, true), Ok(old));
    world.mark();

    let new = world.begin(None).expect("a newer client");
    world.add(new, &[0]);
    let next = world.renew(new, true).expect("it commits");
    world.mark();
    assert_eq!(next, later(new, 1));

    let old = world.begin(None).expect("an older one again");
    world.add(old, &[0]);
    assert_eq!(world.end(old, false), Ok(old));
    assert_eq!(world.told(), [(0, next.epoch + 1, false)]);
}

/// EndTxn in one of the two transaction protocols.
type Protocol = fn(&mut World, Producer, bool) -> Result<Producer, TxnError>;

const OLD: Protocol = World::end;
const NEW: Protocol = World::renew;

fn with_open_transaction() -> (World, Producer) {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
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
            world.mark();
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
        world.mark();

        let result = second(&mut world, producer, true);

        assert_eq!(result, Err(expected), "{name}");
    }
}

#[test]
fn a_commit_is_refused_in_either_protocol_after_another_producer_took_the_id() {
    for (name, end) in [("old", OLD), ("new", NEW)] {
        let (mut world, producer) = with_open_transaction();
        let init = world.send(begin_of(None, 200));
        world.flush();
        world.mark();
        assert!(matches!(world.answer(init), Some(Answer::Begun(Ok(_)))));

        let result = end(&mut world, producer, true);

        let is_refused = matches!(result, Err(TxnError::InvalidState | TxnError::Fenced));
        assert!(is_refused, "{name}: {result:?}");
    }
}
