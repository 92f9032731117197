use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{Codec, NewRecord};

#[test]
fn produced_records_are_fetched_in_order_through_any_shard() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let (left, right) = (broker.connect_to(0), broker.connect_to(1));

    for round in 0..5 {
        for partition in 0..4 {
            let socket = if round % 2 == 0 { left } else { right };
            let value = format!("{partition} {round}");
            let produced = broker.produce(socket, "t", partition, value.as_bytes());
            assert_eq!((produced.error_code, produced.base_offset), (0, round));
        }
    }

    for partition in 0..4 {
        let expected: Vec<_> = (0..5)
            .map(|round| format!("{partition} {round}").into_bytes())
            .collect();
        assert_eq!(broker.values(left, "t", partition), expected);
        assert_eq!(broker.values(right, "t", partition), expected);
    }
}

#[test]
fn pipelined_requests_are_appended_and_answered_in_order() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();

    let mut sent = Vec::new();
    for number in 0..200 {
        let batch = batch_of(format!("{number}").as_bytes());
        sent.push(broker.send(socket, &produce_of("t", number % 2, -1, batch), 9));
        if number % 10 == 0 {
            sent.push(broker.send(socket, &ApiVersionsRequest::default(), 0));
        }
    }

    let mut offsets = [0, 0];
    let mut number = 0;
    for id in sent {
        let frame = broker.frame_within(socket, TIMEOUT).expect("a reply");
        assert_eq!(client::correlation_id(&frame), Some(id));
        if let Ok((_, response)) = client::decode::<ProduceRequest>(9, frame)
            && let Some(topic) = response.responses.first()
        {
            let part = &topic.partition_responses[0];
            assert_eq!(part.base_offset, offsets[number % 2]);
            offsets[number % 2] += 1;
            number += 1;
        }
    }
    assert_eq!(offsets, [100, 100]);
}

#[test]
fn acks_0_gets_no_reply_and_is_appended_all_the_same() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();

    for partition in 0..2 {
        broker.send(
            socket,
            &produce_of("t", partition, 0, batch_of(b"quiet")),
            7,
        );
    }
    let produced = [0, 1].map(|partition| broker.produce(socket, "t", partition, b"later"));

    assert_eq!(produced.map(|it| it.base_offset), [1, 1]);
    assert_eq!(broker.values(socket, "t", 1), [b"quiet", b"later"]);
    assert!(!broker.is_closed(socket));
}

#[test]
fn acks_0_with_an_error_closes_the_connection() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();

    broker.send(socket, &produce_of("none", 0, 0, batch_of(b"x")), 7);

    assert!(broker.is_closed(socket));
}

#[test]
fn each_partition_of_a_request_gets_its_own_error() {
    let mut broker = Broker::start(2);
    broker.create_topic_with("small", 1, &[("max.message.bytes", "1000")]);
    let socket = broker.connect();
    let whole = batch_of(b"fine");
    let mut torn = whole.to_vec();
    torn[70] ^= 1;
    let cases = [
        ("small", 0, -1, whole.clone(), ErrorCode::None),
        (
            "small",
            0,
            -1,
            batch_of(&[7; 1_000]),
            ErrorCode::MessageTooLarge,
        ),
        ("small", 0, -1, Bytes::from(torn), ErrorCode::CorruptMessage),
        ("small", 0, -1, Bytes::new(), ErrorCode::InvalidRecord),
        (
            "small",
            1,
            -1,
            whole.clone(),
            ErrorCode::UnknownTopicOrPartition,
        ),
        (
            "small",
            -1,
            -1,
            whole.clone(),
            ErrorCode::UnknownTopicOrPartition,
        ),
        (
            "..",
            0,
            -1,
            whole.clone(),
            ErrorCode::UnknownTopicOrPartition,
        ),
        ("small", 0, 2, whole.clone(), ErrorCode::InvalidRequiredAcks),
        ("small", 0, 1, whole, ErrorCode::None),
    ];

    for (topic, partition, acks, batch, expected) in cases {
        let request = produce_of(topic, partition, acks, batch);
        let response = broker.call(socket, &request, 9);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!(
            part.error_code,
            expected.code(),
            "{topic} {partition} {acks}"
        );
    }
    assert_eq!(broker.values(socket, "small", 0), [b"fine", b"fine"]);
}

#[test]
fn zstd_needs_produce_7_and_min_isr_is_capped_at_the_replication_factor() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[("min.insync.replicas", "2")]);
    let socket = broker.connect();
    let zstd = BatchBuilder::new()
        .codec(Codec::Zstd)
        .value(1_760_000_000_000, b"x")
        .build();
    let cases = [
        (3, 1, zstd.clone(), ErrorCode::UnsupportedCompressionType),
        (7, 1, zstd, ErrorCode::None),
        (7, -1, batch_of(b"x"), ErrorCode::None),
    ];

    for (version, acks, batch, expected) in cases {
        let response = broker.call(socket, &produce_of("t", 0, acks, batch), version);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!(part.error_code, expected.code());
    }
}

