use thalweg_runtime::Prefaulter;

use super::*;

const START: u64 = CACHE_START_BYTES.0;
const FLOOR: u64 = CACHE_FLOOR_BYTES.0;
const MIB: u64 = 1 << 20;
const PLENTY: u64 = u64::MAX / 4;

fn growth(max: u64) -> Growth {
    Growth::new(Ticks(0), ByteCount(max), BlockPool::default())
}

fn with_prefaulting(max: u64) -> Growth {
    let pool = BlockPool::with_keeper(Prefaulter::start().expect("a thread"));
    Growth::new(Ticks(0), ByteCount(max), pool)
}

/// Returns the demand of a tail cache that evicted `bytes`.
fn evicted(bytes: u64) -> Demand {
    Demand {
        tail_evicted: bytes,
        ..Demand::default()
    }
}

/// Returns the demand of a tail cache that evicted `bytes`, and has a reader far behind it.
fn missed(bytes: u64) -> Demand {
    Demand {
        lag: PLENTY / 2,
        ..evicted(bytes)
    }
}

/// Returns the demand of a cold cache that reread `bytes` of evicted windows.
fn reread(bytes: u64) -> Demand {
    Demand {
        cold_used: true,
        cold_full: true,
        cold_reread: bytes,
        ..Demand::default()
    }
}

/// Applies `demand` repeatedly and returns the tail cache's limit.
fn tail_after(growth: &mut Growth, times: u64, demand: Demand) -> u64 {
    (0..times).for_each(|_| growth.update(Ticks(1), demand));
    growth.tail()
}

/// Applies `demand` repeatedly and returns the cold cache's limit.
fn cold_after(growth: &mut Growth, times: u64, demand: Demand) -> u64 {
    tail_after(growth, times, demand);
    growth.cold()
}

#[test]
fn the_tail_grows_to_its_floor_and_then_by_a_multiple_of_evicted_bytes() {
    let mut growth = growth(PLENTY);

    let first = tail_after(&mut growth, 1, evicted(4096));
    let then = tail_after(&mut growth, 100, missed(8 * MIB));

    assert!((FLOOR..FLOOR + STEP).contains(&first), "{first}");
    let expected = FLOOR + 100 * GROWTH_FACTOR * 8 * MIB;
    assert!(then.abs_diff(expected) < STEP, "{then}, not {expected}");
}

#[test]
fn the_tail_stays_at_its_floor_without_a_reader() {
    let mut growth = growth(PLENTY);

    assert_eq!(tail_after(&mut growth, 1_000, evicted(8 * MIB)), FLOOR);
    assert_eq!(growth.cold(), START);
}

/// Applies `demand` for a span of time, and returns the limits of both caches.
fn limits_after(growth: &mut Growth, span: Span, demand: Demand) -> (u64, u64) {
    let end = growth.updated_at + span;
    while growth.updated_at < end {
        growth.update(growth.updated_at + SHRINK_INTERVAL, demand);
    }
    (growth.tail(), growth.cold())
}

#[test]
fn the_tail_follows_the_lag_of_its_slowest_reader_up_and_down() {
    let mut growth = growth(PLENTY);

    let tails = [10, 400, 2_000, 400, 0].map(|mib| {
        let demand = Demand {
            lag: mib * MIB,
            ..evicted(8 * MIB)
        };
        let (tail, _) = limits_after(&mut growth, Span::seconds(40), demand);
        tail.abs_diff(FLOOR.max(mib * MIB / 4 * 5))
    });

    assert!(tails.iter().all(|it| *it < STEP), "{tails:?}");
}

#[test]
fn both_caches_outlast_a_pause_of_their_readers_and_shrink_when_those_have_left() {
    let mut growth = growth(1 << 30);
    let demand = Demand {
        lag: 400 * MIB,
        tail_evicted: 8 * MIB,
        ..reread(MIB)
    };
    let grown = limits_after(&mut growth, Span::seconds(20), demand);

    let paused = limits_after(&mut growth, Span::seconds(14), Demand::default());
    let (tail, cold) = limits_after(&mut growth, Span::seconds(20), Demand::default());

    assert!(grown.0 > 400 * MIB && grown.1 > 400 * MIB, "{grown:?}");
    assert_eq!(paused, grown);
    assert!(tail < FLOOR + STEP && cold < START + STEP, "{tail} {cold}");
    assert_eq!(growth.wake_at(), None);
}

#[test]
fn indexes_do_not_take_the_floor_from_the_records() {
    let mut growth = growth(PLENTY);
    let demand = Demand {
        tail_indexes: 80 * MIB,
        ..evicted(MIB)
    };

    assert_eq!(tail_after(&mut growth, 1_000, demand), FLOOR + 80 * MIB);
}

#[test]
fn the_tail_does_not_grow_without_evictions() {
    let mut growth = growth(PLENTY);

    assert_eq!(tail_after(&mut growth, 1_000, Demand::default()), START);
    assert_eq!(tail_after(&mut growth, 1_000, missed(0)), START);
    assert_eq!(growth.cold(), START);
}

