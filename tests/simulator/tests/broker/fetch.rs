use super::*;
use thalweg_base::limits::{FETCH_BATCHES_MAX, FETCH_PARTITIONS_PER_TURN_MAX};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

#[test]
fn a_waiting_fetch_is_woken_by_a_produce_through_another_shard() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let (reader, writer) = (broker.connect_to(0), broker.connect_to(1));
    for partition in 0..2 {
        let parts = [("t", 0, partition), ("t", 1, 0)];
        let began = broker.world.now();
        broker.send(reader, &fetch_of(&parts, 20_000, 1), 11);
        broker.advance(Span::millis(200));
        broker.produce(writer, "t", partition as i32, b"news");

        let (_, response) = broker.reply::<FetchRequest>(reader, 11);

        assert!(broker.world.now().since(began) < Span::seconds(1));
        let values: Vec<_> = response
            .responses
            .iter()
            .flat_map(|topic| values_in(topic.partitions[0].records.as_ref()))
            .collect();
        assert_eq!(values, [b"news"]);
    }
}

#[test]
fn a_fetch_with_too_little_data_is_answered_at_its_deadline() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let socket = broker.connect();
    broker.produce(socket, "t", 0, b"little");
    let parts = [("t", 0, 0), ("t", 1, 0), ("t", 2, 0), ("t", 3, 0)];
    let began = broker.world.now();

    let response = broker.call(socket, &fetch_of(&parts, 500, 1_000_000), 11);

    let waited = broker.world.now().since(began);
    assert!(waited >= Span::millis(500), "{waited:?}");
    assert!(waited < Span::millis(600), "{waited:?}");
    let records = response.responses[0].partitions[0].records.as_ref();
    assert_eq!(values_in(records), [b"little"]);
}

#[test]
fn a_fetch_that_reaches_the_batch_limit_returns_without_waiting() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let all = 2 * FETCH_BATCHES_MAX + 10;
    for _ in 0..all {
        broker.send(socket, &produce_of("t", 0, 1, batch_of(b"small")), 9);
    }
    for _ in 0..all {
        broker.reply::<ProduceRequest>(socket, 9);
    }
    let began = broker.world.now();

    let response = broker.call(socket, &fetch_of(&[("t", 0, 0)], 20_000, 1_000_000), 11);

    assert!(broker.world.now().since(began) < Span::seconds(1));
    let records = response.responses[0].partitions[0].records.as_ref();
    assert_eq!(values_in(records).len(), FETCH_BATCHES_MAX);
    assert_eq!(broker.values(socket, "t", 0).len(), all);
}

#[test]
fn partitions_left_out_by_the_batch_limit_are_served_by_the_next_fetch() {
    let mut broker = Broker::start(1);
    let count = FETCH_BATCHES_MAX as i32 / 16 + 25;
    broker.create_topic("t", count);
    let socket = broker.connect();
    let part = |index| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch_of(b"small")))
    };
    let mut produce = produce_of("t", 0, -1, Bytes::new());
    produce.topic_data[0].partition_data = (0..count).map(part).collect();
    for _ in 0..20 {
        broker.call(socket, &produce, 9);
    }
    // Lists the partitions that have records, with their record counts.
    let records = |response: FetchResponse| {
        let topics = response.responses.into_iter();
        let parts = topics.flat_map(|topic| topic.partitions);
        let parts = parts.map(|part| {
            let values = values_in(part.records.as_ref());
            (part.partition_index, values.len())
        });
        parts.filter(|part| part.1 > 0).collect::<Vec<_>>()
    };
    let all: Vec<_> = (0..count).map(|index| ("t", index, 0)).collect();

    let first = broker.call(socket, &fetch_of(&all, 0, 1).with_session_epoch(0), 11);
    let next = fetch_of(&[], 0, 1)
        .with_session_id(first.session_id)
        .with_session_epoch(1);
    let next = broker.call(socket, &next, 11);

    let (first, next) = (records(first), records(next));
    let brought: usize = first.iter().map(|part| part.1).sum();
    assert_eq!(brought, FETCH_BATCHES_MAX);
    let left_out = (0..count).filter(|index| first.iter().all(|part| part.0 != *index));
    let left_out: Vec<i32> = left_out.collect();
    assert_eq!(left_out.len(), 25);
    let served = |index: &i32| next.iter().any(|part| part.0 == *index);
    assert!(left_out.iter().all(served), "{next:?}");
}