#[test]
fn the_record_for_which_a_batch_is_refused_is_named() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    broker.create_topic("dated", 1);
    let socket = broker.connect();
    let keyed = NewRecord {
        key: Some(b"k"),
        ..NewRecord::default()
    };
    let keyless = BatchBuilder::new().record(keyed).value(0, b"x").build();
    let late = BatchBuilder::new().value(5, b"x").value(i64::MAX / 2, b"y");
    let cases = [
        ("compacted", keyless, ErrorCode::InvalidRecord, "no key"),
        (
            "dated",
            late.build(),
            ErrorCode::InvalidTimestamp,
            "message.timestamp.after.max.ms",
        ),
    ];

    for (topic, batch, code, substring) in cases {
        for version in [3, 7, 8, 9, 11] {
            let response = broker.call(socket, &produce_of(topic, 0, -1, batch.clone()), version);
            let part = &response.responses[0].partition_responses[0];
            let blamed = part.record_errors.iter().map(|one| {
                let message = one
                    .batch_index_error_message
                    .as_ref()
                    .expect("an error message");
                assert!(message.contains(substring), "{message}");
                one.batch_index
            });
            let expected: &[i32] = if version < 8 { &[] } else { &[1] };
            assert_eq!(part.error_code, code.code(), "{topic}");
            assert_eq!(blamed.collect::<Vec<_>>(), expected, "{topic} {version}");
        }
    }
}

#[test]
fn an_idempotent_producers_retry_is_answered_with_its_first_offset() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let granted = broker.call(socket, &no_transactions(), 4);
    assert_eq!((granted.error_code, granted.producer_epoch), (0, 0));
    let id = granted.producer_id.0;
    let batch = |sequence, value: &[u8]| {
        BatchBuilder::new()
            .producer(id, 0, sequence)
            .value(1_760_000_000_000, value)
            .build()
    };

    let steps = [(0, 0, 0), (1, 0, 1), (0, 0, 0), (3, 45, -1), (2, 0, 2)];
    for (sequence, code, offset) in steps {
        let request = produce_of("t", 0, -1, batch(sequence, b"v"));
        let response = broker.call(socket, &request, 9);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!((part.error_code, part.base_offset), (code, offset));
    }
    assert_eq!(broker.values(socket, "t", 0).len(), 3);
}

/// Produces an idempotent batch with this sequence, and returns the error code.
fn send_numbered(broker: &mut Broker, socket: SocketId, sequence: i32) -> i16 {
    send_as(broker, socket, 9, sequence)
}

fn send_as(broker: &mut Broker, socket: SocketId, producer_id: i64, sequence: i32) -> i16 {
    let batch = BatchBuilder::new().producer(producer_id, 0, sequence);
    let batch = batch.value(1_760_000_000_000, &[sequence as u8]).build();
    let response = broker.call(socket, &produce_of("t", 0, -1, batch), 10);
    response.responses[0].partition_responses[0].error_code
}

#[test]
fn a_batch_does_not_overtake_one_that_was_refused_before_the_topic_existed() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    let unknown = send_numbered(&mut broker, socket, 0);
    broker.create_topic("t", 1);

    let codes = [1, 0, 1].map(|sequence| send_numbered(&mut broker, socket, sequence));

    assert_eq!(unknown, ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(codes, [ErrorCode::NotLeaderOrFollower.code(), 0, 0]);
    assert_eq!(broker.values(socket, "t", 0), [[0], [1]]);
}

#[test]
fn a_batch_does_not_overtake_the_first_one_of_a_partition_however_old_that_is() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    broker.advance(Span::seconds(11));
    let socket = broker.connect();

    let codes = [1, 2, 0, 1, 2].map(|sequence| send_numbered(&mut broker, socket, sequence));

    let retry = ErrorCode::NotLeaderOrFollower.code();
    assert_eq!(codes, [retry, retry, 0, 0, 0]);
    assert_eq!(broker.values(socket, "t", 0), [[0], [1], [2]]);
}

#[test]
fn a_new_producer_starts_at_sequence_zero_however_often_it_sends_a_later_batch() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let id = broker.call(socket, &no_transactions(), 4).producer_id.0;

    let codes = [1, 1, 1, 0, 1].map(|sequence| send_as(&mut broker, socket, id, sequence));

    let retry = ErrorCode::NotLeaderOrFollower.code();
    let out_of_order = ErrorCode::OutOfOrderSequenceNumber.code();
    assert_eq!(codes[..2], [retry, out_of_order]);
    assert_ne!(codes[2], 0);
    assert_eq!(codes[3..], [0, 0]);
    assert_eq!(broker.values(socket, "t", 0), [[0], [1]]);
}

