//! Offsets that belong to a transaction: they count once it is committed.

use super::*;

const PRODUCER: i64 = 9;

fn hold(offset: i64) -> Ask {
    let Ask::Commit(ask) = commit("", -1, "t", offset) else {
        unreachable!()
    };
    Ask::Commit(CommitAsk {
        held_by: Some(Holder {
            producer: PRODUCER,
            epoch: 0,
            id: "tx".into(),
            joins: false,
        }),
        ..ask
    })
}

/// The offset that consumers are told, and whether a newer one awaits a decision.
fn seen(world: &mut World) -> (i64, bool) {
    let places = Some(vec![("t".into(), 0)]);
    match world.ask(Ask::Fetch {
        group: "g".into(),
        member: None,
        places,
    }) {
        Answer::Fetched(Ok(found)) => (found[0].offset, found[0].is_held),
        other => panic!("{other:?}"),
    }
}

#[test]
fn offsets_of_a_transaction_count_once_it_is_committed_and_never_if_it_is_aborted() {
    for commits in [false, true] {
        let mut world = World::new();
        assert_eq!(world.commit("", -1, 5), Ok(()));

        let answer = world.ask(hold(42));
        assert_eq!(answer, Answer::Committed(vec![Ok(())]));
        assert_eq!(seen(&mut world), (5, true));
        world.groups.decide(PARTITION, PRODUCER + 1, true);
        assert_eq!(seen(&mut world), (5, true));
        world.groups.decide(PARTITION, PRODUCER, commits);

        assert_eq!(seen(&mut world), (if commits { 42 } else { 5 }, false));
    }
}

/// After a compaction only the newest record is left: a restart must not change what is seen.
#[test]
fn a_commit_that_came_after_the_transactions_stays_when_that_is_committed() {
    let mut world = World::new();
    world.ask(hold(42));
    assert_eq!(world.commit("", -1, 50), Ok(()));

    world.groups.decide(PARTITION, PRODUCER, true);

    assert_eq!(seen(&mut world), (50, false));
    world.ask(hold(60));
    world.groups.decide(PARTITION, PRODUCER, true);
    assert_eq!(seen(&mut world), (60, false));
}

#[test]
fn an_offset_that_was_deleted_does_not_come_back_with_an_earlier_transaction() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 5), Ok(()));
    world.ask(hold(42));
    world.act(|groups, now, out| groups.topic_deleted("t", now, out));
    world.flush();

    world.groups.decide(PARTITION, PRODUCER, true);

    assert_eq!(seen(&mut world), (-1, false));
    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}

#[test]
fn deleting_the_group_the_offset_or_the_topic_drops_a_pending_offset_at_once() {
    let deletions: [fn(&mut World); 3] = [
        |world| drop(world.ask(Ask::Delete { group: "g".into() })),
        |world| {
            let (group, places) = ("g".into(), vec![("t".into(), 0)]);
            world.ask(Ask::DeleteOffsets { group, places });
        },
        |world| world.act(|groups, now, out| groups.topic_deleted("t", now, out)),
    ];
    for delete in deletions {
        let mut world = World::new();
        world.ask(hold(42));

        delete(&mut world);
        world.flush();

        assert_eq!(seen(&mut world), (-1, false));
        let mut loaded = World::new();
        for record in &world.log {
            let (value, now) = (record.value.clone(), loaded.now);
            let holder = value.is_some().then_some(PRODUCER);
            (loaded.groups).replay(PARTITION, &record.key, value, holder, now);
        }
        assert_eq!(seen(&mut loaded), (-1, false));
        world.check_expiry();
        assert_eq!(world.groups.memory_bytes(), 0);
        world.ask(hold(43));
        assert_eq!(seen(&mut world), (-1, true), "a later one is pending");
        world.groups.decide(PARTITION, PRODUCER, true);
        assert_eq!(seen(&mut world), (43, false));
    }
}

#[test]
fn an_offset_does_not_expire_while_a_newer_one_awaits_its_decision() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 5), Ok(()));
    world.ask(hold(42));
    let retention_ms = GroupConfig::default().offsets_retention_ms;
    let later = WallMs(world.now.wall.0 + 2 * retention_ms);
    for _ in 0..3 {
        world.pass_ms(3_600_000);
        world.act(|groups, now, out| groups.tick(later, now, out));
        world.flush();
    }

    assert_eq!(seen(&mut world), (5, true));
}

#[test]
fn a_group_that_has_nothing_but_what_was_aborted_expires() {
    let mut world = World::new();
    world.ask(hold(42));
    assert!(world.groups.memory_bytes() > 0);

    world.groups.decide(PARTITION, PRODUCER, false);

    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}

#[test]
fn after_a_restart_they_still_await_the_decision() {
    let mut world = World::new();
    world.ask(hold(42));
    let record = world.log.pop().expect("the commit's record");
    let mut world = World::new();
    let (now, holder) = (world.now, Some(PRODUCER));
    (world.groups).replay(PARTITION, &record.key, record.value, holder, now);

    assert_eq!(seen(&mut world), (-1, true));
    world.groups.decide(PARTITION, PRODUCER, true);

    assert_eq!(seen(&mut world), (42, false));
}

#[test]
fn offsets_that_await_a_decision_count_as_memory_and_are_refused_when_it_is_full() {
    let mut world = World::with(|config| config.memory = crate::base::ByteCount::kib(4));
    let mut refused = None;
    for producer in 0..100 {
        let Ask::Commit(mut ask) = hold(42) else {
            unreachable!()
        };
        ask.held_by = ask.held_by.map(|holder| Holder { producer, ..holder });
        if let Answer::Committed(results) = world.ask(Ask::Commit(ask))
            && let Err(error) = results[0]
        {
            refused = Some(error);
            break;
        }
    }

    assert_eq!(refused, Some(GroupError::CommitTooLarge));
    (0..100).for_each(|producer| world.groups.decide(PARTITION, producer, false));
    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}
