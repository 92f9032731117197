use super::*;
use crate::connection::slots::Slots;
use thalweg_runtime::counting::rise;

/// One connection of a shard, whose requests do not overlap.
#[derive(Default)]
struct Observed {
    stats: StageStats,
    timings: Timings,
    slots: Slots,
}

fn at(seconds: u64) -> Ticks {
    Ticks(0) + Span::seconds(seconds)
}

impl Observed {
    /// Completes a Fetch that spends `span` in `stage`.
    fn fetch(&mut self, client_id: &str, start: Ticks, stage: Stage, span: Span) {
        let (slot, end) = (self.slots.open(), start + span);
        self.timings.on_received(start, false);
        (self.stats).on_decoded(&mut self.timings, slot, ApiKey::Fetch, client_id);
        let timing = self.timings.get_mut(slot).unwrap();
        timing.set_topic("a-topic", Uuid::nil());
        timing.enter(stage, start);
        timing.enter(Stage::EarlierResponses, end);
        self.slots.fill(slot, Vec::new());
        self.slots.take_ready();
        self.timings.on_sending(self.slots.oldest(), 1, end);
        self.stats.on_sent(&mut self.timings, end);
    }

    fn slowest(&mut self, ticks: Ticks) -> Option<Vec<SlowRequest>> {
        let wall = WallMs(ticks.0 as i64 / 1_000_000);
        let report = self.stats.take_report(Now { ticks, wall }, |_| None);
        report.map(|report| report.slowest)
    }
}

#[test]
fn a_request_that_a_burst_has_displaced_is_listed_once_the_burst_has_expired() {
    let mut shard = Observed::default();
    for millis in 0..100 {
        shard.fetch("burst", at(1), Stage::Disk, Span::millis(500 + millis));
    }
    shard.fetch("later", at(30), Stage::Disk, Span::millis(100));

    let during = shard.slowest(at(40)).unwrap();
    let unchanged = shard.slowest(at(60));
    let after = shard.slowest(at(62)).unwrap();

    let totals = during.iter().map(|it| it.total);
    assert!(totals.eq((568..600).rev().map(Span::millis)), "{during:?}");
    assert_eq!(unchanged, None);
    assert_eq!((after.len(), &*after[0].client_id), (1, "later"));
    assert_eq!(after[0].ended, WallMs(30_100));
    assert_eq!(shard.slowest(at(91)), Some(Vec::new()));
    assert_eq!(shard.slowest(at(999)), None);
}

#[test]
fn the_requested_wait_of_a_fetch_does_not_make_it_slow() {
    let mut shard = Observed::default();
    for _ in 0..SLOW_REQUESTS_MAX {
        shard.fetch("idle", at(1), Stage::Wait, Span::millis(500));
    }

    shard.fetch("cold", at(2), Stage::Disk, Span::millis(1));

    assert_eq!(shard.slowest(at(3)).unwrap()[0].client_id, "cold");
}

#[test]
fn a_long_client_id_is_cut_at_a_character() {
    let mut shard = Observed::default();

    shard.fetch(&"é".repeat(10_000), at(1), Stage::Disk, Span(1));

    assert_eq!(shard.slowest(at(2)).unwrap()[0].client_id, "é".repeat(127));
}

#[test]
fn a_request_allocates_nothing_even_if_it_is_the_slowest() {
    let mut shard = Observed::default();
    let mut fetch = |micros| shard.fetch("client", at(1), Stage::Disk, Span::micros(micros));
    (0..100).for_each(&mut fetch);

    let ((), allocated) = rise(|| (100..200).chain(0..100).for_each(&mut fetch));

    assert_eq!(allocated, 0);
}