#[test]
fn a_disconnect_ends_the_clients_delayed_fetches() {
    for leave in [World::finish_sending, World::reset] {
        let mut broker = Broker::start(2);
        broker.create_topic("t", 2);
        let leaving = broker.connect_to(0);
        broker.produce(leaving, "t", 0, b"too little to be sent");
        let for_days = fetch_of(&[("t", 0, 0), ("t", 1, 0)], i32::MAX, 1_000_000);
        broker.send(leaving, &for_days, 11);
        broker.advance(Span::millis(100));
        // This request may arrive together with the disconnect.
        broker.send(leaving, &for_days, 11);

        leave(&mut broker.world, leaving);

        broker.advance(Span::millis(100));
        let machine = broker.world.machine(ShardId(0)).expect("it is up");
        assert_eq!(machine.parts().requests.calls.fetches(), []);
        let id = thalweg_runtime::ConnectionId(leaving.0);
        assert!(machine.parts().clients.connections.get(id).is_none());
    }
}

#[test]
fn a_fetch_that_expires_below_min_bytes_has_the_records_that_arrived_meanwhile() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let (producer, consumer) = (broker.connect(), broker.connect());
    broker.send(consumer, &fetch_of(&[("t", 0, 0)], 500, 1 << 20), 11);
    broker.advance(Span::millis(100));

    broker.produce(producer, "t", 0, b"x");

    let (_, response) = broker.reply::<FetchRequest>(consumer, 11);
    let records = response.responses[0].partitions[0].records.as_ref();
    assert_eq!(records.map(Bytes::len), Some(batch_of(b"x").len()));
}

#[test]
fn min_bytes_holds_for_the_whole_fetch_over_all_shards() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let (reader, writer) = (broker.connect_to(0), broker.connect_to(1));
    broker.send(
        reader,
        &fetch_of(&[("t", 0, 0), ("t", 1, 0)], 20_000, 2_500),
        11,
    );
    for round in 0..4 {
        assert!(broker.frame_within(reader, Span::millis(50)).is_none());
        broker.produce(writer, "t", round % 2, &[7; 600]);
    }

    let (_, response) = broker.reply::<FetchRequest>(reader, 11);

    let bytes: usize = response
        .responses
        .iter()
        .filter_map(|topic| topic.partitions[0].records.as_ref())
        .map(Bytes::len)
        .sum();
    assert!(bytes >= 2_500, "{bytes}");
}

#[test]
fn a_fetch_over_all_shards_is_woken_whenever_the_records_come() {
    let mut broker = Broker::start(3);
    broker.create_topic("t", 3);
    let reader = broker.connect_to(0);
    let writers = [1, 2].map(|shard| broker.connect_to(shard));
    let news = batch_of(b"news");
    let all_bytes = 3 * news.len() as i32;

    // Vary the produce time from before the shards get the fetch until long after.
    for step in 0..200 {
        let began = broker.world.now();
        let parts = [0, 1, 2].map(|partition| ("t", partition, step));
        broker.send(reader, &fetch_of(&parts, 20_000, all_bytes), 11);
        broker.advance(Span(step as u64 * 5_000));
        for partition in 0..3 {
            let request = produce_of("t", partition, -1, news.clone());
            broker.send(writers[partition as usize % 2], &request, 9);
        }

        let (_, response) = broker.reply::<FetchRequest>(reader, 11);

        let waited = broker.world.now().since(began);
        assert!(waited < Span::seconds(1), "step {step}: {waited:?}");
        let topics = response.responses.iter();
        let parts = topics.flat_map(|topic| &topic.partitions);
        let found: usize = parts
            .map(|part| values_in(part.records.as_ref()).len())
            .sum();
        assert_eq!(found, 3, "step {step}");
        for writer in [0, 0, 1].map(|at| writers[at]) {
            broker.reply::<ProduceRequest>(writer, 9);
        }
    }
}

