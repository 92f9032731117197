//! Tests of transactional offsets, which become visible on commit.

use super::*;

const PRODUCER: i64 = 9;

fn txn_commit(offset: i64) -> GroupRequest {
    let GroupRequest::Commit(request) = commit("", -1, "t", offset) else {
        unreachable!()
    };
    GroupRequest::Commit(CommitRequest {
        held_by: Some(TxnProducer {
            producer: PRODUCER,
            epoch: 0,
            id: "tx".into(),
            joins: false,
        }),
        ..request
    })
}

/// Returns the visible offset, and whether a transactional offset is pending.
fn fetch_offset(world: &mut World) -> (i64, bool) {
    let places = Some(vec![("t".into(), 0)]);
    match world.call(GroupRequest::Fetch {
        group: "g".into(),
        member: None,
        places,
    }) {
        GroupResponse::Fetched(Ok(found)) => (found[0].offset, found[0].is_held),
        other => panic!("{other:?}"),
    }
}

#[test]
fn transactional_offsets_become_visible_on_commit_and_never_on_abort() {
    for commits in [false, true] {
        let mut world = World::new();
        assert_eq!(world.commit("", -1, 5), Ok(()));

        let response = world.call(txn_commit(42));
        assert_eq!(response, GroupResponse::Committed(vec![Ok(())]));
        assert_eq!(fetch_offset(&mut world), (5, true));
        world.groups.complete_txn(PARTITION, PRODUCER + 1, true);
        assert_eq!(fetch_offset(&mut world), (5, true));
        world.groups.complete_txn(PARTITION, PRODUCER, commits);

        assert_eq!(
            fetch_offset(&mut world),
            (if commits { 42 } else { 5 }, false)
        );
    }
}

/// Compaction keeps only the newest record, and a restart must not change the visible offset.
#[test]
fn a_later_plain_commit_wins_over_an_earlier_transactional_one() {
    let mut world = World::new();
    world.call(txn_commit(42));
    assert_eq!(world.commit("", -1, 50), Ok(()));

    world.groups.complete_txn(PARTITION, PRODUCER, true);

    assert_eq!(fetch_offset(&mut world), (50, false));
    world.call(txn_commit(60));
    world.groups.complete_txn(PARTITION, PRODUCER, true);
    assert_eq!(fetch_offset(&mut world), (60, false));
}

#[test]
fn an_earlier_transaction_does_not_restore_a_deleted_offset() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 5), Ok(()));
    world.call(txn_commit(42));
    world.act(|groups, now, out| groups.topic_deleted("t", now, out));
    world.flush();

    world.groups.complete_txn(PARTITION, PRODUCER, true);

    assert_eq!(fetch_offset(&mut world), (-1, false));
    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}

#[test]
fn deleting_the_group_the_offset_or_the_topic_drops_a_pending_offset_at_once() {
    let deletions: [fn(&mut World); 3] = [
        |world| drop(world.call(GroupRequest::Delete { group: "g".into() })),
        |world| {
            let (group, places) = ("g".into(), vec![("t".into(), 0)]);
            world.call(GroupRequest::DeleteOffsets { group, places });
        },
        |world| world.act(|groups, now, out| groups.topic_deleted("t", now, out)),
    ];
    for delete in deletions {
        let mut world = World::new();
        world.call(txn_commit(42));

        delete(&mut world);
        world.flush();

        assert_eq!(fetch_offset(&mut world), (-1, false));
        let mut loaded = World::new();
        for record in &world.log {
            let (value, now) = (record.value.clone(), loaded.now);
            let holder = value.is_some().then_some(PRODUCER);
            (loaded.groups).replay(PARTITION, &record.key, value, holder, now);
        }
        assert_eq!(fetch_offset(&mut loaded), (-1, false));
        world.check_expiry();
        assert_eq!(world.groups.memory_bytes(), 0);
        world.call(txn_commit(43));
        assert_eq!(
            fetch_offset(&mut world),
            (-1, true),
            "a later one is pending"
        );
        world.groups.complete_txn(PARTITION, PRODUCER, true);
        assert_eq!(fetch_offset(&mut world), (43, false));
    }
}

#[test]
fn an_offset_does_not_expire_while_a_transactional_one_is_pending() {
    let mut world = World::new();
    assert_eq!(world.commit("", -1, 5), Ok(()));
    world.call(txn_commit(42));
    let retention_ms = GroupConfig::default().offsets_retention_ms;
    let later = WallMs(world.now.wall.0 + 2 * retention_ms);
    for _ in 0..3 {
        world.advance_ms(3_600_000);
        world.act(|groups, now, out| groups.tick(later, now, out));
        world.flush();
    }

    assert_eq!(fetch_offset(&mut world), (5, true));
}

#[test]
fn a_group_with_only_aborted_offsets_expires() {
    let mut world = World::new();
    world.call(txn_commit(42));
    assert!(world.groups.memory_bytes() > 0);

    world.groups.complete_txn(PARTITION, PRODUCER, false);

    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}

#[test]
fn transactional_offsets_stay_pending_after_a_restart() {
    let mut world = World::new();
    world.call(txn_commit(42));
    let record = world.log.pop().expect("the commit's record");
    let mut world = World::new();
    let (now, holder) = (world.now, Some(PRODUCER));
    (world.groups).replay(PARTITION, &record.key, record.value, holder, now);

    assert_eq!(fetch_offset(&mut world), (-1, true));
    world.groups.complete_txn(PARTITION, PRODUCER, true);

    assert_eq!(fetch_offset(&mut world), (42, false));
}

#[test]
fn pending_offsets_count_towards_the_memory_limit() {
    let mut world = World::with(|config| config.memory = thalweg_base::ByteCount::kib(4));
    let mut refused = None;
    for producer in 0..100 {
        let GroupRequest::Commit(mut request) = txn_commit(42) else {
            unreachable!()
        };
        request.held_by = request
            .held_by
            .map(|holder| TxnProducer { producer, ..holder });
        if let GroupResponse::Committed(results) = world.call(GroupRequest::Commit(request))
            && let Err(error) = results[0]
        {
            refused = Some(error);
            break;
        }
    }

    assert_eq!(refused, Some(GroupError::CommitTooLarge));
    (0..100).for_each(|producer| world.groups.complete_txn(PARTITION, producer, false));
    world.check_expiry();
    assert_eq!(world.groups.memory_bytes(), 0);
}
