use clap::Parser;

use super::*;
use crate::arguments::{Arguments, Command};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::fetch_response::{FetchableTopicResponse, PartitionData};

fn options(flags: &[&str]) -> Consume {
    let parsed = Arguments::parse_from([&["thalweg", "consume", "t"], flags].concat());
    match parsed.command {
        Command::Consume(options) => options,
        other => panic!("not `consume`: {other:?}"),
    }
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

/// Feeds error `code` for partition 0 to a reader at offset 7, and returns the resulting state.
fn on_error(flags: &[&str], code: ErrorCode) -> (Result<(), Failure>, Round, OffsetLookup) {
    let options = options(flags);
    let mut reader = Reader::new(&options, &[0]);
    reader.next = BTreeMap::from([(0, 7)]);
    let mut round = Round::default();
    let data = PartitionData::default().with_error_code(code.code());
    let reply = reply_with(std::iter::once(data));

    let printed = reader.print(&reply, &mut round, &mut std::io::sink());

    assert_eq!(reader.next, BTreeMap::from([(0, 7)]));
    (printed, round, reader.starts)
}

#[test]
fn until_end_stops_each_partition_where_it_ended_at_the_start() {
    let options = options(&["--until-end"]);
    let mut reader = Reader::new(&options, &[0, 1]);
    reader.ends.wanted.clear();
    reader.ends.found = BTreeMap::from([(0, 2), (1, 4)]);
    // Partition 2 was added later.
    reader.next = BTreeMap::from([(0, 1), (1, 0), (2, 0)]);
    assert_eq!(reader.unfinished(), [0, 1]);
    let mut out = Vec::new();

    let printed = reader.print(&reply(&[3, 3]), &mut Round::default(), &mut out);

    printed.expect("the write succeeds");
    assert_eq!(String::from_utf8_lossy(&out), "0-1\n1-0\n1-1\n1-2\n");
    assert_eq!(reader.next, BTreeMap::from([(0, 2), (1, 3), (2, 0)]));
    assert_eq!(reader.unfinished(), [1]);
    assert!(!reader.is_done());
}

#[test]
fn a_partition_with_an_unavailable_leader_is_not_considered_finished() {
    let options = options(&["--until-end"]);
    let mut reader = Reader::new(&options, &[0]);
    reader.assign(0, None);
    assert!(!reader.is_done(), "the start offset is unknown");

    reader.starts.wanted.clear();
    reader.next = BTreeMap::from([(0, 7)]);
    assert!(!reader.is_done(), "the end offset is unknown");

    reader.ends.wanted.clear();
    reader.ends.found = BTreeMap::from([(0, 7)]);
    assert!(reader.is_done());
}

#[test]
fn after_max_messages_the_next_offset_is_that_of_the_first_record_not_printed() {
    let options = options(&["--max-messages", "4"]);
    let mut reader = Reader::new(&options, &[0, 1]);
    reader.next = BTreeMap::from([(0, 0), (1, 0)]);
    let mut out = Vec::new();

    let printed = reader.print(&reply(&[3, 3]), &mut Round::default(), &mut out);

    printed.expect("the write succeeds");
    assert_eq!(String::from_utf8_lossy(&out), "0-0\n0-1\n0-2\n1-0\n");
    assert_eq!(reader.next, BTreeMap::from([(0, 3), (1, 1)]));
    assert!(reader.is_done());
}

#[test]
fn a_failed_write_does_not_advance_the_position() {
    let options = options(&[]);
    let mut reader = Reader::new(&options, &[0]);
    reader.next = BTreeMap::from([(0, 0)]);
    let mut full = &mut [0; 5][..];

    let printed = reader.print(&reply(&[3]), &mut Round::default(), &mut full);

    let failure = printed.expect_err("the output is full");
    assert!(failure.message.contains("standard output"), "{failure:?}");
    assert_eq!(reader.next, BTreeMap::from([(0, 1)]));
}

#[test]
fn corruption_is_fatal_and_a_leader_change_is_retried() {
    let (damaged, _, _) = on_error(&[], ErrorCode::CorruptMessage);
    let (moved, round, _) = on_error(&[], ErrorCode::NotLeaderOrFollower);

    let failure = damaged.expect_err("corruption is not retriable");
    let prefix = "t partition 0 at offset 7: CORRUPT_MESSAGE";
    assert!(failure.message.starts_with(prefix), "{failure:?}");
    assert_eq!(moved, Ok(()));
    assert!(round.trouble.is_some() && !round.served, "{round:?}");
}

#[test]
fn an_out_of_range_offset_is_fatal_only_if_given_explicitly() {
    let (overtaken, _, starts) = on_error(&["--group", "g"], ErrorCode::OffsetOutOfRange);
    let (wrong, _, _) = on_error(&["--offset", "7"], ErrorCode::OffsetOutOfRange);

    assert_eq!(overtaken, Ok(()));
    assert_eq!(starts.wanted, BTreeMap::from([(0, EARLIEST)]));
    assert!(wrong.is_err());
}

#[test]
fn a_member_resumes_after_printed_records_unless_another_has_committed_since() {
    let options = options(&["--group", "g"]);
    let mut reader = Reader::new(&options, &[0, 1, 2, 3]);
    reader.committed = BTreeMap::from([(0, 5), (1, 5)]);
    reader.next = BTreeMap::from([(0, 9), (1, 9), (2, 9), (5, 9)]);

    // Partition 2 has no committed offset, we have never read 3, 4 is new, and 5 belongs to another
    // member now.
    reader.reassign(&[0, 1, 2, 3, 4], &BTreeMap::from([(0, 5), (1, 7), (5, 1)]));

    assert_eq!(reader.next, BTreeMap::from([(0, 9), (1, 7), (2, 9)]));
    assert_eq!(reader.committed, BTreeMap::from([(0, 5), (1, 7)]));
    let begun = BTreeMap::from([(3, LATEST), (4, EARLIEST)]);
    assert_eq!(reader.starts.wanted, begun);
}
