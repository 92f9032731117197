use super::*;
use thalweg_admin::{BrokerConfig, BrokerKey};
use thalweg_base::limits::{
    IDLE_WAIT, LINGER_WAIT, REQUESTS_PER_CONNECTION_MAX, SHORT_MEMORY_WAIT, STALLED_SEND_WAIT,
};

#[test]
fn a_connection_without_a_request_is_served_until_the_idle_timeout() {
    let mut broker = Broker::start(1);
    let (silent, half, late) = (broker.connect(), broker.connect(), broker.connect());
    broker
        .world
        .send(half, Bytes::from_static(&[0, 0, 0, 50, 0]));

    broker.advance(Span(IDLE_WAIT.0 - 1_000_000_000));
    assert!(broker.closed.is_empty());
    broker.call(late, &ApiVersionsRequest::default(), 0);
    broker.advance(Span::seconds(2));

    assert!(broker.closed.contains(&silent));
    assert!(broker.closed.contains(&half));
    assert!(!broker.closed.contains(&late));
}

#[test]
fn an_idle_connection_is_closed_and_a_waiting_fetch_is_not_idle() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let (idle, busy) = (broker.connect(), broker.connect());
    for socket in [idle, busy] {
        broker.call(socket, &ApiVersionsRequest::default(), 0);
    }

    for _ in 0..IDLE_WAIT.0 / Span::seconds(30).0 + 5 {
        let response = broker.call(busy, &fetch_of(&[("t", 0, 0)], 30_000, 1), 11);
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
    }

    assert!(broker.closed.contains(&idle));
    assert!(!broker.closed.contains(&busy));
}

#[test]
fn a_client_that_never_reads_is_disconnected() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let (reader, writer) = (broker.connect(), broker.connect());
    for _ in 0..8 {
        broker.produce(writer, "t", 0, &[7; 900_000]);
    }
    broker.world.stall(reader, true);
    for _ in 0..60 {
        let request = fetch_of(&[("t", 0, 0)], 0, 1);
        broker.send(reader, &request, 11);
    }

    broker.advance(Span(STALLED_SEND_WAIT.0 * 2 + 5_000_000_000));

    assert!(broker.closed.contains(&reader));
    assert_eq!(broker.produce(writer, "t", 0, b"alive").error_code, 0);
}

#[test]
fn slow_readers_hold_limited_memory_and_others_are_served() {
    let memory = ByteCount::mib(110);
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(110));
    broker.create_topic("t", 1);
    let (writer, honest) = (broker.connect(), broker.connect());
    for _ in 0..40 {
        broker.produce(writer, "t", 0, &[7; 900_000]);
    }
    let reserved = |broker: &Broker| {
        let machine = broker.world.machine(ShardId(0)).expect("it is up");
        machine.parts().clients.connections.reply_memory.reserved()
    };
    let everything = |min_bytes| {
        let mut request = fetch_of(&[("t", 0, 0)], 20_000, min_bytes).with_max_bytes(i32::MAX);
        request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
        request
    };
    let slow: Vec<SocketId> = (0..50).map(|_| broker.connect()).collect();
    for socket in &slow {
        broker.world.stall(*socket, true);
        broker.send(*socket, &everything(1), 11);
    }

    broker.advance(Span::seconds(1));

    let first_batches = slow.len() as u64 * 1_000_000;
    assert!(
        reserved(&broker) > memory.0 / 4,
        "they hold {}",
        reserved(&broker)
    );
    assert!(
        reserved(&broker) < memory.0 + first_batches,
        "they hold {}",
        reserved(&broker)
    );
    // The fetch wants more than the remaining memory, so it gets less, without waiting.
    let began = broker.world.now();
    let response = broker.call(honest, &everything(30_000_000), 11);
    let records = response.responses[0].partitions[0].records.as_ref();
    assert!(!values_in(records).is_empty());
    assert!(broker.world.now().since(began) < Span::seconds(1));

    broker.advance(Span(STALLED_SEND_WAIT.0 * 2 + 5_000_000_000));
    assert!(slow.iter().any(|socket| broker.closed.contains(socket)));
    assert_eq!(reserved(&broker), 0);
}

