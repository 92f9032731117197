//! The stages of Produce and Fetch requests on one node.

use super::security::quota_of;
use super::*;
pub use simulator::broker::stages::*;
use thalweg_base::random::Random;
use thalweg_base::stages::{SLOW_REQUESTS_MAX, Stage, TimedApi};

/// A disk whose operations take up to 20 s.
pub const SLOW_DISK: DiskFaults = DiskFaults {
    latency_max: Span::seconds(20),
    ..DiskFaults::NONE
};

/// Starts an observed broker with two shards, which each own a partition of `flushed` and one of
/// `relaxed`.
fn start() -> Broker {
    let mut broker = Broker::start(2);
    broker.create_topic("flushed", 2);
    broker.create_topic_with("relaxed", 2, &[("flush.ms", "1000")]);
    broker.advance(Span::seconds(2));
    take_reports(&mut broker.world);
    broker
}

#[test]
fn a_slow_flush_on_the_shard_that_finishes_last_shows_in_disk() {
    let mut broker = start();
    let socket = broker.connect_to(0);
    let part =
        |topic, shard| produce_of(topic, broker.partition_on(topic, shard), -1, batch_of(b"x"));
    let mut request = part("relaxed", 0);
    request.topic_data.extend(part("flushed", 1).topic_data);
    broker.world.disk(ShardId(1)).set_faults(SLOW_DISK);

    let took = broker.time(socket, &request, 9);

    let [request] = &take_slowest(&mut broker.world)[..] else {
        panic!("not one request");
    };
    assert_spent(request, Stage::Disk, took);
    assert_eq!(request.stages[Stage::Replicas], Span(0));
    assert!(request.stages[Stage::Mesh] > Span(0));
    assert_eq!(
        (request.api, &*request.client_id),
        (TimedApi::Produce, "test")
    );
    assert_eq!(request.topic.as_deref(), Some("flushed"));
}

#[test]
fn a_batch_behind_a_slow_write_waits_for_its_write_group() {
    let mut broker = start();
    let request = produce_of(
        "flushed",
        broker.partition_on("flushed", 0),
        -1,
        batch_of(b"x"),
    );
    let count = thalweg_base::limits::JOURNAL_GROUPS_IN_FLIGHT + 1;
    let sockets: Vec<_> = (0..count).map(|_| broker.connect_to(0)).collect();
    broker.world.disk(ShardId(0)).set_faults(SLOW_DISK);

    for socket in sockets {
        broker.send(socket, &request, 9);
        broker.advance(BRIEF);
    }
    broker.world.disk(ShardId(0)).set_faults(DiskFaults::NONE);
    broker.advance(Span::seconds(30));

    let slowest = take_slowest(&mut broker.world);
    let delayed = slowest
        .iter()
        .filter(|it| it.stages[Stage::WriteGroup] > BRIEF);
    assert_eq!((slowest.len(), delayed.count()), (count, 1), "{slowest:?}");
}

#[test]
fn a_response_behind_a_waiting_fetch_is_slow_and_the_fetch_is_not() {
    let mut broker = start();
    let socket = broker.connect_to(0);

    broker.send(socket, &fetch_of(&[("flushed", 0, 0)], 700, 1), 11);
    broker.send(socket, &produce_of("flushed", 1, -1, batch_of(b"x")), 9);
    broker.advance(Span::seconds(1));

    let [produce, fetch] = &take_slowest(&mut broker.world)[..] else {
        panic!("not two requests");
    };
    assert_spent(produce, Stage::EarlierResponses, Span::millis(700));
    assert_spent(fetch, Stage::Wait, Span::millis(700));
    assert_eq!(fetch.api, TimedApi::Fetch);
}

