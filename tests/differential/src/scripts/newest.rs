//! Versions that `kafka-protocol` cannot encode. Requests are encoded by hand, and responses are
//! compared byte by byte.

use kafka_protocol::messages::{AddOffsetsToTxnRequest, DeleteTopicsRequest, GroupId};
use thalweg_wire::ApiKey;
use uuid::Uuid;

use super::Case;
use super::groups::{group, wait_coordinator};
use super::transactions::{Producer, init_producer};
use crate::run::{Outcome, Raw, Run};

/// Each case runs once, with the last version that the crate has, and sends the next one.
pub const CASES: &[Case] = &[
    Case::new(ApiKey::OffsetCommit, "by-topic-id", offsets).since(9),
    Case::new(ApiKey::TxnOffsetCommit, "by-topic-id", transactional)
        .since(5)
        .exclusive(),
    Case::new(ApiKey::WriteTxnMarkers, "newest", markers).exclusive(),
    Case::new(ApiKey::DeleteGroups, "newest", deletions).since(2),
];

const UNKNOWN: Uuid = Uuid::from_u128(77);
const NULL: &[u8] = &[0];
const NO_TAGS: &[u8] = &[0];

/// Encodes a compact string of less than 127 bytes.
fn text(text: &str) -> Vec<u8> {
    assert!(text.len() < 127);
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

/// Encodes a short compact array.
fn list(elements: impl ExactSizeIterator<Item = Vec<u8>>) -> Vec<u8> {
    let length = elements.len() as u8 + 1;
    [length].into_iter().chain(elements.flatten()).collect()
}

fn call(run: &mut Run, label: &str, (api, version): (ApiKey, i16), fields: &[&[u8]]) -> Outcome {
    let request = Raw {
        key: api as i16,
        version,
        header_version: 2,
        body: &[&fields.concat(), NO_TAGS].concat(),
    };
    run.call_raw(label, request)
}

/// Encodes topics with one partition each, using `partition` to encode it.
fn topics(partitions: &[(Uuid, i32)], partition: fn(i32) -> Vec<u8>) -> Vec<u8> {
    let topic = |(id, index): &(Uuid, i32)| {
        let partitions = list([partition(*index)].into_iter());
        [id.as_bytes(), &partitions[..], NO_TAGS].concat()
    };
    list(partitions.iter().map(topic))
}

/// Encodes the fields that OffsetCommit and TxnOffsetCommit share, starting at the member epoch.
fn commits((epoch, member): (i32, &str), partitions: &[(Uuid, i32)]) -> Vec<u8> {
    let offset = |index: i32| {
        let numbers = [&index.to_be_bytes()[..], &3_i64.to_be_bytes(), &[0xff; 4]].concat();
        [&numbers, &text("a note"), NO_TAGS].concat()
    };
    let topics = topics(partitions, offset);
    [&epoch.to_be_bytes()[..], &text(member), NULL, &topics].concat()
}

fn commit(run: &mut Run, label: &str, group: &GroupId, partitions: &[(Uuid, i32)]) -> Outcome {
    let fields: [&[u8]; 2] = [&text(group), &commits((-1, ""), partitions)];
    call(run, label, (ApiKey::OffsetCommit, 10), &fields)
}

/// Sends OffsetFetch for `partitions`, or for all committed partitions if `None`.
fn fetch(
    run: &mut Run,
    label: &str,
    group: &GroupId,
    partitions: Option<&[(Uuid, i32)]>,
) -> Outcome {
    let index = |index: i32| index.to_be_bytes().to_vec();
    let topics = partitions.map_or(NULL.to_vec(), |it| topics(it, index));
    let group = [&text(group), NULL, &[0xff; 4], &topics, NO_TAGS].concat();
    let fields: [&[u8]; 2] = [&list([group].into_iter()), &[1]];
    call(run, label, (ApiKey::OffsetFetch, 10), &fields)
}

fn offsets(run: &mut Run, _: i16) -> Outcome {
    let (topic, group) = (run.topic(2)?, group(run));
    wait_coordinator(run, &group)?;
    let (first, second, unknown) = ((topic.id, 0), (topic.id, 1), (UNKNOWN, 0));
    commit(run, "one", &group, &[first])?;
    commit(run, "unknown partition", &group, &[(topic.id, 7)])?;
    commit(run, "known and unknown", &group, &[first, unknown])?;
    commit(run, "nil", &group, &[(Uuid::nil(), 0)])?;
    fetch(run, "fetched", &group, Some(&[first]))?;
    fetch(run, "without an offset", &group, Some(&[second]))?;
    fetch(run, "unknown and known", &group, Some(&[unknown, first]))?;
    fetch(run, "all", &group, None)?;

    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![topic.name]);
    run.unrecorded(&deletion.with_timeout_ms(30_000), 5)?;
    let again = run.topic(2)?;
    commit(run, "to the deleted topic", &group, &[first])?;
    fetch(run, "of both", &group, Some(&[first, (again.id, 0)]))
}

fn identity(producer: &Producer) -> Vec<u8> {
    [
        &producer.id.to_be_bytes()[..],
        &producer.epoch.to_be_bytes(),
    ]
    .concat()
}

fn transactional(run: &mut Run, _: i16) -> Outcome {
    let (topic, producer, group) = (run.topic(1)?, init_producer(run, "tx")?, group(run));
    wait_coordinator(run, &group)?;
    let addition = AddOffsetsToTxnRequest::default()
        .with_transactional_id(producer.name.clone())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(group.clone());
    run.unrecorded(&addition, 3)?;
    let start = [text(&producer.name), text(&group), identity(&producer)].concat();
    for (label, member, partition) in [
        ("of a member of no group", (3, "nobody"), (topic.id, 0)),
        ("an offset", (-1, ""), (topic.id, 0)),
        ("unknown partition", (-1, ""), (topic.id, 7)),
        ("unknown topic", (-1, ""), (UNKNOWN, 0)),
    ] {
        let fields: [&[u8]; 2] = [&start, &commits(member, &[partition])];
        call(run, label, (ApiKey::TxnOffsetCommit, 6), &fields)?;
    }
    fetch(run, "not stable", &group, Some(&[(topic.id, 0)]))?;
    run.unrecorded(&producer.end(true), 3).map(drop)
}

fn markers(run: &mut Run, _: i16) -> Outcome {
    let topic = run.topic(1)?;
    let indexes = list([0, 7].map(|it: i32| it.to_be_bytes().to_vec()).into_iter());
    let topics = list([[&text(&topic.name), &indexes, NO_TAGS].concat()].into_iter());
    // Producer 77 of epoch 0 aborts; coordinator epoch 0; transaction version 1.
    let marker = [
        &77_i64.to_be_bytes()[..],
        &[0; 3],
        &topics,
        &[0, 0, 0, 0, 1],
        NO_TAGS,
    ];
    let markers = list([marker.concat()].into_iter());
    call(
        run,
        "two partitions",
        (ApiKey::WriteTxnMarkers, 2),
        &[&markers],
    )
}

fn deletions(run: &mut Run, _: i16) -> Outcome {
    let (topic, group) = (run.topic(1)?, group(run));
    wait_coordinator(run, &group)?;
    commit(run, "a commit creates the group", &group, &[(topic.id, 0)])?;
    let groups = list([text(&group)].into_iter());
    call(run, "deleted", (ApiKey::DeleteGroups, 3), &[&groups])?;
    call(run, "deleted again", (ApiKey::DeleteGroups, 3), &[&groups])
}
