//! When a named node is taken back: always once it is well, and never before.

use super::load::Load;
use super::run::{Run, check_seeds};
use simulator::cluster::random::scenario::pick;
use simulator::cluster::sickness::Sickness;
use thalweg_base::Span;

/// The sicknesses that stand out even while all nodes are short of CPU.
const SEVERE: [Sickness; 4] = [
    Sickness::SlowDisk(100),
    Sickness::SlowDisk(200),
    Sickness::StallingDisk,
    Sickness::Flapping,
];

impl Run {
    /// Makes a node sick until it is named.
    fn sicken_until_named(&mut self, node: usize, sickness: Sickness) {
        self.sicken(node, sickness);
        let is_named = |it: &mut Load| it.condition(node).slow.is_some();
        (self.load).until("it is named", Span::seconds(30), is_named);
    }

    fn await_no_named_node(&mut self) {
        let is_none_named = |it: &mut Load| it.cluster.named_nodes().is_empty();
        (self.load).until("none is named", Span::seconds(45), is_none_named);
    }
}

#[test]
fn once_all_nodes_are_equal_again_none_stays_named_however_busy_they_are() {
    check_seeds(3, |seed| {
        let mut run = Run::draw(seed, &[]);
        let first = run.pick_replica();
        let second = run.pick_second_replica(first);
        let mut others = (0..run.load.cluster.nodes).filter(|it| ![first, second].contains(it));
        run.load.observer = others.next().expect("there are three nodes");
        run.starve_all();
        run.load.run_for(Span::seconds(3));

        for node in [first, second] {
            let sickness = pick(&mut run.random, &SEVERE);
            run.sicken_until_named(node, sickness);
            run.cure(node);
        }

        run.await_no_named_node();
    });
}

#[test]
fn a_well_node_does_not_keep_the_demotion_from_a_sick_one() {
    check_seeds(3, |seed| {
        let mut run = Run::draw(seed, &[]);
        let healthy = run.load.p99_of(Span::seconds(2));
        let first = run.pick_replica();
        // After its relapse, the node must be well for 20 s.
        run.sicken_until_named(first, Sickness::SlowDisk(100));
        run.cure(first);
        run.await_no_named_node();
        let sickness = pick(&mut run.random, &SEVERE);
        run.sicken_until_named(first, sickness);
        run.cure(first);
        // A node that flaps looks well between its pauses, so only 10 s show that this has ended.
        let ends = if sickness == Sickness::Flapping {
            10
        } else {
            0
        };
        (run.load).run_for(Span::seconds(ends + pick(&mut run.random, &[1, 4, 11])));
        let (second, sickness) = (run.pick_second_replica(first), run.draw_sickness());

        run.sicken(second, sickness);
        let begins = if sickness == Sickness::Flapping { 5 } else { 0 };
        run.load.run_for(Span::seconds(begins + 5));

        let p99 = run.load.p99_of(Span::seconds(4));
        let limit = Span(3 * healthy.0);
        assert!(p99 <= limit, "the p99 stays at {p99:?}, not {healthy:?}");
    });
}

#[test]
fn no_node_is_taken_back_while_its_fault_and_its_load_last() {
    check_seeds(3, |seed| {
        let mut run = Run::draw(seed, &[]);
        let (sick, mut sickness) = (run.pick_replica(), run.draw_sickness());
        if run.random.one_in(2) {
            run.starve_all();
            sickness = pick(&mut run.random, &SEVERE);
        }
        run.sicken(sick, sickness);

        let mut was_named = false;
        for _ in 0..450 {
            run.load.run_for(Span::millis(100));
            let is_named = run.load.condition(sick).slow.is_some();
            assert!(
                is_named || !was_named,
                "it is taken back at {:?}",
                run.load.now()
            );
            was_named = is_named;
        }
    });
}