#[test]
fn stalled_readers_stay_within_a_small_budget_and_are_closed_for_others() {
    check_stalled_readers(0);
}

#[test]
fn stalled_readers_are_found_behind_more_idle_connections_than_one_turn_examines() {
    check_stalled_readers(1_000);
}

fn check_stalled_readers(idle_connections: usize) {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(8));
    let idle: Vec<SocketId> = (0..idle_connections).map(|_| broker.connect()).collect();
    broker.create_topic_with("t", 1, &[("max.message.bytes", "2100000")]);
    let (writer, honest) = (broker.connect(), broker.connect());
    // A stalled socket takes only half of this batch.
    broker.produce(writer, "t", 0, &vec![7; 2_000_000]);
    let request = fetch_of(&[("t", 0, 0)], 500, 1);
    let stalled: Vec<SocketId> = (0..100).map(|_| broker.connect()).collect();
    for socket in &stalled {
        broker.world.stall(*socket, true);
        broker.send(*socket, &request, 11);
    }

    broker.advance(Span::seconds(3));

    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    let reserved = machine.parts().clients.connections.reply_memory.reserved();
    assert!(reserved < ByteCount::mib(14).0, "they hold {reserved}");
    let response = broker.call(honest, &request, 11);
    let records = response.responses[0].partitions[0].records.as_ref();
    assert!(!values_in(records).is_empty());
    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    let memory = &machine.parts().clients.connections.reply_memory;
    assert!(memory.expired_waits > 0 && memory.closed_connections > 0);
    assert!(idle.iter().all(|socket| !broker.closed.contains(socket)));
}

#[test]
fn a_thousand_pipelined_requests_are_all_answered_in_order() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    let mut ids = Vec::new();
    for number in 0..1_000 {
        ids.push(match number % 3 {
            0 => broker.send(socket, &produce_of("t", 0, 1, batch_of(b"p")), 9),
            1 => broker.send(socket, &fetch_of(&[("t", 1, 0)], 1, 1), 11),
            _ => broker.send(socket, &MetadataRequest::default(), 9),
        });
    }

    for id in ids {
        let frame = broker.frame_within(socket, TIMEOUT).expect("a reply");
        assert_eq!(client::correlation_id(&frame), Some(id));
    }
}

#[test]
fn a_frame_that_arrives_byte_by_byte_is_decoded() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    let frame = client::encode(&ApiVersionsRequest::default(), 0, 5, "slow").unwrap();
    for at in 0..frame.len() {
        broker.world.send(socket, frame.slice(at..at + 1));
        broker.advance(Span::millis(1));
    }

    let (id, _) = broker.reply::<ApiVersionsRequest>(socket, 0);

    assert_eq!(id, 5);
}

