use super::*;

const NOW: Ticks = Ticks(0);
const FULL: LogError = LogError::Journal(JournalError::Full);

fn batch(sequence: i32) -> Batch {
    Batch {
        stream: StreamId(20),
        producer_id: 9,
        producer_epoch: 0,
        sequence,
        leader_epoch: Some(LeaderEpoch(1)),
        may_have_moved: false,
        is_new_partition: false,
    }
}

fn refused(sequence: i32, error: LogError) -> Refusals {
    let mut refusals = Refusals::default();
    refusals.record(&batch(sequence), Err(error), NOW);
    refusals
}

#[test]
fn later_batches_get_the_error_of_the_refused_one_until_it_is_appended() {
    for error in [FULL, LogError::NotEnoughReplicas, LogError::NotVerified] {
        let mut refusals = refused(5, error);
        refusals.record(&batch(6), Err(error), NOW);
        refusals.record(&batch(7), Err(LogError::InvalidRecord), NOW);
        // A duplicate of an earlier batch.
        refusals.record(&batch(4), Ok(()), NOW);

        assert_eq!(refusals.error_behind_gap(&batch(6), 5, NOW), Some(error));
        assert_eq!(refusals.error_behind_gap(&batch(5), 0, NOW), None);

        refusals.record(&batch(5), Ok(()), NOW);
        assert!(refusals.is_empty());
    }
}

#[test]
fn a_gap_behind_a_permanent_error_is_real() {
    let mut refusals = refused(5, FULL);

    refusals.record(&batch(5), Err(LogError::InvalidRecord), NOW);

    assert_eq!(refusals.error_behind_gap(&batch(6), 5, NOW), None);
}

#[test]
fn a_gap_in_a_replicated_partition_is_real_when_the_same_batch_comes_again() {
    let replicated = |sequence| Batch {
        may_have_moved: true,
        ..batch(sequence)
    };
    let mut refusals = Refusals::default();
    let missing = LogError::EarlierBatchMissing;

    assert_eq!(refusals.error_behind_gap(&replicated(3), 5, NOW), None);
    for sequence in [6, 7] {
        let error = refusals.error_behind_gap(&replicated(sequence), 5, NOW);
        assert_eq!(error, Some(missing));
        refusals.record(&replicated(sequence), Err(missing), NOW);
    }

    assert_eq!(refusals.error_behind_gap(&replicated(6), 5, NOW), None);
}

#[test]
fn a_refusal_ends_with_the_leader_epoch_the_producer_epoch_and_its_lifetime() {
    let mut refusals = refused(5, FULL);
    let next_leader = Batch {
        leader_epoch: Some(LeaderEpoch(2)),
        ..batch(6)
    };
    let next_epoch = Batch {
        producer_epoch: 1,
        ..batch(6)
    };
    let late = NOW + REFUSAL_LIFETIME;

    assert_eq!(refusals.error_behind_gap(&next_leader, 5, NOW), None);
    assert_eq!(refusals.error_behind_gap(&next_epoch, 5, NOW), None);
    assert_eq!(refusals.error_behind_gap(&batch(6), 5, late), None);

    refusals.record(&next_epoch, Ok(()), late);
    assert!(refusals.is_empty());
}

#[test]
fn order_is_kept_where_sequences_wrap() {
    let refusals = refused(i32::MAX, FULL);

    let error = refusals.error_behind_gap(&batch(0), i32::MAX, NOW);

    assert_eq!(error, Some(FULL));
}

#[test]
fn the_number_of_refusals_is_bounded() {
    let mut refusals = Refusals::default();

    for producer_id in 0..2 * REFUSALS_MAX as i64 {
        let batch = Batch {
            producer_id,
            ..batch(0)
        };
        refusals.record(&batch, Err(FULL), NOW);
    }

    assert_eq!(refusals.oldest.len(), REFUSALS_MAX);
}
