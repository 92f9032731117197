use super::*;
use thalweg_shard::Layout;

/// Builds an ApiVersions request with this client software name and version.
fn api_versions(name: &str, version: &str) -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_string(name.to_owned()))
        .with_client_software_version(StrBytes::from_string(version.to_owned()))
}

/// Connects to `shard` as the Java client, which keeps one connection per broker id.
fn java(broker: &mut Broker, shard: u16) -> SocketId {
    let socket = broker.connect_to(shard);
    broker.call(socket, &api_versions("apache-kafka-java", "4.1.1"), 4);
    socket
}

fn metadata(broker: &mut Broker, socket: SocketId, topic: &str) -> MetadataResponse {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    broker.call(socket, &request, 12)
}

/// Returns the leader of each partition, by index.
fn leaders(broker: &mut Broker, socket: SocketId, topic: &str) -> Vec<i32> {
    let response = metadata(broker, socket, topic);
    let partitions = &response.topics[0].partitions;
    partitions.iter().map(|part| part.leader_id.0).collect()
}

/// Returns a partition of `topic` that `shard` owns.
fn partition_of(broker: &mut Broker, topic: &str, shard: u16) -> i32 {
    let socket = java(broker, 0);
    let leaders = leaders(broker, socket, topic);
    let id = 1000 + i32::from(shard);
    leaders
        .iter()
        .position(|leader| *leader == id)
        .expect("one") as i32
}

fn counts(broker: &Broker, shard: u16) -> thalweg_shard::testing::RoutingCounts {
    broker
        .world
        .machine(ShardId(shard))
        .expect("up")
        .parts()
        .clients
        .routing
}

#[test]
fn a_compatible_client_sees_a_broker_per_shard_and_others_see_one() {
    let mut broker = Broker::start(3);
    broker.create_topic("t", 6);
    let cases = [
        ("apache-kafka-java", "3.9.0", true),
        ("librdkafka", "2.12.0", true),
        ("librdkafka", "2.0.2", false),
        ("kafkajs", "2.2.4", false),
    ];

    for (software, version, sees_shards) in cases {
        let socket = broker.connect();
        broker.call(socket, &api_versions(software, version), 3);
        let response = metadata(&mut broker, socket, "t");

        let ids: Vec<i32> = response.brokers.iter().map(|one| one.node_id.0).collect();
        let endpoints: Vec<_> = response
            .brokers
            .iter()
            .map(|one| (one.host.to_string(), one.port))
            .collect();
        assert!(
            endpoints
                .iter()
                .all(|endpoint| *endpoint == ("localhost".to_owned(), 9092))
        );
        for part in &response.topics[0].partitions {
            assert!(ids.contains(&part.leader_id.0), "{software}");
            assert_eq!(part.replica_nodes, [part.leader_id], "{software}");
            assert_eq!(part.isr_nodes, [part.leader_id], "{software}");
        }
        let mut seen: Vec<_> = response.topics[0]
            .partitions
            .iter()
            .map(|one| one.leader_id.0)
            .collect();
        seen.sort_unstable();
        seen.dedup();
        let expected: &[i32] = if sees_shards {
            &[1000, 1001, 1002]
        } else {
            &[1000]
        };
        assert_eq!(
            (ids.as_slice(), seen.as_slice()),
            (expected, expected),
            "{software}"
        );
    }
}

#[test]
fn a_connection_without_api_versions_is_recognised_by_address_and_client_id() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let brokers = |broker: &mut Broker, socket| broker.call(socket, &request, 9).brokers.len();
    let before = broker.connect_to(1);
    assert_eq!(
        brokers(&mut broker, before),
        1,
        "no client has identified itself"
    );

    let named = broker.connect_to(0);
    broker.call(named, &api_versions("kgo", "1.16.1"), 3);
    let [silent, old] = [0; 2].map(|_| broker.connect_to(1));

    assert_eq!(brokers(&mut broker, silent), 2);
    // Without flexible headers: another client of the same name.
    assert_eq!(broker.call(old, &request, 8).brokers.len(), 1);
    assert_eq!(
        brokers(&mut broker, old),
        1,
        "a connection is classified only once"
    );
    assert_eq!(brokers(&mut broker, before), 1);
}