#[test]
fn a_slow_writer_gets_no_more_cache_than_it_could_fill() {
    let mut growth = growth(PLENTY);

    let bound = tail_after(&mut growth, 1_000, missed(1_000));

    assert!(bound <= FLOOR + GROWTH_FACTOR * 1_000_000, "{bound}");
}

#[test]
fn windows_grow_by_what_is_read_again() {
    let mut growth = growth(PLENTY);

    let floor = cold_after(&mut growth, 10, reread(0));
    let after = cold_after(&mut growth, 10, reread(2 * MIB));

    assert_eq!(floor, COLD_FLOOR_BYTES.0);
    assert_eq!(after - floor, 10 * GROWTH_FACTOR * 2 * MIB);
    assert_eq!(growth.tail(), START);
}

#[test]
fn the_caches_share_the_configured_limit_and_the_tail_has_priority() {
    // Not a multiple of the step size.
    let max = (1 << 30) + 5 * MIB;
    let mut growth = growth(max);
    let cold = cold_after(&mut growth, 1_000, reread(2 * MIB));

    let tail = tail_after(&mut growth, 1_000, missed(2 * MIB));
    let kept = growth.cold();
    cold_after(&mut growth, 1_000, reread(2 * MIB));

    assert!(cold + START > max - STEP, "{cold}");
    assert!(tail + kept > max - STEP, "{tail} {kept}");
    assert!(tail + kept <= max, "{tail} {kept}");
    assert_eq!(kept, COLD_FLOOR_BYTES.0);
    assert_eq!(growth.tail(), tail, "windows never take from the tail");
}

#[test]
fn a_tail_that_came_first_leaves_the_windows_their_floor() {
    let max = (1 << 30) + 5 * MIB;
    let mut growth = growth(max);
    let tail = tail_after(&mut growth, 1_000, missed(8 * MIB));

    let cold = cold_after(&mut growth, 1_000, reread(2 * MIB));

    assert!(
        (COLD_FLOOR_BYTES.0..COLD_FLOOR_BYTES.0 + STEP).contains(&cold),
        "{cold}"
    );
    assert!(
        tail + cold <= max && tail + cold > max - 2 * STEP,
        "{tail} {cold}"
    );
}

#[test]
fn a_small_cache_starts_at_its_maximum_size() {
    let mut growth = growth(4096);

    assert_eq!(tail_after(&mut growth, 10, evicted(MIB)), 4096 / 8 * 7);
    assert_eq!(growth.cold(), 4096 / 8);
}

#[test]
fn the_cache_grows_only_as_memory_is_prefaulted() {
    let mut growth = with_prefaulting(1 << 30);
    growth.update(Ticks(1), evicted(1));
    let at_once = growth.tail();

    while growth.tail() < FLOOR {
        growth.update(Ticks(1), evicted(1));
        std::hint::spin_loop();
    }

    assert_eq!(at_once, START, "nothing was ready yet");
    assert!(growth.tail() < FLOOR + STEP);
}

/// Memory is pre-faulted on another thread. If the test thread is descheduled for a while, there is
/// enough for both caches and the attempt proves nothing, so up to five are made.
#[test]
fn scarce_memory_goes_to_the_floors_first_and_then_to_caches_with_misses() {
    let missed_first = |((tail, cold), _): &((u64, u64), (u64, u64))| cold > tail;
    let alike = |(_, (tail, cold)): &((u64, u64), (u64, u64))| {
        *tail > 0 && tail.abs_diff(*cold) <= 64 * MIB
    };
    let mut tries = Vec::new();
    while tries.len() < 5 && !(tries.iter().any(missed_first) && tries.iter().any(alike)) {
        tries.push(parts_where_memory_is_short());
    }

    assert!(
        tries.iter().all(|((tail, _), _)| *tail >= FLOOR),
        "{tries:?}"
    );
    assert!(tries.iter().any(missed_first), "{tries:?}");
    assert!(tries.iter().any(alike), "{tries:?}");
}

/// Returns both cache limits while only the cold cache misses, and their growth while both do.
fn parts_where_memory_is_short() -> ((u64, u64), (u64, u64)) {
    let mut growth = with_prefaulting(1 << 30);
    let both = Demand {
        tail_evicted: 64 * MIB,
        ..reread(64 * MIB)
    };
    // The clock is frozen, so demand always exceeds supply.
    while growth.tail() + growth.cold() < 320 * MIB {
        growth.update(Ticks(1), both);
        std::hint::spin_loop();
    }
    let (tail, cold) = (growth.tail(), growth.cold());

    let both_missed = Demand {
        lag: PLENTY / 2,
        ..both
    };
    growth.update(Ticks(1), both_missed);
    while growth.tail() + growth.cold() < 480 * MIB {
        growth.update(Ticks(1), both_missed);
        std::hint::spin_loop();
    }
    ((tail, cold), (growth.tail() - tail, growth.cold() - cold))
}

