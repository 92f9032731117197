//! Tests of pipelined requests: a response has no older offsets than the one before it.

use super::groups::{commit, commit_of, find_coordinator, group};
use super::*;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::offset_fetch_request::OffsetFetchRequestGroup;

fn latest_of(partition: i32) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_partition_index(partition);
    let topic = ListOffsetsTopic::default().with_name(name("t"));
    let topic = topic.with_partitions(vec![partition.with_timestamp(-1)]);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into());
    request.with_topics(vec![topic])
}

fn listed_offset(broker: &mut Broker, socket: SocketId) -> i64 {
    let (_, response) = broker.reply::<ListOffsetsRequest>(socket, 9);
    response.topics[0].partitions[0].offset
}

/// Kafka Streams sends this pair, and stops processing if the second offset is the lower one.
#[test]
fn list_offsets_behind_a_waiting_fetch_has_the_high_watermark_of_its_response() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    for partition in 0..2 {
        let (reader, writer) = (broker.connect(), broker.connect());
        broker.send(reader, &fetch_of(&[("t", partition, 0)], 30_000, 1), 11);
        broker.send(reader, &latest_of(partition), 9);
        broker.send(reader, &ApiVersionsRequest::default(), 0);
        assert!(broker.frame_within(reader, Span::seconds(1)).is_none());

        broker.produce(writer, "t", partition, b"new");

        let (_, fetched) = broker.reply::<FetchRequest>(reader, 11);
        assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);
        assert_eq!(listed_offset(&mut broker, reader), 1);
        broker.reply::<ApiVersionsRequest>(reader, 0);
    }
}

#[test]
fn list_offsets_behind_a_produce_counts_its_records() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();

    broker.send(socket, &produce_of("t", 0, -1, batch_of(b"new")), 9);
    broker.send(socket, &latest_of(0), 9);

    broker.reply::<ProduceRequest>(socket, 9);
    assert_eq!(listed_offset(&mut broker, socket), 1);
}

#[test]
fn offset_fetch_behind_a_commit_has_its_offset() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    find_coordinator(&mut broker);
    let socket = broker.connect();
    commit(&mut broker, socket, "g", "t", 1);
    let all = OffsetFetchRequestGroup::default().with_group_id(group("g"));
    let request = OffsetFetchRequest::default().with_groups(vec![all.with_topics(None)]);

    broker.send(socket, &commit_of("g", "t", &[(0, 2)]), 8);
    broker.send(socket, &request, 8);

    broker.reply::<OffsetCommitRequest>(socket, 8);
    let (_, fetched) = broker.reply::<OffsetFetchRequest>(socket, 8);
    let partition = &fetched.groups[0].topics[0].partitions[0];
    assert_eq!(partition.committed_offset, 2);
}
