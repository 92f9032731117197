use super::*;
use thalweg_runtime::DiskSpace;

const NOW: (WallMs, Ticks) = (WallMs(100), Ticks(0));

/// 5 bytes in each of the last 100 ms.
fn ages() -> Ages {
    Ages {
        by_time: (0..100).map(|time| (WallMs(time), 5)).collect(),
        bytes: 500,
        oldest: Some(WallMs(0)),
    }
}

/// A shard with `ages`, on a disk of 1,000 bytes whose space is low below 50.
fn report(usable: u64) -> DiskReport {
    let mut space = SpaceReport::of(DiskSpace {
        usable: ByteCount(usable),
        total: ByteCount(1_000),
    });
    space.low = ByteCount(50);
    let ages = RecordAges {
        untiered: ages(),
        ..RecordAges::default()
    };
    DiskReport {
        space,
        tolerated_dead_bytes: 0,
        duplicate_bytes: 0,
        ages: Arc::new(ages),
    }
}

fn with_ages(mut report: DiskReport, change: impl FnOnce(&mut RecordAges)) -> DiskReport {
    change(Arc::make_mut(&mut report.ages));
    report
}

fn plans_of(
    planner: &mut DiskPlanner,
    shards: &[(u64, DiskReport)],
    percent: u64,
) -> Vec<DiskPlan> {
    for (shard, (_, report)) in (0..).zip(shards) {
        planner.on_report(ShardId(shard), report.clone(), NOW.1);
    }
    let (file_systems, min_ms) = (Vec::from_iter(shards.iter().map(|it| it.0)), 70);
    planner.plan(&file_systems, DiskMark { percent, min_ms }, NOW)
}

fn plan(report: DiskReport, percent: u64) -> DiskPlan {
    plans_of(&mut DiskPlanner::default(), &[(0, report)], percent)[0]
}

/// Returns the second of two plans, between which `bytes` were appended.
fn plan_after_writes(mut report: DiskReport, bytes: u64, percent: u64) -> DiskPlan {
    let mut planner = DiskPlanner::default();
    report.space.appended = ByteCount(5_000);
    plans_of(&mut planner, &[(0, report.clone())], percent);
    report.space.appended.0 += bytes;
    plans_of(&mut planner, &[(0, report)], percent)[0]
}

/// Returns the bytes of `ages` that a cutoff takes.
fn bytes_of(cutoff: Cutoff) -> u64 {
    5 * (cutoff.whole.0 + 1).unsigned_abs() + (5 * cutoff.taken).checked_div(cutoff.of).unwrap_or(0)
}

fn deleted(plan: DiskPlan) -> u64 {
    plan.step.and_then(|it| it.deleted).map_or(0, bytes_of)
}

#[test]
fn a_step_takes_a_hundredth_of_the_disk_however_large_the_excess_is() {
    let plans = [199, 160, 60].map(|usable| plan(report(usable), 80));

    assert_eq!(plans.map(deleted), [10; 3]);
    assert_eq!(plans.map(|it| it.age_ms), [98, 91, 71].map(Some));
    assert!(plans.iter().all(|it| it.is_deleting && !it.is_held));
}

#[test]
fn a_step_keeps_up_with_the_writes() {
    let written = [0, 7, 100].map(|bytes| deleted(plan_after_writes(report(160), bytes, 80)));

    assert_eq!(written, [10, 31, 50]);
}

#[test]
fn a_step_takes_a_share_of_records_with_one_timestamp() {
    let report = with_ages(report(100), |it| {
        it.untiered.by_time = [(WallMs(7), 500)].into()
    });

    let cutoff = plan(report, 80)
        .step
        .and_then(|it| it.deleted)
        .expect("a step");

    assert_eq!(
        (cutoff.whole.0, cutoff.last.0, cutoff.taken, cutoff.of),
        (-1, 7, 10, 500)
    );
}

#[test]
fn nothing_is_deleted_for_a_move_unless_producers_need_its_space() {
    let with_copy = |usable| DiskReport {
        duplicate_bytes: 100,
        ..report(usable)
    };
    let mut written = report(160);
    written.space.appended = ByteCount(20);
    let mut planner = DiskPlanner::default();
    let mut deletes = |report| plans_of(&mut planner, &[(0, report)], 80)[0].is_deleting;

    let during_the_copy = deletes(with_copy(60));
    let just_after_the_switch = deletes(report(60));
    let while_idle = (0..2 * ESTIMATES).any(|_| deletes(report(160)));
    let after_writes = deletes(written);

    assert!(!during_the_copy && !just_after_the_switch && !while_idle);
    assert!(after_writes);
    assert!(plan(with_copy(49), 80).is_deleting);
}