#[test]
fn no_memory_is_prefaulted_without_demand() {
    let mut growth = with_prefaulting(1 << 30);

    tail_after(&mut growth, 20, Demand::default());

    assert_eq!(growth.pool.prefault_bytes(), ByteCount(0));
}

#[test]
fn caches_shrink_to_their_floors_under_memory_pressure_and_regrow_afterwards() {
    let scratch = tempfile::tempdir().expect("a directory");
    let root = scratch.path();
    std::fs::create_dir_all(root.join("proc")).expect("a directory");
    let set_available = |kib: u64| {
        let text = format!("MemTotal: 1000000 kB\nMemAvailable: {kib} kB\n");
        std::fs::write(root.join("proc/meminfo"), text).expect("a file");
    };
    set_available(500_000);
    let pool = BlockPool::with_keeper(Prefaulter::watching(root).expect("a thread"));
    let mut growth = Growth::new(Ticks(0), ByteCount(PLENTY), pool.clone());
    let mut now = Ticks(1);
    let mut update_until = |growth: &mut Growth, condition: &dyn Fn(&Growth) -> bool| {
        while !condition(growth) {
            now = now + SHRINK_INTERVAL;
            growth.update(now, missed(8 * MIB));
            std::hint::spin_loop();
        }
    };
    let grown = FLOOR + 4 * STEP;
    update_until(&mut growth, &|growth| growth.tail() >= grown);
    let poll_at = growth.updated_at + PRESSURE_POLL_INTERVAL;
    assert_eq!(growth.wake_at(), Some(poll_at));

    set_available(10_000);
    update_until(&mut growth, &|growth| growth.tail() == FLOOR);
    assert_eq!(growth.wake_at(), None, "there is nothing left to give");
    set_available(500_000);
    update_until(&mut growth, &|growth| growth.tail() >= grown);

    assert!(!pool.is_short());
}

/// Returns the caches of `count` shards that share `total` bytes.
fn shards_of(count: u64, total: u64) -> Vec<Growth> {
    let pool = BlockPool::default();
    let shard = |_| Growth::shared(Ticks(0), ByteCount(total / count), pool.clone());
    (0..count).map(shard).collect()
}

fn assert_within(shards: &[Growth], total: u64) {
    let sum: u64 = shards.iter().map(|it| it.tail() + it.cold()).sum();
    assert!(sum <= total, "{sum} of {total}");
}

/// Runs for a minute in which the first `busy` shards evict records.
fn run_busy(shards: &mut [Growth], busy: usize, now: &mut Ticks, total: u64) {
    for _ in 0..3_000 {
        *now = *now + SHRINK_INTERVAL;
        for (number, shard) in shards.iter_mut().enumerate() {
            shard.update(*now, missed(if number < busy { 8 * MIB } else { 0 }));
        }
        assert_within(shards, total);
    }
}

#[test]
fn with_many_shards_a_busy_one_gets_all_cache_but_the_floors_and_gives_it_back() {
    let total = 32 << 30;
    for (count, alone_mib) in [(1, 32_704), (8, 31_808), (32, 28_736)] {
        let mut shards = shards_of(count, total);
        let mut now = Ticks(0);

        run_busy(&mut shards, 1, &mut now, total);
        assert_eq!(shards[0].tail(), alone_mib * MIB);

        run_busy(&mut shards, usize::MAX, &mut now, total);
        for shard in &shards {
            let unused = total / count - COLD_FLOOR_BYTES.0 - shard.tail();
            assert!(unused < STEP, "{unused}");
        }
    }
}

#[test]
fn a_second_busy_shard_gets_half_of_what_the_first_has_borrowed() {
    let total = 8 << 30;
    let mut shards = shards_of(8, total);
    let mut now = Ticks(0);
    run_busy(&mut shards, 1, &mut now, total);

    run_busy(&mut shards, 2, &mut now, total);

    assert_eq!([shards[0].tail(), shards[1].tail()], [3_648 * MIB; 2]);
}

#[test]
fn random_demands_stay_within_the_total_and_leave_every_shard_its_share() {
    for seed in 0..40 {
        println!("seed {seed}");
        let mut random = thalweg_base::random::Random::with_seed(seed);
        let count = 2 + random.below(6);
        let share = random.below(MIB << (seed % 12));
        let mut shards = shards_of(count, count * share);
        let mut now = Ticks(0);
        for round in 0..3_000 {
            now = now + Span::millis(random.below(10));
            let demand = Demand {
                borrowed: random.below(share / 4 + 1),
                ..[missed, reread][random.below(2) as usize](random.below(share / 8 + 1))
            };
            let shard = &mut shards[random.below(1 + round * count / 3_000) as usize];
            shard.update(now, demand);
            assert!(shard.wake_at().is_none_or(|at| at > now));
            assert_within(&shards, count * share);
        }

        run_busy(&mut shards, usize::MAX, &mut now, count * share);

        assert!(shards.iter().all(|it| it.quota.bytes() == share));
    }
}
