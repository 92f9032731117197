use std::io::Write;

use super::*;
use crate::Connector;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::fetch_response::{FetchableTopicResponse, PartitionData};

/// Returns a consumer whose partitions have no leader, so that it connects to nothing.
fn consumer(partitions: &[i32], configure: impl Fn(&mut ConsumerConfig)) -> Consumer {
    let mut config = ConsumerConfig::default();
    configure(&mut config);
    let cluster = Cluster::unconnected(&Connector::plaintext(), "", "t", false);
    Consumer::open(cluster, config, partitions).expect("a missing leader is retried")
}

/// Passes `reply` to `consumer`, and writes each value to `out` as a line.
fn print(
    consumer: &mut Consumer,
    reply: &FetchResponse,
    round: &mut Round,
    out: &mut impl Write,
) -> Result<(), Failure> {
    consumer.on_response(reply, round, &mut |_, record| {
        let line = [record.value.as_deref().unwrap_or_default(), b"\n"].concat();
        out.write_all(&line)
            .map_err(|_| Failure::failed("standard output is full"))
    })
}

fn reply_with(partitions: impl Iterator<Item = PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse::default().with_partitions(partitions.collect());
    FetchResponse::default().with_responses(vec![topic])
}

/// Builds a response with one batch per partition, of `counts` records starting at offset 0.
fn reply(counts: &[i64]) -> FetchResponse {
    reply_with(counts.iter().zip(0..).map(|(count, partition)| {
        let batch = (0..*count).fold(BatchBuilder::new(), |batch, offset| {
            batch.value(0, format!("{partition}-{offset}").as_bytes())
        });
        PartitionData::default()
            .with_partition_index(partition)
            .with_records(Some(batch.build()))
    }))
}

/// Feeds error `code` for partition 0 to a consumer at offset 7, and returns the resulting state.
fn on_error(
    on_reset: Option<fn(&str)>,
    code: ErrorCode,
) -> (Result<(), Failure>, Round, OffsetLookup) {
    let mut consumer = consumer(&[0], |it| it.on_reset = on_reset);
    consumer.positions = BTreeMap::from([(0, 7)]);
    let mut round = Round::default();
    let data = PartitionData::default().with_error_code(code.code());
    let reply = reply_with(std::iter::once(data));

    let printed = print(&mut consumer, &reply, &mut round, &mut std::io::sink());

    assert_eq!(consumer.positions, BTreeMap::from([(0, 7)]));
    (printed, round, consumer.starts)
}

#[test]
fn until_end_stops_each_partition_where_it_ended_at_the_start() {
    let mut consumer = consumer(&[0, 1], |it| it.stops_at_end = true);
    consumer.ends.wanted.clear();
    consumer.ends.found = BTreeMap::from([(0, 2), (1, 4)]);
    // Partition 2 was added later.
    consumer.positions = BTreeMap::from([(0, 1), (1, 0), (2, 0)]);
    assert_eq!(consumer.unfinished(), [0, 1]);
    let mut out = Vec::new();

    let printed = print(
        &mut consumer,
        &reply(&[3, 3]),
        &mut Round::default(),
        &mut out,
    );

    printed.expect("the write succeeds");
    assert_eq!(String::from_utf8_lossy(&out), "0-1\n1-0\n1-1\n1-2\n");
    assert_eq!(consumer.positions, BTreeMap::from([(0, 2), (1, 3), (2, 0)]));
    assert_eq!(consumer.unfinished(), [1]);
    assert!(!consumer.is_done());
}

#[test]
fn a_partition_with_an_unavailable_leader_is_not_considered_finished() {
    let mut consumer = consumer(&[0], |it| it.stops_at_end = true);
    consumer.assign(0, None);
    assert!(!consumer.is_done(), "the start offset is unknown");

    consumer.starts.wanted.clear();
    consumer.positions = BTreeMap::from([(0, 7)]);
    assert!(!consumer.is_done(), "the end offset is unknown");

    consumer.ends.wanted.clear();
    consumer.ends.found = BTreeMap::from([(0, 7)]);
    assert!(consumer.is_done());
}

