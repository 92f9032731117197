//! The `range` assignor: each subscriber gets a contiguous range of a topic's partitions. Topics
//! with equal subscribers and partition counts are divided identically.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Subscriber, subscribers_by_topic};
use crate::topics::Partitions;

pub fn assign(members: &[Subscriber<'_>], counts: &BTreeMap<Uuid, u32>) -> Vec<Partitions> {
    let mut assignments = vec![Partitions::new(); members.len()];
    // Members with the lowest partitions keep them; new members come last.
    let first = |index: usize| {
        let lowest = members[index]
            .held
            .values()
            .filter_map(|subscribers| subscribers.first());
        lowest.min().copied().unwrap_or(i32::MAX)
    };
    let order: Vec<i32> = (0..members.len()).map(first).collect();
    for (topic, mut subscribers) in subscribers_by_topic(members) {
        subscribers.sort_by_key(|index| (order[*index], *index));
        let count = counts.get(&topic).copied().unwrap_or(0) as usize;
        let (quota, extra) = (count / subscribers.len(), count % subscribers.len());
        let mut next = 0;
        for (rank, index) in subscribers.into_iter().enumerate() {
            let end = next + quota + usize::from(rank < extra);
            if end > next {
                let range = (next..end).map(|number| number as i32);
                assignments[index].insert(topic, range.collect());
            }
            next = end;
        }
    }
    assignments
}
