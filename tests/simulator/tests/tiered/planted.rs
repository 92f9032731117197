//! Plants a violation of each rule, and asserts that the tests notice it. Races that few seeds meet
//! have a script, which must pass without the bug.

use super::run::Run;
use super::world::{EARLIEST, FIRST, TIERED, TOPIC, World, delete_records_of};
use super::{absence, configs, failure, readers, refusals};
use thalweg_base::Span;
use thalweg_base::plant::plant;
use thalweg_runtime::sim::DiskFaults;

const SLOW: DiskFaults = DiskFaults {
    latency_max: Span::millis(500),
    ..DiskFaults::NONE
};

#[test]
fn random_runs_notice_planted_bugs() {
    for bug in [
        "the local start is reported",
        "the last marker is deleted",
        "a failed upload is trimmed",
        "records are deleted without a marker",
        "a leader lists once",
        "a start is not noted",
    ] {
        let _planted = plant(bug);
        let found = (0..30).find_map(|seed| failure(|| Run::new(seed).run()));
        assert!(found.is_some(), "not noticed: {bug}");
    }
}

#[test]
fn runs_on_small_disks_notice_planted_bugs() {
    for bug in ["no minimum age", "unlimited topics make space"] {
        let _planted = plant(bug);
        let mut failures = (0..10).filter_map(|seed| failure(|| Run::with_small_disks(seed).run()));
        assert!(
            failures.any(|it| it.contains("records are lost")),
            "not noticed: {bug}"
        );
    }
}

#[test]
fn scripts_notice_planted_bugs() {
    let scripts: [(&str, fn(), &str); 9] = [
        (
            "no first marker",
            records_are_deleted_before_tiering,
            "missing",
        ),
        (
            "the lowest rank decides + unknown objects are outranked",
            offsets_are_reused,
            "abandoned",
        ),
        (
            "a new leader has the first generation + unknown objects are outranked",
            offsets_are_reused,
            "abandoned",
        ),
        (
            "a listing counts unconfirmed + a start is not noted",
            a_deposed_leader_lists_late,
            "undone",
        ),
        (
            "a deletion is not committed + a start is not noted",
            power_fails_after_a_deletion,
            "undone",
        ),
        (
            "any bucket is the cluster's",
            configs::a_leader_with_the_wrong_bucket,
            "wrong bucket",
        ),
        (
            "open transactions are moved",
            readers::a_transaction_that_is_aborted_late,
            "aborted",
        ),
        (
            "objects lack aborted transactions",
            readers::a_transaction_that_is_aborted_late,
            "aborted",
        ),
        (
            "damage is moved unrepaired",
            readers::a_leader_with_a_damaged_record,
            "lost",
        ),
    ];
    assert_noticed(&scripts);
}

#[test]
fn scripts_notice_an_absence_that_is_taken_for_proof() {
    assert_noticed(&[
        (
            "every empty listing is believed",
            absence::a_bucket_that_lacks_a_partition,
            "hidden",
        ),
        (
            "a marker confirms the listed start",
            absence::a_start_that_is_inferred_wrongly,
            "return",
        ),
        (
            "a start is not noted",
            absence::a_deletion_while_the_newest_objects_are_hidden,
            "undone",
        ),
        (
            "a lost start stays noted",
            absence::offsets_below_the_noted_start_are_used_again,
            "lost",
        ),
        (
            "any store may take a write",
            absence::a_store_that_is_swapped_under_the_leader,
            "lost",
        ),
        (
            "unknown objects are outranked",
            absence::a_log_that_has_lost_records_of_the_bucket,
            "outranked",
        ),
        (
            "one object's failure is the store's",
            refusals::an_object_whose_reads_are_refused,
            "stalled",
        ),
    ]);
}

