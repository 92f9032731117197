//! Sessionless fetches whose idle partitions are answered from what the shard has kept. They are
//! compared with the plain path, which a fetch takes if it does not wait.
//!
//! THALWEG_FUZZ_SEED repeats a run, THALWEG_FUZZ_RUNS sets the number of rounds.

use std::collections::BTreeMap;

use super::*;
use simulator::broker::admin_apis::deletion_of;
use simulator::broker::security::{security, with_topics};
use thalweg_access::acl::Operation::Read;
use thalweg_base::limits::FETCH_PARTITIONS_PER_TURN_MAX;
use thalweg_base::random::{Random, fuzz_runs};
use thalweg_wire::messages::fetch_response::PartitionData;

const TOPICS: [&str; 2] = ["c", "d"];
const WAIT_MS: i32 = 400;
/// Much longer than any request takes, and shorter than the wait.
const PROMPTLY: Span = Span::millis(100);

type Partition = (&'static str, i32);

struct Run {
    broker: Broker,
    random: Random,
    partitions: i32,
    admin: SocketId,
    kept: SocketId,
    plain: SocketId,
    positions: BTreeMap<Partition, i64>,
    isolation: i8,
    /// The topic that is deleted at present.
    deleted: Option<&'static str>,
    /// The number of fetches that an append has woken.
    woken: u64,
}

fn parts_of(response: &FetchResponse) -> impl Iterator<Item = &PartitionData> {
    response.responses.iter().flat_map(|it| &it.partitions)
}

fn total(broker: &Broker, count: impl Fn(&Shard) -> usize) -> usize {
    let shards = (0..broker.shards).filter_map(|it| broker.world.machine(ShardId(it)));
    shards.map(count).sum()
}

fn kept_size(broker: &Broker) -> usize {
    total(broker, |it| it.parts().requests.kept.size())
}

impl Run {
    fn any_partition(&mut self) -> Partition {
        let topic = TOPICS[self.random.below(2) as usize];
        (topic, self.random.below(self.partitions as u64) as i32)
    }

    fn create(&mut self, topic: &str) {
        let request = create_topic_request(topic, self.partitions, &[]);
        let response = self.broker.call(self.admin, &request, 7);
        assert_eq!(response.topics[0].error_code, 0);
    }

    fn produce(&mut self, (topic, index): Partition) {
        let value = self.random.next_u64().to_be_bytes();
        let response = self.broker.produce(self.admin, topic, index, &value);
        assert_eq!(response.error_code, 0);
    }

    /// Changes something between two fetches.
    fn change(&mut self) {
        let partition @ (topic, index) = self.any_partition();
        match self.random.below(24) {
            0 => {
                self.broker.revoke(self.admin, "ann", Read.on_topic(topic));
                self.fetch();
                self.broker.grant(self.admin, "ann", Read.on_topic(topic));
            }
            1 => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
                self.broker.call(self.admin, &request, 4);
                self.deleted = Some(topic);
                if self.random.one_in(2) {
                    self.fetch();
                }
                self.deleted = None;
                self.create(topic);
            }
            2 | 3 => {
                _ = self
                    .broker
                    .call(self.admin, &deletion_of(topic, &[(index, -1)]), 2)
            }
            4 | 5 if self.positions.len() > 1 => _ = self.positions.remove(&partition),
            6..10 => {
                _ = self
                    .positions
                    .insert(partition, self.random.below(4) as i64 - 1)
            }
            10 => self.isolation ^= 1,
            11..14 => self.race(),
            _ => self.produce(partition),
        }
    }

    /// Lists the partitions from a random one on, as librdkafka does.
    fn request(&mut self) -> (Vec<Partition>, FetchRequest) {
        let mut listed = Vec::from_iter(self.positions.keys().copied());
        listed.rotate_left(self.random.below(self.positions.len() as u64) as usize);
        let named = listed.iter().map(|it| (it.0, it.1, self.positions[it]));
        let mut request = fetch_of(&Vec::from_iter(named), WAIT_MS, 1);
        request.topics.dedup_by(|next, one| {
            let is_same = one.topic == next.topic;
            if is_same {
                one.partitions.append(&mut next.partitions);
            }
            is_same
        });
        if self.random.one_in(10) {
            request.topics[0].partitions[0].current_leader_epoch = self.random.below(3) as i32;
        }
        (listed, request.with_isolation_level(self.isolation))
    }

    /// Lets fetches race with appends and with each other. The next comparison finds out whether
    /// that has left offsets behind that are out of date.
    fn race(&mut self) {
        let count = 1 + self.random.below(3);
        let (topic, index) = self.any_partition();
        for _ in 0..count {
            let append = produce_of(topic, index, -1, batch_of(b"raced"));
            self.broker.send(self.admin, &append, 9);
            self.broker.advance(Span::micros(self.random.below(600)));
            let (_, mut request) = self.request();
            if self.random.one_in(3) {
                request.topics.extend_from_within(..1);
            }
            self.broker.send(self.kept, &request, 12);
        }
        for _ in 0..count {
            self.broker.reply::<ProduceRequest>(self.admin, 9);
            let (_, response) = self.broker.reply::<FetchRequest>(self.kept, 12);
            for (topic, part) in response
                .responses
                .iter()
                .flat_map(|it| it.partitions.iter().map(|part| (it.topic.as_str(), part)))
            {
                let known = TOPICS.into_iter().find(|it| *it == topic).expect("a topic");
                (self.positions).insert((known, part.partition_index), part.high_watermark);
            }
        }
    }

    fn fetch(&mut self) {
        // As in a session, an append on another shard shows once its notification has arrived.
        self.broker.advance(Span::millis(2));
        let (listed, request) = self.request();
        let plain = request.clone().with_max_wait_ms(0);
        self.broker.send(self.kept, &request, 12);
        let mut frame = self.broker.frame_within(self.kept, PROMPTLY);
        let mut expected = self.broker.call(self.plain, &plain, 12);
        if frame.is_none() {
            let is_empty = |it: &PartitionData| {
                it.error_code == 0 && values_in(it.records.as_ref()).is_empty()
            };
            assert!(parts_of(&expected).all(is_empty), "it waits: {expected:?}");
            let existing = Some(self.any_partition()).filter(|it| Some(it.0) != self.deleted);
            let partition = existing.unwrap_or(listed[0]);
            self.produce(partition);
            let is_woken = listed.contains(&partition);
            self.woken += u64::from(is_woken);
            let limit = if is_woken { PROMPTLY } else { TIMEOUT };
            frame = self.broker.frame_within(self.kept, limit);
            expected = self.broker.call(self.plain, &plain, 12);
        }
        let found = client::decode::<FetchRequest>(12, frame.expect("a response in time"));
        assert_eq!(found.expect("it decodes").1, expected);
        for (partition, part) in listed.into_iter().zip(parts_of(&expected)) {
            if part.error_code == 0 {
                self.positions.insert(partition, part.high_watermark);
            } else if part.error_code == thalweg_wire::ErrorCode::OffsetOutOfRange.code() {
                let append = self
                    .broker
                    .produce(self.admin, partition.0, partition.1, b"reset");
                self.positions.insert(partition, append.base_offset);
            }
        }
    }
}