#[test]
fn a_fetch_of_very_many_partitions_is_woken_whenever_the_records_come() {
    const STEPS: i32 = 20;
    let count = 3 * FETCH_PARTITIONS_PER_TURN_MAX as i32;
    let mut broker = Broker::start(2);
    broker.create_topic("t", count);
    let (reader, writer) = (broker.connect_to(0), broker.connect_to(1));
    let both_bytes = 2 * batch_of(b"news").len() as i32;

    // Vary the produce time from before the fetch is parsed until it waits. Skip earlier steps'
    // records.
    for step in 0..STEPS {
        let first = step * count / STEPS;
        let has_some = |index| index < first && index % (count / STEPS) < 2;
        let parts = (0..count).map(|index| ("t", index, i64::from(has_some(index))));
        let parts: Vec<_> = parts.collect();
        let began = broker.world.now();
        broker.send(reader, &fetch_of(&parts, 20_000, both_bytes), 11);
        broker.advance(Span::micros(step as u64 * 60));
        for partition in [first, first + 1] {
            broker.produce(writer, "t", partition, b"news");
        }

        let (_, response) = broker.reply::<FetchRequest>(reader, 11);

        let waited = broker.world.now().since(began);
        assert!(waited < Span::seconds(1), "step {step}: {waited:?}");
        let parts = response.responses.iter().map(|topic| &topic.partitions[0]);
        let order: Vec<i32> = parts.clone().map(|part| part.partition_index).collect();
        assert!(order.into_iter().eq(0..count), "step {step}");
        let found = parts.filter(|part| !values_in(part.records.as_ref()).is_empty());
        let found: Vec<i32> = found.map(|part| part.partition_index).collect();
        assert_eq!(found, [first, first + 1]);
    }
}

#[test]
fn limits_hold_for_the_whole_of_a_fetch_however_many_partitions_it_has() {
    let far = 2 * FETCH_PARTITIONS_PER_TURN_MAX;
    let mut broker = Broker::start(1);
    broker.create_topic("t", far as i32 + 1);
    let socket = broker.connect();
    for partition in [0, far] {
        for _ in 0..5 {
            broker.produce(socket, "t", partition as i32, &[1; 10_000]);
        }
    }
    let all: Vec<_> = (0..=far).map(|index| ("t", index as i32, 0)).collect();
    let counts = |broker: &mut Broker, max_bytes| {
        let request = fetch_of(&all, 0, 1).with_max_bytes(max_bytes);
        let response = broker.call(socket, &request, 11);
        let records = |index: usize| response.responses[index].partitions[0].records.as_ref();
        [0, far].map(|index| values_in(records(index)).len())
    };

    assert_eq!(counts(&mut broker, 1), [1, 0]);
    assert_eq!(counts(&mut broker, 25_000), [2, 0]);
    assert_eq!(counts(&mut broker, 75_000), [5, 2]);
    assert_eq!(counts(&mut broker, 1_000_000), [5, 5]);
}

