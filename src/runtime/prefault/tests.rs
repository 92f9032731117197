use std::sync::Arc;
use std::time::{Duration, Instant};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a pool whose spare buffer the prefault thread does not expire.
fn pool() -> Arc<Pool> {
    let pool = Arc::new(Pool::with_prefaulter(
        Prefaulter::start().expect("a thread"),
    ));
    reserve(&pool).watched.store(true, Ordering::Relaxed);
    pool
}

fn reserve(pool: &Arc<Pool>) -> &Reserve {
    pool.reserve().expect("a pool with a prefaulter")
}

/// Spins until `condition` holds.
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TIMEOUT, "{what} never came");
        std::thread::yield_now();
    }
}

#[test]
fn claimed_memory_is_prefaulted_and_handed_out_once() {
    let pool = pool();
    let wanted = 2 * SLAB_BYTES;
    let mut claimed = 0;

    wait_until("memory", || {
        claimed += reserve(&pool).claim(&pool, wanted - claimed, Urgency::Quick);
        claimed == wanted
    });

    let all: Vec<Raw> = (0..wanted / HUGE).map(|_| pool.take(HUGE)).collect();
    let mut addresses: Vec<_> = all.iter().map(Raw::pointer).collect();
    addresses.sort_unstable();
    addresses.dedup();
    assert_eq!(addresses.len(), all.len(), "a piece was given out twice");
    assert!(all.iter().all(Raw::is_resident), "a piece was not ready");
    assert!(
        !pool.take(HUGE).is_resident(),
        "more was ready than was asked for"
    );
    assert_eq!(reserve(&pool).requested(), 0);
    all.into_iter().for_each(|raw| pool.put(raw));
}

#[test]
fn prefaulting_stays_within_its_limit() {
    let pool = pool();

    for _ in 0..10 {
        reserve(&pool).claim(&pool, 0, Urgency::Quick);
        assert_eq!(reserve(&pool).requested(), 0);
    }
    reserve(&pool).claim(&pool, usize::MAX / 2, Urgency::Quick);
    let max = READY_BYTES_MAX.as_usize();
    assert_eq!(reserve(&pool).requested(), max);
    wait_until("memory", || {
        reserve(&pool).unclaimed.load(Ordering::Relaxed) == max
    });

    assert_eq!(reserve(&pool).claim(&pool, max, Urgency::Slow), max);
}

#[test]
fn an_urgent_request_goes_first_and_upgrades_the_pending_one() {
    let (slow, quick) = (pool(), pool());
    let mut work = Worker::default();
    for pool in [&slow, &quick] {
        let pool = Arc::downgrade(pool);
        work.pending.push(PendingSlabs { pool, slabs: 4 });
    }
    let taken = Duration::from_millis(10);
    let since = Instant::now();
    work.last_slab = Some((since, taken));
    reserve(&slow)
        .ordered
        .store(4 * SLAB_BYTES, Ordering::Relaxed);

    assert_eq!(work.first(), Some(0));
    assert_eq!(
        work.next_at(),
        Some(since + taken * Urgency::Slow.pause_factor())
    );
    reserve(&quick).claim(&quick, 0, Urgency::Quick);
    assert_eq!(work.first(), Some(1));
    assert_eq!(
        work.next_at(),
        Some(since + taken * Urgency::Quick.pause_factor())
    );
    reserve(&slow).claim(&slow, 0, Urgency::Quick);
    reserve(&slow).claim(&slow, 0, Urgency::Slow);
    assert_eq!(work.first(), Some(0));
}

/// Takes `count` allocations, releases them, and returns their sorted addresses.
fn cycle(pool: &Arc<Pool>, count: usize) -> Vec<std::ptr::NonNull<u8>> {
    let pieces: Vec<Raw> = (0..count).map(|_| pool.take(HUGE)).collect();
    let mut addresses: Vec<_> = pieces.iter().map(Raw::pointer).collect();
    pieces.into_iter().for_each(|raw| pool.put(raw));
    addresses.sort_unstable();
    addresses
}

#[test]
fn pieces_in_small_pages_are_exchanged_once_for_ready_ones() {
    let pool = pool();
    let small = cycle(&pool, SLAB_PIECES);
    cycle(&pool, 1);
    wait_until("memory", || {
        reserve(&pool).ordered.load(Ordering::Relaxed) == 0
            && reserve(&pool).requested() == SLAB_BYTES
    });

    let exchanged = cycle(&pool, SLAB_PIECES);

    assert!(exchanged.iter().all(|it| !small.contains(it)));
    assert_eq!(cycle(&pool, SLAB_PIECES), exchanged);
    assert_eq!(reserve(&pool).requested(), 0);
}

#[test]
fn a_few_pieces_in_small_pages_order_no_slab() {
    let pool = pool();
    let small = cycle(&pool, SLAB_PIECES - 1);

    assert_eq!(cycle(&pool, SLAB_PIECES - 1), small);
    assert_eq!(reserve(&pool).requested(), 0);
}

#[test]
fn memory_of_a_large_frame_serves_the_next_one_that_fits() {
    let pool = pool();
    let large = 20 << 20;
    let first = pool.take(large);
    assert!(!first.is_resident());
    pool.put(first);

    assert!(
        !pool.take(8 << 20).is_resident(),
        "most of it would lie idle"
    );
    let first = pool.take(large);
    let address = first.pointer();
    pool.put(first);

    let again = pool.take(large - (1 << 20));

    assert_eq!(again.pointer(), address);
    assert!(again.is_resident());
    assert!(!pool.take(large).is_resident(), "it was given out twice");
    pool.put(again);
    assert!(!pool.take(large + 4096).is_resident(), "it was too small");
    assert!(reserve(&pool).pop_spare().is_none());
}

#[test]
fn an_unused_spare_is_returned_to_the_kernel() {
    let pool = pool();
    let raw = pool.take(8 << 20);
    pool.put(raw);
    let mut watched = WatchedSpare {
        pool: Arc::downgrade(&pool),
        spares: 0,
    };

    assert!(is_in_use(&mut watched), "it was laid down just now");
    assert!(!is_in_use(&mut watched), "nobody used it since");

    assert!(!pool.take(8 << 20).is_resident());
}

#[test]
fn the_prefaulter_does_not_keep_a_dropped_pool_alive() {
    let pool = pool();
    reserve(&pool).claim(&pool, usize::MAX / 2, Urgency::Quick);
    pool.put(pool.take(8 << 20));
    let gone = Arc::downgrade(&pool);

    drop(pool);

    wait_until("the end", || gone.strong_count() == 0);
}
