//! The budgets of a broker with 1, 8 and 32 shards.

use super::*;

const CACHE_BYTES: u64 = 16 << 20;
const VALUE_BYTES: usize = 60_000;

/// Starts a broker with one partition of "t" on each shard.
fn start(shards: u16, change: fn(&mut ShardConfig)) -> Broker {
    let mut broker = Broker::start_with(shards, change);
    broker.create_topic_with("t", shards.into(), &[("shard.count", "32")]);
    broker
}

fn divide_cache(config: &mut ShardConfig) {
    let share = ByteCount(CACHE_BYTES / config.shards.len() as u64);
    config.journal = boot::journal(ByteCount::mib(4), share);
}

fn write(broker: &mut Broker, shard: u16, bytes: u64) {
    let socket = broker.connect();
    let partition = broker.partition_on("t", shard);
    for _ in 0..bytes / VALUE_BYTES as u64 {
        let response = broker.produce(socket, "t", partition, &[7; VALUE_BYTES]);
        assert_eq!(response.error_code, 0);
    }
}

/// Writes like `write`, beside a consumer that stays `lag` bytes behind.
fn write_with_lag(broker: &mut Broker, shard: u16, bytes: u64, lag: u64) {
    let (socket, partition) = (broker.connect(), broker.partition_on("t", shard));
    for _ in 0..bytes / VALUE_BYTES as u64 {
        let end = broker
            .produce(socket, "t", partition, &[7; VALUE_BYTES])
            .base_offset;
        let from = (end - (lag / VALUE_BYTES as u64) as i64).max(0);
        let mut request = fetch_of(&[("t", partition, from)], 0, 0);
        request.topics[0].partitions[0].partition_max_bytes = 1;
        broker.call(socket, &request, 11);
    }
}

fn cached(broker: &Broker) -> Vec<u64> {
    let cached = boot::metric_by_shard(&broker.world, broker.shards, "thalweg_cache_bytes");
    assert!(cached.iter().sum::<u64>() <= CACHE_BYTES, "{cached:?}");
    cached
}

#[test]
fn with_many_shards_a_cache_grows_only_for_a_consumer_that_lags_or_pauses() {
    for shards in [8, 32] {
        let mut broker = start(shards, divide_cache);
        let share = CACHE_BYTES / u64::from(shards);

        write(&mut broker, 0, CACHE_BYTES);
        let unread = cached(&broker)[0];
        write_with_lag(&mut broker, 0, CACHE_BYTES, share * 9 / 10);
        let lagging = cached(&broker)[0];
        broker.advance(Span::seconds(100));
        let paused = cached(&broker)[0];
        broker.advance(Span::seconds(30));
        let afterwards = cached(&broker)[0];

        assert!(unread <= share * 5 / 8, "{unread} of {share}");
        assert!(lagging > share * 9 / 10, "{lagging} of {share}");
        assert!(paused > share * 9 / 10, "{paused} of {share}");
        assert!(afterwards <= share * 5 / 8, "{afterwards} of {share}");
    }
}

#[test]
fn with_many_shards_a_new_topic_gets_one_in_each_data_directory() {
    let mut broker = Broker::start_with(8, |config| {
        config.log_dirs = (0..8).map(|shard| format!("disk-{}", shard / 4)).collect();
    });
    thalweg_base::scale::scale_down(Some(false));

    broker.create_topic("t", 64);

    let machine = broker.world.machine(ShardId::ZERO).expect("up");
    let topic = machine
        .parts()
        .metadata
        .topic_named("t")
        .expect("it exists");
    let shards = std::collections::BTreeSet::from_iter(topic.partitions().map(|it| it.shard.0));
    assert_eq!(Vec::from_iter(shards.iter().map(|it| it / 4)), [0, 1]);
}

