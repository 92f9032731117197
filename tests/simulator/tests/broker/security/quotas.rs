//! Throttling by client quotas.

use super::*;
use crate::shares::{Member, fetched_partition, values_of};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

const RATE: usize = 100_000;

/// Asserts that `bytes` in `span` are the quota, plus the burst of one second at the start.
#[track_caller]
fn assert_near_rate(bytes: usize, span: Span) {
    let expected = RATE as f64 * (span.0 as f64 / 1e9 + 1.0);
    let ratio = bytes as f64 / expected;
    assert!((0.9..1.05).contains(&ratio), "{bytes} bytes in {span:?}");
}

#[test]
fn producers_on_different_shards_share_the_quota_of_their_user() {
    let (mut broker, admin) = secured(3);
    broker.set_quota(admin, "producer_byte_rate", RATE as f64);
    let sockets = [0, 1, 2].map(|shard| broker.connect_to(shard));
    let sockets = sockets.map(|socket| broker.log_in(socket, "admin"));
    let request = produce_of("a", 0, 1, batch_of(&[0; 5_000]));
    let (started, mut bytes, mut throttled) = (broker.world.now(), 0, 0);

    while broker.world.now().since(started) < Span::seconds(60) {
        // Like old clients, these ignore the throttle time, so the broker must enforce it.
        for socket in sockets {
            broker.send(socket, &request, 9);
        }
        for socket in sockets {
            let (_, response) = broker.reply::<ProduceRequest>(socket, 9);
            throttled += usize::from(response.throttle_time_ms > 0);
            bytes += 5_000;
        }
        broker.advance(Span::millis(50));
    }

    assert_near_rate(bytes, broker.world.now().since(started));
    assert!(throttled > 0);
}

#[test]
fn a_quota_holds_in_every_five_seconds_with_any_connections_and_shards() {
    const RECORD_BYTES: usize = 1_000;
    let mixed = vec![1_000, 50_000, 5_000, 20_000, 50_000, 1_000];
    // The bytes of each connection's requests. The largest is worth a second.
    for sizes in [
        vec![1_000],
        vec![RATE],
        vec![RATE; 4],
        vec![5_000; 12],
        mixed,
    ] {
        let (mut broker, admin) = secured(2);
        broker.set_quota(admin, "producer_byte_rate", RATE as f64);
        let sockets = Vec::from_iter((0..sizes.len()).map(|it| broker.connect_to(it as u16 % 2)));
        let sockets = Vec::from_iter(sockets.into_iter().map(|it| broker.log_in(it, "admin")));
        // Every connection always has requests waiting.
        for (socket, bytes) in sockets.iter().zip(&sizes) {
            let add = |batch: BatchBuilder, _| batch.value(1_760_000_000_000, &[0; RECORD_BYTES]);
            let batch = (0..bytes / RECORD_BYTES).fold(BatchBuilder::new(), add);
            let request = produce_of("a", 0, 1, batch.build());
            (0..=40 * RATE / sizes.iter().sum::<usize>())
                .for_each(|_| _ = broker.send(*socket, &request, 9));
        }
        let known = broker
            .world
            .machine(ShardId::ZERO)
            .unwrap()
            .known_metadata();
        let place = known.unwrap().partition("a", 0).unwrap();

        let totals = Vec::from_iter((0..330).map(|_| {
            broker.advance(Span::millis(100));
            let replicas = broker.world.machine(place.shard).unwrap().parts().replicas;
            let records = replicas.journal.range(place.stream).map_or(0, |it| it.1.0);
            records as f64 * RECORD_BYTES as f64 / RATE as f64
        }));

        let after_burst = &totals[50..];
        let peak = (after_burst.windows(51).map(|it| it[50] - it[0])).fold(0.0, f64::max) / 5.0;
        let mean = (after_burst[279] - after_burst[0]) / 27.9;
        assert!(peak <= 1.25 && mean > 0.9, "{sizes:?}: {peak}, {mean}");
    }
}

