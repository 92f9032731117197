//! Retention by the size of the disk: what it deletes, what it spares, and where it stops.

use super::failure;
use super::marks::{Event, Run, Scenario};
use super::world::{
    EARLIEST, EARLIEST_LOCAL, FIRST, LATEST, Place, TIERED, TIME, TOPIC, World, padded,
};
use simulator::broker::configs::{BROKER, SET, edit_of};
use simulator::broker::{produce_of, text};
use simulator::clients::copied::{outcome, plain};
use simulator::clients::requests::{offset_commit, offset_fetch};
use thalweg_base::plant::plant;
use thalweg_base::scale::Limit;
use thalweg_base::{ByteCount, ShardId, Span};
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::codes::{CLEANUP_HOLDS, DISK_RETENTION};
use thalweg_wire::messages::DescribeClusterRequest;

pub const PERCENT: &str = "log.retention.disk.percent";
pub const MIN_MS: &str = "log.retention.disk.min.ms";
const SMALLEST: ByteCount = ByteCount::mib(16);
const BATCH_BYTES: usize = 20_000;
const PARTITIONS: i32 = 4;
/// The batches that fill the smallest disk. They take 17 s.
const BATCHES_PER_DISK: usize = SMALLEST.0 as usize / BATCH_BYTES;

/// Starts nodes whose last has the smallest disk, and creates `TOPIC`.
fn start(seed: u64, nodes: usize, configs: &[(&str, &str)]) -> World {
    let mut world = World::down(seed, &vec![1; nodes]);
    world.capacities = Vec::from_iter(
        (1..=nodes as u64)
            .rev()
            .map(|it| ByteCount(it * SMALLEST.0)),
    );
    world.cluster.broker_configs.truncate(3);
    world.settle();
    world.create(TOPIC, PARTITIONS, configs);
    world
}