#[test]
fn the_first_batch_comes_whole_and_limits_hold_for_the_rest() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for partition in 0..2 {
        for _ in 0..5 {
            broker.produce(socket, "t", partition, &[1; 10_000]);
        }
    }
    let counts = |broker: &mut Broker, max_bytes| {
        let request = fetch_of(&[("t", 0, 0), ("t", 1, 0)], 0, 1).with_max_bytes(max_bytes);
        let response = broker.call(socket, &request, 11);
        let parts = response.responses.iter();
        let counts = parts.map(|topic| values_in(topic.partitions[0].records.as_ref()).len());
        counts.collect::<Vec<_>>()
    };

    assert_eq!(counts(&mut broker, 1), [1, 0]);
    assert_eq!(counts(&mut broker, 25_000), [2, 0]);
    assert_eq!(counts(&mut broker, 75_000), [5, 2]);
    assert_eq!(counts(&mut broker, 1_000_000), [5, 5]);
}

#[test]
fn errors_of_a_fetch_are_answered_at_once_and_per_partition() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let cases = [
        (("t", 0, 0), ErrorCode::None),
        (("t", 0, 5), ErrorCode::OffsetOutOfRange),
        (("t", 0, -1), ErrorCode::OffsetOutOfRange),
        (("t", 9, 0), ErrorCode::UnknownTopicOrPartition),
        (("none", 0, 0), ErrorCode::UnknownTopicOrPartition),
    ];
    let parts: Vec<_> = cases.iter().map(|(part, _)| *part).collect();
    let began = broker.world.now();

    let response = broker.call(socket, &fetch_of(&parts, 20_000, 1), 11);

    assert!(broker.world.now().since(began) < Span::seconds(1));
    for (topic, (part, expected)) in response.responses.iter().zip(cases) {
        assert_eq!(topic.partitions[0].error_code, expected.code(), "{part:?}");
    }
}

#[test]
fn a_fetch_by_topic_id_finds_the_topic_or_returns_unknown_topic_id() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    broker.produce(socket, "t", 0, b"by id");
    let all = broker.call(socket, &MetadataRequest::default().with_topics(None), 12);
    let id = all.topics[0].topic_id;

    for (id, expected) in [(id, 0), (uuid::Uuid::from_u128(5), 100)] {
        let mut request = fetch_of(&[("t", 0, 0)], 0, 1);
        request.topics[0].topic = TopicName::default();
        request.topics[0].topic_id = id;
        let response = broker.call(socket, &request, 13);
        assert_eq!(response.responses[0].partitions[0].error_code, expected);
    }
}

#[test]
fn a_deleted_topic_ends_the_fetches_that_wait_for_it() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let (reader, admin) = (broker.connect_to(1), broker.connect_to(0));
    broker.send(
        reader,
        &fetch_of(&[("t", 0, 0), ("t", 1, 0)], 20_000, 1),
        11,
    );
    broker.advance(Span::millis(50));
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);

    let deleted = broker.call(admin, &request, 5);
    let (_, response) = broker.reply::<FetchRequest>(reader, 11);

    assert_eq!(deleted.responses[0].error_code, 0);
    let codes: Vec<i16> = response
        .responses
        .iter()
        .map(|topic| topic.partitions[0].error_code)
        .collect();
    assert!(codes.contains(&3), "{codes:?}");
}

#[test]
fn list_offsets_returns_earliest_latest_and_offsets_by_timestamp() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for time in [10, 20, 30] {
        let batch = BatchBuilder::new()
            .value(1_760_000_000_000 + time, b"v")
            .build();
        let response = broker.call(socket, &produce_of("t", 1, -1, batch), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    let cases = [
        (-1, 3, 0),
        (-2, 0, 0),
        (-3, 2, 0),
        (-4, 0, 0),
        (-5, -1, 0),
        (1_760_000_000_015, 1, 0),
        (1_760_000_000_031, -1, 0),
        (-9, -1, ErrorCode::UnsupportedVersion.code()),
    ];

    for (time, offset, code) in cases {
        let part = ListOffsetsPartition::default()
            .with_partition_index(1)
            .with_timestamp(time);
        let topic = ListOffsetsTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![part]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic]);
        let response = broker.call(socket, &request, 9);
        let part = &response.topics[0].partitions[0];
        assert_eq!((part.offset, part.error_code), (offset, code), "{time}");
    }
}

