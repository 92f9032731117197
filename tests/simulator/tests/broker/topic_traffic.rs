//! Tests of the totals that shards report for each topic.

use std::collections::BTreeMap;

use super::*;
use thalweg_base::activity::{Activity, TopicActivity, TopicCounts};
use thalweg_base::limits::{ACTIVITY_ROWS_MAX, SIZE_SWEEP_PARTITIONS_MAX, SIZE_SWEEP_WAIT};
use thalweg_base::random::Random;
use thalweg_base::{Now, WallMs};
use thalweg_runtime::Machine;

/// The last report of each topic from each shard.
#[derive(Default)]
struct Observer(BTreeMap<(Arc<str>, u16), TopicActivity>);

impl Observer {
    /// Starts the tracking on all shards.
    fn of(broker: &mut Broker) -> Self {
        let mut observer = Self::default();
        observer.collect(broker);
        observer
    }

    /// Takes one slice of reports from a shard. Returns how many topics it had, and whether more
    /// remain.
    fn take(&mut self, broker: &mut Broker, shard: u16) -> (usize, bool) {
        let now = Now {
            ticks: broker.world.now(),
            wall: WallMs(0),
        };
        let mut reports = Vec::new();
        let machine = broker.world.machine_mut(ShardId(shard)).expect("it is up");
        let has_more = machine.take_activity(now, &mut reports);
        reports.retain(|it| matches!(it, Activity::Topic(_) | Activity::TopicRemoved(_)));
        let count = reports.len();
        for report in reports {
            match report {
                Activity::Topic(topic) => self.0.insert((topic.name.clone(), shard), topic),
                Activity::TopicRemoved(name) => self.0.remove(&(name, shard)),
                _ => None,
            };
        }
        (count, has_more)
    }

    /// Takes the reports of a whole new sweep, and returns their number.
    fn collect(&mut self, broker: &mut Broker) -> usize {
        let mut all = 0;
        // The first pass ends a sweep that had begun before the last change.
        for _ in 0..2 {
            broker.advance(SIZE_SWEEP_WAIT);
            for shard in 0..broker.shards {
                let is_done = (0..100).any(|_| {
                    let (count, has_more) = self.take(broker, shard);
                    assert!(count <= ACTIVITY_ROWS_MAX, "{count} topics at once");
                    all += count;
                    !has_more
                });
                assert!(is_done, "shard {shard} always has more to report");
            }
        }
        all
    }

    /// Returns the counts and stored bytes of a topic over all shards, unless none reports it.
    fn total(&self, topic: &str) -> Option<(TopicCounts, u64)> {
        let mut total = None;
        for report in self.0.values().filter(|it| &*it.name == topic) {
            let (counts, stored): &mut (TopicCounts, u64) = total.get_or_insert_default();
            *counts += report.counts;
            *stored += report.stored_bytes;
        }
        total
    }
}

fn delete(broker: &mut Broker, topic: &str) {
    let socket = broker.connect();
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![name(topic)])
        .with_timeout_ms(30_000);
    assert_eq!(broker.call(socket, &request, 4).responses[0].error_code, 0);
}

/// Sends a random Produce or Fetch request, and adds what the client saw to `expected`.
fn random_request(
    broker: &mut Broker,
    socket: SocketId,
    random: &mut Random,
    expected: &mut BTreeMap<&'static str, TopicCounts>,
) {
    // Partition 4 does not exist.
    let mut draw = || (["a", "b"][random.below(2) as usize], random.below(5) as i32);
    let ((topic, partition), (other, other_partition)) = (draw(), draw());
    if random.one_in(2) {
        let mut batch = BatchBuilder::new();
        for _ in 0..=random.below(4) {
            batch = batch.value(1_760_000_000_000, &vec![1; random.below(300) as usize]);
        }
        let (records, batch) = (batch.count() as u64, batch.build());
        let response = broker.call(socket, &produce_of(topic, partition, -1, batch.clone()), 9);
        let counts = expected.entry(topic).or_default();
        if response.responses[0].partition_responses[0].error_code == 0 {
            counts.in_records += records;
            counts.in_bytes += batch.len() as u64;
        } else {
            counts.errors += 1;
        }
        return;
    }
    // Small limits make the response drop batches that the owners have read.
    let parts = [
        (topic, partition, random.below(9) as i64),
        (other, other_partition, 0),
    ];
    let request = fetch_of(&parts, 0, 0).with_max_bytes(random.below(3_000) as i32);
    for answered in broker.call(socket, &request, 11).responses {
        let topic = if answered.topic == name("a") {
            "a"
        } else {
            "b"
        };
        let counts = expected.entry(topic).or_default();
        for part in answered.partitions {
            counts.errors += u64::from(part.error_code != 0);
            counts.out_records += values_in(part.records.as_ref()).len() as u64;
            counts.out_bytes += part.records.map_or(0, |it| it.len() as u64);
        }
    }
}

