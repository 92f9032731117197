use super::*;

const STREAM: u32 = 3;

/// Returns a ledger with five acknowledged batches of ten records.
fn ledger() -> Ledger {
    ledger_of(0..5)
}

/// Returns a ledger in which the batches of ten records with these numbers are acknowledged.
pub fn ledger_of(numbers: impl IntoIterator<Item = u64>) -> Ledger {
    let mut ledger = Ledger::default();
    for number in numbers {
        let log = ledger.streams.entry(STREAM).or_default();
        log.push(batch(number * 10, number as i64 * 10));
    }
    ledger
}

fn batch(first: u64, offset: i64) -> StoredBatch {
    StoredBatch {
        first,
        count: 10,
        offset,
    }
}

fn check(ledger: &Ledger, runs: &[(u64, u64)]) -> Verdict {
    let mut reading = ReadHistory::default();
    for (first, count) in runs {
        reading.records(RecordRange {
            stream: STREAM,
            first: *first,
            count: *count,
        });
    }
    reading.verify(ledger, true)
}

#[test]
fn reading_every_record_once_and_in_order_passes() {
    let verdict = check(&ledger(), &[(0, 10), (10, 30), (40, 10)]);

    assert!(verdict.holds(), "{verdict:?}");
    assert_eq!((verdict.acknowledged, verdict.read), (50, 50));
}

#[test]
fn one_missing_record_is_lost() {
    let verdict = check(&ledger(), &[(0, 17), (18, 32)]);

    assert!(!verdict.holds());
    assert_eq!(verdict.lost, 1);
}

#[test]
fn a_missing_end_is_lost() {
    assert_eq!(check(&ledger(), &[(0, 40)]).lost, 10);
    assert_eq!(check(&ledger(), &[]).lost, 50);
}

#[test]
fn a_record_that_comes_again_is_duplicated() {
    let verdict = check(&ledger(), &[(0, 20), (19, 1), (20, 30)]);

    assert_eq!(
        (verdict.duplicated, verdict.reordered, verdict.lost),
        (1, 0, 0)
    );
}

#[test]
fn a_record_that_comes_late_is_reordered_and_not_lost() {
    let verdict = check(&ledger(), &[(0, 4), (5, 1), (4, 1), (6, 44)]);

    assert_eq!(
        (verdict.reordered, verdict.duplicated, verdict.lost),
        (1, 0, 0)
    );
}

#[test]
fn a_rejected_batch_may_be_missing() {
    let ledger = ledger_of([0, 1, 3, 4]);

    let verdict = check(&ledger, &[(0, 20), (30, 20)]);

    assert!(verdict.holds(), "{verdict:?}");
    assert_eq!(verdict.acknowledged, 40);
}

#[test]
fn an_offset_that_was_not_the_acknowledged_one_is_misplaced() {
    let mut reading = ReadHistory::default();
    reading.batch_at(STREAM, batch(10, 11));
    reading.records(RecordRange {
        stream: STREAM,
        first: 0,
        count: 50,
    });

    assert_eq!(reading.verify(&ledger(), true).misplaced, 1);
}

#[test]
fn an_unknown_stream_is_corrupt() {
    let mut reading = ReadHistory::default();
    reading.records(RecordRange {
        stream: STREAM,
        first: 0,
        count: 50,
    });
    reading.records(RecordRange {
        stream: 9,
        first: 0,
        count: 1,
    });

    assert_eq!(reading.verify(&ledger(), true).corrupt, 1);
}

#[test]
fn only_records_below_the_log_start_count_as_expired() {
    let mut ledger = ledger();
    ledger.log_starts = vec![20];
    let mut reading = ReadHistory::default();
    reading.records(RecordRange {
        stream: STREAM,
        first: 30,
        count: 20,
    });

    let verdict = reading.verify(&ledger, true);

    assert_eq!((verdict.expired, verdict.lost), (20, 10), "{verdict:?}");
}
