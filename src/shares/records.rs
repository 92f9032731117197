//! The records of `__share_group_state`, in Kafka's format.
//!
//! Each record is a full snapshot of one share partition, so compaction needs to keep only the
//! newest. Kafka's incremental `ShareUpdate` records are not written. Source: Kafka's
//! `ShareSnapshotKey` and `ShareSnapshotValue`.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use super::partition::{Saved, SavedRun};
use super::request::{GroupId, TopicIdPartition};
use thalweg_base::{WallMs, varint};

/// The record type of `ShareSnapshotKey`.
const SNAPSHOT: i16 = 0;
/// The tag of the delivery complete count. Kafka omits it for an uninitialized share partition, and
/// always before 4.2.
const COMPLETE_COUNT_TAG: u8 = 0;

/// An encoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The persisted state of one share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareSnapshot {
    /// A counter that is incremented with each record.
    pub number: i32,
    /// The state epoch, incremented when the group's offsets are reset.
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// The creation time of the share partition.
    pub since: WallMs,
    pub saved: Saved,
}

impl Record {
    pub fn of(
        group: &GroupId,
        (topic, partition): TopicIdPartition,
        snapshot: Option<(&ShareSnapshot, WallMs)>,
    ) -> Self {
        let mut key = Vec::with_capacity(24 + group.len());
        key.put_i16(SNAPSHOT);
        // Group ids come from requests, so the length fits.
        key.put_i16(group.len() as i16);
        key.put_slice(group.as_bytes());
        key.put_slice(topic.as_bytes());
        key.put_i32(partition);
        Self {
            key: key.into(),
            value: snapshot.map(|(snapshot, now)| encode(snapshot, now)),
        }
    }
}

fn encode(snapshot: &ShareSnapshot, now: WallMs) -> Bytes {
    let runs = &snapshot.saved.runs;
    let mut out = Vec::with_capacity(48 + runs.len() * 20);
    out.put_i16(0);
    out.put_i32(snapshot.number);
    out.put_i32(snapshot.state_epoch);
    out.put_i32(snapshot.leader_epoch);
    out.put_i64(snapshot.saved.start);
    out.put_i64(snapshot.since.0);
    out.put_i64(now.0);
    varint::put(&mut out, runs.len() as u32 + 1);
    for SavedRun(first, last, state, deliveries) in runs {
        out.put_i64(*first);
        out.put_i64(*last);
        out.put_i8(*state);
        out.put_i16(*deliveries);
        out.put_u8(0);
    }
    put_complete_count(&mut out, &snapshot.saved);
    out.into()
}

/// Writes the delivery complete count for other readers. This broker derives it from the runs.
fn put_complete_count(out: &mut Vec<u8>, saved: &Saved) {
    if saved.start < 0 {
        return out.put_u8(0);
    }
    out.put_slice(&[1, COMPLETE_COUNT_TAG, size_of::<i32>() as u8]);
    out.put_i32(i32::try_from(saved.done()).unwrap_or(i32::MAX));
}

/// Decodes a snapshot key. Returns `None` if it is malformed or of another record type.
pub fn decode_key(mut key: &[u8]) -> Option<(GroupId, TopicIdPartition)> {
    let at = &mut key;
    (at.try_get_i16().ok()? == SNAPSHOT).then_some(())?;
    let length = usize::try_from(at.try_get_i16().ok()?).ok()?;
    let (group, mut rest) = at.split_at_checked(length)?;
    let topic = Uuid::from_u128(rest.try_get_u128().ok()?);
    let partition = rest.try_get_i32().ok()?;
    let group: Arc<str> = std::str::from_utf8(group).ok()?.into();
    Some((group, (topic, partition)))
}

/// Decodes a snapshot value. Returns `None` if it is malformed or of an unknown version.
pub fn decode(mut value: &[u8]) -> Option<ShareSnapshot> {
    let at = &mut value;
    (at.try_get_i16().ok()? == 0).then_some(())?;
    let (snapshot_epoch, state_epoch) = (at.try_get_i32().ok()?, at.try_get_i32().ok()?);
    let leader_epoch = at.try_get_i32().ok()?;
    let start = at.try_get_i64().ok()?;
    let since = WallMs(at.try_get_i64().ok()?);
    at.try_get_i64().ok()?;
    let mut runs = Vec::new();
    for _ in 1..varint::take(at)? {
        let (first, last) = (at.try_get_i64().ok()?, at.try_get_i64().ok()?);
        let (state, deliveries) = (at.try_get_i8().ok()?, at.try_get_i16().ok()?);
        (at.try_get_u8().ok()? == 0).then_some(())?;
        runs.push(SavedRun(first, last, state, deliveries));
    }
    Some(ShareSnapshot {
        number: snapshot_epoch,
        state_epoch,
        leader_epoch,
        since,
        saved: Saved { start, runs },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(start: i64, runs: Vec<SavedRun>) -> ShareSnapshot {
        ShareSnapshot {
            number: 7,
            state_epoch: 1,
            leader_epoch: 3,
            since: WallMs(9),
            saved: Saved { start, runs },
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The expected bytes were written by Kafka 4.4.0.
    #[test]
    fn records_have_kafkas_bytes() {
        let partition = (Uuid::from_u128(5), 4);
        let written = |snapshot: &ShareSnapshot| {
            Record::of(&"gr".into(), partition, Some((snapshot, WallMs(10))))
        };

        let begun = written(&snapshot(100, vec![SavedRun(100, 101, 2, 1)]));
        let not_begun = written(&snapshot(-1, Vec::new()));

        assert_eq!(
            hex(&begun.key),
            "0000000267720000000000000000000000000000000500000004"
        );
        assert_eq!(
            hex(&begun.value.expect("no tombstone")),
            "000000000007000000010000000300000000000000640000000000000009000000000000000a02\
             000000000000006400000000000000650200010001000400000002"
        );
        assert_eq!(
            hex(&not_begun.value.expect("no tombstone")),
            "0000000000070000000100000003ffffffffffffffff0000000000000009000000000000000a0100"
        );
    }

    /// Kafka before 4.2 and older Thalweg versions did not write the delivery complete count.
    #[test]
    fn a_record_without_a_count_is_read_as_one_with_it() {
        let snapshot = snapshot(100, vec![SavedRun(101, 102, 2, 1)]);
        let value = encode(&snapshot, WallMs(10));
        let counted = [1, COMPLETE_COUNT_TAG, 4, 0, 0, 0, 2];
        let (older, count) = value.split_at(value.len() - counted.len());
        assert_eq!(count, counted);

        let read = decode(&[older, &[0]].concat()).expect("a valid record");

        assert_eq!((read.saved.done(), &read), (2, &snapshot));
    }

    #[test]
    fn records_round_trip_and_truncated_ones_are_rejected() {
        let snapshot = snapshot(100, (0..200).map(|n| SavedRun(n, n, 2, 1)).collect());
        let partition = (Uuid::from_u128(5), 4);

        let record = Record::of(&"g".into(), partition, Some((&snapshot, WallMs(10))));

        assert_eq!(decode_key(&record.key), Some(("g".into(), partition)));
        let value = record.value.expect("no tombstone");
        assert_eq!(decode(&value), Some(snapshot));
        // The count may be absent.
        for length in 0..value.len() - 7 {
            assert_eq!(decode(&value[..length]), None, "{length}");
        }
        for length in 0..record.key.len() {
            assert_eq!(decode_key(&record.key[..length]), None, "{length}");
        }
    }
}
