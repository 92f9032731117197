//! Tests of fairness within and between turns: no client starves, whatever the load.

use super::*;
use thalweg_base::limits::{
    DECODED_ELEMENTS_MAX, ELEMENTS_PER_TURN_MAX, FETCH_PARTITIONS_PER_TURN_MAX, LONG_SEARCHES_MAX,
    MESH_CALLS_MAX, PARTITIONS_CHANGED_PER_TURN_MAX, QUERIED_PARTITIONS_MAX, QUERIES_PER_TURN_MAX,
    REQUESTS_PER_CONNECTION_MAX, REQUESTS_PER_TURN_MAX, TURN_REQUESTS_MAX, WAITING_PARTITIONS_MAX,
};
use thalweg_base::{Now, Ticks, WallMs};
use thalweg_runtime::sim::SimDisk;
use thalweg_runtime::{Actions, BlockPool, Boot, ConnectionId, Errand, Event, Machine};
use thalweg_wire::batch::Codec;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// The connection that creates topics.
const ADMIN: u64 = 0;

/// A shard whose turns the test drives, with events in the runtime's order: received data first,
/// the wakeup last.
struct TurnDriver {
    shard: Shard,
    disk: SimDisk,
    /// Whether disk operations are held back.
    disk_stalled: bool,
    /// Whether offloaded jobs run only when the test calls `run_jobs`.
    manual_jobs: bool,
    pool: BlockPool,
    now: Now,
    actions: Actions<thalweg_shard::Message>,
    /// The connection of each send.
    sent: Vec<u64>,
}

impl TurnDriver {
    /// Starts a shard with a topic "t" and `connections` connections, numbered from 0.
    fn start(connections: u64, partitions: i32, configs: &[(&str, &str)]) -> Self {
        let (mut disk, pool) = (SimDisk::new(7, DiskFaults::NONE), BlockPool::default());
        let now = Now {
            ticks: Ticks(1_000_000_000),
            wall: WallMs(1_760_000_000_000),
        };
        let shard = {
            let mut directory = disk.directory(pool.clone(), None);
            let boot = Boot {
                shard: ShardId(0),
                shards: &[ShardId(0)],
                directory: &mut directory,
                pool: pool.clone(),
                now,
                seed: 7,
                secret_seed: [7; 32],
                progress: &|_, _| {},
            };
            Shard::open(boot, config(1)).expect("it boots")
        };
        let mut turns = Self {
            shard,
            disk,
            disk_stalled: false,
            manual_jobs: false,
            pool,
            now,
            actions: Actions::default(),
            sent: Vec::new(),
        };
        turns.handle(Event::Started);
        (0..50).for_each(|_| turns.turn(&[]));
        for id in 0..connections {
            turns.handle(Event::Accepted {
                connection: ConnectionId(id),
                peer: ([127, 0, 0, 1], 40_000).into(),
                local: ([127, 0, 0, 1], 9_092).into(),
            });
        }
        turns.turn(&[(
            ADMIN,
            frame(&create_topic_request("t", partitions, configs), 7),
        )]);
        let slices = partitions as usize / PARTITIONS_CHANGED_PER_TURN_MAX;
        (0..50 + slices).for_each(|_| turns.turn(&[]));
        assert_eq!(turns.sent, [ADMIN]);
        turns
    }

    fn handle(&mut self, event: Event<thalweg_shard::Message>) {
        self.shard.handle(self.now, event, &mut self.actions);
    }

    fn turn(&mut self, received: &[(u64, Bytes)]) {
        if !self.manual_jobs {
            self.run_jobs();
        }
        self.now.ticks = self.now.ticks + Span::millis(1);
        for (connection, bytes) in received {
            let mut block = self.pool.take(ByteCount(bytes.len() as u64));
            let count = block.append(bytes);
            self.handle(Event::Received {
                connection: ConnectionId(*connection),
                block,
                count,
            });
        }
        for send in std::mem::take(&mut self.actions.send) {
            self.sent.push(send.connection.0);
            let connection = send.connection;
            self.handle(Event::Sent { connection });
        }
        if !self.disk_stalled {
            for op in std::mem::take(&mut self.actions.disk) {
                let ticket = op.ticket();
                self.disk.submit(self.now.ticks, op);
                let done = self.disk.finish(ticket);
                self.handle(Event::Disk(done));
            }
        }
        self.handle(Event::Wake);
        self.shard.end_turn(self.now, &mut self.actions);
    }

    /// Runs the jobs that were offloaded to another thread, and returns their number.
    fn run_jobs(&mut self) -> usize {
        let jobs = std::mem::take(&mut self.actions.errands);
        let count = jobs.len();
        for Errand(work) in jobs {
            let (from, message) = (ShardId(0), work());
            self.handle(Event::Mesh { from, message });
        }
        count
    }
}