/// Lets every shard read from the disk beside a producer, and returns how many operations waited.
fn device_waits(change: fn(&mut ShardConfig)) -> u64 {
    let mut broker = start(8, change);
    (0..8).for_each(|shard| write(&mut broker, shard, 1 << 20));
    broker.world.crash(true);
    broker.boot(8);
    let sockets = [(); 8].map(|()| broker.connect());
    let slow = DiskFaults {
        latency_max: Span::millis(10),
        ..DiskFaults::NONE
    };
    broker.world.disks().for_each(|disk| disk.set_faults(slow));
    broker.produce(sockets[0], "t", 0, b"new");
    for (partition, socket) in (0..).zip(sockets) {
        broker.send(socket, &fetch_of(&[("t", partition, 0)], 0, 0), 11);
    }
    for socket in sockets {
        let (_, response) = broker.reply::<FetchRequest>(socket, 11);
        let records = &response.responses[0].partitions[0].records;
        assert_eq!(values_in(records.as_ref())[0], [7; VALUE_BYTES]);
    }
    let waits = boot::metric_by_shard(
        &broker.world,
        broker.shards,
        "thalweg_journal_background_waits_total",
    );
    waits.iter().sum()
}

#[test]
fn with_many_shards_reads_wait_only_for_those_in_the_same_data_directory() {
    let together = device_waits(divide_cache);
    let apart = device_waits(|config| {
        divide_cache(config);
        config.log_dirs = (0..8).map(|disk| format!("disk-{disk}")).collect();
    });

    assert!(together > 0);
    assert_eq!(apart, 0);
}

/// Lets every shard read from the disk beside a producer of small batches, and returns the most
/// KiB of reads that were in flight together.
fn reads_in_flight_max(shards: u16) -> u64 {
    let mut broker = start(shards, divide_cache);
    (0..shards).for_each(|shard| write(&mut broker, shard, 1 << 20));
    broker.world.crash(true);
    broker.boot(shards.into());
    let producer = broker.connect();
    let sockets: Vec<_> = (0..shards).map(|it| broker.connect_to(it)).collect();
    let slow = DiskFaults {
        latency_max: Span::millis(2),
        ..DiskFaults::NONE
    };
    broker.world.disks().for_each(|disk| disk.set_faults(slow));
    broker.produce(producer, "t", 0, b"new");
    for (shard, socket) in (0..).zip(&sockets) {
        let partition = broker.partition_on("t", shard);
        broker.send(*socket, &fetch_of(&[("t", partition, 0)], 0, 0), 11);
    }
    let mut max = 0;
    for step in 0..10_000 {
        if step % 500 == 0 {
            broker.send(producer, &produce_of("t", 0, 1, batch_of(b"new")), 9);
        }
        broker.advance(Span::micros(20));
        max = max.max(broker.world.disks().map(|it| it.reading_bytes()).sum());
    }
    for socket in sockets {
        let (_, response) = broker.reply::<FetchRequest>(socket, 11);
        let records = &response.responses[0].partitions[0].records;
        assert_eq!(values_in(records.as_ref())[0], [7; VALUE_BYTES]);
    }
    max >> 10
}

#[test]
fn with_many_shards_all_reads_beside_a_producer_stay_within_the_budget_of_the_device() {
    assert_eq!([1, 8, 32].map(reads_in_flight_max), [1024; 3]);
}

#[test]
fn with_many_shards_each_has_the_default_number_of_fetch_sessions() {
    for shards in [1, 8, 32] {
        let mut broker = start(shards, |config| config.apply(Arc::default()));
        let socket = broker.connect_to(0);
        let partition = broker.partition_on("t", 0);
        let request = fetch_of(&[("t", partition, 0)], 0, 1).with_session_epoch(0);

        let ids = (0..1_010).map(|_| broker.call(socket, &request, 11).session_id);

        assert_eq!(ids.filter(|id| *id != 0).count(), 1_000, "{shards} shards");
    }
}

#[test]
fn with_many_shards_new_connections_go_to_the_one_with_the_fewest() {
    let mut broker = start(8, |config| config.spreads_connections = true);
    let mut open = |count: usize| {
        let sockets = Vec::from_iter((0..count).map(|_| broker.connect_to(3)));
        for socket in &sockets {
            assert_eq!(broker.produce(*socket, "t", 0, b"new").error_code, 0);
        }
        let counts = boot::metric_by_shard(&broker.world, broker.shards, "thalweg_connections");
        counts.iter().max().expect("8 shards") - counts.iter().min().expect("8 shards")
    };

    assert!([5, 16, 3].into_iter().all(|count| open(count) <= 1));
}
