use super::*;

const DAY: Span = Span::seconds(86_400);
const NOW: Ticks = Ticks(1_000);

/// A minimal partition: producer state and a log end offset.
#[derive(Default)]
struct World {
    producers: Producers,
    end: i64,
}

impl World {
    /// Validates and appends a batch as a partition does.
    fn write(&mut self, claim: ProducerBatch) -> Result<Offset, LogError> {
        self.write_at(claim, NOW)
    }

    fn write_at(&mut self, claim: ProducerBatch, now: Ticks) -> Result<Offset, LogError> {
        if let Some(kept) = self.producers.find_duplicate(&claim) {
            return Ok(kept.base_offset);
        }
        self.producers.check(&claim, FirstSequence::Any, now, DAY)?;
        let base = Offset(self.end);
        self.producers
            .note(&claim, base, -1, LastWrite::Unsaved(now));
        self.end += i64::from(claim.count);
        Ok(base)
    }
}

fn claim(epoch: i16, base_sequence: i32, count: u32) -> ProducerBatch {
    ProducerBatch {
        id: 7,
        epoch,
        base_sequence,
        count,
    }
}

#[test]
fn each_of_the_last_five_batches_is_recognised_and_the_sixth_last_is_out_of_order() {
    let mut world = World::default();
    for n in 0..6 {
        assert_eq!(
            world.write(claim(0, n * 10, 10)),
            Ok(Offset(i64::from(n) * 10))
        );
    }

    for n in 1..6 {
        assert_eq!(
            world.write(claim(0, n * 10, 10)),
            Ok(Offset(i64::from(n) * 10))
        );
    }
    let (expected, found) = (60, 0);
    assert_eq!(
        world.write(claim(0, 0, 10)),
        Err(LogError::OutOfOrderSequence { expected, found })
    );
    assert_eq!(world.end, 60);
}

#[test]
fn a_duplicate_must_have_the_same_first_and_last_sequence() {
    let mut world = World::default();
    world.write(claim(0, 0, 10)).expect("the first batch");

    assert!(world.write(claim(0, 0, 9)).is_err());
    assert!(world.write(claim(0, 1, 9)).is_err());
    assert_eq!(world.write(claim(0, 0, 10)), Ok(Offset(0)));
}

#[test]
fn a_gap_is_out_of_order() {
    let mut world = World::default();
    world.write(claim(0, 0, 10)).expect("the first batch");

    let (expected, found) = (10, 11);
    assert_eq!(
        world.write(claim(0, 11, 1)),
        Err(LogError::OutOfOrderSequence { expected, found })
    );
    assert_eq!(world.write(claim(0, 10, 1)), Ok(Offset(10)));
}

#[test]
fn an_unknown_producer_may_begin_anywhere() {
    let mut world = World::default();

    assert_eq!(world.write(claim(3, 4_711, 2)), Ok(Offset(0)));
}

#[test]
fn a_new_epoch_begins_at_sequence_0_and_forgets_the_batches_of_the_old() {
    let mut world = World::default();
    world.write(claim(0, 0, 5)).expect("the first batch");

    assert!(world.write(claim(1, 5, 5)).is_err());
    assert_eq!(world.write(claim(1, 0, 5)), Ok(Offset(5)));
    assert_eq!(world.write(claim(1, 0, 5)), Ok(Offset(5)));
}

#[test]
fn an_old_epoch_is_fenced_even_for_a_duplicate() {
    let mut world = World::default();
    world.write(claim(1, 0, 5)).expect("the old epoch");
    world.write(claim(2, 0, 5)).expect("the new epoch");

    let (current, found) = (2, 1);
    assert_eq!(
        world.write(claim(1, 0, 5)),
        Err(LogError::InvalidProducerEpoch { current, found })
    );
}

#[test]
fn sequences_wrap_from_the_largest_number_to_0_between_and_within_batches() {
    let mut world = World::default();
    world
        .write(claim(0, i32::MAX - 1, 2))
        .expect("up to the last");
    assert_eq!(world.write(claim(0, 0, 3)), Ok(Offset(2)));

    let mut world = World::default();
    world
        .write(claim(0, i32::MAX - 1, 5))
        .expect("over the last");
    assert_eq!(world.write(claim(0, 3, 1)), Ok(Offset(5)));
    assert_eq!(world.write(claim(0, i32::MAX - 1, 5)), Ok(Offset(0)));
}

#[test]
fn an_expired_producer_may_use_any_sequence_but_not_an_old_epoch() {
    let later = Ticks(NOW.0 + DAY.0);
    let mut world = World::default();
    world.write(claim(1, 0, 5)).expect("the first batch");

    assert!(world.write_at(claim(0, 77, 1), later).is_err());
    assert_eq!(world.write_at(claim(1, 77, 1), later), Ok(Offset(5)));
}

#[test]
fn expired_producers_are_removed_and_their_memory_is_freed() {
    let mut world = World::default();
    world.write(claim(0, 0, 5)).expect("a batch");

    world.producers.expire(|_| Span(DAY.0 - 1), DAY);
    assert_eq!(world.producers.len(), 1);
    world.producers.expire(|_| DAY, DAY);

    assert_eq!(world.producers.len(), 0);
    assert_eq!(world.producers.list.capacity(), 0);
}

#[test]
fn producers_are_evicted_in_the_order_of_their_offsets() {
    let mut producers = Producers::default();
    for n in 0..10 {
        // Ids fall while offsets rise: it is the offset that counts.
        let claim = ProducerBatch {
            id: 1_000_000 - n,
            ..claim(0, 0, 1)
        };
        producers.note(&claim, Offset(n), -1, LastWrite::Unsaved(NOW));
    }

    producers.evict_oldest(2, None, |it| it.id != 1_000_000);

    let left = Vec::from_iter(producers.iter().map(|it| 1_000_000 - it.id));
    assert_eq!(left, [9, 8, 0]);
}

/// A coordinator also ends transactions in partitions to which nothing was written.
#[test]
fn producers_that_only_ended_transactions_are_evicted_first() {
    let mut producers = Producers::default();
    let writer = ProducerBatch {
        id: -1,
        ..claim(0, 0, 1)
    };
    producers.note(&writer, Offset(0), -1, LastWrite::Unsaved(NOW));
    for id in 0..10 {
        let ended = ProducerBatch {
            id,
            ..claim(0, -1, 1)
        };
        producers.on_marker(&ended, 1, LastWrite::Unsaved(NOW));
    }

    producers.evict_oldest(5, None, |_| true);

    let left: Vec<i64> = producers.iter().map(|producer| producer.id).collect();
    assert_eq!(left, [writer.id]);
}

#[test]
fn only_a_batch_that_can_lie_before_the_remembered_ones_counts_as_appended() {
    let mut world = World::default();
    // The remembered batches begin at offset 20, where the sequence has wrapped to 0.
    let first = i32::MAX - 19;
    for n in 0..7 {
        let batch = claim(0, sequence_after(first, n * 10), 10);
        world.write(batch).expect("it is in order");
    }

    for (batch, expected) in [
        (claim(0, first, 10), Some(Offset(20))),
        (claim(0, first + 10, 10), Some(Offset(20))),
        (claim(0, first + 10, 11), None),
        (claim(0, first - 1, 1), None),
        (claim(0, 60, 10), None),
        (claim(1, first, 10), None),
    ] {
        assert_eq!(
            world.producers.appended_below(&batch),
            expected,
            "{batch:?}"
        );
    }
}