fn frame<R: Message>(request: &R, version: i16) -> Bytes {
    client::encode(request, version, 1, "test").expect("it encodes")
}

/// Encodes an OffsetForLeaderEpoch request that repeats one partition `partitions` times.
fn epochs_of(partitions: usize) -> Bytes {
    let part = OffsetForLeaderPartition::default().with_current_leader_epoch(-1);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![part; partitions]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
    frame(&request, 4)
}

fn describe_all_log_dirs() -> Bytes {
    frame(&DescribeLogDirsRequest::default().with_topics(None), 4)
}

#[test]
fn a_deferred_connection_is_served_although_others_fill_every_turn() {
    let busy = (TURN_REQUESTS_MAX / REQUESTS_PER_TURN_MAX) as u64;
    let last = busy + 1;
    let mut turns = TurnDriver::start(last + 1, 1, &[]);
    let versions = frame(&ApiVersionsRequest::default(), 0);
    let burst = Bytes::from(versions.repeat(REQUESTS_PER_TURN_MAX));
    let bursts: Vec<(u64, Bytes)> = (1..=busy).map(|id| (id, burst.clone())).collect();
    let with_last = [&bursts[..], &[(last, versions)]].concat();

    turns.turn(&with_last);
    (0..3).for_each(|_| turns.turn(&bursts));

    assert!(turns.sent.contains(&last), "{:?}", turns.sent);
}

#[test]
fn at_the_call_limit_nothing_is_read_until_some_calls_complete() {
    // Stay below the per-connection limit of in-flight requests.
    const EACH: usize = REQUESTS_PER_TURN_MAX;
    const _: () = assert!(EACH < REQUESTS_PER_CONNECTION_MAX);
    let late = (MESH_CALLS_MAX / EACH) as u64 + 1;
    let mut turns = TurnDriver::start(late + 1, 1, &[]);
    let produce = frame(&produce_of("t", 0, -1, batch_of(b"x")), 9);
    let burst = Bytes::from(produce.repeat(EACH));

    turns.disk_stalled = true;
    for id in 1..late {
        turns.actions.receive.clear();
        turns.turn(&[(id, burst.clone())]);
    }
    assert!(turns.actions.receive.is_empty(), "the last one is read on");
    turns.turn(&[(late, produce)]);
    (0..3).for_each(|_| turns.turn(&[]));

    assert_eq!(turns.shard.parts().requests.calls.brief(), MESH_CALLS_MAX);
    turns.disk_stalled = false;
    (0..100).for_each(|_| turns.turn(&[]));
    assert!(turns.sent.contains(&late), "it was forgotten");
}

#[test]
fn a_reply_with_all_topics_is_encoded_once_and_used_again() {
    let mut turns = TurnDriver::start(3, 1, &[]);
    let all = frame(&MetadataRequest::default().with_topics(None), 9);
    let mut request_body = |id| {
        turns.turn(&[(id, all.clone())]);
        // The first buffer differs per client, because it has the correlation id.
        turns.actions.send[0].pieces[1].clone()
    };

    let (first, second) = (request_body(1), request_body(2));

    assert_eq!(first, second);
    assert_eq!(first.as_ptr(), second.as_ptr(), "it was encoded again");
}

#[test]
fn a_large_query_completes_although_new_queries_arrive_in_every_turn() {
    const TURNS: u64 = 10;
    let mut turns = TurnDriver::start(2 + TURNS, 1, &[]);
    let large_client = 1;

    turns.turn(&[(large_client, epochs_of(QUERIES_PER_TURN_MAX + 500))]);
    for other in 2..2 + TURNS {
        turns.turn(&[(other, epochs_of(QUERIES_PER_TURN_MAX))]);
    }

    assert!(turns.sent.contains(&large_client), "{:?}", turns.sent);
}

#[test]
fn a_client_has_only_one_request_with_a_large_response_in_flight() {
    let mut turns = TurnDriver::start(2, 1, &[]);
    turns.sent.clear();

    turns.turn(&[(1, Bytes::from(describe_all_log_dirs().repeat(5)))]);
    (0..6).for_each(|_| turns.turn(&[]));

    // The replies of one turn go out in one send.
    assert_eq!(turns.sent, [1; 5]);
}

