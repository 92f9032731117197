//! Epochs after a start, which the coordinator cannot tell from a rollback of its volume.

use super::*;

#[test]
fn a_producer_that_outlives_a_rollback_is_fenced_by_its_successor() {
    for is_snapshot_of_a_stopped_node in [false, true] {
        let mut world = World::start();
        let first = world.init(None).expect("it is new");
        let snapshot = world.log.len();
        if is_snapshot_of_a_stopped_node {
            world.boot();
        }
        let forgotten = world.init(None).expect("a second producer");

        world.log.truncate(snapshot);
        world.boot();
        let successor = world.init(None).expect("a third producer");

        assert_eq!(successor.id, first.id);
        let fenced = TxnResponse::Done(Err(TxnError::Fenced));
        assert_eq!(world.add(forgotten, &[0]), fenced);
        assert_eq!(world.add(successor, &[0]), TxnResponse::Done(Ok(())));
    }
}

#[test]
fn only_the_first_new_producer_after_a_start_skips_epochs() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    world.boot();

    assert_eq!(world.init(Some(first)), Ok(bumped(first, 1)));
    let second = world.init(None).expect("a second producer");

    assert!(second.epoch > first.epoch + 2, "{second:?}");
    assert_eq!(world.init(None), Ok(bumped(second, 1)));
}

#[test]
fn skipping_past_the_last_epoch_gives_a_new_producer_id() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    let mut previous = first;

    for _ in 0..200 {
        world.boot();
        let next = world.init(None).expect("another producer");
        assert!((next.id, next.epoch) > (previous.id, previous.epoch));
        assert!((0..=Producer::EPOCH_MAX).contains(&next.epoch));
        previous = next;
    }

    assert_ne!(previous.id, first.id);
}