#[test]
fn the_all_topics_response_is_cached_separately_for_each_view() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let all = MetadataRequest::default().with_topics(None);

    for _ in 0..2 {
        for (software, brokers) in [("thalweg-loadgen", 2), ("kafkajs", 1)] {
            let socket = broker.connect_to(0);
            broker.call(socket, &api_versions(software, "3.0.0"), 3);
            let response = broker.call(socket, &all, 12);
            assert_eq!(response.brokers.len(), brokers, "{software}");
        }
    }
}

#[test]
fn a_connection_moves_to_the_shard_of_its_first_request_and_stays_there() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&mut broker, "t", 1);
    let socket = java(&mut broker, 0);
    let before = counts(&broker, 1);

    for number in 0..50 {
        let produced = broker.produce(socket, "t", partition, b"x");
        assert_eq!((produced.error_code, produced.base_offset), (0, number));
    }

    let after = counts(&broker, 1);
    assert_eq!(after.migrated - before.migrated, 1);
    assert_eq!(after.local - before.local, 49);
    assert_eq!(counts(&broker, 0).forwarded, 1);
    assert_eq!(broker.values(socket, "t", partition).len(), 50);
}

#[test]
fn a_client_that_sees_one_broker_migrates_only_if_it_uses_one_shard() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let [here, there] = [0, 1].map(|shard| partition_of(&mut broker, "t", shard));
    let (mixed, single) = (broker.connect_to(0), broker.connect_to(0));

    for _ in 0..100 {
        broker.produce(mixed, "t", here, b"x");
        broker.produce(mixed, "t", there, b"x");
    }
    assert_eq!(counts(&broker, 1).migrated, 0);
    assert_eq!(counts(&broker, 0).forwarded, 100);

    for _ in 0..200 {
        broker.produce(single, "t", there, b"x");
    }
    assert_eq!(counts(&broker, 1).migrated, 1);
    assert!(counts(&broker, 1).local > 130);
}

#[test]
fn a_pipelining_connection_is_drained_and_migrated_without_loss() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&mut broker, "t", 1);
    let socket = java(&mut broker, 0);

    let mut sent = Vec::new();
    for number in 0..500 {
        let batch = batch_of(format!("{number}").as_bytes());
        sent.push(broker.send(socket, &produce_of("t", partition, -1, batch), 9));
    }

    for (offset, id) in sent.into_iter().enumerate() {
        let (replied, response) = broker.reply::<ProduceRequest>(socket, 9);
        assert_eq!(replied, id, "replies out of order");
        let part = &response.responses[0].partition_responses[0];
        assert_eq!((part.error_code, part.base_offset), (0, offset as i64));
    }
    assert_eq!(counts(&broker, 1).migrated, 1);
    let moved = counts(&broker, 1).local;
    assert!(
        moved > 400,
        "{moved} of 500 requests were served after the move"
    );
}

#[test]
fn a_fetch_does_not_wait_if_its_connection_is_about_to_migrate() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&mut broker, "t", 1);
    let (consumer, producer) = (java(&mut broker, 0), java(&mut broker, 1));

    let fetch = fetch_of(&[("t", partition, 0)], 5_000, 1);
    broker.send(consumer, &fetch, 11);
    let frame = broker.frame_within(consumer, Span::millis(100));
    assert!(frame.is_some(), "it holds up the move no longer");
    broker.advance(Span::millis(100));
    assert_eq!(counts(&broker, 1).migrated, 1);

    broker.send(consumer, &fetch, 11);
    broker.advance(Span::millis(100));
    broker.produce(producer, "t", partition, b"first");
    let (_, response) = broker.reply::<FetchRequest>(consumer, 11);
    let part = &response.responses[0].partitions[0];
    assert_eq!(values_in(part.records.as_ref()), [b"first"]);
}