#[test]
fn queries_of_all_partitions_are_queued_and_all_complete() {
    let partitions = QUERIED_PARTITIONS_MAX / 2;
    let mut turns = TurnDriver::start(7, partitions as i32, &[]);
    turns.sent.clear();
    let all: Vec<(u64, Bytes)> = (1..7).map(|id| (id, describe_all_log_dirs())).collect();

    turns.turn(&all);
    let mut max = 0;
    for _ in 0..6 * partitions / QUERIES_PER_TURN_MAX + 50 {
        turns.turn(&[]);
        max = max.max(turns.shard.parts().requests.calls.queried_parts());
    }

    assert_eq!(max, QUERIED_PARTITIONS_MAX + partitions);
    assert!((1..7).all(|id| turns.sent.contains(&id)));
    assert_eq!(turns.shard.parts().requests.calls.queried_parts(), 0);
    assert_eq!(
        turns
            .shard
            .parts()
            .clients
            .connections
            .request_memory
            .reserved(),
        0
    );
}

#[test]
fn a_batch_that_waits_for_the_disk_is_validated_once() {
    // The limit by time would hold the batch back before its validation.
    let _planted = thalweg_base::plant::plant("staging ignores time");
    let mut turns = TurnDriver::start(2, 1, &[]);
    let mut batch = BatchBuilder::new();
    for _ in 0..30_000 {
        batch = batch.value(1_760_000_000_000, &[7; 20]);
    }
    let batch = batch.build();
    let produce = frame(&produce_of("t", 0, -1, batch), 9);

    turns.disk_stalled = true;
    (0..40).for_each(|_| turns.turn(&[(1, produce.clone())]));
    let walked = turns.shard.parts().replicas.partitions.walked();
    (0..20).for_each(|_| turns.turn(&[]));

    assert!(walked > 200_000, "the journal takes all of it");
    assert_eq!(turns.shard.parts().replicas.partitions.walked(), walked);
    turns.disk_stalled = false;
    (0..100).for_each(|_| turns.turn(&[]));
    assert!(turns.shard.parts().replicas.is_idle(), "it was forgotten");
}

/// Encodes a Produce request with a compressed batch of this many bytes for each partition.
fn compressed_to(partitions: i32, bytes: usize) -> Bytes {
    let batch = BatchBuilder::new().codec(Codec::Zstd);
    let batch = batch.value(1_760_000_000_000, &vec![0; bytes]).build();
    let mut request = produce_of("t", 0, -1, batch);
    let parts = &mut request.topic_data[0].partition_data;
    *parts = Vec::from_iter((0..partitions).map(|index| parts[0].clone().with_index(index)));
    frame(&request, 9)
}

#[test]
fn compressed_batches_are_validated_before_they_reach_their_owner_and_a_turn_at_a_time() {
    const SMALL: usize = 128 << 10;
    // One large batch, a request of many small ones, and many requests: 8 MiB each.
    for (request, batches) in [
        (compressed_to(1, 64 * SMALL), 1),
        (compressed_to(64, SMALL), 64),
        (compressed_to(1, SMALL).repeat(64).into(), 64),
    ] {
        let mut turns = TurnDriver::start(2, 64, &[]);
        turns.sent.clear();
        let stored = |turns: &TurnDriver| {
            let (metadata, replicas) = (turns.shard.known_metadata(), turns.shard.parts().replicas);
            let topic = metadata.and_then(|it| it.topic("t")).expect("it exists");
            let facts = |stream| replicas.partitions.facts(&replicas.journal, stream);
            let facts = topic.partitions().flat_map(|it| facts(it.stream));
            facts.map(|it| it.end.0).sum::<i64>()
        };

        let mut block = turns.pool.take(ByteCount(request.len() as u64));
        let (connection, count) = (ConnectionId(1), block.append(&request));
        turns.handle(Event::Received {
            connection,
            block,
            count,
        });
        let mut taken = 0;
        while stored(&turns) < batches {
            turns.handle(Event::Wake);
            assert_eq!(turns.shard.parts().replicas.partitions.walked(), 0);
            turns.turn(&[]);
            taken += 1;
            assert!(taken < 100, "it was forgotten");
        }

        assert!(taken >= 4, "{taken} turns for {batches} batches");
    }
}

#[test]
fn long_validations_take_turns_and_a_short_one_waits_for_none() {
    let mut turns = TurnDriver::start(5, 2, &[]);
    turns.sent.clear();
    let long = compressed_to(2, 20 << 20);

    turns.turn(&[(1, long.clone()), (2, long.clone()), (3, long)]);
    turns.turn(&[(4, compressed_to(1, 100))]);
    (0..15).for_each(|_| turns.turn(&[]));

    assert_eq!(turns.sent, [4]);
    // A batch takes about 20 turns.
    (0..45).for_each(|_| turns.turn(&[]));
    assert_eq!(turns.sent, [4], "each gets a batch before any gets two");
    (0..95).for_each(|_| turns.turn(&[]));
    assert_eq!(turns.sent, [4, 1, 2, 3]);
    let parts = turns.shard.parts();
    assert!(parts.requests.long.is_empty());
    assert_eq!(parts.clients.connections.request_memory.reserved(), 0);
}

