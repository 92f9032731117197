//! The `uniform` assignor: the members' numbers of partitions are as even as their subscriptions
//! allow. Partitions move only to make them more even: first between subscribers of one topic, then
//! along `chains` of members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use uuid::Uuid;

use super::{Subscriber, chains, subscribers_by_topic};
use crate::topics::Partitions;

/// The maximum number of balancing rounds over all topics. Homogeneous subscriptions need one or
/// two; every round improves the balance.
const ROUNDS_MAX: usize = 16;

pub fn assign(members: &[Subscriber<'_>], counts: &BTreeMap<Uuid, u32>) -> Vec<Partitions> {
    let by_topic = subscribers_by_topic(members);
    let (mut assignments, mut free) = retain_previous(members, counts, &by_topic);
    let mut sizes: Vec<usize> = assignments.iter().map(size).collect();
    // Assign topics with the fewest subscribers first, so that the others can compensate.
    let mut topics: Vec<(&Uuid, &Vec<usize>)> = by_topic.iter().collect();
    topics.sort_by_key(|(_, subscribers)| subscribers.len());
    for (topic, subscribers) in &topics {
        let free = free.remove(*topic).unwrap_or_default();
        if free.is_empty() {
            continue;
        }
        let min = subscribers
            .iter()
            .map(|index| Reverse((sizes[*index], *index)));
        let mut min: BinaryHeap<_> = min.collect();
        for number in free {
            if let Some(Reverse((_, index))) = min.pop() {
                assignments[index]
                    .entry(**topic)
                    .or_default()
                    .insert(number);
                sizes[index] += 1;
                min.push(Reverse((sizes[index], index)));
            }
        }
    }
    // Take from members above the quota first, so that none loses in one topic and gains in
    // another.
    let mut quota = sizes.iter().sum::<usize>().div_ceil(sizes.len().max(1));
    for _ in 0..ROUNDS_MAX {
        let moved = topics.iter().map(|(topic, subscribers)| {
            balance_topic(**topic, subscribers, quota, &mut assignments, &mut sizes)
        });
        if moved.sum::<usize>() == 0 && quota == 0 {
            break;
        }
        quota = 0;
    }
    chains::balance(&by_topic, &mut assignments, &mut sizes);
    assignments
}

fn size(assignment: &Partitions) -> usize {
    assignment.values().map(|numbers| numbers.len()).sum()
}

/// Returns the still valid part of each previous assignment, and the unassigned partitions.
fn retain_previous(
    members: &[Subscriber<'_>],
    counts: &BTreeMap<Uuid, u32>,
    by_topic: &BTreeMap<Uuid, Vec<usize>>,
) -> (Vec<Partitions>, BTreeMap<Uuid, Vec<i32>>) {
    let count = |topic: &Uuid| counts.get(topic).copied().unwrap_or(0) as usize;
    let mut taken: BTreeMap<Uuid, Vec<bool>> = by_topic
        .keys()
        .map(|topic| (*topic, vec![false; count(topic)]))
        .collect();
    let mut assignments = Vec::with_capacity(members.len());
    for member in members {
        let mut assignment = Partitions::new();
        for (topic, numbers) in member.held {
            let Some(taken) = taken.get_mut(topic) else {
                continue;
            };
            if !member.topics.contains(topic) {
                continue;
            }
            let mut is_first = |number: &i32| {
                let index = usize::try_from(*number).ok();
                let index = index.and_then(|index| taken.get_mut(index));
                index.is_some_and(|taken| !std::mem::replace(taken, true))
            };
            let kept: BTreeSet<i32> = numbers.iter().copied().filter(|it| is_first(it)).collect();
            if !kept.is_empty() {
                assignment.insert(*topic, kept);
            }
        }
        assignments.push(assignment);
    }
    let free = taken.into_iter().map(|(topic, taken)| {
        let free = taken.iter().enumerate().filter(|(_, taken)| !**taken);
        (topic, free.map(|(number, _)| number as i32).collect())
    });
    (assignments, free.collect())
}

/// Moves partitions of `topic` from its most loaded subscribers above `quota` to the least loaded.
/// Returns the number moved.
fn balance_topic(
    topic: Uuid,
    subscribers: &[usize],
    quota: usize,
    assignments: &mut [Partitions],
    sizes: &mut [usize],
) -> usize {
    let has_some = |index: &&usize| assignments[**index].contains_key(&topic);
    let givers = subscribers.iter().filter(has_some);
    let mut givers: BinaryHeap<_> = givers.map(|index| (sizes[*index], *index)).collect();
    let takers = subscribers
        .iter()
        .map(|index| Reverse((sizes[*index], *index)));
    let mut takers: BinaryHeap<_> = takers.collect();
    let mut moved = 0;
    while let (Some((max, from)), Some(Reverse((min, to)))) = (givers.pop(), takers.pop()) {
        // Skip stale heap entries, whose member's size has changed since the push.
        if max != sizes[from] {
            takers.push(Reverse((min, to)));
            continue;
        }
        if min != sizes[to] {
            givers.push((max, from));
            continue;
        }
        if max <= quota.max(min + 1) {
            break;
        }
        let numbers = assignments[from].get_mut(&topic);
        let Some(number) = numbers.and_then(|numbers| numbers.pop_last()) else {
            takers.push(Reverse((min, to)));
            continue;
        };
        if assignments[from]
            .get(&topic)
            .is_some_and(|rest| rest.is_empty())
        {
            assignments[from].remove(&topic);
        } else {
            givers.push((max - 1, from))
        }
        assignments[to].entry(topic).or_default().insert(number);
        (sizes[from], sizes[to]) = (max - 1, min + 1);
        takers.push(Reverse((min + 1, to)));
        takers.push(Reverse((max - 1, from)));
        moved += 1;
    }
    moved
}
