//! Tests of follower appends, log reconciliation and truncation.

use super::*;
use crate::admit::NO_PRODUCER;
use crate::test_world::{P, World, batch, config, marker, produced, transactional};
use thalweg_base::crc::crc32c;
use thalweg_journal::{Index, Term};
use thalweg_wire::batch::{BatchBuilder, check_produced};

fn history(start: i64, end: i64, epochs: &[(i32, i64)]) -> History {
    let epochs = epochs
        .iter()
        .map(|(epoch, at)| (LeaderEpoch(*epoch), Offset(*at)));
    History {
        stream: StreamId(16),
        start: Offset(start),
        end: Offset(end),
        epochs: epochs.collect(),
    }
}

#[test]
fn two_replicas_agree_up_to_where_the_last_common_epoch_ends_in_either() {
    let leader = history(0, 50, &[(1, 0), (3, 20), (5, 40)]);
    for (follower, agreed) in [
        (history(0, 30, &[(1, 0), (3, 20)]), Some(30)),
        (history(0, 45, &[(1, 0), (3, 20)]), Some(40)),
        // The follower has more of epoch 1 than the next leader had, and an epoch that was
        // lost.
        (history(0, 35, &[(1, 0), (2, 25)]), Some(20)),
        (history(0, 60, &[(1, 0), (3, 20), (5, 40)]), Some(50)),
        (history(0, 0, &[]), Some(0)),
        (history(10, 30, &[(1, 10), (3, 20)]), Some(30)),
        (history(70, 80, &[(2, 70)]), None),
        (history(70, 70, &[]), None),
    ] {
        assert_eq!(
            leader.agreed_end(&follower),
            agreed.map(Offset),
            "{follower:?}"
        );
    }
    let trimmed = history(40, 50, &[(5, 40)]);
    assert_eq!(
        trimmed.agreed_end(&history(0, 30, &[(1, 0), (3, 20)])),
        None
    );
    // The follower has only a tail that the leader never had.
    let tail = history(20, 30, &[(2, 20)]);
    assert_eq!(leader.agreed_end(&tail), Some(Offset(20)));
    // The follower's own tail hides what the leader wrote there and has deleted since.
    let diverged = history(0, 45, &[(1, 0), (3, 20)]);
    assert_eq!(trimmed.agreed_end(&diverged), None);
    let emptied = history(50, 50, &[(5, 50)]);
    assert_eq!(emptied.agreed_end(&leader), Some(Offset(50)));
}

#[test]
fn a_produce_pending_at_a_leader_change_fails_and_is_never_acknowledged() {
    let set = SetId(1);
    let mut world = World::with(&[]);
    world.partitions.enter_set(P, set);
    world.partitions.lead_set(set, true);
    let (_, token) = world.append(&batch(&[1])).expect("it leads");
    world.flush();

    world.partitions.lead_set(set, false);
    let last = Sequence(u64::MAX);
    let refused = world.partitions.begin_set_epoch(set, LeaderEpoch(2), last);
    world.partitions.commit_set(set, last);
    world.settle();

    assert_eq!(refused, [AckToken(token)]);
    assert!(world.acked.is_empty());
}

/// The follower deleted records while it was the leader, and the next leader never replicated
/// that.
#[test]
fn a_follower_truncates_below_its_own_log_start() {
    let mut world = World::with(&[]);
    for time in 0..3 {
        world.append(&batch(&[time])).expect("appended");
    }
    world.flush();
    world.trim(Some(2)).expect("trimmed");

    let (partitions, journal) = (&mut world.partitions, &mut world.journal);
    partitions.enter_set(P, SetId(1));
    let aligned = partitions.truncate_to_leader(journal, P, (Offset(1), Offset(1)));
    world.flush();
    world.crash();

    assert_eq!(aligned, Ok(()));
    let facts = world.facts(P);
    assert_eq!((facts.log_start, facts.end), (Offset(1), Offset(1)));
}

