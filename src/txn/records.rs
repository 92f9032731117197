//! The records of `__transaction_state`, in Kafka's own format: its tools can read ours, and we can
//! read Kafka's.
//!
//! The key is a version, 0, and the transactional id. Values are written in version 1, which has
//! compact lengths and tagged fields, and read in version 0, too. Source: Kafka's
//! `TransactionLogKey`, `TransactionLogValue`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use super::config::CLIENT_TAG;
use super::request::{Id, Producer};
use super::transaction::{State, Transaction};
use thalweg_base::{WallMs, varint};

/// Kafka's tagged fields.
const LAST_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;
/// Our tagged field for the epoch that InitProducerId replaced, so that the next coordinator
/// recognises a retry. Kafka and earlier versions skip it.
const LAST_EPOCH: u32 = CLIENT_TAG + 1;

/// The `transaction.version` of clients whose epoch is bumped on every EndTxn.
const TXN_VERSION_2: i16 = 2;

/// An encoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    pub(super) fn of(id: &Id, transaction: Option<&Transaction>) -> Self {
        let mut key = Vec::with_capacity(4 + id.len());
        key.put_i16(0);
        put_text(&mut key, id);
        Self {
            key: key.into(),
            value: transaction.map(encode),
        }
    }
}

/// Decodes the transactional id. Returns `None` if the key is malformed or of another type.
pub(super) fn decode_key(mut key: &[u8]) -> Option<Id> {
    let at = &mut key;
    (at.try_get_i16().ok()? == 0).then_some(())?;
    let length = at.try_get_i16().ok()?;
    text(at, length.into())
}

fn encode(transaction: &Transaction) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in &transaction.partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    let mut out = Vec::new();
    out.put_i16(1);
    out.put_i64(transaction.producer.id);
    out.put_i16(transaction.producer.epoch);
    out.put_i32(transaction.timeout_ms);
    out.put_u8(transaction.state as u8);
    match transaction.state {
        // A null array, as in Kafka.
        State::Empty => varint::put(&mut out, 0),
        _ => put_count(&mut out, topics.len()),
    }
    for (topic, partitions) in topics {
        put_count(&mut out, topic.len());
        out.put_slice(topic.as_bytes());
        put_count(&mut out, partitions.len());
        partitions.into_iter().for_each(|one| out.put_i32(one));
        varint::put(&mut out, 0);
    }
    out.put_i64(transaction.updated.0);
    out.put_i64(transaction.since.map_or(-1, |since| since.0));
    put_tags(&mut out, transaction);
    out.into()
}

/// Writes the tagged fields in tag order, omitting default values.
fn put_tags(out: &mut Vec<u8>, transaction: &Transaction) {
    let ids = [
        (LAST_ID, transaction.last_id),
        (NEXT_ID, transaction.next_id),
    ];
    let ids = ids.into_iter().filter(|(_, id)| *id >= 0);
    let mut tags: Vec<(u32, Vec<u8>)> = ids
        .map(|(tag, id)| (tag, id.to_be_bytes().to_vec()))
        .collect();
    if transaction.is_bumped {
        tags.push((CLIENT_VERSION, TXN_VERSION_2.to_be_bytes().to_vec()));
    }
    if !transaction.client.is_empty() {
        tags.push((CLIENT_TAG, transaction.client.as_bytes().to_vec()));
    }
    if transaction.state == State::Empty && transaction.last_epoch >= 0 {
        tags.push((LAST_EPOCH, transaction.last_epoch.to_be_bytes().to_vec()));
    }
    varint::put(out, tags.len() as u32);
    for (tag, value) in tags {
        varint::put(out, tag);
        varint::put(out, value.len() as u32);
        out.put_slice(&value);
    }
}

/// Decodes a `TransactionLogValue`. Returns `None` if it is malformed or of an unknown version.
pub(super) fn decode(mut value: &[u8]) -> Option<Transaction> {
    let at = &mut value;
    let is_flexible = match at.try_get_i16().ok()? {
        0 => false,
        1 => true,
        _ => return None,
    };
    let producer = Producer {
        id: at.try_get_i64().ok()?,
        epoch: at.try_get_i16().ok()?,
    };
    let timeout_ms = at.try_get_i32().ok()?;
    let number = at.try_get_u8().ok()?;
    let mut states = State::ALL.into_iter();
    let state = states.find(|state| *state as u8 == number)?;
    let mut partitions = BTreeSet::new();
    for _ in 0..count(at, is_flexible)? {
        let length = if is_flexible {
            count(at, true)?
        } else {
            at.try_get_i16().ok()?.into()
        };
        let topic: Arc<str> = text(at, length)?;
        for _ in 0..count(at, is_flexible)? {
            partitions.insert((topic.clone(), at.try_get_i32().ok()?));
        }
        if is_flexible {
            each_tag(at, |_, _| Some(()))?;
        }
    }
    let updated = WallMs(at.try_get_i64().ok()?);
    let since = at.try_get_i64().ok()?;
    let mut transaction = Transaction {
        producer,
        last_epoch: -1,
        last_id: -1,
        next_id: -1,
        is_bumped: false,
        timeout_ms,
        state,
        partitions,
        updated,
        since: (since >= 0).then_some(WallMs(since)),
        client: "".into(),
    };
    if is_flexible {
        each_tag(at, |tag, value| take_tag(&mut transaction, tag, value))?;
    }
    transaction.derive_last_epoch();
    Some(transaction)
}

