//! Share groups (KIP-932): members, sessions, acknowledgements and offsets.

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request as deletion;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, GroupId,
    ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;
use thalweg_wire::batch::{self, BatchBuilder, BatchHeader};
use thalweg_wire::shares::{
    AcknowledgementBatch, DescribeShareGroupOffsetsRequest, GroupToDescribe, NamedPartition,
    NamedTopic, ShareAcknowledgeRequest, ShareFetchRequest, TopicToDescribe,
};

use super::Case;
use super::configs::{GROUP, SET, await_config, edit};
use super::groups::{group, wait_coordinator};
use super::helpers::*;
use crate::run::{Outcome, Run, Stop, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::ShareGroupHeartbeat, "members", members),
    Case::new(ApiKey::ShareGroupDescribe, "described", described),
    Case::new(ApiKey::ShareFetch, "fetches", fetches),
    Case::new(ApiKey::ShareAcknowledge, "verdicts", acknowledgements),
    Case::new(ApiKey::ShareAcknowledge, "dead-letters", dead_letters).since(2),
    Case::new(ApiKey::DescribeShareGroupOffsets, "offsets", offsets),
    Case::new(ApiKey::AlterShareGroupOffsets, "altered", altered),
    Case::new(ApiKey::DeleteShareGroupOffsets, "deleted", deleted),
];

/// The member id. Kafka requires a base64-encoded UUID.
const MEMBER: StrBytes = StrBytes::from_static_str("AAAAAAAAAAAAAAAAAAAAAQ");
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

fn heartbeat(group: &GroupId, epoch: i32, topics: Option<&[&Topic]>) -> ShareGroupHeartbeatRequest {
    let names = topics.map(|topics| topics.iter().map(|topic| topic.name.clone()).collect());
    ShareGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id(MEMBER)
        .with_member_epoch(epoch)
        .with_subscribed_topic_names(names)
}

/// Creates a share group with one member that is assigned `topic`.
fn joined(run: &mut Run, topic: &Topic) -> Result<GroupId, Stop> {
    let group = group(run);
    wait_coordinator(run, &group)?;
    run.wait("a member of a share group", |run| {
        let reply = run.unrecorded(&heartbeat(&group, 0, Some(&[topic])), 1)?;
        let has_any = reply
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty());
        Ok((reply.error_code == 0 && has_any).then_some(()))
    })?;
    Ok(group)
}

fn members(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(2)?;
    let group = joined(run, &topic)?;
    run.call("unknown epoch", &heartbeat(&group, 99, None), version)?;
    run.call("below all epochs", &heartbeat(&group, -2, None), version)?;
    run.call("no topics", &heartbeat(&group, 0, None), version)?;
    let nobody = heartbeat(&group, 1, None);
    let unknown = nobody.clone().with_member_id("another".into());
    run.call("unknown member", &unknown, version)?;
    let unnamed = nobody.clone().with_member_id(StrBytes::default());
    run.call("no member", &unnamed, version)?;
    let no_group = nobody.with_group_id(GroupId::default());
    run.call("no group", &no_group, version)?;
    run.call("leave", &heartbeat(&group, -1, None), version)?;
    run.call("leave again", &heartbeat(&group, -1, None), version)?;
    Ok(())
}

fn described(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(2)?;
    let group = joined(run, &topic)?;
    let unknown = GroupId(run.name("unknown"));
    let request = ShareGroupDescribeRequest::default()
        .with_group_ids(vec![group, unknown])
        .with_include_authorized_operations(true);
    run.call("one and none", &request, version)?;
    Ok(())
}