fn check(shards: u16, partitions: i32, rounds: u64, change: fn(&mut ShardConfig)) {
    let (mut broker, admin) = with_topics(Broker::start_with(shards, change));
    let mut run = Run {
        kept: broker.session("ann"),
        plain: broker.session("ann"),
        broker,
        random: Random::for_fuzz("kept fetches"),
        partitions,
        admin,
        positions: BTreeMap::new(),
        isolation: 0,
        deleted: None,
        woken: 0,
    };
    for topic in TOPICS {
        run.create(topic);
        run.broker.grant(admin, "ann", Read.on_topic(topic));
        (run.positions).extend((0..partitions).map(|index| ((topic, index), 0)));
    }

    let mut was_kept = false;
    for _ in 0..fuzz_runs(rounds) {
        while run.random.one_in(2) {
            run.change();
        }
        run.fetch();
        was_kept |= kept_size(&run.broker) > 0;
    }

    assert!(was_kept && run.woken > 0);
    run.broker.world.reset(run.kept);
    run.broker.advance(PROMPTLY);
    assert_eq!(kept_size(&run.broker), 0);
    assert_eq!(
        total(&run.broker, |it| it
            .parts()
            .replicas
            .partitions
            .watched_count()),
        0
    );
}

fn secure(config: &mut ShardConfig) {
    config.security = std::sync::Arc::new(security(|_| {}));
}

#[test]
fn a_kept_fetch_answers_as_the_plain_path_does() {
    for shards in [1, 3] {
        check(shards, 3, 1_000, secure);
    }
}

#[test]
fn a_kept_fetch_of_more_partitions_than_a_turn_reads_answers_as_the_plain_path_does() {
    check(2, FETCH_PARTITIONS_PER_TURN_MAX as i32 + 50, 40, secure);
}

#[test]
fn a_kept_fetch_that_reads_from_disk_answers_as_the_plain_path_does() {
    check(2, 3, 500, |config| {
        secure(config);
        config.journal.cache_bytes = ByteCount(0);
    });
}

#[test]
fn a_kept_fetch_gets_the_records_of_a_transaction_when_it_commits() {
    let mut broker = transactions::start(2);
    let mut producer = transactions::Producer::init(&mut broker);
    let socket = broker.connect();
    let request = fetch_of(&[("t", 0, 0), ("t", 1, 0)], WAIT_MS, 1).with_isolation_level(1);
    broker.call(socket, &request, 11);
    broker.send(socket, &request, 11);
    producer.add(&mut broker, &[0]);
    producer.send(&mut broker, 0, b"x");
    assert_eq!(broker.frame_within(socket, PROMPTLY), None);

    producer.end(&mut broker, true);

    let frame = broker.frame_within(socket, PROMPTLY).expect("it is woken");
    let (_, response) = client::decode::<FetchRequest>(11, frame).expect("it decodes");
    assert_eq!(
        transactions::first_values(&response.responses[0].partitions[0]),
        [b"x"]
    );
}

#[test]
fn only_changed_partitions_are_read_and_sessions_go_first_when_memory_is_short() {
    let mut broker = Broker::start_with(1, |it| it.defaults.memory.session_partitions = 250);
    broker.create_topic("t", 100);
    let [first, second] = [broker.connect(), broker.connect()];
    let request = fetch_of(&Vec::from_iter((0..100).map(|it| ("t", it, 0))), 1, 1);
    let reads = |broker: &mut Broker, socket| {
        let count = |it: &Shard| it.parts().replicas.fetch_counts.partitions;
        let before = total(broker, count);
        broker.call(socket, &request, 11);
        total(broker, count) - before
    };

    let counts = [first, first, second, second].map(|it| reads(&mut broker, it));
    assert_eq!(counts, [100, 0, 100, 100]);
    broker.produce(second, "t", 7, b"x");
    assert_eq!(reads(&mut broker, first), 1);

    let full = broker.call(second, &request.clone().with_session_epoch(0), 11);
    assert_ne!(full.session_id, 0);
    assert_eq!(kept_size(&broker), 0);
    assert_eq!(reads(&mut broker, first), 100);
}