#[test]
fn records_evicted_from_the_cache_are_read_from_disk() {
    let mut broker = Broker::start_with(2, |config| {
        config.journal.cache_bytes = ByteCount::mib(1);
    });
    broker.create_topic("t", 2);
    let socket = broker.connect();
    let expected: Vec<Vec<u8>> = (0..40).map(|number| vec![number; 300_000]).collect();
    for value in &expected {
        assert_eq!(broker.produce(socket, "t", 1, value).error_code, 0);
    }

    assert_eq!(broker.values(socket, "t", 1), expected);

    broker.world.crash(true);
    broker.boot(1);
    let socket = broker.connect();
    assert_eq!(broker.values(socket, "t", 1), expected);
}

#[test]
fn with_many_shards_the_owners_together_read_no_more_than_max_bytes() {
    const MAX_BYTES: usize = 1 << 20;
    for shards in [1, 8, 32] {
        let mut broker = Broker::start(shards);
        broker.create_topic("t", 32);
        let socket = broker.connect();
        let batch = batch_of(&[7; 4_000]);
        let mut append = produce_of("t", 0, -1, batch.clone());
        for index in 1..32 {
            (append.topic_data).extend(produce_of("t", index, -1, batch.clone()).topic_data);
        }
        for _ in 0..40 {
            broker.call(socket, &append, 9);
        }
        let request = fetch_of(&Vec::from_iter((0..32).map(|it| ("t", it, 0))), 500, 1);

        let response = broker.call(socket, &request.with_max_bytes(MAX_BYTES as i32), 11);

        let parts = response.responses.iter().flat_map(|it| &it.partitions);
        let sent: usize = parts.flat_map(|it| &it.records).map(Bytes::len).sum();
        let owners = (0..shards).filter_map(|it| broker.world.machine(ShardId(it)));
        let read: u64 = owners
            .map(|it| it.parts().replicas.fetch_counts.cached_bytes)
            .sum();
        println!("{shards} shards: {read} bytes read, {sent} sent");
        assert_eq!(read, sent as u64);
        assert!((MAX_BYTES * 9 / 10..=MAX_BYTES).contains(&sent));
    }
}

#[test]
fn however_records_lie_on_the_shards_a_response_has_all_or_is_at_least_half_full() {
    const MAX_BYTES: usize = 512 << 10;
    let mut random = thalweg_base::random::Random::for_fuzz("shares");
    let mut broker = Broker::start(8);
    broker.create_topic("t", 24);
    let socket = broker.connect();
    let mut ends = [0; 24];
    for _ in 0..thalweg_base::random::fuzz_runs(60) {
        let parts = Vec::from_iter((0..).zip(ends).map(|(index, end)| ("t", index, end)));
        let mut available = 0;
        for _ in 0..=random.below(8) {
            let index = random.below(24) as usize;
            let value = vec![7; [100, 100, 20_000, 90_000][random.below(4) as usize]];
            for _ in 0..=random.below(4) {
                broker.produce(socket, "t", index as i32, &value);
                ends[index] += 1;
                available += batch_of(&value).len();
            }
        }
        broker.advance(Span::millis(2));
        let min_bytes = [0, 1, 1, 400_000][random.below(4) as usize];
        let request = fetch_of(&parts, 100, min_bytes as i32)
            .with_max_bytes(MAX_BYTES as i32)
            .with_session_epoch(-(random.below(2) as i32));

        let response = broker.call(socket, &request, 11);

        let parts = response.responses.iter().flat_map(|it| &it.partitions);
        let sent: usize = parts.flat_map(|it| &it.records).map(Bytes::len).sum();
        let least = available.min(usize::max(min_bytes, MAX_BYTES / 2));
        assert!((least..=MAX_BYTES).contains(&sent), "{sent} of {available}");
    }
}
