//! Tests of batch recompression for `compression.type`.

use super::*;
use thalweg_admin::{BrokerConfig, BrokerKey};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BatchHeader, Codec};

const TIME: i64 = 1_760_000_000_000;

/// Returns the codec's name in `compression.type`.
fn config_value(codec: Codec) -> &'static str {
    match codec {
        Codec::None => "uncompressed",
        packed => packed.name(),
    }
}

/// Returns the codec of each stored batch of a partition.
fn stored(broker: &mut Broker, socket: SocketId, topic: &str, partition: i32) -> Vec<Codec> {
    let request = fetch_of(&[(topic, partition, 0)], 0, 0);
    let response = broker.call(socket, &request, 11);
    let part = &response.responses[0].partitions[0];
    let mut rest = part.records.clone().unwrap_or_default();
    let mut codecs = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::parse(&rest).expect("a batch");
        codecs.push(header.codec().expect("a codec"));
        rest = rest.split_off(header.size().expect("a size"));
    }
    codecs
}

fn compressed(codec: Codec, value: &[u8]) -> Bytes {
    BatchBuilder::new().codec(codec).value(TIME, value).build()
}

/// Builds one Produce request for several partitions of a topic.
fn produce_all(topic: &str, batches: Vec<(i32, Bytes)>) -> ProduceRequest {
    let parts = batches.into_iter().map(|(partition, batch)| {
        PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch))
    });
    let topic = TopicProduceData::default()
        .with_name(name(topic))
        .with_partition_data(parts.collect());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

#[test]
fn a_topic_stores_every_batch_in_its_configured_codec() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    for codec in Codec::ALL {
        let topic = config_value(codec);
        broker.create_topic_with(topic, 5, &[("compression.type", topic)]);
        // Each partition gets a batch of another codec, all in one request.
        let batches = Codec::ALL.into_iter().zip(0..);
        let batches = batches.map(|(from, partition)| (partition, compressed(from, b"a value")));

        let response = broker.call(socket, &produce_all(topic, batches.collect()), 9);

        for part in &response.responses[0].partition_responses {
            assert_eq!((part.error_code, part.base_offset), (0, 0), "{part:?}");
        }
        for partition in 0..5 {
            assert_eq!(stored(&mut broker, socket, topic, partition), [codec]);
            assert_eq!(broker.values(socket, topic, partition), [b"a value"]);
        }
    }
}

#[test]
fn the_brokers_compression_type_is_the_default_for_topics() {
    let mut broker = Broker::start_with(1, |config| {
        let key = BrokerKey::find("compression.type").expect("a key");
        let mut broker = BrokerConfig::default();
        broker.set(key, "zstd").expect("a value");
        config.broker = Arc::new(broker);
    });
    let socket = broker.connect();
    let cases = [
        ("plain", &[][..], Codec::Zstd),
        ("kept", &[("compression.type", "producer")], Codec::Gzip),
        ("own", &[("compression.type", "lz4")], Codec::Lz4),
    ];

    for (topic, configs, codec) in cases {
        broker.create_topic_with(topic, 1, configs);
        let request = produce_of(topic, 0, -1, compressed(Codec::Gzip, b"x"));
        broker.call(socket, &request, 9);
        assert_eq!(stored(&mut broker, socket, topic, 0), [codec], "{topic}");
    }
}

#[test]
fn an_idempotent_producer_keeps_its_order_and_a_repeated_batch_is_recognised() {
    const COUNT: i32 = 60;
    let mut broker = Broker::start(2);
    broker.create_topic_with("t", 2, &[("compression.type", "zstd")]);
    let socket = broker.connect();
    // Every third batch needs no conversion, and must not overtake the others.
    let batch = |number: i32| {
        let codec = [Codec::None, Codec::Gzip, Codec::Zstd][number as usize % 3];
        let value = vec![number as u8; 10_000];
        let batch = BatchBuilder::new().codec(codec).producer(9, 0, number);
        batch.value(TIME, &value).build()
    };

    for number in 0..COUNT {
        let both = vec![(0, batch(number)), (1, batch(number))];
        broker.send(socket, &produce_all("t", both), 9);
    }
    let repeated = COUNT - 3..COUNT;
    for number in repeated.clone() {
        broker.send(socket, &produce_of("t", 0, -1, batch(number)), 9);
    }

    for number in (0..COUNT).chain(repeated) {
        let (_, response) = broker.reply::<ProduceRequest>(socket, 9);
        for part in &response.responses[0].partition_responses {
            let produced = (part.error_code, part.base_offset);
            assert_eq!(produced, (0, i64::from(number)), "{part:?}");
        }
    }
    assert_eq!(broker.values(socket, "t", 0).len(), COUNT as usize);
    assert_eq!(stored(&mut broker, socket, "t", 1)[..9], [Codec::Zstd; 9]);
}

