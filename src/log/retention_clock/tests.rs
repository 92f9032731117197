use super::*;
use thalweg_base::random::Random;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const WEEKEND_MS: i64 = 48 * HOUR_MS;
const YEAR_MS: i64 = 8_760 * HOUR_MS;
/// The interval at which a shard checks the clock.
const CHECK_INTERVAL: Span = Span::seconds(5);

const NOTHING: ClockEvidence = ClockEvidence {
    kernel: false,
    producers: ProducerEvidence {
        agrees: false,
        disagrees: false,
    },
    peers: false,
};
const KERNEL: ClockEvidence = ClockEvidence {
    kernel: true,
    ..NOTHING
};
const PEERS: ClockEvidence = ClockEvidence {
    peers: true,
    ..NOTHING
};

fn at(ticks_ms: u64, wall: i64) -> Now {
    Now {
        ticks: Ticks(0) + Span::millis(ticks_ms),
        wall: WallMs(wall),
    }
}

/// A broker's clocks and the clock events reported so far.
struct World {
    now: Now,
    clock: RetentionClock,
    events: Vec<ClockEvent>,
}

impl World {
    /// Simulates a first start with a correct wall clock.
    fn new() -> Self {
        let now = at(7, 50 * YEAR_MS);
        Self {
            now,
            clock: RetentionClock::started(None, None, now),
            events: Vec::new(),
        }
    }

    /// Restarts the process after `off_ms` of downtime, with an up-to-date persisted time.
    fn restart_after(&mut self, off_ms: i64) {
        let persisted = self.clock.reached(self.now.ticks);
        self.now = at(11, self.now.wall.0 + off_ms);
        self.clock = RetentionClock::started(Some(persisted), None, self.now);
    }

    fn jump(&mut self, by_ms: i64) {
        self.now.wall.0 += by_ms;
    }

    /// Advances time. `batches` are the timestamps produced in each interval, in milliseconds
    /// relative to the wall clock.
    fn pass(&mut self, seconds: i64, evidence: ClockEvidence, batches: &[i64]) {
        for _ in 0..seconds / 5 {
            let mut evidence = evidence;
            if let Some(mut sampler) = self.clock.sampler() {
                for time in batches {
                    sampler.observe(self.now.wall.0 + time, self.now.wall);
                }
                evidence.producers = sampler.heard;
            }
            self.now.ticks = self.now.ticks + CHECK_INTERVAL;
            self.now.wall.0 += 5_000;
            self.events.extend(self.clock.check(self.now, &evidence));
        }
    }

    fn lag_ms(&self) -> i64 {
        self.now.wall.0 - self.clock.read(self.now).at.0
    }

    fn jumps_reported(&self) -> usize {
        let is_jump = |events: &&ClockEvent| matches!(events, ClockEvent::Jumped { .. });
        self.events.iter().filter(is_jump).count()
    }
}

#[test]
fn a_clock_that_jumps_forward_moves_retention_by_no_more_than_the_time_run() {
    let clock = RetentionClock::started(None, None, at(0, 1_000_000));

    assert_eq!(clock.read(at(5_000, 1_005_000)).at, WallMs(1_005_000));
    let jumped = clock.read(at(5_000, 1_000_000_000));
    assert_eq!(jumped.at, WallMs(1_005_000));
    assert!(jumped.is_jump());
}

#[test]
fn a_clock_that_goes_back_takes_retention_with_it() {
    let clock = RetentionClock::started(None, None, at(0, 1_000_000));

    let back = clock.read(at(5_000, 400_000));

    assert_eq!((back.at, back.is_jump()), (WallMs(400_000), false));
}

#[test]
fn a_restart_adds_ten_minutes_and_no_more_until_the_jump_is_accepted() {
    let week = 168 * HOUR_MS;
    let now = at(7, week);
    let hour = Some(WallMs(HOUR_MS));

    let held = RetentionClock::started(hour, None, now);
    assert_eq!(held.read(now).at, WallMs(HOUR_MS + 600_000));
    assert!(held.read(now).is_jump());

    let accepted = RetentionClock::started(hour, Some(WallMs(week - 30_000)), now);
    assert_eq!(accepted.read(now).at, WallMs(week));
    assert!(!accepted.read(now).is_jump());
}

#[test]
fn an_acceptance_holds_for_the_jump_before_it_and_for_no_later_one() {
    let (week, year) = (168 * HOUR_MS, 8_760 * HOUR_MS);
    let now = at(7, year);
    let accepted = Some(WallMs(week));

    let clock = RetentionClock::started(Some(WallMs(HOUR_MS)), accepted, now);
    assert_eq!(clock.read(now).at, WallMs(week + 600_000));
    assert!(clock.read(now).is_jump());

    let later = Some(WallMs(2 * week));
    let clock = RetentionClock::started(later, accepted, at(7, 2 * week));
    assert_eq!(clock.read(at(7, 2 * week)).at, WallMs(2 * week));
}