#[test]
fn a_peer_that_finishes_sending_still_gets_its_replies() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for partition in 0..2 {
        broker.send(socket, &produce_of("t", partition, -1, batch_of(b"bye")), 9);
    }
    broker.world.finish_sending(socket);

    for _ in 0..2 {
        let (_, response) = broker.reply::<ProduceRequest>(socket, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    assert!(broker.is_closed(socket));
}

#[test]
fn when_memory_is_short_large_frames_take_turns_and_all_finish() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[("max.message.bytes", "8388608")]);
    let sockets: Vec<_> = (0..60).map(|_| broker.connect()).collect();
    let request = produce_of("t", 0, -1, batch_of(&vec![7; 6 << 20]));
    let frame = client::encode(&request, 9, 1, "big").unwrap();
    let (front, back) = (frame.slice(..5 << 20), frame.slice(5 << 20..));
    sockets
        .iter()
        .for_each(|socket| broker.world.send(*socket, front.clone()));
    broker.advance(Span::millis(100));
    sockets
        .iter()
        .for_each(|socket| broker.world.send(*socket, back.clone()));

    for socket in sockets {
        let (_, response) = broker.reply::<ProduceRequest>(socket, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

/// Starts Produce requests that together exceed the request memory, withholding their last MiB.
/// Returns the sockets and the withheld bytes.
fn uploads(broker: &mut Broker, topic: &str) -> (Vec<SocketId>, Bytes) {
    let sockets: Vec<_> = (0..60).map(|_| broker.connect()).collect();
    let request = produce_of(topic, 0, -1, batch_of(&vec![7; 6 << 20]));
    let frame = client::encode(&request, 9, 1, "big").unwrap();
    for socket in &sockets {
        broker.world.send(*socket, frame.slice(..5 << 20));
    }
    (sockets, frame.slice(5 << 20..))
}

#[test]
fn a_connection_at_its_in_flight_limit_does_not_block_others() {
    let mut broker = Broker::start(1);
    broker.create_topic("quiet", 1);
    broker.create_topic_with("t", 1, &[("max.message.bytes", "8388608")]);
    let full = broker.connect();
    let waits = client::encode(&fetch_of(&[("quiet", 0, 0)], 3_600_000, 1), 11, 1, "w").unwrap();
    for _ in 1..REQUESTS_PER_CONNECTION_MAX {
        broker.world.send(full, waits.clone());
    }
    // The last request within the in-flight limit arrives in two pieces.
    broker.world.send(full, waits.slice(..20));
    broker.advance(Span::millis(100));
    broker.world.send(full, waits.slice(20..));
    broker.advance(Span::millis(100));

    let (sockets, back) = uploads(&mut broker, "t");
    broker.advance(Span::millis(100));
    for socket in &sockets {
        broker.world.send(*socket, back.clone());
    }

    for socket in sockets {
        let (_, response) = broker.reply::<ProduceRequest>(socket, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

#[test]
fn a_client_that_never_pauses_is_not_taken_for_a_slow_one() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[("max.message.bytes", "8388608")]);
    let steady = broker.connect();
    let request = produce_of("t", 0, -1, batch_of(b"small"));
    let frame = client::encode(&request, 9, 1, "steady").unwrap();
    let (front, back) = (frame.slice(..30), frame.slice(30..));
    // Every chunk ends in the middle of the next request.
    let chunk = Bytes::from([&back[..], &front[..]].concat());
    broker.world.send(steady, front);
    let step = |broker: &mut Broker| {
        broker.world.send(steady, chunk.clone());
        let (_, response) = broker.reply::<ProduceRequest>(steady, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        broker.advance(Span::seconds(1));
    };
    for _ in 0..SHORT_MEMORY_WAIT.0 / 1_000_000_000 + 5 {
        step(&mut broker);
    }

    let (_sockets, _) = uploads(&mut broker, "t");
    for _ in 0..12 {
        step(&mut broker);
    }

    assert!(!broker.closed.contains(&steady));
}

#[test]
fn clients_that_stop_in_the_middle_of_a_frame_do_not_stop_the_others() {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(110));
    broker.create_topic("t", 1);
    let honest = broker.connect();
    let mut front = (90_i32 << 20).to_be_bytes().to_vec();
    front.resize(3 << 20, 0);
    let front = Bytes::from(front);
    for _ in 0..60 {
        let hostile = broker.connect();
        broker.world.send(hostile, front.clone());
    }
    broker.advance(Span::seconds(1));

    let began = broker.world.now();
    for _ in 0..20 {
        assert_eq!(broker.produce(honest, "t", 0, &[7; 500_000]).error_code, 0);
    }

    assert!(broker.world.now().since(began) < Span::seconds(30));
}

#[test]
fn small_frames_that_never_end_and_hold_all_memory_do_not_stop_small_requests() {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(104));
    broker.create_topic("t", 1);
    let honest = broker.connect();
    let mut front = 2_000_000_i32.to_be_bytes().to_vec();
    // This makes the broker allocate a 1 MiB block for the frame.
    front.resize(70_000, 0);
    let front = Bytes::from(front);
    for _ in 0..110 {
        let hostile = broker.connect();
        broker.world.send(hostile, front.clone());
    }
    broker.advance(Span::seconds(1));

    let began = broker.world.now();
    // A third of these arrive in several pieces.
    for _ in 0..50 {
        assert_eq!(broker.produce(honest, "t", 0, b"x").error_code, 0);
    }
    let new = broker.connect();
    broker.call(new, &ApiVersionsRequest::default(), 0);

    assert!(broker.world.now().since(began) < Span::seconds(1));
    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    assert!(machine.parts().clients.connections.request_memory.is_full());
}

#[test]
fn ten_thousand_idle_sockets_block_nobody_and_hold_no_request_memory() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let honest = broker.connect();
    for _ in 0..10_000 {
        broker.connect();
    }
    broker.advance(Span::seconds(1));

    assert_eq!(broker.produce(honest, "t", 0, b"x").error_code, 0);
    for shard in 0..2 {
        let machine = broker.world.machine(ShardId(shard)).expect("it is up");
        assert_eq!(
            machine
                .parts()
                .clients
                .connections
                .request_memory
                .reserved(),
            0
        );
    }
    // The connection that has produced was active a second later.
    broker.advance(Span(IDLE_WAIT.0 - 500_000_000));
    assert!(!broker.closed.contains(&honest));
    assert!(broker.closed.len() >= 10_000);
}

#[test]
fn a_rejected_connection_gets_its_pending_replies_and_is_closed_soon() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let id = broker.send(socket, &produce_of("t", 0, -1, batch_of(b"sent")), 9);
    broker.world.send(socket, Bytes::from_static(&[255; 4]));
    broker.world.send(socket, Bytes::from(vec![0; 100_000]));

    let (replied, response) = broker.reply::<ProduceRequest>(socket, 9);
    assert_eq!(replied, id);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!(broker.is_closed(socket));
    broker.advance(Span(LINGER_WAIT.0 + 1_000_000_000));

    for shard in 0..2 {
        let machine = broker.world.machine(ShardId(shard)).expect("it is up");
        let connection = thalweg_runtime::ConnectionId(socket.0);
        assert!(
            machine
                .parts()
                .clients
                .connections
                .get(connection)
                .is_none()
        );
    }
}

