//! Compaction while a jump of the wall clock is unconfirmed.

use super::*;

#[test]
fn tombstones_expire_by_the_retention_clock_but_get_their_horizon_from_the_wall_clock() {
    let mut log = Compacted::new(&[]);
    log.fill(300);
    let world = &mut log.world;
    let mut time = time_of(WallMs(BEGIN_MS), world.now.ticks);
    time.held_back_ms = 48 * HOUR_MS;
    let horizon = Horizon::whole_log(time.at);

    let task = (world.partitions).task(&world.journal, P, time, horizon, &|_| true, CAPACITY);

    let task = task.expect("it is dirty");
    assert_eq!(task.now_ms, BEGIN_MS);
    assert_eq!(task.removal_ms, BEGIN_MS + (48 + 24) * HOUR_MS);
}
