//! Tests of what shards report about connections, and about the shapes and sizes of topics.

use std::collections::BTreeMap;

use super::observer::{Observer, Reports};
use super::*;
use thalweg_base::client_activity::Count;
use thalweg_base::limits::{ACTIVITY_TEXT_BYTES_MAX, CLIENT_TOPICS_MAX};

/// Sends a request with this client id. Returns the bytes of the request and of its response.
fn call_as<R: Message>(
    broker: &mut Broker,
    (socket, client_id): (SocketId, &str),
    request: &R,
    version: i16,
) -> (u64, u64) {
    let frame = client::encode(request, version, 1, client_id).expect("it encodes");
    let sent = frame.len();
    broker.world.send(socket, frame);
    let response = broker.frame_within(socket, Span::seconds(1));
    (sent as u64, 4 + response.expect("a response").len() as u64)
}

#[test]
fn a_connection_is_reported_with_its_totals_when_it_changes_and_until_it_closes() {
    let mut broker = Broker::start(1);
    broker.create_topic("in", 1);
    broker.create_topic("out", 1);
    let earlier = broker.connect();
    broker.produce(earlier, "out", 0, b"x");
    let mut observer = Observer::of(&mut broker);
    let client = (broker.connect(), "app");
    let hello = ApiVersionsRequest::default()
        .with_client_software_name(text("some-library"))
        .with_client_software_version(text("1.2"));

    let sizes = [
        call_as(&mut broker, client, &hello, 3),
        call_as(
            &mut broker,
            client,
            &produce_of("in", 0, -1, batch_of(b"y")),
            9,
        ),
        call_as(
            &mut broker,
            client,
            &produce_of("out", 7, -1, batch_of(b"y")),
            9,
        ),
        call_as(&mut broker, client, &fetch_of(&[("out", 0, 0)], 0, 0), 11),
    ];

    let reports = observer.watch(&mut broker, 5);
    let found: Vec<_> = reports.clients.values().cloned().collect();
    assert_eq!((found.len(), reports.client_reports), (1, 1));
    let it = &found[0];
    let names = [&it.user, &it.client_id, &it.host, &it.software].map(|it| &**it);
    assert_eq!(names, ["ANONYMOUS", "app", "127.0.0.1", "some-library 1.2"]);
    for (count, expected) in [
        (Count::Requests, 4),
        (Count::InBytes, sizes.iter().map(|it| it.0).sum()),
        (Count::OutBytes, sizes.iter().map(|it| it.1).sum()),
        (Count::RoutedOwn, 2),
        (Count::OpenedConnections, 1),
        (Count::Errors, 1),
        (Count::ProducedRecords, 1),
        (Count::FetchedRecords, 1),
    ] {
        assert_eq!(it.counts[count], expected, "{count:?}");
    }
    assert_eq!(
        [&it.produces[..], &it.consumes],
        [["in".into()], ["out".into()]]
    );

    broker.world.reset(client.0);
    assert_eq!(observer.watch(&mut broker, 1).clients, BTreeMap::new());
}

#[test]
fn a_busy_connection_is_reported_once_a_second_within_bounds() {
    let mut broker = Broker::start(1);
    let topics: Vec<String> = (0..CLIENT_TOPICS_MAX + 4)
        .map(|it| format!("t{it}"))
        .collect();
    topics.iter().for_each(|it| broker.create_topic(it, 1));
    let mut observer = Observer::of(&mut broker);
    let (socket, client_id) = (broker.connect(), "é".repeat(9_000));
    let started = broker.world.now();

    for topic in topics
        .iter()
        .chain(topics.last().into_iter().cycle().take(30))
    {
        let request = produce_of(topic, 0, -1, batch_of(b"x"));
        call_as(&mut broker, (socket, &client_id), &request, 9);
        broker.advance(Span::millis(100));
        observer.read(&mut broker.world);
    }

    let seconds = broker.world.now().since(started).0 / Span::seconds(1).0;
    let reports = observer.watch(&mut broker, 2);
    assert!((seconds..=seconds + 2).contains(&(reports.client_reports as u64)));
    let client = reports.clients.values().next().expect("it is reported");
    assert_eq!(client.counts[Count::Requests], topics.len() as u64 + 30);
    assert_eq!(client.client_id.len(), ACTIVITY_TEXT_BYTES_MAX - 1);
    assert!(client.produces.len() <= CLIENT_TOPICS_MAX);
    assert_eq!(
        client.produces.last().map(|it| &**it),
        topics.last().map(|it| &**it)
    );
}

#[test]
fn a_connection_that_migrates_is_reported_by_its_new_shard_only() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let known = broker
        .world
        .machine(ShardId::ZERO)
        .and_then(|it| it.parts().metadata.image());
    let owner = known
        .and_then(|it| it.partition("t", 0))
        .expect("it exists")
        .shard;
    let mut observer = Observer::of(&mut broker);
    let socket = broker.connect_to(1 - owner.0);
    let only = |reports: &Reports| {
        assert_eq!(reports.clients.len(), 1, "{reports:?}");
        let ((shard, _), client) = reports.clients.first_key_value().expect("one");
        (
            *shard,
            client.counts[Count::RoutedOwn] > 0,
            client.counts[Count::RoutedMesh],
        )
    };

    broker.produce(socket, "t", 0, b"x");
    assert_eq!(
        only(observer.watch(&mut broker, 2)),
        (ShardId(1 - owner.0), false, 1)
    );
    for _ in 0..2 * thalweg_base::limits::STEERING_REQUESTS {
        broker.produce(socket, "t", 0, b"x");
    }

    assert_eq!(only(observer.watch(&mut broker, 2)), (owner, true, 0));
}

#[test]
fn shapes_and_sizes_follow_topics_that_grow_shrink_and_are_created_again() {
    let mut broker = Broker::start(3);
    let (mut observer, socket) = (Observer::of(&mut broker), broker.connect());
    let mut check = |broker: &mut Broker, expected: &[(&str, u32, u16, bool)]| {
        observer.watch(broker, 3);
        assert_eq!(observer.others.compare(&mut broker.world), Ok(()));
        let shapes = observer.others.shapes.values();
        let found = shapes.map(|it| {
            (
                &*it.name,
                it.partitions,
                it.replication_factor,
                it.is_internal,
            )
        });
        assert_eq!(found.collect::<Vec<_>>(), expected);
        observer.others.stored_bytes.values().sum::<u64>() / batch_of(b"x").len() as u64
    };
    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);

    broker.create_topic("t", 2);
    assert_eq!(check(&mut broker, &[("t", 2, 1, false)]), 0);
    (0..5).for_each(|it| _ = broker.produce(socket, "t", it % 2, b"x"));
    assert_eq!(check(&mut broker, &[("t", 2, 1, false)]), 5);
    broker.delete("t", 0, 3);
    assert_eq!(check(&mut broker, &[("t", 2, 1, false)]), 2);

    let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(name("t"));
    let topic = topic.with_count(7).with_assignments(None);
    broker.call(
        socket,
        &CreatePartitionsRequest::default().with_topics(vec![topic]),
        3,
    );
    broker.produce(socket, "t", 6, b"x");
    assert_eq!(check(&mut broker, &[("t", 7, 1, false)]), 3);

    broker.call(socket, &deletion, 5);
    broker.create_topic("t", 1);
    broker.produce(socket, "t", 0, b"x");
    assert_eq!(check(&mut broker, &[("t", 1, 1, false)]), 1);
    broker.call(socket, &deletion, 5);
    assert_eq!(check(&mut broker, &[]), 0);
}