/// The count matters because it is checked against the shard's producer limit.
#[test]
fn producers_whose_batches_a_leaders_batch_replaces_are_no_longer_counted() {
    let mut world = World::with(&[]);
    for id in 1..=3 {
        world.append(&produced(id, 0)).expect("appended");
    }
    world.flush();
    world.trim(None).expect("trimmed");
    assert_eq!(world.partitions.producer_count.total, 3);
    let entry = Entry {
        stream: P,
        first: Index(3),
        term: Term(0),
        count: 9,
        time_max: 7,
        note: NO_PRODUCER,
        head: &[],
        body: b"batch",
        body_sum: crc32c(b"batch"),
        flush_within: None,
    };

    let (partitions, journal) = (&mut world.partitions, &mut world.journal);
    let followed = partitions.follow(journal, &entry, Sequence(1), world.now);

    assert_eq!(followed, Ok(Followed::Taken));
    assert_eq!(world.partitions.producer_count.total, 1);
    assert_eq!(world.end(P), 12);
}

/// The markers of the replica's open transactions were deleted while it was offline.
#[test]
fn a_replica_that_skips_deleted_records_does_not_block_the_last_stable_offset() {
    for restarts in [false, true] {
        let mut world = World::with(&[]);
        world.partitions.enter_set(P, SetId(1));
        world.partitions.lead_set(SetId(1), true);
        world.append(&transactional(5, 7)).expect("appended");

        let (partitions, journal) = (&mut world.partitions, &mut world.journal);
        let aligned = partitions.truncate_to_leader(journal, P, (Offset(30), Offset(1)));
        assert_eq!(aligned, Ok(()));
        world.flush();
        if restarts {
            world.crash();
            world.partitions.create(P, LeaderEpoch(0), config(&[]));
        }
        world.append(&batch(&[8])).expect("appended");
        world.flush();
        world.partitions.commit_set(SetId(1), Sequence(u64::MAX));
        world.settle();

        let partition = world.partitions.find(P).expect("it is there");
        assert_eq!(partition.high_watermark, Offset(31), "{restarts}");
        assert_eq!(partition.last_stable_offset(), Offset(31), "{restarts}");
        // The producer's last batch was deleted too, so any sequence may follow.
        assert_eq!(world.partitions.producer_count.total, 0, "{restarts}");
        world.append(&produced(5, 100)).expect("appended");
    }
}

#[test]
fn a_replicated_record_is_flushed_at_once_unless_its_set_is_relaxed() {
    let mut world = World::with(&[("flush.messages", "1000000")]);
    world.partitions.enter_set(P, SetId(1));
    world.partitions.lead_set(SetId(1), true);

    world.append(&batch(&[1])).expect("it leads");
    (0..5).for_each(|_| world.step());

    assert_eq!(world.journal.flushed(), world.journal.newest_staged());
}

#[test]
fn a_set_lists_only_its_present_partitions() {
    let (mut world, other) = (World::with(&[]), StreamId(P.0 + 1));
    world.create(other, &[]);
    let (partitions, [first, second]) = (&mut world.partitions, [SetId(1), SetId(2)]);
    partitions.enter_set(P, first);
    partitions.enter_set(other, first);

    partitions.change_set(P, second);

    let streams = |set| Vec::from_iter(partitions.members(set).map(|it| it.stream));
    assert_eq!([streams(first), streams(second)], [[other], [P]]);
    partitions.begin_set_epoch(first, LeaderEpoch(9), Sequence(0));
    assert_eq!(partitions.set_slots[&first].len(), 1);
    let epochs = [other, P].map(|stream| world.facts(stream).leader_epoch == LeaderEpoch(9));
    assert_eq!(epochs, [true, false]);
}

#[test]
fn a_batch_with_the_sequences_of_an_ended_transaction_is_not_acknowledged() {
    // With eight batches, the first is no longer cached.
    for expected in [1, 8] {
        let mut world = World::with(&[]);
        world.partitions.enter_set(P, SetId(1));
        world.partitions.lead_set(SetId(1), true);
        for sequence in 0..expected {
            let builder = BatchBuilder::new().producer(7, 0, sequence).transactional();
            let batch = check_produced(&builder.value(5, b"old").build());
            world
                .append(&batch.expect("it is valid"))
                .expect("it is in order");
        }
        world.append(&marker(7, true, 5)).expect("it is valid");

        let result = world.append(&transactional(7, 6));

        assert_eq!(
            result,
            Err(LogError::OutOfOrderSequence { expected, found: 0 })
        );
    }
}