#[test]
fn a_short_search_does_not_wait_for_all_long_ones() {
    const TIME: i64 = 1_760_000_000_000;
    let long = LONG_SEARCHES_MAX as i32 - 1;
    let mut broker = Broker::start(1);
    broker.create_topic("t", long + 1);
    let (slow, quick) = (broker.connect(), broker.connect());
    // The batch is small when compressed, but takes six turns to scan.
    let mut batch = BatchBuilder::new().codec(Codec::Gzip);
    for record in 0..60 {
        batch = batch.value(TIME + record, &[0; 100_000]);
    }
    let batch = batch.build();
    for partition in 0..long {
        let request = produce_of("t", partition, -1, batch.clone());
        let response = broker.call(slow, &request, 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    broker.produce(slow, "t", long, b"short");
    let search = |partitions: std::ops::Range<i32>, time| {
        let part = |index| {
            ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(time)
        };
        let topic = ListOffsetsTopic::default()
            .with_name(name("t"))
            .with_partitions(partitions.map(part).collect());
        ListOffsetsRequest::default().with_topics(vec![topic])
    };

    broker.send(slow, &search(0..long, TIME + 59), 5);
    broker.advance(Span::micros(150));
    let found = broker.call(quick, &search(long..long + 1, TIME), 5);

    assert_eq!(found.topics[0].partitions[0].offset, 0);
    assert!(broker.take_frame(slow).is_none(), "it waited for them");
    let (_, found) = broker.reply::<ListOffsetsRequest>(slow, 5);
    let parts = &found.topics[0].partitions;
    assert!(parts.iter().all(|part| part.offset == 59), "{parts:?}");
}

#[test]
fn a_fetch_of_very_many_partitions_takes_many_turns_and_others_are_answered_meanwhile() {
    const SLICES: usize = 6;
    let partitions = (SLICES * FETCH_PARTITIONS_PER_TURN_MAX) as i32;
    let (large_client, other) = (1, 2);
    let mut turns = TurnDriver::start(3, partitions, &[]);
    let versions = frame(&ApiVersionsRequest::default(), 0);
    let mut fetch = fetch_of(&[("t", 0, 0)], 0, 1);
    let part = fetch.topics[0].partitions[0].clone();
    let parts = (0..partitions).map(|index| part.clone().with_partition(index));
    fetch.topics[0].partitions = parts.collect();

    // A sessionless fetch, then a full fetch that creates a session.
    for epoch in [-1, 0] {
        turns.sent.clear();
        let fetch = frame(&fetch.clone().with_session_epoch(epoch), 11);

        turns.turn(&[(large_client, fetch)]);
        (1..SLICES).for_each(|_| turns.turn(&[(other, versions.clone())]));

        assert!(turns.sent.contains(&other));
        assert!(!turns.sent.contains(&large_client));
        (0..10 * SLICES).for_each(|_| turns.turn(&[]));
        assert!(turns.sent.contains(&large_client), "it was forgotten");
        let connections = &turns.shard.parts().clients.connections;
        assert_eq!(connections.request_memory.reserved(), 0);
        assert_eq!(connections.reply_memory.reserved(), 0);
    }
}

#[test]
fn large_fetches_are_delayed_only_up_to_a_limit_and_small_ones_always() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let small = fetch_of(&[("t", 0, 0)], i32::MAX, 1);
    let mut large = small.clone();
    let part = large.topics[0].partitions[0].clone();
    large.topics[0].partitions = vec![part; DECODED_ELEMENTS_MAX as usize - 1];
    let fit = WAITING_PARTITIONS_MAX / (DECODED_ELEMENTS_MAX as usize - 1);
    let mut waits = |request: &FetchRequest| {
        let socket = broker.connect();
        broker.send(socket, request, 11);
        broker.frame_within(socket, Span::millis(100)).is_none()
    };

    assert!((0..fit).all(|_| waits(&large)));
    assert!(!waits(&large));
    assert!(waits(&small));
}

#[test]
fn a_topic_of_very_many_partitions_is_created_and_deleted_in_slices() {
    const COUNT: usize = 5 * PARTITIONS_CHANGED_PER_TURN_MAX + 500;
    let mut turns = TurnDriver::start(1, 1, &[]);
    let delete = DeleteTopicsRequest::default().with_topic_names(vec![text("large").into()]);
    let requests = [
        frame(&create_topic_request("large", COUNT as i32, &[]), 7),
        frame(&delete, 5),
    ];

    for (request, count_after) in requests.into_iter().zip([1 + COUNT, 1]) {
        turns.sent.clear();
        turns.turn(&[(ADMIN, request)]);
        let mut slices = 0;
        for _ in 0..50 {
            let before = turns.shard.parts().replicas.partitions.count();
            turns.turn(&[]);
            let changed = before.abs_diff(turns.shard.parts().replicas.partitions.count());
            assert!(
                changed <= PARTITIONS_CHANGED_PER_TURN_MAX,
                "{changed} in one turn"
            );
            slices += usize::from(changed > 0);

            let is_whole = turns.shard.parts().replicas.partitions.count() == 1 + COUNT;
            let metadata = turns.shard.known_metadata().expect("it has started");
            assert_eq!(
                metadata.topic("large").is_some(),
                is_whole,
                "only as a whole"
            );
            let is_over = turns.shard.parts().metadata.changes.is_empty();
            assert!(turns.sent.is_empty() || is_over);
            assert!(is_over || turns.actions.wake_at == Some(turns.now.ticks));
        }

        assert!(slices >= 5, "{slices} slices");
        assert_eq!(turns.shard.parts().replicas.partitions.count(), count_after);
        assert_eq!(turns.sent, [ADMIN], "it is answered");
    }
}

/// Another thread decodes the request, and encodes the reply.
#[test]
fn a_query_of_very_many_partitions_is_decoded_and_encoded_off_thread() {
    const COUNT: usize = 3 * ELEMENTS_PER_TURN_MAX as usize;
    let mut turns = TurnDriver::start(3, 1, &[]);
    let (one, other) = (1, 2);
    (turns.manual_jobs, turns.sent) = (true, Vec::new());

    // A small query waits behind the large one only if it is on the same connection.
    let both = [epochs_of(COUNT), epochs_of(1)].concat();
    turns.turn(&[(one, both.into()), (other, epochs_of(1))]);
    (0..5).for_each(|_| turns.turn(&[]));
    assert_eq!(turns.sent, [other]);
    assert_eq!(turns.run_jobs(), 1, "the request");
    (0..10).for_each(|_| turns.turn(&[]));
    assert_eq!(turns.sent, [other]);
    assert_eq!(turns.run_jobs(), 1, "the reply");
    (0..10).for_each(|_| turns.turn(&[]));

    // A query of offsets starts only when the earlier replies have been sent.
    assert_eq!(turns.sent, [other, one, one]);
}

#[test]
fn a_batch_is_recompressed_off_thread_and_only_its_connection_waits() {
    let mut turns = TurnDriver::start(3, 1, &[("compression.type", "zstd")]);
    let (one, other) = (1, 2);
    (turns.manual_jobs, turns.sent) = (true, Vec::new());
    let produce = frame(&produce_of("t", 0, -1, batch_of(b"x")), 9);

    let both = [&produce[..], &epochs_of(1)].concat();
    turns.turn(&[(one, both.into()), (other, epochs_of(1))]);
    (0..10).for_each(|_| turns.turn(&[]));
    assert_eq!(turns.sent, [other]);
    assert_eq!(turns.run_jobs(), 1, "the batch");
    (0..10).for_each(|_| turns.turn(&[]));

    assert_eq!(turns.sent, [other, one, one]);
    let stored = BatchBuilder::new().codec(Codec::Zstd);
    let stored = stored.value(1_760_000_000_000, b"x").build();
    turns.turn(&[(other, frame(&produce_of("t", 0, -1, stored), 9))]);
    assert_eq!(turns.run_jobs(), 0, "the batch needs no conversion");
}

#[test]
fn an_undecodable_large_request_closes_only_its_connection() {
    let mut turns = TurnDriver::start(3, 1, &[]);
    let mut broken = epochs_of(3 * ELEMENTS_PER_TURN_MAX as usize).to_vec();
    // The last partition claims tagged fields that are not there.
    let at = broken.len() - 3;
    broken[at] = 100;
    turns.sent.clear();

    turns.turn(&[(1, epochs_of(1)), (1, broken.into())]);
    (0..5).for_each(|_| turns.turn(&[]));
    turns.turn(&[(2, epochs_of(1))]);
    (0..5).for_each(|_| turns.turn(&[]));

    assert_eq!(turns.sent, [1, 2], "the earlier request is answered");
    let ended: Vec<u64> = turns.actions.finish.iter().map(|id| id.0).collect();
    assert_eq!(ended, [1]);
}
