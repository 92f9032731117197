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
            let fixed = PROCESS_BYTES.0 + shards as u64 * SHARD_BYTES.0;
            assert!(parts[6].1 >= fixed, "{mib} MiB, {shards}: {parts:?}");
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
    assert_eq!(budget.idle, IDLE_BYTES_MAX);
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

    assert_eq!(fewer_cores(64, ByteCount::mib(8 << 10), &mut notes), None);
    assert_eq!(fewer_cores(64, ByteCount::mib(256), &mut notes), Some(2));

    assert_eq!(notes.len(), 1);
    assert!(check_minimum(ByteCount::mib(160)).is_ok());
    assert!(check_minimum(ByteCount::mib(159)).is_err());
}
