//! The two basic invariants of slow nodes, on drawn clusters.
//!
//! 1. With one sick node, commit latency is within three times its healthy value after 5 s.
//! 2. Without one, no node is named or demoted, whatever the cluster does and however slow it is.

use super::load::Load;
use super::run::{RATE, Run, SORT_SOON, Shape, check_seeds};
use simulator::cluster::random::scenario::pick;
use simulator::cluster::sickness::Sickness;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::AUTO_DEMOTE_KEY;

fn one_sick_node(seed: u64, configs: &[(&'static str, &str)]) {
    let mut run = Run::draw(seed, configs);
    let healthy = run.load.p99_of(Span::seconds(2));
    let (sick, sickness) = (run.pick_replica(), run.draw_sickness());
    let busy = run.load.producers[0].partition;
    let receives_records = run.load.producers.len() > 1 || run.load.leader(busy) != Some(sick);

    run.sicken(sick, sickness);
    let load = &mut run.load;
    // One pause is no sickness, so a node flaps only from the start of its second.
    let begins = if sickness == Sickness::Flapping { 5 } else { 0 };
    load.run_for(Span::seconds(begins + 5));

    let p99 = load.p99_of(Span::seconds(6));
    assert!(
        p99.0 <= 3 * healthy.0,
        "the p99 stays at {p99:?} instead of {healthy:?}"
    );
    assert!(
        load.named.iter().all(|it| *it == sick),
        "named: {:?}",
        load.named
    );
    let known = load.cluster.metadata(load.observer).expect("it runs");
    let slow = known.condition(NodeId(sick as u16)).slow;
    // A node that large packets do not reach is outside every ISR, and often fenced.
    let is_out = sickness == Sickness::WrongMtu;
    let is_harmless = matches!(sickness, Sickness::NarrowLink(_)) && !receives_records;
    assert!(
        slow == Some(sickness.cause()) || slow.is_none() && (is_out || is_harmless),
        "the cause is {slow:?}"
    );
    run.cure(sick);
    let is_back = |it: &mut Load| it.cluster.named_nodes().is_empty() && it.cluster.is_healthy();
    run.load
        .until("it is taken back", Span::seconds(45), is_back);
    run.load.check_records();
}

fn no_sick_node(seed: u64) {
    let mut run = Run::draw(seed, SORT_SOON);
    let (nodes, activity) = (run.load.cluster.nodes, run.random.below(7));
    println!("activity {activity}");
    match activity {
        0 => (0..nodes).for_each(|node| run.restart(node, true, Span::millis(200))),
        1 => {
            let (node, rate) = (run.pick_replica(), pick(&mut run.random, &[15, 40]) * RATE);
            // With racks, one of five nodes has all partitions, and must have time to catch up.
            run.set_disks(Span::micros(300), rate * nodes as u64 / 3);
            run.restart(node, false, Span::seconds(12));
        }
        2 => run.move_replicas(),
        3 => {
            let per_operation = Span::millis(pick(&mut run.random, &[15, 50, 200]));
            run.set_disks(per_operation, 1 << 30);
        }
        4 => run.overload(|run, rate| run.set_disks(Span::micros(300), rate)),
        5 => run.overload(|run, rate| {
            run.set_links(|from, to| Some(rate * (90 + 5 * (from + to) as u64) / 100));
        }),
        _ => {
            // Segments fill up, and are sorted, on disks that this keeps busy.
            run.set_disks(Span::millis(1), 20 * RATE);
            run.load.run_for(Span::seconds(15));
        }
    }
    run.load.run_for(Span::seconds(11));

    assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);
}

#[test]
fn commit_latency_recovers_from_one_sick_node_within_five_seconds() {
    check_seeds(8, |seed| one_sick_node(seed, &[]));
}

#[test]
fn commit_latency_recovers_in_the_hardest_known_runs() {
    // Lossy leaders whose followers lose few pings, or whose backlog is long; pauses that the pings
    // miss; a distant controller with a narrow disk; one with a wrong MTU that only follows.
    for seed in [70_210, 80_112, 950_156, 80_053, 80_171, 80_216, 940_029] {
        one_sick_node(seed, &[]);
    }
}

#[test]
fn a_flapping_node_is_demoted_and_taken_back_although_all_nodes_are_short_of_cpu() {
    check_seeds(2, |seed| {
        let mut run = Run::draw(seed, &[]);
        let sick = run.pick_replica();
        run.starve_all();
        run.load.run_for(Span::seconds(5));
        assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);

        run.sicken(sick, Sickness::Flapping);
        run.load.run_for(Span::seconds(10));

        assert_eq!(Vec::from_iter(&run.load.named), [&sick]);
        run.cure(sick);
        let is_back = |it: &mut Load| it.cluster.named_nodes().is_empty();
        (run.load).until("it is taken back", Span::seconds(45), is_back);
    });
}

#[test]
fn a_node_that_sorts_before_the_others_is_not_named() {
    no_sick_node(81_134);
}

#[test]
fn the_node_whose_link_is_the_last_to_drain_after_an_overload_is_not_named() {
    no_sick_node(950_155);
}

/// Of five nodes in three racks, one has every partition. Few other seeds draw that with overload.
#[test]
fn the_only_node_of_a_rack_is_not_named_when_all_disks_are_saturated() {
    // In the second it sorts after the others have recovered, and in the third a write takes 1 s.
    [910_289, 960_047, 970_153]
        .into_iter()
        .for_each(no_sick_node);
    check_seeds(2, |seed| {
        let mut random = Random::with_seed(seed);
        let shape = Shape {
            nodes: 5,
            shards: pick(&mut random, &[1, 2, 3]),
            distance: Span::millis(pick(&mut random, &[1, 20])),
            replicas: 3,
            min_isr: 2,
        };
        let mut run = Run::start(seed, random, shape, SORT_SOON);

        run.overload(|run, rate| run.set_disks(Span::micros(300), rate));
        run.load.run_for(Span::seconds(11));

        assert!(run.load.named.is_empty(), "named: {:?}", run.load.named);
    });
}

#[test]
fn no_node_is_demoted_unless_it_is_sick() {
    check_seeds(6, no_sick_node);
}

#[test]
#[should_panic(expected = "named")]
fn a_detector_that_takes_any_queue_for_a_sickness_is_noticed() {
    let _planted = thalweg_base::plant::plant("any queue is a sickness");
    (0..20).for_each(no_sick_node);
}

#[test]
#[should_panic(expected = "the p99 stays")]
fn commit_latency_stays_high_without_demotion() {
    (0..8).for_each(|seed| one_sick_node(seed, &[(AUTO_DEMOTE_KEY, "false")]));
}
