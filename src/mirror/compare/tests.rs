use super::*;
use crate::test_batches::{batch, compacted, marker};

/// Compares two logs, and returns the outcome and the unexplained offsets of each side.
fn check(
    is_compacted: bool,
    logs: [&[Batch]; 2],
    log_starts: [i64; 2],
) -> (Outcome, [Vec<i64>; 2]) {
    let mut comparison = Comparison::new(is_compacted, is_compacted.then_some(KeyShare::ALL));
    let starts =
        std::collections::BTreeSet::from_iter(logs.iter().copied().flatten().map(Batch::start));
    for start in starts {
        let batches = logs.map(|log| log.iter().find(|it| it.start() == start).cloned());
        comparison.on_step(&Step {
            batches,
            log_starts,
        });
    }
    let unexplained = comparison.unexplained(i64::MAX);
    (comparison.outcome, unexplained)
}

#[test]
fn equal_batches_are_counted_and_the_first_difference_is_named() {
    let (first, second) = (
        batch(0, None, &["a=1", "b=2"]),
        batch(2, None, &["c=3", "d=4"]),
    );
    let source = [first.clone(), second];

    let (equal, _) = check(false, [&source, &source], [0, 0]);
    let (other, _) = check(
        false,
        [&source, &[first, batch(2, None, &["c=3", "d=5"])]],
        [0, 0],
    );
    let (missing, _) = check(false, [&source, &source[1..]], [0, 0]);

    assert_eq!((equal.equal, equal.difference), (4, None));
    assert_eq!(other.difference, Some(Difference::Records(3)));
    assert_eq!(
        missing.difference,
        Some(Difference::OnlyOn(Side::Source, 0))
    );
}

#[test]
fn records_below_a_log_start_are_not_counted_as_equal() {
    let source = [batch(0, None, &["a=1", "b=2"]), batch(2, None, &["c=3"])];

    let (outcome, _) = check(false, [&source, &source[1..]], [0, 2]);

    assert_eq!(
        (outcome.equal, outcome.deleted_on_target, outcome.difference),
        (1, 2, None)
    );
}

#[test]
fn a_commit_differs_from_an_abort() {
    let (outcome, _) = check(
        true,
        [&[marker(0, 7, true)], &[marker(0, 7, false)]],
        [0, 0],
    );

    assert_eq!(outcome.difference, Some(Difference::Records(0)));
}

#[test]
fn a_value_whose_tombstone_was_missed_is_unexplained() {
    let (old, new) = (batch(0, None, &["a=1", "b=1"]), batch(3, None, &["b=2"]));

    let (outcome, unexplained) = check(
        true,
        [std::slice::from_ref(&new), &[old, new.clone()]],
        [0, 0],
    );

    assert_eq!((outcome.compacted, unexplained), (2, [vec![], vec![0]]));
}

#[test]
fn only_a_committed_record_supersedes_a_value() {
    for commits in [false, true] {
        let later = [batch(2, Some(7), &["a=2"]), marker(3, 7, commits)];
        let target = [&[batch(0, None, &["a=1"])], &later[..]].concat();

        let (_, unexplained) = check(true, [&later, &target], [0, 0]);

        assert_eq!(unexplained[1], if commits { vec![] } else { vec![0] });
    }
}

#[test]
fn an_abort_or_a_later_record_within_a_transaction_explains_its_values() {
    let values = batch(0, Some(7), &["a=1", "b=1"]);
    let aborted = [values.clone(), marker(2, 7, false)];
    let overtaken = [values.clone(), batch(2, None, &["a=2"]), marker(3, 7, true)];
    let thinned = [&[compacted(&values, &[1])], &overtaken[1..]].concat();

    assert_eq!(
        check(true, [&aborted[1..], &aborted], [0, 0]).1,
        [Vec::<i64>::new(), vec![]]
    );
    assert_eq!(
        check(true, [&thinned, &overtaken], [0, 0]).1,
        [Vec::<i64>::new(), vec![]]
    );
    assert_eq!(
        check(true, [&[], &aborted[..1]], [0, 0]).1,
        [vec![], vec![0, 1]]
    );
}

#[test]
fn batches_with_other_bounds_differ_in_a_compacted_topic_too() {
    let source = [batch(0, None, &["a=1", "a=2", "a=3"])];

    let (outcome, _) = check(true, [&source, &[batch(1, None, &["a=4"])]], [0, 0]);

    assert_eq!(outcome.difference, Some(Difference::Records(1)));
}
