use super::*;

fn broker_with(keys: &[(&str, &str)]) -> BrokerConfig {
    let mut broker = BrokerConfig::default();
    for (key, value) in keys {
        config_file::set(&mut broker, key, value).expect("it is valid");
    }
    broker
}

fn budget(mib: u64, shards: usize, keys: &[(&str, &str)]) -> MemoryBudget {
    MemoryBudget::new(ByteCount::mib(mib), shards, &broker_with(keys))
}

#[test]
fn the_default_parts_add_up_to_the_memory_and_leave_some_to_the_process() {
    for mib in [160, 200, 256, 512, 1 << 10, 4 << 10, 64 << 10] {
        for shards in 1..=shards_max(ByteCount::mib(mib)) {
            let budget = budget(mib, shards, &[]);
            let parts = budget.parts();

            assert_eq!(parts.iter().map(|it| it.1).sum::<u64>(), mib << 20);
            let other = parts.last().expect("there are parts").1;
            assert!(other >= PROGRAM_BYTES.0, "{mib} MiB, {shards}: {parts:?}");
            let state = STATE_PARTS.map(|part| budget.bytes_of(part));
            assert_eq!(state.iter().sum::<u64>(), budget.state.0);
            assert_eq!(budget.note(), None);
        }
    }
}

#[test]
fn two_gib_per_shard_lower_no_default() {
    let budget = budget(8 << 10, 4, &[]);
    let mut broker = BrokerConfig::default();

    budget.lower_defaults(&mut broker);

    assert_eq!(broker, BrokerConfig::default());
    assert_eq!(budget.cache.0, (8 << 30) / 10 * 4);
    assert_eq!(budget.requests, REQUEST_MEMORY_BYTES);
    assert_eq!(budget.idle.as_usize(), IDLE_BYTES_MAX);
    assert!(budget.history() >= ByteCount::mib(32));
}

#[test]
fn a_large_machine_has_the_highest_limits_on_state_even_with_a_small_cache() {
    // A machine of 2 GiB per core reports a little less.
    for (mib, shards) in [(1_900, 1), (7_600, 4), (120 << 10, 64)] {
        let small_cache = [("cache.bytes", "67108864")];

        assert_eq!(budget(mib, shards, &[]).limits(), MemoryLimits::MAX);
        assert_eq!(
            budget(mib, shards, &small_cache).limits(),
            MemoryLimits::MAX
        );
    }
}

/// Returns the limits in the order of the table in the manual.
fn counts(mib: u64, shards: usize) -> [u64; 8] {
    let limits = budget(mib, shards, &[]).limits();
    [
        limits.connections.0,
        limits.session_partitions as u64,
        limits.waiting_partitions as u64,
        limits.share_partitions as u64,
        limits.groups.0,
        limits.transactions.0,
        limits.producers as u64,
        limits.topics.0,
    ]
}

#[test]
fn limits_on_state_fit_their_parts_in_256_mib_and_never_fall_with_more_memory() {
    let expected = [
        26 << 20,
        3_072,
        6_144,
        1_536,
        6 << 20,
        1 << 20,
        10_922,
        8 << 20,
    ];
    assert_eq!(counts(256, 2), expected);

    for mib in (256..4 << 10).step_by(16) {
        let (less, more) = (counts(mib, 2), counts(mib + 16, 2));

        assert!(less.iter().zip(&more).all(|(a, b)| a <= b), "{mib} MiB");
    }
}

#[test]
fn beyond_256_mib_each_kind_of_stored_state_may_take_an_eighth_of_the_memory() {
    for (mib, shards) in [(512, 2), (768, 4), (1 << 10, 8), (2 << 10, 16)] {
        let limits = budget(mib, shards, &[]).limits();

        let of_shard = [
            limits.groups.0,
            limits.transactions.0 * 2,
            limits.producers as u64 * PRODUCER_BYTES,
            limits.topics.0 / shards as u64,
        ];

        for bytes in of_shard.map(|it| it * shards as u64) {
            let expected = (mib << 20) / 8..(mib << 20) / 3;
            assert!(expected.contains(&bytes), "{mib} MiB, {shards}: {bytes}");
        }
    }
}

#[test]
fn little_memory_lowers_the_defaults_but_not_what_is_set() {
    let keys = [(INDEX_KEY, "33554432")];
    let mut broker = broker_with(&keys);

    budget(256, 2, &keys).lower_defaults(&mut broker);

    assert_eq!(broker.number(INDEX_KEY), Some(32 << 20));
    assert_eq!(broker.number(FRAME_KEY), Some(32 << 20));
    assert!(broker.number(COMPACTION_KEY) < Some(16 << 20));
    // The lowest values are valid too.
    budget(160, 200, &[]).lower_defaults(&mut BrokerConfig::default());
}

#[test]
fn sizes_that_are_set_are_kept_with_a_warning_if_they_do_not_fit() {
    let requests = |key, value| budget(256, 2, &[(key, value)]).requests;
    let large = budget(256, 2, &[("cache.bytes", "209715200")]);

    assert_eq!(large.cache, ByteCount::mib(200));
    assert!(large.note().is_some_and(|it| it.contains("leave nothing")));
    assert!(budget(256, 3, &[]).note().is_some());
    assert_eq!(requests("request.memory.bytes", "134217728").0, 128 << 20);
    assert_eq!(requests("queued.max.request.bytes", "1000").0, 104 << 20);
    assert!(requests("queued.max.request.bytes", "-1").0 < 16 << 20);
}

#[test]
fn little_memory_reduces_the_cores_and_too_little_is_refused() {
    let mut notes = Vec::new();

    assert_eq!(fewer_cores(64, ByteCount::mib(9 << 10), &mut notes), None);
    assert_eq!(fewer_cores(64, ByteCount::mib(256), &mut notes), Some(1));
    assert_eq!(fewer_cores(64, ByteCount::mib(320), &mut notes), Some(2));

    assert_eq!(notes.len(), 2);
    assert!(check_minimum(ByteCount::mib(160)).is_ok());
    assert!(check_minimum(ByteCount::mib(159)).is_err());
}

#[test]
fn decompression_follows_the_memory_of_a_shard_below_two_gib() {
    let sizes = [
        (160, 1),
        (256, 2),
        (512, 2),
        (1_000, 2),
        (1_900, 16),
        (2 << 10, 16),
    ];

    let limits = sizes.map(|(mib, shards)| budget(mib, shards, &[]).limits().decompressed);

    assert_eq!(limits, [4, 4, 8, 16, 4, 64].map(ByteCount::mib));
}