#[test]
fn a_shutdown_during_migrations_completes_in_flight_requests() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 8);
    let partition = partition_of(&mut broker, "t", 1);
    let sockets: Vec<_> = (0..20).map(|_| java(&mut broker, 0)).collect();

    let mut sent = Vec::new();
    for socket in &sockets {
        let request = produce_of("t", partition, -1, batch_of(b"x"));
        sent.push((*socket, broker.send(*socket, &request, 9)));
    }
    broker.advance(Span(700_000));
    broker.world.stop();
    broker.advance(Span::seconds(12));

    assert_eq!(broker.stopped, Some(0));
    let mut offsets = Vec::new();
    for (socket, id) in sent {
        // Requests received before the shutdown get a response; the other connections are closed.
        if let Some(frame) = broker.frame_within(socket, TIMEOUT) {
            assert_eq!(client::correlation_id(&frame), Some(id));
            let (_, response) = client::decode::<ProduceRequest>(9, frame).expect("it decodes");
            let part = &response.responses[0].partition_responses[0];
            assert_eq!(part.error_code, 0);
            offsets.push(part.base_offset);
        }
    }
    offsets.sort_unstable();
    offsets.dedup();
    broker.boot(2);
    let socket = broker.connect();
    let kept = broker.values(socket, "t", partition).len();
    assert!(kept >= offsets.len(), "{kept} kept of {offsets:?}");
}

#[test]
fn the_layout_core_shows_shards_to_everybody_and_node_to_nobody() {
    for (layout, brokers) in [(Layout::Core, 2), (Layout::Node, 1)] {
        let change: fn(&mut ShardConfig) = match layout {
            Layout::Core => |config| config.layout = Layout::Core,
            _ => |config| config.layout = Layout::Node,
        };
        let mut broker = Broker::start_with(2, change);
        broker.create_topic("t", 2);

        let silent = broker.connect();
        assert_eq!(metadata(&mut broker, silent, "t").brokers.len(), brokers);
        let socket = java(&mut broker, 0);
        assert_eq!(metadata(&mut broker, socket, "t").brokers.len(), brokers);
    }
}

#[test]
fn with_more_shards_than_ids_every_partition_is_reached_by_the_ids_that_are_shown() {
    let mut broker = Broker::start_with(5, |config| config.ids_max = 2);
    broker.create_topic("t", 10);
    let has_some = |shard| {
        let machine = broker.world.machine(ShardId(shard)).expect("up");
        machine.parts().replicas.partitions.count() > 0
    };
    assert!((0..5).all(has_some));
    let by_id = [1000, 1001].map(|id| (id, java(&mut broker, 0)));

    let response = metadata(&mut broker, by_id[0].1, "t");

    let shown: Vec<i32> = response.brokers.iter().map(|one| one.node_id.0).collect();
    assert_eq!(shown, [1000, 1001]);
    for part in &response.topics[0].partitions {
        let (partition, leader) = (part.partition_index, part.leader_id.0);
        let found = by_id.iter().find(|(id, _)| *id == leader);
        let (_, socket) = found.expect("a broker that is shown");
        let produced = broker.produce(*socket, "t", partition, b"x");
        assert_eq!((produced.error_code, produced.base_offset), (0, 0));
        assert_eq!(broker.values(*socket, "t", partition), [b"x"]);
    }
}

/// Starts three shards with a port each. In other layouts, `ids_max` would expose only two.
fn with_ports() -> Broker {
    let mut broker = Broker::start_with(3, |config| {
        config.layout = Layout::Ports;
        config.ids_max = 2;
    });
    broker.create_topic("t", 6);
    broker
}

/// The broker id and port of each shard of `with_ports`.
const ENDPOINTS: [(i32, i32); 3] = [(1000, 9092), (1001, 9093), (1002, 9094)];