#[test]
fn dead_bytes_and_trimmed_fronts_go_first() {
    let mut dead = report(160);
    dead.space.reclaimable = ByteCount(40);
    let mut trimmed = with_ages(report(49), |it| {
        (it.trimmed_bytes, it.reclaimable_bytes) = (200, 200)
    });

    assert_eq!(plan(dead, 80).step, None);
    assert_eq!(plan(trimmed.clone(), 80).step, None);
    // Without free space, a part is freed only as a whole.
    trimmed.space.is_full = true;
    assert_eq!(deleted(plan(trimmed, 80)), 10);
}

#[test]
fn files_that_were_deleted_since_the_query_cause_no_deletion() {
    let (mut planner, mut report) = (DiskPlanner::default(), report(150));
    let mut plan = |report: &DiskReport| plans_of(&mut planner, &[(0, report.clone())], 80)[0];
    (report.space.files, report.space.reclaimable) = (ByteCount(850), ByteCount(100));
    assert_eq!(plan(&report).step, None);

    (report.space.files, report.space.reclaimable) = (ByteCount(750), ByteCount(0));

    assert_eq!(plan(&report).step, None);
    // If the space does not come back, another program has taken it.
    assert!((0..ESTIMATES).any(|_| plan(&report).step.is_some()));
}

#[test]
fn below_the_mark_the_age_is_extrapolated() {
    let plan = plan(report(450), 80);

    assert_eq!((plan.step, plan.age_ms), (None, Some(150)));
}

#[test]
fn nothing_younger_than_the_minimum_goes() {
    let plan = plan_after_writes(report(0), 400, 50);

    assert_eq!((deleted(plan), plan.age_ms), (155, Some(70)));
    assert!(plan.is_held && !plan.is_unreachable);
}

#[test]
fn a_mark_that_other_files_exceed_deletes_only_to_keep_the_disk_writable() {
    let plans = [50, 49].map(|usable| plan(report(usable), 30));

    assert_eq!(plans.map(deleted), [0, 10]);
    assert!(plans.iter().all(|it| it.is_held && it.is_unreachable));
}

#[test]
fn a_step_concerns_only_the_shards_of_its_file_system_which_share_it() {
    let shards = [(7, report(160)), (8, report(900)), (7, report(160))];

    let plans = plans_of(&mut DiskPlanner::default(), &shards, 80);

    assert_eq!(Vec::from_iter(plans.into_iter().map(deleted)), [5, 0, 5]);
}

#[test]
fn a_file_system_with_a_silent_shard_deletes_nothing() {
    let (mut planner, later) = (DiskPlanner::default(), NOW.1 + Span::seconds(3));
    plans_of(&mut planner, &[(0, report(60)), (0, report(60))], 80);
    planner.on_report(ShardId(0), report(500), later);

    let (percent, min_ms) = (80, 0);
    let plans = planner.plan(&[0, 0], DiskMark { percent, min_ms }, (NOW.0, later));

    assert_eq!(plans, [DiskPlan::default(); 2]);
}

#[test]
fn records_are_deleted_only_for_what_tiered_ones_cannot_free() {
    let tiered = |usable| with_ages(report(usable), |it| it.tiered = ages());

    let plans = [(160, 80), (60, 50), (60, 40)].map(|(usable, mark)| plan(tiered(usable), mark));

    assert_eq!(plans.map(deleted), [0, 0, 10]);
    assert_eq!(
        plans.map(|it| it.step.map(|it| bytes_of(it.moved))),
        [50, 450, 500].map(Some)
    );
}

#[test]
fn records_that_wait_for_the_store_spare_the_others_until_the_disk_is_nearly_full() {
    let waiting = |usable| with_ages(report(usable), |it| it.tiered.bytes = 300);

    assert_eq!(
        [50, 49].map(|usable| deleted(plan(waiting(usable), 80))),
        [0, 10]
    );
}

#[test]
fn a_mark_within_the_reserve_is_lowered() {
    let mut busy = report(60);
    assert_eq!(plan(busy.clone(), 99).step, None);

    busy.space.recent = ByteCount(30);

    assert_eq!(deleted(plan(busy, 99)), 10);
}
