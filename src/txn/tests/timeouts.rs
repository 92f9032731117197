//! A producer continues after the coordinator has aborted its transaction, unless it was replaced.

use super::*;

type Recovery = fn(&mut World, Producer) -> Result<Producer, TxnError>;

/// The two requests with which a producer gets its next epoch.
const RECOVERIES: [Recovery; 2] = [
    |world, producer| world.end_and_bump(producer, false),
    |world, producer| world.init(Some(producer)),
];

/// Lets a transaction time out. Its markers are not confirmed yet.
fn expire_transaction(world: &mut World, producer: Producer) {
    assert_eq!(world.add(producer, &[0]), DONE);
    world.advance(Span::seconds(11));
    world.flush();
    assert_eq!(world.state(), State::PrepareAbort);
}

#[test]
fn a_producer_continues_after_a_timeout_whenever_the_coordinator_changes() {
    for recover in RECOVERIES {
        for changes_at in 0..4 {
            let mut world = World::start();
            let first = world.init(None).expect("it is new");
            let change = |world: &mut World, step| (step == changes_at).then(|| world.boot());
            expire_transaction(&mut world, first);
            change(&mut world, 1);
            world.confirm_markers();
            change(&mut world, 2);

            let second = recover(&mut world, first).expect("it continues");
            change(&mut world, 3);

            assert_eq!(second, bumped(first, 1));
            assert_eq!(recover(&mut world, first), Ok(second), "a retry");
            assert_eq!(world.add(second, &[1]), DONE);
            assert_eq!(world.end(second, true), Ok(second));
        }
    }
}

#[test]
fn the_epoch_that_timed_out_can_neither_write_nor_commit() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    expire_transaction(&mut world, producer);

    let early = world.send(end_v2_request(producer, true));
    world.confirm_markers();

    let invalid = Err(TxnError::InvalidState);
    assert_eq!(world.response(early), Some(&TxnResponse::Ended(invalid)));
    assert_eq!(world.end_and_bump(producer, true), invalid);
    assert_eq!(world.end(producer, true), Err(TxnError::Fenced));
    assert_eq!(world.add(producer, &[0]), refused(TxnError::Fenced));
}

#[test]
fn a_producer_that_was_replaced_after_its_timeout_is_fenced() {
    for recover in RECOVERIES {
        let mut world = World::start();
        let old = world.init(None).expect("it is new");
        expire_transaction(&mut world, old);
        world.confirm_markers();

        world.init(None).expect("another producer");

        assert_eq!(recover(&mut world, old), Err(TxnError::Fenced));
        world.boot();
        assert_eq!(recover(&mut world, old), Err(TxnError::Fenced));
    }
}

#[test]
fn a_restart_does_not_give_a_replaced_producer_the_epoch_of_its_successor() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    let old = world.end_and_bump(first, false).expect("it aborts");
    let new = world.init(None).expect("another producer");
    world.add(new, &[0]);
    world.end(new, true).expect("it commits");
    world.confirm_markers();

    world.boot();

    assert_eq!(world.init(Some(old)), Err(TxnError::Fenced));
}

#[test]
fn init_producer_id_of_the_owner_aborts_its_transaction_and_does_not_fence_it() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);

    let begun = world.send(init_request(Some(producer), NEW_ID));
    world.flush();
    assert_eq!(world.sent_markers(), [(0, 1, false)]);
    world.confirm_markers();

    let next = TxnResponse::Begun(Ok(bumped(producer, 1)));
    assert_eq!(world.response(begun), Some(&next));
}

#[test]
fn a_timeout_in_the_last_epoch_leads_to_a_new_producer_id() {
    for recover in RECOVERIES {
        let mut world = World::start();
        let first = world.init(None).expect("it is new");
        let last = bumped(first, Producer::EPOCH_MAX);
        let entry = world.transactions.entries.get_mut("tx");
        let stored = entry.and_then(|entry| entry.transaction.as_mut());
        stored.expect("it is stored").producer = last;
        expire_transaction(&mut world, last);
        assert_eq!(world.sent_markers(), [(0, i16::MAX, false)]);
        world.confirm_markers();
        world.boot();

        let next = recover(&mut world, last).expect("it continues");

        assert_ne!(next.id, last.id);
        assert_eq!(next.epoch, 0);
        world.boot();
        assert_eq!(recover(&mut world, last), Ok(next), "a retry");
        assert_eq!(world.add(next, &[0]), DONE);
    }
}