#[test]
fn a_consumer_does_not_escape_its_quota_by_reconnecting() {
    let (mut broker, admin) = secured(1);
    for _ in 0..40 {
        broker.produce(admin, "a", 0, &[0; 5_000]);
    }
    broker.set_quota(admin, "consumer_byte_rate", RATE as f64);
    let (started, mut bytes, mut empty) = (broker.world.now(), 0, 0);

    while broker.world.now().since(started) < Span::seconds(60) {
        let socket = broker.session("admin");
        let response = broker.call(socket, &fetch_of(&[("a", 0, 0)], 500, 1), 11);
        let records = values_in(response.responses[0].partitions[0].records.as_ref());
        assert!(!records.is_empty() || response.throttle_time_ms > 0);
        empty += usize::from(records.is_empty());
        bytes += records.len() * 5_000;
        broker.advance(Span::millis(200));
    }

    assert_near_rate(bytes, broker.world.now().since(started));
    assert!(empty > 0);
}

#[test]
fn one_fetch_takes_at_most_a_second_of_a_shared_quota() {
    let (mut broker, admin) = secured(1);
    for _ in 0..100 {
        broker.produce(admin, "a", 0, &[0; 5_000]);
    }
    broker.set_quota(admin, "consumer_byte_rate", RATE as f64);

    for _ in 0..8 {
        let socket = broker.session("admin");
        let response = broker.call(socket, &fetch_of(&[("a", 0, 0)], 500, 1), 11);

        let records = values_in(response.responses[0].partitions[0].records.as_ref());
        assert!((RATE / 2..=RATE).contains(&(records.len() * 5_000)));
        broker.advance(Span::seconds(1));
    }
}

#[test]
fn a_throttled_producer_holds_only_the_memory_of_its_unread_bytes() {
    let (mut broker, admin) = secured(1);
    broker.set_quota(admin, "producer_byte_rate", 1_000.0);
    let request = produce_of("a", 0, 1, batch_of(&vec![0; 900_000]));
    let frame = client::encode(&request, 9, 1, "throttled").unwrap();

    let both = [&frame[..], &frame[..1_000]].concat();
    broker.world.send(admin, both.into());
    let (_, response) = broker.reply::<ProduceRequest>(admin, 9);

    assert!(response.throttle_time_ms > 60_000);
    let shard = broker.world.machine(ShardId::ZERO).unwrap();
    let reserved = shard.parts().clients.connections.request_memory.reserved();
    assert!((1_000..20_000).contains(&reserved), "{reserved}");
}

#[test]
fn a_throttled_client_is_not_idle_and_delays_no_other_user() {
    let (mut broker, admin) = with_topics(Broker::start_with(1, |config| {
        config.security = Arc::new(security(|_| {}));
        config.connections.idle = Some(Span::seconds(5));
    }));
    broker.set_quota(admin, "producer_byte_rate", 1_000.0);
    let request = produce_of("a", 0, 1, batch_of(&[0; 30_000]));

    let time_ms = broker.call(admin, &request, 9).throttle_time_ms;
    let (throttled_at, bob) = (broker.world.now(), broker.session("bob"));
    let of_bob = broker.call(bob, &MetadataRequest::default(), 12);
    assert!(broker.world.now().since(throttled_at) < Span::seconds(1));
    broker.call(admin, &MetadataRequest::default(), 12);

    assert!((28_000..30_000).contains(&time_ms), "{time_ms}");
    assert_eq!(of_bob.throttle_time_ms, 0);
    assert!(broker.world.now().since(throttled_at) >= Span::seconds(28));
}

#[test]
fn request_time_throttles_for_at_most_a_second() {
    let (mut broker, admin) = secured(1);
    broker.set_quota(admin, "request_percentage", 0.000_001);

    let response = broker.call(admin, &MetadataRequest::default().with_topics(None), 12);

    assert_eq!(response.throttle_time_ms, 1_000);
    assert_eq!(response.topics.len(), 2);
}

#[test]
fn mutations_beyond_the_quota_are_rejected_for_new_clients_and_delayed_for_old_ones() {
    let (mut broker, admin) = secured(1);
    broker.set_quota(admin, "controller_mutation_rate", 1.0);
    let mut create = |topic, partitions, version| {
        let socket = broker.session("admin");
        let request = create_topic_request(topic, partitions, &[]);
        let response = broker.call(socket, &request, version);
        (response.topics[0].error_code, response.throttle_time_ms > 0)
    };

    assert_eq!(create("small", 5, 7), (0, false));
    assert_eq!(create("large", 20, 7), (0, false));
    assert_eq!(create("new", 1, 7), (89, true));
    assert_eq!(create("old", 1, 5), (0, true));
}

