//! Copies random logs from replicas that have compacted them to different degrees, with a leader
//! change before each fetch. The simulator's replicas compact at nearly the same time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::GapMarker;
use crate::batches::Batch;
use crate::checkpoint::Checkpoint;
use crate::chunk::{Input, aborts, cut};
use crate::compare::{Comparison, Step};
use crate::test_batches::{batch, compacted, joined, marker};
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_client::compare::KeyShare;
use thalweg_wire::batch::{Marker, Record};

const PRODUCERS: i64 = 3;

fn end_of(log: &[Batch]) -> i64 {
    log.last().map_or(0, Batch::end)
}

/// Returns a log without open transactions, whose last record no compaction removes.
fn random_log(random: &mut Random) -> Vec<Batch> {
    let contents = ["a=1", "a=2", "b=1", "b=2", "c=1", "a", "c"];
    let mut log = Vec::new();
    for _ in 0..random.below(16) {
        let (offset, producer) = (end_of(&log), random.below(PRODUCERS as u64) as i64);
        let count = 1 + random.below(3);
        let records = (0..count).map(|_| contents[random.below(contents.len() as u64) as usize]);
        let records = Vec::from_iter(records);
        log.push(match random.below(4) {
            0 => marker(offset, producer, random.one_in(2)),
            1 => batch(offset, None, &records),
            _ => batch(offset, Some(producer), &records),
        });
    }
    for producer in 0..PRODUCERS {
        log.push(marker(end_of(&log), producer, random.one_in(2)));
    }
    log.push(batch(end_of(&log), None, &["last=1"]));
    log
}

/// Returns the records that a `read_committed` consumer gets, by offset.
fn committed(log: &[Batch]) -> BTreeMap<i64, Record> {
    let (mut commits, mut records) = (BTreeMap::new(), BTreeMap::new());
    for batch in log.iter().rev().filter(|it| !it.is_empty()) {
        if let Some(marker) = Marker::read(&batch.bytes) {
            commits.insert(marker.producer_id, marker.commits);
        } else if !batch.header.is_transactional() || commits[&batch.header.producer_id] {
            records.extend(
                batch
                    .records()
                    .unwrap()
                    .into_iter()
                    .map(|it| (it.offset, it)),
            );
        }
    }
    records
}

/// Returns the last committed record of each key below `end`.
fn last_records(log: &[Batch], end: i64) -> impl Iterator<Item = Record> {
    let records = committed(log).into_values().filter(|it| it.offset < end);
    BTreeMap::<Option<Bytes>, _>::from_iter(records.map(|it| (it.key.clone(), it))).into_values()
}

fn live_values(log: &[Batch]) -> Vec<Record> {
    last_records(log, i64::MAX)
        .filter(|it| it.value.is_some())
        .collect()
}

/// Compacts the beginning of a log, and removes the tombstones and markers from a part of that.
fn random_replica(log: &[Batch], random: &mut Random) -> Vec<Batch> {
    let count = (random.below(2 * log.len() as u64) as usize).min(log.len() - 1);
    let (clean, dirty) = log.split_at(count);
    let expired = random.below(2 * end_of(clean) as u64 + 1) as i64;
    let kept =
        last_records(log, end_of(clean)).filter(|it| it.value.is_some() || it.offset >= expired);
    let kept = Vec::from_iter(kept.map(|it| it.offset));
    let (mut replica, mut with_records) = (Vec::new(), BTreeSet::new());
    for batch in clean {
        let producer = batch.header.producer_id;
        if batch.header.is_control() {
            let is_kept = with_records.remove(&producer) || batch.start() >= expired;
            replica.extend(is_kept.then(|| batch.clone()));
        } else {
            let rest = compacted(batch, &kept);
            with_records.extend((!rest.is_empty()).then_some(producer));
            replica.extend((!rest.is_empty() || random.one_in(4)).then_some(rest));
        }
    }
    [&replica, dirty].concat()
}

/// Returns the batches of the next append from a leader, or `None` if the copy is stopped.
fn next_append(leader: &[Batch], tail: &mut Checkpoint, count: usize) -> Option<Vec<Batch>> {
    let (copied, rest) = leader.split_at(leader.partition_point(|it| it.end() <= tail.offset));
    let input = Input {
        tail,
        bytes: joined(&rest[..count.min(rest.len())]),
        high_watermark: end_of(leader),
        log_start: -1,
    };
    let mut chunk = cut(input).unwrap().unwrap();
    let mut vanished = tail.open.clone();
    vanished.retain(|producer, first| {
        let mut present = copied
            .iter()
            .filter(|it| !it.is_empty() && it.start() >= *first);
        present.all(|it| it.header.producer_id != *producer)
    });
    if chunk.doubtful.is_some() && !vanished.is_empty() {
        chunk = aborts(&chunk, tail, &Vec::from_iter(vanished.into_keys()), 1)?;
    }
    *tail = chunk.after;
    Some(
        std::iter::from_fn(|| Batch::take(&mut chunk.bytes))
            .map(Result::unwrap)
            .collect(),
    )
}

fn compare(mut comparison: Comparison, logs: [&[Batch]; 2]) -> Comparison {
    for offset in 0..end_of(logs[1]) {
        let is_next = |it: &&Batch| it.start() == offset && !it.is_empty();
        comparison.on_step(&Step {
            batches: logs.map(|log| log.iter().find(is_next).cloned()),
            log_starts: [0, 0],
        });
    }
    comparison
}

/// Copies a log, and asserts that no leader seems to be truncated.
fn copy_of(replicas: &[Vec<Batch>], random: &mut Random) -> Option<Vec<Batch>> {
    let (mut copy, mut tail) = (Vec::new(), Checkpoint::at(0, 0));
    while tail.offset < end_of(&replicas[0]) {
        let leader = &replicas[random.below(replicas.len() as u64) as usize];
        let validation = compare(Comparison::for_truncation(), [leader, &copy]);
        assert_eq!(validation.outcome.difference, None);
        copy.extend(next_append(
            leader,
            &mut tail,
            1 + random.below(3) as usize,
        )?);
    }
    Some(copy)
}

#[test]
fn a_copy_has_no_aborted_record_and_differs_from_any_replica_exactly_if_its_live_values_do() {
    let mut random = Random::for_fuzz("compacted replicas");
    let (mut with_marker, mut found_by_tombstone) = (0, 0);
    for run in 0..fuzz_runs(5_000) {
        let log = random_log(&mut random);
        let replicas = [
            log.clone(),
            random_replica(&log, &mut random),
            random_replica(&log, &mut random),
        ];

        let Some(copy) = copy_of(&replicas, &mut random) else {
            continue;
        };

        let permitted = committed(&log);
        assert!(
            committed(&copy).keys().all(|it| permitted.contains_key(it)),
            "run {run}"
        );
        with_marker += u32::from(copy.iter().any(|it| GapMarker::of(it).is_some()));
        for replica in &replicas {
            let comparison = compare(Comparison::new(true, Some(KeyShare::ALL)), [replica, &copy]);
            let is_explained = comparison.unexplained(i64::MAX).iter().all(Vec::is_empty);
            let has_deleted = comparison.deleted_values().is_some_and(|mut search| {
                copy.iter().for_each(|it| search.on_batch(it));
                !search.offsets().is_empty()
            });
            found_by_tombstone += u32::from(is_explained && has_deleted);
            assert_eq!(comparison.outcome.difference, None, "run {run}");
            assert_eq!(
                is_explained && !has_deleted,
                live_values(&copy) == live_values(&log),
                "run {run}"
            );
        }
    }
    assert!(with_marker > 0 && found_by_tombstone > 0);
}
