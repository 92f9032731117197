use clap::Parser;

use super::*;
use crate::arguments::{Arguments, Command};
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::produce_response::BatchIndexAndErrorMessage;

fn options(flags: &[&str]) -> Produce {
    let parsed = Arguments::parse_from([&["thalweg", "produce", "t"], flags].concat());
    match parsed.command {
        Command::Produce(options) => options,
        other => panic!("not `produce`: {other:?}"),
    }
}

fn lines(count: u64) -> Vec<Line> {
    let lines = (1..=count).map(|number| Line::split(number, b"value", None));
    lines.collect()
}

fn identified(options: &Produce) -> Sender<'_> {
    let mut sender = Sender::new(options);
    sender.identity = Identity::Producer { id: 7, epoch: 0 };
    sender
}

fn response(code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse::default().with_error_code(code.code())
}

/// Returns the base sequence and record count of the next batch for partition 0.
fn next_batch(sender: &Sender<'_>, queues: &Queues<'_>) -> (i32, i32) {
    let batch = sender.batch(0, queues[&0].batch());
    let header = BatchHeader::parse(&batch).expect("a batch");
    (header.base_sequence, header.count)
}

#[test]
fn a_batch_never_exceeds_its_estimated_size() {
    let many = ["--header", "name=value", "--header", "empty="];
    for flags in [&[][..], &many] {
        let options = options(flags);
        let sender = identified(&options);
        for length in [0, 1, 100, 70_000] {
            let text = vec![b'x'; length];
            let lines =
                [&b"k:"[..], b""].map(|key| Line::split(1, &[key, &text].concat(), Some(b":")));
            let lines = [&lines[0], &lines[1], &lines[0]];

            let size = sender.batch(0, &lines).len();

            let counted: usize = lines.iter().map(|line| sender.bytes_of(*line)).sum();
            assert!(size <= BATCH_HEADER_BYTES + counted, "{size} {counted}");
        }
    }
}

#[test]
fn a_batch_that_is_too_large_is_sent_in_halves_and_the_next_ones_are_smaller() {
    let options = options(&[]);
    let mut sender = identified(&options);
    let lines = lines(5);
    let mut queues = sender.queues(&[0], 0, &lines);
    let counted = 5 * sender.bytes_of(&lines[0]);

    let mut sent = Vec::new();
    for code in [ErrorCode::MessageTooLarge, ErrorCode::None, ErrorCode::None] {
        sent.push(next_batch(&sender, &queues));
        let refused = sender.on_response(&response(code), &mut queues);
        assert_eq!(refused, Ok(None));
    }
    sent.push(next_batch(&sender, &queues));
    let refused = sender.on_response(&response(ErrorCode::MessageTooLarge), &mut queues);

    assert_eq!(sent, [(0, 5), (0, 2), (2, 2), (4, 1)]);
    assert_eq!((sender.sent, sender.batch_bytes_max), (4, counted / 2));
    let message = refused.expect_err("one record has no halves").message;
    assert!(
        message.starts_with("line 5 for t partition 0, 7"),
        "{message}"
    );
}

#[test]
fn a_record_that_is_refused_is_named_by_its_line() {
    let options = options(&[]);
    let mut sender = identified(&options);
    let lines = lines(3);
    let mut queues = sender.queues(&[0], 0, &lines);
    let wrong = BatchIndexAndErrorMessage::default().with_batch_index(1);
    let response = response(ErrorCode::InvalidRecord).with_record_errors(vec![wrong]);

    let refused = sender.on_response(&response, &mut queues);

    let message = refused.expect_err("it has no key").message;
    let head = "line 2 for t partition 0: INVALID_RECORD";
    assert!(message.starts_with(head), "{message}");
}

#[test]
fn only_an_idempotent_producer_resends_a_batch_with_an_unknown_outcome() {
    let options = options(&[]);
    let lines = lines(3);
    let unsure = [
        ErrorCode::RequestTimedOut,
        ErrorCode::NotEnoughReplicasAfterAppend,
    ];
    for code in unsure {
        let mut sender = identified(&options);
        let mut queues = sender.queues(&[0], 0, &lines);

        let refused = sender.on_response(&response(code), &mut queues);
        assert!(matches!(refused, Ok(Some(_))), "{refused:?}");
        assert_eq!(next_batch(&sender, &queues), (0, 3));
        let known = sender.on_response(&response(ErrorCode::DuplicateSequenceNumber), &mut queues);
        assert_eq!((known, sender.sent), (Ok(None), 3));

        sender.identity = Identity::NonIdempotent;
        let mut queues = sender.queues(&[0], 0, &lines);
        let refused = sender.on_response(&response(code), &mut queues);
        assert!(refused.is_err(), "{refused:?}");
        let refused = sender.on_response(&response(ErrorCode::NotLeaderOrFollower), &mut queues);
        assert!(matches!(refused, Ok(Some(_))), "{refused:?}");
    }
}

#[test]
fn sequences_wrap_to_zero_after_the_maximum() {
    assert_eq!(sequence_after(5, 3), 8);
    assert_eq!(sequence_after(i32::MAX, 1), 0);
    assert_eq!(sequence_after(i32::MAX - 1, 4), 2);
}