#[test]
fn the_mutation_quota_is_checked_for_each_topic_and_keeps_its_debt() {
    let (mut broker, admin) = secured(2);
    broker.set_quota(admin, "controller_mutation_rate", 1.0);
    let create = |broker: &mut Broker, shard, names: &[&str], partitions| {
        let socket = broker.connect_to(shard);
        broker.log_in(socket, "admin");
        let topics = (names.iter()).flat_map(|it| create_topic_request(it, partitions, &[]).topics);
        let request = CreateTopicsRequest::default().with_topics(topics.collect());
        let results = broker.call(socket, &request, 7).topics;
        results.iter().map(|it| it.error_code).collect::<Vec<_>>()
    };

    // The bucket holds 11 partitions, so these leave a debt of 39.
    assert_eq!(create(&mut broker, 0, &["c", "d"], 5), [0, 0]);
    assert_eq!(create(&mut broker, 0, &["e", "f", "g"], 40), [0, 89, 89]);
    broker.advance(Span::seconds(25));
    assert_eq!(create(&mut broker, 1, &["f"], 1), [89]);
    broker.advance(Span::seconds(15));
    assert_eq!(create(&mut broker, 1, &["f"], 1), [0]);
}

#[test]
fn growth_deletion_and_creation_by_metadata_obey_the_mutation_quota() {
    let (mut broker, admin) = secured(1);
    broker.set_quota(admin, "controller_mutation_rate", 0.01);
    let grown = ["a", "b"].map(|topic| {
        let grown = CreatePartitionsTopic::default().with_name(name(topic));
        grown.with_count(4).with_assignments(None)
    });
    let growth = CreatePartitionsRequest::default().with_topics(grown.into());
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name("a")]);
    let topic = MetadataRequestTopic::default().with_name(Some(name("new")));
    let metadata = MetadataRequest::default().with_topics(Some(vec![topic]));
    let sockets = [0; 3].map(|_| broker.session("admin"));

    let grown = broker.call(sockets[0], &growth, 3).results;
    let deleted = broker.call(sockets[1], &deletion, 5).responses;
    let created = broker.call(sockets[2], &metadata, 12).topics;

    assert_eq!([grown[0].error_code, grown[1].error_code], [0, 89]);
    assert_eq!([deleted[0].error_code, created[0].error_code], [89, 3]);
}

#[test]
fn a_share_consumer_does_not_escape_its_quota_by_reconnecting() {
    let (mut broker, first) = crate::shares::start(1);
    for _ in 0..60 {
        broker.produce(first.socket, "t", 0, &[0; 5_000]);
    }
    let request = quota_of("ANONYMOUS", &["consumer_byte_rate"], Some(10_000.0));
    let response = broker.call(first.socket, &request, 1);
    assert_eq!(response.entries[0].error_code, 0);
    let (mut records, mut empty) = (0, 0);

    for _ in 0..40 {
        let mut member = Member::unjoined(&mut broker, "a");
        let response = broker.call(member.socket, &member.reader.fetch(500, &[]), 1);
        let is_throttled = response.throttle_time_ms > 0;
        let count = values_of(fetched_partition(response)).len();
        assert!(count <= 2 && (count > 0 || is_throttled), "{count}");
        records += count;
        empty += usize::from(count == 0);
    }

    // The burst is one second of the quota, and the fetch that exceeds it has as much.
    assert!((2..=4).contains(&records), "{records}");
    assert!(empty > 0);
}

#[test]
fn a_throttle_delays_deletions_but_does_not_fail_them() {
    let (mut broker, admin) = secured(1);
    broker.set_quota(admin, "controller_mutation_rate", 1.0);
    broker.call(admin, &create_topic_request("large", 40, &[]), 4);
    let records = crate::admin_apis::deletion_of("a", &[(0, -1)]);
    let topic = DeleteTopicsRequest::default().with_topic_names(vec![name("a")]);

    broker.send(admin, &records, 2);
    broker.send(admin, &topic, 4);
    broker.advance(Span::seconds(40));

    let (_, late) = broker.reply::<DeleteRecordsRequest>(admin, 2);
    assert_eq!(late.topics[0].partitions[0].error_code, 0);
    let (_, late) = broker.reply::<DeleteTopicsRequest>(admin, 4);
    assert_eq!(late.responses[0].error_code, 0);
}
