//! Tests that a connection moves to the shard that owns the partitions of most of its requests.

use super::*;
use thalweg_base::limits::STEERING_REQUESTS;
use thalweg_runtime::sim::CoreLoad;
use thalweg_shard::Layout;
use thalweg_wire::ErrorCode;

/// Returns a partition of the topic `t` that `shard` owns.
fn partition_of(broker: &Broker, shard: u16) -> i32 {
    let machine = broker.world.machine(ShardId::ZERO).expect("up");
    let topic = machine.parts().metadata.topic_named("t");
    let mut partitions = topic.expect("it exists").partitions();
    let found = partitions.find(|it| it.shard == ShardId(shard));
    found.expect("one").partition as i32
}

/// Connects to shard 0, and sends requests for `partition` until one more makes it migrate.
fn connect_about_to_migrate(broker: &mut Broker, partition: i32) -> SocketId {
    let socket = broker.connect_to(0);
    for _ in 1..STEERING_REQUESTS {
        broker.call(socket, &fetch_of(&[("t", partition, 0)], 0, 0), 11);
    }
    socket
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
fn a_connection_migrates_only_if_it_uses_one_shard() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let [here, there] = [0, 1].map(|shard| partition_of(&broker, shard));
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
fn another_core_serves_a_connection_while_its_owner_is_busy_and_no_record_is_lost() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let (partition, socket) = (partition_of(&broker, 1), broker.connect_to(1));
    let mut next_offset = 0;
    let mut moves_after = |seconds: i64, load: CoreLoad| {
        broker.world.core_load = Some(load);
        for _ in 0..100 * seconds {
            let response = broker.produce(socket, "t", partition, b"x");
            assert_eq!(response.base_offset, next_offset);
            next_offset += 1;
            broker.advance(Span::millis(10));
        }
        [0, 1].map(|shard| counts(&broker, shard).migrated)
    };

    assert_eq!(moves_after(2, |shard, _| 60 * u64::from(shard.0)), [0, 0]);
    assert_eq!(moves_after(2, |shard, _| 90 * u64::from(shard.0)), [1, 0]);
    assert_eq!(moves_after(15, |_, _| 50), [1, 0]);
    assert_eq!(moves_after(2, |_, _| 20), [1, 1]);
}

#[test]
fn a_pipelining_connection_is_drained_and_migrated_without_loss() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&broker, 1);
    let socket = connect_about_to_migrate(&mut broker, partition);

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
    let partition = partition_of(&broker, 1);
    let consumer = connect_about_to_migrate(&mut broker, partition);
    let producer = broker.connect_to(1);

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
    let partition = partition_of(&broker, 1);
    let sockets: Vec<_> = (0..20)
        .map(|_| connect_about_to_migrate(&mut broker, partition))
        .collect();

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
fn with_ports_a_connection_never_migrates() {
    let mut broker = Broker::start_with(3, |config| config.layout = Layout::Ports);
    broker.create_topic("t", 6);
    let partition = partition_of(&broker, 1);
    let socket = broker.connect_to(0);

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
        let socket = broker.connect_to(0);
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![group.clone()]);
        let found = broker.call(socket, &request, 4).coordinators[0].clone();
        assert_eq!((found.error_code, found.node_id.0), (0, 1000));

        let before = counts(&broker, 1);
        let socket = broker.connect_to(0);
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(GroupId(group))
            .with_member_id(text("nobody"));
        for _ in 0..=STEERING_REQUESTS {
            let code = broker.call(socket, &heartbeat, 4).error_code;
            assert_eq!(code, ErrorCode::UnknownMemberId.code());
        }

        let after = counts(&broker, 1);
        assert_eq!(after.migrated - before.migrated, after.local - before.local);
        moved[(after.migrated - before.migrated) as usize] += 1;
    }
    assert!(moved.iter().all(|count| *count > 0), "{moved:?}");
}

#[test]
fn a_consumer_whose_connection_migrates_gets_a_new_fetch_session() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let partition = partition_of(&broker, 1);
    let socket = connect_about_to_migrate(&mut broker, partition);
    let full = fetch_of(&[("t", partition, 0)], 0, 0).with_session_epoch(0);
    let mut resume_new_session = || {
        let session = broker.call(socket, &full, 11).session_id;
        let incremental = full.clone().with_session_id(session).with_session_epoch(1);
        broker.call(socket, &incremental, 11).error_code
    };

    assert_eq!(
        resume_new_session(),
        ErrorCode::FetchSessionIdNotFound.code()
    );
    assert_eq!(resume_new_session(), 0);
}
