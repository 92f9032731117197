use std::ops::Range;

use bytes::Bytes;

use super::compare::{Finding, Kind, Outcome, Read, Replicas, compare};
use thalweg_wire::batch::{BatchBuilder, BatchHeader, Marker, NewRecord, Thinned, thin};

/// A fake replica that returns two batches per read.
#[derive(Clone, Default)]
struct Replica {
    batches: Vec<Bytes>,
    log_start: i64,
    damaged: Range<i64>,
    /// The offset from which reads fail as unreachable.
    stops_at: Option<i64>,
    /// The batches that replace `batches` after the first read, to simulate compaction.
    compacted: Option<Vec<Bytes>>,
}

/// Builds a batch of ten records with `value`, starting at offset `base`.
fn batch(base: i64, value: &str) -> Bytes {
    let builder = BatchBuilder::new().base_offset(base);
    let add = |builder: BatchBuilder, time| builder.value(time, value.as_bytes());
    (0..10).fold(builder, add).build()
}

fn without(batch: &Bytes, offset: i64) -> Bytes {
    match thin(batch, 1 << 20, 0, |record| record.offset != offset) {
        Ok(Thinned::Fewer(bytes)) => bytes,
        other => panic!("{other:?}"),
    }
}

/// Returns three equal replicas with offsets 0 to 99.
fn replicas() -> [Replica; 3] {
    [(); 3].map(|()| Replica {
        batches: (0..10).map(|it| batch(it * 10, "value")).collect(),
        ..Replica::default()
    })
}

fn unreachable() -> Kind {
    Kind::Unavailable("no answer".to_owned())
}

fn outcome(replicas: &[Replica; 3], end: i64, is_compacted: bool) -> Outcome {
    compare(&[1, 2, 3], end, is_compacted, &mut replicas.clone())
}

impl Replicas for [Replica; 3] {
    fn current_end(&mut self) -> Option<i64> {
        Some(100)
    }

    fn read(&mut self, node: i32, from: i64, _: i64) -> Read {
        let last = |batch: &Bytes| BatchHeader::parse(batch).expect("a batch").last_offset();
        let replica = &mut self[node as usize - 1];
        if let Some(batches) = replica.compacted.take_if(|_| from > 0) {
            replica.batches = batches;
        }
        if replica.stops_at.is_some_and(|at| from >= at) {
            return Read::Stopped(unreachable());
        } else if from < replica.log_start {
            return Read::Trimmed(replica.log_start);
        } else if replica.damaged.contains(&from) {
            return Read::Damaged;
        }
        let rest = replica.batches.iter().filter(|it| last(it) >= from);
        let rest = rest.take_while(|it| !replica.damaged.contains(&last(it)));
        let bytes = rest.take(2).flatten().copied().collect();
        Read::Records { bytes, end: 100 }
    }
}

fn finding(kind: Kind, offsets: Range<i64>, nodes: &[&[i32]]) -> Finding {
    Finding {
        kind,
        offsets,
        nodes: nodes.iter().map(|group| group.to_vec()).collect(),
    }
}

#[test]
fn equal_replicas_have_no_finding_whatever_follows_the_end() {
    let mut replicas = replicas();
    replicas[0].batches[7] = batch(70, "not committed");

    let outcome = outcome(&replicas, 70, false);

    assert_eq!((outcome.findings, outcome.batches_compared), (vec![], 7));
}

#[test]
fn a_difference_names_its_offsets_and_which_nodes_agree() {
    let mut replicas = replicas();
    for index in [2, 3, 8] {
        replicas[1].batches[index] = batch(index as i64 * 10, "other");
    }

    let expected = [20..40, 80..90].map(|it| finding(Kind::Different, it, &[&[1, 3], &[2]]));
    assert_eq!(outcome(&replicas, 100, false).findings, expected);
    assert_eq!(outcome(&replicas, 100, true).findings, expected);
}