#[test]
fn with_ports_every_client_sees_each_shard_at_its_port() {
    let mut broker = with_ports();
    let silent = broker.connect();
    let old = broker.connect();
    broker.call(old, &api_versions("librdkafka", "2.0.2"), 3);

    for socket in [silent, old] {
        let all = MetadataRequest::default().with_topics(None);
        let one = metadata(&mut broker, socket, "t");
        for response in [one, broker.call(socket, &all, 12)] {
            let brokers = response.brokers.iter();
            let found: Vec<_> = brokers.map(|one| (one.node_id.0, one.port)).collect();
            assert_eq!(found, ENDPOINTS);
            assert_eq!(response.controller_id.0, 1000);
        }
        let mut leaders = leaders(&mut broker, socket, "t");
        leaders.sort_unstable();
        assert_eq!(leaders, [1000, 1000, 1001, 1001, 1002, 1002]);
        let request = DescribeClusterRequest::default().with_endpoint_type(1);
        let nodes = broker.call(socket, &request, 1).brokers;
        let found: Vec<_> = nodes
            .iter()
            .map(|one| (one.broker_id.0, one.port))
            .collect();
        assert_eq!(found, ENDPOINTS[..1]);
    }
}

#[test]
fn with_ports_find_coordinator_returns_the_port_of_the_shard() {
    let mut broker = with_ports();
    let socket = broker.connect();
    let mut seen = std::collections::BTreeSet::new();

    for number in 0..20 {
        let key = text(&format!("group-{number}"));
        let alone = FindCoordinatorRequest::default().with_key(key.clone());
        let found = broker.call(socket, &alone, 3);
        let among = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
        let listed = broker.call(socket, &among, 4).coordinators[0].clone();

        let endpoint = (found.node_id.0, found.port);
        assert_eq!((listed.node_id.0, listed.port), endpoint);
        seen.insert(endpoint);
    }

    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ENDPOINTS);
}

#[test]
fn with_ports_a_connection_never_migrates() {
    let mut broker = with_ports();
    let partition = partition_of(&mut broker, "t", 1);
    let socket = java(&mut broker, 0);
    let mut fetch = fetch_of(&[("t", partition, 0)], 0, 0);
    fetch.session_epoch = 0;
    let session = broker.call(socket, &fetch, 11).session_id;
    assert_ne!(session, 0, "it will not leave, so it has a session at once");

    for _ in 0..200 {
        broker.produce(socket, "t", partition, b"x");
    }

    let migrated: u64 = (0..3).map(|shard| counts(&broker, shard).migrated).sum();
    assert_eq!(migrated, 0);
    assert!(counts(&broker, 0).forwarded >= 200);
}

#[test]
fn a_group_connection_migrates_to_the_shard_of_its_offsets_partition() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    groups::find_coordinator(&mut broker);
    let mut moved = [0, 0];

    for number in 0..20 {
        let group = text(&format!("group-{number}"));
        let socket = java(&mut broker, 0);
        leaders(&mut broker, socket, "t");
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![group.clone()]);
        let found = broker.call(socket, &request, 4).coordinators[0].clone();
        assert_eq!((found.error_code, found.node_id.0), (0, 1000));

        let before = counts(&broker, 1);
        let socket = java(&mut broker, 0);
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(GroupId(group))
            .with_member_id(text("nobody"));
        for _ in 0..2 {
            let code = broker.call(socket, &heartbeat, 4).error_code;
            assert_eq!(code, thalweg_wire::ErrorCode::UnknownMemberId.code());
        }

        let after = counts(&broker, 1);
        assert_eq!(after.migrated - before.migrated, after.local - before.local);
        moved[(after.migrated - before.migrated) as usize] += 1;
    }
    assert!(moved.iter().all(|count| *count > 0), "{moved:?}");
}

#[test]
fn no_fetch_session_begins_on_a_connection_that_is_about_to_move() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&mut broker, "t", 1);
    let socket = java(&mut broker, 0);
    let mut fetch = fetch_of(&[("t", partition, 0)], 0, 0);
    fetch.session_epoch = 0;

    let first = broker.call(socket, &fetch, 11);
    assert_eq!((first.error_code, first.session_id), (0, 0));
    let second = broker.call(socket, &fetch, 11);
    assert_ne!(second.session_id, 0, "it has moved, and has its session");

    let incremental = FetchRequest::default()
        .with_replica_id((-1).into())
        .with_session_id(second.session_id)
        .with_session_epoch(1)
        .with_max_bytes(1 << 20);
    let third = broker.call(socket, &incremental, 11);
    assert_eq!((third.error_code, third.session_id), (0, second.session_id));
}
