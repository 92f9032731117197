//! Tests of the delays that shards measure for clients and topics.

use super::groups::{commit_of, find_coordinator};
use super::observer::Observer;
use super::*;
use thalweg_base::client_activity::{ClientCounts, Count};
use thalweg_base::delays::Delay;

/// A broker with the topic `t`, whose metrics have a reader.
fn start(shards: u16, partitions: i32) -> (Broker, Observer) {
    let mut broker = Broker::start(shards);
    broker.create_topic("t", partitions);
    let mut observer = Observer::of(&mut broker);
    observer.watch(&mut broker, 2);
    (broker, observer)
}

/// Returns the sum of all that the connections have reported, open or closed.
fn total(broker: &mut Broker, observer: &mut Observer) -> ClientCounts {
    let (reports, mut sum) = (observer.watch(broker, 2), ClientCounts::default());
    let clients = reports.clients.values().chain(&reports.closed_clients);
    clients.for_each(|client| sum += client.counts);
    sum
}

#[track_caller]
fn assert_mean(micros: u64, records: u64, expected_ms: u64) {
    let mean_ms = micros / records / 1_000;
    assert!(
        mean_ms.abs_diff(expected_ms) <= expected_ms / 10,
        "{mean_ms}"
    );
}

#[test]
fn a_lingering_batch_has_an_age_unless_its_clock_is_off_and_a_time_until_its_commit() {
    for (offset_ms, acks) in [(0, -1), (60_000, 1), (-60_000, -1)] {
        let (mut broker, mut observer) = start(2, 1);
        let socket = broker.connect();

        for _ in 0..10 {
            broker.advance(Span::millis(500));
            let now = broker.world.clocks().wall.0 + offset_ms;
            let batch = BatchBuilder::new().value(now - 500, b"a").value(now, b"b");
            broker.call(socket, &produce_of("t", 0, acks, batch.build()), 9);
        }

        let counts = total(&mut broker, &mut observer);
        let delays = observer.others.delays;
        let records = |delay: Delay| delays[delay as usize].0.iter().rev().skip(1).sum::<u64>();
        let aged = if offset_ms == 0 { 20 } else { 0 };
        match offset_ms {
            0 => assert_mean(counts[Count::HeldMicros], counts[Count::HeldRecords], 250),
            _ => assert_eq!(counts[Count::HeldRecords], 0),
        }
        assert_eq!(counts[Count::AgedRecords], aged);
        assert_eq!(Delay::ALL.map(records), [aged, 20, 0]);
    }
}

#[test]
fn a_fetch_that_waits_for_min_bytes_delays_its_records_and_a_replay_does_not() {
    for shards in [1, 3] {
        let (mut broker, mut observer) = start(shards, 1);
        let (producer, consumer) = (broker.connect(), broker.connect());

        for round in 0..6 {
            broker.send(
                consumer,
                &fetch_of(&[("t", 0, round * 4)], 1_000, 1 << 20),
                11,
            );
            for _ in 0..4 {
                broker.advance(Span::millis(200));
                broker.produce(producer, "t", 0, b"x");
            }
            broker.reply::<FetchRequest>(consumer, 11);
        }
        let tailing = total(&mut broker, &mut observer);
        for socket in [consumer, broker.connect()] {
            broker.call(socket, &fetch_of(&[("t", 0, 8)], 0, 1), 11);
        }
        let replayed = total(&mut broker, &mut observer);

        assert_eq!(tailing[Count::WithheldRecords], 20);
        assert_mean(tailing[Count::WithheldMicros], 20, 500);
        assert_mean(tailing[Count::FetchIntervalMicros], 5, 1_000);
        assert_eq!(replayed[Count::FetchedRecords], 24 + 2 * 16);
        assert_eq!(replayed[Count::ReadRecords], 20);
    }
}

#[test]
fn records_that_arrive_between_the_fetches_of_a_tailing_consumer_all_count() {
    let (mut broker, mut observer) = start(2, 2);
    let known = broker
        .world
        .machine(ShardId::ZERO)
        .and_then(|it| it.parts().metadata.image());
    let owner = known
        .and_then(|it| it.partition("t", 0))
        .expect("it exists")
        .shard;
    let (producer, consumer) = (broker.connect(), broker.connect_to(1 - owner.0));
    let fetch = |offset| fetch_of(&[("t", 0, offset), ("t", 1, 0)], 1_000, 1);

    for round in 0..10 {
        broker.send(consumer, &fetch(round * 4), 11);
        broker.advance(Span::millis(5));
        broker.produce(producer, "t", 0, b"x");
        broker.reply::<FetchRequest>(consumer, 11);
        for _ in 0..3 {
            broker.produce(producer, "t", 0, b"x");
            broker.advance(Span::millis(100));
        }
        broker.call(consumer, &fetch(round * 4 + 1), 11);
    }

    let counts = total(&mut broker, &mut observer);
    assert_eq!(counts[Count::ReadRecords], 39);
    assert_mean(counts[Count::ReadableMicros], 39, 155);
}