#[test]
fn the_sums_over_shards_equal_what_clients_have_seen() {
    for seed in 0..6 {
        let mut random = Random::with_seed(seed);
        let mut broker = Broker::start(1 + seed as u16 % 3);
        let mut observer = Observer::of(&mut broker);
        broker.create_topic("a", 4);
        broker.create_topic("b", 4);
        let sockets: Vec<_> = (0..broker.shards).map(|it| broker.connect_to(it)).collect();
        let mut expected = BTreeMap::new();

        for _ in 0..150 {
            let shard = random.below(sockets.len() as u64) as usize;
            random_request(&mut broker, sockets[shard], &mut random, &mut expected);
            if random.one_in(10) {
                observer.take(&mut broker, shard as u16);
            }
        }
        observer.collect(&mut broker);

        for (topic, counts) in expected {
            assert!(
                counts.errors > 0 && counts.out_records > 0,
                "seed {seed}: {counts:?}"
            );
            assert_eq!(
                observer.total(topic),
                Some((counts, counts.in_bytes)),
                "seed {seed}"
            );
        }
        assert_eq!(
            observer.collect(&mut broker),
            0,
            "seed {seed}: nothing has changed"
        );
    }
}

#[test]
fn duplicates_and_unknown_topics_are_not_counted_but_acks_zero_is() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let mut observer = Observer::of(&mut broker);
    let socket = broker.connect();
    let batch = BatchBuilder::new().producer(7, 0, 0).value(1, b"x").build();

    for _ in 0..2 {
        let response = broker.call(socket, &produce_of("t", 0, -1, batch.clone()), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    assert_ne!(broker.produce(socket, "absent", 0, b"x").error_code, 0);
    broker.send(socket, &produce_of("t", 0, 0, batch_of(b"y")), 9);
    observer.collect(&mut broker);

    assert_eq!(
        observer.total("t").map(|(counts, _)| counts.in_records),
        Some(2)
    );
    assert_eq!(observer.total("absent"), None);
}

#[test]
fn transaction_markers_count_as_bytes_but_not_as_records() {
    let mut broker = transactions::start(2);
    let mut observer = Observer::of(&mut broker);
    let mut producer = transactions::Producer::init(&mut broker);
    assert_eq!(producer.add(&mut broker, &[0]), [0]);
    assert_eq!(producer.send(&mut broker, 0, b"x"), 0);
    assert_eq!(producer.end(&mut broker, true), 0);
    broker.advance(Span::seconds(1));

    let fetched = transactions::committed(&mut broker, 0, 0);
    observer.collect(&mut broker);

    let (counts, _) = observer.total("t").expect("it is reported");
    assert_eq!(
        (
            fetched.high_watermark,
            counts.in_records,
            counts.out_records
        ),
        (2, 1, 1)
    );
    assert_eq!(
        Some(counts.out_bytes),
        fetched.records.map(|it| it.len() as u64)
    );
    assert!(counts.out_bytes > counts.in_bytes);
}

#[test]
fn a_share_group_counts_the_records_that_it_acquires() {
    let (mut broker, mut member) = shares::start(2);
    let mut observer = Observer::of(&mut broker);
    shares::produce(&mut broker, &["0", "1", "2"]);

    assert_eq!(member.values(&mut broker, &[]).len(), 3);
    observer.collect(&mut broker);

    let (counts, _) = observer.total("t").expect("it is reported");
    assert_eq!((counts.out_records, counts.out_bytes), (3, counts.in_bytes));
}

#[test]
fn stored_bytes_are_summed_over_several_slices_and_end_with_the_topic() {
    let last = 2 * SIZE_SWEEP_PARTITIONS_MAX as i32;
    let mut broker = Broker::start(2);
    broker.create_topic("a", 1);
    broker.create_topic("wide", last + 1);
    let socket = broker.connect();
    for partition in [0, 1, last / 2, last] {
        assert_eq!(
            broker.produce(socket, "wide", partition, b"x").error_code,
            0
        );
    }

    let mut observer = Observer::of(&mut broker);
    let stored = 4 * batch_of(b"x").len() as u64;
    assert_eq!(
        observer.total("wide"),
        Some((TopicCounts::default(), stored))
    );
    delete(&mut broker, "wide");
    observer.collect(&mut broker);

    assert_eq!(observer.total("wide"), None);
    assert_eq!(observer.total("a"), Some((TopicCounts::default(), 0)));
}

#[test]
fn more_topics_than_fit_into_one_report_are_all_reported() {
    let mut broker = Broker::start(1);
    let names: Vec<String> = (0..ACTIVITY_ROWS_MAX + 50)
        .map(|it| format!("t{it}"))
        .collect();
    let topics = names
        .iter()
        .flat_map(|it| create_topic_request(it, 1, &[]).topics);
    let request = CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(30_000);
    let socket = broker.connect();
    assert!(
        broker
            .call(socket, &request, 5)
            .topics
            .iter()
            .all(|it| it.error_code == 0)
    );

    let observer = Observer::of(&mut broker);

    assert_eq!(observer.0.len(), names.len());
}