/// OUT_OF_ORDER_SEQUENCE_NUMBER for its oldest batch is fatal for librdkafka.
#[test]
fn a_producer_continues_its_sequence_in_a_topic_that_was_created_again() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let id = broker.call(socket, &no_transactions(), 4).producer_id.0;
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);
    assert_eq!(broker.call(socket, &deletion, 5).responses[0].error_code, 0);
    broker.create_topic("t", 1);

    let codes = [57, 58, 57, 58].map(|sequence| send_as(&mut broker, socket, id, sequence));

    let retry = ErrorCode::NotLeaderOrFollower.code();
    assert_eq!(codes, [retry, retry, 0, 0]);
    assert_eq!(broker.values(socket, "t", 0), [[57], [58]]);
}

#[test]
fn producer_ids_are_unique_across_shards() {
    let mut broker = Broker::start(2);
    let mut seen = std::collections::BTreeSet::new();

    for shard in [0, 1, 0, 1] {
        let socket = broker.connect_to(shard);
        let ids: Vec<i32> = (0..10)
            .map(|_| broker.send(socket, &no_transactions(), 4))
            .collect();
        for _ in ids {
            let (_, granted) = broker.reply::<InitProducerIdRequest>(socket, 4);
            assert_eq!(granted.error_code, 0);
            assert!(seen.insert(granted.producer_id.0), "an id given twice");
        }
    }
}

#[test]
fn empty_directories_with_the_same_cluster_id_give_out_different_producer_ids() {
    let [one, other] = [1, 2].map(|seed| {
        let mut broker = Broker::start(1);
        broker.world = World::new(seed, 1, DiskFaults::NONE);
        broker.boot(1);
        let socket = broker.connect();
        broker.call(socket, &no_transactions(), 4).producer_id.0
    });

    assert!((one - other).abs() >= 1 << 20, "{one} and {other}");
}

fn no_transactions() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None)
}

#[test]
fn batches_with_invalid_headers_are_rejected_with_kafkas_codes() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let changed = |change: fn(&mut Vec<u8>)| {
        let mut bytes = batch_of(b"honest").to_vec();
        change(&mut bytes);
        let checksum = thalweg_base::crc::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
        Bytes::from(bytes)
    };
    let twice = [&batch_of(b"a")[..], &batch_of(b"b")[..]].concat();
    let control = BatchBuilder::new().control().value(0, b"x").build();
    let invalid = ErrorCode::InvalidRecord;
    let corrupt = ErrorCode::CorruptMessage;
    let cases = [
        ("magic 0", changed(|bytes| bytes[16] = 0), invalid),
        ("magic 1", changed(|bytes| bytes[16] = 1), invalid),
        ("magic 9", changed(|bytes| bytes[16] = 9), corrupt),
        ("count", changed(|bytes| bytes[60] = 2), invalid),
        ("last delta", changed(|bytes| bytes[26] = 3), invalid),
        ("length", changed(|bytes| bytes[11] -= 1), invalid),
        ("negative length", changed(|bytes| bytes[8] = 0x80), corrupt),
        ("two batches", Bytes::from(twice), invalid),
        ("control", control, invalid),
        ("few bytes", Bytes::from_static(&[0; 30]), invalid),
    ];

    for (what, batch, expected) in cases {
        let response = broker.call(socket, &produce_of("t", 0, -1, batch), 9);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!(part.error_code, expected.code(), "{what}");
        assert!(part.error_message.is_some(), "{what}");
    }
    assert!(broker.values(socket, "t", 0).is_empty());
}

#[test]
fn a_request_of_many_partitions_is_answered_part_by_part_in_its_order() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 8);
    let socket = broker.connect();
    let mut request = produce_of("t", 0, -1, batch_of(b"x"));
    let part = request.topic_data[0].partition_data[0].clone();
    let parts = [3, 99, 0, 7, 3, 5].map(|index| part.clone().with_index(index));
    request.topic_data[0].partition_data = parts.to_vec();

    let response = broker.call(socket, &request, 13 - 1);

    let results: Vec<_> = response.responses[0]
        .partition_responses
        .iter()
        .map(|part| (part.index, part.error_code, part.base_offset))
        .collect();
    let expected = [
        (3, 0, 0),
        (99, 3, -1),
        (0, 0, 0),
        (7, 0, 0),
        (3, 0, 1),
        (5, 0, 0),
    ];
    assert_eq!(results, expected);
}