#[test]
fn a_clock_corrected_after_a_restart_is_trusted() {
    let before = WallMs(1_000 * HOUR_MS);
    let clock = RetentionClock::started(Some(before), None, at(0, 0));

    assert_eq!(clock.read(at(10, 0)).at, WallMs(0));
    assert_eq!(
        clock.read(at(20, before.0 + 5_000)).at,
        WallMs(before.0 + 5_000)
    );
}

#[test]
fn after_a_weekend_off_one_batch_and_half_a_minute_are_enough() {
    let mut world = World::new();
    world.pass(600, NOTHING, &[]);
    world.restart_after(WEEKEND_MS);
    assert!(world.clock.read(world.now).is_jump());

    world.pass(5, NOTHING, &[-2_000]);
    world.pass(25, NOTHING, &[]);
    assert!(world.lag_ms() > 0, "half a minute is not over");
    world.pass(10, NOTHING, &[]);

    assert_eq!(world.lag_ms(), 0);
    assert_eq!(world.jumps_reported(), 0, "{:?}", world.events);
    world.restart_after(1_000);
    assert_eq!(world.lag_ms(), 0, "what is believed stays so");
}

#[test]
fn the_kernel_or_peers_confirm_a_jump_after_one_minute() {
    for evidence in [KERNEL, PEERS] {
        let mut world = World::new();
        world.jump(WEEKEND_MS);

        world.pass(60, evidence, &[]);
        assert!(world.lag_ms() > 0, "the error may still be corrected");
        world.pass(10, evidence, &[]);

        assert_eq!(
            (world.lag_ms(), world.jumps_reported()),
            (0, 0),
            "{evidence:?}"
        );
    }
}

#[test]
fn an_unconfirmed_jump_delays_retention_and_is_reported_once() {
    for is_start in [true, false] {
        let mut world = World::new();
        if is_start {
            world.restart_after(WEEKEND_MS)
        } else {
            world.jump(WEEKEND_MS)
        }

        // Old timestamps match neither clock.
        world.pass(24 * 3_600, NOTHING, &[-YEAR_MS, -HOUR_MS]);

        assert!(world.lag_ms() > WEEKEND_MS - HOUR_MS);
        assert_eq!(world.events.len(), 1, "{:?}", world.events);
        assert_eq!(world.jumps_reported(), 1);
    }
}

#[test]
fn while_the_process_runs_one_batch_proves_nothing_and_several_over_a_minute_do() {
    let mut world = World::new();
    world.jump(WEEKEND_MS);
    world.pass(5, NOTHING, &[]);

    world.pass(5, NOTHING, &[0]);
    world.pass(200, NOTHING, &[]);
    assert!(world.lag_ms() > 0);
    world.pass(10, NOTHING, &[0]);

    assert_eq!((world.lag_ms(), world.jumps_reported()), (0, 0));
}

#[test]
fn producers_on_the_old_time_override_producers_that_share_the_jumped_clock() {
    for is_start in [true, false] {
        let mut world = World::new();
        if is_start {
            world.restart_after(YEAR_MS)
        } else {
            world.jump(YEAR_MS)
        }

        for _ in 0..60 {
            world.pass(30, NOTHING, &[0]);
            world.pass(5, NOTHING, &[0, -YEAR_MS]);
        }

        assert!(world.lag_ms() > YEAR_MS - HOUR_MS);
        assert_eq!(world.jumps_reported(), 1);
    }
}

#[test]
fn a_backlog_from_the_time_of_shutdown_only_delays_confirmation() {
    let mut world = World::new();
    world.restart_after(WEEKEND_MS);

    world.pass(20, NOTHING, &[-WEEKEND_MS + MINUTE_MS, 0]);
    world.pass(70, NOTHING, &[-HOUR_MS, 0]);

    assert_eq!(world.lag_ms(), 0);
}

#[test]
fn a_second_jump_needs_a_new_confirmation() {
    let mut world = World::new();
    world.jump(WEEKEND_MS);
    world.pass(50, NOTHING, &[0]);
    world.jump(WEEKEND_MS);
    world.pass(30, NOTHING, &[0]);
    assert!(
        world.lag_ms() > WEEKEND_MS,
        "the old evidence was for another time"
    );
    world.pass(300, NOTHING, &[]);
    assert_eq!(world.jumps_reported(), 1);

    world.jump(WEEKEND_MS);
    world.pass(310, NOTHING, &[]);

    assert_eq!(world.jumps_reported(), 2, "each jump is reported");
    world.pass(90, NOTHING, &[0]);
    assert_eq!(world.lag_ms(), 0);
}