#[test]
fn a_fetch_in_a_session_waits_until_a_record_arrives_and_is_listed_with_its_topic() {
    let mut broker = start();
    let [consumer, producer] = [0, 1].map(|shard| broker.connect_to(shard));
    let machine = broker.world.machine(ShardId::ZERO).expect("it is up");
    let id = machine
        .known_metadata()
        .unwrap()
        .topic("flushed")
        .unwrap()
        .id;
    let mut full = fetch_of(&[("", 1, 0)], 0, 1).with_session_epoch(0);
    full.topics[0].topic_id = id;
    let session = broker.call(consumer, &full, 13).session_id;

    let next = fetch_of(&[], 30_000, 1).with_session_id(session);
    broker.send(consumer, &next.with_session_epoch(1), 13);
    broker.advance(Span::millis(300));
    broker.produce(producer, "flushed", 1, b"x");
    broker.advance(BRIEF);

    let slowest = take_slowest(&mut broker.world);
    let fetch = slowest.iter().max_by_key(|it| it.total).unwrap();
    assert_spent(fetch, Stage::Wait, Span::millis(300));
    assert_eq!(fetch.topic.as_deref(), Some("flushed"));
}

#[test]
fn a_pause_for_a_quota_shows_in_throttle_of_the_request_that_it_delays() {
    for is_pipelined in [false, true] {
        let mut broker = start();
        let socket = broker.connect_to(0);
        let quota = quota_of("ANONYMOUS", &["producer_byte_rate"], Some(100.0));
        assert_eq!(broker.call(socket, &quota, 1).entries[0].error_code, 0);
        let frames = [1_500, 1].map(|bytes| {
            let request = produce_of("flushed", 0, -1, batch_of(&vec![0; bytes]));
            client::encode(&request, 9, 1, "test").unwrap()
        });

        if is_pipelined {
            broker.world.send(socket, frames.concat().into());
        } else {
            broker.world.send(socket, frames[0].clone());
            broker.advance(BRIEF);
            broker.world.send(socket, frames[1].clone());
        }
        let [(_, first), _] = [(); 2].map(|()| broker.reply::<ProduceRequest>(socket, 9));
        broker.advance(BRIEF);

        let [delayed, first_timed] = &take_slowest(&mut broker.world)[..] else {
            panic!("not two requests");
        };
        let pause = Span::millis(first.throttle_time_ms as u64);
        assert_spent(delayed, Stage::Throttle, pause);
        assert_eq!(first_timed.stages[Stage::Throttle], Span(0));
    }
}

#[test]
fn a_slow_reader_shows_in_socket_even_if_it_never_reads() {
    for is_reset in [false, true] {
        let mut broker = start();
        let socket = broker.connect_to(0);
        broker.produce(socket, "flushed", 0, &[7; 500_000]);
        broker.world.network.window = ByteCount::kib(400);

        broker.world.stall(socket, true);
        broker.send(socket, &fetch_of(&[("flushed", 0, 0)], 0, 1), 11);
        broker.advance(Span::seconds(3));
        if is_reset {
            broker.world.reset(socket);
        } else {
            broker.world.stall(socket, false);
            broker.world.take(socket);
        }
        broker.advance(BRIEF);

        let slowest = take_slowest(&mut broker.world);
        assert_spent(&slowest[0], Stage::Socket, Span::seconds(3));
    }
}

#[test]
fn a_cold_read_shows_in_disk_and_a_cached_one_does_not() {
    let mut broker = start();
    let partitions = [0, 1].map(|shard| broker.partition_on("flushed", shard));
    let socket = broker.connect();
    broker.produce(socket, "flushed", partitions[1], &[7; 100_000]);
    broker.world.stop();
    broker.advance(Span::seconds(5));
    broker.boot(2);
    take_reports(&mut broker.world);
    let socket = broker.connect_to(0);
    broker.produce(socket, "flushed", partitions[0], b"cached");
    broker.world.disk(ShardId(1)).set_faults(DiskFaults {
        latency_max: Span::seconds(5),
        ..SLOW_DISK
    });

    let both = partitions.map(|partition| ("flushed", partition, 0));
    let took = broker.time(socket, &fetch_of(&both, 0, 1), 11);
    broker.time(socket, &fetch_of(&both[..1], 0, 1), 11);

    let mut fetches = take_slowest(&mut broker.world);
    fetches.retain(|request| request.api == TimedApi::Fetch);
    assert_spent(&fetches[0], Stage::Disk, took);
    assert_eq!(fetches[1].stages[Stage::Disk], Span(0));
}