/// Asserts that with each bug, its script fails with its message.
fn assert_noticed(scripts: &[(&'static str, fn(), &str)]) {
    let missed = scripts.iter().filter(|(bug, script, message)| {
        let _planted = plant(bug);
        failure(script).is_none_or(|failure| !failure.contains(*message))
    });
    assert_eq!(Vec::from_iter(missed.map(|it| it.0)), [""; 0]);
}

#[test]
fn the_scripts_pass_without_a_bug() {
    a_deposed_leader_lists_late();
    power_fails_after_a_deletion();
    records_are_deleted_before_tiering();
    let _planted = plant("unknown objects are outranked");
    offsets_are_reused();
}

fn records_are_deleted_before_tiering() {
    let mut world = World::start(33, 1);
    world.create(TOPIC, 1, &[]);
    world.write(FIRST, 20);
    world.delete_records(FIRST, 5);

    world.alter(TOPIC, &TIERED);
    world.until_moved(FIRST);

    assert_eq!(
        world.offset(FIRST, EARLIEST),
        5,
        "deleted records count as missing"
    );
}

/// All nodes return to a backup, and so to a leader epoch below that of the abandoned objects.
/// Those must stay in the bucket, as a leader of 0.5.0 leaves them.
fn offsets_are_reused() {
    let mut world = World::with_remote_records(30, 3, 10);
    let backup = Vec::from_iter((0..3).map(|node| world.cluster.snapshot_disks(node)));
    for _ in 0..4 {
        let leader = world.leader(FIRST).unwrap();
        world.cluster.kill(leader);
        world.until("another node leads", |it| {
            it.leader(FIRST).is_some_and(|it| it != leader)
        });
        world.settle();
    }
    world.write(FIRST, 40);
    world.until_moved(FIRST);
    world.cluster.kill_all();
    for (node, disks) in backup.into_iter().enumerate() {
        let current = world.cluster.net.world(node).disks();
        current.zip(disks).for_each(|(disk, old)| *disk = old);
    }
    world.settle();
    let restored_at = world.now_ms();

    world.write(FIRST, 40);
    world.until_moved(FIRST);
    world.restart();

    assert_eq!(
        world.search(FIRST, restored_at).0,
        10,
        "abandoned records are read"
    );
    assert_eq!(world.read(FIRST, 0).len(), 50);
}

/// A paused leader's listing reaches the store after its successor has deleted records. The leader
/// gets the result before it notices that it is deposed.
fn a_deposed_leader_lists_late() {
    let mut world = World::start(31, 3);
    world.create(TOPIC, 1, &TIERED);
    world.until("the identity is stored", |it| {
        !it.bucket.objects().is_empty()
    });
    let (old, latency) = (world.leader(FIRST).unwrap(), Span::seconds(10));
    world.set_store_faults(old, |it| it.refused = 1);
    world.write(FIRST, 20);
    world.until("a move is due", |it| {
        it.metric("thalweg_remote_due_bytes") > 0
    });
    world.set_store_faults(old, |it| it.latency = (latency, latency));
    // The listing follows a backoff of up to 5 s, and the read of the identity object.
    world.cluster.advance(Span::millis(15_500));
    world.cluster.isolate(old);
    world.cluster.net.world(old).pause(latency);
    world.set_store_faults(old, |_| {});
    world.until("another node leads", |it| {
        it.leader(FIRST).is_some_and(|it| it != old)
    });
    assert_eq!(world.delete_records(FIRST, 10), 10);

    world.cluster.advance(Span::seconds(15));

    world.restart();
    assert_eq!(world.offset(FIRST, EARLIEST), 10, "the deletion is undone");
}

/// The marker is stored, but it says nothing about local records until their trim is durable.
fn power_fails_after_a_deletion() {
    let mut world = World::start(32, 1);
    world.create(TOPIC, 1, &TIERED[..2]);
    world.write(FIRST, 20);
    for end in 1..10 {
        world.cluster.set_faults(0, 0, SLOW);
        let response = world.cluster.call(0, &delete_records_of(FIRST, end), 2);
        assert_eq!(response.topics[0].partitions[0].low_watermark, end);

        world.cluster.cut_power(0);
        world.cluster.clear_disk_faults(0);
        world.settle();

        assert_eq!(world.offset(FIRST, EARLIEST), end, "the deletion is undone");
    }
}
