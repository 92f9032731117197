//! Balances assignments through intermediate members.
//!
//! With heterogeneous subscriptions, the most loaded member may share no topic with the least
//! loaded. It can still move a partition to a third member, which passes on one of another topic.
//! When no such chain leads to a member with two partitions fewer, the assignment is as balanced as
//! the subscriptions allow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use uuid::Uuid;

use crate::topics::Partitions;

/// The maximum number of members and subscriptions visited per assignment. Limits how long a very
/// large group blocks its shard; the next assignment continues from the result.
const VISITS_MAX: usize = 1_000_000;

/// A move of one partition of `topic` between two members.
#[derive(Clone, Copy, Debug)]
struct Move {
    topic: Uuid,
    from: usize,
    to: usize,
}

struct Search<'a> {
    subscribers: &'a BTreeMap<Uuid, Vec<usize>>,
    /// Members from which no chain leads to a smaller assignment. Later chains start from members
    /// that have no more partitions, so they need not pass through these.
    is_balanced: Vec<bool>,
    visits: usize,
}

/// Moves partitions along chains. `sizes` has the number of partitions of each assignment.
pub fn balance(
    subscribers: &BTreeMap<Uuid, Vec<usize>>,
    assignments: &mut [Partitions],
    sizes: &mut [usize],
) {
    let mut search = Search {
        subscribers,
        is_balanced: vec![false; sizes.len()],
        visits: 0,
    };
    while search.visits < VISITS_MAX
        && let Some(source) = search.next_source(sizes)
    {
        for Move { topic, from, to } in search.chain_from(source, assignments, sizes) {
            let mut left = assignments[from].remove(&topic).unwrap_or_default();
            assignments[to]
                .entry(topic)
                .or_default()
                .extend(left.pop_last());
            if !left.is_empty() {
                assignments[from].insert(topic, left);
            }
            sizes[from] -= 1;
            sizes[to] += 1;
        }
    }
}

impl Search<'_> {
    /// Returns the most loaded member, if it has at least two partitions more than another.
    fn next_source(&mut self, sizes: &[usize]) -> Option<usize> {
        self.visits += sizes.len();
        let members = (0..sizes.len()).filter(|member| !self.is_balanced[*member]);
        let least = members.clone().map(|member| sizes[member]).min()?;
        let source = members.min_by_key(|member| Reverse(sizes[*member]))?;
        (sizes[source] > least + 1).then_some(source)
    }

    /// Finds the shortest chain to a member with at least two partitions fewer, last move first. If
    /// there is none, marks all members reachable from `source` as balanced.
    fn chain_from(
        &mut self,
        source: usize,
        assignments: &[Partitions],
        sizes: &[usize],
    ) -> Vec<Move> {
        let mut reached_by = BTreeMap::<usize, Move>::new();
        let mut seen_topics = BTreeSet::new();
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            self.visits += assignments[from].len();
            let topics = assignments[from].keys().copied();
            for topic in topics.filter(|topic| seen_topics.insert(*topic)) {
                for &to in self.subscribers.get(&topic).into_iter().flatten() {
                    self.visits += 1;
                    if to == source || self.is_balanced[to] || reached_by.contains_key(&to) {
                        continue;
                    }
                    let last = Move { topic, from, to };
                    if sizes[to] + 1 < sizes[source] {
                        let before = |step: &Move| reached_by.get(&step.from).copied();
                        return std::iter::successors(Some(last), before).collect();
                    }
                    reached_by.insert(to, last);
                    queue.push_back(to);
                }
            }
        }
        for member in reached_by.into_keys().chain([source]) {
            self.is_balanced[member] = true;
        }
        Vec::new()
    }
}