type Acks<'a> = &'a [(i64, i64, &'a [i8])];

fn named(topic: &Topic, acks: Acks<'_>) -> NamedTopic {
    let batches = acks
        .iter()
        .map(|(first, last, kinds)| AcknowledgementBatch {
            first_offset: *first,
            last_offset: *last,
            acknowledge_types: kinds.to_vec(),
            ..Default::default()
        });
    let part = NamedPartition {
        acknowledgement_batches: batches.collect(),
        ..Default::default()
    };
    NamedTopic {
        topic_id: topic.id,
        partitions: vec![part],
        ..Default::default()
    }
}

fn fetch_of(group: &GroupId, topic: &Topic, epoch: i32, acks: Acks<'_>) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some(group.0.clone()),
        member_id: Some(MEMBER),
        share_session_epoch: epoch,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1 << 20,
        max_records: 100,
        batch_size: 100,
        topics: vec![named(topic, acks)],
        ..Default::default()
    }
}

fn fetches(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(1)?;
    let group = joined(run, &topic)?;
    run.call("no session", &fetch_of(&group, &topic, 1, &[]), version)?;
    let early = fetch_of(&group, &topic, 0, &[(0, 0, &[ACCEPT])]);
    run.call("acknowledgements first", &early, version)?;
    run.call("nothing", &fetch_of(&group, &topic, 0, &[]), version)?;
    run.unrecorded(&produce(9, &topic, vec![(0, Some(batch(run, 4)))]), 9)?;
    run.call("four", &fetch_of(&group, &topic, 1, &[]), version)?;
    let mixed = [ACCEPT, RELEASE, ACCEPT, ACCEPT];
    let mixed = fetch_of(&group, &topic, 2, &[(0, 3, &mixed)]);
    run.call("one again", &mixed, version)?;
    run.call("old epoch", &fetch_of(&group, &topic, 2, &[]), version)?;
    let nowhere = unknown_topic(run);
    run.call(
        "unknown topic",
        &fetch_of(&group, &nowhere, 3, &[]),
        version,
    )?;
    let unnamed = ShareFetchRequest {
        group_id: None,
        ..fetch_of(&group, &topic, 4, &[])
    };
    run.call("no group", &unnamed, version)?;
    if version >= 2 {
        run.unrecorded(&produce(9, &topic, vec![(0, Some(batch(run, 4)))]), 9)?;
        let mut strict = fetch_of(&group, &topic, 4, &[]);
        (strict.share_acquire_mode, strict.max_records) = (1, 2);
        run.call("two of four", &strict, version)?;
    }
    let last = fetch_of(&group, &topic, -1, &[(1, 1, &[ACCEPT])]);
    run.call("end", &last, version)?;
    run.call("after the end", &fetch_of(&group, &topic, 4, &[]), version)?;
    Ok(())
}

fn ack_of(group: &GroupId, topic: &Topic, epoch: i32, acks: Acks<'_>) -> ShareAcknowledgeRequest {
    ShareAcknowledgeRequest {
        group_id: Some(group.0.clone()),
        member_id: Some(MEMBER),
        share_session_epoch: epoch,
        topics: vec![named(topic, acks)],
        ..Default::default()
    }
}

fn acknowledgements(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(1)?;
    let group = joined(run, &topic)?;
    let accept = |epoch, first, last| ack_of(&group, &topic, epoch, &[(first, last, &[ACCEPT])]);
    run.call("no session", &accept(1, 0, 0), version)?;
    run.call("first epoch", &accept(0, 0, 0), version)?;
    run.call("begin", &fetch_of(&group, &topic, 0, &[]), 1)?;
    run.unrecorded(&produce(9, &topic, vec![(0, Some(batch(run, 4)))]), 9)?;
    run.call("four", &fetch_of(&group, &topic, 1, &[]), 1)?;
    run.call("one", &accept(2, 0, 0), version)?;
    run.call("the same", &accept(3, 0, 0), version)?;
    run.call("beyond the end", &accept(4, 3, 9), version)?;
    run.call("backwards", &accept(5, 3, 2), version)?;
    let odd = ack_of(&group, &topic, 6, &[(1, 1, &[9])]);
    run.call("unknown type", &odd, version)?;
    let few = ack_of(&group, &topic, 7, &[(1, 3, &[ACCEPT, ACCEPT])]);
    run.call("too few types", &few, version)?;
    let mut renewal = ack_of(&group, &topic, 8, &[(1, 1, &[RENEW])]);
    run.call("renewed unsaid", &renewal, version)?;
    if version >= 2 {
        (renewal.share_session_epoch, renewal.is_renew_ack) = (9, true);
        run.call("renewed", &renewal, version)?;
        let mut fetch = fetch_of(&group, &topic, 10, &[(1, 2, &[RENEW])]);
        fetch.is_renew_ack = true;
        run.call("renewed with records", &fetch, version)?;
        (fetch.max_wait_ms, fetch.min_bytes) = (0, 0);
        (fetch.max_bytes, fetch.max_records) = (0, 0);
        run.call("renewed without", &fetch, version)?;
    }
    run.call("end", &accept(-1, 1, 3), version)?;
    Ok(())
}

/// Rejects records that fit in the dead-letter topic one by one, but not in one batch.
fn dead_letters(run: &mut Run, version: i16) -> Outcome {
    let sizes = [&[10_000; 20][..], &[900_000]].concat();
    let topic = run.topic_with("topic", 1, &[("max.message.bytes", "2000000")])?;
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    let letters = run.create_topic(
        TopicName(format!("dlq.{}", run.name("letters")).into()),
        1,
        &enabled,
    )?;
    let name = group(run);
    for (key, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", letters.name.as_str()),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        run.unrecorded(&edit(GROUP, &name, &[(key, SET, Some(value))]), 1)?;
        await_config(run, (GROUP, &name), key, Some(value))?;
    }
    let add = |batch: BatchBuilder, size: &usize| batch.value(run.now, &vec![b'v'; *size]);
    fill(
        run,
        &topic,
        0,
        sizes.iter().fold(BatchBuilder::new(), add).build(),
    )?;
    let group = joined(run, &topic)?;
    let mut request = fetch_of(&group, &topic, 0, &[]);
    request.max_wait_ms = 15_000;
    run.send_on(0, &request, version)?;
    run.skip_response(0)?;

    let all = ack_of(&group, &topic, 1, &[(0, sizes.len() as i64 - 1, &[REJECT])]);
    run.call("rejected", &all, version)?;

    let copied = run.wait("the dead letters", |run| {
        let found = value_sizes(run, &letters)?;
        Ok((found.len() >= sizes.len()).then_some(found))
    })?;
    run.record_part("the sizes of their values", &copied);
    Ok(())
}

/// Returns the size of each value in a topic's first partition.
fn value_sizes(run: &Run, topic: &Topic) -> Result<Vec<usize>, Stop> {
    let mut request = fetch(12, topic, &[(0, 0)]).with_max_bytes(4 << 20);
    request.topics[0].partitions[0].partition_max_bytes = 4 << 20;
    let topics = run.unrecorded(&request, 12)?.responses.into_iter();
    let mut sets = topics
        .flat_map(|it| it.partitions)
        .filter_map(|it| it.records);
    let (mut rest, mut sizes) = (sets.next().unwrap_or_default(), Vec::new());
    while let Ok(header) = BatchHeader::parse(&rest) {
        let whole = rest.split_to(rest.len().min(12 + header.batch_length as usize));
        let records = batch::records(&whole, 4 << 20).into_iter().flatten();
        sizes.extend(
            records
                .flatten()
                .map(|it| it.value.map_or(0, |it| it.len())),
        );
    }
    Ok(sizes)
}

/// Builds a DescribeShareGroupOffsets request for `parts`, or for all partitions if `None`.
pub fn offsets_of(
    group: &GroupId,
    parts: Option<(&Topic, &[i32])>,
) -> DescribeShareGroupOffsetsRequest {
    let topics = parts.map(|(topic, partitions)| {
        let topic = TopicToDescribe {
            topic_name: topic.name.0.clone(),
            partitions: partitions.to_vec(),
            ..Default::default()
        };
        vec![topic]
    });
    let group = GroupToDescribe {
        group_id: group.0.clone(),
        topics,
        ..Default::default()
    };
    DescribeShareGroupOffsetsRequest {
        groups: vec![group],
        ..Default::default()
    }
}

fn offsets(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(1)?;
    let group = joined(run, &topic)?;
    let unknown = GroupId(run.name("unknown"));
    run.call("unknown group", &offsets_of(&unknown, None), version)?;
    let nowhere = unknown_topic(run);
    let request = offsets_of(&group, Some((&nowhere, &[0])));
    run.call("unknown topic", &request, version)?;
    let known = offsets_of(&group, Some((&topic, &[0])));
    run.call("nothing read", &known, version)?;

    run.call("begin", &fetch_of(&group, &topic, 0, &[]), 1)?;
    run.unrecorded(&produce(9, &topic, vec![(0, Some(batch(run, 6)))]), 9)?;
    run.call("six", &fetch_of(&group, &topic, 1, &[]), 1)?;
    let acks = [RELEASE, ACCEPT, RELEASE, REJECT];
    let acks = ack_of(&group, &topic, 2, &[(0, 3, &acks)]);
    run.call("four verdicts", &acks, 1)?;
    run.call("two of six", &known, version)?;
    run.call("all topics", &offsets_of(&group, None), version)?;

    let mut end = ack_of(&group, &topic, -1, &[]);
    end.topics.clear();
    run.call("end", &end, 1)?;
    run.unrecorded(&heartbeat(&group, -1, None), 1)?;
    run.unrecorded(&altered_to(&group, &topic, (0, 2)), 0)?;
    run.call("sent elsewhere", &known, version)?;
    Ok(())
}

/// Builds a request that sets the group's start offset in one partition.
pub fn altered_to(
    group: &GroupId,
    topic: &Topic,
    (index, offset): (i32, i64),
) -> AlterShareGroupOffsetsRequest {
    let part = AlterShareGroupOffsetsRequestPartition::default()
        .with_partition_index(index)
        .with_start_offset(offset);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic.name.clone())
        .with_partitions(vec![part]);
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group.clone())
        .with_topics(vec![topic])
}