fn take_tag(transaction: &mut Transaction, tag: u32, mut value: &[u8]) -> Option<()> {
    match tag {
        LAST_ID => transaction.last_id = value.try_get_i64().ok()?,
        NEXT_ID => transaction.next_id = value.try_get_i64().ok()?,
        CLIENT_VERSION => transaction.is_bumped = value.try_get_i16().ok()? >= TXN_VERSION_2,
        CLIENT_TAG => transaction.client = std::str::from_utf8(value).ok()?.into(),
        LAST_EPOCH => transaction.last_epoch = value.try_get_i16().ok()?,
        _ => {}
    }
    Some(())
}

/// Writes a string with an i16 length. Strings come from requests, so they fit in 32,767 bytes.
fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

fn text(at: &mut &[u8], length: i64) -> Option<Arc<str>> {
    let (taken, rest) = at.split_at_checked(usize::try_from(length).ok()?)?;
    *at = rest;
    std::str::from_utf8(taken).ok().map(Arc::from)
}

/// Reads an array length, which is -1 for null.
fn count(at: &mut &[u8], is_flexible: bool) -> Option<i64> {
    if is_flexible {
        Some(i64::from(varint::take(at)?) - 1)
    } else {
        at.try_get_i32().ok().map(i64::from)
    }
}

fn each_tag(at: &mut &[u8], mut take: impl FnMut(u32, &[u8]) -> Option<()>) -> Option<()> {
    for _ in 0..varint::take(at)? {
        let tag = varint::take(at)?;
        let size = varint::take(at)? as usize;
        let (value, rest) = at.split_at_checked(size)?;
        *at = rest;
        take(tag, value)?;
    }
    Some(())
}

/// Writes the compact length of an array or string.
fn put_count(out: &mut Vec<u8>, count: usize) {
    varint::put(out, count as u32 + 1);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction() -> Transaction {
        let place = |topic: &str, partition| (Arc::from(topic), partition);
        Transaction {
            producer: Producer { id: 9, epoch: 4 },
            last_epoch: -1,
            last_id: -1,
            next_id: -1,
            is_bumped: false,
            timeout_ms: 60_000,
            state: State::Ongoing,
            partitions: [place("a", 1), place("a", 2), place("b", 0)].into(),
            updated: WallMs(77),
            since: Some(WallMs(70)),
            client: "".into(),
        }
    }

    #[test]
    fn records_round_trip_and_match_kafkas_bytes() {
        let id: Id = "tx".into();
        let record = Record::of(&id, Some(&transaction()));

        assert_eq!(&record.key[..], b"\0\0\0\x02tx");
        assert_eq!(decode_key(&record.key), Some(id));
        let value = record.value.expect("no tombstone");
        assert_eq!(
            value[..16],
            [0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 4, 0, 0, 0xEA, 0x60]
        );
        assert_eq!(decode(&value), Some(transaction()));
    }

    /// Uses a `TransactionLogValue` as Kafka 4.1.1 writes it, including tag 3, which is ignored.
    #[test]
    fn kafkas_tagged_fields_are_read_and_written() {
        let mut value = vec![0, 1];
        value.put_i64(9);
        value.put_i16(4);
        value.put_i32(60_000);
        value.put_u8(1);
        value.put_slice(&[3, 2, b'a', 3, 0, 0, 0, 1, 0, 0, 0, 2, 0]);
        value.put_slice(&[2, b'b', 2, 0, 0, 0, 0, 0]);
        value.put_i64(77);
        value.put_i64(70);
        let tags = value.len();
        value.put_slice(&[4, 0, 8, 0, 0, 0, 0, 0, 0, 0, 7]);
        value.put_slice(&[1, 8, 0, 0, 0, 0, 0, 0, 0, 8, 2, 2, 0, 2]);
        let kafkas = [&value[..], &[3, 2, 0, 5]].concat();
        let expected = Transaction {
            last_id: 7,
            next_id: 8,
            is_bumped: true,
            ..transaction()
        };

        assert_eq!(decode(&kafkas), Some(expected.clone()));
        value[tags] = 3;
        assert_eq!(encode(&expected), value);
    }

    #[test]
    fn records_of_earlier_versions_are_read() {
        let mut value = vec![0, 0];
        value.put_i64(9);
        value.put_i16(4);
        value.put_i32(60_000);
        value.put_slice(&[1, 0, 0, 0, 2]);
        value.put_slice(&[0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 2]);
        value.put_slice(&[0, 1, b'b', 0, 0, 0, 1, 0, 0, 0, 0]);
        value.put_i64(77);
        value.put_i64(70);

        assert_eq!(decode(&value), Some(transaction()));
    }

    #[test]
    fn the_previous_epoch_is_restored_from_the_record() {
        let mut ended = Transaction {
            state: State::CompleteCommit,
            partitions: BTreeSet::new(),
            is_bumped: true,
            last_epoch: 3,
            client: "a client".into(),
            ..transaction()
        };
        assert_eq!(decode(&encode(&ended)), Some(ended.clone()));

        ended.producer.epoch = 0;
        (ended.last_id, ended.last_epoch) = (7, Producer::EPOCH_MAX);
        assert_eq!(decode(&encode(&ended)), Some(ended));
    }

    #[test]
    fn truncated_values_are_rejected() {
        let value = encode(&Transaction {
            next_id: 3,
            client: "a client".into(),
            ..transaction()
        });
        for length in 0..value.len() {
            assert_eq!(decode(&value[..length]), None, "{length}");
        }
        assert_eq!(decode_key(b"\0\x01\0\x02tx"), None);
    }
}