fn with_three_connections(config: &mut ShardConfig) {
    let mut broker = BrokerConfig::default();
    let key = BrokerKey::find("max.connections").expect("a key");
    broker.set(key, "3").expect("a value");
    config.apply(std::sync::Arc::new(broker));
}

#[test]
fn one_connection_too_many_is_closed_whichever_shard_it_comes_to() {
    let mut broker = Broker::start_with(3, with_three_connections);
    let mut sockets: Vec<_> = (0..3).map(|_| broker.connect()).collect();
    let serve = |broker: &mut Broker, socket| {
        let response = broker.call(socket, &ApiVersionsRequest::default(), 0);
        assert_eq!(response.error_code, 0);
    };
    sockets
        .iter()
        .for_each(|socket| serve(&mut broker, *socket));
    for _ in 0..6 {
        let refused = broker.connect();
        broker.send(refused, &ApiVersionsRequest::default(), 0);
        assert!(broker.frame_within(refused, Span::seconds(1)).is_none());
        assert!(broker.closed.contains(&refused));

        // A closed connection frees a slot.
        let gone = sockets.remove(0);
        broker.world.finish_sending(gone);
        assert!(broker.is_closed(gone));
        let next = broker.connect();
        serve(&mut broker, next);
        sockets.push(next);
    }
}

fn with(config: &mut ShardConfig, name: &str, value: &str) {
    let mut broker = BrokerConfig::default();
    let key = BrokerKey::find(name).expect("a key");
    broker.set(key, value).expect("a value");
    config.apply(std::sync::Arc::new(broker));
}