#[test]
fn a_batch_of_another_leader_epoch_differs_though_its_checksum_is_the_same() {
    let mut replicas = replicas();
    let mut bytes = replicas[2].batches[4].to_vec();
    bytes[15] ^= 1;
    replicas[2].batches[4] = bytes.into();

    let expected = [finding(Kind::Different, 40..50, &[&[1, 2], &[3]])];
    assert_eq!(outcome(&replicas, 100, false).findings, expected);
    assert_eq!(outcome(&replicas, 100, true).findings, expected);
}

#[test]
fn absent_records_are_a_difference_unless_the_topic_is_compacted() {
    let mut replicas = replicas();
    replicas[0].batches[1] = without(&replicas[0].batches[1], 13);
    replicas[2].batches.remove(9);
    replicas[2].batches.remove(5);

    let differences = [
        finding(Kind::Different, 10..20, &[&[1], &[2, 3]]),
        finding(Kind::Missing, 50..60, &[&[3]]),
        finding(Kind::Missing, 90..100, &[&[3]]),
    ];
    let not_compared = [
        finding(Kind::Compacted, 13..14, &[&[1]]),
        finding(Kind::Compacted, 50..100, &[&[3]]),
    ];
    assert_eq!(outcome(&replicas, 100, false).findings, differences);
    assert_eq!(outcome(&replicas, 100, true).findings, not_compared);
}

#[test]
fn batches_with_other_boundaries_differ_in_a_compacted_topic_too() {
    let mut replicas = replicas();
    replicas[2].batches.splice(3..5, [batch(35, "value")]);

    let findings = outcome(&replicas, 100, true).findings;

    assert!(findings.contains(&finding(Kind::Missing, 30..40, &[&[3]])));
}

#[test]
fn records_below_the_log_start_of_one_replica_are_compared_among_the_others() {
    let mut replicas = replicas();
    for (replica, start) in replicas.iter_mut().zip([45, 10, 10]) {
        replica.log_start = start;
    }
    replicas[2].batches[2] = batch(20, "other");

    let expected = [
        finding(Kind::Trimmed, 10..40, &[&[1]]),
        finding(Kind::Different, 20..30, &[&[2], &[3]]),
    ];
    assert_eq!(outcome(&replicas, 100, false).findings, expected);
}

#[test]
fn damage_is_named_with_its_offsets_and_what_follows_it_is_compared() {
    let mut replicas = replicas();
    replicas[0].damaged = 30..60;
    let mut bytes = replicas[1].batches[8].to_vec();
    bytes[70] ^= 1;
    replicas[1].batches[8] = bytes.into();

    let outcome = outcome(&replicas, 100, false);

    let expected = [
        finding(Kind::Damaged, 30..60, &[&[1]]),
        finding(Kind::Damaged, 80..90, &[&[2]]),
    ];
    assert_eq!(outcome.findings, expected);
    assert_eq!(outcome.batches_compared, 10);
}

#[test]
fn an_unreachable_replica_is_reported_as_unavailable_even_if_the_partition_is_empty() {
    let mut replicas = replicas();
    replicas[1].stops_at = Some(40);
    let expected = [finding(unreachable(), 40..100, &[&[2]])];
    assert_eq!(outcome(&replicas, 100, false).findings, expected);

    replicas[1].stops_at = Some(0);
    let expected = [finding(unreachable(), 0..0, &[&[2]])];
    assert_eq!(outcome(&replicas, 0, false).findings, expected);
}

/// Builds a batch with one keyed record; a tombstone if `value` is `None`.
fn keyed(mut builder: BatchBuilder, offset: i64, key: &str, value: Option<&str>) -> Bytes {
    builder.push(NewRecord {
        timestamp: 0,
        key: Some(key.as_bytes()),
        value: value.map(str::as_bytes),
        headers: &[],
    });
    builder.base_offset(offset).build()
}