/// Builds a Produce request with one batch of `bytes` for each of the first `partitions`.
fn large(topic: &str, partitions: i32, bytes: usize, mark: u8) -> ProduceRequest {
    let value = vec![mark; bytes];
    let part = |index| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch_of(&value)))
    };
    let topic = TopicProduceData::default()
        .with_name(name(topic))
        .with_partition_data((0..partitions).map(part).collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

#[test]
fn a_large_produce_is_sliced_in_order_and_does_not_block_others() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 6);
    let (large_one, other) = (broker.connect(), broker.connect());
    broker.advance(Span::millis(1));

    let first = broker.send(large_one, &large("t", 6, 900_000, 1), 9);
    let second = broker.send(large_one, &large("t", 6, 10, 2), 9);
    let mut interleaved = 0;
    while broker.frame_within(large_one, Span::millis(0)).is_none() {
        broker.produce(other, "t", 5, b"beside");
        interleaved += 1;
        assert!(interleaved < 1_000, "the large one is never answered");
    }

    let (id, reply) = broker.reply::<ProduceRequest>(large_one, 9);
    assert_eq!(id, second, "{first} was answered before");
    assert_eq!(reply.responses[0].partition_responses.len(), 6);
    assert!(interleaved > 0);
    for partition in 0..5 {
        let marks: Vec<u8> = (broker.values(other, "t", partition).iter())
            .map(|value| value[0])
            .collect();
        assert_eq!(marks, [1, 2], "partition {partition}");
    }
}

#[test]
fn a_disconnect_during_a_large_produce_does_not_affect_others() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 6);
    let (large_one, other) = (broker.connect(), broker.connect());
    broker.advance(Span::millis(1));

    broker.send(large_one, &large("t", 6, 900_000, 1), 9);
    broker.advance(Span::millis(1));
    broker.world.reset(large_one);
    broker.produce(other, "t", 0, b"after");

    assert_eq!(
        broker.values(other, "t", 0).last().map(Vec::as_slice),
        Some(&b"after"[..])
    );
}

/// Builds a small gzip batch of 1 MiB records, all with a key except the one at `keyless`.
fn compressed(records: usize, keyless: Option<usize>) -> Bytes {
    let value = vec![0; 1 << 20];
    let mut batch = BatchBuilder::new().codec(Codec::Gzip);
    for record in 0..records {
        batch.push(NewRecord {
            timestamp: 1_760_000_000_000,
            key: (keyless != Some(record)).then_some(b"key"),
            value: Some(&value),
            headers: &[],
        });
    }
    batch.build()
}

#[test]
fn records_are_checked_over_many_turns_and_other_connections_do_not_wait() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    broker.create_topic("t", 1);
    let (slow, other) = (broker.connect(), broker.connect());
    broker.advance(Span::millis(1));

    for records in [32, 1] {
        let request = produce_of("compacted", 0, -1, compressed(records, None));
        broker.send(slow, &request, 9);
    }
    let mut interleaved = 0;
    let first = loop {
        if let Some(frame) = broker.take_frame(slow) {
            break frame;
        }
        broker.produce(other, "t", 0, b"beside");
        interleaved += 1;
        assert!(interleaved < 1_000, "the slow one is never answered");
    };

    let (_, first) = client::decode::<ProduceRequest>(9, first).expect("it decodes");
    let (_, second) = broker.reply::<ProduceRequest>(slow, 9);
    let offsets = [first, second].map(|reply| {
        let part = &reply.responses[0].partition_responses[0];
        (part.error_code, part.base_offset)
    });
    assert_eq!(offsets, [(0, 0), (0, 32)], "in their order");
    assert!(interleaved > 2, "{interleaved}");
}

#[test]
fn a_record_without_a_key_is_named_though_many_come_before_it() {
    let mut broker = Broker::start(2);
    broker.create_topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    let socket = broker.connect();

    let refused = produce_of("compacted", 0, -1, compressed(6, Some(4)));
    let refused = broker.call(socket, &refused, 9);
    let accepted = broker.call(
        socket,
        &produce_of("compacted", 0, -1, compressed(6, None)),
        9,
    );

    let part = &refused.responses[0].partition_responses[0];
    assert_eq!(part.error_code, ErrorCode::InvalidRecord.code());
    assert_eq!(part.record_errors[0].batch_index, 4);
    let part = &accepted.responses[0].partition_responses[0];
    assert_eq!((part.error_code, part.base_offset), (0, 0));
}

#[test]
fn large_batches_of_several_connections_are_all_checked_and_appended() {
    let mut broker = Broker::start(2);
    broker.create_topic_with("compacted", 1, &[("cleanup.policy", "compact")]);
    let sockets = [(); 4].map(|()| broker.connect());

    for socket in sockets {
        broker.send(
            socket,
            &produce_of("compacted", 0, -1, compressed(3, None)),
            9,
        );
    }
    let mut offsets = sockets.map(|socket| {
        let (_, reply) = broker.reply::<ProduceRequest>(socket, 9);
        reply.responses[0].partition_responses[0].base_offset
    });

    offsets.sort_unstable();
    assert_eq!(offsets, [0, 3, 6, 9]);
}