/// Sends a random Produce or Fetch, which may name a partition that does not exist.
fn send_random(broker: &mut Broker, socket: SocketId, random: &mut Random) -> TimedApi {
    let (acks, count) = (random.below(3) as i16 - 1, 1 + random.below(3));
    // An error closes a connection with acks=0.
    let partitions = if acks == 0 { 2 } else { 3 };
    let mut draw = |_| {
        let topic = ["flushed", "relaxed", "converted"][random.below(3) as usize];
        (topic, random.below(partitions) as i32, 0)
    };
    let parts: Vec<(&str, i32, i64)> = (0..count).map(&mut draw).collect();
    if random.one_in(3) {
        let min_bytes = [1, 1 << 20][random.below(2) as usize];
        let request = fetch_of(&parts, random.below(20) as i32, min_bytes);
        broker.send(socket, &request, 11);
        return TimedApi::Fetch;
    }
    let batch = batch_of(&vec![7; random.below(3_000) as usize]);
    let topics = parts
        .iter()
        .map(|it| produce_of(it.0, it.1, acks, batch.clone()));
    let topics = topics.flat_map(|request| request.topic_data).collect();
    let request = produce_of("", 0, acks, Bytes::new()).with_topic_data(topics);
    broker.send(socket, &request, 9);
    TimedApi::Produce
}

/// Runs so few requests that all are listed. Also returns the APIs of those whose connection stays
/// open.
fn run_random(seed: u64, is_observed: bool) -> (Broker, Vec<TimedApi>) {
    let mut random = Random::with_seed(seed);
    let mut broker = Broker::start(3);
    broker.create_topic("flushed", 2);
    broker.create_topic_with("relaxed", 2, &[("flush.ms", "1000")]);
    broker.create_topic_with("converted", 2, &[("compression.type", "lz4")]);
    if is_observed {
        take_reports(&mut broker.world);
    }
    let faults = DiskFaults {
        latency_max: Span::millis([1, 40][random.below(2) as usize]),
        ..DiskFaults::NONE
    };
    (broker.world.disks()).for_each(|disk| disk.set_faults(faults));
    let mut sockets = [(); 3].map(|()| broker.connect());
    let mut completed = Vec::new();
    for _ in 0..SLOW_REQUESTS_MAX {
        let index = random.below(3) as usize;
        let api = send_random(&mut broker, sockets[index], &mut random);
        broker.advance(Span::micros(random.below(1_500)));
        if index > 0 {
            completed.push(api);
        } else if random.one_in(3) {
            broker.world.reset(sockets[0]);
            sockets[0] = broker.connect();
        }
    }
    broker.advance(Span::seconds(1));
    (broker, completed)
}

#[test]
fn the_stages_of_every_request_add_up_to_its_total_and_to_the_histograms() {
    let mut seen = Vec::new();
    for seed in 1..=12 {
        let (mut broker, completed) = run_random(seed, true);

        let reports = take_reports(&mut broker.world);

        for api in TimedApi::ALL {
            let mut count = 0;
            for report in &reports {
                let requests: Vec<_> = report.slowest.iter().filter(|it| it.api == api).collect();
                for request in &requests {
                    let sum = api.stages().iter().map(|it| request.stages[*it].0).sum();
                    assert_eq!(Span(sum), request.total, "seed {seed}: {request:?}");
                }
                for stage in api.stages() {
                    let mut expected = thalweg_base::SpanHistogram::default();
                    requests
                        .iter()
                        .for_each(|it| expected.note(it.stages[*stage]));
                    let found = report.histograms[api as usize][*stage];
                    assert_eq!(found, expected, "seed {seed}: {api:?} {stage:?}");
                    seen.extend((found.sum_ns > 0).then_some(*stage));
                }
                count += requests.len();
            }
            let min = completed.iter().filter(|it| **it == api).count();
            assert!(count >= min, "seed {seed}: {count} of {min} {api:?}");
        }
    }
    let absent = [Stage::Throttle, Stage::Replicas];
    for stage in TimedApi::ALL.iter().flat_map(|api| api.stages()) {
        assert_eq!(seen.contains(stage), !absent.contains(stage), "{stage:?}");
    }
}

#[test]
fn timing_changes_neither_the_responses_nor_the_turns() {
    let [observed, unobserved] = [true, false].map(|is_observed| run_random(99, is_observed).0);

    assert_eq!(observed.world.turns, unobserved.world.turns);
    assert!(observed.received == unobserved.received);
}