#[test]
fn after_max_messages_the_next_offset_is_that_of_the_first_record_not_printed() {
    let mut consumer = consumer(&[0, 1], |it| it.records_max = Some(4));
    consumer.positions = BTreeMap::from([(0, 0), (1, 0)]);
    let mut out = Vec::new();

    let printed = print(
        &mut consumer,
        &reply(&[3, 3]),
        &mut Round::default(),
        &mut out,
    );

    printed.expect("the write succeeds");
    assert_eq!(String::from_utf8_lossy(&out), "0-0\n0-1\n0-2\n1-0\n");
    assert_eq!(consumer.positions, BTreeMap::from([(0, 3), (1, 1)]));
    assert!(consumer.is_done());
}

#[test]
fn a_failed_write_does_not_advance_the_position() {
    let mut consumer = consumer(&[0], |_| {});
    consumer.positions = BTreeMap::from([(0, 0)]);
    let mut full = &mut [0; 5][..];

    let printed = print(
        &mut consumer,
        &reply(&[3]),
        &mut Round::default(),
        &mut full,
    );

    let failure = printed.expect_err("the output is full");
    assert!(failure.message.contains("standard output"), "{failure:?}");
    assert_eq!(consumer.positions, BTreeMap::from([(0, 1)]));
}

#[test]
fn corruption_is_fatal_and_a_leader_change_is_retried() {
    let (damaged, _, _) = on_error(Some(|_| {}), ErrorCode::CorruptMessage);
    let (moved, round, _) = on_error(Some(|_| {}), ErrorCode::NotLeaderOrFollower);

    let failure = damaged.expect_err("corruption is not retriable");
    let prefix = "t partition 0 at offset 7: CORRUPT_MESSAGE";
    assert!(failure.message.starts_with(prefix), "{failure:?}");
    assert_eq!(moved, Ok(()));
    assert!(round.trouble.is_some() && !round.served, "{round:?}");
}

#[test]
fn an_out_of_range_offset_is_fatal_only_without_a_reset() {
    let (overtaken, _, starts) = on_error(Some(|_| {}), ErrorCode::OffsetOutOfRange);
    let (wrong, _, _) = on_error(None, ErrorCode::OffsetOutOfRange);

    assert_eq!(overtaken, Ok(()));
    assert_eq!(starts.wanted, BTreeMap::from([(0, EARLIEST)]));
    assert!(wrong.is_err());
}

#[test]
fn a_member_resumes_after_printed_records_unless_another_has_committed_since() {
    let mut consumer = consumer(&[0, 1, 2, 3], |_| {});
    consumer.committed = BTreeMap::from([(0, 5), (1, 5)]);
    consumer.positions = BTreeMap::from([(0, 9), (1, 9), (2, 9), (5, 9)]);

    // Partition 2 has no committed offset, we have never read 3, 4 is new, and 5 belongs to another
    // member now.
    consumer.reassign(&[0, 1, 2, 3, 4], &BTreeMap::from([(0, 5), (1, 7), (5, 1)]));

    assert_eq!(consumer.positions, BTreeMap::from([(0, 9), (1, 7), (2, 9)]));
    assert_eq!(consumer.committed, BTreeMap::from([(0, 5), (1, 7)]));
    let begun = BTreeMap::from([(3, LATEST), (4, EARLIEST)]);
    assert_eq!(consumer.starts.wanted, begun);
}

#[test]
fn an_empty_response_below_the_end_keeps_the_position_and_is_not_the_end() {
    let after_empty_response = |position| {
        let mut consumer = consumer(&[0], |_| {});
        consumer.positions = BTreeMap::from([(0, position)]);
        let data = PartitionData::default().with_high_watermark(9);
        let reply = reply_with(std::iter::once(data.with_log_start_offset(-1)));
        let (mut round, mut out) = (Round::default(), std::io::sink());
        print(&mut consumer, &reply, &mut round, &mut out).expect("it is no error");
        (consumer.positions[&0], consumer.is_behind)
    };

    assert_eq!(after_empty_response(7), (7, true));
    assert_eq!(after_empty_response(9), (9, false));
}