/// Returns replicas with batches at offsets 10 and 90, where node 2 also has `extra`.
fn with_extra(extra: &[&Bytes]) -> [Replica; 3] {
    let mut replicas = replicas();
    for replica in &mut replicas {
        replica.batches = vec![batch(10, "value"), batch(90, "value")];
    }
    let batches = &mut replicas[1].batches;
    batches.extend(extra.iter().copied().cloned());
    batches.sort_by_key(|it| BatchHeader::parse(it).expect("a batch").base_offset);
    replicas
}

/// Returns the differences below offset 50 in a compacted topic.
fn differences(replicas: &[Replica; 3]) -> Vec<Finding> {
    let findings = outcome(replicas, 50, true).findings.into_iter();
    findings.filter(|it| it.kind.is_difference()).collect()
}

#[test]
fn an_extra_value_is_a_difference_unless_a_later_record_has_its_key() {
    let record = |offset, key, value| keyed(BatchBuilder::new(), offset, key, value);
    let value = record(5, "a", Some("old"));

    let unexplained = with_extra(&[&value, &record(30, "b", None)]);
    let deleted = with_extra(&[&value, &record(30, "a", None)]);
    let replaced_during_the_run = with_extra(&[&value, &record(70, "a", Some("new"))]);
    let mut compacted_during_the_run = deleted.clone();
    compacted_during_the_run[1].compacted = Some(deleted[0].batches.clone());
    let mut tombstone_damaged = deleted.clone();
    tombstone_damaged[1].damaged = 20..31;

    let expected = [finding(Kind::Different, 5..6, &[&[2], &[1, 3]])];
    assert_eq!(differences(&unexplained), expected);
    assert_eq!(differences(&deleted), []);
    assert_eq!(differences(&replaced_during_the_run), []);
    assert_eq!(differences(&compacted_during_the_run), []);
    assert_eq!(differences(&tombstone_damaged), []);
}

#[test]
fn an_extra_value_is_a_difference_only_if_its_transaction_committed() {
    let builder = BatchBuilder::new().producer(7, 0, 0).transactional();
    let value = keyed(builder, 5, "a", Some("value"));

    let counts = [true, false]
        .map(|commits| differences(&with_extra(&[&value, &marker_at_30(commits)])).len());

    assert_eq!(counts, [1, 0]);
}

#[test]
fn an_aborted_record_does_not_excuse_a_replica_that_has_lost_its_key() {
    let value = keyed(BatchBuilder::new(), 5, "a", Some("committed"));
    let builder = BatchBuilder::new().producer(7, 0, 0).transactional();
    let later = keyed(builder, 25, "a", Some("later"));

    let counts = [true, false].map(|commits| {
        let mut replicas = with_extra(&[&value, &later, &marker_at_30(commits)]);
        replicas[0].batches = replicas[1].batches.clone();
        replicas[2].batches = replicas[1].batches[1..].to_vec();
        differences(&replicas).len()
    });

    assert_eq!(counts, [0, 1]);
}

#[test]
fn a_replica_that_has_a_value_without_its_tombstone_differs() {
    let value = keyed(BatchBuilder::new(), 5, "a", Some("deleted"));
    let mut replicas = with_extra(&[&value, &keyed(BatchBuilder::new(), 30, "a", None)]);
    replicas[0].batches = replicas[1].batches.clone();
    replicas[2].batches.insert(0, value);

    let expected = [finding(Kind::Different, 5..6, &[&[3], &[1, 2]])];
    assert_eq!(differences(&replicas), expected);
}

fn marker_at_30(commits: bool) -> Bytes {
    let marker = Marker {
        producer_id: 7,
        producer_epoch: 0,
        coordinator_epoch: 0,
        commits,
    };
    let marker = marker.batch(0).expect("a marker").bytes;
    [&30_i64.to_be_bytes(), &marker[8..]].concat().into()
}