#[test]
fn a_clock_that_went_back_and_returns_has_not_jumped_even_over_a_restart() {
    let mut world = World::new();
    world.pass(3_600, NOTHING, &[]);

    world.jump(-YEAR_MS);
    world.pass(600, NOTHING, &[]);
    assert_eq!(world.lag_ms(), 0, "nothing is younger than the clock says");
    world.restart_after(1_000);
    world.pass(600, NOTHING, &[]);
    world.jump(YEAR_MS);
    world.pass(5, NOTHING, &[]);

    assert_eq!((world.lag_ms(), world.events.len()), (0, 0));
}

#[test]
fn a_broker_started_with_a_future_time_is_protected_again_after_a_correction() {
    let mut world = World::new();
    world.jump(YEAR_MS);
    world.restart_after(0);
    world.pass(70, KERNEL, &[]);
    world.jump(-YEAR_MS);
    world.pass(70, KERNEL, &[]);

    world.jump(YEAR_MS);
    world.pass(5, NOTHING, &[]);

    assert!(world.lag_ms() > YEAR_MS - HOUR_MS);
}

#[test]
fn other_shards_follow_a_persisted_confirmation_but_not_a_routine_update() {
    let mut world = World::new();
    world.restart_after(WEEKEND_MS);
    let mut other = world.clock;
    world.pass(5, NOTHING, &[0]);

    let usual = world.clock.reached(world.now.ticks);
    assert_eq!(other.noted(usual, world.now), None);
    assert!(other.read(world.now).is_jump());
    world.pass(70, NOTHING, &[0]);
    let noted = world.clock.reached(world.now.ticks);
    world.now.ticks = world.now.ticks + Span::millis(300);
    world.now.wall.0 += 300;

    assert!(other.noted(noted, world.now).is_some());
    assert_eq!(other.read(world.now).at, world.now.wall);
    assert_eq!(other.noted(noted, world.now), None);
}

#[test]
fn a_confirmation_by_another_node_holds_only_up_to_its_time() {
    let mut world = World::new();
    world.restart_after(WEEKEND_MS + 8 * HOUR_MS);
    let confirmed = WallMs(world.now.wall.0 - 8 * HOUR_MS);

    let event = world.clock.noted(confirmed, world.now);

    assert_eq!(event, None);
    let ahead_ms = world.clock.read(world.now).at.0 - confirmed.0;
    assert!((0..=RESTART_ALLOWANCE_MS).contains(&ahead_ms), "{ahead_ms}");
}

#[test]
fn the_time_of_a_first_start_needs_confirmation_if_another_node_has_an_earlier_one() {
    let mut world = World::new();
    let earlier = WallMs(world.now.wall.0 - YEAR_MS);

    world.clock.noted(earlier, world.now);
    world.pass(600, NOTHING, &[]);
    assert_eq!((world.lag_ms(), world.jumps_reported()), (YEAR_MS, 1));

    world.pass(70, KERNEL, &[]);
    world.clock.noted(earlier, world.now);
    assert_eq!(world.lag_ms(), 0);
}

/// If producers have correct clocks, retention never runs far ahead of the true time, and follows
/// the wall clock soon after that is corrected.
#[test]
fn with_correct_producer_clocks_no_jump_deletes_early_or_stalls_retention() {
    let mut random = Random::for_fuzz("retention clock");
    for round in 0..300 {
        let mut world = World::new();
        // The wall clock's error.
        let (mut error_ms, mut restarts) = (0, 0);
        for _ in 0..random.below(12) {
            let wrong = random.below(3 * YEAR_MS as u64) as i64 - YEAR_MS;
            let wrong = if random.one_in(2) {
                wrong / 10_000
            } else {
                wrong
            };
            let jump = if random.one_in(3) { -error_ms } else { wrong };
            world.jump(jump);
            error_ms += jump;
            if random.one_in(3) {
                world.restart_after(random.below(WEEKEND_MS as u64) as i64);
                restarts += 1;
            }
            for _ in 0..random.below(100) {
                let truth: &[i64] = if random.one_in(2) { &[-error_ms] } else { &[] };
                world.pass(5, NOTHING, truth);
                let ahead = world.clock.read(world.now).at.0 - (world.now.wall.0 - error_ms);
                let max = NEAR_MS + (restarts + 1) * RESTART_ALLOWANCE_MS;
                assert!(
                    ahead <= max,
                    "round {round}: {ahead} ms ahead, {max} may be"
                );
            }
        }

        world.jump(-error_ms);
        world.pass(90, NOTHING, &[0]);

        assert_eq!(world.lag_ms(), 0, "round {round}: {:?}", world.clock);
    }
}
