use super::*;
use crate::Connector;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::produce_response::BatchIndexAndErrorMessage;

fn records(count: u64) -> Vec<ProducerRecord> {
    let record = |number| ProducerRecord::new(number, None, Some(b"value".to_vec()));
    (1..=count).map(record).collect()
}

fn identified() -> Producer {
    let cluster = Cluster::unconnected(&Connector::plaintext(), "", "t", false);
    let mut producer = Producer::new(cluster, ProducerConfig::default());
    producer.config.record_noun = "line";
    producer.id = ProducerId::Assigned { id: 7, epoch: 0 };
    producer
}

fn response(code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse::default().with_error_code(code.code())
}

/// Returns the base sequence and record count of the next batch for partition 0.
fn next_batch(producer: &Producer, queues: &Queues<'_>) -> (i32, i32) {
    let batch = producer.batch(0, queues[&0].batch());
    let header = BatchHeader::parse(&batch).expect("a batch");
    (header.base_sequence, header.count)
}

#[test]
fn a_batch_never_exceeds_its_estimated_size() {
    let many = [("name", "value"), ("empty", "")].map(|it| (it.0.into(), Some(it.1.into())));
    for headers in [Vec::new(), many.to_vec()] {
        let mut producer = identified();
        producer.config.headers = headers;
        for length in [0, 1, 100, 70_000] {
            let text = vec![b'x'; length];
            let records = [Some(b"k".to_vec()), None]
                .map(|key| ProducerRecord::new(1, key, Some(text.clone())));
            let records = [&records[0], &records[1], &records[0]];

            let size = producer.batch(0, &records).len();

            let counted: usize = records.iter().map(|record| producer.bytes_of(record)).sum();
            assert!(size <= BATCH_HEADER_BYTES + counted, "{size} {counted}");
        }
    }
}

#[test]
fn a_batch_that_is_too_large_is_sent_in_halves_and_the_next_ones_are_smaller() {
    let mut producer = identified();
    let records = records(5);
    let mut queues = by_partition(&[0], 0, &records);
    let counted = 5 * producer.bytes_of(&records[0]);

    let mut sent = Vec::new();
    for code in [ErrorCode::MessageTooLarge, ErrorCode::None, ErrorCode::None] {
        sent.push(next_batch(&producer, &queues));
        let refused = producer.on_response(&response(code), &mut queues);
        assert_eq!(refused, Ok(None));
    }
    sent.push(next_batch(&producer, &queues));
    let refused = producer.on_response(&response(ErrorCode::MessageTooLarge), &mut queues);

    assert_eq!(sent, [(0, 5), (0, 2), (2, 2), (4, 1)]);
    assert_eq!((producer.sent, producer.batch_bytes_max), (4, counted / 2));
    let message = refused.expect_err("one record has no halves").message;
    assert!(
        message.starts_with("line 5 for t partition 0, 7"),
        "{message}"
    );
}

#[test]
fn a_record_that_is_refused_is_named_by_its_number() {
    let mut producer = identified();
    let records = records(3);
    let mut queues = by_partition(&[0], 0, &records);
    let wrong = BatchIndexAndErrorMessage::default().with_batch_index(1);
    let response = response(ErrorCode::InvalidRecord).with_record_errors(vec![wrong]);

    let refused = producer.on_response(&response, &mut queues);

    let message = refused.expect_err("it has no key").message;
    let head = "line 2 for t partition 0: INVALID_RECORD";
    assert!(message.starts_with(head), "{message}");
}

#[test]
fn only_an_idempotent_producer_resends_a_batch_with_an_unknown_outcome() {
    let records = records(3);
    let unsure = [
        ErrorCode::RequestTimedOut,
        ErrorCode::NotEnoughReplicasAfterAppend,
    ];
    for code in unsure {
        let mut producer = identified();
        let mut queues = by_partition(&[0], 0, &records);

        let refused = producer.on_response(&response(code), &mut queues);
        assert!(matches!(refused, Ok(Some(_))), "{refused:?}");
        assert_eq!(next_batch(&producer, &queues), (0, 3));
        let known =
            producer.on_response(&response(ErrorCode::DuplicateSequenceNumber), &mut queues);
        assert_eq!((known, producer.sent), (Ok(None), 3));

        producer.id = ProducerId::NonIdempotent;
        let mut queues = by_partition(&[0], 0, &records);
        let refused = producer.on_response(&response(code), &mut queues);
        assert!(refused.is_err(), "{refused:?}");
        let refused = producer.on_response(&response(ErrorCode::NotLeaderOrFollower), &mut queues);
        assert!(matches!(refused, Ok(Some(_))), "{refused:?}");
    }
}

#[test]
fn sequences_wrap_to_zero_after_the_maximum() {
    assert_eq!(sequence_after(5, 3), 8);
    assert_eq!(sequence_after(i32::MAX, 1), 0);
    assert_eq!(sequence_after(i32::MAX - 1, 4), 2);
}

#[test]
fn acknowledged_records_learn_their_offsets_and_others_do_not() {
    let mut records = records(3);
    records[1].partition = Some(1);
    let mut queues = by_partition(&[0, 1], 0, &records);
    let response = response(ErrorCode::None).with_base_offset(40);

    assert_eq!(identified().on_response(&response, &mut queues), Ok(None));

    let written = Vec::from_iter(records.iter().map(ProducerRecord::written));
    assert_eq!(written, [Some((0, 40)), None, Some((0, 41))]);
}