#[test]
fn fetching_a_zstd_topic_before_version_10_fails() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    for (topic, refused) in [("zstd", true), ("gzip", false)] {
        broker.create_topic_with(topic, 1, &[("compression.type", topic)]);
        for version in [4, 9, 10] {
            let response = broker.call(socket, &fetch_of(&[(topic, 0, 0)], 0, 0), version);
            let expected = if refused && version < 10 {
                ErrorCode::UnsupportedCompressionType
            } else {
                ErrorCode::None
            };
            let part = &response.responses[0].partitions[0];
            assert_eq!(part.error_code, expected.code(), "{topic} {version}");
        }
    }
}

#[test]
fn acks_0_batches_are_converted_in_order() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[("compression.type", "gzip")]);
    let socket = broker.connect();

    broker.send(socket, &produce_of("t", 0, 0, batch_of(b"quiet")), 9);
    let produced = broker.produce(socket, "t", 0, b"loud");

    assert_eq!((produced.error_code, produced.base_offset), (0, 1));
    assert_eq!(broker.values(socket, "t", 0), [&b"quiet"[..], b"loud"]);
    assert_eq!(stored(&mut broker, socket, "t", 0), [Codec::Gzip; 2]);
}

#[test]
fn the_size_limit_applies_before_and_after_recompression() {
    let mut broker = Broker::start(1);
    let small = ("max.message.bytes", "1000");
    broker.create_topic_with("loose", 1, &[("compression.type", "uncompressed"), small]);
    broker.create_topic_with("tight", 1, &[("compression.type", "zstd"), small]);
    let socket = broker.connect();
    let too_large = ErrorCode::MessageTooLarge.code();
    let cases = [
        ("loose", compressed(Codec::Zstd, &[7; 2_000]), too_large),
        ("loose", compressed(Codec::Zstd, &[7; 900]), 0),
        ("tight", compressed(Codec::None, &[7; 2_000]), too_large),
        ("tight", compressed(Codec::Gzip, &[7; 2_000]), 0),
    ];

    for (topic, batch, expected) in cases {
        let response = broker.call(socket, &produce_of(topic, 0, -1, batch), 9);
        let part = &response.responses[0].partition_responses[0];
        assert_eq!(part.error_code, expected, "{topic}: {part:?}");
    }
}

#[test]
fn decompression_bombs_are_rejected_without_leaking_memory_or_blocking_others() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 40, &[("compression.type", "uncompressed")]);
    let (bomber, other) = (broker.connect(), broker.connect());
    // 65 MiB in a few kilobytes, and one that is too large only for the topic.
    let bomb = compressed(Codec::Zstd, &vec![0; 65 << 20]);
    let large = compressed(Codec::Zstd, &vec![0; 2 << 20]);
    let fits = compressed(Codec::Zstd, &vec![0; 1_000_000]);
    let batches = [&bomb, &large, &fits].into_iter().cycle();
    let batches = batches.zip(0..9).map(|(batch, at)| (at, batch.clone()));

    broker.send(bomber, &produce_all("t", batches.collect()), 9);
    assert_eq!(broker.produce(other, "t", 20, b"x").error_code, 0);

    let (_, response) = broker.reply::<ProduceRequest>(bomber, 9);
    let parts = response.responses[0].partition_responses.iter();
    let codes: Vec<i16> = parts.map(|part| part.error_code).collect();
    let too_large = ErrorCode::MessageTooLarge.code();
    assert_eq!(codes, [too_large, too_large, 0].repeat(3));
    let shard = broker.world.machine(ShardId(0)).expect("it is up");
    assert!(shard.parts().clients.connections.request_memory.reserved() < 1 << 20);
    assert_eq!(shard.parts().requests.conversions.held(), 0);
}

#[test]
fn malformed_records_are_rejected_instead_of_recompressed() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[("compression.type", "zstd")]);
    let socket = broker.connect();
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4] {
        let mut builder = BatchBuilder::new().codec(codec);
        (0..2).for_each(|_| builder.push(Default::default()));
        let mut batch = builder.build().to_vec();
        // The header claims one record of the two.
        (batch[26], batch[60]) = (0, 1);
        let crc = thalweg_base::crc::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());

        let response = broker.call(socket, &produce_of("t", 0, -1, batch.into()), 9);

        let part = &response.responses[0].partition_responses[0];
        assert_eq!(part.error_code, ErrorCode::InvalidRecord.code(), "{part:?}");
        assert_eq!(part.record_errors.len(), 1, "{codec:?}: {part:?}");
    }
    assert!(broker.values(socket, "t", 0).is_empty());
}