#[test]
fn connections_that_close_before_their_first_report_still_count() {
    let (mut broker, mut observer) = start(2, 1);

    for _ in 0..30 {
        let socket = broker.connect();
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        broker.call(socket, &request, 4);
        broker.produce(socket, "t", 0, b"x");
        broker.world.reset(socket);
    }

    let counts = total(&mut broker, &mut observer);
    let kinds = [
        Count::OpenedConnections,
        Count::ProducerIds,
        Count::ProducedRecords,
        Count::SingleUses,
    ];
    assert_eq!(kinds.map(|it| counts[it]), [30; 4]);
    assert!(observer.others.clients.is_empty());
}

#[test]
fn the_time_of_a_single_use_leaves_out_the_wait_for_its_record() {
    // The connection's idle time and the record's age, and the record's delay, in ms.
    for (idle_ms, age_ms, expected_ms) in [(2_000, 40, 40), (100, 0, 100), (50, 60_000, 50)] {
        let (mut broker, mut observer) = start(1, 1);
        let socket = broker.connect();
        broker.advance(Span::millis(idle_ms));
        let batch = BatchBuilder::new().value(broker.world.clocks().wall.0 - age_ms, b"a");
        broker.call(socket, &produce_of("t", 0, -1, batch.build()), 9);
        broker.world.reset(socket);

        let counts = total(&mut broker, &mut observer);
        assert_mean(counts[Count::SingleUseMicros], 1, expected_ms);
    }
}

#[test]
fn samples_estimate_the_requests_and_how_many_of_them_are_serial() {
    for (in_flight, serial) in [(1, 1_000), (5, 200)] {
        let (mut broker, mut observer) = start(1, 1);
        let (socket, request) = (broker.connect(), produce_of("t", 0, -1, batch_of(b"x")));

        for _ in 0..1_000 / in_flight {
            (0..in_flight).for_each(|_| _ = broker.send(socket, &request, 9));
            (0..in_flight).for_each(|_| _ = broker.reply::<ProduceRequest>(socket, 9));
        }

        let counts = total(&mut broker, &mut observer);
        assert!(counts[Count::Produces].abs_diff(1_000) < 20, "{counts:?}");
        assert!(
            counts[Count::SerialProduces].abs_diff(serial) < 100,
            "{counts:?}"
        );
    }
}

#[test]
fn a_member_that_commits_a_quarter_of_its_records_is_named_with_its_delay() {
    let (mut broker, mut observer) = start(2, 2);
    find_coordinator(&mut broker);
    let socket = broker.connect();
    let mut members = ["fast", "slow"].map(consumer_groups::join_request);
    let mut owned = [Vec::new(), Vec::new()];

    for second in 0..28 {
        for (index, request) in members.iter_mut().enumerate() {
            let response = consumer_groups::heartbeat(&mut broker, socket, request);
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions.into_iter().map(|it| {
                    consumer_group_heartbeat_request::TopicPartitions::default()
                        .with_topic_id(it.topic_id)
                        .with_partitions(it.partitions)
                });
                owned[index] = topics.collect();
            }
            request.member_epoch = response.member_epoch;
            request.topic_partitions = Some(owned[index].clone());
            let offset = [4 * second, second][index];
            for partition in owned[index].iter().flat_map(|it| &it.partitions) {
                let commit = commit_of("g", "t", &[(*partition, offset)])
                    .with_member_id(request.member_id.clone())
                    .with_generation_id_or_member_epoch(request.member_epoch);
                broker.call(socket, &commit, 9);
            }
        }
        (0..8).for_each(|it| _ = broker.produce(socket, "t", it % 2, b"x"));
        observer.watch(&mut broker, 1);
    }

    let group = observer.reports_of("g").next().expect("it is reported");
    let [slow] = &group.slow_members[..] else {
        panic!("{group:?}");
    };
    assert_eq!(&*slow.member_id, "slow");
    assert!((17_000..23_000).contains(&slow.delay_ms), "{slow:?}");
}