/// Returns whether two connections are closed after `span`: one that sent a request, and one that
/// never did.
fn idle_for(change: fn(&mut ShardConfig), span: Span) -> (bool, bool) {
    let mut broker = Broker::start_with(1, change);
    let (idle, silent) = (broker.connect(), broker.connect());
    broker.call(idle, &ApiVersionsRequest::default(), 0);
    broker.advance(span);
    let closed = |socket| broker.closed.contains(&socket);
    (closed(idle), closed(silent))
}

#[test]
fn a_negative_idle_timeout_keeps_connections_open() {
    let never = |config: &mut ShardConfig| with(config, "connections.max.idle.ms", "-1");
    let min = |config: &mut ShardConfig| {
        with(config, "connections.max.idle.ms", "-9223372036854775808");
    };
    let days = Span::seconds(3 * 86_400);

    assert_eq!(idle_for(never, days), (false, false));
    assert_eq!(idle_for(min, days), (false, false));
    assert_eq!(idle_for(|_| {}, days), (true, true));
}

#[test]
fn short_and_long_idle_timeouts_are_both_enforced() {
    let soon = |config: &mut ShardConfig| with(config, "connections.max.idle.ms", "3000");
    let min = |config: &mut ShardConfig| with(config, "connections.max.idle.ms", "101");
    let longest = |config: &mut ShardConfig| {
        with(config, "connections.max.idle.ms", "9223372036854775807");
    };

    assert_eq!(idle_for(soon, Span::millis(2_900)), (false, false));
    assert_eq!(idle_for(soon, Span::millis(3_100)), (true, true));
    assert_eq!(idle_for(min, Span::seconds(1)), (true, true));
    assert_eq!(idle_for(longest, Span::seconds(86_400)), (false, false));
}

#[test]
fn idle_time_counts_from_the_last_reply() {
    let min = |config: &mut ShardConfig| with(config, "connections.max.idle.ms", "101");
    let mut broker = Broker::start_with(1, min);
    broker.create_topic("t", 1);
    let socket = broker.connect();

    let response = broker.call(socket, &fetch_of(&[("t", 0, 0)], 20_000, 1), 11);
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    broker.advance(Span::millis(90));
    assert!(!broker.closed.contains(&socket), "idle since its request");
    broker.advance(Span::millis(20));
    assert!(broker.closed.contains(&socket));
}

/// Decoded receive blocks must be released. Connections that each kept one while waiting for memory
/// would deadlock.
#[test]
fn many_large_producers_do_not_exhaust_request_memory() {
    let memory = ByteCount::mib(104);
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(104));
    broker.create_topic_with("t", 1, &[("max.message.bytes", "4000000")]);
    let producers: Vec<SocketId> = (0..70).map(|_| broker.connect()).collect();
    let batch = batch_of(&vec![7; 1_900_000]);
    let request = produce_of("t", 0, -1, batch);

    for round in 0..6 {
        for socket in &producers {
            broker.send(*socket, &request, 9);
        }
        for socket in &producers {
            let frame = broker.frame_within(*socket, Span::seconds(60));
            assert!(frame.is_some(), "{round}");
        }
    }

    let other = broker.connect();
    broker.call(other, &ApiVersionsRequest::default(), 0);
    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    let held = machine
        .parts()
        .clients
        .connections
        .request_memory
        .reserved();
    assert!(held < memory.0 / 10, "{held}");
}

#[test]
fn a_delayed_fetch_does_not_keep_a_connection_open_after_a_bad_frame() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    broker.send(socket, &fetch_of(&[("t", 0, 0)], i32::MAX, 1), 11);
    broker.advance(Span::millis(100));

    broker.world.send(socket, Bytes::from_static(&[0xff; 4]));
    broker.advance(Span(LINGER_WAIT.0 + 1_000_000_000));

    assert!(broker.closed.contains(&socket));
}
