//! Fetch sessions under random requests, against a model that knows only offsets: a consumer that
//! is behind in any of its partitions gets the next records without waiting. A fetch that does
//! not wait has records if any were acknowledged before it was sent.
//!
//! Some fetches leave out the partitions of the last response, as those of Java before 4.0 do. Such
//! a consumer still wants their records, and must not wait either.
//!
//! THALWEG_FUZZ_SEED repeats a run, THALWEG_FUZZ_RUNS sets the number of rounds.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::fetch_request::ForgottenTopic;

const TOPICS: [&str; 2] = ["a", "b"];
/// A `max_wait_ms` far beyond `TIMEOUT`, so that a missed wakeup shows as a missing response.
const WAIT_MS: i32 = 3_600_000;
/// The forgotten partitions that a session still watches.
const LEFT_OUT_MAX: usize = 64;

type Partition = (&'static str, i32);
type Offsets = BTreeMap<Partition, i64>;

struct Consumer {
    socket: SocketId,
    session: i32,
    epoch: i32,
    positions: Offsets,
    high_watermarks: Offsets,
    /// The partitions whose new positions the next request sends.
    moved: BTreeSet<Partition>,
    forgotten: BTreeSet<Partition>,
    /// The partitions that the request in flight leaves out, and the next one names again.
    left_out: Offsets,
    is_waiting: bool,
    /// Whether the request in flight must get records, although it does not wait for them.
    expects_records: bool,
}

struct Run {
    broker: Broker,
    random: Random,
    writer: SocketId,
    /// The log end offset of every partition.
    ends: Offsets,
    /// Whether all records below `ends` are acknowledged.
    is_acknowledged: bool,
    lost_sessions: u64,
}

fn value_at((topic, index): Partition, offset: i64) -> Vec<u8> {
    let times = 1 + (index as usize + offset as usize) % 7 * 10;
    format!("{topic}-{index}@{offset}").repeat(times).into()
}

impl Consumer {
    /// Makes the next request forget some of `received`. A session needs one partition.
    fn leave_out(&mut self, received: BTreeSet<Partition>) {
        let count = LEFT_OUT_MAX.min(self.positions.len() - 1);
        for partition in received.into_iter().take(count) {
            (self.left_out).extend(self.positions.remove_entry(&partition));
            self.moved.remove(&partition);
            self.forgotten.insert(partition);
        }
    }
}

impl Run {
    fn any_partition(&mut self) -> Partition {
        let count = (self.ends.len() / TOPICS.len()) as u64;
        let topic = TOPICS[self.random.below(2) as usize];
        (topic, self.random.below(count) as i32)
    }

    fn consumer(&mut self, shard: u16) -> Consumer {
        Consumer {
            socket: self.broker.connect_to(shard),
            session: 0,
            epoch: 0,
            positions: self.ends.keys().map(|it| (*it, 0)).collect(),
            high_watermarks: Offsets::new(),
            moved: self.ends.keys().copied().collect(),
            forgotten: BTreeSet::new(),
            left_out: Offsets::new(),
            is_waiting: false,
            expects_records: false,
        }
    }

    /// Sends a record to each of up to `max` partitions, without waiting for the response.
    fn produce(&mut self, max: u64) {
        let count = 1 + self.random.below(max);
        let partitions: BTreeSet<_> = (0..count).map(|_| self.any_partition()).collect();
        let mut request = produce_of("", 0, -1, Bytes::new()).with_topic_data(Vec::new());
        for partition in partitions {
            let end = self.ends.get_mut(&partition).expect("it exists");
            let batch = batch_of(&value_at(partition, *end));
            let one = produce_of(partition.0, partition.1, -1, batch);
            request.topic_data.extend(one.topic_data);
            *end += 1;
        }
        self.broker.send(self.writer, &request, 9);
        self.is_acknowledged = false;
    }

    /// Removes a partition, adds one, or seeks back.
    fn reassign(&mut self, consumer: &mut Consumer) {
        let partition = self.any_partition();
        if consumer.epoch > 0 && consumer.positions.len() > 1 && self.random.one_in(2) {
            consumer.positions.remove(&partition);
            consumer.moved.remove(&partition);
            consumer.forgotten.insert(partition);
        } else {
            let offset = self.ends[&partition] - 1 - self.random.below(3) as i64;
            consumer.positions.insert(partition, offset.max(0));
            consumer.moved.insert(partition);
            consumer.forgotten.remove(&partition);
        }
    }

    fn fetch(&mut self, consumer: &mut Consumer) {
        if std::mem::replace(&mut consumer.is_waiting, true) {
            return;
        }
        let received = consumer.moved.clone();
        consumer.moved.extend(consumer.left_out.keys());
        consumer.positions.append(&mut consumer.left_out);
        if self.random.one_in(3) {
            while self.random.one_in(2) {
                self.reassign(consumer);
            }
        } else if consumer.epoch > 0 && self.random.one_in(2) {
            consumer.leave_out(received);
        }
        let moved = std::mem::take(&mut consumer.moved).into_iter();
        let named = moved.map(|it| (it.0, it.1, consumer.positions[&it]));
        let forgotten = std::mem::take(&mut consumer.forgotten).into_iter();
        let forgotten = forgotten.map(|(topic, index)| {
            let topic = ForgottenTopic::default().with_topic(name(topic));
            topic.with_partitions(vec![index])
        });
        let wait_ms = [0, 1, WAIT_MS, WAIT_MS][self.random.below(4) as usize];
        let max_bytes = [1, 1_000, 30_000, 1 << 20, 50 << 20][self.random.below(5) as usize];
        let min_bytes = i32::from(!self.random.one_in(8));
        let is_behind = (consumer.positions.iter()).any(|(it, at)| *at < self.ends[it]);
        let waits = wait_ms > 0 && min_bytes > 0;
        consumer.expects_records = self.is_acknowledged && is_behind && !waits;
        let request = fetch_of(&named.collect::<Vec<_>>(), wait_ms, min_bytes)
            .with_max_bytes(max_bytes)
            .with_forgotten_topics_data(forgotten.collect())
            .with_session_id(consumer.session)
            .with_session_epoch(consumer.epoch);
        self.broker.send(consumer.socket, &request, 11);
    }

    /// Checks the response, if it comes within `span`.
    fn receive(&mut self, consumer: &mut Consumer, span: Span) {
        let Some(frame) = self.broker.frame_within(consumer.socket, span) else {
            return;
        };
        let (_, response) = client::decode::<FetchRequest>(11, frame).expect("it decodes");
        if response.error_code == ErrorCode::FetchSessionIdNotFound.code() {
            return self.restart_session(consumer);
        }
        assert_eq!(response.error_code, 0);
        assert_ne!(response.session_id, 0);
        (consumer.session, consumer.is_waiting) = (response.session_id, false);
        consumer.epoch += 1;
        let mut parts = response.responses.iter().flat_map(|it| &it.partitions);
        let has_records = parts.any(|it| !values_in(it.records.as_ref()).is_empty());
        assert!(
            has_records || !consumer.expects_records,
            "acknowledged records are missing"
        );
        for topic in &response.responses {
            let known = TOPICS.into_iter().find(|it| *it == topic.topic.as_str());
            for part in &topic.partitions {
                let partition = (known.expect("a topic"), part.partition_index);
                assert_eq!(part.error_code, 0, "{partition:?}");
                let position = consumer.positions.get_mut(&partition).expect("assigned");
                (consumer.high_watermarks).insert(partition, part.high_watermark);
                // A consumer that drops records gets them again without naming the partition.
                if self.random.one_in(20) {
                    continue;
                }
                for value in values_in(part.records.as_ref()) {
                    assert_eq!(value, value_at(partition, *position));
                    *position += 1;
                    consumer.moved.insert(partition);
                }
            }
        }
    }

    /// Makes the next fetch a full one, as clients do. A session stays on its shard, so a migration
    /// of the connection loses it; nothing else may.
    fn restart_session(&mut self, consumer: &mut Consumer) {
        let shards = [0, 1].map(|shard| self.broker.world.machine(ShardId(shard)).expect("up"));
        let migrations: u64 = shards
            .iter()
            .map(|it| it.parts().clients.routing.migrated)
            .sum();
        self.lost_sessions += 1;
        assert!(self.lost_sessions <= migrations, "a session is lost");
        (consumer.session, consumer.epoch, consumer.is_waiting) = (0, 0, false);
        consumer.moved = consumer.positions.keys().copied().collect();
        consumer.forgotten.clear();
    }

    fn catch_up(&mut self, consumer: &mut Consumer) {
        for _ in 0..1_000 {
            self.fetch(consumer);
            let mut positions = consumer.positions.iter().chain(&consumer.left_out);
            let Some((&behind, _)) = positions.find(|(it, at)| **at < self.ends[*it]) else {
                for (partition, end) in consumer.positions.iter().filter(|(_, end)| **end > 0) {
                    assert_eq!(consumer.high_watermarks[partition], *end, "{partition:?}");
                }
                return;
            };
            self.receive(consumer, TIMEOUT);
            assert!(!consumer.is_waiting, "not woken for {behind:?}");
        }
        panic!("the consumer does not catch up");
    }
}

fn check(partitions: i32, rounds: u64, change: fn(&mut ShardConfig)) {
    let mut broker = Broker::start_with(2, change);
    let mut ends = Offsets::new();
    for topic in TOPICS {
        broker.create_topic(topic, partitions);
        ends.extend((0..partitions).map(|index| ((topic, index), 0)));
    }
    let mut run = Run {
        writer: broker.connect_to(0),
        broker,
        random: Random::for_fuzz("sessions"),
        ends,
        is_acknowledged: true,
        lost_sessions: 0,
    };
    let mut consumers = [0, 0, 1].map(|shard| run.consumer(shard));
    for _ in 0..fuzz_runs(rounds) {
        run.broker.world.mesh_delay_max = Span::micros([50, 2_000][run.random.below(2) as usize]);
        let is_burst = run.random.one_in(4);
        run.produce(if is_burst { 4 * partitions as u64 } else { 2 });
        // These requests race with the commit.
        let races = run.random.below(2) * run.random.below(12);
        for _ in 0..races {
            let consumer = &mut consumers[run.random.below(3) as usize];
            let span = Span::micros(run.random.below(400));
            run.fetch(consumer);
            run.receive(consumer, span);
        }
        run.broker.reply::<ProduceRequest>(run.writer, 9);
        run.is_acknowledged = true;
        for consumer in &mut consumers {
            if run.random.one_in(2) {
                run.catch_up(consumer);
            }
        }
    }
}

#[test]
fn no_consumer_of_a_few_partitions_waits_while_it_is_behind() {
    check(4, 600, |_| {});
}

#[test]
fn no_consumer_of_more_partitions_than_a_turn_reads_waits_while_it_is_behind() {
    check(FETCH_PARTITIONS_PER_TURN_MAX as i32 + 100, 30, |_| {});
}

#[test]
fn no_consumer_that_reads_from_disk_waits_while_it_is_behind() {
    check(60, 100, |config| config.journal.cache_bytes = ByteCount(0));
}
