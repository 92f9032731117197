//! Compaction of a log into which a repair or recovery puts earlier versions of batches.

use super::*;
use crate::{CompactionState, DamagedRange, Followed, RefillStart, RepairStatus};
use thalweg_base::NodeId;
use thalweg_journal::{Entry, Sequence};

const KEY: i64 = 77;

/// Returns a log in which one round has removed the value of a deleted key, and that value's batch.
fn with_deleted_key() -> (Compacted, Slice) {
    let mut log = Compacted::new(&[("min.cleanable.dirty.ratio", "0")]);
    log.write(BatchBuilder::new(), &[KEY]);
    log.write(BatchBuilder::new(), &[-KEY]);
    let value = log.world.read(0).expect("it can be read").remove(0);
    log.fill(300);
    log.compact(0);
    assert_eq!(offsets_of_key(&mut log), [1]);
    (log, value)
}

fn offsets_of_key(log: &mut Compacted) -> Vec<i64> {
    let found = log.found().into_iter();
    found.filter(|it| it.1 == KEY).map(|it| it.0).collect()
}

/// Stores a batch as it comes from a replica that has not compacted it.
fn repair(log: &mut Compacted, copy: Slice) {
    let (world, theirs) = (&mut log.world, CompactionState::default());
    let stored = world
        .partitions
        .repair(&mut world.journal, &[copy], &theirs);
    stored.expect("the journal takes it");
}

#[test]
fn a_value_that_is_repaired_during_a_round_is_removed_before_its_tombstone() {
    let (mut log, value) = with_deleted_key();
    log.fill(300);
    log.begin(WallMs(BEGIN_MS + HOUR_MS));
    assert_eq!(log.compactor.current(), Some(P));
    repair(&mut log, value);
    for hours in [1, 30, 31] {
        log.fill(300);
        log.compact(hours);
    }

    assert_eq!(offsets_of_key(&mut log), [0; 0]);
}

#[test]
fn an_expired_tombstone_outlives_the_round_that_removes_its_value() {
    let (mut log, value) = with_deleted_key();
    repair(&mut log, value);

    let left = [30, 31].map(|hours| {
        log.fill(300);
        log.compact(hours);
        offsets_of_key(&mut log)
    });

    assert_eq!(left, [vec![1], vec![]]);
}

#[test]
fn a_resync_that_a_restart_has_interrupted_is_repeated_even_for_an_identical_copy() {
    let (mut log, value) = with_deleted_key();
    log.fill(300);
    let copy = log.world.read(1).expect("it can be read").remove(0);
    let needs_resync = |world: &mut World, is_identical: bool| {
        let range = DamagedRange {
            first: Offset(1),
            end: Offset(2),
            row: is_identical.then_some(copy.head),
            term: None,
            status: RepairStatus::Found,
            retry_at: Ticks(0),
            resync: None,
        };
        let source = (NodeId(2), &CompactionState::default());
        (world.partitions).plan_resync(&world.journal, (&range, &copy), source)
    };
    let forgotten = |world: &World| world.partitions.forgotten(&world.journal, P);
    let before = forgotten(&log.world);
    assert!(!needs_resync(&mut log.world, true));

    assert!(needs_resync(&mut log.world, false));
    repair(&mut log, value);
    log.world.flush();
    log.restart(&[]);
    log.world.partitions.enter_set(P, SetId(1));

    assert!(forgotten(&log.world) >= before);
    assert!(needs_resync(&mut log.world, true));
}

/// Copies a compacted log to an empty replica, which crashes after `batches` of them. Returns that
/// replica's log end offset, and the offset below which it may lack tombstones.
fn forgotten_after_a_copy(batches: usize) -> (Offset, Offset) {
    let (mut log, _) = with_deleted_key();
    log.fill(300);
    log.compact(30);
    assert_eq!(offsets_of_key(&mut log), [0; 0]);
    let compact = [("cleanup.policy", "compact")];
    let mut copy = World::with(&compact);
    let all = log.world.read(0).expect("it can be read");
    for slice in all.iter().take(batches) {
        let (entry, group) = (Entry::copy_of(slice), Sequence(1));
        let followed = (copy.partitions).follow(&mut copy.journal, &entry, group, copy.now);
        assert_eq!(followed, Ok(Followed::Taken));
        copy.flush();
    }

    copy.crash();
    copy.create(P, &compact);
    copy.partitions.enter_set(P, SetId(1));

    (
        copy.facts(P).end,
        copy.partitions.forgotten(&copy.journal, P),
    )
}

#[test]
fn a_refilled_replica_knows_after_a_restart_that_it_may_lack_tombstones() {
    for batches in [1, usize::MAX] {
        let (end, forgotten) = forgotten_after_a_copy(batches);
        assert!(
            Offset(2) <= forgotten && forgotten <= end,
            "{forgotten:?} {end:?}"
        );
    }
}

#[test]
fn a_refill_may_resume_only_until_its_source_drops_tombstones_again() {
    let (mut log, _) = with_deleted_key();
    let (version, group) = (7, Sequence(1));
    let (start, later) = (
        RefillStart { version, group },
        RefillStart { version: 8, group },
    );
    log.world.partitions.offer_refill(P, start);
    assert!(log.world.partitions.may_resume_refill(P, start));

    log.fill(300);
    log.compact(30);
    log.world.partitions.offer_refill(P, later);

    let may_resume = [start, later].map(|it| log.world.partitions.may_resume_refill(P, it));
    assert_eq!(may_resume, [false, true]);
}

#[test]
fn a_restart_estimates_the_dropped_tombstones_only_if_the_checkpoint_lacks_them() {
    for is_exact in [true, false] {
        let mut log = Compacted::new(&[]);
        log.world
            .partitions
            .compacted
            .entry(P)
            .or_default()
            .is_exact = is_exact;
        log.has_full_isr = false;
        log.fill(300);
        log.world
            .partitions
            .restore_high_watermarks([(P, Offset(3_000))].into_iter());
        log.world.partitions.enter_set(P, SetId(1));
        let (_, until) = log.compact(0);
        assert!(until > 0);
        let world = &mut log.world;
        world.flush();

        world.crash();
        world.partitions.track_damage();
        world.create(P, &[("cleanup.policy", "compact")]);

        let forgotten = world.partitions.forgotten(&world.journal, P);
        assert_eq!(forgotten.0, if is_exact { 0 } else { until });
    }
}

#[test]
fn a_restart_allows_for_the_tombstones_that_an_interrupted_round_has_dropped() {
    let mut world = World::with(&[("cleanup.policy", "compact")]);
    world.partitions.compacted.entry(P).or_default().is_exact = true;

    thalweg_journal::Replay::rewritten(&mut world.partitions, P, Offset(7).into());

    assert_eq!(world.partitions.forgotten(&world.journal, P), Offset(7));
}

#[test]
fn a_follower_remembers_the_holes_that_it_has_copied_after_compaction_was_turned_off() {
    let (mut log, _) = with_deleted_key();
    let hole = log.world.read(0).expect("it can be read").remove(0);
    let mut copy = World::with(&[]);
    copy.partitions.enter_set(P, SetId(1));
    copy.partitions.note_replicas(SetId(1), false, true);

    let entry = Entry::copy_of(&hole);
    let followed = (copy.partitions).follow(&mut copy.journal, &entry, Sequence(1), copy.now);
    copy.flush();
    copy.crash();
    copy.partitions.track_damage();
    copy.create(P, &[]);

    assert_eq!(followed, Ok(Followed::Taken));
    assert_eq!(copy.partitions.compaction_bound(P), Some(Offset(1)));
}
