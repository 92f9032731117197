use super::*;
use crate::test_batches::{batch, compacted, joined, marker};
use thalweg_base::random::Random;
use thalweg_wire::batch::Marker;

fn cut_at(tail: &Checkpoint, bytes: Bytes, log_start: i64) -> Result<Option<Chunk>, InvalidBatch> {
    cut(Input {
        tail,
        bytes,
        high_watermark: 1_000,
        log_start,
    })
}

fn chunk_of(tail: &Checkpoint, batches: &[Batch]) -> Chunk {
    cut_at(tail, joined(batches), -1).unwrap().unwrap()
}

fn with_open(offset: i64, producers: &[i64]) -> Checkpoint {
    let mut tail = Checkpoint::at(offset, 0);
    tail.open.extend(producers.iter().map(|it| (*it, 0)));
    tail
}

#[test]
fn a_chunk_has_the_complete_batches_beyond_the_tail() {
    let batches = [0, 2, 4].map(|offset| batch(offset, None, &["a=1", "b=2"]));
    let bytes = joined(&batches);

    let chunk = cut_at(&Checkpoint::at(2, 0), bytes.slice(..bytes.len() - 1), -1);

    let chunk = chunk.unwrap().unwrap();
    assert_eq!(
        (chunk.bytes, chunk.append.expected_end),
        (batches[1].bytes.clone(), 2)
    );
    assert_eq!((chunk.after.offset, chunk.after.has_gap), (4, false));
}

#[test]
fn missing_offsets_and_compacted_batches_are_gaps_but_a_log_start_is_none() {
    let (tail, whole) = (Checkpoint::at(0, 0), batch(0, None, &["a=1", "b=2"]));
    let later = batch(10, None, &["a=1", "b=2"]);

    assert!(chunk_of(&tail, &[compacted(&whole, &[1])]).after.has_gap);
    assert!(chunk_of(&tail, std::slice::from_ref(&later)).after.has_gap);
    assert!(
        !cut_at(&tail, later.bytes, 11)
            .unwrap()
            .unwrap()
            .after
            .has_gap
    );
}

#[test]
fn a_log_start_beyond_the_copy_waits_for_its_batch_unless_the_source_is_empty() {
    let tail = with_open(5, &[7]);

    assert!(cut_at(&tail, Bytes::new(), 999).unwrap().is_none());
    let emptied = cut_at(&tail, Bytes::new(), 1_000).unwrap().unwrap();
    assert_eq!(emptied.append, MirrorAppend::new(5, 1_000));
    assert_eq!((emptied.after.offset, emptied.after.open.len()), (1_000, 0));
}

#[test]
fn an_invalid_batch_ends_the_chunk_and_is_an_error_only_at_its_beginning() {
    let (first, second) = (batch(0, None, &["a=1"]), batch(1, None, &["b=2"]));
    for (position, reason) in [(16, "message format"), (65, "checksum")] {
        let mut damaged = second.bytes.to_vec();
        damaged[position] ^= 3;
        let both = [&first.bytes[..], &damaged].concat();

        let before = cut_at(&Checkpoint::at(0, 0), both.into(), -1)
            .unwrap()
            .unwrap();
        let invalid = cut_at(&before.after, damaged.into(), -1).unwrap_err();

        assert_eq!((before.bytes, invalid.offset), (first.bytes.clone(), 1));
        assert!(invalid.reason.contains(reason), "{invalid}");
    }
}

#[test]
fn only_an_empty_batch_may_begin_below_the_tail() {
    let (tail, whole) = (Checkpoint::at(1, 0), batch(0, None, &["a=1", "b=2", "c=3"]));

    let mut shortened = chunk_of(&tail, &[compacted(&whole, &[])]).bytes;

    let shortened = Batch::take(&mut shortened).unwrap().unwrap();
    assert_eq!((shortened.start(), shortened.end()), (1, 3));
    assert!(cut_at(&tail, whole.bytes, -1).is_err());
}

#[test]
fn a_gap_is_doubtful_only_for_a_transaction_of_which_the_fetch_has_no_record() {
    let tail = with_open(5, &[7]);
    let (plain, of_seven) = (batch(5, None, &["a=1"]), batch(5, Some(7), &["a=1"]));
    let after_gap = marker(9, 7, true);

    let confirmed = chunk_of(&tail, &[of_seven, after_gap.clone()]);
    let before_gap = chunk_of(&tail, &[plain, after_gap.clone()]);
    let at_gap = chunk_of(&before_gap.after, &[after_gap]);

    assert_eq!((confirmed.after.offset, confirmed.doubtful), (10, None));
    assert_eq!((before_gap.after.offset, before_gap.doubtful), (6, None));
    assert_eq!(at_gap.doubtful, Some(6..9));
}

#[test]
fn vanished_transactions_are_aborted_in_the_gap_if_it_has_an_offset_for_each() {
    let tail = with_open(5, &[7, 8, 9]);
    let emptied_marker = compacted(&marker(6, 7, false), &[]);
    let chunk = chunk_of(&tail, &[emptied_marker, batch(7, Some(7), &["a=1"])]);

    let Chunk {
        mut bytes, after, ..
    } = aborts(&chunk, &tail, &[7, 9], 1).unwrap();

    let markers = Vec::from_iter(std::iter::from_fn(|| Batch::take(&mut bytes)?.ok()));
    let read = |it: &Batch| {
        Marker::read(&it.bytes).map(|marker| (it.start(), marker.producer_id, marker.commits))
    };
    assert_eq!(
        Vec::from_iter(markers.iter().filter_map(read)),
        [(5, 7, false), (6, 9, false)]
    );
    assert_eq!(
        (after.offset, Vec::from_iter(after.open.into_keys())),
        (7, vec![8])
    );
    assert!(aborts(&chunk, &tail, &[7, 8, 9], 1).is_none());
}

#[test]
fn mutated_responses_never_cause_a_panic_or_a_chunk_that_goes_backwards() {
    let whole = batch(3, Some(7), &["a=1", "b=2"]);
    let valid = joined(&[
        batch(0, None, &["a=1"]),
        compacted(&whole, &[]),
        marker(9, 7, true),
    ]);
    let mut random = Random::with_seed(72);
    for _ in 0..20_000 {
        let mut bytes = valid.to_vec();
        for _ in 0..3 {
            let position = random.next_u64() as usize % bytes.len();
            bytes[position] = [0, 0x7f, 0x80, 0xff, random.next_u64() as u8][position % 5];
        }
        let tail = with_open((random.next_u64() % 6) as i64, &[7]);

        if let Ok(Some(chunk)) = cut_at(&tail, bytes.into(), -1) {
            assert!(chunk.after.offset > tail.offset, "{chunk:?}");
        }
    }
}

#[test]
fn a_batch_across_the_end_of_the_copy_is_reported_as_a_truncation() {
    let across = batch(4, None, &["a=1", "b=2"]);

    let invalid = cut_at(&Checkpoint::at(5, 0), across.bytes, -1).unwrap_err();

    assert_eq!(invalid.offset, 4);
    assert!(invalid.reason.contains("the source was truncated"));
}