fn altered(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(1)?;
    let group = joined(run, &topic)?;
    let alter = |group: &GroupId, topic: &Topic, index| altered_to(group, topic, (index, 0));
    run.call("with a member", &alter(&group, &topic, 0), version)?;
    run.unrecorded(&heartbeat(&group, -1, None), 1)?;
    run.call("alone", &alter(&group, &topic, 0), version)?;
    run.call("unknown partition", &alter(&group, &topic, 7), version)?;
    let nowhere = unknown_topic(run);
    run.call("unknown topic", &alter(&group, &nowhere, 0), version)?;
    let unknown = GroupId(run.name("unknown"));
    run.call("unknown group", &alter(&unknown, &topic, 0), version)?;
    Ok(())
}

fn deleted(run: &mut Run, version: i16) -> Outcome {
    let topic = run.assignable_topic(1)?;
    let group = joined(run, &topic)?;
    let delete = |group: &GroupId, topic: &Topic| {
        let topic = deletion::DeleteShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic.name.clone());
        DeleteShareGroupOffsetsRequest::default()
            .with_group_id(group.clone())
            .with_topics(vec![topic])
    };
    run.call("with a member", &delete(&group, &topic), version)?;
    run.unrecorded(&heartbeat(&group, -1, None), 1)?;
    run.call("alone", &delete(&group, &topic), version)?;
    let nowhere = unknown_topic(run);
    run.call("unknown topic", &delete(&group, &nowhere), version)?;
    let unknown = GroupId(run.name("unknown"));
    run.call("unknown group", &delete(&unknown, &topic), version)?;
    Ok(())
}
