//! Producer ids and epochs after a restart, and after a declared restore.

use super::*;

#[test]
fn an_epoch_grows_by_one_across_restarts() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");

    for restarts in 1..=100 {
        world.boot();

        assert_eq!(world.init(None), Ok(bumped(first, restarts)));
    }
}

#[test]
fn a_declared_restore_replaces_a_producer_id_once_and_fences_its_producers() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");
    let backup = world.log.len();
    let forgotten = world.init(None).expect("a second producer");
    world.log.truncate(backup);

    let [successor, later] = [(); 2].map(|()| {
        world.boot();
        world.transactions.restored_below = first.id + 1;
        world.init(None).expect("another producer")
    });

    assert_ne!(successor.id, first.id);
    assert_eq!(later, bumped(successor, 1));
    assert_eq!(world.end(first, true), Err(TxnError::Fenced));
    let fenced = TxnResponse::Done(Err(TxnError::Fenced));
    assert_eq!(world.add(forgotten, &[0]), fenced);
}
