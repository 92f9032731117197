//! Producer ids and epochs after a restart, and after a declared restore.

use super::*;
use thalweg_base::random::Random;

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

#[test]
fn random_restarts_and_declared_restores_give_no_two_producers_the_same_epoch() {
    for seed in 0..100 {
        let mut random = Random::with_seed(seed);
        let mut world = World::start();
        let mut earlier = vec![world.init(None).expect("it is new")];
        let mut backups = vec![world.log.clone()];
        for _ in 0..20 {
            let last = earlier[earlier.len() - 1];
            let mut restored_below = world.transactions.restored_below;
            let is_restored = random.one_in(4);
            if is_restored {
                // The metadata of a backup knows only the producer ids of its time.
                let chosen = random.below(backups.len() as u64) as usize;
                world.log = backups[chosen].clone();
                restored_below = earlier[chosen].id + 1;
            }
            if is_restored || random.one_in(2) {
                world.boot();
                world.transactions.restored_below = restored_below;
            }

            let next = world.init(None).expect("no transaction is open");

            if is_restored {
                assert!(earlier.iter().all(|it| it.id != next.id), "seed {seed}");
            } else {
                assert_eq!(next, bumped(last, 1), "seed {seed}");
            }
            for producer in &earlier {
                assert_eq!(
                    world.add(*producer, &[0]),
                    refused(TxnError::Fenced),
                    "seed {seed}"
                );
                assert_eq!(
                    world.end(*producer, true),
                    Err(TxnError::Fenced),
                    "seed {seed}"
                );
            }
            if random.one_in(2) {
                assert_eq!(world.add(next, &[0]), DONE, "seed {seed}");
                assert_eq!(world.end(next, random.one_in(2)), Ok(next), "seed {seed}");
                world.confirm_markers();
            }
            earlier.push(next);
            backups.push(world.log.clone());
        }
    }
}
