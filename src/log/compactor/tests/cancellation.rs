//! Rounds whose partition is truncated or reconfigured, and the suspension of compaction.

use super::*;

/// Returns a log of few keys whose round has run until `is_reached`, and has removed nothing yet.
fn in_a_round(is_reached: fn(&ActiveRound) -> bool) -> Compacted {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    log.begin(WallMs(BEGIN_MS + 60_000));
    for _ in 0..100_000 {
        let Compacted {
            world, compactor, ..
        } = &mut log;
        if let (Some(work), _) = compactor.step(&mut world.journal, world.now.ticks) {
            compactor.worked(work.run(), &mut world.journal);
        }
        if is_reached(compactor.active.as_ref().expect("the log is dirty")) {
            return log;
        }
        world.step();
        for done in world.journal.take_finished() {
            compactor.read_ended(done);
        }
    }
    panic!("the round does not advance");
}

fn has_map(active: &ActiveRound) -> bool {
    active.round.as_ref().is_some_and(|round| round.is_learned)
}

#[test]
fn a_round_removes_no_record_that_was_written_after_a_truncation() {
    let mut log = in_a_round(has_map);
    let World {
        partitions,
        journal,
        ..
    } = &mut log.world;
    let truncated =
        partitions.truncate_follower(journal, P, (Offset(0), Offset(0)), Offset(i64::MAX));
    truncated.expect("the leader is complete");
    log.world.flush();
    log.written.clear();
    for number in 0..300 {
        let keys: Vec<i64> = (100..110).map(|key| number * 10 + key).collect();
        log.write(BatchBuilder::new(), &keys);
    }

    log.compact(0);

    assert_eq!(log.found().len(), log.written.len());
}

#[test]
fn a_round_removes_nothing_once_its_topic_is_no_longer_compacted() {
    for mut log in [in_a_round(has_map), in_a_round(|it| it.reached.is_some())] {
        log.world.create(P, &[("cleanup.policy", "delete")]);

        log.compact(0);

        assert_eq!(log.found().len(), log.written.len());
    }
}

#[test]
fn a_former_replica_is_not_compacted_until_it_returns() {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    log.world.partitions.change_set(P, SetId(1));

    log.world.partitions.give_up([P]);
    let (rounds_while_away, _) = log.compact(0);
    log.world.partitions.change_set(P, SetId(2));

    assert_eq!(rounds_while_away, 0);
    assert!(log.compact(0).0 > 0);
}

#[test]
fn a_pause_starts_no_round_that_was_already_due() {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    let World {
        partitions,
        journal,
        now,
        ..
    } = &mut log.world;
    let time = time_of(WallMs(BEGIN_MS), now.ticks);
    log.compactor.poll(partitions, journal, time);
    log.compactor.made_progress = true;

    partitions.pause_end = Some(WallMs(BEGIN_MS));

    (log.compactor).begin(partitions, journal, time, &|_| true, CAPACITY);
    assert_eq!(log.compactor.current(), None);
    log.world.partitions.pause_end = None;
    assert!(log.compact_and_check().0 > 0);
}

#[test]
fn a_transaction_is_a_hold_only_while_it_has_long_been_open() {
    let mut log = Compacted::new(&[]);
    log.write(BatchBuilder::new().producer(1, 0, 0).transactional(), &[1]);
    let holds_after = |log: &mut Compacted, hours| {
        log.compact(hours);
        Vec::from_iter(log.world.partitions.compaction_holds(&log.world.journal))
    };

    assert_eq!(holds_after(&mut log, 0), []);
    assert_eq!(
        holds_after(&mut log, 1),
        [crate::CompactionHold::OpenTransaction]
    );
    log.end_transaction(1, true);
    assert_eq!(holds_after(&mut log, 2), []);
}
