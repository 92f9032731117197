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
            let fits = shards as u64 <= default_shards_max(ByteCount::mib(mib));
            assert_eq!(budget.note().is_none(), fits, "{mib} MiB, {shards}");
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
fn the_limits_on_state_do_not_depend_on_the_size_that_is_set_for_the_cache() {
    for (mib, shards) in [(1_900, 1), (7_600, 4), (120 << 10, 64)] {
        let small_cache = budget(mib, shards, &[("cache.bytes", "67108864")]);

        assert_eq!(small_cache.limits(), budget(mib, shards, &[]).limits());
    }
}

/// Returns the limits on the state of clients.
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
        54_613,
        8 << 20,
    ];
    assert_eq!(counts(256, 2), expected);

    for mib in (256..4 << 10).step_by(16) {
        let (less, more) = (counts(mib, 2), counts(mib + 16, 2));

        assert!(less.iter().zip(&more).all(|(a, b)| a <= b), "{mib} MiB");
    }
}

#[test]
fn all_limits_on_state_fit_at_once_beside_buffers_and_the_smallest_cache() {
    for mib in [160, 256, 320, 512, 1 << 10, 2 << 10, 8 << 10, 64 << 10] {
        for shards in 1..=default_shards_max(ByteCount::mib(mib)).min(64) {
            let budget = budget(mib, shards as usize, &[]);
            let limits = budget.limits();
            let fetched = (limits.session_partitions + limits.waiting_partitions) as u64;
            let of_shard = fetched * FETCHED_PARTITION_BYTES
                + limits.share_partitions as u64 * SHARE_PARTITION_BYTES
                + limits.groups.0
                + limits.transactions.0 * 2
                + limits.producers as u64 * PRODUCER_BYTES;

            let state = limits.connections.0 + limits.topics.0 + of_shard * shards;

            let available = budget.state.0 + budget.spare.0 * shards + OTHER_PRODUCER_BYTES.0;
            assert!(state + budget.history().0 <= available, "{mib}, {shards}");
        }
    }
}

#[test]
fn four_gib_with_four_shards_take_140_000_partitions_and_5_000_tls_connections() {
    let limits = budget(4 << 10, 4, &[]).limits();

    assert!(limits.topics >= ByteCount::kib(140_000 * 2));
    assert!(limits.connections >= ByteCount::kib(5_000 * 68));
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
    let large = budget(256, 1, &[("cache.bytes", "209715200")]);

    assert_eq!(large.cache, ByteCount::mib(200));
    assert!(large.note().is_some_and(|it| it.contains("leave nothing")));
    assert!(budget(256, 2, &[]).note().is_some());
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