pub fn configure(world: &mut World, percent: &str, min_ms: &str) {
    let edits = [(PERCENT, SET, Some(percent)), (MIN_MS, SET, Some(min_ms))];
    let response = world.cluster.call(0, &edit_of(BROKER, "", &edits), 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

/// Writes batches with the timestamps that `time_of` gives for the present. Returns the number that
/// were accepted before the first refusal.
fn write(world: &mut World, count: usize, time_of: fn(i64) -> i64) -> usize {
    let value = padded("", BATCH_BYTES);
    let is_accepted = |number: &usize| {
        let place = (TOPIC, *number as i32 % PARTITIONS);
        let batch = BatchBuilder::new().value(time_of(world.now_ms()), &value);
        let request = produce_of(TOPIC, place.1, -1, batch.build());
        let (leader, next) = (
            world.leader(place).unwrap(),
            world.cluster.net.now() + Span::millis(20),
        );
        let code = outcome(&world.cluster.call(leader, &request, 9)).0;
        world.cluster.advance(next.since(world.cluster.net.now()));
        code == 0
    };
    (0..count).take_while(is_accepted).count()
}

fn deleted_batches(world: &mut World, start: i64) -> usize {
    let starts = (0..PARTITIONS).map(|partition| world.offset((TOPIC, partition), start));
    starts.sum::<i64>() as usize
}

fn described(world: &mut World, node: usize, tag: i32) -> Option<serde_json::Value> {
    let request =
        DescribeClusterRequest::default().with_unknown_tagged_field(tag, text("").into_bytes());
    let response = world.cluster.call(node, &request, 1);
    Some(serde_json::from_slice(response.unknown_tagged_fields.get(&tag)?).unwrap())
}

fn hold_of(world: &mut World, node: usize) -> Option<String> {
    let holds = described(world, node, CLEANUP_HOLDS).unwrap();
    holds["disk_minimum_age"].as_str().map(str::to_owned)
}

/// Returns whether a disk of this node has had records deleted in the last minute.
pub fn is_deleting(world: &mut World, node: usize) -> bool {
    described(world, node, DISK_RETENTION).is_some_and(|it| it["is_deleting"] == true)
}

pub fn is_held(world: &mut World, node: usize) -> bool {
    hold_of(world, node).is_some()
}

/// Returns whether a disk stays above a mark that later deletions could reach.
pub fn has_nothing_to_delete(world: &mut World, node: usize) -> bool {
    hold_of(world, node).is_some_and(|it| it.contains("no more records"))
}

#[test]
fn ten_times_the_smallest_disk_is_written_and_protected_topics_lose_nothing() {
    for nodes in [1, 3] {
        let mut world = start(40, nodes, &[]);
        let protected: [(Place<'_>, _); 3] = [
            (("unlimited", 0), ("retention.ms", "-1")),
            (("compacted", 0), ("cleanup.policy", "compact")),
            (("both", 0), ("cleanup.policy", "compact,delete")),
        ];
        for (place, config) in protected {
            world.create(place.0, 1, &[config]);
            let request = produce_of(place.0, 0, -1, plain(0, &["a=1"]));
            world.call_leader(place, (&request, 9), |it| outcome(it).0);
        }
        let commit = offset_commit("g", TOPIC, 5);
        (world.cluster).call_coordinator((0, "g"), &commit, 8, |it| {
            it.topics[0].partitions[0].error_code
        });
        world.alter("__consumer_offsets", &[("cleanup.policy", "delete")]);
        configure(&mut world, "80", "1000");

        for round in 1..=20 {
            let count = BATCHES_PER_DISK / 2;
            assert_eq!(
                write(&mut world, count, |now| now),
                count,
                "a write is refused"
            );
            let kept = round * count - deleted_batches(&mut world, EARLIEST);
            assert!(kept >= count, "only {kept} batches are kept");
        }

        let status = described(&mut world, nodes - 1, DISK_RETENTION).unwrap();
        assert!(
            (8_000..12_000).contains(&status["age_ms"].as_i64().unwrap()),
            "{status}"
        );
        assert_eq!(status["is_deleting"], true);
        assert!(!is_held(&mut world, nodes - 1));
        world.cluster.advance(Span::seconds(5));
        let counted = world.metric("thalweg_retention_disk_deleted_records_total");
        assert_eq!(counted as usize, deleted_batches(&mut world, EARLIEST));
        world.restart();
        protected
            .iter()
            .for_each(|it| assert_eq!(world.read(it.0, 0).len(), 1));
        let fetch = offset_fetch("g", TOPIC);
        let fetched = (world.cluster).call_coordinator((0, "g"), &fetch, 7, |it| it.error_code);
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, 5);
    }
}

#[test]
fn a_producer_that_fills_the_disk_between_two_checks_waits() {
    let mut world = start(47, 1, &[]);
    configure(&mut world, "80", "0");
    world.cluster.advance(Span::seconds(1));
    let value = padded("", 100_000);

    for _ in 0..1_000 {
        let batch = BatchBuilder::new().value(world.now_ms(), &value).build();
        let response = world.cluster.call(0, &produce_of(TOPIC, 0, -1, batch), 9);
        assert_eq!(outcome(&response).0, 0);
    }
}

#[test]
fn without_the_key_the_disk_fills() {
    let mut world = start(41, 1, &[]);

    assert!(write(&mut world, BATCHES_PER_DISK, |now| now) < BATCHES_PER_DISK);

    assert_eq!(deleted_batches(&mut world, EARLIEST), 0);
    assert_eq!(described(&mut world, 0, DISK_RETENTION), None);
    // The key also helps once the disk is full.
    configure(&mut world, "70", "1000");
    world.until("a write is accepted", |it| write(it, 1, |now| now) == 1);
}

#[test]
fn records_below_the_minimum_age_stay_whatever_their_timestamps() {
    for time_of in [|now| now, |_| TIME - 86_400_000] {
        let mut world = start(42, 1, &[]);
        configure(&mut world, "50", "120000");

        assert!(write(&mut world, BATCHES_PER_DISK, time_of) < BATCHES_PER_DISK);
        world.cluster.advance(Span::seconds(30));
        world.restart();
        world.cluster.advance(Span::seconds(30));

        assert_eq!(deleted_batches(&mut world, EARLIEST), 0);
        assert!(is_held(&mut world, 0));
        world.cluster.advance(Span::seconds(95));
        assert!(deleted_batches(&mut world, EARLIEST) > 0);
    }
}

#[test]
fn dead_bytes_are_reclaimed_before_a_record_goes() {
    let mut world = start(43, 1, &[]);
    write(&mut world, BATCHES_PER_DISK * 7 / 10, |now| now);
    let deleted = world.delete_records(FIRST, -1) as usize;

    configure(&mut world, "70", "1000");
    world.cluster.advance(Span::seconds(60));

    assert_eq!(deleted_batches(&mut world, EARLIEST), deleted);
    let disk = world
        .cluster
        .with_journal(0, |journal, _| journal.disk_usage());
    assert!(disk.total().0 < SMALLEST.0 * 7 / 10, "{disk:?}");
}

#[test]
fn a_tiered_topic_moves_its_records_instead() {
    let mut world = start(44, 3, &TIERED[..1]);
    world.until("the identity is stored", |it| {
        !it.bucket.objects().is_empty()
    });
    world.set_all_store_faults(|it| it.latency.1 = Span::millis(2));
    configure(&mut world, "70", "1000");

    let count = 3 * BATCHES_PER_DISK;
    assert_eq!(write(&mut world, count, |now| now), count);

    assert!(deleted_batches(&mut world, EARLIEST_LOCAL) > 2 * BATCHES_PER_DISK);
    assert_eq!(deleted_batches(&mut world, EARLIEST), 0);
    assert_eq!(
        world.read(FIRST, 0).len(),
        count.div_ceil(PARTITIONS as usize)
    );
}

#[test]
fn tiered_partitions_that_wait_for_full_objects_do_not_fill_the_disk() {
    let mut world = World::down(46, &[1]);
    // Each partition could then keep 8 MiB beyond its limit.
    world.cluster.journal.cache_bytes = ByteCount::mib(128);
    world.capacities = vec![SMALLEST];
    world.settle();
    let configs = [TIERED[0], ("local.retention.bytes", "100000")];
    world.create(TOPIC, PARTITIONS, &configs);

    let count = 3 * BATCHES_PER_DISK;

    assert_eq!(write(&mut world, count, |now| now), count);
    assert_eq!(deleted_batches(&mut world, EARLIEST), 0);
}

#[test]
fn a_small_disk_limits_only_its_own_topics_and_only_while_the_key_is_set() {
    let mut world = start(45, 3, &[]);
    world.cluster.create_on("elsewhere", &[0, 1], "1");
    world.write(("elsewhere", 0), 10);
    configure(&mut world, "70", "1000");
    write(&mut world, BATCHES_PER_DISK, |now| now);
    assert_eq!(world.offset(("elsewhere", 0), EARLIEST), 0);

    configure(&mut world, "-1", "1000");
    world.cluster.advance(Span::seconds(2));

    let deleted = deleted_batches(&mut world, EARLIEST);
    write(&mut world, BATCHES_PER_DISK / 5, |now| now);
    assert!(deleted > 0 && deleted == deleted_batches(&mut world, EARLIEST));
}

#[test]
fn a_restarted_leader_deletes_at_once_what_was_old_enough_before() {
    let mut world = start(48, 1, &[]);
    configure(&mut world, "70", "60000");
    write(&mut world, BATCHES_PER_DISK / 2, |now| now);
    world.cluster.advance(Span::seconds(60));

    world.restart();

    let count = BATCHES_PER_DISK * 2 / 5;
    assert_eq!(write(&mut world, count, |now| now), count);
    assert!(deleted_batches(&mut world, EARLIEST) > 0);
}

#[test]
fn a_backfill_below_the_minimum_age_is_spared_at_the_cost_of_newer_records() {
    let mut world = start(49, 3, &[]);
    world.create("backfill", 1, &[]);
    write(&mut world, BATCHES_PER_DISK / 2, |now| now);
    configure(&mut world, "70", "60000");
    world.cluster.advance(Span::seconds(60));

    let batch = BatchBuilder::new().value(TIME - 86_400_000, &padded("", BATCH_BYTES));
    let request = produce_of("backfill", 0, -1, batch.build());
    for _ in 0..BATCHES_PER_DISK / 4 {
        world.call_leader(("backfill", 0), (&request, 9), |it| outcome(it).0);
        world.cluster.advance(Span::millis(40));
    }
    world.cluster.advance(Span::seconds(30));

    let deleted = deleted_batches(&mut world, EARLIEST);
    assert!((1..BATCHES_PER_DISK / 4).contains(&deleted), "{deleted}");
    assert_eq!(world.offset(("backfill", 0), EARLIEST), 0);
    // The space is free by then, so nothing of the earlier requests may be left.
    world.cluster.advance(Span::seconds(60));
    assert_eq!(world.offset(("backfill", 0), EARLIEST), 0);
}

#[test]
fn a_mark_that_no_deletion_could_reach_is_a_hold_and_keeps_the_disk_writable() {
    let mut world = start(50, 1, &[]);
    world.create("spared", 1, &[("retention.ms", "-1")]);
    let batch = BatchBuilder::new().value(TIME, &padded("", BATCH_BYTES));
    let request = produce_of("spared", 0, -1, batch.build());
    for _ in 0..BATCHES_PER_DISK / 3 {
        world.call_leader(("spared", 0), (&request, 9), |it| outcome(it).0);
    }
    write(&mut world, BATCHES_PER_DISK / 4, |now| now);
    // Recent writes would count against the reserve.
    world.cluster.advance(Span::seconds(5));

    configure(&mut world, "30", "1000");
    world.cluster.advance(Span::seconds(20));

    assert_eq!(deleted_batches(&mut world, EARLIEST), 0);
    assert!(is_held(&mut world, 0));
    assert_eq!(
        write(&mut world, BATCHES_PER_DISK, |now| now),
        BATCHES_PER_DISK
    );
}

/// The partitions are stored one after the other, as in a copy, so that no trim frees a part.
fn whole_histories_are_trimmed() {
    let mut world = start(52, 1, &[]);
    world.create("copied", 100, &[]);
    for (partition, hour) in (0..100).flat_map(|it| (0..8).map(move |hour| (it, hour))) {
        let batch = BatchBuilder::new().value(TIME + (hour - 9) * 3_600_000, &padded("", 10_000));
        let request = produce_of("copied", partition, -1, batch.build());
        assert_eq!(outcome(&world.cluster.call(0, &request, 9)).0, 0);
    }
    world.cluster.advance(Span::seconds(5));

    configure(&mut world, "40", "1000");
    world.cluster.advance(Span::seconds(300));

    let deleted: i64 = (0..100)
        .map(|it| world.offset(("copied", it), EARLIEST))
        .sum();
    let used = world.cluster.net.world(0).disk(ShardId::ZERO).used().0 * 100 / SMALLEST.0;
    println!("{deleted} of 800 records are deleted, and {used} % are in use");
    assert!(deleted < 440 && used >= 30, "too much is deleted");
    assert!(used <= 50, "the trimmed records still take their space");
}

#[test]
fn the_oldest_records_of_copied_partitions_are_freed_without_the_rest() {
    whole_histories_are_trimmed();
}

#[test]
fn each_partition_keeps_most_of_its_history_when_a_disk_is_replaced() {
    let mut scenario = Scenario::plain(&[]);
    (scenario.partitions, scenario.value_bytes) = (128, 1_500);
    let mut run = Run::start(52, scenario);
    let kept = |run: &mut Run| {
        let places = run.log_starts().into_iter();
        Vec::from_iter(places.map(|(place, start)| run.world.offset(place, LATEST) - start))
    };
    run.set_mark();
    let before: i64 = kept(&mut run).iter().sum();
    run.apply(Event::NewDisk);

    for _ in 0..2 {
        run.write_load(SMALLEST.0 as usize / 8);
        run.world.cluster.advance(Span::seconds(10));

        let kept = kept(&mut run);
        let percent = 100 * kept.iter().sum::<i64>() / before;
        let least = 100 * 128 * kept.iter().min().unwrap() / before;
        assert!(percent >= 80 && least >= 50, "{percent} %, {least} %");
    }
}

#[test]
fn a_copy_that_leaves_many_small_sorted_files_does_not_keep_its_disk_above_the_mark() {
    let mut scenario = Scenario::plain(&[Event::NewDisk]);
    (scenario.value_bytes, scenario.percent) = (100, 50);
    scenario.small_limits = &[Limit::CatchUpReads, Limit::CatchUpWindow];

    for seed in [54, 58] {
        Run::start(seed, scenario.clone()).run();
    }
}

#[test]
fn the_cleaner_rests_when_the_states_would_fill_what_it_frees() {
    let idle_bytes = || {
        let mut scenario = Scenario::plain(&[]);
        (scenario.partitions, scenario.value_bytes, scenario.sorts) = (48, 100, false);
        (scenario.percent, scenario.filled) = (50, 63);
        let mut run = Run::start(55, scenario);
        run.set_mark();
        run.write_load(SMALLEST.0 as usize / 2);
        let [before, after] = [25, 5].map(|seconds| {
            run.world.cluster.advance(Span::seconds(seconds));
            run.world.metric("thalweg_journal_written_bytes_total")
        });
        println!("{} bytes are written while idle", after - before);
        after - before
    };

    assert!(idle_bytes() < SMALLEST.0 / 20);
    let _planted = plant("states cost nothing");
    assert!(idle_bytes() > SMALLEST.0 / 4);
}

#[test]
fn runs_at_the_marks_notice_planted_bugs() {
    fn run(events: &[Event], change: fn(&mut Scenario)) {
        let mut scenario = Scenario::plain(events);
        change(&mut scenario);
        Run::start(53, scenario).run();
    }
    let scenarios: [(&str, fn()); 5] = [
        (
            "trimmed fronts are not reclaimed",
            whole_histories_are_trimmed,
        ),
        ("a full disk concerns its whole node", || {
            run(&[], |it| (it.nodes, it.disks) = (1, vec![1, 3]));
        }),
        ("one estimate decides a whole deletion", || {
            run(&[], |it| (it.nodes, it.percent) = (1, 45));
        }),
        ("balancing ignores the marks", || {
            run(&[Event::Join], |it| it.filled = 55);
        }),
        ("tiered records do not go first", || {
            run(&[], |it| (it.nodes, it.others) = (1, vec!["tiered"]));
        }),
    ];

    let missed = scenarios.into_iter().filter(|(bug, scenario)| {
        let _planted = plant(bug);
        failure(scenario).is_none_or(|it| !it.contains("too much is deleted"))
    });

    assert_eq!(Vec::from_iter(missed.map(|it| it.0)), [""; 0]);
}
