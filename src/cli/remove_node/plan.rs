//! Decides where the replicas of a node go.

use std::collections::{BTreeMap, BTreeSet};

use crate::assignments::{Assignment, Reassignment};
use crate::status::Partitions;

/// What a plan depends on. All ids are broker ids.
#[derive(Debug, Default)]
pub struct Layout {
    /// The brokers that can take replicas.
    pub up: BTreeSet<i32>,
    pub partitions: Vec<Assignment>,
}

/// Why a node cannot be emptied.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// These partitions have no leader to copy from, so the node may have their last copy.
    NoLeader(Partitions),
    /// No other broker can take a replica of these partitions.
    NoSuccessor(Partitions),
}

/// Returns the reassignments that replace `node` by the brokers with the fewest replicas. A
/// successor takes the node's place in the list, so the preferred leaders stay spread.
///
/// Moves that remove the node already are left alone, unless `redirects` is set and one waits for
/// a new replica that is down. `refused` has the earlier reassignments that the cluster rejected.
pub fn plan(
    node: i32,
    layout: &Layout,
    refused: &[Reassignment],
    redirects: bool,
) -> Result<Vec<Reassignment>, Obstacle> {
    let mut loads: BTreeMap<i32, usize> = layout.up.iter().map(|id| (*id, 0)).collect();
    loads.remove(&node);
    for id in layout.partitions.iter().flat_map(Assignment::target) {
        loads.entry(id).and_modify(|load| *load += 1);
    }
    let refused = refused
        .iter()
        .map(|it| (&it.topic, it.partition, &it.replicas));
    let refused: BTreeSet<_> = refused.collect();
    let (mut leaderless, mut stuck) = (Partitions::default(), Partitions::default());
    let mut plan = Vec::new();
    for it in layout
        .partitions
        .iter()
        .filter(|it| it.replicas.contains(&node))
    {
        if it.leader.is_none() {
            leaderless.add(&it.topic, it.partition);
        }
        let target = it.target();
        let is_stalled = |id: &&i32| redirects && !layout.up.contains(id);
        let stalled = it.adding.iter().find(is_stalled).copied();
        let Some(replaced) = target.contains(&node).then_some(node).or(stalled) else {
            continue;
        };
        let with = |successor: i32| -> Vec<i32> {
            let replace = |id: &i32| if *id == replaced { successor } else { *id };
            target.iter().map(replace).collect()
        };
        let is_possible = |id: i32| {
            !target.contains(&id) && !refused.contains(&(&it.topic, it.partition, &with(id)))
        };
        let possible = loads.iter_mut().filter(|(id, _)| is_possible(**id));
        match possible.min_by_key(|(_, load)| **load) {
            Some((successor, load)) => {
                *load += 1;
                plan.push(it.reassigned_to(with(*successor)));
            }
            None if replaced == node => stuck.add(&it.topic, it.partition),
            None => {}
        }
    }
    match (leaderless.is_empty(), stuck.is_empty()) {
        (false, _) => Err(Obstacle::NoLeader(leaderless)),
        (true, false) => Err(Obstacle::NoSuccessor(stuck)),
        (true, true) => Ok(plan),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a topic with one partition per list, each led by its first replica that is up.
    fn layout(up: &[i32], lists: &[&[i32]]) -> Layout {
        let assignment = |(partition, replicas): (i32, &&[i32])| Assignment {
            topic: "t".to_owned(),
            partition,
            leader: replicas.iter().copied().find(|id| up.contains(id)),
            replicas: replicas.to_vec(),
            ..Assignment::default()
        };
        Layout {
            up: up.iter().copied().collect(),
            partitions: (0..).zip(lists).map(assignment).collect(),
        }
    }

    fn lists(plan: Result<Vec<Reassignment>, Obstacle>) -> Vec<Vec<i32>> {
        let plan = plan.expect("it is possible");
        plan.into_iter().map(|it| it.replicas).collect()
    }

    #[test]
    fn the_brokers_with_the_fewest_replicas_take_the_place_of_the_node() {
        let layout = layout(&[1, 2, 3, 4], &[&[1, 2], &[2, 1], &[1, 3], &[2, 3], &[1]]);

        let planned = lists(plan(1, &layout, &[], true));

        assert_eq!(planned, [&[4, 2][..], &[2, 4], &[4, 3], &[3]]);
    }

    #[test]
    fn a_last_copy_or_a_missing_successor_prevents_every_move_and_is_named() {
        let dead = layout(&[2, 3], &[&[1, 2], &[1], &[1, 4]]);
        let full = layout(&[1, 2, 3], &[&[1, 2], &[1, 2, 3]]);

        let obstacles = [dead, full].map(|layout| match plan(1, &layout, &[], true) {
            Err(Obstacle::NoLeader(partitions)) => format!("no leader: {partitions}"),
            Err(Obstacle::NoSuccessor(partitions)) => format!("no successor: {partitions}"),
            Ok(plan) => panic!("{plan:?}"),
        });

        assert_eq!(obstacles, ["no leader: t 1-2", "no successor: t 1"]);
    }

    #[test]
    fn a_move_in_progress_is_changed_only_to_replace_a_new_replica_that_is_down() {
        let moving = |up: &[i32]| {
            let mut layout = layout(up, &[&[3, 2, 1]]);
            let partition = &mut layout.partitions[0];
            (partition.adding, partition.removing) = (vec![3], vec![1]);
            layout
        };

        assert!(lists(plan(1, &moving(&[1, 2, 3, 4]), &[], true)).is_empty());
        assert!(lists(plan(1, &moving(&[1, 2, 4]), &[], false)).is_empty());
        assert!(lists(plan(1, &moving(&[1, 2]), &[], true)).is_empty());
        assert_eq!(lists(plan(1, &moving(&[1, 2, 4]), &[], true)), [[4, 2]]);
    }

    #[test]
    fn a_refused_successor_is_not_tried_again() {
        let layout = layout(&[1, 2, 3, 4], &[&[1, 2]]);
        let mut refused = Vec::new();

        while let Ok(planned) = plan(1, &layout, &refused, true) {
            refused.extend(planned);
        }

        assert_eq!(lists(Ok(refused)), [[3, 2], [4, 2]]);
    }
}
